//! The peer's component: passes each input to the part that waits for it, and serves own pictures to other peers.

use super::calls::{
    AwaitChange, AwaitTransfer, GrantStart, Handover, Invite, Look, OpenPicture, PeerOperation, Publish, ReadCatalog,
    ReadGrantStart, ReadPeerStatus, StagedLook, TakeView,
};
use super::catalog::{Catalog, FolderStatus, PeerStatus};
use super::connection::{ClusterConnection, Dialer, Topic};
use super::files::{self, DiskOutput, DiskSequences, FileKind, MIRROR};
use super::guards::{Guard, OwnRefusals};
use super::mirror::{Mirror, Resync};
use super::outbox::{CommandEnd, CommandOutbox};
use super::profile::Config;
use super::publishing::Publications;
use super::resources::{AfterCommand, AfterDisk, PeerComponent, PeerResources, Signal};
use super::transfers::Transfers;
use super::viewing::{ViewInput, Viewings};
use crate::base::error::{Effect, Fault};
use crate::base::time::Time;
use crate::component::{Answers, Call, Context, DiskOp, Input, Inspection, Manifest, NetComponent, Reply};
use crate::service::sharing::channel::{Listener, PROTOCOL, Requester};
use crate::service::sharing::error::{Refusal, SharingError};
use crate::service::sharing::identity::PictureId;
use crate::service::sharing::invitation::{Invitation, InvitationDraft};
use crate::service::sharing::records::{CopyState, Loan, Record};
use crate::service::sharing::wire::{Action, ChangePage, Conditional, PeerRequest, PeerResponse, Precondition};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The component's name.
pub const NAME: &str = "sharing_peer";

const TICK: Duration = Duration::from_millis(200);
/// The shortest time between two saves of the mirror.
const SAVE_PAUSE: Duration = Duration::from_secs(2);
/// How much longer an outcome waits for the mirror during a resync, because one of its pages may be crossing a slow
/// link.
const PAGE_TIME: Duration = Duration::from_secs(20);
const CHANNELS_MAX: usize = 64;
const WAITING_CALLS_MAX: usize = 1024;

/// See [the module](super).
pub struct SharingPeer {
    resources: PeerResources,
    listener: Listener,
    publications: Publications,
    transfers: Transfers,
    viewings: Viewings,
    resync: Resync,
    awaited_transfers: Vec<(PictureId, Reply<AwaitTransfer>)>,
    awaited_changes: Vec<(u64, Reply<AwaitChange>)>,
    refusals: OwnRefusals,
    /// Whether the mirror has all changes from before the current connection.
    has_caught_up: bool,
    is_loaded: bool,
    /// The version of the saved mirror, and the earliest time of the next save; `None` while a save runs.
    saved: (u64, Option<Time>),
}

type Cx<'a, 'b> = &'a mut Context<'b, SharingPeer>;

impl PeerComponent for SharingPeer {}

impl SharingPeer {
    pub fn new(mut config: Config) -> Self {
        let (identity, invitation) = (Arc::new(config.profile.identity()), config.profile.invitation.clone());
        let introduction = config.profile.introduction(&mut config.entropy);
        let [first_node] = config.entropy.bytes();
        let servers = config.own_server.clone().map_or(invitation.servers, |server| vec![server]);
        SharingPeer {
            listener: Listener::new(Some(identity.link_key()), CHANNELS_MAX, config.entropy.clone()),
            resources: PeerResources {
                dialer: Dialer { identity: identity.clone(), introduction, entropy: config.entropy.clone() },
                mirror: Mirror::new(identity, invitation.titles),
                cluster: ClusterConnection::new(servers, invitation.cluster, first_node.into()),
                outbox: CommandOutbox::new(),
                disk: DiskSequences::new(),
                config,
            },
            publications: Publications::default(),
            transfers: Transfers::default(),
            viewings: Viewings::default(),
            resync: Resync::default(),
            awaited_transfers: Vec::new(),
            awaited_changes: Vec::new(),
            refusals: OwnRefusals::default(),
            has_caught_up: false,
            is_loaded: false,
            saved: (0, Some(Time::ZERO)),
        }
    }

