//! Authenticates a request: parses its signature, and finds the access key that has made it. Signature version 4 is
//! accepted in a header or in a presigned URL, and version 2 in a presigned URL.
//!
//! **Guarantee.** A signature covers the method, the path, and every `x-amz-` header. Version 4 also covers the host and
//! all parameters. Version 2 covers the parameters that choose an operation.

use super::super::nodes::Nodes;
use super::error::{S3Error, S3Result};
use super::request::{S3Request, encoded_path};
use crate::base::access_key::{AccessKey, KeyRing, SignatureVersion, UNCONFIRMED, is_same_secret};
use crate::base::words::percent_encoded;
use crate::service::ring::text::RingRequest;
use crate::web::server::auth::AccessError;
use crate::web::server::keys::{KeyChecker, KeySource, KeysFuture};
use data_encoding::{BASE64, HEXLOWER};
use ring::digest::{SHA256, digest};
use ring::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY, HMAC_SHA256};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// The SHA-256 of no bytes.
const EMPTY_HASH: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
pub(super) const UNSIGNED: &str = "UNSIGNED-PAYLOAD";
/// The most by which the clocks of a client and of this machine may differ.
const SKEW_MAX: Duration = Duration::from_secs(15 * 60);
/// The longest validity of a presigned URL of version 4, in seconds.
const LIFE_MAX: u64 = 7 * 24 * 3600;

/// What a request says about its signature. Only [`Claim::is_signed_by`] proves it.
pub(super) struct Claim {
    key_name: String,
    /// What the signature says about the body: its SHA-256, or a word such as [`UNSIGNED`].
    pub(super) payload: String,
    signature: String,
    /// The candidates for the string to sign, one for each form of the path. The signature must match one of them.
    texts: Vec<Vec<u8>>,
    /// The time and the scope; `None` for version 2.
    scope: Option<(String, String)>,
}

/// Checks the signatures within a body. Each covers the one before, so no chunk can be moved or left out.
#[derive(Clone)]
pub(super) struct ChunkSigner {
    key: hmac::Key,
    /// The time and the scope, as two lines.
    scope: String,
    previous: String,
}

fn mismatch() -> S3Error {
    S3Error::forbidden("SignatureDoesNotMatch", "the signature is wrong: the secret must be the key's whole text")
}

fn incomplete(what: &str) -> S3Error {
    S3Error::bad("AuthorizationHeaderMalformed", format!("the signature has no valid {what}"))
}

fn expired() -> S3Error {
    S3Error::denied("the address has expired: sign a new one")
}

fn hash(bytes: &[u8]) -> String {
    HEXLOWER.encode(digest(&SHA256, bytes).as_ref())
}

/// Reads a time such as `20130524T000000Z`.
fn time_of(stamp: &str) -> Option<SystemTime> {
    let [year, month, day, minute, second] = [0..4, 4..6, 6..11, 11..13, 13..16].map(|range| stamp.get(range));
    let text = format!("{}-{}-{}:{}:{}", year?, month?, day?, minute?, second?);
    humantime::parse_rfc3339(&text).ok().filter(|_| stamp.len() == 16)
}

/// Returns the line of a header in a signed text. With `collapses_spaces`, several spaces count as one.
fn header_line(request: &S3Request, name: &str, collapses_spaces: bool) -> Vec<u8> {
    let values = request.headers.get_all(name).iter().map(|value| match value.as_bytes().trim_ascii() {
        value if collapses_spaces => {
            Vec::from_iter(value.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty())).join(&b' ')
        }
        value => value.to_vec(),
    });
    [name.as_bytes(), b":", &Vec::from_iter(values).join(&b','), b"\n"].concat()
}

impl Claim {
    /// Reads the signature, and checks its time by this machine's clock.
    pub(super) fn read(request: &S3Request, now: SystemTime) -> S3Result<Self> {
        let in_address = ["X-Amz-Algorithm", "AWSAccessKeyId"].map(|name| request.parameter(name));
        match (request.header("authorization"), in_address) {
            (Some(header), [None, None]) => Self::of_header(request, header, now),
            (None, [Some(ALGORITHM), None]) => Self::of_address(request, now),
            (None, [None, Some(key_name)]) => Self::of_version_2(request, key_name, now),
            (None, [None, None]) => Err(S3Error::denied("each request must be signed with an access key")),
            (None, [Some(_), None]) => Err(S3Error::unsupported(format!("other signatures than {ALGORITHM}"))),
            _ => Err(S3Error::argument("the request has two signatures")),
        }
    }

