//! Suggests a console command for an unknown word: a command that means the same, or one with a
//! similar spelling.

use super::nearest;

/// Commands, each with the words that people try in its place.
const GUESSES: &[(&str, &[&str])] = &[
    ("create", &["new", "join", "launch", "grow"]),
    ("throttle", &["slowdown", "lag"]),
    ("throttle SERVERS off", &["unthrottle", "unslow"]),
    ("recover", &["resurrect", "restore", "reboot", "respawn", "reset", "up", "unkill", "uncrash"]),
    ("stop", &["shutdown", "halt", "down"]),
    ("start", &["unstop"]),
    ("pause", &["freeze", "suspend", "hang"]),
    ("resume", &["unpause", "unfreeze", "continue", "thaw"]),
    ("partition", &["disconnect", "split", "unplug"]),
    ("heal", &["connect", "reconnect", "repair", "unpartition", "merge", "uncut", "undrop"]),
    ("release", &["unhold"]),
    ("disk-mend", &["disk-fix", "disk-repair", "disk-heal", "disk-clear"]),
    ("timeout", &["campaign", "election", "vote"]),
    ("status", &["leader", "state", "info", "nodes", "show", "ps", "top"]),
    ("cat", &["read", "print", "view"]),
    ("write", &["store", "update", "insert", "touch", "set"]),
    ("rename", &["move"]),
    ("rewind", &["undo", "back", "revert"]),
    ("play", &["run", "go", "tick"]),
];

/// These commands lose data or servers, so they are suggested only for an obvious typo.
const DESTRUCTIVE: &[&str] = &[
    "crash",
    "kill",
    "stop",
    "remove",
    "members",
    "delete",
    "rm",
    "salvage",
    "rejoin",
    "disk-destroy",
    "disk-swap",
    "disk-lose",
    "disk-fail",
    "disk-tear",
    "disk-flip",
    "disk-rot",
    "disk-misdirect",
];

/// Returns the `known` command that `word` probably means. A synonym from `GUESSES` takes
/// precedence over a similar spelling.
pub(crate) fn suggestion<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let known = Vec::from_iter(known);

    // A suggestion may include arguments, as in `throttle SERVERS off`, so look up its first word.
    let is_known = |command: &str| command.split(' ').next().is_some_and(|it| known.contains(&it));
    for &(command, synonyms) in GUESSES {
        if synonyms.contains(&word.as_str()) && is_known(command) {
            return Some(command);
        }
    }

    // Otherwise suggest a similar spelling, among the commands that are safe to suggest.
    let is_safe = |command: &&str| {
        // `unhold` is spelled like `hold`, but means the opposite.
        let is_opposite = word.strip_prefix("un") == Some(command);
        !is_opposite && (!DESTRUCTIVE.contains(command) || is_typo(&word, command))
    };
    nearest(&word, known.into_iter().filter(is_safe))
}

/// Returns whether `word` is `command` with one letter missing or added, or two adjacent letters
/// swapped, and has the same first letter. A replaced letter does not count, because that often
/// makes another word.
fn is_typo(word: &str, command: &str) -> bool {
    // The words must be one edit apart: `stp` and `sotp` are typos of `stop`. A Hamming distance of
    // 1 means that the edit is a replaced letter, as in `step`, so that case is excluded.
    word.chars().next() == command.chars().next()
        && strsim::damerau_levenshtein(word, command) == 1
        && strsim::hamming(word, command) != Ok(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grammar::keywords::{all, find, names};

    #[test]
    fn each_guess_leads_to_its_command() {
        for (command, guesses) in GUESSES {
            for guess in *guesses {
                assert!(find(all(), guess).is_none(), "`{guess}` is a command");
                assert_eq!(suggestion(guess, names(all())), Some(*command));
            }
        }
    }

    #[test]
    fn only_a_typing_error_leads_to_a_destructive_command() {
        assert!(DESTRUCTIVE.iter().all(|command| find(all(), command).is_some()));
        for word in
            ["fill", "trash", "relive", "deflate", "remake", "remote", "disk-test", "numbers"]
        {
            let suggested = suggestion(word, names(all()));
            assert!(suggested.is_none_or(|it| !DESTRUCTIVE.contains(&it)), "{word}: {suggested:?}");
        }
        assert_eq!(suggestion("remvoe", names(all())), Some("remove"));
        assert_eq!(suggestion("undelay", names(all())), None);
    }
}
