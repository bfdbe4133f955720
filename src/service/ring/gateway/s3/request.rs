//! Reads the bucket, the key and the parameters of a request.
//!
//! The bucket stands in the path or in the host name. `photos.example.com/backups/a` can mean the key `backups/a` in the
//! bucket `photos`, or the key `a` in `backups`. Only the server's own host names tell which, so a request for an unknown
//! host name is refused.

use super::error::{S3Error, S3Result};
use crate::base::words::percent_encoded;
use crate::service::ring::name::{FileName, NameError, percent_decode};
use hyper::Method;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::str::FromStr;

/// The prefix of the names of all buckets in the ring.
pub const ROOT: &str = crate::service::ring::name::S3_ROOT;
/// The parameters that carry the signature of a presigned URL.
const SIGNING: [&str; 9] = [
    "AWSAccessKeyId",
    "Expires",
    "Signature",
    "X-Amz-Algorithm",
    "X-Amz-Credential",
    "X-Amz-Date",
    "X-Amz-Expires",
    "X-Amz-Signature",
    "X-Amz-SignedHeaders",
];
/// Host names that count as the server's own without configuration, because all names below `localhost` resolve to this
/// machine.
const ALWAYS_KNOWN: [&str; 2] = ["localhost", "s3.localhost"];

/// The head of a request.
pub(super) struct S3Request {
    pub(super) method: Method,
    /// The path as it was sent. `path` is its percent-decoded form.
    pub(super) raw_path: String,
    pub(super) path: String,
    /// The bucket, if it stands in the host name.
    hosted: Option<String>,
    /// All parameters, decoded.
    pub(super) query: BTreeMap<String, String>,
    /// Includes the headers that a presigned URL carries as parameters.
    pub(super) headers: HeaderMap,
    /// The names of the headers that came as parameters.
    pub(super) from_query: Vec<HeaderName>,
}

/// A valid name of a bucket, as its folder in the ring.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Bucket(FileName);

/// A key in a bucket.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Object {
    pub(super) bucket: Bucket,
    pub(super) name: FileName,
}

fn decoded(text: &str) -> S3Result<String> {
    let text = percent_decode(text.as_bytes()).and_then(|bytes| String::from_utf8(bytes).ok());
    text.ok_or_else(|| S3Error::bad("InvalidURI", "the address must be percent-encoded UTF-8"))
}

/// Percent-encodes all but the slashes.
pub(super) fn encoded_path(path: &str) -> String {
    Vec::from_iter(path.split('/').map(percent_encoded)).join("/")
}

fn is_header(parameter: &str) -> bool {
    let name = parameter.to_ascii_lowercase();
    !SIGNING.contains(&parameter) && (name.starts_with("x-amz-") || name == "content-type" || name == "content-md5")
}

