//! Format `sealed`: the embedded bits look like noise without the password.
//!
//! ```text
//!   carriers 0..272        preamble: salt 16, nonce 16, cost 2 bytes; one bit per carrier; looks random
//!   positions 0..384       head: kind, bits, part, parts, set, total, length, padded length; encrypted
//!   positions 384..        body: the padded part, encrypted; as many bits per carrier as the head says
//! ```
//!
//! Positions refer to a keyed permutation of the carriers after the preamble. Head and body are encrypted with
//! XChaCha20-Poly1305 under separate keys; the head is the body's associated data. The length is padded (Padmé)
//! as far as the capacity allows.
//!
//! Guarantee: an extracted payload is intact and was embedded with the same password. A statistical detector may
//! still notice the embedding; the report shows the detector results.
//!
//! Source: padding after Nikitin et al., *Reducing Metadata Leakage from Encrypted
//! Files and Communication with PURBs*, section 4.

use super::payload::PayloadPart;
use super::session::{ImageKeys, PREAMBLE_BYTES, PasswordSession};
use super::source::Source;
use super::{BitWriter, Error, RandomSource};
use crate::base::lsb::{self, Bits, read_bits};
use chacha20poly1305::aead::{Aead, Payload as Sealing};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305};

const PREAMBLE: usize = PREAMBLE_BYTES * 8;
const TAG_BYTES: usize = 16;
const HEAD_BYTES: usize = 32;
const HEAD: usize = (HEAD_BYTES + TAG_BYTES) * 8;

/// Returns how many payload bytes fit into this number of carriers.
pub(super) fn capacity(carriers: usize, bits: Bits) -> usize {
    let rest = carriers.saturating_sub(PREAMBLE + HEAD);
    lsb::capacity(rest, bits).saturating_sub(TAG_BYTES).min(u32::MAX as usize)
}

/// Returns the padded length, which reveals only the magnitude and a few leading bits of the real length.
fn padded(length: usize) -> usize {
    let Some(exponent) = length.checked_ilog2() else { return length };
    let cached = exponent.checked_ilog2().map_or(0, |bits| bits + 1);
    let mask = (1usize << exponent.saturating_sub(cached)) - 1;
    length.saturating_add(mask) & !mask
}

fn seal(key: &[u8; 32], nonce: &[u8; 24], plain: &[u8], associated: &[u8]) -> Result<Vec<u8>, Error> {
    let sealing = Sealing { msg: plain, aad: associated };
    XChaCha20Poly1305::new(key.into()).encrypt(nonce.into(), sealing).map_err(|_| Error::Sealed)
}

fn unseal(key: &[u8; 32], nonce: &[u8; 24], sealed: &[u8], associated: &[u8]) -> Result<Vec<u8>, Error> {
    let sealing = Sealing { msg: sealed, aad: associated };
    XChaCha20Poly1305::new(key.into()).decrypt(nonce.into(), sealing).map_err(|_| Error::Sealed)
}

/// Embeds a part. `put` writes into carriers, by replacement or by matching.
pub(super) fn write(
    carriers: &mut [u8],
    part: &PayloadPart,
    bits: Bits,
    session: &mut PasswordSession,
    random: RandomSource<'_>,
    put: BitWriter<'_>,
) -> Result<(), Error> {
    let available = capacity(carriers.len(), bits);
    if carriers.len() < PREAMBLE + HEAD + TAG_BYTES * 8 || part.bytes.len() > available {
        return Err(Error::TooLarge { needed: part.bytes.len() as u64, available: available as u64 });
    }
    let (preamble, keys) = session.begin(random)?;
    let mut body = part.bytes.clone();
    body.resize(padded(part.bytes.len()).min(available), 0);
    let mut head = [0; HEAD_BYTES];
    head[..2].copy_from_slice(&[part.kind, bits.get()]);
    head[2..4].copy_from_slice(&part.number.to_be_bytes());
    head[4..6].copy_from_slice(&part.of.to_be_bytes());
    head[6..14].copy_from_slice(&part.set);
    head[14..22].copy_from_slice(&part.total.to_be_bytes());
    head[22..26].copy_from_slice(&(part.bytes.len() as u32).to_be_bytes());
    head[26..30].copy_from_slice(&(body.len() as u32).to_be_bytes());
    let sealed_head = seal(&keys.head, &keys.nonces[0], &head, &[])?;
    let sealed_body = seal(&keys.body, &keys.nonces[1], &body, &head)?;

    let (start, rest) = carriers.split_at_mut(PREAMBLE);
    put(start, &preamble, Bits::ONE);
    let positions = Positions::new(rest.len(), &keys.positions);
    let mut scattered = |from: usize, bytes: &[u8], bits: Bits| {
        let places = from..from + lsb::carriers_for(bytes.len(), bits);
        let mut chosen: Vec<u8> = places.clone().map(|index| rest[positions.at(index)]).collect();
        put(&mut chosen, bytes, bits);
        places.zip(chosen).for_each(|(index, carrier)| rest[positions.at(index)] = carrier);
    };
    scattered(0, &sealed_head, Bits::ONE);
    scattered(HEAD, &sealed_body, bits);
    Ok(())
}

