//! These tests cover `jangada sim`, which simulates clusters under faults that are drawn from a
//! seed.

use std::fs;

use crate::{isolate, jangada, text};

/// Runs the first seeds with all faults. `scripts/check simulation whole` runs hundreds.
fn assert_seeds_pass(count: u64, flags: &[&str]) {
    let seeds = format!("0..{count}");
    let output = jangada(&[&["sim", "--seeds", &seeds, "--json", "-"], flags].concat());
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["seeds"], count);
}

#[test]
fn simulated_clusters_violate_no_property() {
    assert_seeds_pass(20, &[]);
}

#[test]
fn simulated_whole_servers_violate_no_property() {
    assert_seeds_pass(6, &["--whole"]);
}

#[test]
fn a_debug_build_mentions_release_once_where_speed_matters() {
    for (command, matters) in [
        ("sim --seeds 0..2 --minutes 0.01", true),
        ("sim --whole --seeds 7 --steps 1", true),
        ("explore --servers 1", true),
        ("explore --servers 1 --quiet", false),
        ("sim --seeds 1 --print", false),
        ("console", false),
    ] {
        let output = jangada(&Vec::from_iter(command.split(' ')));
        let notes =
            [&output.stdout, &output.stderr].map(|it| text(it).matches("--release").count());
        assert_eq!(notes, [0, usize::from(matters && cfg!(debug_assertions))], "{command}");
    }
}

#[test]
fn reports_simulated_seeds() {
    let directory = tempfile::tempdir().unwrap();
    // A link to a new file stays one.
    let json = directory.path().join("link");
    let file = directory.path().join("report.json");
    std::os::unix::fs::symlink(&file, &json).unwrap();
    let json = json.to_str().unwrap();
    let output = jangada(&["sim", "--seeds", "3..7", "--minutes", "0.05", "--json", json]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let said = text(&output.stdout);
    assert!(said.ends_with("no violation\n") && said.contains("4 seeds in "), "{said}");
    assert!(said.contains(" virtual s, ") && said.contains("/64 (role, message) pairs"), "{said}");
    assert!(said.contains(", operator "), "{said}");
    let report: serde_json::Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    assert_eq!(report["seeds"], 4);
    assert_eq!(report["linearizability"]["unchecked"], 0);
    assert_eq!(report["linearizability"]["undecided"], 0);
    assert_eq!(report["linearizability"]["undecided_seeds"], serde_json::json!([]));
    assert_eq!(report["violations"], serde_json::json!([]));
    assert!(report["virtual_seconds"].as_f64().unwrap() >= 12.0, "{report}");
    assert!(report["wall_seconds"].as_f64().unwrap() > 0.0, "{report}");
    assert!(report["faults"]["crash"].is_u64(), "{report}");
    assert!(report["locks"]["taken"].is_u64() && said.contains("\nlocks: "), "{report}");
    let digest = report["digest"].as_str().unwrap();
    assert!(said.contains(&format!("digest {digest}")), "{said}");
}

#[test]
fn a_report_on_standard_output_has_it_to_itself() {
    let output = jangada(&["sim", "--seeds", "5", "--minutes", "0.01", "--json", "-"]);
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["seeds"], 1);
    assert!(text(&output.stderr).ends_with("no violation\n"), "{output:?}");
    assert_eq!(jangada(&["sim", "--json", "-", "--scenario", "-"]).status.code(), Some(2));
}

