//! Formats orders in the language of the console, with their servers, durations and probabilities.
//! `script/` parses that language.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use jangada_raft::ServerId;
use jangada_storage::DiskFault;

use super::{Meant, Order, Servers};

/// The units that durations are written in, in nanoseconds.
const UNITS: [(&str, u64); 3] = [("s", 1_000_000_000), ("ms", 1_000_000), ("us", 1_000)];

/// The latency that the console calls `normal`, as in `speed 1 normal`. `fast` means no latency.
pub const NORMAL: Duration = Duration::from_millis(500);
/// The latency that the console calls `slow`.
pub const SLOW: Duration = Duration::from_secs(1);

/// The keywords for disk faults.
const DISK_FAULTS: [(&str, DiskFault); 11] = [
    ("disk-full", DiskFault::Full),
    ("disk-low", DiskFault::Low),
    ("disk-free", DiskFault::Free),
    ("disk-fail", DiskFault::FailSync),
    ("disk-tear", DiskFault::Tear),
    ("disk-flip", DiskFault::Flip),
    ("disk-rot", DiskFault::Rot),
    ("disk-lose", DiskFault::Lose),
    ("disk-misdirect", DiskFault::Misdirect),
    ("disk-destroy", DiskFault::Destroy),
    ("disk-mend", DiskFault::Mend),
];

impl Display for Order {
    /// Writes the order in the language of the console.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write_order(f, self, "->")
    }
}

/// Writes an order, with this arrow between the two sides of its links.
pub fn write_order(f: &mut Formatter<'_>, order: &Order, arrow: &str) -> fmt::Result {
    let link = |from: &Servers, to: &Servers| format!("{from} {arrow} {to}");
    match order {
        Order::Speed { servers, latency } => match *latency {
            Duration::ZERO => write!(f, "speed {servers} fast"),
            NORMAL => write!(f, "speed {servers} normal"),
            SLOW => write!(f, "speed {servers} slow"),
            latency => write!(f, "speed {servers} {}", Time(latency)),
        },
        Order::Crash(servers) => write!(f, "crash {servers}"),
        Order::Recover(servers) => write!(f, "recover {servers}"),
        Order::Pause(servers) => write!(f, "pause {servers}"),
        Order::Resume(servers) => write!(f, "resume {servers}"),
        Order::Stop(servers) => write!(f, "stop {servers}"),
        Order::Start(servers) => write!(f, "start {servers}"),
        Order::Partition(groups) => {
            let groups: Vec<String> = groups.iter().map(ToString::to_string).collect();
            write!(f, "partition {}", groups.join(" | "))
        }
        Order::Cut { from, to } => write!(f, "cut {}", link(from, to)),
        Order::Delay { from, to, latency, jitter } => {
            write!(f, "delay {} {}", link(from, to), Time(*latency))?;
            if jitter.is_zero() { Ok(()) } else { write!(f, " jitter {}", Time(*jitter)) }
        }
        Order::Loss { from, to, probability } => {
            write!(f, "loss {} {}", Percent(*probability), link(from, to))
        }
        Order::Duplicate { from, to, probability } => {
            write!(f, "duplicate {} {}", Percent(*probability), link(from, to))
        }
        Order::Reorder { from, to, probability } => {
            write!(f, "reorder {} {}", Percent(*probability), link(from, to))
        }
        Order::Heal => f.write_str("heal"),
        Order::HealLinks { from, to } => write!(f, "heal {}", link(from, to)),
        Order::Timeout(servers) => write!(f, "timeout {servers}"),
        Order::DiskLatency { servers, latency } => {
            write!(f, "disk {servers} {}", format_latency(*latency))
        }
        Order::DiskStall(servers) => write!(f, "disk {servers} stall"),
        Order::DiskFault { servers, fault } => {
            let row = DISK_FAULTS.iter().find(|(_, known)| known == fault);
            let word = row.expect("invariant: the table has every fault").0;
            write!(f, "{word} {servers}")
        }
        Order::ApplyLatency { servers, latency } => {
            write!(f, "apply {servers} {}", format_latency(*latency))
        }
        Order::ApplyStall(servers) => write!(f, "apply {servers} stall"),
        Order::ClockRate { servers, rate } => write!(f, "clock-rate {servers} {rate}"),
        Order::ClockJump { servers, by, back } => {
            write!(f, "clock-jump {servers} {}{}", if *back { '-' } else { '+' }, Time(*by))
        }
        Order::ElectionTimeout { min, max } => {
            write!(f, "election-timeout {}..{}", Time(*min), Time(*max))
        }
        Order::Heartbeat(interval) => write!(f, "heartbeat {}", Time(*interval)),
        Order::Snapshot(servers) => write!(f, "snapshot {servers}"),
        Order::Add { server, learner: false } => write!(f, "add {}", server.0),
        Order::Add { server, learner: true } => write!(f, "add {} learner", server.0),
        Order::Remove(servers) => write!(f, "remove {servers}"),
        Order::Members(voters) => write!(f, "members {}", numbers(voters)),
        Order::Priority { servers, priority } => write!(f, "priority {servers} {priority}"),
        Order::Transfer(None) => f.write_str("transfer"),
        Order::Transfer(Some(to)) => write!(f, "transfer {}", to.0),
        Order::Rejoin(servers) => write!(f, "rejoin {servers}"),
        Order::Salvage(server) => write!(f, "salvage {}", server.0),
    }
}

