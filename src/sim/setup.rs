//! The parameters of one run: the number of nodes and calls, and the allowed faults.
//!
//! A failing run is easier to understand the smaller these are, so a scenario
//! takes them as arguments and [`super::shrink`] makes them smaller.

use super::faults::FaultPlan;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// A class of faults that can be switched off by itself.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub enum FaultClass {
    /// Frames take longer than a millisecond.
    Delay,
    /// Frames are lost.
    Loss,
    /// Frames arrive twice.
    Duplication,
    /// Frames are overtaken.
    Reordering,
    /// Sessions are cut.
    Cut,
    /// Nodes cannot reach others, in one direction or both.
    Partition,
    /// Nodes handle nothing for a while.
    Pause,
    /// Nodes crash, possibly between two effects, and restart.
    Crash,
    /// Clocks jump forward.
    Jump,
}

impl FaultClass {
    /// All classes.
    pub const ALL: [FaultClass; 9] = [
        FaultClass::Delay,
        FaultClass::Loss,
        FaultClass::Duplication,
        FaultClass::Reordering,
        FaultClass::Cut,
        FaultClass::Partition,
        FaultClass::Pause,
        FaultClass::Crash,
        FaultClass::Jump,
    ];

    /// The class as people write it: `loss`.
    pub fn name(self) -> &'static str {
        match self {
            FaultClass::Delay => "delay",
            FaultClass::Loss => "loss",
            FaultClass::Duplication => "duplication",
            FaultClass::Reordering => "reordering",
            FaultClass::Cut => "cut",
            FaultClass::Partition => "partition",
            FaultClass::Pause => "pause",
            FaultClass::Crash => "crash",
            FaultClass::Jump => "jump",
        }
    }

    fn bit(self) -> u16 {
        1 << self as u16
    }
}

/// A set of [`FaultClass`]es; written `all`, `none` or `loss,partition`.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct FaultClasses(u16);

impl FaultClasses {
    /// Every class.
    pub fn all() -> Self {
        FaultClasses(FaultClass::ALL.iter().fold(0, |bits, class| bits | class.bit()))
    }

    /// No class.
    pub fn none() -> Self {
        FaultClasses(0)
    }

    /// Whether `class` is in the set.
    pub fn has(self, class: FaultClass) -> bool {
        self.0 & class.bit() != 0
    }

    /// The set with `class`.
    pub fn with(self, class: FaultClass) -> Self {
        FaultClasses(self.0 | class.bit())
    }

    /// The set without `class`.
    pub fn without(self, class: FaultClass) -> Self {
        FaultClasses(self.0 & !class.bit())
    }

    /// The classes in the set.
    pub fn iter(self) -> impl Iterator<Item = FaultClass> {
        FaultClass::ALL.into_iter().filter(move |class| self.has(*class))
    }

    /// Returns `faults` with all classes outside this set disabled.
    pub fn allow(self, faults: FaultPlan) -> FaultPlan {
        let none = FaultPlan::none();
        let on = |class| self.has(class);
        FaultPlan {
            delay: if on(FaultClass::Delay) { faults.delay } else { none.delay },
            loss: if on(FaultClass::Loss) { faults.loss } else { 0.0 },
            duplication: if on(FaultClass::Duplication) { faults.duplication } else { 0.0 },
            reordering: if on(FaultClass::Reordering) { faults.reordering } else { 0.0 },
            cuts: faults.cuts.filter(|_| on(FaultClass::Cut)),
            partitions: faults.partitions.filter(|_| on(FaultClass::Partition)),
            pauses: faults.pauses.filter(|_| on(FaultClass::Pause)),
            crashes: faults.crashes.filter(|_| on(FaultClass::Crash)),
            jumps: faults.jumps.filter(|_| on(FaultClass::Jump)),
            ..faults
        }
    }
}

impl fmt::Display for FaultClasses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            it if it == FaultClasses::all() => f.write_str("all"),
            it if it == FaultClasses::none() => f.write_str("none"),
            it => f.write_str(&it.iter().map(FaultClass::name).collect::<Vec<_>>().join(",")),
        }
    }
}

impl FromStr for FaultClasses {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "all" => return Ok(FaultClasses::all()),
            "none" => return Ok(FaultClasses::none()),
            _ => {}
        }
        text.split(',').try_fold(FaultClasses::none(), |classes, name| {
            let class = FaultClass::ALL.into_iter().find(|class| class.name() == name.trim());
            class.map(|class| classes.with(class)).ok_or_else(|| {
                let names: Vec<_> = FaultClass::ALL.iter().map(|class| class.name()).collect();
                format!("unknown fault '{name}': write all, none, or some of {}", names.join(","))
            })
        })
    }
}

