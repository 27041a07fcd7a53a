//! These functions parse *orders*: the commands that act on the cluster itself, such as `start`,
//! `partition` and `members`. The *supervisor*, the actor that controls the servers, carries them
//! out. The table in `keywords/` maps each keyword to its function, which parses the rest of
//! the line.
//!
//! Some orders also accept the syntax that is common in classroom Raft projects. Where a line can
//! be read in several ways, a function tries one of them on `ahead`, a copy of the cursor `c`. Only
//! if that succeeds does it consume the words, with `*c = ahead`.
//!
//! The servers of a list are separated by commas, as in `1,2`. If a line does not parse that way,
//! the cursor parses it again in a mode that also accepts `1 2`. `Cursor::blanks_separate_servers`
//! is true in that mode.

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

/// Parses the arguments of `speed`: servers and a latency, as in `speed 1 slow`.
///
/// The latency may also come first, as in classroom projects: `speed slow 1`. In that position, a
/// number needs a unit, because a plain number would look like a server.
pub(super) fn speed(c: &mut Cursor<'_>) -> Result<Statement> {
    let mut ahead = c.clone();
    // The last argument of `value::latency` is the unit of a plain number. `None` demands a unit.
    let (servers, latency) = if let Ok(latency) = value::latency(&mut ahead, None) {
        *c = ahead;
        (value::servers(c)?, latency)
    } else {
        (value::servers(c)?, value::latency(c, Some("ms"))?)
    };
    Ok(Statement::Order(Order::Speed { servers, latency }))
}

/// Parses the arguments of `throttle`. It accepts everything that `speed` does, and two more forms:
/// `throttle SERVERS` sets the latency `slow`, and `throttle SERVERS off` sets it to zero.
pub(super) fn throttle(c: &mut Cursor<'_>) -> Result<Statement> {
    // Try the two extra forms, first with commas between the servers and then with spaces.
    //
    // With spaces, a number could be either a server or a latency, so only single digits count as
    // servers. `throttle 1 2` names two servers. `throttle 1 200` matches neither extra form, and
    // `speed` then reads it as one server and a latency of 200 ms.
    let are_single_digits =
        |servers: &Servers| matches!(servers, Servers::Only(ids) if ids.iter().all(|id| id.0 < 10));
    let with_commas = c.clone();
    let with_spaces = c.with_blanks_between_servers();
    for (mut ahead, allows_spaces) in [(with_commas, false), (with_spaces, true)] {
        let Ok(servers) = value::servers(&mut ahead) else { continue };
        let latency = if ahead.eat_keyword("off") { Duration::ZERO } else { value::SLOW };
        let may_include_latency = allows_spaces && !are_single_digits(&servers);
        if ahead.at_end() && !may_include_latency {
            *c = ahead;
            return Ok(Statement::Order(Order::Speed { servers, latency }));
        }
    }

    speed(c)
}

/// Parses the arguments of `disk`: servers, and then the latency of their disks or `stall`.
pub(super) fn disk(c: &mut Cursor<'_>) -> Result<Statement> {
    let servers = value::servers(c)?;
    Ok(Statement::Order(match stall_or_latency(c)? {
        None => Order::DiskStall(servers),
        Some(latency) => Order::DiskLatency { servers, latency },
    }))
}

/// Parses the servers whose disks get `fault`.
pub(super) fn disk_fault(c: &mut Cursor<'_>, fault: DiskFault) -> Result<Statement> {
    let servers = value::servers(c)?;
    Ok(Statement::Order(Order::DiskFault { servers, fault }))
}

/// Parses the arguments of `apply`: servers, and then the latency of their state machines or
/// `stall`.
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

/// Parses the arguments of `partition`: groups of servers separated by `|`, as in `1,2 | 3,4`.
pub(super) fn partition(c: &mut Cursor<'_>) -> Result<Statement> {
    let mut groups = Vec::new();
    let mut already_grouped = Vec::new();
    loop {
        let start = c.position();
        let group = value::servers(c)?;

        // Whoever writes `partition 1,2 3,4` means two groups, and forgot the `|`. In the mode
        // where blanks separate servers, that line would silently become a single group of four. So
        // reject a single group that mixes blanks and commas. `partition 1 2` remains valid.
        let is_single_group_with_blanks =
            c.blanks_separate_servers() && groups.is_empty() && c.at_end();
        if is_single_group_with_blanks && c.has_comma() {
            return Err(c.expected("`|` between the groups"));
        }

        if let Servers::Only(numbers) = &group {
            if let Some(twice) = numbers.iter().find(|server| already_grouped.contains(*server)) {
                let message = format!("{twice} is in two groups");
                return Err(ParseError::new(c.span_since(start), message));
            }
            already_grouped.extend(numbers);
        }

        groups.push(group);
        if !c.eat_symbol("|") {
            return Ok(Statement::Order(Order::Partition(groups)));
        }
    }
}

