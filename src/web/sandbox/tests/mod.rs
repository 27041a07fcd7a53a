//! These tests send the sandbox engine the requests that the page sends, and check its answers.

mod talks;

use serde_json::{Value, json};

use super::*;

/// S1 leads three servers from 30 ms on, and no other timer runs out unless it is told to.
const CALM: &str = "servers 3\nraft paper\nlatency 15ms\ntimer all hold\ntimer 1 expire\n";

struct Page(SandboxEngine);

impl Page {
    fn new() -> Self {
        Self::with(Limits::DEFAULT)
    }

    /// However slow the machine is, no request is given up for its time.
    fn with(limits: Limits) -> Self {
        Self(SandboxEngine::new(
            None,
            Limits { timeout: std::time::Duration::from_secs(3600), ..limits },
        ))
    }

    fn on(text: &str, at: u64) -> Self {
        let mut page = Self::new();
        page.ok(&json!({ "op": "open", "text": text, "at": at }));
        page
    }

    fn ask(&mut self, request: &Value) -> Value {
        serde_json::from_str(&self.0.answer_json(request.to_string().as_bytes())).unwrap()
    }

    fn ok(&mut self, request: &Value) -> Value {
        let answer = self.ask(request);
        assert_eq!(answer["error"], Value::Null, "{request}");
        answer
    }

    fn error(&mut self, request: &Value) -> String {
        self.ask(request)["error"].as_str().unwrap_or_else(|| panic!("{request} is done")).into()
    }

    fn run(&mut self, line: &str) -> Value {
        self.ok(&json!({ "op": "run", "line": line }))
    }

    fn play(&mut self, to: u64) -> Value {
        self.ok(&json!({ "op": "play", "to": to }))
    }

    fn frame(&mut self) -> Value {
        self.ok(&json!({ "op": "frame" }))["frame"].take()
    }

    fn script(&mut self) -> Value {
        self.ok(&json!({ "op": "script" }))["script"].take()
    }

    fn open(&mut self, script: &Value) -> Value {
        self.ok(&json!({ "op": "open", "text": script["text"], "at": script["at"] }))
    }
}

