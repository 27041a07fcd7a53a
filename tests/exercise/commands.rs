//! Follows the manual through the skeletons, the solutions, a class and five terminals.

use std::io::Write;
use std::process::Stdio;

use crate::process::{reserve_port, shell, skip, until};
use crate::support::manual::blocks_in;
use crate::terminal::Terminal;
use crate::{Desk, is_thorough};

const MANUAL: &str = include_str!("../../docs/exercise.md");
const PROTOCOL: &str = include_str!("../../docs/exercise-protocol.md");

/// Returns the rest of the block or line that has this beginning.
fn after<'a>(page: &'a str, beginning: &str, end: &str) -> &'a str {
    page.split_once(beginning).unwrap().1.split_once(end).unwrap().0
}

/// Checks that each stage fails as long as it has blanks, and that all pass without any.
fn work_through(language: &str, seeds: &str) -> Desk {
    let desk = Desk::new();
    let mut solved = String::new();
    let seeds = if is_thorough() { "--seeds 170" } else { seeds };
    // Copying keeps what has been built.
    let write = format!("rm -rf new; mkdir -p mine; jangada exercise new {language} new");
    // At level 1, the Rust program compiles as fast as at 0, and runs much faster.
    let check = "cp -R new/. mine; CARGO_PROFILE_DEV_OPT_LEVEL=1 jangada exercise check mine";
    for stage in ["election", "replication", "persistence", "figure-8", "snapshots", "kv"] {
        desk.expect(
            &format!("{write} {solved}; {check} --seeds 2 --stage election,{stage}"),
            1,
            &format!("{stage:12} FAILS"),
        );
        solved = format!("--solved {stage}");
    }
    desk.expect(&format!("{write} {solved}; {check} {seeds}"), 0, "kv           passes");
    desk.expect("ls mine/failure.jangada || echo gone", 0, "gone");
    desk
}

#[test]
fn the_stages_pass_one_by_one_in_python() {
    work_through("python", "");
}

#[test]
fn the_stages_pass_one_by_one_in_rust() {
    let desk = work_through("rust", "--seeds 10");
    desk.expect("cd mine; cargo clippy --quiet --target-dir target -- -D warnings", 0, "");
}

#[test]
fn the_stages_pass_one_by_one_in_go() {
    if skip::without("go") {
        return;
    }
    let desk = work_through("go", "--seeds 10");
    desk.expect("cd mine; go vet && test -z \"$(gofmt -l .)\"", 0, "");
}

#[test]
fn a_folder_declares_its_stages_and_a_teacher_can_choose_others() {
    let desk = Desk::up_to("figure-8");
    let check = "jangada exercise check raft --csv --seeds 0";
    desk.expect(check, 0, "raft,pass,4,");
    desk.expect(&format!("{check} --stage snapshots,election"), 1, "raft,fail,1,snapshots,");
    for (stages, code, words) in [
        ("['kv', 'Election']", 1, "raft,fail,1,kv,"),
        ("['snapshot']", 1, "must list some of"),
        ("[]", 1, "must list some of"),
    ] {
        desk.write("raft/exercise.toml", &format!("run = 'python3 raft.py'\nstages = {stages}"));
        desk.expect(check, code, words);
    }
}

