//! Pays bills during the faults, and through an outage that is longer than the life of an idempotency key.

use super::super::chaos;
use super::super::stacks::millis;
use super::bill::{Bill, Step, TILL, take_requests};
use super::judge::{ENDS, ONCE, PAID_ONCE, TIMERS, check};
use super::tab::{Order, Tab};
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, FaultClass, NodeIndex, Setup, World};
use std::time::Duration;

/// This founder hosts bills in each world, and has the long outage. In half of the worlds, no other node hosts them.
pub(super) const HOST: NodeIndex = NodeIndex(2);
const CALLER: NodeIndex = NodeIndex(0);
/// All clocks jump by this time at once, which makes minutes cheap. The ledger would not count a longer jump in full.
const JUMP: Duration = Duration::from_secs(110);

pub(super) struct Payments {
    bills: u32,
}

impl Payments {
    pub(super) fn new() -> Self {
        take_requests();
        Payments { bills: 0 }
    }

    /// Sometimes lets a node pay a new bill, or the last one again.
    pub(super) fn act(&mut self, world: &mut World) {
        if world.rng().u32(0..50) == 0 {
            let node = NodeIndex(world.rng().usize(..) % world.len());
            self.bills += u32::from(self.bills == 0 || world.rng().bool());
            self.pay(world, node);
        }
    }

    fn pay(&self, world: &mut World, node: NodeIndex) {
        let paid = world.handle(node).actors::<Bill>().ask_async(&self.bills.to_string(), Step::Pay, millis(2000));
        world.spawn(async move { _ = paid.await });
    }

    /// Takes the host away for 13 or 26 minutes, while its bills are at all steps and the till goes on working.
    pub(super) fn outage(&mut self, world: &mut World, setup: &Setup, counts: &mut EventCounts) {
        let classes = [FaultClass::Crash, FaultClass::Partition, FaultClass::Pause];
        let allowed: Vec<FaultClass> = classes.into_iter().filter(|class| setup.faults.has(*class)).collect();
        let Some(class) = world.rng().choice(allowed) else { return };
        chaos::end(world);
        world.run_for(millis(1500));
        for is_last in [false, false, false, true] {
            if is_last {
                world.partition(&[HOST]);
            }
            self.bills += 1;
            self.pay(world, HOST);
            let pause = millis(world.rng().u64(1..100));
            world.run_for(pause);
        }
        match class {
            FaultClass::Crash if world.rng().u32(0..4) == 0 => world.all().for_each(|node| world.crash(node)),
            FaultClass::Crash => world.crash(HOST),
            FaultClass::Pause => world.pause(HOST),
            _ => {}
        }
        for _ in 0..if world.rng().u32(0..4) == 0 { 14 } else { 7 } {
            world.all().for_each(|node| world.advance_clock(node, JUMP));
            // Each write lets old keys expire.
            let _ = world.block_on(world.handle(CALLER).actors::<Tab>().ask_async(TILL, Order::Count, millis(4000)));
        }
        world.all().for_each(|node| world.advance_clock(node, millis(5000)));
        chaos::end(world);
        counts.insert("long outages", 1);
    }

    /// Pays each bill once more, and compares the bills with the provider's requests and with the till.
    pub(super) fn judge(&self, world: &mut World, counts: &mut EventCounts) -> Result<(), Violation> {
        let (actors, tabs) = (world.handle(CALLER).actors::<Bill>(), world.handle(CALLER).actors::<Tab>());
        let (mut bills, until) = (vec![Bill::default(); self.bills as usize], world.now() + millis(90_000));
        while bills.iter().any(|bill| !bill.is_booked) {
            check(world.now() < until, TIMERS, || format!("not all bills are booked: {bills:?}"))?;
            for (number, bill) in (1..).zip(&mut bills).filter(|(_, bill)| !bill.is_booked) {
                *bill = world
                    .block_on(actors.ask_async(&u32::to_string(&number), Step::Pay, millis(2000)))
                    .unwrap_or(*bill);
            }
            world.run_for(millis(200));
        }
        for (number, key) in take_requests() {
            let bill = bills[number as usize - 1];
            check(bill.payment == Some(key), PAID_ONCE, || {
                format!("bill {number} is {bill:?}, and was paid with {key}")
            })?;
        }
        let read = |_| {
            world.run_for(millis(50));
            world.block_on(tabs.ask_async(TILL, Order::List, millis(2000))).ok()
        };
        let mut booked =
            (0..20).find_map(read).ok_or_else(|| Violation::new(ENDS, "the till does not answer".to_string()))?;
        booked.sort_unstable();
        counts.insert("bills paid", self.bills.into());
        check(booked.iter().copied().eq(1..=self.bills), ONCE, || {
            format!("of {} bills, the till has {booked:?}", self.bills)
        })
    }
}
