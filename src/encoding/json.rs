//! Finds what JSON would change silently. A typed document need not have `Deserialize`, so it can have no trial.

use super::walk::{Group, Leaf, Name, Part, Walker, walk};
use serde::Serialize;
use std::ops::Range;

/// Checks that the JSON of `value` holds all of it. The error names the field and the fix.
pub(crate) fn check_json<T: Serialize + ?Sized>(value: &T) -> Result<(), String> {
    walk(value, JsonCheck::default())?.fault.map_or(Ok(()), Err)
}

#[derive(Default)]
struct JsonCheck {
    /// The names in all open objects, as ranges of `letters`. The last one is that of the present field.
    names: Vec<Range<usize>>,
    letters: String,
    is_in_key: bool,
    is_in_some: bool,
    fault: Option<String>,
}

impl JsonCheck {
    fn add_name(&mut self, name: &str) {
        self.names.push(self.letters.len()..self.letters.len() + name.len());
        self.letters.push_str(name);
    }

    fn refuse(&mut self, name: Option<Range<usize>>, why: &str) {
        let name = self.letters[name.unwrap_or_default()].escape_debug().take(80);
        self.fault.get_or_insert_with(|| format!("its field '{}' {why}", name.collect::<String>()));
    }
}

impl Walker for JsonCheck {
    const IS_HUMAN_READABLE: bool = true;
    /// The lengths of `names` and `letters` before the group.
    type Open = Option<(usize, usize)>;

    fn leaf(&mut self, leaf: Leaf<'_>) {
        const NOT_FINITE: &str = "is infinite or NaN, which JSON lacks: store a text or `None` instead";
        const NULL: &str =
            "is `Some(None)`, `Some(())` or `Some(Value::Null)`, and would be read as `None`: use an enum";
        let is_in_some = std::mem::take(&mut self.is_in_some);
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

    fn open(&mut self, group: Group, _: Name) -> Self::Open {
        self.is_in_some = matches!(group, Group::Some) || self.is_in_some && matches!(group, Group::Newtype(_));
        matches!(group, Group::Map(_) | Group::Struct(..)).then_some((self.names.len(), self.letters.len()))
    }

    fn before(&mut self, _: &mut Self::Open, part: Part) {
        self.is_in_key = matches!(part, Part::Key);
        if let Part::Field(name) = part {
            self.add_name(name);
        }
    }

    fn close(&mut self, open: Self::Open) {
        let Some((names_before, letters_before)) = open else { return };
        let (own, letters) = (&mut self.names[names_before..], self.letters.as_str());
        own.sort_unstable_by_key(|name| &letters[name.clone()]);
        if let Some(pair) = own.windows(2).find(|pair| letters[pair[0].clone()] == letters[pair[1].clone()]) {
            let name = pair[0].clone();
            self.refuse(Some(name), "occurs twice, so one value would be lost: rename one, or remove `flatten`");
        }
        self.names.truncate(names_before);
        self.letters.truncate(letters_before);
    }
}
