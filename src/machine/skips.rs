//! A committed command that makes the state machine fail would stop every server at every start.
//! An operator can therefore list calls of the state machine that every server must skip. A `Skip`
//! identifies one such call, and `Skips` is one server's list of them. `Skips` also writes the
//! advice that the operator sees when a call fails.
//!
//! One log entry can cause several calls of the application's code: `wake` if the state machine's
//! alarm is due, `apply` for each command, or `migrate` if the entry raises the version. A call's
//! *place* says which of the entry's calls it is.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Mutex, OnceLock};

use jangada_files::internal::checksum;
use jangada_net::internal::lock;
use jangada_raft::Index;
use serde::{Deserialize, Serialize};

/// Identifies one call of a state machine. Its text form is `INDEX.PLACE.CHECK`, such as
/// `1042.1.9f3c`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Skip {
    /// The log index of the entry that makes the call.
    index: u64,
    /// Which call of the entry this is. Place 0 is `wake`, and the entry's commands have the places
    /// from 1 on. An entry that raises the version has no commands, and its place 1 is `migrate`.
    place: usize,
    /// A hash of the entry's bytes, `index` and `place`. It ensures that a mistyped skip, or a skip
    /// copied from another cluster, matches no call.
    check: u16,
}

/// The calls that one server must skip.
#[derive(Default)]
pub struct Skips {
    all: Mutex<BTreeSet<Skip>>,
    /// The length of `all`, which can be read without taking the lock.
    count: AtomicUsize,
    /// Whether the entry that is being applied has been applied successfully before, by another
    /// binary of the application. That happens when a server replays its log after an upgrade.
    is_applied_before: AtomicBool,
    /// The file in which an operator lists the skips, if the server has one.
    file: OnceLock<PathBuf>,
}

impl Skip {
    pub(crate) fn new(index: Index, place: usize, entry: &[u8]) -> Self {
        let entry_hash = checksum::mix(checksum::of(entry), index.0);
        let check = checksum::mix(entry_hash, place as u64) as u16;
        Self { index: index.0, place, check }
    }
}

impl Skips {
    /// Sets the file that the message of a panic tells the operator to edit.
    pub fn set_file(&self, file: PathBuf) {
        self.file.get_or_init(|| file);
    }

    /// Sets whether another binary has applied the current entry. If so, the message of a panic
    /// advises going back to that binary instead of skipping the command.
    pub fn set_applied_before(&self, is_applied: bool) {
        self.is_applied_before.store(is_applied, Relaxed);
    }

    /// Adds calls to the list of calls to skip.
    pub fn add(&self, skips: &[Skip]) {
        let all = &mut *lock(&self.all);
        all.extend(skips);
        self.count.store(all.len(), Relaxed);
    }

    /// Returns the number of skips, without taking the lock.
    #[inline]
    pub fn count(&self) -> usize {
        self.count.load(Relaxed)
    }

    /// Returns all skips, in the order of the log.
    pub fn all(&self) -> Vec<Skip> {
        lock(&self.all).iter().copied().collect()
    }

    /// Returns whether the call at this place of this entry must be skipped. In the usual case of
    /// an empty list, this takes no lock.
    #[inline]
    pub(crate) fn has(&self, index: Index, place: usize, entry: &[u8]) -> bool {
        self.count() > 0 && self.search_list(index, place, entry)
    }

    /// Searches the list for a call. This is the slow path of `has`.
    #[cold]
    #[inline(never)]
    fn search_list(&self, index: Index, place: usize, entry: &[u8]) -> bool {
        // Hash the entry only if the list has a skip with the same index and place.
        let with_check = |check| Skip { index: index.0, place, check };
        let all = lock(&self.all);
        all.range(with_check(0)..=with_check(u16::MAX))
            .any(|skip| *skip == Skip::new(index, place, entry))
    }

    /// Returns advice for the operator, to be appended to the message about the failed call `skip`.
    /// `is_panic` is `true` if the call panicked, and `false` if it returned an error. The advice
    /// is empty if the server has no skip file.
    pub(crate) fn advice(&self, skip: Skip, is_panic: bool) -> String {
        let Some(file) = self.file.get() else { return String::new() };
        // An error may be caused by this node's disk, so the advice then begins with that hint.
        let (hint, failure) = if is_panic {
            ("", "panic")
        } else {
            (". If this node's disk is the cause, fix it and restart the node", "error")
        };

        if self.is_applied_before.load(Relaxed) {
            return format!(
                "{hint}. Another binary has applied this entry, and may have acknowledged it: \
                 restart this node with that binary"
            );
        }

        let found = if file.exists() { "has no such line" } else { "does not exist" };
        // Place 0 is the call of `wake`, which an alarm triggers.
        let alarm = match skip.place {
            0 => ". Skipping this call cancels the alarm until a command calls `wake_at` again",
            _ => "",
        };
        format!(
            "{hint}. If other nodes are still running, restart this node with their binary. If every \
             node stops at this entry, no client has received its reply. In that case, start a \
             binary that fixes the {failure}, or skip the call: add the line `{skip}` to the file {}, \
             which {found} yet, and to the same file on every other node, then restart the \
             nodes{alarm}",
            file.display()
        )
    }
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{:04x}", self.index, self.place, self.check)
    }
}

impl FromStr for Skip {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let [index, place, check] = text.split('.').collect::<Vec<_>>()[..] else { return Err(()) };
        let index = index.parse().map_err(drop)?;
        let place = place.parse().map_err(drop)?;
        Ok(Self { index, place, check: u16::from_str_radix(check, 16).map_err(drop)? })
    }
}
