//! Implements tab completion for the console. The candidates come from the table of keywords, and
//! from the servers, files and variables that exist.
//!
//! The table describes the arguments of a keyword in one string, separated by spaces. Each argument
//! is a list of alternatives separated by `/`, and there are three kinds of alternative:
//!
//! - A word in capitals is a placeholder, which `Completion::add` expands.
//! - `_` stands for an argument that cannot be completed.
//! - Anything else is a literal word.
//!
//! For example, `FILE-COMMAND/at` offers every command on files, and the word `at`.

use jangada_engine::internal::MESSAGE_KINDS;
use jangada_invariants::Property;
use jangada_invariants::internal::prelude::*;
use jangada_museum::Bug;
use jangada_raft::ServerId;

use super::glossary;
use crate::grammar::display::MaybeQuoted;
use crate::grammar::expect::EXPECTATIONS;
use crate::grammar::keywords::{Grammar, Keyword};
use crate::grammar::statement::Bound;
use crate::grammar::{keywords, why};

/// The names in the cluster that completion offers.
#[derive(Clone, Debug, Default)]
pub struct CompletionContext {
    /// The servers that exist.
    pub servers: Vec<ServerId>,
    /// The files' names and uuids.
    pub files: Vec<String>,
    /// The names of the clients that have asked for locks.
    pub holders: Vec<String>,
    /// The names of the variables, without the `$`.
    pub variables: Vec<String>,
}

/// Candidates for the word at the cursor.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Completion {
    /// Where the word to be replaced starts, as a byte offset in the line.
    pub start: usize,
    /// Replacements for the text from `start` to the cursor.
    pub candidates: Vec<String>,
    /// Whether paths on the host are candidates, too.
    pub paths: bool,
}

/// Completes the word that ends at `cursor`, a byte offset in `line`.
pub fn complete(line: &str, cursor: usize, context: &CompletionContext) -> Completion {
    // Move the cursor back to a character boundary within the line.
    let cursor = (0..=cursor.min(line.len())).rev().find(|&at| line.is_char_boundary(at));
    let before_cursor = &line[..cursor.unwrap_or(0)];

    // `partial` is the word that is being typed, and `words` are the complete words before it.
    let lowercase = before_cursor.to_ascii_lowercase();
    let (words, start) = split(&lowercase);
    let partial = &before_cursor[start..];

    let mut completion = Completion { start, ..Completion::default() };
    if let Some(name) = partial.strip_prefix('$') {
        let variables = context.variables.iter().filter(|variable| variable.starts_with(name));
        completion.candidates.extend(variables.map(|variable| format!("${variable}")));
        return completion;
    }
    for alternative in arguments_after(&words).split('/') {
        completion.add(alternative, partial, context);
    }
    completion
}

/// Returns the complete words of `text`, and the byte offset at which the incomplete last word
/// starts. That word is empty if `text` ends with a space.
fn split(text: &str) -> (Vec<&str>, usize) {
    let mut words = Vec::new();
    let mut at = 0;
    loop {
        // Skip the spaces before the next word.
        at = text.len() - text[at..].trim_start_matches([' ', '\t']).len();
        let rest = &text[at..];
        let length = match rest.chars().next() {
            Some(quote @ ('"' | '\'')) => quoted_length(rest, quote),
            _ => rest.find([' ', '\t']),
        };
        let Some(length) = length else { return (words, at) };
        words.push(&rest[..length]);
        at += length;
    }
}

/// Returns the length of the quoted word at the start of `text`, or `None` if its quote is not
/// closed.
fn quoted_length(text: &str, quote: char) -> Option<usize> {
    let mut escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        if c == quote && !escaped {
            return Some(at + 1);
        }
        // A backslash escapes the next character, but only in double quotes.
        escaped = quote == '"' && c == '\\' && !escaped;
    }
    None
}

/// Returns the `/`-separated alternatives that may follow these words, which are in lower case.
fn arguments_after(words: &[&str]) -> &'static str {
    match words {
        [] => "COMMAND",

        // These statements contain another one. Skip the outer words, and complete the inner
        // statement.
        ["&"] | ["expect", "unknown"] => "FILE-COMMAND/at",
        ["expect", "reply" | "answer", _, .., "to"] => "propose/query/at",
        ["expect", "refused", "because", _] => "FILE-COMMAND/ORDER/at",
        // `expect not` takes the same conditions as `expect`, except for a second `not`.
        ["expect", "not", condition @ ..] if condition.first() != Some(&"not") => {
            arguments_after(&[&["expect"], condition].concat())
        }
        ["at", _] => "FILE-COMMAND",
        ["&", command @ ..]
        | ["at", _, command @ ..]
        | ["expect", "unknown", command @ ..]
        | ["expect", "refused", "because", _, command @ ..] => arguments_after(command),
        ["expect", "refused", first, ..] if *first != "because" => arguments_after(&words[2..]),
        ["if-lock", _, _, _, change @ ..] if !change.is_empty() => arguments_after(change),
        ["try", order @ ..] if !order.is_empty() => arguments_after(order),

        // The table cannot describe these arguments, because they depend on earlier arguments.
        ["why", question @ ..] => why::arguments_after(question),
        ["duplicate"] => "message/next/every",
        ["drop" | "hold" | "release" | "deliver" | "duplicate", "message", ..] => "",
        // With `next` or `every`, `duplicate` takes the same arguments as `drop`.
        ["duplicate", "next" | "every", ..] => arguments_of(keywords::all(), "drop", &words[1..]),

        // `expect` has its own table, in which some keywords have two words, such as `no leader`.
        ["expect", "no"] => "leader/file/learners/holder",
        ["expect", "no", second, arguments @ ..] => {
            arguments_of(EXPECTATIONS, &format!("no {second}"), arguments)
        }
        ["expect", condition, arguments @ ..] => arguments_of(EXPECTATIONS, condition, arguments),

        ["let", _, "=", first, arguments @ ..] | [first, arguments @ ..] => {
            arguments_of(keywords::all(), first, arguments)
        }
    }
}

