//! These tests work through the lessons as students do. Every solution must pass, and doing nothing
//! must fail.

use std::path::Path;
use std::rc::Rc;

use jangada_script::Scenario;

use super::*;
use crate::replay::debugger::Debugger;
use crate::replay::{Timeline, Until};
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
        let statement =
            jangada_script::internal::parse(line, self.debugger.variables()).unwrap().unwrap();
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
    for lesson in Lesson::all() {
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
    for lesson in Lesson::all() {
        for text in ["", "wait 3s"] {
            assert_eq!(grade(&lesson.name, text), Ok(false), "{}: {text}", lesson.name);
        }
    }
}

#[test]
fn exactly_one_prediction_is_right() {
    for lesson in Lesson::all().into_iter().filter(|lesson| lesson.kind == Kind::Predict) {
        let lines = (0..lesson.choices.len()).map(|place| format!("predict {}", letter(place)));
        let right: Vec<_> = lines.filter(|line| grade(&lesson.name, line).unwrap()).collect();
        assert_eq!(right, lesson.solution, "{}", lesson.name);
    }
}

#[test]
fn a_file_that_breaks_the_rules_does_not_count() {
    for (text, reason) in [
        (
            "crash 2,3,4",
            "line 1: `crash` is not allowed in this lesson; the allowed commands are: delay",
        ),
        ("\ntry CRASH 2", "line 2: `crash` is not allowed"),
        ("try for 1s partition 1", "`partition` is not allowed"),
        ("expect refused crash 9", "is not allowed"),
        ("expect not refused append a.txt x", "is not allowed"),
        ("expect not content a.txt @secret", "cannot read or write local files"),
        ("submit other.jangada", "cannot read or write local files"),
        ("save copy.jangada", "cannot read or write local files"),
        ("servers 2", "`servers 2` is not a setting of this lesson"),
        ("# lesson commit", "this is for the lesson `commit`"),
        ("lesson commit", "this is for the lesson `commit`"),
        ("fly", "line 1: "),
        (&"wait 1ms\n".repeat(2001), "the limit is 2000"),
    ] {
        let refused = grade("slow-links", text).unwrap_err();
        assert!(refused.contains(reason), "{text}: {refused}");
    }
    let endless = grade("new-leader", "crash all\nwait 11m");
    assert!(endless.unwrap_err().starts_with("the solution runs longer than 10 min"));
}

