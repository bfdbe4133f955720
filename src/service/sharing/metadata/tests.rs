use super::fuzzing::metadata;
use super::*;
use crate::service::stego::image_file::jpeg::{EXIF_MARK, Segment, write_profile};
use crate::service::stego::image_file::png::chunk;
use crate::service::stego::image_file::webp;
use crate::service::stego::{Cover, ImageLimits, Output};
use image::metadata::Orientation;
use image::{DynamicImage, ImageDecoder, ImageReader};
use std::io::Cursor;

const SECRET: &[u8] = b"48.8584N 2.2945E";
const FORMATS: [ImageFormat; 6] =
    [ImageFormat::Jpeg, ImageFormat::Png, ImageFormat::WebP, ImageFormat::Gif, ImageFormat::Bmp, ImageFormat::Tiff];

/// Returns a file of random pixels. Formats that can have a colour profile get one.
fn plain(format: ImageFormat, rng: &mut fastrand::Rng) -> Vec<u8> {
    use image::ImageEncoder;
    use image::codecs::{jpeg::JpegEncoder, tiff::TiffEncoder, webp::WebPEncoder};
    fn with_profile(mut encoder: impl ImageEncoder, image: &DynamicImage) {
        encoder.set_icc_profile(vec![7; 131]).unwrap();
        image.write_with_encoder(encoder).unwrap();
    }
    let image = image::RgbImage::from_fn(rng.u32(1..14), rng.u32(1..14), |_, _| [(); 3].map(|()| rng.u8(..)).into());
    let (image, mut file) = (DynamicImage::from(image), Cursor::new(Vec::new()));
    match format {
        ImageFormat::Jpeg => with_profile(JpegEncoder::new(&mut file), &image),
        ImageFormat::WebP => with_profile(WebPEncoder::new_lossless(&mut file), &image),
        ImageFormat::Tiff => with_profile(TiffEncoder::new(&mut file), &image),
        ImageFormat::Png => {
            let mut info = ::png::Info::with_size(image.width(), image.height());
            (info.color_type, info.icc_profile) = (::png::ColorType::Rgb, Some(vec![7; 131].into()));
            let mut writer = ::png::Encoder::with_info(&mut file, info).unwrap().write_header().unwrap();
            writer.write_image_data(image.as_bytes()).unwrap();
        }
        _ => image.write_to(&mut file, format).unwrap(),
    }
    file.into_inner()
}

/// Returns an EXIF block with an orientation, and with the secret as its description.
fn exif(orientation: u8) -> Vec<u8> {
    let description = b"\x0e\x01\x02\0\x10\0\0\0\x26\0\0\0";
    [b"II*\0\x08\0\0\0\x02\0", &description[..], b"\x12\x01\x03\0\x01\0\0\0", &[orientation], &[0; 7], SECRET].concat()
}

