//! HEIC and AVIF (ISO/IEC 23008-12): nested boxes. The box `meta` lists *items*, and names the primary one.

use super::reader::{FileFault, Reader};
use std::collections::BTreeSet;

/// Marks a hidden item, such as one tile of a larger image.
const HIDDEN: u8 = 1;
const METADATA_TYPES: [&[u8; 4]; 4] = [b"Exif", b"mime", b"uri ", b"rgan"];
/// The names of an alpha channel in HEIC and in AVIF.
const ALPHA_NAMES: [&[u8]; 2] = [b"urn:mpeg:hevc:2015:auxid:1", b"urn:mpeg:mpegB:cicp:systems:auxiliary:alpha"];
/// The most auxiliary images of the primary image that are read.
const AUXILIARIES_MAX: usize = 32;
/// The most boxes in one box, and the most references, that are read.
const ENTRIES_MAX: usize = 1 << 16;

/// A colour space by the numbers of ITU-T H.273.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ColourCodes {
    pub(super) primaries: u8,
    pub(super) transfer: u8,
}

pub(crate) struct Heif<'a> {
    file: FileBox<'a>,
    /// Without its version and flags. Empty if the file has no such box.
    meta: FileBox<'a>,
}

#[derive(Clone, Copy, Default)]
struct FileBox<'a> {
    name: [u8; 4],
    body: &'a [u8],
    /// The position of the body in the file.
    at: usize,
    is_cut: bool,
}

struct Item {
    id: usize,
    kind: [u8; 4],
    /// The position of the byte with [`HIDDEN`] in the file.
    flags_at: usize,
}

impl<'a> Heif<'a> {
    /// Returns `None` for a file that does not consist of boxes.
    pub(crate) fn read(file: &'a [u8]) -> Option<Self> {
        let file = (file.get(4..8)? == b"ftyp").then_some(FileBox { body: file, ..FileBox::default() })?;
        Some(Heif { file, meta: file.child(b"meta").skip(4) })
    }

    /// Returns the file with all other images hidden. Converters write each visible image, and do not say which of
    /// their results is the primary one.
    pub(crate) fn primary_alone(&self) -> Result<Vec<u8>, FileFault> {
        if self.file.child(b"meta").is_cut || self.file.child(b"mdat").is_cut {
            return Err(FileFault::EndsEarly);
        }
        let mut file = self.file.body.to_vec();
        self.other_images().for_each(|item| file[item.flags_at] |= HIDDEN);
        Ok(file)
    }

    pub(crate) fn is_animated(&self) -> bool {
        !self.file.child(b"moov").body.is_empty()
    }

    /// Tiles and the HDR version of the primary image do not count.
    pub(super) fn has_further_images(&self) -> bool {
        let inputs: BTreeSet<_> = self.references(b"dimg").into_iter().map(|(_, input)| input).collect();
        self.other_images().any(|item| &item.kind != b"tmap" && !inputs.contains(&item.id))
    }

    /// Returns the colour space of the primary image, or else of its first tile.
    pub(crate) fn colour_codes(&self) -> Option<ColourCodes> {
        let mut properties = self.primary_and_tile().into_iter().flat_map(|id| self.properties(id).unwrap_or_default());
        properties.find_map(|property| match (&property.name, property.body.strip_prefix(b"nclx")?) {
            (b"colr", &[0, primaries, 0, transfer, ..]) => Some(ColourCodes { primaries, transfer }),
            _ => None,
        })
    }

    /// Returns whether the primary image, or its first tile, has an alpha channel.
    pub(crate) fn has_alpha(&self) -> bool {
        let images = self.primary_and_tile();
        let auxiliaries = self.references(b"auxl").into_iter().filter(|(_, image)| images.contains(image));
        let mut properties =
            auxiliaries.take(AUXILIARIES_MAX).flat_map(|(id, _)| self.properties(id).unwrap_or_default());
        properties.any(|it| &it.name == b"auxC" && ALPHA_NAMES.iter().any(|name| it.skip(4).body.starts_with(name)))
    }

    pub(super) fn is_premultiplied(&self) -> bool {
        !self.references(b"prem").is_empty()
    }

