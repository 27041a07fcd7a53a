//! Simulated programs that compete for a few locks through the production HTTP client, and make
//! *fenced* changes, which require a lock's token.
//!
//! Two checks together show that no two programs believe at once that they hold a lock, unless
//! somebody breaks it on purpose:
//!
//! - A lock is granted only while its name is free.
//! - No lock expires while its *guard*, the client's `Lock` value, considers it held.
//!
//! In addition, a token must be the index of the entry that granted the lock.
//!
//! The checks use the *history*, the simulation's record of the store. A `State` is the store after
//! one log entry, and a `Transition` is the step from one state to the next. A lock is a file in
//! the store, whose content is the value that its holder has supplied.
//!
//! A `Call` matches the outcome of one client operation with the history since the operation began:
//!
//! - `saw` requires a state that explains a read or a refusal.
//! - `changed` requires a transition that has made an acknowledged change.
//! - `may_change` permits one transition without requiring it, and `may_change_many` any number.
//!   The run fails if a file changes and no call accounts for that.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::rc::Rc;
use std::time::Duration;

use jangada_client::internal::api::MAX_VALUE_BYTES;
use jangada_client::internal::prelude::*;
use jangada_client::{Client, Content, Error, Holder, Lock, Precondition};
use jangada_engine::Loss;
use jangada_files::LockToken;
use tokio::time::{Instant, sleep, timeout};

use super::names;
use crate::cluster::Cluster;
use crate::history::{Call, File, State, Transition};
use crate::random::Rng;
use crate::violation::{Check, ensure};

/// The names of the locks. The first is listed twice, so that it is drawn more often.
const NAMES: [&str; 3] = ["locks/master", "locks/master", "locks/é ?"];
/// How long a program keeps asking for locks.
const STAY: Duration = Duration::from_secs(8);
/// How long a healthy cluster may keep a lock beyond its TTL.
const LATENESS: Duration = Duration::from_secs(3);
/// How often a program checks whether an abandoned lock has expired.
const TICK: Duration = Duration::from_millis(500);

/// The fencing tokens that programs have received. A run may replace its cluster after a disaster,
/// so there are two such sets: `Cluster::shared` returns the tokens of the current cluster, and
/// `Cluster::lasting` the tokens of all clusters of the run.
#[derive(Default)]
struct Tokens(RefCell<BTreeSet<LockToken>>);

/// A simulated program that repeatedly takes the lock `name`.
struct Program<'a> {
    cluster: &'a Cluster,
    rng: Rng,
    client: Client,
    name: &'a str,
    ttl: Duration,
}

/// Lets two programs compete for one lock. Other instances of this activity may run concurrently,
/// and often want the same lock.
pub(crate) async fn rivals(cluster: &Cluster, rng: &mut Rng) -> Check {
    let name = if rng.chance(0.1) { names::name(rng) } else { names::one_of(rng, &NAMES) };
    let [first, second] = [rng.fork(), rng.fork()].map(|mut rng| {
        let client = cluster.client(&mut rng).with_timeout(rng.millis(1000..8000));
        Program { cluster, client, name: &name, ttl: rng.millis(1000..4000), rng }.run()
    });
    tokio::try_join!(biased; first, second).map(drop)
}

