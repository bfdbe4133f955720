use super::Step::*;
use super::*;

/// Stops all nodes for an hour, 41 s after `steps`. The first clock loses that hour, and the last node starts late.
fn power_cut(seed: u64, steps: Vec<Step>) -> (World, [NodeIndex; 3]) {
    let (mut world, nodes) = cluster(seed, |_, node| node.has_actors::<Payer>(accounts().shards(1).lease(2 * SECOND)));
    assert_eq!(ask::<Payer>(&mut world, nodes[0], steps), Ok(0));
    world.run_for(41 * SECOND);
    nodes.into_iter().for_each(|node| world.crash(node));
    world.run_for(3600 * SECOND);
    world.set_wall_clock(nodes[0], -3_700_000, 0.0);
    nodes[..2].iter().for_each(|node| world.restart(*node, true));
    world.run_for(10 * SECOND);
    (world, nodes)
}

#[test]
#[ignore = "slow"]
fn an_interrupted_timer_runs_first_despite_a_slow_clock() {
    for seed in SEEDS {
        let (mut world, nodes) = power_cut(seed, vec![Later(40, vec![ActOutside, Sleep(3), Add(100)])]);
        assert_eq!(ask::<Payer>(&mut world, nodes[1], vec![Later(9000, vec![])]), Ok(100));
    }
}

#[test]
#[ignore = "slow"]
fn timers_catch_up_when_a_slow_clock_is_outvoted() {
    for seed in SEEDS {
        let (mut world, nodes) = power_cut(seed, vec![Later(1800, vec![Add(100)])]);
        world.restart(nodes[2], true);
        world.run_for(5 * SECOND);
        assert_eq!(ask::<Payer>(&mut world, nodes[1], vec![]), Ok(100));
    }
}

#[test]
#[ignore = "slow"]
fn a_timer_that_is_set_after_a_slow_clock_was_outvoted_is_not_early() {
    for seed in SEEDS {
        let (mut world, nodes) = power_cut(seed, vec![]);
        world.restart(nodes[2], true);
        world.run_for(5 * SECOND);
        assert_eq!(ask::<Payer>(&mut world, nodes[1], vec![Later(1800, vec![Add(100)])]), Ok(0));
        nodes.into_iter().for_each(|node| restart(&mut world, node));
        assert_eq!(ask::<Payer>(&mut world, nodes[1], vec![]), Ok(0));
    }
}

#[test]
#[ignore = "slow"]
fn an_interrupted_timer_runs_before_a_waiting_call_although_the_time_has_stood_still() {
    for seed in [14, 18, 27, 35, 38] {
        let (mut world, nodes @ [slow, host, _]) =
            cluster(seed, |at, node| node.has_actors::<Payer>(accounts().shards(1).lease(5 * SECOND).hosts(at == 1)));
        ask::<Payer>(&mut world, host, vec![Later(0, vec![ActOutside, Sleep(3), Add(100)])]).unwrap();
        assert!(world.run_until(|_| OUTSIDE.with_borrow(|acts| acts.len() == 1), T));
        nodes.into_iter().for_each(|node| world.crash(node));
        world.run_for(3600 * SECOND);
        world.set_wall_clock(slow, -3_700_000, 0.0);
        [slow, host].into_iter().for_each(|node| world.restart(node, true));
        assert_eq!(ask::<Payer>(&mut world, host, vec![Later(9000, vec![])]), Ok(100), "seed {seed}");
    }
}
