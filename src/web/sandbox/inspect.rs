//! These methods answer the laboratory page's read-only requests about a sandbox: for the frame to
//! draw, a server's files, completions and `why` questions. None of them changes the run.
//!
//! A *frame* is everything that the page draws for one moment. A local named `present` gives access
//! to the live sandbox, at the moment that the page shows.

use std::collections::BTreeMap;
use std::rc::Rc;

use jangada_engine::internal::Intervention;
use jangada_engine::internal::prelude::*;
use jangada_engine::{ClusterStatus, InFlight, ServerStatus};
use jangada_files::{Answer, FileInfo, Query};
use jangada_invariants::Violation;
use jangada_lab::internal::prelude::*;
use jangada_lab::internal::{Debugger, ShownCall, Watcher, lesson};
use jangada_lab::run::Screen;
use jangada_net::internal::prelude::*;
use jangada_raft::{Index, ServerId, Time};
use jangada_script::internal::{AnyInquiry, CompletionContext, FileCall, OneServer};
use jangada_storage::DiskKind;

use super::run::{Run, text};
use super::{locks, rescue, tick_before};
use crate::chronicle::{MAX_ENTRIES, MAX_MESSAGES, Violated};
use crate::frame;
use crate::message::Sent;
use crate::protocol::{
    Asked, Attempt, Call, Cause, File, Files, Frame, Goal, Message, Moment, Printed, Script,
    Verdict, Why,
};

/// The maximum number of characters that a frame shows of a client's command.
const MAX_CALL: usize = 200;

impl Run {
    /// Returns everything that the page draws for the present moment.
    pub(super) fn frame(&self) -> Result<Frame, String> {
        let debugger = self.debugger();
        let present = self.debugger().present();
        let mut status =
            present.status().ok_or("the simulated cluster has stopped: reload the page")?;
        let interventions = present.sandbox().interventions();
        add_latency(&mut status, &interventions);
        let interceptions =
            interventions.iter().filter(|it| matches!(it, Intervention::Messages { .. }));

        // Read the last entries of each server's log.
        let read_log = |server: &ServerStatus| {
            let last = server.last_log.index;
            let base = server.raft.as_ref().map_or(Index(0), |raft| raft.log_base);
            let after = Index(last.0.saturating_sub(MAX_ENTRIES as u64)).max(base);
            let lines = present.inspect(present.sandbox().log(server.id, after, last));
            lines.unwrap_or_default().into_iter().map(frame::entry).collect::<Vec<_>>()
        };
        // Reading a log runs the sandbox, which may add to the chronicle (the record of events). So
        // collect all logs before borrowing the chronicle.
        let mut logs = status.servers.iter().map(read_log).collect::<Vec<_>>().into_iter();
        let chronicle = &*self.chronicle.borrow();
        let frame = frame::frame(&status, chronicle, |_| logs.next().unwrap_or_default());

        // `frame.messages` has the messages that have just arrived or were lost. If there are too
        // many to show, the messages in flight take precedence.
        let in_flight = present.sandbox().messages().into_iter().take(MAX_MESSAGES).map(message);
        let messages = in_flight.chain(frame.messages).take(MAX_MESSAGES).collect();

        // Ask the invariant monitor for the violations, because the trace has only the first.
        let violations = present.sandbox().events().timed_violations().into_iter();
        let mut violations: Vec<_> = violations.map(violated).collect();

        // If a server is known to panic later in this run, `wall` has the time and the cause. The
        // run stops one clock tick before that time, so the invariant monitor never sees the panic.
        // Show the panic as a violation once the run has reached that last tick.
        if let Some(wall) = &self.wall
            && status.at >= tick_before(wall.at)
        {
            violations.push(wall.clone());
        }

        let fingerprint = present.fingerprint();
        let (begun, busy) = debugger.progress();
        let output = present.sandbox().events().output().into_iter();
        Ok(Frame {
            end: Moment(debugger.timeline().end().max(status.at)),
            fingerprint: Some(format!("{}:{:016x}", fingerprint.lines, fingerprint.hash)),
            begun,
            busy,
            interceptions: interceptions.map(ToString::to_string).collect(),
            messages,
            lesson: self.session.attempt.as_ref().map(attempt),
            calls: present.latest_calls().into_iter().map(call).collect(),
            locks: locks::locks(present, &status),
            lamps: frame::lamps(&violations),
            printed: output
                .map(|(at, server, text)| Printed { at: Moment(at), server, text })
                .collect(),
            questions: frame::questions(&status, chronicle),
            ..frame
        })
    }

    /// Lists the files that a server has applied, each with the beginning of its text.
    pub(super) fn files(&self, server: ServerId) -> Result<Files, String> {
        let present = self.debugger().present();
        let status =
            present.status().ok_or("the simulated cluster has stopped: reload the page")?;
        let status = status.server(server).ok_or_else(|| format!("there is no {server}"))?;

        // Queries the server's state machine directly. Returns its applied index and its answer.
        let ask = |query: Query| {
            let (applied, answer) =
                present.inspect(present.sandbox().peek(server, query.encode()))?;
            Some((applied, Answer::decode(&answer).ok()?))
        };
        let list = Query::List { after: None, limit: Files::MAX_FILES as u64 };
        let Some((applied, Answer::List { files, more })) = ask(list) else {
            return Ok(Files { server, applied: Index(0), files: Vec::new(), more: false });
        };

        // Once the server has a snapshot, fetching a file's content may read from the disk. That
        // read could hit a disk fault, and so change the run. Omit the contents in that case,
        // unless the disk is in memory.
        let can_read = present.sandbox().disks() == DiskKind::Memory
            || status.sizes.snapshot.index == Index(0);
        let file = |info: FileInfo| {
            let fetch =
                Query::Fetch { file: info.uuid.to_string(), offset: 0, limit: Files::MAX_TEXT };
            let fetched = if can_read { ask(fetch) } else { None };
            let text = match fetched {
                Some((_, Answer::Fetched { bytes, .. })) => File::text(&bytes),
                _ => None,
            };
            File { name: info.name.to_string(), size: info.size, revision: info.revision, text }
        };
        Ok(Files { server, applied, files: files.into_iter().map(file).collect(), more })
    }

