//! Writes that mean something else in another protocol. S3's request for a copy once emptied its target.

use super::{Desk, check_http};
use crate::process::Port;
use std::io::{Read, Write};

const HEADERS: [&str; 19] = [
    "Content-Transfer-Encoding: base64",
    "X-Expected-Entity-Length: 100",
    "x-amz-copy-source: /files/other",
    "x-amz-content-sha256: STREAMING-AWS4-HMAC-SHA256-PAYLOAD",
    "x-amz-write-offset-bytes: 4",
    "Content-MD5: AAAAAAAAAAAAAAAAAAAAAA==",
    "Content-Digest: sha-256=:AAAA:",
    "If-Unmodified-Since: Sat, 01 Jan 2000 00:00:00 GMT",
    "If: ([\"1\"])",
    "Overwrite: F",
    "X-HTTP-Method-Override: GET",
    "x-ms-copy-source: other",
    "x-ms-blob-type: AppendBlob",
    "x-goog-if-generation-match: 0",
    "X-Copy-From: /a/b",
    "X-Delete-After: 5",
    "Upload-Offset: 2",
    "Range: bytes=2-3",
    "Content-Range: bytes 2-3/4",
];

#[test]
fn a_write_with_another_meaning_is_refused_and_a_harmless_addition_is_not() {
    let (desk, port) = (Desk::new(), Port::keep());
    let gateway = port.address;
    let _gateway = desk.site.start(&format!("ring gateway --listen {gateway} --nodes {}", desk.ring));
    desk.site.until(&format!("ring stat note --at {gateway}"), 0, "");
    let token = std::fs::read_to_string(desk.site.0.path("n1/pages.token")).expect("the page's token");
    for header in HEADERS {
        for (address, route) in [
            (gateway, "PUT /files/note"),
            (gateway, "DELETE /files/note"),
            (gateway, "POST /api/upload"),
            (desk.docs, "PUT /v1/collections/notes/documents/a"),
            (desk.docs, "DELETE /v1/collections/notes"),
        ] {
            let body = if route.starts_with("DELETE") { "" } else { "{}" };
            check_http(address, &format!("{route}|x-filename: note\r\n{header}"), body, 400, "not_done");
        }
        check_http(
            desk.docs,
            &format!("POST /|authorization: Bearer {}\r\n{header}", token.trim()),
            "",
            400,
            "Nothing",
        );
    }
    for query in
        "noclobber=1 &t acl tagging uploads t=1&partNumber=2 versionId=1 %61cl comp=block op=APPEND X-Amz-Copy-Source=a"
            .split(' ')
    {
        for method in ["PUT", "POST", "DELETE"] {
            check_http(gateway, &format!("{method} /files/note?{query}"), "", 400, "the parameter");
        }
    }
    for request in [
        "?mv.from=/a",
        "?properties=a",
        "?override=false",
        "?cas=0",
        "?objectMeta",
        "?mode=append",
        "?chunkIndex=1",
        "|x-upsert: false",
    ] {
        check_http(gateway, &format!("POST /files/note{request}"), "", 400, "not_done");
    }
    for tag in ["\"*\"", blake3::hash(b"kept").to_hex().as_str()] {
        check_http(gateway, &format!("PUT /files/note|if-none-match: {tag}"), "x", 412, "not_done");
    }
    let mut without_length = std::net::TcpStream::connect(gateway).unwrap();
    let (request, mut status) = (b"PUT /files/note HTTP/1.1\r\nhost: localhost\r\n\r\n", [0; 12]);
    without_length.write_all(request).and_then(|()| without_length.read_exact(&mut status)).unwrap();
    assert_eq!(&status, b"HTTP/1.1 411");
    let late_checksum = "1\r\nx\r\n0\r\ncontent-md5: AAAA\r\n\r\n";
    check_http(gateway, "PUT /files/note|transfer-encoding: chunked", late_checksum, 400, "checksum");
    check_http(desk.docs, "DELETE /v1/members/n9|if-match: \"1\"", "", 400, "one document");
    check_http(gateway, "PUT /files/note|content-encoding: identity\r\ncontent-encoding: gzip", "x", 415, "");
    check_http(gateway, "PUT /files/note|idempotency-key: 1", "x", 400, "If-Match");
    check_http(gateway, "PUT /files/note|x-idempotency-key: 1", "x", 400, "If-Match");
    let long = format!("PUT /files/note|content-disposition: attachment; filename={}", "a".repeat(5100));
    check_http(gateway, &long, "x", 400, "at most 5000");
    check_http(gateway, "PUT /files/folder/", "x", 400, "is a folder");
    check_http(gateway, "PUT /files/folder/", "", 201, "");
    check_http(gateway, "GET /files/note?acl", "", 200, "kept");
    let harmless =
        "x-amzn-trace-id: 1\r\nx-amz-cf-id: 1\r\nx-ms-client-principal: a\r\nupload-complete: ?1\r\nx-own: 1";
    check_http(gateway, &format!("PUT /files/note?|{harmless}"), "new", 200, "version");
    check_http(desk.docs, &format!("PUT /v1/collections/notes/documents/a|{harmless}"), "{}", 201, "receipt");
}

