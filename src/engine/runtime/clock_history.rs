//! Keeps a wrong wall clock from making data look older than it is.
//!
//! When the date changes unexpectedly, a server cannot tell whether its clock has jumped, has been
//! corrected, or has simply kept time while the server was off. So it trusts neither the old date
//! nor the new one.
//!
//! The server counts its own *running time*. Here, a *clock* is an offset between that running time
//! and the date. Whenever the date changes by more than the running time explains, the server adds
//! a new clock, and keeps the former one running beside it. Data with a lifetime of N days expires
//! only when all clocks seen in the last N days of running time agree that it has expired.
//!
//! For example, a file with a lifetime of 7 days is 1 day old when the date jumps forward by a
//! year. By the new clock the file has expired, but by the former clock it has not. So its expiry
//! is *postponed* for 6 more days.
//!
//! This is safe for any file. If the clock that dated the file was seen in the last N days, that
//! clock must agree to the expiry. If it was not, the server has run for N days since the file was
//! dated, so the file really is that old. A clock delays expiry by N days at most, because it then
//! no longer counts.
//!
//! The history is not replicated, and only restricts what a leader proposes. A server that is new
//! or was down has missed some clocks, so it [adopts](ClockHistory::adopt) those of its peers.

use std::fmt::Write;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jangada_net::internal::lock;
use jangada_raft::{Index, Time};

use super::clock::Timestamp;

const DAY: i64 = 24 * 60 * 60;
/// Two readings belong to the same clock if their offsets differ by at most this many seconds.
const TOLERANCE: i64 = 30;
/// A peer whose running time is longer by more than this many seconds started before this server.
const MIN_SENIORITY: i64 = 5;
/// The most running time that one tick can add. Even the monotonic clock can jump in a virtual
/// machine.
const LONGEST_TICK: Duration = Duration::from_secs(10);
/// Beyond this many clocks, the two closest ones are merged. Merging can only delay expiry.
const MAX_CLOCKS: usize = 256;
/// The first line of the encoded history. The last line is a hash of those before it.
const FORMAT: &str = "format 1";

/// The clocks that a server has seen. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct ClockHistory(Arc<Mutex<History>>);

/// Describes the files and uploads whose expiry is postponed: they have expired by the present
/// clock, but not by a former one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Postponed {
    /// The number of such files and uploads.
    pub count: u64,
    /// By how many seconds the slowest of those former clocks is behind the present one.
    pub jump_seconds: u64,
    /// The seconds of running time after which all of them will have expired.
    pub wait_seconds: u64,
}

/// The two searches that a leader runs for expired data. Each reports its own [`Postponed`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Search {
    LifecycleRules,
    AbandonedUploads,
}

#[derive(Debug, Default)]
struct History {
    /// The server's total running time, across all its restarts.
    running: Duration,
    /// The running time at which this process started, in seconds.
    started: i64,
    /// Whether this process continues the history of an earlier one, or that of a peer.
    is_continued: bool,
    /// Whether the server has yet to learn which clocks its peers have seen.
    awaits_peers: bool,
    /// When `ClockHistory::tick` last advanced the running time.
    last_tick: Option<Time>,
    /// The clocks, ordered by their offsets.
    clocks: Vec<SeenClock>,
    /// Commands in the log carry timestamps. Up to this entry, every clock that produced such a
    /// timestamp is in `clocks`.
    covered: Index,
    /// The number of clocks that this process has added.
    revision: u64,
    /// The latest result of each [`Search`], indexed by `search as usize`.
    postponed: [Postponed; 2],
}

/// A clock whose date is the running time plus an offset. Times are in seconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct SeenClock {
    /// The date minus the running time. After a merge, the lowest offset of the merged clocks.
    offset: i64,
    /// The highest offset among the clocks that were merged into this one.
    highest_offset: i64,
    /// The clock's place in the order in which the clocks were first seen; the oldest has the
    /// lowest rank. The running time cannot give this order, because a crash resets it to its last
    /// saved value.
    rank: i64,
    /// The running time at which the clock was last seen.
    last_seen: i64,
}

