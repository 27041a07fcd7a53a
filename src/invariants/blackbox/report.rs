//! A [`Report`] is the outcome of replaying black box recordings, which feeds each server's
//! recorded inputs to a new Raft core. The report says how much of each recording was checked,
//! where the replay differed from the recording, and which invariant was violated, if any.
//!
//! A server's recording is a sequence of numbered files. Besides the inputs, it contains two kinds
//! of record against which the replayed core is compared: *checkpoints*, which hold the complete
//! state of the core, and short *state summaries* between the checkpoints.

use std::fmt;
use std::path::PathBuf;

use easy_ext::ext;
use jangada_raft::internal::Seconds;
use jangada_raft::{ServerId, Time};

use super::file::Header;
use super::reader::{Gap, Recording};
use super::record::StateSummary;

/// The result of a replay.
#[derive(Debug)]
pub struct Report {
    pub(super) server_reports: Vec<ServerReport>,
    /// The first differences between the replayed cores and the recordings.
    pub(super) differences: Vec<Difference>,
    /// The number of further differences, which are not listed.
    pub(super) more: u64,
    /// The first violation of an invariant.
    pub(super) violation: Option<Difference>,
    /// The time that the recordings span.
    pub(super) elapsed: Time,
    /// The number of messages that the servers sent during the replay.
    pub(super) messages: u64,
    /// Remarks that a reader needs to interpret the rest of the report.
    pub(super) notes: Vec<String>,
}

/// The statistics and the problems of one server's recording, as far as it was replayed.
#[derive(Debug)]
pub(super) struct ServerReport {
    pub(super) server: ServerId,
    pub(super) folder: PathBuf,
    /// The number of server processes in the recording: each restart begins a new *life*.
    pub(super) lives: u64,
    /// The number of inputs that were fed to the Raft core.
    pub(super) steps: u64,
    /// The number of complete states that were compared with the recording.
    pub(super) checkpoints: u64,
    /// The number of state summaries that were compared with the recording.
    pub(super) summaries: u64,
    /// The number of messages that the server received, but whose sending was not recorded.
    pub(super) unmatched_messages: u64,
    /// Notes on gaps that are not corruption, such as the end of a killed process or dropped
    /// records, and on a version mismatch.
    pub(super) missing: Vec<String>,
    /// Descriptions of the corruption in the recording.
    pub(super) damage: Vec<String>,
    /// The state of the replayed core at the end of the replay, if a core is left by then.
    pub(super) state: Option<StateSummary>,
    /// Whether the replay has reached a recorded shutdown of the server. The flag is cleared when
    /// the replay of the server resumes.
    pub(super) ended_well: bool,
    /// Identifies the process that wrote the latest replayed file.
    life: Option<u64>,
    /// The jangada version in the latest note about a version mismatch. It is kept so that the note
    /// is not repeated for each file.
    version: Option<String>,
}

/// A record at which the replay differed from the recording, or violated an invariant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Difference {
    pub(super) server: ServerId,
    /// The time of the record, counted from the first record of all recordings.
    pub(super) at: Time,
    /// The number of the file that contains the record.
    pub(super) file: u64,
    /// The number of the record within that file.
    pub(super) record: u64,
    pub(super) text: String,
}

impl Report {
    /// Returns whether the replay matched the recordings, violated no invariant, and found no
    /// corruption.
    pub fn is_equal(&self) -> bool {
        let damaged =
            self.server_reports.iter().any(|server_report| !server_report.damage.is_empty());
        self.differences.is_empty() && self.violation.is_none() && !damaged
    }
}

/// The methods of [`Report`] that are internal to the workspace, and not part of the public API.
#[ext(ReportExt)]
pub impl Report {
    /// Returns when an invariant was first violated, and how.
    fn violation(&self) -> Option<(Time, &str)> {
        self.violation.as_ref().map(|violation| (violation.at, violation.text.as_str()))
    }
}

impl ServerReport {
    pub(super) fn new(recording: &Recording) -> Self {
        Self {
            server: recording.server(),
            folder: recording.folder().to_owned(),
            lives: 0,
            steps: 0,
            checkpoints: 0,
            summaries: 0,
            unmatched_messages: 0,
            missing: Vec::new(),
            damage: Vec::new(),
            state: None,
            ended_well: false,
            life: None,
            version: None,
        }
    }

    /// Notes that the replay has reached a new file. Returns whether the file is the first one of
    /// its process.
    pub(super) fn began(&mut self, header: &Header) -> bool {
        let is_new_process = self.life != Some(header.life);
        self.life = Some(header.life);
        self.lives += u64::from(is_new_process);

        // Note a version mismatch, unless the previous note was about the same version.
        let own = env!("CARGO_PKG_VERSION");
        let is_already_noted = self.version.as_ref() == Some(&header.version);
        if header.version != own && !is_already_noted {
            let version = &header.version;
            self.missing.push(format!(
                "recorded by version {version}, replayed by {own}: differences may come from the \
                 versions"
            ));
            self.version = Some(version.clone());
        }
        is_new_process
    }

    /// Notes why the recording is interrupted. An orderly shutdown (`Gap::Ended`) needs no note.
    pub(super) fn add_gap(&mut self, gap: &Gap) {
        match gap {
            Gap::Ended => {}
            Gap::Killed => {
                let life = self.lives;
                self.missing.push(format!(
                    "process {life} has no recorded shutdown: it was killed, or still runs"
                ));
            }
            Gap::Lost(records) => {
                self.missing
                    .push(format!("{records} records were left out: the disk was too slow"));
            }
            Gap::Damaged(what) => self.damage.push(what.clone()),
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { server, at, file, record, text } = self;
        let at = Seconds(*at);
        write!(f, "{server} at {at} s, file {file:08}, record {record}: {text}")
    }
}

impl fmt::Display for ServerReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { server, folder, lives, steps, checkpoints, summaries, .. } = self;
        writeln!(f, "{server}  {}", folder.display())?;
        write!(f, "    {steps} steps in {lives} processes; ")?;
        writeln!(f, "compared {checkpoints} whole states and {summaries} summaries")?;
        if let Some(StateSummary { term, last, commit, applied, .. }) = &self.state {
            write!(f, "    at the end: term {term}, log up to {}, ", last.index)?;
            writeln!(f, "commit_index {commit}, applied {applied}")?;
        }
        if self.unmatched_messages > 0 {
            let messages = self.unmatched_messages;
            writeln!(f, "    received {messages} messages whose sending was not recorded")?;
        }
        for missing in &self.missing {
            writeln!(f, "    {missing}")?;
        }
        self.damage.iter().try_for_each(|damage| writeln!(f, "    damaged: {damage}"))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for server_report in &self.server_reports {
            server_report.fmt(f)?;
        }
        for note in &self.notes {
            writeln!(f, "note: {note}")?;
        }
        for difference in &self.differences {
            writeln!(f, "differs: {difference}")?;
        }
        if self.more > 0 {
            writeln!(f, "and {} more differences", self.more)?;
        }
        if let Some(violation) = &self.violation {
            writeln!(f, "violated: {violation}")?;
        }

        // The last line sums up the replay by its most serious finding.
        let seconds = Seconds(self.elapsed);
        let messages = self.messages;
        let verdict = if self.violation.is_some() {
            "a property is violated"
        } else if !self.differences.is_empty() {
            "different from the recording"
        } else if !self.is_equal() {
            // The only remaining cause is corruption in a recording.
            "equal, as far as the recordings can be used"
        } else {
            "equal"
        };
        write!(f, "{verdict}: {seconds} s, {messages} messages")
    }
}
