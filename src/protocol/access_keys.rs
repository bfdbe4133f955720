//! The [access keys](crate::base::access_key) as a state machine of the log.

use crate::base::access_key::{AccessKey, KeyRing};
use crate::base::codec::why_undecodable;
use crate::base::id::Kind;
use crate::protocol::replicated_log::{Consistency, FencingToken, LogId, Propose, Query, QueryOutcome, StateMachine};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The channel of the commands.
pub const CHANNEL: Kind = Kind::of("access_keys");
const KEYS_MAX: usize = 500;

/// Returns the fence with which the log refuses a write once this key is removed.
pub fn fence_of(key: &AccessKey) -> FencingToken {
    // The highest bit keeps the number apart from those of all locks.
    FencingToken::new(key.name().to_owned().into(), key.serial() | 1 << 63)
}

/// A command. Its reply is empty, or says why nothing was changed.
#[derive(Serialize, Deserialize, Debug)]
pub enum KeyChange {
    /// Adds a key with a new name. The same key again changes nothing.
    Add(AccessKey),
    /// Removes the key with this name.
    Remove(String),
}

impl KeyChange {
    /// Returns the proposal for the log.
    pub fn proposal(&self) -> Propose {
        Propose { channel: CHANNEL, command: encoded(self).into(), key: None }
    }
}

/// Returns the call whose answer is a [`KeyRing`].
pub fn question(level: Consistency) -> Query {
    Query { channel: CHANNEL, query: Bytes::new(), level }
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("plain values can be encoded into memory")
}

/// The state machine that stores the keys.
#[derive(Serialize, Deserialize, Default)]
pub struct KeyMachine {
    keys: KeyRing,
    /// Covers all commands so far; zero before the first.
    hash: u64,
    #[serde(skip)]
    undecodable: u64,
}

impl KeyMachine {
    fn change(&mut self, change: KeyChange) -> Result<(), String> {
        let keys = &mut self.keys.0;
        match change {
            KeyChange::Add(key) => match keys.get(key.name()) {
                Some(present) if *present == key => Ok(()),
                Some(_) => Err(format!("a key named {} exists: choose another name, or remove it first", key.name())),
                None if keys.len() >= KEYS_MAX => {
                    Err(format!("a cluster has at most {KEYS_MAX} keys: remove one first"))
                }
                None => key.check().map(|()| drop(keys.insert(key.name().into(), key))),
            },
            KeyChange::Remove(name) => keys.remove(&name).map(drop).ok_or_else(|| format!("no key is named {name:?}")),
        }
    }
}

impl StateMachine for KeyMachine {
    fn apply(&mut self, at: LogId, command: &[u8]) -> Bytes {
        let Ok(change) = postcard::from_bytes(command) else {
            self.undecodable += 1;
            return Bytes::new();
        };
        let refusal = self.change(change).err().unwrap_or_default();
        // The hash is shown to clients, so it must not depend on a secret.
        self.hash = (self.hash.rotate_left(17) ^ at.index ^ (self.keys.0.len() as u64) << 40) | 1;
        refusal.into()
    }

    fn holds(&self, token: &FencingToken) -> bool {
        str::from_utf8(token.key()).ok().and_then(|name| self.keys.get(name)).is_some_and(|key| fence_of(key) == *token)
    }

    /// A removal is accepted even when the disk is full. Otherwise a stolen key would stay valid.
    fn needs_room(&self, command: &[u8]) -> bool {
        !matches!(postcard::from_bytes(command), Ok(KeyChange::Remove(_)))
    }

    fn is_absent(&self) -> bool {
        self.hash == 0
    }

    fn is_blank(&self) -> bool {
        self.keys.0.is_empty()
    }

    fn query(&self, _: u64, _: &[u8]) -> QueryOutcome {
        QueryOutcome::Now(encoded(&self.keys).into())
    }

    fn snapshot(&self, out: &mut Vec<u8>) {
        out.extend(encoded(self));
    }

    fn restore(&mut self, _: u64, snapshot: &[u8]) -> Result<(), String> {
        postcard::from_bytes(snapshot).map(|restored| *self = restored).map_err(why_undecodable)
    }

    fn hash(&self) -> u64 {
        self.hash
    }

    fn can_decode(&self, command: &[u8]) -> bool {
        postcard::from_bytes::<KeyChange>(command).is_ok()
    }

    fn undecodable(&self) -> u64 {
        self.undecodable
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(access_keys: KeyChange, KeyMachine);
