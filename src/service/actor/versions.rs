//! The version in front of a stored state, and the migrations from other ones.
//!
//! Version 0 is plain CBOR. Others begin with `0xFF` and two bytes. No CBOR value begins with that byte, so a program
//! without versions refuses such a state; it would skip a tag.

use nodewright::EncodingError;
use nodewright::machine::decode_whole;
use serde::Serialize;
use serde::de::DeserializeOwned;

const MARK: u8 = 0xFF;
/// So many bytes of a state tell its version.
pub(super) const PREFIX_BYTES: usize = 3;

/// Returns the version of a stored state, and its CBOR.
pub(super) fn split(state: &[u8]) -> (u16, &[u8]) {
    match state {
        [MARK, high, low, rest @ ..] => (u16::from_be_bytes([*high, *low]), rest),
        plain => (0, plain),
    }
}

pub(super) fn join(version: u16, mut cbor: Vec<u8>) -> Vec<u8> {
    if version > 0 {
        cbor.splice(..0, [MARK].into_iter().chain(version.to_be_bytes()));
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

    /// Turns a state of another version than `present` into the present type. The error follows "the stored state".
    pub(super) fn run(&self, state: &[u8], present: u16) -> Result<A, String> {
        let (version, cbor) = split(state);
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
