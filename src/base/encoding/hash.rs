//! Compares values by a hash of all that serde shows of them. Users' types need no `PartialEq`, and NaN equals NaN.

use super::walk::{AnyValue, Group, Leaf, Name, Order, Part, Variant, Walker, walk, walk_any};
use serde::Serialize;
use std::collections::BTreeMap;

/// An arbitrary odd number with well-mixed bits.
const FACTOR: u64 = 0xec1f_d2a9_4e87_b35b;

/// What counts as a difference. The order of maps and sets never does.
#[derive(Copy, Clone, PartialEq, Default)]
pub(super) enum Compare {
    /// The content, and also the names of types and the widths of numbers, which tell `untagged` variants apart.
    #[default]
    Types,
    /// The same, but the order of elements is ignored in all lists.
    TypesInAnyOrder,
}

/// The hash of a value, and the features of the value that an encoding may lose.
#[derive(Copy, Clone, Default)]
pub(crate) struct ValueHash {
    compare: Compare,
    hash: u64,
    skips_fields: bool,
    is_in_some: bool,
    wrapped_nulls: usize,
}

/// A group whose parts are added up, so that their order does not count.
pub(super) struct Sum {
    before: u64,
    parts: u64,
}

impl ValueHash {
    /// Hashes `value` for a comparison within this process.
    pub(crate) fn of<T: Serialize + ?Sized>(value: &T) -> Result<Self, String> {
        ValueHash::by(Compare::Types, value)
    }

    pub(super) fn by<T: Serialize + ?Sized>(compare: Compare, value: &T) -> Result<Self, String> {
        Ok(walk(value, Hasher::by(compare))?.0)
    }

    pub(crate) fn get(self) -> u64 {
        self.hash
    }

    /// Whether `skip_serializing_if` has left out a field.
    pub(super) fn skips_fields(self) -> bool {
        self.skips_fields
    }

    /// Number of values such as `Some(None)`, which CBOR writes as it writes `None`.
    pub(crate) fn wrapped_nulls(self) -> usize {
        self.wrapped_nulls
    }
}

/// The walker that makes a [`ValueHash`].
pub(super) type Hasher = HashWalker<false>;
/// Hashes the content only. These hashes are stored, so they must never change.
pub(super) type ContentHasher = HashWalker<true>;

#[derive(Default)]
pub(super) struct HashWalker<const IS_STORED: bool>(ValueHash);

impl Hasher {
    pub(super) fn by(compare: Compare) -> Self {
        HashWalker(ValueHash { compare, ..ValueHash::default() })
    }
}

impl<const IS_STORED: bool> HashWalker<IS_STORED> {
    /// Returns the hash of the present entry of a map or a struct, until [`Walker::after`] adds it up.
    pub(super) fn entry(&self) -> u64 {
        self.0.hash
    }

    /// Leaves the present entry of a map or a struct out of the hash. Call this in place of [`Walker::after`].
    #[cfg(feature = "replicated_log")]
    pub(super) fn drop_entry(&mut self) {
        self.0.hash = 0;
    }

