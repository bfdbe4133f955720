//! Lists and patterns beyond the limits of cluster level 1.

use super::query::{LISTED_MAX, QueryError, TERMS_MAX};
use super::*;
use crate::base::id::NodeId;

fn listing(values: usize) -> Result<Filter, QueryError> {
    Filter::parse(&json!({"_id": {"$in": Vec::from_iter((0..values).map(|n| n.to_string()))}}))
}

fn deletion(filter: Filter) -> StoreCommand {
    StoreCommand::Write(vec![step(Write::DeleteWhere(filter))])
}

#[test]
fn a_large_condition_has_an_entry_of_its_own_also_in_an_upload() {
    let pattern = |pattern: &str| Filter::parse(&json!({"name": {"$regex": pattern}})).expect("a filter");
    let pull = Patch::parse(&json!({"$pull": {"a": {"$in": Vec::from_iter(0..=TERMS_MAX)}}})).expect("a patch");
    let pull_names = Patch::parse(&json!({"$pull": {"a": {"$regex": r"^[\p{L} ]{1,60}$"}}})).expect("a patch");
    let name = pattern(r"^[\p{L} ]{1,60}$");
    assert!(name.matches(&json!({"name": "Zoë Ünal"})) && !name.matches(&json!({"name": "R2"})));
    for (command, is_large) in [
        (deletion(listing(TERMS_MAX).expect("a filter")), false),
        (deletion(listing(TERMS_MAX + 1).expect("a filter")), true),
        (deletion(pattern(r"^[\p{L} ]+$")), false),
        (deletion(name), true),
        (StoreCommand::Write(vec![step(Write::PatchWhere(Filter::default(), pull))]), true),
        (StoreCommand::Write(vec![step(Write::PatchWhere(Filter::default(), pull_names))]), true),
    ] {
        let (store, entry) = (DocumentState::default(), command.clone().into_entry());
        assert!(store.can_decode(&entry) && StoreEntry::decode(&entry).is_some());
        // In the old form, a large condition stays as unreadable as it was.
        assert_eq!(StoreEntry::decode(&StoreEntry::Command(command.into()).encode()).is_none(), is_large);

        let mut uploads = upload::UploadQueue::new();
        uploads.push(entry::UploadId { node: NodeId(1), random: 1 }, entry, ());
        let [_, last] = [(); 2].map(|()| uploads.next_entry().expect("an upload").0);
        assert_eq!(matches!(last, StoreEntry::AssembleLargeCondition { .. }), is_large);
    }
}

#[test]
fn the_longest_list_looks_up_its_ids() {
    assert_eq!(listing(LISTED_MAX + 1), Err(QueryError::TooManyValues));
    let (mut it, filter) = (Machinery::with_people(), listing(LISTED_MAX).expect("a filter"));
    it.load(["0", "99999", "100000"].map(|id| json!({"_id": id})));
    let find = Find { filter: filter.clone(), require_index: true, ..Find::default() };
    assert_eq!(it.ask(StoreQuery::Count("people".into(), find)), Some(QueryAnswer::Count(2)));
    assert_eq!(it.write(Write::DeleteWhere(filter)).map(|written| written.deleted), Ok(2));
}

/// New requests with such a filter are refused, but an old entry keeps its meaning.
#[test]
fn an_entry_that_compares_the_id_with_a_number_is_replayed_as_before() {
    let (mut it, filter) = (Machinery::with_people(), Filter::parse(&json!({"_id": {"$ne": 1}})).expect("a filter"));
    it.load(["1", "2"].map(|id| json!({"_id": id})));
    assert!(request_checks::check_command(&deletion(filter.clone())).is_err());
    assert_eq!(it.write(Write::DeleteWhere(filter)).map(|written| written.deleted), Ok(2));
}
