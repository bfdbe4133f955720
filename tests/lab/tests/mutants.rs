//! Mutation tests: every property has a mutant that its check must report under the property's name.
//! A check that cannot fail is a defect.
//!
//! The bugs of the transport's gate are in builds for tests alone, and stand
//! beside their tests in `src/runtime/transport/planted`.
//!
//! One table: `cargo test --profile worlds --test lab mutants -- --nocapture` shows it.

use nodewright::sim::Setup;
use nodewright_lab::scenario::{self, PlantedBug};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// A mutant and the check that detected it.
pub struct Row {
    /// The property, as in [`PROPERTIES`].
    pub property: &'static str,
    /// The bug.
    pub mutant: String,
    /// The scenario, model or test that detected the mutant.
    pub caught_by: String,
    /// How many seeds, or states, it took.
    pub needed: String,
}

/// Where rows come from; each panics if one of its bugs is not caught.
const PROVIDERS: &[fn() -> Vec<Row>] = &[
    simulated,
    crate::models::mutants::rows,
    crate::models::ring::rows,
    crate::sim_ring_planted::rows,
    crate::actor_schedules::rows,
];

/// Every property that is promised by now.
const PROPERTIES: &[&str] = &[
    "link: no duplication",
    "link: no creation",
    "link: order",
    "link: reliable delivery",
    "gate: nothing of an earlier life",
    "best effort: validity",
    "reliable: no duplication",
    "reliable: no creation",
    "reliable: agreement",
    "uniform: no creation",
    "uniform: uniform agreement",
    "FIFO: order",
    "causal: order",
    "detectors: completeness",
    "detectors: eventual accuracy",
    "membership: ended by majority",
    "membership: a majority remains",
    "election: one leader an epoch",
    "election: lower epochs refused",
    "election: epochs only rise",
    "election: one rank an election",
    "ring: what is listed can be read",
    "ring: nothing is left in stage",
    "ring: no wrong byte",
    "ring: no garbage remains",
    "ring: copies are what was pushed",
    "catalog: a stored chunk keeps a copy",
    "catalog: without a loss, each holder has its copy",
    "catalog: in calm, only the holders have copies",
    "log: durability",
    "log: one time",
    "log: one cluster",
    "log: no duplication",
    "log: deleting makes room",
    "log: linearizability",
    "log: log agreement",
    "log: votes are kept",
    "log: terms only rise",
    "log: honest disks serve",
    "documents: linearizability",
    "documents: exactly once",
    "documents: index and scan agree",
    "documents: watch without gap",
    "documents: one holder",
    "documents: atomicity",
    "documents: pages show one state",
    "documents: writes by filter",
    "documents: equal states",
    "documents: equal replays",
    "documents: honest disks serve",
    "machines: determinism",
    "machines: snapshots",
    "machines: no stop",
    "machines: own invariants",
    "machines: exactly once",
    "machines: linearizability",
    "stego: no assignment of a lower epoch",
    "stego: recorded at most once",
    "stego: no orphans",
    "stego: lower attempts refused",
    "stego: no task dropped silently",
    "stego: right results",
    "sharing: at most the granted views",
    "sharing: only a crash loses a view",
    "sharing: every share is counted",
    "sharing: both sides show the same count",
    "sharing: a revocation ends the views",
    "sharing: every request ends",
    "overview: services go on after a yes",
    "overview: the number of lost files is right",
    "overview: all is well only if all works",
    "overview: a no has a cause",
    "map: linearizability",
    "locks: mutual exclusion",
    "locks: tokens rise",
    "locks: no lease ends early",
    "locks: leases of the dead end",
    "actors: durability",
    "actors: exactly once",
    "actors: order of a sender",
    "actors: timers fire",
    "actors: every call ends",
    "actors: linearizability",
    "actors: no timer is early",
    "actors: one effect outside",
    "actors: a stored message has one effect, or is parked",
    "actors: order between two actors",
    "actors: one effect key",
    "actors: nothing is stored after the deadline",
    "actors: a deleted state never returns",
    "voters: uniform agreement",
    "steering: moves are a tenure apart",
    "steering: an advantage lasts before a move",
    "steering: in calm the idlest leads",
    "log: promises are durable",
    "log: a leader's term is durable",
    "log: entries apply without a gap",
    "locks: leased keys have leases",
    "actors: one turn for each actor",
    "documents: totals equal a recount",
    "ring: totals equal a recount",
    "ring: index entries have records",
    "reliable: watermarks never fall",
];

