//! The texts that the console's `help` prints are generated here, from the tables of keywords and
//! from the console's glossary of Raft terms.

use jangada_engine::OrderError;
use jangada_engine::internal::has_student_servers;
use jangada_museum::Bug;
use jangada_museum::internal::ONLY_IN_WHOLE_SERVER;

use super::glossary::{self, Definition};
use crate::grammar::error::quoted;
use crate::grammar::expect::EXPECTATIONS;
use crate::grammar::keywords;
use crate::grammar::keywords::{Keyword, SECTIONS};
use crate::grammar::machine::JSON_HELP;

/// The width of the left column of a list of keywords, which holds their usages. If a usage is
/// longer than this, its summary goes on the next line.
const COLUMN: usize = 34;

/// Returns the text of a plain `help`: the names of all keywords by section, short enough to fit a
/// terminal.
pub fn help() -> String {
    let mut text = String::new();
    for (title, words) in SECTIONS {
        text.push_str(&format!("{title}\n"));
        let names: Vec<_> = words.iter().map(Keyword::name).collect();
        text.push_str(&indented(&names.join(", ")));
    }
    text.push_str(
        "Type `help crash` for one command, `help all` for all, `help words` for terms.\n",
    );
    // In `jangada exercise`, the servers run a student's Raft, which supports only some commands.
    if has_student_servers() {
        text.push_str(&format!("Not all apply here, because {}.\n", OrderError::NotInExercise));
    }
    text
}

/// Breaks a text into indented lines that fit a terminal.
fn indented(text: &str) -> String {
    const WIDTH: usize = 79;
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        let line_with_room = lines.last_mut().filter(|line| line.len() + 1 + word.len() <= WIDTH);
        match line_with_room {
            Some(line) => line.extend([" ", word]),
            None => lines.push(format!("  {word}")),
        }
    }
    lines.join("\n") + "\n"
}

/// Returns the help for all keywords by section, one or two lines each.
fn help_for_all() -> String {
    let mut text = String::new();
    for (title, words) in SECTIONS {
        text.push_str(title);
        text.push('\n');
        for word in *words {
            text.push_str(&summary_row(word));
        }
        text.push('\n');
    }
    text.push_str(
        "NUMBERS is a number or a list (1,2); SERVERS may be `all`, `leader` or `followers`, \
         too.\nFILE is a name, a uuid or the beginning of one. Each may be a `$NAME` defined by \
         `let`.\n`help COMMAND` explains one command, with an example and its other names.\n",
    );
    text
}

/// Returns the text of `help TOPIC`. The topic is one of these:
///
/// - a command, perhaps with arguments, such as `crash`, `print_log` or `log all`;
/// - an expectation, such as `expect no leader`;
/// - a term of the glossary;
/// - `all`, `bugs` or `words`, which list all commands, bugs or terms.
///
/// # Errors
/// If the topic is unknown. The message suggests the nearest known one.
pub fn help_for(topic: &str) -> Result<String, String> {
    // The topics `all`, `bugs` and `words` print lists.
    if topic.eq_ignore_ascii_case("all") {
        return Ok(help_for_all());
    }
    if topic.eq_ignore_ascii_case("bugs") {
        let describe = |bug: &Bug| {
            // Some of the known bugs show only in the simulation of whole server processes.
            if bug.needs_whole_server() {
                format!("{bug}\n  {}\n  {ONLY_IN_WHOLE_SERVER}\n", bug.info().what)
            } else {
                format!("{bug}\n  {}\n", bug.info().what)
            }
        };
        return Ok(Bug::ALL.iter().map(describe).collect());
    }
    if topic.eq_ignore_ascii_case("words") {
        let words: Vec<_> = glossary::glossary().iter().map(|it| it.names[0]).collect();
        return Ok(format!("`help WORD` explains each of these:\n{}", indented(&words.join(", "))));
    }

    // Finds the expectation that `text` names. Its name is the whole text, as in `no leader`, or
    // else the first word.
    let find_expectation = |text: &str| {
        let find = |name| keywords::find(EXPECTATIONS, name);
        find(text).or_else(|| find(text.split_once(' ')?.0))
    };

    // A topic may be both a keyword and a term of the glossary, as `log` is, so look for both. The
    // keyword is the first of these that exists:
    //
    // 1. The expectation after `expect`, as in `help expect no leader`.
    // 2. The command that the first word names, as in `help crash 2`.
    // 3. An expectation without the word `expect`, as in `help caught-up`. This applies only if the
    //    glossary lacks the topic, so `help leader` explains Raft's term and not `expect leader`.
    let (command, rest) = topic.split_once(' ').unwrap_or((topic, ""));
    let expectation =
        if command.eq_ignore_ascii_case("expect") { find_expectation(rest) } else { None };
    let definition = glossary::find(topic).or_else(|| glossary::find(command)).map(define);
    let mut keyword = expectation.or_else(|| keywords::find(keywords::all(), command));
    if keyword.is_none() && definition.is_none() {
        keyword = find_expectation(topic);
    }

    // If the topic is no keyword, return its glossary entry alone, or else an error.
    let Some(keyword) = keyword else {
        return definition.ok_or_else(|| {
            let known = keywords::names(keywords::all()).chain(glossary::names());
            let advice = match keywords::suggestion(command, known) {
                Some(near) => format!("did you mean `help {near}`?"),
                None => "`help` lists the commands".to_owned(),
            };
            format!("there is no command {}; {advice}", quoted(command))
        });
    };

    // Describe the keyword, followed by its glossary entry if it has one.
    Ok(describe_keyword(keyword) + &definition.unwrap_or_default())
}

/// Returns the full help for one keyword: its usage, an example, its aliases and any notes.
fn describe_keyword(word: &Keyword) -> String {
    let mut text = format!("{}\n  {}.\n  For example: {}\n", word.usage, word.help, word.example);
    if let [_, aliases @ ..] = word.names
        && !aliases.is_empty()
    {
        text.push_str(&format!("  Also called: {}\n", aliases.join(", ")));
    }
    if word.usage.contains("JSON") {
        text.push_str(JSON_HELP);
    }
    if word.name() == "why" {
        text.push_str(
            "  S is a server, N an index. `why 4@1 was overwritten` names the term, too.\n",
        );
    }
    if word.name() == "expect" {
        for expectation in EXPECTATIONS {
            text.push_str(&summary_row(expectation));
        }
        text.push_str(
            "COMPARISON is =, !=, <, <=, > or >= and a number. `within DURATION` waits for the \
             condition.\nWhere `within` is optional, `for DURATION` requires the condition to \
             hold for that long.\nWith both, the condition must become true in time, and then \
             stay true.\n",
        );
    }
    text
}

/// Formats a glossary entry, with its section of the Raft paper or thesis if it has one.
fn define(Definition { names, text, section }: &Definition) -> String {
    let source = match *section {
        "" => String::new(),
        _ if section.starts_with("thesis") => format!(" ({section})"),
        _ => format!(" (paper, {section})"),
    };
    format!("{}{source}\n{}", names.join(", "), indented(text))
}

/// Returns the usage of a keyword or an alias, or `None` if there is no such word.
pub fn usage(word: &str) -> Option<&'static str> {
    keywords::find(keywords::all(), word).map(|word| word.usage)
}

/// Formats a keyword's usage and summary as a row of a two-column list.
fn summary_row(word: &Keyword) -> String {
    let Keyword { usage, help, .. } = word;
    if usage.len() <= COLUMN {
        format!("  {usage:COLUMN$}  {help}\n")
    } else {
        format!("  {usage}\n  {:COLUMN$}  {help}\n", "")
    }
}
