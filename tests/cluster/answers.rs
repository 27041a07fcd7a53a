//! A retried change must get its first answer again. These tests repeat every kind of write of the
//! native client, with every kind of change between its attempts.

use bytes::Bytes;
use jangada::actors::{Client, ClientError, Order, Sandbox, SandboxOptions, Servers};
use jangada::files::{
    Answer, Attributes, CHUNK_BYTES, Command, Completion, Deletion, FeatureLevel, FileStore,
    IdempotencyKey, Multipart, PartLabel, Refusal, Request, Selection, Test,
};
use jangada::storage::{DiskFault, DiskKind};
use jangada_actors::internal::prelude::*;

use crate::support::*;

const KEY: IdempotencyKey = IdempotencyKey { client: 1, serial: 1, fingerprint: 1 };

/// Those that are `large` are uploaded in chunks before their command is sent.
const WRITES: [&str; 14] = [
    "load",
    "large load",
    "append",
    "large append",
    "large put",
    "large append at an offset",
    "copy",
    "rename",
    "attributes",
    "delete",
    "delete each",
    "large part",
    "complete",
    "abort",
];

const OBSTACLES: [&str; 6] =
    ["file limit", "store limit", "file renamed", "upload aborted", "full disks", "session closed"];

/// A cluster with a file, and with an upload that has one part.
struct World<'a> {
    sandbox: &'a Sandbox,
    other: Client,
    upload: Multipart,
}

impl<'a> World<'a> {
    async fn new(sandbox: &'a Sandbox) -> Self {
        let other = client_with_file(sandbox).await;
        let upload = other.begin_multipart("parts", Attributes::default()).await.unwrap();
        let part = other.upload_part(0, None, &mut Bytes::from("part")).await.unwrap();
        other.put_part(&upload, PartLabel::new(1, "one"), part).await.unwrap();
        Self { sandbox, other, upload }
    }

    /// Makes an attempt at a write, and returns all that its caller learns but the index.
    async fn attempt(&self, client: &Client, write: &str) -> Result<String, ClientError> {
        let client = client.with_key(KEY);
        let upload = &self.upload;
        let plain = Attributes::default();
        let size = if write.starts_with("large") { CHUNK_BYTES + 1 } else { 2 };
        let mut bytes = Bytes::from(vec![7; size]);
        let show = |answer: &dyn std::fmt::Debug| format!("{answer:?}");
        Ok(match write.trim_start_matches("large ") {
            "load" => show(&client.load_bytes("new", bytes).await?.answer),
            "append" => show(&client.append_bytes(FILE, bytes).await?.answer),
            "put" => show(&client.when("new", Test::Absent).put_bytes("new", bytes, plain).await?),
            "append at an offset" => {
                let content = client.upload_onto(FILE, None, &mut bytes).await?;
                show(&client.when(FILE, Test::Size(0)).append_staged(FILE, content).await?.answer)
            }
            "copy" => show(&client.copy(FILE, "new", None).await?),
            "rename" => show(&client.rename(FILE, "new").await?),
            "attributes" => show(&client.set_attributes(FILE, plain).await?),
            "delete" => show(&client.delete(FILE).await?),
            "delete each" => show(&client.delete_each(vec![Deletion::new(FILE)]).await?),
            "part" => {
                let content = client.upload_part(4, None, &mut bytes).await?;
                show(&client.put_part(upload, PartLabel::new(2, "two"), content).await?)
            }
            "complete" => {
                let completion = Completion::new(vec![(1, "one".into())]);
                show(&client.complete_multipart(upload, completion).await?)
            }
            "abort" => show(&client.abort_multipart(upload).await?),
            _ => unreachable!("{write}"),
        })
    }

    /// Puts an obstacle in the way of `client`, or removes it as far as that is possible. A write may
    /// have taken away what the obstacle is about.
    async fn set(&self, client: &Client, obstacle: &str, is_there: bool) {
        let other = &self.other;
        let limit = Some(if is_there { 1 } else { 1 << 30 });
        match obstacle {
            "file limit" => drop(other.set_capacity(limit, None, None).await.unwrap()),
            "store limit" => drop(other.set_capacity(None, limit, None).await.unwrap()),
            "file renamed" if is_there => drop(other.rename(FILE, "away").await),
            "file renamed" => drop(other.rename("away", FILE).await),
            "upload aborted" => drop(other.abort_multipart(&self.upload).await),
            "full disks" if is_there => fill_disks(self.sandbox, other).await,
            "full disks" => {
                let free = Order::DiskFault { servers: Servers::All, fault: DiskFault::Free };
                order(self.sandbox, free).await;
            }
            "session closed" if is_there => {
                other.close_session(client.session().await.unwrap()).await.unwrap();
            }
            _ => {}
        }
    }

    async fn state(&self) -> String {
        let uploads = self.other.multiparts(Selection::new(""), None).await.unwrap();
        format!("{:?} {uploads:?}", self.other.list().await.unwrap())
    }
}

