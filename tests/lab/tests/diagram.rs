//! Checks that the page Replay matches the trace, in its data and in a browser.

use nodewright::base::trace::{Trace, TraceEvent};
use nodewright::sim::Setup;
use nodewright::sim::diagram::Replay;
use nodewright::sim::recorded::record;
use nodewright_lab::browser::{Browser, Colours, Tab};
use nodewright_lab::scenario;
use serde_json::{Value, json};

/// A world with a partition, a crash, suspicions and pauses.
fn eventful() -> Trace {
    let scenario = scenario::find("uniform.causal").expect("a shipped scenario");
    let mut worlds = (0..200).map(|seed| scenario.run(&Setup::default().seeded(seed), None));
    let wanted = ["partitions", "crashes", "pauses", "suspicion", "frames lost"];
    let outcome = worlds.find(|it| {
        wanted.iter().all(|what| it.counts.contains_key(what)) && !it.counts.contains_key("listeners joined")
    });
    let outcome = outcome.expect("one of these worlds has all that, and no observer");
    record(&outcome.trace, "an eventful world")
}

fn count(trace: &Trace, of: impl Fn(&TraceEvent) -> bool) -> usize {
    trace.records.iter().filter(|record| of(&record.what)).count()
}

/// Returns the expected number of each kind of record.
fn expected(trace: &Trace) -> Vec<(&'static str, usize)> {
    let lost = |data: &Value| data["frames"].as_array().expect("a list").iter().filter(|it| it["lost"] == true).count();
    vec![
        ("broadcast", count(trace, |what| matches!(what, TraceEvent::Broadcast { .. }))),
        ("delivery", count(trace, |what| matches!(what, TraceEvent::Delivered { .. }))),
        ("frame", count(trace, |what| matches!(what, TraceEvent::Sent(_)))),
        ("lost", lost(&data(trace))),
        ("start", count(trace, |what| matches!(what, TraceEvent::Started { .. }))),
        ("crash", count(trace, |what| matches!(what, TraceEvent::Crashed | TraceEvent::Superseded))),
        ("pause", count(trace, |what| matches!(what, TraceEvent::Paused))),
    ]
}

fn data(trace: &Trace) -> Value {
    let page = Replay::of(trace).html();
    let (_, rest) = page.split_once("type=\"application/json\" id=\"data\">").expect("it holds data");
    let (json, _) = rest.split_once("</script>").expect("which end");
    serde_json::from_str(json).expect("and are JSON")
}

fn length(data: &Value, of: &str) -> usize {
    data[of].as_array().expect("a list").len()
}

#[test]
fn the_data_of_the_page_are_those_of_the_trace() {
    let trace = eventful();
    let data = data(&trace);
    let wanted = expected(&trace);
    let wanted = |name: &str| wanted.iter().find(|(it, _)| *it == name).expect("a row").1;
    let deliveries = data["messages"].as_array().expect("a list").iter().map(|message| length(message, "deliveries"));
    assert_eq!(length(&data, "lanes"), 5);
    assert_eq!(length(&data, "messages"), wanted("broadcast"));
    assert_eq!(deliveries.sum::<usize>(), wanted("delivery"));
    assert_eq!(length(&data, "frames"), wanted("frame"));
    assert_eq!(length(&data, "lives"), wanted("start"));
    assert_eq!(length(&data, "pauses"), wanted("pause"));
    let parted = count(&trace, |what| matches!(what, TraceEvent::Parted { .. }));
    assert!((8..=parted).contains(&length(&data, "parts")), "partitions that overlap are one");
    let lost = count(&trace, |what| matches!(what, TraceEvent::Lost(_)));
    assert!((1..=lost).contains(&wanted("lost")), "a lost frame whose copy arrives is not lost");
    let ends: Vec<_> =
        data["lives"].as_array().expect("a list").iter().filter(|incarnation| incarnation["end"] != "up").collect();
    assert_eq!(ends.len(), wanted("crash"));
}

#[test]
fn only_a_weak_guarantee_loses_messages() {
    let losses = |name: &str| {
        let scenario = scenario::find(name).expect("a shipped scenario");
        let worlds = (0..15).map(|seed| scenario.run(&Setup::default().seeded(seed), None));
        // Under every guarantee, an observer may skip what became stable while it had no sync source.
        let of_voters = worlds.filter(|world| !world.counts.contains_key("listeners joined"));
        let verdicts = of_voters.map(|world| data(&record(&world.trace, ""))["verdict"].take());
        verdicts.filter(|verdict| verdict["state"] == "down").collect::<Vec<_>>()
    };
    assert_eq!(losses("uniform.causal"), [Value::Null; 0]);
    assert!(!losses("best-effort").is_empty());
}

fn open(browser: &Browser, trace: &Trace, fragment: &str) -> Tab {
    let file = browser.profile().join("replay.html");
    std::fs::write(&file, Replay::of(trace).html()).expect("a writable folder");
    browser.open(&format!("file://{}#{fragment}", file.display()))
}

fn elements(tab: &Tab, selector: &str) -> usize {
    tab.eval(&format!("document.querySelectorAll('{selector}').length")).as_u64().expect("a number") as usize
}

