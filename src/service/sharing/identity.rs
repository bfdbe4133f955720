//! A person's keys: Ed25519 for signatures, and X25519 for sealed shares (HPKE, RFC 9180) and for connections.

use super::secret::{Entropy, Secret, encode};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use ed25519_dalek::{Signer, SigningKey, VerifyingKey};
use hpke::aead::ChaCha20Poly1305;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256;
use hpke::{Deserializable, Kem, OpModeR, OpModeS, Serializable};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use std::fmt;

/// Declares ids that are bytes on the wire, and hexadecimal text in JSON.
macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident[$bytes:literal];)*) => {$(
        $(#[$doc])*
        #[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(#[doc(hidden)] pub [u8; $bytes]);

        impl $name {
            /// Reads the hexadecimal text that `Display` writes.
            pub fn parse(text: &str) -> Option<Self> {
                HEXLOWER.decode(text.as_bytes()).ok()?.try_into().ok().map($name)
            }
        }

        /// A precision shortens the id: `{id:.8}`.
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&HEXLOWER.encode(&self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{self:.8}")
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
                if out.is_human_readable() { out.collect_str(self) } else { self.0.serialize(out) }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                if !input.is_human_readable() {
                    return Deserialize::deserialize(input).map($name);
                }
                $name::parse(&String::deserialize(input)?).ok_or_else(|| D::Error::custom("not an id"))
            }
        }
    )*};
}

ids! {
    /// Identifies a person on all devices. The id is the public key for the person's signatures; a name is only a label.
    PersonId[32];
    /// Identifies a published picture. The id is random, so it reveals nothing about the picture.
    PictureId[16];
}

/// The public X25519 key of a cluster or a person. A cluster's key is also the id of the cluster.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExchangeKey(pub [u8; 32]);

impl ExchangeKey {
    pub fn of(private: &Secret) -> Self {
        ExchangeKey(X25519HkdfSha256::sk_to_pk(&private_key(private)).to_bytes().into())
    }

    /// Encrypts a secret for the holder of this key. Returns `None` if the key is not valid.
    pub fn seal(&self, secret: &Secret, context: &[u8], entropy: &mut Entropy) -> Option<Bytes> {
        let key = Deserializable::from_bytes(&self.0).ok()?;
        let seal = hpke::single_shot_seal_with_rng::<ChaCha20Poly1305, HkdfSha256, X25519HkdfSha256>;
        let (encapsulated, encrypted) = seal(&OpModeS::Base, &key, context, &secret.0, &[], entropy).ok()?;
        Some([&encapsulated.to_bytes()[..], &encrypted].concat().into())
    }
}

/// Length of a result of [`ExchangeKey::seal`].
pub const SEALED_SECRET_BYTES: usize = 80;

fn private_key(secret: &Secret) -> <X25519HkdfSha256 as Kem>::PrivateKey {
    Deserializable::from_bytes(&secret.0).expect("any 32 bytes are an X25519 key")
}

/// The public keys of a person.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PersonKeys {
    pub id: PersonId,
    /// Other people seal shares and title keys for this key.
    pub sealing: ExchangeKey,
    /// The static key of the Noise handshake, with which the person's peers authenticate when they accept a connection.
    pub link: ExchangeKey,
}

impl Signable for PersonKeys {
    const PURPOSE: &'static str = "nodewright keys";
}

impl PersonKeys {
    /// Returns 40 digits that are equal for two people if both have the true keys of each other.
    ///
    /// Each half depends on one person only. So a person in the middle must match a given half, and gains nothing from
    /// choosing two false identities together.
    pub fn safety_number(&self, other: &PersonKeys, circle: &[u8]) -> String {
        let pair = if self.id < other.id { [self, other] } else { [other, self] };
        pair.map(|keys| keys.fingerprint(circle)).join(" ")
    }

    /// Returns 20 digits. The hash is slow, so that each attempt to match them is expensive.
    fn fingerprint(&self, circle: &[u8]) -> String {
        let number = u128::from_le_bytes(slow_hash(self, circle));
        [3, 2, 1, 0].map(|group| format!("{:05}", number / 100_000u128.pow(group) % 100_000)).join(" ")
    }
}

fn slow_hash(keys: &PersonKeys, circle: &[u8]) -> [u8; 16] {
    let mut hash = [0; 16];
    argon2::Argon2::default()
        .hash_password_into(&encode(keys), blake3::hash(circle).as_bytes(), &mut hash)
        .expect("the salt and the hash have valid lengths");
    hash
}

