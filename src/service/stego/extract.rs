//! Extracts payloads, and probes images without extracting.

use super::cover::for_decoder;
use super::payload::{EncodedPayload, PayloadPart, join};
use super::source::{CarrierView, Source};
use super::{Error, Format, ImageLimits, PasswordSession, Payload, boxed, raw, sealed};
use serde::Serialize;

/// Options for extraction.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub struct ExtractOptions {
    /// The expected format. `None` means sealed if there is a password, and otherwise boxed. The raw format must be
    /// named: it has no check, so an untouched image can give bytes, too.
    pub format: Option<Format>,
    /// Size limits for the image and the payload.
    pub limits: ImageLimits,
}

/// The result of an extraction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Extracted {
    /// The embedded payload; always bytes for the raw format.
    pub payload: Payload,
    /// The format of the payload in the image.
    pub format: Format,
    /// Number of rows decoded from the last image.
    pub rows_read: u32,
}

/// Information about a payload, read from its header only.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct ProbeResult {
    /// The format of the payload. Sealed payloads are never detected.
    pub format: Format,
    /// Bytes in this image, as stored.
    pub bytes: u64,
    /// Bits per carrier.
    pub bits: u8,
    /// The colour channels that carry the payload.
    pub channels: String,
    /// The part number, and the total number of parts.
    pub part: (u16, u16),
    /// True for a boxed header; false for a raw length, which may fit by chance.
    pub certain: bool,
}

/// Extracts the payload of an image. Decodes only the rows that contain the payload; a sealed payload is spread
/// over all rows.
///
/// # Errors
/// [`Error::NothingFound`], [`Error::Damaged`], [`Error::Sealed`], or an exceeded limit.
pub fn extract(
    image: &[u8],
    reading: &ExtractOptions,
    session: Option<&mut PasswordSession>,
) -> Result<Extracted, Error> {
    extract_over(&[image], reading, session)
}

/// Extracts a payload that is split over several images, given in any order.
///
/// # Errors
/// As [`extract`], and [`Error::Options`] if parts are missing or belong to
/// different payloads.
pub fn extract_over(
    images: &[&[u8]],
    reading: &ExtractOptions,
    mut session: Option<&mut PasswordSession>,
) -> Result<Extracted, Error> {
    let format = match (reading.format, session.is_some()) {
        (None | Some(Format::Sealed), true) => Format::Sealed,
        (Some(Format::Sealed), false) => return Err(Error::Options("the sealed format needs a password")),
        (Some(_), true) => return Err(Error::Options("a password opens the sealed format only")),
        (Some(format), false) => format,
        (None, false) => Format::Boxed,
    };
    let mut rows_read = 0;
    if format == Format::Raw {
        let [image] = images else { return Err(Error::Options("the raw format has one image")) };
        let image = for_decoder(image, &reading.limits);
        let mut source = Source::open(&image, &reading.limits, CarrierView::Raw)?;
        let payload = Payload::Bytes(raw::read(&mut source)?);
        return Ok(Extracted { payload, format, rows_read: source.rows_read });
    }
    let mut part = |image: &&[u8]| -> Result<PayloadPart, Error> {
        let image = for_decoder(image, &reading.limits);
        let mut source = Source::open(&image, &reading.limits, CarrierView::Native)?;
        let part = match session.as_deref_mut() {
            Some(session) => sealed::read(&mut source, session)?,
            None => boxed::read(&mut source)?,
        };
        rows_read = source.rows_read;
        Ok(part)
    };
    let parts = images.iter().map(&mut part).collect::<Result<Vec<PayloadPart>, Error>>()?;
    let stored: EncodedPayload = join(parts)?;
    Ok(Extracted { payload: stored.open(reading.limits.payload_bytes_max)?, format, rows_read })
}

/// Describes the payload of an image from its first rows.
///
/// # Errors
/// [`Error::NothingFound`] if there is no header or plausible length. The image may still contain a sealed payload.
pub fn probe(image: &[u8], limits: &ImageLimits) -> Result<ProbeResult, Error> {
    match boxed::open(&mut Source::open(image, limits, CarrierView::Native)?) {
        Ok(opened) => Ok(ProbeResult {
            format: Format::Boxed,
            bytes: opened.length as u64,
            bits: opened.bits.get(),
            channels: opened.channels.to_string(),
            part: (opened.part.number, opened.part.of),
            certain: true,
        }),
        Err(Error::NothingFound(_)) => match raw::declared(&mut Source::open(image, limits, CarrierView::Raw)?)? {
            0 => Err(Error::NothingFound("the image has no boxed header, and its first 32 bits are zero")),
            length => Ok(ProbeResult {
                format: Format::Raw,
                bytes: length as u64,
                bits: 1,
                channels: "rgb".into(),
                part: (1, 1),
                certain: false,
            }),
        },
        Err(error) => Err(error),
    }
}
