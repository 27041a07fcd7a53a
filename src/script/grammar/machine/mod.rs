//! A scenario may run on a custom state machine instead of the file store. This module parses the
//! statements for such a state machine, and checks that a statement fits the state machine that it
//! is to run on.
//!
//! An *exercise* is a third case: the servers run a student's implementation of Raft, and support
//! only some of the statements.

#[cfg(test)]
mod tests;

use jangada_engine::internal::{Intervention, check_kind_of_servers, has_student_servers};
use jangada_engine::{OrderError, Servers};

use super::statement::{Binding, ClusterState, Expectation, Program, Statement};
use super::{files, parse, value};
use crate::ParseError;
use crate::grammar::cursor::{Cursor, Result};
use crate::grammar::error::quoted;
use crate::grammar::files::FileCommand;
use crate::grammar::json::Json;
use crate::grammar::keywords::{Grammar, Keyword};

/// The name of the file store in a `machine NAME` line.
const FILES: &str = "files";

/// How error messages describe the program that can run a custom state machine.
const OWN_CONSOLE: &str =
    "a program whose `main` calls `jangada::console::prompt::<YourMachine>()`";

/// What the parser needs to know about a custom state machine.
pub trait Schema {
    /// Returns the machine's name, as a scenario writes it in `machine NAME`.
    fn name(&self) -> &str;

    /// Checks that `json` is a valid value of the machine's type for `part`.
    ///
    /// # Errors
    /// The text of the error of `serde_json`.
    fn check(&self, part: Part, json: &str) -> std::result::Result<(), String>;
}

/// One of the four types that a custom state machine takes or returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    /// What `propose` takes.
    Command,
    /// What `propose` returns.
    Reply,
    /// What `query` takes.
    Query,
    /// What `query` returns.
    Answer,
}

pub(crate) const PROPOSE: Keyword = Keyword {
    names: &["propose"],
    usage: "propose JSON",
    help: "Applies a command to a custom state machine, once, and shows the reply",
    example: "propose {\"Deposit\": [\"ada\", 5]}",
    arguments: "",
    grammar: Grammar::File(|c| c.json().map(FileCommand::Propose)),
};

pub(crate) const QUERY: Keyword = Keyword {
    names: &["query"],
    usage: "query [JSON] [lease|stale]",
    help: "Queries a custom state machine, and shows the response",
    example: "query \"ada\" stale",
    arguments: "_ lease/stale",
    grammar: Grammar::File(query),
};

pub(crate) const MACHINE: Keyword = Keyword {
    names: &["machine"],
    usage: "machine NAME",
    help: "Says which state machine a scenario is for; only at the top of a scenario",
    example: "machine bank",
    arguments: "",
    grammar: Grammar::Statement(|c| {
        let name = c.next_word("the name of a state machine")?;
        files::not_empty(name, "a name").map(Statement::Machine)
    }),
};

pub(crate) const INSTALL: Keyword = Keyword {
    names: &["install"],
    usage: "install old|new [SERVERS]",
    help: "Restarts servers with the old or the new version of a custom state machine",
    example: "install new 2",
    arguments: "old/new SERVERS",
    grammar: Grammar::Statement(|c| {
        let program = c.eat_one_of(&[("old", Program::Old), ("new", Program::New)]);
        let program = program.ok_or_else(|| c.expected("old or new"))?;
        let servers = if c.at_end() { Servers::All } else { value::servers(c)? };
        Ok(Statement::Install { program, servers })
    }),
};

pub(crate) const RAISE: Keyword = Keyword {
    names: &["raise"],
    usage: "raise",
    help: "Activates the new version of a custom state machine, once all servers run it",
    example: "raise",
    arguments: "",
    grammar: Grammar::Statement(|_| Ok(Statement::Raise)),
};

/// The note on JSON syntax that `help` prints for each keyword that takes JSON.
pub(crate) const JSON_HELP: &str =
    "  JSON is as serde writes the type, or as in Rust: `Reset`, `Deposit(ada, 5)`,
  `Open { name: ada }`, `Ok(5)`. `$` is literal. After `try`, any outcome will do.\n";

