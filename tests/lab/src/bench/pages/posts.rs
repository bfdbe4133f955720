//! The time to answer a form of the page Pictures while the owner's peer is paused.

use super::http::{PageClient, bare_server};
use super::{Show, between, compared, signal, wait_for};
use crate::bench::figure::quantile;
use crate::bench::sharing::{SharingBench, noise};
use nodewright::cli::supervise::Supervised;
use nodewright::sharing::{Peer, PeerOptions, PictureId, SharingError};
use rustix::process::Signal;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{self, Error};
use std::process::Command;
use std::time::Instant;

/// Sends each form `repeats` times.
pub(super) fn measure(repeats: usize, show: Show<'_>) -> io::Result<()> {
    let mut bench = SharingBench::start().map_err(|error| Error::other(error.message))?;
    let [asked, granted] = prepare(&bench, &noise(8)?).map_err(Error::other)?;
    let _owner = paused_owner(&bench)?;
    let viewer = Peer::start(options(&bench, "viewer").http("127.0.0.1:0")).map_err(Error::other)?;
    let login = viewer.refresh().and_then(|()| viewer.page_login()).map_err(Error::other)?;
    bench.peers.push(viewer);
    let page = PageClient::new(between(&login, "//", "/")?, &bench.dir.join("viewer/pages.token"))?;
    let bare = bare_server(BTreeMap::new())?;

    let mut samples: BTreeMap<&str, [Vec<u64>; 2]> = BTreeMap::new();
    for _ in 0..repeats {
        let question = page.body("GET", &format!("/pictures/look?picture={granted}"))?;
        let look = format!("pass={}", between(&question, "name=\"pass\" value=\"", "\"")?);
        let ask = format!("picture={asked}&views=2");
        for (verb, form) in [("look", &look), ("ask", &ask), ("take-back", &ask), ("close", &look)] {
            for (server, nanos) in [&page, &bare].into_iter().zip(samples.entry(verb).or_default()) {
                let began = Instant::now();
                server.response("POST", &format!("/pictures/{verb}"), form)?;
                nanos.push(began.elapsed().as_nanos() as u64);
            }
        }
        wait_for_changes(&page)?;
    }
    for (verb, both) in samples {
        let p99 = both.map(|mut nanos| {
            nanos.sort_unstable();
            quantile(&nanos, 0.99) as f64 / 1e6
        });
        show(compared(&format!("POST {verb} p99"), "ms", p99, repeats));
    }
    Ok(())
}

fn options(bench: &SharingBench, name: &str) -> PeerOptions {
    PeerOptions::from(bench.dir.join(name)).invitation(bench.invitation.clone()).copy(false)
}

/// Publishes two pictures, and grants the second while the viewer is away. So only the owner has the file.
fn prepare(bench: &SharingBench, picture: &[u8]) -> Result<[PictureId; 2], SharingError> {
    let viewer = Peer::start(options(bench, "viewer"))?;
    viewer.stop();
    let owner = Peer::start(options(bench, "owner"))?;
    let pictures = [owner.publish(picture.to_vec(), "asked")?, owner.publish(picture.to_vec(), "granted")?];
    owner.grant(pictures[1], viewer.id(), 1000_u32)?;
    owner.stop();
    Ok(pictures)
}

/// Starts the owner's peer as a process, and pauses the process. Its port accepts connections and never answers.
fn paused_owner(bench: &SharingBench) -> io::Result<Supervised> {
    let peer = |argument| {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["peer", "--json", "--profile"]).arg(bench.dir.join("owner")).arg(argument);
        io::Result::Ok(command)
    };
    let owner = Supervised::start_up(&mut peer("--supervised")?, &bench.dir.join("owner.log"), "the owner's peer")?;
    // A list waits until the peer has reached the cluster.
    peer("list")?.output()?;
    signal(owner.pid(), Signal::STOP)?;
    Ok(owner)
}

/// Waits until the queued changes are done, and checks that all have succeeded.
fn wait_for_changes(page: &PageClient) -> io::Result<()> {
    wait_for("the changes of the forms", || {
        let state: Value = serde_json::from_str(&page.body("GET", "/pictures.json")?)?;
        match state["notices"]["failures"].get(0) {
            Some(failure) => Err(Error::other(failure.to_string())),
            None => Ok((state["pending"] == 0).then_some(())),
        }
    })
}
