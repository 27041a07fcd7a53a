//! Writes and checks the manifest of a backup, the JSON file that lists each saved file with the
//! hash of its content.
//!
//! # Formats
//!
//! A release refuses a format that it does not know, so a backup uses the oldest format that it
//! can.
//!
//! - Format 1 lists names and contents.
//! - Format 2 adds the `attributes` of each file, and allows the file names of feature level 3,
//!   such as names that end in `/`.
//!
//! # Minor versions
//!
//! A minor version adds fields to either format. A reader may ignore them, so older releases still
//! restore the files.
//!
//! - Minor version 1 adds `layouts` (the parts of each file from a multipart upload), `left_out`
//!   (what a restore does not bring back) and `checksum`.
//! - Minor version 2 adds `buckets` (the settings of each bucket) and `credentials`. It is used
//!   only if the backup has one of those two.
//!
//! Minor version 0 means that the backup may lack the settings of some buckets, so a restore must
//! not conclude that those buckets had none. Two kinds of backups have it:
//!
//! - A backup from a release that had no minor versions.
//! - A backup made with a token that has a *scope*, which lets it read only names with certain
//!   prefixes. Such a backup has the fields of the later minor versions all the same.
//!
//! # Hints
//!
//! Three more fields are only hints. The checksum does not cover them, so that a release that does
//! not know them still considers the backup intact.
//!
//! - `founding` is the cluster's bootstrap ID, if the backup has access keys or public buckets.
//! - `scope` has the prefixes of the token that made the backup, if the token has a scope.
//! - `revocations` has the IDs of revoked access keys, and the buckets that were made private and
//!   then deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use jangada_files::{Attributes, BucketSettings, FileName, MAX_PARTS, Timestamp};
use serde::{Deserialize, Serialize, Serializer};
use uuid::Uuid;

use super::LeftOut;
use crate::api::{Credentials, FilePart, PlannedFile, Revocations, Version, attributes};
use crate::error::Error;
use crate::rules::judge::apply_rules;

/// The manifest of a backup, `manifest.json`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Backup {
    /// The name and version of the format.
    pub format: String,
    /// The log index of the state.
    pub index: u64,
    /// The files, by name.
    pub files: Vec<BackupEntry>,
    /// Why the backup may lack acknowledged changes, or `None` if it is complete. Either it was
    /// read from a single server that was not ready, or some files were corrupted in the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incomplete: Option<String>,
}

/// A file of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BackupEntry {
    /// Its name.
    pub name: String,
    /// Its size in bytes.
    pub size: u64,
    /// The blake3 hash of its content, in hexadecimal, under which the content is stored.
    pub hash: String,
    /// Its uuid in the cluster.
    pub uuid: Uuid,
    /// Its revision at the log index of the backup.
    pub revision: u64,
}

/// What is saved of a file, besides its name and its version.
#[derive(Clone)]
pub(super) struct Saved {
    pub(super) size: u64,
    pub(super) hash: String,
    pub(super) attributes: Attributes,
    /// The parts of a file from a multipart upload. Empty for any other file.
    pub(super) layout: Vec<FilePart>,
}

/// A whole manifest, together with the problems that were found when the backup was read. A *fault*
/// is a problem with one file, and a *doubt* concerns the whole manifest.
#[derive(PartialEq, Eq, Debug, Serialize)]
pub(super) struct Manifest {
    #[serde(flatten)]
    pub(super) backup: Backup,
    #[serde(flatten)]
    additions: Additions,
    /// The reason why a file cannot be restored, by the file's position in `backup.files`.
    #[serde(skip)]
    faults: BTreeMap<usize, String>,
    /// Why the manifest cannot be trusted, such as a wrong checksum or a corrupted tar file.
    #[serde(skip)]
    pub(super) doubt: Option<String>,
    /// Whether the settings of some buckets are lost, or are not to be restored.
    #[serde(skip)]
    pub(super) lacks_settings: bool,
}

