//! Writes and reads trace files, line by line. A file is untrusted input, so the reader validates every line.

use super::record::{FORMAT, TraceHeader, TraceRecord};
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, Read, Write};

/// Maximum line length, in bytes. The reader holds only one line in memory.
pub const LINE_BYTES_MAX: usize = 64 << 10;
/// Maximum number of records that [`Trace::load`] reads into memory (about 400 MB).
pub const RECORDS_MAX: usize = 2_000_000;
/// Bytes of `,"crc":"01234567"}`.
const CHECKSUM_BYTES: usize = 18;

/// Why a trace cannot be read. All records before the reported line are valid.
#[derive(Debug, thiserror::Error)]
pub enum TraceError {
    /// The file cannot be read.
    #[error("line {line}: {error}")]
    Io {
        /// Counted from 1.
        line: u64,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// The first line is not a trace header.
    #[error("line 1: not a nodewright trace ({0})")]
    Foreign(String),
    /// The trace has a newer format version.
    #[error("line 1: the trace has format {0}, and this program reads up to {FORMAT}: use a newer nodewright")]
    Newer(u64),
    /// A line is corrupt.
    #[error("line {line}: damaged: {what}")]
    Damaged {
        /// Counted from 1.
        line: u64,
        /// Description of the damage.
        what: String,
    },
    /// The trace has more than [`RECORDS_MAX`] records.
    #[error("line {line}: more than {RECORDS_MAX} records: record a shorter run")]
    TooMany {
        /// Counted from 1.
        line: u64,
    },
}

/// How a trace ends.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum TraceEnd {
    /// With a footer: the recording ended normally.
    Finished,
    /// After a complete record: the writer was killed or is still writing.
    Open,
    /// In the middle of a line: the writer was killed.
    Torn,
}

/// Reads records sequentially and holds only the current line in memory.
#[derive(Debug)]
pub struct TraceReader<R> {
    input: R,
    header: TraceHeader,
    crc: u32,
    lines: u64,
    records: u64,
    line: Vec<u8>,
    tail: Option<TraceEnd>,
}

/// The last line.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Footer {
    records: u64,
}

impl<R: BufRead> TraceReader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// See [`TraceError`].
    pub fn open(input: R) -> Result<Self, TraceError> {
        let header = TraceHeader::new(super::TimeBase::Virtual, 0, "");
        let mut reader = TraceReader { input, header, crc: 0, lines: 0, records: 0, line: Vec::new(), tail: None };
        reader.fill()?;
        let foreign = |why: &str| TraceError::Foreign(why.to_owned());
        let first: serde_json::Value = serde_json::from_slice(&reader.line).map_err(|_| foreign("no JSON object"))?;
        match first.get("nodewright_trace").map(serde_json::Value::as_u64) {
            Some(Some(format)) if format > u64::from(FORMAT) => return Err(TraceError::Newer(format)),
            Some(Some(_)) => {}
            _ => return Err(foreign("it does not say which format it has")),
        }
        if reader.tail.is_some() {
            return Err(reader.damaged("the header is cut off"));
        }
        reader.strip_checksum()?;
        reader.header = reader.parse()?;
        Ok(reader)
    }

    /// The first line.
    #[cfg(feature = "lab")]
    pub fn header(&self) -> &TraceHeader {
        &self.header
    }

    /// How the trace ends, once all records were read.
    #[cfg(feature = "lab")]
    pub fn tail(&self) -> Option<TraceEnd> {
        self.tail
    }

    /// The next record; `None` at the end.
    ///
    /// # Errors
    /// See [`TraceError`].
    pub fn read(&mut self) -> Result<Option<TraceRecord>, TraceError> {
        if self.tail.is_some() {
            return Ok(None);
        }
        self.fill()?;
        if self.tail.is_some() {
            return Ok(None);
        }
        self.strip_checksum()?;
        if self.line.starts_with(b"{\"records\":") {
            let Footer { records } = self.parse()?;
            if records != self.records {
                return Err(self.damaged(&format!("it says that there are {records} records, not {}", self.records)));
            }
            self.tail = Some(TraceEnd::Finished);
            self.fill()?;
            return if self.line.is_empty() { Ok(None) } else { Err(self.damaged("something follows the last line")) };
        }
        self.records += 1;
        self.parse().map(Some)
    }

    /// Reads the next line. At the end of the file, sets `tail`.
    fn fill(&mut self) -> Result<(), TraceError> {
        self.line.clear();
        self.lines += 1;
        let line = self.lines;
        let mut input = (&mut self.input).take(LINE_BYTES_MAX as u64 + 1);
        input.read_until(b'\n', &mut self.line).map_err(|error| TraceError::Io { line, error })?;
        if self.line.pop_if(|last| *last == b'\n').is_some() {
            return Ok(());
        }
        if self.line.len() > LINE_BYTES_MAX {
            return Err(self.damaged("it is longer than any line of a trace"));
        }
        let end = if self.line.is_empty() { TraceEnd::Open } else { TraceEnd::Torn };
        self.tail.get_or_insert(end);
        Ok(())
    }

    /// Verifies the line's checksum and removes it.
    fn strip_checksum(&mut self) -> Result<(), TraceError> {
        let at = self.line.len().checked_sub(CHECKSUM_BYTES).filter(|at| self.line[*at..].starts_with(b",\"crc\":\""));
        let Some(at) = at else { return Err(self.damaged("it has no checksum at its end")) };
        let (body, checksum) = self.line.split_at(at);
        self.crc = crc32c::crc32c_append(self.crc, body);
        if checksum != format!(",\"crc\":\"{:08x}\"}}", self.crc).as_bytes() {
            return Err(self.damaged("its checksum does not match: it was changed, or a line before it is missing"));
        }
        self.line.truncate(at);
        self.line.push(b'}');
        Ok(())
    }

    fn parse<T: for<'de> Deserialize<'de>>(&self) -> Result<T, TraceError> {
        serde_json::from_slice(&self.line).map_err(|error| self.damaged(&error.to_string()))
    }

    fn damaged(&self, what: &str) -> TraceError {
        TraceError::Damaged { line: self.lines, what: what.to_owned() }
    }
}

