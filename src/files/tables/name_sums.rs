//! Measures a folder without visiting all its files.
//!
//! The sorted file names are divided into *blocks* of consecutive names, which are unrelated to the
//! blocks of a snapshot. Each block keeps the count and the total size of its files. The size of a
//! folder is the sum of the blocks inside it. Only the two blocks at its ends are counted file by
//! file.
//!
//! Keeping a sum for each folder instead would cost every change one lookup per slash in its name.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use smol_str::SmolStr;

use super::file::File;

/// A block with more names is split in halves.
const MAX_NAMES: u64 = if cfg!(test) { 8 } else { 256 };

/// The totals of all blocks of names.
#[derive(Debug)]
pub(super) struct NameSums {
    /// The totals of each block, keyed by the string at which the block begins. A block ends where
    /// the next block begins. The first block begins at the empty string, and is never removed.
    blocks: BTreeMap<SmolStr, Sum>,
    /// The key of a block that has grown too large, and that `balance` must split.
    overfull: Option<SmolStr>,
}

/// The totals of a range of files.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sum {
    /// The number of names, including folder markers.
    names: u64,
    /// The number of slashes in all names, which shows whether any name is in a subfolder.
    slashes: u64,
    /// The number of names that are not folder markers, which end with `/`.
    pub(super) files: u64,
    pub(super) bytes: u64,
}

impl Sum {
    pub(super) fn of(file: &File) -> Self {
        let name = file.name.as_str();
        Self {
            names: 1,
            slashes: slashes_in(name),
            files: (!name.ends_with('/')).into(),
            bytes: file.size(),
        }
    }

    fn combine(self, other: Self, operation: fn(u64, u64) -> u64) -> Self {
        Self {
            names: operation(self.names, other.names),
            slashes: operation(self.slashes, other.slashes),
            files: operation(self.files, other.files),
            bytes: operation(self.bytes, other.bytes),
        }
    }

    fn plus(self, other: Self) -> Self {
        self.combine(other, u64::wrapping_add)
    }

    fn minus(self, other: Self) -> Self {
        self.combine(other, u64::wrapping_sub)
    }
}

impl Default for NameSums {
    fn default() -> Self {
        let first_block = (SmolStr::default(), Sum::default());
        Self { blocks: BTreeMap::from([first_block]), overfull: None }
    }
}

/// Where a method takes `files_from`, that function returns the files sorted by name, starting at a
/// given string.
impl NameSums {
    pub(super) fn add(&mut self, file: &File) {
        let (start, sum) = self.block_of(file);
        *sum = sum.plus(Sum::of(file));
        if sum.names > MAX_NAMES {
            self.overfull = Some(start.clone());
        }
    }

    pub(super) fn remove(&mut self, file: &File) {
        let (start, sum) = self.block_of(file);
        *sum = sum.minus(Sum::of(file));
        if sum.names == 0 && !start.is_empty() {
            let start = start.clone();
            self.blocks.remove(&start);
        }
    }

    /// Accounts for a change in a file's size. `before` is its previous size.
    pub(super) fn resize(&mut self, file: &File, before: u64) {
        let (_, sum) = self.block_of(file);
        sum.bytes = sum.bytes - before + file.size();
    }

    /// Returns the key and the totals of the block whose range contains the file's name.
    fn block_of(&mut self, file: &File) -> (&SmolStr, &mut Sum) {
        let mut before = self.blocks.range_mut::<str, _>((Unbounded, Included(file.name.as_str())));
        before.next_back().expect("invariant: the first block begins at the empty text")
    }

    /// Splits the block that last grew too large, if it is still too large.
    pub(super) fn balance<'a, I: Iterator<Item = &'a File>>(
        &mut self,
        files_from: impl Fn(&str) -> I,
    ) {
        while let Some(start) = self.overfull.take()
            && let Some(sum) = self.blocks.get_mut(&start)
            && sum.names > MAX_NAMES
        {
            // Add up the first `MAX_NAMES / 2` files. The second block begins at the next file.
            let mut files = files_from(&start);
            let front = total(files.by_ref().take(MAX_NAMES as usize / 2));
            let Some(middle) = files.next().map(|file| SmolStr::new(file.name.as_str())) else {
                return;
            };

            let back = sum.minus(front);
            *sum = front;
            self.blocks.insert(middle.clone(), back);

            // The second block may still be too large, so check it in the next iteration.
            self.overfull = Some(middle);
        }
    }

