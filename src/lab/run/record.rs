//! The runner records the statements that it has executed, with their times and outcomes, so that
//! `save` can write them as a scenario.
//!
//! The saved scenario should take the same course as the session. So it contains three things
//! besides the statements:
//!
//! - a `wait` for each pause between two statements;
//! - `expect refused` or `expect unknown` around each file command that did not succeed;
//! - a transfer of leadership to the original leader, before a statement that names servers.

use std::cell::Cell;
use std::fmt::Write;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use jangada_engine::Order;
use jangada_raft::{ServerId, Time};
use jangada_script::Scenario;
use jangada_script::internal::{
    Binding, ClusterState, Expectation, MAX_BYTES, MAX_DURATION, Statement, Variables, Wait, parse,
};

use super::failure::Failure;
use super::references::relocate;

/// How a command has ended, as far as its client knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum CommandOutcome {
    /// The command has not ended.
    #[default]
    Pending,
    /// It was carried out.
    Done,
    /// It was not carried out, and will not be.
    Refused,
    /// It may have been carried out or not.
    Unknown,
}

/// The statements that were executed, and when.
#[derive(Default)]
pub(super) struct Recording {
    entries: Vec<Entry>,
    /// When the last statement ended.
    ended: Time,
    /// The server that the saved scenario has made the leader by this point.
    leader: Option<ServerId>,
    /// The `let` statements that were typed to bind a variable to the leader or a follower. Each
    /// tuple has the number of `entries` before the statement, its time, and its text.
    bindings: Vec<(usize, Time, String)>,
    /// The variables that the statements in `bindings` have set. They all name servers.
    bound: Variables,
    /// The approximate size of the recording as text.
    bytes: usize,
}

/// One executed statement.
struct Entry {
    /// When the statement started.
    began: Time,
    /// The time between the end of the previous statement and the start of this one.
    pause: Duration,
    /// The server that the saved scenario must make the leader before this statement, if any.
    leader: Option<ServerId>,
    statement: Statement,
    /// The line as it was typed, if it uses variables that name servers.
    typed: Option<String>,
    /// The outcome of a file command. It is shared, because a background command sets it later.
    outcome: Rc<Cell<CommandOutcome>>,
}

impl CommandOutcome {
    pub(super) fn of<T>(result: &Result<T, Failure>) -> Self {
        match result {
            Ok(_) => Self::Done,
            Err(failure) if failure.is_unknown() => Self::Unknown,
            Err(_) => Self::Refused,
        }
    }
}

impl Recording {
    /// Returns whether the saved scenario must make `leader` the leader before `statement`.
    ///
    /// A user who types `crash 2` has seen whether S2 leads. The replay has the same effect only if
    /// the same server leads there.
    pub(super) fn needs_leader(&self, leader: ServerId, statement: &Statement) -> bool {
        let depends_on_leader = match statement {
            Statement::Order(_)
            | Statement::Try(_)
            | Statement::BothWays { .. }
            | Statement::Create { .. }
            | Statement::Remove(_) => true,
            // A setting, such as `latency`, applies to all servers alike.
            Statement::Intervene(order) | Statement::TryIntervene(order) => !order.is_setting(),
            // A file command depends on the leader only if it is directed at one server.
            Statement::File { call, .. }
            | Statement::TryCall { call, .. }
            | Statement::ExpectUnknownInBackground(call) => call.at.is_some(),
            _ => false,
        };
        depends_on_leader && self.leader != Some(leader)
    }

    /// Adds a statement that was carried out, or a file command that was refused or whose outcome
    /// is unknown. `leader` is the server that must lead before it.
    pub(super) fn add(
        &mut self,
        statement: Statement,
        leader: Option<ServerId>,
        began: Time,
        outcome: Rc<Cell<CommandOutcome>>,
        ended: Time,
    ) {
        if self.is_full() {
            return;
        }
        self.leader = leader.or(self.leader);
        self.bytes += statement.to_string().len() + 1;
        let pause = began.since(self.ended);
        self.entries.push(Entry { began, pause, leader, statement, typed: None, outcome });
        self.ended = ended;
    }

    /// Records the `text` that was typed for the latest statement, if it sets or uses a variable
    /// that names a server.
    ///
    /// A parsed statement contains only server IDs. With the original text, a replay evaluates the
    /// variables again, so that they name the server that leads or follows in the replay.
    pub(super) fn note_typed(
        &mut self,
        text: &str,
        statement: &Statement,
        variables: &Variables,
        now: Time,
    ) {
        if self.is_full() {
            return;
        }

        // The statement sets such a variable. It has no entry, so keep it in `bindings`.
        if let Statement::Let { name, binding: Binding::Leader | Binding::Follower } = statement {
            if let Some(value) = variables.get(name) {
                self.bound.insert(name.clone(), *value);
            }
            self.bindings.push((self.entries.len(), now, statement.to_string()));
            self.bytes += text.len();
            return;
        }

        // Otherwise, the text is of use only if it contains a variable, and if the last entry is
        // exactly this statement. The runner does not record every statement, and it rewrites the
        // paths and uuids in those that it does.
        let Some(entry) = self.entries.last_mut() else { return };
        if entry.statement != *statement || !text.contains('$') {
            return;
        }

        // A replay has only the variables in `bound`, so these must suffice to parse the text.
        let is_replayable =
            parse(text, &self.bound).is_ok_and(|parsed| parsed.as_ref() == Some(statement));
        if is_replayable {
            entry.typed = Some(text.trim_start().to_owned());
            self.bytes += text.len();
        }
    }

