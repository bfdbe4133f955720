//! Requests that examine the real copies on all nodes. [`Audits`] serves explain, scrub and rebuild; [`CopyCounts`]
//! serves what-if and heal.

use super::env::{Env, TIMEOUT, time_for, unavailable};
use super::message::Request;
use super::signal::{ClientId, Failure, Host, NodeAnswer, ProposalResult, QueryResult, Requester, Signal};
use super::sources::HAS_TIMEOUT;
use crate::base::error::CallError;
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::base::words::counted;
use crate::service::ring::catalog::{Answer, Command, File, NodeState, Outcome, Page, Query, Refusal};
use crate::service::ring::chunk_store::{self, Label, PartInfo, ReadLabels, Response, StoreError};
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::name::FileName;
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::reply::{self, RingReply, error, not_found, refused};
use crate::service::ring::what_if::AvailabilitySummary;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Limits of one audit: its open requests, and the bytes that they verify. Four requests are always allowed.
const OPEN_MAX: usize = 32;
const OPEN_BYTES_MAX: u64 = 64 << 20;

enum Kind {
    Copies(CopyReport),
    Rebuild { after: Option<PushId>, restored: u64, doubts: u64, has_ended: bool },
}

struct Audit {
    kind: Kind,
    /// The copies whose holders are still to be asked, each with the bytes that its holder will read.
    todo: VecDeque<(NodeId, PartId, NamedCopy, u64)>,
    /// The copies that were asked for, by the number of the request, which counts from 0.
    open: BTreeMap<usize, (NamedCopy, u64)>,
    /// The only file to examine, or the file that a rebuild is restoring.
    name: Option<FileName>,
    asked: usize,
    /// The name after which the next page of files begins.
    next_page: Option<Vec<u8>>,
    is_waiting: bool,
}

/// The running requests to explain, scrub or rebuild.
#[derive(Default)]
pub(super) struct Audits(BTreeMap<ClientId, Audit>);

impl Audits {
    pub(super) fn begin(&mut self, id: ClientId, request: RingRequest, env: &mut Env<'_, '_, impl Host>) {
        let (kind, name) = match request {
            RingRequest::Explain(name) => (Kind::Copies(CopyReport::Explain(BTreeMap::new())), Some(name)),
            RingRequest::Scrub(name) => (Kind::Copies(CopyReport::scrub(false)), name),
            RingRequest::ScrubList(name) => (Kind::Copies(CopyReport::scrub(true)), name),
            _ if env.shared.log == 0 => {
                let why = unavailable("this node's log is not ready: nothing was changed, try again");
                return env.shared.clients.answer(id, why);
            }
            _ => (Kind::Rebuild { after: None, restored: 0, doubts: 0, has_ended: false }, None),
        };
        let next_page = matches!((&kind, &name), (Kind::Copies(_), None)).then(Vec::new);
        let (todo, open, is_waiting) = (VecDeque::new(), BTreeMap::new(), name.is_some());
        self.0.insert(id, Audit { kind, todo, open, name: name.clone(), asked: 0, next_page, is_waiting });
        match name {
            Some(name) => env.query_for(id, Query::File(name), Requester::Audit(id, 0)),
            None => self.advance(id, env),
        }
    }

    fn end(&mut self, id: ClientId, reply: impl Into<RingReply>, env: &mut Env<'_, '_, impl Host>) {
        self.0.remove(&id);
        env.shared.clients.answer(id, reply);
    }

