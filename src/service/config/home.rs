//! `~` at the start of a path.

use std::path::PathBuf;

/// Replaces a first segment `~` by the user's home folder.
///
/// # Errors
/// The user has no home folder.
pub(crate) fn with_home(path: PathBuf) -> Result<PathBuf, &'static str> {
    let Ok(rest) = path.strip_prefix("~") else { return Ok(path) };
    Ok(std::env::home_dir().ok_or("'~' needs a home folder: set HOME, or write the whole path")?.join(rest))
}
