//! Locates chunks in a set of packs, using the indexes of those packs.
//!
//! A chunk is either stored verbatim at a *place* in a pack, or is *spliced*: joined from slices of
//! *blobs*, which are themselves stored verbatim. A *fault* is a message that says why a pack is
//! missing, unreadable or altered. The *leaves* of a snapshot are its chunks in order, without the
//! lists.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use jangada_client::Error;
use jangada_raft::ChunkId;
use jangada_storage::internal::is_list;
use tokio::sync::OnceCell;

use super::Point;
use crate::Result;
use crate::format::hint::{Hint, Mark};
use crate::format::key::{SALT_BYTES, TAG_BYTES};
use crate::format::metadata::MetadataCopy;
use crate::format::pack::PackIndex;
use crate::format::pack_id::PackId;
use crate::format::splice::Splice;
use crate::format::{Archive, altered};
use crate::store::PARALLEL;

/// The size limit of the cache. Blocks are cached after their file names have been read, because
/// they also hold the contents of small files.
const MAX_CACHED: usize = 256 << 20;

/// The chunks of some packs of one series.
pub struct Chunks {
    pub(super) archive: Archive,
    pub(super) series: String,
    pub(super) packs: Vec<Pack>,
    /// The locations of the chunks and blobs that are stored verbatim. Several packs may store the
    /// same one.
    pub(super) places: BTreeSet<(ChunkId, Place)>,
    /// The splices of each spliced chunk. An outdated splice may refer to blobs that no pack has.
    pub(super) splices: BTreeMap<ChunkId, Vec<Splice>>,
    /// The faults of the packs whose chunks are unknown, because no copy of their index is intact.
    pub(super) unknown_packs: Vec<String>,
    /// The cached chunks, and their total size in bytes.
    pub(super) cache: (BTreeMap<ChunkId, Bytes>, usize),
    /// The fallback for lost chunks: all packs that the series currently keeps. They are opened
    /// when the first chunk turns out to be lost.
    ///
    /// The outer `None` disables the fallback. The inner `None` means that the series keeps exactly
    /// the packs in `packs`.
    pub(super) later: Option<OnceCell<Option<Box<Chunks>>>>,
}

pub(super) struct Pack {
    pub(super) id: PackId,
    pub(super) salt: [u8; SALT_BYTES],
    hints: Vec<(u32, Hint)>,
    /// The first fault that was found in the pack.
    pub(super) fault: OnceLock<String>,
    /// The pack's metadata copy, which is read on first use; `None` if the copy is missing or
    /// corrupted.
    copy: OnceCell<Option<MetadataCopy>>,
}

/// The location of a chunk or blob in a pack.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Place {
    /// The position of its pack in [`Chunks::packs`].
    pub(super) pack: u32,
    /// Its number in the pack, from 1.
    pub(super) number: u32,
    /// The byte offset in the pack at which the encrypted chunk begins.
    pub(super) start: u32,
    pub(super) end: u32,
}

impl Archive {
    /// Reads the index of a pack. If the pack is missing or corrupted, reads the index from the
    /// metadata copy instead, and also returns the pack's fault.
    pub(crate) async fn index_or_copy(
        &self,
        series: &str,
        id: PackId,
    ) -> Result<(PackIndex, Option<String>)> {
        let name = id.name_in(series);
        match self.pack_index(&name).await {
            Err(Error::Damaged(fault)) => match self.intact_copy(series, id).await? {
                Some(copy) => Ok((self.open_index(&name, &copy.front)?, Some(fault))),
                None => Err(Error::Damaged(fault)),
            },
            index => Ok((index?, None)),
        }
    }

    /// Reads the metadata copy of a pack; `None` if the copy is missing or corrupted.
    async fn intact_copy(&self, series: &str, id: PackId) -> Result<Option<MetadataCopy>> {
        match self.metadata_copy(&id.copy_name_in(series)).await {
            Err(Error::Damaged(_)) => Ok(None),
            copy => copy,
        }
    }
}

