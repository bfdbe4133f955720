//! Decides which operation a request asks for. Refuses each parameter and header that this operation would not honour.

use super::error::{S3Error, S3Result};
use super::request::S3Request;
use crate::web::server::meaning::{self, OtherMeaning, is_in};
use hyper::header::HeaderMap;
use hyper::{Method, StatusCode};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    ListBuckets,
    CreateBucket,
    HeadBucket,
    DeleteBucket,
    GetBucketLocation,
    GetBucketVersioning,
    ListObjects,
    ListObjectsV2,
    DeleteObjects,
    ListMultipartUploads,
    /// Also `HeadObject`.
    GetObject,
    GetObjectTagging,
    PutObject,
    CopyObject,
    DeleteObject,
    CreateMultipartUpload,
    UploadPart,
    UploadPartCopy,
    ListParts,
    CompleteMultipartUpload,
    AbortMultipartUpload,
}

// These lists separate names by spaces. A trailing `*` matches any suffix.

/// Headers that do not change what a request does: they sign or trace it, or are hints that a server may ignore.
const HARMLESS: &str = "x-amz-api-version x-amz-cf-* x-amz-content-sha256 x-amz-date x-amz-request-payer x-amz-te \
    x-amz-user-agent x-amz-checksum-mode x-amz-optional-object-attributes";
const CHECKSUMS: &str = "x-amz-checksum-crc32 x-amz-checksum-crc32c x-amz-checksum-crc64nvme x-amz-checksum-sha1 \
    x-amz-checksum-sha256";
const BODY: &str = "x-amz-decoded-content-length x-amz-sdk-checksum-algorithm x-amz-trailer";
const NEW_OBJECT: &str = "x-amz-meta-* x-amz-checksum-algorithm";
const COPY: &str = "x-amz-copy-source x-amz-copy-source-if-match x-amz-copy-source-if-none-match \
    x-amz-copy-source-if-modified-since x-amz-copy-source-if-unmodified-since";
/// The directives of a copy. Those for tags and annotations are accepted with any value, because no object has either.
const DIRECTIVES: &str = "x-amz-metadata-directive x-amz-tagging-directive x-amz-object-annotation-directive";
/// Headers that are accepted only with the given value, which is the server's normal behaviour.
const DEFAULTS: [(&str, &str); 8] = [
    ("x-amz-acl", ""),
    ("x-amz-acl", "bucket-owner-full-control"),
    ("x-amz-acl", "private"),
    ("x-amz-bucket-object-lock-enabled", "false"),
    ("x-amz-metadata-directive", "REPLACE"),
    ("x-amz-security-token", ""),
    ("x-amz-storage-class", "STANDARD"),
    ("x-amz-tagging", ""),
];

impl Operation {
    pub(super) fn of(request: &S3Request) -> S3Result<Self> {
        let operation = Self::chosen_by(request)?;
        let (parameters, headers) = operation.honours();
        for name in request.own_parameters().filter(|name| *name != "x-id" && !is_in(parameters, name)) {
            // An object in a bucket without versions has the version `null`.
            if (name, request.parameter(name)) != ("versionId", Some("null")) {
                return Err(S3Error::unsupported(format!("the parameter '{name:.64}' for {operation:?}")));
            }
        }
        let mut others = HeaderMap::new();
        for (name, value) in &request.headers {
            let text = name.as_str();
            if text.starts_with("x-amz-") {
                let is_default =
                    DEFAULTS.iter().any(|it| it.0 == text && it.1.as_bytes().eq_ignore_ascii_case(value.as_bytes()));
                if !is_default && !headers.iter().chain(&[HARMLESS]).any(|names| is_in(names, text)) {
                    return Err(S3Error::unsupported(format!("the header {name} with this value for {operation:?}")));
                }
                if !text.starts_with("x-amz-meta-") && request.headers.get_all(name).iter().any(|it| it != value) {
                    return Err(S3Error::argument(format!("the header {name} has two values")));
                }
            } else if !operation.only_reads() && !is_in("content-md5 content-encoding trailer", text) {
                others.append(name, value.clone());
            }
        }
        let unsupported =
            |other: OtherMeaning| S3Error::new(StatusCode::NOT_IMPLEMENTED, "NotImplemented", other.cause);
        meaning::check_headers(&request.method, &others).map_err(unsupported)?;
        if !operation.takes_conditions() {
            meaning::check_unconditional(&others).map_err(unsupported)?;
        }
        Ok(operation)
    }

    fn chosen_by(request: &S3Request) -> S3Result<Self> {
        use Operation::*;
        let has = |name: &str| request.query.contains_key(name);
        let copies = request.headers.contains_key("x-amz-copy-source");
        Ok(match (request.place(), &request.method) {
            (("", ""), &Method::GET) => ListBuckets,
            ((_, ""), &Method::GET) if has("location") => GetBucketLocation,
            ((_, ""), &Method::GET) if has("versioning") => GetBucketVersioning,
            ((_, ""), &Method::GET) if has("uploads") => ListMultipartUploads,
            ((_, ""), &Method::GET) if request.parameter("list-type") == Some("2") => ListObjectsV2,
            ((_, ""), &Method::GET) => ListObjects,
            ((_, ""), &Method::HEAD) => HeadBucket,
            ((_, ""), &Method::PUT) => CreateBucket,
            ((_, ""), &Method::DELETE) => DeleteBucket,
            ((_, ""), &Method::POST) if has("delete") => DeleteObjects,
            (_, &Method::GET) if has("uploadId") => ListParts,
            (_, &Method::GET) if has("tagging") => GetObjectTagging,
            (_, &Method::GET | &Method::HEAD) => GetObject,
            (_, &Method::PUT) if has("uploadId") && copies => UploadPartCopy,
            (_, &Method::PUT) if has("uploadId") => UploadPart,
            (_, &Method::PUT) if copies => CopyObject,
            (_, &Method::PUT) => PutObject,
            (_, &Method::DELETE) if has("uploadId") => AbortMultipartUpload,
            (_, &Method::DELETE) => DeleteObject,
            (_, &Method::POST) if has("uploads") => CreateMultipartUpload,
            (_, &Method::POST) if has("uploadId") => CompleteMultipartUpload,
            (_, method) => return Err(S3Error::unsupported(format!("this kind of {:.16}", method.as_str()))),
        })
    }