    fn of_header(request: &S3Request, header: &str, now: SystemTime) -> S3Result<Self> {
        let unsupported = || S3Error::unsupported(format!("other signatures in a header than {ALGORITHM}"));
        let fields = header.strip_prefix(ALGORITHM).ok_or_else(unsupported)?;
        let field = |name: &str| fields.split(',').find_map(|it| it.trim().strip_prefix(name)?.strip_prefix('='));
        let stamp = request.header("x-amz-date").unwrap_or_default();
        let time = time_of(stamp).ok_or_else(|| incomplete("X-Amz-Date"))?;
        let skew = now.duration_since(time).unwrap_or_else(|early| early.duration());
        if skew > SKEW_MAX {
            let why = format!("the clocks of client and server differ by {} s: correct them", skew.as_secs());
            return Err(S3Error::forbidden("RequestTimeTooSkewed", why));
        }
        let fields = ["Credential", "SignedHeaders", "Signature"].map(field);
        Self::of_version_4(request, stamp, fields, EMPTY_HASH)
    }

    fn of_address(request: &S3Request, now: SystemTime) -> S3Result<Self> {
        let stamp = request.parameter("X-Amz-Date").unwrap_or_default();
        let time = time_of(stamp).ok_or_else(|| incomplete("X-Amz-Date"))?;
        let life = request.number("X-Amz-Expires")?.filter(|seconds| *seconds <= LIFE_MAX);
        let too_long = || S3Error::bad("AuthorizationQueryParametersError", "X-Amz-Expires is at most seven days");
        if now > time + Duration::from_secs(life.ok_or_else(too_long)?) {
            return Err(expired());
        }
        if time > now + SKEW_MAX {
            return Err(S3Error::denied("the address is not valid yet: compare the clocks of signer and server"));
        }
        let fields = ["X-Amz-Credential", "X-Amz-SignedHeaders", "X-Amz-Signature"].map(|it| request.parameter(it));
        Self::of_version_4(request, stamp, fields, UNSIGNED)
    }

    fn of_version_4(request: &S3Request, stamp: &str, fields: [Option<&str>; 3], payload: &str) -> S3Result<Self> {
        let [Some(credential), Some(signed), Some(signature)] = fields else {
            return Err(incomplete("Credential, SignedHeaders or Signature"));
        };
        let (key_name, scope) = credential.split_once('/').ok_or_else(|| incomplete("Credential"))?;
        if !matches!(Vec::from_iter(scope.split('/'))[..], [day, _, "s3", "aws4_request"] if Some(day) == stamp.get(..8))
        {
            return Err(incomplete("scope"));
        }
        // Each `x-amz-` header must be signed. Otherwise the holder of a presigned upload could turn it into a copy of
        // another object.
        let sent = request.headers.keys().filter(|name| !request.from_query.contains(name)).map(|name| name.as_str());
        let mut needed =
            sent.filter(|name| name.starts_with("x-amz-") && *name != "x-amz-content-sha256").chain(["host"]);
        if let Some(name) = needed.find(|name| !signed.split(';').any(|it| it == *name)) {
            return Err(S3Error::denied(format!("the header {name} is not signed")));
        }
        let names = Vec::from_iter(signed.split(';'));
        // The names must be sorted and unique. Otherwise an unauthenticated client could list one long header thousands
        // of times, and have it hashed each time.
        if !names.is_sorted_by(|a, b| a < b) || names.iter().any(|name| name.contains(char::is_uppercase)) {
            return Err(incomplete("SignedHeaders"));
        }
        let headers = Vec::from_iter(names.iter().flat_map(|name| header_line(request, name, true)));
        let parameters = request.query.iter().filter(|(name, _)| *name != "X-Amz-Signature");
        let mut parameters =
            Vec::from_iter(parameters.map(|(name, value)| [name, value].map(|it| percent_encoded(it))));
        parameters.sort_unstable();
        let query = Vec::from_iter(parameters.iter().map(|pair| pair.join("="))).join("&");
        let payload = request.header("x-amz-content-sha256").unwrap_or(payload);
        let text = |path: &String| {
            let (start, end) = (format!("{}\n{path}\n{query}\n", request.method), format!("\n{signed}\n{payload}"));
            let hashed = hash(&[start.as_bytes(), &headers, end.as_bytes()].concat());
            format!("{ALGORITHM}\n{stamp}\n{scope}\n{hashed}").into_bytes()
        };
        // Some clients sign the path as they send it. Both forms name the same object.
        let mut paths = vec![encoded_path(&request.path), request.raw_path.clone()];
        paths.dedup();
        Ok(Claim {
            key_name: key_name.into(),
            payload: payload.into(),
            signature: signature.into(),
            texts: paths.iter().map(text).collect(),
            scope: Some((stamp.into(), scope.into())),
        })
    }

