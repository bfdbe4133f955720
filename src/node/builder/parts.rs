//! The components that a node is composed of: detectors, deliveries, clocks.

use super::Node;
use crate::protocol::delivery::Delivery;
use crate::protocol::failure_detector;
use std::time::Duration;

impl Node {
    fn detector(&mut self, config: failure_detector::Config, call: String) -> &mut Self {
        if let Some(problem) = config.fault() {
            self.bad(&call, problem, ".has_failure_detector(Duration::from_secs(5), Duration::from_millis(500))");
        }
        self.detectors.push((config, call));
        self
    }

    /// Adds a failure detector that suspects a node after a silence of `timeout`, but never before
    /// two heartbeats are missing. A heartbeat is sent every `period`.
    ///
    /// A shorter timeout detects crashes sooner and causes more false suspicions. The detector is
    /// accurate only if [`Node::assume_synchrony`] holds.
    ///
    /// ```
    /// use nodewright::Node;
    /// use std::time::Duration;
    ///
    /// let (timeout, period) = (Duration::from_secs(5), Duration::from_millis(500));
    /// assert!(Node::new("alpha", 0, 5).has_failure_detector(timeout, period).plan().is_ok());
    /// ```
    pub fn has_failure_detector(&mut self, timeout: Duration, period: Duration) -> &mut Self {
        let call = format!(".has_failure_detector({timeout:?}, {period:?})");
        self.detector(failure_detector::Config::fixed(timeout, period), call)
    }

    /// Deprecated spelling of [`Node::has_failure_detector`].
    #[deprecated(note = "spelt `has_failure_detector`")]
    pub fn has_faillure_detector(&mut self, timeout: Duration, period: Duration) -> &mut Self {
        self.has_failure_detector(timeout, period)
    }

    /// Adds a failure detector that suspects a peer after a silence of `initial`. Each false suspicion increases
    /// that peer's timeout by `step`. If delays are bounded, false suspicions eventually stop: the detector is
    /// eventually perfect.
    ///
    /// ```
    /// use nodewright::Node;
    /// use std::time::Duration;
    ///
    /// let (initial, step, period) = (Duration::from_secs(1), Duration::from_millis(500), Duration::from_millis(200));
    /// assert!(Node::new("alpha", 0, 5).has_growing_detector(initial, step, period).plan().is_ok());
    /// ```
    pub fn has_growing_detector(&mut self, initial: Duration, step: Duration, period: Duration) -> &mut Self {
        let call = format!(".has_growing_detector({initial:?}, {step:?}, {period:?})");
        self.detector(failure_detector::Config::growing(initial, step, period), call)
    }

    /// Adds a phi accrual failure detector, which compares a silence with earlier heartbeat intervals.
    ///
    /// A peer is suspected when phi reaches `threshold`. A threshold of 8 means one false suspicion in 10^8 regular
    /// intervals. This is the default detector, with a threshold of 8 and a heartbeat every 200 ms.
    ///
    /// The default is added only if a part requires a detector, such as a reliable delivery or an election.
    ///
    /// ```
    /// use nodewright::Node;
    /// use std::time::Duration;
    ///
    /// assert!(Node::new("alpha", 0, 5).has_phi_detector(8.0, Duration::from_millis(200)).plan().is_ok());
    /// ```
    pub fn has_phi_detector(&mut self, threshold: f64, period: Duration) -> &mut Self {
        let call = format!(".has_phi_detector({threshold:?}, {period:?})");
        self.detector(failure_detector::Config::phi(threshold, period), call)
    }

    /// Declares that every correct node answers within the fixed timeout. All-ack delivery depends on this: if a
    /// correct node or a link is slower, its guarantee is lost.
    ///
    /// ```
    /// use nodewright::Node;
    /// use std::time::Duration;
    ///
    /// let (timeout, period) = (Duration::from_secs(5), Duration::from_millis(500));
    /// assert!(Node::new("alpha", 0, 5).has_failure_detector(timeout, period).assume_synchrony().plan().is_ok());
    /// ```
    pub fn assume_synchrony(&mut self) -> &mut Self {
        self.assume_synchrony = true;
        self
    }

    // Deliveries

    /// Adds a delivery. A second call for the same delivery has no effect.
    fn delivery(&mut self, delivery: Delivery, call: impl Into<String>) -> &mut Self {
        if delivery == Delivery::Total {
            self.total = Some(call.into()); // the replicated log provides total order
        } else if !self.asked_deliveries().contains(&delivery) {
            self.deliveries.push((delivery, call.into()));
        }
        self
    }

    /// Adds best-effort broadcast: if the sender is correct, every correct node delivers the message.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// assert!(Node::new("alpha", 0, 5).has_best_effort_delivery().plan().is_ok());
    /// ```
    pub fn has_best_effort_delivery(&mut self) -> &mut Self {
        self.delivery(Delivery::BestEffort, ".has_best_effort_delivery()")
    }

    /// Adds reliable broadcast: all correct nodes deliver the same messages, even if the sender fails.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// assert!(Node::new("alpha", 0, 5).has_reliable_delivery().plan().is_ok());
    /// ```
    pub fn has_reliable_delivery(&mut self) -> &mut Self {
        self.delivery(Delivery::Reliable, ".has_reliable_delivery()")
    }

    /// Adds uniform reliable broadcast: if any node delivers a message, every correct node delivers it. This holds
    /// even if the first node fails afterwards. A majority of the voters must be running.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// assert!(Node::new("alpha", 0, 5).has_uniform_reliable_delivery().plan().is_ok());
    /// ```
    pub fn has_uniform_reliable_delivery(&mut self) -> &mut Self {
        self.delivery(Delivery::Uniform, ".has_uniform_reliable_delivery()")
    }

    /// Adds all-ack uniform broadcast: a message is delivered when all unsuspected nodes store it.
    /// Needs [`Node::assume_synchrony`] and the failure detector with a fixed timeout.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// let plan = Node::new("alpha", 0, 5).has_uniform_reliable_delivery_all_ack().plan();
    /// assert!(plan.is_err(), "`assume_synchrony` is missing");
    /// ```
    pub fn has_uniform_reliable_delivery_all_ack(&mut self) -> &mut Self {
        self.delivery(Delivery::UniformAllAck, ".has_uniform_reliable_delivery_all_ack()")
    }

    /// Adds a delivery with any combination of guarantee and order, for example `Delivery::Uniform.causal()`.
    ///
    /// ```
    /// use nodewright::{Delivery, Node};
    ///
    /// assert!(Node::new("alpha", 0, 5).has_delivery(Delivery::Uniform.causal()).plan().is_ok());
    /// ```
    pub fn has_delivery(&mut self, delivery: Delivery) -> &mut Self {
        self.delivery(delivery, format!(".has_delivery(Delivery::{delivery:?})"))
    }

    // Clocks

    /// Adds a Lamport clock, which timestamps delivered messages. Read the clock with
    /// [`Running::lamport`](crate::node::Running::lamport).
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// assert!(Node::new("alpha", 0, 5).has_lamport_clock().plan().is_ok());
    /// ```
    pub fn has_lamport_clock(&mut self) -> &mut Self {
        self.lamport_clock = true;
        self
    }

    /// Adds a vector clock, which timestamps delivered messages. Read the clock with
    /// [`Running::vector`](crate::node::Running::vector).
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// assert!(Node::new("alpha", 0, 5).has_vector_clock().plan().is_ok());
    /// ```
    pub fn has_vector_clock(&mut self) -> &mut Self {
        self.vector_clock = true;
        self
    }
}
