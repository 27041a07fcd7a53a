//! The file commands of the console language, such as `append` and `copy`.
//!
//! Each command has four parts in this file: a variant of [`FileCommand`], a row in [`KEYWORDS`]
//! with its help, a parser, and a `Display` form that parses back to the same command. A parser is
//! called with the cursor `c` just after its keyword. The crate `jangada-lab` carries the commands
//! out, in `lab/run/caller.rs`.
//!
//! The *host* is the computer that runs the console. Its local files are distinct from the files
//! that the cluster replicates.

use std::fmt::{self, Display, Formatter};

use jangada_engine::Consistency;
use jangada_files::MAX_BATCH;
use jangada_raft::Index;

use super::json::Json;
use super::keywords::{Grammar, Keyword};
use super::locks::{Claim, Take};
use super::statement::{Content, FileView, Load, Reference, Statement, WatchFiles};
use super::{keywords, locks, machine, parse, remark, value};
use crate::grammar::cursor::{Cursor, Result, Token};
use crate::grammar::display::{Condition, MaybeQuoted, Reading};
use crate::grammar::error::quoted;

/// How an error message describes the command that `batch` or `if-lock` expects next.
const CHANGE: &str = "a change of a file, such as `append notes.txt \"x\"`";

/// A command on the replicated files, or on a custom state machine.
///
/// The fields of the variants follow these conventions:
///
/// - A `file` is a uuid, a unique prefix of one, or a name. For a rename, it may also be a folder,
///   which ends with `/`.
/// - A `path` is a path on the host.
/// - A file's revision counts its changes. With a `revision`, a change applies only if the file has
///   this revision. Revision 0 requires that the file does not exist.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FileCommand {
    /// Stores a file of the host in the cluster.
    Load(Load),
    /// Creates a file, or replaces it.
    Write {
        /// The name of the file.
        name: String,
        /// Its whole content.
        content: Content,
        /// The revision that `if revision` requires.
        revision: Option<u64>,
    },
    /// Shows all files.
    List(Consistency),
    /// Writes the content of a file to the host.
    Get {
        /// The file to read.
        file: String,
        /// The path to write on the host.
        path: String,
        /// Which version or part to read.
        view: FileView,
        /// How recent the answer must be.
        consistency: Consistency,
    },
    /// Shows the content of a file.
    Cat {
        /// The file to read.
        file: String,
        /// Which version or part to read.
        view: FileView,
        /// How recent the answer must be.
        consistency: Consistency,
    },
    /// Adds bytes to the end of a file.
    Append {
        /// The file to change.
        file: String,
        /// The bytes to add.
        content: Content,
        /// The revision that `if revision` requires.
        revision: Option<u64>,
    },
    /// Deletes a file.
    Delete {
        /// The file to delete.
        file: String,
        /// The revision that `if revision` requires.
        revision: Option<u64>,
    },
    /// Gives a file or a folder another name.
    Rename {
        /// The file or folder to rename.
        file: String,
        /// Its new name.
        name: String,
        /// Whether a file that has the name is replaced; otherwise the command is refused.
        replace: bool,
        /// The revision that `if revision` requires.
        revision: Option<u64>,
    },
    /// Creates or replaces a file, with the content and the attributes of another.
    Copy {
        /// The source of the copy.
        file: String,
        /// The name of the copy.
        name: String,
        /// The revision that `if revision` requires.
        revision: Option<u64>,
    },
    /// Sets one attribute, and keeps the others. An empty value removes it.
    Attribute {
        /// The file to change.
        file: String,
        /// The name of the attribute.
        key: String,
        /// Its new value.
        value: String,
    },
    /// Changes the given limits of the store, and shows all of its limits.
    Limits {
        /// The maximum size of one file.
        file_bytes: Option<u64>,
        /// The maximum size of all files together.
        store_bytes: Option<u64>,
        /// The maximum number of files.
        files: Option<u64>,
    },
    /// Shows the metadata of a file.
    Stat {
        /// The file to describe.
        file: String,
        /// The log index as of which the file is described; `None` for its current state.
        at: Option<Index>,
        /// How recent the answer must be.
        consistency: Consistency,
    },
    /// Makes all of these changes, or none.
    Batch(Vec<FileCommand>),
    /// Makes a client request a lock. The line gives that client a name, such as `ada` in
    /// `lock printer as ada`.
    Take(Take),
    /// Makes a named client release its lock, or stop waiting for it.
    Unlock(Claim),
    /// Makes a change only if the named client still holds the named lock. The change carries the
    /// client's fencing token, by which the cluster checks that the lock has not been lost.
    IfLock(Claim, Box<FileCommand>),
    /// Shows the locks, and whether each client believes that it holds its lock.
    Locks,
    /// A command of a user's own state machine.
    Propose(Json),
    /// A query of a user's own state machine.
    Query(Json, Consistency),
}

