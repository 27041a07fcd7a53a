//! Sets up the archive for `jangada cluster`: finds or generates the encryption key, checks access
//! to the object store, and saves the credentials next to the key.
//!
//! There are two entry points. `Arguments::turn_on` configures a local cluster, and
//! `Arguments::for_machines` prepares the files that `cluster create` writes for other hosts.
//!
//! A cluster that serves S3 has one more secret, in the file `s3-secret`. The S3 access keys in an
//! archive work only with the secret of the cluster that wrote it. So if the user passes the key of
//! an existing archive, the new cluster also takes over the `s3-secret` next to that key.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use jangada::client::Error;
use jangada::daemon::config::ArchiveSettings;
use jangada_archive::internal::{Credentials, Location};
use jangada_daemon::internal::replace;
use jangada_host::internal::prelude::*;
use jangada_host::internal::{Environment, OpenArchive, toml_string};
use uuid::Uuid;

use super::folder::{Folder, Shape, lock, read_settings};
use super::layout::ARCHIVE_KEY;
use super::{NEW, Result, at, layout, say};
use crate::cli::bootstrap::file;
use crate::cli::print_error;

/// The name of the file that holds the archive's URL, in the directory `archive` of `cluster
/// create`.
pub(super) const URL: &str = "archive-url";
const MAX_FILE_BYTES: u64 = 16 << 10;

#[derive(Args)]
#[group(skip)]
pub(super) struct Arguments {
    /// Archive continuously to `s3://BUCKET/PREFIX`, `https://HOST/BUCKET/PREFIX` or `file:///DIR`,
    /// using AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; saved for later starts
    #[arg(long, global = true, help_heading = NEW, value_name = "URL")]
    pub(super) archive: Option<String>,
    /// The key file of an existing archive [default: JANGADA_ARCHIVE_KEY, or a new key]
    #[arg(long, global = true, help_heading = NEW, value_name = "FILE", value_parser = file())]
    #[arg(requires = "archive")]
    archive_key: Option<PathBuf>,
}

/// The URL of an archive, and the key and credentials files that a server needs for it.
pub(super) struct Setup {
    pub(super) url: String,
    /// The name and the content of each file. A file has the same name as the setting that refers
    /// to it.
    pub(super) files: Vec<(&'static str, String)>,
    /// If the key comes from an earlier cluster, the path next to the key at which that cluster's
    /// `s3-secret` would be saved. The file may not exist.
    saved_secret: Option<PathBuf>,
}

impl Arguments {
    /// Prepares the archive for `cluster create`, whose servers run on other hosts. Returns `None`
    /// if no archive was requested. An unreachable object store is only a warning, because those
    /// hosts may be able to reach it.
    pub(super) fn for_machines(&self) -> Result<Option<Setup>> {
        let Some(url) = self.archive.as_ref().filter(|it| *it != "off") else { return Ok(None) };
        let (setup, opened) = Setup::prepare(url, self.given_key())?;
        if let Ok(Location::Folder(folder)) = url.parse() {
            print_error(&format!(
                "warning: the archive is a directory, so all hosts must mount the same shared \
                 directory at {}",
                folder.display()
            ));
            return Ok(Some(setup));
        }
        match jangada::client::run(opened.archive.check(Uuid::new_v4())) {
            Err(Error::Unavailable(why)) => {
                print_error(&format!(
                    "warning: {why}; a new cluster will not start unless its servers can reach \
                     the archive"
                ));
            }
            checked => checked.map_err(|it| it.to_string())?,
        }
        Ok(Some(setup))
    }

