//! Simulated streams with flow control: from a file, between the same component on two nodes, or from a client to a
//! server.

use super::World;
use crate::base::id::{Incarnation, Kind, NodeId};
use crate::component::{ErasedInput, StreamId, StreamInput, StreamOp};
use crate::sim::disk::SimFileRead;
use crate::sim::queue::SimEvent;
use crate::sim::randomness::Source;
use crate::sim::stream::{SimStreamEnd, StreamArrival, StreamPeer};
use std::time::Duration;

/// Maximum size of a chunk from a file stream, in bytes.
const CHUNK_BYTES_MAX: u64 = 1 << 20;

/// Probability that a packet breaks its connection, while the fault plan cuts sessions.
const CUT_PROBABILITY: f64 = 0.02;
/// Delay of a connection's lost packet.
const RESEND_AFTER: Duration = Duration::from_millis(200);
/// Time until a peer's stream is reset, if the cut of its session has not done that.
const CUT_NOTICED: Duration = Duration::from_millis(400);

impl World {
    pub(super) fn perform_stream_op(&mut self, node: usize, kind: Kind, id: StreamId, op: StreamOp) {
        match op {
            StreamOp::OpenPeer { incarnation, name } => self.open_peer_stream(node, kind, id, incarnation, name),
            StreamOp::Connect { address, protocol } => self.connect_client(node, kind, id, &address, protocol),
            StreamOp::OpenFile { name, offset } => match self.nodes[node].storage.open(kind, &name, offset) {
                Ok(reading) => {
                    let end = SimStreamEnd { far: StreamPeer::File(reading.clone()), arrives_at: self.now };
                    self.nodes[node].streams.ends.insert((kind, id), end);
                    self.schedule_stream_input(node, kind, id, StreamInput::Opened { peer: None, name });
                    self.read_file(node, kind, id, reading, 0);
                }
                Err(error) => self.schedule_stream_input(node, kind, id, StreamInput::Reset(error.to_string())),
            },
            StreamOp::Grant(bytes) => match self.far(node, kind, id) {
                Some(StreamPeer::File(reading)) => self.read_file(node, kind, id, reading, bytes),
                _ => self.send_to_far_end(node, kind, id, StreamInput::Writable(bytes)),
            },
            StreamOp::Write(_) | StreamOp::Finish if matches!(self.far(node, kind, id), Some(StreamPeer::File(_))) => {
                if let StreamOp::Write(_) = op {
                    let why = "a file's stream is only read".to_owned();
                    self.schedule_stream_input(node, kind, id, StreamInput::Reset(why));
                }
                self.nodes[node].streams.ends.remove(&(kind, id));
            }
            StreamOp::Write(bytes) => self.send_to_far_end(node, kind, id, StreamInput::Chunk(bytes)),
            StreamOp::Finish => self.send_to_far_end(node, kind, id, StreamInput::Finished),
            StreamOp::Reset(why) => {
                self.send_to_far_end(node, kind, id, StreamInput::Reset(why));
                self.nodes[node].streams.ends.remove(&(kind, id));
            }
        }
    }

    fn far(&self, node: usize, kind: Kind, id: StreamId) -> Option<StreamPeer> {
        self.nodes[node].streams.ends.get(&(kind, id)).map(|end| end.far.clone())
    }

    fn open_peer_stream(&mut self, node: usize, kind: Kind, id: StreamId, incarnation: Incarnation, name: String) {
        let peer = self.nodes.iter().position(|other| other.incarnation() == incarnation && other.up);
        let linked = peer.filter(|peer| self.network.session(node, *peer).is_some());
        let Some(peer) = linked.filter(|peer| self.nodes[*peer].cell(kind).is_some()) else {
            return self.schedule_stream_input(
                node,
                kind,
                id,
                StreamInput::Reset(format!("{incarnation} is not linked")),
            );
        };
        let far_id = self.nodes[peer].streams.incoming_id();
        let (run, peer_run) = (self.nodes[node].run, self.nodes[peer].run);
        let far = StreamPeer::Peer { node: peer, run: peer_run, id: far_id };
        self.nodes[node].streams.ends.insert((kind, id), SimStreamEnd { far, arrives_at: self.now });
        let near = StreamPeer::Peer { node, run, id };
        self.nodes[peer].streams.ends.insert((kind, far_id), SimStreamEnd { far: near, arrives_at: self.now });
        let me = self.nodes[node].incarnation();
        self.send_to_far_end(node, kind, id, StreamInput::Opened { peer: Some(me), name: name.clone() });
        self.send_to_far_end(peer, kind, far_id, StreamInput::Opened { peer: Some(incarnation), name });
    }

