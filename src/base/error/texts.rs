//! The texts by which errors are recognised, and the only code that compares them.
//!
//! Some errors travel as plain text: a refusal from another node, a reason in a snapshot, and the `String` in
//! [`CallError::Refused`](super::CallError::Refused), which programs construct and match. `Cause::is_in` recognises
//! such a text, and whoever produces it takes it from this module.
//!
//! **These texts are a wire format.** Nodes of earlier releases send and compare them, and snapshots store some of them.
//! The tests below pin them. All other messages may be reworded freely.
//!
//! The module is reachable from outside only because the actors are written against the public API. Programs call `kind()`.

use super::ErrorKind;
use std::fmt::Display;
use std::time::Duration;

// Overload.

const BUSY: &str = "busy: ";
const PEER_BUSY: &str = " is busy with other requests";
const NODE_BUSY: &str = " is busy";
/// The start of a displayed `CallError::Overloaded`, which is how that error reaches another node.
pub(super) const OVERLOADED: &str = "overloaded (not done): ";
/// An actor's earlier messages have used up the timeout of this one.
pub const ACTOR_BUSY: &str = "the actor was busy until the timeout: try again later";

/// A queue is full. `queue` says which one.
pub fn busy(queue: impl Display) -> String {
    format!("{BUSY}{queue}")
}

/// Another node has refused a node's request, because too many are open.
pub(crate) fn peer_busy(peer: &str) -> String {
    format!("{peer}{PEER_BUSY}")
}

/// A node has refused a client's request, because too many are open.
pub(crate) fn node_busy(node: &str) -> String {
    format!("{node}{NODE_BUSY}")
}

// Requests and components.

const HAS_NO: &str = " has no ";
const HAS_NO_HANDLER: &str = " has no handler for '";
const REFUSED: &str = " refused ";
const ADD_IT_WITH: &str = ": add it with ";
const NOT_REACHED: &str = " was not reached within ";
pub(crate) const NO_SUCH_COMPONENT: &str = "has no such component";
pub(crate) const NO_SUCH_HANDLER: &str = "there is no such handler";
pub(crate) const NOT_CONNECTED: &str = "is not connected to this node";
/// The start of the text for a timeout, in `CallError` and in `DocumentError`.
pub(crate) const NO_ANSWER: &str = "no answer within";

/// This node lacks `component`, and `builder_call` would add it.
pub(crate) fn not_composed(component: impl Display, builder_call: &str) -> String {
    format!("this node{HAS_NO}{component}{ADD_IT_WITH}{builder_call}")
}

/// Another node has no handler for a node's request.
pub(crate) fn no_handler(peer: &str, request: &str) -> String {
    format!("{peer}{HAS_NO_HANDLER}{request}'")
}

/// A node has no handler for a client's request.
pub(crate) fn no_service(node: &str, request: &str) -> String {
    format!("{node}{HAS_NO}{request}")
}

/// Passes on the refusal of another node. The result has the same cause as `why`.
pub(crate) fn refused_by(node: &str, request: impl Display, why: &str) -> String {
    format!("{node}{REFUSED}{request}: {why}")
}

/// A call has not reached the actor `key` before its timeout.
pub fn actor_not_reached(key: &str, timeout: Duration, why: &str) -> String {
    format!("{key:?}{NOT_REACHED}{timeout:?}, because {why}")
}

/// Rewrites a client's error for an operator, to whom the name of the log's `request` means nothing.
pub(crate) fn without_request_name(text: &str, request: &str) -> String {
    text.replace(&format!("{HAS_NO}{request}"), " has no replicated log")
        .replace(&format!("{REFUSED}{request}"), " says")
        .replace(&format!("{request} at "), "")
}

// Encoding.

pub(crate) const CANNOT_BE_ENCODED: &str = "cannot be encoded";
pub(crate) const WOULD_NOT_ARRIVE: &str = "would not arrive as it is";
const COMMAND_OF: &str = "a command of '";

