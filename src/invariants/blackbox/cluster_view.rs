//! During a replay of black box recordings, all servers report what they do to one [`ClusterView`].
//! Each report is a *fact*, such as a message sent or an entry written. The view passes the facts
//! to the *monitor*, which checks Raft's safety invariants. It also writes the trace, and remembers
//! which messages were sent.
//!
//! The monitor expects to see a cluster's whole history, but recordings are incomplete. The view
//! makes up for that in four ways:
//!
//! - Recordings rarely begin at the start of the log. So the view picks a log index as the
//!   *origin*, and subtracts it from every index that it passes to the monitor. With the origin
//!   1000, the monitor sees entry 1001 as entry 1.
//! - A server may have no recording, or a gap in its recording. The monitor is then told that the
//!   server is *unobserved*, and skips the checks that depend on it until it starts again.
//! - After a gap in a recording, a server may act on facts that the replay has not seen. For
//!   example, a leader commits an entry that a follower has stored during its gap. The view is then
//!   *unclear* (the monitor calls this a partial view), and the monitor accepts commits without
//!   counting the durable copies. The view becomes clear again once all recordings have covered one
//!   more second.
//! - If a server builds on log entries that the monitor does not know, the view *mutes* that
//!   server: it stops passing the server's facts to the monitor.
//!
//! The *base* of a log is the position just before its first entry. A *replayer* runs one server's
//! Raft core, its `node`, through that server's recording.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::sync::Arc;

use jangada_raft::internal::Seconds;
use jangada_raft::internal::prelude::*;
use jangada_raft::{AppendOutcome, Configuration, Index, Message, Node, Position, ServerId, Time};

use super::digest::fingerprint;
use super::replayer::NodeReplayer;
use crate::Violation;
use crate::fact::{DiskState, EntryDigest, Fact};
use crate::monitor::Monitor;

/// By how much the wall clocks of two servers may differ, in nanoseconds.
pub(super) const SKEW: u64 = 1_000_000_000;

pub(super) type FactWatcher<'a> = &'a mut dyn FnMut(&Fact<'_>);

/// The state that the replays of all servers share.
#[derive(Default)]
pub(super) struct ClusterView<'a> {
    /// The servers that have a recording.
    recorded: BTreeSet<ServerId>,
    monitor: Option<Monitor>,
    /// The log index that the monitor sees as 0, so that it need not know any entry up to it.
    origin: u64,
    /// The view is unclear until the clocks of all servers have reached this time. Until then, a
    /// server may depend on an action of another server that has not been replayed.
    unclear_until: u64,
    /// Whether `unclear_until` has been reached.
    is_clear: bool,
    /// Servers whose facts the monitor does not get, because too many are missing.
    muted: BTreeSet<ServerId>,
    /// The servers that had disk writes in progress when the monitor started, each with the number
    /// of its last write. The monitor was told their state as if those writes were complete. If
    /// such a server restarts before its last write is durable, it may come back with an older
    /// state, which the monitor has never seen.
    pending_writes: BTreeMap<ServerId, u64>,
    /// The first violation, if there was one.
    pub(super) violation: Option<Violation>,
    /// The fingerprint of every message that was sent, and its number in the trace.
    sent: BTreeMap<u64, u64>,
    /// The number of messages sent so far.
    pub(super) messages: u64,
    trace: Option<&'a mut dyn Write>,
    /// Gets every fact, with its real indexes, also those of muted servers.
    pub(super) fact_watcher: Option<FactWatcher<'a>>,
    pub(super) trace_failed: Option<std::io::Error>,
    /// The current time of the replay, in nanoseconds of Unix time.
    pub(super) wall: u64,
    /// The time of the first record, in nanoseconds of Unix time.
    begun: u64,
}

impl<'a> ClusterView<'a> {
    pub(super) fn new(
        recorded: BTreeSet<ServerId>,
        trace: Option<&'a mut dyn Write>,
        begun: u64,
    ) -> Self {
        Self { recorded, is_clear: true, trace, wall: begun, begun, ..Self::default() }
    }

