//! `jangada::replay` of release 0.1.0. Never edit this file to make it compile.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::Path;

use jangada::replay::{Fingerprint, Replayer, Step, StopReason, Timeline, Until, header};
use jangada::{actors, raft, script};

use super::Value;

constants! {
    Timeline::MAX_BYTES: usize;
}

structs! {
    Fingerprint { lines: u64, hash: u64 };
    Until<'static> { time: raft::Time, finished: bool, seen: Option<&'static dyn Fn() -> bool> };
}

fields! {
    Step { text: String, line: Option<usize>, began: Option<raft::Time> };
}

enums! {
    StopReason { Reached, Seen, Finished, Failed { step: usize, failure: script::Failure } }
}

implements! {
    for Fingerprint { Value + Copy + Default }
    for Replayer { Unpin }
    for Step { Clone + Debug + Eq + RefUnwindSafe + Unpin + UnwindSafe }
    for StopReason { Debug + Send + Sync + Unpin }
    for Timeline { Clone + Unpin }
    for Until<'static> { Clone + Copy + Unpin }
}

functions! {
    fn header(scenario: &script::Scenario, path: &Path) -> String;
}

functions! { Replayer:
    fn now(it: &Replayer) -> raft::Time;
    fn fingerprint(it: &Replayer) -> Fingerprint;
    fn sandbox(it: &Replayer) -> &actors::Sandbox;
    fn status(it: &Replayer) -> Option<actors::ClusterStatus>;
    fn follow(it: &mut Replayer, steps: &[Step], without: &BTreeSet<usize>, until: Until<'_>)
        -> StopReason;
}

functions! { Timeline:
    fn new(scenario: &script::Scenario, path: &Path) -> Timeline;
    fn steps(it: &Timeline) -> &[Step];
    fn run(it: &Timeline, without: &BTreeSet<usize>, until: Until<'_>)
        -> io::Result<(Replayer, StopReason)>;
    fn finish(it: &Timeline) -> io::Result<raft::Time>;
}

functions! { Until:
    fn time['a](time: raft::Time) -> Until<'a>;
}
