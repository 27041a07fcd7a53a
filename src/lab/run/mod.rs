//! A [`Runner`] executes the statements of jangada's language on a cluster. The prompt, scenario
//! files and simulations all use it.
//!
//! Host paths in a scenario are relative to the directory that contains it; at the prompt, to the
//! current directory. A refused command fails its statement, unless `expect refused` asked for it.
//! Commands in the background report their outcome when they end; `wait jobs` and the end of a
//! scenario wait for them, and fail if one of them failed.
//!
//! Every statement goes through `execute`, which has three steps:
//!
//! 1. `carry_out` dispatches the statement to the submodule that implements it.
//! 2. The statement is added to the *recording*, from which `save` writes a scenario that repeats
//!    the session.
//! 3. If the invariant monitor has detected a violation meanwhile, the statement fails. The monitor
//!    watches the servers, and checks the guarantees that must always hold.
//!
//! Besides statements that only wait, check or display something, there are two main kinds. An
//! *order*, such as `crash 2`, acts on the cluster itself. A *file command*, such as `load`, is a
//! client's request, and a `Caller` executes it.

mod as_typed;
mod attributes;
mod call_history;
mod caller;
mod cluster;
pub(crate) mod confinement;
mod expectations;
mod failure;
pub(crate) mod flow;
pub(crate) mod holders;
mod host;
pub(crate) mod interventions;
mod jobs;
mod known_names;
mod level;
pub(crate) mod machine;
mod membership;
mod programs;
mod record;
mod references;
pub(crate) mod saving;
pub(crate) mod scenario_file;
pub(crate) mod screen;
pub(crate) mod shown_calls;
mod shown_locks;
mod stale_reads;
mod submit;
#[cfg(test)]
mod tests;
mod unicode_variants;
mod waiting;
mod watch_files;
mod workload;

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

pub(crate) use crate::machine::Answered;
pub use cluster::Cluster;
use easy_ext::ext;
pub use failure::{Failure, UnmetExpectation};
pub(crate) use flow::Flow;
pub(crate) use machine::{Drawer, check_line};
pub(crate) use record::{readable, waits};
pub(crate) use references::{paths_read_by, relocate};
pub use scenario_file::read_scenario;
pub(crate) use screen::NoScreen;
pub use screen::{Progress, Screen, Table};
use screen::{print_remarks, show_remarks};
use shown_calls::ShownCall;

use self::call_history::CallHistory;
pub(crate) use self::call_history::CallTally;
use self::caller::Caller;
use self::expectations::followed_leader;
use self::holders::Holders;
use self::jobs::Jobs;
use self::machine::OwnMachine;
use self::record::{CommandOutcome, Recording};
use self::references::for_each_reference;
use crate::run::saving::RunnerSavingExt;
use jangada_engine::internal::prelude::*;
use jangada_engine::{
    Client, ClockKind, Consistency, Event, EventKind, Membership, Order, OrderError, Sandbox,
    ServerStatus, Servers,
};
use jangada_invariants::History;
use jangada_machine::internal::Blueprint;
use jangada_raft::{Index, ServerId, Time};
use jangada_script::internal::prelude::*;
use jangada_script::internal::{
    Binding, FileCall, FileCommand, OneServer, Reference, Setting, Statement, Value, Variables,
    Wait, help, help_for, parse, with_remarks,
};
use jangada_script::{LineError, Scenario};
use shown_calls::ShownCalls;
pub(crate) use workload::contenders::LOCKS;

/// Returns the error for a setting that is typed when the cluster is already running.
fn misplaced_setting(setting: Setting) -> Failure {
    Failure::Other(match setting {
        Setting::Servers(count) => format!(
            "`{setting}` must be at the top of a scenario file, because it sets the initial number \
             of servers. To resize this cluster, use `add N` or `remove N`, where N is a server's \
             number. To start a new sandbox, run `jangada --servers {count}`"
        ),
        _ => format!(
            "`{setting}` must be at the top of a scenario file, because it applies only when a \
             cluster starts. `jangada replay FILE` opens a prompt on such a file, even if it has \
             no other lines"
        ),
    })
}

