//! Every example runs by itself, shows its point and ends with status 0.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// One example simulates 2,000 worlds in a debug build, which takes minutes on a busy machine.
const DEADLINE: Duration = Duration::from_secs(600);

#[track_caller]
fn check(name: &str, shows: &str) {
    let out = run(name, &[]);
    assert!(out.contains(shows), "{name} does not show '{shows}'\n{out}");
}

/// Runs an example with these environment variables, and returns its output.
#[track_caller]
fn run(name: &str, variables: &[(&str, &str)]) -> String {
    let mut example = Command::new(nodewright_lab::example(name))
        .envs(variables.iter().copied())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the example was built");
    let deadline = Instant::now() + DEADLINE;
    let in_time = loop {
        if example.try_wait().expect("a child of this process").is_some() {
            break true;
        }
        if Instant::now() > deadline {
            example.kill().expect("still running");
            break false;
        }
        std::thread::sleep(Duration::from_millis(20));
    };
    let output = example.wait_with_output().expect("it ended");
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(in_time, "{name} did not end within {DEADLINE:?}\n{out}{err}");
    assert!(output.status.success(), "{name} ended with {}\n{out}{err}", output.status);
    out.into_owned()
}

#[test]
fn hello_mesh() {
    check("hello_mesh", "delta's leave was noticed");
}

#[cfg(feature = "documents")]
#[test]
fn documents() {
    check("documents", "changed: Put(\"ada\", {\"_id\":\"ada\",\"born\":1815,\"known_for\":[\"notes\"]");
}

#[cfg(feature = "replicated_log")]
#[test]
fn bank() {
    check("bank", "without the key: Err(\"savings has too little\")\nafter the restart, savings has 30");
    assert!(include_str!("../../examples/bank.rs").lines().count() <= 80, "a durable service takes at most 80 lines");
}

#[cfg(feature = "actors")]
#[test]
#[ignore = "slow"]
fn carts() {
    check("carts", "delta sees 1 item in cart 7\nall carts have 200 items\ngamma hears: cart 7 bought {\"milk\": 1,");
}

#[test]
fn shop() {
    check("shop", "/accounts/c1: 900\n/orders/1: \"Paid\"\n/orders/2: \"SoldOut\"\n/stock/tea: 998");
}

#[test]
fn election() {
    check("election", "continues the job");
}

#[cfg(feature = "ring")]
#[test]
fn file_ring() {
    check("file_ring", "notes/today.txt is back, 9 bytes");
}

#[cfg(feature = "replicated_log")]
#[test]
fn replicated_map() {
    check("replicated_map", "released: true");
}

#[cfg(feature = "replicated_log")]
#[test]
fn job_queue() {
    check("job_queue", "9 jobs are done");
}

#[cfg(feature = "stego_service")]
#[test]
fn steganography() {
    check("steganography", "the picture says: meet at dawn");
}

#[test]
fn async_program() {
    check("async_program", "on all nodes: Stable");
}

#[cfg(feature = "http")]
#[test]
fn axum_service() {
    let out = run("axum_service", &[]);
    for shows in ["at alpha: 201 Created", "at beta: 409 Conflict", "the owner: 200 OK client 1"] {
        assert!(out.contains(shows), "'{shows}' is missing in\n{out}");
    }
}

#[test]
fn uniform_broadcast() {
    check("uniform_broadcast", "held by everyone: Stable");
}

#[test]
fn typed_messages() {
    check("typed_messages", "A CLIENT IS NO MEMBER");
}

#[test]
fn clocks() {
    check("clocks", "alpha's clocks now");
}

#[test]
#[ignore = "slow"]
fn test_your_component() {
    let out = run("test_your_component", &[]);
    for shows in ["2000 worlds", "every increment counts once is violated", "shrunk by"] {
        assert!(out.contains(shows), "'{shows}' is missing in\n{out}");
    }
    // The smallest run that fails shows what the user and the component did.
    for shows in ["is called by the user: counter Increment", "sends counter {\"n", "receives counter {\"n"] {
        assert!(out.contains(shows), "'{shows}' is missing in\n{out}");
    }
    let (_, setup) = out.rsplit_once("NODEWRIGHT_SETUP='").expect("the command that replays it");
    let (setup, _) = setup.split_once('\'').expect("it ends");
    let file = std::env::temp_dir().join(format!("nodewright-diagram-{}.html", std::process::id()));
    let replayed = run(
        "test_your_component",
        &[("NODEWRIGHT_SETUP", setup), ("NODEWRIGHT_DIAGRAM", file.to_str().expect("a plain path"))],
    );
    assert!(replayed.contains("every increment counts once is violated"), "{replayed}");
    let page = std::fs::read_to_string(&file).expect("the run was drawn");
    assert!(page.contains("every increment counts once"), "the page has a title");
    std::fs::remove_file(file).expect("it is there");
}

#[test]
fn custom_component() {
    check("custom_component", "greeted twice each, on threads and in the world of seed 7: true");
    let source = include_str!("../../examples/custom_component.rs");
    assert!(source.lines().count() <= 60, "a component of your own takes at most 60 lines");
}

#[cfg(feature = "sharing")]
#[test]
fn sharing() {
    check("sharing", "bytes\nlook 3: all 2 granted views are used");
}
