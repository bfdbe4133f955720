//! `nodewright actors`: inspects and manages the durable actors of a running program, and their database.

use super::CliError;
use super::cluster_args::{ClusterArgs, connect, no_answer_message};
use super::terminal::Terminal;
use super::values::duration;
use crate::base::encoding::cbor_to_json;
use crate::base::error::{CallError, Effect};
use crate::base::words::counted;
use crate::node::NodeClient;
use crate::service::actor::{
    ParkedMessage, SERVICE_TIMEOUT, ServiceAnswer, ServiceRequest, StatesHome, StoreOrder, StoreStatus, service_name,
};
use serde_json::{Value, json};
use std::time::Duration;

/// List, read and delete durable actors; manage their parked messages and their database
#[derive(clap::Args)]
#[command(after_help = "\
These commands ask a node of your own program, on the port on which the nodes reach each other. TYPE is the NAME of an
actor type that this node has.

Examples:
  nodewright actors list cart --prefix user/ --at 10.0.0.1:7400 --secret-file cluster.secret
  nodewright actors show cart user/7
  nodewright actors parked order
  nodewright actors move cart --to log

Exit status: 0 done, 1 refused or not found (not done), 2 wrong usage, 3 unknown whether done, 4 no node answers (not done),
6 done but not reported")]
pub(super) struct Args {
    #[command(subcommand)]
    command: ActorsCommand,
    /// Print the result as JSON; a list has one object on each line
    #[arg(long, global = true)]
    json: bool,
}

impl Args {
    pub(super) fn writes(&self) -> bool {
        use ActorsCommand::{List, Parked, Show, Store};
        !matches!(self.command, List { .. } | Show(_) | Parked(_) | Store(StoreCommand::Store(_)))
    }
}

#[derive(clap::Subcommand)]
enum ActorsCommand {
    /// List the keys that have a stored state
    #[command(after_help = "Example:\n  nodewright actors list cart --prefix user/")]
    List {
        #[command(flatten)]
        target: Target,
        /// Only the keys that begin with this text
        #[arg(long, default_value = "", hide_default_value = true)]
        prefix: String,
    },
    /// Print a stored state as JSON, without starting its actor
    #[command(after_help = "Example:\n  nodewright actors show cart user/7")]
    Show(OneActor),
    /// Delete the state and the timers of an actor, after the messages in its mailbox
    #[command(after_help = "Example:\n  nodewright actors delete cart user/7")]
    Delete(OneActor),
    /// List the stored messages and timers that were parked after their failures
    #[command(after_help = "Example:\n  nodewright actors parked order")]
    Parked(Target),
    /// Give a parked message to its actor again
    #[command(after_help = "Example:\n  nodewright actors retry order 6e776e6f96efef839cafabf900000002")]
    Retry(OneMessage),
    /// Delete a parked message for good
    #[command(after_help = "Example:\n  nodewright actors drop order 6e776e6f96efef839cafabf900000002")]
    Drop(OneMessage),
    /// Store each state in the version of the node's program
    #[command(after_help = "Example:\n  nodewright actors migrate cart")]
    Migrate(Target),
    #[command(flatten)]
    Store(StoreCommand),
}

#[derive(clap::Args)]
struct Target {
    /// The name of the actors' type
    #[arg(value_name = "TYPE")]
    actor: String,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(clap::Args)]
struct OneActor {
    #[command(flatten)]
    target: Target,
    /// The key of the actor
    key: String,
}

#[derive(clap::Args)]
struct OneMessage {
    #[command(flatten)]
    target: Target,
    /// The id that `parked` shows
    #[arg(value_parser = |text: &str| u128::from_str_radix(text, 16).map_err(|_| "copy the id from `actors parked`"))]
    id: u128,
}

/// A connection to the service of one type.
struct Remote<'a> {
    client: NodeClient,
    actor: &'a str,
    json: bool,
    terminal: &'a Terminal,
}

pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let connect = |target| Remote::connect(target, args.json, terminal);
    let result = match &args.command {
        ActorsCommand::List { target, prefix } => list(&mut connect(target)?, prefix),
        ActorsCommand::Show(OneActor { target, key }) => show(&mut connect(target)?, key),
        ActorsCommand::Delete(OneActor { target, key }) => delete(&mut connect(target)?, key),
        ActorsCommand::Parked(target) => parked(&mut connect(target)?),
        ActorsCommand::Retry(OneMessage { target, id }) => unpark(&mut connect(target)?, *id, true),
        ActorsCommand::Drop(OneMessage { target, id }) => unpark(&mut connect(target)?, *id, false),
        ActorsCommand::Migrate(target) => migrate(&mut connect(target)?),
        ActorsCommand::Store(command) => run_store(command, &mut connect(command.target())?),
    };
    terminal.progress_done();
    result
}

impl<'a> Remote<'a> {
    fn connect(target: &'a Target, json: bool, terminal: &'a Terminal) -> Result<Self, CliError> {
        let (addresses, security) = target.cluster.locate()?;
        let no_answer = |error| CliError { status: 4, message: no_answer_message(&error) };
        let client = connect(&addresses, &security).map_err(no_answer)?.timeout(2 * SERVICE_TIMEOUT);
        Ok(Remote { client, actor: &target.actor, json, terminal })
    }

    fn ask(&mut self, request: &ServiceRequest) -> Result<ServiceAnswer, CliError> {
        let request = postcard::to_vec(request).map_err(CliError::failed)?;
        let answer = self.client.send_data(&request, &service_name(self.actor)).map_err(|error| self.failed(&error))?;
        match postcard::from_bytes(&answer).map_err(|_| unreadable())? {
            ServiceAnswer::Error(message, may_be_done) => {
                Err(CliError { status: if may_be_done { 3 } else { 1 }, message })
            }
            answer => Ok(answer),
        }
    }

    fn failed(&mut self, error: &CallError) -> CliError {
        if error.effect() != Effect::NotDone {
            return CliError { status: 3, message: error.to_string() };
        }
        let stats = self.client.own_stats().unwrap_or_default();
        let types = Vec::from_iter(super::cluster_args::actor_types(&stats).map(|(name, _)| name));
        match types.contains(&self.actor) || stats.is_null() {
            true => CliError::failed(error),
            false => CliError::failed(format!(
                "this node has no actors {:?} (nothing was done): name one of its types {types:?}, or another node",
                self.actor
            )),
        }
    }

    fn report(&self, value: &Value, text: &str) {
        self.terminal.progress_done();
        if self.json { self.terminal.json(value) } else { self.terminal.line(text) }
    }

    /// Passes each parked message to `visit`.
    fn each_parked(&mut self, mut visit: impl FnMut(&Self, ParkedMessage)) -> Result<(), CliError> {
        let mut after = None;
        loop {
            let ServiceAnswer::Parked(page) = self.ask(&ServiceRequest::Parked(after))? else {
                return Err(unreadable());
            };
            let Some(last) = page.last() else { return Ok(()) };
            after = Some(last.id);
            page.into_iter().for_each(|message| visit(self, message));
        }
    }
}

fn unreadable() -> CliError {
    CliError { status: 3, message: "the node's answer cannot be read: use the same version as the node".into() }
}

/// Quotes and escapes a text that has control characters, so that it prints on one line.
fn one_line(text: &str) -> String {
    if text.contains(char::is_control) { format!("{text:?}") } else { text.into() }
}

fn list(remote: &mut Remote<'_>, prefix: &str) -> Result<(), CliError> {
    let mut after = None;
    while !remote.terminal.has_failed() {
        let request = ServiceRequest::List { prefix: prefix.into(), after };
        let ServiceAnswer::Keys(mut page) = remote.ask(&request)? else { return Err(unreadable()) };
        page.iter().for_each(|key| remote.report(&json!({ "key": key }), &one_line(key)));
        let Some(last) = page.pop() else { break };
        after = Some(last);
    }
    Ok(())
}

fn show(remote: &mut Remote<'_>, key: &str) -> Result<(), CliError> {
    let ServiceAnswer::State(state) = remote.ask(&ServiceRequest::Show(key.into()))? else { return Err(unreadable()) };
    let (version, bytes) =
        state.ok_or_else(|| CliError::failed(format!("{} {key:?} has no stored state", remote.actor)))?;
    let state = cbor_to_json(&bytes).ok_or_else(|| CliError::failed("the state is damaged, or nested too deeply"))?;
    remote.report(&json!({ "key": key, "version": version, "state": state }), &format!("{state:#}"));
    Ok(())
}

