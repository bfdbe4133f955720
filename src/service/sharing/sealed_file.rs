//! The format of the files in the folder `borrowed`.
//!
//! ```text
//! file    = body, trailer
//! body    = "NWPICT01", size of the picture (u64), blocks of 64 KiB with a tag of 16 bytes each
//! trailer = signed grant, length of the grant (u32), "NWGRANT1"
//! ```
//!
//! Numbers are little-endian. The cipher is ChaCha20-Poly1305. A block's nonce is its index, and each tag covers the
//! header. So a body that is cut, reordered or changed cannot be decrypted.
//!
//! The body is the same for all viewers. With a cover, the body is a PNG file that hides these bytes. The grant stands at
//! the end, so image programs can still open that file, and a new grant leaves the body in place.

use super::identity::Signed;
use super::records::{Grant, PICTURE_BYTES_MAX, Terms};
use super::secret::{Secret, encode};
use crate::base::codec::has_newer_mark;
use ring::aead::{Aad, Nonce};

const BODY_MAGIC: &[u8; 8] = b"NWPICT01";
const TRAILER_MAGIC: &[u8; 8] = b"NWGRANT1";
const NEWER: &str = "the file was written by a newer version: use a newer program";
const HEADER_BYTES: usize = 16;
const BLOCK_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;

/// Encrypts a picture. Use each key for one picture only.
pub fn encrypt(picture: &[u8], key: &Secret) -> Vec<u8> {
    let (cipher, header) = (key.cipher(), [*BODY_MAGIC, (picture.len() as u64).to_le_bytes()].concat());
    let mut body = Vec::with_capacity(body_bytes(picture.len()));
    body.extend_from_slice(&header);
    for (index, block) in picture.chunks(BLOCK_BYTES).enumerate() {
        let start = body.len();
        body.extend_from_slice(block);
        let tag = cipher.seal_in_place_separate_tag(nonce(index), Aad::from(&header), &mut body[start..]);
        body.extend_from_slice(tag.expect("a block is short").as_ref());
    }
    body
}

/// Decrypts a body in place, and returns the picture.
///
/// # Errors
/// The body is malformed or was changed, or the key is wrong.
pub fn decrypt(mut body: Vec<u8>, key: &Secret) -> Result<Vec<u8>, &'static str> {
    let header: [u8; HEADER_BYTES] = *body.first_chunk().ok_or("the file is too short")?;
    if has_newer_mark(&header, BODY_MAGIC) {
        return Err(NEWER);
    }
    let size = header.strip_prefix(BODY_MAGIC).and_then(<[u8]>::first_chunk).ok_or("the file has an unknown format")?;
    let size = u64::from_le_bytes(*size);
    if !(1..=PICTURE_BYTES_MAX).contains(&size) || body_bytes(size as usize) != body.len() {
        return Err("the file does not have the size that it declares");
    }
    let cipher = key.cipher();
    for index in 0..(size as usize).div_ceil(BLOCK_BYTES) {
        // The cipher moves each block to the front, over the header and the earlier tags.
        let (start, shift) = (index * BLOCK_BYTES, HEADER_BYTES + index * TAG_BYTES);
        let end = body.len().min(start + shift + BLOCK_BYTES + TAG_BYTES);
        cipher
            .open_within(nonce(index), Aad::from(&header), &mut body[start..end], shift..)
            .map_err(|_| "the file was changed, or the key does not fit")?;
    }
    body.truncate(size as usize);
    Ok(body)
}

fn body_bytes(picture_bytes: usize) -> usize {
    HEADER_BYTES + picture_bytes + picture_bytes.div_ceil(BLOCK_BYTES) * TAG_BYTES
}

fn nonce(index: usize) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&(index as u64).to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

/// Returns the bytes that follow the body.
pub fn trailer(grant: &Signed<Grant>) -> Vec<u8> {
    let grant = encode(grant);
    [&grant[..], &(grant.len() as u32).to_le_bytes(), TRAILER_MAGIC].concat()
}

/// Reads the terms of a sealed file without any key. Checks the owner's signature and the hash of the body.
///
/// # Errors
/// The file has no grant, or the grant or the body was changed.
pub fn read_terms(file: &[u8]) -> Result<Terms, &'static str> {
    let has_newer_grant = file.last_chunk::<8>().is_some_and(|mark| has_newer_mark(mark, TRAILER_MAGIC));
    if has_newer_grant || has_newer_mark(file, BODY_MAGIC) {
        return Err(NEWER);
    }
    let split = || {
        let (rest, length) = file.strip_suffix(TRAILER_MAGIC)?.split_last_chunk()?;
        let (body, grant) = rest.split_at(rest.len().checked_sub(u32::from_le_bytes(*length) as usize)?);
        Some((body, postcard::from_bytes::<Signed<Grant>>(grant).ok()?))
    };
    let (body, grant) = split().ok_or("the file has no grant")?;
    if !grant.is_from(grant.value.terms.owner) {
        return Err("the grant was changed after its owner signed it");
    }
    if blake3::hash(body) != grant.value.terms.body_hash {
        return Err("the picture is damaged, or belongs to another grant");
    }
    Ok(grant.value.terms)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: Secret = Secret([3; 32]);

    fn picture(bytes: usize) -> Vec<u8> {
        (0..bytes).map(|at| (at % 251) as u8).collect()
    }

    #[test]
    fn sizes_around_the_block_size_survive() {
        for size in [1, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, 3 * BLOCK_BYTES] {
            assert_eq!(decrypt(encrypt(&picture(size), &KEY), &KEY), Ok(picture(size)));
        }
    }

    #[test]
    fn a_body_that_is_cut_reordered_or_changed_is_refused() {
        let body = encrypt(&picture(3 * BLOCK_BYTES), &KEY);
        let block = BLOCK_BYTES + TAG_BYTES;
        let refused = |damage: &dyn Fn(&mut Vec<u8>)| {
            let mut body = body.clone();
            damage(&mut body);
            decrypt(body, &KEY).is_err()
        };
        for end in [0, 15, 16, 16 + block, body.len() - 1] {
            assert!(refused(&|body| body.truncate(end)), "cut at {end}");
        }
        for blocks in 0..3 {
            assert!(refused(&|body| {
                body.truncate(16 + blocks * block);
                body[8..16].copy_from_slice(&((blocks * BLOCK_BYTES) as u64).to_le_bytes());
            }));
        }
        for size in [1u64 << 63, u64::MAX] {
            assert!(refused(&|body| body[8..16].copy_from_slice(&size.to_le_bytes())));
        }
        assert!(refused(&|body| body[16..].rotate_left(block)));
        assert!(refused(&|body| body[100_000] ^= 1));
        assert!(refused(&|body| body.push(0)));
        assert!(decrypt(body, &Secret([4; 32])).is_err());
    }
}
