//! The log's state machine that holds all users' machines.

use super::entry::{Action, ECHO_BYTES, Entry, FIRST_LEVEL, Outcome, encoded, with_tail};
use super::instance::{Encoded, Instance, MachineTypes, guarded};
use super::slot::{Slot, Stored};
use crate::base::codec::put_head;
use crate::base::encoding::{Layout, join};
use crate::protocol::replicated_log::{
    self as log, FieldPlace, LogId, MachineReader, Pieces, QueryOutcome, SnapshotWork,
};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Maximum number of machines in a log.
const MACHINES_MAX: usize = 256;
/// Size limit of a shortened reply. When the memory for replies to idempotency keys runs short, a longer reply is
/// remembered without its output.
const SHORT_REPLY_BYTES: usize = 32;

/// See [the module](super). Every log has it, so a node keeps the commands of machines that its program lacks.
#[derive(Default)]
pub struct MachineHost {
    types: MachineTypes,
    /// The machines that have had a command.
    slots: BTreeMap<String, Slot>,
    undecodable: u64,
    level: u8,
}

impl MachineHost {
    /// Creates a host that runs these machines.
    pub fn new(types: MachineTypes) -> Self {
        MachineHost { types, ..MachineHost::default() }
    }

    /// Lists the machines that have had a command, and that this node runs.
    pub(super) fn slots(&self) -> impl Iterator<Item = (&'static str, &Slot)> {
        self.types.keys().filter_map(|name| Some((*name, self.slots.get(*name)?)))
    }

    /// Passes a machine's state and the cluster level to a user's closure, which returns `None` for another type.
    pub(super) fn read<R>(&self, name: &str, read: impl FnOnce(&dyn Instance, u8) -> Option<R>) -> Result<R, String> {
        let unused;
        let slot = match self.slots.get(name) {
            Some(slot) => slot,
            None => {
                unused = self.slot(name, Stored::default(), Encoded::default());
                &unused
            }
        };
        let state = slot.state().map_err(|stop| stop.to_string())?;
        guarded("the closure of a read", || read(state, self.level).ok_or_else(|| "another type has this name".into()))
    }

    fn slot(&self, name: &str, stored: Stored, base: Encoded) -> Slot {
        Slot::new(self.types.get(name).cloned(), stored, base)
    }

    /// Captures the machines for a snapshot.
    fn capture(&self) -> SnapshotWork {
        let slots: Vec<_> = self.slots.iter().map(|(name, slot)| (name.clone(), slot.stored())).collect();
        Box::new(move |out| {
            for (name, (stored, base)) in slots {
                out.put(|out| put_head(out, &name));
                stored.write(out);
                out.put(|out| put_head(out, &base.len()));
                base.0.into_iter().for_each(|piece| out.push(piece));
            }
        })
    }
}

/// Reads the machines of a snapshot.
#[derive(Default)]
struct HostReader {
    types: MachineTypes,
    done: Vec<(String, Stored, Encoded)>,
    /// The machine whose bytes are arriving.
    open: Option<(String, Stored, Encoded)>,
    place: FieldPlace,
}

impl HostReader {
    fn new(host: &MachineHost) -> Self {
        HostReader { types: host.types.clone(), ..HostReader::default() }
    }

    /// Builds the host, and restores each machine. That runs the users' code, so call this only after the whole
    /// snapshot has passed its checks.
    fn into_host(self) -> MachineHost {
        let host = MachineHost::new(self.types);
        let slots = self.done.into_iter().map(|(name, stored, base)| (name.clone(), host.slot(&name, stored, base)));
        MachineHost { slots: slots.collect(), ..host }
    }
}

impl MachineReader for HostReader {
    fn read(&mut self, bytes: &[u8], is_end: bool) -> Result<usize, String> {
        let mut rest = bytes;
        while !rest.is_empty() || self.open.is_some() {
            let (name, stored, base) = self.open.get_or_insert_default();
            let is_whole = self.place.read(&mut rest, is_end, |fields| {
                fields.value(name)?;
                stored.read(fields)?;
                fields.bytes(|piece| base.0.push(Bytes::copy_from_slice(piece)))
            });
            if !is_whole.map_err(|_| "the section of the users' state machines")? {
                break;
            }
            self.done.extend(self.open.take());
        }
        Ok(bytes.len() - rest.len())
    }

    fn finish(self: Box<Self>, _: u64) -> Box<dyn log::StateMachine> {
        Box::new(self.into_host())
    }
}

