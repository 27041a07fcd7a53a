//! `jangada put -r` and `get -r` store or fetch all files of a folder. Unlike `sync`, they copy
//! every file and delete none.
//!
//! Both commands list the source and the destination, and pass the listings to `Route::transfer` of
//! `jangada_sync`, which copies the files. A listing is a `Side`. Its `entries` are the files and
//! folders by relative path, and its `left_out` are the paths that cannot be transferred. The
//! functions that list take a closure that excludes paths; here it is `|_| false`, which excludes
//! nothing.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use jangada::actors::Consistency;
use jangada::client::{Client, Precondition, PutOptions};
use jangada_sync::internal::{
    LocalFolder, RealFileSystem, Reason, Reporter, Route, Settings, Side, StoredFolder,
    nothing_below,
};

use super::report::Report;
use super::{Failure, Screen, folder};

/// The files below a local folder, which are to be stored.
pub(super) struct Tree {
    dir: PathBuf,
    /// The prefix of the names under which the files are stored.
    prefix: String,
    /// The full names under which the files are stored.
    names: Vec<String>,
    /// The listing of `dir`.
    found: Side,
    /// Whether modification times and modes are kept.
    preserve: bool,
    /// Whether symbolic links are stored instead of skipped.
    links: bool,
}

impl Tree {
    /// Lists the files below `dir`, to be stored in the folder `name`. With `preserve`, directories
    /// are stored too, to keep their times and modes. Fails if any name is invalid in the file
    /// store.
    pub(super) fn read(
        dir: &Path,
        name: &str,
        preserve: bool,
        links: bool,
    ) -> Result<Self, Failure> {
        let prefix = folder::prefix(name)?;
        let found = Side::walk(&RealFileSystem, dir, &prefix, links, |_| false)?;

        let mut invalid_names = String::new();
        for (path, reason) in &found.left_out {
            if let Reason::BadName(why) = reason {
                invalid_names += &format!("\n{:?}: {why}", dir.join(OsStr::from_bytes(path)));
            }
        }
        if !invalid_names.is_empty() {
            return Err(Failure::Usage(format!(
                "nothing was stored, because these file names are not valid in the file store; \
                 rename the files:{invalid_names}"
            )));
        }

        // Collect the names that will be stored. Directories, whose paths end in `/`, are stored
        // only with `preserve`.
        let names = found.entries.keys().map(|path| format!("{prefix}{path}"));
        let names = names.filter(|name| preserve || !name.ends_with('/')).collect();
        Ok(Self { dir: dir.to_owned(), prefix, names, found, preserve, links })
    }

    /// Returns the destination folder's prefix, and the full names of the files.
    pub(super) fn names(&self) -> (&str, &[String]) {
        (&self.prefix, &self.names)
    }

    /// Uploads the files, and prints the report.
    pub(super) async fn put(
        &self,
        client: &Client,
        screen: &Screen,
        options: &PutOptions,
    ) -> Result<(), Failure> {
        let local = LocalFolder::new(&RealFileSystem, &self.dir);
        let mut stored = StoredFolder::new(client, &self.prefix, Consistency::Linearizable);
        let settings = Settings {
            preserve: self.preserve,
            // Whether directories are stored as entries of their own, even empty ones.
            folders: self.preserve,
            no_replace: options.precondition == Precondition::Absent,
            ..Settings::default()
        };
        let report = Report::of_count(screen, "stored", &self.prefix);

        // List the destination. If that fails, report every file as not tried.
        let dest = match stored.list(self.links, |_| false).await {
            // A token may have permission to write but not to list. Treat the folder as empty, and
            // overwrite whatever exists there, unless `--no-replace` was given.
            Err(error) if error.code() == "forbidden" => {
                stored.replaces_unseen = !settings.no_replace;
                Ok(Side::default())
            }
            listed => listed,
        };
        match dest {
            Ok(dest) => {
                let route = Route::Up(&local, &stored, options);
                route.transfer(&self.found, dest, settings, &report).await;
            }
            Err(error) => {
                // The empty path stands for the folder itself.
                report.fail("", &error);
                let paths = self.names.iter().map(|name| &name[self.prefix.len()..]);
                for path in paths.filter(|it| !it.is_empty()) {
                    report.skip(path.as_bytes(), &Reason::NotTried);
                }
            }
        }
        report.finish()
    }
}

/// Downloads all files of the stored folder `name` into the directory `dest`, which defaults to the
/// last component of `name`.
pub(super) async fn get(
    client: &Client,
    screen: &Screen,
    name: &str,
    consistency: Consistency,
    dest: Option<&Path>,
    preserve: bool,
    links: bool,
) -> Result<(), Failure> {
    let prefix = folder::prefix(name)?;
    let base_name = name.trim_end_matches('/').rsplit('/').next().unwrap_or(name);
    let dir = dest.unwrap_or(Path::new(base_name));
    let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
    let stored = StoredFolder::new(client, &prefix, consistency);
    let local = LocalFolder::new(&RealFileSystem, dir);

    // List the stored folder, and then only the local paths that the download can touch.
    let source = stored.list(links, |_| false).await?;
    if source.entries.is_empty() {
        return Err(nothing_below(&prefix).into());
    }
    let existing = Side::walk_along(&RealFileSystem, &source, dir, &prefix, links)?;

    let settings = Settings { preserve, folders: true, ..Settings::default() };
    let report = Report::of_count(screen, "fetched", &prefix);
    Route::Down(&stored, &local).transfer(&source, existing, settings, &report).await;
    report.finish()
}
