//! The commands, queries and replies of a custom state machine are typed as JSON, or in a shorter
//! form that resembles Rust. This module turns both into strict JSON. For example,
//! `Add { amount: 5 }` becomes `{"Add":{"amount":5}}`, as serde would write that enum variant.
//!
//! This module parses only the structure, to find where a value ends. The state machine interprets
//! the value and validates its numbers.

use std::fmt::{self, Display, Formatter};
use std::ops::Range;

use jangada_files::internal::is_control;
use jangada_text::is_blank;

use crate::grammar::cursor::Result;
use crate::grammar::error::{ParseError, quoted};

/// The maximum nesting depth of a value, which is the limit of `serde_json`.
const MAX_DEPTH: usize = 127;

/// The keywords that may follow a value in a line. They are never read as the content of an enum
/// variant, so `query Total stale` is the query `"Total"`, and not `{"Total":"stale"}`.
const TRAILING_KEYWORDS: [&str; 4] = ["linearizable", "lease", "stale", "to"];

/// A value that a user has typed, converted to compact JSON without control characters.
#[derive(Clone, Debug)]
pub struct Json {
    text: String,
    /// For each token, the offset in `text` at which it ends, and its byte range in the typed line.
    /// `locate` uses this to map an error in `text` back to what the user has typed.
    places: Vec<(usize, Range<usize>)>,
}

impl Json {
    /// Parses a text that consists of exactly one value.
    ///
    /// # Errors
    /// If the text is not a valid value, or something follows the value.
    pub fn parse(text: &str) -> Result<Self> {
        let (json, end) = Self::scan(text, 0)?;
        let mut rest = Scanner { line: text, at: end, tokens: Vec::new() };
        if rest.peek().is_none() { Ok(json) } else { Err(rest.expected("the end of the value")) }
    }

    /// Reads the value that begins at the byte offset `at` of `line`. Returns the value, and the
    /// offset at which it ends.
    pub(crate) fn scan(line: &str, at: usize) -> Result<(Self, usize)> {
        let mut scanner = Scanner { line, at, tokens: Vec::new() };
        scanner.value(0)?;
        let mut json = Self { text: String::new(), places: Vec::new() };
        for (token, span) in scanner.tokens {
            json.text.push_str(&token);
            if let Some(span) = span {
                json.places.push((json.text.len(), span));
            }
        }
        Ok((json, scanner.at))
    }

    pub(crate) fn null() -> Self {
        Self { text: "null".to_owned(), places: Vec::new() }
    }

    /// Returns the value as compact, strict JSON.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Maps an error of `serde_json` about this value back to the typed line. Returns the message
    /// without its position, and the byte range of the token at fault, or else of the whole value.
    pub(crate) fn locate<'a>(&self, error: &'a str) -> (&'a str, Option<Range<usize>>) {
        let whole = match (self.places.first(), self.places.last()) {
            (Some((_, first)), Some((_, last))) => Some(first.start..last.end),
            _ => None,
        };

        // `text` is a single line, so the error's column is an offset in it. The token at fault is
        // the first one that ends at or after that offset.
        if let Some((message, column)) = error.rsplit_once(" at line 1 column ")
            && let Ok(column) = column.parse::<usize>()
        {
            let place = self.places.iter().find(|(end, _)| *end >= column);
            return (message, place.map(|(_, span)| span.clone()).or(whole));
        }
        (error, whole)
    }
}

impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Json {}

impl Display for Json {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Translates a typed value into the tokens of strict JSON.
struct Scanner<'a> {
    line: &'a str,
    /// The byte offset of the next character in `line`.
    at: usize,
    /// The tokens so far, each with its byte range in `line`. Punctuation that the scanner adds has
    /// no range.
    tokens: Vec<(String, Option<Range<usize>>)>,
}

