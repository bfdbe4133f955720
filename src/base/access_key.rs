//! Access keys: named secrets in the replicated log, each with a right. Clients send one in place of the token.
//!
//! **Guarantee.** A server uses a key only while a majority has confirmed it within [`CONFIRMED_FOR`]. So a removal takes
//! effect everywhere, also on a node that is cut off, and depends on no wall clock.
//!
//! A write can wait for minutes after that check, and its key may be removed meanwhile. So the write carries its key as a
//! fencing token, which the log checks when it applies the write.
//!
//! The log holds the plain secrets, because signatures are checked with them.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// How long a server trusts the keys that it has read, counted from the start of that read.
pub const CONFIRMED_FOR: Duration = Duration::from_secs(2);
/// How long a request waits for a majority to confirm its key. An election fits into this time.
pub const CONFIRM_TIMEOUT: Duration = Duration::from_secs(4);
/// The shortest time between two reads of the keys. Each unknown key causes a read, so this limits the load from unauthenticated clients.
pub const READ_PAUSE: Duration = Duration::from_millis(100);
/// Why a key is refused that no majority confirms.
pub const UNCONFIRMED: &str = "this node reaches no majority, so it cannot tell whether the key is still valid";
/// Why an unknown key is refused.
pub const UNKNOWN: &str = super::error::texts::ACCESS_KEY_UNKNOWN;

/// The start of each key's text.
const TEXT_PREFIX: &str = "nwa1-";
const NAME_BYTES_MAX: usize = 64;
/// Maximum number of collections and prefixes of one key.
const PLACES_MAX: usize = 32;
const PLACE_BYTES_MAX: usize = 255;

/// The right of a key. A higher right includes all lower rights.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Right {
    /// Read metrics, and list the members.
    Monitor,
    /// Read and watch documents and files, and open the page.
    Read,
    /// Change documents, collections, indexes and files.
    Write,
    /// Change the members, and run repairs.
    Operate,
}

impl Right {
    /// Returns the word that people use.
    pub fn name(self) -> &'static str {
        match self {
            Right::Monitor => "monitor",
            Right::Read => "read",
            Right::Write => "write",
            Right::Operate => "operate",
        }
    }
}

/// The right that a request needs, and the place where that right must hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need<'a> {
    /// This right in any place.
    Somewhere(Right),
    /// This right without a limit to collections or prefixes.
    Everywhere(Right),
    /// This right for one collection.
    Collection(Right, &'a str),
    /// This right for all files whose names begin so.
    Files(Right, &'a [u8]),
}

/// The version of an S3 signature.
#[cfg(feature = "ring")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SignatureVersion {
    /// Signs with HMAC-SHA1.
    V2,
    /// Signs with HMAC-SHA256.
    V4,
}

/// A key. It is limited to its collections and prefixes if it has any.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq)]
pub struct AccessKey {
    name: String,
    secret: [u8; 32],
    right: Right,
    collections: Vec<String>,
    prefixes: Vec<String>,
}

/// Compares all bytes, so that the duration says nothing about the secret.
pub(crate) fn is_same_secret(own: &[u8], given: &[u8]) -> bool {
    subtle::ConstantTimeEq::ct_eq(own, given).into()
}

/// Returns the name in a key's text, or `None` if the text is no key.
pub fn name_in(text: &str) -> Option<&str> {
    Some(text.strip_prefix(TEXT_PREFIX)?.rsplit_once('-')?.0)
}

/// Checks the name of a key. A key's secret text is too long for a name, so it cannot become one by mistake.
///
/// # Errors
/// Says what a name is, without repeating the text.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    match is_plain && (1..=NAME_BYTES_MAX).contains(&name.len()) {
        true => Ok(()),
        false => Err(format!("the name of a key has 1 to {NAME_BYTES_MAX} ASCII letters, digits, '-' or '_'")),
    }
}

impl AccessKey {
    /// Creates a key. The caller provides 32 random bytes as its `secret`.
    ///
    /// # Errors
    /// Says which argument is wrong.
    pub fn new(
        name: &str,
        secret: [u8; 32],
        right: Right,
        collections: Vec<String>,
        prefixes: Vec<String>,
    ) -> Result<Self, String> {
        let key = AccessKey { name: name.into(), secret, right, collections, prefixes };
        key.check().map(|()| key)
    }

