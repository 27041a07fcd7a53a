//! Reports a cluster that has started without its data, and waits for a restore.

use super::{Finding, Report};
use crate::api::{DATA_MISSING, DATA_MISSING_REMEDY};

/// Takes the servers' warnings of missing data out of their reports, and returns one finding for all.
pub(super) fn take_finding(reports: &mut [Report]) -> Option<Finding> {
    let mut warning = None;
    for report in reports {
        let taken = report.checkup.warnings.extract_if(.., |it| it.starts_with(DATA_MISSING));
        warning = taken.last().or(warning);
    }
    let warning = warning?;
    let problem = warning.trim_end_matches(DATA_MISSING_REMEDY).trim_end_matches([';', ' ']);
    Some(Finding::new("data_missing", &[], problem, DATA_MISSING_REMEDY))
}
