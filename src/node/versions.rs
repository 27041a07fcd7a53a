//! The version of a state machine may be raised only when every member's binary supports it. This
//! module asks the members for their versions, and proposes the raise.
//!
//! The *active* version is the version by which the cluster currently applies its entries. A
//! state machine on disk also has an *edition*, which numbers the changes to jangada's own rules
//! for applying entries. A raise of the version raises the edition too.
//!
//! A member *serves* requests once it has verified that its binary replays the log correctly. Until
//! then, the versions that it reports as supported do not count.

use std::collections::BTreeMap;
use std::time::Duration;

use jangada_engine::ReplicaHandle;
use jangada_engine::internal::prelude::*;
use jangada_host::internal::Missed;
use jangada_machine::internal::wire::{self, Outcome};
use jangada_net::Request;
use jangada_raft::ServerId;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use crate::replay_check::{Answer, Question, ask};

/// How long a raise waits for a member that is starting, and then for its entry to be applied.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The active version of a cluster's state machine, and the version that each member supports.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Versions {
    /// The highest active version that any member reports.
    pub in_force: u32,
    /// For each member, the [`VERSION`](crate::Machine::VERSION) of its binary; `None` if the
    /// member does not respond, or does not serve yet.
    pub members: BTreeMap<ServerId, Option<u32>>,
    /// The members that lag in a rolling upgrade: they still run the binary that another member has
    /// already replaced.
    outdated: Vec<ServerId>,
    /// The hashes of each member's migrations.
    migrations: BTreeMap<ServerId, Vec<u64>>,
    /// The highest active edition that any member reports. A new cluster has none yet.
    edition: Option<u32>,
    /// The newest edition that each member supports, if it serves.
    editions: BTreeMap<ServerId, u32>,
}

impl Versions {
    /// Asks all members for their versions. Call it on the server's thread. Returns `None` if the
    /// server stops.
    pub(crate) async fn of(handle: &ReplicaHandle) -> Option<Self> {
        let members = handle.observe().await?.raft.configuration.members().into_iter();
        let spawn_request = |id| {
            let handle = handle.clone();
            (id, spawn_local(async move { ask(&handle, id, Question::Version).await }))
        };
        // Versions count from 1, so that is the active version unless a member reports a later one.
        let mut versions = Self {
            in_force: 1,
            members: BTreeMap::new(),
            outdated: Vec::new(),
            migrations: BTreeMap::new(),
            edition: None,
            editions: BTreeMap::new(),
        };

        // The fingerprint of each member's binary, and the fingerprints of the binaries from which
        // members have upgraded.
        let mut binaries = Vec::new();
        let mut replaced = Vec::new();

        // Collecting the tasks starts them all before the first is awaited.
        for (id, request) in members.map(spawn_request).collect::<Vec<_>>() {
            let supported_version = match request.await.ok()? {
                // The member has not responded.
                None => None,
                // The member runs release 0.1.0, which has only version 1.
                Some(Answer::Old(_)) => Some(1),
                Some(Answer::StateReport(report)) => {
                    versions.in_force = versions.in_force.max(report.in_force);
                    if let Some(binary) = report.fingerprint {
                        binaries.push((id, binary));
                    }
                    if let Some(binary) = report.predecessor {
                        replaced.push(binary);
                    }
                    versions.migrations.insert(id, report.migrations);
                    versions.edition = versions.edition.max(report.editions.active);

                    // `is_proven` means that the member has verified its replay, and so serves.
                    if report.is_proven {
                        versions.editions.insert(id, report.editions.supported);
                        Some(report.version)
                    } else {
                        None
                    }
                }
            };
            versions.members.insert(id, supported_version);
        }

        // A member is outdated if another member has upgraded from its binary.
        binaries.retain(|(_, binary)| replaced.contains(binary));
        versions.outdated = binaries.into_iter().map(|(id, _)| id).collect();
        Some(versions)
    }

    /// Returns the active edition, if some member supports a later one.
    pub(crate) fn outdated_edition(&self) -> Option<u32> {
        self.edition.filter(|active| self.editions.values().any(|supported| supported > active))
    }

    /// Returns the newest edition that every member is known to support.
    fn common_edition(&self) -> u32 {
        let supported = |id| self.editions.get(id).copied().unwrap_or(1);
        self.members.keys().map(supported).min().unwrap_or(1)
    }

    /// Describes each member that prevents the cluster from being raised to this version.
    fn obstacles(&self, version: u32) -> Vec<String> {
        let obstacle = |(id, supported): (&ServerId, &Option<u32>)| match supported {
            None => Some(format!("{id} does not respond, or does not serve yet")),
            Some(supported) if *supported < version => {
                Some(format!("{id} runs version {supported}"))
            }
            // The previous binary may have a faulty migration that the new one has corrected.
            Some(_) if self.outdated.contains(id) => Some(format!("{id} runs the previous binary")),
            Some(_) => None,
        };
        let mut obstacles: Vec<_> = self.members.iter().filter_map(obstacle).collect();

        // Every member must have the same migrations as the first, up to this version.
        if let Some((first, expected)) = self.migrations.first_key_value() {
            for (id, hashes) in &self.migrations {
                let mut pairs = hashes.iter().zip(expected).take(version as usize);
                if let Some(index) = pairs.position(|(a, b)| a != b) {
                    obstacles.push(format!(
                        "{} and {id} have different texts of migration {}",
                        first,
                        index + 1
                    ));
                }
            }
        }
        obstacles
    }
}

