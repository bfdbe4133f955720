//! Walks through a serde value. Encoders, hashes and checks are [`Walker`]s, so they all see the same value.
//!
//! Optimised builds inline each step of [`walk`] into the user's `Serialize`, where the kind of each part and the hashes of its
//! names are constants. Debug builds do not, because their stack frames would grow.
//!
//! A program therefore compiles a type's `Serialize` once for each walker. To keep builds short, the checks that seldom run use
//! [`walk_any`] instead: all its walkers share one copy, and the code around them is compiled only in this crate.

use serde::de::value::Error;
use serde::ser::{self, Serialize, Serializer};
use std::any::type_name;

pub(super) type Name = &'static str;

/// A value without parts.
#[derive(Copy, Clone)]
pub(super) enum Leaf<'a> {
    Bool(bool),
    /// A number, and the bits of its type.
    Unsigned(u128, u32),
    Signed(i128, u32),
    F32(f32),
    F64(f64),
    Char(char),
    Text(&'a str),
    /// A text that belongs to the type: the `tag` of an enum, or the name of a field in a type with `flatten`.
    Label(&'a str),
    Bytes(&'a [u8]),
    /// A `Vec<u8>` in one piece. The encodings write it as a list of numbers.
    ByteList(&'a [u8]),
    None,
    Unit(Name),
    Variant(Variant),
}

#[derive(Copy, Clone)]
pub(super) struct Variant {
    pub(super) of: Name,
    pub(super) index: u32,
    pub(super) name: Name,
}

/// A value that contains others. The first three variants wrap one value; the others have [`Part`]s, and carry their number.
#[derive(Copy, Clone)]
pub(super) enum Group {
    Some,
    Newtype(Name),
    Variant(Variant),
    List(Option<usize>, Order),
    Tuple(Name, usize),
    Map(Option<usize>),
    Struct(Name, usize),
}

/// What the order of a list means. Serde passes a set as a list, so only the names of the types tell.
#[derive(Copy, Clone, PartialEq)]
pub(super) enum Order {
    Fixed,
    Arbitrary,
    /// The list comes from other serde code, which may have collected it from a hash map.
    Unknown,
}

#[derive(Copy, Clone)]
pub(super) enum Part {
    Item,
    Field(Name),
    Key,
    Value,
}

/// Gets the pieces of a value in the order of their encoding.
pub(super) trait Walker {
    const IS_HUMAN_READABLE: bool = false;
    /// What the walker remembers while it is inside a group.
    type Open;

    fn leaf(&mut self, leaf: Leaf<'_>);
    /// `owner` is the Rust type of the group.
    fn open(&mut self, group: Group, owner: Name) -> Self::Open;
    fn before(&mut self, _: &mut Self::Open, _: Part) {}
    fn after(&mut self, _: &mut Self::Open, _: Part) {}
    fn close(&mut self, _: Self::Open) {}
    /// `skip_serializing_if` has left out a field.
    fn skipped(&mut self, _: &mut Self::Open, _: Name) {}
}

/// Shows all parts of `value` to `walker`. The error is that of the value's `Serialize`.
#[cfg_attr(not(debug_assertions), inline(always))]
pub(super) fn walk<T: Serialize + ?Sized, W: Walker>(value: &T, mut walker: W) -> Result<W, String> {
    enter(value, &mut walker).map_err(|error| error.to_string())?;
    Ok(walker)
}

#[cfg_attr(not(debug_assertions), inline(always))]
fn enter<T: Serialize + ?Sized, W: Walker>(value: &T, walker: &mut W) -> Result<(), Error> {
    value.serialize(Walk { walker, owner: type_name::<T>() })
}

/// Two walkers in one pass. They see the same value even if another thread changes an atomic in it.
impl<A: Walker, B: Walker> Walker for (A, B) {
    type Open = (A::Open, B::Open);

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn leaf(&mut self, leaf: Leaf<'_>) {
        self.0.leaf(leaf);
        self.1.leaf(leaf);
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn open(&mut self, group: Group, owner: Name) -> Self::Open {
        (self.0.open(group, owner), self.1.open(group, owner))
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn before(&mut self, open: &mut Self::Open, part: Part) {
        self.0.before(&mut open.0, part);
        self.1.before(&mut open.1, part);
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn after(&mut self, open: &mut Self::Open, part: Part) {
        self.0.after(&mut open.0, part);
        self.1.after(&mut open.1, part);
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn close(&mut self, open: Self::Open) {
        self.0.close(open.0);
        self.1.close(open.1);
    }

    fn skipped(&mut self, open: &mut Self::Open, name: Name) {
        self.0.skipped(&mut open.0, name);
        self.1.skipped(&mut open.1, name);
    }
}

/// Takes the number out of a `u8` whose type is known only by its name.
struct Byte(u8);

impl Walker for Byte {
    type Open = ();

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn leaf(&mut self, leaf: Leaf<'_>) {
        if let Leaf::Unsigned(number, _) = leaf {
            self.0 = number as u8;
        }
    }

    fn open(&mut self, _: Group, _: Name) {}
}

impl Order {
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn of(collection: Name, owner: Name) -> Order {
        let owner = owner.strip_prefix('&').unwrap_or(owner);
        if owner.starts_with("alloc::vec::Vec<") || owner.starts_with("alloc::collections::vec_deque::") {
            return Order::Fixed;
        }
        // Check the common types first: the optimiser evaluates these comparisons at compile time, but not `search`.
        if collection.starts_with("&alloc::vec::Vec<") || collection.starts_with("&[") {
            Order::Unknown
        } else if collection.starts_with("&std::collections::hash::")
            || collection.starts_with("&alloc::collections::btree::set::BTreeSet<")
        {
            Order::Arbitrary
        } else {
            Order::search(collection)
        }
    }

    fn search(collection: Name) -> Order {
        // An adapter such as `map` has the order of its source. `chain` has two sources.
        let is_adapter = |path: &str| path.starts_with("core::iter::adapters::") && !path.ends_with("Chain");
        let path = collection.split(['<', '[']).find(|path| !is_adapter(path)).unwrap_or_default();
        let is_hashed = path.contains("::hash::") || path.contains("hashbrown::");
        if is_hashed || path.ends_with("Set") || path.ends_with("BinaryHeap") {
            Order::Arbitrary
        } else {
            Order::Unknown
        }
    }
}

struct Walk<'w, W> {
    walker: &'w mut W,
    owner: Name,
}

/// A group while its parts arrive.
struct Parts<'w, W: Walker> {
    walker: &'w mut W,
    variant: Option<W::Open>,
    open: W::Open,
}

impl<'w, W: Walker> Walk<'w, W> {
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn wrap<T: Serialize + ?Sized>(self, group: Group, value: &T) -> Result<(), Error> {
        let open = self.walker.open(group, self.owner);
        enter(value, self.walker)?;
        self.walker.close(open);
        Ok(())
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn parts(self, variant: Option<Variant>, group: Group) -> Parts<'w, W> {
        let variant = variant.map(|variant| self.walker.open(Group::Variant(variant), self.owner));
        Parts { variant, open: self.walker.open(group, self.owner), walker: self.walker }
    }
}

impl<W: Walker> Parts<'_, W> {
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn part<T: Serialize + ?Sized>(&mut self, part: Part, value: &T) -> Result<(), Error> {
        self.walker.before(&mut self.open, part);
        enter(value, self.walker)?;
        self.walker.after(&mut self.open, part);
        Ok(())
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn finish(self) -> Result<(), Error> {
        self.walker.close(self.open);
        if let Some(variant) = self.variant {
            self.walker.close(variant);
        }
        Ok(())
    }
}

macro_rules! leaves {
    ($($method:ident($($name:ident: $type:ty),*) => $leaf:expr;)*) => {$(
        #[cfg_attr(not(debug_assertions), inline(always))]
        fn $method(self, $($name: $type),*) -> Result<(), Error> {
            self.walker.leaf($leaf);
            Ok(())
        }
    )*};
}

macro_rules! groups {
    ($($method:ident($($name:ident: $type:ty),*) => $variant:expr, $group:expr;)*) => {$(
        #[cfg_attr(not(debug_assertions), inline(always))]
        fn $method(self, $($name: $type),*) -> Result<Parts<'w, W>, Error> {
            Ok(self.parts($variant, $group))
        }
    )*};
}

impl<'w, W: Walker> Serializer for Walk<'w, W> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Parts<'w, W>;
    type SerializeTuple = Parts<'w, W>;
    type SerializeTupleStruct = Parts<'w, W>;
    type SerializeTupleVariant = Parts<'w, W>;
    type SerializeMap = Parts<'w, W>;
    type SerializeStruct = Parts<'w, W>;
    type SerializeStructVariant = Parts<'w, W>;

    leaves! {
        serialize_bool(value: bool) => Leaf::Bool(value);
        serialize_u8(value: u8) => Leaf::Unsigned(value.into(), 8);
        serialize_u16(value: u16) => Leaf::Unsigned(value.into(), 16);
        serialize_u32(value: u32) => Leaf::Unsigned(value.into(), 32);
        serialize_u64(value: u64) => Leaf::Unsigned(value.into(), 64);
        serialize_u128(value: u128) => Leaf::Unsigned(value, 128);
        serialize_i8(value: i8) => Leaf::Signed(value.into(), 8);
        serialize_i16(value: i16) => Leaf::Signed(value.into(), 16);
        serialize_i32(value: i32) => Leaf::Signed(value.into(), 32);
        serialize_i64(value: i64) => Leaf::Signed(value.into(), 64);
        serialize_i128(value: i128) => Leaf::Signed(value, 128);
        serialize_f32(value: f32) => Leaf::F32(value);
        serialize_f64(value: f64) => Leaf::F64(value);
        serialize_char(value: char) => Leaf::Char(value);
        serialize_bytes(value: &[u8]) => Leaf::Bytes(value);
        serialize_none() => Leaf::None;
        serialize_unit() => Leaf::Unit("");
        serialize_unit_struct(name: Name) => Leaf::Unit(name);
        serialize_unit_variant(of: Name, index: u32, name: Name) => Leaf::Variant(Variant { of, index, name });
    }

    groups! {
        serialize_seq(length: Option<usize>) => None, Group::List(length, Order::Unknown);
        serialize_map(length: Option<usize>) => None, Group::Map(length);
        serialize_tuple(length: usize) => None, Group::Tuple("", length);
        serialize_tuple_struct(name: Name, length: usize) => None, Group::Tuple(name, length);
        serialize_struct(name: Name, length: usize) => None, Group::Struct(name, length);
        serialize_tuple_variant(of: Name, index: u32, name: Name, length: usize) =>
            Some(Variant { of, index, name }), Group::Tuple(name, length);
        serialize_struct_variant(of: Name, index: u32, name: Name, length: usize) =>
            Some(Variant { of, index, name }), Group::Struct(name, length);
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_str(self, text: &str) -> Result<(), Error> {
        // No field can have the type `str`, so such a text is a literal of the derived code.
        self.walker.leaf(if self.owner == "str" { Leaf::Label(text) } else { Leaf::Text(text) });
        Ok(())
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        self.wrap(Group::Some, value)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Result<(), Error> {
        self.wrap(Group::Newtype(name), value)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_newtype_variant<T>(self, of: Name, index: u32, name: Name, value: &T) -> Result<(), Error>
    where
        T: Serialize + ?Sized,
    {
        self.wrap(Group::Variant(Variant { of, index, name }), value)
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<(), Error> {
        let (order, mut items) = (Order::of(type_name::<I>(), self.owner), items.into_iter());
        let length = Some(items.size_hint().0).filter(|least| Some(*least) == items.size_hint().1);
        if type_name::<I::Item>() == "&u8" && order != Order::Arbitrary && length.is_some() {
            // The optimiser turns this loop into a single memory copy.
            let bytes: Vec<u8> = items.map(|item| walk(&item, Byte(0)).map_or(0, |byte| byte.0)).collect();
            self.walker.leaf(Leaf::ByteList(&bytes));
            return Ok(());
        }
        let mut parts = self.parts(None, Group::List(length, order));
        items.try_for_each(|item| parts.part(Part::Item, &item))?;
        parts.finish()
    }

    fn is_human_readable(&self) -> bool {
        W::IS_HUMAN_READABLE
    }
}

/// Implements serde's traits for values with parts.
macro_rules! parts {
    ($($trait:ident: $($method:ident($($name:ident)?) => $part:expr),+ $(=> $skip:ident)?;)*) => {$(
        impl<W: Walker> ser::$trait for Parts<'_, W> {
            type Ok = ();
            type Error = Error;

            $(#[cfg_attr(not(debug_assertions), inline(always))]
            fn $method<T: Serialize + ?Sized>(&mut self, $($name: Name,)? value: &T) -> Result<(), Error> {
                self.part($part, value)
            })+

            $(fn $skip(&mut self, name: Name) -> Result<(), Error> {
                self.walker.skipped(&mut self.open, name);
                Ok(())
            })?

            #[cfg_attr(not(debug_assertions), inline(always))]
            fn end(self) -> Result<(), Error> {
                self.finish()
            }
        }
    )*};
}

parts! {
    SerializeSeq: serialize_element() => Part::Item;
    SerializeTuple: serialize_element() => Part::Item;
    SerializeTupleStruct: serialize_field() => Part::Item;
    SerializeTupleVariant: serialize_field() => Part::Item;
    SerializeMap: serialize_key() => Part::Key, serialize_value() => Part::Value;
    SerializeStruct: serialize_field(name) => Part::Field(name) => skip_field;
    SerializeStructVariant: serialize_field(name) => Part::Field(name) => skip_field;
}

/// A user's value with its type erased.
pub(super) trait AnyValue {
    fn accept(&self, walker: &mut dyn AnyWalker) -> Result<(), String>;
}

impl<T: Serialize> AnyValue for T {
    fn accept(&self, walker: &mut dyn AnyWalker) -> Result<(), String> {
        walk(self, walker).map(drop)
    }
}

/// Gives a new copy of a value, or `None` if its type rejects the bytes.
pub(super) type Decode<'a> = &'a dyn Fn() -> Option<Box<dyn AnyValue + 'a>>;

/// As [`walk`], with one dynamic call for each piece.
pub(super) fn walk_any<W: Walker>(value: &dyn AnyValue, walker: W) -> Result<W, String> {
    const { assert!(!W::IS_HUMAN_READABLE, "the value sees only the shared walker") };
    let mut stacked = Stacked { walker, open: Vec::new() };
    value.accept(&mut stacked)?;
    Ok(stacked.walker)
}

/// A [`Walker`] that names its open groups by their depth.
pub(super) trait AnyWalker {
    fn leaf(&mut self, leaf: Leaf<'_>);
    fn open(&mut self, group: Group, owner: Name) -> usize;
    fn step(&mut self, depth: usize, step: Step);
}

/// What happens in an open group.
pub(super) enum Step {
    Before(Part),
    After(Part),
    Skipped(Name),
    Close,
}

struct Stacked<W: Walker> {
    walker: W,
    open: Vec<W::Open>,
}

impl<W: Walker> AnyWalker for Stacked<W> {
    fn leaf(&mut self, leaf: Leaf<'_>) {
        self.walker.leaf(leaf);
    }

    fn open(&mut self, group: Group, owner: Name) -> usize {
        self.open.push(self.walker.open(group, owner));
        self.open.len() - 1
    }

    fn step(&mut self, depth: usize, step: Step) {
        // A `Serialize` may go on after the failure of a part, which leaves that part's groups open.
        self.open.truncate(depth + 1);
        match step {
            Step::Before(part) => self.walker.before(&mut self.open[depth], part),
            Step::After(part) => self.walker.after(&mut self.open[depth], part),
            Step::Skipped(name) => self.walker.skipped(&mut self.open[depth], name),
            Step::Close => self.walker.close(self.open.remove(depth)),
        }
    }
}

impl Walker for &mut dyn AnyWalker {
    type Open = usize;

    fn leaf(&mut self, leaf: Leaf<'_>) {
        AnyWalker::leaf(*self, leaf);
    }

    fn open(&mut self, group: Group, owner: Name) -> usize {
        AnyWalker::open(*self, group, owner)
    }

    fn before(&mut self, depth: &mut usize, part: Part) {
        self.step(*depth, Step::Before(part));
    }

    fn after(&mut self, depth: &mut usize, part: Part) {
        self.step(*depth, Step::After(part));
    }

    fn close(&mut self, depth: usize) {
        self.step(depth, Step::Close);
    }

    fn skipped(&mut self, depth: &mut usize, name: Name) {
        self.step(*depth, Step::Skipped(name));
    }
}
