//! A user's state machine under random faults. The scenario is the public `machine::check`, applied to a bank.

use super::stacks::chosen;
use super::{Goal, PlantedBug, Scenario};
use nodewright::machine::{self, Applied, StateMachine};
use nodewright::protocol::replicated_log::Mutant;
use nodewright::sim::{FaultClass, RunResult, Setup};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::time::{Duration, UNIX_EPOCH};

/// The one scenario.
pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(BankScenario)]
}

const ACCOUNTS: u8 = 5;
const OPENING_BALANCE: u64 = 100;
const MONEY_STAYS: &str = "money stays";

const GOALS: [Goal; 7] = [
    Goal { what: "commands acknowledged", by: &[] },
    Goal { what: "reads", by: &[] },
    Goal { what: "commands repeated", by: &[FaultClass::Crash, FaultClass::Partition] },
    Goal { what: "unknown outcomes", by: &[FaultClass::Crash, FaultClass::Partition] },
    Goal { what: "log_snapshot_installed", by: &[FaultClass::Crash, FaultClass::Partition] },
    Goal { what: "crashes", by: &[FaultClass::Crash] },
    Goal { what: "partitions", by: &[FaultClass::Partition] },
];

#[derive(Serialize, Deserialize, Copy, Clone, PartialEq)]
enum BankBug {
    Clock,
    HashOrder,
    SkippedField,
    Overdraft,
    SelfTransfer,
}

#[derive(Copy, Clone)]
enum BankMutant {
    Bank(BankBug),
    Log(Mutant),
}

const fn bug(name: &'static str, property: &'static str, about: &'static str) -> PlantedBug {
    PlantedBug { name, property, about }
}

const MUTANTS: [(PlantedBug, BankMutant); 7] = [
    (bug("clock-in-apply", "determinism", "apply reads the system clock"), BankMutant::Bank(BankBug::Clock)),
    (
        bug("hash-order", "determinism", "the order of a hash map chooses an account"),
        BankMutant::Bank(BankBug::HashOrder),
    ),
    (bug("skipped-field", "snapshots", "the snapshot lacks a counter"), BankMutant::Bank(BankBug::SkippedField)),
    (bug("overdraft-panics", "no stop", "an overdraft panics"), BankMutant::Bank(BankBug::Overdraft)),
    (bug("self-transfer", MONEY_STAYS, "a transfer to oneself creates money"), BankMutant::Bank(BankBug::SelfTransfer)),
    (bug("applied-twice", "exactly once", "a repeated proposal is applied twice"), BankMutant::Log(Mutant::ApplyTwice)),
    (bug("lease-read", "linearizability", "a leader reads without a majority"), BankMutant::Log(Mutant::LeaseRead)),
];

const PLANTED: [PlantedBug; 7] =
    [MUTANTS[0].0, MUTANTS[1].0, MUTANTS[2].0, MUTANTS[3].0, MUTANTS[4].0, MUTANTS[5].0, MUTANTS[6].0];

#[derive(Serialize, Deserialize)]
struct Bank {
    /// A hash map is fine as long as its order decides nothing.
    balances: HashMap<u8, u64>,
    transfers: u64,
    #[serde(skip)]
    transfers_in_memory: u64,
    changed_at: Option<Duration>,
    bug: Option<BankBug>,
}

#[derive(Serialize, Deserialize)]
struct Transfer {
    from: u8,
    /// `None` pays the poorest account.
    to: Option<u8>,
    amount: u64,
}

impl Bank {
    fn new(bug: Option<BankBug>) -> Self {
        let balances = (0..ACCOUNTS).map(|account| (account, OPENING_BALANCE)).collect();
        Bank { balances, transfers: 0, transfers_in_memory: 0, changed_at: None, bug }
    }

    fn poorest(&self) -> Option<u8> {
        let breaks_ties = self.bug != Some(BankBug::HashOrder);
        let rank = |(account, balance): &(&u8, &u64)| (**balance, breaks_ties.then_some(**account));
        self.balances.iter().min_by_key(rank).map(|(account, _)| *account)
    }
}

impl StateMachine for Bank {
    const NAME: &'static str = "bank";
    type Command = Transfer;
    /// The number of the transfer and the payer's new balance; `None` for an overdraft.
    type Output = Option<(u64, u64)>;

    fn apply(&mut self, at: Applied, Transfer { from, to, amount }: Transfer) -> Self::Output {
        let to = to.or_else(|| self.poorest())?;
        let (left, before) = (self.balances[&from].checked_sub(amount), self.balances[&to]);
        assert!(left.is_some() || self.bug != Some(BankBug::Overdraft), "account {from} is overdrawn");
        self.balances.insert(from, left?);
        let before = if self.bug == Some(BankBug::SelfTransfer) { before } else { self.balances[&to] };
        self.balances.insert(to, before + amount);
        self.changed_at =
            Some(if self.bug == Some(BankBug::Clock) { UNIX_EPOCH.elapsed().unwrap_or_default() } else { at.time });
        self.transfers += 1;
        self.transfers_in_memory += 1;
        let number = if self.bug == Some(BankBug::SkippedField) { self.transfers_in_memory } else { self.transfers };
        Some((number, self.balances[&from]))
    }
}

fn transfer(rng: &mut fastrand::Rng) -> Transfer {
    let to = (rng.u32(..4) > 0).then(|| rng.u8(..ACCOUNTS));
    Transfer { from: rng.u8(..ACCOUNTS), to, amount: 20 * rng.u64(1..=4) }
}

struct BankScenario;

impl Scenario for BankScenario {
    fn name(&self) -> String {
        "bank".to_string()
    }

    fn about(&self) -> &'static str {
        "a user's state machine is linearizable, applies each command once, and has equal replicas"
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        1..=5
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &PLANTED
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let (in_bank, in_log) = match chosen(&MUTANTS, planted) {
            Some(BankMutant::Bank(bug)) => (Some(bug), None),
            Some(BankMutant::Log(mutant)) => (None, Some(mutant)),
            None => (None, None),
        };
        let check = machine::check(move || Bank::new(in_bank), transfer)
            .invariant(MONEY_STAYS, |bank| bank.balances.values().sum::<u64>() == u64::from(ACCOUNTS) * OPENING_BALANCE)
            .log_mutant(in_log);
        if super::chaos::has_faulty_machine(setup, setup.nodes) { check.faulty_machine() } else { check }.run_one(setup)
    }
}
