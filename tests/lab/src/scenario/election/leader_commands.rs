//! A test component that sends the leader's commands and checks their fencing tokens.

use nodewright::component::{Context, Input, Lane, Manifest, NetComponent, PeerChange, To};
use nodewright::error::Fault;
use nodewright::event::{Event, EventType};
use nodewright::id::{Incarnation, NodeId};
use nodewright::protocol::election::{Epoch, Fence, LeaderElected, LeaderLost};
use std::collections::BTreeMap;
use std::time::Duration;

/// Sends commands while its node is the leader, and executes the commands that it receives.
pub(super) struct Commander {
    fenced: bool,
    fence: Fence,
    leads: Option<Epoch>,
    peers: BTreeMap<NodeId, Incarnation>,
}

/// This node executed a command.
#[derive(Copy, Clone, Debug)]
pub(super) struct CommandDone(pub(super) Epoch);

impl Event for CommandDone {
    const NAME: &'static str = "command_obeyed";
}

/// This node rejected a command from an older epoch.
#[derive(Copy, Clone, Debug)]
struct CommandRejected;

impl Event for CommandRejected {
    const NAME: &'static str = "command_refused";
}

impl Commander {
    pub(super) fn new(fenced: bool) -> Self {
        Commander { fenced, fence: Fence::default(), leads: None, peers: BTreeMap::new() }
    }
}

impl NetComponent for Commander {
    const NAME: &'static str = "commander";
    type Message = Epoch;
    type Signal = ();

    fn manifest(&self) -> Manifest {
        let subscriptions = vec![EventType::of::<LeaderElected>(), EventType::of::<LeaderLost>()];
        Manifest { subscribes: subscriptions, ..Manifest::new(Self::NAME) }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(_) => cx.set_timer((), Duration::from_millis(100)),
            Input::Event(event) => {
                if let Some(elected) = event.get::<LeaderElected>() {
                    self.leads = (elected.leader == cx.me()).then_some(elected.epoch);
                } else if event.get::<LeaderLost>().is_some_and(|lost| lost.leader == cx.me()) {
                    self.leads = None;
                }
            }
            Input::Peer(PeerChange::Known { incarnation, .. }) => _ = self.peers.insert(incarnation.node, *incarnation),
            Input::Signal(()) => {
                if let Some(epoch) = self.leads {
                    for incarnation in self.peers.values() {
                        cx.send(To::Incarnation(*incarnation), Lane::Data, &epoch);
                    }
                }
                cx.set_timer((), Duration::from_millis(100));
            }
            Input::Message { head, .. } => match self.fence.admit(head) {
                Err(_) if self.fenced => cx.publish(CommandRejected),
                _ => cx.publish(CommandDone(head)),
            },
            _ => {}
        }
        Ok(())
    }
}
