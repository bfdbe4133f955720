//! Converts HEIC, AVIF and rare kinds of TIFF with an installed program. Only the owner needs that program, because the
//! viewers get a JPEG or PNG file.

use super::image_file::converted::fit_metadata;
use super::image_file::heif::Heif;
use super::image_file::{FileFault, tiff};
use crate::runtime::transport::private;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

const TIME_MAX: Duration = Duration::from_secs(300);
const RESULT_BYTES_MAX: u64 = 64 << 20;
const MESSAGE_CHARACTERS_MAX: usize = 200;
const JPEG_QUALITY: &str = "92";
/// ImageMagick says in this file whether it has read an alpha channel. Its result lacks a channel that is all opaque.
const ALPHA_REPORT: &str = "alpha";

/// A format that needs a converter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ForeignFormat {
    Heic,
    Avif,
    /// BigTIFF, or a TIFF file that the built-in decoder has refused.
    Tiff,
}

impl ForeignFormat {
    /// Recognises BigTIFF by its header, and HEIC and AVIF by the brands in their first box.
    pub(crate) fn of(file: &[u8]) -> Option<Self> {
        if file.starts_with(b"II+\0") || file.starts_with(b"MM\0+") {
            return Some(ForeignFormat::Tiff);
        }
        let length = u32::from_be_bytes(*file.first_chunk()?) as usize;
        let brands = file.get(4..length)?.strip_prefix(b"ftyp")?;
        let has = |names: &[&[u8]]| brands.chunks(4).any(|brand| names.contains(&brand));
        let heic = has(&[b"heic", b"heix", b"heim", b"heis", b"hevc", b"mif1"]).then_some(ForeignFormat::Heic);
        has(&[b"avif", b"avis"]).then_some(ForeignFormat::Avif).or(heic)
    }

    /// Returns whether one of the programs for this format is installed.
    pub(crate) fn has_converter(self) -> bool {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let is_installed = |program: &str| std::env::split_paths(&path).any(|dir| dir.join(program).is_file());
        self.commands("", "").iter().any(|command| is_installed(&command[0]))
    }

    fn extension(self) -> &'static str {
        match self {
            ForeignFormat::Heic => "heic",
            ForeignFormat::Avif => "avif",
            ForeignFormat::Tiff => "tiff",
        }
    }

    /// Returns the commands to try. The input has a fixed name and format, so the file cannot choose another decoder.
    fn commands(self, input: &str, output: &str) -> Vec<Vec<String>> {
        let heif = ["heif-dec", "heif-convert"].map(|program| format!("{program} -q {JPEG_QUALITY} {input} {output}"));
        let limits = "-limit memory 512MiB -limit map 512MiB";
        let (input, quality) = (format!("{}:{input}[0]", self.extension()), format!("-quality {JPEG_QUALITY}"));
        let steps = format!("-auto-orient -format %A -write info:{ALPHA_REPORT}");
        let magick = ["magick", "convert"].map(|name| format!("{name} {limits} {input} {steps} {quality} {output}"));
        let lines = heif.into_iter().filter(|_| self != ForeignFormat::Tiff).chain(magick);
        lines.map(|line| line.split(' ').map(String::from).collect()).collect()
    }

    fn advice(self) -> &'static str {
        match self {
            ForeignFormat::Heic => {
                "HEIC needs heif-convert (package libheif-examples) or ImageMagick (package imagemagick)"
            }
            ForeignFormat::Avif => {
                "AVIF needs heif-convert (package libheif-examples) or ImageMagick (package imagemagick)"
            }
            ForeignFormat::Tiff => "this kind of TIFF needs ImageMagick (package imagemagick)",
        }
    }
}

/// Runs one converter at a time, so that their memory does not add up.
#[derive(Debug)]
pub(crate) struct Converters {
    /// Holds the files of the running conversion.
    dir: Mutex<PathBuf>,
}

impl Converters {
    pub(crate) fn new(dir: PathBuf) -> Self {
        let _ = fs::remove_dir_all(&dir); // a crash may have left a picture there
        Converters { dir: Mutex::new(dir) }
    }

    /// Returns the primary image as an upright JPEG file, or as a PNG file for TIFF and for transparency.
    pub(crate) fn convert(&self, file: &[u8], format: ForeignFormat) -> Result<Vec<u8>, String> {
        let (heif, explain) = (Heif::read(file), |fault: FileFault| fault.to_string());
        tiff::check_first_image(file).map_err(explain)?;
        let alone = heif.as_ref().map(Heif::primary_alone).transpose().map_err(explain)?;
        let dir = self.dir.lock().unwrap_or_else(PoisonError::into_inner);
        let converted = convert_in(&dir, alone.as_deref().unwrap_or(file), format);
        let _ = fs::remove_dir_all(&*dir); // the next start tries again
        fit_metadata(&converted?, heif.and_then(|heif| heif.colour_codes()))
            .map_err(|_| format!("the converter wrote an incomplete picture: check the free space for {:?}", *dir))
    }
}

