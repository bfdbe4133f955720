//! What the web servers of the node and of all services share. This layer imports no service.
//!
//! | folder | what |
//! |---|---|
//! | `server` | the HTTP server: connections, limits and access checks |
//! | `pages` | the frame and the login of all web pages, and the page of a node |
//! | `tls` | certificates and handshakes, for servers and for their clients |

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
