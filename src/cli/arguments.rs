//! Parses the arguments of the process, with the rules that hold for all commands.

use super::CliError;
use super::escape;
use super::output_file::{check_output, protect_input, write_error};
use super::serving::folder_access::credential_files;
use crate::service::config::with_home;
use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgMatches, Command, Parser};
use std::any::TypeId;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Returns the arguments. Help, the version and a mistake come back as an error with the right exit status.
pub(super) fn parse<T: Parser>() -> Result<T, CliError> {
    let mut command = with_home_in_paths(T::command());
    let mut outputs = Vec::new();
    let parsed = command.try_get_matches_from_mut(std::env::args_os()).and_then(|mut matches| {
        check_values(&mut command, &matches)?;
        classify_paths("", &matches, &mut outputs);
        T::from_arg_matches_mut(&mut matches)
    });
    outputs.iter().try_for_each(|output| check_output(output))?;
    parsed.map_err(with_upgrade_tip).map_err(|error| {
        let has_control_codes = |text: &str| escape::for_terminal(text) != text;
        // Clap would print the wrong argument unescaped. Our own error output escapes it.
        if error.use_stderr() && std::env::args_os().any(|argument| has_control_codes(&argument.to_string_lossy())) {
            return CliError::usage(error.render().to_string().trim_start_matches("error: ").trim_end());
        }
        match error.print() {
            Err(why) if !error.use_stderr() && why.kind() != ErrorKind::BrokenPipe => write_error(Path::new("-"), &why),
            _ => CliError { status: error.exit_code() as u8, message: String::new() },
        }
    })
}

/// The options of the previous release that are gone, each with its upgrade step.
const REMOVED_OPTIONS: [(&str, &str); 5] = [
    ("--sort", "drop --sort: this command does not sort"),
    ("--atomic", "drop --atomic: a write by filter is atomic unless it has --batches"),
    ("--within", "write --timeout for --within"),
    ("--demand-index", "write --require-index for --demand-index"),
    ("--examined-max", "write --max-examined for --examined-max"),
];

fn with_upgrade_tip(mut error: clap::Error) -> clap::Error {
    let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg) else { return error };
    if let Some((_, step)) = REMOVED_OPTIONS.iter().find(|(removed, _)| removed == option) {
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![(*step).into()]));
    }
    error
}

/// Registers each path that names an input of `command` with [`protect_input`], and appends the others to `outputs`.
fn classify_paths(command: &str, matches: &ArgMatches, outputs: &mut Vec<PathBuf>) {
    for id in matches.ids().map(clap::Id::as_str) {
        // `try_get_many` fails for an argument that is not a path, which is then skipped.
        for path in matches.try_get_many::<PathBuf>(id).ok().flatten().into_iter().flatten() {
            if is_output(command, id) {
                outputs.push(path.clone())
            } else {
                protect_input(path)
            }
            if id == "dir" {
                credential_files(path).iter().for_each(|file| protect_input(file));
            }
        }
    }
    if let Some((name, matches)) = matches.subcommand() {
        classify_paths(name, matches, outputs);
    }
}

/// Returns whether the argument `id` names a file that `command` writes. All other paths count as inputs, so an output
/// that is missing here can create a file, but cannot replace one.
fn is_output(command: &str, id: &str) -> bool {
    matches!(
        (command, id),
        (_, "out" | "output" | "html" | "merge" | "trace" | "metrics_output")
            | ("backup" | "export", "file")
            | ("keygen", "secret" | "key")
    )
}

/// Refuses a command line in which one option was parsed as the value of another. Some values may start with `-`. So if
/// `$LAST` is empty in `--after $LAST --dry-run`, clap takes `--dry-run` for the value, and the command would really
/// write.
fn check_values(command: &mut Command, matches: &ArgMatches) -> Result<(), clap::Error> {
    if let Some((name, matches)) = matches.subcommand() {
        return command.find_subcommand_mut(name).map_or(Ok(()), |command| check_values(command, matches));
    }
    let option = |name: &str| {
        let name = name.strip_prefix("--")?;
        let is_named =
            |it: &&Arg| it.get_long() == Some(name) || it.get_all_aliases().is_some_and(|all| all.contains(&name));
        command.get_arguments().find(is_named)
    };
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let words: Vec<String> = words.take_while(|word| word != "--").collect();
    let lacks_value = |[first, second]: &&[String; 2]| {
        let second = second.split_once('=').map_or(&**second, |(name, _)| name);
        option(first).is_some_and(Arg::is_allow_hyphen_values_set) && option(second).is_some()
    };
    let Some([first, second]) = words.array_windows().find(lacks_value) else { return Ok(()) };
    let message = format!(
        "{first} has no value, because {second} is an option (nothing was done): write the value after {first}, or \
         {first}={second} if that is the value"
    );
    Err(command.error(clap::error::ErrorKind::InvalidValue, message))
}

/// Expands a leading `~` in all path arguments. A shell does not expand it in `--dir=~/data`, and a service manager
/// never does.
fn with_home_in_paths(command: Command) -> Command {
    let with_paths =
        command.mut_args(|argument| match argument.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
            true => argument.value_parser(PathBufValueParser::new().try_map(with_home)),
            false => argument,
        });
    with_paths.mut_subcommands(with_home_in_paths)
}
