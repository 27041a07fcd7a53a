//! Grades a student's submission for a lesson. A *lesson* is an exercise on a simulated cluster,
//! with goals to reach. A *submission* is a text of console commands.
//!
//! A plain scenario is graded by the lesson itself. A submission with interactive commands, such as
//! `play`, `rewind` and `check`, is replayed in a console session, so that the commands behave as
//! they did at the student's prompt.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;

use jangada_lab::internal::lesson::{Attempt, Lesson, Verdict, Work};
use jangada_lab::replay::Timeline;
use jangada_raft::Time;
use jangada_script::Scenario;
use jangada_script::internal::Statement;

use crate::virtual_session::Session;
use crate::virtual_session::transcript::Transcript;

/// The limit on the virtual time of one submission, in seconds, including all reruns.
const MAX_SECONDS: u64 = 20 * 60;

/// Grades a submission. Returns the result of the first `check` in it that passes. If none passes,
/// returns the result of checking the final state.
///
/// # Errors
/// A message that says why the submission cannot be graded.
pub fn grade(lesson: &Lesson, text: &str) -> Result<Verdict, String> {
    // `work` is the parsed submission. It `needs_prompt` if it has interactive commands.
    let work = lesson.read(text)?;
    if !work.needs_prompt {
        return lesson.grade(text);
    }
    let attempt = replay(lesson, work)?.attempt;
    Ok(attempt.and_then(|it| it.verdict().cloned()).expect("invariant: it has been checked"))
}

/// Converts a submission into the scenario that the command `save` would have written at the
/// student's prompt. A submission that is already a plain scenario is returned unchanged.
///
/// # Errors
/// A message that says why the submission is not valid.
pub fn as_saved(lesson: &Lesson, text: &str) -> Result<String, String> {
    let work = lesson.read(text)?;
    if !work.needs_prompt {
        return Ok(text.to_owned());
    }
    match replay(lesson, work)? {
        Session { attempt: Some(attempt), debugger, .. } => {
            attempt.hand_in(&debugger).map_err(|it| it.to_string())
        }
        _ => Ok(text.to_owned()),
    }
}

/// Returns warnings for the author of a lesson that loads but seems wrong: it allows an unknown
/// command, it passes without any command, or its own solution fails.
pub fn doubts_about(lesson: &Lesson) -> Vec<String> {
    let unknown =
        lesson.allowed.iter().filter(|word| jangada_script::internal::help_for(word).is_err());
    let mut warnings: Vec<_> =
        unknown.map(|it| format!("it allows `{it}`, which is not a command")).collect();
    if grade(lesson, "").is_ok_and(|verdict| verdict.passed) {
        warnings.push("it passes without a move".to_owned());
    }
    if !lesson.solution.is_empty()
        && let Err(why) = check_solution(lesson)
    {
        warnings.push(format!("its solution does not pass: {why}"));
    }
    warnings
        .into_iter()
        .map(|warning| format!("check the lesson `{}`: {warning}", lesson.name))
        .collect()
}

/// Grades the lesson's own solution. Fails with the reason if the solution does not pass.
fn check_solution(lesson: &Lesson) -> Result<(), String> {
    let solution = lesson.solution.join("\n");

    // `grade` tolerates lines that the prompt would reject, but a solution must not have any.
    if let Some(mistake) = lesson.read(&solution)?.mistake {
        return Err(mistake);
    }

    // A goal that is not met comes with a description of what was found instead.
    for (line, found) in grade(lesson, &solution)?.goals {
        if let Some(found) = found {
            return Err(format!("{line}: {found}"));
        }
    }
    Ok(())
}

