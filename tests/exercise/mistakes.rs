//! Each of these tests plants one mistake in the solution. The check must catch it in the right
//! stage, shrink it, and name the right rule. The numbers are those of docs/traps.md.

use crate::{Desk, is_thorough};

pub(crate) fn assert_is_caught(
    stage: &str,
    [method, old, new]: [&str; 3],
    rule: &str,
    words: &str,
) {
    let desk = Desk::up_to(stage).edit(method, old, new);
    // Heartbeats alone can start a storm, so the whole check may catch one in an earlier stage.
    // For the last two stages, passing all others first would take too long.
    let is_whole = is_thorough() && rule != "storm" && !["snapshots", "kv"].contains(&stage);
    let only = if is_whole { String::new() } else { format!("--stage {stage}") };
    let said = desk.expect(&format!("jangada exercise check raft {only}"), 1, words);
    let report: Vec<_> = said.lines().skip_while(|line| line.contains(" passes ")).collect();
    assert!(report[0].starts_with(stage), "{said}");
    assert!(report[0].ends_with(&format!(": {rule}")), "{said}");
    if let Some(blank) = blank_of(&desk.source_of(method).1, method).filter(|_| stage != "kv") {
        let named = report.iter().find(|line| line.starts_with("  look at ")).expect(&said);
        assert!(named.split([' ', ',']).any(|word| word == blank), "blank {blank}: {said}");
    }
    let is_order = |line: &&str| {
        !["#", "machine ", "servers ", "seed ", "snapshots ", "wait "]
            .iter()
            .any(|it| line.starts_with(it))
    };
    let orders = desk.read("raft/failure.jangada").lines().filter(is_order).count();
    assert!(orders <= 10 || rule == "progress", "{said}");
    desk.expect("jangada exercise show raft --trace", 1, report[2]);
    let mended = "jangada exercise new python mended --solved kv
        jangada exercise show mended raft/failure.jangada --trace";
    desk.expect(mended, 0, "");
    // These rules can see the mistake in the optional fields, but must not depend on them.
    if is_thorough() || ["match-index", "stale-reply"].contains(&rule) {
        let bare = Desk::new().edit(method, old, new).without_optional_fields();
        bare.expect(&format!("jangada exercise check raft --csv --stage {stage}"), 1, "raft,fail,");
    }
}

/// Returns the number of a method that is a blank.
fn blank_of<'a>(source: &'a str, method: &str) -> Option<&'a str> {
    let first_line = source.split_once(&format!("def {method}("))?.1.lines().nth(1)?;
    Some(first_line.split_once("Blank ")?.1.split_once(':')?.0)
}

macro_rules! mistakes {
    ($stage:literal; $($name:ident: $edit:expr => $rule:literal, $words:literal;)*) => {$(
        #[test]
        fn $name() {
            crate::mistakes::assert_is_caught($stage, $edit, $rule, $words);
        }
    )*};
}
pub(crate) use mistakes;

