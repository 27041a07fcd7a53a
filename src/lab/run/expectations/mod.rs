//! This module executes `expect` statements. It checks each against the cluster, repeatedly if the
//! statement allows some time, and says what was found instead if the check fails.
//!
//! Most checks return a `CheckResult`, which is a nested `Result`: `Ok(Ok(()))` if the expectation
//! holds, `Ok(Err(found))` if it does not, and `Err(failure)` if it could not be checked.

mod past;

use std::time::Duration;

use jangada_engine::internal::prelude::*;
use jangada_engine::internal::{Chronicle, has_student_servers};
use jangada_engine::{
    ClientError, ClusterStatus, Consistency, LogLine, Membership, OrderError, ServerStatus,
    Servers, Source,
};
use jangada_files::{ByteSize, Query, Refusal};
use jangada_invariants::LinearizabilityError;
use jangada_raft::{Configuration, Index, RoleKind, ServerId};
use jangada_script::internal::{
    Bound, ClusterState, Content, Expectation, FileCall, Json, Role, Statement,
};

use super::caller::ReadResult;
use super::failure::{Failure, UnmetExpectation};
use super::host::{HostError, Input};
use super::machine::normal_form;
use super::shown_calls::ShownCalls;
use super::{Cluster, Runner};

/// The interval at which an expectation is checked again.
const POLL: Duration = Duration::from_millis(5);
/// The number of events that a failure shows.
const SHOWN_EVENTS: usize = 12;

/// A note that is added to a linearizability violation if other clients may change the files.
const SHARED: &str = "This console sees only its own calls, so this check also fails if a file \
    existed before the session, or if another client changed it.";

/// The consistency of the reads that check expectations, which must not be stale.
const LINEARIZABLE: Consistency = Consistency::Linearizable;

/// The result of a check. The outer error means that the check could not be made. The inner error
/// says what was found instead of what was expected.
type CheckResult = Result<Result<(), String>, Failure>;

impl<C: Cluster> Runner<C> {
    /// Executes `expect`. Fails unless the expectation holds, or becomes true within its time
    /// limit.
    pub(super) async fn expect(&self, expectation: &Expectation) -> Result<(), Failure> {
        let unmet = |found| {
            let events = self.cluster.events().latest(SHOWN_EVENTS);
            Failure::UnmetExpectation(UnmetExpectation {
                expected: expectation.to_string(),
                found,
                events,
            })
        };
        self.check(expectation).await?.map_err(unmet)
    }

    async fn check(&self, expectation: &Expectation) -> CheckResult {
        match expectation {
            Expectation::State { state, within } => {
                self.poll_until(*within, async || self.check_state(state).await).await
            }
            Expectation::Lasting { state, within, time } => self.lasts(state, *within, *time).await,
            // A negated expectation holds if the inner one is checked, and found not to hold.
            Expectation::Not(expectation) => {
                if let Expectation::Content { file, .. } = &**expectation {
                    // The content check treats a read that gets no response as a mismatch, which
                    // the negation would turn into a success. So query the file first, only to fail
                    // if the cluster does not respond.
                    drop(self.no_file(file).await?);
                }
                let checked = Box::pin(self.check(expectation)).await?;
                Ok(match checked {
                    Ok(()) => Err(format!("`{expectation}` holds")),
                    Err(_) => Ok(()),
                })
            }
            Expectation::RefusedOrder { because, order } => {
                self.refused_order(because.as_deref().unwrap_or_default(), order).await
            }
            Expectation::Linearizable => self.linearizable().await,
            // A custom state machine can set an alarm, which is a time at which it wants to be
            // woken. No such alarm may be overdue.
            Expectation::Woken => self.own_machine().woken().await,
            // Servers that run a student's Raft, in the exercise, have a progress check of their
            // own.
            Expectation::Progress { within } if has_student_servers() => {
                Ok(self.sandbox()?.await_student_progress(*within).await)
            }
            Expectation::Progress { within } => {
                Ok(self.progress(*within).await.map_err(|error| error.to_string()))
            }
            Expectation::Refused { because, call } => {
                self.refused(because.as_deref().unwrap_or_default(), call).await
            }
            Expectation::Unknown(call) => self.unknown(call).await,
            Expectation::Reply { reply, call } => self.reply(reply, call).await,
            Expectation::Content { file, content } => self.content(file, content).await,
            Expectation::NoFile(file) => self.no_file(file).await,
        }
    }

