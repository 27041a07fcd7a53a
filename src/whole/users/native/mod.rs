//! Simulates a program that uses the file store through the native port. The program makes random
//! calls, and checks each against the *history*, the sequence of states that the committed log has
//! produced.

mod abandoned;
mod locks;

use std::fmt::Debug;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jangada_engine::{Client, ClientError, Connection};
use jangada_files::{Attributes, Completion, FileName, PartLabel, Refusal, Written};
use jangada_net::{PeersConfig, Role, Security};
use jangada_raft::Index;
use tokio::time::sleep;

use super::names;
use crate::cluster::Cluster;
use crate::history::{Call, File, Transition};
use crate::network::{CLIENTS, ip_of};
use crate::random::Rng;
use crate::setup::{PEER_PORT, TOKEN};
use crate::violation::{Check, Violation};

pub(crate) use abandoned::check_abandoned_upload;
pub(crate) use locks::rival;

const VERBS: [&str; 11] = [
    "load",
    "put",
    "join",
    "append",
    "copy",
    "rename",
    "delete",
    "read",
    "read-range",
    "read-at",
    "list",
];
/// How long the program keeps starting new calls.
const STAY: Duration = Duration::from_secs(8);

pub(crate) async fn program(cluster: &Cluster, rng: &mut Rng) -> Check {
    let client = connect(cluster, rng).await;
    let leaves_at = cluster.now() + STAY;
    let known = cluster.machines().len();
    while cluster.now() < leaves_at && rng.chance(0.95) {
        sleep(rng.millis(0..300)).await;
        // After the faults have ended, an outage is suspicious. The exception is a change of
        // members, because the client cannot reach a leader whose address it was not given.
        let was_healed = cluster.is_healed() && cluster.machines().len() == known;
        if let Some(error) = make_call(cluster, &client, rng).await?
            && was_healed
        {
            cluster.doubt_outage(format!("a native call: {error}"));
        }
    }
    Ok(())
}

/// Makes a random call, and checks it against the history. Returns the call's error if the store
/// gave no response.
async fn make_call(
    cluster: &Cluster,
    client: &Client,
    rng: &mut Rng,
) -> Check<Option<ClientError>> {
    let name = names::name(rng);
    let verb = *rng.pick(&VERBS);
    // Without the slash, a name such as `cafe` could be read as the prefix of a UUID.
    let file = format!("/{name}");
    let call = cluster.history.begin(format!("native {verb} {name}"));
    cluster.note(format_args!("{:.80} begins at index {}", call.what, call.began));
    cluster.count("native calls");

    let to = if name == "top" { "shared/a" } else { "top" };
    let written = if matches!(verb, "copy" | "rename") { to } else { &name };
    let checked = match verb {
        "load" | "put" | "join" => {
            let content = names::content(rng);
            let done = match verb {
                "load" => client.load_bytes(&name, content.clone()).await.map(drop),
                "put" => {
                    client.put_bytes(&name, content.clone(), Attributes::default()).await.map(drop)
                }
                _ => put_in_parts(client, &name, content.clone()).await.map(drop),
            };
            account(&call, &name, done, move |it, name| it.writes(name, &content).is_some())
        }
        "append" => {
            let added = names::content(rng);
            let done = client.append_bytes(&file, added.clone()).await;
            account(&call, &name, done, move |it, name| appended(it, name) == Some(&added))
        }
        "copy" | "rename" => {
            let done = match verb {
                "copy" => client.copy(&name, to, None).await.map(drop),
                _ => client.rename_over(&name, to).await,
            };
            account(&call, &name, done, move |it, from| {
                it.before.file(from).is_some_and(|old| match verb {
                    "copy" => it.writes(to, &old.content).is_some(),
                    _ => {
                        it.changes_exactly([from, to])
                            && it.after.file(to).is_some_and(|new| new.uuid == old.uuid)
                    }
                })
            })
        }
        "read-range" => {
            let start = names::size(rng);
            let length = names::size(rng);
            let mut read = Vec::new();
            let range = start as u64..(start + length) as u64;
            let done = client.read_range(&file, range, None, |it| read.write_all(it)).await;
            let has_it = |file: &File| file.content.iter().skip(start).take(length).eq(&read);
            done.map(|_| call.saw(&read, |it| it.file(&name).is_some_and(has_it)))
        }
        "read-at" => {
            let then = call.states()[0].clone();
            let mut read = Vec::new();
            let done = client.read_at(&file, Index(call.began), |it| read.write_all(it)).await;
            done.map(|_| call.saw(&read, |_| then.file(&name).is_some_and(|it| it.content == read)))
        }
        "delete" => {
            account(&call, &name, client.delete(&name).await, |it, name| it.deletes(name).is_some())
        }
        "read" => client
            .read_bytes(&file)
            .await
            .map(|read| call.saw(&read, |it| it.file(&name).is_some_and(|it| it.content == read))),
        _ => client.list().await.map(|all| {
            call.saw(&all, |it| it.files.keys().eq(all.iter().map(|it| it.name.as_str())))
        }),
    };

    // A refusal needs a state that justifies it. The caller decides whether an outage is excusable.
    match checked {
        Ok(check) => check.map(|()| None),
        Err(ClientError::Refused(refusal)) => {
            explain(cluster, &call, [&name, written], &refusal).map(|()| None)
        }
        Err(error @ (ClientError::NotDone(_) | ClientError::Unknown)) => Ok(Some(error)),
        Err(error) => {
            Err(Violation::new("client_accepts_the_answer", format!("{}: {error}", call.what)))
        }
    }
}

