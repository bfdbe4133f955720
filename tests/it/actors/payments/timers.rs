use super::Step::*;
use super::*;
use nodewright::actor::{MessageParked, Mutant, TimerFailed};

#[test]
fn a_timer_runs_only_when_it_and_the_state_before_it_are_stored() {
    let timer = || vec![Later(1, vec![ActOutside])];
    for mutant in [None, Some(Mutant::TimersUnstored)] {
        for (seed, (stored, unstored)) in SEEDS.into_iter().zip([(vec![], timer()), (timer(), vec![Add(5)])]) {
            let (mut world, [host, _, _]) =
                cluster(seed, |at, node| node.has_actors::<Payer>(accounts().hosts(at == 0).planted(mutant)));
            ask::<Payer>(&mut world, host, stored).unwrap();
            world.partition(&[host]);
            begin(&mut world, host, None, unstored);
            world.run_for(2 * SECOND);
            assert_eq!(OUTSIDE.with_borrow(Vec::len), usize::from(mutant.is_some()));
            world.heal();
            assert!(world.run_until(|_| OUTSIDE.with_borrow(Vec::len) == 1, T));
        }
    }
}

#[test]
fn waiting_handlers_need_room_for_one_task_and_wait_for_it() {
    for seed in SEEDS {
        let (mut world, [node]) = cluster(seed, |_, node| node.has_actors::<Payer>(accounts()));
        let handle = world.handle(node);
        handle.spawn(handle.sleep(5 * SECOND)).unwrap();
        while handle.spawn(std::future::pending()).is_ok() {}
        for key in 0..200 {
            let steps = vec![Later(1, vec![Sleep(10), ActOutside])];
            world.block_on(handle.actors::<Payer>().tell_async(&key.to_string(), steps, T)).unwrap();
        }
        world.run_for(13 * SECOND);
        assert_eq!((OUTSIDE.take().len(), world.events::<TimerFailed>(node).count()), (200, 0));
    }
}

#[test]
#[ignore = "takes a minute without optimisation"]
fn more_timers_than_a_node_has_tasks_fall_due_together() {
    let mut world = World::new(1);
    let stack = Node::new("alpha", 0, 1).has_replicated_log("data").has_actors::<Payer>(accounts()).stack();
    let node = world.add_node("alpha", stack.unwrap());
    let payers = world.handle(node).actors::<Payer>();
    world.block_on(async {
        for key in 0..70_000 {
            payers.tell_async(&key.to_string(), vec![Later(600, vec![Sleep(10), ActOutside])], T).await.unwrap();
        }
        payers.flush_async(T).await.unwrap();
    });
    world.stop(node);
    world.run_for(700 * SECOND);
    world.restart(node, true);
    world.run_for(T);
    assert_eq!(OUTSIDE.take().len(), 70_000);
}

#[test]
fn a_timer_that_fails_is_kept_reported_and_repeated_with_its_id() {
    for (seed, (step, cause)) in SEEDS.into_iter().zip([(PanicIfBroken, "my bug"), (OverflowIfBroken, "the limit")]) {
        let (mut world, [node]) = cluster(seed, |_, node| node.has_actors::<Payer>(accounts()));
        IS_BROKEN.set(true);
        ask::<Payer>(&mut world, node, vec![Later(0, vec![ActOutside, Add(1), step])]).unwrap();
        world.run_for(3 * SECOND);
        assert!(gauges::<Payer>(&mut world, node).warning.is_some_and(|it| it.contains("timers fail")));
        let failures = world.events::<TimerFailed>(node).filter(|it| it.2.why.contains(cause));
        assert_eq!(failures.map(|it| it.2.retry_after.unwrap().as_secs()).collect::<Vec<_>>(), [1, 2, 4]);
        restart(&mut world, node);
        assert!(world.run_until(|_| OUTSIDE.with_borrow(Vec::len) == 4, T));
        IS_BROKEN.set(false);
        world.run_for(5 * SECOND);
        assert_eq!((ask::<Payer>(&mut world, node, vec![]), gauges::<Payer>(&mut world, node).warning), (Ok(1), None));
        let acts = OUTSIDE.take();
        assert_eq!(acts, [acts[0]; 5]);
    }
}

#[test]
fn a_timer_that_pays_and_panics_pays_once_where_no_ledger_holds_its_key() {
    let shops = || Actors::new(|_| Shop::default()).shards(2).lease(3600 * SECOND).rest_after(7200 * SECOND);
    let (mut world, [node]) = cluster(2, |_, node| node.has_actors::<Payer>(accounts()).has_actors(shops()));
    IS_BROKEN.set(true);
    ask::<Payer>(&mut world, node, vec![Later(0, vec![Pay, PanicIfBroken])]).unwrap();
    world.run_for(SECOND);
    assert!(world.events::<TimerFailed>(node).next().expect("a failure").2.retry_after.is_some());
    pass_minutes(&mut world, 50);
    assert_eq!(ask::<Shop>(&mut world, node, vec![]), Ok(100));
}

