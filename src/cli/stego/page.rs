//! The report as a self-contained HTML page: cover, result and changed bits side by side.

use crate::base::words::escape;
use crate::service::stego::{Cover, Detection, Error, ImageLimits, ImageReport, Output, changed_bits};
use data_encoding::BASE64;

const STYLE: &str = "\
:root{color-scheme:light dark}body{font:15px/1.5 system-ui,sans-serif;margin:2rem auto;max-width:110rem;padding:0 1rem}\
main{display:flex;gap:1rem;flex-wrap:wrap}figure{flex:1 1 20rem;min-width:0;margin:0}\
img{width:100%;box-sizing:border-box;image-rendering:pixelated;border:1px solid #8886}figcaption{padding:.3rem 0}\
table{border-collapse:collapse;margin:1rem 0}h1{overflow-wrap:anywhere}td,th{padding:.2rem min(.8rem,1.5vw);text-align:right;border-bottom:1px solid #8884}\
th:first-child,td:first-child{text-align:left}";

/// Renders the report as HTML.
pub(super) fn page(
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
