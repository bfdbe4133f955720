//! JPEG (ITU-T T.81, annex B): segments with a marker and a length. Compressed data follows the header of each scan.

use super::{Exif, FileFault, Reader};

const START_OF_SCAN: u8 = 0xda;
const END_OF_IMAGE: u8 = 0xd9;
/// The length of a JFIF header without the size of its thumbnail.
const JFIF_BYTES: usize = 12;
/// The length of Adobe's segment, which names the colour transform.
const ADOBE_BYTES: usize = 12;

pub(super) fn copy(mut file: Reader<'_>, exif: &mut Exif) -> Result<Vec<u8>, FileFault> {
    let mut out = file.take(2)?.to_vec();
    loop {
        let marker = next_marker(&mut file)?;
        if marker == END_OF_IMAGE {
            out.extend([0xff, marker]);
            return Ok(out);
        }
        let length = usize::from(u16::from_be_bytes(file.array()?)).checked_sub(2).ok_or(FileFault::Malformed)?;
        let body = file.take(length)?;
        let kept = match marker {
            0xe0 if body.starts_with(b"JFIF\0") => body.get(..JFIF_BYTES).map(|header| [header, &[0, 0]].concat()),
            0xe1 if body.starts_with(Exif::MARK) => exif.reduce(body).map(|block| [Exif::MARK, &block].concat()),
            0xe2 if body.starts_with(b"ICC_PROFILE\0") => Some(body.to_vec()),
            0xee if body.starts_with(b"Adobe") => body.get(..ADOBE_BYTES).map(<[u8]>::to_vec),
            // Frames, tables and scans.
            0xc0..=0xcf | 0xda..=0xdf => Some(body.to_vec()),
            _ => None,
        };
        if let Some(body) = kept {
            out.extend([0xff, marker]);
            out.extend((body.len() as u16 + 2).to_be_bytes());
            out.extend(body);
        }
        if marker == START_OF_SCAN {
            out.extend_from_slice(file.take(bytes_before_marker(file.0)?)?);
        }
    }
}

/// Skips stray bytes as decoders do.
fn next_marker(file: &mut Reader<'_>) -> Result<u8, FileFault> {
    loop {
        file.take(bytes_before_marker(file.0)? + 1)?;
        match file.byte()? {
            0x01 | 0xd8 => {} // these markers have no segment
            marker => return Ok(marker),
        }
    }
}

/// In compressed data, `ff 00` stands for `ff`, and `ff d0` to `ff d7` restart the decoder. `ff ff` is padding.
fn bytes_before_marker(bytes: &[u8]) -> Result<usize, FileFault> {
    let is_marker = |pair: &[u8]| pair[0] == 0xff && !matches!(pair[1], 0 | 0xd0..=0xd7 | 0xff);
    bytes.windows(2).position(is_marker).ok_or(FileFault::EndsEarly)
}
