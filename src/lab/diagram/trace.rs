//! The first step in drawing a diagram is to read the trace. This module parses its lines, and
//! keeps the parts of each that a diagram shows.

use std::io::{self, BufRead};

use jangada_engine::{ParseTraceError, TraceEvent, TraceKind};
use jangada_raft::{AppendOutcome, Index, Message as Raft, RoleKind, ServerId, Term, Time};
use jangada_text::{Limits, Lines, trim, words};

/// One line of a trace: an event and its time.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Line {
    pub(super) at: Time,
    pub(super) content: Content,
}

/// What a line of a trace reports.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Content {
    /// A message was sent. `number` identifies the message throughout the trace.
    Sent {
        number: u64,
        from: ServerId,
        to: ServerId,
        message: Message,
    },
    /// A message arrived or was lost. `lost` is the reason for a loss.
    Ended {
        number: u64,
        from: ServerId,
        to: ServerId,
        lost: Option<String>,
    },
    Server {
        id: ServerId,
        event: Event,
    },
    /// A command that acts on the cluster itself, such as `crash 2`.
    Order(String),
    /// A refused order.
    Refusal(String),
    /// A violated property.
    Violation(String),
    /// Anything else.
    Note(String),
}

/// Something that happened to one server.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Event {
    Started,
    Crashed,
    Stopped,
    /// The server terminated because its disk failed or is corrupted.
    Failed(String),
    Paused,
    Resumed,
    /// The server changed its role or its term.
    Became {
        role: RoleKind,
        term: Term,
        why: String,
    },
    /// The server's new `commit_index`.
    Commit(Index),
    /// The leader applied a command.
    Applied {
        index: Index,
        command: String,
    },
}

/// The parts of a message that a diagram shows.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Message {
    /// The full text from the trace.
    pub(super) text: String,
    /// The label at the arrow.
    pub(super) label: String,
    pub(super) term: Term,
    pub(super) is_reply: bool,
    pub(super) is_pre_vote: bool,
    /// Whether it refuses or rejects something.
    pub(super) is_refusal: bool,
    /// The commit index of an `AppendEntries`, or the matched index of its reply. A later heartbeat
    /// that reports the same index is redundant.
    pub(super) reported_index: Option<Index>,
    /// Whether it is an `AppendEntries` without entries, or the reply that the logs match.
    pub(super) is_heartbeat: bool,
}

/// The size limits of a trace. The longest run writes some gigabytes, and a line may quote a whole
/// line of the scenario.
const LIMITS: Limits = Limits { bytes: 8 << 30, line: 128 << 10 };
/// The most blank lines in a row.
const MAX_BLANK_LINES: usize = 100;

/// Reads a trace line by line.
pub(crate) struct TraceLines<R> {
    lines: Lines<R>,
    /// The time of the previous event. `None` before the first event.
    latest: Option<Time>,
}

impl<R: BufRead> TraceLines<R> {
    pub(crate) fn new(input: R) -> Self {
        Self { lines: Lines::new(input, LIMITS), latest: None }
    }

    /// Returns the event in the next line that is not blank; `None` at the end of the trace.
    pub(crate) fn next(&mut self) -> io::Result<Option<TraceEvent>> {
        // Skip blank lines, but not endlessly. After `MAX_BLANK_LINES` in a row, the next one goes
        // to the parser, which rejects it.
        let mut blank_lines = 0;
        let line = loop {
            match self.lines.next().transpose()? {
                Some(line) if trim(&line.text).is_empty() && blank_lines < MAX_BLANK_LINES => {
                    blank_lines += 1;
                }
                Some(line) => break line,
                None => return Ok(None),
            }
        };

        let failed = |why: &str| io::Error::other(format!("line {}: {why}", line.number));
        let event = match parse(&line.text) {
            Ok(event) => event,
            // A run that was killed may have left its last line incomplete. Ignore that line,
            // unless it is the only one.
            Err(_) if line.unfinished && self.latest.is_some() => return Ok(None),
            Err(error) => return Err(failed(&error.to_string())),
        };

        let previous = self.latest.replace(event.at);
        if previous.is_some_and(|previous| previous > event.at) {
            return Err(failed(
                "the time goes back at this line; a trace must contain a single run",
            ));
        }
        Ok(Some(event))
    }
}

/// Parses a line, and tolerates irregular whitespace.
///
/// Whitespace may be part of a name, so the line is first parsed as it is. If that fails, or yields
/// only a `Note` (the parser's fallback for an unknown event), the line is parsed again with single
/// spaces between its words.
fn parse(line: &str) -> Result<TraceEvent, ParseTraceError> {
    let is_known = |event: &TraceEvent| !matches!(event.kind, TraceKind::Note { .. });
    let parsed = line.parse();
    if parsed.as_ref().is_ok_and(is_known) {
        return parsed;
    }

    // If the line is a note either way, keep the note with its original whitespace.
    let normalized = words(line).collect::<Vec<_>>().join(" ").parse();
    if parsed.is_err() || normalized.as_ref().is_ok_and(is_known) { normalized } else { parsed }
}

