//! A replay merges the recordings of a cluster's servers into one order of events, and runs each
//! server's core through them.
//!
//! Each server's events keep the order in which they were recorded. Between servers, Unix time
//! decides, but no message is received before it was sent, so clocks need not agree. A message that
//! was never sent is detected, unless the recording of its sender has a gap at about that time.
//!
//! A *participant* is one server with its recording, and its *place* is its index in the list of
//! participants. A replay *diverges* if a core does not do what its recording says. The *monitor*
//! checks Raft's safety invariants across all servers (see `cluster_view.rs`).

use std::collections::BTreeSet;
use std::io::Write;

use jangada_raft::internal::prelude::*;
use jangada_raft::{Index, Message, Node, ServerId, Term, Time};

use super::cluster_view::{ClusterView, SKEW};
use super::file::Header;
use super::lookahead::Lookahead;
use super::reader::{Event, Gap, Recording, RecordingError, Stream};
use super::record::{Record, RecordedInput, StateSummary, Step};
use super::replayer::{Divergence, NodeReplayer};
use super::report::{Difference, Report, ServerReport};
use crate::fact::Fact;

/// For how long after a gap in a server's recording a message from that gap may still arrive, in
/// nanoseconds. A message takes up to a second, and clocks differ.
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
    replayer: Option<NodeReplayer>,
    /// The Unix time since which the recording is complete. It is 0 for a new server, whose whole
    /// life is recorded, and `None` during a gap.
    seen_since: Option<u64>,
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

/// Replays the recordings like [`replay`], and calls `watch` after each record with the time of the
/// trace, the core of the record's server, and the time by that server's clock.
///
/// # Errors
/// If the recordings do not belong together, or cannot be read.
pub fn replay_watched(
    recordings: &[Recording],
    trace: Option<&mut dyn Write>,
    watch: &mut dyn FnMut(Time, &Node, Time),
) -> Result<Report, RecordingError> {
    // The recordings must come from distinct servers of one cluster.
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

    let mut participants =
        recordings.iter().map(Participant::new).collect::<Result<Vec<_>, _>>()?;
    let begun = participants.iter().map(|participant| participant.due).min().unwrap_or_default();
    // The monitor must wait for each recording that does not begin with an empty disk.
    let waiting = participants.iter().filter(|participant| participant.initial().is_none());
    let waiting = waiting.map(|participant| participant.server).collect();

    // A recording that begins with an empty disk belongs to a new server, or to one that has lost
    // its disk. A server that may bootstrap the cluster is assumed to be new.
    let is_new = |node: &&Node| !node.is_recovering() || node.may_bootstrap();
    let mut new_servers = BTreeSet::new();
    for participant in participants.iter_mut().filter(|it| it.initial().filter(is_new).is_some()) {
        new_servers.insert(participant.server);
        participant.seen_since = Some(0);
    }

    let cluster_view = ClusterView::new(servers, trace, begun);
    let mut join = Join {
        participants,
        waiting,
        new_servers,
        cluster_view,
        differences: Vec::new(),
        more: 0,
        violation: None,
    };

    // Replay one event at a time, until all recordings have ended.
    join.look_ahead()?;
    while let Some(place) = join.choose() {
        join.advance(place)?;
        if let Participant { replayer: Some(replayer), seen_since: Some(_), .. } =
            &join.participants[place]
        {
            watch(join.cluster_view.elapsed(), &replayer.node, replayer.now);
        }
        join.look_ahead()?;
    }

    Ok(join.report())
}

/// Merges the replays of all participants into one order of events.
struct Join<'a> {
    participants: Vec<Participant>,
    /// Servers whose recordings have not begun yet, and do not begin with an empty disk. Until they
    /// have begun, the monitor would not know enough.
    waiting: BTreeSet<ServerId>,
    /// Servers that did nothing before their recordings.
    new_servers: BTreeSet<ServerId>,
    cluster_view: ClusterView<'a>,
    differences: Vec<Difference>,
    /// How many differences there were beyond [`MAX_DIFFERENCES`].
    more: u64,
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
            seen_since: None,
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
        let before = self.due;
        self.due = match (&self.next, &self.replayer) {
            (Some(Event::Begin { header, .. }), _) => header.wall,
            (Some(Event::Record(_, record)), Some(replayer)) => replayer.wall_at(record),
            _ => self.due,
        };
        if self.due > before.saturating_add(PAUSE_THRESHOLD) {
            self.pause = (before, self.due);
        }
        Ok(())
    }

    /// Returns the initial state of the server, if its recording begins with an empty disk.
    fn initial(&self) -> Option<&Node> {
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

    /// Returns since when the message that the server receives next may have been in flight.
    /// Shortly after a pause, that is the start of the pause.
    fn in_flight_since(&self) -> u64 {
        let (paused_at, resumed_at) = self.pause;
        if self.due <= resumed_at.saturating_add(MAX_MESSAGE_DELAY) { paused_at } else { self.due }
    }

    /// Returns the message that the server receives next, and the sender.
    fn awaits(&self) -> Option<(ServerId, &Message)> {
        match &self.next {
            Some(Event::Record(_, record)) if !self.has_diverged => sender(record),
            _ => None,
        }
    }
}

