//! The simulation of a program's own state machine.
//!
//! | file | contents |
//! |---|---|
//! | `random.rs` | what generators draw from |
//! | `world.rs` | turns a world of the file store into one of the machine |
//! | `run.rs` | runs a scenario, and names panics and broken invariants |
//! | `shrink.rs` | finds the few calls that matter |
//! | `counterexample.rs` | the report |

mod counterexample;
mod random;
mod run;
mod shrink;
#[cfg(test)]
mod tests;
mod world;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt, fs, io, panic, thread};

use bytes::Bytes;
use jangada_machine::{AnyMachine, Blueprint};
use jangada_script::{Json, MAX_LINE, Scenario, Statement, pluralize};
use serde::Serialize;

pub use counterexample::Counterexample;
pub use random::Random;
pub(crate) use world::Generators;

use self::counterexample::Origin;
use self::run::{INVARIANT, IS_BROKEN, Pause, Subject};
use self::world::Generator;
use super::tally::CallCounts;
use super::{Batch, Profile, Tally, World, WorldOptions};
use crate::run::read_scenario_for;

/// The environment variables: the seeds to run, and the one scenario to run instead.
const SEEDS_VARIABLE: &str = "JANGADA_SEEDS";
const SCENARIO_VARIABLE: &str = "JANGADA_SCENARIO";

const SEEDS: Range<u64> = 0..16;
const DURATION: Duration = Duration::from_secs(5);
const MAX_SERVERS: u64 = 9;
/// The most bytes of a command or a query as JSON. The rest of its line is shorter than the margin.
const MAX_JSON_BYTES: usize = MAX_LINE - 64;

type Invariant<S> = Arc<dyn Fn(&S) -> bool + Send + Sync>;
type Verdict = Result<Tally, Counterexample>;

/// Tests a state machine of your own in simulated clusters, amid all the faults that jangada itself
/// is tested with.
///
/// ```
/// use jangada_lab::Simulation;
/// use jangada_machine::Machine;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Stock(i64);
///
/// impl Machine for Stock {
///     const NAME: &str = "stock";
///     type Command = i64;
///     type Reply = bool;
///     type Query = ();
///     type Answer = i64;
///
///     fn apply(&mut self, change: i64) -> bool {
///         let is_possible = self.0 + change >= 0;
///         self.0 += if is_possible { change } else { 0 };
///         is_possible
///     }
///
///     fn query(&self, (): ()) -> i64 {
///         self.0
///     }
/// }
///
/// Simulation::<Stock>::new(|rng| rng.range(-9..=9))
///     .queries(|_| ())
///     .invariant("never negative", |stock| stock.0 >= 0)
///     .seeds(0..2)
///     .run();
/// ```
///
/// Each seed stands for a world of one to seven servers, in virtual time. Clients call the machine
/// while links, processes, disks and clocks fail, members change, and servers restart from
/// snapshots. A world fails if
///
/// - the machine panics, breaks an [invariant](Self::invariant), or, if it is on disk, returns an
///   error;
/// - two servers differ in a reply or in their states;
/// - the calls are not linearizable: a new copy of the machine, which applies the log and never sees
///   a snapshot, must give every reply and answer that a client got;
/// - the cluster makes no progress once the faults are over, or violates a property of Raft.
///
/// The failure is shrunk to a few lines, which are saved under `target/jangada/`. Its report has the
/// likely cause, and the command that replays it.
///
/// | Environment variable | Effect |
/// |---|---|
/// | `JANGADA_SEEDS=1000`, or `=1000..2000` | these [seeds](Self::seeds), in place of the test's own |
/// | `JANGADA_SCENARIO=FILE` | only this scenario, with panics and their backtraces printed |
#[must_use = "a simulation does nothing until it is `run`"]
pub struct Simulation<M: AnyMachine> {
    generators: Generators,
    invariants: Vec<(String, Invariant<M::State>)>,
    seeds: Range<u64>,
    options: WorldOptions,
    scenarios: Vec<PathBuf>,
}

impl<M: AnyMachine> Simulation<M> {
    /// Returns a simulation whose clients propose the commands that this function draws.
    ///
    /// Draw from few keys and small numbers, so that commands meet. Scenarios have them as JSON, in
    /// lines of at most 64 KiB.
    pub fn new(commands: impl Fn(&mut Random) -> M::Command + Send + Sync + 'static) -> Self {
        let commands = generator::<M, _>("command", commands, Blueprint::command_from_json);
        Self {
            generators: Generators { machine: M::NAME, commands, queries: None },
            invariants: Vec::new(),
            seeds: SEEDS,
            options: WorldOptions { fault_duration: Some(DURATION), ..WorldOptions::default() },
            scenarios: Vec::new(),
        }
    }

