//! Reads covers. An installed program converts the formats that the library cannot read.

use super::{files, refused};
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::service::stego::Error;
use crate::service::stego::converter::{Converter, ForeignFormat};
use crate::service::stego::image_file::heif::Heif;
use crate::service::stego::image_file::{jpeg, note_on_file};
use std::path::{Path, PathBuf};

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
    let bytes = Converter::new(dir).convert(&file, format).map_err(CliError::usage)?;
    let converted: &str = match bytes.starts_with(jpeg::START_MARK) {
        true => "an installed program has converted it to JPEG, which blurs sharp edges: a PNG of it would keep them",
        false => "an installed program has converted it",
    };
    let notes = [converted].into_iter().chain(note_on_file(&file)).collect();
    Ok(CoverFile { bytes, notes })
}

/// Reads the `covers` that `arguments` stand for. A folder's HEIC or AVIF file that cannot be converted is left out with
/// a note, as it is without a converter. At least one cover remains.
pub(super) fn read_all(
    arguments: &[PathBuf],
    covers: Vec<PathBuf>,
    first_frame: bool,
    terminal: &Terminal,
) -> Result<Vec<(PathBuf, CoverFile)>, CliError> {
    let mut usable = Vec::new();
    for cover in covers {
        let is_from_folder = !arguments.contains(&cover) && arguments.iter().any(|it| cover.parent() == Some(it));
        let is_optional = is_from_folder && files::needs_converter(&cover);
        match read_named(&cover, first_frame) {
            Err(error) if is_optional => terminal.note(&format!("left out: {}", error.message)),
            Ok(file) if is_optional && image::guess_format(&file.bytes).is_err() => {
                terminal.note(&format!("left out: {}: this is no image", files::shown(&cover)));
            }
            file => usable.push((cover, file?)),
        }
    }
    match usable.is_empty() {
        true => Err(CliError::usage("no image could be converted (nothing was done): export one as JPEG or PNG")),
        false => Ok(usable),
    }
}

/// Like [`read`], but the error names the file.
pub(super) fn read_named(path: &Path, first_frame: bool) -> Result<CoverFile, CliError> {
    let name = files::shown(path);
    read(path, first_frame).map_err(|error| match error.message.contains(&name) {
        true => error,
        false => CliError { message: format!("{name}: {}", error.message), ..error },
    })
}
