//! Transfers that once ended with success and with other bytes or names.

use super::Desk;
use crate::process::Port;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

#[test]
fn a_partial_file_has_one_writer_and_a_folder_is_no_name_for_a_file() {
    let desk = Desk::new();
    let partial = desk.site.0.path(&format!("copy.{}.partial", &blake3::hash(b"kept").to_hex()[..16]));
    std::fs::write(&partial, "ke").unwrap();
    let other_pull = std::fs::File::open(&partial).unwrap();
    other_pull.lock().unwrap();
    desk.check("ring pull note -o copy && cmp note copy", 0, "");
    assert_eq!(std::fs::read(&partial).unwrap(), b"ke");
    let long = "n".repeat(250);
    for (script, status, text) in [
        (&*format!("mkdir p; for n in 1 2 3; do seq 99999 > p/{long}$n; done; ring push -r p"), 0, "1 copy of each"),
        ("ring push -r p --json", 0, "\"copies\":1"),
        ("ring pull -r p -o back && diff -r p back", 0, "3 files fetched"),
        (
            "ring push note copy --name docs/ && ring push -r token --name docs/ && ring pull -r docs && echo docs/*",
            0,
            "docs/copy docs/note docs/token",
        ),
        ("echo x | ring push - --name docs/", 2, "is a folder"),
        ("docs backup b && echo >> b && docs drop notes && docs restore b", 0, "1 documents restored"),
    ] {
        desk.check(script, status, text);
    }
}

#[test]
fn a_folder_comes_back_whole_with_the_partial_file_of_another_download() {
    let (desk, video) = (super::Desk::new(), "frame".repeat(1 << 20));
    let partial = format!("home/video.{}.partial", &blake3::hash(video.as_bytes()).to_hex()[..16]);
    desk.check("mkdir home", 0, "");
    desk.site.write("home/video", &video);
    desk.site.write(&partial, &video[..1000]);
    desk.check("ring push -r home && mv home kept && ring pull -r home --overwrite && diff -r home kept", 0, "");
}

#[test]
fn a_file_that_nobody_has_named_is_not_replaced_without_a_word() {
    let desk = Desk::new();
    for (script, status, text) in [
        ("ring pull note", 0, "note is up to date"),
        ("echo edited > note; ring pull note", 1, "--overwrite replaces it"),
        ("ring pull note --output .", 1, "--overwrite replaces it"),
        ("grep -q edited note && ring pull note --overwrite && grep kept note", 0, "fetched"),
        ("echo mine > target; ln -sf target note; ! ring pull note --overwrite && cat target", 0, "mine"),
        ("ring push target --name note", 0, "the earlier note is replaced"),
        ("! { ring push target --name note && ring push target; } 2>&1 | grep replaced", 0, ""),
        ("mkdir f; echo 1 | tee f/a > f/b; ring push -r f; echo 2 > f/a; ring push -r f", 0, "1 file replaced"),
    ] {
        desk.check(script, status, text);
    }
}

#[test]
fn the_empty_pipe_of_a_failed_writer_replaces_no_content() {
    let desk = Desk::new();
    for (script, status, text) in [
        ("true | ring push - --name note", 1, "--size 0"),
        ("true | ring push - --name note --skip-stored", 1, "--size 0"),
        ("ring push <(false) --name note", 1, "--size 0"),
        ("ring pull note --output -", 0, "kept"),
        ("true | ring push - --name new && true | ring push - --name new", 0, "0 bytes"),
        ("true | ring push - --name note --size 0", 0, "0 bytes"),
        ("ring push note && touch empty && ring push empty --name note", 0, "0 bytes"),
        ("ring push note", 0, ""),
    ] {
        desk.check(script, status, text);
    }

    let port = Port::keep();
    let _gateway = desk.site.start(&format!("ring gateway --listen {} --nodes {}", port.address, desk.ring));
    desk.site.until(&format!("ring stat note --at {}", port.address), 0, "");
    let put_nothing = |name: &str, header: &str, pause: Duration| {
        let mut stream = TcpStream::connect(port.address).unwrap();
        let head =
            format!("PUT /files/{name} HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n{header}\r\n");
        stream.write_all(head.as_bytes()).unwrap();
        std::thread::sleep(pause);
        stream.write_all(b"0\r\n\r\n").unwrap();
        std::io::read_to_string(stream.take(12)).unwrap()
    };
    // After the pause, the gateway has begun to pass the body on as a stream.
    for pause in [Duration::ZERO, Duration::from_secs(2)] {
        assert_eq!(put_nothing("note", "", pause), "HTTP/1.1 400");
    }
    desk.check("ring pull note --output -", 0, "kept");
    assert_eq!(put_nothing("other", "", Duration::ZERO), "HTTP/1.1 201");
    assert_eq!(put_nothing("note", "x-file-size: 0\r\n", Duration::ZERO), "HTTP/1.1 200");
}

/// On a connection that stays open, botocore 1.40 would misread the next response.
#[test]
fn an_empty_upload_that_gets_no_100_continue_ends_its_connection() {
    let (desk, port) = (Desk::new(), Port::keep());
    let _gateway = desk.site.start(&format!("ring gateway --listen {} --nodes {}", port.address, desk.ring));
    desk.site.until(&format!("ring stat note --at {}", port.address), 0, "");
    let mut stream = TcpStream::connect(port.address).unwrap();
    let head = "PUT /files/empty HTTP/1.1\r\nhost: localhost\r\ncontent-length: 0\r\nexpect: 100-continue\r\n\r\n";
    stream.write_all(head.as_bytes()).unwrap();
    let response = std::io::read_to_string(stream).unwrap();
    assert!(response.starts_with("HTTP/1.1 201") && response.contains("connection: close"), "{response}");
}
