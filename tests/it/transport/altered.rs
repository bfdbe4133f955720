//! Encrypted links deliver only the blocks that were sent, even if the network alters bytes.
//! On unencrypted links, the same check finds altered blocks.

use super::*;
use crate::proxy::{Alteration, Faults, Proxy, Way};

const BLOCK_BYTES: usize = 1000;
/// Number of alterations that the check waits for.
const ALTERED: u64 = 30;
/// Blocks in flight. They are longer than any record, so a reader that got a wrong length does not wait for ever.
const WINDOW: u64 = 100;

#[derive(PartialEq, Debug)]
enum Outcome {
    AllArrived,
    /// A block was delivered that nobody has sent.
    Altered,
    Stalled(String),
}

/// Sends blocks through proxies that alter bytes. The blocks must arrive intact and in order,
/// and all must arrive after the alterations stop.
fn judge(security: impl Fn() -> Security, alteration: Alteration, seed: u64) -> Outcome {
    let (mut a, a_incarnation) = bind(config("alpha", &security()));
    let (mut b, b_incarnation) = bind(config("beta", &security()));
    let (to_a, to_b) = (Proxy::to(a.local_addr(), seed << 8 | 1), Proxy::to(b.local_addr(), seed << 8 | 2));
    let named = |name: &str, proxy: &Proxy| PeerAddr { name: Some(name.into()), ..proxy.address.into() };
    a.set_peers(vec![named("beta", &to_b)]).expect("one");
    b.set_peers(vec![named("alpha", &to_a)]).expect("one");
    let (a, b) = (start(a, a_incarnation), start(b, b_incarnation));
    a.sink.wait_joined(b.incarnation);
    let set = |alter| {
        // Alter the sending direction on both proxies, because either node may have dialled.
        to_b.set(Way::Up, Faults { alter, ..Faults::default() });
        to_a.set(Way::Down, Faults { alter, ..Faults::default() });
    };
    set(Some((alteration, 3000)));
    let flow = (a.incarnation, Lane::Data);
    let (mut said, mut sound, mut last_altered) = (0u64, 0u64, None);
    let mut deadline = Instant::now() + PATIENCE;
    loop {
        // If both nodes dial, all alterations can fall into the connection that is dropped unread.
        let counters = b.links.counters();
        let refused = counters.malformed + counters.refused.values().sum::<u64>();
        if last_altered.is_none() && refused > 0 && to_a.done().altered + to_b.done().altered >= ALTERED {
            set(None);
            last_altered = Some(said);
        }
        if said < sound + WINDOW || last_altered.is_some_and(|last| said < last + WINDOW) {
            say(&a, To::All, Lane::Data, said.to_le_bytes().repeat(BLOCK_BYTES / 8));
            said += 1;
        } else {
            std::thread::sleep(Duration::from_millis(1));
        }
        let told = b.sink.told.lock().expect("no panic in a sink");
        if !told.other_components.is_empty() || told.received.keys().any(|other| *other != flow) {
            return Outcome::Altered;
        }
        for block in told.received.get(&flow).map_or(&[][..], |blocks| &blocks[sound as usize..]) {
            if *block != sound.to_le_bytes().repeat(BLOCK_BYTES / 8) {
                return Outcome::Altered;
            }
            (sound, deadline) = (sound + 1, Instant::now() + PATIENCE);
        }
        if last_altered.is_some_and(|last| sound >= last + WINDOW) {
            return Outcome::AllArrived;
        }
        if Instant::now() > deadline || last_altered.is_none() && sound > 100 * WINDOW {
            return Outcome::Stalled(format!("{sound} of {said} arrived: {counters:?}"));
        }
    }
}

#[test]
fn altered_bytes_are_never_delivered_and_without_the_seal_they_are() {
    for alteration in [Alteration::Flip, Alteration::Drop, Alteration::Repeat] {
        let secret = secret();
        assert_eq!(judge(|| secured(&secret), alteration, 0), Outcome::AllArrived, "{alteration:?}");
    }
    // Without the seal, a flipped length can also stall the link before any block is altered.
    assert!((0..5).any(|seed| judge(|| Security::LoopbackOnly, Alteration::Flip, seed) == Outcome::Altered));
}
