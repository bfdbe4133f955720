//! The token of a page, and the secrets that stand for the token in a browser.

use crate::web::server::auth::BearerToken;
use snow::resolvers::{CryptoResolver, DefaultResolver};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Default name of the token file in a data directory.
pub const TOKEN_FILE: &str = "pages.token";

/// Reads the token from `file`, and creates the file if it is missing. Without a file, the token lives in memory only.
///
/// # Errors
/// The file cannot be read or written, or contains no valid token.
pub fn page_token(file: Option<&Path>) -> io::Result<BearerToken> {
    let Some(file) = file else { return BearerToken::new(random_text()?).map_err(io::Error::other) };
    if !file.exists() {
        create(file).map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", file.display())))?;
    }
    BearerToken::load(file).map_err(io::Error::other)
}

/// Creates the file in one step. A crash leaves no empty token, and nodes that start together agree on one token.
fn create(file: &Path) -> io::Result<()> {
    let (token, draft) = (random_text()?, file.with_extension(random_text()?));
    let mut output = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&draft)?;
    let written = writeln!(output, "{token}").and_then(|()| output.sync_all());
    let published = written.and_then(|()| match std::fs::hard_link(&draft, file) {
        // Some file systems have no hard links.
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => std::fs::rename(&draft, file),
        _ => Ok(()),
    });
    let _ = std::fs::remove_file(draft); // already gone after a rename
    published
}

/// Returns 128 random bits as hexadecimal digits.
pub(crate) fn random_text() -> io::Result<String> {
    let mut bytes = [0; 16];
    let filled = DefaultResolver.resolve_rng().and_then(|mut source| source.try_fill_bytes(&mut bytes).ok());
    filled.ok_or_else(|| io::Error::other("the system gives no random numbers"))?;
    Ok(format!("{:032x}", u128::from_be_bytes(bytes)))
}
