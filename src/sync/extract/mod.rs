//! Writes the files of a restore point into a local directory, for `jangada archive restore --to`.
//!
//! Unlike a folder transfer, it fetches files in archive order, many per request, and flushes the
//! file system to disk once at the end. When run again, it compares the contents of existing files.
//!
//! An *extent* is a byte range of a chunk in the archive, and a file's content is a list of
//! extents. A *draft* is a local file that is still being written, under a temporary name.

mod target;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use futures_util::{StreamExt, TryStreamExt, stream};
use jangada_archive::internal::{Chunks, Files, batches};
use jangada_client::Error;
use jangada_files::internal::ArchivedFile;

use self::target::Target;
use crate::error::local_error;
use crate::file_system::Kind;
use crate::file_system::attributes::TimeAndMode;
use crate::local::LocalFolder;
use crate::side::{Entry, downwards, is_folder, split};
use crate::stored::local_form;

/// How many batches of small files, or how many large files, are written concurrently.
const PARALLEL: usize = 4;
/// A file above this size is streamed on its own, instead of being fetched in a batch.
const LARGE_BYTES: u64 = 8 << 20;
/// The minimum size that a file counts for in a batch. This limits the number of files per batch.
const LEAST_BYTES: usize = 8 << 10;

/// What an extraction has done.
#[derive(Default)]
pub struct Extracted {
    /// The number of files that were written, or given their time or mode.
    pub stored: usize,
    /// The number of files that were there already, with the same content.
    pub present: usize,
    /// The files that were not restored, each with the reason.
    pub failed: BTreeMap<String, Error>,
}

/// The state of one call of `extract`.
struct Extraction<'a> {
    chunks: &'a Chunks,
    dir: &'a Path,
    replace: bool,
    progress: &'a dyn Fn(u64),
    done: RefCell<Extracted>,
}

/// Writes a restore point's files below `dir`, under their full names. An existing file with
/// different content is kept unless `replace` is set. `progress` receives the number of bytes after
/// each step.
///
/// # Errors
/// If the object store fails, or the directory cannot be written at all.
pub async fn extract(
    point: &Files,
    dir: &Path,
    replace: bool,
    progress: &dyn Fn(u64),
) -> Result<Extracted, Error> {
    let local = LocalFolder::new(&crate::file_system::RealFileSystem, dir);
    local.create_folder("", None)?;
    let this =
        Extraction { chunks: &point.chunks, dir, replace, progress, done: RefCell::default() };
    for (name, why) in &point.lost {
        this.record(name, Err(Error::Damaged(why.clone())));
    }

    // Create the directories, and collect the files that have a place to go.
    let folders = this.create_folders(&local, point);
    let mut files = Vec::new();
    for file in &point.files {
        match name_of(file) {
            name if is_folder(name) && file.details.info.size == 0 => {}
            name if is_folder(name) => this.fail(
                name,
                "the name ends in `/` but the file has content, which a local directory cannot \
                 hold; restore it into a cluster instead",
            ),
            name if folders.contains_key(split(name).0) => files.push(file),
            name => this.fail(name, "its parent directory could not be created"),
        }
    }

    // Write the files in log order: small ones in batches, then large ones as streams.
    files.sort_by_cached_key(|it| it.details.info.index);
    let is_large = |file: &&ArchivedFile| {
        let (kind, _) = form_of(file);
        file.details.info.size > LARGE_BYTES && kind == Kind::File
    };
    let (large, small): (Vec<_>, Vec<_>) = files.into_iter().partition(is_large);
    let small = batches(&small, |it| LEAST_BYTES.max(it.details.info.size as usize));
    stream::iter(small)
        .map(Ok)
        .try_for_each_concurrent(PARALLEL, |it| this.write_small(it))
        .await?;
    stream::iter(large)
        .map(Ok)
        .try_for_each_concurrent(PARALLEL, async |file| {
            match this.write_large(file).await {
                Err(error @ (Error::Unavailable(_) | Error::InvalidRequest(_))) => {
                    return Err(error);
                }
                outcome => this.record(name_of(file), outcome),
            }
            Ok(())
        })
        .await?;

    // Set the directories' times and modes last, children first, because writing into a directory
    // changes its time and needs permission.
    for (folder, time_and_mode) in folders.into_iter().rev() {
        let set = local
            .restore_mode(folder)
            .and_then(|()| local.set_time_and_mode(folder, time_and_mode, &Entry::IMPLIED));
        if let Err(error) = set {
            this.record(folder, Err(error));
        }
    }

    File::open(dir).and_then(|it| sync_disk(&it)).map_err(|it| local_error(dir, it))?;
    Ok(this.done.into_inner())
}

