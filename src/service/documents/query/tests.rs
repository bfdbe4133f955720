//! Example-based and property-based tests of the query language.

use super::*;
use proptest::prelude::*;
use serde_json::json;

/// Generates boundary values and random numbers.
fn number() -> impl Strategy<Value = Value> {
    let edges = vec![
        json!(0),
        json!(-0.0),
        json!(0.0),
        json!(1),
        json!(1.0),
        json!(-1),
        json!(0.5),
        json!(i64::MIN),
        json!(i64::MAX),
        json!(u64::MAX),
        json!(9_007_199_254_740_993u64),
        json!(9_007_199_254_740_992.0),
        json!(1e308),
        json!(-1e308),
        json!(f64::MIN_POSITIVE),
        json!(5e-324),
        json!(-5e-324),
        json!(18_446_744_073_709_551_616.0),
        json!(9_223_372_036_854_775_808.0),
        json!(-9_223_372_036_854_775_808.0),
        json!(1e-5),
        json!(255),
        json!(256),
    ];
    prop_oneof![
        prop::sample::select(edges),
        (-3i64..4).prop_map(|n| json!(n)),
        any::<i64>().prop_map(|n| json!(n)),
        any::<u64>().prop_map(|n| json!(n)),
        any::<f64>().prop_filter("finite", |n| n.is_finite()).prop_map(|n| json!(n)),
    ]
}

fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        prop::sample::select(vec![
            "",
            "a",
            "ab",
            "b",
            "\0",
            "a\0",
            "a\u{1}",
            "ä",
            "\\",
            "\"],",
            "\u{10ffff}",
            "\u{ffff}",
            "0"
        ])
        .prop_map(String::from),
        "[ab]{0,3}",
    ]
}

fn value() -> impl Strategy<Value = Value> {
    let leaf =
        prop_oneof![Just(Value::Null), any::<bool>().prop_map(Value::from), number(), text().prop_map(Value::from),];
    leaf.prop_recursive(3, 12, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::btree_map("[ab]{1,2}", inner, 0..4)
                .prop_map(|fields| Value::Object(fields.into_iter().collect())),
        ]
    })
}

fn document() -> impl Strategy<Value = Value> {
    (value(), value(), text(), any::<u8>()).prop_map(|(a, b, id, which)| {
        let mut document = json!({ "_id": id });
        if which & 1 > 0 {
            document["a"] = a;
        }
        if which & 2 > 0 {
            document["b"] = b;
        }
        document
    })
}

fn filter() -> impl Strategy<Value = Value> {
    let path = || prop::sample::select(vec!["a", "b", "a.b", "a.0", "_id", "b.a"]);
    let ordering = prop::sample::select(vec!["$eq", "$ne", "$gt", "$gte", "$lt", "$lte", "$contains", "$exact"]);
    let listing = prop::sample::select(vec!["$in", "$nin", "$all"]);
    let test = prop_oneof![
        (ordering, value()).prop_map(|(operator, operand)| json!({ operator: operand })),
        (listing, prop::collection::vec(value(), 0..4)).prop_map(|(operator, list)| json!({ operator: list })),
        any::<bool>().prop_map(|wanted| json!({ "$exists": wanted })),
        text().prop_map(|start| json!({ "$prefix": start })),
        (0u64..4).prop_map(|size| json!({ "$size": size })),
        (0u64..4).prop_map(|size| json!({ "$size": {"$gt": size} })),
        (value(), value()).prop_map(|(from, to)| json!({ "$gte": from, "$lt": to })),
        value().prop_map(|operand| json!({ "$not": {"$gt": operand} })),
        value().prop_map(|operand| json!({ "$eq": operand })),
    ];
    let test = (test, 0..4).prop_map(|(test, form)| match form {
        0 => json!({ "$elemMatch": test }),
        1 => json!({"$elemMatch": {"b": test}}),
        _ => test,
    });
    let leaf = (path(), test).prop_map(|(path, test)| json!({ path: test }));
    leaf.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 1..4).prop_map(|filters| json!({ "$and": filters })),
            prop::collection::vec(inner.clone(), 1..4).prop_map(|filters| json!({ "$or": filters })),
            inner.prop_map(|filter| json!({ "$not": filter })),
        ]
    })
}

