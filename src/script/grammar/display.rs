//! Implements `Display` for the statements of the console language. The output is a statement's
//! canonical text, which must parse back to the same value, because scenarios are saved in this
//! form. Orders, such as `crash 2`, are formatted by `jangada-engine` instead.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use jangada_engine::Consistency;
use jangada_engine::internal::text::{numbers, write_order};
use jangada_files::internal::is_control;
use jangada_text::is_blank;

use super::remark::TYPOGRAPHIC_QUOTES;
use super::statement::{
    Binding, Bound, Clients, ClusterState, Content, Expectation, FileCall, FileView, Load,
    OneServer, Role, Setting, Statement, TimeTravel, Wait, WatchFiles, Workload,
};
use super::value::{CONSISTENCIES, DISK_KINDS, ROLES, Time};
use crate::Snapshots;

impl Display for OneServer {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader => f.write_str("leader"),
            Self::Number(server) => server.0.fmt(f),
        }
    }
}

impl Display for Role {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(word_for(&ROLES, self))
    }
}

/// Returns the canonical word for a value, from the table that the parser uses.
fn word_for<T: PartialEq>(words: &[(&'static str, T)], value: &T) -> &'static str {
    let entry = words.iter().find(|(_, known)| known == value);
    entry.expect("invariant: the table has every value").0
}

/// Displays a word without quotes if the parser would read it back unchanged, and in double quotes
/// otherwise.
pub struct MaybeQuoted<'a>(pub &'a str);

impl Display for MaybeQuoted<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let is_plain = |c: char| !is_control(c) && !is_blank(c) && !matches!(c, '$' | ';');
        // These characters would begin a quotation, a comment or a path.
        let has_special_start =
            self.0.starts_with(['"', '\'', '#', '@']) || self.0.starts_with(TYPOGRAPHIC_QUOTES);
        let needs_quotes = self.0.is_empty() || has_special_start || !self.0.chars().all(is_plain);
        if needs_quotes { Quoted(self.0.as_bytes()).fmt(f) } else { f.write_str(self.0) }
    }
}

/// Displays bytes in double quotes. Special characters, and bytes that are not UTF-8, are escaped.
struct Quoted<'a>(&'a [u8]);

impl Display for Quoted<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("\"")?;
        for chunk in self.0.utf8_chunks() {
            for c in chunk.valid().chars() {
                match c {
                    '\n' => f.write_str("\\n")?,
                    '\r' => f.write_str("\\r")?,
                    '\t' => f.write_str("\\t")?,
                    '\\' | '"' | '$' => write!(f, "\\{c}")?,
                    c if is_control(c) => {
                        for byte in c.encode_utf8(&mut [0; 4]).bytes() {
                            write_hex_escape(f, byte)?;
                        }
                    }
                    c => write!(f, "{c}")?,
                }
            }
            for &byte in chunk.invalid() {
                write_hex_escape(f, byte)?;
            }
        }
        f.write_str("\"")
    }
}

fn write_hex_escape(f: &mut Formatter<'_>, byte: u8) -> fmt::Result {
    write!(f, "\\x{byte:02x}")
}

impl Display for Load {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "load {}", MaybeQuoted(&self.path))?;
        if let Some(name) = &self.name {
            write!(f, " as {}", MaybeQuoted(name))?;
        }
        if self.replace {
            f.write_str(" replace")?;
        }
        Condition(self.revision).fmt(f)
    }
}

/// Displays the revision that a change requires, as in ` if revision 3`, or nothing for `None`.
pub(super) struct Condition(pub(super) Option<u64>);

impl Display for Condition {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(revision) => write!(f, " if revision {revision}"),
            None => Ok(()),
        }
    }
}

/// Displays the consistency of a read after a space, as in ` stale`. It displays nothing for the
/// default, which is linearizable.
pub(super) struct Reading(pub(super) Consistency);

impl Display for Reading {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            Consistency::Linearizable => Ok(()),
            other => write!(f, " {}", word_for(&CONSISTENCIES, &other)),
        }
    }
}

impl Display for FileView {
    /// Writes the clause of `cat` and `get` that selects what to read, with a leading space, as in
    /// ` at 17`. Writes nothing for the whole, current file.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Whole => Ok(()),
            Self::At(index) => write!(f, " at {index}"),
            Self::Bytes { range, revision } => {
                write!(f, " bytes {}..{}", range.start, range.end)?;
                if let Some(revision) = revision {
                    write!(f, " revision {revision}")?;
                }
                Ok(())
            }
        }
    }
}

impl Display for Content {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(bytes) => Quoted(bytes).fmt(f),
            Self::Path(path) => write!(f, "@{}", MaybeQuoted(path)),
        }
    }
}

impl Display for FileCall {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if let Some(server) = self.at {
            write!(f, "at {server} ")?;
        }
        self.command.fmt(f)
    }
}

