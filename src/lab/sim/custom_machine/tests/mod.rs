//! These tests simulate a bank with the bugs that users write. Each bug takes a few commands in
//! order, and the simulation must find it.

#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "these are the bugs")]

mod on_disk;
mod queue;
mod upgrades;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::process::Command as Process;
use std::time::{SystemTime, UNIX_EPOCH};

use jangada_machine::Machine;
use serde::Deserialize;

use super::*;
use crate::sim::Fault;

const CORRECT: u8 = 0;
/// The bonus goes to whichever account a `HashMap` has first.
const ITERATES: u8 = 1;
/// Closing a frozen account gives a receipt with the time, in milliseconds.
const READS_THE_CLOCK: u8 = 2;
/// The time at which an account is frozen is kept, in seconds, and never shown.
const KEEPS_THE_SECOND: u8 = 3;
/// Snapshots do not say which accounts are frozen.
const FORGETS: u8 = 4;
/// The money of a closed account is divided among the others, even if there are none.
const PANICS: u8 = 5;
/// A transfer to the same account is paid in, but not out.
const MINTS: u8 = 6;
/// Nobody can look at a frozen account.
const PANICS_IN_A_QUERY: u8 = 7;

#[derive(Default, Serialize, Deserialize)]
struct Bank<const BUG: u8> {
    accounts: HashMap<String, u64>,
    frozen: HashSet<String>,
    #[serde(skip)]
    frozen_in_memory: HashSet<String>,
    frozen_at: u64,
    total: u64,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Open(String),
    Deposit(String, u64),
    Transfer(String, String, u64),
    Freeze(String),
    Close(String),
    Bonus,
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap()
}

impl<const BUG: u8> Bank<BUG> {
    fn frozen(&mut self) -> &mut HashSet<String> {
        if BUG == FORGETS { &mut self.frozen_in_memory } else { &mut self.frozen }
    }

    fn is_balanced(&self) -> bool {
        self.accounts.values().sum::<u64>() == self.total
    }

    fn balance(&mut self, name: &str) -> Result<u64, String> {
        let balance = *self.accounts.get(name).ok_or("no such account")?;
        if self.frozen().contains(name) { Err("frozen".to_owned()) } else { Ok(balance) }
    }

    fn deposit(&mut self, name: &str, amount: u64) -> Result<String, String> {
        let balance = self.balance(name)? + amount;
        self.total += amount;
        self.accounts.insert(name.to_owned(), balance);
        Ok(format!("{name} has {balance}"))
    }

    fn close(&mut self, name: &str) -> Result<String, String> {
        let left = self.accounts.remove(name).ok_or("no such account")?;
        let others = self.accounts.len() as u64;
        let share = if BUG == PANICS && left > 0 { left / others } else { left / others.max(1) };
        for balance in self.accounts.values_mut() {
            *balance += share;
        }
        self.total -= left - share * others;
        if self.frozen().remove(name) && BUG == READS_THE_CLOCK {
            Ok(format!("closed at {}", now().as_millis()))
        } else {
            Ok("closed".to_owned())
        }
    }
}

impl<const BUG: u8> Machine for Bank<BUG> {
    const NAME: &str = "bank";
    type Command = Command;
    type Reply = Result<String, String>;
    type Query = String;
    /// Its order differs from one copy to the next, which is no bug.
    type Answer = (Option<u64>, HashSet<String>);

    fn apply(&mut self, command: Command) -> Self::Reply {
        match command {
            Command::Open(name) => Ok(self.accounts.entry(name).or_default().to_string()),
            Command::Deposit(name, amount) => self.deposit(&name, amount),
            Command::Transfer(from, to, amount) => {
                let left = self.balance(&from)?.checked_sub(amount).ok_or("overdrawn")?;
                let received = self.balance(&to)? + amount;
                if from != to || BUG == MINTS {
                    self.accounts.extend([(from, left), (to, received)]);
                }
                Ok("done".to_owned())
            }
            Command::Freeze(name) => {
                self.balance(&name)?;
                self.frozen().insert(name);
                self.frozen_at = if BUG == KEEPS_THE_SECOND { now().as_secs() } else { 0 };
                Ok("frozen".to_owned())
            }
            Command::Close(name) => self.close(&name),
            Command::Bonus => {
                let mut names = self.accounts.keys();
                let first = if BUG == ITERATES { names.next() } else { names.min() };
                let first = first.ok_or("no account")?.clone();
                Ok(format!("{first} wins"))
            }
        }
    }

