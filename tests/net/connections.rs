//! These tests cover peers that connect, move to other addresses, and misbehave.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jangada::actors::Connection;
use jangada::net::frame::write_frame;
use jangada::net::handshake::{ConnectionRefused, Hello, Lane, decode_reply};
use jangada::net::packet::{Frame, Packet};
use jangada::net::{AdvertisedAddresses, Attachment, CallError, Request, Role, Transport};
use jangada::raft::ServerId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use turmoil::{Builder, Sim};

use crate::support::{
    CLUSTER, EventLog, SimTransport, config, heartbeat, host, serve, start, until,
};

const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn simulation(capacity: usize) -> Sim<'static> {
    Builder::new()
        .rng_seed(1)
        .simulation_duration(Duration::from_secs(60))
        .tcp_capacity(capacity)
        .build()
}

fn server(sim: &mut Sim<'static>, id: u64, log: &EventLog) {
    serve(sim, &host(id), config(Role::Server(ServerId(id)), 1), log);
}

/// Returns the handshake that greets server 1.
pub(crate) fn greeting(from: Role, lane: Lane) -> Vec<u8> {
    let hello = Hello {
        from,
        to: ServerId(1),
        cluster: CLUSTER,
        lane,
        advertise: AdvertisedAddresses::default(),
        token: None,
        founders: Vec::new(),
    };
    let mut bytes = Vec::new();
    write_frame(&mut bytes, |out| hello.encode(out));
    bytes
}

/// Connects to server 1 and sends only this greeting. Returns the connection and the reply.
pub(crate) async fn say(greeting: &[u8]) -> (Box<dyn jangada::net::ByteStream>, Vec<u8>) {
    let mut stream = SimTransport::default().connect("s1:4000", SECOND).await.expect("it listens");
    stream.write_all(greeting).await.expect("it reads");
    let length = stream.read_u32().await.expect("it answers");
    let mut reply = vec![0; length as usize];
    stream.read_exact(&mut reply).await.expect("it answers");
    (stream, reply)
}

/// Returns a connection that server 1 has accepted. Nothing is sent after the greeting.
async fn greet(from: Role, lane: Lane) -> Box<dyn jangada::net::ByteStream> {
    let (stream, reply) = say(&greeting(from, lane)).await;
    assert_eq!(reply, b"jangada\0\x00\x01", "it is welcome");
    stream
}

/// Whether the other end closes the connection within `time`.
pub(crate) async fn closes(
    stream: &mut (impl tokio::io::AsyncRead + Unpin),
    time: Duration,
) -> bool {
    let read = async {
        let mut buffer = [0; 4096];
        while !matches!(stream.read(&mut buffer).await, Ok(0) | Err(_)) {}
    };
    tokio::time::timeout(time, read).await.is_ok()
}

fn frame(packet: Packet) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_frame(&mut bytes, |out| Frame::Packet(packet).encode(out));
    bytes
}

#[test]
fn unsupported_wire_version_is_refused_with_the_supported_ones() {
    let mut sim = simulation(16);
    let log = EventLog::default();
    server(&mut sim, 1, &log);
    sim.client("later", async {
        let mut greeting = greeting(Role::Client(String::new()), Lane::Bulk);
        // After the length and the magic: versions 2 to 9.
        greeting[12..16].copy_from_slice(&[2, 0, 9, 0]);
        let (mut stream, reply) = say(&greeting).await;
        let refusal = Err(ConnectionRefused::Version { oldest: 1, latest: 1 });
        assert_eq!(decode_reply(&reply.into()), Ok(refusal));
        assert!(closes(&mut stream, SECOND).await);
        Ok(())
    });
    sim.run().unwrap();
}

