//! Starts a peer: its profile, its node, and for the first person without an invitation also a cluster.

use super::addresses::{Addresses, from_inside};
use super::images::ImageFiles;
use super::options::PeerOptions;
use super::peer::{Peer, PeerNodes};
use super::profile_folder::ProfileFolder;
use super::watched_folder::{FolderMemory, WatchedFolder};
use super::{local, system_entropy};
use crate::node::{Node, Running, StartError};
use crate::runtime::transport::LISTEN_CALL;
use crate::runtime::transport::keys::ClusterSecret;
use crate::service::ring::api::Ring;
use crate::service::sharing::error::SharingError;
use crate::service::sharing::invitation::{Invitation, Invited};
use crate::service::sharing::peer::{Config, Profile, SharingPeer};
use crate::service::sharing::records::PIECE_BYTES;
use crate::service::sharing::titles::printable;
use crate::service::stego::converter::Converter;

use std::time::Duration;

impl Peer {
    /// Starts a peer. The first start blocks until the person has joined the circle. Later starts work without the cluster.
    ///
    /// # Errors
    /// The profile is in use or damaged, or an address cannot be used. At the first start: the cluster does not answer, or
    /// rejects the invitation.
    pub fn start(options: impl Into<PeerOptions>) -> Result<Peer, SharingError> {
        let options = options.into();
        let watched = options.folder.as_deref().map(WatchedFolder::find).transpose()?;
        if options.http.is_some() && !cfg!(feature = "pages") {
            return Err(SharingError::Invalid("'http' needs the feature `pages`".into()));
        }
        let folder = ProfileFolder::lock(&options.profile)?;
        let (saved, has_joined) = (folder.read()?, folder.has_joined());
        // The invitation of a further device brings the person's keys.
        if saved.is_none() && !options.invitation.as_ref().is_some_and(|it| matches!(it.invited, Invited::Device(_))) {
            folder.prepare_new_person(options.invitation.is_some())?;
        }
        let has_own_cluster =
            if saved.is_some() { folder.cluster_dir().exists() } else { options.invitation.is_none() };
        if !has_own_cluster && (options.cluster_listen.is_some() || options.cluster_advertise.is_some()) {
            let problem =
                "this peer runs no cluster: leave out 'cluster_listen' and 'cluster_advertise', or use 'servers'";
            return Err(SharingError::Invalid(problem.into()));
        }
        let own_server = saved.as_ref().filter(|_| has_own_cluster).and_then(|it| it.invitation.servers.first());
        let addresses = Addresses::choose(&options, own_server.map(String::as_str))?;
        let cluster = has_own_cluster.then(|| start_cluster(&addresses, &folder)).transpose()?;
        let cluster_socket = cluster.as_ref().and_then(Running::local_addr);
        let prepare = || {
            let own_server = cluster_socket.map(|socket| addresses.cluster_advertise(socket.port()));
            let profile = current_profile(&options, saved, has_joined, cluster.as_ref(), own_server)?;
            folder.write(&profile)?;
            let watched = watched.map(|dir| WatchedFolder::new(dir, &profile, FolderMemory::load(&options.profile)));
            let node = start_node(&options, &addresses, profile.clone(), cluster_socket.map(from_inside))?;
            addresses.remember(&options.profile, cluster_socket).inspect_err(|_| node.stop())?;
            Ok((node, profile, watched))
        };
        let (node, profile, watched) =
            prepare().inspect_err(|_: &SharingError| cluster.iter().for_each(Running::stop))?;
        let watched_folder = watched.as_ref().map(WatchedFolder::report).unwrap_or_default();
        let converter = Converter::new(folder.converter_dir());
        let PeerOptions { copy, keep_metadata, .. } = options;
        let nodes = PeerNodes { node, cluster, folder, profile, watched_folder, converter, copy, keep_metadata };
        let peer = Peer::new(nodes, options.timeout);
        let joined = if has_joined { Ok(()) } else { peer.refresh() };
        joined
            .and_then(|()| watched.map_or(Ok(()), |watched| watched.watch(peer.clone())))
            .inspect_err(|_| peer.stop())?;
        if options.folder.is_none() && peer.catalog().is_ok_and(|it| it.pictures.iter().any(|it| it.source.is_some())) {
            log::warn!(
                target: "nodewright::sharing",
                "this device watches no folder, so pictures from a folder stay published as they are: set 'folder' to watch it"
            );
        }
        #[cfg(feature = "pages")]
        super::page::serve(&peer, &options).inspect_err(|_| peer.stop())?;
        Ok(peer)
    }
}

