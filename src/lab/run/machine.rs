//! This module executes `propose` and `query`, which call a custom state machine. It records the
//! calls, so that `expect linearizable` can check them.
//!
//! The runner does not know the Rust type of the state machine. It works with a `Blueprint`, which
//! creates instances of the machine, and converts its messages to and from JSON. A *command*
//! changes the state and gets a *reply*, whereas a *query* only reads and gets an *answer*.
//!
//! This module also executes the two statements that rehearse an upgrade. `install` puts the old or
//! the new version of the state machine on servers, and `raise` activates the new version.
//!
//! A state machine may set an *alarm*: a time at which it wants to be woken. The leader fires the
//! alarm by appending an entry to the log. `expect woken` checks that no alarm is overdue.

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

/// The maximum total size of the calls that are kept for `expect linearizable`.
const MAX_HISTORY_BYTES: usize = 256 << 20;
/// How many times `raise` tries to propose its entry before it fails.
const RAISE_ATTEMPTS: usize = 3;
/// How long `expect woken` waits for an overdue alarm to fire.
const WOKEN_WITHIN: Duration = Duration::from_secs(5);
/// The interval between the checks of `expect woken`. An alarm that is late by at most this much
/// does not count as overdue.
const WOKEN_POLL: Duration = Duration::from_millis(100);

/// Draws the random calls of a simulation. In a simulated scenario, the `propose` and `query` lines
/// are placeholders. The actual call is generated only when the line is executed, so that it can
/// depend on earlier replies.
pub(crate) trait Drawer {
    /// Returns the call to make for a placeholder line, or `None` if no call can be generated.
    /// `time` is the state machine's current time.
    fn draw(&self, line: &FileCommand, time: Duration) -> Option<FileCommand>;

    /// Receives the reply to the command of a line, so that later calls can depend on it.
    fn note(&self, line: &FileCommand, answered: Answered);
}

/// The reply to a command or the answer to a query, as JSON, with its log index.
pub(super) struct Reply {
    pub(super) json: String,
    pub(super) index: Index,
}

/// The boxed future that the asynchronous methods of `OwnMachine` return.
type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, Failure>> + 'a>>;

/// The runner's interface to a custom state machine. It is a trait so that programs without such
/// a machine, such as the browser laboratory, do not link the implementation.
pub(super) trait OwnMachine {
    fn blueprint(&self) -> &Blueprint;

    /// Executes a `propose` or a `query`, and records it in the history.
    fn call<'a>(&'a self, command: &'a FileCommand, caller: &'a Caller) -> Pending<'a, Reply>;

    /// Makes a write and a read that bypass the state machine. Both must be answered within the
    /// given time.
    fn progress(&self, within: Duration) -> Pending<'_, ()>;

    /// Checks that the calls so far are linearizable. The inner result is a summary of what was
    /// checked, or a description of the violation.
    fn linearizable(&self) -> Pending<'_, Result<String, String>>;

    /// Waits until no alarm is overdue by the leader's clock. If that takes longer than
    /// `WOKEN_WITHIN`, the inner result is an error that describes the problem.
    fn woken(&self) -> Pending<'_, Result<(), String>>;

    /// Installs the old or the new version of the state machine on these servers.
    fn install<'a>(&'a self, program: Program, servers: &'a Servers) -> Pending<'a, ()>;

    /// Completes an upgrade: makes the new version of the state machine the cluster's active
    /// version.
    fn raise(&self) -> Pending<'_, ()>;

    /// Returns whether the cluster started with the old version of the state machine.
    fn is_upgrade(&self) -> bool;

    /// Returns the recorded calls, in the order in which they began.
    fn history(&self) -> Vec<MachineCall>;

    /// Returns the record of the entries that the cluster has committed.
    fn committed_log(&self) -> &RefCell<CommittedLog>;

    /// Returns the cell for the `Drawer`, which generates random calls. Only a simulation sets it.
    fn drawer(&self) -> &OnceCell<Rc<dyn Drawer>>;
}

/// The implementation of `OwnMachine`: a pool of clients, and the history of their calls.
struct MachineClients {
    blueprint: Blueprint,
    sandbox: Rc<Sandbox>,
    committed_log: Rc<RefCell<CommittedLog>>,
    /// Which version of the state machine, old or new, each server runs.
    programs: Programs,
    drawer: OnceCell<Rc<dyn Drawer>>,
    /// The idle clients, with their numbers. The first pool has ordinary clients, and the second
    /// has those that send some requests twice. Overlapping calls use different clients.
    idle: [RefCell<Vec<(u64, SessionClient)>>; 2],
    /// How many clients have been created for the pools.
    clients_created: Cell<u64>,
    /// A logical clock that orders the starts and ends of calls.
    ticks: Cell<u64>,
    history: RefCell<Vec<MachineCall>>,
    /// The total size of all calls, including the calls that did not fit into `history`.
    history_bytes: Cell<usize>,
}

