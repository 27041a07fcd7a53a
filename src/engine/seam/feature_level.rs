//! Ties the feature level of a file store to the one that its server has recorded on its disk.
//!
//! The feature level says which commands every server of the cluster understands. Only an operator
//! may raise it, and a real server records that on its disk first. The servers of a sandbox record
//! nothing, and use the level of their state.
//!
//! So there are two levels: the *recorded* level on the server's disk, and the *applied* level in
//! the replicated state, which a command in the log raises. This module keeps the applied level
//! from exceeding the recorded level.

use std::cell::{Cell, OnceCell};
use std::sync::LazyLock;

use bytes::Bytes;
use jangada_files::internal::{open_session_at, raise_level, raised_level};
use jangada_files::{FeatureLevel, open_session};

/// What a file server knows about the feature level of its cluster.
#[derive(Default)]
pub(crate) struct KnownLevel {
    /// Reads the level that is recorded on the disk. That level is raised before any entry that
    /// needs it arrives. Unset in a sandbox.
    recorded: OnceCell<Box<dyn Fn() -> FeatureLevel>>,
    /// The level of the replicated state, as of the last applied entry.
    applied: Cell<FeatureLevel>,
}

crate::impl_debug!(KnownLevel);

impl KnownLevel {
    /// Sets the function that reads the recorded level from the disk. May be called only once.
    pub(crate) fn follow(&self, recorded: Box<dyn Fn() -> FeatureLevel>) {
        assert!(self.recorded.set(recorded).is_ok(), "invariant: a server has one disk");
    }

    pub(crate) fn set_applied(&self, level: FeatureLevel) {
        self.applied.set(level);
    }

    /// Returns the level that all servers understand, as far as this one knows.
    pub(crate) fn get(&self) -> FeatureLevel {
        match self.recorded.get() {
            Some(read_recorded) => read_recorded(),
            None => self.applied.get(),
        }
    }

    /// Rewrites a client's command to fit the recorded level.
    ///
    /// - A command that would raise the level above the recorded level is changed to raise it only
    ///   to the recorded level.
    /// - A command that opens a session is changed to also raise the state to the recorded level.
    ///   That way, a new cluster reaches its level before the first command that needs it. A
    ///   separate entry for this purpose would shift the indexes of all later entries.
    pub(crate) fn impose_on(&self, command: Bytes) -> Bytes {
        static OPEN_SESSION: LazyLock<Bytes> = LazyLock::new(open_session);
        let Some(read_recorded) = self.recorded.get() else { return command };
        let level = read_recorded();

        if self.is_exceeded_by(&command) {
            // The response tells the client that the level has not changed.
            raise_level(level)
        } else if level > FeatureLevel::FIRST && command == *OPEN_SESSION {
            open_session_at(level)
        } else {
            command
        }
    }

    /// Returns whether a command would raise the level beyond the recorded one, that is, without an
    /// operator's consent.
    ///
    /// `impose_on` keeps such commands out of the log. So the log has one only if a leader of an
    /// older release accepted it from a client. The command has no effect on servers of that
    /// release.
    pub(crate) fn is_exceeded_by(&self, command: &Bytes) -> bool {
        let Some(read_recorded) = self.recorded.get() else { return false };
        raised_level(command).is_some_and(|level| level > read_recorded())
    }
}