/// The keywords that the help lists in its section on files.
///
/// In a row, `arguments` drives tab completion. It has one space-separated item for each argument,
/// with alternatives separated by `/`. A word in capitals is a placeholder, and `_` means that
/// there is nothing to offer.
pub(super) const KEYWORDS: &[Keyword] = &[
    Keyword {
        names: &["load", "put"],
        usage: "load PATH [as NAME] [replace] [if revision NUMBER]",
        help: "Stores a local file in the cluster, and prints its uuid",
        example: "load notes.txt as diary replace",
        arguments: "PATH as/replace/if _ replace/if",
        grammar: Grammar::File(load),
    },
    Keyword {
        names: &["write"],
        usage: "write NAME TEXT|@PATH [if revision NUMBER]",
        help: "Creates a file with this content (TEXT as for `append`), or replaces it",
        example: "write notes.txt \"first line\\n\"",
        arguments: "FILE @PATH",
        grammar: Grammar::File(write),
    },
    Keyword {
        names: &["list", "files", "ls"],
        usage: "list [lease|stale]",
        help: "Lists the files: uuid, name, size, revision",
        example: "list",
        arguments: "lease/stale",
        grammar: Grammar::File(list),
    },
    Keyword {
        names: &["get"],
        usage: "get FILE PATH [at INDEX|bytes FROM..TO [revision NUMBER]] [lease|stale]",
        help: "Writes a file to a local path: as it is now, as it was at a log index, or a part of \
               it",
        example: "get notes.txt copy.txt at 17",
        arguments: "FILE PATH at/bytes/lease/stale _ lease/stale",
        grammar: Grammar::File(get),
    },
    Keyword {
        names: &["cat"],
        usage: "cat FILE [at INDEX|bytes FROM..TO [revision NUMBER]] [lease|stale]",
        help: "Prints a file: as it is now, as it was at a log index, or a part of it",
        example: "cat notes.txt bytes 0..100",
        arguments: "FILE at/bytes/lease/stale _ lease/stale",
        grammar: Grammar::File(cat),
    },
    Keyword {
        names: &["append"],
        usage: "append FILE TEXT|@PATH [if revision NUMBER]",
        help: "Appends to a file: the rest of the line, a quoted text, or the local file PATH",
        example: "append notes.txt \"one more line\\n\"",
        arguments: "FILE @PATH",
        grammar: Grammar::File(append),
    },
    Keyword {
        names: &["delete", "rm"],
        usage: "delete FILE [if revision NUMBER]",
        help: "Deletes a file",
        example: "delete notes.txt if revision 3",
        arguments: "FILE if revision",
        grammar: Grammar::File(delete),
    },
    Keyword {
        names: &["rename", "mv"],
        usage: "rename FILE NAME [replace] [if revision NUMBER]",
        help: "Renames a file, or all files of a folder, as in `rename old/ new/`",
        example: "rename notes.txt diary",
        arguments: "FILE _ replace/if",
        grammar: Grammar::File(rename),
    },
    Keyword {
        names: &["copy", "cp"],
        usage: "copy FILE NAME [if revision NUMBER]",
        help: "Creates or replaces NAME as a copy of a file, without transferring its content",
        example: "copy notes.txt backup.txt",
        arguments: "FILE _ if revision",
        grammar: Grammar::File(copy),
    },
    Keyword {
        names: &["attribute"],
        usage: "attribute FILE type|mode|KEY VALUE",
        help: "Sets the content type of a file, its mode, or metadata of your own",
        example: "attribute notes.txt type text/plain",
        arguments: "FILE type/mode",
        grammar: Grammar::File(attribute),
    },
    Keyword {
        names: &["limits"],
        usage: "limits [file SIZE] [store SIZE] [files NUMBER]",
        help: "Shows or changes the maximum file size, total size and number of files",
        example: "limits file 1MiB files 100",
        arguments: "file/store/files _ store/files _ files",
        grammar: Grammar::File(limits),
    },
    Keyword {
        names: &["stat"],
        usage: "stat FILE [at INDEX] [lease|stale]",
        help: "Shows uuid, name, size, hash, revision and attributes of a file",
        example: "stat notes.txt",
        arguments: "FILE at/lease/stale lease/stale lease/stale",
        grammar: Grammar::File(stat),
    },
    Keyword {
        names: &["batch"],
        usage: "batch CHANGE; CHANGE ...",
        help: "Applies several loads, appends, copies, deletes and renames atomically: all or none",
        example: "batch append notes.txt \"moved\\n\"; rename notes.txt diary if revision 2",
        arguments: "",
        grammar: Grammar::File(batch),
    },
    Keyword {
        names: &["at"],
        usage: "at SERVER FILE-COMMAND",
        help: "Sends the command to this server only",
        example: "at 3 cat notes.txt",
        arguments: "leader/NUMBERS",
        grammar: Grammar::Prefix,
    },
    Keyword {
        names: &["&"],
        usage: "& [expect unknown] FILE-COMMAND",
        help: "Runs the command in the background; `wait jobs` waits for its response",
        example: "& append notes.txt \"x\"",
        arguments: "",
        grammar: Grammar::Prefix,
    },
    Keyword {
        names: &["submit"],
        usage: "submit PATH",
        help: "Runs the lines of a scenario file",
        example: "submit crash.jangada",
        arguments: "PATH",
        grammar: Grammar::Statement(|c| path(c).map(Statement::Submit)),
    },
    Keyword {
        names: &["clients"],
        usage: "clients NUMBER for DURATION [every TIME] [at SERVER] [reading lease|stale] \
                [locking TTL|using all]",
        help: "Starts clients in the background, which use files, or locks, at random",
        example: "clients 4 for 10s",
        arguments: "_ for _ every/at/reading/locking/using lease/stale/all \
                    at/reading/locking/using lease/stale/all reading/locking/using lease/stale/all \
                    locking/using all",
        grammar: Grammar::Statement(parse::clients),
    },
    locks::LOCK,
    locks::ELECT,
    locks::ANNOUNCE,
    locks::UNLOCK,
    locks::IF_LOCK,
    locks::LOCKS,
    locks::STALL,
    locks::WAKE,
    locks::LEVEL,
    machine::PROPOSE,
    machine::QUERY,
    machine::MACHINE,
    machine::INSTALL,
    machine::RAISE,
];

