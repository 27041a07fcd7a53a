//! Simulates a *tenant*: an application whose token has a scope, which limits it to some name
//! prefixes. Other simulated users change files both inside and outside that scope. The tenant must
//! see exactly the files in its scope, and change no others.

use std::time::Duration;

use jangada_client::{Error, Precondition};
use jangada_engine::{ClientError, Consistency};
use jangada_files::Selection;
use tokio::time::sleep;

use super::{names, native};
use crate::cluster::Cluster;
use crate::cluster::waiting::admin_client;
use crate::history::{State, Transition};
use crate::random::Rng;
use crate::violation::{Check, ensure};

/// The scope of the tenant's token.
const PREFIXES: [&str; 2] = ["shared/a", "shared/dir/"];
/// How long the tenant keeps starting new calls.
const RUN_TIME: Duration = Duration::from_secs(6);

fn is_in_scope(name: &str) -> bool {
    PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

fn names_in_scope(state: &State) -> impl Iterator<Item = &str> {
    state.files.keys().map(|name| &**name).filter(|name| is_in_scope(name))
}

/// Creates a scoped token, and lists and deletes files with it, over HTTP and the native port.
/// Checks each call against the history, the sequence of states that the committed log has
/// produced.
pub(crate) async fn tenant(cluster: &Cluster, rng: &mut Rng) -> Check {
    let [first, second] = PREFIXES.map(|prefix| format!("prefix={prefix}"));
    let admin = admin_client(cluster, rng);
    let name = rng.uuid().to_string();
    let roles = ["read", "write", &first, &second];
    let Ok(secret) = admin.create_token(&name, &roles, None).await else { return Ok(()) };
    let http = cluster.client_with_token(&cluster.machines(), &secret, rng);
    let native = native::connect_as(cluster, &secret, rng).await;

    let end = cluster.now() + RUN_TIME;
    while cluster.now() < end {
        sleep(rng.millis(0..600)).await;

        // Listings and sizes must cover exactly the files in the scope. `saw` requires that of at
        // least one state of the store during the call.
        let call = cluster.history.begin("a tenant lists its files");
        if let Ok(listing) = native.browse(Selection::new("")).await {
            let listed = || listing.files.iter().map(|file| file.info.name.as_str());
            call.saw(&listing, |state| names_in_scope(state).eq(listed()))?;
            cluster.count("listings within a scope");
        }
        if let Ok(size) = http.folder_size("", None, Consistency::Linearizable).await {
            let count_files =
                |state: &State| names_in_scope(state).filter(|it| !it.ends_with('/')).count();
            call.saw(&size, |state| count_files(state) as u64 == size.files)?;
        }

        // Try to delete a file, which may be outside the scope.
        let name = names::name(rng);
        let call = cluster.history.begin(format!("a tenant deletes {name}"));
        let (is_deleted, is_forbidden) = if rng.chance(0.5) {
            match http.delete(&name, Precondition::Always).await {
                Err(Error::Refused(refusal)) => (false, refusal.status == 403),
                done => (done.is_ok(), false),
            }
        } else {
            match native.delete(&format!("/{name}")).await {
                Err(ClientError::Refused(why)) => {
                    (false, why.to_string().contains("token's scope"))
                }
                done => (done.is_ok(), false),
            }
        };

        // A deletion inside the scope must not be forbidden, and one outside must not succeed.
        let is_inside = is_in_scope(&name);
        let is_scope_kept = if is_inside { !is_forbidden } else { !is_deleted };
        ensure!(is_scope_kept, "scope_is_kept", "{}", call.what);

        // Register only a deletion inside the scope with the history. If one outside the scope took
        // effect, the history would report it as a change that no call accounts for.
        let deletes = move |transition: &Transition| {
            transition.names.len() == 1
                && transition.before.file(&name).is_some()
                && transition.after.file(&name).is_none()
        };
        match (is_inside, is_deleted) {
            (true, true) => call.changed("deleted", deletes)?,
            // The call has failed, but may have taken effect all the same.
            (true, false) => call.may_change(deletes),
            (false, _) => cluster.count("deletions outside a scope"),
        }
    }
    Ok(())
}
