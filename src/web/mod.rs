//! The HTTP server, and two of its fronts: the REST API of the document store, and the web [`pages`].
//!
//! | folder | what |
//! |---|---|
//! | `server` | connections, limits and access checks; knows no service |
//! | [`pages`] | web pages for people |
//! | `documents` | the REST API and its client |

#[cfg(feature = "pages")]
pub mod pages;
#[cfg(feature = "pages")]
pub(crate) mod server;
pub mod tls;

#[cfg(feature = "pages")]
pub use server::auth::{BearerToken, TokenError};
#[cfg(feature = "pages")]
pub use server::keys::{KeyChecker, KeySource, KeysFuture};
#[cfg(feature = "pages")]
pub use server::limits::HttpLimits;
#[cfg(feature = "pages")]
pub use server::meter::LoadMeter;
#[cfg(feature = "http")]
pub use server::origins::AllowedOrigins;
#[cfg(feature = "pages")]
pub use server::probes::Probes;
