//! Ties the feature level of a file store to the one that its server has recorded on its disk.
//!
//! The feature level says which commands every server of the cluster understands. Only an operator
//! may raise it, and a real server records that on its disk first. The servers of a sandbox record
//! nothing, and use the level of their state.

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
    /// From now on, uses the level that `recorded` returns.
    pub(crate) fn follow(&self, recorded: Box<dyn Fn() -> FeatureLevel>) {
        assert!(self.recorded.set(recorded).is_ok(), "invariant: a server has one disk");
    }

    pub(crate) fn set_applied(&self, level: FeatureLevel) {
        self.applied.set(level);
    }

    /// Returns the level that all servers understand, as far as this one knows.
    pub(crate) fn get(&self) -> FeatureLevel {
        self.recorded.get().map_or(self.applied.get(), |recorded| recorded())
    }

    /// Rewrites a client's command to fit the recorded level.
    ///
    /// A command that would raise the level any higher raises it only to the recorded level. A
    /// command that opens a session also raises the state to the recorded level. That way, a new
    /// cluster reaches its level before the first command that needs it, without an extra entry
    /// that would shift the indexes of all others.
    pub(crate) fn impose_on(&self, command: Bytes) -> Bytes {
        static OPEN_SESSION: LazyLock<Bytes> = LazyLock::new(open_session);
        let Some(level) = self.recorded.get().map(|recorded| recorded()) else { return command };
        if self.is_exceeded_by(&command) {
            // The response tells the client that the level has not changed.
            raise_level(level)
        } else if level > FeatureLevel::FIRST && command == *OPEN_SESSION {
            open_session_at(level)
        } else {
            command
        }
    }

    /// Whether a command would raise the level beyond the recorded one, that is, without an
    /// operator's consent. Such a command is in the log only if a leader of an older release
    /// accepted it from a client, and it has no effect on servers of that release.
    pub(crate) fn is_exceeded_by(&self, command: &Bytes) -> bool {
        let Some(recorded) = self.recorded.get() else { return false };
        raised_level(command).is_some_and(|level| level > recorded())
    }
}
