//! Restores a backup into a store. See [`super::backup`] for the file format.
//!
//! The whole file is verified first. The store runs during the restore, so documents are only inserted: none replaces
//! what another client has stored meanwhile.
//!
//! Version 1 of the format lists the collections in its first line, as they were when the backup began.

use super::backup::{VERSION, documents};
use super::failed_after_part;
use super::target::{StoreArgs, StoreTarget, collection_path};
use super::transfer::{ImportBatch, progress};
use crate::base::error::Effect;
use crate::base::text::Decoder;
use crate::cli::CliError;
use crate::cli::input_file::InputFile;
use crate::cli::new_group::LOST_ENTRIES_MAX;
use crate::cli::serving::stop_requests;
use crate::cli::terminal::Terminal;
use crate::service::documents::compact::{JsonFault, compact, outline};
use crate::service::documents::http::Problem;
use crate::service::documents::http::client::{HttpClient, HttpClientRequest, segment};
use crate::service::documents::{DOCUMENT_BYTES_MAX, Document};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;

/// Longest line of a backup, in bytes: a document, the name of its collection, and some punctuation.
const LINE_BYTES_MAX: u64 = DOCUMENT_BYTES_MAX as u64 + 4096;

/// Codes of the errors for an index that does not fit its documents. Another try would fail again.
const INDEX_REFUSALS: [&str; 3] = ["duplicates", "index_refused", "query"];

/// Restore a backup; its collections must not exist in the store yet
#[derive(clap::Args)]
#[command(after_help = "\
The whole file is checked first. If the restore fails later, or at Ctrl-C, the collections that it created are dropped again,
unless another client has changed a document or added an index there.
After `kill -9` or a power failure, drop them yourself: they may be incomplete.
Stop the programs that write to these collections. If one stores an id before the restore does, its document stays, and the
exit status is 3.
Clients may still hold revisions and watch tokens of the backed-up store. That store and a new directory go on above them,
so outdated ones are refused. Any other store could give out the same numbers again, and needs --reuse-revisions.
Backups of all earlier versions can be restored. If their documents break today's rules for an index, all documents are
restored, and a warning names the index that was not created.

Example:
  nodewright docs restore monday.backup --dir new-store")]
pub(super) struct RestoreArgs {
    /// Backup file; '-' reads standard input
    file: PathBuf,
    /// Restore although the store would give out revisions and watch tokens that the backed-up store has used; safe if no
    /// client has kept one
    #[arg(long)]
    reuse_revisions: bool,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn restore(args: &RestoreArgs, terminal: &Terminal) -> Result<(), CliError> {
    let refused = |why: String| CliError::usage(format!("{}: {why} (nothing was done)", args.file.display()));
    let mut file = InputFile::open(&args.file)?.with_length().map_err(|error| refused(error.to_string()))?;
    let plan = RestorePlan::read(&mut file).map_err(refused)?;
    file.rewind().map_err(|error| refused(error.to_string()))?;
    let is_new = !args.at.has_store();
    let mut target = args.at.open_or_create_above(plan.index, terminal)?;
    let stats = target.client.collections();
    let stats = target.or_fail(stats)?;
    let there = stats["collections"].as_array().into_iter().flatten().filter_map(|it| it["name"].as_str());
    let both: Vec<&str> = there.filter(|name| plan.collections.contains_key(*name)).collect();
    if let Some(first) = both.first() {
        return Err(CliError::failed(format!(
            "the store has {} already: remove it first (`nodewright docs drop {first}`), or restore into another store \
             (nothing was done)",
            both.join(", ")
        )));
    }
    let index = stats["index"].as_u64().unwrap_or(0);
    // The backed-up store may have given out many more revisions after the backup. Only if the target is that same log
    // is the backup's index a safe bound. Any other store must be `LOST_ENTRIES_MAX` above it.
    let is_same_log = plan.cluster.is_some() && plan.cluster == target.cluster_id()?;
    let is_above = is_new || index >= plan.index.saturating_add(if is_same_log { 0 } else { LOST_ENTRIES_MAX });
    if !is_above && !args.reuse_revisions {
        return Err(CliError::failed(
            "nothing shows that this store has passed the revisions of the backed-up one, so an outdated revision that a \
             client has kept could match a restored document (nothing was done). Restore into a new directory with \
             --dir, serve it, and let other nodes join. If no client has kept a revision or a watch token, add \
             --reuse-revisions",
        ));
    }
    let bar = progress(file.length(), "restore", args.at.json);
    let (inserts, created, refused_indexes) = (Inserts::new(), Vec::new(), Vec::new());
    let stops = stop_requests(false)?;
    let mut restoring = Restoring { target: &mut target, plan: &plan, inserts, created, refused_indexes, stops };
    if let Err(failure) = restoring.run(&mut file, |bytes| bar.inc(bytes)) {
        bar.abandon();
        return Err(restoring.undo(failure));
    }
    bar.finish_and_clear();
    let names: Vec<&str> = plan.collections.keys().map(String::as_str).collect();
    for RefusedIndex { collection, index, why } in &restoring.refused_indexes {
        terminal.complain(&format!(
            "the index '{index}' of '{collection}' was not created, and all documents are restored: {why}. Correct \
             the documents, then create the index with `nodewright docs index`"
        ));
    }
    restoring.inserts.check_taken()?;
    if args.at.json {
        let refused = &restoring.refused_indexes;
        terminal.json(&json!({ "restored": plan.documents, "collections": names, "refused_indexes": refused }));
    } else {
        terminal.line(&format!("{} documents restored into {}", plan.documents, names.join(", ")));
    }
    Ok(())
}

/// Summary of a verified backup file.
struct RestorePlan {
    collections: BTreeMap<String, RestoredCollection>,
    documents: u64,
    /// The log index of the state in the backup. No revision in that state is higher.
    index: u64,
    /// The id of the backed-up store's log, if the file names it.
    cluster: Option<String>,
    /// By collection and id, the number of the last line that changes a document. Earlier lines for it are ignored.
    changed: BTreeMap<(String, String), u64>,
}

struct RestoredCollection {
    options: Value,
    indexes: Value,
    /// Number of the last line that drops a collection of this name, or 0. Earlier writes to it are ignored.
    dropped: u64,
}

/// An index that an earlier version allowed over these documents.
#[derive(serde::Serialize)]
struct RefusedIndex<'a> {
    collection: &'a str,
    index: &'a str,
    why: String,
}

