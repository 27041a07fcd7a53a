//! These functions parse the orders to a cluster's supervisor, such as `start`, `partition` and
//! `members`. The table in `keywords/` maps each keyword to its function, which parses the rest of
//! the line.
//!
//! Some orders also accept the syntax that is common in classroom Raft projects. Where a line has
//! several readings, a function tries one on `ahead`, a copy of the cursor, and assigns the copy
//! back only if that reading fits.

use std::time::Duration;

use jangada_engine::internal::LinkSet;
use jangada_engine::{Order, Servers};
use jangada_raft::ServerId;
use jangada_storage::DiskFault;

use super::statement::Statement;
use super::value;
use crate::ParseError;
use crate::grammar::cursor::{Cursor, Result};
use crate::grammar::error::quoted;

/// Parses the arguments of an order that takes nothing but servers, such as `crash 1,2`.
pub(super) fn about(c: &mut Cursor<'_>, order: fn(Servers) -> Order) -> Result<Statement> {
    value::servers(c).map(order).map(Statement::Order)
}

/// Parses the servers after `start`. Naming none means all, as in classroom projects.
pub(super) fn start(c: &mut Cursor<'_>) -> Result<Statement> {
    if c.at_end() {
        Ok(Statement::Order(Order::Start(Servers::All)))
    } else {
        about(c, Order::Start)
    }
}

/// Parses the arguments of `speed`. The speed may come before the servers, as in classroom
/// projects. A plain number of milliseconds may not, because it would look like a server.
pub(super) fn speed(c: &mut Cursor<'_>) -> Result<Statement> {
    let mut ahead = c.clone();
    let (servers, latency) = if let Ok(latency) = value::latency(&mut ahead, None) {
        *c = ahead;
        (value::servers(c)?, latency)
    } else {
        (value::servers(c)?, value::latency(c, Some("ms"))?)
    };
    Ok(Statement::Order(Order::Speed { servers, latency }))
}

/// Parses the arguments of `throttle`. They are those of `speed`, except that the latency may be
/// left out, which means `slow`, or be `off`, which means zero.
pub(super) fn throttle(c: &mut Cursor<'_>) -> Result<Statement> {
    // Try the form without a latency, first with commas between the servers and then with spaces.
    // With spaces, only single digits are servers: `throttle 1 2` names two servers, whereas
    // `throttle 1 200` names one server and a latency in milliseconds.
    let are_single_digits =
        |it: &Servers| matches!(it, Servers::Only(ids) if ids.iter().all(|id| id.0 < 10));
    let with_commas = c.clone();
    let with_spaces = c.with_blanks_between_servers();
    for (mut ahead, allows_spaces) in [(with_commas, false), (with_spaces, true)] {
        let Ok(servers) = value::servers(&mut ahead) else { continue };
        let latency = if ahead.eat_keyword("off") { Duration::ZERO } else { value::SLOW };
        if ahead.at_end() && (!allows_spaces || are_single_digits(&servers)) {
            *c = ahead;
            return Ok(Statement::Order(Order::Speed { servers, latency }));
        }
    }
    speed(c)
}

pub(super) fn disk(c: &mut Cursor<'_>) -> Result<Statement> {
    let servers = value::servers(c)?;
    Ok(Statement::Order(match stall_or_latency(c)? {
        None => Order::DiskStall(servers),
        Some(latency) => Order::DiskLatency { servers, latency },
    }))
}

pub(super) fn disk_fault(c: &mut Cursor<'_>, fault: DiskFault) -> Result<Statement> {
    let servers = value::servers(c)?;
    Ok(Statement::Order(Order::DiskFault { servers, fault }))
}

pub(super) fn apply(c: &mut Cursor<'_>) -> Result<Statement> {
    let servers = value::servers(c)?;
    Ok(Statement::Order(match stall_or_latency(c)? {
        None => Order::ApplyStall(servers),
        Some(latency) => Order::ApplyLatency { servers, latency },
    }))
}

/// Parses a latency, or `stall`, for which it returns `None`.
fn stall_or_latency(c: &mut Cursor<'_>) -> Result<Option<Duration>> {
    if c.eat_keyword("stall") {
        return Ok(None);
    }
    if c.eat_keyword("fast") {
        return Ok(Some(Duration::ZERO));
    }
    if c.at_end() {
        return Err(c.expected("fast, stall or a duration"));
    }
    value::duration(c, None).map(Some)
}

