//! Lets all watches of a collection share one query, and renders changes as server-sent events.
//!
//! Otherwise each write would cost the log's thread one query for each watch. A *feed* is a task that follows the changes
//! of one collection, or of all, and keeps the newest ones. It never waits for a reader: a watch that falls behind queries
//! the store itself, until it has caught up. Every watch does so for changes that are too large for the feed to keep.

use super::backend::StoreBackend;
use super::problem::Problem;
use super::replies::unexpected_answer;
use super::worker;
use crate::protocol::replicated_log::Consistency;
use crate::service::documents::query::Filter;
use crate::service::documents::{ChangeKind, DocumentChange, DocumentChanges, QueryAnswer, StoreQuery, WatchQuery};
use crate::web::server::budget::{Budget, Reservation};
use serde_json::{Value, json};
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// Number of changes or documents to request from the store at once.
pub(super) const PAGE: u32 = 500;
/// Time without a change after which a watch gets a keepalive.
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Time in which a majority must confirm that a quiet node is up to date. An election takes less.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum memory of one feed's pages, and (below) of all feeds together, in bytes.
const WINDOW_BYTES_MAX: usize = 4 << 20;
pub(super) const TOTAL_BYTES_MAX: u32 = 64 << 20;
/// The memory of a page besides its text, estimated.
const PAGE_OVERHEAD: usize = 256;

/// The feeds of a server, by their collection.
pub(super) struct Feeds(Arc<Shared>);

struct Shared {
    store: Arc<dyn StoreBackend>,
    open: Mutex<HashMap<Option<String>, watch::Sender<Window>>>,
    budget: Budget,
}

/// All changes after the index `from`, up to the index `through`.
struct Window {
    from: u64,
    through: u64,
    pages: VecDeque<Arc<Page>>,
    bytes: usize,
    /// Why the feed has ended.
    failure: Option<Problem>,
}

/// The answer to one query of a feed.
pub(super) struct Page {
    after: u64,
    through: u64,
    changes: Vec<DocumentChange>,
    /// The changes as rendered server-sent events, shared by all watches without a filter.
    events: Vec<u8>,
    _reservation: Reservation,
}

/// What follows the position of a watch.
pub(super) enum Next {
    /// At least one page.
    Pages(Vec<Arc<Page>>),
    /// The feed has nothing after the position yet. Either there was no change for [`KEEPALIVE_INTERVAL`] and a
    /// majority has confirmed that this node is up to date, or the feed has advanced, but not past the position.
    Quiet,
    /// The feed does not have these changes.
    Behind,
}

/// One watch's access to a feed. The feed ends with its last reader.
pub(super) struct FeedReader(watch::Receiver<Window>);

impl Feeds {
    pub(super) fn new(store: Arc<dyn StoreBackend>) -> Self {
        Feeds(Arc::new(Shared { store, open: Mutex::default(), budget: Budget::new(TOTAL_BYTES_MAX) }))
    }

    /// Joins the feed of `collection`. A new feed begins after the index `applied`, which this node must have reached.
    pub(super) fn join(&self, collection: &Option<String>, applied: u64) -> FeedReader {
        let mut open = self.0.open();
        if let Some(window) = open.get(collection) {
            return FeedReader(window.subscribe());
        }
        let (window, reader) = watch::channel(Window::at(applied));
        open.insert(collection.clone(), window.clone());
        tokio::spawn(self.0.clone().run(collection.clone(), window));
        FeedReader(reader)
    }
}

