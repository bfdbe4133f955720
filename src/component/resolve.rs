//! Resolves builder calls into a component stack. The order of the calls does not matter. Missing components that
//! have a default are added, and the plan gives the reason. All faults are reported together.
//!
//! Components start after the components that they require (Kahn's topological sort). Among the ready components,
//! the resolver prefers those whose wanted capabilities have started, and then sorts by name. So `wants` affects the
//! order, but a cycle through `wants` is allowed.
//!
//! The result is a [`Plan`], which lists the components and why each is included, or a [`WiringReport`], in which each
//! fault names the builder calls that caused it and suggests a fix.

use super::{Capability, ComponentName, ComponentStack, Factory, Manifest, RestartPolicy, RunMode};
use crate::base::error::Effect;
use crate::base::id::Kind;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A component and the builder call that adds it.
#[derive(Clone, Debug)]
pub struct RequestedComponent {
    /// Creates the component.
    pub factory: Factory,
    /// The call, as a user writes it: `.has_reliable_delivery()`.
    pub call: String,
}

impl RequestedComponent {
    /// Pairs a factory with the builder call that added it.
    pub fn new(factory: Factory, call: impl Into<String>) -> Self {
        RequestedComponent { factory, call: call.into() }
    }

    fn manifest(&self) -> &Manifest {
        self.factory.manifest()
    }

    fn named(&self) -> (ComponentName, String) {
        (self.manifest().name, self.call.clone())
    }

    fn provides(&self, capability: Capability) -> bool {
        self.manifest().provides.contains(&capability)
    }
}

/// The resolver's action for a required capability that has no provider.
#[derive(Clone, Debug)]
pub enum WhenMissing {
    /// This component is added.
    Add(RequestedComponent),
    /// A fault is reported: the capability is an assumption that only the user can declare.
    Assume {
        /// The assumption, in words.
        assumption: &'static str,
        /// The builder call that declares the assumption.
        fix: String,
    },
}

/// Maps each capability to the resolver's action if the capability is missing.
pub type Catalogue = BTreeMap<Capability, WhenMissing>;

/// Composes the node named `node` from the requested components. The plan calculates its memory ceilings for
/// `peers` other nodes.
///
/// # Errors
/// Returns all faults in one report.
pub fn resolve(
    node: &str,
    mut asked: Vec<RequestedComponent>,
    catalogue: &Catalogue,
    peers: usize,
) -> Result<(ComponentStack, Plan), WiringReport> {
    asked.sort_by_cached_key(RequestedComponent::named);
    let asked_for = asked.len();
    let mut composition = Composition { parts: asked, faults: BTreeSet::new() };
    composition.add_defaults(catalogue);
    let ambiguous = composition.check_ambiguity();
    composition.check_names(&ambiguous);
    composition.check_exclusions();
    let order = composition.start_order();
    if !composition.faults.is_empty() {
        return Err(WiringReport { node: node.into(), faults: composition.faults.into_iter().collect() });
    }
    let components = order.iter().map(|&at| composition.planned(at, at < asked_for, peers)).collect();
    let factories = order.iter().map(|&at| composition.parts[at].factory.clone()).collect();
    Ok((ComponentStack { factories }, Plan { about: Vec::new(), components, peers }))
}

struct Composition {
    /// The requested components, sorted by name, followed by the added defaults.
    parts: Vec<RequestedComponent>,
    faults: BTreeSet<WiringFault>,
}

