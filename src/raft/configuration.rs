//! A [`Configuration`] says which servers belong to the cluster, and which of them vote. Elections,
//! commits and reads all use it to check for a quorum (sections 5.2 and 6 of the Raft paper).

use std::fmt;

use easy_ext::ext;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::ServerId;
use crate::ids::ServerIdExt;
use crate::refusal::ChangeRefusal;

/// The members of a cluster. During a membership change, decisions need a majority of the old
/// voters and a majority of the new ones (joint consensus, section 6).
///
/// A change goes through three configurations. Each is a log entry, which the current leader
/// appends once the previous one is committed:
///
/// 1. The old voters, with a `target` that lists the future voters. Meanwhile the new members catch
///    up as *learners*, which receive the log but do not vote.
/// 2. The old and the new voters jointly (`C_old,new` in the paper).
/// 3. The new voters alone (`C_new`).
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Configuration {
    /// The voters. In a joint configuration, these are the new ones.
    voters: Vec<ServerId>,
    /// The old voters of a joint configuration; otherwise empty.
    outgoing: Vec<ServerId>,
    learners: Vec<ServerId>,
    /// The future voters while new members catch up; otherwise empty.
    target: Vec<ServerId>,
    /// The priorities that differ from [`DEFAULT_PRIORITY`].
    priorities: Vec<(ServerId, u8)>,
}

/// The default leadership priority of a server. A leader transfers leadership to a voter of a
/// higher priority that has caught up.
///
/// Voters of priority 0 never start an election. They do vote, but like all voters, not for a
/// candidate whose log is behind their own. So if a voter of priority 0 is the only running server
/// with the latest entries, there is no leader until another server with those entries is back.
pub const DEFAULT_PRIORITY: u8 = 1;

impl Configuration {
    /// Creates a configuration of these voters, without learners.
    pub fn new(voters: impl IntoIterator<Item = ServerId>) -> Self {
        Self { voters: sorted(voters), ..Self::default() }
    }

    /// Creates the joint configuration between `outgoing` and `voters`, with `learners` that
    /// receive the log but do not vote.
    pub fn joint(
        outgoing: impl IntoIterator<Item = ServerId>,
        voters: impl IntoIterator<Item = ServerId>,
        learners: impl IntoIterator<Item = ServerId>,
    ) -> Self {
        Self {
            voters: sorted(voters),
            outgoing: sorted(outgoing),
            learners: sorted(learners),
            ..Self::default()
        }
    }

    /// Whether `server` may vote and become a candidate.
    pub fn is_voter(&self, server: ServerId) -> bool {
        self.voters.contains(&server) || self.outgoing.contains(&server)
    }

    /// Whether decisions need two majorities.
    pub(super) fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether a membership change is in progress.
    pub fn is_changing(&self) -> bool {
        self.is_joint() || !self.target.is_empty()
    }

    /// Whether `server` receives the log.
    pub fn is_member(&self, server: ServerId) -> bool {
        self.is_voter(server) || self.learners.contains(&server)
    }

    /// All servers that receive the log, without duplicates, sorted by ID.
    pub fn members(&self) -> Vec<ServerId> {
        sorted([&self.voters, &self.outgoing, &self.learners].into_iter().flatten().copied())
    }

    /// All servers that vote, without duplicates, sorted by ID.
    pub fn voters(&self) -> Vec<ServerId> {
        sorted(self.voters.iter().chain(&self.outgoing).copied())
    }

    /// The new voters of a joint configuration; otherwise all voters.
    pub fn incoming(&self) -> &[ServerId] {
        &self.voters
    }

    /// The old voters of a joint configuration; otherwise empty.
    pub fn outgoing(&self) -> &[ServerId] {
        &self.outgoing
    }

    /// All servers that receive the log but do not vote.
    pub fn learners(&self) -> &[ServerId] {
        &self.learners
    }

    /// The future voters while new members catch up; otherwise empty.
    pub fn target(&self) -> &[ServerId] {
        &self.target
    }

    /// The server's priority as a leader; see [`DEFAULT_PRIORITY`].
    pub fn priority(&self, server: ServerId) -> u8 {
        let given = self.priorities.iter().find(|(id, _)| *id == server);
        given.map_or(DEFAULT_PRIORITY, |(_, priority)| *priority)
    }

