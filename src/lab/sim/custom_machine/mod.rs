//! A [`Simulation`] tests a custom state machine under the same random faults as the file store.
//! The user's test supplies the properties to check, and *generators*: functions that *draw*
//! (randomly generate) one command or query at a time.
//!
//! Each seed expands to a *world*: a scenario with a cluster, its clients' calls and its faults.
//! This file has the builder, and its entry point `check_here`. That function runs one world for
//! each seed. It then *shrinks* the first failure, by removing the lines that the failure does not
//! need. The short scenario that remains is reported as a [`Counterexample`].
//!
//! | file | contents |
//! |---|---|
//! | `random.rs` | the random source for generators |
//! | `past.rs` | generators that see earlier replies, and how their calls are regenerated |
//! | `world.rs` | adapts a file store scenario to the custom state machine |
//! | `run.rs` | runs a scenario, and names panics and broken invariants |
//! | `properties.rs` | checks what each command does |
//! | `upgrade.rs` | compares an old and a new program |
//! | `coverage.rs` | counts commands and replies, and warns of those that never occurred |
//! | `shrink.rs` | finds the few calls that matter |
//! | `counterexample.rs` | the report of a failure |

mod counterexample;
mod coverage;
mod past;
mod properties;
mod random;
mod run;
mod shrink;
#[cfg(test)]
mod tests;
mod upgrade;
mod world;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{env, fmt, fs, io, panic, thread};

use bytes::Bytes;
use easy_ext::ext;
use jangada_machine::AnyMachine;
use jangada_machine::internal::{Blueprint, Shapes};
use jangada_script::Scenario;
use jangada_script::internal::prelude::*;
use jangada_script::internal::{Json, MAX_LINE, Statement};
use serde::Serialize;

pub use counterexample::Counterexample;
pub use coverage::Coverage;
pub use past::{Exchange, Past};
pub use properties::Step;
pub use random::Random;
pub(crate) use world::Generators;

use self::counterexample::Origin;
use self::coverage::Counts;
use self::past::{Draw, SharedRecord};
use self::properties::Property;
use self::run::{INVARIANT, IS_BROKEN, Pause, Review, Subject};
use self::upgrade::Upgrade;
use self::world::Generator;
use super::tally::CallCounts;
use super::{Batch, Profile, Tally, World, WorldOptions};
use crate::run::scenario_file::read_scenario_for;

/// The environment variable that overrides the seeds to run.
const SEEDS_VARIABLE: &str = "JANGADA_SEEDS";
/// The environment variable that names a single scenario file to run instead of the seeds.
const SCENARIO_VARIABLE: &str = "JANGADA_SCENARIO";

/// The seeds that a simulation runs by default.
const SEEDS: Range<u64> = 0..16;
/// How long the calls and faults of a world continue by default.
const DEFAULT_DURATION: Duration = Duration::from_secs(5);
const MAX_SERVERS: u64 = 9;
/// The maximum size of a command or a query as JSON. The JSON must fit into one line of a scenario,
/// and 64 bytes are enough for the rest of that line.
const MAX_JSON_BYTES: usize = MAX_LINE - 64;

/// A condition that must hold for every state.
type Invariant<S> = Arc<dyn Fn(&S) -> bool + Send + Sync>;
/// The result of a simulation: what it has exercised if it passes, or else the failure.
type CheckResult = Result<Coverage, Counterexample>;

