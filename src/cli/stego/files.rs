//! Files, folders, patterns and pipes.

use crate::cli::output_file::{OutputFile, Publish, protect_input, publish, write_error};
use crate::cli::terminal::Terminal;
use crate::cli::{CliError, output_file};
use crate::service::stego::converter::Converter;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};

/// Standard input or output.
const PIPE: &str = "-";
/// File extensions that count as images in a folder.
const IMAGES: [&str; 8] = ["png", "jpg", "jpeg", "webp", "bmp", "gif", "tif", "tiff"];
/// Files with these extensions also count as images, unless another image has the same stem: both would get the same
/// output name.
const RARE_IMAGES: [&str; 4] = ["jfif", "jpe", "apng", "dib"];
const CONVERTED_IMAGES: [&str; 4] = ["heic", "heif", "hif", "avif"];
const LEFT_OUT_NAMES_MAX: usize = 10;

/// What a command looks for in a folder.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    Covers,
    Payloads,
}

pub(super) fn is_pipe(path: &Path) -> bool {
    path.as_os_str() == PIPE
}

pub(super) fn shown(path: &Path) -> String {
    if is_pipe(path) { "standard input".into() } else { path.display().to_string() }
}

/// Expands arguments to files. A folder expands to its images, and a pattern (`*` or `?` in the last segment) to its
/// matches. Each expansion is sorted by name.
pub(super) fn expand(arguments: &[PathBuf], wanted: Wanted, terminal: &Terminal) -> Result<Vec<PathBuf>, CliError> {
    let mut found = Vec::new();
    for argument in arguments {
        let name = argument.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        // A named pipe or `<(..)` is no regular file, but can be read once.
        if is_pipe(argument) || argument.exists() && !argument.is_dir() {
            found.push(argument.clone());
        } else if argument.is_dir() {
            found.extend(images_in(argument, wanted, terminal)?);
        } else if name.contains(['*', '?']) {
            let folder = argument.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
            let wanted: Vec<char> = name.chars().collect();
            let matches = listed(folder, &|name| matches(&wanted, &name.chars().collect::<Vec<_>>()))?;
            if matches.is_empty() {
                return Err(CliError::usage(format!("no file matches {}", argument.display())));
            }
            found.extend(matches);
        } else {
            return Err(CliError::failed(format!("{}: there is no such file", argument.display())));
        }
    }
    if found.is_empty() {
        return Err(CliError::usage("the given paths contain no image"));
    }
    if found.iter().filter(|path| is_pipe(path)).count() > 1 {
        return Err(CliError::usage("standard input can be read once"));
    }
    found.iter().for_each(|path| protect_input(path));
    Ok(found)
}

/// Returns the images of a folder, and names its other files in notes.
fn images_in(folder: &Path, wanted: Wanted, terminal: &Terminal) -> Result<Vec<PathBuf>, CliError> {
    let (mut images, others): (Vec<_>, Vec<_>) =
        listed(folder, &|_| true)?.into_iter().partition(|it| has_ending(it, &IMAGES));
    let mut stems: BTreeSet<_> = images.iter().map(|path| path.with_extension("")).collect();
    let (mut left_out, has_converter) = (BTreeMap::<&str, Vec<String>>::new(), Converter::is_installed());
    for path in others {
        let reason = match needs_converter(&path) {
            false if !has_ending(&path, &RARE_IMAGES) => "their endings name no supported format",
            true if wanted == Wanted::Payloads => "no payload survives in HEIC or AVIF",
            true if !has_converter => "HEIC and AVIF need heif-convert",
            _ if !stems.insert(path.with_extension("")) => "another image has the same name",
            _ => {
                images.push(path);
                continue;
            }
        };
        left_out.entry(reason).or_default().push(path.file_name().unwrap_or_default().to_string_lossy().into_owned());
    }
    for (reason, mut names) in left_out {
        let further = names.split_off(names.len().min(LEFT_OUT_NAMES_MAX)).len();
        names.extend((further > 0).then(|| format!("{further} more")));
        let names = crate::base::words::list(&names, "and");
        terminal.note(&format!("{}: files are left out, because {reason}: {names}", folder.display()));
    }
    images.sort();
    Ok(images)
}

pub(super) fn needs_converter(path: &Path) -> bool {
    has_ending(path, &CONVERTED_IMAGES)
}

fn has_ending(path: &Path, endings: &[&str]) -> bool {
    path.extension().is_some_and(|it| endings.iter().any(|end| it.eq_ignore_ascii_case(end)))
}

fn listed(folder: &Path, wanted: &dyn Fn(&str) -> bool) -> Result<Vec<PathBuf>, CliError> {
    let fault = |error: io::Error| CliError::failed(format!("{}: {error}", folder.display()));
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).map_err(fault)? {
        let entry = entry.map_err(fault)?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if !name.starts_with('.') && wanted(&name) && entry.path().is_file() {
            found.push(entry.path());
        }
    }
    found.sort();
    Ok(found)
}

fn matches(pattern: &[char], name: &[char]) -> bool {
    match pattern {
        [] => name.is_empty(),
        ['*', rest @ ..] => (0..=name.len()).any(|skip| matches(rest, &name[skip..])),
        [first, rest @ ..] => {
            name.split_first().is_some_and(|(c, behind)| (*first == '?' || first == c) && matches(rest, behind))
        }
    }
}

