//! These functions parse *interventions*, such as dropping one message, firing a timer or switching
//! on a bug. Such commands work only in a *sandbox*, which is a whole cluster in one process, with
//! a simulated network. The table of keywords calls each parser with the cursor `c` just after the
//! command's keyword.

use std::num::NonZeroU64;

use jangada_engine::internal::{
    Intervention, MESSAGE_KINDS, MessageAction, MessageChoice, MessageFilter, Rate, ServiceAction,
    ServiceCall, TimerAction,
};
use jangada_museum::Bug;

use super::statement::Statement;
use super::{keywords, orders, value};
use crate::grammar::cursor::{Cursor, Result};
use crate::grammar::error::quoted;

/// Parses `raft paper`, which makes the servers follow the Raft paper without any extensions.
pub(super) fn raft(c: &mut Cursor<'_>) -> Result<Statement> {
    c.expect_keyword("paper")?;
    Ok(Statement::Intervene(Intervention::PaperRaft))
}

/// Parses `bug NAME|none`, which switches one of the known bugs on, or none.
pub(super) fn bug(c: &mut Cursor<'_>) -> Result<Statement> {
    if c.eat_keyword("none") {
        return Ok(Statement::Intervene(Intervention::Bug(None)));
    }
    let token = c.next_word("the name of a bug, such as votes-twice, or `none`")?;
    let bug = token.text.to_ascii_lowercase().parse().map_err(|_| {
        let names: Vec<String> = Bug::ALL.iter().map(|bug| bug.name()).collect();
        let advice = match keywords::nearest(&token.text, names.iter().map(String::as_str)) {
            Some(near) => format!("did you mean `{near}`?"),
            None => "`help bugs` lists them".to_owned(),
        };
        token.error(format!("there is no bug {} in the museum; {advice}", quoted(&token.text)))
    })?;
    Ok(Statement::Intervene(Intervention::Bug(Some(bug))))
}

/// Parses `latency DURATION`.
pub(super) fn latency(c: &mut Cursor<'_>) -> Result<Statement> {
    value::duration(c, None).map(Intervention::Latency).map(Statement::Intervene)
}

/// Parses `entries-per-message NUMBER`. The number cannot exceed Raft's default limit.
pub(super) fn entries_per_message(c: &mut Cursor<'_>) -> Result<Statement> {
    let max_entries = jangada_raft::Limits::default().message_entries;
    let count = NonZeroU64::new(value::number(c, "a number of entries", 1, max_entries)?);
    let count = count.expect("invariant: it is at least 1");
    Ok(Statement::Intervene(Intervention::EntriesPerMessage(count)))
}

/// Parses `timer SERVERS hold|run|expire`, which controls election timers.
pub(super) fn timer(c: &mut Cursor<'_>) -> Result<Statement> {
    use TimerAction::{Expire, Hold, Run};
    let servers = value::servers(c)?;
    let action = c.eat_one_of(&[("hold", Hold), ("run", Run), ("expire", Expire)]);
    let action = action.ok_or_else(|| c.expected("hold, run or expire"))?;
    Ok(Statement::Intervene(Intervention::Timer { servers, action }))
}

/// Parses `disk-swap SERVERS`.
pub(super) fn disk_swap(c: &mut Cursor<'_>) -> Result<Statement> {
    value::servers(c).map(Intervention::SwapDisks).map(Statement::Intervene)
}

/// Parses `request SERVERS [commands NUMBER|client ...]`, which is for `jangada exercise`, where
/// the servers run a student's implementation of Raft. By default, it sends commands to that Raft.
/// With `client`, it calls the student's key-value service instead.
pub(super) fn request(c: &mut Cursor<'_>) -> Result<Statement> {
    let servers = value::servers(c)?;
    if let Some(call) = c.optional("client", service_call)? {
        return Ok(Statement::Intervene(Intervention::Call { servers, call }));
    }
    let count = c.optional("commands", |c| value::number(c, "a number of commands", 1, 100))?;
    Ok(Statement::Intervene(Intervention::Request { servers, count: count.unwrap_or(1) }))
}

/// Parses what follows `request SERVERS client`: the client's number, and then `get KEY`,
/// `put KEY VALUE`, `append KEY VALUE` or `retry [N]`.
fn service_call(c: &mut Cursor<'_>) -> Result<ServiceCall> {
    let client = value::number(c, "the number of a client", 1, 99)?;
    let action = if c.eat_keyword("get") {
        ServiceAction::Get(plain_word(c, "a key")?)
    } else if c.eat_keyword("put") {
        ServiceAction::Put(plain_word(c, "a key")?, plain_word(c, "a value")?)
    } else if c.eat_keyword("append") {
        ServiceAction::Append(plain_word(c, "a key")?, plain_word(c, "a value")?)
    } else if c.eat_keyword("retry") {
        if c.at_end() {
            ServiceAction::Retry(None)
        } else {
            ServiceAction::Retry(Some(value::number(c, "a sequence number", 1, u64::MAX)?))
        }
    } else {
        return Err(c.expected("get, put, append or retry"));
    };
    Ok(ServiceCall { client, action })
}

