//! `~` at the start of a path.

use std::path::PathBuf;

/// Replaces a first segment `~` by the user's home folder.
///
/// Earlier releases took `~` for the name of a folder. If the path exists in such a folder, it keeps that meaning.
///
/// # Errors
/// The user has no home folder.
pub(crate) fn with_home(path: PathBuf) -> Result<PathBuf, &'static str> {
    let Ok(rest) = path.strip_prefix("~") else { return Ok(path) };
    if path.exists() {
        let why = "because that exists; move it away to use the home folder";
        log::warn!(target: "nodewright::config", "{0} means ./{0}, {why}", path.display());
        return Ok(path);
    }
    Ok(std::env::home_dir().ok_or("'~' needs a home folder: set HOME, or write the whole path")?.join(rest))
}
