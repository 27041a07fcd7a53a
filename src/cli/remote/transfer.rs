//! `jangada put`, `append`, `get` and `cat`.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::slice;

use clap::Args;
use jangada::client::{Client, Content, Download, Error, Precondition, ReadOptions};
use rustix::fs::{AtFlags, CWD, linkat};
use tempfile::TempPath;

use super::folder::{self, Tree};
use super::options::{ConsistencyArguments, PreconditionArguments, parse_put_precondition};
use super::{ClientCommand, Failure, Names, Screen};

/// What is sent: a file, or standard input.
#[derive(Args)]
struct Source {
    /// The file to read, or `-` for standard input
    #[arg(value_name = "FILE")]
    path: PathBuf,
    #[arg(skip)]
    content: Option<Content>,
}

#[derive(Args)]
pub(crate) struct Put {
    #[command(flatten)]
    source: Source,
    /// The name to store it under, or `DIR/` to keep the last part of FILE [default: the last part
    /// of FILE]
    name: Option<String>,
    /// Store all files below the folder FILE, each as `NAME/PATH`
    #[arg(short, long, conflicts_with = "if_revision")]
    recursive: bool,
    #[arg(skip)]
    tree: Option<Tree>,
    /// Only if no file has the name
    #[arg(long, conflicts_with = "if_revision")]
    no_replace: bool,
    /// Only if it replaces exactly this version, as `stat` shows it; 0: only if no file has the
    /// name
    #[arg(long, value_name = "UUID.N", value_parser = parse_put_precondition)]
    if_revision: Option<Precondition>,
}

#[derive(Args)]
pub(crate) struct Append {
    #[command(flatten)]
    source: Source,
    /// The stored file to append to
    name: String,
    #[command(flatten)]
    condition: PreconditionArguments,
}

/// What is read.
#[derive(Args)]
struct ReadArguments {
    /// The file as it was after this log entry
    #[arg(long, value_name = "INDEX")]
    at: Option<u64>,
    /// The bytes from A up to, but not including, B; `A..` to the end, `..B` from the beginning
    #[arg(long, value_name = "A..B", value_parser = parse_range)]
    range: Option<Range<u64>>,
    #[command(flatten)]
    reads: ConsistencyArguments,
}

#[derive(Args)]
pub(crate) struct Get {
    /// The file
    name: String,
    /// Where to write it: a file, a folder (`DIR/` is created if it does not exist), or `-` for
    /// standard output [default: the last part of NAME]
    dest: Option<PathBuf>,
    /// Fetch all files whose names begin with `NAME/` into the folder DEST
    #[arg(short, long, conflicts_with_all = ["at", "range"])]
    recursive: bool,
    #[command(flatten)]
    part: ReadArguments,
}

#[derive(Args)]
pub(crate) struct Cat {
    /// The files, one after the other
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    part: ReadArguments,
}

/// Stands for standard input or output.
const STANDARD: &str = "-";
/// The temporary names of downloads begin with this.
const PREFIX: &str = ".jangada-";
/// The folder with a link to each open file of this process.
const OPEN_FILES: &str = "/dev/fd";
/// Creates a file without a name.
#[cfg(target_os = "linux")]
const WITHOUT_NAME: i32 = rustix::fs::OFlags::TMPFILE.bits() as i32;
/// Other systems have no such files, and refuse to open a folder for writing.
#[cfg(not(target_os = "linux"))]
const WITHOUT_NAME: i32 = 0;
/// A hint for users who name the stored file first.
const APPEND_ORDER: &str = "the local file comes first: jangada append FILE NAME";

impl Source {
    /// Opens the content. Standard input is read to its end first, so that it can be sent again.
    fn prepare(&mut self) -> Result<(), Failure> {
        self.content = Some(if self.path == Path::new(STANDARD) {
            Content::from_reader(io::stdin().lock(), "standard input")?
        } else {
            Content::from_file(&self.path)?
        });
        Ok(())
    }

    fn content(&self) -> &Content {
        self.content.as_ref().expect("invariant: prepared before it is run")
    }
}

