//! These explorations cover what `jangada explore` has no flags for: the bootstrap, lost disks,
//! snapshots and reads. `docs/exploration.md` lists their bounds and their numbers of states.

use jangada::explore::{Bounds, Report, Verdict};
use jangada::invariants::Property;
use jangada_lab::internal::{ExtraBounds, explore_with};
use jangada_museum::Bug;
use jangada_museum::internal::replace_bug_of_run;

/// One row of the table in the manual.
struct Case {
    bounds: Bounds,
    extra: ExtraBounds,
}

impl Case {
    /// Three servers without crashes, whose writes are durable at once.
    fn new(terms: u64, extra: ExtraBounds) -> Self {
        let bounds = Bounds { terms, crashes: 0, pre_vote: extra.bootstrap, ..Bounds::default() };
        Self { bounds, extra: ExtraBounds { instant_disks: true, ..extra } }
    }

    fn with_slow_disks(mut self) -> Self {
        self.extra.instant_disks = false;
        self
    }

    fn with_a_crash(mut self) -> Self {
        self.bounds.crashes = 1;
        self
    }

    /// Checks that every property holds, that these events occur, and that the manual has the
    /// number of states.
    fn assert_safe(&self, events: &[&str]) {
        let report = explore_with(&self.bounds, self.extra);
        assert_eq!(report.verdict, Verdict::Complete, "{report}");
        for event in events {
            assert!(report.coverage.contains_key(*event), "no {event} in {:#?}", report.coverage);
        }

        let manual = include_str!("../docs/exploration.md").replace(',', "");
        assert!(manual.contains(&format!("| {} |", report.states)), "the manual lacks {report}");
    }

    fn assert_finds(&self, bug: Bug, property: Property) {
        replace_bug_of_run(Some(bug));
        let report = explore_with(&self.bounds, self.extra);
        replace_bug_of_run(None);
        let Report { verdict: Verdict::Violated { violation, .. }, .. } = &report else {
            panic!("{bug} is not found: {report}");
        };
        assert_eq!(violation.property, property, "{bug}: {report}");
    }
}

#[test]
fn reinitialized_server_does_not_bootstrap_again() {
    let extra = ExtraBounds {
        bootstrap: true,
        lost_disks: 1,
        log_entries: Some(1),
        ..ExtraBounds::default()
    };
    let case = Case::new(2, extra);
    case.assert_safe(&["follower: lost disk, and init", "leader: lost disk, and init"]);
    case.assert_finds(Bug::ReinitializedServerVotes, Property::LeaderCompleteness);
}

#[test]
fn server_recovers_from_a_lost_disk() {
    let events = ["leader: lost disk, and join", "leader: Rejoin", "follower: RejoinReply"];
    let extra = ExtraBounds { lost_disks: 1, ..ExtraBounds::default() };
    Case::new(1, extra).with_slow_disks().assert_safe(&events);

    let case = Case::new(2, ExtraBounds { log_entries: Some(2), ..extra });
    case.assert_safe(&events);
    case.assert_finds(Bug::CountsRecoveringServers, Property::LeaderCompleteness);
}

#[test]
fn snapshots_are_taken_and_installed() {
    let events = ["leader: snapshot", "follower: InstallSnapshot", "follower: download done"];
    let extra = ExtraBounds { snapshots: 1, ..ExtraBounds::default() };
    Case::new(2, extra).assert_safe(&events);
    Case::new(1, ExtraBounds { lost_disks: 1, ..extra }).assert_safe(&events);

    // A leader keeps the entries that a follower lacks until its second snapshot.
    let twice = ExtraBounds { snapshots: 2, ..extra };
    let mut with_command = Case::new(1, twice).with_slow_disks().with_a_crash();
    with_command.bounds.entries = 1;
    with_command.assert_safe(&events);
}

#[test]
fn reads_are_fresh() {
    let case = Case::new(2, ExtraBounds { reads: 1, ..ExtraBounds::default() });
    case.assert_safe(&["leader: read", "leader: ReadIndex", "follower: ReadIndexReply"]);
    for bug in [
        Bug::ReadsWithoutARound,
        Bug::ReadQuorumOneShort,
        Bug::EarlierRoundConfirms,
        Bug::ReadsBeforeNoOp,
        Bug::FollowersReadLocally,
    ] {
        case.assert_finds(bug, Property::FreshReads);
    }
}