/// The server stops reading from a client that sends calls but reads no answers, and closes the
/// connection in the end.
#[test]
fn client_that_never_reads_costs_bounded_memory() {
    let mut sim = simulation(16);
    let log = EventLog::default();
    server(&mut sim, 1, &log);
    sim.client("c", async {
        let mut stream = greet(Role::Client(String::new()), Lane::Bulk).await;
        let request = Request::Write(Bytes::from(vec![0; 64 << 10]));
        let call = frame(Packet::Call { number: 1, request });
        let calls = async {
            for _ in 0..10_000 {
                stream.write_all(&call).await?;
            }
            std::io::Result::Ok(())
        };
        let wrote = tokio::time::timeout(10 * SECOND, calls).await;
        assert!(!matches!(wrote, Ok(Ok(()))), "640 MB were taken");
        assert!(closes(&mut stream, SECOND).await, "it is given up");
        Ok(())
    });
    sim.run().expect("the server goes on");
    let asked = log.count("asked");
    assert!(asked > 16 && asked < 200, "{asked} of 64 KiB were taken in");
}

/// A lookup takes this long if the first of several name servers is down.
#[test]
fn name_lookup_may_exceed_the_connect_timeout() {
    let mut sim = simulation(64);
    let log = EventLog::default();
    server(&mut sim, 1, &log);
    sim.client("c", async {
        let mut config = config(Role::Client(String::new()), 1);
        config.transport =
            Arc::new(SimTransport { lookup: Some(5 * SECOND), ..SimTransport::default() });
        let client = start(config, EventLog::default()).await;
        until("connected", 6 * SECOND, || client.is_connected(ServerId(1))).await;
        Ok(())
    });
    sim.run().expect("the server goes on");
}

#[test]
fn silent_connections_are_closed() {
    let mut sim = simulation(64);
    let log = EventLog::default();
    server(&mut sim, 1, &log);
    sim.client("c", async {
        let mut stream = greet(Role::Client(String::new()), Lane::Bulk).await;
        assert!(!closes(&mut stream, SECOND).await, "it is waited for");
        assert!(closes(&mut stream, 2 * SECOND).await, "not for ever");
        let mut silent =
            SimTransport::default().connect("s1:4000", SECOND).await.expect("it listens");
        assert!(!closes(&mut silent, 2 * SECOND).await);
        assert!(closes(&mut silent, 2 * SECOND).await, "nobody greets for ever");
        Ok(())
    });
    sim.run().expect("the server goes on");
}

#[test]
fn forbidden_packets_close_the_connection() {
    let mut sim = simulation(64);
    let log = EventLog::default();
    server(&mut sim, 1, &log);
    sim.client("c", async {
        let message = Packet::Message { message: heartbeat(1), attachment: Attachment::Empty };
        let answer = Packet::Answer { number: 1, answer: Err(CallError::Unknown) };
        let client = || Role::Client(String::new());
        let server = || Role::Server(ServerId(2));
        let mut torn = frame(message.clone());
        torn[4] = 200;
        for (from, bytes) in [
            (client(), frame(message.clone())),
            (client(), frame(answer.clone())),
            (server(), frame(answer)),
            (server(), torn),
            (server(), u32::MAX.to_be_bytes().to_vec()),
        ] {
            let mut stream = greet(from.clone(), Lane::Bulk).await;
            stream.write_all(&bytes).await.expect("it reads");
            assert!(closes(&mut stream, SECOND / 2).await, "{from}: {bytes:?}");
        }
        let mut stranger =
            SimTransport::default().connect("s1:4000", SECOND).await.expect("it listens");
        stranger.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("it reads");
        let mut answer = String::new();
        stranger.read_to_string(&mut answer).await.expect("it is closed in good order");
        assert!(answer.starts_with("HTTP/1.1 421 ") && answer.contains("wrong_port"), "{answer}");
        Ok(())
    });
    sim.run().expect("the server goes on");
    assert!(log.lines().is_empty(), "{:?}", log.lines());
}

