//! Fuzz target for the ring's untrusted input: request lines, files on disk and map values.
//!
//! ```text
//!   [chunk][text protocol, or a log of parts, or a manifest, or a netmap]
//! ```

use super::netmap::Netmap;
use super::old_data::manifest::FileManifest;
use super::old_data::part_log::{FRAME_BYTES_MAX, ScanItem, Scanner, scan};
use super::text::{HEADER_BYTES_MAX, ParsedInput, RequestParser, RingRequest, parse};
use bytes::Bytes;

/// Checks that any input is either parsed (as requests, records and values) or rejected.
/// The result must not depend on how the input is split into chunks.
pub fn ring(input: &[u8]) {
    let (chunk, input) = input.split_first().map_or((1, input), |(chunk, rest)| (usize::from(*chunk).max(1), rest));
    let at_once = connection(input, input.len().max(1), false);
    assert_eq!(connection(input, chunk, false), at_once, "cut at {chunk}");
    for item in &at_once {
        match item {
            ParsedInput::Request(request) => printed(request),
            ParsedInput::Refused(refused) => assert!(!refused.text.is_empty(), "says what is wrong"),
            ParsedInput::Body(_) | ParsedInput::BodyEnds => {}
        }
    }
    let found = scan(input);
    assert_eq!(log(input, chunk), found, "cut at {chunk}");
    records(&found);
    if let Ok(manifest) = FileManifest::decode_whole(input) {
        assert_eq!(FileManifest::decode_whole(&manifest.encode_whole()), Ok(manifest));
    }
    if let Ok(map) = Netmap::from_entries(&String::from_utf8_lossy(input)) {
        assert_eq!(Netmap::from_entries(&map.entries()), Ok(map));
    }
}

/// Parses all input of a connection and joins the body chunks. `forgetful` resets the parser after each chunk.
fn connection(input: &[u8], chunk: usize, forgetful: bool) -> Vec<ParsedInput> {
    let (mut reader, mut all) = (RequestParser::default(), Vec::new());
    let take = |all: &mut Vec<ParsedInput>, item| match (all.last_mut(), item) {
        (Some(ParsedInput::Body(body)), ParsedInput::Body(more)) => *body = [&body[..], &more[..]].concat().into(),
        (_, item) => all.push(item),
    };
    for bytes in input.chunks(chunk) {
        let mut bytes = Bytes::copy_from_slice(bytes);
        while let Some(item) = reader.read(&mut bytes) {
            take(&mut all, item);
        }
        assert!(bytes.is_empty(), "everything is used up");
        assert!(reader.kept() < HEADER_BYTES_MAX, "less than a line is kept");
        if forgetful {
            reader = RequestParser::default();
        }
    }
    reader.end().into_iter().for_each(|item| take(&mut all, item));
    all
}

/// Checks that a printed request parses to the same request, and that its name gives a safe file name.
fn printed(request: &RingRequest) {
    let line = request.to_string();
    assert_eq!(parse(line.as_bytes()).as_ref(), Ok(request), "{line}");
    if let RingRequest::Push { name, .. } | RingRequest::Pull(name) = request {
        let file = name.part_file(1, 1);
        assert!(!file.contains('/') && !file.starts_with('.') && file.len() <= 254, "{file}");
    }
}

fn log(input: &[u8], chunk: usize) -> Vec<ScanItem> {
    let (mut scanner, mut found) = (Scanner::default(), Vec::new());
    for bytes in input.chunks(chunk) {
        scanner.push(bytes);
        found.extend(std::iter::from_fn(|| scanner.next_item()));
        assert!(scanner.kept() <= FRAME_BYTES_MAX + chunk, "one record is kept");
    }
    scanner.end();
    found.extend(std::iter::from_fn(|| scanner.next_item()));
    found
}

/// Checks that the scanned items are in order, and that each record is unchanged after encoding and scanning.
fn records(found: &[ScanItem]) {
    let mut end = 0;
    for found in found {
        match found {
            ScanItem::Record { at, record } => {
                assert!(*at >= end);
                let mut bytes = Vec::new();
                record.put(&mut bytes);
                end = at + 1;
                assert_eq!(scan(&bytes), [ScanItem::Record { at: 0, record: record.clone() }]);
            }
            ScanItem::Damaged { from, to } => {
                assert!(end <= *from && from < to);
                end = *to;
            }
            ScanItem::Torn { from } | ScanItem::Newer { at: from } => assert!(end <= *from),
        }
    }
}

/// Bodies with bugs that the kept corpus must catch.
pub mod planted {
    use super::*;

    /// A line that comes in two chunks is two.
    pub fn forgets_half_a_line(input: &[u8]) {
        let (chunk, input) = input.split_first().expect("is not empty");
        let at_once = connection(input, input.len().max(1), false);
        assert_eq!(connection(input, usize::from(*chunk).max(1), true), at_once);
    }

    /// A log ends where a record is damaged.
    pub fn stops_at_damage(input: &[u8]) {
        let whole = |found: &[ScanItem]| found.iter().filter(|found| matches!(found, ScanItem::Record { .. })).count();
        let found = scan(&input[1..]);
        let until = found.iter().position(|found| !matches!(found, ScanItem::Record { .. })).unwrap_or(found.len());
        assert_eq!(whole(&found), whole(&found[..until]));
    }
}

#[cfg(test)]
mod tests {
    use super::super::ids::PartId;
    use super::super::old_data::manifest::tests::manifest;
    use super::super::old_data::part_log::PartRecord;

    /// Writes the binary inputs of the corpus; run by hand when a format changes.
    #[test]
    #[ignore = "writes to tests/corpus"]
    fn write_the_corpus() {
        let dir = std::path::PathBuf::from(std::env::var("CORPUS").expect("names the folder"));
        let one = manifest("a b", 2, 10, &[1, 2, 3]);
        let mut log = vec![5];
        PartRecord::committed(&one).put(&mut log);
        let first = log.len();
        PartRecord::Removed(PartId { push: one.push, part: 1 }).put(&mut log);
        let write = |name: &str, bytes: &[u8]| std::fs::write(dir.join(name), bytes).expect("is written");
        write("log", &log);
        write("log_torn", &log[..log.len() - 3]);
        let mut damaged = log.clone();
        damaged[first / 2] ^= 4;
        write("log_damaged", &damaged);
        write("log_long", &[&[9, 0xF5, b'R', b'N', 0xA7, 0xFF, 0xFF, 0xFF, 0xFF, 0, 0, 0, 0][..], &log[1..]].concat());
        write("manifest", &[&[3][..], &one.encode_whole()].concat());
    }
}
