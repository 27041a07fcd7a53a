//! A history is a file with one call in each line, as `jangada check-history` reads it. These types
//! share no code with jangada's, and leave out calls on locks.

use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) client: u64,
    pub(crate) operation: Operation,
    pub(crate) invoked: i64,
    pub(crate) answer: Option<Answer>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Answer {
    pub(crate) at: i64,
    pub(crate) outcome: Outcome,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Operation {
    Create { name: String, content: String, replace: bool },
    Append { name: String, content: String },
    AppendIf { name: String, holds: String, content: String },
    AppendBoth { names: [String; 2], content: String },
    Read { name: String },
    Delete { name: String },
    Rename { from: String, to: String },
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    Done,
    Observed(String),
    NoSuchFile,
    NameExists,
    NotDone,
    Unknown,
}

impl Call {
    pub(crate) fn outcome(&self) -> &Outcome {
        self.answer.as_ref().map_or(&Outcome::Unknown, |answer| &answer.outcome)
    }

    /// Returns the names of the files that the call uses.
    pub(crate) fn names(&self) -> Vec<&String> {
        match &self.operation {
            Operation::Create { name, .. }
            | Operation::Append { name, .. }
            | Operation::AppendIf { name, .. }
            | Operation::Read { name }
            | Operation::Delete { name } => vec![name],
            Operation::AppendBoth { names, .. } => names.iter().collect(),
            Operation::Rename { from, to } => vec![from, to],
        }
    }
}

pub(crate) fn read(path: &Path) -> Vec<Call> {
    let text = fs::read_to_string(path).expect("the history can be read");
    let parse = |line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    text.lines().map(parse).collect()
}

pub(crate) fn write(path: &Path, calls: &[Call]) {
    let lines = calls.iter().map(|call| serde_json::to_string(call).expect("it is JSON") + "\n");
    fs::write(path, lines.collect::<String>()).expect("the history can be written");
}