    fn query(&self, name: String) -> Self::Answer {
        assert!(BUG != PANICS_IN_A_QUERY || !self.frozen.contains(&name), "{name} is frozen");
        (self.accounts.get(&name).copied(), self.accounts.keys().cloned().collect())
    }
}

fn name(rng: &mut Random) -> String {
    rng.choose(&["ada", "bob", "cyd"]).to_owned()
}

fn command(rng: &mut Random) -> Command {
    match rng.range(0..12) {
        0..3 => Command::Open(name(rng)),
        3..6 => Command::Deposit(name(rng), rng.range(5..10)),
        6..8 => Command::Transfer(name(rng), name(rng), rng.range(1..5)),
        8 => Command::Freeze(name(rng)),
        9..11 => Command::Close(name(rng)),
        _ => Command::Bonus,
    }
}

fn bank<const BUG: u8>() -> Simulation<Bank<BUG>> {
    Simulation::new(command).queries(name).invariant("no money is made", Bank::is_balanced)
}

/// Requires that a bug is found, and shrunk to a file that fails alike with it and passes without
/// it. Returns the report.
fn find_in(faulty: &Simulation<impl AnyMachine>, correct: &Simulation<impl AnyMachine>) -> String {
    let found = faulty.check().unwrap_err();
    println!("{found}");
    assert!((3..=10).contains(&found.orders()), "{found}");
    let file = found.file().unwrap();
    let again = faulty.check_file(file, None).unwrap().unwrap_err();
    assert_eq!(again.violation().property, found.violation().property);
    assert_eq!(again.scenario().to_string(), found.scenario().to_string());
    correct.check_file(file, None).unwrap().unwrap();
    fs::remove_file(file).unwrap();
    found.to_string()
}

fn find<const BUG: u8>() -> String {
    find_in(&bank::<BUG>(), &bank::<CORRECT>())
}

#[track_caller]
fn assert_has(report: &str, parts: &[&str]) {
    for part in parts {
        assert!(report.contains(part), "no {part:?} in {report}");
    }
}

#[test]
fn correct_machine_passes_although_it_has_hash_maps() {
    let tally = bank::<CORRECT>().check().unwrap();
    assert!(tally.seeds >= SEEDS.end, "{tally:?}");
    assert!(tally.writes > 500 && tally.reads > 200 && tally.unknown > 0, "{tally:?}");
    let profiles = Fault::ALL.iter().filter(|fault| tally.faults[fault.name()] > 0);
    assert_eq!(BTreeSet::from_iter(profiles.map(|fault| fault.profile().name())).len(), 5);
}

#[test]
fn finds_iteration_over_a_hash_map() {
    let parts = ["inconsistent", "`propose \"Bonus\"` returns {\"Ok\":", "over a HashMap"];
    assert_has(&find::<ITERATES>(), &parts);
}

#[test]
fn finds_a_clock_in_apply() {
    assert_has(&find::<READS_THE_CLOCK>(), &["inconsistent", "closed at", "read a clock"]);
}

#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn finds_a_clock_that_counts_seconds_and_only_changes_the_state() {
    assert_has(&find::<KEEPS_THE_SECOND>(), &["S1 has another state", "Freeze", "read a clock"]);
}

#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn finds_a_field_that_is_missing_from_the_snapshot() {
    assert_has(&find::<FORGETS>(), &["frozen", "\n    snapshot all\n", "#[serde(skip)]"]);
}

#[test]
fn finds_a_panic() {
    let parts =
        ["`bank` panics at ", file!(), "attempt to divide by zero", "refuse it in the reply"];
    assert_has(&find::<PANICS>(), &parts);
}

#[test]
fn finds_a_panic_in_a_query() {
    assert_has(&find::<PANICS_IN_A_QUERY>(), &["`bank` panics at ", " is frozen", "\n    query "]);
}

#[test]
fn finds_a_broken_invariant() {
    assert_has(&find::<MINTS>(), &["the invariant \"no money is made\" is broken", "Transfer"]);
}