mistakes! {
    "election";
    a_leader_does_not_answer_a_candidate:
        ["leader_request_vote", "self.follower_request_vote(sender, request)", "pass"]
        => "reply", "no RequestVoteReply";
    trap_84_the_term_of_a_reply_is_ignored:
        ["leader_append_entries_reply", "self.step_down(reply.term)", "pass"]
        => "higher-term", "is then a leader";
    trap_85_a_vote_outlasts_its_term:
        ["step_down", "self.voted_for = None", "pass"]
        => "new-vote", "keeps its vote";
    trap_85_a_heartbeat_frees_the_vote:
        ["step_down", "term > self", "term >= self"]
        => "one-vote", "forgets its vote";
    a_server_votes_twice:
        ["follower_request_vote", "and is_free", ""]
        => "one-vote", "after it has voted for";
    a_vote_is_not_noted:
        ["follower_request_vote", "self.voted_for = sender", "pass"]
        => "one-vote", "does not note";
    a_repeated_request_is_refused:
        ["follower_request_vote", "in (None, sender)", "is None"]
        => "grant", "voted for no other";
    a_candidate_of_an_earlier_term_gets_a_vote:
        ["follower_request_vote", "request.term == self.current_term and", ""]
        => "stale-request", "RequestVote";
    a_candidate_does_not_vote_for_itself:
        ["on_timeout", "voted_for = self.id", "voted_for = None"]
        => "campaign", "does not vote for itself";
    trap_10_half_of_the_votes_are_enough:
        ["candidate_request_vote_reply", "> self.cluster", ">= self.cluster"]
        => "majority", "only 2 of 4";
    trap_19_votes_of_an_earlier_term_count:
        ["candidate_request_vote_reply", "reply.term == self.current_term and", ""]
        => "stale-reply", "RequestVoteReply";
    trap_86_a_repeated_vote_counts_twice:
        ["candidate_request_vote_reply", "add(sender)", "add(-len(self.votes))"]
        => "majority", "only 2 of 4";
    votes_are_kept_for_the_next_election:
        ["on_timeout", "self.votes = ", "self.votes |= "]
        => "majority", "received only";
    a_refusal_counts_as_a_vote:
        ["candidate_request_vote_reply", "and reply.vote_granted", ""]
        => "majority", "received only";
    a_candidate_ignores_the_winner:
        ["candidate_append_entries", ">=", ">"]
        => "follow", "stays a candidate";
    a_leader_yields_to_a_late_rival:
        ["leader_request_vote", "term > self", "term >= self"]
        => "role", "becomes a follower";
    trap_20_a_former_leader_is_followed:
        ["follower_append_entries", "request.term < self.current_term", "False"]
        => "stale-request", "AppendEntries";
    trap_87_a_heartbeat_does_not_reset_the_timer:
        ["follower_append_entries", "self.lab.reset_election_timer()", "pass"]
        => "timer", "hears from its leader";
    trap_87_a_refused_vote_resets_the_timer:
        ["follower_request_vote", "    self.lab.reset", "self.lab.reset"]
        => "timer", "neither voted";
    a_new_leader_keeps_silent:
        ["become_leader", "self.on_heartbeat()", "pass"]
        => "heartbeat", "no heartbeat";
}

