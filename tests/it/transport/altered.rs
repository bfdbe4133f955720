//! Encrypted links deliver only the blocks that were sent, even if the network alters bytes.
//! On unencrypted links, the same check finds altered blocks.

use super::*;
use crate::proxy::{Alteration, Faults, Proxy, Way};

const BLOCK_BYTES: usize = 1000;
/// Number of alterations that the check waits for.
const ALTERED: u64 = 30;

/// Sends blocks through proxies that alter bytes. The blocks must arrive intact and in order,
/// and all must arrive after the alterations stop.
fn judge(security: impl Fn() -> Security, alteration: Alteration) -> Result<(), String> {
    let (mut a, a_incarnation) = bind(config("alpha", &security()));
    let (mut b, b_incarnation) = bind(config("beta", &security()));
    let (to_a, to_b) = (Proxy::to(a.local_addr(), 1), Proxy::to(b.local_addr(), 2));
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
    let deadline = Instant::now() + PATIENCE;
    let (mut said, mut sound) = (0u64, 0u64);
    loop {
        // If both nodes dial, all alterations can fall into the connection that is dropped unread.
        let counters = b.links.counters();
        let refused = counters.malformed + counters.refused.values().sum::<u64>();
        let enough = refused > 0 && to_a.done().altered + to_b.done().altered >= ALTERED;
        if enough {
            set(None);
        } else if said < sound + 100 {
            say(&a, To::All, Lane::Data, said.to_le_bytes().repeat(BLOCK_BYTES / 8));
            said += 1;
        } else {
            std::thread::yield_now();
        }
        let new: Vec<Bytes> = {
            let told = b.sink.wait_until("", |_| true);
            told.received.get(&flow).map_or(Vec::new(), |blocks| blocks[sound as usize..].to_vec())
        };
        for block in new {
            if block != sound.to_le_bytes().repeat(BLOCK_BYTES / 8) {
                return Err(format!("block {sound} is another: {:?}", &block[..block.len().min(16)]));
            }
            sound += 1;
        }
        if enough && sound == said {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(format!("{sound} of {said} arrived: {counters:?}"));
        }
    }
}

#[test]
fn altered_bytes_are_never_delivered_and_without_the_seal_they_are() {
    for alteration in [Alteration::Flip, Alteration::Drop, Alteration::Repeat] {
        let secret = secret();
        assert_eq!(judge(|| secured(&secret), alteration), Ok(()), "{alteration:?}");
    }
    judge(|| Security::LoopbackOnly, Alteration::Flip).expect_err("nothing notices a flipped byte");
}
