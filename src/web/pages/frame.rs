//! The document around the content of a page, and the shared assets.

use super::markup::{Html, html};
use super::page::{Asset, Page, PageReply, PageView};

macro_rules! assets {
    ($($name:literal)*) => { &[$(Asset { name: $name, text: include_str!(concat!("../assets/", $name)) }),*] };
}

const SHARED: &[Asset] = assets!("nw.css" "nw.js" "live.js" "well.svg" "busy.svg" "look.svg" "down.svg" "unknown.svg");

/// The scripts that a document runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scripts {
    None,
    /// The page's scripts, without live changes.
    Still,
    Live,
}

/// Returns the asset with this file name.
pub(super) fn asset(page: &dyn Page, name: &str) -> Option<PageReply> {
    let asset = SHARED.iter().chain(page.assets()).find(|asset| asset.name == name)?;
    let content_type = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        _ => "image/svg+xml",
    };
    Some(PageReply::Content(200, content_type, asset.text.into()))
}

/// Returns the whole document.
pub(super) fn document(page: &dyn Page, view: &PageView, scripts: Scripts) -> Html {
    let link = |asset: &Asset| match asset.name.rsplit('.').next() {
        Some("css") => html!(r#"<link rel="stylesheet" href="/assets/{}">"#, asset.name),
        Some("js") if scripts != Scripts::None => html!(r#"<script defer src="/assets/{}"></script>"#, asset.name),
        _ => Html::default(),
    };
    html!(
        r##"<!doctype html><html lang="en"><head><meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1"><title>{0} · Nodewright</title>
<link rel="icon" id="icon" href="/assets/{1}.svg">{2}</head>
<body class="{1}" data-source="{3}" data-live="{4}"><a class="skip" href="#main">Skip to the content</a>
<header class="top sky"><a class="home" href="/"><svg viewBox="0 0 17 13" aria-hidden="true">
<path d="M0 1h17M0 12h17M4 1l9 11" stroke="currentColor" stroke-width="2"/></svg>Nodewright</a>
<nav aria-label="Pages"><a href="/" aria-current="page">{5}</a></nav><small id="note">{6}</small></header>
<main id="main" class="page">{7}</main><footer id="footer">{8}</footer></body></html>"##,
        view.title,
        view.sky.class(),
        SHARED.iter().chain(page.assets()).map(link).collect::<Html>(),
        view.source,
        scripts == Scripts::Live,
        page.name(),
        view.note,
        view.main,
        view.footer,
    )
}

/// Returns the view for a browser without a valid cookie.
pub(super) fn login_needed(host: &str) -> PageView {
    let main = html!(
        r#"<section class="verdict sky"><div><h1>This page needs a login.</h1>
<p>Open the address that the program printed at its start. Each address works once. This command prints a new one:</p>
<p><code>nodewright login {} --token-file FILE</code></p>
<p>By default, the file is <code>pages.token</code> in the program’s data directory.</p></div></section>"#,
        host
    );
    PageView { title: "Login".into(), main, ..PageView::default() }
}