fn convert_in(dir: &Path, file: &[u8], format: ForeignFormat) -> Result<Vec<u8>, String> {
    let has_alpha = Heif::read(file).is_some_and(|heif| heif.has_alpha());
    let extension = if has_alpha || format == ForeignFormat::Tiff { "png" } else { "jpg" };
    let (input, output) = (format!("in.{}", format.extension()), format!("out.{extension}"));
    let stored = private::create_dir_all(dir).and_then(|()| fs::write(dir.join(&input), file));
    stored.map_err(|error| format!("cannot write to {dir:?} for the conversion: {error}"))?;
    let mut failure = None;
    for command in format.commands(&input, &output) {
        let result = dir.join(&output);
        let _ = fs::remove_file(&result); // a failed converter may have left a part
        let converted = run(&command, dir).and_then(|()| match result.metadata().map(|it| it.len()) {
            Ok(..=RESULT_BYTES_MAX) => fs::read(&result),
            Ok(_) => Err(io::Error::other(format!("its result has more than {} MiB", RESULT_BYTES_MAX >> 20))),
            Err(_) if dir.join(format!("out-1.{extension}")).exists() => {
                Err(io::Error::other("it wrote several images, and it is unknown which one is the picture"))
            }
            Err(_) => Err(io::Error::other("it wrote no picture")),
        });
        match converted {
            Ok(converted) if has_alpha && !has_read_alpha(&converted, dir) => {
                failure.get_or_insert(format!("`{}` drops the transparency, so erased parts would show", command[0]));
            }
            Ok(converted) => return Ok(converted),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => _ = failure.get_or_insert(format!("`{}` failed: {error}", command[0])),
        }
    }
    Err(match failure {
        Some(failure) if Heif::read(file).is_some_and(|heif| heif.is_animated()) => {
            format!("this is an animation, and {failure}. Export it as GIF or WebP, or one frame as JPEG")
        }
        Some(failure) => {
            format!("{failure}. Try a newer heif-convert or ImageMagick, or export the picture as JPEG or PNG")
        }
        None => {
            format!("{}, and none is installed. Install one, or export the picture as JPEG or PNG", format.advice())
        }
    })
}

fn has_read_alpha(png: &[u8], dir: &Path) -> bool {
    const COLOUR_TYPE_AT: usize = 25;
    let report = fs::read_to_string(dir.join(ALPHA_REPORT)).unwrap_or_default();
    matches!(png.get(COLOUR_TYPE_AT), Some(4 | 6)) || matches!(report.trim(), "True" | "Blend")
}

fn run(command: &[String], dir: &Path) -> io::Result<()> {
    let errors = dir.join("errors");
    let mut converter = Command::new(&command[0]);
    converter.args(&command[1..]).current_dir(dir).env("MAGICK_TEMPORARY_PATH", ".");
    let child = converter.stdin(Stdio::null()).stdout(Stdio::null()).stderr(fs::File::create(&errors)?).spawn()?;
    if succeeds(child)? {
        return Ok(());
    }
    let errors = String::from_utf8_lossy(&fs::read(errors)?).into_owned();
    // The message may quote the file.
    let message = errors.lines().next().unwrap_or("no message").trim().trim_end_matches('.').chars();
    let shown =
        message.take(MESSAGE_CHARACTERS_MAX).map(|c| if c.is_ascii_graphic() || c.is_alphabetic() { c } else { ' ' });
    Err(io::Error::other(String::from_iter(shown)))
}

fn succeeds(mut child: Child) -> io::Result<bool> {
    let began = Instant::now();
    while began.elapsed() < TIME_MAX {
        if let Some(status) = child.try_wait()? {
            return Ok(status.success());
        }
        thread::sleep(Duration::from_millis(10));
    }
    child.kill().and_then(|()| child.wait())?;
    Err(io::Error::other(format!("it took more than {} s", TIME_MAX.as_secs())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn photos_are_told_from_videos_by_their_brands() {
        let format = |brands: &str| ForeignFormat::of(format!("\0\0\0\x18ftyp{brands}avif").as_bytes());
        assert_eq!(format("heic\0\0\0\0mif1heic"), Some(ForeignFormat::Heic));
        assert_eq!(format("mif1\0\0\0\0mif1avif"), Some(ForeignFormat::Avif));
        assert_eq!(ForeignFormat::of(b"II+\0\x08\0\0\0"), Some(ForeignFormat::Tiff));
        assert_eq!((format("isom\0\0\0\0isommp42"), format("")), (None, None));
    }
}
