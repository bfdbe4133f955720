//! Counts the real copies of all files, for what-if and heal.
//!
//! ```text
//!   ask each node whether it has all its copies -> a page of files -> ask the other nodes for each copy -> count
//! ```
//!
//! A heal first makes each node check its disk, and counts until no copy lacks, or until the repairs that are left have failed.

use super::copy_report::CopyState;
use super::env::Env;
use super::message::Request;
use super::signal::{Asker, ClientId, Found, Heard, Host};
use super::sources::HAS_TIMEOUT;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::base::words::counted;
use crate::service::ring::catalog::{Answer, File, NodeState, Page, Query};
use crate::service::ring::chunk_store::{self, StoreError};
use crate::service::ring::ids::PartId;
use crate::service::ring::text::reply::{self, RingReply, error};
use crate::service::ring::what_if::AvailabilitySummary;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum number of open requests of one count.
const OPEN_MAX: usize = 64;

/// A heal waits so long for repairs, and as long again for its last count.
const HEAL_TIMEOUT: Duration = Duration::from_secs(10);
const HEAL_PAUSE: Duration = Duration::from_millis(300);

/// One look at all files.
#[derive(Default)]
struct Count {
    /// The end of a heal's wait; `None` for a what-if.
    heals_until: Option<Time>,
    rests_until: Option<Time>,
    /// The nodes that answer, each with whether it has all its copies.
    nodes: BTreeMap<NodeId, bool>,
    is_repairing: bool,
    /// A node whose repairs fail, and why.
    obstacle: Option<(NodeId, StoreError)>,
    /// The questions of this step: for one copy, or for all copies of a node.
    questions: Vec<(NodeId, Option<PartId>)>,
    asked: usize,
    answered: usize,
    /// The present page, and those of its copies that were confirmed one by one.
    files: Vec<File>,
    confirmed: BTreeSet<(NodeId, PartId)>,
    next_page: Option<Vec<u8>>,
    tally: AvailabilitySummary,
}

/// See the module.
#[derive(Default)]
pub(super) struct CopyCounts(BTreeMap<ClientId, Count>);

impl CopyCounts {
    pub(super) fn what_if(&mut self, id: ClientId, ports: &[String], env: &mut Env<'_, '_, impl Host>) {
        let topology = &env.it.topology;
        // A node that drains still holds copies.
        let named =
            |port: &String| topology.named(port).or_else(|| topology.left(port)).ok_or_else(|| topology.unnamed(port));
        match ports.iter().map(named).collect::<Result<Vec<_>, _>>() {
            Ok(down) => _ = self.0.insert(id, Count::without(&down, env)),
            Err(why) => env.it.clients.answer(id, error(&why)),
        }
        self.advance(id, env);
    }

    pub(super) fn heal(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) {
        let ring = env.it.topology.ring();
        if ring.is_empty() {
            return env.it.clients.answer(id, error("heal walk canceled"));
        }
        ring.into_iter().for_each(|node| env.ask(node, Request::Check(None), Asker::Nobody, HAS_TIMEOUT));
        self.0.insert(id, Count::for_heal(env.now() + HEAL_TIMEOUT, env));
    }

    fn end(&mut self, id: ClientId, reply: impl Into<RingReply>, env: &mut Env<'_, '_, impl Host>) {
        self.0.remove(&id);
        env.it.clients.answer(id, reply);
    }

    fn advance(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) {
        if let Some(reply) = self.0.get_mut(&id).and_then(|count| count.advance(id, env)) {
            self.end(id, reply, env);
        }
    }

    pub(super) fn heard(&mut self, id: ClientId, number: usize, heard: &Heard, env: &mut Env<'_, '_, impl Host>) {
        let Some(count) = self.0.get_mut(&id) else { return };
        match (count.questions[number], heard) {
            ((node, _), None) => _ = count.nodes.remove(&node),
            ((node, None), Some(answer)) => {
                count.nodes.insert(node, answer.is_ok());
                match answer {
                    Ok(_) => {}
                    Err(StoreError::Busy) => count.is_repairing = true,
                    Err(why) => count.obstacle = Some((node, why.clone())),
                }
            }
            ((node, Some(part)), _) => {
                count.confirmed.extend((CopyState::of(heard) == CopyState::There).then_some((node, part)));
            }
        }
        count.answered += 1;
        self.advance(id, env);
    }

    pub(super) fn is_counting(&self, id: ClientId) -> bool {
        self.0.contains_key(&id)
    }

