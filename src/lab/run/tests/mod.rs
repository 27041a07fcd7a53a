//! These tests execute statements on a sandbox in virtual time, and check what they show and how
//! they fail.

mod attributes;
mod goals;
mod interventions;
mod locks;
mod save;

use std::cell::RefCell;
use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use jangada_engine::{ClockKind, Consistency, Sandbox, SandboxOptions, StateMachine, run};
use jangada_files::FileStore;
use jangada_raft::Index;
use tempfile::TempDir;

use super::caller::ReadResult;
use super::{Failure, Flow, Progress, Runner, RunnerExt, Screen, Table, read_scenario};

/// A screen that records what is shown.
#[derive(Default)]
struct RecordingScreen {
    text: RefCell<String>,
    watching: RefCell<bool>,
    progress: RefCell<Vec<Option<Progress>>>,
}

impl RecordingScreen {
    fn record(&self, line: impl std::fmt::Display) {
        writeln!(self.text.borrow_mut(), "{line}").unwrap();
    }

    fn text(&self) -> String {
        self.text.borrow().clone()
    }
}

impl Screen for RecordingScreen {
    fn print(&self, text: &str) {
        self.record(text);
    }

    fn info(&self, text: &str) {
        self.record(text);
    }

    fn table(&self, table: &Table) {
        match table {
            Table::Status(status) => {
                self.record(format_args!("status of {} servers", status.servers.len()));
            }
            Table::Members(status) => {
                self.record(format_args!("members: {}", status.configuration().unwrap()));
            }
            Table::Files(files) => {
                for file in files {
                    self.record(format_args!("file {} {}", file.name, file.size));
                }
            }
            Table::Logs(after, logs) => {
                self.record(format_args!("{} logs behind {after}", logs.len()));
                for line in logs.iter().flat_map(|(_, lines)| lines) {
                    self.record(format_args!("{} {}", line.index, line.command));
                }
            }
            Table::Events(events) => self.record(format_args!("{} events", events.len())),
        }
    }

    fn content(&self, bytes: &[u8]) {
        self.record(format_args!("content {}", bytes.escape_ascii()));
    }

    fn progress(&self, progress: Option<&Progress>) {
        self.progress.borrow_mut().push(progress.cloned());
    }

    fn watch(&self) -> bool {
        let watching = &mut *self.watching.borrow_mut();
        *watching = !*watching;
        *watching
    }
}

fn runner(servers: u64, seed: u64, clock: ClockKind) -> (Runner, Rc<RecordingScreen>) {
    runner_on(SandboxOptions { servers, seed, ..SandboxOptions::default() }, clock)
}

fn runner_on(options: SandboxOptions, clock: ClockKind) -> (Runner, Rc<RecordingScreen>) {
    let screen = Rc::new(RecordingScreen::default());
    (Runner::new(Sandbox::start(options).unwrap(), screen.clone(), clock), screen)
}

/// Creates a directory with `notes.txt`, for relative paths.
fn directory() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("notes.txt"), "one\n").unwrap();
    directory
}

/// Executes lines until one fails, on three servers with a leader.
fn lines(directory: &Path, lines: &[&str]) -> (Result<(), Failure>, String) {
    run(ClockKind::Virtual, async {
        let (mut runner, screen) = runner(3, 1, ClockKind::Virtual);
        runner.working_dir = directory.to_owned();
        let mut done = runner.run_line("wait leader").await.map(|_| ());
        for line in lines {
            done = done.and(runner.run_line(line).await.map(|_| ()));
            if done.is_err() {
                break;
            }
        }
        (done, screen.text())
    })
    .unwrap()
}

/// Returns what these lines show. None of them may fail.
fn shown(text: &[&str]) -> String {
    let directory = directory();
    let (done, shown) = lines(directory.path(), text);
    done.unwrap_or_else(|failure| panic!("{failure}\n{shown}"));
    shown
}

/// Returns why the last of these lines fails.
fn failure(directory: &Path, text: &[&str]) -> String {
    let (last, before) = text.split_last().unwrap();
    let (done, shown) = lines(directory, before);
    done.unwrap_or_else(|failure| panic!("{failure}\n{shown}"));
    lines(directory, text).0.expect_err(last).to_string()
}

fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is not in:\n{text}");
}