impl Runner {
    /// Returns the calls to the custom state machine, in the order in which they began.
    pub(crate) fn machine_calls(&self) -> Vec<MachineCall> {
        self.machine.as_ref().map(|machine| machine.history()).unwrap_or_default()
    }

    /// Returns the committed entries of the custom state machine.
    pub(crate) fn machine_log(&self) -> Vec<(Index, Bytes)> {
        match &self.machine {
            Some(machine) => machine.committed_log().borrow().log_after(Index(0)),
            None => Vec::new(),
        }
    }

    /// Returns whether the cluster started with the old version of a custom state machine.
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

/// The methods of [`Runner`] that only jangada's own crates use. They are not public API.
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
            clients_created: Cell::new(0),
            ticks: Cell::new(0),
            history: RefCell::default(),
            history_bytes: Cell::new(0),
        }));
        self
    }
}

impl<C> Runner<C> {
    /// Returns the custom state machine. Panics if there is none, but `check_line` rejects any
    /// statement that would call this method in that case.
    pub(super) fn own_machine(&self) -> &dyn OwnMachine {
        self.machine.as_deref().expect("invariant: a line is checked before it runs")
    }
}

impl Caller {
    /// Carries out a `propose` or a `query`.
    pub(super) async fn call_machine(&self, command: &FileCommand) -> Result<Reply, Failure> {
        let machine = self.machine.as_ref().expect("invariant: a line is checked before it runs");
        let last_acknowledged = self.calls.borrow().stale_reads.latest();
        let reply = machine.call(command, self).await?;

        // A query is stale if it misses a write that was acknowledged before the query began.
        let stale_reads = &mut self.calls.borrow_mut().stale_reads;
        if command.is_write() {
            stale_reads.acknowledge_entry(reply.index);
        } else {
            stale_reads.check_query(command, last_acknowledged, reply.index);
        }
        Ok(reply)
    }
}

impl MachineClients {
    fn new_client(&self) -> SessionClient {
        // The client's first call may activate the new version, which rules out `install old`.
        self.programs.note_call();
        SessionClient::new(self.sandbox.state_machine_client(), self.blueprint.name())
    }

    /// Returns the time that the state machine would see in an entry that was appended now. For a
    /// machine that does not use time, returns the time since the start of the run.
    fn time(&self) -> Duration {
        if !self.blueprint.uses_time() {
            return self.sandbox.clock().now().since(Time::default());
        }

        // A new entry would carry the leader's date, in whole milliseconds. While there is no
        // leader, use the date of S1.
        let date = self.sandbox.date(self.sandbox.leader().unwrap_or(ServerId(1)));
        let date = Duration::from_millis(date.unwrap_or_default().as_millis() as u64);
        // The machine's time never goes back, so it is at least the time of the last entry.
        // `time_at` returns that time for any index beyond the end of the log.
        let time_of_last_entry = self.committed_log.borrow().time_at(Index(u64::MAX));
        date.max(time_of_last_entry)
    }

    /// Returns the time of the logical clock, and advances it.
    fn tick(&self) -> u64 {
        self.ticks.replace(self.ticks.get() + 1)
    }