/// Executes statements on one cluster, one after the other.
pub struct Runner<C = Sandbox> {
    cluster: Rc<C>,
    screen: Rc<dyn Screen>,
    clock_kind: ClockKind,
    /// The client whose session all file commands share.
    client: Client,
    /// The custom state machine, if the cluster runs one instead of the file store.
    machine: Option<Rc<dyn OwnMachine>>,
    variables: Variables,
    /// The commands and simulated clients that run in the background.
    jobs: Jobs,
    /// The named clients that hold locks or wait for them.
    holders: Rc<RefCell<Holders>>,
    /// The history for the linearizability check.
    calls: Rc<RefCell<CallHistory>>,
    /// The recent calls, for display.
    shown: Rc<RefCell<ShownCalls>>,
    /// The executed statements, for `save`.
    recording: Rc<RefCell<Recording>>,
    /// The directory that relative host paths start from at the prompt.
    working_dir: PathBuf,
    /// The directories of the running scenarios, the innermost last. Their relative paths start
    /// there.
    scenario_dirs: Vec<PathBuf>,
    /// The paths of the scenarios that `submit` is running, to detect one that submits itself.
    submitted: Vec<PathBuf>,
    /// The time by which earlier `wait` statements have overshot, because timers round up to whole
    /// milliseconds. The next `wait` is shortened by this amount.
    overslept: Duration,
    /// The scenario line that is being executed, as `FILE:LINE: `; empty at the prompt.
    current_line: String,
    /// Set while the statement `as-typed` is in force. That statement makes the following lines of
    /// a scenario behave as if they were typed at the prompt: the servers finish all work that is
    /// due after each line, and the scenario does not wait for its background jobs at its end.
    ///
    /// The value is the nesting depth of that scenario, which is the length of `scenario_dirs`
    /// while its lines run.
    as_typed: Option<usize>,
    /// How many servers the cluster started with.
    founders: u64,
    /// Whether an invariant violation has been reported already. It is reported only once.
    violation_reported: bool,
    /// Whether the scenario expects a violation. A violation is then printed, and fails no
    /// statement.
    pub(crate) expects_violation: bool,
    /// Whether orders are *narrowed*: if one of an order's servers refuses it, the order is retried
    /// for the others. `why` needs this when it replays a run with some lines left out: without
    /// `crash 5`, `recover 1,5` must still recover S1.
    pub(crate) narrows_orders: bool,
    /// The last order that was narrowed, without the servers that refused it. A replay takes it
    /// from here, to record what was really carried out.
    pub(crate) narrowed: Cell<Option<Statement>>,
    /// Whether statements write files on the host.
    host_writes: Rc<Cell<bool>>,
}

/// The default timeout of `wait leader`. A scenario line that needs a leader also waits this long.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The polling interval while a statement waits for a leader or for background jobs.
const POLL: Duration = Duration::from_millis(1);
/// How many events the statement `events` shows by default, and a violation report includes.
const SHOWN_EVENTS: usize = 20;
/// How many entries the statement `log` shows.
const SHOWN_ENTRIES: u64 = 50;

impl<C: Cluster> Runner<C> {
    /// Creates a runner on this cluster. `clock_kind` must be the kind of clock that was passed to
    /// [`run`](jangada_engine::run).
    pub fn new(cluster: C, screen: Rc<dyn Screen>, clock_kind: ClockKind) -> Self {
        let servers = cluster.resolve(&Servers::All).map_or(0, |servers| servers.len());
        Self {
            client: cluster.client(),
            founders: servers as u64,
            cluster: Rc::new(cluster),
            screen,
            clock_kind,
            machine: None,
            variables: Variables::new(),
            jobs: Jobs::default(),
            holders: Rc::default(),
            calls: Rc::default(),
            shown: Rc::default(),
            recording: Rc::default(),
            working_dir: PathBuf::new(),
            scenario_dirs: Vec::new(),
            submitted: Vec::new(),
            overslept: Duration::ZERO,
            current_line: String::new(),
            as_typed: None,
            violation_reported: false,
            expects_violation: false,
            narrows_orders: false,
            narrowed: Cell::default(),
            host_writes: Rc::new(Cell::new(true)),
        }
    }

    /// Creates an *observer*: a second runner on the same cluster, which can run queries while this
    /// runner is busy with a statement. The observer shares the session, the history and the
    /// recording, and starts with a copy of the variables.
    pub(crate) fn new_observer(&self) -> Self {
        Self {
            cluster: self.cluster.clone(),
            screen: self.screen.clone(),
            clock_kind: self.clock_kind,
            client: self.client.clone(),
            machine: self.machine.clone(),
            variables: self.variables.clone(),
            jobs: Jobs::default(),
            holders: self.holders.clone(),
            calls: self.calls.clone(),
            shown: self.shown.clone(),
            recording: self.recording.clone(),
            working_dir: self.working_dir.clone(),
            scenario_dirs: Vec::new(),
            submitted: Vec::new(),
            overslept: Duration::ZERO,
            current_line: String::new(),
            as_typed: None,
            founders: self.founders,
            violation_reported: self.violation_reported,
            expects_violation: self.expects_violation,
            narrows_orders: false,
            narrowed: Cell::default(),
            host_writes: self.host_writes.clone(),
        }
    }

