//! The option `--s3` of the commands that run a cluster on this machine.

use super::CliError;
use super::cluster::add_own_key;
use super::cluster_args::security_of;
use super::serving::folder_access::read_token;
use super::terminal::Terminal;
use crate::base::access_key::name_in;
use crate::service::ring::client::Client;
use crate::service::ring::gateway::s3::{HostName, ROOT, S3Front};
use crate::service::ring::gateway::{GatewayOptions, NodeEncryption};
use crate::service::ring::text::{ClientError, RingRequest};
use crate::web::BearerToken;
use serde_json::json;
use std::net::{IpAddr, TcpListener, ToSocketAddrs};
use std::path::{Path, PathBuf};

/// The file with the key for S3, in the cluster's directory.
const KEY_FILE: &str = "s3.key";

#[derive(clap::Args, Clone, Default)]
pub(super) struct S3Args {
    /// Also serve the files to S3 clients, and print the variables that they need
    #[arg(long)]
    s3: bool,
    /// The port for S3; 0 lets the system choose
    #[arg(long, value_name = "PORT", default_value_t = 9000, requires = "s3")]
    s3_port: u16,
    /// Host names under which S3 clients reach this machine; BUCKET.NAME then names a bucket
    #[arg(long, value_name = "NAME", value_delimiter = ',', requires = "s3")]
    s3_host: Vec<HostName>,
}

/// The S3 front of a cluster on this machine. Stops when dropped.
pub(super) struct LocalS3 {
    front: S3Front,
    nodes: Vec<String>,
}

/// Starts a front on the address `listen`. `token_file` has the token of the nodes.
pub(super) fn start(
    listen: impl ToSocketAddrs + std::fmt::Display,
    token_file: Option<&PathBuf>,
    options: GatewayOptions,
    own_names: &[HostName],
) -> Result<S3Front, CliError> {
    let token = read_token(token_file)?.map(BearerToken::new).transpose().map_err(CliError::usage)?;
    TcpListener::bind(&listen)
        .and_then(|listener| S3Front::start(listener, GatewayOptions { token, ..options }, own_names.into()))
        .map_err(|error| CliError::usage(format!("S3 at {listen}: {error}: choose another port")))
}

impl S3Args {
    pub(super) fn start(
        &self,
        host: IpAddr,
        nodes: Vec<String>,
        token_file: Option<&PathBuf>,
    ) -> Result<Option<LocalS3>, CliError> {
        if !self.s3 {
            return Ok(None);
        }
        // The nodes run on this machine, but may listen on an address other than loopback. So allow plain connections
        // to any address.
        let options = GatewayOptions {
            nodes: nodes.clone(),
            node_encryption: NodeEncryption::Plain,
            ..GatewayOptions::default()
        };
        let front = start(std::net::SocketAddr::from((host, self.s3_port)), token_file, options, &self.s3_host)?;
        Ok(Some(LocalS3 { front, nodes }))
    }
}

impl LocalS3 {
    /// Prints the endpoint and the key for S3 clients. If no key can be made, only prints the error: the cluster keeps
    /// running, so that the user can fix the cause.
    pub(super) fn announce(&self, dir: &Path, json: bool, terminal: &Terminal) {
        let key = match self.key(dir) {
            Ok(key) => key,
            Err(error) => return terminal.complain(&format!("S3 has no key: {}. Then start again", error.message)),
        };
        let (url, name) = (format!("http://{}", self.front.local_addr()), name_in(&key).unwrap_or_default());
        let text = format!(
            "S3 clients need these variables. Treat the last one like a password.\n\n  \
             export AWS_ENDPOINT_URL={url}\n  export AWS_ACCESS_KEY_ID={name}\n  export AWS_SECRET_ACCESS_KEY={key}\n  \
             rclone copy FOLDER :s3,provider=Other,env_auth:photos --s3-endpoint $AWS_ENDPOINT_URL\n"
        );
        let event = json!({ "event": "s3", "endpoint_url": url, "access_key_id": name, "secret_access_key": key });
        terminal.report(json, &event, &text);
    }

    /// Returns the access key that an earlier start has saved, if the cluster still accepts it. Otherwise adds a new
    /// key, so a key that the user has removed never becomes valid again.
    fn key(&self, dir: &Path) -> Result<String, CliError> {
        let path = dir.join(KEY_FILE);
        if let Some(key) = read_token(path.exists().then_some(&path))? {
            match Client::new(&self.nodes).token(&key).ask(&RingRequest::Ping) {
                Ok(_) => return Ok(key),
                Err(ClientError::Denied(_)) => {}
                Err(error) => return Err(CliError::failed(error)),
            }
        }
        let nodes = (self.nodes.clone(), security_of(Some(&dir.join("cluster.secret")))?);
        add_own_key(&nodes, "s3", ROOT, &path)
    }
}
