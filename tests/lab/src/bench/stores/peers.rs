//! The same work for three nodes of Nodewright, of etcd and of MongoDB.
//!
//! Each client has its own connection to the leader, and one request at a time. A write has a new id, and returns when a
//! majority has synced it. Reads are linearizable. All servers have their default settings, so only our links are encrypted.

use super::etcd::{self, Etcd};
use super::mongodb::{self, MongoDb};
use super::ours::Nodewright;
use super::{Store, StoreClient, is_installed};
use crate::bench::Bench;
use crate::bench::clients::rate;
use crate::bench::figure::Measurement;
use crate::bench::rounds::{Measure, Measured};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const NODES: usize = 3;
/// The id that all reads ask for.
const READ_ID: &str = "read";

impl Bench<'_> {
    /// Compares the store with each of the two that is installed, and with etcd again after `documents` further writes.
    pub(in crate::bench) fn docs_peers(
        &self,
        size: usize,
        clients: &[usize],
        documents: u64,
        show: &dyn Fn(Measurement),
    ) -> io::Result<()> {
        let text = "x".repeat(size.saturating_sub(32));
        for (name, program) in [("etcd", etcd::PROGRAM), ("MongoDB", mongodb::PROGRAM)] {
            if !is_installed(program) {
                self.terminal.note(&format!("{program} is not installed, so {name} is not measured"));
                continue;
            }
            let ours = Nodewright::start("peers", NODES, None)?;
            let peer: Box<dyn Store> =
                if program == etcd::PROGRAM { Box::new(Etcd::start(NODES)?) } else { Box::new(MongoDb::start(NODES)?) };
            let stores = [&ours, peer.as_ref()];
            stores.iter().try_for_each(|store| store.connect()?.write(READ_ID, &text))?;
            self.side_by_side(name, stores, clients, &text, show)?;
            if program == etcd::PROGRAM && documents > 0 {
                self.terminal.progress(&format!("loading {documents} documents into both stores"));
                stores.iter().try_for_each(|store| fill(*store, documents, &text))?;
                self.side_by_side(&format!("{name}, full"), stores, clients, &text, show)?;
            }
        }
        Ok(())
    }

    fn side_by_side(
        &self,
        name: &str,
        [ours, peer]: [&dyn Store; 2],
        clients: &[usize],
        text: &str,
        show: &dyn Fn(Measurement),
    ) -> io::Result<()> {
        let writes = clients.iter().map(|count| ("write", *count, Some(text)));
        for (work, count, text) in writes.chain(clients.iter().max().map(|most| ("read", *most, None))) {
            let figure = format!("{name}: docs {work} {count}");
            let paired = self.pair(&figure, &mut load(ours, count, text)?, &mut load(peer, count, text)?)?;
            show(Measurement { p50_us: None, clients: Some(count), ..self.figure(figure, "1/s", NODES, &paired) });
        }
        Ok(())
    }
}

fn fill(store: &dyn Store, documents: u64, text: &str) -> io::Result<()> {
    // etcd takes at most 128 steps in a transaction.
    let (mut client, step): (Box<dyn StoreClient>, usize) =
        (store.connect()?, (16_000 / (text.len() + 32)).clamp(1, 128));
    (0..documents).step_by(step).try_for_each(|first| {
        let numbers = first..documents.min(first + step as u64);
        client.write_all(&Vec::from_iter(numbers.map(|number| format!("full {number:012}"))), text)
    })
}

/// Measures writes of `text` per second, or else reads. The connections last over all rounds.
pub(super) fn load<'a>(
    store: &dyn Store,
    clients: usize,
    text: Option<&'a str>,
) -> io::Result<impl Measured + use<'a>> {
    static WRITTEN: AtomicU64 = AtomicU64::new(0);
    let mut clients = (0..clients).map(|_| store.connect()).collect::<io::Result<Vec<_>>>()?;
    Ok(Measure(move |time: Duration| {
        rate(&mut clients, time, |client: &mut Box<dyn StoreClient>| match text {
            Some(text) => client.write(&format!("{:012}", WRITTEN.fetch_add(1, Ordering::Relaxed)), text),
            None => client.read(READ_ID),
        })
    }))
}