/// Reads a part. All decryption failures deliberately give the same error.
pub(super) fn read(source: &mut Source<'_>, session: &mut PasswordSession) -> Result<PayloadPart, Error> {
    let carriers = source.first(usize::MAX)?;
    if carriers.len() < PREAMBLE + HEAD {
        return Err(Error::Sealed);
    }
    let mut parts = (0..session.form_count()).map(|form| read_with(carriers, session, form));
    parts.find(Result::is_ok).unwrap_or(Err(Error::Sealed))
}

fn read_with(carriers: &[u8], session: &mut PasswordSession, form: usize) -> Result<PayloadPart, Error> {
    let (start, rest) = carriers.split_at(PREAMBLE);
    let mut preamble = [0; PREAMBLE_BYTES];
    lsb::extract(start, &mut preamble, Bits::ONE);
    let ImageKeys { head: head_key, body: body_key, nonces, positions } = session.keys(&preamble, form)?;
    let positions = Positions::new(rest.len(), &positions);
    let gather = |from: usize, length: usize, bits: Bits| {
        let places = from..from + lsb::carriers_for(length, bits);
        let chosen: Vec<u8> = places.map(|index| read_bits(rest[positions.at(index)], Bits::MAX)).collect();
        let mut bytes = vec![0; length];
        lsb::extract(&chosen, &mut bytes, bits);
        bytes
    };
    let head = unseal(&head_key, &nonces[0], &gather(0, HEAD_BYTES + TAG_BYTES, Bits::ONE), &[])?;
    let number =
        |from: usize, to: usize| head[from..to].iter().fold(0u64, |number, byte| number << 8 | u64::from(*byte));
    let bits = Bits::new(head[1]).ok_or(Error::Sealed)?;
    let (length, padded) = (number(22, 26) as usize, number(26, 30) as usize);
    if length > padded || padded > capacity(carriers.len(), bits) {
        return Err(Error::Sealed);
    }
    let mut bytes = unseal(&body_key, &nonces[1], &gather(HEAD, padded + TAG_BYTES, bits), &head)?;
    bytes.truncate(length);
    let set = head[6..14].first_chunk().copied().unwrap_or_default();
    let (part, of) = (number(2, 4) as u16, number(4, 6) as u16);
    Ok(PayloadPart { kind: head[0], number: part, of, set, total: number(14, 22), bytes })
}

/// A keyed permutation of `0..count`. It is evaluated for one position at a time, so its memory does not grow with the
/// image. It hides only the location of the payload, which is encrypted separately.
///
/// It is a Feistel network over pairs (*l*, *r*) with *l* < *a* and *r* < *b*, where *a b* is just above the count. A
/// result outside the range is permuted again (cycle walking). Source: Black, Rogaway, *Ciphers with Arbitrary Finite
/// Domains* (CT-RSA 2002).
struct Positions {
    count: u64,
    a: u64,
    b: u64,
    keys: [u64; 8],
}

impl Positions {
    fn new(count: usize, key: &[u8; 64]) -> Self {
        let count = count as u64;
        let a = count.isqrt() + 1;
        let b = count.div_ceil(a).max(1);
        let mut keys = [0; 8];
        for (to, from) in keys.iter_mut().zip(key.as_chunks::<8>().0) {
            *to = u64::from_le_bytes(*from);
        }
        Positions { count, a, b, keys }
    }

    /// Returns the position of `index`, which must be less than the count.
    fn at(&self, index: usize) -> usize {
        let mut value = index as u64;
        loop {
            value = self.once(value);
            if value < self.count {
                return value as usize;
            }
        }
    }

    fn once(&self, value: u64) -> u64 {
        let (mut l, mut r) = (value / self.b, value % self.b);
        for pair in self.keys.as_chunks::<2>().0 {
            l = (l + below(mix(r ^ pair[0], pair[1]), self.a)) % self.a;
            r = (r + below(mix(l ^ pair[1], pair[0]), self.b)) % self.b;
        }
        l * self.b + r
    }
}

/// Maps `value` uniformly to `0..bound`, using the high half of a product.
fn below(value: u64, bound: u64) -> u64 {
    ((u128::from(value) * u128::from(bound)) >> 64) as u64
}

/// The finaliser of SplitMix64, keyed before and in the middle.
fn mix(value: u64, key: u64) -> u64 {
    let value = (value ^ value >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9) ^ key;
    let value = (value ^ value >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ value >> 31
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(seed: u64) -> [u8; 64] {
        let mut rng = fastrand::Rng::with_seed(seed);
        std::array::from_fn(|_| rng.u8(..))
    }

    #[test]
    fn every_position_is_met_once() {
        for count in (1..300).chain([4096, 10_007]) {
            let positions = Positions::new(count, &key(count as u64));
            let mut met = vec![false; count];
            (0..count).for_each(|index| assert!(!std::mem::replace(&mut met[positions.at(index)], true), "{count}"));
        }
    }

    #[test]
    fn the_order_depends_on_the_key_and_spreads() {
        let [one, other] = [1, 2].map(|seed| Positions::new(10_000, &key(seed)));
        let same = (0..1000).filter(|index| one.at(*index) == other.at(*index)).count();
        assert!(same < 10, "{same} of 1000");
        let lower_half = (0..1000).filter(|index| one.at(*index) < 5000).count();
        assert!((420..580).contains(&lower_half), "{lower_half} of 1000");
    }
}