    fn start(&mut self, cx: Cx<'_, '_>) {
        let PeerResources { dialer, config, disk, .. } = &mut self.resources;
        dialer.introduction.address = config.address.get().cloned().unwrap_or_default();
        dialer.introduction.runs_node = config.runs_node;
        let folders = ["", FileKind::Own.folder(), FileKind::Borrowed.folder()];
        disk.start(folders.map(|name| DiskOp::List { name: name.into() }).into(), AfterDisk::Listed, cx);
    }

    fn tick(&mut self, cx: Cx<'_, '_>) {
        let peer = &mut self.resources;
        self.transfers.tick(peer, cx);
        self.listener.close_silent(cx);
        if self.saved.0 != peer.mirror.version && self.saved.1.is_some_and(|earliest| earliest <= cx.now()) {
            self.saved = (peer.mirror.version, None);
            let save = DiskOp::Replace { name: MIRROR.into(), bytes: peer.mirror.save().into() };
            peer.disk.start(vec![save], AfterDisk::MirrorSaved, cx);
        }
        cx.set_timer(Signal::Tick, TICK);
    }

    fn signal(&mut self, signal: Signal, cx: Cx<'_, '_>) {
        match signal {
            Signal::Tick => self.tick(cx),
            Signal::Encrypted(id, Ok(body)) => self.publications.encrypted(id, body, &mut self.resources, cx),
            Signal::Encrypted(id, Err(error)) => self.publications.end(id, Err(error), cx),
            Signal::Verified(id, body) => self.advance_view(id, ViewInput::Verified(body), cx),
            Signal::Decrypted(id, picture) => self.advance_view(id, ViewInput::Decrypted(picture), cx),
        }
    }

    fn advance_view(&mut self, id: PictureId, input: ViewInput, cx: Cx<'_, '_>) {
        self.viewings.advance(id, input, &mut self.transfers, &mut self.resources, cx);
    }

    fn disk_done(&mut self, then: AfterDisk, result: io::Result<DiskOutput>, cx: Cx<'_, '_>) -> Result<(), Fault> {
        let peer = &mut self.resources;
        match then {
            AfterDisk::Listed => {
                let listed = result.map_err(|error| Fault::Broken(format!("cannot list the profile: {error}")))?.files;
                for (name, size) in &listed {
                    if let Some((id, kind)) = FileKind::parse(name) {
                        self.transfers.add_file(id, kind, *size);
                    }
                }
                let size = listed.iter().find(|(name, _)| name == MIRROR).map_or(0, |(_, size)| *size);
                peer.disk.start(files::read(MIRROR, 0..size), AfterDisk::MirrorLoaded, cx);
            }
            AfterDisk::MirrorLoaded => {
                for id in peer.mirror.load(&result.unwrap_or_default().bytes) {
                    // If the saved mirror names a picture that has no record, it does so in a loan that the withdrawal
                    // has ended. So the picture counts as withdrawn.
                    self.transfers.changed(id, true, peer);
                }
                self.is_loaded = true;
                self.tick(cx);
            }
            // After an error the saved mirror is older, which does no harm.
            AfterDisk::MirrorSaved => self.saved.1 = Some(cx.now() + SAVE_PAUSE),
            AfterDisk::Serve(to) => {
                let response = result.map_or(PeerResponse::Unavailable, |read| PeerResponse::Piece(read.bytes.into()));
                self.listener.respond(to, &response, cx);
            }
            AfterDisk::Publishing(id) => {
                self.transfers.add_file(id, FileKind::Own, 0);
                match result {
                    Ok(_) => self.publications.stored(id, peer),
                    Err(error) => {
                        self.published(id, Err(SharingError::Local(format!("cannot store the picture: {error}"))), cx)
                    }
                }
            }
            AfterDisk::Transfer(id) => self.transfers.disk_done(id, result, peer, cx),
            AfterDisk::Viewing(id) => self.advance_view(id, ViewInput::Read(result), cx),
        }
        Ok(())
    }

