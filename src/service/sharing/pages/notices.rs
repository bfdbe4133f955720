//! The outcomes of background work. A success disappears by itself; a failure stays until the user dismisses it.

use super::markup::{sentence, when};
use crate::base::words::counted;
use crate::service::sharing::error::SharingError;
use crate::web::pages::{Html, html};
use serde::Serialize;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

const FAILURES_MAX: usize = 4;
const SUCCESS_SHOWN: Duration = Duration::from_secs(6);

#[derive(Default, Serialize)]
pub(super) struct Notices {
    /// The newest failures.
    failures: VecDeque<String>,
    earlier_failures: u64,
    #[serde(skip)]
    success: Option<(String, Instant)>,
}

impl Notices {
    /// Adds an outcome. `attempt` names the work, for example "Adding a.png".
    pub(super) fn add(&mut self, attempt: &str, outcome: Result<String, SharingError>) {
        match outcome {
            Ok(text) => self.success = Some((text, Instant::now())),
            Err(error) => self.failures.push_back(format!("{attempt}: {}", sentence(&error))),
        }
        if self.failures.len() > FAILURES_MAX {
            self.failures.pop_front();
            self.earlier_failures += 1;
        }
    }

    pub(super) fn render(&self, pending: usize) -> Html {
        let line = |state: &str, text: &str| html!(r#"<p class="is {}">{}</p>"#, state, text);
        let mut lines: Html = self.failures.iter().map(|text| line("look", text)).collect();
        if self.earlier_failures > 0 {
            lines += line("look", &format!("{} had a problem, too.", counted(self.earlier_failures, "earlier change")));
        }
        if pending > 0 {
            lines += line("busy", &format!("Working on {}.", counted(pending as u64, "change")));
        } else if let Some((text, _)) = self.success.as_ref().filter(|(_, at)| at.elapsed() < SUCCESS_SHOWN) {
            lines += line("well", text);
        }
        let dismiss = html!(r#"<form method="post" action="/pictures/dismiss"><button>Dismiss</button></form>"#);
        html!(r#"<div id="notices" role="status">{}{}</div>"#, lines, when(!self.failures.is_empty(), dismiss))
    }
}
