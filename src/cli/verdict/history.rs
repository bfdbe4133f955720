//! Histories in memory. Incarnations are referenced by index, so that an event takes only eight bytes.

use crate::base::id::{Incarnation, NodeId};
use crate::cli::records::{self, DeliveryRecord, HistoryEnd, HistoryRecord, PeerState, ProcessSample};
use crate::protocol::delivery::Delivery;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::BufReader;
use std::path::Path;

/// Index of an incarnation within a run.
pub type IncarnationIndex = u16;

/// A message, identified by its origin and sequence number.
pub type RecordedMessage = (IncarnationIndex, u32);

/// One event of an incarnation.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub enum HistoryEvent {
    /// The incarnation broadcast its nth payload.
    Broadcast(u32),
    /// That broadcast was refused.
    Refused(u32),
    /// The incarnation delivered a message.
    Delivered(IncarnationIndex, u32),
}

/// Recorded history of one incarnation.
#[derive(Debug)]
pub struct NodeHistory {
    /// The incarnation that this history belongs to.
    pub incarnation: Incarnation,
    /// The node's name; empty if the incarnation appears only in other histories.
    pub name: String,
    /// Whether the incarnation wrote its own records.
    pub declared: bool,
    /// Whether the incarnation stopped on request.
    pub ended_well: bool,
    /// Events in local order.
    pub events: Vec<HistoryEvent>,
    /// The peers that have connected, each with the number of events before that.
    pub met: BTreeMap<Incarnation, usize>,
    /// The peers that have stopped on request, each with the number of events before that.
    pub left: BTreeMap<Incarnation, usize>,
    /// Resource usage, sampled about once per second.
    pub samples: Vec<ProcessSample>,
    /// Number of times the incarnation suspected a peer.
    pub suspected: u64,
    /// Number of suspicions that were withdrawn.
    pub restored: u64,
}

/// All histories of a run.
#[derive(Debug, Default)]
pub struct Histories {
    incarnations: Vec<NodeHistory>,
    numbers: BTreeMap<Incarnation, IncarnationIndex>,
    deliveries: BTreeSet<Delivery>,
    /// Number of configured voters, according to the records.
    pub voters: usize,
    /// Defects found in the records, such as wrong payloads or corruption.
    pub defects: Vec<String>,
}

impl Histories {
    /// Returns all incarnations, ordered by index.
    pub fn incarnations(&self) -> &[NodeHistory] {
        &self.incarnations
    }

    /// Returns the delivery guarantee to check. Fails unless all incarnations used the same one.
    pub fn delivery(&self) -> Result<Delivery, String> {
        match self.deliveries.len() {
            1 => self.deliveries.first().copied().ok_or_else(String::new),
            0 => Err("there are no records".to_string()),
            _ => Err(format!("the incarnations used different delivery guarantees: {:?}", self.deliveries)),
        }
    }

    /// Returns all known incarnations of `node`.
    pub fn incarnations_of(&self, node: NodeId) -> impl Iterator<Item = &NodeHistory> {
        self.incarnations.iter().filter(move |history| history.incarnation.node == node)
    }

    /// Returns the resource usage samples of an incarnation.
    #[cfg(feature = "lab")]
    pub fn samples(&self, name: &str, incarnation_number: u64) -> &[ProcessSample] {
        let incarnation =
            |history: &&NodeHistory| history.name == name && history.incarnation.number.0 == incarnation_number;
        self.incarnations.iter().find(incarnation).map_or(&[], |history| &history.samples)
    }

    /// Begins the history that `header` opens.
    pub fn open(&mut self, header: &HistoryRecord) -> Result<IncarnationIndex, String> {
        let HistoryRecord::Incarnation { incarnation, name, delivery, .. } = header else {
            return Err("the records do not begin with a header".to_string());
        };
        let number = self.number(*incarnation)?;
        let history = &mut self.incarnations[usize::from(number)];
        if history.declared {
            return Err(format!("{name} {incarnation} left two histories"));
        }
        history.name.clone_from(name);
        history.declared = true;
        self.deliveries.insert(delivery.parse()?);
        Ok(number)
    }

