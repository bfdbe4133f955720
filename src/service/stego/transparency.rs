//! An image editor erases by making pixels transparent, and usually keeps their colours. Whoever gets such a file can
//! remove the transparency, and then sees what was erased.

use super::Cover;

impl Cover {
    /// Makes the fully transparent pixels black, unless they all have one colour already. Returns whether a pixel has
    /// changed. The picture looks the same afterwards.
    pub(crate) fn clear_transparent_pixels(&mut self) -> bool {
        if !self.layout.alpha {
            return false;
        }
        let (pixel_bytes, alpha_at) = (self.layout.pixel_bytes(), self.layout.colours * self.layout.sample_bytes);
        let is_transparent = |pixel: &[u8]| pixel[alpha_at..].iter().all(|byte| *byte == 0);
        let mut transparent = self.pixels.chunks_exact(pixel_bytes).filter(|pixel| is_transparent(pixel));
        let first = transparent.next();
        if transparent.all(|pixel| Some(pixel) == first) {
            return false;
        }
        for pixel in self.pixels.chunks_exact_mut(pixel_bytes).filter(|pixel| is_transparent(pixel)) {
            pixel.fill(0);
        }
        true
    }
}