    /// Brings an observer (see `new_observer`) up to date with the main runner `source`. Copies
    /// whether a violation has been reported, and also the variables if `copy_variables` is set.
    pub(crate) fn sync_from(&mut self, source: &Self, copy_variables: bool) {
        if copy_variables {
            self.variables.clone_from(&source.variables);
        }
        self.violation_reported |= source.violation_reported;
    }

    pub(crate) fn set_working_dir(&mut self, working_dir: &Path) {
        working_dir.clone_into(&mut self.working_dir);
    }

    /// Sets whether statements such as `get` and `save` write files on the host. The setting also
    /// applies to this runner's observers. A replay turns it off, so that no file is written twice.
    pub(crate) fn set_host_writes(&self, host_writes: bool) {
        self.host_writes.set(host_writes);
    }

    /// Returns the names and uuids of the files seen so far.
    pub(crate) fn known_files(&self) -> Vec<String> {
        self.calls.borrow().known_files()
    }

    pub(crate) fn latest_calls(&self) -> Vec<ShownCall> {
        self.shown.borrow().latest()
    }

    /// Removes the size limit of the call history. Only use this for a run that is known to end,
    /// because the history would otherwise grow without bound.
    pub(crate) fn keep_whole_history(&self) {
        self.calls.borrow_mut().keep_whole();
    }

    /// Counts the clients' calls so far by their outcome.
    pub(crate) fn tally_calls(&self) -> CallTally {
        self.calls.borrow().tally()
    }

    /// Returns the history that `expect linearizable` checks: the first million file commands and
    /// their answers. The second value describes what is missing from the history, and is `None` if
    /// the history is complete.
    pub fn history(&self) -> (History, Option<String>) {
        let (history, gaps) = self.calls.borrow().history();
        let gaps = (!gaps.is_empty()).then(|| format!("the history is incomplete{gaps}"));
        (history, gaps)
    }

    /// Returns the cluster.
    pub fn cluster(&self) -> &C {
        &self.cluster
    }

    /// Returns the description of the custom state machine, or `None` for the file store.
    fn blueprint(&self) -> Option<&Blueprint> {
        self.machine.as_deref().map(OwnMachine::blueprint)
    }

    /// Shuts the cluster down cleanly.
    pub async fn end(self) {
        // First stop the named clients that hold locks or wait for them.
        self.dismiss_holders().await;
        self.cluster.end().await;
    }

    /// Executes one line as part of a scenario in the working directory, as
    /// [`run_scenario`](Self::run_scenario) does. `place` is the location of the line, as
    /// `FILE:LINE: `.
    pub(crate) async fn run_scenario_line(
        &mut self,
        text: &str,
        place: String,
    ) -> Result<Flow, Failure> {
        self.scenario_dirs = vec![self.working_dir.clone()];
        self.current_line = place;
        self.parse_and_execute(text).await
    }

    async fn parse_and_execute(&mut self, text: &str) -> Result<Flow, Failure> {
        // An interrupted line may have left stale entries here.
        self.submitted.clear();
        // Point out any part of the line that may not mean what the user expects.
        show_remarks(&*self.screen, &self.current_line, text, &self.variables);
        match parse(text, &self.variables) {
            Ok(None) => Ok(Flow::Next),
            Ok(Some(statement)) => {
                // Reject a statement that is not valid for this cluster's state machine.
                check_line(&statement, text, self.blueprint())?;
                let flow = self.execute(&statement).await?;
                // Parsing has replaced the variables with their values. If one of them names a
                // server, the recording also needs the line as it was typed.
                let now = self.cluster.clock().now();
                self.recording.borrow_mut().note_typed(text, &statement, &self.variables, now);
                Ok(flow)
            }
            Err(error) => Err(Failure::Parse(LineError { number: 1, text: text.into(), error })),
        }
    }