impl S3Request {
    pub(super) fn read(head: &Parts, own_names: &[HostName]) -> S3Result<Self> {
        let (mut query, mut headers, mut from_query) = (BTreeMap::new(), head.headers.clone(), Vec::new());
        for pair in head.uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let pair = pair.replace('+', " ");
            let (name, value) = pair.split_once('=').unwrap_or((&pair, ""));
            let (name, value) = (decoded(name)?, decoded(value)?);
            if name.is_empty() {
                return Err(S3Error::argument("a parameter has no name"));
            }
            if is_header(&name) {
                let wrong = || S3Error::argument(format!("the parameter {name:.64} is no valid header"));
                let header = HeaderName::from_str(&name).map_err(|_| wrong())?;
                let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| wrong())?;
                if headers.get(&header).is_some_and(|sent| *sent != value) {
                    return Err(S3Error::argument(format!("the address and the headers differ in {header}")));
                }
                if !headers.contains_key(&header) {
                    headers.try_insert(&header, value).map_err(|_| wrong())?;
                    from_query.push(header);
                }
            }
            if query.insert(name, value).is_some() {
                return Err(S3Error::argument("a parameter is repeated"));
            }
        }
        let mut hosts = headers.get_all("host").iter().map(|host| String::from_utf8_lossy(host.as_bytes()));
        let hosted = bucket_in(&hosts.next().unwrap_or_default(), own_names)?;
        if hosts.next().is_some() {
            return Err(S3Error::argument("the header Host is repeated"));
        }
        let (method, raw_path) = (head.method.clone(), head.uri.path().to_owned());
        Ok(S3Request { method, path: decoded(&raw_path)?, raw_path, hosted, query, headers, from_query })
    }

    /// Returns the bucket and the key, as they were given. Both may be empty.
    pub(super) fn place(&self) -> (&str, &str) {
        match &self.hosted {
            Some(bucket) => (bucket, self.path.strip_prefix('/').unwrap_or(&self.path)),
            None => split(&self.path),
        }
    }

    /// Returns the path as it was sent, with the bucket first.
    pub(super) fn raw_place(&self) -> String {
        self.hosted.as_ref().map_or(String::new(), |bucket| format!("/{bucket}")) + &self.raw_path
    }

    pub(super) fn bucket(&self) -> S3Result<Bucket> {
        Bucket::new(self.place().0)
    }

    pub(super) fn object(&self) -> S3Result<Object> {
        self.bucket()?.object(self.place().1)
    }

    /// Returns the object that a copy reads.
    pub(super) fn copy_source(&self) -> S3Result<Object> {
        let source = self.header("x-amz-copy-source").unwrap_or_default();
        let source = source.strip_suffix("?versionId=null").unwrap_or(source);
        if source.contains("?versionId=") {
            return Err(S3Error::unsupported("versions"));
        }
        // AWS decodes this header like a form, and clients such as s5cmd rely on that: `+` is a space, and `%2B` a plus.
        let source = decoded(&source.replace('+', " "))?;
        let (bucket, key) = split(&source);
        Bucket::new(bucket)?.object(key)
    }

    /// Iterates over the names of the parameters that neither sign the request nor stand for a header.
    pub(super) fn own_parameters(&self) -> impl Iterator<Item = &str> {
        self.query.keys().map(String::as_str).filter(|name| !SIGNING.contains(name) && !is_header(name))
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }

    /// Returns a parameter that is a number, unless it is missing or empty.
    pub(super) fn number<T: FromStr>(&self, name: &str) -> S3Result<Option<T>> {
        let wrong = |_| S3Error::argument(format!("{name} is no number in its range"));
        self.parameter(name).filter(|text| !text.is_empty()).map(|text| text.parse().map_err(wrong)).transpose()
    }

    /// Returns a header's value. A value that is not UTF-8 becomes U+FFFD, so comparisons fail.
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| str::from_utf8(value.as_bytes()).unwrap_or("\u{fffd}"))
    }
}

fn split(path: &str) -> (&str, &str) {
    let path = path.strip_prefix('/').unwrap_or(path);
    path.split_once('/').unwrap_or((path, ""))
}

impl Bucket {
    pub(super) fn new(name: &str) -> S3Result<Self> {
        let is_plain = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit();
        let is_label = |label: &str| {
            label.starts_with(is_plain)
                && label.ends_with(is_plain)
                && label.chars().all(|it| is_plain(it) || it == '-')
        };
        let is_valid =
            (3..=63).contains(&name.len()) && name.split('.').all(is_label) && name.parse::<Ipv4Addr>().is_err();
        let folder = FileName::from_bytes(format!("{ROOT}{name}/").as_bytes()).ok().filter(|_| is_valid);
        let why = "the name of a bucket has 3 to 63 small letters, digits, '-' or '.'";
        folder.map(Bucket).ok_or_else(|| S3Error::bad("InvalidBucketName", why))
    }

    /// Returns the prefix of the names of all its objects.
    pub(super) fn folder(&self) -> &FileName {
        &self.0
    }

    pub(super) fn name(&self) -> &str {
        self.0.as_str()[ROOT.len()..].trim_end_matches('/')
    }

    /// Returns the key of a name that begins with the bucket's folder.
    pub(super) fn key_in<'n>(&self, name: &'n str) -> &'n str {
        name.strip_prefix(self.0.as_str()).unwrap_or_default()
    }

    pub(super) fn object(self, key: &str) -> S3Result<Object> {
        match FileName::from_bytes(format!("{}{key}", self.0).as_bytes()) {
            // An empty key would name the file that marks the bucket.
            Ok(_) if key.is_empty() => Err(S3Error::argument("the key is empty")),
            Ok(name) => Ok(Object { bucket: self, name }),
            Err(why @ NameError::Long(_)) => Err(S3Error::bad("KeyTooLongError", format!("with {}, {why}", self.0))),
            Err(why) => Err(S3Error::argument(format!("with {}, {why}", self.0))),
        }
    }
}

impl Object {
    pub(super) fn key(&self) -> &str {
        self.bucket.key_in(self.name.as_str())
    }
}

/// A host name under which clients reach the server.
#[derive(Clone, Debug)]
pub struct HostName(String);

