//! Records what a plain restore leaves out: locks, unfinished uploads, access keys and changed
//! limits. A restore reports these, so that the operator can set them up again.

use jangada_engine::Consistency;
use jangada_files::{Capacity, Limits};
use serde::{Deserialize, Serialize};

use crate::call::Client;
use crate::error::Error;
use crate::{NewLimits, StoreLimits};

/// What a cluster had when it was saved, and a restore does not bring back.
///
/// Locks and uploads are left out because nobody would renew or finish them. Access keys and limits
/// are left out because a restore requires only the right to write files: it must neither bring
/// back a revoked key nor set limits that were made for other disks.
/// [`Client::restore_credentials`] restores those on request.
///
/// A field is `None` if the backup does not record it: an older version wrote the backup, its reads
/// were stale, or its token lacked the permission to ask.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LeftOut {
    /// The names of the files with a time to live.
    pub locks: Option<Vec<String>>,
    /// The names of the unfinished uploads.
    pub uploads: Option<Vec<String>>,
    /// The names of the access keys.
    pub keys: Option<Vec<String>>,
    /// The limits that an operator had changed.
    pub limits: Option<NewLimits>,
}

impl Client {
    /// Asks the cluster for what a backup leaves out. If it does not answer, the backup still
    /// succeeds.
    pub(super) async fn left_out(&self, locks: Vec<String>, consistency: Consistency) -> LeftOut {
        let locks = Some(locks);
        // Only a leader can answer, and there may be none.
        if consistency == Consistency::Stale {
            return LeftOut { locks, ..LeftOut::default() };
        }
        let (uploads, keys, limits) = tokio::join!(self.uploads(""), self.keys(), self.limits());
        let uploads = uploads.map(|all| all.into_iter().map(|upload| upload.name).collect());
        let keys = keys.map(|all| all.into_iter().map(|key| key.name).collect());
        let limits = limits.map(|it| changed_limits(it.file_bytes, it.store_bytes, it.files));
        LeftOut { locks, uploads: known(uploads), keys: known(keys), limits: known(limits) }
    }
}

impl LeftOut {
    /// Removes the limits that the cluster already has, because they need not be reported.
    pub(super) fn without_limits_of(&mut self, cluster: StoreLimits) {
        let Some(NewLimits { file_bytes, store_bytes, files }) = &mut self.limits else { return };
        file_bytes.take_if(|limit| *limit == cluster.file_bytes);
        store_bytes.take_if(|limit| *limit == cluster.store_bytes);
        files.take_if(|limit| *limit == cluster.files);
    }
}

/// Returns the answer, or `None` if the request has failed. A cluster that is too old for the
/// request cannot have any such items, so it gets the empty default.
fn known<T: Default>(answer: Result<T, Error>) -> Option<T> {
    match answer {
        Err(error) if matches!(error.code(), "needs_upgrade" | "no_such_route") => {
            Some(T::default())
        }
        answer => answer.ok(),
    }
}

/// Returns the limits that an operator has changed: those that equal neither the default from
/// feature level 3 on, nor the older default.
pub(super) fn changed_limits(file_bytes: u64, store_bytes: u64, files: u64) -> NewLimits {
    let new = Capacity::default();
    let old = Limits::default();
    let changed = |limit, defaults: [u64; 2]| (!defaults.contains(&limit)).then_some(limit);
    NewLimits {
        file_bytes: changed(file_bytes, [new.file_bytes, old.file_bytes]),
        store_bytes: changed(store_bytes, [new.store_bytes, old.store_bytes]),
        files: changed(files, [new.files, old.files as u64]),
    }
}