    /// Executes a scenario, up to its end or a `quit`. Its settings are ignored here, because they
    /// concern the creation of the sandbox. `path` is the file it was read from.
    ///
    /// # Errors
    /// Returns [`Failure::AtLine`] if a line fails, and another failure if a command in the
    /// background fails after the last line. A scenario that is written for another state machine
    /// fails before any line runs.
    pub async fn run_scenario(&mut self, scenario: &Scenario, path: &Path) -> Result<(), Failure> {
        let statements = scenario.statements();
        // Check the lines against the cluster's state machine before any of them runs. The
        // exception is a simulation of a custom state machine. Its lines are placeholders, for
        // which the *drawer* generates calls later, so they have no JSON to check.
        let generates_calls =
            self.machine.as_ref().is_some_and(|machine| machine.drawer().get().is_some());
        if !generates_calls {
            machine::check_statements(&statements, path, self.blueprint())?;
        }

        self.scenario_dirs.push(path.parent().unwrap_or(Path::new("")).to_owned());
        self.expects_violation |= statements.into_iter().any(|(_, it)| it.expects_violation());
        let result = self.run_steps(scenario, path).await;
        self.scenario_dirs.pop();

        // If this scenario contained `as-typed`, the effect of that statement ends here.
        let was_as_typed = self.as_typed.is_some_and(|depth| depth > self.scenario_dirs.len());
        if was_as_typed {
            self.as_typed = None;
        }
        result?;

        // Only the outermost scenario waits for the background jobs, and not after `as-typed`.
        let is_outermost = self.scenario_dirs.is_empty();
        if is_outermost && !was_as_typed {
            self.wait_jobs().await?;
        }
        self.check_violation()
    }

    async fn run_steps(&mut self, scenario: &Scenario, path: &Path) -> Result<(), Failure> {
        for step in &scenario.steps {
            self.screen.step(step);
            self.current_line = format!("{}:{}: ", path.display(), step.number);
            let at_line = |cause| Failure::AtLine {
                file: path.to_owned(),
                line: step.number,
                text: step.text.trim().to_owned(),
                cause: Box::new(cause),
            };

            // Parse the line with the current variables. Remarks point out parts of the line that
            // may not mean what the user expects.
            let (statement, remarks) = match with_remarks(&step.text, &self.variables) {
                Some(parsed) => parsed,
                // `with_remarks` discards the parse error, so parse again to obtain it.
                None => (
                    step.statement(&self.variables).map_err(Failure::Parse).map_err(at_line)?,
                    Vec::new(),
                ),
            };
            print_remarks(&*self.screen, &self.current_line, &remarks);

            let flow = self.execute(&statement).await.map_err(at_line)?;
            if flow == Flow::Quit {
                break;
            }
        }
        Ok(())
    }

    /// Executes one statement. An invariant violation takes precedence over another failure, and is
    /// reported once.
    pub(crate) async fn execute(&mut self, statement: &Statement) -> Result<Flow, Failure> {
        self.cluster.refresh().await;
        let began = self.cluster.clock().now();
        let leader = self.leader_to_record(statement).await;

        // The recorded statement must also work in another run, where files have the same names but
        // different uuids. So make a copy that refers to files by name, and resolve its host paths.
        let mut portable = statement.clone();
        for_each_reference(&mut portable, &mut |reference| match reference {
            Reference::File(file) => *file = self.calls.borrow().name_of(file),
            Reference::Path(path) | Reference::Output(path) => {
                *path = self.host_path(path).to_string_lossy().into_owned();
            }
        });

        let outcome = Rc::new(Cell::new(CommandOutcome::Pending));
        let result = self.carry_out_with_leader(statement, &outcome).await;
        if let Some(statement) = statement_to_record(portable, &result, &outcome) {
            let recording = &mut *self.recording.borrow_mut();
            recording.add(statement, leader, began, outcome, self.cluster.clock().now());
        }
        // After `as-typed`, let the servers finish all work that is due at the current time.
        self.settle_after(statement).await;

        // A statement that expects a violation must not fail because of it.
        let expected_before = self.expects_violation;
        self.expects_violation |= statement.expects_violation();
        let checked = self.check_violation();
        self.expects_violation = expected_before;
        checked.and(result)
    }

