//! Operations on whole directories (`-r`).

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use indicatif::ProgressBar;
use jangada::actors::Consistency;
use jangada::client::{
    Client, Content, Error, FileDetails, PutOptions, ReadOptions, Refusal, for_each,
};
use jangada::files::FileName;
use serde_json::json;

use super::attributes::{Stamp, with_guessed_type};
use super::backup::files;
use super::failure::code_of;
use super::transfer::{is_stream, save};
use super::walk::{Reason, Walk, local};
use super::{Failure, Screen, print_error};

/// What to do if the name of a directory was given to a command that has `-r`.
pub(super) const USE_RECURSIVE: &str = "use -r for the files in it";

/// The files below a local directory.
pub(super) struct Tree {
    dir: PathBuf,
    /// The prefix of the names under which the files are stored.
    prefix: String,
    names: Vec<String>,
    walk: Walk,
}

/// Counts the files of a command, and prints their errors.
pub(super) struct Tally<'a> {
    screen: &'a Screen,
    /// What is done to them, such as `stored`.
    done: &'a str,
    bar: ProgressBar,
    of: usize,
    count: Cell<usize>,
    /// The exit code of the first failure.
    failed: Cell<Option<u8>>,
}

impl Tree {
    /// The common prefix of the names, and the names.
    pub(super) fn names(&self) -> (&str, &[String]) {
        (&self.prefix, &self.names)
    }

    /// Finds the files below `dir`, perhaps `with_folders`, and their names below `name`.
    pub(super) fn read(dir: &Path, name: &str, with_folders: bool) -> Result<Self, Failure> {
        let (prefix, walk) = (prefix(name)?, Walk::of(dir, |_| false)?);
        let entries = walk.entries.keys().filter(|below| with_folders || !below.ends_with('/'));
        // What cannot be read will fail like a file, and not stop the others.
        let is_wanted = |reason: &Reason| matches!(reason, Reason::Unreadable(_) | Reason::NotUtf8);
        let unread = walk.left_out.iter().filter(|it| is_wanted(&it.1)).map(|it| it.0.as_path());
        let (mut names, mut wrong) = (Vec::new(), String::new());
        for below in entries.map(Path::new).chain(unread) {
            match name_of(&prefix, below) {
                Ok(name) => names.push(name),
                Err(reason) => wrong += &format!("\n{:?}: {reason}", dir.join(below)),
            }
        }
        if !wrong.is_empty() {
            let reason = format!(
                "nothing was stored, because these files cannot be stored under their names:{wrong}"
            );
            return Err(Failure::Usage(reason));
        }
        names.sort();
        Ok(Self { dir: dir.to_owned(), prefix, names, walk })
    }

    /// Stores the files, with their times and modes if it is to `preserve` them.
    pub(super) async fn put(
        &self,
        client: &Client,
        screen: &Screen,
        options: &PutOptions,
        preserve: bool,
    ) -> Result<(), Failure> {
        for (path, _) in self.walk.left_out.iter().filter(|it| matches!(it.1, Reason::Irregular)) {
            say_skipped(screen, &self.dir.join(path));
        }
        for_each_file(screen, "stored", &self.names, async |name: &str| {
            let below = &name[self.prefix.len()..];
            let mut options = with_guessed_type(options.clone(), name);
            if let Some(entry) = self.walk.entries.get(below).filter(|_| preserve) {
                options.attributes = entry.stamp.over(options.attributes);
            }
            client.put_with(name, &content(&self.dir, below)?, &options, |_| {}).await.map(drop)
        })
        .await
    }
}

pub(super) fn say_skipped(screen: &Screen, path: &Path) {
    let path = path.display();
    screen.say(format_args!("skipped, because it is a link or not a regular file: {path}"));
}

/// The content of a file below a local directory. That of a folder's marker is empty.
pub(super) fn content(dir: &Path, below: &str) -> Result<Content, Error> {
    match below.ends_with('/') {
        true => Ok(Content::from_bytes("")),
        false => Content::from_file(&dir.join(below)),
    }
}

