//! An image editor erases by making pixels transparent, and usually keeps their colours. Whoever gets such a file can
//! remove the transparency, and then sees what was erased.

use super::Cover;

impl Cover {
    /// Makes the fully transparent pixels black, and returns whether one has changed. The picture looks the same.
    pub(crate) fn clear_transparent_pixels(&mut self) -> bool {
        if !self.layout.alpha {
            return false;
        }
        let (pixel_bytes, alpha_at) = (self.layout.pixel_bytes(), self.layout.colours * self.layout.sample_bytes);
        let mut has_changed = false;
        for pixel in self.pixels.chunks_exact_mut(pixel_bytes) {
            let (colours, alpha) = pixel.split_at_mut(alpha_at);
            if alpha.iter().all(|byte| *byte == 0) && colours.iter().any(|byte| *byte != 0) {
                colours.fill(0);
                has_changed = true;
            }
        }
        has_changed
    }
}
