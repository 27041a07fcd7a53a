//! A replay merges the recordings of a cluster's servers into one order of events, and runs each
//! server's core through them.
//!
//! Each server's events keep the order in which they were recorded. Events of different servers are
//! ordered by Unix time, with one exception: the receipt of a message waits until the replay has
//! reached its sending. So the servers' clocks need not agree.
//!
//! A recording can have *gaps*, for example after a crash or when the disk was too slow. So the
//! sending of a message may never appear. Suppose that the next event of S2 is the receipt of a
//! message that S1 has not sent yet in the replay. What happens depends on S1's recording:
//!
//! - If it has no recent gap, the sending must be in it, so S2 waits. If the sending never appears,
//!   the replay reports that.
//! - If it has a recent gap, S1 may have sent the message during that gap. To find out, the replay
//!   uses a *lookahead*: a second replay of S1, which runs ahead of the main replay. S2 waits only
//!   if the lookahead finds the sending.
//!
//! This module uses a few more terms:
//!
//! - A *participant* is one server with its recording. Its *place* is its index in the list of
//!   participants.
//! - A recording is a sequence of files. Each file begins with a *checkpoint*, the whole state of
//!   the core, from which a replay can start.
//! - A replay *diverges* if a core does not do what its recording says.
//! - The *monitor* checks Raft's safety invariants across all servers (see `cluster_view.rs`).
//!   `Fact::Unobserved` makes it skip the checks that depend on a certain server.

use std::collections::BTreeSet;
use std::io::Write;

use jangada_raft::internal::prelude::*;
use jangada_raft::{Index, Message, Node, ServerId, Term, Time};

use super::cluster_view::{ClusterView, FactWatcher, SKEW};
use super::file::Header;
use super::lookahead::Lookahead;
use super::reader::{Event, Gap, Recording, RecordingError, Stream};
use super::record::{Record, RecordedInput, StateSummary, Step};
use super::replayer::{Divergence, NodeReplayer};
use super::report::{Difference, Report, ServerReport};
use crate::fact::Fact;

/// For how long after a gap in a server's recording a message from that gap may still arrive, in
/// nanoseconds. A message takes up to a second, and the servers' clocks differ by up to `SKEW`.
const MAX_MESSAGE_DELAY: u64 = 1_000_000_000 + SKEW;
/// A server without an event for this long, in nanoseconds, may have been paused. It then receives
/// what was sent to it meanwhile.
const PAUSE_THRESHOLD: u64 = 500_000_000;
/// The most differences that the report names; further ones are only counted.
const MAX_DIFFERENCES: usize = 20;

/// The replay of one server's recording.
struct Participant {
    server: ServerId,
    stream: Stream,
    lookahead: Lookahead,
    /// The next event to replay; `None` at the end of the recording.
    next: Option<Event>,
    /// The Unix time of `next`, in nanoseconds.
    due: u64,
    /// The start and the end of the server's latest pause, in nanoseconds of Unix time.
    pause: (u64, u64),
    /// Runs the server's Raft core; `None` before the first checkpoint.
    replayer: Option<NodeReplayer>,
    /// The Unix time since which the recording has had no gap. It is 0 for a new server, whose
    /// whole life is recorded, and `None` during a gap.
    recorded_since: Option<u64>,
    /// Whether the replay differs from the recording, so that the rest of this file is useless.
    has_diverged: bool,
    /// The numbers of the current file, and of the current record in it.
    file: u64,
    record: u64,
    server_report: ServerReport,
}

/// Replays the recordings of some or all servers of a cluster, and reports whether each Raft core
/// behaves as it was recorded. What happens is written to `trace`, one line per event.
///
/// # Errors
/// If the recordings do not belong together, or cannot be read.
pub fn replay(
    recordings: &[Recording],
    trace: Option<&mut dyn Write>,
) -> Result<Report, RecordingError> {
    replay_watched(recordings, trace, &mut |_, _, _| {})
}

/// Replays the recordings like [`replay`], and calls `watch` after each record. Its arguments are
/// the time since the start of the replay, the Raft core of the record's server, and the time by
/// that server's own clock.
///
/// # Errors
/// If the recordings do not belong together, or cannot be read.
pub fn replay_watched(
    recordings: &[Recording],
    trace: Option<&mut dyn Write>,
    watch: &mut dyn FnMut(Time, &Node, Time),
) -> Result<Report, RecordingError> {
    run_replay(recordings, trace.map(|trace| trace as _), watch, None)
}

