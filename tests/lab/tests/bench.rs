//! Runs each benchmark of `nodewright-lab bench` briefly and checks its output format.
//!
//! The benchmarks need a release build: `cargo test --release --test lab -- bench::`.

use nodewright_lab::bench::figure::{self, median, quantile};
use std::collections::BTreeMap;
use std::process::Command;

type Figure = BTreeMap<String, serde_json::Value>;

fn bench(arguments: &[&str]) -> Vec<Figure> {
    let mut command = Command::new(nodewright_lab::built());
    let output = command.arg("bench").args(arguments).args(["--for", "200ms", "--rounds", "1", "--json"]).output();
    let output = output.expect("starts");
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8(output.stdout).expect("text");
    lines.lines().map(|line| serde_json::from_str(line).expect("one object a line")).collect()
}

/// Checks the keys of a result, that its value is positive, and its ratio to the baseline.
fn check(figure: &Figure, name: &str, unit: &str) {
    assert_eq!(figure["figure"], name);
    assert_eq!(figure["unit"], unit);
    let number = |key: &str| figure[key].as_f64().unwrap_or_else(|| panic!("{key} of {name} is no number"));
    let ratio = number("value") / number("roofline");
    assert!(ratio > 0.0 && (ratio / number("ratio") - 1.0).abs() < 1e-6, "{figure:?}");
    assert!(number("rss_bytes_max") > 1e6, "{figure:?}");
    assert_eq!(number("runs"), 1.0);
    assert_eq!(figure.contains_key("p99_us"), unit == "us", "{figure:?}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs a release build")]
