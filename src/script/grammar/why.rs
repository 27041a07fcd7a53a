//! A `why` statement asks for the cause of something, as in `why no-leader at 2s`. This module
//! parses, formats and completes the questions, which `jangada-why` answers.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use jangada_raft::{Index, ServerId, Term};

use crate::grammar::cursor::{Cursor, Result};
use crate::grammar::error::quoted;
use crate::grammar::parse::parse;
use crate::grammar::statement::{Statement, Variables};
use crate::grammar::value;
use crate::grammar::value::Time;
use crate::{Inquiry, ParseError, Question};

/// A question and the moment that it asks about.
///
/// This is the internal counterpart of the public [`Inquiry`]. The public type cannot ask why an
/// entry was overwritten, whereas this type can hold every question of the language.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AnyInquiry {
    /// What to explain.
    pub question: AnyQuestion,
    /// The moment to explain, as the time since the start of the run. `None` means now.
    pub at: Option<Duration>,
}

/// Any question of the language: the variants of [`Question`], and `Overwritten`. This type exists
/// because `Question` is public and exhaustive, so a new variant there would break the programs
/// that match on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AnyQuestion {
    /// Why there is no leader that a majority follows.
    NoLeader,
    /// Why this server last lost leadership.
    LostLeadership(ServerId),
    /// Why the entry at this index is not committed.
    NotCommitted(Index),
    /// Why this server last refused a candidate its vote or pre-vote.
    RefusedVote(ServerId),
    /// Why an entry at this index was overwritten. Entries of several terms may have been
    /// overwritten there, and the term selects one of them. Without a term, the question is about
    /// the entry that was overwritten last.
    Overwritten(Index, Option<Term>),
}

impl AnyQuestion {
    /// Returns whether the question is about a past event, such as a refused vote, and not about a
    /// lasting state, such as having no leader.
    pub fn is_about_event(self) -> bool {
        !matches!(self, Self::NoLeader | Self::NotCommitted(_))
    }

    /// Returns the index, if the question is about an overwritten entry.
    pub fn overwritten_index(self) -> Option<Index> {
        if let Self::Overwritten(index, _) = self { Some(index) } else { None }
    }
}

impl AnyInquiry {
    /// Parses a question, such as `why no-leader at 2s`.
    pub fn parse(question: &str) -> Result<Self> {
        match parse(question, &Variables::new())? {
            Some(Statement::Why(inquiry)) => Ok(inquiry),
            _ => Err(ParseError::new(0..question.len(), "this is not a question")),
        }
    }
}

impl Inquiry {
    /// Parses a question, such as `why no-leader at 2s`.
    ///
    /// # Errors
    /// If the text is not one of the questions that [`Question`] can represent.
    pub fn parse(question: &str) -> Result<Self> {
        let inquiry = AnyInquiry::parse(question)?;
        let question = match inquiry.question {
            AnyQuestion::NoLeader => Question::NoLeader,
            AnyQuestion::LostLeadership(server) => Question::LostLeadership(server),
            AnyQuestion::NotCommitted(index) => Question::NotCommitted(index),
            AnyQuestion::RefusedVote(server) => Question::RefusedVote(server),
            AnyQuestion::Overwritten(..) => {
                let message = "an `Inquiry` cannot hold this question; `jangada why` answers it";
                return Err(ParseError::new(0..question.len(), message));
            }
        };
        Ok(Self { question, at: inquiry.at })
    }
}

impl From<&Inquiry> for AnyInquiry {
    fn from(inquiry: &Inquiry) -> Self {
        let question = match inquiry.question {
            Question::NoLeader => AnyQuestion::NoLeader,
            Question::LostLeadership(server) => AnyQuestion::LostLeadership(server),
            Question::NotCommitted(index) => AnyQuestion::NotCommitted(index),
            Question::RefusedVote(server) => AnyQuestion::RefusedVote(server),
        };
        Self { question, at: inquiry.at }
    }
}

impl Display for Inquiry {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        AnyInquiry::from(self).fmt(f)
    }
}

impl Display for AnyInquiry {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.question {
            AnyQuestion::NoLeader => f.write_str("why no-leader"),
            AnyQuestion::LostLeadership(server) => write!(f, "why {} lost leadership", server.0),
            AnyQuestion::NotCommitted(index) => write!(f, "why {index} is not committed"),
            AnyQuestion::RefusedVote(server) => write!(f, "why {} refused its vote", server.0),
            AnyQuestion::Overwritten(index, None) => write!(f, "why {index} was overwritten"),
            AnyQuestion::Overwritten(index, Some(term)) => {
                write!(f, "why {index}@{term} was overwritten")
            }
        }?;
        if let Some(at) = self.at {
            write!(f, " at {}", Time(at))?;
        }
        Ok(())
    }
}

