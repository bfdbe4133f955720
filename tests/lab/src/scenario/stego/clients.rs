//! Simulated clients of the service. Each runs one task, with the same state machine as the real client.

use crate::scenario::stacks::{NAMES, millis};
use bytes::Bytes;
use nodewright::base::time::Time;
use nodewright::service::stego::service::task_client::RetryIntervals;
use nodewright::service::stego::service::{
    ClientAction, ClientEvent, OwnerKey, TaskClient, TaskId, TaskInput, TaskRejection, TaskReply, TaskRequest,
};
use nodewright::service::stego::{Cover, ExtractOptions, Format, Output, extract};
use nodewright::sim::check::Violation;
use nodewright::sim::{CallTicket, EventCounts, NodeIndex, World};
use std::time::Duration;

/// How long a client waits for a server.
const TIMEOUT: Duration = Duration::from_millis(2500);
const SIDE: u32 = 12;

enum SimulatedClientState {
    /// Waiting for a server's reply. The flag is set if the request submits the task.
    Asked(CallTicket<TaskRequest>, bool),
    Waits(Time),
    Over,
}

struct SimulatedClient {
    errand: TaskClient,
    task: TaskId,
    text: Bytes,
    fits: bool,
    state: SimulatedClientState,
    /// The server that the task was last assigned to.
    at: Option<String>,
    /// Why it ended without a result.
    failed: Option<String>,
}

pub(crate) struct SimulatedClients {
    nodes: usize,
    all: Vec<SimulatedClient>,
    cover: Bytes,
    /// Descriptions of results that contained the wrong payload.
    pub(crate) wrong: Vec<String>,
    full: u64,
    other_images: u64,
    asked_on: u64,
}

fn ask(world: &mut World, server: usize, request: TaskRequest) -> CallTicket<TaskRequest> {
    world.call_later(NodeIndex(server), request, TIMEOUT)
}

fn cover(shade: u8) -> Bytes {
    let pixels = vec![shade; (SIDE * SIDE * 3) as usize];
    Cover::rgb8(SIDE, SIDE, pixels).write(Output::Fast).expect("a small image").into()
}

impl SimulatedClients {
    pub(crate) fn new(nodes: usize) -> Self {
        SimulatedClients {
            nodes,
            all: Vec::new(),
            cover: cover(128),
            wrong: Vec::new(),
            full: 0,
            other_images: 0,
            asked_on: 0,
        }
    }

    /// Starts a task. Clients with different names deliberately use the same request numbers.
    pub(crate) fn begin(&mut self, world: &mut World) {
        let at = self.all.len() as u64;
        let task = TaskId { client: format!("client{}", at % 3), request: at / 3 };
        let fits = world.rng().u32(0..10) > 0;
        let text = if fits { format!("{task}") } else { "too long ".repeat(20) };
        let text = Bytes::from(text);
        let work =
            TaskInput { cover: Some(self.cover.clone()), payload: text.clone(), is_text: true, format: Format::Raw };
        let servers = NAMES[..self.nodes].iter().map(ToString::to_string).collect();
        let first = world.rng().usize(0..self.nodes);
        let pace = RetryIntervals { poll: millis(300), leaderless: millis(50) };
        let mut errand = TaskClient::new(task.clone(), OwnerKey([at as u8; 32]), work, servers, first, pace);
        let step = errand.begin();
        let mut client =
            SimulatedClient { errand, task, text, fits, state: SimulatedClientState::Over, at: None, failed: None };
        let mut wrong = Vec::new();
        client.step(step, world, &mut wrong);
        self.all.push(client);
    }

    /// Passes replies and expired waits to the clients, and performs their next actions.
    pub(crate) fn go_on(&mut self, world: &mut World) {
        for client in &mut self.all {
            let told = match &client.state {
                SimulatedClientState::Asked(pending, ..) => match world.outcome(pending) {
                    Some(answer) => answer.map_or(ClientEvent::Broken, ClientEvent::Answer),
                    None => continue,
                },
                SimulatedClientState::Waits(until) if *until <= world.now() => ClientEvent::Waited,
                SimulatedClientState::Waits(_) | SimulatedClientState::Over => continue,
            };
            match &told {
                ClientEvent::Answer(TaskReply::Full) => self.full += 1,
                ClientEvent::Answer(TaskReply::Assigned(assignment)) => client.at = Some(assignment.address.clone()),
                ClientEvent::Broken => self.asked_on += 1,
                _ => {}
            }
            let step = client.errand.handle(told);
            client.step(step, world, &mut self.wrong);
        }
    }

    /// Ends all open requests, as the timeout of a real client does. A simulated call to a paused node never ends.
    pub(crate) fn time_out(&mut self, world: &mut World) {
        for client in self.all.iter_mut().filter(|client| matches!(client.state, SimulatedClientState::Asked(..))) {
            let step = client.errand.handle(ClientEvent::Broken);
            client.step(step, world, &mut self.wrong);
        }
    }

