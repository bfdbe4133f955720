//! A password, and the keys derived from it.
//!
//! Deriving a master key costs 64 MiB and three passes of Argon2id per salt. A session caches its keys and uses
//! one salt for all images that it writes. So a service pays the cost once per session, but a third party can
//! link the images of a session. Each image has its own nonce, from which HKDF derives the image's keys.

use super::{Error, RandomSource};
use argon2::{Algorithm, Argon2, Params, Version};
use hkdf::Hkdf;
use sha2::Sha256;
use unicode_normalization::UnicodeNormalization;
use zeroize::Zeroizing;

/// Maximum number of cached keys per session; the oldest key is evicted first.
const CACHED_KEYS_MAX: usize = 16;

/// The key derivation cost, stored in two bytes of the image. All values below 240 mean the default, so the bytes
/// look random and do not reveal that a payload is present.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Cost {
    memory: u8,
    passes: u8,
}

impl Cost {
    /// 64 MiB, three passes.
    pub const DEFAULT: Cost = Cost { memory: 0, passes: 0 };
    /// 1 MiB and one pass: for tests, and for passwords that are random keys.
    pub const LOW: Cost = Cost { memory: 240, passes: 240 };
    /// Extraction accepts at most 256 MiB and eight passes.
    const MEMORY_MIB_MAX: u32 = 256;
    const PASSES_MAX: u32 = 8;

    fn memory_mib(self) -> u32 {
        if self.memory < 240 { 64 } else { 1 << (self.memory - 240) }
    }

    fn passes(self) -> u32 {
        if self.passes < 240 { 3 } else { u32::from(self.passes - 240) + 1 }
    }

    /// Encodes the cost, choosing randomly among equivalent byte values.
    fn bytes(self, random: RandomSource<'_>) -> [u8; 2] {
        let any = |value: u8, noise: [u8; 4]| if value < 240 { (u32::from_le_bytes(noise) % 240) as u8 } else { value };
        let mut noise = [[0; 4]; 2];
        random(noise.as_flattened_mut());
        [any(self.memory, noise[0]), any(self.passes, noise[1])]
    }
}

/// Size in bytes of the salt, the nonce and the cost at the start of an image.
pub(super) const PREAMBLE_BYTES: usize = 34;

/// A derived key with its derivation parameters.
struct CachedKey {
    /// The index in [`PasswordSession::forms`].
    form: usize,
    salt: [u8; 16],
    memory_mib: u32,
    passes: u32,
    master: Zeroizing<[u8; 32]>,
}

/// A password in use. Wiped when dropped.
pub struct PasswordSession {
    /// The encodings of the password, such as its Unicode forms NFC and NFD. Embedding uses the first; extraction tries
    /// all.
    forms: Vec<Zeroizing<Vec<u8>>>,
    cost: Cost,
    write_salt: Option<[u8; 16]>,
    cached: Vec<CachedKey>,
}

impl std::fmt::Debug for PasswordSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").field("keys", &self.cached.len()).finish_non_exhaustive()
    }
}

/// The keys of one image.
pub(super) struct ImageKeys {
    pub(super) head: Zeroizing<[u8; 32]>,
    pub(super) body: Zeroizing<[u8; 32]>,
    pub(super) nonces: [[u8; 24]; 2],
    pub(super) positions: Zeroizing<[u8; 64]>,
}

impl PasswordSession {
    /// Creates a session for a password. If the password is UTF-8, its composed and decomposed forms are equal, so
    /// `é` works whichever way a keyboard writes it.
    ///
    /// # Errors
    /// [`Error::Options`] if the password is empty.
    pub fn new(password: impl Into<Vec<u8>>) -> Result<Self, Error> {
        let password = Zeroizing::new(password.into());
        if password.is_empty() {
            return Err(Error::Options("the password is empty"));
        }
        let mut session =
            PasswordSession { forms: Vec::new(), cost: Cost::DEFAULT, write_salt: None, cached: Vec::new() };
        if let Ok(text) = std::str::from_utf8(&password) {
            session.also_open_with(text.nfc().collect::<String>().into());
            session.also_open_with(text.nfd().collect::<String>().into());
        }
        // Version 0.1 has sealed images with the bytes as they were.
        session.also_open_with(password.to_vec());
        Ok(session)
    }

    /// Adds a byte sequence with which images of this password may have been sealed.
    pub(crate) fn also_open_with(&mut self, form: Vec<u8>) {
        let form = Zeroizing::new(form);
        if !self.forms.contains(&form) {
            self.forms.push(form);
        }
    }

    pub(super) fn form_count(&self) -> usize {
        self.forms.len()
    }