    /// Appends `record` to the history with the index `number`.
    pub fn add(&mut self, number: IncarnationIndex, record: &HistoryRecord) -> Result<(), String> {
        let event = match record {
            HistoryRecord::Broadcast { n } => Some(HistoryEvent::Broadcast(narrow(*n)?)),
            HistoryRecord::Refused { n } => Some(HistoryEvent::Refused(narrow(*n)?)),
            HistoryRecord::Delivered(delivered) => self.delivered(number, delivered)?,
            HistoryRecord::Peer { incarnation, .. } => {
                self.number(*incarnation)?;
                None
            }
            HistoryRecord::Incarnation { .. } => return Err("a second header".to_string()),
            HistoryRecord::Voters(voters) => {
                self.voters = self.voters.max(*voters as usize);
                None
            }
            HistoryRecord::Sample(_) | HistoryRecord::End => None,
        };
        let history = &mut self.incarnations[usize::from(number)];
        history.events.extend(event);
        match record {
            HistoryRecord::Sample(sample) => history.samples.push(*sample),
            HistoryRecord::End => history.ended_well = true,
            HistoryRecord::Peer { incarnation, standing: PeerState::Joined } => {
                history.met.entry(*incarnation).or_insert(history.events.len());
            }
            HistoryRecord::Peer { incarnation, standing: PeerState::Left } => {
                history.left.insert(*incarnation, history.events.len());
            }
            HistoryRecord::Peer { standing: PeerState::Suspected, .. } => history.suspected += 1,
            HistoryRecord::Peer { standing: PeerState::Restored, .. } => history.restored += 1,
            _ => {}
        }
        Ok(())
    }

    fn delivered(
        &mut self,
        number: IncarnationIndex,
        delivered: &DeliveryRecord,
    ) -> Result<Option<HistoryEvent>, String> {
        let at = (delivered.batch, delivered.index);
        match delivered.payload {
            // If the node restarts after creating a payload, the next incarnation broadcasts it.
            // The message still counts for the earlier incarnation.
            Some((origin, n)) if origin.node == delivered.origin.node && origin <= delivered.origin => {
                Ok(Some(HistoryEvent::Delivered(self.number(origin)?, narrow(n)?)))
            }
            Some((origin, n)) => {
                let name = &self.incarnations[usize::from(number)].name;
                self.defects.push(format!("{name} delivered payload {n} of {origin} as one of {}", delivered.origin));
                Ok(None)
            }
            None => {
                let name = &self.incarnations[usize::from(number)].name;
                self.defects.push(format!("{name} delivered a damaged payload from {} at {at:?}", delivered.origin));
                Ok(None)
            }
        }
    }

    fn number(&mut self, incarnation: Incarnation) -> Result<IncarnationIndex, String> {
        if let Some(number) = self.numbers.get(&incarnation) {
            return Ok(*number);
        }
        let number =
            IncarnationIndex::try_from(self.incarnations.len()).map_err(|_| "too many incarnations for a verdict")?;
        self.numbers.insert(incarnation, number);
        self.incarnations.push(NodeHistory {
            incarnation,
            name: String::new(),
            declared: false,
            ended_well: false,
            events: Vec::new(),
            met: BTreeMap::new(),
            left: BTreeMap::new(),
            samples: Vec::new(),
            suspected: 0,
            restored: 0,
        });
        Ok(number)
    }
}

fn narrow(n: u64) -> Result<u32, String> {
    u32::try_from(n).map_err(|_| format!("payload number {n} is too large"))
}

/// Reads all record files in `dir`. An unreadable file is added to the defects.
///
/// # Errors
/// When the directory cannot be listed.
pub fn load(dir: &Path) -> Result<Histories, String> {
    let listed = std::fs::read_dir(dir).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut paths: Vec<_> = listed
        .map_err(|error| format!("cannot list {}: {error}", dir.display()))?
        .into_iter()
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == records::EXTENSION))
        .collect();
    paths.sort();
    let mut histories = Histories::default();
    for path in paths {
        let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let read = File::open(&path).map_err(|error| error.to_string()).and_then(|input| {
            let mut opened = None;
            let mut wrong = None;
            let tail = records::read(BufReader::new(input), |record| {
                if wrong.is_none() {
                    wrong = match opened {
                        None => histories.open(&record).map(|number| opened = Some(number)).err(),
                        Some(number) => histories.add(number, &record).err(),
                    };
                }
            });
            match (wrong, tail) {
                (Some(wrong), _) => Err(wrong),
                (None, Err(error)) => Err(error.to_string()),
                (None, Ok(HistoryEnd::Whole | HistoryEnd::Torn)) => Ok(()),
            }
        });
        if let Err(wrong) = read {
            histories.defects.push(format!("{file}: {wrong}"));
        }
    }
    Ok(histories)
}