impl ClockHistory {
    /// Reads what [`encode`](Self::encode) has written. Returns `None` if the text is corrupted.
    pub fn decode(text: &str) -> Option<Self> {
        let (body, hash) = text.trim_end().rsplit_once('\n')?;
        let mut lines = body.lines();
        let is_intact = hash == blake3::hash(body.as_bytes()).to_hex().as_str();
        if !is_intact || lines.next()? != FORMAT {
            return None;
        }

        let running: u32 = lines.next()?.strip_prefix("running ")?.parse().ok()?;
        let covered = Index(lines.next()?.strip_prefix("index ")?.parse().ok()?);
        let clocks = lines.map(SeenClock::decode).collect::<Option<_>>()?;
        let history = History {
            running: Duration::from_secs(running.into()),
            started: running.into(),
            is_continued: true,
            clocks,
            covered,
            ..History::default()
        };
        Some(Self(Arc::new(Mutex::new(history))))
    }

    /// Encodes the history as text, to be saved for the next start or sent to a peer.
    pub fn encode(&self) -> String {
        let history = lock(&self.0);
        let mut body = format!("{FORMAT}\nrunning {}\nindex {}", history.now(), history.covered.0);
        for SeenClock { offset, highest_offset, rank, last_seen } in &history.clocks {
            _ = write!(body, "\nclock {offset} {highest_offset} {rank} {last_seen}");
        }
        format!("{body}\n{}\n", blake3::hash(body.as_bytes()).to_hex())
    }

    /// Returns a number that grows with each new clock. When it changes, the history must be saved.
    pub fn revision(&self) -> u64 {
        lock(&self.0).revision
    }

    /// Describes the files and uploads whose expiry this server has postponed, summed over both
    /// searches. The count is zero unless the server is the leader.
    pub fn postponed(&self) -> Postponed {
        let [mut total, abandoned_uploads] = lock(&self.0).postponed;
        total.add(abandoned_uploads);
        total
    }

    /// Adds the clocks that a peer has seen. The peer must have encoded its history a moment ago,
    /// because the two running times are compared as if they were read at the same instant.
    pub fn adopt(&self, peer: &Self) {
        let peer = lock(&peer.0);
        let mut history = lock(&self.0);
        // How far this server's running time is ahead of the peer's.
        let lead = history.now() - peer.now();

        // If this server is new and the peer started earlier, the peer's clocks are the older ones.
        // So rank this server's own clocks after them.
        if !history.is_continued && lead < -MIN_SENIORITY {
            history.is_continued = true;
            let next_rank = peer.clocks.iter().map(|clock| clock.rank + 1).max().unwrap_or(0);
            for clock in &mut history.clocks {
                clock.rank = next_rank + clock.rank.max(0);
            }
        }

        // Convert the peer's clocks to this server's running time. If this server has run 100 s
        // longer, it reaches the same date with an offset that is 100 s lower.
        for clock in &peer.clocks {
            history.adopt(SeenClock {
                offset: clock.offset - lead,
                highest_offset: clock.highest_offset - lead,
                rank: clock.rank,
                last_seen: clock.last_seen + lead,
            });
        }
    }

    /// Sets whether the server must learn its peers' clocks before it expires anything.
    pub fn set_awaits_peers(&self, awaits_peers: bool) {
        lock(&self.0).awaits_peers = awaits_peers;
    }

    /// Returns whether the server must still learn its peers' clocks before it expires anything.
    pub fn awaits_peers(&self) -> bool {
        lock(&self.0).awaits_peers
    }

    /// Advances the running time by the time since the previous call. The interval between calls
    /// must be far shorter than [`LONGEST_TICK`], because time beyond that limit is not counted.
    pub(crate) fn tick(&self, now: Time) {
        let mut history = lock(&self.0);
        if let Some(last) = history.last_tick.replace(now) {
            history.running += now.since(last).min(LONGEST_TICK);
        }
    }

    /// Records the date that the cluster currently uses.
    pub(crate) fn observe(&self, date: Timestamp) {
        let mut history = lock(&self.0);
        let now = history.now();
        history.observe(now, date);
    }

