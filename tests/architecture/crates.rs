//! Checks what a program has to compile that depends on one crate of the workspace. Cargo keeps a
//! crate from using another that its manifest does not name; this keeps the manifests as they are.

use std::collections::BTreeSet;
use std::process::Command;

/// The crates that are built for this one with its default features, including itself.
fn built_for(name: &str) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--edges", "normal,build", "--prefix", "none", "-p", name]);
    let output = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).output().expect("cargo runs tests");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8(output.stdout).expect("cargo prints UTF-8");
    // Two versions of a crate are two crates.
    lines.lines().map(|line| line.split(' ').take(2).collect::<Vec<_>>().join(" ")).collect()
}

fn uses(user: &str, used: &str) -> bool {
    built_for(user).iter().any(|built| built.split(' ').next() == Some(used))
}

#[test]
fn the_core_and_the_actors_are_light() {
    for (name, most) in [("jangada-raft", 15), ("jangada-actors", 80), ("jangada-machine", 85)] {
        let built = built_for(name);
        assert!(built.len() <= most, "{name} needs {} crates: {built:?}", built.len());
    }
}

/// What a program with a machine of its own depends on, and what its tests do.
#[test]
fn a_node_and_its_laboratory_need_neither_the_console_nor_s3() {
    let heavy = ["jangada-console", "jangada-web", "rustyline", "jangada-s3", "quick-xml"];
    let heavy_in = |name| {
        let built = built_for(name);
        let is_built = |it: &&str| built.iter().any(|built| built.split(' ').next() == Some(it));
        heavy.into_iter().filter(is_built).collect::<Vec<_>>()
    };
    assert_eq!([heavy_in("jangada-node"), heavy_in("jangada-lab")], [[""; 0]; 2]);
    assert_eq!(heavy_in("jangada"), heavy);
    assert!(!uses("jangada-node", "jangada-lab"));
}

/// It would be on for all of the program, and slow down each reading of the clock.
#[test]
fn only_crates_with_virtual_time_turn_on_the_test_clock_of_tokio() {
    let has_test_clock = |name| {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["tree", "--locked", "--edges", "normal", "--format", "{p} {f}", "-p", name]);
        cargo.arg("--no-default-features");
        let output =
            cargo.current_dir(env!("CARGO_MANIFEST_DIR")).output().expect("cargo runs tests");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout)
            .lines()
            .any(|it| it.contains(" tokio v") && it.contains("test-util"))
    };
    assert_eq!(["jangada", "jangada-actors", "jangada-lab"].map(has_test_clock), [true; 3]);
    let without = ["jangada-engine", "jangada-node", "jangada-client", "jangada-daemon"];
    assert_eq!(without.map(has_test_clock), [false; 4]);
}

#[test]
fn crates_do_without_each_other() {
    for (user, used) in [
        ("jangada-daemon", "jangada-lab"),
        ("jangada-lab", "jangada-daemon"),
        ("jangada-lab", "rustls"),
        ("jangada-client", "jangada-daemon"),
        ("jangada-client", "actix-web"),
        ("jangada-s3", "actix-web"),
        ("jangada-s3", "rustls"),
        ("jangada-daemon", "quick-xml"),
        ("jangada-machine", "rustls"),
        ("jangada-host", "jangada-machine"),
        ("jangada-node", "jangada-console"),
        ("jangada-node", "jangada-daemon"),
        ("jangada-node", "jangada-lab"),
        ("jangada-node", "quick-xml"),
        ("jangada-files", "jangada-raft"),
        ("jangada-storage", "tokio"),
        ("jangada-invariants", "tokio"),
        ("jangada-net", "actix"),
    ] {
        assert!(!uses(user, used), "{user} uses {used}");
    }
    assert!(uses("jangada-daemon", "jangada-host") && uses("jangada-node", "jangada-host"));
}
