//! Members of etcd, and a client of their gRPC API. The JSON gateway would make etcd look slower than it is.

use super::{Folder, Server, Store, StoreClient, addresses, connect, once_up};
use nodewright::base::codec::{put_varint, take_varint};
use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Command;

pub(super) const PROGRAM: &str = "etcd";

/// Kinds and flags of HTTP/2 frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

pub(super) struct Etcd {
    leader: String,
    _servers: Vec<Server>,
    _folder: Folder,
}

impl Etcd {
    pub(super) fn start(members: usize) -> io::Result<Self> {
        let (folder, all) = (Folder::new(PROGRAM)?, addresses(2 * members)?);
        let (clients, links) = all.split_at(members);
        let cluster: Vec<_> = links.iter().enumerate().map(|(at, link)| format!("m{at}=http://{link}")).collect();
        let start = |at: usize| {
            let (name, client, link) =
                (format!("m{at}"), format!("http://{}", clients[at]), format!("http://{}", links[at]));
            let mut command = Command::new(PROGRAM);
            command
                .args(["--name", &name, "--initial-cluster", &cluster.join(",")])
                .arg("--data-dir")
                .arg(folder.join(&name));
            command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
            Server::start(command.args(["--listen-peer-urls", &link, "--initial-advertise-peer-urls", &link]))
        };
        let servers = (0..members).map(start).collect::<io::Result<_>>()?;
        let leads = |address: &&String| Client::new(address).and_then(|mut it| it.leads()).unwrap_or(false);
        let leader =
            once_up(|| clients.iter().find(leads).cloned().ok_or_else(|| io::Error::other("etcd has no leader")))?;
        Ok(Etcd { leader, _servers: servers, _folder: folder })
    }
}

impl Store for Etcd {
    fn connect(&self) -> io::Result<Box<dyn StoreClient>> {
        Ok(Box::new(Client::new(&self.leader)?))
    }
}

struct Client {
    stream: BufReader<TcpStream>,
    /// The number of the next HTTP/2 stream.
    next: u32,
}

impl Client {
    fn new(address: &str) -> io::Result<Self> {
        let (mut stream, mut out) = (connect(address)?, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec());
        put_frame(&mut out, SETTINGS, 0, 0, &[]);
        // Enough for all answers of a run.
        put_frame(&mut out, WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes());
        stream.write_all(&out).map(|()| Client { stream: BufReader::new(stream), next: 1 })
    }

    /// Sends a message that fits one frame, and returns the answer. An error has no answer.
    fn call(&mut self, method: &str, message: &[u8]) -> io::Result<Vec<u8>> {
        // HPACK: POST, http, and then the path, the host and the content type as literals.
        let mut head = vec![0x83, 0x86];
        for (name, value) in [(&[4][..], method), (&[1], "localhost"), (&[15, 16], "application/grpc")] {
            head.extend([name, &[value.len() as u8], value.as_bytes()].concat());
        }
        let mut out: Vec<u8> = Vec::new();
        put_frame(&mut out, HEADERS, END_HEADERS, self.next, &head);
        put_frame(
            &mut out,
            DATA,
            END_STREAM,
            self.next,
            &[&[0][..], &(message.len() as u32).to_be_bytes(), message].concat(),
        );
        self.next += 2;
        self.stream.get_mut().write_all(&out)?;
        let answer = self.receive()?;
        answer.get(5..).map(Vec::from).ok_or_else(|| io::Error::other(format!("etcd refuses {method}")))
    }

    fn receive(&mut self) -> io::Result<Vec<u8>> {
        let mut answer = Vec::new();
        loop {
            let mut head = [0; 9];
            self.stream.read_exact(&mut head)?;
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            self.stream.read_exact(&mut payload)?;
            match (head[3], head[4] & 1 == 1) {
                (DATA, _) => answer.extend(payload),
                (HEADERS, true) => return Ok(answer),
                (kind @ (SETTINGS | PING), false) => {
                    let mut out = Vec::new();
                    put_frame(&mut out, kind, ACK, 0, if kind == PING { &payload } else { &[] });
                    self.stream.get_mut().write_all(&out)?;
                }
                _ => {}
            }
        }
    }

    fn leads(&mut self) -> io::Result<bool> {
        let status = self.call("/etcdserverpb.Maintenance/Status", &[])?;
        let member = field(&status, 1).and_then(|header| field(header, 2));
        Ok(member.is_some() && member == field(&status, 4))
    }
}

impl StoreClient for Client {
    fn write(&mut self, id: &str, text: &str) -> io::Result<()> {
        self.call("/etcdserverpb.KV/Put", &put_request(id, text)).map(drop)
    }

    fn write_all(&mut self, ids: &[String], text: &str) -> io::Result<()> {
        // The steps of a transaction are its field 2, and so is the put within a step.
        let step = |id: &String| with_field(Vec::new(), 2, &put_request(id, text));
        let transaction: Vec<u8> = ids.iter().fold(Vec::new(), |message, id| with_field(message, 2, &step(id)));
        self.call("/etcdserverpb.KV/Txn", &transaction).map(drop)
    }

    fn read(&mut self, id: &str) -> io::Result<()> {
        let range = self.call("/etcdserverpb.KV/Range", &with_field(Vec::new(), 1, id.as_bytes()))?;
        field(&range, 2).map(drop).ok_or_else(|| io::Error::other(format!("etcd lacks {id}")))
    }
}

fn put_request(id: &str, text: &str) -> Vec<u8> {
    with_field(with_field(Vec::new(), 1, id.as_bytes()), 2, text.as_bytes())
}

/// Appends a field of bytes to a protobuf message.
fn with_field(mut message: Vec<u8>, number: u8, bytes: &[u8]) -> Vec<u8> {
    message.push(number << 3 | 2);
    put_varint(&mut message, bytes.len() as u64);
    message.extend_from_slice(bytes);
    message
}

fn put_frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    out.extend([&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat());
}

/// Returns the bytes of a field of a protobuf message, which has only integers and byte fields.
fn field(mut message: &[u8], number: u8) -> Option<&[u8]> {
    loop {
        let (tag, rest) = message.split_first()?;
        let (value, prefix) = take_varint(rest)?;
        let (bytes, rest) =
            if tag & 7 == 2 { rest[prefix..].split_at_checked(value as usize)? } else { rest.split_at(prefix) };
        if tag >> 3 == number {
            return Some(bytes);
        }
        message = rest;
    }
}
