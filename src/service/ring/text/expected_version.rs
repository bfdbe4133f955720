//! The condition of a write.

use std::fmt;

/// The condition of a conditional push.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub enum ExpectedVersion {
    /// The file must not exist.
    Nothing,
    /// The file must have this version.
    Version(u64),
}

impl fmt::Display for ExpectedVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ExpectedVersion::Nothing => f.write_str("none"),
            ExpectedVersion::Version(version) => write!(f, "{version}"),
        }
    }
}
