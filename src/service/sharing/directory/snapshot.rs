//! The directory in a snapshot: a version, the cluster's key, and the circles by id, all in postcard's encoding.

use super::circle::Circle;
use crate::codec::put_head;
use crate::protocol::replicated_log::{FieldPlace, Pieces};
use crate::service::sharing::records::CircleId;
use crate::service::sharing::secret::Secret;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The first byte of a snapshot.
const VERSION: u8 = 1;

/// A snapshot shares the circles. Only a circle that changes meanwhile is copied.
pub(super) type Circles = BTreeMap<CircleId, Arc<Circle>>;

pub(super) fn write(key: Option<&Secret>, circles: &Circles, out: &mut Pieces) {
    out.put(|out| put_head(out, &(VERSION, key, circles.len())));
    for (id, circle) in circles {
        out.put(|out| put_head(out, id));
        circle.write(out);
    }
}

/// Reads a snapshot while it arrives.
#[derive(Default)]
pub(super) struct SnapshotReader {
    /// The key, and the number of circles.
    head: Option<(Option<Secret>, usize)>,
    done: Vec<(CircleId, Arc<Circle>)>,
    open: (CircleId, Circle),
    place: FieldPlace,
}

impl SnapshotReader {
    /// See [`MachineReader::read`](crate::protocol::replicated_log::MachineReader::read).
    pub(super) fn read(&mut self, bytes: &[u8], is_end: bool) -> Result<usize, String> {
        let mut rest = bytes;
        if self.head.is_none() {
            match bytes {
                [] if !is_end => {}
                [VERSION, ..] => {}
                [] | [0, ..] => return Err("the snapshot of the sharing directory has no version".into()),
                _ => return Err("the sharing directory was written by a newer version: start that version".into()),
            }
            let mut head = (VERSION, None, 0);
            if self.place.read(&mut rest, is_end, |fields| fields.value(&mut head))? {
                self.head = Some((head.1, head.2));
            }
        }
        while self.head.as_ref().is_some_and(|(_, circles)| self.done.len() < *circles) {
            let (id, circle) = &mut self.open;
            if !self.place.read(&mut rest, is_end, |fields| fields.value(id).and_then(|()| circle.read(fields)))? {
                break;
            }
            self.done.push((*id, Arc::new(std::mem::take(circle))));
        }
        Ok(bytes.len() - rest.len())
    }

    pub(super) fn finish(self) -> (Option<Secret>, Circles) {
        (self.head.and_then(|(key, _)| key), self.done.into_iter().collect())
    }
}
