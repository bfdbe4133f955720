//! Names the part of a value that JSON cannot hold, after a typed document has failed its trial.

use super::hash::{ContentHasher, Sum};
use super::walk::{Group, Leaf, Name, Part, Walker, walk};
use serde::Serialize;
use std::ops::Range;

/// Checks that the JSON of `value` holds all of it. The error names the field and the fix.
pub(crate) fn check_json<T: Serialize + ?Sized>(value: &T) -> Result<(), String> {
    walk(value, JsonCheck::default())?.fault.map_or(Ok(()), Err)
}

#[derive(Default)]
struct JsonCheck {
    /// The names in all open objects, as ranges of `letters`, each with the hash of its entry. The last one is that of
    /// the present field.
    names: Vec<(Range<usize>, u64)>,
    hasher: ContentHasher,
    letters: String,
    is_in_key: bool,
    is_in_some: bool,
    fault: Option<String>,
}

impl JsonCheck {
    fn add_name(&mut self, name: &str) {
        self.names.push((self.letters.len()..self.letters.len() + name.len(), 0));
        self.letters.push_str(name);
    }

    fn refuse(&mut self, name: Option<(Range<usize>, u64)>, why: &str) {
        let name = self.letters[name.unwrap_or_default().0].escape_debug().take(80);
        self.fault.get_or_insert_with(|| format!("its field '{}' {why}", name.collect::<String>()));
    }
}

impl Walker for JsonCheck {
    const IS_HUMAN_READABLE: bool = true;
    /// In an object, also the lengths of `names` and `letters` before it.
    type Open = (Option<Sum>, Option<(usize, usize)>);

    fn leaf(&mut self, leaf: Leaf<'_>) {
        const NOT_FINITE: &str = "is infinite or NaN, which JSON lacks: store a text or `None` instead";
        const NULL: &str =
            "is `Some(None)`, `Some(())` or `Some(Value::Null)`, and would be read as `None`: use an enum";
        let is_in_some = std::mem::take(&mut self.is_in_some);
        self.hasher.leaf(leaf);
        match leaf {
            Leaf::F32(number) if !number.is_finite() => self.refuse(self.names.last().cloned(), NOT_FINITE),
            Leaf::F64(number) if !number.is_finite() => self.refuse(self.names.last().cloned(), NOT_FINITE),
            Leaf::None | Leaf::Unit(_) if is_in_some => self.refuse(self.names.last().cloned(), NULL),
            _ if !self.is_in_key => {}
            Leaf::Text(name) | Leaf::Label(name) => self.add_name(name),
            Leaf::Variant(variant) => self.add_name(variant.name),
            Leaf::Unsigned(key, _) => self.add_name(&key.to_string()),
            Leaf::Signed(key, _) => self.add_name(&key.to_string()),
            Leaf::Bool(key) => self.add_name(&key.to_string()),
            Leaf::Char(key) => self.add_name(&key.to_string()),
            _ => {}
        }
    }

    fn open(&mut self, group: Group, owner: Name) -> Self::Open {
        self.is_in_some = matches!(group, Group::Some) || self.is_in_some && matches!(group, Group::Newtype(_));
        let is_object = matches!(group, Group::Map(_) | Group::Struct(..));
        (self.hasher.open(group, owner), is_object.then_some((self.names.len(), self.letters.len())))
    }

    fn before(&mut self, (sum, _): &mut Self::Open, part: Part) {
        self.hasher.before(sum, part);
        self.is_in_key = matches!(part, Part::Key);
        if let Part::Field(name) = part {
            self.add_name(name);
        }
    }

    fn after(&mut self, (sum, _): &mut Self::Open, part: Part) {
        if let (Part::Field(_) | Part::Value, Some((_, hash))) = (part, self.names.last_mut()) {
            *hash = self.hasher.entry();
        }
        self.hasher.after(sum, part);
    }

    fn close(&mut self, (sum, open): Self::Open) {
        self.hasher.close(sum);
        let Some((names_before, letters_before)) = open else { return };
        let (own, letters) = (&mut self.names[names_before..], self.letters.as_str());
        let text = |(name, _): &(Range<usize>, u64)| &letters[name.clone()];
        own.sort_unstable_by_key(text);
        if let Some(pair) = own.windows(2).find(|pair| text(&pair[0]) == text(&pair[1]) && pair[0].1 != pair[1].1) {
            let name = pair[0].clone();
            self.refuse(Some(name), "occurs twice, so one value would be lost: rename one, or remove `flatten`");
        }
        self.names.truncate(names_before);
        self.letters.truncate(letters_before);
    }
}
