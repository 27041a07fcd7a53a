//! Writes the log of a server to standard error, as text for people or as JSON for programs, and
//! turns the events of the actors into log records. The filter can change while the server runs.

use std::io::{self, IsTerminal, Write};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use env_logger::fmt::Formatter;
use env_logger::{Logger, Target, WriteStyle};
use jangada_engine::{Event, EventKind, Recorder};
use jangada_net::internal::lock;
use jangada_raft::{RoleKind, Term, Time};
use log::kv::{self, Key, Value, VisitSource};
use log::{Level, LevelFilter, Log, Metadata, Record};
use serde_json::{Map, json};

use super::output::QueuedOutput;
use crate::config::LogFormat;

/// Begins to log what `filter` selects: a level, or one for each module, as in `RUST_LOG`.
///
/// Logging never blocks. If standard error is not read, up to 1 MiB of lines waits, and further
/// lines are dropped. `log::logger().flush()` waits up to a second for the queue.
pub fn start_logging(filter: &str, format: LogFormat) {
    // If the program has set another logger already, that one stays.
    if log::set_logger(&ReloadableLogger).is_ok() {
        // This logger prints a record's key-value pairs itself, so the logging macros need not
        // append them to the message.
        log::leave_pairs_to_the_logger();
        replace(builder(filter, format).build());
    }
}

/// Changes the filter, if [`start_logging`] began to log.
pub(crate) fn set_filter(filter: &str, format: LogFormat) {
    if current_logger().is_none() {
        return;
    }
    replace(builder(filter, format).build());

    // Announce the change through a temporary logger, because the new filter may suppress `info`.
    builder("info", format).build().log(
        &Record::builder()
            .level(Level::Info)
            .target(log::target!())
            .args(format_args!("log filter reloaded"))
            .key_values(&[("filter", filter)])
            .build(),
    );
}

/// Writes a message to standard error as it is, after the queued log, and flushes both.
pub fn print_after_log(message: &str) {
    let _ = Stderr.write_all(format!("{message}\n").as_bytes());
    ReloadableLogger.flush();
}

/// The queue in front of standard error; `None` if its writer thread could not be started.
static STDERR: LazyLock<Option<QueuedOutput>> = LazyLock::new(|| {
    QueuedOutput::start(io::stderr(), |dropped| {
        // No finding: only lines of the log are lost.
        log::warn!(dropped; "{dropped} log lines were dropped, because standard error was not read");
    })
});

/// Writes to [`STDERR`]. env_logger passes it one whole line at a time.
struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let Some(output) = &*STDERR else { return io::stderr().write(line) };
        output.write(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The current logger behind [`ReloadableLogger`].
static LOGGER: Mutex<Option<Arc<Logger>>> = Mutex::new(None);

/// Makes `logger` the current logger.
fn replace(logger: Logger) {
    log::set_max_level(logger.filter());
    *lock(&LOGGER) = Some(Arc::new(logger));
}

/// Clones the logger, so that the lock is not held while it logs: formatting a value may log, too.
fn current_logger() -> Option<Arc<Logger>> {
    lock(&LOGGER).clone()
}

/// The logger of the process, whose filter can be changed while it runs.
struct ReloadableLogger;

impl Log for ReloadableLogger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        current_logger().is_some_and(|logger| logger.enabled(metadata))
    }

    fn log(&self, record: &Record<'_>) {
        if let Some(logger) = current_logger() {
            logger.log(record);
        }
    }

    fn flush(&self) {
        if let Some(output) = &*STDERR {
            output.flush();
        }
    }
}