    fn published(&mut self, id: PictureId, outcome: Result<(), SharingError>, cx: Cx<'_, '_>) {
        if outcome.as_ref().is_err_and(|error| error.effect() == Effect::NotDone) {
            self.transfers.discard(id, FileKind::Own);
        }
        self.publications.end(id, outcome, cx);
    }

    fn cluster_responded(&mut self, responses: Vec<(Topic, PeerResponse)>, cx: Cx<'_, '_>) {
        for (topic, response) in responses {
            match (topic, response) {
                (Topic::Piece(id), response) => self.transfers.response(id, response, &mut self.resources, cx),
                // Ask for the first page without waiting for a change: even an empty page confirms that the mirror is
                // current.
                (Topic::Hello, PeerResponse::Welcome(session)) => {
                    self.has_caught_up = false;
                    self.resync.connected(session, &mut self.resources.mirror);
                    self.ask_for_changes(false, cx);
                }
                (Topic::Changes, PeerResponse::Changes(page, now)) => {
                    self.has_caught_up |= !page.more;
                    self.mirror_page(page, now);
                    self.ask_for_changes(true, cx);
                }
                (Topic::Command, PeerResponse::Outcome { outcome, position }) => {
                    let delay: Duration = if self.resync.is_running() { PAGE_TIME } else { Duration::ZERO };
                    self.resources.outbox.answer(outcome, position, cx.now() + delay);
                }
                // This person was removed. Emptying the mirror makes the peer delete all borrowed files.
                (_, PeerResponse::Refused(Refusal::Removed)) => {
                    let as_of = self.resources.mirror.as_of.unwrap_or(0);
                    self.mirror_page(ChangePage { restart: true, ..ChangePage::default() }, as_of);
                }
                _ => {}
            }
        }
    }

    fn ask_for_changes(&mut self, wait: bool, cx: Cx<'_, '_>) {
        let PeerResources { mirror, outbox, .. } = &mut self.resources;
        let is_awaited: bool = outbox.awaits_position_after(mirror.position());
        // The first page of a connection (`wait` is false) must come quickly, because commands wait for it. So it
        // continues from the mirror's cursor, and never starts a resync.
        let cursor = if wait { self.resync.next_cursor(mirror, is_awaited, cx.now()) } else { mirror.next_cursor() };
        self.resources.cluster.send(Topic::Changes, &PeerRequest::Changes { cursor, wait }, cx);
    }

    fn mirror_page(&mut self, mut page: ChangePage, now: u64) {
        let peer = &mut self.resources;
        if planted!(peer.config.mutant, StaleCounts) {
            let is_used = |loan: &Loan| loan.used > 0 && loan.terms().owner == peer.mirror.me();
            page.changes.retain(|(_, record)| !matches!(record, Some(Record::Loan(loan)) if is_used(loan)));
        }
        for (id, is_withdrawn) in peer.mirror.receive(page, now) {
            self.transfers.changed(id, is_withdrawn, peer);
        }
    }

    fn command_ended(&mut self, then: AfterCommand, outcome: CommandEnd, cx: Cx<'_, '_>) {
        match then {
            AfterCommand::Answer(reply, Some(guard)) if outcome == Err(Precondition::REFUSAL.into()) => {
                reply.send(Err(guard.error()), cx);
            }
            AfterCommand::Answer(reply, _) => reply.send(outcome.map(drop), cx),
            AfterCommand::Invited(reply, draft) => {
                let Invitation { servers, cluster, circle, .. } = self.resources.config.profile.invitation.clone();
                reply.send(outcome.map(|_| draft.finish(servers, cluster, circle)), cx);
            }
            AfterCommand::Publishing(id) => self.published(id, outcome.map(drop), cx),
            AfterCommand::Transfer(id) => self.transfers.end_task(id, outcome.is_ok(), cx.now()),
            AfterCommand::Viewing(id) => self.advance_view(id, ViewInput::Answered(outcome), cx),
        }
    }

