//! Opens a point as a file store without contents, and then reads the contents that are wanted. If
//! those are all, that also verifies the checksum of the state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use jangada_client::Error;
use jangada_client::internal::StoreSettings;
use jangada_client::internal::api::Credentials;
use jangada_files::internal::{ArchivedFile, FileStoreArchiveExt, RestoreExt};
use jangada_files::{Answer, ChunkStore, ContentHash, FileStore, Query, RestoreError, Selection};
use jangada_raft::ChunkId;
use jangada_storage::internal::is_list;

use super::Point;
use super::chunks::{BATCH_BYTES, Chunks};
use crate::Result;

/// So many of the next chunks are considered for a fetch in advance.
const LOOKAHEAD: usize = 4096;
/// To wait for a request takes about as long as to read so many bytes.
const COST_OF_WAITING: u64 = 512 << 10;
/// How many batches of one content are fetched at a time.
const BATCHES_AHEAD: usize = 4;

/// Some files of a point.
pub struct Files {
    /// The files, by name. Locks are left out.
    pub files: Vec<ArchivedFile>,
    /// Where their contents are.
    pub chunks: Arc<Chunks>,
    /// What else the store had, if all files were asked for.
    pub settings: Option<StoreSettings>,
    /// Whether the files are those of a bucket that had settings, which they come without.
    pub lacks_settings: bool,
    /// Whether the name that was asked for is that of a lock.
    pub is_lock: bool,
    /// Says how many files are lost with their names, and why, if any are.
    pub loss: Option<String>,
    pub(super) index: u64,
}

/// Only a restore tells which chunks describe files, and which are contents. This guesses it from
/// the chunks so far that had about the same length, so that many can be fetched at a time.
#[derive(Default)]
struct Guess {
    /// The chunks that hints attribute to the contents of files. Few of them are needed, so they
    /// are counted apart from the blocks.
    contents: BTreeSet<ChunkId>,
    /// For each class of chunks, how many were skipped, and how many were needed.
    counts: BTreeMap<(bool, u32), (u64, u64)>,
    /// How many chunks of any length were skipped, and the bytes of all that were needed.
    skipped: u64,
    needed_bytes: u64,
}

impl Guess {
    /// Returns whether a chunk belongs to the contents, and its length as a power of two.
    fn class(&self, id: &ChunkId, length: usize) -> (bool, u32) {
        (self.contents.contains(id), length.max(1).ilog2())
    }

    fn learn(&mut self, id: &ChunkId, length: usize, was_needed: bool) {
        let (skipped, needed) = self.counts.entry(self.class(id, length)).or_default();
        *if was_needed { needed } else { skipped } += 1;
        match was_needed {
            true => self.needed_bytes += length as u64,
            false => self.skipped += 1,
        }
    }

    /// Whether it is worth fetching a chunk in advance.
    fn is_likely(&self, id: &ChunkId, length: usize) -> bool {
        match self.counts.get(&self.class(id, length)) {
            Some((skipped, needed)) => skipped * length as u64 <= needed * COST_OF_WAITING,
            None if self.contents.contains(id) => false,
            // Among small files, blocks of all lengths are needed.
            None => (self.skipped + 1) * length as u64 <= self.needed_bytes,
        }
    }
}

/// Lets a restore skip all contents.
struct Elsewhere;

impl ChunkStore for Elsewhere {
    fn chunk(&self, _: &ContentHash) -> Option<Bytes> {
        None
    }

    fn has_chunk(&self, _: &ContentHash) -> bool {
        true
    }
}