/// Puts the secret into each place that the format has for it, and behind the end.
fn with_secrets(format: ImageFormat, mut file: Vec<u8>, orientation: u8) -> Vec<u8> {
    let segment = |marker: u8, head: &[u8], body: &[u8]| {
        [&[0xff, marker], &((2 + head.len() + body.len()) as u16).to_be_bytes(), head, body].concat()
    };
    let mut insert = |at: usize, parts: &[Vec<u8>]| drop(file.splice(at..at, parts.concat()));
    match format {
        ImageFormat::Jpeg => insert(
            2,
            &[
                segment(0xe0, b"JFIF\0\x01\x02\0\0\x01\0\x01\x02\x02", SECRET),
                segment(0xe1, EXIF_MARK, &exif(orientation)),
                segment(0xe1, b"http://ns.adobe.com/xap/1.0/\0", SECRET),
                segment(0xe2, b"MPF\0", SECRET),
                // A preview has an end marker of its own.
                segment(0xed, b"Photoshop 3.0\0\xff\xd8\xff\xd9", SECRET),
                segment(0xfe, b"", SECRET),
            ],
        ),
        ImageFormat::Png => {
            insert(33, &[b"tEXt", b"iTXt", b"prVw"].map(|name| chunk(name, &[b"a\0\0\0\0\0", SECRET].concat())));
            insert(33, &[chunk(b"eXIf", &exif(orientation))]);
        }
        ImageFormat::WebP => {
            file[20] |= 0x0c;
            let chunks = [webp::chunk(b"EXIF", &exif(orientation)), webp::chunk(b"XMP ", SECRET)].concat();
            file = webp::chunk(b"RIFF", &[&file[8..], &chunks].concat());
        }
        ImageFormat::Gif => {
            file.pop();
            file.extend([b"!\xfe\x10", SECRET, b"\0!\xff\x0bXMP DataXMP\x10", SECRET, b"\0;"].concat());
        }
        ImageFormat::Tiff => {
            // A new first directory has two more entries, and names the old directory as a second page.
            let old = u32::from_le_bytes(file[4..8].try_into().unwrap());
            let (count, end) = (file[old as usize], file.len() as u32);
            let entries = file[old as usize + 2..][..12 * usize::from(count)].to_vec();
            file[4..8].copy_from_slice(&(end + 16).to_le_bytes());
            file.extend([SECRET, &[count + 2, 0], &entries, b"\x0e\x01\x02\0\x10\0\0\0", &end.to_le_bytes()].concat());
            file.extend([&b"\x12\x01\x03\0\x01\0\0\0"[..], &[orientation, 0, 0, 0], &old.to_le_bytes()].concat());
        }
        _ => {}
    }
    [&file, SECRET].concat()
}

/// Returns what a viewer sees: the colour profile, the orientation and the pixels.
fn appearance(file: &[u8]) -> (Option<Vec<u8>>, u8, DynamicImage) {
    if file.starts_with(b"\x89PNG") {
        let mut reader = ::png::Decoder::new(Cursor::new(file)).read_info().unwrap();
        let mut pixels = vec![0; reader.output_buffer_size().unwrap()];
        reader.next_frame(&mut pixels).unwrap();
        let info = reader.info();
        let orientation = info.exif_metadata.as_deref().and_then(Orientation::from_exif_chunk);
        let image = image::RgbImage::from_raw(info.width, info.height, pixels).unwrap();
        return (info.icc_profile.as_deref().map(Vec::from), orientation.map_or(1, Orientation::to_exif), image.into());
    }
    let mut decoder = ImageReader::new(Cursor::new(file)).with_guessed_format().unwrap().into_decoder().unwrap();
    let (profile, orientation) = (decoder.icc_profile().unwrap(), decoder.orientation().unwrap().to_exif());
    (profile, orientation, DynamicImage::from_decoder(decoder).unwrap())
}

fn has_secret(file: &[u8]) -> bool {
    file.windows(SECRET.len()).any(|window| window == SECRET)
}

#[test]
fn secrets_go_and_pixels_profile_and_orientation_stay() {
    for (seed, format) in (0..48).zip(FORMATS.into_iter().cycle()) {
        let (plain, orientation) = (plain(format, &mut fastrand::Rng::with_seed(seed)), 1 + (seed / 6) as u8);
        let bare = remove(&with_secrets(format, plain.clone(), orientation)).unwrap().bytes;
        assert!(!has_secret(&bare), "{format:?}, seed {seed}");
        let (profile, _, pixels) = appearance(&plain);
        let orientation = if matches!(format, ImageFormat::Gif | ImageFormat::Bmp) { 1 } else { orientation };
        assert_eq!(appearance(&bare), (profile, orientation, pixels), "{format:?}, seed {seed}");
        assert!(format == ImageFormat::Tiff || remove(&plain).unwrap().bytes == plain, "{format:?}, seed {seed}");
    }
}

