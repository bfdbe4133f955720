//! The options of `docs import` for CSV and TSV.

use super::cell::Decimal;
use super::column::GivenType;
use clap::ValueEnum;

/// Options for CSV and TSV
#[derive(clap::Args, Clone, Default, PartialEq)]
#[command(next_help_heading = "Tables")]
pub(in crate::cli::docs::import) struct TableArgs {
    /// Types of columns: text, number, boolean, date, date-dmy, date-mdy or json
    #[arg(long, value_name = "COLUMN=TYPE", value_delimiter = ',', value_parser = typed)]
    types: Vec<(String, GivenType)>,
    /// Column whose text also becomes the _id; default: the column _id, else new ids
    #[arg(long, value_name = "COLUMN")]
    id: Option<String>,
    /// Texts that stand for no value, such as NA; an empty cell always does
    #[arg(long, value_name = "TEXTS", value_delimiter = ',')]
    missing: Vec<String>,
    /// Mark before the fraction of numbers
    #[arg(long)]
    decimal: Option<Decimal>,
    /// Character between cells, or 'tab'
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter)]
    delimiter: Option<u8>,
    /// Line with the names of the columns; earlier lines are skipped
    #[arg(long, value_name = "LINE", value_parser = clap::value_parser!(u64).range(1..))]
    header_line: Option<u64>,
    /// Names of the columns, for a table without a header; with --header-line, they replace the header
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    columns: Vec<String>,
    /// Take quotes as plain text
    #[arg(long)]
    no_quotes: bool,
}

/// The options of [`TableArgs`], joined with those of the whole import.
#[derive(Clone)]
pub(in crate::cli::docs::import) struct Options {
    pub(super) types: Vec<(String, GivenType)>,
    /// The type of the other columns; `None` decides by their cells.
    pub(super) other_type: Option<GivenType>,
    pub(super) id: Option<String>,
    pub(super) missing: Vec<String>,
    pub(super) decimal: Option<Decimal>,
    pub(super) delimiter: Option<u8>,
    pub(super) header_line: Option<u64>,
    pub(super) columns: Vec<String>,
    pub(super) has_quotes: bool,
}

impl TableArgs {
    pub(in crate::cli::docs::import) fn is_used(&self) -> bool {
        *self != TableArgs::default()
    }

    pub(in crate::cli::docs::import) fn options(&self, has_tabs: bool, is_all_text: bool) -> Options {
        let TableArgs { types, id, missing, decimal, delimiter, header_line, columns, no_quotes } = self.clone();
        let (delimiter, other_type) = (delimiter.or(has_tabs.then_some(b'\t')), is_all_text.then_some(GivenType::Text));
        Options { types, other_type, id, missing, decimal, delimiter, header_line, columns, has_quotes: !no_quotes }
    }
}

impl Options {
    /// Returns whether a cell has a value.
    pub(super) fn is_filled(&self, cell: &str) -> bool {
        !cell.trim().is_empty() && !self.missing.iter().any(|missing| missing == cell.trim())
    }
}

fn typed(text: &str) -> Result<(String, GivenType), &'static str> {
    let typed = text
        .rsplit_once('=')
        .and_then(|(name, kind)| Some((name.trim().into(), GivenType::from_str(kind, true).ok()?)));
    typed.ok_or("write COLUMN=TYPE, with text, number, boolean, date, date-dmy, date-mdy or json")
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | br"\t" => Ok(b'\t'),
        &[byte] if !b"\"\r\n".contains(&byte) => Ok(byte),
        _ => Err("write one character of ASCII, such as ';', or 'tab'"),
    }
}
