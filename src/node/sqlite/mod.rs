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
//! | `session/` | a connection whose state has no effect on a transaction |
//! | `supervision.rs`, `rules.rs` | which actions are rejected, and the limits on work |
//! | `text_rules.rs`, `schema_check.rs` | which texts and schemas are rejected |
//! | `deferred.rs` | the check of deferred foreign keys |
//! | `functions.rs`, `math.rs` | deterministic replacements for SQLite's functions |
//! | `memory.rs` | the limit on what one statement may allocate |
//! | `compile_cost.rs` | which transactions may be slow to compile |
//! | `count.rs` | a `count(*)` that can be interrupted |
//! | `wal.rs` | checkpoints of the write-ahead log |
//! | `records.rs`, `pages.rs` | snapshots |
//! | `contents.rs` | what nodes compare |
//! | `first_edition.rs` | the snapshots and the schema rules of release 0.1.2 |
//! | `file/` | the import and the export of a database file |
//! | `catalog.rs`, `tokens.rs` | reading a schema |
//! | `compatibility.rs` | what differs between the versions of rusqlite |
//! | `differential/` | the test that compares three replicas and plain SQLite |

mod catalog;
mod compatibility;
mod compile_cost;
mod contents;
mod count;
mod database;
mod deferred;
#[cfg(test)]
mod differential;
mod file;
mod first_edition;
mod functions;
mod machine;
mod math;
mod memory;
mod pages;
mod records;
mod rules;
mod schema_check;
mod session;
mod statement;
mod supervision;
#[cfg(test)]
mod tests;
mod text_rules;
mod tokens;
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

    /// The SQL that creates the schema, followed by each later migration. The list's length is the
    /// [`VERSION`](crate::Machine::VERSION) of the binary, so only append to this list.
    ///
    /// A new cluster runs all migrations. An existing cluster runs a new migration when you
    /// [raise its version](crate::Node::raise_version). A migration is one transaction: if it
    /// fails, the cluster keeps serving with its previous schema. Foreign keys are checked at its
    /// end, and their actions, such as `ON DELETE CASCADE`, do not run.
    const MIGRATIONS: &'static [&'static str];
}

/// The state machine of a SQLite database with the schema `S`, as the type parameter of a `Node`, a
/// `Client` or a `Simulation`. Its command is a transaction, and its query is one statement.
pub type Sqlite<S> = crate::OnDisk<SqliteMachine<S>>;
