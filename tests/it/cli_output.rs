//! Commands write through pipes and symbolic links, and never replace them.

use crate::cli_serving::Site;
use crate::process::Port;
use nodewright::service::stego::{Cover, Output};
use std::fs;
use std::os::unix::fs::{FileTypeExt, PermissionsExt, symlink};
use std::process::Command;

#[test]
fn a_result_goes_into_a_pipe_and_through_a_link() {
    let (site, ports) = (Site::new(), [(); 3].map(|()| Port::keep()));
    let [link, other, http] = ports.each_ref().map(|port| port.address);
    let _ring = site.start(&format!("ring serve --name n0 --dir n0 --listen {link}"));
    let _docs = site.start(&format!("docs serve --name n1 --dir n1 --listen {other} --http {http}"));
    site.write("note", "kept");
    site.until(&format!("ring push note --at {link}"), 0, "stored");
    site.until(&format!("docs create notes --at {http}"), 0, "");
    site.until(&format!("docs add notes {{\"text\":\"kept\"}} --at {http}"), 0, "");
    let cover = Cover::rgb8(64, 64, vec![9; 64 * 64 * 3]).write(Output::Fast).expect("is written");
    fs::write(site.0.path("cover.png"), cover).expect("room");
    site.until("stego embed cover.png --text kept --out hidden.png", 0, "");

    let [pipe, alias, private] = ["pipe", "alias", "private"].map(|name| std::path::PathBuf::from(site.0.path(name)));
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("mkfifo").success());
    symlink(&private, &alias).expect("a link");
    let commands = [
        format!("ring pull note --at {link} -o"),
        format!("docs export notes --at {http}"),
        format!("docs backup --at {http}"),
        "stego extract hidden.png --out".into(),
    ];
    for command in commands {
        let reader = std::thread::spawn({
            let pipe = pipe.clone();
            move || fs::read_to_string(pipe).expect("text")
        });
        let output = site.run(&format!("{command} pipe"));
        assert!(output.status.success(), "{command}: {output:?}");
        assert!(fs::metadata(&pipe).expect("a pipe").file_type().is_fifo(), "{command}");
        assert!(reader.join().expect("no panic").contains("kept"), "{command}");

        site.write("private", "old");
        fs::set_permissions(&private, fs::Permissions::from_mode(0o600)).expect("a file");
        assert!(site.run(&format!("{command} alias")).status.success() && alias.is_symlink(), "{command}");
        assert!(fs::read_to_string(&private).expect("text").contains("kept"), "{command}");
        assert_eq!(fs::metadata(&private).expect("a file").permissions().mode() & 0o777, 0o600, "{command}");
    }
}
