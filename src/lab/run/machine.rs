//! This module executes `propose` and `query`, which call a custom state machine. It records the
//! calls, so that `expect linearizable` can check them.
//!
//! It also executes `install` and `raise`, which rehearse an upgrade of the state machine. A
//! `Blueprint` describes the state machine independently of its Rust type: it creates instances,
//! and converts their commands, queries and replies to and from JSON.

use std::cell::{Cell, OnceCell, RefCell};
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use easy_ext::ext;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Consistency, Sandbox, Servers};
use jangada_machine::internal::{Blueprint, SessionClient, wire};
use jangada_raft::{Index, ServerId, Time};
use jangada_script::internal::prelude::*;
use jangada_script::internal::{FileCommand, Json, Part, Program, Schema, Statement};
use jangada_script::{LineError, Scenario, Step};

use super::caller::Caller;
use super::programs::Programs;
use super::{Failure, Runner};
use crate::machine::{Answered, CommittedLog, MachineCall, MachineOutcome};

/// The most bytes of calls that are kept for `expect linearizable`.
const MAX_HISTORY_BYTES: usize = 256 << 20;
/// How often `raise` proposes its entry.
const RAISE_ATTEMPTS: usize = 3;
/// How long `expect woken` waits.
const WOKEN_WITHIN: Duration = Duration::from_secs(5);
/// How often `expect woken` checks, and by how much an alarm may be overdue then.
const WOKEN_POLL: Duration = Duration::from_millis(100);

/// Generates the calls of a simulated scenario. Its `propose` and `query` lines are placeholders,
/// which become actual calls only when they are executed.
pub(crate) trait Drawer {
    /// Returns the call to make for a placeholder line. `time` is the state machine's current time.
    fn draw(&self, line: &FileCommand, time: Duration) -> Option<FileCommand>;

    /// Receives the reply to the command of a line, so that later calls can depend on it.
    fn note(&self, line: &FileCommand, answered: Answered);
}

/// The reply to a command or the answer to a query, as JSON, with its log index.
pub(super) struct Reply {
    pub(super) json: String,
    pub(super) index: Index,
}

type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, Failure>> + 'a>>;

/// The runner's interface to a custom state machine. It is a trait so that programs without such
/// a machine, such as the browser laboratory, do not link the implementation.
pub(super) trait OwnMachine {
    fn blueprint(&self) -> &Blueprint;

    fn call<'a>(&'a self, command: &'a FileCommand, caller: &'a Caller) -> Pending<'a, Reply>;

    /// Makes a write and a read that bypass the state machine. Both must be answered within the
    /// given time.
    fn progress(&self, within: Duration) -> Pending<'_, ()>;

    /// Checks the calls so far. Returns what was checked, or else what is wrong.
    fn linearizable(&self) -> Pending<'_, Result<String, String>>;

    /// Waits until no alarm is overdue by the leader's clock. Returns what is wrong otherwise.
    fn woken(&self) -> Pending<'_, Result<(), String>>;

    /// Installs the old or the new version of the state machine on these servers.
    fn install<'a>(&'a self, program: Program, servers: &'a Servers) -> Pending<'a, ()>;

    /// Raises the version in force to that of the new program.
    fn raise(&self) -> Pending<'_, ()>;

    /// Whether the cluster started with the old program.
    fn is_upgrade(&self) -> bool;

    fn history(&self) -> Vec<MachineCall>;

    fn committed_log(&self) -> &RefCell<CommittedLog>;

    fn drawer(&self) -> &OnceCell<Rc<dyn Drawer>>;
}

/// The implementation of `OwnMachine`: a pool of clients, and the history of their calls.
struct MachineClients {
    blueprint: Blueprint,
    sandbox: Rc<Sandbox>,
    committed_log: Rc<RefCell<CommittedLog>>,
    programs: Programs,
    drawer: OnceCell<Rc<dyn Drawer>>,
    /// The idle clients, with their numbers. The first pool has ordinary clients, and the second
    /// has those that send some requests twice. Overlapping calls use different clients.
    idle: [RefCell<Vec<(u64, SessionClient)>>; 2],
    /// How many clients have been created for the pools.
    created: Cell<u64>,
    /// A logical clock that orders the starts and ends of calls.
    ticks: Cell<u64>,
    history: RefCell<Vec<MachineCall>>,
    /// The bytes of all calls, including those that were not kept.
    bytes: Cell<usize>,
}

impl Runner {
    /// Returns the calls to a user's own state machine, in the order in which they began.
    pub(crate) fn machine_calls(&self) -> Vec<MachineCall> {
        self.machine.as_ref().map(|machine| machine.history()).unwrap_or_default()
    }

