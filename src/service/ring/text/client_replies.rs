//! Typed replies, and how clients read them from text. [`reply`](super::reply) writes them.

use super::super::catalog::File;
use super::super::durability::Durability;
use super::super::name::percent_decode;
use super::errors::{ClientError, ErrorCode, RequestError};
use crate::base::error::texts::Cause;

/// The first line of `FILE LIST`.
pub const CSV_HEADER: &str = "name,start,size,version,parts,copies,mtime,root\n";

/// The empty columns after the name of a folder.
pub(super) const FOLDER_COLUMNS: &str = ",,,,,,,";

/// The reply to `FILE STAT`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs)] // the fields of the answer
pub struct FileStat {
    pub size: u64,
    pub root: String,
    pub version: u64,
    pub parts: u64,
    /// The fewest members that have stored any one part, whether they answer now or not.
    pub copies: u64,
    pub mtime_ms: u64,
    pub deleted: bool,
}

/// The reply to `FILE PUSH`. It has three lines, and the last one is `OK`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs)] // the fields of the answer
pub struct PushReceipt {
    pub size: u64,
    /// Number of parts.
    pub chunks: u64,
    pub root: String,
    pub version: u64,
    /// The fewest copies that any part has got. This may be less than the ring wants.
    pub copies: u64,
    pub durability: Durability,
}

/// One row of `FILE LIST`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs)] // the columns
pub struct FileRow {
    pub name: String,
    pub start: String,
    pub size: u64,
    pub version: u64,
    pub parts: u64,
    /// The fewest members that have stored any one part, whether they answer now or not.
    pub copies: u64,
    pub mtime_ms: u64,
    pub root: String,
}

/// The header that precedes the bytes of `FILE GET`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs)] // the fields of the answer
pub struct RangeHeader {
    pub length: u64,
    pub size: u64,
    pub version: u64,
}

/// A line of a page of `FILE LIST`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ListLine {
    /// The line that names the columns.
    Header,
    /// A file.
    Row(FileRow),
    /// The common start of some names. It ends with `/`.
    Folder(String),
    /// The end of the page. If more files follow, contains the name after which the next page starts.
    End(Option<Vec<u8>>),
}

/// The last line of a reply that has several lines.
pub const OK: &str = "OK";

/// Returns the line, unless it is an error reply.
///
/// # Errors
/// Fails if the line starts with `ERR `.
pub fn accepted(line: &str) -> Result<&str, ClientError> {
    let Some(text) = line.strip_prefix("ERR ") else { return Ok(line) };
    let (first, rest) = text.split_once(' ').unwrap_or((text, ""));
    let (code, text) = match ErrorCode::ALL.into_iter().find(|code| code.text() == first) {
        Some(code) => (Some(code), rest),
        None => (Cause::FileNotFound.is_in(text).then_some(ErrorCode::NotFound), text),
    };
    Err(RequestError { code, text: text.to_owned() }.into())
}

fn odd(line: &str) -> ClientError {
    ClientError::Unexpected(line.chars().take(100).collect())
}

/// Returns the values of a reply line whose first word is `start`. Each further word must begin with the key at its
/// position, which is removed.
fn fields<const N: usize>(line: &str, start: &str, keys: [&str; N]) -> Result<[String; N], ClientError> {
    let given = accepted(line)?.split_once(' ').filter(|(word, _)| *word == start);
    let given = given.ok_or_else(|| odd(line))?.1;
    let values: Option<Vec<String>> =
        given.split(' ').zip(keys).map(|(field, key)| field.strip_prefix(key).map(str::to_owned)).collect();
    values.and_then(|values| values.try_into().ok()).ok_or_else(|| odd(line))
}

fn number(text: &str, line: &str) -> Result<u64, ClientError> {
    text.parse().map_err(|_| odd(line))
}

impl FileStat {
    /// Describes `file`, whose parts have at least `copies` copies.
    pub(crate) fn of(file: &File, copies: u8) -> Self {
        FileStat {
            size: file.content.size,
            root: blake3::Hash::from(file.content.root).to_string(),
            version: file.content.version,
            parts: file.parts().count() as u64,
            copies: copies.into(),
            mtime_ms: file.content.mtime_ms,
            deleted: false,
        }
    }

