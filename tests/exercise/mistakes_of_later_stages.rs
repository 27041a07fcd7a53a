//! These tests plant mistakes in the stages `snapshots` and `kv`, as `mistakes.rs` does in the others.

use crate::Desk;
use crate::mistakes::mistakes;

mistakes! {
    "snapshots";
    trap_70_the_log_is_never_compacted:
        ["on_snapshot", "term = ", "return; term = "]
        => "compact", "of those entries in its log";
    a_snapshot_has_the_term_of_the_last_entry:
        ["on_snapshot", "self.log[self.position(index)].term", "self.last_term()"]
        => "compact", "but entry";
    compaction_discards_the_whole_log:
        ["on_snapshot", "self.log[self.position(index + 1) :]", "[]"]
        => "compact", "exactly the entries that follow";
    an_installed_snapshot_is_not_saved:
        ["install_snapshot", "self.persist()", "pass"]
        => "persist", "without its snapshot";
    the_state_machine_does_not_get_the_snapshot:
        ["load_snapshot", "self.lab.restore(snapshot.data)", "pass"]
        => "restore", "leaves its state machine at entry 0";
    a_leader_sends_a_snapshot_with_the_wrong_index:
        ["send_snapshot", "self.snapshot.last_included_index,", "self.last_index(),"]
        => "send-snapshot", "differs from its own";
    a_snapshot_of_an_earlier_term_is_confirmed:
        ["on_install_snapshot", "request.term < self.current_term", "False"]
        => "stale-request", "InstallSnapshot";
    trap_06_compacted_entries_are_a_conflict:
        ["has_entry", "index < self.snapshot.last_included_index or ", ""]
        => "compacted", "its snapshot covers";
    trap_07_conflicting_entries_survive_a_snapshot:
        ["install_snapshot", "if matches", "if True"]
        => "install", "conflicts with the snapshot";
    a_snapshot_discards_the_entries_after_it:
        ["install_snapshot", "if matches", "if False"]
        => "install", "does not keep the entries";
    trap_08_a_late_snapshot_takes_the_state_back:
        ["install_snapshot", "<= self.commit_index", "<= self.snapshot.last_included_index"]
        => "late-snapshot", "lowers its commit_index";
    trap_61_a_repeated_snapshot_crashes_the_follower:
        ["install_snapshot", "if index <=", "assert index != self.snapshot.last_included_index\n        if index <="]
        => "crash", "AssertionError";
    an_empty_log_has_the_last_term_0:
        ["last_term", "self.snapshot.last_included_term", "0"]
        => "up-to-date", "whose log is behind its own";
    trap_14_a_refusal_leads_into_compacted_entries:
        ["track_follower", "-= 1", "-= 1; self.term_at(self.next_index[peer] - 1) + 0"]
        => "crash", "TypeError";
}

mistakes! {
    "kv";
    trap_22_a_leader_reads_its_own_state:
        ["on_request", "self.waiting[", "if request.operation == 'get': return self.lab.reply(request, self.values.get(request.key, ''))\n            self.waiting["]
        => "linearizable", "missed a write";
    trap_28_a_write_is_confirmed_before_it_is_committed:
        ["on_request", "self.waiting[", "request.operation == 'get' or self.lab.reply(request); self.waiting["]
        => "linearizable", "missed a write";
    trap_64_a_retry_is_executed_again:
        ["apply", "request.sequence > self.executed.get(request.client, 0)", "True"]
        => "linearizable", "; retried at ";
    a_late_retry_is_executed_again:
        ["apply", "request.sequence > self", "request.sequence != self"]
        => "linearizable", "executed more than once";
    an_append_writes_a_separator:
        ["apply", " + request.value", " + ',' + request.value"]
        => "linearizable", "No sequence of these writes";
    a_snapshot_forgets_the_clients:
        ["take_snapshot", "list(self.executed.items())", "[]"]
        => "linearizable", "[1][1]";
    a_snapshot_does_not_replace_the_values:
        ["restore_snapshot", "self.values, executed", "_, executed"]
        => "linearizable", "replies \"\"";
    a_snapshot_does_not_replace_the_clients:
        ["restore_snapshot", "dict(executed)", "{**dict(executed), **self.executed}"]
        => "linearizable", "[2][2]";
    any_command_answers_a_waiting_client:
        ["apply", "if self.waiting.get(", "[self.lab.reply(Request(*it, '', '', '')) for it in self.waiting.items() if it[0] < min(request.client, 8)]\n        if self.waiting.get("]
        => "linearizable", "no order of these operations";
    a_request_that_was_skipped_is_confirmed:
        ["apply", " == self.executed[request.client]:", ":"]
        => "linearizable", "no order of these operations";
    a_get_gets_no_reply:
        ["on_request", "== \"leader\"", "== 'leader' and request.operation != 'get'"]
        => "progress", "get x";
    an_append_gets_no_reply:
        ["on_request", "== \"leader\"", "== 'leader' and request.operation != 'append'"]
        => "progress", "append x";
    a_retry_gets_no_reply:
        ["on_request", "== \"leader\"", "== 'leader' and request.sequence > self.executed.get(request.client, 0)"]
        => "progress", "does not reply to a retry";
}

