//! The changes that forms ask for.

use super::backend::PeerBackend;
use super::markup::{name, now, title};
use super::terms::ChosenTerms;
use crate::service::sharing::error::SharingError;
use crate::service::sharing::identity::{PersonId, PictureId};
use crate::service::sharing::peer::{Catalog, GrantCondition, OwnerDecisions, PeerOperation};
use crate::web::pages::Fields;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// An action that has been queued this long fails at once if the peer is not connected to the cluster. Otherwise the
/// timeouts of all queued actions would add up.
const WAIT_FOR_CLUSTER: Duration = Duration::from_secs(10);

/// The fields of all forms. Any other field refuses the form: if a misspelled `last_day` were ignored, the grant would
/// allow more than its owner wants.
const FIELDS: [&str; 9] =
    ["picture", "person", "request", "views", "version", "save", "last_day", "no_end", "minutes_behind_utc"];

/// One change of the directory.
pub(super) struct FormAction {
    operation: PeerOperation,
    /// The decisions that the form has shown. The action depends on them, so a repeated or late form changes nothing.
    shown: Shown,
    terms: ChosenTerms,
}

/// What the field `version` tells about the decisions that a form has shown.
#[derive(Clone, Copy)]
enum Shown {
    Nothing,
    /// Scripts send the version of the grant, or 0 for none. A revocation and a denial leave it as it is.
    Version(u32),
    Decisions(OwnerDecisions),
}

impl Shown {
    fn parse(text: &str) -> Option<Self> {
        text.parse().ok().map(Shown::Version).or_else(|| OwnerDecisions::parse(text).map(Shown::Decisions))
    }

    /// Returns the decisions that the form has shown. Values that the form did not send are taken from `present`.
    fn or(self, present: OwnerDecisions) -> OwnerDecisions {
        match self {
            Shown::Nothing => present,
            Shown::Version(version) => present.at_version(version),
            Shown::Decisions(decisions) => decisions,
        }
    }
}

impl FormAction {
    /// Reads the actions of a form. Returns `None` for an unknown verb, and for an unknown, missing or malformed field.
    pub(super) fn parse(verb: &str, form: &Fields) -> Option<Vec<Self>> {
        let picture = || PictureId::parse(form.get("picture")?);
        let person = || PersonId::parse(form.get("person")?);
        let number = |field| form.get(field)?.parse::<u32>().ok();
        let shown = || Shown::parse(form.get("version")?);
        let views = || number("views").filter(|views| *views > 0);
        let terms = ChosenTerms::parse(form).filter(|_| form.names().all(|name| FIELDS.contains(&name)))?;
        let (operation, shown) = match verb {
            "ask" => {
                let request = |id| Some(PeerOperation::Request(PictureId::parse(id)?, views()?));
                let action = |id| Some(FormAction { operation: request(id)?, shown: Shown::Nothing, terms });
                return form.all("picture").into_iter().map(action).collect();
            }
            "share" => return Self::parse_grants(picture()?, form, terms),
            "grant-all" | "deny-all" => {
                let answer = |request| Self::parse_answer(verb == "grant-all", request, terms);
                return form.all("request").into_iter().map(answer).collect();
            }
            "grant" => (PeerOperation::Grant(picture()?, person()?, views()?.into()), shown()?),
            "change" => (PeerOperation::Change(picture()?, person()?, number("views")?.into()), shown()?),
            "deny" => (PeerOperation::Deny(picture()?, person()?), Shown::Nothing),
            "revoke" => {
                let shown = form.get("version").map_or(Some(Shown::Nothing), Shown::parse)?;
                (PeerOperation::Revoke(picture()?, person()?), shown)
            }
            "take-back" => (PeerOperation::TakeBack(picture()?), Shown::Nothing),
            "withdraw" => (PeerOperation::Withdraw(picture()?), Shown::Nothing),
            _ => return None,
        };
        Some(vec![FormAction { operation, shown, terms }])
    }

    /// Reads `picture.person.views.version`. The form names each request, so a later request is never answered unseen.
    fn parse_answer(grants: bool, request: &str, terms: ChosenTerms) -> Option<Self> {
        let [picture, person, views, version] = request.split('.').collect::<Vec<_>>()[..] else { return None };
        let (picture, person) = (PictureId::parse(picture)?, PersonId::parse(person)?);
        let operation = match grants {
            true => PeerOperation::Grant(picture, person, views.parse::<u32>().ok().filter(|views| *views > 0)?.into()),
            false => PeerOperation::Deny(picture, person),
        };
        Some(FormAction { operation, shown: Shown::parse(version)?, terms })
    }

    /// Reads one group of fields for each person. People with 0 views get no grant.
    fn parse_grants(picture: PictureId, form: &Fields, terms: ChosenTerms) -> Option<Vec<Self>> {
        let (views, versions, mut actions) = (form.all("views"), form.all("version"), Vec::new());
        for (at, person) in form.all("person").into_iter().enumerate() {
            let views: u32 = views.get(at)?.parse().ok()?;
            if views > 0 {
                let operation = PeerOperation::Grant(picture, PersonId::parse(person)?, views.into());
                actions.push(FormAction { operation, shown: Shown::parse(versions.get(at)?)?, terms });
            }
        }
        Some(actions)
    }

