//! Colour space metadata. It is copied from the cover to the result but never applied, because a colour transform
//! would corrupt the payload.

const SRGB_GAMMA: u32 = 45_455;
const SRGB_CHROMATICITIES: [u32; 8] = [31_270, 32_900, 64_000, 33_000, 30_000, 60_000, 15_000, 6_000];
const SRGB_CODE_POINTS: [u8; 4] = [1, 13, 0, 1];

/// The colour chunks of an image.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ColourChunks {
    /// Gamma, times 100,000.
    pub gamma: Option<u32>,
    /// White, red, green, blue, x and y each, times 100,000.
    pub chromaticities: Option<[u32; 8]>,
    /// sRGB, with its rendering intent 0 to 3.
    pub srgb: Option<u8>,
    /// An ICC profile.
    pub icc: Option<Vec<u8>>,
    /// Coding-independent code points: primaries, transfer, matrix, full range.
    pub code_points: Option<[u8; 4]>,
}

impl ColourChunks {
    /// Returns whether a format that has only ICC profiles would show other colours.
    pub(in crate::service::stego) fn needs_png(&self) -> bool {
        let differs = |number: u32, usual: u32| number.abs_diff(usual) > 1000;
        let has_own_numbers: bool = self.gamma.is_some_and(|gamma| differs(gamma, SRGB_GAMMA))
            || self.chromaticities.iter().flatten().zip(SRGB_CHROMATICITIES).any(|(it, usual)| differs(*it, usual));
        self.code_points.is_some_and(|points| points != SRGB_CODE_POINTS)
            || has_own_numbers && self.icc.is_none() && self.srgb.is_none()
    }

    /// Drops an ICC profile whose colour space differs from the image's, and adds a note.
    pub(super) fn fitting(mut self, colours: usize, notes: &mut Vec<&'static str>) -> Self {
        let fits = match self.icc.as_ref().and_then(|icc| icc.get(16..20)) {
            Some(space) => space == if colours == 1 { b"GRAY" } else { b"RGB " },
            None => self.icc.is_none(),
        };
        if !fits {
            self.icc = None;
            notes.push("its colour profile is for another colour space and was left out");
        }
        self
    }
}
