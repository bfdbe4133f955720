//! The service as people run it: the examples' files, `serve`, `send`, `stats`.

use super::{Folder, PATIENCE, cover};
use crate::process::Port;
use nodewright::service::stego::Format;
use nodewright::service::stego::api::verify_payload;
use nodewright::stego::Steganography;
use serde_json::Value;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Instant;

const SERVERS: usize = 3;

/// Server processes that use the example configuration files with this test's ports.
struct Servers {
    children: Vec<Child>,
    ports: [Port; SERVERS],
    folder: Folder,
}

impl Drop for Servers {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill(); // it may be gone already
            let _ = child.wait();
        }
    }
}

impl Servers {
    /// Copies an example configuration file and substitutes this test's ports.
    fn file(&self, name: &str) -> String {
        let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/stego").join(name);
        let mut text = std::fs::read_to_string(&example).expect("an example");
        for (at, port) in self.ports.iter().enumerate() {
            text = text.replace(&format!("127.0.0.1:800{}", at + 1), &port.address.to_string());
        }
        let path = self.folder.path(name);
        std::fs::write(&path, text).expect("is written");
        path
    }

    fn start(name: &str) -> Self {
        let ports = [(); SERVERS].map(|()| Port::keep());
        let mut servers = Servers { children: Vec::new(), ports, folder: Folder::new(name) };
        let secret = servers.folder.path("cluster.secret");
        assert!(nodewright(&["keygen", "--secret", &secret]).status.success());
        for number in 1..=SERVERS {
            let config = servers.file(&format!("server{number}.toml"));
            let [dir, results] = ["data", "results"].map(|kind| servers.folder.path(&format!("{kind}{number}")));
            let started = command(&["stego", "serve", "-c", &config, "--dir", &dir, "--save-dir", &results])
                .args(["--secret-file", &secret])
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn();
            servers.children.push(started.expect("starts"));
        }
        servers
    }

    /// Returns the statistics of all servers, once they agree on a leader.
    fn stats(&self) -> Vec<Value> {
        let config = self.file("client1.toml");
        let until = Instant::now() + PATIENCE;
        loop {
            let output = nodewright(&["stego", "stats", "--config", &config, "--json"]);
            let stats: Vec<Value> =
                text(&output.stdout).lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
            let leader = &stats[0]["leader"];
            if output.status.success() && leader.is_u64() && stats.iter().all(|it| it["leader"] == *leader) {
                return stats;
            }
            assert!(Instant::now() < until, "no leader: {stats:?}");
            std::thread::sleep(std::time::Duration::from_millis(100)); // polling interval
        }
    }
}

fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_nodewright"));
    command.args(arguments);
    command
}

fn nodewright(arguments: &[&str]) -> Output {
    command(arguments).stdin(Stdio::null()).output().expect("runs")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn files(folder: &str) -> Vec<std::path::PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    entries.map(|entry| entry.expect("can be listed").path()).collect()
}

#[test]
fn images_are_sent_kept_on_both_sides_counted_and_reported() {
    let servers = Servers::start("commands");
    assert_eq!(servers.stats().len(), SERVERS);
    let client = servers.file("client1.toml");
    let [image, out, metrics] = ["photo.png", "out", "metrics.json"].map(|name| servers.folder.path(name));
    std::fs::write(&image, cover(3, 48, 48)).expect("is written");
    let sent = nodewright(&[
        "stego",
        "send",
        "--config",
        &client,
        "--image",
        &image,
        "--text",
        "meet at dawn",
        "--count",
        "7",
        "--out",
        &out,
        "--metrics-output",
        &metrics,
        "--report",
        "--client-id",
        "4",
    ]);
    assert!(sent.status.success(), "{}", text(&sent.stderr));
    let report: Value = serde_json::from_slice(&std::fs::read(&metrics).expect("is written")).expect("JSON");
    assert_eq!((&report["client"], &report["sent"], &report["succeeded"]), (&"Client1-4".into(), &7.into(), &7.into()));

    let results = files(&out);
    assert_eq!(results.len(), 7, "{results:?}");
    let mut kept = (1..=SERVERS).flat_map(|number| files(&servers.folder.path(&format!("results{number}"))));
    let kept: Vec<Vec<u8>> = kept.by_ref().map(|path| std::fs::read(path).expect("a file")).collect();
    assert_eq!(kept.len(), 7, "each server keeps those that it made");
    for result in results {
        let bytes = std::fs::read(&result).expect("a file");
        assert!(verify_payload(&bytes, b"meet at dawn", Format::Boxed), "{result:?}");
        assert!(kept.contains(&bytes), "{result:?} is what a server kept");
    }
    let served: u64 = servers.stats().iter().filter_map(|it| it["served"].as_u64()).sum();
    assert_eq!(served, 7);
}

