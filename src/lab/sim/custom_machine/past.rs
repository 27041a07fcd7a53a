//! In the simulation of a custom state machine, a generator of commands may depend on the time and
//! on earlier replies, which it receives as a [`Past`].
//!
//! Such calls cannot be generated before the world runs. So the world's scenario has *numbered
//! lines*, with a number in place of the JSON. The call is *drawn*, or generated, when its line is
//! reached, from a random stream that depends on the number. A `Record` keeps the drawn calls, so
//! that a counterexample can have the JSON filled in.
//!
//! A failed scenario is *shrunk* by removing lines, and that can change the replies to the lines
//! that remain. Suppose that line 5 buys a ticket, the reply is the log index 40, and line 9 uses
//! ticket 40. Without line 2, the reply might be 39, and line 9 would use an invalid ticket.
//!
//! So the lines of each shorter scenario are drawn again. A line gets the same random numbers as
//! before, and its past lists the same commands, even those whose lines were removed. The only
//! change is that a new reply replaces the old one. The generator therefore picks the reply to
//! line 5 again, and line 9 now uses ticket 39.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use jangada_engine::internal::catch_panics;
use jangada_machine::AnyMachine;
use jangada_machine::internal::Shapes;
use jangada_machine::internal::specimen::decode;
use jangada_raft::Index;
use jangada_script::Scenario;
use jangada_script::internal::prelude::*;
use jangada_script::internal::{FileCommand, Json, Statement};

use super::Random;
use crate::run::{Answered, Drawer};

/// How many of the latest calls `Past::pick` treats as recent.
const RECENT: usize = 8;
/// The most calls that `pick` looks at.
const MAX_SEARCHED: usize = 10_000;

/// What a generator knows when it draws a call: see
/// [`Simulation::with_past`](super::Simulation::with_past).
pub struct Past<'a, M: AnyMachine> {
    time: Duration,
    calls: &'a [Exchange<M>],
}

/// A command that was applied, and the reply that its client has received.
#[non_exhaustive]
pub struct Exchange<M: AnyMachine> {
    /// The command.
    pub command: M::Command,
    /// The reply to the command.
    pub reply: M::Reply,
    /// When the command was applied, by the clock of [`Past::time`].
    pub time: Duration,
    /// The log index of the command's entry.
    pub index: u64,
}

impl<'a, M: AnyMachine> Past<'a, M> {
    /// The empty past, before a world has begun.
    pub(super) const NONE: Self = Self { time: Duration::ZERO, calls: &[] };

    /// Returns what [`Context::time`](jangada_machine::Context::time) would be for a command that
    /// was logged now. If the machine does not use time, returns the time since the world began.
    pub fn time(&self) -> Duration {
        self.time
    }

    /// Returns the answered commands of all clients, in the order in which they were answered.
    pub fn calls(&self) -> &'a [Exchange<M>] {
        self.calls
    }

    /// Picks a random earlier call from which `find` extracts a value, such as a receipt, and
    /// returns that value. Half of the time it prefers a recent call, and otherwise one of any age.
    /// It looks at up to 10,000 calls, and returns `None` if `find` rejects them all.
    pub fn pick<T>(
        &self,
        rng: &mut Random,
        mut find: impl FnMut(&'a M::Command, &'a M::Reply) -> Option<T>,
    ) -> Option<T> {
        let count = self.calls.len();
        let oldest = if rng.chance(0.5) { count.saturating_sub(RECENT) } else { 0 };
        // Search backwards from a random position, and then forwards.
        let (earlier, later) = self.calls.split_at(rng.range(oldest..=count));
        let mut calls = earlier.iter().rev().chain(later).take(MAX_SEARCHED);
        calls.find_map(|call| find(&call.command, &call.reply))
    }
}

impl<M: AnyMachine> Exchange<M> {
    /// Decodes an answered command. Returns `None` if the command or its reply cannot be decoded.
    fn of(Answered { command, reply, index, time }: &Answered) -> Option<Self> {
        let command = decode(command).ok()?;
        let reply = decode(reply).ok()?;
        Some(Self { command, reply, time: *time, index: index.0 })
    }
}

impl<M: AnyMachine> fmt::Debug for Past<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Past").field("time", &self.time).field("calls", &self.calls).finish()
    }
}

