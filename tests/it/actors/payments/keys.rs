use super::Step::*;
use super::*;
use nodewright::actor::Mutant;
use nodewright::error::Effect;

/// The first node hosts payers and brokers, and the second the shop. Only two nodes know each type.
fn market(seed: u64, mutant: Option<Mutant>) -> (World, [NodeIndex; 3]) {
    cluster(seed, |at, node| {
        if at != 1 {
            node.has_actors::<Payer>(accounts().hosts(at == 0)).has_actors::<Broker>(accounts().hosts(at == 0));
        }
        if at != 2 {
            node.has_actors::<Shop>(accounts().hosts(at == 1).planted(mutant));
        }
        node
    })
}

#[test]
#[ignore = "slow"]
fn the_key_of_a_handler_outlasts_the_outage_of_its_host() {
    let ways = [
        (vec![Later(0, vec![Pay, Sleep(2)])], Some(Mutant::KeysNotHeld), 200),
        (vec![Later(0, vec![Pay, Sleep(2)])], None, 100),
        (vec![Later(0, vec![PayInTask, Sleep(2)])], None, 100),
        (vec![Later(0, vec![AskBroker(vec![Pay, Sleep(2)])])], None, 100),
        (vec![Pay, Sleep(2)], None, 100),
    ];
    for (seed, (steps, mutant, sum)) in (0..).zip(ways) {
        let (mut world, [host, shop, caller]) = market(seed, mutant);
        begin(&mut world, caller, Some(7), steps.clone());
        world.run_for(SECOND);
        assert_eq!(ask::<Shop>(&mut world, shop, vec![]), Ok(100));
        world.crash(host);
        pass_minutes(&mut world, 20);
        world.restart(host, true);
        assert_eq!(ask_once::<Payer>(&mut world, caller, 7, steps.clone()), Ok(0));
        world.run_for(5 * SECOND);
        assert_eq!(ask::<Shop>(&mut world, shop, vec![]), Ok(sum), "{steps:?}");
    }
}

#[test]
fn a_longer_life_of_keys_covers_the_calls_of_a_handler_that_another_handler_asks() {
    for seed in SEEDS {
        let (mut world, [node]) = cluster(seed, |_, node| {
            node.has_actors::<Payer>(accounts()).has_actors::<Shop>(accounts());
            node.has_actors::<Broker>(accounts().key_life(3600 * SECOND))
        });
        for is_broken in [true, false] {
            IS_BROKEN.set(is_broken);
            let steps = vec![AskBroker(vec![Pay, PanicIfBroken]), PanicIfBroken];
            assert_eq!(ask_once::<Payer>(&mut world, node, 7, steps).is_err(), is_broken);
            pass_minutes(&mut world, if is_broken { 45 } else { 0 });
        }
        assert_eq!(ask::<Shop>(&mut world, node, vec![]), Ok(100));
    }
}

#[test]
#[ignore = "slow"]
fn a_key_that_a_handler_passes_on_lives_as_long_as_one_from_outside_and_then_ends() {
    for (seed, (minutes, sum)) in SEEDS.into_iter().zip([(17, 100), (45, 200)]) {
        let (mut world, [host, _, caller]) = market(seed, None);
        for minutes in [minutes, 0] {
            ask::<Payer>(&mut world, caller, vec![AskBrokerWith(7, vec![Add(100)])]).unwrap();
            pass_minutes(&mut world, minutes);
        }
        assert_eq!(ask::<Broker>(&mut world, host, vec![]), Ok(sum));
    }
}

#[test]
#[ignore = "slow"]
fn outages_of_the_types_in_a_chain_do_not_count_against_a_key() {
    // The last case shows that the key ends at all in this world.
    let cases: [(&[usize], u32, u64); 5] =
        [(&[1], 15, 100), (&[2], 15, 100), (&[0, 1], 15, 100), (&[1, 0], 15, 100), (&[], 60, 200)];
    for (seed, (outages, calm_minutes, sum)) in (1..).zip(cases) {
        let (mut world, nodes) = cluster::<3>(seed, |at, node| {
            node.has_actors::<Payer>(accounts().hosts(at == 0)).has_actors::<Broker>(accounts().hosts(at == 1));
            node.has_actors::<Shop>(accounts().hosts(at == 2))
        });
        let steps = vec![AskBroker(vec![Pay, PanicIfBroken]), PanicIfBroken];
        IS_BROKEN.set(true);
        assert!(ask_once::<Payer>(&mut world, nodes[0], 7, steps.clone()).is_err());
        IS_BROKEN.set(false);
        for &down in outages {
            world.crash(nodes[down]);
            world.run_for(10 * SECOND);
            pass_minutes(&mut world, 40);
            world.restart(nodes[down], true);
            world.run_for(10 * SECOND);
        }
        pass_minutes(&mut world, calm_minutes);
        assert_eq!(ask_once::<Payer>(&mut world, nodes[0], 7, steps), Ok(0));
        assert_eq!(ask::<Shop>(&mut world, nodes[0], vec![]), Ok(sum), "outages of {outages:?}");
    }
}

