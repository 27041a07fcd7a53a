//! A path from a configuration file or the prompt has not been expanded by a shell. These functions
//! give `~` (the home directory) and `-` (standard input or output) their usual meanings.

use std::borrow::Cow;
use std::env;
use std::path::{Path, PathBuf};

/// Returns whether `path` is `-`, which stands for standard input or output. `./-` is a file.
pub fn is_standard(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Returns the name of an input for use in messages.
pub fn name(path: &Path) -> Cow<'_, str> {
    if is_standard(path) { "standard input".into() } else { path.to_string_lossy() }
}

/// Replaces a leading `~` with the home directory, as [`resolve`] does.
pub fn expand_home(path: &Path) -> PathBuf {
    resolve(Path::new(""), path)
}

/// Resolves `path` relative to `folder`. A leading `~` means the home directory, unless the path
/// exists below a directory that is literally named `~`.
pub fn resolve(folder: &Path, path: &Path) -> PathBuf {
    resolve_with(env::home_dir, folder, path)
}

/// Implements `resolve`, with a replaceable lookup of the home directory for tests.
fn resolve_with(home: impl Fn() -> Option<PathBuf>, folder: &Path, path: &Path) -> PathBuf {
    let literal = folder.join(path);
    match path.strip_prefix("~") {
        Ok(rest) if !literal.exists() => home().map_or(literal, |home| home.join(rest)),
        _ => literal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leading_tilde_is_the_home() {
        for (path, meant) in [
            ("~/a", "/home/me/a"),
            ("~", "/home/me"),
            ("~a", "here/~a"),
            ("./~/a", "here/~/a"),
            ("/a/~", "/a/~"),
        ] {
            let home = || Some("/home/me".into());
            assert_eq!(resolve_with(home, Path::new("here"), Path::new(path)), Path::new(meant));
        }
    }
}
