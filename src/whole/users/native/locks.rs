//! A simulated program that competes for a lock through the native port, against the programs that
//! use HTTP.
//!
//! The program checks its calls against the *history*, the sequence of states that the committed
//! log has produced. Two checks together show that the lock never has two holders: the lock is
//! granted only while it is free, and it does not expire while the client's `Lock` guard considers
//! it held. `users/locks.rs` makes the same checks over HTTP.
//!
//! The methods of `Call` look at the history since the call began. `saw` requires a state that
//! explains a response, and `changed` requires a *transition*, the step from one state to the next.
//! `may_change` and `may_change_many` permit transitions without requiring them.

use jangada_engine::{Client, ClientError, Holder, Lock};
use jangada_files::{Attributes, LockToken, Refusal};
use tokio::time::timeout;

use super::{account, connect};
use crate::cluster::Cluster;
use crate::history::{File, State};
use crate::random::Rng;
use crate::users::locks::{check_belief, end_of, has_token, record};
use crate::users::names;
use crate::violation::{Check, ensure};

const NAME: &str = "locks/master";

/// Takes the lock once or twice. Each time, writes a file with the lock's fencing token, and then
/// gives the lock up.
pub(crate) async fn rival(cluster: &Cluster, rng: &mut Rng) -> Check {
    let client = connect(cluster, rng).await.with_timeout(rng.millis(1000..5000));
    for _ in 0..rng.range(1..3) {
        let value = rng.uuid().to_string();
        let ttl = rng.millis(1000..4000);
        let call = cluster.history.begin(format!("native locking `{NAME}` as {value}"));
        let taken = client.lock(NAME, &value, ttl, rng.millis(0..4000)).await;
        cluster.note(format_args!("{}: {:?}", call.what, taken.as_ref().map(Lock::token)));

        // A call that has definitely failed must not hold the lock. A lock is stored as a file, and
        // the unique `value` shows whether this call has created that file.
        let is_own = move |file: &File| file.content == value;
        let is_refused = !matches!(taken, Ok(_) | Err(ClientError::Unknown));
        let is_held = cluster.history.latest().file(NAME).is_some_and(&is_own);
        ensure!(!is_refused || !is_held, "failed_call_holds_no_lock", "{}", call.what);

        // If an attempt took the lock and the lock has ended since, a retry takes it again. So
        // allow the call to have taken the free lock any number of times. Unless `is_refused`, a
        // delayed retry may even take the lock after the call has returned.
        call.may_change_many(is_refused, move |name, before, after| {
            name == NAME && before.is_none() && after.is_some_and(&is_own)
        });
        let Ok(lock) = taken else { continue };

        // The token must be the index of the entry that granted the lock. `record` checks that the
        // token was never given out before.
        let token = lock.token();
        call.changed(token, |it| it.after.index == token.index() && holds(&it.after, token))?;
        record(cluster, token)?;

        // Hold the lock for a while, or until it is lost, and then write with its token.
        observe(cluster, &client, rng).await?;
        _ = timeout(rng.millis(0..2500), lock.lost()).await;
        write_fenced(cluster, &client, token, rng).await?;

        // Release the lock explicitly, or just drop its guard. Either may delete the lock's file.
        let guard_deadline = lock.deadline();
        call.may_change(move |it| it.deletes(NAME).is_some_and(|file| has_token(file, token)));
        if rng.chance(0.7) && lock.release().await.is_ok() {
            let is_gone = end_of(cluster, token).is_some();
            ensure!(is_gone, "acknowledged_change_is_made", "{token} is held after its release");
        }

        // The lock must not have expired while the guard still considered it held.
        check_belief(cluster, token, ttl, guard_deadline)?;
    }
    Ok(())
}

/// Puts a file with the fencing token. The put may take effect only while the lock is held.
async fn write_fenced(
    cluster: &Cluster,
    client: &Client,
    token: LockToken,
    rng: &mut Rng,
) -> Check {
    let name = names::name(rng);
    let bytes = names::content(rng);
    let call = cluster.history.begin(format!("native put `{name:.60}` if {token}"));
    let result = client.if_lock(token).put_bytes(&name, bytes.clone(), Attributes::default()).await;
    let checked = account(&call, &name, result, move |transition, name| {
        holds(&transition.before, token) && transition.writes(name, &bytes).is_some()
    });

    // `checked` is the result of checking a successful put, or else the error of the put.
    // `LockLost` is correct only if the token did not hold the lock at some time during the call.
    checked.unwrap_or_else(|error| match error {
        ClientError::Refused(Refusal::LockLost { .. }) => call.saw(error, |it| !holds(it, token)),
        _ => Ok(()),
    })
}

/// Asks for the holder of the lock, or for the holders of all locks. Each reported holder must have
/// held its lock at some time during the call.
async fn observe(cluster: &Cluster, client: &Client, rng: &mut Rng) -> Check {
    let call = cluster.history.begin("natively reading the holders".to_owned());
    let holders = if rng.chance(0.5) {
        client.holders("locks/").await.unwrap_or_default()
    } else {
        let next = timeout(rng.millis(0..1000), client.next_holder(NAME, None)).await;
        // A timeout or an error leaves no holder to check.
        next.into_iter().flatten().collect()
    };
    holders.iter().try_for_each(|holder @ Holder { name, value, token, .. }| {
        let matches_holder =
            |file: &File| has_token(file, *token) && file.content.starts_with(value);
        call.saw(holder, |state| state.file(name.as_str()).is_some_and(matches_holder))
    })
}

/// Returns whether the lock is held with `token` in `state`.
fn holds(state: &State, token: LockToken) -> bool {
    state.file(NAME).is_some_and(|file| has_token(file, token))
}