/// Formats a latency, with zero as `fast`.
pub fn format_latency(latency: Duration) -> String {
    if latency.is_zero() { "fast".to_owned() } else { Time(latency).to_string() }
}

/// Formats servers as a list, such as `1,2`.
pub fn numbers(servers: &[ServerId]) -> String {
    let numbers: Vec<String> = servers.iter().map(|server| server.0.to_string()).collect();
    numbers.join(",")
}

/// Formats servers in order, with three or more consecutive ones as a range: `S1 to S3, S6`.
pub(super) fn format_ranges(servers: &[ServerId]) -> String {
    let runs = servers.chunk_by(|previous, next| previous.0 + 1 == next.0);
    let formatted_runs = runs.map(|run| match run {
        [first, _, .., last] => format!("{first} to {last}"),
        run => run.iter().map(ServerId::to_string).collect::<Vec<_>>().join(", "),
    });
    formatted_runs.collect::<Vec<_>>().join(", ")
}

impl Display for Meant {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let phrase = |(word, servers): &(Servers, Vec<ServerId>)| match servers.as_slice() {
            [] => format!("{word}: none"),
            servers => format!("{word}: {}", format_ranges(servers)),
        };
        f.write_str(&self.0.iter().map(phrase).collect::<Vec<_>>().join("; "))
    }
}

impl Display for Servers {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::Leader => f.write_str("leader"),
            Self::Followers => f.write_str("followers"),
            Self::Only(servers) => f.write_str(&numbers(servers)),
        }
    }
}

/// Writes a duration in the largest unit that needs no fraction.
pub struct Time(pub Duration);

impl Display for Time {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let nanoseconds = self.0.as_nanos();
        let (name, unit) = UNITS
            .into_iter()
            .find(|&(_, unit)| nanoseconds.is_multiple_of(u128::from(unit)))
            .unwrap_or(("ns", 1));
        write!(f, "{}{name}", nanoseconds / u128::from(unit))
    }
}

/// Formats a probability as a percentage, or as a plain number if the percentage would not parse
/// back to exactly the same value.
pub struct Percent(pub f64);

impl Display for Percent {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        // Multiply by 100, and round to ten decimal places to hide floating-point noise.
        let percent = (self.0 * 1e12).round() / 1e10;

        // Parse the percentage back in the same way as `script/`, which appends `e-2`. Dividing by
        // 100 after parsing would round a second time.
        let round_trips = format!("{percent}e-2").parse::<f64>() == Ok(self.0);
        if round_trips { write!(f, "{percent}%") } else { write!(f, "{}", self.0) }
    }
}
