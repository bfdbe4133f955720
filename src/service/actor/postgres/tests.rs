//! The simulated database is the contract. `tests/python/actors/checks.py` starts the server for this test.

use super::super::database::{Binding, Database, Query};
use super::super::shipping::{Head, Shipment};
use super::super::simulated_database::Table;
use super::super::tasks::block_on;
use super::Postgres;
use nodewright::{Bytes, Node};
use std::sync::Arc;

#[test]
#[ignore = "needs an empty database at DATABASE_URL"]
fn postgres_answers_as_the_simulated_database_does() {
    let postgres = Postgres::new(&std::env::var("DATABASE_URL").expect("DATABASE_URL")).unwrap();
    let node = Node::new("alpha", 0, 1).handle();
    for (seed, actor) in (0..).zip(["one", "two", "three"]) {
        let (mut model, mut rng, mut shipments) = (Table::default(), fastrand::Rng::with_seed(seed), Vec::new());
        for step in 0..400 {
            let key = |rng: &mut fastrand::Rng| {
                String::from_iter((0..rng.usize(0..3)).map(|_| ['\0', 'a', 'B', 'ü'][rng.usize(..4)]))
            };
            let present = model.run(Query::Load(Vec::new())).binding;
            let old = present.unwrap_or(Binding { cluster: 1, head: Head::default() });
            let query = match rng.u32(0..40) {
                0..3 => Query::Bind(u64::MAX - rng.u64(..2)),
                3 if present.is_some() => {
                    Query::Rebind(present.filter(|_| rng.bool()), Binding { cluster: rng.u64(..), ..old })
                }
                4..8 if !shipments.is_empty() => {
                    Query::clone(&shipments[shipments.len() - 1 - rng.usize(..shipments.len().min(2))])
                }
                8..20 => {
                    let (number, clears) = (old.head.number + 1, rng.u32(0..20) == 0);
                    let head =
                        Head { number, stamp: rng.u64(..), cleared: if clears { number } else { old.head.cleared } };
                    let mut state = |_| {
                        (
                            key(&mut rng) + "a",
                            Bytes::from(vec![rng.u8(..); [0, 1, 9, 300_000, 900_000][rng.usize(..5)]]),
                        )
                    };
                    shipments.push(Query::Ship(
                        old,
                        Arc::new(Shipment { head, states: (0..if clears { 0 } else { 4 }).map(&mut state).collect() }),
                    ));
                    shipments[shipments.len() - 1].clone()
                }
                30 => Query::AnyState,
                20..30 => Query::Load((0..rng.usize(0..30)).map(|_| key(&mut rng) + "a").collect()),
                _ => {
                    let (prefix, after) = (key(&mut rng).chars().take(1).collect(), key(&mut rng));
                    Query::Scan { prefix, after, limit: rng.usize(1..9), is_whole: rng.bool() }
                }
            };
            let mut answer = block_on(postgres.run(&node, actor, query.clone(), None)).unwrap();
            assert!(answer.timeline.take().is_some());
            assert!(answer == model.run(query), "{actor}, step {step}: {:?}", answer.binding);
        }
        // A recovered cluster repeats a shipment. The script then compares the sums.
        let run = |query| block_on(postgres.run(&node, actor, query, None)).unwrap().binding;
        let old = run(Query::Load(Vec::new())).unwrap();
        let head = Head { number: old.head.number + 1, ..old.head };
        let shipment = Arc::new(Shipment { head, states: [("last".into(), Bytes::from("1"))].into() });
        let shipped = run(Query::Ship(old, shipment.clone()));
        run(Query::Rebind(shipped, Binding { cluster: 7, head }));
        assert_eq!(run(Query::Ship(Binding { cluster: 7, ..old }, shipment)), Some(Binding { cluster: 7, head }));
    }
}