/// The fields that were added after format 1. They are parsed in a separate pass, because
/// deserializing with `flatten` would buffer all of the JSON in memory. The module's documentation
/// describes each field. `attributes` and `layouts` are keyed by file name.
#[derive(PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Additions {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    attributes: BTreeMap<String, Fields>,
    minor_version: u32,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    layouts: BTreeMap<String, Vec<FilePart>>,
    left_out: LeftOut,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    buckets: BTreeMap<String, BucketSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    credentials: Option<Credentials>,
    /// The BLAKE3 hash of the fields before it, as compact JSON. So it does not depend on
    /// whitespace or on the encoding of the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    checksum: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    founding: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    scope: Vec<String>,
    #[serde(skip_serializing_if = "Revocations::is_empty")]
    revocations: Revocations,
}

/// The attributes of a file, in the JSON form of the HTTP API.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Fields(#[serde(with = "attributes")] Attributes);

/// Disables the expiry rules under which `file` has already expired at `now`. Returns whether any
/// rule was disabled.
pub(super) fn disable_due_rules(
    settings: &mut BucketSettings,
    file: &PlannedFile,
    now: Timestamp,
) -> bool {
    // `apply_rules` reports only one expiry rule at a time, so repeat until no rule is due.
    let mut has_disabled_any = false;
    while let Some(expiry) = apply_rules(settings, file, now).expiry
        && expiry.date <= now.seconds()
    {
        settings.expiry[expiry.rule].disabled = true;
        has_disabled_any = true;
    }
    has_disabled_any
}

/// The values of the field `format`, for formats 1 and 2.
const FORMATS: [&str; 2] = ["jangada-backup-1", "jangada-backup-2"];
/// The newest minor version that this release reads and writes.
const MINOR_VERSION: u32 = 2;

impl Manifest {
    fn from_parts(backup: Backup, additions: Additions) -> Self {
        Self { backup, additions, faults: BTreeMap::new(), doubt: None, lacks_settings: false }
    }

    /// Creates the manifest of the state at the log index `index`. `saved` has each file's name,
    /// version and details, and must be sorted by name. `incomplete` says why changes may be
    /// missing.
    pub(super) fn new(
        index: u64,
        saved: Vec<(String, Version, Saved)>,
        buckets: BTreeMap<String, BucketSettings>,
        credentials: Option<Credentials>,
        left_out: LeftOut,
        incomplete: Option<String>,
    ) -> Self {
        let minor_version =
            if buckets.is_empty() && credentials.is_none() { 1 } else { MINOR_VERSION };
        let mut additions =
            Additions { minor_version, left_out, buckets, credentials, ..Additions::default() };

        let mut files = Vec::new();
        for (name, (uuid, revision), Saved { size, hash, attributes, layout }) in saved {
            if attributes != Attributes::default() {
                additions.attributes.insert(name.clone(), Fields(attributes));
            }
            if !layout.is_empty() {
                additions.layouts.insert(name.clone(), layout);
            }
            files.push(BackupEntry { name, size, hash, uuid, revision });
        }

        // Use format 1 if possible. `FileName::new` accepts only names that are valid below feature
        // level 3.
        let has_extended_names = files.iter().any(|entry| FileName::new(&entry.name).is_err());
        let needs_format_2 = has_extended_names || !additions.attributes.is_empty();
        let format = if needs_format_2 { FORMATS[1] } else { FORMATS[0] }.into();

        let backup = Backup { format, index, files, incomplete };
        let mut manifest = Self::from_parts(backup, additions);
        manifest.additions.checksum = Some(manifest.checksum());
        manifest
    }

    /// Records the scope of the token that has made the backup, if it has one.
    pub(super) fn with_scope(mut self, scope: Vec<String>) -> Self {
        if !scope.is_empty() {
            // Minor version 0 tells a restore that the bucket settings may be incomplete. Otherwise
            // it could remove the settings of a bucket that the token was not allowed to read.
            self.additions.minor_version = 0;
            // The minor version is part of the checksum, but the old checksum must not be.
            self.additions.checksum = None;
            self.additions.checksum = Some(self.checksum());
            self.additions.scope = scope;
            self.warn_of_scope();
        }
        self
    }

    fn warn_of_scope(&self) {
        let scope = &self.additions.scope;
        if !scope.is_empty() {
            log::warn!(
                "the backup has only the names that begin with `{}`, the scope of its token",
                scope.join("`, `").escape_debug()
            );
        }
    }