    fn primary_and_tile(&self) -> Vec<usize> {
        let primary = self.primary();
        let tile = self.references(b"dimg").into_iter().find(|(image, _)| Some(*image) == primary);
        primary.into_iter().chain(tile.map(|(_, tile)| tile)).collect()
    }

    fn primary(&self) -> Option<usize> {
        let primary = self.meta.child(b"pitm");
        Reader(primary.skip(4).body).number(primary.id_bytes(1)).ok()
    }

    /// Returns the visible images beside the primary one, without thumbnails and alpha channels.
    fn other_images(&self) -> impl Iterator<Item = Item> {
        let (list, primary) = (self.meta.child(b"iinf"), self.primary());
        let attached: BTreeSet<_> =
            [b"thmb", b"auxl"].into_iter().flat_map(|kind| self.references(kind)).map(|(id, _)| id).collect();
        list.skip(4 + list.id_bytes(1)).children().filter_map(move |entry| {
            let mut fields = Reader(entry.body);
            let [2..=3, _, _, flags] = fields.array::<4>().ok()? else { return None };
            let id = fields.number(entry.id_bytes(3)).ok()?;
            let [_, _, kind @ ..] = fields.array::<6>().ok()?;
            let is_image = &entry.name == b"infe" && !METADATA_TYPES.contains(&&kind) && !attached.contains(&id);
            (is_image && flags & HIDDEN == 0 && id != primary?).then_some(Item { id, kind, flags_at: entry.at + 3 })
        })
    }

    /// Returns the references of one kind: from which item to which.
    fn references(&self, kind: &[u8; 4]) -> Vec<(usize, usize)> {
        let list = self.meta.child(b"iref");
        let pairs = list.skip(4).children().filter(|entry| &entry.name == kind).flat_map(|entry| {
            let (mut targets, from) =
                (Reader(entry.skip(list.id_bytes(1) + 2).body), Reader(entry.body).number(list.id_bytes(1)));
            std::iter::from_fn(move || from.ok().zip(targets.number(list.id_bytes(1)).ok()))
        });
        pairs.take(ENTRIES_MAX).collect()
    }

    fn properties(&self, item: usize) -> Result<Vec<FileBox<'a>>, FileFault> {
        let (all, lists) = (self.meta.child(b"iprp").child(b"ipco"), self.meta.child(b"iprp").child(b"ipma"));
        let mut rest = Reader(lists.body);
        let index_bytes = 1 + (rest.number(4)? & 1);
        for _ in 0..rest.number(4)? {
            let (id, count) = (rest.number(lists.id_bytes(1))?, rest.number(1)?);
            let mut indexes = Reader(rest.take(count * index_bytes)?);
            if id == item {
                // The highest bit of an index is a flag. The first property has the index 1.
                let property =
                    |index: usize| all.children().nth((index % (1 << (8 * index_bytes - 1))).checked_sub(1)?);
                return Ok(std::iter::from_fn(|| indexes.number(index_bytes).ok()).filter_map(property).collect());
            }
        }
        Ok(Vec::new())
    }
}

impl<'a> FileBox<'a> {
    fn children(self) -> impl Iterator<Item = FileBox<'a>> {
        let mut rest = Reader(self.body);
        let next = move || {
            let (size, name) = (rest.number(4).ok()?, rest.array().ok()?);
            let length = match size {
                0 => rest.0.len(),
                1 => rest.number(8).ok()?.checked_sub(16)?,
                _ => size.checked_sub(8)?,
            };
            let left = rest.0.len();
            let body = rest.take(length.min(left)).ok()?;
            Some(FileBox { name, body, at: self.at + self.body.len() - left, is_cut: length > left })
        };
        std::iter::from_fn(next).take(ENTRIES_MAX)
    }

    /// Returns the first box with this name, or an empty box.
    fn child(self, name: &[u8; 4]) -> Self {
        self.children().find(|child| &child.name == name).unwrap_or_default()
    }

    fn skip(self, bytes: usize) -> Self {
        FileBox { body: self.body.get(bytes..).unwrap_or_default(), at: self.at + bytes, ..self }
    }

    /// Ids and counts have 4 bytes from a certain version of a box on.
    fn id_bytes(self, wide_version: u8) -> usize {
        if self.body.first().is_some_and(|version| *version >= wide_version) { 4 } else { 2 }
    }
}