/// The property, the scenario of the simulator, its planted bug.
const SIMULATED: &[(&str, &str, &str)] = &[
    ("link: no duplication", "link", "dedupe-dropped"),
    ("link: no creation", "link", "incarnation-forgotten"),
    ("link: order", "link", "early-taken"),
    ("link: reliable delivery", "link", "never-resent"),
    ("gate: nothing of an earlier life", "link", "earlier-life-heard"),
    ("best effort: validity", "best-effort", "self-skipped"),
    ("best effort: validity", "best-effort", "first-error-stops"),
    ("reliable: no duplication", "reliable", "dedupe-dropped"),
    ("reliable: no duplication", "reliable", "feed-end-trusted"),
    ("reliable: no creation", "reliable", "incarnation-forgotten"),
    ("reliable: agreement", "reliable", "no-relay-no-pull"),
    ("reliable: agreement", "core.reliable", "no-relay-no-pull"),
    ("uniform: uniform agreement", "uniform", "first-copy"),
    ("uniform: uniform agreement", "core.uniform", "first-copy"),
    ("uniform: uniform agreement", "uniform", "amnesiac-acks"),
    ("uniform: uniform agreement", "core.uniform", "amnesiac-acks"),
    ("FIFO: order", "reliable.fifo", "on-arrival"),
    ("causal: order", "reliable.causal", "on-arrival"),
    ("causal: order", "uniform.causal", "on-arrival"),
    ("causal: order", "reliable.causal", "lamport-for-vectors"),
    ("causal: order", "reliable.causal", "lost-cause-skipped"),
    ("detectors: completeness", "detector.phi", "acks-feed-the-estimator"),
    ("detectors: eventual accuracy", "detector.growing", "timeout-never-grows"),
    ("membership: ended by majority", "detector.fixed", "one-opinion-ends"),
    ("membership: a majority remains", "uniform", "votes-end-at-once"),
    ("uniform: uniform agreement", "uniform", "unjoined-witness"),
    ("election: one leader an epoch", "election.safe", "epoch-reused"),
    ("election: lower epochs refused", "election.textbook", "old-coordinator-accepted"),
    ("election: lower epochs refused", "election.textbook", "no-fence"),
    ("election: one rank an election", "election.textbook", "score-not-frozen"),
    ("election: epochs only rise", "election.textbook", "epoch-not-persisted"),
    ("log: terms only rise", "log", "sync-dropped"),
    ("log: durability", "log", "ack-before-majority"),
    ("log: durability", "log", "extent-ignored"),
    ("log: durability", "log.copies", "copies-trusted"),
    ("log: durability", "log.rollbacks", "marks-ignored"),
    ("log: durability", "log.rollbacks", "marks-not-stored"),
    ("log: durability", "log.rollbacks", "votes-before-witnesses"),
    ("log: one time", "log", "own-clock-trusted"),
    ("log: one cluster", "log.rivals", "rivals-ignored"),
    ("log: deleting makes room", "log.full", "no-ballast"),
    ("log: no duplication", "log", "applied-twice"),
    ("log: linearizability", "log", "lease-read"),
    ("log: votes are kept", "log", "segment-torn"),
    ("log: votes are kept", "log", "vote-not-persisted"),
    ("log: votes are kept", "log", "term-forgotten"),
    ("log: honest disks serve", "log", "snapshot-unsynced"),
    ("documents: writes by filter", "documents", "filter-unchecked"),
    ("documents: linearizability", "documents", "read-without-quorum"),
    ("documents: linearizability", "documents", "lease-read"),
    ("documents: exactly once", "documents", "applied-twice"),
    ("documents: index and scan agree", "documents", "index-not-updated"),
    ("documents: watch without gap", "documents", "watch-late"),
    ("documents: one holder", "documents", "unique-blind"),
    ("documents: atomicity", "documents", "half-a-batch"),
    ("documents: pages show one state", "documents", "cursor-unpinned"),
    ("documents: equal replays", "documents", "local-limits"),
    ("documents: equal states", "documents", "one-replica-differs"),
    ("documents: honest disks serve", "documents", "snapshot-unsynced"),
    ("machines: determinism", "bank", "clock-in-apply"),
    ("machines: determinism", "bank", "hash-order"),
    ("machines: snapshots", "bank", "skipped-field"),
    ("machines: no stop", "bank", "overdraft-panics"),
    ("machines: own invariants", "bank", "self-transfer"),
    ("machines: exactly once", "bank", "applied-twice"),
    ("machines: linearizability", "bank", "lease-read"),
    ("ring: nothing is left in stage", "ring", "keeps-incomplete"),
    ("ring: no wrong byte", "ring", "stores-broken-stream"),
    ("ring: no garbage remains", "ring", "never-settles"),
    ("ring: what is listed can be read", "ring", "ack-before-sync"),
    ("stego: no assignment of a lower epoch", "stego", "no-fence"),
    ("stego: recorded at most once", "stego", "recorded-twice"),
    ("stego: no orphans", "stego", "orphans-forgotten"),
    ("stego: lower attempts refused", "stego", "fence-unchecked"),
    ("stego: no task dropped silently", "stego", "overflow-dropped"),
    ("stego: right results", "stego", "remembered-by-number"),
    ("steering: moves are a tenure apart", "steering", "no-tenure"),
    ("steering: an advantage lasts before a move", "steering", "at-once"),
    ("steering: in calm the idlest leads", "steering", "never-asks"),
    ("voters: uniform agreement", "voters", "first-copy"),
    ("sharing: at most the granted views", "sharing", "ticket-opens-twice"),
    ("sharing: at most the granted views", "sharing", "grant-resets-count"),
    ("sharing: at most the granted views", "sharing", "refusal-ignored"),
    ("sharing: at most the granted views", "sharing", "view-taken-twice"),
    ("sharing: only a crash loses a view", "sharing", "repetition-applied"),
    ("sharing: only a crash loses a view", "sharing", "late-view-dropped"),
    ("sharing: every share is counted", "sharing", "share-without-count"),
    ("sharing: both sides show the same count", "sharing", "stale-counts"),
    ("sharing: a revocation ends the views", "sharing", "revocation-ignored"),
    ("sharing: every request ends", "sharing", "requests-wait-forever"),
    ("overview: services go on after a yes", "overview", "own-vote-counts"),
    ("overview: the number of lost files is right", "overview", "files-ignored"),
    ("overview: a no has a cause", "overview", "spare-voter-needed"),
    ("overview: all is well only if all works", "overview.services", "proofs-ignored"),
    ("map: linearizability", "map", "conditions-ignored"),
    ("map: linearizability", "map", "list-from-one"),
    ("locks: mutual exclusion", "locks", "fence-ignored"),
    ("locks: tokens rise", "locks", "tokens-fall"),
    ("locks: no lease ends early", "locks", "renewal-unchecked"),
    ("locks: no lease ends early", "locks", "valid-from-reply"),
    ("locks: leases of the dead end", "locks", "never-expires"),
    ("actors: durability", "actors", "answers-early"),
    ("actors: exactly once", "actors", "outcomes-forgotten"),
    ("actors: exactly once", "actors", "keys-forgotten"),
    ("actors: order of a sender", "actors", "resends-reversed"),
    ("actors: timers fire", "actors", "timers-forgotten"),
    ("actors: every call ends", "actors", "nobody-watches"),
    ("actors: durability", "actors", "fence-ignored"),
    ("actors: linearizability", "actors", "reads-trust-lease"),
    ("actors: no timer is early", "actors", "timers-early"),
    ("actors: one effect outside", "actors", "timers-unstored"),
    ("actors: timers fire", "actors", "failed-timers-dropped"),
    ("actors: exactly once", "actors", "keys-not-held"),
    ("actors: a stored message has one effect, or is parked", "actors.mail", "sends-unstored"),
    ("actors: a stored message has one effect, or is parked", "actors.mail", "marks-forgotten"),
    ("actors: order between two actors", "actors.mail", "failures-overtaken"),
    ("actors: one effect key", "actors.mail", "ids-drift"),
    ("actors: nothing is stored after the deadline", "actors.mail", "late-handlers-store"),
    ("actors: a deleted state never returns", "actors.mail", "deleted-actors-live"),
    ("actors: every call ends", "actors.database", "confirms-unshipped"),
    ("log: promises are durable", "log", "votes-early"),
    ("log: a leader's term is durable", "log.growth", "leads-early"),
    ("log: log agreement", "log.growth", "term-led-twice"),
    ("log: entries apply without a gap", "log", "empty-entries-dropped"),
    ("locks: leased keys have leases", "locks", "owners-stay"),
    ("actors: one turn for each actor", "actors", "turns-overlap"),
    ("documents: totals equal a recount", "documents", "index-drifts"),
    ("ring: totals equal a recount", "ring", "totals-drift"),
    ("ring: index entries have records", "ring", "index-not-moved"),
    ("reliable: watermarks never fall", "reliable", "offers-again"),
];

