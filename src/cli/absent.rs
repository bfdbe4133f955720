//! Commands that this program does not contain.
//!
//! A command that needs another Cargo feature is refused with the way to get it. `sim`, `soak` and `bench` are handed
//! to the program `nodewright-lab`.

use super::CliError;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Optional commands: the name, whether this build contains the command, and its feature.
const OPTIONAL: [(&str, bool, &str); 10] = [
    ("actors", cfg!(feature = "actors"), "actors"),
    ("cloud", cfg!(feature = "cloud"), "cloud"),
    ("cluster", cfg!(feature = "ring"), "ring"),
    ("demo", cfg!(feature = "cloud"), "cloud"),
    ("peer", cfg!(feature = "cloud"), "cloud"),
    ("docs", cfg!(feature = "http"), "http"),
    ("ring", cfg!(feature = "ring"), "ring"),
    ("run", cfg!(feature = "ring"), "ring"),
    ("set-network", cfg!(feature = "ring"), "ring"),
    ("stego", cfg!(feature = "stego"), "stego"),
];

/// Returns how to get the command `name`, if another build contains the command.
pub(super) fn explain(name: &str) -> Option<String> {
    let (_, _, feature) = OPTIONAL.iter().find(|(command, contained, _)| *command == name && !contained)?;
    Some(format!(
        "this small build has no command '{name}'. Run ./Build.sh for all commands, then \
         target/image/nodewright {name}. (The command needs the feature `{feature}`.)"
    ))
}

/// Commands of the laboratory.
pub(super) const LAB_COMMANDS: [&str; 3] = ["bench", "sim", "soak"];

const LAB_PROGRAM: &str = "nodewright-lab";

/// Replaces this process with `nodewright-lab` (`exec`) and passes on the arguments, so that program gets the signals
/// and sets the exit status. Returns only if it does not start.
pub(super) fn start_lab(command: &str) -> CliError {
    // The program beside this one comes first, because it is most likely of the same version.
    let beside = std::env::current_exe().ok().map(|own| own.with_file_name(LAB_PROGRAM)).filter(|path| path.is_file());
    let program = beside.unwrap_or_else(|| LAB_PROGRAM.into());
    let error = Command::new(&program).args(std::env::args_os().skip(1)).exec();
    let cause = match error.kind() {
        ErrorKind::NotFound => "is neither beside this program nor on PATH".into(),
        _ => format!("does not start ({}: {error})", program.display()),
    };
    CliError::usage(format!(
        "`{command}` needs the program {LAB_PROGRAM}, which {cause}. Nothing was started. To install it, run in the source \
         folder: cargo install --path tests/lab --locked"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_that_are_not_compiled_are_explained() {
        for (name, contained, feature) in OPTIONAL {
            let answer = explain(name);
            assert_eq!(answer.is_none(), contained, "{name}");
            assert!(answer.is_none_or(|text| text.contains("./Build.sh") && text.contains(feature)), "{name}");
        }
        assert_eq!(explain("mesh"), None);
        assert_eq!(explain("no-such-command"), None);
    }
}