pub(super) fn partition(c: &mut Cursor<'_>) -> Result<Statement> {
    let mut groups = Vec::new();
    let mut named = Vec::new();
    loop {
        let start = c.position();
        let group = value::servers(c)?;
        // `1,2 3,4` is meant as two groups, and must not silently become one.
        if c.blanks_separate_servers() && groups.is_empty() && c.at_end() && c.has_comma() {
            return Err(c.expected("`|` between the groups"));
        }
        if let Servers::Only(numbers) = &group {
            if let Some(twice) = numbers.iter().find(|server| named.contains(*server)) {
                let message = format!("{twice} is in two groups");
                return Err(ParseError::new(c.span_since(start), message));
            }
            named.extend(numbers);
        }
        groups.push(group);
        if !c.eat_symbol("|") {
            return Ok(Statement::Order(Order::Partition(groups)));
        }
    }
}

/// Parses links in one direction, or in both.
pub(super) fn links(c: &mut Cursor<'_>) -> Result<LinkSet> {
    let from = value::servers(c)?;
    let both_ways = c.eat_symbol("<->");
    if !both_ways && !c.eat_symbol("->") {
        return Err(c.expected("`->`, or `<->` for both ways"));
    }
    let to = value::servers(c)?;
    Ok(LinkSet { from, to, both_ways })
}

/// Parses links; without any, all links are meant.
pub(super) fn links_or_all(c: &mut Cursor<'_>) -> Result<LinkSet> {
    if c.at_end() { Ok(LinkSet::ALL) } else { links(c) }
}

/// Returns the statement that gives `order` for these links: once for `->`, or once in each
/// direction for `<->`.
fn on(links: LinkSet, order: impl Fn(Servers, Servers) -> Order) -> Statement {
    if links.both_ways {
        let there = order(links.from.clone(), links.to.clone());
        Statement::BothWays { there, back: order(links.to, links.from) }
    } else {
        Statement::Order(order(links.from, links.to))
    }
}

pub(super) fn cut(c: &mut Cursor<'_>) -> Result<Statement> {
    Ok(on(links(c)?, |from, to| Order::Cut { from, to }))
}

pub(super) fn delay(c: &mut Cursor<'_>) -> Result<Statement> {
    let link = links(c)?;
    let latency = value::duration(c, None)?;
    let jitter = c.optional("jitter", |c| value::duration(c, None))?.unwrap_or_default();
    Ok(on(link, |from, to| Order::Delay { from, to, latency, jitter }))
}

pub(super) fn loss(c: &mut Cursor<'_>) -> Result<Statement> {
    let probability = value::probability(c)?;
    Ok(on(links_or_all(c)?, |from, to| Order::Loss { from, to, probability }))
}

pub(super) fn duplicate(c: &mut Cursor<'_>) -> Result<Statement> {
    let probability = value::probability(c)?;
    Ok(on(links_or_all(c)?, |from, to| Order::Duplicate { from, to, probability }))
}

pub(super) fn reorder(c: &mut Cursor<'_>) -> Result<Statement> {
    let probability = value::probability(c)?;
    Ok(on(links_or_all(c)?, |from, to| Order::Reorder { from, to, probability }))
}

pub(super) fn add(c: &mut Cursor<'_>) -> Result<Statement> {
    let server = one_number(c)?;
    Ok(Statement::Order(Order::Add { server, learner: c.eat_keyword("learner") }))
}

/// Parses the arguments of `create`, which are those of `add` with any number of servers.
pub(super) fn create(c: &mut Cursor<'_>) -> Result<Statement> {
    let mut ahead = c.clone();
    // Skip an optional noun, as in `create server`.
    let _ = ["server", "node"].iter().any(|noun| ahead.eat_keyword(noun));
    let learner = ahead.eat_keyword("learner");
    if ahead.at_end() {
        *c = ahead;
        return Ok(Statement::Create { servers: Vec::new(), learner });
    }
    let servers = value::server_list(c)?;
    Ok(match servers[..] {
        [server] => Statement::Order(Order::Add { server, learner: c.eat_keyword("learner") }),
        _ => Statement::Create { servers, learner: false },
    })
}

