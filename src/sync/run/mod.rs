//! Executes a folder transfer, in an order that is safe to interrupt.
//!
//! Entries that block a copy are deleted first. Folders are copied before their contents, so that a
//! file is never in a folder with wider permissions than its source. All other deletions follow.
//! The times and modes of local directories are set last, because any change inside a directory
//! updates its modification time.
//!
//! A *step* copies or updates one entry. The *surplus* is the set of entries that only the
//! destination has, which `--delete` removes. The *top* is the root folder of the transfer, and its
//! path is empty. A path is *left out* of a listing if the transfer must not touch it, for example
//! because it is excluded or unreadable.
//!
//! In the file store, a folder's attributes are kept in its *marker*, an empty file whose name ends
//! in `/`. A folder without a marker is *implied*: it exists only as a prefix of other names.

mod forecast;
mod local_folders;
mod steps;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use jangada_client::{Error, PutOptions, for_each};
use jangada_files::{Attributes, Timestamp};

use self::forecast::{Changes, Refusals};
use crate::delete::delete_listed;
use crate::file_system::Kind;
use crate::local::LocalFolder;
use crate::plan::{self, Compare, Difference};
use crate::reporter::{Action, Reporter};
use crate::side::{Entry, Reason, Side, is_folder};
use crate::spelling;
use crate::stored::StoredFolder;

/// From where to where files are copied.
#[derive(Clone, Copy)]
pub enum Route<'a> {
    /// An upload. Each file is stored with these options.
    Up(&'a LocalFolder<'a>, &'a StoredFolder<'a>, &'a PutOptions),
    /// A download.
    Down(&'a StoredFolder<'a>, &'a LocalFolder<'a>),
    /// A copy within the cluster, from the first folder to the second. The function maps the
    /// original's attributes to those of the copy, or returns `None` to keep them.
    Within(
        &'a StoredFolder<'a>,
        &'a StoredFolder<'a>,
        &'a dyn Fn(Attributes) -> Option<Attributes>,
    ),
}

/// What a transfer copies and deletes.
#[derive(Clone, Copy, Default)]
pub struct Settings {
    /// How files are found to be equal.
    pub compare: Compare,
    /// Whether times and modes are copied.
    pub preserve: bool,
    /// Whether folders are copied as entries of their own, including empty folders. Otherwise a
    /// folder is created only if a file needs it.
    pub folders: bool,
    /// Whether a file fails if the destination has its name already.
    pub no_replace: bool,
    /// Whether entries that only the destination has are deleted.
    pub delete: bool,
    /// The maximum number of deletions. If the transfer would exceed it, nothing is deleted.
    pub max_delete: Option<usize>,
    /// Whether changes are only reported.
    pub dry_run: bool,
    /// If set, an upload first asks the cluster which files it will refuse. The value is the
    /// client's current time. It is needed if the server is too old to answer, in which case the
    /// client makes that forecast itself.
    pub forecast_at: Option<Timestamp>,
}

/// The state of one transfer.
struct Run<'a> {
    route: Route<'a>,
    source: &'a Side,
    dest: Side,
    settings: Settings,
    report: &'a dyn Reporter,
    /// The source paths that exist in the destination in a different letter case, each with its
    /// name in the destination.
    respelled: BTreeMap<String, String>,
    /// The local folders that could not be created or restricted. Nothing is written into them.
    unusable: RefCell<BTreeSet<&'a str>>,
    /// The files that the cluster has said it will refuse.
    refusals: Refusals,
}

/// The path of a source entry that may have to be copied or updated, and how the destination
/// differs.
type Step<'a> = (&'a str, Difference);

