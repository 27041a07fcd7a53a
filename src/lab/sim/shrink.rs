//! Shrinking reduces a failed *world*, the long scenario that was generated from a seed, to a short
//! scenario that still fails.
//!
//! Leaving out a line changes every random choice after it, so a shorter scenario may fail only
//! with another seed. Therefore each *candidate*, or shortened scenario, is tried with a few seeds.
//! It is accepted only if it violates the same property.
//!
//! The search has four phases, and ends early if it reaches its limit on runs:
//!
//! 1. Look for a shorter world, from another seed, that fails in the same way.
//! 2. Drop the statements after the violation.
//! 3. Remove statements, servers and settings, and simplify the remaining statements. Repeat while
//!    the scenario keeps getting smaller.
//! 4. Replace `try ORDER`, which tolerates a refusal, with the plain order.

use std::io;
use std::time::Duration;

use jangada_engine::internal::prelude::*;
use jangada_engine::{Order, Servers};
use jangada_raft::ServerId;
use jangada_script::Scenario;
use jangada_script::internal::prelude::*;
use jangada_script::internal::{
    Clients, FileCall, MAX_DURATION, OneServer, Setting, Statement, Variables, Wait,
};

use super::{Violation, World, WorldOptions, run_scenario};

/// A short scenario that fails as a world failed.
#[derive(Clone, PartialEq, Debug)]
pub struct Shrunk {
    /// The scenario, including its seed and its number of servers.
    pub scenario: Scenario,
    /// What it violates.
    pub violation: Violation,
    /// How many statements it has, not counting waits.
    pub orders: usize,
    /// How many runs it took to find it.
    pub runs: u64,
}

/// A scenario in a form that is easy to change.
#[derive(Clone)]
struct Candidate {
    servers: u64,
    seed: u64,
    /// The line that names the state machine. It comes first, and is never left out.
    machine: Option<Statement>,
    /// The other settings. A number of servers or a seed among them has no effect.
    settings: Vec<Setting>,
    statements: Vec<Statement>,
    /// How many statements at the end must stay as they are.
    fixed: usize,
}

/// A callback for shrinking the failure of a bug that can be switched off, such as the known bugs
/// of `jangada museum`. It runs a scenario without the bug, and returns whether it passes. A
/// scenario that fails even without the bug is no evidence of it.
pub type PassesWithoutBug<'a> = &'a mut dyn FnMut(&Scenario) -> io::Result<bool>;

/// A callback that runs a scenario, and returns its violation if it fails in the same way as the
/// original scenario.
pub(super) type FailsAlike<'a> = &'a mut dyn FnMut(&Scenario) -> io::Result<Option<Violation>>;

/// The state of a search for a shorter scenario.
pub(super) struct Shrinker<'a> {
    fails_alike: FailsAlike<'a>,
    /// How many seeds a candidate is tried with, besides its own.
    extra_seeds: u64,
    /// The shortest failing candidate so far.
    best: Candidate,
    /// The violation of `best`.
    violation: Violation,
    /// How many runs were made so far.
    runs: u64,
    /// The most runs that may be made.
    limit: u64,
}

/// How many other seeds a candidate with faults is tried with.
const EXTRA_SEEDS: u64 = 4;
/// How many smaller worlds of each duration are tried before lines are left out.
const WORLDS: u64 = 24;

/// Makes the scenario of a failed world as short as `limit` runs allow.
///
/// A world ends by repairing its faults, and then expects the cluster to work within a time limit.
/// If a repair is left out, even a correct cluster misses that limit, so such a candidate would
/// fail for the wrong reason. If the violation is a missed time limit, this is prevented in one of
/// two ways:
///
/// - With `passes_without_bug`, a candidate is accepted only if it passes without the bug.
/// - Otherwise, the final repairs and checks stay as they are.
///
/// A world that never ended is not run again.
///
/// # Errors
/// If a runtime cannot be created.
pub fn shrink(
    world: &World,
    violation: &Violation,
    limit: u64,
    mut passes_without_bug: Option<PassesWithoutBug<'_>>,
) -> io::Result<Shrunk> {
    let keeps_end = violation.is_about_time() && passes_without_bug.is_none();
    let mut fails_alike = |scenario: &Scenario| -> io::Result<Option<Violation>> {
        let alike =
            run_scenario(scenario)?.violation.filter(|found| found.property == violation.property);
        if alike.is_some()
            && let Some(passes_without_bug) = &mut passes_without_bug
            && !passes_without_bug(scenario)?
        {
            return Ok(None);
        }
        Ok(alike)
    };
    let mut shrinker = Shrinker::of_world(world, violation, keeps_end, limit, &mut fails_alike);
    shrinker.try_smaller_worlds(world, World::expand)?;
    shrinker.shrink()
}

