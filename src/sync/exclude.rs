//! Parses the rules of `sync --exclude` and `--exclude-from`, and decides which paths they exclude.
//!
//! Rules have the same meaning as in rsync. A rule that can never match, or is probably a mistake,
//! is rejected, because `--delete` would delete the files that it was meant to protect.

use std::path::Path;

use jangada_text::{Limits, Line, Lines};

use crate::wildcard::Wildcard;

/// The exclude and include rules of a transfer. The first rule that matches a path decides whether
/// the path is excluded. Paths are relative to the root folder of the transfer.
#[derive(Default)]
pub struct Rules(Vec<Rule>);

struct Rule {
    /// Whether the rule begins with `+ `, and so exempts the paths that it matches from later
    /// rules.
    includes: bool,
    wildcard: Wildcard,
    start: Start,
    /// Whether the pattern ends in `/`, and so matches only folders.
    only_folders: bool,
    /// Whether the pattern ends in `***`. The pattern `a/***` matches the folder `a` itself, too.
    with_folder: bool,
}

/// Where in a path a match may begin. A match always extends to the end of the path.
enum Start {
    /// At the beginning of the path. This is for a pattern that begins with `/`.
    Top,
    /// At an extra `/` that is prepended to the path. This is for a pattern that begins with `**`,
    /// so that `**/a` also matches the path `a`.
    BeforeTop,
    /// At the path component that is followed by this many `/`. The pattern `a/b` has one, so it is
    /// matched against the last two components.
    FromEnd(usize),
    /// At any path component. This is for a pattern that has `**` after its beginning.
    AnyName,
}

/// The maximum size of a file of patterns, and of one line in it. The limit on a line is that of
/// rsync, which drops longer lines.
const LIMITS: Limits = Limits { bytes: 1 << 20, line: 4095 };

impl Rules {
    /// Returns whether the rules exclude `path`. The caller must check its parent folders
    /// separately. The path of a folder ends in `/`.
    pub fn excludes(&self, path: &[u8]) -> bool {
        self.0.iter().find(|rule| rule.matches(path)).is_some_and(|rule| !rule.includes)
    }

    /// Adds a rule, or returns why the text is not a valid rule. A lone `!` removes all earlier
    /// rules.
    pub fn add(&mut self, text: &[u8]) -> Result<(), String> {
        if text == b"!" {
            self.0.clear();
            return Ok(());
        }
        let invalid = |why| format!("`{}` is not a pattern: {why}", String::from_utf8_lossy(text));
        self.0.push(Rule::parse(text).map_err(invalid)?);
        Ok(())
    }

    /// Adds the rule in each line of a file.
    pub fn add_file(&mut self, path: &Path) -> Result<(), String> {
        for line in Lines::open(path, LIMITS).map_err(|error| error.to_string())? {
            let line = line.map_err(|error| error.to_string())?;
            self.add_line(&line).map_err(|why| format!("line {}: {why}", line.number))?;
        }
        Ok(())
    }

    /// Adds the rule in one line of a file. Empty lines and comments are skipped.
    fn add_line(&mut self, Line { text, guessed: is_not_utf8, .. }: &Line) -> Result<(), String> {
        // Spaces around a pattern are probably a mistake. They are accepted in a line that has only
        // spaces, or that looks like an indented comment.
        let trimmed = jangada_text::trim(text);
        let has_stray_spaces = trimmed != text && !trimmed.is_empty() && !trimmed.starts_with('#');

        if text.is_empty() || text.starts_with(['#', ';']) {
            Ok(())
        } else if *is_not_utf8 {
            Err("it is not UTF-8; save the file as UTF-8, and write `?` for other bytes".to_owned())
        } else if has_stray_spaces {
            Err(format!(
                "`{text}` begins or ends with a space, which would be a part of the pattern; \
                 remove it, or write `[ ]`"
            ))
        } else {
            self.add(text.as_bytes())
        }
    }
}

