//! `nodewright stego capacity`, `probe` and `report`: analyse images.

use super::embed::{TRANSPARENT, channels};
use super::{EachImage, FormatArg, LimitArgs, covers, files, for_each, not_found, refused};
use crate::base::lsb::{Bits, Channels};
use crate::base::words::escape;
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::service::stego::{
    self, Cover, Detection, EmbedOptions, Error, Format, ImageLimits, ImageReport, Output, changed_bits,
};
use data_encoding::BASE64;
use serde_json::json;
use std::path::PathBuf;

/// Show how many bytes fit into a cover, before compression
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright stego capacity cover.jpg
  nodewright stego capacity photos/ --format sealed --bits 2 --json")]
pub(super) struct CapacityArgs {
    /// Images, folders or patterns; `-` for standard input
    #[arg(required = true)]
    covers: Vec<PathBuf>,
    /// Payload format
    #[arg(long, value_enum, default_value_t = FormatArg::Boxed)]
    format: FormatArg,
    /// Payload bits per colour sample
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=4))]
    bits: u8,
    /// Colour channels that carry the payload: any letters of `rgb`
    #[arg(long, default_value = "rgb", value_parser = channels)]
    channels: Channels,
    /// Take the first frame of an animation
    #[arg(long)]
    first_frame: bool,
    /// Print one JSON object per image
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    limits: LimitArgs,
}

/// Check the first rows of an image for a payload; cannot detect sealed payloads
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright stego probe hidden.png
  nodewright stego probe photos/ --json")]
pub(super) struct ProbeArgs {
    /// Images, folders or patterns; `-` for standard input
    #[arg(required = true)]
    images: Vec<PathBuf>,
    /// Print one JSON object per image
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    limits: LimitArgs,
}

/// Show how detectable a payload is, optionally compared with the cover
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright stego report hidden.png
  nodewright stego report hidden.png --cover cover.jpg --html report.html")]
pub(super) struct ReportArgs {
    /// Image with the payload; `-` for standard input
    image: PathBuf,
    /// Original cover image
    #[arg(long)]
    cover: Option<PathBuf>,
    /// Write a page with the cover, the result and the changed bits side by side
    #[arg(long, requires = "cover")]
    html: Option<PathBuf>,
    /// Print the result as one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    limits: LimitArgs,
}

pub(super) fn capacity(args: &CapacityArgs, terminal: &Terminal) -> Result<(), CliError> {
    let options = EmbedOptions {
        format: args.format.into(),
        bits: Bits::new(args.bits).unwrap_or_default(),
        channels: args.channels,
        first_frame: args.first_frame,
        limits: args.limits.limits(),
        ..EmbedOptions::default()
    };
    for_each(
        &files::expand(&args.covers, files::Wanted::Covers, terminal)?,
        args.json,
        EachImage::OnlyPrints,
        terminal,
        &mut |cover| {
            let image = covers::read(cover, args.first_frame)?.bytes;
            let bytes = stego::capacity(&image, &options).map_err(|error| refused(&error))?;
            let name = files::shown(cover);
            Ok(match args.json {
                true => json!({ "image": name, "status": "done", "format": options.format, "capacity_bytes": bytes })
                    .to_string(),
                false if stego::is_mostly_transparent(&image, &options) => {
                    format!("{name}: {bytes} bytes; {TRANSPARENT}")
                }
                false => format!("{name}: {bytes} bytes"),
            })
        },
    )
}

pub(super) fn probe(args: &ProbeArgs, terminal: &Terminal) -> Result<(), CliError> {
    for_each(
        &files::expand(&args.images, files::Wanted::Payloads, terminal)?,
        args.json,
        EachImage::OnlyPrints,
        terminal,
        &mut |image| {
            let file = files::read(image)?;
            let found = stego::probe(&file, &args.limits.limits()).map_err(|error| not_found(&error, &file))?;
            let name = files::shown(image);
            if args.json {
                return Ok(json!({ "image": name, "status": "done", "found": found }).to_string());
            }
            let (bytes, (part, of)) = (found.bytes, found.part);
            let what = match found.format {
                Format::Raw => format!("perhaps raw: its first 32 bits are a length that fits, {bytes} bytes"),
                _ => format!(
                    "boxed, {bytes} bytes as stored, {} bits of {}, part {part} of {of}",
                    found.bits, found.channels
                ),
            };
            Ok(format!("{name}: {what}"))
        },
    )
}

