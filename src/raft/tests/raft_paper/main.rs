//! These tests check the core against the Raft paper ("In Search of an Understandable Consensus
//! Algorithm", extended version). There is one for each of its statements, in the order and with
//! the numbers of its sections. The comment on each test restates the statement. Sections 6
//! (membership changes) and 7 (snapshots) are covered by `members.rs` and `snapshots.rs` in
//! `tests/raft_traps/`.

#[path = "../support/mod.rs"]
mod support;

mod election_timer;
mod figure_2;
mod s5_1_terms;
mod s5_2_election;
mod s5_3_replication;
mod s5_4_safety;
mod s5_5_to_8;
