//! Reads covers. An installed program converts the formats that the library cannot read.

use super::{files, refused};
use crate::cli::CliError;
use crate::image_file::{heif::Heif, note_on_further_images};
use crate::node::converters::{Converters, ForeignFormat};
use crate::service::stego::Error;
use std::path::Path;

/// A file that the library can read.
pub(super) struct CoverFile {
    pub(super) bytes: Vec<u8>,
    /// Notes for the user about the conversion.
    pub(super) notes: Vec<&'static str>,
}

pub(super) fn read(path: &Path, first_frame: bool) -> Result<CoverFile, CliError> {
    let file = files::read(path)?;
    let Some(format) = ForeignFormat::of(&file) else { return Ok(CoverFile { bytes: file, notes: Vec::new() }) };
    if !first_frame && Heif::read(&file).is_some_and(|heif| heif.is_animated()) {
        return Err(refused(&Error::Animated));
    }
    // Another user must not be able to prepare a folder with this name.
    let mut name = [0; 16];
    files::random()?(&mut name);
    let dir = std::env::temp_dir().join(format!("nodewright-{:x}", u128::from_le_bytes(name)));
    let bytes = Converters::new(dir).convert(&file, format).map_err(CliError::usage)?;
    let notes = ["an installed program has converted it"].into_iter().chain(note_on_further_images(&file)).collect();
    Ok(CoverFile { bytes, notes })
}

/// Like [`read`], for a command that needs all its covers. The error names the file.
pub(super) fn read_named(path: &Path, first_frame: bool) -> Result<CoverFile, CliError> {
    let name = files::shown(path);
    read(path, first_frame).map_err(|error| match error.message.contains(&name) {
        true => error,
        false => CliError { message: format!("{name}: {}", error.message), ..error },
    })
}
