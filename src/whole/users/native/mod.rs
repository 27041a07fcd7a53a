//! Simulates a program that uses the file store through the native port. The program makes random
//! calls, and checks each against the *history*, the sequence of states that the committed log has
//! produced.
//!
//! A *transition* is the step from one state to the next. The checks are methods of `Call`:
//!
//! - `saw` checks that some state during the call explains a read or a refusal.
//! - `changed` checks that some transition during the call made an acknowledged change.
//! - `may_change` permits one transition for a change whose outcome is unknown.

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

/// The kinds of call that the program makes. `load` creates a file only if its name is free,
/// whereas `put` also overwrites. `join` is a multipart upload.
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
const RUN_TIME: Duration = Duration::from_secs(8);

/// Connects a client, and makes random calls with it for up to `RUN_TIME`.
pub(crate) async fn program(cluster: &Cluster, rng: &mut Rng) -> Check {
    let client = connect(cluster, rng).await;
    let end = cluster.now() + RUN_TIME;
    let known_servers = cluster.machines().len();
    while cluster.now() < end && rng.chance(0.95) {
        sleep(rng.millis(0..300)).await;
        // After the faults have ended, an outage is suspicious. The exception is a change of
        // members, because the client cannot reach a leader whose address it was not given.
        // `doubt_outage` reports a violation, unless something like an election explains the error.
        let was_healed = cluster.is_healed() && cluster.machines().len() == known_servers;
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

    // `to` is the destination of a copy or a rename. It always differs from the source.
    let to = if name == "top" { "shared/a" } else { "top" };
    let written_name = if matches!(verb, "copy" | "rename") { to } else { &name };

    // Make the call. `checked` is the call's error, or else the result of checking its response.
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
            account(&call, &name, done, move |it, from| copies_or_renames(it, verb, from, to))
        }
        "read-range" => {
            let start = names::size(rng);
            let length = names::size(rng);
            let mut read = Vec::new();
            let range = start as u64..(start + length) as u64;
            let done = client.read_range(&file, range, None, |it| read.write_all(it)).await;
            let has_range = |file: &File| file.content.iter().skip(start).take(length).eq(&read);
            done.map(|_| call.saw(&read, |state| state.file(&name).is_some_and(has_range)))
        }
        "read-at" => {
            // Read at the index at which the call began. Only that state can explain the bytes.
            let first_state = call.states()[0].clone();
            let mut read = Vec::new();
            let done = client.read_at(&file, Index(call.began), |it| read.write_all(it)).await;
            done.map(|_| {
                call.saw(&read, |_| first_state.file(&name).is_some_and(|it| it.content == read))
            })
        }
        "delete" => {
            account(&call, &name, client.delete(&name).await, |it, name| it.deletes(name).is_some())
        }
        "read" => client.read_bytes(&file).await.map(|read| {
            call.saw(&read, |state| state.file(&name).is_some_and(|it| it.content == read))
        }),
        _ => client.list().await.map(|listed| {
            call.saw(&listed, |state| {
                state.files.keys().eq(listed.iter().map(|it| it.name.as_str()))
            })
        }),
    };

    // A refusal needs a state that justifies it. The caller decides whether an outage is excusable.
    match checked {
        Ok(check) => check.map(|()| None),
        Err(ClientError::Refused(refusal)) => {
            check_refusal(cluster, &call, [&name, written_name], &refusal).map(|()| None)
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
    let second_half = content.split_off(half);
    for (number, offset, mut bytes) in [(2, half, second_half), (1, 0, content)] {
        let staged = client.upload_part(offset as u64, None, &mut bytes).await?;
        client.put_part(&upload, PartLabel::new(number, "native"), staged).await?;
        parts.insert(0, (number, "native".to_owned()));
    }
    client.complete_upload(&upload, Completion::new(parts)).await
}

pub(crate) async fn connect(cluster: &Cluster, rng: &mut Rng) -> Client {
    connect_as(cluster, TOKEN, rng).await
}

/// Opens a client that authenticates with `token`, and knows the addresses of the current servers.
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
    let is_only_change = old.uuid == new.uuid && transition.changes_exactly([name]);
    if is_only_change { new.content.strip_prefix(&old.content[..]) } else { None }
}

/// Returns whether the transition copies or renames the file `from` to `to`, as `verb` says.
fn copies_or_renames(transition: &Transition, verb: &str, from: &str, to: &str) -> bool {
    transition.before.file(from).is_some_and(|old| match verb {
        "copy" => transition.writes(to, &old.content).is_some(),
        _ => {
            transition.changes_exactly([from, to])
                && transition.after.file(to).is_some_and(|new| new.uuid == old.uuid)
        }
    })
}

/// Checks a successful change against the history, or registers a change whose outcome is unknown.
/// `is_meant` gets a transition and `name`, and returns whether that is the requested change.
///
/// Returns `Err` with the call's own error if the call has failed, and otherwise `Ok` with the
/// result of the check.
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

/// Checks that some state during the call justifies a refusal. `written_name` is the destination of
/// a copy or a rename, and equals `name` for any other call.
fn check_refusal(
    cluster: &Cluster,
    call: &Call<'_>,
    [name, written_name]: [&str; 2],
    refusal: &Refusal,
) -> Check {
    let initial_uuid = call.states()[0].file(name).map(|it| it.uuid);
    call.saw(refusal, |state| match refusal {
        // The client resolves the name to a UUID first, so the call also fails if the file is
        // replaced meanwhile.
        Refusal::NoSuchFile { .. } | Refusal::Gone { .. } => {
            state.file(name).is_none_or(|it| Some(it.uuid) != initial_uuid)
        }
        Refusal::NameExists { .. } => state.file(name).is_some(),
        Refusal::BadName { .. } => FileName::new(name).is_err(),
        Refusal::FileTooLarge { .. } | Refusal::StoreFull { .. } | Refusal::TooManyFiles { .. } => {
            // Accept these only if the simulated operator has lowered the limits in this run.
            cluster.has_happened("lower-limits")
        }
        Refusal::QuotaExceeded { bytes, .. } => state.exceeds_quota(written_name, *bytes),
        Refusal::NeedsLevel { needed, .. } => state.level < *needed,
        // These two are always possible. Other users abort the multipart uploads that they find,
        // and a server that has restarted may lack the past state that `read-at` asks for.
        Refusal::NoSuchMultipart { .. } | Refusal::HistoryGone { .. } => true,
        _ => false,
    })
}