    /// Records which cluster was saved, if the backup grants any access. A restore into that same
    /// cluster can then tell which access was revoked after the backup.
    pub(super) fn with_bootstrap_id(mut self, founding: Option<Uuid>) -> Self {
        let has_access_keys =
            self.credentials().is_some_and(|credentials| !credentials.keys.is_empty());
        let grants_access = has_access_keys || self.has_public_bucket();
        self.additions.founding =
            if grants_access { founding.map(|id| id.to_string()) } else { None };
        self
    }

    /// Records the access that the saved cluster had revoked. A cluster that is restored from this
    /// backup can then keep that access revoked, even if an older backup is restored into it later.
    pub(super) fn with_revocations(mut self, revocations: Revocations) -> Self {
        self.additions.revocations = revocations;
        self
    }

    pub(super) fn revocations(&self) -> &Revocations {
        &self.additions.revocations
    }

    /// Returns the properties of a saved file that a bucket's rules depend on.
    pub(super) fn planned(&self, entry: &BackupEntry) -> PlannedFile {
        let attributes = self.attributes(&entry.name);
        PlannedFile::new(&entry.name, entry.size, attributes.unwrap_or(&Attributes::default()))
    }

    pub(super) fn has_public_bucket(&self) -> bool {
        self.buckets().values().any(BucketSettings::is_public)
    }

    /// Returns the bootstrap ID of the cluster that was saved, if the manifest records it.
    pub(super) fn founding(&self) -> Option<Uuid> {
        self.additions.founding.as_ref()?.parse().ok()
    }

    /// Computes the checksum. The fields `checksum`, `founding`, `scope` and `revocations` must be
    /// empty during the call, because the checksum does not cover them.
    fn checksum(&self) -> String {
        let mut hasher = blake3::Hasher::new();
        serde_json::to_writer(io::BufWriter::new(&mut hasher), self)
            .expect("invariant: a manifest serializes, and a hasher takes all bytes");
        hasher.finalize().to_string()
    }

    pub(super) fn attributes(&self, name: &str) -> Option<&Attributes> {
        self.additions.attributes.get(name).map(|fields| &fields.0)
    }

