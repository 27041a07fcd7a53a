//! Reads a bounded part of a pack by the code that a restore uses, so that a leader can test its
//! archive without downloading all of it.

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
    /// Consecutive chunks of about so many `bytes`. They begin at the chunk with the number `start`,
    /// and wrap around at the end of the pack.
    Window { start: u64, bytes: usize },
}

/// What a read of some chunks of a pack has found.
pub(crate) struct Sample {
    /// The size of the index and of the chunks.
    pub(crate) bytes: usize,
    /// What is wrong with the pack, even if its metadata copy has made up for that.
    pub(crate) fault: Option<String>,
    /// The chunks that neither the pack nor its metadata copy has delivered; `None` if not even their
    /// IDs are known.
    lost: Option<Vec<ChunkId>>,
}

impl Archive {
    /// Reads the index of a pack, and some of its chunks. It fails only if the whole store does.
    pub(crate) async fn sample(
        &self,
        series: &str,
        pack: PackId,
        selection: Selection,
    ) -> Result<Sample> {
        let chunks = Chunks::open(self, series, &[pack]).await?;
        if let Some(fault) = chunks.unknown_packs.first() {
            return Ok(Sample { bytes: 0, fault: Some(fault.clone()), lost: None });
        }

        let mut ids = chunks.select(selection);
        let index_bytes = chunks.places.iter().map(|(_, place)| place.start).min().unwrap_or(0);
        let chunk_bytes: usize = ids.iter().filter_map(|id| chunks.stored_length(id)).sum();
        let found = chunks.fetch(ids.clone()).await?.found;
        ids.retain(|id| !found.contains_key(id));

        let of_pack = chunks.packs.first().and_then(|it| it.fault.get().cloned());
        let fault = of_pack.or_else(|| ids.first().map(|id| chunks.fault(id).to_string()));
        Ok(Sample { bytes: index_bytes as usize + chunk_bytes, fault, lost: Some(ids) })
    }

    /// Whether a restore would find all that a sample has lost, in the other packs of the series.
    pub(crate) async fn makes_up_for(&self, series: &str, sample: &Sample) -> Result<bool> {
        let Some(lost) = &sample.lost else { return Ok(false) };
        let chunks = Chunks::open(self, series, &[]).await?.with_later_packs();
        match chunks.fetch(lost.clone()).await {
            Ok(fetched) => Ok(lost.iter().all(|id| fetched.found.contains_key(id))),
            Err(Error::Damaged(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl Chunks {
    fn select(&self, selection: Selection) -> Vec<ChunkId> {
        let (start, bytes) = match selection {
            Selection::Chunk(id) => return vec![id],
            Selection::Window { start, bytes } => (start, bytes),
        };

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