    /// Checks that the cluster makes progress: it must answer a write and then a read. `within` is
    /// the time limit for both together.
    async fn progress(&self, within: Duration) -> Result<(), Failure> {
        if let Some(machine) = &self.machine {
            return machine.progress(within).await;
        }
        let client = self.cluster.client();
        let clock = self.cluster.clock();
        let deadline = clock.now() + within;
        client.set_timeout(within);
        client.check_writable().await?;
        client.set_timeout(deadline.since(clock.now()));
        client.query(Query::List { after: None, limit: 1 }).await?;
        Ok(())
    }

    async fn check_state(&self, state: &ClusterState) -> CheckResult {
        self.check_status(&self.cluster.status().await?, state).await
    }

    /// Checks whether the cluster, as `status` shows it, is in the expected state.
    async fn check_status(&self, status: &ClusterStatus, state: &ClusterState) -> CheckResult {
        let require =
            |condition: bool, found: &str| if condition { Ok(()) } else { Err(found.to_owned()) };
        Ok(match state {
            ClusterState::Leader(None) => check_leader(status, |leader| leader.is_some()),
            ClusterState::Leader(server) => check_leader(status, |leader| leader == *server),
            ClusterState::NoLeader => check_leader(status, |leader| leader.is_none()),
            ClusterState::Members(voters) => check_members(status, |configuration| {
                !configuration.is_changing() && configuration.voters() == sorted(voters)
            }),
            ClusterState::Learners(learners) => {
                check_members(status, |configuration| configuration.learners() == sorted(learners))
            }
            ClusterState::Snapshot { servers, index } => self.resolve(servers).and_then(|ids| {
                let snapshot_index = |server: &ServerStatus| {
                    server.raft.as_ref().map_or(Index(0), |raft| raft.snapshot)
                };
                // Without a bound, any snapshot will do.
                let bound = index.unwrap_or(Bound::at_least(1));
                check_indexes(status, &ids, snapshot_index, bound, "has a snapshot up to")
            }),
            ClusterState::FilesEqual | ClusterState::StatesEqual => {
                self.states_equal(status).await?
            }
            ClusterState::LogsEqual => self.logs_equal(status).await?,
            ClusterState::Role { servers, role } => {
                self.resolve(servers).and_then(|ids| check_roles(status, &ids, *role))
            }
            ClusterState::Commit { servers, index } => self.resolve(servers).and_then(|ids| {
                check_indexes(status, &ids, |server| server.commit_index, *index, "knows of")
            }),
            ClusterState::CaughtUp(servers) => self.caught_up(status, servers),
            ClusterState::Term { servers, term } => self.resolve(servers).and_then(|ids| {
                let mut selected = ids.iter().filter_map(|id| status.server(*id));
                match selected.find(|server| !term.admits(server.term.0)) {
                    Some(server) => Err(format!("{} is in term {}", server.id, server.term)),
                    None => Ok(()),
                }
            }),
            ClusterState::Leaders(count) => {
                let leaders = status.servers.iter().filter(|server| server.leads()).count();
                require(count.admits(leaders as u64), &describe_roles(status))
            }
            ClusterState::HasEntry { servers, entry } => match self.resolve(servers) {
                Ok(ids) => self.has_entry(status, &ids, *entry).await?,
                Err(found) => Err(found),
            },
            // The next five states are about the past. They are looked up in the *chronicle*, which
            // is the invariant monitor's record of all that has happened in the run.
            ClusterState::Committed(entry) => {
                require(self.chronicle(|it| it.is_committed(*entry))?, "no server has committed it")
            }
            ClusterState::Overwritten(entry) => require(
                self.chronicle(|it| it.was_overwritten(*entry))?,
                "no server has given it up",
            ),
            ClusterState::SplitVote => require(
                self.chronicle(|it| it.split_term().is_some())?,
                "no term with several candidates has ended without a leader",
            ),
            ClusterState::TiedVote => require(
                self.chronicle(Chronicle::has_tied_vote)?,
                "in every term, a candidate could have got a majority of the votes",
            ),
            ClusterState::RepeatedCommand => require(
                self.chronicle(Chronicle::has_repeated_command)?,
                "no command of a client was committed twice",
            ),
            ClusterState::StaleRead => require(
                self.calls.borrow().stale_reads.first().is_some(),
                "no read has missed a change that was acknowledged before it",
            ),
            ClusterState::Violated(property) => self.violated(*property)?,
            // `Holder` asks the cluster who holds a lock. `Lost` asks a named client whether it has
            // noticed that it has lost its lock. `caller(None)` may contact any server.
            ClusterState::Holder { lock, holder } => {
                self.caller(None)?.check_holder(lock, holder.as_deref()).await?
            }
            ClusterState::Lost(claim) => self.caller(None)?.check_lost(claim)?,
            ClusterState::Not(state) => self.check_opposite(status, state).await?,
        })
    }