    /// Configures the archive of the local cluster. Each server uses it from its next start on. A
    /// new cluster is bootstrapped only if the archive works.
    ///
    /// `shape` holds the cluster's other options, such as `--s3`. `program` is the jangada binary
    /// that creates the data directories of a new cluster.
    pub(super) fn turn_on(&self, dir: &Path, shape: Shape, program: &Path) -> Result {
        let Some(url) = self.archive.as_deref().map(jangada_text::trim) else { return Ok(()) };

        // Never replace the cluster's key: its restore points cannot be read without it.
        let existing_key = Some(dir.join(ARCHIVE_KEY)).filter(|path| path.exists());
        if let Some(existing_key) = &existing_key
            && let Some(given_key) = &self.archive_key
            && read(existing_key)? != read(given_key)?
        {
            return Err(format!(
                "the cluster already uses another key for its archive, in {}: omit \
                 --archive-key, or move that file away first and keep it, since its restore \
                 points cannot be read without it",
                existing_key.display()
            ));
        }

        // Nothing is left to do if every server already uses this archive.
        let uses_this_archive = |server| {
            read_settings(server)
                .is_ok_and(|config| config.archive.is_some_and(|archive| archive.url == url))
        };
        let existing_cluster = Folder::open(dir, shape);
        if existing_key.is_some()
            && existing_cluster.as_ref().is_ok_and(|it| it.servers.iter().all(uses_this_archive))
        {
            return Ok(());
        }

        // Check access to the object store before anything is written.
        let mut files = Vec::new();
        if url != "off" {
            files = self.check_access(url, existing_key)?;
        }

        // The S3 access keys in an existing archive work only with the `s3-secret` of the cluster
        // that wrote it. So take over that file, if it lies next to the archive's key.
        let secret = self.archive_key.as_ref().map(|key| key.with_file_name(layout::S3_SECRET));
        match secret {
            Some(secret) if secret.exists() => files.push((layout::S3_SECRET, read(&secret)?)),
            Some(secret) if shape.s3 && !dir.join(layout::S3_SECRET).exists() => {
                print_error(&format!(
                    "warning: {} is missing, so the old access keys cannot be restored",
                    secret.display()
                ));
            }
            _ => {}
        }

        // Bootstrap the cluster if necessary, and save the secrets that it does not have yet. S3 is
        // turned on later, because doing so here would generate a new `s3-secret`.
        let folder = Folder::open_or_bootstrap(dir, Shape { s3: false, ..shape }, program)?;
        let _setup_lock = lock(dir)?;
        for (name, text) in files.iter().filter(|(name, _)| !dir.join(name).exists()) {
            replace(&dir.join(name), text)?;
            if *name == ARCHIVE_KEY {
                say(advice(&dir.join(ARCHIVE_KEY)));
            }
        }

        write_archive_settings(&folder, dir, url)
    }

    /// Checks that the archive at `url` works, and returns the name and the content of each file
    /// that a server needs for it. `existing_key` is the cluster's key file, if it has one.
    fn check_access(
        &self,
        url: &str,
        existing_key: Option<PathBuf>,
    ) -> Result<Vec<(&'static str, String)>> {
        let (setup, opened) = Setup::prepare(url, existing_key.or_else(|| self.given_key()))?;
        jangada::client::run(opened.archive.check(Uuid::new_v4())).map_err(|it| it.to_string())?;
        let points = jangada::client::run(opened.archive.points());
        if self.archive_key.is_some() && points.is_ok_and(|it| it.series.is_empty()) {
            print_error(
                &"warning: the archive has no restore point yet; if you meant to restore from \
                 an existing archive, check the URL",
            );
        }
        Ok(setup.files)
    }