    fn connect_client(&mut self, node: usize, kind: Kind, id: StreamId, address: &str, protocol: &[u8]) {
        let server = self.nodes.iter().position(|other| &*other.name == address && other.up);
        let listener = server.and_then(|server| {
            let mut manifests = self.nodes[server].stack.factories.iter().map(|factory| factory.manifest());
            Some((server, manifests.find(|manifest| manifest.client_protocols.contains(&protocol))?.kind()))
        });
        let Some((server, component)) = listener.filter(|(server, _)| self.network.passes(node, *server)) else {
            return self.schedule_stream_input(
                node,
                kind,
                id,
                StreamInput::Reset(format!("cannot connect to {address}")),
            );
        };
        let ends = [(node, kind, id), (server, component, self.nodes[server].streams.incoming_id())];
        for [(near, near_kind, near_id), (node, component, id)] in [ends, [ends[1], ends[0]]] {
            let far = StreamPeer::Connection { node, run: self.nodes[node].run, component, id };
            self.nodes[near].streams.ends.insert((near_kind, near_id), SimStreamEnd { far, arrives_at: self.now });
            let name = format!("10.0.{}.{}:1", node / 256, node % 256);
            self.schedule_stream_input(near, near_kind, near_id, StreamInput::Opened { peer: None, name });
        }
    }

    /// Carries an input to the other end of a connection. As in TCP, a lost packet only delays the bytes.
    fn carry(&mut self, from: (usize, Kind, StreamId), to: (usize, Kind, StreamId), input: StreamInput) {
        let is_cut = self.faults.cuts.is_some() && self.random.of(Source::Node(from.0)).f64() < CUT_PROBABILITY;
        if is_cut || !self.network.passes(from.0, to.0) {
            self.count("connections broken");
            self.nodes[from.0].streams.ends.entry((from.1, from.2)).and_modify(|end| end.far = StreamPeer::Silent);
            for (node, kind, id) in [from, to].into_iter().filter(|_| is_cut) {
                self.schedule_stream_input(node, kind, id, StreamInput::Reset("the connection was cut".into()));
            }
            return;
        }
        let (shortest, longest) = self.faults.delay;
        let resent =
            if self.random.of(Source::Node(from.0)).f64() < self.faults.loss { RESEND_AFTER } else { Duration::ZERO };
        let at = self.now
            + shortest
            + longest.saturating_sub(shortest).mul_f64(self.random.of(Source::Node(from.0)).f64())
            + resent;
        let Some(end) = self.nodes[to.0].streams.ends.get_mut(&(to.1, to.2)) else { return };
        end.arrives_at = end.arrives_at.max(at);
        self.schedule_stream_input(to.0, to.1, to.2, input);
    }

    /// Reads up to `granted` more bytes of a file. Finishes the stream at the end of the file.
    fn read_file(&mut self, node: usize, kind: Kind, id: StreamId, mut reading: SimFileRead, mut granted: u64) {
        while granted > 0 && !reading.is_over() {
            match self.nodes[node].storage.read_on(kind, &mut reading, granted.min(CHUNK_BYTES_MAX)) {
                Ok(bytes) if bytes.is_empty() => {}
                Ok(bytes) => {
                    granted -= bytes.len() as u64;
                    self.schedule_stream_input(node, kind, id, StreamInput::Chunk(bytes));
                }
                Err(error) => {
                    self.disk_failed(node, &error, "a stream's read");
                    self.schedule_stream_input(node, kind, id, StreamInput::Reset(error.to_string()));
                    self.nodes[node].streams.ends.remove(&(kind, id));
                    return;
                }
            }
        }
        if reading.is_over() {
            self.schedule_stream_input(node, kind, id, StreamInput::Finished);
            self.nodes[node].streams.ends.remove(&(kind, id));
        } else if let Some(end) = self.nodes[node].streams.ends.get_mut(&(kind, id)) {
            end.far = StreamPeer::File(reading);
        }
    }

