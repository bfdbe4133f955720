//! Recognises the results of an earlier run. Sealing and matching draw random numbers, so each run gives other bytes.

use crate::service::stego::{
    Cover, EmbedOptions, ExtractOptions, Format, PasswordSession, Payload, StegoImage, extract_over,
};
use std::fs;
use std::path::PathBuf;

/// Puts the files at `places` into `results`, if they show the same pictures and together hold the same payload.
pub(super) fn keep(
    results: &mut [StegoImage],
    places: &[PathBuf],
    payload: &Payload,
    options: &EmbedOptions,
    session: Option<&mut PasswordSession>,
) {
    if options.format != Format::Sealed && !options.matching {
        return;
    }
    let read = |(place, new): (&PathBuf, &StegoImage)| {
        let file = place.is_file().then(|| fs::read(place))?.ok()?;
        looks_the_same(&file, &new.image, options).then_some(file)
    };
    let Some(earlier) = places.iter().zip(&*results).map(read).collect::<Option<Vec<_>>>() else { return };
    let reading = ExtractOptions { format: Some(options.format), limits: options.limits };
    let images: Vec<&[u8]> = earlier.iter().map(Vec::as_slice).collect();
    if extract_over(&images, &reading, session).is_ok_and(|found| found.payload == *payload) {
        for (result, file) in results.iter_mut().zip(earlier) {
            result.image = file;
            result.notes.push("an earlier result has this payload, and stays with its options; --force replaces it");
        }
    }
}

fn looks_the_same(one: &[u8], other: &[u8], options: &EmbedOptions) -> bool {
    let [Ok(one), Ok(other)] = [one, other].map(|file| Cover::read(file, &options.limits, false).map(Cover::into_rgb8))
    else {
        return false;
    };
    // Two runs may have moved a sample in opposite directions.
    let distance_max = 2 * ((1_u8 << options.bits.get()) - 1);
    (one.width, one.height, one.layout) == (other.width, other.height, other.layout)
        && one.pixels.iter().zip(&other.pixels).all(|(one, other)| one.abs_diff(*other) <= distance_max)
}
