//! Errors of picture sharing.

use crate::base::error::{CallError, Effect};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A rule that forbids an operation. A refused operation changes nothing and costs no view.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[allow(missing_docs, reason = "each variant has its message")]
pub enum Refusal {
    #[error("the invitation has ended, is used up, or was cancelled: ask for a new one")]
    NotInvited,
    #[error("you were removed from this circle; to return, ask for an invitation and use it with a new profile")]
    Removed,
    #[error("a signature is wrong, or was made for another cluster or person")]
    BadSignature,
    #[error("the command is a repetition of an old command")]
    Replayed,
    #[error("the command is malformed: check that all programs have the same version")]
    Malformed,
    #[error("somebody else changed the same thing at the same time: try again")]
    Conflict,
    #[error("there is no such picture, or its owner has withdrawn it")]
    NoSuchPicture,
    #[error("there is no such person in this circle")]
    NoSuchPerson,
    #[error("no such request is waiting")]
    NoSuchRequest,
    #[error("only the owner of the picture can do this")]
    NotOwner,
    #[error("the owner of a picture needs no views")]
    OwnPicture,
    #[error(
        "only the person who joined the circle first, or who was handed that role, can do this, and only to others"
    )]
    MayNotRemove,
    #[error("no views of this picture were granted")]
    NoGrant,
    #[error("all {0} granted views are used: ask the owner for more")]
    UsedUp(u32),
    #[error("the owner has revoked the views of this picture")]
    Revoked,
    #[error("the time for the views of this picture is over: ask the owner again")]
    Expired,
    #[error("the owner does not allow saving this picture: look at it without saving, or ask the owner to allow it")]
    SavingForbidden,
    #[error("this picture is not hidden in a cover")]
    NoCover,
    #[error("the cluster has no copy of this picture")]
    NoCopy,
    #[error("your copies fill your space in the cluster: withdraw pictures, or publish without a copy")]
    NoSpace,
    #[error("the limit of people, devices, invitations or pictures is reached: see the guide's page on limits")]
    Limit,
    #[error("the peer is busy with this picture or with too many others: try again")]
    Busy,
    #[error("too many counted views wait to be displayed: look at these pictures first; `status` lists them")]
    KeptViews,
    #[error("the cluster names keys for this person that nothing confirms, so a node may lie: tell its operator")]
    UnconfirmedKeys,
    /// Only nodes of version 0.3 send this refusal.
    #[error("this needs cluster level 2: ask the cluster's operator to run `nodewright upgrade`")]
    NeedsUpgrade,
}

/// The reason why an operation of a peer failed. [`SharingError::effect`] returns whether the operation took effect.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum SharingError {
    /// A rule forbids the operation.
    #[error("{0} (nothing was changed)")]
    Refused(#[from] Refusal),
    /// An invitation, a name, a file or a setting cannot be used.
    #[error("{0} (nothing was changed)")]
    Invalid(String),
    /// The profile cannot be read or written, or the peer does not run.
    #[error("{0} (nothing was changed)")]
    Local(String),
    /// No majority of the cluster has answered, and the command was not sent.
    #[error("the cluster does not answer: check that a majority of its nodes is up (nothing was changed)")]
    Unreachable,
    /// The transfer of the picture is not complete.
    #[error("the picture has not arrived from its owner or from the cluster: try again later (nothing was counted)")]
    NotArrived,
    /// The file cannot be decrypted, or is no picture that can be shown safely.
    #[error("this file is no picture that can be shown: {0} (nothing was counted)")]
    BadPicture(String),
    /// The command was sent, but no answer has arrived. A running peer repeats the command until it is answered. The
    /// directory applies the command once. If a view was counted, the next look displays that view.
    #[error("the cluster has not answered in time (outcome unknown): look at the lists when the cluster is back")]
    Unknown,
    /// A later decision of the owner has overtaken a grant or a revocation that was still waiting.
    #[error("{0} (nothing was changed)")]
    Overtaken(String),
}

impl SharingError {
    /// Returns whether the operation took effect.
    pub fn effect(&self) -> Effect {
        if *self == SharingError::Unknown { Effect::Unknown } else { Effect::NotDone }
    }
}

impl From<CallError> for SharingError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::NotReady | CallError::Overloaded(_) => SharingError::Unreachable,
            CallError::Stopping => SharingError::Local("the peer or node has stopped".into()),
            CallError::Refused(why) => SharingError::Local(why),
            _ => SharingError::Unknown,
        }
    }
}

/// Returns `Err(refusal)` unless the rule holds.
pub(super) fn require(holds: bool, refusal: Refusal) -> Result<(), Refusal> {
    if holds { Ok(()) } else { Err(refusal) }
}
