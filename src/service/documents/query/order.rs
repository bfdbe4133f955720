//! A total order over all JSON values, and a byte encoding with the same order.
//!
//! ```text
//!   null < numbers < strings < objects < arrays < false < true
//! ```
//!
//! This is the order of MongoDB.
//!
//! Numbers are compared by their exact value, regardless of notation. So 1 equals 1.0, and 0 equals -0.0.
//! 64-bit integers keep all their digits when compared with floats: 2^53 + 1 differs from the float 2^53.
//! Strings are compared by their UTF-8 bytes, which is the order of their code points. Arrays are compared element
//! by element, and objects field by field: first the type, then the name, then the value.
//! A prefix sorts before the longer value.
//!
//! **Encoding.** [`encode`] is order-preserving, like FoundationDB's tuple layer, and equal values have equal
//! bytes. No encoding is a prefix of another, so encodings can be concatenated into the key of a compound index.
//! An integer that exceeds 64 bits is a float, as in `serde_json`.

use super::lean::{Lean, LeanNumber, LeanValue};
use serde_json::Value;
use std::cmp::Ordering;

/// Terminates arrays and objects. Sorts before the first byte of any element.
const END: u8 = 0x00;
/// The key of a field whose array has no elements.
pub(super) const NO_ELEMENTS: u8 = 0x08;
pub(super) const NULL: u8 = 0x10;
const NEGATIVE: u8 = 0x30;
const ZERO: u8 = 0x31;
const POSITIVE: u8 = 0x32;
const STRING: u8 = 0x40;
const OBJECT: u8 = 0x50;
const ARRAY: u8 = 0x58;
const FALSE: u8 = 0x60;
const TRUE: u8 = 0x61;
/// Greater than all encodings.
pub(crate) const BEYOND: u8 = 0x70;

/// Makes every exponent of a number positive.
const BIAS: i16 = 1100;

/// The types, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ValueType {
    /// `null`
    Null,
    /// All numbers.
    Number,
    /// All strings.
    String,
    /// All objects.
    Object,
    /// All arrays.
    Array,
    /// `false` and `true`
    Bool,
}

impl ValueType {
    /// Returns the type of a value.
    pub(super) fn of(value: Lean<'_>) -> Self {
        match value {
            Lean::Null => Self::Null,
            Lean::Bool(_) => Self::Bool,
            Lean::Number(_) => Self::Number,
            Lean::String(_) => Self::String,
            Lean::Array(_) => Self::Array,
            Lean::Object(_) => Self::Object,
        }
    }

    /// Returns the half-open range of first bytes that encodings of this type have.
    pub(super) fn bytes(self) -> (u8, u8) {
        match self {
            Self::Null => (NULL, NULL + 1),
            Self::Bool => (FALSE, TRUE + 1),
            Self::Number => (NEGATIVE, POSITIVE + 1),
            Self::String => (STRING, STRING + 1),
            Self::Array => (ARRAY, ARRAY + 1),
            Self::Object => (OBJECT, OBJECT + 1),
        }
    }
}

/// A number as a sign, the exponent of its leading bit, and a normalized mantissa. Represents every number
/// exactly.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Exact {
    sign: i8,
    exponent: i16,
    bits: u64,
}

impl Exact {
    const ZERO: Self = Self { sign: 0, exponent: 0, bits: 0 };

    /// `bits` times two to the `shift`.
    fn new(negative: bool, bits: u64, shift: i16) -> Self {
        if bits == 0 {
            return Self::ZERO;
        }
        let zeros = bits.leading_zeros();
        // At most 63 zeros.
        let exponent = 63 - zeros as i16 + shift;
        Self { sign: if negative { -1 } else { 1 }, exponent, bits: bits << zeros }
    }

    fn of(number: LeanNumber) -> Self {
        let bits = match number {
            LeanNumber::Unsigned(value) => return Self::new(false, value, 0),
            LeanNumber::Negative(value) => return Self::new(value < 0, value.unsigned_abs(), 0),
            LeanNumber::Float(value) => value.to_bits(),
        };
        let (negative, fraction) = (bits >> 63 == 1, bits & ((1 << 52) - 1));
        // Eleven bits.
        match (bits >> 52 & 0x7ff) as i16 {
            0 => Self::new(negative, fraction, -1074),
            exponent => Self::new(negative, fraction | 1 << 52, exponent - 1075),
        }
    }

    fn compare(self, other: Self) -> Ordering {
        let size = (self.exponent, self.bits).cmp(&(other.exponent, other.bits));
        self.sign.cmp(&other.sign).then(if self.sign < 0 { size.reverse() } else { size })
    }

