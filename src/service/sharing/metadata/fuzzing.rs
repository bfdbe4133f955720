//! The fuzz target for the removal of metadata.

use super::remove;

/// Checks that any input is refused, or gives a file of bounded size from which nothing more can be removed.
pub fn metadata(input: &[u8]) {
    let Ok(bare) = remove(input) else { return };
    assert!(bare.bytes.len() <= 6 * input.len() + 512, "{} bytes became {}", input.len(), bare.bytes.len());
    assert_eq!(remove(&bare.bytes).as_ref(), Ok(&bare));
}
