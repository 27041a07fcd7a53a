//! These tests compare the patterns of `jangada sync` with those of a real rsync, on trees and
//! rules that a seed generates.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::helpers::{http, run};
use crate::process::{Cluster, output_of, shell, skip};
use crate::sync::Place;

const NAMES: [&str; 16] =
    ["a", "b", "ab", "a.o", ".a", "B", "7", "é", "a b", "a*", "[a]", r"a\b", "-", "]", "!a", "#a"];

/// What stands for one character of a name in a pattern, and often matches it.
const WILDCARDS: [&str; 20] = [
    "*",
    "*",
    "*",
    "**",
    "**",
    "***",
    "?",
    "?",
    "??",
    "[ab]",
    "[!a]",
    "[^.]",
    "[a-z]",
    "[]-b]",
    "[b-a]",
    "[a-]",
    r"[\]*]",
    "[[:alpha:]]",
    "[![:punct:][:digit:]]",
    "[a/]",
];

/// Fills a folder, and returns the paths in it. That of a folder ends in `/`.
fn grow(rng: &mut ChaCha8Rng, top: &Path, folder: &str) -> Vec<String> {
    fs::create_dir_all(top.join(folder)).unwrap();
    let mut paths = Vec::new();
    let depth = folder.matches('/').count();
    for (number, name) in NAMES.iter().enumerate() {
        if !rng.random_ratio(8 - 2 * depth as u32, 16) {
            continue;
        }
        // A path is of the same kind in all trees: rsync replaces a folder by a file even if that
        // is excluded.
        if depth < 3 && (number + depth).is_multiple_of(3) {
            paths.push(format!("{folder}{name}/"));
            paths.extend(grow(rng, top, &format!("{folder}{name}/")));
        } else {
            paths.push(format!("{folder}{name}"));
            fs::write(top.join(folder).join(name), "").unwrap();
        }
    }
    paths
}

/// A rule that is made from one of the paths, so that it is likely to match some.
fn rule(rng: &mut ChaCha8Rng, paths: &[String]) -> String {
    let names: Vec<_> = paths.choose(rng).unwrap().split_terminator('/').collect();
    let mut rule = (*["", "", "", "- ", "+ "].choose(rng).unwrap()).to_owned();
    rule += ["", "", "", "/", "**/", "*/"].choose(rng).unwrap();
    for character in names[rng.random_range(0..names.len())..].join("/").chars() {
        match rng.random_range(0..10) {
            0..3 => rule += WILDCARDS.choose(rng).unwrap(),
            3 => rule.extend(['\\', character]),
            _ => rule.push(character),
        }
    }
    rule += ["", "", "", "", "/", "/*", "/**", "/***", "/**/"].choose(rng).unwrap();
    if rng.random_ratio(1, 30) { "!".to_owned() } else { rule }
}

/// Some rules as arguments. Those in the middle are in a file, which this writes.
fn arguments(rng: &mut ChaCha8Rng, paths: &[String], folder: &Path) -> Vec<String> {
    let end = *["\n", "\r\n"].choose(rng).unwrap();
    let mut lines = vec!["#a".to_owned(), String::new(), ";*".to_owned()];
    lines.extend((0..rng.random_range(0..4)).map(|_| rule(rng, paths)));
    fs::write(folder.join("rules"), lines.join(end)).unwrap();
    let [first, last] = [(); 2].map(|()| format!("--exclude={}", rule(rng, paths)));
    vec![first, "--exclude-from=rules".to_owned(), last]
}

/// What rsync creates and deletes to make a copy of `dest` like `source`. Its dry run would also list
/// folders that it cannot delete.
fn changes_of_rsync(folder: &Path, rules: &[String]) -> BTreeSet<String> {
    output_of(shell("rm -rf copy; cp -al dest copy", folder));
    let mut rsync = Command::new("rsync");
    rsync.args(["-r8", "--delete", "--size-only", "--out-format=%i %n"]).args(rules);
    rsync.args(["source/", "copy"]).current_dir(folder);
    let change = |line: &str| {
        let action = if line.starts_with("*deleting") { "delete" } else { "copy" };
        (line.starts_with("*deleting") || line.contains("+++"))
            .then(|| format!("{action} {}", &line[12..]))
    };
    output_of(rsync).lines().filter_map(change).collect()
}

/// `JANGADA_PATTERNS` sets the number of rule sets for each pair of trees.
#[test]
fn patterns_copy_and_spare_what_those_of_rsync_do() {
    if skip::without("rsync") {
        return;
    }
    let place = Place::new(Cluster::alone(&[]));
    let endpoint = http(&place.cluster, 1);
    let folder = place.folder.path();
    let rounds = std::env::var("JANGADA_PATTERNS").map_or(25, |count| count.parse().unwrap());
    let mut compared = 0;
    let mut effective = 0;
    for seed in 0..3 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let paths = ["source", "dest"].map(|top| grow(rng, &folder.join(top), "")).concat();
        place.sh("jangada sync -q source source; jangada sync -q dest dest");
        let without_rules = changes_of_rsync(folder, &[]);
        for _ in 0..rounds {
            let rules = arguments(rng, &paths, folder);
            let case =
                format!("{rules:?}, {:?}", fs::read_to_string(folder.join("rules")).unwrap());
            let expected = changes_of_rsync(folder, &rules);
            for direction in [&[][..], &["--down"]] {
                let mut sync = vec!["sync", "source", "dest", "--delete", "-n", "-o", "json"];
                sync.extend(direction.iter().copied().chain(rules.iter().map(String::as_str)));
                let ran = run(&endpoint, folder, &sync, b"");
                if ran.code == 2 && ran.out.is_empty() {
                    continue;
                }
                let result = ran.good().json();
                let changes = result["changes"].as_array().unwrap().iter();
                let changes = changes.filter(|it| it["action"] != "update").map(|it| {
                    format!("{} {}", it["action"].as_str().unwrap(), it["path"].as_str().unwrap())
                });
                let changes: BTreeSet<_> = changes.collect();
                let wrong: Vec<_> = changes.symmetric_difference(&expected).collect();
                assert!(wrong.is_empty(), "seed {seed}, {direction:?} {case}: {wrong:?}");
                compared += 1;
                effective += usize::from(expected != without_rules);
            }
        }
        place.sh("rm -r source dest; jangada rm -r source dest");
    }
    assert!(compared >= 3 * rounds && effective * 2 >= compared, "{effective} of {compared}");
}

#[test]
fn rules_act_as_in_rsync_or_are_refused_before_anything_changes() {
    if skip::without("rsync") {
        return;
    }
    let place = Place::new(Cluster::alone(&[]));
    place.sh(r#"mkdir -p source/{cache,keep} dest/{cache,old}; touch source/{a,.b,cache/{c,d},keep/e.1}
        touch dest/{.env,gone,cache/f,old/{g.2,h},'i[1]'}; jangada sync source s; jangada sync dest d
        printf '%s\n' '+ cache/c' '- cache/*' '*.[[:digit:]]' 'i\[1\]' > rules
        rules=(--delete --exclude '.[^.]*' --exclude-from rules)
        cp -a dest expected; rsync -a "${rules[@]}" source/ expected
        for line in 'gone ' './gone' '!gone' '[gone' $'gon\xe9'; do
            echo "$line" > wrong; fails 2 jangada sync --down s dest --delete --exclude-from wrong
        done
        test -e dest/gone; jangada sync --down s dest "${rules[@]}"; diff -r expected dest
        jangada sync source d "${rules[@]}"; jangada get -r d back; diff -r expected back"#);
}
