//! A typed message arrives as it was sent, or somebody is told.

use crate::node_api::{DEADLINE, lone, mesh};
use crate::node_log::Directories;
use crate::wait::eventually;
use nodewright::component::{Answers, Call, Context, Input, Lane, Manifest, NetComponent, Reply, Target, To};
use nodewright::error::Fault;
use nodewright::sim::{World, check};
use nodewright::{
    CallError, Delivery, Encoding, MESSAGE_BYTES_MAX, MessageBody, MessageType, Node, SendError, Undecodable, Unsent,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::fmt::Debug;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

/// Any value as a message of the kind "test".
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub(crate) struct Body<T, const DESCRIBED: bool, const VERSION: u16 = 1>(pub(crate) T);

impl<T: Serialize + DeserializeOwned, const D: bool, const V: u16> MessageBody for Body<T, D, V> {
    const KIND: &'static str = "test";
    const VERSION: u16 = V;
    const ENCODING: Encoding = if D { Encoding::SelfDescribing } else { Encoding::Compact };
}

pub(crate) type Compact<T, const VERSION: u16 = 1> = Body<T, false, VERSION>;
pub(crate) type Described<T, const VERSION: u16 = 1> = Body<T, true, VERSION>;

/// Broadcasts `sent` on a node that has a callback for `B`. Returns what the callback or the event says.
fn transfer<A: MessageBody, B: MessageBody + Send + 'static>(sent: &A) -> Result<Result<B, Undecodable>, SendError> {
    let (heard, hears) = channel();
    let lost = heard.clone();
    let node = lone(
        Node::new("alpha", 0, 1)
            .on::<B>(Delivery::Uniform, move |message| drop(heard.send(Ok(message.value))))
            .on_event(move |event: &Undecodable| drop(lost.send(Err(event.clone())))),
    );
    node.0[0].broadcast_typed(Delivery::Uniform, sent)?;
    let outcome = hears.recv_timeout(DEADLINE).expect("a callback or an event");
    assert_eq!(node.0[0].dead_letters().len(), usize::from(outcome.is_err()));
    Ok(outcome)
}

#[track_caller]
fn needs_names<T: Serialize + DeserializeOwned + Clone + PartialEq + Debug + Send + 'static>(value: T) {
    let refusal = transfer::<Compact<T>, Compact<T>>(&Body(value.clone())).expect_err("refused").to_string();
    assert!(refusal.contains("const ENCODING: Encoding = Encoding::SelfDescribing;"), "{refusal}");
    let sent: Described<T> = Body(value);
    assert_eq!(transfer(&sent), Ok(Ok(sent)));
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
struct Payment {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    debit: Option<u32>,
    credit: Option<u32>,
    fee: u32,
    accounts: Vec<u32>,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
struct Old {
    a: u32,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
struct New {
    a: u32,
    #[serde(default)]
    b: Option<u32>,
}

#[test]
fn what_the_compact_encoding_cannot_carry_is_refused_and_arrives_with_names() {
    #[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
    #[serde(untagged)]
    enum Untagged {
        Number(u32),
    }
    #[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
    #[serde(tag = "type")]
    enum Tagged {
        Point { x: u32 },
    }
    #[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
    struct Flat {
        #[serde(flatten)]
        old: Old,
    }
    needs_names(json!({"a": [1, -2, 0.5, null, "x".repeat(10_000)]}));
    needs_names(Untagged::Number(1));
    needs_names(Tagged::Point { x: 1 });
    needs_names(Flat { old: Old { a: 1 } });
    // These bytes decode without an error, as a debit of 500.
    needs_names(Payment { debit: None, credit: Some(500), fee: 0, accounts: vec![1, 2] });
}

#[test]
fn compact_values_that_arrive_keep_arriving_with_their_bytes() {
    let payment = Payment { debit: Some(1), credit: None, fee: 2, accounts: vec![3] };
    let sent: Compact<(Payment, Option<Value>)> = Body((payment, None));
    assert_eq!(transfer(&sent), Ok(Ok(sent.clone())));
    assert_eq!(Encoding::Compact.to_bytes(&sent), Ok(vec![1, 1, 0, 2, 1, 3, 0]));
}

/// Each of these messages decodes without an error, but as another value.
#[test]
fn a_changed_compact_type_is_reported_and_never_misread() {
    #[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
    struct Transfer {
        from: u32,
        to: u32,
    }
    #[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
    struct Reordered {
        to: u32,
        from: u32,
    }
    #[track_caller]
    fn is_reported<A: MessageBody, B: MessageBody + Debug + Send + 'static>(sent: A) {
        let lost = transfer::<A, B>(&sent).expect("sent").expect_err("another type");
        assert!(lost.why.contains("raise `VERSION`"), "{}", lost.why);
    }
    let new = New { a: 1, b: Some(2) };
    is_reported::<Compact<_>, Compact<Reordered>>(Body(Transfer { from: 1, to: 2 }));
    is_reported::<Compact<_>, Compact<(Old, u32)>>(Body((new.clone(), 500_u32)));
    is_reported::<Compact<_>, Compact<Old>>(Body(new));
    is_reported::<Compact<_>, Compact<i64>>(Body(500_u64));

