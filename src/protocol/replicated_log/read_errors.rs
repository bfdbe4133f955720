//! Tells a bad sector from an error that may pass, such as a lack of permission, memory or file descriptors.

use crate::component::is_damage;
use std::io;

/// So many I/O errors of one read are damage.
const TRIES: u32 = 4;

/// Counts the I/O errors of the present read.
#[derive(Default)]
pub(super) struct ReadErrors(u32);

/// What a read has shown about its file.
pub(super) enum Reading<T> {
    Done(T),
    Missing,
    /// The same read must be repeated.
    Again,
    Unreadable(io::Error),
}

impl ReadErrors {
    /// Judges the result of a read.
    ///
    /// # Errors
    /// The read has failed for a reason that says nothing about the file's data.
    pub(super) fn judge<T>(&mut self, result: io::Result<T>) -> io::Result<Reading<T>> {
        let tries = std::mem::take(&mut self.0) + 1;
        match result {
            Ok(done) => Ok(Reading::Done(done)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Reading::Missing),
            Err(error) if !is_damage(&error) => Err(error),
            Err(error) if tries == TRIES => Ok(Reading::Unreadable(error)),
            Err(_) => {
                self.0 = tries;
                Ok(Reading::Again)
            }
        }
    }
}
