//! Prints the output of client commands. Data goes to standard output, so that it can be piped;
//! messages and progress bars go to standard error.

use std::cell::RefCell;
use std::fmt::Display;
use std::fs;
use std::future::pending;
use std::io::{self, BufWriter, IsTerminal, Stdout};
use std::os::unix::fs::FileTypeExt;
use std::time::Duration;

use comfy_table::{CellAlignment, Table, presets};
use indicatif::{HumanBytes, ProgressBar, ProgressStyle, WeakProgressBar};
use jangada::client::{Client, Holder};
use jangada::files::escape_control;
use rustix::io::Errno;
use serde::Serialize;
use tokio::io::Interest;
use tokio::net::unix::pipe;
use tokio::time::sleep;

use super::options::{Options, Output};
use super::{print_error, print_result};

/// Prints results, messages and progress as `--output` and `--quiet` demand.
pub(crate) struct Screen {
    json: bool,
    quiet: bool,
    default_endpoints: bool,
    /// How long a command keeps trying without any progress.
    pub(super) timeout: Duration,
    /// Whether the user has set `timeout`, so that it is not the default.
    pub(super) has_timeout: bool,
    /// The latest progress bar, for `log_progress`, and whether it counts bytes instead of files.
    bar: RefCell<Option<(WeakProgressBar, bool)>>,
}

/// A transfer of fewer bytes than this shows no progress bar.
const MIN_BYTES_FOR_BAR: u64 = 1 << 20;
/// The size of the buffer for standard output.
const BUFFER_BYTES: usize = 64 * 1024;
/// After this time, the user is told what a command waits for.
const LONG_WAIT: Duration = Duration::from_secs(3);
/// The time between two checks whether a command has waited for `LONG_WAIT`.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time between two lines that report progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// A path through which standard output can be opened again.
const STDOUT_PATH: &str = "/dev/fd/1";