impl Display for Wait {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Time(duration) => write!(f, "wait {}", Time(*duration)),
            Self::Leader(None) => f.write_str("wait leader"),
            Self::Leader(Some(limit)) => write!(f, "wait leader within {}", Time(*limit)),
            Self::Members { voters, within } => {
                write!(f, "wait members {}", numbers(voters))?;
                if let Some(limit) = *within {
                    write!(f, " within {}", Time(limit))?;
                }
                Ok(())
            }
            Self::Jobs => f.write_str("wait jobs"),
        }
    }
}

impl Display for Binding {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Load(load) => load.fmt(f),
            Self::Leader => f.write_str("leader"),
            Self::Follower => f.write_str("follower"),
        }
    }
}

impl Display for Expectation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("expect ")?;
        self.write_condition(f)
    }
}

impl Expectation {
    /// Writes the expectation without its leading `expect`, so that it can also follow `not`.
    fn write_condition(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::State { state, within: Duration::ZERO } => state.fmt(f),
            Self::State { state, within } => write!(f, "{state} within {}", Time(*within)),
            Self::Lasting { state, within, time } => {
                // Write the same expectation without `for`, and then append that clause.
                state.clone().within(*within).write_condition(f)?;
                write!(f, " for {}", Time(*time))
            }
            Self::Not(expectation) => {
                f.write_str("not ")?;
                expectation.write_condition(f)
            }
            Self::RefusedOrder { because: None, order } => write!(f, "refused {order}"),
            Self::RefusedOrder { because: Some(reason), order } => {
                write!(f, "refused because {} {order}", Quoted(reason.as_bytes()))
            }
            Self::Woken => f.write_str("woken"),
            Self::Linearizable => f.write_str("linearizable"),
            Self::Progress { within } => write!(f, "progress within {}", Time(*within)),
            Self::Refused { because: None, call } => write!(f, "refused {call}"),
            Self::Refused { because: Some(reason), call } => {
                write!(f, "refused because {} {call}", Quoted(reason.as_bytes()))
            }
            Self::Unknown(call) => write!(f, "unknown {call}"),
            Self::Reply { reply, call } => write!(f, "reply {reply} to {call}"),
            Self::Content { file, content } => write!(f, "content {} {content}", MaybeQuoted(file)),
            Self::NoFile(file) => write!(f, "no file {}", MaybeQuoted(file)),
        }
    }
}

impl Display for ClusterState {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader(None) => f.write_str("leader"),
            Self::Leader(Some(server)) => write!(f, "leader {}", server.0),
            Self::NoLeader => f.write_str("no leader"),
            Self::Members(voters) => write!(f, "members {}", numbers(voters)),
            Self::Learners(learners) if learners.is_empty() => f.write_str("no learners"),
            Self::Learners(learners) => write!(f, "learners {}", numbers(learners)),
            Self::Snapshot { servers, index: None } => write!(f, "snapshot {servers}"),
            Self::Snapshot { servers, index: Some(index) } => {
                write!(f, "snapshot {servers} {index}")
            }
            Self::FilesEqual => f.write_str("files equal"),
            Self::StatesEqual => f.write_str("states equal"),
            Self::LogsEqual => f.write_str("logs equal"),
            Self::Role { servers, role } => write!(f, "role {servers} {role}"),
            Self::Commit { servers, index } => write!(f, "commit {servers} {index}"),
            Self::Term { servers, term } => write!(f, "term {servers} {term}"),
            Self::Leaders(count) => write!(f, "leaders {count}"),
            Self::HasEntry { servers, entry } => write!(f, "entry {entry} in {servers}"),
            Self::Committed(entry) => write!(f, "entry {entry} committed"),
            Self::Overwritten(entry) => write!(f, "entry {entry} overwritten"),
            Self::SplitVote => f.write_str("split vote"),
            Self::TiedVote => f.write_str("tied vote"),
            Self::RepeatedCommand => f.write_str("repeated command"),
            Self::StaleRead => f.write_str("stale read"),
            Self::Violated(None) => f.write_str("violated"),
            Self::Violated(Some(property)) => write!(f, "violated {property}"),
            Self::Not(state) => write!(f, "not {state}"),
            Self::CaughtUp(servers) => write!(f, "caught-up {servers}"),
            Self::Holder { lock, holder: None } => write!(f, "no holder {}", MaybeQuoted(lock)),
            Self::Holder { lock, holder: Some(holder) } => {
                write!(f, "holder {} {}", MaybeQuoted(lock), MaybeQuoted(holder))
            }
            Self::Lost(claim) => write!(f, "lost {claim}"),
        }
    }
}

impl Display for Bound {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.sign, self.number)
    }
}

impl Display for WatchFiles {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("watch files")?;
        if let Some(from) = self.from {
            write!(f, " from {from}")?;
        }
        if let Some(time) = self.time {
            write!(f, " for {}", Time(time))?;
        }
        Ok(())
    }
}