    /// Makes a third of the calls queries, which this function draws. They are linearizable, by
    /// lease or stale.
    pub fn queries(
        mut self,
        queries: impl Fn(&mut Random) -> M::Query + Send + Sync + 'static,
    ) -> Self {
        self.generators.queries =
            Some(generator::<M, _>("query", queries, Blueprint::query_from_json));
        self
    }

    /// Adds something that must be true of the state: on every server, after every command, and after
    /// every restore from a snapshot. `holds` may also `assert!`, to say more.
    pub fn invariant(
        mut self,
        name: impl Into<String>,
        holds: impl Fn(&M::State) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.invariants.push((name.into(), Arc::new(holds)));
        self
    }

    /// Sets the seeds, each of which is a world. The default is `0..16`.
    ///
    /// # Panics
    /// If there are none.
    #[track_caller]
    pub fn seeds(mut self, seeds: Range<u64>) -> Self {
        assert!(!seeds.is_empty(), "there are no seeds in {seeds:?}");
        self.seeds = seeds;
        self
    }

    /// Sets which faults there may be; by default, all. Servers restart from snapshots in every
    /// profile but [`Profile::Calm`].
    pub fn profile(mut self, profile: Profile) -> Self {
        self.options.profile = profile;
        self
    }

    /// Sets how many servers found each cluster. By default, that is drawn from the seed.
    ///
    /// # Panics
    /// Unless it is from 1 to 9.
    #[track_caller]
    pub fn servers(mut self, servers: u64) -> Self {
        assert!(
            (1..=MAX_SERVERS).contains(&servers),
            "a world has 1 to {MAX_SERVERS} servers, not {servers}"
        );
        self.options.servers = Some(servers);
        self
    }

    /// Sets for how long calls and faults go on in each world, in virtual time: by default for 5 s,
    /// with one or two hundred calls. Make it longer if the machine needs more to get interesting.
    ///
    /// # Panics
    /// Unless it is from a second to an hour.
    #[track_caller]
    pub fn duration(mut self, duration: Duration) -> Self {
        let possible = Duration::from_secs(1)..=Duration::from_secs(3600);
        assert!(
            possible.contains(&duration),
            "a world lasts from a second to an hour, not {duration:?}"
        );
        // Scenarios count in milliseconds.
        self.options.fault_duration = Some(super::world::ms(duration.as_millis() as u64));
        self
    }

    /// Adds a scenario file that is run before the seeds, such as that of a bug which must not come
    /// back.
    pub fn scenario(mut self, file: impl Into<PathBuf>) -> Self {
        self.scenarios.push(file.into());
        self
    }

    /// Runs the worlds on all processors, and prints what they have done.
    ///
    /// # Panics
    /// With the report, if one fails; and as [`check`](Self::check).
    #[track_caller]
    pub fn run(&self) {
        match self.check() {
            Ok(tally) => println!(
                "`{}` passes {}: {} commands, {} queries, {} faults, {} elections",
                M::NAME,
                pluralize(tally.seeds as usize, "world"),
                tally.writes,
                tally.reads,
                tally.faults.values().sum::<u64>(),
                tally.elections
            ),
            Err(counterexample) => panic!("{counterexample}\n"),
        }
    }

    /// Runs the worlds on all processors, and returns what has happened in them. It may be called in
    /// an async test, too.
    ///
    /// # Errors
    /// The failure of the lowest seed, shrunk.
    ///
    /// # Panics
    /// If a generator panics, or draws what cannot be sent or written as JSON; if an environment
    /// variable or a scenario file is invalid; or if no thread can be started.
    #[track_caller]
    pub fn check(&self) -> Result<Tally, Counterexample> {
        let caller = thread::current();
        // The harness names each thread after its test.
        let test = caller.name().filter(|name| *name != "main");
        // Worlds have runtimes of their own, which cannot start inside another.
        let checked = thread::scope(|scope| {
            let thread = thread::Builder::new().name("world".to_owned());
            let checking = thread.spawn_scoped(scope, || self.check_here(test))?;
            checking.join().unwrap_or_else(|panic| panic::resume_unwind(panic))
        });
        match checked {
            Ok(verdict) => verdict,
            Err(error) => panic!("cannot simulate `{}`: {error}", M::NAME),
        }
    }

    /// Returns the machine with its invariants: a copy that breaks one panics.
    #[doc(hidden)]
    pub fn blueprint(&self) -> Blueprint {
        let invariants = self.invariants.clone();
        Blueprint::observed::<M>(move |state| {
            for (name, holds) in &invariants {
                assert!(holds(state), "{INVARIANT}\"{name}\"{IS_BROKEN}");
            }
        })
    }