/// An Ed25519 signature.
pub type Signature = [[u8; 32]; 2];

/// A value that can be signed.
pub trait Signable: Serialize {
    /// Separates the types: a signature for one type is never valid for another type.
    const PURPOSE: &'static str;
}

/// A value with an Ed25519 signature.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Signed<T> {
    pub value: T,
    signature: Signature,
}

impl<T: Signable> Signed<T> {
    /// Joins a value with a signature that has travelled without it.
    pub fn new(value: T, signature: Signature) -> Self {
        Signed { value, signature }
    }

    pub fn signature(&self) -> Signature {
        self.signature
    }

    pub fn is_from(&self, signer: PersonId) -> bool {
        let signature = ed25519_dalek::Signature::from_components(self.signature[0], self.signature[1]);
        let signed = encode(&(T::PURPOSE, &self.value));
        VerifyingKey::from_bytes(&signer.0).is_ok_and(|key| key.verify_strict(&signed, &signature).is_ok())
    }
}

/// The private keys of a person. All keys follow from one seed, so a further device needs only the seed.
#[derive(Clone)]
pub struct Identity {
    seed: Secret,
    signing: SigningKey,
}

impl Identity {
    pub fn new(seed: Secret) -> Self {
        Identity { signing: SigningKey::from_bytes(&seed.derive("signing", &[]).0), seed }
    }

    pub fn id(&self) -> PersonId {
        PersonId(self.signing.verifying_key().to_bytes())
    }

    pub fn public_keys(&self) -> PersonKeys {
        let (sealing, link) = (ExchangeKey::of(&self.sealing_key()), ExchangeKey::of(&self.link_key()));
        PersonKeys { id: self.id(), sealing, link }
    }

    pub fn link_key(&self) -> Secret {
        self.seed.derive("link", &[])
    }

    fn sealing_key(&self) -> Secret {
        self.seed.derive("sealing", &[])
    }

    /// Returns the key of an own picture. The key is derived, so that each device of the owner can grant views.
    pub fn content_key(&self, picture: PictureId) -> Secret {
        self.seed.derive("content", &picture.0)
    }

    pub fn sign<T: Signable>(&self, value: T) -> Signed<T> {
        let signature = self.signing.sign(&encode(&(T::PURPOSE, &value)));
        Signed { value, signature: [*signature.r_bytes(), *signature.s_bytes()] }
    }

    /// Decrypts a secret that was sealed for this person with the same `context`.
    pub fn unseal(&self, sealed: &[u8], context: &[u8]) -> Option<Secret> {
        let (encapsulated, encrypted) = sealed.split_at_checked(32)?;
        let encapsulated = Deserializable::from_bytes(encapsulated).ok()?;
        let open = hpke::single_shot_open::<ChaCha20Poly1305, HkdfSha256, X25519HkdfSha256>;
        let plain = open(&OpModeR::Base, &private_key(&self.sealing_key()), &encapsulated, context, encrypted, &[]);
        plain.ok()?.try_into().ok().map(Secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sealed_secret_fits_one_person_and_one_context() {
        let mut entropy = Entropy::new([1; 32]);
        let [viewer, other] = [(); 2].map(|()| Identity::new(entropy.secret()));
        let share = entropy.secret();
        let sealed = viewer.public_keys().sealing.seal(&share, b"grant 1", &mut entropy).unwrap();
        assert_eq!(sealed.len(), SEALED_SECRET_BYTES);
        assert_eq!(viewer.unseal(&sealed, b"grant 1"), Some(share.clone()));
        assert_eq!(viewer.unseal(&sealed, b"grant 2"), None);
        assert_eq!(other.unseal(&sealed, b"grant 1"), None);
        assert_eq!(ExchangeKey([0; 32]).seal(&share, b"", &mut entropy), None, "everybody could open this secret");
    }

    #[test]
    fn each_half_of_a_safety_number_belongs_to_one_person() {
        let mut people = [1, 2].map(|seed| Identity::new(Secret([seed; 32])).public_keys());
        people.sort_by_key(|keys| keys.id);
        let [first, second] = people;
        let number = first.safety_number(&second, b"circle");
        assert_eq!(number.chars().filter(char::is_ascii_digit).count(), 40);
        let forged = PersonKeys { sealing: first.sealing, ..second }.safety_number(&first, b"circle");
        assert!(forged[..23] == number[..23] && forged[24..] != number[24..], "{number} and {forged}");
    }
}