    /// Returns the parts of the file `name` if it came from a multipart upload, and else an empty
    /// list.
    pub(super) fn layout(&self, name: &str) -> &[FilePart] {
        self.additions.layouts.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns whether the manifest is known to record which files came from multipart uploads.
    /// Only then does an empty layout mean that the file had no parts.
    pub(super) fn has_layouts(&self) -> bool {
        self.additions.minor_version > 0
    }

    pub(super) fn buckets(&self) -> &BTreeMap<String, BucketSettings> {
        &self.additions.buckets
    }

    /// Drops the saved bucket settings, so that a restore leaves the cluster's settings alone.
    pub(super) fn forget_buckets(&mut self) {
        self.additions.buckets.clear();
        self.lacks_settings = true;
    }

    /// Returns whether the saved bucket settings are complete. Only then does a missing entry mean
    /// that the bucket had no settings.
    pub(super) fn has_all_settings(&self) -> bool {
        self.additions.minor_version > 0 && !self.lacks_settings
    }

    /// Disables the saved expiry rules under which saved files have already expired at `now`.
    /// Returns the names of the affected buckets.
    pub(super) fn disable_due_rules(&mut self, now: Timestamp) -> BTreeSet<String> {
        let mut buckets = std::mem::take(&mut self.additions.buckets);
        let changed = self.disable_due_rules_in(&mut buckets, now);
        self.additions.buckets = buckets;
        changed
    }

    /// Like `disable_due_rules`, but changes the given `buckets` instead of the manifest's own.
    pub(super) fn disable_due_rules_in(
        &self,
        buckets: &mut BTreeMap<String, BucketSettings>,
        now: Timestamp,
    ) -> BTreeSet<String> {
        let mut changed = BTreeSet::new();
        for entry in &self.backup.files {
            let (bucket, _) = entry.name.split_once('/').unwrap_or_default();
            if let Some(settings) = buckets.get_mut(bucket)
                && disable_due_rules(settings, &self.planned(entry), now)
            {
                changed.insert(bucket.to_owned());
            }
        }
        changed
    }

    pub(super) fn credentials(&self) -> Option<&Credentials> {
        self.additions.credentials.as_ref()
    }

    pub(super) fn left_out(&self) -> &LeftOut {
        &self.additions.left_out
    }

    pub(super) fn write(&self, to: impl Write) -> io::Result<()> {
        let mut writer = io::BufWriter::new(to);
        serde_json::to_writer_pretty(&mut writer, self)?;
        writer.write_all(b"\n")?;
        writer.flush()
    }

    /// Parses and checks a manifest. An invalid entry does not fail the call: it is recorded as a
    /// fault of that file.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        // Parse the same text twice. Each of the two types picks out its own fields.
        let read = |text: &str| -> serde_json::Result<(Backup, Additions)> {
            Ok((serde_json::from_str(text)?, serde_json::from_str(text)?))
        };
        // If the text is not valid JSON, try again with non-ASCII blanks, which JSON rejects,
        // replaced by spaces.
        let parsed = read(text).or_else(|_| read(&jangada_text::plain_blanks(text)));
        let (backup, additions) =
            parsed.map_err(|error| format!("the manifest is invalid: {error}"))?;
        if !FORMATS.contains(&backup.format.as_str()) {
            let found = backup.format.escape_debug();
            let known = FORMATS.join(" and ");
            return Err(format!("the manifest has format `{found}`; this version reads {known}"));
        }

        // A wrong checksum is not an error, so that the files can still be restored. It is recorded
        // in `doubt`, and reported to the user.
        let mut manifest = Self::from_parts(backup, additions);
        for entry in &mut manifest.backup.files {
            entry.hash.make_ascii_lowercase();
        }
        manifest.doubt = manifest.check_checksum().err();
        manifest.warn_of_scope();

        // Record the fault of each invalid entry by its position in the list.
        let mut seen_names = BTreeSet::new();
        let mut faults = BTreeMap::new();
        for (position, entry) in manifest.backup.files.iter().enumerate() {
            let fault = match manifest.check_entry(entry) {
                Ok(()) => {
                    let is_first_occurrence = seen_names.insert(&entry.name);
                    if is_first_occurrence {
                        continue;
                    }
                    "it is listed twice".to_owned()
                }
                Err(fault) => fault,
            };
            let name = entry.name.escape_debug();
            faults.insert(
                position,
                format!("the manifest has an invalid entry for `{name}`: {fault}"),
            );
        }
        Ok(Self { faults, ..manifest })
    }

    /// Verifies the checksum. Only minor version 0 may lack one.
    fn check_checksum(&mut self) -> Result<(), String> {
        // Take out the fields that the checksum does not cover, and put them back afterwards.
        let stored_checksum = self.additions.checksum.take();
        let founding = self.additions.founding.take();
        let scope = std::mem::take(&mut self.additions.scope);
        let revocations = std::mem::take(&mut self.additions.revocations);
        let checksum_matches = stored_checksum.as_ref().map(|stored| *stored == self.checksum());
        self.additions.checksum = stored_checksum;
        self.additions.founding = founding;
        self.additions.scope = scope;
        self.additions.revocations = revocations;

        // The checksum of a newer minor version may cover fields that this release has dropped
        // while parsing, so a mismatch there does not show that the manifest is corrupted.
        match (self.additions.minor_version, checksum_matches) {
            (_, Some(true)) | (0, None) => Ok(()),
            (0..=MINOR_VERSION, _) => {
                Err("the manifest does not match its checksum: it was edited or is corrupted, so \
                     names and attributes may be wrong, and files may be missing from it"
                    .to_owned())
            }
            (newer, _) => Err(format!(
                "the manifest has minor version {newer}, but this binary supports only \
                 {MINOR_VERSION}: it ignores the newer fields, and cannot verify the checksum"
            )),
        }
    }

