//! Parsing a line begins here. This module reads the prefixes and the keyword, and calls the parser
//! that the table of keywords names. It also parses the settings, and general statements such as
//! `let`, `wait` and `try`.
//!
//! A line has the form `[&] [at SERVER] KEYWORD ARGUMENTS`. The two *prefixes* apply to *file
//! commands*, which are the calls to the state machine, such as `append` or `propose`. An *order*
//! instead acts on the cluster itself, such as `crash 2`.
//!
//! Each parser consumes words from the cursor `c`. To look ahead, it parses a copy of the cursor,
//! `ahead`, and assigns that copy back to `c` if the words match.

use std::time::Duration;

use jangada_engine::Servers;

use super::statement::{
    Binding, Clients, Expectation, FileCall, OneServer, Setting, Statement, Variables, Wait,
    Workload,
};
use super::{files, keywords, value};
use crate::grammar::cursor::{Cursor, Result, Token};
use crate::grammar::error::quoted;
use crate::grammar::expect::EXPECTATIONS;
use crate::grammar::keywords::{Grammar, Keyword};
use crate::{ParseError, Snapshots};

/// Parses one line. Returns `None` if the line is blank or only a comment.
pub fn parse(line: &str, variables: &Variables) -> Result<Option<Statement>> {
    // Remarks are notes for the user on how the line was interpreted. This function drops them.
    let (statement, _remarks) = Cursor::new(line, variables)?.read(self::line)?;
    Ok(statement)
}

/// Parses the line under the cursor. Returns `None` if the line has no statement.
pub(super) fn line(c: &mut Cursor<'_>) -> Result<Option<Statement>> {
    if c.at_end() { Ok(None) } else { statement(c).map(Some) }
}

/// The prefixes of a file command: `&` and `at SERVER`.
#[derive(Default)]
struct Prefix {
    /// Whether the line has `&`, which runs the command in the background.
    background: bool,
    /// The server after `at`. The command is sent to this server only.
    at: Option<OneServer>,
    /// The token of the last prefix, for error messages. It is `None` if the line has no prefix.
    last: Option<Token>,
}

impl Prefix {
    /// Parses the prefixes at the start of a line. They may come in any order, but each only once.
    fn parse(c: &mut Cursor<'_>) -> Result<Self> {
        let mut prefix = Self::default();
        loop {
            let start = c.position();
            let (text, is_repeated) = if c.eat_symbol("&") {
                let is_repeated = prefix.background;
                prefix.background = true;
                ("&", is_repeated)
            } else if c.eat_keyword("at") {
                let is_repeated = prefix.at.is_some();
                prefix.at = Some(server_after_at(c)?);
                ("at", is_repeated)
            } else {
                return Ok(prefix);
            };

            let token = Token { text: text.into(), span: start..start + text.len() };
            if is_repeated {
                return Err(token.error(format!("`{}` is given twice", token.text)));
            }
            prefix.last = Some(token);
        }
    }

    /// Fails if the line has any prefix. Called if the line's keyword, `word`, is not a file
    /// command.
    fn reject_prefix(&self, word: &str) -> Result<()> {
        match &self.last {
            None => Ok(()),
            Some(token) => Err(token.error(format!(
                "`{}` can only precede a file command, and {} is not one",
                token.text,
                quoted(word)
            ))),
        }
    }
}

/// Parses the server after `at`, and adds the usage of `at` to an error.
fn server_after_at(c: &mut Cursor<'_>) -> Result<OneServer> {
    value::one_server(c).map_err(|error| match keywords::find(keywords::all(), "at") {
        Some(at) => error.with_usage(at),
        None => error,
    })
}

