//! An ordered multiset of byte strings with range statistics, as a B+ tree whose nodes cache the statistics
//! of their subtrees. Nodes are removed when they become empty, and are never merged.

use crate::moments::Moments;

const FANOUT: usize = 32;

/// The statistics to compute besides the count. They describe the numbers at the end of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tracked {
    Nothing,
    Extremes,
    Moments,
}

/// Appends an order-preserving encoding of a number, which is short for small magnitudes. Its length is
/// stored at both ends, so it is prefix-free and can be read from the end of a key.
pub(super) fn push_number(number: i128, key: &mut Vec<u8>) {
    let length = 16 - ((number ^ number >> 127).leading_zeros() / 8) as u8;
    let tag = if number < 0 { !(0x80 + length) } else { 0x80 + length };
    key.push(tag);
    key.extend_from_slice(&number.to_be_bytes()[usize::from(16 - length)..]);
    key.push(tag);
}

/// Returns the number at the end of a key.
pub(super) fn last_number(key: &[u8]) -> i128 {
    let (&tag, rest) = key.split_last().expect("the key ends with a number");
    let (sign, length) = if tag < 0x80 { (-1, !tag - 0x80) } else { (0, tag - 0x80) };
    rest[rest.len() - usize::from(length)..].iter().fold(sign, |high, byte| high << 8 | i128::from(*byte))
}

#[derive(Clone, Debug, Default)]
pub(super) struct Statistics {
    pub(super) count: i64,
    /// The least and the greatest number.
    pub(super) extremes: Option<(i128, i128)>,
    pub(super) moments: Moments,
}

impl Statistics {
    fn include(&mut self, (least, greatest): (i128, i128)) {
        let known = self.extremes.unwrap_or((least, greatest));
        self.extremes = Some((known.0.min(least), known.1.max(greatest)));
    }
}

/// The meaning of a multiset's entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mode {
    pub(super) tracked: Tracked,
    /// Whether equal keys count only once in statistics and ranks.
    pub(super) is_distinct: bool,
}

impl Mode {
    fn weight(self, copies: i64) -> i64 {
        if self.is_distinct { 1 } else { copies }
    }
}

type Entries<T> = Vec<(Box<[u8]>, T)>;

#[derive(Debug)]
enum Children {
    /// The number of copies of each key.
    Leaf(Entries<i64>),
    /// Subtrees with a lower bound for their keys. The first bound is ignored.
    Branch(Entries<Box<Node>>),
}

#[derive(Debug)]
struct Node {
    children: Children,
    /// Computed on demand and cleared by changes.
    statistics: Option<Statistics>,
}

#[derive(Debug)]
pub(super) struct Multiset {
    root: Node,
    mode: Mode,
    bytes: usize,
}

/// The maximum number of unused entries that a node keeps allocated.
const SPARE_ENTRIES: usize = 4;
const ENTRY_BYTES: usize = size_of::<(Box<[u8]>, i64)>();
const NODE_BYTES: usize = size_of::<Node>() + SPARE_ENTRIES * ENTRY_BYTES;

fn entry_bytes(key: &[u8]) -> usize {
    ENTRY_BYTES + key.len().next_multiple_of(16)
}

/// Inserts an entry. Returns the upper half of the entries if there are now too many.
fn insert<T>(entries: &mut Entries<T>, index: usize, entry: (Box<[u8]>, T)) -> Option<Entries<T>> {
    if entries.len() == entries.capacity() {
        entries.reserve_exact(SPARE_ENTRIES);
    }

    entries.insert(index, entry);
    if entries.len() <= FANOUT {
        return None;
    }

    let upper = entries.split_off(FANOUT / 2);
    entries.shrink_to_fit();
    Some(upper)
}

/// Removes an entry and returns its size.
fn remove<T>(entries: &mut Entries<T>, index: usize) -> usize {
    let (key, _) = entries.remove(index);
    if entries.capacity() > entries.len() + SPARE_ENTRIES {
        entries.shrink_to_fit();
    }
    entry_bytes(&key)
}

fn child_index(children: &Entries<Box<Node>>, key: &[u8]) -> usize {
    children[1..].partition_point(|(bound, _)| **bound <= *key)
}

impl Node {
    fn new(children: Children) -> Node {
        Node { children, statistics: None }
    }

    fn first_key(&self) -> Option<&[u8]> {
        match &self.children {
            Children::Leaf(entries) => entries.first().map(|entry| &*entry.0),
            Children::Branch(children) => children.first().map(|child| &*child.0),
        }
    }

    fn into_child(self, bytes: &mut usize) -> (Box<[u8]>, Box<Node>) {
        let bound = self.first_key().expect("a new subtree is not empty");
        *bytes += NODE_BYTES + entry_bytes(bound);
        (bound.into(), Box::new(self))
    }

    /// Adds or removes one copy of a key. Returns the new right sibling if the node was split.
    fn change(&mut self, key: &[u8], sign: i64, bytes: &mut usize) -> Option<Node> {
        self.statistics = None;
        match &mut self.children {
            Children::Leaf(entries) => match entries.binary_search_by(|(other, _)| (**other).cmp(key)) {
                Ok(index) => {
                    entries[index].1 += sign;
                    if entries[index].1 == 0 {
                        *bytes -= remove(entries, index);
                    }
                    None
                }
                Err(index) => {
                    assert!(sign > 0, "a removed key must be in the multiset");
                    *bytes += entry_bytes(key);
                    insert(entries, index, (key.into(), 1)).map(Children::Leaf).map(Node::new)
                }
            },
            Children::Branch(children) => {
                let index = child_index(children, key);
                let sibling = children[index].1.change(key, sign, bytes);
                if children[index].1.first_key().is_none() {
                    *bytes -= NODE_BYTES + remove(children, index);
                }

                insert(children, index + 1, sibling?.into_child(bytes)).map(Children::Branch).map(Node::new)
            }
        }
    }

