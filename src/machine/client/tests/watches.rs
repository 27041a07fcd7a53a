//! These tests check which changes a watch delivers, and which errors it reports.

use std::future::poll_fn;
use std::pin::Pin;

use futures_core::Stream;

use super::*;
use crate::MAX_VALUE_BYTES;
use crate::instance::Instance;
use crate::instance::history::{Content, Cursor, Page, page_from};
use crate::skips::Skip;
use crate::wire::{Item, Outcome};

#[test]
fn a_watch_has_what_reached_the_machine_after_the_state_that_was_read() {
    with_both(async |sandbox, client| {
        client.propose(Command::Note(1)).await.unwrap();
        let (before, index) = client.query_with_index(0, Linearizable).await.unwrap();
        let watches = [client.watch(index + 1), client.watch_from_now().await.unwrap()];

        // The second command is struck, and the request is sent twice.
        let leader = sandbox.proposer(sandbox.leader().unwrap()).unwrap();
        let session = leader.propose(wire::open("diary")).await.unwrap().index.0;
        let commands = [encode(&Command::Note(2)), Ok(vec![99]), encode(&Command::Remind(500))];
        let commands = commands.map(Result::unwrap);
        let request = wire::request(session, 1, commands.iter().map(|it| Item::Value(it)));
        for _ in 0..2 {
            leader.propose(request.clone()).await.unwrap();
        }

        for mut watch in watches {
            let mut changes = Vec::new();
            while let Ok(change) = timeout(TIMEOUT, watch.recv()).await {
                changes.push(change.unwrap());
            }
            let lines = client.query(before.len()).await.unwrap();
            assert!(lines.iter().map(|it| it.command).eq([Some((0, 2)), Some((2, 500)), None]));
            assert_eq!(changes.iter().map(line_of).collect::<Vec<_>>(), lines);
            assert!(changes.iter().map(|it| it.is_last_of_entry).eq([false, true, true]));
            assert!(matches!(changes[1].kind, ChangeKind::Command { reply: (2, _), .. }));
        }
    });
}

#[test]
fn a_skipped_command_is_no_change() {
    let commands = [1, 2].map(|number| encode(&Command::Note(number)).unwrap());
    let request = wire::request(1, 1, commands.iter().map(|it| Item::Value(it)));
    let factory = MachineFactory::<Diary>::default();
    factory.controls.skips.add(&[Skip::new(Index(2), 1, &request)]);
    let mut instance = Instance::new(Diary::default(), factory);
    for (index, entry) in [(1, wire::open("diary")), (2, request)] {
        assert!(instance.apply(Index(index), &entry).is_ok());
    }
    let outcome = instance.query(&page_from("diary", Cursor { index: 1, piece: 0 }));
    let Some(Outcome::Done { mut results, .. }) = Outcome::parse(&outcome) else { panic!() };
    let Some(Item::Value(page)) = results.next() else { panic!("no page") };
    let Ok(Page::Pieces { pieces, .. }) = decode(page) else { panic!("no pieces") };
    let contents: Vec<_> = pieces.into_iter().map(|piece| piece.content).collect();
    assert!(matches!(contents[..], [Content::Command { place: 1, .. }, Content::Reply(Some(_))]));
}

#[test]
fn a_watch_finds_the_one_server_that_is_not_of_the_last_release() {
    let built = Cell::new(0);
    let machine = move || match built.replace(built.get() + 1) % 3 {
        0 => fresh::<Diary>(),
        _ => Box::new(Released(fresh::<Diary>())),
    };
    with_options(options(machine), async |_, client| {
        client.propose(Command::Note(1)).await.unwrap();
        for server in 1..=3 {
            assert_eq!(next_number(&mut client.with_reads_at(server).watch(0)).await, Ok(1));
        }
    });
}

#[test]
fn the_largest_command_and_reply_pass_and_a_lost_reply_is_told_once() {
    with_options(options(fresh::<Diary>), async |_, client| {
        let mut watch = client.watch(0);
        let large = MAX_VALUE_BYTES - 16;
        let command = Command::Pad(vec![1; large].into(), large);
        let reply = client.propose(command.clone()).await.unwrap();
        client.propose(Command::Pad(Bytes::new(), MAX_VALUE_BYTES)).await.unwrap_err();
        client.propose(Command::Note(3)).await.unwrap();
        let is_same =
            watch.recv().await.unwrap().kind == ChangeKind::Command { command, reply, place: 0 };
        assert!(is_same);
        assert!(matches!(watch.recv().await, Err(Error::ResultLost(_))));
        assert_eq!(next_number(&mut watch).await, Ok(3));
    });
}

#[test]
fn a_watch_behind_the_history_is_told_where_to_go_on() {
    with_options(options(fresh::<Diary>), async |_, client| {
        for _ in 0..20 {
            client.propose(Command::Pad(vec![0; 1 << 20].into(), 0)).await.unwrap();
        }
        let mut watch = client.watch(2);
        let mut next = async || poll_fn(|it| Pin::new(&mut watch).poll_next(it)).await;
        let Some(Err(Error::Behind { next: 2, oldest })) = next().await else {
            panic!("it goes on")
        };
        assert!(next().await.is_none());

        let lines = client.query(0).await.unwrap();
        let kept: Vec<_> = lines.into_iter().filter(|line| line.index >= oldest).collect();
        assert!((8..=16).contains(&kept.len()), "{} MiB are kept", kept.len());
        let mut watch = client.watch(oldest);
        for line in kept {
            assert_eq!(line_of(&watch.recv().await.unwrap()), line);
        }
    });
}

#[test]
fn a_watch_finds_the_one_server_that_has_not_restored_its_state() {
    with_both(async |sandbox, client| {
        client.propose(Command::Note(1)).await.unwrap();
        let (_, index) = client.query_with_index(0, Linearizable).await.unwrap();
        let restart = async |server: ServerId| {
            sleep(3 * SECOND).await;
            for step in [Order::Snapshot, Order::Crash, Order::Recover] {
                order(sandbox, step, server).await;
                sleep(3 * SECOND).await;
            }
        };
        restart(ServerId(1)).await;
        restart(ServerId(2)).await;
        let client = client.with_reads_at(1);
        assert_eq!(next_number(&mut client.watch(index)).await, Ok(1));

        restart(ServerId(3)).await;
        client.propose(Command::Note(2)).await.unwrap();
        let behind = Error::Behind { next: index, oldest: index + 1 };
        assert_eq!(next_number(&mut client.watch(index)).await, Err(behind));
        assert_eq!(next_number(&mut client.watch(index + 1)).await, Ok(2));
    });
}
