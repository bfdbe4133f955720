//! The figures that need Chromium.

use super::http::{PageClient, bare_server};
use super::{Show, compared, processor_share, signal, wait_for};
use crate::bench::Bench;
use crate::bench::children::Child;
use crate::bench::cluster::MeshCluster;
use crate::bench::figure::Measurement;
use crate::bench::node::{name, unix_micros};
use crate::bench::rounds::Measure;
use crate::browser::{Browser, Tab};
use rustix::process::Signal;
use std::io;

const HEALTHY: &str = "nodes are up and hear one another";

impl Bench<'_> {
    pub(super) fn tabs(&self, cluster: &mut MeshCluster, page: &PageClient, show: Show<'_>) -> io::Result<()> {
        let browser = Browser::start();
        let mut tabs = vec![browser.open(&page.body("POST", "/login")?)];
        tabs[0].wait_for_text("h1", HEALTHY);
        let bare = copy_of(page, &tabs[0])?;
        tabs.resize_with(8, || browser.tab());
        let loads =
            (0..self.rounds.div_ceil(2)).map(|_| [page, &bare].map(|server| slowest_load(&tabs, &server.url())));
        show(worst("8 tabs", loads.collect()));

        tabs.truncate(3);
        show(self.hidden_tabs(cluster, &tabs, &page.url())?);

        tabs.truncate(1);
        tabs[0].set_hidden(false);
        tabs[0].goto(&page.url());
        let rounds = (0..self.rounds).map(|_| pause_and_repair(cluster, &tabs[0]));
        let (detections, repairs) = rounds.collect::<io::Result<_>>()?;
        show(worst("detection to headline", detections));
        show(worst("repair to headline", repairs));
        Ok(())
    }

    fn hidden_tabs(&self, cluster: &MeshCluster, tabs: &[Tab], url: &str) -> io::Result<Measurement> {
        let hidden_at = |url| {
            Measure(move |time| {
                for tab in tabs {
                    // The page must open its stream first.
                    tab.set_hidden(false);
                    tab.goto(url);
                }
                tabs.iter().for_each(|tab| tab.set_hidden(true));
                processor_share(cluster, time)
            })
        };
        let figure = format!("{} hidden tabs", tabs.len());
        let paired = self.pair(&figure, &mut hidden_at(url), &mut hidden_at("about:blank"))?;
        Ok(self.figure(figure, "%", cluster.nodes.len(), &paired))
    }
}

/// Returns the round with the highest value. Each round is a value and its baseline, in milliseconds.
fn worst(figure: &str, rounds: Vec<[f64; 2]>) -> Measurement {
    let worst = rounds.iter().copied().max_by(|one, other| one[0].total_cmp(&other[0]));
    compared(figure, "ms", worst.unwrap_or([f64::NAN; 2]), rounds.len())
}

/// Starts a bare server with the page and the files that `tab` has loaded.
fn copy_of(page: &PageClient, tab: &Tab) -> io::Result<PageClient> {
    let paths =
        tab.eval("['/', ...performance.getEntriesByType('resource').map(({ name }) => name.replace(origin, ''))]");
    let paths = serde_json::from_value::<Vec<String>>(paths)?.into_iter().filter(|path| path != "/events");
    bare_server(paths.map(|path| Ok((path.clone(), page.response("GET", &path, "")?))).collect::<io::Result<_>>()?)
}

/// Loads `url` in all tabs at once. Returns the longest time to the end of the load event, in milliseconds.
fn slowest_load(tabs: &[Tab], url: &str) -> f64 {
    // The node refuses a navigation that a script of another site has started.
    tabs.iter().for_each(|tab| tab.goto(&format!("{url}assets/nw.js")));
    // Commands run one after another, so the tabs agree on a time.
    let start = unix_micros() / 1000 + 300;
    for tab in tabs {
        tab.leave_by(&format!("window.leaving = setTimeout(() => location.replace('{url}'), {start} - Date.now())"));
    }
    let loaded = "!window.leaving && document.querySelector('#main h1') && performance.getEntriesByType('navigation')[0].duration";
    tabs.iter().filter_map(|tab| tab.wait_for(loaded).as_f64()).fold(f64::NAN, f64::max)
}

/// Pauses and resumes the last node. Returns the value and the baseline for the detection, and for the repair.
fn pause_and_repair(cluster: &mut MeshCluster, tab: &Tab) -> io::Result<([f64; 2], [f64; 2])> {
    let last = cluster.nodes.len() - 1;
    let (pid, observer) = (cluster.nodes[last].pid(), &mut cluster.nodes[0]);
    tab.wait_for_text("h1", HEALTHY);
    let [named, suspected] = reaction(observer, tab, &name(last), &|| signal(pid, Signal::STOP))?;
    let repair = reaction(observer, tab, HEALTHY, &|| signal(pid, Signal::CONT))?;
    Ok(([named - suspected, suspected], repair))
}

/// Returns the milliseconds from `act` until the headline contains `text`, and until the failure detector reacts.
fn reaction(observer: &mut Child, tab: &Tab, text: &str, act: &dyn Fn() -> io::Result<()>) -> io::Result<[f64; 2]> {
    tab.eval(&format!(
        "window.seenAt = 0;
        new MutationObserver((_, watch) => {{
            if (document.querySelector('h1').textContent.includes('{text}')) {{ seenAt = Date.now(); watch.disconnect(); }}
        }}).observe(document.body, {{ subtree: true, childList: true, characterData: true }})"
    ));
    let began = unix_micros();
    act()?;
    let detected = wait_for("the failure detector", || Ok(observer.numbers::<1>("detector")?[0].checked_sub(began)))?;
    let seen = tab.wait_for("seenAt").as_f64().unwrap_or(f64::NAN);
    Ok([seen - began as f64 / 1e3, detected as f64 / 1e3])
}
