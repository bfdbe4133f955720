//! Shows a picture in the terminal. The terminal's alternate screen keeps the picture out of the scroll buffer.

use crate::service::stego::{Cover, Error, ImageLimits};
use std::io::{self, Write};

const ENTER: &str = "\x1b[?1049h\x1b[2J\x1b[H";
const LEAVE: &str = "\x1b[0m\x1b[2J\x1b[?1049l";

/// More pixels than any terminal has columns.
const SIDE_MAX: u16 = 2000;

/// The gray behind transparent pixels. Both black and white stand out against it.
const BACKGROUND: usize = 150;

/// A picture as characters that fit the terminal.
pub(super) struct Drawing(String);

impl Drawing {
    pub(super) fn of(picture: &[u8]) -> Result<Self, Error> {
        let picture = Cover::read_reduced(picture, &ImageLimits::PHOTOS, SIDE_MAX)?;
        let size = rustix::termios::tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_col > 0 && size.ws_row > 2);
        let (columns, rows) = size.map_or((80, 24), |size| (size.ws_col.into(), usize::from(size.ws_row)));
        Ok(Drawing(draw(&picture, columns, rows - 2)))
    }
}

/// A displayed picture. Dropping it restores the terminal.
pub(super) struct Screen {
    closed: flume::Receiver<()>,
}

impl Screen {
    pub(super) fn show(Drawing(picture): &Drawing, caption: &str) -> Self {
        // An Enter from before would close the picture at once, and the view would be spent. A pipe has no such queue.
        let _ = rustix::termios::tcflush(io::stdin(), rustix::termios::QueueSelector::IFlush);
        let (close, closed) = flume::bounded(1);
        std::thread::spawn(move || {
            let _ = io::stdin().read_line(&mut String::new()); // the end of the input also closes the picture
            let _ = close.send(());
        });
        write(&format!("{ENTER}{picture}{caption} Enter closes the picture.\n"));
        Screen { closed }
    }

    /// Returns whether the user has pressed Enter.
    pub(super) fn is_closed(&self) -> bool {
        !self.closed.is_empty()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        write(LEAVE);
    }
}

fn write(text: &str) {
    let _ = io::stdout().write_all(text.as_bytes()).and_then(|()| io::stdout().flush()); // the terminal may be gone
}

/// Draws two squares of the picture with each character: the upper half block, and its background.
fn draw(picture: &Cover, columns: usize, rows: usize) -> String {
    let (width, height) = (picture.width as usize, picture.height as usize);
    let side = width.div_ceil(columns).max(height.div_ceil(2 * rows));
    let pixel_bytes = picture.pixels.len() / (width * height); // 4 with transparency
    let average = |left: usize, top: usize| {
        let (xs, ys) = (left..width.min(left + side), top..height.min(top + side));
        let pixels = || ys.clone().flat_map(|y| xs.clone().map(move |x| pixel_bytes * (y * width + x)));
        let shown = |at: usize, colour: usize| {
            let alpha = if pixel_bytes == 4 { usize::from(picture.pixels[at + 3]) } else { 255 };
            (usize::from(picture.pixels[at + colour]) * alpha + BACKGROUND * (255 - alpha)) / 255
        };
        let sum = |colour| pixels().map(|at| shown(at, colour)).sum::<usize>();
        [0, 1, 2].map(|colour: usize| (sum(colour) / (xs.len() * ys.len()).max(1)).to_string()).join(";")
    };
    let mut text = String::new();
    for top in (0..height).step_by(2 * side) {
        for left in (0..width).step_by(side) {
            text += &format!("\x1b[38;2;{}m\x1b[48;2;{}m\u{2580}", average(left, top), average(left, top + side));
        }
        text += "\x1b[0m\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transparency_hides_colours_and_does_not_shift_them() {
        let erased = Cover { pixels: [9, 8, 7, 0].repeat(4), ..Cover::rgb8(2, 2, vec![0; 12]) };
        assert_eq!(draw(&erased, 80, 22).matches("2;150;150;150m").count(), 4);
        let picture = Cover { pixels: [9, 8, 7, 255].repeat(4), ..Cover::rgb8(2, 2, vec![0; 12]) };
        assert_eq!(draw(&picture, 80, 22).matches("2;9;8;7m").count(), 4);
    }

    #[test]
    fn pictures_of_any_shape_fit_the_terminal() {
        for (width, height) in [(1, 1), (1000, 1), (1, 1000), (161, 91)] {
            let text = draw(&Cover::rgb8(width, height, [9, 8, 7].repeat((width * height) as usize)), 80, 22);
            assert!(text.starts_with("\x1b[38;2;9;8;7m") && text.lines().count() <= 22);
            assert!(text.lines().all(|line| line.matches('\u{2580}').count() <= 80));
        }
    }
}
