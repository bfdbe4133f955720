//! The random generators of a world.

use super::faults::InjectedFault;
use fastrand::Rng;

/// Mixed into the world's seed to derive the shared generator of all disks.
const DISK: u64 = 0x6469_736b;

/// The part of a world that draws a random number. Each `usize` is the index of a node.
#[derive(Clone, Copy)]
pub(super) enum Source {
    Test,
    Tasks,
    /// The time, the victim and the length of each fault of this kind.
    Fault(InjectedFault),
    /// The seeds of a node's components.
    Components(usize),
    /// The order and the length of a node's steps.
    Node(usize),
    Disk(usize),
    /// The frames from one node to another.
    Link(usize, usize),
}

/// The generators of a world: three that all sources share, or one for each source.
pub(super) enum Randomness {
    /// Users' tests may rely on the run of a fixed seed. So never move a random draw to another of these generators,
    /// and never change the order of the draws.
    Shared { network: Rng, disks: Rng, rest: Rng },
    /// For each variant of [`Source`], the generators that are in use.
    Separate { seed: u64, streams: Box<[Vec<Rng>; 7]> },
}

impl Randomness {
    pub(super) fn shared(seed: u64) -> Self {
        let mut rest = Rng::with_seed(seed);
        Randomness::Shared { network: rest.fork(), disks: Rng::with_seed(seed ^ DISK), rest }
    }

    pub(super) fn separate(seed: u64) -> Self {
        Randomness::Separate { seed: Rng::with_seed(seed).u64(..), streams: Box::default() }
    }

    pub(super) fn of(&mut self, source: Source) -> &mut Rng {
        match self {
            Randomness::Shared { network, disks, rest } => match source {
                Source::Link(..) => network,
                Source::Disk(_) => disks,
                Source::Fault(class) if class.is_of_disks() => disks,
                _ => rest,
            },
            Randomness::Separate { seed, streams } => {
                let (variant, index) = source.position();
                let streams = &mut streams[variant];
                while streams.len() <= index {
                    streams.push(Rng::with_seed(*seed ^ ((streams.len() << 3) | variant) as u64).fork());
                }
                &mut streams[index]
            }
        }
    }
}

impl Source {
    fn position(self) -> (usize, usize) {
        match self {
            Source::Test => (0, 0),
            Source::Tasks => (1, 0),
            Source::Fault(class) => (2, class as usize),
            Source::Components(node) => (3, node),
            Source::Node(node) => (4, node),
            Source::Disk(node) => (5, node),
            // Cantor's pairing does not depend on the number of nodes, which can grow.
            Source::Link(from, to) => (6, (from + to) * (from + to + 1) / 2 + to),
        }
    }
}
