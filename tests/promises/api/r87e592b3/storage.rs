//! `jangada_storage` of commit 87e592b3. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_storage: { StorageError }
}

open_variants! {
    StorageError::RecordLost { file: storage::FileId, at: u64, what: &'static str };
}
