//! `health` and `status` are not green while a node cannot serve, and a node on a full disk starts and can delete.

use crate::cli_serving::{Server, Site, said};
use crate::process::Port;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// `health` once was green on a node with the wrong secret, without a majority, or with a disabled replica.
#[test]
fn a_node_that_cannot_serve_is_alive_but_not_healthy() {
    let (site, ports) = (Site::new(), [(); 3].map(|()| Port::keep()));
    let [a, b, c] = ports.each_ref().map(|port| port.address);
    assert!(site.run("keygen --secret other").status.success());
    let start = |address, name, secret| {
        let common = format!("--http 127.0.0.1:0 --peers {a},{b},{c}");
        site.start(&format!("docs serve --dir {name} --name {name} --listen {address} --secret-file {secret} {common}"))
    };
    let health = |address, secret| format!("health --addr {address} --secret-file {secret}");
    let is_only_alive = |address, secret, why| {
        site.until(&health(address, secret), 1, why);
        site.until(&format!("{} --alive", health(address, secret)), 0, "is alive");
    };
    let (_a, server_b, server_c) = (start(a, "a", "secret"), start(b, "b", "secret"), start(c, "c", "secret"));
    for address in [a, b, c] {
        site.until(&health(address, "secret"), 0, "is healthy");
    }
    site.until(&format!("health --addr {a}"), 1, "--secret-file");

    drop(server_c);
    let server_c = start(c, "c", "other");
    is_only_alive(c, "other", "the cluster secrets differ");
    site.until(&format!("status --at {a} --secret-file secret"), 1, &format!("{c}: the cluster secrets differ"));
    site.until(&health(a, "secret"), 0, "is healthy");

    drop(server_c);
    site.write("c/replicated_log/FORMAT", "nodewright replicated log, version 200");
    let _c = start(c, "c", "secret");
    is_only_alive(c, "secret", "its replica is disabled: the directory is of version 200");

    drop(server_b);
    is_only_alive(a, "secret", "no majority");
}

#[test]
fn a_voter_at_an_address_that_a_restart_would_forget_is_not_green() {
    let (site, ports) = (Site::new(), [(); 3].map(|()| Port::keep()));
    let [a, b, moved] = ports.each_ref().map(|port| port.address);
    let start = |name, at, peer| site.start(&format!("node --name {name} --dir {name} --listen {at} --peers {peer}"));
    let _a = start("a", a, b);
    for (at, status, text) in [(b, 0, "All is well"), (moved, 1, "a would refuse it"), (b, 0, "All is well")] {
        let _b = start("b", at, a);
        site.until(&format!("status --at {at}"), status, text);
    }
}

#[test]
fn a_node_without_a_log_needs_its_peers() {
    let (site, ports) = (Site::new(), [(); 4].map(|()| Port::keep()));
    for (pair, delivery, why) in [(&ports[..2], "uniform", "no majority"), (&ports[2..], "best_effort", "none of its")]
    {
        let (a, b) = (pair[0].address, pair[1].address);
        let start =
            |name, at| site.start(&format!("node --name {name} --listen {at} --peers {a},{b} --delivery {delivery}"));
        let _a = start("a", a);
        site.until(&format!("health --addr {a}"), 1, why);
        let _b = start("b", b);
        site.until(&format!("health --addr {a}"), 0, "a is healthy");
    }
}

#[test]
fn a_certificate_that_clients_refuse_is_not_green() {
    let (site, port) = (Site::new(), Port::keep());
    let authority = nodewright_lab::certificates::Authority::new(site.0.path(""), "ca").expect("is written");
    authority.issue_for_years("own", &["127.0.0.1"], 2000, 2001).expect("is written");
    let at = port.address;
    // Without a web server, nobody else reads the files.
    let _server = site.start(&format!("ring serve --dir data --listen {at} --tls-cert own.crt --tls-key own.key"));
    let (health, status) = (format!("health --addr {at}"), format!("status --at {at}"));
    site.until(&health, 1, "own.crt has expired");
    site.until(&status, 1, "own.crt has expired");
    authority.issue("own", &["127.0.0.1"]).expect("is written");
    site.until(&status, 0, "");
    // The node still serves, but would not start again.
    site.write("own.key", "damaged");
    site.until(&status, 1, "the previous certificate stays in use");
    site.until(&health, 0, "is healthy");
}

