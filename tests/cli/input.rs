//! These tests give the program scenarios, pipes and traces as people write and save them, and
//! check that it misreads none.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use crate::{console, jangada_in, text};

const VIRTUAL: [&str; 3] = ["--virtual", "--seed", "11"];

/// A folder with the empty file `notes`.
fn folder() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("notes"), "").unwrap();
    folder
}

/// Checks the exit code of the program on this input. Returns standard output and standard error.
fn piped(folder: &Path, arguments: &[&str], input: impl AsRef<[u8]>, code: i32) -> [String; 2] {
    let output = console(folder, arguments, &input);
    let shown = [text(&output.stdout), text(&output.stderr)];
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {shown:?}");
    shown
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn saved_forms_run_as_the_clean_one() {
    let folder = folder();
    let clean = "# é\nload notes\nappend notes \"a b\"\nwait 500ms\ncat notes\nstatus\n";
    let forms = [
        utf16(&format!("\u{feff}{}", clean.replace('\n', "\r\n"))),
        utf16(clean),
        clean.replace('\n', "\r").chars().map(|c| c as u8).collect(),
        clean.replace(" notes", "\u{a0}notes").replace("ms", " MS").into_bytes(),
    ];
    for arguments in [&VIRTUAL[..], &["run", "-"], &["run", "/dev/stdin"]] {
        let shown = |input: &[u8]| {
            let [shown, _] = piped(folder.path(), arguments, input, 0);
            shown.split(" virtual, ").next().unwrap().to_owned()
        };
        let expected = shown(clean.as_bytes());
        assert!(expected.contains("a b\n5 of 5 up"), "{expected}");
        for form in &forms {
            assert_eq!(shown(form), expected);
        }
    }
}

#[test]
fn endless_inputs_are_refused() {
    let folder = folder();
    fs::write(folder.path().join("a"), "submit b\n").unwrap();
    fs::write(folder.path().join("b"), "submit ./a\n").unwrap();
    for (arguments, cause) in [
        (&["run", "/dev/zero"][..], "more than 4194304 bytes"),
        (&["diagram", "/dev/zero"], "line 1 has a zero byte"),
        (&["why", "no-leader", "--trace", "/dev/zero"], "line 1 has a zero byte"),
        (&["run", "a"], "b submits itself"),
    ] {
        let output = jangada_in(folder.path(), arguments);
        assert!(!output.status.success() && text(&output.stderr).contains(cause), "{output:?}");
    }
}

#[test]
fn a_dash_is_standard_input_or_output() {
    let folder = folder();
    let run = |arguments: &[&str], input: &str| piped(folder.path(), arguments, input, 0);
    let scenario = "servers 3\nload notes\nlist\n";
    let [trace, results] = run(&["run", "--trace", "-", "-"], scenario);
    assert!(results.contains("1 file, 0 B\nok "), "{results}");
    let [svg, _] = run(&["diagram", "-", "-o", "-"], &trace);
    assert!(svg.starts_with("<svg") && svg.contains("create notes"), "{svg}");
    let [history, _] = run(&["run", "--history", "-", "-"], scenario);
    assert!(history.contains("notes") && history.lines().all(|line| line.starts_with('{')));
    piped(folder.path(), &["run", "--history", "-", "--trace", "-", "-"], scenario, 2);
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "no file is written");
}

#[test]
fn a_tilde_is_the_home_but_no_way_out_of_a_scenario() {
    let folder = folder();
    let [home, own] = ["home", "own"].map(|name| folder.path().join(name));
    fs::create_dir(&home).and_then(|()| fs::create_dir(&own)).unwrap();
    fs::write(home.join("a"), "ahoy").unwrap();
    let lines = "load ~/a\nexpect content a @~/a\nget a ~/b\n";
    fs::write(own.join("it"), lines).unwrap();
    let [_, error] = piped(folder.path(), &["run", "own/it"], "", 1);
    assert!(error.contains("own/it:3: ") && error.contains("outside of the folder"), "{error}");
    piped(folder.path(), &VIRTUAL, lines, 0);
    assert_eq!(fs::read(home.join("b")).unwrap(), b"ahoy");
}

