use super::*;
use crate::node_log::Directories;
use nodewright::error::Effect;
use serde::de::DeserializeOwned;

/// A part is decoded as a whole.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
#[serde(untagged)]
enum Refund {
    Whole { order: u64 },
    Part { order: u64, cents: u64 },
}

const PART: Refund = Refund::Part { order: 1, cents: 50 };

#[derive(Serialize, Deserialize, Default)]
struct Till(Vec<Refund>);

#[derive(Serialize, Deserialize)]
enum Way {
    Message(Refund),
    Answer,
    Timer,
    State,
}

impl Actor for Till {
    const NAME: &str = "till";
    type Message = Way;
    type Answer = Vec<Refund>;

    async fn handle(&mut self, way: Way, cx: &mut ActorContext<Self>) -> Vec<Refund> {
        let before = self.0.clone();
        match way {
            Way::Message(refund) => self.0.push(refund),
            Way::Answer => return vec![PART],
            Way::Timer => cx.set_timer("refund", Duration::ZERO, Way::Message(PART)),
            Way::State => self.0.push(PART),
        }
        before
    }
}

#[test]
fn a_value_that_would_change_is_refused_on_each_way_and_the_state_stays() {
    for seed in SEEDS {
        let (mut world, [node]) = cluster(seed, |_, node| node.has_actors(Actors::new(|_| Till::default()).durable()));
        let whole = Refund::Whole { order: 2 };
        for (count, way) in [Way::Message(PART), Way::Answer, Way::Timer, Way::State].into_iter().enumerate() {
            assert!(ask::<Till>(&mut world, node, way).unwrap_err().to_string().contains("cannot be encoded"));
            assert_eq!(ask::<Till>(&mut world, node, Way::Message(whole.clone())), Ok(vec![whole.clone(); count]));
        }
    }
}

#[derive(Serialize, Deserialize, Default, Clone, PartialEq, Debug)]
struct First {
    spent: u64,
}

#[derive(Serialize, Deserialize, Default, Clone, PartialEq, Debug)]
struct Limited {
    spent: u64,
    #[serde(default)]
    limit: Option<u64>,
}

#[derive(Serialize, Deserialize, Default, Clone, PartialEq, Debug)]
struct Renamed {
    #[serde(alias = "spent")]
    cents: u64,
    limit: Option<u64>,
}

/// Exchanges its state for the message.
#[derive(Serialize, Deserialize)]
struct Card<V>(V);

impl<V: Serialize + DeserializeOwned + Send + 'static> Actor for Card<V> {
    const NAME: &'static str = "card";
    type Message = V;
    type Answer = V;

    async fn handle(&mut self, new: V, _: &mut ActorContext<Self>) -> V {
        std::mem::replace(&mut self.0, new)
    }
}

#[test]
fn a_state_passes_older_and_newer_programs_whole_or_not_at_all() {
    fn swap<V: Serialize + DeserializeOwned + Send + Default + 'static>(
        dirs: &Directories,
        new: V,
    ) -> Result<V, Effect> {
        let cards = Actors::new(|_| Card(V::default())).durable();
        let node =
            Node::new("alpha", 0, 1).has_replicated_log(dirs.path().join("alpha")).has_actors(cards).start().unwrap();
        let answer = node.actors::<Card<V>>().ask("a", new, T);
        node.stop();
        answer.map_err(|error| error.effect())
    }
    let dirs = Directories::new();
    swap(&dirs, Limited { spent: 1, limit: None }).unwrap();
    assert_eq!(swap(&dirs, First { spent: 2 }), Ok(First { spent: 1 }));
    assert_eq!(swap(&dirs, Limited { spent: 3, limit: Some(0) }), Ok(Limited { spent: 2, limit: None }));
    assert_eq!(swap(&dirs, First { spent: 4 }), Err(Effect::NotDone));
    assert_eq!(swap(&dirs, Renamed::default()), Ok(Renamed { cents: 3, limit: Some(0) }));
}

