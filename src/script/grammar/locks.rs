//! The language has statements about locks, and about the named clients that hold them. This module
//! has their types, keywords, parsers and canonical text.
//!
//! A lock is a file of the file store that exists only as long as a client renews it within its
//! time to live (TTL). A *holder* is a client that a script names, such as `ada` in `lock printer
//! as ada`. It is called a holder even while it waits for the lock, and after it has lost the lock.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use jangada_files::{FeatureLevel, MIN_TTL};

use super::statement::Statement;
use super::value::Time;
use super::{files, value};
use crate::ParseError;
use crate::grammar::cursor::{Cursor, Result};
use crate::grammar::display::MaybeQuoted;
use crate::grammar::files::FileCommand;
use crate::grammar::keywords::{Grammar, Keyword};

/// The time to live of a lock whose statement has no `ttl` clause.
const DEFAULT_TTL: Duration = Duration::from_secs(10);

/// The clause `NAME as HOLDER`: a lock, and a client that holds it, waits for it, or has lost it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Claim {
    /// The name of the lock, which is also the name of the lock's file.
    pub lock: String,
    /// The client's name, which is the content of the lock's file.
    pub holder: String,
}

/// The arguments of `lock`, `elect` and `announce`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Take {
    /// The lock, and the client that asks for it.
    pub claim: Claim,
    /// How long the lock lasts without a renewal.
    pub ttl: Duration,
    /// What the client does if the lock is taken.
    pub manner: Manner,
}

/// What a client does if another client holds the lock. There is one variant for each keyword.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Manner {
    /// The client waits for the lock for a limited time. The statement blocks meanwhile.
    Lock {
        /// The longest time to wait.
        wait: Duration,
    },
    /// The client waits for the lock in the background, without a time limit. Whenever it loses the
    /// lock, it starts waiting again.
    Elect,
    /// The client takes the lock away from the current holder.
    Announce,
}

pub(crate) const LOCK: Keyword = Keyword {
    names: &["lock"],
    usage: "lock NAME as HOLDER [ttl DURATION] [wait DURATION]",
    help: "A client named HOLDER takes a lock and keeps renewing it; the default TTL is 10s",
    example: "lock printer as ada ttl 3s wait 10s",
    arguments: "FILE as HOLDER ttl/wait _ wait/ttl",
    grammar: Grammar::File(lock),
};

pub(crate) const ELECT: Keyword = Keyword {
    names: &["elect"],
    usage: "elect NAME as HOLDER [ttl DURATION]",
    help: "Makes HOLDER a candidate, who takes the lock whenever it is free, until `unlock`",
    example: "elect master as ada ttl 3s",
    arguments: "FILE as HOLDER ttl",
    grammar: Grammar::File(|c| take(c, Manner::Elect)),
};

pub(crate) const ANNOUNCE: Keyword = Keyword {
    names: &["announce"],
    usage: "announce NAME as HOLDER [ttl DURATION]",
    help: "Creates or replaces a file that exists only as long as HOLDER renews it",
    example: "announce workers/ada as ada ttl 3s",
    arguments: "FILE as HOLDER ttl",
    grammar: Grammar::File(|c| take(c, Manner::Announce)),
};

pub(crate) const UNLOCK: Keyword = Keyword {
    names: &["unlock", "resign"],
    usage: "unlock NAME as HOLDER",
    help: "Ends a `lock`, `elect` or `announce`: HOLDER releases the lock, or stops waiting for it",
    example: "unlock printer as ada",
    arguments: "FILE as HOLDER",
    grammar: Grammar::File(|c| claim(c).map(FileCommand::Unlock)),
};

pub(crate) const IF_LOCK: Keyword = Keyword {
    names: &["if-lock"],
    usage: "if-lock NAME as HOLDER CHANGE",
    help: "Fences a change with HOLDER's token: the cluster refuses it if that lock is lost",
    example: "if-lock printer as ada append notes.txt \"x\"",
    arguments: "FILE as HOLDER load/write/append/delete/rename/batch",
    grammar: Grammar::File(if_lock),
};

pub(crate) const LOCKS: Keyword = Keyword {
    names: &["locks"],
    usage: "locks",
    help: "Shows who holds which lock and for how long, who waits, and who has lost one",
    example: "locks",
    arguments: "",
    grammar: Grammar::File(|_| Ok(FileCommand::Locks)),
};

