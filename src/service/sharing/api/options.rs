//! The settings of a peer, and of one publication.

use crate::base::settings::{Section, Setting, settings};
use crate::service::sharing::error::SharingError;
use crate::service::sharing::invitation::Invitation;
use crate::service::sharing::records::SourceFile;
use bytes::Bytes;
use std::path::{Path, PathBuf};
use std::time::Duration;
use toml::Value;

settings! {
    /// Settings of a peer. A path converts into the default settings with that profile.
    PeerOptions = "" {
        /// The folder for the person's keys and for sealed pictures. Default: `profile`.
        profile: PathBuf = "profile".into(), from |dir: impl Into<PathBuf>| dir.into();
        /// The name that other people see. Used at the first start only. Default: the name of the profile's folder.
        name: Option<String> = None, from |name: impl Into<String>| Some(name.into());
        /// Joins a circle at the first start. Without an invitation, a new profile runs its own cluster of one node.
        invitation: Option<Invitation> = None, from |invitation: Invitation| Some(invitation);
        /// Publishes the pictures in this folder, and withdraws a picture when its file is removed or changed. A folder that
        /// is moved, or whose disk is away, keeps its grants.
        folder: Option<PathBuf> = None, from |dir: impl Into<PathBuf>| Some(dir.into());
        /// Whether the cluster stores encrypted copies of published pictures. Default: true.
        copy: bool = true;
        /// Whether published pictures keep their position, camera data and embedded previews. Default: false.
        keep_metadata: bool = false;
        /// The address on which other peers can fetch pictures. Default: as at the last start, or a free port on loopback.
        listen: Option<String> = None, from |address: impl Into<String>| Some(address.into());
        /// The address that other peers use, if it differs from the address to listen on. Default: as at the last start.
        advertise: Option<String> = None, from |address: impl Into<String>| Some(address.into());
        /// The address of the peer's own cluster. Default: as at the last start, or 100 ports above `listen`.
        cluster_listen: Option<String> = None, from |address: impl Into<String>| Some(address.into());
        /// The address of that cluster in invitations. Default: as at the last start, or 100 ports above `advertise`.
        cluster_advertise: Option<String> = None, from |address: impl Into<String>| Some(address.into());
        /// Serves the page *Pictures* on this address, such as `127.0.0.1:9100`. Needs the feature `pages`. Default: no page.
        http: Option<String> = None, from |address: impl Into<String>| Some(address.into());
        /// The address under which browsers reach the page, for example through a proxy. Login addresses begin with it.
        public_url: Option<String> = None, from |url: impl Into<String>| Some(url.into());
        /// PEM file with a certificate: the page then accepts only TLS. Read again when it changes. Needs the feature `tls`.
        tls_cert: Option<PathBuf> = None, from |path: impl Into<PathBuf>| Some(path.into());
        /// PEM file with the private key of that certificate, without a password.
        tls_key: Option<PathBuf> = None, from |path: impl Into<PathBuf>| Some(path.into());
        /// Replaces the invitation's addresses of the cluster, for example after the nodes have moved.
        servers: Vec<String> = Vec::new();
        /// Granted pictures are fetched in advance, up to this number of bytes. Default: 4 GiB.
        prefetch: u64 = 4 << 30;
        /// Time limit of each operation. A transfer may take longer while it makes progress. Default: 15 s.
        timeout: Duration = Duration::from_secs(15);
    }
}

impl<P: Into<PathBuf>> From<P> for PeerOptions {
    fn from(profile: P) -> Self {
        PeerOptions::default().profile(profile)
    }
}

impl PeerOptions {
    /// Reads a TOML file whose keys are the names of the other methods.
    ///
    /// # Errors
    /// The file cannot be read, or has an unknown key or a wrong value.
    pub fn read(path: &Path) -> Result<Self, SharingError> {
        let invalid = |problem: String| SharingError::Invalid(format!("{}: {problem}", path.display()));
        let text =
            std::fs::read(path).and_then(crate::base::text::decode).map_err(|error| invalid(error.to_string()))?;
        let mut options = PeerOptions::default();
        for (name, value) in text.parse::<toml::Table>().map_err(|error| invalid(error.to_string()))? {
            let key = PeerOptions::KEYS.iter().find(|key| key.name == name);
            let key = key.ok_or_else(|| invalid(format!("unknown key '{name}'")))?;
            if !(key.set)(&mut options, &value) {
                return Err(invalid(format!("'{name}' must be {}", (key.accepts)())));
            }
        }
        Ok(options)
    }
}

impl Setting for Invitation {
    fn accepts() -> String {
        "a complete invitation, without typing errors".into()
    }

    fn read(value: &Value) -> Option<Self> {
        value.as_str()?.parse().ok()
    }

    /// An invitation is never shown.
    fn write(&self) -> Option<String> {
        None
    }
}

/// The title and the options of a new picture. A text converts into options with that title.
#[derive(Clone, Debug)]
#[must_use]
pub struct PublishOptions {
    pub(super) title: String,
    pub(super) cover: Option<Bytes>,
    pub(super) copy: Option<bool>,
    pub(super) keep_metadata: Option<bool>,
    pub(super) source: Option<SourceFile>,
}

impl<T: Into<String>> From<T> for PublishOptions {
    fn from(title: T) -> Self {
        PublishOptions { title: title.into(), cover: None, copy: None, keep_metadata: None, source: None }
    }
}

impl PublishOptions {
    /// Hides the encrypted picture in this image file. The whole circle and the cluster can see the cover. A cover in
    /// colour has room for 1.5 bytes in each pixel.
    pub fn cover(self, image: impl Into<Bytes>) -> Self {
        PublishOptions { cover: Some(image.into()), ..self }
    }

    /// Selects whether the cluster stores an encrypted copy. Default: [`PeerOptions::copy`].
    pub fn copy(self, copy: bool) -> Self {
        PublishOptions { copy: Some(copy), ..self }
    }

    /// Selects whether viewers get the metadata of the file: its position, camera data and embedded previews. Default:
    /// [`PeerOptions::keep_metadata`].
    pub fn keep_metadata(self, keep: bool) -> Self {
        PublishOptions { keep_metadata: Some(keep), ..self }
    }
}
