//! Parses the lines of a trace.

use std::io::{self, BufRead, Read};

use jangada_raft::{Index, MessageLine, RoleKind, Seconds, ServerId, Term, Time};

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Line {
    pub(super) at: Time,
    pub(super) content: Content,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Content {
    Sent {
        number: u64,
        from: ServerId,
        to: ServerId,
        message: Message,
    },
    /// The message arrived, or was lost for this reason.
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
    Order(String),
    /// A refused order, or a violated property.
    Alarm(String),
    /// Anything else.
    Note(String),
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Event {
    Started,
    Crashed,
    Stopped,
    /// The server terminated because its disk failed or is damaged.
    Failed(String),
    Paused,
    Resumed,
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

/// Marks a line that reports a violated property.
pub(super) const VIOLATED: &str = " is violated: ";
/// The maximum length of a line in bytes. A line may quote one of the scenario.
const MAX_LINE: usize = 128 << 10;

/// Reads a trace line by line.
pub(crate) struct TraceLines<R> {
    input: R,
    text: String,
    number: usize,
    latest: Time,
}

impl<R: BufRead> TraceLines<R> {
    pub(crate) fn new(input: R) -> Self {
        Self { input, text: String::new(), number: 0, latest: Time::default() }
    }

    /// Returns the next line without its newline, and its time.
    pub(crate) fn next(&mut self) -> io::Result<Option<(Time, &str)>> {
        self.text.clear();
        self.number += 1;
        let number = self.number;
        let failed = |why: String| io::Error::other(format!("line {number}: {why}"));
        let mut limited = (&mut self.input).take(MAX_LINE as u64);
        let read = limited.read_line(&mut self.text);
        if read.map_err(|error| failed(format!("cannot be read: {error}")))? == 0 {
            return Ok(None);
        }
        let line = self.text.trim_end_matches('\n');
        let Some(at) = line.split_once(' ').and_then(|(at, _)| Seconds::parse(at)) else {
            // A run that was killed may have left an incomplete line.
            if number > 1 && !self.text.ends_with('\n') {
                return Ok(None);
            }
            let text: String = line.trim_end().chars().take(60).collect();
            return Err(failed(format!(
                "{text:?} is not a line of a trace; `jangada run --trace FILE` writes one, with \
                 lines such as `0.253000 S5 started`"
            )));
        };
        if at < self.latest {
            let why = "the time goes back here; a trace must have a single scenario";
            return Err(failed(why.to_owned()));
        }
        self.latest = at;
        Ok(Some((at, line)))
    }
}

impl Line {
    /// Parses a line with this time.
    pub(super) fn parse(at: Time, text: &str) -> Self {
        let (_, text) = text.trim_end().split_once(' ').unwrap_or_default();
        let content = message_line(text).or_else(|| server_line(text));
        let content = content.unwrap_or_else(|| match text.split_once(": ") {
            Some(("order", order)) => Content::Order(order.to_owned()),
            Some(("order refused", _)) => Content::Alarm(text.to_owned()),
            _ if text.contains(VIOLATED) => Content::Alarm(text.to_owned()),
            _ => Content::Note(text.to_owned()),
        });
        Self { at, content }
    }

    /// Whether it quotes the scenario, and is no event.
    pub(super) fn is_quote(&self) -> bool {
        matches!(&self.content, Content::Note(note) if note.starts_with("scenario "))
    }
}

/// `S1 -> S2 #7 MESSAGE`, `S2 <- S1 #7` or `S1 -x S2 #7 WHY`.
fn message_line(text: &str) -> Option<Content> {
    let MessageLine { kind, from, to, number, text } = MessageLine::parse(text)?;
    Some(match kind {
        "->" => Content::Sent { number, from, to, message: Message::new(text) },
        "<-" => Content::Ended { number, from, to, lost: None },
        _ => Content::Ended { number, from, to, lost: Some(text.to_owned()) },
    })
}

/// A line about a server, such as `S1 started`.
fn server_line(text: &str) -> Option<Content> {
    let (id, text) = text.split_once(' ')?;
    let id = ServerId::parse(id)?;
    let event = match text.split_once(' ') {
        None => match text {
            "started" => Event::Started,
            "crashed" => Event::Crashed,
            "stopped" => Event::Stopped,
            "paused" => Event::Paused,
            "resumed" => Event::Resumed,
            _ => return None,
        },
        Some(("failed:", why)) => Event::Failed(why.to_owned()),
        Some(("commit_index", index)) => Event::Commit(Index(index.parse().ok()?)),
        Some(("applied", rest)) => {
            let (index, command) = rest.split_once(": ")?;
            Event::Applied { index: Index(index.parse().ok()?), command: command.to_owned() }
        }
        Some((verb @ ("is" | "follows"), rest)) => {
            let (subject, rest) = rest.split_once(" (term ")?;
            let (term, why) = rest.split_once("): ")?;
            let role = match verb {
                "follows" => RoleKind::Follower,
                _ => RoleKind::parse(subject)?,
            };
            Event::Became { role, term: Term(term.parse().ok()?), why: why.to_owned() }
        }
        Some(_) => return None,
    };
    Some(Content::Server { id, event })
}

impl Message {
    /// Parses a message such as `AppendEntries term=1 prev=3@1 entries=4..4 commit=3 round=2`. The
    /// label of an unknown message has everything except the term and internal numbers.
    fn new(text: &str) -> Self {
        let name = text.split(' ').next().unwrap_or_default();
        let value =
            |key: &str| text.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix('='));
        let number = |key: &str| value(key).and_then(|value| value.parse().ok());
        let refusal = text.split_once("refused: ").map(|(_, why)| why);
        let refused =
            refusal.is_some() || text.ends_with(" refused") || value("rejected").is_some();
        let entries = value("entries").map(|range| match range.split_once("..") {
            Some((first, last)) if first == last => first.to_owned(),
            Some((first, last)) => format!("{first}–{last}"),
            None => range.to_owned(),
        });
        let vote = |kind: &str| match refusal {
            Some(why) => format!("{kind} refused: {why}"),
            None => format!("{kind} granted"),
        };
        let label = match name {
            "AppendEntries" => {
                let entries = entries.as_deref().map_or(String::new(), |it| format!(" {it}"));
                format!("AppendEntries{entries}, commit {}", value("commit").unwrap_or("?"))
            }
            "RequestVote" | "RequestPreVote" => {
                format!("{name}, term {}", value("term").unwrap_or("?"))
            }
            "RequestVoteReply" => vote("vote"),
            "RequestPreVoteReply" => vote("pre-vote"),
            "AppendEntriesReply" => match (value("matched"), value("rejected"), value("hint")) {
                (Some(index), ..) => format!("matched {index}"),
                (_, Some(prev), Some(hint)) => format!("rejected {prev}, hint {hint}"),
                _ => name.to_owned(),
            },
            _ => {
                let is_shown = |word: &&str| {
                    !["term=", "round=", "read=", "life="].iter().any(|key| word.starts_with(key))
                };
                let words: Vec<_> = text.split(' ').filter(is_shown).collect();
                words.join(" ").replace('=', " ")
            }
        };
        let reported_index = match name {
            "AppendEntries" => number("commit").map(Index),
            "AppendEntriesReply" => number("matched").map(Index),
            _ => None,
        };
        Self {
            label,
            term: Term(number("term").unwrap_or(0)),
            is_reply: name.ends_with("Reply"),
            is_pre_vote: name.starts_with("RequestPreVote"),
            is_refusal: refused,
            reported_index,
            is_heartbeat: reported_index.is_some() && entries.is_none(),
            text: text.to_owned(),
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

    fn label(text: &str) -> String {
        Message::new(text).label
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
            ("Something term=1 new=7 round=2", "Something new 7"),
        ] {
            assert_eq!(label(text), expected);
        }
        let heartbeat = Message::new("AppendEntries term=4 prev=3@1 commit=3 round=9");
        assert_eq!((heartbeat.is_heartbeat, heartbeat.reported_index), (true, Some(Index(3))));
        assert_eq!(heartbeat.term, Term(4));
        let entries = Message::new("AppendEntries term=1 prev=3@1 entries=4..4 commit=3 round=9");
        assert_eq!((entries.is_heartbeat, entries.reported_index), (false, Some(Index(3))));
        assert!(Message::new("AppendEntriesReply term=1 rejected=5 hint=3@1 round=9").is_refusal);
    }

    #[test]
    fn parse_errors_name_the_line() {
        let message = |text: &str| count_lines(text).unwrap_err().to_string();
        for bad in ["servers 5\n", "1.5 S1 started\n", "\n", "x.000000 a\n"] {
            let message = message(&format!("0.000000 S1 started\n{bad}"));
            assert!(
                message.starts_with("line 2: ") && message.contains("is not a line of a trace"),
                "{message}"
            );
        }
        let message = message("1.000000 S1 started\n0.000000 S1 started\n");
        assert_eq!(message, "line 2: the time goes back here; a trace must have a single scenario");
        assert!(count_lines(&format!("0.000000 {}\n", "x".repeat(MAX_LINE))).is_err());
        let half = count_lines("0.000000 S1 started\n0.0100");
        assert_eq!(half.expect("a trace whose run was killed"), 1);
        assert!(count_lines("0.0100").is_err());
    }
}