pub(super) fn report(args: &ReportArgs, terminal: &Terminal) -> Result<(), CliError> {
    let limits = args.limits.limits();
    let image = files::read(&args.image)?;
    let cover = args.cover.as_ref().map(|cover| covers::read_named(cover, true).map(|file| file.bytes)).transpose()?;
    let report = stego::report(&image, cover.as_deref(), &limits).map_err(|error| refused(&error))?;
    if let (Some(html), Some(cover)) = (&args.html, &cover) {
        let name = files::shown(&args.image);
        let page = report_page(&name, &image, cover, &report, &limits).map_err(|error| refused(&error))?;
        files::write(html, page.as_bytes())?;
    }
    if args.json {
        terminal.json(&report);
        return Ok(());
    }
    terminal.line(&format!("{} x {} pixels, {} samples", report.width, report.height, report.samples));
    if let (Some(changed), Some(percent)) = (report.changed, report.changed_percent) {
        let noise = report.psnr_db.map_or("no difference".into(), |db| format!("PSNR {db:.2} dB"));
        terminal.line(&format!("{changed} samples changed ({percent:.3} %), {noise}"));
    }
    let line = |name: &str, seen: &Detection| {
        let (chi, rs, pairs) = (seen.chi_square, seen.rs * 100.0, seen.sample_pairs * 100.0);
        terminal
            .line(&format!("{name:<6} chi-square p {chi:.3}, replaced by RS {rs:.1} %, by sample pairs {pairs:.1} %"));
    };
    line("image", &report.image);
    if let Some(seen) = &report.cover {
        line("cover", seen);
    }
    if let Some(html) = &args.html {
        terminal.line(&format!("page: {}", html.display()));
    }
    Ok(())
}

const STYLE: &str = "\
:root{color-scheme:light dark}body{font:15px/1.5 system-ui,sans-serif;margin:2rem auto;max-width:110rem;padding:0 1rem}\
main{display:flex;gap:1rem;flex-wrap:wrap}figure{flex:1 1 20rem;min-width:0;margin:0}\
img{width:100%;box-sizing:border-box;image-rendering:pixelated;border:1px solid #8886}figcaption{padding:.3rem 0}\
table{border-collapse:collapse;margin:1rem 0}h1{overflow-wrap:anywhere}td,th{padding:.2rem min(.8rem,1.5vw);text-align:right;border-bottom:1px solid #8884}\
th:first-child,td:first-child{text-align:left}";

/// Renders the report as a self-contained HTML page, with the cover, the result and the changed bits side by side.
fn report_page(
    name: &str,
    image: &[u8],
    cover: &[u8],
    report: &ImageReport,
    limits: &ImageLimits,
) -> Result<String, Error> {
    let cover = Cover::read(cover, limits, true)?.write(Output::Fast)?;
    let result = if image.starts_with(b"\x89PNG") {
        image.to_vec()
    } else {
        Cover::read(image, limits, true)?.write(Output::Fast)?
    };
    let changed = changed_bits(image, &cover, limits)?.write(Output::Fast)?;
    let figure = |caption: &str, png: &[u8]| {
        let data = BASE64.encode(png);
        format!(
            "<figure><img alt=\"{caption}\" src=\"data:image/png;base64,{data}\"><figcaption>{caption}</figcaption></figure>\n"
        )
    };
    let figures =
        [figure("cover", &cover), figure("result", &result), figure("changed samples, each in its colour", &changed)];
    let row = |name: &str, seen: &Detection| {
        let (chi, rs, pairs) = (seen.chi_square, seen.rs * 100.0, seen.sample_pairs * 100.0);
        format!("<tr><td>{name}</td><td>{chi:.3}</td><td>{rs:.1} %</td><td>{pairs:.1} %</td></tr>\n")
    };
    let rows: String =
        report.cover.iter().map(|seen| row("cover", seen)).chain([row("result", &report.image)]).collect();
    let (changed, percent) = (report.changed.unwrap_or(0), report.changed_percent.unwrap_or(0.0));
    let psnr = report.psnr_db.map_or("no difference".into(), |db| format!("PSNR {db:.2} dB"));
    let title = escape(name);
    let (width, height, samples) = (report.width, report.height, report.samples);
    Ok(format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\n\
         <title>{title}</title><style>{STYLE}</style>\n<h1>{title}</h1>\n\
         <p>{width} x {height} pixels; {changed} of {samples} samples changed ({percent:.3} %); {psnr}</p>\n\
         <main>\n{}</main>\n\
         <table><tr><th>what detectors say</th><th>chi-square, p</th><th>replaced, by RS</th><th>by sample pairs</th></tr>\n{rows}</table>\n\
         <p>Estimates, not proofs: a natural image gives small values, a noisy or saturated one any.</p>\n</html>\n",
        figures.concat()
    ))
}
