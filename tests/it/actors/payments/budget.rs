use super::Step::*;
use super::*;
use nodewright::error::ErrorKind;

#[test]
fn a_budget_full_of_keys_recovers_without_a_successful_call() {
    for seed in SEEDS {
        let (mut world, [node]) = cluster(seed, |_, node| node.has_actors::<Payer>(accounts().stored_bytes(1000)));
        (0..20).for_each(|key| begin(&mut world, node, Some(key), vec![]));
        world.run_for(SECOND);
        pass_minutes(&mut world, 9);
        let error = ask_once::<Payer>(&mut world, node, 99, vec![]).unwrap_err();
        assert!(error.kind() == ErrorKind::NoSpace && error.to_string().contains("budget"), "{error:?}");
        pass_minutes(&mut world, 17);
        assert_eq!(ask_once::<Payer>(&mut world, node, 99, vec![]), Ok(0));
    }
}

#[test]
fn above_the_budget_a_timer_can_be_replaced_but_not_added() {
    for (seed, has_timer) in SEEDS.into_iter().zip([false, true]) {
        let (mut world, [node]) = cluster(seed, |_, node| node.has_actors::<Payer>(accounts().stored_bytes(10)));
        ask::<Payer>(&mut world, node, vec![Add(1), if has_timer { Later(99, vec![]) } else { Add(1) }]).unwrap();
        world.run_for(SECOND);
        assert_eq!(ask::<Payer>(&mut world, node, vec![Later(50, vec![])]).is_ok(), has_timer);
        assert!(
            ask::<Payer>(&mut world, node, vec![Later(50, vec![Add(1)])]).unwrap_err().to_string().contains("budget")
        );
    }
}

#[test]
fn stored_answers_count_until_their_sender_has_no_earlier_open_call() {
    for seed in SEEDS {
        let (mut world, [node]) = cluster(seed, |_, node| node.has_actors::<Payer>(accounts().shards(1)));
        world.block_on(world.handle(node).actors::<Payer>().tell_async("slow", vec![Sleep(10)], T)).unwrap();
        (0..100).for_each(|_| begin(&mut world, node, None, vec![Add(1)]));
        assert!(gauges::<Payer>(&mut world, node).get("stored_bytes") > Some(3000));
        world.run_for(15 * SECOND);
        assert!(gauges::<Payer>(&mut world, node).get("stored_bytes") < Some(130));
    }
}

#[test]
fn timers_that_fill_the_budget_can_still_call_their_own_type() {
    for seed in SEEDS {
        let (mut world, [node]) = cluster(seed, |_, node| node.has_actors::<Shop>(accounts().stored_bytes(2000)));
        let shops = world.handle(node).actors::<Shop>();
        let is_taken = |key: &u32| {
            world.run_for(SECOND);
            world.block_on(shops.ask_async(&key.to_string(), vec![Later(60, vec![Pay])], T)).is_ok()
        };
        let timers = (0..50).take_while(is_taken).count() as u64;
        pass_minutes(&mut world, 2);
        assert!(timers < 50 && ask::<Shop>(&mut world, node, vec![]) == Ok(100 * timers), "{timers} timers");
    }
}