    /// Returns whether the monitor has been started.
    pub(super) fn is_monitored(&self) -> bool {
        self.monitor.is_some()
    }

    /// Returns the current time, counted from the first record.
    pub(super) fn elapsed(&self) -> Time {
        Time::from_nanos(self.wall.saturating_sub(self.begun))
    }

    /// Returns whether `from` has sent this message to `to` so far in the replay.
    pub(super) fn was_sent(&self, from: ServerId, to: ServerId, message: &Message) -> bool {
        self.sent.contains_key(&fingerprint(&(from, to, message)))
    }

    /// Makes the view unclear, because a server may act on a fact that the replay has not seen.
    /// `wall` is the Unix time at which that happens, by that server's clock.
    pub(super) fn mark_unclear_at(&mut self, wall: u64) {
        self.unclear_until = self.unclear_until.max(wall.saturating_add(SKEW));
        self.is_clear = false;
        if let Some(monitor) = &mut self.monitor {
            monitor.set_partial_view(true);
        }
    }

    /// Records that all servers have reached this time, each by its own clock. Returns whether the
    /// view has just become clear.
    pub(super) fn advance_to(&mut self, wall: u64) -> bool {
        let is_clear = wall >= self.unclear_until;
        if let Some(monitor) = &mut self.monitor {
            monitor.set_partial_view(!is_clear);
        }
        let has_become_clear = is_clear && !self.is_clear;
        if has_become_clear {
            self.is_clear = true;
        }
        has_become_clear
    }

    /// Starts a new monitor from the current state of all servers. It does not check what happened
    /// before.
    ///
    /// `replayers` pairs each replayer with whether its server is observed, which is false during a
    /// gap in its recording. Members without a replayer count as unobserved too, except for the
    /// `new_servers`, which are known to have done nothing yet.
    pub(super) fn restart_monitor(
        &mut self,
        replayers: &[(&NodeReplayer, bool)],
        new_servers: &BTreeSet<ServerId>,
    ) {
        let members =
            replayers.iter().flat_map(|(replayer, _)| replayer.node.configuration().members());
        let members: BTreeSet<_> = members.collect();
        if members.is_empty() {
            return;
        }

        // Choose the origin. The monitor needs all committed entries after the origin, without a
        // hole, and they can only come from the servers' logs. A server is *grounded* if no hole
        // follows its log base. The origin comes from the lowest base of any grounded server.
        //
        // For example, S1 has the entries 101 to 200, and S2 has 501 to 600. No log has the entries
        // 201 to 500, so `last_missing` is 500, and only S2 is grounded. Its base is 500, and the
        // origin is 499.
        let nodes = || replayers.iter().map(|(replayer, _)| &replayer.node);
        let (committed_by_index, last_missing) = committed_entries(replayers);
        let is_grounded = |node: &&Node| node.log_base().index >= last_missing;
        let bases = nodes().filter(is_grounded).map(|node| node.log_base().index);
        // The origin is one before that base, so that the monitor knows the entry at the base too.
        self.origin = bases.min().unwrap_or_default().0.saturating_sub(1);
        let after_origin = committed_by_index.range(Index(self.origin).next()..);
        let committed: Vec<_> = after_origin.map(|(_, entry_digest)| *entry_digest).collect();

        let (initial, later) = self.committed_configurations(replayers);
        let mut monitor = Monitor::from_committed(initial, &committed, &later);
        // The view counts as partial until `advance_to` decides otherwise.
        monitor.set_partial_view(true);
        self.monitor = Some(monitor);
        self.muted.clear();
        self.pending_writes.clear();

        // Tell the monitor the state of each server, and which servers it cannot observe.
        let replayed: BTreeSet<_> = nodes().map(Node::id).collect();
        for server in
            members.iter().filter(|id| !replayed.contains(id) && !new_servers.contains(id))
        {
            self.tell(&Fact::Unobserved { server: *server });
        }
        for (replayer, is_observed) in replayers {
            let node = &replayer.node;
            let server = replayer.node.id();
            // A recovering server has lost data that the replay has not seen.
            if node.is_recovering() {
                self.tell(&Fact::Unobserved { server });
            }
            // The monitor cannot check a log that begins before a hole. An empty log is no problem,
            // because it builds on no entries.
            let is_empty = node.last_log().index == Index(0);
            if !is_grounded(&node) && !is_empty {
                self.mute(server);
                continue;
            }
            self.report_current_state(replayer);
            if !is_observed {
                self.tell(&Fact::Unobserved { server });
            }
        }
    }