/// Leaves the disks with nothing but their reserve.
async fn fill_disks(sandbox: &Sandbox, client: &Client) {
    order(sandbox, Order::DiskFault { servers: Servers::All, fault: DiskFault::Low }).await;
    let nothing = || client.append_bytes("nothing", vec![0; 500]);
    while matches!(nothing().await, Err(ClientError::Refused(_))) {}
}

fn simulated(servers: u64) -> SandboxOptions {
    SandboxOptions { servers, disks: DiskKind::Simulated, ..SandboxOptions::default() }
}

fn for_each_case(test: impl AsyncFn(&World<'_>, &str, &str) + Copy) {
    for (write, obstacle) in WRITES.into_iter().flat_map(|it| OBSTACLES.map(|other| (it, other))) {
        println!("{write}, {obstacle}");
        cluster_of(simulated(1), async |sandbox| {
            test(&World::new(sandbox).await, write, obstacle).await;
        });
    }
}

#[test]
fn a_write_that_was_made_is_not_refused_later() {
    for_each_case(async |world, write, obstacle| {
        let first = world.attempt(&world.sandbox.client(), write).await.unwrap();
        let client = world.sandbox.client();
        world.set(&client, obstacle, true).await;
        let state = world.state().await;
        assert_eq!(world.attempt(&client, write).await.unwrap(), first);
        assert_eq!(world.state().await, state);
    });
}

#[test]
fn a_write_that_was_refused_for_good_is_not_made_later() {
    for_each_case(async |world, write, obstacle| {
        let client = world.sandbox.client();
        world.set(&client, obstacle, true).await;
        let first = world.attempt(&client, write).await;
        world.set(&client, obstacle, false).await;
        let state = world.state().await;
        let again = world.attempt(&client, write).await;
        let says_try_again = match &first {
            Err(ClientError::Refused(refusal)) => !refusal.is_final(),
            first => first.is_err(),
        };
        if says_try_again {
            assert!(matches!(obstacle, "full disks" | "session closed"), "{first:?}");
            again.unwrap();
        } else {
            assert_eq!(format!("{again:?}"), format!("{first:?}"));
            assert_eq!(world.state().await, state);
        }
    });
}

fn at_the_level_of_locks() -> SandboxOptions {
    let older = || FileStore::default().with_level(FeatureLevel::LOCKS);
    SandboxOptions::default().with_state_machine(older)
}

fn needs_level<T>(result: &Result<T, ClientError>) -> bool {
    matches!(result, Err(ClientError::Refused(Refusal::NeedsLevel { .. })))
}

#[test]
fn a_key_that_was_refused_for_the_feature_level_stays_refused_when_that_is_raised() {
    cluster_of(at_the_level_of_locks(), async |sandbox| {
        let client = client_with_file(sandbox).await;
        assert!(needs_level(&client.with_key(KEY).copy(FILE, "copy", None).await));
        client.raise_level(FeatureLevel::ATTRIBUTES).await.unwrap();
        assert!(needs_level(&sandbox.client().with_key(KEY).copy(FILE, "copy", None).await));
        assert_eq!(client.list().await.unwrap().len(), 1);
    });
}

#[test]
fn a_lost_attempt_that_arrives_after_the_feature_level_is_raised_is_not_applied() {
    cluster_of(at_the_level_of_locks(), async |sandbox| {
        let client = client_with_file(sandbox).await;
        let command = Command::DeleteEach { files: vec![Deletion::new(FILE)] };
        let old = leader(sandbox).await;
        order(sandbox, Order::Pause(only(old))).await;
        assert!(needs_level(&client.change(command.clone(), &[]).await));
        order(sandbox, Order::Crash(only(old))).await;
        sandbox.client().raise_level(FeatureLevel::ATTRIBUTES).await.unwrap();
        let session = client.session().await.unwrap();
        let lost = Request { session, serial: 2, acknowledged: 2, command }.encode(&[]);
        let late = sandbox.state_machine_client().propose(lost).await.unwrap();
        assert!(matches!(Answer::decode(&late.answer), Err(Refusal::NeedsLevel { .. })));
        assert_eq!(client.list().await.unwrap().len(), 1);
    });
}

#[test]
fn a_write_whose_answer_is_lost_before_the_disks_fill_up_is_answered() {
    cluster_of(simulated(3), async |sandbox| {
        let client = client_with_file(sandbox).await;
        client.set_timeout(ms(20_000));
        let old = leader(sandbox).await;
        // The followers get the entry, and their leader never learns that.
        order(sandbox, Order::Cut { from: Servers::Followers, to: only(old) }).await;
        let mut appending = std::pin::pin!(append(&client, "once"));
        tokio::time::timeout(ms(20), &mut appending).await.unwrap_err();
        // The client does not go on before the disks are full.
        order(sandbox, Order::Crash(only(old))).await;
        let other = sandbox.client();
        fill_disks(sandbox, &other).await;
        assert_eq!(lines(&other).await.unwrap(), ["once"]);
        appending.await.unwrap();
    });
}