/// Performs a dry run of [`extract`]. Returns the names that it would write, each with whether a
/// local file would be replaced, and its report on all other files.
pub async fn plan_extraction<'a>(
    point: &'a Files,
    dir: &Path,
    replace: bool,
) -> (Vec<(&'a str, bool)>, Extracted) {
    let lost = point.lost.iter().map(|(name, why)| (name.clone(), Error::Damaged(why.clone())));
    let mut written = Vec::new();
    let mut others = Extracted { failed: lost.collect(), ..Extracted::default() };
    for file in point.files.iter().filter(|it| !is_folder(name_of(it))) {
        let name = name_of(file);
        match Target::new(dir, file, replace).compare() {
            Ok(Some(_)) => others.present += 1,
            Ok(None) => match point.probe(name).await {
                Ok(()) => written.push((name, dir.join(name).symlink_metadata().is_ok())),
                Err(error) => drop(others.failed.insert(name.to_owned(), error)),
            },
            Err(error) => drop(others.failed.insert(name.to_owned(), error)),
        }
    }
    for folder in point.files.iter().map(name_of).filter(|it| is_folder(it)) {
        if dir.join(folder).is_dir() {
            others.present += 1;
        } else {
            written.push((folder, false));
        }
    }
    (written, others)
}

impl Extraction<'_> {
    /// Creates the directories of a restore point. Returns those that exist afterwards, with their
    /// attributes. None of them is a link.
    fn create_folders<'a>(
        &self,
        local: &LocalFolder<'_>,
        point: &'a Files,
    ) -> BTreeMap<&'a str, TimeAndMode> {
        let parents: BTreeSet<_> = point
            .files
            .iter()
            .filter_map(|it| name_of(it).get(..=name_of(it).rfind('/')?))
            .collect();

        // Sorted order puts each directory before those inside it.
        let mut created = BTreeMap::from([("", TimeAndMode::NONE)]);
        for folder in BTreeSet::from_iter(parents.into_iter().flat_map(|it| downwards(it).skip(1)))
        {
            let time_and_mode = point.named(folder).map_or(TimeAndMode::NONE, |it| form_of(it).1);
            let found = local.find(folder);
            let is_new = found.is_err();
            let made = match found {
                Ok(found) if found.is_dir() => {
                    time_and_mode.mode().map_or(Ok(()), |mode| local.restrict(folder, mode))
                }
                Ok(_) => Err(Error::Conflict(
                    "a local file or link is in the place of this directory; move it away, \
                         or restore elsewhere"
                        .to_owned(),
                )),
                Err(_) => local.create_folder(folder, time_and_mode.mode()),
            };

            match made {
                Ok(()) => {
                    // A folder with a marker is a file in the store, so it counts in the report.
                    if point.named(folder).is_some() {
                        self.record(folder, Ok(is_new));
                    }
                    local.make_writable(folder);
                    created.insert(folder, time_and_mode);
                }
                Err(error) => self.record(folder, Err(error)),
            }
        }
        created
    }

    /// Restores a batch of small files, whose contents are fetched together.
    async fn write_small(&self, batch: &[&ArchivedFile]) -> Result<(), Error> {
        // Find out which files must be written.
        let targets =
            Vec::from_iter(batch.iter().map(|it| Target::new(self.dir, it, self.replace)));
        let examine = |mut target: Target| (target.repair_or_needs_write(), target);
        let examined = on_thread(move || Vec::from_iter(targets.into_iter().map(examine))).await;

        // Fetch the contents of those files.
        let needed = batch.iter().zip(&examined);
        let needed = needed.filter(|(_, (needs_write, _))| matches!(needs_write, Ok(true)));
        let extents = Vec::from_iter(needed.flat_map(|(file, _)| file.extents.iter().cloned()));
        let fetched = self.chunks.fetch_extents(&extents).await?;

        // Write the files on a blocking thread. Each job returns whether it has changed its file.
        let jobs =
            Vec::from_iter(batch.iter().zip(examined).map(|(file, (needs_write, target))| {
                let pieces = match needs_write {
                    Ok(true) => fetched.pieces(&file.extents).map(Some),
                    Ok(false) => Ok(None),
                    Err(error) => Err(error),
                };
                move || match pieces {
                    Ok(Some(pieces)) => target.write(&pieces).map(|()| true),
                    Ok(None) => Ok(target.is_repaired),
                    Err(error) => Err(error),
                }
            }));
        let outcomes = on_thread(|| Vec::from_iter(jobs.into_iter().map(|job| job()))).await;
        for (file, outcome) in batch.iter().zip(outcomes) {
            self.record(name_of(file), outcome);
        }
        (self.progress)(batch.iter().map(|it| it.details.info.size).sum());
        Ok(())
    }

    /// Streams a large file to disk. Returns whether the file had to be written, or given its time
    /// or mode.
    async fn write_large(&self, file: &ArchivedFile) -> Result<bool, Error> {
        let mut target = Target::new(self.dir, file, self.replace);
        // Without a hash of the whole file, an existing file is compared extent by extent.
        if let Some(last) = file.extents.last_chunk::<1>()
            && !file.details.info.hash.is_known()
        {
            target.set_last_extent(&self.chunks.fetch_extents(last).await?.pieces(last)?[0]);
        }

        // Skip a file that is already there. Otherwise resume the draft of an earlier run, if any.
        let resume = |mut target: Target| -> Result<_, Error> {
            let needs_write = target.repair_or_needs_write()?;
            let resumed = if needs_write { Some(target.resume()) } else { None };
            Ok((resumed, target))
        };
        let (resumed, target) = on_thread(move || resume(target)).await?;
        let Some(resumed) = resumed else {
            (self.progress)(file.details.info.size);
            return Ok(target.is_repaired);
        };
        let (mut draft, kept) = resumed.map_err(|it| target.error(it))?;
        (self.progress)(file.extents[..kept].iter().map(|(_, range)| range.len() as u64).sum());

        // Write the remaining extents, fetching the next pieces while the current ones are written.
        let mut rest = self.chunks.stream(&file.extents[kept..]);
        let mut next = rest.try_next().await;
        while let Some(pieces) = next? {
            (self.progress)(pieces.iter().map(|it| it.len() as u64).sum());
            let write = on_thread(move || {
                pieces.iter().try_for_each(|it| draft.write_all(it)).map(|()| draft)
            });
            let (written, following) = futures_util::future::join(write, rest.try_next()).await;
            draft = written.map_err(|it| target.error(it))?;
            next = following;
        }

        target.finish(&draft).map(|()| true).map_err(|it| target.error(it))
    }

    fn record(&self, name: &str, was_written: Result<bool, Error>) {
        let done = &mut *self.done.borrow_mut();
        match was_written {
            Ok(true) => done.stored += 1,
            Ok(false) => done.present += 1,
            Err(error) => drop(done.failed.insert(name.to_owned(), error)),
        }
    }

    fn fail(&self, name: &str, why: &str) {
        self.record(name, Err(Error::Conflict(why.to_owned())));
    }
}

fn name_of(file: &ArchivedFile) -> &str {
    file.details.info.name.as_str()
}

/// Returns the kind, and the time and mode, that an archived file gets on a local disk.
fn form_of(file: &ArchivedFile) -> (Kind, TimeAndMode) {
    local_form(name_of(file), &file.details.attributes)
}

/// Runs blocking work on tokio's thread pool.
#[expect(clippy::disallowed_methods, reason = "no simulation writes to the real disk")]
async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.expect("invariant: the work does not panic")
}

/// Waits until all that was written to the file system of a folder is durable.
fn sync_disk(folder: &File) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::fs::syncfs(folder)?;
    #[cfg(not(target_os = "linux"))]
    rustix::fs::sync();
    folder.sync_all()
}