    /// Returns the committed configurations for a new monitor: the one in force at the origin,
    /// which it takes as the cluster's initial configuration, and the later ones with their
    /// indexes.
    fn committed_configurations(
        &self,
        replayers: &[(&NodeReplayer, bool)],
    ) -> (Configuration, Vec<(Index, Arc<Configuration>)>) {
        let nodes = replayers.iter().map(|(replayer, _)| &replayer.node);
        let configurations = nodes.flat_map(|node| {
            let commit = node.commit_index();
            node.log_configurations().iter().filter(move |(at, _)| *at <= commit)
        });
        let configurations: BTreeMap<Index, Arc<Configuration>> = configurations.cloned().collect();

        // Take the last configuration up to the origin. Skip any configuration without voters
        // (`incoming`), which only means that a server did not know the members yet.
        let mut up_to_origin =
            configurations.range(..=Index(self.origin)).filter(|(_, it)| !it.incoming().is_empty());
        let initial =
            up_to_origin.next_back().map(|(_, it)| Configuration::clone(it)).unwrap_or_default();
        let later = configurations.range(Index(self.origin).next()..);
        let later: Vec<_> = later.map(|(at, it)| (self.shift(*at), it.clone())).collect();
        (initial, later)
    }

    /// Stops passing facts of this server to the monitor, because too many are missing.
    fn mute(&mut self, server: ServerId) {
        self.tell(&Fact::Unobserved { server });
        self.muted.insert(server);
    }

    /// Returns whether there is a server whose facts the monitor does not get.
    pub(super) fn mutes_any(&self) -> bool {
        !self.muted.is_empty()
    }

    /// Tells the monitor the current state of a server.
    fn report_current_state(&mut self, replayer: &NodeReplayer) {
        self.started(replayer);
        let node = &replayer.node;
        let server = replayer.node.id();
        // Remember the server's last disk write, if that write is not durable yet.
        if let Some(last_write) = replayer.under_way() {
            self.pending_writes.insert(server, last_write);
        }
        self.tell(&Fact::Committed { server, index: node.commit_index() });
        // After `started`, the monitor assumes that the state machine is at the server's snapshot.
        // If the state machine is further, report a jump to its applied index, as if it had
        // restored a later snapshot. The state machine can also be behind the snapshot, which is on
        // the disk before it is loaded. Then there is nothing to report.
        if replayer.applied > node.snapshot().last_included.index {
            self.tell(&Fact::Restored { server, index: replayer.applied, digest: None });
        }
        self.tell(&Fact::Became { server, role: node.role(), term: node.term() });
    }

    /// Tells the monitor that a server has started from what is on its disk.
    pub(super) fn started(&mut self, replayer: &NodeReplayer) {
        let node = &replayer.node;
        let server = replayer.node.id();
        self.muted.remove(&server);
        let snapshot = node.snapshot();
        let disk = DiskState {
            term: node.term(),
            voted_for: node.voted_for(),
            snapshot: snapshot.last_included.index,
            configuration: (snapshot.configured_at, &snapshot.configuration),
            base: node.log_base(),
            log: &replayer.entry_digests(),
            recovering: node.is_recovering(),
        };
        self.tell(&Fact::Started { server, disk });

        // Report the uncommitted configurations in the server's log.
        let commit = node.commit_index();
        for (at, configuration) in node.log_configurations() {
            if *at > commit && *at > node.log_base().index {
                self.tell(&Fact::AppendedConfiguration { server, at: *at, configuration });
            }
        }
    }