#[test]
fn the_command_of_the_teachers_page_grades_a_class_despite_broken_programs() {
    let desk = Desk::new();
    desk.expect("mkdir class; for name in ana ben cem dan; do cp -R raft class/$name; done", 0, "");
    let started =
        r#"read -r _; echo '{"state":{"role":"follower","current_term":0,"commit_index":0}}'"#;
    for (name, then) in
        [("ana", "sleep 600"), ("ben", "yes | tr -d '\\n'"), ("cem", r#"echo '{"state":'"#)]
    {
        desk.write(&format!("class/{name}/run.sh"), &format!("{started}; read -r _; {then}"));
        desk.write(&format!("class/{name}/exercise.toml"), "run = 'sh run.sh'");
    }
    let grade = after(include_str!("../../docs/teaching.md"), "\njangada exercise check ", "\n");
    desk.expect(&format!("jangada exercise check --seeds 0 {grade}"), 1, "");
    let rows =
        "class/ana,fail,hang\nclass/ben,fail,flood\nclass/cem,fail,protocol\nclass/dan,pass,\n";
    desk.expect("cut -d, -f1,2,5 grades.csv", 0, rows);
}

/// Release 87e592b3 wrote these folders: both solutions, and a skeleton with its failed run.
#[test]
fn released_folders_get_the_same_verdicts() {
    let desk = Desk::new();
    let folders = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/87e592b3/exercises.tar.gz");
    desk.expect(&format!("tar --no-same-owner -xzf '{folders}'"), 0, "");
    desk.expect("jangada exercise show blank --trace", 1, "S1 < {");
    desk.expect("jangada exercise show python blank/failure.jangada --trace", 0, "S1 < {");
    let check = "jangada exercise check --seeds 2 blank python rust | cut -d, -f1-4";
    desk.expect(check, 1, "blank,fail,0,election\npython,pass,4,\nrust,pass,4,\n");
}

/// Release 52a9c40a wrote these folders: three solutions of all six stages, one of the first four,
/// and a skeleton with its failed run.
#[test]
fn released_folders_of_six_stages_get_the_same_verdicts() {
    let desk = Desk::new();
    let folders = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/52a9c40a/exercises.tar.gz");
    desk.expect(&format!("tar --no-same-owner -xzf '{folders}'"), 0, "");
    desk.expect("jangada exercise show blank --trace", 1, "S1 < {");

    let check = "jangada exercise check --seeds 2 blank four python rust | cut -d, -f1-4";
    desk.expect(check, 1, "blank,fail,0,election\nfour,pass,4,\npython,pass,6,\nrust,pass,6,\n");
}

#[test]
fn the_released_solution_in_go_passes_all_six_stages() {
    if skip::without("go") {
        return;
    }
    let desk = Desk::new();
    let folders = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/52a9c40a/exercises.tar.gz");
    desk.expect(&format!("tar --no-same-owner -xzf '{folders}'"), 0, "");
    desk.expect("jangada exercise check --seeds 2 --csv go | cut -d, -f1-4", 0, "go,pass,6,\n");
}

#[test]
fn the_manual_shows_what_the_commands_print() {
    let desk =
        Desk::new().edit("candidate_request_vote_reply", "> self.cluster", ">= self.cluster");
    let first = blocks_in("sh", MANUAL)[0].replace("check my-raft", "check my-raft || true");
    desk.expect(&first.replace("show my-raft", "show my-raft --trace"), 1, "S1 < {");
    assert_eq!(desk.read("my-raft/PROTOCOL.md"), PROTOCOL);
    let said = desk.expect("cp raft/raft.py my-raft; jangada exercise check my-raft", 1, "");
    assert_eq!(said, blocks_in("text", MANUAL)[0]);
    desk.expect("jangada run my-raft/failure.jangada", 2, "`jangada exercise show DIR FILE`");
    desk.expect("jangada exercise check --scenario my-raft/failure.jangada raft", 1, "only 2 of 4");
    desk.expect(
        "jangada exercise check --stage figure-8 --seeds 0 my-raft; ls my-raft",
        0,
        "failure",
    );
}

#[test]
fn the_example_of_the_protocol_is_accepted() {
    let desk = Desk::new();
    let lines: Vec<_> = blocks_in("text", PROTOCOL)[0].lines().map(|it| &it[2..]).collect();
    // S2 is a shell script that knows only these lines.
    let [start, started, request, reply] = lines[..] else { panic!("{lines:?}") };
    let script = format!(
        r#"read -r line; [ "$line" = '{start}' ] || {{ (echo "$line"; cat) | python3 raft.py; }}
        echo '{started}'; read -r line; echo '{reply}'"#
    );
    desk.write("raft/run.sh", &script);
    desk.write("raft/exercise.toml", "run = 'sh run.sh'");
    let vote = "# `election`\nservers 3\ncut 3 -> 1\ntimeout 1\nwait 25ms\nexpect role 1 leader";
    desk.write("vote", vote);
    let said = desk.expect("jangada exercise show raft vote --trace", 0, reply);
    let json = |text| serde_json::from_str::<serde_json::Value>(text).unwrap();
    assert_eq!(json(after(&said, "0.010 S2 < ", "\n")), json(request));
}

#[test]
fn a_class_gets_a_row_for_each_folder() {
    let script = "jangada exercise new python =ben >/dev/null
        jangada exercise check --seeds 0 --stage election =ben absent raft | cut -d, -f1-5";
    let rows = "'=ben,fail,0,election,reply\nabsent,error,0,,\nraft,pass,1,,\n";
    let desk = Desk::new();
    desk.expect(script, 1, rows);
    desk.write("wrong", "servers 3\ncrash 7");
    desk.expect("jangada exercise check --csv --scenario wrong raft", 1, "raft,error,");
    desk.expect("echo '(' >>raft/raft.py; jangada exercise check --csv raft", 1, "raft,error,");
}

#[test]
fn wrong_arguments_are_refused_and_change_nothing() {
    let desk = Desk::new();
    desk.write("one", "servers 1");
    desk.write("members", "add 6");
    desk.write("call", "request 1 client 1 get 'a b'");
    desk.write("files", "write a b");
    for (arguments, code, words) in [
        ("new rust raft", 2, "is never overwritten"),
        ("check .", 2, "has no exercise.toml"),
        ("check raft --stage 1", 2, "election, replication"),
        ("show raft figure8", 2, "the situations are"),
        ("show raft members --trace", 2, "only the basic Raft of the paper"),
        ("show raft files --trace", 2, "only the basic Raft of the paper"),
        ("show raft call --trace", 2, "use 1 to 32 letters"),
        ("show raft one", 2, "3 to 9 servers"),
        ("check one", 2, "one is not a directory"),
        ("node raft 6", 2, "from 1 to 5"),
    ] {
        desk.expect(&format!("jangada exercise {arguments}"), code, words);
    }
    desk.expect("test ! -e raft/src; echo request 1 | jangada", 1, "these take `write");
}

#[test]
fn nodes_elect_a_leader_and_keep_a_command_through_crashes() {
    let desk = Desk::new();
    let reserve = |base: u16| {
        Some((base, Option::<Vec<_>>::from_iter((base + 1..=base + 5).map(reserve_port))?))
    };
    let (base, _held) = (30_000..32_000).step_by(10).find_map(reserve).unwrap();
    let line = |id| format!("exec jangada exercise node raft {id} --port {base}");
    let start = |id| {
        let mut command = shell(&line(id), desk.0.path());
        command.stdin(Stdio::piped());
        Terminal::open(command, desk.0.path())
    };
    for (ids, command) in [([1, 2, 3], "first"), ([3, 4, 5], "second")] {
        let nodes = ids.map(start);
        let leader = until("one leads", || nodes.iter().find(|it| it.text().contains("is leader")));
        writeln!(leader.process.stdin.as_ref().unwrap(), "{command}").unwrap();
        for node in &nodes {
            assert!(node.wait_for(&format!("applies {command:?}")).contains(r#"applies "first""#));
        }
        desk.expect(&line(3), 1, "is S3 running already?");
    }
}
