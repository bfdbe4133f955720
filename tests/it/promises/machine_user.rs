//! A program with its own state machine, leases, locks and durable actors. `tests/python/promises/releases.py` also
//! compiles this file against the releases from ec0bfb9 on, so it must use nothing newer.
//!
//! Archives hold the states and the messages of these types. So their fields and their rules must stay.

use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::machine::{Applied, Consistency, StateMachine};
use nodewright::map::{FencingToken, Lease, Transaction};
use nodewright::{CallError, Encoding, Node, Running, start_together};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::error::Error;
use std::marker::PhantomData;
use std::path::Path;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(120);

type Answer = Result<String, Box<dyn Error>>;

/// The nodes of a group, all in this process.
pub struct MachineUser {
    pub nodes: Vec<Running>,
    held: RefCell<BTreeMap<String, Lease>>,
}

/// A state machine that keeps each word with its log index and its time.
#[derive(Serialize, Deserialize, Default)]
struct Journal {
    words: Vec<(String, u64, Duration)>,
}

/// An actor that keeps words. There is one type for each encoding.
#[derive(Serialize, Deserialize, Default)]
struct Notes<const IS_COMPACT: bool> {
    words: Vec<String>,
}

#[derive(Serialize, Deserialize, Clone)]
enum Note {
    Show,
    Add(String),
    AddLater { word: String, days: u64 },
    Cancel,
    Forget,
}

/// A state machine with the faults that only level 2 lets pass. Its snapshot and its output read back as other values,
/// and all nodes but the third have an older type of its command.
#[derive(Serialize, Deserialize, Default)]
struct Till<C> {
    bookings: Vec<Booking>,
    #[serde(skip)]
    command: PhantomData<C>,
}

#[derive(Serialize, Deserialize, Debug)]
#[serde(untagged)]
enum Booking {
    Charge(u64),
    Refund(u64),
}

#[derive(Serialize, Deserialize, Default)]
struct Payment {
    plan: String,
    limit: Option<u64>,
}

#[derive(Serialize, Deserialize, Default)]
struct OlderPayment {
    plan: OlderPlan,
}

#[derive(Serialize, Deserialize, Default)]
enum OlderPlan {
    #[default]
    Basic,
    #[serde(other)]
    Other,
}

impl<C: Serialize + DeserializeOwned + Send + 'static> StateMachine for Till<C> {
    const NAME: &'static str = "till";
    type Command = C;
    type Output = Option<()>;

    fn apply(&mut self, at: Applied, _: C) -> Option<()> {
        self.bookings.push(Booking::Refund(at.index));
        Some(())
    }
}

impl StateMachine for Journal {
    const NAME: &str = "journal";
    type Command = String;
    type Output = usize;

    fn apply(&mut self, at: Applied, word: String) -> usize {
        self.words.push((word, at.index, at.time));
        self.words.len()
    }
}

impl<const IS_COMPACT: bool> Actor for Notes<IS_COMPACT> {
    const NAME: &str = if IS_COMPACT { "compact" } else { "self-describing" };
    const ENCODING: Encoding = if IS_COMPACT { Encoding::Compact } else { Encoding::SelfDescribing };
    type Message = Note;
    type Answer = Vec<String>;

    async fn handle(&mut self, note: Note, cx: &mut ActorContext<Self>) -> Vec<String> {
        match note {
            Note::Show => {}
            Note::Add(word) => self.words.push(word),
            Note::AddLater { word, days } => cx.set_timer("later", Duration::from_hours(24 * days), Note::Add(word)),
            Note::Cancel => cx.cancel_timer("later"),
            Note::Forget => cx.forget(),
        }
        self.words.clone()
    }
}

impl MachineUser {
    pub fn start(dir: &Path, count: usize) -> Result<Self, Box<dyn Error>> {
        let node = |name: String| {
            let mut node = Node::new(&name, 0, 4);
            match name.as_str() {
                "n3" => node.has_state_machine(Till::<Payment>::default),
                _ => node.has_state_machine(Till::<OlderPayment>::default),
            };
            node.has_replicated_log(dir.join(&name))
                .has_state_machine(Journal::default)
                .has_actors(Actors::new(|_| Notes::<true>::default()).durable().shards(8))
                .has_actors(Actors::new(|_| Notes::<false>::default()).durable().shards(8))
                .take()
        };
        let nodes: Vec<Node> = (1..=count).map(|number| node(format!("n{number}"))).collect();
        Ok(MachineUser { nodes: start_together(nodes)?, held: RefCell::default() })
    }

    /// Carries out one order, and describes the result. `ORDER until ANSWER` repeats the order until it has this answer.
    ///
    /// An order is also repeated if a call has no outcome. So each write of a replay has an idempotency key.
    pub fn obey(&self, order: &str) -> Answer {
        let (order, wanted) = order.split_once(" until ").map_or((order, None), |it| (it.0, Some(it.1)));
        let (words, deadline) = (order.split(' ').collect::<Vec<_>>(), Instant::now() + TIMEOUT);
        loop {
            let answer = self.attempt(&words).or_else(|error| match error.downcast_ref() {
                Some(CallError::Refused(why)) => {
                    eprintln!("'{order}' is refused: {why}");
                    Ok("refused".into())
                }
                // Another message or command with a used key has no effect. The archives have recorded that as a
                // refusal, but the outcome now counts as unknown, because the message may be a changed repetition.
                Some(CallError::Failed(why)) if why.contains("another message") || why.contains("another request") => {
                    Ok("refused".into())
                }
                _ => Err(error),
            });
            match answer {
                Ok(answer) if wanted.is_none_or(|wanted| wanted == answer) => return Ok(answer),
                Err(error) if !error.is::<CallError>() => return Err(error),
                last if Instant::now() > deadline => return Err(format!("'{order}' still gives {last:?}").into()),
                _ => std::thread::sleep(Duration::from_millis(100)),
            }
        }
    }

