//! The catalogue is the table of all files, indexed by uuid and by name. It also resolves the
//! references by which clients name a file: a name, a uuid, or the first digits of a uuid.
//!
//! Every change to a file goes through this module, which also updates everything that is derived
//! from the files: the total size, the checksum, the sizes of buckets and folders, and the index of
//! contents.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Bound;
use std::rc::Rc;

use smallvec::SmallVec;
use uuid::Uuid;

use super::bucket_sizes::BucketSizes;
use super::content_index::ContentIndex;
use super::file::File;
use super::layout::Layout;
use super::name_sums::NameSums;
use super::shards::Shards;
use super::stamp::Stamp;
use super::undo_log::UndoLog;
use crate::content::chunk_cache::DurableBlock;
use crate::protocol::name::{FileName, truncated_name};
use crate::protocol::refusal::Refusal;
use crate::protocol::scope::Scope;

/// The minimum number of digits in a uuid prefix that refers to a file.
const MIN_PREFIX: usize = 4;
const UUID_DIGITS: usize = 32;

/// How many small files one call of `dismantle` frees. A file whose content is stored in many
/// pieces takes longer to free, and counts as several.
const DISMANTLED_FILES: usize = 8192;
/// The maximum number of files for which `pack` rebuilds the map of names.
const PACKED_FILES: usize = 1 << 18;

/// How many files are listed for an ambiguous reference.
pub(crate) const MAX_CANDIDATES: usize = 5;

/// The files by uuid and by name; every file is in both maps.
#[derive(Debug, Default)]
pub(crate) struct Catalogue {
    files: Shards,
    names: BTreeMap<FileName, Uuid>,
    /// Finds large files by the hash of their content.
    contents: ContentIndex,
    /// The total size of all files.
    bytes: u64,
    /// The sum of the checksums of all files.
    checksum: u64,
    /// The earlier state of each file that the current batch of commands has changed.
    pub(crate) undo_log: UndoLog<Uuid, Rc<File>>,
    /// Where each file is in the latest snapshot, and which files have changed since.
    pub(crate) layout: Layout,
    pub(crate) bucket_sizes: BucketSizes,
    /// The totals of ranges of names, from which the size of any folder is computed.
    sums: NameSums,
    /// The author and the time of the entry that is being applied. Each file that the entry changes
    /// gets this stamp.
    pub(crate) stamp: Option<Stamp>,
}

impl Catalogue {
    pub(crate) fn len(&self) -> usize {
        self.files.len()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn checksum(&self) -> u64 {
        self.checksum
    }

    pub(crate) fn files(&self) -> &Shards {
        &self.files
    }

    pub(crate) fn get(&self, uuid: Uuid) -> Option<&File> {
        self.files.get(uuid).map(|file| &**file)
    }

    pub(crate) fn named(&self, name: &str) -> Option<(Uuid, &File)> {
        let &uuid = self.names.get(name)?;
        Some((uuid, self.get(uuid)?))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Uuid, &File)> {
        self.files.range(Uuid::nil(), Uuid::max()).map(|(uuid, file)| (uuid, &**file))
    }

    /// Returns the files sorted by name, beginning after the name `after`, or at the first file.
    pub(crate) fn after(&self, after: Option<&str>) -> impl Iterator<Item = (Uuid, &File)> {
        self.from(after.map_or(Bound::Unbounded, Bound::Excluded))
    }

    /// Returns an existing file with the same content as `file`. Only files that are larger than
    /// one chunk can be found.
    pub(crate) fn equal_to(&mut self, file: &File) -> Option<&File> {
        self.contents.find(file, &self.files)
    }

    /// Returns whether the name of any file begins with `prefix`.
    pub(crate) fn has_prefix(&self, prefix: &str) -> bool {
        let mut names = self.names.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        names.next().is_some_and(|(name, _)| name.as_str().starts_with(prefix))
    }

    /// Returns the files sorted by name, beginning at `start`.
    pub(crate) fn from<'a>(
        &'a self,
        start: Bound<&str>,
    ) -> impl Iterator<Item = (Uuid, &'a File)> + use<'a> {
        let names = self.names.range::<str, _>((start, Bound::Unbounded));
        names.filter_map(|(_, &uuid)| Some((uuid, self.get(uuid)?)))
    }

    /// Returns the files whose names have one of the prefixes of `scope`, sorted by name and
    /// beginning at `start`.
    pub(crate) fn within<'a>(
        &'a self,
        scope: Scope<'a>,
        start: Bound<&str>,
    ) -> impl Iterator<Item = (Uuid, &'a File)> + use<'a> {
        let files_with_prefix = |prefix: &'a str| {
            // Begin at `start` or at the prefix, whichever comes later.
            let start = match start {
                Bound::Included(name) | Bound::Excluded(name) if name >= prefix => start,
                _ => Bound::Included(prefix),
            };
            self.from(start).take_while(move |(_, file)| file.name.as_str().starts_with(prefix))
        };

        // Create all the iterators here, so that the result does not borrow `start`.
        let ranges = SmallVec::<[_; 1]>::from_iter(scope.prefixes().map(files_with_prefix));
        ranges.into_iter().flatten()
    }

