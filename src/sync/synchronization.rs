//! Synchronizes a local directory to a stored folder, or the reverse. The caller lists the local
//! directory (a blocking call), then lists the stored folder, and then runs the transfer.

use std::path::PathBuf;

use jangada_client::internal::prelude::*;
use jangada_client::{Client, Error, PutOptions};
use jangada_engine::Consistency;
use jangada_files::Timestamp;

use crate::error::nothing_below;
use crate::exclude::Rules;
use crate::file_system::FileSystem;
use crate::local::LocalFolder;
use crate::plan::Compare;
use crate::reporter::Reporter;
use crate::run::{Route, Settings};
use crate::side::Side;
use crate::stored::StoredFolder;

/// The options of one run of `jangada sync`.
#[derive(Default)]
pub struct Synchronization {
    /// The local folder.
    pub dir: PathBuf,
    /// The prefix of the stored names, which ends in `/`.
    pub prefix: String,
    /// The exclude rules, which apply to both sides.
    pub rules: Rules,
    /// Whether this is a download, with the stored folder as the source. Otherwise it is an upload.
    pub down: bool,
    /// Whether entries that only the destination has are deleted.
    pub delete: bool,
    /// The maximum number of deletions. If the transfer would exceed it, nothing is deleted.
    pub max_delete: Option<usize>,
    /// Whether symbolic links are copied.
    pub links: bool,
    /// Whether changes are only reported.
    pub dry_run: bool,
    /// Whether hashes are compared even if sizes and times are equal.
    pub checksum: bool,
    /// Whether a folder is created only if a file needs it, instead of being copied as an entry of
    /// its own.
    pub files_only: bool,
    /// The client's current time. It is used to predict which files will expire if the server is
    /// too old to predict that itself.
    pub now: Option<Timestamp>,
}

impl Synchronization {
    /// Lists the local folder, which need not exist if it is the destination.
    pub fn list_local(&self, files: &dyn FileSystem) -> Result<Side, Error> {
        if self.down && files.metadata(&self.dir).is_err() {
            return Ok(Side::default());
        }
        Side::walk(files, &self.dir, &self.prefix, self.links, |path| self.rules.excludes(path))
    }

    /// Lists the stored folder, which need not exist if it is the destination.
    pub async fn list_stored(&self, client: &Client) -> Result<Side, Error> {
        if self.down && self.delete {
            // A token may be limited to a *scope* of name prefixes; an empty scope means no limit.
            // The listing omits the files outside the scope, so `--delete` would remove their local
            // copies.
            let scope = client.scope().await?;
            let sees_whole_folder =
                scope.is_empty() || scope.iter().any(|allowed| self.prefix.starts_with(allowed));
            if !sees_whole_folder {
                return Err(Error::InvalidRequest(format!(
                    "--delete needs a token that can see all of `{}`, but this one has only the \
                     names that begin with `{}`: sync one of those folders",
                    self.prefix.escape_debug(),
                    scope.join("`, `").escape_debug()
                )));
            }
        }

        let listed = self.stored(client).list(self.links, |path| self.rules.excludes(path)).await?;
        if self.down && listed.entries.is_empty() {
            return Err(nothing_below(&self.prefix));
        }
        Ok(listed)
    }

    /// Runs the transfer, given the results of `list_local` and `list_stored`. Errors are not
    /// returned, but go to `report`.
    pub async fn run(
        &self,
        (files, local_side): (&dyn FileSystem, &Side),
        (client, stored_side): (&Client, Side),
        report: &dyn Reporter,
    ) {
        let local = LocalFolder::new(files, &self.dir);
        let stored = self.stored(client);
        let options = PutOptions::default();
        let (route, source, dest) = if self.down {
            (Route::Down(&stored, &local), &stored_side, local_side.clone())
        } else {
            (Route::Up(&local, &stored, &options), local_side, stored_side)
        };
        route.transfer(source, dest, self.settings(), report).await;
    }

    fn stored<'a>(&'a self, client: &'a Client) -> StoredFolder<'a> {
        StoredFolder::new(client, &self.prefix, Consistency::Linearizable)
    }

    fn settings(&self) -> Settings {
        Settings {
            compare: if self.checksum { Compare::Hashes } else { Compare::Times },
            preserve: true,
            folders: !self.files_only,
            delete: self.delete,
            max_delete: self.max_delete,
            dry_run: self.dry_run,
            // `Some` makes an upload ask the cluster first which files it will refuse. The time
            // matters only for an old server (see `now`), so 0 stands in if it is unknown.
            forecast_at: Some(self.now.unwrap_or(Timestamp::from_seconds(0))),
            ..Settings::default()
        }
    }
}