    pub(super) fn advance(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) {
        let Some(audit) = self.0.get_mut(&id).filter(|_| env.shared.clients.is_open(id)) else {
            self.0.remove(&id);
            return;
        };
        let has_room = |open: &BTreeMap<usize, (NamedCopy, u64)>| {
            open.len() < 4 || open.len() < OPEN_MAX && open.values().map(|it| it.1).sum::<u64>() < OPEN_BYTES_MAX
        };
        while let Some((node, part, copy, bytes)) = audit.todo.pop_front_if(|_| has_room(&audit.open)) {
            let (request, timeout) = match audit.kind {
                Kind::Copies(CopyReport::Explain(_)) => (chunk_store::Request::Has(part), HAS_TIMEOUT),
                _ => (chunk_store::Request::Scrub { id: part, at_ms: env.wall_ms() }, time_for(bytes)),
            };
            env.ask(node, Request::Store(request), Requester::Audit(id, audit.asked), timeout);
            audit.open.insert(audit.asked, (copy, bytes));
            audit.asked += 1;
        }
        if audit.is_waiting || !audit.open.is_empty() {
            return;
        }
        audit.is_waiting = true;
        if let Some(after) = audit.next_page.take() {
            return env.query_for(id, Query::Files(after), Requester::Audit(id, 0));
        }
        let text = match &audit.kind {
            Kind::Rebuild { after, has_ended: false, .. } => {
                return env.cx.call(ReadLabels(*after), env.cx.now() + TIMEOUT, move |label| Signal::Label(id, label));
            }
            Kind::Rebuild { restored, doubts: 0, .. } => format!("OK files={restored}\n"),
            Kind::Rebuild { restored, doubts, .. } => format!("OK files={restored} doubts={doubts}\n"),
            Kind::Copies(report) => report.text(),
        };
        self.end(id, text, env);
    }

    pub(super) fn on_query_result(&mut self, id: ClientId, found: QueryResult, env: &mut Env<'_, '_, impl Host>) {
        let Some(audit) = self.0.get_mut(&id) else { return };
        match found {
            Some((Answer::File(Some(file)), _)) => {
                audit.name.take().iter().for_each(|name| audit.add(name, &file, env))
            }
            Some((Answer::Files(Page { rows, has_more }), _)) => {
                rows.iter().for_each(|(name, file)| audit.add(name, file, env));
                let bytes = |(name, _): &(FileName, File)| name.as_str().as_bytes().to_vec();
                audit.next_page = rows.last().filter(|_| has_more).map(bytes);
            }
            Some(_) => return self.end(id, not_found(), env),
            None => return self.end(id, env.read_failed(id), env),
        }
        audit.is_waiting = false;
        self.advance(id, env);
    }

    pub(super) fn on_answer(
        &mut self,
        id: ClientId,
        number: usize,
        heard: NodeAnswer,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        let Some(audit) = self.0.get_mut(&id) else { return };
        if let (Some((copy, _)), Kind::Copies(report)) = (audit.open.remove(&number), &mut audit.kind) {
            report.add(copy, CopyState::of(&heard), heard.and_then(Result::ok).map(|(response, _)| response));
        }
        self.advance(id, env);
    }

    /// Takes the next label of this node's disk for a rebuild.
    pub(super) fn label(
        &mut self,
        id: ClientId,
        next: Result<Option<(PushId, Option<Label>)>, CallError>,
        env: &mut Env<'_, '_, impl Host>,
    ) {
        let Some(Audit { kind: Kind::Rebuild { after, has_ended, .. }, is_waiting, name: restoring, .. }) =
            self.0.get_mut(&id)
        else {
            return;
        };
        let Ok(next) = next else { return self.end(id, unavailable("this node's disk does not answer"), env) };
        (*after, *has_ended) = (next.as_ref().map(|(push, _)| *push), next.is_none());
        // Restore only labels of other logs. If the current log lacks one of its own files, that file was deleted or
        // replaced.
        match next.and_then(|(_, label)| label).filter(|label| label.log != env.shared.log) {
            Some(Label { name, file, .. }) => {
                *restoring = Some(name.clone());
                env.propose(&Command::Restore { name, file }, Requester::Audit(id, 0));
            }
            None => *is_waiting = false,
        }
        self.advance(id, env);
    }

