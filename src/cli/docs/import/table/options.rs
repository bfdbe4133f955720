//! The options of `docs import` for CSV and TSV.

use super::cell::Decimal;
use super::column::GivenType;
use super::rows::SpecialChars;
use crate::cli::docs::lists::{self, List};
use crate::cli::docs::transfer::Format;
use clap::ValueEnum;

/// Options for CSV and TSV
#[derive(clap::Args, Clone, Default, PartialEq)]
#[command(next_help_heading = "Tables")]
pub(in crate::cli::docs::import) struct TableArgs {
    /// Types of columns: text, number, rounded, boolean, date, date-dmy, date-mdy or json
    #[arg(long, value_name = "COLUMN=TYPE", allow_hyphen_values = true, value_parser = typed)]
    types: Vec<List<(String, GivenType)>>,
    /// Texts that stand for no value, such as NA,-999; an empty cell always does
    #[arg(long, value_name = "TEXTS", allow_hyphen_values = true, value_parser = lists::texts)]
    missing: Vec<List>,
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
    #[arg(long, value_name = "NAMES", allow_hyphen_values = true, value_parser = lists::texts)]
    columns: Vec<List>,
    /// The first row is data; the columns are column1, column2 and so on
    #[arg(long, conflicts_with = "header_line")]
    no_header: bool,
    /// Character around a cell; default: "
    #[arg(long, value_name = "CHARACTER", value_parser = sign, conflicts_with = "no_quotes")]
    quote: Option<u8>,
    /// Character that makes the next quote, delimiter or line break plain text, such as a backslash
    #[arg(long, value_name = "CHARACTER", value_parser = sign)]
    escape: Option<u8>,
    /// Skip the lines that start with this character, such as '#'
    #[arg(long, value_name = "CHARACTER", value_parser = sign)]
    comment: Option<u8>,
    /// Take quotes as plain text
    #[arg(long)]
    no_quotes: bool,
}

/// The options of [`TableArgs`], joined with those of the whole import.
#[derive(Clone)]
pub(in crate::cli::docs::import) struct Options {
    pub(super) types: Vec<(String, GivenType)>,
    /// Whether texts stay exactly as they are, and columns without a given type are text.
    pub(super) is_verbatim: bool,
    pub(super) id: Option<String>,
    pub(super) missing: Vec<String>,
    pub(super) decimal: Option<Decimal>,
    pub(super) delimiter: Option<u8>,
    pub(super) header_line: Option<u64>,
    pub(super) columns: Vec<String>,
    pub(super) lacks_header: bool,
    /// Whether the file's ending says TSV.
    pub(super) is_named_tsv: bool,
    pub(super) special: SpecialChars,
}

impl TableArgs {
    pub(in crate::cli::docs::import) fn is_used(&self) -> bool {
        *self != TableArgs::default()
    }

    /// `given` is the format of `--format`, `named` that of the file's ending, and `id` the column of `--id`.
    pub(in crate::cli::docs::import) fn options(
        &self,
        given: Option<Format>,
        named: Option<Format>,
        is_verbatim: bool,
        id: Option<String>,
    ) -> Options {
        let quote = (!self.no_quotes).then_some(self.quote.unwrap_or(b'"'));
        Options {
            types: lists::joined(&self.types),
            is_verbatim,
            id,
            missing: lists::joined(&self.missing).iter().map(|text| text.trim().into()).collect(),
            decimal: self.decimal,
            delimiter: self.delimiter.or((given == Some(Format::Tsv)).then_some(b'\t')),
            header_line: self.header_line,
            columns: lists::joined(&self.columns),
            lacks_header: self.no_header,
            is_named_tsv: given.or(named) == Some(Format::Tsv),
            // A doubled quote always stands for one quote, so an escape that equals the quote is not needed.
            special: SpecialChars { quote, escape: self.escape.filter(|it| Some(*it) != quote), comment: self.comment },
        }
    }
}

impl Options {
    /// Returns whether a cell has a value.
    pub(super) fn is_filled(&self, cell: &str) -> bool {
        !cell.trim().is_empty() && !self.missing.iter().any(|missing| missing == cell.trim())
    }

    /// Returns whether a filled cell has the number of a text for no value, as `-999.0` has that of `-999`.
    pub(super) fn is_like_missing(&self, cell: &str) -> bool {
        let number = |text: &str| text.trim().replace(',', ".").parse::<f64>().ok();
        self.missing.iter().filter_map(|it| number(it)).any(|it| number(cell) == Some(it)) && self.is_filled(cell)
    }
}

/// Only a comma after a type ends an item, so a name may have commas.
fn typed(text: &str) -> Result<List<(String, GivenType)>, &'static str> {
    let (mut types, mut item) = (Vec::new(), String::new());
    for part in lists::texts(text)? {
        item += &part;
        match item.rsplit_once('=').map(|(name, kind)| (name.trim().into(), GivenType::from_str(kind.trim(), true))) {
            Some((name, Ok(kind))) => {
                types.push((name, kind));
                item.clear();
            }
            _ => item.push(','),
        }
    }
    let advice = "write COLUMN=TYPE, with text, number, rounded, boolean, date, date-dmy, date-mdy or json";
    if item.is_empty() { Ok(types.into()) } else { Err(advice) }
}

fn sign(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        &[byte] if byte.is_ascii_graphic() => Ok(byte),
        _ => Err("write one visible character of ASCII"),
    }
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | br"\t" => Ok(b'\t'),
        &[byte] if !b"\"\r\n".contains(&byte) => Ok(byte),
        _ => Err("write one character of ASCII, such as ';', or 'tab'"),
    }
}
