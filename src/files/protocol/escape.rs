//! Escapes control characters in file names and other untrusted text, so that printing the text
//! cannot send commands to a terminal.

use std::borrow::Cow;

/// Escapes untrusted text for a terminal. This covers control characters except newlines and tabs,
/// and bidirectional text marks, which can disguise a name.
pub fn escape_control(text: &str) -> Cow<'_, str> {
    let needs_escape = |character: char| !matches!(character, '\n' | '\t') && is_control(character);
    if !text.contains(needs_escape) {
        return text.into();
    }
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if needs_escape(character) {
            shown.extend(character.escape_unicode());
        } else {
            shown.push(character);
        }
    }
    shown.into()
}

/// Returns whether a terminal interprets this character as an instruction, instead of showing it.
pub fn is_control(character: char) -> bool {
    // `char::is_control` does not include line separators and bidirectional text marks.
    matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') || character.is_control()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_terminal_control_characters() {
        for same in ["one\n\ttwo", "'a' \"b\" \\", "שלום, e\u{301}, 👩\u{200d}🚀"] {
            assert_eq!(escape_control(same), same);
        }
        assert_eq!(escape_control("\u{1b}[2J\r\u{7}"), "\\u{1b}[2J\\u{d}\\u{7}");
        assert_eq!(escape_control("a\u{202e}gnp.exe"), "a\\u{202e}gnp.exe");
    }
}