#[test]
fn a_store_at_its_budget_is_not_green() {
    let (site, ports) = (Site::new(), [(); 2].map(|()| Port::keep()));
    let [at, http] = ports.each_ref().map(|port| port.address);
    let _server = site.start(&format!("docs serve --dir data --listen {at} --http {http} --collections c"));
    site.write("large.jsonl", &format!("{{\"text\":\"{}\"}}", "x".repeat(1 << 20)));
    site.until(&format!("status --at {at}"), 0, "");
    site.until(&format!("docs import c large.jsonl --at {http}"), 0, "");
    for (budget, status, text) in [("1MiB", 1, "of their budget of 1.0 MB"), ("2MiB", 0, "All is well")] {
        site.until(&format!("limits --set documents.bytes_max={budget} --at {at}"), 0, "");
        site.until(&format!("status --at {at}"), status, text);
    }
}

#[test]
fn the_limit_of_open_files_is_raised_and_watched() {
    let (site, port) = (Site::new(), Port::keep());
    let script = format!(
        "ulimit -Sn 40; ulimit -Hn 200; exec \"$0\" ring serve --insecure --dir data --listen {}",
        port.address
    );
    let mut command = Command::new("sh");
    command.args(["-c", &script, env!("CARGO_BIN_EXE_nodewright")]).current_dir(site.0.path("")).stdout(Stdio::null());
    let server = Server(command.spawn().expect("starts"));
    let status = format!("status --at {}", port.address);
    site.until(&format!("health --addr {}", port.address), 0, "");
    let open = || std::fs::read_dir(format!("/proc/{}/fd", server.0.id())).expect("it runs").count();
    let mut clients = Vec::new();
    while open() < 185 {
        let mut client = TcpStream::connect(port.address).expect("it listens");
        client.write_all(b"NODE PING\n").expect("is written");
        assert!(BufReader::new(&client).read_line(&mut String::new()).expect("it answers") > 0);
        clients.push(client);
    }
    site.until(&status, 1, "running out of file descriptors");
}

/// A small file system, which a process holds in its own namespace.
struct SmallDisk(Server);

impl SmallDisk {
    /// Returns `None` if the system allows no user namespaces.
    fn mount(site: &Site, options: &str) -> Option<Self> {
        let script = format!("mkdir disk && mount -t tmpfs -o {options} none disk && echo mounted && exec cat");
        let mut command = Command::new("unshare");
        command.args(["-Urm", "sh", "-c", &script]).current_dir(site.0.path(""));
        let mut holder = Server(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().ok()?);
        let lines = BufReader::new(holder.0.stdout.take()?).lines();
        lines.map_while(Result::ok).next().map(|_| SmallDisk(holder))
    }

    fn path(&self, name: &str) -> PathBuf {
        format!("/proc/{}/cwd/disk/{name}", self.0.0.id()).into()
    }

    /// Takes all free inodes, or all free space, as another program might.
    fn fill(&self, inodes: bool) {
        if inodes {
            (0..).find(|number| {
                std::fs::write(self.path(&format!("filler/{number}")), "").is_err() && !self.has(*number)
            });
        } else {
            let mut file =
                std::fs::File::options().create(true).append(true).open(self.path("filler/0")).expect("opens");
            [1 << 20, 1].into_iter().for_each(|bytes| while file.write_all(&vec![0; bytes]).is_ok() {});
        }
    }

    fn has(&self, number: u32) -> bool {
        self.path(&format!("filler/{number}")).exists()
    }
}

/// Without inodes, `status` once was green, the first deletion ended the node, and the node did not start again.
#[test]
#[ignore = "slow"]
fn a_node_on_a_full_disk_says_so_starts_and_deletes() {
    let check = |inodes: bool| {
        let (site, ports) = (Site::new(), [Port::keep(), Port::keep()]);
        let Some(disk) = SmallDisk::mount(&site, "size=96m,nr_inodes=100") else {
            return crate::skipped::not_tested("`unshare -Urm` cannot mount a file system here");
        };
        let [at, other] = ports.each_ref().map(|port| port.address);
        let start = |at, dir: PathBuf| {
            site.start(&format!(
                "ring serve --listen {at} --dir {} --peers {},{other} --undo 0s",
                dir.display(),
                ports[0].address
            ))
        };
        let (server, _other) = (start(at, disk.path("data")), start(other, "data".into()));
        site.until(&format!("status --at {at}"), 0, "All is well");
        for name in ["one", "two"] {
            site.write(name, name);
            site.until(&format!("ring push {name} --at {at}"), 0, "");
        }
        std::fs::create_dir(disk.path("filler")).expect("there is room");
        disk.fill(inodes);
        site.until(&format!("status --at {other}"), 1, &format!("{at}'s disk is full"));
        site.until(&format!("health --addr {at}"), 1, "out of space, inodes or quota");
        let delete = |name| {
            site.until(&format!("ring stat {name} --at {at}"), 0, "");
            let output = site.run(&format!("ring rm {name} --at {at}"));
            assert!(output.status.success(), "{}", said(&output));
        };
        delete("one");
        drop(server);
        disk.fill(inodes);
        let _server = start(at, disk.path("data"));
        delete("two");
        std::fs::remove_dir_all(disk.path("filler")).expect("is removed");
        site.until(&format!("ring push one --at {at}"), 0, "");
        site.until(&format!("health --addr {at}"), 0, "is healthy");
    };
    std::thread::scope(|scope| [true, false].into_iter().for_each(|inodes| _ = scope.spawn(move || check(inodes))));
}

