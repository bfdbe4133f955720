//! The lines of `FILE EXPLAIN`.

/// One copy of a part.
pub(super) struct PartCopy {
    pub(super) part: u64,
    pub(super) role: String,
    pub(super) port: String,
    pub(super) state: String,
    pub(super) verified: String,
}

impl PartCopy {
    /// Returns `None` for the last line of the reply.
    pub(super) fn read(line: &str) -> Option<Self> {
        let mut fields = line.strip_prefix("part ")?.split(' ').map(str::to_owned);
        let (part, role, port, state) = (fields.next()?.parse().ok()?, fields.next()?, fields.next()?, fields.next()?);
        let verified = fields.next()?.strip_prefix("verified=")?.to_owned();
        Some(PartCopy { part, role, port, state, verified })
    }
}
