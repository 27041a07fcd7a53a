//! A leader appends the commands of clients to its log, sends them to its followers, and commits
//! them once a quorum has them on disk (sections 5.3 and 5.4.2). This module has both the leader's
//! and the follower's side of `AppendEntries`.
//!
//! A *send window* limits the bytes that are in flight to each follower. The leader shrinks the
//! windows while a majority replies late. Otherwise, on a slow link, heartbeats would be queued
//! behind entries for so long that the leader is deposed.
//!
//! An entry stops counting as in flight when the follower acknowledges it, or replies to a later
//! heartbeat. The second rule matters for a follower with a full disk, which acknowledges nothing.
//! Its window would otherwise stay full, and it would never receive the deletions that free its
//! space.
//!
//! A *round* is a numbered heartbeat to all peers. The *base* of a log is the position just before
//! its first entry. A server is *recovering* if it has lost its disk, and does not count towards a
//! quorum again yet (`rejoin.rs`).
//!
//! Sections and figures are those of the Raft paper. "TRAPS 5" refers to an entry of
//! `docs/traps.md`. Code under `is_on(Bug::..)` is a deliberate bug, which tests enable to show
//! that they detect it.

use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::role::{Follower, Leader, Role};
use super::{Context, Node};
use crate::node::progress::{InFlight, MIN_WINDOW_BYTES, Progress};
use crate::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Effect, EntryMeta, Index, Position, Refusal,
    RoleChangeReason, Round, ServerId, Term,
};

impl Node {
    /// Appends as many of the clients' commands as the limits allow, and replicates them. `sizes`
    /// has the size of each command in bytes.
    pub(super) fn on_propose(&mut self, sizes: &[u32], context: &mut Context<'_>) {
        if let Some(refusal) = self.refusal() {
            context.effects.push(Effect::Refused(refusal));
            return;
        }
        let first = self.log.last().index.next();
        let count = self.accepted_count(sizes);
        if count > 0 {
            self.log.append_commands(&sizes[..count]);
            context.effects.push(Effect::Append { first, entries: 0..count });
            context.effects.push(Effect::Accepted { first, count });
            self.replicate(context);
        }
        if count < sizes.len() {
            context.effects.push(Effect::Refused(Refusal::Busy));
        }
    }

    /// Appends a no-op of the current term, and returns its position.
    pub(super) fn append_no_op(&mut self, context: &mut Context<'_>) -> Position {
        let position = Position::new(self.current_term, self.log.last().index.next());
        self.log.append(&[EntryMeta::new(position.term, 0)]);
        context.effects.push(Effect::AppendNoOp { position });
        position
    }

    /// Returns how many of these commands fit into the limits for uncommitted entries (TRAPS 68).
    /// The usage is computed from the log each time, because a separate counter could drift.
    fn accepted_count(&self, sizes: &[u32]) -> usize {
        let limits = &self.options.limits;
        let last = self.log.last().index;
        // The target of a leadership transfer must receive the whole log before it starts an
        // election. So keep the uncommitted entries small enough to fit into one send window.
        let max_bytes = match &self.role {
            Role::Leader(Leader { handover: Some(_), .. }) => {
                limits.uncommitted_bytes.min(limits.window_bytes).min(MIN_WINDOW_BYTES)
            }
            _ => limits.uncommitted_bytes,
        };
        let free_entries = limits.uncommitted_entries.saturating_sub(last - self.commit_index);
        let free_entries = usize::try_from(free_entries).unwrap_or(usize::MAX);

        let mut uncommitted_bytes = self.log.bytes_between(self.commit_index, last);
        let mut count = 0;
        for &size in sizes.iter().take(free_entries) {
            // A command that exceeds the limit is accepted if no other payload is uncommitted.
            let is_alone = uncommitted_bytes == 0;
            uncommitted_bytes += u64::from(size);
            if !is_alone && uncommitted_bytes > max_bytes {
                break;
            }
            count += 1;
        }
        count
    }

    /// Sends each peer the entries that it lacks.
    pub(super) fn replicate(&mut self, context: &mut Context<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        for peer_index in 0..leader.peers.len() {
            self.replicate_to(peer_index, context);
        }
    }