#[test]
fn a_durable_actor_refuses_a_message_whose_new_field_is_filled() {
    for seed in SEEDS {
        let (mut world, [_, caller]) = cluster(seed, |at, node| match at {
            0 => node.has_actors(Actors::new(|_| Card(First::default())).durable()),
            _ => node.has_actors(Actors::new(|_| Card(Limited::default())).durable().hosts(false)),
        });
        let mut spend = |spent, limit| ask::<Card<Limited>>(&mut world, caller, Limited { spent, limit });
        assert_eq!(spend(1, None).map(|before| before.spent), Ok(0));
        for limit in [50, 0] {
            let error = spend(100, Some(limit)).unwrap_err();
            assert!(error.effect() == Effect::NotDone && error.to_string().contains("`limit`"), "{error}");
        }
        assert_eq!(spend(2, None).map(|before| before.spent), Ok(1));
    }
}

#[test]
fn a_drawn_first_state_stays_after_a_timer_is_set_or_with_the_setting() {
    let timer = vec![Step::Later(3000, Vec::new())];
    for (seed, (steps, setting, stays)) in
        (1..).zip([(timer, false, true), (vec![], true, true), (vec![], false, false)])
    {
        let drawn = || Actors::new(|_| Payer { balance: fastrand::u64(..), note: String::new() });
        let (mut world, [node]) =
            cluster(seed, |_, node| node.has_actors(drawn().durable().store_first_state(setting)));
        let first = ask::<Payer>(&mut world, node, steps).unwrap();
        restart(&mut world, node);
        assert_eq!(ask::<Payer>(&mut world, node, Vec::new()).unwrap() == first, stays, "seed {seed}");
    }
}

#[derive(Serialize, Deserialize)]
struct Reminder;

impl Actor for Reminder {
    const NAME: &str = "reminder";
    type Message = bool;
    type Answer = ();

    async fn handle(&mut self, is_due: bool, cx: &mut ActorContext<Self>) {
        if !is_due {
            cx.set_timer("remind", SECOND, true);
        }
    }
}

#[test]
#[ignore = "slow"]
fn an_actor_without_fields_leaves_nothing_behind_its_timer() {
    let (mut world, [node]) =
        cluster(1, |_, node| node.has_actors(Actors::new(|_| Reminder).durable().stored_bytes(1 << 16)));
    for round in 0..16 {
        for key in 0..16 {
            let key = format!("{round:0250}{key:0250}");
            let asked = world.handle(node).actors::<Reminder>().ask_async(&key, false, T);
            assert_eq!(world.block_on(asked), Ok(()), "round {round}");
        }
        world.run_for(20 * SECOND);
    }
}

#[derive(Serialize, Deserialize, Default, Clone, PartialEq, Debug)]
struct Drawn {
    spent: u64,
    #[serde(default = "draw")]
    token: u64,
}

fn draw() -> u64 {
    fastrand::u64(1..)
}

impl Actor for Drawn {
    const NAME: &str = "card";
    type Message = ();
    type Answer = u64;

    async fn handle(&mut self, (): (), _: &mut ActorContext<Self>) -> u64 {
        self.token
    }
}

#[test]
fn with_the_setting_a_read_stores_the_drawn_default_of_a_new_field() {
    fn ask_anew<A: Actor + Serialize + DeserializeOwned>(
        dirs: &Directories,
        actors: Actors<A>,
        message: A::Message,
    ) -> A::Answer {
        let dir = dirs.path().join("alpha");
        let node = Node::new("alpha", 0, 1).has_replicated_log(dir).has_actors(actors.durable()).start().unwrap();
        let answer = node.actors::<A>().ask("a", message, T).unwrap();
        node.stop();
        answer
    }
    let dirs = Directories::new();
    ask_anew(&dirs, Actors::new(|_| Card(First::default())), First { spent: 1 });
    let [unstored, stored, again] =
        [false, true, false].map(|it| ask_anew(&dirs, Actors::new(|_| Drawn::default()).store_first_state(it), ()));
    assert!(unstored != stored && stored == again);
}

/// Its timer panics while the handlers are broken.
#[derive(Serialize, Deserialize, Default)]
struct CompactAlarm(Vec<u64>);

