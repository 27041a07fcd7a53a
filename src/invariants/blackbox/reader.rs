//! A [`Recording`] is the files that one server's black box has written. This module reads them in
//! order as one stream of events, and reports the gaps between them.

use std::collections::VecDeque;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use jangada_raft::ServerId;
use uuid::Uuid;

use super::FOLDER;
use super::file::{FileError, HEADER_BYTES, Header, Records};
use super::folder::files_in;
use super::record::{Checkpoint, Record};

/// The recording of one server.
#[derive(Debug)]
pub struct Recording {
    folder: PathBuf,
    server: ServerId,
    cluster: Uuid,
    files: VecDeque<PathBuf>,
    /// Files that cannot be used, and why.
    unusable: Vec<String>,
}

/// Why a directory cannot be replayed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecordingError {
    /// There are no files of a recording.
    #[error(
        "{} has no recording: give the data directory of a server that was started with `blackbox`",
        .0.display()
    )]
    None(PathBuf),
    /// The directory or a file of it cannot be read.
    #[error("cannot read {}: {error}", .path.display())]
    Io {
        /// The path.
        path: PathBuf,
        /// The error.
        error: io::Error,
    },
    /// No file of the recording can be used.
    #[error("no file of the recording in {} can be used: {why}", .folder.display())]
    Unusable {
        /// The folder of the recording.
        folder: PathBuf,
        /// What is wrong with the first file.
        why: String,
    },
    /// A file of another server or cluster is among the others.
    #[error("{} belongs to {server} of cluster {cluster}, but the files before it do \
             not", .path.display())]
    Mixed {
        /// The file.
        path: PathBuf,
        /// Its server.
        server: ServerId,
        /// Its cluster.
        cluster: Uuid,
    },
    /// Two recordings are of one server, or of different clusters.
    #[error("{0}")]
    Incompatible(String),
}

/// An item of a [`Stream`].
pub(super) enum Event {
    /// A file begins, with the whole state of the core.
    Begin {
        header: Header,
        checkpoint: Box<Checkpoint>,
        /// Whether this file directly continues the previous file, without a gap in between.
        continues: bool,
    },
    /// The record with this number in the file.
    Record(u64, Record),
    /// The recording is interrupted here.
    Gap(Gap),
}

/// Why a recording is interrupted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Gap {
    /// The server stopped cleanly and wrote an `End` record, so no records were lost at the stop.
    Ended,
    /// The process was killed, and its last records were not written.
    Killed,
    /// This many records were left out, because the disk was too slow.
    Lost(u64),
    /// A file is missing, or corrupted.
    Damaged(String),
}

/// Reads the files of a recording in order, one [`Event`] at a time.
pub(super) struct Stream {
    /// The files that have not been read yet.
    files: VecDeque<PathBuf>,
    /// The remaining records of the current file, and the name of that file.
    current_file: Option<(Records, String)>,
    /// The header of the file that was opened last.
    last_header: Option<Header>,
    /// Whether a gap has been reported since the last file began, or no file has begun yet.
    in_gap: bool,
    /// The files that could not be used at all, and why.
    pub(super) unusable: Vec<String>,
}

impl Recording {
    /// Opens the recording in a server's data directory, or in a folder of its own.
    ///
    /// # Errors
    /// If there is no recording at `path`, or none of its files can be used.
    pub fn open(path: &Path) -> Result<Self, RecordingError> {
        let subfolder = path.join(FOLDER);
        let folder = if subfolder.is_dir() { subfolder } else { path.to_owned() };
        let io_error = |path: &Path, error| RecordingError::Io { path: path.to_owned(), error };
        let all_files = files_in(&folder).map_err(|error| io_error(&folder, error))?;
        if all_files.is_empty() {
            return Err(RecordingError::None(path.to_owned()));
        }

        // Keep the files that have a valid header. They must all belong to one server.
        let mut files = VecDeque::new();
        let mut unusable = Vec::new();
        let mut owner = None;
        for (_, file) in all_files {
            match header_of(&file).map_err(|error| io_error(&file, error))? {
                Ok(Header { server, cluster, .. }) => {
                    let first_owner = *owner.get_or_insert((server, cluster));
                    if first_owner != (server, cluster) {
                        return Err(RecordingError::Mixed { path: file, server, cluster });
                    }
                    files.push_back(file);
                }
                // The process was killed, or the power failed, before the header was on the disk.
                Err(FileError::Torn(_)) => {}
                Err(fault) => unusable.push(format!("{}: {fault}", name(&file))),
            }
        }

        let Some((server, cluster)) = owner else {
            return Err(match unusable.into_iter().next() {
                Some(why) => RecordingError::Unusable { folder, why },
                None => RecordingError::None(path.to_owned()),
            });
        };
        Ok(Self { folder, server, cluster, files, unusable })
    }