impl Line {
    /// Reduces a parsed line to what a diagram shows. Returns `None` for a line that only quotes
    /// the scenario.
    pub(super) fn new(line: TraceEvent) -> Option<Self> {
        let of = |id, event| Content::Server { id, event };
        let content = match line.kind {
            TraceKind::Scenario { .. } => return None,
            TraceKind::Sent { number, from, to, message, .. } => {
                Content::Sent { number, from, to, message: Message::new(&message) }
            }
            TraceKind::Delivered { number, from, to, .. } => {
                Content::Ended { number, from, to, lost: None }
            }
            TraceKind::Lost { number, from, to, why, .. } => {
                Content::Ended { number, from, to, lost: Some(why) }
            }
            TraceKind::Started { server, .. } => of(server, Event::Started),
            TraceKind::Crashed { server, .. } => of(server, Event::Crashed),
            TraceKind::Stopped { server, .. } => of(server, Event::Stopped),
            TraceKind::Failed { server, why, .. } => of(server, Event::Failed(why)),
            TraceKind::Paused { server, .. } => of(server, Event::Paused),
            TraceKind::Resumed { server, .. } => of(server, Event::Resumed),
            TraceKind::Became { server, role, term, why, .. } => {
                of(server, Event::Became { role, term, why: why.to_string() })
            }
            TraceKind::Follows { server, term, why, .. } => {
                of(server, Event::Became { role: RoleKind::Follower, term, why: why.to_string() })
            }
            TraceKind::Committed { server, index, .. } => of(server, Event::Commit(index)),
            TraceKind::Applied { server, index, command, .. } => {
                of(server, Event::Applied { index, command })
            }
            TraceKind::OrderIssued { order, .. } => Content::Order(order),
            kind @ TraceKind::OrderRefused { .. } => Content::Refusal(kind.to_string()),
            kind @ TraceKind::Violated { .. } => Content::Violation(kind.to_string()),
            kind => Content::Note(kind.to_string()),
        };
        Some(Self { at: line.at, content })
    }
}

impl Message {
    fn new(message: &Raft) -> Self {
        let (reported_index, is_heartbeat) = match message {
            Raft::AppendEntries(request) => {
                let has_no_entries = request.last <= request.prev_log.index;
                (Some(request.leader_commit), has_no_entries)
            }
            Raft::AppendEntriesReply(reply) => match reply.outcome {
                AppendOutcome::Matched(index) => (Some(index), true),
                AppendOutcome::Rejected { .. } => (None, false),
            },
            _ => (None, false),
        };
        let (is_reply, is_pre_vote, is_refusal) = match message {
            Raft::RequestVote(request) => (false, request.pre_vote, false),
            Raft::RequestVoteReply(reply) => (true, reply.pre_vote, reply.vote.is_err()),
            // This reply reports no index only if it rejects the entries.
            Raft::AppendEntriesReply(_) => (true, false, reported_index.is_none()),
            Raft::ReadIndexReply(reply) => (true, false, reply.index.is_none()),
            Raft::InstallSnapshotReply(_) | Raft::RejoinReply(_) => (true, false, false),
            _ => (false, false, false),
        };
        Self {
            text: message.to_string(),
            label: label(message),
            term: message.term(),
            is_reply,
            is_pre_vote,
            is_refusal,
            reported_index,
            is_heartbeat,
        }
    }
}