    let node = lone(
        Node::new("alpha", 0, 1).on_request::<Compact<Transfer>, Compact<Transfer>>(|asked| Ok(asked.value.clone())),
    );
    let (right, wrong): (Compact<_>, Compact<_>) =
        (Body(Transfer { from: 1, to: 2 }), Body(Reordered { from: 1, to: 2 }));
    assert_eq!(node.0[0].request("alpha", &right, DEADLINE), Ok(right.clone()));
    let request = node.0[0].request::<_, Compact<Transfer>>("alpha", &wrong, DEADLINE);
    assert!(matches!(request, Err(CallError::Refused(_))), "{request:?}");
    let answer = node.0[0].request::<_, Compact<Reordered>>("alpha", &right, DEADLINE);
    assert!(matches!(answer, Err(CallError::Failed(_))), "{answer:?}");
}

#[test]
fn a_self_describing_type_can_gain_a_field() {
    let old: Described<Old> = Body(Old { a: 1 });
    assert_eq!(transfer(&old), Ok(Ok(Body::<_, true>(New { a: 1, b: None }))));
    assert_eq!(transfer(&Body::<_, true>(New { a: 1, b: Some(2) })), Ok(Ok(old)));
}

#[test]
fn a_message_that_no_callback_can_read_is_reported() {
    fn lost<B: MessageBody + Debug + Send + 'static>(sent: impl MessageBody) -> Undecodable {
        transfer::<_, B>(&sent).expect("sent").expect_err("unreadable")
    }
    let short = lost::<Compact<New>>(Body::<_, false>(Old { a: 1 }));
    assert_eq!((short.component, short.kind, short.version, short.count), ("app", "test", Some(1), 1));
    assert_eq!(lost::<Compact<u8>>(Body::<_, false, 2>(1u8)).version, Some(2));
    assert!(lost::<Described<Old>>(Body::<_, true>(json!({}))).why.contains("missing field `a`"));
    // The byte is valid in both encodings, so only the envelope can tell.
    assert!(lost::<Compact<u8>>(Body::<_, true>(1u8)).why.contains("(self-describing)"));
    assert!(lost::<Described<u8>>(Body::<_, false>(1u8)).why.contains("(compact)"));
}

#[test]
fn each_version_finds_its_own_callback() {
    let (heard, hears) = channel();
    let second = heard.clone();
    let node = lone(
        Node::new("alpha", 0, 1)
            .on::<Compact<u8>>(Delivery::UniformFifo, move |it| _ = heard.send((1, it.0)))
            .on::<Described<u8, 2>>(Delivery::UniformFifo, move |it| _ = second.send((2, it.0))),
    );
    node.0[0].broadcast_typed(Delivery::UniformFifo, &Body::<_, true, 2>(20u8)).expect("sent");
    node.0[0].broadcast_typed(Delivery::UniformFifo, &Body::<_, false>(10u8)).expect("sent");
    assert_eq!([(); 2].map(|()| hears.recv_timeout(DEADLINE)), [Ok((2, 20)), Ok((1, 10))]);
    assert_eq!(node.0[0].dead_letters(), []);
}