/// Returns a JPEG, a PNG and a WebP file that are wider than high, with these blocks.
fn with_blocks(exif: Option<&[u8]>, xmp: &[u8]) -> [Vec<u8>; 3] {
    let image = DynamicImage::new_rgb8(3, 2);
    let [mut jpeg, mut webp] = [(); 2].map(|()| Vec::new());
    image.write_with_encoder(image::codecs::jpeg::JpegEncoder::new(&mut jpeg)).unwrap();
    image.write_with_encoder(image::codecs::webp::WebPEncoder::new_lossless(&mut webp)).unwrap();
    let png = Cover::rgb8(3, 2, vec![0; 18]).write(Output::Fast).unwrap();
    let segment = |body: &[u8]| [&[0xff, 0xe1][..], &(body.len() as u16 + 2).to_be_bytes(), body].concat();
    let parts = |part: &dyn Fn(&[u8]) -> Vec<u8>| exif.map(part).unwrap_or_default();
    let marked = parts(&|block| segment(&[EXIF_MARK, block.strip_prefix(EXIF_MARK).unwrap_or(block)].concat()));
    let flags = webp::chunk(b"VP8X", &[if exif.is_some() { 0x0c } else { 4 }, 0, 0, 0, 2, 0, 0, 1, 0, 0]);
    let riff = [b"WEBP", &flags[..], &webp[12..], &parts(&|it| webp::chunk(b"EXIF", it)), &webp::chunk(b"XMP ", xmp)];
    let text = chunk(b"iTXt", &[b"XML:com.adobe.xmp\0\0\0\0\0", xmp].concat());
    [
        [&jpeg[..2], &marked, &segment(&[b"http://ns.adobe.com/xap/1.0/\0", xmp].concat()), &jpeg[2..]].concat(),
        [&png[..33], &parts(&|block| chunk(b"eXIf", block)), &text, &png[33..]].concat(),
        webp::chunk(b"RIFF", &riff.concat()),
    ]
}

#[test]
fn an_orientation_of_any_size_turns_pictures_and_covers() {
    let little = |kind: u8| [&b"II*\0\x08\0\0\0\x01\0\x12\x01"[..], &[kind, 0, 1, 0, 0, 0, 6], &[0; 7]].concat();
    let big = |kind: u8, value: [u8; 4]| {
        [&b"MM\0*\0\0\0\x08\0\x01\x01\x12\0"[..], &[kind, 0, 0, 0, 1], &value, &[0; 4]].concat()
    };
    let others = [big(1, [6, 9, 9, 9]), big(8, [0, 6, 9, 9]), big(4, [0, 0, 0, 6]), [EXIF_MARK, &little(3)].concat()];
    for block in [1, 3, 4, 6, 8, 9].map(little).into_iter().chain(others) {
        for file in with_blocks(Some(&block), b"<x/>") {
            assert_eq!(appearance(&remove(&file).unwrap().bytes).1, 6, "{block:?}");
            let cover = Cover::read(&file, &ImageLimits::default(), false).unwrap();
            assert_eq!((cover.width, cover.height), (2, 3), "{block:?}");
        }
    }
    for block in [big(4, [0, 6, 0, 0]), big(3, [0, 9, 0, 0]), little(2), little(4)[..20].to_vec()] {
        assert!(with_blocks(Some(&block), b"<x/>").iter().all(|file| !remove(file).unwrap().is_turned), "{block:?}");
    }
}

#[test]
fn pictures_and_covers_take_the_first_of_two_orientations() {
    let [jpeg, ..] = with_blocks(None, b"<x/>");
    for (first, second, expected) in [(1, 6, 1), (6, 1, 6), (6, 0, 6), (0, 6, 6)] {
        let mut file = jpeg[..2].to_vec();
        for turn in [first, second] {
            Segment { marker: 0xe1, body: &[EXIF_MARK, &exif(turn)].concat(), data: &[] }.write(&mut file);
        }
        file.extend(&jpeg[2..]);
        assert_eq!(appearance(&remove(&file).unwrap().bytes).1, expected, "{first}, {second}");
        let cover = Cover::read(&file, &ImageLimits::default(), false).unwrap();
        assert_eq!(cover.width, if expected == 6 { 2 } else { 3 }, "{first}, {second}");
    }
}

