//! The bytes of a message or a state. Their marks let an older durable actor see that a field such as `Some(0)` is not empty.

use super::definition::Actor;
use super::wire::{BODY_BYTES_MAX, CHANGE_BYTES_MAX};
use nodewright::machine::{decode_whole, encode_whole};
use nodewright::{Encoding, EncodingError};
use serde::{Serialize, de::DeserializeOwned};

#[inline]
pub(super) fn encode<A: Actor>(message: &A::Message) -> Result<Vec<u8>, EncodingError> {
    if A::ENCODING == Encoding::SelfDescribing {
        within(BODY_BYTES_MAX, message)
    } else {
        A::ENCODING.to_bytes(message)
    }
}

pub(super) fn encode_state<T: Serialize + DeserializeOwned>(state: &T) -> Result<Vec<u8>, EncodingError> {
    within(CHANGE_BYTES_MAX, state)
}

/// The marks are left out if a value fits its limit only without them, because it has fitted in version 0.2.
#[inline]
fn within<T: Serialize + DeserializeOwned>(limit: usize, value: &T) -> Result<Vec<u8>, EncodingError> {
    let marked: Vec<u8> = encode_whole(value)?;
    if marked.len() <= limit { Ok(marked) } else { Encoding::SelfDescribing.to_bytes(value) }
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
        Ok((message, _)) if postcard::to_vec(&message).is_ok_and(|again| again.len() == bytes.len()) => Ok(message),
        Ok(_) => Err(EncodingError::Decode("it has a filled field that this program does not know".into())),
        Err(_) => Encoding::Compact.from_bytes(bytes), // for the cause
    }
}

#[cfg(test)]
mod tests {
    use super::super::{ActorContext, fingerprint};
    use super::*;
    use serde::Deserialize;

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
    fn marks_push_no_state_over_its_limit() {
        let state = |count| vec![Ok::<u8, ()>(0); count];
        assert_eq!(encode_state(&state(10)), encode_whole(&state(10)));
        let large = state(CHANGE_BYTES_MAX / 5 - 1);
        assert!(encode_whole(&large).expect("bytes").len() > CHANGE_BYTES_MAX);
        assert_eq!(encode_state(&large).expect("bytes").len(), CHANGE_BYTES_MAX);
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