impl Program<'_> {
    /// Takes and gives up the lock a few times. After each turn, either writes with an old token or
    /// observes who holds the lock.
    async fn run(mut self) -> Check {
        let end = self.cluster.now() + STAY;
        for _ in 0..self.rng.range(1..5) {
            sleep(self.rng.millis(0..300)).await;
            if let Some(lock) = self.acquire().await? {
                self.hold(lock).await?;
            }

            // `lasting` includes the tokens of clusters that a disaster has destroyed.
            let tokens = Vec::from_iter(self.cluster.lasting::<Tokens>().0.borrow().clone());
            if !tokens.is_empty() && self.rng.chance(0.6) {
                // Use any earlier token, like a holder that was paused and has not noticed the loss
                // of its lock.
                let token = *self.rng.pick(&tokens);
                self.write_fenced(token).await?;
            } else {
                self.observe().await?;
            }
            if self.cluster.now() > end {
                break;
            }
        }
        Ok(())
    }

    /// Tries to take the lock, and checks the outcome against the history. Returns `None` if the
    /// call has failed.
    async fn acquire(&mut self) -> Check<Option<Lock>> {
        let Self { cluster, name, ttl, .. } = *self;
        let value = self.rng.uuid().to_string();
        let replaces = self.rng.chance(0.1);
        let longest_wait = self.rng.millis(0..6000);
        let wait = if self.rng.chance(0.7) { longest_wait } else { Duration::ZERO };
        let call = cluster.history.begin(format!("locking `{name:.60}` as {value}"));
        let taken = if replaces {
            // Unlike `lock`, `announce` replaces any file that has the name.
            self.client.announce(name, &value, ttl).await
        } else {
            self.client.lock(name, &value, ttl, wait).await
        };
        let outcome = taken.as_ref().map(Lock::token);
        self.note(&call, outcome)?;

        // A granted lock must come from the entry that its token names. A call that has definitely
        // failed must not hold the lock. The random `value` identifies this call's lock file.
        let is_own = move |file: &File| {
            file.content == value && file.lock.is_some_and(|lock| lock.ttl == ttl)
        };
        match outcome {
            Ok(token) => {
                call.changed(token, |transition| {
                    let Transition { before, after, .. } = transition;
                    if after.index != token.index() || !transition.changes_exactly([name]) {
                        return false;
                    }
                    let may_take = replaces || before.file(name).is_none();
                    let is_taken =
                        after.file(name).is_some_and(|file| is_own(file) && has_token(file, token));
                    may_take && is_taken
                })?;
                record(cluster, token)?;
            }
            Err(Error::Unknown(_)) => {}
            Err(error) => {
                let is_held = cluster.history.latest().file(name).is_some_and(&is_own);
                ensure!(!is_held, "failed_call_holds_no_lock", "`{name}` was taken, but: {error}");
                call.saw(error, |state| match error.code() {
                    "lock_held" => state.file(name).is_some(),
                    "name_exists" => state.file(name).is_some_and(|it| it.lock.is_none()),
                    _ => true,
                })?;
            }
        }

        // One call may take the lock several times: if an attempt has taken the lock, and the lock
        // has ended since, a retry takes it again. So allow any number of such transitions. Unless
        // the call was refused, they may even come after it has returned, because a retry can be
        // delayed in the network.
        let is_refused = !matches!(outcome, Ok(_) | Err(Error::Unknown(_)));
        let name = name.to_owned();
        call.may_change_many(is_refused, move |changed, before, after| {
            changed == name && (replaces || before.is_none()) && after.is_some_and(&is_own)
        });
        Ok(taken.ok())
    }

    /// Works under a lock for a while, and then abandons, drops or releases it.
    async fn hold(&mut self, lock: Lock) -> Check {
        let history = &self.cluster.history;
        let token = lock.token();

        for _ in 0..self.rng.below(3) {
            self.write_fenced(token).await?;
            if let Ok(loss) = timeout(self.rng.millis(0..2500), lock.lost()).await {
                self.cluster.note(format_args!("{token} is lost: {loss}"));
                self.cluster.count("locks lost");
                // The guard may report that the lock is gone only if it has really ended. The other
                // reasons for a loss are not checked.
                let is_justified = loss != Loss::Gone || self.has_ended(token);
                ensure!(
                    is_justified,
                    "lock_is_kept",
                    "{token} is held, and its guard says: {loss}"
                );
                break;
            }
        }

        // The guard must stop considering the lock held at its own deadline.
        let guard_deadline = lock.deadline();
        let is_late = lock.is_held() && Instant::now() >= guard_deadline;
        ensure!(!is_late, "one_holder_at_a_time", "the guard holds {token} beyond its deadline");

        // Give up the lock in one of three ways. `abandon` only stops renewing the lock, so that it
        // must expire. Dropping the guard releases the lock, but with an unknown outcome. `release`
        // reports its outcome.
        let call = history.begin(format!("releasing {token}"));
        let releases = move |transition: &Transition| {
            let mut deleted = transition.names.iter().filter_map(|name| transition.deletes(name));
            deleted.any(|file| has_token(file, token))
        };
        match self.rng.below(5) {
            0 => {
                lock.abandon();
                self.await_expiry(token).await?;
            }
            1 => {
                call.may_change(releases);
                drop(lock);
            }
            _ => self.check_fenced(&call, token, &lock.release().await, releases)?,
        }

        check_belief(self.cluster, token, self.ttl, guard_deadline)
    }

    /// Waits for an abandoned lock to expire, which it must within its TTL plus `LATENESS`. Only
    /// the time in which the cluster is healthy and free of faults counts towards that deadline.
    /// After `4 * STAY` in total, stops waiting without a violation.
    async fn await_expiry(&self, token: LockToken) -> Check {
        let began = Instant::now();
        let mut healed_for = Duration::ZERO;
        while !self.has_ended(token) && began.elapsed() < 4 * STAY {
            let is_overdue = healed_for > self.ttl + LATENESS;
            ensure!(!is_overdue, "abandoned_lock_expires", "{token} outlives its {:?}", self.ttl);
            if self.cluster.is_healed() {
                healed_for += TICK;
            }
            sleep(TICK).await;
        }
        Ok(())
    }

    /// Makes a random change that requires the lock with this token, and checks the outcome.
    async fn write_fenced(&mut self, token: LockToken) -> Check {
        let name = names::name(&mut self.rng);
        let bytes = names::content(&mut self.rng);
        let client = self.client.if_lock(token);
        let content = Content::from_bytes(bytes.clone());
        let verb = *self.rng.pick(&["put", "put", "append", "delete"]);
        let always = Precondition::Always;
        let call = self.cluster.history.begin(format!("{verb} `{name:.60}` if {token}"));
        let outcome = match verb {
            "put" => client.put(&name, &content, always, |_| {}).await.map(drop),
            "append" => client.append(&name, &content, always, |_| {}).await.map(drop),
            _ => client.delete(&name, always).await.map(drop),
        };
        self.cluster.count(if outcome.is_ok() {
            "fenced changes made"
        } else {
            "fenced changes failed"
        });

        self.check_fenced(&call, token, &outcome, move |transition| match verb {
            "put" => transition.writes(&name, &bytes).is_some(),
            "append" => {
                let Some(old) = transition.before.file(&name) else { return false };
                let Some(new) = transition.after.file(&name) else { return false };
                transition.changes_exactly([&name])
                    && new.content.strip_suffix(&*bytes) == Some(&old.content)
            }
            _ => transition.deletes(&name).is_some(),
        })
    }

    /// Checks the outcome of a change that may take effect only while the lock with this token is
    /// held. `is_meant` recognizes the change's transition.
    fn check_fenced(
        &self,
        call: &Call<'_>,
        token: LockToken,
        outcome: &Result<(), Error>,
        is_meant: impl Fn(&Transition) -> bool + 'static,
    ) -> Check {
        self.note(call, outcome.as_ref())?;

        // A token from an earlier cluster of the run is never valid. `shared` has only the tokens
        // of the current cluster.
        let is_from_this_cluster = self.cluster.shared::<Tokens>().0.borrow().contains(&token);

        // The change must be applied while the lock exists, and so at the latest by the entry that
        // ends the lock.
        let last_valid_index = end_of(self.cluster, token).map_or(u64::MAX, |end| end.index);
        let is_fenced = move |transition: &Transition| {
            is_from_this_cluster
                && transition.after.index <= last_valid_index
                && name_of(&transition.before, token).is_some()
                && is_meant(transition)
        };

        match outcome {
            Ok(()) => call.changed(outcome, is_fenced)?,
            Err(Error::Unknown(_)) => call.may_change(is_fenced),
            Err(error) if error.code() == "lock_lost" => {
                let is_lost = !is_from_this_cluster || self.has_ended(token);
                ensure!(is_lost, "lock_is_kept", "{token} is held, and a server says: {error}");
            }
            Err(_) => {}
        }
        Ok(())
    }

    /// Reads the lock's holder, and then waits a while for the next holder. Checks both responses.
    async fn observe(&mut self) -> Check {
        let history = &self.cluster.history;
        let name = self.name;
        let has_holder = |state: &State, holder: Option<&Holder>| {
            let found = state.file(name).and_then(|file| {
                let value = &file.content[..file.content.len().min(MAX_VALUE_BYTES)];
                Some(Holder::new(name.to_owned(), value, file.lock?.token, file.lock?.ttl))
            });
            found.as_ref() == holder
        };

        let call = history.begin(format!("reading the holder of `{name:.60}`"));
        let holder = self.client.holder(name).await;
        self.note(&call, holder.as_ref())?;
        let Ok(holder) = holder else { return Ok(()) };
        call.saw(&holder, |state| has_holder(state, holder.as_ref()))?;

        let call = history.begin(format!("waiting for the next holder of `{name:.60}`"));
        let known = holder.map(|it| it.token);
        let next = timeout(self.rng.millis(0..3000), self.client.next_holder(name, known)).await;
        let Ok(next) = next else { return Ok(()) };
        self.note(&call, next.as_ref())?;
        let Ok(next) = next else { return Ok(()) };
        // The next holder must have another token, unless the known holder's lock has ended.
        let is_new = known.is_none_or(|known| known != next.token || self.has_ended(known));
        call.saw(&next, |state| is_new && has_holder(state, Some(&next)))
    }

    /// Returns whether the lock with this token has been deleted, replaced or renamed, or has
    /// expired.
    fn has_ended(&self, token: LockToken) -> bool {
        end_of(self.cluster, token).is_some()
    }

    /// Writes the outcome of a call to the trace. An error that only a faulty server can cause is a
    /// violation.
    fn note(&self, call: &Call<'_>, outcome: Result<impl Debug + Copy, &Error>) -> Check {
        self.cluster.note(format_args!("{}: {:.300}", call.what, format!("{outcome:?}")));
        let is_invalid = matches!(outcome, Err(Error::InvalidResponse { .. } | Error::Damaged(_)));
        ensure!(!is_invalid, "client_accepts_the_answer", "{}: {outcome:?}", call.what);
        Ok(())
    }
}

