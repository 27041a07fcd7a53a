//! This test holds a lock through its guard, in a client that is connected to the native port.

use std::time::Duration;

use jangada::actors::{ClientError, Loss};
use jangada::files::{Command, Refusal};

use crate::load::{patient, with_runtime};
use crate::process::{Cluster, PATIENCE};

#[test]
fn lock_passes_on_and_survives_a_restart_of_all_servers() {
    const HOUR: Duration = Duration::from_secs(3600);
    let mut cluster = Cluster::insecure(3);
    with_runtime(async {
        let ada = patient(&cluster).await;
        let bob = patient(&cluster).await;
        let dead = ada.lock("job", "ada", Duration::from_secs(1), PATIENCE).await.expect("free");
        let old = dead.token();
        dead.abandon();
        let held = bob.lock("job", "bob", HOUR, PATIENCE).await.expect("it expires");
        for id in [1, 2, 3] {
            cluster.kill(id);
        }
        for id in [1, 2, 3] {
            cluster.serve(id, &[]);
        }
        let late = ada.if_lock(old).load_bytes("result", "ada").await;
        assert!(matches!(late, Err(ClientError::Refused(Refusal::LockLost { .. }))), "{late:?}");
        bob.if_lock(held.token()).load_bytes("result", "bob").await.expect("it is held");
        ada.change(Command::Delete { file: "job".to_owned() }, &[]).await.expect("a deletion");
        assert_eq!(held.lost().await, Loss::Gone);
    });
}
