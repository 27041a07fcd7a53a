//! Implements `jangada backup` and `restore` for a custom state machine. The first bytes of a
//! backup tell whether it is of a custom state machine or of the file store.

use std::fs::File;
use std::io::{Cursor, Read, Seek};
use std::path::Path;

use jangada::client::{Client, Error, MachineBackup, MachineSource};
use jangada_client::internal::prelude::*;
use serde_json::json;

use super::super::{Failure, Screen};

/// A file or a pipe with a backup, either of the file store or of another state machine.
pub(super) struct Input {
    /// The bytes that were read from a pipe to detect the kind of backup. Empty for a regular file,
    /// which is rewound instead.
    pub(super) consumed: Vec<u8>,
    pub(super) file: File,
    /// The input's name in messages.
    pub(super) what: String,
    /// Whether this is the backup of a custom state machine.
    pub(super) is_of_machine: bool,
}

impl Input {
    /// Reads the first bytes of `file` to detect the kind of backup.
    pub(super) fn new(mut file: File, what: String) -> Result<Self, Error> {
        let mut consumed = Vec::new();
        let length = MachineBackup::BEGINNING.len();
        let failed = |error| Error::Local { what: what.clone(), error };
        (&file).take(length as u64).read_to_end(&mut consumed).map_err(failed)?;
        let is_of_machine = consumed == MachineBackup::BEGINNING;

        // Rewind a regular file. A pipe cannot be rewound, so its first bytes stay in `consumed`.
        if file.metadata().map_err(failed)?.is_file() {
            let consumed_length = std::mem::take(&mut consumed).len();
            file.seek_relative(-(consumed_length as i64)).map_err(failed)?;
        }
        Ok(Self { consumed, file, what, is_of_machine })
    }

    /// Opens the backup of a custom state machine in the directory `folder`, if there is one.
    pub(super) fn in_folder(folder: &Path) -> Result<Option<Self>, Error> {
        let path = MachineBackup::file_at(folder);
        if !path.is_file() {
            return Ok(None);
        }
        let what = path.display().to_string();
        let file = File::open(path).map_err(|error| Error::Local { what: what.clone(), error })?;
        Ok(Some(Self { consumed: Vec::new(), file, what, is_of_machine: true }))
    }

    /// Returns a reader of the whole input, including the consumed bytes, and the input's name.
    pub(super) fn into_reader(self) -> (impl Read, String) {
        (Cursor::new(self.consumed).chain(self.file), self.what)
    }
}

/// Describes the contents of a backup, for use in a message.
pub(super) fn contents(backup: &MachineBackup) -> String {
    let MachineBackup { machine, index, version, bytes, .. } = backup;
    let machine = machine.escape_debug();
    format!("the state of `{machine}` at version {version}, as of index {index}: {bytes} bytes")
}

/// Reports that the backup named `what` has passed verification.
pub(super) fn report_sound(
    screen: &Screen,
    what: &str,
    backup: &MachineBackup,
) -> Result<(), Failure> {
    let mut summary = json!(backup);
    summary["sound"] = true.into();
    Ok(screen.show(&summary, format!("{what} is intact, and has {}", contents(backup)))?)
}

/// Prints what [`restore`] would do, for `--dry-run`. This checks that the cluster responds, but
/// not that its nodes can read the saved state, because only the nodes can decode it.
pub(super) async fn describe_restore(
    client: &Client,
    screen: &Screen,
    source: &MachineSource,
    replace: bool,
) -> Result<(), Failure> {
    client.status().await?;
    let condition =
        if replace { "" } else { ", unless the state machine has already applied a command" };
    let message = format!(
        "would replace the whole state of the cluster by {}{condition}",
        contents(source.backup())
    );
    Ok(screen.show(&json!({ "dry_run": true, "backup": source.backup() }), message)?)
}

/// Restores the state of a custom state machine, with a progress bar, and reports the result.
pub(super) async fn restore(
    client: &Client,
    screen: &Screen,
    source: &MachineSource,
    replace: bool,
) -> Result<(), Failure> {
    let MachineBackup { machine, version, bytes, .. } = source.backup();
    let bar = screen.bytes("restore", *bytes);
    let done = client.restore_machine(source, replace, |sent| bar.set_position(sent)).await;
    bar.finish_and_clear();
    let restored = done?;

    let index = restored.index;
    let active_version = restored.version;
    let migration_note = if *version < active_version {
        format!(", migrated from {version}")
    } else {
        String::new()
    };
    let message = format!(
        "`{machine}` was restored at index {index}; version {active_version} is \
         active{migration_note}"
    );
    Ok(screen.show(&restored, message)?)
}
