//! Reports how full the store is, and executes the command that changes its capacity.

use super::execute::Files;
use crate::protocol::capacity::{Capacity, Usage};
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::{Answer, Reply};

/// The maximum value of a limit. It is low enough that adding a few limits cannot overflow.
const HIGHEST: u64 = 1 << 60;

impl Files {
    /// Returns the limits, the number of files, and the bytes in all files, staged uploads and
    /// parts.
    pub(crate) fn usage(&self) -> Usage {
        let bytes = self.catalogue.bytes() + self.uploads.bytes() + self.multiparts.bytes();
        Usage { capacity: self.limits.capacity(), files: self.catalogue.len() as u64, bytes }
    }

    /// Sets the limits that are given, and keeps the others.
    pub(crate) fn set_capacity(
        &mut self,
        file_bytes: Option<u64>,
        store_bytes: Option<u64>,
        files: Option<u64>,
    ) -> Reply {
        let mut given = [file_bytes, store_bytes, files].into_iter().flatten();
        if let Some(limit) = given.find(|limit| !(1..=HIGHEST).contains(limit)) {
            let reason = format!("{limit} is not a limit: choose one from 1 to {HIGHEST}");
            return Err(Refusal::BadValue { reason });
        }
        let old = self.limits.capacity();
        self.limits.set_capacity(Capacity {
            file_bytes: file_bytes.unwrap_or(old.file_bytes),
            store_bytes: store_bytes.unwrap_or(old.store_bytes),
            files: files.unwrap_or(old.files),
        });
        Ok(Answer::Usage(self.usage()))
    }
}
