//! Derives all random numbers of a run from one seed. Each server, disk and client has a stream of
//! its own, and so has the network, so that generating an extra number in one stream does not
//! affect the others.

use jangada_raft::ServerId;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

/// What a stream of random numbers is for. Each purpose has its own stream.
pub(crate) enum RngStream {
    Network,
    Client(u64),
    Server { id: ServerId, incarnation: u64 },
    Disk(ServerId),
}

/// Returns the random number generator for one stream of the run with this seed.
pub(crate) fn seeded_rng(seed: u64, stream: &RngStream) -> ChaCha8Rng {
    // The high bits distinguish the purposes, and the low bits the instances.
    let stream_id = match stream {
        RngStream::Network => 1 << 62,
        RngStream::Client(number) => 1 << 63 | number,
        RngStream::Disk(id) => 1 << 61 | id.0,
        RngStream::Server { id, incarnation } => id.0 << 32 | incarnation & 0xffff_ffff,
    };
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(stream_id);
    rng
}
