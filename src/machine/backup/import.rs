//! Any server can import a backup of a custom state machine into its cluster. This module is the
//! sending side: it has every member examine the backup, proposes the state in parts, and proposes
//! the final entry once all members are ready. It also lets a leader abandon an import whose sender
//! has disappeared.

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
/// The pause before a member is asked again.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// The pause before an entry is proposed again.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// How often a waiting import logs a keep-alive entry, and how often a leader checks an import for
/// new entries.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// After this many checks that find no new entry, a leader abandons an import.
const STALLED_LOOKS: u32 = 6;

/// An import that has taken effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Imported {
    /// The index of the entry at which the import took effect.
    pub index: u64,
    /// The active version.
    pub version: u32,
}

/// Why an import has failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ImportError {
    /// The import has not taken effect, and never will.
    Refused(String),
    /// The import may have taken effect, or may still.
    Unknown(String),
}

/// Imports a backup into the cluster of the state machine named `machine`.
///
/// `members` returns the current members. `replace` allows the import even if the state machine has
/// been used. `now` is the time since the Unix epoch. `next` returns the parts of the backup's
/// state, of at most 1 MiB each. It must return `None` only if all parts were intact.
pub async fn import(
    (servers, machine): (&StateMachineClient, &str),
    members: impl AsyncFn() -> Vec<ServerId>,
    (description, replace): (Bytes, bool),
    now: Duration,
    next: impl AsyncFnMut() -> Result<Option<Bytes>, String>,
) -> Result<Imported, ImportError> {
    // Every member must accept the backup before anything is written to the log.
    let question = Question::Examine { description: description.clone(), replace };
    for question in [question, Question::Renumbers] {
        examine(servers, members().await, &question).await.map_err(ImportError::Refused)?;
    }
    let description = Description::for_import(&description, now).map_err(ImportError::Refused)?;

    // Send the state, and wait until every member has built it.
    let id = open_session(servers, machine).await.map_err(ImportError::Refused)?;
    let mut sender = Sender { servers, id, length: 0 };
    let prepared = async {
        sender.send(Step::Begin { description: description.into(), replace }, TIMEOUT).await?;
        sender.send_state(next).await?;
        for member in members().await {
            sender.await_candidate(member).await?;
        }
        Ok(())
    };

    // Finish the import, or abandon it if it was refused.
    let finished = match prepared.await {
        Ok(()) => sender.finish().await,
        Err(why) => Err(ImportError::Refused(why)),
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
                return Err(absent(member));
            }
            sleep(ASK_EVERY).await;
        }
    }
    Ok(())
}

/// Returns the answer of a member; `None` if it gives none.
async fn ask<T: DeserializeOwned>(
    servers: &StateMachineClient,
    member: ServerId,
    question: &Question,
) -> Result<Option<T>, String> {
    let request = Request::Read(question.query(), Consistency::Stale);
    let (Ok(response), _) = servers.repeat(request, Some(member), LOOK_EVERY).await else {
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
/// flag in the result says whether an unanswered attempt may have been applied.
async fn write(
    servers: &StateMachineClient,
    entry: Bytes,
    timeout: Duration,
) -> (Result<Response, NotDone>, bool) {
    let deadline = Instant::now() + timeout;
    let mut maybe_applied = false;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let (done, is_in_doubt) = servers.repeat(Request::Write(entry.clone()), None, left).await;
        maybe_applied |= is_in_doubt;
        if done.is_ok() || Instant::now() + RETRY_AFTER >= deadline {
            return (done, maybe_applied);
        }
        sleep(RETRY_AFTER).await;
    }
}

fn absent(member: ServerId) -> String {
    format!(
        "{member} does not respond, does not serve yet, or is far behind. Every member must read \
         the backup: start or remove that member, then retry the import"
    )
}

fn interrupted(why: impl std::fmt::Display) -> String {
    format!("the import was interrupted ({why}), and must be repeated")
}

/// Opens the session of an import. In a new cluster, that also puts the newest version in force.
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
    /// The ID of the import, which is that of its session.
    id: u64,
    /// How many bytes of the state have been sent.
    length: u64,
}

