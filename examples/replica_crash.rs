//! Two followers crash, and no client notices.
//!
//! Watch: appends continue with three servers. There is no election, neither after the crash nor
//! after the return, and the followers catch up.
//!
//! Run: `cargo run --example replica_crash [-- --real] [--seed N]`

mod support;

use std::process::ExitCode;
use std::time::Duration;

use jangada::actors::{Order, Sandbox};
use support::{Outcome, ensure, report, run_scenario, wait_for_agreement, wait_for_leader};

fn main() -> ExitCode {
    run_scenario(replica_crash)
}

async fn replica_crash(sandbox: &Sandbox) -> Outcome {
    let client = sandbox.client();
    client.load_bytes("journal", "five servers;").await?;
    let before = wait_for_leader(sandbox).await?;

    let replicas: Vec<_> = sandbox.followers().into_iter().take(2).collect();
    sandbox.order(Order::Crash(replicas.clone().into())).await?;
    client.append_bytes("journal", " three servers;").await?;
    let up = sandbox.status().await?.up();
    ensure!(up == 3, "{up} servers are up, not 3");
    report(sandbox, "an append was acknowledged by the three that are left");

    sandbox.clock().sleep(Duration::from_secs(1)).await;
    sandbox.order(Order::Recover(replicas.into())).await?;
    wait_for_agreement(sandbox).await?;

    let after = wait_for_leader(sandbox).await?;
    let leader = before.id;
    let term = before.term;
    ensure!(
        (after.id, after.term) == (leader, term),
        "{leader} led term {term}, and now {} leads term {}",
        after.id,
        after.term
    );
    report(sandbox, format_args!("{leader} still leads term {term}"));
    let content = client.read_bytes("journal").await?;
    ensure!(content == "five servers; three servers;", "the journal says {content:?}");
    Ok(())
}