    /// Validates the key. Replicas run this check in `apply`, so changing it needs a new cluster level.
    pub(crate) fn check(&self) -> Result<(), String> {
        check_name(&self.name)?;
        let mut places = self.collections.iter().chain(&self.prefixes);
        if self.is_limited() && ![Right::Read, Right::Write].contains(&self.right) {
            Err(format!("the right '{}' is for the whole cluster: name no collection or prefix", self.right.name()))
        } else if places.clone().count() > PLACES_MAX {
            Err(format!("a key has at most {PLACES_MAX} collections and prefixes"))
        } else if places.any(|place| !(1..=PLACE_BYTES_MAX).contains(&place.len()) || place.contains(char::is_control))
        {
            Err(format!("a collection or prefix has 1 to {PLACE_BYTES_MAX} bytes, and no control character"))
        } else {
            Ok(())
        }
    }

    /// Returns the key's name, which is no secret.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the key's right.
    pub fn right(&self) -> Right {
        self.right
    }

    /// Returns the collections and the prefixes of file names to which the key is limited.
    pub fn places(&self) -> (&[String], &[String]) {
        (&self.collections, &self.prefixes)
    }

    /// Returns the secret text that a client sends.
    pub fn text(&self) -> String {
        let half = |bytes: &[u8]| bytes.iter().fold(0, |number, byte| number << 8 | u128::from(*byte));
        format!("{TEXT_PREFIX}{}-{:032x}{:032x}", self.name, half(&self.secret[..16]), half(&self.secret[16..]))
    }

    /// Returns whether `given` is this key's text, in a time that says nothing about the secret.
    pub fn is(&self, given: &str) -> bool {
        is_same_secret(self.text().as_bytes(), given.as_bytes())
    }

    /// Returns the key as a list may show it.
    pub fn without_secret(&self) -> Self {
        AccessKey { secret: [0; 32], ..self.clone() }
    }

    /// Returns the key's *signing key*: the same name and rights, with a hash of the key's text as the secret.
    ///
    /// HMAC replaces a secret of more than 64 bytes by its hash, and each key's text is longer (RFC 2104, section 2). So a
    /// signing key checks S3 signatures, but does not reveal the text, which may also open documents.
    #[cfg(feature = "ring")]
    pub fn signing_key(&self, version: SignatureVersion) -> Self {
        use ::ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
        let hash = match version {
            SignatureVersion::V2 => digest(&SHA1_FOR_LEGACY_USE_ONLY, self.text().as_bytes()),
            SignatureVersion::V4 => digest(&SHA256, format!("AWS4{}", self.text()).as_bytes()),
        };
        // HMAC pads its secret with zeros, too.
        let mut secret = [0; 32];
        secret[..hash.as_ref().len()].copy_from_slice(hash.as_ref());
        AccessKey { secret, ..self.clone() }
    }

    #[cfg(feature = "s3")]
    pub(crate) fn secret(&self) -> &[u8] {
        &self.secret
    }

    /// Returns a number that tells this key from a later one with the same name.
    pub(crate) fn serial(&self) -> u64 {
        self.secret[..8].iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
    }

    fn is_limited(&self) -> bool {
        !self.collections.is_empty() || !self.prefixes.is_empty()
    }

    /// Checks that the key has what a request needs.
    ///
    /// # Errors
    /// The error names the key's right, and the missing right.
    pub fn allows(&self, need: Need<'_>) -> Result<(), String> {
        let (right, is_its_place) = match need {
            Need::Somewhere(right) => (right, true),
            Need::Everywhere(right) => (right, false),
            Need::Collection(right, name) => (right, self.collections.iter().any(|own| own == name)),
            Need::Files(right, start) => (right, self.prefixes.iter().any(|own| start.starts_with(own.as_bytes()))),
        };
        if self.right >= right && (is_its_place || !self.is_limited()) {
            return Ok(());
        }
        let place = match need {
            Need::Collection(_, name) => format!(" for the collection {name:?}"),
            Need::Files(_, start) if !start.is_empty() => format!(" for {:?}", String::from_utf8_lossy(start)),
            Need::Everywhere(_) | Need::Files(..) if self.is_limited() => " for the whole cluster".into(),
            _ => String::new(),
        };
        Err(format!("the key {} may {self}, but this needs the right to {}{place}", self.name, right.name()))
    }
}

/// Says what the key may do: "write the collections a, b".
impl fmt::Display for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let collections = self.collections.iter().map(|name| format!("the collection {name:?}"));
        let places =
            Vec::from_iter(collections.chain(self.prefixes.iter().map(|it| format!("files that begin with {it:?}"))));
        f.write_str(self.right.name())?;
        if places.is_empty() { Ok(()) } else { write!(f, " {}", super::words::list(&places, "and")) }
    }
}

/// Hides the secret.
impl fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AccessKey({})", self.name)
    }
}

/// All keys of a cluster, by name.
#[derive(Serialize, Deserialize, Clone, Default, Debug)]
pub struct KeyRing(pub(crate) BTreeMap<String, AccessKey>);

