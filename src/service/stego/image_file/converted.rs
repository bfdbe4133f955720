//! Corrects the metadata of a file that `heif-convert` has written.
//!
//! The program turns the pixels upright, but may copy the old orientation. It keeps the colour space of the pixels, but
//! names that space only if the original has an ICC profile.

use super::heif::ColourCodes;
use super::jpeg::{self, Segment};
use super::orientation::upright;
use super::reader::FileFault;
use super::{png, profiles};
use std::io::Read;

/// Returns a JPEG or PNG file with an upright orientation, and with a profile for `colour` if it needs one.
pub(crate) fn fit_metadata(file: &[u8], colour: Option<ColourCodes>) -> Result<Vec<u8>, FileFault> {
    match colour.and_then(profiles::of_codes) {
        profile if file.starts_with(jpeg::START_MARK) => fit_jpeg(file, profile),
        profile if file.starts_with(png::START_MARK) => fit_png(file, profile),
        _ => Err(FileFault::UnknownFormat),
    }
}

fn fit_jpeg(file: &[u8], mut profile: Option<Vec<u8>>) -> Result<Vec<u8>, FileFault> {
    let (mut out, mut header_bytes) = (jpeg::START_MARK.to_vec(), None);
    jpeg::walk(file, |segment| {
        match segment.marker {
            0xe1 => return Segment { body: &upright(segment.body), ..segment }.write(&mut out),
            0xe2 if segment.body.starts_with(jpeg::PROFILE_MARK) => profile = None,
            // An RGB profile is invalid for gray.
            0xc0..=0xc2 if segment.body.get(5) != Some(&3) => profile = None,
            0xe0..=0xef => {}
            _ => header_bytes = header_bytes.or(Some(out.len())),
        }
        segment.write(&mut out);
    })?;
    if let Some((profile, at)) = profile.zip(header_bytes) {
        let rest = out.split_off(at);
        jpeg::write_profile(&profile, &mut out);
        out.extend(rest);
    }
    out.extend(jpeg::END_MARK);
    Ok(out)
}

fn fit_png(file: &[u8], profile: Option<Vec<u8>>) -> Result<Vec<u8>, FileFault> {
    let (mut out, mut chunks) = (png::START_MARK.to_vec(), Vec::new());
    png::walk(file, |chunk| chunks.push(chunk))?;
    let has_colours = chunks.first().is_some_and(|header| matches!(header.body.get(9), Some(2 | 3 | 6)));
    let profile = profile.filter(|_| has_colours && chunks.iter().all(|chunk| &chunk.name != b"iCCP"));
    for chunk in chunks {
        match (&chunk.name, &profile) {
            (b"IHDR", Some(profile)) => {
                let mut body = b"ICC profile\0\0".to_vec();
                let mut deflated = flate2::read::ZlibEncoder::new(&profile[..], flate2::Compression::default());
                deflated.read_to_end(&mut body).expect("both sides are in memory");
                out.extend([chunk.bytes, &png::chunk(b"iCCP", &body)].concat());
            }
            // The converter has assumed sRGB.
            (b"sRGB" | b"gAMA" | b"cHRM", Some(_)) => {}
            (b"eXIf" | b"iTXt", _) => out.extend(png::chunk(&chunk.name, &upright(chunk.body))),
            _ => out.extend_from_slice(chunk.bytes),
        }
    }
    out.extend(png::END_MARK);
    Ok(out)
}
