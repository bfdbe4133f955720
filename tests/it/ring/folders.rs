//! `ring push -r`, `ring pull -r`, `ring list --by-folder`, and pushes from a pipe.

use super::MIB;
use super::cluster::{Cluster, content};
use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// A ring of one node, and a folder in which commands run.
struct Desk {
    ring: Cluster,
    dir: PathBuf,
}

impl Desk {
    fn new() -> Self {
        let ring = Cluster::start(1, &[]);
        ring.until(0, "FILE LIST - - 1\n", |list| list.ends_with("OK\n"));
        let dir = ring.dir(0).with_file_name("desk");
        fs::create_dir(&dir).expect("a folder");
        Desk { ring, dir }
    }

    fn write(&self, path: &str, content: &[u8]) {
        let path = self.dir.join(path);
        fs::create_dir_all(path.parent().expect("a folder"))
            .and_then(|()| fs::write(path, content))
            .expect("is written");
    }

    fn read(&self, path: &str) -> Option<Vec<u8>> {
        fs::read(self.dir.join(path)).ok()
    }

    fn command(&self, args: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_nodewright"));
        command.arg("ring").args(args.split(' ')).args(["--at", &self.ring.address(0).to_string()]);
        command.current_dir(&self.dir);
        command
    }

    /// Runs a command, checks its exit status, and returns all its output.
    #[track_caller]
    fn run(&self, args: &str, status: i32) -> String {
        let output = self.command(args).output().expect("the command starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(status), "{args}: {text}");
        text
    }
}

#[test]
fn a_folder_goes_there_and_back_and_a_second_run_skips_equal_files() {
    let (desk, large) = (Desk::new(), content(MIB + 1));
    let files = [("a b/ä.txt", &b"one"[..]), ("a b/deep/large", &large), ("empty", b""), ("-", b"two")];
    files.iter().for_each(|(path, content)| desk.write(&format!("photos/{path}"), content));
    symlink("..", desk.dir.join("photos/circle")).expect("a link");
    assert!(desk.run("push photos", 2).contains("add -r"));
    let first = desk.run("push -r photos/", 0);
    assert!(first.starts_with("4 files stored (1.0 MB)\n") && first.contains("circle is left out"), "{first}");
    assert!(desk.run("pull -r photos --output copy", 0).starts_with("4 files fetched"));
    for (path, content) in files {
        assert!(desk.read(&format!("copy/{path}")).as_deref() == Some(content), "{path}");
    }
    let listed = desk.run("list --by-folder photos --csv", 0);
    let names = Vec::from_iter(listed.lines().skip(1).filter_map(|row| row.split(',').next()));
    assert_eq!(names, ["photos/-", "photos/a b/", "photos/empty"]);

    // Only the hash tells this change.
    desk.write("photos/-", b"new");
    assert!(desk.run("push -r photos", 0).starts_with("1 file stored (3 B), 3 equal"));
    assert!(desk.run("pull -r photos --output copy", 1).contains("--overwrite"));
    assert_eq!(desk.read("copy/-").as_deref(), Some(&b"two"[..]));
    assert!(desk.run("pull -r photos/ --output copy --overwrite", 0).starts_with("1 file fetched (3 B), 3 equal"));
    assert_eq!(desk.read("copy/-").as_deref(), Some(&b"new"[..]));
    assert_eq!(desk.run("pull -r . --json", 0).matches("\"skipped\":true").count(), 4);
    desk.run("pull -r phot", 5);

    desk.ring.stores(0, "photos-2/kept", b"content");
    desk.run("rm -r photos /", 2);
    assert!(desk.run("rm -r photos", 0).starts_with("4 files deleted"));
    assert_eq!(desk.run("list --json", 0).lines().count(), 1);
}

#[test]
fn a_file_that_the_ring_has_lost_stops_no_pull_and_is_stored_again() {
    let mut desk = Desk::new();
    desk.write("d/lost", &content(MIB));
    desk.write("d/small", b"content");
    desk.run("push -r d", 0);
    desk.ring.kill(0);
    for folder in ["ring/chunks", "content"] {
        let _ = fs::remove_dir_all(desk.ring.dir(0).join(folder)); // the visible name may not exist yet
    }
    desk.ring.spawn(0);
    desk.ring.until(0, "FILE EXPLAIN d/lost\n", |copies| copies.contains(" missing "));
    assert!(desk.run("pull -r d --output copy --timeout 5s --jobs 1", 4).contains("1 of 2 files done, 1 failed"));
    assert!(desk.run("push -r d", 0).starts_with("1 file stored (1.0 MB), 1 equal"));
    assert!(desk.run("pull -r d --output copy", 0).starts_with("1 file fetched"));
}

#[test]
fn a_name_that_is_both_file_and_folder_is_reported() {
    let desk = Desk::new();
    desk.ring.stores(0, "d/a/old", b"content");
    desk.ring.stores(0, "d/b", b"content");
    ["d/a", "d/b/new"].iter().for_each(|path| desk.write(path, b"content"));
    assert_eq!(desk.run("push -r d", 0).matches("the ring keeps ").count(), 2);
    assert_eq!(desk.run("pull -r d --output copy", 1).matches("is also a folder").count(), 2);
    assert!(desk.read("copy/a/old").is_some() && desk.read("copy/b/new").is_some());
}

#[test]
fn a_bad_file_fails_alone_and_two_files_never_share_a_name() {
    let desk = Desk::new();
    ["one/x/good", "one/x/line\nbreak", "two/x/good"].iter().for_each(|path| desk.write(path, b"content"));
    assert!(desk.run("push -r one/x two/x", 2).contains("would both be 'x/good'"));
    desk.run("push -r one none", 2);
    assert!(desk.run("push -r one two --name both/", 2).contains("takes only one"));
    assert_eq!(desk.run("list", 0), "");
    let told = desk.run("push -r one --name /", 1);
    assert!(told.contains("control character") && told.contains("1 of 2 files done, 1 failed"), "{told}");
    assert_eq!(desk.ring.pull(0, "x/good"), b"content");
}

#[test]
fn a_pulled_name_never_leaves_the_target_folder() {
    let desk = Desk::new();
    desk.write("outside/file", b"mine");
    desk.write("target/keep", b"mine");
    symlink("../outside", desk.dir.join("target/folder")).expect("a link");
    symlink("../outside/file", desk.dir.join("target/link")).expect("a link");
    let absolute = format!("d/{}", desk.dir.join("outside/absolute").display());
    for name in [&absolute, "d/folder/file", "d/folder/new", "d/link", "d/keep/below", "d/x//y", "d/mark/", "d/good"] {
        desk.ring.stores(0, name, if name.ends_with('/') { b"" } else { b"theirs" });
    }
    assert!(desk.run("pull -r d --output target --overwrite", 1).contains("2 of 8 files done, 6 failed"));
    assert_eq!(fs::read_dir(desk.dir.join("outside")).expect("a folder").count(), 1);
    for (path, content) in [("outside/file", "mine"), ("target/keep", "mine"), ("target/good", "theirs")] {
        assert_eq!(desk.read(path).as_deref(), Some(content.as_bytes()));
    }
    assert!(desk.dir.join("target/mark").is_dir() && desk.dir.join("target/link").is_symlink());
}

#[test]
fn a_pipe_needs_no_temporary_file() {
    let (desk, large) = (Desk::new(), content(2 * MIB));
    let mut command = desk.command("push - --name piped");
    let mut push = command.env("TMPDIR", "none").stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("starts");
    let mut pipe = push.stdin.take().expect("piped");
    pipe.write_all(&large).expect("is taken");
    desk.ring.part(0, "stage");
    assert_eq!(desk.ring.pull(0, "piped"), b"ERR file not found\n");
    drop(pipe);
    assert!(push.wait().expect("ends").success() && desk.ring.pull(0, "piped") == large);
}

#[test]
fn times_and_modes_come_back_on_request_also_after_a_change_of_only_these() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    use std::time::{Duration, UNIX_EPOCH};
    let desk = Desk::new();
    desk.write("tools/run", b"echo");
    let about =
        |path| fs::metadata(desk.dir.join(path)).map(|it| (it.mode() & 0o7777, it.modified().unwrap())).unwrap();
    for (mode, time) in
        [(0o4755, UNIX_EPOCH + Duration::new(1_000_000_000, 5)), (0o640, UNIX_EPOCH - Duration::new(9, 1))]
    {
        let file = fs::File::open(desk.dir.join("tools/run")).unwrap();
        file.set_modified(time).and_then(|()| file.set_permissions(fs::Permissions::from_mode(mode))).unwrap();
        desk.run("push -r tools", 0);
        desk.run("pull -r tools --output kept --preserve", 0);
        desk.run("pull tools/run --output one --preserve", 0);
        assert_eq!([about("kept/run"), about("one")], [(mode & 0o777, time); 2]);
    }
    desk.run("pull -r tools --output plain", 0);
    assert_eq!(about("plain/run").0, 0o600);
}

#[test]
fn nothing_is_stored_without_the_line_of_labels_and_no_body_is_read_as_a_request() {
    let desk = Desk::new();
    let push = |target: &str, rest: &str| {
        desk.ring
            .text(0, &format!("FILE PUSH json {{\"name\":\"a\",\"size\":10,\"target\":{target}}}\nNODE PING\n{rest}"))
    };
    let labels = "{\"tag\":\"t\",\"attributes\":{}}\n";
    for rest in ["", "NODE PING\n", labels.trim_end()] {
        let answer = push("\"file\"", rest);
        assert!(
            answer.starts_with("ERR") && answer.contains("nothing was stored") && !answer.contains("PONG"),
            "{answer}"
        );
    }
    let no_upload =
        push(r#"{"part":[{"incarnation":{"node":1,"number":1},"number":1},1]}"#, &format!("{labels}NODE PING\n"));
    assert_eq!(no_upload, "ERR NOT-FOUND the upload has ended\nPONG\n");
    assert_eq!(desk.ring.text(0, "FILE PULL a\n"), "ERR file not found\n");
    assert!(push("\"file\"", &format!("{labels}FILE JSON {{\"describe\":\"a\"}}\n")).contains("\"tag\":\"t\""));
}
