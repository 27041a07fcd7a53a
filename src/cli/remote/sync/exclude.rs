//! The patterns of `--exclude`, as rsync has them.

use std::str::FromStr;

use glob::{MatchOptions, Pattern};

/// A pattern for paths below the folder.
#[derive(Clone, Debug)]
pub(super) struct Exclusion {
    pattern: Pattern,
    only_folders: bool,
}

const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};

impl FromStr for Exclusion {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = |why: &str| format!("`{}` is not a pattern: {why}", text.escape_debug());
        // Taken literally, they would exclude nothing, and `--delete` would go ahead.
        if ["!", "+ ", "- "].iter().any(|rule| text.starts_with(rule)) {
            return Err(wrong("there are no rules that begin with `!`, `+` or `-`"));
        }
        let path = text.trim_end_matches('/');
        let whole = match path.strip_prefix('/').or(path.strip_prefix("./")) {
            _ if path.is_empty() => return Err(wrong("it is empty")),
            Some(from_top) => from_top.to_owned(),
            None => format!("**/{path}"),
        };
        let pattern = Pattern::new(&whole).map_err(|error| wrong(error.msg))?;
        Ok(Self { pattern, only_folders: text.ends_with('/') })
    }
}

impl Exclusion {
    /// Whether it matches a path, or a folder that this is in. The path of a folder ends in `/`.
    pub(super) fn covers(&self, path: &str) -> bool {
        let matches = |path: &str| self.pattern.matches_with(path, OPTIONS);
        path.match_indices('/').any(|(end, _)| matches(&path[..end]))
            || (!self.only_folders && !path.ends_with('/') && matches(path))
    }
}

/// Parses a file with a pattern in each line. Empty lines and those that begin with `#` have none.
pub(super) fn parse_lines(text: &str) -> Result<Vec<Exclusion>, String> {
    let lines = (1..).zip(text.lines().map(jangada_text::trim));
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|(number, line)| line.parse().map_err(|why| format!("line {number}: {why}")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_those_of_rsync() {
        for (pattern, covered, spared) in [
            ("*.o", &["a.o", "x/.o", "x.o/b"][..], &["a.oo", "o"][..]),
            ("target", &["target", "a/target/", "target/b"], &["targets", "my-target"]),
            ("target/", &["target/", "a/target/b"], &["target", "a/target"]),
            ("/target", &["target/b"], &["a/target/b"]),
            ("./a/*.c", &["a/b.c"], &["a/b/c.c", "x/a/b.c"]),
            ("a/*", &["a/b/c", "x/a/b"], &["a", "a/"]),
            ("a/**/z", &["a/z", "a/b/c/z"], &["a/bz"]),
        ] {
            let exclusion: Exclusion = pattern.parse().unwrap();
            assert!(covered.iter().all(|path| exclusion.covers(path)), "{pattern}");
            assert!(!spared.iter().any(|path| exclusion.covers(path)), "{pattern}");
        }
        assert!(["", "/", "[", "!a"].iter().all(|text| text.parse::<Exclusion>().is_err()));
        assert!(parse_lines("# a\n\n*.o\n[\n").unwrap_err().starts_with("line 4: "));
    }
}
