//! The commands for the database of a type of actors.

use super::super::CliError;
use super::super::values::duration;
use super::{Remote, Target, unreadable};
use crate::base::words::counted;
use crate::service::actor::{ServiceAnswer, ServiceRequest, StatesHome, StoreOrder, StoreStatus};
use serde_json::json;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(200);
/// A move is reported as stuck after so many looks in a row have shown a problem.
const PROBLEMS_MAX: u32 = 25;

#[derive(clap::Subcommand)]
pub(super) enum StoreCommand {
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
pub(super) enum Place {
    Log,
    Postgres,
}

impl StoreCommand {
    pub(super) fn target(&self) -> &Target {
        let (Self::Store(target) | Self::Move { target, .. } | Self::Pause { target, .. } | Self::Adopt { target, .. }) =
            self;
        target
    }
}

pub(super) fn run(command: &StoreCommand, remote: &mut Remote<'_>) -> Result<(), CliError> {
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
        (Some(_), StoreCommand::Store(_)) => Err(CliError::told()),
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
