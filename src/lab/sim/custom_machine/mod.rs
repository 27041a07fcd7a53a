//! A [`Simulation`] tests a custom state machine under the same random faults as the file store.
//! The program supplies generators of commands, and the properties to check.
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
//! | `counterexample.rs` | the report |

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

/// The environment variables: the seeds to run, and the one scenario to run instead.
const SEEDS_VARIABLE: &str = "JANGADA_SEEDS";
const SCENARIO_VARIABLE: &str = "JANGADA_SCENARIO";

const SEEDS: Range<u64> = 0..16;
const DURATION: Duration = Duration::from_secs(5);
const MAX_SERVERS: u64 = 9;
/// The most bytes of a command or a query as JSON. The rest of its line is shorter than the margin.
const MAX_JSON_BYTES: usize = MAX_LINE - 64;

/// A condition that must hold for every state.
type Invariant<S> = Arc<dyn Fn(&S) -> bool + Send + Sync>;
type Verdict = Result<Coverage, Counterexample>;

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
/// - it differs from the program that it is an [upgrade](Self::upgrade_from) of;
/// - the cluster makes no progress once the faults are over, leaves an alarm overdue, or violates a
///   property of Raft.
///
/// If the machine [uses time](jangada_machine::Machine::USES_TIME), all clocks are set forward
/// about once a second, by a second up to a day, so that its timeouts expire.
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
    commands: Draw<M>,
    queries: Option<Draw<M>>,
    /// Whether a generator looks at the past.
    looks_back: bool,
    invariants: Vec<(String, Invariant<M::State>)>,
    properties: Vec<(String, Property<M>)>,
    upgrade: Option<Upgrade>,
    seeds: Range<u64>,
    options: WorldOptions,
    scenarios: Vec<PathBuf>,
}

