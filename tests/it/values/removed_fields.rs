//! A field can be removed or converted on purpose, and a new name does not hide an unread one.

use super::values;
use super::versions::{or_default, read_as, refuses};
use serde::{Deserialize, Deserializer};
use serde_json::json;

#[test]
fn a_float_can_be_removed_or_become_cents() {
    fn cents<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
        Ok((f64::deserialize(from)? * 100.0).round() as i64)
    }
    values! {
        struct Cents { #[serde(deserialize_with = "cents")] price: i64 }
        struct Removed { #[serde(default, skip_serializing)] price: f64 }
    }
    for cents in [1999, 19, -1, 10_000_001, 123_456_789] {
        let stored = json!({"price": cents as f64 / 100.0});
        assert_eq!(read_as(&stored), Ok(Cents { price: cents }));
        read_as::<Removed>(&stored).expect("the field is removed");
    }
}

#[test]
fn a_removed_field_is_not_taken_for_a_new_or_renamed_one() {
    values! {
        #[derive(Default)]
        struct Place { town: String }
        struct Account {
            #[serde(default, skip_serializing)] fax: String,
            #[serde(default, skip_serializing)] floor: u32,
            #[serde(default, skip_serializing)] home: Place,
            #[serde(default)] mail: String,
            #[serde(default)] room: u32,
            #[serde(default)] office: Place,
        }
        #[serde(deny_unknown_fields)]
        struct Renamed { #[serde(default, skip_serializing)] fax: String, #[serde(alias = "name")] title: String }
        struct Lenient { #[serde(default, alias = "floor", deserialize_with = "or_default")] room: u8 }
    }
    let stored = json!({"fax": "0316 1234", "floor": 7, "home": {"town": "Graz"}});
    assert_eq!(read_as::<Account>(&stored).map(|it| (it.mail, it.room)), Ok((String::new(), 0)));
    let renamed = read_as::<Renamed>(&json!({"fax": "0316 1234", "name": "shop"}));
    assert_eq!(renamed.map(|it| it.title), Ok("shop".into()));
    refuses::<Lenient>(json!({"floor": 300}), "floor");
    refuses::<Account>(json!({"pager": "0316 1234"}), "pager");
}

#[test]
fn a_time_can_be_cut_to_seconds() {
    fn seconds<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        Ok(f64::deserialize(from)? as u64)
    }
    values! { struct Event { #[serde(deserialize_with = "seconds")] at: u64 } }
    for at in 1_798_966_200..1_798_966_500 {
        assert_eq!(read_as(&json!({"at": at as f64 + 0.25})), Ok(Event { at }));
    }
}

#[test]
fn a_renamed_field_is_not_taken_for_a_more_similar_one() {
    values! {
        struct First { #[serde(default)] a: u8, #[serde(default, alias = "code", deserialize_with = "or_default")] b: u8 }
        struct Second { #[serde(default, alias = "code", deserialize_with = "or_default")] a: u8, #[serde(default)] b: u8 }
        struct Price { #[serde(alias = "price")] amount: f32, #[serde(alias = "rate")] tax: f64 }
    }
    refuses::<First>(json!({"code": 300}), "code");
    refuses::<Second>(json!({"code": 300}), "code");
    assert_eq!(read_as(&json!({"code": 2})), Ok(First { a: 0, b: 2 }));
    assert_eq!(read_as(&json!({"price": 2.5, "rate": 0.19})), Ok(Price { amount: 2.5, tax: 0.19 }));
}

#[test]
fn a_field_can_be_written_under_its_alias() {
    values! {
        struct Aliased {
            #[serde(default, deserialize_with = "or_default", rename(serialize = "flags"), alias = "flags")] bits: u8,
        }
    }
    refuses::<Aliased>(json!({"bits": 300}), "bits");
    assert_eq!(read_as(&json!({"bits": 4})), Ok(Aliased { bits: 4 }));
}

#[test]
fn a_removed_field_may_have_an_alias_or_share_its_name_with_a_skipped_one() {
    values! {
        struct Line { #[serde(default, skip_serializing_if = "Option::is_none")] note: Option<String> }
        struct Order { #[serde(default, skip_serializing)] note: String, #[serde(default)] code: String, lines: Vec<Line> }
        struct Account { #[serde(default, skip_serializing, alias = "fax")] number: String, #[serde(default)] mail: String }
    }
    assert_eq!(read_as::<Order>(&json!({"note": "by rail", "lines": [{}]})).map(|it| it.code), Ok(String::new()));
    assert_eq!(read_as::<Account>(&json!({"fax": "0316 1234"})).map(|it| it.mail), Ok(String::new()));
}

#[test]
fn a_field_that_is_read_may_be_left_out_afterwards() {
    fn known<'de, D: Deserializer<'de>>(from: D) -> Result<u8, D::Error> {
        u8::deserialize(from).map(|bits| bits & 7)
    }
    fn limited<'de, D: Deserializer<'de>>(from: D) -> Result<u8, D::Error> {
        u8::deserialize(from).map(|volume| volume.min(100))
    }
    fn full() -> u8 {
        100
    }
    fn is<const USUAL: u8>(number: &u8) -> bool {
        *number == USUAL
    }
    values! {
        struct Flags { #[serde(default, alias = "old", deserialize_with = "known", skip_serializing_if = "is::<0>")] bits: u8 }
        struct Volume { #[serde(default = "full", deserialize_with = "limited", skip_serializing_if = "is::<100>")] level: u8 }
    }
    for stored in [json!({"bits": 8}), json!({"old": 8})] {
        assert_eq!(read_as(&stored), Ok(Flags { bits: 0 }));
    }
    assert_eq!(read_as(&json!({"level": 100})), Ok(Volume { level: 100 }));
}

#[test]
fn a_field_can_be_removed_inside_an_untagged_enum() {
    values! {
        #[serde(untagged)]
        enum OneOrMany<T> { One(T), Many(Vec<T>) }
        struct Account { id: u8, #[serde(default, skip_serializing)] fax: String, #[serde(default)] mail: String }
    }
    read_as::<OneOrMany<Account>>(&json!({"id": 1, "fax": "0316 1234"})).expect("the field is removed");
}

#[test]
fn expired_elements_can_go_whatever_they_hold_and_while_the_others_change() {
    fn alive<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Login>, D::Error> {
        Vec::deserialize(from).map(|all: Vec<Login>| all.into_iter().filter(|it| it.until > 1_800_000_000).collect())
    }
    values! {
        struct Login { user: String, until: u64, data: serde_json::Value, #[serde(default)] is_admin: bool }
        struct Logins(#[serde(deserialize_with = "alive")] Vec<Login>);
    }
    let gone = json!({"user": "a", "until": 1_700_000_000, "data": {"cart": 1}});
    let stays = json!({"user": "b", "until": 1_900_000_000, "data": {"cart": 2}});
    let rest = Login { user: "b".into(), until: 1_900_000_000, data: json!({"cart": 2}), is_admin: false };
    for stored in [json!([gone, stays]), json!([stays, gone]), json!([gone, rest])] {
        assert_eq!(read_as(&stored), Ok(Logins(vec![rest.clone()])));
    }
    assert_eq!(read_as(&vec![vec![gone.clone(); 7]; 7]), Ok(vec![Logins(Vec::new()); 7]));
    for until in [1_700_000_000, 1_900_000_000] {
        refuses::<Logins>(json!([gone, {"user": "b", "until": until, "data": 1, "role": "audit"}]), "role");
    }
}

#[test]
fn an_unknown_field_that_may_keep_an_element_alive_is_refused_also_behind_a_tag() {
    fn alive<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Entry>, D::Error> {
        Vec::deserialize(from)
            .map(|all: Vec<Entry>| all.into_iter().filter(|Entry::Note { until }| *until > 500).collect())
    }
    values! {
        #[serde(tag = "kind")]
        enum Entry { Note { until: u64 } }
        struct Entries(#[serde(deserialize_with = "alive")] Vec<Entry>);
    }
    assert_eq!(read_as(&json!([{"kind": "Note", "until": 1}])), Ok(Entries(Vec::new())));
    refuses::<Entries>(json!([{"kind": "Note", "until": 1, "pinned": true}]), "pinned");
}

#[test]
fn a_migration_may_keep_only_some_bits_in_another_field() {
    values! {
        struct Old { mode: u32 }
        #[serde(from = "Old")]
        struct New { may_run: bool }
    }
    impl From<Old> for New {
        fn from(old: Old) -> Self {
            New { may_run: old.mode & 0o111 != 0 }
        }
    }
    assert_eq!([0o644, 0o755].map(|mode| read_as(&Old { mode })), [false, true].map(|may_run| Ok(New { may_run })));
}

#[test]
fn fields_can_be_removed_from_records_that_begin_with_enums() {
    values! {
        enum Code { A, B, C, D, E, F, G, H, I, J, K, L, M, N, O, P }
        struct Line { kind: Code, #[serde(default, skip_serializing)] note: String, #[serde(default, skip_serializing)] weight: u32 }
        struct Order { class: Code, line: Line }
    }
    let order =
        |status, kind| json!({"class": status, "line": {"kind": kind, "note": format!("{status}{kind}"), "weight": 7}});
    let mut orders = Vec::from_iter(('A'..='P').flat_map(|status| ('A'..='P').map(move |kind| order(status, kind))));
    assert_eq!(read_as::<Vec<Order>>(&orders).map(|it| it.len()), Ok(256));
    orders[255]["line"]["price"] = 5.into();
    refuses::<Vec<Order>>(orders, "price");
}

#[test]
#[ignore = "slow"]
fn a_large_state_can_lose_a_field_and_gain_others_at_once() {
    values! {
        enum Status { A, B, C, D, E, F, G, H, I }
        struct Order {
            status: Status,
            #[serde(default, skip_serializing)] points: u32,
            #[serde(default)] discount: u32,
            coupon: Option<String>,
            #[serde(default)] is_gift: bool,
        }
        #[serde(untagged)]
        enum Untagged { Order(Order) }
    }
    let orders = Vec::from_iter(('A'..='I').map(|status| json!({"status": status, "points": 10})));
    let state = (orders, "x".repeat(2_200_000));
    assert_eq!(read_as::<(Vec<Order>, String)>(&state).map(|it| it.0.len()), Ok(9));
    assert_eq!(read_as::<(Vec<Untagged>, String)>(&state).map(|it| it.0.len()), Ok(9));
}