    /// Returns the committed entries of a user's own state machine.
    pub(crate) fn machine_log(&self) -> Vec<(Index, Bytes)> {
        let log = self.machine.as_ref().map(|it| it.committed_log().borrow().log_after(Index(0)));
        log.unwrap_or_default()
    }

    /// Whether the cluster has begun with the old program of a user's own state machine.
    pub(crate) fn is_upgrade(&self) -> bool {
        self.machine.as_ref().is_some_and(|machine| machine.is_upgrade())
    }

    /// Makes all `propose` and `query` lines placeholders for the calls that `drawer` generates.
    pub(crate) fn draw_calls(&self, drawer: Rc<dyn Drawer>) {
        if let Some(machine) = &self.machine {
            machine.drawer().get_or_init(|| drawer);
        }
    }
}

/// The methods of [`Runner`] that are for the other crates, and not for programs.
#[ext(RunnerMachineExt)]
pub impl Runner {
    /// Lets the runner call the machine of this blueprint. The runner's sandbox must have been
    /// started with the same blueprint.
    fn with_machine(mut self, blueprint: Blueprint) -> Self {
        self.machine = Some(Rc::new(MachineClients {
            blueprint,
            sandbox: self.cluster.clone(),
            committed_log: CommittedLog::of(self.cluster.events()),
            programs: Programs::default(),
            drawer: OnceCell::new(),
            idle: Default::default(),
            created: Cell::new(0),
            ticks: Cell::new(0),
            history: RefCell::default(),
            bytes: Cell::new(0),
        }));
        self
    }
}

impl<C> Runner<C> {
    /// Returns the machine for a line that needs one.
    pub(super) fn own_machine(&self) -> &dyn OwnMachine {
        self.machine.as_deref().expect("invariant: a line is checked before it runs")
    }
}

impl Caller {
    /// Carries out a `propose` or a `query`.
    pub(super) async fn call_machine(&self, command: &FileCommand) -> Result<Reply, Failure> {
        let machine = self.machine.as_ref().expect("invariant: a line is checked before it runs");
        let latest = self.calls.borrow().stale_reads.latest();
        let reply = machine.call(command, self).await?;
        let stale_reads = &mut self.calls.borrow_mut().stale_reads;
        if command.is_write() {
            stale_reads.acknowledge_entry(reply.index);
        } else {
            stale_reads.check_query(command, latest, reply.index);
        }
        Ok(reply)
    }
}

impl MachineClients {
    fn new_client(&self) -> SessionClient {
        self.programs.note_call();
        SessionClient::new(self.sandbox.state_machine_client(), self.blueprint.name())
    }

    /// Returns the time that the machine would have for an entry that was logged now.
    fn time(&self) -> Duration {
        if !self.blueprint.uses_time() {
            return self.sandbox.clock().now().since(Time::default());
        }
        let date = self.sandbox.date(self.sandbox.leader().unwrap_or(ServerId(1)));
        let date = Duration::from_millis(date.unwrap_or_default().as_millis() as u64);
        date.max(self.committed_log.borrow().time_at(Index(u64::MAX)))
    }

    /// Returns the time of the logical clock, and advances it.
    fn tick(&self) -> u64 {
        self.ticks.replace(self.ticks.get() + 1)
    }

    /// Adds `bytes` to the size of the history. Returns whether the size is still within the limit.
    fn charge(&self, bytes: usize) -> bool {
        self.bytes.set(self.bytes.get().saturating_add(bytes));
        self.bytes.get() <= MAX_HISTORY_BYTES
    }

    /// Adds a call to the history. Returns its position there, or `None` if the history is full.
    fn begin(&self, client: u64, command: &FileCommand, request: &Bytes) -> Option<usize> {
        let text = command.to_string();
        let history = &mut *self.history.borrow_mut();
        if !self.charge(size_of::<MachineCall>() + text.len() + request.len()) {
            return None;
        }
        history.push(MachineCall {
            client,
            text,
            request: request.clone(),
            read: command.read_consistency(),
            began: self.tick(),
            ended: None,
            at: self.sandbox.clock().now(),
            outcome: MachineOutcome::Unknown,
        });
        Some(history.len() - 1)
    }

    fn end(&self, place: usize, outcome: MachineOutcome) {
        if let MachineOutcome::Answered { reply, .. } = &outcome
            && !self.charge(reply.len())
        {
            return;
        }
        let call = &mut self.history.borrow_mut()[place];
        call.ended = Some(self.tick());
        call.outcome = outcome;
    }

