//! These tests run the client commands when everything works, and when the cluster refuses.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::helpers::{all_endpoints, client_command, http, run, run_anywhere};
use crate::process::Cluster;

#[test]
fn files_come_and_go_under_any_name() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let run = |arguments: &[&str], input: &[u8]| run(&endpoints, path, arguments, input);
    for name in ["plain", "with space.txt", "a/b/stat", "ünï/códé ☃", "100%", "-x?&#+", "a/append"]
    {
        let stored = run(&["put", "-o", "json", "-", "--", name], b"one\n").good().json();
        assert_eq!((&stored["name"], &stored["size"]), (&json!(name), &json!(4)));
        run(&["append", "-", "--", name], b"two\n").good();
        assert_eq!(run(&["cat", "--", name], b"").good().text(), "one\ntwo\n");
        let stat = run(&["stat", "-o", "json", "--", name], b"").good().json();
        assert_eq!(stat["revision"], 2);
        assert_eq!(stat["hash"], blake3::hash(b"one\ntwo\n").to_string());
        let moved = format!("{name}, moved");
        run(&["mv", "--", name, &moved], b"").good();
        assert_eq!(run(&["cat", "--", name], b"").code, 3);
        assert_eq!(run(&["get", "--", &moved, "here"], b"").good().text(), "");
        assert_eq!(fs::read(path.join("here")).unwrap(), b"one\ntwo\n");
        let deleted = run(&["rm", "-o", "json", "--", &moved], b"").good().json();
        assert_eq!(deleted["name"], moved);
        assert!(deleted["index"].as_u64() > stat["index"].as_u64(), "{deleted}");
    }
    // A right-to-left override is escaped for people and left as it is for scripts.
    let turned = "a\u{202e}gnp.exe";
    run(&["put", "-", turned], b"").good();
    assert!(run(&["ls"], b"").good().text().contains("a\\u{202e}gnp.exe"));
    assert_eq!(run(&["ls", "--names"], b"").good().text(), format!("{turned}\n"));
    run(&["rm", turned], b"").good();
    assert_eq!(run(&["ls", "--names"], b"").good().text(), "");
    assert_eq!(run(&["ls", "-o", "json"], b"").good().json(), json!([]));
    // The name of a local file need not even be UTF-8.
    run(&["put", "-", "a"], b"one\n").good();
    let local = OsStr::from_bytes(b"caf\xe9");
    let mut get = client_command(&endpoints, &["get", "a"]);
    assert!(get.arg(local).current_dir(path).status().unwrap().success());
    assert_eq!(fs::read(path.join(local)).unwrap(), b"one\n");
}

/// In the same order as `put`. Swapped arguments are explained, and change nothing.
#[test]
fn an_append_takes_the_local_file_first() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let run = |arguments: &[&str], input: &[u8]| run(&endpoints, folder.path(), arguments, input);
    fs::write(folder.path().join("more"), "two\n").unwrap();
    run(&["put", "-", "log"], b"one\n").good();
    // Even if a file `-` exists, an append to `-` is taken for a mistake.
    run(&["put", "more", "-"], b"").good();
    run(&["append", "more", "log"], b"").good();
    for (file, name, code) in [("log", "more", 1), ("log", "-", 2), ("more", "-", 2)] {
        let output = run(&["append", file, name], b"three\n");
        let order = output.error.contains("jangada append FILE NAME");
        assert_eq!((output.code, order), (code, true), "{file} {name}: {}", output.error);
    }
    assert_eq!(run(&["cat", "log", "-"], b"").good().text(), "one\ntwo\ntwo\n");
}

/// As `cp` does.
#[test]
fn a_slash_at_the_end_means_a_folder() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let run = |arguments: &[&str]| run(&endpoints, path, arguments, b"piped");
    fs::write(path.join("notes"), "1").unwrap();
    run(&["put", "./notes", "a/"]).good();
    run(&["mv", "a/notes", "a/b/"]).good();
    let nameless = run(&["put", "-", "a/b/"]);
    assert_eq!((nameless.code, nameless.error.contains("a/b/NAME")), (2, true), "{nameless:?}");
    assert_eq!(run(&["ls", "--names"]).good().text(), "a/b/notes\n");
    // The second time, the folder exists.
    for _ in 0..2 {
        run(&["get", "a/b/notes", "new/er/"]).good();
        assert_eq!(fs::read(path.join("new/er/notes")).unwrap(), b"1");
    }
    assert_eq!(run(&["get", "none", "empty/"]).code, 3);
    assert!(!path.join("empty").exists(), "a folder was made for nothing");
}

