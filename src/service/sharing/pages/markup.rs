//! Words and small pieces of markup.

use crate::base::words::counted;
use crate::service::sharing::error::SharingError;
use crate::service::sharing::identity::{PersonId, PictureId};
use crate::service::sharing::peer::{Catalog, OwnerDecisions};
use crate::web::pages::{Html, html};
use std::fmt::Display;

pub(super) fn when(condition: bool, markup: Html) -> Html {
    if condition { markup } else { Html::default() }
}

pub(super) fn title(catalog: &Catalog, picture: PictureId) -> &str {
    catalog.picture(picture).map_or("a withdrawn picture", |picture| &picture.title)
}

/// Returns a person's name. Adds the id if another name has the same letters, because anybody can take any name.
pub(super) fn name(catalog: &Catalog, id: PersonId) -> String {
    fn letters(name: &str) -> impl Iterator<Item = char> {
        name.chars().filter(|character| character.is_alphanumeric())
    }
    let name = catalog.person(id).map_or("unknown", |person| &person.name);
    let is_shared = catalog.people.iter().any(|other| other.id != id && letters(&other.name).eq(letters(name)));
    if is_shared { format!("{name} ({id:.12})") } else { name.into() }
}

pub(super) fn views(number: u32) -> String {
    counted(number.into(), "view")
}

pub(super) fn sentence(error: &SharingError) -> String {
    let mut text = format!("{error}.");
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// Formats a number of seconds. The page shows ages, because the server does not know the browser's time zone.
pub(super) fn span(seconds: u64) -> String {
    match seconds {
        0..60 => "a moment".into(),
        60..3600 => format!("{} min", seconds / 60),
        3600..86_400 => format!("{} h", seconds / 3600),
        _ => counted(seconds / 86_400, "day"),
    }
}

/// Returns the seconds since 1970.
pub(super) fn now() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

pub(super) fn ago(now: u64, time: u64) -> String {
    match now.saturating_sub(time) {
        0..60 => "just now".into(),
        seconds => format!("{} ago", span(seconds)),
    }
}

pub(super) fn hidden(field: &str, value: &dyn Display) -> Html {
    html!(r#"<input type="hidden" name="{}" value="{}">"#, field, value)
}

/// Returns the fields that name a viewer and the owner's decisions that the form shows.
pub(super) fn viewer_fields(catalog: &Catalog, picture: PictureId, viewer: PersonId) -> Html {
    let version = OwnerDecisions::of(catalog, picture, viewer);
    html!("{}{}", hidden("person", &viewer), hidden("version", &version))
}

pub(super) fn views_input(label: &str, min: u32, value: u32) -> Html {
    html!(
        r#"<input type="number" name="views" required min="{}" max="{}" value="{}" aria-label="{}">"#,
        min,
        value.max(9999),
        value,
        label
    )
}

/// Returns a button that sends its form to `/pictures/{verb}`. Only screen readers get the `subject`.
pub(super) fn button(class: &str, verb: &str, label: &str, subject: &str) -> Html {
    html!(
        r#"<button class="{}" formaction="/pictures/{}" aria-label="{} {}">{2}</button>"#,
        class,
        verb,
        label,
        subject
    )
}

pub(super) fn node_warning(catalog: &Catalog, id: PersonId) -> Html {
    let Some(person) = catalog.person(id).filter(|person| person.runs_node) else { return Html::default() };
    html!(
        r#"<small class="is look">{0} runs a node of the cluster, so a number of views does not bind {0}.</small>"#,
        person.name
    )
}

/// Draws the placeholder that the page shows instead of a picture. Its pattern depends only on the picture's random id,
/// so it reveals nothing.
pub(super) fn seal(picture: PictureId, is_small: bool) -> Html {
    let mut random = fastrand::Rng::with_seed(u128::from_le_bytes(picture.0) as u64);
    let mut dots = String::new();
    for place in 0..45 {
        if random.u8(..10) < 3 {
            dots += &format!("M{} {}h{}", 12 + place % 9 * 12, 15 + place / 9 * 15, random.u8(..3) * 12);
        }
    }
    html!(
        r#"<svg class="seal" viewBox="{}" aria-hidden="true">
<path d="M0 15H120M0 30H120M0 45H120M0 60H120M0 75H120"/><path class="dots" d="{}"/></svg>"#,
        if is_small { "0 8 60 45" } else { "0 0 120 90" },
        dots
    )
}