/// So many worlds must find each bug. For a rarer bug, add a setup below, or a schedule to its scenario.
const WORLDS_MAX: u64 = 50;
/// So many worlds with the default setup must find the bugs of [`SETUPS`].
const ORDINARY_WORLDS_MAX: u64 = 4000;

/// Scenario, bug, and a setup in which its case is frequent.
const SETUPS: &[(&str, &str, &str)] = &[
    ("uniform", "first-copy", "--faults partition,crash --operations 160 --chaos 1"),
    ("uniform", "amnesiac-acks", "--faults partition,crash --operations 160 --chaos 1"),
    ("uniform", "unjoined-witness", "--nodes 3 --faults partition,crash --operations 160 --chaos 1"),
    ("uniform", "votes-end-at-once", "--nodes 3 --faults partition --operations 200 --chaos 1"),
    ("core.uniform", "first-copy", "--nodes 3 --operations 300"),
    ("core.uniform", "amnesiac-acks", "--nodes 3 --operations 300 --chaos 20"),
    ("reliable.fifo", "on-arrival", "--operations 100 --chaos 30"),
    ("log", "lease-read", "--nodes 3 --operations 80 --chaos 50"),
    ("log", "extent-ignored", "--nodes 3 --faults crash --operations 5"),
    ("log", "segment-torn", "--faults crash --operations 100 --chaos 50"),
    ("documents", "applied-twice", "--nodes 3 --operations 40"),
    ("documents", "half-a-batch", "--nodes 1 --faults none --operations 60 --chaos 20"),
    ("documents", "one-replica-differs", "--nodes 3 --faults none --operations 60 --chaos 20"),
    ("documents", "snapshot-unsynced", "--nodes 3 --faults crash --operations 60 --chaos 50"),
    ("bank", "lease-read", "--nodes 3 --operations 80 --chaos 50"),
    ("ring", "never-settles", "--nodes 3 --faults none --operations 8 --chaos 20"),
    ("stego", "no-fence", "--nodes 3 --faults partition,pause --operations 40"),
    ("sharing", "repetition-applied", "--nodes 3 --faults loss,cut,delay,pause"),
    ("sharing", "late-view-dropped", "--nodes 3 --faults loss,cut,delay,pause"),
    ("locks", "renewal-unchecked", "--nodes 3 --faults delay,loss,pause,partition --operations 60"),
    ("locks", "valid-from-reply", "--nodes 3 --faults partition,delay --operations 300 --chaos 10"),
    ("actors", "fence-ignored", "--nodes 3 --faults jump --chaos 50"),
    ("actors", "timers-early", "--nodes 3 --faults loss,delay --operations 40 --chaos 300"),
];

