//! Runs a peer, and executes the commands that arrive on its control socket. Only the profile's user can open the
//! socket.
//!
//! Each client gets a thread with an [`Execution`], and a second thread that sends the progress.

use super::control::{
    self, ControlMessage, ControlRequest, HOW_TO_CONTINUE, OneOrAll, PeerCommand, PictureAndPerson, Pictures, Ready,
};
use super::lists::{self, Lists, count};
use crate::cli::CliError;
use crate::cli::cloud::how_to_join;
use crate::cli::serving::stop_requests;
use crate::cli::several::Outcomes;
use crate::cli::store_folder::FolderClaim;
use crate::cli::terminal::Terminal;
use crate::service::sharing::api::{Peer, PeerOptions, PublishOptions, RemoteCaller, read_picture_file};
use crate::service::sharing::error::{Refusal, SharingError};
use crate::service::sharing::identity::{PersonId, PictureId};
use crate::service::sharing::peer::{Catalog, GrantCondition, Handover, LookMode, PictureInfo};
use crate::service::sharing::records::RequestStatus;
use crate::service::sharing::titles::{name_order, printable};
use crate::service::stego::image_file::note_on_file;
use bytes::Bytes;
use flume::RecvTimeoutError;
use serde_json::{Value, json};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

const CLIENTS_MAX: usize = 256;
const REQUEST_BYTES_MAX: u64 = 16 << 20;
const PROGRESS_EVERY: Duration = Duration::from_millis(200);
const FIRST_INVITATION: (u32, Duration) = (10, Duration::from_secs(7 * 86_400));

pub(super) fn run(options: PeerOptions, supervised: bool, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let (profile, has_invitation) = (options.profile.clone(), options.invitation.is_some());
    // A supervisor holds the claim itself, until its whole system is ready.
    let starting = (!supervised).then(|| FolderClaim::of_starting_peer(&profile));
    let peer = Peer::start(options)?;
    let stop = stop_requests(supervised)?;
    let listener = control::with_path(&profile, |path| {
        let _ = std::fs::remove_file(path); // the profile is locked, so the socket is from an earlier run
        UnixListener::bind(path)
    });
    let (listener, served) = (listener.map_err(CliError::failed)?, Arc::new(peer.clone()));
    thread::spawn(move || accept(&listener, &served));
    drop(starting);

    let catalog = peer.catalog()?;
    let me = catalog.person(peer.id());
    let is_founder = !has_invitation && catalog.people.len() == 1 && me.is_some_and(|me| me.runs_node);
    let invitation = is_founder.then(|| peer.invite(FIRST_INVITATION.0, FIRST_INVITATION.1).ok()).flatten();
    let name = me.map_or("this peer", |me| &me.name);
    let mut text =
        format!("{name} is running; Ctrl-C stops it. Try: nodewright peer --profile {} list", profile.display());
    let page = peer.page_login().ok();
    if let Some(address) = &page {
        text += &format!("\nYour pictures: {address}\nThis address works once. The command `page` prints a new one.");
    }
    if let Some(invitation) = &invitation {
        text += &format!("\n\nThis peer runs its own cluster at {}. ", invitation.servers().join(", "));
        text += &how_to_join(invitation, FIRST_INVITATION.0);
    }
    let event = json!({
        "event": "up", "name": name, "id": peer.id(), "listen": peer.local_addr(), "pid": std::process::id(),
        "invitation": invitation.map(|invitation| invitation.to_string()), "page": page,
    });
    terminal.report(json, &event, &text);

    while stop.recv_timeout(Duration::from_secs(1)).is_err() {
        if peer.has_stopped() {
            return Err(CliError::failed("the peer has failed: see the messages above"));
        }
    }
    let _ = control::with_path(&profile, |path| std::fs::remove_file(path)); // the next start removes it, too
    peer.stop();
    Ok(())
}

fn accept(listener: &UnixListener, peer: &Arc<Peer>) {
    loop {
        // Each client's thread holds a clone of `peer`, so the reference count limits the number of clients. Further
        // clients wait in the socket's backlog.
        let client = (Arc::strong_count(peer) <= CLIENTS_MAX).then(|| listener.accept().ok()).flatten();
        let peer = peer.clone();
        match client {
            // An error means that the client is gone.
            Some((client, _)) => _ = thread::Builder::new().spawn(move || answer(client, &peer)),
            None => thread::sleep(PROGRESS_EVERY),
        }
    }
}