    /// Adds `bytes` to the size of the history. Returns whether the size is still within the limit.
    fn charge(&self, bytes: usize) -> bool {
        self.history_bytes.set(self.history_bytes.get().saturating_add(bytes));
        self.history_bytes.get() <= MAX_HISTORY_BYTES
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

    /// Records the outcome of the call at `position` in the history. Does nothing if the reply
    /// would take the history beyond `MAX_HISTORY_BYTES`.
    fn end(&self, position: usize, outcome: MachineOutcome) {
        if let MachineOutcome::Answered { reply, .. } = &outcome {
            let fits = self.charge(reply.len());
            if !fits {
                return;
            }
        }
        let call = &mut self.history.borrow_mut()[position];
        call.ended = Some(self.tick());
        call.outcome = outcome;
    }

    /// Executes the `propose` or `query` of a line, and records it in the history.
    async fn carry_out(&self, line: &FileCommand, caller: &Caller) -> Result<Reply, Failure> {
        // In a simulation, the line may be a placeholder for a call that is generated only now.
        let not_generated = || Failure::Other(format!("no call was generated for `{line}`"));
        let drawn = match self.drawer.get() {
            Some(drawer) => Some(drawer.draw(line, self.time()).ok_or_else(not_generated)?),
            None => None,
        };
        let command = drawn.as_ref().unwrap_or(line);

        let request = self.encode_call(command)?;

        // Take an idle client or create one, so that overlapping calls never share a client.
        let pool = &self.idle[usize::from(caller.duplicates)];
        let (number, client) = self.take_client(pool);
        if caller.duplicates {
            client.duplicate_requests();
        }
        let directed_client = match caller.server {
            Some(server) => client.at(server),
            None => client.clone(),
        };

        // Make the call, and record it with its outcome in the history.
        let position = self.begin(number, command, &request);
        // Only a query has a read consistency.
        let result = match command.read_consistency() {
            None => directed_client.propose(request.clone()).await,
            Some(consistency) => directed_client.query(request.clone(), consistency).await,
        };
        pool.borrow_mut().push((number, client));
        let outcome = match &result {
            Ok(response) => {
                MachineOutcome::Answered { index: response.index, reply: response.answer.clone() }
            }
            Err(error) if error.may_have_applied() => MachineOutcome::Unknown,
            Err(_) => MachineOutcome::NotApplied,
        };
        if let Some(position) = position {
            self.end(position, outcome);
        }
        let response = result.map_err(Failure::Machine)?;

        // Tell the generator about the reply, because later calls may depend on it.
        if let Some(drawer) = self.drawer.get()
            && command.is_write()
        {
            let reply = response.answer.clone();
            let index = response.index;
            let time = if self.blueprint.uses_time() {
                self.committed_log.borrow().time_at(index)
            } else {
                self.time()
            };
            drawer.note(line, Answered { command: request, reply, index, time });
        }

        let json = if command.is_write() {
            self.blueprint.reply_to_json(&response.answer)
        } else {
            self.blueprint.answer_to_json(&response.answer)
        };
        Ok(Reply { json, index: response.index })
    }

    /// Encodes the JSON of a `propose` or `query` in the state machine's own format.
    fn encode_call(&self, command: &FileCommand) -> Result<Bytes, Failure> {
        let request = match command {
            FileCommand::Propose(json) => self.blueprint.command_from_json(json.as_str()),
            FileCommand::Query(json, _) => self.blueprint.query_from_json(json.as_str()),
            _ => Err(format!(
                "`{command}` is for the file store, but this cluster runs a custom state machine: \
                 use `propose` or `query`"
            )),
        };
        request.map_err(Failure::Other)
    }

    /// Takes an idle client from `pool`, or creates one. Returns its number and the client.
    fn take_client(&self, pool: &RefCell<Vec<(u64, SessionClient)>>) -> (u64, SessionClient) {
        let idle = pool.borrow_mut().pop();
        idle.unwrap_or_else(|| {
            let number = self.clients_created.get();
            self.clients_created.set(number + 1);
            (number, self.new_client())
        })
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
            client.check_readable(Consistency::Linearizable).await.map_err(Failure::Machine)?;
            Ok(())
        })
    }

    fn linearizable(&self) -> Pending<'_, Result<String, String>> {
        Box::pin(async move {
            let states = self.sandbox.states().await?;
            if self.history_bytes.get() > MAX_HISTORY_BYTES {
                let limit = MAX_HISTORY_BYTES >> 20;
                let message = format!(
                    "the recorded calls total more than {limit} MiB, and cannot be checked; \
                         make fewer calls"
                );
                return Err(Failure::Other(message));
            }

            // The check replays the committed log on a new copy of the state machine, and compares
            // the results with the clients' responses and with the servers' `states`. A *flaw* is a
            // reason why the recorded log is unusable for that.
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
                // If the machine has set no alarm, none can be overdue.
                let Some((alarm, _)) = copy.controls().and_then(|it| it.alarm()) else {
                    return Ok(Ok(()));
                };

                // Succeed if the alarm is not overdue by the leader's clock. If it is, or if there
                // is no leader, keep checking until the deadline.
                let alarm = Duration::from_nanos(alarm.nanos().unsigned_abs());
                let date = self.sandbox.leader().and_then(|leader| self.sandbox.date(leader));
                let lateness = date.map(|date| date.saturating_sub(alarm));
                let found = match lateness {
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
            // Fail unless every server has the new version. From here on, `install old` is refused.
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

/// Normalizes the JSON `reply` that a scenario expects for `command`, by decoding it and encoding
/// it again. The result can be compared with an actual reply as text, regardless of the order of
/// fields or the spelling of a number.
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
/// store if `machine` is `None`. `text` is the line as it was typed, for the error message.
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
