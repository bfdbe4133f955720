//! The handshake authenticates a peer, decides on its admission and creates the session keys.
//!
//! Noise `XXpsk0` (25519, AES-GCM or ChaCha20-Poly1305, SHA-256) with the
//! cluster secret as pre-shared key: the very first message already proves the
//! secret, so a stranger learns nothing and costs one failed decryption. Both
//! ephemeral keys are fresh, so a replayed recording fails at its second
//! message. Source: the Noise Protocol Framework, revision 34, sections 7 and 9.
//!
//! See [`super::hello`] for the order of messages. Every read has the
//! handshake's one deadline; nothing is allocated from a declared length.

use super::Security;
use super::hello::{
    DialerAnswer, HandshakeAnswer, HandshakeError, HandshakeHello, HelloRole, MemberAddress, WIRE_VERSION,
};
use super::keys::{ClusterSecret, PublicKey, resolver};
use super::planted::Mutant;
use super::records::{CipherError, RecordCipher};
use crate::component::ClusterClaim;
use serde::Serialize;
use serde::de::DeserializeOwned;
use snow::params::NoiseParams;
use snow::{Builder, HandshakeState};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// The first bytes of a link's connection.
pub(super) const MAGIC: [u8; 4] = [0xD7, b'N', b'W', b'L'];
const PREAMBLE: usize = MAGIC.len() + 2;
/// The first message is an ephemeral key and a tag.
const FIRST_BYTES_MAX: usize = 128;
const MESSAGE_BYTES_MAX: usize = 60_000;
/// Status codes that the accepting side sends unencrypted in its preamble.
const GO_ON: u8 = 0;
const OTHER_VERSION: u8 = 1;
const OTHER_MODE: u8 = 2;
const OTHER_SECRET: u8 = 3;

/// The reason why a handshake failed.
#[derive(Debug)]
pub(super) enum HandshakeFailure {
    Io(io::Error),
    /// The other side refused.
    Refused(HandshakeError),
    /// This side refuses.
    Refusing(HandshakeError),
}

impl HandshakeFailure {
    /// See [`HandshakeError::between`].
    pub(super) fn between(self, is_foreign: bool) -> Self {
        match self {
            HandshakeFailure::Refused(refusal) => HandshakeFailure::Refused(refusal.between(is_foreign)),
            failure => failure,
        }
    }
}

impl std::fmt::Display for HandshakeFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            HandshakeFailure::Io(error) => error.fmt(f),
            HandshakeFailure::Refused(refusal) => write!(f, "refused there: {refusal}"),
            HandshakeFailure::Refusing(refusal) => write!(f, "refused here: {refusal}"),
        }
    }
}

impl From<io::Error> for HandshakeFailure {
    fn from(error: io::Error) -> Self {
        HandshakeFailure::Io(error)
    }
}

impl From<CipherError> for HandshakeFailure {
    fn from(_: CipherError) -> Self {
        HandshakeFailure::Refusing(HandshakeError::Garbled)
    }
}

/// The result of a successful handshake.
pub(super) struct HandshakeResult<T> {
    pub(super) seal: RecordCipher,
    pub(super) send_nonce: u64,
    pub(super) receive_nonce: u64,
    /// The value that `judge` returned for the other side's hello.
    pub(super) judged: T,
    /// Member addresses received by a joining node.
    pub(super) told: Vec<MemberAddress>,
    /// The cluster secret that both sides have proven.
    pub(super) secret: Option<ClusterSecret>,
}

/// The fields `claim`, `host` and `listed_hosts` of a hello. Serde skips them, and they are encoded after the message.
type HelloTail = (Option<ClusterClaim>, Option<String>, Vec<String>);

/// The cipher that the dialling side announces in the preamble.
#[derive(Copy, Clone, PartialEq, Eq)]
#[repr(u8)]
enum SealMode {
    Plain = 0,
    AesGcm = 1,
    ChaChaPoly = 2,
}

impl SealMode {
    /// Chooses AES if the processor supports it in hardware. AES is then several times faster than ChaCha20, and
    /// otherwise several times slower.
    fn fastest() -> Self {
        #[cfg(target_arch = "x86_64")]
        let hardware = std::arch::is_x86_feature_detected!("aes") && std::arch::is_x86_feature_detected!("pclmulqdq");
        #[cfg(target_arch = "aarch64")]
        let hardware = std::arch::is_aarch64_feature_detected!("aes");
        #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
        let hardware = false;
        if hardware { SealMode::AesGcm } else { SealMode::ChaChaPoly }
    }