#[test]
fn file_commands_report_results() {
    let directory = directory();
    let copy = directory.path().join("copy.txt");
    let (done, shown) = lines(
        directory.path(),
        &[
            "load notes.txt",
            "append notes.txt two\\n",
            "append notes.txt @notes.txt",
            "list",
            "cat notes.txt",
            "rename notes.txt diary",
            "stat diary",
            "get diary copy.txt",
            "delete diary",
            "list",
        ],
    );
    done.unwrap();
    for part in [
        "loaded `notes.txt`: 4 B, uuid ",
        "appended 5 B to `notes.txt`: 9 B now",
        "file notes.txt 13\n",
        "content one\\ntwo\\\\none\\n\n",
        "`notes.txt` is `diary` now",
        "size      13 bytes\nblake3    ",
        "wrote `diary`: 13 B to ",
        "deleted `diary`, uuid ",
    ] {
        assert_contains(&shown, part);
    }
    assert_eq!(fs::read(copy).unwrap(), b"one\ntwo\\none\n");
}

#[test]
fn reads_old_versions_and_byte_ranges() {
    let directory = directory();
    let (done, shown) = lines(
        directory.path(),
        &[
            "load notes.txt",
            "append notes.txt \"two\\n\"",
            "cat notes.txt at 3",
            "cat notes.txt bytes 2..6",
            "cat notes.txt bytes 2..6 revision 1",
            "cat notes.txt bytes 8..9",
            "stat notes.txt at 3",
            "get notes.txt copy.txt at 3",
            "delete notes.txt",
            "get notes.txt again.txt at 4",
            "expect refused because \"not applied yet\" cat notes.txt at 400",
            "expect refused because \"no file named\" cat notes.txt at 2",
        ],
    );
    done.unwrap_or_else(|failure| panic!("{failure}\n{shown}"));
    for part in [
        "content one\\n\n",
        "content e\\ntw\n",
        "content e\\n\n",
        "content \n",
        "size      4 bytes\nrevision  1, since entry 3",
        "wrote `notes.txt` at entry 3, revision 1: 4 B to ",
    ] {
        assert_contains(&shown, part);
    }
    assert_eq!(fs::read(directory.path().join("copy.txt")).unwrap(), b"one\n");
    assert_eq!(fs::read(directory.path().join("again.txt")).unwrap(), b"one\ntwo\n");
}

#[test]
fn conditional_changes_and_atomic_batches() {
    let shown = shown(&[
        "load notes.txt if revision 0",
        "expect refused because \"at revision 1, but the condition\" load notes.txt if revision 0",
        "append notes.txt \"two\\n\" if revision 1",
        "expect refused because \"is at revision 2, not 1\" append notes.txt \"x\" if revision 1",
        "expect refused because \"is at revision 2, not 1\" delete notes.txt if revision 1",
        "expect refused because \"is at revision 2, not 1\" rename notes.txt a if revision 1",
        "expect refused because \"command 2\" batch append notes.txt \"x\"; delete nobody",
        "batch load notes.txt as a; append a \"2\" if revision 1; rename notes.txt b",
        "expect content a \"one\\n2\"",
        "expect content b \"one\\ntwo\\n\"",
        "load notes.txt as days/monday",
        "rename days/ nights",
        "expect content nights/monday \"one\\n\"",
        "expect refused because \"no file named\" rename days/ nights/",
        "expect linearizable",
        "& append b \"\" if revision 3",
        "wait jobs",
    ]);
    for part in [
        "; appended 1 B to `a`: 5 B now; `notes.txt` is `b` now",
        "`days/` is `nights/` now",
        "; 5 files not checked",
    ] {
        assert_contains(&shown, part);
    }
}

/// The leader replicates the batch, and is paused before it can answer.
#[test]
fn batch_without_an_answer_yet_is_no_violation() {
    let shown = shown(&[
        "load notes.txt",
        "delay followers -> leader 100ms",
        "& at leader batch append notes.txt \"x\"",
        "wait 10ms",
        "pause leader",
        "wait leader",
        "at leader cat notes.txt",
        "expect linearizable",
    ]);
    assert_contains(&shown, "content one\\nx\n");
}

#[test]
fn watch_files_survives_leader_crash() {
    let shown = shown(&[
        "load notes.txt",
        "& append notes.txt x",
        "wait jobs",
        "crash leader",
        "& rename notes.txt diary",
        "watch files from 4 for 3s",
        "wait jobs",
        "watch files from 3 for 1ms",
        "delete diary",
        "watch files for 100ms",
    ]);
    let followed: Vec<&str> = shown.lines().filter(|line| line.starts_with("     ")).collect();
    assert_contains(followed[0], "     4  appended 1 B to `notes.txt`: 5 B, revision 2");
    assert_contains(followed[1], "renamed `notes.txt` to `diary`, revision 3");
    assert_contains(followed[2], "     3  loaded `notes.txt`: 4 B, uuid ");
    assert_eq!(followed[3..], followed[..2], "the same again, and nothing that came before");
    let directory = directory();
    let endless = failure(directory.path(), &["watch files"]);
    assert_contains(&endless, "give a duration, as in `watch files for 5s`");
}