    /// Checks that the cluster is not in this state. If the state is about several servers, it must
    /// be false for each of them.
    async fn check_opposite(&self, status: &ClusterStatus, state: &ClusterState) -> CheckResult {
        let mut state = state.clone();
        // Check the state once for each server that it selects. A state that is not about
        // particular servers is checked just once, with the target `None`.
        let targets = match state.servers_mut().map(|servers| self.resolve(servers)) {
            None => vec![None],
            Some(Ok(ids)) => ids.into_iter().map(Some).collect(),
            Some(Err(found)) => return Ok(Err(found)),
        };

        for target in targets {
            // Restrict the state to this one server.
            if let Some(servers) = state.servers_mut()
                && let Some(server) = target
            {
                *servers = server.into();
            }

            if Box::pin(self.check_status(status, &state)).await?.is_ok() {
                let first_stale_read = self.calls.borrow().stale_reads.first().map(str::to_owned);
                let details = match first_stale_read {
                    Some(read) if state == ClusterState::StaleRead => read,
                    _ => describe_roles(status),
                };
                return Ok(Err(format!("`{state}` holds: {details}")));
            }
        }
        Ok(Ok(()))
    }

    /// Checks that these servers have applied all that the leader has committed.
    fn caught_up(&self, status: &ClusterStatus, servers: &Servers) -> Result<(), String> {
        let leader = followed_leader(status).and_then(|id| status.server(id));
        let Some(leader) = leader else { return Err(describe_roles(status)) };
        let mut ids = self.resolve(servers)?;
        if !matches!(servers, Servers::Only(_)) {
            // Servers that are not members receive no entries, so skip them unless the statement
            // names them by number.
            ids.retain(|id| status.membership(*id) != Membership::NonMember);
        }

        // The leader appends an entry for each alarm of a custom state machine. If the machine
        // keeps setting alarms, followers would never catch up, so ignore trailing alarm entries.
        let committed_log = self.machine.as_ref().map(|machine| machine.committed_log().borrow());
        let required_index = match committed_log {
            Some(log) => log.before_alarms(leader.commit_index),
            None => leader.commit_index,
        };
        let bound = Bound::at_least(required_index.0);
        check_indexes(status, &ids, |server| server.applied_index, bound, "has applied")
    }

