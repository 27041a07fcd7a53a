//! Finds the chunks that are still stored in the packs of a series, although no retained restore
//! point needs them. The leader uses the result to decide which packs to rewrite.
//!
//! The search is a mark and sweep. Each point is a tree of chunks, whose inner nodes are *lists* of
//! chunk IDs, so the lists alone tell which chunks to mark. A *spliced* chunk is stored as slices
//! of *blobs*, which are pieces of deduplicated data, so marking such a chunk also marks its blobs.

use std::collections::BTreeSet;

use jangada_client::Error;
use jangada_raft::ChunkId;
use jangada_storage::internal::{is_list, listed};

use super::{Chunks, Point};
use crate::Result;
use crate::format::Archive;
use crate::format::catalogue::Catalogue;
use crate::format::pack_id::PackId;

/// The stored chunks that no restore point of a catalogue needs.
#[derive(Default)]
pub(crate) struct Garbage {
    pub(crate) chunks: BTreeSet<ChunkId>,
    /// The packs that contain such chunks. Unneeded lists do not count: a list holds only hashes,
    /// so it is not worth rewriting a pack.
    pub(crate) packs: BTreeSet<PackId>,
}

impl Archive {
    /// Finds the garbage of a series. Reads the lists of all retained points, and the indexes of
    /// all packs that those points need.
    ///
    /// # Errors
    /// [`Error::Damaged`] if an index or a list is lost, because any chunk may be needed then.
    pub(crate) async fn garbage(&self, series: &str, catalogue: &Catalogue) -> Result<Garbage> {
        let chunks = Chunks::open(self, series, &catalogue.kept_packs()).await?;
        // `unknown_packs` has an error message for each pack whose index is lost.
        if let Some(fault) = chunks.unknown_packs.first() {
            return Err(Error::Damaged(fault.clone()));
        }

        // Mark every chunk that a restore point refers to, and the blobs of the spliced chunks.
        let roots = Vec::from_iter(catalogue.points.iter().map(|it| ChunkId(it.root)));
        let lists = chunks.lists(roots.clone()).await?;
        let mut needed = BTreeSet::new();
        for id in roots.into_iter().chain(lists.values().flat_map(|it| listed(it))) {
            if is_list(&id) && !lists.contains_key(&id) {
                return Err(chunks.fault(&id));
            }
            let is_newly_marked = needed.insert(id);
            if is_newly_marked {
                for splice in chunks.splices.get(&id).into_iter().flatten() {
                    needed.extend(splice.iter().map(|slice| slice.blob));
                }
            }
        }

        // Everything else in the packs is garbage.
        let mut garbage = Garbage::default();
        for (id, place) in chunks.places.iter().filter(|(id, _)| !needed.contains(id)) {
            garbage.chunks.insert(*id);
            if !is_list(id) {
                garbage.packs.insert(chunks.packs[place.pack as usize].id);
            }
        }
        garbage.chunks.extend(chunks.splices.keys().filter(|id| !needed.contains(id)));
        Ok(garbage)
    }
}

impl Point {
    /// Returns the names of the packs in this point's series that hold data which no retained point
    /// needs.
    pub async fn packs_with_garbage(&self) -> Result<Vec<String>> {
        let (archive, series, catalogue) = &*self.series;
        let packs = archive.garbage(series, catalogue).await?.packs;
        Ok(packs.into_iter().map(|it| it.name_in(series)).collect())
    }
}
