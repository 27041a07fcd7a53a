//! The parser of the console language reads a line from left to right through a [`Cursor`], which
//! resolves quotes, escapes and variables as it goes.
//!
//! There is no separate tokenizer, because the meaning of a character depends on the keyword before
//! it: `->` connects two servers but may occur in a file's name, and the text of an `append` is
//! taken verbatim.
//!
//! A *blank* is a character for which `is_blank` holds, such as a space, a tab or a no-break space.
//! A *remark* is a note for the user on how a questionable part of the line was interpreted.
//!
//! The methods named `eat_*` consume something if it comes next, and report whether it did. Those
//! named `expect_*` fail if it does not come next. A parameter `what` describes the expected input
//! for error messages, such as "a path".

use std::ops::Range;

use jangada_text::is_blank;

use super::error::{ParseError, quoted};
use super::json::Json;
use super::remark::Remark;
use super::statement::{Value, Variables};
use super::{keywords, remark};

/// The longest line, in bytes.
pub const MAX_LINE: usize = 64 * 1024;

pub(crate) type Result<T> = std::result::Result<T, ParseError>;

/// A word of the line, with quotes, escapes and variables resolved.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Token {
    pub(crate) text: String,
    /// The word's range of bytes in the line.
    pub(crate) span: Range<usize>,
}

impl Token {
    /// Creates an error that points at this word.
    pub(crate) fn error(&self, message: impl Into<String>) -> ParseError {
        ParseError::new(self.span.clone(), message)
    }
}

/// A position in a line of the console language. A parser looks ahead by cloning the cursor.
#[derive(Clone)]
pub(crate) struct Cursor<'a> {
    line: &'a str,
    /// The byte offset of the next character.
    at: usize,
    variables: &'a Variables,
    /// Whether `;` ends a word, as it does between the commands of a `batch`.
    semicolon_ends_word: bool,
    /// Whether a no-break space between two letters ends a word, as a space does.
    any_blank_ends_word: bool,
    /// Whether blanks separate the servers of a list, as commas do.
    blanks_separate_servers: bool,
    remarks: Vec<Remark>,
}

impl<'a> Cursor<'a> {
    /// Starts at the beginning of a line. A line ending after it is ignored. Fails if the line is
    /// too long or contains a control character other than the tab.
    pub(crate) fn new(line: &'a str, variables: &'a Variables) -> Result<Self> {
        let line = line.strip_suffix('\n').unwrap_or(line);
        let line = line.strip_suffix('\r').unwrap_or(line);

        if line.len() > MAX_LINE {
            let message = format!(
                "the line has {} bytes; the limit is {MAX_LINE}. Put long text into a file, and \
                 use `append FILE @PATH`",
                line.len()
            );
            return Err(ParseError::new(0..0, message));
        }
        if let Some((at, c)) = line.char_indices().find(|&(_, c)| c.is_control() && c != '\t') {
            let message = format!(
                "the control character U+{:04X} is not allowed in a line; write bytes as \\xNN \
                 inside double quotes",
                u32::from(c)
            );
            return Err(ParseError::new(at..at + c.len_utf8(), message));
        }

        Ok(Self {
            line,
            at: 0,
            variables,
            semicolon_ends_word: false,
            any_blank_ends_word: false,
            blanks_separate_servers: false,
            remarks: Vec::new(),
        })
    }

