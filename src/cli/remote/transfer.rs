//! The commands that move the content of one file: `jangada put` and `append` send a local file or
//! standard input, and `get` and `cat` fetch a stored file.

use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, slice};

use clap::Args;
use jangada::client::{Client, Content, Download, Error, Precondition, PutOptions, ReadOptions};
use jangada_sync::internal::{
    Destination, TimeAndMode, copy, local_error, nothing_below, with_guessed_type,
};

use super::attributes::AttributeArguments;
use super::options::{ConsistencyArguments, PreconditionArguments, parse_put_precondition};
use super::recursive::{self, Tree};
use super::{ClientCommand, Failure, Names, Screen, Written, folder};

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
    /// The name in the file store, or `DIR/` to keep the base name of FILE [default: the base name
    /// of FILE]
    name: Option<String>,
    /// Upload all files under the directory FILE, each as `NAME/PATH`
    #[arg(short, long, conflicts_with = "if_revision")]
    recursive: bool,
    /// With -r, store symbolic links instead of skipping them
    #[arg(short, long, requires = "recursive")]
    links: bool,
    // With `-r`, the listing of the local directory, which `prepare` reads.
    #[arg(skip)]
    tree: Option<Tree>,
    /// Fail if the destination file already exists
    #[arg(long, conflicts_with = "if_revision")]
    no_replace: bool,
    /// Replace the file only if it has this version, as shown by `stat`; 0 means that the file must
    /// not exist
    #[arg(long, value_name = "UUID.N", value_parser = parse_put_precondition)]
    if_revision: Option<Precondition>,
    /// Preserve modification times and permissions; with -r, also those of directories
    #[arg(short, long)]
    preserve: bool,
    #[command(flatten)]
    attributes: AttributeArguments,
    /// The part size: larger files use a multipart upload, which can resume after an interruption
    /// [default: 64 MiB]
    #[arg(long, value_name = "SIZE", value_parser = jangada_text::size)]
    part_size: Option<u64>,
    // With `-p`, the modification time and permissions of a single local file.
    #[arg(skip)]
    time_and_mode: TimeAndMode,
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
    /// Use the version of the file as of this log index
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
    /// The destination: a file, a directory (`DIR/` is created if necessary), or `-` for standard
    /// output [default: the base name of NAME]
    dest: Option<PathBuf>,
    /// Download all files whose names begin with `NAME/` into the directory DEST
    #[arg(short, long, conflicts_with_all = ["at", "range"])]
    recursive: bool,
    /// With -r, restore symbolic links instead of skipping them
    #[arg(short, long, requires = "recursive")]
    links: bool,
    /// Preserve the stored modification time and permissions, except special bits such as
    /// set-user-ID
    #[arg(short, long)]
    preserve: bool,
    #[command(flatten)]
    part: ReadArguments,
}

#[derive(Args)]
pub(crate) struct Cat {
    /// The files to print, in order
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    part: ReadArguments,
}

/// The path that means standard input or standard output.
const STANDARD: &str = "-";
/// A hint for users who name the stored file first.
const APPEND_ORDER: &str = "the local file comes first: jangada append FILE NAME";

impl Source {
    /// Opens the content. Standard input is first read to its end, so that a retry can send it
    /// again.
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

/// Returns the name under which the local file `path` is stored in `folder`: the folder, which is
/// empty or ends in `/`, followed by the file's base name. Fails for standard input.
fn name_in_folder(folder: &str, path: &Path) -> Result<String, Failure> {
    // A path such as `.` has no base name until it is resolved.
    let resolved = path.canonicalize().unwrap_or_default();
    let is_stdin = path == Path::new(STANDARD);
    let base_name = if is_stdin { None } else { path.file_name().or(resolved.file_name()) };
    let base_name = base_name.ok_or_else(|| {
        Failure::Usage(format!(
            "cannot derive a file name from this input; give a name to store it under: \
             jangada put FILE {folder}NAME"
        ))
    })?;
    let text = base_name.to_str().ok_or_else(|| {
        Failure::Usage(format!(
            "the file name {} is not UTF-8: give a NAME to store it under",
            base_name.display()
        ))
    })?;
    Ok(format!("{folder}{text}"))
}

impl ClientCommand for Put {
    fn written(&self) -> Option<Written<'_>> {
        let name = match &self.tree {
            Some(tree) => {
                let (prefix, _) = tree.names();
                prefix
            }
            None => self.name.as_deref()?,
        };
        Some(Written { name, was_stored: false })
    }

