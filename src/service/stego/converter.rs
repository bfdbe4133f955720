//! Converts HEIC and AVIF files with libheif's program `heif-convert`. In picture sharing, only the owner needs that
//! program, because the viewers get a JPEG or PNG file.

use super::image_file::FileFault;
use super::image_file::converted::fit_metadata;
use super::image_file::heif::Heif;
use crate::runtime::transport::private;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

const PROGRAM: &str = "heif-convert";
const TIME_MAX: Duration = Duration::from_secs(300);
const RESULT_BYTES_MAX: u64 = 64 << 20;
const MESSAGE_CHARACTERS_MAX: usize = 200;
const JPEG_QUALITY: &str = "92";

/// A format that needs a converter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ForeignFormat {
    Heic,
    Avif,
}

impl ForeignFormat {
    /// Recognises HEIC and AVIF by the brands in their first box.
    pub(crate) fn of(file: &[u8]) -> Option<Self> {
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
        }
    }
}

/// Runs one conversion at a time, so that their memory does not add up.
#[derive(Debug)]
pub(crate) struct Converter {
    /// Holds the files of the running conversion.
    dir: Mutex<PathBuf>,
}

impl Converter {
    pub(crate) fn new(dir: PathBuf) -> Self {
        let _ = fs::remove_dir_all(&dir); // a crash may have left a picture there
        Converter { dir: Mutex::new(dir) }
    }

    /// Returns whether the program is on the `PATH`.
    #[cfg(feature = "cli")]
    pub(crate) fn is_installed() -> bool {
        std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(|dir| dir.join(PROGRAM).is_file())
    }

    /// Returns the primary image as an upright JPEG file, or as a PNG file if it has transparency.
    pub(crate) fn convert(&self, file: &[u8], format: ForeignFormat) -> Result<Vec<u8>, String> {
        let (heif, explain) = (Heif::read(file), |fault: FileFault| fault.to_string());
        let alone = heif.as_ref().map(Heif::primary_alone).transpose().map_err(explain)?;
        let dir = self.dir.lock().unwrap_or_else(PoisonError::into_inner);
        let converted = convert_in(&dir, alone.as_deref().unwrap_or(file), format);
        let _ = fs::remove_dir_all(&*dir); // the next start tries again
        fit_metadata(&converted?, heif.and_then(|heif| heif.colour_codes()))
            .map_err(|_| format!("the converter wrote an incomplete picture: check the free space for {:?}", *dir))
    }
}

fn convert_in(dir: &Path, file: &[u8], format: ForeignFormat) -> Result<Vec<u8>, String> {
    let heif = Heif::read(file);
    let has_alpha = heif.as_ref().is_some_and(Heif::has_alpha);
    let (input, extension) = (format!("in.{}", format.extension()), if has_alpha { "png" } else { "jpg" });
    let stored = private::create_dir_all(dir).and_then(|()| fs::write(dir.join(&input), file));
    stored.map_err(|error| format!("cannot write to {dir:?} for the conversion: {error}"))?;
    let failure = match run(&input, &format!("out.{extension}"), dir).and_then(|()| read_result(dir, extension)) {
        Ok(png) if has_alpha && !has_alpha_channel(&png) => "drops the transparency, so erased parts would show".into(),
        Ok(converted) => return Ok(converted),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(format!(
                "{} needs {PROGRAM} (package libheif-examples). Install it, or export the picture as JPEG or PNG",
                format.extension().to_uppercase()
            ));
        }
        Err(error) => format!("failed: {error}"),
    };
    Err(match heif.is_some_and(|heif| heif.is_animated()) {
        true => {
            format!("this is an animation, and `{PROGRAM}` {failure}. Export it as GIF or WebP, or one frame as JPEG")
        }
        false => format!("`{PROGRAM}` {failure}. Try a newer version, or export the picture as JPEG or PNG"),
    })
}

fn read_result(dir: &Path, extension: &str) -> io::Result<Vec<u8>> {
    let result = dir.join(format!("out.{extension}"));
    match result.metadata().map(|it| it.len()) {
        Ok(..=RESULT_BYTES_MAX) => fs::read(&result),
        Ok(_) => Err(io::Error::other(format!("its result has more than {} MiB", RESULT_BYTES_MAX >> 20))),
        Err(_) if dir.join(format!("out-1.{extension}")).exists() => {
            Err(io::Error::other("it wrote several images, and it is unknown which one is the picture"))
        }
        Err(_) => Err(io::Error::other("it wrote no picture")),
    }
}

fn has_alpha_channel(png: &[u8]) -> bool {
    const COLOUR_TYPE_AT: usize = 25;
    matches!(png.get(COLOUR_TYPE_AT), Some(4 | 6))
}

fn run(input: &str, output: &str, dir: &Path) -> io::Result<()> {
    let errors = dir.join("errors");
    let mut converter = Command::new(PROGRAM);
    converter.args(["-q", JPEG_QUALITY, input, output]).current_dir(dir);
    let child = converter.stdin(Stdio::null()).stdout(Stdio::null()).stderr(fs::File::create(&errors)?).spawn()?;
    if succeeds(child)? {
        return Ok(());
    }
    let errors = String::from_utf8_lossy(&fs::read(errors)?).into_owned();
    // The message may quote bytes of the untrusted file, so shorten it and replace unprintable characters.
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
        assert_eq!((format("isom\0\0\0\0isommp42"), format("")), (None, None));
    }
}