    /// Parses the reply line.
    ///
    /// # Errors
    /// Fails if the line is an error reply or has an unexpected format.
    pub(crate) fn read(line: &str) -> Result<Self, ClientError> {
        let [size, root, version, parts, copies, mtime, state] =
            fields(line, OK, ["", "", "v", "parts=", "copies=", "mtime=", "state="])?;
        let of = |text: &str| number(text, line);
        Ok(FileStat {
            size: of(&size)?,
            root,
            version: of(&version)?,
            parts: of(&parts)?,
            copies: of(&copies)?,
            mtime_ms: of(&mtime)?,
            deleted: state == "deleted",
        })
    }
}

impl PushReceipt {
    /// Reads the lines of the reply.
    ///
    /// # Errors
    /// The node refused the push, or the lines are not a reply to a push.
    pub(crate) fn read(lines: &[String]) -> Result<Self, ClientError> {
        let first = accepted(lines.first().map_or("", String::as_str))?;
        let [_, stored, last] = lines else { return Err(odd(first)) };
        let [_size, _bytes, _split, _into, chunks] = fields(first, "FILE", ["", "bytes", "split", "into", ""])?;
        let [size, root, version, copies, level] = fields(stored, "STORED", ["", "", "v", "copies=", "durability="])?;
        let of = |text: &str| number(text, stored);
        let durability = level.parse().map_err(|_| odd(stored))?;
        if last != OK {
            return Err(odd(last));
        }
        Ok(PushReceipt {
            size: of(&size)?,
            chunks: of(&chunks)?,
            root,
            version: of(&version)?,
            copies: of(&copies)?,
            durability,
        })
    }
}

impl RangeHeader {
    /// Returns the header for `length` bytes of `file`.
    pub fn of(length: u64, file: &File) -> Self {
        RangeHeader { length, size: file.content.size, version: file.content.version }
    }

    /// Parses the header line.
    ///
    /// # Errors
    /// Fails if the line is an error reply or has an unexpected format.
    pub(crate) fn read(line: &str) -> Result<Self, ClientError> {
        let [length, _of, size, version] = fields(line, OK, ["", "of", "", "v"])?;
        let of = |text: &str| number(text, line);
        Ok(RangeHeader { length: of(&length)?, size: of(&size)?, version: of(&version)? })
    }
}

/// Reads the version of `OK v<version>`.
///
/// # Errors
/// Fails if the line is an error reply or has an unexpected format.
pub fn version(line: &str) -> Result<u64, ClientError> {
    let [version] = fields(line, OK, ["v"])?;
    number(&version, line)
}

impl ListLine {
    /// Parses a line of a page. A file name may look like the end marker, but in a row further columns follow it.
    ///
    /// # Errors
    /// Fails if the line is an error reply or has an unexpected format.
    pub(crate) fn read(line: &str) -> Result<Self, ClientError> {
        if line == CSV_HEADER.trim_end() {
            return Ok(ListLine::Header);
        }
        if let Some(row) = FileRow::read(line) {
            return Ok(ListLine::Row(row));
        }
        if let Some([name]) = line.strip_suffix(FOLDER_COLUMNS).and_then(columns).as_deref() {
            return Ok(ListLine::Folder(name.clone()));
        }
        match (accepted(line)?, line.strip_prefix("OK after=")) {
            ("OK", _) => Ok(ListLine::End(None)),
            (_, Some(after)) => {
                percent_decode(after.as_bytes()).map(|after| ListLine::End(Some(after))).ok_or_else(|| odd(line))
            }
            _ => Err(odd(line)),
        }
    }
}

impl FileRow {
    /// Splits the row into the name, and what `FILE STAT` would answer.
    #[cfg(feature = "cli")]
    pub(crate) fn into_stat(self) -> (String, FileStat) {
        let FileRow { name, size, version, parts, copies, mtime_ms, root, .. } = self;
        (name, FileStat { size, root, version, parts, copies, mtime_ms, deleted: false })
    }

