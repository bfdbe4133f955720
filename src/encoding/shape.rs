//! The shape of a value: the way that it takes through its type, without its numbers and texts.
//!
//! Whether an encoding can carry a value depends on the shape. So one trial decides for all values of a shape.

use serde::ser::{self, Serialize, Serializer};
use std::fmt::{Display, Error};

/// A summary of the calls that a value makes on a serializer.
#[derive(Copy, Clone, Default)]
pub(super) struct Shape {
    /// Depends on addresses, so it is valid in this process only.
    hash: u64,
    skips_fields: bool,
    is_null: bool,
    wrapped_nulls: usize,
}

impl Shape {
    /// Returns the shape of `value`. Values of different types have different shapes.
    #[inline]
    pub(super) fn of<T: Serialize>(value: &T) -> Option<Shape> {
        Some(value.serialize(Probe).ok()?.named(std::any::type_name::<T>()))
    }

    pub(super) fn hash(self) -> u64 {
        self.hash
    }

    /// Whether `skip_serializing_if` left out a field.
    pub(super) fn skips_fields(self) -> bool {
        self.skips_fields
    }

    /// Number of values such as `Some(None)`, which CBOR writes as it writes `None`.
    pub(super) fn wrapped_nulls(self) -> usize {
        self.wrapped_nulls
    }

    #[inline]
    fn mark(self, mark: u64) -> Shape {
        let hash = (self.hash.rotate_left(23) ^ mark).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Shape { hash, ..self }
    }

    /// The address stands for the name, because hashing the text would cost more than encoding the value.
    #[inline]
    fn named(self, name: &'static str) -> Shape {
        self.mark(name.as_ptr() as u64).mark(name.len() as u64)
    }

    /// Takes over what was found in a part of the value.
    #[inline]
    fn containing(self, part: Shape) -> Shape {
        let wrapped_nulls = self.wrapped_nulls + part.wrapped_nulls;
        Shape { skips_fields: self.skips_fields | part.skips_fields, wrapped_nulls, ..self }
    }
}

/// A serializer that writes nothing, and returns the shape.
struct Probe;

/// The shape of a value with parts, while the parts arrive.
struct Parts {
    shape: Shape,
    /// The hashes of the previous element or key, and of the previous value of a map.
    previous: [u64; 2],
}

impl Parts {
    #[inline]
    fn of(shape: Shape) -> Result<Parts, Error> {
        Ok(Parts { shape, previous: [0; 2] })
    }

    #[inline]
    fn field<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let part = value.serialize(Probe)?;
        self.shape = self.shape.containing(part).mark(part.hash);
        Ok(())
    }

    /// Equal neighbours count once, so that lists of different lengths have one shape.
    #[inline]
    fn repeated<T: Serialize + ?Sized>(&mut self, column: usize, value: &T) -> Result<(), Error> {
        let part = value.serialize(Probe)?;
        self.shape = self.shape.containing(part);
        if std::mem::replace(&mut self.previous[column], part.hash) != part.hash {
            self.shape = self.shape.mark(part.hash);
        }
        Ok(())
    }
}

#[inline]
fn leaf(mark: u64) -> Shape {
    Shape::default().mark(mark)
}

macro_rules! leaves {
    ($($method:ident($type:ty) = $mark:literal)*) => {$(
        #[inline]
        fn $method(self, _: $type) -> Result<Shape, Error> {
            Ok(leaf($mark))
        }
    )*};
}

type Name = &'static str;

impl Serializer for Probe {
    type Ok = Shape;
    type Error = Error;
    type SerializeSeq = Parts;
    type SerializeTuple = Parts;
    type SerializeTupleStruct = Parts;
    type SerializeTupleVariant = Parts;
    type SerializeMap = Parts;
    type SerializeStruct = Parts;
    type SerializeStructVariant = Parts;

    leaves! {
        serialize_bool(bool) = 1 serialize_char(char) = 2 serialize_str(&str) = 3 serialize_bytes(&[u8]) = 4
        serialize_i8(i8) = 5 serialize_i16(i16) = 6 serialize_i32(i32) = 7 serialize_i64(i64) = 8
        serialize_u8(u8) = 9 serialize_u16(u16) = 10 serialize_u32(u32) = 11 serialize_u64(u64) = 12
        serialize_i128(i128) = 13 serialize_u128(u128) = 14 serialize_f32(f32) = 15 serialize_f64(f64) = 16
    }

