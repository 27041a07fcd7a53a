//! A server that was down for a hundred writes catches up.
//!
//! Watch: the leader finds the last entry that both logs have, and sends everything after it, while
//! it accepts further writes.
//!
//! Run: `cargo run --example catch_up [-- --real] [--seed N]`

mod support;

use std::process::ExitCode;

use jangada::actors::{Order, Sandbox};
use support::{Outcome, ensure, report, run_scenario, wait_for_agreement, wait_for_leader};

fn main() -> ExitCode {
    run_scenario(catch_up)
}

async fn catch_up(sandbox: &Sandbox) -> Outcome {
    let client = sandbox.client();
    client.load_bytes("log book", "").await?;
    let away = sandbox.followers()[0];
    sandbox.order(Order::Crash(away.into())).await?;
    for day in 1..=100 {
        client.append_bytes("log book", format!("day {day}\n")).await?;
    }
    client.load_bytes("map", vec![b'~'; 2_000_000]).await?;
    let missing = wait_for_agreement(sandbox).await?;

    sandbox.order(Order::Recover(away.into())).await?;
    let returned = sandbox.clock().now();
    client.append_bytes("log book", "and home\n").await?;
    let complete = wait_for_agreement(sandbox).await?;
    let took = sandbox.clock().now().since(returned);
    ensure!(complete > missing, "the last append is missing");
    report(sandbox, format_args!("{away} caught up in {took:?}"));

    let end = wait_for_leader(sandbox).await?.last_log;
    let status = sandbox.status().await?;
    for server in &status.servers {
        let id = server.id;
        let last = server.last_log;
        ensure!(last == end, "the log of {id} ends at {last}, the leader's at {end}");
    }
    let book = client.read_bytes("log book").await?;
    let lines = book.split(|byte| *byte == b'\n').count() - 1;
    ensure!(lines == 101, "101 days were written, {lines} are in the book");
    Ok(())
}