    /// Returns whether the monitor can check a server that starts in this state. For that, it must
    /// know the entries before the server's log, and what was on the server's disk before the
    /// start.
    pub(super) fn knows_of(&self, replayer: &NodeReplayer) -> bool {
        if self.pending_writes.contains_key(&replayer.node.id()) {
            return false;
        }
        let base = replayer.node.log_base().index;
        let snapshot = replayer.node.snapshot();
        let commit = self.monitor.as_ref().map_or(Index(0), Monitor::commit_index);
        // The snapshot must cover only entries that the monitor has seen committed.
        let knows_snapshot = self.shift(snapshot.last_included.index) <= commit;
        // The monitor knows the entries after the origin. If both the origin and the base are 0,
        // the log is complete, and there is no earlier entry to know.
        let knows_base = base.0 > self.origin || (self.origin == 0 && base.0 == 0);
        let is_log_empty = replayer.node.last_log().index == Index(0);
        knows_snapshot && (knows_base || is_log_empty)
    }

    /// Converts a log index into the monitor's numbering, which counts from the origin.
    fn shift(&self, index: Index) -> Index {
        Index(index.0.saturating_sub(self.origin))
    }

    /// Returns whether a fact builds on entries that the monitor has not seen: entries up to the
    /// origin, or a snapshot beyond the monitor's commit index. Always returns false while the
    /// monitor has a full view of the cluster.
    fn builds_on_unseen_entries(&self, fact: &Fact<'_>) -> bool {
        let Some(monitor) = self.monitor.as_ref().filter(|monitor| !monitor.has_full_view()) else {
            return false;
        };
        let precedes_view = |index: Index| self.origin > 0 && index.0 <= self.origin;
        match fact {
            Fact::WroteSnapshot { last_included: Position { index, .. }, .. } => {
                precedes_view(*index) || self.shift(*index) > monitor.commit_index()
            }
            Fact::WroteEntries { first, .. } => precedes_view(*first),
            _ => false,
        }
    }

    /// Passes the fact to the monitor, with its indexes counted from the origin.
    fn observe(&mut self, fact: &Fact<'_>) {
        let shift = |index: &mut Index| *index = self.shift(*index);
        let mut shifted = *fact;
        match &mut shifted {
            Fact::Started { disk: DiskState { snapshot, configuration, base, .. }, .. } => {
                for index in [snapshot, &mut configuration.0, &mut base.index] {
                    shift(index);
                }
            }
            Fact::WroteSnapshot { last_included, configuration, .. } => {
                for index in [&mut last_included.index, &mut configuration.0] {
                    shift(index);
                }
            }
            Fact::Sent { message: Message::AppendEntriesReply(reply), .. } => {
                if let AppendOutcome::Matched(index) = &mut reply.outcome {
                    shift(index);
                }
            }
            Fact::WroteEntries { first: index, .. }
            | Fact::AppendedConfiguration { at: index, .. }
            | Fact::Committed { index, .. }
            | Fact::Applied { index, .. }
            | Fact::Reset { index, .. }
            | Fact::Restored { index, .. }
            | Fact::Digest { index, .. } => shift(index),
            _ => {}
        }

        // Only the first violation counts: the monitor's later results are not meaningful.
        let Some(monitor) = &mut self.monitor else { return };
        if self.violation.is_some() {
            return;
        }
        if let Err(mut violation) = monitor.observe(&shifted) {
            if self.origin > 0 {
                let from = self.origin;
                violation.text.push_str(&format!(" (indexes count from {from} on)"));
            }
            self.violation = Some(violation);
        }
    }