fn patch() -> impl Strategy<Value = Value> {
    let path = || prop::sample::select(vec!["a", "b", "a.b", "a.0", "b.a.c", "c"]);
    let operator = prop::sample::select(vec!["$set", "$unset", "$min", "$max", "$push", "$add", "$pull"]);
    let one = prop_oneof![
        (operator, path(), value()).prop_map(|(operator, path, value)| json!({ operator: {path: value} })),
        (path(), number()).prop_map(|(path, by)| json!({ "$inc": {path: by} })),
        prop::collection::btree_map("[abc]", value(), 0..3).prop_map(|fields| json!(fields)),
    ];
    (one.clone(), one).prop_map(|(mut one, two)| {
        if let (Value::Object(one), Value::Object(two)) = (&mut one, two) {
            one.extend(two);
        }
        one
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, ..ProptestConfig::default() })]

    #[test]
    fn values_are_ordered_and_their_bytes_alike(a in value(), b in value(), c in value()) {
        reference::judge(&Value::Null, &a, &b);
        let [a, b, c] = [&a, &b, &c].map(lean::LeanValue::from);
        let compare = |a: &lean::LeanValue, b: &lean::LeanValue| order::compare(a.root(), b.root());
        if compare(&a, &b).is_le() && compare(&b, &c).is_le() {
            prop_assert!(compare(&a, &c).is_le(), "transitive");
        }
    }

    #[test]
    fn invalid_text_causes_no_panic(patch in r#"\{("\$(set|push|inc|each)":|"a"|[\[\]{}",:\\1é]){0,12}"#, text in r#"\{[\[\]{}",:\\a1é]{0,12}"#) {
        if let Ok(patch) = postcard::from_bytes::<Patch>(&postcard::to_vec(&patch).expect("text")) {
            let _ = patch.apply_to_text(PatchContext::default(), text.as_bytes());
        }
    }

    #[test]
    fn numbers_are_ordered_exactly(a in number(), b in number()) {
        reference::judge(&Value::Null, &a, &b);
    }

    #[test]
    fn the_ranges_of_a_filter_contain_its_documents(filter in filter(), a in document(), b in document()) {
        reference::judge(&filter, &a, &b);
        let json = postcard::to_vec(&Filter::parse(&filter).expect("is one")).expect("memory takes it");
        let back: Filter = postcard::from_bytes(&json).expect("was written so");
        prop_assert_eq!(back, Filter::parse(&filter).expect("is one"));
    }

    #[test]
    fn patches_are_whole_and_stay_themselves(patch in patch(), a in document(), b in document()) {
        reference::judge(&patch, &a, &b);
    }

    #[test]
    fn sorts_and_projections_stay_themselves(
        names in prop::collection::vec("[-+]?(a|b|a\\.b|_id)", 0..4), a in document(), b in document()
    ) {
        reference::judge(&json!(names), &a, &b);
    }
}

fn refused(filter: Value) -> String {
    Filter::parse(&filter).expect_err("is none").to_string()
}

#[test]
fn unknown_operators_are_refused_by_name() {
    assert!(refused(json!({"a": {"$near": 1}})).starts_with("unknown operator '$near': known here are $eq, $ne"));
    assert!(refused(json!({"$expr": []})).starts_with("unknown operator '$expr': known here are $and, $or"));
    assert!(refused(json!({"a": {"$size": {"$prefix": "a"}}})).starts_with("unknown operator '$prefix'"));
    assert!(matches!(Patch::parse(&json!({"$bit": {"a": 1}})), Err(QueryError::UnknownOperator { .. })));
}

#[test]
fn an_operator_without_a_meaning_in_its_place_is_refused() {
    for filter in [json!({"a": {"b": {"$gt": 1}}}), json!({"a": {"$in": [{"$gt": 1}]}}), json!({"_id": {"$oid": "1"}})]
    {
        assert!(matches!(Filter::parse(&filter), Err(QueryError::Misplaced { .. })), "{filter}");
    }
    for patch in
        [json!({"n": {"$inc": 1}}), json!({"$set": {"n": {"$inc": 1}}}), json!({"$push": {"a": {"$slice": 1}}})]
    {
        assert!(matches!(Patch::parse(&patch), Err(QueryError::Misplaced { .. })), "{patch}");
    }
    assert!(matches!(Patch::parse(&json!({"$set": {"items.$.n": 1}})), Err(QueryError::Path { .. })));
    assert!(Patch::parse(&json!({"$set": {"link": {"$ref": "people", "$id": "ada"}}})).is_ok());
}