#[test]
#[ignore = "slow"]
fn a_store_that_has_filled_its_disk_reads_and_makes_room() {
    let (site, ports) = (Site::new(), [Port::keep(), Port::keep()]);
    let Some(disk) = SmallDisk::mount(&site, "size=24m") else {
        return crate::skipped::not_tested("`unshare -Urm` cannot mount a file system here");
    };
    let ([at, http], dir) = (ports.each_ref().map(|port| port.address), disk.path("data"));
    let start =
        || site.start(&format!("docs serve --dir {} --listen {at} --http {http} --collections c", dir.display()));
    let (server, import) = (start(), format!("docs import c large.jsonl --at {http}"));
    site.write("large.jsonl", &format!("{{\"text\":\"{}\"}}", "x".repeat(500_000)));
    site.until(&import, 1, "disks of the cluster are full");
    site.until(&format!("status --at {at}"), 1, "disk is full");
    drop(server);
    let _server = start();
    site.until(&format!("cluster backup all.backup --at {at}"), 0, "");
    site.until(&format!("docs delete c --where {{}} --at {http}"), 0, "");
    site.until(&import, 0, "");
    site.until(&format!("health --addr {at}"), 0, "is healthy");

    // Expiry makes room, too.
    site.until(&format!("docs create brief --expire-after 20s --at {http}"), 0, "");
    site.until(&import.replace(" c ", " brief "), 1, "disks of the cluster are full");
    site.until(&import, 0, "");
}

/// A rolling update stops the next node as soon as one is ready, which once lost files and the majority.
#[test]
#[ignore = "slow"]
fn a_node_with_a_new_disk_is_ready_only_with_its_vote_and_its_copies() {
    let (site, ports, pages) = (Site::new(), [(); 3].map(|()| Port::keep()), [(); 3].map(|()| Port::keep()));
    let nodes = ports.each_ref().map(|port| port.address.to_string());
    let start = |n: usize| {
        let own = format!("--name n{n} --dir n{n} --listen {} --http {}", nodes[n], pages[n].address);
        site.start(&format!("ring serve {own} --peers {} --secret-file secret --token-file token", nodes.join(",")))
    };
    let health = |n: usize| format!("health --addr {} --secret-file secret", nodes[n]);
    let ring = |line: &str| format!("ring {line} --at {} --token-file token", nodes[0]);
    let is_ready = || {
        let mut stream = TcpStream::connect(pages[0].address).unwrap();
        stream.write_all(b"GET /readyz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").unwrap();
        std::io::read_to_string(stream).unwrap().starts_with("HTTP/1.1 200")
    };
    let [n0, n1, n2] = [0, 1, 2].map(start);
    (0..3).for_each(|n| _ = site.until(&health(n), 0, ""));
    site.until(&ring("status"), 0, "ring of 3, 3 alive");
    std::fs::create_dir(site.0.path("files")).unwrap();
    (0..50).for_each(|n| site.write(&format!("files/{n}"), &format!("the content of file {n}")));
    site.until(&ring("push -r files"), 0, "");

    // With its log, n0 has a vote and a majority. But only n2 can give it some of its copies.
    drop((n0, n2));
    std::fs::remove_dir_all(site.0.path("n0/ring")).unwrap();
    let n0 = start(0);
    site.until(&health(0), 1, "still has to fetch");
    assert!(!is_ready());
    let _n2 = start(2);
    crate::wait::eventually("n0 is ready", is_ready);

    drop(n0);
    std::fs::remove_dir_all(site.0.path("n0")).unwrap();
    let _n0 = start(0);
    site.until(&health(0), 0, "is healthy");
    drop(n1);
    site.until(&ring("pull -r files --output back"), 0, "");
}
