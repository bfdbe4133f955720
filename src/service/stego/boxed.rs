//! Format `boxed`: a header describes the payload, and a tag verifies its integrity.
//!
//! ```text
//!   "NwBx" version kind bits channels  part of(parts)  total     set  part's bytes  CRC-32C
//!    4     1       1    1    1         2    2          8         8    4             4         = 36 bytes
//! ```
//!
//! Numbers are big-endian. The header occupies the first 288 carriers, one bit each. The part follows, and then the
//! tag: the first 16 bytes of the BLAKE3 hash of header and part. Both use the channels and the bits per carrier
//! that the header specifies. Guarantee: extraction returns the embedded bytes or reports damage.

use super::payload::PayloadPart;
use super::source::Source;
use super::{BitWriter, Error};
use crate::base::lsb::{self, Bits, Channels};

const MAGIC: [u8; 4] = *b"NwBx";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 36;
/// Number of carriers for the header; a whole number of pixels in both gray and colour images.
const HEADER: usize = HEADER_BYTES * 8;
const TAG_BYTES: usize = 16;

/// Returns how many payload bytes fit into this number of carriers.
pub(super) fn capacity(carriers: usize, colours: usize, bits: Bits, channels: Channels) -> usize {
    let behind = carriers.saturating_sub(HEADER) / colours * channels.count(colours);
    lsb::capacity(behind, bits).saturating_sub(TAG_BYTES).min(u32::MAX as usize)
}

fn header(part: &PayloadPart, bits: Bits, channels: Channels) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&MAGIC);
    header[4..8].copy_from_slice(&[VERSION, part.kind, bits.get(), channels.bits()]);
    header[8..10].copy_from_slice(&part.number.to_be_bytes());
    header[10..12].copy_from_slice(&part.of.to_be_bytes());
    header[12..20].copy_from_slice(&part.total.to_be_bytes());
    header[20..28].copy_from_slice(&part.set);
    header[28..32].copy_from_slice(&(part.bytes.len() as u32).to_be_bytes());
    let crc = crc32c::crc32c(&header[..32]);
    header[32..].copy_from_slice(&crc.to_be_bytes());
    header
}

fn tag(header: &[u8], bytes: &[u8]) -> [u8; TAG_BYTES] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(header).update(bytes);
    hasher.finalize().as_bytes().first_chunk().copied().unwrap_or_default()
}

/// Embeds a part. `put` writes into carriers, by replacement or by matching.
pub(super) fn write(
    carriers: &mut [u8],
    colours: usize,
    part: &PayloadPart,
    bits: Bits,
    channels: Channels,
    put: BitWriter<'_>,
) -> Result<(), Error> {
    let available = capacity(carriers.len(), colours, bits, channels);
    let behind = carriers.len().saturating_sub(HEADER) / colours * channels.count(colours);
    if lsb::capacity(behind, bits) < TAG_BYTES || part.bytes.len() > available {
        return Err(Error::TooLarge { needed: part.bytes.len() as u64, available: available as u64 });
    }
    let header = header(part, bits, channels);
    let body = [&part.bytes[..], &tag(&header, &part.bytes)].concat();
    let (head, rest) = carriers.split_at_mut(HEADER);
    put(head, &header, Bits::ONE);
    if channels.count(colours) == colours {
        put(rest, &body, bits);
        return Ok(());
    }
    let carries = |at: &usize| channels.has(at % colours);
    let mut chosen: Vec<u8> = (0..rest.len()).filter(carries).map(|at| rest[at]).collect();
    put(&mut chosen, &body, bits);
    (0..rest.len()).filter(carries).zip(chosen).for_each(|(at, carrier)| rest[at] = carrier);
    Ok(())
}