fn normalised_host(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

impl FromStr for HostName {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let (name, is_plain) = (normalised_host(name), |it: char| it.is_ascii_alphanumeric() || "-_".contains(it));
        let is_valid = name.split('.').all(|label| !label.is_empty() && label.chars().all(is_plain));
        is_valid
            .then_some(HostName(name))
            .ok_or("expected a name such as s3.example.com, without a scheme, a port or `*`")
    }
}

/// Returns the bucket in the value of a header `Host`, or `None` if the bucket stands in the path.
fn bucket_in(host: &str, own: &[HostName]) -> S3Result<Option<String>> {
    let name = normalised_host(host.split(':').next().unwrap_or_default());
    // Neither an IP address nor a name with a single label can contain a bucket.
    if host.starts_with('[') || !name.contains('.') || name.parse::<Ipv4Addr>().is_ok() {
        return Ok(None);
    }
    let known = own.iter().map(|it| it.0.as_str()).chain(ALWAYS_KNOWN);
    let starts = known.filter_map(|it| name.strip_suffix(it)).filter(|start| start.is_empty() || start.ends_with('.'));
    match starts.min_by_key(|start| start.len()) {
        Some(start) => Ok(start.strip_suffix('.').map(String::from)),
        None => Err(S3Error::argument(format!(
            "the server does not know the host name {name:.255}, so it cannot tell whether that holds a bucket (nothing was \
             done): start it with --s3-host and its own name, or use its IP address"
        ))),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Reads a request line without its version, and headers.
    pub(in crate::service::ring::gateway::s3) fn request(line: &str, headers: &[(&str, &str)]) -> S3Result<S3Request> {
        let (method, uri) = line.split_once(' ').unwrap();
        let head = hyper::Request::builder().method(method).uri(uri);
        let head = headers.iter().fold(head, |head, (name, value)| head.header(*name, *value));
        S3Request::read(&head.body(()).unwrap().into_parts().0, &["s3.amazonaws.com".parse().unwrap()])
    }

    #[test]
    fn no_key_and_no_source_leaves_its_bucket() {
        for path in
            ["/abc/../x", "/abc/%2E%2E/x", "/abc/a%2F..%2F..%2Fx", "/../x", "//abc/x", "/abc/", "/abc/%00", "/ABC/x"]
        {
            let request = request(&format!("PUT {path}"), &[("x-amz-copy-source", path)]).unwrap();
            assert!(request.object().is_err() && request.copy_source().is_err(), "{path}");
        }
        let object = request("GET /a.b-c//x+y%20z", &[]).unwrap().object().unwrap();
        assert_eq!((object.bucket.name(), object.key(), object.name.as_str()), ("a.b-c", "/x+y z", "s3/a.b-c//x+y z"));
    }

    #[test]
    fn a_plus_in_the_source_of_a_copy_is_a_space() {
        for (source, key) in [("abc/my+file", "my file"), ("/abc/my%20file", "my file"), ("abc/my%2Bfile", "my+file")] {
            let request = request("PUT /abc/target", &[("x-amz-copy-source", source)]).unwrap();
            assert_eq!(request.copy_source().unwrap().key(), key);
        }
    }

    #[test]
    fn a_request_with_two_readings_is_refused() {
        assert!(request("GET /abc?prefix=a&prefix=b", &[]).is_err());
        assert!(request("PUT /abc/k?x-amz-meta-a=1", &[("x-amz-meta-a", "2")]).is_err());
        assert_eq!(request("PUT /abc/k?X-Amz-Meta-A=1", &[]).unwrap().header("x-amz-meta-a"), Some("1"));
    }

    #[test]
    fn only_an_own_name_tells_where_the_bucket_stands() {
        let own = ["example.com", "S3.Example.com.", "ring"].map(|name| name.parse().expect("a name"));
        for host in ["10.0.0.9:9000", "[::ffff:10.0.0.9]:9000", "other", "", "s3.example.com.:443", "S3.localhost"] {
            assert_eq!(bucket_in(host, &own).ok(), Some(None), "{host}");
        }
        for host in ["a.b.s3.example.com", "A.b.example.com:1", "a.b.ring", "a.b.localhost", "a.b.s3.localhost."] {
            assert_eq!(bucket_in(host, &own).ok(), Some(Some("a.b".into())), "{host}");
        }
        for host in ["s3.example.org", "badexample.com", "photos.other", "photos.10.0.0.9"] {
            assert!(bucket_in(host, &own).is_err(), "{host}");
        }
        assert!(["https://a.b", "a.b:9000", "*.a.b", ""].iter().all(|name| name.parse::<HostName>().is_err()));
    }
}