/// Nobody interrupts a scenario, even in real time.
#[test]
fn watch_files_in_a_scenario_needs_a_duration() {
    let watched = run(ClockKind::Virtual, async {
        let (mut runner, _) = runner(1, 1, ClockKind::Real);
        let watch = runner.run_scenario_line("watch files", String::new());
        tokio::time::timeout(Duration::from_secs(1), watch).await
    });
    let refused = watched.unwrap().expect("it ends").unwrap_err();
    assert_contains(&refused.to_string(), "give a duration");
}

#[test]
fn stale_reads_report_their_index() {
    let shown = shown(&[
        "load notes.txt",
        "let far = follower",
        "wait 100ms",
        "cut all <-> $far",
        "append notes.txt \"two\\n\"",
        "at $far cat notes.txt stale",
        "at $far list stale",
        "at $far stat notes.txt stale",
        "cat notes.txt lease",
        "expect linearizable",
    ]);
    for part in [
        "content one\\n\nthat was `notes.txt`: 4 B, as of entry 3\n",
        "1 file, as of entry 3",
        "that was `notes.txt`, as of entry 3",
        "content one\\ntwo\\n\n",
        "linearizable: 3 calls",
    ] {
        assert_contains(&shown, part);
    }
}

#[test]
fn clients_read_with_given_consistency() {
    for reading in ["lease", "stale"] {
        let clients = format!("clients 4 for 2s every 10ms reading {reading}");
        let lines = [&*clients, "wait 1s", "try crash leader", "wait jobs", "expect linearizable"];
        assert_contains(&shown(&lines), " calls on ");
    }
}

#[test]
fn pinned_clients_ask_only_their_server() {
    for (server, answered) in [("1", false), ("leader", true)] {
        let (writes, reads) = run(ClockKind::Virtual, async {
            let (mut runner, _) = runner(3, 1, ClockKind::Virtual);
            let clients = format!("clients 4 for 1s every 10ms at {server}");
            for line in ["crash 1", "wait leader", &*clients, "wait jobs"] {
                runner.run_line(line).await.unwrap();
            }
            let calls = runner.tally_calls();
            (calls.writes, calls.reads)
        })
        .unwrap();
        assert_eq!((writes > 0, reads > 0), (answered, answered), "{server}");
    }
}

#[test]
fn detects_false_stale_read() {
    for (index, content, part) in [
        (3, "one\n", None),
        (3, "two\n", Some("`notes.txt` had another content then")),
        (2, "one\n", Some("no file named")),
        (9, "one\n", Some("entry 9 is not applied yet")),
    ] {
        let directory = directory();
        let done = run(ClockKind::Virtual, async {
            let (mut runner, _) = runner(3, 1, ClockKind::Virtual);
            runner.working_dir = directory.path().to_owned();
            for line in ["wait leader", "load notes.txt"] {
                runner.run_line(line).await.unwrap();
            }
            let caller = runner.caller(None).unwrap();
            let (file, _) = caller.stat("notes.txt", Consistency::Stale).await.unwrap();
            let content = Some(content.into());
            caller.check_stale(&ReadResult { file, content, index: Index(index) }).await;
            runner.run_line("expect linearizable").await.map_err(|failure| failure.to_string())
        });
        match (done.unwrap(), part) {
            (Ok(_), None) => {}
            (Err(failure), Some(part)) => assert_contains(&failure, part),
            (done, _) => panic!("{index} {content}: {done:?}"),
        }
    }
}