#[test]
fn patterns_have_limits() {
    let why = |pattern: &str| refused(json!({"a": {"$regex": pattern}}));
    assert!(why("(a{1000}){1000}").contains("size limit"));
    assert!(why(&format!("(?i){}", r"\p{Any}".repeat(20))).contains("large class"));
    assert!(passes(json!({"a": {"$regex": r"^\p{L}{2,20}.{1,255}$"}}), json!({"a": "Ägypten"})));
    assert!(why("(?=a)").contains("look-around"));
    assert!(why(&"a".repeat(1025)).contains("1024 bytes"));
    assert!(refused(json!({"$or": vec![json!({"a": {"$regex": "a"}}); 17]})).contains("at most 16"));
    assert!(passes(json!({"a": {"$regex": r"^[\w.]{1,64}@\w+\b\D", "$options": "i"}}), json!({"a": "A.b@c.d"})));
}

fn passes(filter: Value, document: Value) -> bool {
    Filter::parse(&filter).expect("a filter").matches(&document)
}

#[test]
fn tests_look_into_arrays() {
    let order = || json!({"n": [1, 9], "items": [{"sku": "a", "n": 1}, {"sku": "b", "n": 2}], "text": "ab"});
    assert!(passes(json!({"n": 9, "items.sku": {"$all": ["b", "a"]}}), order()));
    assert!(passes(json!({"n": {"$gt": 3, "$lt": 5}, "items.sku": "a", "items.n": 2}), order()));
    assert!(!passes(json!({"n": {"$elemMatch": {"$gt": 3, "$lt": 5}}}), order()));
    assert!(!passes(json!({"items": {"$elemMatch": {"sku": "a", "n": 2}}}), order()));
    assert!(!passes(json!({"n": {"$ne": 9}}), order()));
    assert!(passes(json!({"n": {"$size": 2}}), order()) && !passes(json!({"text": {"$size": 2}}), order()));
}

#[test]
fn what_an_operator_cannot_take_is_said() {
    assert_eq!(refused(json!({"$or": []})), "'$or' expects a list of filters, at least one");
    assert_eq!(refused(json!({"a": {"$in": 3}})), "'$in' expects a list of values");
    assert_eq!(refused(json!({"a": {"$exists": "yes"}})), "'$exists' expects true or false");
    assert!(refused(json!({"a": {"$size": -1}})).starts_with("'$size' expects a count"));
    assert!(refused(json!({"a": {"$gt": 1, "b": 2}})).starts_with("'b' is mixed with operators"));
    assert!(refused(json!([1])).starts_with("a filter must be an object"));
    assert!(refused(json!({"a..b": 1})).starts_with("the path 'a..b' has an empty name"));
    assert!(refused(json!({"a": {"$in": vec![0; 100_001]}})).contains("more than 100000 values"));
    let deep = (0..1000).fold(json!(1), |value, _| json!([value]));
    assert_eq!(refused(json!({"a": deep})), "the filter is nested deeper than 64");
    assert!("{\"a\": NaN}".parse::<Filter>().expect_err("NaN").to_string().starts_with("the filter is not valid"));
}

#[test]
fn null_matches_a_missing_field() {
    assert!(passes(json!({"a": null}), json!({})));
    assert!(passes(json!({"a": null}), json!({"a": null})));
    assert!(passes(json!({"a": {"$ne": 1}}), json!({})));
    assert!(passes(json!({"a": {"$exists": false}}), json!({})));
    assert!(!passes(json!({"a": {"$gt": 1}}), json!({"a": "text"})));
}

#[test]
fn an_exact_match_compares_whole_values() {
    let example = json!({"name": "a", "at": {"$gt": 1}});
    let filter = Filter::exact(example.as_object().expect("is one")).expect("is one");
    assert!(filter.matches(&json!({"name": "a", "at": {"$gt": 1}, "more": 1})));
    assert!(!filter.matches(&json!({"name": "a", "at": 2})));
    assert!(!filter.matches(&json!({"name": ["a"], "at": {"$gt": 1}})));
}

