//! The tests' driver takes and transfers snapshots here. The state is the list of applied entries,
//! in chunks of two. What was received of another server's snapshot survives a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use jangada_raft::{
    ChunkId, Entry, Fetched, Index, Input, Position, ServerId, SnapshotMeta, SnapshotPart,
};

use super::cluster::Cluster;
use super::disk::Write;

/// Most parts that are requested and have not arrived.
const WINDOW: usize = 2;

/// What a snapshot covers, and the state: every applied entry from index 1 on.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Snapshot {
    pub(crate) meta: SnapshotMeta,
    pub(crate) state: Vec<Entry>,
}

/// The data that comes with an `InstallSnapshot`.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum PartData {
    List(SnapshotMeta, Vec<ChunkId>),
    Chunk(ChunkId, Vec<Entry>),
}

/// What was received of another server's snapshot.
#[derive(Clone, Default)]
pub(crate) struct Fetching {
    last_included: Position,
    list: Option<(SnapshotMeta, Vec<ChunkId>)>,
    chunks: BTreeMap<ChunkId, Vec<Entry>>,
}

impl Snapshot {
    fn chunks(&self) -> impl Iterator<Item = (ChunkId, &[Entry])> {
        let chunks = self.state.chunks(2).enumerate();
        chunks.map(|(place, chunk)| (name(2 * place + 1, chunk), chunk))
    }

    /// Returns the data of a part; `None` if there is no such part.
    pub(crate) fn part_data(&self, part: SnapshotPart) -> Option<PartData> {
        match part {
            SnapshotPart::List(0) => {
                let names = self.chunks().map(|(name, _)| name).collect();
                Some(PartData::List(self.meta.clone(), names))
            }
            SnapshotPart::List(_) => None,
            SnapshotPart::Chunk(wanted) => {
                let (name, chunk) = self.chunks().find(|(name, _)| *name == wanted)?;
                Some(PartData::Chunk(name, chunk.to_vec()))
            }
        }
    }
}

/// Returns a hash whose first bytes show the indexes, as in `00030004`.
fn name(first: usize, chunk: &[Entry]) -> ChunkId {
    let mut hasher = DefaultHasher::new();
    format!("{chunk:?}").hash(&mut hasher);
    let mut bytes = [0; 32];
    bytes[..2].copy_from_slice(&(first as u16).to_be_bytes());
    bytes[2..4].copy_from_slice(&((first + chunk.len() - 1) as u16).to_be_bytes());
    bytes[4..12].copy_from_slice(&hasher.finish().to_be_bytes());
    ChunkId(bytes)
}

impl Fetching {
    fn missing(&self) -> Vec<SnapshotPart> {
        match &self.list {
            None => vec![SnapshotPart::List(0)],
            Some((_, names)) => {
                let lacking = names.iter().filter(|name| !self.chunks.contains_key(name));
                lacking.map(|name| SnapshotPart::Chunk(*name)).collect()
            }
        }
    }

    fn have(&self) -> Fetched {
        let of = self.list.as_ref().map_or(0, |(_, names)| names.len());
        let lacking = if of == 0 { 0 } else { self.missing().len() };
        Fetched { chunks: (of - lacking) as u64, of: of as u64 }
    }

    /// Returns the snapshot, if it is complete.
    fn whole(&self) -> Option<Snapshot> {
        let (meta, names) = self.list.as_ref()?;
        let chunks: Option<Vec<_>> = names.iter().map(|name| self.chunks.get(name)).collect();
        Some(Snapshot {
            meta: meta.clone(),
            state: chunks?.into_iter().flatten().cloned().collect(),
        })
    }
}

impl Cluster {
    /// Takes a snapshot of what the server has applied. Returns `false` if there is nothing new.
    pub(crate) fn snapshot(&mut self, id: ServerId) -> bool {
        let server = self.server(id);
        let end = Index(server.applied.len() as u64);
        let node = server.node.as_ref().expect("a server that is up");
        let news = end > node.status(self.now).snapshot;
        let Some(meta) = node.snapshot_at(end).filter(|_| news) else { return false };
        let state = server.applied.clone();
        self.note(|| format!("{id} takes a snapshot up to {}", meta.last_included));
        self.server_mut(id).disk.submit(Write::Snapshot(Snapshot { meta, state }));
        self.settle(id);
        true
    }

    /// Handles an offer of the leader's snapshot: whatever is missing is requested, also for the
    /// second time.
    pub(super) fn offered(&mut self, id: ServerId, last_included: Position) {
        let server = self.server_mut(id);
        server.requested.clear();
        let fetching = &mut server.disk.fetching;
        if fetching.last_included != last_included {
            fetching.last_included = last_included;
            fetching.list = None;
        }
        self.fetch(id);
    }

    /// Handles a part of a snapshot.
    pub(super) fn arrived(&mut self, id: ServerId, last_included: Position, part_data: PartData) {
        let server = self.server_mut(id);
        let fetching = &mut server.disk.fetching;
        if fetching.last_included != last_included {
            return;
        }
        match part_data {
            PartData::List(meta, names) => fetching.list = Some((meta, names)),
            PartData::Chunk(name, chunk) => drop(fetching.chunks.insert(name, chunk)),
        }
        self.fetch(id);
    }

    fn fetch(&mut self, id: ServerId) {
        let server = self.server_mut(id);
        let fetching = &server.disk.fetching;
        let last_included = fetching.last_included;
        let have = fetching.have();
        if let Some(whole) = fetching.whole() {
            let meta = whole.meta.clone();
            if server.disk.keep(whole) {
                self.note(|| format!("{id} has all of the snapshot up to {last_included}"));
            }
            self.step(id, Input::SnapshotFetched(&meta), &[]);
            return;
        }
        let missing = fetching.missing();
        server.requested.retain(|part| missing.contains(part));
        let room = WINDOW.saturating_sub(server.requested.len());
        let new = missing.into_iter().filter(|part| !server.requested.contains(part));
        let want: Vec<SnapshotPart> = new.take(room).collect();
        server.requested.extend(want.iter().copied());
        self.step(id, Input::SnapshotFetching { last_included, want: &want, have }, &[]);
    }
}

/// Parts that were requested since the server started, and have not arrived.
pub(crate) type RequestedParts = BTreeSet<SnapshotPart>;