    fn check_here(&self, test: Option<&str>) -> io::Result<Verdict> {
        let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
        if let Some(file) = variable(SCENARIO_VARIABLE).map(PathBuf::from) {
            // One test may simulate several machines.
            return match machine_of(&file) {
                Some(other) if other != M::NAME => Ok(Ok(Tally::default())),
                _ => self.check_file(&file, test),
            };
        }
        let seeds = match variable(SEEDS_VARIABLE) {
            Some(text) => parse_seeds(&text.to_string_lossy()).map_err(io::Error::other)?,
            None => self.seeds.clone(),
        };
        for file in &self.scenarios {
            if let failed @ Err(_) = self.check_file(file, test)? {
                return Ok(failed);
            }
        }
        self.check_seeds(seeds, test)
    }

    fn check_file(&self, file: &Path, test: Option<&str>) -> io::Result<Verdict> {
        let subject = Subject { blueprint: self.blueprint(), is_quiet: false };
        let scenario = read_scenario_for(file, Some(&subject.blueprint));
        let scenario = scenario.map_err(|failure| io::Error::other(failure.to_string()))?;
        let outcome = subject.run(&scenario, BTreeMap::new(), Pause::UntilNextSecond)?;
        let Some(violation) = outcome.violation else { return Ok(Ok(outcome.tally)) };
        Ok(Err(Counterexample::new(M::NAME, scenario, violation, &Origin::File(file), test)))
    }

    fn check_seeds(&self, seeds: Range<u64>, test: Option<&str>) -> io::Result<Verdict> {
        let subject = Subject { blueprint: self.blueprint(), is_quiet: true };
        let (generators, running, first) = (self.generators.clone(), subject.clone(), seeds.start);
        let expand = move |seed, options| World::expand_for(Some(&generators), seed, options);
        let run = move |world: &World| {
            let pause = if world.seed == first { Pause::UntilNextSecond } else { Pause::Short };
            let outcome = running.run(&world.scenario, world.faults_by_step.clone(), pause)?;
            Ok((outcome, CallCounts::default()))
        };
        let jobs = thread::available_parallelism().map_or(1, usize::from);
        let batch = Batch { seeds, options: self.options, jobs, keep_going: false };
        let report = batch.run_with(expand, run, batch.patience(), |_| {})?;
        let Some(failed) = report.failed.first() else { return Ok(Ok(report.tally)) };
        let shrunk = shrink::shrink(&subject, &self.generators, failed)?;
        let origin = Origin::World { seed: failed.world.seed, scenario: &failed.world.scenario };
        Ok(Err(Counterexample::new(M::NAME, shrunk.scenario, shrunk.violation, &origin, test)))
    }
}

impl<M: AnyMachine> fmt::Debug for Simulation<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation")
            .field("machine", &M::NAME)
            .field("seeds", &self.seeds)
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

/// Returns a generator of the JSON of what `draw` returns. It panics unless `read` takes that.
fn generator<M: AnyMachine, T: Serialize + 'static>(
    kind: &'static str,
    draw: impl Fn(&mut Random) -> T + Send + Sync + 'static,
    read: fn(&Blueprint, &str) -> Result<Bytes, String>,
) -> Generator {
    let machine = Blueprint::of::<M>();
    let to_json = move |value: &T| {
        let text =
            serde_json::to_string(value).map_err(|error| format!("it has no JSON: {error}"))?;
        let json = Json::parse(&text).map_err(|error| error.to_string())?;
        if json.as_str().len() > MAX_JSON_BYTES {
            return Err(format!(
                "its JSON has more than {MAX_JSON_BYTES} bytes; draw smaller ones"
            ));
        }
        read(&machine, json.as_str()).map_err(|error| format!("{json} is refused: {error}"))?;
        Ok(json)
    };
    Arc::new(move |random| {
        let json = to_json(&draw(random));
        json.unwrap_or_else(|reason| panic!("cannot simulate a {kind} of `{}`: {reason}", M::NAME))
    })
}

/// Returns the machine that a scenario file names.
fn machine_of(file: &Path) -> Option<String> {
    // A pipe can be read only once.
    let bytes = file.is_file().then(|| fs::read(file))?.ok()?;
    match Scenario::parse(&bytes).ok()?.statements().into_iter().next()? {
        (_, Statement::Machine(name)) => Some(name),
        _ => None,
    }
}

fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let (start, end) = text.split_once("..").unwrap_or(("0", text));
    let number = |text| jangada_text::trim(text).parse::<u64>().ok();
    let seeds = number(start).zip(number(end)).map(|(start, end)| start..end);
    seeds.filter(|seeds| !seeds.is_empty()).ok_or_else(|| {
        format!("{SEEDS_VARIABLE} is {text:?}; write how many seeds, as 1000, or which, as 7..9")
    })
}
