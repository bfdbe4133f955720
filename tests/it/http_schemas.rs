//! Checks that the requests and responses of a real store match the OpenAPI schemas.

use crate::http_documents::Served;
use nodewright::service::documents::http::client::HttpClientRequest;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Whether a value has the type of this name.
fn has_type(value: &Value, name: &str) -> bool {
    match name {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64() || value.is_u64(),
        "number" => value.is_number(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        _ => panic!("the schema names the type '{name}'"),
    }
}

/// Checks a value against a schema, with the keywords that the description uses.
fn check(api: &Value, schema: &Value, value: &Value) -> Result<(), String> {
    let wrong = |why: &str| Err(format!("{why}: {value} is not {schema}"));
    let length = || value.as_str().map_or(0, |text| text.chars().count());
    let count = || value.as_array().map_or(0, Vec::len);
    let number = |it: &Value| it.as_f64().expect("a number");
    for (keyword, wanted) in schema.as_object().expect("a schema") {
        let passes = |schema: &&Value| check(api, schema, value).is_ok();
        let fits = match keyword.as_str() {
            "$ref" => {
                let path = wanted.as_str().and_then(|path| path.strip_prefix('#')).expect("a path in the description");
                check(api, api.pointer(path).unwrap_or_else(|| panic!("there is no {path}")), value)?;
                true
            }
            "type" => match wanted {
                Value::Array(names) => names.iter().any(|name| has_type(value, name.as_str().expect("a name"))),
                name => has_type(value, name.as_str().expect("a name")),
            },
            "const" => value == wanted,
            "enum" => wanted.as_array().expect("a list").contains(value),
            "anyOf" => wanted.as_array().expect("a list").iter().any(|it| passes(&it)),
            "oneOf" => wanted.as_array().expect("a list").iter().filter(passes).count() == 1,
            "minimum" => !value.is_number() || number(value) >= number(wanted),
            "maximum" => !value.is_number() || number(value) <= number(wanted),
            "minLength" => !value.is_string() || length() as f64 >= number(wanted),
            "maxLength" => length() as f64 <= number(wanted),
            "minItems" => !value.is_array() || count() as f64 >= number(wanted),
            "maxItems" => count() as f64 <= number(wanted),
            "items" => {
                value.as_array().into_iter().flatten().try_for_each(|item| check(api, wanted, item))?;
                true
            }
            "required" => {
                let names = wanted.as_array().expect("a list").iter().filter_map(Value::as_str);
                !value.is_object() || names.into_iter().all(|name| value.get(name).is_some())
            }
            "properties" => {
                for (name, schema) in wanted.as_object().expect("properties") {
                    value.get(name).map_or(Ok(()), |field| check(api, schema, field))?;
                }
                true
            }
            "additionalProperties" => {
                let fields = value.as_object().into_iter().flatten();
                let mut others = fields.filter(|(name, _)| schema["properties"].get(name).is_none());
                others.all(|(_, field)| wanted.as_bool().unwrap_or_else(|| check(api, wanted, field).is_ok()))
            }
            "minProperties" => value.as_object().is_none_or(|fields| fields.len() as f64 >= number(wanted)),
            "maxProperties" => value.as_object().is_none_or(|fields| fields.len() as f64 <= number(wanted)),
            "title" | "description" | "pattern" => true,
            other => panic!("the description uses the keyword '{other}', which this test does not know"),
        };
        if !fits {
            return wrong(keyword);
        }
    }
    Ok(())
}

/// The description of the route that answers `method` at `path`.
fn operation<'a>(api: &'a Value, method: &str, path: &str) -> (&'a str, &'a Value) {
    let parts: Vec<&str> = path.split('/').collect();
    let fits = |template: &str| {
        let names: Vec<&str> = template.split('/').collect();
        names.len() == parts.len() && names.iter().zip(&parts).all(|(name, part)| name.starts_with('{') || name == part)
    };
    let paths = api["paths"].as_object().expect("paths");
    let found = paths.iter().find(|(template, methods)| fits(template) && methods.get(method.to_lowercase()).is_some());
    let (_, methods) = found.unwrap_or_else(|| panic!("{method} {path} is not described"));
    let operation = &methods[method.to_lowercase()];
    (operation["operationId"].as_str().expect("a name"), operation)
}