fn answer(client: UnixStream, peer: &Peer) -> io::Result<()> {
    client.set_read_timeout(Some(Duration::from_secs(10)))?;
    let mut line = String::new();
    BufReader::new((&client).take(REQUEST_BYTES_MAX)).read_line(&mut line)?;
    let Ok(ControlRequest { command, timeout, dir }) = serde_json::from_str(&line) else {
        let problem = "the running peer does not understand the command: restart the peer with this version";
        return control::send(&client, &ControlMessage::End(2, problem.into()));
    };
    let execution = Execution::new(peer, timeout, dir, client);
    // The request may have been queued while this process was suspended. If its client has given up, drop it: it could
    // undo later commands.
    if execution.send_progress().is_err() {
        return Ok(());
    }
    thread::scope(|scope| {
        let (_running, ended) = flume::bounded::<()>(0);
        let execution = &execution;
        scope.spawn(move || {
            while ended.recv_timeout(PROGRESS_EVERY) == Err(RecvTimeoutError::Timeout)
                && execution.send_progress().is_ok()
            {}
        });
        execution.run(command);
    });
    Ok(())
}

/// Lists wait this long for the cluster. Then they show the last known state.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// A client may need this long for a slow disk, or to decode a picture.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);

/// The JSON `status` of a request for views that now waits for the owner's answer.
const WAITING: &str = "waiting";

/// The socket of a command's client. The command's thread and the thread for progress both write.
#[derive(Debug)]
struct ControlClient(Mutex<UnixStream>);

impl ControlClient {
    fn socket(&self) -> MutexGuard<'_, UnixStream> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RemoteCaller for ControlClient {
    fn is_waiting(&self) -> bool {
        control::send(&self.socket(), &ControlMessage::Progress(None)).is_ok()
    }
}

struct Execution {
    peer: Peer,
    timeout: Duration,
    dir: PathBuf,
    client: Arc<ControlClient>,
    /// The picture whose transfer the client sees.
    transferred: Mutex<Option<PictureId>>,
}

impl Execution {
    fn new(peer: &Peer, timeout: Duration, dir: PathBuf, client: UnixStream) -> Self {
        let client: Arc<ControlClient> = Arc::new(ControlClient(Mutex::new(client)));
        let peer: Peer = peer.timeout(timeout).for_caller(client.clone());
        Execution { peer, timeout, dir, client, transferred: Mutex::default() }
    }

    fn run(&self, command: PeerCommand) {
        let (status, message) =
            self.execute(command).err().map(|error| (error.status, error.message)).unwrap_or_default();
        let _ = self.send(&ControlMessage::End(status, message), &[]); // the client may be gone
    }

    /// Fails if the client is gone.
    fn send_progress(&self) -> Result<(), CliError> {
        let picture = *self.transferred.lock().unwrap_or_else(PoisonError::into_inner);
        let transfer =
            picture.and_then(|id| self.peer.status().ok()?.transfers.into_iter().find(|it| it.picture == id));
        self.send(&ControlMessage::Progress(transfer), &[])
    }

    fn send(&self, message: &ControlMessage, bytes: &[u8]) -> Result<(), CliError> {
        let mut client = self.client.socket();
        control::send(&client, message).and_then(|()| client.write_all(bytes)).map_err(CliError::failed)
    }

    /// Sends one step of a view, and waits until the client is ready for the next.
    fn send_step(&self, message: &ControlMessage, bytes: &[u8]) -> Result<(), CliError> {
        self.send(message, bytes)?;
        let client = self.client.socket().try_clone().map_err(CliError::failed)?;
        client.set_read_timeout(Some(STEP_TIMEOUT)).map_err(CliError::failed)?;
        let mut line = String::new();
        BufReader::new(client.take(64)).read_line(&mut line).map_err(CliError::failed)?;
        serde_json::from_str(&line).map(|Ready| ()).map_err(CliError::failed)
    }

    fn output(&self, (json, text): (Value, String)) -> Result<(), CliError> {
        self.send(&ControlMessage::Output(json, text), &[])
    }