    /// Returns a running server with a submitted task in progress.
    pub(crate) fn assigned(&self, world: &World) -> Option<NodeIndex> {
        let mut busy = self.all.iter().filter(|client| matches!(client.state, SimulatedClientState::Asked(_, true)));
        busy.find_map(|client| {
            let place = NAMES.iter().position(|name| Some(*name) == client.at.as_deref())?;
            world.is_up(NodeIndex(place)).then_some(NodeIndex(place))
        })
    }

    pub(crate) fn are_done(&self) -> bool {
        self.all.iter().all(|client| matches!(client.state, SimulatedClientState::Over))
    }

    /// Returns a violation that describes the first unfinished task, if any.
    pub(crate) fn stuck(&self, world: &World, down: NodeIndex) -> Option<Violation> {
        let client = self.all.iter().find(|client| !matches!(client.state, SimulatedClientState::Over))?;
        // An assigned task that never finishes is an orphan, regardless of its server.
        let at = client.at.as_deref();
        let what = if at.is_some() { "no orphans" } else { "termination" };
        Some(Violation::new(
            what,
            format!("at {:?} {} is not done; {at:?} has it, {down:?} is down", world.now(), client.task),
        ))
    }

    /// Sends a burst of tasks to an idle server and checks that each task is completed or explicitly rejected.
    /// Also reuses a request number with a different image, and counts the rejection.
    pub(crate) fn calm(&mut self, world: &mut World, down: NodeIndex) -> Result<(), Violation> {
        let server = (0..self.nodes).find(|node| *node != down.0 && world.is_up(NodeIndex(*node))).unwrap_or(0);
        let work =
            |shade| TaskInput { cover: Some(cover(shade)), payload: "x".into(), is_text: true, format: Format::Raw };
        let task = |request| TaskId { client: "burst".into(), request };
        let burst: Vec<CallTicket<TaskRequest>> = (0..12)
            .map(|n| ask(world, server, TaskRequest::Submit { task: task(n), fence: None, work: work(7) }))
            .collect();
        let other = ask(world, server, TaskRequest::Submit { task: task(0), fence: None, work: work(8) });
        world.run_for(TIMEOUT + millis(500));
        for (n, pending) in burst.iter().enumerate() {
            match world.outcome(pending) {
                Some(Ok(TaskReply::Image(_))) => {}
                Some(Ok(TaskReply::Full)) => self.full += 1,
                answer => {
                    let why = format!("in calm, task {n} of a burst of 12 came to {answer:?}");
                    return Err(Violation::new("no task dropped silently", why));
                }
            }
        }
        if let Some(Ok(TaskReply::Refused(TaskRejection::OtherImage))) = world.outcome(&other) {
            self.other_images += 1;
        }
        Ok(())
    }

    pub(crate) fn count(&self, counts: &mut EventCounts) {
        let over = |fits| {
            self.all.iter().filter(|it| it.fits == fits && matches!(it.state, SimulatedClientState::Over)).count()
                as u64
        };
        counts.insert("tasks done", over(true));
        counts.insert("tasks that do not fit", over(false));
        counts.insert("servers full", self.full);
        counts.insert("asked on", self.asked_on);
        counts.insert("other images refused", self.other_images);
    }

    /// Describes the tasks that succeeded or failed unexpectedly.
    pub(crate) fn misled(&self) -> impl Iterator<Item = String> {
        self.all.iter().filter(|client| matches!(client.state, SimulatedClientState::Over)).filter_map(|client| {
            let right = client.failed.is_none() == client.fits;
            (!right).then(|| format!("{}: {:?}", client.task, client.failed))
        })
    }
}

impl SimulatedClient {
    fn step(&mut self, mut step: ClientAction, world: &mut World, wrong: &mut Vec<String>) {
        loop {
            step = match step {
                ClientAction::Ask { server, request } => {
                    let place = NAMES.iter().position(|name| *name == server).unwrap_or(0);
                    let works = matches!(request, TaskRequest::Submit { .. });
                    // A proxy may repeat a request while the first one is under way.
                    let is_repeated = matches!(request, TaskRequest::Ack { .. }) && world.rng().u32(0..20) == 0;
                    let repetition = is_repeated.then(|| request.clone());
                    self.state = SimulatedClientState::Asked(ask(world, place, request), works);
                    repetition.into_iter().for_each(|request| _ = ask(world, place, request));
                    return;
                }
                ClientAction::Wait(time) => {
                    self.state = SimulatedClientState::Waits(world.now() + time);
                    return;
                }
                ClientAction::Verify(image) => {
                    let reading = ExtractOptions { format: Some(Format::Raw), ..ExtractOptions::default() };
                    let found = extract(&image, &reading, None).map(|found| found.payload.bytes().to_vec());
                    if found.as_deref() != Ok(&self.text[..]) {
                        wrong.push(format!("{}: {found:?}", self.task));
                    }
                    self.errand.handle(ClientEvent::Good)
                }
                ClientAction::Failed(why) => {
                    self.failed = Some(why);
                    self.state = SimulatedClientState::Over;
                    return;
                }
                ClientAction::Done => {
                    self.state = SimulatedClientState::Over;
                    return;
                }
            };
        }
    }
}
