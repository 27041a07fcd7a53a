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

/// The settings of buckets, by name.
type Settings = BTreeMap<String, BucketSettings>;

impl Client {
    /// Returns the settings that buckets are to get, and the present ones that these `replace`. A bucket
    /// that had files and no settings is to have none again.
    pub(super) async fn settings_to_restore(
        &self,
        manifest: &Manifest,
        replace: bool,
    ) -> Result<(Settings, Settings), Error> {
        let (mut saved, mut replaced) = (manifest.buckets().clone(), Settings::new());
        let with_files: BTreeSet<_> =
            manifest.sound_files().filter_map(|file| Some(file.name.split_once('/')?.0)).collect();
        if !replace || !manifest.has_all_settings() || saved.is_empty() && with_files.is_empty() {
            return Ok((saved, replaced));
        }
        for Bucket { name, settings, .. } in
            self.configured_buckets(Consistency::Linearizable).await?
        {
            if saved.contains_key(&name) || with_files.contains(&*name) {
                saved.entry(name.clone()).or_default();
                replaced.insert(name, settings);
            }
        }
        Ok((saved, replaced))
    }

    /// Takes from buckets what is not among their saved settings, and would publish, delete or refuse
    /// the saved files. A refusal is met again after the files.
    pub(super) async fn withdraw_settings(
        &self,
        replaced: Settings,
        saved: &Settings,
        report: &mut RestoreReport,
    ) {
        for (name, mut settings) in replaced {
            let saved = &saved[&name];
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
        saved: &Settings,
        replace: bool,
        report: &mut RestoreReport,
    ) {
        let mut saved_files: BTreeMap<_, u64> =
            saved.keys().map(|name| (name.as_str(), 0)).collect();
        let failed: BTreeSet<_> = report.failed.iter().map(|file| &file.name).collect();
        let names = manifest
            .sound_files()
            .map(|file| &file.name)
            .filter(|name| !name.ends_with('/') && !failed.contains(name));
        for (bucket, _) in names.filter_map(|name| name.split_once('/')) {
            saved_files.entry(bucket).and_modify(|count| *count += 1);
        }
        for (name, settings) in saved {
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
