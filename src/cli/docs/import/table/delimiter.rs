//! Finds the delimiter of a table. Of two that fit equally well, one wins only for a reason.

use super::cell::is_value;
use super::rows::Dialect;
use super::sample::{first_rows, fit, is_prose};
use crate::base::words::list;
use crate::service::documents::query::ID;

const DELIMITERS: [u8; 4] = *b"|,;\t";

/// How one delimiter splits the first rows.
#[derive(Clone)]
struct Split {
    delimiter: u8,
    rows: usize,
    /// Number of rows with the usual width, and the cells of the first of them.
    fitting: usize,
    first: Vec<String>,
    has_stray_quote: bool,
}

impl Split {
    fn new(sample: &str, dialect: Dialect) -> Option<Self> {
        let (all, has_stray_quote) = first_rows(sample, dialect);
        let (rows, (fitting, width)) = (all.len(), fit(&all)?);
        let first = all.into_iter().find(|row| row.cells.len() == width)?.cells;
        Some(Split { delimiter: dialect.delimiter, rows, fitting, first, has_stray_quote })
    }

    /// Returns whether the delimiter of `other` looks like a part of this split's cells.
    fn explains(&self, other: &Split) -> bool {
        let is_inside = !self.first.iter().any(|cell| cell.ends_with(char::from(other.delimiter)));
        match (self.delimiter, other.delimiter) {
            (b'\t', _) => is_inside,
            (_, b',') => is_inside && self.first.iter().all(|cell| is_prose(cell) || is_value(cell.trim())),
            (_, b'\t') => self.first.iter().all(|cell| !cell.trim().contains('\t')),
            _ => false,
        }
    }
}

/// Returns the delimiter, and adds a doubt to `notes`. The delimiter of `dialect` has no effect.
pub(super) fn find(sample: &str, dialect: Dialect, is_named_tsv: bool, notes: &mut Vec<String>) -> Result<u8, String> {
    let free = DELIMITERS.into_iter().filter(|delimiter| dialect.signs.all().all(|sign| sign != *delimiter));
    let mut splits = Vec::from_iter(free.filter_map(|delimiter| Split::new(sample, Dialect { delimiter, ..dialect })));
    if is_named_tsv {
        // Only a file without tabs that is plainly CSV has the wrong ending.
        splits.retain(|it| {
            !sample.contains('\t') && it.fitting == it.rows && !(it.delimiter == b',' && is_prose(sample))
        });
    }
    let mut keep_best = |beats: fn(&Split, &Split) -> bool| {
        splits = splits
            .iter()
            .filter(|it| {
                !splits.iter().any(|other| other.delimiter != it.delimiter && beats(other, it) && !beats(it, other))
            })
            .cloned()
            .collect();
        Vec::from_iter(splits.iter().map(|it| shown(it.delimiter)))
    };
    keep_best(|a, _| a.first[0] == ID);
    keep_best(|a, b| a.fitting == a.rows && (!a.has_stray_quote || b.has_stray_quote));
    // The other delimiter takes the lines of a quoted cell for rows.
    keep_best(|a, b| !a.has_stray_quote && b.has_stray_quote && a.rows < b.rows);
    keep_best(|a, b| a.fitting > b.fitting);
    let rivals = keep_best(|a, _| !a.has_stray_quote);
    keep_best(Split::explains);
    keep_best(|a, b| a.first.len() + 1 >= 2 * b.first.len());
    let doubt = format!("the rows can be split at {}", list(&rivals, "or"));
    match &splits[..] {
        [] if rivals.is_empty() => Ok(if is_named_tsv { b'\t' } else { b',' }),
        [Split { delimiter, .. }] => {
            let doubt =
                if is_named_tsv { Some("this TSV file has no tabs") } else { (rivals.len() > 1).then_some(&*doubt) };
            notes.extend(doubt.map(|why| format!("{why}: {} is taken; --delimiter names another", shown(*delimiter))));
            Ok(*delimiter)
        }
        _ => Err(format!("{doubt}: choose one with --delimiter")),
    }
}

fn shown(delimiter: u8) -> String {
    if delimiter == b'\t' { "tab".into() } else { format!("'{}'", char::from(delimiter)) }
}
