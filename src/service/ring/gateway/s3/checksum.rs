//! The checksums (`x-amz-checksum-*`) that a client may use in addition to the MD5.

use data_encoding::BASE64;
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};
use serde::{Deserialize, Serialize};

const CRC64_NVME: crc::Algorithm<u64> = crc::Algorithm {
    width: 64,
    poly: 0xad93_d235_94c9_3659,
    init: u64::MAX,
    refin: true,
    refout: true,
    xorout: u64::MAX,
    check: 0xae8b_1486_0a79_9888,
    residue: 0xf310_303b_2b6f_6e42,
};
static CRC64: crc::Crc<u64, crc::Table<16>> = crc::Crc::<u64, crc::Table<16>>::new(&CRC64_NVME);

/// A checksum algorithm. The names of the variants are stored in the tags of uploads and parts, so they must not
/// change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}

/// A checksum in Base64, as clients send it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Checksum {
    pub(super) algorithm: Algorithm,
    pub(super) value: String,
}

/// Computes a checksum.
pub(super) struct ChecksumHasher(Algorithm, State);

enum State {
    Crc32(crc32fast::Hasher),
    Crc32c(u32),
    Crc64(crc::Digest<'static, u64, crc::Table<16>>),
    Sha(Box<Context>),
}

impl Algorithm {
    pub(super) const ALL: [Algorithm; 5] =
        [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme, Algorithm::Sha1, Algorithm::Sha256];

    pub(super) fn header(self) -> &'static str {
        match self {
            Algorithm::Crc32 => "x-amz-checksum-crc32",
            Algorithm::Crc32c => "x-amz-checksum-crc32c",
            Algorithm::Crc64Nvme => "x-amz-checksum-crc64nvme",
            Algorithm::Sha1 => "x-amz-checksum-sha1",
            Algorithm::Sha256 => "x-amz-checksum-sha256",
        }
    }

    /// Returns a name such as `CRC32`.
    pub(super) fn name(self) -> String {
        self.header().trim_start_matches("x-amz-checksum-").to_ascii_uppercase()
    }

    /// Returns the name of its element in XML.
    pub(super) fn element(self) -> String {
        format!("Checksum{}", self.name())
    }

    /// Returns the reversed polynomial and the width in bits, if this is a CRC.
    fn polynomial(self) -> Option<(u64, u32)> {
        match self {
            Algorithm::Crc32 => Some((0xedb8_8320, 32)),
            Algorithm::Crc32c => Some((0x82f6_3b78, 32)),
            Algorithm::Crc64Nvme => Some((CRC64_NVME.poly.reverse_bits(), 64)),
            Algorithm::Sha1 | Algorithm::Sha256 => None,
        }
    }

    /// Returns whether the checksum of a whole object follows from those of its parts.
    pub(super) fn can_join(self) -> bool {
        self.polynomial().is_some()
    }

    /// Returns the composite checksum of S3: the checksum of the parts' checksums, followed by `-` and the number of
    /// parts.
    pub(super) fn composite(self, parts: &[(Vec<u8>, u64)]) -> Checksum {
        let mut hasher = ChecksumHasher::new(self);
        parts.iter().for_each(|(sum, _)| hasher.add(sum));
        Checksum { algorithm: self, value: format!("{}-{}", hasher.finish().value, parts.len()) }
    }

    /// Returns the CRC of all bytes, from the CRC and the length in bytes of each part.
    pub(super) fn joined(self, parts: &[(Vec<u8>, u64)]) -> Option<Checksum> {
        let (polynomial, width) = self.polynomial()?;
        // Multiplication of polynomials over GF(2), modulo the CRC's polynomial. In the reflected form the highest bit
        // stands for 1, the next for x, and so on.
        let one = 1_u64 << (width - 1);
        let times = |a: u64, mut b: u64| {
            (0..width).fold(0, |product, power| {
                let term = if a & one >> power == 0 { 0 } else { b };
                b = if b & 1 == 0 { b >> 1 } else { b >> 1 ^ polynomial };
                product ^ term
            })
        };
        let mut all = 0;
        for (sum, bytes) in parts {
            // Each byte that follows multiplies the CRC so far by x to the power of 8.
            let (mut factor, mut left) = (one >> 8, *bytes);
            while left > 0 {
                all = if left & 1 == 1 { times(all, factor) } else { all };
                (factor, left) = (times(factor, factor), left >> 1);
            }
            all ^= sum.iter().fold(0, |number: u64, byte| number << 8 | u64::from(*byte));
        }
        Some(Checksum { algorithm: self, value: BASE64.encode(&all.to_be_bytes()[8 - width as usize / 8..]) })
    }
}

impl ChecksumHasher {
    pub(super) fn new(algorithm: Algorithm) -> Self {
        let state = match algorithm {
            Algorithm::Crc32 => State::Crc32(crc32fast::Hasher::new()),
            Algorithm::Crc32c => State::Crc32c(0),
            Algorithm::Crc64Nvme => State::Crc64(CRC64.digest()),
            Algorithm::Sha1 => State::Sha(Context::new(&SHA1_FOR_LEGACY_USE_ONLY).into()),
            Algorithm::Sha256 => State::Sha(Context::new(&SHA256).into()),
        };
        ChecksumHasher(algorithm, state)
    }

    pub(super) fn algorithm(&self) -> Algorithm {
        self.0
    }

    pub(super) fn add(&mut self, bytes: &[u8]) {
        match &mut self.1 {
            State::Crc32(hasher) => hasher.update(bytes),
            State::Crc32c(sum) => *sum = crc32c::crc32c_append(*sum, bytes),
            State::Crc64(digest) => digest.update(bytes),
            State::Sha(context) => context.update(bytes),
        }
    }

    pub(super) fn finish(self) -> Checksum {
        let value = match self.1 {
            State::Crc32(hasher) => BASE64.encode(&hasher.finalize().to_be_bytes()),
            State::Crc32c(sum) => BASE64.encode(&sum.to_be_bytes()),
            State::Crc64(digest) => BASE64.encode(&digest.finalize().to_be_bytes()),
            State::Sha(context) => BASE64.encode(context.finish().as_ref()),
        };
        Checksum { algorithm: self.0, value }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(algorithm: Algorithm, bytes: &[u8]) -> Checksum {
        let mut hasher = ChecksumHasher::new(algorithm);
        hasher.add(bytes);
        hasher.finish()
    }

    #[test]
    fn each_crc_has_its_check_value_also_from_parts() {
        let raw = |algorithm, bytes: &[u8]| BASE64.decode(sum(algorithm, bytes).value.as_bytes()).unwrap();
        let checks = Algorithm::ALL.map(|it| data_encoding::HEXLOWER.encode(&raw(it, b"123456789")));
        assert_eq!(checks[..3], ["cbf43926", "e3069283", "ae8b14860a799888"]);
        let bytes = Vec::from_iter((0..3000_u32).map(|at| (at * at) as u8));
        for algorithm in Algorithm::ALL {
            let parts =
                [&bytes[..1], &bytes[1..1025], &[], &bytes[1025..]].map(|it| (raw(algorithm, it), it.len() as u64));
            assert_eq!(algorithm.joined(&parts), algorithm.can_join().then(|| sum(algorithm, &bytes)));
        }
    }
}
