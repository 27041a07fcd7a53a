//! Restores the settings of buckets. That comes after the files, so that no quota refuses what the
//! saved bucket had. Settings that are to be replaced are withdrawn before the files.
//!
//! Settings can publish and delete files. So without `replace`, a bucket gets them only if it has
//! none, and has no more files than the backup has for it.

use std::collections::{BTreeMap, BTreeSet};

use jangada_engine::Consistency;
use jangada_files::{Bucket, BucketChange, BucketSettings};

use super::{FailedFile, Manifest, RestoreReport};
use crate::call::Client;
use crate::error::Error;

impl Client {
    /// Takes from buckets what is not among their saved settings, and would publish, delete or refuse
    /// the saved files. A refusal is met again after the files.
    pub(super) async fn withdraw_settings(&self, manifest: &Manifest, report: &mut RestoreReport) {
        if manifest.buckets().is_empty() {
            return;
        }
        for Bucket { name, mut settings, .. } in
            self.configured_buckets(Consistency::Linearizable).await.unwrap_or_default()
        {
            let Some(saved) = manifest.buckets().get(&name) else { continue };
            settings.public_read.retain(|prefix| saved.lets_everybody_read(prefix));
            settings.public_list.retain(|prefix| saved.lets_everybody_list(prefix));
            settings.public_acls &= saved.public_acls;
            settings.has_public_acl &= saved.has_public_acl;
            settings.expiry.retain(|rule| saved.expiry.contains(rule));
            settings.quota = 0;
            // A change whose outcome is unknown may still come after the saved settings.
            if let Err(error @ Error::Unknown(_)) =
                self.configure_bucket(&name, &settings.into()).await
            {
                report.unconfigured_buckets.push(FailedFile { name, error });
            }
        }
    }

    /// Restores all settings, and reports what has become of each bucket.
    pub(super) async fn restore_buckets(
        &self,
        manifest: &Manifest,
        replace: bool,
        report: &mut RestoreReport,
    ) {
        let mut saved_files: BTreeMap<_, u64> =
            manifest.buckets().keys().map(|name| (name.as_str(), 0)).collect();
        let failed: BTreeSet<_> = report.failed.iter().map(|file| &file.name).collect();
        let names = manifest
            .sound_files()
            .map(|file| &file.name)
            .filter(|name| !name.ends_with('/') && !failed.contains(name));
        for (bucket, _) in names.filter_map(|name| name.split_once('/')) {
            saved_files.entry(bucket).and_modify(|count| *count += 1);
        }
        for (name, settings) in manifest.buckets() {
            let restored = match &manifest.doubt {
                Some(_) if !replace => Err(conflict("the manifest may be damaged")),
                _ => {
                    self.restore_bucket(
                        name,
                        settings,
                        (!replace).then(|| saved_files[name.as_str()]),
                    )
                    .await
                }
            };
            match restored {
                Ok(()) => report.configured_buckets.push(name.clone()),
                Err(error) => {
                    report.unconfigured_buckets.push(FailedFile { name: name.clone(), error });
                }
            }
        }
    }

    /// With `most_files`, a bucket that has other settings or more files stays as it is.
    async fn restore_bucket(
        &self,
        name: &str,
        saved: &BucketSettings,
        most_files: Option<u64>,
    ) -> Result<(), Error> {
        let Bucket { files, settings, .. } = match self.bucket_details(name).await {
            Err(error) if error.code() == "no_such_file" => Bucket::default(),
            found => found?,
        };
        match most_files {
            _ if settings == *saved => Ok(()),
            Some(_) if settings != BucketSettings::default() => {
                Err(conflict("it has other settings"))
            }
            Some(most) if files > most => {
                Err(conflict("it has files that are not from this backup"))
            }
            _ => {
                let mut change = BucketChange::from(saved.clone());
                for subresource in settings.s3_wording.into_keys() {
                    change.s3_wording.entry(subresource).or_default();
                }
                self.configure_new_bucket(name, &change).await
            }
        }
    }
}

fn conflict(why: &str) -> Error {
    Error::Conflict(format!("{why}; --replace restores them all the same"))
}
