use super::Step::*;
use super::*;
use std::task::{Context, Waker};

#[test]
fn a_flush_that_is_given_up_leaves_its_failure_to_the_next() {
    for (timeout, pause) in [(T, SECOND), (T, 6 * SECOND), (2 * SECOND, SECOND)] {
        let (mut world, [node]) = cluster(1, |_, node| node.has_actors::<Payer>(accounts()));
        IS_BROKEN.set(true);
        let payers = world.handle(node).actors::<Payer>();
        world.block_on(payers.tell_async("a", vec![PanicIfBroken], T)).unwrap();
        world.block_on(payers.tell_async("b", vec![Sleep(5)], T)).unwrap();
        assert!(
            Box::pin(payers.flush_async(timeout)).as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending()
        );
        world.run_for(pause);
        assert!(world.block_on(payers.flush_async(T)).is_err_and(|error| error.to_string().contains("my bug")));
        assert_eq!(world.block_on(payers.flush_async(T)), Ok(()));
    }
}
