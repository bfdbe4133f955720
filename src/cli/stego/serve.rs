//! One server of the service.

use super::config::ServerFile;
use super::files;
use crate::base::id::NodeId;
use crate::cli::CliError;
use crate::cli::serving::{ReadyMessage, Server, ServerArgs, listens};
use crate::cli::terminal::Terminal;
use crate::node::Guard;
use crate::service::stego::api::Steganography;
use crate::service::stego::service::TaskDone;
use serde_json::json;
use std::path::{Path, PathBuf};

/// Run one server of the service
#[derive(clap::Args)]
#[command(after_help = "\
--dir and --listen are required. Other servers and clients connect to the same address. Clients can use this program's
own protocol or the JSON protocol of existing clients. A majority of the configured servers must be up.

--config also reads the files of existing servers: [server] id, address, cover_image; [peers] peers; [election]
heartbeat_interval_secs, election_timeout_secs, failure_timeout_secs, monitor_interval_secs; [encryption]
thread_pool_size, max_queue_size. With such a file, the default of --dir is stego-data/server<ID>, and clients on this
machine need no token unless you give one.

Examples:
  nodewright stego serve --dir tasks --listen 127.0.0.1:8001
      One server; clients send the token in tasks/client.token
  nodewright stego serve -c server1.toml
  nodewright stego serve -c server1.toml --secret-file cluster.secret --token-file client.token
      For several machines: clients send the token in client.token, 16 or more characters")]
pub(super) struct Args {
    /// Keep a copy of each result here
    #[arg(long, value_name = "DIR")]
    save_dir: Option<PathBuf>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    server: Box<ServerArgs>,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let existing = args.server.config.as_deref().filter(|path| ServerFile::is_in(path));
    let existing =
        existing.map(|path| ServerFile::load(path).map(|file| (file.config(path), file.server))).transpose()?;
    let (mut config, file) = match existing {
        Some((config, file)) => (args.server.over(config), Some(file)),
        None => (args.server.over(args.server.file()?), None),
    };
    config.add_part(&Steganography::default());
    config.flag("--save-dir", "stego_service.publish_results", args.save_dir.as_ref().map(|_| true));
    if let Some(file) = &file {
        config.or_default("dir", Path::new("stego-data").join(format!("server{}", file.id)).display());
        // Clients get the address as the file spells it, which may be a host name.
        if !config.has("advertise") && config.listen_address() == file.address {
            config.or_default("stego_service.address", &file.address);
        }
    }
    let address = config.get::<String>("stego_service.address").or(config.get("advertise"));
    let mut server = Server::of_service(config)?;
    if let Some(file) = file {
        server.node.id(NodeId(file.id.into())).guard(Guard::WithToken);
    }
    if let Some(folder) = args.save_dir.clone() {
        files::folder(&folder)?;
        server.node.on_event::<TaskDone>(move |done| {
            let place = folder.join(file_name(&done.task.client, done.task.request));
            if let Err(failure) = files::write(&place, &done.image) {
                log::error!("{}: {}", place.display(), failure.message);
            }
        });
    }
    server.serve(args.server.supervised, args.json, terminal, |running| {
        let address = address.unwrap_or_else(|| listens(running));
        ReadyMessage { line: format!("answers at {address}"), facts: json!({ "address": address }) }
    })
}

/// Returns the file name for a result. Sanitizes the client name, which is untrusted input.
pub(super) fn file_name(client: &str, request: u64) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || c == '-' || c == '_' { c } else { '_' };
    format!("{}-{request}.png", client.chars().map(plain).take(64).collect::<String>())
}
