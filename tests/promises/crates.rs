//! These tests pin the crates, their features, and what each feature enables.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::facts::{Facts, golden};
use crate::process::output_of;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

#[test]
fn crates_and_their_features_stay() {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--no-deps", "--format-version", "1"]).current_dir(ROOT);
    let metadata: Value = serde_json::from_str(&output_of(cargo)).unwrap();
    let mut facts = Facts::default();
    for package in metadata["packages"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap();
        // Cargo takes every version 0.1.x for compatible with 0.1.0.
        let (series, _patch) = package["version"].as_str().unwrap().rsplit_once('.').unwrap();
        facts.add(name, [format!("version={series}.x")]);
        for (feature, enables) in package["features"].as_object().unwrap() {
            let enables = enables.as_array().unwrap().iter().map(|it| it.as_str().unwrap());
            let features = enables.filter(|it| !it.starts_with("dep:")).map(str::to_owned);
            facts.add(&format!("{name}/{feature}"), features);
        }
    }
    facts.assert_kept("crates.txt");
}

/// The lists in `api/` are compiled with the features that `jangada` turns on, so they would not
/// notice an item that moves behind one of those. Instead, each such condition must be a known one.
#[test]
fn nothing_moves_behind_a_feature() {
    let known = fs::read_to_string(golden("promises/behind-features.txt")).unwrap();
    let mut found = Vec::new();
    find_conditions(Path::new("src"), &mut found);
    assert!(found.iter().any(|it| it.starts_with("net: ")), "the sources were not found");
    found.retain(|it| !known.lines().any(|line| line == it));
    assert!(
        found.is_empty(),
        "More code needs a feature. If no item of a release is in it, add these lines to \
         tests/golden/promises/behind-features.txt:\n{}",
        found.join("\n")
    );
}

/// Finds the attributes that depend on a feature, as `CRATE: ATTRIBUTE CODE`.
fn find_conditions(path: &Path, found: &mut Vec<String>) {
    let whole_path = Path::new(ROOT).join(path);
    if whole_path.is_dir() && !path.ends_with("tests") && !path.ends_with("node_modules") {
        for entry in fs::read_dir(whole_path).unwrap() {
            find_conditions(&path.join(entry.unwrap().file_name()), found);
        }
    } else if path.extension().is_some_and(|it| it == "rs") {
        let folder = path.iter().nth(1).unwrap().display();
        let source = fs::read_to_string(whole_path).unwrap();
        let mut lines = source.lines().map(str::trim);
        while let Some(attribute) = lines.find(|line| can_hide_an_item(line)) {
            let code = lines.find(|line| !line.starts_with(['#', '/'])).unwrap();
            let is_private_function = code.starts_with("pub(") && code.contains(" fn ");
            if !is_private_function && !code.starts_with("use ") {
                found.push(format!("{folder}: {attribute} {code}"));
            }
        }
    }
}

/// The lists are compiled without `museum` and `fuzzing`, so they notice what moves behind these.
fn can_hide_an_item(line: &str) -> bool {
    let is_harmless =
        line.contains("allow(") || line.starts_with("#[cfg_attr(feature = \"openapi\"");
    let is_on =
        |feature: &str| !feature.starts_with("museum\"") && !feature.starts_with("fuzzing\"");
    line.starts_with('#') && !is_harmless && line.split("feature = \"").skip(1).any(is_on)
}