#[test]
fn reads_ranges_and_earlier_versions() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let run = |arguments: &[&str], input: &[u8]| run(&endpoints, path, arguments, input);
    fs::write(path.join("a.txt"), "0123456789").unwrap();
    let first = run(&["put", "-o", "json", "a.txt"], b"").good().json()["index"].to_string();
    let second = run(&["append", "-", "a.txt", "-o", "json"], b"abc").good().json();
    for (range, expected) in [("3..5", "34"), ("8..", "89abc"), ("..2", "01"), ("9..99", "9abc")] {
        assert_eq!(run(&["cat", "a.txt", "--range", range], b"").good().text(), expected);
    }
    assert_eq!(run(&["cat", "a.txt", "--range", "13.."], b"").code, 2, "it has 13 bytes");
    assert_eq!(run(&["cat", "a.txt", "--at", &first], b"").good().text(), "0123456789");
    assert_eq!(run(&["cat", "a.txt", "--at", &first, "--range", "8.."], b"").good().text(), "89");
    let late = (second["index"].as_u64().unwrap() + 1000).to_string();
    assert_eq!(run(&["cat", "a.txt", "--at", &late], b"").code, 3);
    for level in ["lease", "stale"] {
        let read = run(&["cat", "a.txt", "--consistency", level], b"").good();
        assert_eq!(read.text(), "0123456789abc");
    }
    // Into a folder, to standard output, and over the local file of that name.
    fs::create_dir(path.join("d")).unwrap();
    run(&["get", "a.txt", "d"], b"").good();
    assert_eq!(fs::read(path.join("d/a.txt")).unwrap(), b"0123456789abc");
    assert_eq!(run(&["get", "a.txt", "-"], b"").good().text(), "0123456789abc");
    run(&["get", "a.txt"], b"").good();
    assert_eq!(fs::read(path.join("a.txt")).unwrap(), b"0123456789abc");
    assert_eq!(fs::read_dir(path).unwrap().count(), 2, "nothing else is left");
}

/// A download to `/dev/null` as root must not replace the device with a file.
#[test]
fn get_writes_into_pipes_and_links_without_replacing_them() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let run = |arguments: &[&str], input: &[u8]| run(&endpoints, path, arguments, input);
    run(&["put", "-", "a"], b"content").good();
    let pipe = path.join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let reader = std::thread::spawn({
        let pipe = pipe.clone();
        move || fs::read(pipe).unwrap()
    });
    run(&["get", "a", "pipe"], b"").good();
    assert!(fs::metadata(&pipe).unwrap().file_type().is_fifo(), "it was replaced");
    assert_eq!(reader.join().unwrap(), b"content");
    // A link is kept, and its target gets the content but keeps its owner and mode.
    fs::create_dir(path.join("elsewhere")).unwrap();
    let target = path.join("elsewhere/target");
    fs::write(&target, "old").unwrap();
    fs::set_permissions(&target, fs::Permissions::from_mode(0o666)).unwrap();
    // Only root may change the owner.
    let _ = chown(&target, Some(1), Some(1));
    let access = || fs::metadata(&target).map(|it| (it.uid(), it.gid(), it.mode())).unwrap();
    let before = access();
    std::os::unix::fs::symlink("elsewhere/target", path.join("link")).unwrap();
    run(&["get", "a", "link"], b"").good();
    assert!(fs::symlink_metadata(path.join("link")).unwrap().is_symlink());
    assert_eq!(fs::read(&target).unwrap(), b"content");
    assert_eq!(access(), before);
    // Links to a missing file are kept, too.
    std::os::unix::fs::symlink("elsewhere/new", path.join("second")).unwrap();
    std::os::unix::fs::symlink("second", path.join("first")).unwrap();
    run(&["get", "a", "first"], b"").good();
    for link in ["first", "second"] {
        assert!(fs::symlink_metadata(path.join(link)).unwrap().is_symlink(), "{link}");
    }
    assert_eq!(fs::read(path.join("elsewhere/new")).unwrap(), b"content");
}

