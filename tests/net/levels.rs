//! These tests check what servers tell each other about their feature levels, and whom they refuse.

use std::sync::Arc;
use std::time::Duration;

use jangada::net::frame::write_frame;
use jangada::net::handshake::{Hello, Lane};
use jangada::net::packet::Frame;
use jangada::net::{Attachment, ByteStream, Peers, Role, Transport};
use jangada::raft::ServerId;
use jangada_net::internal::Levels;
use jangada_net::internal::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::connections::{closes, greeting, say, simulation};
use crate::golden::golden;
use crate::support::{EventLog, SimTransport, config, heartbeat, record, until};

const S1: ServerId = ServerId(1);
const S2: ServerId = ServerId(2);
const PATIENCE: Duration = Duration::from_secs(10);

/// Starts one of two servers, which logs what it receives and the levels that it records.
async fn start(id: ServerId, log: &EventLog, has_room: bool) -> Peers {
    let recorded = log.clone();
    let received = log.clone();
    let levels = Levels::new(1, move |level| {
        recorded.write(Duration::ZERO, format!("level {level}"));
        has_room.then_some(()).ok_or_else(|| "the disk is full".to_owned())
    });
    let mut config = config(Role::Server(id), 2);
    config.advertise.peers = Some(format!("s{}:4000", id.0));
    let inbound = move |delivery| record(&received, delivery);
    Peers::start_with_levels(config, levels, inbound).await.expect("it can listen")
}

pub(crate) fn framed(bytes: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    write_frame(&mut frame, |out| out.extend(bytes));
    frame
}

pub(crate) async fn read_frame(stream: &mut Box<dyn ByteStream>) -> Vec<u8> {
    let mut frame = vec![0; stream.read_u32().await.expect("a frame") as usize];
    stream.read_exact(&mut frame).await.expect("all of it");
    frame
}

/// S1 rises, and at once sends a message. Returns the log of S2.
fn log_of_the_receiver(has_room: bool) -> Vec<String> {
    let mut sim = simulation(16);
    let log = EventLog::default();
    let of_second = log.clone();
    sim.host("s2", move || {
        let log = of_second.clone();
        async move {
            let _peers = start(S2, &log, has_room).await;
            std::future::pending().await
        }
    });
    sim.client("s1", async {
        let peers = start(S1, &EventLog::default(), true).await;
        tokio::time::sleep(PATIENCE).await;
        assert_eq!(peers.levels().understood_by(S2), Some(6));
        peers.levels().raise(2)?;
        peers.send(S2, heartbeat(1), Attachment::Empty);
        tokio::time::sleep(PATIENCE).await;
        Ok(())
    });
    sim.run().expect("it ends");
    log.lines().into_iter().map(|(_, line)| line).collect()
}

#[test]
fn a_level_is_recorded_before_anything_that_is_sent_after_it() {
    assert_eq!(
        log_of_the_receiver(true),
        ["level 2".to_owned(), format!("S1: {} +0", heartbeat(1))]
    );
    let unrecorded = log_of_the_receiver(false);
    assert!(
        !unrecorded.is_empty() && unrecorded.iter().all(|it| it == "level 2"),
        "{unrecorded:?}"
    );
}

/// The older server is connected when the level rises, as if it was downgraded after the check.
#[test]
fn an_older_server_gets_nothing_after_the_level_has_risen() {
    let mut sim = simulation(16);
    let raise = Arc::new(tokio::sync::Notify::new());
    let raised = raise.clone();
    sim.client("s1", async move {
        let peers = start(S1, &EventLog::default(), true).await;
        raised.notified().await;
        assert_eq!(peers.levels().understood_by(S2), Some(1));
        peers.levels().raise(2)?;
        peers.send(S2, heartbeat(1), Attachment::Empty);
        let says = "it understands feature level 1, but the cluster is at 2: upgrade it";
        until("it says why", PATIENCE, || peers.refusal(S2).as_deref() == Some(says)).await;
        tokio::time::sleep(PATIENCE).await;
        Ok(())
    });
    sim.client("s2", async move {
        let mut listener = SimTransport::default().listen("").await?;
        let mut welcome = async || {
            loop {
                let (mut stream, _) = listener.accept().await.expect("a connection");
                let hello = read_frame(&mut stream).await;
                if Hello::decode(&hello.clone().into()).expect("it greets").0.lane
                    == Lane::Consensus
                {
                    assert_eq!(hello, golden("level-6-hello"));
                    stream.write_all(&framed(&golden("welcome"))).await.expect("it reads");
                    return stream;
                }
            }
        };
        let mut stream = welcome().await;
        read_frame(&mut stream).await;
        raise.notify_one();
        while let Ok(length) = stream.read_u32().await {
            let mut frame = vec![0; length as usize];
            stream.read_exact(&mut frame).await?;
            let frame = Frame::decode(&frame.into())?;
            assert!(matches!(frame, Frame::Ping(number) if number < 1 << 62), "{frame:?}");
        }
        assert!(closes(&mut welcome().await, PATIENCE).await);
        let (_, reply) = say(&greeting(Role::Server(S2), Lane::Consensus)).await;
        assert_eq!(reply, golden("level-6-refused"));
        let (_, reply) = say(&greeting(Role::Client(String::new()), Lane::Bulk)).await;
        assert_eq!(reply, golden("welcome"), "clients need no level");
        // Other attempts would fail for another reason.
        for _ in 0..3 {
            welcome().await;
        }
        Ok(())
    });
    sim.run().unwrap();
}

#[test]
fn only_servers_are_told_the_level_and_tell_it() {
    let mut sim = simulation(16);
    let log = EventLog::default();
    let of_first = log.clone();
    sim.host("s1", move || {
        let log = of_first.clone();
        async move {
            let _peers = start(S1, &log, true).await;
            std::future::pending().await
        }
    });
    sim.client("s2", async move {
        let greet = async |role| {
            let greeting = greeting(role, Lane::Bulk);
            let (mut stream, reply) = say(&framed(&[&greeting[4..], &[0, 2]].concat())).await;
            stream.write_all(&framed(&golden("level-notice"))).await.expect("it reads");
            (stream, reply)
        };
        let (mut stream, reply) = greet(Role::Client(String::new())).await;
        assert!(reply == golden("welcome") && closes(&mut stream, PATIENCE).await);
        assert_eq!(log.count("level"), 0);
        let (mut stream, reply) = greet(Role::Server(S2)).await;
        assert_eq!(reply, golden("level-6-welcome"));
        while read_frame(&mut stream).await != golden("level-notice") {}
        assert_eq!(log.count("level 2"), 1);
        Ok(())
    });
    sim.run().unwrap();
}