impl<M: AnyMachine> Simulation<M> {
    /// Returns a simulation whose clients propose the commands that this function draws.
    ///
    /// Use few keys and small numbers, so that commands often affect the same data. Scenarios store
    /// the commands as JSON, in lines of at most 64 KiB.
    pub fn new(commands: impl Fn(&mut Random) -> M::Command + Send + Sync + 'static) -> Self {
        Self { looks_back: false, ..Self::with_past(move |rng, _| commands(rng)) }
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
            looks_back: true,
            invariants: Vec::new(),
            properties: Vec::new(),
            upgrade: None,
            seeds: SEEDS,
            options: WorldOptions { fault_duration: Some(DURATION), ..WorldOptions::default() },
            scenarios: Vec::new(),
        }
    }

    /// Makes a third of the calls queries, which this function draws. They are linearizable, by
    /// lease or stale.
    pub fn queries(
        self,
        queries: impl Fn(&mut Random) -> M::Query + Send + Sync + 'static,
    ) -> Self {
        Self { looks_back: self.looks_back, ..self.queries_with_past(move |rng, _| queries(rng)) }
    }

    /// Adds [`queries`](Self::queries) whose generator also sees the time and the earlier replies.
    pub fn queries_with_past(
        self,
        queries: impl Fn(&mut Random, &Past<'_, M>) -> M::Query + Send + Sync + 'static,
    ) -> Self {
        let queries = Some(generator::<M, _>("query", queries, Blueprint::query_from_json));
        Self { queries, looks_back: true, ..self }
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
    /// of the worlds some servers roll back. Finally, the *raise* puts the new version in force.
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
    /// - before the raise, the programs differ in a reply, in the state or in the alarm: by a
    ///   changed rule, a `Since` field that a rule reads, or a new variant;
    /// - something is new, and `VERSION` is not raised;
    /// - `migrate` panics, is not deterministic, or breaks an invariant.
    ///
    /// Generators draw the commands of the new program throughout; until the raise, leaders refuse
    /// those that the old one does not know. Invariants are checked from the raise on, because they
    /// may speak of what `migrate` adds. Properties are checked throughout, and see the
    /// [version](Step::version).
    pub fn upgrade_from<Old: AnyMachine>(mut self) -> Self {
        self.upgrade = Some(Upgrade::new::<Old, M>());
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
    /// with one or two hundred calls. Make it longer if the machine needs more to get interesting.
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
        // Scenarios count in milliseconds.
        self.options.fault_duration = Some(super::random::ms(duration.as_millis() as u64));
        self
    }

    /// Adds a scenario file that is run before the seeds, such as that of a bug which must not come
    /// back.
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
            // The harness would hide what `eprintln!` writes.
            drop(writeln!(io::stderr(), "warning: in the simulation of `{}`, {warning}", M::NAME));
        }
    }

    /// Runs the worlds on all processors, and returns what has happened in them. It may be called
    /// in an async test, too.
    ///
    /// # Errors
    /// The failure of the lowest seed, shrunk.
    ///
    /// # Panics
    /// If a generator panics, or draws what cannot be sent or written as JSON; if an environment
    /// variable or a scenario file is invalid; or if no thread can be started.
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

    /// Returns a function that panics if a state breaks an invariant. `run.rs` recognizes the
    /// message.
    fn check_invariants(&self) -> impl Fn(&M::State) + Send + Sync + use<M> {
        let invariants = self.invariants.clone();
        move |state| {
            for (name, holds) in &invariants {
                assert!(holds(state), "{INVARIANT}\"{name}\"{IS_BROKEN}");
            }
        }
    }

    fn generators(&self) -> Generators {
        let without_past = |draw: &Draw<M>| -> Generator {
            let draw = draw.clone();
            Arc::new(move |random| draw(random, &Past::NONE))
        };
        Generators {
            machine: self.blueprint(),
            commands: without_past(&self.commands),
            queries: self.queries.as_ref().map(without_past),
            numbers_lines: self.looks_back,
        }
    }

    /// Returns the machine together with the checks of each run. `is_quiet` suppresses the output
    /// of panics.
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
        let new_drawer = past::new_drawer(self.commands.clone(), self.queries.clone());
        let blueprint = self.blueprint();
        let upgrade = self.upgrade.clone();
        Subject { blueprint, is_quiet, reviews, upgrade, new_drawer, record: None }
    }

    /// Returns the subject with one more review, which adds to these counts.
    fn counting(mut subject: Subject, counts: &Arc<Mutex<Counts>>) -> Subject {
        let counts = counts.clone();
        let shapes = Shapes::of::<M>(M::VERSION);
        subject.reviews.push(Arc::new(move |inputs| {
            let counted = Counts::of::<M>(&shapes, inputs)?;
            lock(&counts).add(counted);
            Ok(None)
        }));
        subject
    }

    fn check_here(&self, test: Option<&str>) -> io::Result<Verdict> {
        // Incompatible types can be detected without running any scenario.
        if let Some(mistake) = self.upgrade.as_ref().and_then(|it| (it.check_types)()) {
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
            // One test may simulate several machines, or one machine with and without an upgrade. A
            // simulation that the scenario is not meant for passes.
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

    fn check_file(&self, file: &Path, test: Option<&str>) -> io::Result<Verdict> {
        let counts = Arc::default();
        let is_quiet = false;
        let subject = Self::counting(self.subject(is_quiet), &counts);
        let scenario = read_scenario_for(file, Some(&subject.blueprint));
        let scenario = scenario.map_err(|failure| io::Error::other(failure.to_string()))?;
        let outcome = subject.run(&scenario, BTreeMap::new(), Pause::UntilNextSecond)?;
        let Some(violation) = outcome.violation else {
            return Ok(Ok(Coverage::new(M::NAME, outcome.tally, lock(&counts).clone(), None)));
        };
        Ok(Err(Counterexample::new(M::NAME, scenario, violation, &Origin::File(file), test)))
    }

    fn check_seeds(&self, seeds: Range<u64>, test: Option<&str>) -> io::Result<Verdict> {
        let is_quiet = true;
        let subject = self.subject(is_quiet);
        let generators = self.generators();
        let counts = Arc::default();
        // The generated calls of the worlds that are running or have failed, by seed.
        let records = Arc::new(Mutex::new(BTreeMap::new()));
        let running = Self::counting(subject.clone(), &counts);

        // Define how a seed is expanded and run. Only the first world pauses until the next second
        // of real time, which exposes a state machine that reads a clock in seconds.
        let first = seeds.start;
        let expanding = generators.clone();
        let kept = records.clone();
        let looks_back = self.looks_back;
        let expand = move |seed, options| World::expand_for(Some(&expanding), seed, options);
        let run = move |world: &World| {
            let pause = if world.seed == first { Pause::UntilNextSecond } else { Pause::Short };
            let record = looks_back.then(|| SharedRecord::of_seed(world.seed));
            lock(&kept).extend(record.clone().map(|record| (world.seed, record)));
            let running = Subject { record: record.clone(), ..running.clone() };
            let outcome = running.run(&world.scenario, world.faults_by_step.clone(), pause)?;
            if let Some(panic) = record.and_then(|it| it.lock().panic.clone()) {
                return Err(io::Error::other(format!("a generator panics: {panic}")));
            }
            if outcome.violation.is_none() {
                lock(&kept).remove(&world.seed);
            }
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
        let record = lock(&records).get(&failed.world.seed).map(|it| it.lock().clone());
        let shrunk = shrink::shrink(&subject, &generators, failed, record)?;
        let origin = Origin::World { seed: failed.world.seed, scenario: &failed.world.scenario };
        Ok(Err(Counterexample::new(M::NAME, shrunk.scenario, shrunk.violation, &origin, test)))
    }
}

/// The methods of [`Simulation`] that are for the other crates, and not for programs.
#[ext(SimulationExt)]
pub impl<M: AnyMachine> Simulation<M> {
    /// Returns the machine with its invariants: a copy that breaks one panics.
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

/// Wraps `draw` in a generator that returns JSON. The generator panics unless `read` accepts that
/// JSON.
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

/// Returns the machine that a scenario file names, and whether the scenario upgrades it.
fn machine_of(file: &Path) -> Option<(String, bool)> {
    // Leave a pipe alone, because it can be read only once.
    if !file.is_file() {
        return None;
    }
    let bytes = fs::read(file).ok()?;
    let scenario = Scenario::parse(&bytes).ok()?;
    let mut statements = scenario.statements().into_iter().map(|(_, statement)| statement);
    let Statement::Machine(name) = statements.next()? else { return None };
    Some((name, statements.any(|it| matches!(it, Statement::Install { .. }))))
}

fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let (start, end) = text.split_once("..").unwrap_or(("0", text));
    let number = |text| jangada_text::trim(text).parse::<u64>().ok();
    let seeds = number(start).zip(number(end)).map(|(start, end)| start..end);
    seeds.filter(|seeds| !seeds.is_empty()).ok_or_else(|| {
        format!(
            "{SEEDS_VARIABLE} is {text:?}; set it to a number of seeds, such as 1000, or to a \
             range, such as 7..9"
        )
    })
}
