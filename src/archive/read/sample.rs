//! Reads a *sample*, which is a bounded part of a pack, through the same code as a restore. A
//! leader can thus test its archive without downloading all of it.

use jangada_client::Error;
use jangada_raft::ChunkId;

use super::Chunks;
use crate::Result;
use crate::format::Archive;
use crate::format::pack_id::PackId;

/// Selects some chunks of a pack.
#[derive(Clone, Copy)]
pub(crate) enum Selection {
    /// The chunk with this ID.
    Chunk(ChunkId),
    /// Consecutive chunks that total about `bytes`. They begin at the position `start`, modulo the
    /// number of chunks, and wrap around at the end of the pack.
    Window { start: u64, bytes: usize },
}

/// The result of reading a sample.
pub(crate) struct Sample {
    /// The number of bytes in the pack's index and in the selected chunks.
    pub(crate) bytes: usize,
    /// The error message if the pack is missing or corrupted. It is set even if the pack's metadata
    /// copy, a second object with its index, lists and blocks, supplied the affected data.
    pub(crate) fault: Option<String>,
    /// The chunks that could be read from neither the pack nor its metadata copy; `None` if the
    /// index is lost, so that their IDs are unknown.
    lost: Option<Vec<ChunkId>>,
}

impl Archive {
    /// Reads the index of a pack, and some of its chunks. Fails only if the whole object store
    /// fails.
    pub(crate) async fn sample(
        &self,
        series: &str,
        pack: PackId,
        selection: Selection,
    ) -> Result<Sample> {
        let chunks = Chunks::open(self, series, &[pack]).await?;
        // `unknown_packs` has an error message if no copy of the pack's index is intact.
        if let Some(fault) = chunks.unknown_packs.first() {
            return Ok(Sample { bytes: 0, fault: Some(fault.clone()), lost: None });
        }

        let mut ids = chunks.select(selection);
        // The index ends where the first chunk begins.
        let index_bytes = chunks.places.iter().map(|(_, place)| place.start).min().unwrap_or(0);
        let chunk_bytes: usize = ids.iter().filter_map(|id| chunks.stored_length(id)).sum();

        let found = chunks.fetch(ids.clone()).await?.found;
        ids.retain(|id| !found.contains_key(id));
        let lost = ids;

        // Report the fault that the fetch has recorded for the pack, or else why a chunk is lost.
        let pack_fault = chunks.packs.first().and_then(|it| it.fault.get().cloned());
        let fault = pack_fault.or_else(|| lost.first().map(|id| chunks.fault(id).to_string()));
        Ok(Sample { bytes: index_bytes as usize + chunk_bytes, fault, lost: Some(lost) })
    }

    /// Returns whether a restore would find all lost chunks of a sample in the other packs of the
    /// series.
    pub(crate) async fn makes_up_for(&self, series: &str, sample: &Sample) -> Result<bool> {
        let Some(lost) = &sample.lost else { return Ok(false) };

        // Open no pack, so that the fetch falls back to all packs that the latest catalogue keeps.
        let chunks = Chunks::open(self, series, &[]).await?.with_later_packs();
        match chunks.fetch(lost.clone()).await {
            Ok(fetched) => Ok(lost.iter().all(|id| fetched.found.contains_key(id))),
            Err(Error::Damaged(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl Chunks {
    /// Returns the IDs of the selected chunks. `self` must have exactly one pack open.
    fn select(&self, selection: Selection) -> Vec<ChunkId> {
        let (start, bytes) = match selection {
            Selection::Chunk(id) => return vec![id],
            Selection::Window { start, bytes } => (start, bytes),
        };

        // Order the chunks by their offset in the pack, beginning at the start of the window.
        let mut places = Vec::from_iter(&self.places);
        places.sort_by_key(|(_, place)| *place);
        let first = start.checked_rem(places.len() as u64).unwrap_or(0);
        places.rotate_left(first as usize);

        let mut selected = Vec::new();
        let mut sum = 0;
        for (id, place) in places {
            if sum >= bytes {
                break;
            }
            selected.push(*id);
            sum += (place.end - place.start) as usize;
        }
        selected
    }
}