    fn noise(self) -> Option<&'static str> {
        match self {
            SealMode::Plain => None,
            SealMode::AesGcm => Some("Noise_XXpsk0_25519_AESGCM_SHA256"),
            SealMode::ChaChaPoly => Some("Noise_XXpsk0_25519_ChaChaPoly_SHA256"),
        }
    }

    fn from_u8(byte: u8) -> Option<Self> {
        [SealMode::Plain, SealMode::AesGcm, SealMode::ChaChaPoly].into_iter().find(|mode| *mode as u8 == byte)
    }
}

/// The dialling side. `judge` decides on the other side's hello; `stream` has
/// sent nothing yet.
pub(super) fn dial<T>(
    stream: &TcpStream,
    security: &Security,
    mine: &HandshakeHello,
    deadline: Instant,
    judge: impl FnOnce(HandshakeHello, Option<PublicKey>) -> Result<T, HandshakeError>,
) -> Result<HandshakeResult<T>, HandshakeFailure> {
    let mut wire = DeadlineSocket { stream, deadline };
    let mode = if matches!(security, Security::Secured(_)) { SealMode::fastest() } else { SealMode::Plain };
    let preamble = preamble(mode as u8);
    let mut noise = HandshakeCipher::new(security, mode, &preamble, true)?;
    let mut first = preamble.to_vec();
    put_message(&mut first, &noise.write(&[])?);
    wire.write(&first)?;

    let answer = wire.read_array::<PREAMBLE>()?;
    if answer[..4] != MAGIC {
        return Err(HandshakeFailure::Refusing(HandshakeError::Garbled));
    }
    match answer[5] {
        GO_ON if answer[4] == WIRE_VERSION => {}
        OTHER_MODE => return Err(HandshakeFailure::Refused(HandshakeError::Mode)),
        OTHER_SECRET => return Err(HandshakeFailure::Refused(HandshakeError::WrongSecret)),
        _ => return Err(HandshakeFailure::Refused(HandshakeError::Version { theirs: WIRE_VERSION, ours: answer[4] })),
    }
    let (theirs, (claim, host, listed_hosts)) = noise.read(&next_message(&mut wire, MESSAGE_BYTES_MAX)?)?;
    let judged = judge(HandshakeHello { claim, host, listed_hosts, ..theirs }, noise.remote_key());
    let third = match &judged {
        Ok(_) => DialerAnswer::Hello(mine.clone()),
        Err(refusal) => DialerAnswer::Refused(mine.clone(), refusal.clone()),
    };
    let mut message = Vec::new();
    put_message(&mut message, &noise.write(&with_tail(&third, mine))?);
    wire.write(&message)?;
    let judged = judged.map_err(HandshakeFailure::Refusing)?;

    let seal = noise.finish()?;
    let mut receive_nonce = 0;
    let told = match open_answer(&seal, &mut receive_nonce, &next_message(&mut wire, MESSAGE_BYTES_MAX)?)? {
        (HandshakeAnswer::Accepted, _) => Vec::new(),
        (HandshakeAnswer::Welcome(mut told), hosts) => {
            told.iter_mut().zip(hosts).for_each(|(member, host)| member.host = host);
            told
        }
        (HandshakeAnswer::Refused(refusal), _) => return Err(HandshakeFailure::Refused(refusal)),
    };
    Ok(HandshakeResult { seal, send_nonce: 0, receive_nonce, judged, told, secret: secret_of(security) })
}

/// A dialling node whose first message is valid: it knows the cluster secret, if there is one.
pub(super) struct Dialler<'a> {
    wire: DeadlineSocket<'a>,
    noise: HandshakeCipher,
    secret: Option<ClusterSecret>,
}

/// The accepting side's first step: reads the dialling node's first message. `first` are bytes
/// already read from `stream`; they begin with [`MAGIC`]. `second` is the other valid secret of a rotation.
pub(super) fn accept<'a>(
    stream: &'a TcpStream,
    first: &[u8],
    (security, second): &(Security, Option<Security>),
    deadline: Instant,
) -> Result<Dialler<'a>, HandshakeFailure> {
    let mut wire = DeadlineSocket { stream, deadline };
    let mut preamble = [0; PREAMBLE];
    let have = first.len().min(PREAMBLE);
    preamble[..have].copy_from_slice(&first[..have]);
    wire.read(&mut preamble[have..])?;
    let refuse = |status, refusal| {
        // Best effort: the connection is rejected even if this write fails.
        let _ = DeadlineSocket { stream, deadline }.write(&self::preamble(status));
        Err(HandshakeFailure::Refusing(refusal))
    };
    if preamble[4] != WIRE_VERSION {
        return refuse(OTHER_VERSION, HandshakeError::Version { theirs: preamble[4], ours: WIRE_VERSION });
    }
    let secured = matches!(security, Security::Secured(_));
    let admitted = |mode: &SealMode| secured == (*mode != SealMode::Plain) || is(security, Mutant::UnsealedAdmitted);
    let Some(mode) = SealMode::from_u8(preamble[5]).filter(admitted) else {
        return refuse(OTHER_MODE, HandshakeError::Mode);
    };
    let message = next_message(&mut wire, FIRST_BYTES_MAX)?;
    for security in std::iter::once(security).chain(second) {
        let mut noise = HandshakeCipher::new(security, mode, &preamble, false)?;
        if noise.read_bytes(&message).is_ok() {
            return Ok(Dialler { wire, noise, secret: secret_of(security) });
        }
    }
    refuse(OTHER_SECRET, HandshakeError::WrongSecret)
}