/// Returns a solution whose leader serves a get without a log entry, once a majority has replied to
/// it and `is_ready` holds. It counts every reply for which `is_recent` holds.
fn with_read_index(is_recent: &str, is_ready: &str) -> Desk {
    let reads = "if request.operation == 'get':
                self.raft.round += 1; self.raft.reads.append((request, self.raft.round, set(), self))
                return self.raft.on_heartbeat()
            self.waiting[";
    let serves = format!(
        "if reply.success: self.match_index[peer] = max(self.match_index[peer], reply.match_index)
        self.advance_commit()
        for read in list(self.reads):
            request, began, peers, service = read
            if {is_recent}: peers.add(peer)
            if 2 * (len(peers) + 1) > self.cluster_size() and {is_ready}:
                self.reads.remove(read); self.lab.reply(request, service.values.get(request.key, ''))
        if reply.success:"
    );
    let no_op = "self.reads, self.round = [], 0; self.log.append(Entry(self.current_term, None))
        self.persist(); self.on_heart";
    let desk = Desk::new()
        .edit("on_request", "self.waiting[", reads)
        .edit("become_leader", "self.on_heart", no_op)
        .edit("track_follower", "if reply.success:", &serves);
    let harness = desk.read("raft/laboratory.py");
    let source = desk.read("raft/raft.py");
    let [harness, source] = [
        harness
            .replace("    leader_commit: int\n", "    leader_commit: int\n    round: int = 0\n")
            .replace("    match_index: int\n", "    match_index: int\n    round: int = 0\n"),
        source
            .replace("entries, self.commit_index))", "entries, self.commit_index, self.round))")
            .replace("success, match_index))", "success, match_index, request.round))"),
    ];
    desk.write("raft/laboratory.py", &harness);
    desk.write("raft/raft.py", &source);
    desk
}

#[test]
fn traps_23_24_and_27_a_read_without_a_log_entry_needs_fresh_replies_a_commit_and_a_replay() {
    let is_recent = "reply.round >= began";
    let is_ready = "self.term_at(self.last_applied) == self.current_term";
    let check = "jangada exercise check raft --stage kv --seeds 0";
    with_read_index(is_recent, is_ready).expect(check, 0, "passes");
    with_read_index("True", is_ready).expect(check, 1, ": linearizable");
    with_read_index(is_recent, "True").expect(check, 1, ": linearizable");
    let has_committed = is_ready.replace("last_applied", "commit_index");
    with_read_index(is_recent, &has_committed).expect(check, 1, ": linearizable");
}

#[test]
fn a_contradiction_shows_only_the_operations_that_it_needs() {
    let desk = Desk::new().edit("apply", "request.sequence > self", "request.sequence != self");
    let calls = [
        "put a [0]",
        "get a",
        "put a [1]",
        "append b [2]",
        "get a",
        "append a [3]",
        "retry 3",
        "get a",
    ];
    let lines = calls.map(|call| format!("request 1 client 1 {call}\nwait 50ms\n")).concat();
    desk.write("calls", &format!("servers 3\ntimeout 1\nwait 50ms\n{lines}"));
    let said = desk.expect("jangada exercise check raft --scenario calls", 1, "");
    let history = r#"
  history  0.150 s, request 3 of client 1, put a "[1]": done from S1 at 0.170 s; retried at 0.350 s
           0.300 s, request 6 of client 1, append a "[3]": done from S1 at 0.320 s
           0.400 s, request 7 of client 1, get a: "[1]" from S1 at 0.420 s
  cause    A write seems to have been executed more than once."#;
    assert!(said.contains(history), "{said}");
}
