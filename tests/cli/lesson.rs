//! These tests run `jangada lesson` and `jangada grade`, with the commands of docs/learning.md and
//! docs/teaching.md.

use std::fs;

use crate::support::manual::blocks_in;
use crate::{console, jangada, jangada_in, text};

const LEARNING: &str = include_str!("../../docs/learning.md");
const TEACHING: &str = include_str!("../../docs/teaching.md");
const HEADER: &str = "file,lesson,result,goals_met,goals,orders,reason";

/// The arguments of the documented command that begins so.
fn documented(start: &str) -> Vec<&'static str> {
    let line =
        LEARNING.lines().chain(TEACHING.lines()).find(|line| line.starts_with(start)).unwrap();
    line.split(' ').skip(1).collect()
}

#[test]
fn the_list_has_a_line_for_each_lesson_and_all_three_kinds() {
    let list = text(&jangada(&documented("jangada lesson list")).stdout);
    assert!(list.lines().count() >= 15 && list.starts_with("new-leader "), "{list}");
    for kind in ["predict", "make it happen", "break the bug"] {
        assert!(list.contains(kind), "{list}");
    }
}

#[test]
fn what_students_save_at_the_prompt_is_graded() {
    let folder = tempfile::tempdir().unwrap();
    let work = |lines| console(folder.path(), &documented("jangada lesson split-vote"), lines);
    // A wrong move that was taken back does not count.
    let ana = work(
        "timer 2 expire\nplay 100ms\nrewind 100ms\ntimer 3,4,5 expire\nplay 80ms\ntimer 2 expire\n\
         play 80ms\ncheck\nsave ana.jangada\n",
    );
    assert!(text(&ana.stdout).contains("Solved."), "{}{}", text(&ana.stdout), text(&ana.stderr));
    let ben = work("timer 2 expire\nplay 1s\ncheck\nsave ben.jangada\n");
    assert!(text(&ben.stdout).contains("  no   expect tied vote"), "{}", text(&ben.stdout));

    let output = jangada_in(folder.path(), &documented("jangada grade"));
    let csv = text(&output.stdout);
    let rows: Vec<&str> = csv.lines().collect();
    assert!(rows[0] == HEADER && rows[1].starts_with("ana.jangada,split-vote,pass,2,2,"), "{csv}");
    assert!(rows[2].starts_with("ben.jangada,split-vote,fail,1,2,1,"), "{csv}");
    assert_eq!(output.status.code(), Some(1));
    assert!(jangada_in(folder.path(), &["run", "ana.jangada"]).status.success());
}

#[test]
fn a_bad_file_gets_its_row_and_its_text_stays_text() {
    let folder = tempfile::tempdir().unwrap();
    let windows: Vec<u8> =
        "\u{feff}crash leader\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(folder.path().join("=1+1;@a"), windows).unwrap();
    fs::write(folder.path().join("writes"), "save stolen\n").unwrap();
    let files = ["grade", "new-leader", "missing", "/dev/zero", "writes", "=1+1;@a"];
    let csv = text(&jangada_in(folder.path(), &files).stdout);
    let rows: Vec<&str> = csv.lines().collect();
    assert!(rows[1..4].iter().all(|row| row.contains(",new-leader,invalid,,,,")), "{csv}");
    assert_eq!(rows[4..], ["'=1+1;'@a,new-leader,pass,2,2,1,"]);
    assert!(!folder.path().join("stolen").exists());
}

#[test]
fn a_teacher_writes_a_lesson() {
    let folder = tempfile::tempdir().unwrap();
    let lesson =
        "== title All down\n== setup\nservers 3\n== allowed crash\n== goal\nexpect role all dead";
    fs::write(folder.path().join("exam.lesson"), lesson).unwrap();
    let output = console(folder.path(), &["grade", "exam.lesson", "-"], "crash all");
    assert!(text(&output.stdout).ends_with("'-,exam,pass,1,1,1,\n"), "{}", text(&output.stdout));
    assert!(output.status.success());
}

#[test]
fn a_lesson_that_cannot_be_used_says_what_to_do() {
    let output = jangada(&["lesson", "figure-9"]);
    assert!(text(&output.stderr).contains("`jangada lesson list`"), "{}", text(&output.stderr));
    assert_eq!(output.status.code(), Some(2));
}

#[test]
fn the_exam_of_a_lesson_is_that_lesson_without_its_solution() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("quorum.lesson"), blocks_in("text", TEACHING)[0]).unwrap();
    let exam = jangada_in(folder.path(), &documented("jangada lesson --exam")[..3]);
    fs::write(folder.path().join("exam.lesson"), exam.stdout).unwrap();
    let sat = console(folder.path(), &["lesson", "exam.lesson"], "solution\ncrash 1,2\nsave a\n");
    assert!(text(&sat.stdout).contains("comes without its solution"), "{sat:?}");
    assert!(jangada_in(folder.path(), &["grade", "quorum.lesson", "a"]).status.success());
}

/// tests/architecture checks that only the order `bug` can switch one on.
#[cfg(not(feature = "museum"))]
#[test]
fn a_bug_is_for_virtual_time_alone() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("a"), "servers 1\nbug votes-twice\n").unwrap();
    assert!(jangada_in(folder.path(), &["run", "a"]).status.success());
    for (arguments, why) in [
        (&["run", "--real", "a"][..], "a bug needs the laboratory and virtual time"),
        (&["run", "--cluster", "servers", "a"], "one process"),
        (&["serve", "--bug", "votes-twice"], "unexpected argument '--bug'"),
    ] {
        let output = jangada_in(folder.path(), arguments);
        assert!(!output.status.success() && text(&output.stderr).contains(why), "{output:?}");
    }
}

#[test]
fn a_server_that_its_bug_makes_panic_is_a_violation_and_no_crash_report() {
    let moves = "partition 3\nwrite a.txt x\nheal\ntimer 3 expire\nwait 1s\n";
    let output = console(&std::env::temp_dir(), &["grade", "any-log", "-"], moves);
    assert!(output.status.success() && !text(&output.stderr).contains("panicked at"), "{output:?}");
}
