//! `nodewright stego embed`: hides a payload in cover images.

use super::{EachImage, FormatArg, LimitArgs, covers, files, for_each, refused, session};
use crate::base::lsb::{Bits, Channels};
use crate::cli::CliError;
use crate::cli::output_file::check_output;
use crate::cli::terminal::Terminal;
use crate::service::stego::{
    Cover, EmbedOptions, Error, ExtractOptions, Format, Output, PasswordSession, Payload, StegoImage, capacity, embed,
    embed_over, extract_over, is_mostly_transparent,
};
use clap::ValueEnum;
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};

/// Why a large cover may have little room.
pub(super) const TRANSPARENT: &str = "only opaque pixels carry a payload, and most pixels here are partly transparent";
/// Endings of image formats that the command does not write.
const OTHER_ENDINGS: [&str; 9] = ["jpg", "jpeg", "bmp", "gif", "tif", "tiff", "heic", "avif", "jxl"];

/// Hide a payload in one or more cover images
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright stego embed cover.jpg --text 'meet at dawn' --out hidden.png
  nodewright stego embed cover.png --file plans.pdf --password-file pw --out hidden.png
  cat cover.png | nodewright stego embed - --text hello > hidden.png
  nodewright stego embed 'photos/*.jpg' --file plans.pdf --over --out hidden/")]
pub(super) struct Args {
    /// Images, folders or patterns; `-` for standard input
    #[arg(required = true)]
    covers: Vec<PathBuf>,
    /// The payload as text
    #[arg(long, conflicts_with = "file", required_unless_present = "file", allow_hyphen_values = true)]
    text: Option<String>,
    /// The payload as a file; `-` for standard input
    #[arg(long)]
    file: Option<PathBuf>,
    /// Output file, or `-` for standard output; a folder for several covers
    #[arg(long)]
    out: Option<PathBuf>,
    /// Replace files in the output folder
    #[arg(long)]
    force: bool,
    /// Payload format; default: sealed with a password, otherwise boxed
    #[arg(long)]
    format: Option<FormatArg>,
    /// File with the password; one trailing line break is ignored
    #[arg(long)]
    password_file: Option<PathBuf>,
    /// Payload bits per colour sample
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=4))]
    bits: u8,
    /// Colour channels that carry the payload: any letters of `rgb`
    #[arg(long, default_value = "rgb", value_parser = channels)]
    channels: Channels,
    /// Change samples by one instead of replacing bits; harder to detect
    #[arg(long)]
    matching: bool,
    /// Split one payload across all covers; extraction needs all images
    #[arg(long)]
    over: bool,
    /// Image format of the result [default: webp if --out ends in .webp, otherwise fast]
    #[arg(long, value_enum)]
    output: Option<OutputArg>,
    /// Take the first frame of an animation
    #[arg(long)]
    first_frame: bool,
    /// Print one JSON object per image
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    limits: LimitArgs,
}

#[derive(Copy, Clone, PartialEq, Eq, ValueEnum)]
pub(super) enum OutputArg {
    /// PNG, compressed lightly
    Fast,
    /// PNG, compressed harder
    Small,
    /// PNG, not compressed
    Store,
    /// Lossless WebP
    Webp,
}

pub(super) fn channels(text: &str) -> Result<Channels, String> {
    Channels::from_letters(text).ok_or_else(|| "letters of `rgb`, each once".into())
}

impl Args {
    /// Returns the format of the result. It must agree with the name of the result, if the user has typed one.
    fn output(&self, typed: Option<&PathBuf>) -> Result<OutputArg, CliError> {
        let ending = typed.and_then(|it| it.extension()).unwrap_or_default().to_string_lossy().to_ascii_lowercase();
        let why = match (ending.as_str(), self.output) {
            ("webp", None | Some(OutputArg::Webp)) => return Ok(OutputArg::Webp),
            ("webp", Some(_)) | ("png", Some(OutputArg::Webp)) => "--output names another format: leave it out",
            (ending, _) if OTHER_ENDINGS.contains(&ending) => {
                "a result is PNG or lossless WebP, because a lossy format destroys the payload: end the name in .png"
            }
            (_, output) => return Ok(output.unwrap_or(OutputArg::Fast)),
        };
        Err(CliError::usage(format!("--out ends in .{ending}, but {why} (nothing was written)")))
    }