/// Returns the saved profile with the new settings, or a new profile.
fn current_profile(
    options: &PeerOptions,
    saved: Option<Profile>,
    has_joined: bool,
    cluster: Option<&Running>,
    own_server: Option<String>,
) -> Result<Profile, SharingError> {
    let mut profile = match (saved, options.invitation.clone(), cluster) {
        (Some(saved), Some(invitation), _) => with_new_invitation(saved, invitation, has_joined || cluster.is_some())?,
        (Some(saved), None, _) => saved,
        (None, Some(invitation), _) => new_profile(options, invitation)?,
        (None, None, cluster) => {
            let cluster = cluster.expect("a new profile without an invitation has a cluster");
            new_profile(options, cluster.create_circle(&own_server, 1, Duration::MAX)?)?
        }
    };
    let servers: Vec<String> = own_server.into_iter().chain(options.servers.clone()).collect();
    if !servers.is_empty() {
        profile.invitation.servers = servers;
    }
    Ok(profile)
}

fn new_profile(options: &PeerOptions, invitation: Invitation) -> Result<Profile, SharingError> {
    let folder_name = options.profile.file_name().unwrap_or_default().to_string_lossy();
    let name = printable(options.name.as_deref().unwrap_or(&folder_name));
    if name.is_empty() {
        return Err(SharingError::Invalid("a person needs a name".into()));
    }
    Ok(Profile::new(&name, invitation, &mut system_entropy()?))
}

/// Returns the saved profile with a new invitation, which replaces one that has ended or never worked. The person's
/// keys never change. Fails if the invitation is for a device of another person, or for another circle although the
/// profile already has one (`has_circle`).
fn with_new_invitation(saved: Profile, invitation: Invitation, has_circle: bool) -> Result<Profile, SharingError> {
    let is_same_circle = (saved.invitation.cluster, saved.invitation.circle) == (invitation.cluster, invitation.circle);
    if has_circle && !is_same_circle || matches!(&invitation.invited, Invited::Device(seed) if *seed != saved.seed) {
        let problem = "this profile belongs to another circle or person: use a new profile for this invitation";
        return Err(SharingError::Invalid(problem.into()));
    }
    Ok(Profile { invitation, ..saved })
}

fn start_cluster(addresses: &Addresses, folder: &ProfileFolder) -> Result<Running, SharingError> {
    let listen = addresses.cluster_listen();
    let mut node = closed_node("cluster", &listen)?;
    node.has_ring(Ring::from(folder.cluster_dir()).copies(1));
    node.has_sharing_directory(folder.cluster_dir()).start().map_err(|error| {
        local(format!("the peer's own cluster cannot start: {}", explain(&error, "'listen' or 'cluster_listen'")))
    })
}

fn start_node(
    options: &PeerOptions,
    addresses: &Addresses,
    profile: Profile,
    own_server: Option<String>,
) -> Result<Running, SharingError> {
    let mut node = closed_node("peer", addresses.listen())?;
    if let Some(address) = addresses.advertise() {
        node.advertise(address);
    }
    let config = Config {
        profile,
        entropy: system_entropy()?,
        codec: &ImageFiles,
        address: node.client_address(),
        runs_node: own_server.is_some(),
        own_server,
        piece_bytes: PIECE_BYTES,
        prefetch_bytes_max: options.prefetch,
        #[cfg(feature = "lab")]
        mutant: None,
    };
    node.dir(&options.profile)
        .has_component(move || SharingPeer::new(config.clone()))
        .start()
        .map_err(|error| local(explain(&error, "'listen'")))
}

/// Returns the text of an error, for the user of a peer. The original advises the builder call that sets a node's
/// listening address, so the names of the peer's `settings` replace that call.
fn explain(error: &StartError, settings: &str) -> String {
    error.to_string().replace(LISTEN_CALL, settings)
}

/// Returns a node with a secret that nobody knows. So its port accepts no links, only the channels of picture sharing.
fn closed_node(name: &str, listen: &str) -> Result<Node, SharingError> {
    Ok(Node::new(name, 0, 1).listen(listen).secret(ClusterSecret::generate().map_err(local)?).take())
}