#[test]
fn adds_and_removes_members() {
    let shown = shown(&[
        "load notes.txt",
        "add 4",
        "wait members 1,2,3,4",
        "add 5 learner",
        "expect learners 5 within 5s",
        "expect members 4,3,2,1",
        "members",
        "expect caught-up all within 5s",
        "remove 5",
        "expect no learners within 5s",
        "let old = leader",
        "transfer",
        "expect role $old follower within 1s",
        "wait leader",
        "remove $old",
        "wait leader",
        "append notes.txt x",
        "expect files equal within 5s",
        "expect logs equal within 5s",
        "snapshot all",
        "expect snapshot all >= 5 within 1s",
        "save mine.jangada",
    ]);
    assert_contains(&shown, "members: voters S1 S2 S3 S4 learners S5\n");
    let directory = directory();
    for (line, part) in [
        ("wait members 1,2 within 1s", "not have the expected voters after 1s: S"),
        ("wait members 1,2 within 1s", "voters S1 S2 S3; `members` shows"),
        ("expect learners 3", "knows: voters S1 S2 S3"),
        ("expect snapshot 1", "S1 has a snapshot up to 0, of 1"),
        ("remove 7", "there is no S7: the servers are S1 to S3"),
    ] {
        assert_contains(&failure(directory.path(), &[line]), part);
    }
    let gap = failure(directory.path(), &["wait leader", "add 6", "crash 4"]);
    assert_contains(&gap, "there is no S4: the servers are S1 to S3, S6");
}

#[test]
fn query_results_are_shown() {
    let lines = ["status", "log leader", "log", "events 3", "watch", "watch", "help crash"];
    let shown = shown(&lines);
    for part in [
        "status of 3 servers",
        "1 no-op",
        "3 logs behind 0",
        "3 events",
        "live events are on\nlive events are off",
        "crash SERVERS",
    ] {
        assert_contains(&shown, part);
    }
}

#[test]
fn variables_stand_for_files_and_servers() {
    let shown = shown(&[
        "let f = load notes.txt",
        "let old = leader",
        "crash $old",
        "expect role $old dead",
        "wait leader",
        "let other = follower",
        "expect role $other follower",
        "append $f \"two\\n\"",
        "expect content $f \"one\\ntwo\\n\"",
    ]);
    assert_contains(&shown, "appended 4 B to `notes.txt`");
}

#[test]
fn orders_say_which_servers_they_meant() {
    let shown = shown(&[
        "let old = leader",
        "pause leader",
        "resume leader",
        "pause $old",
        "resume all",
        "cut leader <-> followers",
        "delay followers -> followers 1ms",
        "heal",
        "try crash leader",
    ]);
    let (leader, _) = shown.split_once(" leads\n").unwrap();
    let others = match leader {
        "S1" => "S2, S3",
        "S2" => "S1, S3",
        _ => "S1, S2",
    };
    let named = format!("leader: {leader}\n");
    let linked = format!("leader: {leader}; followers: {others}\nfollowers: {others}\n");
    let expected = format!("{leader} leads\n{named}{named}{named}{linked}{named}");
    assert_eq!(shown, expected);
}

#[test]
fn rejects_unusable_host_files() {
    let directory = directory();
    let big = fs::File::create(directory.path().join("big")).unwrap();
    big.set_len((1 << 30) + 1).unwrap();
    for (line, part) in [
        ("load nothing.txt", "no such file on this host: "),
        ("load .", "is a directory: name a file"),
        ("load notes.txt/x", "cannot read "),
        ("load /dev/null", "/dev/null is not a regular file"),
        ("load big", "has 1073741825 bytes; the limit of a file is 1073741824 (1 GiB)"),
        ("append notes.txt @nothing.txt", "no such file on this host: "),
        ("expect content notes.txt @nothing.txt", "no such file on this host: "),
        ("submit nothing.jangada", "no such file on this host: "),
    ] {
        assert_contains(&failure(directory.path(), &["load notes.txt", line]), part);
    }
}

#[test]
fn get_writes_host_file_atomically() {
    let directory = directory();
    for (line, part) in [
        ("get notes.txt .", "is a directory: name a file"),
        ("get notes.txt nowhere/copy.txt", "its directory does not exist"),
        ("get other.txt copy.txt", "no file named `other.txt`"),
    ] {
        assert_contains(&failure(directory.path(), &["load notes.txt", line]), part);
    }
    let (done, _) = lines(directory.path(), &["load notes.txt", "get notes.txt notes.txt"]);
    done.unwrap();
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "nothing is left beside it");
    assert_eq!(fs::read(directory.path().join("notes.txt")).unwrap(), b"one\n");
}