/// A command of a user's state machine cannot be encoded.
pub(crate) fn unencodable_command(machine: &str, why: impl Display) -> String {
    format!("{COMMAND_OF}{machine}' cannot be stored ({why}): correct its type")
}

// The data directory.

pub(crate) const DIRECTORY_IN_USE: &str = "is in use by another node";
pub(crate) const USE_OWN_DIRECTORY: &str = ": give each node a directory of its own";

/// Removes [`USE_OWN_DIRECTORY`], for commands that give other advice.
pub(crate) fn without_directory_advice(text: &str) -> &str {
    text.trim_end_matches(USE_OWN_DIRECTORY)
}

// The replicated log.

/// Precedes the reason in each error of a disabled replica.
pub(crate) const DISABLED: &str = "this replica is disabled";
/// The start of the reason for which the replica of a fenced node is disabled.
pub(crate) const FENCED: &str = "it is fenced";
/// The reason for which the replica of a former member is disabled.
pub(crate) const REMOVED: &str =
    "it was removed from the group: to rejoin, move its directory aside and start it again";
/// The start of the refusal of a command that needs a higher cluster level.
pub(crate) const NEEDS_LEVEL: &str = "this needs cluster level";
/// The start of the refusal of a request whose timeout has passed while the log had no leader.
pub(crate) const NO_LEADER: &str = "no leader";
/// No majority of the voters has room for new data.
pub(crate) const NO_ROOM: &str = "too many disks of the cluster are full: delete data, or enlarge the disks";
/// This node's disk is full, but the other nodes may still write.
pub(crate) const OWN_DISK_FULL: &str = "this node's disk is full: ask another node, or enlarge it";
pub(crate) const NO_MACHINE: &str = "no state machine of this log has that channel";
/// A proposal took effect, but a snapshot has replaced its entry before this replica could compute the reply.
pub(crate) const REPLY_LOST: &str = "it was done, and its reply is not here: ask by its key, or read";
pub(crate) const KEY_REUSED: &str = "the idempotency key was used for another request in the last minutes (nothing was \
    changed): use a new random key for each new request";
/// A late copy of a write with a numbered key.
pub(crate) const KEY_SUPERSEDED: &str = "a later write of this client has replaced the outcome of this numbered key \
    (nothing was changed now): read to learn whether the write was done before";
/// The table of idempotency keys has no room for a new key.
pub(crate) const KEYS_FULL: &str = "too many idempotency keys were used lately, and none may be forgotten yet (nothing \
    was changed): repeat the request later, or send it without a key";
/// A command's fencing token is outdated.
pub(crate) const LOCK_LOST: &str =
    "the lock of this fencing token has ended (nothing was changed): take the lock again";

// Users' state machines and actors.

/// [`KEY_REUSED`] for a user's state machine, where the request may be a retry whose type has changed.
pub(crate) const MACHINE_KEY_REUSED: &str = "the idempotency key was used for another request in the last minutes, so \
    this call was not applied. If it repeats a command whose type has changed since, that command is done: read the \
    state. Otherwise use a new key";
/// Why a state machine has stopped on all nodes. Stored in snapshots.
pub(crate) const STATES_DIFFER: &str = "the replicas have different states, so `apply` uses a clock, random numbers, the \
    order of a hash map or a field that snapshots lack, or it has changed";
/// An actor has handled another message with this idempotency key.
pub const ACTOR_KEY_REUSED: &str = "a request with this idempotency key is done, but it had another message. If this is \
    a new request, it is not handled, and needs a new key. If it repeats that request with a changed type, do not send it again";
/// The durable actors of a type have no room in the log.
pub const BUDGET_USED: &str = "the stored actors have used their budget: raise `Actors::stored_bytes`, forget some with a plain \
     `ask`, or wait 15 to 45 minutes for idempotency keys to expire. Full disks leave no budget: see `nodewright status`";

// The document store.

/// The memory budget has ended the build of an index. Stored in snapshots.
pub(crate) const INDEX_OVER_BUDGET: &str = "the store's memory budget is used up";
pub(crate) const STILL_BUILDING: &str = "is still being built";
/// The end of the advice for a query that would examine too many documents. Writes have no such bound to raise.
pub(crate) const RAISE_THE_BOUND: &str = "raise the bound";

