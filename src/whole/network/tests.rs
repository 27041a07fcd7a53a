//! These tests check that the simulated network behaves like TCP.

use std::io::ErrorKind;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

/// Returns a network, the interface of a server, and the sockets of a client and of that server.
async fn connected() -> (Network, Interface, Socket, Socket) {
    let network = Network::new(Rng::new(1));
    let interface = network.interface(1);
    let mut listener = interface.bind((ip_of(1), 80).into()).unwrap();
    let client = network.interface(CLIENTS).dial(listener.address).await.unwrap();
    (network, interface, client, listener.connections.recv().await.unwrap().0)
}

#[tokio::test(start_paused = true)]
async fn a_slow_link_carries_all_bytes_in_order_at_its_rate() {
    let (network, _, mut client, mut server) = connected().await;
    let slow = Effect::Slow { delay: Duration::ZERO, bytes_per_ms: 100 };
    let _slow = network.one_way(Hosts::ALL, Hosts::ALL, slow);
    let sent = Rng::new(2).bytes(3_000_000);
    let mut received = Vec::new();
    let began = Instant::now();
    let copy = sent.clone();
    tokio::spawn(async move { client.write_all(&copy).await });
    server.read_to_end(&mut received).await.unwrap();
    assert!(received == sent);
    assert_eq!(began.elapsed().as_secs(), 30);
}

#[tokio::test(start_paused = true)]
async fn a_cut_holds_bytes_back_until_it_ends() {
    let (network, _, mut client, mut server) = connected().await;
    let cut = network.one_way(Hosts::ALL, Hosts::SERVERS, Effect::Cut);
    assert!(timeout(HOUR, client.write_all(&vec![7; 2 << 20])).await.is_err());
    assert!(timeout(HOUR, server.read_u8()).await.is_err());
    drop(cut);
    assert_eq!(server.read_u8().await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_process_that_ends_with_unread_input_resets_its_connections() {
    let (network, interface, mut client, _server) = connected().await;
    client.write_u8(7).await.unwrap();
    interface.close();
    assert_eq!(client.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert_eq!(client.write_u8(7).await.unwrap_err().kind(), ErrorKind::BrokenPipe);
    assert_eq!([CLIENTS, 1].map(|host| network.open_sockets(host)), [1, 0]);
}
