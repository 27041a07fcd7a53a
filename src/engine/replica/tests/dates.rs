//! Tests when a server tells its date to the others.

use super::*;

/// Counts the dates that it is given, and delivers nothing.
#[derive(Default)]
struct Listener(AtomicU64);

impl PeerTransport for Listener {
    fn message(&self, _: ServerId, _: Message, _: Attachment) {}

    fn audit(&self, _: ServerId, _: Audit) {}

    fn call(&self, _: ServerId, _: u64, _: Request) -> Result<(), CallError> {
        Err(CallError::Unreachable)
    }

    fn tell_date(&self, _: Duration) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// An election takes less time than the pause between two broadcasts.
#[test]
fn a_date_that_was_told_before_the_server_was_connected_is_not_lost() {
    with_hub(async |_| {
        let identity = Identity { cluster: Uuid::from_u128(7), server: VOTERS[0] };
        let mut options = ReplicaOptions::new(identity, 1, Box::new(new_disk(&VOTERS)));
        options.machine =
            Rc::new(|| Box::new(FileStore::default().with_level(FeatureLevel::NEWEST)));
        let server = Replica::start(options).unwrap();
        server.clock().sleep(Duration::from_millis(500)).await;

        let listener = Arc::new(Listener::default());
        server.connect(listener.clone());
        assert_eq!(listener.0.load(Ordering::Relaxed), 1);
    });
}
