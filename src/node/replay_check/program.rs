//! The file `applied/program-1.json` describes the binary that last served from a data directory.
//! It tells a starting binary whether it is new to that directory, and whether its types can read
//! the data.
//!
//! A *program* is a binary together with its type of state machine. A *shape* describes how a type
//! is serialized. The version *in force* is the cluster's active version of the state machine.
//!
//! The file also keeps a rollback possible. Suppose that a program of version 2 replaces one of
//! version 1. Until version 2 becomes active, the operator may return to the old program, which is
//! called the *fallback*. The log must then hold no command that the fallback cannot read. So the
//! file keeps the shape of the fallback's commands, and a leader refuses other commands.

use std::any::type_name;
use std::io;

use jangada_host::internal::Environment;
use jangada_machine::AnyMachine;
use jangada_machine::internal::{Shape, Shapes, Skip, check_version};
use jangada_storage::internal::DataPath;
use serde::{Deserialize, Serialize};

/// The name of the file, which contains the number of its format.
const FILE: &str = "program-1.json";

/// The description of the last program that passed the replay check in a data directory.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Program {
    /// Identifies the executable and its type of state machine. It is `None` if the executable
    /// could not be read.
    pub(super) fingerprint: Option<String>,
    /// The fingerprint of the program that this one has replaced. It is `None` after a rollback.
    pub(super) predecessor: Option<String>,
    /// The index of the last command that this program had replayed and verified when it first
    /// served from this directory.
    pub(super) proven_up_to: u64,
    /// The commands that an operator has told the node to skip, in the file `skip`. They are copied
    /// here so that later replays skip them even if that file is removed.
    pub(super) skips: Vec<Skip>,
    pub(super) types: Types,
    /// The newest edition that was supported by the first program to serve from this directory. An
    /// edition is the set of rules by which a SQLite database applies entries. `None` stands for
    /// edition 1. Release 0.1.2 ignores this field, and drops it when it rewrites the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) first_edition: Option<u32>,
}

/// The types with which a cluster's data was written.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Types {
    /// The cluster's active version, which determines the shape of the state.
    pub(super) in_force: u32,
    /// The version of the program whose shapes these are.
    pub(super) version: u32,
    pub(super) shapes: Shapes,
    pub(super) fallback: Fallback,
}

/// The program to which the cluster may be rolled back, or the current program if there is none.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Fallback {
    pub(super) version: u32,
    /// The shape of the commands that the program can read. A leader refuses other commands.
    pub(super) command: Shape,
}

impl Program {
    /// Reads the description in `folder`. Returns `None` if there is none.
    pub(super) fn read(folder: &DataPath) -> Result<Option<Self>, String> {
        let path = folder.join(FILE);
        let parsed = path.read_to_string().and_then(|text| Ok(serde_json::from_str(&text)?));
        match parsed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            parsed => parsed.map(Some).map_err(|error| {
                format!(
                    "cannot read {}: {error}. If the file is corrupted, remove it: the node then \
                     learns the types of its data from the other nodes",
                    path.path().display()
                )
            }),
        }
    }

    /// Returns the fingerprint of the program that the starting program replaces, if any. `self` is
    /// the program that served last, and `starting` is the fingerprint of the starting program.
    pub(super) fn predecessor_of(&self, starting: Option<&String>) -> Option<String> {
        // If the states of two nodes differ, the older program counts as right, so the nodes must
        // agree on which one that is. Suppose that this node was upgraded from A to B, and is now
        // rolled back to A. A node that still runs B regards A as older. So this node must not
        // regard B as older, and A gets no predecessor.
        let is_rollback = self.predecessor.as_ref() == starting;
        if is_rollback {
            return None;
        }

        // Keep the recorded predecessor if the same program restarts, or if the fingerprint of the
        // last program is unknown.
        let is_replaced = self.fingerprint.is_some() && self.fingerprint.as_ref() != starting;
        if is_replaced { self.fingerprint.clone() } else { self.predecessor.clone() }
    }

    pub(super) fn write(&self, folder: &DataPath) -> io::Result<()> {
        folder.join(FILE).replace(&serde_json::to_string(self)?)
    }
}

/// Returns the fingerprint of this program: a hash of its executable and the type name of `M`.
/// Returns `None` if the executable cannot be read.
pub(super) fn fingerprint<M>(environment: &Environment) -> Option<String> {
    let executable = environment.files.executable_hash()?;
    Some(blake3::keyed_hash(executable.as_bytes(), type_name::<M>().as_bytes()).to_string())
}

impl Types {
    /// Determines the shapes of the types of `M` at the active version `in_force`. The `examples`
    /// are encoded values, for types whose shape cannot be discovered without a valid value.
    ///
    /// The `fallback` is kept only while a rollback to it is possible: its version must be at least
    /// `in_force`, and at most this program's version. Otherwise this program becomes the fallback.
    pub(super) fn of<M: AnyMachine>(
        in_force: u32,
        examples: Vec<Vec<u8>>,
        fallback: Option<Fallback>,
    ) -> Self {
        let version = M::VERSION;
        let shapes = Shapes::traced_with::<M>(in_force, examples);
        let fallback = fallback.filter(|it| (in_force..=version).contains(&it.version));
        let fallback =
            fallback.unwrap_or_else(|| Fallback { version, command: shapes.command().clone() });
        Self { in_force, version, shapes, fallback }
    }

    /// Adapts the types for a new program that takes them over. Normally, the program that wrote
    /// them becomes the fallback.
    ///
    /// The exception is a program whose version never became active. For example, if version 3
    /// replaces version 2 while version 1 is still active, the fallback stays that of version 1.
    pub(super) fn for_a_successor(mut self) -> Self {
        if self.fallback.version == self.version {
            self.fallback.command = self.shapes.command().clone();
        }
        self
    }

    /// Checks that `M` can read data that was written with these types. `source` says where that
    /// data is, for the error message, as in "in /var/lib/bank" or "that S2 has".
    pub(super) fn check<M: AnyMachine>(&self, source: &str) -> Result<(), String> {
        check_version::<M>(self.in_force)?;
        self.shapes.check_read_by::<M>(self.in_force).map_err(|difference| {
            format!("this binary would misread the data of `{}` {source}: {difference}", M::NAME)
        })
    }
}
