//! Tells a fallback from a migration, in a value that its writer has read back unchanged.
//!
//! Both change a part of the value. But a fallback maps all unknown inputs to one result.

use super::cbor::{Item, LIST, MAP, NEGATIVE, NULL, POSITIVE, SIMPLE, TAG, TEXT, is_empty, put_head};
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
/// The last of these, encoded.
const FAR_CODE: &[u8] = &[POSITIVE | 24, FAR_NUMBERS[4] as u8];
/// Common codes, encoded: 0, 1, 2, 10, 20, 100, 200, and all flags of 8 and 16 bits.
const NEAR_CODES: [&[u8]; 9] =
    [b"\0", b"\x01", b"\x02", b"\x0a", b"\x14", b"\x18\x64", b"\x18\xc8", b"\x18\xff", b"\x19\xff\xff"];
/// For each width of a number, a bit that few types use as a flag.
const HIGH_BITS: [u64; 4] = [1 << 62, 1 << 30, 1 << 14, 1 << 7];
const LOW_BITS: u64 = 127;
/// The number of a format rises by at most so much.
const VERSION_STEP_MAX: i128 = 16;
/// An upper limit below this looks like the last code of an enum.
const LIMIT_MIN: i128 = 32;
/// A text with so many digits is taken for the time of writing.
const TIME_DIGITS: usize = 4;

/// Why a part of a value has changed.
#[derive(Copy, Clone, PartialEq, Eq)]
pub(super) enum Change {
    Migration,
    Fallback,
    /// The type discards the stored part, but the result looks like a time, a version or a limit. Or it drops only a
    /// detail, such as the case of a text, or a word in it.
    Doubtful,
}

/// Finds out why the type has made `kept` of `sent`. With `is_name`, `sent` is a known name.
pub(super) fn judge(
    trials: &mut Trials<'_>,
    path: Path,
    (sent, kept): (Item<'_>, Item<'_>),
    is_name: bool,
) -> Result<Change, String> {
    Ok(match judge_any(trials, path, (sent, kept), is_name)? {
        Change::Migration if kept.integer().map_or(Ok(false), |new| drops_flags(trials, path, sent, new))? => {
            Change::Fallback
        }
        Change::Migration if !is_name && merges(trials, path, sent, kept)? => Change::Doubtful,
        Change::Migration if kept.bytes() == [NULL] => Change::Doubtful,
        change => change,
    })
}

/// Returns whether the type makes one value of the text or number `sent` and of `kept`, so that their difference is lost.
fn merges(trials: &mut Trials<'_>, path: Path, sent: Item<'_>, kept: Item<'_>) -> Result<bool, String> {
    // An `untagged` enum without its variant for integers takes one for a float.
    let is_widened = sent.integer().is_some() && float(kept).is_some();
    let is_alike = is_widened || sent.major() == kept.major() && !matches!(sent.major(), LIST | MAP | TAG);
    Ok(is_alike && trials.replace(path, Edit::Kept, sent, kept.bytes())? == Outcome::Same)
}

/// Returns whether the type keeps only the bits of a number that it knows. Rounding and a limit may also clear bits,
/// but they do not take a large number for zero.
fn drops_flags(trials: &mut Trials<'_>, path: Path, sent: Item<'_>, new: i128) -> Result<bool, String> {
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

fn judge_any(
    trials: &mut Trials<'_>,
    path: Path,
    (sent, kept): (Item<'_>, Item<'_>),
    is_name: bool,
) -> Result<Change, String> {
    let is_lost = is_empty(kept.bytes());
    let codes = sent.integer().zip(kept.integer()).filter(|(sent, _)| is_lost || sent.abs() < CODES_MAX);
    let is_time = |text: &str| text.bytes().filter(u8::is_ascii_digit).count() >= TIME_DIGITS;
    // A text with a time in it may have expired.
    let is_unparsed = kept.bytes() == [NULL] && sent.text().is_some_and(|text| !is_time(text));
    let is_text = sent.major() == TEXT && !is_name && (is_unparsed || kept.text().is_some_and(|text| !is_time(text)));
    let is_ignored = |outcome| outcome == Outcome::Same;
    if !is_lost && !is_text && codes.is_none() {
        let other = match sent.major() {
            LIST | MAP | TAG => return Ok(Change::Migration), // their elements have trials of their own
            TEXT if !is_name => NO_NAME,
            _ => NONSENSE,
        };
        let is_discarded = is_ignored(trials.replace(path, Edit::Discarded, sent, other)?);
        return Ok(if is_discarded { Change::Doubtful } else { Change::Migration });
    }
    match trials.replace(path, Edit::Nonsense, sent, NONSENSE)? {
        Outcome::Same | Outcome::SameWhereSteady if is_lost => return Ok(Change::Fallback),
        // A field that is only written, such as the time of writing, differs under the writer's own type, too.
        Outcome::Same => return Ok(Change::Doubtful),
        // This number may be the byte of a nonce.
        Outcome::SameWhereSteady => return Ok(Change::Migration),
        _ => {}
    }
    let path = trials.place_of(path, kept);
    let Some((old, new)) = codes else {
        let is_fallback = is_text && is_ignored(trials.replace(path, Edit::Other(0), sent, NO_NAME)?);
        return Ok(if is_fallback { Change::Fallback } else { Change::Migration });
    };
    let mut with = |rank: usize, number: i128| {
        let (mut bytes, major) = (Vec::new(), if number < 0 { NEGATIVE } else { POSITIVE });
        put_head(&mut bytes, major, if number < 0 { !number } else { number } as u64);
        trials.replace(path, Edit::Other(1 + rank as u8), sent, &bytes)
    };
    let mut far = FAR_NUMBERS.into_iter().enumerate().map(|(rank, number)| with(rank, number.into()));
    if !far.find(|outcome| *outcome != Ok(Outcome::Rejected)).transpose()?.is_some_and(is_ignored) {
        return Ok(Change::Migration);
    }
    let next = FAR_NUMBERS.len();
    let is_version = (1..=VERSION_STEP_MAX).contains(&(new - old))
        && old >= 0
        && is_ignored(with(next, 0)?)
        && is_ignored(with(next + 1, 1)?);
    let is_limit = (LIMIT_MIN..old).contains(&new) && with(next + 2, new - 1)? == Outcome::Other;
    Ok(if is_version || is_limit { Change::Doubtful } else { Change::Fallback })
}

/// Finds out whether a field that the type reads, and does not write, holds a number that the type does not know.
pub(super) fn judge_unwritten(
    trials: &mut Trials<'_>,
    path: Path,
    sent: Item<'_>,
    is_skipped: impl FnOnce(&mut Trials<'_>) -> bool,
) -> Result<Change, String> {
    if drops_flags(trials, path, sent, 0)? {
        // A migration may have moved some bits to another field. It never writes the old one.
        return Ok(if is_skipped(trials) { Change::Fallback } else { Change::Doubtful });
    }
    let may_be_code = sent.integer().is_some()
        && trials.has_spare()
        && trials.replace(path, Edit::FarCode, sent, FAR_CODE)? == Outcome::Same
        && trials.notices_any(path, Edit::SomeCode, sent, &NEAR_CODES)?;
    Ok(if may_be_code { Change::Doubtful } else { Change::Migration })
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
