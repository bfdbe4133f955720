//! A program whose durable actors send each other stored messages. `tests/python/promises/releases.py` also compiles
//! this file against the releases from 44fe79b2 on, so it must use nothing newer.
//!
//! Archives hold the states and the messages of these types. So their fields and their rules must stay.

use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::{CallError, Node, Running, start_together};
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::path::Path;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(120);

type Answer = Result<String, Box<dyn Error>>;

/// The nodes of a cluster, all in this process.
pub struct MailUser {
    pub nodes: Vec<Running>,
}

/// An actor that keeps the words it receives. While it is closed, it rejects them: one type then parks the message at
/// once, and the other keeps trying.
#[derive(Serialize, Deserialize, Default)]
struct Inbox<const PARKS: bool> {
    words: Vec<String>,
    is_closed: bool,
}

#[derive(Serialize, Deserialize)]
enum Mail {
    Show,
    SetClosed(bool),
    Send { to: String, word: String },
    Word(String),
}

impl<const PARKS: bool> Actor for Inbox<PARKS> {
    const NAME: &str = if PARKS { "parking" } else { "retrying" };
    type Message = Mail;
    type Answer = Vec<String>;

    async fn handle(&mut self, mail: Mail, cx: &mut ActorContext<Self>) -> Vec<String> {
        match mail {
            Mail::Show => {}
            Mail::SetClosed(is_closed) => self.is_closed = is_closed,
            Mail::Send { to, word } if parks(&to) => cx.send::<Inbox<true>>(&to, Mail::Word(word)),
            Mail::Send { to, word } => cx.send::<Inbox<false>>(&to, Mail::Word(word)),
            Mail::Word(_) if self.is_closed => cx.fail("closed"),
            Mail::Word(word) => self.words.push(word),
        }
        self.words.clone()
    }
}

/// The start of an actor's key chooses its type.
fn parks(key: &str) -> bool {
    key.starts_with("parking")
}

impl MailUser {
    pub fn start(dir: &Path, count: usize) -> Result<Self, Box<dyn Error>> {
        // Without a host for their receivers, messages stay at their senders.
        let hosts_parking = std::env::var_os("WITHOUT_PARKING_HOSTS").is_none();
        let node = |name: String| {
            let parking = Actors::new(|_| Inbox::<true>::default()).durable().shards(8).park_after(1);
            let retrying = Actors::new(|_| Inbox::<false>::default()).durable().shards(8).park_after(1000);
            Node::new(&name, 0, 4)
                .has_replicated_log(dir.join(&name))
                .has_actors(parking.hosts(hosts_parking))
                .has_actors(retrying.sends_to::<Inbox<true>>())
                .take()
        };
        let nodes: Vec<Node> = (1..=count).map(|number| node(format!("n{number}"))).collect();
        Ok(MailUser { nodes: start_together(nodes)? })
    }

    /// Carries out one order, and describes the result. `ORDER until ANSWER` repeats the order until it has this answer.
    ///
    /// An order is also repeated if a call has no outcome, so each order is safe to repeat.
    pub fn obey(&self, order: &str) -> Answer {
        let (order, wanted) = order.split_once(" until ").map_or((order, None), |it| (it.0, Some(it.1)));
        let (words, deadline) = (order.split(' ').collect::<Vec<_>>(), Instant::now() + TIMEOUT);
        loop {
            match self.attempt(&words) {
                Ok(answer) if wanted.is_none_or(|wanted| wanted == answer) => return Ok(answer),
                Err(error) if !error.is::<CallError>() => return Err(error),
                last if Instant::now() > deadline => return Err(format!("'{order}' still gives {last:?}").into()),
                _ => std::thread::sleep(Duration::from_millis(100)),
            }
        }
    }

    fn attempt(&self, words: &[&str]) -> Answer {
        let (parking, retrying) = (self.nodes[0].actors::<Inbox<true>>(), self.nodes[0].actors::<Inbox<false>>());
        let ask = |actor: &str, mail| {
            let words =
                if parks(actor) { parking.ask(actor, mail, TIMEOUT) } else { retrying.ask(actor, mail, TIMEOUT) };
            Ok(format!("[{}]", words?.join(" ")))
        };
        match *words {
            ["show", actor] => ask(actor, Mail::Show),
            ["close", actor] => ask(actor, Mail::SetClosed(true)),
            ["open", actor] => ask(actor, Mail::SetClosed(false)),
            ["send", to, word, key] => {
                retrying.ask_with_key(
                    "sender",
                    key.parse()?,
                    Mail::Send { to: to.into(), word: word.into() },
                    TIMEOUT,
                )?;
                Ok("done".into())
            }
            ["parked", actor] => {
                let parked = parking.parked(None, 100, TIMEOUT)?.into_iter().filter(|it| it.key == actor);
                Ok(format!("[{}]", parked.map(|it| format!("from {}", it.sender_key)).collect::<Vec<_>>().join(" ")))
            }
            ["retry", actor] => {
                for message in parking.parked(None, 100, TIMEOUT)?.iter().filter(|it| it.key == actor) {
                    parking.retry_parked(actor, message.id, TIMEOUT)?;
                }
                Ok("done".into())
            }
            ["pad"] => {
                let padding = nodewright::map::Transaction::default();
                let padding = (0..15).fold(padding, |write, _| write.put("pad", vec![0; 64 << 10]));
                self.nodes[0].map().commit(padding.delete("pad"), TIMEOUT)?;
                Ok("done".into())
            }
            _ => Err(format!("unknown order: {words:?}").into()),
        }
    }
}

impl Drop for MailUser {
    fn drop(&mut self) {
        self.nodes.iter().for_each(|node| node.stop());
    }
}