impl Route<'_> {
    /// Copies, updates and deletes entries so that the destination matches the source, within the
    /// `settings`. Errors are not returned, but go to `report`.
    pub async fn transfer(
        self,
        source: &Side,
        mut dest: Side,
        settings: Settings,
        report: &dyn Reporter,
    ) {
        // A local file system may ignore letter case. Rewrite the destination's listing with the
        // source's spellings, so that `IMG.JPG` there is compared with the source's `img.jpg`.
        let respelled = match self {
            Route::Down(_, local) => {
                spelling::match_spellings(source, &mut dest, |path| local.find(path).ok())
            }
            Route::Up(..) | Route::Within(..) => BTreeMap::new(),
        };
        let run = Run {
            route: self,
            source,
            dest,
            settings,
            report,
            respelled,
            unusable: RefCell::default(),
            refusals: Refusals::new(),
        };
        run.run().await;
    }
}

impl<'a> Run<'a> {
    async fn run(mut self) {
        self.report_left_out();
        let steps = self.steps();
        let surplus = self.surplus();
        let (in_the_way, other_surplus): (Vec<&str>, Vec<&str>) = surplus
            .iter()
            .map(String::as_str)
            .partition(|path| plan::is_in_the_way(path, self.source, &surplus));

        // Before an upload changes anything, ask the cluster what it would refuse.
        if let (Route::Up(_, folder, _), Some(now)) = (self.route, self.settings.forecast_at) {
            let changes =
                Changes { steps: &steps, in_the_way: &in_the_way, surplus: &other_surplus };
            match self.forecast(folder, &changes, now).await {
                Ok(refusals) => self.refusals = refusals,
                Err((path, error)) => return self.give_up(&steps, &path, &error),
            }
        }

        self.prepare_local_folders(&steps, &surplus);

        // Delete the entries that block a copy, and remove them from the destination's listing.
        let are_all_deleted = self.delete(&in_the_way).await;
        if are_all_deleted {
            for path in &in_the_way {
                self.dest.entries.remove(*path);
                self.respelled.remove(*path);
            }
        }

        // Copy the folders, and then the files.
        self.report.set_steps(steps.len());
        let (folders, files): (Vec<Step<'_>>, _) = steps.iter().partition(|step| is_folder(step.0));
        // The top folder is copied first and alone, which shows whether the destination accepts
        // anything.
        let (top, subfolders) = folders.split_at(folders.partition_point(|step| step.0.is_empty()));
        self.create_local_folders(&steps);
        for phase in [top, subfolders, &files] {
            let Ok(()) = for_each(phase, async |step: &Step<'_>| {
                self.take(*step).await;
                Ok::<_, Infallible>(())
            })
            .await;
        }

        self.delete(&other_surplus).await;
        self.finish_local_folders();
    }

    /// Reports the error of the path `failed`, and all other steps as not tried.
    fn give_up(&self, steps: &[Step<'_>], failed: &str, error: &Error) {
        self.report.fail(failed, error);
        for (path, _) in steps.iter().filter(|(path, _)| !path.is_empty() && *path != failed) {
            self.report.skip(path.as_bytes(), &Reason::NotTried);
        }
    }

    /// Reports the left-out paths: those of the source, which are not copied, and with `--delete`
    /// those of the destination, which are not deleted.
    fn report_left_out(&self) {
        for (path, reason) in &self.source.left_out {
            match reason {
                Reason::Unreadable(_) | Reason::BadName(_) => {
                    self.report.skip_and_fail(path, reason);
                }
                _ => self.report.skip(path, reason),
            }
        }

        if !self.settings.delete {
            return;
        }
        for (path, reason) in &self.dest.left_out {
            let is_in_source = |path| self.source.entries.contains_key(path);
            match reason {
                Reason::Unreadable(_) => self.report.skip_and_fail(path, reason),
                // The loop above has already reported this path.
                _ if self.source.left_out.contains_key(path) => {}
                // The source has this path too, so `--delete` does not apply to it.
                _ if str::from_utf8(path).is_ok_and(is_in_source) => {}
                _ => self.report.skip(path, reason),
            }
        }
    }

    /// Returns a step for each source entry that may differ in the destination.
    fn steps(&self) -> Vec<Step<'a>> {
        let Settings { compare, folders, .. } = self.settings;
        let is_copied =
            |entry: &Entry| entry.kind != Kind::Folder || (folders && !entry.is_implied());
        let entries = self.source.entries.iter().filter(|(_, entry)| is_copied(entry));
        let mut steps = Vec::new();
        for (path, entry) in entries {
            if let Some(difference) = compare.difference(entry, self.dest.entries.get(path)) {
                steps.push((path.as_str(), difference));
            } else if plan::obstacle(path, self.source, &self.dest).is_some() {
                // The entries are equal, but something in the destination blocks the path, such as
                // a file `a` for the path `a/b`. Add a step anyway, so that the conflict is
                // reported unless the obstacle is deleted first. `TimeAndMode` is the smallest
                // difference, so the step copies no content.
                steps.push((path.as_str(), Difference::TimeAndMode));
            }
        }
        steps
    }

