//! Reads every byte that some points need, and says what is damaged.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use jangada_client::Error;
use jangada_raft::ChunkId;
use jangada_storage::internal::{is_list, listed};
use serde::Serialize;

use super::{Chunks, Point};
use crate::Result;
use crate::format::splice::is_blob;
use crate::format::{Archive, missing};

const PACKS_AT_ONCE: usize = 4;

/// What a verification has found.
#[derive(Default, Debug, Serialize)]
pub struct Verdict {
    /// The number of objects that were read.
    pub objects: u64,
    /// The bytes of their chunks.
    pub bytes: u64,
    /// What is wrong. It is empty if all is sound.
    pub faults: BTreeSet<String>,
    /// The points that need a missing or altered chunk.
    pub damaged_points: Vec<String>,
    /// The files that the last point of a series cannot restore.
    pub damaged_files: Vec<String>,
}

impl Verdict {
    /// Records damage, and passes any other error on.
    fn note<T>(&mut self, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(Error::Damaged(fault)) => {
                self.faults.insert(fault);
                Ok(None)
            }
            other => other.map(Some),
        }
    }
}

impl Chunks {
    /// Whether the packs have a chunk, and nothing that it is read from is `bad`.
    fn has_sound(&self, id: &ChunkId, bad: &BTreeSet<ChunkId>) -> bool {
        self.length(id).is_some() && !self.sources(*id).iter().any(|it| bad.contains(it))
    }
}

impl Archive {
    /// Reads all catalogues, and all packs of these points, and rebuilds the last state of each
    /// series among them. `progress` is called with the number of packs read and their total.
    pub async fn verify(
        &self,
        points: &[&Point],
        progress: &dyn Fn(usize, usize),
    ) -> Result<Verdict> {
        let mut verdict = Verdict::default();
        for (series, versions) in self.all_series().await? {
            for version in versions {
                verdict.note(self.catalogue(&version.name_in(&series)).await)?;
                verdict.objects += 1;
            }
        }
        let mut packs = BTreeSet::new();
        points.iter().for_each(|it| packs.extend(it.packs()));
        let (mut bad_packs, mut bad_chunks) = (BTreeSet::new(), BTreeSet::new());
        let mut read =
            stream::iter(&packs).map(|name| self.read_pack(name)).buffered(PACKS_AT_ONCE);
        for (done, name) in packs.iter().enumerate() {
            progress(done, packs.len());
            let (chunks, bad) = read.next().await.expect("invariant: each pack is read")?;
            verdict.objects += 1;
            verdict.bytes +=
                chunks.ids().iter().filter_map(|id| chunks.length(id)).sum::<usize>() as u64;
            if let Some(fault) = bad
                .first()
                .map(|id| chunks.fault(id).to_string())
                .or(chunks.faults.first().cloned())
            {
                verdict.faults.insert(fault);
                bad_packs.insert(name);
            }
            bad_chunks.extend(bad);
        }
        for of_series in points.chunk_by(|one, other| one.series() == other.series()) {
            let (suspects, others): (Vec<_>, Vec<_>) = of_series
                .iter()
                .partition(|point| point.packs().iter().any(|it| bad_packs.contains(it)));
            verdict.damaged_points.extend(self.incomplete(&suspects, &bad_chunks).await?);
            for id in self.incomplete(&others, &BTreeSet::new()).await? {
                verdict.faults.insert(format!("the point {id} needs a chunk that no pack has"));
                verdict.damaged_points.push(id);
            }
        }
        if verdict.damaged_points.is_empty() {
            // The leader has sent again all that the missing packs had.
            verdict.faults.retain(|fault| !bad_packs.iter().any(|it| *fault == missing(it)));
        }
        for last in
            points.chunk_by(|one, other| one.series() == other.series()).filter_map(<[_]>::last)
        {
            if last.machine().is_some() {
                verdict.note(last.write_backup(&mut |_| Ok(())).await)?;
            } else if let Some(files) = verdict.note(last.files("", &|_| {}).await)? {
                verdict.faults.extend(files.loss);
                for file in files.files {
                    let ids = file.extents.iter().map(|(id, _)| ChunkId(id.0));
                    let doubtful = ids.filter(|id| !files.chunks.has_sound(id, &bad_chunks));
                    for id in doubtful {
                        if verdict.note(files.chunks.fetch(vec![id]).await?.chunk(&id))?.is_none() {
                            verdict.damaged_files.push(file.details.info.name.to_string());
                            break;
                        }
                    }
                }
            }
        }
        Ok(verdict)
    }

    /// Names those of some points of one series that need a `bad` chunk, or one that no pack has.
    async fn incomplete(&self, points: &[&Point], bad: &BTreeSet<ChunkId>) -> Result<Vec<String>> {
        let Some(first) = points.first() else { return Ok(Vec::new()) };
        let ((_, series, catalogue), mut chunks) = (&*first.series, Chunks::new(self.clone()));
        let records = Vec::from_iter(points.iter().map(|it| it.record));
        let mut kept = Vec::from_iter(catalogue.packs.iter());
        kept.retain(|(_, it)| it.serves_any(&catalogue.points));
        // Of a chunk that several packs have, the last copy is read.
        kept.sort_by_cached_key(|(_, it)| it.serves_any(&records));
        chunks.add_packs(&Vec::from_iter(kept.iter().map(|(id, _)| id.name_in(series)))).await?;
        let root = |point: &&Point| ChunkId(point.record.root);
        let mut whole = chunks.lists(points.iter().map(root).collect()).await?;
        loop {
            let is_there = |id| match is_list(&id) {
                true => whole.contains_key(&id),
                false => chunks.has_sound(&id, bad),
            };
            let broken =
                whole.iter().filter(|(id, list)| bad.contains(id) || !listed(list).all(is_there));
            let broken: BTreeSet<_> = broken.map(|(id, _)| *id).collect();
            if broken.is_empty() {
                break;
            }
            whole.retain(|id, _| !broken.contains(id));
        }
        Ok(points
            .iter()
            .filter(|it| !whole.contains_key(&root(it)))
            .map(|it| it.summary.id.clone())
            .collect())
    }

    /// Returns the index of a pack, and its damaged chunks.
    async fn read_pack(&self, name: &str) -> Result<(Chunks, Vec<ChunkId>)> {
        let mut chunks = Chunks::new(self.clone());
        chunks.add_packs(&[name.to_owned()]).await?;
        let (mut ids, found) = (chunks.ids(), chunks.fetch(chunks.ids()).await?.found);
        ids.retain(|id| found.get(id).is_none_or(|it| is_blob(id) && self.key.blob_id(it) != *id));
        Ok((chunks, ids))
    }
}
