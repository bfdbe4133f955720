//! Symmetric keys, and the random numbers from which keys are made.

use bytes::Bytes;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use zeroize::Zeroize;

/// Encodes a value for the wire, for a signature or for a file.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    postcard::to_vec(value).expect("plain values can be encoded")
}

/// A key, or a share of a key. `Debug` hides the bytes, and `drop` wipes them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub [u8; 32]);

impl Secret {
    /// Derives an independent key for one purpose and one subject.
    pub fn derive(&self, purpose: &str, subject: &[u8]) -> Secret {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        Secret(hasher.update(purpose.as_bytes()).update(&[0]).update(subject).finalize().into())
    }

    /// Combines two shares into a key. Also splits a key: `key.xor(random)` is the share that belongs to `random`.
    pub fn xor(&self, other: &Secret) -> Secret {
        Secret(std::array::from_fn(|at| self.0[at] ^ other.0[at]))
    }

    pub(super) fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &self.0).expect("the key has 32 bytes"))
    }

    /// Encrypts a short value. Decryption needs the same `context`.
    pub fn encrypt(&self, mut plain: Vec<u8>, context: &[u8], entropy: &mut Entropy) -> Bytes {
        let nonce: [u8; 12] = entropy.bytes();
        self.cipher()
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(context), &mut plain)
            .expect("the value is shorter than 256 GiB");
        plain.extend_from_slice(&nonce);
        plain.into()
    }

    /// Returns `None` if the key or the context is wrong, or if the bytes were changed.
    pub fn decrypt(&self, encrypted: &[u8], context: &[u8]) -> Option<Vec<u8>> {
        let (encrypted, nonce) = encrypted.split_last_chunk()?;
        let mut plain = encrypted.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length = self.cipher().open_in_place(nonce, Aad::from(context), &mut plain).ok()?.len();
        plain.truncate(length);
        Some(plain)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl Drop for Secret {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

/// A cryptographic random number generator. The generator of a component's context is too weak for keys.
///
/// On threads, the seed comes from the operating system. In the simulator, the seed comes from the world. Clones share
/// one counter, so a restarted component never repeats a key.
#[derive(Clone, Debug)]
pub struct Entropy(Arc<(Secret, AtomicU64)>);

impl Entropy {
    pub fn new(seed: [u8; 32]) -> Self {
        Entropy(Arc::new((Secret(seed), AtomicU64::new(0))))
    }

    pub fn fill(&mut self, out: &mut [u8]) {
        let (seed, counter) = &*self.0;
        let number = counter.fetch_add(1, Ordering::Relaxed);
        blake3::Hasher::new_keyed(&seed.0).update(&number.to_le_bytes()).finalize_xof().fill(out);
    }

    pub fn bytes<const N: usize>(&mut self) -> [u8; N] {
        let mut bytes = [0; N];
        self.fill(&mut bytes);
        bytes
    }

    pub fn secret(&mut self) -> Secret {
        Secret(self.bytes())
    }
}

impl hpke::rand_core::TryRng for Entropy {
    type Error = !;

    fn try_next_u32(&mut self) -> Result<u32, !> {
        Ok(u32::from_le_bytes(self.bytes()))
    }

    fn try_next_u64(&mut self) -> Result<u64, !> {
        Ok(u64::from_le_bytes(self.bytes()))
    }

    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), !> {
        self.fill(out);
        Ok(())
    }
}

impl hpke::rand_core::TryCryptoRng for Entropy {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decryption_needs_the_key_the_context_and_every_byte() {
        let mut entropy = Entropy::new([1; 32]);
        let key = entropy.secret();
        let encrypted = key.encrypt(b"harbour".to_vec(), b"title", &mut entropy);
        assert_eq!(key.decrypt(&encrypted, b"title").unwrap(), b"harbour");
        assert_eq!(key.decrypt(&encrypted, b"name"), None);
        assert_eq!(entropy.secret().decrypt(&encrypted, b"title"), None);
        assert!((0..encrypted.len()).all(|end| key.decrypt(&encrypted[..end], b"title").is_none()));
    }

    #[test]
    fn a_clone_of_the_generator_repeats_no_key() {
        let entropy = Entropy::new([1; 32]);
        assert_ne!(entropy.clone().secret(), entropy.clone().secret());
    }
}
