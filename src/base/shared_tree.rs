//! An ordered map whose clones share unchanged nodes: a B+ tree with
//! copy-on-write nodes (Rodeh, *B-trees, Shadowing, and Clones*, ACM ToS 2008).
//!
//! Cloning increments a reference count. An unshared node is modified in place. A shared node is copied on the
//! first write, together with the path from the root.

use std::cmp::Ordering;
use std::hint::black_box;
use std::sync::Arc;

/// Maximum number of entries in a node.
const ENTRIES_MAX: usize = 32;
/// A node with fewer entries is merged with a neighbour, if both fit into one node.
const ENTRIES_MIN: usize = 8;

/// A copy-on-write B+ tree.
#[derive(Debug)]
pub(crate) struct SharedTree<K, V> {
    root: Arc<TreeNode<K, V>>,
    len: usize,
}

#[derive(Clone, Debug)]
enum TreeNode<K, V> {
    Leaf(Vec<(K, V)>),
    /// Children, each with a lower bound of its keys. The first child's bound counts as minus infinity.
    Inner(Vec<(K, Arc<TreeNode<K, V>>)>),
}

impl<K, V> Clone for SharedTree<K, V> {
    fn clone(&self) -> Self {
        SharedTree { root: self.root.clone(), len: self.len }
    }
}

impl<K, V> Default for SharedTree<K, V> {
    fn default() -> Self {
        SharedTree { root: Arc::new(TreeNode::Leaf(Vec::new())), len: 0 }
    }
}

impl<K, V> TreeNode<K, V> {
    fn len(&self) -> usize {
        match self {
            TreeNode::Leaf(entries) => entries.len(),
            TreeNode::Inner(children) => children.len(),
        }
    }

    /// Returns the position of the first key for which `before` is false, or of the child in which that search starts.
    fn partition(&self, before: &impl Fn(&K) -> bool) -> usize {
        match self {
            TreeNode::Leaf(entries) => entries.partition_point(|(key, _)| before(key)),
            TreeNode::Inner(children) => child_at(children, before),
        }
    }
}

/// Returns the position of the last child for whose bound `before` is true. The first child's bound is ignored.
fn child_at<K, C>(children: &[(K, C)], before: impl Fn(&K) -> bool) -> usize {
    children.get(1..).map_or(0, |rest| rest.partition_point(|(key, _)| before(key)))
}

impl<K: Clone + Ord, V: Clone> SharedTree<K, V> {
    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the entry for whose key `compare` returns `Equal`. `compare` must agree with the order of the keys.
    pub(crate) fn get(&self, compare: impl Fn(&K) -> Ordering) -> Option<(&K, &V)> {
        let mut node = &*self.root;
        loop {
            match node {
                TreeNode::Leaf(entries) => {
                    let at = entries.binary_search_by(|(key, _)| compare(key)).ok()?;
                    return entries.get(at).map(|(key, value)| (key, value));
                }
                TreeNode::Inner(children) => {
                    let at = child_at(children, |key| compare(key).is_le());
                    node = &children.get(at)?.1;
                }
            }
        }
    }

    /// Prefetches the nodes on the paths to these keys. In a large tree, each step of a search is a cache miss. Here, the
    /// searches descend side by side, so the misses of one level overlap.
    ///
    /// `rank` reads a number from a key without following a pointer. It must not fall while the keys rise.
    pub(crate) fn prefetch(&self, ranks: &[u64], rank: impl Fn(&K) -> u64) {
        let mut nodes = vec![&*self.root; ranks.len()];
        while matches!(nodes.first(), Some(TreeNode::Inner(children)) if !children.is_empty()) {
            for (node, wanted) in nodes.iter_mut().zip(ranks) {
                if let TreeNode::Inner(children) = node
                    && let Some((_, child)) = children.get(child_at(children, |key| rank(key) <= *wanted))
                {
                    *node = child;
                }
            }
            // Touch the nodes of this level. The memory loads do not depend on each other, so their cache misses
            // overlap.
            black_box(nodes.iter().map(|node| node.len()).sum::<usize>());
            black_box(nodes.iter().fold(0, |sum, node| match node {
                TreeNode::Leaf(entries) => entries.iter().fold(sum, |sum, (key, _)| sum ^ rank(key)),
                TreeNode::Inner(children) => children.iter().fold(sum, |sum, (key, _)| sum ^ rank(key)),
            }));
        }
    }

