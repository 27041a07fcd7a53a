//! Any server can import a backup of a custom state machine into its cluster. This module is the
//! sending side: it has every member examine the backup, proposes the state in parts, and proposes
//! the final entry once all members are ready. It also lets a leader abandon an import whose sender
//! has disappeared.
//!
//! A backup consists of a *description*, which is JSON with the name, the version and the serde
//! schemas of its state machine, and of the state itself. From the parts of the state, each member
//! builds a *candidate*: a second state machine, which replaces the current one at the final entry.

use std::time::Duration;

use bytes::Bytes;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Consistency, NotDone, Response, StateMachineClient};
use jangada_net::Request;
use jangada_raft::ServerId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::description::Description;
use crate::wire::backup::{Question, Step, parse_answer};
use crate::wire::{self, Outcome};

/// How long an entry may take to commit, and how long a member may be down. Steps that process the
/// whole state get one more second for each MiB.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a member may take to examine a description.
const EXAMINE_WITHIN: Duration = Duration::from_secs(10);
/// The pause before a member is asked the same question again.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// The pause before an entry is proposed again.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// How often a leader checks that an import still adds entries to the log, and how often a waiting
/// import therefore proposes a keep-alive entry. It is also the timeout for one question to a
/// member.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// After this many checks in a row that find no new entry, a leader abandons an import.
const MAX_STALLED_CHECKS: u32 = 6;

/// An import that has taken effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Imported {
    /// The index of the entry at which the import took effect.
    pub index: u64,
    /// The state machine's active version after the import.
    pub version: u32,
}

/// Why an import has failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ImportError {
    /// The import has not taken effect, and never will.
    Refused(String),
    /// The import may have taken effect, or may still take effect later.
    Unknown(String),
}

/// Imports a backup into the cluster of the state machine named `machine`.
///
/// `members` returns the current members. `replace` allows the import even if the state machine has
/// already applied commands or imported a backup. `now` is the time since the Unix epoch.
/// `next_part` returns the parts of the backup's state, of at most 1 MiB each, and then `None`. If
/// any part was corrupted, it must return an error instead of that `None`.
pub async fn import(
    (servers, machine): (&StateMachineClient, &str),
    members: impl AsyncFn() -> Vec<ServerId>,
    (description, replace): (Bytes, bool),
    now: Duration,
    next_part: impl AsyncFnMut() -> Result<Option<Bytes>, String>,
) -> Result<Imported, ImportError> {
    // Before anything is written to the log, ask every member two questions:
    //
    // - `Examine`: does it accept the backup?
    // - `Renumbers`: does its binary make `Context::index` jump ahead at an import? A state machine
    //   may use that number as a unique ID, so it must not repeat a number of the backup's cluster.
    let question = Question::Examine { description: description.clone(), replace };
    for question in [question, Question::Renumbers] {
        examine(servers, members().await, &question).await.map_err(ImportError::Refused)?;
    }

    // Add the number to which `Context::index` jumps.
    let description = Description::for_import(&description, now).map_err(ImportError::Refused)?;

    // Send the state, and wait until every member has built it.
    let id = open_session(servers, machine).await.map_err(ImportError::Refused)?;
    let mut sender = Sender { servers, id, length: 0 };
    let prepared = async {
        sender.send(Step::Begin { description: description.into(), replace }, TIMEOUT).await?;
        sender.send_state(next_part).await?;
        for member in members().await {
            sender.await_candidate(member).await?;
        }
        Ok(())
    };

    // Finish the import, or abandon it if it was refused.
    let finished = match prepared.await {
        Ok(()) => sender.finish().await,
        Err(reason) => Err(ImportError::Refused(reason)),
    };
    if matches!(finished, Err(ImportError::Refused(_))) {
        // If this fails, a leader abandons the import later.
        let _ = sender.send(Step::Abandon, Duration::from_secs(2)).await;
    }
    finished
}

/// Asks every member the question, and fails if one refuses or does not respond.
async fn examine(
    servers: &StateMachineClient,
    members: Vec<ServerId>,
    question: &Question,
) -> Result<(), String> {
    if members.is_empty() {
        return Err(
            "this node does not know the members of its cluster yet: retry once it has joined"
                .to_owned(),
        );
    }
    for member in members {
        let deadline = Instant::now() + EXAMINE_WITHIN;
        while ask::<()>(servers, member, question).await?.is_none() {
            if Instant::now() >= deadline {
                return Err(unresponsive_message(member));
            }
            sleep(ASK_EVERY).await;
        }
    }
    Ok(())
}

/// Sends a question to one member, and returns its answer, or `None` if it does not respond. Fails
/// if the member refuses the backup, or does not understand the question.
async fn ask<T: DeserializeOwned>(
    servers: &StateMachineClient,
    member: ServerId,
    question: &Question,
) -> Result<Option<T>, String> {
    // A stale read is answered from the member's own state. `repeat` sends it with retries.
    let request = Request::Read(question.query(), Consistency::Stale);
    let (Ok(response), _) = servers.repeat(request, Some(member), CHECK_INTERVAL).await else {
        return Ok(None);
    };
    match parse_answer(&response.answer) {
        Some(answer) => {
            answer.map(Some).map_err(|why| format!("{member} refuses the backup: {why}"))
        }
        None => Err(format!(
            "{member} runs a binary built with an earlier jangada, which cannot import: upgrade every \
             member first"
        )),
    }
}

/// Proposes an entry, and retries until the timeout even while a majority is known to be down. The
/// `bool` in the result is `true` if an attempt got no answer, and so may have been applied.
async fn write(
    servers: &StateMachineClient,
    entry: Bytes,
    timeout: Duration,
) -> (Result<Response, NotDone>, bool) {
    let deadline = Instant::now() + timeout;
    let mut maybe_applied = false;
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let (result, was_unanswered) =
            servers.repeat(Request::Write(entry.clone()), None, remaining).await;
        maybe_applied |= was_unanswered;
        if result.is_ok() || Instant::now() + RETRY_AFTER >= deadline {
            return (result, maybe_applied);
        }
        sleep(RETRY_AFTER).await;
    }
}

