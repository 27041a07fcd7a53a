//! These tests cover the client commands with `-r`, which work on whole folders.

use std::ffi::OsStr;
use std::fs;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::Path;

use serde_json::{Value, json};

use crate::fake_servers::{answer_of, refuse, server};
use crate::helpers::{all_endpoints, http, run};
use crate::process::{Cluster, output_of, shell};

/// Makes the folder `days` with two files.
fn make_days(path: &Path) {
    fs::create_dir_all(path.join("days/may")).unwrap();
    fs::write(path.join("days/monday"), "1").unwrap();
    fs::write(path.join("days/may/day"), "2").unwrap();
}

/// How many files a command has done, and of how many.
fn counts(result: &Value) -> [u64; 2] {
    ["files", "of"].map(|count| result[count].as_u64().unwrap())
}

#[test]
fn a_folder_goes_in_and_comes_back() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    make_days(path);
    symlink("monday", path.join("days/link")).unwrap();
    let run_in = |path: &Path, arguments: &[&str]| run(&endpoints, path, arguments, b"");
    let run = |arguments: &[&str]| run_in(path, arguments);
    let names = || run(&["ls", "--names"]).good().text().to_owned();
    let stored = run(&["put", "-r", "days/", "-o", "json"]).good();
    let skipped = json!([{ "path": "link", "reason": "link" }]);
    let result = json!({ "files": 2, "of": 2, "skipped": skipped, "failures": [], "warnings": [] });
    assert_eq!(stored.json(), result);
    assert!(stored.error.contains("days/link"), "{}", stored.error);
    assert_eq!(names(), "days/may/day\ndays/monday\n");
    // Under another name, and `.` under the name of the current folder.
    run(&["put", "-r", "days", "a/b/"]).good();
    run_in(&path.join("days/may"), &["put", "-r", "."]).good();
    assert_eq!(names(), "a/b/may/day\na/b/monday\ndays/may/day\ndays/monday\nmay/day\n");
    // The second time, the folder exists.
    for _ in 0..2 {
        run(&["get", "-r", "days", "copy"]).good();
        assert_eq!(fs::read(path.join("copy/monday")).unwrap(), b"1");
        assert_eq!(fs::read(path.join("copy/may/day")).unwrap(), b"2");
        assert_eq!(fs::read_dir(path.join("copy")).unwrap().count(), 2, "nothing else is there");
    }
    run(&["get", "-r", "a/b"]).good();
    assert_eq!(fs::read(path.join("b/may/day")).unwrap(), b"2");
    // Names that merely start with the name of the folder are not deleted.
    for name in ["days", "days.txt"] {
        run(&["put", "copy/monday", name]).good();
    }
    // All files in a folder are renamed, or none if one of the new names is taken.
    assert_eq!(run(&["mv", "days/", "a/b"]).code, 5);
    run(&["mv", "days/", "nights"]).good();
    assert_eq!(run(&["ls", "--names", "nights/"]).good().text(), "nights/may/day\nnights/monday\n");
    run(&["mv", "nights/", "days/"]).good();
    let deleted = run(&["rm", "-r", "days", "none", "a", "may/"]);
    let all = deleted.error.contains("deleted 5 of 5 files");
    assert_eq!((deleted.code, all), (3, true), "{}", deleted.error);
    assert_eq!(names(), "days\ndays.txt\n");
}

#[test]
fn names_that_cannot_be_stored_are_told_before_anything_is_sent() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    make_days(path);
    fs::write(path.join("days/two\nlines"), "").unwrap();
    fs::write(path.join("days").join(OsStr::from_bytes(b"caf\xe9")), "").unwrap();
    let run = |arguments: &[&str]| run(&endpoints, path, arguments, b"");
    let refused = run(&["put", "-r", "days"]);
    assert_eq!(refused.code, 2, "{}", refused.error);
    for name in [r"days/two\nlines", r"days/caf\xE9"] {
        assert!(refused.error.contains(name), "{}", refused.error);
    }
    assert_eq!(run(&["ls", "--names"]).good().text(), "");
}

#[test]
fn failed_file_does_not_stop_the_others() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    make_days(folder.path());
    let run = |arguments: &[&str]| run(&endpoints, folder.path(), arguments, b"before");
    run(&["put", "-", "days/may/day"]).good();
    let put = run(&["put", "-r", "days", "--no-replace", "-o", "json"]);
    assert_eq!((put.code, counts(&put.json())), (5, [1, 2]), "{}", put.error);
    assert!(put.error.contains("days/may/day: "), "{}", put.error);
    assert_eq!(run(&["cat", "days/may/day", "days/monday"]).good().text(), "before1");
    // A file is where a folder is needed.
    fs::create_dir(folder.path().join("copy")).unwrap();
    fs::write(folder.path().join("copy/may"), "").unwrap();
    let get = run(&["get", "-r", "days", "copy", "-o", "json"]);
    assert_eq!((get.code, counts(&get.json())), (1, [1, 2]), "{}", get.error);
    assert!(get.error.contains("days/may/day: copy/may/day: "), "{}", get.error);
}