    /// Returns the leader to record with this statement. The effect of a statement such as
    /// `crash 2` depends on which server leads. A saved scenario therefore transfers the leadership
    /// to the recorded leader before it repeats the statement.
    ///
    /// Returns `None` if there is no leader, if the leader does not matter to the statement, or if
    /// this leader is already the last one that was recorded.
    async fn leader_to_record(&self, statement: &Statement) -> Option<ServerId> {
        let leader = self.cluster.leader()?;
        if !self.recording.borrow().needs_leader(leader, statement) {
            return None;
        }

        // In a scenario, record the leader without checking that a majority follows it. The check
        // needs the cluster's status, and requesting that would change the course of the run.
        if !self.scenario_dirs.is_empty() {
            return Some(leader);
        }

        // The saved scenario will wait until a majority follows this leader. The user at the prompt
        // did not wait, so record the leader only if a majority follows it already.
        let status = self.cluster.status().await.ok()?;
        followed_leader(&status).filter(|followed| *followed == leader)
    }

    /// Fails if an invariant violation was detected and has not been reported yet.
    fn check_violation(&mut self) -> Result<(), Failure> {
        let Some(violation) = self.cluster.events().violation() else { return Ok(()) };
        if self.violation_reported {
            return Ok(());
        }
        self.violation_reported = true;
        if self.expects_violation {
            self.screen.print(&violation.to_string());
            return Ok(());
        }

        // Attach the last events before the first violation.
        let mut events = self.cluster.events().latest(usize::MAX);
        let is_violation = |event: &Event| matches!(event.kind, EventKind::Violated(_));
        events.truncate(events.iter().position(is_violation).unwrap_or(events.len()));
        let skip = events.len().saturating_sub(SHOWN_EVENTS);
        Err(Failure::Violated { violation, events: events.split_off(skip) })
    }

    /// Executes a statement. If it needs a leader and there is none, a scenario waits for the next
    /// leader and retries, because on a busy host there may be an election at any time. At the
    /// prompt, the statement fails at once.
    async fn carry_out_with_leader(
        &mut self,
        statement: &Statement,
        outcome: &Rc<Cell<CommandOutcome>>,
    ) -> Result<Flow, Failure> {
        let clock = self.cluster.clock();
        let deadline = clock.now() + LEADER_TIMEOUT;
        loop {
            let result = self.carry_out(statement, outcome).await;
            let lacks_leader = matches!(result, Err(Failure::Order(OrderError::NoLeader)));
            let is_at_prompt = self.scenario_dirs.is_empty();
            if !lacks_leader || is_at_prompt || clock.now() >= deadline {
                return result;
            }

            // Wait for a leader before the next attempt.
            loop {
                clock.sleep(POLL).await;
                self.cluster.refresh().await;
                if self.cluster.leader().is_some() || clock.now() >= deadline {
                    break;
                }
            }
        }
    }

