//! A field or a variant that the reader does not read is refused wherever it hides. Any other change is a migration, and a
//! type opens its own values.

use super::values;
use super::versions::{Cards, or_default, read_as, refuses};
use nodewright::Encoding;
use nodewright::machine::{StateMachine, decode_whole, encode_whole};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cell::Cell;
use std::collections::{BTreeMap, HashSet};
use std::fmt::Debug;

thread_local! {
    static CLOCK: Cell<u64> = const { Cell::new(0) };
}

fn random() -> u64 {
    fastrand::u64(..)
}

values! {
    #[derive(Eq, Hash, PartialOrd, Ord)]
    enum New { Admin, Reader, Unknown }
    #[derive(Eq, Hash, PartialOrd, Ord)]
    enum Old { Reader, #[serde(other)] Unknown }
    #[derive(Eq, Hash, PartialOrd, Ord)]
    struct Full<T> { plan: T }
}

#[track_caller]
fn is_refused<B: Serialize + DeserializeOwned + Debug>(value: impl Serialize + DeserializeOwned, cause: &str) {
    let why = read_as::<B>(&value).expect_err("refused");
    assert!(why.contains(cause), "{why}");
}

#[test]
fn an_unknown_variant_is_found_in_compound_keys_and_in_shuffled_elements() {
    values! {
        #[derive(Eq, Hash)]
        #[serde(tag = "type")]
        enum Tagged<T> { Level { level: u8 }, Role { role: T } }
        #[derive(Eq, Hash)]
        #[serde(untagged)]
        enum Untagged<T> { Level(u8), Role { role: T } }
        #[derive(Eq, PartialOrd, Ord)]
        struct Longer { plan: u8, #[serde(default)] added: u8 }
    }
    let keyed = |roles: [New; 2]| BTreeMap::from(roles.map(|role| (("desk".to_string(), role), 5)));
    refuses::<BTreeMap<(String, Old), u8>>(keyed([New::Admin, New::Reader]), "Admin");
    refuses::<BTreeMap<(String, Old), u8>>(keyed([New::Admin, New::Unknown]), "Admin");
    assert!(read_as::<BTreeMap<(String, Old), u8>>(&keyed([New::Reader, New::Unknown])).is_ok());
    refuses::<BTreeMap<Full<Old>, u8>>(BTreeMap::from([(Full { plan: New::Admin }, 5)]), "Admin");
    refuses::<BTreeMap<Full<u8>, Old>>(BTreeMap::from([(Longer { plan: 1, added: 0 }, New::Admin)]), "Admin");
    // Each hash set has another order.
    for _ in 0..40 {
        refuses::<HashSet<Full<Option<Old>>>>(
            HashSet::from([Some(New::Admin), None].map(|plan| Full { plan })),
            "Admin",
        );
        let tagged = HashSet::from([Tagged::Role { role: New::Admin }, Tagged::Level { level: 2 }]);
        refuses::<HashSet<Tagged<Old>>>(tagged, "Admin");
        let untagged = HashSet::from([Untagged::Role { role: New::Admin }, Untagged::Level(2)]);
        refuses::<HashSet<Untagged<Old>>>(untagged, "Admin");
    }
}

#[test]
fn an_unread_part_is_found_beside_a_random_default_and_an_unknown_code_is_migrated() {
    fn known_code<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
        i64::deserialize(from).map(|code| if [200, 202].contains(&code) { code } else { 0 })
    }
    fn known_only<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<u8, u8>, D::Error> {
        let all = BTreeMap::<u8, serde_json::Value>::deserialize(from)?.into_iter();
        Ok(all.filter_map(|(key, value)| Some((key, serde_json::from_value(value).ok()?))).collect())
    }
    values! {
        #[derive(Eq, PartialOrd, Ord)]
        struct Code(#[serde(deserialize_with = "known_code")] i64);
        struct Filter(#[serde(deserialize_with = "known_only")] BTreeMap<u8, u8>);
        struct Unread { #[serde(skip_deserializing)] plan: u64, #[serde(default = "random")] id: u64 }
        struct Root(#[serde(deserialize_with = "or_default")] Option<u8>);
    }
    for plan in [201, -1, 70_000] {
        assert_eq!(read_as(&Full { plan }), Ok(Full { plan: Code(0) }));
    }
    assert_eq!(read_as(&BTreeMap::from([(200, 1), (201, 2)])), Ok(BTreeMap::from([(Code(200), 1), (Code(0), 2)])));
    is_refused::<Filter>(BTreeMap::from([(1, 1), (2, 300)]), "an entry");
    refuses::<Unread>(Full { plan: 500 }, "plan");
    is_refused::<Root>(New::Admin, "replace the value");
}

#[test]
fn a_number_keeps_its_value_in_the_buffer_of_serde() {
    values! {
        #[serde(untagged)]
        enum Float { Number(f64), Text(String) }
    }
    assert_eq!(read_as(&Full { plan: 1u64 << 53 }), Ok(Full { plan: Float::Number(2f64.powi(53)) }));
}

#[test]
fn the_alias_of_one_type_does_not_answer_for_another() {
    values! {
        struct Both { id: u8, plan: u8 }
        struct Renamed { id: u8, #[serde(alias = "plan")] tier: u8 }
        struct Short { id: u8 }
    }
    refuses::<(Renamed, Short)>((Both { id: 1, plan: 5 }, Both { id: 1, plan: 5 }), "plan");
}

#[test]
fn a_type_opens_its_own_value_at_a_later_time() {
    fn unexpired<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, u64>, D::Error> {
        Ok(BTreeMap::deserialize(from)?.into_iter().filter(|(_, end)| *end >= CLOCK.get()).collect())
    }
    fn recent<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<(String, u64)>, D::Error> {
        Ok(Vec::deserialize(from)?.into_iter().filter(|(_, end)| *end >= CLOCK.get()).collect())
    }
    fn now<S: Serializer>(_: &str, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&format!("second {:04}", CLOCK.get()))
    }
    values! {
        struct Sessions {
            #[serde(deserialize_with = "unexpired")] by_name: BTreeMap<String, u64>,
            #[serde(deserialize_with = "recent")] in_order: Vec<(String, u64)>,
            #[serde(serialize_with = "now")] saved: String,
        }
    }
    let in_order = Vec::from_iter((0..2000).map(|end| (format!("user {end}"), end)));
    let sessions = Sessions { by_name: in_order.iter().cloned().collect(), in_order, saved: String::new() };
    let stored = [encode_whole(&sessions).unwrap(), Encoding::SelfDescribing.to_bytes(&sessions).unwrap()];
    for (time, bytes) in [1, 1500, 2000].into_iter().flat_map(|time| stored.iter().map(move |bytes| (time, bytes))) {
        CLOCK.set(time);
        let left = decode_whole::<Sessions>(bytes).map(|it| [it.by_name.len() as u64, it.in_order.len() as u64]);
        assert_eq!(left, Ok([2000 - time; 2]));
    }
}

#[test]
fn versions_limits_units_and_keys_can_be_migrated() {
    fn second<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
        u32::deserialize(from).map(|_| 2)
    }
    fn percent<'de, D: Deserializer<'de>>(from: D) -> Result<u8, D::Error> {
        u8::deserialize(from).map(|share| share.min(100))
    }
    fn minutes<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
        u32::deserialize(from).map(|seconds| seconds / 60)
    }
    fn lower<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, u32>, D::Error> {
        Ok(BTreeMap::<String, u32>::deserialize(from)?.into_iter().map(|(key, it)| (key.to_lowercase(), it)).collect())
    }
    values! {
        struct Before { version: u32, share: u8, time: u32, keys: BTreeMap<String, u32> }
        struct After {
            #[serde(deserialize_with = "second")] version: u32,
            #[serde(deserialize_with = "percent")] share: u8,
            #[serde(deserialize_with = "minutes")] time: u32,
            #[serde(deserialize_with = "lower")] keys: BTreeMap<String, u32>,
        }
    }
    let keys = |prefix| (0..1100).map(|number| (format!("{prefix}{number}"), number)).collect();
    for time in [30, 120] {
        let after = After { version: 2, share: 100, time: time / 60, keys: keys("a") };
        assert_eq!(read_as(&Before { version: 1, share: 150, time, keys: keys("A") }), Ok(after));
    }
}

#[test]
fn clearing_flags_and_rounding_are_migrations() {
    fn known<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
        u32::deserialize(from).map(|flags| flags & 3)
    }
    fn blocks<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
        u32::deserialize(from).map(|bytes| (bytes & !3).min(1 << 20))
    }
    values! {
        #[derive(Eq, Hash)]
        struct Flags { #[serde(deserialize_with = "known")] plan: u32 }
        struct Blocks { #[serde(deserialize_with = "blocks")] plan: u32 }
    }
    for plan in [4, 5, 10, 0x10_0001, 3 << 20] {
        assert_eq!(read_as(&Full { plan }), Ok(Flags { plan: plan & 3 }));
    }
    for _ in 0..20 {
        let set = HashSet::<_>::from_iter((0..40).map(|id| (id, Flags { plan: id % 4 })));
        assert_eq!(read_as(&set).as_ref(), Ok(&set));
    }
    for (plan, wanted) in [(3, 0), (10, 8), (3 << 20, 1 << 20)] {
        assert_eq!(read_as(&Full { plan }), Ok(Blocks { plan: wanted }));
    }
}

#[test]
fn the_order_of_a_hash_set_neither_hides_a_field_nor_looks_like_a_fallback() {
    fn code<'de, D: Deserializer<'de>>(from: D) -> Result<u8, D::Error> {
        u8::deserialize(from).map(|code| if code < 3 { code } else { 255 })
    }
    values! {
        #[derive(Eq, Hash)]
        enum Before { User { id: u8 }, Group { id: u8, locked: bool }, Code(u8, #[serde(deserialize_with = "code")] u8) }
        #[derive(Eq, Hash)]
        enum After { User { id: u8, #[serde(default)] locked: bool }, Group { id: u8, locked: bool }, Code(u8, u8) }
    }
    let set = |locked, unknown| {
        let three = |id| {
            [
                After::User { id, locked },
                After::Group { id, locked: true },
                After::Code(id, [1, 2, unknown][id as usize % 3]),
            ]
        };
        HashSet::<_>::from_iter((10..16).flat_map(three))
    };
    for _ in 0..30 {
        let before = read_as::<HashSet<Before>>(&set(false, 255)).unwrap();
        assert_eq!(read_as(&before), Ok(set(false, 255)));
        refuses::<HashSet<Before>>(set(true, 255), "locked");
        assert_eq!(read_as(&set(false, 7)), Ok(before));
        let pair = [After::User { id: 1, locked: true }, After::Group { id: 2, locked: true }];
        refuses::<HashSet<Before>>(HashSet::from(pair), "locked");
    }
}

#[test]
fn a_name_that_one_part_reads_does_not_pass_in_another() {
    values! {
        struct User { id: u8 }
        struct Locked { id: u8, #[serde(default)] locked: bool }
        struct Closed { id: u8, #[serde(alias = "locked")] closed: bool }
        struct Shut { id: u8, #[serde(alias = "closed")] locked: bool }
        #[derive(Eq, PartialOrd, Ord)]
        struct Key { plan: u8, #[serde(default)] region: Option<u8> }
        struct Named<A, B> { owner: A, team: B }
        struct Renamed<A, B> { #[serde(alias = "owner")] user: A, #[serde(alias = "team")] group: B }
        #[serde(tag = "type")]
        struct Tagged { id: u8 }
    }
    let (locked, key) = (|id| Locked { id, locked: true }, Key { plan: 1, region: None });
    refuses::<BTreeMap<Full<u8>, (Locked, User)>>(BTreeMap::from([(key, (locked(1), locked(2)))]), "locked");
    refuses::<Renamed<User, Locked>>(Named { owner: locked(1), team: locked(2) }, "locked");
    refuses::<Renamed<New, Old>>(Named { owner: New::Admin, team: New::Admin }, "Admin");
    refuses::<(User, Shut)>((locked(1), Closed { id: 1, closed: true }), "locked");
    assert!(read_as::<BTreeMap<Key, Tagged>>(&BTreeMap::from([(Full { plan: 1 }, Tagged { id: 1 })])).is_ok());
}

#[test]
fn a_converted_element_does_not_hide_an_unread_one() {
    fn currency<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
        or_default(from).map(|code: String| code.to_uppercase())
    }
    values! {
        struct Known { #[serde(deserialize_with = "currency")] plan: String }
    }
    let list = |codes: [serde_json::Value; 2]| codes.map(|plan| Full { plan }).to_vec();
    assert!(read_as::<Vec<Known>>(&list(["eur".into(), "Eur".into()])).is_ok());
    refuses::<Vec<Known>>(list(["eur".into(), 978.into()]), "plan");
    refuses::<Vec<Known>>(list([978.into(), "eur".into()]), "plan");
}

#[test]
fn a_migration_can_discard_a_text_that_it_has_read() {
    values! {
        struct Before { plan: u8, note: String }
        struct After { plan: u8, #[serde(default, skip_serializing, deserialize_with = "discard")] note: () }
        #[serde(tag = "type")]
        enum Tagged<T> { Card(T) }
    }
    fn discard<'de, D: Deserializer<'de>>(from: D) -> Result<(), D::Error> {
        String::deserialize(from).map(drop)
    }
    let (before, after) = (Before { plan: 1, note: "paid".into() }, After { plan: 1, note: () });
    assert_eq!(read_as(&before), Ok(after.clone()));
    assert_eq!(read_as(&Tagged::Card(before)), Ok(Tagged::Card(after)));
}

#[test]
fn a_field_with_a_fresh_nonce_lets_an_older_type_drop_defaults() {
    fn nonce<S: Serializer>(_: &u64, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(random())
    }
    values! {
        struct Noted { #[serde(serialize_with = "nonce")] plan: u64, note: Option<u8> }
    }
    assert!(read_as::<Full<u64>>(&Noted { plan: 1, note: None }).is_ok());
    refuses::<Full<u64>>(Noted { plan: 1, note: Some(0) }, "note");
}

#[test]
fn a_dropped_field_is_found_behind_more_places_than_there_are_trials() {
    values! {
        struct Locked { id: u8, #[serde(default)] locked: bool }
        struct Closed { id: u8, #[serde(alias = "locked")] closed: bool }
        struct User { id: u8 }
        #[derive(Eq, PartialOrd, Ord)]
        struct Key { plan: u8, #[serde(default)] region: Option<u8> }
    }
    type Four<T> = [T; 4];
    // The changed key leaves its value without a partner, and the renamed fields use up the trials.
    type Stored<K, A, B> = BTreeMap<K, (Four<Four<Four<Four<A>>>>, Vec<B>)>;
    let stored = |locked: bool| -> Stored<Key, Locked, Locked> {
        fn four<T: Clone>(one: T) -> Four<T> {
            std::array::from_fn(|_| one.clone())
        }
        let renamed = four(four(four(four(Locked { id: 1, locked: true }))));
        BTreeMap::from([(Key { plan: 1, region: None }, (renamed, vec![Locked { id: 2, locked }]))])
    };
    assert!(read_as::<Stored<Full<u8>, Closed, User>>(&stored(false)).is_ok());
    refuses::<Stored<Full<u8>, Closed, User>>(stored(true), "locked");
}

#[test]
fn a_default_that_depends_on_another_field_is_tried_in_each_value() {
    values! {
        struct Before { total: u64 }
        struct Stored { total: u64, left: Option<u64>, note: Option<String> }
        #[serde(from = "Stored")]
        struct Card { total: u64, left: u64, note: Option<String> }
        struct WithoutNote { total: u64, left: u64 }
    }
    impl From<Stored> for Card {
        fn from(Stored { total, left, note }: Stored) -> Card {
            Card { total, left: left.unwrap_or(total), note }
        }
    }
    let spent = |total| Card { total, left: 0, note: None };
    for _ in 0..2 {
        assert_eq!(read_as(&spent(0)), Ok(Before { total: 0 }));
        refuses::<Before>(spent(100), "left");
        assert_eq!(read_as(&spent(100)), Ok(WithoutNote { total: 100, left: 0 }));
    }
    refuses::<Vec<Before>>(vec![spent(0), spent(100)], "left");
    for total in [0, 100] {
        let mut snapshot = Vec::new();
        Cards(vec![spent(0), spent(total)]).snapshot(&mut snapshot).unwrap();
        assert_eq!(Cards::<Before>::restore(&mut &snapshot[..]).is_ok(), total == 0);
    }
}

#[test]
fn a_default_is_also_tried_beside_the_empty_fields_that_an_older_type_knows() {
    values! {
        struct Second { total: u64, paid: u64 }
        #[serde(untagged)]
        enum Stored { Third { total: u64, paid: u64, due: u64 }, Second(Second), First { total: u64 } }
        #[serde(from = "Stored")]
        struct Bill { total: u64, paid: u64, due: u64 }
    }
    impl From<Stored> for Bill {
        fn from(stored: Stored) -> Bill {
            match stored {
                Stored::Third { total, paid, due } => Bill { total, paid, due },
                Stored::Second(Second { total, paid }) => Bill { total, paid, due: total.saturating_sub(paid) },
                Stored::First { total } => Bill { total, paid: 0, due: 0 },
            }
        }
    }
    let waived = |total| Bill { total, paid: 0, due: 0 };
    assert!(read_as::<Vec<Second>>(&vec![waived(0)]).is_ok());
    refuses::<Vec<Second>>(vec![waived(0), waived(100)], "due");
}

#[test]
fn a_field_that_is_only_written_is_no_loss_when_its_name_gets_rarer() {
    fn due<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Event>, D::Error> {
        Ok(Vec::<Event>::deserialize(from)?.into_iter().filter(|event| event.id > 5).collect())
    }
    values! {
        #[serde(tag = "type")]
        struct Event { id: u8 }
        struct Read { price: u8 }
        #[serde(from = "Read")]
        struct Line { price: u8, total: u8 }
        struct After { event: Event, line: Line, r#type: Option<u8>, total: Option<u8> }
        struct Before { event: Event, line: Line }
        struct Pruned { #[serde(deserialize_with = "due")] plan: Vec<Event> }
    }
    impl From<Read> for Line {
        fn from(Read { price }: Read) -> Line {
            Line { price, total: 2 * price }
        }
    }
    let after = |total| After { event: Event { id: 1 }, line: Line { price: 2, total: 4 }, r#type: None, total };
    assert!(read_as::<Before>(&after(None)).is_ok());
    refuses::<Before>(after(Some(4)), "total");
    for left in [Vec::new(), vec![Event { id: 9 }]] {
        let plan = [&[Event { id: 1 }], &left[..]].concat();
        assert_eq!(read_as(&Full { plan }), Ok(Pruned { plan: left }));
    }
}

#[test]
fn an_unknown_variant_with_empty_content_is_no_empty_field() {
    values! {
        enum Rule { Limit(u8), Only(Vec<u8>), Closed {} }
        struct Stored { rule: Rule }
        #[derive(Default)]
        enum Known { #[default] Everyone, #[serde(alias = "Limit")] AtMost(u8) }
        struct Lenient { #[serde(deserialize_with = "or_default")] rule: Known }
        struct Unread { #[serde(skip_deserializing)] rule: Known }
    }
    refuses::<Lenient>(Stored { rule: Rule::Only(Vec::new()) }, "Only");
    refuses::<Lenient>(Stored { rule: Rule::Closed {} }, "Closed");
    refuses::<Unread>(Stored { rule: Rule::Limit(0) }, "Limit");
    assert_eq!(read_as(&Stored { rule: Rule::Limit(0) }), Ok(Lenient { rule: Known::AtMost(0) }));
}

#[test]
fn a_variant_that_takes_anything_does_not_swallow_one_with_empty_content() {
    values! {
        enum Order { Pay(u8), Limit(u8), Pause { #[serde(skip_serializing_if = "Option::is_none")] until: Option<u8> } }
        enum Known { Pay(u8), #[serde(untagged)] Unknown {} }
    }
    refuses::<Known>(Order::Limit(0), "Limit");
    refuses::<Vec<Known>>(vec![Order::Pay(1), Order::Pause { until: None }], "Pause");
    assert_eq!(read_as(&Order::Pay(0)), Ok(Known::Pay(0)));
}

#[test]
fn a_struct_that_is_written_as_a_map_keeps_a_filled_zero() {
    #[derive(Deserialize, Debug)]
    struct ByHand {
        limit: Option<u8>,
    }
    impl Serialize for ByHand {
        fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
            use serde::ser::SerializeMap;
            let mut map = to.serialize_map(Some(2))?;
            map.serialize_entry("id", &1)?;
            map.serialize_entry("limit", &self.limit)?;
            map.end()
        }
    }
    values! {
        struct Before { id: u8 }
    }
    refuses::<Before>(ByHand { limit: Some(0) }, "limit");
    assert_eq!(read_as(&ByHand { limit: None }), Ok(Before { id: 1 }));
}
