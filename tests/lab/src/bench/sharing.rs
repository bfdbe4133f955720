//! Picture sharing on a cloud of three processes. The peers run in this process, and connect over TCP.

use super::Bench;
use super::clients::{self, ClientLoad};
use super::figure::Measurement;
use super::plain_log::PlainLog;
use super::rounds::{Measure, TimedSample};
use nodewright::cli::CliError;
use nodewright::cli::cloud::LocalCloud;
use nodewright::cli::supervise::Supervised;
use nodewright::service::sharing::sealed_file::{decrypt, encrypt};
use nodewright::service::sharing::secret::Secret;
use nodewright::sharing::{Invitation, Peer, PeerOptions, PictureId, SharingError};
use nodewright::stego::{Cover, Output};
use std::io::{self, Error};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// About the size of a grant in the log.
const ENTRY_BYTES: usize = 512;
const MANY_VIEWS: u32 = 1 << 30;

pub(super) struct SharingBench {
    pub(super) dir: PathBuf,
    cloud: Option<LocalCloud>,
    pub(super) invitation: Invitation,
    pub(super) peers: Vec<Peer>,
}

impl SharingBench {
    pub(super) fn start() -> Result<Self, CliError> {
        let dir = std::env::temp_dir().join(format!("nodewright-bench-sharing-{}", std::process::id()));
        let mut cloud = LocalCloud::open(&dir.join("cloud"), None, None)?;
        cloud.start_nodes(&|_, _| {})?;
        let invitation = cloud.first_circle(1000, Duration::from_secs(86_400))?;
        let invitation = invitation.ok_or_else(|| CliError::failed(format!("delete {}", dir.display())))?;
        Ok(SharingBench { dir, cloud: Some(cloud), invitation, peers: Vec::new() })
    }

    /// Adds peers until there are `count`. Then each peer grants a new picture to the next peer.
    fn share(&mut self, count: usize, picture: &[u8]) -> Result<Vec<PictureId>, SharingError> {
        for number in self.peers.len()..count {
            let options = PeerOptions::from(self.dir.join(format!("p{number}"))).invitation(self.invitation.clone());
            self.peers.push(Peer::start(options.copy(false).timeout(Duration::from_secs(60)))?);
        }
        let share = |owner: usize| {
            let id = self.peers[owner].publish(picture.to_vec(), "shared")?;
            self.peers[owner].grant(id, self.viewer_of(owner).id(), MANY_VIEWS)?;
            self.viewer_of(owner).wait_for_transfer(id).map(|()| id)
        };
        (0..count).map(share).collect()
    }

    fn viewer_of(&self, owner: usize) -> &Peer {
        &self.peers[(owner + 1) % self.peers.len()]
    }

    /// Returns the peak resident memory of a new peer process that has listed at least `pictures` pictures.
    fn memory_of_new_peer(&self, pictures: usize) -> io::Result<f64> {
        let peer = || {
            let mut command = Command::new(std::env::current_exe()?);
            command.args(["peer", "--json", "--profile"]).arg(self.dir.join(format!("measured-{pictures}")));
            io::Result::Ok(command)
        };
        let arguments = ["--supervised", "--invitation", &self.invitation.to_string()];
        let process = Supervised::start_up(peer()?.args(arguments), &self.dir.join("measured.log"), "the peer")?;
        let list: serde_json::Value = serde_json::from_slice(&peer()?.arg("list").output()?.stdout)?;
        if list["pictures"].as_array().is_none_or(|listed| listed.len() < pictures) {
            return Err(Error::other("the peer's list is not complete"));
        }
        let status = std::fs::read_to_string(format!("/proc/{}/status", process.pid()))?;
        let kib =
            status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse::<f64>().ok());
        kib.map(|kib| kib / 1024.0).ok_or_else(|| Error::other("the system reports no peak memory"))
    }
}

