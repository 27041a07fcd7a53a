//! Operations on whole directories (`-r`).

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::{fs, io};

use jangada::actors::Consistency;
use jangada::client::{Client, Content, Error, Precondition, ReadOptions, Refusal, for_each};
use jangada::files::FileName;
use serde_json::json;

use super::backup::files;
use super::failure::code_of;
use super::transfer::{is_stream, save};
use super::{Failure, Screen, print_error};

/// What to do if the name of a directory was given to a command that has `-r`.
pub(super) const USE_RECURSIVE: &str = "use -r for the files in it";

/// The files below a local directory.
pub(super) struct Tree {
    dir: PathBuf,
    /// The prefix of the names under which the files are stored.
    prefix: String,
    names: Vec<String>,
    /// Links, devices and pipes, which are not stored.
    others: Vec<PathBuf>,
}

impl Tree {
    /// The common prefix of the names, and the names.
    pub(super) fn names(&self) -> (&str, &[String]) {
        (&self.prefix, &self.names)
    }

    /// Finds the files below `dir`, and their names below `name`.
    pub(super) fn read(dir: &Path, name: &str) -> Result<Self, Failure> {
        let prefix = prefix(name)?;
        let (mut names, mut others, mut wrong) = (Vec::new(), Vec::new(), Vec::new());
        let mut add = |path: &Path| {
            let below = path.strip_prefix(dir).expect("invariant: it was found there");
            match name_of(&prefix, below) {
                Ok(name) => names.push(name),
                Err(reason) => wrong.push(format!("\n{path:?}: {reason}")),
            }
        };
        let mut folders = vec![dir.to_owned()];
        while let Some(folder) = folders.pop() {
            let failed = |error| Error::Local { what: folder.display().to_string(), error };
            let entries = match fs::read_dir(&folder) {
                // The top of a volume has this, for root alone.
                Err(_) if folder != dir && folder.ends_with("lost+found") => continue,
                // It will fail like a file that cannot be read, and not stop the others.
                Err(_) if folder != dir => {
                    add(&folder);
                    continue;
                }
                entries => entries.map_err(failed)?,
            };
            for entry in entries {
                let entry = entry.map_err(failed)?;
                let (path, kind) = (entry.path(), entry.file_type().map_err(failed)?);
                if kind.is_dir() {
                    folders.push(path);
                } else if kind.is_file() {
                    add(&path);
                } else {
                    others.push(path);
                }
            }
        }
        if !wrong.is_empty() {
            let wrong = wrong.concat();
            let reason = format!(
                "nothing was stored, because these files cannot be stored under their names:{wrong}"
            );
            return Err(Failure::Usage(reason));
        }
        names.sort();
        Ok(Self { dir: dir.to_owned(), prefix, names, others })
    }

    pub(super) async fn put(
        &self,
        client: &Client,
        screen: &Screen,
        precondition: Precondition,
    ) -> Result<(), Failure> {
        for path in &self.others {
            screen.say(format_args!(
                "skipped, because it is a link or not a regular file: {}",
                path.display()
            ));
        }
        for_each_file(screen, "stored", &self.names, async |name: &str| {
            let content = Content::from_file(&self.dir.join(&name[self.prefix.len()..]))?;
            client.put(name, &content, precondition, |_| {}).await.map(|_| ())
        })
        .await
    }
}

/// Fetches all files with a prefix into a local directory. Never writes outside of that.
pub(super) async fn get(
    client: &Client,
    screen: &Screen,
    name: &str,
    dest: Option<&Path>,
    reading: &ReadOptions,
) -> Result<(), Failure> {
    let prefix = prefix(name)?;
    let last = name.trim_end_matches('/').rsplit('/').next().unwrap_or(name);
    let dir = dest.unwrap_or(Path::new(last));
    let names = names(client, &prefix, reading.consistency).await?;
    for_each_file(screen, "fetched", &names, async |name: &str| {
        let below = &name[prefix.len()..];
        let what = dir.join(below).display().to_string();
        let dest = place(dir, below).map_err(|error| Error::Local { what, error })?;
        let mut download = client.read(name, reading.clone()).await?;
        save(&mut download, &dest, |_| {}).await
    })
    .await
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
    let bar = screen.files(done);
    bar.set_length(names.len() as u64);
    let (count, failed) = (Cell::new(0_usize), Cell::new(None));
    let all = for_each(names, async |name: &String| match work(name.as_str()).await {
        Ok(()) => {
            count.set(count.get() + 1);
            bar.inc(1);
            Ok(())
        }
        Err(error) => {
            let message = format!("jangada: {name}: {error}");
            bar.suspend(|| print_error(&message));
            failed.set(failed.get().or(Some(code_of(&error))));
            if affects_all_files(&error) { Err(()) } else { Ok(()) }
        }
    });
    // An error that ends it early has been printed like every other.
    let _ = all.await;
    bar.finish_and_clear();
    let (count, of) = (count.get(), names.len());
    let summary = json!({ "files": count, "of": of });
    screen.show(&summary, format!("{done} {count} of {}", files(of)))?;
    failed.get().map_or(Ok(()), |code| Err(Failure::AlreadyReported(code)))
}

/// Whether other files would fail for the same reason: no server answers, accepts the client or has
/// space, the address is wrong, or the lock is lost.
pub(super) fn affects_all_files(error: &Error) -> bool {
    match error {
        // Not from a jangada server. A proxy may refuse just the files that are too large for it.
        Error::Refused(refusal) if refusal.code.starts_with("http_") => refusal.status != 413,
        Error::Refused(refusal) if refusal.code == "lock_lost" => true,
        Error::Refused(refusal) => [401, 403, 421, 507].contains(&refusal.status),
        Error::Local { .. } | Error::Damaged(_) => false,
        _ => true,
    }
}

pub(super) async fn names(
    client: &Client,
    prefix: &str,
    consistency: Consistency,
) -> Result<Vec<String>, Error> {
    let (mut list, mut names) = (client.list(prefix, consistency), Vec::new());
    while let files @ [_, ..] = &list.next().await?[..] {
        names.extend(files.iter().map(|file| file.name.clone()));
    }
    if names.is_empty() {
        return Err(absent(format!("no file's name begins with `{prefix}`")));
    }
    Ok(names)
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

fn absent(detail: String) -> Error {
    let code = "no_such_file".to_owned();
    Error::Refused(Refusal { status: 404, code, detail, retry_after: None })
}

/// The prefix of the names of all files in a directory.
pub(super) fn prefix(name: &str) -> Result<String, Failure> {
    let name = name.trim_end_matches('/');
    FileName::new(name).map_err(|reason| {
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
    FileName::new(&name).map_err(|reason| reason.to_string())?;
    Ok(name)
}

/// The path of a file below a local directory. Creates the directories in between. Neither the name
/// that a server returns nor a link can lead outside of `dir`.
fn place(dir: &Path, below: &str) -> io::Result<PathBuf> {
    FileName::new(below).map_err(io::Error::other)?;
    let mut path = dir.to_owned();
    for part in below.split('/') {
        path.push(part);
        if path.is_symlink() || is_stream(&path) {
            let reason =
                format!("{} is a link or not a regular file, and is not replaced", path.display());
            return Err(io::Error::other(reason));
        }
    }
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    Ok(path)
}