/// Replays the recordings like [`replay`], and calls `watch` with each fact that a server reports.
///
/// # Errors
/// If the recordings do not belong together, or cannot be read.
pub fn replay_facts(
    recordings: &[Recording],
    watch: &mut dyn FnMut(&Fact<'_>),
) -> Result<Report, RecordingError> {
    run_replay(recordings, None, &mut |_, _, _| {}, Some(watch))
}

fn run_replay<'a>(
    recordings: &[Recording],
    trace: Option<&'a mut dyn Write>,
    watch: &mut dyn FnMut(Time, &Node, Time),
    fact_watcher: Option<FactWatcher<'a>>,
) -> Result<Report, RecordingError> {
    let servers = distinct_servers(recordings)?;
    let mut participants =
        recordings.iter().map(Participant::new).collect::<Result<Vec<_>, _>>()?;
    let begun = participants.iter().map(|participant| participant.due).min().unwrap_or_default();

    // The monitor needs the state of every server. Unless a recording begins with an empty disk,
    // that state is unknown until the replay reaches the recording's first checkpoint.
    let waiting = participants
        .iter()
        .filter(|participant| participant.empty_initial_state().is_none())
        .map(|participant| participant.server)
        .collect();

    let new_servers = mark_new_servers(&mut participants);
    let mut cluster_view = ClusterView::new(servers, trace, begun);
    cluster_view.fact_watcher = fact_watcher;
    let mut join = Join {
        participants,
        waiting,
        new_servers,
        cluster_view,
        differences: Vec::new(),
        omitted_differences: 0,
        violation: None,
    };

    // Replay one event at a time, until all recordings have ended.
    join.look_ahead()?;
    while let Some(place) = join.choose() {
        join.advance(place)?;
        if let Participant { replayer: Some(replayer), recorded_since: Some(_), .. } =
            &join.participants[place]
        {
            watch(join.cluster_view.elapsed(), &replayer.node, replayer.now);
        }
        join.look_ahead()?;
    }

    Ok(join.report())
}

/// Returns the servers of the recordings, which must be distinct and belong to one cluster.
fn distinct_servers(recordings: &[Recording]) -> Result<BTreeSet<ServerId>, RecordingError> {
    let servers: BTreeSet<_> = recordings.iter().map(Recording::server).collect();
    if servers.len() < recordings.len() {
        let text = "two of the recordings belong to the same server".to_owned();
        return Err(RecordingError::Incompatible(text));
    }
    let clusters: BTreeSet<_> = recordings.iter().map(Recording::cluster).collect();
    if clusters.len() > 1 {
        let text = "the recordings belong to servers of different clusters".to_owned();
        return Err(RecordingError::Incompatible(text));
    }
    Ok(servers)
}

/// Returns the servers that did nothing before their recordings, and marks them as recorded from
/// the beginning.
///
/// An empty disk at the start of a recording is not enough for that. A core that is *recovering*
/// may have had an earlier disk, and lost it. Such a server counts as new only if it is an initial
/// member that may bootstrap the cluster: the replay then assumes that this is its first start.
fn mark_new_servers(participants: &mut [Participant]) -> BTreeSet<ServerId> {
    let mut new_servers = BTreeSet::new();
    for participant in participants {
        let is_new = participant
            .empty_initial_state()
            .is_some_and(|node| !node.is_recovering() || node.may_bootstrap());
        if is_new {
            new_servers.insert(participant.server);
            participant.recorded_since = Some(0);
        }
    }
    new_servers
}

/// Merges the replays of all participants into one order of events.
struct Join<'a> {
    participants: Vec<Participant>,
    /// The servers whose state is still unknown: the replay has not reached the start of their
    /// recordings, which do not begin with an empty disk. The monitor starts once this set is
    /// empty.
    waiting: BTreeSet<ServerId>,
    /// Servers that did nothing before their recordings.
    new_servers: BTreeSet<ServerId>,
    cluster_view: ClusterView<'a>,
    differences: Vec<Difference>,
    /// How many differences there were beyond [`MAX_DIFFERENCES`].
    omitted_differences: u64,
    /// The first violation of a safety invariant, with the record that caused it.
    violation: Option<Difference>,
}

