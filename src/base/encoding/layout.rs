//! Tells two values of one type from two values of different types, as far as the values show it.
//!
//! A *place* is the way to a part of the value, and a *form* is the set of field names that the part has. An empty list
//! shows fewer places than a filled one, but the places that both show have the same forms. A changed type has another
//! form in some place. Layouts are stored and compared between versions: the results must never change.

use super::hash::{join, of_text};
use super::walk::{Group, Leaf, Name, Part, Variant, Walker, walk};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A value with more pairs has no layout.
const PAIRS_MAX: usize = 4096;
/// The form of a part without fields.
const PLAIN: u64 = 0;

/// A place and a form in it, each as four bytes of a hash.
type Pair = [[u8; 4]; 2];

/// The sorted pairs of a value. The default is an unknown layout.
#[derive(Serialize, Deserialize, Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Layout(Bytes);

impl Layout {
    /// Values of different versions never agree.
    pub(crate) fn of(value: &impl Serialize, version: u16) -> Result<Self, String> {
        let pairs = BTreeSet::from([[[0; 4], u32::from(version).to_be_bytes()]]);
        let Survey { pairs, .. } = walk(value, Survey { pairs, open: Vec::new(), place: 0 })?;
        Ok(if pairs.len() > PAIRS_MAX {
            Layout::default()
        } else {
            Layout(pairs.into_iter().flatten().flatten().collect())
        })
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Self {
        Layout(Bytes::copy_from_slice(bytes))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns `false` if a place shows a change of the type, and `None` if a layout is unknown.
    pub(crate) fn agrees_with(&self, other: &Layout) -> Option<bool> {
        let theirs = other.pairs();
        let agrees = |mine: &[Pair]| {
            let place = mine[0][0];
            let start = theirs.partition_point(|pair| pair[0] < place);
            let theirs = &theirs[start..][..theirs[start..].partition_point(|pair| pair[0] == place)];
            // An untagged enum has several forms in one place, and a value may show only some.
            mine.iter().all(|pair| theirs.contains(pair)) || theirs.iter().all(|pair| mine.contains(pair))
        };
        (!self.0.is_empty() && !theirs.is_empty()).then(|| self.pairs().chunk_by(|a, b| a[0] == b[0]).all(agrees))
    }

    fn pairs(&self) -> &[Pair] {
        self.0.as_chunks().0.as_chunks().0
    }
}

struct Survey {
    pairs: BTreeSet<Pair>,
    open: Vec<OpenGroup>,
    /// The place of the next piece.
    place: u64,
}

struct OpenGroup {
    group: Group,
    place: u64,
    form: u64,
    /// The step to the last part.
    step: u64,
    /// Whether that part is a field of a struct with `flatten`.
    is_flat_field: bool,
}

/// A place keeps only its last four steps, so that a recursive type has few places.
fn below(place: u64, step: u64) -> u64 {
    place << 16 | join(1, step) & 0xffff
}

impl Survey {
    fn note(&mut self, place: u64, form: u64) {
        if self.pairs.len() <= PAIRS_MAX {
            self.pairs.insert([place, form].map(|number| (join(1, number) as u32).to_be_bytes()));
        }
    }
}

impl Walker for Survey {
    type Open = ();

    fn leaf(&mut self, leaf: Leaf<'_>) {
        match (leaf, self.open.last_mut()) {
            // Each variant of a tagged enum has fields of its own, so its tag is a step.
            (Leaf::Label(tag), Some(OpenGroup { group: Group::Struct(..), place, .. })) => {
                *place = below(*place, of_text(tag));
            }
            (Leaf::Variant(tag), Some(OpenGroup { group: Group::Struct(name, _), place, .. })) if tag.of == *name => {
                *place = below(*place, of_text(tag.name));
            }
            (
                Leaf::Label(tag) | Leaf::Variant(Variant { name: tag, .. }),
                Some(OpenGroup { is_flat_field: true, place, .. }),
            ) => {
                *place = below(*place, of_text(tag));
            }
            // A struct with `flatten` hides the fields that it skips, so its fields are steps, but give it no form.
            (Leaf::Label(field), Some(OpenGroup { group: Group::Map(_), step, is_flat_field, .. })) => {
                (*step, *is_flat_field) = (of_text(field), true);
            }
            (Leaf::None | Leaf::Unit(_), _) => {}
            _ => self.note(self.place, PLAIN),
        }
    }

    fn open(&mut self, group: Group, _: Name) {
        self.open.push(OpenGroup { group, place: self.place, form: PLAIN, step: 0, is_flat_field: false });
        if let Group::Variant(variant) = group {
            self.place = below(self.place, of_text(variant.name));
        }
    }

    fn before(&mut self, _: &mut (), part: Part) {
        let Some(open) = self.open.last_mut() else { return };
        match (part, open.group) {
            (Part::Field(name), _) => (open.form, open.step) = (open.form.wrapping_add(of_text(name)), of_text(name)),
            (Part::Item, Group::List(..)) => {}
            (Part::Item | Part::Value, _) => open.step = open.step.wrapping_add(1),
            (Part::Key, _) => (open.step, open.is_flat_field) = (0, false),
        }
        self.place = below(open.place, open.step);
    }

    fn skipped(&mut self, open: &mut (), name: Name) {
        self.before(open, Part::Field(name));
    }

    fn close(&mut self, (): ()) {
        if let Some(open) = self.open.pop().filter(|open| !matches!(open.group, Group::Some | Group::Newtype(_))) {
            self.note(open.place, open.form);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[derive(Serialize)]
    struct Hold {
        cents: u64,
    }

    #[derive(Serialize)]
    struct RenamedHold {
        amount: u64,
    }

    #[derive(Serialize)]
    struct Holder<T> {
        part: T,
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<u8>,
    }

    #[derive(Serialize)]
    struct Flat<T> {
        #[serde(flatten)]
        inner: T,
    }

    fn agree(a: impl Serialize, b: impl Serialize) -> bool {
        let (a, b) =
            (Layout::of(&Holder { part: a, note: None }, 0), Layout::of(&Holder { part: b, note: Some(1) }, 0));
        let (a, b) = (a.unwrap(), b.unwrap());
        assert_eq!(a.agrees_with(&b), b.agrees_with(&a));
        a.agrees_with(&b).unwrap()
    }

    #[test]
    fn values_of_one_type_agree() {
        macro_rules! variants {
            ($($attribute:meta)?) => {{
                #[derive(Serialize)]
                $(#[$attribute])?
                enum Event {
                    Held(Hold),
                    Moved { to: u8 },
                    Noted { data: Hold },
                    Priced { data: RenamedHold },
                    Closed,
                }
                let (noted, priced) = (Event::Noted { data: Hold { cents: 1 } }, Event::Priced { data: RenamedHold { amount: 1 } });
                let all = [Event::Held(Hold { cents: 1 }), Event::Moved { to: 2 }, noted, priced, Event::Closed];
                all.iter().all(|a| all.iter().all(|b| agree(a, b) && agree(Flat { inner: a }, Flat { inner: b })))
            }};
        }
        let hold = || Hold { cents: 1 };
        assert!(agree(Vec::<Hold>::new(), vec![hold()]));
        assert!(agree(None::<Hold>, Some(hold())));
        assert!(agree(BTreeMap::<u8, Hold>::new(), BTreeMap::from([(1, hold())])));
        assert!(agree((Some(hold()), None::<RenamedHold>), (None::<Hold>, Some(RenamedHold { amount: 1 }))));
        assert!(agree(serde_json::json!({"a": [1]}), serde_json::json!([{"b": "c"}])));
        let flat = |part: Option<Hold>| Flat { inner: Holder { note: part.as_ref().map(|_| 1), part } };
        assert!(agree(flat(None), flat(Some(hold()))));
        assert!(variants!() && variants!(serde(tag = "type")) && variants!(serde(tag = "type", content = "data")));
    }

    #[test]
    fn values_of_a_changed_type_do_not_agree() {
        assert!(!agree(vec![Some(Hold { cents: 1 })], vec![Some(RenamedHold { amount: 1 })]));
        assert!(!agree(BTreeMap::from([(1, 1)]), BTreeMap::from([(1, Hold { cents: 1 })])));
        assert!(!agree(Vec::<u8>::new(), Hold { cents: 1 }));
        let version = |number| Layout::of(&1, number).unwrap();
        assert_eq!([version(1), Layout::default()].map(|other| version(0).agrees_with(&other)), [Some(false), None]);
    }

    #[test]
    fn a_deep_tree_has_few_places() {
        #[derive(Serialize)]
        struct Tree(Option<Box<Tree>>, Option<Box<Tree>>);
        fn tree(depth: u8) -> Option<Box<Tree>> {
            (depth > 0).then(|| Box::new(Tree(tree(depth - 1), tree(depth - 1))))
        }
        assert_eq!(Layout::of(&tree(14), 0).unwrap().pairs().len(), 1 + 31);
    }

    #[test]
    fn a_layout_keeps_its_bytes() {
        let layout = Layout::of(&Holder { part: vec![Hold { cents: 1 }], note: None }, 3).unwrap();
        assert_eq!(
            String::from_iter(layout.bytes().iter().map(|byte| format!("{byte:02x}"))),
            "00000000000000035871cdd45e53ddfd7c260c995871cdd4b28be420ff5f8d2eb4e88d915871cdd4"
        );
    }
}