#[test]
#[ignore = "slow"]
fn an_id_in_the_message_of_a_plain_ask_keeps_its_life() {
    for (seed, (is_timer, is_durable)) in (1..).zip([(true, true), (true, false), (false, true), (false, false)]) {
        let (mut world, [host, other, _]) = cluster::<3>(seed, |at, node| {
            let brokers = if is_durable {
                accounts()
            } else {
                Actors::new(|_| Broker::default()).rest_after(2 * T).lease(3600 * SECOND)
            };
            node.has_actors::<Payer>(accounts().hosts(at == 0)).has_actors(brokers.hosts(at == 1));
            node.has_actors::<Shop>(accounts().hosts(at == 1))
        });
        let steps = vec![PayThroughBroker, PanicIfBroken];
        let pay = |world: &mut World| match is_timer {
            true => ask::<Payer>(world, host, vec![Later(0, steps.clone())]),
            false => ask_once::<Payer>(world, host, 7, steps.clone()),
        };
        IS_BROKEN.set(true);
        assert_eq!(pay(&mut world).is_ok(), is_timer);
        world.run_for(SECOND);
        assert_eq!(ask::<Shop>(&mut world, other, vec![]), Ok(100));
        world.crash(host);
        world.run_for(10 * SECOND);
        pass_minutes(&mut world, 40);
        IS_BROKEN.set(false);
        world.restart(host, true);
        world.run_for(10 * SECOND);
        let again = if is_timer { ask::<Payer>(&mut world, host, vec![]) } else { pay(&mut world) };
        assert_eq!([again, ask::<Shop>(&mut world, other, vec![])], [Ok(0), Ok(100)], "case {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn the_key_of_a_timer_lives_while_the_timer_is_stored_and_then_ends() {
    let fails = vec![Pay, PanicIfBroken];
    for (seed, steps) in SEEDS.into_iter().zip([fails.clone(), vec![AskBroker(fails), PanicIfBroken]]) {
        let (mut world, [host, shop, _]) = market(seed, None);
        IS_BROKEN.set(true);
        ask::<Payer>(&mut world, host, vec![Later(0, steps)]).unwrap();
        pass_minutes(&mut world, 45);
        IS_BROKEN.set(false);
        [host, shop].into_iter().for_each(|node| restart(&mut world, node));
        world.run_for(8 * SECOND);
        assert_eq!(ask::<Shop>(&mut world, shop, vec![]), Ok(100));
        assert!(gauges::<Shop>(&mut world, shop).get("stored_bytes") > Some(200));
        pass_minutes(&mut world, 36);
        assert!(gauges::<Shop>(&mut world, shop).get("stored_bytes") < Some(130), "only the state is left");
    }
}

#[test]
#[ignore = "slow"]
fn a_handler_that_runs_again_too_slowly_gets_an_error() {
    for seed in SEEDS {
        let (mut world, [host, shop, caller]) = market(seed, None);
        begin(&mut world, caller, None, vec![SleepIfBroken(900), Pay, Sleep(2)]);
        world.run_for(SECOND);
        IS_BROKEN.set(true);
        restart(&mut world, host);
        world.run_for(5 * SECOND);
        pass_minutes(&mut world, 16);
        assert_eq!((ask::<Payer>(&mut world, host, vec![]), ask::<Shop>(&mut world, shop, vec![])), (Ok(1), Ok(100)));
    }
}

#[test]
#[ignore = "slow"]
fn a_request_that_has_waited_in_a_cut_link_has_no_second_effect() {
    for (seed, mutant, sum) in [(1, Some(Mutant::OldRequestsPass), 201), (1, None, 101), (2, None, 101)] {
        let (mut world, [host, _, cut]) =
            cluster(seed, |at, node| node.has_actors::<Payer>(accounts().hosts(at == 0).planted(mutant)));
        ask_once::<Payer>(&mut world, cut, 1, vec![Add(1)]).unwrap();
        world.partition(&[cut]);
        begin(&mut world, cut, Some(7), vec![Add(100)]);
        assert_eq!(ask_once::<Payer>(&mut world, host, 7, vec![Add(100)]), Ok(101));
        pass_minutes(&mut world, 27);
        world.heal();
        assert_eq!(ask_once::<Payer>(&mut world, cut, 8, vec![]), Ok(sum));
    }
}

#[test]
fn a_used_key_answers_only_an_equal_message() {
    let set = || vec![AddAll((0..40).collect())];
    for seed in SEEDS {
        let (mut world, [node]) = cluster(seed, |_, node| node.has_actors::<Payer>(accounts()));
        for _ in 0..2 {
            assert_eq!(ask_once::<Payer>(&mut world, node, 1, vec![Add(0x0102), Add(3)]), Ok(261));
            (0..2).for_each(|_| assert_eq!(ask_once::<Payer>(&mut world, node, 2, set()), Ok(1041)));
            for swapped in [vec![Add(0x0201), Add(3)], vec![Add(3), Add(0x0102)]] {
                let answer = ask_once::<Payer>(&mut world, node, 1, swapped).map_err(|error| error.effect());
                assert_eq!(answer, Err(Effect::Unknown));
            }
            restart(&mut world, node);
        }
    }
}

#[test]
fn the_crash_of_the_last_host_is_reported() {
    for seed in SEEDS {
        let (mut world, [host, other, _]) =
            cluster(seed, |at, node| node.has_actors::<Payer>(accounts().hosts(at == 0).lease(2 * SECOND)));
        world.crash(host);
        world.run_for(8 * SECOND);
        assert!(gauges::<Payer>(&mut world, other).warning.is_some_and(|it| it.contains("no node hosts")));
        world.restart(host, true);
        assert_eq!(ask::<Payer>(&mut world, other, vec![]), Ok(0));
        assert_eq!(gauges::<Payer>(&mut world, other).warning, None);
    }
}

#[test]
#[ignore = "slow"]
fn a_key_does_not_expire_while_it_waits_for_a_majority() {
    for seed in SEEDS {
        let (mut world, [host, _, _]) = cluster(seed, |at, node| {
            node.has_actors::<Payer>(accounts().hosts(at == 0)).has_actors::<Shop>(accounts().hosts(at == 0))
        });
        ask::<Payer>(&mut world, host, vec![Later(0, vec![Sleep(2), Pay, Sleep(800), ActOutside, Pay])]).unwrap();
        // A timer needs a majority to begin.
        world.run_for(SECOND);
        world.partition(&[host]);
        world.run_for(2 * SECOND);
        pass_minutes(&mut world, 15);
        assert_eq!(OUTSIDE.take().len(), 1, "the second payment has begun without a majority");
        world.heal();
        assert_eq!(ask::<Shop>(&mut world, host, vec![]), Ok(100));
    }
}

#[test]
#[ignore = "slow"]
fn a_slow_retry_with_the_key_of_the_caller_has_one_effect() {
    for (pause_minutes, work_seconds, errors) in [(8, 300, 0), (0, 900, 1)] {
        let (mut world, [host, shop, _]) = market(1, None);
        let steps = vec![SleepIfBroken(work_seconds), Pay, Sleep(2)];
        begin(&mut world, host, Some(7), steps.clone());
        world.run_for(SECOND);
        IS_BROKEN.set(true);
        restart(&mut world, host);
        world.run_for(5 * SECOND);
        pass_minutes(&mut world, pause_minutes);
        begin(&mut world, host, Some(7), steps);
        world.run_for(SECOND);
        pass_minutes(&mut world, 16);
        assert_eq!(ask::<Shop>(&mut world, shop, vec![]), Ok(100));
        assert_eq!(ask::<Payer>(&mut world, host, vec![]), Ok(errors));
    }
}

#[test]
#[ignore = "slow"]
fn the_task_of_a_handler_has_no_second_effect_after_a_long_pause() {
    for at in 0..2 {
        let (mut world, nodes @ [_, _, shop]) = cluster(1, |at, node| {
            node.has_actors::<Payer>(accounts().lease(5 * T).hosts(at < 2))
                .has_actors::<Shop>(accounts().hosts(at == 2))
        });
        ask::<Payer>(&mut world, shop, vec![Later(0, vec![PayInTaskAfter(2), Sleep(4)])]).unwrap();
        world.run_for(SECOND);
        world.pause(nodes[at]);
        world.run_for(5 * SECOND);
        pass_minutes(&mut world, 25);
        world.resume(nodes[at]);
        world.run_for(10 * SECOND);
        assert_eq!(ask::<Shop>(&mut world, shop, vec![]), Ok(100));
    }
}

#[test]
#[ignore = "slow"]
fn a_handler_that_outlasts_the_timer_that_has_called_it_has_one_effect() {
    let (mut world, [host, shop, _]) = market(1, None);
    let steps = vec![SleepIfBroken(1080), AskBroker(vec![SleepIfBroken(450), Pay, Sleep(2)])];
    ask::<Payer>(&mut world, host, vec![Later(0, steps)]).unwrap();
    world.run_for(SECOND);
    IS_BROKEN.set(true);
    restart(&mut world, host);
    world.run_for(5 * SECOND);
    pass_minutes(&mut world, 30);
    assert_eq!(ask::<Shop>(&mut world, shop, vec![]), Ok(100));
}

#[test]
#[ignore = "slow"]
fn the_slow_handlers_of_a_chain_share_one_time_limit() {
    for (seconds, errors) in [(200, 0), (480, 1)] {
        let (mut world, [host, shop, caller]) = market(1, None);
        let steps = vec![SleepIfBroken(seconds), AskBroker(vec![SleepIfBroken(seconds), Pay, Sleep(2)])];
        begin(&mut world, caller, None, steps);
        world.run_for(SECOND);
        IS_BROKEN.set(true);
        restart(&mut world, host);
        world.run_for(5 * SECOND);
        pass_minutes(&mut world, 20);
        assert_eq!(ask::<Shop>(&mut world, shop, vec![]), Ok(100));
        assert_eq!(ask::<Broker>(&mut world, host, vec![]), Ok(errors));
    }
}

#[test]
fn a_retry_that_begins_in_time_may_wait_behind_a_long_handler() {
    for (seed, is_durable) in (0..).zip([true, false].repeat(2)) {
        let in_memory = || Actors::new(|_| Account::default()).rest_after(2 * T).lease(3600 * SECOND);
        let (mut world, [node]) =
            cluster(seed, |_, node| node.has_actors::<Payer>(if is_durable { accounts() } else { in_memory() }));
        let steps = vec![Add(100), Later(1, vec![Sleep(14 * 64)])];
        assert_eq!(ask_once::<Payer>(&mut world, node, 7, steps.clone()), Ok(100));
        pass_minutes(&mut world, 8);
        let retry = world.handle(node).actors::<Payer>().ask_with_key_async("a", 7, steps, 600 * SECOND);
        let (answer, answered) = std::sync::mpsc::channel();
        world.spawn(async move { answer.send(retry.await).unwrap() });
        world.run_for(SECOND);
        pass_minutes(&mut world, 8);
        assert_eq!(answered.try_recv(), Ok(Ok(100)), "durable: {is_durable}");
    }
}

#[test]
fn a_first_run_cannot_repeat_its_own_call_after_the_life_of_the_key() {
    for (seed, minutes, errors) in [(1, 20, 1), (2, 20, 1), (3, 5, 0)] {
        let (mut world, [node]) =
            cluster(seed, |_, node| node.has_actors::<Payer>(accounts()).has_actors::<Shop>(accounts()));
        begin(&mut world, node, None, vec![Pay, Sleep(u64::from(minutes) * 64), Pay]);
        world.run_for(SECOND);
        pass_minutes(&mut world, minutes + 1);
        assert_eq!(
            [ask::<Payer>(&mut world, node, vec![]), ask::<Shop>(&mut world, node, vec![])],
            [Ok(errors), Ok(100)]
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_fast_wall_clock_fires_no_timer_and_ends_no_key() {
    for seed in 0..3 {
        let (mut world, nodes) = cluster::<3>(seed, |_, node| node.has_actors::<Payer>(accounts().lease(2 * SECOND)));
        let steps = vec![Add(100), Later(3600, vec![Add(1)])];
        assert_eq!(ask_once::<Payer>(&mut world, nodes[0], 7, steps.clone()), Ok(100));
        world.set_wall_clock(nodes[seed as usize], 7_200_000, 0.0);
        for node in nodes {
            restart(&mut world, node);
            world.run_for(5 * SECOND);
        }
        assert_eq!(ask_once::<Payer>(&mut world, nodes[0], 7, steps), Ok(100));
        assert_eq!(ask::<Payer>(&mut world, nodes[0], vec![]), Ok(100));
    }
}
