//! `nodewright ring gateway`: one port for access to the whole ring.

use crate::cli::CliError;
use crate::cli::serving::folder_access::read_token;
use crate::cli::serving::stop_requests;
use crate::cli::terminal::Terminal;
use crate::cli::tls::{ClientTlsArgs, ServerTlsArgs};
use crate::cli::values::duration;
use crate::service::ring::gateway::{Gateway, GatewayOptions, NodeEncryption, WebOrigin};
use crate::web::BearerToken;
use crate::web::tls::Endpoint;
use serde_json::json;
use std::net::{TcpListener, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

/// Run a gateway that accepts the text protocol and HTTP on one port and forwards to a live node
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright ring gateway --nodes 127.0.0.1:7000,127.0.0.1:7001,127.0.0.1:7002 --token-file ring.token
  curl -T photo.jpg -H \"Authorization: Bearer $(cat ring.token)\" http://127.0.0.1:8000/files/photo.jpg
  printf 'AUTH %s\\nFILE LIST\\n' $(cat ring.token) | nc 127.0.0.1 8000
  nodewright ring gateway --listen 10.0.0.9:8000 --nodes 10.0.0.1:7000,10.0.0.2:7000 --token-file ring.token \\
      --tls-cert gateway.crt --tls-key gateway.key --tls-ca ca.crt
      Across machines: all clients need TLS, and so do the connections to the nodes, which have certificates of ca.crt
  nodewright ring gateway --s3-listen 10.0.0.9:9000 --nodes 10.0.0.1:7000 --token-file ring.token --plain-http
      S3 for a ring or a cloud, in a private network; `nodewright cluster keys add` makes the keys")]
pub(super) struct Args {
    /// Address to listen on for clients
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:8000")]
    listen: String,
    /// Also listen here for S3 clients, which sign their requests with the cluster's access keys
    #[cfg(feature = "s3")]
    #[arg(long, value_name = "HOST:PORT")]
    s3_listen: Option<String>,
    /// Host names under which S3 clients reach this gateway; BUCKET.NAME then names a bucket
    #[cfg(feature = "s3")]
    #[arg(long, value_name = "NAME", value_delimiter = ',', requires = "s3_listen")]
    s3_host: Vec<crate::service::ring::gateway::s3::HostName>,
    /// Some nodes of the ring; the gateway discovers the others. Write https://HOST:PORT for TLS with all nodes
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    nodes: Vec<String>,
    /// Interval for polling the state of the nodes
    #[arg(long, visible_alias = "dns-poll", value_name = "TIME", default_value = "5s", value_parser = duration)]
    poll: Duration,
    /// File with the token that clients must send, also sent to the nodes; required unless the ring has no token
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Web origins that may use the gateway, such as http://localhost:5173
    #[arg(long, value_name = "ORIGIN", value_delimiter = ',')]
    allow_origin: Vec<WebOrigin>,
    /// Open connections of each port. Default: a quarter of the limit of open files, and at most 4096
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(2..))]
    connections: Option<u32>,
    #[command(flatten)]
    tls: ServerTlsArgs,
    #[command(flatten)]
    node_tls: ClientTlsArgs,
    /// Use no TLS where clients or nodes are on other machines. The token and the files then cross the network unencrypted
    #[arg(long)]
    plain_http: bool,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Exit with the parent process
    #[arg(long, hide = true)]
    supervised: bool,
}

