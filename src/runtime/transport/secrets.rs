//! The cluster secrets that are valid now: one, or two during a rotation.
//!
//! A node dials with the first secret of its file, and admits both. It adopts a changed file only if that still has one
//! of the secrets in use. Any other change would cut the node off from the peers whose files have not changed yet.

use super::config::{Credentials, Security};
use super::keys::ClusterSecret;
use super::peer::lock;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

struct Present {
    secrets: Vec<ClusterSecret>,
    /// Why the file is not followed, as it was logged.
    warning: Option<String>,
}

/// The valid secrets, and the file from which they come.
pub(super) struct Secrets {
    security: Security,
    file: Option<PathBuf>,
    present: Mutex<Present>,
}

impl Secrets {
    pub(super) fn new(security: Security, file: Option<PathBuf>) -> Self {
        let own = if let Security::Secured(credentials) = &security { Some(credentials.secret.clone()) } else { None };
        // Watch only a regular file. The secret may have come from a pipe, which can be read only once.
        let file = file.filter(|file| own.is_some() && file.is_file());
        // Prefer the file. A node that restarts within its process is configured with the secret of its first start,
        // which a rotation may have replaced since.
        let in_file = file.as_deref().and_then(|file| ClusterSecret::load_all(file).ok());
        let secrets = in_file.unwrap_or(Vec::from_iter(own));
        Secrets { security, file, present: Mutex::new(Present { secrets, warning: None }) }
    }

    pub(super) fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// Returns the secret for dialling, and a second accepted secret during a rotation.
    pub(super) fn valid(&self) -> (Security, Option<Security>) {
        let Security::Secured(credentials) = &self.security else { return (self.security.clone(), None) };
        let secrets = lock(&self.present).secrets.clone();
        let with = |secret| Security::Secured(Arc::new(Credentials { secret, ..Credentials::clone(credentials) }));
        let mut all = secrets.into_iter().map(with);
        (all.next().unwrap_or_else(|| self.security.clone()), all.next())
    }

    /// Returns why the valid secrets are not those of the file.
    pub(super) fn warning(&self) -> Option<String> {
        lock(&self.present).warning.clone()
    }

    pub(super) fn has_two(&self) -> bool {
        lock(&self.present).secrets.len() > 1
    }

    /// Reads the file, and returns the valid secrets.
    pub(super) fn read_again(&self) -> Vec<ClusterSecret> {
        let Some(file) = &self.file else { return lock(&self.present).secrets.clone() };
        let read = ClusterSecret::load_all(file);
        let mut present = lock(&self.present);
        let warning = match read {
            Ok(secrets) if secrets.iter().any(|secret| present.secrets.contains(secret)) => {
                if secrets != present.secrets {
                    let count = if secrets.len() == 1 { "one secret is" } else { "two secrets are" };
                    log::warn!(target: "nodewright::link", "{} has changed: {count} valid now", file.display());
                }
                present.secrets = secrets;
                None
            }
            Ok(_) => Some(format!(
                "{} has none of the secrets in use, so it counts only after a restart: for a rotation, keep the old \
                 secret on a line of its own until all nodes have the new one",
                file.display()
            )),
            Err(error) => Some(format!("{error}. The node keeps its secret, but cannot start again: correct the file")),
        };
        if let Some(text) = warning.as_ref().filter(|_| warning != present.warning) {
            log::warn!(target: "nodewright::link", "{text}");
        }
        present.warning = warning;
        present.secrets.clone()
    }
}

#[cfg(test)]
#[test]
fn a_file_without_a_present_secret_changes_nothing() {
    let file = std::env::temp_dir().join(format!("nodewright-secrets-{}", std::process::id()));
    let [old, new] = [(); 2].map(|()| ClusterSecret::generate().expect("random"));
    old.create(&file).expect("a new file");
    let secrets =
        Secrets::new(super::client::ClientLink::credentials(old.clone()).expect("random"), Some(file.clone()));
    for text in [String::new(), new.to_string(), format!("{old}\nnws1-cut"), format!("{old}\n{new}\n{new}")] {
        std::fs::write(&file, text).expect("written");
        assert_eq!(secrets.read_again(), std::slice::from_ref(&old));
    }
    std::fs::remove_file(&file).expect("ours");
    assert_eq!(secrets.read_again(), [old]);
}
