//! `nodewright peer`: runs a person's peer, or sends a command to the running peer.
//!
//! | file | content |
//! |---|---|
//! | `control` | the commands, and the messages on the socket in the profile |
//! | `server` `lists` | the running peer, which executes commands; its answers as JSON and as text |
//! | `client` `viewer` | sends one command and prints the answers; saves or draws a picture |

mod client;
mod control;
mod lists;
mod server;
mod viewer;

pub(super) use client::list_now;

use super::CliError;
use super::terminal::Terminal;
use super::tls::ServerTlsArgs;
use super::values::duration;
use crate::service::sharing::api::PeerOptions;
use control::PeerCommand;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

/// Share pictures, and decide how many times each person may look
#[derive(clap::Args)]
#[command(after_help = "\
Without a command, the peer runs until Ctrl-C. The commands use the running peer with the same --profile.
Name a picture by its title or id, and a person by name or id. The first digits of an id are enough.

Examples:
  nodewright peer --profile alpha
      The first person: runs a cluster of one node, and prints an invitation
  nodewright peer --profile beta --invitation nw1...
  nodewright peer --profile alpha publish harbour.jpg
  nodewright peer --profile beta request harbour.jpg --views 3
  nodewright peer --profile alpha grant harbour.jpg beta --views 2
  nodewright peer --profile beta view harbour.jpg

Nobody can be kept from photographing a screen or from changing this program. The limit is for people who play fair.

Exit status: 0 done, 1 refused (not done), 2 wrong usage, 3 unknown whether done, 4 the peer, the cluster or the picture
cannot be reached (not done), 6 done but not reported")]
pub(super) struct Args {
    #[command(subcommand)]
    command: Option<PeerCommand>,
    /// Folder for the person's keys and for sealed pictures [default: profile]
    #[arg(long, value_name = "DIR", global = true, env = "NODEWRIGHT_PROFILE")]
    profile: Option<PathBuf>,
    /// TOML file with the keys profile, name, invitation, folder, copy, keep_metadata, http, tls_cert, tls_key,
    /// public_url, listen, advertise, cluster_listen, cluster_advertise, servers, prefetch and timeout
    #[arg(long, value_name = "FILE", global = true)]
    config: Option<PathBuf>,
    /// Time limit of an operation; a transfer may take longer while it makes progress [default: 15s]
    #[arg(long, value_name = "TIME", global = true, value_parser = duration)]
    timeout: Option<Duration>,
    /// Print one JSON object per line
    #[arg(long, global = true)]
    json: bool,
    /// Join a circle; needed at the first start only
    #[arg(long, value_name = "TEXT", env = "NODEWRIGHT_INVITATION", hide_env_values = true)]
    invitation: Option<String>,
    /// The name that others see; used at the first start only [default: the name of --profile, or your user name]
    #[arg(long)]
    name: Option<String>,
    /// Publish the pictures in this folder, and withdraw pictures that are removed from it
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
    /// Store no encrypted copies in the cluster: pictures then arrive only while this peer runs
    #[arg(long)]
    no_copy: bool,
    /// Publish files as they are, with their position, camera data and embedded previews
    #[arg(long)]
    keep_metadata: bool,
    /// Serve the page Pictures on this address, such as 127.0.0.1:9100, and print a login
    #[arg(long, value_name = "HOST:PORT")]
    http: Option<String>,
    #[command(flatten)]
    tls: ServerTlsArgs,
    /// Address under which browsers reach the page, such as `https://alpha.example` behind a proxy
    #[arg(long, value_name = "URL")]
    public_url: Option<String>,
    /// Address on which other peers fetch pictures [default: as at the last start, or a free port on loopback]
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Address that other peers use, if it differs from --listen
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// For the first person: address of the peer's own cluster [default: 100 ports above --listen]
    #[arg(long, value_name = "HOST:PORT")]
    cluster_listen: Option<String>,
    /// For the first person: address of that cluster in invitations [default: 100 ports above --advertise]
    #[arg(long, value_name = "HOST:PORT")]
    cluster_advertise: Option<String>,
    /// Addresses of the cluster's nodes, if they have moved
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    servers: Option<Vec<String>>,
    /// Exit when standard input closes or the parent process exits
    #[arg(long, hide = true)]
    supervised: bool,
}

impl Args {
    pub(super) fn writes(&self) -> bool {
        use PeerCommand::{Code, Inbox, Inspect, List, People, Status};
        !matches!(self.command, Some(List | Inbox | People | Code { .. } | Status | Inspect { .. }))
    }

    /// Combines the arguments with the configuration file.
    fn options(&self) -> Result<PeerOptions, CliError> {
        let file = self.config.as_deref().map(PeerOptions::read).transpose()?.unwrap_or_default();
        let profile = self.profile.clone().unwrap_or(file.profile);
        let user = std::env::var("USER").ok().filter(|_| profile == PeerOptions::default().profile);
        Ok(PeerOptions {
            profile,
            name: self.name.clone().or(file.name).or(user),
            invitation: self.invitation.as_deref().map(str::parse).transpose()?.or(file.invitation),
            folder: self.folder.clone().or(file.folder),
            copy: file.copy && !self.no_copy,
            keep_metadata: file.keep_metadata || self.keep_metadata,
            http: self.http.clone().or(file.http),
            tls_cert: self.tls.tls_cert.clone().or(file.tls_cert),
            tls_key: self.tls.tls_key.clone().or(file.tls_key),
            public_url: self.public_url.clone().or(file.public_url),
            listen: self.listen.clone().or(file.listen),
            cluster_listen: self.cluster_listen.clone().or(file.cluster_listen),
            cluster_advertise: self.cluster_advertise.clone().or(file.cluster_advertise),
            advertise: self.advertise.clone().or(file.advertise),
            servers: self.servers.clone().unwrap_or(file.servers),
            prefetch: file.prefetch,
            timeout: self.timeout.unwrap_or(file.timeout).min(Duration::from_secs(86_400)),
        })
    }

    fn has_start_options(&self) -> bool {
        let addresses = [&self.listen, &self.advertise, &self.cluster_listen, &self.cluster_advertise];
        let has_text = [&self.name, &self.http, &self.public_url].into_iter().chain(addresses).any(Option::is_some);
        let has_switch = self.no_copy || self.keep_metadata;
        has_text || has_switch || self.folder.is_some() || self.servers.is_some() || self.tls.tls_cert.is_some()
    }
}

pub(super) fn run(mut args: Args, terminal: &Terminal) -> Result<(), CliError> {
    let outcome = args.options().and_then(|options| match args.command.take() {
        Some(_) if args.has_start_options() => Err(CliError::usage(
            "these options start a peer, so leave out the command; the options of a command stand after its name",
        )),
        Some(command) => client::run(command, &options, args.json, terminal),
        None => server::run(options, args.supervised, args.json, terminal),
    });
    // A supervisor takes any line of output for a successful start.
    if let (Err(CliError { status, message }), true) = (&outcome, args.json && !args.supervised) {
        terminal.json(&json!({ "error": message, "status": status }));
    }
    outcome
}