impl RestorePlan {
    /// Verifies the whole file. The error describes the first defect.
    fn read(file: &mut InputFile) -> Result<Self, String> {
        let mut lines = Lines::new(BufReader::new(Decoder::lossy(file)));
        let (mut checksum, mut number, mut end, mut index) = (0, 0, None, 0);
        let (mut collections, mut dropped) = (Vec::new(), BTreeMap::new());
        let (mut first_version, mut cluster, mut changed) = (None, None, BTreeMap::new());
        while let Some(line) = lines.next()? {
            number += 1;
            // A copy through Windows may have changed the line breaks.
            let text = line.trim_ascii_end();
            if text.is_empty() && end.is_some() {
                continue;
            }
            let mut value = parse(text).map_err(|error| format!("line {number} is damaged: it {error}"))?;
            if end.is_some() {
                return Err(format!("line {number} follows the end marker"));
            }
            match value["backup"].as_u64() {
                Some(VERSION) if number == 1 => cluster = value["cluster"].as_str().map(String::from),
                Some(1) if number == 1 => first_version = Some(FirstVersion::new(&value)),
                Some(other) if number == 1 => {
                    return Err(format!("it has version {other}, this program reads up to {VERSION}: use a newer one"));
                }
                _ if number == 1 => return Err("it is not a backup".into()),
                _ => {}
            }
            if let Some(it) = value.get("end") {
                (end, index) = (Some(it["crc32c"].as_u64()), it["index"].as_u64().unwrap_or(0));
                continue;
            }
            checksum = crc32c::crc32c_append(checksum, text);
            if let Some(name) = value["dropped"].as_str() {
                dropped.insert(name.to_string(), number);
            }
            let id = value["put"].as_str().and_then(id_of).or(value["deleted"].as_str().map(String::from));
            changed.extend(value["c"].as_str().zip(id).map(|(name, id)| ((name.to_string(), id), number)));
            if let Some(first_version) = &mut first_version {
                first_version.follow(&value);
            }
            if let Some(it) = value.get_mut("collection") {
                collections.push(it.take());
            }
        }
        match end {
            None if number == 0 => return Err("it is empty".into()),
            None => return Err("its end is missing: the backup was not finished".into()),
            Some(expected) if expected != Some(u64::from(checksum)) => {
                return Err("its checksum differs: it is damaged".into());
            }
            Some(_) => {}
        }
        collections.extend(first_version.into_iter().flat_map(|it| it.collections.into_values()));
        let described = |it: &Value| {
            let name = it["name"].as_str()?.to_string();
            let dropped = dropped.get(&name).copied().unwrap_or(0);
            Some((name, RestoredCollection { options: it["options"].clone(), indexes: it["indexes"].clone(), dropped }))
        };
        let documents = documents(&collections);
        let collections = collections.iter().filter_map(described).collect();
        Ok(RestorePlan { collections, documents, index, cluster, changed })
    }
}

