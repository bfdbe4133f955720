//! The interface between a page and its server, and the document that the server puts around a page's content.

use super::form::Fields;
use super::markup::{Html, html};
use crate::web::server::keys::KeyChecker;
use crate::web::server::probes::Probes;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// Default limit of a request body, in bytes.
pub(super) const FORM_BYTES_MAX: usize = 64 << 10;

/// A web page. The server calls [`Page::view`] and [`Page::answer`] on worker threads, so both may block.
/// Only requests that have passed the gate reach the page.
pub trait Page: Send + Sync {
    /// Returns the page's name in the header.
    fn name(&self) -> &'static str;

    /// Returns the page's own scripts and style sheets. The frame links them after the shared assets.
    fn assets(&self) -> &'static [Asset];

    /// Renders the present state: for `GET /`, and repeatedly while a tab watches.
    fn view(&self) -> PageView;

    /// Answers a request. `None` gives the live view for `GET /`, and the status 404 for other requests.
    fn answer(&self, request: &PageRequest) -> Option<PageReply>;

    /// Returns the time between two live views.
    fn refresh_interval(&self) -> Duration {
        Duration::from_millis(250)
    }

    /// Returns a larger limit for the body of a POST to this path, in bytes. Forms have at most 64 KiB.
    fn upload_bytes_max(&self, _path: &str) -> Option<usize> {
        None
    }

    /// Returns the paths that the page takes if it shares its port with the REST API.
    fn paths(&self) -> &'static [&'static str] {
        &[]
    }

    /// Returns the access keys that may read the page.
    fn keys(&self) -> Option<Arc<KeyChecker>> {
        None
    }

    /// Returns what answers `/livez` and `/readyz` on the page's port.
    fn probes(&self) -> Option<Arc<Probes>> {
        None
    }
}

/// A file below `/assets/`. Assets contain no data, and need no login.
#[derive(Clone, Copy, Debug)]
pub struct Asset {
    /// File name that ends with `.css`, `.js` or `.svg`.
    pub name: &'static str,
    /// Content of the file.
    pub text: &'static str,
}

/// The state that the tint of a page and the icon of its tab show.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Tint {
    /// Plain paper: all is well.
    Well,
    /// Blue: work is in progress, or somebody waits.
    Busy,
    /// Yellow: the page needs a look.
    Look,
    /// Red: something has stopped.
    Down,
    /// Grey: the state is unknown.
    #[default]
    Unknown,
}

impl Tint {
    /// Returns the class in the style sheet.
    pub fn class(self) -> &'static str {
        match self {
            Tint::Well => "well",
            Tint::Busy => "busy",
            Tint::Look => "look",
            Tint::Down => "down",
            Tint::Unknown => "unknown",
        }
    }
}

/// The content of a page at one moment.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct PageView {
    /// Title of the tab.
    pub title: String,
    /// Tint and icon.
    pub tint: Tint,
    /// Text at the right of the header, such as "As seen from alpha".
    pub note: String,
    /// Name of the server in the sentence "... has not answered for 6 s".
    pub source: String,
    /// Content of the element `main`.
    pub main: Html,
    /// Content of the element `footer`.
    pub footer: Html,
}

/// A GET or POST request with its whole body.
#[derive(Clone, Default, Debug)]
pub struct PageRequest {
    /// Whether the method is POST. Only a POST may change something.
    pub is_post: bool,
    /// Path without the query, not decoded.
    pub path: String,
    /// Fields of the query.
    pub query: Fields,
    /// All headers, such as `content-type` and `accept`.
    pub headers: hyper::http::HeaderMap,
    /// Body of a POST. [`Fields::parse`] decodes a form.
    pub body: Bytes,
}

/// The answer to a request. Every answer is sent with `Cache-Control: no-store`.
#[derive(Debug)]
pub enum PageReply {
    /// An HTTP status, a content type and the content.
    Content(u16, &'static str, Bytes),
    /// An HTTP status and a whole page without live changes.
    View(u16, PageView),
    /// Sends the browser to this path (status 303).
    SeeOther(String),
}

impl PageReply {
    /// Returns a JSON answer.
    pub fn json(status: u16, value: &serde_json::Value) -> Self {
        PageReply::Content(status, "application/json", value.to_string().into())
    }

    /// Returns one line of plain text.
    pub fn text(status: u16, line: &str) -> Self {
        PageReply::Content(status, "text/plain; charset=utf-8", format!("{line}\n").into())
    }
}

macro_rules! assets {
    ($($name:literal)*) => { &[$(Asset { name: $name, text: include_str!(concat!("../assets/", $name)) }),*] };
}

const SHARED: &[Asset] = assets!("nw.css" "nw.js" "live.js" "well.svg" "busy.svg" "look.svg" "down.svg" "unknown.svg");

/// The scripts that a document runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scripts {
    None,
    /// The page's scripts, without live changes.
    Static,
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
        view.tint.class(),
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
