//! Tells a person at the prompt what happens in the cluster while they type, such as an election,
//! in short lines called notices.
//!
//! They are printed on a thread of their own, because a terminal that is slow, or stopped with
//! Ctrl-S, must not block the servers. At most 1024 notices are queued; further ones are dropped
//! and counted.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use jangada_engine::{Event, EventKind, Recorder};
use jangada_raft::{RoleKind, ServerId};
use jangada_script::internal::pluralize;

use super::paint::{Color, Paint};
use super::render;

const QUEUE_CAPACITY: usize = 1024;
/// Notices that arrive within this time of the previous one are printed together.
const BATCH_WINDOW: Duration = Duration::from_millis(30);
/// The most notices that are printed together.
const MAX_BATCH: usize = 256;
/// The most applied commands that one batch prints; further ones are only counted.
const MAX_COMMANDS: usize = 6;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Notice {
    /// A command was applied. There may be very many of these.
    Command(String),
    Other(String),
}

/// The sending side of the queue to the terminal, which never blocks.
pub(crate) struct NoticeSender {
    sender: SyncSender<Notice>,
    /// How many notices were dropped, and have not been reported as dropped yet.
    dropped: Cell<usize>,
}

/// Selects the events that are worth a notice.
#[derive(Default)]
pub(crate) struct NoticeFilter {
    /// The servers that are currently leaders.
    leading: BTreeSet<ServerId>,
    /// The servers that have crashed or stopped, and have not restarted.
    ended: BTreeSet<ServerId>,
    /// Whether to print each event's standard line, which scripts may parse, and never a
    /// paraphrase.
    verbatim: bool,
}

impl NoticeSender {
    /// Starts the thread that prints with `print`, which gets one or more complete lines at a time.
    pub(crate) fn start(print: impl FnMut(String) + Send + 'static) -> Self {
        let (sender, receiver) = sync_channel(QUEUE_CAPACITY);
        #[expect(clippy::disallowed_methods, reason = "prints only; decides nothing")]
        std::thread::spawn(move || print_all(&receiver, print));
        Self { sender, dropped: Cell::new(0) }
    }

    /// Queues a notice. If the queue is full, the notice is dropped and counted.
    pub(crate) fn send(&self, notice: Notice) {
        // First report any notices that were dropped earlier.
        let dropped = self.dropped.get();
        if dropped > 0 {
            let report = Notice::Other(format!("... {} not shown", pluralize(dropped, "notice")));
            if self.sender.try_send(report).is_ok() {
                self.dropped.set(0);
            }
        }

        if self.sender.try_send(notice).is_err() {
            self.dropped.set(self.dropped.get() + 1);
        }
    }
}

impl NoticeFilter {
    /// Returns the notice about an event, if it deserves one. These events get none:
    ///
    /// - an order such as `crash 2`, because the user has just typed it;
    /// - a client's bookkeeping, such as the chunks of an upload;
    /// - a server's first start;
    /// - a server that becomes a follower without having led.
    pub(crate) fn notice(&mut self, event: &Event, paint: Paint) -> Option<Notice> {
        // Update the sets `leading` and `ended`. Most role changes, starts and stops are shown only
        // if they change one of the sets, which `insert` and `remove` report by returning `true`.
        // For example, a start is shown only if the server was in `ended`.
        let is_shown = match &event.kind {
            EventKind::OrderIssued(_) | EventKind::OrderRefused(_) => false,
            // All servers report a new configuration; the leader's report is enough.
            EventKind::Configured { server, .. } => self.leading.contains(server),
            EventKind::Started(server) => self.ended.remove(server),
            EventKind::Ended { server, .. } => {
                self.leading.remove(server);
                self.ended.insert(*server)
            }
            EventKind::Became { server, role, .. } => match role {
                RoleKind::Leader => self.leading.insert(*server),
                RoleKind::Candidate => {
                    // A leader can be ordered to start an election. Remove it from `leading`, so
                    // that there is a notice if it wins again.
                    self.leading.remove(server);
                    true
                }
                RoleKind::Follower | RoleKind::PreCandidate => self.leading.remove(server),
            },
            _ => true,
        };

        if !is_shown {
            return None;
        }

        let text = match in_plain_words(&event.kind) {
            Some(words) if !self.verbatim => {
                paint.paint(Color::Grey, format!("{:>8} s  {words}", event.at))
            }
            _ => render::event(event, paint),
        };

        match &event.kind {
            EventKind::Applied { command, .. } if is_routine(command) => None,
            EventKind::Applied { .. } => Some(Notice::Command(text)),
            _ => Some(Notice::Other(text)),
        }
    }
}