pub(crate) const STALL: Keyword = Keyword {
    names: &["stall"],
    usage: "stall HOLDER",
    help: "Pauses a holder of locks: it renews nothing and notices nothing, until `wake`",
    example: "stall ada",
    arguments: "HOLDER",
    grammar: Grammar::Statement(|c| holder(c).map(Statement::Stall)),
};

pub(crate) const WAKE: Keyword = Keyword {
    names: &["wake"],
    usage: "wake HOLDER",
    help: "Resumes a stalled lock holder",
    example: "wake ada",
    arguments: "HOLDER",
    grammar: Grammar::Statement(|c| holder(c).map(Statement::Wake)),
};

pub(crate) const LEVEL: Keyword = Keyword {
    names: &["level"],
    usage: "level NUMBER",
    help: "Raises the feature level (locks need 2); as a scenario's first command, sets the \
           initial level",
    example: "level 2",
    arguments: "",
    grammar: Grammar::Statement(level),
};

/// Parses the name of a lock.
pub(super) fn name(c: &mut Cursor<'_>) -> Result<String> {
    files::not_empty(c.next_word("the name of a lock")?, "the name of a lock")
}

/// Parses the name of a holder.
pub(super) fn holder(c: &mut Cursor<'_>) -> Result<String> {
    files::not_empty(c.next_word("the name of a holder, such as ada")?, "the name of a holder")
}

/// Parses `NAME as HOLDER`.
pub(super) fn claim(c: &mut Cursor<'_>) -> Result<Claim> {
    let lock = name(c)?;
    if !c.eat_keyword("as") {
        return Err(c.expected("`as` and the name of a holder"));
    }
    Ok(Claim { lock, holder: holder(c)? })
}

/// Parses `[ttl DURATION]`.
fn ttl_clause(c: &mut Cursor<'_>) -> Result<Option<Duration>> {
    c.optional("ttl", time_to_live)
}

/// Parses the duration of a TTL, which must be at least `MIN_TTL`. A bare number means seconds.
pub(super) fn time_to_live(c: &mut Cursor<'_>) -> Result<Duration> {
    let start = c.position();
    let ttl = value::duration(c, Some("s"))?;
    if ttl < MIN_TTL {
        let message = format!("a TTL must be at least {}", Time(MIN_TTL));
        return Err(ParseError::new(c.span_since(start), message));
    }
    Ok(ttl)
}

/// Parses the number after `level`. This *feature level* determines which features a cluster can
/// use, such as locks.
fn level(c: &mut Cursor<'_>) -> Result<Statement> {
    let first = FeatureLevel::FIRST.get().into();
    let newest = FeatureLevel::NEWEST.get().into();
    let level = value::number(c, "a feature level", first, newest)?;
    Ok(Statement::Level(FeatureLevel::new(level as u32)))
}

/// Parses the arguments of `elect` or `announce`: `NAME as HOLDER [ttl DURATION]`.
fn take(c: &mut Cursor<'_>, manner: Manner) -> Result<FileCommand> {
    let claim = claim(c)?;
    let ttl = ttl_clause(c)?.unwrap_or(DEFAULT_TTL);
    Ok(FileCommand::Take(Take { claim, ttl, manner }))
}

/// Parses the arguments of `lock`, among which `ttl` and `wait` may come in any order.
fn lock(c: &mut Cursor<'_>) -> Result<FileCommand> {
    let claim = claim(c)?;
    let mut given_ttl = ttl_clause(c)?;
    let wait = c.optional("wait", |c| value::duration(c, Some("s")))?.unwrap_or_default();
    if given_ttl.is_none() {
        given_ttl = ttl_clause(c)?;
    }
    let ttl = given_ttl.unwrap_or(DEFAULT_TTL);
    Ok(FileCommand::Take(Take { claim, ttl, manner: Manner::Lock { wait } }))
}