impl Args {
    /// Returns the nodes as `host:port`, and how to reach them. Refuses to use a network without encryption, unless the
    /// user has asked for that.
    fn connections(&self) -> Result<(Vec<String>, NodeEncryption), CliError> {
        let roots = self.node_tls.roots()?;
        let endpoints = Vec::from_iter(self.nodes.iter().map(|node| Endpoint::new(node, roots.as_ref())));
        let nodes = Vec::from_iter(endpoints.iter().map(|node| node.address().to_owned()));
        let unencrypted = |option: &str, address: &String, remedy: &str| {
            // A name that has no address yet is checked when the gateway connects to it.
            let is_remote = || address.to_socket_addrs().is_ok_and(|mut all| all.any(|it| !it.ip().is_loopback()));
            if self.plain_http || !is_remote() {
                return Ok(());
            }
            Err(CliError::usage(format!(
                "{option} {address}: without TLS, the token and the files would cross the network unencrypted (nothing \
                 was started): {remedy}. Behind a proxy or in a private network, add --plain-http"
            )))
        };
        if self.tls.tls_cert.is_none() {
            let remedy = "add --tls-cert and --tls-key";
            unencrypted("--listen", &self.listen, remedy)?;
            #[cfg(feature = "s3")]
            self.s3_listen.iter().try_for_each(|address| unencrypted("--s3-listen", address, remedy))?;
        }
        if endpoints.iter().any(Endpoint::is_tls) {
            return Ok((nodes, NodeEncryption::Tls(roots)));
        }
        let remedy = "give the nodes certificates, and name their authority with --tls-ca";
        nodes.iter().try_for_each(|node| unencrypted("--nodes", node, remedy))?;
        Ok((nodes, if self.plain_http { NodeEncryption::Plain } else { NodeEncryption::LoopbackOnly }))
    }
}

/// Starts a gateway on the address `listen`, for nodes on this machine.
pub(super) fn start(
    listen: &str,
    nodes: Vec<String>,
    poll: Duration,
    token_file: Option<&PathBuf>,
    origins: Vec<WebOrigin>,
) -> Result<Gateway, CliError> {
    // The nodes run on this machine, but may listen on an address other than loopback. So allow plain connections to
    // any address.
    let node_encryption = NodeEncryption::Plain;
    start_with(
        listen,
        token_file,
        GatewayOptions { nodes, poll, origins, node_encryption, ..GatewayOptions::default() },
    )
}

fn start_with(listen: &str, token_file: Option<&PathBuf>, options: GatewayOptions) -> Result<Gateway, CliError> {
    let wrong = |error: &dyn std::fmt::Display| CliError::usage(format!("the gateway at {listen}: {error}"));
    let mut addresses = listen.to_socket_addrs().map_err(|error| wrong(&error))?;
    let address = addresses.next().ok_or_else(|| wrong(&"no such host"))?;
    let token = read_token(token_file)?.map(BearerToken::new).transpose().map_err(CliError::usage)?;
    let listener = TcpListener::bind(address).map_err(|error| wrong(&error))?;
    Gateway::start(listener, GatewayOptions { token, ..options }).map_err(|error| wrong(&error))
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let interrupted = stop_requests(args.supervised)?;
    let (nodes, node_encryption) = args.connections()?;
    let (origins, certificate) = (args.allow_origin.clone(), args.tls.certificate()?);
    let is_tls = certificate.is_some();
    let mut options =
        GatewayOptions { nodes, poll: args.poll, origins, certificate, node_encryption, ..GatewayOptions::default() };
    if let Some(connections) = args.connections {
        options.limits.connections = connections as usize;
    }
    #[cfg(feature = "s3")]
    let s3 = args
        .s3_listen
        .as_ref()
        .map(|at| crate::cli::s3::start(at, args.token_file.as_ref(), options.clone(), &args.s3_host))
        .transpose()?;
    #[cfg(feature = "s3")]
    let s3_address = s3.as_ref().map(|front| front.local_addr());
    #[cfg(not(feature = "s3"))]
    let s3_address: Option<std::net::SocketAddr> = None;
    let mut gateway = start_with(&args.listen, args.token_file.as_ref(), options)?;
    let address = gateway.local_addr();
    if let Some(address) = s3_address.filter(|_| !args.json) {
        terminal.line(&format!("S3 clients use {}://{address}", if is_tls { "https" } else { "http" }));
    }
    if args.json {
        let pid = std::process::id();
        terminal.json(&json!({ "event": "up", "pid": pid, "listen": address, "s3_listen": s3_address, "tls": is_tls }));
    } else if is_tls {
        terminal.line(&format!("the gateway answers at https://{address}; Ctrl-C stops it"));
    } else {
        terminal.line(&format!("the gateway answers at {address}, and at http://{address}; Ctrl-C stops it"));
    }
    let _ = interrupted.recv(); // the handler lives as long as the process
    gateway.stop();
    Ok(())
}