    /// Sets the key derivation cost for embedding. Extraction uses the cost stored in the image,
    /// up to 256 MiB and eight passes.
    #[must_use]
    pub fn with_cost(self, cost: Cost) -> Self {
        PasswordSession { cost, ..self }
    }

    /// Returns the preamble and the keys for a new image.
    pub(super) fn begin(&mut self, random: RandomSource<'_>) -> Result<([u8; PREAMBLE_BYTES], ImageKeys), Error> {
        let mut preamble = [0; PREAMBLE_BYTES];
        random(&mut preamble[..32]);
        let fresh = preamble.first_chunk::<16>().copied().unwrap_or_default();
        let salt = *self.write_salt.get_or_insert(fresh);
        preamble[..16].copy_from_slice(&salt);
        preamble[32..].copy_from_slice(&self.cost.bytes(random));
        let keys = self.keys(&preamble, 0)?;
        Ok((preamble, keys))
    }

    /// Derives the keys of an image from its preamble and one form of the password.
    ///
    /// # Errors
    /// [`Error::Sealed`] if the cost exceeds the limit; this is checked before the derivation.
    pub(super) fn keys(&mut self, preamble: &[u8; PREAMBLE_BYTES], form: usize) -> Result<ImageKeys, Error> {
        let salt = preamble.first_chunk::<16>().copied().unwrap_or_default();
        let cost = Cost { memory: preamble[32], passes: preamble[33] };
        let (memory, passes) = (cost.memory_mib(), cost.passes());
        if memory > Cost::MEMORY_MIB_MAX || passes > Cost::PASSES_MAX {
            return Err(Error::Sealed);
        }
        let same = |cached: &CachedKey| {
            (cached.form, cached.salt, cached.memory_mib, cached.passes) == (form, salt, memory, passes)
        };
        let known = self.cached.iter().position(same);
        let at = match known {
            Some(at) => at,
            None => {
                let params = Params::new(memory << 10, passes, 1, Some(32)).map_err(|_| Error::Sealed)?;
                let mut master = Zeroizing::new([0; 32]);
                let argon = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
                argon.hash_password_into(&self.forms[form], &salt, &mut *master).map_err(|_| Error::Sealed)?;
                if self.cached.len() == CACHED_KEYS_MAX {
                    self.cached.remove(0);
                }
                self.cached.push(CachedKey { form, salt, memory_mib: memory, passes, master });
                self.cached.len() - 1
            }
        };
        let hkdf = Hkdf::<Sha256>::new(Some(&preamble[16..32]), &*self.cached[at].master);
        let expand = |info: &str, out: &mut [u8]| {
            let info = format!("nodewright stego sealed 1 {info}");
            hkdf.expand(info.as_bytes(), out).map_err(|_| Error::Sealed)
        };
        let mut keys = ImageKeys {
            head: Zeroizing::new([0; 32]),
            body: Zeroizing::new([0; 32]),
            nonces: [[0; 24]; 2],
            positions: Zeroizing::new([0; 64]),
        };
        expand("head", &mut *keys.head)?;
        expand("body", &mut *keys.body)?;
        expand("nonces", keys.nonces.as_flattened_mut())?;
        expand("positions", &mut *keys.positions)?;
        Ok(keys)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{random, rgb};
    use super::super::{EmbedOptions, ExtractOptions, Format, Payload, embed, extract};
    use super::*;

    #[test]
    fn a_password_opens_what_any_of_its_unicode_forms_has_sealed() {
        let [composed, decomposed, mixed] = ["\u{e9}\u{fc}", "e\u{301}u\u{308}", "\u{e9}u\u{308}"];
        let session = |password: &str| PasswordSession::new(password).expect("a password").with_cost(Cost::LOW);
        let of_first_version = |it: &str| PasswordSession { forms: vec![Zeroizing::new(it.into())], ..session(it) };
        let (options, payload) =
            (EmbedOptions { format: Format::Sealed, ..Default::default() }, Payload::Text("x".into()));
        for (mut writer, opens) in [
            (session(mixed), [true, true, true, false]),
            (of_first_version(composed), [true, true, true, false]),
            (of_first_version(decomposed), [true, true, true, false]),
            (of_first_version(mixed), [false, false, true, false]),
        ] {
            let image = embed(&rgb(30, 30), &payload, &options, Some(&mut writer), &mut random(1)).expect("fits").image;
            let open = |it| extract(&image, &ExtractOptions::default(), Some(&mut session(it))).is_ok();
            assert_eq!([composed, decomposed, mixed, "eu"].map(open), opens);
        }
    }
}