    /// Sends a peer the entries from `next_index` on (figure 2, leaders), as far as its window
    /// allows.
    fn replicate_to(&mut self, peer_index: usize, context: &mut Context<'_>) {
        if self.needs_snapshot(peer_index) {
            let repeat_offer = false; // Only heartbeats repeat an offer.
            return self.offer_snapshot_to(peer_index, repeat_offer, context);
        }

        let Role::Leader(Leader { peers, round, .. }) = &mut self.role else { return };
        let peer = &mut peers[peer_index];
        peer.cancel_snapshot();
        let limits = &self.options.limits;
        let last = self.log.last().index;
        let initial_prev = peer.next_index.previous();

        // Send one message per iteration, until the peer has been sent everything or a limit
        // applies.
        while peer.next_index <= last {
            let prev = peer.next_index.previous();
            let end = self.log.batch_end(prev, limits.message_entries, limits.message_bytes);
            let payload_bytes = self.log.bytes_between(prev, end);
            let sent = InFlight { last: end, payload_bytes, round: *round };

            // Record the message as in flight, or stop if it may not be sent now.
            let is_pipelining_off = limits.window_messages == 0;
            if is_pipelining_off {
                // `next_index` moves only with a reply, so this message repeats the entries of the
                // one in flight. It is sent only if it also has newer entries.
                if !peer.supersede_in_flight(sent) {
                    return;
                }
            } else {
                if !peer.has_room(payload_bytes, &self.log, limits) {
                    return;
                }
                // Committed entries may have to be read from disk, which blocks the leader, so only
                // about one message of them is sent per call. The next reply or heartbeat sends
                // more.
                let is_committed = prev < self.commit_index;
                if is_committed && self.log.bytes_between(initial_prev, prev) > limits.message_bytes
                {
                    return;
                }
                peer.on_sent(sent);
            }

            let term = self.log.term_at(prev).expect("invariant: next_index is in the log");
            let append = AppendEntries {
                term: self.current_term,
                prev_log: Position::new(term, prev),
                last: end,
                leader_commit: self.commit_index,
                round: *round,
            };
            context.send(peer.id, append);
        }
    }

    /// Begins a heartbeat round: sends a message to every peer, with entries if it lacks any.
    pub(super) fn begin_round(&mut self, context: &mut Context<'_>) {
        let heartbeat = self.options.timing.heartbeat;
        let Role::Leader(leader) = &mut self.role else { return };

        // Keep the current round number once the target of a leadership transfer has been told to
        // start its election. Servers that had seen a later round would refuse to vote for the
        // target.
        if !leader.has_sent_timeout_now() {
            leader.round = Round(leader.round.0 + 1);
            if leader.rounds.len() == Leader::MAX_PENDING_ROUNDS {
                leader.rounds.pop_front();
            }
            leader.rounds.push_back((leader.round, context.now));
        }
        leader.heartbeat_due = context.now + heartbeat;

        // A message with entries doubles as the heartbeat. Peers that get no entries get an empty
        // message.
        for peer_index in 0..leader.peers.len() {
            let effects_before = context.effects.len();
            let is_retry = self.expire_unanswered_request(peer_index);
            self.replicate_to(peer_index, context);
            let sent_nothing = context.effects.len() == effects_before;
            // A retry does not replace the heartbeat, because it may be lost for the same reason.
            if is_retry || sent_nothing {
                self.heartbeat_to(peer_index, context);
            }
        }

        // A leader that is the only voter confirms the round by itself.
        self.confirm_round(context);

        // Check in every round whether to transfer leadership, not only when the heartbeat timer
        // fires. Reads also begin rounds, and each round restarts that timer, so it may never fire.
        self.maybe_hand_over(context);
    }

    /// Without pipelining, gives up on a request that got no reply in time, so that it is sent
    /// again (section 5.1). Returns whether there was such a request.
    fn expire_unanswered_request(&mut self, peer_index: usize) -> bool {
        let Role::Leader(Leader { peers, round, .. }) = &mut self.role else { return false };
        self.options.limits.window_messages == 0 && peers[peer_index].expire_in_flight(*round)
    }

