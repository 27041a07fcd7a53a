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

const NAMES: [&str; 3] = ["locks/master", "locks/master", "locks/é ?"];
/// How long a program keeps asking for locks.
const STAY: Duration = Duration::from_secs(8);
/// How long a healthy cluster may keep a lock beyond its TTL.
const LATENESS: Duration = Duration::from_secs(3);
/// How often a program checks whether an abandoned lock has expired.
const TICK: Duration = Duration::from_millis(500);

/// The fencing tokens that programs have received. `Cluster::shared` holds those of the current
/// cluster, and `Cluster::lasting` those of all clusters of the run.
#[derive(Default)]
struct Tokens(RefCell<BTreeSet<LockToken>>);

struct Program<'a> {
    cluster: &'a Cluster,
    rng: Rng,
    client: Client,
    name: &'a str,
    ttl: Duration,
}

/// Lets two programs compete for one lock. The programs of other steps often want the same lock.
pub(crate) async fn rivals(cluster: &Cluster, rng: &mut Rng) -> Check {
    let name = if rng.chance(0.1) { names::name(rng) } else { names::one_of(rng, &NAMES) };
    let [one, other] = [rng.fork(), rng.fork()].map(|mut rng| {
        let client = cluster.client(&mut rng).with_timeout(rng.millis(1000..8000));
        Program { cluster, client, name: &name, ttl: rng.millis(1000..4000), rng }.run()
    });
    tokio::try_join!(biased; one, other).map(drop)
}

