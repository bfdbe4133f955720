//! Compares what the desks have sent, got and lost with the history of the calls.

use super::desk::LATE;
use super::judge::{DURABLE, check};
use nodewright::error::Effect;
use nodewright::sim::EventCounts;
use nodewright::sim::check::Violation;
use std::collections::BTreeMap;

pub(super) const ONE_EFFECT: &str = "one effect or parked";
pub(super) const IN_ORDER: &str = "order between two actors";
pub(super) const ONE_KEY: &str = "one effect key";
pub(super) const IN_TIME: &str = "nothing after the deadline";
pub(super) const DELETED: &str = "a deleted state never returns";

/// The beginning of a call with its id, or its end with the effect of its error.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Entry {
    Sends(u32),
    SendsInVain(u32),
    Appends(u32, usize),
    Deletes(u32, usize),
    Ended(u32, Option<Effect>),
}

/// What a desk has sent, and got.
type Lists = (Vec<(u32, usize)>, Vec<u32>);

/// All states at the end.
#[derive(Default, PartialEq, Debug)]
pub(super) struct Ending {
    pub(super) desks: [Vec<Lists>; 2],
    pub(super) sheets: Vec<Option<Vec<u32>>>,
    pub(super) listed: Vec<usize>,
    pub(super) parked: Vec<u32>,
}

impl Ending {
    fn sent(&self) -> Vec<u32> {
        let mut ids = Vec::from_iter(self.desks.iter().flatten().flat_map(|desk| &desk.0).map(|(id, _)| *id));
        ids.sort_unstable();
        ids
    }

    fn settled(&self) -> Vec<u32> {
        let got = self.desks.iter().flatten().flat_map(|desk| &desk.1);
        let mut ids = Vec::from_iter(got.chain(&self.parked).copied().filter(|id| *id < LATE));
        ids.sort_unstable();
        ids
    }

    /// Returns whether no message is on its way.
    pub(super) fn is_complete(&self) -> bool {
        self.sent() == self.settled()
    }
}

pub(super) fn judge(
    history: &[Entry],
    ending: &Ending,
    runs: &[(u32, String)],
    counts: &mut EventCounts,
) -> Result<(), Violation> {
    let (sent, settled) = (ending.sent(), ending.settled());
    let late = ending.desks.iter().flatten().flat_map(|desk| &desk.1).find(|id| **id >= LATE);
    check(late.is_none(), IN_TIME, || format!("{late:?} is stored"))?;
    let is_unique = sent.windows(2).all(|pair| pair[0] < pair[1]);
    check(is_unique && sent == settled, ONE_EFFECT, || {
        format!("{sent:?} are sent, and {settled:?} handled or parked")
    })?;
    let end = |id: u32| {
        history
            .iter()
            .find_map(|it| if let Entry::Ended(ended, effect) = it { (*ended == id).then_some(*effect) } else { None })
    };
    for entry in history {
        match *entry {
            Entry::Sends(id) if end(id) == Some(None) => {
                check(sent.contains(&id), DURABLE, || format!("{id} is lost"))?
            }
            Entry::Sends(id) if end(id) != Some(Some(Effect::NotDone)) => {}
            Entry::Sends(id) | Entry::SendsInVain(id) => {
                check(!sent.contains(&id), ONE_EFFECT, || format!("{id} was not done, but is sent"))?;
            }
            _ => {}
        }
    }
    in_order(ending)?;
    let (mut keys, mut ids) = (BTreeMap::new(), BTreeMap::new());
    for (id, key) in runs {
        check(sent.contains(id), ONE_EFFECT, || format!("{id} has run, but its sender has not stored it"))?;
        let is_one = *keys.entry(id).or_insert(key) == key && *ids.entry(key).or_insert(id) == id;
        check(is_one, ONE_KEY, || format!("{id} has run with {key}, after {:?} and {:?}", keys[id], ids.get(key)))?;
    }
    sheets(history, ending, counts)?;
    counts.insert("messages handled", (sent.len() - ending.parked.len()) as u64);
    counts.insert("messages parked", ending.parked.len() as u64);
    counts.insert("messages run again", (runs.len() - keys.len()) as u64);
    Ok(())
}

fn in_order(ending: &Ending) -> Result<(), Violation> {
    for (senders, receivers) in [(&ending.desks[0], &ending.desks[1]), (&ending.desks[1], &ending.desks[0])] {
        for ((sent, _), (to, (_, got))) in
            senders.iter().flat_map(|it| receivers.iter().enumerate().map(move |to| (it, to)))
        {
            let own = sent.iter().filter(|(id, receiver)| *receiver == to && !ending.parked.contains(id));
            let own = Vec::from_iter(own.map(|(id, _)| *id));
            let is_in_order = got.iter().filter(|id| own.contains(id)).eq(&own);
            check(is_in_order, IN_ORDER, || format!("{own:?} were sent, and {got:?} handled"))?;
        }
    }
    Ok(())
}

/// An entry is gone if a deletion began after it and has succeeded. It stays if each deletion had ended before it.
fn sheets(history: &[Entry], ending: &Ending, counts: &mut EventCounts) -> Result<(), Violation> {
    let end = |id: u32, effect: Option<Effect>| history.iter().position(|it| *it == Entry::Ended(id, effect));
    let with_state = Vec::from_iter((0..ending.sheets.len()).filter(|sheet| ending.sheets[*sheet].is_some()));
    check(with_state == ending.listed, DURABLE, || {
        format!("{with_state:?} have states, and {:?} are listed", ending.listed)
    })?;
    for (begun, entry) in history.iter().enumerate() {
        let Entry::Appends(id, sheet) = *entry else { continue };
        let Some(answered) = end(id, None) else { continue };
        let deletions = history.iter().enumerate().filter_map(|(at, it)| match *it {
            Entry::Deletes(id, deleted) if deleted == sheet && end(id, Some(Effect::NotDone)).is_none() => {
                Some((at, end(id, None)))
            }
            _ => None,
        });
        let (deletions, is_there) =
            (Vec::from_iter(deletions), ending.sheets[sheet].iter().flatten().any(|it| *it == id));
        if deletions.iter().any(|(at, done)| *at > answered && done.is_some()) {
            *counts.entry("states deleted").or_insert(0) += 1;
            check(!is_there, DELETED, || format!("sheet {sheet} has {id}"))?;
        } else if deletions.iter().all(|(_, done)| done.is_some_and(|done| done < begun)) {
            check(is_there, DURABLE, || format!("sheet {sheet} lacks {id}"))?;
        }
    }
    Ok(())
}