/// A world is a scenario, which runs like any other.
#[test]
fn a_printed_seed_runs_as_a_scenario() {
    let directory = tempfile::tempdir().unwrap();
    let output = jangada(&["sim", "--seeds", "5", "--minutes", "0.05", "--print"]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert!(text(&output.stdout).starts_with("# seed 5: "), "{output:?}");
    let file = directory.path().join("five.jangada");
    fs::write(&file, output.stdout).unwrap();
    let output = jangada(&["run", file.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
}

#[test]
fn single_seed_prints_its_profile() {
    let output = jangada(&["sim", "--seeds", "5", "--minutes", "0.02", "--profile", "network"]);
    let said = text(&output.stdout);
    assert!(
        said.starts_with("seed 5: ") && said.contains("profile network, a fault every "),
        "{said}"
    );
}

#[test]
fn invalid_arguments_are_explained() {
    for (arguments, part) in [
        (&["--seeds", "7..7"][..], "the range contains no seeds"),
        (&["--seeds", "a..b"], "`a` is not a seed; write 0..1000, or 7"),
        (
            &["--profile", "storm"],
            "expected one of calm, network, process, disk, clock, operator, everything",
        ),
        (&["--minutes", "0"], "from 0.01 to 60"),
        (&["--servers", "0"], "not in 1..=9"),
    ] {
        let output = jangada(&[&["sim"], arguments].concat());
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(text(&output.stderr).contains(part), "{part}: {output:?}");
    }
}

#[test]
fn rejects_unwritable_output_before_running() {
    let directory = tempfile::tempdir().unwrap();
    let earlier = directory.path().join("earlier");
    let fresh = directory.path().join("fresh");
    fs::write(&earlier, "found last week").unwrap();
    let here = directory.path().to_str().unwrap();
    for (option, path, what) in [
        ("--json", "/no/such/place", "report"),
        ("--scenario", "/no/such/place", "scenario"),
        ("--json", here, "report"),
    ] {
        let output = jangada(&["sim", "--seeds", "1", "--minutes", "0.01", option, path]);
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(output.stdout.is_empty(), "{output:?}");
        let complaint = format!("cannot write the {what} to {path}: ");
        assert!(text(&output.stderr).starts_with(&complaint), "{output:?}");
    }
    // Nothing is found, so nothing is written.
    for path in [&earlier, &fresh] {
        let scenario = ["--scenario", path.to_str().unwrap()];
        let seed = ["sim", "--seeds", "1", "--minutes", "0.01"];
        let output = jangada(&[&seed[..], &scenario].concat());
        assert_eq!(output.status.code(), Some(0), "{output:?}");
    }
    assert_eq!(fs::read_to_string(earlier).unwrap(), "found last week");
    assert!(!fresh.exists());
}

/// Otherwise, the simulation would seem to miss the bug.
#[cfg(not(feature = "museum"))]
#[test]
fn rejects_bug_without_museum_feature() {
    let sim = &["sim", "--seeds", "1", "--minutes", "0.01"][..];
    for arguments in
        [sim, &["run", "none.jangada"], &["replay", "7"], &["explore", "-q"], &["serve"], &[]]
    {
        let output = isolate(&mut std::process::Command::new(env!("CARGO_BIN_EXE_jangada")))
            .env("JANGADA_BUG", "votes-twice")
            .args(arguments)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(output.stdout.is_empty(), "{output:?}");
        let complaint = text(&output.stderr);
        assert!(complaint.contains("`cargo build --release --features museum`"), "{complaint}");
    }
}

#[test]
fn whole_servers_run_the_steps_that_are_named_and_repeat_them_exactly() {
    let run = |more: &[&str]| {
        let output =
            jangada(&[&["sim", "--whole", "--seeds", "7", "--steps", "1,3"], more].concat());
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        text(&output.stdout).to_owned()
    };
    let trace = run(&["--trace"]);
    assert_eq!([1, 2, 3].map(|it| trace.contains(&format!(" step {it} ("))), [true, false, true]);
    let report: serde_json::Value = serde_json::from_str(&run(&["--json", "-"])).unwrap();
    let end = format!("digest {}\nno violation\n", report["digest"].as_str().unwrap());
    assert!(trace.ends_with(&end), "{trace}");
}

#[test]
fn steps_that_a_seed_does_not_have_are_refused() {
    for flags in [&["--steps", "1,99"][..], &["--steps", "0", "--only", "kill"]] {
        let output = jangada(&[&["sim", "--whole", "--seeds", "7"], flags].concat());
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(text(&output.stderr).contains("no step"), "{output:?}");
    }
}

#[test]
fn printing_and_tracing_end_when_nobody_reads() {
    for (flag, code) in [("--print", 0), ("--trace", 141)] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut sim = std::process::Command::new(env!("CARGO_BIN_EXE_jangada"));
        isolate(&mut sim).args(["sim", "--whole", "--seeds", "0..1000000000", flag]).stdout(writer);
        assert_eq!(sim.status().unwrap().code(), Some(code));
    }
}

#[test]
fn the_flags_of_one_simulation_are_refused_in_the_other() {
    for flags in [&["--trace"][..], &["--whole", "--servers", "3"], &["--whole", "--only", "nap"]] {
        assert_eq!(jangada(&[&["sim"], flags].concat()).status.code(), Some(2), "{flags:?}");
    }
}
