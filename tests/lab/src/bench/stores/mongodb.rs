//! A replica set of MongoDB, and a client of its wire protocol.

use super::{Folder, Server, Store, StoreClient, addresses, connect, once_up};
use serde_json::{Value, json};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::process::Command;

pub(super) const PROGRAM: &str = "mongod";
const OP_MSG: u32 = 2013;

pub(super) struct MongoDb {
    pub(super) servers: Vec<Server>,
    primary: String,
    _folder: Folder,
}

impl MongoDb {
    pub(super) fn start(members: usize) -> io::Result<Self> {
        let (folder, all) = (Folder::new(PROGRAM)?, addresses(members)?);
        let start = |address: &String| {
            let port = address.rsplit(':').next().unwrap_or_default();
            std::fs::create_dir(folder.join(port))?;
            let options =
                ["--replSet", "bench", "--bind_ip", "127.0.0.1", "--nounixsocket", "--port", port, "--dbpath"];
            Server::start(Command::new(PROGRAM).args(options).arg(folder.join(port)))
        };
        let servers = all.iter().map(start).collect::<io::Result<_>>()?;
        let member = |(at, host)| json!({ "_id": at, "host": host, "priority": u8::from(at == 0) });
        let set = json!({ "_id": "bench", "members": Vec::from_iter(all.iter().enumerate().map(member)) });
        once_up(|| Client(connect(&all[0])?).call("admin", ("replSetInitiate", set.clone()), json!({})))?;
        let store = MongoDb { servers, primary: all[0].clone(), _folder: folder };
        once_up(|| store.client()?.write("first", ""))?;
        Ok(store)
    }

    pub(super) fn client(&self) -> io::Result<Client> {
        connect(&self.primary).map(Client)
    }
}

impl Store for MongoDb {
    fn connect(&self) -> io::Result<Box<dyn StoreClient>> {
        Ok(Box::new(self.client()?))
    }
}

pub(super) struct Client(TcpStream);

impl Client {
    /// Runs a command, whose name must be the first field. Returns the answer as BSON.
    fn call(&mut self, database: &str, (name, subject): (&str, Value), mut options: Value) -> io::Result<Vec<u8>> {
        options["$db"] = database.into();
        let options = options.as_object().into_iter().flatten().map(|(name, value)| (name.clone(), value));
        // The length, two ids, the kind, flags, and the kind of the one section.
        let mut out = [&[0; 12][..], &OP_MSG.to_le_bytes(), &[0; 5]].concat();
        put_document(&mut out, [(name.to_string(), &subject)].into_iter().chain(options));
        let mut length = (out.len() as u32).to_le_bytes();
        out[..4].copy_from_slice(&length);
        self.0.write_all(&out)?;
        self.0.read_exact(&mut length)?;
        let mut answer = vec![0; (u32::from_le_bytes(length) as usize).saturating_sub(4)];
        self.0.read_exact(&mut answer)?;
        // Refused commands, refused writes and missed write concerns all have this field.
        match contains(&answer, b"\x02errmsg\0") {
            true => Err(io::Error::other(format!("MongoDB refuses {name}: {}", answer.escape_ascii()))),
            false => Ok(answer),
        }
    }

    /// Inserts documents. Returns when a majority has them in its journal.
    pub(super) fn insert(&mut self, documents: Vec<Value>) -> io::Result<()> {
        let options = json!({ "documents": documents, "writeConcern": { "w": "majority", "j": true } });
        self.call("bench", ("insert", "bench".into()), options).map(drop)
    }

    pub(super) fn count(&mut self, filter: &Value) -> io::Result<()> {
        self.call("bench", ("count", "bench".into()), json!({ "query": filter })).map(drop)
    }
}

impl StoreClient for Client {
    fn write(&mut self, id: &str, text: &str) -> io::Result<()> {
        self.insert(vec![json!({ "_id": id, "text": text })])
    }

    fn read(&mut self, id: &str) -> io::Result<()> {
        let options = json!({ "filter": { "_id": id }, "readConcern": { "level": "linearizable" } });
        let answer = self.call("bench", ("find", "bench".into()), options)?;
        contains(&answer, b"\x02text\0").then_some(()).ok_or_else(|| io::Error::other(format!("MongoDB lacks {id}")))
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// Appends BSON. Numbers must be integers.
fn put_document<'v>(out: &mut Vec<u8>, fields: impl Iterator<Item = (String, &'v Value)>) {
    let start = out.len();
    out.extend([0; 4]);
    for (name, value) in fields {
        let mut head = |kind: u8| out.extend([&[kind], name.as_bytes(), &[0]].concat());
        match value {
            Value::Null => head(0x0a),
            Value::Bool(value) => {
                head(0x08);
                out.push(u8::from(*value));
            }
            Value::Number(number) => {
                head(0x12);
                out.extend(number.as_i64().unwrap_or(0).to_le_bytes());
            }
            Value::String(text) => {
                head(0x02);
                out.extend([&(text.len() as u32 + 1).to_le_bytes()[..], text.as_bytes(), &[0]].concat());
            }
            Value::Object(_) | Value::Array(_) => {
                head(if value.is_object() { 0x03 } else { 0x04 });
                put_document(out, parts(value).into_iter());
            }
        }
    }
    out.push(0);
    let length = (out.len() - start) as u32;
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
}

/// In BSON, the elements of an array are named by their position.
fn parts(value: &Value) -> Vec<(String, &Value)> {
    let fields = value.as_object().into_iter().flatten().map(|(name, value)| (name.clone(), value));
    let items = value.as_array().into_iter().flatten().enumerate().map(|(at, item)| (at.to_string(), item));
    fields.chain(items).collect()
}