impl Shared {
    fn open(&self) -> MutexGuard<'_, HashMap<Option<String>, watch::Sender<Window>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run(self: Arc<Self>, collection: Option<String>, window: watch::Sender<Window>) {
        loop {
            let failure = tokio::select! {
                step = self.advance(&collection, &window) => match step {
                    Ok(()) => continue,
                    Err(problem) => Some(problem),
                },
                () = window.closed() => None,
            };
            // Readers join under this lock, so none can get a feed that has ended.
            let mut open = self.open();
            if failure.is_some() || window.is_closed() {
                open.remove(&collection);
                return window.send_modify(|window| window.failure = failure);
            }
        }
    }

    /// Waits for the next changes, and wakes the readers.
    async fn advance(&self, collection: &Option<String>, window: &watch::Sender<Window>) -> Result<(), Problem> {
        let after = window.borrow().through;
        let query = StoreQuery::Watch(WatchQuery { collection: collection.clone(), after, limit: PAGE });
        let Some(result) = self.store.ask(query, Consistency::Stale, KEEPALIVE_INTERVAL).await? else {
            // A partitioned node sees no changes either, so check that a majority is reachable. Looking up the outcome
            // of any idempotency key does that.
            self.store.outcome(0, CONFIRM_TIMEOUT).await?;
            window.send_modify(|_| {});
            return Ok(());
        };
        let bytes = worker::answer_bytes(&result.value);
        let (page, through) = match result.value {
            QueryAnswer::Watched(DocumentChanges::Changes { changes, through }) if bytes <= WINDOW_BYTES_MAX / 4 => {
                let render = async move {
                    worker::move_if_large(bytes).await;
                    Ok((change_events(&changes, through, &Filter::default()), changes))
                };
                let (events, changes) = worker::run(render).await?;
                let memory = self.budget.try_reserve(memory_of(&events));
                (memory.map(|memory| Page { after, through, changes, events, _reservation: memory }), through)
            }
            QueryAnswer::Watched(DocumentChanges::Changes { through, .. }) => (None, through),
            QueryAnswer::Watched(DocumentChanges::Gone { oldest }) => (None, oldest),
            _ => return Err(unexpected_answer()),
        };
        window.send_modify(|window| match page {
            Some(page) => window.push(page),
            None => *window = Window::at(through),
        });
        Ok(())
    }
}

/// A page has each document twice: as a change, and in its events.
fn memory_of(events: &[u8]) -> usize {
    2 * events.len() + PAGE_OVERHEAD
}

impl Window {
    fn at(index: u64) -> Self {
        Window { from: index, through: index, pages: VecDeque::new(), bytes: 0, failure: None }
    }

    fn push(&mut self, page: Page) {
        (self.through, self.bytes) = (page.through, self.bytes + memory_of(&page.events));
        self.pages.push_back(Arc::new(page));
        while self.bytes > WINDOW_BYTES_MAX
            && let Some(oldest) = self.pages.pop_front()
        {
            (self.from, self.bytes) = (oldest.through, self.bytes - memory_of(&oldest.events));
        }
    }

    /// Returns `None` if the window ends at or before `position`.
    fn after(&self, position: u64) -> Option<Next> {
        if position < self.from {
            return Some(Next::Behind);
        }
        let (first, mut bytes) = (self.pages.partition_point(|page| page.through <= position), 0);
        let fits = |page: &&Arc<Page>| {
            let is_first = bytes == 0;
            bytes += page.bytes();
            is_first || bytes <= worker::INLINE_BYTES_MAX
        };
        let pages = Vec::from_iter(self.pages.range(first..).take_while(fits).cloned());
        (!pages.is_empty()).then_some(Next::Pages(pages))
    }
}

impl Page {
    pub(super) fn through(&self) -> u64 {
        self.through
    }

    /// Returns the most bytes that [`Page::append_events`] appends.
    pub(super) fn bytes(&self) -> usize {
        self.events.len()
    }

    /// Appends the events for a watch that has all changes up to `position`.
    pub(super) fn append_events(&self, out: &mut Vec<u8>, position: u64, filter: &Filter) {
        if filter.is_all() && position <= self.after {
            return out.extend_from_slice(&self.events);
        }
        let known = self.changes.partition_point(|change| change.index <= position);
        out.extend(change_events(&self.changes[known..], self.through, filter));
    }
}

impl FeedReader {
    /// Waits for what follows the index `position`.
    ///
    /// # Errors
    /// The feed's query has failed, as it does on a node without a majority.
    pub(super) async fn next(&mut self, position: u64) -> Result<Next, Problem> {
        if let Some(next) = self.look(position)? {
            return Ok(next);
        }
        // The sender of a feed that has not failed is dropped only with the server's threads.
        self.0.changed().await.map_err(|_| unexpected_answer())?;
        Ok(self.look(position)?.unwrap_or(Next::Quiet))
    }

