use super::clear;
use crate::service::stego::image_file::Reader;
use crate::service::stego::image_file::png::walk;
use crate::service::stego::image_file::webp::{HEADER_BYTES, chunk, next_chunk};
use crate::service::stego::{Cover, ImageLimits};
use image::codecs::{bmp::BmpEncoder, tiff::TiffEncoder, webp::WebPDecoder, webp::WebPEncoder};
use image::{AnimationDecoder, ExtendedColorType::Rgba8, ImageEncoder};
use png::{BitDepth, ColorType, Decoder, Encoder};
use std::io::Cursor;

/// Two erased pixels, one that is nearly transparent, and an opaque one.
const ERASED: [u8; 16] = [1, 2, 3, 0, 4, 5, 6, 0, 7, 8, 9, 1, 10, 11, 12, 255];
const CLEARED: [u8; 16] = [0, 0, 0, 0, 0, 0, 0, 0, 7, 8, 9, 1, 10, 11, 12, 255];
const OPAQUE: [u8; 16] = [255; 16];

fn pixels(file: &[u8]) -> Vec<u8> {
    Cover::read(file, &ImageLimits::default(), true).unwrap().pixels
}

fn cleared(file: &[u8]) -> Vec<u8> {
    let cleared = clear(file).unwrap().expect("the file has erased parts");
    assert_eq!(clear(&cleared), Ok(None));
    cleared
}