impl Dialler<'_> {
    /// The accepting side's second step: exchanges the hellos, and lets `judge` decide on the dialling
    /// node. `members` are the addresses for a joining node. The verdict is sent before this returns.
    pub(super) fn answer<T>(
        self,
        mine: &HandshakeHello,
        judge: impl FnOnce(HandshakeHello, Option<PublicKey>) -> Result<T, HandshakeError>,
        members: impl FnOnce() -> Vec<MemberAddress>,
    ) -> Result<HandshakeResult<T>, HandshakeFailure> {
        let Dialler { mut wire, mut noise, secret } = self;
        let mut second = preamble(GO_ON).to_vec();
        put_message(&mut second, &noise.write(&with_tail(mine, mine))?);
        wire.write(&second)?;

        let (answer, (claim, host, listed_hosts)) = noise.read(&next_message(&mut wire, MESSAGE_BYTES_MAX)?)?;
        let (theirs, refused) = match answer {
            DialerAnswer::Hello(theirs) => (theirs, None),
            DialerAnswer::Refused(theirs, refusal) => (theirs, Some(refusal)),
        };
        let joins = theirs.role == HelloRole::Joiner;
        let judged = judge(HandshakeHello { claim, host, listed_hosts, ..theirs }, noise.remote_key());
        if let Some(refusal) = refused {
            // A refusal can make this node restart, so it counts only if it comes from an admitted peer.
            return Err(judged.map_or_else(HandshakeFailure::Refusing, |_| HandshakeFailure::Refused(refusal)));
        }
        let verdict = match &judged {
            Ok(_) if joins => HandshakeAnswer::Welcome(members()),
            Ok(_) => HandshakeAnswer::Accepted,
            Err(refusal) => HandshakeAnswer::Refused(refusal.clone()),
        };
        let seal = noise.finish()?;
        let mut send_nonce = 0;
        let mut message = Vec::new();
        let told = if let HandshakeAnswer::Welcome(told) = &verdict { &told[..] } else { &[] };
        let hosts = Vec::from_iter(told.iter().map(|member| &member.host));
        seal.seal(&mut send_nonce, &encode(&(&verdict, hosts)), &mut message)?;
        wire.write(&message)?;
        let judged = judged.map_err(HandshakeFailure::Refusing)?;
        Ok(HandshakeResult { seal, send_nonce, receive_nonce: 0, judged, told: Vec::new(), secret })
    }
}

fn is(security: &Security, mutant: Mutant) -> bool {
    matches!(security, Security::Secured(credentials) if credentials.planted().is(mutant))
}

fn preamble(last: u8) -> [u8; PREAMBLE] {
    let [a, b, c, d] = MAGIC;
    [a, b, c, d, WIRE_VERSION, last]
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    // Hellos and errors are plain data, so encoding cannot fail.
    postcard::to_vec(value).unwrap_or_default()
}

fn with_tail<T: Serialize>(message: &T, mine: &HandshakeHello) -> Vec<u8> {
    encode(&(message, &mine.claim, &mine.host, &mine.listed_hosts))
}

fn secret_of(security: &Security) -> Option<ClusterSecret> {
    if let Security::Secured(credentials) = security { Some(credentials.secret.clone()) } else { None }
}

/// Decodes a message and the fields that follow it. Versions before 0.3.0 send only the message, and are refused.
fn decode<T: DeserializeOwned, Tail: DeserializeOwned>(bytes: &[u8]) -> Result<(T, Tail), HandshakeFailure> {
    match postcard::take_from_bytes(bytes).map_err(|_| CipherError)? {
        (_, []) => Err(HandshakeFailure::Refusing(HandshakeError::Outdated)),
        (message, tail) => Ok((message, postcard::from_bytes(tail).map_err(|_| CipherError)?)),
    }
}

fn next_message(wire: &mut DeadlineSocket<'_>, bytes_max: usize) -> Result<Vec<u8>, HandshakeFailure> {
    wire.read_message(bytes_max)?.ok_or(HandshakeFailure::Refusing(HandshakeError::Garbled))
}

