//! Web pages for people. One port shows one [`Page`].
//!
//! | file | what |
//! |---|---|
//! | `page` `form` | the interface that a page implements; decoding of forms |
//! | `markup` `frame` | escaping; the header and the assets that all pages share |
//! | `gate` `token` | access control: every request passes the gate |
//! | `pictures` | the page of a peer |
//! | `site` | routes, limits and response headers |
//! | `cluster` | the page of a node, with JSON and metrics |
//! | `live` | server-sent events, rendered once for all watchers |
//!
//! Tables come from the server, so a page works without scripts. Scripts add drawings and live changes.

mod cluster;
mod form;
mod frame;
mod gate;
mod live;
mod markup;
mod page;
mod site;
#[cfg(test)]
mod tests;
pub(crate) mod token;

#[cfg(all(feature = "ring", feature = "http"))]
pub(crate) use cluster::METRICS_TYPE;
pub use cluster::{ClusterPage, ClusterSource, OwnFigure, StateLists};
pub use form::Fields;
pub(crate) use markup::html;
pub use markup::{Html, ToHtml};
pub use page::{Asset, Page, PageReply, PageRequest, PageView, Sky};
pub use site::{PageServer, Site};
pub use token::{TOKEN_FILE, page_token};
