//! The segments of a JPEG file that stay.

use super::{Exif, FileFault};
use crate::service::stego::image_file::jpeg::{
    END_MARK, EXIF_MARK, PROFILE_MARK, START_MARK, Segment, walk, write_profile,
};
use crate::service::stego::image_file::profiles;

/// The length of a JFIF header without the size of its thumbnail.
const JFIF_BYTES: usize = 12;
/// The length of Adobe's segment, which names the colour transform.
const ADOBE_BYTES: usize = 12;

pub(super) fn copy(file: &[u8], exif: &mut Exif) -> Result<Vec<u8>, FileFault> {
    let (mut out, mut profile) = (START_MARK.to_vec(), profiles::implied_by_exif(file));
    walk(file, |Segment { marker, body, data }| {
        if let Some(profile) = profile.take_if(|_| marker < 0xe0) {
            write_profile(&profile, &mut out);
        }
        let kept = match marker {
            0xe0 if body.starts_with(b"JFIF\0") => body.get(..JFIF_BYTES).map(|header| [header, &[0, 0]].concat()),
            0xe1 if body.starts_with(EXIF_MARK) => exif.reduce(body).map(|block| [EXIF_MARK, &block].concat()),
            0xe2 if body.starts_with(PROFILE_MARK) => Some(body.to_vec()),
            0xee if body.starts_with(b"Adobe") => body.get(..ADOBE_BYTES).map(<[u8]>::to_vec),
            // Frames, tables and scans.
            0xc0..=0xcf | 0xda..=0xdf => Some(body.to_vec()),
            _ => None,
        };
        if let Some(body) = kept {
            Segment { marker, body: &body, data }.write(&mut out);
        }
    })?;
    out.extend(END_MARK);
    Ok(out)
}

pub(super) fn without_resolution(file: &[u8]) -> Result<Vec<u8>, FileFault> {
    let [mut out, mut orientation] = [(); 2].map(|()| Vec::new());
    let implied = profiles::adobe_rgb();
    walk(file, |segment| match segment.marker {
        0xe0 => {}
        // Ignore the Adobe RGB profile in the comparison. `copy` adds it if the EXIF block implies it, so it can change
        // with the metadata alone, and older versions of this program did not add it.
        0xe2 if implied.as_ref().is_some_and(|profile| segment.body.ends_with(profile)) => {}
        0xe1 => segment.write(&mut orientation),
        _ => segment.write(&mut out),
    })?;
    Ok([out, orientation].concat())
}
