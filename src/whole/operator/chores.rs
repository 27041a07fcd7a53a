//! The routine tasks of the simulated operator, such as monitoring, restarts and snapshots. Each
//! function is an activity that runs concurrently with faults, so a command may fail. A failed
//! command is not retried.

use std::fmt::Debug;
use std::time::Duration;

use http::Request;
use jangada_client::{ChangeMembers, Error, NewLimits, Priority};
use jangada_files::CHUNK_BYTES;
use jangada_raft::internal::NEWEST_LEVEL;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::cluster::machine::Signal;
use crate::cluster::waiting::{UsualLimits, admin_client, as_new};
use crate::network::ip_of;
use crate::random::{Rng, duration};
use crate::setup::{PEER_PORT, TOKENS, tokens};
use crate::violation::{Check, ensure};

/// Writes a command's result to the trace, and checks it. The command may fail, but the errors 401,
/// 403 and 500 and an invalid response are violations, because no injected fault explains them.
pub(super) fn note<T: Debug>(cluster: &Cluster, command: &str, ended: &Result<T, Error>) -> Check {
    cluster.note(format_args!("jangada {command}: {ended:?}"));
    let is_unexplained = match ended {
        Err(Error::Refused(refusal)) => matches!(refusal.status, 401 | 403 | 500),
        other => matches!(other, Err(Error::InvalidResponse { .. })),
    };
    ensure!(!is_unexplained, "commands_work", "jangada {command}: {ended:?}");
    Ok(())
}

/// Runs the read-only commands `status`, `upgrade` and `why`, and requests the monitoring
/// endpoints, as an operator or a dashboard would.
pub(crate) async fn monitor(cluster: &Cluster, rng: &mut Rng) -> Check {
    let client = admin_client(cluster, rng);
    note(cluster, "status", &client.status().await.map(|it| it.leader))?;
    note(cluster, "upgrade", &client.level().await.map(|it| it.level))?;

    let server = cluster.any_machine(rng);
    // Ask about the last committed entry, or about one of the next two.
    let index = cluster.history.committed() + rng.below(3);
    for question in
        ["no-leader", &format!("{server} lost leadership"), &format!("{index} is not committed")]
    {
        note(cluster, "why", &client.why(&format!("why {question}")).await.map(drop))?;
    }

    // In a cluster that has recovered from all faults, only `/readyz` may fail.
    for path in ["/livez", "/readyz", "/metrics", "/version", "/"] {
        let was_healed = cluster.is_healed();
        if let Err(why) = cluster.get(&cluster.any_machine(rng), path).await {
            ensure!(!was_healed || path == "/readyz", "commands_work", "{why}");
        }
        sleep(rng.millis(0..500)).await;
    }

    // An HTTP request to the native port, as from a browser, must get 421 Misdirected Request.
    let wrong_port = (ip_of(server.id.0), PEER_PORT).into();
    if let Ok(response) = cluster.network.send(wrong_port, |_| Request::default()).await {
        ensure!(response.status() == 421, "mistake_is_refused", "{wrong_port}: {response:?}");
    }
    Ok(())
}

/// Injects a fault with `jangada chaos`, and then undoes it. Unlike the faults of the simulated
/// network, these faults drop, duplicate and reorder single messages, or stall the state machine.
pub(crate) async fn chaos(cluster: &Cluster, rng: &mut Rng) -> Check {
    let (fault, cure) = *rng.pick(&[
        ("loss 30%", "heal"),
        ("duplicate 50%", "heal"),
        ("reorder 50%", "heal"),
        ("delay all -> all 40ms jitter 40ms", "heal"),
        ("timeout all", "heal"),
        ("apply all 50ms", "apply all fast"),
        ("apply all stall", "apply all fast"),
    ]);
    let machine = cluster.any_machine(rng);
    let client = cluster.client_of(std::slice::from_ref(&machine), rng);

    let mut is_cured = true;
    for command in [fault, cure] {
        let injected = client.inject_fault(command).await;
        note(cluster, &format!("chaos {command} at {machine}"), &injected)?;
        is_cured &= injected.is_ok();
        sleep(rng.millis(0..3000)).await;
    }

    if is_cured {
        cluster.count("faults rehearsed");
    } else {
        // The fault may still be active, and a restart clears it.
        machine.stop(Signal::Kill).await;
    }
    Ok(())
}