    fn names(&self) -> Names<'_> {
        // The command writes either one file, whose name is `given`, or the files of `tree`.
        let given = if self.recursive { None } else { self.name.as_deref() };
        Names { given, tree: self.tree.as_ref().map(Tree::names), ..Names::default() }
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        let path = &self.source.path;
        let is_stdin = self.source.path == Path::new(STANDARD);

        if self.recursive && is_stdin {
            let reason = "-r needs a directory, not standard input: omit -r, or name a directory";
            return Err(Failure::Usage(reason.to_owned()));
        }
        if self.preserve && is_stdin {
            let reason = "-p preserves the time and permissions of a file, which standard input \
                 does not have: omit -p";
            return Err(Failure::Usage(reason.to_owned()));
        }
        self.attributes.check()?;
        if !self.recursive && !is_stdin && path.is_dir() {
            let reason =
                format!("{} is a directory: use -r to store the files in it", path.display());
            return Err(Failure::Usage(reason));
        }

        // If NAME is missing or is a folder, append the local file's base name. With `-r`, a given
        // NAME stays as it is, because all files are stored below it anyway.
        let needs_base_name = match &self.name {
            Some(name) => name.ends_with('/') && !self.recursive,
            None => true,
        };
        if needs_base_name {
            let folder = self.name.as_deref().unwrap_or_default();
            self.name = Some(name_in_folder(folder, path)?);
        }

        if self.recursive {
            let name = self.name.as_deref().unwrap_or_default();
            self.tree = Some(Tree::read(&self.source.path, name, self.preserve, self.links)?);
            return Ok(());
        }
        if self.preserve {
            let metadata = path.metadata().map_err(|error| local_error(path, error))?;
            self.time_and_mode = TimeAndMode::of_local(&metadata.into());
        }
        self.source.prepare()
    }

    fn reads_standard_input(&self) -> bool {
        jangada_text::is_standard(&self.source.path)
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let mut options = PutOptions::default();
        options.attributes =
            self.attributes.added_to(self.time_and_mode.added_to(options.attributes));
        options.part_bytes = self.part_size.unwrap_or(options.part_bytes);
        options.precondition = if self.no_replace {
            Precondition::Absent
        } else {
            self.if_revision.unwrap_or_default()
        };
        if let Some(tree) = &self.tree {
            return tree.put(client, screen, &options).await;
        }

        let name = self.name.as_deref().unwrap_or_default();
        let content = self.source.content();
        let options = with_guessed_type(options, name);
        let bar = screen.bytes(name, content.size());
        let bar_handle = bar.clone();
        let stored = client
            .put_with(name, content, &options, move |sent| bar_handle.set_position(sent))
            .await;
        bar.finish_and_clear();
        let file = stored?;

        let size = file.size;
        let revision = file.revision;
        let word = if file.replaced.is_some() { "replaced" } else { "stored" };
        screen.show(&file, format!("{word} {name}: {size} bytes, revision {revision}"))?;
        Ok(())
    }
}

impl ClientCommand for Append {
    fn written(&self) -> Option<Written<'_>> {
        Some(Written { name: &self.name, was_stored: false })
    }

    fn names(&self) -> Names<'_> {
        Names::wanted(slice::from_ref(&self.name))
    }

    fn prepare(&mut self) -> Result<(), Failure> {
        if self.name == STANDARD {
            return Err(Failure::Usage(format!("`-` is standard input, and {APPEND_ORDER}")));
        }
        // If the local file is missing, the user may have swapped the arguments, so add a hint.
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
        let name = &self.name;
        let content = self.source.content();
        let bar = screen.bytes(name, content.size());
        let bar_handle = bar.clone();
        let progress = move |sent| bar_handle.set_position(sent);
        let done = client.append(name, content, self.condition.precondition(), progress).await;
        bar.finish_and_clear();
        let done = done?;

        let added = done.added;
        let size = done.size;
        let revision = done.revision;
        let message = format!("appended to {name}: {added} bytes, now {size}, revision {revision}");
        screen.show(&done, message)?;
        Ok(())
    }
}

impl ReadArguments {
    fn options(&self) -> ReadOptions {
        ReadOptions {
            at: self.at,
            range: self.range.clone(),
            consistency: self.reads.consistency(),
            version: None,
        }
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
            let dest = self.dest.as_deref();
            let consistency = self.part.reads.consistency();
            if dest.is_some_and(is_standard_output) {
                let reason =
                    "-r downloads into a directory, not to standard output: name a directory";
                return Err(Failure::Usage(reason.to_owned()));
            }
            let Self { name, preserve, links, .. } = self;
            return recursive::get(client, screen, name, consistency, dest, *preserve, *links)
                .await;
        }