    pub(super) fn on_outcome(&mut self, id: ClientId, decided: ProposalResult, env: &mut Env<'_, '_, impl Host>) {
        let Some(Audit { kind: Kind::Rebuild { restored, doubts, .. }, is_waiting, name, .. }) = self.0.get_mut(&id)
        else {
            return;
        };
        match decided {
            Ok((Outcome::Done, _)) => {
                *doubts += 1;
                let name: &str = name.as_ref().map_or("", FileName::as_str);
                log::warn!(target: "nodewright::ring", "the rebuild cannot tell which content {name:?} should have");
            }
            Ok(_) => *restored += 1,
            Err(Failure::Refused(why @ Refusal::Full { .. })) => return self.end(id, refused(&why), env),
            Err(Failure::Refused(_)) => {}
            Err(_) => return self.end(id, unavailable("no quorum: not all files were checked"), env),
        }
        *is_waiting = false;
        self.advance(id, env);
    }
}

impl Audit {
    fn add(&mut self, name: &FileName, file: &File, env: &Env<'_, '_, impl Host>) {
        let (Kind::Copies(report), topology) = (&mut self.kind, &env.shared.topology) else { return };
        let is_scrub = matches!(report, CopyReport::Scrub(_));
        for (number, part) in (1..).zip(file.parts()) {
            let named = |rank, port| NamedCopy { file: name.clone(), part: number, rank, port };
            let holders = part.chunk.holders.iter().copied().filter(|node| topology.state(*node) != NodeState::Left);
            for (rank, node) in holders.clone().enumerate() {
                let copy = named(rank, topology.port(node));
                // A dead node would cost the timeout for each of its chunks.
                match is_scrub && topology.is_suspected(node) {
                    true => report.add(copy, CopyState::Silent, None),
                    false => self.todo.push_back((node, part.id, copy, if is_scrub { part.bytes } else { 0 })),
                }
            }
            for rank in holders.count()..file.wanted_copies(topology.present().count()) {
                report.add(named(rank, "-".into()), CopyState::Unplaced, None);
            }
        }
    }
}

/// Maximum number of faulty copies that a scrub names.
const NAMED_MAX: usize = 1000;

/// The state of one copy, as explain and scrub report it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CopyState {
    There,
    Missing,
    Corrupt,
    Unreadable,
    /// The holder did not answer, or was too busy to.
    Silent,
    /// The copy is wanted, but has no holder.
    Unplaced,
}

impl CopyState {
    /// Reads a holder's answer to `Has` or `Scrub`.
    fn of(heard: &NodeAnswer) -> Self {
        match heard {
            Some(Ok((Response::Held(held), _))) if held.checked_ms == PartInfo::UNREADABLE => CopyState::Unreadable,
            Some(Ok((Response::Scrubbed(found), _))) if !found.is_intact => CopyState::Corrupt,
            Some(Ok(_)) => CopyState::There,
            Some(Err(StoreError::Disk(_))) => CopyState::Unreadable,
            None | Some(Err(StoreError::Busy | StoreError::Full)) => CopyState::Silent,
            Some(Err(_)) => CopyState::Missing,
        }
    }

    fn word(self) -> &'static str {
        match self {
            CopyState::There => "there",
            CopyState::Missing => "missing",
            CopyState::Corrupt => "corrupt",
            CopyState::Unreadable => "unreadable",
            CopyState::Silent => "silent",
            CopyState::Unplaced => "unplaced",
        }
    }
}

/// Identifies a copy in a report.
struct NamedCopy {
    file: FileName,
    part: u64,
    /// Its position among the copies of the part; 0 for the owner's.
    rank: usize,
    port: String,
}

/// The findings of a scrub.
#[derive(Default)]
struct Scrubbed {
    read: u64,
    bad: u64,
    silent: u64,
    unplaced: u64,
    /// One line for each faulty copy, if the client has asked for them.
    named: Option<Vec<String>>,
}

/// A reply that is being collected.
enum CopyReport {
    /// The lines by part and rank.
    Explain(BTreeMap<(u64, usize), String>),
    Scrub(Scrubbed),
}

impl CopyReport {
    fn scrub(names_copies: bool) -> Self {
        CopyReport::Scrub(Scrubbed { named: names_copies.then(Vec::new), ..Scrubbed::default() })
    }