impl<M: AnyMachine> fmt::Debug for Exchange<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut exchange = f.debug_struct("Exchange");
        exchange.field("index", &self.index).field("time", &self.time).finish_non_exhaustive()
    }
}

/// A generator, which returns a random command or query as JSON.
pub(super) type Draw<M> = Arc<dyn Fn(&mut Random, &Past<'_, M>) -> Json + Send + Sync>;
/// Creates the `Drawer` for one run: the object that the scenario runner asks for the call of each
/// numbered line. The drawer stores the calls that it generates in the given record.
pub(super) type NewDrawer = Arc<dyn Fn(SharedRecord) -> Rc<dyn Drawer> + Send + Sync>;

/// The calls that were drawn for the numbered lines of a world, and their replies.
#[derive(Clone, Default)]
pub(super) struct Record {
    /// The seed of the world. Together with a line's number, it determines the random numbers from
    /// which that line is drawn.
    seed: u64,
    /// The drawn calls, by their line's number.
    lines: BTreeMap<u64, Line>,
    /// The commands that were answered, in the order of their answers.
    answered: Vec<Answered>,
    /// Whether this run repeats an earlier one, as during shrinking. If so, `answered` does not
    /// grow: a line's new reply only replaces its earlier reply.
    is_repeated: bool,
    /// The first panic of a generator.
    pub(super) panic: Option<String>,
}

/// The call that was drawn for a numbered line.
#[derive(Clone)]
struct Line {
    call: FileCommand,
    /// The state machine's time when the call was drawn.
    time: Duration,
    /// How many answered commands the generator could see.
    past_len: usize,
    /// The position of this call in `Record::answered`, once it is answered.
    position: Option<usize>,
}

/// A record that is shared between threads, so that it can be read even if its world never ends.
#[derive(Clone)]
pub(super) struct SharedRecord(Arc<Mutex<Record>>);

impl SharedRecord {
    /// Returns an empty record, for the first run of the world with this seed.
    pub(super) fn of_seed(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Record { seed, ..Record::default() })))
    }

    /// Returns a copy of `record`, for a run that draws the same lines again.
    pub(super) fn repeating(record: &Record) -> Self {
        Self(Arc::new(Mutex::new(Record { is_repeated: true, ..record.clone() })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Record> {
        super::lock(&self.0)
    }
}

/// Returns the placeholder JSON of a numbered line, which is just the number.
pub(super) fn numbered(number: u64) -> Json {
    Json::parse(&number.to_string()).expect("invariant: a number is JSON")
}

fn json_of(call: &FileCommand) -> Option<&Json> {
    match call {
        FileCommand::Propose(json) | FileCommand::Query(json, _) => Some(json),
        _ => None,
    }
}

/// Returns the number that a numbered line has in place of its JSON.
fn number_of(line: &FileCommand) -> Option<u64> {
    json_of(line)?.as_str().parse().ok()
}

/// Returns a copy of a `propose` or `query` call, with its JSON replaced by `json`.
fn with_json(call: &FileCommand, json: Json) -> FileCommand {
    match call {
        FileCommand::Query(_, consistency) => FileCommand::Query(json, *consistency),
        _ => FileCommand::Propose(json),
    }
}

impl Record {
    /// Returns `scenario` with each numbered line replaced by the call that was drawn for it.
    /// Numbered lines that were never drawn are left out.
    pub(super) fn fill_in(&self, scenario: &Scenario) -> Scenario {
        let statements = scenario.statements().into_iter().filter_map(|(_, mut statement)| {
            if let Statement::File { call, .. } | Statement::TryCall { call, .. } = &mut statement {
                let number = number_of(&call.command)?;
                let line = self.lines.get(&number)?;
                let drawn = json_of(&line.call)?;
                call.command = with_json(&call.command, drawn.clone());
            }
            Some(statement)
        });
        Scenario::new(&scenario.settings(), &statements.collect::<Vec<_>>())
    }

    /// Finds the numbered line from which `call` was drawn, and returns it with the time of that
    /// draw.
    ///
    /// Several lines may have drawn the same call, so the line whose command was applied at `index`
    /// is preferred. The record has no index for a query or an unanswered command. For those, the
    /// first such line with the same call is returned.
    pub(super) fn line_of(
        &self,
        index: Index,
        call: &FileCommand,
    ) -> Option<(FileCommand, Duration)> {
        let has_same_call = |line: &Line| {
            line.call.is_write() == call.is_write() && json_of(&line.call) == json_of(call)
        };
        // The log index of a line's command, or `None` if the line has no recorded reply.
        let index_of = |line: &Line| line.position.map(|position| self.answered[position].index);
        let find_at = |wanted: Option<Index>| {
            self.lines.iter().find(|(_, line)| index_of(line) == wanted && has_same_call(line))
        };

        let (number, line) = find_at(Some(index)).or_else(|| find_at(None))?;
        Some((with_json(call, numbered(*number)), line.time))
    }
}

/// The `Drawer` that calls the user's generators.
struct TypedDrawer<M: AnyMachine> {
    commands: Draw<M>,
    queries: Option<Draw<M>>,
    /// The descriptions of the machine's types, which tell the kind of a reply, such as `Some` or
    /// `None`.
    shapes: Arc<Shapes>,
    record: SharedRecord,
    /// The answered commands of the record, decoded.
    calls: RefCell<Vec<Exchange<M>>>,
}

/// Returns the factory of drawers that call these generators.
pub(super) fn new_drawer<M: AnyMachine>(commands: Draw<M>, queries: Option<Draw<M>>) -> NewDrawer {
    let shapes = Arc::new(Shapes::of::<M>(M::VERSION));
    Arc::new(move |record| {
        let calls = RefCell::new(record.lock().answered.iter().filter_map(Exchange::of).collect());
        Rc::new(TypedDrawer::<M> {
            commands: commands.clone(),
            queries: queries.clone(),
            shapes: shapes.clone(),
            record,
            calls,
        })
    })
}

impl<M: AnyMachine> Drawer for TypedDrawer<M> {
    fn draw(&self, line: &FileCommand, time: Duration) -> Option<FileCommand> {
        let number = number_of(line)?;
        let calls = self.calls.borrow();
        let generator = if line.is_write() { &self.commands } else { self.queries.as_ref()? };

        // A line that is drawn again sees the same part of the past as the first time.
        let (seed, past_len, position) = {
            let record = self.record.lock();
            match record.lines.get(&number) {
                Some(earlier) => (record.seed, earlier.past_len, earlier.position),
                None => (record.seed, calls.len(), None),
            }
        };

        // Call the user's generator. If it panics, record the first such panic, and make no call.
        let rng = &mut Random::new(jangada_files::internal::checksum::mix(seed, number));
        let past = Past { time, calls: &calls[..past_len] };
        let is_quiet = true;
        let (json, panic) = catch_panics(is_quiet, || generator(rng, &past));
        let record = &mut *self.record.lock();
        let Some(json) = json else {
            let panic = panic.map(|panic| format!("{} (at {})", panic.message, panic.location));
            record.panic = record.panic.take().or(panic);
            return None;
        };

        let call = with_json(line, json);
        record.lines.insert(number, Line { call: call.clone(), time, past_len, position });
        Some(call)
    }

    fn note(&self, line: &FileCommand, answered: Answered) {
        let record = &mut *self.record.lock();
        let calls = &mut *self.calls.borrow_mut();
        let line = number_of(line).and_then(|number| record.lines.get_mut(&number));
        let (Some(line), Some(exchange)) = (line, Exchange::of(&answered)) else { return };

        let reply_kind = |answered: &Answered| self.shapes.reply().kind_of(&answered.reply);
        match line.position {
            // In the original run, each reply is appended to the past.
            None if !record.is_repeated => {
                line.position = Some(calls.len());
                record.answered.push(answered);
                calls.push(exchange);
            }
            // In a repeated run, the new reply replaces the line's earlier reply, but only if both
            // are of the same kind. If a `Some` became a `None`, for example, the generators would
            // pick different earlier calls than in the original run.
            Some(position) if reply_kind(&record.answered[position]) == reply_kind(&answered) => {
                record.answered[position] = answered;
                calls[position] = exchange;
            }
            // The past stays as it is: the reply is of another kind, or the line had no reply in
            // the original run.
            _ => {}
        }
    }
}
