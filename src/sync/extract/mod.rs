//! Writes the files of a restore point into a local directory, for `jangada archive restore --to`.
//! A *restore point* is a full snapshot of a cluster in the *archive*, which is kept in an external
//! object store.
//!
//! Unlike a folder transfer such as `jangada sync`, an extraction fetches files in archive order,
//! many per request, and flushes the file system to disk once at the end. A file that exists
//! already with the right content is not written again, so an interrupted run can be repeated.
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
const MIN_COUNTED_BYTES: usize = 8 << 10;

/// What an extraction has done.
#[derive(Default)]
pub struct Extracted {
    /// The number of files that were written, or whose time or mode was corrected.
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
    /// The outcomes of the files so far.
    done: RefCell<Extracted>,
}

/// Writes a restore point's files below `dir`, under their full names. An existing file with
/// different content is kept unless `replace` is set. `progress` is called repeatedly, with the
/// number of bytes that have been handled since its previous call.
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
    // The empty path is `dir` itself, and `None` gives it the default mode.
    local.create_folder("", None)?;
    let extraction =
        Extraction { chunks: &point.chunks, dir, replace, progress, done: RefCell::default() };
    // These files cannot be restored, because the archive's description of them is corrupted.
    for (name, why) in &point.lost {
        extraction.record(name, Err(Error::Damaged(why.clone())));
    }

    // Create the directories, and collect the files whose parent directory exists.
    let folders = extraction.create_folders(&local, point);
    let mut files = extraction.files_to_write(point, &folders);

    // Write the files in log order: small ones in batches, then large ones as streams.
    files.sort_by_cached_key(|it| it.details.info.index);
    let is_large = |file: &&ArchivedFile| {
        let (kind, _) = form_of(file);
        file.details.info.size > LARGE_BYTES && kind == Kind::File
    };
    let (large, small): (Vec<_>, Vec<_>) = files.into_iter().partition(is_large);
    let small_batches = batches(&small, |it| MIN_COUNTED_BYTES.max(it.details.info.size as usize));
    stream::iter(small_batches)
        .map(Ok)
        .try_for_each_concurrent(PARALLEL, |batch| extraction.write_small(batch))
        .await?;
    stream::iter(large)
        .map(Ok)
        .try_for_each_concurrent(PARALLEL, async |file| {
            match extraction.write_large(file).await {
                // A failure of the object store ends the extraction. Other errors affect one file.
                Err(error @ (Error::Unavailable(_) | Error::InvalidRequest(_))) => {
                    return Err(error);
                }
                outcome => extraction.record(name_of(file), outcome),
            }
            Ok(())
        })
        .await?;

    // Set the directories' times and modes last, because writing into a directory changes its time
    // and needs permission.
    extraction.finish_folders(&local, folders);

    File::open(dir)
        .and_then(|handle| sync_disk(&handle))
        .map_err(|error| local_error(dir, error))?;
    Ok(extraction.done.into_inner())
}