impl Point {
    /// Reads the indexes of all packs that its series keeps.
    pub(crate) async fn chunks_of_series(&self) -> Result<Chunks> {
        let (archive, series, catalogue) = &*self.series;
        Chunks::open(archive, series, &catalogue.kept_packs()).await
    }
}

impl Chunks {
    /// Reads the indexes of some packs. A corrupted pack is only recorded; the call fails only if
    /// the object store fails.
    pub(crate) async fn open(archive: &Archive, series: &str, ids: &[PackId]) -> Result<Self> {
        let mut chunks = Self {
            archive: archive.clone(),
            series: series.to_owned(),
            packs: Vec::new(),
            places: BTreeSet::new(),
            splices: BTreeMap::new(),
            unknown_packs: Vec::new(),
            cache: (BTreeMap::new(), 0),
            later: None,
        };
        let read = |id| async move { (id, archive.index_or_copy(series, id).await) };
        let mut indexes = stream::iter(ids.to_vec()).map(read).buffered(PARALLEL);
        while let Some((id, read)) = indexes.next().await {
            match read {
                Ok((index, fault)) => chunks.add(id, index, fault),
                Err(Error::Damaged(fault)) => chunks.unknown_packs.push(fault),
                Err(error) => return Err(error),
            }
        }
        Ok(chunks)
    }

    /// Makes fetches look for lost chunks in the other packs of the series. Since the catalogue was
    /// read, a leader may have uploaded those chunks again, or rewritten their pack.
    pub(super) fn with_later_packs(self) -> Self {
        Self { later: Some(OnceCell::new()), ..self }
    }

    fn add(&mut self, id: PackId, index: PackIndex, fault: Option<String>) {
        let pack = self.packs.len() as u32;
        let mut start = index.start as u32;
        for (number, (id, length)) in (1..).zip(index.chunks) {
            let end = start + length + TAG_BYTES as u32;
            self.places.insert((id, Place { pack, number, start, end }));
            start = end;
        }
        for (id, splice) in index.spliced {
            self.splices.entry(id).or_insert_with(|| Vec::with_capacity(1)).push(splice);
        }
        let fault = fault.map_or_else(OnceLock::new, OnceLock::from);
        let copy = OnceCell::new();
        self.packs.push(Pack { id, salt: index.salt, hints: index.hints, fault, copy });
    }