    fn of_version_2(request: &S3Request, key_name: &str, now: SystemTime) -> S3Result<Self> {
        const SIGNED: [&str; 9] =
            ["acl", "delete", "location", "partNumber", "tagging", "uploadId", "uploads", "versionId", "versioning"];
        let expires: u64 = request.number("Expires")?.ok_or_else(|| incomplete("Expires"))?;
        if now.duration_since(UNIX_EPOCH).unwrap_or_default() > Duration::from_secs(expires) {
            return Err(expired());
        }
        // If one of these headers is repeated, the signature must cover all its values. Otherwise an unsigned second
        // value would be stored too.
        let [md5, kind] = ["content-md5", "content-type"].map(|name| {
            Vec::from_iter(request.headers.get_all(name).iter().map(|it| String::from_utf8_lossy(it.as_bytes())))
                .join(",")
        });
        let mut start = format!("{}\n{md5}\n{kind}\n{expires}\n", request.method).into_bytes();
        let mut names =
            Vec::from_iter(request.headers.keys().map(|it| it.as_str()).filter(|it| it.starts_with("x-amz-")));
        names.sort_unstable();
        start.extend(names.iter().flat_map(|name| header_line(request, name, false)));
        let mut query = String::new();
        for (name, value) in
            request.query.iter().filter(|(it, _)| SIGNED.contains(&&***it) || it.starts_with("response-"))
        {
            query.extend([
                if query.is_empty() { "?" } else { "&" },
                name,
                if value.is_empty() { "" } else { "=" },
                value,
            ]);
        }
        // Clients sign the path of a bucket with or without a trailing slash.
        let (bucket, key) = request.place();
        let paths = [request.raw_place()].into_iter().chain(key.is_empty().then(|| format!("/{bucket}/")));
        Ok(Claim {
            key_name: key_name.into(),
            payload: request.header("x-amz-content-sha256").unwrap_or(UNSIGNED).into(),
            signature: request.parameter("Signature").ok_or_else(|| incomplete("Signature"))?.into(),
            texts: paths.map(|path| [&start, path.as_bytes(), query.as_bytes()].concat()).collect(),
            scope: None,
        })
    }

    pub(super) fn version(&self) -> SignatureVersion {
        if self.scope.is_some() { SignatureVersion::V4 } else { SignatureVersion::V2 }
    }

    /// Checks the signature in constant time. `secret` is that of a signing key.
    pub(super) fn is_signed_by(&self, secret: &[u8]) -> bool {
        let (key, encoding) = match &self.scope {
            Some((_, scope)) => (key_of_scope(secret, scope), HEXLOWER),
            None => (hmac::Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret), BASE64),
        };
        let mut right = self.texts.iter().map(|text| encoding.encode(hmac::sign(&key, text).as_ref()));
        right.any(|right| is_same_secret(right.as_bytes(), self.signature.as_bytes()))
    }

    /// Returns the checker of the body's signatures. Version 2 has none.
    pub(super) fn chunk_signer(&self, secret: &[u8]) -> Option<ChunkSigner> {
        let (stamp, scope) = self.scope.as_ref()?;
        let (key, previous) = (key_of_scope(secret, scope), self.signature.clone());
        Some(ChunkSigner { key, scope: format!("{stamp}\n{scope}"), previous })
    }
}

fn key_of_scope(secret: &[u8], scope: &str) -> hmac::Key {
    let next = |key: hmac::Key, part: &str| hmac::Key::new(HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref());
    scope.split('/').fold(hmac::Key::new(HMAC_SHA256, secret), next)
}

