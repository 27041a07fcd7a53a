//! These functions parse the values that many statements share: durations, probabilities, counts
//! and servers. `jangada-engine` has the code that formats them.
//!
//! A parameter named `what` describes the expected value for error messages, as in "a seed". Some
//! parsers also record a *remark* in the cursor: a note that tells the user how an ambiguous value
//! was interpreted.

use std::str::FromStr;
use std::time::Duration;

use crate::grammar::cursor::{Cursor, Result, Token};
use crate::grammar::error::quoted;
use crate::grammar::remark;
use crate::grammar::remark::Remark;
use crate::grammar::statement::{OneServer, Role};

pub use jangada_engine::internal::text::{NORMAL, Percent, SLOW, Time};
use jangada_engine::{Consistency, Servers};
use jangada_raft::internal::MAX_MEMBERS;
use jangada_raft::{Index, ServerId};
use jangada_storage::DiskKind;

/// The most clients that one statement starts.
pub(crate) const MAX_CLIENTS: u64 = 32;
/// The longest duration: a day. Deadlines computed from it cannot overflow.
pub const MAX_DURATION: Duration = Duration::from_secs(24 * 60 * 60);

/// The most servers a scenario may ask for.
pub(crate) const MAX_SERVERS: u64 = MAX_MEMBERS as u64;

/// Parses a duration. A number without a unit is read in `unit`, or is an error if `unit` is
/// `None`.
pub(crate) fn duration(c: &mut Cursor<'_>, unit: Option<&str>) -> Result<Duration> {
    let is_bare_number =
        |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let (time, token) = c.value("a duration, such as 200ms or 2s", |text| match unit {
        Some(unit) if is_bare_number(text) => parse_duration(&format!("{text}{unit}")),
        _ => parse_duration(text),
    })?;

    if let Some(unit) = unit
        && is_bare_number(&token.text)
        && !time.is_zero()
    {
        // Tell the writer which unit was assumed. People mostly mean seconds, so any other unit
        // gets a warning.
        let new_remark = if unit == "s" { Remark::usual } else { Remark::doubtful };
        c.remark(Some(new_remark(&token.text, format!("{} {unit}", token.text))));
    }

    // Warn if a timer would round the duration up to whole milliseconds.
    c.remark(remark::on_time(time));
    Ok(time)
}

/// Parses a range of durations, such as `150ms..300ms`, and returns its two ends.
pub(crate) fn duration_range(c: &mut Cursor<'_>) -> Result<(Duration, Duration)> {
    let parse = |text: &str| {
        let (min, max) = jangada_text::duration_range(text)?;
        Ok((at_most_a_day(min)?, at_most_a_day(max)?))
    };
    let ((min, max), _) = c.value("a range, such as 150ms..300ms", parse)?;
    c.remark(remark::on_time(min).or_else(|| remark::on_time(max)));
    Ok((min, max))
}

/// Parses a duration in the syntax of the language, such as `200ms` or `1.5 s`, of at most a day.
///
/// # Errors
/// A message that says what a duration looks like.
pub fn parse_duration(text: &str) -> std::result::Result<Duration, String> {
    jangada_text::duration(text).and_then(at_most_a_day)
}

fn at_most_a_day(time: Duration) -> std::result::Result<Duration, String> {
    if time <= MAX_DURATION { Ok(time) } else { Err("a duration can be at most 24h".to_owned()) }
}

/// Parses a latency: `fast`, `normal`, `slow` or a duration. `unit` is the unit of a bare number,
/// as for `duration`.
///
/// Classroom Raft projects call the three speeds `high`, `medium` and `low`, so these words are
/// accepted too.
pub(crate) fn latency(c: &mut Cursor<'_>, unit: Option<&str>) -> Result<Duration> {
    let start = c.clone();
    let token = c.next_word("fast, normal, slow or a duration")?;
    match token.text.to_ascii_lowercase().as_str() {
        "fast" | "high" => Ok(Duration::ZERO),
        "normal" | "medium" => Ok(NORMAL),
        "slow" | "low" => Ok(SLOW),
        text if text.starts_with(|c: char| c.is_ascii_digit() || c == '.') => {
            // Go back, and parse the word again as a duration.
            *c = start;
            duration(c, unit)
        }
        _ => {
            let found = quoted(&token.text);
            Err(token.error(format!("expected fast, normal, slow or a duration, found {found}")))
        }
    }
}

