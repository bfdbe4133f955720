//! Checks that the moment of a migration does not matter.

use super::model::{Value, copied};
use crate::base::encoding::{from_described, from_whole};
use crate::protocol::own_machines::{Applied, StateMachine, guarded};
use crate::sim::check::Violation;
use bytes::Bytes;
use std::time::Duration;

/// Takes the encoded commands of one world.
pub(super) type MigrationCheck = Box<dyn Fn(&[Bytes]) -> Result<(), Violation> + Send + Sync>;

/// Applies each command before the migration and after it, and compares the states and the outputs.
pub(super) fn commutes<Old: StateMachine, M: StateMachine>(
    mut old: Old,
    migrate: impl Fn(Old) -> M,
    commands: &[Bytes],
) -> Result<(), Violation> {
    let violation = |why: String| Violation::new("migration", why);
    let migrated = |old: &Old| {
        let copy = copied(old)?;
        guarded("the migration", || Ok(migrate(copy))).map_err(violation)
    };
    let (mut new, mut compared) = (migrated(&old)?, 0);
    for (number, bytes) in (0..).zip(commands) {
        // An old program never applies a command that it does not know.
        let Ok(old_command) = from_whole(bytes) else { continue };
        let command: M::Command = from_described(bytes).map_err(|why| Violation::new("encoding", why))?;
        let (shown, at) = (Value::of(&command), Applied::new(number + 1, Duration::from_millis(100 * number)));
        let apply = || Ok((Value::of(&old.apply(at, old_command)), Value::of(&new.apply(at, command))));
        let outputs = guarded("apply", apply).map_err(violation)?;
        let states = (Value::of(&migrated(&old)?), Value::of(&new));
        if let Some((what, (a, b))) = [("output", outputs), ("state", states)].iter().find(|(_, (a, b))| a != b) {
            return Err(violation(format!(
                "the command {shown} gives the {what} {a} before the migration, and {b} after it. The nodes migrate at \
                 different commands, so they would differ: make this change with a new command"
            )));
        }
        compared += 1;
    }
    if compared == 0 && !commands.is_empty() {
        return Err(violation("the earlier machine knows none of the drawn commands: draw some of its own".into()));
    }
    Ok(())
}
