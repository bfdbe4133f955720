//! A program that uses the map and total order. `tests/python/promises/releases.py` also compiles this file against the
//! releases, so it must use nothing newer.

use nodewright::map::{Condition, Consistency, Transaction};
use nodewright::{Delivery, MessageType, Node, Running, start_together};
use std::error::Error;
use std::path::Path;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(120);

/// The nodes of a group, all in this process.
pub struct MapUser {
    pub nodes: Vec<Running>,
    delivered: Vec<Receiver<String>>,
}

impl MapUser {
    pub fn start(dir: &Path, count: usize) -> Result<Self, Box<dyn Error>> {
        let (mut nodes, mut delivered) = (Vec::new(), Vec::new());
        for name in (1..=count).map(|number| format!("n{number}")) {
            let (sender, receiver) = channel();
            delivered.push(receiver);
            nodes.push(
                Node::new(&name, 0, 2)
                    .has_replicated_log(dir.join(&name))
                    .on_receive_message(MessageType::TotalOrderDelivery, move |message| {
                        let _ = sender.send(message.text().unwrap_or_default().to_string()); // gone at the end
                    })
                    .take(),
            );
        }
        let (user, deadline) = (MapUser { nodes: start_together(nodes)?, delivered }, Instant::now() + TIMEOUT);
        // The first release refuses reads while it starts.
        while let Err(error) = user.list() {
            if Instant::now() > deadline {
                return Err(error);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(user)
    }

    /// Carries out one order, and describes the result.
    pub fn obey(&self, order: &str) -> Result<String, Box<dyn Error>> {
        let words: Vec<String> = order.split(' ').map(String::from).collect();
        let (map, write, word) = (self.nodes[0].map(), Transaction::default(), |at: usize| words[at].clone());
        let outcome = match words[0].as_str() {
            "list" => return self.list(),
            "broadcast" => return self.broadcast(&words[1]).map(|_| String::new()),
            "broadcast-and-show" => return self.broadcast(&words[1]),
            "put" => map.commit(write.put(word(1), word(2)), TIMEOUT),
            "delete" => map.commit(write.delete(word(1)), TIMEOUT),
            "create" => map.commit(write.when(Condition::Absent(word(1).into())).put(word(1), word(2)), TIMEOUT),
            "swap" => {
                let unchanged = Condition::Value(word(1).into(), word(2).into());
                map.commit(write.when(unchanged).put(word(1), word(3)), TIMEOUT)
            }
            "put-once" => map.commit_with_key(words[3].parse()?, write.put(word(1), word(2)), TIMEOUT),
            "pad" => map.commit((0..15).fold(write, |write, _| write.put("pad", vec![0; 64 << 10])), TIMEOUT),
            _ => return Err(format!("unknown order: {order}").into()),
        };
        Ok(format!("{:?}", outcome?).chars().take_while(char::is_ascii_alphabetic).collect())
    }

    /// Returns the entries of each node. Only the versions of keys that begin with `old` are the same in every run.
    fn list(&self) -> Result<String, Box<dyn Error>> {
        let mut text = String::new();
        for node in &self.nodes {
            text += &format!("{}:", node.name());
            for entry in node.map().list("", None, 1000, Consistency::Linearizable, TIMEOUT)?.value.entries {
                let version = if entry.key.starts_with(b"old") { format!("@{}", entry.version) } else { String::new() };
                text += &format!(" {}={}{version}", entry.key.escape_ascii(), entry.value.escape_ascii());
            }
            text += "; ";
        }
        Ok(text)
    }

    /// Returns what each node delivers up to the new message.
    fn broadcast(&self, message: &str) -> Result<String, Box<dyn Error>> {
        self.nodes[0].broadcast(Delivery::Total, message)?.wait(TIMEOUT)?;
        let mut text = String::new();
        for delivered in &self.delivered {
            while !text.ends_with(message) {
                text += &format!(" {}", delivered.recv_timeout(TIMEOUT)?);
            }
            text += ";";
        }
        Ok(text)
    }
}

impl Drop for MapUser {
    fn drop(&mut self) {
        self.nodes.iter().for_each(|node| node.stop());
    }
}