/// A whole trace in memory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Trace {
    /// Its first line.
    pub header: TraceHeader,
    /// Its records, in the order of the file.
    pub records: Vec<TraceRecord>,
    /// Whether the recording ended normally.
    pub tail: TraceEnd,
}

impl Trace {
    /// Reads a trace to its end.
    ///
    /// # Errors
    /// See [`TraceError`].
    pub fn load(input: impl BufRead) -> Result<Self, TraceError> {
        let mut reader = TraceReader::open(input)?;
        let mut records = Vec::new();
        while let Some(record) = reader.read()? {
            if records.len() == RECORDS_MAX {
                return Err(TraceError::TooMany { line: reader.lines });
            }
            records.push(record);
        }
        let tail = reader.tail.unwrap_or(TraceEnd::Open);
        Ok(Trace { header: reader.header, records, tail })
    }

    /// Writes the trace to `out`. Always writes a footer, even if the recording did not end normally.
    ///
    /// # Errors
    /// Writing to `out` fails.
    pub fn save<W: io::Write>(&self, out: W) -> io::Result<W> {
        let mut writer = Writer::begin(out, &self.header)?;
        for record in &self.records {
            writer.push(record)?;
        }
        writer.finish()
    }
}

/// Writes one trace.
#[derive(Debug)]
pub struct Writer<W> {
    out: W,
    line: Vec<u8>,
    crc: u32,
    records: u64,
    bytes: u64,
}

impl<W: Write> Writer<W> {
    /// Writes the header.
    ///
    /// # Errors
    /// Writing to `out` fails.
    pub fn begin(out: W, header: &TraceHeader) -> io::Result<Self> {
        let mut writer = Writer { out, line: Vec::new(), crc: 0, records: 0, bytes: 0 };
        writer.line(header)?;
        Ok(writer)
    }

    /// Writes a record.
    ///
    /// # Errors
    /// Writing to `out` fails. The file may then end with a partial line.
    pub fn push(&mut self, record: &TraceRecord) -> io::Result<()> {
        self.line(record)?;
        self.records += 1;
        Ok(())
    }

    /// Bytes written so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Flushes the output.
    ///
    /// # Errors
    /// Flushing `out` fails.
    pub fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }

    /// Writes the footer, which marks a normal end of the recording.
    ///
    /// # Errors
    /// Writing to `out` fails.
    pub fn finish(mut self) -> io::Result<W> {
        let records = self.records;
        self.line(&Footer { records })?;
        self.out.flush()?;
        Ok(self.out)
    }

    fn line(&mut self, value: &impl Serialize) -> io::Result<()> {
        self.line.clear();
        serde_json::to_writer(&mut self.line, value)?;
        self.line.pop(); // the closing brace comes after the checksum
        self.crc = crc32c::crc32c_append(self.crc, &self.line);
        writeln!(self.line, ",\"crc\":\"{:08x}\"}}", self.crc)?;
        self.bytes += self.line.len() as u64;
        self.out.write_all(&self.line)
    }
}

#[cfg(test)]
mod tests;
