//! Seeded values of many serde types, each with the encodings that can carry it.

use super::values;
use fastrand::Rng;
use nodewright::machine::{decode_whole, encode_whole, fingerprint};
use nodewright::{Bytes, Encoding};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

values! {
    pub enum Sample {
        Nothing,
        Unsigned(u8, u16, u32, u64),
        Signed(i8, i16, i32, i64),
        Wide(u128, i128),
        Float(Option<Float>, f32),
        Texts { letter: char, text: String, shared: Cow<'static, str>, a_field_with_a_very_long_name: Option<bool> },
        Bytes(Vec<u8>, Bytes, [u8; 3], VecDeque<u8>),
        Standard(Duration, IpAddr, Result<(), String>),
        Hashed(HashMap<String, HashSet<u8>>, BTreeMap<i8, u8>),
        Listed(Listed),
        Cached { kept: u8, #[serde(skip)] cache: Cache },
        Nested(Option<Option<u8>>, Option<()>),
        Json(Option<Value>),
        Order(Order),
        Refund(Refund),
        Tagged(Tagged),
        Flat(Flat),
        Sparse { #[serde(default = "five", skip_serializing_if = "is_zero")] tries: u8 },
        Unread { #[serde(skip_deserializing)] total: u8 },
        Sorted(#[serde(deserialize_with = "sorted")] Vec<u16>),
        Many(Vec<Sample>),
    }
    #[allow(dead_code)]
    pub enum Order { Look, #[serde(skip)] Draft, Charge(u64), Refund(u64) }
    #[serde(untagged)]
    pub enum Refund { Whole { order: u8 }, Part { order: u8, cents: u8 }, Small(u8), Large(u64) }
    #[serde(tag = "type")]
    pub enum Tagged { Point { x: u8, y: Option<u8> } }
    pub struct Flat { pub id: u8, #[serde(flatten)] pub more: BTreeMap<String, u8> }
    #[serde(from = "Wire", into = "Wire")]
    pub struct Listed(HashSet<u8>);
    struct Wire { items: Vec<u8> }
}

#[derive(Serialize, Deserialize, Clone, Debug)]
pub struct Float(f64);

impl PartialEq for Float {
    fn eq(&self, other: &Self) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

#[derive(Clone, Default, Debug)]
pub struct Cache(#[allow(dead_code)] u8);

impl PartialEq for Cache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl From<Wire> for Listed {
    fn from(wire: Wire) -> Self {
        Listed(wire.items.into_iter().collect())
    }
}

impl From<Listed> for Wire {
    fn from(listed: Listed) -> Self {
        Wire { items: listed.0.into_iter().collect() }
    }
}

pub fn five() -> u8 {
    5
}

fn is_zero(number: &u8) -> bool {
    *number == 0
}

fn sorted<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u16>, D::Error> {
    BTreeSet::deserialize(from).map(Vec::from_iter)
}

impl Sample {
    /// Returns one value of each variant.
    pub fn each(seed: u64) -> Vec<Sample> {
        let rng = &mut Rng::with_seed(seed);
        let (wide, [a, b, c]) = (rng.u128(..) >> rng.u32(..128), [(); 3].map(|()| rng.u8(..3)));
        let number = rng.u64(..) >> rng.u32(..64);
        let bytes: Vec<u8> = (0..usize::from(a) * rng.usize(..200)).map(|_| rng.u8(..)).collect();
        let text: String = (0..b * 9).map(|_| rng.char(..)).collect();
        let set = || bytes.iter().take(9).copied().collect::<HashSet<_>>();
        let floats = [0.0, -0.0, f64::NAN, f64::INFINITY, f64::MAX, rng.f64()];
        let refunds =
            [Refund::Whole { order: a }, Refund::Part { order: a, cents: b }, Refund::Large(u64::from(c) * 200)];
        let mut all = vec![
            Sample::Nothing,
            Sample::Unsigned(number as u8, number as u16, number as u32, number),
            Sample::Signed(number as i8, number as i16, number as i32, !number as i64),
            Sample::Wide(wide, !wide as i128),
            Sample::Float(rng.choice(floats).map(Float), rng.f32()),
            Sample::Texts {
                letter: rng.char(..),
                text: text.clone(),
                shared: "borrowed".into(),
                a_field_with_a_very_long_name: (a > 0).then_some(b > 0),
            },
            Sample::Bytes(bytes.clone(), bytes.clone().into(), [a, b, c], bytes.clone().into()),
            Sample::Standard(
                Duration::from_nanos(number),
                [10, a, b, c].into(),
                if a > 0 { Err(text) } else { Ok(()) },
            ),
            Sample::Hashed((0..b * 3).map(|key| (key.to_string(), set())).collect(), [(-1, a), (1, b)].into()),
            Sample::Listed(Listed(set())),
            Sample::Cached { kept: a, cache: Cache(7) },
            Sample::Nested((a > 0).then_some((b > 0).then_some(c)), (c == 0).then_some(())),
            Sample::Json(rng.choice([json!(null), json!(number), json!({"a": [0, -1, 0.5, null], "b": 0})])),
            Sample::Order([Order::Look, Order::Charge(number), Order::Refund(number)][usize::from(c)].clone()),
            Sample::Refund(refunds[rng.usize(..3)].clone()),
            Sample::Tagged(Tagged::Point { x: a, y: b.checked_sub(1) }),
            Sample::Flat(Flat { id: a, more: [(if c == 0 { "id" } else { "other" }.into(), b)].into() }),
            Sample::Sparse { tries: a },
            Sample::Unread { total: b },
            Sample::Sorted(vec![a.into(), c.into()]),
        ];
        all.push(Sample::Many((0..3).map(|_| all[rng.usize(..all.len())].clone()).collect()));
        all
    }

    /// Returns whether the plain library of the encoding gives an equal value back.
    pub fn fits(&self, encoding: Encoding) -> bool {
        let copy = self.plain_bytes(encoding).and_then(|bytes| match encoding {
            Encoding::Compact => postcard::from_bytes::<Sample>(&bytes).ok(),
            _ => ciborium::from_reader(&bytes[..]).ok(),
        });
        copy.as_ref() == Some(self)
    }

    pub fn has(&self, test: fn(&Sample) -> bool) -> bool {
        test(self) || matches!(self, Sample::Many(all) if all.iter().any(test))
    }

    fn plain_bytes(&self, encoding: Encoding) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        match encoding {
            Encoding::Compact => postcard::to_vec(self).ok(),
            _ => ciborium::into_writer(self, &mut bytes).ok().map(|()| bytes),
        }
    }
}

#[test]
#[ignore = "slow"]
fn exactly_the_values_that_would_change_are_refused_and_the_others_keep_their_bytes() {
    for sample in (0..300).flat_map(Sample::each) {
        for encoding in [Encoding::Compact, Encoding::SelfDescribing] {
            let expected = sample.plain_bytes(encoding).filter(|_| sample.fits(encoding));
            assert_eq!(encoding.to_bytes(&sample).ok(), expected, "{encoding:?}: {sample:?}");
        }
        let stored = encode_whole(&sample);
        assert_eq!(stored.is_ok(), sample.fits(Encoding::SelfDescribing), "{sample:?}: {stored:?}");
        if let Ok(bytes) = stored {
            assert_eq!(decode_whole::<Sample>(&bytes).as_ref(), Ok(&sample));
        }
    }
}

#[test]
fn tags_of_cbor_keep_their_bytes() {
    use ciborium::tag::Captured;
    let bytes = Encoding::SelfDescribing.to_bytes(&(Captured(Some(1), 7u8), Captured(None, 8u8)));
    assert_eq!(bytes, Ok(vec![0x82, 0xc1, 7, 8]));
}

#[test]
fn a_refusal_names_the_place() {
    let why = |encoding: Encoding, sample| encoding.to_bytes(&sample).expect_err("refused").to_string();
    assert!(why(Encoding::Compact, Sample::Order(Order::Charge(100))).contains("`Charge`"));
    assert!(why(Encoding::SelfDescribing, Sample::Refund(Refund::Part { order: 1, cents: 0 })).contains("`cents`"));
    assert!(why(Encoding::SelfDescribing, Sample::Sparse { tries: 0 }).contains("`tries`"));
    assert!(why(Encoding::SelfDescribing, Sample::Nested(Some(None), None)).contains("`Some(None)`"));
}

#[test]
fn untagged_variants_with_equal_content_differ_but_two_forms_of_one_value_do_not() {
    values! { #[serde(untagged)] enum Twins { Charge(u64), Refund(u64) } }
    assert!(Encoding::SelfDescribing.to_bytes(&Twins::Charge(1)).is_ok());
    assert!(Encoding::SelfDescribing.to_bytes(&Twins::Refund(1)).is_err());
    assert!(Encoding::SelfDescribing.to_bytes(&Cow::Borrowed(&Twins::Charge(1))).is_ok());
}

#[test]
fn fingerprints_are_equal_exactly_for_equal_values() {
    let mut seen = BTreeMap::new();
    let pairs = (0..300).flat_map(|seed| Sample::each(seed).into_iter().zip(Sample::each(seed)));
    // A set that poses as a `Vec` has no fixed hash. No encoding carries two fields with one name.
    for (sample, twin) in pairs.filter(|(it, _)| {
        !it.has(|it| {
            matches!(it, Sample::Listed(_)) || matches!(it, Sample::Flat(flat) if flat.more.contains_key("id"))
        })
    }) {
        let hash = fingerprint(&sample).unwrap();
        assert_eq!(Ok(hash), fingerprint(&twin), "{sample:?}");
        assert_eq!(*seen.entry(hash).or_insert(twin), sample);
    }
    let alike =
        json!([1000, 59395, 0, null, false, "", [], {}, [1, 2], [2, 1], [[1], 2], {"a": 1, "b": 2}, {"a": 2, "b": 1}]);
    let hashes: BTreeSet<_> = alike.as_array().unwrap().iter().map(|it| fingerprint(it).unwrap()).collect();
    assert_eq!(hashes.len(), 13);
}

/// Actors store fingerprints.
#[test]
fn fingerprints_never_change() {
    let lists = (vec![7u8; 45], HashSet::from([1, 2]), vec![Order::Look, Order::Charge(3)], Bytes::from("b"));
    let leaves = (u128::MAX, -1, Float(0.5), 'c', true, Some(()), None::<u8>);
    assert_eq!(fingerprint(&(lists, leaves, json!({"a": "b"}), Duration::from_secs(1))), Ok(1364046396579501461));
}