    fn look(&mut self, position: u64) -> Result<Option<Next>, Problem> {
        let window = self.0.borrow_and_update();
        match (window.after(position), &window.failure) {
            (None, Some(problem)) => Err(problem.clone()),
            (next, _) => Ok(next),
        }
    }
}

pub(super) fn event(name: &str, id: Option<u64>, data: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    append_event(&mut out, name, id, |out| out.extend_from_slice(data.to_string().as_bytes()));
    out
}

/// Returns an event for each change. The last event has the id `through`.
pub(super) fn change_events(changes: &[DocumentChange], through: u64, filter: &Filter) -> Vec<u8> {
    let mut out = Vec::new();
    for (at, change) in changes.iter().enumerate() {
        let is_last = changes.get(at + 1).is_none_or(|next| next.index != change.index);
        append_event(&mut out, "change", is_last.then_some(change.index), |out| append_change(out, change, filter));
    }
    if changes.last().is_none_or(|change| change.index < through) {
        out.extend(event("through", Some(through), &json!({ "index": through })));
    }
    out
}

/// Appends a change as JSON.
pub(super) fn append_change(out: &mut Vec<u8>, change: &DocumentChange, filter: &Filter) {
    out.extend_from_slice(format!(r#"{{"collection":{}"#, json!(change.collection)).as_bytes());
    let (kind, id) = match &change.what {
        ChangeKind::Put(id, document)
            if filter.is_all() || filter.selects(document.fields(&filter.paths().into_iter().collect()).root()) =>
        {
            out.extend_from_slice(br#","document":"#);
            out.extend_from_slice(document.as_bytes());
            ("put", Some(id))
        }
        ChangeKind::Put(id, _) => ("out", Some(id)),
        ChangeKind::Deleted(id) => ("deleted", Some(id)),
        ChangeKind::Dropped => ("dropped", None),
    };
    let id = id.map(|id| format!(r#","id":{}"#, json!(id))).unwrap_or_default();
    out.extend_from_slice(format!(r#"{id},"index":{},"type":"{kind}"}}"#, change.index).as_bytes());
}

/// JSON text has no line breaks, so an event's data is one line.
pub(super) fn append_event(out: &mut Vec<u8>, name: &str, id: Option<u64>, append_data: impl FnOnce(&mut Vec<u8>)) {
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    out.extend_from_slice(format!("event: {name}\n{id}data: ").as_bytes());
    append_data(out);
    out.extend_from_slice(b"\n\n");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::documents::ChangeKind;

    /// Returns a page with a deletion at each index.
    fn page(after: u64, through: u64) -> Page {
        let change =
            |index| DocumentChange { index, collection: "c".into(), what: ChangeKind::Deleted("x".repeat(200)) };
        let changes = Vec::from_iter((after + 1..=through).map(change));
        let events = change_events(&changes, through, &Filter::default());
        Page { after, through, changes, events, _reservation: Reservation::default() }
    }

    #[test]
    fn a_watch_gets_each_change_once_from_any_position_or_learns_that_it_is_behind() {
        let (mut window, last) = (Window::at(0), 15_000);
        (0..last).step_by(3).for_each(|after| window.push(page(after, after + 3)));
        assert!(window.from > 0 && window.bytes <= WINDOW_BYTES_MAX);
        assert!(matches!(window.after(window.from - 1), Some(Next::Behind)));
        for start in [window.from, window.from + 1, last - 1, last] {
            let (mut position, mut events) = (start, Vec::new());
            while let Some(Next::Pages(pages)) = window.after(position) {
                for page in pages {
                    page.append_events(&mut events, position, &Filter::default());
                    position = page.through();
                }
            }
            let events = String::from_utf8(events).unwrap();
            let ids = events.lines().filter_map(|line| line.strip_prefix("id: ")?.parse::<u64>().ok());
            assert!(ids.eq(start + 1..=last), "from {start}");
        }
    }
}
