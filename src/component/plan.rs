//! The resolver's result in human-readable form: a node's components and the reason why each is included.

use super::wiring::listed;
use super::{Capability, ComponentName, Manifest, RestartPolicy, RunMode};
use crate::base::id::Kind;
use std::fmt;

/// A resolved composition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Properties of the whole node, as names and values.
    pub about: Vec<(String, String)>,
    /// The components in start order; they stop in reverse.
    pub components: Vec<Planned>,
    /// The number of other nodes for which memory ceilings are given.
    pub peers: usize,
}

/// One component of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Planned {
    /// The name in the component's manifest.
    pub name: ComponentName,
    /// The number that identifies the component on the wire.
    pub kind: Kind,
    /// The builder call that adds the component.
    pub call: String,
    /// The reason why the component is included.
    pub why: InclusionReason,
    /// Capabilities that the component provides.
    pub provides: Vec<Capability>,
    /// Required and wanted capabilities, each with its provider.
    pub uses: Vec<(Capability, ComponentName)>,
    /// The component's guarantee and its failure assumption.
    pub guarantee: &'static str,
    /// Maximum memory use in bytes, for [`Plan::peers`] other nodes.
    pub memory_ceiling: Option<u64>,
    /// Selects the threads that may run the component.
    pub run: RunMode,
    /// Selects whether a failure restarts the component or the node.
    pub role: RestartPolicy,
}

/// Why a component is part of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InclusionReason {
    /// A builder call requested the component.
    AskedFor,
    /// The component is the default provider of a required capability.
    Required {
        /// The requiring components, each with the required capability.
        by: Vec<(ComponentName, Capability)>,
    },
}

impl Planned {
    pub(super) fn new(manifest: &Manifest, call: &str, why: InclusionReason, peers: usize) -> Self {
        Planned {
            name: manifest.name,
            kind: manifest.kind(),
            call: call.into(),
            why,
            provides: manifest.provides.clone(),
            uses: Vec::new(),
            guarantee: manifest.guarantee,
            memory_ceiling: manifest.memory_ceiling.map(|ceiling| ceiling(peers)),
            run: manifest.run_mode,
            role: manifest.restart_policy,
        }
    }
}

impl Plan {
    /// Returns the number of component threads. Links and the worker pool use additional threads.
    pub fn threads(&self) -> usize {
        self.components.len()
    }

    /// Returns the sum of the components' memory ceilings in bytes. Components without a ceiling are skipped.
    pub fn memory_ceiling(&self) -> u64 {
        self.components.iter().filter_map(|component| component.memory_ceiling).sum()
    }

    /// The component named `name`.
    pub fn component(&self, name: &str) -> Option<&Planned> {
        self.components.iter().find(|component| component.name == name)
    }
}

/// Formats a size in B, KiB, MiB or GiB.
fn bytes_text(bytes: u64) -> String {
    match bytes {
        0..1024 => format!("{bytes} B"),
        1024..0x10_0000 => format!("{:.1} KiB", bytes as f64 / 1024.0),
        0x10_0000..0x4000_0000 => format!("{:.1} MiB", bytes as f64 / 1_048_576.0),
        _ => format!("{:.1} GiB", bytes as f64 / 1_073_741_824.0),
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, value) in &self.about {
            writeln!(f, "{name}: {value}")?;
        }
        let s = if self.peers == 1 { "" } else { "s" };
        writeln!(f, "{} components in start order, memory for {} peer{s}:", self.components.len(), self.peers)?;
        for component in &self.components {
            writeln!(f, "  {} {:?}", component.name, component.kind)?;
            match &component.why {
                InclusionReason::AskedFor => writeln!(f, "    asked for by {}", component.call)?,
                InclusionReason::Required { by } => {
                    let by = by.iter().map(|(name, capability)| format!("{name} requires \"{capability}\""));
                    writeln!(f, "    added because {}; to add it explicitly, use {}", listed(by), component.call)?;
                }
            }
            if !component.guarantee.is_empty() {
                writeln!(f, "    guarantee: {}", component.guarantee)?;
            }
            if !component.uses.is_empty() {
                let uses = component.uses.iter().map(|(capability, name)| format!("\"{capability}\" of {name}"));
                writeln!(f, "    uses {}", listed(uses))?;
            }
            let run = match component.run {
                RunMode::Thread => "a thread of its own",
                RunMode::Inline => "a thread of its own, run inline while idle",
            };
            let role = match component.role {
                RestartPolicy::RestartNode => "a panic restarts the node",
                RestartPolicy::RestartComponent => "a panic restarts only the component",
            };
            let memory = component
                .memory_ceiling
                .map_or("no stated memory ceiling".into(), |bytes| format!("memory at most {}", bytes_text(bytes)));
            writeln!(f, "    {run}; {role}; {memory}")?;
        }
        write!(
            f,
            "{} component threads, memory at most {} as stated",
            self.threads(),
            bytes_text(self.memory_ceiling())
        )
    }
}