/// Parses the arguments of `if-lock`: `NAME as HOLDER`, and then a single change or a `batch`.
fn if_lock(c: &mut Cursor<'_>) -> Result<FileCommand> {
    let claim = claim(c)?;
    let change = if c.eat_keyword("batch") {
        files::batch(c)?
    } else {
        // The text begins an error message, which `change` completes with the other valid commands.
        files::change(c, "`if-lock` can precede `batch`,")?
    };
    Ok(FileCommand::IfLock(claim, Box::new(change)))
}

impl Display for Claim {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} as {}", MaybeQuoted(&self.lock), MaybeQuoted(&self.holder))
    }
}

impl Display for Take {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (keyword, wait) = match self.manner {
            Manner::Lock { wait } => ("lock", wait),
            Manner::Elect => ("elect", Duration::ZERO),
            Manner::Announce => ("announce", Duration::ZERO),
        };
        write!(f, "{keyword} {} ttl {}", self.claim, Time(self.ttl))?;
        if wait.is_zero() { Ok(()) } else { write!(f, " wait {}", Time(wait)) }
    }
}

#[cfg(test)]
mod tests {
    use crate::complete::{CompletionContext, complete};
    use crate::grammar::parse::parse;
    use crate::grammar::remark::remarks;
    use crate::grammar::statement::Variables;

    fn read(line: &str) -> String {
        match parse(line, &Variables::new()) {
            Ok(statement) => statement.unwrap().to_string(),
            Err(error) => error.message,
        }
    }

    #[test]
    fn lines_have_one_canonical_form() {
        for (line, canonical) in [
            ("LOCK p AS ada", "lock p as ada ttl 10s"),
            ("lock p as ada wait 2 ttl 1500 ms", "lock p as ada ttl 1500ms wait 2s"),
            ("& at 2 elect 'a b' as as ttl 3", "& at 2 elect \"a b\" as as ttl 3s"),
            ("resign p as ada", "unlock p as ada"),
            ("if-lock p as ada append f to be", "if-lock p as ada append f \"to be\""),
            ("if-lock p as ada batch rm f;rm g", "if-lock p as ada batch delete f; delete g"),
        ] {
            assert_eq!(read(line), canonical);
        }
    }

    #[test]
    fn mistakes_are_explained() {
        for (line, message) in [
            ("lock", "expected the name of a lock"),
            ("lock p ada", "expected `as` and the name of a holder, found `ada`"),
            ("lock p as ''", "the name of a holder cannot be empty"),
            ("lock p as ada ttl 999ms", "a TTL must be at least 1s"),
            ("lock p as ada ttl 25h", "a duration can be at most 24h"),
            ("lock p as ada ttl 2s ttl 3s", "expected the end of the line, found `ttl`"),
            ("elect p as ada wait 1s", "expected the end of the line, found `wait`"),
            ("clients 2 for 5s locking 10ms", "a TTL must be at least 1s"),
            ("level 0", "is not a feature level: a whole number from 1 to "),
            ("stall", "expected the name of a holder"),
            ("& stall ada", "`&` can only precede a file command"),
            ("if-lock p as ada cat f", "`delete` and `rename`, but not `cat`"),
            ("batch lock p as ada", "but not `lock`"),
            ("delete f if lock p as ada", "begin the line with `if-lock NAME as HOLDER`"),
            ("expect holder p", "expected the name of a holder"),
            (&"if-lock p as ada batch ".repeat(2500), "but not `if-lock`"),
        ] {
            assert!(read(line).contains(message), "{line}: {}", read(line));
        }
    }

    #[test]
    fn fence_at_the_end_of_a_text_is_text_with_a_warning() {
        let line = "append f x if lock p as ada";
        assert_eq!(read(line), "append f \"x if lock p as ada\"");
        assert!(remarks(line, &Variables::new())[0].text.contains("with the condition"));
    }

    #[test]
    fn holders_and_fenced_changes_are_completed() {
        let files = vec!["notes".to_owned()];
        let holders = vec!["ada".to_owned()];
        let context = CompletionContext { files, holders, ..CompletionContext::default() };
        let offered = |line: &str| complete(line, line.len(), &context).candidates;
        assert_eq!(offered("if-lock p as ada ap"), ["append"]);
        assert_eq!(offered("if-lock p as ada append n"), ["notes"]);
        assert_eq!(offered("stall "), ["ada"]);
        assert_eq!(offered("expect no h"), ["holder"]);
    }
}
