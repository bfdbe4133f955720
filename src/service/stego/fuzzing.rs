//! Fuzz targets for image decoding and payload extraction.

use super::{
    Cost, Cover, EmbedOptions, Error, ExtractOptions, Format, ImageLimits, Output, PasswordSession, Payload, embed,
    extract, probe,
};

/// Low limits, because fuzzed images are small.
const LIMITS: ImageLimits = ImageLimits { pixels_max: 1 << 20, decoded_bytes_max: 8 << 20, payload_bytes_max: 1 << 20 };

/// Checks that any input is either rejected or decoded within the limits. A decoded image must be unchanged after
/// writing and reading it again.
pub fn images(input: &[u8]) {
    match Cover::read(input, &LIMITS, input.len().is_multiple_of(2)) {
        Ok(cover) => {
            let pixels = u64::from(cover.width) * u64::from(cover.height);
            assert!(pixels <= LIMITS.pixels_max && pixels > 0);
            assert_eq!(cover.pixels.len() as u64, pixels * cover.layout.pixel_bytes() as u64);
            let file = cover.write(Output::Store).expect("what was read is written");
            let again = Cover::read(&file, &LIMITS, false).expect("what was written is read");
            assert_eq!((again.width, again.height, again.layout), (cover.width, cover.height, cover.layout));
            assert!(again.pixels == cover.pixels, "samples survive");
        }
        Err(error) => assert!(!error.to_string().is_empty(), "the error has a message"),
    }
    let _ = probe(input, &LIMITS);
}

/// Checks that arbitrary low bits give a payload or an error. The first byte selects the format. The other bytes
/// serve first as the low bits of an image, then as a payload to embed.
pub fn hidden(input: &[u8]) {
    let Some((choice, rest)) = input.split_first() else { return };
    // Each bit of the input is the low bit of one sample.
    let samples: Vec<u8> = rest.iter().flat_map(|byte| (0..8).rev().map(move |at| 0x80 | byte >> at & 1)).collect();
    let width = (samples.len() / 3).max(1);
    let mut pixels = samples;
    pixels.resize(width * 3, 0);
    let image = Cover::rgb8(width as u32, 1, pixels).write(Output::Store).expect("is written");
    let formats = [Format::Raw, Format::Boxed, Format::Sealed];
    let format = formats[usize::from(*choice) % 3];
    let mut session = (format == Format::Sealed).then(|| PasswordSession::new("fuzzed").expect("a password"));
    // Bytes 32 and 33 encode the key derivation cost. Test only the minimum and rejected costs: the values in between
    // are valid but too slow for fuzzing.
    let quick = rest.get(32..34).is_none_or(|cost| cost == [240, 240] || cost[0] >= 249 || cost[1] >= 248);
    if format == Format::Sealed && !quick {
        return;
    }
    let reading = ExtractOptions { format: Some(format), limits: LIMITS };
    match extract(&image, &reading, session.as_mut()) {
        Ok(found) => assert!(found.payload.bytes().len() as u64 <= LIMITS.payload_bytes_max),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
    let payload = Payload::Bytes(rest.to_vec());
    let options = EmbedOptions { format, ..EmbedOptions::default() };
    let mut session =
        (format == Format::Sealed).then(|| PasswordSession::new("fuzzed").expect("a password").with_cost(Cost::LOW));
    match embed(&image, &payload, &options, session.as_mut(), &mut |bytes| bytes.fill(3)) {
        Ok(done) => {
            let found = extract(&done.image, &reading, session.as_mut()).expect("what was embedded is extracted");
            assert_eq!(found.payload, payload);
        }
        Err(error) => assert!(matches!(error, Error::TooLarge { .. }), "{error}"),
    }
}

/// A planted bug: the length that a raw image says is believed.
pub fn trusts_a_length(input: &[u8]) {
    if let [0, a, b, c, d, rest @ ..] = input {
        let length = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
        assert!(length <= rest.len(), "reads behind the image");
    }
}
