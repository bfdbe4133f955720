//! Options and arguments of `nodewright docs`: each has its effect or is refused, and the documented steps work one after
//! the other.

use crate::cli_docs::{Directory, command, json, refused};
use crate::docs_join::Member;
use std::process::Stdio;

#[test]
fn a_delete_with_an_option_that_has_no_effect_deletes_nothing() {
    let dir = Directory::new();
    let store = dir.path("store");
    let in_store = |args: &[&'static str]| -> Vec<String> {
        args.iter().map(ToString::to_string).chain(["--dir".into(), store.clone()]).collect()
    };
    let run = |args: &[&'static str]| {
        let args = in_store(args);
        json(&args.iter().map(String::as_str).collect::<Vec<_>>())
    };
    let refuse = |args: &[&'static str], why: &str| {
        let args = in_store(args);
        refused(&args.iter().map(String::as_str).collect::<Vec<_>>(), 2, why);
    };
    run(&["add", "people", "{\"_id\":\"ada\"}", "{\"_id\":\"bo\"}", "--create"]);
    refuse(&["delete", "people", "--where", "{}", "--revision", "1"], "--revision");
    refuse(&["delete", "people", "--exact", "{}", "--revision", "1"], "--revision");
    refuse(&["delete", "people", "ada", "bo", "--revision", "1"], "one by one");
    refuse(&["patch", "people", "cy", "{\"n\":1}", "--revision", "1", "--upsert"], "--upsert");
    refuse(&["find", "people", "--all", "--limit", "1"], "--limit");
    refuse(&["list", "--token-file", "none"], "--token-file");
    assert_eq!(run(&["count", "people"])[0]["count"], 2);
}

#[test]
fn arguments_in_another_form_are_understood_or_the_right_form_is_named() {
    let dir = Directory::new();
    let store = dir.path("store");
    json(&["add", "people", "{\"_id\":\"ada\",\"n\":1}", "{\"_id\":\"bo\",\"n\":2}", "--create", "--dir", &store]);
    refused(&["find", "people", "--sort", "{\"n\":-1}", "--dir", &store], 2, "such as name,-born");
    refused(&["get", "people", "ada", "--fields", "[\"n\"]", "--dir", &store], 2, "such as name,-born");
    refused(&["list", "--at", "ftp://127.0.0.1:1"], 2, "http://HOST:PORT");
    refused(&["watch", "peple", "--dir", &store], 1, "there is no collection 'peple'");

    // Standard output is what `jq` reads, also without --json.
    let member = Member::serve(&["--dir", &store]);
    let url = format!("http://{}/", member.http);
    let read = |args: &[&str]| {
        let output = command(&[args, &["--at", &url]].concat()).stderr(Stdio::piped()).output().expect("it starts");
        assert!(output.status.success(), "{output:?}");
        let values = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<serde_json::Value>();
        values.map(|value| value.expect("only JSON")).collect::<Vec<_>>()
    };
    assert_eq!(read(&["get", "people", "ada"]).len(), 1);
    assert_eq!(read(&["find", "people", "--limit", "1"]).len(), 1);
}

#[test]
fn a_store_made_by_add_can_be_served_also_at_another_address_and_under_another_name() {
    let dir = Directory::new();
    let store = dir.path("store");
    json(&["add", "people", "{\"_id\":\"ada\"}", "--create", "--dir", &store]);
    for (count, more) in
        [&["--listen", "127.0.0.1:0"][..], &["--listen", "localhost:0"], &["--name", "alpha"]].iter().enumerate()
    {
        let member = Member::serve(&[&["--dir", &store], *more].concat());
        assert_eq!(json(&["count", "people", "--at", &member.http])[0]["count"], count + 1);
        json(&["add", "people", "{}", "--at", &member.http]);
    }
    assert_eq!(json(&["count", "people", "--dir", &store])[0]["count"], 4, "and opened again without a server");
}

#[test]
fn a_store_is_not_silently_kept_out_of_a_group_that_it_should_join() {
    let dir = Directory::new();
    let (one, two) = (dir.path("one"), dir.path("two"));
    json(&["add", "people", "{\"_id\":\"ada\"}", "--create", "--dir", &two]);
    let member = Member::serve(&["--dir", &one, "--name", "one"]);
    let join = ["serve", "--http", "127.0.0.1:0", "--name", "two", "--join", &member.listen, "--dir"];
    refused(&[&join[..], &[&two]].concat(), 1, "has a store of its own and cannot join another one");
    assert_eq!(json(&["count", "people", "--dir", &two])[0]["count"], 1, "nothing was changed");
}