    /// Returns the first configuration of `change`. The requested voters become the target, and the
    /// servers among them that do not vote yet become learners.
    ///
    /// `change` may amend a change in progress, and drop a server from the current target.
    /// `was_learner` returns whether a server was a learner before it entered the target. Such a
    /// server remains a learner, whereas a server that joined only to become a voter is removed.
    ///
    /// # Errors
    /// If the change is not possible.
    pub(super) fn with_change(
        &self,
        change: &Change,
        was_learner: impl Fn(ServerId) -> bool,
    ) -> Result<Self, ChangeRefusal> {
        // Start from the target of the change in progress, if any, so that the new change amends
        // it.
        let mut voters = self.future_voters().to_vec();
        let mut next = self.clone();
        // Drop the learners that joined only to become voters. They are added back below if they
        // are still in the target.
        next.learners.retain(|it| !self.target.contains(it) || was_learner(*it));

        match change {
            Change::Add(server) => voters.push(*server),
            Change::AddLearner(server) => {
                voters.retain(|it| it != server);
                next.learners.push(*server);
            }
            Change::Remove(server) => {
                if !self.is_member(*server) && !self.target.contains(server) {
                    return Err(ChangeRefusal::NotMember(*server));
                }
                voters.retain(|it| it != server);
                next.learners.retain(|it| it != server);
            }
            Change::Voters(wanted) => voters.clone_from(wanted),
            Change::Priority(server, priority) => {
                if !self.is_member(*server) {
                    return Err(ChangeRefusal::NotMember(*server));
                }
                // A priority does not affect who votes, so keep the target and all learners.
                next = self.clone();
                next.priorities.retain(|(it, _)| it != server);
                if *priority != DEFAULT_PRIORITY {
                    next.priorities.push((*server, *priority));
                    next.priorities.sort_unstable();
                }
                return Ok(next);
            }
        }

        voters = sorted(voters);
        if voters.is_empty() {
            return Err(ChangeRefusal::NoVoters);
        }

        // New voters catch up as learners first. If the voters stay the same, there is no target.
        let new_voters = voters.iter().filter(|it| !self.voters.contains(it));
        next.learners = sorted(next.learners.iter().chain(new_voters).copied());
        next.target = if voters == self.voters { Vec::new() } else { voters };
        Ok(next.normalized())
    }

    /// Returns the joint configuration that leads to the target.
    pub(super) fn enter_joint(&self) -> Self {
        let mut next = self.clone();
        next.outgoing = std::mem::take(&mut next.voters);
        next.voters = std::mem::take(&mut next.target);
        next.normalized()
    }

    /// Returns the configuration that follows this joint configuration: the new voters alone.
    pub(super) fn leave_joint(&self) -> Self {
        Self { outgoing: Vec::new(), ..self.clone() }.normalized()
    }

    /// Drops learners that are voters now and will remain so, and the priorities of servers that
    /// are no longer members.
    fn normalized(mut self) -> Self {
        let stays_voter =
            |it: &ServerId| self.voters.contains(it) && self.future_voters().contains(it);
        let learners = self.learners.iter().copied().filter(|it| !stays_voter(it)).collect();
        self.learners = learners;
        let members = self.members();
        self.priorities.retain(|(it, _)| members.contains(it));
        self
    }

    /// Returns the greatest value that a quorum has reached, given the `value` of each server. A
    /// joint configuration needs a majority of both the old and the new voters.
    ///
    /// For example, if three voters have the match indexes 9, 7 and 4, the result is 7, the index
    /// that is safely replicated (section 5.3). If `value` is a `bool` that says whether a server
    /// has granted its vote, the result says whether the election is won (section 5.2).
    pub fn reached_by_quorum<T: Ord + Copy + Default>(&self, value: impl Fn(ServerId) -> T) -> T {
        let reached_by_incoming = reached_by_majority(&self.voters, &value);
        if is_on(Bug::NewMajorityAloneDecides) {
            return reached_by_incoming;
        }
        if self.outgoing.is_empty() {
            reached_by_incoming
        } else {
            reached_by_incoming.min(reached_by_majority(&self.outgoing, &value))
        }
    }
}

