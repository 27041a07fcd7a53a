//! The names of the files in a cluster's directory, and the functions that write them.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::{fs, io};

use uuid::Uuid;

use super::{Result, at};

pub(super) const ARCHIVE_KEY: &str = "archive-key";

/// `cluster create` keeps the files in this folder, since no client may be able to delete the
/// archive.
pub(super) const ARCHIVE_FOLDER: &str = "archive";

pub(super) const S3_SECRET: &str = "s3-secret";

/// The text of a new file for `s3-secret`.
pub(super) fn generate_s3_secret() -> String {
    format!("{}{}\n", Uuid::new_v4().simple(), Uuid::new_v4().simple())
}

pub(super) const AUTHORITY: &str = "authority";

pub(super) const CLIENT: &str = "client";

pub(super) const ENDPOINTS: &str = "endpoints";

pub(super) const S3_ENDPOINTS: &str = "s3-endpoints";

pub(super) const CA: &str = "ca.pem";

pub(super) const TOKENS: &str = "tokens";

/// Moves the folders of the draft to their place, if all their names are free there.
pub(super) fn publish(draft: &Path, dir: &Path) -> Result {
    let names = fs::read_dir(draft).and_then(|all| all.map(|it| Ok(it?.file_name())).collect());
    let mut names: Vec<_> = names.map_err(at(draft))?;
    names.sort();
    if let Some(taken) =
        names.iter().map(|it| dir.join(it)).find(|it| it.symlink_metadata().is_ok())
    {
        let taken = taken.display();
        return Err(format!(
            "{taken} exists, and is never overwritten: move it away, or write to another directory"
        ));
    }
    let moved = names.iter().try_for_each(|name| {
        File::open(draft.join(name))?.sync_all()?;
        fs::rename(draft.join(name), dir.join(name))
    });
    moved.and_then(|()| File::open(dir)?.sync_all()).map_err(at(dir))
}

/// Durably writes a file.
pub(super) fn write(folder: &Path, name: &str, text: &str) -> Result {
    let path = folder.join(name);
    let write = || -> io::Result<()> {
        fs::create_dir_all(folder)?;
        let mut file = File::create(&path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    write().map_err(at(&path))
}
