//! `nodewright actors` against a node of this process.

use super::T;
use super::mail::{Outside, Step, Tray, trays};
use crate::cli_serving::{Site, said};
use nodewright::Node;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

#[test]
fn the_command_lists_shows_deletes_and_unparks() {
    let (site, outside) = (Site::new(), Arc::<Outside>::default());
    let mut node = Node::new("alpha", 0, 1);
    let node =
        node.has_replicated_log(site.0.path("alpha")).has_actors(trays::<0>(&outside).park_after(1)).start().unwrap();
    let (actors, at) = (node.actors::<Tray<0>>(), format!("--at {}", node.local_addr().unwrap()));
    let run = |line: &str, status: i32| {
        let output = site.run(&format!("actors {line} {at}"));
        assert_eq!(output.status.code(), Some(status), "{line}: {output:?}");
        said(&output)
    };
    ["a", "b\nc", "other"].iter().for_each(|key| actors.ask(key, vec![Step::Keep(7)], T).unwrap());
    assert_eq!(run("list first", 0), "a\n\"b\\nc\"\nother\n");
    assert_eq!(run("list first --prefix o --json", 0), "{\"key\":\"other\"}\n");
    let shown: Value = serde_json::from_str(&run("show first a --json", 0)).unwrap();
    assert_eq!(shown, json!({ "key": "a", "version": 0, "state": [7] }));
    assert!(run("delete first a", 0).contains("is deleted") && run("show first a", 1).contains("no stored state"));
    assert!(run("list third", 1).contains("name one of its types [\"first\"]"));
    assert!(run("store first", 0).contains("are in the log") && run("migrate first", 0).contains("0 states"));
    assert!(run("move first --to postgres", 1).contains("Actors::store"));

    outside.is_broken.store(true, SeqCst);
    actors.ask("a", vec![Step::PassBack("z".into(), vec![Step::KeepUnlessBroken(1)])], T).unwrap();
    let parked: Value = site.until_json(&format!("actors parked first {at}"), 0, "provider");
    assert_eq!((&parked["key"], &parked["message"]), (&json!("z"), &json!([{ "KeepUnlessBroken": 1 }])));
    outside.is_broken.store(false, SeqCst);
    let id = parked["id"].as_str().unwrap();
    run(&format!("retry first {id}"), 0);
    site.until(&format!("actors show first z --json {at}"), 0, "[1]");
    assert!(run(&format!("drop first {id}"), 1).contains("not parked"));
    node.stop();
}