impl<'a> Scanner<'a> {
    /// Returns the rest of the line after blanks.
    fn rest(&self) -> &'a str {
        self.line[self.at..].trim_start_matches(is_blank)
    }

    /// Skips blanks, and returns the next character.
    fn peek(&mut self) -> Option<char> {
        self.at = self.line.len() - self.rest().len();
        self.rest().chars().next()
    }

    /// Returns the name or the number that comes next, without consuming it. Returns an empty
    /// string if something else comes next.
    fn word(&self) -> &'a str {
        let rest = self.rest();
        let belongs = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '+' | '.');
        &rest[..rest.find(|c| !belongs(c)).unwrap_or(rest.len())]
    }

    /// Consumes `length` bytes of the line, and emits `token` as their translation.
    fn take(&mut self, length: usize, token: impl Into<String>) {
        self.tokens.push((token.into(), Some(self.at..self.at + length)));
        self.at += length;
    }

    /// Emits a token without consuming anything, so the token has no range in the line.
    fn add(&mut self, token: &str) {
        self.tokens.push((token.to_owned(), None));
    }

    /// Creates an error that says `what` was expected, and what was found instead.
    fn expected(&mut self, what: &str) -> ParseError {
        let Some(next) = self.peek() else {
            return ParseError::new(self.at..self.at, format!("expected {what}"));
        };
        let span = self.at..self.at + self.word().len().max(next.len_utf8());
        let advice = match next {
            '\'' => "; JSON needs no quotes around it, and its strings have double quotes",
            _ => "",
        };
        let found = quoted(&self.line[span.clone()]);
        ParseError::new(span, format!("expected {what}, found {found}{advice}"))
    }

    /// Reads one value of any kind. `depth` is the number of values that enclose it.
    fn value(&mut self, depth: usize) -> Result<()> {
        let next = self.peek();
        let word = self.word();
        if depth > MAX_DEPTH {
            return Err(self.expected(&format!("at most {MAX_DEPTH} levels of nesting")));
        }
        match next {
            Some('{') => self.items(["{", "}"], '}', |it| it.member(depth + 1)).map(drop),
            Some('[') => self.items(["[", "]"], ']', |it| it.value(depth + 1)).map(drop),
            Some('(') => self.tuple(depth),
            Some('"') => self.string(),
            _ if word.is_empty() => Err(self.expected("a JSON value")),
            Some('0'..='9' | '-') => {
                self.take(word.len(), word);
                Ok(())
            }
            _ if matches!(word, "true" | "false" | "null") => {
                self.take(word.len(), word);
                Ok(())
            }
            _ => self.name(word, depth),
        }
    }

    /// Reads a bare word. On its own it becomes a string. If a value follows, the word names an
    /// enum variant, and both become `{"word":value}`.
    fn name(&mut self, word: &str, depth: usize) -> Result<()> {
        let word_index = self.tokens.len();
        self.take(word.len(), format!("\"{word}\""));

        let has_content = match self.word() {
            "" => self.rest().starts_with(['{', '[', '(', '"']),
            next => !TRAILING_KEYWORDS.iter().any(|keyword| keyword.eq_ignore_ascii_case(next)),
        };
        // The word is already emitted, so insert the `{` before it.
        if has_content {
            self.tokens.insert(word_index, ("{".to_owned(), None));
            self.add(":");
            self.value(depth + 1)?;
            self.add("}");
        }
        Ok(())
    }

    /// Reads a tuple, and writes it as serde would: `()` becomes `null`, `(x)` becomes `x`, and
    /// `(x, y)` becomes `[x,y]`.
    fn tuple(&mut self, depth: usize) -> Result<()> {
        let open_bracket = self.tokens.len();
        let count = self.items(["[", "]"], ')', |it| it.value(depth + 1))?;
        if count < 2 {
            // This is no array after all. Remove the `]`, and replace the `[` with `null` for `()`,
            // or with nothing for `(x)`.
            self.tokens.pop();
            self.tokens[open_bracket].0 = if count == 0 { "null" } else { "" }.to_owned();
        }
        Ok(())
    }

    /// Reads an opening bracket, comma-separated items with an optional trailing comma, and `end`.
    /// `end` is the closing bracket as it is typed, whereas `open` and `close` are the brackets to
    /// emit. They differ for a tuple: `(1, 2)` becomes `[1,2]`. Returns the number of items.
    fn items(
        &mut self,
        [open, close]: [&str; 2],
        end: char,
        item: impl Fn(&mut Self) -> Result<()>,
    ) -> Result<usize> {
        self.take(1, open);
        let mut count = 0;
        while self.peek() != Some(end) {
            if count > 0 {
                self.add(",");
            }
            item(self)?;
            count += 1;
            match self.peek() {
                Some(',') => self.at += 1,
                next if next == Some(end) => {}
                _ => return Err(self.expected(&format!("`,` or `{end}`"))),
            }
        }
        self.take(1, close);
        Ok(count)
    }

    /// Reads `name: value` in an object. The name needs no quotes.
    fn member(&mut self, depth: usize) -> Result<()> {
        match (self.peek(), self.word()) {
            (Some('"'), _) => self.string()?,
            (_, "") => return Err(self.expected("the name of a field, or `}`")),
            (_, word) => self.take(word.len(), format!("\"{word}\"")),
        }
        if self.peek() != Some(':') {
            return Err(self.expected("`:`"));
        }
        self.at += 1;
        self.add(":");
        self.value(depth)
    }

    /// Reads a string in double quotes. Its escapes are kept, and control characters are escaped.
    fn string(&mut self) -> Result<()> {
        let mut token = String::from('"');
        let mut characters = self.rest().char_indices().skip(1);
        while let Some((at, c)) = characters.next() {
            match c {
                '"' => {
                    self.take(at + 1, token + "\"");
                    return Ok(());
                }
                '\\' => match characters.next() {
                    Some((_, escaped)) if "\"\\/bfnrtu".contains(escaped) => {
                        token.extend(['\\', escaped]);
                    }
                    Some((escaped_at, escaped)) => {
                        let span = self.at + at..self.at + escaped_at + escaped.len_utf8();
                        let found = quoted(&self.line[span.clone()]);
                        let valid = "\\\" \\\\ \\/ \\b \\f \\n \\r \\t and \\uNNNN";
                        let message =
                            format!("{found} is not an escape of JSON; valid are {valid}");
                        return Err(ParseError::new(span, message));
                    }
                    None => break,
                },
                c if is_control(c) => token.push_str(&format!("\\u{:04x}", u32::from(c))),
                c => token.push(c),
            }
        }
        Err(ParseError::new(self.at..self.line.len(), "the closing \" is missing"))
    }
}
