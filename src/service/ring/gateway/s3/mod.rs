//! Serves the ring to S3 clients. The object `key` of a `bucket` is the file `s3/<bucket>/<key>`.
//!
//! | file | content |
//! |---|---|
//! | `front` | the server; passes each request through the files of the next row, in their order |
//! | `request` `signature` `operation` | bucket, key and parameters; the access key that has signed them; the operation that they select |
//! | `buckets` `objects` `multipart` | the operations |
//! | `conditions` `metadata` | `If-Match` and the other preconditions; an object's headers as labels |
//! | `payload` `chunks` `checksum` | reads and checks a body; the `aws-chunked` framing; the checksum algorithms |
//! | `store` | the ring, as one key sees it |
//! | `response` `xml` `error` | answers |
//!
//! **Guarantees.**
//!
//! - Each S3 request must be signed by an access key, also on loopback; only `/livez`, `/readyz` and `/metrics` need no
//!   signature. The nodes check the key's rights again, and the log refuses a write whose key was removed.
//! - A body is stored only after its length, its signatures and all its checksums have been verified.
//! - An operation names the parameters and `x-amz-` headers that it honours. Any other one gets status 501.
//! - The conditions of a write, and the existence of its bucket, are checked when the replicated log applies the write.
//! - Status 500 means that a write may have been done. After any other error, nothing was changed.
//!
//! **Buckets** are folders: a bucket exists while the name of any file begins with `s3/<bucket>/`. An empty file with
//! exactly that name keeps an empty bucket in existence. So backups, restores and rebuilds need not know about buckets.
//!
//! **Differences from MinIO.** `tests/python/s3/compare.py` sends seeded random requests to MinIO 2025-01-20 and to the
//! ring, and compares the answers. It leaves out these cases:
//!
//! | case | MinIO | the ring |
//! |---|---|---|
//! | `If-Match` on a put of a missing object | stores it | 404 |
//! | `If-Match` on a delete; a condition on the target of a copy | ignores it | honours it |
//! | the keys `a` and `a/b` | lists only `a` | lists both |
//! | a key with `//`, or with 300 bytes between slashes | 400 | stores it |
//! | a key with a control character | stores it | 400 |
//! | a key with `.` between slashes | 400, with a code of its own | 400 |
//! | a marker outside the prefix | 501 | lists from the marker on |
//! | uploads by prefix | takes the prefix for a whole key | lists all that begin with it |
//! | a list with `metadata=true` | shows the metadata | ignores the parameter |
//! | a second abort of an upload | 204 | 404 |
//! | uploads of a deleted bucket | stay | end |
//! | `Range: bytes=-4` of an empty object | 206 | 416 |
//! | `Range: bytes=3-1` | 416 | the whole object, as HTTP allows |

mod front;

mod operation;
mod request;
mod signature;

mod buckets;
mod multipart;
mod objects;

mod conditions;
mod metadata;

mod checksum;
mod chunks;
mod payload;

mod store;

mod error;
mod response;
mod xml;

#[cfg(feature = "lab")]
pub mod fuzzing;

pub use front::S3Front;
pub use request::{HostName, ROOT};
