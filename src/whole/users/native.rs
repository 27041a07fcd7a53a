//! A program uses the store through the servers' own protocol, on the port of their peers.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use jangada_engine::{Client, ClientError, Connection};
use jangada_files::Refusal;
use jangada_net::{PeersConfig, Role, Security};
use tokio::time::sleep;

use super::names;
use crate::cluster::Cluster;
use crate::history::{Call, Transition};
use crate::network::{CLIENTS, ip_of};
use crate::random::Rng;
use crate::setup::{PEER_PORT, TOKEN};
use crate::violation::{Check, Violation};

/// After this time, the program begins nothing new.
const STAY: Duration = Duration::from_secs(8);

pub(crate) async fn program(cluster: &Cluster, rng: &mut Rng) -> Check {
    let (client, leaves_at) = (connect(cluster, rng).await, cluster.now() + STAY);
    while cluster.now() < leaves_at && rng.chance(0.95) {
        sleep(rng.millis(0..300)).await;
        let (name, verb) =
            (names::name(rng), *rng.pick(&["load", "append", "delete", "read", "list"]));
        let call = cluster.history.begin(format!("native {verb} {name}"));
        cluster.note(format_args!("{:.80} begins at index {}", call.what, call.began));
        cluster.count("native calls");
        match verb {
            "load" => {
                let content = names::content(rng);
                let done = client.load_bytes(&name, content.clone()).await;
                account(&call, name, done, move |it, name| it.writes(name, &content).is_some())?;
            }
            "append" => {
                let added = names::content(rng);
                let done = client.append_bytes(&name, added.clone()).await;
                account(&call, name, done, move |it, name| appended(it, name) == Some(&added))?;
            }
            "delete" => {
                let done = client.delete(&name).await;
                account(&call, name, done, |it, name| it.deletes(name).is_some())?;
            }
            "read" => match client.read_bytes(&name).await {
                Ok(read) => {
                    call.saw(&read, |it| it.file(&name).is_some_and(|it| it.content == read))?
                }
                Err(error) => explain(&call, &name, &error)?,
            },
            _ => match client.list().await {
                Ok(all) => {
                    call.saw(&all, |it| it.files.keys().eq(all.iter().map(|it| it.name.as_str())))?
                }
                Err(error) => explain(&call, &name, &error)?,
            },
        }
    }
    Ok(())
}

async fn connect(cluster: &Cluster, rng: &mut Rng) -> Client {
    let role = Role::Client("program".to_owned());
    let mut config = PeersConfig::new(cluster.setup.uuid, role, Security::Insecure);
    let ids = cluster.machines().into_iter().map(|it| it.id);
    config.peers = ids.map(|id| (id, format!("{}:{PEER_PORT}", ip_of(id.0)))).collect();
    config.transport = Arc::new(cluster.network.interface(CLIENTS));
    (config.seed, config.token) = (rng.seed(), Some(TOKEN.to_owned()));
    Connection::open(config).await.expect("invariant: a client does not listen").client()
}

/// Returns the new bytes, if the only change is that this file has grown.
fn appended<'a>(transition: &'a Transition, name: &str) -> Option<&'a [u8]> {
    let (old, new) = (transition.before.file(name)?, transition.after.file(name)?);
    let is_alone = old.uuid == new.uuid && transition.changes_exactly([name]);
    new.content.strip_prefix(&old.content[..]).filter(|_| is_alone)
}

/// Enters the outcome of a change into the history.
fn account(
    call: &Call<'_>,
    name: String,
    done: Result<impl Debug, ClientError>,
    is_meant: impl Fn(&Transition, &str) -> bool + 'static,
) -> Check {
    match done {
        Ok(response) => call.changed(response, |it| is_meant(it, &name))?,
        Err(ClientError::Unknown) => call.may_change(move |it| is_meant(it, &name)),
        Err(error) => explain(call, &name, &error)?,
    }
    Ok(())
}

/// Checks what an error says about a file. The history checks that the call had no effect.
fn explain(call: &Call<'_>, name: &str, error: &ClientError) -> Check {
    let first = call.states()[0].file(name).map(|it| it.uuid);
    match error {
        // The client looks the file up by its name, and then goes on by its uuid.
        ClientError::Refused(Refusal::NoSuchFile { .. }) => {
            call.saw(error, |state| state.file(name).is_none_or(|it| Some(it.uuid) != first))
        }
        ClientError::Refused(Refusal::NameExists { .. }) => {
            call.saw(error, |state| state.file(name).is_some())
        }
        ClientError::Refused(_) | ClientError::NotDone(_) => Ok(()),
        _ => Err(Violation::new("client_accepts_the_answer", format!("{}: {error}", call.what))),
    }
}