impl Actor for CompactAlarm {
    const NAME: &str = "alarm";
    const ENCODING: nodewright::Encoding = nodewright::Encoding::Compact;
    type Message = Booking;
    type Answer = ();

    async fn handle(&mut self, message: Booking, cx: &mut ActorContext<Self>) {
        let Booking::Charge(cents) = message else { return cx.set_timer("charge", SECOND, Booking::Charge(100)) };
        assert!(!IS_BROKEN.get(), "my bug");
        self.0.push(cents);
    }
}

#[test]
fn a_parked_compact_timer_is_still_read_by_its_names() {
    let alarms = || Actors::new(|_| CompactAlarm::default()).durable().shards(1).park_after(1);
    let (mut world, [node]) = cluster(1, |_, node| node.has_actors(alarms()));
    IS_BROKEN.set(true);
    ask::<CompactAlarm>(&mut world, node, Booking::Begin).unwrap();
    world.run_for(3 * SECOND);
    let parked = world.block_on(world.handle(node).actors::<CompactAlarm>().parked_async(None, 9, T)).unwrap();
    assert!(matches!(parked[0].message::<NewBooks>(), Ok(Reordered::Charge(100))));
}

#[derive(Serialize, Deserialize, Debug)]
enum Booking {
    Begin,
    Show,
    Charge(u64),
    Refund(u64),
}

#[derive(Serialize, Deserialize, Debug)]
enum Reordered {
    Begin,
    Show,
    Refund(u64),
    Charge(u64),
}

/// The same actor in two programs. It notes the messages of its timer.
macro_rules! books {
    ($name:ident, $message:ident) => {
        #[derive(Serialize, Deserialize, Default)]
        struct $name(Vec<String>);

        impl Actor for $name {
            const NAME: &str = "books";
            const ENCODING: nodewright::Encoding = nodewright::Encoding::Compact;
            type Message = $message;
            type Answer = Vec<String>;

            async fn handle(&mut self, message: $message, cx: &mut ActorContext<Self>) -> Vec<String> {
                match message {
                    $message::Begin => cx.set_timer("book", 15 * SECOND, $message::Charge(100)),
                    $message::Show => {}
                    due => self.0.push(format!("{due:?}")),
                }
                self.0.clone()
            }
        }
    };
}

books!(OldBooks, Booking);
books!(NewBooks, Reordered);

#[test]
#[ignore = "slow"]
fn a_compact_timer_keeps_its_meaning_in_a_program_with_another_order_of_variants() {
    for seed in SEEDS {
        let (mut world, [old, new, _]) = cluster(seed, |at, node| match at {
            0 => node.has_actors(Actors::new(|_| OldBooks::default()).durable().shards(6)),
            _ => node.has_actors(Actors::new(|_| NewBooks::default()).durable().shards(6)),
        });
        let books = world.handle(new).actors::<NewBooks>();
        let keys = Vec::from_iter((0..24).map(|key| key.to_string()));
        keys.iter().for_each(|key| _ = world.block_on(books.ask_async(key, Reordered::Begin, T)).unwrap());
        world.crash(old);
        world.run_for(20 * SECOND);
        for key in &keys {
            assert_eq!(world.block_on(books.ask_async(key, Reordered::Show, T)).unwrap(), ["Charge(100)"], "{key}");
        }
    }
}

/// A number that is encrypted with a fresh nonce each time.
#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(try_from = "String")]
struct Secret(u64);

impl Serialize for Secret {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        thread_local!(static NONCE: Cell<u64> = const { Cell::new(0) });
        let nonce = NONCE.replace(NONCE.get() + 1);
        serializer.serialize_str(&format!("{nonce}:{}", self.0 ^ nonce))
    }
}

impl TryFrom<String> for Secret {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let parts =
            text.split_once(':').and_then(|(nonce, rest)| nonce.parse::<u64>().ok().zip(rest.parse::<u64>().ok()));
        parts.map(|(nonce, rest)| Secret(nonce ^ rest)).ok_or("no secret")
    }
}

#[derive(Serialize, Deserialize)]
struct Vault;

