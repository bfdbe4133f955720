//! Embeds payloads into cover images.

use super::payload::{EncodedPayload, PayloadPart, set_of};
use super::source::CarrierView;
use super::{Cover, Error, Format, ImageLimits, Output, PasswordSession, Payload, RandomSource, boxed, raw, sealed};
use crate::base::lsb::{self, Bits, Channels, match_bits};

/// Options for embedding.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub struct EmbedOptions {
    /// The format of the payload in the image.
    pub format: Format,
    /// Bits per carrier. More bits give more capacity but are more visible. The raw format uses one bit.
    pub bits: Bits,
    /// The colour channels that carry the payload; boxed format only.
    pub channels: Channels,
    /// Move a carrier up or down by one instead of replacing its lowest bit:
    /// this is harder to detect statistically. Not available for the raw format, which other programs write.
    pub matching: bool,
    /// The encoding of the output file.
    pub output: Output,
    /// Take the first frame of an animation; the others are lost.
    pub first_frame: bool,
    /// Size limits for the cover.
    pub limits: ImageLimits,
}

/// An image with an embedded payload.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StegoImage {
    /// The encoded image file.
    pub image: Vec<u8>,
    /// Notes for the user about additional conversions of the cover.
    pub notes: Vec<&'static str>,
    /// Number of embedded bytes, after any compression.
    pub stored_bytes: u64,
    /// Capacity of the cover, in stored bytes.
    pub capacity: u64,
}

fn check(options: &EmbedOptions, session: bool, covers: usize) -> Result<(), Error> {
    let plain = options.bits == Bits::ONE && options.channels == Channels::ALL;
    match options.format {
        Format::Raw if !plain => {
            Err(Error::Options("the raw format has one bit in every colour: use boxed for more bits or fewer channels"))
        }
        Format::Raw if options.matching => {
            Err(Error::Options("the raw format replaces bits: use boxed or sealed for matching"))
        }
        Format::Raw if covers != 1 => {
            Err(Error::Options("the raw format has one cover: use boxed or sealed for several"))
        }
        Format::Sealed if options.channels != Channels::ALL => {
            Err(Error::Options("the sealed format uses all channels"))
        }
        Format::Sealed if !session => Err(Error::Options("the sealed format needs a password")),
        Format::Raw | Format::Boxed if session => {
            Err(Error::Options("a password needs the sealed format: use that format, or omit the password"))
        }
        _ if covers == 0 => Err(Error::Options("there is no cover")),
        _ => Ok(()),
    }
}

/// A cover, prepared for a format, and its carriers.
struct PreparedCover {
    cover: Cover,
    carriers: Vec<u8>,
    view: CarrierView,
}

fn prepare(bytes: &[u8], options: &EmbedOptions) -> Result<PreparedCover, Error> {
    let mut cover = Cover::read_whole(bytes, &options.limits, options.first_frame)?;
    let view = if options.format == Format::Raw { CarrierView::Raw } else { CarrierView::Native };
    if options.output == Output::Webp && cover.layout.sample_bytes == 2 && view == CarrierView::Native {
        return Err(Error::Options("WebP has 8 bits per sample, but the cover has 16: write a PNG"));
    }
    if options.output == Output::Webp && cover.colour.needs_png() {
        cover
            .notes
            .push("WebP cannot hold its gamma or colour space, so the colours may look different: PNG keeps them");
    }
    if cover.layout.colours == 3 && cover.layout.sample_bytes == 1 {
        cover = PreparedCover::new(cover, CarrierView::Raw).wiped().cover;
    }
    let mut native = PreparedCover::new(cover, CarrierView::Native).wiped();
    // This must follow the wiping: an earlier raw payload also lies in transparent pixels, and is recognised only while
    // it is whole.
    if native.cover.clear_transparent_pixels() {
        native.cover.notes.push("the colours below its transparent pixels were removed");
    }
    if view == CarrierView::Native && options.output != Output::Webp {
        return Ok(native);
    }
    drop(native.carriers);
    Ok(PreparedCover::new(native.cover.into_rgb8(), view))
}

