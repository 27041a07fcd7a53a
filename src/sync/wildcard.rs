//! Matches the patterns of `sync --exclude`, with the wildcards of rsync: `?`, `*`, `**`, classes
//! and escapes. They match bytes, not characters.
//!
//! No glob library is used, because those differ from rsync in `**` inside a name, in classes and
//! in escapes. Any difference could make `--delete` remove a file that the user has excluded.

/// A pattern that must match all of a text.
#[derive(Clone, Debug)]
pub(crate) struct Wildcard(Vec<Token>);

#[derive(Clone, Debug)]
enum Token {
    Byte(u8),
    /// `?` or a class such as `[a-z]`: one byte other than `/` whose entry in the table is `true`.
    OneOf(Box<[bool; 256]>),
    /// `*`: any number of bytes other than `/`.
    InName,
    /// `**`: any number of bytes.
    Anything,
}

const UNCLOSED: &str = "a `[` has no `]`; write `\\[` for the character itself";

impl Wildcard {
    /// Parses a pattern. As in rsync, a backslash is an escape only if the pattern contains a `*`,
    /// `?` or `[`.
    ///
    /// # Errors
    /// If the pattern is one that rsync accepts but that never matches.
    pub(crate) fn parse(pattern: &[u8]) -> Result<Self, String> {
        let has_wildcards = pattern.iter().any(|byte| b"*?[".contains(byte));
        let mut tokens = Vec::new();
        let mut rest = pattern;
        while let Some(&byte) = rest.split_off_first() {
            tokens.push(match byte {
                b'\\' if has_wildcards => {
                    Token::Byte(*rest.split_off_first().ok_or("it ends with a backslash")?)
                }
                b'?' => Token::OneOf(Box::new([true; 256])),
                b'[' => Token::OneOf(Box::new(read_class(&mut rest)?)),
                b'*' if rest.starts_with(b"*") => {
                    while let Some(after) = rest.strip_prefix(b"*") {
                        rest = after;
                    }
                    Token::Anything
                }
                b'*' => Token::InName,
                byte => Token::Byte(byte),
            });
        }
        Ok(Self(tokens))
    }

    /// Returns whether the pattern matches all of `text`. This uses dynamic programming instead of
    /// backtracking, so it takes O(pattern length × text length) time.
    pub(crate) fn matches(&self, text: &[u8]) -> bool {
        // Fast path: most patterns end in a literal byte, and most texts end in a different one.
        if matches!(self.0.last(), Some(Token::Byte(last)) if text.last() != Some(last)) {
            return false;
        }

        // `reached[n]` says whether the tokens so far can match the first `n` bytes.
        let mut reached = vec![false; text.len() + 1];
        reached[0] = true;
        for token in &self.0 {
            if matches!(token, Token::InName | Token::Anything) {
                // A star may match nothing, or extend any match by one byte after another.
                for (at, byte) in text.iter().enumerate() {
                    reached[at + 1] |= reached[at] && token.accepts(*byte);
                }
            } else {
                // The token consumes exactly one byte. Going backwards reads each old value before
                // it is overwritten.
                for (at, byte) in text.iter().enumerate().rev() {
                    reached[at + 1] = reached[at] && token.accepts(*byte);
                }
                reached[0] = false;
            }
            if !reached.contains(&true) {
                return false;
            }
        }
        reached[text.len()]
    }
}

impl Token {
    /// Returns whether this token can consume `byte`.
    fn accepts(&self, byte: u8) -> bool {
        match self {
            Self::Byte(literal) => byte == *literal,
            Self::OneOf(table) => byte != b'/' && table[usize::from(byte)],
            Self::InName => byte != b'/',
            Self::Anything => true,
        }
    }
}

/// Reads a character class, from after its `[` through its `]`. Returns which bytes it matches.
fn read_class(rest: &mut &[u8]) -> Result<[bool; 256], String> {
    let input = *rest;
    let is_negated = matches!(rest.first(), Some(b'!' | b'^'));
    if is_negated {
        *rest = &rest[1..];
    }

    let mut table = [false; 256];
    // The previous byte, if a `-` after it would form a range.
    let mut range_start = None;
    // Each iteration reads a named class such as `[:digit:]`, the `-z` of a range `a-z`, or a
    // single byte. The closing `]` is checked only afterwards, because the first member may be a
    // `]`.
    loop {
        if let Some(name) = class_name(rest) {
            let is_member = named_class(name)?;
            for byte in (0..=u8::MAX).filter(is_member) {
                table[usize::from(byte)] = true;
            }
            *rest = &rest[name.len() + "[::]".len()..];
            range_start = None;
        } else if let (Some(first), [b'-', next, ..]) = (range_start, *rest)
            && *next != b']'
        {
            *rest = &rest[1..];
            range_start = None;
            for byte in first..=member(rest)? {
                table[usize::from(byte)] = true;
            }
        } else {
            let byte = member(rest)?;
            table[usize::from(byte)] = true;
            range_start = Some(byte);
        }

        if let Some(after) = rest.strip_prefix(b"]") {
            *rest = after;
            break;
        }
    }

    let consumed = &input[..input.len() - rest.len()];
    if str::from_utf8(consumed).is_ok_and(|text| !text.is_ascii()) {
        let reason = "a `[...]` class matches one byte, but a non-ASCII character has several; \
             write a separate pattern for each such character";
        return Err(reason.to_owned());
    }
    Ok(table.map(|is_member| is_member != is_negated))
}

/// Reads one byte of a class, which may be escaped.
fn member(rest: &mut &[u8]) -> Result<u8, &'static str> {
    *rest = rest.strip_prefix(b"\\").unwrap_or(rest);
    rest.split_off_first().copied().ok_or(UNCLOSED)
}

/// Returns the name of the named class that `text` begins with, such as `digit` for `[:digit:]`.
fn class_name(text: &[u8]) -> Option<&[u8]> {
    let inner = text.strip_prefix(b"[:")?;
    let end = inner.iter().position(|byte| *byte == b']')?;
    inner[..end].strip_suffix(b":")
}

/// Returns the test for membership in the named class `[:name:]`.
fn named_class(name: &[u8]) -> Result<fn(&u8) -> bool, String> {
    Ok(match name {
        b"alnum" => u8::is_ascii_alphanumeric,
        b"alpha" => u8::is_ascii_alphabetic,
        b"blank" => |byte| b" \t".contains(byte),
        b"cntrl" => u8::is_ascii_control,
        b"digit" => u8::is_ascii_digit,
        b"graph" => u8::is_ascii_graphic,
        b"lower" => u8::is_ascii_lowercase,
        b"print" => |byte| (b' '..=b'~').contains(byte),
        b"punct" => u8::is_ascii_punctuation,
        b"space" => |byte| b" \t\n\x0b\x0c\r".contains(byte),
        b"upper" => u8::is_ascii_uppercase,
        b"xdigit" => u8::is_ascii_hexdigit,
        _ => return Err(format!("there is no class `[:{}:]`", name.escape_ascii())),
    })
}