    /// Checks the name, the hash, the attributes and the layout of one file.
    fn check_entry(
        &self,
        BackupEntry { name, size, hash, .. }: &BackupEntry,
    ) -> Result<(), String> {
        FileName::extended(name).map_err(|why| format!("that is not a valid file name: {why}"))?;
        // The hash is used as a local file name, so it must not be a path such as `../secret`.
        blake3::Hash::from_hex(hash).map_err(|error| format!("its hash is invalid: {error}"))?;
        if let Some(attributes) = self.attributes(name) {
            attributes.check().map_err(|error| error.to_string())?;
        }

        // If the file has parts, their sizes must add up to the size of the file.
        let layout = self.layout(name);
        let total_size = layout.iter().try_fold(0_u64, |sum, part| sum.checked_add(part.size));
        if layout.is_empty() || (total_size == Some(*size) && layout.len() <= MAX_PARTS) {
            Ok(())
        } else {
            Err(format!("its {} parts cannot add up to {size} bytes", layout.len()))
        }
    }

    /// Marks the files whose contents are corrupted or missing. Given a hash, `size_of` returns the
    /// size of that content if it is intact, and `place_of` returns its location, for the error
    /// message.
    pub(super) fn check_contents(
        &mut self,
        size_of: impl Fn(&str) -> Option<u64>,
        place_of: impl Fn(&str) -> String,
    ) {
        for (position, BackupEntry { name, size, hash, .. }) in self.backup.files.iter().enumerate()
        {
            if !self.faults.contains_key(&position) && size_of(hash) != Some(*size) {
                let fault = format!("the content of `{name}` is corrupted or missing");
                self.faults.insert(position, format!("{}: {fault}", place_of(hash)));
            }
        }
    }

    /// Adds a file whose content is lost, so that a restore reports it as failed for the reason
    /// `why`.
    pub(super) fn add_lost(&mut self, name: String, (uuid, revision): (Uuid, u64), why: &str) {
        self.faults.insert(self.backup.files.len(), format!("`{name}` cannot be restored: {why}"));
        // The size and the hash are placeholders. A file with a fault is never restored.
        self.backup.files.push(BackupEntry { name, size: 0, hash: String::new(), uuid, revision });
    }

    /// Returns the files that can be restored: their entries are valid, and their contents are not
    /// known to be corrupted or missing.
    pub(super) fn sound_files(&self) -> impl Iterator<Item = &BackupEntry> {
        let files = self.backup.files.iter().enumerate();
        files.filter(|(position, _)| !self.faults.contains_key(position)).map(|(_, entry)| entry)
    }

    /// Returns the files whose entries are invalid, or whose contents are corrupted or missing.
    pub(super) fn damaged_files(&self) -> impl Iterator<Item = &BackupEntry> {
        self.faults.keys().map(|position| &self.backup.files[*position])
    }

    /// Returns the files that cannot be restored, each with the reason.
    pub(super) fn corrupted(&self) -> Vec<FailedFile> {
        let failed = |(position, fault): (&usize, &String)| FailedFile {
            name: self.backup.files[*position].name.clone(),
            error: Error::Damaged(fault.clone()),
        };
        self.faults.iter().map(failed).collect()
    }
}

/// A file of a backup that is not restored.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct FailedFile {
    /// Its name.
    pub name: String,
    /// The reason.
    #[serde(serialize_with = "as_text")]
    pub error: Error,
}

fn as_text<S: Serializer>(error: &Error, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_contradicts_itself_or_another_is_not_restored() {
        let file = |name: &str, size, parts: &[u64]| {
            let layout = parts.iter().map(|&size| FilePart { size, s3_checksum: None }).collect();
            let hash = blake3::hash(b"content").to_string();
            let saved = Saved { size, hash, attributes: Attributes::default(), layout };
            (name.to_owned(), (Uuid::nil(), 1), saved)
        };
        let files = vec![
            file("parts", 7, &[3, 3]),
            file("size", 8, &[]),
            file("sound", 7, &[3, 4]),
            file("twice", 7, &[]),
            file("twice", 7, &[]),
        ];
        let text = serde_json::to_string(&Manifest::new(
            1,
            files,
            [].into(),
            None,
            LeftOut::default(),
            None,
        ));
        let mut manifest = Manifest::parse(&text.unwrap()).unwrap();
        manifest.check_contents(|_| Some(7), str::to_owned);
        let corrupted: Vec<_> = manifest.corrupted().into_iter().map(|file| file.name).collect();
        assert_eq!(corrupted, ["parts", "size", "twice"]);
        assert!(manifest.sound_files().map(|entry| &entry.name).eq(["sound", "twice"]));
    }
}
