//! `nodewright-lab soak`: what counts as growth, when nodes are killed, and a short run against a document store.

use nodewright::cli::mesh::FaultAction;
use nodewright::cli::records::ProcessSample;
use nodewright_lab::soak::{compare, script};
use serde_json::Value;
use std::process::Command;
use std::time::Duration;

fn samples(rss: impl Fn(u64) -> u64, descriptors: impl Fn(u64) -> u32) -> Vec<ProcessSample> {
    (0..600)
        .map(|s| ProcessSample {
            at_ms: s * 1000,
            rss_bytes: rss(s),
            threads: 20,
            descriptors: descriptors(s),
            ..ProcessSample::default()
        })
        .collect()
}

fn flat(samples: &[ProcessSample]) -> bool {
    compare("alpha", samples, Duration::from_secs(600), Duration::from_secs(60))
        .expect("the samples can be compared")
        .flat
}

#[test]
fn what_grows_is_seen_and_what_wavers_is_not() {
    assert!(flat(&samples(|s| 20_000_000 + s % 7 * 100_000, |_| 12)));
    assert!(!flat(&samples(|s| 20_000_000 + s * 10_000, |_| 12)));
    assert!(!flat(&samples(|_| 20_000_000, |s| 12 + s as u32 / 20)));
}

#[test]
fn the_later_half_is_killed_in_turn_and_is_back_before_the_end() {
    let s = Duration::from_secs;
    let script = script(4, s(60), s(20)).unwrap();
    assert_eq!(
        script,
        [
            (s(20), FaultAction::Kill(2)),
            (s(30), FaultAction::Restart(2)),
            (s(40), FaultAction::Kill(3)),
            (s(50), FaultAction::Restart(3))
        ]
    );
}

#[test]
fn killed_clusters_under_load_lose_nothing() {
    let output = Command::new(nodewright_lab::built())
        .args(["soak", "docs", "--rounds", "3", "--clients", "2", "--json"])
        .output()
        .expect("the command starts");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    let verdict: Value = serde_json::from_str(text.lines().last().expect("a verdict")).expect("JSON");
    assert_eq!(verdict["verdict"], "ok", "{verdict}");
    assert!(verdict["acknowledged"].as_u64() > Some(60), "{verdict}");
}