/// Shuts a random server down gracefully. Its host then starts it again, as systemd would.
pub(crate) async fn restart(cluster: &Cluster, rng: &mut Rng) -> Check {
    cluster.any_machine(rng).stop(Signal::Terminate).await;
    Ok(())
}

/// Moves the leadership, either with a transfer or by changing a member's priority.
pub(crate) async fn transfer(cluster: &Cluster, rng: &mut Rng) -> Check {
    let client = admin_client(cluster, rng);
    let id = cluster.any_machine(rng).id.0;
    if rng.chance(0.7) {
        let to = rng.chance(0.7).then_some(id);
        return note(cluster, &format!("transfer {to:?}"), &client.transfer(to).await);
    }
    let priority = Some(Priority { id, priority: rng.range(1..4) as u8 });
    let changed = client.change_members(&ChangeMembers { priority, ..Default::default() }).await;
    note(cluster, &format!("member priority {id}"), &changed)
}

/// Asks all servers to take a snapshot.
pub(crate) async fn snapshot(cluster: &Cluster, rng: &mut Rng) -> Check {
    let results = admin_client(cluster, rng).snapshots().await;
    results.iter().try_for_each(|(_, taken)| note(cluster, "snapshot", taken))
}

/// Raises the feature level. Sometimes asks for a level that does not exist, which must fail.
pub(crate) async fn raise_level(cluster: &Cluster, rng: &mut Rng) -> Check {
    let level = *rng.pick(&[2, 3, NEWEST_LEVEL, NEWEST_LEVEL, NEWEST_LEVEL, NEWEST_LEVEL + 1]);
    let raised = admin_client(cluster, rng).raise_level(level).await;
    ensure!(raised.is_err() || level <= NEWEST_LEVEL, "commands_work", "level {level} is accepted");
    note(cluster, &format!("upgrade --raise --to {level}"), &raised)
}

/// Lowers one of the store's limits for a while, far enough that clients run into it.
pub(crate) async fn lower_limits(cluster: &Cluster, rng: &mut Rng) -> Check {
    let client = admin_client(cluster, rng);
    let Ok(current) = client.limits().await else { return Ok(()) };
    // Another instance of this activity may have lowered the current limits. So all instances
    // restore the limits that the first one has found. `shared` returns the one `UsualLimits` of
    // this cluster, in which the first instance stores them.
    let usual = *cluster.shared::<UsualLimits>().0.get_or_init(|| current);

    let mut low = NewLimits::default();
    let chunk = CHUNK_BYTES as u64;
    match rng.below(3) {
        0 => low.file_bytes = Some(rng.range(1..3 * chunk)),
        1 => low.store_bytes = Some(rng.range(1..current.used_bytes + 2 * chunk)),
        _ => low.files = Some(rng.range(1..current.used_files + 3)),
    }

    note(cluster, &format!("limits {low:?}"), &client.set_limits(&low).await)?;
    sleep(duration(rng)).await;
    note(cluster, "limits", &client.set_limits(&as_new(usual)).await)
}

/// Saves a running server's token file with a typo, and corrects it later. The server must keep
/// using the old tokens meanwhile. If it does not, the requests of other activities fail.
pub(crate) async fn edit_tokens(cluster: &Cluster, rng: &mut Rng) -> Check {
    let machine = cluster.any_machine(rng);
    // A server refuses to start with an invalid token file, so allow no start until it is
    // corrected.
    let _downtime = machine.prevent_starts();
    sleep(Duration::from_millis(1)).await;
    machine.drive.write_text(TOKENS, &tokens().replace("admin", "admni"));
    sleep(rng.millis(500..3000)).await;
    machine.drive.write_text(TOKENS, &tokens());
    Ok(())
}
