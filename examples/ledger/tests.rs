//! These tests check the state machine of `ledger.rs`.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;
use std::{env, process};

use jangada_actors::{ClockKind, EventKind, Order, Sandbox, SandboxOptions, Servers, run};
use jangada_lab::Simulation;
use jangada_node::Client;

use super::*;

#[test]
fn survives_faults() {
    const ACCOUNTS: [&str; 2] = ["ada", "bob"];
    Simulation::<OnDisk<Ledger>>::new(|rng| {
        let account = rng.choose(&ACCOUNTS).to_owned();
        let amount = rng.range(1..100);
        if rng.chance(0.5) {
            Command::Deposit(account, amount)
        } else {
            Command::Withdraw(account, amount)
        }
    })
    .queries(|rng| rng.choose(&ACCOUNTS).to_owned())
    .seeds(0..4)
    .run();
}

#[test]
fn catches_up_by_snapshot() {
    let test = async {
        let mut options = SandboxOptions { servers: 3, ..SandboxOptions::default() };
        options.snapshots.entries = 10;
        options.raft.limits.kept_entries = 0;
        let options = options.with_state_machine(OnDisk::<Ledger>::state_machine);
        let sandbox = Sandbox::start(options).unwrap();
        let patience = Duration::from_secs(60);
        let ledger = Client::<OnDisk<Ledger>>::of_sandbox(&sandbox);
        ledger.query("ada".into()).await.unwrap();
        let late = Servers::from(sandbox.followers()[0]);
        sandbox.order(Order::Crash(late.clone())).await.unwrap();
        tokio::time::sleep(patience).await;
        for account in 0..35 {
            ledger.propose(Command::Deposit(account.to_string(), account)).await.unwrap().unwrap();
        }
        sandbox.order(Order::Recover(late)).await.unwrap();
        sandbox.wait_for_agreement(patience).await.unwrap();
        // All commit, and the monitor compares what they export then.
        tokio::time::sleep(patience).await;
        assert_eq!(sandbox.violation(), None);
        let events = sandbox.events().latest(1000);
        assert!(events.iter().any(|it| matches!(it.kind, EventKind::Installed { .. })));
    };
    run(ClockKind::Virtual, test).unwrap();
}

/// Prints the balance, and then again after each deposit, until nobody reads it.
#[tokio::test]
#[ignore = "it is the process that `survives_kill_9` kills"]
async fn deposits_for_ever() {
    let Some(directory) = env::var_os("LEDGER_DIRECTORY") else { return };
    let node = start(directory.as_ref()).await.unwrap();
    let ledger = node.client().with_timeout(Duration::from_secs(60));
    let mut balance = ledger.query("ada".into()).await.unwrap();
    loop {
        println!("\nbalance {balance}");
        balance = ledger.propose(Command::Deposit("ada".into(), 1)).await.unwrap().unwrap();
    }
}

#[test]
fn survives_kill_9() {
    let folder = tempfile::tempdir().unwrap();
    let mut acknowledged = 0;
    for _ in 0..3 {
        let mut node = process::Command::new(env::current_exe().unwrap());
        node.args(["deposits_for_ever", "--ignored", "--nocapture"]).stdout(Stdio::piped());
        let mut node = node.env("LEDGER_DIRECTORY", folder.path()).spawn().unwrap();
        let lines = BufReader::new(node.stdout.take().unwrap()).lines().map(Result::unwrap);
        let mut balances = lines.filter_map(|it| it.strip_prefix("balance ")?.parse::<u64>().ok());

        // One deposit was under way.
        let found = balances.next().unwrap();
        assert!([acknowledged, acknowledged + 1].contains(&found), "{found} of {acknowledged}");
        // Some deposits are committed to redb, and some are only in the log.
        while !folder.path().join("machine/complete").exists() {
            balances.next().unwrap();
        }
        acknowledged = balances.nth(20).unwrap();
        node.kill().unwrap();
        node.wait().unwrap();
        acknowledged = balances.last().unwrap_or(acknowledged);
    }
}

/// The state is large enough that its import commits on the way.
#[tokio::test]
async fn is_exported_and_imported() {
    let folder = tempfile::tempdir().unwrap();
    let [old, new, empty, full] = ["old", "new", "empty", "full"].map(|it| folder.path().join(it));
    let account = |number: u32| format!("{number:02}").repeat(500_000);
    let client = |node: &Node<OnDisk<Ledger>>| node.client().with_timeout(Duration::from_secs(60));
    let node = start(&old).await.unwrap();
    node.export(&empty).await.unwrap();
    for number in 0..18 {
        client(&node).propose(Command::Deposit(account(number), number)).await.unwrap().unwrap();
    }
    node.export(&full).await.unwrap();
    node.import_replacing(&empty).await.unwrap();
    assert_eq!(client(&node).query(account(17)).await, Ok(0));

    let node = start(&new).await.unwrap();
    node.import(&full).await.unwrap();
    client(&node).propose(Command::Deposit(account(17), 1)).await.unwrap().unwrap();
    node.stop().await.unwrap();
    assert!(new.join("machine/complete").exists() && !new.join("machine/import").exists());
    let node = start(&new).await.unwrap();
    assert_eq!(client(&node).query(account(17)).await, Ok(18));
}
