//! Records what a plain restore leaves out: locks, unfinished uploads, access keys and changed
//! limits. A restore reports these, so that the operator can set them up again.

use jangada_engine::Consistency;
use jangada_files::{Capacity, Limits};
use serde::{Deserialize, Serialize};

use crate::call::Client;
use crate::error::Error;
use crate::{NewLimits, StoreLimits};

/// The state of a backed-up cluster that a plain restore does not bring back.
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
    /// Asks the cluster for its unfinished uploads, access keys and limits, and combines them with
    /// the names of the `locks` that the backup has skipped. A failed request only leaves its field
    /// as `None`, so that the backup still succeeds.
    pub(super) async fn left_out(&self, locks: Vec<String>, consistency: Consistency) -> LeftOut {
        let locks = Some(locks);
        // Only a leader can answer these requests. A backup with stale reads must work without a
        // leader.
        if consistency == Consistency::Stale {
            return LeftOut { locks, ..LeftOut::default() };
        }

        let (uploads, keys, limits) = tokio::join!(self.uploads(""), self.keys(), self.limits());
        let uploads = uploads.map(|all| all.into_iter().map(|upload| upload.name).collect());
        let keys = keys.map(|all| all.into_iter().map(|key| key.name).collect());
        let limits = limits.map(|it| changed_limits(it.file_bytes, it.store_bytes, it.files));
        LeftOut {
            locks,
            uploads: if_known(uploads),
            keys: if_known(keys),
            limits: if_known(limits),
        }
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

/// Returns the answer to a request, or `None` if the request has failed. If the cluster is too old
/// for the request, returns an empty value instead: a cluster that does not support access keys,
/// for example, is known to have none.
fn if_known<T: Default>(answer: Result<T, Error>) -> Option<T> {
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
    let new_defaults = Capacity::default();
    let old_defaults = Limits::default();
    let changed = |limit, defaults: [u64; 2]| (!defaults.contains(&limit)).then_some(limit);
    NewLimits {
        file_bytes: changed(file_bytes, [new_defaults.file_bytes, old_defaults.file_bytes]),
        store_bytes: changed(store_bytes, [new_defaults.store_bytes, old_defaults.store_bytes]),
        files: changed(files, [new_defaults.files, old_defaults.files as u64]),
    }
}