impl Actor for Vault {
    const NAME: &'static str = "vault";
    type Message = (Secret, usize);
    type Answer = ();

    async fn handle(&mut self, (secret, name_bytes): (Secret, usize), cx: &mut ActorContext<Self>) {
        cx.set_named_timer(&"n".repeat(name_bytes), 3600 * SECOND, (secret, 0));
    }
}

#[test]
fn a_repetition_that_cannot_be_compared_is_not_called_undone_and_a_long_name_of_a_timer_is_refused() {
    let (mut world, [node]) = cluster(1, |_, node| node.has_actors(Actors::new(|_| Vault).durable()));
    assert_eq!(ask_once::<Vault>(&mut world, node, 7, (Secret(1), 4096)), Ok(()));
    let again = ask_once::<Vault>(&mut world, node, 7, (Secret(1), 4096));
    assert_eq!(again.map_err(|error| error.effect()), Err(Effect::Unknown));
    assert!(ask::<Vault>(&mut world, node, (Secret(1), 4097)).is_err_and(|it| it.to_string().contains("name")));
}

#[test]
fn a_state_with_many_encrypted_keys_is_loaded() {
    use nodewright::machine::{decode_whole, encode_whole};
    type Cards = std::collections::BTreeMap<Secret, Result<u8, u8>>;
    let bytes = encode_whole(&Cards::from_iter((0..1500).map(|it| (Secret(it), Ok(1))))).unwrap();
    assert_eq!(decode_whole::<Cards>(&bytes).map(|cards| cards.len()), Ok(1500));
}

#[test]
fn an_encrypted_key_that_also_reads_plain_text_is_loaded_unless_it_has_a_fallback() {
    use nodewright::machine::{decode_whole, encode_whole};
    use std::collections::BTreeMap;
    #[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
    #[serde(from = "String")]
    struct Card<const IS_LOST: bool>(Secret);
    impl<const IS_LOST: bool> From<String> for Card<IS_LOST> {
        fn from(text: String) -> Self {
            let plain = Secret(10_000 + text.len() as u64);
            Card(if IS_LOST { Secret(0) } else { Secret::try_from(text).unwrap_or(plain) })
        }
    }
    for count in [1, 2, 1500] {
        let bytes = encode_whole(&BTreeMap::from_iter((1..=count).map(|it| (Card::<false>(Secret(it)), it)))).unwrap();
        assert_eq!(decode_whole::<BTreeMap<Card<false>, u64>>(&bytes).map(|cards| cards.len() as u64), Ok(count));
        assert!(decode_whole::<BTreeMap<Card<true>, u64>>(&bytes).is_err());
    }
}

#[test]
fn stored_messages_with_a_fresh_nonce_get_the_same_ids_in_each_run_of_their_timer() {
    #[derive(Serialize, Deserialize)]
    struct Biller;
    impl Actor for Biller {
        const NAME: &'static str = "biller";
        type Message = (Secret, u64);
        type Answer = ();

        async fn handle(&mut self, (_, step): (Secret, u64), cx: &mut ActorContext<Self>) {
            let order = if IS_BROKEN.get() { [3, 2] } else { [2, 3] };
            match step {
                0 => cx.set_timer("bill", SECOND, (Secret(9), 1)),
                1 => order.into_iter().for_each(|step| cx.send::<Biller>("b", (Secret(9), step))),
                _ => OUTSIDE.with_borrow_mut(|acts| acts.push((cx.message_id(), step))),
            }
        }
    }
    // Two worlds with one timer stand for a cluster and its restored backup.
    let [first, second] = [false, true].map(|is_reversed| {
        let billers = || Actors::new(|_| Biller).durable().sends_to::<Biller>();
        let (mut world, [node]) = cluster(1, |_, node| node.has_actors(billers()));
        IS_BROKEN.set(is_reversed);
        ask_once::<Biller>(&mut world, node, 7, (Secret(9), 0)).unwrap();
        world.run_for(5 * SECOND);
        HashSet::<(u128, u64)>::from_iter(OUTSIDE.take())
    });
    assert_eq!((first.len(), &first), (2, &second));
}
