//! The cluster page in Chromium.

use super::cluster::Cluster;
use crate::proxy::Faults;
use nodewright::{Node, start_together};
use nodewright_lab::browser::{Browser, Colours, Tab};
use rustix::process::Signal;
use std::time::{Duration, Instant};

const ALL: &[usize] = &[0, 1, 2, 3, 4];
const WELL: &str = "^All five nodes are up";

/// Waits until the headline matches `pattern` under this sky. The tab is never reloaded.
fn expect(tab: &Tab, state: &str, sky: &str, pattern: &str) {
    let started = Instant::now();
    tab.wait_for(&format!("document.body.className == '{sky}' && /{pattern}/.test(all('h1')[0].textContent)"));
    println!("{state}, after {:.2?}: {}", started.elapsed(), tab.text("h1"));
    tab.record(&format!("cluster-{state}"));
}

/// Starts the killed delta with an empty disk. A repair ends by itself, so the tab notes each headline that it draws.
/// A busy node may draw none during a repair; the repair is then repeated over slower links.
fn expect_repair(tab: &Tab, cluster: &mut Cluster) {
    let note =
        "repaired ||= document.body.className == 'busy' && /^delta .*catching up/.test(all('h1')[0].textContent)";
    let changes = "{ subtree: true, childList: true, attributes: true, characterData: true }";
    tab.eval(&format!("repaired = false; new MutationObserver(() => {note}).observe(document, {changes})"));
    for millis in (400..=800).step_by(100) {
        cluster.wipe(3);
        // The link from alpha stays fast, because alpha's page waits only briefly for delta's report.
        cluster.set(&[1, 2, 4], &[3], Faults { latency: Duration::from_millis(millis), ..Faults::default() });
        cluster.start_node(3, &[]);
        tab.wait_for("repaired || document.body.className == 'well'");
        tab.record("cluster-repair");
        cluster.set(ALL, ALL, Faults::default());
        expect(tab, "well", "well", WELL);
        if tab.eval("repaired") == true {
            return;
        }
        cluster.kill(3);
        expect(tab, "killed", "look", "^delta is down");
    }
    panic!("no headline has named the repair");
}

#[test]
#[ignore = "needs Chromium"]
fn the_headline_follows_eight_faults() {
    let (browser, mut cluster) = (Browser::start(), Cluster::start());
    let stalled = Faults { stalled: true, ..Faults::default() };
    let tab = browser.open(&cluster.login(0));
    expect(&tab, "well", "well", WELL);
    (0..12).for_each(|number| cluster.push(&format!("<i>{number}")));

    cluster.process(2).signal(Signal::STOP);
    expect(&tab, "paused", "look", "^gamma is (silent|down)");
    cluster.process(2).signal(Signal::CONT);
    expect(&tab, "well", "well", WELL);

    cluster.set(&[3], &[0, 1], stalled);
    expect(&tab, "one-way", "look", "^delta is no longer heard by alpha and beta");
    cluster.set(ALL, ALL, Faults::default());
    expect(&tab, "well", "well", WELL);

    cluster.set(&[0, 1, 2], &[3, 4], stalled);
    cluster.set(&[3, 4], &[0, 1, 2], stalled);
    expect(&tab, "halves", "look", "two parts.*; (delta and epsilon|epsilon and delta)");
    cluster.set(ALL, ALL, Faults::default());
    expect(&tab, "well", "well", WELL);

    cluster.kill(3);
    expect(&tab, "killed", "look", "^delta is down");
    tab.check_page();

    expect_repair(&tab, &mut cluster);

    (1..4).for_each(|node| cluster.kill(node));
    expect(&tab, "stopped", "down", "^Writes have stopped: only two of five");

    // The real disk has less free space than this limit.
    cluster.start_node(1, &[("NODEWRIGHT_DISK_WARNING_BYTES", "1000000000000000000")]);
    (2..4).for_each(|node| cluster.start_node(node, &[]));
    expect(&tab, "full", "look", "^beta.s disk");
    assert_eq!(tab.errors(), [""; 0]);

    (0..5).for_each(|node| cluster.kill(node));
    expect(&tab, "no-answer", "unknown stale", ".");
    tab.wait_for_text("#note", "alpha has not answered for");
    (0..5).for_each(|node| cluster.start_node(node, &[]));
    expect(&tab, "restarted", "well", WELL);
    // Chromium logs each attempt to reach the stopped node.
    tab.errors().iter().for_each(|error| assert!(error.contains("net::ERR_"), "{error}"));

    tab.click_named("The copies of each file");
    tab.wait_for_text("tbody", "<i>11");
    tab.record("cluster-copies");
    tab.check_page();
}

/// Waits for a further live change.
fn expect_change(tab: &Tab) {
    tab.eval("new Promise((done) => addEventListener('patched', () => done(true)))");
}

#[test]
#[ignore = "needs Chromium"]
fn the_page_works_in_eight_tabs_by_keys_and_without_scripts() {
    let mut nodes = ["alpha", "<i>beta", "127.0.0.1:7000"].map(|name| Node::new(name, 0, 2));
    for node in &mut nodes {
        node.has_uniform_reliable_delivery().has_pages("127.0.0.1:0");
    }
    let (nodes, browser) = (start_together(nodes).expect("starts"), Browser::start());
    let url = format!("http://{}/", nodes[0].page_addr().expect("a page"));
    let tab = browser.open(&url);
    tab.wait_for_text("h1", "needs a login");
    tab.record("cluster-login");
    tab.errors().iter().for_each(|error| assert!(error.contains("401"), "{error}"));

    // The second login must not replace the cookie of the first.
    nodes[..2].iter().for_each(|node| tab.goto(&node.page_login().expect("a page")));
    let spy = "streams = []; EventSource = class extends EventSource { constructor(url) { streams.push(super(url)) } }";
    tab.call("Page.enable", serde_json::json!({}));
    tab.call("Page.addScriptToEvaluateOnNewDocument", serde_json::json!({ "source": spy }));
    tab.goto(&url);
    expect(&tab, "mesh", "well", "^All three nodes are up");
    assert_eq!(tab.eval("document.cookie"), "");
    tab.check_page();

    tab.tab_to("Moment");
    tab.press("ArrowLeft");
    tab.tab_to("The same as numbers");
    tab.press("Enter");
    expect_change(&tab);
    assert_eq!(tab.eval("$('pick').value == 178 && document.activeElement.parentNode.open"), true);

    let others: Vec<_> = (1..8).map(|_| browser.open(&url)).collect();
    tab.wait_for("streams.some((stream) => stream.readyState == EventSource.OPEN)");
    tab.set_hidden(true);
    tab.wait_for("streams.every((stream) => stream.readyState == EventSource.CLOSED)");
    nodes[2].stop();
    for other in others {
        other.wait_for_text("h1", "127.0.0.1:7000");
        println!("loaded in {} ms", other.eval("Math.round(performance.getEntriesByType('navigation')[0].duration)"));
        assert_eq!(other.errors(), [""; 0]);
    }
    tab.set_hidden(false);
    tab.wait_for_text("h1", "127.0.0.1:7000");
    tab.set_colours(Colours::Dark);
    tab.set_width(360);
    tab.record("cluster-dark-360");

    tab.set_scripts(false);
    tab.reload();
    assert!(tab.text(".nodes").contains("<i>beta") && tab.text("#mesh").is_empty());
    tab.record("cluster-no-script");
    nodes.iter().for_each(|node| node.stop());
}
