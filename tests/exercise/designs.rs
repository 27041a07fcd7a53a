//! These tests check correct programs that differ from the solution. What the paper leaves open must
//! pass the default check, and a safe design beyond the paper must pass the relaxed one.

use crate::Desk;

/// This Raft appends a no-op, sends all entries at once but only with heartbeats, goes back by
/// halves, and does not report its indexes.
#[test]
fn what_the_paper_leaves_open_is_no_mistake() {
    let no_op = "self.log.append(Entry(self.current_term, None)); self.persist(); self.on_heart";
    let halve = "= (self.next_index[peer] + self.match_index[peer] + 1) // 2; return";
    let desk = Desk::new()
        .edit("become_leader", "self.on_heart", no_op)
        .edit("send_append", "[:MAX_ENTRIES]", "")
        .edit("on_command", "self.on_heartbeat()", "pass")
        .edit("track_follower", "-= 1", halve)
        .without_optional_fields();
    desk.expect("jangada exercise check raft --seeds 10", 0, "kv           passes");
}

/// This Raft saves only when it sends, and writes the fields of its answers in changing orders.
#[test]
fn a_late_save_and_the_order_of_fields_are_no_mistake() {
    let desk = Desk::new()
        .edit("on_command", "self.persist()\n            self.on_heartbeat()", "pass")
        .edit("send_append", "prev_index = ", "self.persist(); prev_index = ");
    let shuffled =
        "state = dict(sorted(state.items(), key=lambda _: __import__('random').random()))
        sys.stderr.flush()";
    let harness = desk.read("raft/laboratory.py").replace("sys.stderr.flush()", shuffled);
    desk.write("raft/laboratory.py", &harness);
    desk.expect("jangada exercise check raft --stage persistence --seeds 25", 0, "passes");
}

#[test]
fn a_leader_may_ignore_a_success_that_is_superseded() {
    let note = "vars(self).setdefault('sent', {})[peer] = prev_index + len(entries); self.lab.send";
    let ignore = "if reply.success and reply.match_index != self.sent[peer]: return
        if reply.success:";
    let desk = Desk::new().edit("send_append", "self.lab.send", note).edit(
        "track_follower",
        "if reply.success:",
        ignore,
    );
    desk.expect("jangada exercise check raft --stage replication --seeds 25", 0, "passes");
}

/// Figure 2 lowers `nextIndex` after every refusal, even below `matchIndex`, until the next success.
/// It does not raise `matchIndex` after an `InstallSnapshot`.
#[test]
fn figure_2_may_be_followed_to_the_letter() {
    let only_next = "if isinstance(reply, InstallSnapshotReply):
            self.next_index[peer] = max(self.next_index[peer], reply.match_index + 1)
        elif reply.success:";
    let desk = Desk::new().edit("track_follower", "> self.match_index[peer] + 1", "> 1").edit(
        "track_follower",
        "if reply.success:",
        only_next,
    );
    desk.expect("jangada exercise check raft --stage replication,snapshots --seeds 5", 0, "passes");
}

#[test]
fn a_server_that_never_campaigns_is_not_advised_to_relax_the_check() {
    let desk = Desk::new().edit("on_timeout", "self.role = ", "return; self.role = ");
    let said = desk.expect("jangada exercise check raft", 1, "does not become a candidate");
    assert!(!said.contains("--relaxed"), "{said}");
}

#[test]
fn the_relaxed_check_drops_a_flood_and_does_not_fail_it() {
    let floods = "self.advance_commit(); self.on_heartbeat()";
    let desk = Desk::new().edit("track_follower", "self.advance_commit()", floods);
    desk.write("calm", "servers 5\ntimeout 1\nwait 500ms\nexpect progress within 3s");
    let check = "jangada exercise check raft --scenario calm";
    desk.expect(check, 1, "floods the network");
    desk.expect(&format!("{check} --relaxed"), 0, "passes");
}

#[test]
fn a_leader_is_not_blamed_for_entries_that_the_network_drops() {
    let also_empty = "self.lab.send(peer, AppendEntries(self.current_term, prev_index, prev_term, \
                      [], self.commit_index)); entries = ";
    let desk = Desk::new().edit("send_append", "entries = ", also_empty);
    desk.write(
        "drop",
        "servers 3\ntimeout 1\nwait 50ms\ndrop every entries 1 -> 3\nrequest 1\nwait 3s",
    );
    desk.expect("jangada exercise check raft --scenario drop", 0, "passes");
}

