//! The level of an entry decides its checks, also when a snapshot's journal is replayed.

use super::digest::Digest;
use super::entry::{Action, Entry, Outcome, encoded, with_tail};
use super::{Applied, MachineHost, MachineType, StateMachine, Versions};
use crate::base::encoding::{Layout, join, to_described, to_whole};
use crate::base::id::NodeId;
use crate::protocol::replicated_log::{LogId, StateMachine as _};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Default)]
struct Levels(Vec<u8>);

#[derive(Serialize, Deserialize)]
struct Pay {
    #[serde(alias = "amount")]
    cents: u64,
    plan: Plan,
}

#[derive(Serialize, Deserialize)]
enum Plan {
    Basic,
    #[serde(other)]
    Other,
}

#[derive(Serialize, Deserialize)]
struct NewPay {
    cents: u64,
    plan: String,
    limit: Option<u64>,
}

impl StateMachine for Levels {
    const NAME: &'static str = "levels";
    type Command = Pay;
    type Output = Option<()>;

    fn apply(&mut self, at: Applied, _: Pay) -> Option<()> {
        self.0.push(at.level);
        Some(())
    }
}

fn host() -> MachineHost {
    MachineHost::new([(Levels::NAME, MachineType::new(Levels::default, Versions::new(0)))].into())
}

fn pay(plan: &str, limit: Option<u64>) -> Vec<u8> {
    to_whole(&NewPay { cents: 1, plan: plan.into(), limit }).unwrap()
}

fn apply(host: &mut MachineHost, index: u64, level: u8, body: &[u8]) -> Outcome {
    host.set_level(level);
    let entry = Entry { name: Levels::NAME, action: Action::Command { time_ms: 7, body, initial: &[] } };
    postcard::from_bytes(&host.apply(LogId { index, term: 1 }, &encoded(&entry))).unwrap()
}

#[test]
fn entries_of_level_2_keep_their_faults_and_their_hash() {
    for body in [pay("Basic", Some(0)), pay("Gold", None)] {
        let mut old = host();
        let outcome = apply(&mut old, 1, 2, &body);
        assert!(matches!(outcome, Outcome::Done { output: Ok(null), .. } if null[..] == [0xf6]));
        assert_eq!(old.hash(), join(0, [7, body.len() as u64 + 64, 0, 0, 0].into_iter().fold(0, join)));
        assert!(matches!(apply(&mut host(), 1, 3, &body), Outcome::Kept(why) if why.contains("does not know")));
    }
}

#[test]
fn a_journal_remembers_the_level_of_each_command() {
    let (mut first, mut second, mut snapshot) = (host(), host(), Vec::new());
    let renamed = to_described(&serde_json::json!({"amount": 1, "plan": "Basic"})).unwrap();
    apply(&mut first, 1, 2, &pay("Gold", Some(0)));
    apply(&mut first, 2, 2, &renamed);
    assert!(matches!(apply(&mut first, 3, 3, &renamed), Outcome::DoneAt { level: 3, output: Err(_), .. }));
    first.snapshot(&mut snapshot);
    second.set_level(3);
    second.restore(3, &snapshot).unwrap();
    let read =
        second.read(Levels::NAME, |state, now| Some((crate::component::with_type::<Levels>(state)?.0.clone(), now)));
    assert_eq!(read, Ok((vec![2, 2, 3], 3)));
    assert_eq!(first.hash(), second.hash());
}

#[test]
fn layouts_count_from_level_3_on_and_outlast_a_snapshot() {
    let report = |node: u64, state: Option<NewPay>| {
        let (digest, layout) = (Digest::of(&state).unwrap(), Layout::of(&state, 0).unwrap());
        let action = Action::Report { check: 2, node: NodeId(node), digest, bytes: 1 };
        with_tail(&Entry { name: Levels::NAME, action }, layout.bytes())
    };
    for level in [2, 3] {
        let (mut first, mut second, mut snapshot) = (host(), host(), Vec::new());
        apply(&mut first, 1, level, &pay("Basic", None));
        let check = Entry { name: Levels::NAME, action: Action::Check { after: 0, majority: 3 } };
        first.apply(LogId { index: 2, term: 1 }, &encoded(&check));
        first.apply(LogId { index: 3, term: 1 }, &report(1, None));
        first.snapshot(&mut snapshot);
        second.set_level(level);
        second.restore(3, &snapshot).unwrap();
        for host in [&mut first, &mut second] {
            host.apply(
                LogId { index: 4, term: 1 },
                &report(2, Some(NewPay { cents: 1, plan: "a".into(), limit: None })),
            );
            assert_eq!(matches!(apply(host, 5, level, &pay("Basic", None)), Outcome::Refused(_)), level == 3);
        }
        assert_eq!(first.hash(), second.hash());
    }
}