impl Sender<'_> {
    /// Returns the timeout for a step that processes the whole state.
    fn long_timeout(&self) -> Duration {
        TIMEOUT + Duration::from_secs(self.length >> 20)
    }

    async fn send(&self, step: Step, timeout: Duration) -> Result<(), String> {
        let (done, _) = write(self.servers, step.entry(self.id), timeout).await;
        let answer = parse_answer(&done.map_err(interrupted)?.answer);
        answer.unwrap_or_else(|| Err(interrupted("the leader cannot import")))
    }

    async fn send_state(
        &mut self,
        mut next: impl AsyncFnMut() -> Result<Option<Bytes>, String>,
    ) -> Result<(), String> {
        while let Some(bytes) = next().await? {
            let offset = self.length;
            let length = bytes.len() as u64;
            self.send(Step::Part { offset, bytes }, TIMEOUT).await?;
            self.length += length;
        }
        self.send(Step::Seal, self.long_timeout()).await
    }

    /// Waits until a member has built its *candidate*: a second state machine with the imported
    /// state.
    async fn await_candidate(&self, member: ServerId) -> Result<(), String> {
        let began = Instant::now();
        let mut last_alive = began;
        let mut last_keep_alive = began;
        loop {
            let asked = Instant::now();
            match ask(self.servers, member, &Question::IsReady(self.id)).await? {
                Some(true) => return Ok(()),
                // A member that is down fails at once, whereas a busy one takes its time.
                None if asked.elapsed() < Duration::from_secs(1) => {}
                _ => last_alive = Instant::now(),
            }
            if last_alive.elapsed() >= TIMEOUT || began.elapsed() >= self.long_timeout() {
                return Err(absent(member));
            }
            // Log an empty part, so that the leader does not abandon the import as stalled.
            if last_keep_alive.elapsed() >= LOOK_EVERY {
                self.send(Step::Part { offset: 0, bytes: Bytes::new() }, TIMEOUT).await?;
                last_keep_alive = Instant::now();
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// Proposes the final entry, which replaces the state.
    async fn finish(&self) -> Result<Imported, ImportError> {
        let entry = Step::Finish.entry(self.id);
        let (done, maybe_applied) = write(self.servers, entry, self.long_timeout()).await;
        match done.map(|it| parse_answer(&it.answer)) {
            Ok(Some(answer)) => answer.map_err(ImportError::Refused),
            Ok(None) => Err(ImportError::Unknown(
                "its session has expired, so the cluster no longer knows the outcome".to_owned(),
            )),
            Err(why) if maybe_applied => Err(ImportError::Unknown(why.to_string())),
            Err(why) => Err(ImportError::Refused(interrupted(why))),
        }
    }
}

/// While the server `own` is the leader, aborts imports whose sender has disappeared. They would
/// otherwise stay in every snapshot. This function never returns.
pub async fn abandon_stalled_imports(
    servers: StateMachineClient,
    own: ServerId,
    leads: impl Fn() -> bool,
) {
    let mut previous = None;
    let mut unchanged_looks = 0;
    loop {
        sleep(LOOK_EVERY).await;
        // The ID of the import in progress, and the index of its latest entry.
        let progress: Option<(u64, u64)> = if leads() {
            ask(&servers, own, &Question::Progress).await.ok().flatten().flatten()
        } else {
            None
        };
        unchanged_looks = if progress == previous { unchanged_looks + 1 } else { 0 };
        previous = progress;
        if let Some((id, _)) = progress
            && unchanged_looks >= STALLED_LOOKS
        {
            // If this fails, the next look finds the import again.
            let _ = Sender { servers: &servers, id, length: 0 }.send(Step::Abandon, TIMEOUT).await;
        }
    }
}
