//! Tells a fallback from a migration, in a value that its writer has read back unchanged.
//!
//! Both change a part of the value. But a fallback maps all unknown inputs to one result.

use super::cbor::{Item, NEGATIVE, NULL, POSITIVE, SIMPLE, TEXT, is_empty, put_head};
use super::described::{from_described, to_described};
use super::edits::{Edit, NO_NAME, NONSENSE, OTHER_NAME, Outcome, Path, Trials};

/// A name that is no UTF-8, as a tag and as a variant. No `String` takes these.
const ODD_NAMES: [&[u8]; 2] = [b"\x41\xff", b"\xa1\x41\xff"];
/// A text as bytes, and behind a CBOR tag. A `String` takes the first from serde's buffer, and the second without it.
const ODD_TEXTS: [&[u8]; 2] = [b"\x41?", b"\xc6\x61?"];
/// A number below this may be a code for a variant. A larger one may be a time, which a type can move to the present.
const CODES_MAX: i128 = 1 << 16;
/// For each width of a number, a large value that is nobody's code.
const FAR_NUMBERS: [u64; 5] = [(1 << 63) - 25, (1 << 31) - 19, 32_749, 251, 113];
/// For each width of a number, a bit that few types use as a flag.
const HIGH_BITS: [u64; 4] = [1 << 62, 1 << 30, 1 << 14, 1 << 7];
const LOW_BITS: u64 = 127;
/// The number of a format rises by at most so much.
const VERSION_STEP_MAX: i128 = 16;
/// An upper limit below this looks like the last code of an enum.
const LIMIT_MIN: i128 = 32;
/// A text with so many digits is taken for the time of writing.
const TIME_DIGITS: usize = 4;

/// Returns whether `kept` is the type's fallback for `sent`. With `is_name`, `sent` is a known name.
pub(super) fn is_fallback(
    trials: &mut Trials<'_>,
    path: Path,
    (sent, kept): (Item<'_>, Item<'_>),
    is_name: bool,
) -> Result<bool, String> {
    Ok(discards(trials, path, (sent, kept), is_name)?
        || kept.integer().map_or(Ok(false), |new| drops_flags(trials, path, sent, new))?)
}

/// Returns whether the type keeps only the bits of a number that it knows. Rounding and a limit may also clear bits,
/// but they do not take a large number for zero.
pub(super) fn drops_flags(trials: &mut Trials<'_>, path: Path, sent: Item<'_>, new: i128) -> Result<bool, String> {
    let Some(old) = sent.integer().filter(|old| *old > new && old & new == new) else { return Ok(false) };
    let Ok(old) = u64::try_from(old) else { return Ok(false) };
    let encoded = |number: u64| {
        let mut bytes = Vec::new();
        put_head(&mut bytes, POSITIVE, number);
        bytes
    };
    let beside_zero = |trials: &mut Trials<'_>, rank: usize, number: u64| {
        trials.compare(path, Edit::Bits(rank as u8), sent, [&[POSITIVE], &encoded(number)])
    };
    // A removed field, and the byte of a nonce, ignore all bits.
    if beside_zero(trials, 0, LOW_BITS)? != Outcome::Other {
        return Ok(false);
    }
    // In a set, `new` may come from another element. So the type must show that it ignores a missing bit.
    let bit = (old ^ new as u64).ilog2();
    if trials.replace(path, Edit::Without(bit as u8), sent, &encoded(old ^ 1 << bit))?.is_noticed() {
        return Ok(false);
    }
    let mut high = (1..).zip(HIGH_BITS).map(|(rank, number)| beside_zero(trials, rank, number));
    // A number that is too wide for the type has no outcome.
    Ok(high.find(|outcome| *outcome != Ok(Outcome::Unknown)).transpose()? == Some(Outcome::SameWhereSteady))
}

