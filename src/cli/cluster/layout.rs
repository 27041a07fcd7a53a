//! The names of the files in a cluster's directory, and the functions that write them.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::{fs, io};

use uuid::Uuid;

use super::{Result, at};

/// The file with the archive's encryption key.
pub(super) const ARCHIVE_KEY: &str = "archive-key";

/// The directory in which `cluster create` keeps the archive's URL, key and credentials. It is
/// separate from `CLIENT`, because clients must not get credentials that can delete the archive.
pub(super) const ARCHIVE_FOLDER: &str = "archive";

/// The file with the secret that the servers share for S3.
pub(super) const S3_SECRET: &str = "s3-secret";

/// Returns the content of a new `s3-secret` file: 64 random hexadecimal digits.
pub(super) fn generate_s3_secret() -> String {
    format!("{}{}\n", Uuid::new_v4().simple(), Uuid::new_v4().simple())
}

/// The directory with the CA's certificate and key.
pub(super) const AUTHORITY: &str = "authority";

/// The directory with the files that clients need.
pub(super) const CLIENT: &str = "client";

/// The file with the servers' HTTP URLs, separated by commas.
pub(super) const ENDPOINTS: &str = "endpoints";

/// The file with the servers' S3 URLs, separated by commas.
pub(super) const S3_ENDPOINTS: &str = "s3-endpoints";

/// The file with the CA's certificate.
pub(super) const CA: &str = "ca.pem";

/// The file that lists the tokens that the servers accept.
pub(super) const TOKENS: &str = "tokens";

/// Durably moves all entries of the temporary directory `draft` into `dir`. Fails without moving
/// anything if one of the names is taken.
pub(super) fn publish(draft: &Path, dir: &Path) -> Result {
    let mut names = Vec::new();
    for entry in fs::read_dir(draft).map_err(at(draft))? {
        names.push(entry.map_err(at(draft))?.file_name());
    }
    names.sort();

    // Unlike `exists`, `symlink_metadata` also finds a dangling symbolic link.
    if let Some(taken) =
        names.iter().map(|it| dir.join(it)).find(|it| it.symlink_metadata().is_ok())
    {
        let taken = taken.display();
        return Err(format!(
            "{taken} exists, and is never overwritten: move it away, or write to another directory"
        ));
    }

    let move_all = || -> io::Result<()> {
        for name in &names {
            File::open(draft.join(name))?.sync_all()?;
            fs::rename(draft.join(name), dir.join(name))?;
        }
        File::open(dir)?.sync_all()
    };
    move_all().map_err(at(dir))
}

/// Writes and fsyncs the file `name` in `folder`. Creates that directory if necessary.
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
