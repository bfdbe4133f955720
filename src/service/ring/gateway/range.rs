//! Parses the `Range` header (RFC 9110, section 14).

/// The part of a file that a `Range` header selects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ByteRange {
    /// The whole file: the header is missing or ignored (other units, several ranges, invalid syntax).
    Whole,
    /// Offset and length.
    Part(u64, u64),
    /// The range is outside the file.
    Beyond,
}

impl ByteRange {
    /// Returns offset and length in a file of this size, unless the range is outside.
    pub(super) fn within(self, size: u64) -> Option<(u64, u64)> {
        match self {
            ByteRange::Whole => Some((0, size)),
            ByteRange::Part(offset, length) => Some((offset, length)),
            ByteRange::Beyond => None,
        }
    }
}

pub(super) fn wanted(header: Option<&str>, size: u64) -> ByteRange {
    let Some((unit, range)) = header.and_then(|header| header.split_once('=')) else { return ByteRange::Whole };
    let Some((first, last)) = range.trim().split_once('-') else { return ByteRange::Whole };
    let number = |text: &str| {
        let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        // A number that overflows is beyond the end of any file.
        digits.then(|| text.parse::<u64>().unwrap_or(u64::MAX))
    };
    let (first, last) = (first.trim(), last.trim());
    match (unit.trim().eq_ignore_ascii_case("bytes"), first, number(first), last, number(last)) {
        (true, "", _, _, Some(0)) => ByteRange::Beyond,
        (true, "", _, _, Some(_)) if size == 0 => ByteRange::Beyond,
        (true, "", _, _, Some(length)) => ByteRange::Part(size - length.min(size), length.min(size)),
        (true, _, Some(first), "", _) if first < size => ByteRange::Part(first, size - first),
        (true, _, Some(first), _, Some(last)) if first > last => ByteRange::Whole,
        (true, _, Some(first), _, Some(last)) if first < size => ByteRange::Part(first, last.min(size - 1) - first + 1),
        (true, _, Some(_), "", _) | (true, _, Some(_), _, Some(_)) => ByteRange::Beyond,
        _ => ByteRange::Whole,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_the_rfc_says() {
        let rows = [
            (None, ByteRange::Whole),
            (Some("bytes=0-0"), ByteRange::Part(0, 1)),
            (Some("bytes=0-9"), ByteRange::Part(0, 10)),
            (Some("bytes=9-"), ByteRange::Part(9, 1)),
            (Some("Bytes = 3 - 4"), ByteRange::Part(3, 2)),
            (Some("bytes=5-99999999999999999999999"), ByteRange::Part(5, 5)),
            (Some("bytes=-3"), ByteRange::Part(7, 3)),
            (Some("bytes=-30"), ByteRange::Part(0, 10)),
            (Some("bytes=-0"), ByteRange::Beyond),
            (Some("bytes=10-"), ByteRange::Beyond),
            (Some("bytes=10-12"), ByteRange::Beyond),
            (Some("bytes=99999999999999999999999-"), ByteRange::Beyond),
            (Some("bytes=4-3"), ByteRange::Whole),
            (Some("bytes=0-1,3-4"), ByteRange::Whole),
            (Some("bytes=-"), ByteRange::Whole),
            (Some("bytes=a-b"), ByteRange::Whole),
            (Some("bytes=+1-2"), ByteRange::Whole),
            (Some("lines=0-1"), ByteRange::Whole),
            (Some("bytes"), ByteRange::Whole),
            (Some(""), ByteRange::Whole),
        ];
        for (header, expected) in rows {
            assert_eq!(wanted(header, 10), expected, "{header:?}");
        }
        for header in ["bytes=0-", "bytes=0-0", "bytes=-1"] {
            assert_eq!(wanted(Some(header), 0), ByteRange::Beyond, "{header}: nothing is in an empty file");
        }
    }
}
