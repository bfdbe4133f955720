//! The plan of a run, validated before any node starts.

use super::Args;
use crate::cli::values::show;
use crate::cli::{CliError, payload};
use crate::protocol::delivery::Delivery;
use std::path::PathBuf;
use std::time::Duration;

/// A fault to inject. The value is the index of the node, counted from 0.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub enum FaultAction {
    /// SIGKILL.
    Kill(usize),
    /// A new process for a killed node.
    Restart(usize),
    /// SIGSTOP.
    Pause(usize),
    /// SIGCONT.
    Resume(usize),
}

/// Parameters of a run.
#[derive(Clone, Debug)]
pub struct MeshPlan {
    /// Number of nodes.
    pub nodes: usize,
    /// How long the nodes broadcast.
    pub run_for: Duration,
    /// Faults and their times, in time order.
    pub script: Vec<(Duration, FaultAction)>,
    /// How often connections are cut.
    pub cut_links: Option<Duration>,
    /// Delivery guarantee of the broadcasts.
    pub delivery: Delivery,
    /// Broadcasts per second and node.
    pub rate: f64,
    /// Whether each received message is printed, however many there are.
    pub show_messages: bool,
    /// Address of the first node's web page.
    pub http: Option<String>,
    /// Whether that page may serve other machines.
    pub plain_http: bool,
    /// Size of a message, in bytes.
    pub size: usize,
    /// Output directory; a temporary directory if `None`.
    pub dir: Option<PathBuf>,
    /// Output path for the trace, if tracing is enabled.
    pub trace: Option<PathBuf>,
}

impl MeshPlan {
    pub(super) fn new(args: Args) -> Result<Self, CliError> {
        let mut script = Vec::new();
        script.extend(args.kill.iter().map(|at| (at.when, FaultAction::Kill(at.node - 1))));
        script.extend(args.restart.iter().map(|at| (at.when, FaultAction::Restart(at.node - 1))));
        for span in &args.pause {
            script.push((span.from, FaultAction::Pause(span.node - 1)));
            script.push((span.until, FaultAction::Resume(span.node - 1)));
        }
        let plan = MeshPlan {
            nodes: usize::from(args.nodes),
            run_for: args.run_for,
            script,
            cut_links: args.cut_links,
            delivery: args.delivery,
            rate: args.rate,
            show_messages: args.show_messages,
            http: args.http,
            plain_http: args.plain_http,
            size: args.size,
            dir: args.dir,
            trace: args.trace,
        };
        plan.checked().map_err(CliError::usage)
    }

    /// Sorts the script by time and validates the plan.
    ///
    /// # Errors
    /// Describes the first invalid setting or impossible step.
    pub fn checked(mut self) -> Result<Self, String> {
        self.script.sort_by_key(|(when, _)| *when);
        payload::check_size(self.size)?;
        if self.delivery == Delivery::UniformAllAck {
            return Err(
                "--delivery uniform.all_ack assumes synchrony, which killed and paused processes break".to_string()
            );
        }
        if self.cut_links.is_some_and(|every| every < Duration::from_millis(10)) {
            return Err("--cut-links: at most 100 times a second (10ms)".to_string());
        }
        let (mut up, mut paused) = (vec![true; self.nodes], vec![false; self.nodes]);
        for (when, action) in &self.script {
            let (FaultAction::Kill(node)
            | FaultAction::Restart(node)
            | FaultAction::Pause(node)
            | FaultAction::Resume(node)) = *action;
            let said = |what: &str| format!("at {}, node {}: {what}", show(*when), node + 1);
            if node >= self.nodes {
                return Err(said(&format!("there are only {} nodes", self.nodes)));
            }
            if *when >= self.run_for {
                return Err(said(&format!("the run is over at {} (--for)", show(self.run_for))));
            }
            match action {
                FaultAction::Restart(_) if up[node] => return Err(said("cannot restart a node that was not killed")),
                FaultAction::Kill(_) | FaultAction::Pause(_) | FaultAction::Resume(_) if !up[node] => {
                    return Err(said("it was killed before"));
                }
                FaultAction::Pause(_) if paused[node] => return Err(said("it is paused already")),
                _ => {}
            }
            up[node] = !matches!(action, FaultAction::Kill(_));
            paused[node] = matches!(action, FaultAction::Pause(_));
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(script: &[(u64, FaultAction)]) -> Result<MeshPlan, String> {
        MeshPlan {
            nodes: 4,
            run_for: Duration::from_secs(20),
            script: script.iter().map(|(s, action)| (Duration::from_secs(*s), *action)).collect(),
            cut_links: None,
            delivery: Delivery::UniformCausal,
            rate: 100.0,
            show_messages: false,
            http: None,
            plain_http: false,
            size: 64,
            dir: None,
            trace: None,
        }
        .checked()
    }

    #[test]
    fn a_plan_is_put_in_order_and_what_cannot_be_done_is_refused() {
        let script = plan(&[(10, FaultAction::Restart(1)), (5, FaultAction::Kill(1))]).unwrap().script;
        assert_eq!(script[0].1, FaultAction::Kill(1));
        for (wrong, why) in [
            (vec![(5, FaultAction::Restart(1))], "not killed"),
            (vec![(5, FaultAction::Kill(4))], "only 4 nodes"),
            (vec![(25, FaultAction::Kill(1))], "over at 20s"),
            (vec![(5, FaultAction::Kill(1)), (6, FaultAction::Pause(1)), (7, FaultAction::Resume(1))], "killed before"),
            (vec![(5, FaultAction::Kill(1)), (6, FaultAction::Kill(1))], "killed before"),
        ] {
            let said = plan(&wrong).unwrap_err();
            assert!(said.contains(why), "{said}");
        }
    }
}
