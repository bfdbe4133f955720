//! Writes the page as one file. All text from the trace is escaped.

use super::Replay;
use super::data::{moment, span};
use super::verdict::State;
use crate::base::trace::TimeBase;
use crate::base::words::{counted, escape, number};
use std::fmt::Write;

const PAGE: &str = include_str!("page.html");
const STYLE: &str = concat!(include_str!("../../web/assets/nw.css"), include_str!("style.css"));
const SCRIPT: &str =
    concat!(include_str!("model.js"), include_str!("paint.js"), include_str!("details.js"), include_str!("page.js"));

/// From this many messages on, the table and the drawing show only [`SLOWEST`] messages.
const BUSY: usize = 300;
const SLOWEST: usize = 24;
/// Most entries of the list of events.
const STEPS_MAX: usize = 1000;

impl Replay {
    /// Returns the text of an HTML file that needs no network.
    pub fn html(&self) -> String {
        // Every second piece names a placeholder. So inserted text is never searched for placeholders.
        let pieces = PAGE.split("%%").enumerate();
        pieces.map(|(index, piece)| if index % 2 == 0 { piece.to_owned() } else { self.fill(piece) }).collect()
    }

    fn fill(&self, placeholder: &str) -> String {
        let simulated = self.data.clock == TimeBase::Virtual;
        match placeholder {
            "style" => STYLE.into(),
            "script" => format!("\"use strict\";\nconst BUSY = {BUSY}, SLOWEST = {SLOWEST};\n{SCRIPT}"),
            "data" => self.json().replace('<', "\\u003c"),
            "icon" => icon(self.verdict.state),
            "state" => self.verdict.state.class().into(),
            "word" => self.verdict.word.into(),
            "headline" => escape(&self.verdict.headline),
            "details" => escape(&self.verdict.details),
            "source" => if simulated { "Simulated run" } else { "Recorded run" }.into(),
            "about" => escape(&self.data.about),
            "steps" => self.step_items(),
            "nodes" => (0..self.data.lanes.len()).map(|lane| self.node_row(lane)).collect(),
            "messages" => self.message_table(),
            "again" => self.data.command.as_deref().map(|command| run_again(command, simulated)).unwrap_or_default(),
            other => format!("%%{other}%%"),
        }
    }

    fn step_items(&self) -> String {
        let mut items = String::new();
        for step in self.steps.iter().take(STEPS_MAX) {
            let (at, class, text) = (moment(step.at), step.state.class(), escape(&step.text));
            _ = write!(items, "<li><button><time>{at}</time> <span class=\"is {class}\">{text}</span></button></li>");
        }
        if self.steps.len() > STEPS_MAX {
            _ = write!(items, "<li>The JSON form has all {} events.</li>", number(self.steps.len() as u64));
        }
        items
    }

    fn node_row(&self, lane: usize) -> String {
        let data = &self.data;
        let lives = || data.recorded().filter(|life| life.lane == lane);
        let sent = data.messages.iter().filter(|message| data.lane(message.incarnation) == lane).count();
        let deliveries = data.messages.iter().flat_map(|message| &message.deliveries);
        let delivered = deliveries.filter(|delivery| data.lane(delivery.incarnation) == lane).count();
        let end = lives().last().map(|life| life.end);
        let [starts, sent, delivered] =
            [lives().count(), sent, delivered].map(|count| end.map_or("?".into(), |_| number(count as u64)));
        let name = format!("{}{}", data.lanes[lane].name, if data.lanes[lane].voter { "" } else { " (observer)" });
        row(&name, &[&starts, &sent, &delivered, end.filter(|end| *end != "cut").unwrap_or("unknown")])
    }

    fn message_table(&self) -> String {
        let all = counted(self.ranking.len() as u64, "message");
        let (title, listed) = match self.ranking.len() {
            0 => return String::new(),
            1..BUSY => (format!("{all}, lost and slow ones first"), &self.ranking[..]),
            _ => (format!("The {SLOWEST} lost or slowest of {all}"), &self.ranking[..SLOWEST]),
        };
        let rows: String = listed.iter().map(|index| self.message_row(*index)).collect();
        format!(
            "<details id=\"messages\"><summary>{title}</summary><table><thead><tr><th>Message<th>From<th>Sent<th>Took\
             <th>Result<tbody>{rows}</table></details>"
        )
    }

    fn message_row(&self, index: usize) -> String {
        let (message, outcome) = (&self.data.messages[index], &self.outcomes[index]);
        let (sent, took) = (message.at.map_or("?".into(), moment), outcome.took.map_or("?".into(), span));
        let result = if outcome.remark.is_empty() { "arrived" } else { &outcome.remark };
        row(&outcome.name, &[self.data.name(message.incarnation), &sent, &took, result])
    }
}

fn row(name: &str, cells: &[&str]) -> String {
    cells.iter().fold(format!("<tr><th scope=\"row\">{}", escape(name)), |row, cell| row + "<td>" + &escape(cell))
}

fn run_again(command: &str, simulated: bool) -> String {
    let note = match simulated {
        true => "The same seed gives the same run, to the byte.",
        false => "Live runs are never quite the same; this is their recording.",
    };
    format!(
        "<section><div class=\"head\"><h2>Run it again</h2><button class=\"quiet\" data-copy=\"again\">Copy</button>\
         </div><code id=\"again\">{}</code><small>{note}</small></section>",
        escape(command)
    )
}

/// Returns the icon of the tab, encoded for a `data:` address.
fn icon(state: State) -> String {
    let picture = match state {
        State::Well => include_str!("../../web/assets/well.svg"),
        State::Look => include_str!("../../web/assets/look.svg"),
        State::Unknown => include_str!("../../web/assets/unknown.svg"),
        State::Down => include_str!("../../web/assets/down.svg"),
    };
    escape(&picture.replace('#', "%23"))
}