impl Point {
    /// Reads the names and attributes of the file or the folder with this name, or with `""` of all
    /// files. `progress` is called with the bytes that have been passed.
    pub async fn files(&self, name: &str, progress: &dyn Fn(u64)) -> Result<Files> {
        if let Some(machine) = self.machine() {
            let why =
                format!("the point is a state of `{}`, which has no files", machine.escape_debug());
            return Err(Error::InvalidRequest(why));
        }
        let (mut chunks, leaves) = self.chunks().await?;
        let part = match chunks.only_for(name, &leaves).filter(|_| !name.is_empty()) {
            Some(needed) => Some(self.store(&mut chunks, &needed, true, progress).await?),
            None => None,
        };
        // Only the whole state tells how many files are lost.
        let (store, loss) = match part {
            Some(sound @ (_, None)) => sound,
            _ => self.store(&mut chunks, &leaves, false, progress).await?,
        };
        // If a file and a folder have one name, only a `/` at its end selects the folder.
        let is_file = !name.ends_with('/')
            && store
                .archived_files(name)
                .next()
                .is_some_and(|it| it.details.info.name.as_str() == name);
        let (locks, files): (Vec<_>, _) = store
            .archived_files(name)
            .take(if is_file { 1 } else { usize::MAX })
            .filter(|it| is_in(it, name))
            .partition(|it| it.details.lock.is_some());
        // The loss of other files does not concern the reader of this one.
        let (loss, is_lock) = (loss.filter(|_| !is_file), is_file && !locks.is_empty());
        let settings = Some(settings_of(&store, &locks));
        let bucket = name.strip_suffix('/').unwrap_or(name);
        let mut buckets = settings.iter().flat_map(|it| &it.buckets);
        let lacks_settings =
            buckets.any(|(it, saved)| it == bucket && *saved != Default::default());
        let (chunks, settings) = (Arc::new(chunks), settings.filter(|_| name.is_empty()));
        Ok(Files {
            files,
            chunks,
            settings,
            lacks_settings,
            is_lock,
            loss,
            index: self.record.index,
        })
    }

    /// Restores a store from the `leaves` of its snapshot, which lack some blocks of files if it
    /// `is_partial`. Also says what is lost.
    async fn store(
        &self,
        chunks: &mut Chunks,
        leaves: &[ChunkId],
        is_partial: bool,
        progress: &dyn Fn(u64),
    ) -> Result<(FileStore, Option<String>)> {
        let mut empty = FileStore::default();
        empty.set_chunk_store(Box::new(Elsewhere));
        let (mut restore, mut fetched) = (empty.restore(), BTreeMap::new());
        let (mut passed, mut fault) = (0, None);
        let unusable = |why: &dyn ToString| {
            Error::Damaged(format!(
                "the point {} cannot be opened: {}",
                self.summary.id,
                why.to_string()
            ))
        };
        let invalid = |error: RestoreError| unusable(&error);
        let mut guess = Guess { contents: chunks.contents_among(leaves), ..Guess::default() };
        for (place, &id) in leaves.iter().enumerate() {
            // The blocks of files begin after the header.
            if is_partial && place == 1 {
                restore.skip_lost();
            }
            let length = chunks.length(&id).unwrap_or(0);
            let is_needed = is_list(&id) || !restore.skip(ContentHash(id.0)).map_err(invalid)?;
            guess.learn(&id, length, is_needed);
            passed += length as u64;
            if is_needed && !fetched.contains_key(&id) {
                let likely =
                    |id: &ChunkId| chunks.stored_length(id).filter(|it| guess.is_likely(id, *it));
                let next = &leaves[place + 1..leaves.len().min(place + LOOKAHEAD)];
                let batch = batches(next, |id| likely(id).unwrap_or(0)).next();
                let ahead = batch.into_iter().flatten().filter(|id| likely(id).is_some());
                let mut wanted = Vec::from_iter(ahead.copied().chain([id]));
                wanted.retain(|id| !fetched.contains_key(id));
                let found = chunks.fetch(wanted.clone()).await?.found;
                fetched.extend(wanted.into_iter().map(|id| (id, found.get(&id).cloned())));
                progress(passed);
            }
            match fetched.remove(&id).flatten() {
                _ if !is_needed => {}
                Some(bytes) => {
                    restore.feed(ContentHash(id.0), &bytes).map_err(invalid)?;
                    chunks.remember(id, bytes);
                }
                None => {
                    restore.skip_lost();
                    fault.get_or_insert_with(|| chunks.fault(&id));
                }
            }
        }
        let damage = (is_partial || fault.is_some()).then(|| restore.accept_losses()).flatten();
        let loss = match (fault, damage.map(|it| it.missing_files)) {
            (None, _) | (_, Some(0)) => None,
            (Some(fault), Some(count)) => Some(format!(
                "the whole point has lost {count} of its files with their names, because {fault}"
            )),
            (Some(fault), None) => return Err(unusable(&fault)),
        };
        Ok((restore.finish(self.record.index).map_err(invalid)?, loss))
    }
}

/// Whether a file has this name, or is in the folder with it.
fn is_in(file: &ArchivedFile, name: &str) -> bool {
    let is_folder = name.is_empty() || name.ends_with('/');
    file.details
        .info
        .name
        .as_str()
        .strip_prefix(name)
        .is_some_and(|rest| is_folder || rest.is_empty() || rest.starts_with('/'))
}