/// Parses a whole statement: its prefixes, its keyword and the keyword's arguments.
fn statement(c: &mut Cursor<'_>) -> Result<Statement> {
    let prefix = Prefix::parse(c)?;
    let token = c.next_word("a word such as `status`; `help` lists them")?;
    let word = keyword(&token, keywords::all(), "help")?;

    // Only file commands may have prefixes, except that `&` is also allowed in
    // `& expect unknown ...`, `& try propose ...` and `& try query ...`.
    let may_run_in_background = prefix.background && matches!(word.name(), "expect" | "try");
    let parsed = match word.grammar {
        Grammar::File(parse) => parse(c).map(|command| Statement::File {
            call: FileCall { at: prefix.at, command },
            background: prefix.background,
        }),
        // Only the parsed statement shows whether the line has one of those forms. Their `at` must
        // stand directly before the call, as in `& try at 1 query`, and not among the prefixes.
        Grammar::Statement(parse) if may_run_in_background => match parse(c) {
            Ok(Statement::Expect(Expectation::Unknown(call))) if prefix.at.is_none() => {
                Ok(Statement::ExpectUnknownInBackground(call))
            }
            Ok(Statement::TryCall { call, .. }) if prefix.at.is_none() => {
                Ok(Statement::TryCall { call, background: true })
            }
            Ok(other) => prefix.reject_prefix(word.name()).map(|()| other),
            Err(error) => Err(error),
        },
        Grammar::Order(parse) | Grammar::Statement(parse) => {
            prefix.reject_prefix(word.name()).and_then(|()| parse(c))
        }
        // `Prefix::parse` has consumed the real prefixes, so this is one in disguise, such as a
        // quoted `"at"`.
        Grammar::Prefix => Err(c.expected("a file command")),
    };
    finish(c, word, parsed)
}

/// Completes the parsing of the arguments of `word`: returns `parsed` if the line ends here. Adds
/// the usage of `word` to any error.
fn finish<T>(c: &mut Cursor<'_>, word: &Keyword, parsed: Result<T>) -> Result<T> {
    parsed.and_then(|value| c.expect_end().map(|()| value)).map_err(|error| error.with_usage(word))
}

/// Looks `token` up among the keywords in `words`.
///
/// The error for an unknown word suggests the nearest keyword. If none is near, it refers the user
/// to the command in the parameter `help`, which lists `words`, such as `help expect`.
fn keyword(
    token: &Token,
    words: impl IntoIterator<Item = &'static Keyword> + Clone,
    help: &str,
) -> Result<&'static Keyword> {
    keywords::find(words.clone(), &token.text).ok_or_else(|| {
        let advice = match keywords::suggestion(&token.text, keywords::names(words)) {
            Some(near) => format!("did you mean `{near}`?"),
            None => format!("`{help}` lists the valid ones"),
        };
        token.error(format!("unknown word {}; {advice}", quoted(&token.text)))
    })
}

/// Parses a file command inside another statement, with or without `at` before it.
pub(super) fn file_call(c: &mut Cursor<'_>) -> Result<FileCall> {
    let at = c.optional("at", server_after_at)?;
    let token = c.next_word("a file command, such as `append notes.txt hello`")?;
    let word = keyword(&token, keywords::all(), "help")?;
    let Grammar::File(parse) = word.grammar else {
        return Err(token.error(format!("{} is not a file command", quoted(&token.text))));
    };
    let command = parse(c);
    finish(c, word, command).map(|command| FileCall { at, command })
}

/// Parses an order inside another statement, as in `expect refused crash 2`. Returns `None`, and
/// consumes nothing, if the next word is not the keyword of an order.
pub(super) fn order(c: &mut Cursor<'_>) -> Result<Option<Statement>> {
    let mut ahead = c.clone();
    let Ok(token) = ahead.next_word("an order") else { return Ok(None) };
    let Some(word @ Keyword { grammar: Grammar::Order(parse), .. }) =
        keywords::find(keywords::all(), &token.text)
    else {
        return Ok(None);
    };

    *c = ahead;
    let parsed = parse(c);
    match finish(c, word, parsed)? {
        Statement::Members => {
            Err(token
                .error("`members` without numbers only shows the members, which is never refused"))
        }
        order => Ok(Some(order)),
    }
}

/// Parses what follows `expect`: a keyword from the table `EXPECTATIONS`, and its arguments.
pub(super) fn expect(c: &mut Cursor<'_>) -> Result<Statement> {
    let mut token = c.next_word("what to expect; `help expect` lists it")?;
    // Some expectations have a keyword of two words, such as `no leader`.
    if token.text.eq_ignore_ascii_case("no") {
        let second = c.next_word("`leader`, `file`, `learners` or `holder` after `no`")?;
        token.text = format!("{} {}", token.text, second.text);
        token.span.end = second.span.end;
    }

    let word = keyword(&token, EXPECTATIONS, "help expect")?;
    let Grammar::Statement(parse) = word.grammar else {
        return Err(c.expected("an expectation"));
    };
    let parsed = parse(c);
    finish(c, word, parsed)
}

