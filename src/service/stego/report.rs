//! Measures how detectable an embedding is, optionally in comparison with the cover.
//!
//! Three tests of steganalysis estimate the fraction of samples whose low bits were replaced by random bits. They give
//! no proof. Natural images give small values; saturated or very noisy images can give any value. The tests miss
//! LSB matching, and small payloads spread over many pixels.
//!
//! Source: Westfeld, Pfitzmann, *Attacks on Steganographic Systems* (1999), section
//! 3.2; Fridrich, Goljan, Du, *Reliable Detection of LSB Steganography in Color and
//! Grayscale Images* (2001), section 2; Dumitrescu, Wu, Wang, *Detection of LSB
//! Steganography via Sample Pair Analysis* (2003), section III.

#[cfg(test)]
use super::source::CarrierView;
use super::{Cover, Error, ImageLimits};
use serde::Serialize;

/// Distortion and detectability statistics of an image.
#[derive(Copy, Clone, PartialEq, Debug, Serialize)]
pub struct ImageReport {
    /// In pixels.
    pub width: u32,
    /// In pixels.
    pub height: u32,
    /// Number of colour samples.
    pub samples: u64,
    /// Number of samples that differ from the cover, if a cover was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed: Option<u64>,
    /// Percentage of samples that differ from the cover.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed_percent: Option<f64>,
    /// Peak signal-to-noise ratio in decibels. Present only if a cover was given and differs from the image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub psnr_db: Option<f64>,
    /// Detector results for the image.
    pub image: Detection,
    /// Detector results for the cover.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cover: Option<Detection>,
}

/// The results of the three tests.
#[derive(Copy, Clone, PartialEq, Debug, Serialize)]
pub struct Detection {
    /// Probability that pairs of values are as even as a full replacement makes
    /// them: 0 to 1.
    pub chi_square: f64,
    /// Fraction of replaced samples, estimated from regular and singular groups. Unreliable if nearly all samples
    /// are replaced.
    pub rs: f64,
    /// Fraction of replaced samples, estimated by sample pair analysis.
    pub sample_pairs: f64,
}

/// Analyses a finished image, and compares it with its cover if a cover is given.
///
/// # Errors
/// The errors of [`Cover::read`], and [`Error::Options`] if image and cover differ in size or layout.
pub fn report(image: &[u8], cover: Option<&[u8]>, limits: &ImageLimits) -> Result<ImageReport, Error> {
    let Some(cover) = cover else {
        let (image, _) = Cover::read_as_stored(image, limits, true)?;
        let samples = colour_samples(&image).count() as u64;
        let (width, height) = (image.width, image.height);
        let (changed, changed_percent, psnr_db, cover) = (None, None, None, None);
        return Ok(ImageReport {
            width,
            height,
            samples,
            changed,
            changed_percent,
            psnr_db,
            image: detect_in(&image),
            cover,
        });
    };
    let (image, cover) = decode_both(image, cover, limits)?;
    let (mut samples, mut changed, mut squares) = (0u64, 0u64, 0f64);
    for (one, other) in colour_samples(&image).zip(colour_samples(&cover)) {
        let apart = one.abs_diff(other);
        samples += 1;
        changed += u64::from(apart > 0);
        squares += f64::from(apart) * f64::from(apart);
    }
    let peak = if image.layout.sample_bytes == 2 { 65_535.0 } else { 255.0_f64 };
    Ok(ImageReport {
        width: image.width,
        height: image.height,
        samples,
        changed: Some(changed),
        changed_percent: Some(changed as f64 / samples as f64 * 100.0),
        psnr_db: (changed > 0).then(|| 10.0 * (peak * peak * samples as f64 / squares).log10()),
        image: detect_in(&image),
        cover: Some(detect_in(&cover)),
    })
}

/// Returns a picture of the changes: a sample is 255 where image and cover differ, and 0 elsewhere.
///
/// # Errors
/// As [`report`].
pub fn changed_bits(image: &[u8], cover: &[u8], limits: &ImageLimits) -> Result<Cover, Error> {
    let (image, cover) = decode_both(image, cover, limits)?;
    let colours = image.layout.colours;
    let differs: Vec<u8> = colour_samples(&image)
        .zip(colour_samples(&cover))
        .map(|(one, other)| if one == other { 0 } else { 255 })
        .collect();
    let pixels = differs
        .chunks_exact(colours)
        .flat_map(|pixel| if colours == 1 { [pixel[0]; 3] } else { [pixel[0], pixel[1], pixel[2]] });
    Ok(Cover::rgb8(image.width, image.height, pixels.collect()))
}