/// For a backup of version 1, reconstructs the list of collections that later versions write at the end of the file.
struct FirstVersion {
    collections: BTreeMap<String, Value>,
}

impl FirstVersion {
    fn new(first_line: &Value) -> Self {
        let listed = first_line["collections"].as_array().into_iter().flatten();
        FirstVersion { collections: listed.filter_map(|it| Some((it["name"].as_str()?.into(), it.clone()))).collect() }
    }

    fn follow(&mut self, line: &Value) {
        if let Some(name) = line["dropped"].as_str() {
            self.collections.remove(name);
        } else if let Some(name) = line["c"].as_str() {
            // The file does not describe a collection that was created during the backup.
            let it = self.collections.entry(name.into()).or_insert_with(|| json!({ "name": name, "options": {} }));
            it["documents"] = (it["documents"].as_u64().unwrap_or(0) + u64::from(line.get("d").is_some())).into();
        }
    }
}

struct Restoring<'a, 't> {
    target: &'a mut StoreTarget<'t>,
    plan: &'a RestorePlan,
    inserts: Inserts<'a>,
    created: Vec<&'a str>,
    refused_indexes: Vec<RefusedIndex<'a>>,
    stops: flume::Receiver<()>,
}

impl<'a> Restoring<'a, '_> {
    fn run(&mut self, file: &mut InputFile, progress: impl Fn(u64)) -> Result<(), CliError> {
        let plan = self.plan;
        for (name, collection) in &plan.collections {
            self.create(name, &collection.options)?;
            // Create indexes with a dot in a path before the documents. If the documents have only a field such as
            // `PM2.5`, the store would later refuse such an index as a misspelling.
            let indexes = collection.indexes.as_array().into_iter().flatten();
            for index in indexes.filter(|index| index["fields"].to_string().contains('.')) {
                let (route, request) = index_request(name, index);
                // A refusal is reported after the documents, when all indexes are asked for.
                if self.target.client.call(request).is_ok() {
                    self.inserts.may_drop(route);
                }
            }
        }
        let (mut lines, mut number) = (Lines::new(BufReader::new(Decoder::lossy(file))), 0);
        while let Some(line) = lines.next().map_err(CliError::failed)? {
            self.check_stop()?;
            progress(line.len() as u64);
            number += 1;
            if !line.trim_ascii().is_empty() {
                self.line(number, line)?;
            }
        }
        self.send()?;
        // Building an index after loading the documents is faster.
        for (name, collection) in &plan.collections {
            for index in collection.indexes.as_array().into_iter().flatten() {
                self.check_stop()?;
                self.create_index(name, index)?;
            }
        }
        Ok(())
    }

    fn check_stop(&self) -> Result<(), CliError> {
        if self.stops.is_empty() { Ok(()) } else { Err(CliError::interrupted("interrupted")) }
    }

    fn create_index(&mut self, collection: &'a str, spec: &'a Value) -> Result<(), CliError> {
        let index = spec["name"].as_str().unwrap_or_default();
        match self.target.client.call(index_request(collection, spec).1) {
            Err(problem) if INDEX_REFUSALS.contains(&problem.code.as_str()) => {
                self.refused_indexes.push(RefusedIndex { collection, index, why: problem.message });
                Ok(())
            }
            // The index of a large collection takes longer than one request.
            Err(problem) if problem.is_index_still_building() => {
                self.check_stop().and_then(|()| self.create_index(collection, spec))
            }
            reply => {
                self.target.or_fail(reply)?;
                loop {
                    self.check_stop()?;
                    if let Some(built) = self.target.poll_index(collection, index)? {
                        self.refused_indexes.extend(built.err().map(|why| RefusedIndex { collection, index, why }));
                        return Ok(());
                    }
                }
            }
        }
    }

    fn create(&mut self, name: &'a str, options: &Value) -> Result<(), CliError> {
        let reply = self.target.client.call(HttpClientRequest::new("PUT", collection_path(name, "")).json(options));
        let reply = reply.and_then(|reply| reply.value());
        // If the outcome is unknown, the collection may exist.
        let created = match &reply {
            Ok(created) => created["changed"] == true,
            Err(problem) => problem.state != Effect::NotDone,
        };
        if created {
            self.created.push(name);
        }
        self.target.or_fail(reply)?;
        if created { Ok(()) } else { Err(CliError::failed(format!("another client has just created '{name}'"))) }
    }

    fn line(&mut self, number: u64, line: &[u8]) -> Result<(), CliError> {
        let value = parse(line).map_err(CliError::failed)?;
        let collection = self.plan.collections.get_key_value(value["c"].as_str().unwrap_or_default());
        let Some((name, _)) = collection.filter(|(_, collection)| number >= collection.dropped) else { return Ok(()) };
        let Some(document) = value["d"].as_str().or(value["put"].as_str()) else { return Ok(()) };
        let last_change = id_of(document).and_then(|id| self.plan.changed.get(&(name.clone(), id)));
        if last_change.is_some_and(|last| number < *last) {
            return Ok(());
        }
        let added = self.inserts.add(name, document, &mut self.target.client);
        self.target.or_fail(added)
    }

    fn send(&mut self) -> Result<(), CliError> {
        let sent = self.inserts.send(&mut self.target.client);
        self.target.or_fail(sent)
    }

    /// Drops the created collections, so that the restore can be tried again. Returns `failure` with the result of this
    /// cleanup added to its message.
    fn undo(&mut self, failure: CliError) -> CliError {
        let client = &mut self.target.client;
        let (shared, mut left): (Vec<&str>, Vec<&str>) =
            std::mem::take(&mut self.created).into_iter().partition(|name| {
                match self.inserts.owns(name, &self.plan.collections[*name].indexes, client) {
                    Ok(owns) => !owns,
                    Err(problem) => problem.code != "no_collection",
                }
            });
        left.retain(|name| client.call(HttpClientRequest::new("DELETE", collection_path(name, ""))).is_err());
        let outcome = if !shared.is_empty() {
            format!(
                "the restore is not complete, and another client may have written to {}: save what you need, remove {} by \
                 `nodewright docs drop`, then try again",
                shared.join(", "),
                [shared.clone(), left].concat().join(", ")
            )
        } else if left.is_empty() {
            let undone = "the restore is undone: the store is as before";
            let message =
                if failure.message.is_empty() { undone.into() } else { format!("{}\n{undone}", failure.message) };
            return CliError { message, ..failure };
        } else {
            format!("the restore is not complete: remove {} by `nodewright docs drop`, then try again", left.join(", "))
        };
        failed_after_part(failure, &outcome)
    }
}