fn delete(remote: &mut Remote<'_>, key: &str) -> Result<(), CliError> {
    let ServiceAnswer::Found(had_state) = remote.ask(&ServiceRequest::Delete(key.into()))? else {
        return Err(unreadable());
    };
    let result = if had_state { "is deleted" } else { "had no state, and has no timers now" };
    remote.report(&json!({ "key": key, "had_state": had_state }), &format!("{} {key:?} {result}.", remote.actor));
    Ok(())
}

fn parked(remote: &mut Remote<'_>) -> Result<(), CliError> {
    let mut count = 0;
    remote.each_parked(|remote, ParkedMessage { id, key, sender_type, sender_key, why, body }| {
        let (id, message) = (format!("{id:032x}"), cbor_to_json(&body));
        let shown = message.as_ref().map_or("(no readable form)".into(), Value::to_string);
        let text = format!("{id} for {key:?} from {sender_type} {sender_key:?}: {shown}\n  {}", one_line(&why));
        let value = json!({
            "id": id, "key": key, "sender_type": sender_type, "sender_key": sender_key, "why": why, "message": message,
        });
        remote.report(&value, &text);
        count += 1;
    })?;
    if count == 0 && !remote.json {
        remote.terminal.note("No message is parked.");
    }
    Ok(())
}

fn unpark(remote: &mut Remote<'_>, id: u128, retries: bool) -> Result<(), CliError> {
    let absent = || CliError::failed(format!("the message {id:032x} is not parked, or no longer: see `actors parked`"));
    let ServiceAnswer::Parked(page) = remote.ask(&ServiceRequest::Parked(id.checked_sub(1)))? else {
        return Err(unreadable());
    };
    let key = page.into_iter().find(|message| message.id == id).ok_or_else(absent)?.key;
    let request = if retries { ServiceRequest::Retry(key.clone(), id) } else { ServiceRequest::Drop(key.clone(), id) };
    let ServiceAnswer::Found(true) = remote.ask(&request)? else { return Err(absent()) };
    let text = if retries { format!("The message waits for {key:?} again.") } else { "The message is deleted.".into() };
    remote.report(&json!({ "id": format!("{id:032x}"), "key": key }), &text);
    Ok(())
}

fn migrate(remote: &mut Remote<'_>) -> Result<(), CliError> {
    let (mut migrated, mut after) = (0, Some(String::new()));
    while let Some(from) = after {
        remote.terminal.progress(&format!("{} migrated", counted(migrated, "state")));
        let in_part = |error: CliError| match migrated {
            0 => error,
            _ => CliError {
                status: 3,
                message: format!("migrated {}; then: {}", counted(migrated, "state"), error.message),
            },
        };
        let ServiceAnswer::Migrated(count, next) = remote.ask(&ServiceRequest::Migrate(from)).map_err(in_part)? else {
            return Err(unreadable());
        };
        (migrated, after) = (migrated + count, next);
    }
    remote.report(
        &json!({ "migrated": migrated }),
        &format!("Migrated {}. None is older than the node's program.", counted(migrated, "state")),
    );
    Ok(())
}

const POLL: Duration = Duration::from_millis(200);
/// A move is reported as stuck after so many polls in a row have shown a problem.
const PROBLEMS_MAX: u32 = 25;

#[derive(clap::Subcommand)]
enum StoreCommand {
    /// Show where the states are, and whether the node can use their database
    #[command(after_help = "Example:\n  nodewright actors store cart")]
    Store(Target),
    /// Move the states from the database into the log, or back
    #[command(after_help = "\
Calls go on during a move, and the move goes on if this command ends. All hosts need `Actors::store` until the states are in
the log; their rows in the database are then deleted. The first move to a database needs no command.

Example:
  nodewright actors move cart --to log")]
    Move {
        #[command(flatten)]
        target: Target,
        /// Where the states go
        #[arg(long)]
        to: Place,
    },
    /// Keep new changes in the log for a while, so that a backup of the database fits one of the cluster
    #[command(after_help = "\
Pause each type that has a database, and then begin both backups. Calls go on, as long as their changes fit `Actors::stored_bytes`.

Example:
  nodewright actors pause cart --for 5m && nodewright cluster backup monday.nwc && pg_dump shop > monday.sql
  nodewright actors pause cart --for 0s")]
    Pause {
        #[command(flatten)]
        target: Target,
        /// At most 1h; 0s ends the pause
        #[arg(long = "for", value_name = "TIME", value_parser = duration)]
        time: Duration,
    },
    /// Bind the database to this cluster, after a restore or a recovery
    #[command(after_help = "\
A restored or recovered cluster has a new id, and uses the database only after this command. The former cluster is refused
from then on, so give a trial cluster a copy of the database. The command refuses a database that is older or newer than the log,
and a restored table that has more or fewer states than its original.

Even with --anyway, an older log never overwrites the rows of a newer database. The command then names these rows.

Example:
  nodewright actors adopt cart")]
    Adopt {
        #[command(flatten)]
        target: Target,
        /// Take a database that does not fit; its states may contradict the timers, the stored messages and other states
        #[arg(long)]
        anyway: bool,
    },
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq)]
enum Place {
    Log,
    Postgres,
}