    /// Returns the totals of the files whose names begin with `prefix`. A whole block contributes
    /// its stored sum, and a partial block is added up file by file.
    pub(super) fn below<'a, I: Iterator<Item = &'a File>>(
        &self,
        prefix: &str,
        files_from: impl Fn(&str) -> I,
    ) -> Sum {
        let sums = self.sections(prefix, prefix).map(|section| {
            section.sum.unwrap_or_else(|| total(section.files(prefix, &files_from)))
        });
        sums.fold(Sum::default(), Sum::plus)
    }

    /// Returns the first folder directly below `prefix` that contains a name at or after `start`.
    pub(super) fn next_folder<'a, I: Iterator<Item = &'a File>>(
        &self,
        prefix: &str,
        start: &str,
        files_from: impl Fn(&str) -> I,
    ) -> Option<&'a str> {
        // Skip each whole block that has no name in a subfolder. The number of slashes shows that
        // without visiting the names. For example, a name directly below the prefix `a/b/` has 2
        // slashes. So a block of 100 names has a subfolder only if it has more than 200 slashes.
        let prefix_slashes = slashes_in(prefix);
        let has_subfolder = |sum: Sum| sum.slashes > sum.names * prefix_slashes;
        let sections =
            self.sections(prefix, start).filter(|section| section.sum.is_none_or(has_subfolder));

        let files = sections.flat_map(|section| section.files(prefix, &files_from));
        let mut names = files.map(|file| file.name.as_str());
        names.find_map(|name| {
            let slash = name[prefix.len()..].find('/')?;
            Some(&name[..=prefix.len() + slash])
        })
    }

    /// Takes the range of names that begin with `prefix`, from `start` on, and cuts it into
    /// sections at the block boundaries. The first and the last section may be only part of a
    /// block, so they have no sum. Each section between them is a whole block.
    fn sections<'a>(
        &'a self,
        prefix: &'a str,
        start: &'a str,
    ) -> impl Iterator<Item = Section<'a>> {
        let mut blocks = self.blocks.range::<str, _>((Excluded(start), Unbounded));

        // Where the next section begins and, if a block begins there, the totals of that block.
        let mut next = Some((start, None));
        std::iter::from_fn(move || {
            let (section_start, block_sum) = next?;
            next = blocks
                .next()
                .filter(|(block_start, _)| block_start.starts_with(prefix))
                .map(|(block_start, sum)| (block_start.as_str(), Some(*sum)));

            // If no later block begins within the prefix, this is the last section. Its block may
            // also have names without the prefix, so the totals of the block do not apply.
            let end = next.map(|(next_start, _)| next_start);
            let sum = if end.is_some() { block_sum } else { None };
            Some(Section { start: section_start, end, sum })
        })
    }
}

/// A range of names within one block.
#[derive(Clone, Copy)]
struct Section<'a> {
    start: &'a str,
    /// The exclusive end of the range, or `None` for the last section.
    end: Option<&'a str>,
    /// The sum, if the section is a whole block.
    sum: Option<Sum>,
}

impl Section<'_> {
    /// Returns the files in this section whose names begin with `prefix`.
    fn files<'a, I: Iterator<Item = &'a File>>(
        self,
        prefix: &str,
        files_from: impl Fn(&str) -> I,
    ) -> impl Iterator<Item = &'a File> {
        let is_inside =
            move |name: &str| name.starts_with(prefix) && self.end.is_none_or(|end| name < end);
        files_from(self.start).take_while(move |file| is_inside(file.name.as_str()))
    }
}

fn total<'a>(files: impl Iterator<Item = &'a File>) -> Sum {
    files.map(Sum::of).fold(Sum::default(), Sum::plus)
}

fn slashes_in(name: &str) -> u64 {
    name.bytes().filter(|byte| *byte == b'/').count() as u64
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::FileName;
    use crate::content::Content;

    #[test]
    fn only_the_files_at_the_ends_of_a_folder_are_visited() {
        let names =
            (1000..3000).map(|number| format!("a/{number}")).chain(["a/z/1".into(), "b".into()]);
        let files: Vec<_> = names
            .map(|name| File::new(FileName::new(&name).unwrap(), Content::default(), 1))
            .collect();
        let visits = Cell::new(0);
        let files_from = |start: &str| {
            files[files.partition_point(|it| it.name.as_str() < start)..]
                .iter()
                .inspect(|_| visits.update(|it| it + 1))
        };
        let mut sums = NameSums::default();
        for file in &files {
            sums.add(file);
        }
        sums.balance(files_from);
        visits.set(0);
        assert_eq!(sums.below("a/", files_from).files, 2001);
        assert_eq!(sums.next_folder("a/", "a/", files_from), Some("a/z/"));
        assert!(visits.get() <= 4 * MAX_NAMES, "{visits:?}");
    }
}
