//! Answers the requests of `nodewright cluster`. Whoever may connect as a node may send them.

use super::super::builder::Node;
use super::super::running::Running;
use super::files;
use super::images::Images;
use super::messages::{ClusterRequest, SERVICE, encoded};
use crate::error::{CallError, Effect};
use crate::protocol::request::Request;

impl Node {
    /// Adds the service that every node with a log has.
    pub(in crate::node) fn has_cluster_service(&mut self) {
        let (node, images) = (self.later.clone(), Images::default());
        let handler = move |request: &Request| {
            let node = node.get().ok_or((Effect::NotDone, "the node is starting".into()))?;
            answer(node, &images, request).map_err(|error| match error {
                CallError::Refused(why) => (Effect::NotDone, why),
                error => (error.effect(), error.to_string()),
            })
        };
        if self.handlers.on_built_in_service(SERVICE, handler).is_err() {
            self.bad(".has_replicated_log(..)", format!("the service '{SERVICE}' exists already"), "rename your own");
        }
    }
}

fn answer(node: &Running, images: &Images, request: &Request) -> Result<Vec<u8>, CallError> {
    let unknown = |_| CallError::Refused("this version does not know the request: use the same version".into());
    // The client must still learn why a step has not ended in time.
    let timeout = request.timeout / 2;
    Ok(match postcard::from_bytes(&request.body).map_err(unknown)? {
        ClusterRequest::Members(false) => encoded(&node.members()?),
        ClusterRequest::Members(true) => encoded(&node.latest_members(timeout)?),
        ClusterRequest::Remove { id, skips_files } => encoded(&node.advance_removal(id, skips_files, timeout)?),
        ClusterRequest::Admit(id) => files::mark(node, id, false).map(|()| Vec::new())?,
        ClusterRequest::OpenImage => encoded(&images.open(node, timeout)?),
        ClusterRequest::ReadImage(number) => encoded(&images.read(number, timeout)?),
        ClusterRequest::Id => encoded(&node.call(crate::protocol::replicated_log::ReadStatus, timeout)?.group),
        ClusterRequest::Files(request) => files::answer(node, request, timeout)?,
    })
}
