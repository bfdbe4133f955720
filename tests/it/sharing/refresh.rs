//! The refresh of a peer that is not ready.

use super::Scene;
use crate::wait::{self, HANG};
use nodewright::sharing::{Peer, PeerOptions, SharingError};
use std::fs::File;
use std::time::{Duration, Instant};

/// The number of calls that can wait for a component that is not ready.
const PARKED_MAX: usize = 4096;

/// A refresh gave up when its first call was turned away, long before its timeout. So a peer's first start could fail.
///
/// A call is turned away if the component fails while it loads, or if too many calls wait for it. Only the second
/// state lasts as long as a test wants.
#[test]
#[ignore = "needs 4,097 threads, more than some containers allow"]
fn a_refresh_that_is_turned_away_uses_its_whole_timeout() {
    let (scene, timeout) = (Scene::new("refresh"), Duration::from_secs(1));
    Peer::start(PeerOptions::from(scene.0.join("owner")).timeout(HANG)).expect("it starts").stop();
    // The peer cannot load its saved lists before this pipe has a writer.
    scene.shell("rm -f owner/directory.cache && mkfifo owner/directory.cache");
    let hasty = crate::wait::for_port(|| Peer::start(PeerOptions::from(scene.0.join("owner")).timeout(timeout)))
        .expect("it starts");
    let patient = hasty.timeout(HANG);
    let call = |peer: Peer| std::thread::spawn(move || peer.catalog().map(drop));
    let mut calls: Vec<_> = (0..=PARKED_MAX).map(|_| call(patient.clone())).collect();
    let ended = wait::until("a call is turned away", || {
        calls.iter().position(|call| call.is_finished()).ok_or_else(|| "all calls wait".into())
    });
    assert_eq!(calls.swap_remove(ended).join().expect("no panic"), Err(SharingError::Unreachable));

    let begun = Instant::now();
    let (outcome, took) = (hasty.refresh(), begun.elapsed());
    let _writer = File::options().write(true).open(scene.0.join("owner/directory.cache")).expect("the pipe opens");
    assert_eq!(outcome, Err(SharingError::Unreachable));
    // A slow machine can only lengthen this time.
    assert!(took >= timeout * 9 / 10, "the refresh gave up after {took:?}");
    assert_eq!(patient.refresh(), Ok(()));
    patient.stop();
}
