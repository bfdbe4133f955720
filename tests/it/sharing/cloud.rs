//! The cloud's services, and the demo.

use super::*;
use nodewright::runtime::transport::client::ClientLink;
use nodewright::stego::{Format, PasswordSession, StegoClient, TaskInput, extract};
use nodewright::{CallError, ClusterSecret, NodeClient};

#[test]
#[ignore = "slow"]
fn one_cluster_has_all_services() -> Result<(), Box<dyn std::error::Error>> {
    let scene = Scene::new("cloud");
    let (cloud, invitation, nodes) = scene.cloud(3);
    let addresses = || nodes.iter().map(|node| text(&node["listen"]));
    let security = ClientLink::credentials(ClusterSecret::load(&scene.0.join("cloud/cluster.secret"))?)?;
    let mut client = NodeClient::connect(addresses(), security)?.timeout(DEADLINE);
    let notes = [("collection", "notes")];
    assert_eq!(client.send_data(b"notes", "CreateCollection")?, r#"{"created":true}"#);
    for document in [r#"{"_id":"a","n":1}"#, r#"{"_id":"b","n":2}"#, r#"{"_id":"c","n":3}"#] {
        client.send_data_with_params(document.as_bytes(), "AddDocument", &notes)?;
    }
    assert_eq!(client.send_data_with_params(br#"{"n":2}"#, "DeleteDocument", &notes)?, r#"{"deleted":1}"#);
    assert_eq!(client.send_data(b"notes", "ReadCollection")?, r#"[{"_id":"a","n":1},{"_id":"c","n":3}]"#);
    for (data, service) in [("{}", "DeleteDocument"), ("{", "AddDocument"), ("7", "AddDocument"), ("", "UpdateInfo")] {
        assert!(matches!(client.send_data_with_params(data.as_bytes(), service, &notes), Err(CallError::Refused(_))));
    }
    assert!(json(str::from_utf8(&client.send_data(b"", "Stats")?)?)["components"]["sharing_directory"].is_object());

    let picture = scene.picture("a.png", 100);
    assert!(extract(&client.send_data(&picture, "Encrypt")?, &Default::default(), None)?.payload.bytes() == picture);
    let sealed = client.send_data_with_params(&picture, "Encrypt", &[("password", "word")])?;
    assert!(
        extract(&sealed, &Default::default(), Some(&mut PasswordSession::new("word")?))?.payload.bytes() == picture
    );
    let task = TaskInput { cover: Some(picture.into()), payload: "text".into(), is_text: true, format: Format::Boxed };
    let token = String::from_utf8(scene.read("cloud/client.token"))?;
    StegoClient::new("client", addresses()).token(token.trim()).embed(1, task, Some(Instant::now() + DEADLINE))?;
    for (command, port) in [("ring push a.png", "listen"), ("docs find notes", "http")] {
        let (status, output) =
            scene.run(&format!("{command} --at {} --token-file cloud/client.token", text(&nodes[0][port])));
        assert_eq!(status, 0, "{output}");
    }

    cloud.stop();
    let (_cloud, second_invitation, _) = scene.cloud(3);
    assert_eq!(second_invitation, "");
    scene.peer("late", &invitation);
    assert_eq!(
        scene.run("cloud call ReadCollection collection=notes skip=1 limit=1"),
        (0, "[{\"_id\":\"c\",\"n\":3}]\n".into())
    );
    Ok(())
}

#[test]
fn a_named_service_refuses_what_it_would_ignore() {
    let scene = Scene::new("parameters");
    let _cloud = scene.cloud(1);
    let call = |arguments: &str| scene.run(&format!("cloud call {arguments}"));
    for arguments in ["CreateCollection --data n", r#"AddDocument collection_name=n --data {"_id":"a"}"#] {
        assert_eq!(call(arguments).0, 0, "{arguments}");
    }
    for (arguments, cause) in [
        ("Encrypt phrase=sesame --data secret", "unknown parameter 'phrase': this service takes only password"),
        ("Stats node=n2", "takes no parameters"),
        ("CreateCollection unique=a --data m", "unknown parameter"),
        ("AddDocument collection=n key=1 --data {}", "unknown parameter"),
        (r#"DeleteDocument collection=n dry_run=true --data {"_id":"a"}"#, "unknown parameter 'dry_run'"),
        ("ReadCollection collection=n limt=1", "unknown parameter"),
        ("DeleteCollection collection=n if_empty=true", "unknown parameter"),
        ("DeleteCollection collection=n collection=m", "given twice"),
        ("DeleteCollection collection=n collection_name=m", "two parameters"),
        (r#"DeleteCollection collection=n --data {"_id":"b"}"#, "leave out the data"),
    ] {
        let (status, said) = call(arguments);
        assert!(status == 1 && said.contains(cause), "{arguments}: {status} {said}");
    }
    assert_eq!(call("ReadCollection collection=n --data n"), (0, "[{\"_id\":\"a\"}]\n".into()));
}

#[test]
#[ignore = "slow"]
fn the_commands_that_the_demo_prints_work() {
    let scene = Scene::new("demo");
    let demo = scene.start("demo sharing");
    let ready = demo.wait_for("ready");
    assert!((0..3).all(|person| text(&ready["pages"][person]).contains("/login?code=")));
    scene.expect("demo/beta list", 0, "night.png");
    for command in ready["try"].as_array().expect("a list") {
        scene.shell(&format!("echo | script -qec \"{}\" /dev/null", text(command)));
    }
    scene.shows("demo/alpha list", "beta: 2 of 2 used");
    assert!(scene.read("dunes.png") == scene.read("demo/alpha-pictures/dunes.png"));
    demo.stop();
    scene.expect("demo/alpha list", 4, "no peer is running");
}

#[test]
#[ignore = "slow"]
fn after_a_restore_peers_keep_their_pictures_and_correct_their_lists() {
    let scene = Scene::new("restore");
    let (cloud, invitation, nodes) = scene.cloud(1);
    let (_owner, viewer) = (scene.peer("owner", &invitation), scene.peer("viewer", &invitation));
    let _third = scene.peer("third", &invitation);
    let picture = scene.share("--views 2");
    assert_eq!(scene.run("cluster backup b.nwc --dir cloud").0, 0);
    scene.picture("lost.png", 20);
    scene.ok("owner publish lost.png");
    scene.shows("viewer list", "lost.png");
    drop(viewer);
    scene.ok("owner remove third");
    cloud.stop();

    let name = text(&nodes[0]["node"]);
    fs::remove_dir_all(scene.0.join("cloud").join(name)).expect("a directory");
    let restored = scene.run(&format!("cluster restore b.nwc --dir cloud/{name} --name {name}"));
    assert_eq!(restored.0, 0, "{restored:?}");
    let (_cloud, ..) = scene.cloud(1);
    eventually("the owner's list", || !scene.expect("owner list", 0, "").contains("lost.png"));
    // The directory moves beyond the position that the absent viewer has seen.
    for number in 0..4 {
        scene.picture(format!("new{number}.png"), 30 + number);
        scene.ok(&format!("owner publish new{number}.png"));
    }
    assert_eq!(scene.files("owner/own").len(), 6);
    let _viewer = scene.peer("viewer", "");
    scene.shows("viewer list", "new0.png");
    assert!(!scene.expect("viewer list", 0, "").contains("lost.png"));
    scene.ok("viewer view a.png --out seen.png");
    assert!(scene.read("seen.png") == picture);
}