/// A scenario may come from others, and overwrite what its user has.
#[test]
fn scenario_writes_only_in_its_own_folder() {
    let directory = directory();
    let notes = directory.path().join("notes.txt");
    let inner = directory.path().join("inner");
    fs::create_dir(&inner).unwrap();
    std::os::unix::fs::symlink("..", inner.join("link")).unwrap();
    std::os::unix::fs::symlink("../notes.txt", inner.join("file")).unwrap();
    let path = inner.join("it.jangada");
    let outcome = |line: &str| {
        fs::write(&path, format!("wait leader\nload it.jangada as x\n{line}\n")).unwrap();
        let scenario = read_scenario(&path).unwrap();
        run(ClockKind::Virtual, async {
            let (mut runner, _) = runner(3, 1, ClockKind::Virtual);
            runner.run_scenario(&scenario, &path).await
        })
        .unwrap()
    };
    outcome("get x copy").unwrap();
    let absolute = format!("get x {}", notes.display());
    for line in [
        "get x ../notes.txt",
        "get x link/notes.txt",
        "get x file",
        &absolute,
        "history ../h",
        "save ../s",
    ] {
        let failure = outcome(line).unwrap_err().to_string();
        assert_contains(&failure, "is outside of the folder of the scenario");
    }
    assert_eq!(fs::read(notes).unwrap(), b"one\n");
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2, "notes.txt and inner");
}

#[test]
fn host_files_load_under_both_clocks() {
    let directory = tempfile::tempdir().unwrap();
    let content: Vec<u8> = (0..3_000_000_u32).map(|number| number as u8).collect();
    fs::write(directory.path().join("big.bin"), &content).unwrap();
    for clock in [ClockKind::Virtual, ClockKind::Real] {
        run(clock, async {
            let (mut runner, screen) = runner(3, 1, clock);
            runner.working_dir = directory.path().to_owned();
            let lines = ["wait leader", "load big.bin", "get big.bin copy", "append big.bin more"];
            for line in lines.into_iter().chain(["expect linearizable", "append big.bin @big.bin"])
            {
                runner.run_line(line).await.unwrap();
            }
            let progress = screen.progress.borrow();
            let full = Progress { what: "load big.bin".into(), done: 3_000_000, total: 3_000_000 };
            assert!(progress.contains(&Some(full)));
            assert_eq!(progress.last(), Some(&None), "it is taken away at the end");
            assert_contains(&screen.text(), "1 file not checked: larger than 1 MiB");
        })
        .unwrap();
        assert!(fs::read(directory.path().join("copy")).unwrap() == content);
    }
}

#[test]
fn create_takes_the_next_free_number_or_a_list() {
    let text = shown(&[
        "create",
        "wait members 1,2,3,4",
        "create 5 7",
        "wait members 1,2,3,4,5,7",
        "create server learner",
        "expect learners 8 within 1s",
    ]);
    assert!(text.contains("the new server is S4") && text.contains("the new server is S8"));
    let text = shown(&["stop all", "expect refused create", "status"]);
    assert!(text.contains("status of 3 servers"), "{text}");
}

#[test]
fn remove_takes_a_list_with_the_leader_and_a_learner() {
    shown(&[
        "create 4 5",
        "create 6 learner",
        "create 7 learner",
        "expect role 2 leader",
        "expect refused remove 2,3",
        "expect refused remove 1 2 3 4 5",
        "remove 2 6 3",
        "wait members 1,4,5",
        "expect learners 7 within 1s",
    ]);
}

#[test]
fn refused_orders_suggest_a_remedy() {
    let directory = directory();
    for (text, part) in [
        (&["crash 9"][..], "there is no S9: the servers are S1 to S3"),
        (&["crash 1", "crash 1"], "S1 is down; `recover 1` starts it again"),
        (&["recover 1"], "S1 is already running"),
        (&["stop all", "crash leader"], "`wait leader` waits for one"),
        (&["stop all", "let x = leader"], "`wait leader` waits for one"),
        (&["stop all", "let x = follower"], "no follower is up; start one with `recover N`"),
        (&["at 7 list"], "there is no S7"),
        (&["priority all 0"], "only one server at a time: repeat the command for each of them"),
        (&["remove 1,2"], "only one server at a time: repeat the command for each of them"),
        (&["servers 4"], "`servers 4` must be at the top of a scenario file"),
        (&["servers 7"], "use `add N` or `remove N`"),
        (&["servers 7"], "run `jangada --servers 7`"),
        (&["snapshots every 9"], "`jangada replay FILE` opens a prompt on such a file"),
        (&["help crahs"], "did you mean `help crash`?"),
        (&["crahs 1"], "did you mean `crash`?\n    crahs 1\n    ^^^^^"),
        (&["append nobody x"], "no file named `nobody`"),
    ] {
        assert_contains(&failure(directory.path(), text), part);
    }
}

