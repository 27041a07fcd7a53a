//! Every server derives the secrets of access keys from one file, which the setting `s3-secret`
//! names.
//!
//! The Raft log therefore holds no secrets. For each access key, it has only the ID, the rights,
//! and a *check*: a hash of the `s3-secret` that the key was created with. By comparing checks, a
//! server can tell whether it has the same `s3-secret`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use jangada_files::AccessKey;
use jangada_host::ConfigError;
use jangada_host::internal::prelude::*;
use jangada_host::internal::{FileSystem, read_text};
use jangada_text::{expand_home, name, trim};

use super::gateway::{RootKey, root_key};

const MIN_CHARACTERS: usize = 32;
const MAX_FILE_BYTES: u64 = 4096;

/// The content of the `s3-secret` file, as a root key from which the secrets of access keys are
/// derived.
pub(crate) struct Secret {
    pub(super) root: RootKey,
    path: PathBuf,
    files: Arc<dyn FileSystem>,
}

impl Secret {
    /// Reads the file. Surrounding whitespace and the file's text encoding do not affect the
    /// secret.
    pub(super) fn read(files: Arc<dyn FileSystem>, path: &Path) -> Result<Self, ConfigError> {
        let text = read_text(&*files, path, MAX_FILE_BYTES)?;
        let text = trim(&text);
        if text.chars().count() < MIN_CHARACTERS {
            let why = format!(
                "`s3-secret` needs at least {MIN_CHARACTERS} random characters: generate it with \
                 `openssl rand -hex 32`"
            );
            return Err(ConfigError::in_file(path, why));
        }
        let root = root_key(text.as_bytes()).ok_or_else(|| {
            ConfigError::in_file(path, "this binary was built without the feature `s3`")
        })?;
        Ok(Self { root, path: path.to_owned(), files })
    }

    /// Returns a short hash that shows whether two servers have different secrets.
    pub(crate) fn fingerprint(&self) -> String {
        let [first, second, ..] = self.root.check();
        format!("file {first:02x}{second:02x}")
    }

    /// Returns an access key that belongs to this secret, and has no grants yet.
    pub(crate) fn new_key(&self, id: &str) -> AccessKey {
        AccessKey::new(id, self.root.check())
    }

    /// Derives the secret of the access key with this ID.
    pub(super) fn of_key(&self, id: &str) -> String {
        self.root.secret(id)
    }

    /// Returns whether the access key was created with this secret.
    pub(super) fn has_created(&self, key: &AccessKey) -> bool {
        key.check == self.root.check()
    }

    /// Returns an error message about the `foreign` keys, which were created with another secret.
    /// Returns `None` if there are none.
    pub(crate) fn mismatch(&self, foreign: &[&AccessKey]) -> Option<String> {
        let (first, others) = foreign.split_first()?;
        let more = match others.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        Some(format!(
            "{} (`s3-secret`) is not the secret of the access key `{}`{more}, which this server \
             therefore refuses. Give all servers the same file, and restart them; if it was \
             replaced on purpose, revoke the old keys, or set `s3-previous-secret` to the old file",
            name(&self.path),
            first.label.escape_debug()
        ))
    }

    /// Returns a warning if the file is world-readable. A pipe or a device gets no warning.
    pub(super) fn permission_warning(&self) -> Option<String> {
        let mode = self.files.status(&expand_home(&self.path))?.mode;
        let is_world_readable = mode & 0o004 != 0;
        if !is_world_readable || self.files.is_stream(&self.path) {
            return None;
        }
        let path = name(&self.path);
        Some(format!("every user can read {path} (`s3-secret`): restrict it with `chmod 600`"))
    }
}

#[cfg(feature = "s3")]
#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "0123456789abcdef0123456789abcdef";

    fn read(text: &str) -> Result<Secret, ConfigError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        Secret::read(jangada_host::internal::Environment::system().files, file.path())
    }

    #[test]
    fn another_editor_makes_no_other_secret() {
        let first = read(TEXT).unwrap();
        let is_same = |text: &str| {
            let other = read(text).unwrap();
            [other.of_key("id") == first.of_key("id"), other.has_created(&first.new_key("id"))]
        };
        assert_eq!(is_same(&format!("\u{feff}{TEXT}\r\n")), [true; 2]);
        assert_eq!(is_same(&TEXT.to_uppercase()), [false; 2]);
    }

    #[test]
    fn a_short_secret_is_refused_and_not_shown() {
        let error = read(&TEXT[1..]).err().unwrap().to_string();
        assert!(
            error.contains("at least 32 random characters") && !error.contains("abcdef"),
            "{error}"
        );
    }
}
