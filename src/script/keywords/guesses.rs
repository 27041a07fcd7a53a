//! Suggests a command for a word that is none: one with that meaning, or one that is spelled alike.

use super::nearest;

/// Commands, each with the words that people try in its place.
const GUESSES: &[(&str, &[&str])] = &[
    ("create", &["new", "join", "launch", "grow"]),
    ("throttle", &["slowdown", "lag", "unthrottle"]),
    ("recover", &["resurrect", "restore", "reboot", "respawn", "reset", "up"]),
    ("stop", &["shutdown", "halt", "down"]),
    ("pause", &["freeze", "suspend", "hang"]),
    ("resume", &["unpause", "unfreeze", "continue", "thaw"]),
    ("partition", &["disconnect", "split", "unplug"]),
    ("heal", &["connect", "reconnect", "repair", "unpartition", "merge"]),
    ("timeout", &["campaign", "election", "vote"]),
    ("status", &["leader", "state", "info", "nodes", "show", "ps"]),
    ("cat", &["read", "print", "view"]),
    ("write", &["store", "update", "insert", "touch"]),
    ("rename", &["move"]),
    ("rewind", &["undo", "back", "revert"]),
    ("play", &["run", "go", "tick"]),
];

/// These commands lose data or servers, so only an obvious typing error leads to them.
const DESTRUCTIVE: &[&str] =
    &["crash", "kill", "remove", "delete", "rm", "salvage", "rejoin", "disk-destroy", "disk-lose"];

/// Returns the one of the `known` words that was probably meant.
pub(crate) fn suggestion<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let (word, known) = (word.to_lowercase(), Vec::from_iter(known));
    let guess = GUESSES
        .iter()
        .find(|(command, guesses)| guesses.contains(&&*word) && known.contains(command));
    let is_typo_of = |command: &str| {
        word.len() <= command.len() + 1
            && word.chars().next() == command.chars().next()
            && strsim::damerau_levenshtein(&word, command) == 1
    };
    let safe = known.into_iter().filter(|it| !DESTRUCTIVE.contains(it) || is_typo_of(it));
    guess.map(|(command, _)| *command).or_else(|| nearest(&word, safe))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keywords::{all, find, names};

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
        for word in ["fill", "trash", "relive", "deflate", "remake"] {
            let suggested = suggestion(word, names(all()));
            assert!(suggested.is_none_or(|it| !DESTRUCTIVE.contains(&it)), "{word}: {suggested:?}");
        }
        assert_eq!(suggestion("remvoe", names(all())), Some("remove"));
    }
}
