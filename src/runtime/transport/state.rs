//! State shared by all link threads of a node, and the life of a session: admission, start, reading and end.

use super::admission::{ConnectionOrigin, INCARNATION_MAX, PeerRegistry};
use super::client_cipher::ClientCipher;
use super::config::{PeerAddr, TransportLimits};
use super::handshake::{HandshakeFailure, HandshakeResult};
use super::hello::{HandshakeError, HandshakeHello};
use super::keys::PublicKey;
use super::last_addresses::LastAddresses;
use super::member_addresses::MemberAddresses;
use super::peer::{OpenHandshake, OpenHandshakes, PeerIdentity, PeerLink, ReceiveOutcome, SecuredConnection, lock};
use super::planted::{Mutant, PlantedMutant};
use super::records::{FrameParser, RecordBuffer, RecordCipher};
use super::refusals::{Clashes, HERE, Refusals};
use super::secrets::Secrets;
use super::thread_group::ThreadGroup;
use super::{LinkEvents, ReceivedBlock};
use crate::base::id::{Incarnation, Kind, NodeId};
use crate::component::{ClusterMet, EndReason, PeerChange};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

/// A peer that may start a session.
pub(super) struct Admitted {
    pub(super) peer: Arc<PeerLink>,
    who: PeerIdentity,
    /// Guards that keep the handshake counted as open: in `TransportState::handshakes`, and also in
    /// `PeerLink::accepted` if the peer has dialled.
    handshake: (OpenHandshake, Option<OpenHandshake>),
}

/// Counters for monitoring.
#[derive(Debug, Default)]
pub(super) struct HandshakeCounts {
    /// Refused handshakes by reason.
    pub(super) refused: Mutex<BTreeMap<&'static str, u64>>,
    /// Refused here because of another key than the pinned one, by pinned name.
    pub(super) impostors: Mutex<BTreeMap<String, u64>>,
    /// The last refusal for too many peers, by either side.
    peer_limit: Mutex<Option<(Instant, String)>>,
    pub(super) refusals: Refusals,
    clashes: Mutex<Clashes>,
    pub(super) malformed: AtomicU64,
    pub(super) sessions: AtomicU64,
}

impl HandshakeCounts {
    /// Counts a rejected handshake and returns the total for `reason`.
    pub(super) fn refused(&self, reason: &'static str) -> u64 {
        let mut refused = lock(&self.refused);
        let count = refused.entry(reason).or_default();
        *count += 1;
        *count
    }

    /// Returns the last refusal for too many peers, unless the refused node has stopped dialling.
    pub(super) fn peer_limit(&self, redial_after_max: Duration) -> Option<String> {
        lock(&self.peer_limit).clone().filter(|(at, _)| at.elapsed() < 5 * redial_after_max).map(|(_, why)| why)
    }

    /// Counts a peer that used a pinned name with the wrong key.
    fn impostor(&self, name: &str) -> u64 {
        let mut impostors = lock(&self.impostors);
        let count = impostors.entry(name.to_string()).or_default();
        *count += 1;
        *count
    }
}

/// An ended incarnation for the `nw-herald` thread to report. The thread that ended the incarnation may hold a lock
/// that reporting needs.
pub(super) struct EndNotice {
    pub(super) peer: Option<Arc<PeerLink>>,
    pub(super) incarnation: Incarnation,
    pub(super) why: EndReason,
}

pub(super) struct TransportState {
    pub(super) sink: Arc<dyn LinkEvents>,
    /// A single lock, because admission depends on all connected peers. Not used for sending or receiving data.
    pub(super) registry: Mutex<PeerRegistry>,
    /// The voters' peers, slot by slot; never changes.
    pub(super) voters: Vec<Arc<PeerLink>>,
    /// Resolves [`crate::component::To::Incarnation`] to a link. Read by every sending component; written when an
    /// incarnation joins or ends.
    pub(super) incarnations: RwLock<BTreeMap<Incarnation, Arc<PeerLink>>>,
    pub(super) mine: HandshakeHello,
    pub(super) secrets: Secrets,
    pub(super) limits: TransportLimits,
    pub(super) planted: PlantedMutant,
    pub(super) dialects: Vec<(&'static [u8], Kind)>,
    pub(super) client_cipher: Option<Arc<dyn ClientCipher>>,
    pub(super) counters: HandshakeCounts,
    pub(super) handshakes: Arc<OpenHandshakes>,
    pub(super) thread_group: ThreadGroup,
    /// Queue of the `nw-herald` thread. Dropped when the links stop, which ends that thread.
    pub(super) end_notifier: Mutex<Option<flume::Sender<EndNotice>>>,
    pub(super) superseded: AtomicBool,
    pub(super) member_addresses: MemberAddresses,
    pub(super) last_addresses: LastAddresses,
    pub(super) own_entries: Arc<Mutex<BTreeSet<PeerAddr>>>,
    /// See [`PeerNames::are_distinct`](super::peer_list::PeerNames::are_distinct).
    pub(super) are_names_distinct: bool,
}

impl AsRef<ThreadGroup> for TransportState {
    fn as_ref(&self) -> &ThreadGroup {
        &self.thread_group
    }
}

impl TransportState {
    pub(super) fn incarnation(&self, incarnation: Incarnation) -> Option<Arc<PeerLink>> {
        self.incarnations.read().unwrap_or_else(PoisonError::into_inner).get(&incarnation).cloned()
    }

