//! Represents a backup whose contents are stored remotely, as in an archive, and are fetched only
//! when a restore needs them. The *archive* is a cluster's copy in an external object store, and a
//! *restore point* is one snapshot in it.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;

use jangada_files::internal::ArchivedFile;
use jangada_files::{BucketSettings, Capacity, FileDetails};
use uuid::Uuid;

use super::left_out::changed_limits;
use super::manifest::Saved;
use super::source::{Place, RemoteContents};
use super::{BackupSource, LeftOut, Manifest};
use crate::Content;
use crate::api::{Credentials, FilePart, Revocations};

/// The state of a file store other than its files.
pub struct StoreSettings {
    /// The settings of its buckets, by name.
    pub buckets: BTreeMap<String, BucketSettings>,
    /// Its keys and tokens.
    pub credentials: Credentials,
    /// The access keys and the public access that it has revoked.
    pub revocations: Revocations,
    /// Its limits.
    pub capacity: Capacity,
    /// The names of its locks.
    pub locks: Vec<String>,
    /// The names of its unfinished uploads.
    pub uploads: Vec<String>,
    /// Whether none of this state was lost. Only then is a bucket without an entry known to have
    /// had no settings.
    pub is_complete: bool,
}

/// Presents the state at the log index `index` of a restore point as a backup, so that the ordinary
/// restore code can restore it.
///
/// - `files` must be sorted by name, and have known hashes.
/// - `lost` yields `((uuid, revision), name, reason)` for each file whose content is lost. A
///   restore reports these files as failed, unless the cluster still has them.
/// - `settings` is the rest of the store's state, or `None` to restore only files.
/// - `contents` fetches the data of a file when the restore needs it.
pub fn remote_backup(
    index: u64,
    files: &[ArchivedFile],
    lost: impl Iterator<Item = ((Uuid, u64), String, String)>,
    settings: Option<StoreSettings>,
    contents: Arc<dyn RemoteContents>,
) -> BackupSource {
    let saved = files.iter().map(|ArchivedFile { details, layout, .. }| {
        let FileDetails { info, attributes, .. } = details.clone();
        let layout = layout
            .iter()
            .map(|part| FilePart { size: part.size, s3_checksum: part.checksum.clone() });
        let saved = Saved {
            size: info.size,
            hash: info.hash.to_string(),
            attributes,
            layout: layout.collect(),
        };
        (info.name.to_string(), (info.uuid, info.revision), saved)
    });
    // `left_out` lists what a plain restore does not bring back, so that the restore can report it.
    let build_source = |buckets, credentials, left_out| {
        let mut manifest =
            Manifest::new(index, saved.collect(), buckets, credentials, left_out, None);
        for (version, name, why) in lost {
            manifest.add_lost(name, version, &why);
        }
        BackupSource { manifest, place: Place::Remote(contents) }
    };

    // Without `settings`, the backup consists of files only. Its `left_out` then has empty lists,
    // to say that there is nothing to report. `None` would mean "unknown".
    let Some(StoreSettings {
        buckets,
        credentials,
        revocations,
        capacity,
        locks,
        uploads,
        is_complete,
    }) = settings
    else {
        let nothing_left_out = LeftOut {
            locks: Some(Vec::new()),
            uploads: Some(Vec::new()),
            keys: Some(Vec::new()),
            limits: Some(Default::default()),
        };
        return build_source(BTreeMap::new(), None, nothing_left_out).without_settings();
    };

    let keys = Some(credentials.keys.iter().map(|key| key.label.clone()).collect());
    let limits = Some(changed_limits(capacity.file_bytes, capacity.store_bytes, capacity.files));
    let left_out = LeftOut { locks: Some(locks), uploads: Some(uploads), keys, limits };
    let mut source = build_source(buckets, Some(credentials), left_out);
    source.manifest.lacks_settings = !is_complete;
    source.manifest = source.manifest.with_revocations(revocations);
    source
}

/// Wraps a temporary file of `size` bytes so that it can be uploaded. `what` names the file in
/// error messages.
pub fn spooled_content(file: File, size: u64, what: &str) -> Content {
    Content::from_part(Arc::new(file), 0, size, what.to_owned())
}
