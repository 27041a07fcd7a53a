//! Checks the dependencies of jangada: they have an allowed licence, come from crates.io with a
//! version requirement, and are not banned. Also checks the profiles with which they are built.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use spdx::{Expression, LicenseReq, ParseMode};

/// The allowed licences, whether a dependency has them today or not.
const LICENCES: &[&str] = &[
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "CC0-1.0",
    "ISC",
    "MIT",
    "MIT-0",
    "Unicode-3.0",
    "Zlib",
];

const BANNED: &[(&str, &str)] = &[
    ("bincode", "unmaintained; the log and the network speak postcard"),
    ("openssl", "TLS is rustls: nothing to install, nothing to link"),
    ("openssl-sys", "TLS is rustls: nothing to install, nothing to link"),
    ("async-std", "unmaintained; the runtime is tokio, through actix"),
];

const CRATES_IO: &str = "registry+https://github.com/rust-lang/crates.io-index";

/// Every package that a build for any platform may need.
fn packages() -> Vec<Value> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--locked", "--all-features", "--format-version", "1"]);
    let output = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).output().expect("cargo runs tests");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("it was asked for JSON");
    metadata["packages"].as_array().expect("metadata lists packages").clone()
}

/// Returns what is wrong with a package, if anything is.
fn fault(package: &Value) -> Option<String> {
    let text = |field: &str| package[field].as_str().unwrap_or_default();
    if let Some((_, why)) = BANNED.iter().find(|(name, _)| *name == text("name")) {
        return Some(format!("it is banned: {why}"));
    }
    let licence = match Expression::parse_mode(text("license"), ParseMode::LAX) {
        Ok(licence) => licence,
        Err(error) => return Some(format!("its licence cannot be read: {error}")),
    };
    let welcome = |needed: &LicenseReq| LICENCES.contains(&needed.to_string().as_str());
    if !licence.evaluate(welcome) {
        return Some(format!("its licence is {licence}"));
    }
    let mut dependencies = package["dependencies"].as_array().into_iter().flatten();
    // A crate depends on itself, without a version, to give its tests a feature.
    if let Some(any) = dependencies.find(|it| it["req"] == "*" && it["name"] != package["name"]) {
        return Some(format!("it takes any version of {}", any["name"]));
    }
    let ours = text("name").starts_with("jangada") && package["source"].is_null();
    let elsewhere = !ours && text("source") != CRATES_IO;
    elsewhere.then(|| format!("it comes from {}", package["source"]))
}

#[test]
fn dependencies_have_allowed_licences_and_sources() {
    let packages = packages();
    assert!(packages.len() > 100, "{} packages", packages.len());
    let faults: Vec<_> = packages
        .iter()
        .filter_map(|package| Some(format!("{}: {}", package["name"], fault(package)?)))
        .collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// Returns the lines of a manifest from the profile `dist` on, without comments.
fn profiles(manifest: &str) -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(manifest);
    let text = fs::read_to_string(path).expect("manifests can be read");
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.skip_while(|line| *line != "[profile.dist]").map(str::to_owned).collect()
}

/// Otherwise, `scripts/check benches` would build most of the libraries once more.
#[test]
fn cluster_benchmark_uses_same_profiles() {
    let jangada = profiles("Cargo.toml");
    assert!(jangada.contains(&"[profile.dev]".to_owned()));
    assert_eq!(profiles("benches/cluster/Cargo.toml"), jangada);
}

#[test]
fn rejects_forbidden_dependencies() {
    let package = |name: &str, license: &str, source: &str| {
        fault(&serde_json::json!({ "name": name, "license": license, "source": source }))
    };
    assert_eq!(package("a", "GPL-3.0-only OR (MIT AND ISC)", CRATES_IO), None);
    for (name, licence, source, expected) in [
        ("a", "MIT AND GPL-3.0-only", CRATES_IO, "its licence is MIT AND GPL-3.0-only"),
        ("a", "", CRATES_IO, "its licence cannot be read"),
        ("a", "MIT", "git+https://example.org/a", "it comes from"),
        ("bincode", "MIT", CRATES_IO, "it is banned"),
    ] {
        let fault = package(name, licence, source).unwrap_or_default();
        assert!(fault.contains(expected), "{name} {licence} {source}: {fault}");
    }
    let careless = serde_json::json!({
        "name": "a", "license": "MIT", "source": CRATES_IO,
        "dependencies": [{ "name": "b", "req": "^1" }, { "name": "c", "req": "*" }],
    });
    assert_eq!(fault(&careless).as_deref(), Some("it takes any version of \"c\""));
}