#[test]
fn a_server_that_does_not_answer_is_named_and_the_others_are_shown() {
    let mut servers = Servers::start("silent");
    servers.stats();
    let gone = servers.ports[1].address.to_string();
    let mut second = servers.children.remove(1);
    second.kill().and_then(|()| second.wait()).expect("it ran");
    let client = servers.file("client1.toml");
    let output = nodewright(&["stego", "stats", "--config", &client]);
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains(&gone), "{}", text(&output.stderr));
    assert_eq!(text(&output.stdout).lines().count(), 1 + SERVERS, "{}", text(&output.stdout));
}

/// Two files as existing clients have them: one with a rate, one with a number of requests.
#[test]
fn files_of_existing_clients_work_unchanged() {
    let server = super::Server::start("existing", Steganography::default());
    let folder = &server.folder;
    let images = folder.path("test_images");
    std::fs::create_dir_all(&images).expect("is made");
    std::fs::write(Path::new(&images).join("secret.png"), cover(3, 48, 48)).expect("is written");
    std::fs::write(Path::new(&images).join("notes.txt"), "no image").expect("is written");
    let client = format!(
        "[client]\nname = \"Client1\"\nserver_addresses = [\n    \"{}\"\n]\nimage_dir = \"{images}\"\n",
        server.address
    );
    let by_rate =
        "rate_per_second = 2.0\nduration_seconds = 2.0\nrequest_processing_ms = 50000\nload_per_request = 0.1\n";
    let by_number = "total_requests = 4\nmin_delay_ms = 10\nmax_delay_ms = 50\n";
    for (name, requests) in [("by-rate", by_rate), ("by-number", by_number)] {
        let [config, out] = [format!("{name}.toml"), name.to_string()].map(|name| folder.path(&name));
        std::fs::write(&config, format!("{client}\n[requests]\n{requests}")).expect("is written");
        let begun = Instant::now();
        let sent = nodewright(&["stego", "send", "-c", &config, "--out", &out]);
        assert!(sent.status.success(), "{name}: {}", text(&sent.stderr));
        assert!(begun.elapsed().as_secs() < 50, "{name}: it does not wait for the pause after the last answer");
        assert!(text(&sent.stderr).contains("sending 4 requests"), "{name}: {}", text(&sent.stderr));
        assert_eq!(files(&out).len(), 4, "{name}");
    }
}

/// A client gives up if no server answers.
#[test]
fn a_client_without_servers_gives_up_where_it_is_told_to() {
    let folder = Folder::new("nobody");
    let port = Port::keep();
    let config = folder.path("client.toml");
    let said = format!("[client]\nname = \"lonely\"\nserver_addresses = [\"{}\"]\n", port.address);
    std::fs::write(&config, said).expect("is written");
    let (image, out) = (folder.path("photo.png"), folder.path("out"));
    std::fs::write(&image, cover(3, 48, 48)).expect("is written");
    let sent = nodewright(&[
        "stego",
        "send",
        "--config",
        &config,
        "--image",
        &image,
        "--count",
        "1",
        "--out",
        &out,
        "--give-up-after",
        "0.5",
    ]);
    assert_eq!(sent.status.code(), Some(1), "{}", text(&sent.stdout));
    assert!(files(&out).is_empty(), "no half of a result");
    assert!(text(&sent.stderr).contains("send the image again"), "{}", text(&sent.stderr));
}
