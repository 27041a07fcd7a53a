//! These functions parse the statements that move a console session in virtual time: `play`,
//! `pace`, `step`, `rewind` and `goto`. *Virtual time* is the simulated clock of the cluster.
//!
//! Each parser is called with the cursor `c` just after its keyword. The argument `Some("s")` of
//! `value::duration` makes a number without a unit mean seconds.

use super::value;
use crate::grammar::cursor::{Cursor, Result};
use crate::grammar::error::quoted;
use crate::grammar::statement::{Statement, TimeTravel};

/// The most messages that one `step` delivers.
const MAX_STEP: u64 = 100_000;
/// The paces that can be set. A *pace* is the number of virtual seconds per second of real time.
const PACES: std::ops::RangeInclusive<f64> = 0.001..=1000.0;

pub(super) fn play(c: &mut Cursor<'_>) -> Result<Statement> {
    let time = if c.at_end() { None } else { Some(value::duration(c, Some("s"))?) };
    Ok(Statement::TimeTravel(TimeTravel::Play(time)))
}

pub(super) fn pace(c: &mut Cursor<'_>) -> Result<Statement> {
    let token = c.next_word("a pace, such as 10, 0.1 or max")?;
    if token.text.eq_ignore_ascii_case("max") {
        return Ok(Statement::TimeTravel(TimeTravel::Pace(None)));
    }
    match value::plain_number(&token.text).filter(|factor| PACES.contains(factor)) {
        Some(factor) => Ok(Statement::TimeTravel(TimeTravel::Pace(Some(factor)))),
        None => {
            let found = quoted(&token.text);
            let slowest = PACES.start();
            let fastest = PACES.end();
            Err(token.error(format!(
                "{found} is not a pace: expected {slowest} to {fastest} times real time, or max"
            )))
        }
    }
}

pub(super) fn step(c: &mut Cursor<'_>) -> Result<Statement> {
    let travel = if c.at_end() {
        TimeTravel::Step(1)
    } else if c.eat_keyword("event") {
        TimeTravel::StepEvent
    } else {
        TimeTravel::Step(value::number(c, "a number of messages", 1, MAX_STEP)?)
    };
    Ok(Statement::TimeTravel(travel))
}

pub(super) fn rewind(c: &mut Cursor<'_>) -> Result<Statement> {
    value::duration(c, Some("s")).map(TimeTravel::Rewind).map(Statement::TimeTravel)
}

pub(super) fn goto(c: &mut Cursor<'_>) -> Result<Statement> {
    value::duration(c, Some("s")).map(TimeTravel::Goto).map(Statement::TimeTravel)
}
