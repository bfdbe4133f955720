//! The settings, and the handle of one topic.

use super::component::{CallbacksDue, Publish, Shared, Subscribe, TopicHost};
use super::subscription::{Entry, Missed, Subscription, queue};
use nodewright::{CallError, Encoding, Node, NodeHandle};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

const NAME_BYTES_MAX: usize = 256;
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Timeout of a publication. It never waits for subscribers, only for this node to be ready: for the peers' lists of
/// subscriptions after its start, or for a restart.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(10);

type Callback = Box<dyn FnMut(Entry) + Send>;

/// The settings for [`Node::has_topics`]: the callbacks of a node.
#[derive(Default)]
#[must_use]
#[non_exhaustive]
pub struct Topics {
    callbacks: Vec<(String, Callback)>,
}

impl Topics {
    /// Calls `call` with each message of the topic `name`, from the node's start on, and with [`Missed`] for each gap.
    /// It runs like the node's [other callbacks](Node::on_receive_message).
    ///
    /// If the callback panics, that message is not repeated, and the callback still gets the following ones.
    pub fn on<T: DeserializeOwned>(
        mut self,
        name: &str,
        mut call: impl FnMut(Result<T, Missed>) + Send + 'static,
    ) -> Self {
        self.callbacks.push((name.into(), Box::new(move |entry| call(entry.open()))));
        self
    }

    /// Adds the topics to a node.
    pub(crate) fn add_to(self, node: &mut Node) {
        let (shared, mut readers) = (Arc::new(Shared::default()), Vec::new());
        for (name, callback) in self.callbacks {
            if let Err(problem) = check_name(&name) {
                node.reject("Topics::on(..)", problem, "Topics::default().on(\"prices\", ..)");
            }
            let (writer, reader) = queue();
            shared.subscribers().add(&name, writer, true);
            readers.push((reader, callback));
        }
        let for_component = shared.clone();
        node.has_component(move || TopicHost::new(for_component.clone()));
        node.on_event(move |_: &CallbacksDue| {
            shared.clear_pending_event();
            // After a panic in a callback, the remaining entries must not wait for the next event. So catch the panic,
            // deliver them, and only then resume the first panic, which the node reports.
            let mut panic = None;
            for (reader, callback) in &mut readers {
                for entry in reader.try_iter().take(reader.len()) {
                    panic = panic.or(catch_unwind(AssertUnwindSafe(|| callback(entry))).err());
                }
            }
            if let Some(panic) = panic {
                resume_unwind(panic);
            }
        });
    }
}

/// Publishes and subscribes to messages of the type `T` under one name, which has 1 to 256 bytes.
///
/// Messages are [self-describing](Encoding::SelfDescribing), and have at most 1 MiB. Each blocking method has a twin
/// that returns a future, for actors, callbacks, tasks and the simulator.
#[non_exhaustive]
pub struct Topic<T> {
    node: NodeHandle,
    name: Arc<str>,
    message: PhantomData<fn(T) -> T>,
}

impl<T: Serialize + DeserializeOwned + 'static> Topic<T> {
    /// Sends a message to the present subscribers, also to those on this node. It never waits for a subscriber.
    ///
    /// After its start, a node waits up to 2 s for the subscriptions of the others before it publishes. A node that
    /// joins waits the whole time. A message that would arrive as another value is refused.
    ///
    /// # Errors
    /// The name or the message is beyond its limit, the message cannot be encoded, or the node has no topics.
    pub fn publish(&self, message: &T) -> Result<(), CallError> {
        self.node.call(self.publication(message)?, PUBLISH_TIMEOUT)
    }

    /// Subscribes. The subscription gets each message that is published after this call has returned, or a [`Missed`].
    ///
    /// The call waits until the connected nodes know of the subscription, at most for `timeout`.
    ///
    /// # Errors
    /// The name is beyond its limit, or the node has 16,384 subscriptions or no topics.
    pub fn subscribe(&self, timeout: Duration) -> Result<Subscription<T>, CallError> {
        let (call, subscription) = self.subscription()?;
        self.node.call(call, timeout).map(|()| subscription)
    }

    /// The future of [`Topic::publish`].
    pub fn publish_async(&self, message: &T) -> impl Future<Output = Result<(), CallError>> + Send + use<T> {
        let call = self.publication(message).map(|call| self.node.call_async(call, PUBLISH_TIMEOUT));
        async move { call?.await }
    }

    /// The future of [`Topic::subscribe`].
    pub fn subscribe_async(
        &self,
        timeout: Duration,
    ) -> impl Future<Output = Result<Subscription<T>, CallError>> + Send + use<T> {
        let call = self.subscription().map(|(call, subscription)| (self.node.call_async(call, timeout), subscription));
        async move {
            let (call, subscription) = call?;
            call.await.map(|()| subscription)
        }
    }

    pub(crate) fn new(node: NodeHandle, name: &str) -> Self {
        Topic { node, name: name.into(), message: PhantomData }
    }

    fn publication(&self, message: &T) -> Result<Publish, CallError> {
        check_name(&self.name).map_err(CallError::Refused)?;
        match Encoding::SelfDescribing
            .to_bytes(message)
            .map_err(|why| CallError::Refused(format!("the message {why}")))?
        {
            bytes if bytes.len() <= MESSAGE_BYTES_MAX => Ok(Publish(self.name.to_string(), bytes.into())),
            bytes => Err(CallError::Refused(format!(
                "the message has {} bytes, and the limit is {MESSAGE_BYTES_MAX}",
                bytes.len()
            ))),
        }
    }

    fn subscription(&self) -> Result<(Subscribe, Subscription<T>), CallError> {
        check_name(&self.name).map_err(CallError::Refused)?;
        let (writer, reader) = queue();
        Ok((Subscribe(self.name.to_string(), writer), Subscription::new(reader)))
    }
}

fn check_name(name: &str) -> Result<(), String> {
    match name.len() {
        1..=NAME_BYTES_MAX => Ok(()),
        bytes => Err(format!("the topic's name has {bytes} bytes: choose one of 1 to {NAME_BYTES_MAX} bytes")),
    }
}

impl<T> Clone for Topic<T> {
    fn clone(&self) -> Self {
        Topic { node: self.node.clone(), name: self.name.clone(), message: PhantomData }
    }
}

impl<T> fmt::Debug for Topic<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Topic({:?} on {:?})", self.name, self.node)
    }
}

impl fmt::Debug for Topics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.callbacks.iter().map(|(name, _)| name)).finish()
    }
}
