//! `jangada log` prints or verifies the log in a data directory. It reads the files directly, and
//! needs no server.
//!
//! Both subcommands end with a report of labelled lines. `verdict` says whether the directory is
//! intact, and `next` says what the operator should do. If data is lost, `if alone` gives the
//! remedy for the case that no other server has a copy.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Subcommand;
use jangada::daemon::rejoin_instructions;
use jangada::raft::Index;
use jangada::storage::{DataDir, Inspection, LogDumpLine, StorageError, inspect};
use jangada_daemon::internal::{
    corruption_remedy, corruption_report, earlier_corruption, inspect_corruption,
};
use jangada_host::internal::STANDALONE_SETTINGS;
use jangada_storage::internal::DataPath;

use super::bootstrap::directory;
use super::{Outcome, invalid, print_error};

#[derive(Subcommand)]
pub(crate) enum Arguments {
    /// Print every record of the log: position, kind, index, term and size.
    Dump {
        /// The data directory
        #[arg(value_parser = directory())]
        directory: PathBuf,
        /// Begin with the entry at this index
        #[arg(long, value_name = "INDEX", default_value_t = 0)]
        from: u64,
    },
    /// Check a data directory for corruption, including file contents.
    Verify {
        /// The data directory
        #[arg(value_parser = directory())]
        directory: PathBuf,
    },
}

