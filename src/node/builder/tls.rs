//! TLS for the node's web servers: its settings, and the call that adds it to a node.

use super::Node;
use crate::base::settings::settings;
use std::path::PathBuf;

settings! {
    /// TLS for the HTTP server, the web page, and clients of files and image tasks. The node reads both files again when they change.
    Tls = "tls" {
        /// PEM file with the server's certificate, followed by the intermediate certificates.
        cert: PathBuf = "tls.crt".into(), from |path: impl Into<PathBuf>| path.into();
        /// PEM file with the certificate's private key, without a password.
        key: PathBuf = "tls.key".into(), from |path: impl Into<PathBuf>| path.into();
    }
}

impl Node {
    /// Makes the ports of [`Node::has_pages`] and of the document store's HTTP server accept only TLS. On the node's
    /// own port, clients of the ring and of image tasks may then use TLS, too. Needs the feature `tls`, which is on by default.
    ///
    /// New connections get a new certificate about a second after the files have changed. If the new files cannot be
    /// used, the previous certificate stays, and the node logs a warning.
    ///
    /// [`Node::start`] fails if a file cannot be read or parsed, if the key does not belong to the certificate, if the
    /// node serves no such clients, or if the feature is off. An expired certificate only causes a warning, so that the
    /// node still serves its cluster. [The guide](crate::guide::security) shows how to make the files.
    ///
    /// ```
    /// use nodewright::{Node, Tls};
    ///
    /// let tls = Tls::default().cert("alpha.crt").key("alpha.key");
    /// assert!(Node::new("alpha", 0, 2).has_pages("0.0.0.0:8443").has_tls(tls).plan().is_ok());
    /// ```
    pub fn has_tls(&mut self, tls: Tls) -> &mut Self {
        self.parts.web.tls = Some(tls);
        self
    }

    /// Returns whether clients of other protocols use the node's own port.
    pub(in crate::node) fn has_port_clients(&self) -> bool {
        self.parts.iter().any(|part| part.has_port_clients())
    }
}
