//! Transfers that once ended with success and with other bytes or names.

use super::Desk;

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