#[test]
fn total_order_shows_the_log_index_in_place_of_a_lamport_time() {
    let (dirs, (heard, hears)) = (Directories::new(), channel());
    let mut node = Node::new("alpha", 0, 1);
    node.has_replicated_log(dirs.path()).has_lamport_clock();
    for delivery in [Delivery::Total, Delivery::Uniform] {
        let heard = heard.clone();
        node.on::<Described<()>>(delivery, move |it| _ = heard.send((it.message.log_index(), it.message.lamport())));
    }
    let node = lone(&mut node);
    let stamps = [Delivery::Total, Delivery::Total, Delivery::Uniform].map(|delivery| {
        node.0[0].broadcast_typed(delivery, &Body::<_, true>(())).expect("sent");
        hears.recv_timeout(DEADLINE).expect("delivered")
    });
    let grows = matches!(stamps, [(Some(first), None), (Some(second), None), (None, Some(_))] if first < second);
    assert!(grows, "{stamps:?}");
}

/// Sends what it is told to, and reports the lengths of the bodies that it gets.
struct Talker(Sender<usize>);

#[derive(Serialize, Deserialize)]
enum Head {
    Plain,
    Json(Value),
    Payment(Payment),
}

enum Talk {
    Json,
    Skipping,
    /// Bodies of these lengths to the peers, in one run of inputs.
    Send(Vec<usize>),
    Request(Delivery, usize),
}

impl Call for Talk {
    type To = Talker;
    type Reply = u64;
    type Error = CallError;
}

impl Answers<Talk> for Talker {
    fn answer(&mut self, talk: Talk, reply: Reply<Talk>, cx: &mut Context<'_, Self>) {
        let result = match talk {
            Talk::Json => cx.send(To::All, Lane::Data, &Head::Json(json!({"a": 1}))),
            Talk::Skipping => {
                let payment = Payment { debit: None, credit: Some(500), fee: 0, accounts: vec![1, 2] };
                cx.send(To::All, Lane::Data, &Head::Payment(payment))
            }
            Talk::Send(lengths) => lengths
                .into_iter()
                .map(|length| cx.send_with(To::All, Lane::Data, &Head::Plain, &vec![0; length]))
                .sum(),
            Talk::Request(via, length) => cx.request(via.kind(), Target::All, |out| out.extend(vec![0; length])),
        };
        reply.send(Ok(result), cx);
    }
}

impl NetComponent for Talker {
    const NAME: &'static str = "talker";
    type Message = Head;
    type Signal = ();

    fn manifest(&self) -> Manifest {
        Manifest { requires: vec![Delivery::Uniform.capability()], ..Manifest::new(Self::NAME) }
    }

    fn handle(&mut self, input: Input<'_, Self>, _: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Message { body, .. } => _ = self.0.send(body.len()),
            Input::Delivered(delivered) => _ = self.0.send(delivered.body.len()),
            _ => {}
        }
        Ok(())
    }
}

fn has_talker<'n>(node: &'n mut Node, heard: &Sender<usize>) -> &'n mut Node {
    let heard = heard.clone();
    node.has_component(move || Talker(heard.clone()))
}

const HUGE: usize = 17 << 20;
/// Fits into a block, but not behind another message.
const LARGEST: usize = (16 << 20) - 5;

#[test]
fn lost_messages_of_a_component_leave_dead_letters_and_the_node_runs_on() {
    let (heard, hears) = channel();
    let mesh = mesh(["alpha", "beta"], |node| has_talker(node, &heard));
    let [alpha, beta] = mesh.0.as_slice() else { panic!("two nodes") };
    let before = alpha.incarnation();
    alpha.call(Talk::Json, DEADLINE).expect("answered");
    eventually("beta has a dead letter", || beta.dead_letters().iter().any(|it| it.why.contains("serde_json::Value")));

    assert_eq!(alpha.call(Talk::Request(Delivery::Uniform, HUGE), DEADLINE), Ok(u64::MAX));
    assert_eq!(alpha.call(Talk::Request(Delivery::Uniform, 7), DEADLINE), Ok(1));
    assert_eq!([(); 2].map(|()| hears.recv_timeout(DEADLINE)), [Ok(7); 2]);
    alpha.call(Talk::Request(Delivery::Reliable, 8), DEADLINE).expect("answered");
    alpha.call(Talk::Send(vec![1, HUGE, 2, LARGEST, 3]), DEADLINE).expect("answered");
    assert_eq!([(); 4].map(|()| hears.recv_timeout(DEADLINE)), [1, 2, LARGEST, 3].map(Ok));

    let letters = alpha.dead_letters();
    let [request, delivery, send] = letters.as_slice() else { panic!("{letters:?}") };
    assert!(request.why.contains("the limit is") && send.why.contains("the limit is"), "{letters:?}");
    assert!(delivery.component == "talker" && delivery.why.contains("lacks the delivery"), "{delivery:?}");
    assert_eq!(alpha.incarnation(), before);
}