    /// Sends an `AppendEntries` without entries. Its `prev_log` is the entry before the next one to
    /// send, so that a lost message is noticed within one heartbeat.
    fn heartbeat_to(&mut self, peer_index: usize, context: &mut Context<'_>) {
        if self.needs_snapshot(peer_index) {
            let repeat_offer = true;
            return self.offer_snapshot_to(peer_index, repeat_offer, context);
        }
        let Role::Leader(leader) = &self.role else { return };
        let peer = &leader.peers[peer_index];
        let prev = peer.next_index.previous();
        let term = self.log.term_at(prev).expect("invariant: next_index is in the log");
        let append = AppendEntries {
            term: self.current_term,
            prev_log: Position::new(term, prev),
            last: prev,
            leader_commit: self.commit_index,
            round: leader.round,
        };
        context.send(peer.id, append);
    }

    /// Handles `AppendEntries` by the receiver's rules in figure 2. Rule 1, which refuses leaders
    /// of earlier terms, is in `reject_stale`.
    pub(super) fn on_append_entries(
        &mut self,
        from: ServerId,
        append: AppendEntries,
        entries: &[EntryMeta],
        context: &mut Context<'_>,
    ) {
        // Drop two kinds of message as if they had been lost:
        //
        // - A malformed message.
        // - A delayed message from before the leader told this server to take over. Handling it
        //   would make this server a follower again, and so cancel its pre-vote.
        if !self.is_plausible(&append, entries) || self.was_told_to_campaign_after(append.round) {
            return;
        }
        self.follow(from, append.round, context);

        // Rule 2: the log must contain `prev_log`.
        if !self.has_prev_log(&append) {
            let prev = append.prev_log.index;
            // The hint is the last entry that may still agree with the leader's log.
            let hint = self.log.last_within(append.prev_log);
            return self.reply_to_leader(AppendOutcome::Rejected { prev, hint }, context);
        }

        // Rules 3 and 4: replace entries that conflict, and append those that are new.
        let is_writing = self.append_new(append.prev_log.index, entries, context);

        // Rule 5: commit, but only what is proven to agree with the leader's log (TRAPS 17).
        let mut proven = append.last;
        if is_on(Bug::CommitsUnmatchedTail) {
            proven = self.log.last().index;
        }
        self.commit_to(append.leader_commit.min(proven), context);

        self.acknowledge_up_to(append.last, is_writing, context);
        self.maybe_end_recovery(context);
    }

    /// Returns whether a correct leader can have sent this message (TRAPS 9):
    ///
    /// - The message carries as many entries as it says.
    /// - The terms never decrease, from `prev_log` through the entries to the message's own term.
    /// - The message agrees with this server's base (the last compacted entry), which is committed.
    ///   That is, an entry at the index of the base has the term of the base.
    fn is_plausible(&self, append: &AppendEntries, entries: &[EntryMeta]) -> bool {
        let AppendEntries { term, prev_log, last, .. } = *append;
        let base = self.log.base();
        // Find the message's entry at the index of the base. If `prev_log` is at 10 and the base at
        // 13, that is `entries[2]`. Subtracting indexes saturates at 0, so the offset is `None` if
        // all entries follow the base.
        let base_offset = (base.index - prev_log.index).checked_sub(1);
        let entry_at_base = base_offset.and_then(|offset| entries.get(offset as usize));
        let entry_terms = entries.iter().map(|entry| entry.term);
        let all_terms = std::iter::once(prev_log.term).chain(entry_terms).chain([term]);

        let has_all_entries = prev_log.index.0.checked_add(entries.len() as u64) == Some(last.0);
        has_all_entries
            && all_terms.is_sorted()
            && entry_at_base.is_none_or(|entry| entry.term == base.term)
    }

    /// Returns whether the log agrees with the leader's up to `prev_log` (log matching, section
    /// 5.3). Entries before the base are committed, so the leader has them too (TRAPS 6).
    fn has_prev_log(&self, AppendEntries { prev_log, last, .. }: &AppendEntries) -> bool {
        if is_on(Bug::HeartbeatsSkipTheLogCheck) && *last == prev_log.index {
            return true;
        }
        if is_on(Bug::PrevTermNotChecked) && self.log.term_at(prev_log.index).is_some() {
            return true;
        }
        prev_log.index < self.log.base().index || self.log.contains(*prev_log)
    }

