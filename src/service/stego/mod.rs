//! Steganography: a *payload* is *embedded* into a *cover* image and *extracted*
//! again. The functions work on bytes and have no access to files, clocks or their own randomness. So the
//! command line, the service and the simulator all use the same code.
//!
//! | format | purpose | visible to a third party |
//! |---|---|---|
//! | [`Format::Raw`] | existing programs: 4-byte length, then the bytes, one bit per colour | the payload |
//! | [`Format::Boxed`] | default: any depth, 1 to 4 bits, chosen channels, checked header, tag | header and payload |
//! | [`Format::Sealed`] | encryption with a password | noise, as in a cover's own low bits |
//!
//! Guarantee: `extract(embed(x)) == x` for every readable cover and every payload that fits, as long as the
//! image's samples are unchanged. An oversized payload is rejected with the needed and the available size, and
//! nothing is written. `boxed` and `sealed` detect all damage unless their 128-bit tag is forged; `raw` has no
//! integrity check. A length read from an image is checked against the image's capacity before memory is allocated.
//!
//! | file | contents |
//! |---|---|
//! | `cover/` | image decoding within limits, and encoding |
//! | `transparency` | removes the colours of erased pixels |
//! | `memory` | one memory budget for all pictures that a server processes |
//! | `source` | the carriers of an image, decoded row by row on demand |
//! | `payload` | payloads, their compression, their parts over several covers |
//! | `raw`, `boxed`, `sealed` | the formats |
//! | `session`, `positions` | keys from a password; the keyed order of positions |
//! | `service/` | the fault-tolerant service: servers that embed payloads for clients |
//! | `report`, `detect` | statistical detectability of a finished image |
//!
//! ```
//! use nodewright::stego;
//! use nodewright::stego::{Cover, EmbedOptions, Payload};
//! # fn main() -> Result<(), stego::Error> {
//! let cover = Cover::rgb8(32, 32, vec![128; 32 * 32 * 3]).write(stego::Output::Fast)?;
//! let hidden = stego::embed(&cover, &Payload::Text("meet at dawn".into()), &EmbedOptions::default(), None, &mut |bytes| bytes.fill(7))?;
//! assert_eq!(stego::extract(&hidden.image, &Default::default(), None)?.payload, Payload::Text("meet at dawn".into()));
//! # Ok(())
//! # }
//! ```
//!
//! Sources: see `lsb` for the embedding method. Argon2id is RFC 9106, and HKDF is RFC 5869.

#[cfg(feature = "stego_service")]
pub mod api;
mod boxed;
pub(crate) mod converter;
mod cover;
mod detect;
mod embed;
mod error;
mod extract;
#[cfg(feature = "lab")]
pub mod fuzzing;
pub(crate) mod image_file;
#[cfg(feature = "stego_service")]
mod memory;
mod payload;
mod positions;
mod raw;
mod report;
mod sealed;
#[cfg(feature = "stego_service")]
pub mod service;
mod session;
mod source;
#[cfg(test)]
mod tests;
mod transparency;

#[cfg(feature = "cli")]
pub(crate) use cover::is_lossy;
pub use cover::{ColourChunks, Cover, ImageLimits, Output};
pub use detect::Detection;
#[cfg(feature = "cli")]
pub(crate) use embed::is_mostly_transparent;
#[cfg(all(feature = "cli", feature = "stego_service"))]
pub(crate) use embed::notes_on_cover;
pub use embed::{EmbedOptions, StegoImage, capacity, embed, embed_over};
pub use error::{Error, ErrorKind};
pub use extract::{ExtractOptions, Extracted, ProbeResult, extract, extract_over, probe};
#[cfg(feature = "stego_service")]
pub use memory::{MemoryBudget, NoMemory, Reservation};
#[cfg(feature = "cli")]
pub(crate) use payload::PARTS_MISSING;
pub use payload::Payload;
pub use report::{ImageReport, changed_bits, report};
pub use session::{Cost, PasswordSession};

/// Fills a buffer with cryptographically secure random bytes; provided by the caller.
pub type RandomSource<'a> = &'a mut dyn FnMut(&mut [u8]);

/// Writes bytes into the low bits of carriers: by replacement or by matching.
type BitWriter<'a> = &'a mut dyn FnMut(&mut [u8], &[u8], crate::base::lsb::Bits);

/// The format of a payload in an image.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// A length and the bytes, as existing programs read and write them.
    Raw,
    /// With a header and a tag.
    #[default]
    Boxed,
    /// Encrypted with a password.
    Sealed,
}
