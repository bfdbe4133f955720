//! Access keys in the text protocol.

use super::{DEADLINE, RingWorld};
use nodewright::base::access_key::{AccessKey, Right};
use nodewright::protocol::access_keys::KeyChange;
use nodewright::ring::Ring;
use nodewright::service::ring::member::Talk;
use nodewright::sim::NodeIndex;
use std::time::Duration;

fn change(ring: &mut RingWorld, change: &KeyChange) {
    assert_eq!(ring.world.call(NodeIndex(0), change.proposal(), DEADLINE).expect("a majority").reply, "");
}

fn add(ring: &mut RingWorld, right: Right, prefix: Option<&str>) -> AccessKey {
    let name = format!("{}-{}", right.name(), prefix.is_some());
    let key =
        AccessKey::new(&name, [5; 32], right, Vec::new(), Vec::from_iter(prefix.map(String::from))).expect("valid");
    change(ring, &KeyChange::Add(key.clone()));
    key
}

#[test]
fn each_verb_takes_exactly_the_keys_of_its_rule() {
    let labels = format!(r#""replaces":{:?},"labels":{{"attributes":{{}}}}"#, [0; 32]);
    let relabel = format!(r#"FILE JSON {{"relabel":{{"name":"@","version":1,{labels}}}}}"#);
    // A `@` stands for a name. A verb without one is for the whole cluster, except for the first row.
    let rules = [
        (Right::Monitor, "NODE PING|NODE CLUSTER|NODE STATUS|NETMAP GET"),
        (Right::Monitor, "NETMAP DISCOVER|TOPOLOGY WALK"),
        (
            Right::Read,
            "FILE LIST|FILE PULL @|FILE STAT @|FILE GET 0 1 @|FILE MANIFEST @|FILE EXPLAIN @|STALE FILE STAT @",
        ),
        (Right::Write, "FILE PUSH 0 @|FILE PUSH-IF none 0 @|FILE DELETE @|FILE UNDO @|FILE UNDELETE @"),
        (Right::Read, r#"FILE JSON {"describe":"@"}|FILE JSON {"read":{"name":"@","offset":0,"length":1}}"#),
        (Right::Read, r#"FILE JSON {"list":{"prefix":"@","after":"","delimiter":"","limit":1}}"#),
        (Right::Read, r#"FILE JSON {"uploads":{"prefix":"@"}}"#),
        (Right::Write, relabel.as_str()),
        (Right::Write, r#"FILE JSON {"delete_folder":"@"}"#),
        (Right::Write, r#"FILE JSON {"begin_upload":{"name":"@","labels":{"attributes":{}}}}"#),
        (Right::Write, "FILE PUSH json {\"name\":\"@\",\"size\":0,\"target\":\"file\"}\n{\"attributes\":{}}"),
        (Right::Operate, "NODE HEAL|FILE SCRUB|NODE DRAIN 1|NODE FORGET 1"),
    ];
    let mut ring = RingWorld::built(1, 3, &Ring::default());
    let whole = [Right::Monitor, Right::Read, Right::Write, Right::Operate].map(|right| (right, None));
    for (right, prefix) in whole.into_iter().chain([Right::Read, Right::Write].map(|right| (right, Some("own/")))) {
        let key = add(&mut ring, right, prefix).text();
        assert!(ring.text(1, &format!("AUTH {key}\nNODE SIGNING-KEYS 4\n")).starts_with("OK\nERR AUTH"));
        for (row, (needed, verbs)) in rules.iter().enumerate() {
            for (verb, name) in verbs.split('|').flat_map(|verb| [(verb, "own/f"), (verb, "other")]) {
                let has_place = prefix.is_none() || row == 0 || verb.contains('@') && name == "own/f";
                let answer = ring.text(1, &format!("AUTH {key}\n{}\n", verb.replace('@', name)));
                let is_refused = answer.starts_with("OK\nERR AUTH");
                assert_eq!(is_refused, right < *needed || !has_place, "{right:?} {prefix:?} {verb} {name}: {answer}");
            }
        }
    }
}

#[test]
fn a_removed_key_ends_in_time_also_on_a_node_that_is_cut_off() {
    for seed in 0..6 {
        let mut ring = RingWorld::built(seed, 3, &Ring::default());
        let key = add(&mut ring, Right::Read, None);
        let ping = format!("AUTH {}\nNODE PING\n", key.text());
        assert_eq!(ring.text(2, &ping), "OK\nPONG\n");
        let is_cut_off = seed % 2 == 0;
        if is_cut_off {
            ring.world.partition(&[NodeIndex(2)]);
        }
        change(&mut ring, &KeyChange::Remove(key.name().into()));
        ring.world.run_for(Duration::from_secs(2));
        let answer = ring.world.call(NodeIndex(2), Talk(ping.into()), DEADLINE).expect("an answer");
        let refusal = if is_cut_off { "ERR UNAVAILABLE" } else { "ERR AUTH" };
        let answer = String::from_utf8_lossy(&answer);
        assert!(answer.starts_with(refusal) && !answer.contains("PONG"), "seed {seed}: {answer}");
    }
}

#[test]
fn a_write_that_has_waited_through_the_removal_of_its_key_has_no_effect() {
    for seed in 0..6 {
        let mut ring = RingWorld::built(seed, 3, &Ring::default());
        let key = add(&mut ring, Right::Write, None);
        assert!(ring.push(0, "f", b"kept").contains("STORED"));
        assert_eq!(ring.text(2, &format!("AUTH {}\n", key.text())), "OK\n");
        ring.world.partition(&[NodeIndex(2)]);
        ring.begin(2, format!("AUTH {}\nFILE DELETE f\n", key.text()).into());
        change(&mut ring, &KeyChange::Remove(key.name().into()));
        ring.world.heal();
        ring.wait(10);
        assert_eq!(ring.text(0, "FILE PULL f\n"), "kept", "seed {seed}");
    }
}

#[test]
fn a_write_that_has_failed_at_a_cut_off_node_never_undoes_a_later_one() {
    for seed in 0..6 {
        let mut ring = RingWorld::built(seed, 3, &Ring::default());
        let key = add(&mut ring, Right::Write, None);
        ring.store(0, "f", b"old");
        let leader = ring.leader();
        let cut_off = (leader + 1) % 3;
        assert_eq!(ring.text(cut_off, &format!("AUTH {}\n", key.text())), "OK\n");
        ring.world.partition(&[NodeIndex(cut_off)]);
        let delete = Talk(format!("AUTH {}\nFILE DELETE f\n", key.text()).into());
        let answer = ring.world.call(NodeIndex(cut_off), delete, DEADLINE);
        ring.store(leader, "f", b"new");
        ring.world.heal();
        ring.wait(10);
        assert_eq!(ring.text(leader, "FILE PULL f\n"), "new", "seed {seed}");
        assert!(answer.is_ok_and(|text| text.starts_with(b"OK\nERR UNAVAILABLE")), "seed {seed}");
    }
}
