//! A copy-on-write map from uuids to files. A snapshot copies the whole map at almost no cost, and
//! a later write copies only the part that it changes.

use std::iter::successors;
use std::rc::Rc;

use uuid::Uuid;

use super::file::File;

/// The maximum number of files in a shard. A larger shard is split by the next hexadecimal digit of
/// its uuids.
const SHARD_FILES: usize = 128;

type Entry = (Uuid, Rc<File>);

/// Files by uuid, in a trie whose leaves are sorted vectors, called *shards*. Clones share the
/// whole trie. The first write to a file copies that file, its shard and the few nodes above it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shards {
    root: Option<Rc<Node>>,
    len: usize,
}

/// A node of the trie. Empty nodes are removed.
#[derive(Clone, Debug)]
enum Node {
    /// A leaf, with its files sorted by uuid.
    Shard(Vec<Entry>),
    /// An inner node, with one child for each value of the next hexadecimal digit.
    Branch([Option<Rc<Node>>; 16]),
}

/// Returns the digit of a uuid that chooses the child of a branch at this depth.
fn digit(uuid: Uuid, depth: u32) -> usize {
    (uuid.as_u128() << (4 * depth) >> (u128::BITS - 4)) as usize
}

/// Returns the position of `uuid` in a shard or, as `Err`, the position where it would be inserted.
fn search(shard: &[Entry], uuid: Uuid) -> Result<usize, usize> {
    shard.binary_search_by_key(&uuid.as_u128(), |(uuid, _)| uuid.as_u128())
}

impl Shards {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, uuid: Uuid) -> Option<&Rc<File>> {
        let mut node = self.root.as_deref()?;
        let mut depth = 0;
        loop {
            match node {
                Node::Shard(shard) => {
                    let place = search(shard, uuid).ok()?;
                    return Some(&shard[place].1);
                }
                Node::Branch(children) => node = children[digit(uuid, depth)].as_deref()?,
            }
            depth += 1;
        }
    }

    pub(crate) fn get_mut(&mut self, uuid: Uuid) -> Option<&mut File> {
        let mut node = self.root.as_mut()?;
        let mut depth = 0;
        loop {
            match Rc::make_mut(node) {
                Node::Shard(shard) => {
                    let place = search(shard, uuid).ok()?;
                    return Some(Rc::make_mut(&mut shard[place].1));
                }
                Node::Branch(children) => node = children[digit(uuid, depth)].as_mut()?,
            }
            depth += 1;
        }
    }

    /// Returns the files with uuids from `lowest` to `highest` inclusive, in order.
    pub(crate) fn range(
        &self,
        lowest: Uuid,
        highest: Uuid,
    ) -> impl Iterator<Item = (Uuid, &Rc<File>)> {
        // Visit one shard at a time. To find the next shard, search from the root for the uuid
        // that follows the last uuid of the current shard.
        let shard_from = |uuid| self.root.as_ref()?.shard_from(uuid, 0);
        let shards = successors(shard_from(lowest), move |shard| {
            let (last, _) = shard.last()?;
            shard_from(Uuid::from_u128(last.as_u128().checked_add(1)?))
        });
        let files = shards.flatten().map(|(uuid, file)| (*uuid, file));
        files.take_while(move |(uuid, _)| *uuid <= highest)
    }

    pub(crate) fn insert(&mut self, uuid: Uuid, file: Rc<File>) {
        let is_new = insert(&mut self.root, (uuid, file), 0);
        self.len += usize::from(is_new);
    }

    pub(crate) fn remove(&mut self, uuid: Uuid) -> Option<Rc<File>> {
        let file = remove(&mut self.root, uuid, 0)?;
        self.len -= 1;
        Some(file)
    }
}

impl Node {
    /// Finds the first entry below this node whose uuid is at least `uuid`. Returns the slice from
    /// that entry to the end of its shard.
    fn shard_from(&self, uuid: Uuid, depth: u32) -> Option<&[Entry]> {
        match self {
            Self::Shard(shard) => {
                let (Ok(place) | Err(place)) = search(shard, uuid);
                Some(&shard[place..]).filter(|rest| !rest.is_empty())
            }
            Self::Branch(children) => {
                // Search the child in which `uuid` belongs. If all of that child's uuids are lower,
                // return the first shard of the next child that exists.
                let (matching, later) = children[digit(uuid, depth)..].split_first()?;
                let found = matching.as_ref().and_then(|child| child.shard_from(uuid, depth + 1));
                found.or_else(|| later.iter().flatten().next()?.shard_from(Uuid::nil(), depth + 1))
            }
        }
    }
}

