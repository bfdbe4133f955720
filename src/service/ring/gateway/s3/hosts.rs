//! Decides whether the host name of a request holds its bucket.
//!
//! `photos.example.com/backups/a` can be the key `backups/a` in `photos`, or the key `a` in `backups`. Only the front's own
//! names tell which, so a name that the front does not know is refused.

use super::error::{S3Error, S3Result};
use std::net::Ipv4Addr;
use std::str::FromStr;

/// All names below `localhost` reach this machine without any set-up.
const ALWAYS_KNOWN: [&str; 2] = ["localhost", "s3.localhost"];

/// A name under which clients reach the front.
#[derive(Clone, Debug)]
pub struct HostName(String);

fn plain(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

impl FromStr for HostName {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let (name, is_plain) = (plain(name), |it: char| it.is_ascii_alphanumeric() || "-_".contains(it));
        let is_valid = name.split('.').all(|label| !label.is_empty() && label.chars().all(is_plain));
        is_valid
            .then_some(HostName(name))
            .ok_or("expected a name such as s3.example.com, without a scheme, a port or `*`")
    }
}

/// Returns the bucket in the value of a header `Host`, or `None` if the bucket stands in the path.
pub(super) fn bucket_in(host: &str, own: &[HostName]) -> S3Result<Option<String>> {
    let name = plain(host.split(':').next().unwrap_or_default());
    // Neither an address nor a name of one label has room for a bucket.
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
mod tests {
    use super::*;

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