mistakes! {
    "replication";
    trap_02_the_longer_log_wins:
        ["is_up_to_date", "return (", "return request.last_log_index >= self.last_index() or ("]
        => "up-to-date", "is behind its own";
    trap_02_a_later_term_needs_a_longer_log:
        ["is_up_to_date", "return (", "return request.last_log_index >= self.last_index() and ("]
        => "up-to-date", "is ahead of its own";
    a_follower_takes_commands:
        ["on_command", "self.role == LEADER",
         "self.role == LEADER or self.log.append(Entry(self.current_term, command))"]
        => "command", "the follower";
    trap_88_heartbeats_skip_the_comparison:
        ["accept_entries", "if not self.has_entry(", "if request.entries and not self.has_entry("]
        => "consistency", "has no entry";
    only_the_length_is_compared:
        ["accept_entries", "not self.has_entry(request.prev_log_index, request.prev_log_term)", "request.prev_log_index > self.last_index()"]
        => "consistency", "has no entry";
    trap_05_a_late_request_truncates_the_log:
        ["accept_entries", "not self.has_entry(index, entry.term)", "True"]
        => "keep", "conflicts with nothing";
    entries_behind_a_conflict_stay:
        ["accept_entries", "self.position(index) :]", "index - 1 : index]"]
        => "conflict", "keeps its entry";
    repeated_entries_are_appended_again:
        ["accept_entries", "if not self.has_entry(index, entry.term)", "if self.log.append(entry)"]
        => "append", "index";
    trap_17_a_follower_commits_what_it_has_not_compared:
        ["accept_entries", "leader_commit, index", "leader_commit, self.last_index()"]
        => "follower-commit", "should have";
    a_short_request_lowers_the_commit_index:
        ["accept_entries", "max(self.commit_index,", "("]
        => "follower-commit", "lowers its commit_index";
    a_reply_claims_the_whole_log:
        ["reply_to_append", "request.prev_log_index + len(request.entries)", "self.last_index()"]
        => "matched", "reaches up to";
    trap_89_a_success_confirms_the_whole_log:
        ["track_follower", "reply.match_index", "self.last_index()"]
        => "match-index", "has confirmed";
    trap_89_a_late_reply_lowers_the_match_index:
        ["track_follower", "max(self.match_index[peer],", "("]
        => "match-index", "has confirmed";
    trap_19_replies_of_an_earlier_term_count:
        ["leader_append_entries_reply", "reply.term == self", "reply.term <= self"]
        => "stale-reply", "AppendEntriesReply";
    trap_12_the_next_index_falls_without_end:
        ["track_follower", "self.next_index[peer] > self.match_index[peer] + 1", "True"]
        => "crash", "next_index is 0";
    trap_12_the_next_index_stays_below_the_match_index:
        ["track_follower", "if reply.success:", "if not reply.success:
            self.next_index[peer] = max(1, self.next_index[peer] - 1)
        elif reply.match_index <= self.match_index[peer]:
            pass
        elif reply.success:"]
        => "send", "keeps resending";
    trap_13_a_conflict_is_never_resolved:
        ["track_follower", "self.next_index[peer] -= 1", "return"]
        => "back-up", "never goes further back";
    the_next_index_stays:
        ["track_follower", "self.next_index[peer] = self.match_index[peer] + 1", "pass"]
        => "send", "keeps resending";
    trap_09_the_entries_have_a_gap:
        ["send_append", "[:MAX_ENTRIES]", "[:MAX_ENTRIES:2]"]
        => "send", "other entries";
    trap_18_the_last_index_and_term_are_of_different_entries:
        ["on_timeout", "self.last_term()", "self.term_at(min(1, self.last_index()))"]
        => "campaign", "another last entry";
    the_entries_are_off_by_one:
        ["send_append", "position(prev_index + 1)", "position(prev_index + 2)"]
        => "send", "other entries";
    each_success_gets_another_request:
        ["track_follower", "self.advance_commit()", "self.advance_commit(); self.send_append(peer)"]
        => "storm", "floods the network";
    each_refusal_gets_requests_to_all:
        ["track_follower", "elif self.next_index[peer] > self.match_index[peer] + 1:\n            self.next_index[peer] -= 1",
         "else:\n            self.on_heartbeat()"]
        => "storm", "floods the network";
    trap_10_half_of_the_copies_are_enough:
        ["advance_commit", "> self.cluster", ">= self.cluster"]
        => "commit", "only 2 of 4";
    the_leader_does_not_count_itself:
        ["advance_commit", "1 + sum", "sum"]
        => "commit", "has not committed";
    uncommitted_entries_are_applied:
        ["apply_committed", "< self.commit_index", "< self.last_index()"]
        => "apply", "applies `x=1`";
    trap_11_only_the_last_entry_is_applied:
        ["apply_committed", "+= 1", "= self.commit_index"]
        => "apply", "is next";
}

mistakes! {
    "persistence";
    trap_03_a_vote_is_not_saved:
        ["follower_request_vote", "self.persist()", "pass"]
        => "persist", "without its vote. Its last save was at 0.010 s";
    a_higher_term_is_not_saved:
        ["step_down", "self.persist()", "pass"]
        => "persist", "without its term";
    a_follower_does_not_save_entries:
        ["accept_entries", "self.persist()", "pass"]
        => "persist", "s, after AppendEntries";
    a_leader_does_not_save_entries:
        ["on_command", "self.persist()", "pass"]
        => "persist", "s, after the command";
    a_replaced_entry_is_not_saved:
        ["accept_entries", "self.log[self.position(index) :] = [entry]\n                self.persist()",
         "n = len(self.log); self.log[index - 1 :] = [entry]; n == len(self.log) or self.persist()"]
        => "persist", "without its log";
    a_deposed_leader_does_not_save_its_term:
        ["leader_append_entries", "self.step_down(request.term)",
         "self.role, self.current_term, self.voted_for = FOLLOWER, request.term, None"]
        => "persist", "without its term";
    a_wrong_name_is_restored:
        ["restore", "saved[\"log\"]", "saved[\"entries\"]"]
        => "crash", "could not start from what it has saved";
    the_vote_is_not_restored:
        ["restore", "saved[\"voted_for\"]", "None"]
        => "persist", "is not read back";
    trap_16_a_restart_commits_the_log:
        ["restore", "saved[\"snapshot\"])", "saved[\"snapshot\"]); self.commit_index = len(self.log)"]
        => "start", "which it never had";
}

mistakes! {
    "figure-8";
    trap_01_an_old_entry_is_committed_by_counting:
        ["may_commit", "==", "<="]
        => "old-term", "by counting its copies";
}

/// The leader still reports a `match_index` that it resets, but commits by one that it does not.
#[test]
fn a_match_index_of_an_earlier_leadership_is_caught_by_what_it_commits() {
    let stale = "kept = vars(self).setdefault('kept', {})
        kept.update({peer: max(it, kept.get(peer, 0)) for peer, it in self.match_index.items()})
        for index in";
    let desk = Desk::new().edit("advance_commit", "for index in", stale);
    let desk = desk.edit("advance_commit", "self.match_index.values()", "kept.values()");
    desk.expect(
        "jangada exercise check raft --csv --seeds 0",
        1,
        "raft,fail,1,replication,commit,",
    );
}
