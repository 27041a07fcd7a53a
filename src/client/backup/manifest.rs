//! The manifest of a backup.
//!
//! Format 1 lists names and contents. Format 2 adds `attributes`, by name, and allows the names of
//! feature level 3. A backup that needs neither is written in format 1, for older programs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::{self, Write};

use jangada_files::{Attributes, FileName};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::api::attributes;
use crate::error::Error;

/// The manifest of a backup, `manifest.json`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Backup {
    /// The name and version of the format.
    pub format: String,
    /// The log index of the state.
    pub index: u64,
    /// The files, by name.
    pub files: Vec<BackupEntry>,
    /// Set if acknowledged changes may be missing, because the only server read from was not ready.
    /// Says why it was not.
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
    /// Its revision at that index.
    pub revision: u64,
}

/// All of a manifest.
#[derive(PartialEq, Eq, Debug, Serialize)]
pub(super) struct Manifest {
    #[serde(flatten)]
    pub(super) backup: Backup,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    attributes: BTreeMap<String, Fields>,
}

/// What format 2 adds. It is parsed on its own: `flatten` would hold all of the JSON in memory.
#[derive(Deserialize)]
struct Additions {
    #[serde(default)]
    attributes: BTreeMap<String, Fields>,
}

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Fields(#[serde(with = "attributes")] Attributes);

const FORMATS: [&str; 2] = ["jangada-backup-1", "jangada-backup-2"];

impl Manifest {
    pub(super) fn new(index: u64, saved: Vec<(BackupEntry, Attributes)>) -> Self {
        let (mut files, mut attributes) = (Vec::new(), BTreeMap::new());
        for (entry, own) in saved {
            if own != Attributes::default() {
                attributes.insert(entry.name.clone(), Fields(own));
            }
            files.push(entry);
        }
        files.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        let has_new_names = files.iter().any(|entry| FileName::new(&entry.name).is_err());
        let format = FORMATS[usize::from(has_new_names || !attributes.is_empty())].to_owned();
        Self { backup: Backup { format, index, files, incomplete: None }, attributes }
    }

    pub(super) fn attributes(&self, name: &str) -> Option<&Attributes> {
        self.attributes.get(name).map(|fields| &fields.0)
    }

    pub(super) fn write(&self, to: impl Write) -> io::Result<()> {
        let mut writer = io::BufWriter::new(to);
        serde_json::to_writer_pretty(&mut writer, self)?;
        writer.write_all(b"\n")?;
        writer.flush()
    }

    /// Parses and checks a manifest.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let read = |text: &str| -> serde_json::Result<(Backup, Additions)> {
            Ok((serde_json::from_str(text)?, serde_json::from_str(text)?))
        };
        let parsed = read(text).or_else(|_| read(&jangada_text::plain_blanks(text)));
        let (mut backup, Additions { attributes }) =
            parsed.map_err(|error| format!("the manifest is invalid: {error}"))?;
        if !FORMATS.contains(&backup.format.as_str()) {
            let (found, known) = (backup.format.escape_debug(), FORMATS.join(" and "));
            return Err(format!("its format is `{found}`; this version reads {known}"));
        }
        let mut names = BTreeSet::new();
        for BackupEntry { name, hash, .. } in &mut backup.files {
            if let Err(reason) = FileName::extended(name) {
                let name = name.escape_debug();
                return Err(format!("`{name}` is not a valid file name: {reason}"));
            }
            // It is used as a file name, so it must be a hash and not a path.
            blake3::Hash::from_hex(&*hash).map_err(|error| format!("{name}: {error}"))?;
            hash.make_ascii_lowercase();
            if let Some(Fields(own)) = attributes.get(name) {
                own.check().map_err(|refusal| format!("{name}: {refusal}"))?;
            }
            if !names.insert(&*name) {
                return Err(format!("`{name}` is listed twice"));
            }
        }
        Ok(Self { backup, attributes })
    }
}

impl BackupEntry {
    /// The error if its content is not at this `place`.
    pub(super) fn damaged(&self, place: impl Display) -> Error {
        Error::Damaged(format!(
            "{place}: the content of `{}` is damaged or missing; nothing was restored",
            self.name
        ))
    }
}