fn png(colour: ColorType, samples: &[u8], prepare: impl FnOnce(&mut Encoder<'_, &mut Vec<u8>>)) -> Vec<u8> {
    let mut file = Vec::new();
    let mut encoder = Encoder::new(&mut file, 2, 2);
    encoder.set_color(colour);
    prepare(&mut encoder);
    encoder.write_header().unwrap().write_image_data(samples).unwrap();
    file
}

fn webp(samples: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    WebPEncoder::new_lossless(&mut file).write_image(samples, 2, 2, Rgba8).unwrap();
    file
}

fn webp_of(chunks: &[Vec<u8>]) -> Vec<u8> {
    chunk(b"RIFF", &[b"WEBP".to_vec(), chunks.concat()].concat())
}

#[test]
fn each_format_loses_the_colours_of_its_erased_pixels_and_nothing_else() {
    let (mut bmp, mut tiff) = (Vec::new(), Vec::new());
    BmpEncoder::new(&mut bmp).write_image(&ERASED, 2, 2, Rgba8).unwrap();
    TiffEncoder::new(Cursor::new(&mut tiff)).write_image(&ERASED, 2, 2, Rgba8).unwrap();
    let with_palette = png(ColorType::Indexed, &[0, 1, 2, 3], |encoder| {
        encoder.set_palette(Vec::from_iter(1..=12));
        encoder.set_trns(vec![0, 0, 1]);
    });
    for file in [png(ColorType::Rgba, &ERASED, |_| {}), with_palette, webp(&ERASED), bmp, tiff] {
        assert_eq!(pixels(&file), ERASED);
        assert_eq!(pixels(&cleared(&file)), CLEARED);
    }
    let with_key = png(ColorType::Grayscale, &[7, 7, 8, 9], |encoder| encoder.set_trns(vec![0, 7]));
    assert_eq!(pixels(&cleared(&with_key)), [0, 0, 0, 0, 8, 255, 9, 255]);
    let deep = [1, 2, 0, 0, 3, 4, 0, 0, 5, 6, 0, 1, 7, 8, 1, 0];
    let gray = png(ColorType::GrayscaleAlpha, &deep, |encoder| encoder.set_depth(BitDepth::Sixteen));
    assert_eq!(pixels(&cleared(&gray)), [&[0; 8], &deep[8..]].concat());
}

#[test]
fn a_file_that_hides_nothing_keeps_its_bytes() {
    for file in [png(ColorType::Rgba, &CLEARED, |_| {}), png(ColorType::Rgb, &[7; 12], |_| {}), webp(&CLEARED)] {
        assert_eq!(clear(&file), Ok(None));
    }
}

#[test]
fn an_animated_png_keeps_its_frames_and_its_metadata() {
    for has_still_image in [false, true] {
        let mut file = Vec::new();
        let mut encoder = Encoder::new(&mut file, 2, 2);
        encoder.set_color(ColorType::Rgba);
        encoder.set_animated(if has_still_image { 2 } else { 3 }, 0).unwrap();
        encoder.set_sep_def_img(has_still_image).unwrap();
        encoder.add_text_chunk("Title".into(), "kept".into()).unwrap();
        let mut writer = encoder.write_header().unwrap();
        writer.write_image_data(&OPAQUE).unwrap();
        writer.write_image_data(&ERASED).unwrap();
        writer.set_frame_dimension(2, 1).unwrap();
        writer.write_image_data(&ERASED[..8]).unwrap();
        writer.finish().unwrap();

        let result = cleared(&file);
        let mut reader = Decoder::new(Cursor::new(&result)).read_info().unwrap();
        for expected in [&OPAQUE[..], &CLEARED, &CLEARED[..8]] {
            let mut frame = [9; 16];
            let bytes = reader.next_frame(&mut frame).unwrap().buffer_size();
            assert_eq!(&frame[..bytes], expected);
        }
        let without_pixels = |file: &[u8]| {
            let mut kept = Vec::new();
            walk(file, |it| kept.extend((!matches!(&it.name, b"IDAT" | b"fdAT")).then(|| it.bytes.to_vec()))).unwrap();
            kept
        };
        assert_eq!(without_pixels(&result), without_pixels(&file));
    }
}

#[test]
fn an_animated_webp_keeps_its_frames() {
    // Each frame has 2 x 2 pixels, lasts 100 ms, and replaces the frame before it.
    let header = [0, 0, 0, 0, 0, 0, 1, 0, 0, 1, 0, 0, 100, 0, 0, 2];
    let frame = |samples: &[u8]| chunk(b"ANMF", &[&header, &webp(samples)[HEADER_BYTES..]].concat());
    let canvas = chunk(b"VP8X", &[0x12, 0, 0, 0, 1, 0, 0, 1, 0, 0]);
    let file = webp_of(&[canvas, chunk(b"ANIM", &[0; 6]), frame(&OPAQUE), frame(&ERASED)]);
    let frames = |file: Vec<u8>| {
        let frames = WebPDecoder::new(Cursor::new(file)).unwrap().into_frames();
        Vec::from_iter(frames.map(|frame| frame.unwrap().into_buffer().into_raw()))
    };
    assert_eq!(frames(cleared(&file)), [OPAQUE, CLEARED]);
    assert_eq!(frames(file), [OPAQUE, ERASED]);
}

#[test]
fn a_lossy_webp_keeps_its_visible_pixels() {
    let opaque = std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/corpus/images/a-lossy-webp")).unwrap();
    let Cover { width, height, .. } = Cover::read(&opaque, &ImageLimits::default(), true).unwrap();
    let (name, colours) = next_chunk(&mut Reader(&opaque[HEADER_BYTES..])).unwrap();
    let canvas = [&[0x10, 0, 0, 0], &(width - 1).to_le_bytes()[..3], &(height - 1).to_le_bytes()[..3]].concat();
    // A byte that selects no compression, and then the alpha of each pixel. Only the last pixel is visible.
    let alpha = [vec![0; (width * height) as usize], vec![255]].concat();
    let file = webp_of(&[chunk(b"VP8X", &canvas), chunk(b"ALPH", &alpha), chunk(&name, colours)]);
    let mut expected = pixels(&file);
    let erased_bytes = expected.len() - 4;
    expected[..erased_bytes].fill(0);
    assert_eq!(pixels(&cleared(&file)), expected);
}

#[test]
fn a_damaged_file_is_refused_without_a_panic() {
    for file in [png(ColorType::Rgba, &ERASED, |_| {}), webp(&ERASED)] {
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 0x55;
            let _ = clear(&damaged);
        }
        assert!(clear(&file[..file.len() / 2]).is_err());
    }
}