/// A server may be restarted in the same process while somebody still holds a handle of the old
/// one.
#[test]
fn close_frees_the_port_for_the_next_server() {
    let mut sim = simulation(64);
    let log = EventLog::default();
    sim.host(host(1), move || {
        let asked = log.clone();
        async move {
            let server = || config(Role::Server(ServerId(1)), 1);
            let first = start(server(), asked.clone()).await;
            let _handle = first.clone();
            until("it is asked", 5 * SECOND, || asked.count("asked") == 1).await;
            first.close().await;
            let _second = start(server(), EventLog::default()).await;
            std::future::pending().await
        }
    });
    sim.client("c", async {
        let client = || Role::Client(String::new());
        let mut stream = greet(client(), Lane::Bulk).await;
        let request = Request::Write(Bytes::from_static(b"x"));
        let call = frame(Packet::Call { number: 1, request });
        stream.write_all(&call).await.expect("it reads");
        assert!(closes(&mut stream, SECOND).await, "the first has ended");
        greet(client(), Lane::Bulk).await;
        Ok(())
    });
    sim.run().expect("the second can listen");
}

/// A server that connects again is heard over its new connection, and the old one is closed.
#[test]
fn newer_connection_of_a_server_replaces_the_older() {
    let mut sim = simulation(64);
    let log = EventLog::default();
    server(&mut sim, 1, &log);
    let heard = log.clone();
    sim.client("c", async move {
        let from = || Role::Server(ServerId(2));
        let mut before = greet(from(), Lane::Consensus).await;
        let mut bulk = greet(from(), Lane::Bulk).await;
        let mut after = greet(from(), Lane::Consensus).await;
        assert!(closes(&mut before, SECOND / 4).await);
        assert!(!closes(&mut bulk, SECOND / 4).await, "another lane");
        let message = Packet::Message { message: heartbeat(9), attachment: Attachment::Empty };
        after.write_all(&frame(message)).await.expect("it reads");
        until("heard", SECOND, || heard.count("S2: AppendEntries") == 1).await;
        Ok(())
    });
    sim.run().expect("the server goes on");
}

/// For client programs whose cluster replicates something other than files.
#[test]
fn connection_proposes_opaque_commands() {
    let mut sim = simulation(64);
    let log = EventLog::default();
    server(&mut sim, 1, &log);
    sim.client("c", async {
        let connection = Connection::open(config(Role::Client(String::new()), 1)).await;
        let connection = connection.expect("a client does not listen");
        let command = Bytes::from_static(b"anything");
        // This call waits for the connection.
        let answered = connection.state_machine_client().propose(command.clone()).await;
        assert_eq!(answered.expect("it is answered with what was asked").answer, command);
        let answered = connection.proposer(ServerId(1)).propose(command.clone()).await;
        assert_eq!(answered.expect("it is connected").answer, command);
        Ok(())
    });
    sim.run().expect("it connects");
}

/// A server that is in nobody's configuration advertises its address when it connects.
#[test]
fn unknown_server_is_reached_at_its_advertised_address() {
    let mut sim = simulation(64);
    let log = EventLog::default();
    let heard = log.clone();
    sim.host(host(1), || async {
        let mut alone = config(Role::Server(ServerId(1)), 1);
        alone.advertise.peers = Some("s1:4000".to_owned());
        let peers = start(alone, EventLog::default()).await;
        let knows = || peers.known().contains(&ServerId(7));
        until("it has connected", 5 * SECOND, knows).await;
        let (address, advertise) = peers.address(ServerId(7)).expect("it is known");
        assert_eq!(address, "s7:4000");
        assert_eq!(advertise.http.as_deref(), Some("http://s7:3007"));
        loop {
            peers.send(ServerId(7), heartbeat(1), Attachment::Empty);
            tokio::time::sleep(SECOND / 50).await;
        }
    });
    sim.client(host(7), async move {
        let mut config = config(Role::Server(ServerId(7)), 1);
        config.advertise.peers = Some("s7:4000".to_owned());
        config.advertise.http = Some("http://s7:3007".to_owned());
        let peers = start(config, heard.clone()).await;
        until("answered", SECOND, || heard.count("S1: AppendEntries") > 0).await;
        assert_eq!(peers.known(), [ServerId(1)]);
        Ok(())
    });
    sim.run().expect("both go on");
}

