//! `nodewright docs serve`: runs one member of a group.

use crate::cli::CliError;
use crate::cli::rest_args::{HttpLimitArgs, OriginArgs};
use crate::cli::serving::{ReadyMessage, Server, ServerArgs, list, listens, no_documents};
use crate::cli::terminal::Terminal;
use crate::service::documents::api::{Documents, Http};
use serde_json::json;

/// Run one member of a group, with an HTTP API
#[derive(clap::Args)]
#[command(after_help = "\
Give all initial members of a group the same --peers list, the same secret and the same token
(`nodewright keygen --secret cluster.secret --token http.token`). A node without peers forms a group of one, and makes
both in its directory. --dir is required, and may be a store created by `nodewright docs add --dir`. The defaults are
--listen 127.0.0.1:0 and --http 127.0.0.1:8080.

Examples:
  nodewright docs serve --dir store
      A store of one node at 127.0.0.1:8080; clients send the token in store/client.token
  nodewright docs serve --dir store --allow-origin http://localhost:5173
      The same, also for the web pages of a development server
  nodewright docs serve --dir data --listen 10.0.0.1:7000 --peers 10.0.0.1:7000,10.0.0.2:7000,10.0.0.3:7000 \\
      --secret-file cluster.secret --http 10.0.0.1:8443 --token-file http.token --tls-cert tls.crt --tls-key tls.key
      One of three machines; the same on the others with their addresses
  nodewright docs serve --dir data --listen 10.0.0.4:7000 --join 10.0.0.1:7000 \\
      --secret-file cluster.secret --http 10.0.0.4:8443 --token-file http.token --tls-cert tls.crt --tls-key tls.key
      A fourth machine joins the running group; the next time --join may be left out
  The same command with an empty directory
      A member whose disk was lost rejoins with a new identity")]
pub(super) struct Args {
    #[command(flatten)]
    origins: OriginArgs,
    #[command(flatten)]
    http_limits: HttpLimitArgs,
    /// Collections to create if they do not exist
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    collections: Vec<String>,
    /// Move leadership to a much less loaded member, at most four times per hour; set on all members or none
    #[arg(long)]
    leader_by_load: bool,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    server: Box<ServerArgs>,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let mut config = args.server.over(args.server.file()?);
    config.add_part(&Documents::default());
    config.add_part(&Http::default());
    config.or_default("port", 0);
    config.flag("--collections", "documents.collections", list(&args.collections));
    config.flag("--leader-by-load", "balance_log_leader", args.leader_by_load.then_some(true));
    args.origins.apply(&mut config);
    args.http_limits.apply(&mut config);
    args.server.serve_documents(&mut config);
    let adds_to_service = config.has_part("ring") || config.has_part("stego_service");
    let server = Server::of_service(config)?;
    if let Some(dir) = server.node.log_dir().filter(|_| !adds_to_service) {
        no_documents::check(dir)?;
        no_documents::check_stopped_log(dir)?;
    }
    server.serve(args.server.supervised, args.json, terminal, |running| {
        let http = running.http_addr().map(|address| address.to_string()).unwrap_or_default();
        let line =
            format!("answers at {}://{http} and listens for peers at {}", running.web_scheme(), listens(running));
        ReadyMessage { facts: json!({ "http": http }), line }
    })
}
