//! These tests run the console with piped input, in real and in virtual time.

use std::fs;

use crate::{console, text};

/// Runs the console, and checks its exit status and its standard error. Returns its standard
/// output.
fn expect_console(arguments: &[&str], lines: &str, status: i32, errors: &str) -> String {
    let directory = tempfile::tempdir().expect("a directory");
    let output = console(directory.path(), arguments, lines);
    let shown = text(&output.stdout);
    let stderr = text(&output.stderr);
    assert_eq!(output.status.code(), Some(status), "{shown}\n{stderr}");
    assert_eq!(stderr, errors, "{shown}");
    shown
}

/// Returns bytes that are not text, in several chunks.
fn binary() -> Vec<u8> {
    let words = (0..700_000u32).map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes());
    words.collect::<Vec<_>>().into_flattened()
}

#[test]
fn file_survives_crashes_and_lost_quorum() {
    let directory = tempfile::tempdir().unwrap();
    let content = binary();
    fs::write(directory.path().join("notes"), &content).unwrap();
    let lines = "\
# The main scenario of the project.
wait leader
load notes
crash leader
append notes \"\\x00 one more\\n\"
wait leader
crash leader
wait leader
crash leader
expect refused because \"no quorum: 2 of 5 servers are up\" append notes x
status
recover all
wait leader
append notes @notes
get notes back
expect files equal within 10s
list
";
    let output = console(directory.path(), &[], lines);
    let shown = text(&output.stdout);
    let stderr = text(&output.stderr);
    assert!(output.status.success(), "{shown}\n{stderr}");
    assert_eq!(stderr, "");
    let expected = [&content[..], b"\0 one more\n", &content[..]].concat();
    let back = fs::read(directory.path().join("back")).unwrap();
    assert!(back == expected, "{} bytes came back, not {}", back.len(), expected.len());
    assert!(shown.contains("2 of 5 up; no quorum;"), "{shown}");
    assert!(!shown.contains('\x1b'), "no colours in a pipe: {shown}");
}

#[test]
fn cat_writes_raw_bytes_to_stdout() {
    let directory = tempfile::tempdir().unwrap();
    let content = binary();
    fs::write(directory.path().join("notes"), &content).unwrap();
    let output = console(directory.path(), &["--servers", "3"], "load notes\ncat notes\n");
    assert!(output.status.success(), "{}", text(&output.stderr));
    assert!(output.stdout.ends_with(&content));
}

#[test]
fn output_after_content_starts_a_new_line() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("notes"), "no newline").unwrap();
    let lines = "load notes\ncat notes\ncat notes\nstatus\ncat notes\n";
    let output = console(directory.path(), &["--servers", "3"], lines);
    let shown = text(&output.stdout);
    assert!(shown.contains("\nno newlineno newline\n3 of 3 up"), "{shown}");
    assert!(shown.ends_with("no newline"), "{shown}");
}

#[test]
fn refused_write_ends_piped_session() {
    let lines = "\
wait leader
crash leader
wait leader
crash leader
load Cargo.toml
status
";
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("Cargo.toml"), "x").unwrap();
    let output = console(directory.path(), &["--servers", "3"], lines);
    let shown = text(&output.stdout);
    let stderr = text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{shown}\n{stderr}");
    assert!(stderr.starts_with("line 5: not done: no quorum: 1 of 3 servers are up"), "{stderr}");
    assert!(!shown.contains("1 of 3 up"), "nothing follows the error: {shown}");
}

#[test]
fn first_error_ends_piped_session() {
    let errors = "line 2: there is no S9: the servers are S1 to S5\n";
    expect_console(&[], "\ncrash 9\ncrahs 1\n", 1, errors);
}

#[test]
fn parse_error_exits_with_2() {
    let errors = "\
line 3: unknown word `crahs`; did you mean `crash`?
    crahs 1
    ^^^^^
";
    expect_console(&[], "# one\n\ncrahs 1\nstatus\n", 2, errors);
}

#[test]
fn keep_going_continues_and_exits_with_1() {
    let errors = "\
line 1: there is no S9: the servers are S1 to S3
line 2: unknown word `crahs`; did you mean `crash`?
    crahs 1
    ^^^^^
";
    let lines = "crash 9\ncrahs 1\nstatus\n";
    let shown = expect_console(&["--keep-going", "--servers", "3"], lines, 1, errors);
    assert!(shown.contains("3 of 3 up"), "{shown}");
}