/// Returns whether other inputs give `kept` too, and that does not look like a time, a version or a limit.
fn discards(
    trials: &mut Trials<'_>,
    path: Path,
    (sent, kept): (Item<'_>, Item<'_>),
    is_name: bool,
) -> Result<bool, String> {
    let is_lost = is_empty(kept.bytes());
    let codes = sent.integer().zip(kept.integer()).filter(|(sent, _)| is_lost || sent.abs() < CODES_MAX);
    let is_time = |text: &str| text.bytes().filter(u8::is_ascii_digit).count() >= TIME_DIGITS;
    // A text with a time in it may have expired.
    let is_unparsed = kept.bytes() == [NULL] && sent.text().is_some_and(|text| !is_time(text));
    let is_text = sent.major() == TEXT && !is_name && (is_unparsed || kept.text().is_some_and(|text| !is_time(text)));
    let is_ignored = |outcome| outcome == Outcome::Same;
    if !is_lost && !is_text && codes.is_none() {
        return Ok(false);
    }
    match trials.replace(path, Edit::Nonsense, sent, NONSENSE)? {
        Outcome::Same | Outcome::SameWhereSteady if is_lost => return Ok(true),
        // A field that is only written, such as the time of writing, differs under the writer's own type, too.
        // So does the byte of a nonce.
        Outcome::Same | Outcome::SameWhereSteady => return Ok(false),
        _ => {}
    }
    let path = trials.place_of(path, kept);
    let Some((old, new)) = codes else {
        return Ok(is_text && is_ignored(trials.replace(path, Edit::Other(0), sent, NO_NAME)?));
    };
    let mut with = |rank: usize, number: i128| {
        let (mut bytes, major) = (Vec::new(), if number < 0 { NEGATIVE } else { POSITIVE });
        put_head(&mut bytes, major, if number < 0 { !number } else { number } as u64);
        trials.replace(path, Edit::Other(1 + rank as u8), sent, &bytes)
    };
    let mut far = FAR_NUMBERS.into_iter().enumerate().map(|(rank, number)| with(rank, number.into()));
    if !far.find(|outcome| *outcome != Ok(Outcome::Rejected)).transpose()?.is_some_and(is_ignored) {
        return Ok(false);
    }
    let next = FAR_NUMBERS.len();
    let is_version = (1..=VERSION_STEP_MAX).contains(&(new - old))
        && old >= 0
        && is_ignored(with(next, 0)?)
        && is_ignored(with(next + 1, 1)?);
    let is_limit = (LIMIT_MIN..old).contains(&new) && with(next + 2, new - 1)? == Outcome::Other;
    Ok(!is_version && !is_limit)
}

/// Returns whether the text `sent` is the variant of an enum with `#[serde(other)]`.
pub(super) fn is_open_enum(trials: &mut Trials<'_>, path: Path, sent: Item<'_>) -> Result<bool, String> {
    if trials.compare(path, Edit::TwoNames, sent, [NO_NAME, OTHER_NAME])? != Outcome::SameWhereSteady {
        return Ok(false);
    }
    let mut takes = |edit, new| Ok::<_, String>(trials.replace(path, edit, sent, new)? != Outcome::Rejected);
    // A migration may read a text and then discard it.
    let is_enum = takes(Edit::Odd(0), ODD_NAMES[0])?
        || takes(Edit::Odd(1), ODD_NAMES[1])?
        || !takes(Edit::Odd(2), ODD_TEXTS[0])? && !takes(Edit::Odd(3), ODD_TEXTS[1])?;
    Ok(is_enum && !takes(Edit::Nonsense, NONSENSE)?)
}

/// Returns what the type would do to the number `sent`, if `kept` is a coarser form of it.
pub(super) fn coarsens(sent: Item<'_>, kept: Item<'_>) -> Option<&'static str> {
    let exact = match (sent.integer(), float(sent)) {
        (Some(integer), _) => integer,
        (_, Some(float)) if !float.is_finite() && kept.bytes() == [NULL] => return Some("replace a float by null"),
        _ => return None,
    };
    let is_rounded = |kept: &f64| *kept as i128 != exact && [exact as f64, f64::from(exact as f32)].contains(kept);
    float(kept).filter(is_rounded).map(|_| "round an integer to a float")
}

/// Returns whether the type reads the float `sent` as an `f32`, which cannot hold it.
pub(super) fn rounds(trials: &mut Trials<'_>, path: Path, sent: Item<'_>) -> Result<bool, String> {
    let Some(exact) = float(sent).filter(|it| it.is_finite() && f64::from(*it as f32) != *it) else { return Ok(false) };
    let rounded = to_described(&f64::from(exact as f32))?;
    // A conversion to cents or seconds, or a removed field, may not notice the rounding either. But only an `f32` stays
    // the same up to the middle between two of its values, and changes there.
    let near = (exact as f32).clamp(f32::MIN, f32::MAX);
    let (low, high) = if near > 0.0 { (near.next_down(), near) } else { (near, near.next_up()) };
    let middle = f64::from(low).midpoint(high.into());
    let [low, below, above] = [low.into(), middle.next_down(), middle.next_up()].map(|float| to_described(&float));
    let (low, below, above) = (low?, below?, above?);
    let exponent = (near.to_bits() >> (f32::MANTISSA_DIGITS - 1)) as u8;
    Ok(trials.replace(path, Edit::Rounded, sent, &rounded)? == Outcome::Same
        && trials.replace(path, Edit::Nonsense, sent, NONSENSE)? == Outcome::Rejected
        && trials.compare(path, Edit::Midway(exponent), sent, [&below, &above])? != Outcome::SameWhereSteady
        && trials.compare(path, Edit::Halfway(exponent), sent, [&low, &below])? != Outcome::Other)
}

pub(super) fn float(item: Item<'_>) -> Option<f64> {
    (item.major() == SIMPLE).then(|| from_described(item.bytes()).ok())?
}
