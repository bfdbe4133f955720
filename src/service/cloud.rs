//! A node with all services, and with named services for clients that send plain bytes.

use crate::base::error::Effect;
use crate::base::settings::settings;
use crate::component::Waiter;
use crate::node::client::SESSION;
use crate::node::{Node, Running};
use crate::protocol::replicated_log::NumberedKeys;
use crate::protocol::request::{self, Request};
use crate::service::documents::api::DocumentsHandle;
use crate::service::documents::json::{Plain, object};
use crate::service::documents::query::Filter;
use crate::service::documents::{DocumentError, Find};
use crate::service::ring::api::Ring;
use crate::service::sharing::api::{draw_landscape, system_entropy};
use crate::service::sharing::records::PIECE_BYTES;
use crate::service::stego::api::Steganography;
use crate::service::stego::{self, EmbedOptions, Format, PasswordSession, Payload};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::path::PathBuf;

/// Maximum size of the data for `Encrypt`. The resulting image must fit into one answer.
const HIDDEN_BYTES_MAX: usize = 2 << 20;

settings! {
    /// Settings for [`Node::has_cloud`]. A path converts into the default settings with that directory.
    Cloud = "cloud" {
        /// The node's directory.
        dir: PathBuf = "data".into(), from |dir: impl Into<PathBuf>| dir.into();
        /// File with the token for clients of the file ring and of image tasks. Without a token, the node rejects all
        /// such clients, also on loopback.
        token_file: Option<PathBuf> = None, from |path: impl Into<PathBuf>| Some(path.into());
    }
}

impl<P: Into<PathBuf>> From<P> for Cloud {
    fn from(dir: P) -> Self {
        Cloud::default().dir(dir)
    }
}

type ServiceError = (Effect, String);
type NamedService = fn(&Serving<'_>, &Request) -> Result<Vec<u8>, ServiceError>;

/// The node, as a named service sees it during one request.
struct Serving<'a> {
    node: &'a Running,
    /// Its calls end with the request's timeout, or when the client has gone.
    documents: DocumentsHandle,
}

/// The two names of the parameter for a collection. Distri's clients use the second one.
const COLLECTION: [&str; 2] = ["collection", "collection_name"];
/// The parameters of a service that writes.
const WRITE: [&str; 3] = [COLLECTION[0], COLLECTION[1], SESSION];

/// Each service, with the names of all its parameters.
const SERVICES: [(&str, &[&str], NamedService); 7] = [
    ("Stats", &[], |serving, _| Ok(text(&serving.node.stats()))),
    ("Encrypt", &["password"], encrypt),
    ("CreateCollection", &WRITE, |serving, request| {
        let created = writer(serving, request)?.create_collection(named_collection(request)?);
        Ok(text(&json!({ "created": created.map_err(failed)?.value })))
    }),
    ("DeleteCollection", &WRITE, |serving, request| {
        let deleted = writer(serving, request)?.drop_collection(named_collection(request)?);
        Ok(text(&json!({ "deleted": deleted.map_err(failed)?.value })))
    }),
    ("AddDocument", &WRITE, |serving, request| {
        let added = writer(serving, request)?.insert(collection(request)?, data::<Plain>(request)?.0);
        Ok(text(&json!({ "id": added.map_err(failed)?.value.id })))
    }),
    ("DeleteDocument", &WRITE, delete_documents),
    ("ReadCollection", &[COLLECTION[0], COLLECTION[1], "skip", "limit"], read_collection),
];

impl Node {
    /// Adds all services: documents, the file ring, image tasks, the sharing directory, and the named services of
    /// [the guide](crate::guide::cloud). Needs the feature `cloud`, which is on by default.
    ///
    /// ```
    /// assert!(nodewright::Node::new("alpha", 7400, 5).has_cloud("data/alpha").plan().is_ok());
    /// ```
    pub fn has_cloud(&mut self, settings: impl Into<Cloud>) -> &mut Self {
        let Cloud { dir, token_file } = settings.into();
        self.has_cloud_services()
            .has_ring(Ring { token_file: token_file.clone(), ..Cloud::ring() }.dir(&dir))
            .has_steganography(Steganography { token_file, ..Steganography::default() }.dir(&dir))
            .has_documents(&dir)
            .has_sharing_directory(dir)
    }

