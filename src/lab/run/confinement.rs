//! The browser laboratory runs untrusted scenarios. A [`Confinement`] makes that safe: the runs on
//! a confined thread read only a few files from memory, write none, and take a bounded time.
//!
//! The restriction applies per thread rather than per run, because one request may start further
//! sandboxes that replay the run, for example to answer a `why` question or a query, or to check a
//! lesson. Those sandboxes must be confined too.
//!
//! The time limit is enforced by `bounded`, which wraps the future of a run. It checks the limit
//! whenever it is polled, and aborts the run by unwinding the stack. But the servers' tasks can
//! stay busy for a long time without waking that future. So `note_work` also checks the limit as
//! the run's *trace*, its list of messages and events, grows. If the limit is exceeded, `note_work`
//! wakes `bounded`.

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

/// The most bytes that [`files_of`] reads in total.
const MAX_BYTES: u64 = 16 << 20;
/// Each file counts as at least this many bytes towards `MAX_BYTES`. This bounds the number of
/// files.
const MIN_BYTES: u64 = 4 << 10;

/// The limits on the runs of one thread: which files they can read, and how long they may take.
pub struct Confinement {
    /// All files that the runs can read, by their paths relative to the scenario.
    pub files: BTreeMap<PathBuf, Bytes>,
    /// Decides whether the run must be aborted now. The function is called often, with the number
    /// of lines in the trace if that is known. Once it has returned `true`, it must keep doing so
    /// until [`GivenUp`] is caught.
    pub gives_up: Box<dyn Fn(Option<u64>) -> bool>,
}

/// The panic payload that unwinds an aborted run. There is no other way to stop a run that
/// loops without letting virtual time pass.
pub struct GivenUp;

thread_local! {
    static CONFINEMENT: RefCell<Option<Confinement>> = const { RefCell::new(None) };
    /// The waker of the `bounded` future that drives the current run.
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
/// If the files are too large in total.
pub fn files_of(scenario: &Scenario, folder: &Path) -> Result<BTreeMap<PathBuf, Bytes>, String> {
    let mut files = BTreeMap::new();
    let mut bytes_left = MAX_BYTES;
    // The scenarios still to scan, each with its directory relative to `folder`.
    let mut scenarios = vec![(scenario.clone(), PathBuf::new())];
    while let Some((scenario, directory)) = scenarios.pop() {
        for (_, statement) in scenario.statements() {
            let is_submit = matches!(statement, Statement::Submit(_));
            for path in paths_read_by(statement) {
                // Skip anything that is not a regular file, or has been read already.
                let path = without_dots(&jangada_text::resolve(&directory, Path::new(&path)));
                let host_path = folder.join(&path);
                let Ok(metadata) = host_path.metadata() else { continue };
                if !metadata.is_file() || files.contains_key(&path) {
                    continue;
                }

                // Check the limit before the file is read into memory.
                let charged_bytes = metadata.len().max(MIN_BYTES);
                if charged_bytes > bytes_left {
                    let host = host_path.display();
                    let limit = ByteSize(MAX_BYTES);
                    return Err(format!(
                        "with {host}, the scenario reads more than the {limit} that the page takes"
                    ));
                }
                bytes_left -= charged_bytes;

                // A submitted scenario may read further files, relative to its own directory.
                let Ok(bytes) = std::fs::read(&host_path) else { continue };
                if is_submit && let Ok(scenario) = Scenario::parse(&bytes) {
                    scenarios.push((scenario, path.parent().unwrap_or(&directory).to_owned()));
                }
                files.insert(path, bytes.into());
            }
        }
    }
    Ok(files)
}

/// Removes the `.` components from a path.
fn without_dots(path: &Path) -> PathBuf {
    path.components().filter(|it| *it != Component::CurDir).collect()
}

/// Returns the content of one of the confinement's files, or an error message if `path` is not
/// among them. Returns `None` if this thread is not confined, and may therefore read the disk.
pub(crate) fn read(path: &Path) -> Option<Result<Bytes, String>> {
    CONFINEMENT.with_borrow(|confinement| {
        let files = &confinement.as_ref()?.files;
        Some(files.get(&without_dots(path)).cloned().ok_or_else(|| {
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

/// Returns whether the current run has exceeded its limits, and must be aborted. `lines` is the
/// length of the trace, if the caller knows it.
fn gives_up(lines: Option<u64>) -> bool {
    CONFINEMENT.with_borrow(|confinement| match confinement {
        Some(confinement) => (confinement.gives_up)(lines),
        None => false,
    })
}

/// Checks the limits of a confined run, and wakes `bounded` if the run must be aborted. Call this
/// function with the length of the trace whenever the trace has grown.
pub(crate) fn note_work(lines: u64) {
    // Check only now and then, because reading the clock takes longer than adding a line.
    if lines.is_multiple_of(256)
        && gives_up(Some(lines))
        && let Some(driver) = DRIVER.take()
    {
        driver.wake();
    }
}

/// Drives a run, and unwinds with [`GivenUp`] if the run must be aborted. Until then, the wrapper
/// causes no extra wake-ups, so it does not change the course of the run.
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