/// Parses what follows `let`: a variable's name, `=`, and the source of its value.
pub(super) fn binding(c: &mut Cursor<'_>) -> Result<Statement> {
    let name = c.variable_name()?;
    if !c.eat_symbol("=") {
        return Err(c.expected("`=`"));
    }
    let binding = if c.eat_keyword("load") {
        Binding::Load(files::load_arguments(c)?)
    } else if c.eat_keyword("leader") {
        Binding::Leader
    } else if c.eat_keyword("follower") {
        Binding::Follower
    } else {
        return Err(c.expected("`load PATH`, `leader` or `follower`"));
    };
    Ok(Statement::Let { name, binding })
}

/// Parses what follows `wait`: `leader`, `members`, `jobs` or a duration.
pub(super) fn wait(c: &mut Cursor<'_>) -> Result<Statement> {
    let within = |c: &mut Cursor<'_>| c.optional("within", |c| value::duration(c, None));
    let wait = if c.eat_keyword("leader") {
        Wait::Leader(within(c)?)
    } else if c.eat_keyword("members") {
        Wait::Members { voters: value::server_list(c)?, within: within(c)? }
    } else if c.eat_keyword("jobs") {
        Wait::Jobs
    } else {
        Wait::Time(value::duration(c, Some("s"))?)
    };
    Ok(Statement::Wait(wait))
}

/// Parses what follows `try`: an order, a `propose`, a `query`, or `for TIME LINE`. Other file
/// commands cannot follow `try` directly; a script uses `expect refused` for them.
///
/// This function looks the next keyword up itself instead of calling `statement`. With recursion, a
/// line such as `try try try ...` could exhaust the stack.
pub(super) fn attempt(c: &mut Cursor<'_>) -> Result<Statement> {
    if c.eat_keyword("for") {
        return attempt_for(c);
    }

    // `try propose ...` or `try query ...`, perhaps with `at SERVER` before the call.
    let mut ahead = c.clone();
    ahead.optional("at", server_after_at)?;
    if ahead.eat_keyword("propose") || ahead.eat_keyword("query") {
        return file_call(c).map(|call| Statement::TryCall { call, background: false });
    }

    // Anything else must be a single order.
    let start = c.position();
    let token = c.next_word("a command, such as `crash leader`")?;
    let word = keyword(&token, keywords::all(), "help")?;
    if let Grammar::Order(parse) = word.grammar {
        let parsed = parse(c);
        match finish(c, word, parsed)? {
            Statement::Order(order) => return Ok(Statement::Try(order)),
            Statement::Intervene(order) => return Ok(Statement::TryIntervene(order)),
            // These are `create` without exactly one server, and `remove` with several. Neither is
            // a single order.
            Statement::Create { .. } | Statement::Remove(_) => {
                let message = "after `try`, this command needs the number of one server";
                return Err(ParseError::new(c.span_since(start), message));
            }
            _ => {}
        }
    }
    let message = "`try` can only precede a command on the cluster, such as `crash leader`";
    Err(ParseError::new(c.span_since(start), message))
}

/// Parses what follows `try for`: a duration, and the statement to try for that long.
fn attempt_for(c: &mut Cursor<'_>) -> Result<Statement> {
    let time = value::duration(c, None)?;
    let start = c.position();

    // Reject a nested `try` before parsing it, so that a line of many `try`s cannot exhaust the
    // stack.
    let mut ahead = c.clone();
    Prefix::parse(&mut ahead)?;
    let tried = if ahead.eat_keyword("try") {
        *c = ahead;
        None
    } else {
        Some(statement(c)?)
    };

    match tried {
        // Refuse a nested `try`, for which `tried` is `None`. Also refuse the statements that are
        // neither a command, a `wait` nor an `expect`.
        None
        | Some(
            Statement::Let { .. }
            | Statement::AsTyped
            | Statement::Quit
            | Statement::Why(_)
            | Statement::WhyFailed
            | Statement::Machine(_)
            | Statement::TimeTravel(_)
            | Statement::Setting(_),
        ) => {
            let message = "`try for` can only precede a command, a `wait` or an `expect`";
            Err(ParseError::new(c.span_since(start), message))
        }
        Some(line) => Ok(Statement::TryFor { time, line: Box::new(line) }),
    }
}