    /// Records that the log agrees with the leader's up to `last`, and acknowledges the durable
    /// part. `is_writing` says that the caller has just requested a disk write. In that case no
    /// reply is sent here, and `on_persisted` replies after the fsync.
    pub(super) fn acknowledge_up_to(
        &mut self,
        last: Index,
        mut is_writing: bool,
        context: &mut Context<'_>,
    ) {
        let mut durable = self.durable_index;
        if is_on(Bug::AnswersBeforeDurable) {
            durable = last;
            is_writing = false;
        }
        let Role::Follower(Follower { leader: Some(leader), .. }) = &mut self.role else { return };
        leader.matched = leader.matched.max(last);
        leader.reply_pending = leader.matched > durable;
        if !is_writing {
            self.reply_to_leader(AppendOutcome::Matched(last.min(durable)), context);
        }
    }

    /// Accepts `from` as the leader of this term and resets the election timer.
    pub(super) fn follow(&mut self, from: ServerId, round: Round, context: &mut Context<'_>) {
        assert!(
            !matches!(self.role, Role::Leader(_)),
            "invariant: one leader a term, but {from} and {} both lead term {}",
            self.id,
            self.current_term
        );
        if self.leader() != Some(from) {
            self.become_follower(
                self.current_term,
                Some(from),
                RoleChangeReason::HeardLeader,
                context,
            );
        }

        // Having heard from the leader, this server promises to elect no other for the minimum
        // election timeout, counted from `leader.heard_at`. `self.promise` holds what remains of an
        // earlier promise. If that was made to the same leader, the new promise replaces it.
        if self.promise.to == Some(from) {
            self.promise.until = self.promise.until.min(context.now);
        }

        self.set_election_deadline(self.new_election_deadline(context));
        // There is a leader again, so end the quick election retries that follow a leader's exit.
        self.fast_failover_until = context.now;
        if let Role::Follower(Follower { leader: Some(leader), .. }) = &mut self.role {
            leader.heard_at = context.now;
            leader.gone = false;
            leader.round = leader.round.max(round);
        }

        self.expire_reads(context);
        self.ask_to_rejoin(context);
    }

    /// Merges the leader's `entries`, which follow the index `prev`, into the log. Returns whether
    /// anything has to be written to disk.
    ///
    /// Entries that the log already has are skipped, because a delayed message must not truncate
    /// what a later message appended (TRAPS 5). The log is truncated only at an entry that
    /// conflicts.
    fn append_new(
        &mut self,
        prev: Index,
        entries: &[EntryMeta],
        context: &mut Context<'_>,
    ) -> bool {
        let base = self.log.base().index;
        let last = self.log.last().index;
        let index_at = |offset: usize| Index(prev.0 + 1 + offset as u64);

        // Count the leading entries that the log already has. Those up to the base are committed,
        // so they cannot conflict.
        let is_in_log = |&offset: &usize| {
            let term = self.log.term_at(index_at(offset));
            if is_on(Bug::DeletesAfterPrevLog) {
                return index_at(offset) <= base;
            }
            if is_on(Bug::KeepsConflictingEntries) && term.is_some() {
                return true;
            }
            index_at(offset) <= base || term == Some(entries[offset].term)
        };
        let known = (0..entries.len()).take_while(is_in_log).count();
        let mut has_all = known == entries.len();
        if is_on(Bug::CutsWhatFollows) && index_at(known) <= last {
            has_all = false;
        }
        if has_all {
            return false;
        }

        // Remove the conflicting entry and all that follow it. `truncated_in` makes `on_persisted`
        // ignore late reports about the removed entries.
        let first = index_at(known);
        if first <= last {
            assert!(first > self.commit_index, "invariant: committed entries are never removed");
            self.log.truncate(first);
            self.durable_index = self.durable_index.min(first.previous());
            self.truncated_in = self.current_term;
        }

        self.log.append(&entries[known..]);
        context.effects.push(Effect::Append { first, entries: known..entries.len() });
        true
    }

