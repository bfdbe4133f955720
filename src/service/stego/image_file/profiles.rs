//! ICC profiles for files that name their colour space in another way. Equal input gives equal bytes.

use super::exif::Directory;
use super::heif::ColourCodes;
use super::jpeg;
use moxcms::{CicpProfile, ColorProfile, LocalizableString, MatrixCoefficients, ProfileText};

/// Numbers of ITU-T H.273.
const UNSPECIFIED: u8 = 2;
const SRGB_PRIMARIES: u8 = 1;
const SRGB_TRANSFER: u8 = 13;
/// EXIF tags. The first two lead to directories.
const CAMERA: usize = 0x8769;
const INTEROPERABILITY: usize = 0xa005;
const COLOUR_SPACE: usize = 0xa001;
const RULES: usize = 1;
/// Any colour space but sRGB.
const UNCALIBRATED: usize = 0xffff;

/// Returns `None` for sRGB, which viewers assume, and for numbers without a meaning.
pub(super) fn of_codes(ColourCodes { primaries, transfer }: ColourCodes) -> Option<Vec<u8>> {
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
    encoded(profile)
}

/// Returns the profile of a JPEG file that names Adobe RGB only in its EXIF block, as cameras do (DCF 2.0).
pub(crate) fn implied_by_exif(file: &[u8]) -> Option<Vec<u8>> {
    let header = || jpeg::header(file);
    if !file.starts_with(jpeg::START_MARK)
        || header().any(|it| it.marker == 0xe2 && it.body.starts_with(jpeg::PROFILE_MARK))
    {
        return None;
    }
    let camera = header().filter(|it| it.marker == 0xe1).find_map(|it| Directory::first(it.body)?.below(CAMERA))?;
    let is_adobe = camera.value(COLOUR_SPACE)?.number == Some(UNCALIBRATED)
        && camera.below(INTEROPERABILITY)?.value(RULES)?.bytes.starts_with(b"R03");
    // An RGB profile is invalid for gray.
    (is_adobe && jpeg::has_three_colours(file)).then(adobe_rgb)?
}

pub(crate) fn adobe_rgb() -> Option<Vec<u8>> {
    encoded(ColorProfile::new_adobe_rgb())
}

fn encoded(mut profile: ColorProfile) -> Option<Vec<u8>> {
    profile.media_white_point = Some(profile.white_point);
    // Drop the chromatic adaptation tag. The library fills it with the cone response matrix, which is not an adaptation
    // matrix, and the colorants are adapted already.
    profile.chromatic_adaptation = None;
    let mut bytes = profile.encode().ok()?;
    // A fixed date: equal files must give equal pictures, or a repeated command would publish twice.
    bytes.get_mut(24..36)?.copy_from_slice([2000_u16, 1, 1, 0, 0, 0].map(u16::to_be_bytes).as_flattened());
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    let length = bytes.len() as u32;
    bytes[..4].copy_from_slice(&length.to_be_bytes());
    Some(bytes)
}
