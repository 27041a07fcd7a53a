//! These functions parse the arguments of the file commands, such as `load`, `append` and `batch`.
//! The table of keywords says which function follows which word.

use jangada_actors::Consistency;
use jangada_files::MAX_BATCH;

use super::cursor::{Cursor, Result, Token};
use super::error::quoted;
use super::keywords::{self, Grammar};
use super::{Content, FileCommand, FileView, Load, Statement, WatchFiles, remark, value};

const CHANGE: &str = "a change of a file, such as `append notes.txt \"x\"`";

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

pub(super) fn not_empty(token: Token, what: &str) -> Result<String> {
    if token.text.is_empty() {
        return Err(token.error(format!("{what} cannot be empty")));
    }
    Ok(token.text)
}

pub(super) fn load(c: &mut Cursor<'_>) -> Result<FileCommand> {
    load_arguments(c).map(FileCommand::Load)
}

/// Parses `PATH [as NAME] [replace] [if revision NUMBER]`.
pub(super) fn load_arguments(c: &mut Cursor<'_>) -> Result<Load> {
    let path = path(c)?;
    let name = c.optional("as", name)?;
    let replace = c.eat_keyword("replace");
    Ok(Load { path, name, replace, revision: condition(c)? })
}

pub(super) fn list(c: &mut Cursor<'_>) -> Result<FileCommand> {
    Ok(FileCommand::List(consistency(c)))
}

pub(super) fn get(c: &mut Cursor<'_>) -> Result<FileCommand> {
    let (file, path) = (file(c)?, path(c)?);
    Ok(FileCommand::Get { file, path, view: view(c)?, consistency: consistency(c) })
}

pub(super) fn cat(c: &mut Cursor<'_>) -> Result<FileCommand> {
    Ok(FileCommand::Cat { file: file(c)?, view: view(c)?, consistency: consistency(c) })
}

pub(super) fn append(c: &mut Cursor<'_>) -> Result<FileCommand> {
    let (file, content) = file_and_content(c)?;
    Ok(FileCommand::Append { file, content, revision: condition(c)? })
}

pub(super) fn write(c: &mut Cursor<'_>) -> Result<FileCommand> {
    let (name, content) = file_and_content(c)?;
    Ok(FileCommand::Write { name, content, revision: condition(c)? })
}

pub(super) fn delete(c: &mut Cursor<'_>) -> Result<FileCommand> {
    Ok(FileCommand::Delete { file: file(c)?, revision: condition(c)? })
}

pub(super) fn rename(c: &mut Cursor<'_>) -> Result<FileCommand> {
    let (file, name) = (file(c)?, name(c)?);
    let replace = !file.ends_with('/') && c.eat_keyword("replace");
    Ok(FileCommand::Rename { file, name, replace, revision: condition(c)? })
}

pub(super) fn copy(c: &mut Cursor<'_>) -> Result<FileCommand> {
    Ok(FileCommand::Copy { file: file(c)?, name: name(c)?, revision: condition(c)? })
}

pub(super) fn attribute(c: &mut Cursor<'_>) -> Result<FileCommand> {
    let file = file(c)?;
    let key = not_empty(c.next_word("`type`, `mode`, or a key of your own")?, "a key")?;
    let value = c.next_word("a value, or \"\" to remove it")?.text;
    Ok(FileCommand::Attribute { file, key: key.to_ascii_lowercase(), value })
}

pub(super) fn limits(c: &mut Cursor<'_>) -> Result<FileCommand> {
    let size = |c: &mut Cursor<'_>| -> Result<u64> {
        Ok(c.value("a size, such as 1MiB", jangada_text::size)?.0)
    };
    let (file_bytes, store_bytes) = (c.optional("file", size)?, c.optional("store", size)?);
    let files = c.optional("files", |c| value::number(c, "a number of files", 1, u64::MAX))?;
    Ok(FileCommand::Limits { file_bytes, store_bytes, files })
}

pub(super) fn stat(c: &mut Cursor<'_>) -> Result<FileCommand> {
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
            return Err(c
                .next_word(CHANGE)?
                .error(format!("a batch has at most {MAX_BATCH} changes")));
        }
        parts.push(change(c, "a batch can have")?);
        if !c.eat_symbol(";") || c.at_end() {
            return Ok(FileCommand::Batch(parts));
        }
    }
}

/// Parses a single change inside another command; `rule` begins the error for anything else. None
/// of them contains a command, so that no line can exhaust the stack.
pub(super) fn change(c: &mut Cursor<'_>, rule: &str) -> Result<FileCommand> {
    let token = c.next_word(CHANGE)?;
    let word = keywords::find(keywords::all(), &token.text);
    match word.map(|word| (word.name(), word.grammar)) {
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

fn revision(c: &mut Cursor<'_>, least: u64) -> Result<u64> {
    value::number(c, "a revision", least, u64::MAX)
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

/// Parses `watch`, or `watch files [from INDEX] [for DURATION]`, where `files` is optional before
/// `from` and `for`.
pub(super) fn watch(c: &mut Cursor<'_>) -> Result<Statement> {
    let files = c.eat_keyword("files");
    let from = c.optional("from", value::index)?;
    let time = c.optional("for", |c| value::duration(c, Some("s")))?;
    if !files && from.is_none() && time.is_none() {
        return Ok(Statement::Watch);
    }
    Ok(Statement::WatchFiles(WatchFiles { from, time }))
}

/// Parses `FILE TEXT` or `FILE @PATH`, which a condition may follow.
pub(super) fn file_and_content(c: &mut Cursor<'_>) -> Result<(String, Content)> {
    checked_content(c, remark::refuse_condition)
}

/// Parses `FILE TEXT` or `FILE @PATH` in an expectation, where no condition can follow.
pub(super) fn file_and_expected_content(c: &mut Cursor<'_>) -> Result<(String, Content)> {
    checked_content(c, |_| Ok(()))
}

fn checked_content(
    c: &mut Cursor<'_>,
    check_unquoted: fn(&Token) -> Result<()>,
) -> Result<(String, Content)> {
    let file = file(c)?;
    let mut unquoted = c.clone();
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
        // The rest of the line may contain further commands.
        return Err(c.expected("a text between double quotes, or @ and a path, as in any batch"));
    }
    let text = unquoted.verbatim("a text, or @ and a path")?;
    *c = unquoted;
    check_unquoted(&text)?;
    c.remark(remark::on_verbatim(&text.text, c.variables()));
    Ok((file, Content::Text(text.text.into_bytes())))
}