/// Samples as numbers, alpha left out.
fn colour_samples(cover: &Cover) -> impl Iterator<Item = u16> + '_ {
    let layout = cover.layout;
    let number = |sample: &[u8]| sample.iter().fold(0u16, |number, byte| number << 8 | u16::from(*byte));
    cover
        .pixels
        .chunks_exact(layout.pixel_bytes())
        .flat_map(move |pixel| pixel.chunks_exact(layout.sample_bytes).take(layout.colours).map(number))
}

fn detect_in(image: &Cover) -> Detection {
    let mut samples = Vec::new();
    image.layout.gather(&image.pixels, true, &mut samples);
    detect(&samples, image.width as usize, image.layout.colours)
}

/// Decodes the image and its cover, and converts the cover as the embedding did. Size and layout must then match.
fn decode_both(image: &[u8], cover: &[u8], limits: &ImageLimits) -> Result<(Cover, Cover), Error> {
    let (image, _) = Cover::read_as_stored(image, limits, true)?;
    let mut cover = Cover::read(cover, limits, true)?;
    if cover.layout != image.layout {
        cover = cover.into_rgb8();
    }
    if (cover.width, cover.height, cover.layout) != (image.width, image.height, image.layout) {
        return Err(Error::Options("the cover and the image are not of the same size and kind"));
    }
    Ok((image, cover))
}

/// The carriers of an image, for tests of the formats.
#[cfg(test)]
pub(super) fn carriers(image: &Cover) -> Vec<u8> {
    let mut carriers = Vec::new();
    CarrierView::Native.gather(image.layout, &image.pixels, &mut carriers);
    carriers
}

/// Runs the tests on each colour channel and returns the means. A row has `width` pixels of `colours` samples.
fn detect(samples: &[u8], width: usize, colours: usize) -> Detection {
    let mut sum = Detection { chi_square: 0.0, rs: 0.0, sample_pairs: 0.0 };
    for colour in 0..colours {
        let plane: Vec<u8> = samples.iter().skip(colour).step_by(colours).copied().collect();
        sum.chi_square += chi_square(&plane);
        sum.rs += rs(&plane, width);
        sum.sample_pairs += sample_pairs(&plane, width);
    }
    let count = colours.max(1) as f64;
    Detection { chi_square: sum.chi_square / count, rs: sum.rs / count, sample_pairs: sum.sample_pairs / count }
}

fn chi_square(plane: &[u8]) -> f64 {
    let mut counts = [0u64; 256];
    plane.iter().for_each(|value| counts[usize::from(*value)] += 1);
    let pairs = counts.as_chunks::<2>().0.iter().map(|[even, odd]| (*even as f64, (even + odd) as f64 / 2.0));
    let (mut statistic, mut categories) = (0.0, 0u32);
    for (even, expected) in pairs.filter(|(_, expected)| *expected > 4.0) {
        statistic += (even - expected).powi(2) / expected;
        categories += 1;
    }
    if categories < 2 { 0.0 } else { 1.0 - lower_gamma(f64::from(categories - 1) / 2.0, statistic / 2.0) }
}

/// The regularised lower incomplete gamma function: by its series for small `x`,
/// by Lentz's continued fraction else.
fn lower_gamma(a: f64, x: f64) -> f64 {
    if x <= 0.0 {
        return 0.0;
    }
    let scale = (a * x.ln() - x - ln_gamma(a)).exp();
    if x < a + 1.0 {
        let (mut term, mut sum, mut n) = (1.0 / a, 1.0 / a, a);
        for _ in 0..1000 {
            n += 1.0;
            term *= x / n;
            sum += term;
        }
        return (sum * scale).clamp(0.0, 1.0);
    }
    let mut b = x + 1.0 - a;
    let (mut c, mut d) = (1e300, 1.0 / b);
    let mut h = d;
    for i in 1..1000 {
        let i = f64::from(i);
        let factor = -i * (i - a);
        b += 2.0;
        d = 1.0 / (factor * d + b);
        c = b + factor / c;
        h *= d * c;
    }
    (1.0 - scale * h).clamp(0.0, 1.0)
}

/// Stirling's series, shifted to where it is precise.
fn ln_gamma(mut x: f64) -> f64 {
    let mut shift = 0.0;
    while x < 10.0 {
        shift -= x.ln();
        x += 1.0;
    }
    shift + (x - 0.5) * x.ln() - x + 0.5 * std::f64::consts::TAU.ln() + 1.0 / (12.0 * x) - 1.0 / (360.0 * x.powi(3))
}