    /// Inserts a value and returns the previous value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let mut before = None;
        if let Some((middle, right)) = insert(&mut self.root, key, value, &mut before) {
            let left = std::mem::replace(&mut self.root, Arc::new(TreeNode::Leaf(Vec::new())));
            self.root = Arc::new(TreeNode::Inner(vec![(middle.clone(), left), (middle, right)]));
        }
        self.len += usize::from(before.is_none());
        before
    }

    /// Removes a key and returns its value.
    pub(crate) fn remove(&mut self, compare: impl Fn(&K) -> Ordering) -> Option<V> {
        self.get(&compare)?; // avoids copying shared nodes if the key is missing
        let removed = remove(&mut self.root, &compare);
        self.len -= usize::from(removed.is_some());
        while let TreeNode::Inner(children) = &*self.root
            && let [(_, only)] = &children[..]
        {
            self.root = only.clone();
        }
        removed
    }

    /// Iterates from the first key for which `before` is false.
    pub(crate) fn from(&self, before: impl Fn(&K) -> bool) -> TreeIter<'_, K, V> {
        let (mut path, mut node) = (Vec::new(), &*self.root);
        loop {
            let at = node.partition(&before);
            match node {
                TreeNode::Leaf(_) => {
                    path.push((node, at));
                    return TreeIter { path };
                }
                TreeNode::Inner(children) => {
                    path.push((node, at + 1));
                    match children.get(at) {
                        Some((_, child)) => node = child,
                        None => return TreeIter { path },
                    }
                }
            }
        }
    }

    /// Returns the last entry for whose key `before` is true.
    pub(crate) fn last(&self, before: impl Fn(&K) -> bool) -> Option<(&K, &V)> {
        fn below<'t, K, V>(node: &'t TreeNode<K, V>, before: &impl Fn(&K) -> bool) -> Option<(&'t K, &'t V)> {
            let at = node.partition(before);
            match node {
                TreeNode::Leaf(entries) => entries[..at].last().map(|(key, value)| (key, value)),
                // After deletions, a bound may be less than all keys of its child. Then the previous child has the entry.
                TreeNode::Inner(children) => children.iter().take(at + 1).rev().find_map(|(_, it)| below(it, before)),
            }
        }
        below(&self.root, &before)
    }

    /// All entries.
    pub(crate) fn iter(&self) -> TreeIter<'_, K, V> {
        self.from(|_| false)
    }

    /// Returns the leaves in their order. Each keeps its present entries alive, and nothing else of the tree.
    pub(crate) fn leaves(&self) -> Vec<Leaf<K, V>> {
        let (mut leaves, mut unvisited) = (Vec::new(), vec![&self.root]);
        while let Some(node) = unvisited.pop() {
            match &**node {
                TreeNode::Leaf(_) => leaves.push(Leaf(node.clone())),
                TreeNode::Inner(children) => unvisited.extend(children.iter().rev().map(|(_, child)| child)),
            }
        }
        leaves
    }
}

/// Some neighbouring entries of a tree.
#[derive(Clone)]
pub(crate) struct Leaf<K, V>(Arc<TreeNode<K, V>>);

impl<K, V> Leaf<K, V> {
    pub(crate) fn entries(&self) -> &[(K, V)] {
        if let TreeNode::Leaf(entries) = &*self.0 { entries } else { &[] }
    }
}

/// Entries of a tree, in their order.
pub(crate) struct TreeIter<'a, K, V> {
    /// Nodes from the root, and which of their entries is next.
    path: Vec<(&'a TreeNode<K, V>, usize)>,
}

impl<'a, K, V> Iterator for TreeIter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let (node, at) = self.path.last_mut()?;
            *at += 1;
            match node {
                TreeNode::Leaf(entries) => match entries.get(*at - 1) {
                    Some((key, value)) => return Some((key, value)),
                    None => _ = self.path.pop(),
                },
                TreeNode::Inner(children) => match children.get(*at - 1) {
                    Some((_, child)) => self.path.push((child, 0)),
                    None => _ = self.path.pop(),
                },
            }
        }
    }
}

/// The result of a split: the new right sibling, and a lower bound of its keys.
type Split<K, V> = Option<(K, Arc<TreeNode<K, V>>)>;

fn insert<K: Clone + Ord, V: Clone>(
    node: &mut Arc<TreeNode<K, V>>,
    key: K,
    value: V,
    before: &mut Option<V>,
) -> Split<K, V> {
    match Arc::make_mut(node) {
        TreeNode::Leaf(entries) => {
            let is_last = entries.last().is_some_and(|(last, _)| *last < key);
            let place = if is_last { Err(entries.len()) } else { entries.binary_search_by(|(it, _)| it.cmp(&key)) };
            match place {
                Ok(at) => *before = Some(std::mem::replace(&mut entries[at].1, value)),
                Err(at) => insert_at(entries, at, (key, value)),
            }
            let right = split(entries, place)?;
            let middle = right.first()?.0.clone();
            Some((middle, Arc::new(TreeNode::Leaf(right))))
        }
        TreeNode::Inner(children) => {
            // Try the last child first, because generated ids and the documents of a snapshot arrive in ascending
            // order.
            let is_last = children.last().is_some_and(|(bound, _)| *bound <= key);
            let at = if is_last { children.len() - 1 } else { child_at(children, |it| *it <= key) };
            let (middle, right) = insert(&mut children.get_mut(at)?.1, key, value, before)?;
            insert_at(children, at + 1, (middle, right));
            let right = split(children, Err(at + 1))?;
            let middle = right.first()?.0.clone();
            Some((middle, Arc::new(TreeNode::Inner(right))))
        }
    }
}