#[test]
fn rejects_control_bytes_and_endless_lines() {
    let directory = tempfile::tempdir().unwrap();
    for line in [format!("crash {}\n", "x".repeat(1 << 20)), "stat\u{0}us\n".to_owned()] {
        let output = console(directory.path(), &[], &line);
        let stderr = text(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(stderr.starts_with("line 1 "), "{stderr}");
        assert!(stderr.len() < 1000, "{} bytes of error", stderr.len());
    }
}

#[test]
fn quit_ignores_remaining_input() {
    expect_console(&[], "quit\ncrahs\n", 0, "");
    expect_console(&[], "", 0, "");
}

#[test]
fn watch_shows_notices() {
    let directory = tempfile::tempdir().unwrap();
    let output = console(directory.path(), &[], "wait leader\nwatch\ncrash leader\nwait leader\n");
    let stderr = text(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    assert!(stderr.contains("crashed") && stderr.contains("is leader"), "{stderr}");
}

/// A new leader applies what was committed before it led, and commits none of it again.
#[test]
fn reports_applied_commands() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("notes"), "ahoy").unwrap();
    let lines = "load notes\ncrash leader\nplay 1s\n";
    let output = console(directory.path(), &["--virtual", "--seed", "11"], lines);
    let shown = text(&output.stdout);
    assert_eq!(shown.matches(" applied 3: create notes 4 B\n").count(), 2, "{shown}");
}

/// A refused command is in the log like any other, but has changed nothing.
#[test]
fn reports_refused_commands() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("notes"), "ahoy").unwrap();
    let lines = "load notes\nload notes\n";
    let output = console(directory.path(), &["--virtual", "--seed", "11"], lines);
    let shown = text(&output.stdout);
    assert!(shown.contains(" applied 3: create notes 4 B\n"), "{shown}");
    assert!(shown.contains(" applied 4: create notes 4 B, refused\n"), "{shown}");
}

#[test]
fn colors_can_be_forced() {
    let shown = expect_console(&["--color", "always"], "wait leader\nstatus\n", 0, "");
    assert!(shown.contains("\x1b[32mleader\x1b[0m"), "{shown}");
}

#[test]
fn options_out_of_range_are_refused() {
    for arguments in [["--servers", "0"], ["--servers", "65"], ["--seed", "x"]] {
        let directory = tempfile::tempdir().unwrap();
        let output = console(directory.path(), &arguments, "");
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
    }
}

/// Runs the console in virtual time, and checks its exit status and its standard error. Returns its
/// standard output.
fn expect_virtual_console(lines: &str, status: i32, errors: &str) -> String {
    expect_console(&["--virtual", "--seed", "11"], lines, status, errors)
}

#[test]
fn virtual_time_advances_only_on_commands() {
    let shown = expect_virtual_console("status\nstatus\nplay 1s\nstatus\n", 0, "");
    assert_eq!(shown.matches("up; no leader").count(), 2, "{shown}");
    assert!(shown.contains("0.212 s  S1 is leader") && shown.contains("S1 leads"), "{shown}");
    assert_eq!(shown, expect_virtual_console("status\nstatus\nplay 1s\nstatus\n", 0, ""));
}

#[test]
fn run_has_a_longest_duration() {
    let lines = "crash all\nplay 24h\nplay 24h\nplay 1s\n";
    let error = "a run can last at most 48 h; use `rewind` to go back\n";
    expect_virtual_console(lines, 1, &format!("line 4: {error}"));
}

/// It has entries, and a term, but they cannot be read.
#[test]
fn corrupted_log_is_not_shown_as_empty() {
    let lines = "wait leader\nplay 1s\ndisk-flip 1\ncrash 1\nstatus\nlog 1\nlog all\n";
    let arguments = ["--virtual", "--servers", "3", "--disks", "simulated", "--seed", "11"];
    let shown = expect_console(&arguments, lines, 0, "");
    assert!(shown.contains("\nS1      crashed      -  -     -       lost "), "{shown}");
    assert_eq!(shown.matches("\nS1 cannot start: 00000001.log is corrupted").count(), 2, "{shown}");
    assert!(shown.ends_with("    1  x   1   1   no-op\nx lost with the disk\n"), "{shown}");
}