    async fn carry_out(&self, line: &FileCommand, caller: &Caller) -> Result<Reply, Failure> {
        // In a simulation, the line may be a placeholder for a call that is generated only now.
        let undrawn = || Failure::Other(format!("no call was generated for `{line}`"));
        let drawn = match self.drawer.get() {
            Some(drawer) => Some(drawer.draw(line, self.time()).ok_or_else(undrawn)?),
            None => None,
        };
        let command = drawn.as_ref().unwrap_or(line);

        let request = match command {
            FileCommand::Propose(json) => self.blueprint.command_from_json(json.as_str()),
            FileCommand::Query(json, _) => self.blueprint.query_from_json(json.as_str()),
            _ => Err(format!(
                "`{command}` is for the file store, but this cluster runs a custom state machine: \
                 use `propose` or `query`"
            )),
        };
        let request = request.map_err(Failure::Other)?;

        // Take an idle client or create one, so that overlapping calls never share a client.
        let pool = &self.idle[usize::from(caller.duplicates)];
        let idle = pool.borrow_mut().pop();
        let (number, client) = idle
            .unwrap_or_else(|| (self.created.replace(self.created.get() + 1), self.new_client()));
        if caller.duplicates {
            client.duplicate_requests();
        }
        let asking = caller.server.map_or_else(|| client.clone(), |server| client.at(server));

        // Make the call, and record it with its outcome in the history.
        let place = self.begin(number, command, &request);
        let done = match command.read_consistency() {
            None => asking.propose(request.clone()).await,
            Some(consistency) => asking.query(request.clone(), consistency).await,
        };
        pool.borrow_mut().push((number, client));
        let outcome = match &done {
            Ok(done) => MachineOutcome::Answered { index: done.index, reply: done.answer.clone() },
            Err(error) if error.may_have_applied() => MachineOutcome::Unknown,
            Err(_) => MachineOutcome::NotApplied,
        };
        if let Some(place) = place {
            self.end(place, outcome);
        }
        let done = done.map_err(Failure::Machine)?;

        // Tell the generator about the reply, because later calls may depend on it.
        if let Some(drawer) = self.drawer.get()
            && command.is_write()
        {
            let reply = done.answer.clone();
            let index = done.index;
            let time = if self.blueprint.uses_time() {
                self.committed_log.borrow().time_at(index)
            } else {
                self.time()
            };
            drawer.note(line, Answered { command: request, reply, index, time });
        }

        let json = if command.is_write() {
            self.blueprint.reply_to_json(&done.answer)
        } else {
            self.blueprint.answer_to_json(&done.answer)
        };
        Ok(Reply { json, index: done.index })
    }
}

impl OwnMachine for MachineClients {
    fn blueprint(&self) -> &Blueprint {
        &self.blueprint
    }