    /// Records the date of the last change in the log with which the server has started. It is the
    /// only evidence of the former clock if the history was lost, or was not saved before a crash.
    pub(crate) fn observe_logged(&self, date: Timestamp) {
        let mut history = lock(&self.0);
        let started = history.started;
        let is_new_history = !history.is_continued;
        let clock = history.observe(started, date);
        if is_new_history {
            // The log is older than any clock that this new history has seen.
            clock.rank = -1;
        }
    }

    /// Returns the log index up to which the history has seen every clock that put a timestamp into
    /// the log.
    pub(crate) fn covered(&self) -> Index {
        lock(&self.0).covered
    }

    pub(crate) fn set_covered(&self, index: Index) {
        lock(&self.0).covered = index;
    }

    /// Checks whether to postpone the expiry of one item, whose `lifetime` has ended by the
    /// `present` date. Returns how long to wait, or `None` if the former clocks agree that the item
    /// has expired.
    pub(crate) fn postpones(
        &self,
        lifetime: &Range<Timestamp>,
        present: Timestamp,
    ) -> Option<Postponed> {
        let history = lock(&self.0);
        let now = history.now();
        let start = lifetime.start.seconds();
        let end = lifetime.end.seconds();
        let length = end - start;

        // A clock is *recent* if it was seen within the last `length` seconds of running time.
        // Of the recent clocks, these are *relevant* to the item:
        //
        // - Those that could have dated it. A clock that is still more than a day short of `start`
        //   cannot have. So a host that boots in 1970 delays only the files from 1970.
        // - The oldest one, because `start` may have come from a client and not from any of these
        //   clocks.
        let recent = history.clocks.iter().filter(|clock| now - clock.last_seen <= length);
        let oldest_rank = recent.clone().map(|clock| clock.rank).min()?;
        let relevant_clocks = recent
            .filter(|clock| clock.rank == oldest_rank || start <= now + clock.highest_offset + DAY);

        // Wait for each of these clocks until it reaches the end of the lifetime, or is no longer
        // recent.
        let mut postponed = None;
        for clock in relevant_clocks {
            // The earliest date that this clock may show now.
            let date = now + clock.offset - TOLERANCE;
            if date < end {
                let until_expired = end - date;
                let until_not_recent = clock.last_seen + length + 1 - now;
                let wait = until_expired.min(until_not_recent);

                // The item counts once, however many clocks postpone it.
                let total = postponed.get_or_insert(Postponed { count: 1, ..Postponed::default() });
                total.add(Postponed {
                    count: 0,
                    jump_seconds: present.seconds().abs_diff(date),
                    wait_seconds: wait.unsigned_abs(),
                });
            }
        }
        postponed
    }

    /// Records which expiries the latest run of `search` has postponed.
    pub(crate) fn set_postponed(&self, search: Search, postponed: Postponed) {
        lock(&self.0).postponed[search as usize] = postponed;
    }
}

impl Postponed {
    /// Adds up the counts, and keeps the larger jump and the longer wait.
    pub(crate) fn add(&mut self, other: Self) {
        self.count += other.count;
        self.jump_seconds = self.jump_seconds.max(other.jump_seconds);
        self.wait_seconds = self.wait_seconds.max(other.wait_seconds);
    }
}

impl History {
    /// Returns the running time in seconds.
    fn now(&self) -> i64 {
        self.running.as_secs().cast_signed()
    }

    /// Records that the date was `date` at the running time `running`. Returns the clock that
    /// explains this reading, which is added if no known clock does.
    fn observe(&mut self, running: i64, date: Timestamp) -> &mut SeenClock {
        // Look for a known clock whose offset is within `TOLERANCE` of this reading's offset.
        let offset = date.seconds() - running;
        let place = self.clocks.partition_point(|clock| clock.offset < offset - TOLERANCE);
        if self.clocks.get(place).is_some_and(|clock| clock.offset <= offset + TOLERANCE) {
            let clock = &mut self.clocks[place];
            clock.last_seen = clock.last_seen.max(running);
            return clock;
        }

        let rank = self.clocks.iter().map(|clock| clock.rank + 1).max().unwrap_or(0);
        let clock = SeenClock { offset, highest_offset: offset, rank, last_seen: running };
        self.insert(clock)
    }