#[test]
fn a_key_counts_under_both_of_its_names_and_two_keys_are_refused() {
    let (desk, key, other) = (Desk::new(), "ab".repeat(16), "cd".repeat(16));
    let add = |headers: String, status| {
        check_http(desk.docs, &format!("POST /v1/collections/notes/documents|{headers}"), r#"{"n":1}"#, status, "");
    };
    add(format!("X-Idempotency-Key: {key}"), 201);
    add(format!("X-Idempotency-Key: {key}"), 201);
    add(format!("Idempotency-Key: {key}\r\nX-Idempotency-Key: {key}"), 201);
    add(format!("Idempotency-Key: {other}\r\nX-Idempotency-Key: {key}"), 400);
    add(format!("Idempotency-Key: {other}\r\nIdempotency-Key: {key}"), 400);
    desk.check("docs count notes --json", 0, r#""count":2"#);
}

/// The gateway once checked `If-Match` itself, and then deleted whatever was there.
#[test]
#[ignore = "slow"]
fn of_a_put_and_a_delete_with_one_condition_only_one_succeeds() {
    use std::io::{Read, Write};
    let (desk, port) = (Desk::new(), Port::keep());
    let _gateway = desk.site.start(&format!("ring gateway --listen {} --nodes {}", port.address, desk.ring));
    desk.site.until(&format!("ring stat note --at {}", port.address), 0, "");
    let headers = format!("host: localhost\r\nif-match: \"{}\"\r\ncontent-length: 0", blake3::hash(b"old"));
    for round in 0..20 {
        check_http(port.address, &format!("PUT /files/{round}"), "old", 201, "");
        let sent = ["PUT", "DELETE"].map(|method| {
            let mut stream = std::net::TcpStream::connect(port.address).expect("it listens");
            stream
                .write_all(format!("{method} /files/{round} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())
                .expect("is sent");
            stream
        });
        let mut lines = sent.map(|stream| std::io::read_to_string(stream.take(12)).expect("a response"));
        lines.sort();
        assert_eq!(lines, ["HTTP/1.1 200", "HTTP/1.1 412"]);
    }
}

#[test]
fn doubtful_rows_positions_and_numbers_are_shown_or_refused() {
    let desk = Desk::new();
    for (text, flags, status, said) in [
        (r"name,price,note\nlamp,950,old\nsofa,1,200,\nbed,700,\n", "", 0, "line 3 has more cells"),
        (r#"name,city,note\nAda,Graz,a\nBo,",b\n\nCy,Wien\nDi,",d\n"#, "", 0, "look like rows"),
        (r"_id,name\nDE,Germany\n,Nowhere\n", "", 0, "get new ids, first in line 3"),
        (r"_id,name\nDE,Germany\n,Nowhere\n", "--id _id", 1, "no value in '_id'"),
        (r"name,town\nAda,Graz\ntown,name\nLinz,Bo\n", "", 0, "line 3 looks like a header"),
        (r"name,n\na,1\n", "--from 9", 1, "no such position"),
        (r"[\n{},\n{}\n]", "--from 1:5", 1, "no such position"),
        (r"{}\n", "--from 9", 1, "no such position"),
    ] {
        desk.check(&format!("printf '{text}' | docs import notes - --dry-run {flags}"), status, said);
    }
    let import = format!("echo '{{}} {{}} {{}}' | docs import brief - --create --batch 1 --key {}", "ab".repeat(16));
    desk.check(&format!("docs create brief --expire-after 1h && {import} && {import}"), 0, "");
    desk.check(&import.replacen("{}", r#"{"n":1}"#, 1), 1, "which may be imported");
    desk.check("docs count brief --json", 0, r#""count":3"#);
    desk.check(r#"docs delete brief --where '{"n":9007199254740993.0}'"#, 0, "in the filter");
}
