//! Runs one command in the peer's process, and sends the results to the client.

use super::commands::{PeerCommand, PictureAndPerson, Pictures};
use super::lists::{self, Lists, count};
use super::socket::{self, ControlMessage};
use crate::cli::CliError;
use crate::cli::cloud::how_to_join;
use crate::node::sharing::{Peer, PublishOptions, read_picture_file};
use crate::service::sharing::error::{Refusal, SharingError};
use crate::service::sharing::identity::{PersonId, PictureId};
use crate::service::sharing::peer::Catalog;
use serde_json::{Value, json};
use std::io::Write;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Lists wait this long for the cluster. Then they show the last known state.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Execution {
    peer: Peer,
    timeout: Duration,
    dir: PathBuf,
    /// The command's thread and the thread for progress both write.
    client: Mutex<UnixStream>,
    /// The picture whose transfer the client sees.
    transferred: Mutex<Option<PictureId>>,
}

impl Execution {
    pub(super) fn new(peer: &Peer, timeout: Duration, dir: PathBuf, client: UnixStream) -> Self {
        Execution {
            peer: peer.timeout(timeout),
            timeout,
            dir,
            client: Mutex::new(client),
            transferred: Mutex::default(),
        }
    }

    pub(super) fn run(&self, command: PeerCommand) {
        let (status, message) =
            self.execute(command).err().map(|error| (error.status, error.message)).unwrap_or_default();
        let _ = self.send(&ControlMessage::End(status, message), &[]); // the client may be gone
    }

    /// Fails if the client is gone.
    pub(super) fn send_progress(&self) -> Result<(), CliError> {
        let picture = *self.transferred.lock().unwrap_or_else(PoisonError::into_inner);
        let transfer =
            picture.and_then(|id| self.peer.status().ok()?.transfers.into_iter().find(|it| it.picture == id));
        self.send(&ControlMessage::Progress(transfer), &[])
    }