/// Records a newly granted token, which must be unique within the run.
///
/// A token consists of a cluster ID and a log index. After a disaster, the new cluster may have the
/// same ID as an earlier one. Its tokens must then have higher indexes than all tokens of that
/// earlier cluster, so that no former holder seems newer than the current one.
pub(super) fn record(cluster: &Cluster, token: LockToken) -> Check {
    let of_run = cluster.lasting::<Tokens>();
    let of_cluster = cluster.shared::<Tokens>();
    let mut of_run = of_run.0.borrow_mut();
    let mut of_cluster = of_cluster.0.borrow_mut();

    for old in of_run.difference(&of_cluster).filter(|old| old.cluster() == token.cluster()) {
        ensure!(old.index() < token.index(), "tokens_grow", "{token} is given out after {old}");
    }

    let is_new = of_run.insert(token);
    ensure!(is_new, "tokens_grow", "{token} is given out twice");
    of_cluster.insert(token);
    cluster.count("locks taken");
    Ok(())
}

/// Returns the first state in which the lock with this token was deleted, replaced, renamed or
/// expired. Returns `None` while the lock is held.
pub(super) fn end_of(cluster: &Cluster, token: LockToken) -> Option<Rc<State>> {
    let states = cluster.history.states_since(token.index());
    // In the first state, the lock has just been granted. It ends in the first state in which the
    // token is no longer on a file of the same name.
    states.iter().find(|state| name_of(state, token) != name_of(&states[0], token)).cloned()
}

/// Checks that a lock has not expired before `guard_deadline`, until which its guard considered it
/// held.
pub(super) fn check_belief(
    cluster: &Cluster,
    token: LockToken,
    ttl: Duration,
    guard_deadline: Instant,
) -> Check {
    let Some(end) = end_of(cluster, token) else { return Ok(()) };
    // `end.at` is when the lock ended. A guard must give up before its lock expires. But if
    // somebody has deleted the lock, the guard may take up to one TTL to notice.
    let limit = if end.is_expiry { end.at } else { end.at + ttl };
    ensure!(
        guard_deadline <= limit,
        "one_holder_at_a_time",
        "entry {} has ended {token}, and its guard counts on it for {:?} longer",
        end.index,
        guard_deadline - end.at
    );
    Ok(())
}

pub(super) fn has_token(file: &File, token: LockToken) -> bool {
    file.lock.is_some_and(|lock| lock.token == token)
}

/// Returns the name of the file that carries the lock with this token in `state`, if there is one.
fn name_of(state: &State, token: LockToken) -> Option<&str> {
    state.files_in("").find(|(_, file)| has_token(file, token)).map(|(name, _)| name)
}