    pub(super) fn found(&mut self, id: ClientId, found: Found, env: &mut Env<'_, '_, impl Host>) {
        let (Some(count), Some((Answer::Files(Page { rows, has_more }), _))) = (self.0.get_mut(&id), found) else {
            return self.end(id, env.unread(id), env);
        };
        count.next_page = rows.last().filter(|_| has_more).map(|(name, _)| name.as_str().into());
        count.files = rows.into_iter().map(|(_, file)| file).collect();
        (count.questions, count.asked, count.answered) = (Vec::new(), 0, 0);
        for part in count.files.iter().flat_map(File::parts) {
            let unsure = part.chunk.holders.iter().filter(|node| count.nodes.get(node) == Some(&false));
            count.questions.extend(unsure.map(|node| (*node, Some(part.id))));
        }
        self.advance(id, env);
    }

    pub(super) fn tick(&mut self, env: &mut Env<'_, '_, impl Host>) {
        let now = env.now();
        self.0.retain(|id, _| env.it.clients.is_open(*id));
        for (id, _) in self.0.extract_if(.., |_, it| it.heals_until.is_some_and(|until| now > until + HEAL_TIMEOUT)) {
            env.it.clients.answer(id, not_healed("the nodes are still checking their copies"));
        }
        let due = self.0.iter_mut().filter_map(|(id, it)| it.rests_until.take_if(|at| *at <= now).map(|_| *id));
        Vec::from_iter(due).into_iter().for_each(|id| self.advance(id, env));
    }
}

fn not_healed(why: &str) -> RingReply {
    error(&format!("heal walk timed out: {why}. The repair goes on; `nodewright status` says what it needs")).into()
}

fn cannot_heal(shortfall: &str, node: &str, why: &StoreError) -> RingReply {
    let cause = match why {
        StoreError::Unknown => {
            format!("Node {node} finds no readable copy of a part: `nodewright ring scrub` names the files")
        }
        why => {
            format!("Node {node} cannot store a copy: {why}. Make room on its disk or repair it, or retire the node")
        }
    };
    error(&format!("heal walk failed: {shortfall}. {cause}")).into()
}

impl Count {
    fn without(down: &[NodeId], env: &Env<'_, '_, impl Host>) -> Self {
        let nodes = env.it.topology.overview().nodes.iter();
        let up = nodes.filter(|it| it.state != NodeState::Left && !down.contains(&it.node));
        Count { questions: up.map(|it| (it.node, None)).collect(), next_page: Some(Vec::new()), ..Count::default() }
    }

    fn for_heal(until: Time, env: &Env<'_, '_, impl Host>) -> Self {
        Count { heals_until: Some(until), rests_until: Some(env.now() + HEAL_PAUSE), ..Count::without(&[], env) }
    }

    /// Returns the reply, or starts the next step.
    fn advance(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) -> Option<RingReply> {
        while let Some(&(node, part)) = self.questions.get(self.asked).filter(|_| self.asked < self.answered + OPEN_MAX)
        {
            let has = part.map(|part| Request::Store(chunk_store::Request::Has(part)));
            let request = has.unwrap_or_else(|| Request::completeness(env.cx.me()));
            env.ask(node, request, Asker::Audit(id, self.asked), HAS_TIMEOUT);
            self.asked += 1;
        }
        if self.answered < self.questions.len() {
            return None;
        }
        let (confirmed, nodes) = (std::mem::take(&mut self.confirmed), env.it.topology.present().count());
        let serves = |node, part| self.nodes.get(&node) == Some(&true) || confirmed.contains(&(node, part));
        self.files.drain(..).for_each(|file| self.tally.add(&file, nodes, serves));
        let short = self.tally.unreadable + self.tally.degraded;
        match (self.heals_until, self.next_page.take()) {
            (Some(until), _) if env.now() < until && (self.is_repairing || short > 0 && self.obstacle.is_none()) => {
                *self = Count::for_heal(until, env);
            }
            (_, Some(after)) => env.query_for(id, Query::Files(after), Asker::Audit(id, 0)),
            (None, None) => return Some(reply::what_if(&self.tally).into()),
            (Some(_), None) if short == 0 => return Some("OK network healed\n".into()),
            (Some(_), None) => {
                let (short, unreadable) = (counted(short, "file"), self.tally.unreadable);
                let shortfall = format!("{short} with too few copies, {unreadable} unreadable");
                return Some(match self.obstacle.as_ref().filter(|_| !self.is_repairing) {
                    Some((node, why)) => cannot_heal(&shortfall, &env.it.topology.port(*node), why),
                    None => not_healed(&shortfall),
                });
            }
        }
        None
    }
}
