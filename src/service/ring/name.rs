//! File names, and the keys that stand for them: on disk, and in the replicated map, where the old format kept its
//! files.
//!
//! **Guarantee.** A name is either rejected or preserved byte for byte. Its key is always a plain file name, without
//! path separators or a leading dot. Different names have different keys. An escape is `%` and two hexadecimal digits,
//! so it differs from the `%-` that precedes the hash of a long name.
//!
//! | name | key on disk |
//! |---|---|
//! | `report-1.txt` | `report-1.txt` |
//! | `a b/c` | `a%20b%2Fc` |
//! | `.hidden` | `%2Ehidden` |
//! | 300 times `x` | 150 times `x`, `%-`, 64 digits of its BLAKE3 |

use crate::base::error::Effect;
use crate::base::error::texts::AT_MOST;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Maximum length of a name, in bytes.
pub const NAME_BYTES_MAX: usize = 1024;
/// The folder that holds the buckets of S3.
pub const S3_ROOT: &str = "s3/";
/// Maximum length of a key without a hash, in bytes.
const KEY_BYTES_MAX: usize = 200;
/// Maximum number of bytes of a longer encoding that are kept before the hash.
const KEY_HEAD_BYTES: usize = 150;
/// Separator before the hash in a disk key. Encoded names never contain it.
const CUT: &str = "%-";
/// Maximum number of name bytes in a map key. A longer name is truncated and followed by its hash.
const MAP_HEAD_BYTES: usize = 470;
/// Separator before the hash in a map key. This byte never occurs in UTF-8.
const MAP_CUT: u8 = 0xFF;

/// A file name: 1 to 1,024 bytes of UTF-8. Control characters, a leading `/`, and the path
/// components `.` and `..` are forbidden.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct FileName(Box<str>);

/// The reason why a name is invalid. The request had no effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    /// The name is empty.
    #[error("the name is empty")]
    Empty,
    /// The name is longer than 1,024 bytes.
    #[error("the name is {0} bytes long, {AT_MOST} {NAME_BYTES_MAX} are allowed")]
    Long(usize),
    /// The name has invalid UTF-8 at this byte offset.
    #[error("the name has invalid UTF-8 at byte {0}")]
    NotUtf8(usize),
    /// The name has a control character at this byte offset.
    #[error("the name has a control character at byte {0}")]
    Control(usize),
    /// The name begins with a slash.
    #[error("the name begins with '/': remove it")]
    Absolute,
    /// A path component of the name is `.` or `..`.
    #[error("the name has '.' or '..' between slashes: remove it")]
    Dots,
}

impl NameError {
    /// Returns [`Effect::NotDone`]: this error never changes data.
    pub fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

impl FileName {
    /// Returns the folder of the S3 bucket that this name is in, such as `s3/photos/`.
    pub(crate) fn bucket(&self) -> Option<FileName> {
        let (bucket, _) = self.0.strip_prefix(S3_ROOT)?.split_once('/')?;
        Some(FileName(format!("{S3_ROOT}{bucket}/").into()))
    }

    /// Validates `bytes` and returns them as a name.
    ///
    /// # Errors
    /// Returns the rule that the name violates.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, NameError> {
        if bytes.is_empty() {
            return Err(NameError::Empty);
        }
        if bytes.len() > NAME_BYTES_MAX {
            return Err(NameError::Long(bytes.len()));
        }
        let text = std::str::from_utf8(bytes).map_err(|error| NameError::NotUtf8(error.valid_up_to()))?;
        if let Some((at, _)) = text.char_indices().find(|(_, c)| c.is_control()) {
            return Err(NameError::Control(at));
        }
        if text.starts_with('/') {
            return Err(NameError::Absolute);
        }
        if text.split('/').any(|part| matches!(part, "." | "..")) {
            return Err(NameError::Dots);
        }
        Ok(FileName(text.into()))
    }

    /// Returns the name, exactly as it was given.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the key that represents the name on disk: at most 216 bytes.
    pub(crate) fn key(&self) -> String {
        let whole = percent_encode(self.0.as_bytes(), true);
        if whole.len() <= KEY_BYTES_MAX {
            return whole;
        }
        let mut head = KEY_HEAD_BYTES;
        // Do not split an escape sequence.
        while whole[head.saturating_sub(2)..head].contains('%') {
            head -= 1;
        }
        format!("{}{CUT}{}", &whole[..head], blake3::hash(self.0.as_bytes()).to_hex())
    }