/// Inserts an entry. A node's capacity never grows beyond what it needs just before its split.
fn insert_at<T>(entries: &mut Vec<T>, at: usize, entry: T) {
    if entries.len() == entries.capacity() && 2 * entries.len() >= ENTRIES_MAX {
        entries.reserve_exact((ENTRIES_MAX + 1).saturating_sub(entries.len()));
    }
    entries.insert(at, entry);
}

/// Splits off the right part of an overfull node. After an append, the left part stays full.
fn split<T>(entries: &mut Vec<T>, grew: Result<usize, usize>) -> Option<Vec<T>> {
    if entries.len() <= ENTRIES_MAX {
        return None;
    }
    let at_end = grew == Err(entries.len() - 1);
    let mut right = Vec::with_capacity(if at_end { ENTRIES_MAX / 2 } else { ENTRIES_MAX + 1 });
    right.extend(entries.drain(if at_end { entries.len() - 1 } else { entries.len() / 2 }..));
    Some(right)
}

fn remove<K: Clone + Ord, V: Clone>(node: &mut Arc<TreeNode<K, V>>, compare: &impl Fn(&K) -> Ordering) -> Option<V> {
    match Arc::make_mut(node) {
        TreeNode::Leaf(entries) => {
            let at = entries.binary_search_by(|(key, _)| compare(key)).ok()?;
            Some(entries.remove(at).1)
        }
        TreeNode::Inner(children) => {
            let at = child_at(children, |key| compare(key).is_le());
            let removed = remove(&mut children.get_mut(at)?.1, compare)?;
            let length = children[at].1.len();
            if length == 0 {
                children.remove(at);
            } else if length < ENTRIES_MIN {
                let joined = join(children, at) || at > 0 && join(children, at - 1);
                let _ = joined; // the node stays small if neither neighbour has room
            }
            Some(removed)
        }
    }
}

/// Merges a child with the next child, if both fit into one node.
fn join<K: Clone, V: Clone>(children: &mut Vec<(K, Arc<TreeNode<K, V>>)>, at: usize) -> bool {
    let fits = match (children.get(at), children.get(at + 1)) {
        (Some((_, left)), Some((_, right))) => left.len() + right.len() <= ENTRIES_MAX,
        _ => false,
    };
    if !fits {
        return false;
    }
    let (middle, right) = children.remove(at + 1);
    match (Arc::make_mut(&mut children[at].1), Arc::unwrap_or_clone(right)) {
        (TreeNode::Leaf(left), TreeNode::Leaf(right)) => left.extend(right),
        (TreeNode::Inner(left), TreeNode::Inner(mut right)) => {
            // This child is no longer the first, so it needs a real lower bound.
            if let Some((key, _)) = right.first_mut() {
                *key = middle;
            }
            left.extend(right);
        }
        _ => {} // siblings are always of the same kind
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn entries(tree: &SharedTree<u32, u32>) -> Vec<(u32, u32)> {
        tree.iter().map(|(key, value)| (*key, *value)).collect()
    }

    #[test]
    fn it_is_a_map_and_its_clones_stay_as_they_were() {
        let mut rng = fastrand::Rng::with_seed(7);
        for keys in [20, 400, 5000] {
            let (mut tree, mut map) = (SharedTree::default(), BTreeMap::new());
            let mut kept: Vec<(SharedTree<u32, u32>, BTreeMap<u32, u32>)> = Vec::new();
            for step in 0..6000 {
                let key = rng.u32(0..keys);
                // grows, then shrinks to nothing
                if rng.u32(0..6000) > step {
                    assert_eq!(tree.insert(key, step), map.insert(key, step));
                } else {
                    let compare = |it: &u32| it.cmp(&key);
                    assert_eq!(tree.remove(compare), map.remove(&key));
                    assert_eq!(tree.get(compare), None);
                }
                if step % 700 == 0 {
                    kept.push((tree.clone(), map.clone()));
                }
                tree.prefetch(&[0, key.into(), u64::MAX], |it| u64::from(*it));
                assert_eq!(tree.len(), map.len());
                let from = rng.u32(0..keys);
                assert_eq!(tree.last(|it| *it < from), map.range(..from).next_back());
                let some: Vec<u32> = tree.from(|it| *it < from).take(5).map(|(key, _)| *key).collect();
                assert_eq!(some, map.range(from..).take(5).map(|(key, _)| *key).collect::<Vec<_>>());
            }
            for (tree, map) in kept {
                assert_eq!(entries(&tree), map.into_iter().collect::<Vec<_>>());
            }
        }
    }

    #[test]
    fn what_grows_at_its_end_fills_its_leaves_and_what_shrinks_gives_them_back() {
        let mut tree = SharedTree::default();
        (0..10_000).for_each(|n| _ = tree.insert(n, n));
        assert!(tree.leaves().len() < 10_000 / 30, "{}", tree.leaves().len());
        for n in (0..10_000).filter(|n| n % 10 > 0) {
            tree.remove(|it| it.cmp(&n));
        }
        assert_eq!(tree.len(), 1000);
        assert!(tree.leaves().len() < 1000 / 4, "{}", tree.leaves().len());
    }
}
