use super::super::durability::Durability;
use super::super::name::FileName;
use super::super::netmap::Netmap;
use super::super::old_data::manifest::tests::manifest;
use super::client_replies::{FileRow, FileStat, ListLine, PushReceipt, RangeHeader};
use super::reply::{self, ErrorCode};
use super::*;
use bytes::Bytes;
use proptest::prelude::*;

fn name(text: &str) -> FileName {
    FileName::from_bytes(text.as_bytes()).expect("is taken")
}

fn chunk(name_text: &str) -> ChunkName {
    ChunkName { name: name(name_text), part: 2, parts: 3 }
}

/// Parses all input of a connection and joins the body chunks.
fn heard(input: &[u8], chunk: usize) -> Vec<ParsedInput> {
    let (mut reader, mut all) = (RequestParser::default(), Vec::new());
    let mut take = |heard: ParsedInput| match (all.last_mut(), heard) {
        (Some(ParsedInput::Body(body)), ParsedInput::Body(more)) => *body = [&body[..], &more[..]].concat().into(),
        (_, heard) => all.push(heard),
    };
    for bytes in input.chunks(chunk.max(1)) {
        let mut bytes = Bytes::copy_from_slice(bytes);
        while let Some(heard) = reader.read(&mut bytes) {
            take(heard);
        }
        assert!(bytes.is_empty());
    }
    reader.end().into_iter().for_each(take);
    all
}

#[test]
fn every_verb_is_read() {
    let list = |prefix: &[u8], after: &[u8], limit| {
        RingRequest::ListPage(ListRequest { prefix: prefix.into(), after: after.into(), limit, by_folder: false })
    };
    let rows: Vec<(&str, RingRequest)> = vec![
        ("AUTH s3cret", RingRequest::Auth("s3cret".into())),
        ("NODE PING", RingRequest::Ping),
        ("NODE CLUSTER", RingRequest::Cluster),
        ("node ping", RingRequest::Ping),
        ("Node Status", RingRequest::Status),
        ("NODE NEXT 127.0.0.1:7001", RingRequest::Next("127.0.0.1:7001".into())),
        ("NODE HEAL", RingRequest::Heal),
        ("NODE HEAL ", RingRequest::Heal),
        ("NODE WHATIF 7001,7002", RingRequest::WhatIf(vec!["7001".into(), "7002".into()])),
        ("NODE REBALANCE", RingRequest::Rebalance(RebalanceRate::Usual)),
        ("NODE REBALANCE 1000", RingRequest::Rebalance(RebalanceRate::Bytes(1000))),
        ("NODE REBALANCE stop", RingRequest::Rebalance(RebalanceRate::Stop)),
        ("NODE REBALANCE status", RingRequest::Rebalance(RebalanceRate::Status)),
        ("NODE DRAIN a:1", RingRequest::Drain("a:1".into())),
        ("NODE FORGET a:1", RingRequest::Forget("a:1".into())),
        ("NETMAP GET", RingRequest::Netmap { all: false }),
        ("NETMAP GET-ALL", RingRequest::Netmap { all: true }),
        ("NETMAP DISCOVER", RingRequest::Discover),
        ("TOPOLOGY WALK", RingRequest::Walk),
        ("FILE LIST", RingRequest::List),
        ("FILE LIST a%2Fb", list(b"a/b", b"", 1000)),
        ("FILE LIST - x%20y 5", list(b"", b"x y", 5)),
        ("FILE LIST %2D - 99999999999", list(b"-", b"", 1000)),
        ("FILE PUSH 0 a", RingRequest::Push { size: 0, name: name("a") }),
        ("file push 007  a  b ", RingRequest::Push { size: 7, name: name(" a  b ") }),
        ("FILE PUSH-IF none 3 a", RingRequest::PushIf { expected: ExpectedVersion::Nothing, size: 3, name: name("a") }),
        (
            "FILE PUSH-IF 12 3 a",
            RingRequest::PushIf { expected: ExpectedVersion::Version(12), size: 3, name: name("a") },
        ),
        ("FILE PUSH stream a b", RingRequest::PushStream { expected: None, name: name("a b") }),
        ("FILE PUSH-IF none STREAM a", RingRequest::push(name("a"), None, Some(ExpectedVersion::Nothing))),
        (
            "FILE LIST-DIR",
            RingRequest::ListPage(ListRequest { prefix: Vec::new(), after: Vec::new(), limit: 1000, by_folder: true }),
        ),
        ("FILE PULL -rf", RingRequest::Pull(name("-rf"))),
        ("FILE GET 5 10 a b", RingRequest::Get { offset: 5, length: 10, name: name("a b") }),
        ("FILE STAT a", RingRequest::Stat(name("a"))),
        ("FILE MANIFEST a", RingRequest::Manifest(name("a"))),
        ("FILE EXPLAIN a", RingRequest::Explain(name("a"))),
        ("FILE DELETE a", RingRequest::Delete(name("a"))),
        ("FILE UNDO a", RingRequest::Undo(name("a"))),
        ("FILE SCRUB", RingRequest::Scrub(None)),
        ("FILE SCRUB a", RingRequest::Scrub(Some(name("a")))),
        ("FILE GET-CHUNK a b.part-002-of-003", RingRequest::GetChunk(chunk("a b"))),
        (
            "FILE GET-BACKUP-CHUNK x.part-001-of-001.part-002-of-003",
            RingRequest::GetBackupChunk(chunk("x.part-001-of-001")),
        ),
        ("FILE GET-CHUNK-FOR-BACKUP a.part-002-of-003", RingRequest::GetChunkForBackup(chunk("a"))),
        ("STALE FILE PULL a b", RingRequest::Stale(Box::new(RingRequest::Pull(name("a b"))))),
        ("stale file list", RingRequest::Stale(Box::new(RingRequest::List))),
    ];
    for (line, request) in rows {
        assert_eq!(parse(line.as_bytes()), Ok(request.clone()), "{line}");
        assert_eq!(parse(request.to_string().as_bytes()), Ok(request), "{line}: as it is printed");
    }
}

