//! Reads the input lines of a session, from a prompt or from a pipe. Reading happens on a separate
//! thread, so that the cluster keeps running meanwhile. That thread reads the next line only after
//! the previous one has been executed.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, mpsc};
use std::{env, fs};

use jangada_net::internal::lock;
use jangada_script::internal::{MAX_LINE, check_guess};
use jangada_text::Limits;
use rustyline::config::{BellStyle, CompletionType};
use rustyline::error::ReadlineError;
use rustyline::history::FileHistory;
use rustyline::{ColorMode, Config, Editor};
use tokio::sync::mpsc as tokio_mpsc;

use super::helper::LineHelper;

const MAX_HISTORY: usize = 1000;
/// The limits for piped input. Its total size is unlimited, because executed lines are not kept.
const PIPE: Limits = Limits { bytes: u64::MAX, line: MAX_LINE };

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Line {
    pub(crate) text: String,
    /// The line's number in the input, starting at 1.
    pub(crate) number: usize,
    /// The width of the terminal in columns when the line was read, or `None` for a pipe.
    pub(crate) columns: Option<usize>,
}

/// The text of the prompt, which the session sets and the reading thread displays.
#[derive(Clone)]
pub(crate) struct Prompt(Arc<Mutex<String>>);

/// The input lines, one at a time.
pub(crate) struct Lines {
    lines: tokio_mpsc::Receiver<io::Result<Line>>,
    /// Tells the reading thread that the last line has been executed.
    done: mpsc::SyncSender<()>,
    /// A line that was handed back, and that `next` yields before any new line.
    put_back: Option<Line>,
}

impl Default for Prompt {
    fn default() -> Self {
        Self(Arc::new(Mutex::new("jangada> ".to_owned())))
    }
}

impl Prompt {
    pub(crate) fn set(&self, text: String) {
        *lock(&self.0) = text;
    }

    fn get(&self) -> String {
        lock(&self.0).clone()
    }
}

pub(crate) type LineEditor = Editor<LineHelper, FileHistory>;

impl Lines {
    /// Starts a thread that calls `read` for each line, until `read` returns `None` or fails.
    fn start(mut read: impl FnMut() -> io::Result<Option<Line>> + Send + 'static) -> Self {
        let (sender, lines) = tokio_mpsc::channel(1);
        let (done, done_receiver) = mpsc::sync_channel(1);
        #[expect(clippy::disallowed_methods, reason = "waits for a person, not for the cluster")]
        std::thread::spawn(move || {
            while let Some(line) = read().transpose() {
                let read_failed = line.is_err();
                let session_ended = sender.blocking_send(line).is_err();
                if session_ended || read_failed {
                    break;
                }
                // Wait until the line has been executed.
                if done_receiver.recv().is_err() {
                    break;
                }
            }
        });
        Self { lines, done, put_back: None }
    }

    /// Returns the next line, or `None` at the end. Waits until [`done`](Self::done) was called for
    /// the previous one.
    ///
    /// # Errors
    /// If the input cannot be read. There are no more lines after that.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Line>> {
        match self.put_back.take() {
            Some(line) => Ok(Some(line)),
            None => self.lines.recv().await.transpose(),
        }
    }

    /// Returns a line to the input, so that `next` yields it again. Call this instead of `done`.
    pub(crate) fn put_back(&mut self, line: Line) {
        self.put_back = Some(line);
    }

    /// Marks the line as executed, so that the next one may be read.
    pub(crate) fn done(&self) {
        // Ignore a failure: if the thread has ended, there are no more lines to read.
        let _ = self.done.try_send(());
    }
}

/// Creates an editor with the history of earlier sessions.
///
/// # Errors
/// If the terminal cannot be set up.
pub(crate) fn editor(helper: LineHelper, colors: bool) -> rustyline::Result<LineEditor> {
    let config = Config::builder()
        .completion_type(CompletionType::List)
        .bell_style(BellStyle::None)
        .color_mode(if colors { ColorMode::Forced } else { ColorMode::Disabled })
        .history_ignore_space(true)
        .max_history_size(MAX_HISTORY)?
        .build();
    let mut editor = Editor::with_config(config)?;
    editor.set_helper(Some(helper));
    if let Some(path) = history_path() {
        // If there is no history yet, or it cannot be read, the session starts without one.
        let _ = editor.load_history(&path);
    }
    Ok(editor)
}

/// Reads the lines that a person types, or pastes several at a time.
pub(crate) fn interactive_lines(mut editor: LineEditor, prompt: Prompt) -> Lines {
    let history = history_path();
    if let Some(path) = &history
        && let Some(directory) = path.parent()
    {
        // If the directory cannot be created, the history is not saved.
        let _ = fs::create_dir_all(directory);
    }

    let mut number = 0;
    let mut pasted = VecDeque::new();
    Lines::start(move || {
        loop {
            // Return the lines of a paste one by one before prompting again.
            if let Some(text) = pasted.pop_front() {
                number += 1;
                let columns = editor.dimensions().map(|(columns, _)| usize::from(columns));
                return Ok(Some(Line { text, number, columns }));
            }

            match editor.readline(&prompt.get()) {
                Ok(text) => {
                    let was_added = editor.add_history_entry(text.as_str()).unwrap_or(false);
                    if was_added && let Some(path) = &history {
                        let _ = editor.append_history(path);
                    }
                    pasted.extend(text.lines().map(str::to_owned));
                }
                // Ctrl-C only discards the current line.
                Err(ReadlineError::Interrupted) => {}
                Err(ReadlineError::Eof) => return Ok(None),
                Err(ReadlineError::Io(error)) => return Err(error),
                Err(error) => return Err(io::Error::other(error)),
            }
        }
    })
}

/// Reads the lines of standard input.
pub(crate) fn piped_lines() -> Lines {
    let mut lines = read_lines(io::stdin());
    Lines::start(move || lines.next().transpose())
}

/// Splits an input into lines. An error of the kind `InvalidData` means that the text is invalid.
fn read_lines(input: impl Read) -> impl Iterator<Item = io::Result<Line>> {
    jangada_text::Lines::new(input, PIPE).map(|line| {
        let jangada_text::Line { number, text, guessed, .. } = line?;
        // `guessed` means that the line is not UTF-8, and was read as Latin-1. Accept it only if
        // the guessed characters do not affect its meaning, as in a comment.
        if guessed && let Err(error) = check_guess(&text) {
            let message = format!("line {number}: {error}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        Ok(Line { text, number, columns: None })
    })
}

/// Returns `$XDG_STATE_HOME/jangada/history`, or the same below `~/.local/state`.
fn history_path() -> Option<PathBuf> {
    let directory = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state =
        directory("XDG_STATE_HOME").or_else(|| Some(directory("HOME")?.join(".local/state")))?;
    Some(state.join("jangada/history"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_guess_at_a_character_is_stored() {
        let mut lines = read_lines(&b"# \xe9\r\nappend a \xe9\n"[..]);
        assert_eq!(lines.next().unwrap().unwrap().text, "# é");
        let error = lines.next().unwrap().unwrap_err().to_string();
        assert!(error.starts_with("line 2: this line is not UTF-8"), "{error}");
    }
}
