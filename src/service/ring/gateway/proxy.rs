//! Serves clients of the text protocol, by relaying their bytes to a node and back.

use super::failover_read::FailoverRead;
use super::node_connection::NodeConnection;
use super::options::GatewayLimits;
use super::state::GatewayState;
use crate::base::access_key::{self, name_in};
use crate::base::error::texts::{FILE_NOT_FOUND, GATEWAY_TOKEN_WRONG, OUTCOME_UNKNOWN, TOKEN_MISSING};
use crate::service::ring::client_rules::{BLOCK_BYTES, ReadPosition};
use crate::service::ring::name::FileName;
use crate::service::ring::text::reply::{ErrorCode, RequestError, error, error_with_code};
use crate::service::ring::text::{
    AfterError, ClientError, HEADER_BYTES_MAX, InvalidRequest, RingRequest, SIZE_MAX, parse,
};
use crate::web::server::connections::AcceptedConnection;
use crate::web::server::listener::Client;
use crate::web::server::socket::{SharedSocket, Socket, linger, send};
use crate::web::tls;
use bytes::{Bytes, BytesMut};
use socket2::SockRef;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep_until, timeout};

/// Serves a connection, from which `received` was read already.
///
/// Only [`linger`] ends the connection cleanly. In every other case the client gets a reset, also if this process is
/// killed, so that it never takes half of a file for the whole.
pub(super) async fn serve(
    mut client: Socket,
    received: Bytes,
    from: &Client,
    gateway: &Arc<GatewayState>,
) -> io::Result<()> {
    let connection = &from.connection;
    SockRef::from(client.tcp()).set_linger(Some(Duration::ZERO))?;
    let admitted = authenticate(&mut client, received, gateway).await?;
    let Some((received, gateway)) = admitted.filter(|(received, _)| !received.is_empty()) else { return Ok(()) };
    let (gateway, _cutoff) = (&gateway, gateway.cutoff(connection));
    let (line, _) = split_line(&received);
    let line = line.strip_suffix(b"\n").unwrap_or(&line);
    match parse(line.strip_suffix(b"\r").unwrap_or(line)) {
        Ok(RingRequest::Pull(name)) => pull(client, name, connection, gateway).await,
        // A node closes a connection whose first line is invalid. The gateway has to do that itself, because for the
        // node this line would follow the gateway's greeting.
        Err(InvalidRequest { text, then: AfterError::CloseIfFirst | AfterError::Close }) => {
            refuse(client, error(&text)).await
        }
        request => relay_with_failover(client, received, request.ok(), from, gateway).await,
    }
}

/// Checks the `AUTH` line if a token is required. Returns the remaining input with the state for this client, or `None`
/// to end the connection.
async fn authenticate(
    client: &mut Socket,
    received: Bytes,
    gateway: &Arc<GatewayState>,
) -> io::Result<Option<(Bytes, Arc<GatewayState>)>> {
    let Some(token) = &gateway.token else { return Ok(Some((received, gateway.clone()))) };
    let (line, rest) = split_line(&received);
    let denied = |why: &str| error_with_code(ErrorCode::Auth, why);
    let checked = match parse(line.trim_ascii_end()) {
        Ok(RingRequest::Auth(given)) if token.is(given.as_bytes()) => Ok(gateway.clone()),
        Ok(RingRequest::Auth(given)) => match name_in(&given).and_then(|_| gateway.with_key(&given)) {
            Some(keyed) => match keyed.nodes.check_key().await {
                Ok(()) => Ok(keyed),
                Err(ClientError::Denied(_)) => Err(denied(access_key::UNKNOWN)),
                Err(unreachable) => Err(unavailable(&unreachable)),
            },
            None => Err(denied(GATEWAY_TOKEN_WRONG)),
        },
        _ => Err(denied(TOKEN_MISSING)),
    };
    let gateway = match checked {
        Ok(gateway) => gateway,
        Err(refusal) => {
            send(client, refusal.line().as_bytes()).await?;
            linger(client).await;
            return Ok(None);
        }
    };
    send(client, b"OK\n").await?;
    let mut received = BytesMut::from(&rest[..]);
    match timeout(gateway.limits.idle_timeout, first_line(client, &mut received)).await {
        Ok(read) => read.map(|()| Some((received.freeze(), gateway))),
        Err(_) => Ok(None),
    }
}

