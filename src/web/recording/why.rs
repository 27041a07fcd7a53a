//! This module answers the laboratory page's `why` questions from black box recordings. In a
//! sandbox, an answer names the console commands that caused an event. A recording has no such
//! commands, so an answer only lists the earlier events that led to the event in question.
//!
//! Each question replays the recordings again, to collect an `Observation`: the events and messages
//! that `jangada_why` analyses. The replay yields numbered *items*, each of which is a line of the
//! trace or a state of a Raft core.

use std::collections::BTreeSet;

use jangada_engine::{ClusterStatus, TraceEvent, TraceKind};
use jangada_raft::internal::prelude::*;
use jangada_raft::{ServerId, Time};
use jangada_script::internal::{AnyInquiry, AnyQuestion};
use jangada_why::Answer;
use jangada_why::internal::prelude::*;
use jangada_why::internal::{Observation, RunLog, Symptom, TraceItem};

use super::{DISTANCE, Incident, Item, RecordingEngine, WINDOW, is_routine, replay};

impl RecordingEngine {
    /// Answers a question about the moment that it names, or else about the present moment.
    pub(super) fn explain(&mut self, inquiry: &AnyInquiry) -> Result<Answer, String> {
        let now = self.now;
        let end = self.incident.end;
        let at = inquiry.at.map_or(now, |at| Time::default() + at);
        if at > end {
            return Ok(Answer::not_true(format!("The recordings end at {end} s.")));
        }

        // Move to that moment to get the cluster's status and the voters that have no recording,
        // and then move back.
        self.goto(at)?;
        let status = self.status();
        let voters = self.states.0.values().flat_map(|it| it.raft.configuration.voters());
        let unrecorded: BTreeSet<_> =
            voters.filter(|id| !self.incident.begun.contains_key(id)).collect();
        self.jump(now)?;

        if let AnyQuestion::LostLeadership(id) | AnyQuestion::RefusedVote(id) = inquiry.question
            && !self.incident.begun.contains_key(&id)
        {
            return Err(format!(
                "there is no recording of {id}: give `jangada web` its directory, too"
            ));
        }

        let mut answer = self.incident.explain(inquiry.question, status)?;
        if !unrecorded.is_empty() {
            let who = ServerId::comma_separated(&unrecorded);
            answer
                .statement
                .push_str(&format!(" (This may be wrong: there is no recording of {who}.)"));
        }
        Ok(answer)
    }
}

impl Incident {
    /// Answers a question about the moment of `status`.
    fn explain(&self, question: AnyQuestion, status: ClusterStatus) -> Result<Answer, String> {
        let at = status.at;
        let timing = status.timing.unwrap_or_default();
        let mut observation = self.observe(question, at)?;
        // A question about a lasting state, such as having no leader, also needs the cluster's
        // status at that moment.
        if !question.is_about_event() {
            observation.statuses.push(status);
        }

        // The symptom is the event or the state that the question asks about. An error says why the
        // question's premise is not true.
        let mut found = Symptom::find(question, at, &observation);

        // An observation has all messages only for the time just before its end. If the symptom
        // lies earlier, observe again, ending at the symptom.
        if let Some(symptom_time) = found.as_ref().ok().map(Symptom::at)
            && symptom_time < at
        {
            observation = self.observe(question, symptom_time)?;
            found = Symptom::find(question, symptom_time, &observation);
        }

        // In a sandbox, a second run of the same commands can confirm the answer. A recording has
        // no such confirmation, so pass `None`.
        Ok(match found {
            Ok(symptom) => symptom.into_answer(None, &observation, timing),
            Err(reason) => Answer::not_true(reason),
        })
    }

    /// Replays the recordings, and collects all events and all messages about votes up to `until`.
    /// Other messages are too many, so they are collected only from the last [`WINDOW`] items.
    fn observe(&self, question: AnyQuestion, until: Time) -> Result<Observation, String> {
        // `times` has the time of every `DISTANCE`th item, so this approximates the item at
        // `until`.
        let last_number = self.times.partition_point(|at| *at <= until) * DISTANCE;

        // The run log keeps every message that it is given, because the filter below selects them.
        // For a question about an overwritten entry, it also tracks each server's entry at that
        // index.
        let keeps_all_messages = true;
        let mut run_log = RunLog::new(keeps_all_messages).watching(question.overwritten_index());
        let mut down = BTreeSet::new();
        replay(&self.folders, |number, at, item| match item {
            _ if at > until => {}
            Item::Core(node, _) => run_log.record_core(at, node),
            Item::Line(line) => {
                let is_recent = number + WINDOW >= last_number;
                let is_wanted = is_recent || !is_routine(line) || line.contains("Vote");
                if is_wanted && let Ok(line) = line.parse() {
                    run_log.record(TraceItem::Line(&line));
                    if let Some(loss) = loss_after(&line, &mut down) {
                        run_log.record(TraceItem::Line(&loss));
                    }
                }
            }
        })?;
        Ok(Observation { servers: run_log.servers(), run_log, statuses: Vec::new() })
    }
}

/// Tracks which servers are `down`. If the line sends a message to one of them, returns a trace
/// line for the loss of that message, because no black box records a loss.
fn loss_after(line: &TraceEvent, down: &mut BTreeSet<ServerId>) -> Option<TraceEvent> {
    match line.kind {
        TraceKind::Crashed { server, .. }
        | TraceKind::Stopped { server, .. }
        | TraceKind::Failed { server, .. } => _ = down.insert(server),
        TraceKind::Started { server, .. } => _ = down.remove(&server),
        TraceKind::Sent { from, to, number, .. } if down.contains(&to) => {
            // Build the line as text, with the timestamp of the send. `-x` denotes a lost message.
            let sent = line.to_string();
            let (time, _) = sent.split_once(&format!("{from} -> "))?;
            return format!("{time}{from} -x {to} #{number} the server is down").parse().ok();
        }
        _ => {}
    }
    None
}
