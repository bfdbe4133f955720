//! The bodies of the fuzz targets in `tests/lab/fuzz` for untrusted input on a node's port.

use super::handshake::{HandshakeFailure, HandshakeResult, MAGIC, accept, dial};
use super::hello::{DialerAnswer, HandshakeAnswer, HandshakeError, HandshakeHello, HelloRole, WIRE_VERSION};
use super::keys::{ClusterSecret, KeyPair, PublicKey};
use super::records::{FrameParser, RecordBuffer, RecordCipher};
use super::{Credentials, Security};
use crate::base::codec::fuzzing::stays_itself;
use crate::base::id::{Incarnation, NodeId};
use crate::protocol::link::{BLOCK_BYTES_MAX, FrameHeader};
use bytes::Bytes;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

type Cut = (Vec<(FrameHeader, Bytes)>, bool);

/// Fuzzes the frame parser. The first byte determines how the remaining bytes are split into reads.
pub fn frames(input: &[u8]) {
    frames_by(input, FrameParser::split);
}

/// Checks that `split` finds the same frames regardless of the read sizes.
fn frames_by(input: &[u8], split: impl Fn(&mut FrameParser) -> bool) {
    let Some((&seed, stream)) = input.split_first() else { return };
    let whole = read(stream, &split, || usize::MAX);
    let mut rng = fastrand::Rng::with_seed(seed.into());
    let longest = 1 << (seed % 8);
    assert_eq!(read(stream, &split, || rng.usize(1..=longest)), whole, "cut otherwise");
    let mut again = Vec::new();
    for (header, block) in &whole.0 {
        assert!(block.len() <= BLOCK_BYTES_MAX);
        again.extend_from_slice(&header.encode());
        again.extend_from_slice(block);
    }
    assert!(stream.starts_with(&again), "each is what was read");
}

fn read(stream: &[u8], split: &impl Fn(&mut FrameParser) -> bool, mut next: impl FnMut() -> usize) -> Cut {
    let mut frames = FrameParser::default();
    let mut rest = stream;
    let mut sound = true;
    while sound && !rest.is_empty() {
        let (piece, after) = rest.split_at(next().min(rest.len()));
        frames.plain.extend_from_slice(piece);
        rest = after;
        sound = split(&mut frames);
        let arrived = stream.len() - rest.len();
        assert!(frames.plain.capacity() <= 4 * arrived + 1024, "room for {} of {arrived}", frames.plain.capacity());
    }
    (frames.whole, sound)
}

/// Sends records through a socket and checks that the parsed frames match the records' content.
pub fn records(input: &[u8]) {
    let mut plain = vec![0]; // placeholder for the seed byte
    let mut rest = input;
    while let Some((length, after)) = rest.split_first_chunk() {
        let Some((record, after)) = after.split_at_checked(u16::from_le_bytes(*length).into()) else { break };
        plain.extend_from_slice(record);
        rest = after;
    }
    let expected = read(&plain[1..], &FrameParser::split, || usize::MAX);
    let [writing, reading] = pair();
    // The input may exceed the socket's buffers, so a second thread writes it.
    let (found, sound) = std::thread::scope(|scope| {
        scope.spawn(move || {
            let _ = (&writing).write_all(input); // the reader may have stopped at junk
            let _ = writing.shutdown(Shutdown::Both);
        });
        let (mut raw, mut frames, mut nonce) = (RecordBuffer::new(), FrameParser::default(), 0);
        // The fuzzer's own timer interrupts reads, which is no end of the input.
        let is_interrupted = |error: std::io::Error| error.kind() == std::io::ErrorKind::Interrupted;
        while raw.read(&reading).map_or_else(is_interrupted, |bytes| bytes > 0) {
            if !raw.open(&RecordCipher::Plain, &mut nonce, &mut frames.plain) || !frames.split() {
                return (frames.whole, false);
            }
        }
        (frames.whole, true)
    });
    assert_eq!((found, sound), expected);
}

/// Fuzzes the decoding of handshake messages and frame headers.
pub fn hellos(input: &[u8]) {
    stays_itself::<HandshakeHello>(input);
    stays_itself::<DialerAnswer>(input);
    stays_itself::<HandshakeAnswer>(input);
    stays_itself::<HandshakeError>(input);
    if let Some(header) = input.first_chunk()
        && let Ok(header) = FrameHeader::decode(header, BLOCK_BYTES_MAX)
    {
        assert_eq!(header.encode(), input[..FrameHeader::BYTES]);
    }
}

/// Fuzzes the handshake. The first byte selects encryption and the fuzzer's role: the dialling side, the accepting
/// side, or a man in the middle that alters bytes.
pub fn handshake(input: &[u8]) {
    let Some((&who, bytes)) = input.split_first() else { return };
    let security = if who & 1 == 0 { Security::Insecure } else { sealed() };
    match who / 2 % 3 {
        0 => drop(against(bytes, |stream| accept_from(stream, &[], &security))),
        1 => {
            // A valid magic and version let the input reach the mode check.
            let first = [&MAGIC[..], &[WIRE_VERSION]].concat();
            let agreed = against(bytes, |stream| accept_from(stream, &first, &security));
            assert!(agreed.is_err() || who & 1 == 0, "a stranger without the secret was let in");
        }
        _ => {
            let agreed = against(bytes, |stream| dial_to(stream, &security));
            assert!(agreed.is_err() || who & 1 == 0, "a stranger without the secret was let in");
        }
    }
    if who & 1 == 1 && who / 2 % 3 == 0 {
        between(bytes);
    }
}