/// A corrupted server could use up the places of all others.
#[test]
fn addresses_of_impossible_servers_are_not_learned() {
    let mut sim = simulation(64);
    sim.client(host(1), async {
        let peers = start(config(Role::Server(ServerId(1)), 1), EventLog::default()).await;
        until("it has learned one", 5 * SECOND, || peers.known().contains(&ServerId(3))).await;
        assert_eq!(peers.known(), [ServerId(2), ServerId(3)]);
        Ok(())
    });
    sim.client(host(2), async {
        let mut all: Vec<_> = (100..300).map(|id| (ServerId(id), "s2:4000".to_owned())).collect();
        all.push((ServerId(4), format!("{}:4000", "s".repeat(300))));
        all.push((ServerId(3), "s2:4000".to_owned()));
        let mut stream = greet(Role::Server(ServerId(2)), Lane::Consensus).await;
        stream.write_all(&frame(Packet::PeerAddresses(all))).await.expect("it reads");
        closes(&mut stream, SECOND).await;
        Ok(())
    });
    sim.run().expect("both end");
}

/// A machine was replaced, and the settings of the other servers still have its old address.
#[test]
fn server_that_moved_is_reached_where_it_says() {
    let mut sim = simulation(64);
    let log = EventLog::default();
    serve(&mut sim, "new", config(Role::Server(ServerId(2)), 1), &log);
    sim.client(host(1), async {
        let mut config = config(Role::Server(ServerId(1)), 0);
        config.peers = [(ServerId(2), "old:4000".to_owned())].into();
        let peers = start(config, EventLog::default()).await;
        until("it is reached", 5 * SECOND, || peers.is_connected(ServerId(2))).await;
        Ok(())
    });
    sim.run().expect("both go on");
}

/// A server that has moved, and one that is forgotten until it connects again.
#[test]
fn server_address_can_change_and_be_removed() {
    let mut sim = simulation(64);
    let before = EventLog::default();
    let after = EventLog::default();
    for (name, log) in [("old", &before), ("new", &after)] {
        serve(&mut sim, name, config(Role::Server(ServerId(2)), 0), log);
    }
    let old = before.clone();
    let new = after.clone();
    sim.client(host(1), async move {
        let mut config = config(Role::Server(ServerId(1)), 0);
        config.peers = [(ServerId(2), "old:4000".to_owned())].into();
        let peers = Arc::new(start(config, EventLog::default()).await);
        let beating = peers.clone();
        let beat = tokio::spawn(async move {
            loop {
                beating.send(ServerId(2), heartbeat(1), Attachment::Empty);
                tokio::time::sleep(SECOND / 50).await;
            }
        });
        until("the old one hears", SECOND, || !old.lines().is_empty()).await;
        peers.set_address(ServerId(2), "new:4000");
        until("the new one hears", SECOND, || !new.lines().is_empty()).await;
        tokio::time::sleep(SECOND).await;
        let count = old.lines().len();
        tokio::time::sleep(SECOND).await;
        assert_eq!(old.lines().len(), count, "the old one hears no more");
        peers.remove(ServerId(2));
        assert_eq!(peers.known(), [], "it is forgotten");
        // The removed server still runs, and connects again.
        until("it is known again", 3 * SECOND, || peers.known() == [ServerId(2)]).await;
        let address = peers.address(ServerId(2)).map(|(address, _)| address);
        assert_eq!(address.as_deref(), Some("new:4000"), "where the operator said it is");
        beat.abort();
        Ok(())
    });
    sim.run().expect("all go on");
}