/// No command follows the restore.
#[test]
fn invariants_are_checked_after_a_restore() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("restore.jangada");
    let text = "servers 1\nmachine bank\npropose Open ada\npropose Freeze ada\npropose Open bob\n\
                snapshot 1\nwait 10ms\ncrash 1\nrecover 1\nwait 1s";
    fs::write(&file, text).unwrap();
    let is_frozen =
        |bank: &Bank<FORGETS>| bank.accounts.len() < 2 || bank.frozen_in_memory.contains("ada");
    let found = bank().scenario(&file).invariant("ada is frozen", is_frozen).check().unwrap_err();
    assert_eq!((found.seed(), found.file()), (None, Some(&*file)));
    assert_has(&found.to_string(), &["\"ada is frozen\" is broken", "#[serde(skip)]"]);
}

/// Runs itself twice, as a user would: to get the report, and with the command in that.
#[test]
fn report_is_the_only_output_and_its_command_replays_the_failure() {
    if env::var_os("FAIL_AS_A_USERS_TEST").is_some() {
        return bank::<PANICS>().run();
    }
    let test = thread::current().name().unwrap().to_owned();
    let fail = |arguments: &[&str], scenario: &str| {
        let mut process = Process::new(env::current_exe().unwrap());
        process.args(arguments).env("FAIL_AS_A_USERS_TEST", "1").env(SCENARIO_VARIABLE, scenario);
        let output = process.env("RUST_BACKTRACE", "0").output().unwrap();
        assert!(!output.status.success());
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let output = fail(&["--exact", &test], "");
    assert_eq!(output.matches("panicked at").count(), 1, "{output}");
    let command = output.lines().find_map(|line| line.split_once("JANGADA_SCENARIO=")).unwrap().1;
    let (file, command) = command.split_once(" cargo test ").unwrap();
    let file = file.trim_matches(['\'', ';']);
    let (_, arguments) = command.split_once("-- ").unwrap();
    let replayed = fail(&Vec::from_iter(arguments.split(' ')), file);
    fs::remove_file(file).unwrap();
    let from = |output: &str, start| {
        let lines = output.lines().skip_while(|line| !line.starts_with(start));
        Vec::from_iter(lines.take(3).map(str::to_owned))
    };
    for start in ["`bank` panics", "    machine bank", "To replay"] {
        assert_eq!(from(&replayed, start).len(), 3, "{replayed}");
        assert_eq!(from(&replayed, start), from(&output, start));
    }
    assert!(replayed.contains("The scenario has") && output.contains("shrunk to"), "{replayed}");
}

#[test]
fn worlds_are_scenarios_that_need_no_generator() {
    let generators = bank::<CORRECT>().generators();
    let options = bank::<CORRECT>().options;
    for seed in 0..24 {
        let world = World::expand_for(Some(&generators), seed, options);
        assert_eq!(world, World::expand_for(Some(&generators), seed, options));
        let text = world.scenario.to_string();
        assert_eq!(Scenario::parse(text.as_bytes()).unwrap(), world.scenario);
        assert_has(
            &text,
            &["\nmachine bank\n", " propose ", " query ", "try snapshot", "try recover"],
        );
        assert!(text.ends_with("\nexpect linearizable\n") && !text.contains("clients"), "{text}");
    }
}

#[test]
fn runs_inside_a_runtime() {
    let simulation = bank::<CORRECT>().seeds(5..6).servers(2).profile(Profile::Calm);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let tally = runtime.block_on(async { simulation.duration(Duration::from_secs(1)).check() });
    assert_eq!(tally.unwrap().faults.values().sum::<u64>(), 0);
}

#[test]
#[should_panic = "cannot simulate a command of `bank`: its JSON has more than"]
fn command_that_fits_into_no_line_is_refused() {
    Simulation::<Bank<CORRECT>>::new(|_| Command::Open("x".repeat(MAX_LINE))).run();
}

#[test]
fn seeds_are_a_count_or_a_range() {
    assert_eq!((parse_seeds("1000"), parse_seeds(" 7..9 ")), (Ok(0..1000), Ok(7..9)));
    for wrong in ["0", "9..7", "many", "..", "-1"] {
        assert!(parse_seeds(wrong).unwrap_err().contains("a number of seeds"), "{wrong}");
    }
}
