use super::heif::{ColourCodes, Heif};
use super::*;
use image::{ExtendedColorType, ImageDecoder};
use std::io::Cursor;

const VIDEO: &[u8] = b"\0\0\0\x10ftypmp42\0\0\0\0PRIVATE\xff\xc4\0\x04xy\xff\xd9";

fn sample(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/tests/corpus/metadata/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn jpegs() -> [Vec<u8>; 6] {
    ["", "-in-three-scans", "-progressive", "-progressive-with-restarts", "-with-restarts", "-without-tables"]
        .map(|kind| sample(&format!("a-jpeg{kind}")))
}

/// Returns a PNG file and a GIF file of random pixels.
fn animations(frames: u32, side: u32, rng: &mut fastrand::Rng) -> [Vec<u8>; 2] {
    let (mut png, mut gif) = (Vec::new(), Vec::new());
    let (mut header, mut gif_writer) =
        (::png::Encoder::new(&mut png, side, side), image::codecs::gif::GifEncoder::new(&mut gif));
    header.set_color(::png::ColorType::Rgb);
    if frames > 1 {
        header.set_animated(frames, 0).unwrap();
    }
    let mut png_writer = header.write_header().unwrap();
    for _ in 0..frames {
        let pixels: Vec<u8> = (0..3 * side * side).map(|_| rng.u8(..5)).collect();
        png_writer.write_image_data(&pixels).unwrap();
        gif_writer.encode(&pixels, side, side, ExtendedColorType::Rgb8).unwrap();
    }
    drop((png_writer, gif_writer));
    [png, gif]
}

#[test]
fn the_end_mark_goes_behind_the_last_pixel_whatever_follows() {
    let mut files = Vec::from(jpegs().map(|file| (file, jpeg::END_MARK)));
    for (seed, side) in (0..).zip([1, 2, 9, 30, 90]) {
        let made = animations(1 + seed % 2, side, &mut fastrand::Rng::with_seed(seed.into()));
        files.extend(made.into_iter().zip([png::END_MARK, gif::END_MARK]));
    }
    for (number, (file, mark)) in files.iter().enumerate() {
        for trailer in [&[][..], VIDEO, b"PRIVATE NOTE", file] {
            let (unmarked, marked) = ([file.strip_suffix(*mark).unwrap(), trailer].concat(), [file, trailer].concat());
            assert_eq!(with_end_mark(&unmarked).as_deref(), Ok(&marked[..]), "file {number}");
            assert_eq!(with_end_mark(&marked).as_deref(), Ok(&marked[..]), "file {number}");
        }
    }
}

#[test]
fn a_part_of_a_jpeg_file_is_refused_also_with_an_end_mark_or_with_reserved_space() {
    for (number, file) in jpegs().iter().enumerate() {
        for length in (3..file.len() - 2).rev().step_by(5) {
            let is_taken = |rest: &[u8]| with_end_mark(&[&file[..length], rest].concat()).is_ok();
            assert!(!is_taken(&[]) && !is_taken(&[0; 3000]), "file {number}, {length} bytes");
            let is_between_scans =
                file[length - 1..length + 2].windows(2).any(|it| matches!(it, [0xff, 0xc4 | 0xda | 0xdd]));
            assert!(is_between_scans || !is_taken(jpeg::END_MARK), "file {number}, {length} bytes");
        }
    }
}

#[test]
fn a_part_of_an_animation_is_refused_or_noted() {
    for seed in 0..3 {
        let [png, gif] = animations(2, 6 + seed, &mut fastrand::Rng::with_seed(seed.into()));
        assert!((8..png.len() - 12).all(|length| with_end_mark(&png[..length]) == Err(FileFault::EndsEarly)));
        let unwritten = [&gif[..gif.len() - 20], &[0; 20]].concat();
        assert_eq!(with_end_mark(&unwritten), Err(FileFault::EndsEarly));
        assert_eq!(with_end_mark(&gif[..gif.len() - 2]).as_deref(), Ok(&gif[..]));
        assert_eq!(note_on_file(&gif), None);
        assert!(note_on_file(&gif[..gif.len() - 1]).unwrap().contains("later frames"));
    }
}

fn boxed(name: &str, parts: &[&[u8]]) -> Vec<u8> {
    [&(parts.concat().len() as u32 + 8).to_be_bytes(), name.as_bytes(), &parts.concat()].concat()
}

/// Items 1 and 2 are images, in sRGB and in Display P3. Item 3 is the alpha channel of item 2, and item 4 is metadata.
fn heic(primary: u8, hidden: u8) -> Vec<u8> {
    let item =
        |(id, kind): (u8, &str)| boxed("infe", &[&[2, 0, 0, u8::from(id == hidden), 0, id, 0, 0], kind.as_bytes()]);
    let items = [(1, "hvc1"), (2, "hvc1"), (3, "hvc1"), (4, "Exif")].map(item).concat();
    let colours = [1, 12].map(|primaries| boxed("colr", &[b"nclx", &[0, primaries, 0, 13, 0, 6, 0x80]])).concat();
    let alpha = boxed("auxC", &[b"\0\0\0\0urn:mpeg:hevc:2015:auxid:1\0"]);
    let properties =
        [boxed("ipco", &[&colours, &alpha]), boxed("ipma", &[&[0; 7], &[3, 0, 1, 1, 1, 0, 2, 1, 0x82, 0, 3, 1, 3]])];
    let meta = [
        boxed("pitm", &[&[0; 5], &[primary]]),
        boxed("iinf", &[&[0; 5], &[4], &items]),
        boxed("iref", &[&[0; 4], &boxed("auxl", &[&[0, 3, 0, 1, 0, 2]])]),
        boxed("iprp", &[&properties.concat()]),
    ];
    [boxed("ftyp", &[b"heic"]), boxed("meta", &[&[0; 4], &meta.concat()]), boxed("mdat", &[b"pixels"])].concat()
}

#[test]
fn a_converter_sees_only_the_primary_image() {
    for (primary, other, primaries) in [(1, 2, 1), (2, 1, 12)] {
        let (file, alone) = (heic(primary, 0), heic(primary, other));
        assert!(note_on_file(&file).is_some() && note_on_file(&alone).is_none());
        assert_eq!(Heif::read(&file).unwrap().primary_alone(), Ok(alone));
        assert_eq!(Heif::read(&file).unwrap().has_alpha(), primary == 2);
        assert_eq!(Heif::read(&file).unwrap().colour_codes(), Some(ColourCodes { primaries, transfer: 13 }));
        assert_eq!(Heif::read(&file[..file.len() - 1]).unwrap().primary_alone(), Err(FileFault::EndsEarly));
    }
}

/// Returns a chain of directories with these subfile types.
fn tiff_of(types: [u8; 2]) -> Vec<u8> {
    let directory = |kind: u8, next: u8| [1, 0, 254, 0, 4, 0, 1, 0, 0, 0, kind, 0, 0, 0, next, 0, 0, 0];
    [&b"II*\0\x08\0\0\0"[..], &directory(types[0], 26), &directory(types[1], 0)].concat()
}

#[test]
fn a_preview_is_not_taken_for_the_picture_and_further_pages_are_noted() {
    assert_eq!(tiff::check_first_image(&tiff_of([1, 0])), Err(FileFault::OnlyPreview));
    assert_eq!((tiff::check_first_image(&tiff_of([0, 1])), note_on_file(&tiff_of([0, 1]))), (Ok(()), None));
    assert!(note_on_file(&tiff_of([2, 2])).unwrap().contains("several pages"));
}

#[test]
fn a_bigtiff_file_is_refused() {
    assert_eq!(tiff::check_first_image(b"II+\0\x08\0\0\0"), Err(FileFault::RareTiff));
}

#[test]
fn a_converted_file_is_upright_and_names_its_colour_space() {
    let [plain_png, _] = animations(1, 4, &mut fastrand::Rng::with_seed(1));
    let files = |turn: u8| {
        let exif = [&b"MM\0*\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0"[..], &[turn], &[0; 6]].concat();
        let xmp = format!("x\0\0\0\0\0<a tiff:Orientation=\"{turn}\" b=\"6\"/><tiff:Orientation>{turn}<").into_bytes();
        let mut jpeg = jpeg::START_MARK.to_vec();
        for body in [&[jpeg::EXIF_MARK, &exif].concat(), &xmp] {
            jpeg::Segment { marker: 0xe1, body, data: &[] }.write(&mut jpeg);
        }
        jpeg.extend(&sample("a-jpeg-with-restarts")[2..]);
        [jpeg, [&plain_png[..33], &png::chunk(b"eXIf", &exif), &png::chunk(b"iTXt", &xmp), &plain_png[33..]].concat()]
    };
    let fit = |file: &[u8], primaries, transfer| {
        converted::fit_metadata(file, Some(ColourCodes { primaries, transfer })).unwrap()
    };
    assert!((2..=8).all(|turn| files(turn).map(|file| fit(&file, 1, 13)) == files(1)));

    let [jpeg, png] = files(6).map(|file| fit(&file, 12, 13));
    let profile = image::codecs::jpeg::JpegDecoder::new(Cursor::new(&jpeg)).unwrap().icc_profile().unwrap().unwrap();
    assert_eq!(
        ::png::Decoder::new(Cursor::new(&png)).read_info().unwrap().info().icc_profile.as_deref(),
        Some(&profile[..])
    );
    let red = moxcms::ColorProfile::new_from_slice(&profile).unwrap().red_colorant;
    assert!((red.x - 0.515).abs() < 0.001 && (red.y - 0.241).abs() < 0.001, "{red:?}");
    assert_eq!(profile[24..26], 2000_u16.to_be_bytes());
    // A profile that is there stays the only one.
    assert!((0..24).all(|code| fit(&jpeg, code, 13) == jpeg && fit(&png, 9, code) == png));
    assert!((0..24).all(|transfer| with_end_mark(&fit(&files(1)[0], 9, transfer)).is_ok()));
}

#[test]
fn damaged_files_cause_no_panic() {
    let files = jpegs().into_iter().chain([heic(2, 0), tiff_of([1, 0])]);
    for (seed, file) in (0..).zip(files.chain(animations(2, 5, &mut fastrand::Rng::with_seed(1)))) {
        let mut rng = fastrand::Rng::with_seed(seed);
        for _ in 0..500 {
            let mut damaged = file[..file.len() - rng.usize(..3)].to_vec();
            for _ in 0..rng.usize(1..4) {
                damaged[rng.usize(..file.len() - 2)] = [0, 1, 0xff, rng.u8(..)][rng.usize(..4)];
            }
            let heif = Heif::read(&damaged).map(|heif| (heif.primary_alone(), heif.colour_codes(), heif.has_alpha()));
            drop((heif, with_end_mark(&damaged), note_on_file(&damaged)));
        }
    }
}

#[test]
fn zeros_at_the_end_of_a_webp_file_get_a_note() {
    let file = |end: u8| [&b"RIFF\x20\x02\0\0WEBPVP8 \x14\x02\0\0"[..], &[7; 20], &[end; 512]].concat();
    assert!(note_on_file(&file(0)).is_some_and(|note| note.contains("zeros")));
    assert_eq!(note_on_file(&file(7)), None);
}
