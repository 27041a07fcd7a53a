//! This module splits SQL into tokens, to count its statements, to compare two definitions, and to
//! take that of an index apart.

/// A word, a quoted text or name, or a single other character.
#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    text: &'a str,
    start: usize,
}

impl Token<'_> {
    pub(super) fn is(&self, text: &str) -> bool {
        self.text.eq_ignore_ascii_case(text)
    }

    /// Returns the token in a form that does not depend on the case or the quoting of a name.
    pub(super) fn normalized(&self) -> String {
        match self.text.as_bytes() {
            [b'\'', ..] => self.text.to_owned(),
            [b'"' | b'`' | b'[', .., b'"' | b'`' | b']'] => {
                self.text[1..self.text.len() - 1].to_ascii_lowercase()
            }
            _ => self.text.to_ascii_lowercase(),
        }
    }

    fn end(&self) -> usize {
        self.start + self.text.len()
    }
}

/// Returns the tokens of `sql`, without white space and comments.
pub(super) fn tokens(sql: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    let mut start = 0;
    while let Some(first) = sql[start..].chars().next() {
        let rest = &sql[start..];
        let through = |from: usize, end: &str| {
            rest[from..].find(end).map_or(rest.len(), |at| from + at + end.len())
        };
        let is_comment = rest.starts_with("--") || rest.starts_with("/*");
        let length = match first {
            '-' if is_comment => through(2, "\n"),
            '/' if is_comment => through(2, "*/"),
            '[' => through(1, "]"),
            '\'' | '"' | '`' => {
                // Two quotes in a row stand for one.
                let mut length = through(1, &rest[..1]);
                while rest[length..].starts_with(first) {
                    length = through(length + 1, &rest[..1]);
                }
                length
            }
            _ if is_in_word(first) => rest.find(|it| !is_in_word(it)).unwrap_or(rest.len()),
            _ => 1,
        };

        if !is_comment && !first.is_ascii_whitespace() {
            tokens.push(Token { text: &rest[..length], start });
        }
        start += length;
    }
    tokens
}

fn is_in_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '$') || !character.is_ascii()
}

/// Whether anything but semicolons follows the first statement.
pub(super) fn has_several_statements(sql: &str) -> bool {
    if !sql.trim_end_matches(';').contains(';') {
        return false;
    }
    let tokens = Vec::from_iter(tokens(sql).into_iter().skip_while(|it| it.is(";")));
    let is_prefix = |it: &&Token<'_>| {
        ["EXPLAIN", "QUERY", "PLAN", "CREATE", "TEMP", "TEMPORARY"].iter().any(|word| it.is(word))
    };

    // A trigger has semicolons of its own, and ends with `; END`.
    let is_trigger = tokens.iter().find(|it| !is_prefix(it)).is_some_and(|it| it.is("TRIGGER"));
    let end_of_body = tokens.windows(2).position(|it| it[0].is(";") && it[1].is("END"));
    let start = if is_trigger { end_of_body.map_or(tokens.len(), |it| it + 1) } else { 0 };
    tokens[start..].iter().skip_while(|it| !it.is(";")).any(|it| !it.is(";"))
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
    pub(super) fn parse(sql: &'a str) -> Self {
        let mut definition = Self::default();
        let mut key = Vec::new();
        let mut depth = 0;
        for token in tokens(sql).into_iter().skip_while(|it| !it.is("(")).skip(1) {
            if depth > 0 || !(token.is(",") || token.is(")")) {
                depth += i32::from(token.is("(")) - i32::from(token.is(")"));
                key.push(token);
                continue;
            }

            if key.len() > 1 {
                key.pop_if(|last| last.is("ASC") || last.is("DESC"));
            }
            if let (Some(first), Some(last)) = (key.first(), key.last()) {
                definition.keys.push(&sql[first.start..last.end()]);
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
        let normalized = |sql| Vec::from_iter(tokens(sql).iter().map(Token::normalized));
        let plain = normalized("create table é(a default 'It''s --')");
        assert_eq!(plain, ["create", "table", "é", "(", "a", "default", "'It''s --'", ")"]);
        assert_eq!(normalized("CREATE /* ' */ TABLE [é] -- (\r\n(`A` DEFAULT 'It''s --')"), plain);
    }

    #[test]
    fn statements_are_counted_as_by_sqlite() {
        let trigger =
            "create temp trigger t DELETE ON u BEGIN SELECT CASE WHEN 1 THEN 2 END; SELECT 3; end";
        for one in ["SELECT ';' -- ; a", ";SELECT [;]; /* b */ ;", "SELECT 1 AS trigger", trigger] {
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