/// Paraphrases a step of a membership change or of a recovery, whose standard line is too terse for
/// the prompt. Returns `None` for any other event.
fn in_plain_words(kind: &EventKind) -> Option<String> {
    let list = |ids: &[ServerId]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
    match kind {
        // During joint consensus, `outgoing` has the old voters, and `incoming` the new ones.
        EventKind::Configured { configuration, .. } if !configuration.outgoing().is_empty() => {
            Some(format!(
                "joint consensus: decisions need a majority of the old voters ({}) and of the new \
                 voters ({})",
                list(configuration.outgoing()),
                list(configuration.incoming())
            ))
        }
        EventKind::Configured { configuration, .. } if configuration.is_changing() => {
            Some(format!(
                "membership change: the voters will be {} once the new servers have caught up",
                list(configuration.target())
            ))
        }
        EventKind::Recovered { server } => {
            Some(format!("{server} started with an empty disk, and has now caught up"))
        }
        _ => None,
    }
}

/// Returns whether a command is only client bookkeeping: it stores one chunk of an unfinished
/// upload (`stage`), opens or closes a session, or renews a lock.
fn is_routine(command: &str) -> bool {
    ["stage ", "open session", "close session", "renew lock "]
        .iter()
        .any(|word| command.starts_with(word))
}

/// Calls `tell` with each notice that the console would show from now on, as a line without
/// colours. Applied commands are left out, because there may be very many.
///
/// # Panics
/// When an event occurs, if `tell` calls back into the recorder. See [`Recorder::watch`].
pub fn watch_notices(events: &Recorder, mut tell: impl FnMut(&str) + 'static) {
    let mut filter = NoticeFilter { verbatim: true, ..NoticeFilter::default() };
    events.watch(move |event| {
        if let Some(Notice::Other(line)) = filter.notice(event, Paint::PLAIN) {
            tell(&line);
        }
    });
}

/// Prints the notices from `receiver` in batches, until the sender is dropped.
fn print_all(receiver: &Receiver<Notice>, mut print: impl FnMut(String)) {
    while let Ok(first) = receiver.recv() {
        let mut batch = vec![first];
        while batch.len() < MAX_BATCH
            && let Ok(next) = receiver.recv_timeout(BATCH_WINDOW)
        {
            batch.push(next);
        }
        print(summarized(&batch));
    }
}

