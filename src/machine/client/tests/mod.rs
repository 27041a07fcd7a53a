//! The tests in this folder run a client's reads, waiters and watches against a sandbox in virtual
//! time. This file has the machine and the setup that they share.

mod faults;
mod reads;
mod waiters;
mod watches;

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use jangada_engine::Consistency::{Lease, Linearizable, Stale};
use jangada_engine::{
    ClockKind, NotDone, Order, Sandbox, SandboxOptions, Servers, StateMachine, run,
};
use jangada_raft::{Index, ServerId};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};

use super::{Change, ChangeKind, Watch};
use crate::machine::factory::MachineFactory;
use crate::value::{decode, encode};
use crate::{AnyMachine, Client, Context, DiskMachine, DiskResult, Error, Machine, OnDisk, wire};

const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(60);

thread_local! {
    /// How many queries the machines of this thread have answered.
    static QUERIES: Cell<usize> = const { Cell::new(0) };
}

/// Notes each call of the machine.
#[derive(Default, Serialize, Deserialize)]
struct Diary(Vec<Line>);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Line {
    index: u64,
    time: Duration,
    /// The place and the number of a command; `None` for `wake`.
    command: Option<(usize, u64)>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
enum Command {
    Note(u64),
    /// Asks to be woken after this many milliseconds.
    Remind(u64),
    /// Has these bytes, and is answered with that many.
    Pad(Bytes, usize),
}

/// How many lines came before, and the padding.
type Reply = (usize, Bytes);

impl Command {
    fn number(&self) -> u64 {
        match self {
            Self::Note(number) | Self::Remind(number) => *number,
            Self::Pad(bytes, _) => bytes.len() as u64,
        }
    }
}

impl Diary {
    fn write<M: AnyMachine>(
        &mut self,
        command: Option<&Command>,
        context: &mut Context<M>,
    ) -> Reply {
        let index = context.index();
        let time = context.time();
        let noted = command.map(|it| (context.place(), it.number()));
        self.0.push(Line { index, time, command: noted });
        if let Some(&Command::Remind(after)) = command {
            context.wake_at(time + Duration::from_millis(after));
        }
        let padding = if let Some(&Command::Pad(_, bytes)) = command { bytes } else { 0 };
        (self.0.len() - 1, vec![7; padding].into())
    }
}

impl Machine for Diary {
    const NAME: &str = "diary";
    const USES_TIME: bool = true;
    type Command = Command;
    type Reply = Reply;
    /// Asks for the lines from this one on, and panics if that is beyond the end.
    type Query = usize;
    type Answer = Vec<Line>;

    fn apply_with(&mut self, command: Command, context: &mut Context<Self>) -> Reply {
        self.write(Some(&command), context)
    }

    fn wake(&mut self, context: &mut Context<Self>) {
        self.write(None, context);
    }

    fn query(&self, from: usize) -> Vec<Line> {
        QUERIES.set(QUERIES.get() + 1);
        self.0[from..].to_vec()
    }
}

/// A diary in a file, which each commit replaces.
struct Filed {
    path: PathBuf,
    checkpoint: Option<Vec<u8>>,
    diary: Diary,
}

impl DiskMachine for Filed {
    const NAME: &str = "diary";
    const USES_TIME: bool = true;
    type Command = Command;
    type Reply = Reply;
    type Query = usize;
    type Answer = Vec<Line>;
    type Record = Line;

    fn open(directory: &Path) -> DiskResult<Self> {
        let path = directory.join("diary");
        let (checkpoint, diary) =
            if path.exists() { decode(&fs::read(&path)?)? } else { Default::default() };
        Ok(Self { path, checkpoint, diary })
    }

    fn apply_with(
        &mut self,
        command: Command,
        context: &mut Context<OnDisk<Self>>,
    ) -> DiskResult<Reply> {
        Ok(self.diary.write(Some(&command), context))
    }

    fn wake(&mut self, context: &mut Context<OnDisk<Self>>) -> DiskResult {
        self.diary.write(None, context);
        Ok(())
    }

    fn query(&self, from: usize) -> DiskResult<Vec<Line>> {
        Ok(self.diary.query(from))
    }

    fn commit(&mut self, checkpoint: &[u8]) -> DiskResult {
        self.checkpoint = Some(checkpoint.to_vec());
        Ok(fs::write(&self.path, encode(&(&self.checkpoint, &self.diary))?)?)
    }

    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        Ok(self.checkpoint.clone())
    }

    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<Line>> + 'static> {
        Ok(self.diary.0.clone().into_iter().map(Ok))
    }

    fn import(&mut self, line: Line) -> DiskResult {
        self.diary.0.push(line);
        Ok(())
    }
}

/// Answers as a server of release 0.1.0 (2026-12-26) does, which knows neither polls nor pages.
struct Released(Box<dyn StateMachine>);

impl StateMachine for Released {
    fn apply(&mut self, index: Index, entry: &Bytes) -> Bytes {
        self.0.apply(index, entry)
    }

    fn query(&self, query: &Bytes) -> Bytes {
        self.0.query(&if wire::Message::parse(query).is_some() { query.clone() } else { "".into() })
    }

    fn digest(&self) -> [u8; 32] {
        self.0.digest()
    }

    fn last_executed(&self) -> Option<(u64, u64)> {
        self.0.last_executed()
    }
}

fn fresh<M: AnyMachine>() -> Box<dyn StateMachine> {
    M::build(MachineFactory::default())
}

/// Returns the options of three servers that keep no entries behind their snapshots.
fn options(machine: impl Fn() -> Box<dyn StateMachine> + 'static) -> SandboxOptions {
    let mut options = SandboxOptions { servers: 3, machine: Rc::new(machine), ..<_>::default() };
    options.raft.limits.kept_entries = 0;
    options
}

/// Runs a test with a client that takes the machine for a [`Diary`].
fn with_options<T>(
    options: SandboxOptions,
    test: impl AsyncFnOnce(&Sandbox, Client<Diary>) -> T,
) -> T {
    let main = async {
        let sandbox = Sandbox::start(options).unwrap();
        sandbox.wait_for_leader(TIMEOUT).await.unwrap();
        let client = Client::of_sandbox(&sandbox).with_timeout(TIMEOUT);
        let done = timeout(100 * TIMEOUT, test(&sandbox, client)).await.expect("it waits for ever");
        assert_eq!(sandbox.violation(), None);
        done
    };
    run(ClockKind::Virtual, main).unwrap()
}

/// Runs a test with a diary in memory, and with one on disk.
fn with_both(test: impl AsyncFn(&Sandbox, Client<Diary>)) {
    with_options(options(fresh::<Diary>), &test);
    with_options(options(fresh::<OnDisk<Filed>>), test);
}

async fn order(sandbox: &Sandbox, order: fn(Servers) -> Order, servers: impl Into<Servers>) {
    sandbox.order(order(servers.into())).await.unwrap();
}

/// Returns the line that the machine must have written for a change.
fn line_of(change: &Change<Command, Reply>) -> Line {
    let command = match &change.kind {
        ChangeKind::Command { command, place, .. } => Some((*place, command.number())),
        _ => None,
    };
    Line { index: change.index, time: change.time.unwrap_or_default(), command }
}

async fn next_number(watch: &mut Watch<Diary>) -> Result<u64, Error> {
    Ok(line_of(&watch.recv().await?).command.unwrap().1)
}