    /// Parses the rest of the line with `parse`. A blank can have several meanings, so this makes
    /// up to three attempts, and returns the first that succeeds:
    ///
    /// 1. Only a space or a tab ends a word. A no-break space inside a word belongs to the word,
    ///    because the name of a file may contain one.
    /// 2. Every blank ends a word. This attempt is skipped if the line has only ASCII blanks.
    /// 3. Blanks also separate the servers of a list, so `crash 1 2` means `crash 1,2`. This comes
    ///    last because `1 2` may have another meaning: `speed 1 2` gives server 1 a latency of 2
    ///    ms.
    ///
    /// Returns the parsed value, and the remarks of the successful attempt.
    pub(crate) fn read<T>(
        mut self,
        parse: impl Fn(&mut Self) -> Result<T>,
    ) -> Result<(T, Vec<Remark>)> {
        let start = self.clone();
        let mut parsed = parse(&mut self);
        if parsed.is_err() && self.line.contains(|c: char| !c.is_ascii() && is_blank(c)) {
            self = Self { any_blank_ends_word: true, ..start.clone() };
            parsed = parse(&mut self);
        }
        if parsed.is_err() {
            let any_blank_ends_word = self.any_blank_ends_word;
            self = Self { blanks_separate_servers: true, any_blank_ends_word, ..start };
            // If this attempt fails too, report the earlier error.
            parsed = parse(&mut self).or(parsed);
        }

        match parsed {
            Ok(value) => Ok((value, self.remarks)),
            // If the line has a typographic quote or dash, name that as the likely cause.
            Err(error) => Err(remark::blame_lookalike(self.line, error)),
        }
    }

    /// Records a remark, if there is one.
    pub(crate) fn remark(&mut self, remark: Option<Remark>) {
        if let Some(remark) = remark {
            self.remarks.push(remark);
        }
    }