/// Methods of [`Configuration`] for the other crates of the workspace. Not part of the public API.
#[ext(ConfigurationExt)]
impl Configuration {
    /// Creates a configuration from the fields that a server reports. `target` lists the future
    /// voters during a membership change, and is empty otherwise.
    pub fn with_target(
        voters: impl IntoIterator<Item = ServerId>,
        learners: impl IntoIterator<Item = ServerId>,
        target: impl IntoIterator<Item = ServerId>,
        priorities: impl IntoIterator<Item = (ServerId, u8)>,
    ) -> Self {
        let non_default =
            priorities.into_iter().filter(|(_, priority)| *priority != DEFAULT_PRIORITY);
        Self {
            voters: sorted(voters),
            outgoing: Vec::new(),
            learners: sorted(learners),
            target: sorted(target),
            priorities: non_default.collect(),
        }
    }

    /// All servers that vote once the change in progress is complete.
    pub fn future_voters(&self) -> &[ServerId] {
        if self.target.is_empty() { &self.voters } else { &self.target }
    }

    /// Renames the members. The explorer (jangada's model checker) uses this to find states that
    /// differ only in the names of servers.
    pub fn renamed(&self, name: impl Fn(ServerId) -> ServerId) -> Self {
        let rename_all = |servers: &[ServerId]| sorted(servers.iter().map(|server| name(*server)));
        let rename_priority = |(server, priority): &(ServerId, u8)| (name(*server), *priority);
        let mut priorities: Vec<_> = self.priorities.iter().map(rename_priority).collect();
        priorities.sort_unstable();
        Self {
            voters: rename_all(&self.voters),
            outgoing: rename_all(&self.outgoing),
            learners: rename_all(&self.learners),
            target: rename_all(&self.target),
            priorities,
        }
    }

    /// Parses the format that `Display` writes, such as `voters S1 S2 learners S3`.
    pub fn parse(text: &str) -> Option<Configuration> {
        let mut parsed = Self::default();
        // The latest word that is not a server ID. It names the list to which the next IDs belong.
        let mut keyword = "";
        let mut words = text.split_whitespace();
        while let Some(word) = words.next() {
            match (ServerId::parse(word), keyword) {
                (None, _) => keyword = word,
                (Some(id), "voters") => parsed.voters.push(id),
                (Some(id), "from") => parsed.outgoing.push(id),
                (Some(id), "learners") => parsed.learners.push(id),
                (Some(id), "to") => parsed.target.push(id),
                (Some(id), "priority") => parsed.priorities.push((id, words.next()?.parse().ok()?)),
                (Some(_), _) => return None,
            }
        }

        for list in
            [&mut parsed.voters, &mut parsed.outgoing, &mut parsed.learners, &mut parsed.target]
        {
            *list = sorted(list.drain(..));
        }
        Some(parsed)
    }
}

/// Returns the greatest value that a majority of `servers` has reached, or the default value if
/// there are no servers.
fn reached_by_majority<T: Ord + Copy + Default>(
    servers: &[ServerId],
    value: impl Fn(ServerId) -> T,
) -> T {
    // Avoids an allocation for up to nine servers.
    let mut values: SmallVec<[T; 9]> = servers.iter().map(|server| value(*server)).collect();

    // Sort in descending order. If a majority is `n` servers, the `n`th value is the answer: the
    // first `n` servers have all reached it.
    values.sort_unstable_by(|a, b| b.cmp(a));
    let nth = majority(servers.len()).checked_sub(1);
    nth.and_then(|index| values.get(index).copied()).unwrap_or_default()
}

/// Shows `voters S1 S2 S3`, followed by `from`, `learners`, `to` and `priority` where they apply.
impl fmt::Display for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut list = |word: &str, servers: &[ServerId]| {
            if servers.is_empty() {
                return Ok(());
            }
            f.write_str(word)?;
            servers.iter().try_for_each(|server| write!(f, " {server}"))
        };
        list("voters", &self.voters)?;
        list(" from", &self.outgoing)?;
        list(" learners", &self.learners)?;
        list(" to", &self.target)?;
        let mut priorities = self.priorities.iter();
        priorities.try_for_each(|(server, priority)| write!(f, " priority {server} {priority}"))
    }
}

/// Returns the size of the smallest majority of this many servers. Exactly half is not a majority
/// (TRAPS 10 in `docs/traps.md`).
pub fn majority(servers: usize) -> usize {
    if is_on(Bug::HalfIsAMajority) {
        return servers.div_ceil(2);
    }
    servers / 2 + 1
}