#[test]
fn a_server_that_cannot_reach_a_majority_may_step_down() {
    let gives_up = "elif reply.term == self.current_term and not reply.vote_granted:
            self.refusals.add(sender)
            if 2 * len(self.refusals) >= self.cluster_size(): self.step_down(reply.term)
        elif ";
    let checks_quorum = "self.beats += beats
        if beats and self.beats % 6 == 0:
            heard, self.heard = self.heard, {self.id}
            if 2 * len(heard) <= self.cluster_size(): return self.step_down(self.current_term)
        for peer";
    let desk = Desk::new()
        .edit(
            "on_timeout",
            "self.role =",
            "self.refusals, self.heard, self.beats = set(), {self.id}, 0; self.role =",
        )
        .edit("candidate_request_vote_reply", "elif ", gives_up)
        .edit(
            "track_follower",
            "if reply.success",
            "self.heard.add(peer)\n        if reply.success",
        )
        .edit("on_heartbeat", "for peer", checks_quorum)
        .edit("on_heartbeat", "(self)", "(self, beats=1)")
        .edit("on_command", "self.on_heartbeat()", "self.on_heartbeat(0)");
    desk.expect("jangada exercise check raft --seeds 10", 0, "kv           passes");
}

/// Checks that the default check refuses a design and names it, and that the relaxed one accepts it.
#[track_caller]
fn assert_needs_relaxed(desk: &Desk, design: &str) {
    let row = desk.expect("jangada exercise check raft --csv", 1, "with --relaxed");
    assert!(row.contains("raft,fail,") && row.contains(design), "{row}");
    desk.expect("jangada exercise check raft --relaxed --seeds 5", 0, "kv           passes");
}

#[test]
fn pre_vote_with_messages_of_its_own_needs_the_relaxed_check() {
    let asks = "if not has_won:
            self.role, self.votes = 'pre-candidate', {self.id}
            for peer in self.peers:
                self.lab.send(peer, PreVote(self.current_term + 1, self.last_index(), self.last_term()))
            return
        self.role =";
    let handles = "if isinstance(message, PreVote):
            if message.term <= self.current_term:
                self.reply_to_vote(sender, False)
            elif self.role != LEADER and self.is_up_to_date(message):
                self.lab.send(sender, PreVoteGranted(message.term))
        elif isinstance(message, PreVoteGranted):
            if self.role == 'pre-candidate' and message.term == self.current_term + 1:
                self.votes.add(sender)
                if 2 * len(self.votes) > self.cluster_size(): self.on_timeout(True)
        elif self.role == 'pre-candidate' and isinstance(message, (AppendEntries, RequestVote)):
            self.role = FOLLOWER
            self.on_message(sender, message)
        elif self.role == FOLLOWER";
    let desk = Desk::new()
        .edit("on_timeout", "self.role =", asks)
        .edit("on_timeout", "(self)", "(self, has_won=False)")
        .edit("on_message", "if self.role == FOLLOWER", handles);
    let types = "@dataclass(frozen=True)
class PreVote(Message):
    last_log_index: int
    last_log_term: int
class PreVoteGranted(Message): pass
class Laboratory:";
    desk.write(
        "raft/laboratory.py",
        &desk.read("raft/laboratory.py").replace("class Laboratory:", types),
    );
    desk.write(
        "raft/raft.py",
        &desk.read("raft/raft.py").replace("    run,", "    run, PreVote, PreVoteGranted,"),
    );
    assert_needs_relaxed(&desk, "pre-vote");
}

#[test]
fn leader_stickiness_needs_the_relaxed_check() {
    let desk = Desk::new()
        .edit("__init__", "self.id =", "self.is_led = False; self.id =")
        .edit("on_timeout", "self.role =", "self.is_led = False; self.role =")
        .edit("follower_append_entries", "self.step_down", "self.is_led = True; self.step_down")
        .edit(
            "follower_request_vote",
            "if request.term >",
            "if self.is_led: return\n        if request.term >",
        );
    assert_needs_relaxed(&desk, "leader stickiness");
}