    /// Returns the paths to delete. If there are more than `--max-delete` allows, reports a failure
    /// and returns an empty set.
    fn surplus(&self) -> BTreeSet<String> {
        if !self.settings.delete {
            return BTreeSet::new();
        }
        let surplus = plan::surplus(self.source, &self.dest);
        // An implied folder needs no deletion of its own, so it does not count.
        let deletions = || surplus.iter().filter(|path| !self.dest.entries[*path].is_implied());
        let count = deletions().count();
        if count > 0 && self.source.entries.keys().all(|path| is_folder(path)) {
            self.report.warn(format!(
                "the source has no files to copy, so --delete applies to everything in the \
                 destination that is not excluded or skipped ({count} in all); use --max-delete \
                 to guard against such a mistake"
            ));
        }

        let Some(limit) = self.settings.max_delete else { return surplus };
        if count <= limit {
            return surplus;
        }
        let reason = format!(
            "{count} would be deleted, but --max-delete is {limit}, so nothing is deleted; check \
             the source, or raise --max-delete"
        );
        self.report.fail("", &Error::Conflict(reason));
        for path in deletions() {
            self.report.skip(path.as_bytes(), &Reason::MaxDelete);
        }
        BTreeSet::new()
    }

    /// Deletes entries of the destination, and returns whether all are gone.
    ///
    /// After any failure it deletes nothing: an entry that seems to be missing from the source may
    /// only be unreadable, or may have been renamed there and failed to copy under its new name.
    async fn delete(&self, paths: &[&str]) -> bool {
        // The paths are sorted, so the reverse order puts each folder after its subfolders.
        let (folders, files): (Vec<_>, Vec<_>) = paths
            .iter()
            .rev()
            .map(|path| (*path, &self.dest.entries[*path]))
            .filter(|(_, entry)| !entry.is_implied())
            .partition(|(path, _)| is_folder(path));

        // Delete the files before the folders. If a file cannot be deleted, the folders are
        // skipped, so the file's folder keeps the marker that holds its mode.
        for entries in [files, folders] {
            let record = |path: &str, deleted: Result<(), Error>| match deleted {
                Ok(()) => self.report.done(Action::Delete, path, 0),
                Err(error) => self.report.fail(path, &error),
            };
            match self.route {
                _ if self.report.has_failures() => {
                    for (path, _) in &entries {
                        self.report.skip(path.as_bytes(), &Reason::AfterFailure);
                    }
                }
                _ if self.settings.dry_run => {
                    for (path, _) in &entries {
                        record(path, Ok(()));
                    }
                }
                Route::Down(_, local) => {
                    for (path, entry) in &entries {
                        record(path, local.delete(path, entry));
                    }
                }
                Route::Up(_, stored, _) | Route::Within(_, stored, _) => {
                    let listed: Vec<_> =
                        entries.iter().filter_map(|(_, entry)| entry.stored()).collect();
                    delete_listed(stored.client, &listed, stored.prefix, self.report).await;
                }
            }
        }

        !self.report.has_failures()
    }
}