#[test]
fn only_the_length_zero_completes_a_stream_and_its_frames_are_never_requests() {
    let (begun, ping) = (RingRequest::push(name("a"), None, None), ParsedInput::Request(RingRequest::Ping));
    let (begun, body) = (ParsedInput::Request(begun), ParsedInput::Body("hi0\nNODE PING\n".into()));
    let frames = "FILE PUSH stream a\n2\nhi\n\r\n12\r\n0\nNODE PING\n";
    for chunk in [1, 7, 100] {
        let after = |rest: &str| heard(format!("{frames}{rest}").as_bytes(), chunk);
        assert_eq!(after("0\nNODE PING\n"), [begun.clone(), body.clone(), ParsedInput::BodyEnds, ping.clone()]);
        assert_eq!(after("0"), [begun.clone(), body.clone()], "a further digit might have followed");
        assert!(matches!(&after("-1\nNODE PING\n")[2..], [ParsedInput::Refused(it)] if it.then == AfterError::Close));
    }
    for line in ["FILE PUSH stream ../a", "STALE FILE PUSH stream a"] {
        assert_eq!(parse(line.as_bytes()).map_err(|it| it.then), Err(AfterError::Close), "{line}");
    }
    let (mut parser, mut input) = (RequestParser::default(), Bytes::from(format!("{frames}0\nNODE STATUS\n")));
    parser.read(&mut input);
    parser.skip_body();
    assert_eq!(parser.read(&mut input), Some(ParsedInput::Request(RingRequest::Status)));
}