/// Sends a whole file to the client. Resets the connection if the file cannot be completed.
async fn pull(
    mut client: Socket,
    name: FileName,
    connection: &AcceptedConnection,
    gateway: &Arc<GatewayState>,
) -> io::Result<()> {
    let mut reading =
        match FailoverRead::begin(gateway.nodes.clone(), ReadPosition::new(name, (0, SIZE_MAX), None)).await {
            Ok(reading) => reading,
            Err(failure) if failure.code() == Some(ErrorCode::NotFound) => {
                return refuse(client, error(FILE_NOT_FOUND)).await;
            }
            Err(ClientError::Refused(refused)) => return refuse(client, refused).await,
            Err(failure) => return refuse(client, unavailable(&failure)).await,
        };
    loop {
        match reading.next().await {
            Ok(None) => break,
            Ok(Some(bytes)) => {
                let written = timeout(gateway.limits.stall_timeout, send(&mut client, &bytes)).await;
                written.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
                connection.progress();
            }
            Err(failure) => return reset(client, &failure),
        }
    }
    linger(&mut client).await;
    Ok(())
}

fn unavailable(why: &dyn std::fmt::Display) -> RequestError {
    error_with_code(ErrorCode::Unavailable, &why.to_string())
}

/// Sends an error reply and closes the connection.
async fn refuse(mut client: Socket, error: RequestError) -> io::Result<()> {
    send(&mut client, error.line().as_bytes()).await?;
    linger(&mut client).await;
    Ok(())
}

/// Resets a connection whose data is not complete.
fn reset(client: Socket, why: &dyn std::fmt::Display) -> io::Result<()> {
    log::warn!(target: "nodewright::ring_gateway", "a client's connection is reset: {why}");
    drop(client);
    Ok(())
}

/// How a proxied session with one node ended.
enum ProxyEnd {
    /// The node replied and closed the connection.
    Done,
    /// The node failed before sending any reply.
    Silent(String),
    /// The node failed during its reply.
    Broken(String),
    /// The client disconnected, stopped reading, or was idle for too long.
    ClientGone,
}

/// The client's input so far, buffered for a retry if the request is safe to repeat.
struct RequestReplay {
    received: BytesMut,
    ended: bool,
    is_repeatable: bool,
}

/// Forwards bytes in both directions between the client and a node.
async fn relay_with_failover(
    mut client: Socket,
    received: Bytes,
    request: Option<RingRequest>,
    from: &Client,
    gateway: &Arc<GatewayState>,
) -> io::Result<()> {
    let nodes = &gateway.nodes;
    let mut order = nodes.order(request.as_ref().and_then(RingRequest::name));
    // An invalid request has no effect, so it is safe to repeat. But only the first line was checked, and any further
    // byte may belong to a push or a deletion.
    let is_repeatable = request.as_ref().is_none_or(RingRequest::is_repeatable) && split_line(&received).1.is_empty();
    let mut replay = RequestReplay { received: BytesMut::from(&received[..]), ended: false, is_repeatable };
    loop {
        let connection = match nodes.open(&mut order).await {
            Ok(connection) => connection,
            Err(unreachable) => return refuse(client, unavailable(&unreachable)).await,
        };
        let node = connection.node.clone();
        match relay(&mut client, connection, &mut replay, from, &gateway.limits).await {
            ProxyEnd::Done => {
                linger(&mut client).await;
                return Ok(());
            }
            ProxyEnd::Silent(why) => {
                nodes.mark_suspect(&node);
                if !replay.is_repeatable {
                    let why = format!("{node} failed before it answered ({why}): it is {OUTCOME_UNKNOWN} it was done");
                    return refuse(client, unavailable(&why)).await;
                }
            }
            ProxyEnd::Broken(why) => {
                nodes.mark_suspect(&node);
                return reset(client, &format!("lost the connection to {node}: {why}"));
            }
            ProxyEnd::ClientGone => return Ok(()),
        }
    }
}