#[test]
fn recorded_future_replays_until_fork() {
    let lines = "\
play 1s
crash leader
play 1s
rewind 1.5s
status
expect leader
list
fork
play 1s
timeline
";
    let shown = expect_virtual_console(lines, 0, "");
    let expected = "\
at 0.500 s; 1 more recorded line
5 of 5 up; S1 leads term 1;";
    assert!(shown.contains(expected), "{shown}");
    let end = "\
forked at 0.500 s: discarded 1 recorded line
servers 5, seed 11
 -->    1.500 s  here
";
    assert!(shown.ends_with(end), "{shown}");
    let again = expect_virtual_console("play 1s\ncrash leader\nplay 1s\ngoto 500ms\nplay\n", 0, "");
    let (first, second) = again.split_once("at 0.500 s").expect("it was there");
    let crash = first.find("   1.000 s").expect("a crash");
    assert_eq!(second, format!("; 1 more recorded line\n{}", &first[crash..]));
}

#[test]
fn recorded_errors_do_not_stop_play() {
    let lines = "wait leader\nappend nobody x\nplay 1s\ncrash 1\ngoto 0s\nplay\nstatus\n";
    let error = "no file named `nobody`, nor with this uuid; `list` shows the current files\n";
    let arguments = ["--virtual", "--seed", "11", "--keep-going"];
    let shown = expect_console(&arguments, lines, 1, &format!("line 2: {error}{error}"));
    assert!(shown.contains("4 of 5 up"), "{shown}");
}

#[test]
fn step_advances_by_message_or_event() {
    let shown = expect_virtual_console("step event\nstep 3\nstep\n", 0, "");
    let lines: Vec<&str> = shown.lines().collect();
    assert!(lines[0].contains("S1 started"), "{shown}");
    let messages = lines.iter().filter(|line| line.contains(" -> "));
    assert_eq!(messages.count(), 4, "{shown}");
    let errors = "line 2: nothing happens within 60 s; still at 0.000 s\n";
    expect_virtual_console("stop all\nstep event\n", 1, errors);
    let errors = "line 2: fewer than 2 messages arrive within 60 s; still at 0.000 s\n";
    expect_virtual_console("stop all\nstep 2\n", 1, errors);
    let errors =
        "line 1: the run has nothing recorded after this moment; give a duration: `play 10s`\n";
    expect_virtual_console("play\n", 1, errors);
}

#[test]
fn console_and_run_show_the_same_tables() {
    let directory = tempfile::tempdir().unwrap();
    let lines = "wait leader\nwait 1s\nlog all\nlog 1\nmembers\nlist\n";
    fs::write(directory.path().join("it.jangada"), format!("servers 3\nseed 11\n{lines}")).unwrap();
    let run = text(&console(directory.path(), &["run", "it.jangada"], "").stdout);
    let (tables, _) = run.split_once("ok ").expect("it passes");
    let log = "index  S1  S2  S3  entry\n    1  1   1   1   no-op\nS1: log 1..1, ";
    assert!(tables.starts_with(log), "{run}");
    let arguments = ["--virtual", "--servers", "3", "--seed", "11"];
    let shown = text(&console(directory.path(), &arguments, lines).stdout);
    assert!(shown.ends_with(tables), "{shown}\n{run}");
}

/// The mark U+202E reverses what follows it, so that `a[U+202E]gnp.exe` looks like `aexe.png`.
#[test]
fn names_cannot_disguise_themselves() {
    let directory = tempfile::tempdir().unwrap();
    let lines = "wait leader\nload notes as a\u{202e}gnp.exe\nlist\nstat a\u{202e}gnp.exe\n\
                 log all\nevents\nrename a\u{202e}gnp.exe b\n";
    fs::write(directory.path().join("notes"), "ahoy").unwrap();
    fs::write(directory.path().join("it.jangada"), lines).unwrap();
    for arguments in [&["--virtual"][..], &["run", "-v", "it.jangada"]] {
        let output = console(directory.path(), arguments, lines);
        let shown = text(&output.stdout) + &text(&output.stderr);
        assert!(output.status.success(), "{shown}");
        assert!(shown.contains("  a\\u{202e}gnp.exe\n"), "{shown}");
        assert!(!shown.contains('\u{202e}'), "{shown}");
    }
}

