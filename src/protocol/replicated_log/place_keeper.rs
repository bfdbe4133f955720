//! Keeps the file [`PLACE`](super::PLACE), with which replicas tell an original from the copy that has its id.
//!
//! A copy that goes on takes a higher *move number*. All voters are connected at that moment. Hellos spread the numbers,
//! and each replica stores them. Two replicas exchange nothing if one knows a higher number of the other than that one
//! has itself. So an original gets no vote beside the copies, and a majority of originals is not disturbed by them.

use super::config::Config;
use super::extent::EXTENT;
use super::group::Group;
use super::moves::Moves;
use super::place::{PlaceFile, PlaceFinder};
use super::place_stamp::Stamper;
use super::signal::{Halt, Host};
use crate::component::{Context, DiskDone, Token};
use std::io;

/// See the module. The numbers of a running replica are in its [`Group`].
pub(super) struct PlaceKeeper {
    find: Option<PlaceFinder>,
    /// Whether the directory is a copy, or was one until the operator vouched for it.
    has_moved: bool,
    writes: Vec<Token>,
    has_failed: bool,
    stamper: Stamper,
}

impl PlaceKeeper {
    pub(super) fn new(config: &Config) -> Self {
        let find: Option<PlaceFinder> = config.place.clone().filter(|_| !config.only_reads());
        PlaceKeeper { find, has_moved: false, writes: Vec::new(), has_failed: false, stamper: Stamper::default() }
    }

    /// Takes the file of a directory, and returns whether that is a copy in doubt.
    pub(super) fn load(&mut self, file: Option<&PlaceFile>) -> bool {
        let Some((find, file)) = self.find.as_ref().zip(file) else { return false };
        let is_copy: bool = file.is_copy(find);
        self.has_moved = is_copy || file.is_vouched_for;
        is_copy
    }

    /// Records the present place of the directory, unless `file` has it.
    pub(super) fn start(
        &mut self,
        replica: u64,
        file: Option<&PlaceFile>,
        peers: &mut Group,
        cx: &mut Context<'_, impl Host>,
    ) {
        let mut moves: Moves = file.map(|file| file.moves.clone()).unwrap_or_default();
        if self.has_moved {
            // The date keeps two copies of one directory from taking the same number.
            let own: &mut u64 = moves.entry(replica).or_default();
            *own = own.saturating_add(1).max(cx.wall_ms());
        }
        peers.set_moves(moves);
        if self.has_moved || self.find.as_ref().is_some_and(|find| file.is_none_or(|file| file.place != find(EXTENT))) {
            self.write(peers, cx);
        }
    }

    /// Learns the moves that the hellos of the members of `group` tell, and repeats a write that has failed.
    pub(super) fn review(&mut self, group: u64, peers: &mut Group, cx: &mut Context<'_, impl Host>) {
        let mut moves: Moves = peers.own_moves().clone();
        for (replica, number) in peers.told_moves(group) {
            if moves.get(&replica).map_or(moves.len() < super::MEMBERS_MAX, |known| number > *known) {
                moves.insert(replica, number);
            }
        }
        if moves != *peers.own_moves() || self.has_failed && self.writes.is_empty() {
            peers.set_moves(moves);
            self.write(peers, cx);
        }
    }

    fn write(&mut self, peers: &Group, cx: &mut Context<'_, impl Host>) {
        let Some(find) = &self.find else { return };
        // A stamp takes several steps, but a move must be stored before the replica's next write.
        let file: PlaceFile = PlaceFile::new(find, peers.own_moves().clone(), self.stamper.outdate(cx));
        self.writes.push(cx.disk(file.write()));
    }

    /// Renews the stamp if that is due.
    pub(super) fn tick(&mut self, cx: &mut Context<'_, impl Host>) {
        if let Some(find) = self.find.as_ref().filter(|_| self.writes.is_empty() && !self.has_failed) {
            self.stamper.tick(find, cx);
        }
    }

    pub(super) fn awaits(&self, token: Token) -> bool {
        self.writes.contains(&token) || self.stamper.awaits(token)
    }

    /// Takes the result of a write. A full disk must not stop the replica.
    ///
    /// # Errors
    /// See [`Stamper::finished`].
    pub(super) fn finished(
        &mut self,
        token: Token,
        result: io::Result<DiskDone>,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(), Halt> {
        if let Some(find) = self.find.as_ref().filter(|_| self.stamper.awaits(token)) {
            if self.stamper.finished((token, result.ok()), find, peers.own_moves(), cx)? {
                self.write(peers, cx);
            }
            return Ok(());
        }
        self.writes.retain(|write| *write != token);
        if let (Err(error), false) = (&result, self.has_failed) {
            log::warn!(target: "nodewright::replicated_log", "a copy of a directory could go unnoticed: {error}");
        }
        self.has_failed = result.is_err();
        if let Some(find) = self.find.as_ref().filter(|_| self.writes.is_empty() && !self.has_failed) {
            self.stamper.written(find);
        }
        Ok(())
    }
}
