//! The node's web page: its settings, and the call that adds it to a node.

use super::Node;
use crate::base::settings::settings;
use std::path::PathBuf;

settings! {
    /// The web page that shows the state of the cluster, with JSON and metrics.
    Pages = "pages" {
        /// Address to listen on, `host:port`. If the document store's HTTP server has the same address, both share it.
        /// An address that other machines can reach needs TLS or 'plain_http'.
        listen: String = "127.0.0.1:8080".into(), from |address: impl Into<String>| address.into();
        /// File with the token; created if it is missing. Default: the token of the shared HTTP server, or else
        /// 'pages.token' in the node's directory, or else a token in memory.
        token_file: Option<PathBuf> = None, from |path: impl Into<PathBuf>| Some(path.into()), as "\"pages.token\"";
        /// Host names under which the page may be opened, besides 'localhost' and IP addresses.
        hosts: Vec<String> = Vec::new(),
            from |names: impl IntoIterator<Item: Into<String>>| names.into_iter().map(Into::into).collect();
        /// The address under which browsers reach the page, for example through a proxy. Login addresses begin with it.
        public_url: Option<String> = None, from |url: impl Into<String>| Some(url.into()), as "\"https://alpha.example\"";
        /// Open connections, and also open streams of events, if the page has a port of its own. Default: an eighth of the
        /// limit of open files, and at most 2048.
        connections: Option<usize> = None, from |count: usize| Some(count), as "2048";
    }
}

/// The page at this address.
impl<A: Into<String>> From<A> for Pages {
    fn from(address: A) -> Self {
        Pages::default().listen(address)
    }
}

impl Node {
    /// Adds a [web page](crate::guide::pages) that shows the state of the cluster. The other nodes need a page, too, or
    /// [`Node::has_overview`]. Needs the feature `pages`, which is on by default.
    ///
    /// ```
    /// let node = nodewright::Node::new("alpha", 0, 2).has_pages("127.0.0.1:0").start()?;
    /// println!("open {}", node.page_login().ok_or("no page")?);
    /// node.stop();
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn has_pages(&mut self, pages: impl Into<Pages>) -> &mut Self {
        self.parts.web.pages = Some(pages.into());
        self.has_overview()
    }
}
