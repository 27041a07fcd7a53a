//! The table of the console language's keywords, which are the words that can begin a line. A
//! keyword's row holds its parser, its help text and its tab completions. The table is the only
//! source of all three, so they cannot disagree.

mod guesses;
mod orders;

pub(crate) use guesses::suggestion;
use orders::{BY_HAND, DISKS, LINKS, MEMBERS, SERVERS};

use super::statement::{Statement, TimeTravel};
use super::{files, parse, time_travel, why};
use crate::grammar::cursor::{Cursor, Result};
use crate::grammar::files::FileCommand;

/// A keyword of the language: how it is parsed, explained and completed.
#[derive(Debug)]
pub(crate) struct Keyword {
    /// The name, followed by its aliases. Most aliases come from classroom Raft projects, or from
    /// jangada's command line.
    pub(crate) names: &'static [&'static str],
    /// The syntax, such as `log [SERVERS]`, which the help and error messages show.
    pub(crate) usage: &'static str,
    /// The explanation in the help: one line, without a full stop.
    pub(crate) help: &'static str,
    /// A valid line that uses the keyword.
    pub(crate) example: &'static str,
    /// What completion offers after the keyword, with one space-separated item for each argument.
    /// An item lists alternatives separated by `/`, or is `_` for nothing. An alternative in
    /// capitals, such as `SERVERS`, is a placeholder that `complete.rs` expands.
    ///
    /// For example, `SERVERS fast/stall` offers servers for the first argument, and the words
    /// `fast` and `stall` for the second.
    pub(crate) arguments: &'static str,
    pub(crate) grammar: Grammar,
}

/// How the rest of a statement is parsed, after its keyword.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Grammar {
    /// A call to the state machine, such as `append` or `propose`. It may follow the prefixes `&`
    /// (run in the background) and `at SERVER`, and may be part of an `expect` statement.
    File(fn(&mut Cursor<'_>) -> Result<FileCommand>),
    /// An *order*, which acts on the cluster itself, such as `crash 2`. It may follow `try`.
    Order(fn(&mut Cursor<'_>) -> Result<Statement>),
    /// Any other statement.
    Statement(fn(&mut Cursor<'_>) -> Result<Statement>),
    /// `at` or `&`, which precede a file command, and have no parser in the table.
    Prefix,
}

impl Keyword {
    /// Returns the keyword's main name, as opposed to its aliases.
    pub(crate) fn name(&self) -> &'static str {
        self.names[0]
    }
}

/// Returns the keywords that a line may start with.
pub(crate) fn all() -> impl Iterator<Item = &'static Keyword> + Clone {
    SECTIONS.iter().flat_map(|(_, words)| *words)
}

/// Finds a keyword by one of its names, ignoring case.
pub(crate) fn find(
    words: impl IntoIterator<Item = &'static Keyword>,
    name: &str,
) -> Option<&'static Keyword> {
    words.into_iter().find(|word| word.names.iter().any(|known| known.eq_ignore_ascii_case(name)))
}

/// Returns the keyword with which the order `name` is displayed once it has been parsed. That may
/// differ from the word that was typed: `create 6` is displayed as `add 6`. Returns `None` if
/// `name` is not an order.
pub fn displayed_keyword(name: &str) -> Option<String> {
    let keyword = find(all(), name).filter(|it| matches!(it.grammar, Grammar::Order(_)))?;

    // The table does not record that word, so parse the keyword's example and display it.
    let statement =
        super::parse::parse(keyword.example, &super::statement::Variables::new()).ok()??;
    statement.to_string().split(' ').next().map(str::to_owned)
}

/// Returns all names of these keywords, including their aliases.
pub(crate) fn names(
    words: impl IntoIterator<Item = &'static Keyword>,
) -> impl Iterator<Item = &'static str> {
    words.into_iter().flat_map(|word| word.names).copied()
}

/// Returns the known word that was probably meant, allowing for one typo in a short word and two in
/// a longer one.
///
/// To bound the work, it skips long words, and compares only the first 256 known words. A scenario
/// may define very many variables, and misspell as many, which would otherwise take quadratic time.
pub fn nearest<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    const MAX_WORD_BYTES: usize = 32;
    const MAX_CANDIDATES: usize = 256;
    if word.len() > MAX_WORD_BYTES {
        return None;
    }

    let word = word.to_lowercase();
    let max_distance = match word.chars().count() {
        0..=1 => 0,
        2..=4 => 1,
        _ => 2,
    };
    known
        .take(MAX_CANDIDATES)
        .filter(|candidate| candidate.len() <= MAX_WORD_BYTES)
        .map(|candidate| (strsim::damerau_levenshtein(&word, &candidate.to_lowercase()), candidate))
        .filter(|&(distance, _)| distance <= max_distance)
        .min_by_key(|&(distance, _)| distance)
        .map(|(_, candidate)| candidate)
}

