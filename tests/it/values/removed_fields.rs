//! A field that is removed or converted on purpose is no fallback.

use super::values;
use super::versions::{or_default, read_as, refuses};
use serde::{Deserialize, Deserializer};
use serde_json::json;

#[test]
fn a_float_can_be_removed_or_become_cents_but_no_f32() {
    fn cents<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
        Ok((f64::deserialize(from)? * 100.0).round() as i64)
    }
    values! {
        struct Cents { #[serde(deserialize_with = "cents")] price: i64 }
        struct Removed { #[serde(default, skip_serializing)] price: f64 }
        struct Narrow { #[serde(rename(serialize = "text"), serialize_with = "as_text")] price: f32 }
    }
    fn as_text<S: serde::Serializer>(price: &f32, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(price)
    }
    for cents in [1999, 19, -1, 10_000_001, 123_456_789] {
        let stored = json!({"price": cents as f64 / 100.0});
        assert_eq!(read_as(&stored), Ok(Cents { price: cents }));
        read_as::<Removed>(&stored).expect("the field is removed");
        assert!(read_as::<Narrow>(&stored).expect_err("rounded").contains("`f32`"));
    }
    for price in [1e300, -1e300, 1e-300] {
        assert!(read_as::<Narrow>(&json!({"price": price})).expect_err("rounded").contains("`f32`"));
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