    /// Adds a peer's clock, or updates a known clock whose range of offsets already includes it.
    fn adopt(&mut self, new: SeenClock) {
        let covers = |known: &&mut SeenClock| {
            known.offset - TOLERANCE <= new.offset
                && new.highest_offset <= known.highest_offset + TOLERANCE
        };
        if let Some(known) = self.clocks.iter_mut().find(covers) {
            known.rank = known.rank.min(new.rank);
            known.last_seen = known.last_seen.max(new.last_seen);
        } else {
            self.insert(new);
        }
    }

    /// Inserts a new clock in the order of the offsets, and returns it.
    fn insert(&mut self, clock: SeenClock) -> &mut SeenClock {
        if self.clocks.len() >= MAX_CLOCKS {
            self.merge_closest();
        }
        let place = self.clocks.partition_point(|known| known.offset < clock.offset);
        self.clocks.insert(place, clock);
        self.revision += 1;
        &mut self.clocks[place]
    }

    /// Merges the two neighbouring clocks that together span the narrowest range of offsets.
    fn merge_closest(&mut self) {
        let width = |&upper: &usize| {
            let merged = self.clocks[upper - 1].merge(self.clocks[upper]);
            merged.highest_offset - merged.offset
        };
        if let Some(upper) = (1..self.clocks.len()).min_by_key(width) {
            let removed = self.clocks.remove(upper);
            self.clocks[upper - 1] = self.clocks[upper - 1].merge(removed);
        }
    }
}

impl SeenClock {
    fn decode(line: &str) -> Option<Self> {
        let mut words = line.strip_prefix("clock ")?.split(' ');
        let mut next = || words.next()?.parse().ok();
        Some(Self { offset: next()?, highest_offset: next()?, rank: next()?, last_seen: next()? })
    }