#[test]
fn every_refusal_says_what_is_wrong_and_how_the_connection_continues() {
    let unknown = [
        ("", "unknown command namespace: ''"),
        ("HELLO", "unknown command namespace: 'HELLO'"),
        ("FOO BAR", "unknown command namespace: 'FOO'"),
        (" NODE PING", "unknown command namespace: ''"),
        ("NODE", "unknown NODE command"),
        ("NODE  PING", "unknown NODE command"),
        ("NODE JUMP", "unknown NODE command"),
        ("NETMAP JUMP", "unknown NETMAP command"),
        ("TOPOLOGY JUMP", "unknown TOPOLOGY command"),
        ("FILE JUMP", "unknown FILE command"),
        ("STALE", "STALE expects FILE PULL, GET, LIST, STAT, MANIFEST or EXPLAIN"),
        ("STALE NODE PING", "STALE expects FILE PULL, GET, LIST, STAT, MANIFEST or EXPLAIN"),
        ("STALE STALE FILE PULL a", "STALE expects FILE PULL, GET, LIST, STAT, MANIFEST or EXPLAIN"),
    ];
    let without_size = [
        ("FILE PUSH", "invalid size for FILE PUSH"),
        ("FILE PUSH -1 a", "invalid size for FILE PUSH"),
        ("FILE PUSH +1 a", "invalid size for FILE PUSH"),
        ("FILE PUSH 1e3 a", "invalid size for FILE PUSH"),
        ("FILE PUSH 0x10 a", "invalid size for FILE PUSH"),
        ("FILE PUSH 9223372036854775808 a", "invalid size for FILE PUSH"),
        ("FILE PUSH 99999999999999999999999 a", "invalid size for FILE PUSH"),
        ("FILE PUSH a", "invalid size for FILE PUSH"),
        ("FILE PUSH  5 a", "invalid size for FILE PUSH"),
        ("FILE PUSH-IF new 5 a", "invalid version for FILE PUSH-IF: a number, or none"),
    ];
    let others = [
        ("NODE PING now", "NODE PING takes no arguments"),
        ("NODE NEXT", "missing address for NODE NEXT"),
        ("NODE NEXT ", "missing address for NODE NEXT"),
        ("NODE NEXT a b", "invalid address for NODE NEXT: host:port"),
        ("NODE WHATIF 1,,2", "NODE WHATIF expects ports: NODE WHATIF 7001,7002"),
        ("NODE REBALANCE -5", "NODE REBALANCE expects bytes per second, stop, status or no argument"),
        ("FILE PULL", "missing file name for FILE PULL"),
        ("FILE GET-CHUNK", "missing file name for FILE GET-CHUNK"),
        ("FILE GET-CHUNK a", "invalid chunk for FILE GET-CHUNK: <name>.part-001-of-003"),
        ("FILE GET 5 a", "invalid range for FILE GET: FILE GET <offset> <length> <name>"),
        ("FILE PULL ../x", "NAME the name has '.' or '..' between slashes: remove it"),
        ("FILE GET-CHUNK ../x.part-001-of-003", "NAME the name has '.' or '..' between slashes: remove it"),
        ("FILE DELETE /etc/x", "NAME the name begins with '/': remove it"),
        ("AUTH", "AUTH the token is missing: AUTH <token>"),
        ("NODE HEAL-HOP t a", "node verb"),
        ("NODE HEAL-DONE t", "node verb"),
        ("NETMAP SET 7000=Alive", "node verb"),
        ("TOPOLOGY DONE x", "node verb"),
        ("FILE TAGS-SET a:1:2:3", "node verb"),
        ("FILE NOTIFY-CHUNK-SAVED a", "node verb"),
    ];
    let refused = |text: &str, then| Err(InvalidRequest { text: text.into(), then });
    for (line, text) in unknown {
        assert_eq!(parse(line.as_bytes()), refused(text, AfterError::CloseIfFirst), "{line}");
    }
    for (line, text) in without_size {
        assert_eq!(parse(line.as_bytes()), refused(text, AfterError::Close), "{line}");
    }
    for (line, text) in others {
        assert_eq!(parse(line.as_bytes()), refused(text, AfterError::NextLine), "{line}");
    }
    for line in ["FILE PUSH 5", "FILE PUSH 5 "] {
        assert_eq!(
            parse(line.as_bytes()),
            refused("missing file name for FILE PUSH", AfterError::SkipBody(5)),
            "{line}"
        );
    }
    for list in ["FILE LIST %zz", "FILE LIST a b c", "FILE LIST a b 0", "FILE LIST a b 5 x", "FILE LIST  a"] {
        assert!(parse(list.as_bytes()).is_err_and(|refused| refused.text.starts_with("FILE LIST expects")), "{list}");
    }
}

/// Returns whether a connection executes `FILE DELETE y` after `first`.
fn deletes_after(first: &str) -> bool {
    let input = format!("{first}\r\nFILE DELETE y\n");
    heard(input.as_bytes(), 7).contains(&ParsedInput::Request(RingRequest::Delete(name("y"))))
}

#[test]
fn a_connection_that_begins_in_another_protocol_executes_nothing() {
    for first in
        ["POST / HTTP/1.1\r\nHost: 127.0.0.1:7000\r\n", "FILE / HTTP/1.1", "HELLO", "", "EHLO x", "\u{16}\u{3}\u{1}"]
    {
        assert!(!deletes_after(first), "{first:?}");
    }
    assert!(deletes_after("NODE PING\r\nHELLO"), "a mistake after a request does not close the connection");
    assert!(deletes_after("FILE PULL"), "nor does a request without its name");
}