    fn execute(&self, command: PeerCommand) -> Result<(), CliError> {
        let peer = &self.peer;
        match command {
            PeerCommand::List => self.list(|lists| lists.pictures()),
            PeerCommand::Inbox => self.list(|lists| lists.inbox()),
            PeerCommand::People => self.list(|lists| lists.people()),
            PeerCommand::Page => {
                let address = peer.page_login()?;
                self.output((json!({ "page": address }), address))
            }
            PeerCommand::Status => {
                let refreshed = self.refresh_briefly();
                self.output(lists::status(&*peer.catalog()?, &peer.status()?, refreshed.is_ok()))?;
                Ok(refreshed?)
            }
            PeerCommand::Publish { files, title: Some(_), .. } if files.len() > 1 => {
                Err(CliError::usage("--title is for one file"))
            }
            PeerCommand::Publish { files, title, cover, no_copy, keep_metadata } => {
                let cover = cover.map(|cover| read_picture_file(&self.dir.join(cover)).map(Bytes::from)).transpose()?;
                let publish = |file: PathBuf| {
                    let name = file.file_name().unwrap_or_default().to_string_lossy();
                    let title = printable(title.as_deref().unwrap_or(&name));
                    let mut options =
                        cover.clone().into_iter().fold(PublishOptions::from(&title), PublishOptions::cover);
                    options = if no_copy { options.copy(false) } else { options };
                    self.publish(&file, &title, if keep_metadata { options.keep_metadata(true) } else { options })
                };
                let name = |file: &Path| file.to_string_lossy().replace(char::is_control, "\u{fffd}");
                self.batch("file", files.into_iter().map(|file| (name(&file), file)).collect(), publish)
            }
            PeerCommand::Withdraw(pictures) => {
                self.for_each(pictures, Candidates::Own, "withdrawn", "Withdrew", &|id| peer.withdraw(id))
            }
            PeerCommand::Request { pictures, views } => {
                let text = format!("Asked for {} of", count(views as usize, "view"));
                self.for_each(pictures, Candidates::OfOthers, WAITING, &text, &|id| peer.request(id, views))
            }
            PeerCommand::TakeBack(pictures) => {
                let (requested, text) = (Candidates::RequestedBy(peer.id()), "Took back the request for");
                self.for_each(pictures, requested, "taken_back", text, &|id| peer.take_back(id))
            }
            PeerCommand::Grant { to, views, limits } => {
                let candidates =
                    |viewer| if views.is_some() { Candidates::Own } else { Candidates::RequestedBy(viewer) };
                // Another command or device may answer a request after this one has listed it.
                let options = limits.options(views);
                let options = if to.one().is_none() { GrantCondition::RequestWaits.attach(options) } else { options };
                self.answer_requests(&to, candidates, |(picture, viewer)| {
                    peer.grant(picture, viewer, options).map_err(|error| match error {
                        SharingError::Refused(Refusal::NoSuchRequest) => {
                            SharingError::Invalid("this person has not asked: say how many views with --views".into())
                        }
                        other => other,
                    })?;
                    self.describe_grant(picture, viewer)
                })
            }
            PeerCommand::Deny(to) => self.answer_requests(&to, Candidates::RequestedBy, |(picture, viewer)| {
                peer.deny(picture, viewer)?;
                Ok(Lists(&*peer.catalog()?).denial(picture, viewer))
            }),
            PeerCommand::Change { to, views, limits } => {
                let (picture, viewer) = self.find(&to, Candidates::GrantedTo)?;
                peer.change(picture, viewer, limits.options(views))?;
                self.output(self.describe_grant(picture, viewer)?)
            }
            PeerCommand::Revoke(to) => {
                let (picture, viewer) = self.find(&to, Candidates::GrantedTo)?;
                peer.revoke(picture, viewer)?;
                self.output(self.describe_grant(picture, viewer)?)
            }
            PeerCommand::View { picture, out, cover } => self.view(&picture, out.is_some(), cover),
            PeerCommand::Invite(terms) => {
                let invitation = peer.invite(terms.people, terms.valid_for)?;
                self.output((json!({ "invitation": invitation.to_string() }), how_to_join(&invitation, terms.people)))
            }
            PeerCommand::AddDevice => {
                let invitation = peer.add_device().to_string();
                let advice = "Run this on your other device. The text contains your private keys: give it to nobody.";
                self.output((
                    json!({ "invitation": invitation }),
                    format!("{advice}\n\n  nodewright peer --invitation {invitation}"),
                ))
            }
            PeerCommand::Remove { person } => {
                let id = self.fresh_catalog()?.find_person(&person)?;
                peer.remove(id)?;
                self.output((json!({ "removed": id }), format!("Removed {person}. All open invitations have ended.")))
            }
            PeerCommand::Code { person } => {
                let _ = self.refresh_briefly(); // keys never change, so an old catalog is good enough
                let id = peer.catalog()?.find_person(&person)?;
                let number = peer.safety_number(id)?;
                let text =
                    format!("{number}\nAsk {person} for these 40 digits. If they differ, do not grant anything.");
                self.output((json!({ "person": id, "safety_number": number }), text))
            }
            PeerCommand::HandOver { person } => {
                let id = self.fresh_catalog()?.find_person(&person)?;
                peer.hand_over(id)?;
                self.output((json!({ "handed_over": id }), format!("From now on, only {person} can remove people.")))
            }
            PeerCommand::Inspect { .. } => Err(CliError::usage("this command needs no running peer")),
        }
    }