/// Returns the servers sorted by ID, without duplicates.
fn sorted(servers: impl IntoIterator<Item = ServerId>) -> Vec<ServerId> {
    let mut servers: Vec<_> = servers.into_iter().collect();
    servers.sort_unstable();
    servers.dedup();
    servers
}

/// A change of the membership.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Change {
    /// Adds a voter, which is a learner until it has caught up.
    Add(ServerId),
    /// Adds a member that receives the log but does not vote. A voter becomes a learner.
    AddLearner(ServerId),
    /// Removes a member.
    Remove(ServerId),
    /// Replaces the voters. Learners that are not among the new ones remain learners.
    Voters(Vec<ServerId>),
    /// Sets a member's [priority](super::DEFAULT_PRIORITY) as a leader.
    Priority(ServerId, u8),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Index;

    fn servers(count: u64) -> Vec<ServerId> {
        (1..=count).map(ServerId).collect()
    }

    /// TRAPS 10 and openraft d60f1e85: the quorum of every cluster size, even ones above all.
    #[test]
    fn trap_10_majority_of_every_size() {
        for size in 1..=9 {
            let configuration = Configuration::new(servers(size));
            for granted in 0..=size {
                let won = configuration.reached_by_quorum(|server| server.0 <= granted);
                assert_eq!(won, granted > size - granted, "{granted} of {size}");
            }
        }
    }

    #[test]
    fn an_index_is_replicated_when_a_majority_has_it() {
        let configuration = Configuration::new(servers(5));
        let matches = [9, 2, 7, 5, 3].map(Index);
        let index = configuration.reached_by_quorum(|server| matches[server.0 as usize - 1]);
        assert_eq!(index, Index(5));
        let configuration = Configuration::new(servers(4));
        let index = configuration.reached_by_quorum(|server| matches[server.0 as usize - 1]);
        assert_eq!(index, Index(5), "three of four are needed");
    }

    /// TRAPS 39 and openraft beb0302b: the entries of a learner do not count towards a quorum.
    #[test]
    fn trap_39_learners_do_not_count() {
        let configuration = Configuration::joint([], servers(3), [ServerId(4), ServerId(5)]);
        let index =
            configuration.reached_by_quorum(|server| Index(if server.0 >= 3 { 8 } else { 0 }));
        assert_eq!(index, Index(0));
        assert!(!configuration.is_voter(ServerId(4)));
        assert_eq!(configuration.members(), servers(5));
        assert_eq!(configuration.voters(), servers(3));
    }

    #[test]
    fn empty_configuration_has_no_quorum() {
        let nobody = Configuration::new([]);
        assert!(!nobody.reached_by_quorum(|_| true));
    }

    fn parse(text: &str) -> Configuration {
        Configuration::parse(text).unwrap()
    }

    #[test]
    fn parse_reads_what_display_writes() {
        let text = "voters S1 S2 from S2 S3 learners S4 to S1 S4 priority S2 0";
        let configuration = parse(text);
        assert_eq!(configuration.to_string(), text);
        assert_eq!(configuration.outgoing(), [ServerId(2), ServerId(3)]);
        assert_eq!(Configuration::parse("members S1"), None);
    }

    #[test]
    fn reported_default_priorities_are_not_stored() {
        let priorities = [(ServerId(1), DEFAULT_PRIORITY), (ServerId(2), 7)];
        let reported =
            Configuration::with_target(servers(2), [ServerId(3)], servers(3), priorities);
        assert_eq!(reported, parse("voters S1 S2 learners S3 to S1 S2 S3 priority S2 7"));
    }

    #[test]
    fn renamed_members_are_sorted_again() {
        let original = parse("voters S1 S2 from S3 learners S4 to S1 priority S1 0 priority S2 5");
        let reversed = parse("voters S3 S4 from S2 learners S1 to S4 priority S3 5 priority S4 0");
        assert_eq!(original.renamed(|server| ServerId(5 - server.0)), reversed);
    }

    #[test]
    fn removing_a_learner_keeps_the_other_learners() {
        let before = parse("voters S1 learners S2 S3");
        let after = before.with_change(&Change::Remove(ServerId(2)), |_| true);
        assert_eq!(after, Ok(parse("voters S1 learners S3")));
    }
}