impl Composition {
    fn providers(&self, capability: Capability) -> impl Iterator<Item = usize> + '_ {
        (0..self.parts.len()).filter(move |&at| self.parts[at].provides(capability))
    }

    fn requiring(&self, capability: Capability) -> Vec<(ComponentName, String)> {
        self.parts
            .iter()
            .filter(|part| part.manifest().requires.contains(&capability))
            .map(RequestedComponent::named)
            .collect()
    }

    fn unprovided(&self) -> BTreeSet<Capability> {
        let required = self.parts.iter().flat_map(|part| part.manifest().requires.iter().copied());
        required.filter(|capability| self.providers(capability).next().is_none()).collect()
    }

    /// Adds the default provider for each missing capability, and reports the capabilities without a default.
    /// The loop ends because each round settles one capability.
    fn add_defaults(&mut self, catalogue: &Catalogue) {
        let mut hopeless = BTreeSet::new();
        while let Some(capability) = self.unprovided().into_iter().find(|missing| !hopeless.contains(missing)) {
            match catalogue.get(capability) {
                Some(WhenMissing::Add(part)) if part.provides(capability) => self.parts.push(part.clone()),
                _ => {
                    hopeless.insert(capability);
                }
            }
        }
        for capability in hopeless {
            let by = self.requiring(capability);
            self.faults.insert(match catalogue.get(capability) {
                Some(WhenMissing::Assume { assumption, fix }) => {
                    WiringFault::Assumption { capability, assumption, by, fix: fix.clone() }
                }
                _ => WiringFault::Missing { capability, by },
            });
        }
    }

    /// Reports duplicate names and clashing kinds. Components already reported as ambiguous do not count as duplicates.
    fn check_names(&mut self, ambiguous: &BTreeSet<(ComponentName, String)>) {
        let mut names = BTreeMap::<ComponentName, Vec<String>>::new();
        let mut kinds = BTreeMap::<Kind, (ComponentName, String)>::new();
        for part in &self.parts {
            let (name, call) = part.named();
            if !ambiguous.contains(&(name, call.clone())) {
                names.entry(name).or_default().push(call.clone());
            }
            let (other, other_call) = kinds.entry(part.manifest().kind()).or_insert_with(|| (name, call.clone()));
            if *other != name {
                let (names, calls) = ([*other, name], [other_call.clone(), call]);
                self.faults.insert(WiringFault::KindClash { names, calls });
            }
        }
        let twice = names.into_iter().filter(|(_, calls)| calls.len() > 1);
        self.faults.extend(twice.map(|(name, calls)| WiringFault::DuplicateName { name, calls }));
    }

    fn check_exclusions(&mut self) {
        let mut found = Vec::new();
        for (at, part) in self.parts.iter().enumerate() {
            for exclusion in &part.manifest().conflicts {
                let capability = exclusion.capability;
                for provider in self.providers(capability).filter(|provider| *provider != at) {
                    let (by, provider) = (part.named(), self.parts[provider].named());
                    let (why, fix) = (exclusion.why, exclusion.fix);
                    found.push(WiringFault::Excluded { by, capability, provider, why, fix });
                }
            }
        }
        self.faults.extend(found);
    }

    /// Reports each required or wanted capability that has several providers, and returns these providers.
    fn check_ambiguity(&mut self) -> BTreeSet<(ComponentName, String)> {
        let mut users = BTreeMap::<Capability, BTreeSet<ComponentName>>::new();
        for part in &self.parts {
            for capability in part.manifest().requires.iter().chain(&part.manifest().wants) {
                users.entry(capability).or_default().insert(part.manifest().name);
            }
        }
        let mut ambiguous = BTreeSet::new();
        for (capability, by) in users {
            let providers: BTreeSet<_> = self.providers(capability).map(|at| self.parts[at].named()).collect();
            if providers.len() > 1 {
                ambiguous.extend(providers.iter().cloned());
                let (providers, by) = (providers.into_iter().collect(), by.into_iter().collect());
                self.faults.insert(WiringFault::Ambiguous { capability, providers, by });
            }
        }
        ambiguous
    }

    /// Returns the components that provide one of `capabilities`, and so should start before the component with the
    /// index `at`. Skips the capabilities that this component provides itself.
    fn below(&self, at: usize, capabilities: &[Capability]) -> BTreeMap<usize, Capability> {
        let of_others = capabilities.iter().copied().filter(|capability| !self.parts[at].provides(capability));
        of_others.flat_map(|capability| self.providers(capability).map(move |below| (below, capability))).collect()
    }

    fn start_order(&mut self) -> Vec<usize> {
        let hard: Vec<_> =
            (0..self.parts.len()).map(|at| self.below(at, &self.parts[at].manifest().requires)).collect();
        let soft: Vec<_> = (0..self.parts.len()).map(|at| self.below(at, &self.parts[at].manifest().wants)).collect();
        let mut left: BTreeSet<usize> = (0..self.parts.len()).collect();
        let mut order = Vec::new();
        while !left.is_empty() {
            let met = |needs: &BTreeMap<usize, Capability>| !needs.keys().any(|need| left.contains(need));
            let ready = left.iter().copied().filter(|&at| met(&hard[at]));
            match ready.min_by_key(|&at| (!met(&soft[at]), self.parts[at].manifest().name)) {
                Some(next) => {
                    left.remove(&next);
                    order.push(next);
                }
                None => self.take_circle(&hard, &mut left),
            }
        }
        order
    }

    /// Reports one dependency cycle and removes it from `left`. Each remaining component requires another remaining
    /// component, so following the requirements always leads to a cycle.
    fn take_circle(&mut self, hard: &[BTreeMap<usize, Capability>], left: &mut BTreeSet<usize>) {
        let mut path: Vec<(usize, Capability)> = Vec::new();
        let mut next = left.first().copied();
        while let Some(at) = next {
            if let Some(start) = path.iter().position(|(seen, _)| *seen == at) {
                path.drain(..start);
                break;
            }
            let need = hard[at].iter().find(|(need, _)| left.contains(need));
            path.extend(need.map(|(_, capability)| (at, *capability)));
            next = need.map(|(need, _)| *need);
        }
        for (at, _) in &path {
            left.remove(at);
        }
        let circle = path.iter().map(|(at, capability)| (self.parts[*at].manifest().name, *capability)).collect();
        let calls = path.iter().map(|(at, _)| self.parts[*at].call.clone()).collect();
        self.faults.insert(WiringFault::Cyclic { circle, calls });
    }

    fn planned(&self, at: usize, asked_for: bool, peers: usize) -> Planned {
        let part = &self.parts[at];
        let why = if asked_for {
            InclusionReason::AskedFor
        } else {
            let by = self.parts.iter().flat_map(|user| {
                let used = user.manifest().requires.iter().filter(|capability| part.provides(capability));
                used.map(|capability| (user.manifest().name, *capability))
            });
            InclusionReason::Required { by: by.collect::<BTreeSet<_>>().into_iter().collect() }
        };
        let mut planned = Planned::new(part.manifest(), &part.call, why, peers);
        for capability in part.manifest().requires.iter().chain(&part.manifest().wants) {
            let providers = self.providers(capability).filter(|provider| *provider != at);
            planned.uses.extend(providers.map(|provider| (*capability, self.parts[provider].manifest().name)));
        }
        planned
    }
}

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