    /// Schedules an input for this side of a stream, after all inputs in flight.
    fn schedule_stream_input(&mut self, node: usize, kind: Kind, id: StreamId, input: StreamInput) {
        let delay = Duration::from_micros(self.random.of(Source::Node(node)).u64(20..500));
        let run = self.nodes[node].run;
        let mut at = self.now + delay;
        if let Some(end) = self.nodes[node].streams.ends.get_mut(&(kind, id)) {
            at = at.max(end.arrives_at + Duration::from_nanos(1));
            end.arrives_at = at;
        }
        let arrival = Box::new(StreamArrival { component: kind, id, input, needs_end: false });
        self.queue.plan(at, SimEvent::Stream { node: node as u16, run, arrival });
    }

    /// Schedules an input for the other side of a stream.
    fn send_to_far_end(&mut self, node: usize, kind: Kind, id: StreamId, input: StreamInput) {
        match self.far(node, kind, id) {
            Some(StreamPeer::Peer { node: peer, run, id: far }) if self.nodes[peer].run == run => {
                self.take_bandwidth(node, (peer, kind, far), &input);
                self.schedule_stream_input(peer, kind, far, input);
            }
            Some(StreamPeer::Connection { node: peer, run, component, id: far }) if self.nodes[peer].run == run => {
                self.take_bandwidth(node, (peer, component, far), &input);
                self.carry((node, kind, id), (peer, component, far), input);
            }
            // The other side has crashed. Its machine answers the next packet with a reset.
            Some(StreamPeer::Connection { .. }) if !matches!(input, StreamInput::Reset(_)) => {
                self.schedule_stream_input(node, kind, id, StreamInput::Reset("the other side has crashed".into()));
                self.nodes[node].streams.ends.entry((kind, id)).and_modify(|end| end.far = StreamPeer::Silent);
            }
            _ => {}
        }
    }

    /// Delays the next input of the stream's end `to` by the time that a chunk needs on a link with limited bandwidth.
    fn take_bandwidth(&mut self, from: usize, to: (usize, Kind, StreamId), input: &StreamInput) {
        let StreamInput::Chunk(bytes) = input else { return };
        let left_at = self.network.bandwidth_mut(from, to.0).send_chunk(bytes.len(), self.now);
        if let Some(end) = self.nodes[to.0].streams.ends.get_mut(&(to.1, to.2)).filter(|_| left_at > self.now) {
            end.arrives_at = end.arrives_at.max(left_at);
        }
    }

    pub(super) fn stream_arrives(&mut self, node: usize, arrival: StreamArrival) {
        let StreamArrival { component, id, input, needs_end } = arrival;
        if needs_end && !self.nodes[node].streams.ends.contains_key(&(component, id)) {
            return;
        }
        if matches!(input, StreamInput::Reset(_)) {
            self.nodes[node].streams.ends.remove(&(component, id));
        }
        self.enqueue_for(node, component, ErasedInput::Stream { id, input });
    }

    /// Cuts the streams between `at` and the node `peer`: at once on the side of `at`, and later on the other side.
    pub(super) fn reset_streams(&mut self, at: usize, peer: NodeId, why: &str) {
        let nodes = &self.nodes;
        let cut = |end: &SimStreamEnd| matches!(end.far, StreamPeer::Peer { node, .. } if nodes[node].id == peer);
        let ends = nodes[at].streams.ends.iter().filter(|(_, end)| cut(end));
        let ends: Vec<(Kind, StreamId)> = ends.map(|(key, _)| *key).collect();
        for (kind, id) in ends {
            // The other side misses the end of a session if its next session opens first, and its stream would then
            // wait for ever. So schedule a reset for that side too.
            if let Some(SimStreamEnd { far: StreamPeer::Peer { node, run, id }, .. }) =
                self.nodes[at].streams.ends.remove(&(kind, id))
            {
                let input = StreamInput::Reset(why.to_owned());
                let arrival = Box::new(StreamArrival { component: kind, id, input, needs_end: true });
                self.queue.plan(self.now + CUT_NOTICED, SimEvent::Stream { node: node as u16, run, arrival });
            }
            self.enqueue_for(at, kind, ErasedInput::Stream { id, input: StreamInput::Reset(why.to_owned()) });
        }
    }
}
