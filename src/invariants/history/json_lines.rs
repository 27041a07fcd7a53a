//! A history can be saved as text, and checked later. The format is JSON lines, with one call in
//! each line, in any order. Blank lines are skipped. For example:
//!
//! ```json
//! {"client":1,"operation":{"append":{"name":"a","content":"x"}},"invoked":5,"answer":{"at":9,"outcome":"done"}}
//! {"client":2,"operation":{"read":{"name":"a"}},"invoked":7,"answer":{"at":8,"outcome":{"observed":"x"}}}
//! {"client":1,"operation":{"rename":{"from":"a","to":"b"}},"invoked":11,"answer":null}
//! ```
//!
//! These are the operations on files, with their fields:
//!
//! * `create`: `name`, `content`, `replace`
//! * `append`: `name`, `content`
//! * `append_if`: `name`, `holds` (the expected content), `content`
//! * `append_both`: `names`, `content`
//! * `read` and `delete`: `name`
//! * `rename`: `from`, `to`
//!
//! The outcomes are `done`, `{"observed":CONTENT}`, `no_such_file`, `name_exists`, `not_done` and
//! `unknown`. Times are in nanoseconds, all by the same clock. A content is a string with one
//! character, U+0000 to U+00FF, for each byte.
//!
//! The operations on locks are `take` (`lock`), `renew` and `release` (`lock`, `token`), and
//! `fenced` (`lock`, `token`, and one of the operations above as `change`). A take has the outcome
//! `{"token":NUMBER}`, or `name_exists` if the lock is held. The other lock operations may have the
//! outcome `lock_lost`.
//!
//! ```json
//! {"client":3,"operation":{"take":{"lock":"l"}},"invoked":1,"answer":{"at":2,"outcome":{"token":7}}}
//! {"client":3,"operation":{"fenced":{"lock":"l","token":7,"change":{"delete":{"name":"a"}}}},"invoked":3,"answer":{"at":4,"outcome":"lock_lost"}}
//! ```

use std::io::{self, BufRead, Read, Write};
use std::path::Path;

use easy_ext::ext;
use jangada_text::{Limits, Line, Lines};

use super::{Call, Content, History, HistoryExt, Operation, Outcome};
use crate::history::lock_calls::{LockCall, LockOperation, LockOutcome};

/// The maximum sizes of the whole input and of one line, in bytes. A line has room for a megabyte
/// of content even if JSON escapes every byte as six characters, such as `\u0000`.
const LIMITS: Limits = Limits { bytes: 1 << 30, line: 8 << 20 };
const MAX_CALLS: usize = 1_000_000;
/// The maximum size of all contents in a history, in bytes.
const MAX_CONTENT: usize = 256 << 20;

/// A valid line, which error messages show as an example.
const EXAMPLE: &str = concat!(
    r#"{"client":1,"operation":{"read":{"name":"a"}},"invoked":5,"#,
    r#""answer":{"at":9,"outcome":"no_such_file"}}"#
);

/// The call in one line, which is on a file or on a lock.
enum AnyCall {
    File(Call),
    Lock(LockCall),
}

impl History {
    /// Writes the calls as JSON lines, in the order of recording. The calls on locks come last.
    ///
    /// # Errors
    /// If writing to `out` fails.
    pub fn write_lines(&self, mut out: impl Write) -> io::Result<()> {
        for call in self.calls() {
            serde_json::to_writer(&mut out, call)?;
            out.write_all(b"\n")?;
        }
        for call in self.lock_calls() {
            serde_json::to_writer(&mut out, call)?;
            out.write_all(b"\n")?;
        }
        Ok(())
    }

    /// Reads a history written by [`write_lines`](Self::write_lines).
    ///
    /// # Errors
    /// For the first line that is not a call, or that exceeds the limits: a million calls, 256 MiB
    /// of contents, 1 GiB of text, 8 MiB a line.
    pub fn read_lines(input: impl BufRead) -> io::Result<Self> {
        Self::read_within(Lines::new(input, LIMITS), MAX_CALLS)
    }

    /// Reads a history of at most `max_calls` calls. Only tests pass a limit other than
    /// `MAX_CALLS`.
    fn read_within(lines: Lines<impl Read>, max_calls: usize) -> io::Result<Self> {
        let mut history = Self::new();
        let mut content_bytes = 0;
        for line in lines {
            let line = line?;
            let failed = |why: String| io::Error::other(format!("line {}: {why}", line.number));
            let Some(call) = parse(&line).map_err(failed)? else { continue };

            content_bytes += call.content_bytes();
            if history.count() == max_calls || content_bytes > MAX_CONTENT {
                return Err(failed(format!(
                    "{MAX_CALLS} calls and {MAX_CONTENT} bytes of contents are the limit of a \
                     history"
                )));
            }

            let added = match call {
                AnyCall::File(call) => history.add(call),
                AnyCall::Lock(call) => history.add_lock_call(call),
            };
            added.map_err(|error| failed(error.to_string()))?;
        }
        Ok(history)
    }
}