/// All faults of a composition, found in one pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WiringReport {
    /// The node's name.
    pub node: String,
    /// The faults. Their order is independent of the order of the builder calls.
    pub faults: Vec<WiringFault>,
}

impl WiringReport {
    /// Returns [`Effect::NotDone`]: this error never changes data.
    pub fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

/// One fault of a composition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum WiringFault {
    /// A builder call received an invalid value.
    BadValue {
        /// The call as it was written.
        call: String,
        /// The reason why the value is invalid.
        problem: String,
        /// The suggested fix.
        fix: String,
    },
    /// Two components have the same name.
    DuplicateName {
        /// The name.
        name: ComponentName,
        /// The builder calls that added the components.
        calls: Vec<String>,
    },
    /// Two names hash to the same wire kind.
    KindClash {
        /// The names.
        names: [ComponentName; 2],
        /// The builder calls that added the components.
        calls: [String; 2],
    },
    /// A required capability lacks both a provider and a default.
    Missing {
        /// The missing capability.
        capability: Capability,
        /// The components that require the capability, with their builder calls.
        by: Vec<(ComponentName, String)>,
    },
    /// A component depends on an assumption that the user has not declared.
    Assumption {
        /// The capability that represents the assumption.
        capability: Capability,
        /// The assumption, in words.
        assumption: &'static str,
        /// The components that require the capability, with their builder calls.
        by: Vec<(ComponentName, String)>,
        /// The builder call that declares the assumption.
        fix: String,
    },
    /// Several components provide a capability that must have a single provider.
    Ambiguous {
        /// The capability.
        capability: Capability,
        /// The providers, with their builder calls.
        providers: Vec<(ComponentName, String)>,
        /// The components that require or want the capability.
        by: Vec<ComponentName>,
    },
    /// The requirements of several components form a cycle.
    Cyclic {
        /// Each component with the capability that it requires from the next component.
        circle: Vec<(ComponentName, Capability)>,
        /// The builder calls that added the components.
        calls: Vec<String>,
    },
    /// A component conflicts with a capability of another component.
    Excluded {
        /// The component that declares the conflict, with its builder call.
        by: (ComponentName, String),
        /// The conflicting capability.
        capability: Capability,
        /// The provider of the capability, with its builder call.
        provider: (ComponentName, String),
        /// The reason for the conflict.
        why: &'static str,
        /// The builder call that fixes the conflict.
        fix: &'static str,
    },
}