// The ring's text protocol.

/// In the text of every error after which a request may have had an effect.
pub(crate) const OUTCOME_UNKNOWN: &str = "not known whether";
/// The start of the error for a `FILE JSON` that a node cannot read. It has no code in version 0.3.
pub(crate) const INVALID_JSON: &str = "invalid request for FILE JSON";
/// Sent without a code, as the clients of OuroborosFS expect.
pub(crate) const FILE_NOT_FOUND: &str = "file not found";
pub(crate) const TOKEN_WRONG: &str = "the token is wrong";
pub(crate) const GATEWAY_TOKEN_WRONG: &str = "the token is not this gateway's";
pub(crate) const TOKEN_MISSING: &str = "send AUTH <token> first";
pub(crate) const NO_FOLDER: &str = "the folder does not exist";
pub(crate) const NO_UPLOAD: &str = "the upload has ended";
pub(crate) const FOLDER_NOT_EMPTY: &str = "the folder is not empty";
pub(crate) const FILE_OUTDATED: &str = "another change came first";
/// In the refusal of a file or a name that is too long.
pub(crate) const AT_MOST: &str = "at most";
pub(crate) const RING_NODE_FENCED: &str = "this node is fenced";
pub(crate) const RING_NODE_REMOVED: &str = "this node was removed from the ring";
pub(crate) const ACCESS_KEY_UNKNOWN: &str = "the access key is wrong, or was removed";
const PART: &str = "part ";

/// No holder of a part answers.
pub(crate) fn part_unavailable(part: impl Display, parts: impl Display, holders: &str) -> String {
    format!("{PART}{part}/{parts} holders {holders}")
}

/// A cause that can be recognised in the text of an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    Busy,
    NoSuchComponent,
    NotReached,
    TimedOut,
    Unencodable,
    DirectoryInUse,
    ReplicaDisabled,
    ReplicaFenced,
    ReplicaRemoved,
    NeedsLevel,
    NoRoom,
    ReplyLost,
    KeyReused,
    KeySuperseded,
    KeysFull,
    LockLost,
    StatesDiffer,
    IndexOverBudget,
    IndexStillBuilding,
    BoundCanBeRaised,
    OutcomeUnknown,
    InvalidJson,
    FileNotFound,
    BadToken,
    PartUnavailable,
    NoFolder,
    NoUpload,
    FolderNotEmpty,
    FileOutdated,
    TooLong,
    RingNodeRetired,
    AccessKeyUnknown,
}