/// Parses network links: `SERVERS -> SERVERS` for one direction, or `SERVERS <-> SERVERS` for both.
pub(super) fn links(c: &mut Cursor<'_>) -> Result<LinkSet> {
    let from = value::servers(c)?;
    let both_ways = c.eat_symbol("<->");
    if !both_ways && !c.eat_symbol("->") {
        return Err(c.expected("`->`, or `<->` for both ways"));
    }
    let to = value::servers(c)?;
    Ok(LinkSet { from, to, both_ways })
}

/// Parses network links, or returns all links if the line ends here.
pub(super) fn links_or_all(c: &mut Cursor<'_>) -> Result<LinkSet> {
    if c.at_end() { Ok(LinkSet::ALL) } else { links(c) }
}

/// Returns the statement that gives `order` for these links: once for `->`, or once in each
/// direction for `<->`.
fn order_for_links(links: LinkSet, order: impl Fn(Servers, Servers) -> Order) -> Statement {
    if links.both_ways {
        let there = order(links.from.clone(), links.to.clone());
        Statement::BothWays { there, back: order(links.to, links.from) }
    } else {
        Statement::Order(order(links.from, links.to))
    }
}

pub(super) fn cut(c: &mut Cursor<'_>) -> Result<Statement> {
    Ok(order_for_links(links(c)?, |from, to| Order::Cut { from, to }))
}

pub(super) fn delay(c: &mut Cursor<'_>) -> Result<Statement> {
    let link = links(c)?;
    let latency = value::duration(c, None)?;
    let jitter = c.optional("jitter", |c| value::duration(c, None))?.unwrap_or_default();
    Ok(order_for_links(link, |from, to| Order::Delay { from, to, latency, jitter }))
}

pub(super) fn loss(c: &mut Cursor<'_>) -> Result<Statement> {
    let probability = value::probability(c)?;
    Ok(order_for_links(links_or_all(c)?, |from, to| Order::Loss { from, to, probability }))
}

pub(super) fn duplicate(c: &mut Cursor<'_>) -> Result<Statement> {
    let probability = value::probability(c)?;
    Ok(order_for_links(links_or_all(c)?, |from, to| Order::Duplicate { from, to, probability }))
}

pub(super) fn reorder(c: &mut Cursor<'_>) -> Result<Statement> {
    let probability = value::probability(c)?;
    Ok(order_for_links(links_or_all(c)?, |from, to| Order::Reorder { from, to, probability }))
}

/// Parses the arguments of `add`: `NUMBER [learner]`.
pub(super) fn add(c: &mut Cursor<'_>) -> Result<Statement> {
    let server = one_number(c)?;
    Ok(Statement::Order(Order::Add { server, learner: c.eat_keyword("learner") }))
}

/// Parses the arguments of `create`. It is like `add`, but may name no server or several servers.
pub(super) fn create(c: &mut Cursor<'_>) -> Result<Statement> {
    // Try the form without a server's number, such as `create` or `create learner`.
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

/// Parses the arguments of `remove`.
///
/// The supervisor removes only one server per order. Here, unlike elsewhere, it matters how a list
/// is written:
///
/// - `remove 1 2` becomes a `Statement::Remove`, which removes both servers.
/// - `remove 1,2` becomes a single order that names two servers, which the supervisor refuses.
///   Scenarios may rely on that refusal.
pub(super) fn remove(c: &mut Cursor<'_>) -> Result<Statement> {
    Ok(match value::servers(c)? {
        Servers::Only(list) if list.len() > 1 && c.blanks_separate_servers() => {
            Statement::Remove(list)
        }
        servers => Statement::Order(Order::Remove(servers)),
    })
}

/// Parses the arguments of `members`. Without arguments, the statement shows the members. `list`,
/// `set`, `add` or `remove` may come first, as they do on jangada's command line.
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

/// Parses the optional server after `transfer`, which is to become the leader.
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
    // Consume `all` only if it ends the line. In `heal all -> 3`, it is the start of the links.
    let mut ahead = c.clone();
    if ahead.eat_keyword("all") && ahead.at_end() {
        *c = ahead;
    }
    if c.at_end() {
        return Ok(Statement::Order(Order::Heal));
    }
    Ok(order_for_links(links(c)?, |from, to| Order::HealLinks { from, to }))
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
