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
