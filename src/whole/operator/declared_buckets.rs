//! A test on the whole-server simulation. The setting `buckets` declares many buckets public, and
//! an administrator runs random commands on each of them between restarts. No restart may change
//! the access to a bucket that exists, or give back access that a command has removed.

use std::rc::Rc;
use std::sync::Arc;

use jangada_archive::internal::MemoryBucket;
use jangada_client::Client;
use jangada_engine::{ClockKind, run};
use jangada_files::BucketChange;
use jangada_raft::ServerId;

use super::disasters::switch_off;
use super::found;
use crate::cluster::Cluster;
use crate::cluster::machine::Signal;
use crate::cluster::waiting::heal;
use crate::journal::Journal;
use crate::network::Network;
use crate::random::Rng;
use crate::setup::Setup;
use crate::violation::{Check, ensure};

const PROPERTY: &str = "revoked_access_stays_revoked";
const BUCKETS: usize = 90;
const RESTARTS: usize = 5;
/// The most commands that a bucket gets between two restarts.
const MAX_COMMANDS: u64 = 7;

/// Which files of a bucket everybody may read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Access {
    Private,
    OneFolder,
    Public,
}

/// The model of one declared bucket.
struct Bucket {
    name: String,
    /// `None` while the bucket is deleted.
    access: Option<Access>,
    /// Whether the last `set` has limited the access to a bucket of this name.
    was_limited: bool,
    /// Whether a `set` has taken away access to the whole bucket, and none has given it back.
    was_revoked: bool,
    /// What has happened to the bucket, for the message of a violation.
    steps: Vec<String>,
}

impl Access {
    fn prefixes(self) -> Vec<String> {
        match self {
            Self::Private => Vec::new(),
            Self::OneFolder => vec!["open/".to_owned()],
            Self::Public => vec![String::new()],
        }
    }
}

impl Bucket {
    fn new(number: usize) -> Self {
        Self {
            name: format!("bucket-{number}"),
            access: Some(Access::Public),
            was_limited: false,
            was_revoked: false,
            steps: Vec::new(),
        }
    }

    async fn run_any_command(&mut self, client: &Client, rng: &mut Rng) {
        if self.access.is_none() {
            client.create_bucket_with(&self.name, &BucketChange::default()).await.unwrap();
            self.access = Some(Access::Private);
            self.steps.push("create".to_owned());
        } else if rng.chance(0.4) {
            client.delete_bucket(&self.name).await.unwrap();
            self.access = None;
            self.steps.push("delete".to_owned());
        } else {
            let access = *rng.pick(&[Access::Private, Access::OneFolder, Access::Public]);
            self.set(client, access).await;
        }
    }

    async fn set(&mut self, client: &Client, access: Access) {
        let mut change = BucketChange::default();
        change.public_read = Some(access.prefixes());
        client.configure_bucket(&self.name, &change).await.unwrap();

        let was_public = self.access == Some(Access::Public);
        self.was_limited = access != Access::Public;
        self.was_revoked = self.was_limited && (was_public || self.was_revoked);
        self.access = Some(access);
        self.steps.push(format!("set {access:?}"));
    }

    /// Removes the mark that release 0.1.2 does not keep on a bucket that a command makes private.
    async fn imitate_old_release(&mut self, client: &Client) {
        let mut change = BucketChange::default();
        change.s3_wording.insert("declaredPublic".to_owned(), String::new());
        client.configure_bucket(&self.name, &change).await.unwrap();
        self.steps.push("unmark".to_owned());
    }

    async fn check_after_restart(&mut self, client: &Client) -> Check {
        let allowed = match self.access {
            Some(access) => vec![access],
            None if self.was_revoked => vec![Access::Private],
            None if self.was_limited => vec![Access::Private, Access::Public],
            None => vec![Access::Public],
        };
        self.steps.push("restart".to_owned());

        let found = client.bucket_details(&self.name).await.unwrap().settings.public_read;
        self.access = allowed.into_iter().find(|access| access.prefixes() == found);
        ensure!(self.access.is_some(), PROPERTY, "after {:?}, {found:?} is public", self.steps);
        Ok(())
    }
}

async fn run_commands(cluster: &Cluster, mut buckets: Vec<Bucket>, rng: &mut Rng) -> Check {
    found(cluster, rng)?;
    heal(cluster, rng).await?;

    for _ in 0..RESTARTS {
        let client = cluster.client(rng);
        for bucket in &mut buckets {
            for _ in 0..rng.below(MAX_COMMANDS + 1) {
                bucket.run_any_command(&client, rng).await;
            }
            if bucket.access == Some(Access::Private) && rng.chance(0.3) {
                bucket.imitate_old_release(&client).await;
            }
        }

        let signal = *rng.pick(&[Signal::Terminate, Signal::Kill]);
        drop(cluster.any_machine(rng).stop(signal).await);
        heal(cluster, rng).await?;
        for bucket in &mut buckets {
            bucket.check_after_restart(&client).await?;
        }
    }
    switch_off(cluster).await;
    Ok(())
}

#[test]
fn no_restart_publishes_what_a_command_has_kept_private() {
    let main = async {
        let rng = &mut Rng::new(1);
        let buckets = Vec::from_iter((0..BUCKETS).map(Bucket::new));
        let mut setup = Setup::random(rng);
        setup.founders = vec![ServerId(1)];
        setup.init_level = None;
        setup.has_archive = false;
        setup.declare_public(buckets.iter().map(|bucket| bucket.name.as_str()));

        let journal = Rc::new(Journal::new(None));
        let network = Network::new(rng.fork());
        let cluster =
            Cluster::new(setup, network, journal.clone(), |_, _| Arc::new(MemoryBucket::default()));
        journal.outcome_of(Box::pin(run_commands(&cluster, buckets, rng))).await
    };
    assert_eq!(run(ClockKind::Virtual, main).unwrap().violation, None);
}