/// If two clients have read the same counter, only the first write may win.
#[test]
fn conditional_put_replaces_only_the_version_read() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let run = |arguments: &[&str], input: &[u8]| run_anywhere(&endpoints, arguments, input);
    run(&["put", "-", "counter"], b"1").good();
    let stat = run(&["stat", "counter"], b"").good();
    let version = stat.text().lines().find_map(|line| line.strip_prefix("version")).unwrap().trim();
    run(&["put", "-", "counter", "--if-revision", version], b"2").good();
    assert_eq!(run(&["put", "-", "counter", "--if-revision", version], b"2").code, 5);
    // A revision alone is not enough: the new file has revision 1 like the one that was read.
    let refused = run(&["put", "-", "counter", "--if-revision", "1"], b"2");
    assert_eq!((refused.code, refused.error.contains("jangada stat")), (2, true), "{refused:?}");
}

#[test]
fn mv_replaces_a_file_only_on_request() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let run = |arguments: &[&str], input: &[u8]| run_anywhere(&endpoints, arguments, input);
    run(&["put", "-", "a"], b"new").good();
    run(&["put", "-", "b"], b"old").good();
    for refused in [
        &["mv", "a", "b"][..],
        &["mv", "a", "a", "--replace"],
        &["mv", "a", "b", "--replace", "--if-revision", "7"],
    ] {
        assert_eq!(run(refused, b"").code, 5, "{refused:?}");
    }
    // Advice to delete the file with the new name would be dangerous here.
    let itself = run(&["mv", "a", "a"], b"").error;
    assert!(itself.contains("already has this name") && !itself.contains("delete"), "{itself}");
    assert_eq!(run(&["cat", "b"], b"").good().text(), "old");
    run(&["mv", "a", "b", "--replace"], b"").good();
    // No file has this name.
    run(&["mv", "b", "c", "--replace"], b"").good();
    assert_eq!(run(&["ls", "--names"], b"").good().text(), "c\n");
    assert_eq!(run(&["cat", "c"], b"").good().text(), "new");
}

#[test]
fn refusals_have_distinct_exit_codes() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let code = |arguments: &[&str]| run(&endpoints, folder.path(), arguments, b"x").code;
    assert_eq!(code(&["put", "-", "a", "--no-replace"]), 0);
    assert_eq!(code(&["put", "-", "a", "--no-replace"]), 5);
    assert_eq!(code(&["put", "-", "a", "--if-revision", "0"]), 5);
    assert_eq!(code(&["append", "-", "a", "--if-revision", "1"]), 0);
    assert_eq!(code(&["append", "-", "a", "--if-revision", "1"]), 5);
    assert_eq!(code(&["put", "-", "b"]), 0);
    assert_eq!(code(&["mv", "a", "b"]), 5);
    assert_eq!(code(&["rm", "a", "--if-revision", "7"]), 5);
    for missing in [&["cat", "c"][..], &["get", "c"], &["stat", "c"], &["append", "-", "c"]] {
        assert_eq!(code(missing), 3, "{missing:?}");
    }
    // The files that exist are deleted all the same.
    let rm = run(&endpoints, folder.path(), &["rm", "c", "a", "b", "-o", "json"], b"");
    assert_eq!((rm.code, rm.text().lines().count()), (3, 2), "{rm:?}");
    assert_eq!(run(&endpoints, folder.path(), &["ls", "--names"], b"").good().text(), "");
    assert!(!folder.path().join("c").exists());
    for bad in [
        &["put", "-", "../a"][..],
        &["put", "-"],
        &["append", "-", ""],
        &["put", "-r", "-", "a"],
        &["cat", "a", "--range", "3..1"],
    ] {
        assert_eq!(code(bad), 2, "{bad:?}");
    }
    assert_eq!(code(&["put", "no-such-file"]), 1);
}

/// Writes a backup of files with these names and sizes.
fn write_backup<'a>(backup: &Path, files: impl Iterator<Item = (&'a str, usize)>) {
    fs::create_dir_all(backup.join("contents")).unwrap();
    let write = |(name, size): (&str, usize)| {
        let content = vec![b'x'; size];
        let hash = blake3::hash(&content).to_string();
        fs::write(backup.join("contents").join(&hash), content).unwrap();
        let uuid = uuid::Uuid::nil();
        json!({ "name": name, "size": size, "hash": hash, "uuid": uuid, "revision": 1 })
    };
    let files: Vec<_> = files.map(write).collect();
    let manifest = json!({ "format": "jangada-backup-1", "index": 1, "files": files });
    fs::write(backup.join("manifest.json"), manifest.to_string()).unwrap();
}