/// Runs the lines of a parsed submission in a new session. Returns the session after the first
/// `check` that passes, or else after the last line. Its `attempt` then holds the verdict.
fn replay(lesson: &Lesson, work: Work) -> Result<Session, String> {
    // `charge` adds simulated seconds to the submission's total, and returns whether the total
    // exceeds the limit. The transcript, which stands in for a terminal, calls its closure after
    // every simulated second. A result of `true` interrupts the running line, as Ctrl-C would.
    let total_seconds = Rc::new(Cell::new(0));
    let charge = move |seconds: u64| {
        total_seconds.set(total_seconds.get() + seconds);
        total_seconds.get() > MAX_SECONDS
    };
    let charge_from_session = charge.clone();
    let transcript = Rc::new(Transcript::new(move || charge_from_session(1)));

    // Start a session on an empty scenario, and begin the lesson in it. The `Attempt` handles the
    // lesson's own commands, such as `check`. The session's `debugger` runs the cluster.
    let timeline = Timeline::new(&Scenario::default(), Path::new(""));
    let mut session = Session::transcribed(timeline, transcript).map_err(|it| it.to_string())?;
    let attempt = Attempt::begin(lesson.clone(), &mut session.debugger);
    session.attempt = Some(attempt.map_err(|it| it.to_string())?);

    for line in &work.lines {
        let line = match jangada_script::internal::parse(line, session.debugger.variables()) {
            Ok(Some(Statement::Quit)) => break,
            // At the student's prompt, `save` also graded the run like `check`. Here it must do
            // only that, and write no file on the teacher's machine.
            Ok(Some(Statement::Save(_))) => "check",
            _ => line,
        };

        let time_before_line = session.debugger.now();
        // As at the prompt, a line that fails does not end the attempt.
        let _ = session.carry_out(line).map_err(|it| it.to_string())?;
        if has_passed(&session) {
            return Ok(session);
        }

        // Some lines rerun the scenario from its start: `check`, `fix` (or `mend`), and a rewind,
        // which leaves the debugger with recorded steps ahead of it. Charge such a line for the
        // whole rerun.
        let is_rerun =
            line == "check" || line == "fix" || line == "mend" || session.debugger.has_future();
        let rerun_seconds =
            if is_rerun { time_before_line.since(Time::default()).as_secs() } else { 0 };
        let is_over_limit = charge(rerun_seconds);
        if is_over_limit {
            return Err(format!(
                "the submission takes more than {} min of simulated time, including the reruns \
                 for `check`, `fix` and `rewind`: shorten it",
                MAX_SECONDS / 60
            ));
        }
    }

    // Check the final state. `work.mistake` is the error of the first line that the prompt would
    // have rejected. Report that error only if the submission does not pass without the line.
    let checked = session.carry_out("check").map_err(|it| it.to_string())?;
    if let Some(mistake) = work.mistake
        && !has_passed(&session)
    {
        return Err(mistake);
    }
    checked.map_err(|it| it.to_string())?;
    Ok(session)
}

fn has_passed(session: &Session) -> bool {
    session.attempt.as_ref().and_then(Attempt::verdict).is_some_and(|it| it.passed)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RIGHT: &str = "timer all expire\nplay 100ms\ntimer 2 expire\n";

    fn passes(name: &str, text: &str) -> Result<bool, String> {
        grade(&Lesson::named(name).unwrap(), text).map(|verdict| verdict.passed)
    }

    #[test]
    fn right_answers_pass_as_students_write_them() {
        for text in [
            RIGHT,
            &RIGHT.to_uppercase(),
            &format!("# Lesson 4\n{RIGHT}check # solved\nsave ana.jangada\nquit"),
            &format!("# lesson 4\n# predict nothing\n// my notes\nhint\n{RIGHT}why no-leader"),
            &format!("Ana, group 2\nLesson 4: Split a vote\n=====\n```\n{RIGHT}```"),
            &format!("timer 2 expire\nplay 100ms\ncheck\nrewind 100ms\n{RIGHT}"),
            &format!("timer 2 expire\nstep 6\nagain\n{RIGHT}"),
            &format!("{RIGHT}quit\nagain"),
            &format!("tmier all expire\ncrash all\n{RIGHT}"),
            "timer all expire\nwait 100ms\ntimer 2 exipre\npartition 1\ntimer 2 expire",
            &format!("{RIGHT}save ana.jangada\nagain"),
            "0.1s> tmier\n0.1s> crash all\n0.1s> timer all expire\n0.1s> timer 2 expire\n0.1s> save a\n0.1s> again",
            &format!("{RIGHT}play 100ms\ngoto 0s"),
            &format!("{RIGHT}check\nagain\ncrash 2\ncarsh 3"),
            "0.180s> timer all expire\n  0.180 s  S2 is candidate\n0.180s> step event\n0.195s> timer 2 expire",
        ] {
            assert_eq!(passes("split-vote", text), Ok(true), "{text}");
            let lesson = Lesson::named("split-vote").unwrap();
            assert!(lesson.grade(&as_saved(&lesson, text).unwrap()).unwrap().passed, "{text}");
        }
        assert!(!Path::new("a").exists());
    }

    #[test]
    fn an_author_is_told_what_seems_wrong() {
        let text = "== title T\n== allowed crsh\n== goal expect term all = 0\n== solution crash 1";
        let doubts = doubts_about(&Lesson::parse("own", text).unwrap()).join("\n");
        for doubt in ["`crsh`, which is no", "without a move", "does not pass: line 1: `crash`"] {
            assert!(doubts.contains(doubt), "{doubts}");
        }
        assert_eq!(Lesson::all().iter().flat_map(doubts_about).next(), None);
    }

    #[test]
    fn what_was_taken_back_does_not_count_and_the_rules_hold() {
        for undo in ["again", "rewind 100ms\nfork\ndrop every RequestVote"] {
            assert_eq!(passes("split-vote", &format!("{RIGHT}{undo}")), Ok(false), "{undo}");
        }
        for (text, reason) in [
            ("play 1ms\npartition 2\ncheck", "line 2: `partition` is not allowed"),
            ("play 1ms\nplay 1s\ncarsh 1", "line 3: "),
            ("crash all\nplay 24h", "more than 20 min"),
        ] {
            let refused = passes("new-leader", text).unwrap_err();
            assert!(refused.contains(reason), "{text}: {refused}");
        }
    }
}