/// Configures a logger that writes to the queue in front of standard error.
fn builder(filter: &str, format: LogFormat) -> env_logger::Builder {
    let mut builder = env_logger::Builder::new();
    // Silence actix-http by default. It logs each malformed request as an error, so anyone could
    // fill the disk by sending such requests.
    builder.filter_module("actix_http", LevelFilter::Off).parse_filters(filter);

    let has_colors = io::stderr().is_terminal()
        && std::env::var_os("NO_COLOR").is_none_or(|it| it.is_empty())
        && std::env::var_os("TERM").is_some_and(|it| it != "dumb");
    builder.write_style(if has_colors { WriteStyle::Always } else { WriteStyle::Never });

    builder.target(Target::Pipe(Box::new(Stderr)));
    builder.format(match format {
        LogFormat::Text => text,
        LogFormat::Json => json_line,
    });
    builder
}

/// Formats a record as a line of text: the time, the level, the message and the key-value pairs.
fn text(out: &mut Formatter, record: &Record<'_>) -> io::Result<()> {
    let style = out.default_level_style(record.level());
    let time = out.timestamp_millis();
    let level = record.level();
    writeln!(
        out,
        "{time} {style}{level:<5}{style:#} {}{}",
        record.args(),
        log::pairs_as_text(record)
    )
}

/// Formats a record as a JSON object on one line.
fn json_line(out: &mut Formatter, record: &Record<'_>) -> io::Result<()> {
    let mut line = Map::new();
    line.insert("time".to_owned(), json!(out.timestamp_micros().to_string()));
    line.insert("level".to_owned(), json!(record.level().as_str().to_lowercase()));
    line.insert("target".to_owned(), json!(record.target()));
    line.insert("message".to_owned(), json!(record.args().to_string()));
    let _ = record.key_values().visit(&mut JsonFields(&mut line));
    writeln!(out, "{}", serde_json::Value::Object(line))
}

/// Adds the key-value pairs of a record to a JSON object. Numbers and booleans keep their type.
struct JsonFields<'a>(&'a mut Map<String, serde_json::Value>);

impl<'kvs> VisitSource<'kvs> for JsonFields<'_> {
    fn visit_pair(&mut self, key: Key<'kvs>, value: Value<'kvs>) -> Result<(), kv::Error> {
        let value = match (value.to_u64(), value.to_f64(), value.to_bool()) {
            (Some(number), ..) => json!(number),
            (_, Some(number), _) => json!(number),
            (.., Some(boolean)) => json!(boolean),
            _ => json!(value.to_string()),
        };
        self.0.insert(key.as_str().to_owned(), value);
        Ok(())
    }
}

/// Logs all further events of a server. Pre-votes and snapshots that repeat quickly are logged only
/// at the `debug` level.
pub(crate) fn log_events(recorder: &Recorder) {
    let mut last_pre_vote = None;
    let mut last_snapshot = None;
    recorder.watch(move |event| {
        if repeats_pre_vote(&event.kind, &mut last_pre_vote)
            || repeats_snapshot(event, &mut last_snapshot)
        {
            log::debug!("{}", event.kind);
        } else {
            log_event(event);
        }
    });
}

/// Returns whether the event is a snapshot less than ten seconds after the last logged snapshot. A
/// large upload causes several snapshots a second, which would flood the log.
///
/// Updates `last_logged` if the event is a snapshot that should be logged.
fn repeats_snapshot(event: &Event, last_logged: &mut Option<Time>) -> bool {
    const SOON: Duration = Duration::from_secs(10);
    let EventKind::Snapshotted { .. } = event.kind else { return false };
    let is_soon = last_logged.is_some_and(|last| event.at.since(last) < SOON);
    if !is_soon {
        *last_logged = Some(event.at);
    }
    is_soon
}

/// Returns whether the event starts another pre-vote in the same term as the previous pre-vote. A
/// server without a quorum does that twice a second, which would flood the log.
///
/// Updates `last_pre_vote` at each change of role: to the term if the server became a
/// pre-candidate, and otherwise to `None`.
fn repeats_pre_vote(kind: &EventKind, last_pre_vote: &mut Option<Term>) -> bool {
    let EventKind::Became { role, term, .. } = kind else { return false };
    let pre_vote = (*role == RoleKind::PreCandidate).then_some(*term);
    let before = std::mem::replace(last_pre_vote, pre_vote);
    pre_vote.is_some() && pre_vote == before
}