    /// Tells the leader how the logs compare.
    pub(super) fn reply_to_leader(&self, outcome: AppendOutcome, context: &mut Context<'_>) {
        let Role::Follower(Follower { leader: Some(leader), .. }) = &self.role else { return };
        context.send(leader.id, self.append_reply(leader.round, outcome));
    }

    /// Tells the leader up to which index the log agrees with its own and is on this server's disk.
    pub(super) fn reply_matched(&mut self, context: &mut Context<'_>) {
        let durable = self.durable_index;
        let Role::Follower(Follower { leader: Some(leader), .. }) = &mut self.role else { return };
        leader.reply_pending = leader.matched > durable;
        let matched = leader.matched.min(durable);
        self.reply_to_leader(AppendOutcome::Matched(matched), context);
    }

    pub(super) fn append_reply(&self, round: Round, outcome: AppendOutcome) -> AppendEntriesReply {
        AppendEntriesReply {
            term: self.current_term,
            round,
            outcome,
            applied: self.applied,
            recovering: self.recovery.is_some(),
        }
    }

    /// Records that the entries up to `last`, whose write was requested in `term`, are durable.
    ///
    /// The disk reports each completed write, but the report may be about entries that have been
    /// replaced since (TRAPS 15). For example, a follower requests a write up to index 8 in term 2,
    /// and the leader of term 3 then replaces entries 7 and 8. The report of the first write does
    /// not mean that the new entries are durable.
    ///
    /// So a report is ignored if the log was truncated after its write was requested, even if the
    /// same entries were appended again. Nothing is lost: the write that truncated the log reports
    /// later, and covers all remaining entries. Comparing terms is enough to tell the order,
    /// because no entry is replaced in the term in which its write was requested.
    pub(super) fn on_persisted(&mut self, term: Term, last: Index, context: &mut Context<'_>) {
        let mut replaced = term < self.truncated_in;
        if is_on(Bug::TrustsStaleDiskReports) {
            replaced = false;
        }
        if replaced || last <= self.durable_index {
            return;
        }
        self.durable_index = last.min(self.log.last().index);
        match &self.role {
            Role::Leader(_) => {
                self.advance_commit(context);
                // A leadership transfer may have been waiting for this write.
                self.advance_handover(self.id, context);
            }
            Role::Follower(Follower { leader: Some(leader), .. }) if leader.reply_pending => {
                self.reply_matched(context);
            }
            _ => {}
        }
        self.maybe_end_recovery(context);
    }

    /// Advances the peer's `next_index` and `match_index`, or moves `next_index` back after a
    /// rejection, and sends what follows (figure 2, leaders).
    pub(super) fn on_append_entries_reply(
        &mut self,
        from: ServerId,
        reply: AppendEntriesReply,
        context: &mut Context<'_>,
    ) {
        if self.detect_rollback(from, &reply, context) {
            return;
        }
        let last = self.log.last().index;
        let committed = self.commit_index;
        // A correct peer cannot acknowledge entries beyond the leader's log. Drop such a reply.
        if matches!(reply.outcome, AppendOutcome::Matched(index) if index > last) {
            return;
        }

        // Record what the reply says about the peer, whether or not its log matched. The reply may
        // end the peer's recovery, so that its entries start to count towards a quorum.
        let timeout = self.late_reply_threshold();
        let Role::Leader(leader) = &mut self.role else { return };
        let latest_round = leader.round;
        let mut answered_round = reply.round;
        if is_on(Bug::EarlierRoundConfirms) {
            answered_round = latest_round;
        }
        let is_quorum_late = leader.is_quorum_late(timeout, context.now);
        let Some(peer) = leader.peer_mut(from) else { return };
        let counted_before = peer.counts_for_quorum();
        let in_flight_before = peer.bytes_in_flight();
        peer.on_reply(&reply, last, committed, context.now);
        let starts_to_count = peer.counts_for_quorum() && !counted_before;
        let answers_new_round = peer.on_round_answered(answered_round);

        // A match may advance the commit index. A rejection moves `next_index` back.
        match reply.outcome {
            AppendOutcome::Matched(mut index) => {
                if is_on(Bug::MatchesWhatWasSent) {
                    index = peer.next_index.previous();
                }
                let advanced = peer.on_matched(index);
                peer.adjust_window(in_flight_before, is_quorum_late);
                if advanced {
                    // A reply to any later round is newer than this acknowledgement. That is how
                    // `detect_rollback` tells lost entries from a delayed rejection.
                    peer.matched_round = latest_round;
                }
                if starts_to_count || (advanced && index > committed) {
                    self.advance_commit(context);
                }
            }
            AppendOutcome::Rejected { prev, hint } => {
                let agreed = self.log.last_within(hint).index;
                if !peer.counts_for_quorum() {
                    // The peer is recovering: entries that it acknowledged before may be lost, and
                    // are sent again.
                    peer.match_index = peer.match_index.min(agreed);
                }
                // Without pipelining, go back by one entry, as in figure 2. Otherwise, skip back to
                // where the peer's hint says that the logs may agree (section 5.3).
                let is_pipelining_off = self.options.limits.window_messages == 0;
                peer.on_rejected(prev, if is_pipelining_off { prev.previous() } else { agreed });
            }
        }

        // Look the peer up again: committing a configuration may have removed it.
        if let Role::Leader(leader) = &self.role
            && let Some(peer_index) = leader.peers.iter().position(|peer| peer.id == from)
        {
            self.replicate_to(peer_index, context);
        }

        // The reply may also confirm a round, or let a leadership transfer or a new voter proceed.
        if answers_new_round {
            self.confirm_round(context);
        }
        self.advance_handover(from, context);
        self.check_catch_up(from, context);
    }