    pub(super) fn finish(self) -> ValueHash {
        self.0
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn add(&mut self, kind: u8, word: u64) {
        self.0.hash = match IS_STORED {
            true => join(join(self.0.hash, kind.into()), word),
            false => fold(self.0.hash ^ join(1, kind.into()) ^ word, FACTOR),
        };
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn add_bytes(&mut self, kind: u8, bytes: &[u8]) {
        self.add(kind, if IS_STORED { of_bytes(bytes) } else { of_bytes_quickly(bytes) });
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn add_type(&mut self, word: u64) {
        if !IS_STORED {
            self.0.hash = self.0.hash.wrapping_add(join(0, word));
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn add_number(&mut self, kind: u8, size: u128, of_type: u32) {
        self.add_type(of_type.into());
        self.add(kind, size as u64);
        if size >> 64 != 0 {
            self.add(b'^', (size >> 64) as u64);
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn add_float(&mut self, number: f64, bits: u32) {
        // Processors differ in the bits of NaN.
        self.add_number(b'.', if number.is_nan() { u64::MAX } else { number.to_bits() }.into(), bits);
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn add_variant(&mut self, kind: u8, variant: Variant) {
        self.add_type(of_text(variant.of) ^ u64::from(variant.index));
        self.add(kind, of_text(variant.name));
    }
}

impl<const IS_STORED: bool> Walker for HashWalker<IS_STORED> {
    type Open = Option<Sum>;

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn leaf(&mut self, leaf: Leaf<'_>) {
        let is_in_some = std::mem::take(&mut self.0.is_in_some);
        self.0.wrapped_nulls += usize::from(is_in_some && matches!(leaf, Leaf::None | Leaf::Unit(_)));
        match leaf {
            Leaf::Bool(value) => self.add(b'?', value.into()),
            Leaf::Unsigned(number, bits) => self.add_number(b'+', number, bits),
            Leaf::Signed(number, bits) => {
                self.add_number(if number < 0 { b'-' } else { b'+' }, number.unsigned_abs(), bits - 1)
            }
            Leaf::F32(number) => self.add_float(number.into(), 32),
            Leaf::F64(number) => self.add_float(number, 64),
            Leaf::Char(letter) => self.add(b'c', letter.into()),
            Leaf::Text(text) | Leaf::Label(text) => self.add_bytes(b't', text.as_bytes()),
            Leaf::Bytes(bytes) => self.add_bytes(b'b', bytes),
            Leaf::ByteList(bytes) if self.0.compare == Compare::TypesInAnyOrder => self.add(b'l', sum_of(bytes)),
            Leaf::ByteList(bytes) => self.add_bytes(b'l', bytes),
            Leaf::None => self.add(b'n', 0),
            Leaf::Unit(name) => {
                self.add_type(of_text(name));
                self.add(b'u', 0);
            }
            Leaf::Variant(variant) => self.add_variant(b'v', variant),
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn open(&mut self, group: Group, _: Name) -> Option<Sum> {
        self.0.is_in_some = matches!(group, Group::Some) || self.0.is_in_some && matches!(group, Group::Newtype(_));
        if let Group::Newtype(name) | Group::Tuple(name, _) | Group::Struct(name, _) = group {
            self.add_type(of_text(name));
        }
        match group {
            Group::Some => self.add(b'S', 0),
            Group::Newtype(_) => self.add(b'N', 0),
            Group::Variant(variant) => self.add_variant(b'V', variant),
            Group::List(_, order) => self.add(b'[', (order == Order::Arbitrary).into()),
            Group::Tuple(..) => self.add(b'(', 0),
            Group::Map(_) | Group::Struct(..) => self.add(b'{', 0),
        }
        let is_sum = match group {
            Group::Map(_) | Group::Struct(..) | Group::List(_, Order::Arbitrary) => true,
            Group::List(_, Order::Unknown) => !IS_STORED,
            Group::List(_, Order::Fixed) => self.0.compare == Compare::TypesInAnyOrder,
            _ => false,
        };
        is_sum.then(|| Sum { before: std::mem::take(&mut self.0.hash), parts: 0 })
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn before(&mut self, _: &mut Option<Sum>, part: Part) {
        if let Part::Field(name) = part {
            self.add(b't', of_text(name));
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn after(&mut self, open: &mut Option<Sum>, part: Part) {
        if let Some(sum) = open
            && !matches!(part, Part::Key)
        {
            // One `fold` is nearly linear, so the differences of two parts could cancel out.
            let part = std::mem::take(&mut self.0.hash);
            sum.parts = sum.parts.wrapping_add(if IS_STORED { part } else { join(0, part) });
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn close(&mut self, open: Option<Sum>) {
        self.0.hash = open.map_or(join(self.0.hash, 0), |sum| join(sum.before, sum.parts));
    }

    fn skipped(&mut self, _: &mut Option<Sum>, _: Name) {
        self.0.skips_fields = true;
    }
}

/// Counts the orders of the `Vec`s in a value. The key has two hashes of a list's elements: one that ignores their
/// order, and one that does not. If a value has many lists with equal elements, every order occurs in every decoding,
/// so only the counts show that the orders change.
pub(super) type Orders = BTreeMap<(u64, u64), usize>;

/// Returns the hash by [`Compare::TypesInAnyOrder`], and the orders that it ignores. With `in_texts`, texts and byte
/// strings count as lists of bytes.
pub(super) fn with_orders(value: &dyn AnyValue, in_texts: bool) -> Option<(u64, Orders)> {
    let hasher = Hasher::by(Compare::TypesInAnyOrder);
    let OrderHasher { hasher, orders, .. } =
        walk_any(value, OrderHasher { hasher, in_texts, ..OrderHasher::default() }).ok()?;
    Some((hasher.0.hash, orders))
}

#[derive(Default)]
struct OrderHasher {
    hasher: Hasher,
    orders: Orders,
    in_texts: bool,
    last_variant: Name,
    /// The number of open groups within a *stand-in*: a temporary value that `Serialize` has built in place of the real
    /// one. Its lists may come from a hash map with a fixed hasher, whose order depends on its history and is the same
    /// in each trial. So the order of these lists is not recorded.
    stand_in_depth: usize,
}

impl Walker for OrderHasher {
    /// In a `Vec`, also the hash of the sequence.
    type Open = (Option<Sum>, Option<u64>);

    fn leaf(&mut self, leaf: Leaf<'_>) {
        let bytes = match leaf {
            Leaf::ByteList(bytes) if self.stand_in_depth == 0 => bytes,
            Leaf::Bytes(bytes) if self.in_texts => bytes,
            Leaf::Text(text) if self.in_texts => text.as_bytes(),
            _ => return self.hasher.leaf(leaf),
        };
        *self.orders.entry((sum_of(bytes), of_bytes(bytes))).or_default() += 1;
        self.hasher.leaf(Leaf::ByteList(bytes));
    }

    fn open(&mut self, group: Group, owner: Name) -> Self::Open {
        if let Group::Variant(variant) = group {
            self.last_variant = variant.name;
        }
        let is_stand_in = match group {
            // The serialised name is not that of the Rust type, as with `#[serde(into)]`.
            Group::Struct(name, _) | Group::Newtype(name) => name != self.last_variant && !owner.contains(name),
            // A decodable value owns its elements, so a list of references was built for serialising.
            Group::List(..) => owner.trim_start_matches('&').contains('&'),
            _ => false,
        };
        self.stand_in_depth += usize::from(is_stand_in || self.stand_in_depth > 0);
        let has_order = matches!(group, Group::List(_, Order::Fixed)) && self.stand_in_depth == 0;
        (self.hasher.open(group, owner), has_order.then_some(0))
    }

    fn before(&mut self, (sum, _): &mut Self::Open, part: Part) {
        self.hasher.before(sum, part);
    }

    fn after(&mut self, (sum, sequence): &mut Self::Open, part: Part) {
        *sequence = sequence.map(|sequence| join(sequence, self.hasher.0.hash));
        self.hasher.after(sum, part);
    }

    fn close(&mut self, (sum, sequence): Self::Open) {
        self.stand_in_depth = self.stand_in_depth.saturating_sub(1);
        if let Some(order) = sum.as_ref().map(|sum| sum.parts).zip(sequence) {
            *self.orders.entry(order).or_default() += 1;
        }
        self.hasher.close(sum);
    }
}

fn sum_of(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |sum, byte| join(0, (*byte).into()).wrapping_add(sum))
}

/// Mixes a word into a hash, with the finaliser of SplitMix64. Results are stored, so they must never change.
#[cfg_attr(not(debug_assertions), inline(always))]
pub(crate) fn join(hash: u64, word: u64) -> u64 {
    let mixed = (hash.rotate_left(23) ^ word).wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg_attr(not(debug_assertions), inline(always))]
pub(super) fn of_text(text: &str) -> u64 {
    of_bytes(text.as_bytes())
}

#[cfg_attr(not(debug_assertions), inline(always))]
pub(super) fn of_bytes(bytes: &[u8]) -> u64 {
    let (words, tail) = bytes.as_chunks::<8>();
    let (rows, words) = words.as_chunks::<4>();
    let start = join(if rows.is_empty() { 0 } else { of_rows(rows) }, bytes.len() as u64);
    let hash = words.iter().fold(start, |hash, word| join(hash, u64::from_le_bytes(*word)));
    join(hash, tail.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)))
}

/// Mixes two words in less time than [`join`].
#[inline]
fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    product as u64 ^ (product >> 64) as u64
}

/// Hashes 16 bytes with each multiplication. The results are not stored.
fn of_bytes_quickly(bytes: &[u8]) -> u64 {
    let add = |hash: u64, pair: [u8; 16]| {
        let pair = u128::from_le_bytes(pair);
        let (a, b) = (pair as u64 ^ FACTOR, (pair >> 64) as u64 ^ hash);
        // A product of zero must not erase the hash.
        fold(a, b).wrapping_add(b)
    };
    let (rows, _) = bytes.as_chunks::<16>().0.as_chunks::<4>();
    let rest = of_bytes(&bytes[size_of_val(rows)..]);
    if rows.is_empty() {
        return rest;
    }
    let columns = rows.iter().fold([join(0, bytes.len() as u64); 4], |[a, b, c, d], row| {
        [add(a, row[0]), add(b, row[1]), add(c, row[2]), add(d, row[3])]
    });
    columns.into_iter().fold(rest, join)
}

/// Hashes four columns, which the processor works on at the same time.
fn of_rows(rows: &[[[u8; 8]; 4]]) -> u64 {
    let add = |hash, word| join(hash, u64::from_le_bytes(word));
    let columns =
        rows.iter().fold([0; 4], |[a, b, c, d], row| [add(a, row[0]), add(b, row[1]), add(c, row[2]), add(d, row[3])]);
    columns.into_iter().fold(0, join)
}