    /// Returns the number of files whose names begin with `prefix`, and their total size in bytes.
    pub(crate) fn size_below(&self, prefix: &str) -> (u64, u64) {
        let sum = self.sums.below(prefix, |start| by_name(&self.names, &self.files, start));
        (sum.files, sum.bytes)
    }

    /// Returns the first folder directly below `prefix` that contains a name at or after `start`.
    pub(crate) fn next_folder(&self, prefix: &str, start: &str) -> Option<&str> {
        self.sums.next_folder(prefix, start, |start| by_name(&self.names, &self.files, start))
    }

    /// Returns the file that `reference` means, as [`resolve`] does.
    ///
    /// # Errors
    /// If there is no such file, or several.
    pub(crate) fn resolve(&self, reference: &str) -> Result<(Uuid, &File), Refusal> {
        let range =
            |lowest, highest| self.files.range(lowest, highest).map(|(uuid, file)| (uuid, &**file));
        let describe = |(uuid, file): (Uuid, &File)| Some((uuid, file.name.clone()));
        resolve(reference, |name| self.named(name), range, describe)
    }

    /// Adds a file whose uuid is not in use. If another file has its name, removes and returns that
    /// file.
    pub(crate) fn insert(&mut self, uuid: Uuid, mut file: File) -> Option<(Uuid, Rc<File>)> {
        file.stamp.clone_from(&self.stamp);
        self.insert_restored(uuid, file)
    }

    /// Adds a file like [`insert`](Self::insert), but leaves its stamp as it is. A file from a
    /// snapshot must keep the author and the time of its last change.
    pub(crate) fn insert_restored(
        &mut self,
        uuid: Uuid,
        mut file: File,
    ) -> Option<(Uuid, Rc<File>)> {
        // The file's checksum covers its uuid and its name, so update it before `put` reads it.
        file.update_identity(uuid);
        let replaced_uuid = self.names.insert(file.name.clone(), uuid);
        self.put(uuid, Rc::new(file));
        let replaced = match replaced_uuid {
            Some(old_uuid) => self.take(old_uuid).map(|old_file| (old_uuid, old_file)),
            None => None,
        };

        // The new name may have made one of the ranges in `sums` too large. If so, split it.
        self.sums.balance(|start| by_name(&self.names, &self.files, start));
        replaced
    }

    pub(crate) fn remove(&mut self, uuid: Uuid) -> Option<Rc<File>> {
        let file = self.take(uuid)?;
        self.names.remove(&file.name);
        Some(file)
    }

    /// Applies `change` to a file, and returns the changed file. `change` must not alter the name.
    pub(crate) fn change(
        &mut self,
        uuid: Uuid,
        change: impl FnOnce(&mut File),
    ) -> Result<&File, Refusal> {
        self.record(uuid);
        let file = self.files.get_mut(uuid).ok_or(Refusal::Gone { uuid })?;
        let old_size = file.size();
        let old_checksum = file.checksum();
        self.contents.remove(uuid, file);

        change(file);
        file.stamp.clone_from(&self.stamp);

        self.sums.resize(file, old_size);
        self.contents.add_changed(uuid, file);
        self.bytes = self.bytes - old_size + file.size();
        self.bucket_sizes.update(&file.name, Some(old_size), Some(file.size()));
        self.checksum = self.checksum.wrapping_sub(old_checksum).wrapping_add(file.checksum());
        Ok(file)
    }