/// Parses a probability: `10%` or `0.1`.
pub(crate) fn probability(c: &mut Cursor<'_>) -> Result<f64> {
    let parse = |text: &str| {
        parse_probability(text).ok_or_else(|| {
            format!("{} is not a probability; write 10% or 0.1, from 0% to 100%", quoted(text))
        })
    };
    let (probability, token) = c.value("a probability, such as 10%", parse)?;
    if probability > 0.0 && !token.text.ends_with('%') {
        // Show the number as a percentage. A plain `1` is 100%, but its writer may have meant 1%,
        // so it gets a warning.
        let new_remark = if probability == 1.0 { Remark::doubtful } else { Remark::usual };
        c.remark(Some(new_remark(&token.text, Percent(probability))));
    }
    Ok(probability)
}

fn parse_probability(text: &str) -> Option<f64> {
    let number = jangada_text::trim(text.strip_suffix('%').unwrap_or(text));
    if !number.bytes().all(|b| b.is_ascii_digit() || b == b'.') {
        return None;
    }

    // Parse `7%` as `7e-2`, so that it equals `0.07` exactly. Parsing the number and then dividing
    // it by 100 would round twice, and could give a different `f64`.
    let exponent = if text.ends_with('%') { "e-2" } else { "e0" };
    let probability: f64 = format!("{number}{exponent}").parse().ok()?;
    (0.0..=1.0).contains(&probability).then_some(probability)
}

/// Formats a number with its noun, as in `1 server` and `2 servers`.
pub fn pluralize(number: usize, what: &str) -> String {
    if number == 1 { format!("1 {what}") } else { format!("{number} {what}s") }
}

/// Parses a number without a sign or an exponent.
pub(crate) fn plain_number<T: FromStr>(text: &str) -> Option<T> {
    let is_plain = text.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    if is_plain { text.parse().ok() } else { None }
}

/// Parses the rate of a clock: `1.2`.
pub(crate) fn rate(c: &mut Cursor<'_>) -> Result<f64> {
    let token = c.next_word("a rate, such as 1.2")?;
    let rate = plain_number(&token.text).filter(|rate| (0.01..=100.0).contains(rate));
    rate.ok_or_else(|| {
        let found = quoted(&token.text);
        token.error(format!(
            "{found} is not a clock rate: expected a number from 0.01 to 100, where 1 is accurate"
        ))
    })
}

/// Parses a whole number in `min..=max`.
pub(crate) fn number(c: &mut Cursor<'_>, what: &str, min: u64, max: u64) -> Result<u64> {
    let token = c.next_word(what)?;
    let number = plain_number(&token.text).filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| {
        let found = quoted(&token.text);
        let range =
            if max == u64::MAX { format!("from {min}") } else { format!("from {min} to {max}") };
        token.error(format!("{found} is not {what}: a whole number {range}"))
    })
}

/// Parses an index of the log.
pub(crate) fn index(c: &mut Cursor<'_>) -> Result<Index> {
    number(c, "an index", 0, u64::MAX).map(Index)
}

/// How an error message describes what `servers` expects.
const SERVERS: &str = "servers: a number, a list such as 1,2, `all`, `leader` or `followers`";

/// Parses a set of servers: `3`, `S3`, `1,2`, `all`, `leader` or `followers`. A variable may stand
/// for a server's number.
pub(crate) fn servers(c: &mut Cursor<'_>) -> Result<Servers> {
    let first = element(c, SERVERS)?;
    let group = match first.text.to_ascii_lowercase().as_str() {
        "all" => Some(Servers::All),
        "leader" => Some(Servers::Leader),
        "followers" => Some(Servers::Followers),
        _ => None,
    };
    let Some(group) = group else {
        return list(c, server(&first, SERVERS)?).map(Servers::Only);
    };

    // The name of a group must stand alone: `leader,2` is an error.
    if c.eat_symbol(",") {
        let found = quoted(&first.text);
        let message = format!("{found} is not allowed in a list; use the numbers of servers");
        return Err(first.error(message));
    }
    Ok(group)
}