impl ClientCommand for Put {
    fn names(&self) -> Names<'_> {
        let given = self.name.as_deref().filter(|_| !self.recursive);
        Names { given, tree: self.tree.as_ref().map(Tree::names), ..Names::default() }
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        let (path, standard) = (&self.source.path, self.source.path == Path::new(STANDARD));
        if self.recursive && standard {
            let reason = "-r stores the files of a folder, not standard input";
            return Err(Failure::Usage(reason.to_owned()));
        }
        if !self.recursive && !standard && path.is_dir() {
            let reason = format!("{} is a folder: use -r to store the files in it", path.display());
            return Err(Failure::Usage(reason));
        }
        // With `-r`, all files are stored below the name anyway.
        let is_folder = |name: &String| name.ends_with('/') && !self.recursive;
        if self.name.as_ref().is_none_or(is_folder) {
            let folder = self.name.as_deref().unwrap_or_default();
            // Resolve paths without a last part, such as `.`.
            let full = path.canonicalize().unwrap_or_default();
            let last = path.file_name().or(full.file_name()).filter(|_| !standard);
            let last = last.ok_or_else(|| {
                Failure::Usage(format!(
                    "give a name to store it under: jangada put FILE {folder}NAME"
                ))
            })?;
            let text = last.to_str().ok_or_else(|| {
                Failure::Usage(format!("{} is not UTF-8: give a NAME", last.display()))
            })?;
            self.name = Some(format!("{folder}{text}"));
        }
        if self.recursive {
            let name = self.name.as_deref().unwrap_or_default();
            self.tree = Some(Tree::read(&self.source.path, name)?);
            return Ok(());
        }
        self.source.prepare()
    }

    fn reads_standard_input(&self) -> bool {
        jangada_text::is_standard(&self.source.path)
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let precondition = if self.no_replace {
            Precondition::Absent
        } else {
            self.if_revision.unwrap_or_default()
        };
        if let Some(tree) = &self.tree {
            return tree.put(client, screen, precondition).await;
        }
        let name = self.name.as_deref().unwrap_or_default();
        let content = self.source.content();
        let bar = screen.bytes(name, content.size());
        let shown = bar.clone();
        let stored =
            client.put(name, content, precondition, move |sent| shown.set_position(sent)).await;
        bar.finish_and_clear();
        let file = stored?;
        let (size, revision) = (file.size, file.revision);
        let word = if file.replaced.is_some() { "replaced" } else { "stored" };
        screen.show(&file, format!("{word} {name}: {size} bytes, revision {revision}"))?;
        Ok(())
    }
}

impl ClientCommand for Append {
    fn names(&self) -> Names<'_> {
        Names::wanted(slice::from_ref(&self.name))
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        if self.name == STANDARD {
            return Err(Failure::Usage(format!("`-` is standard input, and {APPEND_ORDER}")));
        }
        self.source.prepare().map_err(|failure| match failure {
            Failure::Client(Error::Local { what, error })
                if error.kind() == io::ErrorKind::NotFound =>
            {
                let error = io::Error::new(error.kind(), format!("{error}; {APPEND_ORDER}"));
                Error::Local { what, error }.into()
            }
            failure => failure,
        })
    }

    fn reads_standard_input(&self) -> bool {
        jangada_text::is_standard(&self.source.path)
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let (name, content) = (&self.name, self.source.content());
        let bar = screen.bytes(name, content.size());
        let shown = bar.clone();
        let progress = move |sent| shown.set_position(sent);
        let done = client.append(name, content, self.condition.precondition(), progress).await;
        bar.finish_and_clear();
        let done = done?;
        let (added, size, revision) = (done.added, done.size, done.revision);
        let message = format!("appended to {name}: {added} bytes, now {size}, revision {revision}");
        screen.show(&done, message)?;
        Ok(())
    }
}

impl ReadArguments {
    fn reading(&self) -> ReadOptions {
        let (at, range) = (self.at, self.range.clone());
        ReadOptions { at, range, consistency: self.reads.consistency(), version: None }
    }
}