async fn relay(
    client: &mut Socket,
    connection: NodeConnection,
    replay: &mut RequestReplay,
    from: &Client,
    limits: &GatewayLimits,
) -> ProxyEnd {
    let (early, node) = connection.into_parts();
    debug_assert!(early.is_empty(), "a node answers no more than it was asked");
    let (mut from_node, mut to_node) = tokio::io::split(node);
    let mut from_client = SharedSocket::new(&mut **client);
    let mut to_client = from_client.clone();
    let started = Instant::now();
    let (active, answered) = (AtomicU64::new(0), AtomicBool::new(false));
    let touch = || {
        active.store(started.elapsed().as_millis() as u64, Ordering::Relaxed);
        from.connection.progress();
    };
    // The node may itself wait one stall timeout for a stalled node that stores a copy, so allow twice that time.
    let time_limit = limits.stall_timeout * 2;

    let upstream = async {
        let mut block = replay.received.clone();
        loop {
            // The kernel still delivers the bytes of a client that has given up and reset its connection. Forwarding
            // them would perform a write that the client has abandoned.
            if !replay.is_repeatable && from_client.was_reset() {
                return ProxyEnd::ClientGone;
            }
            match timeout(time_limit, send(&mut to_node, &block)).await {
                Ok(Ok(())) => touch(),
                // The node no longer reads, but may have sent a reply. Let `downstream` forward it and end the relay.
                Ok(Err(_)) => return pending().await,
                Err(_) => return ProxyEnd::Silent(format!("it read no data for {time_limit:?}")),
            }
            if replay.ended {
                let _ = to_node.shutdown().await; // the read side reports a failure
                return pending().await;
            }
            block.clear();
            block.reserve(BLOCK_BYTES);
            match from_client.read_buf(&mut block).await {
                Ok(0) => replay.ended = true,
                Ok(_) => {
                    touch();
                    replay.is_repeatable = false;
                }
                Err(_) => return ProxyEnd::ClientGone,
            }
        }
    };
    let downstream = async {
        let mut block = BytesMut::new();
        loop {
            block.clear();
            block.reserve(BLOCK_BYTES);
            match from_node.read_buf(&mut block).await {
                Ok(0) if answered.load(Ordering::Relaxed) => return ProxyEnd::Done,
                Ok(0) => return ProxyEnd::Silent("it ended the connection".into()),
                Err(error) if answered.load(Ordering::Relaxed) => return ProxyEnd::Broken(error.to_string()),
                Err(error) => return ProxyEnd::Silent(error.to_string()),
                Ok(_) => {
                    touch();
                    answered.store(true, Ordering::Relaxed);
                    if !matches!(timeout(limits.stall_timeout, send(&mut to_client, &block)).await, Ok(Ok(()))) {
                        return ProxyEnd::ClientGone;
                    }
                }
            }
        }
    };
    let idle = async {
        loop {
            let until = started + Duration::from_millis(active.load(Ordering::Relaxed)) + limits.idle_timeout;
            if Instant::now() >= until {
                return ProxyEnd::ClientGone;
            }
            sleep_until(until).await;
        }
    };
    let end = tokio::select! {
        end = downstream => end,
        end = upstream => end,
        end = idle => end,
    };
    match end {
        // The client has received part of a reply, so a retry is impossible.
        ProxyEnd::Silent(why) if answered.load(Ordering::Relaxed) => ProxyEnd::Broken(why),
        end => end,
    }
}

/// Reads until `received` contains a complete line or the input ends.
pub(super) async fn first_line(stream: &mut Socket, received: &mut BytesMut) -> io::Result<()> {
    let mut searched = 0;
    loop {
        // A TLS handshake has no line break, so waiting for one would only end in a timeout.
        if received.first() == Some(&tls::FIRST_BYTE) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "this port has no TLS"));
        }
        if received[searched..].contains(&b'\n') {
            return Ok(());
        }
        searched = received.len();
        if searched >= HEADER_BYTES_MAX {
            let why = format!("the line is longer than {HEADER_BYTES_MAX} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        received.reserve(4 << 10);
        if stream.read_buf(received).await? == 0 {
            return Ok(());
        }
    }
}

/// Splits `received` after its first line break.
fn split_line(received: &Bytes) -> (Bytes, Bytes) {
    let end = received.iter().position(|byte| *byte == b'\n').map_or(received.len(), |end| end + 1);
    (received.slice(..end), received.slice(end..))
}
