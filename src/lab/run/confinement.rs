//! The web page runs untrusted scenarios. A [`Confinement`] makes that safe: the runs of a confined
//! thread read only a few files from memory, write none, and take a bounded time.
//!
//! The restriction applies per thread rather than per run, so that no replay escapes it: a
//! question, a query and a lesson each start sandboxes of their own.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::path::{Component, Path, PathBuf};
use std::pin::pin;
use std::task::Waker;

use bytes::Bytes;
use jangada_files::ByteSize;
use jangada_script::Scenario;
use jangada_script::internal::Statement;
use jangada_script::internal::prelude::*;

use crate::run::paths_read_by;

/// The most bytes that [`files_of`] reads, and the least that a file counts for.
const MAX_BYTES: u64 = 16 << 20;
const MIN_BYTES: u64 = 4 << 10;

/// What the runs of a thread may use.
pub struct Confinement {
    /// All files that they can read, by their paths from the scenario.
    pub files: BTreeMap<PathBuf, Bytes>,
    /// Whether a run must be given up at once. It is asked often, with the number of lines of a
    /// trace if that is known; once it says yes, it must go on saying so until [`GivenUp`] is
    /// caught.
    pub gives_up: Box<dyn Fn(Option<u64>) -> bool>,
}

/// The panic payload that unwinds a run which is given up. There is no other way to stop a run that
/// loops without letting virtual time pass.
pub struct GivenUp;

thread_local! {
    static CONFINEMENT: RefCell<Option<Confinement>> = const { RefCell::new(None) };
    /// Wakes the future that drives the present run.
    static DRIVER: RefCell<Option<Waker>> = const { RefCell::new(None) };
}

impl Confinement {
    /// Confines this thread from now on.
    pub fn enter(self) {
        CONFINEMENT.set(Some(self));
    }
}

/// Reads the files that a scenario in this folder loads or submits, for a [`Confinement`]. A
/// missing file is skipped, because the scenario may expect it to be missing.
///
/// # Errors
/// If they are too large.
pub fn files_of(scenario: &Scenario, folder: &Path) -> Result<BTreeMap<PathBuf, Bytes>, String> {
    let mut files = BTreeMap::new();
    let mut left = MAX_BYTES;
    let mut scenarios = vec![(scenario.clone(), PathBuf::new())];
    while let Some((scenario, inner)) = scenarios.pop() {
        for (_, statement) in scenario.statements() {
            let submits = matches!(statement, Statement::Submit(_));
            for path in paths_read_by(statement) {
                // Skip anything that is not a regular file, or has been read already.
                let path = plain(&jangada_text::resolve(&inner, Path::new(&path)));
                let host = folder.join(&path);
                let size =
                    host.metadata().ok().filter(std::fs::Metadata::is_file).map(|it| it.len());
                let Some(size) = size.filter(|_| !files.contains_key(&path)) else { continue };

                // Check the limit before the file is read into memory.
                left = left.checked_sub(size.max(MIN_BYTES)).ok_or_else(|| {
                    let host = host.display();
                    let most = ByteSize(MAX_BYTES);
                    format!(
                        "with {host}, the scenario reads more than the {most} that the page takes"
                    )
                })?;

                // A submitted scenario may read further files, relative to its own directory.
                let Ok(bytes) = std::fs::read(&host) else { continue };
                if submits && let Ok(scenario) = Scenario::parse(&bytes) {
                    scenarios.push((scenario, path.parent().unwrap_or(&inner).to_owned()));
                }
                files.insert(path, bytes.into());
            }
        }
    }
    Ok(files)
}

fn plain(path: &Path) -> PathBuf {
    path.components().filter(|it| *it != Component::CurDir).collect()
}

/// Returns the content of a file or why there is none, if this thread is confined.
pub(crate) fn read(path: &Path) -> Option<Result<Bytes, String>> {
    CONFINEMENT.with_borrow(|confinement| {
        let files = &confinement.as_ref()?.files;
        Some(files.get(&plain(path)).cloned().ok_or_else(|| {
            format!(
                "cannot read {}: the browser laboratory has no access to local files. Create a \
                 file with `write NAME TEXT`, or use the example `load logbook.txt`",
                path.display()
            )
        }))
    })
}

pub(crate) fn is_confined() -> bool {
    CONFINEMENT.with_borrow(Option::is_some)
}

/// Fails if this thread is confined.
pub(crate) fn check_write(path: &Path) -> Result<(), String> {
    if is_confined() {
        Err(format!(
            "cannot write {}: the browser laboratory has no access to local files. Show a file \
             with `cat`, or save the run with the button on the page",
            path.display()
        ))
    } else {
        Ok(())
    }
}

fn gives_up(lines: Option<u64>) -> bool {
    CONFINEMENT.with_borrow(|it| it.as_ref().is_some_and(|it| (it.gives_up)(lines)))
}

/// Checks the limits of a confined run. Call it with the length of the trace whenever that has
/// grown.
pub(crate) fn note_work(lines: u64) {
    // Check only now and then, because reading the clock takes longer than adding a line.
    if lines.is_multiple_of(256)
        && gives_up(Some(lines))
        && let Some(driver) = DRIVER.take()
    {
        driver.wake();
    }
}

/// Drives a run, and unwinds with [`GivenUp`] if it is given up. Until then nothing is woken, so
/// the run is the same as without this.
pub(crate) async fn bounded<T>(run: impl Future<Output = T>) -> T {
    if !is_confined() {
        return run.await;
    }
    let mut run = pin!(run);
    poll_fn(|context| {
        if gives_up(None) {
            std::panic::resume_unwind(Box::new(GivenUp));
        }
        DRIVER.set(Some(context.waker().clone()));
        run.as_mut().poll(context)
    })
    .await
}