    /// Renames a file, as a change at the log index `index`. The new name must not be in use.
    pub(crate) fn rename(
        &mut self,
        uuid: Uuid,
        name: FileName,
        index: u64,
    ) -> Result<&File, Refusal> {
        let mut file = self.remove(uuid).map(Rc::unwrap_or_clone).ok_or(Refusal::Gone { uuid })?;
        file.rename(name, index);
        self.insert(uuid, file);
        self.get(uuid).ok_or(Refusal::Gone { uuid })
    }

    /// Evicts the tail of a file from memory, once a snapshot has stored it. The tail is the short
    /// end of the content, which collects appends.
    ///
    /// `block` is the snapshot chunk that contains the bytes `tail` at the offset `start`. The file
    /// may have changed since that snapshot, so nothing is evicted unless its tail is still `tail`.
    pub(crate) fn evict_tail(
        &mut self,
        uuid: Uuid,
        tail: &[u8],
        block: &Rc<DurableBlock>,
        start: usize,
    ) {
        if let Some(file) = self.files.get_mut(uuid)
            && file.content().ends_with(tail)
        {
            file.content_mut().evict_tail(block, start);
        }
    }

    /// Puts the evicted tail of a file back into memory, if `tail` has the same bytes. Returns
    /// whether the tail was put back.
    pub(crate) fn repair_tail(&mut self, uuid: Uuid, tail: &[u8]) -> bool {
        self.files.get_mut(uuid).is_some_and(|file| file.content_mut().repair_tail(tail))
    }

    /// Rebuilds the map of names to save memory, because inserting in order leaves its B-tree nodes
    /// half empty. Does nothing if there are so many files that rebuilding would take long.
    pub(crate) fn pack(&mut self) {
        if self.len() <= PACKED_FILES {
            self.names = mem::take(&mut self.names).into_iter().collect();
        }
    }

    /// Frees some of the files, so that a large catalogue can be dropped in short steps. Returns
    /// whether files remain. The catalogue is unusable after the first call.
    pub(crate) fn dismantle(&mut self) -> bool {
        let mut work = 0;
        while work < DISMANTLED_FILES
            && let Some((_, uuid)) = self.names.pop_first()
        {
            let piece_count = self.files.remove(uuid).map_or(0, |file| file.content().frozen().0);
            // Count the freeing of 16 pieces as the same work as the freeing of one file.
            work += 1 + piece_count as usize / 16;
        }
        !self.names.is_empty()
    }

    /// Restores every file in the undo log to its earlier state.
    pub(crate) fn rollback(&mut self) {
        // Remove all changed files before putting any back, because a file's old name may belong to
        // another of them by now.
        let changed = self.undo_log.end();
        for &uuid in changed.keys() {
            self.remove(uuid);
        }
        for (uuid, file) in changed {
            if let Some(file) = file {
                self.names.insert(file.name.clone(), uuid);
                self.put(uuid, file);
            }
        }
    }

    /// Records the state of a file that is about to change, for the next snapshot and for a
    /// rollback.
    fn record(&mut self, uuid: Uuid) {
        self.layout.record(uuid, || self.get(uuid).map(File::index));
        self.undo_log.record(uuid, || self.files.get(uuid).cloned());
    }

    /// Adds a file to the map by uuid, the totals and the indexes. The caller updates `names`.
    fn put(&mut self, uuid: Uuid, file: Rc<File>) {
        self.record(uuid);
        self.bytes += file.size();
        self.bucket_sizes.update(&file.name, None, Some(file.size()));
        self.checksum = self.checksum.wrapping_add(file.checksum());
        self.contents.add(uuid, &file);
        self.sums.add(&file);
        self.files.insert(uuid, file);
    }

    /// Removes a file from the map by uuid, the totals and the indexes. The caller updates `names`.
    fn take(&mut self, uuid: Uuid) -> Option<Rc<File>> {
        self.record(uuid);
        let file = self.files.remove(uuid)?;
        self.contents.remove(uuid, &file);
        self.sums.remove(&file);
        self.bytes -= file.size();
        self.bucket_sizes.update(&file.name, Some(file.size()), None);
        self.checksum = self.checksum.wrapping_sub(file.checksum());
        Some(file)
    }
}