    fn add(&mut self, copy: NamedCopy, state: CopyState, response: Option<Response>) {
        let (NamedCopy { file, part, rank, port }, word) = (copy, state.word());
        match self {
            CopyReport::Explain(lines) => {
                let role = if rank == 0 { "owner" } else { "backup" };
                let verified = match (state, response) {
                    (CopyState::There, Some(Response::Held(PartInfo { checked_ms: Some(at), .. }))) => at.to_string(),
                    _ => "never".into(),
                };
                lines.insert((part, rank), format!("part {part} {role} {port} {word} verified={verified}\n"));
            }
            CopyReport::Scrub(scrub) => {
                if let Some(Response::Scrubbed(found)) = response {
                    scrub.read += found.bytes;
                }
                match state {
                    CopyState::There => return,
                    CopyState::Silent => scrub.silent += 1,
                    CopyState::Unplaced => scrub.unplaced += 1,
                    _ => scrub.bad += 1,
                }
                if let Some(lines) = scrub.named.as_mut().filter(|lines| lines.len() < NAMED_MAX) {
                    lines.push(format!("{word} {part} {port} {file}\n"));
                }
            }
        }
    }

    fn text(&self) -> String {
        match self {
            CopyReport::Explain(lines) => lines.values().map(String::as_str).chain(["OK\n"]).collect(),
            CopyReport::Scrub(Scrubbed { read, bad, silent, unplaced, named }) => {
                let field = |key: &str, count: u64| if count > 0 { format!(" {key}={count}") } else { String::new() };
                let (silent, unplaced) = (field("silent", *silent), field("unplaced", *unplaced));
                // Released clients expect `bad` at the end of the line.
                format!("{}OK read={read}{silent}{unplaced} bad={bad}\n", named.as_deref().unwrap_or_default().concat())
            }
        }
    }
}

/// Maximum number of open requests of one count.
const COUNT_OPEN_MAX: usize = 64;

/// A heal waits this long for repairs, and as long again for its last count.
const HEAL_TIMEOUT: Duration = Duration::from_secs(10);
const HEAL_PAUSE: Duration = Duration::from_millis(300);

/// One pass over all files.
#[derive(Default)]
struct Count {
    /// The end of a heal's wait; `None` for a what-if.
    heals_until: Option<Time>,
    paused_until: Option<Time>,
    /// The nodes that answer, each with whether it has all its copies.
    nodes: BTreeMap<NodeId, bool>,
    is_repairing: bool,
    /// A node whose repairs fail, and why.
    obstacle: Option<(NodeId, StoreError)>,
    /// The questions of this step: whether a node has the given part, or with `None` whether it has all its copies.
    questions: Vec<(NodeId, Option<PartId>)>,
    asked: usize,
    answered: usize,
    /// The current page, and those of its copies that were confirmed one by one.
    files: Vec<File>,
    confirmed: BTreeSet<(NodeId, PartId)>,
    next_page: Option<Vec<u8>>,
    tally: AvailabilitySummary,
}

/// The running requests for a what-if or a heal. Both count the real copies of all files. They first ask each node
/// whether it has all its copies, and then, page by page, ask each node that said no about each of its copies.
///
/// A heal first makes each node check its disk. It then counts again and again, until no copy is missing, or the
/// remaining repairs have failed.
#[derive(Default)]
pub(super) struct CopyCounts(BTreeMap<ClientId, Count>);

impl CopyCounts {
    pub(super) fn what_if(&mut self, id: ClientId, ports: &[String], env: &mut Env<'_, '_, impl Host>) {
        let topology = &env.shared.topology;
        // A node that drains still holds copies.
        let named =
            |port: &String| topology.named(port).or_else(|| topology.left(port)).ok_or_else(|| topology.unnamed(port));
        match ports.iter().map(named).collect::<Result<Vec<_>, _>>() {
            Ok(down) => _ = self.0.insert(id, Count::without(&down, env)),
            Err(why) => env.shared.clients.answer(id, error(&why)),
        }
        self.advance(id, env);
    }

    pub(super) fn heal(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) {
        let ring = env.shared.topology.ring();
        if ring.is_empty() {
            return env.shared.clients.answer(id, error("heal walk canceled"));
        }
        ring.into_iter().for_each(|node| env.ask(node, Request::Check(None), Requester::Nobody, HAS_TIMEOUT));
        self.0.insert(id, Count::for_heal(env.now() + HEAL_TIMEOUT, env));
    }