impl FileCommand {
    /// Returns whether the command is for a custom state machine, and not for the file store.
    pub fn is_for_machine(&self) -> bool {
        matches!(self, Self::Propose(_) | Self::Query(..))
    }

    /// Returns whether the command only reads, and prints what it has read. `get` does not count,
    /// because it saves its result to a path.
    pub fn prints_result(&self) -> bool {
        matches!(
            self,
            Self::List(_)
                | Self::Cat { .. }
                | Self::Stat { .. }
                | Self::Locks
                | Self::Query(..)
                | Self::Limits { file_bytes: None, store_bytes: None, files: None }
        )
    }

    /// Returns whether the command changes the replicated state.
    pub fn is_write(&self) -> bool {
        !self.prints_result() && !matches!(self, Self::Get { .. })
    }

    /// Returns the consistency that a read asks for, or `None` if the command has no such option.
    pub fn read_consistency(&self) -> Option<Consistency> {
        match self {
            Self::List(consistency)
            | Self::Query(_, consistency)
            | Self::Get { consistency, .. }
            | Self::Cat { consistency, .. }
            | Self::Stat { consistency, .. } => Some(*consistency),
            _ => None,
        }
    }

    /// Calls `visit` for each file and each path that the command names.
    pub fn for_each_reference(&mut self, visit: &mut dyn FnMut(Reference<'_>)) {
        match self {
            Self::Load(Load { path, .. }) => visit(Reference::Path(path)),
            Self::Write { content, .. } => content.for_each_reference(visit),
            Self::List(_)
            | Self::Take(_)
            | Self::Unlock(_)
            | Self::Limits { .. }
            | Self::Locks
            | Self::Propose(_)
            | Self::Query(..) => {}
            Self::IfLock(_, change) => change.for_each_reference(visit),
            Self::Get { file, path, .. } => {
                visit(Reference::File(file));
                visit(Reference::Output(path));
            }
            Self::Append { file, content, .. } => {
                visit(Reference::File(file));
                content.for_each_reference(visit);
            }
            Self::Cat { file, .. }
            | Self::Delete { file, .. }
            | Self::Rename { file, .. }
            | Self::Copy { file, .. }
            | Self::Attribute { file, .. }
            | Self::Stat { file, .. } => visit(Reference::File(file)),
            Self::Batch(parts) => {
                for part in parts.iter_mut() {
                    part.for_each_reference(visit);
                }
            }
        }
    }
}

impl Display for FileCommand {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Load(load) => load.fmt(f),
            Self::Write { name, content, revision } => {
                write!(f, "write {} {content}{}", MaybeQuoted(name), Condition(*revision))
            }
            Self::List(consistency) => write!(f, "list{}", Reading(*consistency)),
            Self::Get { file, path, view, consistency } => {
                write!(
                    f,
                    "get {} {}{view}{}",
                    MaybeQuoted(file),
                    MaybeQuoted(path),
                    Reading(*consistency)
                )
            }
            Self::Cat { file, view, consistency } => {
                write!(f, "cat {}{view}{}", MaybeQuoted(file), Reading(*consistency))
            }
            Self::Append { file, content, revision } => {
                write!(f, "append {} {content}{}", MaybeQuoted(file), Condition(*revision))
            }
            Self::Delete { file, revision } => {
                write!(f, "delete {}{}", MaybeQuoted(file), Condition(*revision))
            }
            Self::Rename { file, name, replace, revision } => {
                let file = MaybeQuoted(file);
                let name = MaybeQuoted(name);
                let replace = if *replace { " replace" } else { "" };
                write!(f, "rename {file} {name}{replace}{}", Condition(*revision))
            }
            Self::Copy { file, name, revision } => {
                let file = MaybeQuoted(file);
                let name = MaybeQuoted(name);
                write!(f, "copy {file} {name}{}", Condition(*revision))
            }
            Self::Attribute { file, key, value } => {
                let [file, key, value] = [file, key, value].map(|text| MaybeQuoted(text));
                write!(f, "attribute {file} {key} {value}")
            }
            Self::Limits { file_bytes, store_bytes, files } => {
                f.write_str("limits")?;
                if let Some(bytes) = file_bytes {
                    write!(f, " file {bytes}B")?;
                }
                if let Some(bytes) = store_bytes {
                    write!(f, " store {bytes}B")?;
                }
                if let Some(files) = files {
                    write!(f, " files {files}")?;
                }
                Ok(())
            }
            Self::Stat { file, at, consistency } => {
                write!(f, "stat {}", MaybeQuoted(file))?;
                if let Some(at) = at {
                    write!(f, " at {at}")?;
                }
                Reading(*consistency).fmt(f)
            }
            Self::Batch(parts) => {
                let parts: Vec<String> = parts.iter().map(ToString::to_string).collect();
                write!(f, "batch {}", parts.join("; "))
            }
            Self::Take(take) => take.fmt(f),
            Self::Unlock(claim) => write!(f, "unlock {claim}"),
            Self::IfLock(claim, change) => write!(f, "if-lock {claim} {change}"),
            Self::Locks => f.write_str("locks"),
            Self::Propose(command) => write!(f, "propose {command}"),
            Self::Query(query, consistency) => write!(f, "query {query}{}", Reading(*consistency)),
        }
    }
}

