//! A minimal SQL tokenizer that follows SQLite's lexical rules. It is used to split a text into
//! statements, to check statements, and to parse the definition of an index.

use std::borrow::Cow;
use std::iter;
use std::ops::Range;

/// A word, a quoted text or name, or a single other character.
#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    text: &'a str,
    /// The byte offset of the token in the SQL.
    start: usize,
}

impl Token<'_> {
    /// Returns whether the token is this keyword or punctuation, ignoring case.
    pub(super) fn is(&self, text: &str) -> bool {
        self.text.eq_ignore_ascii_case(text)
    }

    pub(super) fn is_any(&self, texts: &[&str]) -> bool {
        texts.iter().any(|text| self.is(text))
    }

    /// Returns whether SQLite can read the token as this name. SQLite also accepts a string literal
    /// as a name.
    pub(super) fn names(&self, name: &str) -> bool {
        self.as_name().eq_ignore_ascii_case(name)
    }

    /// Returns whether SQLite can read the token as one of these names.
    pub(super) fn names_any(&self, names: impl IntoIterator<Item = impl AsRef<str>>) -> bool {
        let unquoted = self.as_name();
        names.into_iter().any(|name| unquoted.eq_ignore_ascii_case(name.as_ref()))
    }

    /// Returns whether the token is a word or a quoted name, rather than a literal or an operator.
    pub(super) fn is_name(&self) -> bool {
        let first = self.text.as_bytes()[0];
        matches!(first, b'"' | b'`' | b'[') || (is_in_word(first) && !first.is_ascii_digit())
    }

    /// Returns whether SQLite can read the token as a name that begins with `prefix`.
    pub(super) fn has_name_prefix(&self, prefix: &str) -> bool {
        self.as_name().get(..prefix.len()).is_some_and(|it| it.eq_ignore_ascii_case(prefix))
    }

    /// Returns the name that SQLite would read the token as, in lower case.
    pub(super) fn lower_case_name(&self) -> String {
        self.as_name().to_ascii_lowercase()
    }

    /// Returns the token without its quotes, and with doubled quotes unescaped.
    fn as_name(&self) -> Cow<'_, str> {
        match self.text.as_bytes() {
            [b'[', .., b']'] => self.within_quotes().into(),
            [first @ (b'\'' | b'"' | b'`'), .., last] if first == last => {
                let quote = &self.text[..1];
                let within = self.within_quotes();
                if within.contains(quote) {
                    return within.replace(&quote.repeat(2), quote).into();
                }
                within.into()
            }
            _ => self.text.into(),
        }
    }

    /// Returns the token in a form that does not depend on the case or the quoting of a name. A
    /// string literal is returned unchanged.
    pub(super) fn normalized(&self) -> String {
        match self.text.as_bytes() {
            [b'\'', ..] => self.text.to_owned(),
            [b'"' | b'`' | b'[', .., b'"' | b'`' | b']'] => {
                self.within_quotes().to_ascii_lowercase()
            }
            _ => self.text.to_ascii_lowercase(),
        }
    }

    fn within_quotes(&self) -> &str {
        &self.text[1..self.text.len() - 1]
    }

    /// Returns the byte range in the SQL from the start of this token to the end of `last`.
    pub(super) fn through(&self, last: &Self) -> Range<usize> {
        self.start..last.end()
    }

    fn end(&self) -> usize {
        self.start + self.text.len()
    }
}

/// Returns the tokens of `sql`, without white space and comments.
pub(super) fn tokens(sql: &str) -> impl Iterator<Item = Token<'_>> + Clone {
    let mut start = 0;
    let lexemes = iter::from_fn(move || {
        let rest = &sql[start..];
        let token = Token { text: &rest[..length_of_lexeme(rest)?], start };
        start = token.end();
        Some(token)
    });
    lexemes.filter(|it| !is_blank(it.text))
}

/// Returns the length in bytes of the token, comment or white space with which `sql` begins, or
/// `None` if `sql` is empty.
fn length_of_lexeme(sql: &str) -> Option<usize> {
    // Both closures search from the offset `from`, and return the length of `sql` if they find
    // nothing. `through` returns the offset just after the next `end`. `until` returns the offset
    // of the next byte for which `is_end` holds.
    let through = |from: usize, end: &str| {
        sql[from..].find(end).map_or(sql.len(), |at| from + at + end.len())
    };
    let until = |from: usize, is_end: fn(u8) -> bool| {
        sql.as_bytes()[from..].iter().position(|it| is_end(*it)).map_or(sql.len(), |at| from + at)
    };

    let first = sql.chars().next()?;
    Some(match first {
        '-' if sql.starts_with("--") => through(2, "\n"),
        '/' if sql.starts_with("/*") => through(2, "*/"),
        '[' => through(1, "]"),
        '\'' | '"' | '`' => {
            // Two quotes in a row stand for one.
            let mut length = through(1, &sql[..1]);
            while sql[length..].starts_with(first) {
                length = through(length + 1, &sql[..1]);
            }
            length
        }
        '$' | '@' | ':' | '#' => {
            // A named parameter may end with arbitrary characters in parentheses, as in `$a(;)`.
            let length = until(1, |it| !is_in_word(it) && it != b':');
            if sql[length..].starts_with('(') { through(length, ")") } else { length }
        }
        BYTE_ORDER_MARK => first.len_utf8(),
        _ if is_in_word(sql.as_bytes()[0]) => until(0, |it| !is_in_word(it)),
        _ => 1,
    })
}

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Returns whether `lexeme` is white space or a comment.
fn is_blank(lexeme: &str) -> bool {
    let is_space = |it: char| it.is_ascii_whitespace() || it == '\x0b' || it == BYTE_ORDER_MARK;
    lexeme.starts_with(is_space) || lexeme.starts_with("--") || lexeme.starts_with("/*")
}

fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$') || !byte.is_ascii()
}

/// Returns whether the first word of `sql` is one of `words`.
pub(super) fn begins_with(sql: &str, words: &[&str]) -> bool {
    tokens(sql).find(|it| !it.is(";")).is_some_and(|it| it.is_any(words))
}

/// Returns the statements of `sql`, each with its semicolon.
pub(super) fn statements(sql: &str) -> impl Iterator<Item = &str> {
    /// The keywords that can precede `TRIGGER` in a statement that creates a trigger.
    const BEFORE_TRIGGER: [&str; 6] = ["EXPLAIN", "QUERY", "PLAN", "CREATE", "TEMP", "TEMPORARY"];
    let mut rest = tokens(sql);
    iter::from_fn(move || {
        let first = rest.find(|it| !it.is(";"))?;
        let kind = iter::once(first).chain(rest.clone()).find(|it| !it.is_any(&BEFORE_TRIGGER));

        // The body of a trigger contains semicolons, so first skip to the `; END` that closes it.
        if kind.is_some_and(|it| it.is("TRIGGER")) {
            let mut previous = first;
            for token in rest.by_ref() {
                if previous.is(";") && token.is("END") {
                    break;
                }
                previous = token;
            }
        }
        let end = rest.find(|it| it.is(";")).map_or(sql.len(), |it| it.end());
        Some(&sql[first.start..end])
    })
}

/// Returns whether anything but semicolons follows the first statement.
pub(super) fn has_several_statements(sql: &str) -> bool {
    // The first test is a shortcut: without an inner semicolon, there is no need to tokenize.
    sql.trim_end_matches(';').contains(';') && statements(sql).nth(1).is_some()
}

/// The parts of a `CREATE INDEX` statement.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct IndexDefinition<'a> {
    /// The columns or expressions, without `ASC` and `DESC`.
    pub(super) keys: Vec<&'a str>,
    /// The `WHERE` clause of a partial index. For another index, it is blank.
    pub(super) condition: &'a str,
}

impl<'a> IndexDefinition<'a> {
    /// Parses a `CREATE INDEX` statement that SQLite has accepted.
    pub(super) fn parse(sql: &'a str) -> Self {
        let mut definition = Self::default();
        let mut key = Vec::new();
        let mut depth = 0;

        // Start after the parenthesis that opens the list of keys.
        for token in tokens(sql).skip_while(|it| !it.is("(")).skip(1) {
            // A key ends at a comma or a closing parenthesis outside any nested parentheses.
            let ends_key = depth <= 0 && (token.is(",") || token.is(")"));
            if !ends_key {
                depth += i32::from(token.is("(")) - i32::from(token.is(")"));
                key.push(token);
                continue;
            }

            // Drop the sort order. A key of one token is a column name, even if that is `asc`.
            if key.len() > 1 {
                key.pop_if(|last| last.is("ASC") || last.is("DESC"));
            }
            if let (Some(first), Some(last)) = (key.first(), key.last()) {
                definition.keys.push(&sql[first.through(last)]);
            }
            key.clear();
            if token.is(")") {
                definition.condition = &sql[token.end()..];
                break;
            }
        }
        definition
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_case_and_quoting_do_not_count_but_strings_do() {
        let normalized = |sql| Vec::from_iter(tokens(sql).map(|it| it.normalized()));
        let plain = normalized("create table é(a default 'It''s --')");
        assert_eq!(plain, ["create", "table", "é", "(", "a", "default", "'It''s --'", ")"]);
        assert_eq!(normalized("CREATE /* ' */ TABLE [é] -- (\r\n(`A` DEFAULT 'It''s --')"), plain);
    }

    #[test]
    fn statements_are_counted_as_by_sqlite() {
        let trigger =
            "create temp trigger t DELETE ON u BEGIN SELECT CASE WHEN 1 THEN 2 END; SELECT 3; end";
        for one in [
            "SELECT ';' -- ; a",
            ";SELECT [;]; /* b */ ;",
            "SELECT 1 AS trigger",
            "SELECT $a(';), :b::c(;);\u{feff}",
            trigger,
        ] {
            assert!(!has_several_statements(one), "{one}");
            assert!(has_several_statements(&format!("{one}\n; SELECT 4")), "{one}");
        }
    }

    #[test]
    fn an_index_is_split_into_its_keys_and_its_condition() {
        let sql = "CREATE INDEX \"(\" ON t (a DESC, substr(b, 1) || ',' ASC, desc) WHERE (c)";
        let keys = vec!["a", "substr(b, 1) || ','", "desc"];
        assert_eq!(IndexDefinition::parse(sql), IndexDefinition { keys, condition: " WHERE (c)" });
    }
}
