//! Photos, albums and mistakes of ordinary people. Each test shares one cluster among its cases.

use super::*;
use std::net::{Shutdown, TcpListener, TcpStream};

/// The text in the metadata of [`photo`].
pub(super) const POSITION: &[u8] = b"48.8584N 2.2945E";

/// Returns a JPEG file without metadata, and the same file with a position, a preview and bytes behind its end.
pub(super) fn photo() -> (Vec<u8>, Vec<u8>) {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/corpus/metadata");
    ["a-jpeg", "a-jpeg-with-position-and-preview"].map(|name| fs::read(corpus.join(name)).expect("a file")).into()
}

impl Scene {
    pub(super) fn write(&self, path: &str, content: &[u8]) {
        fs::write(self.0.join(path), content).expect("a file");
    }

    /// Returns the sorted titles of all pictures.
    pub(super) fn titles(&self) -> Vec<String> {
        let pictures = self.ok("owner list")["pictures"].take();
        let mut titles: Vec<_> =
            pictures.as_array().expect("a list").iter().map(|it| text(&it["title"]).into()).collect();
        titles.sort();
        titles
    }
}

#[test]
fn photos_lose_their_metadata_batches_go_on_and_titles_find_their_picture() {
    let scene = Scene::new("photos");
    let (_cloud, invitation, _) = scene.cloud(1);
    let _peers = ["owner", "viewer"].map(|name| scene.peer(name, &invitation));
    let (bare, with_position) = photo();
    assert!(with_position.windows(POSITION.len()).any(|window| window == POSITION));
    scene.write("IMG_1.JPG", &with_position);
    scene.write("half.jpg", &bare[..bare.len() - 20]);
    scene.picture("Cafe\u{301}.png", 9);

    let publish = "owner publish IMG_1.JPG half.jpg missing.png Cafe\u{301}.png";
    let said = scene.expect(publish, 1, "2 of 4 files done, 2 failed");
    assert!(said.contains("half.jpg: ") && said.contains("ends before its picture"), "{said}");
    scene.expect(publish, 1, "IMG_1.JPG was published before");
    scene.expect("owner publish half.jpg --keep-metadata", 1, "ends before its picture");
    scene.ok("owner publish IMG_1.JPG --title whole --keep-metadata");
    scene.ok("viewer publish IMG_1.JPG");
    assert_eq!(scene.titles(), ["Caf\u{e9}.png", "IMG_1.JPG", "IMG_1.JPG", "whole"]);

    scene.expect("viewer request IMG_1.JPG typo Caf\u{e9}.png whole", 1, "3 of 4 pictures done, 1 failed");
    scene.expect("owner grant IMG_1.JPG viewer --save", 0, "viewer may save the picture");
    let said = scene.expect("viewer view IMG_1.JPG --out seen.jpg", 2, "ambiguous");
    assert!(said.contains("(from owner)") && said.contains("(from viewer)"), "{said}");
    scene.ok("viewer withdraw IMG_1.JPG");
    scene.ok("viewer view IMG_1.JPG --out seen.jpg");
    assert!(scene.read("seen.jpg") == bare);

    scene.expect("owner grant --all --from viewer --save", 0, "2 of 2 requests done.");
    scene.ok("viewer view whole --out whole.jpg");
    assert!(scene.read("whole.jpg") == with_position);
    scene.ok("viewer request whole Cafe\u{301}.png");
    scene.expect("owner deny --all", 0, "2 of 2 requests done.");
    scene.expect("owner inbox", 0, "Nobody waits");
}

