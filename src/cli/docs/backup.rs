//! Copies a whole store into one file while the store runs.
//!
//! ```text
//!   {"backup":2,"cluster":"5f0c2a9e71d4b386"}
//!   {"c":"people","d":{..}}                        documents, read one collection after the other
//!   {"c":"people","put":{..}}  {"c":"people","deleted":"ada"}  {"dropped":"people"}
//!                                                  all changes since the backup began
//!   {"collection":{"name","options","indexes","documents"}}     for each collection
//!   {"end":{"documents":3,"changes":0,"index":41,"crc32c":7}}
//! ```
//!
//! The collections are read at different log indexes. Replaying all changes since the start of the backup makes the
//! copy consistent: repeating a change that a document already contains has no effect. The changes end at the index
//! at which the collections were listed, so the file shows exactly the state at that index.

use super::read::has_duplicates;
use super::target::{StoreArgs, StoreTarget, collection_path};
use super::transfer::{HeldLines, LineOutput, document_text, progress};
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::service::documents::http::client::{HttpClientRequest, HttpResponse};
use serde_json::{Value, json};
use std::path::PathBuf;

/// Version of the file format.
pub(super) const VERSION: u64 = 2;
/// Maximum number of documents per request.
const PAGE: u32 = 1000;

/// Back up a whole store to a file while the store runs
#[derive(clap::Args)]
#[command(after_help = "\
The file contains the state at one log index. Writes continue during the backup.

Example:
  nodewright docs backup monday.backup --at 127.0.0.1:8080")]
pub(super) struct BackupArgs {
    /// Output file, or '-' for standard output; a file appears only when the backup is complete
    file: PathBuf,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn backup(args: &BackupArgs, terminal: &Terminal) -> Result<(), CliError> {
    let mut target = args.at.open_to_read(terminal)?;
    let (start, names) = listed(&mut target)?;
    let cluster = target.cluster_id()?;
    let out = LineOutput::create(&args.file)?;
    let changes = BackupChanges { lines: out.hold()?, through: start, count: 0 };
    // The nodes keep only recent changes, so a slow reader of a pipe could delay the backup until the changes that it
    // needs are gone. So buffer the output for a pipe in a temporary file.
    let waiting = out.is_stream().then(|| out.hold()).transpose()?;
    let mut backup = Backup { target: &mut target, out, waiting, checksum: 0, changes };
    let bar = progress(None, "backup", args.at.json);
    backup.line(&json!({ "backup": VERSION, "cluster": cluster }).to_string())?;
    for collection in names {
        backup.collection(collection["name"].as_str().unwrap_or_default(), |documents| bar.inc(documents))?;
    }
    let (index, collections) = listed(backup.target)?;
    let end = backup.finish(index, &collections)?;
    bar.finish_and_clear();
    if args.at.json {
        terminal.json(&end);
    } else {
        terminal.line(&format!("{} documents, the state at index {index}", end["documents"]));
    }
    Ok(())
}

/// Returns the newest log index and the collections at that index, with their options and index definitions.
fn listed(target: &mut StoreTarget<'_>) -> Result<(u64, Vec<Value>), CliError> {
    let stats = target.client.collections();
    let stats = target.or_fail(stats)?;
    let described = |it: &Value| {
        // An index that failed or was refused has no effect. A restore would only report it again.
        let works = |index: &&Value| {
            has_duplicates(index) || ["Failed", "Refused"].iter().all(|state| index["state"].get(state).is_none())
        };
        let indexes = it["indexes"].as_array().into_iter().flatten().filter(works);
        let indexes: Vec<&Value> = indexes.map(|index| &index["spec"]).collect();
        json!({ "name": it["name"], "options": it["options"], "indexes": indexes, "documents": it["documents"] })
    };
    let collections = stats["collections"].as_array().into_iter().flatten().map(described).collect();
    Ok((stats["index"].as_u64().unwrap_or(0), collections))
}

/// A backup under construction.
struct Backup<'a, 't> {
    target: &'a mut StoreTarget<'t>,
    out: LineOutput,
    /// The lines for a pipe, until all changes are read.
    waiting: Option<HeldLines>,
    checksum: u32,
    changes: BackupChanges,
}

impl Backup<'_, '_> {
    fn line(&mut self, text: &str) -> Result<(), CliError> {
        self.checksum = crc32c::crc32c_append(self.checksum, text.as_bytes());
        match &mut self.waiting {
            Some(waiting) => waiting.add(text),
            None => self.out.line(text),
        }
    }

