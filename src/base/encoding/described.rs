//! The self-describing encoding (CBOR). The bytes equal those of ciborium. This module has its own writer, because
//! ciborium's encoder cannot write [marks](super::marks).

use super::cbor::{BYTES, END, FALSE, LIST, MAP, NEGATIVE, NO_LENGTH, NULL, POSITIVE, TAG, TEXT, put_head};
use super::walk::{Group, Leaf, Name, Part, Variant, Walker, walk};
use serde::{Serialize, de::DeserializeOwned};
use std::cell::Cell;

/// Longest text or byte string that a type can borrow while it is decoded. Owned strings have no limit.
const BORROWED_BYTES_MAX: usize = 16 << 20;
const KEPT_BYTES_MAX: usize = 128 << 10;

thread_local! {
    /// The decoder's buffer. It is reused, because the page faults of a fresh one cost more than decoding a long text.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Encodes a value without any check.
pub(crate) fn to_described<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, String> {
    Ok(walk(value, DescribedWriter::new())?.finish())
}

/// Decodes exactly one value.
pub(crate) fn from_described<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, String> {
    use ciborium::de::Error;
    let decoded = with_scratch(bytes.len(), |scratch| ciborium::de::from_reader_with_buffer(&mut bytes, scratch));
    match decoded {
        Ok(value) if bytes.is_empty() => Ok(value),
        Ok(_) => Err(format!("{} bytes follow the value", bytes.len())),
        Err(Error::Semantic(_, why)) => Err(why),
        Err(Error::Io(_)) => Err("the bytes end inside the value".into()),
        Err(Error::Syntax(at)) => Err(format!("byte {at} is not valid CBOR")),
        Err(Error::RecursionLimitExceeded) => Err("the value has more than 256 levels".into()),
    }
}

/// Lends the decoder a buffer for a value of `length` bytes. A type fails if a text that it borrows does not fit.
#[inline]
pub(super) fn with_scratch<R>(length: usize, decode: impl FnOnce(&mut [u8]) -> R) -> R {
    let (mut small, mut large) = ([0; 256], Vec::new());
    let scratch = if length <= small.len() {
        &mut small[..]
    } else {
        large = SCRATCH.try_with(Cell::take).unwrap_or_default();
        large.resize(length.min(BORROWED_BYTES_MAX), 0);
        &mut large[..]
    };
    let decoded = decode(scratch);
    if (1..=KEPT_BYTES_MAX).contains(&large.capacity()) {
        let _ = SCRATCH.try_with(|kept| kept.set(large)); // fails only while the thread ends
    }
    decoded
}

pub(super) struct DescribedWriter {
    out: Vec<u8>,
    /// The major type of the next unsigned number.
    unsigned: u8,
}

impl DescribedWriter {
    #[inline]
    pub(super) fn new() -> Self {
        DescribedWriter { out: Vec::with_capacity(128), unsigned: POSITIVE }
    }

    #[inline]
    pub(super) fn out(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    pub(super) fn finish(self) -> Vec<u8> {
        self.out
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn put_string(&mut self, major: u8, bytes: &[u8]) {
        put_head(&mut self.out, major, bytes.len() as u64);
        self.out.extend_from_slice(bytes);
    }

    fn put_number(&mut self, number: impl Serialize) {
        // Writing a number into memory cannot fail.
        let _ = ciborium::into_writer(&number, &mut self.out);
    }
}

impl Walker for DescribedWriter {
    /// Whether the group needs an end.
    type Open = bool;

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn leaf(&mut self, leaf: Leaf<'_>) {
        match leaf {
            Leaf::Bool(value) => self.out.push(FALSE + u8::from(value)),
            Leaf::Unsigned(number, 128) => self.put_number(number),
            Leaf::Signed(number, 128) => self.put_number(number),
            Leaf::Unsigned(number, _) => {
                put_head(&mut self.out, std::mem::replace(&mut self.unsigned, POSITIVE), number as u64)
            }
            Leaf::Signed(number @ 0.., _) => put_head(&mut self.out, POSITIVE, number as u64),
            Leaf::Signed(number, _) => put_head(&mut self.out, NEGATIVE, !number as u64),
            Leaf::F32(number) => self.put_number(number),
            Leaf::F64(number) => self.put_number(number),
            Leaf::Char(letter) => self.put_string(TEXT, letter.encode_utf8(&mut [0; 4]).as_bytes()),
            Leaf::Text(text) | Leaf::Label(text) => self.put_string(TEXT, text.as_bytes()),
            Leaf::Bytes(bytes) => self.put_string(BYTES, bytes),
            Leaf::ByteList(bytes) => {
                put_head(&mut self.out, LIST, bytes.len() as u64);
                bytes.iter().for_each(|byte| put_head(&mut self.out, POSITIVE, (*byte).into()));
            }
            Leaf::None | Leaf::Unit(_) => self.out.push(NULL),
            Leaf::Variant(variant) => self.put_string(TEXT, variant.name.as_bytes()),
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn open(&mut self, group: Group, _: Name) -> bool {
        match group {
            Group::Some | Group::Newtype(_) => {}
            // The types of `ciborium::tag` pass a tag as an enum with these names.
            Group::Variant(Variant { of: "@@TAG@@", .. }) => {}
            Group::Tuple("@@TAGGED@@", _) => self.unsigned = TAG,
            Group::Variant(variant) => {
                put_head(&mut self.out, MAP, 1);
                self.put_string(TEXT, variant.name.as_bytes());
            }
            Group::List(Some(length), _) | Group::Tuple(_, length) => put_head(&mut self.out, LIST, length as u64),
            Group::Map(Some(length)) | Group::Struct(_, length) => put_head(&mut self.out, MAP, length as u64),
            Group::List(None, _) => self.out.push(LIST | NO_LENGTH),
            Group::Map(None) => self.out.push(MAP | NO_LENGTH),
        }
        matches!(group, Group::List(None, _) | Group::Map(None))
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn before(&mut self, _: &mut bool, part: Part) {
        if let Part::Field(name) = part {
            self.put_string(TEXT, name.as_bytes());
        }
    }

    #[inline]
    fn close(&mut self, needs_end: bool) {
        if needs_end {
            self.out.push(END);
        }
    }
}