    /// Checks a hello: see [`PeerRegistry::authorize`].
    pub(super) fn admit(
        &self,
        hello: &HandshakeHello,
        key: Option<PublicKey>,
        via: ConnectionOrigin,
        remote: SocketAddr,
    ) -> Result<Admitted, HandshakeError> {
        use HandshakeError::{Ended, NotAPeer, OtherCluster, SlotTaken, Superseded};
        // Count the handshake before asking the registry. A node that is leaving then either waits for this handshake,
        // or has already told the registry to refuse it.
        let handshake = self.handshakes.open();
        let mut registry = lock(&self.registry);
        let judged = registry.authorize(hello, key, via, remote);
        let accepted =
            judged.as_ref().ok().filter(|_| via == ConnectionOrigin::Accepted).map(|(peer, _)| peer.accepted.open());
        drop(registry);
        // A peer's claim can make this node stop serving, so it counts only if the peer's key has passed the check.
        if let Ok(_) | Err(OtherCluster | NotAPeer { .. } | SlotTaken { .. } | Ended { .. } | Superseded { .. }) =
            judged
            && let Some(claim) = hello.claim.clone().filter(|_| self.is_foreign(hello))
            // Two unrelated clusters may use the same node names, and may meet through an outdated address. That is no
            // split brain, so do not report a node whose host names show that it is meant for another cluster. The
            // exception is a cluster that one node has bootstrapped alone, on either side: that node may be a member
            // that has lost its disk, whatever its host names are.
            && (claim.is_alone || self.is_alone() || !self.hello().is_meant_for_other_cluster(hello))
        {
            let (node, name) = (hello.incarnation.node, hello.name.clone());
            self.sink.met(ClusterMet { node, name, claim, was_dialled: via != ConnectionOrigin::Accepted });
        }
        judged.map(|(peer, who)| Admitted { peer, who, handshake: (handshake, accepted) })
    }

    /// Returns whether the sender of `hello` is known to belong to another cluster.
    pub(super) fn is_foreign(&self, hello: &HandshakeHello) -> bool {
        hello.claim.as_ref().is_some_and(|claim| lock(&self.registry).is_other_cluster(claim.cluster))
    }

    fn is_alone(&self) -> bool {
        lock(&self.registry).hello().claim.as_ref().is_some_and(|claim| claim.is_alone)
    }

    pub(super) fn has_cluster(&self) -> bool {
        lock(&self.registry).hello().claim.as_ref().is_some_and(|claim| claim.cluster.is_some())
    }

    /// Returns the members of this node's cluster. The list is empty while the node has none, or serves nothing.
    pub(super) fn members(&self) -> Vec<NodeId> {
        lock(&self.registry).member_ids().to_vec()
    }

    pub(super) fn hello(&self) -> HandshakeHello {
        lock(&self.registry).hello().clone()
    }