impl Join<'_> {
    /// Returns the place of the participant whose event is replayed next; `None` at the end.
    ///
    /// That is the earliest one that does not wait for a message to be sent. If all wait, it is the
    /// earliest one whose message may have been sent during a gap, or else the earliest of all.
    fn choose(&self) -> Option<usize> {
        let unfinished =
            || self.participants.iter().enumerate().filter(|(_, it)| it.next.is_some());
        let ready = unfinished().filter(|(_, participant)| !self.waits(participant));
        let earliest =
            |(_, participant): &(usize, &Participant)| (participant.due, participant.server);
        let may_be_from_gap =
            || unfinished().filter(|(_, participant)| !self.never_sent(participant));
        let first = ready.min_by_key(earliest);
        let first = first.or_else(|| may_be_from_gap().min_by_key(earliest));
        first.or_else(|| unfinished().min_by_key(earliest)).map(|(place, _)| place)
    }

    /// Whether the participant must wait, because its next event receives a message that has not
    /// been sent yet in the replay. If the sender's recording had a gap just before, the sending
    /// may never appear. The participant then waits only if the lookahead shows that the sender
    /// will send the message.
    fn waits(&self, participant: &Participant) -> bool {
        if self.never_sent(participant) {
            return true;
        }
        let Some(sender) = self.possible_sender(participant) else { return false };
        let Some((_, message)) = participant.awaits() else { return false };
        self.participants[sender].lookahead.has_seen(participant.server, message)
    }

    /// Returns the place of the sender of the participant's next message, if only a lookahead can
    /// tell whether that message was sent during a gap or is still to be sent.
    fn possible_sender(&self, participant: &Participant) -> Option<usize> {
        let (from, _) = participant.awaits()?;
        if self.is_known(from, participant.in_flight_since()) || self.has_been_sent(participant) {
            return None;
        }
        let place = self.participants.iter().position(|sender| sender.server == from)?;
        let sender = &self.participants[place];
        let begins_file = matches!(sender.next.as_ref()?, Event::Begin { .. });
        let is_recorded = begins_file || sender.seen_since.is_some();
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

    /// Whether the participant's next message has been sent in the replay. True if it awaits none.
    fn has_been_sent(&self, participant: &Participant) -> bool {
        let sent = |(from, message)| self.cluster_view.was_sent(from, participant.server, message);
        participant.awaits().is_none_or(sent)
    }

    /// Whether the participant's next event receives a message that has not been sent in the
    /// replay, although no gap in the sender's recording can explain that.
    fn never_sent(&self, participant: &Participant) -> bool {
        let sent_from = participant.in_flight_since();
        let known = participant.awaits().is_some_and(|(from, _)| self.is_known(from, sent_from));
        known && !self.has_been_sent(participant)
    }

    /// Whether the server's recording has every message of it that can still be in flight at the
    /// time `wall`.
    fn is_known(&self, server: ServerId, wall: u64) -> bool {
        let participant = self.participants.iter().find(|participant| participant.server == server);
        let since = participant.and_then(|participant| participant.seen_since);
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
        let all_at = others.fold(due, |earliest, it| earliest.min(it.due));
        if self.cluster_view.advance_to(all_at) && self.cluster_view.mutes_any() {
            // The facts that were missing for the muted servers may be known by now.
            self.restart_monitor();
        }

        let participant = &mut self.participants[place];
        match event {
            Event::Begin { header, checkpoint, continues } => {
                if participant.server_report.began(&header) {
                    self.cluster_view.line(format_args!("{} started", participant.server));
                }
                participant.file = header.number;
                participant.record = 0;

                // If no record is missing, the checkpoint must equal the replayed state. Otherwise,
                // or if the two differ, the replay starts anew from the checkpoint.
                if continues && !participant.has_diverged {
                    participant.server_report.checkpoints += 1;
                    let compared = match &mut participant.replayer {
                        Some(replayer) => replayer.check_checkpoint(&header, &checkpoint),
                        None => Ok(()),
                    };
                    if let Err(Divergence(text)) = compared {
                        self.record_divergence(place, text);
                        self.begin(place, &header, *checkpoint);
                    } else if self.cluster_view.mutes_any() {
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

        // Decide whether the replay has seen all that led to this state. It has if the server is
        // new, or if it restarts with the disk that it had at a clean stop.
        let is_server_start = header.part == 0;
        let is_new =
            participant.replayer.is_none() && self.new_servers.contains(&participant.server);
        let ended_well = std::mem::take(&mut participant.server_report.ended_well);
        // If the disk has changed since the stop, the server has run without a recording.
        let has_same_disk = is_server_start
            && ended_well
            && participant
                .replayer
                .as_ref()
                .is_some_and(|previous| previous.persistent_state() == replayer.persistent_state());

        participant.has_diverged = false;
        // Even if its disk has not changed, it may have sent messages without a recording.
        participant.seen_since = Some(if is_new { 0 } else { header.wall });
        let complete = has_same_disk || is_new;
        if !complete {
            participant.pause = (0, header.wall);
            self.cluster_view.mark_unclear_at(header.wall);
        }

        let server = participant.server;
        replayer.trace_state(&mut self.cluster_view);
        participant.replayer = Some(replayer);
        self.waiting.remove(&server);
        if ended_well && !complete {
            self.cluster_view.tell(&Fact::Unobserved { server });
        }

        // The monitor needs the state of all servers. It keeps running if it can check this start
        // against what it knows, and starts anew otherwise.
        if !self.waiting.is_empty() {
            return;
        }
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

    fn restart_monitor(&mut self) {
        let replayers = self.participants.iter().filter_map(|participant| {
            Some((participant.replayer.as_ref()?, participant.seen_since.is_some()))
        });
        let replayers: Vec<_> = replayers.collect();
        self.cluster_view.restart_monitor(&replayers, &self.new_servers);
    }

    /// Replays one record. `unsent` says that it receives a message which its sender never sent.
    fn play(&mut self, place: usize, record: &Record, unsent: bool) {
        let participant = &mut self.participants[place];
        let server = participant.server;
        if let Some((from, message)) = sender(record) {
            if unsent {
                let text = format!(
                    "it received {message} from {from}, which {from} did not send according to its \
                     recording"
                );
                self.record_divergence(place, text);
                return;
            }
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
        // The server may start again without a recording.
        participant.seen_since = None;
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
        participant.seen_since = None;
        let server = participant.server;
        if self.differences.len() < MAX_DIFFERENCES {
            self.differences.push(self.difference(place, text));
        } else {
            self.more += 1;
        }
        self.cluster_view.tell(&Fact::Unobserved { server });
    }

    /// Attributes the first violation to the current record of this server.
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

        let members = self.participants.iter().filter_map(|it| it.replayer.as_ref());
        let members = members.flat_map(|replayer| replayer.node.configuration().members());
        let recorded =
            |id: ServerId| self.participants.iter().any(|participant| participant.server == id);
        let members: BTreeSet<_> = members.filter(|id| !recorded(*id)).collect();
        if !members.is_empty() {
            let who = ServerId::comma_separated(&members);
            notes.push(format!(
                "there is no recording of {who}: they are assumed to have behaved correctly, and \
                 whether entries were on enough disks was not checked"
            ));
        }

        let trace_failed = self.cluster_view.trace_failed.take();
        notes.extend(
            trace_failed
                .map(|error| format!("cannot write the trace, so it is incomplete: {error}")),
        );

        let server_reports = self.participants.into_iter().map(|participant| {
            let Participant { mut server_report, replayer, stream, .. } = participant;
            server_report.state = replayer.map(|replayer| StateSummary::of(&replayer.node));
            server_report.damage.extend(stream.unusable);
            server_report
        });
        Report {
            server_reports: server_reports.collect(),
            differences: self.differences,
            more: self.more,
            violation: self.violation,
            elapsed: self.cluster_view.elapsed(),
            messages: self.cluster_view.messages,
            notes,
        }
    }
}

/// Returns the message in a record, and its sender.
fn sender(record: &Record) -> Option<(ServerId, &Message)> {
    match record {
        Record::Step(Step { input: RecordedInput::Message { from, message, .. }, .. }) => {
            Some((*from, message))
        }
        _ => None,
    }
}
