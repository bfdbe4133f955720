//! Makes the metadata of a converter's result fit its pixels.
//!
//! A converter turns the pixels upright, but may copy the old orientation. It keeps the colour space of the pixels, but
//! names that space only if the original has an ICC profile.

use super::heif::ColourCodes;
use super::jpeg::{self, Segment};
use super::png;
use super::reader::FileFault;
use image::metadata::Orientation;
use moxcms::{CicpProfile, ColorProfile, LocalizableString, MatrixCoefficients, ProfileText};
use std::io::Read;

/// Numbers of ITU-T H.273.
const UNSPECIFIED: u8 = 2;
const SRGB_PRIMARIES: u8 = 1;
const SRGB_TRANSFER: u8 = 13;

/// Returns a JPEG or PNG file with an upright orientation, and with a profile for `colour` if it needs one.
pub(crate) fn fit_metadata(file: &[u8], colour: Option<ColourCodes>) -> Result<Vec<u8>, FileFault> {
    match colour.and_then(profile) {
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
        // Part 1 of 1.
        Segment { marker: 0xe2, body: &[jpeg::PROFILE_MARK, &[1, 1], &profile].concat(), data: &[] }.write(&mut out);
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
            // ImageMagick records the time of the conversion, so a repeated command would publish twice.
            (b"tIME", _) => {}
            (b"tEXt", _) if chunk.body.starts_with(b"date:") => {}
            (b"eXIf" | b"iTXt", _) => out.extend(png::chunk(&chunk.name, &upright(chunk.body))),
            _ => out.extend_from_slice(chunk.bytes),
        }
    }
    out.extend(png::END_MARK);
    Ok(out)
}

/// Returns an EXIF or XMP block with the orientation 1.
fn upright(block: &[u8]) -> Vec<u8> {
    let mut out = block.to_vec();
    let exif_at = if block.starts_with(jpeg::EXIF_MARK) { jpeg::EXIF_MARK.len() } else { 0 };
    let _ = Orientation::remove_from_exif_chunk(&mut out[exif_at..]); // the converter has applied the old value
    for at in (0..block.len()).filter(|at| matches!(block[*at], b'2'..=b'8')) {
        let names = ["tiff:Orientation=\"", "tiff:Orientation='", "<tiff:Orientation>"];
        if names.iter().any(|name| block[..at].ends_with(name.as_bytes())) {
            out[at] = b'1';
        }
    }
    out
}

/// Returns `None` for sRGB, which viewers assume, and for numbers without a meaning.
fn profile(ColourCodes { primaries, transfer }: ColourCodes) -> Option<Vec<u8>> {
    let primaries = if primaries == UNSPECIFIED { SRGB_PRIMARIES } else { primaries };
    // The curves of ordinary television are close to that of sRGB.
    let transfer = if matches!(transfer, 1 | UNSPECIFIED | 6 | 14 | 15) { SRGB_TRANSFER } else { transfer };
    if (primaries, transfer) == (SRGB_PRIMARIES, SRGB_TRANSFER) {
        return None;
    }
    let mut profile = ColorProfile::new_from_cicp(CicpProfile {
        color_primaries: primaries.try_into().ok()?,
        transfer_characteristics: transfer.try_into().ok()?,
        matrix_coefficients: MatrixCoefficients::Identity,
        full_range: true,
    });
    profile.red_trc.as_ref()?;
    let name = match (primaries, transfer) {
        (12, SRGB_TRANSFER) => "Display P3".into(),
        _ => format!("H.273 primaries {primaries}, transfer {transfer}"),
    };
    profile.description = Some(ProfileText::Localizable(vec![LocalizableString::new("en".into(), "US".into(), name)]));
    profile.media_white_point = Some(profile.white_point);
    // The library puts the cone matrix here, which is no adaptation. The colorants are adapted already.
    profile.chromatic_adaptation = None;
    let mut bytes = profile.encode().ok()?;
    // A fixed date: equal files must give equal pictures, or a repeated command would publish twice.
    bytes.get_mut(24..36)?.copy_from_slice([2000_u16, 1, 1, 0, 0, 0].map(u16::to_be_bytes).as_flattened());
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    let length = bytes.len() as u32;
    bytes[..4].copy_from_slice(&length.to_be_bytes());
    Some(bytes)
}