impl Rule {
    fn parse(text: &[u8]) -> Result<Self, String> {
        if text.starts_with(b"!") {
            let reason = "`!` does not negate; put a rule `+ PATTERN` first for an exception, or \
                          write `[\\!]` for the character";
            return Err(reason.to_owned());
        }

        // Strip a leading `+ ` or `- ` and the outer slashes, and reject a pattern that can never
        // match.
        let includes = text.starts_with(b"+ ");
        let pattern = if includes || text.starts_with(b"- ") { &text[2..] } else { text };
        let path = pattern.strip_suffix(b"/").unwrap_or(pattern);
        let relative = path.strip_prefix(b"/").unwrap_or(path);
        if relative.is_empty() {
            return Err("it is empty".to_owned());
        }
        let names = || relative.split(|byte| *byte == b'/');
        if names().any(|name| matches!(name, b"" | b"." | b"..")) {
            let reason = "a pattern with `//`, or with `.` or `..` as a component, never \
                 matches; write `/a` for `a` at the top of the folder";
            return Err(reason.to_owned());
        }

        // The form of the pattern decides where in a path a match may begin.
        let start = match path {
            [b'/', ..] => Start::Top,
            [b'*', b'*', ..] => Start::BeforeTop,
            _ if path.windows(2).any(|pair| pair == b"**") => Start::AnyName,
            _ => Start::FromEnd(names().count() - 1),
        };
        Ok(Self {
            includes,
            wildcard: Wildcard::parse(relative)?,
            start,
            only_folders: pattern.ends_with(b"/"),
            with_folder: path.ends_with(b"***"),
        })
    }

    /// Returns whether the rule's pattern matches `path`, which ends in `/` for a folder.
    fn matches(&self, path: &[u8]) -> bool {
        // Match a folder without its trailing `/`. Only a pattern such as `a/***` needs the `/`, to
        // match the folder `a/` itself.
        let text = match path.strip_suffix(b"/") {
            None if self.only_folders => return false,
            Some(folder) if !self.with_folder => folder,
            _ => path,
        };

        // The suffixes of the path that begin at a component, longest first.
        let starts = (0..text.len()).filter(|at| *at == 0 || text[at - 1] == b'/');
        let mut suffixes = starts.map(|at| &text[at..]);
        match self.start {
            Start::Top => self.wildcard.matches(text),
            Start::BeforeTop => self.wildcard.matches(&[b"/", text].concat()),
            Start::FromEnd(slashes) => {
                suffixes.nth_back(slashes).is_some_and(|suffix| self.wildcard.matches(suffix))
            }
            Start::AnyName => suffixes.any(|suffix| self.wildcard.matches(suffix)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `tests/client/patterns.rs` compares many more with rsync itself.
    #[test]
    fn patterns_match_as_those_of_rsync() {
        for (pattern, matched, others) in [
            ("*.o", &["a.o", "x/.o", "x.o/"][..], &["a.oo", "o"][..]),
            ("target/", &["target/", "a/target/"], &["target", "my-target/"]),
            ("/target", &["target", "target/"], &["a/target"]),
            ("a/*", &["a/b/", "x/a/b"], &["a", "a/", "a/b/c"]),
            ("a/**/z", &["a/b/z", "x/a/b/c/z"], &["a/z", "a/bz"]),
            ("**/z", &["z", "a/z"], &["az"]),
            ("a/***", &["a/", "x/a/b/c"], &["a", "ab/"]),
            (".[^.]*", &[".env"], &["..a", "env"]),
            ("[]a-c[:digit:]-]", &["]", "b", "7", "-"], &["d", ":"]),
            (r"a\[1\]", &["a[1]"], &["a1"]),
            (r"a\b", &[r"a\b"], &["ab"]),
            ("caf??", &["café"], &["cafe", "cafés"]),
        ] {
            let rule = Rule::parse(pattern.as_bytes()).unwrap();
            assert!(matched.iter().all(|path| rule.matches(path.as_bytes())), "{pattern}");
            assert!(!others.iter().any(|path| rule.matches(path.as_bytes())), "{pattern}");
        }
    }

    #[test]
    fn patterns_that_would_spare_nothing_are_refused() {
        let wrong = ["", "/", "+ ", "[", "[]", "!a", "./a", "a//", r"*\", "[[:nine:]]", "[eé]"];
        for pattern in wrong {
            assert!(Rule::parse(pattern.as_bytes()).is_err(), "{pattern}");
        }
    }

    #[test]
    fn many_stars_do_not_take_exponential_time() {
        let rule = Rule::parse(format!("{}b*", "**a".repeat(100)).as_bytes()).unwrap();
        assert!(!rule.matches(&[b'a'; 1000]));
    }
}