/// Fetches all files with a prefix into a local directory. Never writes outside of that.
pub(super) async fn get(
    client: &Client,
    screen: &Screen,
    name: &str,
    dest: Option<&Path>,
    reading: &ReadOptions,
    preserve: bool,
) -> Result<(), Failure> {
    let prefix = prefix(name)?;
    let last = name.trim_end_matches('/').rsplit('/').next().unwrap_or(name);
    let dir = dest.unwrap_or(Path::new(last));
    let files = list(client, &prefix, reading.consistency).await?;
    let sizes: BTreeMap<_, _> =
        files.iter().map(|it| (it.file.name.as_str(), it.file.size)).collect();
    let names: Vec<_> = files.iter().map(|details| details.file.name.clone()).collect();
    let fetched = for_each_file(screen, "fetched", &names, async |name: &str| {
        let below = &name[prefix.len()..];
        fetch(client, name, sizes[name], (dir, below), reading.clone(), preserve).await
    })
    .await;
    // Now that nothing in them changes any more; the inner ones first.
    for FileDetails { file, attributes, .. } in files.iter().rev().filter(|_| preserve) {
        let below = &file.name[prefix.len()..];
        if below.ends_with('/') && dir.join(below).is_dir() {
            stamp(dir, below, Stamp::new(attributes.modified, attributes.mode))?;
        }
    }
    fetched
}

/// Fetches a file of this `size` to a path below a local directory. A name that ends in `/` marks a
/// folder, which is created.
pub(super) async fn fetch(
    client: &Client,
    name: &str,
    size: u64,
    (dir, below): (&Path, &str),
    reading: ReadOptions,
    preserve: bool,
) -> Result<(), Error> {
    let failed = |error| local(&dir.join(below), error);
    let path = inside(dir, below).map_err(failed)?;
    if name.ends_with('/') {
        fs::create_dir_all(path).map_err(failed)?;
        let lost =
            || io::Error::other(format!("a folder cannot hold the {size} bytes of its marker"));
        return if size == 0 { Ok(()) } else { Err(failed(lost())) };
    }
    path.parent().map_or(Ok(()), fs::create_dir_all).map_err(failed)?;
    let mut download = client.read(name, reading).await?;
    save(&mut download, &path, preserve, |_| {}).await
}

/// Gives a time and a mode to a file or a folder below a local directory.
pub(super) fn stamp(dir: &Path, below: &str, stamp: Stamp) -> Result<(), Error> {
    let stamped = inside(dir, below).and_then(|path| stamp.apply_to(&path));
    stamped.map_err(|error| local(&dir.join(below), error))
}

/// Calls `work` for each file, for several of them concurrently, and reports how many succeeded.
/// Errors are printed, and the other files are still processed, unless they would fail for the same
/// reason.
pub(super) async fn for_each_file(
    screen: &Screen,
    done: &str,
    names: &[String],
    work: impl AsyncFn(&str) -> Result<(), Error>,
) -> Result<(), Failure> {
    let tally = Tally::new(screen, done, names.len());
    let all = for_each(names, async |name: &String| {
        let error = work(name.as_str()).await.err();
        tally.record(name, error.as_ref());
        if error.as_ref().is_some_and(affects_all_files) { Err(()) } else { Ok(()) }
    });
    // An error that ends it early has been printed like every other.
    let _ = all.await;
    tally.finish()
}

impl<'a> Tally<'a> {
    pub(super) fn new(screen: &'a Screen, done: &'a str, of: usize) -> Self {
        let bar = screen.files(done);
        bar.set_length(of as u64);
        Self { screen, done, bar, of, count: Cell::new(0), failed: Cell::new(None) }
    }

    pub(super) fn record(&self, name: &str, error: Option<&Error>) {
        let Some(error) = error else {
            self.count.set(self.count.get() + 1);
            return self.bar.inc(1);
        };
        self.bar.suspend(|| print_error(&format!("jangada: {name}: {error}")));
        self.failed.set(self.failed.get().or(Some(code_of(error))));
    }