    /// Returns the parameters that the operation supports, and the lists of the `x-amz-` headers that it supports.
    fn honours(self) -> (&'static str, &'static [&'static str]) {
        use Operation::*;
        match self {
            ListBuckets => ("prefix max-buckets continuation-token", &[]),
            CreateBucket => ("", &[BODY, CHECKSUMS]),
            HeadBucket | DeleteBucket | DeleteObject => ("", &[]),
            GetBucketLocation => ("location", &[]),
            GetBucketVersioning => ("versioning", &[]),
            ListObjects => ("prefix delimiter max-keys encoding-type marker", &[]),
            ListObjectsV2 => (
                "prefix delimiter max-keys encoding-type list-type start-after continuation-token fetch-owner metadata",
                &[],
            ),
            DeleteObjects => ("delete", &[BODY, CHECKSUMS]),
            ListMultipartUploads => {
                ("uploads prefix delimiter max-uploads encoding-type key-marker upload-id-marker", &[])
            }
            GetObject => (
                "response-cache-control response-content-disposition response-content-encoding \
                 response-content-language response-content-type response-expires",
                &[],
            ),
            GetObjectTagging => ("tagging", &[]),
            PutObject => ("", &[BODY, CHECKSUMS, NEW_OBJECT]),
            CopyObject => ("", &[COPY, NEW_OBJECT, DIRECTIVES]),
            CreateMultipartUpload => ("uploads", &[NEW_OBJECT, "x-amz-checksum-type"]),
            UploadPart => ("uploadId partNumber", &[BODY, CHECKSUMS, "x-amz-checksum-algorithm"]),
            UploadPartCopy => ("uploadId partNumber", &[COPY, "x-amz-copy-source-range"]),
            ListParts => ("uploadId max-parts part-number-marker", &[]),
            CompleteMultipartUpload => ("uploadId", &[CHECKSUMS, "x-amz-checksum-type x-amz-mp-object-size"]),
            AbortMultipartUpload => ("uploadId", &[]),
        }
    }

    fn only_reads(self) -> bool {
        use Operation::*;
        let lists = matches!(self, ListBuckets | ListObjects | ListObjectsV2 | ListMultipartUploads | ListParts);
        lists || matches!(self, HeadBucket | GetBucketLocation | GetBucketVersioning | GetObject | GetObjectTagging)
    }

    fn takes_conditions(self) -> bool {
        use Operation::*;
        matches!(self, PutObject | CopyObject | DeleteObject | CompleteMultipartUpload)
    }
}

#[cfg(test)]
mod tests {
    use super::super::request::tests::request;
    use super::*;

    fn status(line: &str, headers: &[(&str, &str)]) -> u16 {
        Operation::of(&request(line, headers).unwrap()).map_or_else(|error| error.status.as_u16(), |_| 200)
    }

    #[test]
    fn a_subresource_never_becomes_a_plain_read_write_or_deletion() {
        let names = "acl policy lifecycle cors website retention legal-hold object-lock encryption notification \
                     replication versions versionId=7 partNumber=1 attributes restore renameObject append";
        for name in names.split(' ') {
            for line in
                ["GET /abc", "PUT /abc", "DELETE /abc", "GET /abc/k", "PUT /abc/k", "DELETE /abc/k", "POST /abc/k"]
            {
                assert_eq!(status(&format!("{line}?{name}"), &[]), 501, "{line}?{name}");
            }
        }
        for line in ["PUT /abc/k?tagging", "DELETE /abc/k?tagging", "PUT /abc?versioning", "POST /abc", "PATCH /abc/k"]
        {
            assert_eq!(status(line, &[]), 501, "{line}");
        }
        assert_eq!(status("DELETE /abc/k?versionId=null&x-id=DeleteObject", &[]), 200);
    }

    #[test]
    fn a_header_that_asks_for_more_is_refused() {
        for header in [
            ("x-amz-acl", "public-read"),
            ("x-amz-server-side-encryption", "AES256"),
            ("x-amz-storage-class", "GLACIER"),
            ("x-amz-tagging", "a=b"),
            ("x-amz-write-offset-bytes", "5"),
            ("x-amz-object-lock-mode", "COMPLIANCE"),
            ("x-amz-checksum-xxhash3", "AA=="),
            ("x-amz-expected-bucket-owner", "1"),
            ("content-range", "bytes 5-9/10"),
            ("if-unmodified-since", "Fri, 24 May 2013 00:00:00 GMT"),
        ] {
            assert_eq!(status("PUT /abc/k", &[header]), 501, "{header:?}");
        }
        assert_eq!(status("PUT /abc/k", &[("x-amz-acl", "private"), ("if-match", "x"), ("x-amz-meta-a", "b")]), 200);
        assert_eq!(status("DELETE /abc", &[("if-match", "x")]), 501);
    }
}
