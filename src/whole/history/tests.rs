//! Shows that the history rejects each kind of anomaly, and accepts what only looks like one.

use bytes::Bytes;
use jangada_files::{Command, Request, open_session};
use jangada_raft::{Entry, Payload, ServerId, Term};
use uuid::Uuid;

use super::{History, State, Transition};
use crate::violation::Check;

fn commit(history: &History, index: u64, command: Bytes) {
    let entry = Entry { term: Term(1), payload: Payload::Command(command) };
    history.0.borrow_mut().commit(ServerId(1), index, &entry);
}

/// Commits a new file `a` with this content, in a session of its own.
fn put(history: &History, content: &str) {
    let session = history.committed() + 1;
    commit(history, session, open_session());
    let uuid = Uuid::from_u128(session.into());
    let size = content.len() as u64;
    let command = Command::Create { uuid, name: "a".into(), size, upload: None, replace: true };
    let request = Request { session, serial: 1, acknowledged: 0, command };
    commit(history, session + 1, request.encode(content.as_bytes()));
}

fn puts(content: &'static str) -> impl Fn(&Transition) -> bool {
    move |transition| transition.writes("a", content.as_bytes()).is_some()
}

fn has(content: &'static str) -> impl Fn(&State) -> bool {
    move |state| state.file("a").is_some_and(|file| file.content == content)
}

fn violated(check: Check) -> &'static str {
    check.unwrap_err().property
}

#[test]
fn only_a_stale_read_may_see_what_was_replaced_before_it_began() {
    let history = History::default();
    put(&history, "1");
    put(&history, "2");
    let read = history.begin("read");
    put(&history, "3");
    read.saw((), has("2")).and(read.saw((), has("3"))).unwrap();
    assert_eq!(violated(read.saw((), has("1"))), "answer_matches_a_state");
    read.since(0).saw((), has("1")).unwrap();
}

#[test]
fn a_call_cannot_claim_what_happened_before_it() {
    let history = History::default();
    put(&history, "1");
    let call = history.begin("put");
    assert_eq!(violated(call.changed((), puts("1"))), "acknowledged_change_is_made");
    call.may_change(puts("1"));
    assert_eq!(violated(history.check()), "every_change_has_a_call");
}

#[test]
fn two_acknowledged_calls_cannot_share_a_transition() {
    let history = History::default();
    let calls = [history.begin("put"), history.begin("put")];
    put(&history, "1");
    calls.iter().try_for_each(|call| call.changed((), puts("1"))).unwrap();
    assert_eq!(violated(history.check()), "acknowledged_change_is_made");
}

#[test]
fn a_call_leaves_a_transition_to_one_that_fits_no_other() {
    let history = History::default();
    let vague = history.begin("put anything");
    let exact = history.begin("put 1");
    put(&history, "1");
    put(&history, "2");
    vague.changed((), |_| true).and(exact.changed((), puts("1"))).unwrap();
    history.check().unwrap();
}

#[test]
fn an_unknown_outcome_may_take_effect_late_but_only_once() {
    let history = History::default();
    history.begin("put").may_change(puts("1"));
    history.check().unwrap();
    put(&history, "1");
    history.check().unwrap();
    put(&history, "1");
    assert_eq!(violated(history.check()), "every_change_has_a_call");
}

#[test]
fn a_tool_that_is_done_changes_nothing_more() {
    let history = History::default();
    let tool = history.begin("sync");
    put(&history, "1");
    put(&history, "2");
    tool.may_change_many(true, |name, _, _| name == "a");
    history.check().unwrap();
    put(&history, "3");
    assert_eq!(violated(history.check()), "every_change_has_a_call");
}

#[test]
fn servers_must_commit_the_same_entry_at_an_index() {
    let history = History::default();
    commit(&history, 1, open_session());
    commit(&history, 1, open_session());
    history.check().unwrap();
    commit(&history, 1, "another".into());
    assert_eq!(violated(history.check()), "one_committed_log");
}
