//! The compact encoding. The bytes equal those of postcard. This module has its own writer, because postcard would
//! write a `Vec<u8>` byte by byte.

use super::walk::{Group, Leaf, Name, Walker};
use crate::base::codec::{put_head, why_undecodable};
use serde::de::DeserializeOwned;

pub(super) struct CompactWriter {
    out: Vec<u8>,
    lacks_length: bool,
}

impl CompactWriter {
    #[inline]
    pub(super) fn new() -> Self {
        CompactWriter { out: Vec::with_capacity(128), lacks_length: false }
    }

    #[inline]
    pub(super) fn finish(self) -> Result<Vec<u8>, String> {
        if self.lacks_length {
            return Err("the compact encoding cannot carry `flatten`, or a list of unknown length".into());
        }
        Ok(self.out)
    }
}

impl Walker for CompactWriter {
    type Open = ();

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn leaf(&mut self, leaf: Leaf<'_>) {
        let out = &mut self.out;
        match leaf {
            Leaf::Bool(value) => out.push(value.into()),
            Leaf::Unsigned(number, 8) => out.push(number as u8),
            Leaf::Signed(number, 8) => out.push(number as u8),
            Leaf::Unsigned(number, 128) => put_head(out, &number),
            Leaf::Signed(number, 128) => put_head(out, &number),
            Leaf::Unsigned(number, _) => put_head(out, &(number as u64)),
            Leaf::Signed(number, _) => put_head(out, &(number as i64)),
            Leaf::F32(number) => out.extend_from_slice(&number.to_le_bytes()),
            Leaf::F64(number) => out.extend_from_slice(&number.to_le_bytes()),
            Leaf::Char(letter) => put_head(out, &letter),
            Leaf::Text(text) | Leaf::Label(text) => put_head(out, text),
            Leaf::Bytes(bytes) | Leaf::ByteList(bytes) => {
                put_head(out, &bytes.len());
                out.extend_from_slice(bytes);
            }
            Leaf::None => out.push(0),
            Leaf::Unit(_) => {}
            Leaf::Variant(variant) => put_head(out, &variant.index),
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn open(&mut self, group: Group, _: Name) {
        match group {
            Group::Some => self.out.push(1),
            Group::Variant(variant) => put_head(&mut self.out, &variant.index),
            Group::List(Some(length), _) | Group::Map(Some(length)) => put_head(&mut self.out, &length),
            Group::List(None, _) | Group::Map(None) => self.lacks_length = true,
            Group::Newtype(_) | Group::Tuple(..) | Group::Struct(..) => {}
        }
    }
}

/// Decodes a value. More bytes may follow: they are the fields that a newer sender has appended.
#[inline]
pub(crate) fn from_compact<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    postcard::from_bytes(bytes).map_err(why_undecodable)
}