    /// Checks that the clients' calls so far are linearizable, and shows what the check covered.
    async fn linearizable(&self) -> CheckResult {
        if let Some(machine) = &self.machine {
            let result = machine.linearizable().await?;
            if let Ok(summary) = &result {
                self.screen.info(summary);
            }
            return Ok(result.map(drop));
        }

        // Report the violations that were detected while the calls ran.
        let calls = self.calls.borrow();
        if let Some(false_read) = calls.false_read() {
            return Ok(Err(false_read.to_owned()));
        }
        // The simulated clients that use all commands are not in the history. A reference model of
        // the file store has checked each of their responses instead.
        if let Some(model) = &calls.model {
            let model = model.borrow();
            match model.violation() {
                Some(violation) => return Ok(Err(violation.to_owned())),
                None => self.screen.info("the clients that use all commands agree with the model"),
            }
        }

        // Check the recorded history.
        match calls.check() {
            Ok(checked) => {
                // If the check has skipped some files or calls, use `print`, which even a quiet run
                // shows. The user should not trust the result too far.
                if checked.gaps.is_empty() {
                    self.screen.info(&checked.to_string());
                } else {
                    self.screen.print(&checked.to_string());
                }
                Ok(Ok(()))
            }
            Err(LinearizabilityError::Undecided(undecided)) => Err(Failure::Undecided(undecided)),
            Err(violation) if self.cluster.is_shared() => Ok(Err(format!("{violation}\n{SHARED}"))),
            Err(violation) => Ok(Err(violation.to_string())),
        }
    }

    /// Expects the call to be refused, for a reason that contains `because`.
    async fn refused(&self, because: &str, call: &FileCall) -> CheckResult {
        match self.caller(call.at)?.call(&call.command).await {
            Ok(result) => Ok(Err(format!("the request succeeded: {result}"))),
            Err(failure) if failure.is_unknown() => Ok(Err("its outcome is unknown".to_owned())),
            Err(failure) if failure.is_refusal() => Ok(self.check_reason(&failure, because)),
            Err(failure) => Err(failure),
        }
    }

    /// Expects the order to be refused, for a reason that contains `because`.
    async fn refused_order(&self, because: &str, order: &Statement) -> CheckResult {
        // An order that needs a sandbox cannot even be tried on another cluster. Fail here, so that
        // this error does not pass for the expected refusal.
        if order.needs_sandbox() {
            self.sandbox()?;
        }
        match self.give(order).await {
            Ok(()) => Ok(Err("the command succeeded".to_owned())),
            Err(OrderError::Unknown) => Ok(Err("its outcome is unknown".to_owned())),
            Err(error) => Ok(self.check_reason(&error.into(), because)),
        }
    }

    /// Checks that the message of `refusal` contains `because`, and shows the message if so.
    fn check_reason(&self, refusal: &Failure, because: &str) -> Result<(), String> {
        let reason = refusal.to_string();
        // Scenarios for 0.1.1 and earlier expect the old wording of storage errors.
        let old_wording = reason.replace("corrupted", "damaged").replace("fsynced", "synced");
        if !reason.contains(because) && !old_wording.contains(because) {
            return Err(format!("it was refused for a different reason: {reason}"));
        }
        self.screen.info(&format!("refused, as expected: {reason}"));
        Ok(())
    }

    /// Expects the client not to learn whether the call was carried out.
    async fn unknown(&self, call: &FileCall) -> CheckResult {
        match self.caller(call.at)?.call(&call.command).await {
            Ok(result) => Ok(Err(format!("the request succeeded: {result}"))),
            Err(failure) if failure.is_unknown() => Ok(Ok(())),
            Err(failure) => Ok(Err(format!("the request was refused: {failure}"))),
        }
    }

    /// Expects a `propose` or a `query` to have this reply.
    async fn reply(&self, expected: &Json, FileCall { at, command }: &FileCall) -> CheckResult {
        // The blueprint describes the custom state machine's types. Use it to respell the expected
        // JSON as the machine would write it, so that the two replies can be compared as text.
        let blueprint = self.blueprint().expect("invariant: a line is checked before it runs");
        let expected = normal_form(blueprint, command, expected).map_err(Failure::Other)?;

        let caller = self.caller(*at)?;
        let mut shown_call = ShownCalls::begin(&self.shown, command, caller.server, caller.clock);
        let result = caller.call_machine(command).await.map(|reply| reply.json);
        shown_call.end(&result);

        let found = result?;
        Ok(if found == expected { Ok(()) } else { Err(found) })
    }

    /// Returns the selected servers. It is an error if `followers` selects none because all are
    /// down, since any expectation would then hold trivially. A single-server cluster is exempt.
    fn resolve(&self, servers: &Servers) -> Result<Vec<ServerId>, String> {
        let resolve = |servers| self.cluster.resolve(servers).map_err(|error| error.to_string());
        let ids = resolve(servers)?;
        if ids.is_empty() && resolve(&Servers::All)?.len() > 1 {
            Err("no follower is up".to_owned())
        } else {
            Ok(ids)
        }
    }