#[test]
fn slower_heartbeats_need_the_relaxed_check() {
    let skips = "self.skips = not getattr(self, 'skips', True)
        for peer in [] if self.skips else self.peers";
    let desk = Desk::new().edit("on_heartbeat", "for peer in self.peers", skips);
    assert_needs_relaxed(&desk, "timers of your own");
}

#[test]
fn ignoring_stale_requests_needs_the_relaxed_check() {
    let ignores = "self.reply_to_append(sender, request, False)";
    let desk = Desk::new().edit("follower_append_entries", ignores, "pass");
    assert_needs_relaxed(&desk, "ignoring stale requests");
}

#[test]
fn lazy_apply_needs_the_relaxed_check() {
    let desk = Desk::new().edit("apply_committed", "while self", "if self");
    assert_needs_relaxed(&desk, "lazy apply");
}

#[test]
fn committing_an_old_entry_that_all_servers_have_needs_the_relaxed_check() {
    let everywhere = "return min(self.match_index.values()) >= index or ";
    let desk = Desk::new().edit("may_commit", "return ", everywhere);
    assert_needs_relaxed(&desk, "committing what all servers have");
}

#[test]
fn a_vote_for_the_elected_leader_and_a_stepwise_commit_pass_the_relaxed_check() {
    let adopts = "self.step_down(request.term); self.voted_for = sender; self.persist()";
    let desk = Desk::new()
        .edit("follower_append_entries", "self.step_down(request.term)", adopts)
        .edit("on_heartbeat", "for peer", "self.advance_commit()\n        for peer")
        .edit("advance_commit", "self.commit_index = index", "self.commit_index += 1; return");
    let check = "jangada exercise check raft --relaxed --stage election,figure-8 --seeds 10";
    desk.expect(check, 0, "figure-8     passes");
}

#[test]
fn the_relaxed_check_still_fails_what_is_unsafe_not_durable_or_stuck() {
    for (stage, [method, old, new], rule) in [
        ("election", ["follower_request_vote", "and is_free", ""], "one-vote-a-term"),
        (
            "election",
            ["candidate_request_vote_reply", "> self.cluster", ">= self.cluster"],
            "election-safety",
        ),
        (
            "replication",
            ["advance_commit", "> self.cluster", ">= self.cluster"],
            "leader-completeness",
        ),
        ("replication", ["on_command", "self.role == LEADER", "False"], "progress"),
        ("replication", ["apply_committed", "while self", "while False and self"], "progress"),
        ("persistence", ["accept_entries", "self.persist()", "pass"], "persist"),
        ("figure-8", ["may_commit", "==", "<="], "old-term"),
        ("snapshots", ["on_snapshot", "term = ", "return; term = "], "compact"),
        ("kv", ["take_snapshot", "list(self.executed.items())", "[]"], "linearizable"),
    ] {
        let desk = Desk::new().edit(method, old, new);
        let check =
            format!("jangada exercise check raft --relaxed --csv --seeds 0 --stage {stage}");
        let row = desk.expect(&check, 1, &format!("raft,fail,0,{stage},{rule},"));
        assert!(!row.contains("--relaxed"), "{row}");
        desk.expect(
            "head -1 raft/failure.jangada; jangada exercise show raft --trace",
            1,
            "--relaxed",
        );
    }
}

#[test]
#[cfg(target_os = "linux")] // The crate `raft` is built with a bundled `protoc`, which it lacks for recent Macs.
fn the_raft_of_tikv_passes_the_relaxed_check() {
    let desk = Desk::new();
    let root = env!("CARGO_MANIFEST_DIR");
    let target = format!("CARGO_TARGET_DIR='{root}/target/tikv'");
    desk.expect(&format!("cp -R '{root}/tests/exercise/tikv' ."), 0, "");
    let check = format!("{target} jangada exercise check tikv");
    desk.expect(&check, 1, "--relaxed");
    desk.expect(&format!("{check} --relaxed"), 0, "figure-8     passes");
    desk.expect(&format!("cd tikv; {target} cargo clippy --quiet --locked -- -D warnings"), 0, "");
}
