//! Tests what clients do when the leader's computer vanishes: nothing more arrives, and no
//! connection is closed.

use super::*;

/// Takes everything for the vanished server, and delivers nothing.
struct Around {
    wire: Wire,
    vanished: Arc<OnceLock<ServerId>>,
}

impl Around {
    fn works(&self, to: ServerId) -> bool {
        self.vanished.get().is_none_or(|vanished| ![self.wire.from, to].contains(vanished))
    }
}

impl PeerTransport for Around {
    fn message(&self, to: ServerId, message: Message, attachment: Attachment) {
        if self.works(to) {
            self.wire.message(to, message, attachment);
        }
    }

    fn audit(&self, _: ServerId, _: Audit) {}

    fn call(&self, to: ServerId, number: u64, request: Request) -> Result<(), CallError> {
        if self.works(to) { self.wire.call(to, number, request) } else { Ok(()) }
    }
}

/// Runs a test with the followers of a leader, and a function that makes it vanish and returns
/// when the next is elected.
fn with_followers(test: impl AsyncFn(&[Replica], &dyn Fn() -> JoinHandle<Instant>) + Copy) {
    for seed in 0..8 {
        with_hub(async |hub| {
            let vanished = Arc::<OnceLock<_>>::default();
            let start = |id: ServerId| {
                let identity = Identity { cluster: Uuid::from_u128(7), server: id };
                let disk = Box::new(new_disk(&VOTERS));
                let server = Replica::start(ReplicaOptions::new(identity, 10 * seed + id.0, disk));
                let server = server.unwrap();
                let wire = Wire { from: id, hub: hub.clone() };
                hub.0.lock().unwrap().insert(id, server.handle());
                server.connect(Arc::new(Around { wire, vanished: vanished.clone() }));
                server
            };
            let mut servers = Vec::from(VOTERS.map(start));
            until(servers[0].clock(), "a leader", async || leader(&servers).is_some()).await;
            let old = leader(&servers).unwrap();
            servers.retain(|server| server.id() != old);
            let vanish = || {
                vanished.set(old).unwrap();
                let mut leader = servers[0].handle().0.leader.subscribe();
                actix_rt::spawn(async move {
                    leader.wait_for(|it| it.is_some_and(|it| it != old)).await.unwrap();
                    Instant::now()
                })
            };
            test(&servers, &vanish).await;
        });
    }
}

#[test]
fn requests_at_followers_go_on_as_soon_as_another_leads() {
    with_followers(async |followers, vanish| {
        let [one, other, idle] = [0, 1, 1].map(|place| followers[place].handle().client());
        for (client, name) in [(&one, "one"), (&other, "other"), (&idle, "idle")] {
            client.load_bytes(name, "").await.unwrap();
        }
        let elected = vanish();
        let upload = vec![7; 2 * CHUNK_BYTES];
        let (small, large, read) = tokio::join!(
            one.append_bytes("one", "once"),
            other.load_bytes("upload", upload),
            one.read_bytes("idle"),
        );
        small.unwrap();
        large.unwrap();
        read.unwrap();
        // It has not seen a request fail.
        idle.append_bytes("idle", "later").await.unwrap();
        let waited = elected.await.unwrap().elapsed();
        assert!(waited <= Duration::from_millis(5), "{waited:?}");
        assert_eq!(one.read_bytes("one").await.unwrap(), "once");
    });
}

#[test]
fn write_that_must_not_be_repeated_is_given_up_when_another_leads() {
    with_followers(async |followers, vanish| {
        let client = followers[0].handle().state_machine_client();
        client.propose(jangada_files::open_session()).await.unwrap();
        let elected = vanish();
        let lost = client.propose(jangada_files::open_session()).await;
        assert_eq!(lost, Err(crate::RequestError::Unknown));
        client.propose(jangada_files::open_session()).await.unwrap();
        let waited = elected.await.unwrap().elapsed();
        assert!(waited < Duration::from_millis(150), "{waited:?}");
    });
}

/// A second copy would only make a slow leader slower.
#[test]
fn write_is_not_repeated_while_its_server_leads() {
    with_hub(async |hub| {
        let (leads, others) = three_led(&hub).await;
        let client = others[0].handle().client();
        client.load_bytes("a", "").await.unwrap();
        let before = seen(&leads).await.raft.last_log.index;
        let latency = Duration::from_secs(2);
        for server in others.iter().chain([&leads]) {
            server.running.machine.do_send(crate::messages::SetApplyDelay(Some(latency)));
        }
        client.append_bytes("a", "once").await.unwrap();
        assert_eq!(seen(&leads).await.raft.last_log.index, before.next());
    });
}
