//! A minimal HTTP client, open event streams, and the bare server of the baselines.

use super::{PATIENCE, wait_for};
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Error, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::thread::{JoinHandle, spawn};

/// Sends requests to one server, each on a new connection.
pub(super) struct PageClient {
    address: String,
    token: String,
}

impl PageClient {
    pub(super) fn new(address: &str, token_file: &Path) -> io::Result<Self> {
        Ok(PageClient { address: address.into(), token: std::fs::read_to_string(token_file)?.trim().into() })
    }

    /// Reads the address and the token file from the greeting of a measured node.
    pub(super) fn of_node(greeting: &str) -> io::Result<Self> {
        let (address, file) = greeting.split_once(' ').ok_or_else(|| Error::other("the node serves no page"))?;
        Self::new(address, file.as_ref())
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}/", self.address)
    }

    fn send(&self, method: &str, path: &str, form: &str) -> io::Result<TcpStream> {
        let PageClient { address, token } = self;
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\nConnection: close\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
            form.len()
        );
        stream.write_all(request.as_bytes())?;
        Ok(stream)
    }

    /// Returns the whole response with its headers. A refusal is an error.
    pub(super) fn response(&self, method: &str, path: &str, form: &str) -> io::Result<String> {
        let response = io::read_to_string(self.send(method, path, form)?)?;
        match response.split(' ').nth(1) {
            Some("200" | "203" | "303") => Ok(response),
            _ => Err(Error::other(format!("{method} {path}: {response}"))),
        }
    }

    pub(super) fn body(&self, method: &str, path: &str) -> io::Result<String> {
        Ok(self.response(method, path, "")?.split_once("\r\n\r\n").unwrap_or_default().1.trim().into())
    }
}

/// Event streams, each with a thread that reads all events.
pub(super) struct Watchers(Vec<(TcpStream, JoinHandle<io::Result<u64>>)>);

impl Watchers {
    /// Runs `work` while `count` streams are open, spread over `pages`. Fails if a stream ends early.
    pub(super) fn during<T>(pages: &[PageClient], count: usize, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let mut watchers = Watchers(Vec::new());
        for page in pages.iter().cycle().take(count) {
            // Streams that were just closed may still count towards the node's limit.
            let (stream, mut events) = wait_for("the first event of a stream", || {
                let stream = page.send("GET", "/events", "")?;
                let mut events = BufReader::new(stream.try_clone()?);
                let is_open = events.by_ref().lines().map_while(Result::ok).any(|line| line.starts_with("data:"));
                Ok(is_open.then_some((stream, events)))
            })?;
            watchers.0.push((stream, spawn(move || io::copy(&mut events, &mut io::sink()))));
        }
        let result = work()?;
        let has_ended = watchers.0.iter().any(|(_, reader)| reader.is_finished());
        if has_ended { Err(Error::other("a stream has ended early")) } else { Ok(result) }
    }
}

impl Drop for Watchers {
    fn drop(&mut self) {
        for (stream, reader) in self.0.drain(..) {
            _ = stream.shutdown(Shutdown::Both);
            _ = reader.join();
        }
    }
}

/// Serves stored responses by path until the process ends. All other paths get an empty response.
pub(super) fn bare_server(responses: BTreeMap<String, String>) -> io::Result<PageClient> {
    let (listener, responses) = (TcpListener::bind("127.0.0.1:0")?, Arc::new(responses));
    let address = listener.local_addr()?.to_string();
    spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let responses = responses.clone();
            // A browser opens spare connections that stay silent.
            spawn(move || answer(stream, &responses));
        }
    });
    Ok(PageClient { address, token: String::new() })
}

fn answer(mut stream: TcpStream, responses: &BTreeMap<String, String>) -> io::Result<()> {
    // On loopback, a small request arrives in one piece.
    let mut request = [0; 4096];
    let length = stream.read(&mut request)?;
    let request = String::from_utf8_lossy(&request[..length]);
    let stored = request.split(' ').nth(1).and_then(|path| responses.get(path));
    stream.write_all(stored.map_or("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n", String::as_str).as_bytes())
}