    /// Returns a clock that postpones every expiry that either of the two would postpone.
    fn merge(self, other: Self) -> Self {
        Self {
            offset: self.offset.min(other.offset),
            highest_offset: self.highest_offset.max(other.highest_offset),
            rank: self.rank.min(other.rank),
            last_seen: self.last_seen.max(other.last_seen),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR: i64 = 60 * 60;
    const YEAR: i64 = 365 * DAY;
    const LIFETIME: i64 = 30 * DAY;

    /// A server on a host whose clock is ahead of the true time by `error` seconds.
    struct Host {
        history: ClockHistory,
        true_time: i64,
        error: i64,
    }

    impl Host {
        fn new(error: i64) -> Self {
            let host = Self { history: ClockHistory::default(), true_time: 57 * YEAR, error };
            host.history.observe(host.date());
            host
        }

        fn date(&self) -> Timestamp {
            Timestamp::from_seconds(self.true_time + self.error)
        }

        fn run(&mut self, seconds: i64) {
            lock(&self.history.0).running += Duration::from_secs(seconds.unsigned_abs());
            self.true_time += seconds;
            self.history.observe(self.date());
        }

        fn set_error(&mut self, error: i64) {
            self.error = error;
            self.run(0);
        }

        fn restart_after(&mut self, seconds: i64) {
            self.history = ClockHistory::decode(&self.history.encode()).unwrap();
            self.true_time += seconds;
            self.run(0);
        }

        fn expires(&self, modified: Timestamp) -> bool {
            let end = Timestamp::from_seconds(modified.seconds() + LIFETIME);
            end <= self.date() && self.history.postpones(&(modified..end), self.date()).is_none()
        }
    }

    #[test]
    fn a_clock_that_was_wrong_for_a_moment_delays_no_other_file() {
        for error in [8 * YEAR, -57 * YEAR] {
            let mut host = Host::new(0);
            let file = host.date();
            host.run(LIFETIME - HOUR);
            host.set_error(error);
            host.restart_after(1);
            host.run(10);
            assert!(!host.expires(file));

            host.set_error(0);
            host.run(HOUR + TOLERANCE);
            assert!(host.expires(file));
        }
    }

    #[test]
    fn a_date_from_a_client_is_not_judged_by_the_new_clock_alone() {
        let mut host = Host::new(0);
        host.run(HOUR);
        host.restart_after(5 * DAY);
        let fresh = host.date();
        host.set_error(8 * YEAR);
        host.run(DAY);
        assert!(!host.expires(fresh));
        assert!(host.expires(Timestamp::from_seconds(50 * YEAR)));
    }

    #[test]
    fn the_log_stands_in_for_a_lost_history() {
        for error in [8 * YEAR, -8 * YEAR] {
            let file = Host::new(0).date();
            let mut host = Host::new(error);
            host.history.observe_logged(file);
            host.run(HOUR);
            assert!(!host.expires(file));

            host.set_error(0);
            assert!(host.expires(Timestamp::from_seconds(file.seconds() - LIFETIME)));
        }
    }

    #[test]
    fn a_new_server_adopts_each_clock_of_its_peer_once() {
        let mut old = Host::new(0);
        let file = old.date();
        old.run(DAY);
        old.set_error(8 * YEAR);
        let mut new = Host { history: ClockHistory::default(), ..old };
        new.run(0);
        assert!(new.expires(file));

        new.history.adopt(&old.history);
        new.history.adopt(&old.history);
        assert!(!new.expires(file));
        assert_eq!(lock(&new.history.0).clocks.len(), 2);

        new.run(LIFETIME - DAY + TOLERANCE);
        assert!(new.expires(file));
    }

    #[test]
    fn the_reason_says_how_far_the_clock_has_jumped_and_how_long_expiry_waits() {
        let mut host = Host::new(0);
        let lifetime = host.date()..Timestamp::from_seconds(host.true_time + LIFETIME);
        host.run(20 * DAY);
        host.restart_after(40 * DAY);

        let reason = host.history.postpones(&lifetime, host.date()).unwrap();
        let days = [reason.jump_seconds, reason.wait_seconds].map(|it| it.cast_signed() / DAY);
        assert_eq!((reason.count, days), (1, [40, 10]));
    }

    #[test]
    fn a_server_that_is_off_every_night_keeps_few_clocks_and_expires_files() {
        let mut host = Host::new(0);
        let mut file = host.date();
        for day in 1..=MAX_CLOCKS as i64 + 130 {
            host.run(12 * HOUR);
            host.restart_after(12 * HOUR);
            if day % 64 == 59 {
                assert!(!host.expires(file), "{day}");
            } else if day % 64 == 0 {
                assert!(host.expires(file), "{day}");
                file = host.date();
            }
        }
        assert_eq!(lock(&host.history.0).clocks.len(), MAX_CLOCKS);
    }

    #[test]
    fn a_jump_of_the_monotonic_clock_is_no_running_time() {
        let history = ClockHistory::default();
        for seconds in [0, 1, 86_400, 86_401] {
            history.tick(Time::default() + Duration::from_secs(seconds));
        }
        assert_eq!(lock(&history.0).running, LONGEST_TICK + Duration::from_secs(2));
    }

    #[test]
    fn a_corrupted_history_is_refused() {
        let text = Host::new(0).history.encode();
        for corrupted in ["", &text[..text.len() / 2], &text.replace("running 0", "running 9")] {
            assert!(ClockHistory::decode(corrupted).is_none(), "{corrupted}");
        }
    }

    fn errors() -> impl Strategy<Value = i64> {
        prop_oneof![Just(0), -HOUR..HOUR, -60 * DAY..60 * DAY, -50 * YEAR..50 * YEAR]
    }

    fn durations() -> impl Strategy<Value = i64> {
        prop_oneof![0..100_i64, 0..40 * DAY]
    }

    proptest! {
        /// In each phase the clock is set, a file is written, and the server runs and restarts.
        #[test]
        fn no_clock_expires_a_file_early_or_keeps_it_for_ever(
            first_error in errors(),
            phases in prop::collection::vec((errors(), durations(), durations()), 1..12),
        ) {
            let mut host = Host::new(first_error);
            let mut files = Vec::new();
            for (error, uptime, downtime) in phases {
                host.set_error(error);
                files.push((host.date(), host.true_time));
                host.run(uptime);
                host.restart_after(downtime);
                for &(modified, written) in &files {
                    prop_assert!(!host.expires(modified) || host.true_time - written >= LIFETIME);
                }
            }

            host.set_error(0);
            let corrected = host.date();
            host.run(LIFETIME + 2 * TOLERANCE);
            for (modified, _) in files {
                prop_assert!(host.expires(modified) || modified > corrected);
            }
        }
    }
}