    fn call<'a>(&'a self, command: &'a FileCommand, caller: &'a Caller) -> Pending<'a, Reply> {
        Box::pin(self.carry_out(command, caller))
    }

    fn progress(&self, within: Duration) -> Pending<'_, ()> {
        Box::pin(async move {
            let client = self.new_client();
            let clock = self.sandbox.clock();
            let deadline = clock.now() + within;
            client.set_timeout(within);
            client.check_writable().await.map_err(Failure::Machine)?;
            client.set_timeout(deadline.since(clock.now()));
            client
                .check_readable(Consistency::Linearizable)
                .await
                .map(drop)
                .map_err(Failure::Machine)
        })
    }

    fn linearizable(&self) -> Pending<'_, Result<String, String>> {
        Box::pin(async move {
            let states = self.sandbox.states().await?;
            if self.bytes.get() > MAX_HISTORY_BYTES {
                let limit = MAX_HISTORY_BYTES >> 20;
                let message = format!(
                    "the recorded calls total more than {limit} MiB, and cannot be checked; \
                         make fewer calls"
                );
                return Err(Failure::Other(message));
            }
            let committed_log = self.committed_log.borrow();
            match committed_log.flaw() {
                Some(flaw) => Err(Failure::Other(format!("the calls cannot be checked: {flaw}"))),
                None => Ok(committed_log.check(&self.blueprint, &self.history.borrow(), &states)),
            }
        })
    }

    fn woken(&self) -> Pending<'_, Result<(), String>> {
        Box::pin(async move {
            let mut copy = self.blueprint.fresh();
            let mut applied = Index(0);
            let clock = self.sandbox.clock();
            let deadline = clock.now() + WOKEN_WITHIN;
            loop {
                // Bring a private copy of the state machine up to date, to learn its next alarm.
                let entries = self.committed_log.borrow().log_after(applied);
                for (index, entry) in entries {
                    copy.apply_without_reply(index, &entry);
                    applied = index;
                }
                let Some((alarm, _)) = copy.controls().and_then(|it| it.alarm()) else {
                    return Ok(Ok(()));
                };

                // Succeed unless the alarm is overdue by the leader's clock, or there is no leader.
                let alarm = Duration::from_nanos(alarm.nanos().unsigned_abs());
                let date = self.sandbox.leader().and_then(|leader| self.sandbox.date(leader));
                let found = match date.map(|date| date.saturating_sub(alarm)) {
                    Some(late) if late <= WOKEN_POLL => return Ok(Ok(())),
                    Some(late) => format!("the alarm is overdue by {:.3} s", late.as_secs_f64()),
                    None => "the state machine has set an alarm, but there is no leader to fire it"
                        .to_owned(),
                };

                if clock.now() >= deadline {
                    return Ok(Err(found));
                }
                clock.sleep(WOKEN_POLL).await;
            }
        })
    }

    fn install<'a>(&'a self, program: Program, servers: &'a Servers) -> Pending<'a, ()> {
        let installing = self.programs.install(&self.sandbox, &self.blueprint, program, servers);
        Box::pin(async move { Ok(installing.await?) })
    }

    fn raise(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            self.programs.admit_raise(&self.sandbox)?;
            let client = self.sandbox.state_machine_client();
            // Retrying is safe, because raising is idempotent.
            for _ in 0..RAISE_ATTEMPTS {
                if client.propose(wire::raise(self.blueprint.version())).await.is_ok() {
                    return Ok(());
                }
            }
            Err(Failure::Other(
                "no leader has committed the `raise` command; it may still take effect".into(),
            ))
        })
    }

    fn is_upgrade(&self) -> bool {
        self.programs.is_upgrade()
    }

    fn history(&self) -> Vec<MachineCall> {
        self.history.borrow().clone()
    }

    fn committed_log(&self) -> &RefCell<CommittedLog> {
        &self.committed_log
    }

    fn drawer(&self) -> &OnceCell<Rc<dyn Drawer>> {
        &self.drawer
    }
}

/// Returns an expected reply to this call as the machine itself would write it, so that neither the
/// order of fields nor the spelling of a number matters.
pub(super) fn normal_form(
    blueprint: &Blueprint,
    command: &FileCommand,
    reply: &Json,
) -> Result<String, String> {
    Ok(if command.is_write() {
        blueprint.reply_to_json(&blueprint.reply_from_json(reply.as_str())?)
    } else {
        blueprint.answer_to_json(&blueprint.answer_from_json(reply.as_str())?)
    })
}

/// Lets the parser check JSON values against the types of a custom state machine.
struct Types<'a>(&'a Blueprint);

impl Schema for Types<'_> {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn check(&self, part: Part, json: &str) -> Result<(), String> {
        let encoded = match part {
            Part::Command => self.0.command_from_json(json),
            Part::Reply => self.0.reply_from_json(json),
            Part::Query => self.0.query_from_json(json),
            Part::Answer => self.0.answer_from_json(json),
        };
        encoded.map(drop)
    }
}

/// Checks that the statement of this line is valid for the custom state machine, or for the file
/// store if `machine` is `None`.
pub(crate) fn check_line(
    statement: &Statement,
    text: &str,
    machine: Option<&Blueprint>,
) -> Result<(), Failure> {
    let types = machine.map(Types);
    let checked = statement.check_for(types.as_ref().map(|it| it as &dyn Schema), text);
    checked.map_err(|error| Failure::Parse(LineError { number: 1, text: text.into(), error }))
}

/// Checks that all lines of a scenario are valid for the custom state machine, or for the file
/// store if `machine` is `None`. `file` is where the scenario was read from.
///
/// # Errors
/// Lists the invalid lines.
pub fn check_scenario(
    scenario: &Scenario,
    file: &Path,
    machine: Option<&Blueprint>,
) -> Result<(), Failure> {
    check_statements(&scenario.statements(), file, machine)
}

/// Does what [`check_scenario`] does, for lines that are parsed already.
pub(super) fn check_statements(
    statements: &[(&Step, Statement)],
    file: &Path,
    machine: Option<&Blueprint>,
) -> Result<(), Failure> {
    let types = machine.map(Types);
    let checked =
        Scenario::check_statements(statements, types.as_ref().map(|it| it as &dyn Schema));
    checked.map_err(|error| Failure::Scenario { file: file.to_owned(), error })
}