    fn encode(self, out: &mut Vec<u8>) {
        if self.sign == 0 {
            return out.push(ZERO);
        }
        out.push(if self.sign < 0 { NEGATIVE } else { POSITIVE });
        let start = out.len();
        out.extend((self.exponent + BIAS).to_be_bytes());
        out.extend(self.bits.to_be_bytes());
        if self.sign < 0 {
            out[start..].iter_mut().for_each(|byte| *byte = !*byte);
        }
    }
}

/// Compares two values. See [the module](self) for the order.
pub(super) fn compare(a: Lean<'_>, b: Lean<'_>) -> Ordering {
    match (a, b) {
        (Lean::Bool(a), Lean::Bool(b)) => a.cmp(&b),
        (Lean::Number(LeanNumber::Unsigned(a)), Lean::Number(LeanNumber::Unsigned(b))) => a.cmp(&b),
        (Lean::Number(a), Lean::Number(b)) => Exact::of(a).compare(Exact::of(b)),
        (Lean::String(a), Lean::String(b)) => a.as_bytes().cmp(b.as_bytes()),
        (Lean::Array(a), Lean::Array(b)) => {
            let differs = a.iter().zip(b.iter()).map(|(a, b)| compare(a, b)).find(|order| order.is_ne());
            differs.unwrap_or_else(|| a.len().cmp(&b.len()))
        }
        (Lean::Object(a), Lean::Object(b)) => {
            let mut orders = a.iter().zip(b.iter()).map(|((name, a), (other, b))| {
                (ValueType::of(a), name).cmp(&(ValueType::of(b), other)).then_with(|| compare(a, b))
            });
            orders.find(|order| order.is_ne()).unwrap_or_else(|| a.iter().len().cmp(&b.iter().len()))
        }
        _ => ValueType::of(a).cmp(&ValueType::of(b)),
    }
}

/// Returns the length of the encoding at the start of `key`, or the length of `key` if the encoding is incomplete.
pub(crate) fn encoded_len(key: &[u8]) -> usize {
    let text_end = |mut at: usize| {
        while at < key.len() && !key[at..].starts_with(&[0, 0]) {
            at += 1;
        }
        at + 2
    };
    // One item for each open array or object. A cursor may contain any bytes, so recursion could overflow the stack.
    let (mut at, mut open) = (0, Vec::new());
    loop {
        if open.last() == Some(&OBJECT) && key.get(at) != Some(&END) {
            at = text_end(at + 2); // the type and the name of a field
        }
        let Some(&first) = key.get(at) else { return key.len() };
        at += 1;
        match first {
            NEGATIVE | POSITIVE => at += size_of::<i16>() + size_of::<u64>(),
            STRING => at = text_end(at),
            ARRAY | OBJECT => open.push(first),
            END => _ = open.pop(),
            _ => {}
        }
        if open.is_empty() {
            return at.min(key.len());
        }
    }
}

/// Returns the bytes that [`encode`] appends.
pub(crate) fn encoded(value: Lean<'_>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(24);
    append(value, &mut bytes);
    bytes
}

/// Appends the encoding of a value. Encodings sort in the order of [`compare`].
pub fn encode(value: &Value, out: &mut Vec<u8>) {
    append(LeanValue::from(value).root(), out);
}

/// Like [`encode`], for a value of the store.
pub(super) fn append(value: Lean<'_>, out: &mut Vec<u8>) {
    match value {
        Lean::Null => out.push(NULL),
        Lean::Bool(false) => out.push(FALSE),
        Lean::Bool(true) => out.push(TRUE),
        Lean::Number(number) => Exact::of(number).encode(out),
        Lean::String(text) => encode_text(text, out),
        Lean::Array(items) => {
            out.push(ARRAY);
            items.iter().for_each(|item| append(item, out));
            out.push(END);
        }
        Lean::Object(fields) => {
            out.push(OBJECT);
            for (name, value) in fields.iter() {
                out.push(ValueType::of(value).bytes().0);
                encode_text(name, out);
                append(value, out);
            }
            out.push(END);
        }
    }
}

/// Appends the bytes of a string.
pub fn encode_text(text: &str, out: &mut Vec<u8>) {
    encode_beginning(text, out);
    out.extend([0x00, 0x00]);
}

/// Appends the common prefix of the encodings of all strings that start with `text`.
pub(super) fn encode_beginning(text: &str, out: &mut Vec<u8>) {
    out.push(STRING);
    for byte in text.bytes() {
        out.push(byte);
        if byte == 0x00 {
            out.push(0xff);
        }
    }
}

/// Returns the smallest key that is greater than every key with the prefix `bytes`. The prefix must contain a byte
/// other than 255.
pub(crate) fn after(mut bytes: Vec<u8>) -> Vec<u8> {
    while bytes.last() == Some(&0xff) {
        bytes.pop();
    }
    if let Some(last) = bytes.last_mut() {
        *last += 1;
    }
    bytes
}
