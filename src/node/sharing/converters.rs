//! Converts HEIC, AVIF and rare kinds of TIFF with an installed program. Only the owner needs that program, because the
//! viewers get a JPEG or PNG file.

use crate::service::sharing::records::PICTURE_BYTES_MAX;
use crate::transport::private;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

const TIME_MAX: Duration = Duration::from_secs(300);
const JPEG_QUALITY: &str = "92";
/// The names of an alpha channel in HEIC and in AVIF.
const ALPHA_MARKS: [&[u8]; 2] = [b"urn:mpeg:hevc:2015:auxid:1", b"auxiliary:alpha"];

/// A format that needs a converter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ForeignFormat {
    Heic,
    Avif,
    /// BigTIFF, or a TIFF file that the built-in decoder has refused.
    Tiff,
}

impl ForeignFormat {
    /// Recognises BigTIFF by its header, and HEIC and AVIF by the brands in their first box.
    pub(super) fn of(file: &[u8]) -> Option<Self> {
        if file.starts_with(b"II+\0") || file.starts_with(b"MM\0+") {
            return Some(ForeignFormat::Tiff);
        }
        let length = u32::from_be_bytes(*file.first_chunk()?) as usize;
        let brands = file.get(4..length)?.strip_prefix(b"ftyp")?;
        let has = |names: &[&[u8]]| brands.chunks(4).any(|brand| names.contains(&brand));
        let heic = has(&[b"heic", b"heix", b"heim", b"heis", b"hevc", b"mif1"]).then_some(ForeignFormat::Heic);
        has(&[b"avif", b"avis"]).then_some(ForeignFormat::Avif).or(heic)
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
        let magick =
            ["magick", "convert"].map(|name| format!("{name} {limits} {input} -auto-orient {quality} {output}"));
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
pub(super) struct Converters {
    /// Holds the files of the running conversion.
    dir: Mutex<PathBuf>,
}

impl Converters {
    pub(super) fn new(dir: PathBuf) -> Self {
        let _ = fs::remove_dir_all(&dir); // a crash may have left a picture there
        Converters { dir: Mutex::new(dir) }
    }

    /// Returns an upright JPEG file, or a PNG file for TIFF and for transparency.
    pub(super) fn convert(&self, file: &[u8], format: ForeignFormat) -> Result<Vec<u8>, String> {
        let dir = self.dir.lock().unwrap_or_else(PoisonError::into_inner);
        let converted = convert_in(&dir, file, format);
        let _ = fs::remove_dir_all(&*dir); // the next start tries again
        converted
    }
}

fn convert_in(dir: &Path, file: &[u8], format: ForeignFormat) -> Result<Vec<u8>, String> {
    let head = &file[..file.len().min(1 << 16)];
    let has_alpha = ALPHA_MARKS.iter().any(|mark| head.windows(mark.len()).any(|window| window == *mark));
    let extension = if has_alpha || format == ForeignFormat::Tiff { "png" } else { "jpg" };
    let (input, output) = (format!("in.{}", format.extension()), format!("out.{extension}"));
    let stored = private::create_dir_all(dir).and_then(|()| fs::write(dir.join(&input), file));
    stored.map_err(|error| format!("cannot write to {dir:?} for the conversion: {error}"))?;
    let mut failure = None;
    for command in format.commands(&input, &output) {
        let converted = run(&command, dir).and_then(|()| {
            // For a file with several pictures, libheif numbers its results.
            let result = [dir.join(&output), dir.join(format!("out-1.{extension}"))].into_iter().find(|it| it.exists());
            let result = result.ok_or_else(|| io::Error::other("it wrote no picture"))?;
            match result.metadata()?.len() {
                ..=PICTURE_BYTES_MAX => fs::read(result),
                _ => Err(io::Error::other(format!("its result has more than {} MiB", PICTURE_BYTES_MAX >> 20))),
            }
        });
        match converted {
            Ok(converted) => return Ok(converted),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => _ = failure.get_or_insert(format!(", but `{}` failed: {error}", command[0])),
        }
    }
    let failure = failure.unwrap_or_else(|| ", and none is installed".into());
    Err(format!("{}{failure}. Install one, or export the picture as JPEG or PNG", format.advice()))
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
    Err(io::Error::other(crate::service::sharing::titles::printable(errors.lines().next().unwrap_or("no message"))))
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