impl ChunkSigner {
    /// Checks the next chunk, whose bytes have the SHA-256 `sum`.
    pub(super) fn check_chunk(&mut self, sum: &[u8], given: &str) -> S3Result<()> {
        self.check("PAYLOAD", &format!("{EMPTY_HASH}\n{}", HEXLOWER.encode(sum)), given)
    }

    /// Checks the trailer, which follows the last chunk.
    pub(super) fn check_trailer(&mut self, lines: &str, given: &str) -> S3Result<()> {
        self.check("TRAILER", &hash(lines.as_bytes()), given)
    }

    fn check(&mut self, kind: &str, sums: &str, given: &str) -> S3Result<()> {
        let text = format!("{ALGORITHM}-{kind}\n{}\n{}\n{sums}", self.scope, self.previous);
        self.previous = HEXLOWER.encode(hmac::sign(&self.key, text.as_bytes()).as_ref());
        if is_same_secret(self.previous.as_bytes(), given.as_bytes()) { Ok(()) } else { Err(mismatch()) }
    }
}

/// Why the last read of the keys has failed, until one succeeds. Locked only to read or set the text.
type LastFailure = Arc<Mutex<Option<String>>>;

/// The signing keys of the cluster, as a majority has confirmed them lately.
pub(super) struct SigningKeys {
    version_2: Arc<KeyChecker>,
    version_4: Arc<KeyChecker>,
}

struct FromNodes {
    nodes: Arc<Nodes>,
    version: SignatureVersion,
    last_failure: LastFailure,
}

impl KeySource for FromNodes {
    fn read_keys(&self, _confirmed: bool, _timeout: Duration) -> KeysFuture {
        let (nodes, request) = (self.nodes.clone(), RingRequest::SigningKeys(self.version));
        let last_failure = self.last_failure.clone();
        Box::pin(async move {
            let read = nodes.ask(&request).await;
            let failure = read.as_ref().err().map(ToString::to_string);
            // Unauthenticated clients must not learn the nodes' addresses, so the reason goes only to the log, once for
            // each outage.
            let before =
                std::mem::replace(&mut *last_failure.lock().unwrap_or_else(PoisonError::into_inner), failure.clone());
            if let (None, Some(why)) = (before, failure) {
                log::warn!(target: "nodewright::s3", "the access keys cannot be read, so all requests are refused: {why}");
            }
            let (mut lines, connection) = read.ok()?;
            nodes.release(connection);
            lines.pop();
            KeyRing::decode(&HEXLOWER.decode(lines.concat().as_bytes()).ok()?)
        })
    }
}

impl SigningKeys {
    pub(super) fn new(nodes: &Arc<Nodes>) -> Self {
        let last_failure = LastFailure::default();
        let checker =
            |version| KeyChecker::new(FromNodes { nodes: nodes.clone(), version, last_failure: last_failure.clone() });
        SigningKeys { version_2: checker(SignatureVersion::V2), version_4: checker(SignatureVersion::V4) }
    }

    /// Returns the checker of the keys that can sign this claim.
    pub(super) fn checker(&self, claim: &Claim) -> &Arc<KeyChecker> {
        match claim.version() {
            SignatureVersion::V2 => &self.version_2,
            SignatureVersion::V4 => &self.version_4,
        }
    }

    /// Returns the signing key that the claim names, if that key has made the signature.
    pub(super) async fn signer_of(&self, claim: &Claim) -> S3Result<AccessKey> {
        let is_known = AtomicBool::new(false);
        let proves = |key: &AccessKey| {
            is_known.store(true, Ordering::Relaxed);
            claim.is_signed_by(key.secret())
        };
        self.checker(claim).find(&claim.key_name, proves).await.map_err(|error| match error {
            AccessError::UnconfirmedKey => {
                S3Error::unavailable(format!("{UNCONFIRMED}: try again, or see the server's log"))
            }
            _ if is_known.load(Ordering::Relaxed) => mismatch(),
            _ => S3Error::forbidden("InvalidAccessKeyId", "no access key has this name: see `nodewright cluster keys`"),
        })
    }
}

/// The requests and signatures are the examples of Amazon's S3 API Reference.
#[cfg(test)]
pub(super) mod tests {
    use super::super::request::tests::request;
    use super::*;

    const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
    const STAMP: &str = "20130524T000000Z";
    const CREDENTIAL: &str = "example/20130524/us-east-1/s3/aws4_request";
    const HOST: (&str, &str) = ("host", "examplebucket.s3.amazonaws.com");

