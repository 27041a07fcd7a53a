//! The help texts, generated from the tables of keywords.

use jangada_museum::Bug;

use super::error::quoted;
use super::expect::EXPECTATIONS;
use super::keywords::{self, Keyword, SECTIONS};

/// The width of the column of usages. After a longer usage, the explanation is on the next line.
const COLUMN: usize = 34;

/// Returns the names of all keywords by section: few enough lines for a terminal.
#[doc(hidden)]
pub fn help() -> String {
    let mut text = String::new();
    for (title, words) in SECTIONS {
        text.push_str(&format!("{title}\n"));
        let names: Vec<_> = words.iter().map(Keyword::name).collect();
        text.push_str(&indented(&names.join(", ")));
    }
    text.push_str("`help crash` explains a command, `help all` explains all of them.\n");
    text
}

/// Breaks a text into indented lines that fit a terminal.
fn indented(text: &str) -> String {
    const WIDTH: usize = 79;
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut().filter(|line| line.len() + 1 + word.len() <= WIDTH) {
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
        words.iter().for_each(|word| text.push_str(&entry(word)));
        text.push('\n');
    }
    text.push_str(
        "NUMBERS is a number or a list (1,2); SERVERS may be `all`, `leader` or `followers`, \
         too.\nFILE is a name, a uuid or the beginning of one. Each may be a `$NAME` defined by \
         `let`.\n`help COMMAND` explains one command, with an example and its other names.\n",
    );
    text
}

/// Returns the help for the command that a topic begins with, such as `crash`, `print_log` or
/// `log all`, for an expectation, such as `expect no leader`, or for `all` commands. The error
/// suggests the nearest.
#[doc(hidden)]
pub fn help_for(topic: &str) -> Result<String, String> {
    if topic.eq_ignore_ascii_case("all") {
        return Ok(help_for_all());
    }
    if topic.eq_ignore_ascii_case("bugs") {
        return Ok(Bug::ALL.iter().map(|bug| format!("{bug}\n  {}\n", bug.info().what)).collect());
    }
    let (command, rest) = topic.split_once(' ').unwrap_or((topic, ""));
    let expectation = match command.eq_ignore_ascii_case("expect") {
        true => keywords::find(EXPECTATIONS, rest),
        false => None,
    };
    let Some(word) = expectation.or_else(|| keywords::find(keywords::all(), command)) else {
        let advice = match keywords::nearest(command, keywords::names(keywords::all())) {
            Some(near) => format!("did you mean `help {near}`?"),
            None => "`help` lists the commands".to_owned(),
        };
        return Err(format!("there is no command {}; {advice}", quoted(command)));
    };
    let mut text = format!("{}\n  {}.\n  For example: {}\n", word.usage, word.help, word.example);
    if let [_, aliases @ ..] = word.names
        && !aliases.is_empty()
    {
        text.push_str(&format!("  Also called: {}\n", aliases.join(", ")));
    }
    if word.name() == "expect" {
        EXPECTATIONS.iter().for_each(|word| text.push_str(&entry(word)));
    }
    Ok(text)
}

/// Returns the usage of a keyword or an alias; `None` if there is no such word.
#[doc(hidden)]
pub fn usage(word: &str) -> Option<&'static str> {
    keywords::find(keywords::all(), word).map(|word| word.usage)
}

fn entry(word: &Keyword) -> String {
    let Keyword { usage, help, .. } = word;
    if usage.len() <= COLUMN {
        format!("  {usage:COLUMN$}  {help}\n")
    } else {
        format!("  {usage}\n  {:COLUMN$}  {help}\n", "")
    }
}