impl Participant {
    fn new(recording: &Recording) -> Result<Self, RecordingError> {
        let mut participant = Self {
            server: recording.server(),
            stream: recording.stream(),
            lookahead: Lookahead::new(recording),
            next: None,
            due: 0,
            pause: (0, 0),
            replayer: None,
            recorded_since: None,
            has_diverged: false,
            file: 0,
            record: 0,
            server_report: ServerReport::new(recording),
        };
        participant.fetch()?;
        Ok(participant)
    }

    /// Reads the next event and its time, and notes whether the server paused before it.
    fn fetch(&mut self) -> Result<(), RecordingError> {
        self.next = self.stream.next()?;
        let previous_due = self.due;
        self.due = match (&self.next, &self.replayer) {
            (Some(Event::Begin { header, .. }), _) => header.wall,
            (Some(Event::Record(_, record)), Some(replayer)) => replayer.wall_at(record),
            _ => self.due,
        };
        if self.due > previous_due.saturating_add(PAUSE_THRESHOLD) {
            self.pause = (previous_due, self.due);
        }
        Ok(())
    }

    /// Returns the server's Raft core if its next event is a start with an empty disk. Call this
    /// before the replay begins.
    fn empty_initial_state(&self) -> Option<&Node> {
        match &self.next {
            Some(Event::Begin { header, checkpoint, .. }) => {
                let node = &checkpoint.node;
                let is_empty = node.term() == Term(0) && node.last_log().index == Index(0);
                let is_first_file = header.part == 0;
                (is_first_file && is_empty).then_some(node)
            }
            _ => None,
        }
    }

    /// Returns the earliest time at which the next message may have reached the server.
    ///
    /// Normally that is the time of its receipt. But a server that was paused receives the queued
    /// messages only when it resumes, so shortly after a pause this returns the start of the pause.
    fn earliest_arrival(&self) -> u64 {
        let (paused_at, resumed_at) = self.pause;
        if self.due <= resumed_at.saturating_add(MAX_MESSAGE_DELAY) { paused_at } else { self.due }
    }

    /// Returns the sender and the message if the server's next event is the receipt of a message.
    fn next_message(&self) -> Option<(ServerId, &Message)> {
        match &self.next {
            Some(Event::Record(_, record)) if !self.has_diverged => received_message(record),
            _ => None,
        }
    }
}