    /// Repeats a check until it succeeds or the time is up.
    async fn poll_until(
        &self,
        within: Duration,
        mut check: impl AsyncFnMut() -> CheckResult,
    ) -> CheckResult {
        let clock = self.cluster.clock();
        let deadline = clock.now() + within;
        loop {
            let found = check().await?;
            let left = deadline.since(clock.now());
            if found.is_ok() || left.is_zero() {
                return Ok(found);
            }
            clock.sleep(POLL.min(left)).await;
        }
    }

    /// Checks that the cluster stays in a state for the duration `time` without interruption.
    ///
    /// `within` is a grace period at the start of the check. During that period the state may be
    /// false, and an interruption only restarts the count. After it, an interruption fails the
    /// check.
    async fn lasts(&self, state: &ClusterState, within: Duration, time: Duration) -> CheckResult {
        let clock = self.cluster.clock();
        let began = clock.now();

        // The current uninterrupted period in which the state holds: its start, relative to
        // `began`, and its leader and term if the state is about a leader. `None` while the state
        // is false.
        let mut streak = None;
        loop {
            // Check the state. A change of leader or term counts as an interruption.
            let status = self.cluster.status().await?;
            let elapsed = status.at.since(began);
            let leader = match state {
                ClusterState::Leader(_) => status.leader().map(|leader| (leader.id, leader.term)),
                _ => None,
            };
            let mut found = self.check_status(&status, state).await?;
            let has_leader_changed = streak.is_some_and(|(_, first_leader)| first_leader != leader);
            if found.is_ok() && has_leader_changed {
                found = Err(format!("there was an election: {}", describe_roles(&status)));
            }

            // Work out how much longer to wait: for the state to last, or for it to begin.
            let left = match found {
                Ok(()) => {
                    // A streak counts from the end of the grace period at the latest. Otherwise,
                    // the delay before the first check would be added to the wait.
                    let (since, _) = *streak.get_or_insert((elapsed.min(within), leader));
                    (since + time).saturating_sub(elapsed)
                }
                Err(found) if elapsed >= within => {
                    return Ok(Err(format!("after {:.3} s: {found}", elapsed.as_secs_f64())));
                }
                Err(_) => {
                    streak = None;
                    within - elapsed
                }
            };

            if left.is_zero() {
                return Ok(Ok(()));
            }
            clock.sleep(POLL.min(left)).await;
        }
    }

    /// Checks that all running members have the same state digest.
    async fn states_equal(&self, status: &ClusterStatus) -> CheckResult {
        let mut states = self.cluster.states().await?;
        states.retain(|(id, ..)| status.server(*id).is_some_and(ServerStatus::is_up));
        states.retain(|(id, ..)| status.membership(*id) != Membership::NonMember);

        let mut digests = states.iter().map(|(_, _, digest)| digest);
        let first = digests.next();
        if digests.all(|digest| Some(digest) == first) {
            return Ok(Ok(()));
        }

        let found = states.iter().map(|(id, applied, digest)| {
            let digest = blake3::Hash::from(*digest).to_hex();
            format!("{id} has applied {applied}, digest {}…", &digest[..8])
        });
        Ok(Err(found.collect::<Vec<_>>().join("; ")))
    }

