//! The parser of `why`.

use jangada_raft::{Index, ServerId};

use super::cursor::{Cursor, Result};
use super::error::quoted;
use super::{Inquiry, ParseError, Question, Statement, Variables, parse, value};

impl Inquiry {
    /// Parses a question, such as `why no-leader at 2s`.
    ///
    /// # Errors
    /// If it is not one.
    pub fn parse(question: &str) -> Result<Self> {
        match parse(question, &Variables::new())? {
            Some(Statement::Why(inquiry)) => Ok(inquiry),
            _ => Err(ParseError::new(0..question.len(), "this is not a question")),
        }
    }
}

pub(super) fn why(c: &mut Cursor<'_>) -> Result<Statement> {
    c.ignore_question_mark();
    if c.at_end() {
        return Ok(Statement::WhyFailed);
    }
    let question = question(c)?;
    let at = c.optional("at", |c| value::duration(c, Some("s")))?;
    Ok(Statement::Why(Inquiry { question, at }))
}

fn question(c: &mut Cursor<'_>) -> Result<Question> {
    if c.eat_keyword("no-leader") {
        return Ok(Question::NoLeader);
    }
    // The spelling that `expect` uses.
    if c.eat_keyword("no") {
        c.expect_keyword("leader")?;
        return Ok(Question::NoLeader);
    }
    let token = c.next_word("`no-leader`, a server or an index")?;
    let digits = token.text.trim_start_matches(['s', 'S']);
    let Some(number) = digits.parse().ok().filter(|number| *number > 0) else {
        let found = quoted(&token.text);
        return Err(
            token.error(format!("{found} is neither `no-leader` nor a server nor an index"))
        );
    };
    if c.eat_keyword("lost") {
        c.expect_keyword("leadership")?;
        Ok(Question::LostLeadership(ServerId(number)))
    } else if c.eat_keyword("refused") {
        c.expect_keyword("its")?;
        c.expect_keyword("vote")?;
        Ok(Question::RefusedVote(ServerId(number)))
    } else if c.eat_keyword("is") {
        c.expect_keyword("not")?;
        c.expect_keyword("committed")?;
        Ok(Question::NotCommitted(Index(number)))
    } else {
        Err(c.expected("`lost leadership`, `refused its vote` or `is not committed`"))
    }
}