    /// Starts a session after a successful handshake, reports the peer changes and returns the session's reader.
    pub(super) fn attach(
        self: &Arc<Self>,
        stream: TcpStream,
        agreed: HandshakeResult<Admitted>,
    ) -> Option<(Arc<PeerLink>, SessionReader)> {
        let Admitted { peer, who, handshake } = agreed.judged;
        stream.set_read_timeout(None).ok()?;
        stream.set_write_timeout(None).ok()?;
        let (socket, seal) = (Arc::new(stream), Arc::new(agreed.seal));
        let gate = lock(&peer.gate);
        let connection = SecuredConnection {
            socket: socket.clone(),
            seal: seal.clone(),
            send_nonce: agreed.send_nonce,
            secret: agreed.secret,
        };
        let begun = peer.attach(connection, who.clone())?;
        drop(handshake);
        self.counters.sessions.fetch_add(1, Ordering::Relaxed);
        for (incarnation, why) in begun.ended {
            self.send_ended_to_sink(incarnation, why);
        }
        if lock(&self.registry).is_over(who.incarnation) {
            // The peer was excluded after its admission. `exclude` may have run too early to find
            // this session.
            peer.end(who.incarnation, EndReason::Excluded);
            peer.unreported_end();
            return None;
        }
        if begun.joined {
            let PeerIdentity { incarnation, role, name, .. } = who.clone();
            self.incarnations.write().unwrap_or_else(PoisonError::into_inner).insert(incarnation, peer.clone());
            log::info!(target: "nodewright::link", "{incarnation} ({name}) joined from {}", who.address);
            self.sink.peer(PeerChange::Known { incarnation, role, name });
            if peer.claim_writer() {
                let writing = peer.clone();
                if self.thread_group.spawn(self, "nw-writer", move |_| writing.write_loop()).is_err() {
                    peer.stop();
                }
            }
        }
        self.sink.peer(PeerChange::Connected(who.incarnation));
        drop(gate);
        let outdated = lock(&self.registry).take_outdated_joiners();
        outdated.iter().for_each(|joiner| _ = joiner.cut());
        let sighting = lock(&self.registry).sighting(&who);
        if let Some((sighting, listed_as)) = sighting {
            self.last_addresses.met(who.incarnation.node, sighting, listed_as.as_ref());
        }
        let reading = SessionReader {
            socket,
            seal,
            nonce: agreed.receive_nonce,
            incarnation: who.incarnation,
            epoch: begun.epoch,
        };
        Some((peer, reading))
    }

    /// Called when a session's reader ends. A client's incarnation ends with its session.
    pub(super) fn ended_reading(&self, incarnation: Incarnation) {
        if incarnation.node.is_client() {
            self.exclude(incarnation, EndReason::Left);
        }
    }

    /// Ends a peer's incarnation on this node. May be called from any thread.
    pub(super) fn exclude(&self, incarnation: Incarnation, why: EndReason) {
        let peer = {
            let mut registry = lock(&self.registry);
            if !incarnation.node.is_client() {
                registry.end(incarnation);
            }
            let peer = registry.peer(incarnation.node);
            registry.forget(incarnation);
            peer
        };
        let met = peer.as_ref().is_some_and(|peer| peer.end(incarnation, why));
        let later = peer.as_ref().and_then(|peer| peer.who()).is_some_and(|who| who.incarnation >= incarnation);
        if (met || (!later && !incarnation.node.is_client()))
            && let Some(end_notifier) = &*lock(&self.end_notifier)
        {
            // One entry per incarnation. Sending fails only after the links have stopped.
            let _ = end_notifier.send(EndNotice { peer: peer.filter(|_| met), incarnation, why });
        }
    }

    /// Cleans up after a handshake that failed after the admission check. Forgets a slotless peer that has never
    /// been connected.
    pub(super) fn abandoned(&self, incarnation: Incarnation) {
        let mut registry = lock(&self.registry);
        if registry.peer(incarnation.node).is_some_and(|peer| peer.who().is_none()) {
            registry.forget(incarnation);
        }
    }

    /// Reports an ended incarnation to the sink. Runs on the `nw-herald` thread.
    pub(super) fn report_end(&self, notice: EndNotice) {
        let Some(peer) = &notice.peer else { return self.send_ended_to_sink(notice.incarnation, notice.why) };
        let gate = lock(&peer.gate);
        if let Some((incarnation, why)) = peer.unreported_end() {
            self.send_ended_to_sink(incarnation, why);
        }
        drop(gate);
        if !self.voters.iter().any(|voter| Arc::ptr_eq(voter, peer)) {
            peer.stop(); // A later incarnation gets a new link.
        }
    }

    fn send_ended_to_sink(&self, incarnation: Incarnation, why: EndReason) {
        self.incarnations.write().unwrap_or_else(PoisonError::into_inner).remove(&incarnation);
        log::info!(target: "nodewright::link", "{incarnation} ended ({why:?})");
        self.sink.peer(PeerChange::Ended { incarnation, why });
    }

    /// An admitted peer knows a newer incarnation of this node, or a decision that ended this one. Reports to
    /// the node, once, that it has to restart with a number of at least `at_least`.
    fn superseded(&self, at_least: u64, refusal: &HandshakeError, remote: &dyn std::fmt::Display) {
        // Ignore an impossible number. The node would store it, and its peers would refuse all its later incarnations.
        if at_least > INCARNATION_MAX {
            log::error!(
                target: "nodewright::link",
                "{remote} asks for the incarnation number {at_least}, which no clock gives: ignored; restart that node"
            );
        } else if !self.superseded.swap(true, Ordering::Relaxed) {
            self.sink.superseded(at_least, format!("{remote}: {refusal}"));
        }
    }

