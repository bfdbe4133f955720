//! The page *Replay*: a sentence about a run, its space-time diagram, and the tables that prove the sentence.
//! The diagram follows Lamport, *Time, Clocks, and the Ordering of Events*, CACM 21(7), 1978.
//!
//! | file | content |
//! |---|---|
//! | `data` | the facts of the run, and their collection from the records |
//! | `troubles` | spans in which nodes were down, paused or cut off |
//! | `outcome` | whether each message arrived |
//! | `verdict`, `steps` | the headline; the list of events |
//! | `html` | the self-contained file with its tables |
//! | `model.js`, `paint.js`, `details.js`, `page.js` | the state of the page; the drawing; the texts; the controls |

mod data;
mod html;
mod outcome;
mod steps;
#[cfg(test)]
mod tests;
mod troubles;
mod verdict;

use crate::base::trace::Trace;
use data::Data;
use outcome::Outcome;
use serde::Serialize;
use steps::Step;
use troubles::Trouble;
use verdict::Verdict;

/// Everything that the page says about a run.
#[derive(Serialize)]
pub struct Replay {
    verdict: Verdict,
    steps: Vec<Step>,
    troubles: Vec<Trouble>,
    /// One entry for each message.
    outcomes: Vec<Outcome>,
    /// Indexes of all messages: lost messages first, then the slowest.
    ranking: Vec<usize>,
    /// The median time from a broadcast to its last delivery.
    usual: Option<u64>,
    /// The moment at which the page opens.
    opening: u64,
    #[serde(flatten)]
    data: Data,
}

impl Replay {
    /// Computes the content of the page.
    pub fn of(trace: &Trace) -> Self {
        let data = Data::of(trace);
        let troubles = troubles::find(&data);
        let outcomes = outcome::judge(&data);
        let ranking = outcome::rank(&outcomes);
        let first = ranking.first().map(|index| &data.messages[*index]);
        Replay {
            verdict: Verdict::of(&data, &troubles, &outcomes),
            steps: steps::list(&data, &troubles, &outcomes),
            usual: outcome::median_time(&outcomes),
            opening: troubles::worst_moment(&troubles, first).unwrap_or(data.end),
            troubles,
            outcomes,
            ranking,
            data,
        }
    }

    /// Returns the content as one JSON object.
    pub fn json(&self) -> String {
        serde_json::to_string(self).unwrap_or_else(|_| "null".into()) // strings and numbers always serialize
    }
}