    pub(crate) fn variables(&self) -> &'a Variables {
        self.variables
    }

    /// Makes `;` end a word from here on, because several commands follow.
    pub(crate) fn end_words_at_semicolon(&mut self) {
        self.semicolon_ends_word = true;
    }

    pub(crate) fn semicolon_ends_word(&self) -> bool {
        self.semicolon_ends_word
    }

    /// Returns whether the part of the line that was consumed contains a comma.
    pub(crate) fn has_comma(&self) -> bool {
        self.line[..self.at].contains(',')
    }

    /// Returns a copy of this cursor that reads `1 2` as a list of servers, like `1,2`.
    pub(crate) fn with_blanks_between_servers(&self) -> Self {
        Self { blanks_separate_servers: true, ..self.clone() }
    }

    pub(crate) fn blanks_separate_servers(&self) -> bool {
        self.blanks_separate_servers
    }

    /// Removes a question mark from the end of the line.
    pub(crate) fn ignore_question_mark(&mut self) {
        let line = self.line.trim_end_matches(is_blank);
        self.line = line.strip_suffix('?').unwrap_or(self.line);
    }

    fn ends_word(&self, c: char) -> bool {
        matches!(c, ' ' | '\t')
            || (self.any_blank_ends_word && is_blank(c))
            || (self.semicolon_ends_word && c == ';')
    }

    fn rest(&self) -> &'a str {
        &self.line[self.at..]
    }

    /// Skips blanks, and returns the byte offset at which the next word starts.
    pub(crate) fn position(&mut self) -> usize {
        self.skip_blanks();
        self.at
    }

    /// Returns the span that was consumed since `start`, without trailing blanks.
    pub(crate) fn span_since(&self, start: usize) -> Range<usize> {
        start..start + self.line[start..self.at].trim_end_matches(is_blank).len()
    }

    fn skip_blanks(&mut self) {
        self.at = self.line.len() - self.rest().trim_start_matches(is_blank).len();
    }

    /// Skips blanks, and returns whether the rest of the line is empty or a comment.
    pub(crate) fn at_end(&mut self) -> bool {
        self.skip_blanks();
        self.rest().is_empty() || self.rest().starts_with('#')
    }

    pub(crate) fn expect_end(&mut self) -> Result<()> {
        if self.at_end() { Ok(()) } else { Err(self.expected("the end of the line")) }
    }

    /// Creates an error that says what was expected, and what was found instead.
    pub(crate) fn expected(&mut self, what: &str) -> ParseError {
        if self.at_end() {
            return ParseError::new(self.at..self.at, format!("expected {what}"));
        }
        let span = self.at..self.at + self.peek_word().len();
        let found = quoted(&self.line[span.clone()]);
        ParseError::new(span, format!("expected {what}, found {found}"))
    }

    /// Returns the raw text of the next word, without consuming it. While `;` ends words, it also
    /// counts as a word of its own.
    fn peek_word(&self) -> &'a str {
        let rest = self.rest();
        match rest.find(|c| self.ends_word(c)).unwrap_or(rest.len()) {
            0 if rest.starts_with(';') => &rest[..1],
            length => rest[..length].trim_end_matches(is_blank),
        }
    }

    /// Consumes this symbol if it comes next. No blank is needed after it.
    pub(crate) fn eat_symbol(&mut self, symbol: &str) -> bool {
        self.skip_blanks();
        let found = self.rest().starts_with(symbol);
        if found {
            self.at += symbol.len();
        }
        found
    }

    /// Consumes this keyword if it comes next, ignoring case. A quoted word is never a keyword.
    pub(crate) fn eat_keyword(&mut self, keyword: &str) -> bool {
        self.skip_blanks();
        let found = self.peek_word().eq_ignore_ascii_case(keyword);
        if found {
            self.at += keyword.len();
        }
        found
    }

    pub(crate) fn expect_keyword(&mut self, keyword: &str) -> Result<()> {
        if self.eat_keyword(keyword) { Ok(()) } else { Err(self.expected(&format!("`{keyword}`"))) }
    }

    /// If this keyword comes next, consumes it, and parses what follows it.
    pub(crate) fn optional<T>(
        &mut self,
        keyword: &str,
        parse: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<Option<T>> {
        if self.eat_keyword(keyword) { parse(self).map(Some) } else { Ok(None) }
    }

    /// Consumes one of these keywords if it comes next, and returns what it stands for.
    pub(crate) fn eat_one_of<T: Copy>(&mut self, keywords: &[(&str, T)]) -> Option<T> {
        keywords.iter().find(|(word, _)| self.eat_keyword(word)).map(|(_, meaning)| *meaning)
    }

    /// Consumes the next word. `what` names it in error messages.
    pub(crate) fn next_word(&mut self, what: &str) -> Result<Token> {
        if self.at_end() || (self.semicolon_ends_word && self.rest().starts_with(';')) {
            return Err(self.expected(what));
        }
        let start = self.at;
        let bytes = if self.rest().starts_with('"') {
            self.double_quoted()?
        } else if self.rest().starts_with('\'') {
            self.single_quoted()?
        } else {
            let word = self.peek_word();
            self.remark(remark::on_bare_word(word));
            self.bare(|cursor, _| cursor.at < start + word.len())?
        };
        let span = start..self.at;
        let text = String::from_utf8(bytes).map_err(|_| {
            ParseError::new(span.clone(), format!("{what} must be text, and this is not UTF-8"))
        })?;
        Ok(Token { text, span })
    }

    /// Consumes a value that may consist of several words, such as `500 ms`. It takes the longest
    /// run of words that `parse` accepts. Returns the value, and those words as one token.
    pub(crate) fn value<T>(
        &mut self,
        what: &str,
        parse: impl Fn(&str) -> std::result::Result<T, String>,
    ) -> Result<(T, Token)> {
        /// The number of words in the longest value, such as `150 ms .. 300 ms`.
        const MAX_WORDS: usize = 5;

        // Try the first word, then the first two, and so on. `best` is the result for the longest
        // run that is accepted, or else the error to report.
        let mut token = self.next_word(what)?;
        let mut best = (parse(&token.text), token.clone());
        let mut ahead = self.clone();
        for count in 2..=MAX_WORDS {
            let Ok(next) = ahead.next_word(what) else { break };
            token.text = format!("{} {}", token.text, next.text);
            token.span.end = next.span.end;
            let parsed = parse(&token.text);
            // A unit of time belongs to the number before it, even if `parse` refuses the pair. For
            // `wait 25 h`, the error must say that the duration is too long. Otherwise the parser
            // would accept `25` as seconds, and then complain about a stray `h`.
            let is_number_with_unit = count == 2 && jangada_text::is_unit_of_time(&next.text);
            if parsed.is_ok() || is_number_with_unit {
                best = (parsed, token.clone());
                self.at = ahead.at;
            }
        }

        match best {
            (Ok(value), token) => Ok((value, token)),
            (Err(message), token) => Err(token.error(message)),
        }
    }

    /// Consumes the name of the variable that a `let` defines. It is written without a `$`.
    pub(crate) fn variable_name(&mut self) -> Result<String> {
        self.skip_blanks();
        let name = &self.rest()[..name_length(self.rest())];
        if name.is_empty() {
            return Err(self.expected("a name: a letter or _, then letters, digits and _"));
        }
        self.at += name.len();
        Ok(name.to_owned())
    }

    /// Consumes one element of a list of servers: letters, digits, `_` and variables.
    pub(crate) fn next_element(&mut self) -> Result<Token> {
        self.skip_blanks();
        let start = self.at;
        let bytes = self.bare(|_, c| c.is_alphanumeric() || c == '_' || c == '$')?;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        Ok(Token { text, span: start..self.at })
    }

    /// Consumes the rest of the line verbatim. Fails if it is empty.
    ///
    /// The text begins after the separator from the previous word, which is one blank of any kind
    /// and then any spaces and tabs. A no-break space after that separator is part of the text.
    pub(crate) fn verbatim(&mut self, what: &str) -> Result<Token> {
        let rest = self.rest();
        let text = rest.strip_prefix(is_blank).unwrap_or(rest).trim_start_matches([' ', '\t']);
        self.at = self.line.len();
        if text.is_empty() {
            return Err(self.expected(what));
        }
        Ok(Token { text: text.to_owned(), span: self.at - text.len()..self.at })
    }

    /// Consumes a double-quoted text, if one comes next.
    pub(crate) fn quoted_bytes(&mut self) -> Result<Option<Vec<u8>>> {
        self.skip_blanks();
        if self.rest().starts_with('"') { self.double_quoted().map(Some) } else { Ok(None) }
    }

    /// Consumes a JSON value. It may also be written in the style of Rust, as in `Deposit(ada, 5)`.
    pub(crate) fn json(&mut self) -> Result<Json> {
        let (json, end) = Json::scan(self.line, self.at)?;
        self.at = end;
        Ok(json)
    }

    /// Returns whether a word begins exactly at the cursor, without a blank before it.
    pub(crate) fn touches_word(&self) -> bool {
        self.rest().starts_with(|c| !is_blank(c) && !self.ends_word(c))
    }

    fn next_char(&mut self) -> Option<char> {
        let c = self.rest().chars().next()?;
        self.at += c.len_utf8();
        Some(c)
    }

    /// Consumes unquoted characters for as long as `belongs` holds, and expands variables in them.
    fn bare(&mut self, belongs: impl Fn(&Self, char) -> bool) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while self.rest().starts_with(|c| belongs(self, c)) {
            match self.variable()? {
                Some(value) => bytes.extend(value.into_bytes()),
                None => self.push_char(&mut bytes),
            }
        }
        Ok(bytes)
    }

    /// Consumes one character, and appends its UTF-8 encoding to `bytes`.
    fn push_char(&mut self, bytes: &mut Vec<u8>) {
        if let Some(c) = self.next_char() {
            bytes.extend(c.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }

    /// Consumes `$name` or `${name}` if it comes next, and returns the variable's value. Otherwise
    /// it returns `None`, and any `$` is left to be read as a literal character. Fails if the
    /// variable is not defined.
    fn variable(&mut self) -> Result<Option<String>> {
        let Some(after_dollar) = self.rest().strip_prefix('$') else { return Ok(None) };
        let has_braces = after_dollar.starts_with('{');
        let from_name = after_dollar.strip_prefix('{').unwrap_or(after_dollar);
        let name = &from_name[..name_length(from_name)];
        let lacks_closing_brace = has_braces && !from_name[name.len()..].starts_with('}');
        if name.is_empty() || lacks_closing_brace {
            return Ok(None);
        }

        let punctuation = if has_braces { "${}" } else { "$" };
        let span = self.at..self.at + punctuation.len() + name.len();
        match self.variables.get(name) {
            Some(value) => {
                self.at = span.end;
                Ok(Some(match value {
                    Value::File(uuid) => uuid.to_string(),
                    Value::Server(server) => server.to_string(),
                }))
            }
            None => {
                let known = self.variables.keys().map(String::as_str);
                let advice = match keywords::nearest(name, known) {
                    Some(near) => format!("did you mean `${near}`?"),
                    None => format!("give it a value first, as in `let {name} = leader`"),
                };
                let message = format!("there is no variable {}; {advice}", quoted(name));
                Err(ParseError::new(span, message))
            }
        }
    }

    /// Consumes a single-quoted text, in which every character is literal.
    fn single_quoted(&mut self) -> Result<Vec<u8>> {
        let inside = &self.rest()[1..];
        let Some(length) = inside.find('\'') else { return Err(self.unclosed(self.at, '\'')) };
        // Skip the text and both quotes.
        self.at += length + 2;
        self.after_quote()?;
        Ok(inside.as_bytes()[..length].to_vec())
    }

    /// Consumes a double-quoted text, in which escapes and variables are expanded.
    fn double_quoted(&mut self) -> Result<Vec<u8>> {
        let start = self.at;
        self.at += 1;
        let mut bytes = Vec::new();
        loop {
            if let Some(value) = self.variable()? {
                bytes.extend(value.into_bytes());
                continue;
            }
            match self.rest().chars().next() {
                None => return Err(self.unclosed(start, '"')),
                Some('"') => {
                    self.at += 1;
                    self.after_quote()?;
                    return Ok(bytes);
                }
                Some('\\') => bytes.push(self.escape()?),
                Some(_) => self.push_char(&mut bytes),
            }
        }
    }

    /// Consumes an escape sequence such as `\n`, and returns the byte that it stands for.
    fn escape(&mut self) -> Result<u8> {
        let start = self.at;
        self.at += 1;
        let byte = match self.next_char() {
            Some('n') => Some(b'\n'),
            Some('r') => Some(b'\r'),
            Some('t') => Some(b'\t'),
            Some('\\') => Some(b'\\'),
            Some('"') => Some(b'"'),
            Some('$') => Some(b'$'),
            Some('x') => self.hex_digit().zip(self.hex_digit()).map(|(high, low)| high << 4 | low),
            _ => None,
        };
        byte.ok_or_else(|| {
            let span = start..self.at;
            let found = quoted(&self.line[span.clone()]);
            let message = format!(
                "{found} is not an escape; valid are \\n \\r \\t \\\\ \\\" \\$ and \\xNN with two \
                 hexadecimal digits"
            );
            ParseError::new(span, message)
        })
    }

    /// Consumes a hexadecimal digit if one comes next, and returns its value.
    fn hex_digit(&mut self) -> Option<u8> {
        let digit = self.rest().chars().next()?.to_digit(16)?;
        self.at += 1;
        u8::try_from(digit).ok()
    }

    /// Checks that no word begins directly after a closing quote.
    fn after_quote(&mut self) -> Result<()> {
        if self.touches_word() {
            let span = self.at..self.at + self.peek_word().len();
            return Err(ParseError::new(span, "a space must follow the closing quote"));
        }
        Ok(())
    }

    /// Returns the error for a `quote` that opens at the offset `start`, and is never closed.
    fn unclosed(&self, start: usize, quote: char) -> ParseError {
        ParseError::new(start..self.line.len(), format!("the closing {quote} is missing"))
    }
}

/// Returns the length of the variable name at the start of `text`: an ASCII letter or `_`, then
/// ASCII letters, digits and `_`.
pub(crate) fn name_length(text: &str) -> usize {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return 0;
    }
    text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len())
}