#[test]
#[ignore = "needs Chromium"]
fn a_browser_shows_what_is_in_the_trace() {
    let (browser, trace) = (Browser::start(), eventful());
    let tab = open(&browser, &trace, "from=0&to=1000");
    tab.record("replay-eventful");
    let wanted: std::collections::BTreeMap<_, _> = expected(&trace).into_iter().collect();
    for (selector, kind) in
        [(".from", "broadcast"), (".to", "delivery"), (".dot.down", "crash"), (".pause", "pause"), (".lane", "start")]
    {
        assert_eq!(elements(&tab, selector), wanted[kind], "{kind}");
    }
    assert!(elements(&tab, ".partition") > 0 && elements(&tab, ".dot.look") > 0);
    tab.click_named("Filters and keys");
    tab.click_named(&format!("lost frames: {}", wanted["lost"]));
    assert_eq!(tab.eval("document.querySelector('.dropped').getAttribute('d').split('M').length - 1"), wanted["lost"]);
    tab.click("#events button:has(.down)");
    tab.wait_for_text("#moment", "is down");
    tab.click("#messages summary");
    use_the_keyboard(&tab);
    tab.check_page();

    tab.call(
        "Emulation.setEmulatedMedia",
        json!({ "features": [{ "name": "prefers-reduced-motion", "value": "reduce" }] }),
    );
    tab.reload();
    let step = tab.text("#events .next");
    tab.click_named("Next");
    assert!(tab.text("#moment").starts_with(step.lines().next().expect("a time")));

    tab.set_scripts(false);
    tab.reload();
    tab.click("#messages summary");
    assert_eq!(tab.text("h1"), data(&trace)["verdict"]["headline"]);
    assert_eq!((elements(&tab, "#nodes tbody tr"), elements(&tab, "#messages tbody tr")), (5, wanted["broadcast"]));
    assert_eq!(elements(&tab, ".lane"), 0);
    tab.record("replay-no-script");
}

/// Plays, zooms, filters, and reads the clocks of a delivery.
fn use_the_keyboard(tab: &Tab) {
    tab.click("h1");
    let (moment, all) = (tab.text("#moment"), elements(tab, ".says"));
    tab.tab_to("Play");
    tab.press("Enter");
    tab.wait_for(&format!("document.querySelector('#moment').innerText !== {}", json!(moment)));
    tab.press("Enter");
    tab.tab_to("Moment");
    for key in ["Home", "+", "+", "+"] {
        tab.press(key);
    }
    assert!(elements(tab, ".says") < all);
    tab.press("0");
    assert_eq!(elements(tab, ".says"), all);
    for key in ["/", "Tab", "ArrowDown"] {
        tab.press(key);
    }
    let listed = tab.text("#which");
    assert!(!listed.is_empty() && listed.lines().all(|line| line.contains("of alpha")), "{listed}");
    tab.tab_to("Record by record");
    tab.press("Enter");
    tab.tab_to("Show only this message");
    tab.press("Enter");
    assert_eq!(elements(tab, ".says"), 1);
    let mut records = (0..200).map(|_| {
        tab.press("n");
        tab.text("#facts")
    });
    let delivery = records.find(|facts| facts.contains("delivers")).expect("the message has a delivery");
    assert!(delivery.contains("Lamport time") && delivery.contains("Vector time"), "{delivery}");
}

#[test]
#[ignore = "needs Chromium"]
fn a_browser_reduces_a_busy_run_and_keeps_the_lost_message() {
    let scenario = scenario::find("uniform").expect("a shipped scenario");
    let setup = "--faults delay --operations 310".parse::<Setup>().expect("a setup");
    let mut worlds = (0..50).map(|seed| scenario.run(&setup.seeded(seed), None));
    let outcome = worlds.find(|it| !it.counts.contains_key("listeners joined")).expect("a world without an observer");
    let mut trace = record(&outcome.trace, "a busy world");
    let is_lost = |what: &TraceEvent| matches!(what, TraceEvent::Delivered { body, .. } if body == "m9");
    trace.records.remove(trace.records.iter().position(|record| is_lost(&record.what)).expect("a delivery"));
    let browser = Browser::start();
    let tab = open(&browser, &trace, "");
    assert!(tab.text("body.down h1").starts_with("m9 was lost: "));
    assert_eq!(
        (elements(&tab, ".much"), elements(&tab, ".says.lost.on"), elements(&tab, "#messages tbody tr")),
        (5, 1, 24)
    );
    let lines = elements(&tab, ".says");
    assert!(lines <= 24 && tab.text("#reduced").contains(&format!("{lines} of the slowest of")));
    tab.check_page();
    tab.set_colours(Colours::Dark);
    tab.record("replay-lost-dark");

    let close = open(&browser, &trace, "from=1&to=20");
    assert!(elements(&close, ".much") == 0 && elements(&close, ".says") > 24);
    let found = open(&browser, &trace, "find=m123");
    found.press("Escape");
    found.wait_for_text("#took", "No message");
    found.click(".from");
    found.wait_for_text("#took", "m123 took");
    assert_eq!(found.errors(), [""; 0]);
}
