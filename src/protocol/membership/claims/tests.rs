//! Claims under arbitrary schedules: any voter may want any exclusion at any time, and reports may wait for any time.

use super::*;
use crate::base::id::NodeId;
use std::collections::VecDeque;

fn voter(at: usize) -> Incarnation {
    Incarnation::new(NodeId(at as u64), 1)
}

/// The ended set of a sender, with its report.
type Sent = (Vec<Incarnation>, ClaimReport);

/// Voters without detector, clock or restarts. An excluded voter goes on, as if it never heard of its end.
struct Mesh {
    claims: Vec<Claims>,
    ended: Vec<EndedSet>,
    wanted: Vec<Vec<Incarnation>>,
    links: BTreeMap<(usize, usize), VecDeque<Sent>>,
    excluded: BTreeSet<Incarnation>,
}

impl Mesh {
    fn new(voters: usize) -> Self {
        Mesh {
            claims: (0..voters).map(|_| Claims::default()).collect(),
            ended: (0..voters).map(|_| EndedSet::default()).collect(),
            wanted: vec![Vec::new(); voters],
            links: BTreeMap::new(),
            excluded: BTreeSet::new(),
        }
    }

    fn want(&mut self, at: usize, targets: &[usize]) {
        self.wanted[at] = targets.iter().copied().map(voter).collect();
        self.flush(at);
    }

    fn end(&mut self, at: usize, incarnations: Vec<Incarnation>) {
        for incarnation in incarnations {
            self.ended[at].add(incarnation, usize::MAX);
            self.claims[at].peer_ended(incarnation, usize::MAX);
        }
    }

    fn flush(&mut self, at: usize) {
        let (count, claims, ended) = (self.claims.len(), &mut self.claims[at], &self.ended[at]);
        let open = |other: &Incarnation| *other != voter(at) && !ended.covers(*other);
        let peers = (0..count).map(voter).filter(open).map(|peer| (peer, false)).collect();
        let voters = Electorate { me: voter(at), joined: true, majority: count / 2 + 1, peers, ended };
        claims.claim(self.wanted[at].iter().copied().chain(claims.abandoned()).filter(open).collect(), &voters);
        let confirmed = claims.confirmed(&voters);
        self.excluded.extend(&confirmed);
        self.end(at, confirmed);
        for to in (0..count).filter(|to| *to != at && !self.ended[at].covers(voter(*to))) {
            let report = self.claims[at].report(voter(to), true, false);
            self.links.entry((at, to)).or_default().extend(report.map(|it| (self.ended[at].incarnations(), it)));
        }
    }

    fn arrive(&mut self, from: usize, to: usize) -> bool {
        let Some((ended, report)) = self.links.entry((from, to)).or_default().pop_front() else { return false };
        if !self.ended[to].covers(voter(from)) {
            self.end(to, ended);
            self.claims[to].receive(voter(from), report);
            self.flush(to);
        }
        true
    }

    /// Passes all reports between `some` voters, until no report is left.
    fn settle(&mut self, some: &[usize]) {
        let pairs: Vec<_> = some.iter().flat_map(|from| some.iter().map(|to| (*from, *to))).collect();
        let calm = (0..100).any(|_| pairs.iter().filter(|(from, to)| self.arrive(*from, *to)).count() == 0);
        assert!(calm, "the reports never stop");
    }
}

#[test]
fn no_schedule_excludes_more_than_a_minority() {
    let mut at_the_limit = 0;
    for seed in 0..600 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let count = rng.usize(3..=5);
        let mut mesh = Mesh::new(count);
        for _ in 0..12 {
            mesh.want(rng.usize(0..count), &[rng.usize(0..count), rng.usize(0..count)][rng.usize(0..2)..]);
            let slow: Vec<_> = (0..count * count).map(|_| rng.u32(0..3) == 0).collect();
            for _ in 0..rng.usize(0..150) {
                let link = rng.usize(0..count * count);
                if !slow[link] {
                    mesh.arrive(link / count, link % count);
                }
            }
        }
        mesh.settle(&Vec::from_iter(0..count));
        assert!(2 * mesh.excluded.len() < count, "seed {seed}: {:?} of {count}", mesh.excluded);
        at_the_limit += usize::from(mesh.excluded.len() == (count - 1) / 2);
    }
    assert!(at_the_limit > 300, "{at_the_limit}");
}

#[test]
fn claimants_that_cannot_hear_each_other_learn_of_each_other_from_their_witness() {
    let mut mesh = Mesh::new(3);
    mesh.want(0, &[1]);
    mesh.want(1, &[0]);
    for _ in 0..10 {
        for (from, to) in [(0, 2), (1, 2), (2, 0), (2, 0), (2, 1), (2, 1)] {
            mesh.arrive(from, to);
        }
    }
    assert!(mesh.excluded.len() <= 1, "{:?}", mesh.excluded);
}

#[test]
fn of_two_claims_that_do_not_fit_together_one_succeeds() {
    let mut mesh = Mesh::new(3);
    mesh.want(0, &[1]);
    mesh.want(1, &[0]);
    mesh.settle(&[0, 1, 2]);
    assert_eq!(mesh.excluded, [voter(1)].into());
}

#[test]
fn a_withdrawn_claim_frees_its_target_as_a_witness() {
    let mut mesh = Mesh::new(3);
    mesh.want(0, &[1]);
    mesh.arrive(0, 2);
    mesh.want(2, &[0]);
    mesh.settle(&[1, 2]);
    assert_eq!(mesh.excluded.len(), 0, "voter 0 may have excluded voter 1");
    mesh.want(0, &[]);
    mesh.arrive(0, 2);
    mesh.settle(&[1, 2]);
    assert_eq!(mesh.excluded, [voter(0)].into());
}

#[test]
fn the_claim_of_an_ended_claimant_is_finished_only_if_it_may_have_succeeded() {
    for confirming in [false, true] {
        let mut mesh = Mesh::new(5);
        mesh.want(0, &[1]);
        for (from, to) in [(0, 2), (0, 3), (2, 0), (3, 0)] {
            mesh.arrive(from, to);
        }
        if confirming {
            mesh.arrive(0, 2);
        }
        for at in 1..5 {
            mesh.end(at, vec![voter(0)]);
            mesh.flush(at);
        }
        mesh.settle(&[1, 2, 3, 4]);
        assert_eq!(mesh.excluded.contains(&voter(1)), confirming);
    }
}

#[test]
fn a_new_incarnation_holds_what_its_greeting_names_until_that_is_withdrawn() {
    let mut claims = Claims::default();
    let report =
        |greeting, at_risk: &[Incarnation]| ClaimReport { greeting, at_risk: at_risk.into(), ..<_>::default() };
    claims.receive(voter(1), report(true, &[voter(2), voter(3)]));
    claims.receive(voter(1), report(false, &[voter(3), voter(4)]));
    assert_eq!(claims.at_risk().incarnations(), [voter(3)]);
    claims.peer_ended(voter(1), 5);
    assert_eq!(claims.at_risk().incarnations(), [voter(3)]);
}
