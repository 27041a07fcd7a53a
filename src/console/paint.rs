//! Decides whether a stream of the console gets colours, and adds their escape codes to text.

use std::env;
use std::fmt::Display;

/// When to colour.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[cfg_attr(unix, derive(clap::ValueEnum))]
pub enum ColorChoice {
    /// On a terminal, unless `NO_COLOR` is set or `TERM` is `dumb`.
    #[default]
    Auto,
    /// Everywhere.
    Always,
    /// Nowhere.
    Never,
}

/// Colours the text of one stream, or leaves it plain if the stream shows no colours.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Paint {
    on: bool,
}

/// A colour. Each one has a fixed meaning in the console.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Color {
    /// A leader; success.
    Green,
    /// An election.
    Yellow,
    /// Two servers believe that they lead, or two entries have the same index.
    Magenta,
    /// Something is down; an error.
    Red,
    /// A keyword of the language.
    Cyan,
    /// Less important than the rest.
    Grey,
    /// More important than the rest.
    Bold,
}

impl ColorChoice {
    /// Returns the [`Paint`] for a stream. `is_terminal` says whether that stream is a terminal.
    pub(crate) fn paint(self, is_terminal: bool) -> Paint {
        let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
        let is_dumb = env::var_os("TERM").is_some_and(|term| term == "dumb");
        let on = match self {
            Self::Always => true,
            Self::Never => false,
            Self::Auto => is_terminal && !is_set("NO_COLOR") && !is_dumb,
        };
        Paint { on }
    }
}

impl Paint {
    pub(crate) const PLAIN: Self = Self { on: false };

    #[cfg(test)]
    pub(crate) const COLORED: Self = Self { on: true };

    pub(crate) fn is_on(self) -> bool {
        self.on
    }

    /// Wraps `text` in the ANSI escape codes for `color`, or returns it plain if colours are off.
    pub(crate) fn paint(self, color: Color, text: impl Display) -> String {
        let code = match color {
            Color::Bold => 1,
            Color::Red => 31,
            Color::Green => 32,
            Color::Yellow => 33,
            Color::Magenta => 35,
            Color::Cyan => 36,
            Color::Grey => 90,
        };
        if self.on { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disabled_paint_adds_no_escape_codes() {
        assert_eq!(Paint::PLAIN.paint(Color::Red, "S1"), "S1");
        assert_eq!(Paint::COLORED.paint(Color::Red, "S1"), "\x1b[31mS1\x1b[0m");
        assert!(!ColorChoice::Auto.paint(false).is_on());
        assert!(ColorChoice::Always.paint(false).is_on());
        assert!(!ColorChoice::Never.paint(true).is_on());
    }
}