/// The average time that a client waits between two commands, if `clients` has no `every` clause.
const DEFAULT_THINK_TIME: Duration = Duration::from_millis(50);

/// Parses what follows `clients`: `COUNT for DURATION`, and then the optional clauses, in a fixed
/// order.
pub(super) fn clients(c: &mut Cursor<'_>) -> Result<Statement> {
    let count = value::number(c, "a number of clients", 1, value::MAX_CLIENTS)?;
    if !c.eat_keyword("for") {
        return Err(c.expected("`for` and a duration"));
    }
    let time = value::duration(c, Some("s"))?;

    let every = c.optional("every", |c| value::duration(c, Some("ms")))?;
    let at = c.optional("at", value::one_server)?;
    let reading = c.optional("reading", |c| {
        let reading = c.eat_one_of(&value::CONSISTENCIES);
        reading.ok_or_else(|| c.expected("linearizable, lease or stale"))
    })?;
    let workload = if let Some(ttl) = c.optional("locking", crate::grammar::locks::time_to_live)? {
        Workload::Locks(ttl)
    } else if c.eat_keyword("using") {
        c.expect_keyword("all")?;
        Workload::All
    } else {
        Workload::Files
    };

    let every = every.unwrap_or(DEFAULT_THINK_TIME);
    let reading = reading.unwrap_or_default();
    Ok(Statement::Clients(Clients { count, time, every, at, reading, workload }))
}

pub(super) fn log(c: &mut Cursor<'_>) -> Result<Statement> {
    let servers = if c.at_end() { Servers::All } else { value::servers(c)? };
    Ok(Statement::Log(servers))
}

pub(super) fn events(c: &mut Cursor<'_>) -> Result<Statement> {
    if c.at_end() {
        return Ok(Statement::Events(None));
    }
    let count = value::number(c, "a number of events", 1, u64::from(u32::MAX))?;
    Ok(Statement::Events(usize::try_from(count).ok()))
}

pub(super) fn help(c: &mut Cursor<'_>) -> Result<Statement> {
    let mut topic: Vec<String> = Vec::new();
    while !c.at_end() {
        topic.push(c.next_word("a word")?.text);
    }
    Ok(Statement::Help(if topic.is_empty() { None } else { Some(topic.join(" ")) }))
}

pub(super) fn servers_setting(c: &mut Cursor<'_>) -> Result<Statement> {
    let count = value::number(c, "a number of servers", 1, value::MAX_SERVERS)?;
    Ok(Statement::Setting(Setting::Servers(count)))
}

pub(super) fn disks_setting(c: &mut Cursor<'_>) -> Result<Statement> {
    let kind = c.eat_one_of(&value::DISK_KINDS);
    let kind = kind.ok_or_else(|| c.expected("memory or simulated"))?;
    Ok(Statement::Setting(Setting::Disks(kind)))
}

/// Parses what follows `snapshots`: `every ENTRIES [keep ENTRIES]`. `keep` is the number of entries
/// that stay in the log although a snapshot covers them. Its default is capped at `every`.
pub(super) fn snapshots_setting(c: &mut Cursor<'_>) -> Result<Statement> {
    c.expect_keyword("every")?;
    let every = value::number(c, "entries", 1, u64::MAX)?;
    let keep = c.optional("keep", |c| value::number(c, "entries", 0, u64::MAX))?;
    let keep = keep.unwrap_or_else(|| Snapshots::default().keep.min(every));
    Ok(Statement::Setting(Setting::Snapshots(Snapshots { every, keep })))
}

pub(super) fn failover_setting(c: &mut Cursor<'_>) -> Result<Statement> {
    c.expect_keyword("fast")?;
    Ok(Statement::Setting(Setting::FastFailover))
}

pub(super) fn seed_setting(c: &mut Cursor<'_>) -> Result<Statement> {
    let seed = value::number(c, "a seed", 0, u64::MAX)?;
    Ok(Statement::Setting(Setting::Seed(seed)))
}
