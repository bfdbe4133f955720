//! The top-level keys of a configuration file. Each key corresponds to a method of [`Node`], except `token_file` and
//! `heartbeat`: the configuration copies their values to other keys.

use super::{LIMITS, Node};
use crate::base::settings::{Key, Setting};
use crate::protocol::delivery::Delivery;
use std::path::PathBuf;
use std::time::Duration;
use toml::Value;

/// Declares keys: the name, the type, the default or example in file syntax, and the call that applies the value.
macro_rules! calls {
    ($(
        $(#[doc = $about:literal])+
        $key:ident: $type:ty $(= $default:literal)? $(, as $example:literal)? => |$node:ident, $value:ident| $call:expr;
    )*) => {
        &[$(Key {
            name: stringify!($key),
            about: &[$($about),+],
            example: concat!("" $(, $example)?),
            is_path: <$type as Setting>::IS_PATH,
            accepts: <$type as Setting>::accepts,
            variable: <$type as Setting>::variable,
            set: |$node, value| {
                <$type as Setting>::read(value).map(|$value| { $call; }).is_some()
            },
            write: |_| Some(concat!("" $(, $default)?)).filter(|text: &&str| !text.is_empty()).map(String::from),
        }),*]
    };
}

/// All keys outside of tables, in the order of the example file.
pub(crate) fn keys() -> impl Iterator<Item = &'static Key<Node>> {
    CALLS.iter().chain(LIMITS)
}

const CALLS: &[Key<Node>] = calls! {
    /// The node's name, different from all other names in the cluster.
    name: String = "\"alpha\"" => |node, name| node.name = name;
    /// Port to listen on, unless 'listen' names one. 0: the system chooses.
    port: u16 = "0" => |node, port| node.port = port;
    /// Maximum number of other nodes that this node connects to. Further nodes are rejected.
    /// Without this key: 16, or as many as 'has_peers' lists.
    most_peers: usize = "16" => |node, most| node.most_peers = most;
    /// Address to listen on, with or without a port. An address that other machines can reach needs 'secret_file'
    /// or 'insecure'.
    listen: String = "\"127.0.0.1\"" => |node, address| node.listen(address);
    /// Address that other nodes use, if it is not the address to listen on.
    advertise: String, as "\"203.0.113.7:8888\"" => |node, address| node.advertise(address);
    /// File with the cluster secret, the same on all nodes. `nodewright keygen` creates it.
    secret_file: PathBuf, as "\"cluster.secret\"" => |node, path| node.secret_file(path);
    /// File with this node's private key. Without this key, the node keeps one in 'dir'. Needs 'secret_file'.
    key_file: PathBuf, as "\"node.key\"" => |node, path| node.key_file(path);
    /// Public keys of the nodes that may connect. Without this key, the secret is enough. Needs 'secret_file'.
    allow_keys: Vec<String>, as "[\"nwp1-0000000000000000000000000000000000000000000000000000000000000000\"]"
        => |node, keys| node.allow_keys(keys);
    /// Names with their public keys. A node with such a name and another key is rejected. Needs 'secret_file'.
    pin_key: Vec<String>, as "[\"beta@nwp1-0000000000000000000000000000000000000000000000000000000000000000\"]"
        => |node, pins| for pin in pins {
            let (name, key) = pin.split_once('@').unwrap_or((&pin, ""));
            node.pin_key(name.trim(), key.trim());
        };
    /// Runs without the credentials that the node was not given. Without a secret, everyone who reaches the port can
    /// read and write. A service without a token serves all programs on this machine.
    insecure: bool = "false" => |node, on| if on { node.insecure(); };
    /// Lets the page and the REST API serve other machines without TLS, for example behind a proxy. Everybody who can
    /// read that network then sees the token and the data.
    plain_http: bool = "false" => |node, on| if on { node.plain_http(); };
    /// The voters as "host:port" or "name@host:port", the same list on all nodes. It may contain this node.
    has_peers: Vec<String> = "[]" => |node, peers| node.has_peers(peers);
    /// Members of a running cluster that this node joins. With a replicated log it becomes a member, else an observer
    /// without a vote.
    join: Vec<String> = "[]" => |node, members| node.join(members);
    /// The id that `nodewright cluster members` shows. With it, an empty directory never becomes a new cluster.
    cluster_id: String, as "\"5f0c2a9e71d4b386\"" => |node, id| node.cluster_id(&id);
    /// For one start after the directory was put back from a snapshot: the node waits until it has the newest data.
    restored: bool = "false" => |node, on| if on { node.restored(); };
    /// A name for the nodes that may fail together. Copies and votes spread over zones. The default is the host.
    zone: String, as "\"rack-1\"" => |node, name| node.zone(&name);
    /// The node's directory, also for all its parts. Without one, the node loses its state at every restart.
    dir: PathBuf, as "\"data/alpha\"" => |node, dir| node.dir(dir);
    /// File with the token that clients of documents, files and image tasks must send, unless their table names one.
    token_file: PathBuf, as "\"client.token\"" => |_node, _path| {};
    /// Interval between heartbeats: replaces the 'period' of the failure detector.
    heartbeat: Duration, as "\"500ms\"" => |_node, _period| {};
    /// Failure detector: suspects a node after a silence of 'timeout'. Nodes send a heartbeat every 'period'.
    has_failure_detector: Fixed, as "{ timeout = \"5s\", period = \"500ms\" }"
        => |node, it| node.has_failure_detector(it.timeout, it.period);
    /// Failure detector: the timeout starts at 'initial' and grows by 'step' with every false suspicion.
    has_growing_detector: Growing, as "{ initial = \"1s\", step = \"500ms\", period = \"200ms\" }"
        => |node, it| node.has_growing_detector(it.initial, it.step, it.period);
    /// Failure detector: compares a silence with earlier heartbeat intervals. The default; set only one detector.
    has_phi_detector: Phi = "{ threshold = 8.0, period = \"200ms\" }"
        => |node, it| node.has_phi_detector(it.threshold, it.period);
    /// Declares that every correct node answers within the fixed timeout. The all-ack delivery depends on this.
    assume_synchrony: bool = "false" => |node, on| if on { node.assume_synchrony(); };
    /// Broadcast: all running nodes receive a message if its sender does not crash.
    has_best_effort_delivery: bool = "false" => |node, on| if on { node.has_best_effort_delivery(); };
    /// Broadcast: all running nodes receive the same messages, even if a sender crashes.
    has_reliable_delivery: bool = "false" => |node, on| if on { node.has_reliable_delivery(); };
    /// Broadcast: if any node delivered a message, all running nodes deliver it. A majority of the voters must run.
    has_uniform_reliable_delivery: bool = "false" => |node, on| if on { node.has_uniform_reliable_delivery(); };
    /// Broadcast: a message is delivered when all unsuspected nodes store it. Needs 'has_failure_detector' and
    /// 'assume_synchrony'.
    has_uniform_reliable_delivery_all_ack: bool = "false"
        => |node, on| if on { node.has_uniform_reliable_delivery_all_ack(); };
    /// More deliveries by name, also in the sender's order (.fifo) or in causal order (.causal).
    has_delivery: Vec<Delivery> = "[]" => |node, all| for delivery in all { node.has_delivery(delivery); };
    /// One log for all voters, in the node's directory: total order and the replicated map. The same on all voters.
    has_replicated_log: PathBuf, as "\"data/alpha\"" => |node, dir| node.has_replicated_log(dir);
    /// Moves the leader of the replicated log to a voter with much less load, at most four times an hour. The same on
    /// all nodes.
    balance_log_leader: bool = "false" => |node, on| if on { node.balance_log_leader(); };
    /// Adds Lamport times to messages.
    has_lamport_clock: bool = "false" => |node, on| if on { node.has_lamport_clock(); };
    /// Adds vector times to messages.
    has_vector_clock: bool = "false" => |node, on| if on { node.has_vector_clock(); };
    /// Records all events of the node into a new file, for `nodewright check` and `nodewright trace`. In a directory,
    /// the node chooses the file's name.
    trace: PathBuf, as "\"alpha.trace\"" => |node, path| node.trace(path);
};