/// The methods of [`History`] that are internal to the workspace, and not part of the public API.
#[ext(HistoryJsonLinesExt)]
pub impl History {
    /// Reads a history like [`read_lines`](History::read_lines), from a file, or from standard
    /// input for `-`.
    fn read_file(path: &Path) -> io::Result<History> {
        Self::read_within(Lines::open(path, LIMITS)?, MAX_CALLS)
    }
}

/// Parses the call in a line. Returns `None` if the line is blank.
fn parse(line: &Line) -> Result<Option<AnyCall>, String> {
    let text = jangada_text::trim(&line.text);
    if text.is_empty() {
        return Ok(None);
    }
    // A line that is not UTF-8 was decoded with a guessed encoding, which could alter the contents.
    if line.guessed {
        return Err("cannot be read: it is not UTF-8; save the history as UTF-8".to_owned());
    }

    // Parse the line as a `Call` on a file. If that fails and the line names a lock operation,
    // parse it as a `LockCall` instead.
    let call = match serde_json::from_str(text) {
        Err(_) if is_about_a_lock(text) => serde_json::from_str(text).map(AnyCall::Lock),
        call => call.map(AnyCall::File),
    };
    call.map(Some).map_err(|error| {
        // Point out non-ASCII whitespace, which is hard to see. It cannot simply be replaced by
        // spaces, because inside a string it is content.
        let rest = text.get(error.column().saturating_sub(1)..).unwrap_or_default();
        match rest.chars().next() {
            Some(blank) if !blank.is_ascii() && jangada_text::is_blank(blank) => format!(
                "column {} has the whitespace character U+{:04X}, which JSON does not allow; use \
                 a plain space",
                error.column(),
                u32::from(blank)
            ),
            _ => format!("this is not a call: {error}. A line looks like {EXAMPLE}"),
        }
    })
}

/// Returns whether the text is a JSON object whose `operation` is one of the operations on locks.
fn is_about_a_lock(text: &str) -> bool {
    serde_json::from_str::<serde_json::Value>(text).is_ok_and(|call| {
        LockOperation::NAMES.iter().any(|name| call["operation"].get(name).is_some())
    })
}

impl AnyCall {
    /// Returns the total size of the contents that the call writes, expects or observes.
    fn content_bytes(&self) -> usize {
        let (operation, outcome) = match self {
            Self::File(call) => (Some(&call.operation), Some(call.outcome())),
            Self::Lock(call) => (
                call.operation.change(),
                match call.outcome() {
                    LockOutcome::Other(outcome) => Some(outcome),
                    LockOutcome::Token(_) | LockOutcome::LockLost => None,
                },
            ),
        };
        let observed = match outcome {
            Some(Outcome::Observed(content)) => Some(content),
            _ => None,
        };
        let written_or_expected = operation.into_iter().flat_map(contents);
        written_or_expected.chain(observed).map(|content| content.0.len()).sum()
    }
}

