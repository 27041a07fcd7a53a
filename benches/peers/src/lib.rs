//! The programs that measure jangada and other Raft libraries share this code, so that they differ
//! only in the library: the arguments, the loop of clients, a log in memory, and the reports.

pub mod inserts;
mod log;
mod report;
mod studies;
mod tasks;

pub use log::Log;
pub use report::{
    Args, Measured, Meter, Report, WARM_UP, cpu_seconds, exit_code, peak_bytes, print_json, report,
};
pub use studies::{ElectionsReport, LoadReport, Phase, RestartReport, SnapshotsReport, Spread};
pub use tasks::{By, Cluster, Command, Peer, Threads, closed_loop, run};