#[test]
fn the_simulator_reports_lost_messages_of_a_component_too() {
    let (heard, hears) = channel();
    let mut world = World::new(1);
    let [alpha, beta] = ["alpha", "beta"]
        .map(|name| world.add_node(name, has_talker(&mut Node::new(name, 0, 1), &heard).stack().expect("composes")));
    let talks = [
        Talk::Json,
        Talk::Skipping,
        Talk::Send(vec![1, HUGE, 2, LARGEST]),
        Talk::Request(Delivery::Uniform, HUGE),
        Talk::Request(Delivery::Reliable, 8),
        Talk::Request(Delivery::Uniform, MESSAGE_BYTES_MAX),
    ];
    for talk in talks {
        world.call(alpha, talk, DEADLINE).expect("answered");
        world.run_for(Duration::from_secs(10));
    }
    assert_eq!(hears.try_iter().collect::<Vec<_>>(), [1, 2, LARGEST, MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX]);
    assert_eq!(world.events::<Unsent>(alpha).count(), 4);
    assert_eq!(world.events::<Undecodable>(beta).map(|(.., it)| it.component).collect::<Vec<_>>(), ["talker"]);
}

#[test]
fn stop_drops_callbacks_and_handlers_although_a_handle_remains() {
    let (held, holders) = channel::<()>();
    let [callback, pooled, short] = [held.clone(), held.clone(), held];
    let node = lone(
        Node::new("alpha", 0, 1)
            .on_receive_message(MessageType::ReliableDelivery, move |_| _ = callback.send(()))
            .on_service("pooled", move |_, _| pooled.send(()).map(|()| Vec::new()).map_err(|it| it.to_string()))
            .on_short_request::<Compact<()>, Compact<()>>(move |_| {
                short.send(()).map(Body).map_err(|it| it.to_string())
            }),
    );
    node.0[0].stop();
    assert_eq!(holders.recv_timeout(DEADLINE), Err(RecvTimeoutError::Disconnected));
}

#[test]
#[should_panic(expected = "my invariant")]
fn a_panic_in_a_callback_fails_the_simulation() {
    let mut world = World::new(1);
    let mut node = Node::new("alpha", 0, 1);
    node.on_receive_message(MessageType::UniformReliableDelivery, |_| panic!("my invariant"));
    let alpha = world.add_node("alpha", node.stack().expect("composes"));
    world.broadcast(alpha, Delivery::Uniform.kind(), "anything");
    world.run_for(Duration::from_secs(2));
}

#[test]
fn the_checks_know_the_broadcasts_of_callbacks() {
    let mut world = World::new(1);
    let [alpha, _] = ["alpha", "beta"].map(|name| {
        let mut node = Node::new(name, 0, 1);
        let sender = node.sender();
        node.on_receive_message(MessageType::UniformReliableDelivery, move |message| {
            if message.text() == Some("ping") {
                sender.broadcast(Delivery::Uniform, name).expect("sent");
            }
        });
        world.add_node(name, node.stack().expect("composes"))
    });
    world.broadcast(alpha, Delivery::Uniform.kind(), "ping");
    world.run_for(Duration::from_secs(5));
    let history = check::DeliveryHistory::of(world.trace(), Delivery::Uniform.kind());
    assert_eq!((history.broadcasts.len(), history.deliveries.len()), (3, 6));
    assert_eq!(check::no_creation(&history), Ok(()));
    assert_eq!(check::no_duplication(&history), Ok(()));
}
