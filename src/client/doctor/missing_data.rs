//! Builds the findings of `jangada doctor` for a cluster that lacks files which its archive has.
//!
//! Servers send a warning in their health reports in two cases:
//!
//! - The cluster has started empty although its archive has restore points. It serves no files, and
//!   waits for a restore.
//! - The cluster is in use, but has far fewer files than an earlier cluster with the same archive.
//!
//! Each warning has the form `PROBLEM; REMEDY`. Several servers may send the same warning, so it is
//! taken out of their reports, and becomes a single finding.

use super::{Finding, Report};
use crate::api::{DATA_MISSING, DATA_MISSING_REMEDY, NOT_RESTORED};

/// Removes the warnings about missing data from the servers' reports, and returns one finding for
/// all of them.
pub(super) fn take_finding(reports: &mut [Report]) -> Option<Finding> {
    let warning = take_warning(reports, DATA_MISSING)?;
    // The remedy of this warning follows its last semicolon.
    let (problem, remedy) = warning.rsplit_once("; ").unwrap_or((&warning, DATA_MISSING_REMEDY));
    Some(Finding::new("data_missing", &[], problem, remedy))
}

/// Removes the warnings that an earlier cluster's files were never restored, and returns one
/// finding for all of them.
pub(super) fn take_not_restored(reports: &mut [Report]) -> Option<Finding> {
    let warning = take_warning(reports, NOT_RESTORED)?;
    // The remedy of this warning follows its first semicolon.
    let (problem, remedy) = warning.split_once("; ").unwrap_or((&warning, ""));
    Some(Finding::new("not_restored", &[], problem, remedy))
}

/// Removes all warnings that start with `beginning`, so that they are not reported again for each
/// server. Returns the last one.
fn take_warning(reports: &mut [Report], beginning: &str) -> Option<String> {
    let mut warning = None;
    for report in reports {
        let taken = report.checkup.warnings.extract_if(.., |it| it.starts_with(beginning));
        warning = taken.last().or(warning);
    }
    warning
}