/// Raises the cluster to `version`, after raising it to the newest edition that all members
/// support. Call it on the server's thread. Returns `None` if the server stops.
///
/// The raise is refused unless every member supports `version`. A member may still be rolled back
/// to an older binary after it has been asked. It then stops when it reaches the raise in the log,
/// and logs the reason.
pub(crate) async fn raise(
    handle: &ReplicaHandle,
    machine: &str,
    version: u32,
) -> Option<Result<(), Missed>> {
    // Wait for members that are still starting, unless another member already rules out the raise.
    let deadline = Instant::now() + TIMEOUT;
    let mut versions = Versions::of(handle).await?;
    let is_worth_waiting = |versions: &Versions| {
        let needs_raise = versions.in_force < version || versions.outdated_edition().is_some();
        let has_missing_member = versions.members.values().any(Option::is_none);
        let others_support_version = versions.members.values().flatten().all(|it| *it >= version);
        needs_raise && has_missing_member && others_support_version
    };
    while is_worth_waiting(&versions) && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        versions = Versions::of(handle).await?;
    }

    // If the version is active already, only the edition may need raising. Otherwise every member
    // must support the version.
    let in_force = versions.in_force;
    let obstacles = versions.obstacles(version).join(", ");
    if in_force >= version {
        return Some(raise_edition(handle, machine, &versions).await);
    }
    if !obstacles.is_empty() || versions.members.is_empty() {
        let obstacles = if obstacles.is_empty() { "this node is not a member" } else { &obstacles };
        return Some(Err(Missed::Refused(format!(
            "the cluster stays at version {in_force} of `{machine}`: {obstacles}. Every member \
             must run the same binary of version {version}; upgrade, start or remove the members named \
             here"
        ))));
    }

    if let Err(missed) = raise_edition(handle, machine, &versions).await {
        return Some(Err(missed));
    }

    // Raise one version at a time, each with its own log entry. If a migration fails, the cluster
    // keeps the versions before it. `repeat` sends the request to the leader, with retries. It also
    // returns whether an attempt that got no answer may have been applied.
    let client = handle.client_for(machine);
    for next in in_force + 1..=version {
        let missed = match client.repeat(Request::Write(wire::raise(next)), None, TIMEOUT).await {
            (Ok(done), _) if matches!(Outcome::parse(&done.answer), Some(Outcome::Done { .. })) => {
                continue;
            }
            (Ok(done), _) => Missed::Refused(explain_refusal(&done.answer, machine, next)),
            (Err(why), maybe_applied) => missed_because(why.to_string(), maybe_applied),
        };
        return Some(Err(missed));
    }
    Some(Ok(()))
}

/// Returns why the raise to version `next` was refused, given the `answer` to its log entry.
fn explain_refusal(answer: &[u8], machine: &str, next: u32) -> String {
    match wire::refusal_of(answer) {
        Some(reason) => format!(
            "{reason}. The cluster keeps serving at version {} of `{machine}`: fix the \
             data or the migration, and raise the version again",
            next - 1
        ),
        None => {
            format!("the leader's binary does not support version {next}: upgrade it first")
        }
    }
}

/// Activates the newest edition that all members support, unless it is active already.
async fn raise_edition(
    handle: &ReplicaHandle,
    machine: &str,
    versions: &Versions,
) -> Result<(), Missed> {
    let Some(active) = versions.outdated_edition() else { return Ok(()) };
    let edition = versions.common_edition();
    if edition <= active {
        // No finding: the database works at its present edition.
        log::warn!(
            "`{machine}` stays at edition {active}, because a member does not serve or was built \
             with an earlier jangada: raise the version again once all have the new binary"
        );
        return Ok(());
    }

    let entry = Request::Write(wire::raise_edition(edition));
    match handle.client_for(machine).repeat(entry, None, TIMEOUT).await {
        (Ok(done), _) if matches!(Outcome::parse(&done.answer), Some(Outcome::Done { .. })) => {
            Ok(())
        }
        (Ok(_), _) => Err(Missed::Refused(format!(
            "the leader's binary does not support edition {edition}: upgrade it first"
        ))),
        (Err(why), maybe_applied) => Err(missed_because(why.to_string(), maybe_applied)),
    }
}

/// Returns the error for a request that got no answer: `Unfinished` if an attempt may have been
/// applied, and `Refused` if nothing has changed.
fn missed_because(why: String, maybe_applied: bool) -> Missed {
    if maybe_applied { Missed::Unfinished(why) } else { Missed::Refused(why) }
}

/// Waits until a new member has verified its log replay, and so serves requests. Gives up if the
/// member does not respond, or there is no leader, for [`TIMEOUT`]. Call it on the server's thread.
pub(crate) async fn until_serving(handle: &ReplicaHandle, id: ServerId) -> Result<(), Missed> {
    let mut last_progress = Instant::now();
    while last_progress.elapsed() < TIMEOUT {
        match ask(handle, id, Question::Version).await {
            Some(Answer::StateReport(report)) if !report.is_proven => {
                // The member is still verifying its replay. It can make progress only while there
                // is a leader, so restart the timeout only then.
                let has_leader = handle.cluster_view().leader.is_some();
                if has_leader {
                    last_progress = Instant::now();
                }
            }
            Some(_) => return Ok(()),
            None => {}
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(Missed::Unfinished(format!(
        "{id} is a member now, but does not serve requests. If it has stopped, check its error \
         message, then restart it with the correct binary or remove it from the cluster"
    )))
}
