//! The sections *The last 15 minutes* and *What happened*.

use super::cells::{self, clock, or_unknown};
use crate::base::words::ago;
use crate::protocol::overview::{ClusterHistory, HistoryPoint, Overview, TimelineEvent};
use crate::web::pages::{Html, html};
use serde_json::{Value, json};

/// Number of events on the page. The JSON has all events.
const EVENTS_SHOWN: usize = 8;
const POINTS_PER_MINUTE: usize = 12;
const DAY_MS: u64 = 86_400_000;

type Measure = fn(&HistoryPoint) -> Option<f64>;

fn has_log(history: &ClusterHistory) -> bool {
    history.points.iter().any(|point| point.applied_per_second.is_some())
}

/// Returns the rate that shows the node's work, with its caption.
fn rate(history: &ClusterHistory) -> (Measure, &'static str) {
    let has_messages = history.points.iter().any(|point| point.delivered_per_second > Some(0.0));
    match has_log(history) && !has_messages {
        true => (|point| point.applied_per_second, "changes applied a second"),
        false => (|point| point.delivered_per_second, "messages delivered a second"),
    }
}

pub(super) fn charts(history: &ClusterHistory) -> Html {
    html!(
        r#"<section><h2>The last 15 minutes</h2><figure class="plot" id="plot"><svg id="lanes" aria-hidden="true" data-keep></svg>
<p><b id="rate" data-keep></b> {}</p><svg id="rates" aria-hidden="true" data-keep></svg>
<div {}><p>Until a write is safe: <b id="safe" data-keep></b></p><svg id="writes" aria-hidden="true" data-keep></svg></div>
<svg id="axis" height="20" aria-hidden="true" data-keep></svg><div class="pick" data-keep><small id="when">Now</small>
<input id="pick" type="range" min="0" max="179" value="179" aria-label="Moment"></div></figure>
<details><summary>The same as numbers</summary>{}</details></section>"#,
        rate(history).1,
        if has_log(history) { "" } else { "hidden" },
        numbers(history),
    )
}

fn numbers(history: &ClusterHistory) -> Html {
    let (rate, caption) = rate(history);
    let time = |ms: Option<f64>| ms.map_or_else(|| "no writes".into(), |ms| format!("{ms:.1} ms"));
    let row = |point: &HistoryPoint| {
        html!(
            r#"<tr><td>{}</td><td class="num">{}</td><td class="num">{}</td><td class="num">{}</td></tr>"#,
            clock(point.at_ms),
            or_unknown(rate(point).map(|rate| format!("{rate:.1}"))),
            time(point.write_p50_ms),
            time(point.write_p99_ms),
        )
    };
    let known = history.points.iter().rev().filter(|point| rate(point).is_some());
    let columns = ["Time", &format!("#{caption}"), "#half of the writes safe in", "#99 of 100 in"];
    cells::table("", "The last 15 minutes", &columns, known.step_by(POINTS_PER_MINUTE).map(row).collect())
}

pub(super) fn events(overview: &Overview) -> Html {
    let item = |event: &TimelineEvent| {
        let age_ms = overview.at_ms.saturating_sub(event.at_ms);
        let time = if age_ms < DAY_MS { clock(event.at_ms) } else { html!("<time>{}</time>", ago(age_ms)) };
        html!(r#"<li>{}<span class="is {}">{}</span></li>"#, time, event.health.name(), event.text)
    };
    html!(
        r#"<section><div class="head"><h2>What happened</h2>
<button class="quiet" data-copy="events">Copy as text</button></div><ol class="list" id="events">{}</ol></section>"#,
        overview.events.iter().take(EVENTS_SHOWN).map(item).collect::<Html>()
    )
}

/// Returns the data for the charts. A lane is a list of states, each with its number of points.
pub(super) fn drawing(history: &ClusterHistory) -> Value {
    let series = |measure: Measure| -> Value {
        history.points.iter().map(|point| measure(point).map(|value| (value * 10.0).round() / 10.0)).collect()
    };
    let lane = |(index, name): (usize, &String)| {
        let state = |point: &HistoryPoint| point.nodes.get(index).copied().unwrap_or_default();
        let runs = history.points.chunk_by(|earlier, later| state(earlier) == state(later));
        json!({ "name": name, "runs": runs.map(|run| json!([state(&run[0]), run.len()])).collect::<Value>() })
    };
    json!({
        "start": history.points.first().map(|point| point.at_ms),
        "step": history.step_ms,
        "lanes": history.nodes.iter().enumerate().map(lane).collect::<Value>(),
        "rate": series(rate(history).0),
        "half": series(|point| point.write_p50_ms),
        "most": series(|point| point.write_p99_ms),
    })
}
