//! `nodewright actors`: looks at the durable actors of a running program, and manages them.

mod store;

use super::CliError;
use super::cluster_args::{ClusterArgs, connect, unanswered};
use super::terminal::Terminal;
use crate::base::encoding::cbor_to_json;
use crate::base::error::{CallError, Effect};
use crate::base::words::counted;
use crate::node::NodeClient;
use crate::service::actor::{ParkedMessage, SERVICE_TIMEOUT, ServiceAnswer, ServiceRequest, service_name};
use serde_json::{Value, json};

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
        !matches!(self.command, List { .. } | Show(_) | Parked(_) | Store(store::StoreCommand::Store(_)))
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
    Store(store::StoreCommand),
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
        ActorsCommand::Store(command) => store::run(command, &mut connect(command.target())?),
    };
    terminal.progress_done();
    result
}

impl<'a> Remote<'a> {
    fn connect(target: &'a Target, json: bool, terminal: &'a Terminal) -> Result<Self, CliError> {
        let (addresses, security) = target.cluster.locate()?;
        let no_answer = |error| CliError { status: 4, message: unanswered(&error) };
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
        let types = Vec::from_iter(super::node_stats::actor_types(&stats).map(|(name, _)| name));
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

/// Keeps a text on one line.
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
