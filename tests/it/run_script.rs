//! `./Run.sh` with a container engine that answers, but cannot start the containers.

use crate::cli_serving::{Site, said};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::{Command, Stdio};

/// A rootless engine that has given 172.28 to another network, and fails to start containers.
const ENGINE: &str = r#"#!/bin/sh
case "$*" in
    info) printf ' Security Options:\n  rootless\n' ;;
    "network ls"*) echo other ;;
    "network inspect other") echo '"Subnet": "172.28.0.0/16"' ;;
    compose*" up "*) echo "no containers for $NODEWRIGHT_USER in $NODEWRIGHT_NET" >&2; exit 1 ;;
esac
"#;

#[test]
fn the_script_says_why_the_containers_do_not_start_and_runs_processes() {
    let site = Site::new();
    for folder in ["bin", "docker", "src", "target/image"] {
        std::fs::create_dir_all(site.0.path(folder)).expect("a directory");
    }
    site.write("Run.sh", include_str!("../../Run.sh"));
    site.write("docker/engine.sh", include_str!("../../docker/engine.sh"));
    site.write("target/image/built", "");
    site.write("bin/docker", ENGINE);
    std::fs::set_permissions(site.0.path("bin/docker"), PermissionsExt::from_mode(0o700)).expect("is ours");
    symlink(env!("CARGO_BIN_EXE_nodewright"), site.0.path("target/image/nodewright")).expect("a link");
    let path = format!("{}:{}", site.0.path("bin"), std::env::var("PATH").expect("is set"));
    let mut script = Command::new("bash");
    script.args([&site.0.path("Run.sh"), "--for", "1s"]).env_clear().env("PATH", path).stdin(Stdio::null());
    let output = script.output().expect("bash starts");
    for text in ["no containers for 0:0 in 10.228.0", "the containers cannot start (see above): the four nodes run as"]
    {
        assert!(said(&output).contains(text), "{}", said(&output));
    }
    assert!(output.status.success(), "the verdict is ok: {}", said(&output));
}