impl Cause {
    /// Returns whether `text` reports this cause.
    pub(crate) fn is_in(self, text: &str) -> bool {
        let own = original_refusal(text);
        // Matches also behind the context that a caller has put in front.
        let has_clause = |start: &str| text.split(": ").any(|clause| clause.starts_with(start));
        match self {
            Cause::Busy => {
                own.starts_with(BUSY)
                    || own.starts_with(OVERLOADED)
                    || own.ends_with(PEER_BUSY)
                    || own.ends_with(NODE_BUSY)
                    || own == ACTOR_BUSY
            }
            Cause::NoSuchComponent => {
                // A client joins the answers of all its nodes with "; ". The name of a request is one word.
                let lacks_service = |answer: &str| {
                    !answer.contains(": ") && answer.split_once(HAS_NO).is_some_and(|(_, name)| !name.contains(' '))
                };
                own.contains(HAS_NO) && own.contains(ADD_IT_WITH)
                    || own.contains(HAS_NO_HANDLER)
                    || own.ends_with(NO_SUCH_COMPONENT)
                    || [NO_SUCH_HANDLER, NO_MACHINE].contains(&own)
                    || text.split("; ").any(lacks_service)
            }
            Cause::NotReached => {
                own.starts_with(NO_LEADER)
                    || own.contains(NOT_CONNECTED)
                    || own.contains(NOT_REACHED)
                    || own == OWN_DISK_FULL
            }
            Cause::TimedOut => has_clause(NO_ANSWER),
            Cause::Unencodable => {
                own.contains(CANNOT_BE_ENCODED) || own.contains(WOULD_NOT_ARRIVE) || own.starts_with(COMMAND_OF)
            }
            Cause::DirectoryInUse => text.contains(DIRECTORY_IN_USE),
            Cause::ReplicaDisabled => has_clause(DISABLED),
            Cause::ReplicaFenced => text.starts_with(FENCED),
            Cause::ReplicaRemoved => text == REMOVED,
            Cause::NeedsLevel => has_clause(NEEDS_LEVEL),
            Cause::NoRoom => text.ends_with(NO_ROOM) || text.contains(BUDGET_USED),
            Cause::ReplyLost => text == REPLY_LOST,
            Cause::KeyReused => [KEY_REUSED, MACHINE_KEY_REUSED, ACTOR_KEY_REUSED].contains(&own),
            Cause::KeySuperseded => own == KEY_SUPERSEDED,
            Cause::KeysFull => own == KEYS_FULL,
            Cause::LockLost => own == LOCK_LOST,
            Cause::StatesDiffer => text.starts_with(STATES_DIFFER),
            Cause::IndexOverBudget => text == INDEX_OVER_BUDGET,
            Cause::IndexStillBuilding => text.contains(STILL_BUILDING),
            Cause::BoundCanBeRaised => text.ends_with(RAISE_THE_BOUND),
            Cause::OutcomeUnknown => text.contains(OUTCOME_UNKNOWN),
            Cause::InvalidJson => text.starts_with(INVALID_JSON),
            Cause::FileNotFound => text == FILE_NOT_FOUND,
            Cause::BadToken => [TOKEN_WRONG, GATEWAY_TOKEN_WRONG, TOKEN_MISSING].contains(&text),
            Cause::PartUnavailable => text.starts_with(PART),
            Cause::NoFolder => text.starts_with(NO_FOLDER),
            Cause::NoUpload => text.starts_with(NO_UPLOAD),
            Cause::FolderNotEmpty => text.starts_with(FOLDER_NOT_EMPTY),
            Cause::FileOutdated => text.starts_with(FILE_OUTDATED),
            Cause::TooLong => text.contains(AT_MOST),
            Cause::RingNodeRetired => text.contains(RING_NODE_REMOVED) || text.contains(RING_NODE_FENCED),
            Cause::AccessKeyUnknown => text.contains(ACCESS_KEY_UNKNOWN),
        }
    }
}

/// Returns the kind of an error of which only the text is known.
pub(crate) fn kind_of(text: &str) -> Option<ErrorKind> {
    // The first match counts. `Busy` and `NotReached` come early, because their texts quote keys that users choose.
    const KINDS: [(Cause, ErrorKind); 14] = [
        (Cause::Busy, ErrorKind::Overloaded),
        (Cause::NotReached, ErrorKind::Unavailable),
        (Cause::KeyReused, ErrorKind::KeyReused),
        (Cause::KeySuperseded, ErrorKind::KeySuperseded),
        (Cause::KeysFull, ErrorKind::TooManyKeys),
        (Cause::LockLost, ErrorKind::LockLost),
        (Cause::ReplyLost, ErrorKind::ReplyLost),
        (Cause::NoRoom, ErrorKind::NoSpace),
        (Cause::ReplicaDisabled, ErrorKind::ReplicaDisabled),
        (Cause::NeedsLevel, ErrorKind::NeedsUpgrade),
        (Cause::TimedOut, ErrorKind::TimedOut),
        (Cause::IndexStillBuilding, ErrorKind::TimedOut),
        (Cause::Unencodable, ErrorKind::Unencodable),
        (Cause::NoSuchComponent, ErrorKind::NoSuchComponent),
    ];
    KINDS.into_iter().find(|(cause, _)| cause.is_in(text)).map(|(_, kind)| kind)
}

