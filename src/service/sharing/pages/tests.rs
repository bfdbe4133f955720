//! The page in front of a peer whose steps the test controls. `tests/it/sharing/browser` uses real peers.

use super::{PeerBackend, PicturesPage, images, upload};
use crate::service::sharing::error::{Refusal, SharingError};
use crate::service::sharing::identity::{PersonId, PictureId};
use crate::service::sharing::peer::{
    Catalog, GrantInfo, Handover, OpenPicture, PeerOperation, PeerStatus, PictureInfo,
};
use crate::service::sharing::records::{CopyState, GrantStatus};
use crate::service::stego::{Cover, ImageLimits, Output};
use crate::web::pages::{Fields, Page, PageReply, PageRequest};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(60);
const BORROWED: PictureId = PictureId([0; 16]);

/// Each blocking operation reports its start, and then its end. Both reports wait for the test. The flag says whether
/// the only view was taken.
struct SteppedPeer(Arc<Catalog>, flume::Sender<&'static str>, AtomicBool);

impl SteppedPeer {
    fn step(&self, name: &'static str) -> Result<(), SharingError> {
        self.1.send(name).and_then(|()| self.1.send("done")).map_err(|_| SharingError::Unreachable)
    }
}

impl PeerBackend for SteppedPeer {
    fn catalog(&self) -> Result<Arc<Catalog>, SharingError> {
        Ok(self.0.clone())
    }
    fn status(&self) -> Result<PeerStatus, SharingError> {
        let status = r#"{"connected_to": "alpha", "transfers": [], "kept_views": [], "borrowed_files": 0,
            "bytes_from_owners": 0, "bytes_from_cluster": 0}"#;
        Ok(serde_json::from_str(status).unwrap())
    }
    fn run(&self, _: PeerOperation) -> Result<(), SharingError> {
        self.step("run")
    }
    fn publish_once(&self, _: Bytes, _: &str) -> Result<bool, SharingError> {
        Err(SharingError::Unreachable)
    }
    fn wait_for_transfer(&self, _: PictureId) -> Result<(), SharingError> {
        self.step("transfer")
    }
    fn look(&self, _: PictureId, handover: Handover) -> Result<OpenPicture, SharingError> {
        let view = (handover != Handover::Peek).then_some((1, 2));
        self.step(if view.is_some() { "count" } else { "peek" }).map(|()| OpenPicture { bytes: sample("a-png"), view })
    }
    fn take_view(&self, _: PictureId, _: Option<(u32, u32)>) -> Result<(), SharingError> {
        if self.2.swap(true, Ordering::SeqCst) { Err(Refusal::Conflict.into()) } else { Ok(()) }
    }
    fn safety_number(&self, _: PersonId) -> Result<String, SharingError> {
        Err(SharingError::Unreachable)
    }
}

