//! Checks that serialised types keep their bytes. Postcard encodes positions, so an innocent edit changes a format.
//!
//! `pinned!(name: Type, ..)` makes a test. The test builds one example of each variant of each enum in these types,
//! however deeply nested. Each value in an example follows from the name of its field, so swapped fields show, too.
//! All lines with `name` in `tests/golden/bytes` must be among the examples. Appended variants only add examples.

use serde::de::value::{Error, U32Deserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Visitor};
use serde::{Deserializer, Serialize};
use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

macro_rules! pinned {
    ($name:ident: $($type:ty),+) => {
        #[test]
        fn the_bytes_are_pinned() {
            use $crate::base::codec::pinned::{check, examples};
            check(stringify!($name), &[$(examples::<$type>()),+]);
        }
    };
}
pub(crate) use pinned;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/bytes");
/// Fallback texts for types that validate their strings. If a type rejects the generated text, these are tried in turn.
const TEXTS: [&str; 3] = [r#"{"_id":"a"}"#, r#"{"$inc":{"n":1}}"#, r#"["a"]"#];

/// The chosen alternative at each place, if it is not the first.
type Choices = BTreeMap<String, usize>;

fn stored() -> Vec<String> {
    let files = std::fs::read_dir(FOLDER).into_iter().flatten().flatten();
    let texts = files.map(|file| std::fs::read_to_string(file.path()).expect("a text file"));
    texts.flat_map(|text| text.lines().map(String::from).collect::<Vec<_>>()).collect()
}

/// With the variable `PRINT_PINNED`, only prints the examples, for `tests/python/promises/pin_bytes.py`.
pub(crate) fn check(name: &str, types: &[BTreeMap<String, String>]) {
    let mut today = BTreeMap::new();
    for (number, examples) in types.iter().enumerate() {
        today.extend(examples.iter().map(|(place, hex)| (format!("{name} {number}{place}"), hex)));
    }
    if std::env::var_os("PRINT_PINNED").is_some() {
        return today.iter().for_each(|(label, hex)| println!("\npinned {label} {hex}"));
    }
    let stored: Vec<_> = stored().into_iter().filter(|line| line.starts_with(&format!("{name} "))).collect();
    assert!(!stored.is_empty(), "{name} has no stored bytes yet: run tests/python/promises/pin_bytes.py");
    for (label, then) in stored.iter().filter_map(|line| line.rsplit_once(' ')) {
        assert!(
            today.get(label).is_some_and(|now| *now == then),
            "the bytes of `{label}` were {then}, and are now {:?}. Stored data and nodes of a release use the old \
             bytes, so change the type back, never tests/golden/bytes. Append new variants at the end, and put new \
             fields into a new variant. After a mere renaming, keep the old name with #[serde(rename)].",
            today.get(label)
        );
    }
}

/// Returns the bytes of each example, by the place and the name of its variant.
pub(crate) fn examples<T: Serialize + DeserializeOwned>() -> BTreeMap<String, String> {
    let (mut examples, mut seen) = (BTreeMap::new(), BTreeSet::new());
    let mut open = VecDeque::from([(String::new(), Choices::new())]);
    while let Some((label, mut choices)) = open.pop_front() {
        let (value, forks) = loop {
            let mut walk = Walk { choices: &choices, forks: Vec::new(), last_text: None };
            match T::deserialize(Place { walk: &mut walk, path: String::new(), within: Vec::new() }) {
                Ok(value) => break (value, walk.forks),
                Err(error) => {
                    let text = walk.last_text.filter(|path| choices.get(path) != Some(&TEXTS.len()));
                    let text = text.unwrap_or_else(|| panic!("no example of {} {label}: {error}", type_name::<T>()));
                    *choices.entry(text).or_default() += 1;
                }
            }
        };
        let bytes = postcard::to_vec(&value).expect("an example can be encoded");
        assert!(postcard::from_bytes::<T>(&bytes).is_ok(), "{label} cannot be decoded again");
        examples.insert(label, bytes.iter().map(|byte| format!("{byte:02x}")).collect());
        for (path, names) in forks.into_iter().filter(|(path, _)| seen.insert(path.clone())) {
            for (choice, name) in names.iter().enumerate().skip(1) {
                let choices = choices.clone().into_iter().chain([(path.clone(), choice)]).collect();
                open.push_back((format!("{path}/{name}"), choices));
            }
        }
    }
    examples
}

/// The state while one example is built.
struct Walk<'a> {
    choices: &'a Choices,
    /// The places with alternatives, and the names of these.
    forks: Vec<(String, &'static [&'static str])>,
    last_text: Option<String>,
}

