//! The time and the mode of a local file, as labels in the ring. Names and formats are those of rclone.

use super::transfer::local;
use crate::service::ring::catalog::{Description, Labels};
use crate::service::ring::client::{Client, unchanged};
use crate::service::ring::name::FileName;
use crate::service::ring::text::client_replies::{FileStat, version};
use crate::service::ring::text::json::{JsonRequest, description_in};
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, RingRequest};
use std::fs::{File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Seconds since 1970, with a fraction.
const TIME: &str = "x-amz-meta-mtime";
/// In octal digits.
const MODE: &str = "x-amz-meta-mode";

pub(super) fn labels_of(about: &Metadata) -> Labels {
    let (sign, since) = match about.modified().unwrap_or(UNIX_EPOCH).duration_since(UNIX_EPOCH) {
        Ok(after) => ("", after),
        Err(before) => ("-", before.duration()),
    };
    let time = format!("{sign}{}.{:09}", since.as_secs(), since.subsec_nanos());
    Labels { tag: None, attributes: [(TIME.into(), time), (MODE.into(), format!("{:o}", about.mode()))].into() }
}

fn time_in(labels: &Labels) -> Option<SystemTime> {
    let text = labels.attributes.get(TIME)?;
    let digits = text.trim_start_matches('-');
    let (seconds, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let since = Duration::new(seconds.parse().ok()?, format!("{fraction:0<9.9}").parse().ok()?);
    if text.starts_with('-') { UNIX_EPOCH.checked_sub(since) } else { UNIX_EPOCH.checked_add(since) }
}

/// Returns only the permission bits. With setuid or setgid, a writer to the ring could plant a program that runs as the
/// user who pulls it.
fn mode_in(labels: &Labels) -> Option<u32> {
    let (text, is_file) = (labels.attributes.get(MODE)?, |mode: &u32| mode >> 12 == 0o10);
    let octal = u32::from_str_radix(text, 8).ok().filter(|mode| is_file(mode) || *mode <= 0o7777);
    // s3fs writes the same label in decimal. Only the right base gives the type bits of a regular file.
    octal.or(text.parse().ok().filter(is_file)).map(|mode| mode & 0o777)
}

/// Describes the file in the ring, if it still has the bytes of `stat`.
fn describe(client: &Client, name: &FileName, stat: &FileStat) -> Result<Description, ClientError> {
    let found = description_in(&client.read(RingRequest::Json(JsonRequest::Describe(name.clone())))?)?;
    if found.root == stat.root { Ok(found) } else { Err(ClientError::Changed) }
}

/// Gives the ring's file with these bytes the time and the mode of `own`, and keeps its other labels.
pub(super) fn update(client: &Client, name: &FileName, stat: &FileStat, own: &Labels) -> Result<(), ClientError> {
    unchanged(|| {
        let Description { version: found, mut labels, .. } = describe(client, name, stat)?;
        if (time_in(&labels), mode_in(&labels)) == (time_in(own), mode_in(own)) {
            return Ok(());
        }
        let replaces = labels.digest();
        labels.attributes.extend(own.attributes.clone());
        match client.ask(&RingRequest::Json(JsonRequest::Relabel {
            name: name.clone(),
            version: found,
            replaces,
            labels,
        })) {
            Err(error) if error.code() == Some(ErrorCode::Conflict) => Err(ClientError::Changed),
            reply => version(&reply?.concat()).map(drop),
        }
    })
}

/// Gives a fetched file its time and its mode. A file that was stored without a time gets the time of its push.
pub(super) fn restore(client: &Client, name: &FileName, stat: &FileStat, path: &Path) -> Result<(), ClientError> {
    let labels = describe(client, name, stat)?.labels;
    let time = time_in(&labels).unwrap_or(UNIX_EPOCH + Duration::from_millis(stat.mtime_ms));
    let set = || -> io::Result<()> {
        let file = File::options().read(true).custom_flags(rustix::fs::OFlags::NOFOLLOW.bits() as i32).open(path)?;
        file.set_modified(time)?;
        mode_in(&labels).map_or(Ok(()), |mode| file.set_permissions(Permissions::from_mode(mode)))
    };
    set().map_err(|error| local(path, format!("it has its bytes, but its time and mode cannot be set: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_of_other_programs_are_read_to_the_nanosecond() {
        let time = |text: &str| time_in(&Labels { tag: None, attributes: [(TIME.into(), text.into())].into() });
        assert_eq!(time("12"), Some(UNIX_EPOCH + Duration::from_secs(12)));
        assert_eq!(time("1.5"), Some(UNIX_EPOCH + Duration::from_millis(1500)));
        assert_eq!(time("-1.0000000019"), Some(UNIX_EPOCH - Duration::new(1, 1)));
        assert_eq!(["", "yesterday", "1.x", "18446744073709551615.9"].map(time), [None; 4]);
    }

    #[test]
    fn a_mode_is_read_in_the_base_that_makes_it_a_file() {
        let mode = |text: &str| mode_in(&Labels { tag: None, attributes: [(MODE.into(), text.into())].into() });
        assert_eq!(["104755", "0755", "33261"].map(mode), [Some(0o755); 3]);
        assert_eq!(["40755", "493", "rwx"].map(mode), [None; 3]);
    }
}