    /// Advances `commitIndex` to the highest entry that a quorum has stored, if that entry is from
    /// the current term (figure 2, leaders). Entries from earlier terms are never committed by
    /// counting replicas (section 5.4.2).
    pub(super) fn advance_commit(&mut self, context: &mut Context<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };

        // After an election that an operator forced, wait until the previous leader's read lease
        // has expired.
        if leader.no_commit_before.is_some_and(|lease_end| context.now < lease_end) {
            return;
        }
        leader.no_commit_before = None;

        let replicated = self.log.configuration().reached_by_quorum(|server| {
            if is_on(Bug::CountsOwnUnsyncedCopy) && server == self.id {
                return self.log.last().index;
            }
            if server == self.id {
                return self.durable_index;
            }
            leader.peer(server).map_or(Index(0), Progress::acknowledged)
        });
        let mut of_this_term = self.log.term_at(replicated) == Some(self.current_term);
        if is_on(Bug::CountsOldCopies) {
            of_this_term = true;
        }
        if replicated > self.commit_index && of_this_term {
            self.commit_to(replicated, context);
            self.serve_reads(context);
            self.advance_membership_change(context);
        }
    }

    /// Raises the commit index to `index`, and reports the latest configuration that this commits.
    pub(super) fn commit_to(&mut self, index: Index, context: &mut Context<'_>) {
        if index <= self.commit_index {
            return;
        }
        assert!(index <= self.log.last().index, "invariant: what is committed is in the log");
        let before = std::mem::replace(&mut self.commit_index, index);
        context.effects.push(Effect::Commit(index));

        // The newly committed entries hold no configuration if even the log's latest one was
        // committed before.
        if self.log.configured_at() <= before {
            return;
        }
        let (at, configuration) = self.log.configuration_at(index);
        if *at > before {
            let at = *at;
            let configuration = configuration.clone();
            context.effects.push(Effect::Configured { at, configuration });
        }
    }

    /// Records the latest round that a quorum has replied to, which proves that the leader still
    /// led after that round had begun.
    pub(super) fn confirm_round(&mut self, context: &mut Context<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let quorum_round = self.log.configuration().reached_by_quorum(|server| {
            if is_on(Bug::ReadQuorumOneShort)
                && leader.peers.first().is_some_and(|peer| peer.id == server)
            {
                return leader.round;
            }
            if server == self.id {
                return leader.round;
            }
            leader.peer(server).map_or(Round(0), |peer| peer.round)
        });
        let (confirmed_round, _) = leader.confirmed;
        if quorum_round <= confirmed_round {
            return;
        }

        while let Some(&(round, began)) = leader.rounds.front()
            && round <= quorum_round
        {
            leader.confirmed = (round, began);
            leader.rounds.pop_front();
        }
        self.serve_reads(context);
    }
}
