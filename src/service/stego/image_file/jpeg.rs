//! JPEG (ITU-T T.81, annex B): segments with a marker and a length. Compressed data follows the header of each scan.

use super::jpeg_scans::{Frame, ScanSettings};
use super::reader::{FileFault, MissingEnd, Reader};
use std::borrow::Cow;

pub(crate) const START_MARK: &[u8] = &[0xff, START_OF_IMAGE];
pub(crate) const END_MARK: &[u8] = &[0xff, END_OF_IMAGE];
/// The start of an EXIF block. Some programs also write it in other formats.
pub(crate) const EXIF_MARK: &[u8] = b"Exif\0\0";
pub(crate) const PROFILE_MARK: &[u8] = b"ICC_PROFILE\0";

const PROGRESSIVE_FRAME: u8 = 0xc2;
const HUFFMAN_TABLES: u8 = 0xc4;
const START_OF_IMAGE: u8 = 0xd8;
const END_OF_IMAGE: u8 = 0xd9;
const START_OF_SCAN: u8 = 0xda;
const RESTART_INTERVAL: u8 = 0xdd;

#[derive(Clone, Copy)]
pub(crate) struct Segment<'a> {
    pub(crate) marker: u8,
    pub(crate) body: &'a [u8],
    /// The compressed data, if this is the header of a scan.
    pub(crate) data: &'a [u8],
}

impl Segment<'_> {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        debug_assert!(self.body.len() + 2 <= usize::from(u16::MAX), "the length fits its field");
        out.extend([0xff, self.marker]);
        out.extend((self.body.len() as u16 + 2).to_be_bytes());
        out.extend_from_slice(self.body);
        out.extend_from_slice(self.data);
    }
}

/// Visits the segments between the start mark and the last pixel. Fails unless the file has all its pixels.
pub(crate) fn walk(file: &[u8], mut visit: impl FnMut(Segment<'_>)) -> Result<Option<MissingEnd>, FileFault> {
    let (mut rest, mut settings, mut frame) = (Reader::at(file, 2)?, ScanSettings::default(), None::<Frame>);
    loop {
        let mut segment = next_segment(&mut rest)?;
        match (segment.marker, &mut frame) {
            (START_OF_IMAGE, None) => continue,
            (START_OF_IMAGE | END_OF_IMAGE, _) => return Err(FileFault::BadPixels),
            (0xc0..=PROGRESSIVE_FRAME, None) => {
                frame = Some(Frame::read(segment.body, segment.marker == PROGRESSIVE_FRAME)?)
            }
            (0xc0..=PROGRESSIVE_FRAME, Some(_)) | (START_OF_SCAN, None) => return Err(FileFault::Malformed),
            (0xc3 | 0xc5..=0xcf, _) => {
                return Err(FileFault::RareJpeg("has arithmetic, lossless or hierarchical coding"));
            }
            (HUFFMAN_TABLES, _) => settings.define_tables(Reader(segment.body))?,
            (RESTART_INTERVAL, _) => settings.define_restart_interval(Reader(segment.body))?,
            (START_OF_SCAN, Some(frame)) => {
                if !settings.has_tables() {
                    let tables = standard_tables()?;
                    settings.define_tables(Reader(&tables))?;
                    visit(Segment { marker: HUFFMAN_TABLES, body: &tables, data: &[] });
                }
                let used = frame.scan(segment.body, rest.0, &settings)?;
                segment.data = rest.take(used + padding_bytes(&rest.0[used..]))?;
                if frame.is_finished() || frame.has_all_blocks() && rest.0.starts_with(END_MARK) {
                    visit(segment);
                    return missing_end(file, file.len() - rest.0.len());
                }
            }
            _ => {}
        }
        visit(segment);
    }
}

/// Writes a colour profile that fits into one segment.
pub(crate) fn write_profile(profile: &[u8], out: &mut Vec<u8>) {
    // Part 1 of 1.
    Segment { marker: 0xe2, body: &[PROFILE_MARK, &[1, 1], profile].concat(), data: &[] }.write(out);
}

/// Returns the segments in front of the first scan, as far as they are whole.
pub(super) fn header(file: &[u8]) -> impl Iterator<Item = Segment<'_>> {
    let mut rest = Reader(file);
    std::iter::from_fn(move || next_segment(&mut rest).ok()).take_while(|segment| segment.marker != START_OF_SCAN)
}

