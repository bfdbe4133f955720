//! Reads the token that a service demands from clients on other machines.

use crate::protocol::client_access::ClientAccess;
use crate::settings::Wrong;
use std::path::Path;

/// Returns the access rule for the setting `token_file` of `section`. Without a file, only local clients are served.
pub(super) fn client_access(section: &str, token_file: Option<&Path>) -> Result<ClientAccess, Wrong> {
    let Some(path) = token_file else { return Ok(ClientAccess::default()) };
    let wrong = |problem: String| {
        Wrong::new(format!("{section}::token_file({path:?})"), problem, "a file with one line, the token")
    };
    match std::fs::read(path).and_then(crate::text::decode).map_err(|error| wrong(error.to_string()))?.trim() {
        "" => Err(wrong("the file is empty".into())),
        token => Ok(ClientAccess::with_token(token)),
    }
}
