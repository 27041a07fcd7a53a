//! The header and the messages of a cluster whose data is missing.
//!
//! If a cluster starts without data, but its archive has restore points of an earlier cluster, it
//! serves no files until a restore begins. Clients and servers both rely on these constants in that
//! state.

/// The header that marks the requests of a restore. They are served even while the data is missing.
pub const RESTORE: &str = "x-jangada-restore";

/// The name prefix of the upload that marks a restore as unfinished.
pub const RESTORE_MARKER: &str = ".jangada-unfinished-restore-";

/// The beginning of the errors, and of the warning in a server's health report, while the data is
/// missing.
pub const DATA_MISSING: &str = "the cluster's data is missing";

/// The advice at the end of the messages that begin with [`DATA_MISSING`].
pub const DATA_MISSING_REMEDY: &str = "if a volume is not mounted, stop all servers, mount it, \
    and start them again. If the data is lost, run `jangada archive restore --credentials`. To \
    start over with no files, restart the servers with another prefix in the `archive` URL";

/// The beginning of the warning that a cluster is in use, but has far fewer files than the earlier
/// cluster in its archive. In that warning, the remedy follows the first semicolon.
pub const NOT_RESTORED: &str = "the cluster may lack most of its files";