fn rates_stand_beside_their_rooflines() {
    let link = bench(&["link"]);
    assert_eq!(link.len(), 2);
    check(&link[0], "link 64 B", "1/s");
    check(&link[1], "link 1 KiB", "1/s");
    check(&bench(&["broadcast", "--nodes", "3"])[0], "broadcast 64 B", "1/s");
    let reliable = bench(&["reliable", "--nodes", "3", "--size", "128"]);
    check(&reliable[0], "reliable 128 B", "1/s");
    check(&reliable[1], "reliable of broadcast 128 B", "1/s");
    let traced = bench(&["trace", "--nodes", "3"]);
    check(&traced[0], "traced uniform 64 B", "1/s");
    check(&traced[1], "traced one at a time", "us");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs a release build")]
fn two_programs_stand_side_by_side() {
    let figures = bench(&["earlier", "--earlier", &nodewright_lab::built().to_string_lossy()]);
    assert_eq!(figures.iter().filter(|figure| figure["ratio"].as_f64() > Some(0.0)).count(), 16);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs a release build")]
fn actors_stand_beside_requests_messages_and_machines() {
    let figures = bench(&["actors", "--actors", "50000"]);
    check(&figures[0], "actors 64 B ask", "us");
    check(&figures[1], "actors 64 B ask, short handler", "us");
    check(&figures[2], "actors 64 B tell", "1/s");
    check(&figures[3], "actors 64 B tell, beside batches", "1/s");
    check(&figures[4], "actors 64 B ask, 64 clients", "1/s");
    check(&figures[5], "actors 64 B ask, 64 tasks", "1/s");
    assert_eq!(figures[6]["figure"], "actors 256 B durable, 64 clients");
    assert_eq!(figures[7]["figure"], "actors 256 B stored message, 64 clients");
    check(&figures[8], "actors memory, 50000 live", "B");
}

/// The benchmark fails if a call fails, or if the sum is wrong.
#[test]
fn carts_keep_their_sum_while_processes_join_die_pause_and_leave() {
    let figures = bench(&["actors-growth", "--grow-to", "6,5,8"]);
    let sum = figures.iter().find(|it| it["figure"] == "actors sum of all carts").expect("a figure");
    assert!(sum["value"].as_f64() > Some(0.0) && sum["value"] == sum["roofline"], "{sum:?}");
    assert_eq!(figures.len(), 11, "{figures:?}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs a release build")]
fn round_trips_stand_beside_ping_pongs() {
    let uniform = bench(&["uniform"]);
    check(&uniform[0], "uniform 64 B", "1/s");
    check(&uniform[1], "uniform one at a time", "us");
    assert_eq!(uniform[0]["nodes"], 4);
    let request = bench(&["request"]);
    check(&request[0], "request 64 B free", "us");
    check(&request[1], "request 64 B pinned", "us");
    assert_eq!(request[1]["clients"], 1);
    check(&request[2], "request 64 B 64 at once", "1/s");
    check(&request[5], "request 64 B self-describing", "1/s");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs a release build")]
fn a_state_machine_stands_beside_the_log() {
    let machine = bench(&["machine"]);
    assert_eq!(machine[2]["figure"], "machine 256 B, 64 clients");
    assert!(machine.iter().all(|figure| figure["ratio"].as_f64().is_some_and(|ratio| ratio > 0.0)), "{machine:?}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs a release build")]
fn tls_stands_beside_plain_http() {
    let names: Vec<_> = bench(&["tls"]).iter().map(|figure| figure["figure"].clone()).collect();
    assert_eq!(names, ["tls read 256 B", "tls write 256 B"]);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs a release build")]
fn the_log_stands_beside_bare_group_commit() {
    let log = bench(&["log"]);
    let names: Vec<_> = log.iter().map(|figure| figure["figure"].as_str().expect("a name")).collect();
    assert_eq!(names, ["log 256 B, 1 client", "log 256 B, 16 clients", "log 256 B, 64 clients"]);
    for figure in &log {
        let positive = |key: &str| figure[key].as_f64().is_some_and(|number| number > 0.0);
        assert!(["value", "roofline", "ratio", "p99_us", "clients"].into_iter().all(positive), "{figure:?}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs a release build")]
fn steganography_stands_beside_memory_and_the_codecs() {
    let stego = bench(&["stego"]);
    let names: Vec<_> = stego.iter().map(|figure| figure["figure"].as_str().expect("a name")).collect();
    let pixels = ["stego embed", "stego extract", "stego 800x600 jpeg", "stego 800x600 png", "stego 12MP jpeg"];
    let service = ["stego service", "stego service 2 workers", "stego assignments"];
    assert_eq!(names, [&pixels[..], &service].concat());
    stego.iter().zip(["B/s", "B/s", "ms", "ms", "ms", "1/s", "1/s", "1/s"]).for_each(|(figure, unit)| {
        check(figure, figure["figure"].as_str().expect("a name"), unit);
    });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs a release build")]
fn a_growing_store_is_measured_in_each_phase() {
    let mut figures = bench(&["growth", "--documents", "5000", "--size", "4096"]);
    figures.extend(bench(&["growth-writes", "--documents", "2000"]));
    let value = |name: &str| figures.iter().find(|it| it["figure"] == name).and_then(|it| it["value"].as_f64());
    let phases =
        ["import", "updates", "restart", "sending", "receiving", "cluster"].map(|phase| format!("memory {phase}"));
    for name in phases.iter().map(String::as_str).chain(["import", "restart beside import", "long run"]) {
        assert!(value(&format!("growth {name}")).is_some_and(|value| value > 0.0), "{name}: {figures:?}");
    }
}

#[test]
fn what_cannot_be_measured_is_refused() {
    let mut command = Command::new(nodewright_lab::built());
    let output = command.args(["bench", "link", "--size", "3"]).output().expect("starts");
    assert_eq!(output.status.code(), Some(2), "a message holds its sequence number");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs a release build")]
fn the_ring_stands_beside_bare_processes() {
    let figures = bench(&["ring", "--file-mib", "2", "--kills", "1"]);
    let names: Vec<_> = figures.iter().map(|figure| figure["figure"].as_str().expect("a name")).collect();
    let throughput = ["ring push", "ring pull", "ring push strict", "ring small group", "ring small strict"];
    assert_eq!(names[..5], throughput);
    assert_eq!(names[5..], ["ring memory 16 MiB", "ring memory 32 streams", "ring kill to readable"]);
    for figure in &figures[..7] {
        let number = |key: &str| figure[key].as_f64().unwrap_or_else(|| panic!("{key} of {figure:?} is no number"));
        let ratio = number("value") / number("roofline");
        assert!(ratio > 0.0 && (ratio / number("ratio") - 1.0).abs() < 1e-6, "{figure:?}");
        assert!(number("rss_bytes_max") > 1e6 && number("nodes") == 5.0, "{figure:?}");
    }
    let number = |key: &str| figures[7][key].as_f64().expect("a number");
    assert!(number("value") > 0.0 && number("redundant_ms") >= number("value"), "{:?}", figures[7]);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs a release build")]
fn a_ring_of_many_files_has_its_figures() {
    let figures = [bench(&["ring-growth", "--files", "200"]), bench(&["ring-refill", "--files", "200"])].concat();
    assert_eq!(figures.len(), 7, "{figures:?}");
    assert!(figures.iter().all(|figure| figure["ratio"].as_f64().is_some_and(|ratio| ratio > 0.0)), "{figures:?}");
}

#[test]
fn the_median_stands_in_the_middle() {
    assert_eq!(median(vec![3.0, 1.0, 2.0]), 2.0);
    assert!(median(Vec::new()).is_nan());
    assert_eq!(quantile(&[1, 2, 3, 4], 0.5), 3);
    assert_eq!(quantile(&[1, 2, 3, 4], 0.99), 4);
    assert_eq!(quantile(&[], 0.5), 0);
}

#[test]
fn keys_that_do_not_apply_are_left_out() {
    let figure =
        figure::Measurement { figure: "link 64 B".into(), unit: "1/s", runs: 7, ..figure::Measurement::default() };
    let json = serde_json::to_value(&figure).expect("a figure serializes");
    let keys: Vec<_> = json.as_object().expect("an object").keys().cloned().collect();
    assert_eq!(keys.len(), 6, "{keys:?}");
    assert!(!keys.contains(&"p50_us".to_string()));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "needs a release build")]
fn sharing_has_four_figures() {
    let figures = bench(&["sharing", "--clients", "3", "--pictures", "5"]);
    let names: Vec<_> = figures.iter().map(|figure| figure["figure"].as_str().expect("a name")).collect();
    assert_eq!(names, ["sharing look 5 MB", "sharing grants 3", "sharing views 3", "sharing memory 5"]);
}

#[test]
#[ignore = "needs Chromium"]
fn the_pages_are_measured_with_a_browser() {
    let figures = bench(&["pages", "--nodes", "3"]);
    assert_eq!(figures.len(), 15, "{figures:?}");
    for figure in &figures {
        assert!(figure["value"].is_number() && figure["roofline"].as_f64() > Some(0.0), "{figure:?}");
    }
    // Only the sizes of the assets are the same on every machine.
    assert!(figures[..2].iter().all(|size| size["unit"] == "kB" && size["ratio"].as_f64() < Some(1.0)), "{figures:?}");
}