    /// Returns the key file from `--archive-key`, or else from `JANGADA_ARCHIVE_KEY`.
    fn given_key(&self) -> Option<PathBuf> {
        let from_environment = std::env::var_os("JANGADA_ARCHIVE_KEY").filter(|it| !it.is_empty());
        self.archive_key.clone().or(from_environment.map(PathBuf::from))
    }
}

/// Replaces the two archive settings in the configuration file of each server of the local cluster
/// in `dir`.
fn write_archive_settings(folder: &Folder, dir: &Path, url: &str) -> Result {
    let [url, key] = [url, &dir.join(ARCHIVE_KEY).to_string_lossy()].map(toml_string);
    for server in &folder.servers {
        let path = server.config();
        let is_replaced = |name: &str| ["archive", ARCHIVE_KEY].contains(&name.trim());
        let old_text = fs::read_to_string(&path).map_err(at(&path))?;
        let other_lines: String = old_text
            .split_inclusive('\n')
            .filter(|line| !line.split('=').next().is_some_and(is_replaced))
            .collect();
        replace(&path, &format!("archive = {url}\n{ARCHIVE_KEY} = {key}\n{other_lines}"))?;
    }
    Ok(())
}

impl Setup {
    /// Reads the key and the credentials as a server would. Generates a key if none is given.
    fn prepare(url: &str, key: Option<PathBuf>) -> Result<(Self, OpenArchive)> {
        // The archive can only be opened with a key file, so a new key goes into a temporary
        // directory.
        let draft = tempfile::tempdir().map_err(at(&std::env::temp_dir()))?;

        let saved_secret = key.as_ref().map(|key| key.with_file_name(layout::S3_SECRET));
        // A new archive key has the same form as an S3 secret: 64 random hexadecimal digits.
        if key.is_none() {
            layout::write(draft.path(), ARCHIVE_KEY, &layout::generate_s3_secret())?;
        }
        let mut settings =
            ArchiveSettings::new(url, key.unwrap_or_else(|| draft.path().join(ARCHIVE_KEY)));
        settings.credentials = std::env::var_os("JANGADA_ARCHIVE_CREDENTIALS").map(PathBuf::from);
        // `true` allows credentials from environment variables if there is no credentials file.
        let opened = settings.open(&Environment::system(), true).map_err(|it| it.to_string())?;

        // Warn if a credentials file overrides different values in the environment. Both sets of
        // credentials are compared as text. `relative_to` makes the path in `AWS_CA_BUNDLE`
        // absolute, starting from the working directory.
        let from_environment = Credentials::from_variables(|name| std::env::var(name).ok())
            .relative_to(Path::new(""))
            .to_string();
        let in_use = opened.credentials.to_string();
        let has_variables = ["AWS_ACCESS_KEY_ID", "AWS_ENDPOINT_URL"]
            .iter()
            .any(|it| from_environment.contains(it));
        if has_variables && !in_use.is_empty() && from_environment != in_use {
            let file = settings
                .credentials
                .unwrap_or_else(|| settings.key.with_file_name(Credentials::FILE));
            print_error(&format!(
                "warning: the archive takes its credentials and endpoint from {}, and not from \
                 the variables AWS_* in the environment: edit that file to change them",
                file.display()
            ));
        }

        let mut files = vec![(ARCHIVE_KEY, read(&settings.key)?), (Credentials::FILE, in_use)];
        files.retain(|(_, text)| !text.is_empty());
        Ok((Self { url: url.to_owned(), files, saved_secret }, opened))
    }

    /// Returns the `s3-secret` of the archived cluster, whose access keys work only with that
    /// secret.
    ///
    /// Returns `None` if the archive's key is new, if no secret lies next to the key, or if the new
    /// cluster does not serve S3. With an existing key, prints a warning if there is a secret but
    /// no S3 port, or an S3 port but no secret.
    pub(super) fn saved_s3_secret(&self, serves_s3: bool) -> Result<Option<String>> {
        let Some(path) = &self.saved_secret else { return Ok(None) };
        let why = match (path.exists(), serves_s3) {
            (true, true) => return read(path).map(Some),
            (false, false) => return Ok(None),
            (true, false) => "is not used without --s3",
            (false, true) => "is missing",
        };
        print_error(&format!(
            "warning: {} {why}, so the access keys of an earlier cluster cannot be restored",
            path.display()
        ));
        Ok(None)
    }

    /// Returns the archive's lines for a configuration file that lies next to `self.files`.
    pub(super) fn settings(&self) -> String {
        let files = self.files.iter().map(|(name, _)| format!("{name} = \"{name}\"\n"));
        format!("archive = {}\n{}", toml_string(&self.url), String::from_iter(files))
    }
}

/// Returns the reminder to back up the archive key.
pub(super) fn advice(key: &Path) -> String {
    format!(
        "Keep a copy of {} in another place: nothing can be restored from the archive without it.",
        key.display()
    )
}

/// Reads a file that holds one value, and returns the trimmed value with a final newline.
pub(super) fn read(path: &Path) -> Result<String> {
    let text = jangada_text::read(path, MAX_FILE_BYTES)
        .map_err(|it| format!("{}: {it}", path.display()))?;
    Ok(format!("{}\n", jangada_text::trim(&text)))
}

/// Returns the environment variables with which clients find the archive of a local cluster, if it
/// has one.
pub(super) fn variables(folder: &Folder) -> Vec<(&'static str, String)> {
    let mut flags = folder.servers.first().map(|it| folder.flags(it)).unwrap_or_default();
    match (flags.remove("archive"), flags.remove(ARCHIVE_KEY)) {
        (Some(url), Some(key)) => vec![("JANGADA_ARCHIVE", url), ("JANGADA_ARCHIVE_KEY", key)],
        _ => Vec::new(),
    }
}
