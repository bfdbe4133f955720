//! Adds the directory to a node, and creates circles. The caller makes the circle's keys; a node gets only a public key.

use super::directory_part::{DirectoryPart, PART, Sharing};
use super::system_entropy;
use crate::base::codec::why_undecodable;
use crate::base::error::Effect;
use crate::node::{Node, NodeClient, Running};
use crate::service::sharing::directory::{CreateCircle, NAME};
use crate::service::sharing::error::SharingError;
use crate::service::sharing::invitation::{Invitation, InvitationDraft};
use crate::service::sharing::secret::encode;
use std::time::Duration;

const CREATE_CIRCLE: &str = "nodewright.create_circle";
const TIMEOUT: Duration = Duration::from_secs(60);

impl Node {
    /// Adds the directory for picture sharing. A [`Peer`](super::Peer) reaches the directory on the node's port.
    ///
    /// The call also adds the replicated log. With [`Node::has_ring`], the cluster stores encrypted copies, so pictures
    /// arrive while their owner is away. Use the same calls on all voters. Needs the feature `sharing`, which is on by
    /// default.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// assert!(Node::new("alpha", 7400, 5).has_sharing_directory("data").has_ring("data").plan().is_ok());
    /// ```
    pub fn has_sharing_directory(&mut self, settings: impl Into<Sharing>) -> &mut Self {
        let settings = settings.into();
        let call = format!(".has_sharing_directory({:?})", settings.dir);
        if !(4..=500).contains(&settings.max_connections) {
            let call = format!("Sharing::max_connections({})", settings.max_connections);
            self.reject(call, "the value is out of range", "a value from 4 to 500");
        }
        self.log_at(settings.dir.clone(), call.clone());
        match system_entropy() {
            Ok(entropy) => self.add_part(PART, DirectoryPart { settings, entropy, call }),
            Err(error) => self.reject(call, error, "allow this process to call getrandom"),
        };
        // A second call replaces the settings, and keeps the first handler.
        let _ = self.on_built_in_service(CREATE_CIRCLE, |node, request, _| {
            let terms =
                postcard::from_bytes(&request.body).map_err(|error| (Effect::NotDone, why_undecodable(error)))?;
            let created = node.call(CreateCircle(terms), request.timeout);
            created.map(|created| encode(&created)).map_err(|error| (error.effect(), error.to_string()))
        });
        self
    }
}

impl Running {
    /// Creates a circle, and returns an invitation for its first `people`. Blocks for at most a minute.
    ///
    /// `servers` are the addresses at which these people reach the cluster's nodes. The cluster does not store the
    /// invitation. Members invite further people with [`Peer::invite`](super::Peer::invite).
    ///
    /// # Errors
    /// The node has no directory, or no majority answers. Calling again is harmless.
    pub fn create_circle(
        &self,
        servers: impl IntoIterator<Item = impl ToString>,
        people: u32,
        valid_for: Duration,
    ) -> Result<Invitation, SharingError> {
        if self.plan().components.iter().all(|component| component.name != NAME) {
            return Err(SharingError::Invalid("this node has no directory: add .has_sharing_directory(..)".into()));
        }
        let draft = InvitationDraft::for_new_circle(people, valid_for, &mut system_entropy()?);
        let (cluster, circle) = self.call(CreateCircle(draft.terms), TIMEOUT)?;
        Ok(draft.finish(servers.into_iter().map(|server| server.to_string()).collect(), cluster, circle))
    }
}

impl NodeClient {
    /// Creates a circle as [`Running::create_circle`] does, with the addresses of this client. The key for the circle's
    /// titles never reaches a node.
    ///
    /// # Errors
    /// The nodes have no directory, or no majority answers. Calling again is harmless.
    pub fn create_circle(&mut self, people: u32, valid_for: Duration) -> Result<Invitation, SharingError> {
        let draft = InvitationDraft::for_new_circle(people, valid_for, &mut system_entropy()?);
        let created = self.send_data(&encode(&draft.terms), CREATE_CIRCLE)?;
        let (cluster, circle) = postcard::from_bytes(&created).map_err(|_| SharingError::Unknown)?;
        Ok(draft.finish(self.addresses.clone(), cluster, circle))
    }
}