fn put_message(out: &mut Vec<u8>, message: &[u8]) {
    // Noise messages are at most 65,535 bytes long
    out.extend_from_slice(&(message.len() as u16).to_le_bytes());
    out.extend_from_slice(message);
}

/// Returns the accepting side's answer, and the host of each member in it.
fn open_answer(
    seal: &RecordCipher,
    nonce: &mut u64,
    sealed: &[u8],
) -> Result<(HandshakeAnswer, Vec<Option<String>>), HandshakeFailure> {
    let mut plain = vec![0; sealed.len()];
    let length = seal.open(nonce, sealed, &mut plain)?;
    decode(&plain[..length])
}

/// The handshake's cryptography, or none.
enum HandshakeCipher {
    Noise(Box<HandshakeState>),
    Plain,
}

impl HandshakeCipher {
    fn new(security: &Security, mode: SealMode, prologue: &[u8], dialling: bool) -> Result<Self, CipherError> {
        let (Security::Secured(credentials), Some(name)) = (security, mode.noise()) else {
            return Ok(HandshakeCipher::Plain);
        };
        let params: NoiseParams = name.parse().map_err(|_| CipherError)?;
        let secret = if is(security, Mutant::SecretNotMixed) { [0; 32] } else { credentials.secret.0 };
        let build = || {
            let builder = Builder::with_resolver(params, Box::new(resolver()))
                .prologue(prologue)?
                .psk(0, &secret)?
                .local_private_key(&credentials.keys.private)?;
            if dialling { builder.build_initiator() } else { builder.build_responder() }
        };
        let state = build().map_err(|_: snow::Error| CipherError)?;
        Ok(HandshakeCipher::Noise(Box::new(state)))
    }

    fn write(&mut self, payload: &[u8]) -> Result<Vec<u8>, CipherError> {
        let HandshakeCipher::Noise(state) = self else { return Ok(payload.to_vec()) };
        let mut message = vec![0; payload.len() + 256];
        let length = state.write_message(payload, &mut message).map_err(|_| CipherError)?;
        message.truncate(length);
        Ok(message)
    }

    fn read_bytes(&mut self, message: &[u8]) -> Result<Vec<u8>, CipherError> {
        let HandshakeCipher::Noise(state) = self else { return Ok(message.to_vec()) };
        let mut payload = vec![0; message.len()];
        let length = state.read_message(message, &mut payload).map_err(|_| CipherError)?;
        payload.truncate(length);
        Ok(payload)
    }

    fn read<T: DeserializeOwned>(&mut self, message: &[u8]) -> Result<(T, HelloTail), HandshakeFailure> {
        decode(&self.read_bytes(message)?)
    }

    fn remote_key(&self) -> Option<PublicKey> {
        let HandshakeCipher::Noise(state) = self else { return None };
        state.get_remote_static()?.try_into().ok().map(PublicKey)
    }

    fn finish(self) -> Result<RecordCipher, CipherError> {
        match self {
            HandshakeCipher::Noise(state) => RecordCipher::noise(*state),
            HandshakeCipher::Plain => Ok(RecordCipher::Plain),
        }
    }
}

/// A socket with one deadline for all reads and writes. A handshake message is a two-byte length, followed by the
/// message.
pub(super) struct DeadlineSocket<'a> {
    pub(super) stream: &'a TcpStream,
    pub(super) deadline: Instant,
}

impl DeadlineSocket<'_> {
    pub(super) fn read(&mut self, mut into: &mut [u8]) -> io::Result<()> {
        while !into.is_empty() {
            let left = self.deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(io::ErrorKind::TimedOut.into());
            }
            self.stream.set_read_timeout(Some(left))?;
            match (&mut &*self.stream).read(into) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => into = &mut into[read..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn read_array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.read(&mut bytes)?;
        Ok(bytes)
    }

    /// Reads the next message. Returns `None` if it is longer than `bytes_max`.
    pub(super) fn read_message(&mut self, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
        let length = usize::from(u16::from_le_bytes(self.read_array()?));
        if length > bytes_max {
            return Ok(None);
        }
        // At most 64 KiB per connection, and the number of half-open connections is limited.
        let mut message = vec![0; length];
        self.read(&mut message)?;
        Ok(Some(message))
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        self.stream.set_write_timeout(Some(left.max(Duration::from_millis(1))))?;
        (&mut &*self.stream).write_all(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_without_its_tail_comes_from_an_outdated_program() {
        let tail: HelloTail = Default::default();
        assert!(decode::<_, HelloTail>(&encode(&(7_u8, &tail))).is_ok_and(|it| it == (7_u8, tail)));
        let refusal = decode::<u8, HelloTail>(&encode(&7_u8));
        assert!(matches!(refusal, Err(HandshakeFailure::Refusing(HandshakeError::Outdated))));
    }
}