    /// Counts and logs why a handshake failed. Notifies the node if the peer reports that this incarnation has ended.
    /// Returns whether another attempt may succeed at once.
    pub(super) fn failed(&self, failure: &HandshakeFailure, remote: &dyn std::fmt::Display, was_dialled: bool) -> bool {
        let (refusal, by_us) = match failure {
            HandshakeFailure::Io(error) => {
                log::debug!(target: "nodewright::link", "{remote}: {error}");
                return false;
            }
            HandshakeFailure::Refused(refusal) => (refusal, false),
            HandshakeFailure::Refusing(refusal) => (refusal, true),
        };
        let mut count = self.counters.refused(refusal.name());
        if let (true, HandshakeError::PinnedKey { name, .. }) = (by_us, refusal) {
            count = self.counters.impostor(name); // Count per name, so that each name appears in the log.
        }
        if let HandshakeError::TooManyPeers { .. } = refusal {
            *lock(&self.counters.peer_limit) = Some((Instant::now(), refusal.to_string()));
        }
        let side = if by_us { "refused" } else { "is refused by" };
        let level = match refusal {
            HandshakeError::OtherDial | HandshakeError::Myself | HandshakeError::Stopping => log::Level::Debug,
            // A node that leaves may dial once more. A true exclusion is logged when the node restarts.
            HandshakeError::Ended { .. } => log::Level::Debug,
            // Two new nodes may meet before both know their cluster.
            HandshakeError::OtherCluster if count < 16 => log::Level::Debug,
            _ if !count.is_power_of_two() => log::Level::Debug, // strangers must not flood the log
            HandshakeError::NameClash { .. } => log::Level::Error,
            _ => log::Level::Warn,
        };
        let text = format!("{} {side} {remote}: {refusal}", self.mine.name);
        log::log!(target: "nodewright::link", level, "{text}");
        self.counters.refusals.note(was_dialled.then(|| remote.to_string()), refusal, &text);
        if let (false, HandshakeError::Ended { at_least } | HandshakeError::Superseded { at_least }) = (by_us, refusal)
            && *at_least > self.mine.incarnation.number.0
        {
            self.superseded(*at_least, refusal, remote);
        }
        // Only a third node's refusal counts. If the other process with this id refuses, nobody knows which of the two
        // came first.
        if let (false, HandshakeError::NameClash { here, .. }) = (by_us, refusal)
            && here != HERE
            && lock(&self.counters.clashes).lasts(Instant::now())
        {
            self.sink.runs_twice(refusal.to_string());
        }
        *refusal == HandshakeError::OtherDial
    }
}

/// One session's reading half. It calls the sink once for each read from the socket.
pub(super) struct SessionReader {
    pub(super) socket: Arc<TcpStream>,
    pub(super) seal: Arc<RecordCipher>,
    pub(super) nonce: u64,
    pub(super) incarnation: Incarnation,
    pub(super) epoch: u64,
}

impl SessionReader {
    /// Reads until the connection or the session ends.
    pub(super) fn run(mut self, shared: &TransportState, peer: &Arc<PeerLink>) {
        let mut raw = RecordBuffer::new();
        let mut frames = FrameParser::default();
        let (mut blocks, mut credits) = (Vec::<ReceivedBlock>::new(), Vec::new());
        loop {
            match raw.read(&self.socket) {
                Ok(0) => break,
                Ok(bytes) => peer.bytes_in.fetch_add(bytes as u64, Ordering::Relaxed),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(_) => break,
            };
            let mut sound = raw.open(&self.seal, &mut self.nonce, &mut frames.plain);
            sound &= frames.split();
            if !frames.whole.is_empty() {
                let gate = lock(&peer.gate);
                let epoch = if shared.planted.is(Mutant::OldReaderDelivers) { peer.sessions() } else { self.epoch };
                match peer.receive(epoch, &mut frames.whole, &mut blocks, &mut credits) {
                    ReceiveOutcome::Stale => break,
                    received => {
                        if !blocks.is_empty() || !credits.is_empty() {
                            shared.sink.received(self.incarnation, &mut blocks, &credits);
                            blocks.clear();
                            credits.clear();
                        }
                        drop(gate);
                        if received == ReceiveOutcome::Left {
                            shared.exclude(self.incarnation, EndReason::Left);
                            break;
                        }
                    }
                }
            }
            if !sound {
                shared.counters.malformed.fetch_add(1, Ordering::Relaxed);
                log::warn!(target: "nodewright::link", "{} sent a malformed frame; disconnecting", self.incarnation);
                break;
            }
        }
        peer.detach(self.epoch);
        // The gate orders this report with the start of a newer session and with the end of the incarnation.
        let _gate = lock(&peer.gate);
        if peer.sessions() == self.epoch && shared.incarnation(self.incarnation).is_some() {
            shared.sink.peer(PeerChange::Disconnected(self.incarnation));
        }
    }
}
