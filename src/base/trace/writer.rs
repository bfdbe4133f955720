//! Writes a trace, line by line.

use super::record::{TraceHeader, TraceRecord};
use serde::Serialize;
use std::io::{self, Write};

/// Writes one trace.
#[derive(Debug)]
pub struct Writer<W> {
    out: W,
    line: Vec<u8>,
    crc: u32,
    records: u64,
    bytes: u64,
}

/// The last line.
#[derive(Serialize)]
struct Footer {
    records: u64,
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