impl StoreCommand {
    fn target(&self) -> &Target {
        let (Self::Store(target) | Self::Move { target, .. } | Self::Pause { target, .. } | Self::Adopt { target, .. }) =
            self;
        target
    }
}

fn run_store(command: &StoreCommand, remote: &mut Remote<'_>) -> Result<(), CliError> {
    let status = match command {
        StoreCommand::Store(_) => order(remote, StoreOrder::Look)?,
        StoreCommand::Move { to: Place::Postgres, .. } => order(remote, StoreOrder::MoveToDatabase)?,
        StoreCommand::Move { to: Place::Log, .. } => move_to_log(remote)?,
        StoreCommand::Pause { time, .. } => order(remote, StoreOrder::Pause(*time))?,
        StoreCommand::Adopt { anyway: false, .. } => order(remote, StoreOrder::Adopt)?,
        StoreCommand::Adopt { anyway: true, .. } => order(remote, StoreOrder::AdoptAnyway)?,
    };
    let StoreStatus { home, states_in_log, paused_for, problem } = status;
    let (word, place) = match home {
        StatesHome::Log => ("log", "are in the log"),
        StatesHome::Database => ("database", "go to the database"),
        StatesHome::Returning => ("returning", "are on their way to the log"),
    };
    let mut text =
        format!("The states of '{}' {place}. The log holds {}.", remote.actor, counted(states_in_log, "state"));
    text.extend((!paused_for.is_zero()).then(|| format!(" The pause lasts {} s more.", paused_for.as_secs())));
    text.extend(problem.iter().map(|problem| format!("\nProblem: {problem}.")));
    let paused_ms = paused_for.as_millis() as u64;
    remote.report(
        &json!({ "home": word, "states_in_log": states_in_log, "paused_ms": paused_ms, "problem": problem }),
        &text,
    );
    match (problem, command) {
        (None, _) => Ok(()),
        (Some(_), StoreCommand::Store(_)) => Err(CliError::already_reported()),
        (Some(_), _) => {
            Err(CliError { status: 3, message: "the order holds, but waits for the end of that problem".into() })
        }
    }
}

fn order(remote: &mut Remote<'_>, order: StoreOrder) -> Result<StoreStatus, CliError> {
    match remote.ask(&ServiceRequest::Store(order))? {
        ServiceAnswer::Store(status) => Ok(status),
        _ => Err(unreadable()),
    }
}

fn move_to_log(remote: &mut Remote<'_>) -> Result<StoreStatus, CliError> {
    let (mut status, mut problems) = (order(remote, StoreOrder::MoveToLog)?, 0);
    while status.home == StatesHome::Returning && problems < PROBLEMS_MAX {
        let pause = if status.paused_for.is_zero() { "" } else { "; waiting for the end of the pause" };
        remote.terminal.progress(&format!("{} in the log{pause}", counted(status.states_in_log, "state")));
        std::thread::sleep(POLL);
        let goes_on = |error: CliError| CliError { status: 3, message: format!("{}. The move goes on", error.message) };
        status = order(remote, StoreOrder::Look).map_err(goes_on)?;
        problems = if status.problem.is_some() { problems + 1 } else { 0 };
    }
    match status.home {
        StatesHome::Database => Err(CliError::failed("another order has turned the move back to the database")),
        _ => Ok(status),
    }
}