#[test]
fn many_files_are_listed_page_by_page() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let run = |arguments: &[&str]| run(&endpoints, folder.path(), arguments, b"");
    // More files than fit into a page. Restoring a backup is the quickest way to store them.
    let names: Vec<_> = (0..1100).map(|number| format!("{}/{number:04}", number % 2)).collect();
    write_backup(&folder.path().join("backup"), names.iter().map(|name| (&**name, 1)));
    let restored = run(&["restore", "backup", "-o", "json"]).good().json();
    assert_eq!((&restored["stored"], &restored["present"]), (&json!(1100), &json!(0)));
    let again = run(&["restore", "backup", "-o", "json"]).good().json();
    assert_eq!((&again["stored"], &again["present"]), (&json!(0), &json!(1100)));
    let mut sorted = names.clone();
    sorted.sort();
    let lines = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
    assert_eq!(lines(run(&["ls", "--names"]).good().text()), sorted);
    let ones: Vec<_> = sorted.iter().filter(|name| name.starts_with("1/")).cloned().collect();
    assert_eq!(lines(run(&["ls", "1/", "--names"]).good().text()), ones);
    assert_eq!(lines(run(&["ls", "1/0001", "--names"]).good().text()), ["1/0001"]);
    assert_eq!(run(&["ls", "-o", "json"]).good().json().as_array().unwrap().len(), 1100);
}

#[test]
fn backup_and_restore_round_trip() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let run = |arguments: &[&str], input: &[u8]| run(&endpoints, path, arguments, input);
    let contents = [("a", &b"one"[..]), ("a/b", b"two"), ("c", b"one"), ("Ünï", b"")];
    for (name, content) in contents {
        run(&["put", "-", name], content).good();
    }
    // A failed backup does not block the next one.
    let of_nobody = ["backup", "saved", "--endpoints", "http://127.0.0.1:1"];
    assert_eq!(run(&of_nobody, b"").code, 4);
    run(&["backup", "saved"], b"").good();
    assert_eq!(fs::read_dir(path.join("saved/contents")).unwrap().count(), 3, "one for two");
    assert_eq!(run(&["backup", "saved"], b"").code, 5, "there is one");
    run(&["append", "-", "a"], b" more").good();
    run(&["rm", "c"], b"").good();
    let refused = run(&["restore", "saved"], b"");
    assert_eq!(refused.code, 5);
    assert!(refused.error.contains("`a`"), "{}", refused.error);
    assert_eq!(run(&["stat", "c"], b"").code, 3, "nothing was restored");
    run(&["restore", "saved", "--replace"], b"").good();
    for (name, content) in contents {
        assert_eq!(run(&["cat", name], b"").good().out, content, "{name}");
    }
    // Corrupted content is not restored.
    let corrupted = path.join("saved/contents").join(blake3::hash(b"two").to_string());
    fs::write(&corrupted, "tow").unwrap();
    let refused = run(&["restore", "saved"], b"");
    assert!(refused.code == 1 && refused.error.contains("`a/b`"), "{}", refused.error);
    // Nobody ever writes into this pipe.
    fs::remove_file(&corrupted).unwrap();
    assert!(Command::new("mkfifo").arg(&corrupted).status().unwrap().success());
    let refused = run(&["restore", "saved"], b"");
    assert!(refused.code == 1 && refused.error.contains("`a/b`"), "{}", refused.error);
    assert_eq!(run(&["restore", "."], b"").code, 1);
}

#[test]
fn a_file_that_is_too_large_for_the_servers_is_the_only_one_not_restored() {
    let cluster = Cluster::alone(&["--http-body", "1MiB"]);
    let folder = tempfile::tempdir().unwrap();
    let files = [("a", 10), ("b", (1 << 20) + 1), ("c", 20)];
    write_backup(&folder.path().join("backup"), files.into_iter());
    let run = |arguments: &[&str]| run(&http(&cluster, 1), folder.path(), arguments, b"");
    let refused = run(&["restore", "backup"]);
    assert_eq!(refused.code, 1, "{}", refused.error);
    for part in ["`b` cannot be restored: ", "`http-body`"] {
        assert!(refused.error.contains(part), "{}", refused.error);
    }
    assert_eq!(run(&["ls", "--names"]).good().text(), "a\nc\n");
}