    /// Checks that all running members have the same log.
    async fn logs_equal(&self, status: &ClusterStatus) -> CheckResult {
        let up = status.servers.iter().filter(|server| server.is_up());
        let members = up.filter(|server| status.membership(server.id) != Membership::NonMember);
        let members: Vec<_> = members.collect();
        let Some((first, others)) = members.split_first() else { return Ok(Ok(())) };

        // The logs must end at the same position.
        if others.iter().any(|server| server.last_log != first.last_log) {
            let ends = members.iter().map(|server| {
                format!(
                    "the log of {} ends at {}, term {}",
                    server.id, server.last_log.index, server.last_log.term
                )
            });
            return Ok(Err(ends.collect::<Vec<_>>().join("; ")));
        }

        // Compare the entries page by page. Compacted entries cannot be compared, so start after
        // the last entry that any member has compacted.
        let last = first.last_log.index;
        let bases =
            members.iter().filter_map(|server| server.raft.as_ref()).map(|raft| raft.log_base);
        let mut after = bases.max().unwrap_or_default();
        while after < last {
            let page = self.cluster.log(first.id, after, last).await?;
            let Some(end) = page.last().map(|line| line.index) else { break };
            for server in others {
                let other_page = self.cluster.log(server.id, after, end).await?;
                let mismatch = (0..page.len()).find(|&i| page.get(i) != other_page.get(i));
                if let Some(offset) = mismatch {
                    let entry = describe_entry(page.get(offset));
                    let other_entry = describe_entry(other_page.get(offset));
                    let found =
                        format!("{} has {entry}, {} has {other_entry}", first.id, server.id);
                    return Ok(Err(found));
                }
            }
            after = end;
        }
        Ok(Ok(()))
    }

    /// Checks that the file does not exist.
    async fn no_file(&self, file: &str) -> CheckResult {
        match self.caller(None)?.stat(file, LINEARIZABLE).await {
            Ok((file, _)) => {
                Ok(Err(format!("`{}`: {}, uuid {}", file.name, ByteSize(file.size), file.uuid)))
            }
            Err(Failure::File(ClientError::Refused(Refusal::NoSuchFile { .. }))) => Ok(Ok(())),
            Err(failure) => Err(failure),
        }
    }

