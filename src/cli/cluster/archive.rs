//! The file of `cluster backup`.
//!
//! ```text
//!   NWCLUSTER1\n   [length 4][crc32c 4][tag 1][content] ...
//!
//!   H  the head, in JSON          S  the next bytes of a snapshot file of the log
//!   F  a file's name, size, BLAKE3 hash and labels, in JSON          D  the next bytes of that file
//!   E  the end with the totals, in JSON
//! ```
//!
//! The order is `H S* (F D*)* E`. Numbers are little-endian. Length and checksum cover the tag and the content.
//! Files are names and bytes, so a backup does not depend on how a ring stores them.

use crate::cli::terminal::styled_bar;
use crate::protocol::replicated_log::ImageHead;
use crate::service::ring::catalog::Labels;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Seek, SeekFrom, Write};

const MAGIC: &[u8; 11] = b"NWCLUSTER1\n";
/// The longest record.
const RECORD_BYTES_MAX: usize = 8 << 20;

/// The first record.
#[derive(Serialize, Deserialize)]
pub(super) struct Head {
    /// When the backup began, in milliseconds since 1970.
    pub(super) made_ms: u64,
    pub(super) image: ImageHead,
}

/// Precedes the bytes of a file.
#[derive(Serialize, Deserialize)]
pub(super) struct FileHead {
    pub(super) name: String,
    pub(super) size: u64,
    /// The BLAKE3 hash, as `b3sum` prints it.
    pub(super) root: String,
    /// The number of copies that the ring was to keep.
    pub(super) copies: u64,
    #[serde(default)]
    pub(super) labels: Labels,
}

/// The last record.
#[derive(Serialize, Deserialize, Default, Clone, PartialEq, Debug)]
pub(super) struct Totals {
    pub(super) state_bytes: u64,
    pub(super) files: u64,
    pub(super) file_bytes: u64,
    /// The number of files that could not be read, and are not in the backup.
    pub(super) files_missing: u64,
    /// The number of files that the backup holds in a newer version than its snapshot lists.
    #[serde(default)]
    pub(super) files_newer: u64,
}

/// Writes a backup.
pub(super) struct Writer {
    out: BufWriter<File>,
    position: u64,
}

impl Writer {
    pub(super) fn begin(file: File, head: &Head) -> io::Result<Self> {
        let mut writer = Writer { out: BufWriter::new(file), position: MAGIC.len() as u64 };
        writer.out.write_all(MAGIC)?;
        writer.record(b'H', &serde_json::to_vec(head)?)?;
        Ok(writer)
    }

    fn record(&mut self, tag: u8, content: &[u8]) -> io::Result<()> {
        let sum = crc32c::crc32c_append(crc32c::crc32c(&[tag]), content);
        self.out.write_all(&[(content.len() as u32 + 1).to_le_bytes(), sum.to_le_bytes()].concat())?;
        self.out.write_all(&[tag])?;
        self.position += 9 + content.len() as u64;
        self.out.write_all(content)
    }

    pub(super) fn state(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.record(b'S', bytes)
    }

    /// Begins a file. Returns the position for [`Self::drop_from`].
    pub(super) fn file(&mut self, head: &FileHead) -> io::Result<u64> {
        let position = self.position;
        self.record(b'F', &serde_json::to_vec(head)?).map(|()| position)
    }

    pub(super) fn data(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.record(b'D', bytes)
    }

    /// Truncates the backup at `position`, to remove a file that could not be read to its end.
    pub(super) fn drop_from(&mut self, position: u64) -> io::Result<()> {
        self.position = self.out.seek(SeekFrom::Start(position))?;
        self.out.get_ref().set_len(position)
    }

    pub(super) fn finish(mut self, totals: &Totals) -> io::Result<()> {
        self.record(b'E', &serde_json::to_vec(totals)?)?;
        self.out.into_inner()?.sync_all()
    }
}

/// Reads a backup from front to back, and checks each record.
pub(super) struct Reader {
    input: BufReader<File>,
    position: u64,
    /// The present record with its tag, and how much of it is used up.
    record: Vec<u8>,
    used: usize,
}

/// The bytes of the state, or of one file.
pub(super) struct Content<'a>(&'a mut Reader, u8);

fn damaged(why: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why.into())
}

impl Reader {
    /// Starts at the beginning of `file`.
    pub(super) fn open(file: &File) -> io::Result<(Self, Head)> {
        let (mut input, mut magic) = (BufReader::new(file.try_clone()?), Vec::new());
        input.rewind()?;
        (&mut input).take(MAGIC.len() as u64).read_to_end(&mut magic)?;
        match &magic[..] {
            magic if magic == MAGIC => {}
            magic if magic.starts_with(b"NWCLUSTER") => {
                return Err(damaged("a newer version wrote it: use that version"));
            }
            _ => return Err(damaged("it is no file of `cluster backup`; `docs restore` reads those of `docs backup`")),
        }
        let mut reader = Reader { input, position: MAGIC.len() as u64, record: Vec::new(), used: 0 };
        reader.advance()?;
        let head = reader.parse(b'H')?;
        reader.advance()?;
        Ok((reader, head))
    }

    /// Returns the number of bytes that were read.
    pub(super) fn position(&self) -> u64 {
        self.position
    }