    /// Answers another peer.
    fn serve(&mut self, from: Requester, request: &PeerRequest, cx: Cx<'_, '_>) {
        let records = self.resources.mirror.records();
        let response = match *request {
            PeerRequest::Hello(_) => records.member(from.person).map(|_| PeerResponse::Welcome(0)),
            PeerRequest::ReadPiece(id, index) => match records.picture_to_fetch(from.person, id) {
                Ok(picture) => {
                    let read = files::read(&FileKind::Own.path(id), picture.body.piece(index));
                    return self.resources.disk.start(read, AfterDisk::Serve(from), cx);
                }
                Err(refusal) => Err(refusal),
            },
            _ => Err(Refusal::Malformed),
        };
        self.listener.respond(from, &response.unwrap_or_else(PeerResponse::Refused), cx);
    }

    fn answer_waiting_calls(&mut self, cx: Cx<'_, '_>) {
        let (mirror, now) = (&self.resources.mirror, cx.now());
        let is_due = |(version, reply): &mut (u64, Reply<_>)| *version != mirror.version || reply.deadline() <= now;
        for (_, reply) in self.awaited_changes.extract_if(.., is_due) {
            reply.send(Ok(()), cx);
        }
        self.awaited_transfers.retain(|(id, reply)| {
            let exists: Result<(), SharingError> = self.transfers.check_exists(*id, &self.resources);
            let outcome = match (mirror.records().picture_to_fetch(mirror.me(), *id), self.transfers.body(*id)) {
                (Err(refusal), _) => Err(refusal.into()),
                (Ok(picture), Some(kind)) if kind != FileKind::Own || picture.copy != CopyState::Uploading => Ok(()),
                _ if exists.is_err() => exists,
                _ if reply.deadline() > now => return true,
                _ if self.resources.cluster.session.is_none() => Err(SharingError::Unreachable),
                _ => Err(SharingError::NotArrived),
            };
            reply.clone().send(outcome, cx);
            false
        });
    }
}

impl NetComponent for SharingPeer {
    const NAME: &'static str = NAME;
    type Message = ();
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            client_protocols: vec![PROTOCOL],
            uses_node_directory: true,
            guarantee: "a borrowed picture is displayed only after the directory has counted the view; \
                        a crash between the count and the display loses that view",
            ..Manifest::new(NAME)
        }
    }

    fn is_ready(&self) -> bool {
        self.is_loaded
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(_) => self.start(cx),
            Input::Signal(signal) => self.signal(signal, cx),
            Input::Disk { token, result } => {
                if let Some((then, result)) = self.resources.disk.advance(token, result, cx) {
                    self.disk_done(then, result, cx)?;
                }
            }
            Input::Stream { id, input } if id.is_incoming() => {
                for (from, request) in self.listener.handle(id, input, cx) {
                    self.serve(from, &request.value, cx);
                }
            }
            Input::Stream { id, input } if self.resources.cluster.owns(id) => {
                let responses = self.resources.cluster.handle(input, cx);
                self.cluster_responded(responses, cx);
            }
            Input::Stream { id, input } => self.transfers.stream(id, input, &mut self.resources, cx),
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        if !self.is_loaded {
            return Ok(());
        }
        let lost = self.resources.cluster.maintain(&self.resources.dialer, cx);
        self.cluster_responded(lost, cx);
        if let Some(refusal) = self.resources.cluster.rejected {
            self.resources.outbox.reject(refusal);
        }
        let PeerResources { outbox, mirror, .. } = &mut self.resources;
        outbox.withdraw(|then| {
            let guard = then.guard().filter(|guard| self.refusals.is_overtaken(*guard, mirror.records()))?;
            Some((guard.error(), guard.substitute()))
        });
        while let Some((then, outcome)) = self.resources.outbox.next_ended(self.resources.mirror.position(), cx.now()) {
            self.command_ended(then, outcome, cx);
        }
        self.answer_waiting_calls(cx);

        let peer = &mut self.resources;
        self.viewings.poll(&self.transfers, peer, cx);
        let wanted = self.viewings.pictures().chain(self.awaited_transfers.iter().map(|(id, _)| *id));
        self.transfers.start_tasks(wanted.collect(), peer, cx);
        let cluster_key = peer.config.profile.invitation.cluster;
        // Hold guarded commands until the mirror has caught up: the owner may have decided otherwise on another device
        // while this one was offline.
        let is_checked = self.has_caught_up || peer.outbox.open().all(|(_, then)| then.guard().is_none());
        if let Some(session) =
            peer.cluster.session.filter(|_| peer.mirror.is_confirmed && peer.cluster.can_send(Topic::Command))
            && is_checked
            && let Some(request) = peer.outbox.next_request(session, cluster_key, &peer.mirror.identity)
        {
            let precondition = peer.outbox.open().next().and_then(|(_, then)| then.guard()).map(Guard::precondition);
            peer.cluster.send(Topic::Command, &Conditional { value: request, precondition }, cx);
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("cluster", self.resources.cluster.connected_to().as_deref().unwrap_or("not connected"));
        into.row("records", self.resources.mirror.records().0.len());
        self.listener.inspect(into);
    }
}

