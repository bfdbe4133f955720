//! Tests the text and JSON output of `nodewright stego`, and compatibility with other programs' images.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

/// A folder of its own, removed at the end.
struct Folder(PathBuf);

impl Folder {
    fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("nodewright-stego-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).expect("is made");
        Folder(path)
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    /// A cover of noise.
    fn cover(&self, name: &str, width: u32, height: u32) -> String {
        let mut rng = fastrand::Rng::with_seed(1);
        let pixels = (0..width * height * 3).map(|_| rng.u8(..)).collect();
        let cover = nodewright::service::stego::Cover::rgb8(width, height, pixels);
        let file = cover.write(nodewright::service::stego::Output::Fast).expect("is written");
        std::fs::write(self.path(name), file).expect("is written");
        self.path(name)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn stego(arguments: &[&str], input: &[u8]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_nodewright"));
    command.arg("stego").args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("starts");
    let mut pipe = child.stdin.take().expect("is piped");
    let _ = pipe.write_all(input); // the command may close the pipe without reading
    drop(pipe);
    child.wait_with_output().expect("ends")
}

#[track_caller]
fn check(arguments: &[&str], status: i32, says: &str) -> String {
    let output = stego(arguments, b"");
    let said = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(status), "{arguments:?}: {said}");
    assert!(said.contains(says), "{arguments:?} does not say {says:?}: {said}");
    said
}

#[test]
fn what_is_embedded_is_extracted_by_files_and_by_pipes() {
    let folder = Folder::new("round");
    let (cover, hidden) = (folder.cover("cover.png", 60, 60), folder.path("hidden.png"));
    check(&["embed", &cover, "--text", "meet at dawn", "--out", &hidden], 0, "bytes used");
    check(&["extract", &hidden], 0, "meet at dawn");
    check(&["probe", &hidden], 0, "boxed");
    check(&["capacity", &cover, "--json"], 0, "\"capacity_bytes\":");
    let picture = std::fs::read(&cover).expect("is there");
    let piped = stego(&["embed", "-", "--text", "by pipe", "--format", "raw"], &picture);
    assert!(piped.status.success() && piped.stdout.starts_with(b"\x89PNG"));
    let found = stego(&["extract", "-", "--format", "raw", "--text"], &piped.stdout);
    assert_eq!(found.stdout, b"by pipe");
    let page = folder.path("report.html");
    check(&["report", &hidden, "--cover", &cover, "--html", &page], 0, "samples changed");
    let page = std::fs::read_to_string(page).expect("is there");
    assert_eq!(page.matches("data:image/png;base64,").count(), 3);
    assert!(!page.contains("http"), "the page needs nothing else");
    assert!(
        std::fs::read_dir(&folder.0)
            .expect("is there")
            .all(|file| { !file.expect("is listed").file_name().to_string_lossy().contains("partial") })
    );
}

#[test]
fn a_password_seals_a_file() {
    let folder = Folder::new("sealed");
    let (cover, hidden) = (folder.cover("cover.png", 60, 60), folder.path("hidden.png"));
    let (password, other) = (folder.path("pw"), folder.path("other"));
    std::fs::write(&password, "open sesame\n").expect("is written");
    std::fs::write(&other, "open barley").expect("is written");
    std::fs::write(folder.path("plans.txt"), "the plans").expect("is written");
    check(
        &["embed", &cover, "--file", &folder.path("plans.txt"), "--password-file", &password, "--out", &hidden],
        0,
        "",
    );
    check(&["extract", &hidden, "--password-file", &password], 0, "the plans");
    check(&["extract", &hidden, "--password-file", &other], 4, "cannot decrypt with this password");
    check(&["extract", &hidden], 3, "no message found");
}

#[test]
fn statuses_tell_nothing_found_from_damaged_from_wrong_use() {
    let folder = Folder::new("status");
    let (cover, hidden) = (folder.cover("cover.png", 40, 40), folder.path("hidden.png"));
    check(&["extract", &cover], 3, "no message found");
    check(&["extract", &cover, "--json"], 3, "\"status\":\"nothing found\"");
    check(&["embed", &cover, "--text", &"long ".repeat(9).replace(' ', "é"), "--out", &hidden], 0, "");
    let whole = std::fs::read(&hidden).expect("is there");
    std::fs::write(folder.path("cut.png"), &whole[..60]).expect("is written");
    check(&["extract", &folder.path("cut.png")], 4, "damaged");
    let noise: String = {
        let mut rng = fastrand::Rng::with_seed(1);
        (0..2000).map(|_| rng.alphanumeric()).collect()
    };
    check(&["embed", &cover, "--text", &noise, "--out", &folder.path("no.png")], 2, "has room for");
    assert!(!PathBuf::from(folder.path("no.png")).exists());
    check(&["embed", &cover, "--out", &hidden], 2, "--text");
    check(&["embed", &cover, "--text", "x", "--bits", "9", "--out", &hidden], 2, "bits");
    check(&["embed", &folder.path("none.png"), "--text", "x", "--out", &hidden], 1, "no such file");
    check(&["extract", &folder.path("*.webp")], 2, "no file matches");
    std::fs::write(folder.path("text.png"), "no image").expect("is written");
    check(&["extract", &folder.path("text.png")], 2, "not a PNG");
}

#[test]
fn a_batch_goes_on_after_a_failure_and_one_payload_lies_over_many() {
    let folder = Folder::new("batch");
    std::fs::create_dir(folder.0.join("in")).expect("is made");
    for name in ["in/a.png", "in/b.png", "in/c.png"] {
        folder.cover(name, 50, 40);
    }
    std::fs::write(folder.path("in/bad.png"), "no image").expect("is written");
    let (all, out) = (folder.path("in"), folder.path("out"));
    let said = check(&["embed", &all, "--text", "many", "--out", &out, "--json"], 2, "wrong use");
    assert_eq!(said.matches("\"status\":\"done\"").count(), 3, "{said}");
    let found = check(&["extract", &out, "--json"], 0, "");
    assert_eq!(found.matches("\"text\":\"many\"").count(), 3);
    let (pattern, over) = (folder.path("in/?.png"), folder.path("over"));
    check(
        &["embed", &pattern, "--file", &folder.path("in/a.png"), "--bits", "4", "--over", "--out", &over],
        0,
        "bytes used",
    );
    check(&["extract", &over, "--over", "--out", &folder.path("found/")], 0, "a.png");
    assert_eq!(std::fs::read(folder.path("found/a.png")).ok(), std::fs::read(folder.path("in/a.png")).ok());
}

#[test]
fn a_file_whose_name_was_not_typed_is_replaced_only_by_force() {
    let folder = Folder::new("kept");
    let (cover, hidden, out) = (folder.cover("x.png", 40, 40), folder.path("hidden.png"), folder.path("out/"));
    std::fs::write(folder.path("notes.txt"), "theirs").unwrap();
    check(&["embed", &cover, "--file", &folder.path("notes.txt"), "--out", &hidden], 0, "");
    std::fs::copy(&hidden, folder.path("hidden2.png")).unwrap();
    let (one, two) = (folder.path("x.pn?"), folder.path("hidden*.png"));
    for (command, result) in [
        (&["embed", &one, "--text", "t"][..], "x.png"),
        (&["embed", &two, "--text", "t"], "hidden.png"),
        (&["embed", &two, "--text", "over two", "--over"], "hidden2.png"),
        (&["extract", &hidden], "notes.txt"),
        (&["extract", &two], "hidden-notes.txt"),
    ] {
        let (command, result) = ([command, &["--out", &out]].concat(), format!("{out}{result}"));
        check(&command, 0, "");
        check(&command, 0, "");
        let first = std::fs::read(&result).unwrap();
        std::fs::write(&result, "mine").unwrap();
        check(&command, 1, "exists, and was not replaced");
        assert_eq!(std::fs::read(&result).unwrap(), b"mine");
        check(&[&command[..], &["--force"]].concat(), 0, "");
        assert_eq!(std::fs::read(&result).unwrap(), first);
        std::fs::remove_dir_all(&out).unwrap();
    }
}

#[test]
fn a_result_is_what_its_name_says_and_no_format_is_guessed() {
    use nodewright::service::stego::{Cover, Output};
    let folder = Folder::new("names");
    let (cover, [jpg, webp, png]) =
        (folder.cover("cover.png", 40, 40), ["r.JPG", "r.webp", "r.png"].map(|it| folder.path(it)));
    check(&["embed", &cover, "--text", "x", "--out", &jpg], 2, "end the name in .png");
    check(&["embed", &cover, "--text", "x", "--out", &png, "--output", "webp"], 2, "another format");
    check(&["embed", &cover, "--text", "x", "--out", &webp], 0, "");
    assert!(std::fs::read(&webp).unwrap().starts_with(b"RIFF"));

    check(&["embed", &cover, "--text", "hi", "--format", "raw", "--out", &png], 0, "");
    check(&["extract", &png], 3, "--format raw");
    check(&["extract", &png, "--format", "raw"], 0, "hi");
    check(&["extract", &png, "--out", &png], 2, "would replace the input");
    check(&["embed", &cover, "--file", &png, "--out", &png], 2, "would replace the input");
    // Black, but for one sample: the first 32 bits are the length 2.
    let pixels = (0..40 * 40 * 3).map(|at| u8::from(at == 30)).collect();
    std::fs::write(&png, Cover::rgb8(40, 40, pixels).write(Output::Fast).unwrap()).unwrap();
    check(&["extract", &png], 3, "no message found");
    assert_eq!(stego(&["extract", &png, "--format", "raw"], b"").stdout, [0, 0]);

    let mut veiled = Cover::rgb8(40, 40, vec![254; 40 * 40 * 3]);
    (veiled.layout.alpha, veiled.pixels) = (true, vec![254; 40 * 40 * 4]);
    std::fs::write(&png, veiled.write(Output::Fast).unwrap()).unwrap();
    check(&["embed", &png, "--text", "x", "--out", &webp], 2, "without transparency");
}

#[test]
fn no_output_of_any_command_replaces_one_of_its_inputs() {
    let folder = Folder::new("inputs");
    folder.cover("cover.png", 40, 40);
    let run = |script: &str| {
        let script = format!("nodewright() {{ '{}' \"$@\"; }}; {script}", env!("CARGO_BIN_EXE_nodewright"));
        let output = Command::new("sh").current_dir(&folder.0).args(["-c", &script]).output().expect("a shell");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let trace = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/corpus/history/a-torn-trace");
    let prepared = run(&format!(
        "mkdir runs && cp '{trace}' runs/run.trace && ln -s cover.png link.png && echo word > token && \
         nodewright stego embed cover.png --file token --out hidden.png"
    ));
    assert_eq!(prepared.0, Some(0), "{prepared:?}");
    for (command, input) in [
        ("trace runs/run.trace --html runs/run.trace", "runs/run.trace"),
        ("trace runs --merge runs/run.trace", "runs/run.trace"),
        ("trace runs/run.trace --html - >> runs/run.trace", "runs/run.trace"),
        ("stego embed cover.png --text one --out cover.png", "cover.png"),
        ("stego embed cover.png --text one --out link.png", "cover.png"),
        ("stego embed - --text one --out cover.png < cover.png", "cover.png"),
        ("stego embed 'cov*.png' --text one --out . --force", "cover.png"),
        ("stego report hidden.png --cover cover.png --html cover.png", "cover.png"),
        ("stego send --config token --metrics-output token", "token"),
        ("docs export notes token --dir missing --token-file token", "token"),
        ("docs backup token --dir missing --token-file token", "token"),
        ("ring pull note --output token --dir missing --token-file token", "token"),
    ] {
        let before = std::fs::read(folder.path(input)).expect("is there");
        let (status, said) = run(&format!("nodewright {command}"));
        assert!(status == Some(2) && said.contains("would replace the input"), "{command}: {status:?} {said}");
        assert!(std::fs::read(folder.path(input)).expect("is there") == before, "{command}");
    }
    // A file that the command does not read is replaced as usual.
    assert_eq!(run("nodewright trace runs --html token").0, Some(0));
}

#[test]
fn a_password_file_may_come_from_any_editor() {
    use nodewright::service::stego::{Cost, EmbedOptions, Format, PasswordSession, Payload, embed};
    let folder = Folder::new("forms");
    let (cover, hidden, file) = (folder.cover("cover.png", 40, 40), folder.path("hidden.png"), folder.path("pw"));
    let wide: Vec<u8> = "\u{feff}caf\u{e9}\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let marked = "\u{feff}caf\u{e9}".as_bytes();
    for (sealed_with, saved) in [("caf\u{e9}".as_bytes(), &wide[..]), (b"cafe\xcc\x81", marked), (marked, marked)] {
        let mut session = PasswordSession::new(sealed_with).unwrap().with_cost(Cost::LOW);
        let (options, payload) =
            (EmbedOptions { format: Format::Sealed, ..Default::default() }, Payload::Text("found".into()));
        let image =
            embed(&std::fs::read(&cover).unwrap(), &payload, &options, Some(&mut session), &mut |it| it.fill(7));
        std::fs::write(&hidden, image.unwrap().image).unwrap();
        std::fs::write(&file, saved).unwrap();
        check(&["extract", &hidden, "--password-file", &file], 0, "found");
    }
}

/// Checks the raw format in both directions against an independent implementation with Pillow and numpy.
#[test]
fn other_programs_read_and_write_raw() {
    let folder = Folder::new("pillow");
    let script = "import PIL, numpy";
    let python = Command::new("python3").args(["-c", script]).output();
    if !python.is_ok_and(|output| output.status.success()) {
        eprintln!(
            "MISSING CAPABILITY: python3 with Pillow and numpy; raw was NOT compared with another program (pip install pillow numpy)"
        );
        return;
    }
    let script = r#"
import sys, numpy as np
from PIL import Image
do, path, out = sys.argv[1:4]
image = np.array(Image.open(path).convert("RGB"))
flat = image.reshape(-1)
if do == "read":
    length = int.from_bytes(np.packbits(flat[:32] & 1).tobytes(), "big")
    open(out, "wb").write(np.packbits(flat[32:32 + length * 8] & 1).tobytes())
else:
    payload = open(sys.argv[4], "rb").read()
    bits = np.unpackbits(np.frombuffer(len(payload).to_bytes(4, "big") + payload, dtype=np.uint8))
    flat[:bits.size] = (flat[:bits.size] & 0xFE) | bits
    Image.fromarray(image).save(out)
"#;
    let cover = folder.cover("cover.png", 37, 29);
    for length in [0, 1, 2, 3, 5, 100, 397, 398] {
        let payload: Vec<u8> = (0..length).map(|at| (at * 37 % 251) as u8).collect();
        std::fs::write(folder.path("payload"), &payload).expect("is written");
        let (ours, theirs, read) = (folder.path("ours.png"), folder.path("theirs.png"), folder.path("read"));
        check(&["embed", &cover, "--file", &folder.path("payload"), "--format", "raw", "--out", &ours], 0, "");
        let python = |arguments: &[&str]| {
            let output = Command::new("python3").args(["-c", script]).args(arguments).output().expect("starts");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        };
        python(&["read", &ours, &read]);
        assert!(std::fs::read(&read).expect("is there") == payload, "theirs of ours, {length} bytes");
        python(&["write", &cover, &theirs, &folder.path("payload")]);
        let found = stego(&["extract", &theirs, "--format", "raw", "--out", "-"], b"");
        assert!(found.stdout == payload, "ours of theirs, {length} bytes: {}", String::from_utf8_lossy(&found.stderr));
    }
}

#[test]
fn every_png_passes_pngcheck() {
    if Command::new("pngcheck").arg("-h").output().is_err() {
        crate::skipped::not_tested("pngcheck is missing (apt-get install pngcheck)");
        return;
    }
    let folder = Folder::new("pngcheck");
    let cover = folder.cover("cover.png", 61, 47);
    for output in ["fast", "small", "store"] {
        for format in ["raw", "boxed"] {
            let hidden = folder.path(&format!("{format}-{output}.png"));
            check(
                &["embed", &cover, "--text", "checked", "--format", format, "--output", output, "--out", &hidden],
                0,
                "",
            );
            let judged = Command::new("pngcheck").args(["-q", &hidden]).output().expect("starts");
            assert!(judged.status.success(), "{hidden}: {}", String::from_utf8_lossy(&judged.stdout));
        }
    }
}

#[test]
fn a_cover_loses_its_earlier_payload() {
    let (folder, secret) = (Folder::new("again"), "the code is 4711");
    let (cover, first, second) = (folder.cover("cover.png", 60, 60), folder.path("1.png"), folder.path("2.png"));
    let shows_secret = |path: &str| {
        let pixels = nodewright::service::stego::Cover::read(&std::fs::read(path).unwrap(), &Default::default(), false)
            .unwrap()
            .pixels;
        let low_bits = Vec::from_iter(pixels.chunks(8).map(|it| it.iter().fold(0, |byte, it| byte << 1 | it & 1)));
        String::from_utf8_lossy(&low_bits).contains(secret)
    };
    for format in ["boxed", "raw"] {
        check(&["embed", &cover, "--text", &format!("Note: {secret}"), "--format", format, "--out", &first], 0, "");
        check(&["embed", &first, "--text", "new", "--format", "raw", "--out", &second], 0, "held a payload");
        assert!(shows_secret(&first) && !shows_secret(&second));
    }
}
