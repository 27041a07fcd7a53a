//! A [`ParseError`] carries what a person needs to correct a line: what is wrong, where in the
//! line, and how the keyword is used.

use std::ops::Range;

use jangada_files::internal::is_control;
use thiserror::Error;

use super::keywords::Keyword;

/// The maximum number of characters of a line that an excerpt shows. A longer line is cut to the
/// part around the mistake.
const MAX_EXCERPT_CHARS: usize = 90;

/// The maximum number of characters of a word that an error message quotes.
const MAX_QUOTED_CHARS: usize = 40;

/// The error for a line of the console language that does not parse.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{message}")]
pub struct ParseError {
    /// What is wrong.
    pub message: String,
    /// The position of the mistake, as a range of bytes in the line.
    pub span: Range<usize>,
    /// The usage of the keyword, with an example.
    pub hint: Option<String>,
}

impl ParseError {
    pub(crate) fn new(span: Range<usize>, message: impl Into<String>) -> Self {
        Self { message: message.into(), span, hint: None }
    }

    /// Adds the usage of a keyword, unless a nested command has added its own already.
    pub(crate) fn with_usage(mut self, keyword: &Keyword) -> Self {
        self.hint.get_or_insert_with(|| {
            format!("usage: {}   for example: {}", keyword.usage, keyword.example)
        });
        self
    }

    /// Returns the lines to print below the message, each ending with a newline: the line itself,
    /// carets under the mistake, and the hint if there is one.
    pub fn excerpt(&self, line: &str) -> String {
        let line = line.trim_end_matches(['\n', '\r']);

        // Locate the mistake in characters, because its span counts bytes.
        let mistake_column = columns(line, self.span.start);
        let carets = (columns(line, self.span.end) - mistake_column).clamp(1, MAX_EXCERPT_CHARS);

        // Cut off the beginning of a long line, so that the mistake lies within the excerpt. If the
        // mistake ends at column 100, for example, an excerpt of 90 characters skips the first 10.
        let skipped = (mistake_column + carets).saturating_sub(MAX_EXCERPT_CHARS);
        let shown: String =
            line.chars().skip(skipped).take(MAX_EXCERPT_CHARS).map(printable).collect();
        let indent = " ".repeat(mistake_column.saturating_sub(skipped));

        let mut text = match line {
            "" => String::new(),
            _ => format!("    {shown}\n    {indent}{}\n", "^".repeat(carets)),
        };
        if let Some(hint) = &self.hint {
            text.push_str(&format!("    {hint}\n"));
        }
        text
    }
}

/// Returns the number of characters before a byte offset.
fn columns(line: &str, byte: usize) -> usize {
    line.char_indices().take_while(|&(at, _)| at < byte).count()
}

/// Replaces a tab with a space, and any other control character with U+FFFD, so that the carets
/// line up. A control character would not take exactly one column: a terminal would interpret it,
/// or the console would print it as an escape sequence.
fn printable(character: char) -> char {
    match character {
        '\t' => ' ',
        c if is_control(c) => char::REPLACEMENT_CHARACTER,
        c => c,
    }
}

/// Puts the text in backquotes, and shortens it if it is long.
pub(crate) fn quoted(text: &str) -> String {
    let mut shown: String = text.chars().take(MAX_QUOTED_CHARS).map(printable).collect();
    if text.chars().nth(MAX_QUOTED_CHARS).is_some() {
        shown.push('…');
    }
    format!("`{shown}`")
}