/// Declares the answer of each call.
macro_rules! calls {
    ($($call:ty => $reply:ty,)*) => {$(
        impl Call for $call {
            type To = SharingPeer;
            type Reply = $reply;
            type Error = SharingError;
        }
    )*};
}

calls! {
    PeerOperation => (),
    Publish => PictureId,
    Look => OpenPicture,
    StagedLook => OpenPicture,
    TakeView => (),
    Invite => Invitation,
    AwaitTransfer => (),
    AwaitChange => (),
    ReadCatalog => Arc<Catalog>,
    ReadGrantStart => GrantStart,
    ReadPeerStatus => PeerStatus,
}

impl Answers<PeerOperation> for SharingPeer {
    fn answer(&mut self, operation: PeerOperation, reply: Reply<PeerOperation>, cx: Cx<'_, '_>) {
        if let PeerOperation::Grant(id, ..) = operation
            && let Err(lost) = self.transfers.check_exists(id, &self.resources)
        {
            return reply.send(Err(lost), cx);
        }
        let PeerResources { mirror, cluster, config, outbox, .. } = &mut self.resources;
        if let Err(changed) = operation.check_condition(mirror.records()) {
            return reply.send(Err(changed), cx);
        }
        let guard = Guard::of(operation, mirror, cx.now());
        if let Some(guard) = guard.filter(|guard| self.refusals.is_overtaken(*guard, mirror.records())) {
            return reply.send(Err(guard.error()), cx);
        }
        self.refusals.note(operation, cx.now());
        // Drop the guard if a grant for the same loan is ahead in the outbox. That grant will raise the version, but
        // the owner asked for this revocation after it.
        let is_granted = |action: Option<&Action>| {
            matches!(action, Some(Action::Grant { grant, .. })
                if operation.refused() == Some((grant.value.terms.picture, grant.value.terms.viewer)))
        };
        let guard = guard.filter(|_| !outbox.open().any(|(action, _)| is_granted(action)));
        let (key, now, deadline) = (config.profile.invitation.cluster, cluster.time(cx.now()), reply.deadline());
        match operation.action(mirror, key, now, &mut config.entropy) {
            Ok(action) => outbox.push(action, deadline, AfterCommand::Answer(reply, guard)),
            Err(refusal) => reply.send(Err(refusal.into()), cx),
        }
    }
}