/// An election takes place within one moment, and so does the end of the line that waits for it.
#[test]
fn line_results_follow_earlier_messages() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("it.jangada"), "wait leader\n# Calm.\nwait 1s\n").unwrap();
    let replay = |lines: &str| {
        let output = console(directory.path(), &["replay", "it.jangada"], lines);
        assert!(output.status.success(), "{}", text(&output.stderr));
        text(&output.stdout)
    };
    let shown = replay("step event\nstep 25\n");
    let place = |what: &str| shown.find(what).unwrap_or_else(|| panic!("no {what}: {shown}"));
    assert!(place("S5 is leader") < place("\nS5 leads\n> # Calm.\n> wait 1s\n"), "{shown}");
    // The result of the line is shown even to those who do not step through all messages.
    let shown = replay("step event\nstep 8\nstatus\nplay 1ms\n");
    let (_, rest) = shown.split_once("more at this moment\n").expect("an election has more");
    assert!(rest.starts_with("5 of 5 up"), "{shown}");
    assert!(rest.ends_with("\nS5 leads\n> # Calm.\n> wait 1s\n"), "{shown}");
    // Going back drops it.
    let shown = replay("step event\nstep 8\nrewind 1ms\n");
    assert!(shown.ends_with("more at this moment\nat 0.252 s; 2 more recorded lines\n"), "{shown}");
}

/// Several lines of a scenario may share a moment, and a step may end between them.
#[test]
fn queries_between_steps_do_not_change_the_run() {
    let directory = tempfile::tempdir().unwrap();
    let file = "servers 3\nseed 4\nwait leader\nload it.jangada as x\ncat x\nlist\nwait 1s\n";
    fs::write(directory.path().join("it.jangada"), file).unwrap();
    let replay = |lines: &str| {
        let lines = lines.repeat(5);
        text(&console(directory.path(), &["replay", "it.jangada", "--keep-going"], &lines).stdout)
    };
    let shown = replay("step 9\n");
    assert!(shown.contains("\n1 file, "), "{shown}");
    assert_eq!(replay("step 9\ncat nothing\npace max\n"), shown);
}

#[test]
fn replay_starts_paused() {
    let directory = tempfile::tempdir().unwrap();
    let file = "servers 3\nseed 4\nwait leader\nload it.jangada as x\nexpect no leader\nwait 1s\n";
    fs::write(directory.path().join("it.jangada"), file).unwrap();
    let replay = |lines: &str| {
        let output = console(directory.path(), &["replay", "it.jangada", "--keep-going"], lines);
        (output.status.code(), text(&output.stdout), text(&output.stderr))
    };
    let (status, shown, stderr) = replay("timeline\nplay\nplay\nget x copy\nsave done.jangada\n");
    assert!(shown.starts_with("servers 3, seed 4\n -->    0.000 s  here\n"), "{shown}");
    assert_eq!(status, Some(1), "{shown}\n{stderr}");
    assert!(stderr.starts_with("line 2: it.jangada:5: expect no leader does not hold"), "{stderr}");
    assert!(!stderr.contains("line 3"), "it goes on after that: {stderr}");
    let (_, _, stderr) = replay("goto 3s\nrewind 1s\ngoto 0s\n");
    assert!(stderr.starts_with("line 1: it.jangada:5: expect no leader does not hold"), "{stderr}");
    assert!(!stderr.contains("line 2") && !stderr.contains("line 3"), "it lies behind: {stderr}");
    assert_eq!(fs::read_to_string(directory.path().join("copy")).unwrap(), file);
    let output = console(directory.path(), &["run", "done.jangada"], "");
    assert!(output.status.success(), "{}", text(&output.stderr));
    let output = console(directory.path(), &["replay", "nothing.jangada"], "");
    assert_eq!(output.status.code(), Some(2), "{}", text(&output.stderr));
}