/// An election may start between any two lines; a scenario waits until it is over.
#[test]
fn scenario_waits_for_required_leader() {
    let directory = directory();
    let submit = |text: &str| {
        fs::write(directory.path().join("it.jangada"), text).unwrap();
        lines(directory.path(), &["submit it.jangada"]).0
    };
    submit("crash leader\nlet next = leader\nrecover all\ntimeout leader\n").unwrap();
    submit("crash leader\nrecover all\nload notes.txt\ncrash leader\nat leader list\n").unwrap();
    let nobody = submit("stop all\ncrash leader\n").unwrap_err().to_string();
    assert_contains(&nobody, "it.jangada:2: ");
    assert_contains(&nobody, "`wait leader` waits for one");
}

#[test]
fn waits_time_out() {
    let directory = directory();
    for (text, part) in [
        (&["stop all", "wait leader"][..], "no server leads after 10s: 0 of 3 servers are up"),
        (
            &["wait 2s", "apply all stall", "& load notes.txt", "wait jobs"],
            "in the background, `load notes.txt`: ",
        ),
        (&["& append nobody x", "wait jobs"], "`append nobody \"x\"`: no file named `nobody`"),
    ] {
        assert_contains(&failure(directory.path(), text), part);
    }
    let mut many = vec!["load notes.txt", "apply all stall"];
    many.extend(["& append notes.txt x"; 65]);
    assert_contains(
        &failure(directory.path(), &many),
        "64 commands and clients run in the background",
    );
}

#[test]
fn background_commands_report_when_done() {
    let shown = shown(&[
        "load notes.txt",
        "& append notes.txt x",
        "& append notes.txt y",
        "stat notes.txt",
        "wait jobs",
    ]);
    assert_contains(&shown, "[1] appended 1 B to `notes.txt`");
    assert_contains(&shown, "[2] appended 1 B to `notes.txt`");
}

#[test]
fn expectations_hold() {
    shown(&[
        "load notes.txt",
        "expect leader within 1s",
        "expect role followers follower",
        "expect role leader leader",
        "expect files equal within 1s",
        "expect logs equal within 1s",
        "expect commit all >= 3 within 1s",
        "expect caught-up all within 1s",
        "expect content notes.txt @notes.txt",
        "expect no file other.txt",
        "expect refused load notes.txt",
        "expect refused because exists load notes.txt",
        "expect refused because host load nothing.txt",
        "expect linearizable",
        "let old = leader",
        "disk all stall",
        "expect unknown append notes.txt lost",
        "disk all fast",
        "crash $old",
        "expect no leader",
        "expect linearizable",
        "stop followers",
        "expect no leader within 1s",
        "expect no leader for 2s",
    ]);
}

/// An isolated server only holds pre-votes, and never stands for election.
#[test]
fn distinguishes_pre_candidate_from_candidate() {
    let alone = ["let last = follower", "crash all", "recover $last", "wait 1s"];
    let roles = ["expect role $last pre-candidate", "expect role $last candidate"];
    shown(&[&alone[..], &roles].concat());
    let directory = directory();
    let text = failure(directory.path(), &[&alone[..], &["expect role $last leader"]].concat());
    assert_contains(&text, " is pre-candidate in term 1");
    let text = failure(directory.path(), &["expect role leader pre-candidate"]);
    assert_contains(&text, " is leader in term 1");
}

#[test]
fn failed_expectations_report_actual_state() {
    let directory = directory();
    for (text, part) in [
        (&["stop 1", "expect leader 1 within 1s"][..], "S1 is down; "),
        (&["expect no leader"], " is leader in term 1"),
        (&["expect no leader for 1s"], "after 0.000 s: "),
        (&["expect role all follower within 1s"], " is leader in term 1"),
        (&["expect commit all >= 9 within 1s"], "S1 knows of 1; "),
        (&["crash 1", "expect commit all >= 1"], "S1 is down; "),
        (&["apply 1 stall", "load notes.txt", "expect caught-up all within 1s"], "S1 has applied "),
        (&["apply 1 stall", "load notes.txt", "expect files equal within 1s"], ", digest "),
        (&["pause 1", "expect role 9 leader"], "there is no S9"),
        (&["crash followers", "expect role followers follower"], "no follower is up"),
        (&["load notes.txt", "expect content notes.txt two"], "found: \"one\\n\""),
        (&["expect content notes.txt two"], "no file named `notes.txt`"),
        (&["load notes.txt", "expect no file notes.txt"], "`notes.txt`: 4 B, uuid "),
        (&["expect refused load notes.txt"], "the request succeeded: loaded `notes.txt`"),
        (&["expect refused because zebra delete x"], "refused for a different reason: no file"),
        (&["expect unknown load notes.txt"], "the request succeeded: loaded"),
        (&["expect unknown delete x"], "the request was refused: no file named `x`"),
        (
            &["load notes.txt", "disk all stall", "expect refused delete notes.txt"],
            "its outcome is unknown",
        ),
    ] {
        let text = failure(directory.path(), text);
        assert_contains(&text, part);
        assert_contains(&text, "does not hold\n    found: ");
        assert_contains(&text, "what happened before:\n");
    }
}