impl log::StateMachine for MachineHost {
    fn apply(&mut self, at: LogId, command: &[u8]) -> Bytes {
        let Ok((Entry { name, action }, rest)) = postcard::take_from_bytes(command) else {
            self.undecodable += 1;
            return Bytes::new();
        };
        if !self.slots.contains_key(name) && self.slots.len() < MACHINES_MAX {
            let initial = if let Action::Command { initial, .. } = action { initial } else { &[] };
            let base = Encoded(vec![Bytes::copy_from_slice(initial)]);
            self.slots.insert(name.into(), self.slot(name, Stored::default(), base));
        }
        let Some(slot) = self.slots.get_mut(name) else {
            return encoded(&Outcome::Refused(format!("the log has {MACHINES_MAX} state machines already")));
        };
        match action {
            Action::Command { time_ms, body, .. } => {
                let echo = rest.get(..ECHO_BYTES).filter(|_| self.level > FIRST_LEVEL).unwrap_or_default();
                return with_tail(&slot.command(at.index, self.level, time_ms, body), echo);
            }
            Action::Check { after, majority } => slot.check(at.index, after, majority),
            Action::Report { check, node, mut digest, bytes } => {
                if self.level > FIRST_LEVEL {
                    digest.layout = Layout::from_bytes(rest);
                }
                slot.report(check, node, digest, bytes);
            }
        }
        Bytes::new()
    }

    fn short_reply(&self, reply: &Bytes) -> Bytes {
        let Ok((outcome, echo)) = postcard::take_from_bytes(reply) else { return reply.clone() };
        let (length, output) = (reply.len() - echo.len(), Err("too large to remember".into()));
        let short = match outcome {
            Outcome::Done { time_ms, .. } if length > SHORT_REPLY_BYTES => Outcome::Done { time_ms, output },
            Outcome::DoneAt { level, time_ms, .. } if length > SHORT_REPLY_BYTES + size_of_val(&level) => {
                Outcome::done(level, time_ms, output)
            }
            Outcome::Kept(_) => Outcome::Kept("had stopped".into()),
            // Drop the echo. Short replies must never fill the memory for idempotency keys: a stopped replica stores
            // other replies, and would reach that limit at another entry.
            _ if reply.len() > SHORT_REPLY_BYTES => return Bytes::copy_from_slice(&reply[..length]),
            _ => return reply.clone(),
        };
        encoded(&short)
    }

    fn keeps_key(&self, reply: &Bytes) -> bool {
        !matches!(postcard::from_bytes(reply), Ok(Outcome::Refused(_)))
    }

    fn failure(&self) -> Option<&'static str> {
        self.slots.values().any(Slot::overflows).then_some(
            "the other nodes run a state machine that this program lacks or cannot run, and no more of its commands \
             fit into memory (nothing is lost): start the node with the program of the other nodes",
        )
    }

    /// Unused: a read needs the machine's Rust type, so it arrives as a [`log::Visit`] instead of an encoded query.
    fn query(&self, _: u64, _: &[u8]) -> QueryOutcome {
        QueryOutcome::Now(Bytes::new())
    }

    fn snapshot(&self, out: &mut Vec<u8>) {
        let mut pieces = Pieces::default();
        self.capture()(&mut pieces);
        pieces.move_to(out);
    }

    fn background_snapshot(&self) -> Option<SnapshotWork> {
        Some(self.capture())
    }

    fn restore(&mut self, _: u64, snapshot: &[u8]) -> Result<(), String> {
        let mut reader = HostReader::new(self);
        reader.read(snapshot, true)?;
        self.slots = reader.into_host().slots;
        Ok(())
    }

    fn reader(&self) -> Option<Box<dyn MachineReader>> {
        Some(Box::new(HostReader::new(self)))
    }

    fn hash(&self) -> u64 {
        self.slots.values().fold(0, |hash, slot| join(hash, slot.checks().hash()))
    }

    fn is_absent(&self) -> bool {
        self.slots.is_empty()
    }

    fn needs_room(&self, command: &[u8]) -> bool {
        let Ok(Entry { name, action: Action::Command { body, .. } }) = postcard::from_bytes(command) else {
            return false;
        };
        self.types.get(name).is_none_or(|kind| kind.needs_room(body))
    }

    fn set_level(&mut self, level: u8) {
        self.level = level;
    }

    fn can_decode(&self, command: &[u8]) -> bool {
        postcard::from_bytes::<Entry<'_>>(command).is_ok()
    }

    fn undecodable(&self) -> u64 {
        self.undecodable
    }
}