/// Returns the route of an index, and the request that creates it.
fn index_request(collection: &str, spec: &Value) -> (String, HttpClientRequest) {
    let route: String =
        collection_path(collection, &format!("/indexes/{}", segment(spec["name"].as_str().unwrap_or_default())));
    let body: Value = json!({ "fields": spec["fields"], "unique": spec["unique"], "sparse": spec["sparse"] });
    (route.clone(), HttpClientRequest::new("PUT", route).json(&body))
}

/// Parses a line. Its document stays JSON text, in a string.
fn parse(line: &[u8]) -> Result<Value, JsonFault> {
    compact(line, usize::MAX).map(|text| outline(&text, &["d", "put"], ""))
}

/// Lines of a bounded length.
struct Lines<R> {
    input: R,
    line: Vec<u8>,
}

impl<R: BufRead> Lines<R> {
    fn new(input: R) -> Self {
        Lines { input, line: Vec::new() }
    }

    /// Returns the next line with its line break; `None` at the end of the input.
    fn next(&mut self) -> Result<Option<&[u8]>, String> {
        self.line.clear();
        let read = (&mut self.input).take(LINE_BYTES_MAX).read_until(b'\n', &mut self.line);
        match read {
            Ok(0) => Ok(None),
            Ok(length) if length as u64 == LINE_BYTES_MAX => Err(format!("longer than {LINE_BYTES_MAX} bytes")),
            Ok(_) => Ok(Some(&self.line)),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Maximum number of writes per batch.
const BATCH: usize = 500;
/// So many of the taken ids are named.
const NAMED_MAX: usize = 10;

struct Inserts<'a> {
    batch: ImportBatch,
    /// The collections and documents in `batch`.
    pending: Vec<(&'a str, String)>,
    /// The log indexes of the stored batches, which are the revisions of their documents.
    revisions: BTreeSet<u64>,
    /// The number of documents whose ids another client has taken, and the first names.
    taken: (u64, Vec<String>),
    /// The URL paths of the indexes that were created before the documents were inserted.
    early_indexes: Vec<String>,
}

fn id_of(document: &str) -> Option<String> {
    Document::from_compact(document.as_bytes()).ok()?.id()
}

impl<'a> Inserts<'a> {
    fn new() -> Self {
        Inserts {
            batch: ImportBatch::new(BATCH),
            pending: Vec::new(),
            revisions: BTreeSet::new(),
            taken: Default::default(),
            early_indexes: Vec::new(),
        }
    }

    /// Allows the index at `route` to be dropped if it keeps a document out.
    fn may_drop(&mut self, route: String) {
        self.early_indexes.push(route);
    }

    /// Adds a document, and sends the earlier ones if their batch is full.
    fn add(&mut self, collection: &'a str, document: &str, client: &mut HttpClient) -> Result<(), Problem> {
        if !self.batch.has_room(document) {
            self.send(client)?;
        }
        self.batch.add("insert", collection, "document", document);
        self.pending.push((collection, document.into()));
        Ok(())
    }

    fn send(&mut self, client: &mut HttpClient) -> Result<(), Problem> {
        let mut pending = std::mem::take(&mut self.pending);
        loop {
            let problem = match self.batch.send(client) {
                Ok(index) => {
                    self.revisions.extend(index);
                    return Ok(());
                }
                Err(problem) => problem,
            };
            // An error omits the position if the first write of the batch has failed.
            let at: usize = problem.write.unwrap_or(0);
            match problem.code.as_str() {
                "exists" if at < pending.len() => {
                    let (collection, document) = pending.remove(at);
                    let (count, named) = &mut self.taken;
                    *count += 1;
                    let id: Option<String> = id_of(&document).filter(|_| named.len() < NAMED_MAX);
                    named.extend(id.map(|id| format!("{collection}/{id}")));
                }
                "unique" | "index_entries" | "work" if !self.early_indexes.is_empty() => {
                    for route in std::mem::take(&mut self.early_indexes) {
                        client.call(HttpClientRequest::new("DELETE", route))?;
                    }
                }
                _ => return Err(problem),
            }
            pending
                .iter()
                .for_each(|(collection, document)| self.batch.add("insert", collection, "document", document));
        }
    }

    /// # Errors
    /// Documents of the backup were left out.
    fn check_taken(&self) -> Result<(), CliError> {
        let (count @ 1.., named) = &self.taken else { return Ok(()) };
        let why = format!(
            "another client has stored {count} of the backup's ids during the restore, first {}",
            named.join(", ")
        );
        let part = "its documents stay, and all others are restored. For the backup's versions, stop the writers and restore again";
        Err(failed_after_part(CliError::failed(why), part))
    }

    /// Returns whether each document of a collection is proven to be as this restore has stored it, and each index is
    /// among the backup's `indexes`.
    fn owns(&self, collection: &str, indexes: &Value, client: &mut HttpClient) -> Result<bool, Problem> {
        let about = |client: &mut HttpClient| -> Result<Value, Problem> {
            client.call(HttpClientRequest::new("GET", collection_path(collection, "")))?.value()
        };
        let (before, mut query) = (about(client)?, json!({ "limit": 1000, "projection": ["_id"] }));
        loop {
            let mut page: Value = client.find(collection, &query)?;
            let is_own = |found: &Value| found["revision"].as_u64().is_some_and(|it| self.revisions.contains(&it));
            if !page["documents"].as_array().is_some_and(|documents| documents.iter().all(is_own)) {
                return Ok(false);
            }
            query["cursor"] = page["cursor"].take();
            if query["cursor"].is_null() {
                let after: Value = about(client)?;
                let is_restored =
                    |it: &Value| indexes.as_array().into_iter().flatten().any(|own| own["name"] == it["spec"]["name"]);
                let has_own_indexes: bool = after["indexes"].as_array().into_iter().flatten().all(is_restored);
                return Ok(has_own_indexes && after["changed"] == before["changed"]);
            }
        }
    }
}