impl Drop for SharingBench {
    fn drop(&mut self) {
        self.peers.iter().for_each(Peer::stop);
        self.cloud = None;
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

type Operation<'a> = &'a (dyn Fn(usize) -> Result<(), SharingError> + Sync);

/// Repeats an operation on several threads. Returns the median latency in microseconds, and the rate.
fn repeat(threads: usize, time: Duration, operation: Operation<'_>) -> io::Result<[TimedSample; 2]> {
    let question = format!("clients {threads} {}", time.as_millis());
    let answer = clients::measure(&question, |thread| move || operation(thread).map_err(Error::other))?;
    let numbers: Vec<f64> = answer.split(' ').filter_map(|number| number.parse().ok()).collect();
    let &[p50, p99, done, nanos] = &numbers[..] else { return Err(Error::other(answer)) };
    Ok([p50 / 1e3, done / nanos * 1e9].map(|value| TimedSample { value, p99_us: Some(p99 / 1e3) }))
}

/// Returns a PNG file of random pixels, with at least `3 * side * side` bytes.
pub(super) fn noise(side: u32) -> io::Result<Vec<u8>> {
    let mut pixels = vec![0; (3 * side * side) as usize];
    fastrand::Rng::with_seed(1).fill(&mut pixels);
    Cover::rgb8(side, side, pixels).write(Output::Fast).map_err(Error::other)
}

impl Bench<'_> {
    pub(super) fn sharing(&self, clients: usize, pictures: usize, show: &dyn Fn(Measurement)) -> io::Result<()> {
        let mut bench = SharingBench::start().map_err(|error| Error::other(error.message))?;
        let mut log = PlainLog::start(ENTRY_BYTES, bench.dir.join("plain"))?;
        let memory_without_pictures = bench.memory_of_new_peer(0)?;
        show(self.look(&mut bench, &mut log)?);

        let small = noise(8)?;
        let ids = bench.share(clients, &small).map_err(Error::other)?;
        let grant = |owner: usize| bench.peers[owner].change(ids[owner], bench.viewer_of(owner).id(), MANY_VIEWS);
        let view = |owner: usize| bench.viewer_of(owner).look(ids[owner]).map(drop);
        for (name, operation) in [("grants", &grant as Operation<'_>), ("views", &view)] {
            let figure = format!("sharing {name} {clients}");
            let mut ours = Measure(|time| Ok(repeat(clients, time, operation)?[1]));
            let paired = self.pair(&figure, &mut ours, &mut ClientLoad { child: &mut log.first, clients })?;
            show(Measurement { p50_us: None, clients: Some(clients), ..self.figure(figure, "1/s", 3, &paired) });
        }

        bench.peers.drain(1..).for_each(|peer| peer.stop());
        for number in 0..pictures {
            self.terminal.progress(&format!("publishing picture {number} of {pictures}"));
            bench.peers[0]
                .publish(small.clone(), format!("Holiday picture number {number}.png"))
                .map_err(Error::other)?;
        }
        self.terminal.progress_done();
        let (value, roofline) = (bench.memory_of_new_peer(pictures)?, memory_without_pictures);
        let figure = format!("sharing memory {pictures}");
        show(Measurement {
            figure,
            value,
            unit: "MiB",
            roofline,
            ratio: value / roofline,
            runs: 1,
            ..Measurement::default()
        });
        Ok(())
    }

    /// Measures the time from the call to the decrypted file. Neither side decodes the image format.
    fn look(&self, bench: &mut SharingBench, log: &mut PlainLog) -> io::Result<Measurement> {
        let (picture, key) = (noise(1291)?, Secret([1; 32]));
        let (id, body) = (bench.share(2, &picture).map_err(Error::other)?[0], encrypt(&picture, &key));
        let mut ours = Measure(|time| Ok(repeat(1, time, &|_| bench.viewer_of(0).look(id).map(drop))?[0]));
        let mut baseline = Measure(|time: Duration| {
            let [write_nanos, _, _, _] = log.first.numbers(&format!("clients 1 {}", time.as_millis() / 2))?;
            let once = |_| decrypt(body.clone(), &key).map(drop).map_err(|why| SharingError::BadPicture(why.into()));
            Ok(TimedSample {
                value: 2.0 * write_nanos as f64 / 1e3 + repeat(1, time / 2, &once)?[0].value,
                p99_us: None,
            })
        });
        let figure = format!("sharing look {} MB", picture.len() / 1_000_000);
        let paired = self.pair(&figure, &mut ours, &mut baseline)?;
        Ok(self.figure(figure, "us", 3, &paired))
    }
}