    /// Dispatches a statement to the method that implements it. A file command sets `outcome` when
    /// it ends, which for a background command is after this method has returned.
    async fn carry_out(
        &mut self,
        statement: &Statement,
        outcome: &Rc<Cell<CommandOutcome>>,
    ) -> Result<Flow, Failure> {
        match statement {
            Statement::Order(_)
            | Statement::BothWays { .. }
            | Statement::Create { .. }
            | Statement::Remove(_)
            | Statement::Intervene(_) => self.give(statement).await?,
            Statement::Try(order) => self.tolerate(self.order(order).await),
            Statement::TryIntervene(order) => self.tolerate(self.intervene(order).await),
            Statement::Messages(number) => self.show_messages(*number)?,
            Statement::TryFor { time, line } => self.try_for(*time, line).await,
            // Keep the depth of the first `as-typed` if there are several.
            Statement::AsTyped => self.as_typed = self.as_typed.or(Some(self.scenario_dirs.len())),
            Statement::Clients(clients) => self.start_clients(clients)?,
            Statement::File { call, background: true }
            | Statement::ExpectUnknownInBackground(call) => {
                let expects_unknown = matches!(statement, Statement::ExpectUnknownInBackground(_));
                let expected =
                    if expects_unknown { CommandOutcome::Unknown } else { CommandOutcome::Done };
                self.start_call(call, Some(expected), outcome)?;
                if let FileCommand::Take(_) = call.command {
                    // The job takes a lock for a named holder. Let the job start and register that
                    // holder, because the next line may refer to it.
                    tokio::task::yield_now().await;
                }
            }
            Statement::File { call, background: false } => self.call(call, outcome).await?,
            Statement::TryCall { call, background } => {
                let result = if *background {
                    self.start_call(call, None, outcome)
                } else {
                    self.call(call, outcome).await
                };
                if let Err(failure) = result {
                    self.screen.info(&failure.to_string());
                }
            }
            Statement::Level(level) => self.set_level(*level).await?,
            Statement::Install { program, servers } => {
                self.own_machine().install(*program, servers).await?;
            }
            Statement::Raise => self.own_machine().raise().await?,
            Statement::Stall(holder) => self.set_stalled(holder, true)?,
            Statement::Wake(holder) => self.set_stalled(holder, false)?,
            Statement::Submit(path) => self.submit(path).await?,
            Statement::Status => {
                self.screen.table(&Table::Status(self.cluster.status().await?));
                self.show_interventions();
            }
            Statement::Members => {
                self.screen.table(&Table::Members(self.cluster.status().await?));
            }
            Statement::Log(servers) => self.show_logs(servers).await?,
            Statement::Events(count) => {
                let count = count.unwrap_or(SHOWN_EVENTS);
                self.screen.table(&Table::Events(self.cluster.events().latest(count)));
            }
            Statement::Watch => {
                let is_on = self.screen.watch();
                let state = if is_on { "on" } else { "off" };
                self.screen.info(&format!("live events are {state}"));
            }
            Statement::WatchFiles(watch_files) => self.watch_files(watch_files).await?,
            Statement::Help(None) => self.screen.print(help().trim_end()),
            Statement::Help(Some(topic)) => {
                let text = help_for(topic).map_err(Failure::Other)?;
                self.screen.print(text.trim_end());
            }
            Statement::Save(path) if self.host_writes.get() => {
                self.save_with(path, |folder| self.recorded_scenario(folder))?;
            }
            Statement::History(path) if self.host_writes.get() => self.write_history(path)?,
            // `save` and `history` do nothing while host writes are off. A `machine` line only
            // declares the scenario's state machine, which was checked before the line ran.
            Statement::Save(_) | Statement::History(_) | Statement::Machine(_) => {}
            Statement::Quit => return Ok(Flow::Quit),
            Statement::TimeTravel(travel) => {
                return Err(Failure::Other(format!(
                    "`{travel}` needs virtual time: start the console with `jangada --virtual`, \
                     or open a scenario with `jangada replay FILE`"
                )));
            }
            Statement::Why(inquiry) => {
                return Err(Failure::Other(format!(
                    "`{inquiry}` works only at a prompt; for a scenario, use `jangada why`"
                )));
            }
            Statement::WhyFailed => {
                let message = "`why` alone works only at a prompt in virtual time; here it needs \
                               a question, which `help why` lists";
                return Err(Failure::Other(message.to_owned()));
            }
            Statement::Wait(Wait::Time(time)) => self.wait_time(*time).await,
            Statement::Wait(Wait::Leader(within)) => self.wait_leader(*within).await?,
            Statement::Wait(Wait::Members { voters, within }) => {
                self.wait_members(voters, *within).await?;
            }
            Statement::Wait(Wait::Jobs) => self.wait_jobs().await?,
            Statement::Let { name, binding } => {
                let value = self.bind(binding, outcome).await?;
                if let Value::Server(server) = value {
                    self.screen.info(&format!("{binding}: {server}"));
                }
                self.variables.insert(name.clone(), value);
            }
            Statement::Expect(expectation) => self.expect(expectation).await?,
            Statement::Setting(setting) => return Err(misplaced_setting(*setting)),
        }
        Ok(Flow::Next)
    }

    /// Carries out a statement that is an order of any kind.
    async fn give(&self, statement: &Statement) -> Result<(), OrderError> {
        match statement {
            Statement::Order(order) => self.order(order).await,
            // An order such as `cut 1 <-> 2` consists of one order for each direction. Only the
            // first shows which servers were meant, so that the user sees this once.
            Statement::BothWays { there, back } => {
                self.order(there).await?;
                self.cluster.order(back.clone()).await.map(drop)
            }
            Statement::Create { servers, learner } => self.create(servers, *learner).await,
            Statement::Remove(servers) => self.remove(servers).await,
            Statement::Intervene(order) => self.intervene(order).await,
            _ => Ok(()),
        }
    }

    /// Carries out an order, and shows which servers `leader` or `followers` resolved to.
    async fn order(&self, order: &Order) -> Result<(), OrderError> {
        let mut order = order.clone();
        let resolved = loop {
            match self.cluster.order(order.clone()).await {
                Ok(resolved) => break resolved.to_string(),
                // If `narrows_orders` is set, retry without the server that has refused the order.
                Err(refusal) => {
                    let should_retry = self.narrow(order.servers_mut(), &refusal);
                    if !should_retry {
                        return Err(refusal);
                    }
                    self.narrowed.set(Some(Statement::Try(order.clone())));
                }
            }
        };
        if !resolved.is_empty() {
            self.screen.info(&resolved);
        }
        Ok(())
    }

