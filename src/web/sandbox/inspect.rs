//! These methods answer the laboratory page's read-only requests about a sandbox: for the frame to
//! draw, a server's files, completions and `why` questions. None of them changes the run.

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

/// The most characters of a client's command that a frame shows.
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

        // Read the end of each server's log.
        let entries = |server: &ServerStatus| {
            let last = server.last_log.index;
            let base = server.raft.as_ref().map_or(Index(0), |raft| raft.log_base);
            let after = Index(last.0.saturating_sub(MAX_ENTRIES as u64)).max(base);
            let lines = present.inspect(present.sandbox().log(server.id, after, last));
            lines.unwrap_or_default().into_iter().map(frame::entry).collect::<Vec<_>>()
        };
        // Collect the logs first: the chronicle must not be borrowed while the sandbox runs.
        let mut logs = status.servers.iter().map(entries).collect::<Vec<_>>().into_iter();
        let chronicle = &*self.chronicle.borrow();
        let frame = frame::frame(&status, chronicle, |_| logs.next().unwrap_or_default());

        // Messages in flight take precedence over those that have ended.
        let flying = present.sandbox().messages().into_iter().take(MAX_MESSAGES).map(message);
        let messages = flying.chain(frame.messages).take(MAX_MESSAGES).collect();

        // Ask the invariant monitor for the violations, because the trace has only the first. Add
        // the server panic ahead (the `wall`) once the run has reached the tick before it.
        let violations = present.sandbox().events().timed_violations().into_iter();
        let mut violations: Vec<_> = violations.map(violated).collect();
        violations.extend(self.wall.clone().filter(|wall| status.at >= tick_before(wall.at)));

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
        let ask = |query: Query| {
            let (applied, answer) =
                present.inspect(present.sandbox().peek(server, query.encode()))?;
            Some((applied, Answer::decode(&answer).ok()?))
        };
        let list = Query::List { after: None, limit: Files::MAX_FILES as u64 };
        let Some((applied, Answer::List { files, more })) = ask(list) else {
            return Ok(Files { server, applied: Index(0), files: Vec::new(), more: false });
        };

        // Contents in a snapshot are read from the disk. Skip them unless the disk is in memory,
        // because the read could hit a disk fault, and so change the run.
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
        // JavaScript counts in UTF-16.
        let start = line[..completion.start].encode_utf16().count();
        Asked::Completion { start, candidates: completion.candidates }
    }

    pub(super) fn why(&self, inquiry: &AnyInquiry) -> Result<Why, String> {
        rescue::note(|it| it.moves = false);
        let timeline = &self.debugger().shown_timeline();
        let answer =
            jangada_lab::internal::explain_unless(&|| false, timeline, &[], inquiry, self.now());
        let why = Why::from(answer.map_err(text)?);
        Ok(Why { without: self.without(&why.causes)?, ..why })
    }

    /// Returns the run up to now without the orders in `causes`, positioned at the moment of the
    /// first one.
    fn without(&self, causes: &[Cause]) -> Result<Option<Script>, String> {
        /// A screen that discards all output.
        struct Unseen;
        impl Screen for Unseen {}
        let Some(at) = causes.iter().map(|cause| cause.at).min() else { return Ok(None) };
        let steps = causes.iter().map(|cause| cause.order).collect();
        let timeline = self.debugger().shown_timeline().without(&steps);
        let watcher = || -> Watcher { Box::new(|_, _| {}) };
        let mut other = Debugger::new(timeline, Rc::new(Unseen), watcher).map_err(text)?;
        // Lines may fail now, such as the recovery of a server that has not crashed.
        other.goto(self.now()).map_err(text)?;
        Ok(Some(Script { text: other.script().map_err(text)?, at, talk: None }))
    }
}

/// Adds the network-wide latency to the rule of each link.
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

fn attempt(attempt: &lesson::Attempt) -> Attempt {
    let goal = |(line, unmet)| Goal { line, unmet };
    let verdict = |it: &lesson::Verdict| Verdict {
        passed: it.passed,
        at: Moment(it.at),
        goals: it.goals.iter().cloned().map(goal).collect(),
    };
    Attempt {
        name: attempt.lesson().name.clone(),
        hints_shown: attempt.hints_shown(),
        prediction: attempt.prediction(),
        verdict: attempt.verdict().map(verdict),
        later: attempt.later_verdict().map(verdict),
    }
}

fn message(InFlight { number, from, to, message, sent, due, held, .. }: InFlight) -> Message {
    Sent { number, from, to, message, at: sent }.view(if held { "held" } else { "flying" }, due)
}

fn call(ShownCall { number, command, server, began, ended, done, text }: ShownCall) -> Call {
    let line = FileCall { at: server.map(OneServer::Number), command }.to_string();
    let outcome = match (ended, done) {
        (None, _) => "pending",
        (_, Some(true)) => "done",
        (_, Some(false)) => "refused",
        (_, None) => "unknown",
    };
    let line = line.chars().take(MAX_CALL).collect();
    let began = Moment(began);
    let ended = ended.map(Moment);
    Call { id: number, line, server, began, ended, outcome, text }
}