/// Parses a word that needs no quotes when a scenario is saved.
fn plain_word(c: &mut Cursor<'_>, what: &str) -> Result<String> {
    let token = c.next_word(what)?;
    let is_plain = |it: char| it.is_alphanumeric() || "_-.[]".contains(it);
    if (1..=32).contains(&token.text.chars().count()) && token.text.chars().all(is_plain) {
        return Ok(token.text);
    }
    let found = quoted(&token.text);
    Err(token.error(format!("{found} is not {what}: use 1 to 32 letters, digits or `_-.[]`")))
}

/// Parses `rate FROM -> TO RATE [queue SIZE]|unlimited`, which limits the bandwidth of links.
pub(super) fn rate(c: &mut Cursor<'_>) -> Result<Statement> {
    let links = orders::links(c)?;
    if c.eat_keyword("unlimited") {
        return Ok(Statement::Intervene(Intervention::Rate { links, rate: None }));
    }

    let (mut rate, _) = c.value("a rate, such as 3Mbit, or `unlimited`", |text| {
        parse_rate(text).ok_or_else(|| {
            format!(
                "{} is not a rate: write bits per second, from 1bit to 1000Gbit, like 3Mbit or \
                 500kbit, or `unlimited`",
                quoted(text)
            )
        })
    })?;

    if c.eat_keyword("queue") {
        let (size, token) = c.value("a size, such as 1MiB", jangada_text::size)?;
        // The default size is that of a real connection's queue, and is also the maximum.
        if size > Rate::QUEUE {
            return Err(token.error(format!("a queue can hold at most {}MiB", Rate::QUEUE >> 20)));
        }
        rate.queue = size;
    }
    Ok(Statement::Intervene(Intervention::Rate { links, rate: Some(rate) }))
}

/// Parses a rate such as `3Mbit` or `500 kbit/s`. Returns `None` if it is malformed, or is not
/// between 1 bit/s and 1000 Gbit/s.
fn parse_rate(text: &str) -> Option<Rate> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic)?);
    let unit = unit.strip_suffix("/s").unwrap_or(unit);
    let (_, bits_per_unit) =
        Rate::UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit))?;
    let bits = value::plain_number::<f64>(number.trim_end())? * *bits_per_unit as f64;
    if !(1.0..=1e12).contains(&bits) {
        return None;
    }
    Rate::new(bits.round() as u64)
}

/// Parses `[NUMBER]` after `messages`.
pub(super) fn messages(c: &mut Cursor<'_>) -> Result<Statement> {
    Ok(Statement::Messages(if c.at_end() { None } else { Some(message_number(c)?) }))
}

/// Parses the number of a message. It is typed without the `#` that the trace shows, which would
/// begin a comment.
fn message_number(c: &mut Cursor<'_>) -> Result<u64> {
    value::number(c, "the number of a message, without #", 1, u64::MAX)
}

/// Parses what follows `duplicate`. The keyword has two forms: `duplicate message 17` duplicates
/// chosen messages, and `duplicate 10%` makes links duplicate messages at random.
pub(super) fn duplicate(c: &mut Cursor<'_>) -> Result<Statement> {
    if ["message", "next", "every"].iter().any(|word| c.clone().eat_keyword(word)) {
        on_messages(c, MessageAction::Duplicate)
    } else {
        orders::duplicate(c)
    }
}

/// Parses `message NUMBER`, or `next` or `every` and a filter. The word `message` is required,
/// because a bare number could be a server.
pub(super) fn on_messages(c: &mut Cursor<'_>, action: MessageAction) -> Result<Statement> {
    let choice = if c.eat_keyword("message") {
        MessageChoice::Number(message_number(c)?)
    } else if c.eat_keyword("next") {
        MessageChoice::Next(filter(c)?)
    } else if c.eat_keyword("every") {
        MessageChoice::Every(filter(c)?)
    } else {
        return Err(c.expected("`message` and its number, or `next` or `every` and a kind"));
    };
    Ok(Statement::Intervene(Intervention::Messages { action, choice }))
}

/// Parses `KIND [with INDEX] [FROM -> TO]`.
fn filter(c: &mut Cursor<'_>) -> Result<MessageFilter> {
    let token = c.next_word("a kind of message, such as RequestVote, or `message` for any")?;
    let kind = MESSAGE_KINDS.into_iter().find(|kind| kind.eq_ignore_ascii_case(&token.text));
    let kind = kind.ok_or_else(|| {
        let advice = match keywords::nearest(&token.text, MESSAGE_KINDS.into_iter()) {
            Some(near) => format!("did you mean `{near}`?"),
            None => "`help kind` lists them".to_owned(),
        };
        token.error(format!("{} is not a kind of message; {advice}", quoted(&token.text)))
    })?;

    // `with INDEX` selects the messages that carry this log entry.
    let entry = c.optional("with", value::index)?;
    if entry.is_some() && !matches!(kind, "message" | "AppendEntries" | "entries") {
        return Err(token.error(format!("`with` names an entry, and a {kind} carries none")));
    }
    let links = orders::links_or_all(c)?;
    Ok(MessageFilter { kind, entry, links })
}
