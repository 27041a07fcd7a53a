//! This fuzz target replays arbitrary bytes as a black box recording. Both `tests/fuzz/` and the
//! property tests call it.

use std::panic::{AssertUnwindSafe, catch_unwind};

use jangada_raft::{Configuration, Node, Options, PersistentState, ServerId, Time};

use super::cluster_view::ClusterView;
use super::digest::digest;
use super::file::{Header, Records, file_of};
use super::hashes::Hashes;
use super::record::{Checkpoint, Digest, Record, Step, offset_by};
use super::replayer::NodeReplayer;

/// Replays the bytes in three ways: as a file, as a single record with valid checksums, and as
/// records after a checkpoint. Nothing may panic except the Raft core, which may do so on input
/// that no server would give it.
pub fn fuzz(bytes: &[u8]) {
    play(bytes.to_vec());
    if let Ok((record, _)) = postcard::take_from_bytes::<Record>(bytes) {
        play(file_of(&header(), &[record]));
    }
    replay_after_checkpoint(bytes);
}

/// Returns a valid file header for server 1.
fn header() -> Header {
    Header {
        cluster: uuid::Uuid::nil(),
        server: ServerId(1),
        number: 1,
        life: 1,
        part: 0,
        wall: 0,
        local: Time::default(),
        lost: 0,
        version: String::new(),
        links_watched: true,
    }
}

/// Decodes `bytes` as a sequence of records, and replays them on a new server of a cluster of
/// three.
///
/// A random step would almost never match its recorded effects, and the replay would stop at once.
/// So each step is first corrected, as if the core had really recorded it.
fn replay_after_checkpoint(mut bytes: &[u8]) {
    let header = header();
    let initial_state = PersistentState::founding(Configuration::new([1, 2, 3].map(ServerId)));
    let node = Node::new(header.server, Options::default(), initial_state, header.local, &mut || 0);
    let checkpoint = Checkpoint { node, hashes: Hashes::default(), writes: 0, durable: 0 };
    let mut replayer = NodeReplayer::new(&header, checkpoint);

    let mut now = header.local;
    while let Ok((mut record, rest)) = postcard::take_from_bytes::<Record>(bytes) {
        bytes = rest;
        if let Record::Step(step) = &mut record {
            now = offset_by(now, step.delta);
            let node = replayer.node.clone();
            if catch_unwind(AssertUnwindSafe(|| make_consistent(step, node, now))).is_err() {
                return;
            }
        }
        if replayer.play(&record, &mut ClusterView::default()).is_err() {
            return;
        }
    }
}

/// Sets the random numbers and the digest of a step to what the core really produces, so that the
/// replay accepts the step.
fn make_consistent(step: &mut Step, mut node: Node, now: Time) {
    let mut draws = Vec::new();
    let mut effects = Vec::new();
    let mut rng = || {
        // Use the step's own random numbers, and zeros once those run out.
        let draw = step.draws.get(draws.len()).copied().unwrap_or_default();
        draws.push(draw);
        draw
    };
    step.input.with(|input| node.step(now, input, &mut rng, &mut effects));
    step.draws = draws;
    step.digest = Some(Digest(digest(&effects)));
}

/// Replays the bytes as one file, up to its first invalid record or divergence.
fn play(bytes: Vec<u8>) {
    let Ok((header, mut records)) = Records::of(bytes) else { return };
    let Some(Ok((_, Record::Checkpoint(checkpoint)))) = records.next() else { return };
    let mut replayer = NodeReplayer::new(&header, *checkpoint);
    while let Some(Ok((_, record))) = records.next() {
        if replayer.play(&record, &mut ClusterView::default()).is_err() {
            return;
        }
    }
}
