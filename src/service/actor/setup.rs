//! Adds one type of actors to a node.

use super::admin::{PageStates, serve, service_name};
use super::component::{ActorHost, Flush, HandOver};
use super::definition::Actor;
use super::handle::{ActorHandle, explained};
use super::registry::Registry;
use super::relay::Receivers;
use super::settings::Actors;
use super::tells::Unflushed;
use nodewright::Node;
use nodewright::machine::{Consistency, Read};
use std::marker::PhantomData;
use std::sync::Arc;

impl<A: Actor> Actors<A> {
    pub(crate) fn add_to(self, node: &mut Node) {
        self.mistakes().for_each(|(call, problem, fix)| _ = node.reject(call, problem, fix));
        if let Some(access) = self.limits.page {
            let states = PageStates(ActorHandle::<A>::new(node.handle()));
            node.shows_states(A::NAME, access, states);
        }
        let receivers = Vec::from_iter(self.receivers.values().map(|receiver| receiver.component));
        let (hosts, settings, handle) = (self.limits.hosts, Arc::new(self.sends_to::<A>()), node.handle());
        let (unflushed, actors) = (Unflushed::default(), ActorHandle::<A>::new(node.handle()));
        node.has_state_machine(Registry::<A>::new)
            .has_component(move || ActorHost::new(settings.clone(), handle.clone(), unflushed.clone()))
            .on_service(&service_name(A::NAME), move |_, request| serve(&actors, request));
        if hosts && !receivers.is_empty() {
            node.has_component(move || Receivers::<A>::new(receivers.clone()));
        }
        node.before_leave(move |node, timeout| {
            let until = node.now() + timeout;
            // The component takes no call before the first host has joined, and that may never happen.
            let is_unused = Read::new(Consistency::Stale, |it: &Registry<A>| it.placement().places().is_empty());
            if !hosts && node.call(is_unused, timeout)? {
                return Ok(());
            }
            node.call(HandOver::<A>(true, PhantomData), timeout).map_err(explained::<A>)?;
            // Failed tells are no reason to stay. If the node stays anyway, the next flush reports them.
            let _ = node.call(Flush::<A>(PhantomData), until.since(node.now()));
            Ok(())
        });
    }
}