/// Formats the items as `a, b and c`, or as `nothing` if there are none.
fn listed<T: fmt::Display>(items: impl IntoIterator<Item = T>) -> String {
    let mut texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    match texts.pop() {
        None => "nothing".into(),
        Some(last) if texts.is_empty() => last,
        Some(last) => format!("{} and {last}", texts.join(", ")),
    }
}

fn with_calls(parts: &[(ComponentName, String)]) -> String {
    listed(parts.iter().map(|(name, call)| format!("{name} ({call})")))
}

impl WiringFault {
    /// Returns the suggested fix.
    pub fn fix(&self) -> String {
        match self {
            WiringFault::BadValue { fix, .. } | WiringFault::Assumption { fix, .. } => fix.clone(),
            WiringFault::DuplicateName { calls, .. } => format!("keep one of {}", listed(calls)),
            WiringFault::KindClash { names, .. } => {
                format!("give {} or {} another name in its manifest", names[0], names[1])
            }
            WiringFault::Missing { capability, .. } if let Some(name) = capability.strip_prefix("actor.") => {
                format!(".has_actors(..) for the type '{name}', at least with .hosts(false)")
            }
            WiringFault::Missing { capability, .. } => {
                format!(".has_component(|| ...) with a component whose manifest provides \"{capability}\"")
            }
            WiringFault::Ambiguous { providers, .. } => {
                format!("keep one of {}", listed(providers.iter().map(|(_, call)| call)))
            }
            WiringFault::Cyclic { calls, .. } => {
                format!("remove one of {}, or let one of them want instead of require", listed(calls))
            }
            WiringFault::Excluded { fix, .. } => (*fix).into(),
        }
    }
}

impl fmt::Display for WiringFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WiringFault::BadValue { call, problem, .. } => write!(f, "{call}: {problem}"),
            WiringFault::DuplicateName { name, calls } => {
                write!(f, "{} components are named {name}: {}", calls.len(), listed(calls))
            }
            WiringFault::KindClash { names: [a, b], calls: [call_a, call_b] } => {
                write!(f, "{a} ({call_a}) and {b} ({call_b}) hash to one wire kind")
            }
            WiringFault::Missing { capability, by } => {
                write!(f, "nothing provides \"{capability}\", which {} requires", with_calls(by))
            }
            WiringFault::Assumption { capability, assumption, by, .. } => {
                write!(f, "{} requires \"{capability}\": you must declare that {assumption}", with_calls(by))
            }
            WiringFault::Ambiguous { capability, providers, by } => {
                write!(f, "{} all provide \"{capability}\", of which {} needs one", with_calls(providers), listed(by))
            }
            WiringFault::Cyclic { circle, .. } => {
                let steps = circle.iter().map(|(name, capability)| format!("{name} requires \"{capability}\" of"));
                write!(
                    f,
                    "{} {}",
                    steps.collect::<Vec<_>>().join(" "),
                    circle.first().map_or("itself", |(name, _)| name)
                )
            }
            WiringFault::Excluded { by, capability, provider, why, .. } => {
                write!(
                    f,
                    "{} ({}) conflicts with \"{capability}\", which {} ({}) provides: {why}",
                    by.0, by.1, provider.0, provider.1
                )
            }
        }
    }
}

impl fmt::Display for WiringReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (n, s) = (self.faults.len(), if self.faults.len() == 1 { "" } else { "s" });
        write!(f, "{n} fault{s} in the composition of node \"{}\":", self.node)?;
        for (i, fault) in self.faults.iter().enumerate() {
            write!(f, "\n{}. {fault}\n   fix: {}", i + 1, fault.fix())?;
        }
        Ok(())
    }
}

impl std::error::Error for WiringReport {}
