//! Reads the carriers of an image on demand. A non-interlaced PNG is decoded only up to the last needed row.

use super::cover::{CoverFormat, PngRows, to_rgb8};
use super::{Cover, Error, ImageLimits};
use crate::base::lsb::Layout;

/// Selects the samples that serve as carriers.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum CarrierView {
    /// All colour samples after conversion to 8-bit RGB, regardless of alpha.
    Raw,
    /// Native samples of opaque pixels.
    Native,
}

/// An image being read.
pub(super) struct Source<'a> {
    rows: Option<PngRows<'a>>,
    view: CarrierView,
    carriers: Vec<u8>,
    /// Upper bound of the number of carriers in the image.
    pub(super) carriers_max: usize,
    /// Number of colour channels per pixel.
    pub(super) colours: usize,
    pub(super) rows_read: u32,
}

impl<'a> Source<'a> {
    pub(super) fn open(bytes: &'a [u8], limits: &ImageLimits, view: CarrierView) -> Result<Self, Error> {
        match CoverFormat::of(bytes)? {
            CoverFormat::Lossy("JPEG") => {
                return Err(Error::NothingFound(
                    "this is a JPEG, and no least significant bit survives its compression",
                ));
            }
            CoverFormat::Lossy(_) => {
                return Err(Error::NothingFound(
                    "this is a lossy WebP, and no least significant bit survives its compression",
                ));
            }
            CoverFormat::Png => {
                let rows = PngRows::open(bytes, limits, true)?;
                if rows.is_in_order() {
                    let (pixels, colours) = (rows.width as usize * rows.height as usize, view.colours(rows.layout));
                    let carriers_max = pixels * colours;
                    return Ok(Source {
                        rows: Some(rows),
                        view,
                        carriers: Vec::new(),
                        carriers_max,
                        colours,
                        rows_read: 0,
                    });
                }
            }
            CoverFormat::Lossless(_) => {}
        }
        let (cover, _) = Cover::read_as_stored(bytes, limits, true)?;
        let colours = view.colours(cover.layout);
        let mut carriers = Vec::new();
        view.gather(cover.layout, &cover.pixels, &mut carriers);
        Ok(Source { rows: None, view, carriers_max: carriers.len(), carriers, colours, rows_read: cover.height })
    }

    /// The first `count` carriers, or all if there are fewer.
    pub(super) fn first(&mut self, count: usize) -> Result<&[u8], Error> {
        while self.carriers.len() < count {
            let Some(rows) = &mut self.rows else { break };
            let layout = rows.layout;
            let Some(row) = rows.next_row()? else {
                self.rows = None;
                break;
            };
            self.view.gather(layout, &row, &mut self.carriers);
            self.rows_read += 1;
        }
        Ok(&self.carriers[..count.min(self.carriers.len())])
    }
}

impl CarrierView {
    fn colours(self, layout: Layout) -> usize {
        if self == CarrierView::Raw { 3 } else { layout.colours }
    }

    pub(super) fn gather(self, layout: Layout, pixels: &[u8], carriers: &mut Vec<u8>) {
        if self == CarrierView::Raw && (layout.colours, layout.sample_bytes) != (3, 1) {
            let mut eight = Vec::new();
            to_rgb8(layout, pixels, &mut eight);
            return Layout { colours: 3, sample_bytes: 1, ..layout }.gather(&eight, true, carriers);
        }
        layout.gather(pixels, self == CarrierView::Raw, carriers);
    }
}