    /// Returns whether `key` is the disk key of this name.
    #[cfg(test)]
    fn has_key(&self, key: &str) -> bool {
        self.key() == key
    }

    /// Decodes a disk key. Returns `None` if the key is invalid or contains a hash instead of the whole name.
    #[cfg(test)]
    fn from_key(key: &str) -> Option<Self> {
        let name = FileName::from_bytes(&percent_decode(key.as_bytes())?).ok()?;
        name.has_key(key).then_some(name)
    }

    /// Returns the name's map key, which starts with `prefix`. Keys sort like their names. The exception is names
    /// longer than 470 bytes that share their first 470 bytes.
    pub(crate) fn map_key(&self, prefix: &[u8]) -> Vec<u8> {
        let name = self.0.as_bytes();
        let mut key = prefix.to_vec();
        if name.len() <= MAP_HEAD_BYTES {
            key.extend_from_slice(name);
        } else {
            key.extend_from_slice(&name[..MAP_HEAD_BYTES]);
            key.push(MAP_CUT);
            key.extend_from_slice(blake3::hash(name).as_bytes());
        }
        key
    }

    /// Returns whether the map key contains the whole name.
    #[cfg(any(test, feature = "lab"))]
    pub(crate) fn fits_in_map_key(&self) -> bool {
        self.0.len() <= MAP_HEAD_BYTES
    }

    /// Returns whether both names are truncated to the same prefix in the map, so that their keys sort by hash.
    #[cfg(test)]
    fn has_same_key_prefix(&self, other: &FileName) -> bool {
        let (a, b) = (self.0.as_bytes(), other.0.as_bytes());
        !self.fits_in_map_key() && !other.fits_in_map_key() && a[..MAP_HEAD_BYTES] == b[..MAP_HEAD_BYTES]
    }

    /// Returns the name of the disk file for part `part` (from 1) of `parts`.
    pub fn part_file(&self, part: u16, parts: u16) -> String {
        format!("{}.part-{part:03}-of-{parts:03}", self.key())
    }
}

/// Parses the name of a part file into key, part number and number of parts.
pub fn parse_part_file(file: &str) -> Option<(&str, u16, u16)> {
    let (key, numbers) = file.rsplit_once(".part-")?;
    let (part, parts) = numbers.split_once("-of-")?;
    let number = |text: &str| {
        let number = text.parse::<u16>().ok().filter(|number| *number > 0)?;
        (format!("{number:03}") == text).then_some(number)
    };
    let (part, parts) = (number(part)?, number(parts)?);
    (part <= parts && !key.is_empty()).then_some((key, part, parts))
}

/// Escapes every byte outside `A-Za-z0-9._-`. If `dot` is set, also escapes a leading dot.
pub fn percent_encode(bytes: &[u8], dot: bool) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'_').remove(b'-');
    match bytes {
        [b'.', rest @ ..] if dot => format!("%2E{}", percent_encoding::percent_encode(rest, ESCAPED)),
        _ => percent_encoding::percent_encode(bytes, ESCAPED).to_string(),
    }
}

/// Reverses [`percent_encode`]. Returns `None` if a `%` lacks its two hexadecimal digits.
pub fn percent_decode(text: &[u8]) -> Option<Vec<u8>> {
    let bytes: Vec<u8> = percent_encoding::percent_decode(text).collect();
    // The decoder keeps a malformed escape as it is. Each valid one shortens the text by two bytes.
    let escapes = text.iter().filter(|byte| **byte == b'%').count();
    (bytes.len() + 2 * escapes == text.len()).then_some(bytes)
}

impl TryFrom<String> for FileName {
    type Error = NameError;

    fn try_from(text: String) -> Result<Self, NameError> {
        FileName::from_bytes(text.as_bytes())
    }
}

impl From<FileName> for String {
    fn from(name: FileName) -> String {
        name.0.into()
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, f)
    }
}

#[cfg(test)]
mod tests;