#[test]
fn a_photo_in_adobe_rgb_gets_the_profile_that_its_exif_block_implies() {
    let photo = |space: u32, rules: &[u8; 4]| {
        let entry = |tag: u32, kind: u32, count: u32, value: u32| {
            [tag | kind << 16, count, value].map(u32::to_le_bytes).concat()
        };
        let first = [&b"II*\0\x08\0\0\0\x01\0"[..], &entry(0x8769, 4, 1, 26), &[0; 4]].concat();
        let camera = [&[2, 0][..], &entry(0xa001, 3, 1, space), &entry(0xa005, 4, 1, 56), &[0; 4]].concat();
        let last = [&[1, 0][..], &entry(1, 2, 4, u32::from_le_bytes(*rules)), &[0; 4]].concat();
        let [jpeg, ..] = with_blocks(Some(&[first, camera, last].concat()), b"<x/>");
        jpeg
    };
    let profiles = |file: &[u8]| {
        metadata(file);
        [
            appearance(&remove(file).unwrap().bytes).0,
            Cover::read(file, &ImageLimits::default(), false).unwrap().colour.icc,
        ]
    };
    let adobe = photo(0xffff, b"R03\0");
    for profile in profiles(&adobe) {
        let green = moxcms::ColorProfile::new_from_slice(&profile.unwrap()).unwrap().green_colorant;
        assert!((green.x - 0.205).abs() < 0.001 && (green.y - 0.626).abs() < 0.001, "{green:?}");
    }
    assert_eq!([photo(1, b"R03\0"), photo(0xffff, b"R98\0")].map(|it| profiles(&it)), [[None, None], [None, None]]);
    assert!(are_alike(&remove(&adobe).unwrap().bytes, &remove(&photo(1, b"R98\0")).unwrap().bytes));
    let mut edited = adobe[..2].to_vec();
    write_profile(&[7; 131], &mut edited);
    assert_eq!(appearance(&remove(&[&edited, &adobe[2..]].concat()).unwrap().bytes).0, Some(vec![7; 131]));
}

#[test]
fn an_orientation_that_browsers_ignore_gets_a_note() {
    let is_noted =
        |file: Vec<u8>| crate::service::stego::image_file::note_on_file(&file).is_some_and(|it| it.contains("turned"));
    let notes = |exif: Option<&[u8]>, turn: u8| {
        with_blocks(exif, format!("<a tiff:Orientation='{turn}'/>").as_bytes()).map(is_noted)
    };
    assert_eq!([notes(None, 6), notes(Some(&exif(0)), 8)], [[true; 3]; 2]);
    assert_eq!([notes(None, 1), notes(Some(&exif(1)), 6), notes(Some(&exif(6)), 6)], [[false; 3]; 3]);

    let [_, png, _] = with_blocks(None, b"<x/>");
    let (start, end) = png.split_at(png.len() - 12);
    let late = [start, &chunk(b"eXIf", &exif(6)), end].concat();
    assert_eq!(Cover::read(&late, &ImageLimits::default(), false).unwrap().width, 3);
    assert!(is_noted(late));
}

#[test]
fn the_runs_of_a_bmp_file_end_without_a_stated_length() {
    let header = [68_u32, 0, 58, 40, 5, 1, 8 << 16 | 1, 1, 0, 0, 0, 1, 0, 0].map(u32::to_le_bytes);
    let file = [b"BM", header.as_flattened(), &[0, 3, 0, 0, 0, 0, 2, 0, 0, 1]].concat();
    assert_eq!(remove(&[&file, SECRET].concat()).unwrap().bytes, file);
}

