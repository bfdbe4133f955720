//! The formats of files that imports and exports share.

use std::path::Path;

/// The most columns that a spreadsheet shows.
pub(super) const COLUMNS_MAX: usize = 16_384;

/// The format of a file of documents.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Format {
    Json,
    Csv,
    Tsv,
}

impl Format {
    pub(super) fn of_ending(path: &Path) -> Option<Self> {
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "json" | "jsonl" | "ndjson" => Some(Format::Json),
            "csv" => Some(Format::Csv),
            "tsv" | "tab" => Some(Format::Tsv),
            _ => None,
        }
    }
}