/// Runs one side of a handshake against a peer that writes `bytes` and closes the connection.
fn against<T>(bytes: &[u8], side: impl FnOnce(&TcpStream) -> T) -> T {
    let [writing, reading] = pair();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let _ = (&writing).write_all(bytes); // refused before all was read
            let _ = writing.shutdown(Shutdown::Write);
            let _ = (&writing).read_to_end(&mut Vec::new());
        });
        let result = side(&reading);
        let _ = reading.shutdown(Shutdown::Both);
        result
    })
}

/// Runs two real sides and corrupts their traffic. `bytes` holds an offset and an XOR mask for each direction.
fn between(bytes: &[u8]) {
    let byte = |at: usize| bytes.get(at).copied().unwrap_or(0);
    let alter = [(byte(0), byte(1)), (byte(2), byte(3))];
    let [[a, a_out], [b, b_out]] = [pair(), pair()];
    let altered = std::sync::atomic::AtomicBool::new(false);
    let pump = |from: &TcpStream, to: &TcpStream, (at, with): (u8, u8)| {
        let (mut from, mut to) = (from, to);
        let (mut passed, mut piece) = (0, [0; 512]);
        while let Ok(length @ 1..) = from.read(&mut piece) {
            if let Some(hit) = usize::from(at).checked_sub(passed).filter(|hit| *hit < length && with != 0) {
                piece[hit] ^= with;
                altered.store(true, std::sync::atomic::Ordering::SeqCst);
            }
            passed += length;
            if to.write_all(&piece[..length]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Write);
    };
    let security = sealed();
    let (dialled, accepted) = std::thread::scope(|scope| {
        scope.spawn(|| pump(&a_out, &b_out, alter[0]));
        scope.spawn(|| pump(&b_out, &a_out, alter[1]));
        let accepted = scope.spawn(|| {
            let accepted = accept_from(&b, &[], &security).is_ok();
            let _ = b.shutdown(Shutdown::Write);
            accepted
        });
        let dialled = dial_to(&a, &security).is_ok();
        let _ = a.shutdown(Shutdown::Write);
        (dialled, accepted.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    let altered = altered.load(std::sync::atomic::Ordering::SeqCst);
    assert_eq!(dialled && accepted, !altered, "dialled {dialled}, accepted {accepted}, altered {altered}");
}

fn accept_from(
    stream: &TcpStream,
    first: &[u8],
    security: &Security,
) -> Result<HandshakeResult<HandshakeHello>, HandshakeFailure> {
    let dialler = accept(stream, first, &(security.clone(), None), within())?;
    dialler.answer(&hello(2), |hello, _: Option<PublicKey>| Ok(hello), Vec::new)
}

fn dial_to(stream: &TcpStream, security: &Security) -> Result<HandshakeResult<HandshakeHello>, HandshakeFailure> {
    dial(stream, security, &hello(1), within(), |hello, _: Option<PublicKey>| Ok(hello))
}

fn within() -> Instant {
    Instant::now() + Duration::from_secs(5)
}

fn hello(id: u64) -> HandshakeHello {
    let (incarnation, name) = (Incarnation::new(NodeId(id), 1), id.to_string());
    let provides = Vec::new();
    HandshakeHello {
        claim: None,
        host: None,
        listed_hosts: Vec::new(),
        incarnation,
        name,
        boot: id,
        role: HelloRole::Voter,
        listen: None,
        block_bytes_max: 1 << 20,
        voters: 2,
        provides,
    }
}

fn sealed() -> Security {
    static CREDENTIALS: OnceLock<Arc<Credentials>> = OnceLock::new();
    let credentials = CREDENTIALS.get_or_init(|| {
        let random = "the system has random bytes";
        Arc::new(Credentials::new(ClusterSecret::generate().expect(random), KeyPair::generate().expect(random)))
    });
    Security::Secured(credentials.clone())
}

/// Two ends of a connection.
/// Closing resets the connection. Otherwise each pair would block its ports for a minute, and thousands of pairs
/// per second would exhaust the ports.
fn pair() -> [TcpStream; 2] {
    let ends = || -> std::io::Result<[TcpStream; 2]> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let ends = [TcpStream::connect(listener.local_addr()?)?, listener.accept()?.0];
        for end in &ends {
            end.set_nodelay(true)?;
        }
        socket2::SockRef::from(&ends[1]).set_linger(Some(Duration::ZERO))?;
        Ok(ends)
    };
    ends().expect("loopback is there")
}

/// Planted bugs that `frames` must notice.
pub mod planted {
    use super::*;

    /// Makes room for what is declared.
    pub fn trusts_a_length(input: &[u8]) {
        frames_by(input, |frames| {
            let sound = frames.split();
            if let Some(header) = frames.plain.first_chunk()
                && let Ok(header) = FrameHeader::decode(header, BLOCK_BYTES_MAX)
            {
                frames.plain.reserve(header.block_bytes as usize);
            }
            sound
        });
    }

    /// Takes what has not wholly arrived for junk.
    pub fn has_no_patience(input: &[u8]) {
        frames_by(input, |frames| frames.split() && frames.plain.is_empty());
    }
}
