//! A bank runs on three durable nodes, whose leader stops while deposits are under way.
//!
//! `cargo run --example bank` runs it, and `cargo test --example bank` simulates its machine.

use std::collections::BTreeMap;

use jangada_node::{Machine, Node};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Bank(BTreeMap<String, i64>);

#[derive(Serialize, Deserialize)]
enum Command {
    Deposit(String, u32),
    Withdraw(String, u32),
}

#[derive(Debug, Serialize, Deserialize)]
struct Overdrawn;

impl Machine for Bank {
    const NAME: &str = "bank";
    type Command = Command;
    type Reply = Result<i64, Overdrawn>;
    type Query = String;
    type Answer = i64;

    fn apply(&mut self, command: Command) -> Self::Reply {
        let (account, change) = match command {
            Command::Deposit(account, amount) => (account, i64::from(amount)),
            Command::Withdraw(account, amount) => (account, -i64::from(amount)),
        };
        let balance = self.0.entry(account).or_default();
        if *balance + change < 0 {
            return Err(Overdrawn);
        }
        *balance += change;
        Ok(*balance)
    }

    fn query(&self, account: String) -> i64 {
        self.0.get(&account).copied().unwrap_or_default()
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Usually each node has a process and a known address. Here the system chooses the ports.
    let folder = tempfile::tempdir()?;
    let mut members = BTreeMap::from([1, 2, 3].map(|id| (id, "127.0.0.1:0".to_owned())));
    let mut nodes = BTreeMap::new();
    for id in 1..=3 {
        let builder = Node::<Bank>::builder(id, folder.path().join(id.to_string()));
        let node = builder.cluster("my-bank").members(members.clone()).start().await?;
        members.insert(id, node.address().to_owned());
        nodes.insert(id, node);
    }
    let leader = nodes[&1].wait_for_leader().await?;

    // A client lives as long as its node, so this is that of a follower.
    let bank = nodes[&(leader.0 % 3 + 1)].client();
    let mut tellers = tokio::task::JoinSet::new();
    for _ in 0..10 {
        let bank = bank.clone();
        tellers.spawn(async move {
            for _ in 0..100 {
                bank.propose(Command::Deposit("ada".into(), 1)).await?.expect("it is a deposit");
            }
            Ok::<_, jangada_node::Error>(())
        });
    }
    while bank.query("ada".into()).await? < 100 {}
    println!("{leader} leads, and stops");
    nodes[&leader.0].stop().await?;
    tellers.join_all().await.into_iter().collect::<Result<(), _>>()?;

    let balance = bank.query("ada".into()).await?;
    println!("ada has {balance}");
    assert_eq!(balance, 1000, "each deposit counts once");
    for node in nodes.values() {
        node.stop().await?;
    }
    Ok(())
}

#[test]
fn survives_faults() {
    const ACCOUNTS: [&str; 2] = ["ada", "bob"];
    jangada_lab::Simulation::<Bank>::new(|rng| {
        let account = rng.choose(&ACCOUNTS).to_owned();
        let amount = rng.range(1..100);
        if rng.chance(0.5) {
            Command::Deposit(account, amount)
        } else {
            Command::Withdraw(account, amount)
        }
    })
    .queries(|rng| rng.choose(&ACCOUNTS).to_owned())
    .invariant("nobody is in debt", |bank| bank.0.values().all(|balance| *balance >= 0))
    .seeds(0..4) // JANGADA_SEEDS=1000 runs more.
    .run();
}
