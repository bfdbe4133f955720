//! Hashes that tell the versions of a type apart, as far as a value shows its type.
//!
//! | function | hashes | detects |
//! |---|---|---|
//! | [`Layout::of`] | the field names in each place | that the replicas of a state machine run different versions of its type |
//! | [`outline`] | all field names of a value together | that two commands with the same idempotency key have different fields |
//! | [`hash_positions`] | the path from the root to each leaf, with names and positions | that a type misreads compact bytes |
//!
//! None of them hashes the content, because that may differ after each decoding: a hash map has another order, or a field is
//! computed from the clock. The results are stored and compared between versions, so they must never change.

use super::EncodingError;
use super::hash::{join, of_text};
use super::walk::{Group, Leaf, Name, Part, Variant, Walker, walk};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum number of pairs in a layout. A value with more pairs has an unknown layout.
const PAIRS_MAX: usize = 4096;
/// The form of a part without fields.
const PLAIN: u64 = 0;
/// Further elements of a tuple or an array share one path.
const TUPLE_PATHS_MAX: u64 = 16;

/// A place and a form in it, each as four bytes of a hash.
type Pair = [[u8; 4]; 2];

/// The sorted pairs of place and form in a value. The default is an unknown layout.
///
/// A *place* is the path to a part of the value, and a *form* is the set of field names that the part has. An empty list shows
/// fewer places than a filled one, but the places that both show have the same forms. A changed type has another form in some place.
#[derive(Serialize, Deserialize, Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Layout(Bytes);

