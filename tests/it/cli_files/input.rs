//! Reading text, and input that must be obeyed or refused.

use super::{Desk, check_http};
use crate::process::Port;

#[test]
#[ignore = "slow"]
fn text_from_windows_reads_as_clean_text() {
    let desk = Desk::new();
    desk.check("docs backup clean.backup", 0, "");
    let read = |name: &str| std::fs::read_to_string(desk.site.0.path(name)).expect("text");
    let files = [
        ("node.toml", "name = 'zoë'\nsecret_file = 'secret.w'\ntoken_file = 'token.w'\n[ring]\ndir = '~/data'\n[documents]\ndir = '~/data'\nbytes_max = '1.5GiB'\n[http]\nlisten = '127.0.0.1:0'\n".into()),
        ("secret", read("secret")),
        ("token", read("token")),
        ("backup", read("clean.backup")),
        ("json", "{\"_id\":\"zoë\",\n\"n\":1.5}\n".into()),
        ("table", "Stock\n\n_id;n\nzoë;1,5\n".into()),
    ];
    let forms: [fn(String) -> Vec<u8>; 2] =
        [String::into_bytes, |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect()];
    for (number, form) in forms.into_iter().enumerate() {
        let saved = |text: &str| form(format!("\u{feff}{}", text.replace('\n', "\r\n")));
        for (name, text) in &files {
            std::fs::write(desk.site.0.path(&format!("{name}.w")), saved(text)).expect("room");
        }
        let document = r#"{"_id":"zoë","n":1.5}"#;
        for (script, text) in [
            ("HOME=$PWD/home nodewright plan --config node.toml.w", "node: zoë"),
            ("docs list --token-file token.w", "notes"),
            (&format!("nodewright docs restore backup.w --dir copy{number}"), "1 documents restored"),
            ("docs drop c; docs import c json.w --create && docs find c", document),
            ("docs drop c; docs add c - --create < json.w && docs find c", document),
            ("docs drop c; cat table.w | docs import c - --create && docs find c", document),
        ] {
            desk.check(script, 0, text);
        }
        check_http(
            desk.docs,
            "POST /v1/collections/c/count",
            saved(r#"{"filter":{"_id":"zoë"}}"#),
            200,
            r#""count":1"#,
        );
    }
    for (script, status, text) in [
        (r"printf '_id,a\nk,K\xf6ln \x80\n' > old.csv; docs import c old.csv", 1, "line 2 is not UTF-8"),
        ("docs import c old.csv --encoding windows-1252 && docs find c", 0, "Köln €"),
        (
            r"printf 'a,b\nx,1\ny,2\n' | docs import d - --from 3 --id a --create && docs find d",
            0,
            "(number)\n{\"_id\":\"y\"",
        ),
        ("gzip < old.csv | docs import c -", 1, "zcat"),
        ("echo Not Found | docs import c -", 1, "must be JSON or a table"),
        ("HOME=$PWD/home nodewright docs create c --dir=~/a && ls home/a", 0, "replicated_log"),
        ("mv home ./~; HOME=$PWD/home nodewright docs list --dir=./~/a", 0, "0 documents"),
        ("HOME=$PWD/home nodewright docs create d --dir=~/a && ls home/a", 0, "replicated_log"),
        (
            r#"printf 'name = "a"\nlisten = 127.0.0.1' > bad.toml; nodewright plan --config bad.toml 2> said; ! grep missing said && cat said"#,
            0,
            "line 2",
        ),
    ] {
        desk.check(script, status, text);
    }
}

#[test]
#[ignore = "slow"]
fn input_is_obeyed_or_refused_with_its_cause() {
    let (desk, port) = (Desk::new(), Port::keep());
    let _gateway = desk.site.start(&format!("ring gateway --listen {} --nodes {}", port.address, desk.ring));
    for (script, status, text) in [
        (r#"echo '{"_id":1} {"_id":2}' | docs import c - --create"#, 0, "2 _id"),
        (r#"docs delete c --where '{"_id":{"$ne":1}}'"#, 1, r#"write "1""#),
        (r#"docs find c '{"$or":[{"_id":{"$in":["1",2]}}]}'"#, 1, r#"write "2""#),
        (r#"docs watch c --where '{"_id":1}'"#, 1, r#"write "1""#),
        (r#"docs count c '{"_id":{"$ne":null}}'"#, 0, "2"),
        (r#"docs patch c 1 "{\"$set\":{\"a\":5}}""#, 1, "single quotes"),
        (r#"docs count c "{\"a\":{\"$gt\":5}}""#, 1, "single quotes"),
        ("docs find c --sort pageCount:-1", 1, "write '-pageCount'"),
        ("docs group c --sort 'count desc'", 1, "write '-count'"),
        ("docs find c --fields name:1", 1, "write 'name'"),
        ("docs index c i --fields name:1", 2, "write 'name'"),
        (
            r#"docs patch c 1 '{"_id":"1","a":5}' && docs patch c 1 '{"$set":{"_id":"1","b":6}}' && docs find c"#,
            0,
            r#""a":5,"b":6"#,
        ),
        (r#"docs patch c 1 '{"_id":"2"}'"#, 1, "does not change"),
        (r#"docs add c '{"_id":"d","at":{"$date":0}}' && docs find c"#, 0, r#""at":"1970-01-01T00:00:00.000Z""#),
        (
            r#"echo '{"_id":100000000000000000001} {"_id":100000000000000000002}' | tee long | docs import l - --create --upsert && docs get l 100000000000000000002"#,
            0,
            "2 long integer",
        ),
        ("docs import l long --no-convert", 1, "would be rounded"),
        (r#"docs add c '{"n":123456789012345678901}'"#, 2, "would be rounded"),
        (r#"echo '{"a":ObjectId("1")}' | docs import c -"#, 1, "MongoDB's shell"),
        (
            "for c in 'backup b' list 'drop c' 'add c {}'; do nodewright docs $c --dir typo && exit; done; test -e typo -o -e b",
            1,
            "no store in typo",
        ),
        // The writer of the pipe stays, and the signal comes when the first batch is stored.
        (
            "mkfifo slow; exec 3<> slow; echo '{} {} {}' >&3; nodewright docs import i slow --batch 2 --create --at $DOCS & \
          until test \"$(docs count i)\" = 2; do sleep 0.1; done; kill $!; wait $!",
            130,
            "continue with --from 1:7",
        ),
        ("mkdir a b; echo 1 > a/r; echo 2 > b/r; ring push a/r b/r || ring stat r", 5, "--keep-paths"),
        ("ring push a/r missing a ./b/r --keep-paths", 2, "2 of 4 files stored, 2 failed"),
        (
            "echo 3 > a/r; ring push a/r b/r --keep-paths --skip-stored && ring pull a/r -o -",
            0,
            "b/r is stored already: version",
        ),
        ("ring pull a/r -o - | grep 3 && ring pull b/r -o - | grep 2", 0, ""),
        ("ring rm a/r missing b/r", 5, "2 of 3 files deleted, 1 failed"),
        ("echo hello world | ring push - --size 5 --name s || ring stat s", 5, "longer than --size"),
        ("echo hello | ring push - --size 6B --name s && ring push <(echo hello world) --name s", 0, "12 bytes"),
        (
            "nodewright ring push long slow note --at $RING & exec 3> slow; kill $!; wait $!",
            130,
            "1 of 3 files stored, 2 not tried; to continue",
        ),
    ] {
        desk.check(script, status, text);
    }
    desk.site.until(&format!("ring stat note --at {}", port.address), 0, "");
    let tag = blake3::hash(b"kept");
    for (address, head, body, status, text) in [
        (port.address, "PUT /files/note|content-range: bytes 2-3/4", "pt", 400, "whole file"),
        (port.address, "POST /files/note|content-type: multipart/form-data; boundary=x", "--x--", 415, "curl -T"),
        (port.address, "PUT /files/note|content-encoding: gzip", "x", 415, "Content-Encoding"),
        (port.address, &format!("PUT /files/note|if-none-match: \"{tag}\""), "x", 412, ""),
        (port.address, "DELETE /files/note|if-match: \"nope\"", "", 412, ""),
        (port.address, "GET /files/note|if-match: \"nope\"", "", 412, ""),
        (port.address, "GET /files/note", "", 200, "kept"),
        (port.address, &format!("DELETE /files/note|if-match: \"{tag}\""), "", 200, ""),
        (port.address, "PUT /files/note|content-range: bytes 0-1/2", "ok", 201, ""),
        (desk.docs, "DELETE /v1/collections/c|if-match: \"1\"", "", 400, "one document"),
        (desk.docs, "POST /v1/collections/c/documents", r#"{"n":123456789012345678901}"#, 400, "rounded"),
        (
            desk.docs,
            "POST /v1/batch",
            r#"{"writes":[{"op":"delete_one","collection":"c","filter":{"_id":1}}]}"#,
            400,
            "is a string",
        ),
        (
            desk.docs,
            "POST /v1/batch",
            r#"{"writes":[{"op":"patch","collection":"c","id":"2","patch":{"_id":"2","a":1}}]}"#,
            200,
            r#""changed":1"#,
        ),
    ] {
        check_http(address, head, body, status, text);
    }
}