/// Finds the keyword `name` in `table`, and returns the alternatives for the argument that follows
/// `typed_arguments`. Returns an empty string if the keyword is unknown, or lists no further
/// argument.
fn arguments_of(
    table: impl IntoIterator<Item = &'static Keyword>,
    name: &str,
    typed_arguments: &[&str],
) -> &'static str {
    let Some(keyword) = keywords::find(table, name) else { return "" };
    keyword.arguments.split(' ').nth(typed_arguments.len()).unwrap_or_default()
}

impl Completion {
    /// Expands `alternative` into candidates, and adds those that begin with `partial`.
    fn add(&mut self, alternative: &'static str, partial: &str, context: &CompletionContext) {
        match alternative {
            "" | "_" => {}
            "COMMAND" => self.add_words(keywords::all(), partial),
            "EXPECTATION" => self.add_words(EXPECTATIONS.iter(), partial),
            "FILE-COMMAND" => {
                let is_command = |word: &&Keyword| matches!(word.grammar, Grammar::File(_));
                self.add_words(keywords::all().filter(is_command), partial);
            }
            // An order acts on the cluster itself, such as `crash 2`.
            "ORDER" => {
                let is_order = |word: &&Keyword| matches!(word.grammar, Grammar::Order(_));
                self.add_words(keywords::all().filter(is_order), partial);
            }
            "SERVERS" => {
                self.add_matching(["all", "leader", "followers"], partial);
                self.add_numbers(partial, context);
            }
            "SIGN" => self.add_matching(Bound::SIGNS, partial),
            "PROPERTY" => self.add_matching(Property::ALL.iter().map(|it| it.name()), partial),
            // A word of the glossary. Words that are also keywords are offered by `COMMAND`.
            "WORD" => {
                let is_not_keyword = |name: &&str| keywords::find(keywords::all(), name).is_none();
                self.add_matching(glossary::names().filter(is_not_keyword), partial);
            }
            "KIND" => self.add_matching(MESSAGE_KINDS, partial),
            // The known bugs that can be switched on. Those that need a whole server process are
            // left out, because the console's cluster is a simulation without such processes.
            "BUG" => {
                let bugs = Bug::ALL.iter().filter(|bug| !bug.needs_whole_server());
                let names = bugs.map(|bug| bug.name());
                self.candidates.extend(names.filter(|name| name.starts_with(partial)));
            }
            "NUMBERS" => self.add_numbers(partial, context),
            "FILE" => self.add_names(&context.files, partial),
            "HOLDER" => self.add_names(&context.holders, partial),
            "PATH" => self.paths = true,
            // This argument is a literal text or `@` and a path. Only the path can be completed.
            "@PATH" => {
                if partial.starts_with('@') {
                    self.start += 1;
                    self.paths = true;
                }
            }
            word => self.add_matching([word], partial),
        }
    }

    /// Adds the keywords that match, or the aliases if no keyword does.
    fn add_words(&mut self, words: impl Iterator<Item = &'static Keyword> + Clone, partial: &str) {
        self.add_matching(words.clone().map(Keyword::name), partial);
        if self.candidates.is_empty() {
            self.add_matching(keywords::names(words), partial);
        }
    }

    /// Adds the `names` that begin with `partial`, in quotes if they need any. An opening quote in
    /// `partial` is ignored.
    fn add_names(&mut self, names: &[String], partial: &str) {
        let prefix = partial.trim_start_matches(['"', '\'']);
        let names = names.iter().filter(|name| name.starts_with(prefix));
        self.candidates.extend(names.map(|name| MaybeQuoted(name).to_string()));
    }

    /// Adds the `words` that begin with `partial`, ignoring case.
    fn add_matching(&mut self, words: impl IntoIterator<Item = &'static str>, partial: &str) {
        let partial = partial.to_ascii_lowercase();
        let matching =
            words.into_iter().filter(|word| word.to_ascii_lowercase().starts_with(&partial));
        self.candidates.extend(matching.map(str::to_owned));
    }

    /// Completes a comma-separated list of server numbers. Each candidate is the list so far,
    /// followed by a number that is not yet in it.
    fn add_numbers(&mut self, partial: &str, context: &CompletionContext) {
        // For `1,2,S3`, `list` is `1,2,` and `digits` is `3`.
        let (list, last) = match partial.rfind(',') {
            Some(comma) => partial.split_at(comma + 1),
            None => ("", partial),
        };
        let digits = last.trim_start_matches(['s', 'S']);

        let listed: Vec<&str> = list.split(',').collect();
        let numbers = context.servers.iter().map(|server| server.0.to_string());
        let matching = numbers
            .filter(|number| number.starts_with(digits) && !listed.contains(&number.as_str()));
        self.candidates.extend(matching.map(|number| format!("{list}{number}")));
    }
}
