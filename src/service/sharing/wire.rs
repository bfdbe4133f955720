//! The requests of a peer, and their responses. An owner's peer answers only `Hello` and `ReadPiece`.

use super::error::Refusal;
use super::identity::{ExchangeKey, PersonId, PersonKeys, PictureId, Signable, Signed};
use super::records::{CircleId, DeviceId, Grant, Picture, Record, RecordKey};
use super::secret::Secret;
use super::titles::{CircleText, KeyRenewal};
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum PeerRequest {
    /// The first request of each connection.
    Hello(Box<Signed<Hello>>),
    Command(Box<Signed<Command>>),
    /// A linearizable read of the feed position of the newest change that the person may see.
    Position,
    /// Reads the records that changed after the cursor. With `wait`, the node waits a few seconds for a change.
    Changes {
        cursor: FeedCursor,
        wait: bool,
    },
    ReadPiece(PictureId, u32),
    WritePiece(PictureId, u32, Bytes),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum PeerResponse {
    /// The answer to `Hello`, with the number of the session.
    Welcome(u64),
    /// The answer to `Command` and `Position`. A mirror shows the outcome when it has reached `position`.
    Outcome {
        outcome: CommandOutcome,
        position: u64,
    },
    /// A page of changes, and the cluster's time.
    Changes(ChangePage, u64),
    Piece(Bytes),
    Stored,
    Refused(Refusal),
    /// This node cannot answer now. The request may have taken effect, and can be repeated on another node.
    Unavailable,
}

/// Only `Reserve` has a result.
pub type CommandOutcome = Result<Option<Box<Reservation>>, Refusal>;

/// The answer to [`Action::Reserve`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reservation {
    /// The number of the reserved view, from 1.
    pub ticket: u32,
    pub grant: Signed<Grant>,
    pub cluster_share: Secret,
}

/// Proves who has opened a connection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// The hash of the connection's handshake. So the signature is worthless on another connection.
    pub handshake: [u8; 32],
    pub introduction: Introduction,
}

impl Signable for Hello {
    const PURPOSE: &'static str = "nodewright hello";
}

/// Describes a running peer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Introduction {
    pub circle: CircleId,
    pub person: PersonId,
    pub device: DeviceId,
    /// A random number that exists only in memory. It distinguishes two peers that use copies of one profile.
    pub run: u128,
    pub address: String,
    pub runs_node: bool,
    /// The directory ignores the admission if the person has joined before.
    pub admission: Option<Signed<Admission>>,
}

/// Admits a new person. The signer is the admission key of an invitation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Admission {
    pub admission_key: PersonId,
    pub keys: PersonKeys,
    pub name: CircleText,
}

impl Signable for Admission {
    const PURPOSE: &'static str = "nodewright admission";
}

/// The part of an invitation that the directory knows.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct InvitationTerms {
    pub admission_key: PersonId,
    pub people: u32,
    pub seconds: u64,
}

/// An action with the numbers that make it unique.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Command {
    pub cluster: ExchangeKey,
    pub session: u64,
    /// Rises with each command of the session.
    pub number: u64,
    pub action: Action,
}

impl Signable for Command {
    const PURPOSE: &'static str = "nodewright command";
}

/// A change of the directory.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Action {
    Publish(Box<Picture>),
    CopyStored(PictureId),
    Withdraw(PictureId),
    Request {
        picture: PictureId,
        views: u32,
    },
    TakeBack(PictureId),
    Deny {
        picture: PictureId,
        viewer: PersonId,
    },
    Grant {
        grant: Box<Signed<Grant>>,
        cluster_share: Secret,
    },
    Revoke {
        picture: PictureId,
        viewer: PersonId,
    },
    /// Reserves the next view. All devices of the viewer get the same ticket until one device opens it.
    Reserve(PictureId),
    /// Succeeds once for each ticket. `version` is the version of the grant in the reservation.
    Open {
        picture: PictureId,
        ticket: u32,
        version: u32,
    },
    /// Reports that a device has fetched or deleted a borrowed file.
    ReportFile {
        picture: PictureId,
        device: DeviceId,
        has_file: bool,
    },
    /// Registers an invitation. `generation` is the generation of the title key in it, and must be the current one.
    Invite {
        terms: InvitationTerms,
        generation: u32,
    },
    /// `people` is the number of people that the sender knew. The directory refuses the removal if somebody has joined
    /// since, because that person would not get the new key.
    Remove {
        person: PersonId,
        renewal: KeyRenewal,
        people: u32,
    },
    /// Gives the right to remove people to another member.
    HandOver(PersonId),
}

/// The state on which the author of a command has based it. The directory refuses the command if a later decision of
/// the owner conflicts with it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Precondition {
    /// For a grant: the owner has neither denied nor revoked these views after this position.
    NoRefusalAfter(FeedCursor),
    /// For a revocation: the grant has no later version.
    VersionAtMost(u32),
}

impl Precondition {
    /// The refusal if a precondition does not hold. No other fault of a grant or a revocation gives this one, so a peer
    /// can recognise it.
    pub const REFUSAL: Refusal = Refusal::NoSuchRequest;
}

/// A request or a log entry, and the precondition of its command.
///
/// The precondition is appended to the bytes of the value, and programs of cluster level 3 ignore such a tail. So a
/// peer need not know the version of its node, nor a node the level at which its entry will be applied.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Conditional<T> {
    pub value: T,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "none_at_the_end")]
    pub precondition: Option<Precondition>,
}

fn none_at_the_end<'de, D: Deserializer<'de>>(rest: D) -> Result<Option<Precondition>, D::Error> {
    Ok(Option::deserialize(rest).unwrap_or(None))
}

/// A position in the changes of a circle.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FeedCursor {
    /// Rises when the directory forgets deletions, or is restored. A peer with another epoch reads all records again.
    pub epoch: u64,
    pub position: u64,
}

/// Records that have changed. `None` is a deletion.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ChangePage {
    /// Whether the peer must drop its records first.
    pub restart: bool,
    pub changes: Vec<(RecordKey, Option<Record>)>,
    pub next: FeedCursor,
    /// Whether further pages follow. The records are consistent only after the last page.
    pub more: bool,
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(sharing_message: PeerRequest, PeerResponse, Precondition);
