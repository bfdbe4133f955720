//! Reads and writes the ring's files on behalf of an S3 request, with the rights of its access key.

use super::super::failover_read::FailoverRead;
use super::super::node_connection::NodeConnection;
use super::super::nodes::Nodes;
use super::error::{NO_KEY, NO_UPLOAD, S3Error, S3Result};
use super::payload::{Batch, Incoming, Sums};
use super::request::{Bucket, Object};
use crate::base::access_key::{AccessKey, Need, Right};
use crate::service::ring::catalog::{Description, Labels, ListEntry};
use crate::service::ring::client_rules::{ReadPosition, broken};
use crate::service::ring::name::FileName;
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::client_replies::{PushReceipt, RangeHeader, accepted};
use crate::service::ring::text::json::{JsonRequest, LabelledPush, description_in, end_of, labels_line, rows_of};
use crate::web::BearerToken;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// Time in which a node that has broken off a push may still give its reason.
const REASON_TIMEOUT: Duration = Duration::from_millis(200);

/// The last bytes of a push are sent together with its labels, up to this length.
const PACKET_BYTES_MAX: usize = 64 << 10;

/// Sends the requests of one S3 request to the nodes, with the rights of its access key.
#[derive(Clone)]
pub(super) struct Store {
    key: AccessKey,
    /// The nodes, reached with the client's key.
    own: Arc<Nodes>,
    /// The nodes, reached with the gateway's token. Used only to find out which buckets exist, because a key for a part
    /// of a bucket may not list the rest.
    all: Arc<Nodes>,
}

async fn lines(nodes: &Nodes, request: &RingRequest) -> S3Result<Vec<String>> {
    let (lines, connection) = nodes.ask(request).await?;
    nodes.release(connection);
    Ok(lines)
}

async fn page(nodes: &Nodes, request: JsonRequest) -> S3Result<(Vec<ListEntry>, bool)> {
    let lines = lines(nodes, &RingRequest::Json(request)).await?;
    Ok((rows_of(&lines)?, end_of(&lines)?))
}

impl Store {
    pub(super) fn new(key: AccessKey, nodes: &Arc<Nodes>) -> Self {
        Store { own: Arc::new(nodes.with_key(BearerToken::of_key(&key))), key, all: nodes.clone() }
    }

    /// Checks the key's right for all names that begin with `start`. The nodes check it again; this only refuses
    /// earlier.
    pub(super) fn check(&self, right: Right, start: &str) -> S3Result<()> {
        self.key.allows(Need::Files(right, start.as_bytes())).map_err(S3Error::denied)
    }

    /// Checks that the key has this right for at least a part of the bucket.
    pub(super) fn check_within(&self, right: Right, bucket: &Bucket) -> S3Result<()> {
        let folder = bucket.folder().as_str();
        let inside = self.key.places().1.iter().find(|prefix| prefix.starts_with(folder));
        self.check(right, inside.map_or(folder, String::as_str))
    }

    /// Sends a request without a body, and returns the lines of its reply.
    pub(super) async fn ask(&self, request: RingRequest) -> S3Result<Vec<String>> {
        lines(&self.own, &request).await
    }

    pub(super) async fn call(&self, request: JsonRequest) -> S3Result<Vec<String>> {
        self.ask(RingRequest::Json(request)).await
    }

    /// Returns a page of a list, and whether more follow.
    pub(super) async fn list(&self, request: JsonRequest) -> S3Result<(Vec<ListEntry>, bool)> {
        page(&self.own, request).await
    }

    /// Lists the folders of all buckets that begin with `prefix`, whatever rights the key has.
    pub(super) async fn folders(&self, prefix: String, after: String) -> S3Result<(Vec<ListEntry>, bool)> {
        page(&self.all, JsonRequest::List { prefix, after, delimiter: "/".into(), limit: 1000 }).await
    }

    /// Returns the time of the bucket's first file in milliseconds since 1970, if the bucket exists.
    pub(super) async fn created(&self, bucket: &Bucket) -> S3Result<Option<u64>> {
        self.check_within(Right::Read, bucket)?;
        let prefix = bucket.folder().to_string();
        let request = JsonRequest::List { prefix, after: String::new(), delimiter: String::new(), limit: 1 };
        Ok(match page(&self.all, request).await?.0.pop() {
            Some(ListEntry::File(_, first)) => Some(first.mtime_ms),
            _ => None,
        })
    }

    pub(super) async fn check_exists(&self, bucket: &Bucket) -> S3Result<()> {
        self.created(bucket).await?.map(drop).ok_or_else(S3Error::no_bucket)
    }