#[test]
fn an_interrupted_backup_is_continued() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let saved = folder.path().join("saved");
    let run = |arguments: &[&str], input: &[u8]| run(&endpoints, folder.path(), arguments, input);
    run(&["put", "-", "a"], b"one").good();
    run(&["put", "-", "b"], b"two").good();
    run(&["backup", "saved"], b"").good();
    // As it is before the end, with part of another content.
    fs::rename(saved.join("manifest.json"), saved.join("manifest.new")).unwrap();
    fs::write(saved.join("contents/.tmp"), "thr").unwrap();
    // A power failure may have cut this one short after it got its name.
    let torn = saved.join("contents").join(blake3::hash(b"three").to_string());
    fs::write(torn, "thr").unwrap();
    let refused = run(&["restore", "saved"], b"");
    assert!(refused.code == 1 && refused.error.contains("interrupted"), "{}", refused.error);
    run(&["rm", "a"], b"").good();
    run(&["put", "-", "c"], b"three").good();
    let kept = saved.join("contents").join(blake3::hash(b"two").to_string());
    let inode = || fs::metadata(&kept).unwrap().ino();
    let before = inode();

    let writing = fs::File::open(saved.join("manifest.new")).unwrap();
    writing.lock().unwrap();
    let refused = run(&["backup", "saved"], b"");
    assert_eq!((refused.code, refused.error.contains("another process")), (5, true), "{refused:?}");
    drop(writing);
    run(&["backup", "saved"], b"").good();
    assert_eq!(inode(), before, "it was fetched again");
    assert_eq!(fs::read_dir(saved.join("contents")).unwrap().count(), 2, "no others are left");
    assert_eq!(fs::read_dir(&saved).unwrap().count(), 2, "the contents and the manifest");
    run(&["rm", "b", "c"], b"").good();
    run(&["restore", "saved"], b"").good();
    assert_eq!(run(&["ls", "--names"], b"").good().text(), "b\nc\n");
    // Files of somebody else are left alone.
    assert_eq!(run(&["backup", "."], b"").code, 5);
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
}

/// Another user can guess the name of the next backup in a shared folder.
#[test]
fn a_backup_deletes_nothing_behind_a_link() {
    let folder = tempfile::tempdir().unwrap();
    let trap = folder.path().join("trap");
    let letters = folder.path().join("letters");
    fs::create_dir(&trap).unwrap();
    fs::create_dir(&letters).unwrap();
    fs::write(letters.join("monday"), "dear").unwrap();
    fs::write(trap.join("manifest.new"), "").unwrap();
    std::os::unix::fs::symlink(&letters, trap.join("contents")).unwrap();
    let refused = run("http://127.0.0.1:1", folder.path(), &["backup", "trap"], b"");
    assert!(letters.join("monday").exists());
    assert_eq!(refused.code, 5);
}

/// Runs a command and returns its peak memory in KiB.
fn peak(endpoints: &str, folder: &Path, arguments: &[&str]) -> u64 {
    let mut child = client_command(endpoints, arguments).current_dir(folder).spawn().unwrap();
    let status = format!("/proc/{}/status", child.id());
    let mut peak = 0;
    loop {
        let text = fs::read_to_string(&status).unwrap_or_default();
        let line = text.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse().ok());
        peak = peak.max(kib.unwrap_or(0));
        if let Some(ended) = child.try_wait().unwrap() {
            assert!(ended.success(), "{arguments:?}");
            return peak;
        }
        std::thread::sleep(std::time::Duration::from_millis(2));
    }
}

#[test]
fn a_large_file_streams_through_bounded_memory() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let content = (0..8_u64 << 20).map(u64::to_le_bytes).collect::<Vec<_>>().into_flattened();
    fs::write(path.join("large"), &content).unwrap();
    let put = peak(&endpoints, path, &["put", "large", "-q"]);
    let get = peak(&endpoints, path, &["get", "large", "copy", "-q"]);
    assert!(fs::read(path.join("copy")).unwrap() == content);
    // Less than the content alone, with all that any command takes.
    assert!(put.min(get) > 0 && put.max(get) < 64 << 10, "{put} and {get} KiB");
    // Standard input is spooled, so that it can be sent again.
    let piped = &content[..8 << 20];
    let stored = run(&endpoints, path, &["put", "-", "piped", "-o", "json"], piped).good().json();
    assert_eq!(stored["hash"], blake3::hash(piped).to_string());
}

