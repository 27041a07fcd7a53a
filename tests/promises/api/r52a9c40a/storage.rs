//! `jangada_storage` of commit 52a9c40a. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_storage: { DataDirError, LogSummary }
}

open_variants! {
    DataDirError::Vanished { path: PathBuf };
}

functions! { LogSummary:
    fn last_entry(it: &LogSummary) -> Option<raft::Position>;
    fn members(it: &LogSummary) -> Vec<raft::ServerId>;
}
