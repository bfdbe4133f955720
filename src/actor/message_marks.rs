//! The bytes of a message. Their marks let an older durable actor see that a field such as `Some(0)` is not empty.

use super::definition::Actor;
use super::wire::BODY_BYTES_MAX;
use nodewright::machine::{decode_whole, encode_whole};
use nodewright::{Encoding, EncodingError};
use std::panic::catch_unwind;

/// Encodes a message. The marks are left out if it fits the limit only without them.
#[inline]
pub(super) fn encode<A: Actor>(message: &A::Message) -> Result<Vec<u8>, EncodingError> {
    if A::ENCODING == Encoding::SelfDescribing {
        let marked = encode_whole(message)?;
        if marked.len() <= BODY_BYTES_MAX {
            return Ok(marked);
        }
    }
    A::ENCODING.to_bytes(message)
}

/// Decodes a message, unless it has a filled field that this program does not know.
pub(super) fn decode_exactly<A: Actor>(bytes: &[u8]) -> Result<A::Message, EncodingError> {
    if A::ENCODING != Encoding::Compact {
        return decode_whole(bytes);
    }
    match postcard::take_from_bytes(bytes) {
        // Appended fields that are none, false, zero or without elements are zeros.
        Ok((message, rest)) if rest.iter().all(|byte| *byte == 0) => Ok(message),
        // A type may write more than it reads, such as a computed sum.
        Ok((message, _)) if postcard::to_stdvec(&message).is_ok_and(|again| again.len() == bytes.len()) => Ok(message),
        Ok(_) => Err(EncodingError::Decode("it has a filled field that this program does not know".into())),
        Err(_) => Encoding::Compact.from_bytes(bytes), // for the cause
    }
}

/// Returns the bytes that version 0.2 gives the same message, if they may differ. Level 2 knows a repetition by them.
pub(super) fn without_marks<A: Actor>(bytes: &[u8]) -> Option<Vec<u8>> {
    if A::ENCODING != Encoding::SelfDescribing {
        return None;
    }
    catch_unwind(|| A::ENCODING.to_bytes(&A::ENCODING.from_bytes::<A::Message>(bytes).ok()?).ok()).ok()?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actor::{ActorContext, fingerprint};
    use serde::{Deserialize, Serialize};

    #[derive(Serialize, Deserialize)]
    struct Pay {
        cents: u32,
    }

    #[derive(Serialize, Deserialize)]
    struct NewerPay {
        cents: u32,
        is_trial: bool,
    }

    struct Account<const IS_COMPACT: bool>;

    impl<const IS_COMPACT: bool> Actor for Account<IS_COMPACT> {
        const NAME: &'static str = "account";
        const ENCODING: Encoding = if IS_COMPACT { Encoding::Compact } else { Encoding::SelfDescribing };
        type Message = Pay;
        type Answer = ();

        async fn handle(&mut self, _: Pay, _: &mut ActorContext<Self>) {}
    }

    #[test]
    fn a_filled_field_of_a_newer_program_makes_another_message() {
        fn check<A: Actor<Message = Pay>>() {
            let plain = Pay { cents: 100 };
            let used = fingerprint::of(&encode::<A>(&plain).expect("bytes"), &plain);
            for is_trial in [false, true] {
                let newer = A::ENCODING.to_bytes(&NewerPay { cents: 100, is_trial }).expect("bytes");
                assert_eq!([decode_exactly::<A>(&newer).is_ok(), fingerprint::fits::<A>(used, &newer)], [!is_trial; 2]);
            }
        }
        check::<Account<true>>();
        check::<Account<false>>();
    }
}
