//! `jangada salvage` creates the data directory of a new cluster from the data of one server. The
//! new cluster has a new UUID, and that server as its only member.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use jangada::raft::Index;
use jangada::storage::ExpectedIdentity;
use jangada_client::internal::finding_of;
use jangada_daemon::internal::{Salvaged, corruption_remedy, corruption_report, salvage_corrupted};
use jangada_host::internal::STANDALONE_SECRET;
use jangada_storage::internal::DataPath;
use uuid::Uuid;

use super::bootstrap::{directory, failure_of, finish, machine_note};
use super::{Failure, Outcome};

#[derive(Args)]
#[command(override_usage = "jangada salvage [OPTIONS] <OLD> <NEW>\n       \
                            jangada salvage [OPTIONS] <OLD> --in-place")]
pub(crate) struct Arguments {
    /// The data directory of a surviving server, which must be stopped; its files are not modified
    #[arg(value_parser = directory())]
    old: PathBuf,
    /// The data directory to create
    #[arg(value_parser = directory(), required_unless_present = "in_place")]
    new: Option<PathBuf>,
    /// Put the new directory in the place of the old one, which becomes OLD.old
    #[arg(long, conflicts_with = "new")]
    in_place: bool,
    /// The new cluster's UUID [default: generate and print a new one]
    #[arg(long, value_name = "UUID")]
    cluster: Option<Uuid>,
}

/// The exit code for a data directory that cannot be used.
const UNUSABLE_DIRECTORY: u8 = 3;

/// Salvages `old` into the directory `new`, or in place if `new` is not given.
pub(crate) fn run(Arguments { old, new, cluster, .. }: &Arguments) -> Outcome {
    match new {
        Some(new) => finish("salvage", Ok(salvage(old, new, new, *cluster)?)),
        None => replace(old, *cluster),
    }
}

/// Implements `--in-place`: salvages `data` into a draft directory next to it, renames `data` to
/// `DATA.old`, and renames the draft to `data`. A run that was interrupted at any step can be
/// repeated.
fn replace(data: &Path, cluster: Option<Uuid>) -> Outcome {
    // Drop a trailing slash, so that an extension can be added.
    let data = &PathBuf::from_iter(data.components());
    let draft = data.with_added_extension("salvage-in-progress");
    let aside = data.with_added_extension("old");
    let failed = |error: io::Error| Failure {
        code: UNUSABLE_DIRECTORY,
        why: format!(
            "jangada salvage: cannot replace {}: {error}. Name a new directory instead of --in-place",
            data.display()
        ),
    };

    // If `DATA.old` exists, an earlier run may have moved the old directory there. There are three
    // cases:
    //
    // - `data` is missing, and the draft exists. That run was interrupted between its two renames,
    //   so do the second one.
    // - `data` belongs to the new cluster that `--cluster` names. That run has finished, so there
    //   is nothing left to do.
    // - Otherwise, nothing shows that `data` has been salvaged. Fail, because another salvage would
    //   overwrite `DATA.old`.
    if aside.exists() {
        if !data.exists() && draft.exists() {
            rename(&draft, data).map_err(failed)?;
        } else if cluster.is_none() || cluster != cluster_of(data) {
            let mut why = format!(
                "jangada salvage: {} exists, and is never overwritten: move it away",
                aside.display()
            );
            if let Some(present) = cluster_of(data) {
                why += &format!(
                    ". If you have just salvaged it without --cluster, pass `--cluster {present}` to \
                     `jangada cluster salvage` instead, with a new directory"
                );
            }
            return Err(Failure { code: UNUSABLE_DIRECTORY, why });
        }
        let message = format!(
            "{} is salvaged already; `jangada doctor` tells what to check once the server runs",
            data.display()
        );
        return finish("salvage", Ok(message));
    }

    // An interrupted run may have left a draft. No server has used it, so it can be deleted as long
    // as the original directory is still there, which `cluster_of` confirms by reading its
    // identity.
    if draft.exists() && cluster_of(data).is_some() {
        fs::remove_dir_all(&draft).map_err(failed)?;
    }
    let report = salvage(data, &draft, data, cluster)?;
    rename(data, &aside).and_then(|()| rename(&draft, data)).map_err(failed)?;
    finish("salvage", Ok(format!("{report}\nthe old directory is now {}", aside.display())))
}