struct SteppedPage(PicturesPage, flume::Receiver<&'static str>);

impl SteppedPage {
    fn new(pictures: u128) -> Self {
        let (me, owner) = (PersonId([1; 32]), PersonId([2; 32]));
        let picture = |number: u128| PictureInfo {
            id: PictureId(number.to_be_bytes()),
            title: format!("<Picture> {number:05}"),
            owner,
            size: 1,
            has_cover: false,
            copy: CopyState::Stored,
            published: 0,
            source: None,
        };
        let grant = GrantInfo {
            picture: BORROWED,
            owner,
            viewer: me,
            status: GrantStatus::Active,
            since: 0,
            version: 1,
            last_look: None,
            views: 2,
            used: 0,
            left: 2,
            reserved: false,
            until: None,
            may_save: true,
            devices: 0,
            deleted_on: 0,
        };
        let pictures = (0..pictures).map(picture).collect();
        let catalog = Catalog { version: 1, me, people: vec![], pictures, requests: vec![], grants: vec![grant] };
        let (report, steps) = flume::bounded(0);
        SteppedPage(
            PicturesPage::start(Arc::new(SteppedPeer(catalog.into(), report, false.into())), None).unwrap(),
            steps,
        )
    }

    fn send(&self, is_post: bool, verb: &str, fields: &str) -> Option<PageReply> {
        let (path, query, body) =
            (format!("/pictures/{verb}"), Fields::parse(fields.as_bytes()), fields.to_owned().into());
        self.0.answer(&PageRequest { is_post, path, query, body, ..PageRequest::default() })
    }

    /// Presses *Look* and *Look now*, and returns the field with the pass.
    fn look(&self, step: &str) -> String {
        let Some(PageReply::View(_, view)) = self.send(false, "look", &format!("picture={BORROWED}")) else { panic!() };
        let pass = format!("pass={}", &view.main.as_str().split_once(r#"name="pass" value=""#).unwrap().1[..32]);
        self.send(true, "look", &format!("{pass}{step}"));
        pass
    }

    /// Waits until the dialog of the pass has this stage.
    fn wait_for(&self, pass: &str, stage: &str) {
        let (began, class) = (Instant::now(), format!(r#"class="{stage}""#));
        while !matches!(self.send(false, "viewing", pass), Some(PageReply::View(_, it)) if it.main.as_str().contains(&class))
        {
            assert!(began.elapsed() < DEADLINE, "{stage}");
        }
    }

    fn content(&self, is_post: bool, verb: &str, pass: &str) -> Option<Bytes> {
        if let Some(PageReply::Content(200, _, bytes)) = self.send(is_post, verb, pass) { Some(bytes) } else { None }
    }

    #[track_caller]
    fn expect(&self, steps: &[&'static str]) {
        for step in steps {
            assert_eq!(self.1.recv_timeout(DEADLINE), Ok(*step));
        }
    }

    fn expect_no_further_step(self) {
        drop(self.0);
        assert_eq!(self.1.recv_timeout(DEADLINE), Err(flume::RecvTimeoutError::Disconnected));
    }
}

fn sample(name: &str) -> Bytes {
    std::fs::read(format!("{}/tests/corpus/images/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap().into()
}

#[test]
fn a_dialog_that_closes_during_the_transfer_spends_nothing() {
    let page = SteppedPage::new(1);
    let pass = page.look("");
    page.expect(&["transfer"]);
    page.send(true, "close", &pass);
    page.expect(&["done"]);
    assert!(page.send(false, "thumbnail", &format!("picture={BORROWED}")).is_none());
    page.expect_no_further_step();
}

#[test]
fn two_tabs_that_hold_the_same_view_show_it_once() {
    let page = SteppedPage::new(1);
    let [first, second] = [(); 2].map(|()| {
        let pass = page.look("");
        page.expect(&["transfer", "done", "count", "done"]);
        page.wait_for(&pass, "open");
        pass
    });
    let shown = [&first, &first, &second].map(|pass| {
        page.send(true, "look", pass);
        page.content(false, "picture", pass)
    });
    assert_eq!(shown, [Some(sample("a-png")), None, None]);
    page.expect_no_further_step();
}

#[test]
fn a_download_shows_nothing_and_counts_nothing_until_the_script_has_all_of_it() {
    let page = SteppedPage::new(1);
    let pass = page.look("&step=sealed");
    page.expect(&["transfer", "done", "peek", "done"]);
    page.wait_for(&pass, "sealed");
    let downloads = [(); 2].map(|()| page.content(false, "sealed", &pass).unwrap());
    assert!(downloads[0] == downloads[1] && !downloads[0].starts_with(b"\x89PNG"));
    assert_eq!((page.content(true, "key", &pass), page.content(false, "picture", &pass)), (None, None));

    page.send(true, "look", &format!("{pass}&step=received"));
    page.expect(&["transfer", "done", "count", "done"]);
    page.wait_for(&pass, "open");
    assert_eq!([(); 2].map(|()| page.content(true, "key", &pass).map(|key| key.len())), [Some(32); 2]);
    assert_eq!((page.content(false, "sealed", &pass), page.content(false, "picture", &pass)), (None, None));
    page.expect_no_further_step();
}

#[test]
fn a_webp_file_with_an_orientation_reaches_the_browser_upright() {
    let file = std::fs::read(format!("{}/tests/corpus/metadata/a-webp-with-metadata", env!("CARGO_MANIFEST_DIR")));
    let (kind, upright) = images::for_browser(file.unwrap().into()).unwrap();
    let upright = Cover::read(&upright, &ImageLimits::default(), false).unwrap();
    assert_eq!((kind, upright.width, upright.height, upright.notes.len()), ("image/png", 4, 6, 0));
}

#[test]
fn posts_are_answered_while_the_peer_hangs_and_their_queue_is_bounded() {
    let page = SteppedPage::new(1);
    let ask = |views| page.send(true, "ask", &format!("picture={BORROWED}&views={views}"));
    for views in ["0", "-1", "", "4294967296"] {
        assert!(matches!(ask(views), Some(PageReply::Content(400, ..))));
    }
    ask("1");
    page.expect(&["run"]);
    assert_eq!((0..300).filter(|_| matches!(ask("1"), Some(PageReply::SeeOther(_)))).count(), 256);
    assert!(matches!(ask("1"), Some(PageReply::Content(503, ..))));
}

#[test]
fn a_form_with_an_unknown_field_is_refused() {
    let page = SteppedPage::new(1);
    for field in ["valid_for=7d", "lastday=2031-12-31", "dry_run=true"] {
        let reply = page.send(true, "withdraw", &format!("picture={BORROWED}&{field}"));
        assert!(matches!(reply, Some(PageReply::Content(400, ..))), "{field}");
    }
    page.expect_no_further_step();
}

#[test]
fn ten_thousand_pictures_give_a_small_page_on_which_each_picture_can_be_found() {
    let page = SteppedPage::new(10_000);
    for (form, range, row) in [
        ("page=0", "1 to 20 of 10,000", "00019"),
        ("page=18446744073709551615", "9,981 to 10,000 of 10,000", "09999"),
        ("text=%3CpICTURE%3E+0777", "1 to 10 of 10 found", "07775"),
    ] {
        page.send(true, "find", &format!("list=others&{form}"));
        let view = page.0.view();
        let markup = view.main.as_str();
        assert!(markup.contains(range) && markup.contains(&format!("&lt;Picture&gt; {row}")), "{markup}");
        assert!(markup.len() < 30_000 && !markup.to_lowercase().contains("<picture"));
    }
}

#[test]
fn a_truncated_upload_gives_no_file() {
    let body = Bytes::from("--x\r\nContent-Disposition: form-data; filename=\"a%22\"\r\n\r\n1\r\n\r\n--y\r\n--x--");
    let files = |length| upload::files("multipart/form-data; boundary=x", body.slice(..length));
    assert_eq!(files(body.len()), Some(vec![("a\"".into(), "1\r\n\r\n--y".into())]));
    assert!((0..body.len()).all(|length| files(length).is_none()));
}

#[test]
fn a_form_with_too_many_files_or_an_unreadable_name_gives_no_file() {
    let count = |name: &[u8], files: usize| {
        let head = b"--x\r\nContent-Disposition: form-data; name=\"file\"; filename=\"";
        let part: Vec<u8> = [&head[..], name, &b"\"\r\n\r\n1\r\n"[..]].concat();
        let body: Vec<u8> = [part.repeat(files), b"--x--".to_vec()].concat();
        upload::files("multipart/form-data; boundary=x", body.into()).map(|files| files.len())
    };
    assert_eq!(count("é.png".as_bytes(), 1000), Some(1000));
    assert_eq!(count(b"a.png", 1001), None);
    assert_eq!(count(b"\xe9.png", 1), None);
}

#[test]
fn thumbnails_keep_the_colours_of_any_shape_and_format() {
    let read = |file: &[u8]| Cover::read(file, &ImageLimits::default(), true).unwrap().into_rgb8();
    for (width, height, pixels) in [(1, 1, 1), (1001, 4, 668), (1, 1001, 334)] {
        let picture = Cover::rgb8(width, height, [9, 8, 7].repeat((width * height) as usize));
        let small = read(&images::thumbnail(&picture.write(Output::Fast).unwrap()).unwrap());
        assert_eq!(small.pixels, [9, 8, 7].repeat(pixels));
    }
    for file in ["a-gif", "a-jpeg", "a-palette", "a-tiff"].map(sample) {
        assert_eq!(read(&images::thumbnail(&file).unwrap()).pixels, read(&file).pixels);
    }
}
