//! This module executes `expect` statements. It checks each against the cluster, repeatedly if the
//! statement allows some time, and says what was found instead if the check fails.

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
    /// Fails unless the expectation holds, or becomes true in time.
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
            Expectation::Not(expectation) => {
                if let Expectation::Content { file, .. } = &**expectation {
                    // A read that gets no response does not prove that the content differs.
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
            Expectation::Woken => self.own_machine().woken().await,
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

    /// Makes a write and a read, both of which must be answered in time.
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
        Ok(client.query(Query::List { after: None, limit: 1 }).await.map(drop)?)
    }

    async fn check_state(&self, state: &ClusterState) -> CheckResult {
        self.check_status(&self.cluster.status().await?, state).await
    }

    /// Checks whether the cluster, as `status` shows it, is in the expected state.
    async fn check_status(&self, status: &ClusterStatus, state: &ClusterState) -> CheckResult {
        let holds =
            |holds: bool, otherwise: &str| if holds { Ok(()) } else { Err(otherwise.to_owned()) };
        Ok(match state {
            ClusterState::Leader(None) => check_leader(status, |leader| leader.is_some()),
            ClusterState::Leader(server) => check_leader(status, |leader| leader == *server),
            ClusterState::NoLeader => check_leader(status, |leader| leader.is_none()),
            ClusterState::Members(voters) => check_members(status, |known| {
                !known.is_changing() && known.voters() == sorted(voters)
            }),
            ClusterState::Learners(learners) => {
                check_members(status, |known| known.learners() == sorted(learners))
            }
            ClusterState::Snapshot { servers, index } => self.resolve(servers).and_then(|meant| {
                let snapshot =
                    |it: &ServerStatus| it.raft.as_ref().map_or(Index(0), |raft| raft.snapshot);
                let index = index.unwrap_or(Bound::at_least(1));
                check_indexes(status, &meant, snapshot, index, "has a snapshot up to")
            }),
            ClusterState::FilesEqual | ClusterState::StatesEqual => {
                self.states_equal(status).await?
            }
            ClusterState::LogsEqual => self.logs_equal(status).await?,
            ClusterState::Role { servers, role } => {
                self.resolve(servers).and_then(|meant| check_roles(status, &meant, *role))
            }
            ClusterState::Commit { servers, index } => self.resolve(servers).and_then(|meant| {
                check_indexes(status, &meant, |it| it.commit_index, *index, "knows of")
            }),
            ClusterState::CaughtUp(servers) => self.caught_up(status, servers),
            ClusterState::Term { servers, term } => self.resolve(servers).and_then(|meant| {
                let mut meant = meant.iter().filter_map(|id| status.server(*id));
                let wrong = meant.find(|server| !term.admits(server.term.0));
                wrong.map_or(Ok(()), |it| Err(format!("{} is in term {}", it.id, it.term)))
            }),
            ClusterState::Leaders(count) => {
                let leaders = status.servers.iter().filter(|server| server.leads()).count();
                holds(count.admits(leaders as u64), &describe_roles(status))
            }
            ClusterState::HasEntry { servers, entry } => match self.resolve(servers) {
                Ok(meant) => self.has_entry(status, &meant, *entry).await?,
                Err(found) => Err(found),
            },
            ClusterState::Committed(entry) => {
                holds(self.chronicle(|it| it.is_committed(*entry))?, "no server has committed it")
            }
            ClusterState::Overwritten(entry) => {
                holds(self.chronicle(|it| it.was_overwritten(*entry))?, "no server has given it up")
            }
            ClusterState::SplitVote => holds(
                self.chronicle(|it| it.split_term().is_some())?,
                "no term with several candidates has ended without a leader",
            ),
            ClusterState::TiedVote => holds(
                self.chronicle(Chronicle::has_tied_vote)?,
                "in every term, a candidate could have got a majority of the votes",
            ),
            ClusterState::RepeatedCommand => holds(
                self.chronicle(Chronicle::has_repeated_command)?,
                "no command of a client was committed twice",
            ),
            ClusterState::StaleRead => holds(
                self.calls.borrow().stale_reads.first().is_some(),
                "no read has missed a change that was acknowledged before it",
            ),
            ClusterState::Violated(property) => self.violated(*property)?,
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
        // A state that selects no servers is checked once, which `None` stands for.
        let targets = match state.servers_mut().map(|servers| self.resolve(servers)) {
            None => vec![None],
            Some(Ok(meant)) => meant.into_iter().map(Some).collect(),
            Some(Err(found)) => return Ok(Err(found)),
        };
        for server in targets {
            if let Some(servers) = state.servers_mut()
                && let Some(server) = server
            {
                *servers = server.into();
            }
            if Box::pin(self.check_status(status, &state)).await?.is_ok() {
                let first_stale_read = self.calls.borrow().stale_reads.first().map(str::to_owned);
                let how = match first_stale_read {
                    Some(read) if state == ClusterState::StaleRead => read,
                    _ => describe_roles(status),
                };
                return Ok(Err(format!("`{state}` holds: {how}")));
            }
        }
        Ok(Ok(()))
    }

    /// Checks that these servers have applied all that the leader has committed.
    fn caught_up(&self, status: &ClusterStatus, servers: &Servers) -> Result<(), String> {
        let leader = followed_leader(status).and_then(|id| status.server(id));
        let Some(leader) = leader else { return Err(describe_roles(status)) };
        let mut meant = self.resolve(servers)?;
        if !matches!(servers, Servers::Only(_)) {
            // Servers that are not members receive no entries.
            meant.retain(|id| status.membership(*id) != Membership::NonMember);
        }

        // A custom state machine that keeps setting alarms keeps appending entries, so followers
        // would never catch up. Ignore those trailing entries.
        let committed_log = self.machine.as_ref().map(|machine| machine.committed_log().borrow());
        let committed = leader.commit_index;
        let committed =
            Bound::at_least(committed_log.map_or(committed, |it| it.before_alarms(committed)).0);
        check_indexes(status, &meant, |it| it.applied_index, committed, "has applied")
    }

    async fn linearizable(&self) -> CheckResult {
        if let Some(machine) = &self.machine {
            return Ok(machine.linearizable().await?.map(|checked| self.screen.info(&checked)));
        }

        // Report the violations that were detected while the calls ran.
        let calls = self.calls.borrow();
        if let Some(false_read) = calls.false_read() {
            return Ok(Err(false_read.to_owned()));
        }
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
                // Say what the check does not cover, so that its result is not trusted too far.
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
        if order.needs_sandbox() {
            self.sandbox()?;
        }
        match self.give(order).await {
            Ok(()) => Ok(Err("the command succeeded".to_owned())),
            Err(OrderError::Unknown) => Ok(Err("its outcome is unknown".to_owned())),
            Err(error) => Ok(self.check_reason(&error.into(), because)),
        }
    }

    fn check_reason(&self, refusal: &Failure, because: &str) -> Result<(), String> {
        let reason = refusal.to_string();
        // Scenarios for 0.1.1 and earlier expect the old wording of storage errors.
        let released = reason.replace("corrupted", "damaged").replace("fsynced", "synced");
        if !reason.contains(because) && !released.contains(because) {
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
        let blueprint = self.blueprint().expect("invariant: a line is checked before it runs");
        let expected = normal_form(blueprint, command, expected).map_err(Failure::Other)?;
        let caller = self.caller(*at)?;
        let mut shown = ShownCalls::begin(&self.shown, command, caller.server, caller.clock);
        let done = caller.call_machine(command).await.map(|reply| reply.json);
        shown.end(&done);
        done.map(|found| if found == expected { Ok(()) } else { Err(found) })
    }

    /// Returns the selected servers. It is an error if `followers` selects none because all are
    /// down, since any expectation would then hold trivially. A single-server cluster is exempt.
    fn resolve(&self, servers: &Servers) -> Result<Vec<ServerId>, String> {
        let resolve = |servers| self.cluster.resolve(servers).map_err(|error| error.to_string());
        let meant = resolve(servers)?;
        if meant.is_empty() && resolve(&Servers::All)?.len() > 1 {
            Err("no follower is up".to_owned())
        } else {
            Ok(meant)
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

    /// Checks that a state lasts for `time` without interruption. The state must begin, or begin
    /// again after an interruption, within `within`.
    async fn lasts(&self, state: &ClusterState, within: Duration, time: Duration) -> CheckResult {
        let clock = self.cluster.clock();
        let began = clock.now();

        // Since when the state has held and, if it is about a leader, under which leader and term.
        let mut holding = None;
        loop {
            // Check the state. A change of leader or term counts as an interruption.
            let status = self.cluster.status().await?;
            let passed = status.at.since(began);
            let leader = match state {
                ClusterState::Leader(_) => status.leader().map(|leader| (leader.id, leader.term)),
                _ => None,
            };
            let mut found = self.check_status(&status, state).await?;
            if found.is_ok() && holding.is_some_and(|(_, before)| before != leader) {
                found = Err(format!("there was an election: {}", describe_roles(&status)));
            }

            // Work out how much longer to wait: for the state to last, or for it to begin.
            let left = match found {
                Ok(()) => {
                    let (since, _) = *holding.get_or_insert((passed.min(within), leader));
                    (since + time).saturating_sub(passed)
                }
                Err(found) if passed >= within => {
                    return Ok(Err(format!("after {:.3} s: {found}", passed.as_secs_f64())));
                }
                Err(_) => {
                    holding = None;
                    within - passed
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
        let up: Vec<_> = members.collect();
        let Some((first, others)) = up.split_first() else { return Ok(Ok(())) };

        // The logs must end at the same position.
        if others.iter().any(|server| server.last_log != first.last_log) {
            let ends = up.iter().map(|it| {
                format!(
                    "the log of {} ends at {}, term {}",
                    it.id, it.last_log.index, it.last_log.term
                )
            });
            return Ok(Err(ends.collect::<Vec<_>>().join("; ")));
        }

        // Compare the entries page by page.
        let last = first.last_log.index;
        // Compacted entries cannot be compared.
        let base = up.iter().filter_map(|server| server.raft.as_ref()).map(|raft| raft.log_base);
        let mut after = base.max().unwrap_or_default();
        while after < last {
            let page = self.cluster.log(first.id, after, last).await?;
            let Some(end) = page.last().map(|line| line.index) else { break };
            for server in others {
                let other = self.cluster.log(server.id, after, end).await?;
                if let Some(place) = (0..page.len()).find(|&it| page.get(it) != other.get(it)) {
                    let one = describe_entry(page.get(place));
                    let other = describe_entry(other.get(place));
                    let found = format!("{} has {one}, {} has {other}", first.id, server.id);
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
        let expected = match content {
            Content::Text(text) => blake3::hash(text),
            Content::Path(path) => {
                let path = self.host_path(path);
                let mut chunks = Input::open(&path)?.chunks(self.clock_kind);
                let mut hasher = blake3::Hasher::new();
                let io = |error: std::io::Error| HostError::io("read", &path, &error);
                while let Some(chunk) = chunks.next().await.map_err(io)? {
                    hasher.update(&chunk);
                }
                hasher.finalize()
            }
        };
        match self.caller(None)?.read(file, LINEARIZABLE, |_| Ok(())).await {
            Ok(ReadResult { file, .. }) if file.hash.0 == *expected.as_bytes() => Ok(Ok(())),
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

/// Returns the leader that a quorum of the voters follows, itself included.
pub(super) fn followed_leader(status: &ClusterStatus) -> Option<ServerId> {
    let leader = status.leader().filter(|leader| leader.is_up())?;
    let follows = |it: &ServerStatus| {
        it.is_up() && it.term == leader.term && (it.id == leader.id || it.leader == Some(leader.id))
    };
    let follows = |id: ServerId| status.server(id).is_some_and(follows);
    let configuration = &leader.raft.as_ref()?.configuration;
    configuration.reached_by_quorum(follows).then_some(leader.id)
}

fn describe_members(status: &ClusterStatus) -> String {
    let known = status.leader().and_then(|leader| leader.raft.as_ref());
    match known {
        None => format!("there is no leader: {}", describe_roles(status)),
        Some(raft) => {
            let open = if raft.configured_at <= raft.commit_index { "" } else { ", not committed" };
            format!("{} knows{open}: {}", raft.id, raft.configuration)
        }
    }
}

/// Checks which leader a quorum follows.
fn check_leader(
    status: &ClusterStatus,
    expected: impl Fn(Option<ServerId>) -> bool,
) -> Result<(), String> {
    if expected(followed_leader(status)) { Ok(()) } else { Err(describe_roles(status)) }
}

fn role_of(server: &ServerStatus) -> Role {
    match server.role {
        _ if server.is_down() => Role::Dead,
        Some(RoleKind::Leader) if server.stale => Role::Stale,
        Some(RoleKind::Leader) => Role::Leader,
        Some(RoleKind::PreCandidate) => Role::PreCandidate,
        Some(RoleKind::Candidate) => Role::Candidate,
        Some(RoleKind::Follower) | None => Role::Follower,
    }
}

/// Whether a server has the expected role. A pre-candidate counts as a candidate, because an
/// isolated server never gets any further.
fn has_role(server: &ServerStatus, expected: Role) -> bool {
    match role_of(server) {
        Role::PreCandidate => matches!(expected, Role::PreCandidate | Role::Candidate),
        role => role == expected,
    }
}

fn check_roles(status: &ClusterStatus, meant: &[ServerId], role: Role) -> Result<(), String> {
    let right = |id: &ServerId| status.server(*id).is_some_and(|server| has_role(server, role));
    if meant.iter().all(right) { Ok(()) } else { Err(describe_roles(status)) }
}

/// Sorts servers as a configuration does.
fn sorted(servers: &[ServerId]) -> Vec<ServerId> {
    let mut servers = servers.to_vec();
    servers.sort_unstable();
    servers
}

/// Checks the configuration of a leader that a quorum follows, which must be committed.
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

/// Checks that each of the `meant` servers is up, and that the index that `reached` returns for it
/// is within the bound. `verb` describes that index in the error message.
fn check_indexes(
    status: &ClusterStatus,
    meant: &[ServerId],
    reached: impl Fn(&ServerStatus) -> Index,
    bound: Bound,
    verb: &str,
) -> Result<(), String> {
    let servers: Vec<_> = meant.iter().filter_map(|id| status.server(*id)).collect();
    if servers.iter().all(|server| server.is_up() && bound.admits(reached(server).0)) {
        return Ok(());
    }
    let found = servers.iter().map(|server| match role_of(server) {
        Role::Dead => format!("{} is down", server.id),
        _ => format!("{} {verb} {}", server.id, reached(server)),
    });
    let bound = bound.to_string();
    let wanted = bound.strip_prefix(">= ").map_or(String::new(), |index| format!(", of {index}"));
    Err(found.collect::<Vec<_>>().join("; ") + &wanted)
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