#[test]
fn what_the_node_takes_and_answers_is_as_its_description_says() {
    let served = Served::start();
    let mut client = served.client();
    let api = client
        .call(HttpClientRequest::new("GET", "/v1/openapi.json"))
        .and_then(|it| it.value())
        .expect("the description");
    let key = "6fa459eaee8a3ca4894edb77e160355e";
    let (people, ada) = ("/v1/collections/people", "/v1/collections/people/documents/ada");
    let requests = [
        ("GET", "/v1/openapi.json".to_string(), Value::Null, 200),
        ("GET", "/v1/status".into(), Value::Null, 200),
        ("GET", "/v1/members".into(), Value::Null, 200),
        ("PUT", people.into(), json!({"expire_after_ms": null}), 201),
        ("PUT", people.into(), json!({"expire_after_ms": 5}), 409),
        ("PUT", people.into(), Value::Null, 200),
        ("POST", format!("{people}/documents"), json!({"_id": "ada", "born": 1815}), 201),
        ("POST", format!("{people}/documents"), json!([{"_id": "bo"}, {"born": 1912}]), 201),
        ("POST", format!("{people}/documents"), json!({"_id": "ada"}), 409),
        ("PUT", format!("{people}/indexes/born"), json!({"fields": ["born"], "sparse": true}), 201),
        ("GET", format!("{people}/indexes"), Value::Null, 200),
        ("GET", "/v1/collections".into(), Value::Null, 200),
        ("GET", people.into(), Value::Null, 200),
        ("GET", ada.into(), Value::Null, 200),
        ("GET", format!("{people}/documents/nobody"), Value::Null, 404),
        ("PUT", ada.into(), json!({"born": 1816}), 200),
        ("PUT", format!("{people}/documents/cy"), json!({}), 201),
        ("PATCH", ada.into(), json!({"$inc": {"born": -1}}), 200),
        (
            "POST",
            format!("{people}/find"),
            json!({"filter": {"born": {"$lt": 1900}}, "sort": "-born", "limit": 1}),
            200,
        ),
        ("POST", format!("{people}/find"), json!({"limit": 1, "projection": ["born"], "cursor": null}), 200),
        ("POST", format!("{people}/count"), json!({"filter": {}}), 200),
        ("POST", format!("{people}/explain"), json!({"filter": {"born": 1815}}), 200),
        ("POST", format!("{people}/explain"), json!({"filter": {"_id": {"$in": ["ada"]}}}), 200),
        ("POST", format!("{people}/patch"), json!({"filter": {"born": 1815}, "patch": {"old": true}}), 200),
        (
            "POST",
            "/v1/batch".into(),
            json!({"writes": [
                {"op": "insert", "collection": "people", "document": {"_id": "di"}},
                {"op": "replace", "collection": "people", "document": {"_id": "di", "n": 1}},
                {"op": "upsert", "collection": "people", "document": {"_id": "di", "n": 2}},
                {"op": "patch", "collection": "people", "id": "di", "patch": {"n": 3}, "upsert": true},
                {"op": "patch_where", "collection": "people", "filter": {"n": 3}, "patch": {"n": 4}},
                {"op": "delete", "collection": "people", "id": "di", "revision": null},
                {"op": "delete_where", "collection": "people", "filter": {"n": 4}},
            ]}),
            200,
        ),
        ("GET", format!("/v1/outcome/{key}"), Value::Null, 200),
        ("POST", "/v1/watch_tokens".into(), json!({"collection": "people"}), 200),
        ("POST", format!("{people}/distinct"), json!({"field": "born"}), 200),
        ("POST", format!("{people}/group"), json!({"by": ["born"], "fields": {"n": {"$sum": 1}}}), 200),
        (
            "POST",
            format!("{people}/find_and_update"),
            json!({"filter": {"n": 7}, "patch": {"k": 1}, "upsert": true}),
            201,
        ),
        ("POST", format!("{people}/find_and_delete"), json!({"filter": {"n": 7}, "sort": {"k": -1}}), 200),
        ("POST", format!("{people}/patch"), json!({"filter": {}, "patch": {"k": 2}, "limit": 1}), 200),
        ("GET", "/v1/changes".into(), Value::Null, 200),
        ("DELETE", ada.into(), Value::Null, 200),
        ("POST", format!("{people}/delete"), json!({"filter": {"born": 1}}), 200),
        ("POST", format!("{people}/delete"), json!({"exact": {"born": 1912}}), 200),
        ("DELETE", format!("{people}/indexes/born"), Value::Null, 200),
        ("DELETE", people.into(), Value::Null, 200),
        ("DELETE", "/v1/members/nobody".into(), Value::Null, 404),
    ];
    let mut seen = BTreeSet::from(["watch_all", "watch_collection"]); // streams of events
    for (method, path, body, status) in requests {
        let (name, operation) = operation(&api, method, &path);
        seen.insert(name);
        let mut request = HttpClientRequest::new(method, path.clone());
        if !body.is_null() {
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            check(&api, schema, &body).unwrap_or_else(|why| panic!("the body of {name}: {why}"));
            request = request.json(&body);
        }
        let (got, answer) = match client.call(request) {
            Ok(reply) => (reply.status, reply.value().expect("JSON")),
            Err(problem) => (problem.status, json!(problem)),
        };
        assert_eq!(got, status, "{method} {path}: {answer}");
        let described = operation["responses"].get(status.to_string()).unwrap_or(&operation["responses"]["default"]);
        let schema = &described["content"]["application/json"]["schema"];
        check(&api, schema, &answer).unwrap_or_else(|why| panic!("the answer of {name}: {why}"));
    }
    let described =
        api["paths"].as_object().expect("paths").values().flat_map(|it| it.as_object().expect("methods").values());
    let described: BTreeSet<&str> = described.filter_map(|it| it["operationId"].as_str()).collect();
    assert_eq!(seen, described, "each route was asked");
}
