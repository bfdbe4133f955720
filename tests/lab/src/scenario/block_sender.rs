//! A component that sends a numbered block to every peer for each call,
//! and publishes what it sends and receives.

use nodewright::component::{Answers, Call, Context, Input, Lane, NetComponent, PeerChange, Reply, To};
use nodewright::error::{CallError, Fault};
use nodewright::id::{Incarnation, NodeId};
use nodewright::sim::check::Passed;
use nodewright::sim::recorded::Block;
use nodewright::sim::{NodeIndex, World};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const BYTES_MAX: usize = 2000;

/// Sends one block to every peer, on a lane that is chosen at random.
struct SendBlock;

impl Call for SendBlock {
    type To = BlockSender;
    type Reply = ();
    type Error = CallError;
}

/// Identifies a block by its lane and sequence number.
#[derive(Serialize, Deserialize)]
pub(super) struct BlockHeader {
    lane: u8,
    number: u64,
}

#[derive(Default)]
pub(super) struct BlockSender {
    peers: BTreeMap<NodeId, Incarnation>,
    sent: BTreeMap<(Incarnation, Lane), u64>,
}

/// Makes `node` send a block to every peer.
pub(super) fn say(world: &mut World, node: NodeIndex) {
    world.call_later(node, SendBlock, Duration::from_millis(500));
}

impl Answers<SendBlock> for BlockSender {
    fn answer(&mut self, SendBlock: SendBlock, reply: Reply<SendBlock>, cx: &mut Context<'_, Self>) {
        reply.send(Ok(()), cx);
        for &peer in self.peers.values() {
            let lane = [Lane::Control, Lane::Data, Lane::Bulk][cx.rng().usize(0..3)];
            let number = self.sent.entry((peer, lane)).or_insert(0);
            *number += 1;
            // Publish before sending: after a crash between the two, the block is not required to arrive.
            cx.publish(Block(Passed { sent: true, peer, lane, number: *number }));
            let body = vec![0; cx.rng().usize(0..BYTES_MAX)];
            cx.send_with(To::Incarnation(peer), lane, &BlockHeader { lane: lane as u8, number: *number }, &body);
        }
    }
}

impl NetComponent for BlockSender {
    const NAME: &'static str = "talker";
    type Message = BlockHeader;
    type Signal = ();

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Message { from, head, .. } => {
                if let Some(lane) = Lane::from_u8(head.lane) {
                    cx.publish(Block(Passed { sent: false, peer: from, lane, number: head.number }));
                }
            }
            Input::Peer(PeerChange::Known { incarnation, .. }) => {
                self.peers.insert(incarnation.node, *incarnation);
            }
            Input::Peer(PeerChange::Ended { incarnation, .. })
                if self.peers.get(&incarnation.node) == Some(incarnation) =>
            {
                self.peers.remove(&incarnation.node);
            }
            _ => {}
        }
        Ok(())
    }
}
