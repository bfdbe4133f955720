//! The options that all serving commands share. Each option sets a key of the node's configuration.

use crate::cli::CliError;
#[cfg(feature = "pages")]
use crate::cli::tls::ServerTlsArgs;
use crate::cli::values::duration;
use crate::service::config::Config;
use std::path::PathBuf;
use std::time::Duration;

/// Environment variables that belong to a client, to `nodewright node` or to the simulator, not to a configuration.
pub(in crate::cli) const OTHER_VARIABLES: [&str; 12] = [
    "AT",
    "RING",
    "DELIVERY",
    "BROADCAST_EVERY",
    "RATE",
    "SHOW_MESSAGES",
    "SIZE",
    "RECORD",
    "LINGER",
    "JSON",
    "SEED",
    "SEEDS",
];

// No option has a clap default, because that value would override the environment variables and the configuration file.
// Set defaults with `Config::or_default`.
#[derive(clap::Args)]
#[command(next_help_heading = "Options of all servers")]
pub(in crate::cli) struct ServerArgs {
    /// Configuration file; see `nodewright config --example`. Options override the variables NODEWRIGHT_<KEY>, which
    /// override the file
    #[arg(short, long, value_name = "FILE")]
    pub(in crate::cli) config: Option<PathBuf>,
    /// The node's directory. It holds the node's identity, so name and address may change later
    #[arg(long)]
    dir: Option<String>,
    /// The node's name, unique in the cluster; the default of a service is its address
    #[arg(long)]
    name: Option<String>,
    /// Address to listen on for other nodes and for clients
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Address at which others reach this node; default: the address to listen on
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Addresses of all initial members, separated by commas; this node's own address is optional
    #[arg(long, value_name = "HOST:PORT,...")]
    peers: Vec<String>,
    /// Join a running cluster through these members; they are saved in the node's directory
    #[arg(long, value_name = "HOST:PORT,...", conflicts_with = "peers")]
    join: Vec<String>,
    /// The cluster's id, from `nodewright cluster members`; with an empty directory, the node then never founds a new one
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// For one start after the directory was put back from a disk snapshot or a backup: neither vote nor serve until the
    /// other voters have supplied the newest data
    #[arg(long)]
    restored: bool,
    /// A name for the nodes that may fail together; copies and votes spread over zones. The default is the host
    #[arg(long, value_name = "NAME")]
    zone: Option<String>,
    /// File with the cluster secret, the same on all nodes; default: cluster.secret in --dir, which a lone node creates
    #[arg(long, value_name = "FILE")]
    secret_file: Option<String>,
    /// File with this node's private key; required if other nodes allow or pin its public key
    #[arg(long, value_name = "FILE")]
    key_file: Option<String>,
    /// Public keys that may connect, separated by commas; default: every node that has the secret
    #[arg(long, value_name = "KEY,...")]
    allow_keys: Option<String>,
    /// Names bound to public keys, separated by commas; another key under such a name is refused
    #[arg(long, value_name = "NAME@KEY,...")]
    pin_key: Option<String>,
    /// File with the token that every client of documents, files and image tasks must send, the same on all nodes;
    /// default: client.token in --dir, which a lone node creates
    #[arg(long, value_name = "FILE")]
    token_file: Option<String>,
    /// Run without a secret or a token that is not given. Each user of this machine, and without a secret everybody who
    /// reaches --listen, can then read and change all data
    #[arg(long)]
    insecure: bool,
    /// Address of the web page with the state of the cluster; `docs` and `cloud` also serve the documents there
    #[cfg(feature = "pages")]
    #[arg(long, value_name = "HOST:PORT")]
    http: Option<String>,
    /// File with the page's token, created if missing; default: the token of the documents, or else pages.token in the
    /// node's directory
    #[cfg(feature = "pages")]
    #[arg(long, value_name = "FILE")]
    http_token_file: Option<String>,
    /// Address under which browsers reach the page, such as `https://alpha.example` behind a proxy
    #[cfg(feature = "pages")]
    #[arg(long, value_name = "URL")]
    public_url: Option<String>,
    #[cfg(feature = "pages")]
    #[command(flatten)]
    tls: ServerTlsArgs,
    /// Let --http serve other machines without TLS, for example behind a proxy. The token and the data then cross the
    /// network unencrypted
    #[cfg(feature = "pages")]
    #[arg(long)]
    plain_http: bool,
    /// Interval between heartbeats; default: 200ms, in a ring 500ms
    #[arg(long, value_name = "TIME", value_parser = duration)]
    heartbeat: Option<Duration>,
    /// Time after which the others exclude a silent node from broadcasts; default: 30s
    #[arg(long, value_name = "TIME", value_parser = duration)]
    exclude_after: Option<Duration>,
    /// Time after which a member that is down is removed for good, as long as three voters stay; default: never
    #[arg(long, value_name = "TIME", value_parser = duration)]
    forget_after: Option<Duration>,
    /// Record a trace for `nodewright check` and `nodewright trace`, in this new file or in a new file in this
    /// directory
    #[arg(long, value_name = "FILE|DIR")]
    trace: Option<String>,
    /// Stop when standard input closes or the parent process exits
    #[arg(long, hide = true)]
    pub(in crate::cli) supervised: bool,
}

