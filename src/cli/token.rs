//! The token that a client sends to a server.

use super::CliError;
use super::output_file::protect_input;
use std::path::PathBuf;

/// Reads the token from its file, if one is given.
pub(super) fn token(path: Option<&PathBuf>) -> Result<Option<String>, CliError> {
    let read = |path: &PathBuf| {
        // The file may be one that the command has found in a cluster's folder.
        protect_input(path);
        let text = std::fs::read(path).and_then(crate::base::text::decode);
        let text = text.map_err(|error| CliError::usage(format!("{}: {error}", path.display())))?;
        match text.trim() {
            "" => Err(CliError::usage(format!("{} holds no token: write one line into it", path.display()))),
            text => Ok(text.to_owned()),
        }
    };
    path.map(read).transpose()
}