    /// Returns the completions for the last word of a console line.
    pub(super) fn complete(&self, line: &str) -> Asked {
        let debugger = self.debugger();
        let status = debugger.present().status();
        let context = CompletionContext {
            servers: status.iter().flat_map(|it| &it.servers).map(|server| server.id).collect(),
            files: debugger.known_files(),
            holders: debugger.known_holders(),
            variables: debugger.variables().keys().cloned().collect(),
        };
        let completion = jangada_script::internal::complete(line, line.len(), &context);
        // Convert the byte offset to UTF-16 code units, in which JavaScript indexes strings.
        let start = line[..completion.start].encode_utf16().count();
        Asked::Completion { start, candidates: completion.candidates }
    }

    /// Answers a `why` question.
    pub(super) fn why(&self, inquiry: &AnyInquiry) -> Result<Why, String> {
        // The explanation replays the run in other sandboxes, where a server may panic. The panic
        // hook must not blame the page's sandbox for that. So tell the hook, through its
        // thread-local notes, that this request does not advance the page's sandbox.
        rescue::note(|notes| notes.moves = false);

        let is_cancelled = || false;
        let timeline = &self.debugger().shown_timeline();
        let answer = jangada_lab::internal::explain_unless(
            &is_cancelled,
            timeline,
            &[],
            inquiry,
            self.now(),
        );
        let why = Why::from(answer.map_err(text)?);
        Ok(Why { without: self.without(&why.causes)?, ..why })
    }

    /// Returns a scenario that shows what would have happened without the orders in `causes`. It
    /// covers the run up to now, and opens at the moment of the first cause. Returns `None` if
    /// there are no causes.
    fn without(&self, causes: &[Cause]) -> Result<Option<Script>, String> {
        /// A screen that discards all output.
        struct Unseen;
        impl Screen for Unseen {}

        let Some(at) = causes.iter().map(|cause| cause.at).min() else { return Ok(None) };
        let steps = causes.iter().map(|cause| cause.order).collect();
        let timeline = self.debugger().shown_timeline().without(&steps);
        let watcher = || -> Watcher { Box::new(|_, _| {}) };
        let mut replay = Debugger::new(timeline, Rc::new(Unseen), watcher).map_err(text)?;

        // The debugger can write only the lines that it has played, so run the shortened timeline
        // first. Some lines may now fail, such as the recovery of a server that has not crashed.
        replay.goto(self.now()).map_err(text)?;
        Ok(Some(Script { text: replay.script().map_err(text)?, at, talk: None }))
    }
}

/// Adds the network-wide latency to each link in `status`, so that the page shows a link's total
/// latency. A link without any delay or fault is not listed.
fn add_latency(status: &mut ClusterStatus, interventions: &[Intervention]) {
    let ids: Vec<_> = status.servers.iter().map(|server| server.id).collect();
    for intervention in interventions {
        let Intervention::Latency(latency) = *intervention else { continue };
        for server in &mut status.servers {
            let mut rules: BTreeMap<_, _> = server.links.drain(..).collect();
            for to in ids.iter().filter(|to| **to != server.id) {
                rules.entry(*to).or_default().latency += latency;
            }
            server.links = rules.into_iter().filter(|(_, rule)| !rule.is_clear()).collect();
        }
    }
}

fn violated((at, Violation { property, text }): (Time, Violation)) -> Violated {
    Violated { at: Moment(at), property: property.name().to_owned(), text }
}

/// Describes a student's attempt at a lesson for the page.
fn attempt(attempt: &lesson::Attempt) -> Attempt {
    let goal = |(line, unmet)| Goal { line, unmet };
    let verdict = |result: &lesson::Verdict| Verdict {
        passed: result.passed,
        at: Moment(result.at),
        goals: result.goals.iter().cloned().map(goal).collect(),
    };
    Attempt {
        name: attempt.lesson().name.clone(),
        hints_shown: attempt.hints_shown(),
        prediction: attempt.prediction(),
        verdict: attempt.verdict().map(verdict),
        later: attempt.later_verdict().map(verdict),
    }
}

/// Describes a message in flight for the page.
fn message(InFlight { number, from, to, message, sent, due, held, .. }: InFlight) -> Message {
    Sent { number, from, to, message, at: sent }.view(if held { "held" } else { "flying" }, due)
}

/// Describes a client's file command and its outcome for the page.
fn call(ShownCall { number, command, server, began, ended, done, text }: ShownCall) -> Call {
    let line = FileCall { at: server.map(OneServer::Number), command }.to_string();
    let outcome = match (ended, done) {
        (None, _) => "pending",
        (_, Some(true)) => "done",
        (_, Some(false)) => "refused",
        (_, None) => "unknown",
    };
    Call {
        id: number,
        line: line.chars().take(MAX_CALL).collect(),
        server,
        began: Moment(began),
        ended: ended.map(Moment),
        outcome,
        text,
    }
}