#[test]
fn a_patch_does_what_its_table_says() {
    let document = json!({"_id": "x", "n": 1, "list": [1, 2, 2], "deep": {"a": 1, "b": 2}});
    let patched = |patch: Value| Patch::parse(&patch).expect("is one").apply(&document);
    let done = |patch: Value| patched(patch).expect("fits");
    assert_eq!(done(json!({"$set": {"x.y": 1}}))["x"], json!({"y": 1}));
    assert_eq!(done(json!({"$unset": ["deep.a", "list.0", "none.at.all"]}))["list"], json!([null, 2, 2]));
    assert_eq!(done(json!({"$set": {"list.4": 5}}))["list"], json!([1, 2, 2, null, 5]));
    assert_eq!(done(json!({"$rename": {"deep.a": "deep.c"}, "$mul": {"deep.b": 3}}))["deep"], json!({"b": 6, "c": 1}));
    assert_eq!(done(json!({"$pop": {"list": -1}}))["list"], json!([2, 2]));
    assert_eq!(done(json!({"$pull": {"list": {"$gt": 1}}}))["list"], json!([1]));
    assert_eq!(done(json!({"$push": {"list": {"$each": [3], "$slice": -2}}}))["list"], json!([2, 3]));
    assert_eq!(done(json!({"$currentDate": {"n": true}}))["n"], "1970-01-01T00:00:00.000Z");
    assert_eq!(done(json!({"$inc": {"n": -3}}))["n"], json!(-2));
    assert_eq!(done(json!({"$inc": {"n": 0.5, "new": 4}}))["new"], json!(4));
    assert_eq!(done(json!({"$min": {"n": 0}, "$max": {"deep.b": 1}}))["deep"]["b"], json!(2));
    assert_eq!(done(json!({"$push": {"list": {"$each": [3, 4]}}}))["list"], json!([1, 2, 2, 3, 4]));
    assert_eq!(done(json!({"$add": {"list": {"$each": [2, 3, 3.0]}}}))["list"], json!([1, 2, 2, 3]));
    assert_eq!(done(json!({"$pull": {"list": 2}}))["list"], json!([1]));
    assert_eq!(done(json!({"deep": {"a": null, "c": 3}, "n": null}))["deep"], json!({"b": 2, "c": 3}));
    let error = |patch: Value| patched(patch).expect_err("does not fit").to_string();
    assert_eq!(error(json!({"$inc": {"n": u64::MAX}})), "'n' would be out of range");
    assert_eq!(error(json!({"$push": {"n": 1}})), "'n' is a number, expected an array");
    assert_eq!(error(json!({"$pull": {"list.a": 1}})), "'list' is an array, expected an object");
    assert_eq!(error(json!({"$set": {"n.a": 1}})), "'n' is a number, expected an object");
    assert_eq!(
        error(json!({"$set": {"list.9999": 1}})),
        "'list.9999' is too far past the end of the array, which has 3 elements"
    );
    let none = |patch: Value| Patch::parse(&patch).expect_err("is none").to_string();
    assert_eq!(none(json!({"$set": {"a": 1}, "$inc": {"a.b": 1}})), "'a' and 'a.b' change the same field");
    assert!(none(json!({"$set": {"_id": 1}})).starts_with("a document's '_id' does not change"));
    assert!(none(json!({"_id": 1})).starts_with("a document's '_id' does not change"));
    assert!(none(json!({"$set": {}, "a": 1})).starts_with("'a' is mixed with operators"));
}

#[test]
fn depth_has_a_bound_that_is_met_exactly() {
    let deep = |depth: usize| (1..depth).fold(json!(1), |value, _| json!([value]));
    assert!(!too_deep(&deep(DEPTH_MAX)));
    assert!(too_deep(&deep(DEPTH_MAX + 1)));
    let document = json!({"x": deep(DEPTH_MAX - 2)});
    let fits = |patch: Value| Patch::parse(&patch).expect("a patch").apply(&document).is_ok();
    assert!(fits(json!({"$rename": {"x": "a.b"}})) && !fits(json!({"$rename": {"x": "a.b.c"}})));
    assert!(fits(json!({"$push": {"a": document["x"]}})) && !fits(json!({"$push": {"a.b": document["x"]}})));
}

#[test]
fn a_conflict_is_found_between_positions_of_different_lengths() {
    let conflict = Patch::parse(&json!({"$set": {"a.10": 1, "a.2": 1}, "$inc": {"a.10.b": 1}}));
    assert_eq!(conflict.expect_err("the same field").to_string(), "'a.10' and 'a.10.b' change the same field");
}

/// Encodes and decodes a value, as if another node received it.
fn sent<T: serde::Serialize + serde::de::DeserializeOwned>(value: &T) -> T {
    postcard::from_bytes(&postcard::to_vec(value).expect("memory takes it")).expect("another node reads it")
}