#[test]
fn divergent_logs_are_not_equal() {
    let directory = directory();
    let text = failure(
        directory.path(),
        &[
            "load notes.txt",
            "let old = leader",
            "partition $old",
            "expect unknown at $old append notes.txt x",
            "expect leader within 2s",
            "append notes.txt y",
            "expect logs equal within 1s",
        ],
    );
    assert_contains(&text, ": the log of S1 ends at ");
}

#[test]
fn scenarios_submit_one_another() {
    let directory = directory();
    let write = |path: &str, text: &str| fs::write(directory.path().join(path), text).unwrap();
    fs::create_dir(directory.path().join("inner")).unwrap();
    write("inner/notes.txt", "inner\n");
    write("inner/load.jangada", "servers 3\nseed 1\nload notes.txt as inner.txt\nquit\ncrash 9\n");
    write("outer.jangada", "submit inner/load.jangada\nload notes.txt\n");
    let ends = ["expect content inner.txt \"inner\\n\"", "expect content notes.txt \"one\\n\""];
    let (done, _) = lines(directory.path(), &[&["submit outer.jangada"][..], &ends].concat());
    done.unwrap();

    write("inner/bad.jangada", "list\n\ncrash 9\n");
    write("bad.jangada", "submit inner/bad.jangada\n");
    write("typo.jangada", "list\nlits\n");
    write("itself.jangada", "submit itself.jangada\n");
    write("five.jangada", "servers 5\n");
    write("fast.jangada", "failover fast\n");
    for (line, part) in [
        ("submit bad.jangada", "inner/bad.jangada:3: there is no S9: the servers are S1 to S3\n"),
        ("submit typo.jangada", "typo.jangada:2: unknown word `lits`; did you mean `list`?"),
        ("submit itself.jangada", "itself.jangada submits itself"),
        (
            "submit five.jangada",
            "needs `servers 5`, but this cluster has `servers 3`; `jangada run ",
        ),
        (
            "submit fast.jangada",
            "needs `failover fast`, but this cluster has no fast failover; `jangada run ",
        ),
    ] {
        assert_contains(&failure(directory.path(), &[line]), part);
    }
}

#[test]
fn scenario_waits_for_background_commands() {
    let directory = directory();
    let path = directory.path().join("jobs.jangada");
    let failure = |text: &str| {
        fs::write(&path, text).unwrap();
        let failure = run(ClockKind::Virtual, async {
            let (mut runner, _) = runner(3, 1, ClockKind::Virtual);
            runner.run_scenario(&read_scenario(&path).unwrap(), &path).await.unwrap_err()
        });
        failure.unwrap().to_string()
    };
    let path = path.display();
    let nobody = "in the background, `append nobody \"x\"`: no file named";
    // Each failure names the line that started the command, whichever line waits for it.
    let text = failure("wait leader\n& append nobody x\nlist\n");
    assert!(text.starts_with(&format!("{path}:2: {nobody}")), "{text}");
    let text = failure("wait leader\n& append nobody x\nwait 1s\n& append nobody x\nwait jobs\n");
    assert!(text.starts_with(&format!("{path}:5: {path}:2: {nobody}")), "{text}");
    assert_contains(&text, &format!("\n{path}:4: {nobody}"));
}