    fn advance(&mut self) -> io::Result<()> {
        let at = self.position;
        let cut = |error: io::Error| match error.kind() {
            ErrorKind::UnexpectedEof => damaged(format!("it ends too early, after byte {at}: copy it again")),
            _ => error,
        };
        let mut head = [0; 8];
        self.input.read_exact(&mut head).map_err(cut)?;
        let head = u64::from_le_bytes(head);
        let (length, sum) = (head as u32 as usize, (head >> 32) as u32);
        let is_sound = (1..=RECORD_BYTES_MAX).contains(&length);
        self.record.resize(if is_sound { length } else { 0 }, 0);
        self.input.read_exact(&mut self.record).map_err(cut)?;
        if !is_sound || crc32c::crc32c(&self.record) != sum {
            return Err(damaged(format!("it is damaged after byte {at}: use another copy")));
        }
        (self.position, self.used) = (at + 8 + length as u64, 1);
        Ok(())
    }

    fn parse<T: DeserializeOwned>(&self, tag: u8) -> io::Result<T> {
        let value = self.record.strip_prefix(&[tag]).and_then(|json| serde_json::from_slice(json).ok());
        value.ok_or_else(|| damaged(format!("it is damaged before byte {}: use another copy", self.position)))
    }

    /// Returns the bytes of the state. Call this first.
    pub(super) fn state(&mut self) -> Content<'_> {
        Content(self, b'S')
    }

    /// Returns the next file, after all earlier bytes were read.
    pub(super) fn next_file(&mut self) -> io::Result<Option<(FileHead, Content<'_>)>> {
        // A caller that has read exactly the file's size has not yet advanced past its last record.
        while self.record[0] == b'D' && self.used == self.record.len() {
            self.advance()?;
        }
        if self.record[0] == b'E' {
            return Ok(None);
        }
        let head = self.parse(b'F')?;
        self.advance()?;
        Ok(Some((head, Content(self, b'D'))))
    }
}

impl Read for Content<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Content(reader, tag) = self;
        while reader.record[0] == *tag && reader.used == reader.record.len() {
            reader.advance()?;
        }
        let count = if reader.record[0] == *tag { (&reader.record[reader.used..]).read(buffer)? } else { 0 };
        reader.used += count;
        Ok(count)
    }
}

/// The summary of a backup that was read and checked completely.
pub(super) struct Verified {
    pub(super) head: Head,
    pub(super) totals: Totals,
    /// The highest number of copies of a file.
    pub(super) copies: u64,
}

/// Reads a whole backup, and compares all checksums, hashes and totals. `progress` gets the position.
pub(super) fn verify(file: &File, progress: impl Fn(u64)) -> io::Result<Verified> {
    let (mut reader, head) = Reader::open(file)?;
    let (mut found, mut copies) = (Totals::default(), 0);
    found.state_bytes = io::copy(&mut reader.state(), &mut io::sink())?;
    while let Some((file, mut content)) = reader.next_file()? {
        let mut hash = blake3::Hasher::new();
        if io::copy(&mut content, &mut hash)? != file.size || hash.finalize().to_hex().as_str() != file.root {
            return Err(damaged(format!("the file {:?} in it does not have its hash", file.name)));
        }
        (found.files, found.file_bytes, copies) =
            (found.files + 1, found.file_bytes + file.size, copies.max(file.copies));
        progress(reader.position());
    }
    let totals: Totals = reader.parse(b'E')?;
    if totals != (Totals { files_missing: totals.files_missing, files_newer: totals.files_newer, ..found })
        || reader.input.read(&mut [0])? > 0
    {
        return Err(damaged("its content does not add up to its totals: use another copy"));
    }
    Ok(Verified { head, totals, copies })
}

/// Returns a bar for `total` bytes. It shows only on a terminal, and never with `json`.
pub(super) fn progress_bar(what: &'static str, total: u64, json: bool) -> indicatif::ProgressBar {
    let bar = styled_bar(Some(total), "{prefix} {wide_bar} {bytes}/{total_bytes} ({eta})", json);
    bar.with_prefix(what).with_finish(indicatif::ProgressFinish::AndClear)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn write(path: &Path) {
        let image = ImageHead { index: 7, level: 2, limits: Default::default() };
        let mut writer = Writer::begin(File::create(path).expect("a file"), &Head { made_ms: 1, image }).expect("room");
        writer.state(b"state").expect("room");
        for (name, content) in [("empty", &b""[..]), ("dropped", b"x"), ("notes", b"hello")] {
            let (size, root) = (content.len() as u64, blake3::hash(content).to_hex().to_string());
            let position = writer
                .file(&FileHead { name: name.into(), size, root, copies: 2, labels: Labels::default() })
                .expect("room");
            content.chunks(3).for_each(|part| writer.data(part).expect("room"));
            if name == "dropped" {
                writer.drop_from(position).expect("a file");
            }
        }
        writer
            .finish(&Totals { state_bytes: 5, files: 2, file_bytes: 5, files_missing: 1, files_newer: 0 })
            .expect("room");
    }

    #[test]
    fn every_cut_and_every_flipped_bit_is_found() {
        let path = std::env::temp_dir().join(format!("nodewright-archive-{}", std::process::id()));
        write(&path);
        let whole = std::fs::read(&path).expect("a file");
        assert_eq!(
            verify(&File::open(&path).expect("a file"), drop).map(|it| (it.totals.files, it.copies)).ok(),
            Some((2, 2))
        );
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 1 << (at % 8);
            for bytes in [&flipped[..], &whole[..at]] {
                std::fs::write(&path, bytes).expect("room");
                assert_eq!(
                    verify(&File::open(&path).expect("a file"), drop).err().map(|error| error.kind()),
                    Some(ErrorKind::InvalidData),
                    "{at}"
                );
            }
        }
        std::fs::remove_file(path).expect("a file");
    }
}
