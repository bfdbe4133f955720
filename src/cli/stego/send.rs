//! `nodewright stego send`: a client that sends images by a schedule, verifies the results, and reports statistics.

use super::config::{ClientFile, Schedule};
use super::{covers, files};
use crate::cli::CliError;
use crate::cli::output_file::folder_of;
use crate::cli::serving::folder_access::{read_token, token_in};
use crate::cli::terminal::{Terminal, styled_bar};
use crate::cli::tls::ClientTlsArgs;
use crate::service::stego::api::{StegoClient, TaskError, TaskImage};
use crate::service::stego::service::TaskInput;
use crate::service::stego::{EmbedOptions, Format, notes_on_cover};
use bytes::Bytes;
use flume::{Receiver, RecvTimeoutError};
use indicatif::ProgressBar;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Folder with the images, if neither the command nor the file names one.
const IMAGES: &str = "user-data/uploads";

/// Send images to the servers, then verify and save the results
#[derive(clap::Args)]
#[command(after_help = "\
The file has the format of existing clients: [client] name, server_addresses, image_dir; and one group of [requests]:
  rate_per_second, duration_seconds, request_processing_ms
      Requests are sent at this rate until the duration has passed. After each answer, the sender pauses for
      request_processing_ms; other senders continue, 64 at most.
  total_requests, min_delay_ms, max_delay_ms
      A fixed number of requests, one after another, with a random pause between them.
load_per_request is copied into the report. The images of image_dir are used in turn; the text is hidden in them.

If a server fails, the client asks the others until there is a result. Requests that were sent before the end are
finished, so the command can take longer while no server answers; --give-up-after limits this. Each result is
verified by extraction before it is stored.

Examples:
  nodewright stego send -c client1.toml --report
  nodewright stego send -c client1.toml --image photo.jpg --text 'meet at dawn' --count 1 --out results")]
pub(super) struct Args {
    /// Configuration file of the client
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// An image, or a folder of images [default: image_dir of the file, else user-data/uploads]
    #[arg(long, value_name = "DIR|FILE")]
    image: Option<PathBuf>,
    /// File with the servers' token; default: client.token beside the configuration
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    tls: ClientTlsArgs,
    /// Text to hide; default: the client name, request number and image name
    #[arg(long, allow_hyphen_values = true)]
    text: Option<String>,
    /// Folder for the results, named <client>-<request>.png; a name that is taken gets a further number
    #[arg(long, value_name = "DIR", default_value = "user-data/outputs")]
    out: PathBuf,
    /// Payload format
    #[arg(long, value_enum, default_value = "boxed")]
    format: SentFormat,
    /// Print a report at the end
    #[arg(long)]
    report: bool,
    /// Write the report here, in JSON
    #[arg(long, value_name = "FILE")]
    metrics_output: Option<PathBuf>,
    /// Number appended to the client name, so that several clients can share one configuration
    #[arg(long, value_name = "N")]
    client_id: Option<u64>,
    /// Number of requests; overrides the duration or number in the configuration
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Time limit for each request [default: none]
    #[arg(long, value_name = "SECONDS", value_parser = |text: &str| crate::cli::values::duration(&format!("{text}s")))]
    give_up_after: Option<Duration>,
}

/// Payload formats that need no password.
#[derive(Copy, Clone, PartialEq, Eq, clap::ValueEnum)]
enum SentFormat {
    /// Compatible with existing programs
    Raw,
    /// With a header and a tag
    Boxed,
}

/// Settings of a run, shared by all senders.
struct SendPlan<'a> {
    args: &'a Args,
    name: String,
    servers: Vec<String>,
    schedule: Schedule,
    token: Option<String>,
    roots: Option<crate::web::tls::TrustedRoots>,
    images: Vec<(String, Bytes)>,
    /// First request id. Based on the start time, so that two runs of a client use different ids.
    base: u64,
    begun: Instant,
}

impl Args {
    fn format(&self) -> Format {
        if self.format == SentFormat::Raw { Format::Raw } else { Format::Boxed }
    }
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let file = ClientFile::load(&args.config)?;
    files::folder(&args.out)?;
    let name = match args.client_id {
        Some(id) => format!("{}-{id}", file.client.name),
        None => file.client.name.clone(),
    };
    if let Some(address) = &file.client.dos_address {
        let why = "this program has no directory service; the key has no effect";
        terminal.complain(&format!("client.dos_address = {address:?}: {why}"));
    }
    let folder = args.image.as_deref().or(file.client.image_dir.as_deref()).unwrap_or(Path::new(IMAGES));
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let plan = SendPlan {
        args,
        name,
        servers: file.client.server_addresses.clone(),
        schedule: file.requests.schedule().map_err(CliError::usage)?,
        token: read_token(args.token_file.clone().or_else(|| token_in(folder_of(&args.config))).as_ref())?,
        roots: args.tls.roots()?,
        images: images(folder, args.format(), terminal)?,
        base: u64::try_from(since.as_micros()).unwrap_or(u64::MAX / 2),
        begun: Instant::now(),
    };
    let tally = plan.run(terminal);
    let report = tally.report(&plan.name, file.requests.load_per_request.unwrap_or(0.1), plan.begun.elapsed());
    if let Some(path) = &args.metrics_output {
        files::write(path, format!("{report:#}\n").as_bytes())?;
    }
    if args.report {
        tally.lines(&report).iter().for_each(|line| terminal.line(line));
    } else {
        terminal.line(&tally.summary());
    }
    match tally.first_failure() {
        Some(why) => Err(CliError::failed(why)),
        None => Ok(()),
    }
}

