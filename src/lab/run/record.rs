//! The statements executed so far, for `save`.

use std::cell::Cell;
use std::fmt::Write;
use std::rc::Rc;
use std::time::Duration;

use jangada_actors::{ClientError, Order};
use jangada_raft::{ServerId, Time};
use jangada_script::MAX_BYTES;
use jangada_script::MAX_DURATION;
use jangada_script::{ClusterState, Expectation, Scenario, Setting, Statement, Wait};

use super::failure::Failure;
use super::references::{Reference, for_each_reference};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum CommandOutcome {
    /// It has not ended.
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
    /// When the last of them ended.
    ended: Time,
    /// The leader that the scenario ensures at this point.
    leader: Option<ServerId>,
    bytes: usize,
}

struct Entry {
    /// When it started.
    began: Time,
    /// The idle time before it.
    pause: Duration,
    /// The server that must lead before it.
    leader: Option<ServerId>,
    statement: Statement,
    outcome: Rc<Cell<CommandOutcome>>,
}

impl CommandOutcome {
    pub(super) fn of<T>(done: &Result<T, Failure>) -> Self {
        match done {
            Ok(_) => Self::Done,
            Err(Failure::File(ClientError::Unknown)) => Self::Unknown,
            Err(_) => Self::Refused,
        }
    }
}

impl Recording {
    /// Whether the scenario must ensure that this server leads before the statement. A user who
    /// names servers has seen which one leads.
    pub(super) fn needs_leader(&self, leader: ServerId, statement: &Statement) -> bool {
        let matters = match statement {
            Statement::Order(_) | Statement::Try(_) | Statement::BothWays { .. } => true,
            Statement::Intervene(order) | Statement::TryIntervene(order) => !order.is_setting(),
            Statement::File { call, .. } | Statement::ExpectUnknownInBackground(call) => {
                call.at.is_some()
            }
            _ => false,
        };
        matters && self.leader != Some(leader)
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
        self.entries.push(Entry { began, pause, leader, statement, outcome });
        self.ended = ended;
    }

    fn is_full(&self) -> bool {
        self.bytes > MAX_BYTES
    }

    /// Returns the statements and when they started, or `None` if the recording is incomplete.
    pub(super) fn lines(&self) -> Option<Vec<(Time, String)>> {
        let line = |entry: &Entry| (entry.began, entry.statement.to_string());
        (!self.is_full()).then(|| self.entries.iter().map(line).collect())
    }

    /// Returns the text of the scenario. `path` rewrites the paths on the host.
    pub(super) fn scenario(
        &self,
        settings: Vec<Setting>,
        path: impl Fn(&str) -> String,
    ) -> Result<String, String> {
        let too_long = || "the session is too long for a scenario (4 MiB)".to_owned();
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
        settings.into_iter().for_each(|setting| line(&Statement::Setting(setting)));
        for entry in &self.entries {
            if let Some(pause) = pause(entry.pause) {
                line(&Statement::Wait(Wait::Time(pause)));
            }
            if let Some(server) = entry.leader {
                leadership_statements(server).iter().for_each(&mut line);
            }
            let mut statement = entry.expected_statement();
            for_each_reference(&mut statement, &mut |reference| {
                if let Reference::Path(given) = reference {
                    *given = path(given);
                }
            });
            line(&statement);
        }
        let in_background = |it: &Entry| {
            matches!(
                it.statement,
                Statement::File { background: true, .. }
                    | Statement::ExpectUnknownInBackground(_)
                    | Statement::Clients(_)
            )
        };
        if self.entries.iter().any(in_background) {
            line(&Statement::Wait(Wait::Jobs));
        }
        // Refuse to write what cannot be read back, such as a text whose escapes make its line too
        // long.
        match Scenario::parse(text.as_bytes()) {
            Ok(_) => Ok(text),
            Err(error) => Err(format!("it would not be a scenario: {error}")),
        }
    }
}

impl Entry {
    /// Returns the statement, as an expectation if it was refused or its outcome is unknown.
    fn expected_statement(&self) -> Statement {
        match (&self.statement, self.outcome.get()) {
            (Statement::File { call, .. }, CommandOutcome::Refused) => {
                Statement::Expect(Expectation::Refused { because: None, call: call.clone() })
            }
            // It must stay in the background: a later statement may be the reason why it got no
            // answer.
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

/// Returns the statements that make this server the leader. If it leads already they do nothing,
/// because one more election would shift the index of every later entry.
fn leadership_statements(server: ServerId) -> [Statement; 3] {
    let within = Duration::from_secs(10);
    let leader = |server| Statement::Expect(ClusterState::Leader(server).within(within));
    [leader(None), Statement::Try(Order::Transfer(Some(server))), leader(Some(server))]
}

/// Returns the pause in whole milliseconds, rounded up, or `None` if it is at most one.
fn pause(pause: Duration) -> Option<Duration> {
    let milliseconds = pause.as_nanos().div_ceil(1_000_000) as u64;
    (milliseconds > 1).then(|| Duration::from_millis(milliseconds).min(MAX_DURATION))
}