    pub(super) fn places_of(&self, id: &ChunkId) -> impl Iterator<Item = Place> + use<'_> {
        let id = *id;
        self.places
            .range((id, Place::default())..)
            .map_while(move |&(stored, place)| (stored == id).then_some(place))
    }

    /// Returns the splices of a chunk whose blobs are all present in the packs.
    pub(super) fn splices_of(&self, id: &ChunkId) -> impl Iterator<Item = &Splice> + use<'_> {
        let is_whole = |it: &&Splice| it.iter().all(|it| self.stored_length(&it.blob).is_some());
        self.splices.get(id).into_iter().flatten().filter(is_whole)
    }

    /// Returns the IDs from which a chunk can be read: those of its blobs, followed by its own.
    pub(super) fn sources(&self, id: ChunkId) -> impl Iterator<Item = ChunkId> {
        self.splices_of(&id).flatten().map(|it| it.blob).chain([id])
    }

    /// Whether a chunk may be unreadable: no pack has it, or a pack that stores it or one of its
    /// blobs has a known fault.
    pub(super) fn is_in_doubt(&self, id: ChunkId) -> bool {
        let mut places = self.sources(id).flat_map(|it| self.places_of(&it));
        self.length(&id).is_none()
            || places.any(|it| self.packs[it.pack as usize].fault.get().is_some())
    }

    /// Returns the length of a chunk, if the packs have it.
    pub(super) fn length(&self, id: &ChunkId) -> Option<usize> {
        let spliced = || Some(self.splices_of(id).next()?.iter().map(|it| it.range().len()).sum());
        self.stored_length(id).or_else(spliced)
    }

    /// Returns the length of a chunk that is stored verbatim.
    pub(crate) fn stored_length(&self, id: &ChunkId) -> Option<usize> {
        self.places_of(id).next().map(|it| (it.end - it.start) as usize - TAG_BYTES)
    }

    /// Returns what a metadata copy has for a chunk: the chunk itself, or a block without the
    /// contents of its small files.
    pub(super) async fn copy_of(&self, id: &ChunkId) -> Result<Option<Bytes>> {
        for place in Vec::from_iter(self.places_of(id)) {
            let Pack { id: pack, copy, .. } = &self.packs[place.pack as usize];
            let copy =
                copy.get_or_try_init(|| self.archive.intact_copy(&self.series, *pack)).await?;
            if let Some(chunk) = copy.as_ref().and_then(|it| it.chunk(id)) {
                return Ok(Some(Bytes::copy_from_slice(chunk)));
            }
        }
        Ok(None)
    }

    pub(super) fn hint_of(&self, id: &ChunkId) -> Option<&Hint> {
        let place = self.places_of(id).next()?;
        let hints = &self.packs[place.pack as usize].hints;
        let position = hints.binary_search_by_key(&place.number, |(number, _)| *number).ok()?;
        let (_, hint) = &hints[position];
        Some(hint)
    }

    /// Returns the blocks of files whose hints are selected, those of the newest packs first.
    pub(crate) fn blocks(&self, is_selected: &dyn Fn(&Hint) -> bool) -> Vec<ChunkId> {
        let is_wanted = |id| self.hint_of(id).is_some_and(is_selected);
        let mut blocks = Vec::from_iter(self.places.iter().filter(|(id, _)| is_wanted(id)));
        blocks.sort_by_key(|(_, place)| Reverse(*place));
        blocks.into_iter().map(|(id, _)| *id).collect()
    }

    /// Returns the `leaves` that are needed to read the file or folder `name`. A block whose hint
    /// rules out that name is left out, together with the contents of its files.
    ///
    /// Returns `None` if nothing can be left out, or if a list is lost.
    pub(super) fn only_for(&self, name: &str, leaves: &[ChunkId]) -> Option<Vec<ChunkId>> {
        // A list appears among the leaves only if it could not be read.
        if leaves.iter().any(is_list) {
            return None;
        }
        let (header, mut rest) = leaves.split_first()?;
        let mark = Mark::of(name);
        let mut needed = vec![*header];
        while let Some(hint) = self.hint_of(rest.first()?) {
            let content_chunks = usize::try_from(hint.chunks).ok()?;
            let with_contents = rest.split_off(..content_chunks.checked_add(1)?)?;
            if hint.may_have(mark) {
                needed.extend(with_contents);
            }
        }
        needed.extend(rest);
        (needed.len() < leaves.len()).then_some(needed)
    }

    /// Returns the chunks of a snapshot that the hints attribute to the contents of files.
    pub(super) fn contents_among(&self, leaves: &[ChunkId]) -> BTreeSet<ChunkId> {
        let mut contents = BTreeSet::new();
        let mut rest = leaves.iter();
        while let Some(id) = rest.next() {
            let count = self.hint_of(id).map_or(0, |hint| hint.chunks);
            contents.extend(rest.by_ref().take(usize::try_from(count).unwrap_or(usize::MAX)));
        }
        contents
    }

    /// Keeps a chunk for later fetches, if there is room.
    pub(super) fn remember(&mut self, id: ChunkId, bytes: Bytes) {
        let (cached, cached_bytes) = &mut self.cache;
        if *cached_bytes + bytes.len() <= MAX_CACHED {
            *cached_bytes += bytes.len();
            cached.insert(id, bytes);
        }
    }

    /// Says why a chunk or a blob could not be fetched.
    pub(super) fn fault(&self, id: &ChunkId) -> Error {
        let pack = self.places_of(id).next().map(|it| &self.packs[it.pack as usize]);
        Error::Damaged(match (pack, &self.unknown_packs[..]) {
            (Some(Pack { id, fault, .. }), _) => match fault.get() {
                Some(fault) => fault.clone(),
                None => return altered(&id.name_in(&self.series)),
            },
            (None, []) => "a chunk that the restore point needs is in none of its packs".to_owned(),
            (None, [only]) => only.clone(),
            (None, [first, more @ ..]) => {
                format!("{first}, and {} more packs cannot be read", more.len())
            }
        })
    }
}