#[test]
fn each_beginning_of_a_file_is_refused() {
    for format in FORMATS {
        let file = remove(&plain(format, &mut fastrand::Rng::with_seed(2))).unwrap().bytes;
        let bytes_behind_pixels = match format {
            ImageFormat::Jpeg | ImageFormat::Gif => 2,
            ImageFormat::Tiff => 4,
            ImageFormat::Png => 12,
            _ => 0,
        };
        for length in 16..file.len() - bytes_behind_pixels {
            assert_eq!(remove(&file[..length]), Err(FileFault::EndsEarly), "{format:?}, {length} bytes");
        }
    }
}

#[test]
fn damaged_files_are_refused_or_cleaned() {
    for (seed, format) in (0..24).zip(FORMATS.into_iter().cycle()) {
        let mut rng = fastrand::Rng::with_seed(seed);
        let file = with_secrets(format, plain(format, &mut rng), 6);
        for _ in 0..400 {
            let mut damaged = file.clone();
            for _ in 0..rng.usize(1..4) {
                damaged[rng.usize(..file.len())] = [0, 0xff, rng.u8(..)][rng.usize(..3)];
            }
            metadata(&damaged);
        }
    }
}

#[test]
fn another_resolution_makes_no_other_picture() {
    let mut rng = fastrand::Rng::with_seed(1);
    let [jpeg, other, png] = [ImageFormat::Jpeg, ImageFormat::Jpeg, ImageFormat::Png].map(|it| plain(it, &mut rng));
    assert_eq!(&jpeg[6..10], b"JFIF");
    let without_jfif = [&jpeg[..2], &jpeg[20..]].concat();
    let with_dpi = [&png[..33], &chunk(b"pHYs", &[0, 0, 46, 35, 0, 0, 46, 35, 1]), &png[33..]].concat();
    assert!(are_alike(&jpeg, &without_jfif) && are_alike(&png, &with_dpi));
    assert!(!are_alike(&jpeg, &other) && !are_alike(&jpeg, &png));
}

#[test]
fn metadata_makes_no_other_picture_in_any_format() {
    let mut rng = fastrand::Rng::with_seed(2);
    for format in [ImageFormat::WebP, ImageFormat::Gif, ImageFormat::Tiff] {
        let [file, other] = [(); 2].map(|()| plain(format, &mut rng));
        let edited = match format {
            ImageFormat::WebP => {
                webp::chunk(b"RIFF", &[&file[8..12], &webp::chunk(b"VP8X", &[0; 10]), &file[12..]].concat())
            }
            ImageFormat::Gif => [b"GIF87a", &file[6..]].concat(),
            _ => tiff::copy(&file, &[282]).expect("a TIFF file"),
        };
        assert!(edited != file && are_alike(&file, &edited) && !are_alike(&file, &other), "{format:?}");
    }
}

#[test]
fn only_a_file_without_metadata_is_bare() {
    for (seed, format) in (0..12).zip(FORMATS.into_iter().cycle()) {
        let file = with_secrets(format, plain(format, &mut fastrand::Rng::with_seed(seed)), 6);
        assert!(!is_bare(&file) && is_bare(&remove(&file).unwrap().bytes), "{format:?}");
    }
}

#[test]
fn a_colour_profile_that_is_packed_again_makes_no_other_picture() {
    use std::io::Write;
    let png = remove(&plain(ImageFormat::Png, &mut fastrand::Rng::with_seed(3))).unwrap().bytes;
    let with_profile = |name: &[u8], level, byte| {
        let mut packer = flate2::write::ZlibEncoder::new([name, &[0, 0]].concat(), flate2::Compression::new(level));
        packer.write_all(&[byte; 500]).unwrap();
        [&png[..33], &chunk(b"iCCP", &packer.finish().unwrap()), &png[33..]].concat()
    };
    let first = with_profile(b"icc", 9, 7);
    assert!(are_alike(&first, &with_profile(b"ICC profile", 0, 7)) && !are_alike(&first, &with_profile(b"icc", 9, 8)));
}