/// Inserts or replaces an entry below `node`. Returns whether the uuid is new.
fn insert(node: &mut Option<Rc<Node>>, entry: Entry, depth: u32) -> bool {
    let node = Rc::make_mut(node.get_or_insert_with(|| Rc::new(Node::Shard(Vec::new()))));
    let shard = match node {
        Node::Branch(children) => {
            return insert(&mut children[digit(entry.0, depth)], entry, depth + 1);
        }
        Node::Shard(shard) => shard,
    };
    let place = match search(shard, entry.0) {
        Ok(place) => {
            shard[place] = entry;
            return false;
        }
        Err(place) => place,
    };

    if shard.len() == shard.capacity() {
        // Grow the shard by about an eighth. With the doubling that `Vec` does by itself, a quarter
        // of the memory of all shards would be unused.
        shard.reserve_exact(4 + shard.len() / 8);
    }
    shard.insert(place, entry);

    // Replace a shard that has grown too large with a branch.
    if shard.len() > SHARD_FILES {
        let mut children = [const { None }; 16];
        for entry in shard.drain(..) {
            insert(&mut children[digit(entry.0, depth)], entry, depth + 1);
        }
        *node = Node::Branch(children);
    }
    true
}

/// Removes a file below `node`, and then `node` itself if it has become empty.
fn remove(node: &mut Option<Rc<Node>>, uuid: Uuid, depth: u32) -> Option<Rc<File>> {
    let (file, is_empty) = match Rc::make_mut(node.as_mut()?) {
        Node::Shard(shard) => {
            let place = search(shard, uuid).ok()?;
            let (_, file) = shard.remove(place);
            (file, shard.is_empty())
        }
        Node::Branch(children) => {
            let file = remove(&mut children[digit(uuid, depth)], uuid, depth + 1)?;
            (file, children.iter().all(Option::is_none))
        }
    };
    if is_empty {
        *node = None;
    }
    Some(file)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::content::Content;
    use crate::protocol::name::FileName;
    use crate::testing::cases;

    fn file(name: &str) -> Rc<File> {
        Rc::new(File::new(FileName::new(name).unwrap(), Content::default(), 1))
    }

    fn uuid(number: u128) -> Uuid {
        Uuid::from_u128(number.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
    }

    #[test]
    fn clones_do_not_see_later_writes_and_share_the_rest() {
        let mut files = Shards::default();
        for number in 0..20_000 {
            files.insert(uuid(number), file("a"));
        }
        let copy = files.clone();
        files.get_mut(uuid(0)).unwrap().rename(FileName::new("b").unwrap(), 2);
        files.remove(uuid(1));
        files.insert(uuid(20_000), file("c"));
        assert_eq!((copy.len(), files.len()), (20_000, 20_000));
        let all = || copy.range(Uuid::nil(), Uuid::max()).map(|(_, file)| file);
        assert_eq!(all().filter(|file| file.name.as_str() == "a").count(), 20_000);
        let in_copied_shards = all().filter(|file| Rc::strong_count(file) > 1).count();
        assert!(in_copied_shards <= 3 * SHARD_FILES, "{in_copied_shards}");
    }

    proptest! {
        #![proptest_config(cases(32))]

        /// The uuids differ in their first digits, in their last ones, or in both.
        #[test]
        fn behaves_like_an_ordered_map(
            changes in prop::collection::vec((0..600_u128, 0..3_usize, 0..4), 0..2000),
            bounds in (0..600_u128, 0..600_u128, 0..3_usize),
        ) {
            let uuid = |number: u128, kind: usize| {
                [uuid(number), Uuid::from_u128(number), Uuid::from_u128(!number)][kind]
            };
            let mut files = Shards::default();
            let mut model = BTreeSet::new();
            for (number, kind, action) in changes {
                let uuid = uuid(number, kind);
                prop_assert_eq!(files.get(uuid).is_some(), model.contains(&uuid));
                if action == 0 {
                    prop_assert_eq!(files.remove(uuid).is_some(), model.remove(&uuid));
                } else {
                    files.insert(uuid, file("a"));
                    model.insert(uuid);
                }
            }
            prop_assert_eq!(files.len(), model.len());
            let one = uuid(bounds.0, bounds.2);
            let other = uuid(bounds.1, bounds.2);
            for (from, to) in [(one.min(other), one.max(other)), (Uuid::nil(), Uuid::max())] {
                let found = files.range(from, to).map(|(uuid, _)| uuid);
                prop_assert!(found.eq(model.range(from..=to).copied()));
            }
            for uuid in model {
                files.remove(uuid);
            }
            prop_assert!(files.root.is_none());
        }
    }
}
