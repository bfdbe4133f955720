//! Keeps the file [`PLACE`](super::PLACE), and stops an original whose copy has gone on with its replica's id.
//!
//! A copy that goes on takes a higher *move number*. Hellos spread all such numbers, and each replica stores them. All
//! voters are connected at that moment. So each majority that the original joins later tells it of the move, and does
//! so in a hello, which precedes each request for a vote.

use super::config::Config;
use super::group::Group;
use super::place::{Moves, PlaceFile, PlaceFinder};
use super::signal::{Halt, Host};
use crate::component::{Context, DiskDone, Token};
use std::io;

/// See the module.
pub(super) struct PlaceKeeper {
    find: Option<PlaceFinder>,
    moves: Moves,
    /// Whether the directory has come to its place in this incarnation. It may then lack its own earlier number.
    has_arrived: bool,
    writes: Vec<Token>,
}

impl PlaceKeeper {
    pub(super) fn new(config: &Config) -> Self {
        let find: Option<PlaceFinder> = config.place.clone().filter(|_| !config.only_reads());
        PlaceKeeper { find, moves: Moves::new(), has_arrived: false, writes: Vec::new() }
    }

    /// Takes the file of a directory, and returns whether that is a copy.
    pub(super) fn load(&mut self, file: Option<&PlaceFile>, has_state: bool) -> bool {
        let Some(find) = &self.find else { return false };
        let is_copy: bool = file.is_some_and(|file| file.place.differs_from(find()));
        self.moves = file.map(|file| file.moves.clone()).unwrap_or_default();
        // The operator vouches for a copy by removing the file.
        self.has_arrived = is_copy || file.is_none() && has_state;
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
        if self.has_arrived {
            self.take_number(replica, 0, cx);
        }
        if self.has_arrived || self.find.as_ref().is_some_and(|find| file.is_none_or(|file| file.place != find())) {
            self.write(cx);
        }
        peers.set_moves(self.moves.clone());
    }

    /// Takes a number above `known`. The date keeps two copies of one directory from taking the same.
    fn take_number(&mut self, replica: u64, known: u64, cx: &Context<'_, impl Host>) {
        let own: &mut u64 = self.moves.entry(replica).or_default();
        *own = known.max(*own).saturating_add(1).max(cx.wall_ms());
    }

    /// Learns the moves that the hellos of the members of `group` tell.
    ///
    /// # Errors
    /// A copy has taken the place of this directory.
    pub(super) fn review(
        &mut self,
        replica: u64,
        group: u64,
        peers: &mut Group,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(), Halt> {
        let is_new = |(id, number): &(u64, u64)| -> bool {
            self.moves.get(id).map_or(self.moves.len() < super::MEMBERS_MAX, |known| number > known)
        };
        let mut news: Vec<(u64, u64)> = peers.moves(group).filter(is_new).collect();
        if news.is_empty() || self.find.is_none() {
            return Ok(());
        }
        // The highest number of a replica comes last.
        news.sort_unstable();
        let own: Option<u64> = news.iter().rfind(|(id, _)| *id == replica).map(|(_, number)| *number);
        if own.is_some() && !self.has_arrived {
            return Err(Halt::Disabled(
                "a copy of its directory has taken its place, so it may lack acknowledged writes (nothing was changed): \
                 stop this node, and start that copy. If the copy is lost, move this directory aside, and start again"
                    .into(),
            ));
        }
        self.moves.extend(news);
        own.into_iter().for_each(|known| self.take_number(replica, known, cx));
        self.write(cx);
        peers.set_moves(self.moves.clone());
        if own.is_some() {
            cx.members().possible_voters().for_each(|peer| peers.greet(peer, cx));
        }
        Ok(())
    }

    fn write(&mut self, cx: &mut Context<'_, impl Host>) {
        let file = self.find.as_ref().map(|find| PlaceFile { place: find(), moves: self.moves.clone() });
        self.writes.extend(file.map(|file| cx.disk(file.write())));
    }

    pub(super) fn awaits(&self, token: Token) -> bool {
        self.writes.contains(&token)
    }

    /// Takes the result of a write. A full disk must not prevent a start, and the next start tries again.
    pub(super) fn finished(&mut self, token: Token, result: io::Result<DiskDone>) {
        self.writes.retain(|write| *write != token);
        if let Err(error) = result {
            log::warn!(target: "nodewright::replicated_log", "a copy of a directory could go unnoticed: {error}");
        }
    }
}