/// All keywords that a line may start with, grouped into the sections of the help. Each section has
/// a title and its keywords.
pub(crate) const SECTIONS: &[(&str, &[Keyword])] = &[
    ("Servers", SERVERS),
    ("Members, leaders, snapshots", MEMBERS),
    ("Disks; all but `disk` and `disk-mend` need `disks simulated`", DISKS),
    ("Links between servers", LINKS),
    ("Single messages, timers, variants of Raft", BY_HAND),
    ("Files and locks, or a custom state machine", files::KEYWORDS),
    ("Inspection", INSPECTION),
    ("Virtual time (jangada --virtual, jangada replay)", TIME),
    ("Scenarios", SCENARIOS),
];

/// The commands that show, explain or save what has happened, and `help` and `quit`.
const INSPECTION: &[Keyword] = &[
    Keyword {
        names: &["status"],
        usage: "status",
        help: "Shows a table of the servers: role, term, log, speed, links",
        example: "status",
        arguments: "",
        grammar: Grammar::Statement(|_| Ok(Statement::Status)),
    },
    Keyword {
        names: &["log", "logs", "print_log"],
        usage: "log [SERVERS]",
        help: "Shows the end of a server's log, or the logs of several side by side",
        example: "log 2",
        arguments: "SERVERS",
        grammar: Grammar::Statement(parse::log),
    },
    Keyword {
        names: &["events"],
        usage: "events [NUMBER]",
        help: "Shows the latest events, newest last",
        example: "events 20",
        arguments: "",
        grammar: Grammar::Statement(parse::events),
    },
    Keyword {
        names: &["watch"],
        usage: "watch [files [from INDEX] [for DURATION]]",
        help: "Turns live events on or off; with `files`, shows each change of a file until Ctrl-C",
        example: "watch files from 10 for 5s",
        arguments: "files/from/for from/for _ for",
        grammar: Grammar::Statement(files::watch),
    },
    Keyword {
        names: &["help"],
        usage: "help [COMMAND|WORD|all|words|bugs]",
        help: "Lists the commands, or explains one with an example, or a word such as `term`",
        example: "help crash",
        arguments: "COMMAND/WORD/all/words/bugs",
        grammar: Grammar::Statement(parse::help),
    },
    Keyword {
        names: &["why"],
        usage: "why [no-leader|S lost leadership|S refused its vote|N is not committed|N was overwritten] [at TIME]",
        help: "Explains which commands caused this; `why` alone explains a violation or a failed \
               call",
        example: "why 2 lost leadership",
        arguments: "",
        grammar: Grammar::Statement(why::why),
    },
    Keyword {
        names: &["save"],
        usage: "save PATH",
        help: "Saves the session so far as a scenario",
        example: "save mine.jangada",
        arguments: "PATH",
        grammar: Grammar::Statement(|c| files::path(c).map(Statement::Save)),
    },
    Keyword {
        names: &["history"],
        usage: "history PATH",
        help: "Writes all file commands and their responses, for `jangada check-history`",
        example: "history calls.jsonl",
        arguments: "PATH",
        grammar: Grammar::Statement(|c| files::path(c).map(Statement::History)),
    },
    Keyword {
        names: &["quit", "exit"],
        usage: "quit",
        help: "Ends the session",
        example: "quit",
        arguments: "",
        grammar: Grammar::Statement(|_| Ok(Statement::Quit)),
    },
];

