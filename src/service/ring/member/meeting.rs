//! `NODE NEXT` with the address of a node that was started separately, and so has a ring of its own.
//!
//! ```text
//!   7001 (client)            7001 (process)            7002 (process)
//!   NODE NEXT 7002 -> Invite -> NODE NEXT 7001 ------> Join: its ring is empty
//!                                              <------ OK next=7001
//!                                                      leaves its ring, joins this one
//!   OK next=7002   <- when 7002 is a member
//! ```
//!
//! The node with the higher address joins the other one. Otherwise two nodes that receive each other's address at the
//! same time would swap rings. A component cannot restart its node: the program does so when it sees a [`Meeting`].

use super::ClientId;
use super::commands::{PendingCommand, TopologyChange};
use super::component::{Cx, RingMember};
use super::metadata_client::{MetadataCaller, MetadataRequest, TIMEOUT};
use crate::event::Event;
use crate::protocol::replicated_log::Consistency;
use crate::protocol::replicated_map::KeyPage;
use crate::service::ring::manifest::FILES;
use crate::service::ring::netmap::place_of;
use crate::service::ring::text::reply::{ErrorCode, error, error_with_code};
use crate::time::Time;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;

/// Time in which an invited node has to become a member.
const JOINED_TIMEOUT: Duration = Duration::from_secs(60);

/// A request to connect two rings. Published only by nodes that [may join](super::Config::may_join).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Meeting {
    /// Invite the node at this address to join this ring, by sending it `NODE NEXT` with the local address.
    Invite(String),
    /// Stop this node, delete its empty ring, and join the ring of this address.
    Join(String),
}

impl Event for Meeting {
    const NAME: &'static str = "ring.meeting";
}

/// Clients that wait until an invited node is a member.
#[derive(Default)]
pub(super) struct Invited(BTreeMap<ClientId, (String, Time)>);

impl Invited {
    pub(super) fn remove(&mut self, client: ClientId) {
        self.0.remove(&client);
    }
}

impl RingMember {
    /// Connects this ring with the ring of `address`.
    pub(super) fn meet(&mut self, id: ClientId, address: String, cx: Cx<'_, '_>) {
        let own = self.own_address();
        if !self.config.may_join {
            let text = format!(
                "no node of this ring is at {address} (nothing was changed). A node that was started separately has a ring \
                 of its own: start it with --join {own}"
            );
            return self.answer(id, error(&text), cx);
        }
        if place_of(&address) > place_of(&own) {
            self.invited.0.insert(id, (address.clone(), cx.now() + JOINED_TIMEOUT));
            return cx.publish(Meeting::Invite(address));
        }
        if self.topology.ring() != [cx.me().node] {
            let text = format!("{address} is not in this ring, and {own} cannot leave it: other nodes need it");
            return self.answer(id, error(&text), cx);
        }
        self.verbs.insert(id, PendingCommand::Join(address));
        let wish = MetadataRequest::List {
            prefix: Bytes::from_static(FILES),
            after: None,
            limit: 1,
            level: Consistency::Linearizable,
        };
        self.send_metadata_request(MetadataCaller::Client(id), wish, TIMEOUT, cx);
    }

    /// The map returned the first file of this ring, if it has one.
    pub(super) fn join_told(&mut self, id: ClientId, address: String, files: &KeyPage, cx: Cx<'_, '_>) {
        if !files.entries.is_empty() {
            let text =
                format!("this node has files, and cannot leave its ring for that of {address}: nothing was changed");
            return self.answer(id, error_with_code(ErrorCode::Conflict, &text), cx);
        }
        self.answer(id, format!("OK next={address}\n"), cx);
        cx.publish(Meeting::Join(address));
    }

    /// Answers the clients whose invited node is a member now, or did not join in time.
    pub(super) fn meeting_tick(&mut self, cx: Cx<'_, '_>) {
        let now = cx.now();
        let (done, waiting) = std::mem::take(&mut self.invited.0)
            .into_iter()
            .partition(|(_, (address, until))| *until <= now || self.topology.named(address).is_some());
        self.invited.0 = waiting;
        let done: BTreeMap<ClientId, (String, Time)> = done;
        for (id, (address, _)) in done {
            if self.topology.named(&address).is_some() {
                self.order(id, TopologyChange::Next(address), 0, cx);
            } else {
                let text = format!("{address} did not join this ring within {JOINED_TIMEOUT:?}: its log says why");
                self.answer(id, error_with_code(ErrorCode::Unavailable, &text), cx);
            }
        }
    }
}
