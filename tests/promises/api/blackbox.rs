//! `jangada::blackbox` of release 0.1.0. Never edit this file to make it compile.

use std::error::Error;
use std::fmt::{Debug, Display};
use std::io;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

use jangada::blackbox::{
    BlackBox, FOLDER, MIN_BYTES, Recording, RecordingError, RecordingMetrics, Report, replay,
};
use jangada::raft;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use uuid::Uuid;

use super::Auto;

constants! {
    FOLDER: &str;
    MIN_BYTES: u64;
}

structs! {
    RecordingMetrics { lost_records: Counter, bytes: Gauge<u64, AtomicU64> };
}

variants! {
    RecordingError {
        None(PathBuf), Io { path: PathBuf, error: io::Error },
        Unusable { folder: PathBuf, why: String },
        Mixed { path: PathBuf, server: raft::ServerId, cluster: Uuid }, Incompatible(String),
    }
}

implements! {
    for BlackBox { RefUnwindSafe + Send + Unpin + UnwindSafe }
    for Recording { Auto + Debug }
    for RecordingError { Debug + Error + Send + Sync + Unpin }
    for RecordingMetrics { Auto + Clone + Debug + Default }
    for Report { Auto + Debug + Display }
}

functions! {
    fn replay(recordings: &[Recording], trace: Option<&mut dyn io::Write>)
        -> Result<Report, RecordingError>;
}

functions! { BlackBox:
    fn open(folder: &Path, cluster: Uuid, life: u64, bytes: u64) -> io::Result<BlackBox>;
    fn metrics(it: &BlackBox) -> RecordingMetrics;
}

functions! { Recording:
    fn open(path: &Path) -> Result<Recording, RecordingError>;
    fn server(it: &Recording) -> raft::ServerId;
    fn cluster(it: &Recording) -> Uuid;
    fn folder(it: &Recording) -> &Path;
}

functions! { Report:
    fn is_equal(it: &Report) -> bool;
}