/// Parses the arguments of `remove`. `remove 1 2` removes both servers. `remove 1,2` is instead a
/// single order, which the supervisor refuses; scenarios may rely on that refusal.
pub(super) fn remove(c: &mut Cursor<'_>) -> Result<Statement> {
    Ok(match value::servers(c)? {
        Servers::Only(list) if list.len() > 1 && c.blanks_separate_servers() => {
            Statement::Remove(list)
        }
        servers => Statement::Order(Order::Remove(servers)),
    })
}

/// Parses the arguments of `members`. Without arguments, the statement shows the members. `list`,
/// `set`, `add` and `remove` may come first, as on the command line.
pub(super) fn members(c: &mut Cursor<'_>) -> Result<Statement> {
    if c.eat_keyword("add") {
        return add(c);
    }
    if c.eat_keyword("remove") {
        return remove(c);
    }
    if c.eat_keyword("list") || c.at_end() {
        return Ok(Statement::Members);
    }
    c.eat_keyword("set");
    value::server_list(c).map(Order::Members).map(Statement::Order)
}

pub(super) fn priority(c: &mut Cursor<'_>) -> Result<Statement> {
    let servers = value::servers(c)?;
    let token = c.next_word("a priority from 0 to 255")?;
    let Some(priority) = value::plain_number(&token.text) else {
        let found = quoted(&token.text);
        return Err(token.error(format!(
            "{found} is not a priority: expected a whole number from 0 (never leads) to 255; the \
             default is 1"
        )));
    };
    Ok(Statement::Order(Order::Priority { servers, priority }))
}

pub(super) fn transfer(c: &mut Cursor<'_>) -> Result<Statement> {
    let to = if c.at_end() { None } else { Some(one_number(c)?) };
    Ok(Statement::Order(Order::Transfer(to)))
}

pub(super) fn salvage(c: &mut Cursor<'_>) -> Result<Statement> {
    one_number(c).map(Order::Salvage).map(Statement::Order)
}

fn one_number(c: &mut Cursor<'_>) -> Result<ServerId> {
    value::server_number(c, "the number of one server")
}

/// Parses the links after `heal`. Naming none, or `all`, means all links.
pub(super) fn heal(c: &mut Cursor<'_>) -> Result<Statement> {
    let mut ahead = c.clone();
    if ahead.eat_keyword("all") && ahead.at_end() {
        *c = ahead;
    }
    if c.at_end() {
        return Ok(Statement::Order(Order::Heal));
    }
    Ok(on(links(c)?, |from, to| Order::HealLinks { from, to }))
}

pub(super) fn clock_rate(c: &mut Cursor<'_>) -> Result<Statement> {
    let servers = value::servers(c)?;
    let rate = value::rate(c)?;
    Ok(Statement::Order(Order::ClockRate { servers, rate }))
}

pub(super) fn clock_jump(c: &mut Cursor<'_>) -> Result<Statement> {
    let servers = value::servers(c)?;
    let back = c.eat_symbol("-");
    if !back && !c.eat_symbol("+") {
        return Err(c.expected("a jump forward or back, such as +2s or -500ms"));
    }
    let by = value::duration(c, None)?;
    Ok(Statement::Order(Order::ClockJump { servers, by, back }))
}

pub(super) fn election_timeout(c: &mut Cursor<'_>) -> Result<Statement> {
    let start = c.position();
    let (min, max) = value::duration_range(c)?;
    if min.is_zero() || min > max {
        let message = "the range must begin above zero, and must not end below its beginning";
        return Err(ParseError::new(c.span_since(start), message));
    }
    Ok(Statement::Order(Order::ElectionTimeout { min, max }))
}

pub(super) fn heartbeat(c: &mut Cursor<'_>) -> Result<Statement> {
    let start = c.position();
    let interval = value::duration(c, None)?;
    if interval.is_zero() {
        let message = "the interval between heartbeats must be above zero";
        return Err(ParseError::new(c.span_since(start), message));
    }
    Ok(Statement::Order(Order::Heartbeat(interval)))
}