#[test]
fn every_filter_within_the_limits_is_read_by_the_other_nodes() {
    let deep = |depth: usize| (1..depth).fold(json!(1), |value, _| json!([value]));
    let ids: Vec<Value> = (0..TERMS_MAX).map(|n| json!({"_id": format!("d{n}")})).collect();
    let fields = |value: Value| (0..TERMS_MAX).map(|n| (format!("f{n}"), value.clone())).collect::<Value>();
    let nested = (0..31).fold(json!({"a": 1, "b": 2}), |filter, _| json!({"$or": [filter]}));
    let negated = (0..61).fold(json!({"a": {"$gt": 1}}), |filter, _| json!({"$not": filter}));
    let filters = [
        fields(json!(1)),
        fields(json!({"$gt": 1})),
        fields(json!({"$not": {"$size": 3}})),
        json!({"$or": ids}),
        json!({"$or": ids[1..], "$not": {"a": 1}}),
        json!({"a": {"$in": (0..TERMS_MAX).collect::<Vec<_>>()}}),
        json!({"a": deep(DEPTH_MAX - 1)}),
        json!({"a": {"$contains": deep(DEPTH_MAX - 2)}}),
        nested,
        negated,
    ];
    for filter in filters {
        let filter = Filter::parse(&filter).unwrap_or_else(|why| panic!("{why}: {filter}"));
        assert_eq!(sent(&filter), filter);
    }
    let none: Vec<Value> = vec![json!({}); TERMS_MAX + 1];
    assert!(refused(json!({"$or": none})).contains("more than 1000 terms"));
}

#[test]
fn every_patch_sort_and_projection_within_the_limits_is_read_by_the_other_nodes() {
    let deep = |depth: usize| (1..depth).fold(json!(1), |value, _| json!([value]));
    let names: Vec<String> = (0..TERMS_MAX).map(|n| format!("f{n}")).collect();
    let patches = [
        json!({"$push": {"a": deep(DEPTH_MAX - 2)}}),
        json!({"$add": {"a": {"$each": [deep(DEPTH_MAX - 4)]}}}),
        json!({ "$unset": names }),
    ];
    for patch in patches {
        let patch = Patch::parse(&patch).unwrap_or_else(|why| panic!("{why}: {patch}"));
        assert_eq!(sent(&patch), patch);
    }
    let sort = Sort::parse(&json!(names)).expect("a sort");
    assert_eq!(sent(&sort), sort);
    let projection = Projection::parse(&json!(names)).expect("a projection");
    assert_eq!(sent(&projection), projection);
}

#[test]
fn values_are_added_to_a_long_array_without_comparing_every_pair() {
    let (old, new) = ((0..100_000).collect::<Vec<_>>(), (50_000..150_000).collect::<Vec<_>>());
    let patch = Patch::parse(&json!({"$add": {"a": {"$each": new}}})).expect("a patch");
    let after = patch.apply(&json!({ "a": old })).expect("it fits");
    assert_eq!(after["a"].as_array().map(Vec::len), Some(150_000));
}

#[test]
fn ranges_of_a_compound_index_go_on_behind_single_values() {
    let paths: Vec<Path> = ["a", "b"].map(|path| path.parse().expect("is one")).to_vec();
    let of = |filter: Value| Filter::parse(&filter).expect("is one").key_ranges(&paths, |_| false, 100);
    let found = of(json!({"a": {"$in": [1, 2]}, "b": {"$gt": 5}}));
    assert_eq!((found.ranges.len(), found.fields, found.points, found.missing), (2, 2, 1, false));
    let found = of(json!({"b": {"$gt": 5}}));
    assert_eq!((found.ranges.len(), found.fields, found.points, found.missing), (1, 0, 0, true));
    let found = of(json!({"a": {"$gt": 5, "$lt": 3}}));
    assert!(found.ranges.is_empty(), "nothing passes: {found:?}");
    assert!(of(json!({"a": {"$exists": false}})).missing);
}

#[test]
fn a_pull_finds_each_spelling_of_its_value() {
    let values = json!([
        0,
        -0.0,
        1,
        1.0,
        10,
        100,
        1e2,
        0.1,
        999_999_999_999_999_u64,
        999_999_999_999_999.0,
        10_000_000_000_000_000_u64,
        1e16,
        "1",
        "a",
        "",
        "\"",
        "\\",
        "\n",
        "\u{1}",
        "ä",
        "\u{7f}",
        "/",
        ",",
        "true",
        true,
        false,
        null
    ]);
    let values = values.as_array().unwrap();
    let pulled = |list: &[Value], operand: Value| {
        Patch::parse(&json!({"$pull": {"list": operand}})).unwrap().apply(&json!({ "list": list })).unwrap()
    };
    let objects =
        Vec::from_iter(values.iter().flat_map(|it| [json!({"a": it}), json!({"a": [2, it]}), json!({"b": it})]));
    for value in values {
        // A double negation is tested on each element.
        let slowly = json!({"$not": {"$ne": value}});
        let rest = pulled(values, value.clone());
        assert!(rest["list"].as_array().unwrap().len() < values.len(), "{value}");
        assert_eq!(rest, pulled(values, slowly.clone()), "{value}");
        assert_eq!(pulled(&objects, json!({"a": value})), pulled(&objects, json!({"a": slowly})), "{value}");
    }
}