    pub(super) fn finish(self) -> Result<(), Failure> {
        self.bar.finish_and_clear();
        let (done, count, of) = (self.done, self.count.get(), self.of);
        let summary = json!({ "files": count, "of": of });
        self.screen.show(&summary, format!("{done} {count} of {}", files(of)))?;
        self.failed.get().map_or(Ok(()), |code| Err(Failure::AlreadyReported(code)))
    }
}

/// Whether other files would fail for the same reason: no server answers, accepts the client or has
/// space, the address is wrong, the lock is lost, or the cluster is too old.
pub(super) fn affects_all_files(error: &Error) -> bool {
    match error {
        // Not from a jangada server. A proxy may refuse just the files that are too large for it.
        Error::Refused(refusal) if refusal.code.starts_with("http_") => refusal.status != 413,
        Error::Refused(refusal) if matches!(&*refusal.code, "lock_lost" | "needs_upgrade") => true,
        Error::Refused(refusal) => [401, 403, 421, 507].contains(&refusal.status),
        Error::Local { .. } | Error::Damaged(_) | Error::Conflict(_) => false,
        _ => true,
    }
}

/// All files with a prefix. There must be some.
pub(super) async fn list(
    client: &Client,
    prefix: &str,
    consistency: Consistency,
) -> Result<Vec<FileDetails>, Error> {
    let (mut list, mut files) = (client.list(prefix, consistency), Vec::new());
    while let Some(page) = list.next_page().await? {
        files.extend(page.files);
    }
    if files.is_empty() { Err(nothing_below(prefix)) } else { Ok(files) }
}

pub(super) fn nothing_below(prefix: &str) -> Error {
    absent(format!("no file's name begins with `{prefix}`"))
}

/// Explains why a file was not found, and what to do, if its name is that of a directory. Otherwise
/// returns the same error.
pub(super) async fn explain_not_found(
    client: &Client,
    name: &str,
    error: Error,
    advice: &str,
) -> Error {
    if !["no_such_file", "bad_name"].contains(&error.code()) {
        return error;
    }
    let prefix = format!("{}/", name.trim_end_matches('/'));
    // A stale read is enough, and works without a leader.
    match client.list(&prefix, Consistency::Stale).next().await {
        Ok(files) if !files.is_empty() => absent(format!("`{name}` is a folder: {advice}")),
        _ => error,
    }
}

pub(super) fn absent(detail: String) -> Error {
    let code = "no_such_file".to_owned();
    Error::Refused(Refusal { status: 404, code, detail, retry_after: None })
}

/// The prefix of the names of all files in a directory.
pub(super) fn prefix(name: &str) -> Result<String, Failure> {
    let name = name.trim_end_matches('/');
    FileName::extended(name).map_err(|reason| {
        Failure::Usage(format!(
            "`{}` cannot be the name of a folder: {reason}",
            name.escape_debug()
        ))
    })?;
    Ok(format!("{name}/"))
}

/// The name under which a file below the local directory is stored.
fn name_of(prefix: &str, below: &Path) -> Result<String, String> {
    let below = below.to_str().ok_or("it is not UTF-8")?;
    let name = format!("{prefix}{below}");
    FileName::extended(&name).map_err(|reason| reason.to_string())?;
    Ok(name)
}

/// The path of a file or a folder below a local directory. Neither the name that a server returns
/// nor a link can lead outside of `dir`.
pub(super) fn inside(dir: &Path, below: &str) -> io::Result<PathBuf> {
    let mut path = dir.to_owned();
    for part in below.split_terminator('/') {
        FileName::new(part).map_err(io::Error::other)?;
        path.push(part);
        if path.is_symlink() || is_stream(&path) {
            let reason =
                format!("{} is a link or not a regular file, and is not replaced", path.display());
            return Err(io::Error::other(reason));
        }
    }
    Ok(path)
}