#[test]
fn grants_survive_an_unmounted_disk_and_a_moved_folder() {
    let scene = Scene::new("absent");
    let (_cloud, invitation, _) = scene.cloud(1);
    let bare = photo().0;
    scene.write("pictures/half.jpg", &bare[..bare.len() - 20]);
    scene.write("pictures/c.jpg.crdownload", &bare);
    scene.picture("pictures/a.png", 8);
    scene.picture("pictures/b.png", 9);
    let (owner, _viewer) =
        (scene.peer("owner", &format!("{invitation} --folder pictures")), scene.peer("viewer", &invitation));
    scene.shows("owner status", "half.jpg is not published: the file ends before its picture does");
    scene.shows("owner status", "c.jpg.crdownload is not published: the ending of the name");
    assert_eq!(scene.titles(), ["a.png", "b.png"]);
    scene.ok("owner grant a.png viewer --views 5 --save");

    scene.shell("mv pictures away && mkdir pictures");
    scene.shows("owner status", "lacks the files of 2 pictures");
    drop(owner);
    scene.picture("pictures/new.png", 7);
    let owner = scene.peer("owner", "--folder pictures");
    scene.shows("owner list", "new.png");
    scene.shows("owner status", "lacks the files of 2 pictures");
    scene.expect("viewer view a.png --out 1.png", 0, "View 1 of 5");

    drop(owner);
    let _owner = scene.peer("owner", "--folder away");
    scene.shows("owner status", "half.jpg is not published");
    assert_eq!(scene.titles(), ["a.png", "b.png", "new.png"]);
    scene.expect("viewer view a.png --out 2.png", 0, "View 2 of 5");
    // Bytes behind the end stand for an edit of the metadata. The files are published in the order of their names.
    scene.shell("echo tag >> away/a.png && cp away/b.png away/z.png");
    scene.shows("owner list", "z.png");
    scene.expect("viewer view a.png --out 3.png", 0, "View 3 of 5");
    scene.shell("rm away/z.png");
    eventually("the withdrawal", || scene.titles() == ["a.png", "b.png", "new.png"]);
    scene.expect("owner withdraw a.png", 2, "remove its file from the folder");
    scene.shell("rm away/a.png");
    eventually("the withdrawal", || scene.titles() == ["b.png", "new.png"]);
}

/// A script stands for the converter, so the test needs no HEIC decoder.
#[test]
fn a_phone_photo_goes_through_an_installed_converter_or_the_message_names_the_package() {
    let scene = Scene::new("converter");
    let (bare, with_position) = photo();
    scene.write("phone.heic", b"\0\0\0\x18ftypheic\0\0\0\0mif1heic");
    scene.write("phone.avif", b"\0\0\0\x18ftypavif\0\0\0\0mif1avif");
    scene.write("converted", &with_position);
    let mut command = scene.command("peer --profile owner");
    command.env("PATH", scene.0.join("pictures"));
    let owner = scene.spawn(command);
    owner.wait_for("up");
    scene.expect("owner publish phone.heic", 1, "HEIC needs heif-convert (package libheif-examples)");

    let script = "#!/bin/sh\n[ $3 = in.heic ] || { echo no decoder >&2; exit 1; }\n/bin/cp ../../converted $4\n";
    scene.write("script", script.as_bytes());
    scene.shell("install -m 755 script pictures/heif-convert");
    scene.expect("owner publish phone.avif", 1, "`heif-convert` failed: no decoder");
    scene.ok("owner publish phone.heic");
    scene.ok("owner view phone.heic --out seen.jpg");
    assert!(scene.read("seen.jpg") == bare && !scene.0.join("owner/converting").exists());
}

/// Forwards one port, as a router does.
fn forward(outside: &str, inside: String) {
    let listener = TcpListener::bind(outside).expect("a free port");
    let copy = |from: &TcpStream, to: &TcpStream| {
        let (mut from, mut to) = (from.try_clone()?, to.try_clone()?);
        std::thread::Builder::new().spawn(move || (std::io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)))
    };
    std::thread::spawn(move || {
        for guest in listener.incoming().flatten() {
            let _ = TcpStream::connect(&inside).and_then(|host| copy(&guest, &host).and(copy(&host, &guest)));
        }
    });
}

#[test]
fn the_first_person_is_reached_through_forwarded_ports_also_after_a_plain_restart() {
    let scene = Scene::new("forward");
    // Each test process has its own addresses on loopback.
    let [.., high, low] = std::process::id().to_be_bytes();
    let [inside, outside] = [75, 85].map(|network| format!("127.{network}.{high}.{low}"));
    let owner = scene.start(&format!("peer --profile owner --listen {inside}:7500 --advertise {outside}:8500"));
    // The first person needs no forward.
    let invitation = format!("--invitation {}", text(&owner.wait_for("up")["invitation"]));
    for (outer, inner) in [(8500, 7500), (8600, 7600)] {
        forward(&format!("{outside}:{outer}"), format!("{inside}:{inner}"));
    }
    let _viewer = scene.peer("viewer", &invitation);
    owner.stop();
    let _owner = scene.peer("owner", "--no-copy");
    let picture = scene.share("--views 1");
    scene.ok("viewer view a.png --out b.png");
    assert!(scene.read("b.png") == picture);
    assert_eq!(scene.ok("viewer status")["connected_to"], format!("{outside}:8600"));
}