/// Parses a list of server numbers, such as `1,2`.
pub(crate) fn server_list(c: &mut Cursor<'_>) -> Result<Vec<ServerId>> {
    let first = server_number(c, "server numbers, such as 1,2, or `$x` after `let x = leader`")?;
    list(c, first)
}

/// Parses the rest of a list of servers that begins with `first`, and drops duplicates.
fn list(c: &mut Cursor<'_>, first: ServerId) -> Result<Vec<ServerId>> {
    let mut list = vec![first];
    // The list continues after a comma. If the cursor allows lists such as `1 2`, it also continues
    // wherever another server follows.
    while c.eat_symbol(",") || (c.blanks_separate_servers() && is_server_next(c)) {
        let next = server_number(c, "another server number after the comma")?;
        if !list.contains(&next) {
            list.push(next);
        }
    }
    Ok(list)
}

/// Returns whether a server comes next, and not a value such as `0.5`, `10%` or `200 ms`.
fn is_server_next(c: &Cursor<'_>) -> bool {
    let mut ahead = c.clone();
    // Errors are discarded here, so the descriptions of the expected values are empty.
    if server_number(&mut ahead, "").is_err() {
        return false;
    }

    let is_start_of_value = ahead.eat_symbol(".")
        || ahead.eat_symbol("%")
        || ahead.next_word("").is_ok_and(|word| jangada_text::is_unit_of_time(&word.text));
    !is_start_of_value
}

/// Parses the number of one server, such as `3` or `S3`.
pub(crate) fn server_number(c: &mut Cursor<'_>, what: &str) -> Result<ServerId> {
    let token = element(c, what)?;
    server(&token, what)
}

/// Parses one server: `leader` or a number.
pub(crate) fn one_server(c: &mut Cursor<'_>) -> Result<OneServer> {
    if c.eat_keyword("leader") {
        return Ok(OneServer::Leader);
    }
    server_number(c, "one server: a number or `leader`").map(OneServer::Number)
}

/// Reads one element of a list of servers. `what` names the expected value in an error.
fn element(c: &mut Cursor<'_>, what: &str) -> Result<Token> {
    // Skip an optional noun, as in `kill server 2`.
    let _ = ["server", "servers", "node"].iter().any(|noun| c.eat_keyword(noun));
    let token = c.next_element()?;
    if token.text.is_empty() { Err(c.expected(what)) } else { Ok(token) }
}

/// Converts a token such as `3` or `S3` to a server's ID.
fn server(token: &Token, what: &str) -> Result<ServerId> {
    let digits = token.text.strip_prefix(['s', 'S']).unwrap_or(&token.text);
    if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return Err(token.error(format!("expected {what}, found {}", quoted(&token.text))));
    }
    match digits.parse() {
        Ok(0) => Err(token.error("servers are numbered from 1")),
        Ok(number) => Ok(ServerId(number)),
        Err(_) => Err(token.error("the number of the server is too large")),
    }
}

/// The words for the roles. If a role has several words, the first is used to format it.
pub(crate) const ROLES: [(&str, Role); 9] = [
    ("follower", Role::Follower),
    ("pre-candidate", Role::PreCandidate),
    ("candidate", Role::Candidate),
    ("leader", Role::Leader),
    ("stale", Role::Stale),
    ("dead", Role::Dead),
    ("crashed", Role::Dead),
    ("stopped", Role::Dead),
    ("down", Role::Dead),
];

pub(crate) const CONSISTENCIES: [(&str, Consistency); 3] = [
    ("linearizable", Consistency::Linearizable),
    ("lease", Consistency::Lease),
    ("stale", Consistency::Stale),
];

/// The kinds of disks, each with its word in the setting `disks`.
pub const DISK_KINDS: [(&str, DiskKind); 2] =
    [("memory", DiskKind::Memory), ("simulated", DiskKind::Simulated)];

pub(crate) fn role(c: &mut Cursor<'_>) -> Result<Role> {
    let what = "a role: follower, pre-candidate, candidate, leader, stale or dead";
    c.eat_one_of(&ROLES).ok_or_else(|| c.expected(what))
}