/// Performs a dry run of [`extract`]. Returns two things:
///
/// - The names that would be written, each with `true` if it would replace a local file.
/// - A report on all other files, which are either present already or would fail.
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
            // The file must be written, so check that the archive can still provide its content.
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
    /// Creates the directories of a restore point. Returns the directories that exist afterwards,
    /// each with the time and mode that it should get at the end. None of them is a link.
    fn create_folders<'a>(
        &self,
        local: &LocalFolder<'_>,
        point: &'a Files,
    ) -> BTreeMap<&'a str, TimeAndMode> {
        // Cut each name after its last `/`, and add all ancestors of the resulting folders. For
        // `a/b/c`, that gives `a/` and `a/b/`. `skip(1)` omits the empty path of the root
        // directory.
        let parents: BTreeSet<_> = point
            .files
            .iter()
            .filter_map(|it| name_of(it).get(..=name_of(it).rfind('/')?))
            .collect();
        let folders = BTreeSet::from_iter(parents.into_iter().flat_map(|it| downwards(it).skip(1)));

        // Sorted order puts each directory before those inside it.
        let mut created = BTreeMap::from([("", TimeAndMode::NONE)]);
        for folder in folders {
            let time_and_mode = point.named(folder).map_or(TimeAndMode::NONE, |it| form_of(it).1);
            let found = local.find(folder);
            let is_new = found.is_err();
            let prepared = match found {
                // Before anything is written into an existing directory, take away the permissions
                // of group and others that the archived folder does not give.
                Ok(found) if found.is_dir() => match time_and_mode.mode() {
                    Some(mode) => local.restrict(folder, mode),
                    None => Ok(()),
                },
                Ok(_) => Err(Error::Conflict(
                    "a local file or link is in the place of this directory; move it away, \
                         or restore elsewhere"
                        .to_owned(),
                )),
                Err(_) => local.create_folder(folder, time_and_mode.mode()),
            };

            match prepared {
                Ok(()) => {
                    // The report counts stored files. So a folder counts only if it has a marker:
                    // an empty file under the folder's own name.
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

    /// Returns the files of a restore point that can be written, given the `folders` that exist.
    /// Records a failure for each file that cannot.
    fn files_to_write<'a>(
        &self,
        point: &'a Files,
        folders: &BTreeMap<&str, TimeAndMode>,
    ) -> Vec<&'a ArchivedFile> {
        let mut files = Vec::new();
        for file in &point.files {
            match name_of(file) {
                // An empty file whose name ends in `/` stands for a folder: see `create_folders`.
                name if is_folder(name) && file.details.info.size == 0 => {}
                name if is_folder(name) => self.fail(
                    name,
                    "the name ends in `/` but the file has content, which a local directory cannot \
                     hold; restore it into a cluster instead",
                ),
                name if folders.contains_key(split(name).0) => files.push(file),
                name => self.fail(name, "its parent directory could not be created"),
            }
        }
        files
    }

    /// Sets the final time and mode of each directory, children first.
    fn finish_folders(&self, local: &LocalFolder<'_>, folders: BTreeMap<&str, TimeAndMode>) {
        // `restore_mode` undoes the `make_writable` of `create_folders`. `set_time_and_mode` first
        // checks that the path matches an expected entry, and any directory matches
        // `Entry::IMPLIED`.
        for (folder, time_and_mode) in folders.into_iter().rev() {
            let result = local
                .restore_mode(folder)
                .and_then(|()| local.set_time_and_mode(folder, time_and_mode, &Entry::IMPLIED));
            if let Err(error) = result {
                self.record(folder, Err(error));
            }
        }
    }

    /// Restores a batch of small files, whose contents are fetched together.
    async fn write_small(&self, batch: &[&ArchivedFile]) -> Result<(), Error> {
        // Find out which files must be written.
        let targets =
            Vec::from_iter(batch.iter().map(|it| Target::new(self.dir, it, self.replace)));
        let examine = |mut target: Target| (target.repair_or_needs_write(), target);
        let examined = on_thread(move || Vec::from_iter(targets.into_iter().map(examine))).await;

        // Fetch the contents of those files.
        let needed = batch
            .iter()
            .zip(&examined)
            .filter(|(_, (needs_write, _))| matches!(needs_write, Ok(true)));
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

    /// Streams a large file to disk. Returns whether the local file has changed, which includes a
    /// mere correction of its time or mode.
    async fn write_large(&self, file: &ArchivedFile) -> Result<bool, Error> {
        let mut target = Target::new(self.dir, file, self.replace);

        // A file that was uploaded in parts may have no hash of its whole content. Then a local
        // file is compared extent by extent, with the hashes of the chunks. That works only for an
        // extent that is a whole chunk. The last extent may be less, so fetch its bytes and hash
        // them.
        if let Some(last) = file.extents.last_chunk::<1>()
            && !file.details.info.hash.is_known()
        {
            let fetched = self.chunks.fetch_extents(last).await?;
            target.set_last_extent(&fetched.pieces(last)?[0]);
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
        let (mut draft, intact_count) = resumed.map_err(|error| target.error(error))?;
        let intact = &file.extents[..intact_count];
        (self.progress)(intact.iter().map(|(_, range)| range.len() as u64).sum());

        // Write the remaining extents, fetching the next pieces while the current ones are written.
        let mut rest = self.chunks.stream(&file.extents[intact_count..]);
        let mut next = rest.try_next().await;
        while let Some(pieces) = next? {
            (self.progress)(pieces.iter().map(|it| it.len() as u64).sum());
            let write = on_thread(move || {
                pieces.iter().try_for_each(|it| draft.write_all(it)).map(|()| draft)
            });
            let (written, following) = futures_util::future::join(write, rest.try_next()).await;
            draft = written.map_err(|error| target.error(error))?;
            next = following;
        }

        target.finish(&draft).map_err(|error| target.error(error))?;
        Ok(true)
    }

    /// Records the outcome of one file. `Ok(false)` means that the local file was already right.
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

/// Flushes the whole file system that contains `folder`, and waits until the writes are durable.
fn sync_disk(folder: &File) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::fs::syncfs(folder)?;
    #[cfg(not(target_os = "linux"))]
    rustix::fs::sync();
    folder.sync_all()
}
