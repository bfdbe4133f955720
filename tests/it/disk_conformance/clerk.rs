//! A test component that executes disk steps in order and returns their results.

use bytes::Bytes;
use nodewright::component::{
    Answers, Call, Context, DiskDone, DiskOp, Input, NetComponent, Reply, StreamId, StreamInput, StreamOp,
};
use nodewright::error::{CallError, Fault};
use std::collections::VecDeque;
use std::io::ErrorKind;

/// Something to be done on the disk.
#[derive(Clone, Debug)]
pub enum Step {
    Op(DiskOp),
    /// Streams a file from `offset` to its end: `first` bytes of it, then some
    /// operations, then the rest.
    Stream {
        name: String,
        offset: u64,
        first: u64,
        meanwhile: Vec<DiskOp>,
    },
    /// Opens a file's stream and writes on it.
    WriteOnStream(String),
}

/// Executes the steps in order.
pub struct Do(pub Vec<Step>);

impl Call for Do {
    type To = Clerk;
    type Reply = Vec<Answer>;
    type Error = CallError;
}

/// The result of a step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    Done,
    Read(Bytes),
    List(Vec<(String, u64)>),
    Failed(ErrorKind),
    /// All bytes of a stream.
    Streamed(Bytes),
    /// A stream that was cut.
    Reset,
}

/// A stream under way.
struct Streaming {
    id: StreamId,
    first: u64,
    whole: Vec<u8>,
    meanwhile: VecDeque<DiskOp>,
    /// Whether the stream is paused for the operations. `resumed` is set when they have finished.
    paused: bool,
    resumed: bool,
    end: Option<Answer>,
}

/// Executes the steps of one call at a time.
#[derive(Default)]
pub struct Clerk {
    steps: VecDeque<Step>,
    answers: Vec<Answer>,
    asked: Option<Reply<Do>>,
    streaming: Option<Streaming>,
}

impl Clerk {
    fn next(&mut self, cx: &mut Context<'_, Self>) {
        let mut open = |name, offset, first, meanwhile: Vec<DiskOp>| {
            let id = cx.open_stream(StreamOp::OpenFile { name, offset });
            let (whole, meanwhile) = (Vec::new(), meanwhile.into());
            self.streaming = Some(Streaming { id, first, whole, meanwhile, paused: false, resumed: false, end: None });
            id
        };
        match self.steps.pop_front() {
            Some(Step::Op(op)) => {
                cx.disk(op);
            }
            Some(Step::Stream { name, offset, first, meanwhile }) => {
                open(name, offset, first, meanwhile);
            }
            Some(Step::WriteOnStream(name)) => {
                let id = open(name, 0, u64::MAX, Vec::new());
                cx.stream(id, StreamOp::Write(Bytes::from_static(b"no")));
            }
            None => {
                if let Some(asked) = self.asked.take() {
                    asked.send(Ok(std::mem::take(&mut self.answers)), cx);
                }
            }
        }
    }

    fn answer(&mut self, answer: Answer, cx: &mut Context<'_, Self>) {
        self.answers.push(answer);
        self.next(cx);
    }
}

impl Streaming {
    fn input(&mut self, input: StreamInput, cx: &mut Context<'_, Clerk>) {
        match input {
            StreamInput::Opened { .. } if self.first > 0 => cx.stream(self.id, StreamOp::Grant(self.first)),
            StreamInput::Opened { .. } => self.pause(cx),
            StreamInput::Chunk(chunk) => {
                self.whole.extend_from_slice(&chunk);
                let got = self.whole.len() as u64;
                assert!(self.resumed || got <= self.first, "more came than was granted");
                if got == self.first {
                    self.pause(cx);
                }
            }
            StreamInput::Finished => {
                self.end = Some(Answer::Streamed(std::mem::take(&mut self.whole).into()));
                self.pause(cx);
            }
            StreamInput::Reset(_) => {
                self.end = Some(Answer::Reset);
                self.pause(cx);
            }
            StreamInput::Writable(_) => {}
        }
    }

    /// Starts the operations, once the first bytes or the end of the stream have arrived.
    fn pause(&mut self, cx: &mut Context<'_, Clerk>) {
        if !self.paused {
            self.paused = true;
            self.go_on(cx);
        }
    }

    /// Starts the next operation, or resumes the stream after the last operation.
    fn go_on(&mut self, cx: &mut Context<'_, Clerk>) {
        match self.meanwhile.pop_front() {
            Some(op) => {
                cx.disk(op);
            }
            None => {
                self.resumed = true;
                cx.stream(self.id, StreamOp::Grant(1 << 40));
            }
        }
    }
}

impl Answers<Do> for Clerk {
    fn answer(&mut self, Do(steps): Do, reply: Reply<Do>, cx: &mut Context<'_, Self>) {
        self.steps = steps.into();
        self.asked = Some(reply);
        self.next(cx);
    }
}

impl NetComponent for Clerk {
    const NAME: &'static str = "clerk";
    type Message = ();
    type Signal = ();

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match (input, &mut self.streaming) {
            (Input::Disk { .. }, Some(streaming)) => streaming.go_on(cx),
            (Input::Disk { result, .. }, None) => {
                let answer = match result {
                    Ok(DiskDone::Ok) => Answer::Done,
                    Ok(DiskDone::Read(bytes)) => Answer::Read(bytes),
                    Ok(DiskDone::List(files)) => Answer::List(files),
                    Err(error) => Answer::Failed(error.kind()),
                };
                self.answer(answer, cx);
            }
            (Input::Stream { id, input }, Some(streaming)) if streaming.id == id => streaming.input(input, cx),
            _ => {}
        }
        if let Some(streaming) = self.streaming.take_if(|streaming| streaming.resumed && streaming.end.is_some()) {
            self.answers.extend(streaming.end);
            self.next(cx);
        }
        Ok(())
    }
}
