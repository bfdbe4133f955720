//! Fuzz targets, one for each kind of untrusted input. A target accepts arbitrary bytes and panics if a property
//! is violated.
//!
//! | target | property |
//! |---|---|
//! | `frames` | any split of a stream gives the same frames; allocations follow received bytes, not declared lengths |
//! | `records` | the same over a socket, through the encrypted records that carry the frames |
//! | `handshake` | any input is accepted or rejected; a handshake altered in transit never succeeds on both sides |
//! | `messages` | decoding never panics; a decoded message is unchanged after encoding and decoding it again |
//! | `config` | any text gives a configuration or a list of problems |
//! | `history` | any file is read as a history or a trace, or is rejected |
//! | `query` | filters agree with a naive filter, indexes miss no document, encoded keys sort like their values |
//! | `imports` | any file gives documents or an error, as a table and as JSON; compact text equals the parsed value |
//! | `images` | any file is rejected, or is an image within the limits whose samples survive being written |
//! | `metadata` | any file is refused, or gives a file of bounded size from which nothing more can be removed |
//! | `stego` | in every format, any low bits give a payload or an error; a payload that fits can be extracted |
//! | `ring` | lines, records and values parse or fail regardless of how the input is split, and survive printing |
//! | `simulation` | no choice of scenario, seed, size and faults breaks a property |
//!
//! Tests run them over a small corpus (`tests/corpus`), `fuzz/run.sh` over random inputs.

mod files;
mod simulation;

/// A function that checks one input.
pub type FuzzTarget = fn(&[u8]);

/// All fuzz targets by name.
pub const BODIES: &[(&str, FuzzTarget)] = &[
    ("frames", nodewright::runtime::transport::fuzzing::frames),
    ("records", nodewright::runtime::transport::fuzzing::records),
    ("handshake", nodewright::runtime::transport::fuzzing::handshake),
    ("messages", messages),
    ("config", files::config),
    ("history", files::history),
    ("query", nodewright::service::documents::query::reference::fuzzed),
    ("imports", nodewright::cli::docs::import::read_for_fuzzing),
    ("images", nodewright::service::stego::fuzzing::images),
    ("metadata", nodewright::service::sharing::metadata::fuzzing::metadata),
    ("stego", nodewright::service::stego::fuzzing::hidden),
    ("ring", ring),
    ("s3", nodewright::service::ring::gateway::s3::fuzzing::request),
    ("simulation", simulation::simulation),
];

/// Returns the fuzz target with this name.
///
/// # Panics
/// Panics if the name is unknown.
pub fn body(name: &str) -> FuzzTarget {
    let found = BODIES.iter().find(|(known, _)| *known == name);
    found.unwrap_or_else(|| panic!("no body is called {name}")).1
}

fn ring(input: &[u8]) {
    nodewright::service::ring::fuzzing::ring(input);
}

fn messages(input: &[u8]) {
    use nodewright::base::codec::fuzzing::stays_itself;
    nodewright::protocol::delivery::fuzzing::messages(input);
    nodewright::runtime::transport::fuzzing::hellos(input);
    stays_itself::<nodewright::protocol::membership::MembershipMessage>(input);
    stays_itself::<nodewright::protocol::failure_detector::Heartbeat>(input);
    stays_itself::<nodewright::protocol::request::Message>(input);
}