    /// Adds only the named services.
    pub(crate) fn has_cloud_services(&mut self) -> &mut Self {
        for (name, parameters, serve) in SERVICES {
            let handler = move |node: &Running, request: &Request, client: &Waiter| {
                check_parameters(request, parameters)?;
                let documents = node.node_handle().on_behalf_of(client).documents().timeout(request.timeout);
                serve(&Serving { node, documents }, request)
            };
            if !self.on_built_in_service(name, handler) {
                self.reject(
                    ".has_cloud(..)",
                    format!("the service '{name}' exists already"),
                    "rename your own service",
                );
            }
        }
        self
    }
}

impl Cloud {
    /// Returns the settings of a cloud's ring, in which each piece of a shared picture is one part.
    pub(crate) fn ring() -> Ring {
        Ring::default().min_part(PIECE_BYTES.into())
    }
}

/// Hides the data in a drawn picture that is just large enough.
fn encrypt(_: &Serving<'_>, request: &Request) -> Result<Vec<u8>, ServiceError> {
    if request.body.len() > HIDDEN_BYTES_MAX {
        return Err(refused("the data has more than 2 MiB: send larger files as image tasks, with a StegoClient"));
    }
    let mut session = request.param("password").map(PasswordSession::new).transpose().map_err(refused)?;
    let format = if session.is_some() { Format::Sealed } else { Format::Boxed };
    let options = EmbedOptions { format, bits: crate::base::lsb::Bits::MAX, ..EmbedOptions::default() };
    // A pixel has room for 1.5 bytes. The additional rows and columns hold the header.
    let side = (request.body.len() as u32 * 2 / 3).isqrt() + 64;
    let (cover, mut entropy) = (draw_landscape(side, side, 0).map_err(refused)?, system_entropy().map_err(refused)?);
    let payload = Payload::Bytes(request.body.to_vec());
    Ok(stego::embed(&cover, &payload, &options, session.as_mut(), &mut |out| entropy.fill(out)).map_err(refused)?.image)
}

/// Returns the store for the write of `request`, with its place in the session of a [`NodeClient`](crate::node::NodeClient).
fn writer(serving: &Serving<'_>, request: &Request) -> Result<DocumentsHandle, ServiceError> {
    let documents = serving.documents.clone();
    let Some(place) = request.param(SESSION) else { return Ok(documents) };
    let key = |(session, number): (&str, &str)| Some(NumberedKeys::key(session.parse().ok()?, number.parse().ok()?));
    let wrong = || refused(format!("the client sets the parameter '{SESSION}' itself: leave it out"));
    Ok(documents.key(place.split_once(':').and_then(key).ok_or_else(wrong)?))
}

fn delete_documents(serving: &Serving<'_>, request: &Request) -> Result<Vec<u8>, ServiceError> {
    let fields = object(data(request)?);
    if fields.is_empty() {
        return Err(refused("an empty object matches all documents: use DeleteCollection for that"));
    }
    let filter = Filter::exact(&fields).map_err(refused)?;
    let deleted = writer(serving, request)?.delete_where(collection(request)?, filter);
    Ok(text(&json!({ "deleted": deleted.map_err(failed)?.value.deleted })))
}

