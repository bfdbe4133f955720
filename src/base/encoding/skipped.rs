//! Watches the decoder for the values that a type skips.
//!
//! That needs no trial, so it holds for any depth and size. But it sees nothing inside `flatten`, `tag` and `untagged`,
//! because serde reads these parts into a buffer first. The crate `serde_ignored` fails at a map whose keys are structs.

use super::described::with_scratch;
use serde::de::{
    Deserialize, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};
use std::marker::PhantomData;

thread_local! {
    /// The number of bytes that the decoder has read. This is a thread-local, because the decoder hides its reader, and
    /// `Deserialize` takes no context argument.
    static POSITION: Cell<usize> = const { Cell::new(0) };
}

/// The name and the fields of a struct or a variant, as it reads them. A variant has no name.
pub(super) type Owner = (&'static str, &'static [&'static str]);
/// The skipped values by their positions, each with the struct around it.
pub(super) type SkippedValues = BTreeMap<usize, Owner>;

/// Returns the values in `bytes` that `T` skips.
///
/// # Errors
/// `T` rejects the bytes.
pub(super) fn skipped_values<T: DeserializeOwned>(bytes: &[u8]) -> Result<SkippedValues, String> {
    let reader = Counting { length: bytes.len(), rest: bytes };
    let decoded = with_scratch(bytes.len(), |scratch| ciborium::de::from_reader_with_buffer(reader, scratch));
    decoded
        .map(|Skipped::<T>(positions, _)| positions)
        .map_err(|error| format!("a second decoding has failed: {error}"))
}

struct Counting<'a> {
    length: usize,
    rest: &'a [u8],
}

impl Read for Counting<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.rest.read(out)?;
        POSITION.set(self.length - self.rest.len());
        Ok(count)
    }
}

struct Skipped<T>(SkippedValues, PhantomData<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Skipped<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let positions = RefCell::default();
        T::deserialize(Watch(from, Notes { all: &positions, owner: Owner::default() }))?;
        Ok(Skipped(positions.into_inner(), PhantomData))
    }
}

/// Wraps one of serde's deserializers, visitors, seeds or accessors, and wraps each one that it passes on. So it sees
/// the skipped values at every depth.
struct Watch<'p, X>(X, Notes<'p>);

#[derive(Copy, Clone)]
struct Notes<'p> {
    all: &'p RefCell<SkippedValues>,
    owner: Owner,
}

/// Passes each method on, with a watch around its last argument.
macro_rules! with_visitor {
    ($($method:ident($($name:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, Self::Error> {
            self.0.$method($($name,)* Watch(visitor, self.1))
        }
    )*};
}

/// Passes on the methods that take a value without parts.
macro_rules! plain_values {
    ($($method:ident($($name:ident: $type:ty)?))*) => {$(
        fn $method<E: Error>(self, $($name: $type)?) -> Result<Self::Value, E> {
            self.0.$method($($name)?)
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Watch<'_, D> {
    type Error = D::Error;

    with_visitor! {
        deserialize_any() deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf() deserialize_identifier()
        deserialize_option() deserialize_unit() deserialize_seq() deserialize_map() deserialize_tuple(length: usize)
        deserialize_unit_struct(name: &'static str) deserialize_newtype_struct(name: &'static str)
        deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_struct(name, fields, Watch(visitor, Notes { owner: (name, fields), ..self.1 }))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.1.all.borrow_mut().insert(POSITION.get(), self.1.owner);
        self.0.deserialize_ignored_any(visitor)
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Watch<'_, V> {
    type Value = V::Value;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(out)
    }

    plain_values! {
        visit_bool(it: bool) visit_char(it: char) visit_f32(it: f32) visit_f64(it: f64) visit_none() visit_unit()
        visit_i8(it: i8) visit_i16(it: i16) visit_i32(it: i32) visit_i64(it: i64) visit_i128(it: i128)
        visit_u8(it: u8) visit_u16(it: u16) visit_u32(it: u32) visit_u64(it: u64) visit_u128(it: u128)
        visit_str(it: &str) visit_borrowed_str(it: &'de str) visit_string(it: String)
        visit_bytes(it: &[u8]) visit_borrowed_bytes(it: &'de [u8]) visit_byte_buf(it: Vec<u8>)
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<V::Value, D::Error> {
        self.0.visit_some(Watch(from, self.1))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, from: D) -> Result<V::Value, D::Error> {
        self.0.visit_newtype_struct(Watch(from, self.1))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(Watch(list, self.1))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(Watch(map, self.1))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, variant: A) -> Result<V::Value, A::Error> {
        self.0.visit_enum(Watch(variant, self.1))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Watch<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Watch(from, self.1))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Watch<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(Watch(seed, self.1))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Watch<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(Watch(seed, self.1))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(Watch(seed, self.1))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, 'p, A: EnumAccess<'de>> EnumAccess<'de> for Watch<'p, A> {
    type Error = A::Error;
    type Variant = Watch<'p, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        self.0.variant_seed(seed).map(|(name, content)| (name, Watch(content, self.1)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Watch<'_, A> {
    type Error = A::Error;

    with_visitor! { tuple_variant(length: usize) }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        self.0.struct_variant(fields, Watch(visitor, Notes { owner: ("", fields), ..self.1 }))
    }

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(Watch(seed, self.1))
    }
}
