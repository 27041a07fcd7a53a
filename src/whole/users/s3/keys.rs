//! Creates, lists and revokes the access keys of the simulated S3 users, through the HTTP client,
//! and checks the results.

use std::cell::RefCell;
use std::collections::BTreeSet;

use jangada_client::internal::prelude::*;
use jangada_client::{AccessKey, Error, KeyRequest};

use super::object::SMALL_BUCKET;
use crate::cluster::Cluster;
use crate::history::State;
use crate::random::Rng;
use crate::users::names::BUCKET;
use crate::violation::{Check, ensure};

/// All keys that were created in this run. Some are no longer valid: they were revoked, or belong
/// to an earlier cluster that a simulated disaster has destroyed.
#[derive(Default)]
struct Issued(RefCell<Vec<AccessKey>>);

/// Creates a key, or reuses another user's key. Returns `None` if the cluster cannot create one.
pub(super) async fn obtain(cluster: &Cluster, rng: &mut Rng) -> Check<Option<AccessKey>> {
    // `lasting` returns a value that all users share, and that survives the loss of the cluster.
    let issued = cluster.lasting::<Issued>();
    let has_keys = !cluster.history.latest().access_keys.is_empty();
    if has_keys && !issued.0.borrow().is_empty() && rng.chance(0.3) {
        return Ok(Some(rng.pick(&issued.0.borrow()).clone()));
    }

    // Most keys have admin rights everywhere. The others are limited, to provoke `AccessDenied`.
    let mut wanted = KeyRequest::new(format!("user-{}", rng.uuid()));
    match rng.below(10) {
        0 => {
            wanted.read = vec!["*".into()];
            wanted.admin = vec![SMALL_BUCKET.into()];
        }
        1 => wanted.write = vec![BUCKET.into()],
        _ => wanted.admin = vec!["*".into()],
    }
    let created = cluster.client(rng).create_key(&wanted).await;
    cluster.note(format_args!("creating a key: {created:?}"));

    // A success must have created exactly one key, and a definite failure none. If the outcome is
    // unknown, both are correct.
    let now = cluster.history.latest();
    let made: Vec<_> = now.access_keys.iter().filter(|it| it.label == wanted.name).collect();
    let is_right = match (&created, &made[..]) {
        (Ok(key), [stored]) => stored.id == key.id && stored.grants == wanted.grants(),
        (Err(Error::Unknown(_)), [_]) | (Err(_), []) => true,
        _ => false,
    };
    ensure!(is_right, "key_is_made_once", "the answer is {created:?}, and the store has {made:?}");

    if let Ok(key) = &created {
        issued.0.borrow_mut().push(key.clone());
    }
    Ok(created.ok())
}

/// Revokes a key, and lists the remaining keys. Checks both responses against the history, the
/// sequence of states that the committed log has produced.
pub(super) async fn revoke(cluster: &Cluster, rng: &mut Rng, key: &AccessKey) -> Check {
    let client = cluster.client(rng);
    let exists = |state: &State| state.access_keys.iter().any(|it| it.id == key.id);
    let call = cluster.history.begin(format!("revoking the key {}", key.id));
    let revoked = client.revoke_key(&key.id).await;
    cluster.note(format_args!("revoking the key {}: {revoked:?}", key.id));
    match &revoked {
        Ok(()) => call.changed(&revoked, |it| exists(&it.before) && !exists(&it.after))?,
        Err(Error::Refused(refusal)) if refusal.status == 404 => {
            call.saw(&revoked, |state| !exists(state))?;
        }
        Err(_) => return Ok(()),
    }

    let call = cluster.history.begin("listing the keys");
    let Ok(keys) = client.keys().await else { return Ok(()) };
    let listed: BTreeSet<_> = keys.iter().map(|it| &it.id).collect();
    call.saw(&keys, |state| listed == state.access_keys.iter().map(|it| &it.id).collect())
}