/// Resolves a file reference. It is tried as an exact name, then as a uuid or a prefix of exactly
/// one uuid (at least 4 hexadecimal digits, dashes optional). A reference that begins with `/`,
/// which no name does, is only tried as the exact name after the `/`.
///
/// `named` looks up a name, and `range` returns the files in an inclusive range of uuids.
/// `describe` returns the uuid and the name of a candidate, for the refusal of an ambiguous prefix.
///
/// # Errors
/// If there is no such file, or several.
pub(crate) fn resolve<T, Files: Iterator<Item = T>>(
    reference: &str,
    named: impl FnOnce(&str) -> Option<T>,
    range: impl FnOnce(Uuid, Uuid) -> Files,
    describe: impl Fn(T) -> Option<(Uuid, FileName)>,
) -> Result<T, Refusal> {
    let exact = reference.strip_prefix('/');
    let name = exact.unwrap_or(reference);
    let not_found = || Refusal::NoSuchFile { file: truncated_name(name) };
    if let Some(found) = named(name) {
        return Ok(found);
    }
    if exact.is_some() {
        return Err(not_found());
    }

    // No file has that name, so try the reference as the beginning of a uuid.
    let (lowest, highest) = uuids_beginning_with(reference).ok_or_else(not_found)?;
    let mut matching = range(lowest, highest);
    let first = matching.next().ok_or_else(not_found)?;
    let others: Vec<_> = matching.by_ref().take(MAX_CANDIDATES - 1).collect();
    if others.is_empty() {
        return Ok(first);
    }

    let candidates = [first].into_iter().chain(others).filter_map(describe).collect();
    let more = matching.next().is_some();
    Err(Refusal::Ambiguous { prefix: truncated_name(reference), candidates, more })
}

/// Returns the lowest and the highest uuid that begin with `text`. Returns `None` unless `text`
/// consists of 4 to 32 hexadecimal digits, and any number of dashes.
fn uuids_beginning_with(text: &str) -> Option<(Uuid, Uuid)> {
    let mut value = 0_u128;
    let mut digits = 0;
    for character in text.chars().filter(|&character| character != '-') {
        value = value << 4 | u128::from(character.to_digit(16)?);
        digits += 1;
    }
    if !(MIN_PREFIX..=UUID_DIGITS).contains(&digits) {
        return None;
    }

    // The missing digits are all `0` in the lowest uuid, and all `f` in the highest.
    let missing_bits = 4 * (UUID_DIGITS - digits);
    let lowest = value << missing_bits;
    let highest = lowest | ((1_u128 << missing_bits) - 1);
    Some((Uuid::from_u128(lowest), Uuid::from_u128(highest)))
}

