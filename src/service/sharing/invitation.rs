//! An invitation is one line of text with everything that a new peer needs.

use super::error::SharingError;
use super::identity::{ExchangeKey, Identity};
use super::records::CircleId;
use super::secret::{Entropy, Secret, encode};
use super::titles::TitleKeys;
use super::wire::InvitationTerms;
use data_encoding::BASE32_DNSSEC as BASE32;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

const PREFIX: &str = "nw1";

/// Lets a person join a circle, or adds a device to a person. `to_string` and `parse` convert to and from one line of text.
///
/// Treat an invitation like a password: it contains the key for the circle's names and titles. It never contains the
/// cluster's secret. The directory enforces the invitation's end and its number of people.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Invitation {
    pub(crate) servers: Vec<String>,
    pub(crate) cluster: ExchangeKey,
    pub(crate) circle: CircleId,
    pub(crate) titles: TitleKeys,
    pub(crate) invited: Invited,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Invited {
    /// The seed of the admission key.
    Person(Secret),
    /// The seed of an existing person.
    Device(Secret),
}

impl Invitation {
    /// Returns the addresses of the cluster's nodes.
    pub fn servers(&self) -> &[String] {
        &self.servers
    }
}

/// The keys of an invitation that the directory has not registered yet.
#[derive(Clone)]
pub struct InvitationDraft {
    admission: Secret,
    titles: TitleKeys,
    pub terms: InvitationTerms,
}

impl InvitationDraft {
    pub fn new(titles: &TitleKeys, people: u32, valid_for: Duration, entropy: &mut Entropy) -> Self {
        let admission = entropy.secret();
        let admission_key = Identity::new(admission.clone()).id();
        let terms = InvitationTerms { admission_key, people, seconds: valid_for.as_secs() };
        InvitationDraft { admission, titles: titles.for_invitation(), terms }
    }

    /// Creates the first invitation of a new circle, with a new title key.
    pub fn for_new_circle(people: u32, valid_for: Duration, entropy: &mut Entropy) -> Self {
        InvitationDraft::new(&TitleKeys::first(entropy.secret()), people, valid_for, entropy)
    }

    pub fn finish(self, servers: Vec<String>, cluster: ExchangeKey, circle: CircleId) -> Invitation {
        Invitation { servers, cluster, circle, titles: self.titles, invited: Invited::Person(self.admission) }
    }
}

/// Appends a checksum.
pub(crate) fn with_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

/// Returns the bytes before the checksum, if the checksum is right.
pub(crate) fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (content, checksum) = bytes.split_last_chunk()?;
    (crc32c::crc32c(content).to_le_bytes() == *checksum).then_some(content)
}

impl fmt::Display for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", BASE32.encode(&with_checksum(encode(self))))
    }
}

impl FromStr for Invitation {
    type Err = SharingError;

    fn from_str(text: &str) -> Result<Self, SharingError> {
        // Mail programs break long lines.
        let text = text.split_whitespace().collect::<String>().to_ascii_lowercase();
        if crate::base::codec::has_newer_mark(text.as_bytes(), PREFIX.as_bytes()) {
            return Err(SharingError::Invalid("a newer version has made this invitation: use a newer program".into()));
        }
        let Some(encoded) = text.strip_prefix(PREFIX) else {
            return Err(SharingError::Invalid(format!("this is no invitation: an invitation begins with '{PREFIX}'")));
        };
        let bytes = BASE32.decode(encoded.as_bytes()).unwrap_or_default();
        checked(&bytes).and_then(|content| postcard::from_bytes(content).ok()).ok_or_else(|| {
            SharingError::Invalid("the invitation has a typing error or is incomplete: copy the whole line".into())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_typing_error_is_noticed_and_line_breaks_are_harmless() {
        let draft = InvitationDraft::for_new_circle(3, Duration::from_secs(60), &mut Entropy::new([1; 32]));
        let invitation = draft.finish(vec!["10.0.0.1:7400".into()], ExchangeKey([7; 32]), 12);
        let text = invitation.to_string();
        assert_eq!(format!(" {}\n{} ", &text[..70], text[70..].to_uppercase()).parse(), Ok(invitation));
        for at in 0..text.len() {
            let (before, after) = (&text[..at], &text[at + 1..]);
            for typed in ["", "0", "v", "z", "é"].into_iter().filter(|typed| *typed != &text[at..=at]) {
                assert!(format!("{before}{typed}{after}").parse::<Invitation>().is_err(), "'{typed}' at {at}");
            }
            assert!(before.parse::<Invitation>().is_err());
        }
    }
}