/// For RS analysis: returns the fraction of regular minus the fraction of singular groups of four samples, under the
/// mask 0 1 1 0 and under its negative. Each sample is first XORed with `flip`.
fn balances(plane: &[u8], width: usize, flip: u8) -> (f64, f64) {
    let (mut plus, mut minus, mut groups) = (0i64, 0i64, 0u64);
    let rough = |g: [i16; 4]| (g[0] - g[1]).abs() + (g[1] - g[2]).abs() + (g[2] - g[3]).abs();
    for row in plane.chunks_exact(width.max(1)) {
        for group in row.as_chunks::<4>().0 {
            let group = group.map(|value| i16::from(value ^ flip));
            let before = rough(group);
            let [a, b, c, d] = group;
            let shifted = |value: i16| ((value + 1) ^ 1) - 1;
            plus += i64::from((rough([a, b ^ 1, c ^ 1, d]) - before).signum());
            minus += i64::from((rough([a, shifted(b), shifted(c), d]) - before).signum());
            groups += 1;
        }
    }
    let groups = groups.max(1) as f64;
    (plus as f64 / groups, minus as f64 / groups)
}

fn rs(plane: &[u8], width: usize) -> f64 {
    let ((d0, minus0), (d1, minus1)) = (balances(plane, width, 0), balances(plane, width, 1));
    let z = smaller_root(2.0 * (d1 + d0), minus0 - minus1 - d1 - 3.0 * d0, d0 - minus0);
    let part = z / (z - 0.5);
    if part.is_finite() { part.clamp(0.0, 1.0) } else { 0.0 }
}

fn sample_pairs(plane: &[u8], width: usize) -> f64 {
    let (mut x, mut y, mut z, mut w, mut all) = (0u64, 0u64, 0u64, 0u64, 0u64);
    for row in plane.chunks_exact(width.max(1)) {
        for pair in row.windows(2) {
            let (u, v) = (pair[0], pair[1]);
            let even = v % 2 == 0;
            x += u64::from(even && u < v || !even && u > v);
            y += u64::from(even && u > v || !even && u < v);
            z += u64::from(u == v);
            w += u64::from(u / 2 == v / 2 && u != v);
            all += 1;
        }
    }
    let [x, y, z, w, all] = [x, y, z, w, all].map(|count| count as f64);
    let part = smaller_root((w + z) / 2.0, 2.0 * x - all, y - x);
    if part.is_finite() { part.clamp(0.0, 1.0) } else { 0.0 }
}

/// Returns the root of `a x² + b x + c = 0` that is nearer to zero.
fn smaller_root(a: f64, b: f64, c: f64) -> f64 {
    if a.abs() < 1e-12 {
        return if b.abs() < 1e-12 { 0.0 } else { -c / b };
    }
    let root = (b * b - 4.0 * a * c).max(0.0).sqrt();
    let [one, other] = [(-b + root) / (2.0 * a), (-b - root) / (2.0 * a)];
    if one.abs() < other.abs() { one } else { other }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A smooth random walk, whose neighbours are alike as in a photograph.
    fn natural(length: usize) -> Vec<u8> {
        let mut rng = fastrand::Rng::with_seed(5);
        let mut value = 128i16;
        let step = |value: i16, rng: &mut fastrand::Rng| (value + rng.i16(-3..=3) + (128 - value) / 20).clamp(0, 255);
        (0..length)
            .map(|_| {
                value = step(value, &mut rng);
                value as u8
            })
            .collect()
    }

    #[test]
    fn the_estimates_follow_how_much_was_replaced() {
        let cover = natural(400 * 300);
        for part in [0.0, 0.25, 0.5, 1.0] {
            let mut rng = fastrand::Rng::with_seed(6);
            let replaced: Vec<u8> =
                cover.iter().map(|value| if rng.f64() < part { value & !1 | rng.u8(0..2) } else { *value }).collect();
            let found = detect(&replaced, 400, 1);
            assert!((found.sample_pairs - part).abs() < 0.12, "{part}: {found:?}");
            // Near a full replacement the groups' balance is nothing but noise.
            assert!((found.rs - part).abs() < 0.15 || part == 1.0, "{part}: {found:?}");
        }
    }

    #[test]
    fn even_pairs_are_suspicious_and_uneven_ones_are_not() {
        let mut rng = fastrand::Rng::with_seed(7);
        let even: Vec<u8> = (0..40_000).map(|_| rng.u8(..)).collect();
        let uneven: Vec<u8> = even.iter().map(|value| if value % 8 == 1 { value - 1 } else { *value }).collect();
        assert!(chi_square(&even) > 0.01 && chi_square(&uneven) < 1e-6);
        assert!((lower_gamma(0.5, 0.5) - 0.682_689_5).abs() < 1e-5, "one sigma");
        assert!((1.0 - lower_gamma(5.0, 9.153_5) - 0.05).abs() < 1e-3, "ten degrees, 5 %");
    }
}
