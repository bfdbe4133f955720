//! Web pages for people. One port shows one [`Page`].
//!
//! | file | what |
//! |---|---|
//! | `page` | the interface that a page implements; the document and the assets that all pages share |
//! | `form`, `markup` | decoding of forms; HTML with escaping |
//! | `gate` | access control with the token, cookies and access keys: every request passes it |
//! | `site` | routes, limits and response headers |
//! | `cluster` | the page of a node, with JSON and metrics |
//! | `live` | server-sent events, rendered once for all watchers |
//!
//! Tables come from the server, so a page works without scripts. Scripts add drawings and live changes.

mod cluster;
mod form;
mod gate;
mod live;
mod markup;
mod page;
mod site;
#[cfg(test)]
mod tests;

#[cfg(all(feature = "ring", feature = "http"))]
pub(crate) use cluster::METRICS_TYPE;
pub use cluster::{ClusterPage, ClusterSource, LocalMetric, StateLists};
pub use form::Fields;
pub(crate) use gate::random_text;
pub use gate::{TOKEN_FILE, page_token};
pub(crate) use markup::html;
pub use markup::{Html, ToHtml};
pub use page::{Asset, Page, PageReply, PageRequest, PageView, Tint};
pub use site::{PageServer, Site};