    /// Takes a fact from a server, and passes it to the monitor unless the server is muted.
    pub(super) fn tell(&mut self, fact: &Fact<'_>) {
        if let Some(watcher) = &mut self.fact_watcher {
            watcher(fact);
        }

        // Remember each sent message, so that its receipt can be matched with it.
        if let Fact::Sent { server, to, message } = fact {
            self.messages += 1;
            let number = self.messages;
            self.sent.insert(fingerprint(&(*server, *to, message)), number);
            self.line(format_args!("{server} -> {to} #{number} {message}"));
        }

        // Note when the writes that were in progress at the monitor's start have become durable.
        if let Fact::Durable { server, write } = fact
            && self.pending_writes.get(server).is_some_and(|last| last <= write)
        {
            self.pending_writes.remove(server);
        }

        // A new configuration may add members that have no recording.
        if let (Fact::AppendedConfiguration { configuration, .. }, Some(monitor)) =
            (fact, &mut self.monitor)
        {
            let members = configuration.members().into_iter();
            for id in members.filter(|id| !self.recorded.contains(id)) {
                monitor.mark_unobserved(id);
            }
        }

        if self.builds_on_unseen_entries(fact) {
            self.mute(fact.server());
        }
        if !self.muted.contains(&fact.server()) {
            self.observe(fact);
        }
    }

    /// Records in the trace that a server receives a message. The trace says "from the dark" if no
    /// recording shows that the message was sent.
    pub(super) fn received(&mut self, server: ServerId, from: ServerId, message: &Message) {
        if self.trace.is_some() {
            match self.sent.get(&fingerprint(&(from, server, message))).copied() {
                Some(number) => self.line(format_args!("{server} <- {from} #{number}")),
                None => self.line(format_args!("{server} <- {from} from the dark: {message}")),
            }
        }
    }

    /// Adds a line to the trace, if there is one.
    pub(super) fn line(&mut self, line: std::fmt::Arguments<'_>) {
        let at = Seconds(self.elapsed());
        if let Some(trace) = &mut self.trace
            && let Err(error) = writeln!(trace, "{at} {line}")
        {
            self.trace = None;
            self.trace_failed = Some(error);
        }
    }
}

/// Returns the committed entries that the servers' logs contain, and the index of the last
/// committed entry that is missing from all of them (0 if none is).
fn committed_entries(replayers: &[(&NodeReplayer, bool)]) -> (BTreeMap<Index, EntryDigest>, Index) {
    let nodes = || replayers.iter().map(|(replayer, _)| &replayer.node);

    // A server's log base and its commit index are both known to be committed.
    let commits = nodes().filter_map(|node| {
        let index = node.commit_index();
        Some(Position::new(node.term_at(index)?, index))
    });
    let committed_positions: Vec<_> = nodes().map(Node::log_base).chain(commits).collect();

    let mut committed = BTreeMap::new();
    for (replayer, _) in replayers {
        // A log that has a committed entry is committed up to that entry (section 5.3 of the Raft
        // paper).
        let is_in_log = |it: &&Position| replayer.node.term_at(it.index) == Some(it.term);
        let last = committed_positions
            .iter()
            .filter(is_in_log)
            .map(|it| it.index.0)
            .max()
            .unwrap_or_default();
        let indexes = (replayer.node.log_base().index.0 + 1..=last).map(Index);
        committed.extend(indexes.zip(replayer.entry_digests()));
    }

    // Find the end of the last range of entries that no log has.
    let mut previous = Index(0);
    let mut last_missing = Index(0);
    for index in committed.keys().copied() {
        if index > previous.next() {
            last_missing = index.previous();
        }
        previous = index;
    }

    // A log has only the term of the entry at its base, and not the payload. If no other log has
    // that entry, count it as missing, and insert a placeholder with the right term.
    for Position { term, index } in nodes().map(Node::log_base).filter(|it| it.index > Index(0)) {
        committed.entry(index).or_insert_with(|| {
            last_missing = last_missing.max(index);
            EntryDigest { term, payload: 0 }
        });
    }
    (committed, last_missing)
}
