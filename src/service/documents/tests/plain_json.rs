//! JSON has no special keys, and no result depends on the features of `serde_json`. Also run these tests with
//! `--features serde_json/raw_value,serde_json/preserve_order,serde_json/arbitrary_precision`.

use super::*;
use json::RAW_KEY;

fn foreign(text: &str) -> Value {
    text.parse().expect("JSON")
}

#[test]
fn special_keys_are_data() {
    for key in [RAW_KEY, "$serde_json::private::Number"] {
        for inner in [json!({key: "1"}), json!({key: "1", "z": 1}), json!({key: 1.5}), json!({key: "x", "z": 1})] {
            let value = json!({"_id": "a", "a": inner});
            let (text, mut it) = (value.to_string(), Machinery::with_people());
            let document = Document::parse(text.as_bytes()).expect("a document");
            assert_eq!((document.to_string(), document.value()), (text.clone(), value.clone()));
            assert_eq!(serde_json::from_str::<Document>(&text).expect("a document"), document);
            it.index(IndexSpec::over(["a"]));
            it.insert(value.clone()).expect("done");
            let page = it.find(filter(json!({"a": {"$eq": inner}})).into()).expect("a page");
            match page.documents[0].read::<Value>() {
                Ok(read) => assert_eq!(read, value),
                Err(error) => assert!(inner.get("z").is_none() && error.to_string().contains("would misread")),
            }
            assert!(patch(json!({"$inc": {"a": 1}})).apply(&value).is_err());
        }
    }
}

/// Each level of such a value had a fresh depth limit, so indexing it overflowed the stack of every replica.
#[test]
fn json_nested_in_strings_is_indexed_as_a_string() {
    let text = (0..150).fold("1".to_string(), |inner, _| {
        let inner = inner.replace('\\', r"\u005c").replace('"', r"\u0022");
        format!(r#"{}{{"{RAW_KEY}":"{inner}"}}{}"#, "[".repeat(120), "]".repeat(120))
    });
    let (mut it, value) = (Machinery::with_people(), json!({"_id": "a", "a": {"z": 1, RAW_KEY: text}}));
    it.index(IndexSpec::over(["a"]));
    it.insert(value.clone()).expect("done");
    let found = &it.restarted().find(Find::all()).expect("a page").documents[0];
    assert!(found.document.value() == value && found.read() == Ok(value));
}

#[test]
fn a_patch_that_c7e58cf_accepted_because_of_the_special_key_still_applies() {
    let fields = json!({"a": {RAW_KEY: "x", "z": 1}});
    for source in [json!({"$set": fields}), fields.clone()] {
        assert!(Patch::parse(&source).is_err(), "as with each other name that starts with '$'");
        let logged: Patch = postcard::from_bytes(&encoding::encoded(&source.to_string())).expect("a valid entry");
        assert_eq!(logged.apply(&json!({})).as_ref(), Ok(&fields));
    }
}

#[test]
fn the_order_of_fields_has_no_effect() {
    let (sorted, turned) = (foreign(r#"{"k":{"a":1,"b":2}}"#), foreign(r#"{"k":{"b":2,"a":1}}"#));
    assert_eq!(Document::new(&turned), Document::new(&sorted));
    assert_eq!([filter(turned.clone()).to_string(), patch(turned.clone()).to_string()], [r#"{"k":{"a":1,"b":2}}"#; 2]);
    assert!(filter(sorted.clone()).matches(&turned));
    let [turned, sorted] = [&turned, &sorted].map(query::lean::LeanValue::from);
    assert_eq!(query::order::encoded(turned.root()), query::order::encoded(sorted.root()));
}

#[test]
fn numbers_are_integers_of_64_bits_or_doubles() {
    let text = r#"{"n":[1.50,1E2,0.1000000000000000000001,18446744073709551615,18446744073709551616]}"#;
    let expected = json!({"n": [1.5, 100.0, 0.1, u64::MAX, u64::MAX as f64]}).to_string();
    for document in [Document::parse(text.as_bytes()), Document::new(&foreign(text))] {
        assert_eq!(document.expect("a document").to_string(), expected);
    }
    assert_eq!(patch(foreign(text)).to_string(), expected);
    assert!(Document::parse(br#"{"n":1e999}"#).is_err());
    for operator in ["$inc", "$mul"] {
        assert!(patch(json!({operator: {"n": 2}})).apply(&json!({"n": u64::MAX})).is_err());
    }
}