    /// Returns the signer of a body whose request has this signature.
    pub(in crate::service::ring::gateway::s3) fn signer(seed: &str) -> ChunkSigner {
        let scope = CREDENTIAL.split_once('/').unwrap().1;
        let key = key_of_scope(format!("AWS4{SECRET}").as_bytes(), scope);
        ChunkSigner { key, scope: format!("{STAMP}\n{scope}"), previous: seed.into() }
    }

    /// Returns the code of the error, so many seconds after the signing.
    fn outcome(line: &str, headers: &[(&str, &str)], seconds: i64) -> &'static str {
        let now = UNIX_EPOCH + Duration::from_secs((1_369_353_600 + seconds) as u64);
        match request(line, headers).and_then(|request| Claim::read(&request, now)) {
            Ok(claim) if claim.scope.is_some() && claim.is_signed_by(format!("AWS4{SECRET}").as_bytes()) => "ok",
            Ok(claim) if claim.scope.is_none() && claim.is_signed_by(SECRET.as_bytes()) => "ok",
            Ok(_) => mismatch().code,
            Err(error) => error.code,
        }
    }

    #[test]
    fn a_header_covers_method_path_parameters_headers_and_time() {
        let authorization = format!(
            "{ALGORITHM} Credential={CREDENTIAL},SignedHeaders=host;range;x-amz-content-sha256;x-amz-date,\
             Signature=f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"
        );
        let sent =
            [HOST, ("x-amz-content-sha256", EMPTY_HASH), ("x-amz-date", STAMP), ("authorization", &authorization)];
        let with = |more: &[(&'static str, &'static str)]| [&sent[..], more].concat();
        let right = with(&[("range", "bytes=0-9")]);
        assert_eq!([-900, 0, 900].map(|seconds| outcome("GET /test.txt", &right, seconds)), ["ok"; 3]);
        assert_eq!([-901, 901].map(|seconds| outcome("GET /test.txt", &right, seconds)), ["RequestTimeTooSkewed"; 2]);
        for line in ["PUT /test.txt", "GET /test.txT", "GET /test.txt?uploads", "GET /test.txt?x-amz-acl=private"] {
            assert_eq!(outcome(line, &right, 0), "SignatureDoesNotMatch", "{line}");
        }
        assert_eq!(outcome("GET /test.txt", &with(&[("range", "bytes=0-8")]), 0), "SignatureDoesNotMatch");
        let copying = with(&[("range", "bytes=0-9"), ("x-amz-copy-source", "a/b")]);
        assert_eq!(outcome("GET /test.txt", &copying, 0), "AccessDenied");
        assert_eq!(outcome("GET /test.txt", &[HOST], 0), "AccessDenied");
    }

    #[test]
    fn an_address_of_version_4_ends_with_its_time() {
        let line = format!(
            "GET /test.txt?X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fs3\
             %2Faws4_request&X-Amz-Date={STAMP}&X-Amz-Expires=86400&X-Amz-SignedHeaders=host\
             &X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404"
        );
        let at = |seconds| outcome(&line, &[HOST], seconds);
        assert_eq!([0, 86_400, 86_401, -901].map(at), ["ok", "ok", "AccessDenied", "AccessDenied"]);
        assert_eq!(outcome(&line.replace("86400", "86401"), &[HOST], 0), "SignatureDoesNotMatch");
        assert_eq!(outcome(&line, &[("host", "other")], 0), "SignatureDoesNotMatch");
    }

    #[test]
    fn an_address_of_version_2_covers_what_chooses_the_operation() {
        let line = "GET /johnsmith/photos/puppy.jpg?AWSAccessKeyId=example&Expires=1175139620\
                    &Signature=NpgCjnDzrM%2BWFzoENXmpNDUsSn8%3D";
        let before = 1_175_139_620 - 1_369_353_600;
        assert_eq!([before, before + 1].map(|seconds| outcome(line, &[], seconds)), ["ok", "AccessDenied"]);
        for more in ["uploadId=1", "tagging", "x-amz-copy-source=a/b", "response-content-type=text/html"] {
            assert_eq!(outcome(&format!("{line}&{more}"), &[], before), "SignatureDoesNotMatch", "{more}");
        }
    }
}