    /// Returns the picture and the viewer of a revocation or a denial.
    pub(super) fn refused(&self) -> Option<(PictureId, PersonId)> {
        self.operation.refused()
    }

    /// Returns the picture and the viewer of a grant or a change.
    pub(super) fn granted(&self) -> Option<(PictureId, PersonId)> {
        match self.operation {
            PeerOperation::Grant(picture, viewer, _) | PeerOperation::Change(picture, viewer, _) => {
                Some((picture, viewer))
            }
            _ => None,
        }
    }

    /// Makes a grant, a change or a revocation conditional: it fails if the owner has decided anything beyond what its
    /// form has shown. `catalog` is the state at the form's arrival.
    pub(super) fn guard(&mut self, catalog: &Catalog) {
        let seen = |picture, viewer| self.shown.or(OwnerDecisions::of(catalog, picture, viewer));
        match &mut self.operation {
            PeerOperation::Grant(picture, viewer, options) | PeerOperation::Change(picture, viewer, options) => {
                *options = GrantCondition::Unchanged(seen(*picture, *viewer)).attach(*options);
            }
            &mut PeerOperation::Revoke(picture, viewer) => {
                self.operation = PeerOperation::RevokeVersion(picture, viewer, seen(picture, viewer).version());
            }
            _ => {}
        }
    }

    /// Relaxes the guard after an earlier form in the queue has decided the opposite, so that its outcome does not
    /// count as a conflict. `catalog` includes that outcome.
    pub(super) fn follow(&mut self, catalog: &Catalog) {
        if let PeerOperation::RevokeVersion(picture, viewer, _) = self.operation {
            self.operation = PeerOperation::Revoke(picture, viewer);
        } else {
            if let Shown::Decisions(decisions) = self.shown {
                self.shown = Shown::Version(decisions.version());
            }
            self.guard(catalog);
        }
    }

    /// Blocks until the outcome is known, or until the peer's timeout.
    pub(super) fn run(&self, peer: &dyn PeerBackend, queued_at: Instant) -> Result<(), SharingError> {
        if queued_at.elapsed() > WAIT_FOR_CLUSTER && peer.status()?.connected_to.is_none() {
            return Err(SharingError::Unreachable);
        }
        let mut operation = self.operation;
        if let PeerOperation::Grant(.., options) | PeerOperation::Change(.., options) = &mut operation {
            let is_over = || SharingError::Invalid("the last day is over: choose a later day".into());
            *options = self.terms.apply(*options, now()).ok_or_else(is_over)?;
            // An earlier attempt with an unknown outcome may be missing in the catalog.
            peer.run(PeerOperation::Refresh)?;
        }
        peer.run(operation)
    }

    /// Returns the name of the attempt, and the sentence for its success.
    pub(super) fn describe(&self, catalog: &Catalog) -> (String, String) {
        let of = |noun, picture, person| format!("{}’s {noun} {}", name(catalog, person), title(catalog, picture));
        let (attempt, done, object) = match self.operation {
            PeerOperation::Request(picture, _) => ("Asking for", "asked for", title(catalog, picture).into()),
            PeerOperation::Withdraw(picture) => ("Withdrawing", "withdrew", title(catalog, picture).into()),
            PeerOperation::TakeBack(picture) => {
                ("Taking back", "took back", format!("the request for {}", title(catalog, picture)))
            }
            PeerOperation::Deny(picture, person) => ("Denying", "denied", of("request for", picture, person)),
            PeerOperation::Grant(picture, person, _) => ("Granting", "granted", of("views of", picture, person)),
            PeerOperation::Change(picture, person, _) => ("Changing", "changed", of("views of", picture, person)),
            PeerOperation::Revoke(picture, person) | PeerOperation::RevokeVersion(picture, person, _) => {
                ("Revoking", "revoked", of("views of", picture, person))
            }
            _ => ("Changing", "changed", "the circle".into()),
        };
        (format!("{attempt} {object}"), format!("You {done} {object}."))
    }
}

/// A token that a form holds until its actions have run. While the token exists, `OpenDecisions` counts the form's
/// decisions as waiting.
pub(super) type FormTicket = Arc<()>;

/// The decisions of one kind that wait in the page's queue.
///
/// The owner may send a grant right after a revocation, or the reverse. The later form cannot have shown the outcome of
/// the earlier one, so its guard must not take that outcome for a conflicting decision.
#[derive(Default)]
pub(super) struct OpenDecisions(BTreeMap<(PictureId, PersonId), Weak<()>>);

impl OpenDecisions {
    /// Adds the decisions of a form, and forgets those of the forms that have ended.
    pub(super) fn add(&mut self, decided: impl Iterator<Item = (PictureId, PersonId)>, ticket: &FormTicket) {
        self.0.retain(|_, ticket| ticket.strong_count() > 0);
        self.0.extend(decided.map(|loan| (loan, Arc::downgrade(ticket))));
    }

    /// Returns whether a decision was open at the last call of [`Self::add`].
    pub(super) fn had(&self, loan: (PictureId, PersonId)) -> bool {
        self.0.contains_key(&loan)
    }
}