/// Returns the contents that an operation writes or expects.
fn contents(operation: &Operation) -> impl Iterator<Item = &Content> {
    let (written, expected) = match operation {
        Operation::Create { content, .. }
        | Operation::Append { content, .. }
        | Operation::AppendBoth { content, .. } => (Some(content), None),
        Operation::AppendIf { holds, content, .. } => (Some(content), Some(holds)),
        Operation::Read { .. } | Operation::Delete { .. } | Operation::Rename { .. } => {
            (None, None)
        }
    };
    written.into_iter().chain(expected)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Answer;

    fn calls() -> Vec<Call> {
        let name = || "täglich \"1\"\n".to_owned();
        let every_byte = Content::from((0..=255).collect::<Vec<u8>>());
        let operations = [
            Operation::Create { name: name(), content: every_byte.clone(), replace: true },
            Operation::Append { name: name(), content: Content::default() },
            Operation::Read { name: name() },
            Operation::Delete { name: name() },
            Operation::Rename { from: name(), to: "b".to_owned() },
            Operation::AppendBoth { names: [name(), "b".to_owned()], content: "x".into() },
            Operation::AppendIf { name: name(), holds: "a".into(), content: "b".into() },
        ];
        let outcomes = [
            Outcome::Done,
            Outcome::NotDone,
            Outcome::Observed(every_byte),
            Outcome::NoSuchFile,
            Outcome::NameExists,
            Outcome::Unknown,
        ];
        let answered = operations.into_iter().zip(outcomes).map(|(operation, outcome)| {
            let answer = Some(Answer { at: u64::MAX, outcome });
            Call { client: 3, operation, invoked: 7, answer }
        });
        let unanswered = Operation::Delete { name: name() };
        answered
            .chain([Call { client: 4, operation: unanswered, invoked: 0, answer: None }])
            .collect()
    }

    #[test]
    fn a_history_is_read_as_it_was_written() {
        let history = History::from_calls(calls()).expect("is well formed");
        let mut text = Vec::new();
        history.write_lines(&mut text).expect("memory takes it");
        assert_eq!(text.iter().filter(|byte| **byte == b'\n').count(), 7, "one line a call");
        assert_eq!(History::read_lines(&text[..]).expect("is a history"), history);
        let with_blanks = [b"\n  \r\n", &text[..text.len() - 1]].concat();
        assert_eq!(History::read_lines(&with_blanks[..]).expect("is a history"), history);
    }

    #[test]
    fn the_lines_of_the_documentation_are_calls() {
        let text: String = include_str!("json_lines.rs")
            .lines()
            .filter_map(|line| line.strip_prefix("//! {"))
            .map(|line| format!("{{{line}\n"))
            .collect();
        let history = History::read_lines(text.as_bytes()).expect("calls");
        assert_eq!((history.calls().len(), history.count()), (3, 5));
        let mut written = Vec::new();
        history.write_lines(&mut written).expect("memory takes it");
        assert_eq!(written, text.as_bytes());
    }

    #[test]
    fn parse_errors_name_the_line() {
        let good = r#"{"client":1,"operation":{"read":{"name":"a"}},"invoked":5,"answer":null}"#;
        let message = |text: &[u8]| {
            let text = [good.as_bytes(), b"\n\n", text].concat();
            History::read_lines(&text[..]).expect_err("is no history").to_string()
        };
        let cases: [(&str, &str); 9] = [
            (
                &good.replace(r#"read":{"name"#, r#"renew":{"lock"#),
                "line 3: this is not a call: missing field `token`",
            ),
            (
                &good
                    .replace(r#"read":{"name"#, r#"take":{"lock"#)
                    .replace("null", r#"{"at":4,"outcome":{"token":7}}"#),
                "line 3: client 1: create a (lock) \"token 7\": done, 0.000005 ms to 0.000004 ms: ",
            ),
            ("seen", "line 3: this is not a call: expected value"),
            (r#"{"client":1}"#, "line 3: this is not a call: missing field `operation`"),
            (&good[..40], "line 3: this is not a call: EOF"),
            (&good.replace("read", "look"), "line 3: this is not a call: unknown variant `look`"),
            (
                &good.replace("client", "klient"),
                "line 3: this is not a call: unknown field `klient`",
            ),
            (
                &good.replace("null", r#"{"at":4,"outcome":"done"}"#),
                "line 3: client 1: read a: done, 0.000005 ms to 0.000004 ms: answered before",
            ),
            (
                &good.replace("null", r#"{"at":9,"outcome":{"observed":"→"}}"#),
                "line 3: this is not a call: ",
            ),
        ];
        for (text, expected) in cases {
            let message = message(text.as_bytes());
            assert!(message.starts_with(expected), "{message}\n{expected}");
        }
        assert!(message(b"\xff").starts_with("line 3: cannot be read: "));
        let blank = message(good.replace(',', ",\u{a0}").as_bytes());
        assert!(
            blank.starts_with("line 3: column 13 has the whitespace character U+00A0"),
            "{blank}"
        );
        let endless = vec![b' '; LIMITS.line + 1];
        assert_eq!(message(&endless), "line 3 is longer than 8 MiB, which is the limit of a line");
    }

    #[test]
    fn a_history_is_read_as_editors_and_shells_save_it() {
        let history = History::from_calls(calls()).expect("is well formed");
        let mut text = Vec::new();
        history.write_lines(&mut text).expect("memory takes it");
        let text = String::from_utf8(text).expect("JSON is UTF-8");
        let marked = format!("\u{feff}{}", text.replace('\n', "\u{a0}\r\n"));
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [marked.as_bytes(), &wide] {
            assert_eq!(History::read_lines(saved).expect("is a history"), history);
        }
    }

    #[test]
    fn no_history_is_longer_than_the_limit() {
        let line = "{\"client\":1,\"operation\":{\"read\":{\"name\":\"a\"}},\"invoked\":5}\n";
        let read =
            |calls| History::read_within(Lines::new(line.repeat(calls).as_bytes(), LIMITS), 9);
        assert!(read(9).is_ok());
        let error = read(10).expect_err("is too long");
        assert!(error.to_string().starts_with("line 10: 1000000 calls and "), "{error}");
    }
}
