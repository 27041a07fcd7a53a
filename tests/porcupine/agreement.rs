//! `jangada check-history` and Porcupine, a checker by other authors, must give the same verdict on
//! every history that both can decide. The histories come from the simulation and from the torture
//! tests, and each is also checked with forgeries.
//!
//! `JANGADA` names the program, and `JANGADA_HISTORIES` the folder with the torture tests'
//! histories.

mod forgery;
mod history;
mod judge;
mod simplify;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use forgery::Forgery;
use history::Call;
use judge::Verdict;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

/// How many times each forgery is applied to each history.
const FORGERIES: usize = 2;

fn jangada() -> Command {
    Command::new(env::var_os("JANGADA").expect("JANGADA names the program"))
}

fn own_verdict(calls: &[Call], folder: &Path) -> Verdict {
    let path = folder.join("checked.jsonl");
    history::write(&path, calls);
    let output = jangada().arg("check-history").arg(path).output().expect("jangada starts");
    match output.status.code() {
        Some(0) => Verdict::Linearizable,
        Some(1) => Verdict::Violated,
        Some(3) => Verdict::Undecided,
        _ => panic!("{output:?}"),
    }
}

/// Counts the verdicts on which both checkers agree, for each forgery and for the originals.
#[derive(Default, Debug)]
struct Tally(BTreeMap<(Option<Forgery>, Verdict), usize>);

impl Tally {
    /// Has both checkers judge a history that is linearizable, and forgeries of it.
    fn compare_all(&mut self, name: &str, calls: &[Call]) {
        let verdict = self.compare(name, calls, None);
        assert_ne!(verdict, Verdict::Violated, "{name}");

        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        for forgery in Forgery::ALL {
            let forged = (0..1000).filter_map(|_| forgery.apply(calls, rng));
            for calls in forged.take(FORGERIES) {
                self.compare(name, &calls, Some(forgery));
            }
        }
    }

    fn compare(&mut self, name: &str, calls: &[Call], forgery: Option<Forgery>) -> Verdict {
        let folder = tempfile::tempdir().expect("a temporary folder can be created");
        let verdict = match (own_verdict(calls, folder.path()), judge::judge(calls)) {
            (Verdict::Undecided, _) | (_, Verdict::Undecided) => Verdict::Undecided,
            (own, other) if own == other => own,
            (own, other) => panic!(
                "{name} with {forgery:?}: jangada finds {own:?}, and Porcupine {other:?}; see {}",
                folder.keep().display()
            ),
        };
        *self.0.entry((forgery, verdict)).or_default() += 1;
        verdict
    }

    fn count(&self, forgery: Option<Forgery>, verdict: Verdict) -> usize {
        self.0.get(&(forgery, verdict)).copied().unwrap_or(0)
    }
}

/// Runs a seed of the simulation, and returns its history.
fn history_of_seed(seed: u64) -> Vec<Call> {
    let folder = tempfile::tempdir().expect("a temporary folder can be created");
    let scenario = folder.path().join("world.jangada");
    let history = folder.path().join("history.jsonl");

    let printed = jangada().args(["sim", "--print", "--seeds", &seed.to_string()]).output();
    fs::write(&scenario, printed.expect("jangada starts").stdout).expect("the folder is writable");
    let output = jangada().arg("run").arg("--history").args([&history, &scenario]).output();
    let output = output.expect("jangada starts");
    assert!(output.status.success(), "seed {seed}: {output:?}");
    history::read(&history)
}

#[test]
fn both_checkers_agree_on_simulated_histories() {
    let mut tally = Tally::default();
    // The worlds of even seeds have no locks.
    let seeds = (0..80).step_by(2);
    for seed in seeds.clone() {
        tally.compare_all(&format!("seed {seed}"), &history_of_seed(seed));
    }
    println!("{tally:#?}");

    // Agreement would mean little if Porcupine seldom decided, or if no forgery were a violation.
    assert!(tally.count(None, Verdict::Linearizable) > seeds.count() / 2);
    for forgery in Forgery::ALL {
        let has_violations = tally.count(Some(forgery), Verdict::Violated) > 0;
        assert_eq!(has_violations, forgery != Forgery::UnknownWrite, "{forgery:?}");
    }
}

#[test]
fn both_checkers_agree_on_the_histories_of_real_servers() {
    let folder = env::var_os("JANGADA_HISTORIES").expect("JANGADA_HISTORIES names a folder");
    let mut tally = Tally::default();
    for file in fs::read_dir(folder).expect("the folder exists") {
        let path = file.expect("the folder can be read").path();
        tally.compare_all(&path.display().to_string(), &history::read(&path));
    }
    println!("{tally:#?}");
    assert!(tally.count(None, Verdict::Linearizable) > 0, "no history was decided");
}