/// Returns whether the three samples of a pixel are red, green and blue, and not YCbCr.
///
/// Adobe's segment says so. But tools copy that segment between files, so decoders let a JFIF segment overrule it.
#[cfg(feature = "sharing")]
pub(crate) fn is_rgb(file: &[u8]) -> bool {
    let find = |marker: u8, name: &[u8]| header(file).find(|it| it.marker == marker && it.body.starts_with(name));
    find(0xee, b"Adobe").is_some_and(|adobe| adobe.body.get(11) == Some(&0))
        && has_three_colours(file)
        && find(0xe0, b"JFIF\0").is_none()
}

pub(super) fn has_three_colours(file: &[u8]) -> bool {
    header(file).any(|it| matches!(it.marker, 0xc0..=PROGRESSIVE_FRAME) && it.body.get(5) == Some(&3))
}

/// Returns the file with Huffman tables, which webcams leave out.
pub(crate) fn with_tables(file: &[u8]) -> Cow<'_, [u8]> {
    let lacks_tables: bool = file.starts_with(START_MARK) && header(file).all(|it| it.marker != HUFFMAN_TABLES);
    let Some(Ok(tables)) = lacks_tables.then(standard_tables) else { return file.into() };
    let mut out: Vec<u8> = START_MARK.to_vec();
    Segment { marker: HUFFMAN_TABLES, body: &tables, data: &file[START_MARK.len()..] }.write(&mut out);
    out.into()
}

/// Returns the end mark to insert at `at`, where the last pixel ends, or `None` if the file has its end mark.
fn missing_end(file: &[u8], at: usize) -> Result<Option<MissingEnd>, FileFault> {
    let mut rest = Reader::at(file, at)?;
    let mut markers = std::iter::from_fn(|| next_segment(&mut rest).ok().map(|segment| segment.marker));
    // A number of lines, metadata and comments may stand in front of the end mark.
    if markers.find(|marker| !matches!(marker, 0xdc | 0xe0..=0xef | 0xfe)) == Some(END_OF_IMAGE) {
        return Ok(None);
    }
    // A download may reserve its whole file first. The zeros in the unwritten part are valid codes.
    if at < file.len() && file[at - 1..].iter().take(32).all(|byte| *byte == 0) {
        return Err(FileFault::EndsEarly);
    }
    Ok(Some(MissingEnd { at, mark: END_MARK }))
}

/// Skips stray bytes as decoders do.
fn next_segment<'a>(file: &mut Reader<'a>) -> Result<Segment<'a>, FileFault> {
    file.take(bytes_before_marker(file.0).ok_or(FileFault::EndsEarly)? + 1)?;
    let marker = file.byte()?;
    let length = match marker {
        START_OF_IMAGE | END_OF_IMAGE => 0,
        _ => file.number(2)?.checked_sub(2).ok_or(FileFault::Malformed)?,
    };
    Ok(Segment { marker, body: file.take(length)?, data: &[] })
}

/// `ff 01` and the restarts `ff d0` to `ff d7` begin no segment. `ff ff` is padding.
fn bytes_before_marker(bytes: &[u8]) -> Option<usize> {
    bytes.windows(2).position(|pair| pair[0] == 0xff && !matches!(pair[1], 0 | 1 | 0xd0..=0xd7 | 0xff))
}

/// Returns the distance to the next marker if only padding and restarts stand there, as many cameras write them.
fn padding_bytes(bytes: &[u8]) -> usize {
    let padding = bytes.iter().take_while(|byte| matches!(byte, 0 | 0xd0..=0xd7 | 0xff)).count();
    bytes.get(..=padding).and_then(bytes_before_marker).unwrap_or(0)
}

/// Returns the tables of annex K.3, which webcams use but leave out. The encoder writes them into each file.
fn standard_tables() -> Result<Vec<u8>, FileFault> {
    let mut file = Vec::new();
    let encoded =
        image::codecs::jpeg::JpegEncoder::new(&mut file).encode(&[0; 3], 1, 1, image::ExtendedColorType::Rgb8);
    encoded.map_err(|_| FileFault::Malformed)?;
    let mut rest = Reader(&file);
    let tables = std::iter::from_fn(|| next_segment(&mut rest).ok()).filter(|it| it.marker == HUFFMAN_TABLES);
    Ok(tables.flat_map(|it| it.body).copied().collect())
}
