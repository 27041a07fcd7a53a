//! Answers a `why` question about a run in virtual time. The run is first replayed unchanged, to
//! find the *symptom* that the question asks about, such as the lack of a leader. It is then
//! replayed without some of its orders, to find those that caused the symptom.
//!
//! A `Timeline` is the list of a run's *steps*, the lines that were executed, from which the run
//! can be replayed exactly. The *suspects* are the steps that gave orders before the symptom.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use jangada_raft::Time;
use jangada_script::Inquiry;
use jangada_script::internal::{AnyInquiry, AnyQuestion, Statement};
use jangada_why::Answer;
use jangada_why::internal::prelude::*;
use jangada_why::internal::{RunLog, Suspect, Symptom, observation_times};

use super::cause;
use super::trial::{self, Trial, Trials};
use crate::replay::{Played, Timeline};

/// How much longer than in the original run a line may take in a replay. If four election timeouts
/// are longer than this, `explain_unless` allows those instead.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// Answers a question about a run, asked at the moment `now`.
///
/// # Errors
/// If a runtime cannot be created.
pub fn explain(timeline: &Timeline, inquiry: &Inquiry, now: Time) -> io::Result<Answer> {
    explain_unless(&|| false, timeline, &[], &inquiry.into(), now)
}

/// Answers a question as [`explain`] does, but can be cancelled, because it may take many replays:
/// it fails with [`Interrupted`](io::ErrorKind::Interrupted) as soon as `given_up` returns `true`.
/// `added` lists the indexes of steps that the caller has inserted into the timeline. They were not
/// part of the original run, so they are never left out, and never named as causes.
pub fn explain_unless(
    given_up: &dyn Fn() -> bool,
    timeline: &Timeline,
    added: &[usize],
    inquiry: &AnyInquiry,
    now: Time,
) -> io::Result<Answer> {
    let at = inquiry.at.map_or(now, |at| Time::default() + at);
    if at > now {
        return Ok(Answer::not_yet(at, now));
    }

    // A question about an overwritten entry needs a record of what each server's log held at that
    // index. The record is built from the *facts* that servers report to the invariant monitor.
    let question = inquiry.question;
    let mut timeline = timeline.clone();
    timeline.needs_facts = question.overwritten_index().is_some();
    let timeline = &timeline;

    let observed = find_symptom(given_up, timeline, question, at)?;
    let (Trial { observation, replayer, .. }, symptom) = match observed {
        Ok(observed) => observed,
        Err(no_symptom_answer) => return Ok(no_symptom_answer),
    };
    let Some(timing) = observation.statuses.last().and_then(|status| status.timing) else {
        return Ok(Answer::not_true("The simulated cluster has stopped.".to_owned()));
    };

    // The *run log* is the record of the replay's events, and is unrelated to the Raft log.
    let run_log = &observation.run_log;
    if !run_log.has_all_events() {
        // The run log has dropped events, which may include orders, so no cause can be confirmed.
        // Answer with the symptom and the events that led to it.
        return Ok(symptom.into_answer(None, &observation, timing));
    }

    // The suspects are the steps that gave orders before the symptom, whose position in the run log
    // is `seq`. `refused` lists the steps whose orders were all refused, and `played` says when
    // each step began and ended.
    let (mut suspects, refused) = run_log.suspects(symptom.seq());
    suspects.retain(|suspect| !added.contains(&suspect.step));
    let mut played = replayer.played()[..run_log.steps_before(symptom.seq())].to_vec();
    drop(replayer);

    // Pin each step to its original time, so that leaving out one step does not shift the others.
    start_steps_at_their_orders(&mut played, &suspects);
    let timeout = TIMEOUT.max(timing.election_timeout_max.saturating_mul(4));
    let pinned = timeline.pinned(&played, timeout);

    // Replay without some of the suspects, to find those that cause the symptom.
    // Orders that were refused originally are left out of every replay.
    let always_left_out = refused.into_iter().collect();
    let mut trials = Trials::new(&pinned, &symptom, timing, always_left_out, given_up);
    let (verdict, given) = cause::find(timeline, &suspects, &symptom, &mut trials)?;
    let replays = trials.count();
    // Record how the suspects were tested. `given` lists the orders without which the question
    // would make no sense, such as the one that added the server that it names.
    let examined = trials.examined(suspects.len(), given);

    // Build the *chain* of events by which the causes led to the symptom.
    let causes: BTreeSet<usize> = verdict.causes().iter().map(|cause| cause.step).collect();
    let named: Vec<&Suspect> =
        suspects.iter().filter(|suspect| causes.contains(&suspect.step)).collect();
    let chain = symptom.chain(&named, &observation, timing);
    let elected = run_log.elected();
    Ok(Answer { chain, replays, examined, elected, ..Answer::of(symptom, verdict) })
}

/// Replays the run, and returns the replay with the symptom that the question asks about. If there
/// is no such symptom, the inner `Err` holds the answer that says so.
fn find_symptom(
    given_up: &dyn Fn() -> bool,
    timeline: &Timeline,
    question: AnyQuestion,
    at: Time,
) -> io::Result<Result<(Trial, Symptom), Answer>> {
    // For a question about an overwritten entry, the replay records what each log holds at its
    // index.
    let watched = question.overwritten_index();

    // `observe` replays the run unchanged, and looks for the symptom at the time `at`. If
    // `thorough` is set, it records all messages instead of only the votes.
    let observe = |at, thorough| -> io::Result<Result<(Trial, Symptom), Answer>> {
        if given_up() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let times = observation_times(question, at);
        let trial = trial::run(
            timeline,
            &BTreeSet::new(),
            &times,
            RunLog::new(thorough).watching(watched),
        )?;
        let symptom = Symptom::find(question, at, &trial.observation);
        Ok(symptom.map(|symptom| (trial, symptom)).map_err(Answer::not_true))
    };

    // A question is about either a current state or a past event. An event may lie far back, and is
    // explained by the messages, voters and timeouts of that time. So find the event first, and
    // then replay up to it with all messages recorded.
    let is_event = question.is_about_event();
    match observe(at, !is_event)? {
        Ok((_, symptom)) if is_event => observe(symptom.at(), true),
        observed => Ok(observed),
    }
}

/// Moves the start of each suspect's step to the moment when it gave its order.
///
/// A step may have waited for a leader before it gave its order. In a replay without other steps,
/// it might not have to wait, and would then give the order too early.
fn start_steps_at_their_orders(played: &mut [Played], suspects: &[Suspect]) {
    for suspect in suspects {
        let step = &mut played[suspect.step];
        // Times in a run log are exact only to a microsecond.
        let has_waited = suspect.at.since(step.began) > Duration::from_micros(1);
        // `submit` runs a whole scenario file, and `try for` has a time limit that counts from its
        // start. Moving such a step would shift more than its order.
        let keeps_its_start =
            matches!(step.statement, Some(Statement::Submit(_) | Statement::TryFor { .. }));
        if has_waited && !keeps_its_start {
            step.began = suspect.at;
        }
    }
}
