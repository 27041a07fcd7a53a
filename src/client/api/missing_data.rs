//! A cluster that starts without data beside the restore points of an earlier one serves no files
//! until a restore begins. This module has what clients and servers must agree on meanwhile.

/// The header that marks the requests of a restore, which such a cluster serves.
pub const RESTORE: &str = "x-jangada-restore";

/// The name of the upload that marks a restore as unfinished begins with this.
pub const RESTORE_MARKER: &str = ".jangada-unfinished-restore-";

/// The refusals of such a cluster, and the warning in its checkups, begin with this.
pub const DATA_MISSING: &str = "the cluster's data is missing";

/// Those texts end with this.
pub const DATA_MISSING_REMEDY: &str = "if a volume is not mounted, stop all servers, mount it, \
    and start them again. If the data is lost, run `jangada archive restore --credentials`. To \
    start over with no files, restart the servers with another prefix in the `archive` URL";

/// The warning of a cluster that is in use, but much smaller than its predecessor, begins with this.
/// Its remedy follows the first semicolon.
pub const NOT_RESTORED: &str = "the cluster may lack most of its files";
