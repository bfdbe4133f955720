//! Steganography: hides a *payload* in the lowest bits of a *cover* image, and extracts it again. A sample whose low
//! bits can hold payload is a *carrier*.
//!
//! The functions of this library work on bytes, and use no files, clocks or randomness of their own. So the CLI, the
//! service and the simulator all run the same code.
//!
//! | format | purpose | visible to a third party |
//! |---|---|---|
//! | [`Format::Raw`] | existing programs: 4-byte length, then the bytes, one bit per colour | the payload |
//! | [`Format::Boxed`] | default: any depth, 1 to 4 bits, chosen channels, checked header, tag | header and payload |
//! | [`Format::Sealed`] | encryption with a password | noise, as in a cover's own low bits |
//!
//! **Guarantee.** `extract(embed(x)) == x` for every readable cover and every payload that fits, as long as the
//! image's samples are unchanged. An oversized payload is rejected with the needed and the available size, and
//! nothing is written. `boxed` and `sealed` detect all damage unless their 128-bit tag is forged; `raw` has no
//! integrity check. A length read from an image is checked against the image's capacity before memory is allocated.
//!
//! | file | contents |
//! |---|---|
//! | `embed`, `extract` | the entry points |
//! | `raw`, `boxed`, `sealed` | the formats |
//! | `payload` | payloads, their compression, and their parts in several covers |
//! | `session` | keys from a password |
//! | `source` | the carriers of an image, decoded row by row on demand |
//! | `cover/` | decodes images within limits, and encodes them |
//! | `image_file/` | what decoders do not tell: whether a file is complete, where its pixels end, its orientation |
//! | `converter` | runs `heif-convert` for HEIC and AVIF; the only part of the library that does I/O |
//! | `report` | how detectable the payload of a finished image is |
//! | `service/` | the fault-tolerant service, whose servers embed payloads for clients |
//! | `memory` | one memory budget for all images that a server processes |
//! | `api/` | adds the service to a node; its client |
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
//! Sources: see `base/lsb` for the embedding method. Argon2id is RFC 9106, and HKDF is RFC 5869.

#[cfg(feature = "stego_service")]
pub mod api;
mod boxed;
pub(crate) mod converter;
mod cover;
mod embed;
mod error;
mod extract;
#[cfg(feature = "lab")]
pub mod fuzzing;
pub(crate) mod image_file;
#[cfg(feature = "stego_service")]
mod memory;
mod payload;
mod raw;
mod report;
mod sealed;
#[cfg(feature = "stego_service")]
pub mod service;
mod session;
mod source;
#[cfg(test)]
mod tests;

#[cfg(feature = "cli")]
pub(crate) use cover::is_lossy;
pub use cover::{ColourChunks, Cover, ImageLimits, Output};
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
pub use report::{Detection, ImageReport, changed_bits, report};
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
