//! Ties the feature level of a file store to the one that its server has recorded on its disk.

use std::sync::LazyLock;

use bytes::Bytes;
use jangada_files::{FeatureLevel, open_session, open_session_at, raise_level, raised_level};

/// Returns the recorded level. It rises before an entry arrives that a leader has proposed for it.
pub(crate) struct RecordedLevel(pub(crate) Box<dyn Fn() -> FeatureLevel>);

crate::impl_debug!(RecordedLevel);

impl RecordedLevel {
    /// Returns what a leader proposes for a command of a client.
    ///
    /// Sessions bring the level with them. So a new cluster has it before the first command that
    /// needs it, without an entry that would shift the indexes of all others.
    pub(crate) fn screen(&self, command: Bytes) -> Bytes {
        static OPEN_SESSION: LazyLock<Bytes> = LazyLock::new(open_session);
        let level = self.0();
        if self.is_exceeded_by(&command) {
            // The answer tells the client that the level is what it was.
            raise_level(level)
        } else if level > FeatureLevel::FIRST && command == *OPEN_SESSION {
            open_session_at(level)
        } else {
            command
        }
    }

    /// Whether a command would raise the level without the consent of an operator. If it is in the
    /// log, an older leader has taken it from a client, and it changes nothing on older servers.
    pub(crate) fn is_exceeded_by(&self, command: &Bytes) -> bool {
        raised_level(command).is_some_and(|level| level > self.0())
    }
}