    /// Reports a refusal of an order that was given with `try`, without failing the statement.
    fn tolerate(&self, result: Result<(), OrderError>) {
        match result {
            Ok(()) | Err(OrderError::Ended) => {}
            Err(refused) => self.screen.info(&format!("not done: {refused}")),
        }
    }

    /// Runs a file command and waits for its outcome.
    async fn call(&self, call: &FileCall, outcome: &Cell<CommandOutcome>) -> Result<(), Failure> {
        let result = self.caller(call.at)?.call(&call.command).await;
        outcome.set(CommandOutcome::of(&result));
        let description = result?;

        // The description of a `query` is its answer, so it is always printed. Commands such as
        // `cat` have printed their own output already. Show their description only after a stale
        // read, because it then says which log index the output reflects.
        let is_stale = call.command.read_consistency() == Some(Consistency::Stale);
        if let FileCommand::Query(..) = call.command {
            self.screen.print(&description);
        } else if is_stale || !call.command.prints_result() {
            self.screen.info(&description);
        }
        Ok(())
    }

    /// Starts a call in the background. The job fails if its outcome differs from `expected`. If
    /// `expected` is `None`, any outcome is accepted.
    fn start_call(
        &mut self,
        call: &FileCall,
        expected: Option<CommandOutcome>,
        outcome: &Rc<Cell<CommandOutcome>>,
    ) -> Result<(), Failure> {
        // Calls without an expected outcome are the random workload of a custom state machine. Like
        // the file store's `clients`, they send some requests twice.
        let caller = Caller { duplicates: expected.is_none(), ..self.caller(call.at)? };
        self.jobs.start(caller, call.clone(), expected, outcome.clone(), &self.current_line)
    }

    /// Evaluates the right-hand side of a `let`.
    async fn bind(
        &self,
        binding: &Binding,
        outcome: &Cell<CommandOutcome>,
    ) -> Result<Value, Failure> {
        match binding {
            Binding::Load(load) => {
                let result = self.caller(None)?.load(load).await;
                outcome.set(CommandOutcome::of(&result));
                let file = result?;
                self.screen.info(&caller::describe_loaded(&file));
                Ok(Value::File(file.uuid))
            }
            Binding::Leader => {
                let leader = self.cluster.leader().ok_or(OrderError::NoLeader)?;
                Ok(Value::Server(leader))
            }
            Binding::Follower => {
                let status = self.cluster.status().await?;
                let leader = self.cluster.leader();
                let is_follower = |server: &&ServerStatus| {
                    let is_member = status.membership(server.id) != Membership::NonMember;
                    let is_leader = server.leads() || Some(server.id) == leader;
                    server.is_up() && is_member && !is_leader
                };
                let Some(follower) = status.servers.iter().find(is_follower) else {
                    return Err(Failure::Other(
                        "no follower is up; start one with `recover N`".to_owned(),
                    ));
                };
                Ok(Value::Server(follower.id))
            }
        }
    }

    /// Returns a `Caller` for file commands in the foreground. It contacts only the server `at`, or
    /// any server if `at` is `None`.
    fn caller(&self, at: Option<OneServer>) -> Result<Caller, Failure> {
        let server = self.resolve_one(at)?;
        Ok(Caller {
            client: server.map_or_else(|| self.client.clone(), |server| self.client.at(server)),
            machine: self.machine.clone(),
            clock: self.cluster.clock(),
            clock_kind: self.clock_kind,
            screen: self.screen.clone(),
            calls: self.calls.clone(),
            shown: self.shown.clone(),
            holders: self.holders.clone(),
            server,
            duplicates: false,
            number: 0,
            base_dir: self.base_dir().to_owned(),
            in_scenario: self.scenario_dir().is_some(),
            host_writes: self.host_writes.get(),
        })
    }

    /// Resolves the server that a command is directed at to its ID. Returns `None` if `at` is
    /// `None`. Fails if there is no such server, or no leader.
    fn resolve_one(&self, at: Option<OneServer>) -> Result<Option<ServerId>, Failure> {
        Ok(match at {
            None => None,
            Some(OneServer::Number(server)) => {
                self.cluster.resolve(&Servers::Only(vec![server]))?;
                Some(server)
            }
            Some(OneServer::Leader) => Some(self.cluster.leader().ok_or(OrderError::NoLeader)?),
        })
    }

