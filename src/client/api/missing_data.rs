//! The header and the messages of a cluster whose data is missing.
//!
//! A cluster's data counts as *missing* if the cluster starts empty, but its archive has restore
//! points of an earlier cluster. That happens if the disks were lost, or a volume is not mounted.
//! The cluster then serves no files until a restore begins. Servers and clients share these
//! constants, so that each side recognizes the other's requests and messages in that state.

/// The header that marks the requests of a restore. They are served even while the data is missing.
pub const RESTORE: &str = "x-jangada-restore";

/// The name prefix of a placeholder multipart upload, which a client begins only to record in the
/// cluster that a restore is running. While such an upload exists, the restore has not finished.
pub const RESTORE_MARKER: &str = ".jangada-unfinished-restore-";

/// The text with which a server's error messages begin while the cluster's data is missing. The
/// warning in its health report begins with the same text.
pub const DATA_MISSING: &str = "the cluster's data is missing";

/// The advice at the end of the messages that begin with [`DATA_MISSING`].
pub const DATA_MISSING_REMEDY: &str = "if a volume is not mounted, stop all servers, mount it, \
    and start them again. If the data is lost, run `jangada archive restore --credentials`. To \
    start over with no files, restart the servers with another prefix in the `archive` URL";

/// The text with which a server's warning begins if the cluster is in use, but has far fewer files
/// than an earlier cluster that wrote to the same archive. The whole warning has the form
/// `PROBLEM; REMEDY`, and is split at its first semicolon.
pub const NOT_RESTORED: &str = "the cluster may lack most of its files";
