//! The text protocol. Each request is one line, so `netcat` is a complete client.
//!
//! ```text
//!   client                                     node
//!   FILE PUSH 5 a b.txt\n hello      ->
//!                                    <-        FILE 5 bytes split into 3 chunks and distributed\n
//!                                              STORED 5 <root> v14 copies=2 durability=strict\n
//!                                              OK\n
//!   FILE PULL a b.txt\n              ->
//!                                    <-        hello                       and closes
//! ```
//!
//! A line ends with LF or CR LF and has at most [`HEADER_BYTES_MAX`] bytes. Nouns
//! and verbs are accepted in any case. Fields are split at single spaces. A name is
//! the rest of the line and may contain spaces. The connection stays open unless the
//! table says otherwise. An error is `ERR <text>`, or `ERR <CODE> <text>` for newer
//! verbs.
//!
//! A connection ends cleanly only after a complete reply. If the node stops or is
//! killed before, the client gets a reset: half of a file never looks complete.
//!
//! | request | reply |
//! |---|---|
//! | `AUTH <token>` | `OK` |
//! | `NODE PING` | `PONG` |
//! | `NODE STATUS` | `PORT <host:port>`, `NEXT <host:port>` or `NEXT <unset>`, `OK` |
//! | `NODE NEXT <address>` | `OK next=<address>` |
//! | `NODE HEAL` | `OK network healed` once all files have their copies; `ERR heal walk canceled`; `ERR heal walk failed: <text>` as soon as the repairs that are left have failed; `ERR heal walk timed out: <text>` after 10 to 20 s |
//! | `NODE CLUSTER` | `OK cluster=<id>`, in 16 hexadecimal digits; all are 0 while the node has no cluster |
//! | `NODE COPIES` | `OK wanted=<n>`: the copies that a push at this node should get, at most one for each node |
//! | `NODE REBUILD` | `OK files=<n>`: the number of files restored from this node's disk, after a majority of the nodes lost their logs. Files that the ring knows are unchanged |
//! | `NODE WHATIF <port>,<port>` | `files=<n> unreadable=<n> bytes=<n> degraded=<n>`, `OK` |
//! | `NODE REBALANCE [<bytes per second>\|stop\|status]` | `OK state=<none\|running\|done\|stopped> moved=<files> bytes=<n> left=<files> rate=<n>`: the request is stored, and the log leader moves the files. A moved file keeps its version and its parts |
//! | `NODE DRAIN <address>` | `OK`: the node has left, and all its parts have their copies on other nodes. `ERR BUSY <n> parts are left ...` after 20 s: ask again. `ERR CONFLICT`: too few nodes would remain, nothing was changed |
//! | `NODE FORGET <address>` | `OK`: the node has left. `ERR CONFLICT` as for `NODE DRAIN` |
//! | `NETMAP GET` | `<port>=Alive` or `<port>=Dead` for each node, sorted by the port's text, or `(empty)`; `OK` |
//! | `NETMAP GET-ALL` | the same with five states |
//! | `NETMAP DISCOVER` | `OK`, `ERR no next hop set` |
//! | `TOPOLOGY WALK` | `<port>-><port>` for each hop, `OK`; `ERR no next hop set`, `ERR walk canceled`, `ERR walk timeout` |
//! | `FILE LIST` | a CSV ([`reply::CSV_HEADER`]), and closes |
//! | `FILE LIST <prefix> <after> <limit>` | the same CSV, then `OK`, or `OK after=<name>` where more follow. Both names percent-encoded, `-` for none |
//! | `FILE LIST-DIR [<prefix> <after> <limit>]` | the same page. All names with a further `/` after the prefix give one row, with the name up to that `/` and empty columns |
//! | `FILE LIST-DELETED [<prefix> <after> <limit>]` | a page of the deleted files that can be brought back |
//! | `FILE PUSH <size> <name>`, then the bytes | `FILE <size> bytes split into <n> chunks and distributed`, `STORED <size> <root> v<version> copies=<n> durability=<level>`, `OK` |
//! | `FILE PUSH-IF <version\|none> <size> <name>`, then the bytes | the same, or `ERR CONFLICT <text>` |
//! | `stream` in place of `<size>`, then frames | the same. A frame is a line with its length, and that many bytes. The length 0 completes the file. Empty lines before a length are ignored |
//! | `FILE PUSH json <JSON>`, then the bytes, then a line with labels | the same: see [`json`] |
//! | `FILE JSON <JSON>` | labels, folders, uploads and sessions: see [`json`] |
//! | `NODE SIGNING-KEYS <2\|4>` | the [signing keys](crate::base::access_key::AccessKey::signing_key) for S3 signatures of that version, encoded, in lines of hexadecimal digits; `OK`. No access key may ask |
//! | `FILE PULL <name>` | the bytes, and closes; `ERR file not found` |
//! | `FILE GET <offset> <length> <name>` | `OK <length> of <size> v<version>`, then `<length>` bytes |
//! | `FILE STAT <name>` | `OK <size> <root> v<version> parts=<n> copies=<n> mtime=<ms> state=<state>` |
//! | `FILE MANIFEST <name>` | `part <n> start=<offset> size=<bytes> digest=<hex> slot=<port>` for each, `OK` |
//! | `FILE EXPLAIN <name>` | `part <n> <owner\|backup> <port> <state> verified=<ms\|never>` for each copy, `OK`. States: `there`, `missing`, `unreadable`, `silent`; `unplaced`, with the port `-` |
//! | `FILE DELETE <name>`, `FILE UNDO <name>` | `OK v<version>` |
//! | `FILE DELETE-IF <version> <name>` | the same, or `ERR CONFLICT <text>` if the file has another version or is gone |
//! | `FILE UNDELETE <name>` | as `FILE UNDO`, but `ERR CONFLICT <text>` if the file exists |
//! | `FILE SCRUB [<name>]` | `OK read=<bytes> bad=<n>`. If there are such copies, `silent=<n>` and `unplaced=<n>` precede `bad` |
//! | `FILE SCRUB-LIST [<name>]` | the same line, after `<state> <part> <port> <name>` for up to 1,000 faulty copies. A further state is `corrupt` |
//! | `STALE FILE PULL <name>`, and the same before `GET`, `LIST`, `STAT`, `MANIFEST`, `EXPLAIN` | as without `STALE`, but from what this node knows. The answer may be older than the newest file |
//! | `FILE GET-CHUNK <chunk>`, `FILE GET-BACKUP-CHUNK <chunk>` | `FILE RESP-CHUNK <next> <size> <chunk>`, then the bytes of the part `<name>.part-001-of-003`, from any node. `<next>` is the address of the next node |
//! | `FILE GET-CHUNK-FOR-BACKUP <chunk>` | the size as a big-endian number of 8 bytes, then the bytes; or an error, whose first byte is never part of a valid size |
//! | node-to-node commands: `NODE HEAL-HOP`, `HEAL-DONE`, `NETMAP HOP`, `DONE`, `SET`, `TOPOLOGY HOP`, `DONE`, `SET`, `FILE TAGS-SET`, `NOTIFY-CHUNK-SAVED`, `RELAY-STREAM` | `ERR node verb`; nodes use their own mesh instead. `RELAY-STREAM` also closes the connection, because the end of its body is unknown |
//!
//! Requests that read files are answered only if a majority of the nodes confirms that this
//! node knows the newest files. Otherwise the answer is `ERR UNAVAILABLE`, after about 8 s.
//!
//! **Rejected lines.** File contents and data of other protocols are never parsed as requests:
//!
//! | line | after the error |
//! |---|---|
//! | first line of the connection, without a noun and verb of the table | the connection is closed. HTTP requests of web pages end here |
//! | push with a valid size and a wrong name | the body is skipped |
//! | push with an invalid size or version; stream with a wrong name or frame | the connection is closed, because the end of the body is unknown |
//! | `AUTH` with a wrong token | the connection is closed |
//! | every other line | the next line is read |
//!
//! A stream deliberately has no verb of its own, but uses `stream` as the size of `FILE PUSH`. A node of an earlier
//! release would read the frames after an unknown verb as requests, whereas it closes the connection after an invalid
//! size.
//!
//! # Files
//!
//! `request` has the requests as values, `parser` reads them from a connection, and [`json`] has those with a JSON
//! argument. [`reply`] writes the replies, and [`client_replies`] reads them. `errors` has the failures of both sides.

pub mod client_replies;
mod errors;
mod expected_version;
pub mod json;
mod parser;
pub mod reply;
mod request;
#[cfg(test)]
mod tests;

pub use errors::ClientError;
pub use expected_version::ExpectedVersion;
pub use parser::{HEADER_BYTES_MAX, ParsedInput, RequestParser, parse};
pub use request::{AfterError, ChunkName, InvalidRequest, ListRequest, RingRequest, SIZE_MAX};

pub use super::rebalance::RebalanceRate;