/// Parses what follows `why`: nothing, or a question and an optional `at TIME`.
pub(super) fn why(c: &mut Cursor<'_>) -> Result<Statement> {
    c.ignore_question_mark();
    if c.at_end() {
        return Ok(Statement::WhyFailed);
    }
    let question = question(c)?;
    let at = c.optional("at", |c| value::duration(c, Some("s")))?;
    Ok(Statement::Why(AnyInquiry { question, at }))
}

/// Parses the subject of a question into the number of a server or an entry, and the entry's term
/// if it is given.
fn parse_subject(text: &str) -> Option<(u64, Option<Term>)> {
    let parse_positive = |digits: &str| digits.parse::<u64>().ok().filter(|number| *number > 0);
    match text.split_once('@') {
        Some((index, term)) => match (parse_positive(index), parse_positive(term)) {
            (Some(index), Some(term)) => Some((index, Some(Term(term)))),
            _ => None,
        },
        None => parse_positive(text.trim_start_matches(['s', 'S'])).map(|number| (number, None)),
    }
}

/// Parses a question, such as `no-leader`, `2 lost leadership` or `4 is not committed`.
fn question(c: &mut Cursor<'_>) -> Result<AnyQuestion> {
    if c.eat_keyword("no-leader") {
        return Ok(AnyQuestion::NoLeader);
    }
    // `no leader` is the spelling that `expect` uses.
    if c.eat_keyword("no") {
        c.expect_keyword("leader")?;
        return Ok(AnyQuestion::NoLeader);
    }

    // The verb may come first: `why was entry 4 overwritten?`
    let has_leading_verb = eat_verb(c);
    let has_noun = c.eat_keyword("entry");

    // The subject is a server (`S2`), an index (`4`), or an index with its term (`4@1`).
    let token = c.next_word("`no-leader`, a server or an index")?;
    let Some((number, term)) = parse_subject(&token.text) else {
        let found = quoted(&token.text);
        return Err(token.error(format!(
            "{found} is neither `no-leader` nor a server nor an entry, such as 4 or 4@1"
        )));
    };

    // If the verb did not precede the subject, it may follow it: `why 4 was overwritten`.
    let has_verb = has_leading_verb || eat_verb(c);

    // A plain number may be an index (`why 4 not committed`) or a server (`why 4 lost leadership`),
    // and the remaining words decide which. But a verb such as `was`, the noun `entry` or a term
    // occurs only in a question about an entry, and rules out the questions about a server.
    let is_entry = has_verb || has_noun || term.is_some();
    if c.eat_keyword("overwritten") {
        Ok(AnyQuestion::Overwritten(Index(number), term))
    } else if c.eat_keyword("not") {
        c.expect_keyword("committed")?;
        match term {
            None => Ok(AnyQuestion::NotCommitted(Index(number))),
            Some(_) => {
                Err(token.error(format!("leave out the term: `why {number} is not committed`")))
            }
        }
    } else if is_entry {
        Err(c.expected("`not committed` or `overwritten`"))
    } else if c.eat_keyword("lost") {
        c.expect_keyword("leadership")?;
        Ok(AnyQuestion::LostLeadership(ServerId(number)))
    } else if c.eat_keyword("refused") {
        c.expect_keyword("its")?;
        c.expect_keyword("vote")?;
        Ok(AnyQuestion::RefusedVote(ServerId(number)))
    } else {
        Err(c.expected(
            "`lost leadership`, `refused its vote`, `is not committed` or `was overwritten`",
        ))
    }
}

/// Consumes `is`, `was` or `got`, and returns whether one of them came next.
fn eat_verb(c: &mut Cursor<'_>) -> bool {
    ["is", "was", "got"].iter().any(|verb| c.eat_keyword(verb))
}

/// Returns what tab completion offers next, given the `words` that were typed after `why`. The
/// alternatives are separated by `/`, and `NUMBERS` stands for the numbers of the servers.
pub(crate) fn arguments_after(words: &[&str]) -> &'static str {
    match words {
        [] => "no-leader/entry/NUMBERS",
        ["is" | "was"] => "entry",
        [.., "entry" | "at"] | [.., "at", _] => "",
        [.., "no-leader" | "leader" | "leadership" | "vote" | "committed" | "overwritten"] => "at",
        [.., "no"] => "leader",
        [.., "lost"] => "leadership",
        [.., "refused"] => "its",
        [.., "its"] => "vote",
        [.., "not"] => "committed",
        [.., "was" | "got"] | ["was", ..] => "overwritten",
        [.., "is"] | ["is", ..] => "not/overwritten",
        [.., entry] if entry.contains('@') => "was",
        [_] => "lost/refused/is/was",
        _ => "is/was",
    }
}
