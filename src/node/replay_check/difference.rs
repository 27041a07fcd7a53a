//! After a start, a node replays its log, and compares the hashes of its state with the hashes that
//! were recorded when the commands were acknowledged. If they differ, the node stops. This module
//! writes the error message, which names the likely cause and says what to do.
//!
//! The *journal* is the file in which a node records those hashes.

use std::fmt;
use std::path::{Path, PathBuf};

use jangada_raft::{Index, ServerId};

/// The advice on how to change a rule safely, which ends several error messages.
pub(crate) const NEW_RULE: &str = "To change how commands are applied, increase the state \
     machine's `VERSION`, and use the new rule only when `Context::version` has reached \
     that version";

/// The node and the binary that computed a recorded hash.
#[derive(Clone, Copy)]
pub(super) struct HashSource {
    /// The node that has computed the hash, or `None` for this one.
    pub(super) node: Option<ServerId>,
    /// The state machine's `VERSION` in the binary that has computed the hash.
    pub(super) version: u32,
    /// Whether this node now runs that same binary, with the same type of state machine.
    pub(super) is_same_program: bool,
}

/// Returns the error for a `DiskMachine` that was rebuilt from the log up to `index`, and whose
/// records then differ from those in the stored database.
/// `folder` is the directory of the journal.
pub(super) fn other_records(machine: &str, index: Index, folder: &Path) -> String {
    format!(
        "this binary would change the past of `{machine}` by replaying the log: after entry \
         {index}, its records are not those in this node's database. No data was changed, and no \
         request was served: roll back to the previous binary. {NEW_RULE}. If no rule has changed, \
         `apply` or `migrate` uses a clock or a random number, `import` loses data, or the records need \
         `DiskMachine::normalize`. To keep the database as it is and start without this check, remove {}",
        folder.display()
    )
}

/// A recorded hash that the replay did not reproduce. Its `Display` is the error message.
pub(super) struct Difference {
    pub(super) machine: &'static str,
    pub(super) hash_source: HashSource,
    /// The entry after which the hashes differ.
    pub(super) index: u64,
    /// A description of the commands in that entry.
    pub(super) commands: Option<String>,
    /// The first entry that can have caused the difference.
    pub(super) first: u64,
    /// Whether the operator has told the node to skip any commands.
    pub(super) has_skips: bool,
    /// The folder of the journal.
    pub(super) folder: PathBuf,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { machine, index, first, .. } = self;
        let HashSource { node, version, is_same_program } = self.hash_source;
        let commands = self.commands.as_ref().map(|it| format!(" ({it})")).unwrap_or_default();
        let who = node.map_or("this node".to_owned(), |id| id.to_string());

        // Say what differs, and where.
        write!(
            f,
            "this binary would change the past of `{machine}` by replaying the log: after entry \
             {index}{commands}, its state or its replies are not those that {who} had \
             acknowledged."
        )?;
        if first < index {
            write!(f, " The cause may be any entry from {first} on.")?;
        }

        // If the binary is new, advise a rollback first. Both branches end in the middle of a
        // sentence, which the list of causes below completes.
        f.write_str(" No data was changed, and no request was served")?;
        if is_same_program {
            f.write_str(". The binary has not changed, so")?;
        } else {
            match node {
                None => {
                    write!(f, ": roll back to the previous binary, which had version {version}")?;
                }
                Some(id) => write!(f, ": start the binary of {id}, which has version {version}")?,
            }
            write!(f, ". {NEW_RULE}. If neither a rule nor `state_hash` has changed,")?;
        }

        // List the causes that need no change of the binary.
        f.write_str(" its arguments differ, or `apply` or `migrate` is not deterministic")?;
        f.write_str(", or its snapshot does not restore the state exactly")?;
        if self.has_skips {
            f.write_str(", or the file `skip` leaves out a command that was acknowledged")?;
        }

        // Say how to continue without this check.
        match node {
            None => write!(
                f,
                ". To accept the replayed state instead, which may differ from what clients saw, \
                 stop all nodes, and remove {} on each",
                self.folder.display()
            ),
            Some(id) => write!(
                f,
                ". To copy the state of {id} without replaying the log (required if this binary \
                 no longer implements an old rule), run `jangada snapshot`, and then start this \
                 node with an empty data directory"
            ),
        }
    }
}
