//! These tests check the monitor with servers that are not fully observed. Only claims that depend
//! on such servers may be accepted without proof.

use super::*;

impl Run {
    fn unobserved(&mut self, server: ServerId) {
        self.observe(Fact::Unobserved { server });
    }
}

/// The other disks may have entries that have not been reported yet.
#[test]
fn commit_may_rest_on_writes_reported_later() {
    let mut run = Run::settled();
    run.append(S1, 3, &[1]);
    run.monitor.set_partial_view(true);
    assert!(!run.monitor.has_full_view());
    run.commit(S1, 3);
    run.append(S2, 3, &[1]);
    run.monitor.set_partial_view(false);
    run.append(S1, 4, &[1]);
    assert_eq!(run.found, Ok(()));
    run.commit(S1, 4);
    run.violates(Property::LeaderCompleteness, "S1 commits 4, which is on 1 of 3 disks");
}

/// Entry 3, of term 2, is committed in term 4, as in figure 8. The leader of term 3 lacks it; that
/// of term 5 must have it.
#[test]
fn unverified_commit_binds_later_leaders() {
    let mut run = Run::settled();
    run.unobserved(S3);
    run.lead(S1, 2);
    run.append(S1, 3, &[2]);
    run.lead(S1, 4);
    run.commit(S1, 3);
    run.lead(S2, 3);
    assert_eq!(run.found, Ok(()));
    run.lead(S2, 5);
    run.violates(Property::LeaderCompleteness, "S2 leads term 5 without entry 3");
}

/// The disk may have had any entries: leaders may count them until the server has recovered.
#[test]
fn disk_lost_while_unobserved_may_have_held_anything() {
    let nobody = Configuration::default();
    let mut run = Run::settled();
    run.unobserved(S3);
    run.begin(S3, joining(&nobody));
    run.append(S1, 3, &[1]);
    run.commit(S1, 3);
    run.recover(S3);
    run.sync(S3);
    run.append(S1, 4, &[1]);
    assert_eq!(run.found, Ok(()));
    run.commit(S1, 4);
    run.violates(Property::LeaderCompleteness, "S1 commits 4, which is on 1 of 3 disks");

    // The server has written more in the meantime.
    let mut run = Run::settled();
    run.unobserved(S3);
    run.begin(S3, Disk { term: 1, log: &entry_digests(&[1]), recovering: true, ..Disk::default() });
    run.holds();
}

/// The server that applied the entries first was not observed.
#[test]
fn accepts_state_applied_by_unobserved_server() {
    let restored = |unobserved: bool| {
        let mut run = Run::settled();
        run.commit(S2, 2);
        if unobserved {
            run.unobserved(S1);
        }
        run.install(S3, at(1, 2), 0, &founding());
        run.commit(S3, 2);
        run.restore(S3, 2, 1);
        run
    };
    restored(true).holds();
    restored(false).violates(Property::StateHash, "nobody has applied more than 0");
}
