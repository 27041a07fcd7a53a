//! All cluster tests share these helpers: a sandbox in virtual time, servers by number, and one
//! file to append to.

use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use jangada::actors::{
    Client, ClientError, ClientResponse, ClockKind, Condition, EventKind, Order, Sandbox,
    SandboxOptions, ServerStatus, Servers, StateMachine, run,
};
use jangada::files::{Answer, Command};
use jangada::raft::{Index, RoleKind, ServerId};
use tokio::task::{JoinHandle, spawn_local, unconstrained};

/// The file that tests append to.
pub(crate) const FILE: &str = "journal";

/// Runs `test` on five servers with seed 0, in virtual time.
pub(crate) fn cluster(test: impl AsyncFnOnce(&Sandbox)) {
    cluster_of(SandboxOptions::default(), test);
}

/// Runs `test` on these servers, in virtual time, and checks that no invariant was violated.
pub(crate) fn cluster_of(options: SandboxOptions, test: impl AsyncFnOnce(&Sandbox)) {
    run(ClockKind::Virtual, async {
        let sandbox = Sandbox::start(options).unwrap();
        test(&sandbox).await;
        assert_sound(&sandbox).await;
        sandbox.end().await;
    })
    .unwrap();
}

/// Checks that the monitor has found nothing, and that every running server answers: one whose
/// actor has panicked does not.
pub(crate) async fn assert_sound(sandbox: &Sandbox) {
    if let Some(violation) = sandbox.violation() {
        panic!("{violation}");
    }
    for server in sandbox.status().await.unwrap().servers {
        let runs = matches!(server.condition, Condition::Running | Condition::Paused);
        assert_eq!(runs, server.role.is_some(), "{} died: {server:?}", server.id);
    }
}

pub(crate) fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

pub(crate) fn only(server: ServerId) -> Servers {
    Servers::Only(vec![server])
}

pub(crate) async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Gives an order, which must be carried out.
pub(crate) async fn order(sandbox: &Sandbox, order: Order) {
    let text = order.to_string();
    sandbox.order(order).await.unwrap_or_else(|error| panic!("{text}: {error}"));
}

/// Returns the leader, which must be elected within two seconds.
pub(crate) async fn leader(sandbox: &Sandbox) -> ServerId {
    sandbox.wait_for_leader(ms(2000)).await.expect("a leader within two seconds")
}

/// Returns the leader after `old`, which must be elected within two seconds.
pub(crate) async fn leader_after(sandbox: &Sandbox, old: ServerId) -> ServerId {
    for _ in 0..2000 {
        match sandbox.leader() {
            Some(leader) if leader != old => return leader,
            _ => sleep(ms(1)).await,
        }
    }
    panic!("{old} leads for two seconds, or nobody");
}

/// Returns every server except these.
pub(crate) fn others(sandbox_of: u64, but: &[ServerId]) -> Vec<ServerId> {
    (1..=sandbox_of).map(ServerId).filter(|id| !but.contains(id)).collect()
}

pub(crate) async fn server(sandbox: &Sandbox, id: ServerId) -> ServerStatus {
    sandbox.status().await.unwrap().server(id).cloned().expect("a server of this number")
}

/// Returns how often a server was elected so far.
pub(crate) fn elections(sandbox: &Sandbox) -> usize {
    let elected =
        |kind: &EventKind| matches!(kind, EventKind::Became { role: RoleKind::Leader, .. });
    sandbox.events().latest(usize::MAX).iter().filter(|event| elected(&event.kind)).count()
}

/// Returns a client, after it has created [`FILE`].
pub(crate) async fn client_with_file(sandbox: &Sandbox) -> Client {
    let client = sandbox.client();
    client.load_bytes(FILE, "").await.unwrap();
    client
}

/// Appends a line to [`FILE`].
pub(crate) async fn append(client: &Client, line: &str) -> Result<ClientResponse, ClientError> {
    client.append_bytes(FILE, format!("{line}\n")).await
}

/// Appends a line while the test goes on.
pub(crate) fn begin_append(
    client: &Client,
    line: &str,
) -> JoinHandle<Result<ClientResponse, ClientError>> {
    let client = client.clone();
    let line = line.to_owned();
    spawn_local(async move { append(&client, &line).await })
}

/// Returns the lines of [`FILE`].
pub(crate) async fn lines(client: &Client) -> Result<Vec<String>, ClientError> {
    let content = client.read_bytes(FILE).await?;
    Ok(std::str::from_utf8(&content).unwrap().lines().map(str::to_owned).collect())
}

/// Begins `count` calls at the same time: all of them are on their way before the first is handled.
pub(crate) async fn at_once<T: 'static, F: Future<Output = T> + 'static>(
    count: usize,
    call: impl Fn() -> F,
) -> Vec<JoinHandle<T>> {
    let mut calls: Vec<Pin<Box<dyn Future<Output = T>>>> = Vec::with_capacity(count);
    calls.extend((0..count).map(|_| Box::pin(unconstrained(call())) as _));
    std::future::poll_fn(|context| {
        let begin = |mut call: Pin<Box<dyn Future<Output = T>>>| match call.as_mut().poll(context) {
            Poll::Ready(value) => spawn_local(std::future::ready(value)),
            Poll::Pending => spawn_local(call),
        };
        Poll::Ready(std::mem::take(&mut calls).into_iter().map(begin).collect())
    })
    .await
}

/// Waits until this many servers run, have applied the same entries, and have the same state.
pub(crate) async fn assert_converges(sandbox: &Sandbox, servers: usize) {
    let mut states = Vec::new();
    for _ in 0..500 {
        states = sandbox.states().await.unwrap();
        let equal =
            |pair: &[(_, Index, [u8; 32])]| (pair[0].1, pair[0].2) == (pair[1].1, pair[1].2);
        if states.len() == servers && states.windows(2).all(equal) {
            return;
        }
        sleep(ms(10)).await;
    }
    panic!("the servers have not come to one state in five seconds: {states:?}");
}

/// A state machine that only counts. Its answers are ones that the client of the file store can
/// decode.
#[derive(Default)]
pub(crate) struct Tally(u64);

impl StateMachine for Tally {
    fn apply(&mut self, index: Index, _: &Bytes) -> Bytes {
        self.0 += 1;
        encode(Answer::SessionOpened { session: index.0 })
    }

    fn query(&self, _: &Bytes) -> Bytes {
        encode(Answer::SessionOpened { session: self.0 })
    }

    fn digest(&self) -> [u8; 32] {
        let mut digest = [0; 32];
        digest[..8].copy_from_slice(&self.0.to_le_bytes());
        digest
    }

    fn describe(&self, _: &Bytes) -> String {
        "command".to_owned()
    }
}

fn encode(answer: Answer) -> Bytes {
    postcard::to_stdvec(&Ok::<_, jangada::files::Refusal>(answer)).unwrap().into()
}

/// A command for a [`Tally`].
pub(crate) fn any_command() -> Command {
    Command::Delete { file: String::new() }
}