/// Joins the lines of the notices. Shows only the first `MAX_COMMANDS` applied commands, and ends
/// with a count of the rest.
fn summarized(batch: &[Notice]) -> String {
    let mut text = String::new();
    let mut commands = 0;
    for notice in batch {
        if matches!(notice, Notice::Command(_)) {
            commands += 1;
        }
        match notice {
            Notice::Command(_) if commands > MAX_COMMANDS => {}
            Notice::Command(line) | Notice::Other(line) => text.push_str(&format!("{line}\n")),
        }
    }
    if commands > MAX_COMMANDS {
        let more = pluralize(commands - MAX_COMMANDS, "more command");
        text.push_str(&format!("            ... and {more}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use jangada_raft::internal::prelude::*;
    use jangada_raft::{Configuration, Index, RoleChangeReason, Term, Time};

    fn notice(filter: &mut NoticeFilter, kind: EventKind) -> Option<Notice> {
        filter.notice(&Event { at: Time::default(), kind }, Paint::PLAIN)
    }

    fn became(server: u64, role: RoleKind) -> EventKind {
        let server = ServerId(server);
        let term = Term(2);
        let why = RoleChangeReason::VotesWon;
        EventKind::Became { server, role, term, leader: None, why }
    }

    fn applied(command: &str) -> EventKind {
        let server = ServerId(1);
        let command = command.to_owned();
        EventKind::Applied { server, index: Index(3), command }
    }

    #[test]
    fn announces_elections_but_not_followers() {
        let filter = &mut NoticeFilter::default();
        assert!(notice(filter, became(1, RoleKind::PreCandidate)).is_none());
        assert!(notice(filter, became(1, RoleKind::Candidate)).is_some());
        assert!(notice(filter, became(1, RoleKind::Leader)).is_some());
        assert!(notice(filter, became(2, RoleKind::Follower)).is_none());
        assert!(notice(filter, became(1, RoleKind::Follower)).is_some(), "it led");
        assert!(notice(filter, became(1, RoleKind::Follower)).is_none(), "it led no more");
    }

    #[test]
    fn explains_the_steps_of_adding_a_server() {
        let configured = |text: &str| EventKind::Configured {
            server: ServerId(1),
            at: Index(2),
            configuration: Configuration::parse(text).unwrap().into(),
        };
        for (kind, expected) in [
            (configured("voters S1 learners S2 to S1 S2"), "the voters will be S1 S2 once"),
            (EventKind::Recovered { server: ServerId(2) }, "S2 started with an empty disk"),
            (configured("voters S1 S2 from S1"), "old voters (S1) and of the new voters (S1 S2)"),
        ] {
            for verbatim in [false, true] {
                let filter = &mut NoticeFilter { verbatim, ..NoticeFilter::default() };
                assert!(notice(filter, became(1, RoleKind::Leader)).is_some());
                let text = format!("{:?}", notice(filter, kind.clone()).unwrap());
                assert_eq!(text.contains(expected), !verbatim, "{text}");
            }
        }
    }

    #[test]
    fn announces_reelected_leader() {
        let filter = &mut NoticeFilter::default();
        assert!(notice(filter, became(1, RoleKind::Leader)).is_some());
        assert!(notice(filter, became(1, RoleKind::Candidate)).is_some());
        assert!(notice(filter, became(1, RoleKind::Leader)).is_some());
    }

    #[test]
    fn announces_restart_but_not_first_start() {
        let filter = &mut NoticeFilter::default();
        let server = ServerId(1);
        assert!(notice(filter, EventKind::Started(server)).is_none());
        assert!(notice(filter, EventKind::Ended { server, orderly: false }).is_some());
        assert!(notice(filter, EventKind::Started(server)).is_some());
    }

    #[test]
    fn does_not_announce_chunk_uploads() {
        let filter = &mut NoticeFilter::default();
        assert!(notice(filter, applied("stage 0f3a… @0 +256 KiB")).is_none());
        assert!(notice(filter, applied("renew lock 7")).is_none());
        assert!(notice(filter, applied("open session")).is_none());
        let command = notice(filter, applied("create a.txt 5 B"));
        assert!(matches!(command, Some(Notice::Command(text)) if text.contains("create a.txt")));
    }

    #[test]
    fn summarizes_many_commands() {
        let mut batch: Vec<Notice> = (0..10).map(|n| Notice::Command(format!("c{n}"))).collect();
        batch.push(Notice::Other("S1 crashed".to_owned()));
        let text = summarized(&batch);
        let expected = "c0\nc1\nc2\nc3\nc4\nc5\nS1 crashed\n            ... and 4 more commands\n";
        assert_eq!(text, expected);
    }

    #[test]
    fn full_queue_counts_dropped_notices() {
        let (sender, receiver) = sync_channel(1);
        let notices = NoticeSender { sender, dropped: Cell::new(0) };
        for text in ["a", "b", "c"] {
            notices.send(Notice::Other(text.to_owned()));
        }
        assert_eq!(receiver.try_recv(), Ok(Notice::Other("a".to_owned())));
        notices.send(Notice::Other("d".to_owned()));
        let summary = Notice::Other("... 2 notices not shown".to_owned());
        assert_eq!(receiver.try_recv(), Ok(summary));
    }
}
