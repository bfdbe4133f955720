//! Unpacks an archive, and repeats its recorded steps with today's program.

use super::machine_user::MachineUser;
use super::mail_user::MailUser;
use super::map_user::MapUser;
use nodewright::Running;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

pub(super) const ARCHIVES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/folders");
/// An unoptimised node on a busy machine needs minutes to replay the longest logs.
const DEADLINE: Duration = Duration::from_secs(480);
const TOKEN: &str = "0123456789abcdef";
/// The files of [`Folder::give_credentials`].
const NEW_SECRET_FILE: &str = "upgrade.secret";
const NEW_TOKEN_FILE: &str = "upgrade.token";
const ADVICE: &str = "Users have folders like this one. Change the program, never the archive or its answers. Old log \
    entries must keep their results and their hash: a new result or a new state machine needs a new cluster level.";

/// An error means that the program has not answered, so the question may be repeated.
type Attempt = Result<Value, Box<dyn Error>>;

#[derive(Deserialize)]
struct Recording {
    /// Folders remember addresses, so each archive has fixed ports on a loopback address of its own.
    host: String,
    steps: Vec<Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Question {
    /// The arguments of a command.
    Run(Vec<String>),
    /// Address, method, path, body and idempotency key.
    Http(String, String, String, Value, Option<String>),
    /// Address and request of the ring's text protocol. Each character is one byte.
    Text(String, String),
    /// Address and message of the JSON protocol for image tasks.
    Task(String, Value),
    /// Whether two files are equal.
    Same(String, String),
    /// The number of nodes of a [`MapUser`], and its orders.
    Map(usize, Vec<String>),
    /// The number of nodes of a [`MachineUser`], and its orders.
    Machine(usize, Vec<String>),
    /// The number of nodes of a [`MailUser`], and its orders.
    Mail(usize, Vec<String>),
}

pub(super) fn check(name: &str) {
    let mut folder = Folder::unpack(name);
    let recording = fs::read(folder.path.join("steps.json")).expect("each archive has steps");
    let Recording { host, steps } = serde_json::from_slice(&recording).expect("steps");
    // Another checkout may run the same test.
    let lock = File::create(std::env::temp_dir().join(format!("nodewright-{host}.lock"))).expect("a temporary file");
    lock.lock().expect("a file can be locked");
    for (number, step) in steps.iter().enumerate() {
        let follows_start = steps[..number].last().is_some_and(|before| before.get("start").is_some());
        if let Err(fault) = folder.step(step, follows_start) {
            folder.kill();
            let (question, path) = (shortened(&step["ask"]), folder.path.display());
            panic!("{name}, step {number}: {question}\n{fault}\n{}\n{ADVICE}\nThe folder is {path}", folder.logs());
        }
    }
    folder.kill();
    fs::remove_dir_all(&folder.path).expect("the target folder is writable");
}

/// An unpacked archive, and the processes that run in it.
struct Folder {
    path: PathBuf,
    processes: BTreeMap<String, Child>,
    /// Whether the servers were recorded without credentials, and have got them by the upgrade step.
    has_new_credentials: bool,
}

impl Folder {
    fn unpack(name: &str) -> Self {
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("promises").join(name);
        let _ = fs::remove_dir_all(&path); // only a failed run leaves it
        fs::create_dir_all(&path).expect("the target folder is writable");
        let tar = Command::new("tar").arg("-xJf").arg(format!("{ARCHIVES}/{name}.tar.xz")).current_dir(&path).status();
        assert!(tar.is_ok_and(|status| status.success()), "{name} cannot be unpacked: install tar and xz");
        rename_settings(&path).expect("the folder is writable");
        Folder { path, processes: BTreeMap::new(), has_new_credentials: false }
    }