/// Undoes [`refused_by`], also after several hops.
fn original_refusal(mut text: &str) -> &str {
    // Stop at a head with a quotation mark: it belongs to an actor's error and quotes a key, which may contain "
    // refused ".
    while let Some((head, why)) = text.split_once(": ")
        && head.contains(REFUSED)
        && !head.contains('"')
    {
        text = why;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::error::CallError;

    /// Checks that we produce the `released` text, and that it has this cause.
    #[track_caller]
    fn pin(cause: Cause, ours: impl Display, released: &str) {
        assert_eq!(ours.to_string(), released);
        assert!(cause.is_in(released), "{released}");
    }

    #[test]
    fn the_texts_of_requests_are_those_of_the_release() {
        pin(Cause::Busy, busy("9 requests wait for beta"), "busy: 9 requests wait for beta");
        pin(Cause::Busy, peer_busy("beta"), "beta is busy with other requests");
        pin(Cause::Busy, node_busy("beta"), "beta is busy");
        pin(Cause::Busy, ACTOR_BUSY, "the actor was busy until the timeout: try again later");
        pin(
            Cause::Busy,
            refused_by("beta", "'sum'", &CallError::Overloaded("9 reads wait".into()).to_string()),
            "beta refused 'sum': overloaded (not done): 9 reads wait; try again later, or ask another node",
        );
        let lacks = Cause::NoSuchComponent;
        pin(lacks, not_composed("ring", ".has_ring(..)"), "this node has no ring: add it with .has_ring(..)");
        pin(lacks, no_handler("beta", "sum"), "beta has no handler for 'sum'");
        pin(lacks, no_service("beta", "nodewright.overview"), "beta has no nodewright.overview");
        pin(lacks, NO_SUCH_COMPONENT, "has no such component");
        pin(lacks, NO_SUCH_HANDLER, "there is no such handler");
        pin(lacks, NO_MACHINE, "no state machine of this log has that channel");
        pin(Cause::NotReached, NOT_CONNECTED, "is not connected to this node");
        pin(
            Cause::NotReached,
            actor_not_reached("a\"", Duration::from_secs(1), "it moves"),
            r#""a\"" was not reached within 1s, because it moves"#,
        );
        pin(Cause::TimedOut, NO_ANSWER, "no answer within");
        pin(Cause::Unencodable, CANNOT_BE_ENCODED, "cannot be encoded");
        pin(Cause::Unencodable, WOULD_NOT_ARRIVE, "would not arrive as it is");
        pin(
            Cause::Unencodable,
            unencodable_command("bank", "NaN"),
            "a command of 'bank' cannot be stored (NaN): correct its type",
        );
        pin(Cause::DirectoryInUse, DIRECTORY_IN_USE, "is in use by another node");
    }

    #[test]
    fn the_texts_of_the_log_are_those_of_the_release() {
        pin(Cause::ReplicaDisabled, DISABLED, "this replica is disabled");
        pin(Cause::ReplicaFenced, FENCED, "it is fenced");
        pin(
            Cause::ReplicaRemoved,
            REMOVED,
            "it was removed from the group: to rejoin, move its directory aside and start it again",
        );
        pin(Cause::NeedsLevel, NEEDS_LEVEL, "this needs cluster level");
        pin(Cause::NotReached, NO_LEADER, "no leader");
        pin(Cause::NotReached, OWN_DISK_FULL, "this node's disk is full: ask another node, or enlarge it");
        pin(Cause::NoRoom, NO_ROOM, "too many disks of the cluster are full: delete data, or enlarge the disks");
        pin(Cause::ReplyLost, REPLY_LOST, "it was done, and its reply is not here: ask by its key, or read");
        pin(
            Cause::KeyReused,
            KEY_REUSED,
            "the idempotency key was used for another request in the last minutes (nothing was changed): use a new \
             random key for each new request",
        );
        pin(
            Cause::KeySuperseded,
            KEY_SUPERSEDED,
            "a later write of this client has replaced the outcome of this numbered key (nothing was changed now): \
             read to learn whether the write was done before",
        );
        pin(
            Cause::KeysFull,
            KEYS_FULL,
            "too many idempotency keys were used lately, and none may be forgotten yet (nothing was changed): repeat \
             the request later, or send it without a key",
        );
        pin(
            Cause::LockLost,
            LOCK_LOST,
            "the lock of this fencing token has ended (nothing was changed): take the lock again",
        );
    }

    #[test]
    fn the_texts_of_the_services_are_those_of_the_release() {
        pin(
            Cause::KeyReused,
            MACHINE_KEY_REUSED,
            "the idempotency key was used for another request in the last minutes, so this call was not applied. If it \
             repeats a command whose type has changed since, that command is done: read the state. Otherwise use a new key",
        );
        pin(
            Cause::StatesDiffer,
            STATES_DIFFER,
            "the replicas have different states, so `apply` uses a clock, random numbers, the order of a hash map or a \
             field that snapshots lack, or it has changed",
        );
        pin(
            Cause::KeyReused,
            ACTOR_KEY_REUSED,
            "a request with this idempotency key is done, but it had another message. If this is a new request, it is \
             not handled, and needs a new key. If it repeats that request with a changed type, do not send it again",
        );
        pin(
            Cause::NoRoom,
            BUDGET_USED,
            "the stored actors have used their budget: raise `Actors::stored_bytes`, forget some with a plain `ask`, or \
             wait 15 to 45 minutes for idempotency keys to expire. Full disks leave no budget: see `nodewright status`",
        );
        pin(Cause::IndexOverBudget, INDEX_OVER_BUDGET, "the store's memory budget is used up");
        pin(Cause::IndexStillBuilding, STILL_BUILDING, "is still being built");
        pin(Cause::BoundCanBeRaised, RAISE_THE_BOUND, "raise the bound");
        pin(Cause::OutcomeUnknown, OUTCOME_UNKNOWN, "not known whether");
        pin(Cause::InvalidJson, INVALID_JSON, "invalid request for FILE JSON");
        pin(Cause::FileNotFound, FILE_NOT_FOUND, "file not found");
        pin(Cause::BadToken, TOKEN_WRONG, "the token is wrong");
        pin(Cause::BadToken, GATEWAY_TOKEN_WRONG, "the token is not this gateway's");
        pin(Cause::BadToken, TOKEN_MISSING, "send AUTH <token> first");
        pin(Cause::NoFolder, NO_FOLDER, "the folder does not exist");
        pin(Cause::NoUpload, NO_UPLOAD, "the upload has ended");
        pin(Cause::FolderNotEmpty, FOLDER_NOT_EMPTY, "the folder is not empty");
        pin(Cause::FileOutdated, FILE_OUTDATED, "another change came first");
        pin(Cause::TooLong, AT_MOST, "at most");
        pin(Cause::RingNodeRetired, RING_NODE_FENCED, "this node is fenced");
        pin(Cause::RingNodeRetired, RING_NODE_REMOVED, "this node was removed from the ring");
        pin(Cause::AccessKeyUnknown, ACCESS_KEY_UNKNOWN, "the access key is wrong, or was removed");
        pin(Cause::PartUnavailable, part_unavailable(1, 3, "7000,7001"), "part 1/3 holders 7000,7001");
    }

    #[test]
    fn a_refusal_keeps_its_kind_on_its_way_through_other_nodes() {
        let forwarded = refused_by("beta", "'front'", &refused_by("gamma", "'back'", KEY_REUSED));
        assert_eq!(kind_of(&forwarded), Some(ErrorKind::KeyReused));
        assert_eq!(kind_of(&format!("the upload: {NO_ROOM}")), Some(ErrorKind::NoSpace));
    }

    #[test]
    fn words_that_a_user_has_chosen_do_not_change_the_kind() {
        for key in ["a refused b: busy: c", "x: no answer within", NO_ROOM, DISABLED] {
            let text = actor_not_reached(key, Duration::ZERO, "it moves");
            assert_eq!(kind_of(&text), Some(ErrorKind::Unavailable), "{text}");
        }
        for text in ["this node has no vote and cannot broadcast", "beta refused 'pay': the account has no money"] {
            assert_eq!(kind_of(text), None, "{text}");
        }
    }
}