    /// Returns the directory that relative host paths currently start from.
    fn base_dir(&self) -> &Path {
        self.scenario_dir().unwrap_or(&self.working_dir)
    }

    fn host_path(&self, path: &str) -> PathBuf {
        host::resolve(self.base_dir(), path)
    }

    fn scenario_dir(&self) -> Option<&Path> {
        self.scenario_dirs.last().map(PathBuf::as_path)
    }

    /// Executes `log`. Shows the same range of indexes for each server: the last `SHOWN_ENTRIES`
    /// indexes of the longest log.
    async fn show_logs(&self, servers: &Servers) -> Result<(), Failure> {
        let ids = self.cluster.resolve(servers)?;
        let status = self.cluster.status().await?;
        let servers: Vec<_> = ids.iter().filter_map(|id| status.server(*id)).collect();
        let last = servers.iter().map(|server| server.last_log.index).max().unwrap_or_default();
        let after = Index(last.0.saturating_sub(SHOWN_ENTRIES));

        let mut logs = Vec::with_capacity(servers.len());
        for server in servers {
            // The entries up to `log_base` have been compacted, and cannot be shown.
            let base = server.raft.as_ref().map_or(Index(0), |raft| raft.log_base);
            let lines = self.cluster.log(server.id, after.max(base), server.last_log.index).await?;
            logs.push((server.clone(), lines));
        }
        self.screen.table(&Table::Logs(after, logs));
        Ok(())
    }
}

/// The methods of [`Runner`] that only jangada's own crates use. They are not public API.
#[ext(RunnerExt)]
pub impl<C: Cluster> Runner<C> {
    /// Returns the statements so far and when they started, or `None` if there were too many to
    /// keep.
    fn recorded_lines(&self) -> Option<Vec<(Time, String)>> {
        self.recording.borrow().lines()
    }

    /// Returns the variables that the commands have set.
    fn variables(&self) -> &Variables {
        &self.variables
    }

    /// Executes one line that was typed at the prompt. A blank line does nothing. Dropping the
    /// future interrupts the line, in which case a file command may or may not have been carried
    /// out.
    async fn run_line(&mut self, text: &str) -> Result<Flow, Failure> {
        // An interrupted line may have left stale scenario directories here.
        self.scenario_dirs.clear();
        self.current_line.clear();
        self.as_typed = None;
        self.parse_and_execute(text).await
    }

    /// Returns how many servers the cluster started with.
    fn founders(&self) -> u64 {
        self.founders
    }
}

/// Returns whether this line of a scenario is `expect violated`.
pub(crate) fn expects_violation(line: &str) -> bool {
    matches!(parse(line, &Variables::new()), Ok(Some(statement)) if statement.expects_violation())
}

/// Returns the form in which an executed statement is recorded for `save`. Returns `None` if a
/// saved scenario should not repeat the statement, for example because it only displays something.
fn statement_to_record(
    statement: Statement,
    result: &Result<Flow, Failure>,
    outcome: &Cell<CommandOutcome>,
) -> Option<Statement> {
    match statement {
        // Record a plain `load`. The variable is not needed, because later statements are recorded
        // with the name of the file.
        Statement::Let { binding: Binding::Load(load), .. } => {
            let call = FileCall { at: None, command: FileCommand::Load(load) };
            statement_to_record(Statement::File { call, background: false }, result, outcome)
        }
        // A file command that has ended is recorded even if it failed. The scenario will expect the
        // same outcome.
        Statement::File { background: false, .. } => {
            (outcome.get() != CommandOutcome::Pending).then_some(statement)
        }
        // These statements are recorded only if they succeeded.
        Statement::Order(_)
        | Statement::Try(_)
        | Statement::Intervene(_)
        | Statement::TryIntervene(_)
        | Statement::TryCall { .. }
        | Statement::TryFor { .. }
        | Statement::BothWays { .. }
        | Statement::Create { .. }
        | Statement::Remove(_)
        | Statement::Clients(_)
        | Statement::Level(_)
        | Statement::Install { .. }
        | Statement::Raise
        | Statement::Stall(_)
        | Statement::Wake(_)
        | Statement::File { background: true, .. }
        | Statement::ExpectUnknownInBackground(_)
        | Statement::Wait(Wait::Leader(_) | Wait::Members { .. } | Wait::Jobs)
        | Statement::Expect(_) => result.is_ok().then_some(statement),
        _ => None,
    }
}