impl ServerArgs {
    /// Reads the file of `--config`.
    pub(in crate::cli) fn file(&self) -> Result<Config, CliError> {
        self.config.as_deref().map_or_else(|| Ok(Config::default()), Config::read).map_err(CliError::usage)
    }

    /// Adds the environment and the options to the values of a file.
    pub(in crate::cli) fn over(&self, file: Config) -> Config {
        let mut config = file.with_environment(&OTHER_VARIABLES);
        if !self.join.is_empty() {
            // A joining node may use the same configuration file as the initial members, so ignore the peers in it.
            config.remove("has_peers");
        }
        for (flag, key, text) in [
            ("--dir", "dir", &self.dir),
            ("--name", "name", &self.name),
            ("--listen", "listen", &self.listen),
            ("--advertise", "advertise", &self.advertise),
            ("--peers", "has_peers", &list(&self.peers)),
            ("--join", "join", &list(&self.join)),
            ("--cluster", "cluster_id", &self.cluster),
            ("--restored", "restored", &self.restored.then(|| true.to_string())),
            ("--zone", "zone", &self.zone),
            ("--secret-file", "secret_file", &self.secret_file),
            ("--key-file", "key_file", &self.key_file),
            ("--allow-keys", "allow_keys", &self.allow_keys),
            ("--pin-key", "pin_key", &self.pin_key),
            ("--token-file", "token_file", &self.token_file),
            ("--insecure", "insecure", &self.insecure.then(|| true.to_string())),
            #[cfg(feature = "pages")]
            ("--http", "pages.listen", &self.http),
            #[cfg(feature = "pages")]
            ("--http-token-file", "pages.token_file", &self.http_token_file),
            #[cfg(feature = "pages")]
            ("--public-url", "pages.public_url", &self.public_url),
            #[cfg(feature = "pages")]
            ("--plain-http", "plain_http", &self.plain_http.then(|| true.to_string())),
            ("--heartbeat", "heartbeat", &time(self.heartbeat)),
            ("--exclude-after", "exclude_after", &time(self.exclude_after)),
            ("--forget-after", "forget_after", &time(self.forget_after)),
            ("--trace", "trace", &self.trace),
        ] {
            config.flag(flag, key, text.as_ref());
        }
        #[cfg(feature = "pages")]
        self.tls.apply(&mut config);
        config
    }

    /// Lets `--http` also serve the documents. The page shares their address, unless it has one of its own.
    #[cfg(feature = "http")]
    pub(in crate::cli) fn serve_documents(&self, config: &mut Config) {
        config.flag("--http", "http.listen", self.http.as_ref());
        if config.has_part("http") {
            config.or_default(
                "pages.listen",
                config.get("http.listen").unwrap_or(crate::service::documents::api::Http::default().listen),
            );
        }
    }
}

/// Returns the value of a flag that may be repeated.
pub(in crate::cli) fn list(items: &[String]) -> Option<String> {
    (!items.is_empty()).then(|| items.join(","))
}

/// Formats the duration of a flag as a value for the configuration, in milliseconds.
pub(in crate::cli) fn time(value: Option<Duration>) -> Option<String> {
    value.map(|value| format!("{}ms", value.as_nanos() as f64 / 1e6))
}