/// Overwrites the part that these carriers hold with noise. Returns whether there was one.
pub(super) fn wipe(carriers: &mut [u8], colours: usize) -> bool {
    let Some((head, rest)) = carriers.split_at_mut_checked(HEADER) else { return false };
    let mut header = [0; HEADER_BYTES];
    lsb::extract(head, &mut header, Bits::ONE);
    let found = Bits::new(header[6]).zip(Channels::from_bits(header[7])).filter(|_| header[..4] == MAGIC);
    let Some((bits, channels)) = found else { return false };
    let length = u32::from_be_bytes([header[28], header[29], header[30], header[31]]) as usize;
    let mut noise = fastrand::Rng::with_seed(0);
    head.iter_mut().for_each(|carrier| *carrier = *carrier & !1 | noise.u8(..2));
    let carries = |at: usize| channels.count(colours) == colours || channels.has(at % colours);
    let (chosen, mask) = (rest.iter_mut().enumerate().filter(|(at, _)| carries(*at)), u8::MAX >> (8 - bits.get()));
    for (_, carrier) in chosen.take(lsb::carriers_for(length + TAG_BYTES, bits)) {
        *carrier = *carrier & !mask | noise.u8(..=mask);
    }
    true
}

/// A parsed header.
pub(super) struct BoxHeader {
    header: [u8; HEADER_BYTES],
    pub(super) part: PayloadPart,
    pub(super) length: usize,
    pub(super) bits: Bits,
    pub(super) channels: Channels,
}

/// Reads only the header; the bytes of the returned part are empty.
pub(super) fn open(source: &mut Source<'_>) -> Result<BoxHeader, Error> {
    const NONE: Error =
        Error::NothingFound("the image has no boxed header, and the raw format is read only if it is named");
    let colours = source.colours;
    let carriers_max = source.carriers_max;
    let carriers = source.first(HEADER)?;
    if carriers.len() < HEADER {
        return Err(NONE);
    }
    let mut header = [0; HEADER_BYTES];
    lsb::extract(carriers, &mut header, Bits::ONE);
    if header[..4] != MAGIC {
        return Err(NONE);
    }
    let number =
        |from: usize, to: usize| header[from..to].iter().fold(0u64, |number, byte| number << 8 | u64::from(*byte));
    if u64::from(crc32c::crc32c(&header[..32])) != number(32, 36) {
        return Err(Error::Damaged("its header's checksum is wrong"));
    }
    if header[4] != VERSION {
        return Err(Error::Newer);
    }
    let (bits, channels) = (Bits::new(header[6]), Channels::from_bits(header[7]));
    let (bits, channels) = bits.zip(channels).ok_or(Error::Damaged("its header has invalid values"))?;
    let length = number(28, 32) as usize;
    if length > capacity(carriers_max, colours, bits, channels) {
        return Err(Error::Damaged("its length exceeds the capacity; perhaps the image was cropped or scaled"));
    }
    let set = header[20..28].first_chunk().copied().unwrap_or_default();
    let (part, of) = (number(8, 10) as u16, number(10, 12) as u16);
    let part = PayloadPart { kind: header[5], number: part, of, set, total: number(12, 20), bytes: Vec::new() };
    Ok(BoxHeader { header, part, length, bits, channels })
}

/// Reads a part, decoding only the rows that contain it.
pub(super) fn read(source: &mut Source<'_>) -> Result<PayloadPart, Error> {
    let BoxHeader { header, mut part, length, bits, channels } = open(source)?;
    let colours = source.colours;
    let taken = lsb::carriers_for(length + TAG_BYTES, bits);
    let wanted = HEADER + taken.div_ceil(channels.count(colours)) * colours;
    let carriers = source.first(wanted)?;
    let rest = carriers.get(HEADER..).unwrap_or_default();
    let chosen: Vec<u8> = if channels.count(colours) == colours {
        rest.to_vec()
    } else {
        rest.iter().enumerate().filter(|(at, _)| channels.has(at % colours)).map(|(_, carrier)| *carrier).collect()
    };
    if chosen.len() < taken {
        return Err(Error::Damaged("the image holds less than its header says"));
    }
    let mut body = vec![0; length + TAG_BYTES];
    lsb::extract(&chosen, &mut body, bits);
    let found = body.split_off(length);
    if found != tag(&header, &body) {
        return Err(Error::Damaged("its tag is wrong: samples were changed after embedding"));
    }
    part.bytes = body;
    Ok(part)
}