/// Logs an event at the level that suits its kind.
fn log_event(Event { kind, .. }: &Event) {
    match kind {
        EventKind::Failed { server, .. } | EventKind::Diverged { server, .. } => {
            // Finding: down
            log::error!(server = server.0; "{kind}");
        }
        // Finding: down
        EventKind::Violated(_) => log::error!("{kind}"),
        // The server has repaired the chunk without a copy from a peer. The event's own text would
        // say that the server got the chunk from itself.
        EventKind::Repaired { server, chunk, from } if from == server => {
            // Finding: disk_loses_data
            log::warn!(server = server.0; "{server} repaired chunk {chunk}: its disk had lost it");
        }
        EventKind::Torn { server, .. }
        | EventKind::HandoverAborted { server, .. }
        | EventKind::Repaired { server, .. }
        | EventKind::Replaced { server, .. }
        | EventKind::RolledBack { server, .. } => {
            // Finding: disk_loses_data, disk_rolled_back
            log::warn!(server = server.0; "{kind}");
        }
        EventKind::Became { server, role, term, leader, .. } => {
            let leader = leader.map_or(0, |leader| leader.0);
            log::info!(server = server.0, role:% = role, term = term.0, leader; "{kind}");
        }
        EventKind::Started(server) | EventKind::Ended { server, .. } => {
            log::info!(server = server.0; "{kind}");
        }
        EventKind::Configured { server, at, .. } => {
            log::info!(server = server.0, index = at.0; "{kind}");
        }
        EventKind::Snapshotted { server, last_included }
        | EventKind::Installed { server, last_included, .. } => {
            log::info!(server = server.0, index = last_included.index.0; "{kind}");
        }
        EventKind::Founded { server } => log::info!("{server} is bootstrapping a new cluster"),
        EventKind::Applied { .. } => log::debug!("{kind}"),
        _ => log::info!("{kind}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jangada_raft::{Position, RoleChangeReason, ServerId};

    /// Anyone can send any number of them.
    #[test]
    fn malformed_requests_are_not_logged_by_default() {
        let logs = |filter| {
            let from = "actix_http::h1::dispatcher";
            let error = Metadata::builder().level(Level::Error).target(from).build();
            builder(filter, LogFormat::Text).build().enabled(&error)
        };
        assert!(!logs("warn,jangada=info") && !logs("debug"));
        assert!(logs("info,actix_http=error"));
    }

    #[test]
    fn values_do_not_control_the_terminal() {
        let pairs = [("address", "\u{1b}[2J")];
        let record = log::Record::builder().key_values(&pairs).build();
        assert_eq!(log::pairs_as_text(&record), " address=\"\\u{1b}[2J\"");
    }

    #[test]
    fn a_server_without_a_quorum_does_not_fill_the_log() {
        let mut last_pre_vote = None;
        let mut again = |role, term| {
            let server = ServerId(1);
            let term = Term(term);
            let why = RoleChangeReason::ElectionTimeout;
            let kind = EventKind::Became { server, role, term, leader: None, why };
            repeats_pre_vote(&kind, &mut last_pre_vote)
        };
        assert!(!again(RoleKind::PreCandidate, 3));
        assert!(again(RoleKind::PreCandidate, 3) && again(RoleKind::PreCandidate, 3));
        assert!(!again(RoleKind::Follower, 3) && !again(RoleKind::PreCandidate, 3));
        assert!(!again(RoleKind::PreCandidate, 4) && !again(RoleKind::Candidate, 5));
    }

    #[test]
    fn one_snapshot_in_ten_seconds_is_logged() {
        let mut last = None;
        let logged = (0..25).filter(|second| {
            let kind =
                EventKind::Snapshotted { server: ServerId(1), last_included: Position::default() };
            let at = Time::default() + Duration::from_secs(*second);
            !repeats_snapshot(&Event { at, kind }, &mut last)
        });
        assert_eq!(logged.collect::<Vec<_>>(), [0, 10, 20]);
    }
}
