//! The election of a leader: its settings, and the call that adds it to a node.

use super::super::part::Part;
use super::Node;
use crate::base::settings::{Setting, Wrong, settings};
use crate::component::{Factory, RequestedComponent};
use crate::protocol::election::{self, Election, ElectionMode, LeaderView, RankBy};
use std::time::Duration;
use toml::Value;

settings! {
    /// Election of one leader among the voters. The same on all voters.
    LeaderElection = "election" {
        /// Rule for the winner: "id", the highest name or chosen id, or "load", the least loaded node.
        by: RankBy = RankBy::Id;
        /// Base timeout of an election, about as long as the failure detector needs to suspect a node. At least 40 ms.
        ///
        /// A shorter time finds a leader sooner and starts more needless elections. Default: 2 s.
        timeout: Duration = Duration::from_secs(2);
        /// A much better node may replace a leader that works, at the earliest after 60 seconds.
        pre_emption: bool = false;
        /// Nodes elect a leader without a majority, so each side of a partition can have a leader. A node without a
        /// replicated log starts only with this setting.
        elect_in_minority: bool = false;
    }
}

/// An election by id or by load, with the default settings.
impl From<RankBy> for LeaderElection {
    fn from(by: RankBy) -> Self {
        LeaderElection::default().by(by)
    }
}

impl Setting for RankBy {
    fn accepts() -> String {
        "one of \"id\", \"load\"".into()
    }

    fn read(value: &Value) -> Option<Self> {
        match value.as_str()? {
            "id" => Some(RankBy::Id),
            "load" => Some(RankBy::Load),
            _ => None,
        }
    }

    fn write(&self) -> Option<String> {
        Some(if *self == RankBy::Id { "\"id\"" } else { "\"load\"" }.into())
    }

    fn variable(text: &str) -> Value {
        String::variable(text)
    }
}

impl Node {
    /// Adds the election of a leader. All voters agree on one leader: the node with the highest name, or
    /// the least loaded one ([`RankBy::Load`] needs the feature `load`, which is on by default).
    ///
    /// With a replicated log (*safe mode*), a leader needs a majority, and an
    /// [`Epoch`](crate::protocol::election::Epoch) has at most one leader, also during partitions.
    /// Without a log (*textbook mode*), each side of a partition elects a leader, so the node starts only if you accept
    /// that with [`LeaderElection::elect_in_minority`]. The event
    /// [`LeaderElected`](crate::protocol::election::LeaderElected) reports every change. Receivers of a
    /// leader's commands reject earlier epochs with a [`Fence`](crate::protocol::election::Fence).
    ///
    /// Epoch numbers rise, but can skip values. A node without a directory derives its numbers from the clock.
    ///
    /// ```
    /// use nodewright::{LeaderElected, LeaderElection, Node, RankBy};
    /// use std::time::Duration;
    ///
    /// let mut node = Node::new("alpha", 0, 5);
    /// node.has_election(RankBy::Id)
    ///     .on_event::<LeaderElected>(|it| println!("{} leads in epoch {}", it.name, it.epoch.number));
    /// assert!(node.plan().is_err(), "a partition would give two leaders");
    ///
    /// node.has_election(LeaderElection::from(RankBy::Id).elect_in_minority(true).timeout(Duration::from_secs(1)));
    /// assert!(node.plan().expect("that is accepted").to_string().contains("textbook mode"));
    /// ```
    pub fn has_election(&mut self, election: impl Into<LeaderElection>) -> &mut Self {
        let election = election.into();
        let call = format!(".has_election(RankBy::{:?})", election.by);
        if self.election.as_ref().is_some_and(|(other, _)| other.by != election.by) {
            self.add_fault(&call, "the leader is elected by id or by load, not by both", "keep one of the two calls");
        }
        if election.by == RankBy::Load && cfg!(not(feature = "load")) {
            self.add_fault(&call, "this program was built without measuring load", "build it with the feature `load`");
        }
        self.election = Some((election, call));
        self
    }

    pub(in crate::node) fn election_component(&self, leader: &LeaderView) -> Option<RequestedComponent> {
        let (_, call) = self.election.as_ref()?;
        let (config, leader) = (self.election_config(), leader.clone());
        Some(RequestedComponent::new(Factory::new(move || Election::new(config).shown_in(leader.clone())), call))
    }

    /// Returns the election's configuration. It selects safe mode if the node has a log, unless `elect_in_minority` is
    /// set.
    fn election_config(&self) -> election::Config {
        let settings = self.election.as_ref().map(|(settings, _)| settings.clone()).unwrap_or_default();
        let safe = self.has_log() && !settings.elect_in_minority;
        election::Config {
            by: settings.by,
            mode: if safe { ElectionMode::Safe } else { ElectionMode::Textbook },
            timeout: settings.timeout,
            start_delay: settings.timeout / 8,
            lease: settings.timeout * 3 / 4,
            pre_emption: settings.pre_emption,
            ..election::Config::default()
        }
    }
}

/// The part that checks the election's settings. The settings themselves are a field of `Node`, because other parts
/// read them.
pub(in crate::node) struct ElectionPart;

impl Part for ElectionPart {
    fn check(&self, node: &Node) -> Vec<Wrong> {
        let (mut wrong, config) = (Vec::new(), node.election_config());
        if let Some(problem) = config.fault() {
            let call = format!("LeaderElection::timeout({:?})", config.timeout);
            wrong.push(Wrong::new(call, problem, "timeout(Duration::from_secs(2))"));
        }
        if let Some((settings, call)) = &node.election
            && !node.has_log()
            && !settings.elect_in_minority
        {
            wrong.push(Wrong::new(
                call,
                "without a replicated log, each side of a partition elects its own leader",
                "add .has_replicated_log(\"data\"), or accept two leaders with LeaderElection::elect_in_minority(true); \
                 in a file, set election.elect_in_minority",
            ));
        }
        if let (Some((_, call)), true) = (&node.election, node.is_joiner() && config.mode != ElectionMode::Safe) {
            let problem = "this node joins a replicated log, but only configured voters take part in textbook mode";
            wrong.push(Wrong::new(
                call,
                problem,
                "do not let a minority elect a leader, or remove the election from this node",
            ));
        }
        wrong
    }
}