/// Parses the arguments of `query`. If the JSON is left out, the query is `null`, which is how
/// serde writes `()`.
fn query(c: &mut Cursor<'_>) -> Result<FileCommand> {
    // The JSON is left out if the rest of the line is empty, or only a consistency such as `stale`.
    let mut ahead = c.clone();
    ahead.eat_one_of(&value::CONSISTENCIES);
    let query = if ahead.at_end() { Json::null() } else { c.json()? };
    Ok(FileCommand::Query(query, files::consistency(c)))
}

/// Parses what follows `expect reply`.
pub(super) fn reply(c: &mut Cursor<'_>) -> Result<Statement> {
    let reply = c.json()?;
    c.expect_keyword("to")?;
    let start = c.position();
    let call = parse::file_call(c)?;
    if !call.command.is_for_machine() {
        let message = "only `propose` and `query` have a reply; a file has `expect content`";
        return Err(ParseError::new(c.span_since(start), message));
    }
    Ok(Statement::Expect(Expectation::Reply { reply, call }))
}

/// Which state machine a statement requires.
enum Need<'a> {
    /// The statement runs on any state machine.
    Nothing,
    /// The state machine must have this name.
    Named(&'a str),
    /// The state machine must be the file store.
    Files,
    /// The state machine must be a custom one.
    OwnMachine,
    /// The state machine must support this call. Despite its name, a `FileCommand` may also be a
    /// `propose` or a `query` for a custom state machine.
    ///
    /// For `expect reply`, the second field holds the expected JSON. It must be valid as the
    /// machine's `Part::Reply` for a `propose`, or as its `Part::Answer` for a `query`.
    Call(&'a FileCommand, Option<&'a Json>),
}

/// The line `machine exercise` marks a scenario for the servers of a student.
pub const EXERCISE: &str = "exercise";

impl Statement {
    /// Checks that the statement fits the kind of servers: a student's servers support only some
    /// statements, and `machine exercise` requires a student's servers.
    ///
    /// Returns `None` if no exercise is involved. `check_for` then does its ordinary check.
    fn check_for_exercise(&self) -> Option<std::result::Result<(), String>> {
        let is_exercise_line = matches!(self, Self::Machine(name) if name == EXERCISE);
        if !has_student_servers() {
            if !is_exercise_line {
                return None;
            }
            let advice = "this is a run of a student's program: open it with \
                          `jangada exercise show DIR FILE`";
            return Some(Err(advice.to_owned()));
        }

        // A student's servers support only some orders. They lack jangada's known bugs and its
        // limit on the entries per message, and `expect linearizable` does not apply to them. Any
        // other statement works unless it needs a particular state machine.
        let is_supported = match self {
            Self::Order(order) => check_kind_of_servers(order).is_ok(),
            Self::Intervene(Intervention::Bug(_) | Intervention::EntriesPerMessage(_))
            | Self::Expect(Expectation::Linearizable) => false,
            _ => is_exercise_line || matches!(self.need(), Need::Nothing),
        };
        Some(if is_supported { Ok(()) } else { Err(OrderError::NotInExercise.to_string()) })
    }