#[test]
fn the_body_of_a_refused_push_is_never_executed() {
    let heard = heard(b"FILE PUSH 12 ../x\nFILE DELETE NODE PING\r\n", 7);
    let [ParsedInput::Refused(refused), ParsedInput::Request(RingRequest::Ping)] = &heard[..] else {
        panic!("{heard:?}")
    };
    assert_eq!(refused.then, AfterError::SkipBody(12));
    for first in [
        "FILE PUSH 5000.0 x",
        "FILE PUSH 99999999999999999999 x",
        "FILE PUSH-IF new 5 x",
        "FILE RELAY-STREAM t a 5 1 0 x",
    ] {
        assert!(!deletes_after(&format!("NODE PING\n{first}")), "{first}");
    }
    let heard = super::tests::heard(b"STALE FILE PUSH 5 x\nhelloNODE PING\n", 100);
    assert!(matches!(&heard[..], [ParsedInput::Refused(_), ParsedInput::Request(RingRequest::Ping)]), "{heard:?}");
}

#[test]
fn bodies_stand_between_requests() {
    let input = b"FILE PUSH 5 a\nhelloFILE PUSH 0 b\nFILE LIST\r\nnode ping";
    let push = |size, text| ParsedInput::Request(RingRequest::Push { size, name: name(text) });
    let body = ParsedInput::Body(Bytes::from_static(b"hello"));
    let (ends, list, ping) =
        (ParsedInput::BodyEnds, ParsedInput::Request(RingRequest::List), ParsedInput::Request(RingRequest::Ping));
    assert_eq!(heard(input, 1000), [push(5, "a"), body, ends.clone(), push(0, "b"), ends, list, ping]);
}

#[test]
fn a_body_that_is_not_wanted_is_skipped() {
    let mut reader = RequestParser::default();
    let mut bytes = Bytes::from_static(b"FILE PUSH 5 a\nheNODE");
    assert!(matches!(reader.read(&mut bytes), Some(ParsedInput::Request(RingRequest::Push { .. }))));
    assert_eq!(reader.body_left(), Some(5));
    reader.skip_body();
    assert_eq!((reader.read(&mut bytes), reader.body_left()), (None, None));
    let mut bytes = Bytes::from_static(b" PING\nNODE PING\n");
    assert!(matches!(reader.read(&mut bytes), Some(ParsedInput::Refused(_))), "what was skipped is 5 bytes");
    assert_eq!(reader.read(&mut bytes), Some(ParsedInput::Request(RingRequest::Ping)));
}

#[test]
fn a_line_has_a_limit() {
    let mut line = b"FILE PULL ".to_vec();
    line.resize(HEADER_BYTES_MAX - 1, b'x');
    line.push(b'\n');
    let refused = |input: &[u8], chunk| match &heard(input, chunk)[..] {
        [ParsedInput::Refused(refused), ..] => refused.clone(),
        other => panic!("{other:?}"),
    };
    assert!(refused(&line, 100).text.starts_with("NAME"), "the longest is read");
    line.insert(10, b'x');
    for chunk in [1, 100, 100_000] {
        let refused = refused(&line, chunk);
        assert!(refused.then == AfterError::Close && refused.text.contains("longer than 8192"), "{refused:?}");
    }
    assert_eq!(heard(&vec![b'x'; 1 << 20], 1 << 20).len(), 1, "and what follows is not read");
}

