//! The static description of a component. The resolver composes nodes using only these manifests.

use crate::base::event::EventType;
use crate::base::id::Kind;

/// A component's stable name: its wire kind is derived from it.
pub type ComponentName = &'static str;

/// Something that a component offers to others, by name: `"failure_detector"`,
/// `"failure_detector.accurate"`, `"delivery.uniform"`.
pub type Capability = &'static str;

/// How a component is run.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub enum RunMode {
    /// On a thread of its own.
    #[default]
    Thread,
    /// On its own thread, or inline: while the component is idle, a thread that passes an input may run it directly.
    /// This saves about 20 us for waking a thread. Only for components whose steps are short and never block.
    Inline,
}

/// Selects whether a component's failure restarts the component or the whole node.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub enum RestartPolicy {
    /// The node restarts as a new incarnation, because losing the component's state would break a guarantee.
    RestartNode,
    /// Only the component restarts. After 5 restarts within 30 s, the node restarts instead.
    #[default]
    RestartComponent,
}

/// A capability that cannot be combined with a component, and the reason.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ComponentConflict {
    /// The conflicting capability.
    pub capability: Capability,
    /// The reason, shown in the error message.
    pub why: &'static str,
    /// The builder call that fixes the conflict.
    pub fix: &'static str,
}

/// A component's description of itself.
#[derive(Clone, Debug, Default)]
pub struct Manifest {
    /// Stable name, unique in a node.
    pub name: ComponentName,
    /// Capabilities that the component offers to others.
    pub provides: Vec<Capability>,
    /// Capabilities that the component needs. A missing provider is added if there is a default.
    pub requires: Vec<Capability>,
    /// Capabilities that the component uses if they are present.
    pub wants: Vec<Capability>,
    /// Capabilities that must be absent from the node.
    pub conflicts: Vec<ComponentConflict>,
    /// Event types that the component receives.
    pub subscribes: Vec<EventType>,
    /// Selects the threads that may run the component.
    pub run_mode: RunMode,
    /// Selects whether a failure restarts the component or the node.
    pub restart_policy: RestartPolicy,
    /// Whether the component receives link acknowledgements (`Input::Credit`).
    pub wants_credit: bool,
    /// Whether the component receives samples of the machine's load (`Input::Load`), about once a second. The load is
    /// measured only if a component sets this flag.
    pub wants_load: bool,
    /// Number of threads reserved for this component's jobs. With 0, the jobs run on the shared worker pool.
    /// The simulator has no threads and ignores the number.
    pub job_threads: usize,
    /// Client protocols that the component serves on the node's port, each identified by the first bytes of a
    /// connection. An empty prefix matches all remaining connections that send data. Only one component per node may
    /// use the empty prefix.
    pub client_protocols: Vec<&'static [u8]>,
    /// Whether the component stores its files directly in the node's directory, where users can find them easily.
    /// By default, it uses a subdirectory with its name.
    pub uses_node_directory: bool,
    /// The guarantee, with its failure assumption, for the plan.
    pub guarantee: &'static str,
    /// Returns the component's maximum memory use in bytes, for `peers` other nodes.
    pub memory_ceiling: Option<fn(peers: usize) -> u64>,
}

impl Manifest {
    /// Creates a manifest with this name and defaults for all other fields.
    pub fn new(name: ComponentName) -> Self {
        Manifest { name, ..Manifest::default() }
    }

    /// The component's wire kind.
    pub fn kind(&self) -> Kind {
        Kind::of(self.name)
    }

    /// Returns the event types that a driver passes to the component's adapter: the subscribed ones, and always
    /// `Suspicion`, which the adapter needs to keep its table of members up to date.
    pub(crate) fn events(&self) -> Vec<EventType> {
        let suspicion = EventType::of::<super::members::Suspicion>();
        self.subscribes.iter().copied().filter(|event| *event != suspicion).chain([suspicion]).collect()
    }
}