/// Reads a whole file, or standard input. Fails if standard input is a terminal.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, CliError> {
    if !is_pipe(path) {
        return fs::read(path).map_err(|error| CliError::failed(format!("{}: {error}", path.display())));
    }
    if io::stdin().is_terminal() {
        return Err(CliError::usage("standard input is a terminal: name a file, or pipe one in"));
    }
    let mut bytes = Vec::new();
    let read = io::stdin().lock().read_to_end(&mut bytes);
    read.map_err(|error| CliError::failed(format!("standard input: {error}")))?;
    Ok(bytes)
}

/// Returns whether the result goes to standard output. Without `out`, binary output to a terminal is an error.
pub(super) fn to_stdout(out: Option<&PathBuf>, is_text: bool) -> Result<bool, CliError> {
    match out {
        Some(path) => Ok(is_pipe(path)),
        None if is_text || !io::stdout().is_terminal() => Ok(true),
        None => Err(CliError::usage("the result is binary and standard output is a terminal: add --out FILE")),
    }
}

/// Writes to a path that the user has typed. A regular file is replaced atomically.
pub(super) fn write(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    write_with(publish, path, bytes)
}

/// Writes to a path that has passed [`check_free`].
pub(super) fn write_new(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    write_with(output_file::publish_new, path, bytes)
}

pub(super) fn write_with<T>(publish: Publish<T>, path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    let partial = |path: &Path| path.with_file_name(format!(".nodewright-{}.partial", std::process::id()));
    let written = OutputFile::create(path, partial)
        .and_then(|mut out| out.write_all(bytes).and_then(|()| out.finish_with(publish)));
    written.map(drop).map_err(|error| write_error(path, &error))
}

/// Fails if a path that the user has not typed holds anything but `bytes`. Equal bytes make a command safe to repeat.
pub(super) fn check_free(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    let Ok(there) = fs::symlink_metadata(path) else { return Ok(()) };
    if there.is_file() && there.len() == bytes.len() as u64 && fs::read(path).is_ok_and(|it| it == bytes) {
        return Ok(());
    }
    let advice = "name another folder, or add --force to replace it";
    Err(CliError::failed(format!("{} exists, and was not replaced: {advice}", path.display())))
}

/// Returns `path`, or a free name such as `a.2.png` beside it.
#[cfg(feature = "stego_service")]
pub(super) fn free_name(path: &Path) -> PathBuf {
    let ending = path.extension().unwrap_or_default();
    let others = (2_u64..).map(|number| path.with_extension(number.to_string()).with_added_extension(ending));
    [path.into()].into_iter().chain(others).find(|it: &PathBuf| fs::symlink_metadata(it).is_err()).unwrap_or_default()
}

/// Returns whether `path` is a folder, or is written like one.
pub(super) fn is_folder(path: &Path) -> bool {
    path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/")
}

/// Returns whether the arguments may stand for several images, so that their result is a folder.
pub(super) fn may_be_several(arguments: &[PathBuf], images: &[PathBuf]) -> bool {
    images.len() > 1 || arguments != images
}

/// Creates a folder if it does not exist.
pub(super) fn folder(path: &Path) -> Result<(), CliError> {
    fs::create_dir_all(path).map_err(|error| CliError::failed(format!("{}: {error}", path.display())))
}

/// Returns the output path in `folder` for each input: the same name with the extension `ending`. Fails if two inputs
/// would get the same path.
pub(super) fn places(inputs: &[PathBuf], folder: &Path, ending: &str) -> Result<Vec<PathBuf>, CliError> {
    let mut places: Vec<PathBuf> = Vec::new();
    for input in inputs {
        let stem = if is_pipe(input) { "stdin".into() } else { input.file_stem().unwrap_or_default().to_os_string() };
        let place = folder.join(stem).with_added_extension(ending);
        if places.contains(&place) {
            let why = format!("two results would be called {}: use two runs, with different folders", place.display());
            return Err(CliError::usage(why));
        }
        places.push(place);
    }
    Ok(places)
}

/// Fills bytes with the system's randomness.
pub(super) fn random() -> Result<impl FnMut(&mut [u8]), CliError> {
    let fault = |error: io::Error| CliError::failed(format!("the operating system gives no random bytes: {error}"));
    let mut source = File::open("/dev/urandom").map_err(fault)?;
    let mut first = [0; 1];
    source.read_exact(&mut first).map_err(fault)?;
    Ok(move |bytes: &mut [u8]| {
        // The first read succeeded, and `/dev/urandom` never ends.
        source.read_exact(bytes).expect("random bytes of the operating system");
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_names() {
        let fits = |pattern: &str, name: &str| {
            matches(&pattern.chars().collect::<Vec<_>>(), &name.chars().collect::<Vec<_>>())
        };
        assert!(fits("*.png", "a.b.png") && fits("a?c*", "abc") && fits("*", ""));
        assert!(!fits("*.png", "a.pn") && !fits("a?c", "ac") && !fits("", "a"));
    }

    #[test]
    fn two_results_of_one_name_are_refused() {
        let inputs = ["in/a.png", "b.png", "a.jpg"].map(PathBuf::from);
        assert!(places(&inputs, Path::new("out"), "png").is_err());
        assert_eq!(places(&inputs[..2], Path::new("out"), "png").expect("differ")[0], Path::new("out/a.png"));
    }
}
