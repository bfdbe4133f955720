//! Files of unknown length.

use super::RingWorld;
use nodewright::service::ring::member::Config;
use nodewright::sim::NodeIndex;
use std::time::Duration;

pub(super) const EXTENT: usize = 300_000;

pub(super) fn config() -> Config {
    Config { extent_bytes: EXTENT as u64, ..Config::default() }
}

pub(super) fn content(size: usize) -> Vec<u8> {
    let mut content = vec![0; size];
    fastrand::Rng::with_seed(size as u64).fill(&mut content);
    content
}

/// Returns the request `line` with the frames of `content`.
pub(super) fn stream(line: &str, content: &[u8]) -> Vec<u8> {
    let mut request = format!("{line}\n").into_bytes();
    for frame in content.chunks(70_001).chain([&[][..]]) {
        request.extend(format!("{}\n", frame.len()).bytes().chain(frame.iter().copied()));
    }
    request
}

fn say(ring: &mut RingWorld, request: Vec<u8>) -> String {
    String::from_utf8_lossy(&ring.bytes(0, request)).into_owned()
}

#[test]
fn a_stream_is_whole_at_every_border_and_spreads_over_all_nodes() {
    let mut ring = RingWorld::start(5, &config());
    let small = 256 << 10;
    for size in [7 * EXTENT, 0, 1, small, small + 1, EXTENT, EXTENT + 1, EXTENT + small + 1, 2 * EXTENT] {
        let content = content(size);
        let answer = say(&mut ring, stream(&format!("FILE PUSH stream {size}"), &content));
        assert!(answer.contains(&format!("\nSTORED {size} {} v", blake3::hash(&content))), "{size}: {answer}");
        assert!(answer.contains(" copies=2 ") && (0..5).all(|node| ring.parts(node) > 0), "{size}: {answer}");
        assert!(ring.bytes(1, format!("FILE PULL {size}\n").into()) == content, "{size}");
    }
    let across = ring.bytes(2, format!("FILE GET {} 4 {}\n", EXTENT - 2, 2 * EXTENT).into());
    assert!(across.ends_with(&content(2 * EXTENT)[EXTENT - 2..EXTENT + 2]));
    (0..5).for_each(|node| ring.crash(&[node]));
    ring.restart(&[0, 1, 2, 3, 4]);
    ring.until_alive(5);
    assert!(ring.until(0, "FILE SCRUB\n", |answer| answer.starts_with("OK")).ends_with(" bad=0\n"));
}

#[test]
fn a_stream_that_fails_stores_nothing_and_leaves_no_chunk() {
    let mut ring = RingWorld::start(3, &Config { size_max: 5 * EXTENT as u64, ..config() });
    ring.store(0, "file", b"before");
    let (chunks, whole) = (ring.chunks(), stream("FILE PUSH stream file", &content(4 * EXTENT)));
    let unended = &whole[..whole.len() - 2];
    for (request, expected) in [
        (unended.to_vec(), "ERR the stream ended before a frame of the length 0: nothing was stored\n"),
        (
            [unended, b"end\nNODE PING\n"].concat(),
            "ERR a frame must begin with its length on a line of its own: nothing was stored\n",
        ),
        (
            stream("FILE PUSH stream file", &content(8 * EXTENT)),
            "ERR at most 1500000 bytes are allowed: nothing was stored\n",
        ),
        (stream("FILE PUSH-IF 1000 stream other", b"NODE PING\n"), "ERR CONFLICT file not found\n"),
    ] {
        assert_eq!(say(&mut ring, request), expected);
    }
    ring.world.run_for(Duration::from_secs(40));
    assert_eq!((ring.text(1, "FILE PULL file\n").as_str(), ring.chunks()), ("before", chunks));
}

#[test]
fn the_condition_of_a_stream_must_still_hold_at_its_end() {
    let mut ring = RingWorld::start(3, &config());
    ring.store(0, "first", b"content");
    let (chunks, long) = (ring.chunks(), ring.begin(0, stream("FILE PUSH-IF none stream file", &content(9 * EXTENT))));
    while ring.chunks() == chunks {}
    ring.store(1, "file", b"quicker");
    assert!(ring.end(&long).starts_with("ERR CONFLICT the file has version "));
    ring.world.run_for(Duration::from_secs(40));
    assert_eq!((ring.text(2, "FILE PULL file\n").as_str(), ring.chunks()), ("quicker", 2 * chunks));
}

#[test]
fn a_short_stream_fits_on_disks_that_have_no_room_for_a_whole_extent() {
    let mut ring = RingWorld::start(3, &Config::default());
    ring.store(0, "first", b"content");
    (0..3).for_each(|node| ring.world.set_disk_space(NodeIndex(node), Some(12 << 20)));
    let answer = say(&mut ring, stream("FILE PUSH stream file", &content(EXTENT)));
    assert!(answer.contains(" copies=2 "), "{answer}");
}

#[test]
fn a_list_by_folder_names_each_folder_once_also_across_pages() {
    let mut ring = RingWorld::start(1, &Config::default());
    for name in ["a", "a/1", "a/b/2", "a/b/3", "a/c,d/4", "a/e", "b/5"] {
        ring.store(0, name, b"x");
    }
    let mut rows = |request: &str| {
        let page = ring.text(0, &format!("FILE LIST-DIR {request}\n"));
        Vec::from_iter(page.lines().skip(1).map(|row| row.split(",alpha,").next().unwrap_or(row).to_owned()))
    };
    assert_eq!(rows("-"), ["a", "a/,,,,,,,", "b/,,,,,,,", "OK"]);
    assert_eq!(rows("a/ - 2"), ["a/1", "a/b/,,,,,,,", "OK after=a%2Fb%2F"]);
    assert_eq!(rows("a/ a%2Fb%2F 2"), ["\"a/c,d/\",,,,,,,", "a/e", "OK"]);
}
