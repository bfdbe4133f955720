//! Search and pages of long lists.
//!
//! The peer keeps the search texts, and all tabs share them. A search in an address would write titles into the browser's
//! history.

use super::markup::{hidden, when};
use crate::base::words::number;
use crate::service::sharing::identity::{PersonId, PictureId};
use crate::service::sharing::peer::Catalog;
use crate::service::sharing::titles::printable;
use crate::web::pages::{Fields, Html, html};
use std::collections::BTreeMap;

/// A list on the page.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PagedList {
    pub(super) id: &'static str,
    pub(super) heading: &'static str,
    rows_max: usize,
}

pub(super) const INBOX: PagedList = PagedList { id: "inbox", heading: "Requests", rows_max: 5 };
pub(super) const BORROWED: PagedList = PagedList { id: "borrowed", heading: "Borrowed", rows_max: 12 };
pub(super) const YOURS: PagedList = PagedList { id: "yours", heading: "Yours", rows_max: 12 };
pub(super) const OTHERS: PagedList = PagedList { id: "others", heading: "Pictures of others", rows_max: 20 };
pub(super) const GRANTS: PagedList = PagedList { id: "grants", heading: "Who may look at yours", rows_max: 20 };
pub(super) const WAITING: PagedList = PagedList { id: "waiting", heading: "Waiting for an answer", rows_max: 8 };
pub(super) const PEOPLE: PagedList = PagedList { id: "people", heading: "People", rows_max: 8 };

/// The picture and the person of one row. A search compares the title and the name.
pub(super) type RowKey = (Option<PictureId>, PersonId);

/// The search text and the page number of each list.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Paging(BTreeMap<PagedList, (String, usize)>);

/// The visible part of a list.
pub(super) struct ListPage {
    /// Positions in the whole list.
    pub(super) rows: Vec<usize>,
    /// Number of rows that match the search, on all pages.
    pub(super) found: usize,
    pub(super) search: Html,
    pub(super) buttons: Html,
}

impl Paging {
    /// Applies the form of a search field or of the page buttons, and returns the id of the list.
    pub(super) fn set(&mut self, form: &Fields) -> Option<&'static str> {
        let lists = [INBOX, BORROWED, YOURS, OTHERS, GRANTS, WAITING, PEOPLE];
        let list = lists.into_iter().find(|list| form.get("list") == Some(list.id))?;
        let state = self.0.entry(list).or_default();
        match form.get("text") {
            Some(text) => *state = (printable(text), 0),
            None => state.1 = form.get("page")?.parse().ok()?,
        }
        Some(list.id)
    }

    /// Returns the positions of the rows that match the list's search text.
    pub(super) fn found(&self, list: PagedList, catalog: &Catalog, keys: &[RowKey]) -> Vec<usize> {
        let wanted = self.0.get(&list).map(|(text, _)| text.to_lowercase()).unwrap_or_default();
        let matches = |(picture, person): RowKey| {
            let title = picture.and_then(|id| catalog.picture(id)).map(|picture| &picture.title);
            let name = catalog.person(person).map(|person| &person.name);
            title.into_iter().chain(name).any(|text| text.to_lowercase().contains(&wanted))
        };
        (0..keys.len()).filter(|at| wanted.is_empty() || matches(keys[*at])).collect()
    }

    pub(super) fn page(&self, list: PagedList, catalog: &Catalog, keys: &[RowKey]) -> ListPage {
        let ((text, page), found) = (self.0.get(&list).cloned().unwrap_or_default(), self.found(list, catalog, keys));
        // The list may have become shorter.
        let last_page = found.len().saturating_sub(1) / list.rows_max;
        let page = page.min(last_page);
        let (start, end) = (page * list.rows_max, found.len().min((page + 1) * list.rows_max));

        let form = |class: &str, content: Html| {
            html!(
                r#"<form id="{0}-{1}" class="{1}" method="post" action="/pictures/find">{2}{3}</form>"#,
                list.id,
                class,
                hidden("list", &list.id),
                content
            )
        };
        let field = html!(
            r#"<input type="search" name="text" value="{}" autocomplete="off" spellcheck="false"
placeholder="Title or person" aria-label="Find in: {}">"#,
            text,
            list.heading
        );
        let turn = |label: &str, to: usize| {
            html!(
                r#"<button class="quiet" name="page" value="{0}" aria-label="{1} in: {2}">{1}</button>"#,
                to,
                label,
                list.heading
            )
        };
        let [first, last, total] = [start + 1, end, found.len()].map(|count| number(count as u64));
        let buttons = html!(
            "<small>{}{}</small><span>{}</span><span>{}</span>",
            if found.is_empty() { "Nothing".into() } else { format!("{first} to {last} of {total}") },
            when(!text.is_empty(), html!(" found for “{}”", text)),
            when(page > 0, turn("Go back", page.saturating_sub(1))),
            when(page < last_page, turn("Show more", page + 1)),
        );
        let is_partial = keys.len() > list.rows_max || !text.is_empty();
        ListPage {
            rows: found[start..end].to_vec(),
            found: found.len(),
            search: when(is_partial || list == OTHERS, form("search", field)),
            buttons: when(is_partial, form("pages", buttons)),
        }
    }
}
