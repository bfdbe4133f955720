//! `nodewright stego extract`.

use super::{EachImage, FormatArg, LimitArgs, files, for_each, not_found, refused, session};
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::service::stego::{Error, ExtractOptions, Extracted, Format, PARTS_MISSING, Payload, extract, extract_over};
use serde_json::json;
use std::path::{Path, PathBuf};

/// Extract hidden payloads from one or more images
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright stego extract hidden.png
  nodewright stego extract hidden.png --password-file pw --out plans.pdf
  cat hidden.png | nodewright stego extract - --format raw --text
  nodewright stego extract 'hidden/*.png' --over --out found/")]
pub(super) struct Args {
    /// Images, folders or patterns; `-` for standard input
    #[arg(required = true)]
    images: Vec<PathBuf>,
    /// Output file, `-` for standard output (the default), or a folder; in a folder, a hidden file keeps its name
    #[arg(long)]
    out: Option<PathBuf>,
    /// Replace files in the output folder
    #[arg(long)]
    force: bool,
    /// Fail unless the payload is UTF-8 text
    #[arg(long)]
    text: bool,
    /// Payload format; default: sealed with a password, otherwise boxed
    #[arg(long)]
    format: Option<FormatArg>,
    /// File with the password; one trailing line break is ignored
    #[arg(long)]
    password_file: Option<PathBuf>,
    /// Extract one payload that is split across all images
    #[arg(long)]
    over: bool,
    /// Print one JSON object per image
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    limits: LimitArgs,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let images = files::expand(&args.images, files::Wanted::Payloads, terminal)?;
    let reading = ExtractOptions { format: args.format.map(Format::from), limits: args.limits.limits() };
    if args.password_file.iter().chain(&images).filter(|path| files::is_pipe(path)).count() > 1 {
        return Err(CliError::usage("standard input can be read once: name a file for the others"));
    }
    let mut session = session(args.password_file.as_ref())?;
    let explained = |error: &Error, image: &[u8]| {
        if args.password_file.is_some() { refused(error) } else { not_found(error, image) }
    };
    if args.over {
        let whole = images.iter().map(|image| files::read(image)).collect::<Result<Vec<_>, _>>()?;
        let whole: Vec<&[u8]> = whole.iter().map(Vec::as_slice).collect();
        let found = extract_over(&whole, &reading, session.as_mut()).map_err(|error| explained(&error, whole[0]))?;
        let summary = finish(args, &images[0], found, None)?;
        summary.lines().for_each(|line| terminal.line(line));
        return Ok(());
    }
    let mut places = match &args.out {
        Some(out) if images.len() > 1 && files::is_pipe(out) => {
            return Err(CliError::usage("several payloads cannot go to standard output: use --out FOLDER, or --json"));
        }
        Some(folder) if images.len() > 1 => {
            let places = files::places(&images, folder, "txt")?;
            files::folder(folder)?;
            places.into_iter()
        }
        None if images.len() > 1 && !args.json => {
            return Err(CliError::usage("several images need --out FOLDER, or --json, or --over for one payload"));
        }
        _ => Vec::new().into_iter(),
    };
    let effect = if args.out.is_some() { EachImage::WritesFiles } else { EachImage::OnlyPrints };
    for_each(&images, args.json, effect, terminal, &mut |image| {
        let (place, file) = (places.next(), files::read(image)?);
        let found = extract(&file, &reading, session.as_mut()).map_err(|error| match error {
            Error::Options(PARTS_MISSING) => {
                CliError { message: format!("{PARTS_MISSING}, with --over"), ..refused(&error) }
            }
            _ => explained(&error, &file),
        })?;
        finish(args, image, found, place)
    })
}

/// Writes the payload, and returns the summary. `place` is its output path if several images are processed.
fn finish(args: &Args, image: &Path, found: Extracted, place: Option<PathBuf>) -> Result<String, CliError> {
    let Extracted { payload, format, rows_read } = found;
    let name = payload.safe_name();
    let payload =
        if args.text { Payload::Text(payload.into_text().map_err(|error| refused(&error))?) } else { payload };
    let is_text = std::str::from_utf8(payload.bytes()).is_ok_and(|text| !text.contains('\0'));
    let place = match (&args.out, place) {
        (Some(folder), Some(place)) => {
            let stem = place.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            Some(match &name {
                Some(name) => folder.join(format!("{stem}-{name}")),
                None if is_text => place,
                None => place.with_extension("bin"),
            })
        }
        (Some(folder), None) if files::is_folder(folder) => {
            files::folder(folder)?;
            Some(
                folder.join(name.clone().unwrap_or_else(|| if is_text { "payload.txt" } else { "payload.bin" }.into())),
            )
        }
        (out, _) => out.clone(),
    };
    let bytes = payload.bytes().len();
    match place.as_ref().filter(|place| !files::is_pipe(place)) {
        // The user has not typed this path, and its name may come from the payload's sender. So replace no file.
        Some(place) if !args.force && args.out.as_ref() != Some(place) => {
            files::check_free(place, payload.bytes())?;
            files::write_new(place, payload.bytes())?;
        }
        Some(place) => files::write(place, payload.bytes())?,
        None if args.json => {}
        None => {
            files::to_stdout(place.as_ref(), is_text)?;
            return files::write(Path::new("-"), payload.bytes()).map(|()| String::new());
        }
    }
    let out = place.filter(|place| !files::is_pipe(place)).map(|place| place.display().to_string());
    if args.json {
        let mut object = json!({
            "image": files::shown(image), "status": "done", "format": format, "bytes": bytes,
            "rows_read": rows_read, "name": name, "out": out,
        });
        if out.is_none() {
            match std::str::from_utf8(payload.bytes()) {
                Ok(text) => object["text"] = text.into(),
                Err(_) => object["base64"] = data_encoding::BASE64.encode(payload.bytes()).into(),
            }
        }
        return Ok(object.to_string());
    }
    Ok(out.map(|out| format!("{out}: {bytes} bytes")).unwrap_or_default())
}