    /// Checks that the file has this content, by comparing hashes.
    async fn content(&self, file: &str, content: &Content) -> CheckResult {
        let expected_hash = match content {
            Content::Text(text) => blake3::hash(text),
            Content::Path(path) => {
                let path = self.host_path(path);
                let mut chunks = Input::open(&path)?.chunks(self.clock_kind);
                let mut hasher = blake3::Hasher::new();
                let read_error = |error: std::io::Error| HostError::io("read", &path, &error);
                while let Some(chunk) = chunks.next().await.map_err(read_error)? {
                    hasher.update(&chunk);
                }
                hasher.finalize()
            }
        };

        match self.caller(None)?.read(file, LINEARIZABLE, |_| Ok(())).await {
            Ok(ReadResult { file, .. }) if file.hash.0 == *expected_hash.as_bytes() => Ok(Ok(())),
            // The content was too long to keep, so describe it by its size and hash.
            Ok(ReadResult { file, content: None, .. }) => {
                Ok(Err(format!("`{}` has {}, hash {}", file.name, ByteSize(file.size), file.hash)))
            }
            Ok(ReadResult { content: Some(found), .. }) => {
                Ok(Err(jangada_invariants::Content(found).to_string()))
            }
            Err(error @ (ClientError::Refused(_) | ClientError::NotDone(_))) => {
                Ok(Err(error.to_string()))
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns the leader, provided that it is up and a quorum of the voters follows it. The leader
/// counts as following itself.
pub(super) fn followed_leader(status: &ClusterStatus) -> Option<ServerId> {
    let leader = status.leader().filter(|leader| leader.is_up())?;
    let follows = |id: ServerId| {
        let Some(server) = status.server(id) else { return false };
        let accepts_leader = server.id == leader.id || server.leader == Some(leader.id);
        server.is_up() && server.term == leader.term && accepts_leader
    };
    let configuration = &leader.raft.as_ref()?.configuration;
    configuration.reached_by_quorum(follows).then_some(leader.id)
}

fn describe_members(status: &ClusterStatus) -> String {
    let leader_raft = status.leader().and_then(|leader| leader.raft.as_ref());
    match leader_raft {
        None => format!("there is no leader: {}", describe_roles(status)),
        Some(raft) => {
            let is_committed = raft.configured_at <= raft.commit_index;
            let caveat = if is_committed { "" } else { ", not committed" };
            format!("{} knows{caveat}: {}", raft.id, raft.configuration)
        }
    }
}

/// Checks that `expected` accepts the leader that a quorum follows. `expected` is called with
/// `None` if there is no such leader.
fn check_leader(
    status: &ClusterStatus,
    expected: impl Fn(Option<ServerId>) -> bool,
) -> Result<(), String> {
    if expected(followed_leader(status)) { Ok(()) } else { Err(describe_roles(status)) }
}

fn role_of(server: &ServerStatus) -> Role {
    match server.role {
        _ if server.is_down() => Role::Dead,
        // A stale leader still believes that it leads, but another server leads a later term.
        Some(RoleKind::Leader) if server.stale => Role::Stale,
        Some(RoleKind::Leader) => Role::Leader,
        Some(RoleKind::PreCandidate) => Role::PreCandidate,
        Some(RoleKind::Candidate) => Role::Candidate,
        Some(RoleKind::Follower) | None => Role::Follower,
    }
}

/// Returns whether a server has the expected role. A pre-candidate also counts as a candidate,
/// because an isolated server never wins the pre-vote, and so never becomes a real candidate.
fn has_role(server: &ServerStatus, expected: Role) -> bool {
    match role_of(server) {
        Role::PreCandidate => matches!(expected, Role::PreCandidate | Role::Candidate),
        role => role == expected,
    }
}

fn check_roles(status: &ClusterStatus, ids: &[ServerId], role: Role) -> Result<(), String> {
    let is_in_role =
        |id: &ServerId| status.server(*id).is_some_and(|server| has_role(server, role));
    if ids.iter().all(is_in_role) { Ok(()) } else { Err(describe_roles(status)) }
}

/// Returns the IDs in ascending order, which is how a `Configuration` lists them.
fn sorted(servers: &[ServerId]) -> Vec<ServerId> {
    let mut servers = servers.to_vec();
    servers.sort_unstable();
    servers
}

/// Checks that a quorum follows a leader, that the leader's configuration is committed, and that
/// `expected` accepts that configuration.
fn check_members(
    status: &ClusterStatus,
    expected: impl Fn(&Configuration) -> bool,
) -> Result<(), String> {
    let raft = followed_leader(status).and_then(|id| status.server(id)?.raft.as_ref());
    match raft {
        Some(raft) if raft.configured_at <= raft.commit_index && expected(&raft.configuration) => {
            Ok(())
        }
        _ => Err(describe_members(status)),
    }
}

/// Checks that each server in `ids` is up, and that the index that `index_of` returns for it is
/// within the bound. `verb` introduces that index in the error message, as in `S2 has applied 7`.
fn check_indexes(
    status: &ClusterStatus,
    ids: &[ServerId],
    index_of: impl Fn(&ServerStatus) -> Index,
    bound: Bound,
    verb: &str,
) -> Result<(), String> {
    let servers: Vec<_> = ids.iter().filter_map(|id| status.server(*id)).collect();
    if servers.iter().all(|server| server.is_up() && bound.admits(index_of(server).0)) {
        return Ok(());
    }

    // List the index of each server. For a lower bound such as `>= 9`, end with `, of 9`.
    let found = servers.iter().map(|server| match role_of(server) {
        Role::Dead => format!("{} is down", server.id),
        _ => format!("{} {verb} {}", server.id, index_of(server)),
    });
    let bound = bound.to_string();
    let suffix = match bound.strip_prefix(">= ") {
        Some(index) => format!(", of {index}"),
        None => String::new(),
    };
    Err(found.collect::<Vec<_>>().join("; ") + &suffix)
}

fn describe_roles(status: &ClusterStatus) -> String {
    let servers = status.servers.iter().map(|server| match (role_of(server), server.leader) {
        (Role::Dead, _) => format!("{} is down", server.id),
        (Role::Follower, Some(leader)) => {
            format!("{} follows {leader} in term {}", server.id, server.term)
        }
        (role, _) => format!("{} is {role} in term {}", server.id, server.term),
    });
    servers.collect::<Vec<_>>().join("; ")
}

fn describe_entry(line: Option<&LogLine>) -> String {
    line.map_or_else(
        || "nothing there".to_owned(),
        |line| format!("entry {} of term {} ({})", line.index, line.term, line.command),
    )
}