    fn is_full(&self) -> bool {
        self.bytes > MAX_BYTES
    }

    /// Returns the statements and when they started, or `None` if the recording is incomplete.
    pub(super) fn lines(&self) -> Option<Vec<(Time, String)>> {
        let mut lines = Vec::new();
        let mut bindings = self.bindings.iter().peekable();
        for (position, entry) in self.entries.iter().enumerate() {
            // First insert the `let` statements that were typed just before this entry.
            while let Some((_, at, text)) = bindings.next_if(|(before, ..)| *before == position) {
                lines.push((*at, text.clone()));
            }
            let text = entry.typed.clone().unwrap_or_else(|| entry.statement.to_string());
            lines.push((entry.began, text));
        }
        (!self.is_full()).then_some(lines)
    }

    /// Returns the recording as the text of a scenario, which begins with `settings` and lasts
    /// until `now`. `folder` is the directory in which the scenario will be saved. If background
    /// jobs are `still_running`, the scenario does not wait for them at its end.
    pub(super) fn scenario(
        &self,
        settings: &[Statement],
        folder: &Path,
        now: Time,
        still_running: bool,
    ) -> Result<String, Failure> {
        if self.is_full() {
            return Err(too_long());
        }

        let mut text = String::from(
            "# What was done by hand. Where servers are named, the same one is to lead as then:\n\
             # if another does, `try transfer` has it hand over.\n\n",
        );
        let mut line = |statement: &Statement| {
            writeln!(text, "{statement}").expect("invariant: a string takes every text");
        };
        for statement in settings {
            line(statement);
        }

        // Write each statement after its pause, and after the lines that restore the original
        // leader.
        for entry in &self.entries {
            for wait in waits(rounded(entry.pause)) {
                line(&wait);
            }
            if let Some(server) = entry.leader {
                for statement in &leadership_statements(server) {
                    line(statement);
                }
            }
            let mut statement = entry.expected_statement();
            // The recorded host paths start from the current directory, but a scenario's paths
            // start from its own.
            relocate(&mut statement, Path::new(""), folder);
            line(&statement);
        }

        // Let the remaining time pass. With `as-typed`, the scenario does not wait for its jobs at
        // the end.
        for wait in waits(rounded(now.since(self.ended))) {
            line(&wait);
        }
        if still_running {
            line(&Statement::AsTyped);
        }
        readable(text)
    }
}

fn too_long() -> Failure {
    Failure::Other("not saved: the session is too long for a scenario (4 MiB)".to_owned())
}

/// Checks that the generated `text` of a scenario can be parsed again, and returns it unchanged.
/// Parsing can fail, for example if escape sequences make a line too long.
pub(crate) fn readable(text: String) -> Result<String, Failure> {
    match Scenario::parse(text.as_bytes()) {
        Ok(_) => Ok(text),
        Err(_) if text.len() > MAX_BYTES => Err(too_long()),
        Err(error) => Err(Failure::Other(format!(
            "not saved: the session does not form a valid scenario: {error}"
        ))),
    }
}

/// Returns `wait` statements that add up to `time`. Several may be needed, because a single `wait`
/// is limited to `MAX_DURATION`.
pub(crate) fn waits(mut time: Duration) -> impl Iterator<Item = Statement> {
    std::iter::from_fn(move || {
        let part = time.min(MAX_DURATION);
        time -= part;
        (!part.is_zero()).then_some(Statement::Wait(Wait::Time(part)))
    })
}

impl Entry {
    /// Returns the statement, as an expectation if it was refused or its outcome is unknown.
    fn expected_statement(&self) -> Statement {
        match (&self.statement, self.outcome.get()) {
            (Statement::File { call, .. }, CommandOutcome::Refused) => {
                Statement::Expect(Expectation::Refused { because: None, call: call.clone() })
            }
            // The command must stay in the background, because a later statement may be the reason
            // why it got no answer.
            (Statement::File { call, background: true }, CommandOutcome::Unknown) => {
                Statement::ExpectUnknownInBackground(call.clone())
            }
            (Statement::File { call, .. }, CommandOutcome::Unknown) => {
                Statement::Expect(Expectation::Unknown(call.clone()))
            }
            (statement, _) => statement.clone(),
        }
    }
}

/// Returns the statements that make `server` the leader: wait for any leader, try to transfer the
/// leadership, and wait until `server` leads.
///
/// If `server` leads already, the statements do nothing. That matters, because an extra election
/// would shift the index of every later entry.
fn leadership_statements(server: ServerId) -> [Statement; 3] {
    let within = Duration::from_secs(10);
    let expect_leader = |server| Statement::Expect(ClusterState::Leader(server).within(within));
    [
        expect_leader(None),
        Statement::Try(Order::Transfer(Some(server))),
        expect_leader(Some(server)),
    ]
}

/// Rounds a pause up to whole milliseconds. A pause of at most 1 ms becomes zero.
fn rounded(pause: Duration) -> Duration {
    let milliseconds = pause.as_nanos().div_ceil(1_000_000) as u64;
    Duration::from_millis(if milliseconds > 1 { milliseconds } else { 0 })
}