    fn end(&mut self, id: ClientId, reply: impl Into<RingReply>, env: &mut Env<'_, '_, impl Host>) {
        self.0.remove(&id);
        env.shared.clients.answer(id, reply);
    }

    fn advance(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) {
        if let Some(reply) = self.0.get_mut(&id).and_then(|count| count.advance(id, env)) {
            self.end(id, reply, env);
        }
    }

    pub(super) fn on_answer(
        &mut self,
        id: ClientId,
        number: usize,
        heard: &NodeAnswer,
        env: &mut Env<'_, '_, impl Host>,
    ) {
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

    pub(super) fn on_query_result(&mut self, id: ClientId, found: QueryResult, env: &mut Env<'_, '_, impl Host>) {
        let (Some(count), Some((Answer::Files(Page { rows, has_more }), _))) = (self.0.get_mut(&id), found) else {
            return self.end(id, env.read_failed(id), env);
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
        self.0.retain(|id, _| env.shared.clients.is_open(*id));
        for (id, _) in self.0.extract_if(.., |_, it| it.heals_until.is_some_and(|until| now > until + HEAL_TIMEOUT)) {
            env.shared.clients.answer(id, not_healed("the nodes are still checking their copies"));
        }
        let due = self.0.iter_mut().filter_map(|(id, it)| it.paused_until.take_if(|at| *at <= now).map(|_| *id));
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
        let nodes = env.shared.topology.overview().nodes.iter();
        let up = nodes.filter(|it| it.state != NodeState::Left && !down.contains(&it.node));
        Count { questions: up.map(|it| (it.node, None)).collect(), next_page: Some(Vec::new()), ..Count::default() }
    }

    fn for_heal(until: Time, env: &Env<'_, '_, impl Host>) -> Self {
        Count { heals_until: Some(until), paused_until: Some(env.now() + HEAL_PAUSE), ..Count::without(&[], env) }
    }

    /// Returns the reply, or starts the next step.
    fn advance(&mut self, id: ClientId, env: &mut Env<'_, '_, impl Host>) -> Option<RingReply> {
        while let Some(&(node, part)) =
            self.questions.get(self.asked).filter(|_| self.asked < self.answered + COUNT_OPEN_MAX)
        {
            let has = part.map(|part| Request::Store(chunk_store::Request::Has(part)));
            let request = has.unwrap_or_else(|| Request::completeness(env.cx.me()));
            env.ask(node, request, Requester::Audit(id, self.asked), HAS_TIMEOUT);
            self.asked += 1;
        }
        if self.answered < self.questions.len() {
            return None;
        }
        let (confirmed, nodes) = (std::mem::take(&mut self.confirmed), env.shared.topology.present().count());
        let serves = |node, part| self.nodes.get(&node) == Some(&true) || confirmed.contains(&(node, part));
        self.files.drain(..).for_each(|file| self.tally.add(&file, nodes, serves));
        let short = self.tally.unreadable + self.tally.degraded;
        match (self.heals_until, self.next_page.take()) {
            (Some(until), _) if env.now() < until && (self.is_repairing || short > 0 && self.obstacle.is_none()) => {
                *self = Count::for_heal(until, env);
            }
            (_, Some(after)) => env.query_for(id, Query::Files(after), Requester::Audit(id, 0)),
            (None, None) => return Some(reply::what_if(&self.tally).into()),
            (Some(_), None) if short == 0 => return Some("OK network healed\n".into()),
            (Some(_), None) => {
                let (short, unreadable) = (counted(short, "file"), self.tally.unreadable);
                let shortfall = format!("{short} with too few copies, {unreadable} unreadable");
                return Some(match self.obstacle.as_ref().filter(|_| !self.is_repairing) {
                    Some((node, why)) => cannot_heal(&shortfall, &env.shared.topology.port(*node), why),
                    None => not_healed(&shortfall),
                });
            }
        }
        None
    }
}
