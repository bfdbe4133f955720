//! Checks the dates, purpose, signature and names of a server's certificates. The server knows only
//! the authorities of its machine, and its clients may trust others.
//!
//! The dates and the purpose are read from the errors of rustls. A verification against an empty set of roots always
//! fails, but it checks these before it looks for the issuer, and its error contains them.

use super::provider::{provider, system_roots};
use crate::base::words::counted;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore};
use std::net::IpAddr;
use std::time::Duration;
use webpki::EndEntityCert;

/// The warning about an expiry begins in the last tenth of a certificate's life, but at most this long before its end.
const NEAR_END_SECONDS: u64 = 14 * 24 * 3600;

/// The certificates of one file. Times are seconds since 1970.
pub(super) struct Chain {
    leaf: Link,
    /// The further certificates, without roots: a client uses its own copy of those.
    intermediates: Vec<Link>,
    /// The subjects of the roots in the file.
    roots: Vec<Vec<u8>>,
}

struct Link {
    der: CertificateDer<'static>,
    subject: Vec<u8>,
    issuer: Vec<u8>,
    begin: u64,
    end: u64,
}

impl Link {
    fn new(der: &CertificateDer<'static>) -> Self {
        let names = EndEntityCert::try_from(der).map(|it| (it.subject().to_vec(), it.issuer().to_vec()));
        let (subject, issuer) = names.unwrap_or_default();
        let mut link = Link { der: der.clone(), subject, issuer, begin: 0, end: u64::MAX };
        if let Some(CertificateError::NotValidYetContext { not_before, .. }) = link.fault_at(0) {
            link.begin = not_before.as_secs();
        }
        if let Some(CertificateError::ExpiredContext { not_after, .. }) = link.fault_at(u64::MAX) {
            link.end = not_after.as_secs();
        }
        link
    }

    fn fault_at(&self, time: u64) -> Option<CertificateError> {
        self.verify(&RootCertStore::empty(), &[], time)
    }

    fn verify(&self, roots: &RootCertStore, others: &[CertificateDer<'_>], time: u64) -> Option<CertificateError> {
        let algorithms = provider().signature_verification_algorithms.all;
        let parsed = ParsedCertificate::try_from(&self.der).ok()?;
        let time = UnixTime::since_unix_epoch(Duration::from_secs(time));
        match verify_server_cert_signed_by_trust_anchor(&parsed, roots, others, time, algorithms) {
            Err(rustls::Error::InvalidCertificate(fault)) => Some(fault),
            _ => None,
        }
    }

    fn check_name(&self, host: &str) -> Option<Result<(), rustls::Error>> {
        Some(verify_server_name(&ParsedCertificate::try_from(&self.der).ok()?, &ServerName::try_from(host).ok()?))
    }
}

impl Chain {
    pub(super) fn new(leaf: &CertificateDer<'static>, others: &[CertificateDer<'static>]) -> Self {
        let (roots, intermediates): (Vec<Link>, _) =
            others.iter().map(Link::new).partition(|it| it.subject == it.issuer);
        Chain { leaf: Link::new(leaf), intermediates, roots: roots.into_iter().map(|root| root.subject).collect() }
    }

