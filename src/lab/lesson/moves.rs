//! A lesson allows only some commands. This module classifies each statement as a [`Move`], and
//! decides whether the lesson permits it.

use jangada_script::internal::prelude::*;
use jangada_script::internal::{Binding, Content, Expectation, FileCall, FileCommand, Statement};

use super::Lesson;
use super::file::scenario;

/// What a student's line does, as far as the rules of a lesson are concerned.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Move {
    /// The line inspects the cluster, or travels in time.
    Look,
    /// The line lets time pass, or checks an expectation without acting on the cluster.
    Wait,
    /// The line defines this variable.
    Let(String),
    /// The line acts on the cluster. The string is its keyword, such as `crash`, which the lesson
    /// must list in `allowed`.
    Order(String),
    /// The line reads or writes a local file. This is never allowed, because students' lines are
    /// graded on the teacher's machine.
    Host,
}

impl Move {
    /// Classifies a statement.
    pub(super) fn of(statement: &Statement) -> Self {
        match statement {
            Statement::Status
            | Statement::Members
            | Statement::Log(_)
            | Statement::Events(_)
            | Statement::Messages(_)
            | Statement::Watch
            | Statement::Help(_)
            | Statement::Why(_)
            | Statement::WhyFailed
            | Statement::TimeTravel(_)
            | Statement::Quit => Self::Look,
            // `submit` runs a scenario file, `save` and `history` write a file, and `load` reads
            // one.
            Statement::Submit(_)
            | Statement::Save(_)
            | Statement::History(_)
            | Statement::Let { binding: Binding::Load(_), .. } => Self::Host,
            Statement::TryFor { line, .. } => Self::of(line),
            Statement::File { call, .. } | Statement::ExpectUnknownInBackground(call) => {
                Self::of_file(&call.command)
            }
            Statement::Expect(expectation) => Self::of_expectation(expectation),
            Statement::Let { name, .. } => Self::Let(name.clone()),
            Statement::Wait(_) | Statement::AsTyped => Self::Wait,
            Statement::Create { .. } => Self::Order("add".to_owned()),
            Statement::Remove(_) => Self::Order("remove".to_owned()),
            Statement::Try(order) => Self::keyword(order),
            Statement::TryIntervene(order) => Self::keyword(order),
            // Any other statement counts as an order. A statement that is added to the language is
            // therefore refused unless a lesson allows it.
            other => Self::keyword(other),
        }
    }

    fn of_expectation(expectation: &Expectation) -> Self {
        match expectation {
            Expectation::Not(other) => Self::of_expectation(other),
            // These expectations execute an order or a call, so they count as that order or call.
            Expectation::RefusedOrder { order, .. } => Self::of(order),
            Expectation::Refused { call, .. }
            | Expectation::Unknown(call)
            | Expectation::Reply { call, .. } => Self::of_file(&call.command),
            Expectation::Content { content: Content::Path(_), .. } => Self::Host,
            // This expectation commits an entry, and so acts on the cluster.
            Expectation::Progress { .. } => Self::Order("expect progress".to_owned()),
            Expectation::State { .. }
            | Expectation::Lasting { .. }
            | Expectation::Linearizable
            | Expectation::Woken
            | Expectation::Content { .. }
            | Expectation::NoFile(_) => Self::Wait,
        }
    }

    /// Classifies a command for the file store. It is an order, unless it or a command nested in it
    /// uses a local file.
    fn of_file(command: &FileCommand) -> Self {
        match command {
            FileCommand::Load(_)
            | FileCommand::Get { .. }
            | FileCommand::Write { content: Content::Path(_), .. }
            | FileCommand::Append { content: Content::Path(_), .. } => Self::Host,
            FileCommand::Batch(parts)
                if parts.iter().any(|part| Self::of_file(part) == Self::Host) =>
            {
                Self::Host
            }
            FileCommand::IfLock(_, change) if Self::of_file(change) == Self::Host => Self::Host,
            _ => {
                let call = FileCall { at: None, command: command.clone() };
                Self::keyword(&Statement::File { call, background: false })
            }
        }
    }

    /// Classifies a statement as an order. The keyword is the first word of its canonical text,
    /// even if the student typed an alias.
    fn keyword(statement: &impl ToString) -> Self {
        Self::Order(statement.to_string().split(' ').next().unwrap_or_default().to_owned())
    }
}

impl Lesson {
    /// Checks that the lesson allows this move. The error tells the student why it does not.
    pub(super) fn permit(&self, student_move: &Move) -> Result<(), String> {
        match student_move {
            Move::Look | Move::Wait => Ok(()),
            // The goal may refer to a variable of the set-up, so the student must not redefine one.
            Move::Let(name) => {
                let setup = scenario(&[&self.setup])?;
                let setup_defines_it = setup
                    .statements()
                    .iter()
                    .any(|(_, statement)| Move::of(statement) == *student_move);
                if setup_defines_it {
                    Err(format!(
                        "the lesson already uses the variable `${name}`: choose another name"
                    ))
                } else {
                    Ok(())
                }
            }
            Move::Order(keyword) if self.allowed.iter().any(|word| means(word, keyword)) => Ok(()),
            Move::Host => Err("commands in a lesson cannot read or write local files".to_owned()),
            Move::Order(keyword) if self.allowed.is_empty() => Err(format!(
                "`{keyword}` is not allowed in a prediction lesson: inspect the cluster, then \
                 answer with a command such as `predict a`"
            )),
            Move::Order(keyword) => Err(format!(
                "`{keyword}` is not allowed in this lesson; the allowed commands are: {}",
                self.allowed.join(", ")
            )),
        }
    }
}

/// Returns whether `word`, from a lesson's `allowed` list, is `keyword` or an alias of it. For
/// example, `create` is an alias of `add`.
fn means(word: &str, keyword: &str) -> bool {
    word == keyword
        || jangada_script::internal::displayed_keyword(word)
            .is_some_and(|canonical| canonical == keyword)
}