#[test]
fn the_set_up_cannot_be_undone() {
    let mut student = Student::at("split-vote");
    student.debugger.goto(jangada_raft::Time::default()).unwrap();
    for line in ["timer 2 expire", "fork", "wait 1s"] {
        let refused = student.types(line).unwrap_err().to_string();
        assert!(refused.contains("cannot change the lesson's set-up"), "{line}: {refused}");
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
        let attempt = Attempt::resume(Lesson::named(name).unwrap(), &text, &mut debugger).unwrap();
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

#[test]
fn what_was_called_solved_passes_whatever_follows() {
    for (name, afterwards) in [
        ("two-leaders", &["heal", "wait 200ms"][..]),
        ("new-leader", &["recover 1"]),
        ("retry-once", &["append a.txt y"]),
        ("split-vote", &["again", "timer 2 expire"]),
        ("votes-twice", &["again", "fix"]),
        ("votes-twice", &["again", "mend"]),
    ] {
        let mut student = Student::at(name);
        student.solves();
        for line in afterwards {
            _ = student.types(line).unwrap();
        }
        assert!(student.types("check").unwrap().contains("Solved. The goal does not hold at"));
        let text = student.attempt.hand_in(&student.debugger).unwrap();
        assert_eq!(grade(name, &text), Ok(true), "{text}");
        let later = Attempt::resume(Lesson::named(name).unwrap(), &text, &mut debugger());
        assert_eq!(later.unwrap().verdict(), student.attempt.verdict());
    }
}

#[test]
fn check_goes_to_the_moment_at_which_the_goal_holds() {
    let mut student = Student::at("new-leader");
    student.types("crash 1").unwrap();
    let crashed = student.debugger.now();
    // The second time, a move that would spoil it lies ahead.
    for _ in 0..2 {
        let answer = student.types("check").unwrap();
        let status = student.debugger.present().status().unwrap();
        assert!(status.servers.iter().any(jangada_engine::ServerStatus::leads), "{answer}");
        assert!(answer.contains(&format!("holds at {} s", status.at)), "{answer}");
        student.debugger.goto(crashed + std::time::Duration::from_millis(5)).unwrap();
        student.types("crash 2,3,4").unwrap();
        student.debugger.goto(crashed).unwrap();
    }
}

#[test]
fn the_first_prediction_counts() {
    for (lines, passes) in
        [(["predict a", "again", "predict c"], false), (["predict c", "again", "predict a"], true)]
    {
        let mut student = Student::at("majority");
        let [.., last] = lines.map(|line| student.types(line).unwrap());
        assert_eq!(last.contains("Solved"), passes, "{last}");
        for text in [student.attempt.hand_in(&student.debugger).unwrap(), lines.join("\n")] {
            assert_eq!(grade("majority", &text), Ok(passes), "{text}");
        }
    }
}

#[test]
fn a_saved_file_counts_with_comments_and_for_a_lesson_that_was_renamed() {
    let mut student = Student::at("overwrite");
    student.solves();
    let saved = student.attempt.hand_in(&student.debugger).unwrap();
    let commented = saved.replace("\nwrite a.txt first\n", "\nwrite a.txt first # given\n");
    assert_ne!(commented, saved);
    assert_eq!(grade("overwrite", &format!("# Lesson 9\n{commented}")), Ok(true));
    assert_eq!(grade("overwrite", &saved.replace("lesson overwrite", "lesson exam (1)")), Ok(true));
    assert!(grade("stale-read", &saved).unwrap_err().contains("for the lesson `overwrite`"));
}

#[test]
fn an_exam_has_nothing_that_gives_the_answer_away() {
    let text = "# secret\r\n== title T\n== text\nOne\n\nTwo\n# secret\n== setup servers 3 # secret\n\
                write a #1\nwrite a \" # 2\" # secret\n== then\ncrash $x # secret\n== choice #1 # secret\n\
                expect leader\t# secret\n== HINT secret\n==solution\nsecret\n== moral secret";
    assert_eq!(
        Lesson::for_exam(text),
        "== title T\n== text\nOne\n\nTwo\n== setup servers 3\nwrite a #1\nwrite a \" # 2\"\n== then\n\
         crash $x\n== choice #1\nexpect leader\n"
    );
}

#[test]
fn the_variables_of_a_set_up_can_be_used_and_not_changed() {
    let text = "== title T\n== setup\nwait leader\nlet old = leader\n== allowed crash\n\
                == goal expect role $old dead";
    let lesson = Lesson::parse("own", text).unwrap();
    assert!(lesson.grade("crash $old").unwrap().passed);
    let refused = lesson.grade("\nlet old = follower").unwrap_err();
    assert!(
        refused.starts_with("line 2: the lesson already uses the variable `$old`"),
        "{refused}"
    );
}

#[test]
fn a_lesson_allows_a_command_under_any_of_its_names() {
    for allowed in ["create throttle", "add speed"] {
        let text = format!(
            "== title T\n== setup\nservers 3\nwait leader\n== allowed {allowed}\n\
             == goal expect members 1,2,3,4 within 10s"
        );
        let lesson = Lesson::parse("own", &text).unwrap();
        for moves in ["throttle 2 1ms\ncreate", "speed 2 1ms\nadd 4"] {
            assert_eq!(lesson.read(moves).unwrap().mistake, None);
            assert!(lesson.grade(moves).unwrap().passed, "{allowed}: {moves}");
        }
        assert!(lesson.grade("kill 2").is_err());
    }
}

/// `scripts/shortcuts` searches for such moves.
#[test]
fn no_lesson_passes_without_what_it_teaches() {
    for (name, moves) in [
        ("split-vote", "timer 2,3 expire; timer 2 expire"),
        ("split-vote", "drop next RequestVote; timer 2 expire; timer 2,3 expire"),
        ("figure-8", "timer 2 expire; wait 100ms"),
        ("figure-8", "recover 5; timer 4,5 expire; wait 1s"),
        ("figure-8", "timer 2 expire; wait 1s; recover 5; wait 1s; timer 5 expire; wait 1s"),
        ("retry-once", "append a.txt x; crash 1; timer 2 expire; append a.txt \"\""),
        ("commit", "write a.txt hello; crash 4,5"),
    ] {
        assert_eq!(grade(name, &moves.replace("; ", "\n")), Ok(false), "{name}: {moves}");
    }
}
