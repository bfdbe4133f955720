//! Finds out at the sender whether an encoded value would arrive as it is.

use super::shape::Shape;
use super::{Encoding, compact_error, from_described};
use serde::{Serialize, de::DeserializeOwned};
use std::sync::atomic::{AtomicU64, Ordering};

/// Hashes of shapes that have passed the trial, so that a sender need not decode each message. A collision
/// replaces the older shape, which costs one more trial.
static PASSED: [AtomicU64; 1024] = [const { AtomicU64::new(0) }; 1024];

/// Checks that `bytes`, the encoded `value`, decode to that value. The error is the reason why they do not.
#[inline]
pub(crate) fn check_arrival<T>(encoding: Encoding, value: &T, bytes: &[u8]) -> Result<(), String>
where
    T: Serialize + DeserializeOwned,
{
    let Some(shape) = Shape::of(value) else { return Ok(()) };
    let key = shape.hash() ^ encoding as u64;
    let slot = &PASSED[(key >> 32) as usize % PASSED.len()];
    if slot.load(Ordering::Relaxed) == key {
        return Ok(());
    }
    let passed = match encoding {
        Encoding::Compact => try_compact::<T>(shape, bytes)?,
        Encoding::SelfDescribing => try_described::<T>(shape, bytes)?,
    };
    if passed == Passed::Shape {
        slot.store(key, Ordering::Relaxed);
    }
    Ok(())
}

/// Checks only for the fault of the compact encoding that a receiver may not notice. For a type without
/// `skip_serializing_if`, the optimiser knows the answer.
#[inline]
pub(crate) fn check_skipped_fields<T: Serialize + DeserializeOwned>(value: &T) -> Result<(), String> {
    match Shape::of(value).filter(|shape| shape.skips_fields()) {
        Some(shape) => try_compact::<T>(shape, &Encoding::Compact.encode(value)?).map(drop),
        None => Ok(()),
    }
}

/// What a successful trial proves.
#[derive(PartialEq)]
enum Passed {
    /// Values of this shape arrive.
    Shape,
    /// This value arrives, but other numbers in the same shape may not.
    Value,
}

#[cold]
fn try_compact<T: Serialize + DeserializeOwned>(shape: Shape, bytes: &[u8]) -> Result<Passed, String> {
    const SKIPS: &str = "it skips a field, so the receiver would take one field for another";
    let (copy, unread) = postcard::take_from_bytes::<T>(bytes)
        .map_err(|error| if shape.skips_fields() { SKIPS.into() } else { compact_error(&error) })?;
    if !shape.skips_fields() && unread.is_empty() {
        return Ok(Passed::Shape);
    }
    // Skipping is harmless if both sides skip the same field, or if the receiver ignores the last fields.
    let same_skips = !shape.skips_fields() || Shape::of(&copy).is_some_and(|copy| copy.hash() == shape.hash());
    let read = &bytes[..bytes.len() - unread.len()];
    let same_fields = postcard::to_stdvec(&copy).is_ok_and(|again| again.starts_with(read));
    if same_skips && same_fields { Ok(Passed::Value) } else { Err(SKIPS.into()) }
}

#[cold]
fn try_described<T: Serialize + DeserializeOwned>(shape: Shape, bytes: &[u8]) -> Result<Passed, String> {
    let copy = from_described::<T>(bytes)?;
    if Shape::of(&copy).is_some_and(|copy| copy.wrapped_nulls() < shape.wrapped_nulls()) {
        return Err("`Some(None)`, `Some(())` or `Some(Value::Null)` would arrive as `None`".into());
    }
    Ok(Passed::Shape)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;
    use serde_json::{Value, json};
    use std::collections::HashMap;
    use std::sync::atomic::AtomicUsize;

    /// Tries twice, because the second answer may come from the cache.
    fn arrives<T: Serialize + DeserializeOwned>(encoding: Encoding, value: T) -> bool {
        let Ok(bytes) = encoding.encode(&value) else { return false };
        let [first, second] = [(); 2].map(|()| check_arrival(encoding, &value, &bytes));
        assert_eq!(first, second);
        first.is_ok()
    }

    #[test]
    fn a_harmless_value_does_not_vouch_for_other_values_of_its_type() {
        assert!(arrives(Encoding::Compact, None::<Value>));
        assert!(!arrives(Encoding::Compact, Some(json!(1))));
        assert!(arrives(Encoding::Compact, vec![None::<Value>; 3]));
        assert!(!arrives(Encoding::Compact, vec![None, None, Some(json!(1)), None]));
        assert!(arrives(Encoding::Compact, 1u64));
        assert!(!arrives(Encoding::Compact, json!(1u64)));
        assert!(arrives(Encoding::SelfDescribing, json!(1u64)));
        assert!(!arrives(Encoding::Compact, json!(1u64)));
    }

    #[test]
    fn fields_that_the_receiver_ignores_are_harmless_at_the_end_only() {
        #[derive(Serialize, Deserialize)]
        struct Last {
            kept: u32,
            #[serde(skip_deserializing)]
            ignored: u32,
        }
        #[derive(Serialize, Deserialize)]
        struct First {
            #[serde(skip_deserializing)]
            ignored: u32,
            kept: u32,
        }
        assert!(arrives(Encoding::Compact, Last { kept: 1, ignored: 2 }));
        assert!(!arrives(Encoding::Compact, First { ignored: 2, kept: 1 }));
    }

    #[test]
    fn the_order_of_a_hash_map_does_not_matter() {
        let map: HashMap<u32, Option<u32>> = (0..100).map(|key| (key, (key % 3 == 0).then_some(key))).collect();
        assert!(arrives(Encoding::Compact, map.clone()));
        assert!(arrives(Encoding::SelfDescribing, map));
    }

    #[test]
    fn cbor_cannot_tell_a_wrapped_null_from_none() {
        assert!(arrives(Encoding::SelfDescribing, Some(Some(1))));
        assert!(!arrives(Encoding::SelfDescribing, Some(None::<i32>)));
        assert!(arrives(Encoding::Compact, Some(None::<i32>)));
    }

    #[test]
    fn values_of_one_shape_need_no_further_trials() {
        static DECODED: AtomicUsize = AtomicUsize::new(0);
        #[derive(Serialize)]
        struct Counted(Vec<String>);
        impl<'de> Deserialize<'de> for Counted {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                DECODED.fetch_add(1, Ordering::Relaxed);
                Vec::deserialize(from).map(Counted)
            }
        }
        for length in 1..100 {
            assert!(arrives(Encoding::Compact, Counted(vec!["x".repeat(length); length])));
        }
        assert!(DECODED.load(Ordering::Relaxed) < 10, "other tests may replace the shape, but rarely");
    }
}