/// Makes the value at one place of an example.
struct Place<'a, 'b> {
    walk: &'a mut Walk<'b>,
    path: String,
    /// The enums around this place.
    within: Vec<&'static [&'static str]>,
}

impl<'b> Place<'_, 'b> {
    fn inner(&mut self, step: &str) -> Place<'_, 'b> {
        Place { walk: self.walk, path: format!("{}.{step}", self.path), within: self.within.clone() }
    }

    fn number(&self) -> u32 {
        crc32c::crc32c(self.path.as_bytes())
    }

    fn text(&mut self) -> String {
        self.walk.last_text = Some(self.path.clone());
        self.walk.choices.get(&self.path).map_or(format!("{:02x}", self.number() as u8), |at| TEXTS[at - 1].into())
    }

    fn choose(&mut self, names: &'static [&'static str]) -> usize {
        // An enum that contains itself would have no end of examples.
        if !self.within.contains(&names) {
            self.walk.forks.push((self.path.clone(), names));
        }
        self.walk.choices.get(&self.path).copied().unwrap_or(0)
    }

    fn fields<'de, V: Visitor<'de>>(self, names: impl Iterator<Item: ToString>, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Parts(self, names.map(|name| name.to_string()).collect()))
    }
}

macro_rules! numbers {
    ($($method:ident $visit:ident $type:ty,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            // Above 127, a byte and a wider number have different encodings. Types may refuse larger numbers.
            visitor.$visit((128 + self.number() % 128) as $type)
        }
    )*};
}

impl<'de> Deserializer<'de> for Place<'_, '_> {
    type Error = Error;

    numbers! {
        deserialize_u8 visit_u8 u8, deserialize_u16 visit_u16 u16, deserialize_u32 visit_u32 u32,
        deserialize_u64 visit_u64 u64, deserialize_u128 visit_u128 u128, deserialize_i32 visit_i32 i32,
        deserialize_i64 visit_i64 i64, deserialize_f32 visit_f32 f32, deserialize_f64 visit_f64 f64,
    }

    serde::forward_to_deserialize_any! { i8 i16 i128 char identifier ignored_any }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        panic!("teach {} to make the value at {}", file!(), self.path)
    }

    fn deserialize_bool<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.choose(&["false", "true"]) == 1)
    }

    fn deserialize_str<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(self.text())
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_byte_buf(self.text().into_bytes())
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.fields(0..1, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.fields(0..length, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &str, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.fields(0..length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(Parts(self, ["key".into()].into()))
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, names: &[&str], visitor: V) -> Result<V::Value, Error> {
        self.fields(names.iter(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        mut self,
        _: &str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let choice = self.choose(names);
        self.path += &format!("/{}", names[choice]);
        self.within.push(names);
        visitor.visit_enum(Variant(self, choice))
    }
}

/// The names of the remaining fields, elements or keys.
struct Parts<'a, 'b>(Place<'a, 'b>, VecDeque<String>);

impl<'de> de::SeqAccess<'de> for Parts<'_, '_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.1.pop_front().map(|name| seed.deserialize(self.0.inner(&name))).transpose()
    }
}

impl<'de> de::MapAccess<'de> for Parts<'_, '_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.0.inner("value"))
    }
}

struct Variant<'a, 'b>(Place<'a, 'b>, usize);

impl<'de> de::EnumAccess<'de> for Variant<'_, '_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(U32Deserializer::new(self.1 as u32))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, '_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.0)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.0.fields(0..length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: &[&str], visitor: V) -> Result<V::Value, Error> {
        self.0.fields(names.iter(), visitor)
    }
}

#[test]
fn all_stored_bytes_have_a_test() {
    fn sources(path: &std::path::Path) -> String {
        match std::fs::read_dir(path) {
            Ok(files) => files.flatten().map(|file| sources(&file.path())).collect(),
            Err(_) => std::fs::read_to_string(path).unwrap_or_default(),
        }
    }
    let sources = sources(concat!(env!("CARGO_MANIFEST_DIR"), "/src").as_ref());
    for name in stored().iter().filter_map(|line| line.split(' ').next()).collect::<BTreeSet<_>>() {
        assert!(sources.contains(&format!("pinned!({name}:")), "put `pinned!({name}: ..)` back, beside its types");
    }
}