    fn attempt(&self, words: &[&str]) -> Answer {
        let (map, journal) = (self.nodes[0].map(), self.nodes[0].machine::<Journal>());
        match *words {
            ["journal"] => self.journals(),
            ["append", word, key] => Ok(journal.propose_with_key(key.parse()?, word.into(), TIMEOUT)?.to_string()),
            ["append", word, key, "under", lock] => {
                Ok(journal.fenced(&self.token(lock)?).propose_with_key(key.parse()?, word.into(), TIMEOUT)?.to_string())
            }
            ["lease", name, seconds] => self.hold(name, map.lease(Duration::from_secs(seconds.parse()?), TIMEOUT)?),
            ["lock", name, seconds] => {
                self.hold(name, map.lock(name.to_owned(), Duration::from_secs(seconds.parse()?), TIMEOUT)?)
            }
            ["release", name] => {
                self.held.borrow_mut().remove(name).ok_or("not held")?.release(TIMEOUT)?;
                Ok("done".into())
            }
            ["has-key", name] => Ok(map.get(name.to_owned(), TIMEOUT)?.is_some().to_string()),
            ["try-lock", name] => Ok(match map.try_lock(name.to_owned(), Duration::from_secs(20), TIMEOUT)? {
                Some(lock) if lock.token().number() > self.token(name)?.number() => "free".into(),
                Some(_) => "free, but the token has not risen".into(),
                None => "held".into(),
            }),
            ["show", actor] => self.ask(actor, None, Note::Show),
            ["add", actor, word, key] => self.ask(actor, Some(key.parse()?), Note::Add(word.into())),
            ["add-later", actor, word, days] => {
                self.ask(actor, None, Note::AddLater { word: word.into(), days: days.parse()? })
            }
            ["cancel", actor] => self.ask(actor, None, Note::Cancel),
            ["forget", actor] => self.ask(actor, None, Note::Forget),
            ["pay", plan, limit, key] => {
                let (till, limit) = (self.nodes[2].machine::<Till<Payment>>(), limit.parse().ok());
                Ok(format!("{:?}", till.propose_with_key(key.parse()?, Payment { plan: plan.into(), limit }, TIMEOUT)?))
            }
            ["refunds"] => {
                let till = self.nodes[0].machine::<Till<OlderPayment>>();
                Ok(till.read(Consistency::Linearizable, |it| format!("{:?}", it.bookings), TIMEOUT)?)
            }
            ["hash"] => match self.nodes[0].log_status()? {
                log if log.applied == log.commit && log.applied > 1 => Ok(format!("{:x} at {}", log.hash, log.applied)),
                _ => Err(CallError::Failed("the replay has not ended".into()).into()),
            },
            ["wait", seconds] => {
                std::thread::sleep(Duration::from_secs(seconds.parse()?));
                Ok("done".into())
            }
            ["pad"] => {
                let padding = (0..15).fold(Transaction::default(), |write, _| write.put("pad", vec![0; 64 << 10]));
                map.commit(padding.delete("pad"), TIMEOUT)?;
                Ok("done".into())
            }
            _ => Err(format!("unknown order: {words:?}").into()),
        }
    }

    /// Returns the words of each node. Only words that begin with `old` have the same index and time in every run.
    fn journals(&self) -> Answer {
        let mut text = String::new();
        for node in &self.nodes {
            text += &format!("{}:", node.name());
            let words = node.machine::<Journal>().read(Consistency::Linearizable, |it| it.words.clone(), TIMEOUT)?;
            for (word, index, time) in words {
                let at = if word.starts_with("old") { format!("@{index}/{}", time.as_millis()) } else { String::new() };
                text += &format!(" {word}{at}");
            }
            text += "; ";
        }
        Ok(text)
    }

    /// Writes the key `name`, which ends with the lease, and stores the token, which stays.
    fn hold(&self, name: &str, lease: Lease) -> Answer {
        lease.commit(Transaction::default().put(name.to_owned(), "leased"), TIMEOUT)?;
        let token = Transaction::default().put(format!("token/{name}"), serde_json::to_vec(&lease.token())?);
        self.nodes[0].map().fenced(&lease.token()).commit(token, TIMEOUT)?;
        self.held.borrow_mut().insert(name.into(), lease);
        Ok("done".into())
    }

    fn token(&self, name: &str) -> Result<FencingToken, Box<dyn Error>> {
        let stored = self.nodes[0].map().get(format!("token/{name}"), TIMEOUT)?.ok_or("the token is lost")?;
        Ok(serde_json::from_slice(&stored.value)?)
    }

    /// The start of the actor's key chooses the encoding.
    fn ask(&self, actor: &str, key: Option<u128>, note: Note) -> Answer {
        let ask = if actor.starts_with("compact") { Self::ask_notes::<true> } else { Self::ask_notes::<false> };
        ask(self, actor, key, note)
    }

    fn ask_notes<const IS_COMPACT: bool>(&self, actor: &str, key: Option<u128>, note: Note) -> Answer {
        let actors = self.nodes[0].actors::<Notes<IS_COMPACT>>();
        let words = match key {
            Some(key) => actors.ask_with_key(actor, key, note, TIMEOUT)?,
            None => actors.ask(actor, note, TIMEOUT)?,
        };
        Ok(format!("[{}]", words.join(" ")))
    }
}

impl Drop for MachineUser {
    fn drop(&mut self) {
        self.nodes.iter().for_each(|node| node.stop());
    }
}
