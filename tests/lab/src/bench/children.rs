//! The parent side of a benchmark. Starts this executable again with a hidden subcommand and sends it commands
//! through a pipe. A child exits when its standard input is closed, so it cannot outlive the parent.

use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child as Process, ChildStdin, ChildStdout, Command, Stdio};

/// The hidden subcommand.
pub const SUBCOMMAND: &str = "bench-child";

/// A measured child process.
pub(super) struct Child {
    what: String,
    process: Process,
    asks: ChildStdin,
    answers: BufReader<ChildStdout>,
    /// The text that followed `ready` in the child's first line.
    pub(super) greeting: String,
}

impl Child {
    /// Starts this executable as the child `arguments` and waits until it is
    /// ready.
    pub(super) fn start<S: Into<OsString>>(arguments: impl IntoIterator<Item = S>) -> io::Result<Child> {
        Child::spawn(arguments)?.ready()
    }

    /// Starts a child without waiting until it is ready. Needed for children that wait for each other.
    pub(super) fn spawn<S: Into<OsString>>(arguments: impl IntoIterator<Item = S>) -> io::Result<Child> {
        Child::spawn_with(arguments, &[])
    }

    /// As [`Child::spawn`], with more environment variables.
    pub(super) fn spawn_with<S: Into<OsString>>(
        arguments: impl IntoIterator<Item = S>,
        variables: &[(&str, &str)],
    ) -> io::Result<Child> {
        Child::spawn_program(&std::env::current_exe()?, arguments, variables)
    }

    /// As [`Child::spawn_with`], for the laboratory of any version.
    pub(super) fn spawn_program<S: Into<OsString>>(
        program: &Path,
        arguments: impl IntoIterator<Item = S>,
        variables: &[(&str, &str)],
    ) -> io::Result<Child> {
        let arguments: Vec<OsString> = arguments.into_iter().map(Into::into).collect();
        let what = arguments.join(" ".as_ref()).to_string_lossy().into_owned();
        Child::spawn_command(
            what,
            Command::new(program).arg(SUBCOMMAND).args(&arguments).envs(variables.iter().copied()),
        )
    }

    /// Starts any program that answers as a child does. Errors call it `what`.
    pub(super) fn spawn_command(what: String, command: &mut Command) -> io::Result<Child> {
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let asks = process.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let answers = BufReader::new(process.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?);
        Ok(Child { what, process, asks, answers, greeting: String::new() })
    }

    /// Waits until it is ready.
    pub(super) fn ready(mut self) -> io::Result<Child> {
        let line = self.line()?;
        match line.strip_prefix("ready") {
            Some(greeting) => self.greeting = greeting.trim().to_string(),
            None => return Err(self.failed(&line)),
        }
        Ok(self)
    }

    pub(super) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Sends a command and waits for its one-line reply.
    pub(super) fn ask(&mut self, question: &str) -> io::Result<String> {
        writeln!(self.asks, "{question}").and_then(|()| self.asks.flush()).map_err(|error| self.failed(&error))?;
        let answer = self.line()?;
        match answer.strip_prefix("failed") {
            Some(why) => Err(self.failed(&why.trim())),
            None => Ok(answer),
        }
    }

    /// Sends a command whose reply consists of `N` numbers, separated by spaces.
    pub(super) fn numbers<const N: usize>(&mut self, question: &str) -> io::Result<[u64; N]> {
        let answer = self.ask(question)?;
        let numbers: Vec<u64> = answer.split_whitespace().map_while(|word| word.parse().ok()).collect();
        numbers.try_into().map_err(|_| self.failed(&format!("answered '{answer}' to '{question}'")))
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        match self.answers.read_line(&mut line) {
            Ok(0) => Err(self.failed(&"it ended")),
            Ok(_) => Ok(line.trim_end().to_string()),
            Err(error) => Err(self.failed(&error)),
        }
    }

    fn failed(&self, why: &dyn std::fmt::Display) -> io::Error {
        io::Error::other(format!("the measured process '{}' failed: {why}", self.what))
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // Kill the child: it may hang in the measured code, and it has no state worth keeping.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