impl Layout {
    /// Returns the layout of `value`. Layouts with different `version`s never agree.
    pub(crate) fn of(value: &impl Serialize, version: u16) -> Result<Self, String> {
        let pairs = BTreeSet::from([[[0; 4], u32::from(version).to_be_bytes()]]);
        let LayoutWalker { pairs, .. } = walk(value, LayoutWalker { pairs, open: Vec::new(), place: 0 })?;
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

struct LayoutWalker {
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

impl LayoutWalker {
    fn note(&mut self, place: u64, form: u64) {
        if self.pairs.len() <= PAIRS_MAX {
            self.pairs.insert([place, form].map(|number| (join(1, number) as u32).to_be_bytes()));
        }
    }
}

impl Walker for LayoutWalker {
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

/// Hashes the names of all fields in a value, and counts its newtypes. Results are stored, so they must never change.
pub(crate) fn outline<T: Serialize + ?Sized>(value: &T) -> Result<u64, String> {
    Ok(walk(value, Outline(0))?.0)
}

struct Outline(u64);

impl Walker for Outline {
    type Open = ();

    #[inline]
    fn leaf(&mut self, _: Leaf<'_>) {}

    #[inline]
    fn open(&mut self, group: Group, _: Name) {
        self.0 = self.0.wrapping_add(matches!(group, Group::Newtype(_)).into());
    }

    #[inline]
    fn before(&mut self, _: &mut (), part: Part) {
        if let Part::Field(name) = part {
            self.0 = self.0.wrapping_add(of_text(name));
        }
    }

    fn skipped(&mut self, open: &mut (), name: Name) {
        self.before(open, Part::Field(name));
    }
}

/// Returns a hash of the fields and variants in `value`, with their positions. All machines and versions give the same hash.
///
/// Store it beside [compact](crate::Encoding::Compact) bytes that a later program may read. The decoded value has another hash
/// if fields or variants were reordered, renamed, added, removed or wrapped. It also has if the decoder has computed another
/// variant, or has emptied an option or a list, as a fallback does.
///
/// # Errors
/// The value's `Serialize` has failed.
pub fn hash_positions<T: Serialize + ?Sized>(value: &T) -> Result<u64, EncodingError> {
    let ways = walk(value, Positions::default()).map_err(EncodingError::Encode)?.ways;
    Ok(ways.into_iter().fold(0, join))
}

#[derive(Default)]
struct Positions {
    ways: BTreeSet<u64>,
    /// The hash of the path to the present piece.
    way: u64,
    /// The structs and enums around the present piece, by their Rust types and their names, each with the path to it.
    around: Vec<((Name, Name), u64)>,
}

/// A group, with the path to its parts.
struct Open {
    way: u64,
    /// The position of the next part. The parts of a list or a map have none.
    next: Option<u64>,
    /// The length of [`Positions::around`] outside the group.
    depth: usize,
}

impl Positions {
    fn add(&mut self, sort: u8, detail: u64) {
        self.way = join(join(self.way, sort.into()), detail);
        self.ways.insert(self.way);
    }

    fn add_variant(&mut self, sort: u8, variant: Variant) {
        self.add(sort, join(variant.index.into(), of_text(variant.name)));
    }

    /// A recursive type starts again on its first path, so a tree needs no more paths than one node.
    fn enter(&mut self, of: (Name, Name)) {
        match self.around.iter().position(|it| it.0 == of) {
            Some(depth) => {
                self.add(b'^', depth as u64);
                self.way = self.around[depth].1;
            }
            None => self.around.push((of, self.way)),
        }
    }
}

impl Walker for Positions {
    type Open = Open;

    fn leaf(&mut self, leaf: Leaf<'_>) {
        // Numbers of more than 8 bits have the same bytes in each width.
        match leaf {
            Leaf::Bool(_) => self.add(b'b', 0),
            Leaf::Unsigned(_, bits) => self.add(b'u', (bits > 8).into()),
            Leaf::Signed(_, bits) => self.add(b'i', (bits > 8).into()),
            Leaf::F32(_) => self.add(b'f', 0),
            Leaf::F64(_) => self.add(b'f', 1),
            Leaf::Char(_) => self.add(b'c', 0),
            Leaf::Text(_) | Leaf::Label(_) => self.add(b't', 0),
            Leaf::Bytes(bytes) | Leaf::ByteList(bytes) => {
                self.add(b'[', 0);
                bytes.first().into_iter().for_each(|_| self.add(b'u', 0));
            }
            Leaf::None => self.add(b'?', 0),
            Leaf::Unit(_) => self.add(b'0', 0),
            Leaf::Variant(variant) => self.add_variant(b'v', variant),
        }
    }

    fn open(&mut self, group: Group, owner: Name) -> Open {
        let depth = self.around.len();
        match group {
            Group::Newtype(_) => {}
            Group::Some => self.add(b'?', 0),
            Group::List(..) => self.add(b'[', 0),
            Group::Map(_) => self.add(b'm', 0),
            Group::Tuple(_, length) => self.add(b'(', length as u64),
            Group::Variant(variant) => {
                self.enter((owner, ""));
                self.add_variant(b'V', variant);
            }
            Group::Struct(name, length) => {
                self.enter((owner, name));
                self.add(b'{', length as u64);
            }
        }
        Open { way: self.way, next: matches!(group, Group::Tuple(..) | Group::Struct(..)).then_some(0), depth }
    }

    fn before(&mut self, open: &mut Open, part: Part) {
        self.way = match (part, open.next) {
            (Part::Field(name), Some(at)) => join(join(open.way, at), of_text(name)),
            (_, Some(at)) => join(open.way, at.min(TUPLE_PATHS_MAX)),
            (Part::Value, None) => join(open.way, 1),
            (_, None) => open.way,
        };
        open.next = open.next.map(|at| at + 1);
    }

    fn close(&mut self, open: Open) {
        self.around.truncate(open.depth);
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

    /// Defines a struct under the name `Item`.
    macro_rules! item {
    ($($field:ident: $of:ty = $value:expr),*) => {{
        #[derive(Serialize)]
        struct Item { $($field: $of),* }
        Item { $($field: $value),* }
    }};
}

    #[derive(Serialize)]
    enum State {
        Open,
        Paid,
        Held { why: u8 },
    }

    fn fits(stored: &impl Serialize, read: &impl Serialize) -> bool {
        hash_positions(read).expect("a hash") == hash_positions(stored).expect("a hash")
    }

    #[test]
    fn other_content_fits() {
        #[derive(Serialize)]
        struct Renamed {
            id: u64,
            states: Vec<State>,
        }
        let stored = item!(id: u32 = 1, states: Vec<State> = vec![State::Open, State::Held { why: 1 }]);
        assert!(!fits(&stored, &item!(id: u32 = 1, states: Vec<State> = vec![])), "a fallback has emptied the list");
        assert!(fits(&stored, &Renamed { id: 2, states: vec![State::Held { why: 2 }, State::Open] }));
    }

    #[test]
    fn other_fields_do_not_fit() {
        let stored = (item!(a: u8 = 1, b: u8 = 0), 5);
        assert!(!fits(&stored, &(item!(b: u8 = 1, a: u8 = 0), 5)));
        assert!(!fits(&stored, &(item!(a: u8 = 1), 0)));
        assert!(!fits(&stored, &(item!(a: u8 = 1, b: u8 = 0, c: Option<u8> = None), 5)));
        assert!(!fits(&stored, &(item!(a: u8 = 1, b: Option<u8> = None), 5)));
        assert!(!fits(&vec![0_u8, 1], &vec![None::<u8>, Some(1)]));
    }

    #[test]
    fn a_sort_from_another_place_does_not_fit() {
        assert!(!fits(&(500_u64, -1_i64), &(250_i64, -1_i64)));
        assert!(!fits(&[item!(why: u8 = 7)], &[item!()]));
        assert!(!fits(&vec![200_u16], &vec![200_u8]));
        assert!(!fits(&"EUR", &'E'));
        let stored = Ok::<_, ()>((Ok::<u64, ()>(500), Ok::<i64, ()>(-1)));
        assert!(!fits(&stored, &Ok::<_, ()>((Ok::<i64, ()>(250), Ok::<i64, ()>(-1)))));
        let stored = (item!(id: u8 = 1, age: u8 = 7), item!(id: u8 = 2));
        assert!(!fits(&stored, &(item!(id: u8 = 1), item!(id: u8 = 7))));
    }

    #[test]
    fn the_depth_of_a_tree_does_not_count() {
        #[derive(Serialize)]
        enum Tree {
            Leaf,
            Fork { left: Box<Tree>, right: Box<Tree> },
        }
        fn tree(depth: u8) -> Box<Tree> {
            Box::new(if depth == 0 { Tree::Leaf } else { Tree::Fork { left: tree(depth - 1), right: tree(depth - 1) } })
        }
        assert_eq!(hash_positions(&tree(10)), hash_positions(&tree(4)));
    }

    #[test]
    fn other_variants_do_not_fit() {
        #[derive(Serialize)]
        #[serde(rename = "State")]
        enum Changed {
            Paid,
            Open,
            Held,
        }
        assert!(!fits(&[State::Open, State::Paid], &[Changed::Paid, Changed::Open]));
        assert!(!fits(&State::Held { why: 1 }, &Changed::Held));
        assert!(!fits(&State::Open, &State::Paid), "as after `#[serde(skip)]` on the first variant");
    }

    #[test]
    fn the_hash_is_pinned() {
        assert_eq!(hash_positions(&vec![Some(State::Held { why: 1 })]), Ok(18_187_941_392_347_762_190));
    }
}
