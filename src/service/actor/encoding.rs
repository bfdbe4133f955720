//! The bytes of messages and states, and the versions of states.
//!
//! **Marks.** An older program that meets an unknown field accepts it only if it is empty. The self-describing encoding
//! therefore marks a field such as `Some(0)`, which looks empty but is not.
//!
//! **Versions.** A state of version 0 is plain CBOR. Other versions begin with `0xFF` and two bytes. No CBOR value
//! begins with that byte, so a program that knows no versions refuses such a state. A CBOR tag would not do, because
//! decoders skip it.

use super::definition::Actor;
use super::wire::{BODY_BYTES_MAX, CHANGE_BYTES_MAX};
use nodewright::machine::{decode_whole, encode_whole};
use nodewright::{Encoding, EncodingError};
use serde::Serialize;
use serde::de::DeserializeOwned;

const VERSION_MARK: u8 = 0xFF;
/// So many bytes of a state tell its version.
pub(super) const PREFIX_BYTES: usize = 3;

#[inline]
pub(super) fn encode_message<A: Actor>(message: &A::Message) -> Result<Vec<u8>, EncodingError> {
    if A::ENCODING == Encoding::SelfDescribing {
        within(BODY_BYTES_MAX, message)
    } else {
        A::ENCODING.to_bytes(message)
    }
}

pub(super) fn encode_state<T: Serialize + DeserializeOwned>(state: &T) -> Result<Vec<u8>, EncodingError> {
    within(CHANGE_BYTES_MAX, state)
}

/// Encodes with marks, unless they push the value over `limit`. Version 0.2 wrote no marks, and what fitted then must
/// still fit.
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
        // In postcard, appended fields that are `None`, false, zero or empty are zero bytes.
        Ok((message, rest)) if rest.iter().all(|byte| *byte == 0) => Ok(message),
        // A type may write more than it reads, such as a computed sum.
        Ok((message, _)) if postcard::to_vec(&message).is_ok_and(|again| again.len() == bytes.len()) => Ok(message),
        Ok(_) => Err(EncodingError::Decode("it has a filled field that this program does not know".into())),
        Err(_) => Encoding::Compact.from_bytes(bytes), // for the cause
    }
}

/// Returns the version of a stored state, and its CBOR.
pub(super) fn split_version(state: &[u8]) -> (u16, &[u8]) {
    match state {
        [VERSION_MARK, high, low, rest @ ..] => (u16::from_be_bytes([*high, *low]), rest),
        plain => (0, plain),
    }
}

pub(super) fn with_version(version: u16, mut cbor: Vec<u8>) -> Vec<u8> {
    if version > 0 {
        cbor.splice(..0, [VERSION_MARK].into_iter().chain(version.to_be_bytes()));
    }
    cbor
}

type Migration<A> = Box<dyn Fn(&[u8]) -> Result<A, EncodingError> + Send + Sync>;

/// The migrations to the present type, by the versions that they read.
pub(super) struct Migrations<A>(Vec<(u16, Migration<A>)>);

impl<A> Migrations<A> {
    pub(super) fn new() -> Self {
        Migrations(Vec::new())
    }

    pub(super) fn add<Old: Serialize + DeserializeOwned + 'static>(
        &mut self,
        from: u16,
        migrate: impl Fn(Old) -> A + Send + Sync + 'static,
    ) {
        self.0.push((from, Box::new(move |cbor| decode_whole(cbor).map(&migrate))));
    }

    pub(super) fn has(&self, version: u16) -> bool {
        self.0.iter().any(|(from, _)| *from == version)
    }

    /// Migrates a state of another version than `present`. The error continues the phrase "the stored state".
    pub(super) fn run(&self, state: &[u8], present: u16) -> Result<A, String> {
        let (version, cbor) = split_version(state);
        match self.0.iter().rfind(|(from, _)| *from == version) {
            Some((_, migrate)) => migrate(cbor).map_err(|why| {
                format!("of version {version} {why}: correct the type in `Actors::migrate({version}, ..)`")
            }),
            None if version > present => Err(format!(
                "has version {version}, and this program only {present}: run the later program, or add \
                     `Actors::migrate({version}, ..)`"
            )),
            None => Err(format!("has version {version}: add `Actors::migrate({version}, ..)`")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::ActorContext;
    use super::super::dedup::{fingerprint_fits, fingerprint_of};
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
            let used = fingerprint_of(&encode_message::<A>(&plain).expect("bytes"), &plain);
            for is_trial in [false, true] {
                let newer = A::ENCODING.to_bytes(&NewerPay { cents: 100, is_trial }).expect("bytes");
                assert_eq!([decode_exactly::<A>(&newer).is_ok(), fingerprint_fits::<A>(used, &newer)], [!is_trial; 2]);
            }
        }
        check::<Account<true>>();
        check::<Account<false>>();
    }
}