impl ClientCommand for Get {
    fn names(&self) -> Names<'_> {
        Names::wanted(slice::from_ref(&self.name))
    }

    fn only_prints(&self) -> bool {
        self.dest.as_deref().is_some_and(|dest| is_standard_output(dest) || is_stream(dest))
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        if self.recursive {
            let (dest, reading) = (self.dest.as_deref(), self.part.reading());
            if dest.is_some_and(is_standard_output) {
                let reason = "-r fetches into a folder, not to standard output";
                return Err(Failure::Usage(reason.to_owned()));
            }
            return folder::get(client, screen, &self.name, dest, &reading).await;
        }
        let last = self.name.rsplit('/').next().unwrap_or(&self.name);
        let is_folder = |dest: &&Path| dest.as_os_str().as_bytes().ends_with(b"/");
        let into = self.dest.as_deref().filter(is_folder);
        let dest = match &self.dest {
            Some(dest) if is_standard_output(dest) => {
                return print(client, screen, &self.name, self.part.reading()).await;
            }
            Some(dest) if into.is_some() || dest.is_dir() => dest.join(last),
            Some(dest) => dest.clone(),
            None => PathBuf::from(last),
        };
        let mut download = match client.read(&self.name, self.part.reading()).await {
            Ok(download) => download,
            Err(error) => {
                let advice = folder::USE_RECURSIVE;
                let error = folder::explain_not_found(client, &self.name, error, advice).await;
                return Err(error.into());
            }
        };
        if let Some(into) = into {
            fs::create_dir_all(into)
                .map_err(|error| Error::Local { what: into.display().to_string(), error })?;
        }
        let bar = screen.bytes(&self.name, download.length());
        let saved = save(&mut download, &dest, |length| bar.inc(length)).await;
        bar.finish_and_clear();
        saved?;
        let (length, hash) = (download.length(), download.hash());
        // The name of a local file need not be UTF-8.
        let path = dest.to_string_lossy();
        let summary = serde_json::json!({
            "name": self.name, "path": path, "size": length, "hash": hash.to_string(),
        });
        screen.show(
            &summary,
            format!("{} was saved to {}: {length} bytes", self.name, dest.display()),
        )?;
        Ok(())
    }
}

impl ClientCommand for Cat {
    fn names(&self) -> Names<'_> {
        Names::wanted(&self.names)
    }

    fn only_prints(&self) -> bool {
        true
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        for name in &self.names {
            print(client, screen, name, self.part.reading()).await?;
        }
        Ok(())
    }
}

/// Writes a content to standard output.
async fn print(
    client: &Client,
    screen: &Screen,
    name: &str,
    reading: ReadOptions,
) -> Result<(), Failure> {
    let mut download = client.read(name, reading).await?;
    let mut out = screen.out();
    copy(&mut download, &mut out, |_| {}).await??;
    out.flush()?;
    Ok(())
}

/// Writes a download to a file, which appears only when it is complete. Calls `progress` with the
/// size of each piece.
pub(super) async fn save(
    download: &mut Download<'_>,
    dest: &Path,
    progress: impl Fn(u64),
) -> Result<(), Error> {
    let failed = |error| Error::Local { what: dest.display().to_string(), error };
    let mut destination = Destination::open(dest).map_err(failed)?;
    copy(download, destination.file(), progress).await?.map_err(failed)?;
    destination.commit().map_err(failed)
}

/// Copies a download. Calls `progress` with the size of each piece. The inner result is that of
/// writing.
async fn copy(
    download: &mut Download<'_>,
    to: &mut impl Write,
    progress: impl Fn(u64),
) -> Result<io::Result<()>, Error> {
    while let Some(bytes) = download.next().await? {
        if let Err(error) = to.write_all(&bytes) {
            return Ok(Err(error));
        }
        progress(bytes.len() as u64);
    }
    Ok(Ok(()))
}

enum Destination {
    /// A file that replaces `dest` when it is complete. Until then it has no name, so that nothing
    /// is left of it if the program is killed; or a temporary one, if the file system requires one.
    File { file: File, name: Option<TempPath>, dest: PathBuf },
    /// A device or a pipe, which is written to directly, and never replaced.
    Stream(File),
}