/// Returns the short text that is shown beside a message's arrow.
fn label(message: &Raft) -> String {
    match message {
        Raft::RequestVote(request) => {
            let name = if request.pre_vote { "RequestPreVote" } else { "RequestVote" };
            format!("{name}, term {}", request.term)
        }
        Raft::RequestVoteReply(reply) => {
            let kind = if reply.pre_vote { "pre-vote" } else { "vote" };
            match reply.vote {
                Ok(()) => format!("{kind} granted"),
                Err(why) => format!("{kind} refused: {why}"),
            }
        }
        Raft::AppendEntries(request) => {
            let prev = request.prev_log.index;
            let last = request.last;
            let commit = request.leader_commit;
            match last.0.saturating_sub(prev.0) {
                0 => format!("AppendEntries, commit {commit}"),
                1 => format!("AppendEntries {last}, commit {commit}"),
                _ => format!("AppendEntries {}–{last}, commit {commit}", prev.next()),
            }
        }
        Raft::AppendEntriesReply(reply) => match reply.outcome {
            AppendOutcome::Matched(index) => format!("matched {index}"),
            AppendOutcome::Rejected { prev, hint } => format!("rejected {prev}, hint {hint}"),
        },
        // For other messages, use the full text without the term and the internal counters.
        _ => {
            let is_shown = |word: &&str| {
                !["term=", "round=", "read=", "life="].iter().any(|key| word.starts_with(key))
            };
            let text = message.to_string();
            text.split(' ').filter(is_shown).collect::<Vec<_>>().join(" ").replace('=', " ")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_lines(text: &str) -> io::Result<usize> {
        let mut lines = TraceLines::new(text.as_bytes());
        let mut count = 0;
        while lines.next()?.is_some() {
            count += 1;
        }
        Ok(count)
    }

    fn message(text: &str) -> Message {
        let line = Line::new(format!("0.000000 S1 -> S2 #1 {text}").parse().unwrap());
        let Some(Line { content: Content::Sent { message, .. }, .. }) = line else {
            panic!("{text}")
        };
        message
    }

    #[test]
    fn messages_have_short_labels() {
        for (text, expected) in [
            ("RequestPreVote term=1 last=0@0", "RequestPreVote, term 1"),
            ("RequestVoteReply term=1 granted", "vote granted"),
            ("RequestPreVoteReply term=1 refused: S2 leads", "pre-vote refused: S2 leads"),
            (
                "AppendEntries term=1 prev=3@1 entries=4..4 commit=3 round=9",
                "AppendEntries 4, commit 3",
            ),
            (
                "AppendEntries term=1 prev=3@1 entries=4..6 commit=3 round=9",
                "AppendEntries 4–6, commit 3",
            ),
            ("AppendEntries term=1 prev=3@1 commit=3 round=9", "AppendEntries, commit 3"),
            ("AppendEntriesReply term=1 matched=3 round=9", "matched 3"),
            ("AppendEntriesReply term=1 rejected=5 hint=3@1 round=9", "rejected 5, hint 3@1"),
            ("ReadIndex term=1 read=77", "ReadIndex"),
            ("ReadIndexReply term=1 read=77 index=9", "ReadIndexReply index 9"),
            (
                "InstallSnapshot term=2 last=12@1 chunk=ab12cd34 round=9",
                "InstallSnapshot last 12@1 chunk ab12cd34",
            ),
            (
                "InstallSnapshotReply term=2 last=12@1 wants list=0 has=3/7 round=9",
                "InstallSnapshotReply last 12@1 wants list 0 has 3/7",
            ),
            ("TimeoutNow term=2 last=12@1 round=9", "TimeoutNow last 12@1"),
            ("Rejoin term=2 life=12854206894772625101", "Rejoin"),
            ("RejoinReply term=2 life=7 entry=13@2", "RejoinReply entry 13@2"),
        ] {
            assert_eq!(message(text).label, expected);
        }
        let heartbeat = message("AppendEntries term=4 prev=3@1 commit=3 round=9");
        assert_eq!((heartbeat.is_heartbeat, heartbeat.reported_index), (true, Some(Index(3))));
        assert_eq!(heartbeat.term, Term(4));
        let entries = message("AppendEntries term=1 prev=3@1 entries=4..4 commit=3 round=9");
        assert_eq!((entries.is_heartbeat, entries.reported_index), (false, Some(Index(3))));
        assert!(message("AppendEntriesReply term=1 rejected=5 hint=3@1 round=9").is_refusal);
    }

    #[test]
    fn traces_are_read_as_editors_save_them() {
        let saved = "\u{feff}0.000000 S1 started \r\n\r\n 0.000000\u{a0}S1\tcrashed\r";
        let bytes: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let mut lines = TraceLines::new(&bytes[..]);
        for clean in ["0.000000 S1 started", "0.000000 S1 crashed"] {
            assert_eq!(lines.next().unwrap(), Some(clean.parse().unwrap()));
        }
        assert!(TraceLines::new(io::BufReader::new(io::repeat(b'\n'))).next().is_err());
    }

    #[test]
    fn parse_errors_name_the_line() {
        let message = |text: &str| count_lines(text).unwrap_err().to_string();
        for bad in ["servers 5\n", "1.5 S1 started\n", "x.000000 a\n"] {
            let message = message(&format!("0.000000 S1 started\n{bad}"));
            assert!(
                message.starts_with("line 2: ") && message.contains("is not a line of a trace"),
                "{message}"
            );
        }
        let message = message("1.000000 S1 started\n0.000000 S1 started\n");
        assert_eq!(
            message,
            "line 2: the time goes back at this line; a trace must contain a single run"
        );
        assert!(count_lines(&format!("0.000000 {}\n", "x".repeat(LIMITS.line))).is_err());
        let half = count_lines("0.000000 S1 started\n0.0100");
        assert_eq!(half.expect("a trace whose run was killed"), 1);
        assert!(count_lines("0.0100").is_err());
    }
}