fn read_collection(serving: &Serving<'_>, request: &Request) -> Result<Vec<u8>, ServiceError> {
    let number = |name, default| {
        request.param(name).map_or(Ok(default), str::parse).map_err(|_| refused(format!("'{name}' must be a number")))
    };
    let (skip, limit) = (number("skip", 0)?, number("limit", usize::MAX)?);
    let documents = serving.documents.iter::<Value>(named_collection(request)?, Find::all());
    let (mut list, bytes_max) = (b"[".to_vec(), request::Config::default().body_bytes_max);
    for (at, document) in documents.enumerate().take(skip.saturating_add(limit)) {
        let document = document.map_err(unread)?;
        if at >= skip {
            list.extend((at > skip).then_some(b','));
            list.extend(text(&document));
        }
        if list.len() >= bytes_max {
            return Err(refused("the answer has more than 8 MiB: read pages with the parameters 'skip' and 'limit'"));
        }
    }
    list.push(b']');
    Ok(list)
}

/// Refuses each parameter that the service would ignore. The client may rely on it, as on a password or a dry run.
fn check_parameters(request: &Request, known: &[&str]) -> Result<(), ServiceError> {
    for (at, (name, _)) in request.params.iter().enumerate() {
        if !known.contains(&name.as_str()) {
            let known = Vec::from_iter(known.iter().copied().filter(|name| *name != SESSION));
            let known = if known.is_empty() { "no parameters".into() } else { format!("only {}", known.join(", ")) };
            return Err(refused(format!("unknown parameter '{name}': this service takes {known}")));
        }
        if request.params[..at].iter().any(|(earlier, _)| earlier == name) {
            return Err(refused(format!("the parameter '{name}' is given twice: leave one out")));
        }
    }
    Ok(())
}

fn collection_parameter(request: &Request) -> Result<Option<&str>, ServiceError> {
    match COLLECTION.map(|name| request.param(name)) {
        [Some(one), Some(other)] if one != other => Err(refused("two parameters name a collection: leave one out")),
        [one, other] => Ok(one.or(other)),
    }
}

fn collection(request: &Request) -> Result<&str, ServiceError> {
    collection_parameter(request)?.ok_or_else(|| refused("the parameter 'collection' is missing"))
}

/// Returns the parameter `collection`, or else the data as a name.
fn named_collection(request: &Request) -> Result<&str, ServiceError> {
    match collection_parameter(request)? {
        None => str::from_utf8(&request.body).map_err(refused),
        Some(name) if request.body.is_empty() || request.body == name => Ok(name),
        // The data may be meant as a filter, but the service would read or delete the whole collection.
        Some(_) => Err(refused("this service takes only the name of a collection: leave out the data")),
    }
}

fn data<T: DeserializeOwned>(request: &Request) -> Result<T, ServiceError> {
    serde_json::from_slice(&request.body).map_err(|error| refused(format!("the data is no JSON object: {error}")))
}

fn text(value: &Value) -> Vec<u8> {
    value.to_string().into_bytes()
}

fn refused(why: impl ToString) -> ServiceError {
    (Effect::NotDone, why.to_string())
}

/// A read has no effect, whatever its error says.
fn unread(error: DocumentError) -> ServiceError {
    match error {
        DocumentError::Unknown(why) | DocumentError::Done(why) => refused(format!("{why}: try again")),
        other => refused(other),
    }
}

fn failed(error: DocumentError) -> ServiceError {
    // The error's own advice needs a key, and callers of these services cannot choose one.
    let advice: &str = "it may still arrive, and no key keeps a repetition from taking effect twice";
    let text: String = match &error {
        DocumentError::Unknown(why) => format!("it is unknown whether it is done ({why}): {advice}"),
        DocumentError::Done(why) => format!("done, but its answer is lost ({why}): do not repeat the call"),
        _ => error.to_string(),
    };
    (error.effect(), text)
}

#[cfg(test)]
#[test]
fn a_read_without_an_answer_is_not_done() {
    assert_eq!(unread(DocumentError::Unknown("late".into())), (Effect::NotDone, "late: try again".into()));
}

#[cfg(test)]
#[test]
fn a_named_service_advises_no_repetition_with_a_key() {
    for error in [DocumentError::Unknown("late".into()), DocumentError::Done("late".into())] {
        let (expected, (effect, text)) = (error.effect(), failed(error));
        assert!(effect == expected && text.contains("(late)") && !text.contains("its key"), "{text}");
    }
}
