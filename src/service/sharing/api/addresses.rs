//! The addresses of a peer and of its own cluster. The profile stores them, because invitations and the port forwarding
//! of routers depend on them staying the same.

use super::options::PeerOptions;
use super::profile_folder::replace;
use crate::base::address;
use crate::service::sharing::error::SharingError;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::Path;

const FILE: &str = "addresses.json";
const LOOPBACK: &str = "127.0.0.1:0";
/// The cluster's port is this far above the peer's port. The next ports often belong to other peers of the machine.
const CLUSTER_PORT_DISTANCE: u16 = 100;

/// The addresses in use. Each field means the same as the setting of `PeerOptions` with its name.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Addresses {
    listen: Option<String>,
    advertise: Option<String>,
    cluster_listen: Option<String>,
    cluster_advertise: Option<String>,
}

impl Addresses {
    /// Returns the addresses in the options, with those of the last start for the missing ones. If the peer runs its
    /// own cluster, `own_server` is the address in its invitations.
    pub(super) fn choose(options: &PeerOptions, own_server: Option<&str>) -> Result<Self, SharingError> {
        let saved = std::fs::read(options.profile.join(FILE)).ok().and_then(|text| serde_json::from_slice(&text).ok());
        // The profile of an older program has only the address in its invitations.
        let remembered = saved.unwrap_or_else(|| Addresses {
            listen: own_server.map(|server| format!("{}:0", host_and_port(server).0)),
            cluster_listen: own_server.map(String::from),
            ..Addresses::default()
        });
        let mut chosen = remembered.with(options);
        // A laptop may have changed its network, so the remembered address may be gone. Viewers then get its pictures
        // from the cluster's copies.
        if let (Some(listen), None, None) = (&chosen.listen, &options.listen, own_server)
            && let Err(error) = TcpListener::bind(listen)
        {
            log::warn!(target: "nodewright::sharing", "cannot listen on {listen} again: {error}; using loopback");
            chosen = Addresses::default().with(options);
        }
        let is_everywhere = |address: &str| address.parse().is_ok_and(|it: SocketAddr| it.ip().is_unspecified());
        let hides_cluster =
            chosen.cluster_listen.as_deref().is_some_and(is_everywhere) && chosen.cluster_advertise.is_none();
        if chosen.advertise.is_none() && (is_everywhere(chosen.listen()) || hides_cluster) {
            let problem = "other peers need an address of this machine: listen on that address, or set 'advertise'";
            return Err(SharingError::Invalid(problem.into()));
        }
        Ok(chosen)
    }

    fn with(mut self, options: &PeerOptions) -> Self {
        if let Some(listen) = options.listen.clone().filter(|listen| Some(listen) != self.listen.as_ref()) {
            // The cluster's port is in the invitations of other people, so only the host moves.
            let moved = |cluster: String| format!("{}:{}", host_and_port(&listen).0, host_and_port(&cluster).1);
            let cluster_listen = self.cluster_listen.map(moved);
            self = Addresses { listen: Some(listen), cluster_listen, ..Addresses::default() };
        }
        Addresses {
            listen: self.listen,
            advertise: options.advertise.clone().or(self.advertise),
            cluster_listen: options.cluster_listen.clone().or(self.cluster_listen),
            cluster_advertise: options.cluster_advertise.clone().or(self.cluster_advertise),
        }
    }

    /// Saves the addresses in the profile, for the next start. `cluster` is the address that the peer's own cluster has
    /// bound, if the peer runs one.
    pub(super) fn remember(&self, profile: &Path, cluster: Option<SocketAddr>) -> Result<(), SharingError> {
        let host = host_and_port(&self.cluster_listen()).0.to_owned();
        let cluster_listen = cluster.map(|cluster| format!("{host}:{}", cluster.port()));
        let text = serde_json::to_vec(&Addresses { cluster_listen, ..self.clone() }).expect("texts are valid JSON");
        replace(profile, FILE, &text)
    }

    pub(super) fn listen(&self) -> &str {
        self.listen.as_deref().unwrap_or(LOOPBACK)
    }

    pub(super) fn advertise(&self) -> Option<&str> {
        self.advertise.as_deref()
    }

    pub(super) fn cluster_listen(&self) -> String {
        let (host, port) = host_and_port(self.listen());
        self.cluster_listen.clone().unwrap_or_else(|| format!("{host}:{}", cluster_port(port).unwrap_or(0)))
    }

    /// Returns the address for invitations. `port` is the port on which the own cluster has started.
    pub(super) fn cluster_advertise(&self, port: u16) -> String {
        let listen = self.cluster_listen();
        let (host, outer_port) = self.advertise().map_or((host_and_port(&listen).0, 0), host_and_port);
        // If a router forwards another outer port to the peer's port, assume that the cluster's outer port has the same
        // offset. This applies only while the cluster uses its default port.
        let is_default = cluster_port(host_and_port(self.listen()).1) == Some(port);
        let port = cluster_port(outer_port).filter(|_| is_default).unwrap_or(port);
        self.cluster_advertise.clone().unwrap_or_else(|| format!("{host}:{port}"))
    }
}

/// Returns an address at which this machine reaches its own socket.
pub(super) fn from_inside(socket: SocketAddr) -> String {
    let ip = match socket.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, socket.port()).to_string()
}

fn cluster_port(peer_port: u16) -> Option<u16> {
    peer_port.checked_add(CLUSTER_PORT_DISTANCE).filter(|_| peer_port != 0)
}

/// Splits an address. A missing port gives 0, which asks for any free port. `PeerAddr` is not used here, because it
/// refuses both a missing port and port 0.
fn host_and_port(text: &str) -> (&str, u16) {
    let (host, port) = address::split(text);
    port.and_then(|port| port.parse().ok()).map_or((text, 0), |port| (host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_has_a_known_port_and_an_older_profile_keeps_its_address() {
        let cluster = |options: PeerOptions, own_server| {
            let chosen = Addresses::choose(&options.profile("no such profile"), own_server).unwrap();
            let listen = chosen.cluster_listen();
            format!("{listen} {}", chosen.cluster_advertise(host_and_port(&listen).1))
        };
        let listen = |address| PeerOptions::default().listen(address);
        assert_eq!(cluster(listen("10.0.0.1:7500"), None), "10.0.0.1:7600 10.0.0.1:7600");
        assert_eq!(cluster(listen("0.0.0.0:7500").advertise("home:8500"), None), "0.0.0.0:7600 home:8600");
        let chosen = listen("[::]:7500").advertise("home:7500").cluster_listen("[::]:9").cluster_advertise("home:443");
        assert_eq!(cluster(chosen, None), "[::]:9 home:443");
        assert_eq!(cluster(PeerOptions::default(), Some("10.0.0.1:35913")), "10.0.0.1:35913 10.0.0.1:35913");
        assert_eq!(cluster(listen("10.0.0.2:7500"), Some("10.0.0.1:35913")), "10.0.0.2:35913 10.0.0.2:35913");
    }
}
