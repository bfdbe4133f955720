//! TLS on a new connection.

use super::socket::{Socket, linger, send};
use crate::web::tls::{Acceptor, FIRST_BYTE};
use serde_json::json;
use std::io;
use tokio::net::TcpStream;

/// The part of a plain request that a front sees, in bytes.
const PEEK_BYTES: usize = 1024;

/// Makes the handshake. A client without TLS gets the reply that `refusal` makes from its first bytes; its request
/// never reaches a front. The caller limits the time.
pub(super) async fn secure(
    stream: TcpStream,
    acceptor: &Acceptor,
    refusal: impl FnOnce(&[u8]) -> String,
) -> io::Result<Socket> {
    let mut first = vec![0; PEEK_BYTES];
    let length = stream.peek(&mut first).await?;
    if length == 0 || first[0] == FIRST_BYTE {
        return Ok(Box::new(acceptor.accept(stream).await?));
    }
    let mut socket: Socket = Box::new(stream);
    send(&mut socket, refusal(&first[..length]).as_bytes()).await?;
    linger(&mut socket).await;
    Err(io::Error::new(io::ErrorKind::InvalidData, "the client does not use TLS"))
}

/// Returns the response to plain HTTP. The body has the keys that the clients of all fronts read.
pub(crate) fn http_refusal() -> String {
    let body = json!({
        "code": "tls",
        "message": "this port needs TLS, and the request came without it",
        "state": "not_done",
        "hint": "write https:// before the address",
    });
    let body = format!("{body}\n");
    let headers = format!("content-type: application/json\r\ncontent-length: {}\r\nconnection: close", body.len());
    format!("HTTP/1.1 400 Bad Request\r\n{headers}\r\n\r\n{body}")
}