fn unresponsive_message(member: ServerId) -> String {
    format!(
        "{member} does not respond, does not serve yet, or is far behind. Every member must read \
         the backup: start or remove that member, then retry the import"
    )
}

fn interrupted(why: impl std::fmt::Display) -> String {
    format!("the import was interrupted ({why}), and must be repeated")
}

/// Opens the client session of an import, and returns its ID. In a new cluster, the first session
/// also activates the newest version of the state machine.
async fn open_session(servers: &StateMachineClient, machine: &str) -> Result<u64, String> {
    let (opened, _) = write(servers, wire::open(machine), TIMEOUT).await;
    match Outcome::parse(&opened.map_err(interrupted)?.answer) {
        Some(Outcome::Done { index, .. }) => Ok(index.0),
        _ => Err(format!("the leader does not run the state machine `{machine}`")),
    }
}

/// Proposes the entries of one import.
struct Sender<'a> {
    servers: &'a StateMachineClient,
    /// The ID of the import, which is the ID of its client session.
    id: u64,
    /// How many bytes of the state have been sent.
    length: u64,
}

impl Sender<'_> {
    /// Returns the timeout for a step that processes the whole state: `TIMEOUT`, plus one second
    /// for each MiB.
    fn long_timeout(&self) -> Duration {
        TIMEOUT + Duration::from_secs(self.length >> 20)
    }

    /// Proposes one step of the import, and waits until it has been applied.
    async fn send(&self, step: Step, timeout: Duration) -> Result<(), String> {
        let (result, _) = write(self.servers, step.entry(self.id), timeout).await;
        let answer = parse_answer(&result.map_err(interrupted)?.answer);
        answer.unwrap_or_else(|| Err(interrupted("the leader cannot import")))
    }

    /// Proposes every part of the state, and then `Seal`, which marks the end of the data.
    async fn send_state(
        &mut self,
        mut next_part: impl AsyncFnMut() -> Result<Option<Bytes>, String>,
    ) -> Result<(), String> {
        while let Some(bytes) = next_part().await? {
            let offset = self.length;
            let length = bytes.len() as u64;
            self.send(Step::Part { offset, bytes }, TIMEOUT).await?;
            self.length += length;
        }
        self.send(Step::Seal, self.long_timeout()).await
    }

    /// Waits until a member has built its candidate, the second state machine with the imported
    /// state. Fails if the member seems to be down for `TIMEOUT`, or takes too long overall.
    async fn await_candidate(&self, member: ServerId) -> Result<(), String> {
        let began = Instant::now();
        let mut member_seen_alive = began;
        let mut last_keep_alive = began;
        loop {
            let asked = Instant::now();
            match ask(self.servers, member, &Question::IsReady(self.id)).await? {
                Some(true) => return Ok(()),
                // The request failed at once, so the member seems to be down.
                None if asked.elapsed() < Duration::from_secs(1) => {}
                // The member is alive: it has answered "not yet", or the request failed only after
                // a while, as it does if the member is busy building the candidate.
                _ => member_seen_alive = Instant::now(),
            }
            if member_seen_alive.elapsed() >= TIMEOUT || began.elapsed() >= self.long_timeout() {
                return Err(unresponsive_message(member));
            }

            // A leader abandons an import that adds no entries for about a minute. Propose an empty
            // part to prevent that.
            if last_keep_alive.elapsed() >= CHECK_INTERVAL {
                self.send(Step::Part { offset: 0, bytes: Bytes::new() }, TIMEOUT).await?;
                last_keep_alive = Instant::now();
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// Proposes the final entry, which replaces the state.
    async fn finish(&self) -> Result<Imported, ImportError> {
        let entry = Step::Finish.entry(self.id);
        let (result, maybe_applied) = write(self.servers, entry, self.long_timeout()).await;
        match result.map(|response| parse_answer(&response.answer)) {
            Ok(Some(answer)) => answer.map_err(ImportError::Refused),
            // The entry was applied, but the response is not the answer to an import's step.
            Ok(None) => Err(ImportError::Unknown(
                "its session has expired, so the cluster no longer knows the outcome".to_owned(),
            )),
            Err(error) if maybe_applied => Err(ImportError::Unknown(error.to_string())),
            Err(error) => Err(ImportError::Refused(interrupted(error))),
        }
    }
}

/// Abandons imports whose sender has disappeared, which would otherwise stay in every snapshot.
/// `own` is this server's ID. The function acts only while `leads` says that this server is the
/// leader, and never returns.
pub async fn abandon_stalled_imports(
    servers: StateMachineClient,
    own: ServerId,
    leads: impl Fn() -> bool,
) {
    let mut previous = None;
    let mut stalled_checks = 0;
    loop {
        sleep(CHECK_INTERVAL).await;

        // Ask this server for the ID of the import in progress, and the index of its latest entry.
        // An error or a missing response counts as no import.
        let progress: Option<(u64, u64)> = if leads() {
            ask(&servers, own, &Question::Progress).await.ok().flatten().flatten()
        } else {
            None
        };
        stalled_checks = if progress == previous { stalled_checks + 1 } else { 0 };
        previous = progress;

        if let Some((id, _)) = progress
            && stalled_checks >= MAX_STALLED_CHECKS
        {
            // If this fails, the next check finds the import again.
            let _ = Sender { servers: &servers, id, length: 0 }.send(Step::Abandon, TIMEOUT).await;
        }
    }
}
