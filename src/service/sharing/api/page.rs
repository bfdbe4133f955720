//! Connects a peer with the page *Pictures*.

use super::local;
use super::options::PeerOptions;
use super::peer::Peer;
use crate::service::sharing::error::SharingError;
use crate::service::sharing::identity::{PersonId, PictureId};
use crate::service::sharing::pages::{PeerBackend, PicturesPage};
use crate::service::sharing::peer::{Catalog, Handover, LookMode, OpenPicture, PeerOperation, PeerStatus};
use crate::web::pages::{PageServer, Site, TOKEN_FILE, page_token};
use crate::web::server::listener::PortRules;
use crate::web::server::origins::WebOrigin;
use crate::web::tls::ServerCertificate;
use bytes::Bytes;
use std::net::TcpListener;
use std::sync::Arc;

/// Serves the page until the peer stops, if the options have an address for the page.
pub(super) fn serve(peer: &Peer, options: &PeerOptions) -> Result<(), SharingError> {
    let Some(address) = &options.http else { return Ok(()) };
    let certificate = match (&options.tls_cert, &options.tls_key) {
        (Some(cert), Some(key)) => Some(ServerCertificate::load(cert, key).map_err(local)?),
        (None, None) => None,
        _ => return Err(SharingError::Invalid("TLS needs both 'tls_cert' and 'tls_key'".into())),
    };
    let public_url = options.public_url.as_deref().map(WebOrigin::of_public_url);
    let public_url = public_url.transpose().map_err(SharingError::Invalid)?;
    let listener = TcpListener::bind(address)
        .map_err(|error| local(format!("cannot serve the page on {address}: {error}; choose another address")))?;
    if certificate.is_none() && !listener.local_addr().map_err(local)?.ip().is_loopback() {
        log::warn!(target: "nodewright::sharing", "the page on {address} sends pictures over the network without encryption");
    }
    let token = page_token(Some(&options.profile.join(TOKEN_FILE))).map_err(local)?;
    let folder = options.folder.as_ref().map(|folder| folder.display().to_string());
    let page = PicturesPage::start(Arc::new(peer.clone()), folder).map_err(local)?;
    let site = Site::new(Arc::new(page), token, Vec::new(), public_url);
    *peer.page() = Some(PageServer::start(listener, site, PortRules::of_page(None, certificate)).map_err(local)?);
    Ok(())
}

impl Peer {
    /// Returns a new address of the page *Pictures*. The address logs one browser in. Needs the feature `pages`.
    ///
    /// # Errors
    /// The peer has stopped, or was started without [`PeerOptions::http`].
    pub fn page_login(&self) -> Result<String, SharingError> {
        let no_page = || SharingError::Invalid("this peer serves no page: start it with --http 127.0.0.1:9100".into());
        self.page().as_ref().ok_or_else(no_page)?.login_url().map_err(local)
    }
}

impl PeerBackend for Peer {
    fn catalog(&self) -> Result<Arc<Catalog>, SharingError> {
        Peer::catalog(self)
    }

    fn status(&self) -> Result<PeerStatus, SharingError> {
        Peer::status(self)
    }

    fn run(&self, operation: PeerOperation) -> Result<(), SharingError> {
        match operation {
            PeerOperation::Refresh => self.refresh(),
            PeerOperation::Withdraw(picture) => self.withdraw(picture),
            _ => Peer::run(self, operation),
        }
    }

    fn publish_once(&self, picture: Bytes, title: &str) -> Result<bool, SharingError> {
        Peer::publish_once(self, picture, title.into()).map(|(_, is_new)| is_new)
    }

    fn wait_for_transfer(&self, picture: PictureId) -> Result<(), SharingError> {
        Peer::wait_for_transfer(self, picture)
    }

    fn look(&self, picture: PictureId, handover: Handover) -> Result<OpenPicture, SharingError> {
        self.open(picture, LookMode::Display, handover)
    }

    fn take_view(&self, picture: PictureId, view: Option<(u32, u32)>) -> Result<(), SharingError> {
        Peer::take_view(self, picture, view)
    }

    fn safety_number(&self, person: PersonId) -> Result<String, SharingError> {
        Peer::safety_number(self, person)
    }
}
