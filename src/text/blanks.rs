//! Text that was pasted from a web page or a word processor often has unusual spaces. These
//! functions treat them like plain spaces when they trim a text, or split it into words or the
//! items of a list.

/// Returns whether a character is a *blank*: a space, a tab, or an unusual or invisible space from
/// a web page or a word processor, such as a no-break or zero-width space. A line ending is not a
/// blank.
pub fn is_blank(character: char) -> bool {
    // The zero-width space, the word joiner and the byte order mark are not Unicode white space.
    let is_invisible = matches!(character, '\u{200b}' | '\u{2060}' | '\u{feff}');
    // Excluding control characters excludes the line endings, but also the tab.
    let is_space = character.is_whitespace() && !character.is_control();
    character == '\t' || is_invisible || is_space
}

/// Returns whether a character is a blank or any other white space, such as a line ending.
fn is_gap(character: char) -> bool {
    is_blank(character) || character.is_whitespace()
}

/// Removes blanks and line endings from both ends.
pub fn trim(text: &str) -> &str {
    text.trim_matches(is_gap)
}

/// Splits at blanks and line endings.
pub fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(is_gap).filter(|word| !word.is_empty())
}

/// Splits a list into its items, at commas, semicolons and blanks. Blanks around `=` do not split,
/// so `1 = a` is one item.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', ';']).flat_map(|mut rest| {
        std::iter::from_fn(move || {
            rest = trim(rest);

            // The next item ends at the first gap that is not next to a `=`.
            let separates = |&(at, _): &(usize, &str)| {
                !trim(&rest[..at]).ends_with('=') && !trim(&rest[at..]).starts_with('=')
            };
            let end = rest.match_indices(is_gap).find(separates).map_or(rest.len(), |(at, _)| at);
            let (item, after_item) = rest.split_at(end);
            rest = after_item;
            (!item.is_empty()).then_some(item)
        })
    })
}

/// Replaces the non-ASCII blanks, which TOML and JSON reject, with spaces. Quoted strings and
/// comments stay unchanged.
pub fn plain_blanks(text: &str) -> String {
    // Inside a string or a comment, this is the character that will end it.
    let mut terminator = None;
    let mut escaped = false;
    let replace = |character: char| {
        match (terminator, character) {
            _ if escaped => escaped = false,
            (Some('"'), '\\') => escaped = true,
            (Some(expected), _) if expected == character => terminator = None,
            (None, '"' | '\'') => terminator = Some(character),
            (None, '#') => terminator = Some('\n'),
            (None, _) if !character.is_ascii() && is_blank(character) => return ' ',
            _ => {}
        }
        character
    };
    text.chars().map(replace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_have_any_separator() {
        for text in ["a,b,c", " a , b,c, ", "a b\u{a0}c", "a; b;c", "a,\n b,\r\n c\u{200b}"] {
            assert_eq!(list(text).collect::<Vec<_>>(), ["a", "b", "c"], "{text:?}");
        }
        assert_eq!(list("1 = a:1  2=b:2,3 =c").collect::<Vec<_>>(), ["1 = a:1", "2=b:2", "3 =c"]);
        assert_eq!(list(" , ").count(), 0);
    }

    #[test]
    fn quoted_blanks_stay() {
        let with = |text: &str| text.replace('_', "\u{a0}");
        assert_eq!(
            plain_blanks(&with("# it's\na_=_\"x\\\"_y\"_\nb_= 'x_\\'_")),
            with("# it's\na = \"x\\\"_y\" \nb = 'x_\\' ")
        );
    }
}