/// The parameters of one run. Written as arguments:
/// `--seed 17 --nodes 5 --operations 20 --faults all --chaos 100`.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Setup {
    /// The seed for all random choices.
    pub seed: u64,
    /// How many nodes vote.
    ///
    /// Default: 5.
    pub nodes: usize,
    /// How many calls (broadcasts, requests) the chaos phase makes.
    ///
    /// Default: 20; written as `--operations`. Make this many calls in your test, so that shrinking can remove calls.
    pub calls: usize,
    /// The allowed fault classes. The seed decides which are enabled, and their strength.
    pub faults: FaultClasses,
    /// The length of the chaos phase, in percent of the scenario's default.
    pub chaos: u32,
}

impl Default for Setup {
    /// Seed 0, five nodes, twenty calls, all faults, all of the chaos.
    fn default() -> Self {
        Setup { seed: 0, nodes: 5, calls: 20, faults: FaultClasses::all(), chaos: 100 }
    }
}

impl Setup {
    /// Returns this setup with another seed.
    pub fn seeded(self, seed: u64) -> Self {
        Setup { seed, ..self }
    }

    /// Returns a random fault plan ([`FaultPlan::draw`]) with only the allowed classes.
    /// Disabling one class does not change the parameters of the other classes.
    pub fn draw(&self, rng: &mut fastrand::Rng, down_max: usize) -> FaultPlan {
        self.faults.allow(FaultPlan::draw(rng, down_max))
    }

    /// Scales the `usual` length of the chaos phase by this setup's percentage.
    pub fn chaos(&self, usual: Duration) -> Duration {
        usual * self.chaos / 100
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Setup { seed, nodes, calls, faults, chaos } = self;
        write!(f, "--seed {seed} --nodes {nodes} --operations {calls} --faults {faults} --chaos {chaos}")
    }
}

impl FromStr for Setup {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut setup = Setup::default();
        let mut words = text.split_whitespace();
        while let Some(name) = words.next() {
            let value = words.next().ok_or_else(|| format!("{name} has no value"))?;
            let wrong = |_| format!("{name} {value}: expected an integer");
            match name {
                "--seed" => setup.seed = value.parse().map_err(wrong)?,
                "--nodes" => setup.nodes = value.parse().map_err(wrong)?,
                "--operations" => setup.calls = value.parse().map_err(wrong)?,
                "--faults" => setup.faults = value.parse()?,
                "--chaos" => setup.chaos = value.parse().map_err(wrong)?,
                _ => return Err(format!("unknown argument {name}")),
            }
        }
        Ok(setup)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setup_reads_as_it_is_written() {
        let faults = FaultClasses::none().with(FaultClass::Loss).with(FaultClass::Crash);
        let setup = Setup { seed: 17, nodes: 3, calls: 2, faults, chaos: 25 };
        assert_eq!(setup.to_string(), "--seed 17 --nodes 3 --operations 2 --faults loss,crash --chaos 25");
        assert_eq!(setup.to_string().parse(), Ok(setup));
        assert_eq!("".parse(), Ok(Setup::default()));
        assert!("--faults rain".parse::<Setup>().is_err_and(|why| why.contains("unknown fault 'rain'")));
        assert!("--seed".parse::<Setup>().is_err() && "--seed x".parse::<Setup>().is_err());
    }

    #[test]
    fn what_is_not_allowed_is_off_and_the_rest_as_drawn() {
        let drawn = (0..50).map(|seed| {
            let draw = |faults| Setup { faults, ..Setup::default() }.draw(&mut fastrand::Rng::with_seed(seed), 2);
            (draw(FaultClasses::all()), draw(FaultClasses::all().without(FaultClass::Loss)))
        });
        let mut lossy = 0;
        for (all, some) in drawn {
            lossy += usize::from(all.loss > 0.0);
            assert_eq!(FaultPlan { loss: 0.0, ..all }, some);
        }
        assert!(lossy > 10);
        let none = FaultClasses::none().allow(FaultPlan::all());
        let quiet = FaultPlan { delay: FaultPlan::none().delay, ..FaultPlan::none() };
        assert_eq!((none.loss, none.delay, none.crashes, none.jumps), (0.0, quiet.delay, None, None));
    }
}
