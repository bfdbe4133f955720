//! The lines that `nodewright node` exchanges with the user, or with `nodewright mesh` as its parent.
//!
//! The node prints a [`NodeReport`] for each event. It gets a [`NodeCommand`] from Ctrl-C, from SIGTERM and, if it is
//! supervised, from each line on standard input.

use super::records::PeerState;
use super::terminal::{Colour, Terminal};
use crate::runtime::stop_signals::on_stop_signal;
use serde::{Deserialize, Serialize};
use std::io::BufRead;

/// An event at a node. As JSON:
/// `{"node":"alpha","at_ms":1200,"event":"peer","peer":"beta",...}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeReport {
    /// The node's name.
    pub(crate) node: String,
    /// Time since the node's process started.
    pub(crate) at_ms: u64,
    /// The reported event.
    #[serde(flatten)]
    pub(crate) what: ReportEvent,
}

/// Events that a node reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(crate) enum ReportEvent {
    /// An incarnation started.
    Up {
        /// Number of the new incarnation.
        #[serde(rename = "incarnation")]
        incarnation_number: u64,
    },
    /// A peer's state changed, as seen by this node.
    Peer {
        /// The peer's name.
        peer: String,
        /// The peer's incarnation number.
        #[serde(rename = "incarnation")]
        incarnation_number: u64,
        /// The peer's new state.
        standing: PeerState,
    },
    /// A leader was elected. Reported only by nodes with leader election.
    Leader {
        /// The leader's name.
        leader: String,
        /// The leader's incarnation number.
        #[serde(rename = "incarnation")]
        incarnation_number: u64,
        /// The number of the leader's epoch.
        epoch: u64,
    },
    /// A message of another node, or an own one, was delivered.
    Received {
        /// The name of the node that broadcast the message.
        from: String,
        /// The message as text.
        text: String,
    },
    /// Progress counters.
    Status {
        /// Own broadcasts.
        broadcasts: u64,
        /// Deliveries.
        delivered: u64,
        /// Own broadcasts whose guarantee is not met yet.
        pending: u64,
    },
    /// The node has stopped broadcasting, all its broadcasts were delivered, and no message has arrived for a while.
    Quiet {
        /// Own broadcasts.
        broadcasts: u64,
        /// Deliveries.
        delivered: u64,
    },
    /// A notice for the user.
    Notice {
        /// Text of the notice.
        text: String,
    },
    /// The node serves its web page.
    Page {
        /// Address with a one-time login.
        url: String,
    },
    /// The node stopped on request.
    Stopped,
}

impl NodeReport {
    /// Formats the report as a human-readable line that starts with the time.
    pub(crate) fn human(&self, terminal: &Terminal) -> String {
        let what = match &self.what {
            ReportEvent::Up { .. } => terminal.paint(Colour::Green, "started"),
            ReportEvent::Peer { peer, standing, .. } => match standing {
                PeerState::Joined => terminal.paint(Colour::Green, &format!("is connected to {peer}")),
                PeerState::Suspected => {
                    terminal.paint(Colour::Yellow, &format!("gets no answer from {peer}: it may have crashed"))
                }
                PeerState::Restored => terminal.paint(Colour::Green, &format!("gets answers from {peer} again")),
                PeerState::Ended => terminal.paint(Colour::Red, &format!("knows that {peer} has crashed")),
                PeerState::Left => format!("knows that {peer} has stopped"),
            },
            ReportEvent::Leader { leader, epoch, .. } => {
                terminal.paint(Colour::Green, &format!("has the leader {leader} (epoch {epoch})"))
            }
            ReportEvent::Received { from, text } if *from == self.node => format!("received its own {text}"),
            ReportEvent::Received { from, text } => format!("received {text} from {from}"),
            ReportEvent::Status { broadcasts, delivered, pending } => {
                format!("sent {broadcasts} messages ({pending} not delivered yet), received {delivered}")
            }
            ReportEvent::Quiet { broadcasts, delivered } => {
                format!("has no messages in flight: sent {broadcasts}, received {delivered}")
            }
            ReportEvent::Notice { text } => text.clone(),
            ReportEvent::Page { url } => format!("shows the cluster at {url}"),
            ReportEvent::Stopped => "has stopped".to_string(),
        };
        format!("{} {:<8} {what}", terminal.paint(Colour::Dim, &seconds(self.at_ms)), self.node)
    }
}

/// A time of a run, right aligned.
pub(crate) fn seconds(ms: u64) -> String {
    format!("{:>7.2} s ", ms as f64 / 1000.0)
}

/// A command for the main loop.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub(super) enum NodeCommand {
    /// Stop broadcasting.
    StopBroadcasting,
    /// Stop when no messages are in flight. A second `Stop` takes effect immediately.
    Stop,
    /// Cut connections at random.
    Cut,
}

impl NodeCommand {
    const ALL: [NodeCommand; 3] = [NodeCommand::StopBroadcasting, NodeCommand::Stop, NodeCommand::Cut];

    /// Returns the line that stands for this command.
    pub(super) fn line(self) -> &'static str {
        match self {
            NodeCommand::StopBroadcasting => "hush",
            NodeCommand::Stop => "stop",
            NodeCommand::Cut => "cut",
        }
    }
}

/// Capacity of the command queue. A full queue blocks the sender.
const COMMANDS_MAX: usize = 64;

/// Starts listening for commands. If `supervised`, the end of standard input means `Stop`.
pub(super) fn listen_for_commands(supervised: bool) -> flume::Receiver<NodeCommand> {
    let (sender, commands) = flume::bounded(COMMANDS_MAX);
    let interrupt = sender.clone();
    let handled = on_stop_signal(move || {
        // A full queue is assumed to contain a `Stop` already.
        let _ = interrupt.try_send(NodeCommand::Stop);
    });
    if let Err(error) = handled {
        log::warn!("Ctrl-C will not stop this node gracefully: {error}");
    }
    if supervised {
        let read = move || {
            for line in std::io::stdin().lock().lines().map_while(Result::ok) {
                let Some(command) = NodeCommand::ALL.into_iter().find(|it| it.line() == line) else {
                    log::warn!("unknown command '{line}'");
                    continue;
                };
                if sender.send(command).is_err() {
                    return;
                }
            }
            // Sending fails only if the main loop has already stopped.
            let _ = sender.send(NodeCommand::Stop);
        };
        if let Err(error) = std::thread::Builder::new().name("commands".into()).spawn(read) {
            log::error!("this node cannot read commands: {error}");
        }
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_a_flat_object_and_reads_back() {
        let report = NodeReport {
            node: "alpha".to_string(),
            at_ms: 1200,
            what: ReportEvent::Peer { peer: "beta".to_string(), incarnation_number: 7, standing: PeerState::Suspected },
        };
        let text = serde_json::to_string(&report).unwrap();
        assert_eq!(
            text,
            r#"{"node":"alpha","at_ms":1200,"event":"peer","peer":"beta","incarnation":7,"standing":"suspected"}"#
        );
        assert_eq!(serde_json::from_str::<NodeReport>(&text).unwrap(), report);
    }
}