    fn options(&self, output: OutputArg) -> EmbedOptions {
        let sealed = if self.password_file.is_some() { Format::Sealed } else { Format::Boxed };
        EmbedOptions {
            format: self.format.map_or(sealed, Format::from),
            bits: Bits::new(self.bits).unwrap_or_default(),
            channels: self.channels,
            matching: self.matching,
            output: match output {
                OutputArg::Fast => Output::Fast,
                OutputArg::Small => Output::Small,
                OutputArg::Store => Output::Store,
                OutputArg::Webp => Output::Webp,
            },
            first_frame: self.first_frame,
            limits: self.limits.limits(),
        }
    }

    fn payload(&self) -> Result<Payload, CliError> {
        match (&self.text, &self.file) {
            (Some(text), _) => Ok(Payload::Text(text.clone())),
            (None, Some(path)) if files::is_pipe(path) => Ok(Payload::Bytes(files::read(path)?)),
            (None, Some(path)) => {
                let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
                Ok(Payload::File { name, bytes: files::read(path)? })
            }
            (None, None) => Err(CliError::usage("no payload given: use --text TEXT or --file FILE")),
        }
    }
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let covers = files::expand(&args.covers, files::Wanted::Covers, terminal)?;
    let pipes = [args.file.as_ref(), args.password_file.as_ref()].into_iter().flatten().chain(&covers);
    if pipes.filter(|path| files::is_pipe(path)).count() > 1 {
        return Err(CliError::usage("standard input can be read once: name a file for the others"));
    }
    let folder = match &args.out {
        Some(out) if files::is_folder(out) || covers.len() > 1 && !files::is_pipe(out) => Some(out),
        _ if covers.len() > 1 => return Err(CliError::usage("several covers need --out FOLDER")),
        // The covers come from a pattern or a folder with one match. Whether `--out` is a folder must not depend on the
        // number of matches, so a new name without an extension counts as a folder here too.
        Some(out) if files::may_be_several(&args.covers, &covers) && !files::is_pipe(out) => {
            Some(out).filter(|out| out.extension().is_none() && !out.exists())
        }
        _ => None,
    };
    let output = args.output(args.out.as_ref().filter(|_| folder.is_none()))?;
    let places = match folder {
        Some(folder) => files::places(&covers, folder, if output == OutputArg::Webp { "webp" } else { "png" })?,
        None if !files::to_stdout(args.out.as_ref(), false)? => args.out.iter().cloned().collect(),
        None if args.json => {
            return Err(CliError::usage("--json and the image cannot both go to standard output: add --out FILE"));
        }
        None => vec!["-".into()],
    };
    places.iter().try_for_each(|place| check_output(place))?;
    let mut session = session(args.password_file.as_ref())?;
    let (options, payload, mut random) = (args.options(output), args.payload()?, files::random()?);
    let check = |place: &Path, hidden: &StegoImage| match folder {
        Some(folder) if args.force => files::folder(folder),
        Some(folder) => files::folder(folder).and_then(|()| files::check_free(place, &hidden.image)),
        None => Ok(()),
    };
    let keeps_earlier = folder.is_some() && !args.force;
    if !args.over || covers.len() == 1 {
        let mut places = places.iter();
        return for_each(&covers, args.json, EachImage::WritesFiles, terminal, &mut |cover| {
            let (place, file) = (places.next().cloned().unwrap_or_default(), covers::read(cover, args.first_frame)?);
            let hidden = embed(&file.bytes, &payload, &options, session.as_mut(), &mut random);
            let mut hidden = hidden.map_err(|error| explained(&error, &[&file.bytes], &options))?;
            hidden.notes.extend(file.notes);
            if keeps_earlier {
                let (results, places) = (std::slice::from_mut(&mut hidden), std::slice::from_ref(&place));
                keep_earlier_results(results, places, &payload, &options, session.as_mut());
            }
            check(&place, &hidden).and_then(|()| finish(cover, (&place, keeps_earlier), &hidden, args.json, terminal))
        });
    }
    let planned = covers.clone().into_iter().zip(places);
    let (covers, read): (Vec<_>, Vec<_>) =
        covers::read_all(&args.covers, covers, args.first_frame, terminal)?.into_iter().unzip();
    let places = Vec::from_iter(planned.filter(|(cover, _)| covers.contains(cover)).map(|(_, place)| place));
    let images: Vec<&[u8]> = read.iter().map(|file| &file.bytes[..]).collect();
    let mut hidden = embed_over(&images, &payload, &options, session.as_mut(), &mut random).map_err(|error| {
        let mut failure = explained(&error, &images, &options);
        // The library does not say which cover it has refused.
        if matches!(error, Error::TooLarge { needed: 0, .. })
            && let Some(at) = images.iter().position(|image| capacity(image, &options) == Ok(0))
        {
            let name: String = files::shown(&covers[at]);
            return CliError::usage(format!(
                "{name} is too small or too transparent (nothing was written): leave it out"
            ));
        }
        if !matches!(error, Error::TooLarge { .. } | Error::Options(_))
            && let Some(at) = images.iter().position(|image| capacity(image, &options).is_err())
        {
            failure.message = format!("{}: {}", files::shown(&covers[at]), failure.message);
        }
        failure
    })?;
    hidden.iter_mut().zip(read).for_each(|(hidden, file)| hidden.notes.extend(file.notes));
    if keeps_earlier {
        keep_earlier_results(&mut hidden, &places, &payload, &options, session.as_mut());
    }
    // Check all output paths before the first write, because the payload can be extracted only from all parts together.
    places.iter().zip(&hidden).try_for_each(|(place, hidden)| check(place, hidden))?;
    for ((cover, place), hidden) in covers.iter().zip(&places).zip(&hidden) {
        terminal.line(&finish(cover, (place, keeps_earlier), hidden, args.json, terminal)?);
    }
    Ok(())
}