/// Returns the files by name, from `start` on. It takes the two maps instead of the catalogue, so
/// that a caller can borrow another field mutably.
fn by_name<'a>(
    names: &'a BTreeMap<FileName, Uuid>,
    files: &'a Shards,
    start: &str,
) -> impl Iterator<Item = &'a File> + use<'a> {
    names
        .range::<str, _>((Bound::Included(start), Bound::Unbounded))
        .filter_map(|(_, uuid)| Some(&**files.get(*uuid)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::content::Content;
    use crate::content::chunk_cache::ChunkCache;

    fn catalogue(files: &[(u128, &str)]) -> Catalogue {
        let mut catalogue = Catalogue::default();
        for &(uuid, name) in files {
            let name = FileName::new(name).unwrap();
            catalogue.insert(Uuid::from_u128(uuid), File::new(name, Content::default(), 1));
        }
        catalogue
    }

    fn resolved(catalogue: &Catalogue, reference: &str) -> Result<u128, Refusal> {
        catalogue.resolve(reference).map(|(uuid, _)| uuid.as_u128())
    }

    const A: u128 = 0x0f3a_0000_0000_0000_0000_0000_0000_0001;
    const B: u128 = 0x0f3a_0000_0000_0000_0000_0000_0000_0002;
    const C: u128 = 0x0f3b_ffff_ffff_ffff_ffff_ffff_ffff_ffff;

    #[test]
    fn resolves_name_uuid_or_uuid_prefix() {
        let files = catalogue(&[(A, "a"), (B, "b"), (C, "c")]);
        assert_eq!(resolved(&files, "b"), Ok(B));
        assert_eq!(resolved(&files, "0f3b"), Ok(C));
        assert_eq!(resolved(&files, "0F3B-ff"), Ok(C));
        assert_eq!(resolved(&files, "0f3a00000000-0000-0000-000000000002"), Ok(B));
        assert_eq!(resolved(&files, &Uuid::from_u128(A).to_string()), Ok(A));
        assert_eq!(resolved(&files, &Uuid::from_u128(C).to_string()), Ok(C));
    }

    #[test]
    fn an_exact_name_wins_over_a_uuid() {
        let named_like_a = Uuid::from_u128(A).to_string();
        let files = catalogue(&[(A, "a"), (B, named_like_a.as_str()), (C, "0f3a")]);
        assert_eq!(resolved(&files, &named_like_a), Ok(B));
        assert_eq!(resolved(&files, "0f3a"), Ok(C));
    }

    #[test]
    fn leading_slash_matches_exact_names_only() {
        let files = catalogue(&[(A, "a"), (C, "d/e")]);
        assert_eq!((resolved(&files, "/a"), resolved(&files, "/d/e")), (Ok(A), Ok(C)));
        let uuid = Uuid::from_u128(A).to_string();
        for name in ["0f3b", uuid.as_str(), "", "/a"] {
            let refusal = Refusal::NoSuchFile { file: name.into() };
            assert_eq!(resolved(&files, &format!("/{name}")), Err(refusal));
        }
    }

    #[test]
    fn unknown_reference_is_refused() {
        let files = catalogue(&[(A, "a")]);
        let too_long = format!("{A:032x}0");
        for reference in ["", "b", "0f3", "0f3b", "-", "0f3ag", "été", too_long.as_str()] {
            let refusal = Refusal::NoSuchFile { file: reference.into() };
            assert_eq!(resolved(&files, reference), Err(refusal));
        }
    }

    #[test]
    fn ambiguous_prefix_lists_up_to_five_files() {
        let names = ["a", "b", "c", "d", "e", "f"];
        let numbered: Vec<_> = names.iter().zip(A..).map(|(&name, uuid)| (uuid, name)).collect();
        for (count, listed, more_than_listed) in [(2, 2, false), (5, 5, false), (6, 5, true)] {
            match resolved(&catalogue(&numbered[..count]), "0f3a") {
                Err(Refusal::Ambiguous { prefix, candidates, more }) => {
                    assert_eq!((prefix.as_str(), more), ("0f3a", more_than_listed));
                    let found: Vec<_> = candidates
                        .iter()
                        .map(|(uuid, name)| (uuid.as_u128(), name.as_str()))
                        .collect();
                    assert_eq!(found, numbered[..listed]);
                }
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn removal_and_renaming_free_the_name() {
        let mut files = catalogue(&[(A, "a"), (B, "b")]);
        files.rename(Uuid::from_u128(A), FileName::new("c").unwrap(), 2).unwrap();
        files.remove(Uuid::from_u128(B));
        assert!(files.named("a").is_none() && files.named("b").is_none());
        assert_eq!(resolved(&files, "c"), Ok(A));
        assert_eq!((files.len(), files.names.len()), (1, 1));
    }

    #[test]
    fn rollback_restores_the_previous_state() {
        let mut files = catalogue(&[(A, "a"), (B, "b")]);
        let before = (files.checksum(), files.bytes(), files.len(), files.names.clone());
        let name = |text| FileName::new(text).unwrap();
        files.undo_log.begin();
        files.remove(Uuid::from_u128(A));
        files.rename(Uuid::from_u128(B), name("a"), 2).unwrap();
        files.insert(Uuid::from_u128(A), File::new(name("b"), Content::default(), 2));
        let b = Uuid::from_u128(B);
        let cache = ChunkCache::default();
        files.change(b, |file| file.grow(2, None, &cache, |it| it.append(&"x".into()))).unwrap();
        files.insert(Uuid::from_u128(C), File::new(name("c"), Content::default(), 2));
        files.rollback();
        assert_eq!((files.checksum(), files.bytes(), files.len(), files.names.clone()), before);
        assert_eq!((resolved(&files, "a"), resolved(&files, "b")), (Ok(A), Ok(B)));
    }
}
