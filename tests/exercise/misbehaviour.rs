//! A program that does not even follow the protocol gets a message that says what it does.

use crate::Desk;
use crate::process::{shell, until};
use crate::terminal::Terminal;

const CHECK: &str = "jangada exercise check raft --stage election --seeds 0";

/// Returns a solution that runs this line at each election timeout.
fn with(line: &str) -> Desk {
    let line = format!("import os, time; {line}\n        self.role =");
    Desk::new().edit("on_timeout", "self.role =", &line)
}

#[test]
fn a_crash_comes_with_its_traceback() {
    let said = with("self.log[3]").expect(CHECK, 1, "crashes with exit code 1 (IndexError");
    assert!(said.contains("in on_timeout") && said.contains("IndexError"), "{said}");
    with("os.kill(os.getpid(), 11)").expect(CHECK, 1, "crashes with signal 11");
    with("(").expect(CHECK, 1, "SyntaxError");
    with("self.lab.save({'votes': self.votes})").expect(CHECK, 1, "`votes` is a set");
    with("self.lab.apply(Entry(1, 'x'))").expect(CHECK, 1, "apply takes the command");
}

#[test]
fn a_hang_ends() {
    let said = with("print('so far'); time.sleep(600)").expect(CHECK, 1, "printed  so far");
    assert!(said.contains("in on_timeout") && !said.contains("heal"), "{said}");
}

#[test]
fn a_program_hangs_at_start_only_if_it_has_read_the_event() {
    let desk = Desk::new();
    desk.expect("mkdir reads waits", 0, "");
    for (folder, run) in [("reads", "read -r _; sleep 600"), ("waits", "sleep 600")] {
        desk.write(&format!("{folder}/exercise.toml"), &format!("run = '{run}'"));
    }
    let check = "jangada exercise check reads waits --stage election --seeds 0 --csv";
    desk.expect(&format!("{check} | cut -d, -f1,2,5"), 1, "reads,fail,hang\nwaits,error,\n");
}

#[test]
fn a_host_without_free_threads_gives_no_verdict() {
    with(r#"raise RuntimeError("can't start new thread")"#).expect(CHECK, 1, "cannot be judged");
}

#[test]
fn one_late_answer_is_no_hang() {
    with("os.path.exists('once') or open('once', 'w').close() or time.sleep(600)")
        .expect(CHECK, 0, "passes");
}

/// A busy host delays any event, while a program hangs at the same one in every run.
#[test]
fn a_program_that_is_stopped_at_changing_events_gets_no_verdict() {
    let stops = "open('count', 'a').write('x'); os.path.getsize('count') in (1, 3, 6) and os.kill(os.getpid(), 9)";
    let desk = with(stops);
    desk.write("elections", "servers 3\ntimer all hold\ntimeout 1\nwait 50ms\ntimeout 2\nwait 50ms\ntimeout 3\nwait 50ms");
    let check = "jangada exercise check raft --scenario elections";
    desk.expect(&format!("{check} --csv"), 1, "raft,error,0,,,");
    desk.expect(&format!("rm raft/count; {check}"), 1, "cannot be judged");
    desk.expect(&format!("rm raft/count; {check} --csv"), 1, "run the check again");
    desk.expect("test ! -e raft/failure.jangada", 0, "");
    with("os.kill(os.getpid(), 9)").expect(
        CHECK,
        1,
        "FAILS in the situation first-election: killed",
    );
}

#[test]
fn nothing_outlives_a_check_that_is_killed() {
    let desk = with("os.system('echo $$ >>pids; exec sleep 600')");
    let mut check = Terminal::open(
        shell(&format!("touch raft/pids; exec {CHECK}"), desk.0.path()),
        desk.0.path(),
    );
    let succeeds = |script| shell(script, desk.0.path()).status().unwrap().success().then_some(());
    until("it hangs", || succeeds("test -s raft/pids"));
    check.end("KILL");
    until("all have ended", || succeeds("! ps -o stat= -p $(paste -sd, raft/pids) | grep -v Z"));
}

#[test]
fn floods_end() {
    for stream in [1, 2] {
        let flood = format!("any(not os.write({stream}, b'x' * 999) for _ in iter(int, 1))");
        with(&flood).expect(CHECK, 1, "prints too much");
    }
    with("self.peers *= 99").expect(CHECK, 1, "more than 100 messages");
    let storm = Desk::new().edit("track_follower", "self.advance_commit()", "self.on_heartbeat()");
    let said = storm.expect(CHECK, 1, "floods the network");
    assert!(!said.contains("heal"), "{said}");
}

#[test]
#[cfg(target_os = "linux")]
fn memory_is_limited() {
    with("bytes(2 << 30)").expect(CHECK, 1, "needs more than 1024 MiB of memory");
}

#[test]
fn other_output_is_quoted_as_text() {
    with(r"os.write(1, b'\x1b[2Jhello\n')").expect(
        CHECK,
        1,
        r"prints `\u{1b}[2Jhello` on standard",
    );
    with("self.commit_index = -1").expect(CHECK, 1, r#""commit_index": -1`"#);
    with("self.peers = [self.id]").expect(CHECK, 1, "not one of its peers");
}

#[test]
fn randomness_and_global_state_are_noticed() {
    with("self.next_index = {1: os.getpid() + time.time_ns()}").expect(
        CHECK,
        1,
        "is not deterministic",
    );
    // The check keeps only the beginning of a long answer, and these differ at their ends.
    let long = "self.next_index = dict.fromkeys(range(9, 999), 1) | {1: time.time_ns()}";
    with(long).expect(CHECK, 1, "is not deterministic");
    let shared = "self.log = globals().setdefault('LOG', [])";
    let desk = Desk::new().edit("__init__", "self.log: list[Entry] = []", shared);
    desk.expect("jangada exercise check raft --stage replication", 1, "global or class variables");
}

#[test]
fn wrong_settings_are_explained() {
    let desk = Desk::new();
    for (settings, code, words) in [
        ("run = './absent'", 1, "cannot be started ("),
        ("run = 'true'\nbuild = 'echo oops; false'", 1, "fails\noops"),
        ("command = 'true'", 2, "unknown field `command`"),
        ("\u{feff}run = 'python3 raft.py'\r\n", 0, "passes"),
    ] {
        desk.write("raft/exercise.toml", settings);
        desk.expect(CHECK, code, words);
    }
}
