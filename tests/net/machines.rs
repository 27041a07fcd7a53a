//! These tests check what the two ends of a connection say about their state machines, and whom
//! they refuse.

use std::time::Duration;

use jangada::net::handshake::{Lane, decode_reply};
use jangada::net::{Peers, Role, Transport};
use jangada::raft::{MachineName, ServerId};
use jangada_net::internal::prelude::*;

use crate::connections::{closes, greeting, say, simulation};
use crate::golden::golden;
use crate::levels::{framed, read_frame};
use crate::support::{SimTransport, config, until};

const S1: ServerId = ServerId(1);
const S2: ServerId = ServerId(2);
const PATIENCE: Duration = Duration::from_secs(10);

/// Starts an end that knows S1. Without a name, a server greets as one of release 0.1.0 does.
async fn start(role: Role, machine: Option<&str>) -> Peers {
    let mut config = config(role.clone(), 1);
    if let Role::Server(id) = role {
        config.advertise.peers = Some(format!("s{}:4000", id.0));
    }
    match machine.map(|name| name.parse().expect("a name")) {
        Some(machine) => Peers::start_for(machine, config, drop).await,
        None => Peers::start(config, drop).await,
    }
    .expect("it can listen")
}

/// Runs S1 with a machine, and beside it `other`, which is given S1's connections.
fn beside<F: Future<Output = ()> + 'static>(
    machine: Option<&'static str>,
    other: impl FnOnce(Peers) -> F + 'static,
) {
    let mut sim = simulation(16);
    let (give, take) = tokio::sync::oneshot::channel();
    let (finish, finished) = tokio::sync::oneshot::channel::<()>();
    sim.client("s1", async move {
        let peers = start(Role::Server(S1), machine).await;
        give.send(peers.clone()).expect("the other waits");
        let _ = finished.await;
        Ok(())
    });
    sim.client("s2", async move {
        other(take.await?).await;
        drop(finish);
        Ok(())
    });
    sim.run().expect("it ends");
}

#[test]
fn servers_connect_only_if_they_may_run_the_same_machine() {
    let all = [Some("bank"), Some("shop"), Some("files"), Some("unnamed"), None];
    for (first, second) in all.into_iter().flat_map(|first| all.map(|second| (first, second))) {
        let are_alike = match (first, second) {
            (None, Some(name)) | (Some(name), None) => ["files", "unnamed"].contains(&name),
            _ => first == second,
        };
        beside(first, move |one| async move {
            let other = start(Role::Server(S2), second).await;
            let case = format!("{first:?} {second:?}");
            if are_alike {
                until(&case, PATIENCE, || one.is_connected(S2) && other.is_connected(S1)).await;
                return assert_eq!((one.refusal(S2), other.refusal(S1)), (None, None), "{case}");
            }
            one.set_address(S2, "s2:4000");
            tokio::time::sleep(PATIENCE / 4).await;
            for (end, peer) in [(&one, S2), (&other, S1)] {
                let why = end.refusal(peer).unwrap_or_default();
                assert!(
                    [first, second].into_iter().flatten().all(|it| why.contains(it)),
                    "{case}: {why}"
                );
                assert_eq!(end.stats(peer).map(|stats| stats.connections), Some(0), "{case}");
            }
        });
    }
}

#[test]
fn a_client_that_names_its_machine_reaches_no_other() {
    for (server, client, is_accepted) in [
        (Some("bank"), Some("bank"), true),
        (Some("bank"), Some("shop"), false),
        (Some("files"), Some("bank"), false),
        (None, Some("bank"), false),
        (None, Some("files"), true),
        // It is told the name, and compares that for each call.
        (Some("bank"), None, true),
    ] {
        beside(server, move |_| async move {
            let peers = start(Role::Client(String::new()), client).await;
            until("it knows", PATIENCE, || peers.is_connected(S1) || peers.refusal(S1).is_some())
                .await;
            assert_eq!(peers.is_connected(S1), is_accepted, "{server:?} {client:?}");
            assert_eq!(
                peers.machines().of(S1),
                Some(server.map(|name| name.parse().expect("a name")))
            );
        });
    }
}

/// A client of release 0.1.0 may be one of the file store, and compares nothing.
#[test]
fn an_old_client_is_told_why_a_named_machine_refuses_it() {
    for machine in ["bank", "files", "unnamed"] {
        beside(Some(machine), move |_| async move {
            let (mut stream, reply) = say(&greeting(Role::Client(String::new()), Lane::Bulk)).await;
            if machine != "bank" {
                return assert_eq!(reply, golden("welcome"));
            }
            let why = decode_reply(&reply.into()).expect("a reply").expect_err("it is refused");
            assert!(why.to_string().contains("the state machine \"bank\""), "{why}");
            assert!(closes(&mut stream, PATIENCE).await);
        });
    }
}

/// `Replica::connect` comes after `Peers::start`, and a program may take its time between them.
#[test]
fn connections_from_before_a_server_had_a_name_end() {
    beside(None, |one| async move {
        let other = start(Role::Server(S2), Some("files")).await;
        let connected = || [one.is_connected(S2), other.is_connected(S1)];
        until("they connect", PATIENCE, || connected() == [true; 2]).await;
        one.machines().set_own(MachineName::new("bank").expect("a name"));
        tokio::time::sleep(PATIENCE / 4).await;
        assert_eq!(connected(), [false; 2]);
    });
}

#[test]
fn names_are_encoded_as_they_were() {
    beside(Some("bank"), |one| async move {
        let mut listener = SimTransport::default().listen("").await.expect("it can listen");
        one.set_address(S2, "s2:4000");
        let (mut stream, _) = listener.accept().await.expect("a connection");
        let hello = read_frame(&mut stream).await;
        assert!(
            hello == golden("level-6-bank-hello") || hello == golden("level-6-bank-hello-bulk"),
            "{hello:x?}"
        );
        for (hello, reply) in [
            ("bank-hello-client", "level-6-bank-welcome"),
            ("any-hello-client", "level-6-bank-welcome"),
            ("shop-hello-client", "level-6-bank-refused"),
        ] {
            assert_eq!(say(&framed(&golden(hello))).await.1, golden(reply), "{hello}");
        }
    });
}