/// Parses a file: its name, its uuid or a prefix of the uuid.
pub(super) fn file(c: &mut Cursor<'_>) -> Result<String> {
    let token = c.next_word("a file: its name, its uuid or the beginning of it")?;
    not_empty(token, "a file's name")
}

/// Parses a path on the host.
pub(super) fn path(c: &mut Cursor<'_>) -> Result<String> {
    let token = c.next_word("a path")?;
    not_empty(token, "a path")
}

fn name(c: &mut Cursor<'_>) -> Result<String> {
    let token = c.next_word("a name")?;
    not_empty(token, "a name")
}

/// Returns the text of `token`, and fails if it is empty. `what` names the text in the error.
pub(super) fn not_empty(token: Token, what: &str) -> Result<String> {
    if token.text.is_empty() {
        return Err(token.error(format!("{what} cannot be empty")));
    }
    Ok(token.text)
}

fn load(c: &mut Cursor<'_>) -> Result<FileCommand> {
    load_arguments(c).map(FileCommand::Load)
}

/// Parses `PATH [as NAME] [replace] [if revision NUMBER]`.
pub(super) fn load_arguments(c: &mut Cursor<'_>) -> Result<Load> {
    let path = path(c)?;
    let name = c.optional("as", name)?;
    let replace = c.eat_keyword("replace");
    Ok(Load { path, name, replace, revision: condition(c)? })
}

