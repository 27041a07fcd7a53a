//! The runner prints nothing itself. It hands its results to a [`Screen`], which may be a terminal,
//! the web page or a test.

use jangada_engine::{ClusterStatus, Event, LogLine, ServerStatus};
use jangada_files::FileInfo;
use jangada_raft::Index;
use jangada_script::Step;
use jangada_script::internal::{Remark, Variables, remarks};

/// Displays the runner's results, for example as coloured tables or as plain text. By default, each
/// method shows nothing. Background jobs share the screen, so the methods take `&self`. They are
/// never called reentrantly.
pub trait Screen {
    /// Shows a text that the user has asked for, such as help, or a warning. The text may have
    /// several lines.
    fn print(&self, _text: &str) {}
    /// Shows the outcome of a statement. Unlike `print`, a screen may omit this in a quiet run.
    fn info(&self, _text: &str) {}
    /// Shows the result of a statement such as `status` as a table.
    fn table(&self, _table: &Table) {}
    /// Shows part of a file's content. The parts of one file come in order.
    fn content(&self, _bytes: &[u8]) {}
    /// Shows the progress of a transfer; `None` when it has ended, successfully or not.
    fn progress(&self, _progress: Option<&Progress>) {}
    /// Toggles whether the cluster's events are shown as they happen, for the statement `watch`.
    /// Returns whether they are shown from now on.
    fn watch(&self) -> bool {
        false
    }
    /// Called before each line of a scenario is executed.
    fn step(&self, _step: &Step) {}
}

/// Shows *remarks*: notes on the parts of a line that may not mean what the user expects. `place`
/// is the location of the line as `FILE:LINE: `, or empty at the prompt.
pub fn show_remarks(screen: &dyn Screen, place: &str, line: &str, variables: &Variables) {
    print_remarks(screen, place, &remarks(line, variables));
}

/// Does what `show_remarks` does, for a line that has been parsed already.
pub(super) fn print_remarks(screen: &dyn Screen, place: &str, remarks: &[Remark]) {
    for remark in remarks {
        if remark.is_warning() {
            screen.print(&format!("{place}note: {}", remark.text));
        } else {
            screen.info(&remark.text);
        }
    }
}

/// A result that is shown as a table.
#[derive(Clone, Debug)]
pub enum Table {
    /// The state of each server.
    Status(ClusterStatus),
    /// The members of the cluster.
    Members(ClusterStatus),
    /// A listing of the stored files.
    Files(Vec<FileInfo>),
    /// A log index, and the entries after that index for each of some servers. The logs of several
    /// servers are shown so that they can be compared.
    Logs(Index, Vec<(ServerStatus, Vec<LogLine>)>),
    /// Events, newest last.
    Events(Vec<Event>),
}

/// A screen that shows nothing, for runs where only success or failure matters.
pub(crate) struct NoScreen;

impl Screen for NoScreen {}

/// The progress of a large transfer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Progress {
    /// The operation, such as `load notes.txt`.
    pub what: String,
    /// The bytes transferred so far.
    pub done: u64,
    /// The total size in bytes.
    pub total: u64,
}