    /// Copies the documents of a collection. Reads the changes between two pages, because the nodes store only the
    /// newest ones.
    fn collection(&mut self, name: &str, progress: impl Fn(u64)) -> Result<(), CliError> {
        let first = json!({ "limit": PAGE });
        let (mut query, mut last) = (first.clone(), Value::Null);
        loop {
            let request = HttpClientRequest::new("POST", collection_path(name, "/find")).json(&query).idempotent();
            let page = match self.target.client.call(request).and_then(|reply| reply.page("documents")) {
                Ok(page) => page,
                // The recorded changes will show that the collection was dropped.
                Err(problem) if problem.code == "no_collection" => return Ok(()),
                // Cursors expire. Continuing on the newest state is safe, because the changes are replayed.
                Err(problem) if problem.code == "cursor_expired" && !query["cursor"].is_null() => {
                    query = first.clone();
                    query["filter"] = json!({ "_id": { "$gt": last } });
                    continue;
                }
                Err(problem) => return self.target.or_fail(Err(problem)),
            };
            let documents = page["documents"].as_array().map_or(&[][..], Vec::as_slice);
            for found in documents {
                self.line(&format!(r#"{{"c":{},"d":{}}}"#, json!(name), document_text(found)))?;
            }
            progress(documents.len() as u64);
            self.changes.read(self.target, None)?;
            if page["cursor"].is_null() {
                return Ok(());
            }
            last = documents.last().map_or(last, |found| found["id"].clone());
            query["cursor"] = page["cursor"].clone();
        }
    }

    /// Appends the changes up to `index`, at which the store had these `collections`.
    fn finish(mut self, index: u64, collections: &[Value]) -> Result<Value, CliError> {
        self.changes.read(self.target, Some(index))?;
        if let Some(mut waiting) = self.waiting.take() {
            waiting.read()?.try_for_each(|line| self.out.line(&line?))?;
        }
        let (lines, changes) = (self.changes.lines.read()?, self.changes.count);
        for line in lines {
            self.line(&line?)?;
        }
        for collection in collections {
            self.line(&json!({ "collection": collection }).to_string())?;
        }
        let documents = documents(collections);
        let end = json!({ "documents": documents, "changes": changes, "index": index, "crc32c": self.checksum });
        self.out.line(&json!({ "end": end }).to_string())?;
        self.out.finish()?;
        Ok(end)
    }
}

/// Returns the total number of documents in `collections`.
pub(super) fn documents(collections: &[Value]) -> u64 {
    collections.iter().filter_map(|it| it["documents"].as_u64()).sum()
}

/// Buffers the changes since the start of the backup in an unlinked file. They are written after all documents.
struct BackupChanges {
    lines: HeldLines,
    /// All changes up to this index are in the file.
    through: u64,
    count: u64,
}

impl BackupChanges {
    /// Reads the changes up to the index `end`, or up to the newest index if `end` is `None`.
    fn read(&mut self, target: &mut StoreTarget<'_>, mut end: Option<u64>) -> Result<(), CliError> {
        while end.is_none_or(|end| self.through < end) {
            let request = HttpClientRequest::new("GET", "/v1/changes").query("after", &self.through.to_string());
            let reply = target.client.call(request).and_then(|reply: HttpResponse| reply.page("changes"));
            let page = target.or_fail(reply)?;
            let number = |value: &Value| value.as_u64().unwrap_or(0);
            let end = *end.get_or_insert(number(&page["index"]));
            for change in page["changes"].as_array().into_iter().flatten().filter(|it| number(&it["index"]) <= end) {
                let line = match change["type"].as_str() {
                    Some("put") => format!(r#"{{"c":{},"put":{}}}"#, change["collection"], document_text(change)),
                    Some("deleted") => json!({ "c": change["collection"], "deleted": change["id"] }).to_string(),
                    _ => json!({ "dropped": change["collection"] }).to_string(),
                };
                self.lines.add(&line)?;
                self.count += 1;
            }
            self.through = number(&page["through"]).min(end);
        }
        Ok(())
    }
}
