//! These tests plant mistakes in the stages `snapshots` and `kv`, as `mistakes.rs` does in the others.

use crate::Desk;
use crate::mistakes::mistakes;

mistakes! {
    "snapshots";
    trap_70_the_log_is_never_compacted:
        ["on_snapshot", "term = ", "return; term = "]
        => "compact", "keeps 4 of those entries";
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
    trap_14_a_refusal_leads_into_compacted_entries:
        ["track_follower", "-= 1", "-= 1; self.term_at(self.next_index[peer] - 1) + 0"]
        => "crash", "TypeError";
}

mistakes! {
    "kv";
    trap_22_a_leader_reads_its_own_state:
        ["on_request", "self.waiting[", "if request.operation == 'get': return self.lab.reply(request, self.values.get(request.key, ''))\n            self.waiting["]
        => "linearizable", "no order of these operations";
    trap_28_a_write_is_confirmed_before_it_is_committed:
        ["on_request", "self.waiting[", "request.operation == 'get' or self.lab.reply(request); self.waiting["]
        => "linearizable", "no order of these operations";
    trap_64_a_retry_is_executed_again:
        ["apply", "request.sequence > self.executed.get(request.client, 0)", "True"]
        => "linearizable", "[1][1]";
    a_late_retry_is_executed_again:
        ["apply", "request.sequence > self", "request.sequence != self"]
        => "linearizable", "no order of these operations";
    a_snapshot_forgets_the_clients:
        ["take_snapshot", "list(self.executed.items())", "[]"]
        => "linearizable", "[1][1]";
    a_snapshot_does_not_replace_the_values:
        ["restore_snapshot", "self.values, executed", "_, executed"]
        => "linearizable", "replies \"\"";
    any_command_answers_a_waiting_client:
        ["apply", "if self.waiting.get(", "[self.lab.reply(Request(*it, '', '', '')) for it in self.waiting.items() if it[0] < min(request.client, 8)]\n        if self.waiting.get("]
        => "linearizable", "no order of these operations";
    a_retry_gets_no_reply:
        ["on_request", "== \"leader\"", "== 'leader' and request.sequence > self.executed.get(request.client, 0)"]
        => "progress", "does not reply to a retry";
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
  history  0.150 s, request 3 of client 1, put a "[1]": done from S1 at 0.170 s
           0.300 s, request 6 of client 1, append a "[3]": done from S1 at 0.320 s
           0.400 s, request 7 of client 1, get a: "[1]" from S1 at 0.420 s

"#;
    assert!(said.contains(history), "{said}");
}