    fn refresh_briefly(&self) -> Result<(), SharingError> {
        self.peer.timeout(self.timeout.min(LIST_TIMEOUT)).refresh()
    }

    /// Names are looked up in the newest catalog, because a name may have become ambiguous.
    fn fresh_catalog(&self) -> Result<Arc<Catalog>, SharingError> {
        self.peer.refresh().and_then(|()| self.peer.catalog())
    }

    fn find(
        &self,
        names: &PictureAndPerson,
        candidates: impl Fn(PersonId) -> Candidates<'static>,
    ) -> Result<(PictureId, PersonId), SharingError> {
        let catalog = self.fresh_catalog()?;
        let viewer = catalog.find_person(&names.person)?;
        Ok((candidates(viewer).find(&catalog, &names.picture)?, viewer))
    }

    fn list(&self, render: fn(&Lists<'_>) -> (Value, String)) -> Result<(), CliError> {
        let is_current = match self.refresh_briefly() {
            Err(SharingError::Unreachable) => false,
            outcome => outcome.map(|()| true)?,
        };
        let ((mut json, mut text), as_of) = (render(&Lists(&*self.peer.catalog()?)), self.peer.status()?.as_of);
        (json["connected"], json["as_of"]) = (is_current.into(), as_of.into());
        if !is_current {
            text = format!("{}\n\n{text}", lists::outdated(as_of));
        }
        self.output((json, text))
    }

    /// Calls `act` for each named item, and sends its outcome. `noun` names one item.
    fn batch<T>(
        &self,
        noun: &'static str,
        items: Vec<(String, T)>,
        act: impl Fn(T) -> Result<(Value, String), CliError>,
    ) -> Result<(), CliError> {
        let (is_single, mut outcomes) = (items.len() == 1, Outcomes::new(items.len(), noun));
        for (name, item) in items {
            match outcomes.add(&name, act(item)) {
                outcome if is_single => return self.output(outcome?),
                Ok(answer) => self.output(answer)?,
                Err(CliError { status, message }) => {
                    let json = json!({ "name": name, "error": message, "status": status });
                    self.send(&ControlMessage::Problem(json, message), &[])?;
                }
            }
            if !outcomes.should_continue() {
                break;
            }
        }
        let sum = outcomes.summary("done");
        outcomes.finish("done", HOW_TO_CONTINUE)?;
        self.send(&ControlMessage::Summary(format!("{sum}.")), &[])
    }

    fn for_each(
        &self,
        pictures: Pictures,
        candidates: Candidates<'_>,
        status: &str,
        text: &str,
        act: &dyn Fn(PictureId) -> Result<(), SharingError>,
    ) -> Result<(), CliError> {
        let catalog = self.fresh_catalog()?;
        let found = pictures.names.iter().map(|name| (printable(name), candidates.find(&catalog, name)));
        self.batch("picture", found.collect(), |found| {
            let id = found?;
            let title = Lists(&catalog).title(id);
            act(id)?;
            let mut text: String = format!("{text} {title}.");
            // A request that is repeated after an unknown outcome may have been granted meanwhile.
            if status == WAITING
                && let Some(left) = Lists(&*self.peer.catalog()?).views_left(id, catalog.me)
            {
                text += &format!(" You still have {left}, which a grant replaces: to keep them, use `take-back`.");
            }
            Ok((json!({ "picture": id, "title": title, "status": status }), text))
        })
    }

    /// Answers the named person, or else all waiting requests.
    fn answer_requests(
        &self,
        to: &OneOrAll,
        candidates: impl Fn(PersonId) -> Candidates<'static>,
        answer: impl Fn((PictureId, PersonId)) -> Result<(Value, String), CliError>,
    ) -> Result<(), CliError> {
        if let Some(names) = to.one() {
            return self.output(answer(self.find(&names, candidates)?)?);
        }
        let catalog = self.fresh_catalog()?;
        let (lists, from) = (Lists(&catalog), to.from.as_deref().map(|name| catalog.find_person(name)).transpose()?);
        let waiting = catalog.inbox().filter(|request| from.is_none_or(|person| person == request.viewer));
        let name = |picture, viewer| format!("{} for {}", lists.title(picture), lists.name(viewer));
        let mut requests: Vec<_> = waiting.map(|it| (name(it.picture, it.viewer), (it.picture, it.viewer))).collect();
        requests.sort_by_cached_key(|(name, _)| name_order(name));
        self.batch("request", requests, answer)
    }

    fn describe_grant(&self, picture: PictureId, viewer: PersonId) -> Result<(Value, String), CliError> {
        // The change is done. Without a fresh catalog, print no numbers: outdated ones would make the user repeat it.
        if self.refresh_briefly().is_err() {
            let text: &str = "Done. The new numbers cannot be read now: `list` shows them when the cluster answers.";
            return Ok((json!({ "picture": picture, "viewer": viewer }), text.into()));
        }
        Ok(Lists(&*self.peer.catalog()?).grant(picture, viewer))
    }

    fn wait_for_transfer(&self, picture: PictureId) -> Result<(), SharingError> {
        self.show_transfer(picture);
        self.peer.wait_for_transfer(picture)
    }

    fn show_transfer(&self, picture: PictureId) {
        *self.transferred.lock().unwrap_or_else(PoisonError::into_inner) = Some(picture);
    }

    fn publish(&self, file: &Path, title: &str, options: PublishOptions) -> Result<(Value, String), CliError> {
        let file = read_picture_file(&self.dir.join(file))?;
        let notes = Vec::from_iter(note_on_file(&file));
        let (id, is_new) = self.peer.publish_once(file.into(), options)?;
        let is_uploading = self.wait_for_transfer(id).is_err();
        let note = if is_uploading { " The cluster's copy is not complete yet: keep the peer running." } else { "" };
        let text = match is_new {
            true => format!("Published {title} ({id:.8}).{note}"),
            false => format!("{title} was published before ({id:.8}), and keeps its options.{note}"),
        };
        let text = notes.iter().fold(text, |text, note| format!("{text}\n  {title}: {note}"));
        Ok((json!({ "picture": id, "title": title, "uploading": is_uploading, "new": is_new, "notes": notes }), text))
    }

    fn view(&self, name: &str, saves: bool, only_cover: bool) -> Result<(), CliError> {
        let kept = self.peer.status()?.kept_views;
        let candidates = if only_cover { Candidates::WithCover } else { Candidates::Viewable(&kept) };
        // An owner can view an own picture offline. If the cluster is reachable, refresh all the same: a picture with
        // the same title may have been granted since.
        let is_own = |catalog: &Catalog| {
            let found = candidates.find(catalog, name).ok().and_then(|id| catalog.picture(id));
            found.is_some_and(|picture| picture.owner == catalog.me)
        };
        let mut catalog = match is_own(&*self.peer.catalog()?) {
            true => {
                let _ = self.peer.status()?.connected_to.map(|_| self.refresh_briefly());
                self.peer.catalog()?
            }
            false => self.fresh_catalog()?,
        };
        let id = candidates.find(&catalog, name)?;
        self.show_transfer(id);
        if !only_cover && catalog.grant(id, catalog.me).is_some_and(|grant| grant.left > 0) {
            self.wait_for_transfer(id)?;
        }
        // No view is used for a client that has given up during the transfer.
        self.send_step(&ControlMessage::Offer(catalog.picture(id).map_or(0, |picture| picture.size)), &[])?;
        let mode = match (only_cover, saves) {
            (true, _) => LookMode::Cover,
            (false, true) => LookMode::Save,
            (false, false) => LookMode::Display,
        };
        let open = self.peer.open(id, mode, Handover::Hold).map_err(|error| {
            let mut error = CliError::from(error);
            if !only_cover && catalog.picture(id).is_some_and(|picture| picture.has_cover) {
                error.message += "; `view --cover` shows the cover";
            }
            error
        })?;
        let left = open.view.map(|(view, views)| views.saturating_sub(view));
        let text = match open.view.zip(left) {
            Some(((view, views), left)) => format!("View {view} of {views}. {left} left after this one."),
            None => "This look is free.".into(),
        };
        let (view, views) = open.view.unzip();
        let json = json!({ "picture": id, "bytes": open.bytes.len(), "view": view, "views": views, "left": left });
        self.send_step(&ControlMessage::Picture(open.bytes.len() as u64, json, text), &open.bytes)?;
        self.peer.take_view(id, open.view).map_err(|error| match error {
            SharingError::Refused(Refusal::Conflict) => {
                CliError::failed("another command or a tab has shown this view: try again (nothing more was counted)")
            }
            other => other.into(),
        })?;
        self.send(&ControlMessage::Taken, &[])?;
        drop(open);
        if saves {
            return Ok(());
        }
        // The client displays the picture until the user or this message closes it.
        catalog = self.peer.catalog()?;
        while only_cover || catalog.may_display(id) {
            self.send_progress()?;
            catalog = self.peer.timeout(LIST_TIMEOUT).wait_for_change(&catalog)?;
        }
        Err(CliError::failed("the picture was closed: its owner has taken it back, or its time is over"))
    }
}

/// The pictures on which a command can act. Many pictures are called `IMG_0001.JPG`, but usually only one of them fits
/// the command, so a name is looked up among these.
#[derive(Clone, Copy)]
enum Candidates<'a> {
    Own,
    OfOthers,
    /// Pictures with an unanswered request from the given viewer.
    RequestedBy(PersonId),
    GrantedTo(PersonId),
    /// Own pictures, pictures with views left, and these pictures with a kept view.
    Viewable(&'a [PictureId]),
    WithCover,
}

impl Candidates<'_> {
    fn find(self, catalog: &Catalog, name: &str) -> Result<PictureId, SharingError> {
        match catalog.find_picture_among(name, |picture| self.has(catalog, picture)) {
            // No candidate has this name. If exactly one other picture has it, go on with that one: the peer then gives
            // the exact reason for its refusal.
            Err(SharingError::Refused(_)) => catalog.find_picture(name).map_err(|error| match error {
                SharingError::Refused(_) => error,
                _ => self.refusal().into(),
            }),
            found => found,
        }
    }