/// Shrinks any scenario without variables. Its last `fixed` statements stay as they are.
///
/// # Errors
/// Returns any error that `fails_alike` returns.
pub fn shrink_scenario(
    scenario: &Scenario,
    fixed: usize,
    violation: Violation,
    limit: u64,
    fails_alike: FailsAlike<'_>,
) -> io::Result<Shrunk> {
    let best = Candidate::of(scenario, fixed);
    Shrinker { fails_alike, extra_seeds: EXTRA_SEEDS, best, violation, runs: 0, limit }.shrink()
}

impl Candidate {
    /// Takes a world's scenario apart. Such a scenario has no variables, and every line of it
    /// parses.
    fn of(scenario: &Scenario, fixed: usize) -> Self {
        let variables = Variables::new();
        let statements = scenario.steps.iter().filter_map(|step| step.statement(&variables).ok());
        let mut statements = statements.peekable();
        Self {
            machine: statements.next_if(|first| matches!(first, Statement::Machine(_))),
            servers: scenario.servers.unwrap_or(Scenario::SERVERS),
            seed: scenario.seed.unwrap_or(Scenario::SEED),
            settings: scenario.settings(),
            statements: statements.collect(),
            fixed,
        }
    }

    fn scenario(&self) -> Scenario {
        // These settings come last, so that they override any in `self.settings`.
        let overrides = [Setting::Servers(self.servers), Setting::Seed(self.seed)];
        let statements = [self.machine.as_slice(), &self.statements].concat();
        Scenario::new(&[&self.settings[..], &overrides].concat(), &statements)
    }

    /// Returns how many statements, counted from the start, may be left out or changed.
    fn editable(&self) -> usize {
        self.statements.len().saturating_sub(self.fixed)
    }

    /// Returns a copy with these statements, in which consecutive waits, and consecutive jumps of
    /// all clocks, are merged.
    fn with(&self, statements: Vec<Statement>) -> Self {
        let mut merged: Vec<Statement> = Vec::with_capacity(statements.len());
        for statement in statements {
            match (merged.last_mut(), &statement) {
                (Some(Statement::Wait(Wait::Time(sum))), Statement::Wait(Wait::Time(more))) => {
                    *sum += *more;
                }
                (
                    Some(Statement::Order(Order::ClockJump {
                        servers: Servers::All,
                        by: sum,
                        back: false,
                    })),
                    Statement::Order(Order::ClockJump { servers: Servers::All, by, back: false }),
                ) if *sum + *by <= MAX_DURATION => *sum += *by,
                _ => merged.push(statement),
            }
        }
        Self { statements: merged, ..self.clone() }
    }
}

impl<'a> Shrinker<'a> {
    /// Starts from a world. If `keeps_end` is set, the final repairs and checks stay as they are.
    pub(super) fn of_world(
        world: &World,
        violation: &Violation,
        keeps_end: bool,
        limit: u64,
        fails_alike: FailsAlike<'a>,
    ) -> Self {
        // `world.closing` is the number of those final statements.
        let best = Candidate::of(&world.scenario, if keeps_end { world.closing } else { 0 });
        // A world that never ends would hang the search, so allow no runs at all.
        let limit = if violation.is_endless() { 0 } else { limit };
        Self {
            fails_alike,
            extra_seeds: EXTRA_SEEDS,
            best,
            violation: violation.clone(),
            runs: 0,
            limit,
        }
    }

    /// Starts from a scenario in which one thing happens at a time. The seed of such a scenario
    /// does not matter, so candidates are not tried with other seeds.
    pub(super) fn of_sequence(
        scenario: &Scenario,
        violation: Violation,
        limit: u64,
        fails_alike: FailsAlike<'a>,
    ) -> Self {
        Self {
            fails_alike,
            extra_seeds: 0,
            best: Candidate::of(scenario, 0),
            violation,
            runs: 0,
            limit,
        }
    }

    /// Makes the scenario as short as the remaining runs allow.
    pub(super) fn shrink(mut self) -> io::Result<Shrunk> {
        self.end_with_the_violation()?;
        loop {
            let size_before = self.size();
            self.leave_statements_out()?;
            self.take_fewer_servers()?;
            self.leave_settings_out()?;
            self.simplify()?;
            if self.size() >= size_before || self.is_out_of_runs() {
                break;
            }
        }
        self.replace_tries_with_orders()?;
        let Self { best, violation, runs, .. } = self;
        let scenario = best.scenario();
        Ok(Shrunk { orders: count_orders(&scenario), scenario, violation, runs })
    }

    fn is_out_of_runs(&self) -> bool {
        self.runs >= self.limit
    }

    /// Returns the numbers of statements and servers of the best candidate. The search continues
    /// only while this pair decreases.
    fn size(&self) -> (usize, u64) {
        (self.best.statements.len(), self.best.servers)
    }

