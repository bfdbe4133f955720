//! A test component that sends a file from its directory to a peer and returns the peer's receipt.

use bytes::Bytes;
use nodewright::component::{
    Answers, Call, Context, DiskOp, Input, Lane, NetComponent, PeerChange, Reply, StreamId, StreamInput, StreamOp, To,
};
use nodewright::error::{CallError, Fault};
use nodewright::id::Incarnation;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// Bytes that are granted ahead on each leg.
pub const WINDOW: u64 = 4 << 20;

/// The receiver's byte count and checksum for a file.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq)]
pub struct Receipt {
    pub name: String,
    pub bytes: u64,
    pub crc: u32,
}

/// Puts a file into the directory of the component.
pub struct Keep {
    pub file: String,
    pub content: Bytes,
}

/// Sends a file to a peer.
pub struct Ship {
    pub file: String,
    pub to: Incarnation,
}

impl Call for Keep {
    type To = Courier;
    type Reply = ();
    type Error = CallError;
}

impl Call for Ship {
    type To = Courier;
    type Reply = Receipt;
    type Error = CallError;
}

struct Sending {
    to: Incarnation,
    name: String,
    reply: Reply<Ship>,
    peer: StreamId,
    writable: u64,
    waiting: VecDeque<Bytes>,
    read_whole: bool,
    finished: bool,
}

struct Receiving {
    from: Incarnation,
    receipt: Receipt,
}

/// Both ends of a transfer.
#[derive(Default)]
pub struct Courier {
    /// By the stream of the file that is read.
    sending: BTreeMap<StreamId, Sending>,
    receiving: BTreeMap<StreamId, Receiving>,
}

impl Courier {
    /// Transfers under way.
    pub fn transfers(&self) -> usize {
        self.sending.len() + self.receiving.len()
    }

    fn stream(&mut self, id: StreamId, input: StreamInput, cx: &mut Context<'_, Self>) {
        match input {
            StreamInput::Opened { peer: Some(from), name } if id.0 & 1 == 0 => {
                let receipt = Receipt { name, bytes: 0, crc: 0 };
                self.receiving.insert(id, Receiving { from, receipt });
                cx.stream(id, StreamOp::Grant(WINDOW));
            }
            StreamInput::Opened { .. } => {}
            StreamInput::Chunk(bytes) => {
                if let Some(sending) = self.sending.get_mut(&id) {
                    sending.waiting.push_back(bytes);
                    sending.pump(id, cx);
                } else if let Some(receiving) = self.receiving.get_mut(&id) {
                    receiving.receipt.bytes += bytes.len() as u64;
                    receiving.receipt.crc = crc32c::crc32c_append(receiving.receipt.crc, &bytes);
                    cx.stream(id, StreamOp::Grant(bytes.len() as u64));
                }
            }
            StreamInput::Writable(bytes) => {
                if let Some((file, sending)) = self.sending.iter_mut().find(|(_, sending)| sending.peer == id) {
                    sending.writable += bytes;
                    sending.pump(*file, cx);
                }
            }
            StreamInput::Finished => {
                if let Some(sending) = self.sending.get_mut(&id) {
                    sending.read_whole = true;
                    sending.pump(id, cx);
                } else if let Some(done) = self.receiving.remove(&id) {
                    cx.send(To::Incarnation(done.from), Lane::Control, &done.receipt);
                }
            }
            StreamInput::Reset(why) => {
                self.receiving.remove(&id);
                let cut = self.sending.iter().find(|(file, sending)| **file == id || sending.peer == id);
                if let Some(file) = cut.map(|(file, _)| *file) {
                    self.fail(file, &why, cx);
                }
            }
        }
    }

    /// Gives a transfer up: closes what is open and answers.
    fn fail(&mut self, file: StreamId, why: &str, cx: &mut Context<'_, Self>) {
        if let Some(sending) = self.sending.remove(&file) {
            cx.stream(file, StreamOp::Reset(why.into()));
            cx.stream(sending.peer, StreamOp::Reset(why.into()));
            sending.reply.send(Err(CallError::PeerGone(why.into())), cx);
        }
    }
}

impl Sending {
    /// Writes as many bytes as the credit allows, and grants the same amount to the file stream.
    fn pump(&mut self, file: StreamId, cx: &mut Context<'_, Courier>) {
        let mut written = 0;
        while let Some(front) = self.waiting.front_mut().filter(|_| self.writable > 0) {
            let take = front.len().min(usize::try_from(self.writable).unwrap_or(usize::MAX));
            let bytes = front.split_to(take);
            if front.is_empty() {
                self.waiting.pop_front();
            }
            self.writable -= take as u64;
            written += take as u64;
            cx.stream(self.peer, StreamOp::Write(bytes));
        }
        if written > 0 && !self.read_whole {
            cx.stream(file, StreamOp::Grant(written));
        }
        if self.read_whole && self.waiting.is_empty() && !std::mem::replace(&mut self.finished, true) {
            cx.stream(self.peer, StreamOp::Finish);
        }
    }
}

impl Answers<Keep> for Courier {
    fn answer(&mut self, Keep { file, content }: Keep, reply: Reply<Keep>, cx: &mut Context<'_, Self>) {
        cx.disk(DiskOp::Append { name: file, bytes: content });
        reply.send(Ok(()), cx);
    }
}

impl Answers<Ship> for Courier {
    fn answer(&mut self, Ship { file: name, to }: Ship, reply: Reply<Ship>, cx: &mut Context<'_, Self>) {
        let file = cx.open_stream(StreamOp::OpenFile { name: name.clone(), offset: 0 });
        let peer = cx.open_stream(StreamOp::OpenPeer { incarnation: to, name: name.clone() });
        cx.stream(file, StreamOp::Grant(WINDOW));
        let sending = Sending {
            to,
            name,
            reply,
            peer,
            writable: 0,
            waiting: VecDeque::new(),
            read_whole: false,
            finished: false,
        };
        self.sending.insert(file, sending);
    }
}

impl NetComponent for Courier {
    const NAME: &'static str = "courier_spike";
    type Message = Receipt;
    type Signal = ();

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Stream { id, input } => self.stream(id, input, cx),
            Input::Message { from, head, .. } => {
                let sent = self.sending.iter().find(|(_, sending)| sending.to == from && sending.name == head.name);
                if let Some(sending) = sent.map(|(file, _)| *file).and_then(|file| self.sending.remove(&file)) {
                    sending.reply.send(Ok(head), cx);
                }
            }
            Input::Peer(PeerChange::Ended { incarnation, .. }) => {
                self.receiving.retain(|_, receiving| receiving.from != *incarnation);
                let files: Vec<_> = self
                    .sending
                    .iter()
                    .filter(|(_, sending)| sending.to == *incarnation)
                    .map(|(file, _)| *file)
                    .collect();
                for file in files {
                    self.fail(file, "the receiver's life ended", cx);
                }
            }
            _ => {}
        }
        Ok(())
    }
}