impl KeyRing {
    /// Decodes the answer that the keys' state machine gives to a query.
    pub fn decode(answer: &[u8]) -> Option<Self> {
        postcard::from_bytes(answer).ok()
    }

    /// Returns the key with this name.
    pub fn get(&self, name: &str) -> Option<&AccessKey> {
        self.0.get(name)
    }

    /// Returns the key that matches `text`.
    pub fn find(&self, text: &str) -> Option<&AccessKey> {
        self.get(name_in(text)?).filter(|key| key.is(text))
    }

    /// Like [`KeyRing::find`], but `text` may also be that of the key's [signing key](AccessKey::signing_key).
    #[cfg(feature = "ring")]
    pub fn find_for_files(&self, text: &str) -> Option<&AccessKey> {
        let signs = |key: &AccessKey| {
            [SignatureVersion::V4, SignatureVersion::V2].iter().any(|it| key.signing_key(*it).is(text))
        };
        self.get(name_in(text)?).filter(|key| key.is(text) || signs(key))
    }

    /// Returns the [signing keys](AccessKey::signing_key) of all keys.
    #[cfg(feature = "ring")]
    pub fn signing_keys(&self, version: SignatureVersion) -> Self {
        let mut all = self.clone();
        all.0.values_mut().for_each(|key| *key = key.signing_key(version));
        all
    }

    /// Returns the stored key that equals `key`, or `None` if `key` was removed or replaced.
    pub fn find_equal(&self, key: &AccessKey) -> Option<&AccessKey> {
        self.get(&key.name).filter(|present| *present == key)
    }

    /// Returns all keys in the order of their names, without their secrets.
    pub fn listed(&self) -> Vec<AccessKey> {
        self.0.values().map(AccessKey::without_secret).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(right: Right, collections: &[&str], prefixes: &[&str]) -> Result<AccessKey, String> {
        let owned = |texts: &[&str]| texts.iter().map(ToString::to_string).collect();
        AccessKey::new("shop-1", [7; 32], right, owned(collections), owned(prefixes))
    }

    #[test]
    fn a_limited_key_has_nothing_outside_of_its_places() {
        let key = key(Right::Write, &["orders"], &["shop/"]).expect("valid");
        let allows = |need| key.allows(need).is_ok();
        assert!(allows(Need::Collection(Right::Read, "orders")) && allows(Need::Files(Right::Write, b"shop/a")));
        assert!(!allows(Need::Collection(Right::Read, "orders2")) && !allows(Need::Collection(Right::Read, "shop/")));
        assert!(!allows(Need::Files(Right::Read, b"shop")) && !allows(Need::Files(Right::Read, b"orders")));
        assert!(!allows(Need::Everywhere(Right::Monitor)) && !allows(Need::Somewhere(Right::Operate)));
    }

    #[test]
    fn only_the_whole_text_is_the_key() {
        let key = key(Right::Read, &[], &[]).expect("valid");
        assert_eq!(name_in(&key.text()), Some("shop-1"));
        assert!(key.is(&key.text()) && !key.is(&key.without_secret().text()) && !key.is(&key.text()[..70]));
        assert!(!format!("{key} {key:?}").contains("0707"));
    }

    #[test]
    #[cfg(feature = "s3")]
    fn a_signing_key_signs_as_the_text_does_and_opens_only_files() {
        use ::ring::hmac::{HMAC_SHA1_FOR_LEGACY_USE_ONLY, HMAC_SHA256, Key, sign};
        let key = AccessKey::new("a", [7; 32], Right::Read, Vec::new(), Vec::new()).expect("valid");
        let keys = KeyRing([("a".into(), key.clone())].into());
        for (version, hash, start) in
            [(SignatureVersion::V2, HMAC_SHA1_FOR_LEGACY_USE_ONLY, ""), (SignatureVersion::V4, HMAC_SHA256, "AWS4")]
        {
            let signed = |secret: &[u8]| sign(&Key::new(hash, secret), b"text").as_ref().to_vec();
            let signing = key.signing_key(version);
            assert_eq!(signed(signing.secret()), signed(format!("{start}{}", key.text()).as_bytes()));
            assert_eq!((keys.find_for_files(&signing.text()), keys.find(&signing.text())), (Some(&key), None));
        }
    }

    #[test]
    fn a_key_that_would_mislead_is_refused() {
        assert!(key(Right::Operate, &["orders"], &[]).is_err() && key(Right::Read, &[], &[""]).is_err());
        assert!(AccessKey::new("a.b", [0; 32], Right::Read, Vec::new(), Vec::new()).is_err());
    }
}