impl Display for TimeTravel {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Play(None) => f.write_str("play"),
            Self::Play(Some(time)) => write!(f, "play {}", Time(time)),
            Self::Pace(None) => f.write_str("pace max"),
            Self::Pace(Some(factor)) => write!(f, "pace {factor}"),
            Self::Step(1) => f.write_str("step"),
            Self::Step(messages) => write!(f, "step {messages}"),
            Self::StepEvent => f.write_str("step event"),
            Self::Rewind(time) => write!(f, "rewind {}", Time(time)),
            Self::Goto(time) => write!(f, "goto {}", Time(time)),
            Self::Fork => f.write_str("fork"),
            Self::Timeline => f.write_str("timeline"),
        }
    }
}

impl Display for Setting {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Servers(count) => write!(f, "servers {count}"),
            Self::Seed(seed) => write!(f, "seed {seed}"),
            Self::Disks(kind) => write!(f, "disks {}", word_for(&DISK_KINDS, kind)),
            Self::Snapshots(Snapshots { every, keep }) => {
                write!(f, "snapshots every {every} keep {keep}")
            }
            Self::FastFailover => f.write_str("failover fast"),
        }
    }
}

/// Writes a `clients` statement.
fn write_clients(f: &mut Formatter<'_>, clients: &Clients) -> fmt::Result {
    let Clients { count, time, every, at, reading, workload } = clients;
    write!(f, "clients {count} for {} every {}", Time(*time), Time(*every))?;
    if let Some(server) = at {
        write!(f, " at {server}")?;
    }
    if *reading != Consistency::Linearizable {
        write!(f, " reading{}", Reading(*reading))?;
    }
    match workload {
        Workload::Files => Ok(()),
        Workload::Locks(ttl) => write!(f, " locking {}", Time(*ttl)),
        Workload::All => f.write_str(" using all"),
    }
}

impl Display for Statement {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Order(order) => order.fmt(f),
            // `cut 1 <-> 2` is stored as two orders: `there` is `cut 1 -> 2`, and `back` is
            // `cut 2 -> 1`. Writing `there` with the arrow `<->` expresses both.
            Self::BothWays { there, back: _ } => write_order(f, there, "<->"),
            Self::Create { servers, learner } => {
                f.write_str("create")?;
                if !servers.is_empty() {
                    write!(f, " {}", jangada_engine::Servers::Only(servers.clone()))?;
                }
                f.write_str(if *learner { " learner" } else { "" })
            }
            Self::Remove(servers) => {
                f.write_str("remove")?;
                servers.iter().try_for_each(|server| write!(f, " {}", server.0))
            }
            Self::Try(order) => write!(f, "try {order}"),
            Self::Intervene(order) => order.fmt(f),
            Self::TryIntervene(order) => write!(f, "try {order}"),
            Self::Messages(None) => f.write_str("messages"),
            Self::Messages(Some(number)) => write!(f, "messages {number}"),
            Self::TryFor { time, line } => write!(f, "try for {} {line}", Time(*time)),
            Self::AsTyped => f.write_str("as-typed"),
            Self::Clients(clients) => write_clients(f, clients),
            Self::File { call, background: false } => call.fmt(f),
            Self::File { call, background: true } => write!(f, "& {call}"),
            Self::ExpectUnknownInBackground(call) => write!(f, "& expect unknown {call}"),
            Self::TryCall { call, background: false } => write!(f, "try {call}"),
            Self::TryCall { call, background: true } => write!(f, "& try {call}"),
            Self::Machine(name) => write!(f, "machine {}", MaybeQuoted(name)),
            Self::Install { program, servers } => {
                let program =
                    if *program == super::statement::Program::Old { "old" } else { "new" };
                write!(f, "install {program} {servers}")
            }
            Self::Raise => f.write_str("raise"),
            Self::Level(level) => write!(f, "level {level}"),
            Self::Stall(holder) => write!(f, "stall {}", MaybeQuoted(holder)),
            Self::Wake(holder) => write!(f, "wake {}", MaybeQuoted(holder)),
            Self::Submit(path) => write!(f, "submit {}", MaybeQuoted(path)),
            Self::Status => f.write_str("status"),
            Self::Members => f.write_str("members"),
            Self::Log(servers) => write!(f, "log {servers}"),
            Self::Events(None) => f.write_str("events"),
            Self::Events(Some(count)) => write!(f, "events {count}"),
            Self::Watch => f.write_str("watch"),
            Self::WatchFiles(watch_files) => watch_files.fmt(f),
            Self::Help(None) => f.write_str("help"),
            Self::Help(Some(topic)) => write!(f, "help {}", MaybeQuoted(topic)),
            Self::Save(path) => write!(f, "save {}", MaybeQuoted(path)),
            Self::History(path) => write!(f, "history {}", MaybeQuoted(path)),
            Self::Quit => f.write_str("quit"),
            Self::Why(inquiry) => inquiry.fmt(f),
            Self::WhyFailed => f.write_str("why"),
            Self::TimeTravel(travel) => travel.fmt(f),
            Self::Wait(wait) => wait.fmt(f),
            Self::Let { name, binding } => write!(f, "let {name} = {binding}"),
            Self::Expect(expectation) => expectation.fmt(f),
            Self::Setting(setting) => setting.fmt(f),
        }
    }
}
