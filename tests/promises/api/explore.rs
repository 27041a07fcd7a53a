//! `jangada::explore` of release 0.1.0. Never edit this file to make it compile.

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};

use jangada::explore::{Bounds, Progress, Report, Verdict, explore};
use jangada::{invariants, raft};

use super::{Auto, Value};

constants! {
    Bounds::MOST_SERVERS: u64;
}

structs! {
    Bounds {
        servers: u64, members: Vec<raft::ServerId>, terms: u64, entries: u8, crashes: u8,
        pre_vote: bool, states: usize,
    };
    Progress { states: usize, depth: usize, transitions: u64 };
    Report {
        bounds: Bounds, states: usize, configurations: usize, depth: usize, transitions: u64,
        servers: usize, messages: usize, monitors: usize, coverage: BTreeMap<String, u64>,
        verdict: Verdict,
    };
}

enums! {
    Verdict {
        Complete, StateLimitReached,
        Violated { violation: invariants::Violation, path: Vec<String> },
    }
}

implements! {
    for Bounds { Value + Default + Display }
    for Progress { Value + Copy }
    for Report { Auto + Clone + Debug + Display }
    for Verdict { Value }
}

functions! {
    fn explore(bounds: &Bounds, on_progress: impl FnMut(&Progress)) -> Report;
}
