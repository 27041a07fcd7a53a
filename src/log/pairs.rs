//! A log record can have key-value pairs, such as the server that it is about or the cause of an
//! error.
//!
//! Most loggers drop these pairs, including `env_logger` without its feature `kv`, and the bridge
//! to `tracing`. So this module appends them to the message, unless the logger is jangada's own.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use log::kv::{self, Key, Value, VisitSource};
use log::{Log, Metadata, Record};

/// Whether the installed logger prints key-value pairs itself, as jangada's own logger does.
static LOGGER_SHOWS_PAIRS: AtomicBool = AtomicBool::new(false);

/// Declares that the process's logger shows the pairs itself, so they need not be appended to the
/// message.
pub fn leave_pairs_to_the_logger() {
    LOGGER_SHOWS_PAIRS.store(true, Relaxed);
}

/// Forwards records to the process's logger, with their pairs also appended to the message.
pub struct PairsInText;

impl Log for PairsInText {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        log::logger().enabled(metadata)
    }

    fn log(&self, record: &Record<'_>) {
        if record.key_values().count() == 0 || LOGGER_SHOWS_PAIRS.load(Relaxed) {
            log::logger().log(record);
        } else if self.enabled(record.metadata()) {
            let message = record.args();
            let pairs = pairs_as_text(record);
            log::logger().log(&record.to_builder().args(format_args!("{message}{pairs}")).build());
        }
    }

    fn flush(&self) {}
}

/// Formats the key-value pairs of a record as the suffix of a log line, as in ` term=4
/// error="connection refused"`.
pub fn pairs_as_text(record: &Record<'_>) -> String {
    let mut writer = PairWriter(String::new());
    let _ = record.key_values().visit(&mut writer);
    writer.0
}

/// A visitor that appends each pair to a string, as ` key=value`.
struct PairWriter(String);

impl<'kvs> VisitSource<'kvs> for PairWriter {
    fn visit_pair(&mut self, key: Key<'kvs>, value: Value<'kvs>) -> Result<(), kv::Error> {
        let text = value.to_string();
        // The value may be untrusted, such as a peer's address, and may be shown in a terminal. So
        // quote and escape it unless it is plain.
        let is_plain = |c: char| c.is_alphanumeric() || (c.is_ascii_graphic() && c != '"');
        let pair = if !text.is_empty() && text.chars().all(is_plain) {
            format!(" {key}={text}")
        } else {
            format!(" {key}={text:?}")
        };
        self.0.push_str(&pair);
        Ok(())
    }
}