    fn has(self, catalog: &Catalog, picture: &PictureInfo) -> bool {
        let is_own = picture.owner == catalog.me;
        match self {
            Candidates::Own => is_own,
            Candidates::OfOthers => !is_own,
            Candidates::RequestedBy(viewer) => {
                let wanted = (picture.id, viewer, RequestStatus::Waiting);
                catalog.requests.iter().any(|request| (request.picture, request.viewer, request.status) == wanted)
            }
            Candidates::GrantedTo(viewer) => is_own && catalog.grant(picture.id, viewer).is_some(),
            Candidates::Viewable(kept) => {
                let has_views = catalog.grant(picture.id, catalog.me).is_some_and(|grant| grant.left > 0);
                is_own || has_views || kept.contains(&picture.id)
            }
            Candidates::WithCover => picture.has_cover,
        }
    }

    /// Returns the reason why none of several pictures with the same title fits.
    fn refusal(self) -> Refusal {
        match self {
            Candidates::Own => Refusal::NotOwner,
            Candidates::OfOthers => Refusal::OwnPicture,
            Candidates::RequestedBy(_) => Refusal::NoSuchRequest,
            Candidates::GrantedTo(_) | Candidates::Viewable(_) => Refusal::NoGrant,
            Candidates::WithCover => Refusal::NoCover,
        }
    }
}
