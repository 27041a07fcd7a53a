//! The simulated users of the S3 API, who work on the same files as all other users.
//!
//! A user generates an [`Operation`]: a request, together with a model of what S3 must do with it
//! in any state of the store. The user [sends](request) the request as an SDK does. It checks the
//! response against the *history*, the sequence of states that the committed log has produced. Some
//! writes are sent again much later, like a retry that was delayed in the network.

mod browsers;
mod buckets;
mod checksum;
mod conditions;
pub(crate) mod crowd;
mod deletes;
mod keys;
mod listings;
mod object;
mod operation;
mod reads;
mod reply;
mod request;
mod settings;
mod tags;
mod uploads;
mod writes;

use jangada_client::AccessKey;
use tokio::time::sleep;

pub(super) use self::object::has_bucket;
use self::operation::Operation;
use self::reply::Reply;
use self::request::{Invocation, Sender};
use super::{names, quotas};
use crate::cluster::Cluster;
use crate::history::Call;
use crate::random::Rng;
use crate::violation::{Check, ensure};

/// One simulated application, which signs its requests with one access key.
struct User<'a> {
    cluster: &'a Cluster,
    rng: &'a mut Rng,
    key: AccessKey,
    /// The writes that are to be sent once more.
    repeats: Vec<Repeat<'a>>,
}

/// A write to be sent again, with the reply that it got the first time.
struct Repeat<'a> {
    call: Call<'a>,
    operation: Operation,
    invocation: Invocation,
    first: Reply,
}

/// Gets an access key, and makes requests of all kinds for some seconds.
pub(crate) async fn user(cluster: &Cluster, rng: &mut Rng) -> Check {
    let end = cluster.now() + rng.millis(2000..10_000);
    let Some(key) = keys::obtain(cluster, rng).await? else { return Ok(()) };
    let longest_pause = *rng.pick(&[5, 100, 500]);
    let mut user = User { cluster, rng, key, repeats: Vec::new() };

    if user.rng.chance(0.7) {
        user.call(buckets::create(names::BUCKET, &user.key)).await?;
        // Applications configure their bucket when they start.
        for _ in 0..user.rng.below(4) {
            let operation = settings::any(user.rng, &cluster.history.latest(), &user.key);
            user.call(operation).await?;
        }
    }

    for _ in 0..user.rng.range(12..48) {
        user.act().await?;
        if cluster.now() > end {
            break;
        }
        sleep(user.rng.millis(0..longest_pause)).await;
    }

    if user.rng.chance(0.7) {
        quotas::lift(cluster, user.rng).await?;
    }

    // Sometimes revoke the key, and then try to use it once more.
    if user.rng.chance(0.2) {
        keys::revoke(cluster, user.rng, &user.key).await?;
        user.act().await?;
    }

    // Resend the remaining writes, while there is time.
    while !user.repeats.is_empty() && cluster.now() < end {
        user.repeat().await?;
    }
    Ok(())
}

