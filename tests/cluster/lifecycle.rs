//! These tests let days pass on the clocks of the servers, and see what the expiry rules of a
//! bucket delete.

use std::time::Duration;

use jangada::actors::{Client, Order, Sandbox, SandboxOptions, Servers};
use jangada::files::{Attributes, BucketChange, ExpiryRule};
use jangada::raft::ServerId;

use crate::support::*;

/// Longer than a leader waits between two looks at uploads, or at the rules.
const SWEEP: Duration = Duration::from_secs(70);

/// Returns a client of a bucket whose files expire after two days.
async fn client_with_rule(sandbox: &Sandbox) -> Client {
    let client = sandbox.client();
    let mut rule = ExpiryRule::default();
    let mut change = BucketChange::default();
    rule.days = Some(2);
    change.expiry = Some(vec![rule]);
    client.create_bucket("box").await.unwrap();
    client.configure_bucket("box", change).await.unwrap();
    client
}

/// Sets clocks by so many days, and has this server lead afterwards.
async fn jump(sandbox: &Sandbox, servers: Servers, days: i64, leads: ServerId) {
    let by = Duration::from_secs(days.unsigned_abs() * 24 * 60 * 60);
    order(sandbox, Order::ClockJump { servers, by, back: days < 0 }).await;
    sleep(ms(3000)).await;
    if leader(sandbox).await != leads {
        order(sandbox, Order::Transfer(Some(leads))).await;
    }
    sleep(SWEEP).await;
    assert_eq!(sandbox.leader(), Some(leads));
}

#[test]
fn a_leader_whose_clock_is_ahead_expires_nothing_until_a_majority_follows() {
    cluster(async |sandbox| {
        let client = client_with_rule(sandbox).await;
        let first = leader(sandbox).await;
        client.put_bytes("box/a", "", Attributes::default()).await.unwrap();
        let upload = client.begin_multipart("box/b", Attributes::default()).await.unwrap();
        let exist = async || {
            [client.stat("box/a").await.is_ok(), client.parts(&upload, 0, 0).await.is_ok()]
        };

        jump(sandbox, only(first), 1000, first).await;
        assert_eq!(exist().await, [true, true]);
        jump(sandbox, Servers::Followers, 2, first).await;
        assert_eq!(exist().await, [true, true]);
        jump(sandbox, Servers::Followers, 1, first).await;
        assert_eq!(exist().await, [false, true]);
        jump(sandbox, Servers::Followers, 5, first).await;
        assert_eq!(exist().await, [false, false]);
    });
}

#[test]
fn a_leader_whose_clock_is_behind_does_not_make_new_files_old() {
    cluster(async |sandbox| {
        let client = client_with_rule(sandbox).await;
        let first = leader(sandbox).await;
        jump(sandbox, only(first), -1000, first).await;
        client.put_bytes("box/a", "", Attributes::default()).await.unwrap();
        jump(sandbox, Servers::Followers, 1, first).await;
        client.stat("box/a").await.unwrap();
        jump(sandbox, Servers::Followers, 2, first).await;
        client.stat("box/a").await.unwrap_err();
    });
}

#[test]
fn the_later_of_two_clocks_counts_only_in_a_bucket_with_a_rule() {
    let options = SandboxOptions { servers: 2, ..SandboxOptions::default() };
    cluster_of(options, async |sandbox| {
        let client = client_with_rule(sandbox).await;
        let first = leader(sandbox).await;
        jump(sandbox, Servers::Followers, 1000, first).await;
        let time_of = async |name| {
            client.put_bytes(name, "", Attributes::default()).await.unwrap();
            client.details(name).await.unwrap().attributes.modified.unwrap().seconds()
        };
        let ahead = time_of("box/a").await - time_of("other/a").await;
        assert_eq!((ahead + 60) / (24 * 60 * 60), 1000);
    });
}