impl Join<'_> {
    /// Returns the index of the participant whose event is replayed next, or `None` if all
    /// recordings have ended.
    fn choose(&self) -> Option<usize> {
        let unfinished =
            || self.participants.iter().enumerate().filter(|(_, it)| it.next.is_some());
        let due_time =
            |(_, participant): &(usize, &Participant)| (participant.due, participant.server);

        // Prefer the earliest participant that does not wait for a message to be sent.
        let ready = unfinished().filter(|(_, participant)| !self.waits(participant));
        if let Some((place, _)) = ready.min_by_key(due_time) {
            return Some(place);
        }

        // All participants wait. Take the earliest whose message may have been sent during a gap.
        let may_be_from_gap = unfinished().filter(|(_, participant)| !self.never_sent(participant));
        if let Some((place, _)) = may_be_from_gap.min_by_key(due_time) {
            return Some(place);
        }

        // No gap explains any of the messages. Take the earliest participant, which then diverges.
        unfinished().min_by_key(due_time).map(|(place, _)| place)
    }

    /// Returns whether the participant must wait, because its next event receives a message whose
    /// sending is still to come in the replay.
    fn waits(&self, participant: &Participant) -> bool {
        // The sender's recording has no recent gap, so the sending should be later in it.
        if self.never_sent(participant) {
            return true;
        }

        // After a recent gap, the sending may never appear. Wait only if the lookahead has found
        // it.
        let Some(sender) = self.possible_sender(participant) else { return false };
        let Some((_, message)) = participant.next_message() else { return false };
        self.participants[sender].lookahead.has_seen(participant.server, message)
    }

    /// Returns the index of the server that sent the participant's next message, but only if that
    /// server's lookahead must be consulted.
    ///
    /// That is the case if the replay has not seen the sending, and both explanations are possible:
    /// the message was sent during a recent gap in the sender's recording, or the sending is still
    /// to come in that recording.
    fn possible_sender(&self, participant: &Participant) -> Option<usize> {
        let (from, _) = participant.next_message()?;
        if self.has_no_recent_gap(from, participant.earliest_arrival())
            || self.has_been_sent(participant)
        {
            return None;
        }

        // The sending can only be still to come if all of these hold:
        //
        // - The sender has a recording, which has not ended.
        // - That recording is not in a gap, or resumes with its next event.
        // - Its next event is not later than the receipt, allowing for the difference of the
        //   clocks.
        let place = self.participants.iter().position(|sender| sender.server == from)?;
        let sender = &self.participants[place];
        let begins_file = matches!(sender.next.as_ref()?, Event::Begin { .. });
        let is_recorded = begins_file || sender.recorded_since.is_some();
        let may_send_in_time = sender.due <= participant.due.saturating_add(SKEW);
        (is_recorded && may_send_in_time).then_some(place)
    }

    /// Advances the lookaheads as far as [`waits`](Self::waits) needs them.
    fn look_ahead(&mut self) -> Result<(), RecordingError> {
        for receiver in 0..self.participants.len() {
            let until = self.participants[receiver].due.saturating_add(SKEW);
            if let Some(sender) = self.possible_sender(&self.participants[receiver]) {
                let sender = &mut self.participants[sender];
                sender.lookahead.advance(sender.file, until)?;
            }
        }
        Ok(())
    }

    /// Returns whether the participant's next message has been sent in the replay. Also returns
    /// true if its next event is not the receipt of a message.
    fn has_been_sent(&self, participant: &Participant) -> bool {
        let sent = |(from, message)| self.cluster_view.was_sent(from, participant.server, message);
        participant.next_message().is_none_or(sent)
    }

    /// Returns whether the participant's next event receives a message that has not been sent in
    /// the replay so far, although no gap in the sender's recording can explain that. The sending
    /// may still come. It counts as missing only if `choose` has to take this participant anyway.
    fn never_sent(&self, participant: &Participant) -> bool {
        let Some((from, _)) = participant.next_message() else { return false };
        self.has_no_recent_gap(from, participant.earliest_arrival())
            && !self.has_been_sent(participant)
    }

    /// Returns whether the recording of `server` has had no gap for `MAX_MESSAGE_DELAY` before the
    /// Unix time `wall`. If so, any message from that server that arrives at `wall` must be in its
    /// recording.
    fn has_no_recent_gap(&self, server: ServerId, wall: u64) -> bool {
        let participant = self.participants.iter().find(|participant| participant.server == server);
        let since = participant.and_then(|participant| participant.recorded_since);
        // `since` is 0 for a new server whose recording has never had a gap.
        since.is_some_and(|since| wall >= since.saturating_add(MAX_MESSAGE_DELAY) || since == 0)
    }

    /// Replays the next event of the server at `place`, and fetches the event after it.
    fn advance(&mut self, place: usize) -> Result<(), RecordingError> {
        let unsent = self.never_sent(&self.participants[place]);
        let participant = &mut self.participants[place];
        let Some(event) = participant.next.take() else { return Ok(()) };

        // Advance the time of the trace, and find the time that all recordings have reached.
        let due = participant.due;
        self.cluster_view.wall = self.cluster_view.wall.max(due);
        let others = self.participants.iter().filter(|participant| participant.next.is_some());
        let reached_by_all = others.fold(due, |earliest, other| earliest.min(other.due));
        // This is true only at the moment when all recordings have left the last gap behind.
        let has_passed_all_gaps = self.cluster_view.advance_to(reached_by_all);
        if has_passed_all_gaps && self.cluster_view.mutes_any() {
            // The monitor ignores (mutes) servers that build on log entries that it has not seen. A
            // new monitor starts from the current logs, and may be able to check those servers
            // again.
            self.restart_monitor();
        }

        let participant = &mut self.participants[place];
        match event {
            Event::Begin { header, checkpoint, continues } => {
                // `began` returns whether this file belongs to a new run of the server.
                if participant.server_report.began(&header) {
                    self.cluster_view.line(format_args!("{} started", participant.server));
                }
                participant.file = header.number;
                participant.record = 0;

                // If no record is missing, the checkpoint must equal the replayed state. Otherwise,
                // or if the two differ, the replay starts anew from the checkpoint.
                if continues && !participant.has_diverged {
                    participant.server_report.checkpoints += 1;
                    let comparison = match &mut participant.replayer {
                        Some(replayer) => replayer.check_checkpoint(&header, &checkpoint),
                        None => Ok(()),
                    };
                    if let Err(Divergence(text)) = comparison {
                        self.record_divergence(place, text);
                        self.begin(place, &header, *checkpoint);
                    } else if self.cluster_view.mutes_any() {
                        // As above, a new monitor may be able to check the muted servers again.
                        self.restart_monitor();
                    }
                } else {
                    self.begin(place, &header, *checkpoint);
                }
            }
            // After a divergence, the records up to the next checkpoint cannot be replayed.
            Event::Record(..) if participant.has_diverged => {}
            Event::Record(number, record) => {
                participant.record = number;
                self.play(place, &record, unsent);
            }
            Event::Gap(why) => self.handle_gap(place, &why),
        }

        self.note_violation(place);
        self.participants[place].fetch()
    }

    /// Starts the replay of a server from a checkpoint, and tells the monitor its state.
    fn begin(&mut self, place: usize, header: &Header, checkpoint: super::record::Checkpoint) {
        let participant = &mut self.participants[place];
        let replayer = NodeReplayer::new(header, checkpoint);

        // Decide whether the history is complete, which means that the replay has seen all that led
        // to this state. That is so in two cases: the server is new, or it has stopped cleanly and
        // now starts with the same disk. `part` numbers the files of one run of the server.
        let is_server_start = header.part == 0;
        let is_new =
            participant.replayer.is_none() && self.new_servers.contains(&participant.server);
        let stopped_cleanly = std::mem::take(&mut participant.server_report.ended_well);
        // If the disk has changed since the stop, the server has run without a recording.
        let has_same_disk = is_server_start
            && stopped_cleanly
            && participant
                .replayer
                .as_ref()
                .is_some_and(|previous| previous.persistent_state() == replayer.persistent_state());

        participant.has_diverged = false;
        // Only a new server is recorded from the beginning, which the time 0 stands for. Any other
        // server may have run without a recording and sent messages, even if its disk has not
        // changed.
        participant.recorded_since = Some(if is_new { 0 } else { header.wall });
        let is_history_complete = has_same_disk || is_new;
        if !is_history_complete {
            // Treat all time before this file as a pause, during which messages may have queued up.
            // The monitor must also tolerate the effects of whatever the server did in that time.
            // So mark the view as *unclear*: for a while, the monitor then accepts a commit without
            // counting the durable copies of the entry.
            participant.pause = (0, header.wall);
            self.cluster_view.mark_unclear_at(header.wall);
        }

        let server = participant.server;
        replayer.trace_state(&mut self.cluster_view);
        participant.replayer = Some(replayer);
        self.waiting.remove(&server);
        // The monitor assumes that a server does nothing between a clean stop and its next start.
        // That is not true here, so tell the monitor that it has missed something.
        if stopped_cleanly && !is_history_complete {
            self.cluster_view.tell(&Fact::Unobserved { server });
        }

        // There can be no monitor until the state of all servers is known.
        if !self.waiting.is_empty() {
            return;
        }

        // Keep the current monitor if the server has just started, and the monitor knows enough of
        // its disk to check that start (`knows_of`). Otherwise start a new monitor.
        let Some(replayer) = &self.participants[place].replayer else { return };
        if is_server_start
            && self.cluster_view.is_monitored()
            && self.cluster_view.knows_of(replayer)
        {
            self.cluster_view.started(replayer);
        } else {
            self.restart_monitor();
        }
    }

    /// Starts a new monitor from the current state of all servers whose replay has begun.
    fn restart_monitor(&mut self) {
        let replayers = self.participants.iter().filter_map(|participant| {
            Some((participant.replayer.as_ref()?, participant.recorded_since.is_some()))
        });
        let replayers: Vec<_> = replayers.collect();
        self.cluster_view.restart_monitor(&replayers, &self.new_servers);
    }

    /// Replays one record. `unsent` is true if the record is the receipt of a message that was
    /// never sent, according to a recording without a gap at that time.
    fn play(&mut self, place: usize, record: &Record, unsent: bool) {
        let participant = &mut self.participants[place];
        let server = participant.server;
        if let Some((from, message)) = received_message(record) {
            if unsent {
                let text = format!(
                    "it received {message} from {from}, which {from} did not send according to its \
                     recording"
                );
                self.record_divergence(place, text);
                return;
            }
            // If the sending is missing here, a gap explains it. But the server now acts on
            // something that the monitor has not seen, so the view becomes unclear.
            if !self.cluster_view.was_sent(from, server, message) {
                participant.server_report.unmatched_messages += 1;
                self.cluster_view.mark_unclear_at(participant.due);
            }
        }

        let Some(replayer) = &mut participant.replayer else { return };
        match record {
            Record::StateSummary(_) => participant.server_report.summaries += 1,
            Record::Step(_) => participant.server_report.steps += 1,
            _ => {}
        }
        if let Err(Divergence(text)) = replayer.play(record, &mut self.cluster_view) {
            self.record_divergence(place, text);
        }
    }

    /// Handles a gap in a server's recording, or its end.
    fn handle_gap(&mut self, place: usize, why: &Gap) {
        let participant = &mut self.participants[place];
        let server = participant.server;
        participant.server_report.add_gap(why);
        // Even a clean stop begins a gap, because the server may start again without a recording.
        participant.recorded_since = None;
        if *why == Gap::Ended {
            participant.server_report.ended_well = true;
            self.cluster_view.line(format_args!("{server} stopped"));
            self.cluster_view.tell(&Fact::Ended { server });
        } else {
            // Unless the server was killed, it may have kept running.
            let what = if *why == Gap::Killed { "crashed" } else { "has a gap in its recording" };
            self.cluster_view.line(format_args!("{server} {what}"));
            self.cluster_view.tell(&Fact::Unobserved { server });
        }
    }

    /// Records that the replay of a server differs from its recording, which is then useless up to
    /// its next file.
    fn record_divergence(&mut self, place: usize, text: String) {
        let participant = &mut self.participants[place];
        participant.has_diverged = true;
        participant.recorded_since = None;
        let server = participant.server;
        if self.differences.len() < MAX_DIFFERENCES {
            self.differences.push(self.difference(place, text));
        } else {
            self.omitted_differences += 1;
        }
        self.cluster_view.tell(&Fact::Unobserved { server });
    }

    /// If the monitor has just found its first violation, attributes it to the current record of
    /// the server at `place`.
    fn note_violation(&mut self, place: usize) {
        if let (None, Some(violation)) = (&self.violation, &self.cluster_view.violation) {
            self.violation = Some(self.difference(place, violation.to_string()));
        }
    }

    /// Returns a difference with this text, located at the server's current record.
    fn difference(&self, place: usize, text: String) -> Difference {
        let Participant { server, file, record, .. } = self.participants[place];
        Difference { server, at: self.cluster_view.elapsed(), file, record, text }
    }

    /// Builds the final report, after all recordings have ended.
    fn report(mut self) -> Report {
        // Note what could not be checked, and whether the trace is incomplete.
        let mut notes = Vec::new();
        if !self.waiting.is_empty() {
            let who = ServerId::comma_separated(&self.waiting);
            notes.push(format!(
                "the recordings of {who} have no usable beginning: the invariants were not checked"
            ));
        } else if !self.cluster_view.is_monitored() {
            notes.push(
                "no recording lists the cluster's members: the invariants were not checked"
                    .to_owned(),
            );
        }

        let replayers = self.participants.iter().filter_map(|it| it.replayer.as_ref());
        let members = replayers.flat_map(|replayer| replayer.node.configuration().members());
        let is_recorded =
            |id: ServerId| self.participants.iter().any(|participant| participant.server == id);
        let unrecorded: BTreeSet<_> = members.filter(|id| !is_recorded(*id)).collect();
        if !unrecorded.is_empty() {
            let who = ServerId::comma_separated(&unrecorded);
            notes.push(format!(
                "there is no recording of {who}: they are assumed to have behaved correctly, and \
                 whether entries were on enough disks was not checked"
            ));
        }

        if let Some(error) = self.cluster_view.trace_failed.take() {
            notes.push(format!("cannot write the trace, so it is incomplete: {error}"));
        }

        let server_reports = self.participants.into_iter().map(|participant| {
            let Participant { mut server_report, replayer, stream, .. } = participant;
            server_report.state = replayer.map(|replayer| StateSummary::of(&replayer.node));
            server_report.damage.extend(stream.unusable);
            server_report
        });
        Report {
            server_reports: server_reports.collect(),
            differences: self.differences,
            more: self.omitted_differences,
            violation: self.violation,
            elapsed: self.cluster_view.elapsed(),
            messages: self.cluster_view.messages,
            notes,
        }
    }
}

/// Returns the sender and the message if the record is the receipt of a message.
fn received_message(record: &Record) -> Option<(ServerId, &Message)> {
    match record {
        Record::Step(Step { input: RecordedInput::Message { from, message, .. }, .. }) => {
            Some((*from, message))
        }
        _ => None,
    }
}