impl PreparedCover {
    fn new(cover: Cover, view: CarrierView) -> Self {
        let mut carriers = Vec::new();
        if !cover.layout.is_flat() {
            view.gather(cover.layout, &cover.pixels, &mut carriers);
        }
        PreparedCover { cover, carriers, view }
    }

    /// Overwrites an earlier payload with noise. It could otherwise be extracted instead of the new one, or stay
    /// readable beside a sealed one.
    fn wiped(mut self) -> Self {
        let (layout, pixels) = (self.cover.layout, &mut self.cover.pixels);
        let (carriers, is_raw) =
            (if layout.is_flat() { &mut *pixels } else { &mut self.carriers }, self.view == CarrierView::Raw);
        let was_wiped = if is_raw { raw::wipe_text(carriers) } else { boxed::wipe(carriers, layout.colours) };
        if was_wiped {
            if !layout.is_flat() {
                layout.scatter(&self.carriers, is_raw, pixels);
            }
            self.cover.notes.push("the cover held a payload, which the new image does not have");
        }
        self
    }

    fn count(&self) -> usize {
        if self.cover.layout.is_flat() { self.cover.pixels.len() } else { self.carriers.len() }
    }

    fn capacity(&self, options: &EmbedOptions) -> usize {
        match options.format {
            Format::Raw => raw::capacity(self.count()),
            Format::Boxed => boxed::capacity(self.count(), self.cover.layout.colours, options.bits, options.channels),
            Format::Sealed => sealed::capacity(self.count(), options.bits),
        }
    }

    /// Calls `write` on the carriers, then copies the carriers back into the pixels.
    fn with_carriers(&mut self, write: impl FnOnce(&mut [u8]) -> Result<(), Error>) -> Result<(), Error> {
        if self.cover.layout.is_flat() {
            return write(&mut self.cover.pixels);
        }
        write(&mut self.carriers)?;
        self.cover.layout.scatter(&self.carriers, self.view == CarrierView::Raw, &mut self.cover.pixels);
        // Free the carriers now, because encoding the image needs their memory.
        self.carriers = Vec::new();
        Ok(())
    }
}

/// Bytes of payload that a cover has room for, before any compression.
///
/// # Errors
/// The errors of [`Cover::read`], and [`Error::Options`].
pub fn capacity(cover: &[u8], options: &EmbedOptions) -> Result<u64, Error> {
    check(options, options.format == Format::Sealed, 1)?;
    Ok(prepare(cover, options)?.capacity(options) as u64)
}

/// Returns whether transparency takes more than half of a cover's room: only opaque pixels carry a payload.
#[cfg(feature = "cli")]
pub(crate) fn is_mostly_transparent(cover: &[u8], options: &EmbedOptions) -> bool {
    prepare(cover, options).is_ok_and(|it| {
        let layout = it.cover.layout;
        layout.alpha && 2 * it.count() < it.cover.pixels.len() / layout.pixel_bytes() * layout.colours
    })
}

/// Returns the notes that embedding would give, or none for a cover that it would refuse.
#[cfg(all(feature = "cli", feature = "stego_service"))]
pub(crate) fn notes_on_cover(cover: &[u8], options: &EmbedOptions) -> Vec<&'static str> {
    prepare(cover, options).map_or(Vec::new(), |it| it.cover.notes)
}

/// Embeds a payload into a cover.
///
/// # Errors
/// [`Error::TooLarge`] with the needed and the available size, [`Error::Options`],
/// and the errors of [`Cover::read`] and [`Cover::write`]. A cover that lacks pixels is an [`Error::BadImage`].
pub fn embed(
    cover: &[u8],
    payload: &Payload,
    options: &EmbedOptions,
    session: Option<&mut PasswordSession>,
    random: RandomSource<'_>,
) -> Result<StegoImage, Error> {
    let mut images = embed_over(&[cover], payload, options, session, random)?;
    images.pop().ok_or(Error::Options("there is no cover"))
}