/// Names transparency if it is the reason for a lack of room.
fn explained(error: &Error, covers: &[&[u8]], options: &EmbedOptions) -> CliError {
    match error {
        Error::TooLarge { needed, available } if covers.iter().any(|it| is_mostly_transparent(it, options)) => {
            CliError::usage(format!(
                "the payload takes {needed} bytes and there is room for {available}: {TRANSPARENT}. Nothing was \
                 written: take a cover without transparency"
            ))
        }
        error => refused(error),
    }
}

/// Writes a result image, and returns the summary.
fn finish(
    cover: &Path,
    (place, keeps_earlier): (&Path, bool),
    hidden: &StegoImage,
    json: bool,
    terminal: &Terminal,
) -> Result<String, CliError> {
    let write = if keeps_earlier { files::write_new } else { files::write };
    write(place, &hidden.image)?;
    let (name, out) = (files::shown(cover), place.display().to_string());
    if json {
        let object = json!({
            "image": name, "status": "done", "out": out, "notes": hidden.notes,
            "stored_bytes": hidden.stored_bytes, "capacity_bytes": hidden.capacity, "file_bytes": hidden.image.len(),
        });
        return Ok(object.to_string());
    }
    if files::is_pipe(place) {
        hidden.notes.iter().for_each(|note| terminal.note(&format!("{name}: {note}")));
        return Ok(String::new());
    }
    let notes: String = hidden.notes.iter().map(|note| format!("\n  {name}: {note}")).collect();
    Ok(format!("{out}: {} of {} bytes used{notes}", hidden.stored_bytes, hidden.capacity))
}

/// Keeps the output of an earlier run: puts the files at `places` into `results`, if they show the same pictures and
/// together hold the same payload.
///
/// Sealing and matching draw random numbers, so each run gives other bytes. Without this step, a repeated command would
/// refuse to replace its own results.
fn keep_earlier_results(
    results: &mut [StegoImage],
    places: &[PathBuf],
    payload: &Payload,
    options: &EmbedOptions,
    session: Option<&mut PasswordSession>,
) {
    if options.format != Format::Sealed && !options.matching {
        return;
    }
    let read = |(place, new): (&PathBuf, &StegoImage)| {
        let file = place.is_file().then(|| fs::read(place))?.ok()?;
        looks_the_same(&file, &new.image, options).then_some(file)
    };
    let Some(earlier) = places.iter().zip(&*results).map(read).collect::<Option<Vec<_>>>() else { return };
    let reading = ExtractOptions { format: Some(options.format), limits: options.limits };
    let images: Vec<&[u8]> = earlier.iter().map(Vec::as_slice).collect();
    if extract_over(&images, &reading, session).is_ok_and(|found| found.payload == *payload) {
        for (result, file) in results.iter_mut().zip(earlier) {
            result.image = file;
            result.notes.push("an earlier result has this payload, and stays with its options; --force replaces it");
        }
    }
}

fn looks_the_same(one: &[u8], other: &[u8], options: &EmbedOptions) -> bool {
    let [Ok(one), Ok(other)] = [one, other].map(|file| Cover::read(file, &options.limits, false).map(Cover::into_rgb8))
    else {
        return false;
    };
    // Two runs may have moved a sample in opposite directions.
    let distance_max = 2 * ((1_u8 << options.bits.get()) - 1);
    (one.width, one.height, one.layout) == (other.width, other.height, other.layout)
        && one.pixels.iter().zip(&other.pixels).all(|(one, other)| one.abs_diff(*other) <= distance_max)
}