    /// Checks that this statement, which was parsed from `line`, can run on the given custom state
    /// machine or, without one, on the file store.
    ///
    /// # Errors
    /// If the statement is for another state machine, or its JSON is not valid for `machine`'s
    /// types.
    pub fn check_for(&self, machine: Option<&dyn Schema>, line: &str) -> Result<()> {
        let whole_line = 0..line.trim_end().len();
        let refuse = |message: String| Err(ParseError::new(whole_line.clone(), message));

        if machine.is_none()
            && let Some(checked) = self.check_for_exercise()
        {
            return checked.or_else(refuse);
        }

        // Checks JSON against the machine's schema, and points to the mistake in the line.
        let check_json = |machine: &dyn Schema, part, json: &Json| {
            machine.check(part, json.as_str()).map_err(|error| {
                let (why, span) = json.locate(&error);
                let part = match part {
                    Part::Command => "a command",
                    Part::Reply => "a reply",
                    Part::Query => "a query",
                    Part::Answer => "an answer",
                };
                let message = format!("this is not {part} of {}: {why}", quoted(machine.name()));
                ParseError::new(span.unwrap_or(whole_line.clone()), message)
            })
        };

        // Compare what the statement needs with the actual machine, where `None` is the file store.
        match (self.need(), machine) {
            (Need::Named(name), _) if name == machine.map_or(FILES, Schema::name) => Ok(()),
            (Need::Named(name), _) => {
                let own = machine.map_or("the file store".to_owned(), |it| quoted(it.name()));
                let program = if name == FILES { "`jangada`" } else { OWN_CONSOLE };
                refuse(format!(
                    "this is for the state machine {}, but this program has {own}; run it with \
                     {program}",
                    quoted(name)
                ))
            }
            (Need::Call(FileCommand::Propose(command), reply), Some(machine)) => {
                check_json(machine, Part::Command, command)?;
                if let Some(reply) = reply {
                    check_json(machine, Part::Reply, reply)?;
                }
                Ok(())
            }
            (Need::Call(FileCommand::Query(query, _), answer), Some(machine)) => {
                check_json(machine, Part::Query, query)?;
                if let Some(answer) = answer {
                    check_json(machine, Part::Answer, answer)?;
                }
                Ok(())
            }
            (Need::Call(command, _), None) if command.is_for_machine() => refuse(format!(
                "`propose` and `query` are for a custom state machine, in {OWN_CONSOLE}; this \
                 cluster has the file store, with commands such as `write` and `cat`"
            )),
            (Need::OwnMachine, None) => refuse(format!(
                "this line is for a custom state machine, in {OWN_CONSOLE}; this cluster has the \
                 file store"
            )),
            (Need::Files | Need::Call(..), Some(machine)) => refuse(format!(
                "this line is for the file store, but this cluster has the state machine {}; use \
                 `propose` and `query`",
                quoted(machine.name())
            )),
            (Need::Nothing | Need::OwnMachine, _) | (Need::Files | Need::Call(..), None) => Ok(()),
        }
    }

    /// Returns which state machine the statement requires.
    fn need(&self) -> Need<'_> {
        match self {
            Self::Machine(name) => Need::Named(name),
            Self::Install { .. } | Self::Raise => Need::OwnMachine,
            Self::File { call, .. }
            | Self::TryCall { call, .. }
            | Self::ExpectUnknownInBackground(call) => Need::Call(&call.command, None),
            Self::TryFor { line, .. } => line.need(),
            Self::Expect(expectation) => expectation.need(),
            Self::Clients(_)
            | Self::Stall(_)
            | Self::Wake(_)
            | Self::Level(_)
            | Self::WatchFiles(_)
            | Self::History(_)
            | Self::Let { binding: Binding::Load(_), .. } => Need::Files,
            _ => Need::Nothing,
        }
    }
}

impl Expectation {
    /// Returns which state machine the expectation requires.
    fn need(&self) -> Need<'_> {
        match self {
            Self::Not(expectation) => expectation.need(),
            Self::Refused { call, .. } | Self::Unknown(call) => Need::Call(&call.command, None),
            Self::Reply { reply, call } => Need::Call(&call.command, Some(reply)),
            Self::Woken => Need::OwnMachine,
            Self::Content { .. } | Self::NoFile(_) => Need::Files,
            Self::State { state, .. } | Self::Lasting { state, .. } => state.need(),
            Self::RefusedOrder { .. } | Self::Linearizable | Self::Progress { .. } => Need::Nothing,
        }
    }
}

impl ClusterState {
    /// Returns which state machine the cluster must run for this state to be checked.
    fn need(&self) -> Need<'_> {
        match self {
            Self::Not(state) => state.need(),
            Self::Holder { .. } | Self::Lost(_) => Need::Files,
            _ => Need::Nothing,
        }
    }
}