/// A replay executes the lines as `jangada run` does: they wait for a leader, and trailing blanks
/// count.
#[test]
fn replay_matches_run() {
    let directory = tempfile::tempdir().unwrap();
    let file = "servers 3\nseed 4\nwait leader\nload empty\nappend empty ahoy  \n\
                expect content empty \"ahoy  \"\ncrash leader\ncrash leader\nwait 1s\n";
    fs::write(directory.path().join("it.jangada"), file).unwrap();
    fs::write(directory.path().join("empty"), "").unwrap();
    let run = console(directory.path(), &["run", "it.jangada"], "");
    assert!(run.status.success(), "{}", text(&run.stderr));
    let replay = console(directory.path(), &["replay", "it.jangada"], "play\nstatus\n");
    assert!(replay.status.success(), "{}", text(&replay.stderr));
    assert!(text(&replay.stdout).contains("1 of 3 up"), "{}", text(&replay.stdout));
}

/// The last lines cause no event, so no step reaches their end.
#[test]
fn step_past_last_event_suggests_play() {
    let directory = tempfile::tempdir().unwrap();
    let file = "servers 3\nseed 4\nwait leader\nwait 1s\nlist\n";
    fs::write(directory.path().join("it.jangada"), file).unwrap();
    let replay = console(directory.path(), &["replay", "it.jangada"], "goto 900ms\nstep event\n");
    let stderr = text(&replay.stderr);
    assert!(stderr.contains("0.900 s; `play` runs the remaining lines"), "{stderr}");
}

/// No event follows the line that a step could go to.
#[test]
fn step_shows_result_of_last_line() {
    let directory = tempfile::tempdir().unwrap();
    let file = "servers 3\nseed 4\nwait leader\nload it.jangada as x\nlist\n";
    fs::write(directory.path().join("it.jangada"), file).unwrap();
    let steps = "step event\n".repeat(6);
    let replay = console(directory.path(), &["replay", "it.jangada", "--keep-going"], &steps);
    let shown = text(&replay.stdout);
    assert_eq!(shown.matches("\n1 file, ").count(), 1, "{shown}");
}

#[test]
fn saved_scenario_keeps_cluster_settings() {
    let directory = tempfile::tempdir().unwrap();
    let settings = "servers 3\nseed 4\ndisks simulated\nsnapshots every 9 keep 2\nfailover fast\n";
    fs::write(directory.path().join("it.jangada"), settings).unwrap();
    let replay = console(directory.path(), &["replay", "it.jangada"], "save mine.jangada\n");
    assert!(replay.status.success(), "{}", text(&replay.stderr));
    let saved = fs::read_to_string(directory.path().join("mine.jangada")).unwrap();
    assert!(saved.ends_with(&format!("\n{settings}")), "{saved}");
}

#[test]
fn background_failures_name_their_line() {
    let directory = tempfile::tempdir().unwrap();
    for line in ["& append nobody x", "at leader & append nobody x"] {
        let file = format!("servers 3\nwait leader\n{line}\n");
        fs::write(directory.path().join("it.jangada"), file).unwrap();
        for command in ["run", "replay"] {
            let output = console(directory.path(), &[command, "it.jangada"], "play\n");
            let stderr = text(&output.stderr);
            assert_eq!(output.status.code(), Some(1), "{stderr}");
            assert!(stderr.contains("it.jangada:3: in the background, `"), "{stderr}");
        }
    }
}

/// `history` is not an order: it keeps what lies ahead, and is not replayed.
#[test]
fn writing_history_does_not_fork() {
    let directory = tempfile::tempdir().unwrap();
    let lines = "play 1s\nhistory calls\nrewind 500ms\nhistory sooner\nplay\n";
    let output = console(directory.path(), &["--virtual"], lines);
    assert!(output.status.success(), "{}", text(&output.stderr));
    assert!(!text(&output.stdout).contains("forked"), "{}", text(&output.stdout));
}

#[test]
fn replays_a_simulation_seed() {
    let lines = "play 2s\nrewind 1s\nplay 1s\nstatus\ntimeline\n";
    let arguments = ["replay", "7", "--servers", "3", "--minutes", "0.05"];
    let shown = expect_console(&arguments, lines, 0, "");
    assert!(shown.contains("servers 3, seed 7\n") && shown.contains("then  expect"), "{shown}");
    assert_eq!(shown, expect_console(&arguments, lines, 0, ""));
}

#[test]
fn time_travel_requires_virtual_time() {
    let errors = "line 1: `rewind 3s` needs virtual time: start the console with \
                  `jangada --virtual`, or open a scenario with `jangada replay FILE`\n";
    expect_console(&[], "rewind 3s\n", 1, errors);
}