#[test]
fn answers_are_lines() {
    let file =
        super::super::old_data::first_ring::file(&manifest("a", 3, 16 << 20, &[1, 2, 3, 4, 5]), Default::default());
    let (size, version, copies, durability) = (16 << 20, 3, 2, Durability::Group);
    let root = "aa".repeat(32);
    let stored = format!("STORED 16777216 {root} v3 copies=2 durability=group\n");
    let pushed = format!("FILE 16777216 bytes split into 5 chunks and distributed\n{stored}OK\n");
    assert_eq!(
        PushReceipt { size, chunks: 5, root: root.clone(), version, copies, durability }.to_string(),
        pushed,
        "the last line is OK alone"
    );
    let row = format!("\"a,\"\"b\"\" \",7000,16777216,3,5,2,1700000000123,{root}\n");
    let (name, start, mtime_ms) = ("a,\"b\" ".into(), "7000".into(), file.content.mtime_ms);
    assert_eq!(
        ListLine::Row(FileRow { name, start, size, version, parts: 5, copies, mtime_ms, root }).to_string(),
        row
    );
    assert!(reply::CSV_HEADER.starts_with("name,start,size"));
    assert_eq!(reply::error("two\nlines").line(), "ERR two lines\n");
    assert_eq!(reply::error_with_code(ErrorCode::Unavailable, "no quorum").line(), "ERR UNAVAILABLE no quorum\n");
    assert_eq!(reply::status("h:7000", None), "PORT h:7000\nNEXT <unset>\nOK\n");
    assert_eq!(reply::walk(&["7000".into(), "7001".into()]), "7000->7001\n7001->7000\nOK\n");
    assert_eq!(reply::walk(&["7000".into()]), "7000->7000\nOK\n");
    assert_eq!(reply::netmap(&Netmap::default(), false), "(empty)\nOK\n");
    assert_eq!(ListLine::End(None).to_string(), "OK\n");
    assert_eq!(ListLine::End(Some(b"a b".to_vec())).to_string(), "OK after=a%20b\n");
    assert_eq!(ListLine::End(Some(b"-".to_vec())).to_string(), "OK after=%2D\n");
    assert_eq!(RangeHeader::of(5, &file).to_string(), "OK 5 of 16777216 v3\n");
    assert_eq!(reply::chunk("h:1", 7, &chunk("a")), "FILE RESP-CHUNK h:1 7 a.part-002-of-003\n");
    assert!(FileStat::of(&file, 2).to_string().ends_with(" v3 parts=5 copies=2 mtime=1700000000123 state=live\n"));
    let parts = reply::manifest(&file, |node| format!("{}", 7000 + node.0));
    assert!(parts.starts_with("part 1 start=0 size=4194304 digest=0000") && parts.ends_with("slot=7005\nOK\n"));
    assert_eq!(reply::what_if(&Default::default()), "files=0 unreadable=0 bytes=0 degraded=0\nOK\n");
}

fn script() -> impl Strategy<Value = Vec<u8>> {
    let line = prop_oneof![
        "(FILE|NODE|NETMAP|TOPOLOGY|file) (PUSH|PUSH-IF|LIST|PULL|GET|PING|GET-CHUNK|SCRUB) (none )?[0-9]{0,2} ?[a ./%-]{0,6}\r?\n",
        "FILE PUSH [0-9] [a-c]{1,3}\n[a-z]{0,9}",
        "\\PC{0,30}\n",
    ];
    let lines = prop::collection::vec(line.prop_map(String::into_bytes), 0..6);
    (lines, prop::collection::vec(any::<u8>(), 0..20)).prop_map(|(lines, junk)| [lines.concat(), junk].concat())
}

proptest! {
    #[test]
    fn byte_by_byte_is_at_once(script in script(), chunk in 2..20usize) {
        let at_once = heard(&script, script.len());
        prop_assert_eq!(&heard(&script, 1), &at_once);
        prop_assert_eq!(&heard(&script, chunk), &at_once);
    }

    #[test]
    fn what_is_printed_is_read(script in script()) {
        for heard in heard(&script, script.len()) {
            if let ParsedInput::Request(request) = heard {
                prop_assert_eq!(parse(request.to_string().as_bytes()), Ok(request));
            }
        }
    }
}

#[test]
fn a_write_can_ask_only_for_a_folder_above_its_file() {
    let choice = super::json::to_json(&crate::service::ring::catalog::PartChoice::of([(1, None)]));
    for (folder, is_valid) in [("mine/", true), ("other/", false), ("mi", false), ("mine/x/", false)] {
        let push = format!(r#"FILE PUSH json {{"name":"mine/x","size":0,"target":{{"in_folder":"{folder}"}}}}"#);
        let completion = format!(
            r#"FILE JSON {{"complete_upload":{{"name":"mine/x","folder":"{folder}","choice":{choice},"labels":{{"attributes":{{}}}},
            "upload":{{"incarnation":{{"node":1,"number":1}},"number":1}}}}}}"#
        );
        assert_eq!([push, completion].map(|line| parse(line.as_bytes()).is_ok()), [is_valid; 2], "{folder}");
    }
}

#[test]
fn the_labels_of_an_upload_leave_room_for_those_of_its_completion() {
    let begins = |quotes: usize| {
        let labels = format!(r#"{{"attributes":{{"a":"{}"}}}}"#, r#"\""#.repeat(quotes));
        parse(format!(r#"FILE JSON {{"begin_upload":{{"name":"x","labels":{labels}}}}}"#).as_bytes()).is_ok()
    };
    assert_eq!([2900, 3000].map(begins), [true, false]);
}