impl Answers<Publish> for SharingPeer {
    fn answer(&mut self, publish: Publish, reply: Reply<Publish>, cx: Cx<'_, '_>) {
        self.publications.begin(publish, reply, &mut self.resources, cx);
    }
}

impl Answers<Look> for SharingPeer {
    fn answer(&mut self, look: Look, reply: Reply<Look>, cx: Cx<'_, '_>) {
        self.answer(StagedLook(look, Handover::Final), reply.cast(), cx);
    }
}

impl Answers<StagedLook> for SharingPeer {
    fn answer(&mut self, look: StagedLook, reply: Reply<StagedLook>, cx: Cx<'_, '_>) {
        if let Err(refusal) = self.viewings.begin(look, reply.clone().cast(), &self.resources.mirror) {
            reply.send(Err(refusal.into()), cx);
        }
    }
}

impl Answers<TakeView> for SharingPeer {
    fn answer(&mut self, view: TakeView, reply: Reply<TakeView>, cx: Cx<'_, '_>) {
        reply.send(self.viewings.take(view, &self.resources).map_err(SharingError::from), cx);
    }
}

impl Answers<Invite> for SharingPeer {
    fn answer(&mut self, Invite { people, valid_for }: Invite, reply: Reply<Invite>, _: Cx<'_, '_>) {
        let PeerResources { mirror, config, outbox, .. } = &mut self.resources;
        let draft = InvitationDraft::new(mirror.titles(), people, valid_for, &mut config.entropy);
        let action = Action::Invite { terms: draft.terms, generation: mirror.titles().generation() };
        outbox.push(Some(action), reply.deadline(), AfterCommand::Invited(reply, draft));
    }
}

impl Answers<AwaitTransfer> for SharingPeer {
    fn answer(&mut self, AwaitTransfer(id): AwaitTransfer, reply: Reply<AwaitTransfer>, cx: Cx<'_, '_>) {
        if self.awaited_transfers.len() == WAITING_CALLS_MAX {
            return reply.send(Err(Refusal::Busy.into()), cx);
        }
        self.awaited_transfers.push((id, reply));
    }
}

impl Answers<AwaitChange> for SharingPeer {
    fn answer(&mut self, AwaitChange(version): AwaitChange, reply: Reply<AwaitChange>, cx: Cx<'_, '_>) {
        if self.awaited_changes.len() == WAITING_CALLS_MAX {
            return reply.send(Err(Refusal::Busy.into()), cx);
        }
        self.awaited_changes.push((version, reply));
    }
}

impl Answers<ReadCatalog> for SharingPeer {
    fn answer(&mut self, _: ReadCatalog, reply: Reply<ReadCatalog>, cx: Cx<'_, '_>) {
        reply.send(Ok(self.resources.mirror.catalog()), cx);
    }
}

impl Answers<ReadGrantStart> for SharingPeer {
    fn answer(
        &mut self,
        ReadGrantStart(picture, viewer): ReadGrantStart,
        reply: Reply<ReadGrantStart>,
        cx: Cx<'_, '_>,
    ) {
        reply.send(Ok(GrantStart::new(&self.resources.mirror, picture, viewer, cx.now())), cx);
    }
}

impl Answers<ReadPeerStatus> for SharingPeer {
    fn answer(&mut self, _: ReadPeerStatus, reply: Reply<ReadPeerStatus>, cx: Cx<'_, '_>) {
        let status = PeerStatus {
            connected_to: self.resources.cluster.connected_to(),
            rejected: self.resources.cluster.rejected,
            as_of: self.resources.mirror.as_of,
            transfers: self.transfers.progress(),
            borrowed_files: self.transfers.borrowed().count(),
            kept_views: self.viewings.kept().map(|(id, _)| id).collect(),
            bytes_from_owners: self.transfers.bytes_from_owners,
            bytes_from_cluster: self.transfers.bytes_from_cluster,
            folder: FolderStatus::default(), // the watcher runs outside the component
        };
        reply.send(Ok(status), cx);
    }
}