/// Such as `lost+found`.
#[test]
fn unreadable_folder_does_not_stop_the_others() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    make_days(folder.path());
    // Root can read every folder, unless it gives up the right to.
    let script = r#"
        drop=--bounding-set=-dac_override,-dac_read_search
        limited=$(test "$(id -u)" != 0 || echo setpriv $drop)
        chmod 0 days/may
        code=0
        $limited jangada put -r days -o json || code=$?
        chmod 700 days/may
        test $code = 1
    "#;
    let mut put = shell(script, folder.path());
    put.env("JANGADA_ENDPOINTS", &endpoints);
    let result: Value = serde_json::from_str(&output_of(put)).unwrap();
    assert_eq!(counts(&result), [1, 2]);
    assert_eq!(result["skipped"], json!([{ "path": "may", "reason": "unreadable" }]));
    assert_eq!(run(&endpoints, folder.path(), &["ls", "--names"], b"").text(), "days/monday\n");
}

#[test]
fn nothing_is_fetched_through_links_out_of_the_folder() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    make_days(path);
    fs::write(path.join("days/tuesday"), "3").unwrap();
    for dir in ["elsewhere", "copy"] {
        fs::create_dir(path.join(dir)).unwrap();
    }
    symlink("../elsewhere", path.join("copy/may")).unwrap();
    symlink("../elsewhere/new", path.join("copy/monday")).unwrap();
    let run = |arguments: &[&str]| run(&endpoints, path, arguments, b"");
    run(&["put", "-r", "days"]).good();
    let get = run(&["get", "-r", "days", "copy", "-o", "json"]);
    assert_eq!((get.code, counts(&get.json())), (1, [1, 3]), "{}", get.error);
    assert_eq!(fs::read(path.join("copy/tuesday")).unwrap(), b"3");
    assert_eq!(fs::read_dir(path.join("elsewhere")).unwrap().count(), 0);
}

#[test]
fn naming_a_folder_suggests_the_recursive_flag() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    make_days(folder.path());
    let run = |arguments: &[&str]| run(&endpoints, folder.path(), arguments, b"");
    run(&["put", "-r", "days"]).good();
    for (verb, code) in [("put", 2), ("get", 3), ("rm", 3)] {
        for name in ["days", "days/"] {
            let output = run(&[verb, name]);
            assert_eq!((output.code, output.error.contains("-r ")), (code, true), "{output:?}");
        }
    }
    let output = run(&["mv", "days", "nights/"]);
    assert_eq!((output.code, output.error.contains("`days/`")), (3, true), "{output:?}");
    for refused in [&["mv", "days/", "days"][..], &["mv", "days/", "nights", "--replace"]] {
        assert_eq!(run(refused).code, 2, "{refused:?}");
    }
    assert_eq!(run(&["get", "-r", "nights"]).code, 3);
    assert_eq!(run(&["get", "-r", "days", "-"]).code, 2);
    // `rm -r "$folder/"` becomes this if the variable is not set.
    assert_eq!(run(&["rm", "-r", "/"]).code, 2);
    assert_eq!(run(&["ls", "--names"]).good().text().lines().count(), 2);
}

#[test]
fn twins_of_names_are_pointed_out() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let run = |arguments: &[&str]| run(&endpoints, folder.path(), arguments, b"");
    let composed = "d/\u{e9}/a";
    let decomposed = "d/e\u{301}/a";
    let twin = format!("there is a file `{composed}` whose name looks the same");
    assert!(!run(&["put", "-", composed]).good().error.contains("warning"));
    for arguments in [
        &["cat", decomposed][..],
        &["get", decomposed],
        &["stat", decomposed],
        &["rm", decomposed],
        &["mv", decomposed, "b"],
        &["append", "-", decomposed],
        &["get", "-r", "d/e\u{301}"],
    ] {
        let failed = run(arguments);
        assert!(
            failed.code == 3 && failed.error.contains(&twin),
            "{arguments:?}: {}",
            failed.error
        );
    }
    fs::create_dir_all(folder.path().join("d/e\u{301}")).unwrap();
    fs::write(folder.path().join(decomposed), "").unwrap();
    run(&["put", "-", "b"]).good();
    for arguments in
        [&["mv", "b", decomposed][..], &["put", decomposed, decomposed], &["put", "-r", "d"]]
    {
        let warned = run(arguments).good().error;
        assert_eq!(
            warned.matches(&format!("warning: {twin}")).count(),
            1,
            "{arguments:?}: {warned}"
        );
    }
    assert_eq!(run(&["ls", "--names"]).good().text(), format!("{decomposed}\n{composed}\n"));
}

#[test]
fn a_token_that_may_only_write_stores_and_renames_folders() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let cluster = Cluster::alone(&[]);
    make_days(path);
    let reader = http(&cluster, 1);
    let behind = http(&cluster, 1);
    let writer = server(move |client, request| {
        if request.starts_with(b"GET") {
            refuse(client, 403, "forbidden");
        } else {
            drop(client.write_all(&answer_of(&behind, request)));
        }
    });
    for (command, code) in [
        ("put -r days", 0),
        ("put -rp days", 0),
        ("put -r days --no-replace", 5),
        ("mv days/ d/", 0),
    ] {
        let done = run(&writer, path, &command.split(' ').collect::<Vec<_>>(), b"");
        assert_eq!(done.code, code, "{command}: {}", done.error);
    }
    run(&reader, path, &["stat", "d/monday"], b"").good();
}