/// Searches a world that violates the bug's own property, and is right without the bug. Returns the bug and the seed.
fn search(what: &str, mutant: &str, setup: Setup, worlds: u64) -> Result<(PlantedBug, u64), String> {
    let scenario = scenario::find(what)?;
    let planted = scenario.mutants().iter().find(|planted| planted.name == mutant);
    let planted = planted.ok_or_else(|| format!("{what} has no bug {mutant}"))?;
    let shows_it = |seed: &u64| {
        // A bug may also cause a panic, which proves nothing about the check.
        let outcome = catch_unwind(AssertUnwindSafe(|| scenario.run(&setup.seeded(*seed), Some(planted))));
        outcome.is_ok_and(|outcome| outcome.violates(planted.property))
    };
    let missed = || format!("{what} --mutant {mutant}: '{}' held in {worlds} worlds", planted.property);
    let seed = (0..worlds).find(shows_it).ok_or_else(missed)?;
    let unplanted = scenario.run(&setup.seeded(seed), None).result;
    unplanted.map_err(|violation| format!("{what} {} fails without a bug: {violation}", setup.seeded(seed)))?;
    Ok((*planted, seed))
}

fn simulated() -> Vec<Row> {
    let (mut rows, mut failures) = (Vec::new(), Vec::new());
    for (property, what, mutant) in SIMULATED {
        let setup = SETUPS.iter().find(|it| (it.0, it.1) == (*what, *mutant)).map_or("", |it| it.2);
        match search(what, mutant, setup.parse().expect("a setup"), WORLDS_MAX) {
            Ok((planted, seed)) => rows.push(Row {
                property,
                mutant: format!("{} ({mutant})", planted.about),
                caught_by: format!("nodewright-lab sim --scenario {what} {setup}"),
                needed: format!("{} seeds", seed + 1),
            }),
            Err(failure) => failures.push(failure),
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
    rows
}

#[test]
#[ignore = "takes minutes: `.ci/long rare_mutants` runs it"]
fn ordinary_worlds_find_the_bugs_that_have_a_setup() {
    for (what, mutant, _) in SETUPS {
        let (_, seed) = search(what, mutant, Setup::default(), ORDINARY_WORLDS_MAX).unwrap();
        println!("{what} --mutant {mutant}: {} seeds", seed + 1);
    }
}

/// The properties that no row is about.
fn without_row(properties: &[&'static str], rows: &[Row]) -> Vec<&'static str> {
    properties.iter().copied().filter(|property| rows.iter().all(|row| row.property != *property)).collect()
}

#[test]
fn every_property_has_a_planted_bug_that_it_catches() {
    let rows: Vec<Row> = PROVIDERS.iter().flat_map(|provider| provider()).collect();
    println!("\n| property | planted bug | caught by | needed |\n|---|---|---|---|");
    for Row { property, mutant, caught_by, needed } in &rows {
        println!("| {property} | {mutant} | {caught_by} | {needed} |");
    }
    println!("{} planted bugs caught, {} properties", rows.len(), PROPERTIES.len());
    let missing = without_row(PROPERTIES, &rows);
    assert!(missing.is_empty(), "no planted bug breaks {missing:?}");
    let unknown: Vec<_> =
        rows.iter().filter(|row| !PROPERTIES.contains(&row.property)).map(|row| row.property).collect();
    assert!(unknown.is_empty(), "not in the list of properties: {unknown:?}");
}

#[test]
fn each_simulated_bug_breaks_a_property_of_the_list() {
    let unknown: Vec<_> = SIMULATED.iter().filter(|(property, ..)| !PROPERTIES.contains(property)).collect();
    assert!(unknown.is_empty(), "{unknown:?}");
}

#[test]
fn a_property_without_a_row_is_noticed() {
    let row = |property| Row { property, mutant: String::new(), caught_by: String::new(), needed: String::new() };
    assert_eq!(without_row(&["one", "two", "three"], &[row("one"), row("three")]), ["two"]);
}
