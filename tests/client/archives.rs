//! These tests send backups through pipes, and check who may read a backup.

use std::fs;
use std::path::Path;

use crate::helpers::{all_endpoints, run};
use crate::process::{Cluster, output_of, shell};

/// Returns a cluster with three files, of which two are equal and too large to wait in memory.
fn stocked(folder: &Path) -> (Cluster, impl Fn(&str) -> String) {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    let sh = move |script: &str| {
        let mut command = shell(&format!("umask 022; {script}"), folder);
        command.env("JANGADA_ENDPOINTS", &endpoints);
        output_of(command)
    };
    fs::create_dir(folder.join("files")).unwrap();
    sh("seq 300000 > files/a; cp files/a files/b; touch files/ünï; jangada put -r files");
    (cluster, sh)
}

#[test]
fn a_backup_goes_through_pipes_and_through_tar() {
    let folder = tempfile::tempdir().unwrap();
    let (_cluster, sh) = stocked(folder.path());
    sh("jangada backup - -o json 2>summary | gzip -1 > saved.tgz; jangada backup - > saved.tar");
    assert!(sh("cat summary").contains("\"files\":3"));
    assert_eq!(
        sh("tar -tf saved.tar | cut -d/ -f1"),
        "format\ncontents\ncontents\nmanifest.json\n"
    );
    for restore in [
        "gunzip < saved.tgz | jangada restore -",
        "jangada restore saved.tar",
        "mkdir out; tar -xf saved.tar -C out; jangada restore out",
        "jangada backup >(cat > /dev/null); tar -c out | jangada restore -",
    ] {
        sh(&format!("jangada rm -r files; {restore}; rm -rf got; jangada get -r files got"));
        sh("diff -r files got");
    }
}

#[test]
fn a_broken_pipe_is_no_backup() {
    let folder = tempfile::tempdir().unwrap();
    let (cluster, sh) = stocked(folder.path());
    assert_eq!(sh("jangada backup - | head -c 9000 > part || echo ${PIPESTATUS[0]}"), "1\n");
    sh("jangada rm -r files");
    let part = fs::read(folder.path().join("part")).unwrap();
    let refused = run(&all_endpoints(&cluster), folder.path(), &["restore", "-"], &part);
    assert!(refused.code == 1 && refused.error.contains("cut short"), "{}", refused.error);
    assert_eq!(sh("jangada ls --names"), "");
    let of_nobody = run("http://127.0.0.1:1", folder.path(), &["backup", "-"], b"");
    assert_eq!((of_nobody.code, of_nobody.out.len()), (4, 0));
}

#[test]
fn a_backup_is_for_its_owner_alone() {
    let folder = tempfile::tempdir().unwrap();
    let (_cluster, sh) = stocked(folder.path());
    sh("jangada backup saved; jangada backup - > saved.tar; mkdir out; tar -xf saved.tar -C out");
    assert_eq!(sh("find saved saved.tar -perm /077; find out -type f -perm /077"), "");
}

#[test]
fn a_manifest_is_read_as_editors_save_it() {
    let folder = tempfile::tempdir().unwrap();
    let (_cluster, sh) = stocked(folder.path());
    sh("jangada backup saved; jangada rm -r files");
    let path = folder.path().join("saved/manifest.json");
    let text = fs::read_to_string(&path).unwrap().replace('\n', "\r\n\u{a0}");
    let utf16 = "\u{feff}".encode_utf16().chain(text.encode_utf16());
    fs::write(&path, utf16.flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    sh("jangada restore saved; jangada get -r files got; diff -r files got");
    let said = sh("truncate -s 40G saved/manifest.json; jangada restore saved 2>&1 || true");
    assert!(said.contains("larger than 16 GiB"), "{said}");
}
