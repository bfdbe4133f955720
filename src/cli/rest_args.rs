//! The options of all commands that serve the REST API: its limits, and `--allow-origin`.

use super::CliError;
use crate::service::config::Config;
use crate::web::AllowedOrigins;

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

#[derive(clap::Args)]
pub(super) struct OriginArgs {
    /// Let web pages of this origin use the documents, such as `http://localhost:5173`; `*` needs a token
    #[arg(long, value_name = "ORIGIN", value_delimiter = ',')]
    allow_origin: Vec<String>,
}

impl OriginArgs {
    pub(super) fn apply(&self, config: &mut Config) {
        config.flag("--allow-origin", "http.allow_origins", super::serving::list(&self.allow_origin));
    }

    /// Returns the origins, if they are valid for a server with or without a token.
    pub(super) fn checked(&self, has_token: bool) -> Result<Vec<String>, CliError> {
        match AllowedOrigins::parse(&self.allow_origin, has_token) {
            Ok(_) => Ok(self.allow_origin.clone()),
            Err(why) => Err(CliError::usage(format!("--allow-origin: {why}"))),
        }
    }
}