    fn is_human_readable(&self) -> bool {
        false // as both encodings
    }

    fn collect_str<T: Display + ?Sized>(self, _: &T) -> Result<Shape, Error> {
        self.serialize_str("")
    }

    #[inline]
    fn serialize_none(self) -> Result<Shape, Error> {
        Ok(Shape { is_null: true, ..leaf(17) })
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Shape, Error> {
        let inner = value.serialize(Probe)?;
        Ok(Shape { wrapped_nulls: inner.wrapped_nulls + usize::from(inner.is_null), ..inner.mark(18) })
    }

    #[inline]
    fn serialize_unit(self) -> Result<Shape, Error> {
        Ok(Shape { is_null: true, ..leaf(19) })
    }

    #[inline]
    fn serialize_unit_struct(self, name: Name) -> Result<Shape, Error> {
        Ok(self.serialize_unit()?.named(name))
    }

    #[inline]
    fn serialize_unit_variant(self, _: Name, _: u32, variant: Name) -> Result<Shape, Error> {
        Ok(leaf(20).named(variant))
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Result<Shape, Error> {
        Ok(value.serialize(Probe)?.named(name))
    }

    #[inline]
    fn serialize_newtype_variant<T>(self, _: Name, _: u32, variant: Name, value: &T) -> Result<Shape, Error>
    where
        T: Serialize + ?Sized,
    {
        Ok(Shape { is_null: false, ..value.serialize(Probe)?.mark(21).named(variant) })
    }

    #[inline]
    fn serialize_seq(self, _: Option<usize>) -> Result<Parts, Error> {
        Parts::of(leaf(22))
    }

    #[inline]
    fn serialize_tuple(self, _: usize) -> Result<Parts, Error> {
        Parts::of(leaf(23))
    }

    #[inline]
    fn serialize_tuple_struct(self, name: Name, _: usize) -> Result<Parts, Error> {
        Parts::of(leaf(24).named(name))
    }

    #[inline]
    fn serialize_tuple_variant(self, _: Name, _: u32, variant: Name, _: usize) -> Result<Parts, Error> {
        Parts::of(leaf(25).named(variant))
    }

    #[inline]
    fn serialize_map(self, _: Option<usize>) -> Result<Parts, Error> {
        Parts::of(leaf(26))
    }

    #[inline]
    fn serialize_struct(self, name: Name, _: usize) -> Result<Parts, Error> {
        Parts::of(leaf(27).named(name))
    }

    #[inline]
    fn serialize_struct_variant(self, _: Name, _: u32, variant: Name, _: usize) -> Result<Parts, Error> {
        Parts::of(leaf(28).named(variant))
    }
}

/// Implements one of serde's traits for values with parts.
macro_rules! parts {
    ($($trait:ident),* => $methods:tt) => {$(parts!(@one $trait $methods);)*};
    (@one $trait:ident { $($methods:tt)* }) => {
        impl ser::$trait for Parts {
            type Ok = Shape;
            type Error = Error;

            $($methods)*

            #[inline]
            fn end(self) -> Result<Shape, Error> {
                Ok(self.shape)
            }
        }
    };
}

parts!(SerializeSeq => {
    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.repeated(0, value)
    }
});

parts!(SerializeMap => {
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.repeated(0, key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.repeated(1, value)
    }
});

parts!(SerializeTuple => {
    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.field(value)
    }
});

parts!(SerializeTupleStruct, SerializeTupleVariant => {
    #[inline]
    fn serialize_field<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.field(value)
    }
});

parts!(SerializeStruct, SerializeStructVariant => {
    #[inline]
    fn serialize_field<T: Serialize + ?Sized>(&mut self, _: Name, value: &T) -> Result<(), Error> {
        self.field(value)
    }

    fn skip_field(&mut self, _: Name) -> Result<(), Error> {
        self.shape = Shape { skips_fields: true, ..self.shape.mark(29) };
        Ok(())
    }
});