fn list(c: &mut Cursor<'_>) -> Result<FileCommand> {
    Ok(FileCommand::List(consistency(c)))
}

fn get(c: &mut Cursor<'_>) -> Result<FileCommand> {
    let file = file(c)?;
    let path = path(c)?;
    Ok(FileCommand::Get { file, path, view: view(c)?, consistency: consistency(c) })
}

fn cat(c: &mut Cursor<'_>) -> Result<FileCommand> {
    Ok(FileCommand::Cat { file: file(c)?, view: view(c)?, consistency: consistency(c) })
}

fn append(c: &mut Cursor<'_>) -> Result<FileCommand> {
    let (file, content) = file_and_content(c)?;
    Ok(FileCommand::Append { file, content, revision: condition(c)? })
}

fn write(c: &mut Cursor<'_>) -> Result<FileCommand> {
    let (name, content) = file_and_content(c)?;
    Ok(FileCommand::Write { name, content, revision: condition(c)? })
}

fn delete(c: &mut Cursor<'_>) -> Result<FileCommand> {
    Ok(FileCommand::Delete { file: file(c)?, revision: condition(c)? })
}

fn rename(c: &mut Cursor<'_>) -> Result<FileCommand> {
    let file = file(c)?;
    let name = name(c)?;
    // `replace` does not apply to a folder.
    let replace = !file.ends_with('/') && c.eat_keyword("replace");
    Ok(FileCommand::Rename { file, name, replace, revision: condition(c)? })
}

fn copy(c: &mut Cursor<'_>) -> Result<FileCommand> {
    Ok(FileCommand::Copy { file: file(c)?, name: name(c)?, revision: condition(c)? })
}

fn attribute(c: &mut Cursor<'_>) -> Result<FileCommand> {
    let file = file(c)?;
    let key = not_empty(c.next_word("`type`, `mode`, or a key of your own")?, "a key")?;
    let value = c.next_word("a value, or \"\" to remove it")?.text;
    Ok(FileCommand::Attribute { file, key: key.to_ascii_lowercase(), value })
}

fn limits(c: &mut Cursor<'_>) -> Result<FileCommand> {
    let size = |c: &mut Cursor<'_>| -> Result<u64> {
        let (bytes, _token) = c.value("a size, such as 1MiB", jangada_text::size)?;
        Ok(bytes)
    };
    let file_bytes = c.optional("file", size)?;
    let store_bytes = c.optional("store", size)?;
    let files = c.optional("files", |c| value::number(c, "a number of files", 1, u64::MAX))?;
    Ok(FileCommand::Limits { file_bytes, store_bytes, files })
}

fn stat(c: &mut Cursor<'_>) -> Result<FileCommand> {
    let file = file(c)?;
    let at = c.optional("at", value::index)?;
    Ok(FileCommand::Stat { file, at, consistency: consistency(c) })
}

/// Parses changes separated by semicolons.
pub(super) fn batch(c: &mut Cursor<'_>) -> Result<FileCommand> {
    c.end_words_at_semicolon();
    let mut parts = Vec::new();
    loop {
        if parts.len() == MAX_BATCH {
            let extra_change = c.next_word(CHANGE)?;
            return Err(extra_change.error(format!("a batch has at most {MAX_BATCH} changes")));
        }
        parts.push(change(c, "a batch can have")?);
        // The last change may be followed by a `;`, too.
        if !c.eat_symbol(";") || c.at_end() {
            return Ok(FileCommand::Batch(parts));
        }
    }
}

/// Parses a single change inside `batch` or `if-lock`. Any other command is refused with an error
/// that begins with `rule`, such as "a batch can have".
///
/// None of the allowed commands can contain another command, so no line can make the parser recurse
/// until the stack overflows.
pub(super) fn change(c: &mut Cursor<'_>, rule: &str) -> Result<FileCommand> {
    let token = c.next_word(CHANGE)?;
    let keyword = keywords::find(keywords::all(), &token.text);
    match keyword.map(|keyword| (keyword.name(), keyword.grammar)) {
        Some((
            "load" | "write" | "append" | "copy" | "delete" | "rename",
            Grammar::File(parse),
        )) => parse(c),
        _ => Err(token.error(format!(
            "{rule} `load`, `write`, `append`, `copy`, `delete` and `rename`, but not {}",
            quoted(&token.text)
        ))),
    }
}

