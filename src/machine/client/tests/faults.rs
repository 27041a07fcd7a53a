//! This test checks that watches miss no change and that waiters wake, under random faults.

use std::cell::RefCell;

use jangada_engine::SnapshotPolicy;
use jangada_files::internal::checksum::mix;
use jangada_storage::DiskKind;

use super::*;

const SERVERS: u64 = 5;
const WRITERS: u64 = 3;
const COMMANDS_EACH: u64 = 40;

/// The lines that a watcher knows, and how many of them it has had to read from the state.
#[derive(Default)]
struct Copy {
    lines: Vec<Line>,
    read: usize,
}

async fn follow(client: Client<Diary>, copy: Rc<RefCell<Copy>>) {
    let mut watch = client.watch(0);
    loop {
        match watch.recv().await {
            Ok(change) => {
                let lines = &mut copy.borrow_mut().lines;
                if let ChangeKind::Command { reply: (before, _), .. } = change.kind {
                    assert_eq!(before, lines.len());
                }
                lines.push(line_of(&change));
            }
            Err(Error::Behind { .. }) => {
                let known = copy.borrow().lines.len();
                if let Ok((missed, index)) = client.query_with_index(known, Linearizable).await {
                    copy.borrow_mut().read += missed.len();
                    copy.borrow_mut().lines.extend(missed);
                    watch = client.watch(index + 1);
                }
            }
            Err(other) => panic!("{other}"),
        }
    }
}

/// Proposes commands, and has a waiter for each that must wake before the next.
async fn write(client: Client<Diary>, waiting: Client<Diary>, writer: u64) {
    for number in (0..COMMANDS_EACH).map(|it| 100 + it * WRITERS + writer) {
        let has_it = |line: &Line| line.command.is_some_and(|(_, it)| it == number);
        let command = if number % 7 == 0 { Command::Remind(number) } else { Command::Note(number) };
        let propose = async {
            sleep(SECOND / 5).await;
            while client.propose(command.clone()).await.is_err() {
                sleep(SECOND / 5).await;
            }
        };
        tokio::join!(waiting.wait_for(0, |lines| lines.iter().any(has_it)), propose).0.unwrap();
    }
}

async fn disturb(sandbox: &Sandbox, seed: u64) {
    for step in 0..30 {
        let draw = mix(mix(seed, step), 0);
        let one = Servers::from(ServerId(1 + (draw >> 8) % SERVERS));
        let order = match draw % 10 {
            0 => Order::Crash(Servers::Leader),
            1 => Order::Crash(one),
            2 | 3 => Order::Recover(Servers::All),
            4 => Order::Partition(vec![Servers::Leader, Servers::Followers]),
            5 => Order::Cut { from: Servers::All, to: one },
            6 => Order::Loss { from: Servers::All, to: Servers::All, probability: 0.2 },
            7 => Order::Snapshot(one),
            _ => Order::Heal,
        };
        // An order is refused if its server is down, or there is no leader.
        let _ = sandbox.order(order).await;
        sleep(SECOND / 2).await;
    }
    let _ = sandbox.order(Order::Recover(Servers::All)).await;
    sandbox.order(Order::Heal).await.unwrap();
}

/// Returns how many lines the watchers have got from their watches, and how many from the state.
fn world(seed: u64, machine: fn() -> Box<dyn StateMachine>) -> (usize, usize) {
    let snapshots = SnapshotPolicy { entries: 16, bytes: u64::MAX };
    let disks = DiskKind::Simulated;
    let options = SandboxOptions { servers: SERVERS, seed, snapshots, disks, ..options(machine) };
    with_options(options, async |sandbox, client| {
        let other = Client::of_sandbox(sandbox);
        let readers = [other.clone(), other.with_reads_at(1), client.with_reads_at(2)];
        let watchers = readers.clone().map(|reader| {
            let copy = Rc::<RefCell<Copy>>::default();
            (spawn_local(follow(reader, copy.clone())), copy)
        });
        let writers = (0..WRITERS).zip(readers);
        let writers: Vec<_> =
            writers.map(|(id, reader)| spawn_local(write(client.clone(), reader, id))).collect();
        disturb(sandbox, seed).await;
        for writer in writers {
            writer.await.unwrap();
        }
        sleep(10 * SECOND).await;
        let lines = client.query(0).await.unwrap();
        let mut read = 0;
        for (task, copy) in &watchers {
            assert!(!task.is_finished(), "seed {seed}");
            assert_eq!(copy.borrow().lines, lines, "seed {seed}");
            read += copy.borrow().read;
        }
        (watchers.len() * lines.len() - read, read)
    })
}

#[test]
fn watchers_see_what_the_log_has_executed_and_waiters_always_wake() {
    for machine in [fresh::<Diary>, fresh::<OnDisk<Filed>>] {
        let worlds: Vec<_> = (1..=6).map(|seed| world(seed, machine)).collect();
        assert!(worlds.iter().all(|(watched, read)| *watched > 10 * read), "{worlds:?}");
    }
}