/// Splits a payload over several covers, in proportion to their capacities.
/// Extraction needs all resulting images, in any order.
///
/// # Errors
/// As [`embed`]; the available size is the total capacity of all covers.
pub fn embed_over(
    covers: &[&[u8]],
    payload: &Payload,
    options: &EmbedOptions,
    mut session: Option<&mut PasswordSession>,
    random: RandomSource<'_>,
) -> Result<Vec<StegoImage>, Error> {
    check(options, session.is_some(), covers.len())?;
    let of = u16::try_from(covers.len()).map_err(|_| Error::Options("at most 65,535 covers"))?;
    if options.format == Format::Raw {
        let mut prepared = prepare(covers[0], options)?;
        let capacity = prepared.capacity(options) as u64;
        let bytes = raw::encode(payload.bytes(), prepared.count())?;
        prepared.with_carriers(|carriers| {
            lsb::embed(carriers, &bytes, Bits::ONE);
            Ok(())
        })?;
        let image = prepared.cover.write(options.output)?;
        let stored_bytes = payload.bytes().len() as u64;
        return Ok(vec![StegoImage { image, notes: prepared.cover.notes, stored_bytes, capacity }]);
    }
    let stored = EncodedPayload::of(payload)?;
    // Keep at most one decoded cover in memory. A single cover is decoded once. Several covers are decoded twice: here
    // for their capacities, and below for the embedding.
    let mut first = (covers.len() == 1).then(|| prepare(covers[0], options)).transpose()?;
    let capacities: Vec<u64> = match &first {
        Some(prepared) => vec![prepared.capacity(options) as u64],
        None => covers.iter().map(|cover| capacity(cover, options)).collect::<Result<_, _>>()?,
    };
    let (needed, available) = (stored.bytes.len() as u64, capacities.iter().sum::<u64>());
    if needed > available {
        return Err(Error::TooLarge { needed, available });
    }
    let mut seed = [0; 8];
    random(&mut seed);
    let mut rng = options.matching.then(|| fastrand::Rng::with_seed(u64::from_le_bytes(seed)));
    let mut put = |carriers: &mut [u8], bytes: &[u8], bits: Bits| put(carriers, bytes, bits, rng.as_mut());
    let (mut images, mut rest, mut set) = (Vec::new(), &stored.bytes[..], set_of(&stored));
    if options.format == Format::Sealed {
        random(&mut set);
    }
    let (mut left, mut room) = (needed, available);
    for ((cover, capacity), number) in covers.iter().zip(capacities).zip(1..) {
        // Round the share up, so that the remainder always fits into the remaining covers.
        let share = (u128::from(left) * u128::from(capacity)).div_ceil(u128::from(room.max(1)));
        let share = u64::try_from(share).unwrap_or(u64::MAX).min(capacity);
        let (bytes, behind) = rest.split_at(share as usize);
        (rest, left, room) = (behind, left - share, room - capacity);
        let part = PayloadPart { kind: stored.kind, number, of, set, total: needed, bytes: bytes.to_vec() };
        let mut prepared = match first.take() {
            Some(prepared) => prepared,
            None => prepare(cover, options)?,
        };
        let colours = prepared.cover.layout.colours;
        prepared.with_carriers(|carriers| match (options.format, session.as_deref_mut()) {
            (Format::Sealed, Some(session)) => sealed::write(carriers, &part, options.bits, session, random, &mut put),
            _ => boxed::write(carriers, colours, &part, options.bits, options.channels, &mut put),
        })?;
        let image = prepared.cover.write(options.output)?;
        images.push(StegoImage { image, notes: prepared.cover.notes, stored_bytes: share, capacity });
    }
    Ok(images)
}

/// Writes bytes into carriers, by replacement or by matching.
fn put(carriers: &mut [u8], bytes: &[u8], bits: Bits, matching: Option<&mut fastrand::Rng>) {
    let Some(rng) = matching else { return lsb::embed(carriers, bytes, bits) };
    let touched = &mut carriers[..lsb::carriers_for(bytes.len(), bits)];
    let mut wanted = touched.to_vec();
    // `wanted` has exactly the number of carriers that these bytes need.
    lsb::embed(&mut wanted, bytes, bits);
    touched.iter_mut().zip(wanted).for_each(|(carrier, wanted)| match_bits(carrier, wanted, bits, rng.bool()));
}
