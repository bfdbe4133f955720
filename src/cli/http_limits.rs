//! The options for the limits of the REST API.

use crate::service::config::Config;

#[derive(clap::Args)]
pub(super) struct HttpLimitArgs {
    /// Open HTTP connections, without watches. Default: a quarter of the limit of open files, and at most 4096
    #[arg(long, value_name = "COUNT")]
    http_connections: Option<usize>,
    /// Open watches; one client may have three quarters of them. Default: as for --http-connections
    #[arg(long, value_name = "COUNT")]
    http_watches: Option<usize>,
}

impl HttpLimitArgs {
    pub(super) fn apply(&self, config: &mut Config) {
        config.flag("--http-connections", "http.connections", self.http_connections);
        config.flag("--http-watches", "http.watches", self.http_watches);
    }
}
