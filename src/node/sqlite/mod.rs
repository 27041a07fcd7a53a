//! A replicated SQLite database. This module requires the Cargo feature `sqlite`.
//!
//! Name your migrations in a [`Schema`], start a [`Node`](crate::Node) for [`Sqlite`] in each
//! process, and send SQL through a [`Database`]:
//!
//! ```
//! use jangada_node::Node;
//! use jangada_node::sqlite::{Database, Schema, Sqlite, sql};
//!
//! struct Notes;
//!
//! impl Schema for Notes {
//!     const NAME: &str = "notes";
//!     const MIGRATIONS: &[&str] = &["CREATE TABLE notes (text TEXT, at DEFAULT CURRENT_TIMESTAMP)"];
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let data = folder.path().join("1");
//! let builder = Node::<Sqlite<Notes>>::builder(1, data).cluster("my-notes");
//! let node = builder.members([(1, "127.0.0.1:0")]).start().await?;
//! let db = Database::new(node.client());
//! db.execute(sql("INSERT INTO notes (text) VALUES (?)").bind("set sail")).await?;
//! let notes: Vec<(String,)> = db.query(sql("SELECT text FROM notes")).await?.decode()?;
//! assert_eq!(notes[0].0, "set sail");
//! # Ok(node.stop().await?)
//! # }
//! ```
//!
//! The log contains the statements, and every node executes them. So that they have the same effect
//! everywhere, `random()` and the current time come from the log entry, and statements whose effect
//! could differ are rejected. `docs/sqlite.md` lists them.
//!
//! | file | contents |
//! |---|---|
//! | `database.rs` | the client |
//! | `statement.rs`, `value.rs` | what the client and the nodes send each other |
//! | `machine/` | transactions, migrations, queries and commits |
//! | `session.rs` | a connection that runs untrusted SQL within limits |
//! | `rules.rs` | which statements and schemas are rejected |
//! | `functions.rs` | deterministic replacements for the clock and for random numbers |
//! | `count.rs` | a `count(*)` that can be interrupted |
//! | `wal.rs` | checkpoints of the write-ahead log |
//! | `records.rs` | the export and the import |

mod count;
mod database;
mod functions;
mod machine;
mod math;
mod records;
mod rules;
mod session;
mod statement;
#[cfg(test)]
mod tests;
mod value;
mod wal;

pub use database::Database;
pub use machine::SqliteMachine;
pub use statement::{Error, Rows, SqlError, Statement, sql};
pub use value::Value;

/// The name and the schema of a database.
pub trait Schema: 'static {
    /// Identifies the database. See [`Machine::NAME`](crate::Machine::NAME).
    const NAME: &'static str;

    /// The SQL that creates the schema, followed by each later migration. Their number is the
    /// [`VERSION`](crate::Machine::VERSION) of the binary, so only append to this list.
    ///
    /// A new cluster runs all of them. An existing cluster runs a new one when you
    /// [raise its version](crate::Node::raise_version). A migration is one transaction: if it fails,
    /// the cluster keeps serving with its previous schema. Foreign keys are checked at its end, and
    /// their actions do not run.
    const MIGRATIONS: &'static [&'static str];
}

/// The state machine of a SQLite database with the schema `S`, as the type parameter of a `Node`, a
/// `Client` or a `Simulation`. Its command is a transaction, and its query is one statement.
pub type Sqlite<S> = crate::OnDisk<SqliteMachine<S>>;
