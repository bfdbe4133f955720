//! `nodewright login`: asks a running node or peer for a new login address.

use super::CliError;
use super::serving::folder_access::ServerAccess;
use super::terminal::Terminal;
use super::tls::ClientTlsArgs;
use crate::web::BearerToken;
use crate::web::tls::Endpoint;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: u64 = 16 << 10;

/// Print a new address that opens the web page of a node or a peer
#[derive(clap::Args)]
#[command(after_help = "\
The address works once, within 24 hours. The browser then keeps a cookie for 7 days.

Examples:
  nodewright login --dir data
  nodewright login 127.0.0.1:8080 --token-file data/pages.token

Exit status: 0 ok, 1 refused or unreachable, 2 wrong usage")]
pub(crate) struct Args {
    /// Address of the page, as given to --http; write https://HOST:PORT for TLS
    #[arg(value_name = "HOST:PORT", required_unless_present = "dir")]
    address: Option<String>,
    /// Directory of the running node, which gives the address and the token
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// File with the page's token; in the data directory, that is client.token for documents, else pages.token
    #[arg(long, value_name = "FILE", required_unless_present = "dir")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    tls: ClientTlsArgs,
}

/// Runs the subcommand.
pub(crate) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let page = args.dir.as_deref().map(ServerAccess::of_one_node).transpose()?.and_then(|server| server.page);
    let (url, token_file) = page.map_or((None, None), |page| (Some(page.url), page.token_file));
    let address = args.address.clone().or(url);
    let address = address.ok_or_else(|| CliError::failed("this node has no page: restart it with --http HOST:PORT"))?;
    let token_file = args.token_file.clone().or(token_file);
    let token_file = token_file.ok_or_else(|| CliError::usage("the page's token is in no file: add --token-file"))?;
    terminal.line(&login_url(&Endpoint::new(&address, args.tls.roots()?.as_ref()), &token_file)?);
    Ok(())
}

/// Returns a new login address of the page at `address`.
pub(super) fn login_url(address: &Endpoint, token_file: &Path) -> Result<String, CliError> {
    let token = BearerToken::load(token_file).map_err(CliError::usage)?;
    let answer =
        ask(address, &token).map_err(|error| CliError::failed(format!("{address} does not answer: {error}")))?;
    match answer.split_once("\r\n\r\n") {
        Some((head, url)) if head.split(' ').nth(1) == Some("200") => match url.trim() {
            url if url.contains("/login?code=") && !url.contains(char::is_whitespace) => Ok(url.into()),
            _ => Err(CliError::failed(format!("{address} is another web server: use the address of --http"))),
        },
        Some((_, reason)) => Err(CliError::failed(format!("{address} gives no login: {}", reason.trim()))),
        None => Err(CliError::failed(format!("{address} has no page: use the address that was given to --http"))),
    }
}

/// Sends the request by hand, because the HTTP client needs the document store's feature.
fn ask(address: &Endpoint, token: &BearerToken) -> io::Result<String> {
    let (host, scheme) = (address.address(), if address.is_tls() { "https" } else { "http" });
    let stream = TcpStream::connect(host)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut stream = address.prepare(stream).map_err(io::Error::other)?;
    // The server builds the login address from these headers. A proxy may replace `Host`, and may terminate TLS, so
    // send the host and the scheme as `X-Forwarded` headers too.
    let asked = format!("Host: {host}\r\nX-Forwarded-Host: {host}\r\nX-Forwarded-Proto: {scheme}");
    let headers = format!("{asked}\r\nAuthorization: Bearer {}\r\nContent-Length: 0", token.as_str());
    stream.write_all(format!("POST /login HTTP/1.0\r\n{headers}\r\n\r\n").as_bytes())?;
    stream.flush()?;
    io::read_to_string(stream.take(ANSWER_BYTES_MAX))
}
