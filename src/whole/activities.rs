//! These tables list the *activities* of the whole-server simulation. A seed generates a *plan*,
//! and each step of the plan starts one activity: a workload, a fault or an operator's task.
//!
//! Add a new activity at the end of [`EXTRA_USES`]. A new row in any other table changes the plan
//! of every seed. That is costly, because `scripts/museum` tests the simulation by switching known
//! bugs on, and would have to search again for a seed that exposes each bug.

use jangada_host::internal::LocalFuture;

use crate::cluster::Cluster;
use crate::operator::{
    certificates, chores, clock_jumps, disasters, disk_changes, members, oversight, quorum_loss,
    salvage,
};
use crate::random::Rng;
use crate::violation::Check;
use crate::{archive, corruption, faults, nodes, tools, users};

/// A row of a table. `T` is the activity's result.
pub(crate) struct Activity<T = ()> {
    pub(crate) name: &'static str,
    /// How often the activity is chosen, relative to the other rows of its table.
    pub(crate) weight: u64,
    pub(crate) run: for<'a> fn(&'a Cluster, &'a mut Rng) -> LocalFuture<'a, Check<T>>,
}

/// Builds a table from rows of the form `name, weight, function;`.
macro_rules! table {
    ($($name:literal, $weight:literal, $run:path;)*) => {
        &[$(Activity {
            name: $name,
            weight: $weight,
            run: |cluster, rng| Box::pin($run(cluster, rng)),
        }),*]
    };
}

/// The workloads: what people and programs do with the store.
pub(crate) const USES: &[Activity] = table! {
    "backup", 3, tools::backup;
    "restore", 3, tools::restore;
    "archive-now", 5, archive::take_points;
    "sync", 6, tools::sync;
    "http-client", 8, users::http::client_user;
    "curl", 8, users::http::curl_user;
    "http-upload", 4, users::http::uploader;
    "http-mistakes", 2, users::http::blunderer;
    "s3", 8, users::s3::user;
    "native", 3, users::native::program;
    "native-lock", 2, users::native::rival;
    "locks", 4, users::locks::rivals;
    "watch", 2, users::watch::program;
    "event-source", 2, users::watch::page;
    "monitor", 1, chores::monitor;
    "inspect", 2, oversight::inspect;
    "tokens", 1, oversight::tokens;
    "certificates", 1, certificates::replace;
    "nodes", 1, nodes::service;
};

/// Workloads that are appended after a plan has been generated. Here the weight is the percentage
/// of plans that get the activity. A new row at the end does not change a plan's other steps.
pub(crate) const EXTRA_USES: &[Activity] = table! {
    "tenant", 15, users::tenant::tenant;
    "corrupt-all-copies", 12, corruption::any_case;
    "slow-uploads", 4, users::s3::crowd::slow_uploads;
    "clock-jumps", 10, clock_jumps::jump_clocks;
    "lose-quorum", 8, quorum_loss::lose_quorum;
    "replace-every-disk", 4, disk_changes::replace_every_disk;
    "lose-disk-early", 3, disk_changes::lose_disk_early;
    "roll-back-disk", 2, disk_changes::roll_back_disk;
    "clone-server", 2, disk_changes::clone_server;
};

/// The faults, and the chores of the operator. When these have ended, the cluster must become
/// healthy again.
pub(crate) const DISTURBANCES: &[Activity] = table! {
    "cut-links", 5, faults::cut_links;
    "slow-links", 3, faults::slow_links;
    "reset-connections", 6, faults::reset_connections;
    "lose-answers", 3, users::http::lose_answers;
    "kill", 3, faults::kill;
    "pause", 2, faults::pause;
    "power-failure", 2, faults::power_failure;
    "interrupt-write", 2, faults::interrupt_write;
    "shift-clock", 1, faults::shift_clock;
    "slow-disk", 2, faults::disk::slow_disk;
    "fill-disk", 2, faults::disk::fill_disk;
    "damage-disk", 2, faults::disk::corrupt_disk;
    "damage-snapshot", 2, faults::disk::corrupt_snapshot;
    "disturb-store", 5, archive::faults::disturb_store;
    "corrupt-object", 3, archive::faults::corrupt_object;
    "mistype-retention", 2, archive::faults::mistype_retention;
    "misdate-point", 1, archive::faults::misdate_point;
    "restart", 2, chores::restart;
    "transfer", 2, chores::transfer;
    "snapshot", 2, chores::snapshot;
    "raise-level", 3, chores::raise_level;
    "lower-limits", 3, chores::lower_limits;
    "edit-tokens", 1, chores::edit_tokens;
    "chaos", 2, chores::chaos;
    "change-members", 3, members::change;
    "wipe-disk", 2, members::wipe_disk;
    "delete-data", 1, members::delete_data;
};

/// The disasters. A disaster ends the first *era* (the life of one cluster), and returns the
/// cluster of the second era.
pub(crate) const DISASTERS: &[Activity<Cluster>] = table! {
    "restore-anew", 1, disasters::restore_anew;
    "salvage", 2, salvage::salvage;
    "found-again", 1, disasters::bootstrap_again;
    "drill", 1, archive::drill::drill;
};

/// Returns the names of all activities.
pub fn activity_names() -> impl Iterator<Item = &'static str> {
    let activities = USES.iter().chain(EXTRA_USES).chain(DISTURBANCES);
    activities.map(|it| it.name).chain(DISASTERS.iter().map(|it| it.name))
}