    /// Returns the server that was recorded.
    pub fn server(&self) -> ServerId {
        self.server
    }

    /// Returns the cluster that the server was a member of.
    pub fn cluster(&self) -> Uuid {
        self.cluster
    }

    /// Returns the folder of the recording.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns a stream of the recording's events, from its beginning.
    pub(super) fn stream(&self) -> Stream {
        Stream {
            files: self.files.clone(),
            current_file: None,
            last_header: None,
            in_gap: true,
            unusable: self.unusable.clone(),
        }
    }
}

/// Reads the header of a file. The outer error is a failure to read, and the inner error says why
/// the header is invalid.
fn header_of(path: &Path) -> io::Result<Result<Header, FileError>> {
    let mut head = Vec::with_capacity(HEADER_BYTES);
    fs::File::open(path)?.take(HEADER_BYTES as u64).read_to_end(&mut head)?;
    Ok(Header::decode(&head).map(|(header, _)| header))
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

impl Stream {
    /// Returns the next event; `None` at the end.
    ///
    /// # Errors
    /// If a file cannot be read at all.
    pub(super) fn next(&mut self) -> Result<Option<Event>, RecordingError> {
        // Continue in the current file, up to its end or its first unusable record.
        if let Some((records, name)) = &mut self.current_file {
            let gap = match records.next() {
                Some(Ok((_, Record::End))) => Some(Gap::Ended),
                Some(Ok((number, record))) => return Ok(Some(Event::Record(number, record))),
                Some(Err(fault)) => {
                    let text = format!("{name}: {fault}");
                    Some(self.classify_corruption(&fault, text))
                }
                None => None,
            };
            self.current_file = None;
            if let Some(gap) = gap {
                self.in_gap = true;
                return Ok(Some(Event::Gap(gap)));
            }
        }

        // Open the next file that has a valid header and checkpoint.
        while let Some(path) = self.files.pop_front() {
            let bytes = fs::read(&path)
                .map_err(|error| RecordingError::Io { path: path.clone(), error })?;
            let (header, mut records) = match Records::of(bytes) {
                Ok(file) => file,
                Err(fault) => {
                    self.unusable.push(format!("{}: {fault}", name(&path)));
                    continue;
                }
            };
            let checkpoint = match records.next() {
                Some(Ok((_, Record::Checkpoint(checkpoint)))) => checkpoint,
                Some(Err(fault)) if !matches!(fault, FileError::Torn(_)) => {
                    self.unusable.push(format!("{}: {fault}", name(&path)));
                    continue;
                }
                // The process was killed before the file's checkpoint was completely on the disk.
                _ => continue,
            };

            // If there is an unreported gap before this file, report it first. Put the file back,
            // so that the next call opens it again.
            let previous = self.last_header.replace(header.clone());
            if !self.in_gap
                && let Some(previous) = previous
                && let Some(gap) = gap_between(&previous, &header)
            {
                self.files.push_front(path);
                self.in_gap = true;
                return Ok(Some(Event::Gap(gap)));
            }

            self.current_file = Some((records, name(&path)));
            let continues = !self.in_gap;
            self.in_gap = false;
            return Ok(Some(Event::Begin { header, checkpoint, continues }));
        }

        // There are no more files. If the last file ended with neither an `End` record nor another
        // gap, the process was killed.
        if self.in_gap {
            return Ok(None);
        }
        self.in_gap = true;
        Ok(Some(Event::Gap(Gap::Killed)))
    }

    /// Decides what an unreadable record means. A process that was killed leaves a truncated record
    /// at the end of the last file of its run. Everything else is corruption.
    fn classify_corruption(&self, fault: &FileError, text: String) -> Gap {
        // A header's `life` identifies one run of the server, from a start to the next stop.
        let life_of = |path: &PathBuf| header_of(path).ok()?.ok().map(|header| header.life);
        let next_life = self.files.front().and_then(life_of);
        let current_life = self.last_header.as_ref().map(|header| header.life);
        let run_continues = next_life.is_some() && next_life == current_life;
        match fault {
            FileError::Torn(_) if !run_continues => Gap::Killed,
            _ => Gap::Damaged(text),
        }
    }
}

/// Returns the gap between two consecutive files, if there is one. The first file must have ended
/// without an `End` record.
fn gap_between(before: &Header, after: &Header) -> Option<Gap> {
    if before.life != after.life {
        // The server was restarted, although it had not stopped cleanly.
        Some(Gap::Killed)
    } else if after.lost > 0 {
        Some(Gap::Lost(after.lost))
    } else if after.part != before.part + 1 {
        Some(Gap::Damaged(format!("a file before {:08} is missing", after.number)))
    } else {
        None
    }
}