/// Reads the images of a folder, or the one image.
fn images(path: &Path, format: Format, terminal: &Terminal) -> Result<Vec<(String, Bytes)>, CliError> {
    let arguments = [path.to_path_buf()];
    let found = files::expand(&arguments, files::Wanted::Covers, terminal)?;
    let images = covers::read_all(&arguments, found, false, terminal)?.into_iter().map(|(path, file)| {
        let name = files::shown(&path);
        // A server's answer carries no notes about the cover, so compute them here.
        let notes = file
            .notes
            .into_iter()
            .chain(notes_on_cover(&file.bytes, &EmbedOptions { format, ..EmbedOptions::default() }));
        notes.for_each(|note| terminal.note(&format!("{name}: {note}")));
        (name, file.bytes.into())
    });
    Ok(images.collect())
}

impl SendPlan<'_> {
    /// Sends all requests. A slow answer delays only its own sender.
    fn run(&self, terminal: &Terminal) -> SendReport {
        let total = self.args.count.unwrap_or_else(|| self.schedule.total());
        let mut progress = SendProgress::new(total, terminal);
        let (numbers, taken) = flume::bounded(0);
        // Nothing is sent on this channel: it ends the senders' pauses when there are no more requests.
        let (more, ended) = flume::bounded(0);
        let mut tally = SendReport::default();
        std::thread::scope(|scope| {
            let (done, results) = flume::unbounded(); // as many as there are senders
            for sender in 0..self.schedule.senders(total) {
                let (taken, ended, done) = (taken.clone(), ended.clone(), done.clone());
                scope.spawn(move || self.send_on(sender, &taken, &ended, &done));
            }
            drop((taken, done));
            scope.spawn(move || {
                self.schedule.run(self.args.count, &numbers);
                drop((numbers, more));
            });
            while let Some(result) = progress.wait(&results) {
                if let Some((number, result)) = result {
                    tally.add(&self.args.out, number, result);
                }
                progress.show(tally.sent(), &tally.summary());
            }
        });
        progress.end();
        tally
    }

    fn send_on(
        &self,
        sender: usize,
        numbers: &flume::Receiver<u64>,
        ended: &flume::Receiver<()>,
        done: &flume::Sender<(u64, SentRequest)>,
    ) {
        let mut client = StegoClient::new(&self.name, &self.servers).prefer_server(sender);
        if let Some(token) = &self.token {
            client = client.token(token);
        }
        client = self.roots.iter().cloned().fold(client, StegoClient::trust);
        // The seed depends on the start time and the sender, so that clients that start together pause for different
        // times.
        let mut random = fastrand::Rng::with_seed(self.base ^ sender as u64);
        for number in numbers {
            let request = self.base.wrapping_add(number);
            let (name, cover) = &self.images[number as usize % self.images.len()];
            let text = self.args.text.clone().unwrap_or_else(|| format!("{} {number} {name}", self.name));
            let format = self.args.format();
            let work = TaskInput { cover: Some(cover.clone()), payload: text.into(), is_text: true, format };
            let until = self.args.give_up_after.and_then(|time| Instant::now().checked_add(time));
            let result = client.embed(request, work, until).and_then(|embedded| self.keep(number, embedded));
            if done.send((number, result)).is_err() {
                return;
            }
            let _ = ended.recv_timeout(self.schedule.pause(&mut random)); // it ends early after the last request
        }
    }

    fn keep(&self, number: u64, embedded: crate::service::stego::api::TaskImage) -> SentRequest {
        let place = files::free_name(&self.args.out.join(super::serve::file_name(&self.name, number)));
        match files::write_with(crate::cli::output_file::publish_beside, &place, &embedded.image) {
            Ok(()) => Ok(embedded),
            Err(failure) => Err(TaskError::Failed(failure.message)),
        }
    }
}

/// Interval between progress lines if no bar is shown.
const LINE_EVERY: Duration = Duration::from_secs(10);
/// Time between two updates of the bar's clock.
const TICK: Duration = Duration::from_secs(1);

/// Shows how many requests have ended.
struct SendProgress<'t> {
    terminal: &'t Terminal,
    bar: ProgressBar,
    total: u64,
    begun: Instant,
    shown: Instant,
}