impl User<'_> {
    /// Performs one random operation.
    async fn act(&mut self) -> Check {
        // The latest state lets the user choose preconditions, offsets and ranges that are right or
        // nearly right.
        let rng = &mut *self.rng;
        let state = &*self.cluster.history.latest();

        // The width of a range is the weight of its operation. While the bucket is missing, the
        // first arm takes over the low numbers, so that the bucket is soon created.
        let mut operation = match rng.below(132) {
            0..50 if !has_bucket(state, names::BUCKET) => buckets::create(names::BUCKET, &self.key),
            0..16 => writes::put(rng, state),
            16..22 => writes::append(rng, state),
            22..31 => writes::copy(rng, state),
            31..36 => writes::rename(rng, state),
            36..46 => return self.delete().await,
            46..61 => reads::get(rng, state),
            61..64 => reads::attributes(rng, state),
            64..73 => buckets::any(rng, &self.key),
            73..81 => return self.list().await,
            81..88 => return self.upload_in_parts().await,
            88..96 => settings::any(rng, state, &self.key),
            96..104 => tags::any(rng, state),
            104..109 => browsers::get(rng, state),
            109..112 => browsers::post(rng),
            112 => return quotas::impose(self.cluster, rng).await,
            113..115 => return quotas::lift(self.cluster, rng).await,
            115..120 => browsers::preflight(rng, state),
            _ => return self.repeat().await,
        };

        // Now and then, add a mistake for which the request must be refused.
        if operation.request.sender == Sender::Sdk && rng.chance(0.03) {
            operation.spoil(rng);
        }
        self.call(operation).await.map(drop)
    }

    /// Carries out an operation, and checks its outcome. Returns the reply if it has succeeded.
    ///
    /// The run fails if a file changes and no call accounts for that. So the `allow_` methods tell
    /// the history which changes this call may have caused, without requiring them.
    async fn call(&mut self, operation: Operation) -> Check<Option<Reply>> {
        let cluster = self.cluster;
        let request = &operation.request;
        let mut invocation = Invocation::new(self.rng, request, &self.key);
        let call = cluster.history.begin(request.to_string());
        let was_healed = cluster.is_healed();
        let reply = invocation.send(cluster, self.rng, request).await;
        operation.allow_side_effects(&call, invocation.attempts);

        // If the retries have ended without a definite reply, the request may still take effect, at
        // any log index up to `u64::MAX`.
        let Some(reply) = reply else {
            // Once the cluster has healed from its faults, retries must succeed. A request that is
            // sent only once may still fail, because of a concurrent write.
            ensure!(
                !was_healed || invocation.attempts == 1,
                "healed_cluster_answers",
                "{request} keeps failing"
            );
            cluster.count("S3 calls without an answer");
            operation.allow_effect(&call, &self.key.id, u64::MAX);
            return Ok(None);
        };

        cluster.count(if reply.is_success() { "S3 calls answered" } else { "S3 calls refused" });
        match request.sender {
            _ if !reply.last("access-control-allow-origin").is_empty() => {
                cluster.count("S3 preflights allowed");
            }
            Sender::Anybody if reply.is_success() => cluster.count("S3 public reads"),
            Sender::Form { .. } if reply.is_success() => cluster.count("S3 forms stored"),
            _ => {}
        }

        // Check the reply, and keep some writes to send them again later. That is safe only if the
        // store remembers the write's outcome, and the request has an ID that identifies a retry.
        operation.judge(&call, &self.key.id, &reply)?;
        if operation.is_remembered && invocation.has_id() && self.rng.chance(0.4) {
            self.repeats.push(Repeat { call, operation, invocation, first: reply.clone() });
        }
        Ok(if reply.is_success() { Some(reply) } else { None })
    }

    /// Sends an earlier write again. The retry must get the first reply, and must not take effect
    /// again.
    async fn repeat(&mut self) -> Check {
        if self.repeats.is_empty() {
            return Ok(());
        }

        let chosen = self.rng.below(self.repeats.len() as u64) as usize;
        let Repeat { call, operation, mut invocation, first } = self.repeats.swap_remove(chosen);
        let request = &operation.request;
        let earlier_attempts = invocation.attempts;
        let reply = invocation.send(self.cluster, self.rng, request).await;
        operation.allow_side_effects(&call, invocation.attempts - earlier_attempts);
        let Some(reply) = reply else { return Ok(()) };

        self.cluster.count("S3 writes repeated");
        ensure!(
            reply.repeats(&first) || self.is_unverifiable(&reply),
            "retry_gets_first_answer",
            "{request} got {first:?}, and its retry {reply:?}"
        );
        operation.check_applied_once(&self.cluster.history.transitions_since(call.began), &first)
    }

    /// Returns whether a retry was refused because no server can check its signature.
    ///
    /// That happens if the user's key is revoked and the cluster's S3 secret has been rotated. A
    /// server needs the S3 secret with which a key was created to check that key's signatures.
    /// After a rotation, the previous secret is valid only for the keys that were created with it.
    /// For a revoked key, the store no longer records which secret that was.
    fn is_unverifiable(&self, reply: &Reply) -> bool {
        let keys = &self.cluster.history.latest().access_keys;
        let is_revoked = keys.iter().all(|key| key.id != self.key.id);
        is_revoked
            && self.cluster.setup.has_rotated_secret
            && reply.last("Code") == "InvalidAccessKeyId"
    }
}