impl Screen {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            json: options.output == Output::Json,
            quiet: options.quiet,
            default_endpoints: options.uses_default_endpoints(),
            timeout: options.timeout(),
            has_timeout: options.has_timeout(),
            bar: RefCell::default(),
        }
    }

    pub(super) fn is_json(&self) -> bool {
        self.json
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.quiet
    }

    /// Returns whether no endpoints were given. The default endpoints are only guesses, so some of
    /// them may have no server.
    pub(super) fn uses_default_endpoints(&self) -> bool {
        self.default_endpoints
    }

    /// Returns a buffered writer for standard output.
    pub(super) fn out(&self) -> BufWriter<Stdout> {
        BufWriter::with_capacity(BUFFER_BYTES, io::stdout())
    }

    /// Waits until the reader of standard output closes the pipe. Never returns if standard output
    /// is not a pipe.
    pub(super) async fn reader_closed(&self) {
        if closed_pipe().await.is_err() {
            pending::<()>().await;
        }
    }

    /// Prints one result: with `-o json`, `data` on standard output, and otherwise `message` on
    /// standard error.
    pub(super) fn show(&self, data: &impl Serialize, message: impl Display) -> io::Result<()> {
        if self.json {
            return self.print_json(data);
        }
        self.say(message);
        Ok(())
    }

    pub(super) fn print_json(&self, data: &impl Serialize) -> io::Result<()> {
        let mut line = serde_json::to_vec(data)?;
        line.push(b'\n');
        print_result(&line)
    }

    /// Prints a message on standard error, unless `--quiet` is given.
    pub(super) fn say(&self, message: impl Display) {
        if !self.quiet {
            print_error(&message);
        }
    }

    /// Prints what a command waits for, if standard error is a terminal. Never returns.
    pub(super) async fn report_wait<T>(&self, client: &Client) -> T {
        if self.quiet || !io::stderr().is_terminal() {
            return pending().await;
        }

        // Print at most two messages: which server does not answer, and then the reason for a
        // retry. Without a limit the messages could go on, because each server may give a different
        // reason.
        let mut last_message = String::new();
        for _ in 0..2 {
            last_message = loop {
                sleep(POLL_INTERVAL).await;
                match client.waiting_for(LONG_WAIT) {
                    Some(message) if message != last_message => break message,
                    _ => {}
                }
            };
            self.say(format_args!("jangada: {last_message}; still trying"));
        }
        pending().await
    }

    /// Periodically prints the state of the progress bar as a line, if standard error is not a
    /// terminal. Never returns.
    pub(super) async fn log_progress<T>(&self) -> T {
        while !self.quiet && !io::stderr().is_terminal() {
            sleep(PROGRESS_INTERVAL).await;
            let Some((bar, counts_bytes)) = self.bar.borrow().clone() else { continue };
            let Some(bar) = bar.upgrade().filter(|it| !it.is_finished()) else { continue };
            let [done, total] = [bar.position(), bar.length().unwrap_or(0)].map(|amount| {
                if counts_bytes { HumanBytes(amount).to_string() } else { amount.to_string() }
            });
            let seconds = bar.elapsed().as_secs();
            match bar.position() {
                0 => self.say(format_args!("{}: started {seconds} s ago", bar.message())),
                _ => self.say(format_args!("{}: {done} of {total}", bar.message())),
            }
        }
        pending().await
    }

    /// After a long wait for the lock `name`, prints who holds it, if standard error is a terminal.
    /// Never returns.
    pub(super) async fn report_holder<T>(&self, client: &Client, name: &str) -> T {
        if !self.quiet && io::stderr().is_terminal() {
            sleep(LONG_WAIT).await;
            if let Ok(Some(Holder { value, .. })) = client.holder(name).await {
                self.say(format_args!("jangada: `{name}` is held by `{value}`; waiting"));
            }
        }
        pending().await
    }

    /// Prints a table with a title over each column. Numbers are aligned to the right.
    pub(super) fn print_table(&self, titles: &[&str], rows: Vec<Vec<String>>) -> io::Result<()> {
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        table.set_header(titles.to_vec());

        // A column is numeric if all of its cells, other than `-`, begin with a digit.
        let is_numeric = |column: usize| {
            let mut cells = rows.iter().filter_map(|row| row.get(column)).filter(|it| *it != "-");
            cells.all(|cell| cell.starts_with(|first: char| first.is_ascii_digit()))
        };
        let right_aligned: Vec<_> = (0..titles.len()).map(is_numeric).collect();
        table.add_rows(rows);
        for (column, is_right_aligned) in table.column_iter_mut().zip(right_aligned) {
            column.set_padding((0, 2));
            if is_right_aligned {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }

        let lines = table.lines().map(|line| escape_control(line.trim_end()).into_owned() + "\n");
        print_result(lines.collect::<String>().as_bytes())
    }

    /// Returns a progress bar for `total` bytes, labelled `what`. It is visible only on a terminal.
    pub(super) fn bytes(&self, what: &str, total: u64) -> ProgressBar {
        if self.quiet || total < MIN_BYTES_FOR_BAR {
            return ProgressBar::hidden();
        }
        let template = "{msg} [{bar:30}] {bytes}/{total_bytes} {bytes_per_sec} {eta}";
        self.bar(what, Some(total), template)
    }

    /// Returns a progress bar that counts files, labelled `what`. The caller sets the total later.
    pub(super) fn files(&self, what: &str) -> ProgressBar {
        if self.quiet {
            return ProgressBar::hidden();
        }
        self.bar(what, None, "{msg} [{bar:30}] {pos}/{len}")
    }

    /// Creates a progress bar, and remembers it for `log_progress`. `bytes` is the total if the bar
    /// counts bytes, and `None` if it counts files.
    fn bar(&self, what: &str, bytes: Option<u64>, template: &str) -> ProgressBar {
        let style = ProgressStyle::with_template(template);
        let style = style.unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("=> ");
        let bar = ProgressBar::new(bytes.unwrap_or(0)).with_style(style);
        let bar = bar.with_message(escape_control(what).into_owned());
        self.bar.replace(Some((bar.downgrade(), bytes.is_some())));
        bar
    }
}

/// Waits until the pipe on standard output has no reader.
///
/// # Errors
/// If standard output is not a pipe, or cannot be watched.
async fn closed_pipe() -> io::Result<()> {
    // Make sure that standard output is a pipe. Opening a socket fails with ENXIO too, which would
    // be mistaken below for a pipe without a reader.
    if !fs::metadata(STDOUT_PATH)?.file_type().is_fifo() {
        return Err(io::ErrorKind::Unsupported.into());
    }

    // Open the pipe a second time. Waiting needs a non-blocking descriptor, but standard output
    // itself must stay blocking.
    let pipe = match pipe::OpenOptions::new().open_sender(STDOUT_PATH) {
        // ENXIO means that the reader has already closed the pipe.
        Err(error) if Errno::from_io_error(&error) == Some(Errno::NXIO) => return Ok(()),
        pipe => pipe?,
    };
    // The writing end of a pipe signals an error condition once the last reader has closed it.
    pipe.ready(Interest::ERROR).await.map(|_| ())
}

/// Formats a number of files, as in `1 file` or `2 files`.
pub(super) fn files(count: usize) -> String {
    format!("{count} file{}", if count == 1 { "" } else { "s" })
}