/// Salvages `old` into `new`, and returns the report. The report calls the new directory
/// `final_path`, which differs from `new` if the caller is going to rename it.
fn salvage(
    old: &Path,
    new: &Path,
    final_path: &Path,
    cluster: Option<Uuid>,
) -> Result<String, Failure> {
    let cluster = cluster.unwrap_or_else(Uuid::new_v4);
    let is_created_here = !new.exists();

    // Copy all that can be read, even from a corrupted disk. `salvage` says where the new log ends,
    // `corruption` what the old disk has lost, and `incidents` what the operator must check.
    let Salvaged { salvage, corruption, incidents } =
        salvage_corrupted(&DataPath::real(old), &DataPath::real(new), cluster)
            .map_err(|error| failure_of("salvage", &error))?;

    // Refuse an old directory that has no data: the salvaged log is empty, and not because
    // entries were lost to corruption. The result would start a cluster without any data.
    if salvage.last.index == Index(0) && corruption.lost_entries == 0 {
        let mut why = format!(
            "jangada salvage: {} has no data, like the directory of a server that has lost its disk: \
             run this command on the host of a server that still has its data",
            old.display()
        );
        // Remove the result only if this command has created the directory. One that existed before
        // may contain other files.
        if !is_created_here || fs::remove_dir_all(new).is_err() {
            why += &format!(". Do not start a server in {}", new.display());
        }
        return Err(Failure { code: UNUSABLE_DIRECTORY, why });
    }

    // Write the report. `machine` names a custom state machine, and is empty for the file store.
    let machine = machine_note(new);
    let mut lines = vec![format!(
        "the server with the data directory {}{machine} {salvage}",
        final_path.display()
    )];
    lines.push(take_over_secret(old, new));
    for incident in &incidents {
        // Word the incident as `jangada doctor` would, for a cluster of 1 member.
        let finding = finding_of(incident, 1);
        lines.push(format!("warning: {}; {}", finding.problem, finding.remedy));
    }
    if let Some(remedy) = corruption_remedy(&corruption) {
        lines.push(format!("next: {remedy}"));
    }
    lines.extend(corruption_report(&corruption));
    Ok(lines.join("\n"))
}

/// Durably copies the S3 secret from `old` to `new`, if `old` has one. Returns a line for the
/// report, which says what the new server needs to start.
///
/// A server that runs with `--standalone` generates this secret, and keeps it in its data
/// directory. The secrets of S3 access keys are derived from it, so those keys work only with the
/// same secret.
fn take_over_secret(old: &Path, new: &Path) -> String {
    let secret = old.join(STANDALONE_SECRET);
    if !secret.exists() {
        return "the new cluster needs its own certificates: see `jangada cluster salvage --help`"
            .to_owned();
    }

    let copy = DataPath::real(&new.join(STANDALONE_SECRET));
    match fs::read_to_string(&secret).and_then(|text| copy.replace(&text)) {
        Ok(()) => "it has the same `s3-secret`, and can start with --standalone".to_owned(),
        Err(error) => format!(
            "cannot copy {}: {error}. Copy it to the new directory, or generated access keys stop \
             working",
            secret.display()
        ),
    }
}

/// Returns the UUID of the cluster that a data directory belongs to, if that can be read.
fn cluster_of(data: &Path) -> Option<Uuid> {
    Some(DataPath::real(data).identify(ExpectedIdentity::default()).ok()?.cluster)
}

/// Durably renames a directory within its parent.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    File::open(to.join(".."))?.sync_all()
}
