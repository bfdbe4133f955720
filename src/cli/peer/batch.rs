//! Works through the files, pictures or requests of one command: goes on after a failure, and sums up.

use super::socket::ControlMessage;
use crate::cli::CliError;
use crate::words::counted;
use serde_json::{Value, json};

pub(super) const HOW_TO_CONTINUE: &str = "Run the same command again to continue; nothing is done twice";
/// The exit statuses of a cluster that does not answer. Each further item would wait for its own timeout.
const NO_ANSWER: [u8; 2] = [3, 4];

/// Calls `act` for each named item, and sends its outcome. `noun` names one item. Fails with the highest exit status.
pub(super) fn run<T>(
    noun: &str,
    items: Vec<(String, T)>,
    act: impl Fn(T) -> Result<(Value, String), CliError>,
    send: impl Fn(ControlMessage) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let (total, mut done, mut failed, mut status) = (items.len(), 0, 0, 0);
    for (name, item) in items {
        let error = match act(item) {
            Ok((json, text)) => {
                done += 1;
                send(ControlMessage::Output(json, text))?;
                continue;
            }
            Err(error) => CliError { message: format!("{name}: {}", error.message), ..error },
        };
        if total == 1 {
            return Err(error);
        }
        (failed, status) = (failed + 1, status.max(error.status));
        let json = json!({ "name": name, "error": error.message, "status": error.status });
        send(ControlMessage::Problem(json, error.message))?;
        if NO_ANSWER.contains(&error.status) {
            break;
        }
    }
    let summary = format!("{done} of {} done", counted(total as u64, noun));
    match (failed, total - done - failed) {
        (0, _) if total == 1 => Ok(()),
        (0, _) => send(ControlMessage::Summary(format!("{summary}."))),
        (_, 0) => Err(CliError { status, message: format!("{summary}, {failed} failed: see above") }),
        (_, rest) => Err(CliError {
            status,
            message: format!("{summary}, {failed} failed, {rest} not tried. {HOW_TO_CONTINUE}"),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_goes_on_after_a_refusal_but_not_without_the_cluster() {
        let end = |statuses: &[u8]| {
            let act = |status| {
                if status == 0 { Ok(Default::default()) } else { Err(CliError { status, message: "no".into() }) }
            };
            let items = statuses.iter().map(|status| ("a".into(), *status)).collect();
            run("file", items, act, |_| Ok(())).err().map(|error| format!("{} {}", error.status, error.message))
        };
        assert_eq!((end(&[0, 0]), end(&[1]).as_deref()), (None, Some("1 a: no")));
        assert_eq!(end(&[2, 0, 1]).as_deref(), Some("2 1 of 3 files done, 2 failed: see above"));
        assert_eq!(end(&[0, 4, 0]), Some(format!("4 1 of 3 files done, 1 failed, 1 not tried. {HOW_TO_CONTINUE}")));
    }
}
