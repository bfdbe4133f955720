//! The parts of a GIF file that stay.

use super::FileFault;
use crate::service::stego::image_file::gif::{END_MARK, EXTENSION, FRAME_CONTROL, walk};

/// The label of an extension.
const APPLICATION: u8 = 0xff;
/// The application extensions that stay: the loop count of an animation, which has two names, and the colour profile.
const KEPT_APPLICATIONS: [&[u8]; 3] = [b"\x0bNETSCAPE2.0", b"\x0bANIMEXTS1.0", b"\x0bICCRGBG1012"];

pub(super) fn copy(file: &[u8]) -> Result<Vec<u8>, FileFault> {
    let mut out = Vec::new();
    let missing = walk(file, |part| {
        let is_kept = match part {
            [EXTENSION, APPLICATION, blocks @ ..] => KEPT_APPLICATIONS.iter().any(|name| blocks.starts_with(name)),
            [EXTENSION, label, ..] => *label == FRAME_CONTROL,
            _ => true,
        };
        if is_kept {
            out.extend_from_slice(part);
        }
    })?;
    out.extend(missing.map_or(END_MARK, |end| end.mark));
    Ok(out)
}
