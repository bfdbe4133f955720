//! Requests at the limits of the store.

use super::{Desk, check_http};
use serde_json::json;

/// As parsed values, each of these bodies once took ninety times its size.
#[test]
#[ignore = "slow"]
fn many_tiny_objects_need_little_memory_and_long_lists_work() {
    let desk = Desk::new();
    let tiny = format!("[{}{{}}]", r#"{"a":1},"#.repeat(200_000));
    let notes = "/v1/collections/notes";
    let ids = json!({ "filter": { "_id": { "$in": Vec::from_iter((0..1500).map(|n| format!("{n:0>999}")).chain(["big".into()])) } } });
    for (head, body, status, text) in [
        (format!("POST {notes}/documents"), tiny.clone(), 413, "writes in a batch"),
        ("POST /v1/batch".into(), format!(r#"{{"writes":{tiny}}}"#), 413, "writes in a batch"),
        (format!("POST {notes}/find"), format!(r#"{{"filter":{{"a":{tiny}}}}}"#), 413, "150000 objects"),
        (format!("PUT {notes}/documents/big?within=90"), format!(r#"{{"list":{tiny}}}"#), 201, ""),
        (format!("PATCH {notes}/documents/big?within=90"), format!(r#"{{"$set":{{"a":["$",{tiny}]}}}}"#), 200, ""),
        (format!("POST {notes}/count"), r#"{"filter":{"a":1},"max_examined":1}"#.into(), 422, "--max-examined"),
        (format!("POST {notes}/count?within=90"), r#"{"filter":{"list.a":1,"a.1.5.a":1}}"#.into(), 200, r#""count":1"#),
        (format!("GET {notes}/documents/big?within=90&projection=list.b"), String::new(), 200, r#""list":[{},{},"#),
        (format!("POST {notes}/group?within=90"), r#"{"by":["list","a"]}"#.into(), 422, "memory"),
        // This list passes through the log in parts.
        (format!("POST {notes}/delete?within=90"), ids.to_string(), 200, r#""deleted":1"#),
    ] {
        check_http(desk.docs, &head, body, status, text);
    }
    let status = std::fs::read_to_string(format!("/proc/{}/status", desk.servers[1].0.id())).expect("it runs");
    let kib = |name| status.split_once(name).and_then(|(_, rest)| rest.split_whitespace().next()?.parse::<u64>().ok());
    // The mapped program takes about 60 MiB, and grows with each feature. One body as parsed values takes 137 MiB.
    let peak = kib("VmHWM:").zip(kib("RssFile:")).map(|(all, program)| all - program);
    assert!(peak.is_some_and(|kib| kib < 100 << 10), "{peak:?} KiB");
}

/// The reader of the pipe waits until more cursors were opened than a node keeps. A process for each of them would
/// take minutes on a busy machine.
#[test]
fn an_export_into_a_slow_pipe_ends_beside_other_cursors() {
    let script = r#"
        seq 2500 | awk '{ printf "{\"n\":%d,\"text\":\"%0100d\"}\n", $1, 0 }' | docs import many - --create
        post() {
            exec 3<>"/dev/tcp/${DOCS/://}"
            printf 'POST /v1/collections/many/%s HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: %d\r\n\r\n%s' $1 ${#2} $2 >&3
            read -rd '' reply <&3; [[ $reply == *$3* ]] || { echo "$reply"; exit 1; }
        }
        docs export many | { read -r first; for n in {1..70}; do post documents '{}' ' 201 '; post find '{"limit":1}' '"cursor":"'; done; wc -l; }"#;
    Desk::new().check(script, 0, "2499");
}
