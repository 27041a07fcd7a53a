//! This ledger keeps its accounts in redb, not in memory. After a restart it goes on from its last
//! commit. `bank.rs` shows several nodes.
//!
//! `cargo run --example ledger` runs it, and `cargo test --example ledger` simulates its machine.

use std::path::Path;

use jangada_node::{DiskMachine, DiskResult, Node, OnDisk};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};

const BALANCES: TableDefinition<'_, &str, u64> = TableDefinition::new("balances");
const CHECKPOINT: TableDefinition<'_, (), &[u8]> = TableDefinition::new("checkpoint");

struct Ledger {
    /// All changes since the last commit. It is `None` only during one.
    changes: Option<WriteTransaction>,
    database: Database,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Deposit(String, u32),
    Withdraw(String, u32),
}

#[derive(Debug, Serialize, Deserialize)]
struct Overdrawn;

impl Ledger {
    fn changes(&self) -> &WriteTransaction {
        self.changes.as_ref().expect("a commit that fails ends the machine")
    }

    fn balance(&self, account: &str) -> DiskResult<u64> {
        Ok(self.changes().open_table(BALANCES)?.get(account)?.map_or(0, |it| it.value()))
    }

    fn set_balance(&self, account: &str, balance: u64) -> DiskResult {
        self.changes().open_table(BALANCES)?.insert(account, balance)?;
        Ok(())
    }
}

impl DiskMachine for Ledger {
    const NAME: &str = "ledger";
    type Command = Command;
    type Reply = Result<u64, Overdrawn>;
    type Query = String;
    type Answer = u64;
    type Record = (String, u64);

    fn open(directory: &Path) -> DiskResult<Self> {
        let database = Database::create(directory.join("ledger.redb"))?;
        let changes = database.begin_write()?;
        changes.open_table(BALANCES)?;
        Ok(Self { changes: Some(changes), database })
    }

    fn apply(&mut self, command: Command) -> DiskResult<Self::Reply> {
        let (account, change) = match command {
            Command::Deposit(account, amount) => (account, i64::from(amount)),
            Command::Withdraw(account, amount) => (account, -i64::from(amount)),
        };
        let Some(balance) = self.balance(&account)?.checked_add_signed(change) else {
            return Ok(Err(Overdrawn));
        };
        self.set_balance(&account, balance)?;
        Ok(Ok(balance))
    }

    fn query(&self, account: String) -> DiskResult<u64> {
        self.balance(&account)
    }

    fn commit(&mut self, checkpoint: &[u8]) -> DiskResult {
        self.changes().open_table(CHECKPOINT)?.insert((), checkpoint)?;
        self.changes.take().map(WriteTransaction::commit).transpose()?;
        self.changes = Some(self.database.begin_write()?);
        Ok(())
    }

    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        Ok(self.changes().open_table(CHECKPOINT)?.get(())?.map(|it| it.value().to_vec()))
    }

    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<Self::Record>> + 'static> {
        let rows = self.database.begin_read()?.open_table(BALANCES)?.range_owned(..)?;
        Ok(rows.map(|row| {
            let (account, balance) = row?;
            Ok((account.value().to_owned(), balance.value()))
        }))
    }

    fn import(&mut self, (account, balance): Self::Record) -> DiskResult {
        self.set_balance(&account, balance)
    }
}

/// Starts a cluster of one node, the first time and ever after.
async fn start(directory: &Path) -> Result<Node<OnDisk<Ledger>>, jangada_node::NodeError> {
    Node::builder(1, directory).cluster("my-ledger").members([(1, "127.0.0.1:0")]).start().await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    for expected in [100, 200] {
        let node = start(folder.path()).await?;
        let ledger = node.client();
        ledger.propose(Command::Deposit("ada".into(), 100)).await?.expect("it is a deposit");
        let balance = ledger.query("ada".into()).await?;
        println!("ada has {balance}");
        assert_eq!(balance, expected, "each deposit counts once");
        node.stop().await?;
    }
    Ok(())
}

#[cfg(test)]
#[path = "ledger/tests.rs"]
mod tests;