/// Declares a table with exactly these fields.
macro_rules! table {
    ($table:ident { $($field:ident: $type:ty),+ }, $accepts:literal) => {
        struct $table { $($field: $type),+ }

        impl Setting for $table {
            fn accepts() -> String {
                $accepts.into()
            }

            fn read(value: &Value) -> Option<Self> {
                let table = value.as_table()?;
                let read = $table { $($field: <$type>::read(table.get(stringify!($field))?)?),+ };
                (table.len() == [$(stringify!($field)),+].len()).then_some(read)
            }

            fn write(&self) -> Option<String> {
                None
            }
        }
    };
}

table! { Fixed { timeout: Duration, period: Duration }, "{ timeout = \"5s\", period = \"500ms\" }" }
table! { Growing { initial: Duration, step: Duration, period: Duration }, "{ initial = \"1s\", step = \"500ms\", period = \"200ms\" }" }
table! { Phi { threshold: f64, period: Duration }, "{ threshold = 8.0, period = \"200ms\" }" }

impl Setting for Vec<Delivery> {
    fn accepts() -> String {
        format!("a list of {}", Delivery::ALL.map(Delivery::name).join(", "))
    }

    fn read(value: &Value) -> Option<Self> {
        Vec::<String>::read(value)?.iter().map(|name| name.parse().ok()).collect()
    }

    fn write(&self) -> Option<String> {
        Vec::<String>::write(&self.iter().map(|delivery| delivery.name().to_string()).collect())
    }

    fn variable(text: &str) -> Value {
        Vec::<String>::variable(text)
    }
}