impl Destination {
    /// Opens the destination. Follows links: their target is written, and they stay.
    fn open(dest: &Path) -> io::Result<Self> {
        let there = match fs::metadata(dest) {
            Ok(there) => Some(there),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        if there.as_ref().is_some_and(|there| !there.is_file()) {
            return OpenOptions::new().write(true).open(dest).map(Self::Stream);
        }
        let dest = if there.is_some() { dest.canonicalize()? } else { end_of_links(dest) };
        // A new file gets the default permissions, subject to the umask.
        let mode = if there.is_some() { 0o600 } else { 0o666 };
        let (file, name) = create_in(folder_of(&dest), mode)?;
        if let Some(there) = there {
            // Take over the owner and the permissions of the old file, as far as this process may.
            // The owner changes last, because only the owner can set permissions.
            let _ = fchown(&file, None, Some(there.gid()));
            file.set_permissions(there.permissions())?;
            let _ = fchown(&file, Some(there.uid()), None);
        }
        Ok(Self::File { file, name, dest })
    }

    fn file(&mut self) -> &mut File {
        match self {
            Self::File { file, .. } | Self::Stream(file) => file,
        }
    }

    /// Completes the download: the file appears under its name.
    fn commit(self) -> io::Result<()> {
        let Self::File { file, name, dest } = self else { return Ok(()) };
        file.sync_all()?;
        // Only a file that has a name can replace another one.
        let name = name.map_or_else(|| name_in(folder_of(&dest), &file), Ok)?;
        name.persist(dest).map_err(|error| error.error)
    }
}

/// Creates a file in a folder, without a name if the file system supports that.
fn create_in(folder: &Path, mode: u32) -> io::Result<(File, Option<TempPath>)> {
    match OpenOptions::new().write(true).mode(mode).custom_flags(WITHOUT_NAME).open(folder) {
        // It gets its name through this folder.
        Ok(file) if Path::new(OPEN_FILES).exists() => Ok((file, None)),
        _ => {
            let named = tempfile::Builder::new()
                .prefix(PREFIX)
                .permissions(Permissions::from_mode(mode))
                .tempfile_in(folder)?;
            let (file, name) = named.into_parts();
            Ok((file, Some(name)))
        }
    }
}

/// Gives a file without a name a temporary one.
fn name_in(folder: &Path, file: &File) -> io::Result<TempPath> {
    let open = format!("{OPEN_FILES}/{}", file.as_raw_fd());
    let named = tempfile::Builder::new().prefix(PREFIX).make_in(folder, |path| {
        linkat(CWD, open.as_str(), CWD, path, AtFlags::SYMLINK_FOLLOW).map_err(io::Error::from)
    })?;
    Ok(named.into_temp_path())
}

fn folder_of(path: &Path) -> &Path {
    match path.parent() {
        Some(folder) if folder != Path::new("") => folder,
        _ => Path::new("."),
    }
}

/// Whether a download to this path goes to standard output. If that is redirected to a file,
/// `/dev/stdout` is a link to it: the file would be replaced, with all that the shell has written
/// there.
pub(super) fn is_standard_output(dest: &Path) -> bool {
    [STANDARD, "/dev/stdout", "/dev/fd/1"].map(Path::new).contains(&dest)
}

pub(super) fn is_stream(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|there| !there.is_file() && !there.is_dir())
}

/// Resolves a chain of links whose target does not exist. Returns the path itself if it is no link.
fn end_of_links(path: &Path) -> PathBuf {
    let mut end = path.to_owned();
    // The system follows at most 40 links, too.
    for _ in 0..40 {
        let Ok(next) = fs::read_link(&end) else { break };
        end.pop();
        end.push(next);
    }
    end
}

fn parse_range(text: &str) -> Result<Range<u64>, String> {
    let wrong = || format!("`{text}` is not a range: write it like 0..100, 100.. or ..100");
    let (start, end) = text.split_once("..").ok_or_else(wrong)?;
    let number = |text: &str, open: u64| match text {
        "" => Ok(open),
        text => text.parse().map_err(|_| wrong()),
    };
    let range = number(start, 0)?..number(end, u64::MAX)?;
    if range.is_empty() { Err(format!("`{text}` is an empty range")) } else { Ok(range) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_half_open() {
        assert_eq!(parse_range("3..7"), Ok(3..7));
        assert_eq!(parse_range("3.."), Ok(3..u64::MAX));
        assert_eq!(parse_range("..7"), Ok(0..7));
        for wrong in ["", "3", "7..3", "3..3", "a..b", "-1..2"] {
            assert!(parse_range(wrong).is_err(), "{wrong}");
        }
    }
}