    /// Returns the intermediates that have the name of the leaf's issuer.
    fn issuers(&self) -> Vec<CertificateDer<'static>> {
        self.intermediates.iter().filter(|link| link.subject == self.leaf.issuer).map(|link| link.der.clone()).collect()
    }

    /// Returns why a client that trusts the intermediate refuses the leaf.
    fn leaf_fault(&self, now: u64) -> Option<CertificateError> {
        let mut trusted = RootCertStore::empty();
        trusted.add_parsable_certificates(self.issuers());
        self.leaf.verify(&trusted, &[], now).filter(|fault| *fault != CertificateError::UnknownIssuer)
    }

    /// Returns why a client with this machine's authorities refuses the chain.
    fn fault_on_this_machine(&self, now: u64) -> Option<CertificateError> {
        let intermediates = Vec::from_iter(self.intermediates.iter().map(|link| link.der.clone()));
        self.leaf.verify(system_roots(), &intermediates, now)
    }

    /// Returns whether the file lacks an issuer, which the clients of `previous` do not have either.
    fn lacks_issuer(&self, previous: &Chain, now: u64) -> bool {
        let issuer = &self.leaf.issuer;
        let is_self_signed = |chain: &Chain| chain.leaf.issuer == chain.leaf.subject;
        match previous.path(now).last() {
            _ if !self.issuers().is_empty() || self.roots.contains(issuer) => false,
            // A root may sign a leaf directly. No intermediate is missing if the leaf's issuer also issued the top of
            // the previous chain, because the clients trust that issuer.
            Some(top) => top.issuer != *issuer,
            None => is_self_signed(self) && !is_self_signed(previous),
        }
    }

    /// Returns the intermediates from the leaf upwards. Where the file has a choice, they are the best at `now`.
    fn path(&self, now: u64) -> impl Iterator<Item = &Link> {
        let issuer = move |of: &&Link| {
            let issuers = self.intermediates.iter().filter(|link| link.subject == of.issuer);
            issuers.max_by_key(|link| ((link.begin..=link.end).contains(&now), link.end))
        };
        std::iter::successors(Some(&self.leaf), issuer).skip(1).take(self.intermediates.len())
    }

    /// Returns why clients refuse this chain. The text continues the name of its file.
    pub(super) fn refusal(&self, now: u64) -> Option<&'static str> {
        use CertificateError::{InvalidPurpose, InvalidPurposeContext};
        // Check only the leaf and its issuer. A client may trust an intermediate directly, as with cross-signed
        // authorities, and then ignores the dates of the certificates above it.
        Some(match self.path(now).next() {
            _ if now > self.leaf.end => "has expired: replace it with a new certificate",
            _ if now < self.leaf.begin => "is not valid yet: check this machine's clock",
            Some(issuer) if now > issuer.end => "has an expired intermediate certificate: get the current chain",
            Some(issuer) if now < issuer.begin => {
                "has an intermediate certificate that is not valid yet: check the clock"
            }
            _ if matches!(self.leaf.fault_at(now), Some(InvalidPurpose | InvalidPurposeContext { .. })) => {
                "is not for servers: issue it with extendedKeyUsage=serverAuth"
            }
            Some(_) if self.leaf_fault(now) == Some(CertificateError::BadSignature) => {
                "has an intermediate certificate that has not signed it: get the current chain"
            }
            Some(_)
                if matches!(
                    self.leaf.verify(&RootCertStore::empty(), &self.issuers(), now),
                    Some(InvalidPurpose | InvalidPurposeContext { .. })
                ) =>
            {
                "has an intermediate certificate that is not for servers: get it from another authority"
            }
            _ => return None,
        })
    }

    /// Returns why clients that accept `previous` would refuse this chain. The text continues the name of its file.
    pub(super) fn regression(&self, previous: &Chain, now: u64) -> Option<String> {
        if self.lacks_issuer(previous, now) {
            let advice = "use the whole chain, such as fullchain.pem, or restart the node if its authority has changed";
            return Some(format!("lacks its intermediate certificate, or signs itself: {advice}"));
        }
        // Other clients may accept such a fault, so it counts only if it is new.
        if let Some(fault) = self.leaf_fault(now).filter(|_| previous.leaf_fault(now).is_none()) {
            let advice = "issue it with CA:FALSE and SHA-256, or restart the node if your clients accept it";
            return Some(format!("is refused by strict clients ({}): {advice}", short(&fault)));
        }
        if let Some(fault) = self.fault_on_this_machine(now).filter(|_| previous.fault_on_this_machine(now).is_none()) {
            let advice = "check its chain, or restart the node if its authority has changed";
            return Some(format!(
                "is refused by this machine's authorities ({}), unlike the previous one: {advice}",
                short(&fault)
            ));
        }
        // Refuse a chain that has none of the previous names, because it probably belongs to another server. Any
        // server's certificate may have the loopback names, so they are compared only if there were no others.
        let is_loopback = |host: &String| host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
        let (near, far): (Vec<_>, Vec<_>) = previous.hosts().into_iter().partition(is_loopback);
        let (hosts, lacking) = (if far.is_empty() { near } else { far }, self.lacking(previous));
        let host = hosts.first().filter(|_| hosts.iter().all(|host| lacking.contains(host)))?;
        let advice = "use this server's files, or restart the node if its names have changed";
        Some(format!("has none of the previous names, such as {host}: {advice}"))
    }

    /// Returns the names of `previous` that this chain does not cover.
    pub(super) fn lacking(&self, previous: &Chain) -> Vec<String> {
        previous.hosts().into_iter().filter(|host| !self.names(&host.replace('*', "any"))).collect()
    }

    /// Returns what an operator should correct soon. The text follows "the certificate from" and the name of its file,
    /// and changes only once a day.
    pub(super) fn warning(&self, now: u64) -> Option<String> {
        let days = |link: &Link| days_left(link.begin, link.end, now).map(|days| counted(days, "day"));
        if let Some(days) = days(&self.leaf) {
            return Some(format!("expires within {days}: replace it"));
        }
        if let Some(days) = self.path(now).find_map(days) {
            return Some(format!("has an intermediate certificate that expires within {days}: get the current chain"));
        }
        if self.path(now).skip(1).any(|link| now > link.end) {
            return Some(
                "has an expired certificate in its chain, which some clients refuse: get the current chain".into(),
            );
        }
        self.hosts().is_empty().then(|| "has no subjectAltName, so most clients refuse it: issue it with one".into())
    }

    pub(super) fn names(&self, host: &str) -> bool {
        self.leaf.check_name(host).is_some_and(|checked| checked.is_ok())
    }

    /// Returns the names and IP addresses of the leaf.
    fn hosts(&self) -> Vec<String> {
        let Some(Err(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            presented, ..
        }))) = self.leaf.check_name("invalid")
        else {
            return Vec::new();
        };
        let host = |shown: &String| {
            let inner = shown.strip_prefix("DnsName(").or(shown.strip_prefix("IpAddress("))?;
            Some(inner.trim_matches(['"', ')']).escape_debug().to_string())
        };
        presented.iter().filter_map(host).collect()
    }
}

/// Returns the name of a fault, without its lists of bytes.
fn short(fault: &CertificateError) -> String {
    // Only the text tells: rustls has no accessor for the name alone.
    fault.to_string().split(" {").next().unwrap_or_default().replace("Other(OtherError(", "").replace("))", "")
}

/// Returns the days until `end`, rounded up, if the end is near.
fn days_left(begin: u64, end: u64, now: u64) -> Option<u64> {
    let left = end.checked_sub(now)?;
    (left < NEAR_END_SECONDS.min(end.saturating_sub(begin) / 10)).then(|| left / (24 * 3600) + 1)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_end_is_near_in_the_last_tenth_and_at_most_for_two_weeks() {
        let in_hours = |life: u64, age: u64| super::days_left(1000, 1000 + life * 3600, 1000 + age * 3600);
        assert_eq!([in_hours(24, 16), in_hours(24, 22), in_hours(24, 25)], [None, Some(1), None]);
        assert_eq!([in_hours(365 * 24, 350 * 24), in_hours(365 * 24, 352 * 24 + 1)], [None, Some(13)]);
    }
}
