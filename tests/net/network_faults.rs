//! These tests put connections through partitions, crashes and slow links. They run in virtual
//! time, and a seed reproduces them.

use std::time::Duration;

use bytes::Bytes;
use jangada::net::{Attachment, PeersConfig, Request, Role};
use jangada::raft::ServerId;
use jangada_net::internal::prelude::*;
use turmoil::{Builder, Sim};

use crate::support::{
    EventLog, SimTransport, config, entries, heartbeat, host, serve, snapshot_part, start, until,
};

const SECOND: Duration = Duration::from_secs(1);

fn simulation(seed: u64) -> Sim<'static> {
    Builder::new()
        .rng_seed(seed)
        .simulation_duration(Duration::from_secs(120))
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(Duration::from_millis(5))
        .tcp_capacity(1024)
        .build()
}

fn server(id: u64, count: u64) -> PeersConfig {
    config(Role::Server(ServerId(id)), count)
}

/// Starts a server that sends numbered heartbeats to each of the others every 20 ms, counting from
/// 1.
fn heartbeat_host(sim: &mut Sim<'static>, config: PeersConfig, log: &EventLog) {
    let Role::Server(id) = config.role else { panic!("a server beats") };
    let log = log.clone();
    sim.host(host(id.0), move || {
        let config = config.clone();
        let log = log.clone();
        async move {
            let others = config.peers.keys().copied().filter(move |it| *it != id);
            let others: Vec<_> = others.collect();
            let peers = start(config, log).await;
            for round in 1.. {
                for other in &others {
                    peers.send(*other, heartbeat(round), Attachment::Empty);
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Ok(())
        }
    });
}

fn run_for(sim: &mut Sim<'static>, time: Duration) {
    let end = sim.elapsed() + time;
    while sim.elapsed() < end {
        sim.step().expect("no host fails");
    }
}

#[test]
fn messages_arrive_in_order() {
    let mut sim = simulation(1);
    let log = EventLog::default();
    heartbeat_host(&mut sim, server(1, 2), &EventLog::default());
    heartbeat_host(&mut sim, server(2, 2), &log);
    run_for(&mut sim, SECOND);
    let rounds: Vec<u64> = log
        .lines()
        .iter()
        .map(|(_, line)| {
            let (_, round) = line.split_once("round=").expect("a heartbeat");
            round.split(' ').next().expect("a number").parse().expect("a number")
        })
        .collect();
    assert!(rounds.len() > 40, "{} of 50 arrived", rounds.len());
    assert!(rounds.is_sorted_by(|a, b| a < b), "{rounds:?}");
}

#[test]
fn connection_recovers_after_a_partition() {
    let mut sim = simulation(2);
    let log = EventLog::default();
    heartbeat_host(&mut sim, server(1, 2), &EventLog::default());
    heartbeat_host(&mut sim, server(2, 2), &log);
    run_for(&mut sim, SECOND);
    sim.partition(host(1), host(2));
    run_for(&mut sim, 10 * SECOND);
    let before = log.lines().len();
    run_for(&mut sim, 10 * SECOND);
    assert_eq!(log.lines().len(), before, "nothing passes a cut");
    sim.repair(host(1), host(2));
    let mended = sim.elapsed();
    run_for(&mut sim, 5 * SECOND);
    let lines = log.lines();
    assert!(lines.len() > before + 40, "{} came", lines.len() - before);
    // What was sent while the link was cut is lost, not delivered late.
    let (at, first) = &lines[before];
    let (_, round) = first.split_once("round=").expect("a heartbeat");
    let round: u64 = round.split(' ').next().and_then(|it| it.parse().ok()).expect("a number");
    assert!(round > 20 * 50, "round {round} is old at {at:?}");
    assert!(*at < mended + 4 * SECOND, "{at:?} after {mended:?}");
}

#[test]
fn restarted_server_is_reconnected_at_once() {
    let mut sim = simulation(3);
    let log = EventLog::default();
    heartbeat_host(&mut sim, server(1, 3), &EventLog::default());
    heartbeat_host(&mut sim, server(2, 3), &log);
    heartbeat_host(&mut sim, server(3, 3), &EventLog::default());
    run_for(&mut sim, SECOND);
    sim.crash(host(2));
    run_for(&mut sim, 30 * SECOND);
    let before = log.lines().len();
    let back = sim.elapsed();
    sim.bounce(host(2));
    run_for(&mut sim, SECOND);
    for from in ["S1:", "S3:"] {
        let later: Vec<_> = log.find(from).into_iter().filter(|at| *at > back).collect();
        let first = later.first().expect("it is heard again");
        assert!(*first < back + Duration::from_millis(150), "{from} after {:?}", *first - back);
    }
    assert!(log.lines().len() > before + 60);
}

/// A server that is only partitioned may still lead.
#[test]
fn exit_is_reported_as_gone_but_a_partition_is_not() {
    let mut sim = simulation(4);
    let log = EventLog::default();
    heartbeat_host(&mut sim, server(1, 2), &log);
    sim.host(host(2), || async {
        let peers = start(server(2, 2), EventLog::default()).await;
        tokio::time::sleep(20 * SECOND).await;
        drop(peers);
        tokio::time::sleep(100 * SECOND).await;
        Ok(())
    });
    run_for(&mut sim, SECOND);
    sim.partition(host(1), host(2));
    run_for(&mut sim, 10 * SECOND);
    sim.repair(host(1), host(2));
    run_for(&mut sim, 8 * SECOND);
    assert_eq!(log.count("gone"), 0);
    run_for(&mut sim, 8 * SECOND);
    let seen = log.find("S2: gone");
    assert_eq!(seen.len(), 1, "it is said once: {seen:?}");
    let after = seen[0] - 20 * SECOND;
    assert!(after < Duration::from_millis(100), "{after:?} after its end");
}

/// No server crashes here: tokio drops the tasks of a crashed host in an order that depends on
/// their ids, which other tests of this process advance, too.
#[test]
fn same_seed_gives_the_same_run() {
    let run = |seed| {
        let mut sim = simulation(seed);
        let log = EventLog::default();
        for id in 1..=3 {
            heartbeat_host(&mut sim, server(id, 3), &log);
        }
        run_for(&mut sim, SECOND);
        sim.partition(host(1), host(2));
        run_for(&mut sim, 5 * SECOND);
        sim.repair(host(1), host(2));
        sim.hold(host(2), host(3));
        run_for(&mut sim, 5 * SECOND);
        sim.release(host(2), host(3));
        run_for(&mut sim, 3 * SECOND);
        log.lines()
    };
    let once = run(11);
    let again = run(11);
    let other = run(12);
    let differs = once.iter().zip(&again).position(|(a, b)| a != b);
    let around = |lines: &[_], at: usize| format!("{:#?}", &lines[at.saturating_sub(2)..at + 2]);
    if let Some(at) = differs {
        panic!("two runs of one seed: {} and {}", around(&once, at), around(&again, at));
    }
    assert_eq!(once.len(), again.len());
    assert!(once != other, "the seed decides nothing");
}

#[test]
fn snapshot_on_a_slow_link_delays_no_heartbeat() {
    let mut sim = simulation(4);
    let log = EventLog::default();
    let sent = EventLog::default();
    let slow = |id| {
        let mut config = server(id, 2);
        let narrow = SimTransport { bytes_per_second: Some(1 << 20), ..SimTransport::default() };
        config.transport = std::sync::Arc::new(narrow);
        config
    };
    serve(&mut sim, &host(2), slow(2), &log);
    let sending = sent.clone();
    sim.client(host(1), async move {
        let peers = start(slow(1), EventLog::default()).await;
        until("connected", SECOND, || peers.is_connected(ServerId(2))).await;
        tokio::time::sleep(SECOND).await;
        for _ in 0..16 {
            let (message, attachment) = snapshot_part(1 << 20);
            peers.send(ServerId(2), message, attachment);
        }
        for round in 1..=600 {
            sending.write(turmoil::sim_elapsed().expect("it runs"), "beat");
            peers.send(ServerId(2), heartbeat(round), Attachment::Empty);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let stats = peers.stats(ServerId(2)).expect("it is known");
        assert_eq!(stats.connections, 2, "no connection was taken for dead");
        tokio::time::sleep(10 * SECOND).await;
        Ok(())
    });
    sim.run().expect("the servers go on");
    assert_eq!(log.count("InstallSnapshot"), 16, "all parts came");
    let beats = log.find("AppendEntries");
    assert_eq!(beats.len(), 600);
    let late = sent.find("beat").into_iter().zip(&beats).map(|(sent, received)| *received - sent);
    let latest = late.max().expect("600 beats");
    assert!(latest < Duration::from_millis(20), "a heartbeat took {latest:?}");
}

/// Returns the settings of one of two servers, whose link carries 200 kB a second.
fn on_narrow_link(id: u64) -> PeersConfig {
    let mut config = server(id, 2);
    let narrow = SimTransport { bytes_per_second: Some(200_000), ..SimTransport::default() };
    config.transport = std::sync::Arc::new(narrow);
    config
}

/// A follower postpones the retries for a snapshot's parts only while one of them may be arriving.
#[test]
fn only_the_bulk_lane_counts_as_bringing_a_chunk() {
    let mut sim = simulation(4);
    let within = Duration::from_millis(150);
    sim.client(host(2), async move {
        let peers = start(on_narrow_link(2), EventLog::default()).await;
        let is_receiving_bulk = || peers.is_receiving_bulk(ServerId(1), within);
        until("entries arrive", 3 * SECOND, || peers.is_receiving(ServerId(1), within)).await;
        assert!(!is_receiving_bulk());
        until("a chunk arrives", 3 * SECOND, is_receiving_bulk).await;
        Ok(())
    });
    sim.host(host(1), move || async move {
        let peers = start(on_narrow_link(1), EventLog::default()).await;
        until("connected", SECOND, || peers.is_connected(ServerId(2))).await;
        peers.send(ServerId(2), heartbeat(1), entries(1, 1 << 20));
        tokio::time::sleep(SECOND).await;
        let (message, chunk) = snapshot_part(1 << 20);
        peers.send(ServerId(2), message, chunk);
        std::future::pending().await
    });
    sim.run().expect("the servers go on");
}

/// The receiver sees the bytes come, and tells the sender. Both stop believing it when they stop.
#[test]
fn both_ends_know_that_a_large_message_is_on_its_way() {
    let mut sim = simulation(4);
    let log = EventLog::default();
    let within = Duration::from_millis(150);
    let receiver_log = log.clone();
    sim.client(host(2), async move {
        let peers = start(on_narrow_link(2), receiver_log).await;
        let is_receiving = || peers.is_receiving(ServerId(1), within);
        until("it begins to arrive", 3 * SECOND, is_receiving).await;
        for _ in 0..300 {
            assert!(is_receiving() && !peers.is_sending(ServerId(1), within));
            tokio::time::sleep(SECOND / 100).await;
        }
        turmoil::partition(host(1), host(2));
        until("it no longer does", 3 * SECOND, || !is_receiving()).await;
        Ok(())
    });
    sim.client(host(1), async move {
        let peers = start(on_narrow_link(1), EventLog::default()).await;
        until("connected", SECOND, || peers.is_connected(ServerId(2))).await;
        let is_sending = || peers.is_sending(ServerId(2), within);
        peers.send(ServerId(2), heartbeat(1), entries(1, 100));
        tokio::time::sleep(SECOND / 10).await;
        assert!(!is_sending(), "nothing waits behind a small message");
        peers.send(ServerId(2), heartbeat(2), entries(1, 1 << 20));
        until("it is told", within, is_sending).await;
        for _ in 0..290 {
            assert!(is_sending() && !peers.is_receiving(ServerId(2), within));
            tokio::time::sleep(SECOND / 100).await;
        }
        until("it is told no more", 3 * SECOND, || !is_sending()).await;
        Ok(())
    });
    sim.run().expect("the servers go on");
    assert_eq!(log.count("AppendEntries"), 1, "the large one never arrived");
}

#[test]
fn dead_peer_costs_bounded_memory() {
    let mut sim = simulation(5);
    serve(&mut sim, &host(2), server(2, 3), &EventLog::default());
    sim.client(host(1), async move {
        let peers = start(server(1, 3), EventLog::default()).await;
        until("connected", SECOND, || peers.is_connected(ServerId(2))).await;
        turmoil::hold(host(1), host(2));
        // 1 GiB to each: one has been cut off but not noticed yet, the other never existed.
        let mut most = 0;
        for round in 0..1024 {
            for peer in [2, 3].map(ServerId) {
                peers.send(peer, heartbeat(round), entries(4, 256 << 10));
                most = most.max(peers.stats(peer).expect("it is known").queued_bytes);
            }
            if round % 64 == 0 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        assert!(most > 20 << 20, "the queue was used");
        assert!(most <= 24 << 20, "{most} B wait");
        let lost = |peer| peers.stats(ServerId(peer)).expect("it is known").dropped;
        assert!(lost(2) > 500 && lost(3) == 1024, "{} and {} lost", lost(2), lost(3));
        until("noticed", 4 * SECOND, || !peers.is_connected(ServerId(2))).await;
        assert_eq!(peers.stats(ServerId(2)).expect("it is known").queued_bytes, 0);
        turmoil::release(host(1), host(2));
        Ok(())
    });
    sim.run().expect("the server goes on");
}

/// Every call has exactly one outcome: answered, refused or unknown.
#[test]
fn every_call_has_exactly_one_outcome() {
    let mut sim = simulation(6);
    let answers = EventLog::default();
    serve(&mut sim, &host(1), server(1, 1), &EventLog::default());
    let heard = answers.clone();
    sim.client("c", async move {
        let client = start(config(Role::Client("test".to_owned()), 1), heard.clone()).await;
        let to = ServerId(1);
        let ask = |number| client.call(to, number, Request::Write(Bytes::from(vec![1; 100])));
        assert!(ask(1).is_err(), "there is no connection yet");
        let connected = || client.is_connected(to);
        until("connected", SECOND, connected).await;
        for number in 2..100 {
            ask(number).expect("it is connected");
        }
        until("answered", SECOND, || heard.count("Ok(100)") == 98).await;
        turmoil::hold("c", host(1));
        for number in 100..150 {
            ask(number).expect("that the link is cut is not known yet");
        }
        until("noticed", 4 * SECOND, || heard.count("Err(Unknown)") == 50).await;
        turmoil::release("c", host(1));
        until("connected again", 5 * SECOND, connected).await;
        ask(150).expect("it is connected");
        until("answered", SECOND, || heard.count("call 150: Ok") == 1).await;
        Ok(())
    });
    sim.run().expect("the server goes on");
    for number in 2..=150 {
        assert_eq!(answers.count(&format!("call {number}: ")), 1, "call {number}");
    }
}

/// Connections that server 1 refuses, with the reason that the other end sees.
#[test]
fn strangers_are_refused_with_a_reason() {
    let mut sim = simulation(7);
    let log = EventLog::default();
    let mut first = server(1, 1);
    first.token_check = Some(std::sync::Arc::new(|token| token == "open sesame"));
    first.founders = vec![ServerId(1)];
    serve(&mut sim, &host(1), first, &log);
    sim.client("c", async move {
        let address = |config: &PeersConfig| config.peers[&ServerId(1)].clone();
        let mut other_cluster = server(2, 1);
        other_cluster.cluster = uuid::Uuid::from_u128(5);
        let mut other_founders = server(2, 1);
        other_founders.founders = vec![ServerId(1), ServerId(2)];
        let mut wrong_server = server(2, 1);
        wrong_server.peers = [(ServerId(3), address(&wrong_server))].into();
        let mut same_server = server(1, 1);
        same_server.peers = [(ServerId(4), address(&same_server))].into();
        let no_token = config(Role::Client(String::new()), 1);
        let mut wrong_token = no_token.clone();
        wrong_token.token = Some("open barley".to_owned());
        let others = [
            (other_cluster, "it belongs to cluster "),
            (other_founders, "one was bootstrapped by "),
            (wrong_server, "it is server 1:"),
            (same_server, "it has the same server ID:"),
            (no_token.clone(), "a client needs "),
            (wrong_token, "a client needs "),
        ];
        for (mut config, reason) in others {
            config.listen = None;
            let to = *config.peers.keys().next().expect("one peer");
            let peers = start(config, EventLog::default()).await;
            peers.send(to, heartbeat(1), Attachment::Empty);
            tokio::time::sleep(SECOND).await;
            let stats = peers.stats(to).expect("it is known");
            assert_eq!(stats.connections, 0);
            let why = peers.refusal(to).expect("it is told why");
            assert!(why.starts_with(&format!("it refuses: {reason}")), "{why}");
            assert!(peers.call(to, 1, Request::Write(Bytes::new())).is_err());
        }
        let mut token = no_token;
        token.token = Some("open sesame".to_owned());
        let client = start(token, EventLog::default()).await;
        until("the right token opens", SECOND, || client.is_connected(ServerId(1))).await;
        Ok(())
    });
    sim.run().expect("the server goes on");
    assert!(log.lines().is_empty(), "{:?}", log.lines());
}

/// Two servers that joined one after the other know only an older one, and learn each other's
/// address from it, even if they listen on all addresses.
#[test]
fn servers_learn_addresses_from_a_common_peer() {
    let mut sim = simulation(5);
    let log = EventLog::default();
    for (id, to) in [(1, 2), (2, 3), (3, 2)] {
        let mut config = server(id, 3);
        config.peers.retain(|peer, _| *peer == ServerId(1) && id != 1);
        let log = log.clone();
        sim.host(host(id), move || {
            let config = config.clone();
            let log = log.clone();
            async move {
                let peers = start(config, log).await;
                loop {
                    peers.send(ServerId(to), heartbeat(id), Attachment::Empty);
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        });
    }
    run_for(&mut sim, 5 * SECOND);
    for id in [2, 3] {
        assert!(log.count(&format!("S{id}: ")) > 10, "{:?}", log.lines());
    }
}
