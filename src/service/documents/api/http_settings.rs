//! The HTTP server of the document store: its settings, and the call that adds it to a node.

use crate::base::settings::{Setting, settings};
use crate::node::{Node, PartId};
use crate::web::BearerToken;
use std::path::PathBuf;
use toml::Value;

settings! {
    /// HTTP server of the document store, described at `/v1/openapi.json`. Needs the document store.
    Http = "http" {
        /// Address to listen on, `host:port`. An address that other machines can reach needs a token, and TLS or
        /// 'plain_http'.
        listen: String = "127.0.0.1:8080".into(), from |address: impl Into<String>| address.into();
        /// File with the token that each request must contain as `Authorization: Bearer`, in one line.
        token_file: Option<PathBuf> = None, from |path: impl Into<PathBuf>| Some(path.into()), as "\"http.token\"";
        /// The token itself, in place of 'token_file': 16 to 512 visible ASCII characters.
        token: Option<BearerToken> = None, from |token: BearerToken| Some(token), as "\"0000000000000000\"";
        /// Origins whose web pages may use the documents, such as `http://localhost:5173`. `*` needs a token.
        allow_origins: Vec<String> = Vec::new(),
            from |origins: impl IntoIterator<Item: Into<String>>| origins.into_iter().map(Into::into).collect();
        /// Open connections, without watches. Three quarters of them may have a request at a time. Default: a quarter of
        /// the limit of open files, and at most 4096.
        connections: Option<usize> = None, from |count: usize| Some(count), as "4096";
        /// Open watches. One client may have three quarters of them. Default: as for 'connections'.
        watches: Option<usize> = None, from |count: usize| Some(count), as "4096";
    }
}

/// The server at this address, without a token.
impl<A: Into<String>> From<A> for Http {
    fn from(address: A) -> Self {
        Http::default().listen(address)
    }
}

impl Setting for BearerToken {
    fn accepts() -> String {
        "a text of 16 to 512 visible ASCII characters".into()
    }

    fn read(value: &Value) -> Option<Self> {
        BearerToken::new(value.as_str()?).ok()
    }

    /// A token is never shown.
    fn write(&self) -> Option<String> {
        None
    }

    fn variable(text: &str) -> Value {
        String::variable(text)
    }
}

impl Node {
    /// Adds an HTTP server with the REST interface of the document store, described at
    /// `/v1/openapi.json`. Needs the feature `http`, which is on by default.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// let plan = Node::new("alpha", 0, 5).has_documents("data/alpha").has_http("127.0.0.1:8080").plan();
    /// assert!(plan.is_ok());
    /// ```
    pub fn has_http(&mut self, http: impl Into<Http>) -> &mut Self {
        let http = http.into();
        self.add_http_service(http.clone()).add_part(PartId::new(35, "documents.http"), http)
    }
}
