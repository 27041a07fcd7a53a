use std::path::Path;
use std::rc::Rc;

use jangada_script::Scenario;

use super::*;
use crate::replay::{Debugger, Timeline, Until};
use crate::run::{Failure, NoScreen};

/// A student at the prompt.
struct Student {
    attempt: Attempt,
    debugger: Debugger,
}

fn debugger() -> Debugger {
    let timeline = Timeline::new(&Scenario::default(), Path::new(""));
    Debugger::new(timeline, Rc::new(NoScreen), || Box::new(|_, _| {})).unwrap()
}

impl Student {
    fn at(name: &str) -> Self {
        let mut debugger = debugger();
        let attempt = Attempt::begin(Lesson::named(name).unwrap(), &mut debugger);
        Self { attempt: attempt.unwrap_or_else(|error| panic!("{name}: {error}")), debugger }
    }

    fn types(&mut self, line: &str) -> Result<String, Failure> {
        if let Some(answer) = self.attempt.take(line, &mut self.debugger) {
            return answer;
        }
        let statement = jangada_script::parse(line, self.debugger.variables()).unwrap().unwrap();
        self.debugger.submit(line, &statement).unwrap()?;
        self.debugger.go(Until::end());
        Ok(String::new())
    }

    fn solves(&mut self) {
        let Lesson { name, solution, .. } = self.attempt.lesson().clone();
        for line in &solution {
            self.types(line).unwrap_or_else(|error| panic!("{name}: {line}: {error}"));
        }
        let answer = self.types("check").unwrap();
        assert!(self.attempt.verdict().unwrap().passed, "{name}:\n{answer}");
    }
}

/// The lessons that this build can run. `scripts/check lessons` runs the others.
fn course() -> impl Iterator<Item = Lesson> {
    Lesson::all().into_iter().filter(|it| it.bug.is_none() || cfg!(feature = "museum"))
}

fn grade(name: &str, text: &str) -> Result<bool, String> {
    Lesson::named(name).unwrap().grade(text).map(|verdict| verdict.passed)
}

#[test]
fn the_course_is_in_the_order_of_the_paper_and_complete() {
    let all = Lesson::all();
    assert!(all.is_sorted_by_key(|lesson| &lesson.section));
    for Lesson { name, text, hints, solution, moral, .. } in &all {
        assert!(![text.len(), hints.len(), solution.len(), moral.len()].contains(&0), "{name}");
    }
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("lesson/course");
    assert_eq!(std::fs::read_dir(folder).unwrap().count(), all.len());
}

#[test]
fn every_solution_passes_when_typed_and_when_handed_in() {
    for lesson in course() {
        let mut student = Student::at(&lesson.name);
        student.solves();
        let handed_in = student.attempt.hand_in(&student.debugger).unwrap();
        for text in [&handed_in, &lesson.solution.join("\n")] {
            assert_eq!(grade(&lesson.name, text), Ok(true), "{text}");
        }
    }
}

#[test]
fn doing_nothing_fails_and_so_does_waiting() {
    for lesson in course() {
        for text in ["", "wait 3s"] {
            assert_eq!(grade(&lesson.name, text), Ok(false), "{}: {text}", lesson.name);
        }
    }
}

#[test]
fn exactly_one_prediction_is_right() {
    for lesson in course().filter(|lesson| lesson.kind == Kind::Predict) {
        let lines = (0..lesson.choices.len()).map(|place| format!("predict {}", letter(place)));
        let right: Vec<_> = lines.filter(|line| grade(&lesson.name, line).unwrap()).collect();
        assert_eq!(right, lesson.solution, "{}", lesson.name);
    }
}

#[test]
fn a_file_that_breaks_the_rules_does_not_count() {
    for (text, reason) in [
        ("crash 2,3,4", "line 1: `crash` is not allowed in this lesson; these are: delay"),
        ("\ntry CRASH 2", "line 2: `crash` is not allowed"),
        ("try for 1s partition 1", "`partition` is not allowed"),
        ("expect refused crash 9", "is not allowed"),
        ("expect not refused append a.txt x", "is not allowed"),
        ("expect not content a.txt @secret", "no files of this machine"),
        ("submit other.jangada", "no files of this machine"),
        ("save copy.jangada", "no files of this machine"),
        ("servers 2", "`servers 2` is not a setting of this lesson"),
        ("# lesson commit", "this is for the lesson `commit`"),
        ("fly", "line 1: "),
        (&"wait 1ms\n".repeat(2001), "the limit is 2000"),
    ] {
        let refused = grade("slow-links", text).unwrap_err();
        assert!(refused.contains(reason), "{text}: {refused}");
    }
    let endless = grade("new-leader", "crash all\nwait 11m");
    assert_eq!(endless, Err("it runs longer than 10 min".to_owned()));
}

#[test]
fn the_set_up_cannot_be_undone() {
    let mut student = Student::at("split-vote");
    student.debugger.goto(jangada_raft::Time::default()).unwrap();
    for line in ["timer 2 expire", "fork", "wait 1s"] {
        let refused = student.types(line).unwrap_err().to_string();
        assert!(refused.contains("part of the lesson's set-up"), "{line}: {refused}");
    }
    student.types("again").unwrap();
    student.solves();
}

#[test]
fn work_that_is_reopened_keeps_its_verdict() {
    for name in ["overwrite", "majority"] {
        let mut student = Student::at(name);
        student.solves();
        let text = student.attempt.hand_in(&student.debugger).unwrap();
        let mut debugger = debugger();
        let attempt = Attempt::resume(&text, &mut debugger).unwrap();
        let mut later = Student { attempt, debugger };
        later.debugger.go(Until::end());
        assert!(later.types("check").unwrap().contains("Solved."), "{text}");
    }
}

#[test]
fn hints_come_one_at_a_time() {
    let mut student = Student::at("new-leader");
    let hints = ["hint", "HINT", "hint"].map(|line| student.types(line).unwrap());
    assert!(hints[0].starts_with("hint 1 of 2: `crash 1`") && hints[1].starts_with("hint 2 of 2"));
    assert!(hints[2].contains("no more hints"));
}

#[test]
fn mistakes_of_an_author_are_named() {
    for (text, reason) in [
        ("# notes\ntitle X", "line 2: a lesson begins with"),
        ("== title X\n== gaol\nexpect leader", "line 2: a lesson has no part `gaol`"),
        ("== title X\n== choice Yes\n== choice No\nexpect leader", "under each `== choice`"),
        ("== title X\n== goal\nexpect loader", "`expect loader`: "),
    ] {
        let refused = Lesson::parse("x", text).unwrap_err();
        assert!(refused.contains(reason), "{text}: {refused}");
    }
}
