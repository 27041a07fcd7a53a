//! A state machine of your own, an account, takes the place of the file store.
//!
//! Watch: each deposit is proposed twice, as by a client that has lost the first answer, and made
//! once, because the state knows its number. When snapshots have replaced the logs, servers start
//! from them, and one that was down for too long is sent one.
//!
//! Run: `cargo run --example own_machine [-- --real]`

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use jangada::actors::{
    ClockKind, Consistency, Order, RequestError, Sandbox, SandboxOptions, Servers, SnapshotPolicy,
    StateMachine, StateRestorer, StateSnapshot, run,
};
use jangada::raft::{ChunkId, Index};

/// The deposited amounts, by the numbers that the depositors have given them.
#[derive(Default)]
struct Account(BTreeMap<u64, u32>);

impl Account {
    /// Makes deposits, one for each line, which has its number and its amount. A deposit that
    /// exists already is left as it is.
    fn deposit(&mut self, lines: &[u8]) -> Option<()> {
        for line in str::from_utf8(lines).ok()?.lines() {
            let (number, amount) = line.split_once(' ')?;
            let number = number.parse().ok()?;
            let amount = amount.parse().ok()?;
            self.0.entry(number).or_insert(amount);
        }
        Some(())
    }

    /// Returns the deposits that turn an empty account into this one.
    fn lines(&self) -> Bytes {
        let lines = self.0.iter().map(|(number, amount)| format!("{number} {amount}\n"));
        lines.collect::<String>().into()
    }

    fn balance(&self) -> Bytes {
        let balance: u64 = self.0.values().copied().map(u64::from).sum();
        balance.to_string().into()
    }
}

impl StateMachine for Account {
    fn apply(&mut self, _: Index, command: &Bytes) -> Bytes {
        match self.deposit(command) {
            Some(()) => self.balance(),
            // A panic would end every server that applies this command.
            None => "that is no deposit".into(),
        }
    }

    fn query(&self, _: &Bytes) -> Bytes {
        self.balance()
    }

    fn digest(&self) -> [u8; 32] {
        blake3::hash(&self.lines()).into()
    }

    fn describe(&self, command: &Bytes) -> String {
        format!("deposit {}", command.escape_ascii())
    }

    fn snapshot(&self) -> Option<Box<dyn StateSnapshot>> {
        Some(Box::new(self.lines()))
    }

    fn restore(&self) -> Option<Box<dyn StateRestorer>> {
        Some(Box::new(Chunks::default()))
    }
}

/// What was received of a snapshot.
#[derive(Default)]
struct Chunks(Vec<u8>);

impl StateRestorer for Chunks {
    fn feed(&mut self, _: ChunkId, chunk: &Bytes) -> Result<(), String> {
        self.0.extend_from_slice(chunk);
        Ok(())
    }

    fn finish(self: Box<Self>, _: Index) -> Result<Box<dyn StateMachine>, String> {
        let mut account = Account::default();
        account.deposit(&self.0).ok_or("the snapshot is not a valid list of deposits")?;
        Ok(Box::new(account))
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let real = std::env::args().any(|argument| argument == "--real");
    run(if real { ClockKind::Real } else { ClockKind::Virtual }, save())?
}

async fn save() -> Result<(), Box<dyn Error>> {
    let mut options = SandboxOptions {
        snapshots: SnapshotPolicy { entries: 10, bytes: u64::MAX },
        record_commands: false,
        ..SandboxOptions::default()
    };
    // Keep no entries before a snapshot for servers that are only a little behind.
    options.raft.limits.kept_entries = 0;
    let sandbox = Sandbox::start(options.with_state_machine(Account::default))?;
    sandbox.events().watch(|event| println!("{event}"));
    let client = sandbox.state_machine_client();

    for number in 1..=20 {
        let deposit = Bytes::from(format!("{number} 100"));
        for _ in 0..2 {
            let mut made = client.propose(deposit.clone()).await;
            // Retrying is safe only because this state machine makes no deposit twice.
            while made == Err(RequestError::Unknown) {
                made = client.propose(deposit.clone()).await;
            }
            made?;
        }
        if number == 3 {
            sandbox.order(Order::Crash(Servers::Leader)).await?;
        }
    }
    // The server that crashed lacks entries that the others have compacted.
    sandbox.order(Order::Recover(Servers::All)).await?;
    sandbox.wait_for_agreement(Duration::from_secs(5)).await.ok_or("the servers differ")?;
    // Now every server starts from its snapshot.
    sandbox.order(Order::Crash(Servers::All)).await?;
    sandbox.order(Order::Recover(Servers::All)).await?;

    let balance = client.query(Bytes::new(), Consistency::Linearizable).await?;
    assert_eq!(balance.answer, "2000");
    sandbox.end().await;
    Ok(())
}