impl<'t> SendProgress<'t> {
    /// Starts the progress display.
    fn new(total: u64, terminal: &'t Terminal) -> Self {
        let bar = styled_bar(Some(total), "{bar:40} {pos}/{len} {msg} {elapsed}", false);
        bar.enable_steady_tick(TICK);
        if bar.is_hidden() {
            terminal.complain(&format!("sending {total} requests"));
        }
        let begun = Instant::now();
        SendProgress { terminal, bar, total, begun, shown: begun }
    }

    /// Waits for the next result, and returns `None` after the last one. The inner value is `None` if it is
    /// time to show the progress again.
    fn wait(&self, results: &Receiver<(u64, SentRequest)>) -> Option<Option<(u64, SentRequest)>> {
        match results.recv_timeout(LINE_EVERY) {
            Ok(result) => Some(Some(result)),
            Err(RecvTimeoutError::Timeout) => Some(None),
            Err(RecvTimeoutError::Disconnected) => None,
        }
    }

    /// Shows how many requests have ended, and how.
    fn show(&mut self, ended: u64, summary: &str) {
        self.bar.set_position(ended);
        self.bar.set_message(summary.to_string());
        if self.bar.is_hidden() && self.shown.elapsed() >= LINE_EVERY {
            self.shown = Instant::now();
            let seconds = self.begun.elapsed().as_secs();
            self.terminal.complain(&format!("{ended} of {} requests after {seconds} s: {summary}", self.total));
        }
    }

    /// Removes the bar.
    fn end(&self) {
        self.bar.finish_and_clear();
    }
}

/// Result of one request.
type SentRequest = Result<TaskImage, TaskError>;

#[derive(Default)]
struct SendReport {
    sent: u64,
    succeeded: u64,
    failed: u64,
    wrong: u64,
    retried: u64,
    took_ms: Vec<f64>,
    servers: BTreeMap<String, u64>,
    first_failure: Option<String>,
}

impl SendReport {
    fn add(&mut self, out: &Path, number: u64, result: SentRequest) {
        self.sent += 1;
        match result {
            Ok(embedded) => {
                self.succeeded += 1;
                self.wrong += u64::from(embedded.wrong);
                self.retried += u64::from(embedded.retries);
                self.took_ms.push(embedded.took.as_secs_f64() * 1000.0);
                *self.servers.entry(embedded.server).or_insert(0) += 1;
            }
            Err(error) => {
                self.failed += 1;
                // The library's advice needs a request id, and each run of the command draws new ones.
                let error: String = match error {
                    TaskError::TimedOut(after) => {
                        format!("no result within {after:.1?} (no file was written): send the image again")
                    }
                    other => other.to_string(),
                };
                log::warn!("request {number} for {}: {error}", out.display());
                self.first_failure.get_or_insert_with(|| format!("request {number}: {error}"));
            }
        }
    }

    /// How many requests have ended.
    fn sent(&self) -> u64 {
        self.sent
    }

    fn first_failure(&self) -> Option<String> {
        self.first_failure.clone()
    }

    fn summary(&self) -> String {
        let SendReport { succeeded, failed, wrong, retried, .. } = self;
        format!("{succeeded} succeeded and verified, {failed} failed, {wrong} wrong, {retried} retried")
    }

    /// Returns the report as JSON, with latencies in milliseconds.
    fn report(&self, client: &str, load_per_request: f64, took: Duration) -> Value {
        let mut sorted = self.took_ms.clone();
        sorted.sort_by(f64::total_cmp);
        let at = |part: f64| sorted.get(((sorted.len() as f64 - 1.0) * part).round() as usize).copied();
        json!({
            "client": client,
            "sent": self.sent,
            "succeeded": self.succeeded,
            "verified": self.succeeded,
            "failed": self.failed,
            "wrong": self.wrong,
            "retried": self.retried,
            "seconds": took.as_secs_f64(),
            "per_second": self.succeeded as f64 / took.as_secs_f64().max(1e-9),
            "latency_ms": { "p50": at(0.5), "p95": at(0.95), "p99": at(0.99) },
            "servers": self.servers,
            "load_per_request": load_per_request,
        })
    }

    /// Formats the report as human-readable lines.
    fn lines(&self, report: &Value) -> Vec<String> {
        let ms = |which: &str| report["latency_ms"][which].as_f64().map_or("-".into(), |ms| format!("{ms:.1} ms"));
        let mut lines = vec![
            format!("sent         {}", self.sent),
            format!("succeeded    {} (each verified by extraction)", self.succeeded),
            format!("failed       {}", self.failed),
            format!("wrong        {}", self.wrong),
            format!("retried      {}", self.retried),
            format!("latency      p50 {}, p95 {}, p99 {}", ms("p50"), ms("p95"), ms("p99")),
            format!("rate         {:.1} a second", report["per_second"].as_f64().unwrap_or(0.0)),
        ];
        lines.extend(self.servers.iter().map(|(server, count)| format!("  {server:<22} {count}")));
        lines
    }
}