        // Refuse to save `NAME/` as a local file, and suggest `-r`. That name may exist as the
        // folder's marker, an empty file, but the user means the folder. A download to standard
        // output or another stream (`only_prints`) is let through.
        if self.name.ends_with('/') && !self.only_prints() {
            let absent = nothing_below(&self.name);
            let advice = folder::USE_RECURSIVE;
            let error = folder::explain_not_found(client, &self.name, absent, advice).await;
            return Err(error.into());
        }

        // Choose the local path. In a directory, the file keeps its base name. A destination that
        // ends in `/` is a directory even if it does not exist yet.
        let base_name = self.name.rsplit('/').next().unwrap_or(&self.name);
        let ends_in_slash = |dest: &&Path| dest.as_os_str().as_bytes().ends_with(b"/");
        let dir_to_create = self.dest.as_deref().filter(ends_in_slash);
        let dest = match &self.dest {
            Some(dest) if is_standard_output(dest) => {
                return print(client, screen, &self.name, self.part.options()).await;
            }
            Some(dest) if dir_to_create.is_some() || dest.is_dir() => dest.join(base_name),
            Some(dest) => dest.clone(),
            None => PathBuf::from(base_name),
        };

        // Start the download first, so that no directory is created for a file that does not exist.
        let mut download = match client.read(&self.name, self.part.options()).await {
            Ok(download) => download,
            Err(error) => {
                let advice = folder::USE_RECURSIVE;
                let error = folder::explain_not_found(client, &self.name, error, advice).await;
                return Err(error.into());
            }
        };
        if let Some(dir) = dir_to_create {
            fs::create_dir_all(dir)
                .map_err(|error| Error::Local { what: dir.display().to_string(), error })?;
        }
        let bar = screen.bytes(&self.name, download.length());
        let saved = save(&mut download, &dest, self.preserve, |length| bar.inc(length)).await;
        bar.finish_and_clear();
        saved?;

        let length = download.length();
        let hash = download.hash();
        // JSON needs UTF-8, which a local path need not be, so convert the path lossily.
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
            print(client, screen, name, self.part.options()).await?;
        }
        Ok(())
    }
}

/// Writes the stored file `name` to standard output.
async fn print(
    client: &Client,
    screen: &Screen,
    name: &str,
    options: ReadOptions,
) -> Result<(), Failure> {
    let mut download = client.read(name, options).await?;
    let mut out = screen.out();
    // The outer error comes from the download, and the inner one from standard output.
    copy(&mut download, &mut out, |_| {}).await??;
    out.flush()?;
    Ok(())
}

/// Writes a download to the file `dest`, which appears only when it is complete. With `preserve`,
/// the file gets the stored modification time and mode. Calls `progress` with the size of each
/// write.
async fn save(
    download: &mut Download<'_>,
    dest: &Path,
    preserve: bool,
    progress: impl Fn(u64),
) -> Result<(), Error> {
    let failed = |error| local_error(dest, error);
    let time_and_mode = if preserve {
        TimeAndMode::new(download.modified(), download.mode())
    } else {
        TimeAndMode::default()
    };
    let mut destination = Destination::open(dest, time_and_mode).map_err(failed)?;
    copy(download, &mut destination, progress).await?.map_err(failed)?;
    destination.commit(time_and_mode).map_err(failed)
}

/// Returns whether `dest` names standard output.
///
/// `/dev/stdout` must not be treated as an ordinary path. If standard output is redirected to a
/// file, `/dev/stdout` is a link to that file. A download would replace the file, and lose whatever
/// the shell has already written to it.
pub(super) fn is_standard_output(dest: &Path) -> bool {
    [STANDARD, "/dev/stdout", "/dev/fd/1"].map(Path::new).contains(&dest)
}

/// Returns whether `path` exists, and is neither a regular file nor a directory: a pipe or a
/// device, for example.
pub(super) fn is_stream(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir())
}

fn parse_range(text: &str) -> Result<Range<u64>, String> {
    let wrong = || format!("`{text}` is not a range: write it like 0..100, 100.. or ..100");
    let (start, end) = text.split_once("..").ok_or_else(wrong)?;
    let number = |text: &str, default: u64| match text {
        "" => Ok(default),
        text => text.parse().map_err(|_| wrong()),
    };
    let range = number(start, 0)?..number(end, u64::MAX)?;
    if range.is_empty() {
        Err(format!(
            "`{text}` is an empty range: the end is exclusive, and must be greater than the start"
        ))
    } else {
        Ok(range)
    }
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