    /// Turns "no such key" or "no such upload" into "no such bucket" if the bucket is missing.
    pub(super) async fn or_no_bucket<T>(&self, bucket: &Bucket, result: S3Result<T>) -> S3Result<T> {
        if result.as_ref().is_err_and(|error| [NO_KEY, NO_UPLOAD].contains(&error.code)) {
            self.check_exists(bucket).await?;
        }
        result
    }

    /// Returns `None` if there is no such file.
    pub(super) async fn find(&self, name: &FileName) -> S3Result<Option<Description>> {
        match self.call(JsonRequest::Describe(name.clone())).await {
            Err(error) if error.code == NO_KEY => Ok(None),
            lines => Ok(Some(description_in(&lines?)?)),
        }
    }

    pub(super) async fn describe(&self, object: &Object) -> S3Result<Description> {
        self.or_no_bucket(&object.bucket, self.find(&object.name).await?.ok_or_else(S3Error::no_key)).await
    }

    /// Begins to read at most `length` bytes of the present version, with one request.
    pub(super) async fn open(
        &self,
        object: &Object,
        (offset, length): (u64, u64),
    ) -> S3Result<(Description, FailoverRead)> {
        let request = RingRequest::Json(JsonRequest::Read { name: object.name.clone(), offset, length });
        let (lines, connection) =
            self.or_no_bucket(&object.bucket, self.own.ask(&request).await.map_err(S3Error::from)).await?;
        let RangeHeader { length, version, .. } = RangeHeader::read(&lines.concat())?;
        let position = ReadPosition::new(object.name.clone(), (offset, length), Some(version));
        Ok((description_in(&lines)?, FailoverRead::at(self.own.clone(), position, connection)))
    }

    /// Begins to read exactly this range of this version.
    pub(super) async fn read(&self, name: &FileName, range: (u64, u64), version: u64) -> S3Result<FailoverRead> {
        Ok(FailoverRead::begin(self.own.clone(), ReadPosition::new(name.clone(), range, Some(version))).await?)
    }

    /// Stores the content of `incoming`. The node commits a push only when its labels arrive, and `label` needs the
    /// [`Sums`], which exist only after all checks. So a body that fails a check is never stored.
    pub(super) async fn push(
        &self,
        push: LabelledPush,
        mut incoming: Incoming<'_>,
        label: impl FnOnce(&Sums) -> Labels,
    ) -> S3Result<Sums> {
        debug_assert_eq!(push.size, Some(incoming.size()), "the node finds the labels by the size");
        // Read the first batch before connecting, so that a slow client does not occupy a connection to a node.
        let mut batch = incoming.next().await?;
        let mut connection = self.own.open(&mut self.own.order(Some(&push.name))).await?;
        let request = RingRequest::PushLabelled(push);
        let mut line = Some(Bytes::from(format!("{request}\n")));
        loop {
            let Batch { content, sums } = batch;
            let mut pieces = Vec::from_iter(line.take().into_iter().chain(content));
            if let Some(sums) = sums {
                let labels = labels_line(&label(&sums));
                // Send a small last batch together with the labels, in one write. Send a large one first with `send`,
                // which reads the node's reason if the node refuses the push before its end.
                if pieces.iter().map(Bytes::len).sum::<usize>() > PACKET_BYTES_MAX {
                    self.send(&mut connection, &request, &std::mem::take(&mut pieces)).await?;
                }
                pieces.push(labels.into());
                PushReceipt::read(&self.own.send_last(&mut connection, &request, &pieces.concat()).await?)?;
                self.own.release(connection);
                return Ok(sums);
            }
            // The next batch is read and hashed while this one is sent.
            (batch, ()) = tokio::try_join!(incoming.next(), self.send(&mut connection, &request, &pieces))?;
        }
    }

    /// Sends a part of a push, unless the node has refused the push.
    async fn send(&self, connection: &mut NodeConnection, request: &RingRequest, pieces: &[Bytes]) -> S3Result<()> {
        let mut failure = None;
        for piece in pieces {
            failure = connection.send(piece).await.err().map(|error| error.to_string());
            if failure.is_some() {
                break;
            }
        }
        if failure.is_none() && connection.is_idle() {
            return Ok(());
        }
        if let Ok(Ok(line)) = tokio::time::timeout(REASON_TIMEOUT, connection.line()).await {
            accepted(&line)?;
        }
        self.own.mark_suspect(&connection.node);
        Err(broken(request, false, &connection.node, failure.as_deref().unwrap_or("it has closed")).into())
    }
}
