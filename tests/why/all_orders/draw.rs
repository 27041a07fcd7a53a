//! Draws incidents from all orders of the language.

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// Uses of every order, each with the orders that it needs. `X` and `Y` are different servers.
pub(super) const USES: &[&str] = &[
    "crash X",
    "crash X,Y; recover X",
    "pause X,Y; resume Y",
    "stop X,Y; start X",
    "timeout X,Y",
    "speed X slow",
    "apply X stall",
    "clock-rate X 5",
    "clock-jump X +1s",
    "election-timeout 2s..3s",
    "heartbeat 100ms",
    "members X,Y",
    "add 6",
    "remove X",
    "priority X 5",
    "transfer 2",
    "crash X; disk-destroy X; rejoin X",
    "crash X; disk-swap X; recover X",
    "crash all; salvage X",
    "disk X,Y stall; disk-mend X",
    "disk-full X,Y; disk-free X",
    "disk-low X",
    "disk-fail X",
    "disk-tear X; crash X",
    "disk-flip X",
    "snapshot X; disk-rot X",
    "disk-lose X",
    "disk-misdirect X",
    "partition X,Y",
    "cut X -> all; heal X -> Y",
    "delay X -> all 80ms",
    "latency 40ms",
    "rate X -> all 8kbit",
    "loss 60%",
    "duplicate 50%; duplicate next AppendEntries",
    "reorder 50%",
    "drop every RequestVote",
    "drop every entries X -> all",
    "hold every message X -> all; release every message X -> Y",
    "hold every AppendEntriesReply; deliver next AppendEntriesReply",
    "timer all hold; timer X run",
    "timer X expire",
    "raft paper",
    "bug none",
    "entries-per-message 1",
];

/// How the first leader is elected.
const ELECTIONS: &[&str] = &[
    "wait 300ms",
    "raft paper; wait 300ms",
    "timeout 1",
    "raft paper; timer 1 expire",
    "raft paper; latency 5ms; timer 1 expire",
    "raft paper; timer all hold; timer 1 expire",
];

/// For a short while the crash alone is enough, although the delay is necessary, too. Chance seldom
/// brings that about.
const SLOW_SUCCESSOR: &str = "delay all -> all 30ms; crash leader; timeout X";

/// What makes it likely that there is something to ask about.
const TROUBLES: &[&str] = &[
    "crash leader",
    "pause 1; timeout 2,3",
    SLOW_SUCCESSOR,
    "crash leader; disk all 80ms; timeout X",
    "drop every RequestVote; crash leader",
    "cut all -> 1; & at 1 write f b",
    "partition 1; & at 1 write f b; timeout 2; wait 60ms; heal",
];

/// Returns the lines of an incident. Consecutive seeds begin with each of the [`USES`] in turn.
/// Every order is written with `try`.
pub(super) fn incident(seed: u64) -> Vec<String> {
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    let mut below = |limit: usize| (rng.next_u64() % limit as u64) as usize;
    let mut parts = vec![USES[below(USES.len())]];
    parts.insert(below(2), TROUBLES[below(TROUBLES.len())]);
    let mut election = ELECTIONS[below(ELECTIONS.len())];
    let mut end = [50, 100, 500][below(3)];
    if seed.is_multiple_of(5) {
        election = ELECTIONS[0];
        parts = vec![SLOW_SUCCESSOR];
        end = 30;
    }
    parts.splice(
        ..0,
        [election, "wait 30ms; & write f a; wait 60ms", USES[seed as usize % USES.len()]],
    );
    let servers = [3, 5][below(2)];
    let disks = if parts.concat().contains("disk-") { "simulated" } else { "memory" };
    let mut lines =
        vec![format!("servers {servers}"), format!("seed {seed}"), format!("disks {disks}")];
    for part in parts {
        let x = below(servers);
        let y = (x + 1 + below(servers - 1)) % servers;
        let part = part.replace('X', &(x + 1).to_string()).replace('Y', &(y + 1).to_string());
        for line in part.split("; ") {
            lines.push(format!("wait {}ms", 2 + below(20)));
            let is_order = !line.starts_with("wait") && !line.starts_with('&');
            lines.push(if is_order { format!("try {line}") } else { line.to_owned() });
        }
    }
    lines.push(format!("wait {end}ms"));
    lines
}
