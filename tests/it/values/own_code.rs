//! Types with their own serde code, whose values arrive whole although they do not look the same.

use super::values;
use nodewright::Encoding;
use nodewright::documents::Document;
use nodewright::machine::{decode_whole, encode_whole, fingerprint};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicU64, Ordering};

#[track_caller]
fn arrives<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(value: T) {
    for encoding in [Encoding::Compact, Encoding::SelfDescribing] {
        assert_eq!(encoding.from_bytes::<T>(&encoding.to_bytes(&value).expect("encoded")).expect("decoded"), value);
    }
    assert_eq!(decode_whole::<T>(&encode_whole(&value).expect("encoded")).expect("decoded"), value);
}

#[test]
fn a_field_with_a_fresh_nonce_arrives_and_hides_no_other_change() {
    fn seal<S: Serializer>(secret: &u64, to: S) -> Result<S::Ok, S::Error> {
        static NONCE: AtomicU64 = AtomicU64::new(0);
        let mut rng = fastrand::Rng::with_seed(NONCE.fetch_add(1, Ordering::Relaxed));
        let nonce = rng.u64(..);
        (nonce.to_le_bytes(), secret ^ nonce).serialize(to)
    }
    fn unseal<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        <([u8; 8], u64)>::deserialize(from).map(|(nonce, sealed)| u64::from_le_bytes(nonce) ^ sealed)
    }
    values! {
        struct Secret(#[serde(serialize_with = "seal", deserialize_with = "unseal")] u64);
        struct Card { number: Secret, #[serde(skip_deserializing)] limit: u8 }
        struct Flat { #[serde(flatten)] card: Card }
    }
    for number in 0..50 {
        arrives((0..=number % 4).map(|key| (key, Secret(number))).collect::<HashMap<_, _>>());
        let card = Card { number: Secret(number), limit: (number % 2) as u8 };
        assert_eq!(encode_whole(&card).is_ok(), number % 2 == 0);
        assert_eq!(encode_whole(&Flat { card }).is_ok(), number % 2 == 0);
        assert!(encode_whole(&(Secret(number), Some(()))).is_err());
    }
}

#[test]
fn a_set_with_a_fixed_hasher_arrives_as_a_list() {
    type Set = HashSet<u32, BuildHasherDefault<DefaultHasher>>;
    fn borrowed<S: Serializer>(set: &Option<Set>, to: S) -> Result<S::Ok, S::Error> {
        set.as_ref().map(Vec::from_iter).serialize(to)
    }
    values! {
        #[serde(from = "Wire", into = "Wire")]
        struct Converted(Set);
        struct Wire { items: Vec<u32> }
        struct Borrowed(#[serde(serialize_with = "borrowed")] Option<Set>);
    }
    impl From<Wire> for Converted {
        fn from(wire: Wire) -> Self {
            Converted(wire.items.into_iter().collect())
        }
    }
    impl From<Converted> for Wire {
        fn from(set: Converted) -> Self {
            Wire { items: set.0.into_iter().collect() }
        }
    }
    for length in 0..30 {
        let mut set: Set = (0..100).collect();
        set.retain(|item| *item < length);
        arrives(Converted(set.clone()));
        arrives(Borrowed(Some(set)));
    }
}

#[test]
fn a_set_whose_elements_are_converted_has_one_fingerprint() {
    struct AsTexts<C>(C);
    impl<C: IntoIterator<Item = u32> + Clone> Serialize for AsTexts<C> {
        fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
            to.collect_seq(self.0.clone().into_iter().map(|item| item.to_string()))
        }
    }
    let of_set = || fingerprint(&AsTexts((0..40).collect::<HashSet<_>>()));
    assert_eq!(of_set(), of_set());
    assert_ne!(fingerprint(&AsTexts(vec![1, 2])), fingerprint(&AsTexts(vec![2, 1])));
}

#[test]
fn a_document_may_repeat_a_field_with_its_value() {
    values! { struct Order { items: Value, #[serde(flatten)] more: Value } }
    let fits = |items| Document::from_fields(&Order { items, more: json!({"items": [1, {"a": 2}]}) }).is_ok();
    assert!(fits(json!([1, {"a": 2}])));
    assert!(!fits(json!([1, {"a": 3}])) && !fits(json!([{"a": 2}, 1])));
}
