//! A state machine that stores the list of applied commands.

use bytes::Bytes;
use nodewright::protocol::replicated_log::{LogId, QueryOutcome, StateMachine};

/// Commands by their number, in the order in which they were applied.
#[derive(Default)]
pub(super) struct CommandRegister(Vec<u64>, u64);

/// Decodes a query reply or a snapshot into command numbers.
pub(super) fn numbers(bytes: &[u8]) -> Vec<u64> {
    bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect()
}

impl CommandRegister {
    fn bytes(&self) -> Vec<u8> {
        self.0.iter().flat_map(|number| number.to_le_bytes()).collect()
    }

    fn push(&mut self, number: u64) {
        self.0.push(number);
        self.1 = (self.1.rotate_left(5) ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

impl StateMachine for CommandRegister {
    fn apply(&mut self, _: LogId, command: &[u8]) -> Bytes {
        let number = command.first_chunk().map_or(0, |number| u64::from_le_bytes(*number));
        self.push(number);
        Bytes::copy_from_slice(&number.to_le_bytes())
    }

    fn query(&self, _: u64, _: &[u8]) -> QueryOutcome {
        QueryOutcome::Now(self.bytes().into())
    }

    fn snapshot(&self, out: &mut Vec<u8>) {
        out.extend(self.bytes());
    }

    fn restore(&mut self, _: u64, snapshot: &[u8]) -> Result<(), String> {
        *self = CommandRegister::default();
        numbers(snapshot).into_iter().for_each(|number| self.push(number));
        Ok(())
    }

    fn hash(&self) -> u64 {
        self.1
    }
}
