//! Nothing keeps running after a sandbox has ended.

use std::cell::Cell;
use std::io::{self, Write};
use std::rc::Rc;

use bytes::Bytes;
use jangada::actors::{
    ClockKind, Order, OrderError, Sandbox, SandboxOptions, Servers, StateMachine, run,
};
use jangada::files::FileStore;
use jangada::raft::{Index, ServerId};

use crate::support::*;

/// A trace that tells when its last writer is gone: every server, the network and the supervisor
/// hold it.
struct DropFlag(Rc<Cell<bool>>);

impl Write for DropFlag {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for DropFlag {
    fn drop(&mut self) {
        self.0.set(true);
    }
}

fn options_with_drop_flags() -> (SandboxOptions, Rc<Cell<bool>>, Rc<()>) {
    let gone = Rc::new(Cell::new(false));
    let machines = Rc::new(());
    let trace: Box<dyn Write> = Box::new(DropFlag(gone.clone()));
    let token = machines.clone();
    let options = SandboxOptions { trace: Some(trace), ..SandboxOptions::default() };
    let options = options.with_state_machine(move || {
        let _kept_by_the_factory = &token;
        FileStore::default()
    });
    (options, gone, machines)
}

#[test]
fn end_stops_all_actors() {
    let troubles: [&[Order]; 4] = [
        &[],
        &[Order::Pause(Servers::Leader), Order::DiskStall(Servers::All)],
        &[Order::Speed { servers: Servers::All, latency: ms(3_600_000) }],
        &[Order::Delay {
            from: Servers::All,
            to: Servers::All,
            latency: ms(3_600_000),
            jitter: ms(0),
        }],
    ];
    for trouble in troubles {
        run(ClockKind::Virtual, async {
            let (options, gone, machines) = options_with_drop_flags();
            let sandbox = Sandbox::start(options).unwrap();
            let client = client_with_file(&sandbox).await;
            for trouble in trouble {
                order(&sandbox, trouble.clone()).await;
            }
            let write = begin_append(&client, "late");
            sleep(ms(100)).await;
            drop(client);
            let ended = tokio::time::Instant::now();
            sandbox.end().await;
            drop(sandbox);
            // A pending call is answered.
            let _ = write.await.unwrap();
            sleep(ms(1)).await;
            assert!(gone.get(), "something still holds the recorder after {trouble:?}");
            assert_eq!(Rc::strong_count(&machines), 1, "the supervisor is still there");
            assert!(ended.elapsed() < ms(6000));
        })
        .unwrap();
    }
}

#[test]
fn dropping_the_sandbox_stops_all_actors() {
    run(ClockKind::Virtual, async {
        let (options, gone, machines) = options_with_drop_flags();
        let sandbox = Sandbox::start(options).unwrap();
        leader(&sandbox).await;
        drop(sandbox);
        sleep(ms(1)).await;
        assert!(gone.get());
        assert_eq!(Rc::strong_count(&machines), 1);
    })
    .unwrap();
}

/// A state machine that can be counted.
struct Counted {
    _token: Rc<()>,
}

impl StateMachine for Counted {
    fn apply(&mut self, _: Index, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn digest(&self) -> [u8; 32] {
        [0; 32]
    }
}

#[test]
fn crashed_servers_are_dropped() {
    let token = Rc::new(());
    let copies = token.clone();
    let machine = move || Counted { _token: copies.clone() };
    cluster_of(SandboxOptions::default().with_state_machine(machine), async |sandbox| {
        leader(sandbox).await;
        for _ in 0..10 {
            order(sandbox, Order::Crash(Servers::All)).await;
            order(sandbox, Order::Recover(Servers::All)).await;
            sleep(ms(1)).await;
        }
        // This test and the factory have two more.
        assert_eq!(Rc::strong_count(&token), 5 + 2);
    });
}

#[test]
fn ended_sandbox_refuses_calls() {
    run(ClockKind::Virtual, async {
        let sandbox = Sandbox::start(SandboxOptions::default()).unwrap();
        let client = client_with_file(&sandbox).await;
        assert_eq!(format!("{:?}", (&sandbox, &client)), "(Sandbox { .. }, Client { .. })");
        sandbox.end().await;
        let asked = tokio::time::Instant::now();
        assert!(append(&client, "too late").await.is_err());
        assert!(asked.elapsed() < ms(100), "a client of an ended sandbox waits");
    })
    .unwrap();
    assert_eq!(OrderError::Ended.to_string(), "the sandbox has ended");
    assert_eq!(OrderError::Running(ServerId(3)).to_string(), "S3 is already running");
}