fn settings_of(store: &FileStore, locks: &[ArchivedFile]) -> StoreSettings {
    let mut settings = StoreSettings {
        buckets: BTreeMap::new(),
        credentials: Credentials { keys: Vec::new(), tokens: Vec::new() },
        capacity: store.usage().capacity,
        locks: locks.iter().map(|it| it.details.info.name.to_string()).collect(),
        uploads: Vec::new(),
    };
    let mut queries = vec![
        Query::AccessKeys { id: None },
        Query::Tokens { known: None },
        Query::Multiparts { selection: Selection::new(""), after_id: None },
        Query::Buckets { after: None },
    ];
    while let Some(query) = queries.pop() {
        match Answer::decode(&store.query(&query.encode())) {
            Ok(Answer::AccessKeys(keys)) => settings.credentials.keys = keys,
            Ok(Answer::Tokens { tokens, .. }) => settings.credentials.tokens = tokens,
            Ok(Answer::Multiparts(page)) => {
                settings.uploads.extend(page.uploads.into_iter().map(|it| it.upload.name));
            }
            Ok(Answer::Buckets { buckets, more }) => {
                queries.extend(
                    more.then(|| Query::Buckets {
                        after: buckets.last().map(|it| it.name.clone()),
                    }),
                );
                settings.buckets.extend(buckets.into_iter().map(|it| (it.name, it.settings)));
            }
            other => unreachable!("invariant: a store describes what it has, not {other:?}"),
        }
    }
    settings
}

/// Cuts items into batches that are worth one fetch each. A larger item is a batch by itself.
pub fn batches<T>(mut items: &[T], bytes: impl Fn(&T) -> usize) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let mut sum = 0;
        let fitting = items.iter().take_while(|item| {
            sum += bytes(item);
            sum <= BATCH_BYTES
        });
        items.split_off(..fitting.count().max(1))
    })
}

impl Files {
    /// Returns those of the files whose names are `wanted`, without the settings.
    #[must_use]
    pub fn only(&self, wanted: &dyn Fn(&str) -> bool) -> Self {
        let files =
            self.files.iter().filter(|it| wanted(it.details.info.name.as_str())).cloned().collect();
        Self {
            files,
            chunks: self.chunks.clone(),
            settings: None,
            lacks_settings: self.lacks_settings,
            is_lock: false,
            loss: self.loss.clone(),
            index: self.index,
        }
    }

    /// Returns the file with this name.
    pub fn named(&self, name: &str) -> Option<&ArchivedFile> {
        let place = self.files.binary_search_by_key(&name, |it| it.details.info.name.as_str());
        self.files.get(place.ok()?)
    }
}

impl Chunks {
    /// Reads the extents of a content, in order, some at a time.
    pub fn stream<'a>(
        &'a self,
        extents: &'a [(ContentHash, Range<usize>)],
    ) -> impl Stream<Item = Result<Vec<Bytes>>> + Send + Unpin + 'a {
        let read = move |batch| async move { self.fetch_extents(batch).await?.pieces(batch) };
        stream::iter(batches(extents, |(_, range)| range.len()))
            .map(read)
            .buffered(BATCHES_AHEAD)
            .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANY: &ChunkId = &ChunkId([0; 32]);

    #[test]
    fn chunks_are_fetched_in_advance_if_their_like_was_needed_often_enough() {
        let mut guess = Guess::default();
        guess.learn(ANY, 200 << 10, true);
        assert!(guess.is_likely(ANY, 9 << 10) && !guess.is_likely(ANY, 300 << 10));
        guess.learn(ANY, 40 << 10, true);
        (0..10).for_each(|_| guess.learn(ANY, 40 << 10, false));
        assert!(guess.is_likely(ANY, 150 << 10) && guess.is_likely(ANY, 40 << 10));
        (0..10).for_each(|_| guess.learn(ANY, 40 << 10, false));
        assert!(!guess.is_likely(ANY, 40 << 10) && !guess.is_likely(ANY, 1 << 20));
    }

    #[test]
    fn contents_are_not_fetched_in_advance_for_being_as_long_as_a_block() {
        let content = ChunkId([1; 32]);
        let mut guess = Guess { contents: [content].into(), ..Guess::default() };
        guess.learn(ANY, 60 << 10, true);
        assert!(!guess.is_likely(&content, 40 << 10) && !guess.is_likely(&content, 20 << 10));
        // The lists of a large file's pieces are among the contents.
        guess.learn(&content, 9 << 10, true);
        assert!(guess.is_likely(&content, 9 << 10));
    }
}