/// Tests your own state machine in simulated clusters, under all the faults that jangada itself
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
/// - the machine panics, breaks an [invariant](Self::invariant) or a [property](Self::property),
///   or, if it is on disk, returns an error;
/// - two servers differ in a reply or in their states;
/// - the calls are not linearizable: a new copy of the machine, which applies the log and never
///   sees a snapshot, must reproduce every reply and answer that a client received;
/// - the machine behaves differently from the old program that it
///   [upgrades](Self::upgrade_from);
/// - the cluster makes no progress once the faults are over, leaves an alarm overdue, or violates a
///   property of Raft.
///
/// If the machine [uses time](jangada_machine::Machine::USES_TIME), all clocks are set forward
/// about once a second, so that the machine's timeouts expire. Each jump is between a second and a
/// day long.
///
/// The seed controls neither a `HashMap`'s order nor the system clock. To catch a machine that
/// depends on either, a short log is applied to up to 32 copies after some real time has passed. A
/// machine that reads only the minute or the date is not caught. A state or an answer may contain a
/// `HashMap` or a `HashSet`, but a reply must not, because replies are compared by their bytes.
///
/// A failure is shrunk to a few lines, which are saved under `target/jangada/`. Its report has the
/// likely cause, and the command that replays it.
///
/// | Environment variable | Effect |
/// |---|---|
/// | `JANGADA_SEEDS=1000`, or `=1000..2000` | these [seeds](Self::seeds), not the test's own |
/// | `JANGADA_SCENARIO=FILE` | only this scenario, with panics and backtraces printed |
#[must_use = "a simulation does nothing until it is `run`"]
pub struct Simulation<M: AnyMachine> {
    /// The generator of commands.
    commands: Draw<M>,
    /// The generator of queries, or `None` if the clients send only commands.
    queries: Option<Draw<M>>,
    /// Whether a generator receives the `Past`. If so, calls must be generated while a world runs,
    /// instead of in advance.
    uses_past: bool,
    invariants: Vec<(String, Invariant<M::State>)>,
    properties: Vec<(String, Property<M>)>,
    upgrade: Option<Upgrade>,
    seeds: Range<u64>,
    options: WorldOptions,
    /// The scenario files to run before the seeds.
    scenarios: Vec<PathBuf>,
}

impl<M: AnyMachine> Simulation<M> {
    /// Returns a simulation whose clients propose the commands that the function `commands`
    /// generates.
    ///
    /// Use few keys and small numbers, so that commands often affect the same data. Scenarios store
    /// the commands as JSON, in lines of at most 64 KiB.
    pub fn new(commands: impl Fn(&mut Random) -> M::Command + Send + Sync + 'static) -> Self {
        Self { uses_past: false, ..Self::with_past(move |rng, _| commands(rng)) }
    }

