//! Unfinished uploads are shown, can be aborted, and end with their bucket.

use super::Desk;
use serde_json::{Value, json};
use std::io::Write;
use std::net::{Shutdown, TcpStream};

fn say(desk: &Desk, request: &str) -> String {
    let mut stream = TcpStream::connect(desk.ring).expect("it listens");
    stream.write_all(request.as_bytes()).and_then(|()| stream.shutdown(Shutdown::Write)).expect("is sent");
    std::io::read_to_string(stream).expect("an answer")
}

/// Begins an upload with one part of 5 bytes, as the S3 gateway does.
fn begin(desk: &Desk, name: &str) {
    let labels = json!({ "attributes": {} });
    let answer = say(desk, &format!("FILE JSON {}\n", json!({ "begin_upload": { "name": name, "labels": labels } })));
    let id: Value = serde_json::from_str(answer.strip_prefix("OK ").expect("it has begun")).expect("an id");
    let push = json!({ "name": name, "size": 5, "target": { "part": [id, 1] } });
    let answer = say(desk, &format!("FILE PUSH json {push}\nhello{labels}\n"));
    assert!(answer.ends_with("OK\n"), "{answer}");
}

#[test]
fn an_unfinished_upload_is_shown_until_its_abort_or_the_end_of_its_bucket() {
    let desk = Desk::new();
    let until_status = |text: &str| desk.site.until(&format!("status --json --at {}", desk.ring), 0, text);
    desk.check("ring push note --name s3/lab/a && ring push note --name s3/other/a", 0, "stored");
    ["s3/lab/big", "s3/other/big", "s3/other/big2"].into_iter().for_each(|name| begin(&desk, name));
    until_status(r#"["unfinished_uploads_bytes",15],["undo_bytes",0]"#);
    desk.check("ring uploads s3/lab/ --json", 0, r#""bytes":5"#);
    desk.check("ring uploads --abort", 2, "--idle");
    desk.check("ring uploads --abort --idle 1h", 0, "no unfinished upload");

    let id = "$(ring uploads | awk '/other.big$/ { print $(NF - 1) }')";
    desk.check(&format!("ring uploads --abort --id {id}"), 0, "s3/other/big aborted");
    desk.check("ring uploads s3/other/ --abort --json", 0, r#""name":"s3/other/big2""#);
    until_status(r#"["unfinished_uploads_bytes",5]"#);

    desk.check("ring rm -r s3/lab && ring push note --name s3/lab/b && ring uploads", 0, "no unfinished upload");
    until_status(r#"["unfinished_uploads_bytes",0],["undo_bytes",4]"#);
}