    /// Parses a row. Additional columns at the end are ignored.
    pub(crate) fn read(line: &str) -> Option<Self> {
        let mut columns = columns(line)?.into_iter();
        let (name, start) = (columns.next()?, columns.next()?);
        let mut number = || columns.next()?.parse::<u64>().ok();
        let (size, version, parts, copies, mtime_ms) = (number()?, number()?, number()?, number()?, number()?);
        Some(FileRow { name, start, size, version, parts, copies, mtime_ms, root: columns.next()? })
    }
}

/// Splits a CSV line into columns (RFC 4180).
fn columns(line: &str) -> Option<Vec<String>> {
    let (mut columns, mut rest) = (Vec::new(), line);
    loop {
        let mut column = String::new();
        if let Some(mut inside) = rest.strip_prefix('"') {
            loop {
                let (text, behind) = inside.split_once('"')?;
                column.push_str(text);
                match behind.strip_prefix('"') {
                    Some(more) => {
                        column.push('"');
                        inside = more;
                    }
                    None => {
                        rest = behind;
                        break;
                    }
                }
            }
        } else {
            let end = rest.find(',').unwrap_or(rest.len());
            column.push_str(&rest[..end]);
            rest = &rest[end..];
        }
        columns.push(column);
        match rest.strip_prefix(',') {
            Some(more) => rest = more,
            None if rest.is_empty() => return Some(columns),
            None => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::old_data::manifest::tests::manifest;
    use super::super::reply::error_with_code;
    use super::*;

    #[test]
    fn what_nodes_write_is_read() {
        for name in ["a", "a,\"b\" ", " OK", "OK", "OK after=x", "ERR x", "\"", "ä,"] {
            let file = manifest(name, 3, 16 << 20, &[1, 2, 3, 4, 5]);
            let row = ListLine::Row(FileRow {
                name: file.name.to_string(),
                start: "7000".into(),
                size: 9,
                version: 3,
                parts: 3,
                copies: 2,
                mtime_ms: 7,
                root: "aa".into(),
            });
            assert_eq!(ListLine::read(row.to_string().trim_end_matches('\n')), Ok(row));
        }
        let file = manifest("a", 3, 16 << 20, &[1, 2, 3, 4, 5]);
        let file = crate::service::ring::old_data::first_ring::file(&file, Default::default());
        let stat = FileStat::of(&file, 2);
        assert_eq!(FileStat::read(stat.to_string().trim_end()), Ok(stat));
        let pushed = PushReceipt {
            size: 9,
            chunks: 3,
            root: "aa".into(),
            version: 3,
            copies: 2,
            durability: Durability::Strict,
        };
        let lines: Vec<String> = pushed.to_string().lines().map(str::to_owned).collect();
        assert_eq!(PushReceipt::read(&lines), Ok(pushed));
        assert!(PushReceipt::read(&lines[..2]).is_err(), "without its last line");
        let ranged = RangeHeader::of(5, &file);
        assert_eq!(RangeHeader::read(ranged.to_string().trim_end()), Ok(ranged));
        for line in [
            ListLine::Header,
            ListLine::Folder("ERR a,\"b/".into()),
            ListLine::End(None),
            ListLine::End(Some(b"a b".to_vec())),
            ListLine::End(Some(b"-".to_vec())),
        ] {
            assert_eq!(ListLine::read(line.to_string().trim_end()), Ok(line));
        }
        assert_eq!(version("OK v7"), Ok(7));
    }

    #[test]
    fn refusals_and_nonsense_are_told_apart() {
        let code = |line: &str| match FileStat::read(line) {
            Err(ClientError::Refused(refusal)) => refusal.code,
            other => panic!("{other:?}"),
        };
        assert_eq!(code("ERR file not found"), Some(ErrorCode::NotFound));
        assert_eq!(code("ERR node verb"), None);
        for known in ErrorCode::ALL {
            assert_eq!(code(error_with_code(known, "why").line().trim_end()), Some(known));
        }
        for odd in ["", "OK", "OK 1", "OK x y vz parts=1 copies=1 mtime=1 state=live", "PONG", "\"", "OK after=%z"] {
            assert!(matches!(FileStat::read(odd), Err(ClientError::Unexpected(_))), "{odd}");
            assert!(matches!(RangeHeader::read(odd), Err(ClientError::Unexpected(_))), "{odd}");
        }
    }
}