/// Runs `jangada log dump` or `verify`. Exits with 0 if the directory is intact, 1 if it has
/// corruption, and 2 if it cannot be read.
pub(crate) fn run(arguments: &Arguments) -> Outcome {
    let mut out = BufWriter::new(io::stdout().lock());
    let (directory, from) = match arguments {
        Arguments::Dump { directory, from } => (directory, Some(Index(*from))),
        Arguments::Verify { directory } => (directory, None),
    };

    // Scan the log. `dump` prints every line from the requested index on.
    let mut is_printing = from == Some(Index(0));
    // The reader may close standard output early, as `head` does. The scan then continues without
    // printing.
    let mut written = Ok(());
    let inspection = inspect(directory, |line: &LogDumpLine| {
        if let Some(entry) = line.entry
            && let Some(from) = from
            && entry.index >= from
        {
            is_printing = true;
        }
        if is_printing && written.is_ok() {
            written = writeln!(out, "{line}");
        }
    });
    let inspection = inspection.map_err(invalid)?;

    // Describe the directory.
    let Inspection { identity, summary, in_use, .. } = &inspection;
    let _ = writeln!(out, "directory   {}", directory.display());
    let _ = writeln!(out, "identity    {identity}");
    if let Some(machine) = DataDir::machine_of(directory).map_err(invalid)? {
        let _ = writeln!(out, "machine     {machine}");
    }
    let _ = writeln!(out, "{summary}");
    if let (Arguments::Verify { .. }, Some(last)) = (arguments, summary.last_entry()) {
        let _ = writeln!(out, "last entry  term {}, index {}", last.term, last.index);
    }

    let is_verify = matches!(arguments, Arguments::Verify { .. });
    let is_sound = print_verdict(&mut out, directory, &inspection, is_verify);
    let _ = out.flush();

    if let Some(pid) = in_use {
        let pid_note = pid.map_or(String::new(), |id| format!(" (pid {id})"));
        print_error(&format_args!(
            "a server{pid_note} is using the directory: writes in progress may look torn or \
             corrupted"
        ));
    }
    Ok(if is_sound { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Prints the verdict on an inspected directory, and the advice that follows from it. Returns
/// whether the directory is free of corruption.
fn print_verdict(
    out: &mut impl Write,
    directory: &Path,
    inspection: &Inspection,
    is_verify: bool,
) -> bool {
    let Inspection { identity, damage: corruption, in_use, .. } = inspection;

    // Find out whether a server could start from this directory. A lost chunk of the snapshot does
    // not prevent that, because the log itself is intact.
    let can_start = match corruption {
        None | Some(StorageError::ChunkLost { .. }) => true,
        Some(_) => DataPath::real(directory).starts_despite_corruption(*identity),
    };

    // Valid checksums do not prove that all stored files are intact. A file may have lost data
    // earlier, and the corrupted block may have been rewritten since, with a valid checksum.
    // `verify` looks for such files if the directory is otherwise intact and no server is using it.
    let earlier = if is_verify && corruption.is_none() && in_use.is_none() {
        earlier_corruption(&DataPath::real(directory), inspection)
    } else {
        None
    };

    // Print the verdict, and what the operator should do next.
    let (verdict, next) =
        verdict_and_next_step(directory, inspection, can_start, earlier.is_some());
    let _ = writeln!(out, "verdict     {verdict}");
    if let Some(next) = next {
        let _ = writeln!(out, "next        {next}");
    }
    // `must_join_again` means that the directory has lost data: its log is corrupted, or a chunk of
    // its snapshot is lost. Rejoining recovers that data only if another server has a copy.
    if corruption.as_ref().is_some_and(StorageError::must_join_again) {
        for line in advice_if_alone(directory, inspection, can_start) {
            let _ = writeln!(out, "{line}");
        }
    }
    for line in earlier.iter().flat_map(corruption_report) {
        let _ = writeln!(out, "{line}");
    }

    corruption.is_none() && earlier.is_none()
}

/// Returns the texts of the report's lines `verdict` and `next`. The latter is `None` if there is
/// no advice. `can_start` says whether a server could start from the directory.
/// `has_earlier_corruption` says that stored files have lost data although all checksums are valid.
fn verdict_and_next_step(
    directory: &Path,
    inspection: &Inspection,
    can_start: bool,
    has_earlier_corruption: bool,
) -> (String, Option<String>) {
    match &inspection.damage {
        None if has_earlier_corruption => {
            let verdict = "the log is intact, but these files were corrupted earlier".to_owned();
            let next = "start the server: `jangada doctor` says how to repair them";
            (verdict, Some(next.to_owned()))
        }
        None => ("sound".to_owned(), None),
        Some(error) if can_start => {
            let next = "start the server: it repairs the data from another server or from the \
                 archive. `jangada doctor` lists the files that it cannot repair";
            (diagnosis(error), Some(next.to_owned()))
        }
        // A standalone server has no cluster that it could join again.
        Some(error) if directory.join(STANDALONE_SETTINGS).exists() => {
            (format!("a server must not start from it: {}", diagnosis(error)), None)
        }
        Some(error) => {
            let next = error.must_join_again().then(|| {
                let rejoin = rejoin_instructions(directory, inspection.identity);
                format!("{rejoin}, unless the next line gives a simpler fix")
            });
            (format!("a server must not start from it: {error}"), next)
        }
    }
}

/// Returns the message of an error without the advice to join the cluster again. That advice begins
/// with the sentence that contains the words "must join".
pub(super) fn diagnosis(error: &StorageError) -> String {
    let message = error.to_string();
    let Some((before, _)) = message.split_once("must join") else { return message };
    before.rsplit_once(". ").map_or(before, |(sentences, _)| sentences).to_owned()
}

/// Returns the report's lines for a directory that has lost data. The line `if alone` says what to
/// do if no other server has a copy, and the remaining lines describe the corruption.
fn advice_if_alone(directory: &Path, inspection: &Inspection, can_start: bool) -> Vec<String> {
    // Only starting the server shows whether the lost data can be repaired, so advise that first.
    let try_starting_first = |remedy: &str| {
        if can_start {
            format!(
                "start the server, which corrects flipped bits and repairs data from an archive. \
                 Only if it exits: {remedy}"
            )
        } else {
            remedy.to_owned()
        }
    };

    let corruption = match inspect_corruption(&DataPath::real(directory), inspection) {
        Ok(corruption) => corruption,
        Err(error) => {
            let remedy = try_starting_first(
                "create a new cluster, and run `jangada archive restore` or restore a backup",
            );
            let why = diagnosis(&error);
            return vec![format!("if alone    {remedy}, because this cannot be salvaged: {why}")];
        }
    };

    // Advise salvaging, unless the server can start and the corruption has a simpler remedy. That
    // remedy covers only files and uploads with corrupted content. It does not help if any of these
    // is lost:
    //
    // - the records of whole files, uploads or parts
    // - `staged` content, which was uploaded for a write that has not been made yet
    // - log entries
    // - the idempotency keys that keep a retried write from being applied twice
    let salvage = "stop the server, and continue with the new directory that `jangada salvage` \
         creates from this one";
    let missing_items = corruption.missing_files
        + corruption.missing_uploads
        + corruption.missing_parts
        + corruption.staged;
    let needs_salvage =
        missing_items > 0 || corruption.lost_entries > 0 || corruption.may_lack_keys;
    let remedy = match corruption_remedy(&corruption) {
        Some(remedy) if can_start && !needs_salvage => {
            format!("{remedy}. If it does not start, use `jangada salvage`")
        }
        _ => try_starting_first(salvage),
    };
    [format!("if alone    {remedy}")].into_iter().chain(corruption_report(&corruption)).collect()
}
