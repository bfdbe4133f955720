//! Hashes the ways from a value's root to its pieces: the names, positions and sorts on each way. Compact bytes have only
//! the positions.
//!
//! The content does not count, because it may differ after each decoding: a hash map has another order, or a field is
//! computed from the clock. The hashes are stored, so they must never change.

use super::EncodingError;
use super::hash::{join, of_text};
use super::walk::{Group, Leaf, Name, Part, Variant, Walker, walk};
use serde::Serialize;
use std::collections::BTreeSet;

/// Further elements of a tuple or an array share one way.
const TUPLE_WAYS_MAX: u64 = 16;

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
    /// The hash of the way to the present piece.
    way: u64,
    /// The structs and enums around the present piece, by their Rust types and their names, each with the way to it.
    around: Vec<((Name, Name), u64)>,
}

/// A group, with the way to its parts.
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

    /// A recursive type starts again on its first way, so a tree needs no more ways than one node.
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
            (_, Some(at)) => join(open.way, at.min(TUPLE_WAYS_MAX)),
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