/// Parses `[at INDEX|bytes FROM..TO [revision NUMBER]]`.
fn view(c: &mut Cursor<'_>) -> Result<FileView> {
    if c.eat_keyword("at") {
        return value::index(c).map(FileView::At);
    }
    if !c.eat_keyword("bytes") {
        return Ok(FileView::Whole);
    }

    let token = c.next_word("a range of bytes, such as 0..100")?;
    let number = value::plain_number::<u64>;
    let bounds = token.text.split_once("..").and_then(|(from, to)| number(from).zip(number(to)));
    let Some((from, to)) = bounds.filter(|(from, to)| from <= to) else {
        let found = quoted(&token.text);
        return Err(token.error(format!(
            "{found} is not a range of bytes: 0..100 are the first hundred, 100..200 the next ones"
        )));
    };
    let revision = c.optional("revision", |c| revision(c, 1))?;
    Ok(FileView::Bytes { range: from..to, revision })
}

/// Parses a revision of at least `min`. Revision 0 stands for a file that does not exist, so it is
/// valid in a condition, but not in a read.
fn revision(c: &mut Cursor<'_>, min: u64) -> Result<u64> {
    value::number(c, "a revision", min, u64::MAX)
}

/// Parses `[linearizable|lease|stale]`.
pub(super) fn consistency(c: &mut Cursor<'_>) -> Consistency {
    c.eat_one_of(&value::CONSISTENCIES).unwrap_or_default()
}

/// Parses `[if revision NUMBER]`.
fn condition(c: &mut Cursor<'_>) -> Result<Option<u64>> {
    c.optional("if", |c| {
        if c.eat_keyword("revision") {
            revision(c, 0)
        } else if c.clone().eat_keyword("lock") {
            let advice = "to fence a change, begin the line with `if-lock NAME as HOLDER`";
            Err(c.next_word("`lock`")?.error(advice))
        } else {
            Err(c.expected("`revision` and a number"))
        }
    })
}

/// Parses what follows `watch`. A plain `watch` toggles the display of live events, whereas
/// `watch files [from INDEX] [for DURATION]` shows the changes of files. The word `files` may be
/// left out if `from` or `for` follows.
pub(super) fn watch(c: &mut Cursor<'_>) -> Result<Statement> {
    let says_files = c.eat_keyword("files");
    let from = c.optional("from", value::index)?;
    let time = c.optional("for", |c| value::duration(c, Some("s")))?;
    if !says_files && from.is_none() && time.is_none() {
        return Ok(Statement::Watch);
    }
    Ok(Statement::WatchFiles(WatchFiles { from, time }))
}

/// Parses `FILE TEXT` or `FILE @PATH` in a change, where the condition `if revision N` may follow.
///
/// An unquoted text extends to the end of the line, so it would silently swallow the condition. A
/// line such as `append a.txt hi if revision 3` is therefore refused.
pub(super) fn file_and_content(c: &mut Cursor<'_>) -> Result<(String, Content)> {
    checked_content(c, remark::refuse_condition)
}

/// Parses `FILE TEXT` or `FILE @PATH` in an expectation, where no condition can follow.
pub(super) fn file_and_expected_content(c: &mut Cursor<'_>) -> Result<(String, Content)> {
    checked_content(c, |_| Ok(()))
}

/// Parses a file and its content, which is `@PATH`, a double-quoted text, or else the rest of the
/// line verbatim. `check_unquoted` validates the last form.
fn checked_content(
    c: &mut Cursor<'_>,
    check_unquoted: fn(&Token) -> Result<()>,
) -> Result<(String, Content)> {
    let file = file(c)?;
    // Save the position, because the checks below skip blanks that may belong to a verbatim text.
    let mut after_file = c.clone();

    if c.eat_symbol("@") {
        if !c.touches_word() {
            return Err(c.expected("a path right after `@` (a text that begins so needs quotes)"));
        }
        return Ok((file, Content::Path(path(c)?)));
    }
    if let Some(text) = c.quoted_bytes()? {
        return Ok((file, Content::Text(text)));
    }

    if c.semicolon_ends_word() {
        // In a batch, the rest of the line cannot be the text, because further commands may follow.
        return Err(c.expected("a text between double quotes, or @ and a path, as in any batch"));
    }
    let text = after_file.verbatim("a text, or @ and a path")?;
    *c = after_file;
    check_unquoted(&text)?;
    // Warn the user if a part of the text looks like syntax, such as a `# comment`.
    c.remark(remark::on_verbatim(&text.text, c.variables()));
    Ok((file, Content::Text(text.text.into_bytes())))
}
