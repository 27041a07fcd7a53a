//! Generates a random scenario for a stage of the exercise from a seed. The scenario is a series of
//! rounds. Each round waits, injects one fault or repair, and may send client requests.

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::stage::Stage;

/// The faults that each stage adds, as scenario lines. `A` and `B` are replaced by random server
/// IDs. The prefix `try` lets the scenario continue if a command is refused.
const FAULTS: [(Stage, &[&str]); 4] = [
    (
        Stage::Election,
        &[
            "try partition leader",
            "try partition A",
            "try partition 1,2",
            "try cut A -> all",
            "try cut all -> A",
            "try pause A",
            "try timeout A\ntry timeout B",
            "try hold every message A -> all",
            "try hold next message all -> A",
            "loss 25%",
            "duplicate 30%",
            "reorder 50%",
            "delay all -> all 1ms jitter 40ms",
        ],
    ),
    (
        Stage::Persistence,
        &[
            "try crash A",
            "try crash A\ntry recover A",
            "try crash all\ntry recover all",
            "try crash leader",
        ],
    ),
    (Stage::Figure8, &["try crash leader\ntry timeout A", "try drop every entries leader -> A"]),
    (
        Stage::Snapshots,
        &[
            "try snapshot A",
            "try snapshot all",
            "try snapshot leader\ntry hold next InstallSnapshot",
            "try hold next entries all -> A",
            "try duplicate every InstallSnapshot",
        ],
    ),
];

/// Returns the text of a random scenario. The same stage and seed always give the same text.
pub(crate) fn generate(stage: Stage, seed: u64) -> String {
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    // Give each stage its own random numbers for the same seed.
    rng.set_stream(stage as u64);
    let servers = [3, 3, 3, 4, 5, 5][rng.random_range(0..6)];

    // Use about half of the kinds of fault, so that each chosen kind occurs more often. Repairs and
    // forced timeouts are always possible.
    let available =
        FAULTS.iter().filter(|(from, _)| *from <= stage).flat_map(|(_, faults)| *faults);
    let mut faults: Vec<_> = available.filter(|_| rng.random_bool(0.5)).copied().collect();
    faults.extend(["heal", "heal\ntry resume all", "try timeout A"]);
    if stage >= Stage::Persistence {
        faults.push("try recover all");
    }

    // Set up the cluster, and start the first election.
    let mut text = format!("servers {servers}\nseed {seed}\n");
    if stage >= Stage::Snapshots {
        text += &format!("snapshots every {}\n", rng.random_range(2..12));
    }
    text += "try timeout 1\n";

    for round in 0..rng.random_range(10..30) {
        let max_wait_ms = [15, 60, 60, 400][rng.random_range(0..4)];
        text += &format!("wait {}ms\n", rng.random_range(1..max_wait_ms));

        // Inject a fault, with random server IDs in place of `A` and `B`.
        let [a, b] = [(); 2].map(|()| rng.random_range(1..=servers).to_string());
        let fault = faults.choose(rng).expect("invariant: some faults are always there");
        text += &(fault.replace(" A", &format!(" {a}")).replace(" B", &format!(" {b}")) + "\n");

        if stage == Stage::Kv {
            text.extend((1..=3).filter_map(|client| call(rng, client, round)));
        } else if stage >= Stage::Replication && rng.random_bool(0.5) {
            text += &format!("try request all commands {}\n", rng.random_range(1..5));
        }
    }
    text
}

/// Returns a random call of the key-value service, as a scenario line, or `None` if the client is
/// idle in this round. Every written value is unique, so that a read shows which writes have taken
/// effect.
fn call(rng: &mut ChaCha8Rng, client: u32, round: i32) -> Option<String> {
    let key = if rng.random_bool(0.8) { "a" } else { "b" };
    let action = match rng.random_range(0..20) {
        0 => format!("put {key} [{client}.{round}]"),
        1..4 => format!("append {key} [{client}.{round}]"),
        4..7 => format!("get {key}"),
        // `retry` repeats the client's latest request, and `retry N` its request number `N`.
        7..10 => "retry".to_owned(),
        10 => format!("retry {}", rng.random_range(1..4)),
        _ => return None,
    };
    Some(format!("try request all client {client} {action}\n"))
}