impl Program<'_> {
    async fn run(mut self) -> Check {
        let end = self.cluster.now() + STAY;
        for _ in 0..self.rng.range(1..5) {
            sleep(self.rng.millis(0..300)).await;
            if let Some(lock) = self.acquire().await? {
                self.hold(lock).await?;
            }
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

    /// Tries to take the lock, and checks the outcome against the history.
    async fn acquire(&mut self) -> Check<Option<Lock>> {
        let Self { cluster, name, ttl, .. } = *self;
        let value = self.rng.uuid().to_string();
        let replaces = self.rng.chance(0.1);
        let longest_wait = self.rng.millis(0..6000);
        let wait = if self.rng.chance(0.7) { longest_wait } else { Duration::ZERO };
        let call = cluster.history.begin(format!("locking `{name:.60}` as {value}"));
        let taken = if replaces {
            self.client.announce(name, &value, ttl).await
        } else {
            self.client.lock(name, &value, ttl, wait).await
        };
        let outcome = taken.as_ref().map(Lock::token);
        self.note(&call, outcome)?;

        // A granted lock must come from the entry that its token names. A call that has definitely
        // failed must not hold the lock.
        let is_own = move |file: &File| {
            file.content == value && file.lock.is_some_and(|lock| lock.ttl == ttl)
        };
        match outcome {
            Ok(token) => {
                call.changed(token, |it| {
                    (it.after.index == token.index() && it.changes_exactly([name]))
                        && (replaces || it.before.file(name).is_none())
                        && it.after.file(name).is_some_and(|it| is_own(it) && has_token(it, token))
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

        // If an earlier attempt took the lock and the lock has ended since, a retry takes it again,
        // however late the retry arrives. So one call may take the lock several times.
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
                let is_justified = loss != Loss::Gone || self.has_ended(token);
                ensure!(
                    is_justified,
                    "lock_is_kept",
                    "{token} is held, and its guard says: {loss}"
                );
                break;
            }
        }

        let believed = lock.deadline();
        let is_late = lock.is_held() && Instant::now() >= believed;
        ensure!(!is_late, "one_holder_at_a_time", "the guard holds {token} beyond its deadline");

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
            _ => self.judge(&call, token, &lock.release().await, releases)?,
        }

        check_belief(self.cluster, token, self.ttl, believed)
    }

    /// Waits for an abandoned lock to expire. Only the time since the cluster has healed counts
    /// towards the deadline.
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
        self.judge(&call, token, &outcome, move |it| match verb {
            "put" => it.writes(&name, &bytes).is_some(),
            "append" => {
                it.before.file(&name).zip(it.after.file(&name)).is_some_and(|(old, new)| {
                    it.changes_exactly([&name])
                        && new.content.strip_suffix(&*bytes) == Some(&old.content)
                })
            }
            _ => it.deletes(&name).is_some(),
        })
    }

    /// Checks the outcome of a change that may take effect only while the lock with this token is
    /// held. `is_meant` recognizes the change's transition.
    fn judge(
        &self,
        call: &Call<'_>,
        token: LockToken,
        outcome: &Result<(), Error>,
        is_meant: impl Fn(&Transition) -> bool + 'static,
    ) -> Check {
        self.note(call, outcome.as_ref())?;

        // A token from an earlier cluster of the run is never valid.
        let is_of_era = self.cluster.shared::<Tokens>().0.borrow().contains(&token);
        let last = end_of(self.cluster, token).map_or(u64::MAX, |end| end.index);
        let is_fenced = move |it: &Transition| {
            is_of_era
                && it.after.index <= last
                && name_of(&it.before, token).is_some()
                && is_meant(it)
        };
        match outcome {
            Ok(()) => call.changed(outcome, is_fenced)?,
            Err(Error::Unknown(_)) => call.may_change(is_fenced),
            Err(error) if error.code() == "lock_lost" => {
                let is_lost = !is_of_era || self.has_ended(token);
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
        let shows = |state: &State, holder: Option<&Holder>| {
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
        call.saw(&holder, |state| shows(state, holder.as_ref()))?;

        let call = history.begin(format!("waiting for the next holder of `{name:.60}`"));
        let known = holder.map(|it| it.token);
        let next = timeout(self.rng.millis(0..3000), self.client.next_holder(name, known)).await;
        let Ok(next) = next else { return Ok(()) };
        self.note(&call, next.as_ref())?;
        let Ok(next) = next else { return Ok(()) };
        // The next holder must have another token, unless the known holder's lock has ended.
        let is_news = known.is_none_or(|known| known != next.token || self.has_ended(known));
        call.saw(&next, |state| is_news && shows(state, Some(&next)))
    }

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

/// Records a newly granted token. It must be unique, and greater than the tokens with the same
/// cluster ID from before a disaster.
pub(super) fn record(cluster: &Cluster, token: LockToken) -> Check {
    let all = cluster.lasting::<Tokens>();
    let of_era = cluster.shared::<Tokens>();
    let mut all = all.0.borrow_mut();
    let mut of_era = of_era.0.borrow_mut();
    for old in all.difference(&of_era).filter(|old| old.cluster() == token.cluster()) {
        ensure!(old.index() < token.index(), "tokens_grow", "{token} is given out after {old}");
    }
    ensure!(all.insert(token), "tokens_grow", "{token} is given out twice");
    of_era.insert(token);
    cluster.count("locks taken");
    Ok(())
}

/// Returns the first state in which the lock with this token was deleted, replaced, renamed or
/// expired. Returns `None` while the lock is held.
pub(super) fn end_of(cluster: &Cluster, token: LockToken) -> Option<Rc<State>> {
    let states = cluster.history.states_since(token.index());
    states.iter().find(|it| name_of(it, token) != name_of(&states[0], token)).cloned()
}

/// Checks that a lock has not expired before `believed`, the deadline until which its guard
/// considered it held.
pub(super) fn check_belief(
    cluster: &Cluster,
    token: LockToken,
    ttl: Duration,
    believed: Instant,
) -> Check {
    let Some(end) = end_of(cluster, token) else { return Ok(()) };
    // If somebody has deleted the lock, its guard may take up to one TTL to notice.
    let limit = if end.is_expiry { end.at } else { end.at + ttl };
    ensure!(
        believed <= limit,
        "one_holder_at_a_time",
        "entry {} has ended {token}, and its guard counts on it for {:?} longer",
        end.index,
        believed - end.at
    );
    Ok(())
}

pub(super) fn has_token(file: &File, token: LockToken) -> bool {
    file.lock.is_some_and(|lock| lock.token == token)
}

fn name_of(state: &State, token: LockToken) -> Option<&str> {
    state.files_in("").find(|(_, file)| has_token(file, token)).map(|(name, _)| name)
}
