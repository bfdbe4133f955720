//! The clock components. Users add them in the builder and read them with calls.

use super::{Clocks, Lamport, VectorClock};
use crate::base::error::{CallError, Fault};
use crate::component::{
    Answers, Call, Context, Input, Inspection, Manifest, NetComponent, Reply, RestartPolicy, RunMode,
};

/// Counts this many local events, then returns the Lamport time. `TickLamport(0)` only reads.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct TickLamport(pub u32);

impl Call for TickLamport {
    type To = LamportClock;
    type Reply = Lamport;
    type Error = CallError;
}

/// Counts this many local events, then returns the vector time. `TickVector(0)` only reads.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct TickVector(pub u32);

impl Call for TickVector {
    type To = VectorTime;
    type Reply = VectorClock;
    type Error = CallError;
}

/// The component `lamport_clock`: answers [`TickLamport`].
#[derive(Debug)]
pub struct LamportClock {
    clocks: Clocks,
}

impl LamportClock {
    /// Reads from `clocks`, which the node's delivery components share.
    pub fn new(clocks: Clocks) -> Self {
        LamportClock { clocks }
    }
}

/// The component `vector_clock`: answers [`TickVector`].
#[derive(Debug)]
pub struct VectorTime {
    clocks: Clocks,
}

impl VectorTime {
    /// Reads from `clocks`, which the node's delivery components share.
    pub fn new(clocks: Clocks) -> Self {
        VectorTime { clocks }
    }
}

fn clock_manifest(name: &'static str, provides: &'static str, guarantee: &'static str) -> Manifest {
    Manifest {
        provides: vec![provides],
        run_mode: RunMode::Inline,
        restart_policy: RestartPolicy::RestartComponent,
        guarantee,
        ..Manifest::new(name)
    }
}

impl Answers<TickLamport> for LamportClock {
    fn answer(&mut self, TickLamport(events): TickLamport, reply: Reply<TickLamport>, cx: &mut Context<'_, Self>) {
        if events > 0 {
            self.clocks.local(events);
        }
        reply.send(Ok(self.clocks.lamport().unwrap_or_default()), cx);
    }
}

impl NetComponent for LamportClock {
    const NAME: &'static str = "lamport_clock";
    type Message = ();
    type Signal = ();

    fn manifest(&self) -> Manifest {
        clock_manifest(Self::NAME, "clock.lamport", "what happened before has a smaller time; no failure assumption")
    }

    fn handle(&mut self, input: Input<'_, Self>, _: &mut Context<'_, Self>) -> Result<(), Fault> {
        if let Input::Started(boot) = input {
            self.clocks.begin(boot.me);
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("time", self.clocks.lamport().unwrap_or_default().0);
    }
}

impl Answers<TickVector> for VectorTime {
    fn answer(&mut self, TickVector(events): TickVector, reply: Reply<TickVector>, cx: &mut Context<'_, Self>) {
        if events > 0 {
            self.clocks.local(events);
        }
        reply.send(Ok(self.clocks.vector().unwrap_or_default()), cx);
    }
}

impl NetComponent for VectorTime {
    const NAME: &'static str = "vector_clock";
    type Message = ();
    type Signal = ();

    fn manifest(&self) -> Manifest {
        clock_manifest(Self::NAME, "clock.vector", "times compare exactly as events happened; no failure assumption")
    }

    fn handle(&mut self, input: Input<'_, Self>, _: &mut Context<'_, Self>) -> Result<(), Fault> {
        if let Input::Started(boot) = input {
            self.clocks.begin(boot.me);
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        for (incarnation, count) in self.clocks.vector().unwrap_or_default().entries() {
            into.row(incarnation.to_string(), count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{Incarnation, NodeId};
    use crate::base::time::Time;
    use crate::component::{
        Adapter, AnyCall, AnyComponent, ComponentEffect, Effects, ErasedInput, ReplyTo, StartInfo, Token,
    };

    #[test]
    fn users_read_and_tick() {
        let mut clock = Adapter::new(LamportClock::new(Clocks::new(true, true)), 1);
        let mut out = Effects::default();
        let boot = StartInfo { me: Incarnation::new(NodeId(1), 1), name: "a".into(), voters: 1, voter: true };
        let reply_to = ReplyTo { component: ReplyTo::USER, token: Token(1) };
        clock.step(ErasedInput::Started(boot), Time::ZERO, &mut out).expect("no fault");
        let call = ErasedInput::Call { call: AnyCall::new(TickLamport(3)), reply_to, deadline: Time::ZERO };
        clock.step(call, Time::ZERO, &mut out).expect("no fault");
        let Some(ComponentEffect::Reply(_, value)) = out.list.pop() else { panic!("no answer") };
        assert_eq!(value.downcast_ref::<Result<Lamport, CallError>>(), Some(&Ok(Lamport(3))));
    }
}