    fn fails_alike(&mut self, scenario: &Scenario) -> io::Result<Option<Violation>> {
        self.runs += 1;
        (self.fails_alike)(scenario)
    }

    /// Runs the candidate with its own seed, and then with the seeds 1, 2 and so on. If one run
    /// fails in the same way, makes the candidate the best one, and returns `true`.
    fn accept(&mut self, candidate: &Candidate) -> io::Result<bool> {
        for attempt in 0..=self.extra_seeds {
            if self.is_out_of_runs() {
                return Ok(false);
            }
            let seed = if attempt == 0 { candidate.seed } else { attempt };
            let candidate = Candidate { seed, ..candidate.clone() };
            if let Some(violation) = self.fails_alike(&candidate.scenario())? {
                self.best = candidate;
                self.violation = violation;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Searches other seeds for a short world of at most three servers that fails in the same way.
    /// Such a world is a better starting point, because it has far fewer lines to remove. `expand`
    /// generates a world. The search uses at most half of the runs.
    pub(super) fn try_smaller_worlds(
        &mut self,
        world: &World,
        expand: impl Fn(u64, WorldOptions) -> World,
    ) -> io::Result<()> {
        for milliseconds in [500, 1000, 2000, 4000] {
            let fault_duration = Duration::from_millis(milliseconds);
            let options = WorldOptions {
                servers: Some(self.best.servers.min(3)),
                fault_duration: Some(fault_duration),
                ..world.options
            };
            for seed in 0..WORLDS {
                if self.runs >= self.limit / 2 {
                    return Ok(());
                }
                let world = expand(seed, options);
                if let Some(violation) = self.fails_alike(&world.scenario)? {
                    // If the final repairs and checks must stay, keep those of the new world.
                    let fixed = if self.best.fixed > 0 { world.closing } else { 0 };
                    self.best = Candidate::of(&world.scenario, fixed);
                    self.violation = violation;
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Leaves out everything after the violation.
    fn end_with_the_violation(&mut self) -> io::Result<()> {
        let mut now = Duration::ZERO;
        let mut statements = Vec::new();
        for statement in &self.best.statements {
            now += wait_of(statement);
            statements.push(statement.clone());
            if now > self.violation.at {
                let left_out = self.best.statements.len() - statements.len();
                let fixed = self.best.fixed.saturating_sub(left_out);
                let candidate = Candidate { fixed, ..self.best.with(statements) };
                self.accept(&candidate)?;
                break;
            }
        }
        Ok(())
    }

    /// Tries to remove blocks of consecutive statements, from the last block to the first. Each
    /// pass halves the length of the blocks (delta debugging, Zeller 1999).
    fn leave_statements_out(&mut self) -> io::Result<()> {
        let mut length = self.best.editable() / 2;
        while length > 0 {
            let mut end = self.best.editable();
            while end > 0 {
                let start = end.saturating_sub(length);
                let mut statements = self.best.statements.clone();
                let left_out: Vec<_> = statements.splice(start..end, []).collect();

                // Replace the block's waits by one wait of the same total length, so that the later
                // statements keep their times. A block that has only waits is dropped entirely.
                let waited: Duration = left_out.iter().map(wait_of).sum();
                let only_waits = left_out.iter().all(|statement| !wait_of(statement).is_zero());
                if !waited.is_zero() && !only_waits {
                    statements.insert(start, Statement::Wait(Wait::Time(waited)));
                }

                let candidate = self.best.with(statements);
                if candidate.statements.len() < self.best.statements.len() {
                    self.accept(&candidate)?;
                }
                if self.is_out_of_runs() {
                    return Ok(());
                }
                // Go on with the block before this one. Merging waits may have shortened the list.
                end = start.min(self.best.editable());
            }
            length /= 2;
        }
        Ok(())
    }

    /// Tries the scenario with fewer servers, beginning with one. Does nothing if the final checks
    /// must stay as they are, because those checks depend on the number of servers.
    fn take_fewer_servers(&mut self) -> io::Result<()> {
        if self.best.fixed > 0 {
            return Ok(());
        }
        for servers in 1..self.best.servers {
            // Statements about servers that no longer exist are left out.
            let mut statements = self.best.statements.clone();
            statements.retain(|statement| fits_cluster(statement, servers));
            let candidate = Candidate { servers, ..self.best.with(statements) };
            let is_accepted = self.accept(&candidate)?;
            if is_accepted || self.is_out_of_runs() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Tries the scenario without the settings for automatic snapshots and for fast failover.
    fn leave_settings_out(&mut self) -> io::Result<()> {
        for setting in self.best.settings.clone() {
            if matches!(setting, Setting::Snapshots(_) | Setting::FastFailover) {
                let mut candidate = self.best.clone();
                candidate.settings.retain(|other| *other != setting);
                self.accept(&candidate)?;
            }
        }
        Ok(())
    }

    /// Tries fewer clients and shorter times.
    fn simplify(&mut self) -> io::Result<()> {
        for position in 0..self.best.editable() {
            for replacement in simpler(&self.best.statements[position]) {
                let mut statements = self.best.statements.clone();
                statements[position] = replacement;
                let candidate = Candidate { statements, ..self.best.clone() };
                let is_accepted = self.accept(&candidate)?;
                if is_accepted || self.is_out_of_runs() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Replaces `try ORDER` with the order itself, where that makes no difference.
    fn replace_tries_with_orders(&mut self) -> io::Result<()> {
        for position in 0..self.best.editable() {
            if self.is_out_of_runs() {
                break;
            }
            if let Statement::Try(order) = &self.best.statements[position] {
                let mut candidate = self.best.clone();
                candidate.statements[position] = Statement::Order(order.clone());
                if let Some(violation) = self.fails_alike(&candidate.scenario())? {
                    self.best = candidate;
                    self.violation = violation;
                }
            }
        }
        Ok(())
    }
}

/// Returns how many statements the scenario has, not counting timed waits and the `machine` line.
pub(super) fn count_orders(scenario: &Scenario) -> usize {
    let counts = |statement: &Statement| {
        !matches!(statement, Statement::Wait(Wait::Time(_)) | Statement::Machine(_))
    };
    scenario.statements().iter().filter(|(_, statement)| counts(statement)).count()
}

/// Returns the length of a timed wait, or zero for any other statement.
fn wait_of(statement: &Statement) -> Duration {
    match statement {
        Statement::Wait(Wait::Time(time)) => *time,
        _ => Duration::ZERO,
    }
}

/// Returns whether a statement names only servers with IDs up to `servers`.
fn fits_cluster(statement: &Statement, servers: u64) -> bool {
    match statement {
        Statement::Clients(Clients { at: Some(OneServer::Number(id)), .. })
        | Statement::TryCall { call: FileCall { at: Some(OneServer::Number(id)), .. }, .. } => {
            id.0 <= servers
        }
        Statement::Order(order) | Statement::Try(order) => names_up_to(order, servers),
        _ => true,
    }
}

/// Returns whether an order names only servers with IDs up to `servers`.
fn names_up_to(order: &Order, servers: u64) -> bool {
    let exists = |id: &ServerId| id.0 <= servers;
    let all_exist = |named: &mut Servers| match named {
        Servers::Only(ids) => ids.iter().all(exists),
        Servers::All | Servers::Leader | Servers::Followers => true,
    };
    match order {
        // These name servers by number, and `servers_mut` does not return them.
        Order::Members(voters) => voters.iter().all(exists),
        Order::Transfer(to) => to.iter().all(exists),
        order => order.clone().servers_mut().into_iter().all(all_exist),
    }
}

/// Returns simpler statements to try instead of this one, the simplest first.
fn simpler(statement: &Statement) -> Vec<Statement> {
    match statement {
        Statement::Wait(Wait::Time(time)) => {
            // Try about a quarter of the time, and then half of it, each rounded up to 10 ms. The
            // quarter counts only whole seconds: a wait of 2.5 s becomes 500 ms, or else 1,250 ms.
            let millis = [time.as_secs() * 1000 / 4, time.as_millis() as u64 / 2];
            let rounded = millis.map(|ms| Duration::from_millis(ms.div_ceil(10) * 10));
            let shorter = rounded.into_iter().filter(|ms| ms < time && !ms.is_zero());
            shorter.map(|time| Statement::Wait(Wait::Time(time))).collect()
        }
        Statement::Order(Order::ClockJump { servers: Servers::All, by, back: false }) => {
            // Try the round lengths that are shorter than this jump.
            let lengths = [1, 2, 5, 10, 30, 60, 300, 600, 3600].map(Duration::from_secs);
            let jump = |by| Order::ClockJump { servers: Servers::All, by, back: false };
            lengths
                .into_iter()
                .filter(|length| length < by)
                .map(jump)
                .map(Statement::Order)
                .collect()
        }
        Statement::Clients(clients) => {
            // Try fewer clients, and then half of the time, rounded down to whole milliseconds.
            let fewer = (1..clients.count).map(|count| Clients { count, ..*clients });
            let mut alternatives: Vec<_> = fewer.map(Statement::Clients).collect();
            let half = clients.time / 2;
            if half >= Duration::from_millis(250) {
                let time = Duration::from_millis(half.as_millis() as u64);
                alternatives.push(Statement::Clients(Clients { time, ..*clients }));
            }
            alternatives
        }
        _ => Vec::new(),
    }
}