#[test]
fn get_keeps_a_link_and_a_mode_and_replaces_no_special_file() {
    use std::os::unix::fs::{PermissionsExt, symlink};
    let folder = folder();
    let [private, link, dangling, socket] =
        ["private", "link", "dangling", "socket"].map(|name| folder.path().join(name));
    fs::write(folder.path().join("a"), "new").and_then(|()| fs::write(&private, "old")).unwrap();
    fs::set_permissions(&private, fs::Permissions::from_mode(0o600)).unwrap();
    symlink("private", &link).and_then(|()| symlink("nowhere", &dangling)).unwrap();
    let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    piped(folder.path(), &["run", "-"], "load a\nget a link\n", 0);
    assert_eq!(fs::read(&private).unwrap(), b"new");
    assert_eq!(private.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    for line in ["get a dangling", "get a socket", "save dangling"] {
        let [_, error] = piped(folder.path(), &["run", "-"], format!("load a\n{line}\n"), 1);
        assert!(error.contains("is not a regular file"), "{error}");
    }
    assert!(link.is_symlink() && dangling.is_symlink() && !socket.is_file());
}

#[test]
fn answers_say_how_a_line_was_read() {
    let folder = folder();
    let lines = "load notes\nappend notes 'a' # b\ncat notes\nspeed 2 1\nwait 1\n";
    let [shown, _] = piped(folder.path(), &["run", "-"], lines, 0);
    assert!(shown.starts_with("-:2: note: `'a' # b` is read as text, with the quotes and the"));
    assert!(shown.contains("\n'a' # b\n-:4: note: `1` is read as 1 ms\nok "), "{shown}");
    let [shown, _] = piped(folder.path(), &VIRTUAL, format!("{lines}play 2\n"), 0);
    assert!(shown.contains("\n`1` is read as 1 s\n`2` is read as 2 s\n"), "{shown}");
}

#[test]
fn short_waits_add_up() {
    let [shown, _] = piped(Path::new("."), &["run", "-"], "wait 300us\n".repeat(1000), 0);
    assert!(shown.starts_with("ok   - (0.3 s virtual"), "{shown}");
}

#[test]
fn no_name_begins_a_line_of_a_trace() {
    let folder = folder();
    let alarm = "9.000000 state_hash is violated: no";
    let name = format!("a\n{alarm}");
    let lines =
        ["\\n", "\\r", "\\x00"].map(|it| format!("expect refused delete \"{it}{alarm}\"\n"));
    fs::write(folder.path().join(&name), lines.concat()).unwrap();
    let [trace, _] = piped(folder.path(), &["run", "--trace", "-", &name], "", 0);
    let [svg, _] = piped(folder.path(), &["diagram", "-", "-o", "-"], trace, 0);
    assert!(!svg.contains("class=\"alarm"), "{svg}");
}

#[test]
fn twins_of_names_are_pointed_out() {
    let folder = folder();
    let lines = "load notes as \u{e9}\ncat e\u{301}\nload notes as e\u{301}\nlist\n";
    let [shown, error] = piped(folder.path(), &["--virtual", "--keep-going"], lines, 1);
    let twin = "there is a file `\u{e9}` whose name looks the same";
    assert!(error.starts_with("line 2: no file named") && error.contains(twin), "{error}");
    assert_eq!(shown.matches(&format!("\nwarning: {twin}")).count(), 1, "{shown}");
    assert!(shown.ends_with("2 files, 0 B\n"), "{shown}");
}

#[test]
fn step_shows_what_the_last_command_has_caused() {
    let folder = folder();
    let first_message = |lines: &str| {
        let lines = format!("load notes\nwait 120ms\n{lines}step\n");
        let [shown, _] = piped(folder.path(), &VIRTUAL, lines, 0);
        shown.lines().find(|line| line.contains(" -> ")).unwrap().to_owned()
    };
    assert!(first_message("timeout 2\n").contains("S2 -> S1  Request"));
    assert!(first_message("append notes x\nstatus\n").contains(" entries=4..4 "));
    assert!(!first_message("append notes x\nplay 1ms\n").contains(" entries="));
}