/// Writes a file as a multipart upload of two parts, sending the second part first.
async fn put_in_parts(
    client: &Client,
    name: &str,
    mut content: Bytes,
) -> Result<Written, ClientError> {
    let upload = client.begin_upload(name, Attributes::default()).await?;
    let half = content.len() / 2;
    let mut parts = Vec::new();
    for (number, at, mut bytes) in [(2, half, content.split_off(half)), (1, 0, content)] {
        let staged = client.upload_part(at as u64, None, &mut bytes).await?;
        client.put_part(&upload, PartLabel::new(number, "native"), staged).await?;
        parts.insert(0, (number, "native".to_owned()));
    }
    client.complete_upload(&upload, Completion::new(parts)).await
}

async fn connect(cluster: &Cluster, rng: &mut Rng) -> Client {
    connect_as(cluster, TOKEN, rng).await
}

pub(super) async fn connect_as(cluster: &Cluster, token: &str, rng: &mut Rng) -> Client {
    let role = Role::Client("program".to_owned());
    let mut config = PeersConfig::new(cluster.setup.uuid, role, Security::Insecure);
    let ids = cluster.machines().into_iter().map(|it| it.id);
    config.peers = ids.map(|id| (id, format!("{}:{PEER_PORT}", ip_of(id.0)))).collect();
    config.transport = Arc::new(cluster.network.interface(CLIENTS));
    config.seed = rng.seed();
    config.token = Some(token.to_owned());
    Connection::open(config).await.expect("invariant: a client does not listen").client()
}

/// Returns the new bytes, if the only change is that this file has grown.
fn appended<'a>(transition: &'a Transition, name: &str) -> Option<&'a [u8]> {
    let old = transition.before.file(name)?;
    let new = transition.after.file(name)?;
    let is_alone = old.uuid == new.uuid && transition.changes_exactly([name]);
    if is_alone { new.content.strip_prefix(&old.content[..]) } else { None }
}

/// Checks a successful change against the history, or registers a change whose outcome is unknown.
/// `is_meant` recognizes the change's transition. Any error of the call is passed on to the caller.
fn account(
    call: &Call<'_>,
    name: &str,
    done: Result<impl Debug, ClientError>,
    is_meant: impl Fn(&Transition, &str) -> bool + 'static,
) -> Result<Check, ClientError> {
    if let Err(ClientError::Unknown) = done {
        let name = name.to_owned();
        call.may_change(move |it| is_meant(it, &name));
        return Err(ClientError::Unknown);
    }
    done.map(|response| call.changed(response, |it| is_meant(it, name)))
}

/// Checks that a state justifies a refusal. `written` is the destination of a copy or a rename, and
/// otherwise the `name`.
fn explain(
    cluster: &Cluster,
    call: &Call<'_>,
    [name, written]: [&str; 2],
    refusal: &Refusal,
) -> Check {
    let first = call.states()[0].file(name).map(|it| it.uuid);
    call.saw(refusal, |state| match refusal {
        // The client resolves the name to a UUID first, so the call also fails if the file is
        // replaced meanwhile.
        Refusal::NoSuchFile { .. } | Refusal::Gone { .. } => {
            state.file(name).is_none_or(|it| Some(it.uuid) != first)
        }
        Refusal::NameExists { .. } => state.file(name).is_some(),
        Refusal::BadName { .. } => FileName::new(name).is_err(),
        Refusal::FileTooLarge { .. } | Refusal::StoreFull { .. } | Refusal::TooManyFiles { .. } => {
            cluster.has_happened("lower-limits")
        }
        Refusal::QuotaExceeded { bytes, .. } => state.exceeds_quota(written, *bytes),
        Refusal::NeedsLevel { needed, .. } => state.level < *needed,
        // Other users abort the uploads that they find, and a server may have restarted.
        Refusal::NoSuchMultipart { .. } | Refusal::HistoryGone { .. } => true,
        _ => false,
    })
}
