//! The viewer gets the picture that the owner sees, or the answer names the cause. A script stands for the converter.

use super::*;

/// Like libheif, the script numbers its results unless the first of the two images is hidden. It fails for AVIF, and
/// drops transparency.
const CONVERTER: &str = r#"#!/bin/sh
[ $3 = in.heic ] || { echo no decoder >&2; exit 1; }
scene=${0%/bin/*} PATH=/usr/bin:/bin
[ $4 = out.png ] && exec cp $scene/png $4
if cmp -s $3 $scene/hidden; then cp $scene/converted $4; else cp $scene/whole.jpg out-1.jpg; fi
"#;

fn sample(path: &str) -> Vec<u8> {
    fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/corpus").join(path)).expect("a file")
}

/// Returns a file with two images. The second one is primary.
fn heic(hides_first: bool) -> Vec<u8> {
    let head = b"\0\0\0\x0cftypheic\0\0\0\x50meta\0\0\0\0\0\0\0\x0epitm\0\0\0\0\0\x02\0\0\0\x36iinf\0\0\0\0\0\x02";
    let item = |id: u8, flags: u8| [&b"\0\0\0\x14infe\x02\0\0"[..], &[flags, 0, id], b"\0\0hvc1"].concat();
    [head.to_vec(), item(1, hides_first.into()), item(2, 0)].concat()
}

fn converted(orientation: u8) -> Vec<u8> {
    let exif = b"\xff\xd8\xff\xe1\0\x22Exif\0\0MM\0*\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0";
    [&exif[..], &[orientation], &[0; 6], &sample("metadata/a-jpeg-with-restarts")[2..]].concat()
}

fn scene_with_photos(name: &str) -> Scene {
    let (scene, jpeg) = (Scene::new(name), sample("metadata/a-jpeg-progressive"));
    scene.write("whole.jpg", &jpeg);
    scene.write("half.jpg", &[&jpeg[..jpeg.len() - 20], b"\xff\xd9"].concat());
    scene.write("two.heic", &heic(false));
    scene.write("hidden", &heic(true));
    scene.write("converted", &converted(6));
    scene.write("script", CONVERTER.as_bytes());
    scene.shell("mkdir bin && install -m 755 script bin/heif-convert");
    scene
}

#[test]
fn viewers_get_the_primary_image_upright_and_nothing_behind_the_last_pixel() {
    let scene = scene_with_photos("exact");
    let mut command = scene.command("peer --profile owner");
    command.env("PATH", scene.0.join("bin"));
    let owner = scene.spawn(command);
    owner.wait_for("up");
    let seen = |title: &str| {
        scene.ok(&format!("owner view {title} --out seen-{title}"));
        scene.read(format!("seen-{title}"))
    };
    scene.expect("owner publish two.heic --keep-metadata", 0, "only the primary one");
    assert!(seen("two.heic") == converted(1));

    for (name, file, mark_bytes) in
        [("jpg", scene.read("whole.jpg"), 2), ("png", scene.picture("png", 2), 12), ("gif", sample("images/a-gif"), 1)]
    {
        let trailer = [&b"PRIVATE NOTE"[..], &file].concat();
        scene.write(name, &[&file[..file.len() - mark_bytes], &trailer].concat());
        scene.ok(&format!("owner publish {name}"));
        assert!(seen(name) == file, "{name}");
        scene.ok(&format!("owner publish {name} --keep-metadata --title kept-{name}"));
        assert!(seen(&format!("kept-{name}")) == [file, trailer].concat(), "{name}");
    }
    scene.write("webcam.jpg", &sample("metadata/a-jpeg-without-tables"));
    scene.ok("owner publish webcam.jpg --title -5C");
    scene.ok("owner publish png --title covered --cover two.heic");

    scene.write("erased.heic", &sample("metadata/a-heic-with-alpha"));
    scene.write("cut.heic", &heic(false)[..60]);
    scene.write("unclear.heic", &heic(false)[..12]);
    scene.write("film.avif", b"\0\0\0\x0cftypavis\0\0\0\x09moov.");
    for (arguments, status, cause) in [
        ("half.jpg", 1, "pixels is missing"),
        ("half.jpg --keep-metadata", 1, "pixels is missing"),
        ("png --cover half.jpg", 2, "pixels is missing"),
        ("erased.heic", 1, "drops the transparency"),
        ("cut.heic", 1, "ends before its picture"),
        ("unclear.heic", 1, "several images"),
        ("film.avif", 1, "an animation"),
        ("pictures", 2, "--folder"),
    ] {
        assert!(!scene.expect(&format!("owner publish {arguments}"), status, cause).contains("Install"));
    }
}

#[test]
fn a_folder_that_is_copied_back_slowly_keeps_its_pictures() {
    let scene = Scene::new("copied-back");
    for (name, side) in [("a", 5), ("b", 6), ("c", 7)] {
        scene.picture(format!("pictures/{name}.png"), side);
    }
    let ids = || {
        Vec::from_iter(scene.ok("owner list")["pictures"].as_array().expect("a list").iter().map(|it| it["id"].clone()))
    };
    let owner = scene.peer("owner", "--folder pictures");
    eventually("all pictures", || ids().len() == 3);
    let before = ids();
    for emptying in ["mv pictures old && mkdir pictures", "rm pictures/*"] {
        scene.shell(&format!("{emptying} && cp old/c.png pictures"));
        scene.shows("owner status", "lacks the files of 2 pictures");
        scene.shell("cp old/[ab].png pictures");
        eventually("the files", || !scene.expect("owner status", 0, "").contains("lacks"));
        assert_eq!(ids(), before);
    }
    // The new picture shows that the peer has read the copied files.
    scene.picture("pictures/d.png", 8);
    scene.shows("owner list", "d.png");
    drop(owner);
    scene.shell("rm pictures/a.png");
    let _owner = scene.peer("owner", "--folder pictures");
    eventually("the withdrawal", || scene.titles() == ["b.png", "c.png", "d.png"]);
}

#[test]
fn a_stalled_copy_with_its_full_length_does_not_replace_its_picture() {
    let scene = Scene::new("stalled-copy");
    let first = || scene.ok("owner list")["pictures"][0]["id"].clone();
    scene.picture("pictures/a.png", 5);
    let _owner = scene.peer("owner", "--folder pictures");
    scene.shows("owner list", "a.png");
    let before = first();
    // As with a half-copied TIFF file, the pixels differ, and the decoder has no complaint.
    scene.write("pictures/a.png", &[scene.picture("other.png", 6), vec![0; 1000]].concat());
    // The new picture shows that the peer has read the copy.
    scene.picture("pictures/b.png", 7);
    scene.shows("owner list", "b.png");
    assert!(scene.ok("owner list").to_string().contains(&before.to_string()));
}

#[test]
fn the_stego_commands_do_the_work_or_name_the_cause() {
    let scene = scene_with_photos("covers");
    let check = |line: &str, status: i32, text: &str| {
        let output =
            scene.command(&format!("stego {line}")).env("PATH", scene.0.join("bin")).output().expect("it starts");
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.code() == Some(status) && said.contains(text), "{line}: {said}");
    };
    scene.shell("cp whole.jpg pictures/a.jfif && cp two.heic pictures && echo x > pictures/c.jxl && echo secret > pw");
    check("embed pictures --text -milk --out plain", 0, "c.jxl");
    check("extract plain/a.png", 0, "-milk");
    check("extract plain/two.png", 0, "-milk");
    check("embed two.heic --text x --out -", 0, "only the primary one");
    check("embed half.jpg --text x --out x.png", 4, "pixels is missing");
    for (file, mark_bytes) in [(scene.picture("unmarked", 20), 12), (sample("images/a-gif"), 1)] {
        scene.write("unmarked", &file[..file.len() - mark_bytes]);
        check("capacity unmarked", 0, "bytes");
    }
    for options in ["--password-file pw --out sealed", "--matching --over --out matched"] {
        check(&format!("embed pictures --text milk {options}"), 0, "");
        check(&format!("embed pictures --text milk {options}"), 0, "an earlier result");
    }
    check("extract sealed/a.png", 3, "--password-file");
    check("embed pictures --text rice --matching --over --out matched", 1, "was not replaced");
    scene.picture("pictures/a.jfif", 30);
    check("embed pictures --text milk --matching --over --out matched", 1, "was not replaced");
    scene.write("pictures/cut.heic", &heic(false)[..60]);
    scene.write(
        "sender.toml",
        b"[client]\nname = 'a'\nserver_addresses = ['127.0.0.1:0']\n\
          [requests]\ntotal_requests = 1\nmin_delay_ms = 0\nmax_delay_ms = 0",
    );
    check("send -c sender.toml --count 0 --image pictures", 0, "left out: pictures/cut.heic");
    check("send -c sender.toml --count 0 --image pictures/cut.heic", 2, "ends before its picture");
    check("embed pictures --text milk --over --out rest", 0, "left out: pictures/cut.heic");
    check("extract rest/a.png rest/two.png --over", 0, "milk");
    scene.write("pictures/cut.heic", b"");
    check("embed pictures --text milk --over --out others", 0, "left out: pictures/cut.heic");
    scene.shell("rm pictures/cut.heic bin/heif-convert");
    check("capacity pictures", 0, "need heif-convert: two.heic");
}