fn each(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

fn has(list: &Value, field: &str, value: &str) -> bool {
    list.as_array().unwrap().iter().any(|item| item[field] == value)
}

#[test]
fn an_election_is_told_with_its_messages_votes_and_rules() {
    let mut page = Page::on(CALM, 5);
    let frame = page.frame();
    assert_eq!(each(&frame["servers"], "role"), json!(["candidate", "follower", "follower"]));
    assert_eq!(frame["servers"][0]["votes"]["granted"], json!([1]));
    assert_eq!(each(&frame["messages"], "kind"), json!(["RequestVote", "RequestVote"]));
    assert_eq!(each(&frame["messages"], "due"), json!([15.0, 15.0]));
    assert_eq!(each(&frame["links"], "latency"), json!(vec![15.0; 6]));

    let votes = page.ok(&json!({ "op": "step", "by": "message" }));
    assert_eq!(votes["frame"]["now"], 15.0);
    assert_eq!(votes["frame"]["headline"]["text"], "S3 votes for S1 in term 1.");
    let won = page.ok(&json!({ "op": "step", "by": "event" }));
    let headline = &won["frame"]["headline"];
    assert_eq!(headline["rule"], "candidate-win");
    assert_eq!(headline["transition"], json!({ "from": "candidate", "to": "leader" }));
    assert_eq!(
        won["tape"]["terms"],
        json!([{ "term": 1, "from": 0.0, "leader": 1, "elected": 30.0 }])
    );
    let back = page.ok(&json!({ "op": "step", "by": "event", "back": true }));
    assert_eq!(back["frame"]["fingerprint"], votes["frame"]["fingerprint"]);
}

#[test]
fn a_write_is_followed_from_the_call_to_the_files() {
    let mut page = Page::on(CALM, 100);
    let calls = page.run("& write a.txt \"hello\"")["frame"]["calls"].take();
    assert_eq!(each(&calls, "outcome"), json!(["pending"]));
    let played = page.play(400);
    for rule in ["leader-append", "leader-send", "append-new", "leader-commit", "apply"] {
        assert!(has(&played["happenings"], "rule", rule), "{rule}");
    }
    assert_eq!(each(&played["frame"]["calls"], "outcome"), json!(["done"]));
    let log = &played["frame"]["servers"][2]["log"];
    assert_eq!(each(&log["entries"], "kind"), json!(["no-op", "session", "command"]));
    assert_eq!(each(&played["frame"]["servers"][0]["peers"], "matchIndex"), json!([3, 3]));
    let files = page.ok(&json!({ "op": "files", "server": 3 }))["files"]["files"].take();
    assert_eq!((each(&files, "name"), each(&files, "text")), (json!(["a.txt"]), json!(["hello"])));
    assert_eq!(page.run("cat a.txt")["output"][0], json!({ "kind": "result", "text": "hello" }));
}

#[test]
fn lost_messages_and_overwritten_entries_are_shown() {
    let mut page = Page::on(CALM, 100);
    page.run("write a.txt \"x\"");
    page.run("partition 1");
    let frame = page.run("& at 1 append a.txt \"lost\"")["frame"].take();
    assert!(has(&frame["messages"], "why", "the link is cut"), "{}", frame["messages"]);
    assert!(has(&frame["questions"], "line", "why 4 is not committed"));
    for line in ["timer 2 expire", "wait 200ms", "heal", "wait 200ms"] {
        page.run(line);
    }
    let lost = page.frame()["servers"][0]["log"]["overwritten"].take();
    assert_eq!((each(&lost, "index"), each(&lost, "term")), (json!([4]), json!([1])));
    assert!(has(&page.frame()["questions"], "line", "why 4@1 was overwritten"));
    assert!(has(&page.run("why 4@1 was overwritten")["why"]["causes"], "line", "partition 1"));
}

/// Each is played in uneven slices, and looked at after each.
#[test]
fn looking_does_not_change_a_run() {
    let mut page = Page::new();
    for name in ["two_leaders", "snapshot_transfer", "failing_disks"] {
        let opened = page.ok(&json!({ "op": "open", "example": name }));
        let end = opened["frame"]["end"].as_f64().unwrap() as u64;
        for to in (0..end).step_by(end as usize / 23 + 1) {
            assert!(!has(&page.play(to)["output"], "kind", "error"), "{name} at {to}");
            page.ok(&json!({ "op": "files", "server": 1 }));
        }
        let played = page.play(end)["frame"].take();
        page.ok(&json!({ "op": "goto", "at": 0 }));
        assert_eq!(page.ok(&json!({ "op": "goto", "at": end }))["frame"], played, "{name}");
    }
}

#[test]
fn a_script_opens_the_same_moment_with_its_future() {
    let mut page = Page::new();
    page.ok(&json!({ "op": "open", "seed": 7 }));
    page.play(517);
    page.ok(&json!({ "op": "run", "line": "write a.txt \"interrupted\"", "wait": false }));
    page.play(530);
    page.run("crash leader");
    page.error(&json!({ "op": "run", "line": "crash 9" }));
    page.play(1203);
    page.run("recover all");
    let end = page.play(1500)["frame"].take();
    let past = page.ok(&json!({ "op": "goto", "at": 800 }))["frame"].take();
    let script = page.script();

    let reopened = page.open(&script)["frame"].take();
    for field in ["now", "end", "fingerprint", "servers", "messages", "headline"] {
        assert_eq!(reopened[field], past[field], "{field} of {script}");
    }
    assert_eq!(page.play(1500)["frame"]["fingerprint"], end["fingerprint"]);
}

#[test]
fn the_tape_keeps_the_future_until_an_order_forks() {
    let text =
        format!("{CALM}wait 100ms\n# The leader\n# crashes.\ncrash 1\ntimer 2 expire\nwait 1s");
    let mut page = Page::on(&text, 50);
    let tape = page.ok(&json!({ "op": "frame" }))["tape"].take();
    assert_eq!(each(&tape["terms"], "leader"), json!([1, 2]));
    assert_eq!(
        tape["captions"],
        json!([{ "text": "The leader crashes.", "from": 100.0, "to": 1100.0, "expects": [] }])
    );
    assert_eq!(page.run("status")["frame"]["end"], 1100.0);
    let forked = page.run("crash 3");
    assert_eq!(each(&forked["tape"]["terms"], "leader"), json!([1]));
    assert_eq!(each(&forked["tape"]["marks"], "server"), json!([3]));
    assert_eq!(forked["frame"]["end"], 50.0);
}

#[test]
fn why_names_the_cause_and_gives_the_run_without_it() {
    let mut page = Page::on(CALM, 100);
    page.run("crash 1");
    let questions = page.play(300)["frame"]["questions"].take();
    assert!(has(&questions, "line", "why 1 lost leadership"), "{questions}");
    let why = page.ok(&json!({ "op": "why", "question": "why 1 lost leadership" }))["why"].take();
    assert_eq!(why["causes"], json!([{ "order": 4, "at": 100.0, "line": "crash 1" }]));
    page.open(&why["without"]);
    assert_eq!(page.play(300)["frame"]["leader"], 1);
}

#[test]
fn without_one_crash_the_other_server_still_recovers() {
    let mut page = Page::on(CALM, 100);
    page.run("crash 1");
    page.play(300);
    page.run("crash 3");
    page.run("recover 1,3");
    let why = page.ok(&json!({ "op": "why", "question": "why 1 lost leadership" }))["why"].take();
    let text = why["without"]["text"].as_str().unwrap();
    assert!(text.contains("crash 3\ntry recover 3\n"), "{text}");
}

#[test]
fn a_stranger_reaches_no_file_of_the_host() {
    let folder = tempfile::tempdir().unwrap();
    let secret = folder.path().join("secret.jangada");
    let new = folder.path().join("new");
    std::fs::write(&secret, "status\n").unwrap();
    let secret = secret.display();
    let new = new.display();
    let reads = [
        format!("load {secret}"),
        format!("append logbook.txt @{secret}"),
        format!("batch load {secret}; delete logbook.txt"),
        format!("expect content logbook.txt @{secret}"),
        format!("submit {secret}"),
        "load Cargo.toml".to_owned(),
        "load ../../examples/logbook.txt".to_owned(),
    ];
    let writes =
        [format!("get logbook.txt {new}"), format!("save {new}"), format!("history {new}")];
    for (lines, why) in [
        (&reads[..], "no access to local files. Create"),
        (&writes[..], "no access to local files. Show"),
    ] {
        for line in lines {
            let mut page = Page::on(&format!("{CALM}load logbook.txt\n"), 500);
            let error = page.error(&json!({ "op": "run", "line": line }));
            assert!(error.contains(why), "{line}: {error}");
            let text = format!("{CALM}load logbook.txt\n{line}\n");
            let output = page.ok(&json!({ "op": "open", "text": text }))["output"].to_string();
            assert!(output.contains(why), "{line}: {output}");
        }
    }
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[test]
fn what_exceeds_a_limit_is_refused_and_the_run_goes_on() {
    let mut page = Page::with(Limits { time: 5000, lines: 2000, ..Limits::DEFAULT });
    let before = page.ok(&json!({ "op": "open", "text": CALM, "at": 100 }))["frame"].take();
    for (text, why) in [
        ("#".repeat(Limits::DEFAULT.script_bytes + 1), "the page accepts at most 262144"),
        ("servers 1\nwait 24h".to_owned(), "lasts at most 5 s"),
        ("servers 9\nheartbeat 1ms\nwait 4s".to_owned(), "at most 2000 messages"),
        // These have their lines before the limits are next looked at, so the request is given up.
        ("wait leader\nclients 8 for 1s every 0ms".to_owned(), "at most 2000 messages"),
        ("crash 1\ncarsh 2".to_owned(), "scenario:2: "),
    ] {
        let error = page.error(&json!({ "op": "open", "text": text }));
        assert!(error.contains(why), "{error}");
        assert_eq!(page.frame()["fingerprint"], before["fingerprint"], "after {error}");
    }
    let far = page.ask(&json!({ "op": "goto", "at": 1e300 }));
    assert_eq!(far["frame"]["now"], 5000.0);
    assert!(page.error(&json!({ "op": "play", "to": 6000 })).contains("lasts at most 5 s"));
    assert!(page.error(&json!({ "op": "fly" })).contains("invalid request"));
}

#[test]
fn a_request_that_takes_too_long_is_given_up() {
    let limits = Limits { timeout: std::time::Duration::ZERO, ..Limits::DEFAULT };
    let error =
        Page(SandboxEngine::new(None, limits)).error(&json!({ "op": "open", "example": "growth" }));
    assert!(error.contains("gives up what takes more than 0 s"), "{error}");
}

#[test]
fn a_bug_turns_a_lamp_red() {
    let text =
        "servers 3\nraft paper\nbug votes-twice\nlatency 15ms\ntimer all hold\ntimer 1,2 expire\n";
    let mut page = Page::new();
    let open = json!({ "op": "open", "text": text, "at": 1 });
    page.ok(&open);
    let frame = page.play(1000)["frame"].take();
    let red = frame["lamps"].as_array().unwrap().iter().find(|it| !it["violation"].is_null());
    assert_eq!(red.unwrap()["violation"]["at"], frame["now"], "it stops there");
    assert_eq!(page.play(1000)["frame"]["now"], 1000.0);
}

#[test]
fn a_lesson_is_solved_and_its_link_opens_it_again() {
    let mut page = Page::new();
    let lesson = page.ok(&json!({ "op": "hello" }))["hello"]["lessons"][0].take();
    page.ok(&json!({ "op": "open", "lesson": lesson["name"] }));
    assert_eq!(page.run("hint")["frame"]["lesson"]["hintsShown"], 1);
    assert_eq!(page.run("check")["frame"]["lesson"]["verdict"]["passed"], false);
    for line in lesson["solution"].as_array().unwrap() {
        page.run(line.as_str().unwrap());
    }
    let solved = page.frame();
    let script = page.script();
    assert_eq!(page.open(&script)["frame"]["fingerprint"], solved["fingerprint"]);
    assert_eq!(page.run("check")["frame"]["lesson"]["verdict"]["passed"], true);
}

#[test]
fn a_run_with_holders_is_the_same_after_going_back_and_from_its_script() {
    let mut page = Page::on(CALM, 100);
    for line in ["lock p as ada ttl 1s", "elect p as bob", "stall ada", "play 2s"] {
        page.run(line);
    }
    let frame = page.frame();
    let lock = &frame["locks"][0];
    let claims = &frame["locks"][0]["claims"];
    assert_eq!(each(claims, "belief"), json!(["holds", "holds"]));
    assert!(lock["token"] == claims[1]["token"] && lock["token"] != claims[0]["token"]);
    assert!(has(&page.ok(&json!({ "op": "frame" }))["tape"]["marks"], "kind", "expiry"));
    let script = page.script();
    page.ok(&json!({ "op": "goto", "at": 700 }));
    assert_eq!(each(&page.frame()["locks"][0]["claims"], "belief"), json!(["holds", "waits"]));
    page.run("locks");
    page.ok(&json!({ "op": "goto", "at": script["at"] }));
    for again in [page.frame(), page.open(&script)["frame"].take()] {
        assert_eq!(again["fingerprint"], frame["fingerprint"]);
        assert_eq!(again["locks"], frame["locks"]);
    }
}

#[test]
fn a_lesson_of_a_teacher_is_solved_and_outlasts_its_engine() {
    let text = "== title Down\n== setup\nservers 3\n== allowed crash\n== goal\nexpect role 1 dead";
    let mut page = Page::new();
    let broken = page.error(&json!({ "op": "add_lesson", "name": "a", "text": "== titel X" }));
    assert!(broken.starts_with("a.lesson: line 1: "), "{broken}");
    page.ok(&json!({ "op": "add_lesson", "name": "week 3", "text": text }));
    page.ok(&json!({ "op": "open", "lesson": "week 3" }));
    page.run("crash 1");
    page.run("check");
    let rescue = Rescue::before("a panic");
    let mut next = Page::new();
    next.0.rescue(rescue);
    assert_eq!(next.frame()["lesson"]["verdict"]["passed"], true);
}