/// Payers with the default handling of failures.
fn plain_payers() -> Actors<Payer> {
    Actors::new(|_| Payer::default()).durable().shards(1).lease(3600 * SECOND)
}

#[test]
fn a_timer_that_keeps_panicking_is_parked_and_has_one_effect_after_a_late_retry() {
    let (mut world, [node]) = cluster(1, |_, node| node.has_actors(plain_payers()).has_actors::<Shop>(accounts()));
    let payers = world.handle(node).actors::<Payer>();
    IS_BROKEN.set(true);
    // With one idempotency key, both timers get the same id.
    for key in ["a", "b"] {
        let steps = vec![Later(0, vec![ActOutside, Pay, Add(5), PanicIfBroken])];
        world.block_on(payers.ask_with_key_async(key, 7, steps, T)).unwrap();
    }
    world.run_for(20 * SECOND);
    let pauses = world.events::<TimerFailed>(node).filter(|it| it.2.key == "a").map(|it| it.2.retry_after);
    assert!(pauses.eq([Some(1), Some(2), Some(4), Some(8), None].map(|it| it.map(Duration::from_secs))));
    assert_eq!(world.events::<MessageParked>(node).count(), 2);

    IS_BROKEN.set(false);
    restart(&mut world, node);
    world.run_for(5 * SECOND);
    pass_minutes(&mut world, 45);
    assert_eq!(OUTSIDE.with_borrow(Vec::len), 10, "a parked timer does not run by itself");
    let mut after = None;
    for _ in 0..2 {
        let parked = world.block_on(payers.parked_async(after, 1, T)).unwrap().remove(0);
        assert!(parked.sender_key == parked.key && parked.why.contains("'later'") && parked.why.contains("my bug"));
        assert_eq!(world.block_on(payers.retry_parked_async(&parked.key, parked.id, T)), Ok(true));
        world.run_for(SECOND);
        assert_eq!(world.block_on(payers.ask_async(&parked.key, vec![], T)), Ok(5));
        after = Some(parked.id);
    }
    assert_eq!((HashSet::<_>::from_iter(OUTSIDE.take()).len(), ask::<Shop>(&mut world, node, vec![])), (2, Ok(200)));
}

#[test]
fn by_default_a_timer_outlasts_an_hour_without_its_provider() {
    let (mut world, [node]) = cluster(1, |_, node| node.has_actors(plain_payers()));
    IS_BROKEN.set(true);
    ask::<Payer>(&mut world, node, vec![Later(0, vec![Add(5), FailIfBroken])]).unwrap();
    pass_minutes(&mut world, 60);
    IS_BROKEN.set(false);
    pass_minutes(&mut world, 1);
    assert_eq!(ask::<Payer>(&mut world, node, vec![]), Ok(5));
}

#[test]
#[ignore = "slow"]
fn no_message_replaces_a_timer_that_has_paid_before_a_crash() {
    let pay_soon = || vec![Later(0, vec![IfZero, Pay, Sleep(2), Add(100)])];
    for seed in 0..4 {
        let (mut world, [host, shop, _]) = cluster(seed, |at, node| {
            node.has_actors::<Payer>(accounts().hosts(at == 0)).has_actors::<Shop>(accounts().hosts(at == 1))
        });
        ask::<Payer>(&mut world, shop, pay_soon()).unwrap();
        world.run_for(SECOND);
        restart(&mut world, host);
        ask::<Payer>(&mut world, if seed % 2 == 0 { host } else { shop }, pay_soon()).unwrap();
        world.run_for(5 * SECOND);
        assert_eq!(ask::<Shop>(&mut world, shop, vec![]), Ok(100));
    }
}

#[test]
fn timers_that_fall_due_in_an_outage_keep_their_order() {
    for (seed, idle, second) in [(1, 5, 20), (2, 0, 20), (3, 0, 10)] {
        let (mut world, [node]) = cluster(seed, |_, node| node.has_actors::<Payer>(accounts()));
        ask::<Payer>(&mut world, node, vec![Later(10, vec![IfZero, Add(100)]), Also(second, vec![Add(1)])]).unwrap();
        world.crash(node);
        world.run_for(30 * SECOND);
        world.restart(node, true);
        world.run_for(idle * SECOND);
        assert_eq!(ask::<Payer>(&mut world, node, vec![]), Ok(101));
    }
}

#[test]
fn an_interrupted_timer_runs_again_before_an_earlier_one_that_has_failed() {
    for seed in SEEDS {
        let (mut world, [node]) = cluster(seed, |_, node| node.has_actors::<Payer>(accounts()));
        IS_BROKEN.set(true);
        let timers = vec![Also(0, vec![PanicIfBroken, Add(1)]), Later(2, vec![ActOutside, SleepIfBroken(60)])];
        ask::<Payer>(&mut world, node, timers).unwrap();
        world.run_for(5 * SECOND);
        IS_BROKEN.set(false);
        restart(&mut world, node);
        assert_eq!(ask::<Payer>(&mut world, node, vec![]), Ok(1));
        let runs = OUTSIDE.take();
        assert_eq!(runs, [runs[0]; 2]);
    }
}

