//! The directory in a snapshot: a version, the cluster's key, and the circles by id, all in postcard's encoding.

use super::circle::Circle;
use super::refusals::OwnerRefusals;
use crate::base::codec::put_head;
use crate::protocol::replicated_log::{FieldPlace, Pieces};
use crate::service::sharing::records::CircleId;
use crate::service::sharing::secret::Secret;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The first byte of a snapshot.
const VERSION: u8 = 1;
/// The first byte if each circle is followed by its [`OwnerRefusals`]. There are none below cluster level 4.
const VERSION_WITH_REFUSALS: u8 = 2;

/// A snapshot shares the circles. Only a circle that changes meanwhile is copied.
pub(super) type Circles = BTreeMap<CircleId, Arc<Circle>>;

pub(super) fn write(key: Option<&Secret>, circles: &Circles, out: &mut Pieces) {
    let has_refusals: bool = circles.values().any(|circle| !circle.refusals.is_empty());
    let version: u8 = if has_refusals { VERSION_WITH_REFUSALS } else { VERSION };
    out.put(|out| put_head(out, &(version, key, circles.len())));
    for (id, circle) in circles {
        out.put(|out| put_head(out, id));
        circle.write(out);
        if has_refusals {
            OwnerRefusals::write(circle, |it| &it.refusals, out);
        }
    }
}

/// Reads a snapshot while it arrives.
#[derive(Default)]
pub(super) struct SnapshotReader {
    /// The key, and the number of circles.
    head: Option<(Option<Secret>, usize)>,
    has_refusals: bool,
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
                [VERSION | VERSION_WITH_REFUSALS, ..] => {}
                [] | [0, ..] => return Err("the snapshot of the sharing directory has no version".into()),
                _ => return Err("the sharing directory was written by a newer version: start that version".into()),
            }
            let mut head = (VERSION, None, 0);
            if self.place.read(&mut rest, is_end, |fields| fields.value(&mut head))? {
                (self.head, self.has_refusals) = (Some((head.1, head.2)), head.0 == VERSION_WITH_REFUSALS);
            }
        }
        while self.head.as_ref().is_some_and(|(_, circles)| self.done.len() < *circles) {
            let (id, circle) = &mut self.open;
            let is_whole = self.place.read(&mut rest, is_end, |fields| {
                fields.value(id)?;
                circle.read(fields)?;
                if self.has_refusals { circle.refusals.read(fields) } else { Ok(()) }
            })?;
            if !is_whole {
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
