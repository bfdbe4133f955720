//! GIF: frames and extensions. Each ends with a chain of blocks of at most 255 bytes.

use super::{FileFault, Reader};

const FRAME: u8 = b',';
const EXTENSION: u8 = b'!';
const END: u8 = b';';
/// Labels of extensions.
const FRAME_CONTROL: u8 = 0xf9;
const APPLICATION: u8 = 0xff;
/// The number of repetitions, under two names, and the colour profile.
const KEPT_APPLICATIONS: [&[u8]; 3] = [b"\x0bNETSCAPE2.0", b"\x0bANIMEXTS1.0", b"\x0bICCRGBG1012"];

pub(super) fn copy(mut file: Reader<'_>) -> Result<Vec<u8>, FileFault> {
    let header: [u8; 13] = file.array()?;
    let mut out = [&header, palette(&mut file, header[10])?].concat();
    loop {
        match file.byte()? {
            FRAME => {
                let header: [u8; 9] = file.array()?;
                let (palette, code_size) = (palette(&mut file, header[8])?, file.take(1)?);
                out.extend([&[FRAME][..], &header, palette, code_size, blocks(&mut file)?].concat());
            }
            EXTENSION => {
                let (label, blocks) = (file.byte()?, blocks(&mut file)?);
                let is_known = KEPT_APPLICATIONS.iter().any(|name| blocks.starts_with(name));
                if label == FRAME_CONTROL || label == APPLICATION && is_known {
                    out.extend([&[EXTENSION, label], blocks].concat());
                }
            }
            END => {
                out.push(END);
                return Ok(out);
            }
            0 => {} // some programs end a chain of blocks twice
            _ => return Err(FileFault::Malformed),
        }
    }
}

fn palette<'a>(file: &mut Reader<'a>, flags: u8) -> Result<&'a [u8], FileFault> {
    file.take(if flags & 0x80 == 0 { 0 } else { 6 << (flags & 7) })
}

/// Returns a chain of blocks with their lengths, and with the empty block at its end.
fn blocks<'a>(file: &mut Reader<'a>) -> Result<&'a [u8], FileFault> {
    let start = file.0;
    while let length @ 1.. = file.byte()? {
        file.take(length.into())?;
    }
    Ok(&start[..start.len() - file.0.len()])
}
