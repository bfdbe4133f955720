//! A hash of a serde value that ignores the order of hash maps and hash sets, so that replicas can compare states.
//!
//! Digests are stored in the log and compared between versions: the results must never change.

use crate::base::encoding::{Layout, join};
use serde::Deserialize;
use serde::ser::{self, Serialize};
use std::collections::BTreeSet;
use std::fmt::Error;

/// The hashes by which replicas compare one state.
#[derive(serde::Serialize, Deserialize, Clone, Debug)]
pub(super) struct Digest {
    /// Hash of the names of all fields that occur in the value.
    shape: u64,
    /// Hash of the content. Fields that are none, zero or empty do not count.
    pub(super) content: u64,
    /// The types of the fields. It is appended to the entry of a report, and compared from level 3 on.
    #[serde(skip)]
    pub(super) layout: Layout,
}

impl Digest {
    pub(super) fn of(value: &impl Serialize) -> Result<Self, String> {
        let mut names = BTreeSet::new();
        let content = value.serialize(Hasher(&mut names)).map_err(|_| "its `Serialize` fails".to_string())?;
        Ok(Digest { shape: names.into_iter().fold(0, join), content, layout: Layout::default() })
    }

    /// Gives each version a shape of its own, because a migration may change the content and keep the fields.
    pub(super) fn in_version(self, version: u16) -> Self {
        if version == 0 { self } else { Digest { shape: join(self.shape, version.into()), ..self } }
    }

    pub(super) fn is_same(&self, other: &Digest) -> bool {
        (self.shape, self.content) == (other.shape, other.content)
    }

    /// Returns whether programs with equal types have reached different states.
    pub(super) fn contradicts(&self, other: &Digest) -> bool {
        self.content != other.content && self.layout.agrees_with(&other.layout).unwrap_or(self.shape == other.shape)
    }
}

/// Returns the hash of a value's content.
pub(crate) fn content_hash(value: &impl Serialize) -> Result<u64, String> {
    Ok(Digest::of(value)?.content)
}

fn of_bytes(bytes: &[u8]) -> u64 {
    bytes.chunks(8).fold(bytes.len() as u64, |hash, chunk| {
        join(hash, chunk.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)))
    })
}

/// Collects the hashes of field names.
struct Hasher<'a>(&'a mut BTreeSet<u64>);

/// A value with several parts.
struct Parts<'a> {
    names: &'a mut BTreeSet<u64>,
    hash: u64,
    key: u64,
}

impl<'a> Hasher<'a> {
    fn parts(self, variant: &str) -> Result<Parts<'a>, Error> {
        Ok(Parts { names: self.0, hash: of_bytes(variant.as_bytes()), key: 0 })
    }
}

macro_rules! numbers {
    ($($method:ident: $type:ty),*) => {$(
        fn $method(self, value: $type) -> Result<u64, Error> {
            Ok(value as u64)
        }
    )*};
}

/// Implements methods whose result depends on no content.
macro_rules! openers {
    ($($method:ident($($name:tt: $type:ty),*) => $variant:expr;)*) => {$(
        fn $method(self, $($name: $type),*) -> Result<Parts<'a>, Error> {
            self.parts($variant)
        }
    )*};
}

impl<'a> ser::Serializer for Hasher<'a> {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Parts<'a>;
    type SerializeTuple = Parts<'a>;
    type SerializeTupleStruct = Parts<'a>;
    type SerializeTupleVariant = Parts<'a>;
    type SerializeMap = Parts<'a>;
    type SerializeStruct = Parts<'a>;
    type SerializeStructVariant = Parts<'a>;

    numbers!(serialize_bool: bool, serialize_char: char, serialize_u8: u8, serialize_u16: u16, serialize_u32: u32);
    numbers!(serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64);
    openers! {
        serialize_seq(_: Option<usize>) => "";
        serialize_map(_: Option<usize>) => "";
        serialize_tuple(_: usize) => "";
        serialize_tuple_struct(_: &'static str, _: usize) => "";
        serialize_struct(_: &'static str, _: usize) => "";
        serialize_tuple_variant(_: &'static str, _: u32, variant: &'static str, _: usize) => variant;
        serialize_struct_variant(_: &'static str, _: u32, variant: &'static str, _: usize) => variant;
    }

    fn serialize_u64(self, value: u64) -> Result<u64, Error> {
        Ok(value)
    }

    fn serialize_u128(self, value: u128) -> Result<u64, Error> {
        Ok(u64::try_from(value).unwrap_or_else(|_| of_bytes(&value.to_le_bytes())))
    }

    fn serialize_i128(self, value: i128) -> Result<u64, Error> {
        Ok(i64::try_from(value).map_or_else(|_| of_bytes(&value.to_le_bytes()), |small| small as u64))
    }

    fn serialize_f32(self, value: f32) -> Result<u64, Error> {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> Result<u64, Error> {
        // Processors differ in the bits of NaN.
        Ok(if value.is_nan() { u64::MAX } else { value.to_bits() })
    }

    fn serialize_str(self, value: &str) -> Result<u64, Error> {
        Ok(of_bytes(value.as_bytes()))
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<u64, Error> {
        Ok(of_bytes(value))
    }

    fn serialize_none(self) -> Result<u64, Error> {
        Ok(0)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<u64, Error> {
        Ok(join(1, value.serialize(self)?))
    }

    fn serialize_unit(self) -> Result<u64, Error> {
        Ok(0)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<u64, Error> {
        Ok(0)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<u64, Error> {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<u64, Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<u64, Error> {
        Ok(join(of_bytes(variant.as_bytes()), value.serialize(self)?))
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<u64, Error> {
        // Serde passes a set as a sequence. Only the name of the type tells that its order means nothing.
        let collection = std::any::type_name::<I>().split('<').next().unwrap_or_default();
        let is_unordered = collection.ends_with("Set") || collection.ends_with("BinaryHeap");
        items.into_iter().try_fold(0, |hash: u64, item| {
            let item = item.serialize(Hasher(self.0))?;
            Ok(if is_unordered { hash.wrapping_add(join(0, item)) } else { join(hash, item) })
        })
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! in_order {
    ($($trait:ident::$method:ident),*) => {$(
        impl ser::$trait for Parts<'_> {
            type Ok = u64;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                self.hash = join(self.hash, value.serialize(Hasher(self.names))?);
                Ok(())
            }

            fn end(self) -> Result<u64, Error> {
                Ok(self.hash)
            }
        }
    )*};
}

in_order!(SerializeSeq::serialize_element, SerializeTuple::serialize_element);
in_order!(SerializeTupleStruct::serialize_field, SerializeTupleVariant::serialize_field);

macro_rules! by_name {
    ($($trait:ident),*) => {$(
        impl ser::$trait for Parts<'_> {
            type Ok = u64;
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
                let (name, value) = (of_bytes(name.as_bytes()), value.serialize(Hasher(self.names))?);
                self.names.insert(name);
                if value != 0 {
                    self.hash = self.hash.wrapping_add(join(name, value));
                }
                Ok(())
            }

            fn end(self) -> Result<u64, Error> {
                Ok(self.hash)
            }
        }
    )*};
}

by_name!(SerializeStruct, SerializeStructVariant);

impl ser::SerializeMap for Parts<'_> {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.key = join(0, key.serialize(Hasher(self.names))?);
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.hash = self.hash.wrapping_add(join(self.key, value.serialize(Hasher(self.names))?));
        Ok(())
    }

    fn end(self) -> Result<u64, Error> {
        Ok(self.hash)
    }
}