/// The commands that move through virtual time.
const TIME: &[Keyword] = &[
    Keyword {
        names: &["play"],
        usage: "play [DURATION]",
        help: "Lets time pass; without DURATION until Ctrl-C or the end of the recorded run",
        example: "play 2s",
        arguments: "",
        grammar: Grammar::Statement(time_travel::play),
    },
    Keyword {
        names: &["pace"],
        usage: "pace FACTOR|max",
        help: "Sets the speed of `play`: 1 is real time, `max` is as fast as possible",
        example: "pace 10",
        arguments: "max",
        grammar: Grammar::Statement(time_travel::pace),
    },
    Keyword {
        names: &["step"],
        usage: "step [NUMBER|event]",
        help: "Advances by one message between servers, by NUMBER messages, or to the next moment \
               with events",
        example: "step 5",
        arguments: "event",
        grammar: Grammar::Statement(time_travel::step),
    },
    Keyword {
        names: &["rewind"],
        usage: "rewind DURATION",
        help: "Goes back in time; the recorded future is kept until `fork` or a change of the \
               cluster",
        example: "rewind 3s",
        arguments: "",
        grammar: Grammar::Statement(time_travel::rewind),
    },
    Keyword {
        names: &["goto"],
        usage: "goto TIME",
        help: "Goes back or forward to this time, counted from the beginning of the run",
        example: "goto 1.5s",
        arguments: "",
        grammar: Grammar::Statement(time_travel::goto),
    },
    Keyword {
        names: &["fork"],
        usage: "fork",
        help: "Discards the recorded future, as any change of the cluster does",
        example: "fork",
        arguments: "",
        grammar: Grammar::Statement(|_| Ok(Statement::TimeTravel(TimeTravel::Fork))),
    },
    Keyword {
        names: &["timeline"],
        usage: "timeline",
        help: "Shows the recorded commands with their times, and the current time",
        example: "timeline",
        arguments: "",
        grammar: Grammar::Statement(|_| Ok(Statement::TimeTravel(TimeTravel::Timeline))),
    },
];

/// The statements that are mainly for scenario files: waits, variables, assertions and settings.
const SCENARIOS: &[Keyword] = &[
    Keyword {
        names: &["wait", "sleep"],
        usage: "wait DURATION|leader [within DURATION]|members NUMBERS [within DURATION]|jobs",
        help: "Waits for a time (a plain number is in seconds), a leader, these voters, or \
               commands after `&`",
        example: "wait leader within 5s",
        arguments: "leader/members/jobs within/NUMBERS within",
        grammar: Grammar::Statement(parse::wait),
    },
    Keyword {
        names: &["let"],
        usage: "let NAME = load PATH [as NAME]|leader|follower",
        help: "Defines `$NAME` as a file or a server, for later lines",
        example: "let old = leader",
        arguments: "_ = load/leader/follower",
        grammar: Grammar::Statement(parse::binding),
    },
    Keyword {
        names: &["try"],
        usage: "try ORDER | try propose|query ... | try for TIME LINE",
        help: "Continues even if the command is refused, fails, or takes longer than TIME",
        example: "try crash leader",
        arguments: "ORDER/propose/query",
        grammar: Grammar::Statement(parse::attempt),
    },
    Keyword {
        names: &["as-typed"],
        usage: "as-typed",
        help: "Runs the remaining lines as if typed at the virtual-time prompt; `save` writes \
               this line",
        example: "as-typed",
        arguments: "",
        grammar: Grammar::Statement(|_| Ok(Statement::AsTyped)),
    },
    Keyword {
        names: &["expect"],
        usage: "expect ...",
        help: "Fails unless a condition holds; `help expect` lists the conditions",
        example: "expect leader within 2s",
        arguments: "EXPECTATION",
        grammar: Grammar::Statement(parse::expect),
    },
    Keyword {
        names: &["servers"],
        usage: "servers NUMBER",
        help: "Sets the number of servers; only at the top of a scenario",
        example: "servers 5",
        arguments: "",
        grammar: Grammar::Statement(parse::servers_setting),
    },
    Keyword {
        names: &["seed"],
        usage: "seed NUMBER",
        help: "Sets the seed of all random choices; only at the top of a scenario",
        example: "seed 7",
        arguments: "",
        grammar: Grammar::Statement(parse::seed_setting),
    },
    Keyword {
        names: &["disks"],
        usage: "disks memory|simulated",
        help: "Sets the kind of disks: memory, or simulated, which can fail; only at the top of a \
               scenario",
        example: "disks simulated",
        arguments: "memory/simulated",
        grammar: Grammar::Statement(parse::disks_setting),
    },
    Keyword {
        names: &["snapshots"],
        usage: "snapshots every NUMBER [keep NUMBER]",
        help: "Sets the snapshot interval and how many log entries to keep; only at the top of a \
               scenario",
        example: "snapshots every 100 keep 20",
        arguments: "every _ keep",
        grammar: Grammar::Statement(parse::snapshots_setting),
    },
    Keyword {
        names: &["failover"],
        usage: "failover fast",
        help: "Lets servers detect at once that a process has ended; only at the top of a scenario",
        example: "failover fast",
        arguments: "fast",
        grammar: Grammar::Statement(parse::failover_setting),
    },
];