#[test]
fn operators_see_and_steer_the_cluster() {
    let cluster = Cluster::steady(3);
    let endpoints = all_endpoints(&cluster);
    let run = |arguments: &[&str]| run_anywhere(&endpoints, arguments, b"x");
    let status = run(&["status"]).good();
    assert_eq!(status.text().lines().count(), 4, "{}", status.text());
    let leaders = status.text().lines().filter(|line| line.contains(" leader "));
    assert_eq!(leaders.count(), 1, "{}", status.text());
    let members = run(&["member", "list", "-o", "json"]).good().json();
    assert_eq!(members["members"].as_array().unwrap().len(), 3);
    let old = cluster.leader();
    let to = cluster.running().into_iter().find(|id| *id != old).unwrap();
    let accepted = |arguments: &[&str]| {
        crate::process::until("the leader accepts it", || {
            let output = run(arguments);
            if output.code != 0 {
                crate::process::assert_transient(&output.error);
            }
            (output.code == 0).then(|| output.json())
        })
    };
    assert_eq!(accepted(&["transfer", &to.to_string(), "-o", "json"]), json!({ "to": to }));
    crate::process::until("the other leads", || (cluster.leader() == to).then_some(()));
    assert_eq!(run(&["snapshot", "-o", "json"]).good().text().lines().count(), 3);
    // A condition that does not hold, and a change of members through any server.
    let removed = cluster.running().into_iter().find(|id| *id != to).unwrap().to_string();
    assert_eq!(run(&["member", "remove", &removed, "--if", "999999"]).code, 5);
    let twice = run(&["member", "set", "1,2,1"]);
    assert_eq!((twice.code, twice.error.contains("S1 is named twice")), (2, true), "{twice:?}");
    assert_eq!(run(&["member", "add", "0"]).code, 2);
    let change = accepted(&["member", "remove", &removed, "-o", "json"]);
    assert_eq!(change["remove"].to_string(), removed);
    crate::process::until("it is no member", || {
        let members = run(&["member", "list", "-o", "json"]);
        let members = (members.code == 0).then(|| members.json())?;
        (members["members"].as_array()?.len() == 2).then_some(())
    });
    // The removed server learns of no later change. What only the leader knows comes from the
    // others.
    let removed: u64 = removed.parse().unwrap();
    crate::process::until("it knows of no leader", || {
        cluster.status(removed)?["leader"].is_null().then_some(())
    });
    let others = cluster.running().into_iter().filter(|id| *id != removed);
    let first = [removed].into_iter().chain(others).map(|id| http(&cluster, id));
    let first = first.collect::<Vec<_>>().join(",");
    let run = |arguments: &[&str]| run_anywhere(&first, arguments, b"");
    let members = run(&["member", "list"]).good();
    assert_eq!(members.text().matches(" yes ").count(), 2, "{}", members.text());
    assert!(run(&["status"]).good().text().contains(" no member "));
}

#[test]
fn changes_are_watched_as_they_happen() {
    let cluster = Cluster::start(3);
    let endpoints = all_endpoints(&cluster);
    let run = |arguments: &[&str], input: &[u8]| run_anywhere(&endpoints, arguments, input);
    let first = run(&["put", "-", "in/a", "-o", "json"], b"1").good().json()["index"].clone();
    run(&["put", "-", "out/b"], b"2").good();
    run(&["append", "-", "in/a"], b"3").good();
    run(&["mv", "in/a", "in/c"], b"").good();
    run(&["rm", "in/c"], b"").good();
    let before = (first.as_u64().unwrap() - 1).to_string();
    let watch = ["watch", "in/", "--from", &before, "--limit", "4", "-o", "json"];
    let output = run(&watch, b"").good();
    let changes: Vec<serde_json::Value> =
        output.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let kinds: Vec<_> = changes.iter().map(|change| change["kind"].as_str().unwrap()).collect();
    assert_eq!(kinds, ["created", "appended", "renamed", "deleted"]);
    assert_eq!(changes[0]["index"], first);
    assert_eq!(changes[2]["from"], "in/a");
    // Another watch from the same index would miss the second file.
    for name in ["in/a", "in/b"] {
        run(&["put", "-", name], b"").good();
    }
    run(&["mv", "in/", "to/"], b"").good();
    let renamed = run(&["stat", "to/a", "-o", "json"], b"").good().json()["index"].as_u64();
    let before = (renamed.unwrap() - 1).to_string();
    let output = run(&["watch", "--from", &before, "--limit", "1"], b"").good();
    assert_eq!(output.text().matches("renamed").count(), 2, "{}", output.text());
    // It would wait until the log is that long.
    let beyond = run(&["watch", "--from", "99999999"], b"");
    assert_eq!((beyond.code, beyond.error.contains("another cluster")), (3, true), "{beyond:?}");
}