    fn send(&self, message: &ControlMessage, bytes: &[u8]) -> Result<(), CliError> {
        let mut client = self.client.lock().unwrap_or_else(PoisonError::into_inner);
        socket::send(&client, message).and_then(|()| client.write_all(bytes)).map_err(CliError::failed)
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
            PeerCommand::Publish { files, title, cover, no_copy } => {
                files.iter().try_for_each(|file| self.publish(file, title.as_deref(), cover.as_deref(), no_copy))
            }
            PeerCommand::Withdraw(pictures) => {
                self.for_each(&pictures, "withdrawn", "Withdrew", &|id| peer.withdraw(id))
            }
            PeerCommand::Request { pictures, views } => {
                let text = format!("Asked for {} of", count(views as usize, "view"));
                self.for_each(&pictures, "waiting", &text, &|id| peer.request(id, views))
            }
            PeerCommand::TakeBack(pictures) => {
                self.for_each(&pictures, "taken_back", "Took back the request for", &|id| peer.take_back(id))
            }
            PeerCommand::Grant { to, views, limits } => self.change_grant(&to, &|picture, viewer| {
                peer.grant(picture, viewer, limits.options(views)).map_err(|error| match error {
                    SharingError::Refused(Refusal::NoSuchRequest) => {
                        SharingError::Invalid("this person has not asked: say how many views with --views".into())
                    }
                    other => other,
                })
            }),
            PeerCommand::Change { to, views, limits } => {
                self.change_grant(&to, &|picture, viewer| peer.change(picture, viewer, limits.options(views)))
            }
            PeerCommand::Revoke(to) => self.change_grant(&to, &|picture, viewer| peer.revoke(picture, viewer)),
            PeerCommand::Deny(to) => {
                let (picture, viewer) = self.find(&to)?;
                peer.deny(picture, viewer)?;
                self.output((
                    json!({ "picture": picture, "viewer": viewer, "status": "denied" }),
                    "Denied the request.".into(),
                ))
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
                let code = peer.code(id)?;
                let text = format!("{code}\nAsk {person} for the code. If the codes differ, do not grant anything.");
                self.output((json!({ "person": id, "code": code }), text))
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

    fn find(&self, names: &PictureAndPerson) -> Result<(PictureId, PersonId), SharingError> {
        let catalog = self.fresh_catalog()?;
        Ok((catalog.find_picture(&names.picture)?, catalog.find_person(&names.person)?))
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

    /// Looks up all names first, so that a typing error changes nothing.
    fn for_each(
        &self,
        pictures: &Pictures,
        status: &str,
        text: &str,
        act: &dyn Fn(PictureId) -> Result<(), SharingError>,
    ) -> Result<(), CliError> {
        let catalog = self.fresh_catalog()?;
        let find = |name: &String| catalog.find_picture(name).map_err(|error| about(name, error));
        for id in pictures.names.iter().map(find).collect::<Result<Vec<_>, _>>()? {
            let title = Lists(&catalog).title(id);
            act(id).map_err(|error| about(title, error))?;
            self.output((json!({ "picture": id, "title": title, "status": status }), format!("{text} {title}.")))?;
        }
        Ok(())
    }

    fn change_grant(
        &self,
        names: &PictureAndPerson,
        change: &dyn Fn(PictureId, PersonId) -> Result<(), SharingError>,
    ) -> Result<(), CliError> {
        let (picture, viewer) = self.find(names)?;
        change(picture, viewer)?;
        let _ = self.refresh_briefly(); // the change is done, even if the new numbers cannot be read
        self.output(Lists(&*self.peer.catalog()?).grant(picture, viewer))
    }

    fn wait_for_transfer(&self, picture: PictureId) -> Result<(), SharingError> {
        self.show_transfer(picture);
        self.peer.wait_for_transfer(picture)
    }

    fn show_transfer(&self, picture: PictureId) {
        *self.transferred.lock().unwrap_or_else(PoisonError::into_inner) = Some(picture);
    }

    fn publish(&self, file: &Path, title: Option<&str>, cover: Option<&Path>, no_copy: bool) -> Result<(), CliError> {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let title = crate::service::sharing::titles::printable(title.unwrap_or(&name));
        let mut options = PublishOptions::from(&title);
        if let Some(cover) = cover {
            options = options.cover(read_picture_file(&self.dir.join(cover))?);
        }
        let options = if no_copy { options.copy(false) } else { options };
        let id = self
            .peer
            .publish(read_picture_file(&self.dir.join(file))?, options)
            .map_err(|error| about(&title, error))?;
        let is_uploading = self.wait_for_transfer(id).is_err();
        let note = if is_uploading { " The cluster's copy is not complete yet: keep the peer running." } else { "" };
        self.output((
            json!({ "picture": id, "title": title, "uploading": is_uploading }),
            format!("Published {title} ({id:.8}).{note}"),
        ))
    }

    fn view(&self, name: &str, saves: bool, only_cover: bool) -> Result<(), CliError> {
        // An owner can look at an own picture without the cluster.
        let is_own = |catalog: &Catalog| {
            catalog.find_picture(name).ok().and_then(|id| catalog.picture(id)).is_some_and(|it| it.owner == catalog.me)
        };
        let known = self.peer.catalog()?;
        let mut catalog = if is_own(&known) { known } else { self.fresh_catalog()? };
        let id = catalog.find_picture(name)?;
        self.show_transfer(id);
        if !only_cover && catalog.grant(id, catalog.me).is_some_and(|grant| grant.left > 0) {
            self.wait_for_transfer(id)?;
        }
        // No view is used for a client that has given up during the transfer.
        self.send_progress()?;
        let look = if only_cover {
            Peer::cover
        } else if saves {
            Peer::look_to_save
        } else {
            Peer::look
        };
        let open = look(&self.peer, id).map_err(|error| {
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
        self.send(&ControlMessage::Picture(open.bytes.len() as u64, json, text), &open.bytes)?;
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

/// Adds the name of a picture to an error.
fn about(name: &str, error: SharingError) -> CliError {
    CliError { message: format!("{name}: {error}"), ..error.into() }
}
