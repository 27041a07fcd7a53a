//! A node stops if its replay differs from what was acknowledged. This module writes the error
//! message, which names the likely cause and says what to do.

use std::fmt;
use std::path::{Path, PathBuf};

use jangada_raft::{Index, ServerId};

/// The advice on how to change a rule safely, which ends several error messages.
pub(crate) const NEW_RULE: &str = "To change how commands are applied, increase the state \
     machine's `VERSION`, and use the new rule only when `Context::version` has reached \
     that version";

/// Where a hash comes from.
#[derive(Clone, Copy)]
pub(super) struct HashSource {
    /// The node that has computed the hash, or `None` for this one.
    pub(super) node: Option<ServerId>,
    /// The `VERSION` of the program that has computed the hash.
    pub(super) version: u32,
    /// Whether that program is the one that is running now.
    pub(super) is_same_program: bool,
}

/// Returns the error for a `DiskMachine` whose records differ after it was rebuilt up to `index`.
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

        // Name the likely causes. If the binary is new, advise a rollback first.
        f.write_str(" No data was changed, and no request was served")?;
        match node {
            _ if is_same_program => f.write_str(". The binary has not changed, so")?,
            None => write!(f, ": roll back to the previous binary, which had version {version}")?,
            Some(id) => write!(f, ": start the binary of {id}, which has version {version}")?,
        }
        if !is_same_program {
            write!(f, ". {NEW_RULE}. If neither a rule nor `state_hash` has changed,")?;
        }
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
