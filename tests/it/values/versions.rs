//! Stored values pass through an older type and come back equal, or the older type refuses them.

use super::family::five;
use super::{TIMEOUT, cluster, values};
use fastrand::Rng;
use nodewright::Encoding;
use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::machine::{Applied, Consistency, StateMachine, decode_whole, encode_whole};
use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt::Debug;
use std::time::Duration;

values! {
    #[derive(Default, Eq, Hash)]
    struct Old { spent: u64 }
    #[derive(Default, Eq, Hash)]
    struct New {
        spent: u64,
        limit: Option<u64>,
        a_note_with_a_very_long_name: Option<String>,
        #[serde(default)] count: u8,
        #[serde(default)] tags: Vec<u8>,
    }
    #[derive(Eq, Hash)]
    struct Renamed { #[serde(alias = "spent")] cents: u64 }

    #[serde(bound(deserialize = "T: DeserializeOwned + Eq + std::hash::Hash"))]
    enum Within<T: Eq + std::hash::Hash> {
        Plain(T),
        List(Vec<T>),
        Set(HashSet<T>),
        Values(HashMap<String, T>),
        Keys(HashMap<T, u8>),
        Flat(Flat<T>),
        Tagged(Tagged<T>),
        Untagged(Untagged<T>),
    }
    struct Flat<T> { id: u8, #[serde(flatten)] inner: T }
    #[serde(tag = "type")]
    enum Tagged<T> { Card(T) }
    #[serde(untagged)]
    enum Untagged<T> { Number(u8), Card(T) }
}

impl New {
    /// Fills at most one of the new fields.
    fn seeded(seed: u64) -> New {
        let mut new = New::plain(Rng::with_seed(seed).u64(..3));
        match seed % 8 {
            0 => new.limit = Some(0),
            1 => new.limit = Some(seed),
            2 => new.a_note_with_a_very_long_name = Some(String::new()),
            3 => new.count = 1,
            4 => new.tags = vec![0],
            _ => {}
        }
        new
    }

    fn plain(spent: u64) -> New {
        New { spent, ..New::default() }
    }

    fn is_plain(&self) -> bool {
        *self == New::plain(self.spent)
    }
}

/// Puts `one` into each container, in collections behind others.
fn within<T: Clone + Eq + std::hash::Hash>(one: T, other: fn(u64) -> T) -> [Within<T>; 8] {
    let all = || (10..15).map(other).chain([one.clone()]);
    [
        Within::Plain(one.clone()),
        Within::List(all().collect()),
        Within::Set(all().collect()),
        Within::Values((0..).map(|key: u8| key.to_string()).zip(all()).collect()),
        Within::Keys(all().zip(0..).collect()),
        Within::Flat(Flat { id: 0, inner: one.clone() }),
        Within::Tagged(Tagged::Card(one.clone())),
        Within::Untagged(Untagged::Card(one.clone())),
    ]
}

pub(super) fn read_as<B: Serialize + DeserializeOwned>(
    value: &(impl Serialize + DeserializeOwned),
) -> Result<B, String> {
    decode_whole(&encode_whole(value).expect("it arrives in its own program")).map_err(|why| why.to_string())
}

#[track_caller]
pub(super) fn refuses<B: Serialize + DeserializeOwned + Debug>(value: impl Serialize + DeserializeOwned, name: &str) {
    let why = read_as::<B>(&value).expect_err("refused");
    assert!(why.contains(&format!("`{name}`")), "{why}");
}

#[test]
fn an_older_type_drops_only_defaults_in_every_container() {
    for new in (0..64).map(New::seeded) {
        let renamed = within(Renamed { cents: new.spent }, |cents| Renamed { cents });
        for (sent, renamed) in within(new.clone(), New::plain).into_iter().zip(renamed) {
            let back = read_as::<Within<Old>>(&sent).map(|old| read_as::<Within<New>>(&old).unwrap());
            assert_eq!(back.as_ref().ok(), new.is_plain().then_some(&sent), "{sent:?}: {back:?}");
            assert_eq!(read_as(&sent).ok(), new.is_plain().then_some(renamed), "{sent:?}");
        }
    }
}

#[test]
fn an_empty_value_that_is_not_the_default_counts_as_filled() {
    fn some() -> Option<u8> {
        Some(1)
    }
    values! {
        struct Zero { spent: u64, #[serde(default = "five")] tries: u8 }
        struct Unlimited { spent: u64, #[serde(default = "some")] limit: Option<u8> }
        struct Required { spent: u64, is_open: bool }
        #[serde(tag = "type")]
        enum After { A { #[serde(default)] tries: u8 }, B { #[serde(default = "five")] tries: u8 } }
        #[serde(tag = "type")]
        enum Before { A {}, B {} }
    }
    refuses::<Old>(Zero { spent: 1, tries: 0 }, "tries");
    refuses::<Old>(Unlimited { spent: 1, limit: None }, "limit");
    refuses::<Old>(Required { spent: 1, is_open: false }, "is_open");
    assert_eq!(read_as(&After::A { tries: 0 }), Ok(Before::A {}));
    refuses::<Before>(After::B { tries: 0 }, "tries");
}

pub(super) fn or_default<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(from: D) -> Result<T, D::Error> {
    Ok(serde_json::from_value(serde_json::Value::deserialize(from)?).unwrap_or_default())
}

#[test]
fn a_stored_value_is_refused_only_if_it_is_not_read() {
    fn known_only<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        Ok(Vec::deserialize(from)?.into_iter().filter_map(|it| serde_json::from_value(it).ok()).collect())
    }
    fn known_code<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        u64::deserialize(from).map(|code| if code < 3 { code } else { 1 })
    }
    fn known_text<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
        String::deserialize(from).map(|text| if text == "gold" { text } else { "other".into() })
    }
    values! {
        struct Full<T> { plan: T }
        struct Flat<T> { #[serde(flatten)] all: Full<T> }
        struct Unread<T: Default> { #[serde(skip_deserializing)] plan: T }
        struct Lenient { #[serde(deserialize_with = "or_default")] plan: Option<u8> }
        struct Code { #[serde(deserialize_with = "known_code")] plan: u64 }
        struct Text { #[serde(deserialize_with = "known_text")] plan: String }
        struct Filter { #[serde(deserialize_with = "known_only")] plan: Vec<u8> }
    }
    refuses::<Unread<u64>>(Full { plan: 7 }, "plan");
    refuses::<Unread<u64>>(Flat { all: Full { plan: 7 } }, "plan");
    refuses::<Unread<Option<u64>>>(Full { plan: Some(0) }, "plan");
    refuses::<Unread<Option<u64>>>(Flat { all: Full { plan: Some(0) } }, "plan");
    refuses::<Unread<Vec<u64>>>(Full { plan: vec![7] }, "plan");
    refuses::<Vec<Unread<String>>>(Vec::from_iter((0..30).map(|n| Full { plan: "x".repeat(n / 29) })), "plan");
    refuses::<Lenient>(Full { plan: 300 }, "plan");
    assert!(read_as::<Filter>(&Full { plan: vec![1, 300] }).is_err());

    assert_eq!(read_as(&Full { plan: 7 }), Ok(Code { plan: 1 }));
    assert_eq!(read_as(&Full { plan: "platinum".to_string() }), Ok(Text { plan: "other".into() }));
    assert_eq!(read_as(&Full { plan: 0 }), Ok(Unread { plan: 0 }));
    assert_eq!(read_as(&Full { plan: 200 }), Ok(Lenient { plan: Some(200) }));
    assert_eq!(read_as(&Full { plan: vec![1, 2] }), Ok(Filter { plan: vec![1, 2] }));
    // Version 0.2.0 has stored such a field under the same type, and has never read it back.
    let released = Encoding::SelfDescribing.to_bytes(&Full { plan: 7 }).unwrap();
    assert_eq!(decode_whole(&released), Ok(Unread { plan: 0 }));
}

#[test]
#[ignore = "slow"]
fn a_migration_that_reads_the_stored_value_passes() {
    fn lower<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
        String::deserialize(from).map(|text| text.to_lowercase())
    }
    fn cents<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        u64::deserialize(from).map(|whole| 100 * whole)
    }
    values! {
        struct Before { mail: String, price: u64, tags: Vec<u8> }
        struct After {
            #[serde(deserialize_with = "lower")] mail: String,
            #[serde(deserialize_with = "cents")] price: u64,
            tags: BTreeSet<u8>,
        }
    }
    let before = Vec::from_iter((0..2000).map(|n| Before { mail: format!("A{n}"), price: n, tags: vec![2, 2, 1] }));
    let after = (0..2000).map(|n| After { mail: format!("a{n}"), price: 100 * n, tags: [1, 2].into() });
    assert_eq!(read_as(&before), Ok(Vec::from_iter(after)));
}

#[test]
fn what_a_type_reads_is_known_and_nothing_else() {
    values! {
        #[derive(Eq, PartialOrd, Ord)]
        enum Plan { #[serde(alias = "Free")] Basic, #[serde(other)] Other }
        enum Event { #[serde(alias = "Paid")] Charged(Old) }
        struct Retired { #[serde(default, skip_serializing)] cards: BTreeMap<String, Old> }
        struct Bank { #[serde(alias = "cards")] accounts: BTreeMap<String, Renamed> }
        struct Anagram { #[serde(default)] tneps: u64 }
    }
    assert_eq!(read_as(&json!(["Free", "Other"])), Ok(vec![Plan::Basic, Plan::Other]));
    refuses::<Vec<Plan>>(json!(["Free", "Gold"]), "Gold");
    refuses::<BTreeMap<Plan, u8>>(json!({"Gold": 1}), "Gold");
    assert_eq!(read_as(&json!({"Paid": {"spent": 1}})), Ok(Event::Charged(Old { spent: 1 })));
    refuses::<Event>(json!({"Paid": {"spent": 1, "limit": 1}}), "limit");
    refuses::<Anagram>(Old { spent: 0 }, "spent");
    assert_eq!(read_as(&0.1f64), Ok(0.1f32));
    assert_eq!(read_as(&0.5f64), Ok(0.5f32));
    let mut bank = json!({"cards": (0..2000).map(|n| (n.to_string(), Old { spent: n })).collect::<BTreeMap<_, _>>()});
    assert_eq!(read_as::<Retired>(&bank).map(|it| it.cards.len()), Ok(2000));
    assert_eq!(read_as::<Bank>(&bank).map(|it| it.accounts["7"].cents), Ok(7));
    bank["cards"]["999"]["limit"] = json!(1);
    refuses::<Bank>(bank, "limit");
}

values! {
    #[derive(Default)]
    pub(super) struct Cards<T>(pub(super) Vec<T>);
}

impl<T: Serialize + DeserializeOwned + Send + 'static> StateMachine for Cards<T> {
    const NAME: &'static str = "cards";
    type Command = T;
    type Output = ();

    fn apply(&mut self, _: Applied, card: T) {
        self.0.push(card);
    }
}

impl<T: Serialize + DeserializeOwned + Clone + Send + 'static> Actor for Cards<T> {
    const NAME: &'static str = "cards";
    type Message = T;
    type Answer = T;

    async fn handle(&mut self, card: T, _: &mut ActorContext<Self>) -> T {
        self.0.push(card);
        self.0[0].clone()
    }
}

#[test]
fn a_large_snapshot_tells_an_older_type_of_one_filled_field() {
    for new in [7, 0, 2].map(New::seeded) {
        let (mut cards, mut bytes) = (Cards((0..5000).map(New::plain).collect()), Vec::new());
        cards.0.insert(4000, new.clone());
        cards.snapshot(&mut bytes).unwrap();
        assert_eq!(Cards::<Old>::restore(&mut &bytes[..]).is_ok(), new.is_plain(), "{new:?}");
        assert!(Cards::restore(&mut &bytes[..]).is_ok_and(|copy: Cards<New>| copy == cards));
    }
}

#[test]
fn an_older_replica_stops_exactly_at_a_filled_field() {
    for seed in 0..8 {
        let (mut world, [alpha, _, gamma]) = cluster(seed, |number, node| match number {
            2 => node.has_state_machine(Cards::<Old>::default),
            _ => node.has_state_machine(Cards::<New>::default),
        });
        let (new, old) = (world.handle(alpha).machine::<Cards<New>>(), world.handle(gamma).machine::<Cards<Old>>());
        world.block_on(new.propose_async(New::seeded(seed), TIMEOUT)).unwrap();
        world.run_for(Duration::from_secs(3));
        let read = world.block_on(old.read_async(Consistency::Linearizable, |it| it.0.len(), TIMEOUT));
        assert_eq!(read.ok(), New::seeded(seed).is_plain().then_some(1), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn actors_move_to_an_older_program_and_back() {
    let (mut world, [new, old, caller]) = cluster(1, |number, node| match number {
        1 => node.has_actors(Actors::new(|_| Cards::<Old>::default()).durable().shards(2)),
        _ => node.has_actors(Actors::new(|_| Cards::<New>::default()).durable().shards(2).hosts(number == 0)),
    });
    let cards = world.handle(caller).actors::<Cards<New>>();
    for stopped in [old, new, old] {
        world.stop(stopped);
        world.run_for(Duration::from_secs(20));
        for seed in 0..16 {
            let card = New::seeded(seed);
            let first = world.block_on(cards.ask_async(&seed.to_string(), card.clone(), TIMEOUT));
            assert_eq!(first.as_ref().ok(), (stopped == old || card.is_plain()).then_some(&card), "{first:?}");
        }
        world.restart(stopped, true);
        world.run_for(Duration::from_secs(10));
    }
}

values! {
    #[derive(Eq, PartialOrd, Ord)]
    enum Tier { Trial(u8), #[serde(alias = "Free")] Basic, #[serde(other)] Other }
    enum Medal { Gold }
}

#[test]
fn a_variant_is_unknown_even_if_another_type_has_its_name() {
    values! {
        #[serde(tag = "type")]
        enum Offer { #[serde(other)] Other }
    }
    refuses::<(Tier, Medal)>(json!(["Gold", "Gold"]), "Gold");
    refuses::<(Offer, Medal)>(json!([{"type": "Gold"}, "Gold"]), "Gold");
    refuses::<(BTreeMap<Tier, u8>, BTreeMap<String, u8>)>(json!([{"Gold": 1}, {"Gold": 1}]), "Gold");
    assert_eq!(read_as(&json!(["Free", "Gold"])), Ok((Tier::Basic, Medal::Gold)));
}

#[test]
fn an_unknown_variant_is_found_as_the_key_of_an_empty_value() {
    refuses::<BTreeMap<Tier, u8>>(json!({"Other": 5, "Silver": 0}), "Silver");
    assert_eq!(read_as(&json!({"Free": 0})), Ok(BTreeMap::from([(Tier::Basic, 0)])));
}

#[test]
fn an_unknown_variant_is_found_in_a_set_with_another_order() {
    refuses::<BTreeSet<Tier>>(json!(["Gold", {"Trial": 1}]), "Gold");
    assert_eq!(read_as::<BTreeSet<Tier>>(&json!(["Other", "Free", {"Trial": 1}])).map(|set| set.len()), Ok(3));
}

#[test]
fn untagged_variants_have_their_own_defaults() {
    values! {
        #[serde(untagged)]
        enum After { Card { id: u8, pin: u8, #[serde(default)] limit: u8 }, Loan { id: u8, rate: u8, limit: Option<u8> } }
        #[serde(untagged)]
        enum Before { Card { id: u8, pin: u8 }, Loan { id: u8, rate: u8 } }
    }
    assert_eq!(read_as(&After::Card { id: 1, pin: 1, limit: 0 }), Ok(Before::Card { id: 1, pin: 1 }));
    refuses::<Before>(After::Loan { id: 1, rate: 1, limit: Some(0) }, "limit");
}

#[test]
fn a_used_key_tells_empty_values_apart() {
    let (mut world, [node]) = cluster(1, |_, node| node.has_state_machine(Cards::<serde_json::Value>::default));
    let cards = world.handle(node).machine::<Cards<serde_json::Value>>();
    for value in [json!(0), json!(null), json!(false), json!(""), json!([]), json!({}), json!(0)] {
        let done = world.block_on(cards.propose_with_key_async(7, json!({"limit": value}), TIMEOUT));
        assert_eq!(done.is_ok(), value == 0, "{value}: {done:?}");
    }
}

#[test]
fn a_key_fits_only_its_command_in_an_older_program_and_on_a_stopped_machine() {
    let (mut world, [alpha, _, gamma]) = cluster(1, |number, node| match number {
        2 => node.has_state_machine(Cards::<Old>::default),
        _ => node.has_state_machine(Cards::<New>::default),
    });
    let (new, old) = (world.handle(alpha).machine::<Cards<New>>(), world.handle(gamma).machine::<Cards<Old>>());
    world.block_on(new.propose_with_key_async(7, New::plain(100), TIMEOUT)).unwrap();
    for is_stopped in [false, true] {
        world.block_on(old.propose_with_key_async(7, Old { spent: 100 }, TIMEOUT)).unwrap();
        let other = world.block_on(old.propose_with_key_async(7, Old { spent: 900 }, TIMEOUT));
        let why = other.expect_err("the key is used");
        assert!(why.to_string().contains("another request"), "stopped: {is_stopped}");
        assert_eq!(why.effect(), nodewright::error::Effect::Unknown, "it may be the first command in another form");
        world.block_on(new.propose_async(New::seeded(1), TIMEOUT)).unwrap();
        world.run_for(Duration::from_secs(3));
    }
}
