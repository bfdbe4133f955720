//! Parses the arguments of the process, with the rules that hold for all commands.

use super::CliError;
use super::escape;
use super::output_file::unwritten;
use crate::node::with_home;
use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Command, Parser};
use std::any::TypeId;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Returns the arguments. Help, the version and a mistake come back as an error with the right exit status.
pub(super) fn parse<T: Parser>() -> Result<T, CliError> {
    let parsed = with_home_in_paths(T::command()).try_get_matches().and_then(|mut it| T::from_arg_matches_mut(&mut it));
    parsed.map_err(|error| {
        let steers = |text: &str| escape::for_terminal(text) != text;
        // The message quotes the wrong argument as it is.
        if error.use_stderr() && std::env::args_os().any(|argument| steers(&argument.to_string_lossy())) {
            return CliError::usage(error.render().to_string().trim_start_matches("error: ").trim_end());
        }
        match error.print() {
            Err(why) if !error.use_stderr() && why.kind() != ErrorKind::BrokenPipe => unwritten(Path::new("-"), &why),
            _ => CliError { status: error.exit_code() as u8, message: String::new() },
        }
    })
}

/// Lets all paths start with `~`. A shell leaves it alone in `--dir=~/data`, and a service manager always does.
fn with_home_in_paths(command: Command) -> Command {
    let with_paths =
        command.mut_args(|argument| match argument.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
            true => argument.value_parser(PathBufValueParser::new().try_map(with_home)),
            false => argument,
        });
    with_paths.mut_subcommands(with_home_in_paths)
}
