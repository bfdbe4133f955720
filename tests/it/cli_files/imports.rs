//! What `docs import` checks before its first batch, and what its exit status and its report say.

use super::Desk;

#[test]
fn a_mistake_in_a_json_file_is_found_before_the_first_batch() {
    let desk = Desk::new();
    for (last, flags, told) in [
        (r#"{"a":"#, "", "line 3: not JSON"),
        (r#"{"a":"#, "--json", r#""line":3"#),
        (r#"{"$set":1}"#, "", "is an operator"),
        (r#"{"_id":1}"#, "", "line 3: an earlier document has the id '1'"),
        (r#"{"_id":"1"}"#, "--upsert", "become equal"),
    ] {
        desk.site.write("in.json", &format!("{{\"_id\":1}}\n{{\"_id\":2}}\n{last}\n"));
        desk.check(&format!("docs import c in.json --create --batch 1 {flags}"), 1, told);
    }
    desk.check("docs import c - --create --batch 1 --upsert < in.json", 1, "nothing was done");
    desk.check("docs count c", 1, "no collection");
}

#[test]
fn an_import_that_has_stored_a_batch_does_not_end_as_if_nothing_was_done() {
    let desk = Desk::new();
    desk.site.write("in.csv", "_id,n\na,1\nb,2\n");
    for (script, status, told) in [
        (r#"docs add c '{"_id":"b"}' --create && docs import c in.csv"#, 1, "0 documents"),
        ("docs import c in.csv --batch 1 --dry-run", 1, "nothing was changed"),
        ("docs import c in.csv --batch 1", 3, "1 documents before line 3 are imported; continue with --from 3"),
        (r"printf '{}\n{\n' | docs import c - --batch 1 --json", 3, r#""imported":1"#),
        ("docs count c --json", 0, r#""count":3"#),
    ] {
        desk.check(script, status, told);
    }
}

#[test]
fn no_option_makes_a_table_of_json() {
    let desk = Desk::new();
    desk.site.write("ids.json", "{\"id\":1}\n{\"id\":2}\n");
    desk.site.write("nested.json", r#"[{"A":0,"user":{"key":{"$oid":"ab"}}}]"#);
    for (script, status, told) in [
        ("docs import c ids.json --missing NA --create", 1, "no effect on JSON"),
        ("cat nested.json | docs import c - --no-header --create", 1, "no effect on JSON"),
        ("docs import c ids.json --id key --create", 1, "line 1: the document has no value in 'key'"),
        ("docs import c ids.json --id _id --create", 1, "no value in '_id'"),
        (r#"echo '{"_id":"a","id":1}' | docs import notes - --id id"#, 1, "has a field '_id'"),
        ("docs import c ids.json --id id --create && docs find c", 0, r#"{"_id":"2","id":2}"#),
        ("docs import c ids.json --id id --upsert --no-convert", 0, "0 new, 2 replaced"),
        ("docs import c nested.json --id user.key && docs find c", 0, r#"{"A":0,"_id":"ab","user":{"key":"ab"}}"#),
        (r"printf '{x},1\n' | docs import c - --columns k,n --format csv", 0, "k (text), n (number)"),
        ("docs import c /dev/null --columns k,n", 0, "0 documents"),
    ] {
        desk.check(script, status, told);
    }
}

#[test]
fn the_report_shows_how_a_date_from_json_is_stored() {
    let script = r#"echo '{} {"at":{"$date":"2024-03-01T02:00:00+02:00"}}' | docs import c - --create"#;
    Desk::new().check(script, 0, r#"the first $date is stored as "2024-03-01T00:00:00.000Z""#);
}