    fn step(&mut self, step: &Value, follows_start: bool) -> Result<(), Box<dyn Error>> {
        if let Some(processes) = step.get("start") {
            let processes = BTreeMap::<String, Vec<String>>::deserialize(processes)?;
            let is_alone = processes.len() == 1;
            for (name, mut arguments) in processes {
                // A member notices by this file that its folder was unpacked, and then waits for all other voters. The
                // folder of a user stays in place, so a member that starts without the others must not take it for a copy.
                let place = self.path.join(&name).join("replicated_log/PLACE");
                if is_alone && arguments.iter().any(|it| it == "--peers") && place.exists() {
                    fs::remove_file(place)?;
                }
                self.give_credentials(&mut arguments)?;
                let log = File::options().create(true).append(true).open(self.path.join(format!("{name}.log")))?;
                self.processes.insert(name, self.command(&arguments).stdout(log.try_clone()?).stderr(log).spawn()?);
            }
            return Ok(());
        }
        if step.get("kill").is_some() {
            self.kill();
            return Ok(());
        }
        let (question, deadline) = (Question::deserialize(&step["ask"])?, Instant::now() + DEADLINE);
        loop {
            let (fault, may_pass) = match self.ask(&question) {
                Ok(answer) => match difference(&step["answer"], &answer, "answer") {
                    Some(fault) => {
                        // The nodes may still elect their leader. A command with these statuses has changed nothing.
                        let is_early = follows_start && (answer["status"] == 1 || answer["status"] == 4);
                        (format!("{fault}\nin {}", shortened(&answer)), step["eventually"] == true || is_early)
                    }
                    None => return Ok(()),
                },
                Err(error) => (
                    error.to_string(),
                    !matches!(question, Question::Map(..) | Question::Machine(..) | Question::Mail(..)),
                ),
            };
            for (name, process) in &mut self.processes {
                if let Some(status) = process.try_wait()? {
                    return Err(format!("{name} has ended with {status}").into());
                }
            }
            if !may_pass || Instant::now() > deadline {
                return Err(fault.into());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// The upgrade step for servers that a release has run without credentials: all get one secret and one token.
    /// Servers with the files of CloudP2P need none.
    fn give_credentials(&mut self, server: &mut Vec<String>) -> Result<(), Box<dyn Error>> {
        if !["node", "docs", "ring"].contains(&server[0].as_str()) || server.iter().any(|it| it == "--secret-file") {
            return Ok(());
        }
        if !self.has_new_credentials {
            let made = self.command(&["keygen", "--secret", NEW_SECRET_FILE].map(String::from)).output()?;
            assert!(made.status.success(), "{made:?}");
            fs::write(self.path.join(NEW_TOKEN_FILE), TOKEN)?;
            self.has_new_credentials = true;
        }
        server.extend(["--secret-file", NEW_SECRET_FILE, "--token-file", NEW_TOKEN_FILE].map(String::from));
        Ok(())
    }

    fn ask(&self, question: &Question) -> Attempt {
        match question {
            Question::Run(arguments) => self.run(arguments),
            Question::Http(address, method, path, body, key) => http(address, method, path, body, key.as_deref()),
            Question::Text(address, request) => text(address, request, self.has_new_credentials),
            Question::Task(address, message) => task(address, message),
            Question::Same(one, other) => Ok(json!(fs::read(self.path.join(one))? == fs::read(self.path.join(other))?)),
            Question::Map(nodes, orders) => {
                let user = MapUser::start(&self.path, *nodes)?;
                obey_all(orders, &user.nodes[0], |order| user.obey(order))
            }
            Question::Mail(nodes, orders) => {
                let user = MailUser::start(&self.path, *nodes)?;
                obey_all(orders, &user.nodes[0], |order| user.obey(order))
            }
            Question::Machine(nodes, orders) => {
                let user = MachineUser::start(&self.path, *nodes)?;
                obey_all(orders, &user.nodes[0], |order| user.obey(order))
            }
        }
    }

    fn command(&self, arguments: &[String]) -> Command {
        let mut command = crate::process::program();
        command.args(arguments).current_dir(&self.path).stdin(Stdio::null());
        command
    }

    fn run(&self, arguments: &[String]) -> Attempt {
        let mut command = self.command(arguments);
        if self.has_new_credentials && arguments.iter().any(|it| it == "--at") {
            command.args(["--secret-file", NEW_SECRET_FILE]);
        }
        let output = command.output()?;
        let (status, errors) = (output.status.code(), String::from_utf8_lossy(&output.stderr));
        if matches!(status, Some(3 | 4)) {
            return Err(errors.into());
        }
        let lines: Vec<Value> = String::from_utf8(output.stdout)?.lines().map(parsed).collect();
        if arguments[0] == "upgrade" && status == Some(0) && lines[0]["level"] != nodewright::map::LEVEL_MAX {
            return Err(format!("the level has not risen: {}", lines[0]).into());
        }
        Ok(json!({ "errors": errors, "status": status, "last": lines.last(), "lines": lines }))
    }

    fn kill(&mut self) {
        for mut process in std::mem::take(&mut self.processes).into_values() {
            let _ = process.kill(); // it may be gone already
            let _ = process.wait();
        }
    }

    fn logs(&self) -> String {
        let files = fs::read_dir(&self.path).into_iter().flatten().flatten().map(|file| file.path());
        let logs = files.filter(|path| path.extension().is_some_and(|it| it == "log"));
        logs.map(|path| format!("--- {}\n{}", path.display(), fs::read_to_string(&path).unwrap_or_default())).collect()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Takes the upgrade step for configuration files, whose keys had other names before 0.2.0.
fn rename_settings(folder: &Path) -> std::io::Result<()> {
    const RENAMED: [(&str, &str); 3] =
        [("has_http =", "http.listen ="), ("has_documents =", "documents.dir ="), ("has_ring_store =", "ring.dir =")];
    for file in fs::read_dir(folder)? {
        let path = file?.path();
        if path.extension().is_some_and(|it| it == "toml") {
            let text = RENAMED.iter().fold(fs::read_to_string(&path)?, |text, (old, new)| text.replace(old, new));
            fs::write(&path, text)?;
        }
    }
    Ok(())
}

fn obey_all(orders: &[String], node: &Running, obey: impl Fn(&str) -> Result<String, Box<dyn Error>>) -> Attempt {
    orders.iter().map(|order| if order == "upgrade" { upgrade(node) } else { obey(order) }).collect()
}

/// The upgrade is refused until the nodes have greeted each other.
fn upgrade(node: &Running) -> Result<String, Box<dyn Error>> {
    let deadline = Instant::now() + DEADLINE;
    loop {
        match node.upgrade(DEADLINE) {
            Ok(status) if status.level == Some(nodewright::map::LEVEL_MAX) => return Ok(String::new()),
            other if Instant::now() > deadline => return Err(format!("the level has not risen: {other:?}").into()),
            _ => std::thread::sleep(Duration::from_millis(50)),
        }
    }
}

fn send(address: &str, bytes: &[u8]) -> std::io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    stream.write_all(bytes)?;
    Ok(stream)
}

fn http(address: &str, method: &str, path: &str, body: &Value, key: Option<&str>) -> Attempt {
    let body = if body.is_null() { String::new() } else { with_current_keys(body.clone()).to_string() };
    let key = key.map(|key| format!("idempotency-key: {key}\r\n")).unwrap_or_default();
    let headers = format!("host: {address}\r\nauthorization: Bearer {TOKEN}\r\n{key}content-length: {}", body.len());
    let request = format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}");
    let response = std::io::read_to_string(send(address, request.as_bytes())?)?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or("no response")?;
    match head.split(' ').nth(1).unwrap_or_default().parse::<u16>()? {
        503 | 504 => Err(body.into()),
        status => Ok(json!({ "status": status, "body": parsed(body) })),
    }
}

/// Follows the upgrade step for scripts: the oldest archives have a key that was renamed since.
fn with_current_keys(mut body: Value) -> Value {
    if let Some(value) = body.as_object_mut().and_then(|fields| fields.remove("demand_index")) {
        body["require_index"] = value;
    }
    body
}

/// With `sends_token`, the client sends the token before the recorded request. The answer to that is left out.
fn text(address: &str, request: &str, sends_token: bool) -> Attempt {
    let (greeting, welcome) = if sends_token { (format!("AUTH {TOKEN}\n"), "OK\n") } else { (String::new(), "") };
    let request = greeting + request;
    let (mut stream, mut reply) = (send(address, &request.chars().map(|it| it as u8).collect::<Vec<_>>())?, Vec::new());
    stream.shutdown(Shutdown::Write)?;
    stream.read_to_end(&mut reply)?;
    let reply: String = reply.into_iter().map(char::from).collect();
    let reply = reply.strip_prefix(welcome).ok_or_else(|| format!("the reply to the token is {reply:?}"))?;
    if reply.is_empty() || reply.contains("ERR UNAVAILABLE") || reply.contains("ERR UNKNOWN") {
        return Err(format!("the reply is {reply:?}").into());
    }
    let receipt = reply.find("STORED ").filter(|_| reply.ends_with("\nOK\n"));
    let json = reply.split_once("OK ").map(|(_, rest)| parsed(rest));
    Ok(json!({ "text": reply, "begins": receipt.map(|at| &reply[..at]), "json": json }))
}

fn task(address: &str, message: &Value) -> Attempt {
    let (body, mut length) = (message.to_string(), [0; 4]);
    let mut stream = send(address, &[&(body.len() as u32).to_be_bytes(), body.as_bytes()].concat())?;
    stream.read_exact(&mut length).map_err(|_| "the server has closed the connection: it does not know the task")?;
    Ok(serde_json::from_reader(stream.take(u32::from_be_bytes(length).into()))?)
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|_| text.into())
}

/// Describes the first difference. Today's answer may have more keys, but not inside a document.
fn difference(recorded: &Value, today: &Value, place: &str) -> Option<String> {
    match (recorded, today) {
        (Value::Object(recorded), Value::Object(today)) if !place.ends_with(".document") => {
            recorded.iter().find_map(|(key, recorded)| match today.get(key) {
                Some(today) => difference(recorded, today, &format!("{place}.{key}")),
                None => Some(format!("{place}.{key} is missing")),
            })
        }
        (Value::Array(recorded), Value::Array(today)) if recorded.len() == today.len() => {
            let mut pairs = recorded.iter().zip(today).enumerate();
            pairs.find_map(|(at, (recorded, today))| difference(recorded, today, &format!("{place}[{at}]")))
        }
        _ if recorded == today => None,
        _ => Some(format!("{place} was {}\nand is now {}", shortened(recorded), shortened(today))),
    }
}

fn shortened(value: &Value) -> String {
    value.to_string().chars().take(1500).collect()
}