#[test]
fn interrupted_line_leaves_no_state() {
    let directory = directory();
    let path = directory.path().join("inner");
    fs::create_dir(&path).unwrap();
    fs::write(path.join("long.jangada"), "load long.jangada as x\nwait 1h\n").unwrap();
    let big = directory.path().join("big");
    let copy = directory.path().join("copy");
    fs::write(&big, vec![7; 2 << 20]).unwrap();
    run(ClockKind::Virtual, async {
        let (mut runner, screen) = runner(3, 1, ClockKind::Virtual);
        runner.working_dir = directory.path().to_owned();
        runner.run_line("wait leader").await.unwrap();
        runner.run_line("load big").await.unwrap();
        let second = Duration::from_secs(1);
        for line in ["submit inner/long.jangada", "apply all stall", "append big @big"] {
            let _ = tokio::time::timeout(second, runner.run_line(line)).await;
        }
        assert_eq!(screen.progress.borrow().last(), Some(&None));
        runner.run_line("apply all fast").await.unwrap();
        runner.run_line("append big @notes.txt").await.unwrap();
        runner.run_line("disk all stall").await.unwrap();
        for _ in 0..300 {
            let interrupted = Duration::from_millis(1);
            let _ = tokio::time::timeout(interrupted, runner.run_line("append big x")).await;
        }
        runner.run_line("disk all fast").await.unwrap();
        runner.run_line("append big y").await.unwrap();
        let _ = tokio::time::timeout(Duration::ZERO, runner.run_line("get big copy")).await;
    })
    .unwrap();
    assert!(!copy.exists());
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 3, "notes.txt, big and inner");
}

#[test]
fn quit_ends_the_run() {
    run(ClockKind::Virtual, async {
        let (mut runner, _) = runner(1, 1, ClockKind::Virtual);
        assert_eq!(runner.run_line("# nothing").await.unwrap(), Flow::Next);
        assert_eq!(runner.run_line("quit").await.unwrap(), Flow::Quit);
    })
    .unwrap();
}

/// A file store that reports every command as the same request.
struct SameRequestStore(FileStore);

impl StateMachine for SameRequestStore {
    fn apply(&mut self, index: Index, command: &Bytes) -> Bytes {
        StateMachine::apply(&mut self.0, index, command)
    }

    fn query(&self, query: &Bytes) -> Bytes {
        StateMachine::query(&self.0, query)
    }

    fn digest(&self) -> [u8; 32] {
        StateMachine::digest(&self.0)
    }

    fn last_executed(&self) -> Option<(u64, u64)> {
        Some((1, 1))
    }

    fn describe(&self, command: &Bytes) -> String {
        StateMachine::describe(&self.0, command)
    }
}

#[test]
fn violation_fails_only_the_detecting_statement() {
    let directory = directory();
    run(ClockKind::Virtual, async {
        let options = SandboxOptions { servers: 3, ..SandboxOptions::default() };
        let options = options.with_state_machine(|| SameRequestStore(FileStore::default()));
        let (mut runner, _) = runner_on(options, ClockKind::Virtual);
        runner.working_dir = directory.path().to_owned();
        runner.run_line("wait leader").await.unwrap();
        let failure = runner.run_line("load notes.txt").await.unwrap_err();
        let text = failure.to_string();
        assert_contains(&text, "sessions_apply_once is violated: S");
        assert_contains(&text, "what happened before:");
        assert!(!failure.is_parse_error());
        runner.run_line("list").await.unwrap();
    })
    .unwrap();
}

/// A file store that answers no query.
struct WriteOnlyStore(FileStore);

impl StateMachine for WriteOnlyStore {
    fn apply(&mut self, index: Index, command: &Bytes) -> Bytes {
        StateMachine::apply(&mut self.0, index, command)
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn digest(&self) -> [u8; 32] {
        StateMachine::digest(&self.0)
    }
}

#[test]
fn there_is_no_progress_without_reads() {
    run(ClockKind::Virtual, async {
        let options = SandboxOptions { servers: 3, ..SandboxOptions::default() };
        let options = options.with_state_machine(|| WriteOnlyStore(FileStore::default()));
        let (mut runner, _) = runner_on(options, ClockKind::Virtual);
        runner.run_line("wait leader").await.unwrap();
        let failure = runner.run_line("expect progress within 1s").await.unwrap_err();
        assert_contains(&failure.to_string(), "expect progress within 1s does not hold");
    })
    .unwrap();
}

#[test]
fn wait_jobs_waits_for_long_running_clients() {
    shown(&["clients 1 for 70s every 10s", "wait jobs"]);
}

#[test]
fn let_follower_binds_only_members() {
    let directory = directory();
    for gone in 1..=3 {
        let remove = format!("remove {gone}");
        let rest: Vec<_> = (1..=3).filter(|id| *id != gone).map(|id| id.to_string()).collect();
        let wait = format!("wait members {}", rest.join(","));
        let last = "expect progress within 1s";
        let lines = [&*remove, &*wait, "wait leader", "let f = follower", "crash $f", last];
        // Only one of the two remaining members is up, so there is no progress.
        failure(directory.path(), &lines);
    }
}