/// The owner converts times by its last command. If other hosts have overtaken that one, it stores timers too late.
#[test]
#[ignore = "slow"]
fn a_timer_that_was_set_after_a_short_cut_is_overdue_after_a_quick_restart() {
    let pay_soon = || vec![Later(0, vec![IfZero, Pay, Sleep(2), Add(100)])];
    for at in 0..2 {
        let (mut world, nodes @ [_, _, shop]) = cluster(2, |at, node| {
            node.has_actors::<Payer>(accounts().hosts(at < 2)).has_actors::<Shop>(accounts().hosts(at == 2))
        });
        world.partition(&[nodes[at]]);
        let payers = world.handle(nodes[at]).actors::<Payer>();
        world.spawn(async move {
            _ = payers.ask_async("b", vec![], T).await;
            _ = payers.ask_async("b", pay_soon(), T).await;
        });
        world.run_for(SECOND * 11 / 10);
        for key in ["a", "c", "d", "e", "f", "g", "h"] {
            _ = world.block_on(world.handle(shop).actors::<Payer>().ask_async(key, vec![], SECOND / 50));
        }
        world.heal();
        assert!((0..10_000).any(|_| ask::<Shop>(&mut world, shop, vec![]) == Ok(100)));
        restart(&mut world, nodes[at]);
        world.block_on(world.handle(nodes[at]).actors::<Payer>().ask_async("b", pay_soon(), T)).unwrap();
        world.run_for(5 * SECOND);
        assert_eq!(ask::<Shop>(&mut world, shop, vec![]), Ok(100));
    }
}

/// The cut delays a command of the host of "k1". That host gets "k0" when the other one restarts.
#[test]
#[ignore = "slow"]
fn an_interrupted_timer_is_overdue_for_an_owner_whose_last_command_was_slow() {
    let pay_soon = || vec![Later(0, vec![IfZero, Pay, Sleep(2), Add(100)])];
    for at in 0..2 {
        let (mut world, nodes @ [_, _, shop]) = cluster(2, |at, node| {
            node.has_actors::<Payer>(accounts().shards(3).lease(5 * SECOND).hosts(at < 2))
                .has_actors::<Shop>(accounts().hosts(at == 2))
        });
        let payers = world.handle(nodes[1 - at]).actors::<Payer>();
        world.partition(&[nodes[1 - at]]);
        let slow = payers.ask_async("k1", vec![], T);
        world.spawn(async move { _ = slow.await });
        world.run_for(SECOND / 2);
        world.heal();
        world.run_for(3 * SECOND);
        world.block_on(payers.ask_async("k0", pay_soon(), T)).unwrap();
        world.run_for(SECOND / 10);
        restart(&mut world, nodes[at]);
        world.block_on(payers.ask_async("k0", pay_soon(), T)).unwrap();
        world.run_for(6 * SECOND);
        assert_eq!(ask::<Shop>(&mut world, shop, vec![]), Ok(100));
    }
}

/// The first pause delays a command of the next owner. After the second, it learns of its new shard from a snapshot.
#[test]
#[ignore = "slow"]
fn an_interrupted_timer_is_overdue_for_an_owner_that_has_loaded_a_snapshot() {
    let pay_soon = || vec![Later(0, vec![IfZero, Pay, Sleep(2), Add(100)])];
    for seed in [2, 4] {
        let (mut world, [shop, next, former]) = cluster(seed, |at, node| {
            node.has_actors::<Payer>(accounts().shards(3).hosts(at > 0)).has_actors::<Shop>(accounts().hosts(at == 0))
        });
        let slow = world.handle(next).actors::<Payer>().ask_async("k1", vec![], T);
        world.partition(&[next]);
        world.spawn(async move { _ = slow.await });
        world.run_for(SECOND / 100);
        world.heal();
        world.pause(next);
        world.run_for(SECOND * 29 / 10);
        world.resume(next);
        world.run_for(3 * SECOND);
        let payers = world.handle(shop).actors::<Payer>();
        world.block_on(payers.ask_async("k0", pay_soon(), T)).unwrap();
        world.run_for(SECOND / 10);
        world.pause(next);
        restart(&mut world, former);
        world.run_for(SECOND * 17 / 10);
        for _ in 0..70 {
            ask::<Shop>(&mut world, shop, vec![Later(999, vec![IfZero; 3000])]).unwrap();
        }
        world.run_for(SECOND / 20);
        world.resume(next);
        world.block_on(payers.ask_async("k0", pay_soon(), T)).unwrap();
        world.run_for(6 * SECOND);
        assert_eq!(ask::<Shop>(&mut world, shop, vec![]), Ok(100));
    }
}
