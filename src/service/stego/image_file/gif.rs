//! GIF: a header, frames and extensions. The last two end with a chain of blocks of at most 255 bytes.

use super::reader::{FileFault, MissingEnd, Reader};

pub(crate) const END_MARK: &[u8] = b";";
/// The first bytes of parts.
pub(super) const FRAME: u8 = b',';
pub(crate) const EXTENSION: u8 = b'!';
/// The label of the extension that announces a frame.
pub(crate) const FRAME_CONTROL: u8 = 0xf9;
const CODES_MAX: usize = 4096;

/// Visits the header, the frames and the extensions. Without an end mark, the last frame must be complete.
pub(crate) fn walk(file: &[u8], mut visit: impl FnMut(&[u8])) -> Result<Option<MissingEnd>, FileFault> {
    let mut rest = Reader(file);
    let flags = rest.array::<13>()?[10];
    skip_palette(&mut rest, flags)?;
    let (mut at, mut last_frame, mut mark) = (file.len() - rest.0.len(), None, END_MARK);
    visit(&file[..at]);
    loop {
        let start = file.len() - rest.0.len();
        match rest.byte() {
            Ok(b';') => return Ok(None),
            Ok(0) => continue, // some programs end a chain of blocks twice
            Ok(FRAME) => {
                let header: [u8; 9] = rest.array()?;
                let [width, height] = [4, 6].map(|at| u64::from(u16::from_le_bytes([header[at], header[at + 1]])));
                skip_palette(&mut rest, header[8])?;
                last_frame = Some((width * height, rest.byte()?, Reader(rest.0)));
                if !skip_blocks(&mut rest)? {
                    mark = b"\0;";
                }
            }
            Ok(EXTENSION) => {
                if rest.byte()? == FRAME_CONTROL {
                    last_frame = None;
                }
                if skip_blocks(&mut rest) != Ok(true) {
                    break;
                }
            }
            // An unknown byte. If the file ends with an end mark that is not that of an appended second GIF, the byte
            // is damage in the middle, and frames may be lost after it.
            Ok(_) if file.ends_with(b"\0;") && !file[start..].windows(4).any(|it| it == b"GIF8") => {
                return Err(FileFault::Malformed);
            }
            _ => break,
        }
        at = file.len() - rest.0.len();
        visit(&file[start..at]);
    }
    let is_complete =
        last_frame.is_some_and(|(pixels, colour_bits, blocks)| count_pixels(colour_bits, blocks) >= Some(pixels));
    if is_complete { Ok(Some(MissingEnd { at, mark })) } else { Err(FileFault::EndsEarly) }
}

fn skip_palette(file: &mut Reader<'_>, flags: u8) -> Result<(), FileFault> {
    file.take(if flags & 0x80 == 0 { 0 } else { 6 << (flags & 7) }).map(drop)
}

/// Returns whether the chain has the empty block at its end.
fn skip_blocks(file: &mut Reader<'_>) -> Result<bool, FileFault> {
    while let Ok(length) = file.number(1) {
        if file.take(length)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Adds up the lengths of the strings for which the LZW codes of a frame stand (GIF89a, appendix F). Returns `None`
/// for an invalid code, and if zeros stand in place of the last code, as in the reserved space of a download.
fn count_pixels(colour_bits: u8, mut blocks: Reader<'_>) -> Option<u64> {
    let block = || blocks.number(1).and_then(|length| blocks.take(length)).ok().filter(|block| !block.is_empty());
    let (mut bytes, clear) = (std::iter::from_fn(block).flatten(), 1_usize << colour_bits.clamp(1, 11));
    let (mut lengths, mut previous) = (vec![1_u64; clear + 2], None::<u64>);
    let (mut pixels, mut buffer, mut buffered, mut code) = (0, 0_usize, 0, 0);
    loop {
        // Each code defines a string that is one pixel longer than the string of the code before.
        lengths.extend(previous.filter(|_| lengths.len() < CODES_MAX).map(|length| length + 1));
        let bits = (lengths.len() - 1).ilog2() + 1;
        while buffered < bits {
            let Some(byte) = bytes.next() else { return (code != 0).then_some(pixels) };
            (buffer, buffered) = (buffer | usize::from(*byte) << buffered, buffered + 8);
        }
        code = buffer & ((1 << bits) - 1);
        (buffer, buffered) = (buffer >> bits, buffered - bits);
        match lengths.get(code) {
            _ if code == clear => {
                lengths.truncate(clear + 2);
                previous = None;
            }
            Some(&length) if code != clear + 1 => (pixels, previous) = (pixels + length, Some(length)),
            end => return end.map(|_| pixels),
        }
    }
}
