//! The DevTools protocol on a pipe: JSON messages, each followed by a zero byte.

use super::PATIENCE;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Most errors that are stored for one tab.
const ERRORS_MAX: usize = 1000;

/// The pipe to one Chromium, shared by its tabs. One command runs at a time.
#[derive(Clone)]
pub(super) struct Connection(Arc<Mutex<Pipe>>);

struct Pipe {
    stream: BufReader<UnixStream>,
    last_id: u64,
    /// Reported errors by the DevTools session of their tab.
    errors: BTreeMap<String, Vec<String>>,
}

impl Connection {
    pub(super) fn new(stream: UnixStream) -> Self {
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket accepts a timeout");
        Connection(Arc::new(Mutex::new(Pipe { stream: BufReader::new(stream), last_id: 0, errors: BTreeMap::new() })))
    }

    /// Runs a command in a tab, or in the browser itself if `session` is `None`.
    pub(super) fn call(&self, session: Option<&str>, method: &str, parameters: Value) -> Result<Value, String> {
        let mut command = json!({ "method": method, "params": parameters });
        if let Some(session) = session {
            command["sessionId"] = session.into();
        }
        let mut answer = self.pipe().exchange(command).map_err(|error| format!("no answer to {method}: {error}"))?;
        match answer.get("error") {
            Some(error) => Err(format!("{method} failed: {error}")),
            None => Ok(answer["result"].take()),
        }
    }

    pub(super) fn take_errors(&self, session: &str) -> Vec<String> {
        self.pipe().errors.remove(session).unwrap_or_default()
    }

    fn pipe(&self) -> MutexGuard<'_, Pipe> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Pipe {
    fn exchange(&mut self, mut command: Value) -> io::Result<Value> {
        self.last_id += 1;
        command["id"] = self.last_id.into();
        self.stream.get_mut().write_all(format!("{command}\0").as_bytes())?;
        loop {
            let mut bytes = Vec::new();
            self.stream.read_until(0, &mut bytes)?;
            bytes.pop().ok_or(io::ErrorKind::UnexpectedEof)?;
            let message: Value = serde_json::from_slice(&bytes)?;
            if message["id"] == self.last_id {
                return Ok(message);
            }
            if let (Some(session), Some(error)) = (message["sessionId"].as_str(), reported_error(&message)) {
                let errors = self.errors.entry(session.to_owned()).or_default();
                errors.push(error);
                errors.truncate(ERRORS_MAX);
            }
        }
    }
}

/// Returns the text of an event that the console shows as an error.
fn reported_error(event: &Value) -> Option<String> {
    let details = &event["params"];
    match event["method"].as_str()? {
        "Runtime.exceptionThrown" => Some(exception(&details["exceptionDetails"])),
        "Runtime.consoleAPICalled" if details["type"] == "error" || details["type"] == "assert" => {
            Some(format!("console.error: {}", details["args"]))
        }
        // Failed requests and violations of the content security policy arrive here.
        "Log.entryAdded" if details["entry"]["level"] == "error" => {
            Some(format!("{} ({})", details["entry"]["text"].as_str()?, details["entry"]["url"]))
        }
        _ => None,
    }
}

/// Describes a JavaScript exception.
pub(super) fn exception(details: &Value) -> String {
    details["exception"]["description"].as_str().map_or_else(|| details.to_string(), str::to_owned)
}
