//! The keys and the settings of a peer.

use super::mirror::signed_name;
use crate::service::sharing::identity::Identity;
use crate::service::sharing::invitation::{Invitation, Invited};
use crate::service::sharing::records::DeviceId;
use crate::service::sharing::secret::{Entropy, Secret};
use crate::service::sharing::wire::{Admission, Introduction};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};

/// The state of a device that the directory cannot restore. The profile contains no counts, so it never becomes outdated.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Profile {
    pub seed: Secret,
    pub device: DeviceId,
    pub name: String,
    pub invitation: Invitation,
}

impl Profile {
    pub fn new(name: &str, invitation: Invitation, entropy: &mut Entropy) -> Self {
        let seed = match &invitation.invited {
            Invited::Person(_) => entropy.secret(),
            Invited::Device(seed) => seed.clone(),
        };
        Profile { seed, device: u64::from_le_bytes(entropy.bytes()), name: name.into(), invitation }
    }

    pub fn identity(&self) -> Identity {
        Identity::new(self.seed.clone())
    }

    /// Returns an invitation for another device of the same person.
    pub fn device_invitation(&self) -> Invitation {
        Invitation { invited: Invited::Device(self.seed.clone()), ..self.invitation.clone() }
    }

    /// Describes a new run of the peer, without an address.
    pub fn introduction(&self, entropy: &mut Entropy) -> Introduction {
        let keys = self.identity().public_keys();
        let admission = match &self.invitation.invited {
            Invited::Device(_) => None,
            Invited::Person(seed) => {
                let name = signed_name(&self.name, &self.identity(), &self.invitation.titles, entropy);
                let signer = Identity::new(seed.clone());
                Some(signer.sign(Admission { admission_key: signer.id(), keys, name }))
            }
        };
        let (circle, run) = (self.invitation.circle, u128::from_le_bytes(entropy.bytes()));
        let address = String::new();
        Introduction { circle, person: keys.id, device: self.device, run, address, runs_node: false, admission }
    }
}

/// Functions on image files, with errors for people. [`api`](crate::service::sharing::api) supplies the real decoders,
/// and the simulator cheap ones.
pub trait PictureCodec: Sync {
    /// Checks the format and the declared size, without decoding the pixels.
    fn check_header(&self, picture: &[u8]) -> Result<(), String>;
    /// Checks that the whole picture can be decoded.
    fn check_pixels(&self, picture: &[u8]) -> Result<(), String>;
    /// Returns a PNG file that looks like `cover` and contains `hidden`.
    fn hide(&self, cover: &[u8], hidden: Vec<u8>) -> Result<Vec<u8>, String>;
    fn reveal(&self, cover: &[u8]) -> Result<Vec<u8>, String>;
}

#[derive(Clone)]
pub struct Config {
    pub profile: Profile,
    pub entropy: Entropy,
    pub codec: &'static dyn PictureCodec,
    /// The address at which other peers reach this peer. The address is set before the component starts.
    pub address: Arc<OnceLock<String>>,
    pub runs_node: bool,
    /// The local address of the peer's own cluster, if it runs one. It replaces the invitation's addresses, because a
    /// router may not forward connections from its own network to its outer address.
    pub own_server: Option<String>,
    pub piece_bytes: u32,
    /// Above this size of the folder `borrowed`, a granted picture is fetched only for a look.
    pub prefetch_bytes_max: u64,
    #[cfg(feature = "lab")]
    pub mutant: Option<super::Mutant>,
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(sharing_profile: Profile);
