//! Hands the commands `sim`, `soak` and `bench` to the program `nodewright-lab`.

use super::CliError;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Commands of the laboratory.
pub(super) const COMMANDS: [&str; 3] = ["bench", "sim", "soak"];

const PROGRAM: &str = "nodewright-lab";

/// Replaces this process by the laboratory with the same arguments, so signals and the exit status are its own.
/// Returns only if the laboratory does not start.
pub(super) fn start(command: &str) -> CliError {
    // The program beside this one comes first, because it is most likely of the same version.
    let beside = std::env::current_exe().ok().map(|own| own.with_file_name(PROGRAM)).filter(|path| path.is_file());
    let program = beside.unwrap_or_else(|| PROGRAM.into());
    let error = Command::new(&program).args(std::env::args_os().skip(1)).exec();
    let cause = match error.kind() {
        ErrorKind::NotFound => "is neither beside this program nor on PATH".into(),
        _ => format!("does not start ({}: {error})", program.display()),
    };
    CliError::usage(format!(
        "`{command}` needs the program {PROGRAM}, which {cause}. Nothing was started. To install it, run in the source \
         folder: cargo install --path tests/lab --locked"
    ))
}