    /// Returns a simulation whose generator also sees the time and the earlier replies, for
    /// commands that need a value from them.
    ///
    /// ```
    /// use std::collections::BTreeSet;
    ///
    /// use jangada_lab::Simulation;
    /// use jangada_machine::{Context, Machine};
    /// use serde::{Deserialize, Serialize};
    ///
    /// #[derive(Default, Serialize, Deserialize)]
    /// struct Tickets(BTreeSet<u64>);
    ///
    /// #[derive(Serialize, Deserialize)]
    /// enum Command {
    ///     Buy,
    ///     Use(u64),
    /// }
    ///
    /// impl Machine for Tickets {
    ///     const NAME: &str = "tickets";
    ///     type Command = Command;
    ///     type Reply = Option<u64>;
    ///     type Query = ();
    ///     type Answer = ();
    ///
    ///     fn apply_with(&mut self, command: Command, context: &mut Context<Self>) -> Option<u64> {
    ///         match command {
    ///             Command::Buy => self.0.insert(context.index()).then_some(context.index()),
    ///             Command::Use(ticket) => self.0.take(&ticket),
    ///         }
    ///     }
    ///
    ///     fn query(&self, (): ()) {}
    /// }
    ///
    /// let coverage = Simulation::<Tickets>::with_past(|rng, past| {
    ///     match past.pick(rng, |_, ticket| *ticket) {
    ///         Some(ticket) if rng.chance(0.5) => Command::Use(ticket),
    ///         _ => Command::Buy,
    ///     }
    /// })
    /// .property("a ticket is used once", |step| match (step.command, step.reply) {
    ///     (Command::Use(it), Some(_)) => step.before.0.contains(it) && !step.after.0.contains(it),
    ///     _ => true,
    /// })
    /// .seeds(0..2)
    /// .coverage()?;
    /// assert!(coverage.count("Use", "Some") > 0 && coverage.count("Use", "None") > 0);
    /// # Ok::<(), jangada_lab::sim::Counterexample>(())
    /// ```
    ///
    /// The function must depend on its arguments alone. While a failure is shrunk, each call is
    /// generated again, so it adapts if removing an earlier line changes a reply.
    pub fn with_past(
        commands: impl Fn(&mut Random, &Past<'_, M>) -> M::Command + Send + Sync + 'static,
    ) -> Self {
        Self {
            commands: generator::<M, _>("command", commands, Blueprint::command_from_json),
            queries: None,
            uses_past: true,
            invariants: Vec::new(),
            properties: Vec::new(),
            upgrade: None,
            seeds: SEEDS,
            options: WorldOptions {
                fault_duration: Some(DEFAULT_DURATION),
                ..WorldOptions::default()
            },
            scenarios: Vec::new(),
        }
    }

    /// Turns a third of the clients' calls into queries, which the function `queries` generates.
    /// Each query is sent as a linearizable read, a lease read or a stale read.
    pub fn queries(
        self,
        queries: impl Fn(&mut Random) -> M::Query + Send + Sync + 'static,
    ) -> Self {
        Self { uses_past: self.uses_past, ..self.queries_with_past(move |rng, _| queries(rng)) }
    }

    /// Adds [`queries`](Self::queries) whose generator also sees the time and the earlier replies.
    pub fn queries_with_past(
        self,
        queries: impl Fn(&mut Random, &Past<'_, M>) -> M::Query + Send + Sync + 'static,
    ) -> Self {
        let queries = Some(generator::<M, _>("query", queries, Blueprint::query_from_json));
        Self { queries, uses_past: true, ..self }
    }

    /// Adds a condition that the state must satisfy: on every server, after every command, and
    /// after every restore from a snapshot. `holds` may also use `assert!`, for a more detailed
    /// message.
    pub fn invariant(
        mut self,
        name: impl Into<String>,
        holds: impl Fn(&M::State) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.invariants.push((name.into(), Arc::new(holds)));
        self
    }

    /// Adds a condition on every command, its reply, and the states before and after it. `holds`
    /// may also use `assert!`, for a more detailed message. [`with_past`](Self::with_past) has an
    /// example.
    pub fn property(
        mut self,
        name: impl Into<String>,
        holds: impl Fn(&Step<'_, M>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.properties.push((name.into(), Arc::new(holds)));
        self
    }

    /// Starts each world with an earlier program of the same machine, and upgrades it during the
    /// faults. Servers are stopped or crashed for the upgrade, one by one or all at once. In half
    /// of the worlds some servers roll back. Finally, a log entry called the *raise* activates the
    /// new version.
    ///
    /// ```
    /// use jangada_lab::Simulation;
    /// use jangada_machine::{Context, Machine};
    /// use serde::{Deserialize, Serialize};
    ///
    /// /// Version 2 refuses amounts above 5. Usually, the two programs are types of two modules.
    /// #[derive(Default, Serialize, Deserialize)]
    /// struct Sum<const VERSION: u32>(u64);
    ///
    /// impl<const VERSION: u32> Machine for Sum<VERSION> {
    ///     const NAME: &str = "sum";
    ///     const VERSION: u32 = VERSION;
    ///     type Command = u64;
    ///     type Reply = u64;
    ///     type Query = ();
    ///     type Answer = ();
    ///
    ///     fn apply_with(&mut self, amount: u64, context: &mut Context<Self>) -> u64 {
    ///         self.0 += if context.version() >= 2 && amount > 5 { 0 } else { amount };
    ///         self.0
    ///     }
    ///
    ///     fn query(&self, (): ()) {}
    /// }
    ///
    /// let simulation = Simulation::<Sum<2>>::new(|rng| rng.range(0..10));
    /// simulation.upgrade_from::<Sum<1>>().seeds(0..2).run();
    /// ```
    ///
    /// The simulation fails, and says what to do, if
    ///
    /// - the new types would misread what the old ones have written, which is checked before any
    ///   world;
    /// - before the raise, the programs differ in a reply, in the state or in the alarm. The new
    ///   program may have changed a rule, used a new enum variant, or read a `Since` field, which
    ///   snapshots store only from the new version on;
    /// - the new program has a new rule, field or variant, but not a higher `VERSION`;
    /// - `migrate` panics, is not deterministic, or breaks an invariant.
    ///
    /// The generators produce commands of the new program throughout. Until the raise, leaders
    /// refuse any command that the old program does not know. Invariants are checked only from the
    /// raise on, because they may depend on data that `migrate` adds. Properties are checked
    /// throughout, and see the [version](Step::version).
    pub fn upgrade_from<Old: AnyMachine>(mut self) -> Self {
        self.upgrade = Some(Upgrade::new::<Old, M>());
        self
    }

    /// Sets the seeds. One world is run for each seed. The default is `0..16`.
    ///
    /// # Panics
    /// If the range is empty.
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

    /// Sets how many servers each cluster starts with. By default, the number depends on the seed.
    ///
    /// # Panics
    /// Unless `servers` is from 1 to 9.
    #[track_caller]
    pub fn servers(mut self, servers: u64) -> Self {
        assert!(
            (1..=MAX_SERVERS).contains(&servers),
            "a simulated cluster must have 1 to {MAX_SERVERS} servers, not {servers}"
        );
        self.options.servers = Some(servers);
        self
    }

    /// Sets for how long calls and faults go on in each world, in virtual time: by default for 5 s,
    /// with one or two hundred calls. Make it longer if the machine needs more calls to reach
    /// interesting states.
    ///
    /// # Panics
    /// Unless the duration is from a second to an hour.
    #[track_caller]
    pub fn duration(mut self, duration: Duration) -> Self {
        let possible = Duration::from_secs(1)..=Duration::from_secs(3600);
        assert!(
            possible.contains(&duration),
            "a simulated run must last from a second to an hour, not {duration:?}"
        );
        // Round down to whole milliseconds, the resolution of times in a scenario.
        self.options.fault_duration = Some(super::random::ms(duration.as_millis() as u64));
        self
    }

    /// Adds a scenario file that is run before the seeds. For example, the counterexample of a
    /// fixed bug can serve as a regression test.
    pub fn scenario(mut self, file: impl Into<PathBuf>) -> Self {
        self.scenarios.push(file.into());
        self
    }

    /// Runs the worlds on all processors, and prints their [`Coverage`]. Coverage warnings go
    /// directly to standard error, so they are visible even if the test passes.
    ///
    /// # Panics
    /// With the report, if a world fails. Also panics whenever [`check`](Self::check) would.
    #[track_caller]
    pub fn run(&self) {
        let coverage = match self.coverage() {
            Ok(coverage) => coverage,
            Err(counterexample) => panic!("{counterexample}\n"),
        };
        println!("{coverage}");
        for warning in coverage.warnings() {
            // Avoid `eprintln!`, whose output the test harness hides if the test passes.
            drop(writeln!(io::stderr(), "warning: in the simulation of `{}`, {warning}", M::NAME));
        }
    }

    /// Runs the worlds on all processors, and returns what has happened in them. It may be called
    /// in an async test, too.
    ///
    /// # Errors
    /// Returns the shrunk failure of the lowest seed that fails.
    ///
    /// # Panics
    /// If a generator panics, or returns a value that cannot be sent or written as JSON; if an
    /// environment variable or a scenario file is invalid; or if no thread can be started.
    #[track_caller]
    pub fn check(&self) -> Result<Tally, Counterexample> {
        self.coverage().map(|coverage| coverage.tally().clone())
    }

    /// Runs the worlds as [`check`](Self::check) does, and also returns how often each kind of
    /// command and reply occurred.
    ///
    /// # Errors
    /// Returns a counterexample whenever [`check`](Self::check) would.
    ///
    /// # Panics
    /// Panics whenever [`check`](Self::check) would.
    #[track_caller]
    pub fn coverage(&self) -> Result<Coverage, Counterexample> {
        let caller = thread::current();
        // Find the name of the calling test, for the report. The test harness names each thread
        // after its test.
        let test = caller.name().filter(|name| *name != "main");

        // Run the check on a new thread. Each world starts its own async runtime, which is
        // impossible on a thread that is already inside a runtime, as in an async test.
        let checked = thread::scope(|scope| {
            let thread = thread::Builder::new().name("world".to_owned());
            let checking = thread.spawn_scoped(scope, || self.check_here(test))?;
            checking.join().unwrap_or_else(|panic| panic::resume_unwind(panic))
        });
        match checked {
            Ok(result) => result,
            Err(error) => panic!("cannot simulate `{}`: {error}", M::NAME),
        }
    }

    /// Returns a function that panics if a state breaks an invariant. `run.rs` parses the panic
    /// message, to report the invariant by name instead of as an ordinary panic.
    fn check_invariants(&self) -> impl Fn(&M::State) + Send + Sync + use<M> {
        let invariants = self.invariants.clone();
        move |state| {
            for (name, holds) in &invariants {
                assert!(holds(state), "{INVARIANT}\"{name}\"{IS_BROKEN}");
            }
        }
    }

    /// Returns the generators with which a seed is expanded to a world. Nothing has run at that
    /// point, so they see an empty past.
    fn generators(&self) -> Generators {
        let without_past = |draw: &Draw<M>| -> Generator {
            let draw = draw.clone();
            Arc::new(move |random| draw(random, &Past::NONE))
        };
        Generators {
            machine: self.blueprint(),
            commands: without_past(&self.commands),
            queries: self.queries.as_ref().map(without_past),
            // A call that depends on the past cannot be generated yet, so its line in the scenario
            // gets a number as a placeholder.
            numbers_lines: self.uses_past,
        }
    }

    /// Returns the state machine under test, together with its *reviews*: the checks that replay
    /// the committed log after each run. `is_quiet` suppresses the output of panics.
    fn subject(&self, is_quiet: bool) -> Subject {
        let mut reviews = Vec::<Review>::new();
        if self.upgrade.is_some() && !self.invariants.is_empty() {
            let check = self.check_invariants();
            reviews.push(Arc::new(move |inputs| upgrade::check_migration::<M>(inputs, &check)));
        }
        if !self.properties.is_empty() {
            let properties = self.properties.clone();
            reviews.push(Arc::new(move |inputs| properties::check(&properties, inputs)));
        }

        Subject {
            // A *drawer* calls the generators during a run, for the calls that depend on the past.
            new_drawer: past::new_drawer(self.commands.clone(), self.queries.clone()),
            blueprint: self.blueprint(),
            upgrade: self.upgrade.clone(),
            is_quiet,
            reviews,
            record: None,
        }
    }

    /// Extends `subject` so that, after each run, it adds the kinds of commands and replies in the
    /// log to `counts`, for the coverage report.
    fn counting(mut subject: Subject, counts: &Arc<Mutex<Counts>>) -> Subject {
        let counts = counts.clone();
        // The *shapes* describe the machine's types, and so tell which variant a value is.
        let shapes = Shapes::of::<M>(M::VERSION);
        // Counting is a review that never finds a failure.
        subject.reviews.push(Arc::new(move |inputs| {
            let counted = Counts::of::<M>(&shapes, inputs)?;
            lock(&counts).add(counted);
            Ok(None)
        }));
        subject
    }

    /// Runs the whole simulation from the current thread. `test` is the name of the calling test,
    /// if it is known.
    fn check_here(&self, test: Option<&str>) -> io::Result<CheckResult> {
        // An upgrade with incompatible types can be detected without running any scenario.
        if let Some(upgrade) = &self.upgrade
            && let Some(mistake) = (upgrade.check_types)()
        {
            let scenario = Scenario::default();
            let violation = mistake.at(Duration::ZERO);
            return Ok(Err(Counterexample::new(
                M::NAME,
                scenario,
                violation,
                &Origin::Types,
                test,
            )));
        }

        // If the environment names a scenario, run only that.
        let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
        if let Some(file) = variable(SCENARIO_VARIABLE).map(PathBuf::from) {
            // One test may simulate several machines, or one machine with and without an upgrade,
            // and all of these simulations see the variable. If the scenario is meant for another
            // simulation, pass without running anything.
            if let Some((name, is_upgrade)) = machine_of(&file) {
                let lacks_upgrade = is_upgrade && self.upgrade.is_none();
                if name != M::NAME || lacks_upgrade {
                    return Ok(Ok(Coverage::new(
                        M::NAME,
                        Tally::default(),
                        Counts::default(),
                        None,
                    )));
                }
            }
            return self.check_file(&file, test);
        }

        // Otherwise, run the saved scenarios and then the seeds.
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

    /// Runs one scenario file. A failure is reported without shrinking.
    fn check_file(&self, file: &Path, test: Option<&str>) -> io::Result<CheckResult> {
        let counts = Arc::default();
        let is_quiet = false;
        let subject = Self::counting(self.subject(is_quiet), &counts);
        let scenario = read_scenario_for(file, Some(&subject.blueprint));
        let scenario = scenario.map_err(|failure| io::Error::other(failure.to_string()))?;

        // The map is empty because a file does not say which of its lines begin faults. The pause,
        // which is in real time, exposes a state machine that reads the system clock.
        let outcome = subject.run(&scenario, BTreeMap::new(), Pause::UntilNextSecond)?;
        let Some(violation) = outcome.violation else {
            // `None` turns off the coverage warnings: one scenario need not use every command.
            return Ok(Ok(Coverage::new(M::NAME, outcome.tally, lock(&counts).clone(), None)));
        };
        Ok(Err(Counterexample::new(M::NAME, scenario, violation, &Origin::File(file), test)))
    }

    /// Runs the world of each seed, and shrinks the first failure.
    fn check_seeds(&self, seeds: Range<u64>, test: Option<&str>) -> io::Result<CheckResult> {
        let is_quiet = true;
        let subject = self.subject(is_quiet);
        let generators = self.generators();
        let counts = Arc::default();
        // A generator that uses the past produces its calls only while a world runs, and shrinking
        // needs those calls. This map records them, by seed, for the running and the failed worlds.
        let records = Arc::new(Mutex::new(BTreeMap::<u64, SharedRecord>::new()));
        let counting_subject = Self::counting(subject.clone(), &counts);

        // Define how the worker threads expand a seed to a world, and how they run it.
        let first_seed = seeds.start;
        let worker_generators = generators.clone();
        let worker_records = records.clone();
        let uses_past = self.uses_past;
        let expand =
            move |seed, options| World::expand_for(Some(&worker_generators), seed, options);
        let run = move |world: &World| {
            // Each world pauses in real time before its log is applied again, which exposes a state
            // machine that reads the system clock. If the machine reads whole seconds, the pause
            // must last until the next second. That is slow, so only the first world does it.
            let pause =
                if world.seed == first_seed { Pause::UntilNextSecond } else { Pause::Short };
            let record = uses_past.then(|| SharedRecord::of_seed(world.seed));
            if let Some(record) = &record {
                lock(&worker_records).insert(world.seed, record.clone());
            }

            let world_subject = Subject { record: record.clone(), ..counting_subject.clone() };
            let outcome =
                world_subject.run(&world.scenario, world.faults_by_step.clone(), pause)?;
            if let Some(panic) = record.and_then(|record| record.lock().panic.clone()) {
                return Err(io::Error::other(format!("a generator panics: {panic}")));
            }
            if outcome.violation.is_none() {
                lock(&worker_records).remove(&world.seed);
            }
            // `CallCounts` is about the file store's locks and commands, so it stays empty.
            Ok((outcome, CallCounts::default()))
        };

        // Run the worlds on all processors.
        let jobs = thread::available_parallelism().map_or(1, usize::from);
        let batch = Batch { seeds, options: self.options, jobs, keep_going: false };
        let report =
            batch.run_with(Arc::new(expand), Arc::new(run), batch.timeout(), &mut |_| {})?;
        let Some(failed) = report.failed.first() else {
            let counts = lock(&counts).clone();
            let shapes = Shapes::of::<M>(M::VERSION);
            return Ok(Ok(Coverage::new(M::NAME, report.tally, counts, Some(&shapes))));
        };

        // Shrink the first failure into a counterexample.
        let record = lock(&records).get(&failed.world.seed).map(|record| record.lock().clone());
        let shrunk = shrink::shrink(&subject, &generators, failed, record)?;
        let origin = Origin::World { seed: failed.world.seed, scenario: &failed.world.scenario };
        Ok(Err(Counterexample::new(M::NAME, shrunk.scenario, shrunk.violation, &origin, test)))
    }
}

/// The methods of [`Simulation`] that only jangada's own crates use.
#[ext(SimulationExt)]
pub impl<M: AnyMachine> Simulation<M> {
    /// Returns the blueprint from which servers create their copies of the state machine. Each copy
    /// checks the invariants, and panics if its state breaks one.
    fn blueprint(&self) -> Blueprint {
        let check = self.check_invariants();
        match &self.upgrade {
            Some(upgrade) => Blueprint::upgraded::<M>(upgrade.old.clone(), check),
            None => Blueprint::observed::<M>(check),
        }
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

/// Wraps the user's function `draw` in a generator that returns its value as JSON, the form in
/// which a scenario stores calls. The generator panics unless `read` can parse that JSON back.
/// `kind` is "command" or "query", for the panic message.
fn generator<M: AnyMachine, T: Serialize + 'static>(
    kind: &'static str,
    draw: impl Fn(&mut Random, &Past<'_, M>) -> T + Send + Sync + 'static,
    read: fn(&Blueprint, &str) -> Result<Bytes, String>,
) -> Draw<M> {
    let machine = Blueprint::of::<M>();
    let to_json = move |value: &T| {
        let text = serde_json::to_string(value)
            .map_err(|error| format!("it cannot be serialized as JSON: {error}"))?;
        let json = Json::parse(&text).map_err(|error| error.to_string())?;
        if json.as_str().len() > MAX_JSON_BYTES {
            return Err(format!(
                "its JSON has more than {MAX_JSON_BYTES} bytes; generate smaller values"
            ));
        }
        read(&machine, json.as_str()).map_err(|error| format!("{json} is refused: {error}"))?;
        Ok(json)
    };
    Arc::new(move |random, past| {
        let json = to_json(&draw(random, past));
        json.unwrap_or_else(|reason| panic!("cannot simulate a {kind} of `{}`: {reason}", M::NAME))
    })
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the machine that a scenario file names, and whether the scenario upgrades it. Returns
/// `None` if the file cannot be read or parsed, or names no machine.
fn machine_of(file: &Path) -> Option<(String, bool)> {
    // Do not read a pipe here. It can be read only once, and `check_file` needs its contents.
    if !file.is_file() {
        return None;
    }
    let bytes = fs::read(file).ok()?;
    let scenario = Scenario::parse(&bytes).ok()?;
    let mut statements = scenario.statements().into_iter().map(|(_, statement)| statement);
    let Statement::Machine(name) = statements.next()? else { return None };
    let is_upgrade = statements.any(|statement| matches!(statement, Statement::Install { .. }));
    Some((name, is_upgrade))
}

/// Parses a non-empty range of seeds, such as `7..9`. A single number `N` means `0..N`.
fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let (start, end) = text.split_once("..").unwrap_or(("0", text));
    let number = |text| jangada_text::trim(text).parse::<u64>().ok();
    match (number(start), number(end)) {
        (Some(start), Some(end)) if start < end => Ok(start..end),
        _ => Err(format!(
            "{SEEDS_VARIABLE} is {text:?}; set it to a number of seeds, such as 1000, or to a \
             range, such as 7..9"
        )),
    }
}