    fn statistics(&mut self, mode: Mode) -> &Statistics {
        let children = &mut self.children;
        self.statistics.get_or_insert_with(|| {
            let mut all = Statistics::default();
            children.add_range(None, None, mode, &mut all);
            all
        })
    }

    fn select(&mut self, mut rank: i64, mode: Mode) -> Option<&[u8]> {
        let mut contains_rank = |count: i64| {
            let is_found = rank < count;
            if !is_found {
                rank -= count;
            }
            is_found
        };

        match &mut self.children {
            Children::Leaf(entries) => {
                entries.iter().find(|(_, copies)| contains_rank(mode.weight(*copies))).map(|entry| &*entry.0)
            }
            Children::Branch(children) => {
                let index =
                    children.iter_mut().position(|(_, child)| contains_rank(child.statistics(mode).count))?;
                children[index].1.select(rank, mode)
            }
        }
    }
}

impl Children {
    fn add_range(&mut self, from: Option<&[u8]>, to: Option<&[u8]>, mode: Mode, total: &mut Statistics) {
        match self {
            Children::Leaf(entries) => {
                let position = |bound: &[u8]| entries.partition_point(|(key, _)| **key < *bound);
                for (key, copies) in &entries[from.map_or(0, position)..to.map_or(entries.len(), position)] {
                    total.count += mode.weight(*copies);
                    match mode.tracked {
                        Tracked::Nothing => {}
                        Tracked::Extremes => {
                            let number = last_number(key);
                            total.include((number, number));
                        }
                        Tracked::Moments => total.moments.add(last_number(key), mode.weight(*copies)),
                    }
                }
            }
            Children::Branch(children) => {
                let first = from.map_or(0, |from| child_index(children, from));
                let last = to.map_or(children.len() - 1, |to| child_index(children, to));
                for (index, (_, child)) in (first..).zip(&mut children[first..=last]) {
                    let from = if index == first { from } else { None };
                    let to = if index == last { to } else { None };
                    if from.is_some() || to.is_some() {
                        child.children.add_range(from, to, mode, total);
                        continue;
                    }

                    let whole = child.statistics(mode);
                    total.count += whole.count;
                    if let Some(extremes) = whole.extremes {
                        total.include(extremes);
                    } else if mode.tracked == Tracked::Moments {
                        total.moments.merge(&whole.moments);
                    }
                }
            }
        }
    }
}

impl Multiset {
    pub(super) fn new(mode: Mode) -> Multiset {
        Multiset { root: Node::new(Children::Leaf(Vec::new())), mode, bytes: NODE_BYTES }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds one copy of a key if `sign` is 1, and removes one if it is -1.
    pub(super) fn change(&mut self, key: &[u8], sign: i64) {
        let empty = Node::new(Children::Leaf(Vec::new()));
        if let Some(sibling) = self.root.change(key, sign, &mut self.bytes) {
            let halves = [std::mem::replace(&mut self.root, empty), sibling];
            self.root.children = Children::Branch(halves.map(|half| half.into_child(&mut self.bytes)).into());
        } else if self.root.first_key().is_none() {
            self.root = empty;
        }
    }

    /// Adds the statistics of the keys in `from..to` to `total`.
    pub(super) fn add_range(&mut self, from: &[u8], to: &[u8], total: &mut Statistics) {
        if from < to {
            self.root.children.add_range(Some(from), Some(to), self.mode, total);
        }
    }

    /// Returns the number of keys that are less than `key`.
    pub(super) fn rank(&mut self, key: &[u8]) -> i64 {
        let mut total = Statistics::default();
        self.root.children.add_range(None, Some(key), self.mode, &mut total);
        total.count
    }

    /// Returns the key at a zero-based position in ascending order.
    pub(super) fn select(&mut self, rank: i64) -> Option<&[u8]> {
        if rank < 0 {
            return None;
        }
        self.root.select(rank, self.mode)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    fn key(number: i128) -> Vec<u8> {
        let mut key = Vec::new();
        push_number(number, &mut key);
        key
    }

    #[test]
    fn matches_a_sorted_list_and_releases_its_memory() {
        let mut random = SmallRng::seed_from_u64(1);
        let mut set = Multiset::new(Mode { tracked: Tracked::Extremes, is_distinct: false });
        let mut list: Vec<i128> = Vec::new();
        for step in 0.. {
            let [from, to] = [(); 2].map(|()| random.random::<i128>() >> random.random_range(0..128));
            if random.random_bool(if step < 5_000 { 0.8 } else { 0.2 }) {
                list.insert(list.partition_point(|other| *other < from), from);
                set.change(&key(from), 1);
            } else if !list.is_empty() {
                set.change(&key(list.remove(random.random_range(0..list.len()) * (step % 2))), -1);
            } else if step > 5_000 {
                break;
            }

            let [start, end] = [from, to].map(|bound| list.partition_point(|other| *other < bound));
            let inside = list.get(start..end).unwrap_or_default();
            let mut total = Statistics::default();
            set.add_range(&key(from), &key(to), &mut total);
            assert_eq!(total.count, inside.len() as i64);
            assert_eq!(total.extremes, inside.first().copied().zip(inside.last().copied()));
            assert_eq!(set.rank(&key(to)), end as i64);
            assert_eq!(set.select(end as i64).map(last_number), list.get(end).copied());
        }

        assert_eq!(set.bytes(), NODE_BYTES);
    }
}
