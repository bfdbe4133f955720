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
fn a_document_cannot_repeat_a_field_because_only_one_is_read_back() {
    values! { struct Order { items: Value, #[serde(flatten)] more: Value } }
    let fits = |items, more| Document::from_typed(&Order { items, more }).is_ok();
    assert!(fits(json!([1]), json!({"other": [1]})));
    assert!(!fits(json!([1]), json!({"items": [1]})) && !fits(json!([1]), json!({"items": [2]})));
}

#[test]
fn a_hash_set_arrives_inside_a_text() {
    fn as_json<S: Serializer>(set: &HashSet<u32>, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&json!(set))
    }
    fn from_json<'de, D: Deserializer<'de>>(from: D) -> Result<HashSet<u32>, D::Error> {
        serde_json::from_str(&String::deserialize(from)?).map_err(serde::de::Error::custom)
    }
    fn reversed<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
        Ok(String::deserialize(from)?.chars().rev().collect())
    }
    values! {
        struct Tags(#[serde(serialize_with = "as_json", deserialize_with = "from_json")] HashSet<u32>);
        struct Reversed(#[serde(deserialize_with = "reversed")] String);
    }
    for length in 0..12 {
        let tags = || Tags((0..length).collect());
        arrives((tags(), tags()));
        assert!(encode_whole(&(tags(), Reversed("12".into()))).is_err());
    }
    for count in [8, 20, 200] {
        let many = || Vec::from_iter((0..count).map(|_| Tags([1, 2].into())));
        arrives(many());
        assert!(encode_whole(&(many(), Reversed("12".into()))).is_err());
    }
    assert!(encode_whole(&["12", "21"].map(|text| Reversed(text.into()))).is_err());
}

#[test]
fn one_changed_letter_is_found_in_each_place_of_a_long_text() {
    fn lowered<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
        Ok(String::deserialize(from)?.to_lowercase())
    }
    values! { struct Lowered(#[serde(deserialize_with = "lowered")] String); }
    for at in 0..=300 {
        let text = Lowered((0..300).map(|place| if place == at { 'X' } else { '\0' }).collect());
        assert_eq!(Encoding::SelfDescribing.to_bytes(&text).is_ok(), at == 300);
    }
}

#[test]
fn a_typed_document_is_refused_exactly_if_a_read_would_change_it() {
    fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Option<u8>>, D::Error> {
        Option::deserialize(from).map(Some)
    }
    values! {
        #[serde(untagged)]
        enum Refund { Whole { order: u8 }, Part { order: u8, cents: u8 } }
        struct Plain { limit: Option<Option<u8>> }
        struct Edit {
            #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
            limit: Option<Option<u8>>,
        }
    }
    assert!(Document::from_typed(&Refund::Whole { order: 1 }).is_ok());
    assert!(Document::from_typed(&Refund::Part { order: 1, cents: 5 }).is_err());
    assert!(Document::from_typed(&Plain { limit: Some(None) }).is_err());
    let edit = Document::from_typed(&Edit { limit: Some(None) }).unwrap();
    assert_eq!(Document::from_typed(&edit).unwrap().to_string(), r#"{"limit":null}"#);
}
