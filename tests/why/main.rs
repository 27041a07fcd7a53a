//! These tests cover `why`, which explains what happened in a run. They ask about incidents with a
//! known cause, and put other questions.
#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test that called")]

mod all_orders;
mod incidents;
mod long_runs;
mod overwritten;
mod replay;
#[path = "../support/mod.rs"]
mod support;

use std::path::Path;
use std::time::Duration;

use jangada::raft::Time;
use jangada::replay::Timeline;
use jangada::script::{Inquiry, Scenario};
use jangada::sim::{World, WorldOptions};
use jangada::why::{Answer, Verdict, explain};
use jangada_lab::internal::explain_unless;
use jangada_script::internal::AnyInquiry;
use support::environment::isolate;
use support::manual::{blocks, blocks_in};

/// Returns the run of a scenario, and when it ends.
fn run(scenario: &str) -> (Timeline, Time) {
    let scenario = Scenario::parse(scenario.as_bytes()).unwrap();
    let timeline = Timeline::new(&scenario, Path::new("test.jangada"));
    let end = timeline.finish().unwrap();
    (timeline, end)
}

fn inquiry(question: &str) -> Inquiry {
    Inquiry::parse(question).unwrap_or_else(|error| panic!("{question}: {error}"))
}

/// Asks at the end of a scenario.
fn ask(scenario: &str, question: &str) -> Answer {
    let (timeline, end) = run(scenario);
    explain_unless(&|| false, &timeline, &[], &AnyInquiry::parse(question).unwrap(), end).unwrap()
}

/// Checks that the order in this line is named as the only cause.
fn assert_cause(answer: &Answer, line: usize) {
    let Verdict::Because(cause) = &answer.verdict else { panic!("{answer}") };
    assert_eq!(cause.line, Some(line), "{answer}");
}

fn named_lines(answer: &Answer) -> Vec<usize> {
    answer.verdict.causes().iter().filter_map(|cause| cause.line).collect()
}

#[test]
fn corrects_false_premises() {
    let calm = "servers 3\nseed 7\nwait leader\nload Cargo.toml\nwait 1s\n";
    for (question, instead) in [
        ("why no-leader", "There is a leader: S3, which a majority has followed since 0.285 s."),
        ("why 3 lost leadership", "S3 leads: it has led term 1 since 0.285 s."),
        ("why 1 lost leadership", "S1 has never been the leader."),
        ("why 2 is not committed", "2 is committed: S1, S2 and S3 know it."),
        ("why 99 is not committed", "No log has an entry 99: the longest ends at 3."),
        ("why 1 refused its vote", "S1 has refused nobody its vote."),
        ("why no-leader at 9s", "It is 1.326 s now; the state at 9.000 s is not known yet."),
    ] {
        let answer = ask(calm, question);
        assert_eq!((answer.to_string().trim_end(), answer.verdict.causes().len()), (instead, 0));
        assert!(answer.chain.is_empty());
    }
}

#[test]
fn explains_what_no_order_caused() {
    let answer = ask("servers 3\nseed 7\nwait 100ms\n", "why no-leader");
    assert_eq!((&answer.verdict, answer.chain.len()), (&Verdict::NoOrder, 1));
    assert!(answer.to_string().contains("S3's election timeout ends first, at 0.284 s"));
    let harmless = "servers 3\nseed 7\ndisk 1 1ms\nwait 100ms\n";
    let answer = ask(harmless, "why no-leader");
    assert_eq!(answer.verdict, Verdict::NoOrder);
    assert!(answer.to_string().contains("also happens in a replay without any of them"));
}

#[test]
fn recognizes_deposed_leader_that_does_not_know_it() {
    let scenario = "servers 3\nseed 7\nwait leader\nwait 200ms\npartition 3\nwait 320ms\n";
    let text = ask(scenario, "why 3 lost leadership").to_string();
    let expected =
        "S3 has led term 1 since 0.285 s, and has not heard that S2 was elected in term 2.";
    assert_eq!(text.trim_end(), expected);
}

#[test]
fn ignores_servers_that_cannot_stand() {
    let scenario = "servers 3\nseed 7\nwait leader\npriority 1 0\npriority 2 0\nwait 300ms\n\
                    crash 3\nwait 1s\n";
    let text = ask(scenario, "why no-leader").to_string();
    assert!(
        text.contains("no running server may start an election: each has priority 0"),
        "{text}"
    );
}

#[test]
fn names_orders_that_are_necessary_together() {
    let scenario = "servers 3\nseed 7\nwait leader\nwait 1s\ncrash leader\nwait 1s\n\
                    crash leader\nwait 2s\n";
    let Verdict::EachNecessary(causes) = ask(scenario, "why no-leader").verdict else { panic!() };
    assert_eq!(causes.iter().filter_map(|cause| cause.line).collect::<Vec<_>>(), [5, 7]);
}

/// Without the order there would be no leader for a while, either, but then there would be one.
#[test]
fn names_order_that_prevents_election() {
    let scenario = "servers 5\nseed 3\ncrash 1,2,3\nwait 400ms\n";
    assert_cause(&ask(scenario, "why no-leader"), 3);
    let scenario = "servers 5\nseed 3\nwait 1s\ncrash 1\ncrash 2\ncrash leader\nwait 500ms\n";
    let Verdict::EachNecessary(causes) = ask(scenario, "why no-leader").verdict else { panic!() };
    assert_eq!(causes.iter().filter_map(|cause| cause.line).collect::<Vec<_>>(), [4, 5, 6]);
}

#[test]
fn names_cause_at_the_moment_of_the_crash() {
    let answer = ask("servers 5\nseed 11\nwait 1s\ncrash leader\n", "why no-leader");
    assert_cause(&answer, 4);
}

#[test]
fn counts_leader_that_led_for_an_instant() {
    let answer = ask("servers 5\nseed 1\nwait leader\npause leader\nwait 100ms\n", "why no-leader");
    let text = answer.to_string();
    assert!(text.contains("The last was S5, until 0.253 s."), "{text}");
    // It won its election, and no server has stopped following it.
    assert!(!text.contains("asked for") && !text.contains("left S5"), "{text}");
}

#[test]
fn reports_entry_in_place_of_committed_one() {
    let scenario = "servers 5\nseed 3\nwait leader\nwait 1s\nload Cargo.toml as f\npartition 5\n\
                    & at 5 append f \"x\"\nwait 300ms\n";
    let expected = "4 is committed: S1, S2, S3 and S4 know it. That is the entry of term 2; S5 has \
                    another one there, of an older term, which will be replaced.";
    // Also if the other logs have grown since.
    for more in ["", "append f \"y\"\nwait 300ms\n"] {
        let answer = ask(&format!("{scenario}{more}"), "why 4 is not committed");
        assert_eq!(answer.to_string().trim_end(), expected);
    }
}

#[test]
fn distinguishes_slow_disk_state_machine_and_network() {
    for (order, expected) in [
        ("disk 3 stall", "because its disk had finished no write for 350ms"),
        ("apply 3 stall", "because its state machine had applied nothing for 350ms"),
        ("delay 3 <-> 1,2 2s", "no heartbeat of the last 350ms was answered by a quorum"),
        ("transfer", "handed over to S"),
    ] {
        let scenario = format!(
            "servers 3\nseed 7\nwait leader\nclients 2 for 2s every 30ms\nwait 1s\n{order}\n\
             wait 2s\n"
        );
        let answer = ask(&scenario, "why 3 lost leadership");
        assert_cause(&answer, 6);
        assert!(answer.to_string().contains(expected), "{order}: {answer}");
    }
}

#[test]
fn names_all_holders_of_uncommittable_entry() {
    let scenario = "servers 5\nseed 11\nwait leader\nload Cargo.toml as f\n\
                    partition 1,2 | 3,4,5\n& at 1 append f x\ncrash 3,4,5\nwait 1s\n";
    let text = ask(scenario, "why 4 is not committed").to_string();
    assert!(text.contains("S1 and S2 have an entry 4, and there is no leader"), "{text}");
}

#[test]
fn explains_replication_by_former_leader() {
    let scenario = "servers 5\nseed 11\nwait leader\nload Cargo.toml as f\ntransfer 2\n\
                    wait 200ms\npartition 1,2 | 3,4,5\n& at 2 append f x\n& at 2 append f x\n\
                    & at 2 append f x\nwait 300ms\nquit\n";
    let text = ask(scenario, "why 7 is not committed").to_string();
    assert!(text.contains("S2 began to send entry 7"), "{text}");
    assert!(text.contains("what S2 sent to S3, S4 and S5 got lost"), "{text}");
}

/// While the members change, a majority of all of them is not enough.
#[test]
fn two_majorities_are_asked_for_while_the_members_change() {
    let scenario = "servers 3\nseed 7\nwait leader\nadd 4 learner\nadd 5 learner\nwait 500ms\n\
                    delay all -> all 20ms\nmembers 3,4,5\nwait 50ms\ncrash 4,5\nwait 1s\n";
    let both = "2 of the old voters S1, S2 and S3 and 2 of the new ones S3, S4 and S5 (section 6)";
    for question in ["why 7 is not committed at 1s", "why 3 lost leadership", "why no-leader"] {
        let text = ask(scenario, question).to_string();
        assert!(text.contains(both) && !text.contains("5.4.2"), "{text}");
    }
}

/// The leader has committed entries of its own term, so section 5.4.2 is not the reason.
#[test]
fn a_leader_whose_own_disk_is_slow_does_not_count_itself() {
    let scenario = "servers 3\nseed 7\nwait leader\nload Cargo.toml as f\nwait 500ms\n\
                    disk 1,3 10s\n& append f x\nwait 200ms\n";
    let text = ask(scenario, "why 4 is not committed at 1s").to_string();
    let expected = "S3 knows of 1 server with entry 4 on disk (S2); it takes 2 of 3";
    assert!(text.contains(expected), "{text}");
    assert!(text.contains("S1 got entry 4; S3 has not heard since that its disk has it"), "{text}");
}

#[test]
fn full_disks_leave_no_copy_to_count() {
    let scenario = "servers 3\nseed 7\ndisks simulated\nwait leader\nload Cargo.toml as f\n\
                    disk-full all\n& append f x\nwait 200ms\n";
    let text = ask(scenario, "why 4 is not committed").to_string();
    assert!(text.contains("S3 knows of no server with entry 4 on disk; it takes 2 of 3"), "{text}");
}

/// The messages that were lost in the first partition have nothing to do with it.
#[test]
fn a_voter_with_a_later_entry_says_so() {
    let scenario = "servers 3\nseed 7\nwait leader\nload Cargo.toml as f\npartition 1 | 2,3\n\
                    wait 100ms\nheal\nwait 200ms\npartition 1 | 2,3\nappend f x\nheal\n\
                    timeout 1\nwait 5ms\n";
    let text = ask(scenario, "why 2 refused its vote").to_string();
    let expected = "its log is more up-to-date than that of S1, which ends with entry 3 of term 1";
    assert!(text.contains(expected), "{text}");
    assert!(text.contains("what S3 sent to S1 got lost (1 message)"), "{text}");
}

/// S2, S3 and S5 have each tried once, and S5 has come from pre-votes to votes.
#[test]
fn an_attempt_with_pre_votes_and_votes_counts_once() {
    let scenario = "servers 5\nseed 11\nwait leader\ndelay all -> all 10ms\n\
                    delay 2 -> 5 25ms\ncrash leader\ntimeout 2,3\nwait 200ms\n";
    let text = ask(scenario, "why no-leader").to_string();
    let expected = "S5 asked for votes, the last of 3 attempts by all servers";
    assert!(text.contains(expected), "{text}");
}

/// Some messages still arrive, and an answer that was lost is not the same as none.
#[test]
fn reports_how_many_messages_were_lost() {
    let scenario = "servers 3\nseed 6\nwait leader\nwait 500ms\nloss 85% all -> all\nwait 3s\n";
    let text = ask(scenario, "why no-leader at 3.6s").to_string();
    let lost = "what S1 sent to S2 and S3, and they to it, got lost (14 of 15 messages)";
    assert!(text.contains(lost), "{text}");
    assert!(text.contains("no answer from S1 and S3 (lost on the way)"), "{text}");
}

/// S2 still answers when S1 no longer does.
#[test]
fn tells_apart_what_failed_one_after_the_other() {
    let crashes = "servers 3\nseed 5\nwait leader\nwait 1s\ncrash 1\nwait 1s\ncrash 2\nwait 1s\n";
    let cuts = crashes.replace("crash 1", "cut 1 <-> all").replace("crash 2", "cut 2 <-> all");
    let crashes = ask(crashes, "why no-leader");
    let cuts = ask(&cuts, "why no-leader");
    let crashes = crashes.to_string();
    let cuts = cuts.to_string();
    for server in ["S1", "S2"] {
        let lost = format!("what S3 sent to {server} reached nobody");
        assert!(crashes.contains(&lost), "{crashes}");
        let lost = format!("what {server} and S3 sent each other got lost");
        assert!(cuts.contains(&lost), "{cuts}");
    }
}

/// Without this order there would be no such entry, whatever else is left out.
#[test]
fn names_order_that_created_the_entry() {
    let scenario = "servers 5\nseed 11\nwait leader\nwait 200ms\npartition 1,2 | 3,4,5\n\
                    timeout 3\nwait 10ms\n";
    for scenario in [scenario.to_owned(), scenario.replace("partition 1,2 | 3,4,5", "")] {
        let answer = ask(&scenario, "why 2 is not committed");
        assert_cause(&answer, 6);
    }
}

/// All servers have the entry, and it is of the leader's own term, so section 5.4.2 is not the
/// reason.
#[test]
fn explains_waiting_for_previous_lease() {
    let scenario = "servers 5\nseed 11\nwait leader\nwait 200ms\ntimeout 3\nwait 10ms\n";
    let text = ask(scenario, "why 2 is not committed").to_string();
    assert!(text.contains("may still serve reads from its lease"), "{text}");
    assert!(!text.contains("5.4.2"), "{text}");
}

#[test]
fn a_server_that_lost_its_disk_says_why_it_does_not_vote() {
    let scenario = "servers 3\nseed 7\ndisks simulated\nwait leader\nclients 2 for 2s every 30ms\n\
                    wait 1s\ncrash 1\ndisk-destroy 1\ncut 1 -> all\nrejoin 1\nwait 1s\n\
                    crash 3\nheal\nwait 300ms\n";
    let answer = ask(scenario, "why 1 refused its vote");
    let text = answer.to_string();
    assert!(text.contains("it lost its disk, and does not vote before a quorum"), "{text}");
    assert!(text.contains("S1 started, with an empty disk"), "{text}");
}

/// The only server that still knows the members is down.
#[test]
fn servers_that_lost_their_disks_know_no_voters() {
    let scenario = "servers 3\nseed 7\ndisks simulated\nwait leader\nwait 100ms\ncrash all\n\
                    disk-destroy 1,2\nrejoin 1,2\nwait 1s\n";
    let text = ask(scenario, "why no-leader").to_string();
    assert!(text.contains("no running server knows who may vote"), "{text}");
}

/// With the crash alone, there would be a refusal in the next election, for another reason.
#[test]
fn refusal_in_next_election_is_a_different_one() {
    let scenario = "servers 5\nseed 11\nwait leader\nwait 100ms\ndelay all -> all 10ms\n\
                    crash leader\ntimeout 2,3\nwait 30ms\n";
    let answer = ask(scenario, "why 4 refused its vote");
    assert_cause(&answer, 7);
    assert!(answer.to_string().contains("S2 and S3 were told to start an election"), "{answer}");
}

/// Without the transfer it would have refused all the same, as the leader.
#[test]
fn which_leader_a_voter_heard_does_not_matter() {
    let scenario = "servers 3\nseed 7\nwait leader\nwait 1s\ntransfer 1\nwait 500ms\n\
                    cut all -> 2\nwait 500ms\n";
    let answer = ask(scenario, "why 3 refused its vote");
    assert_cause(&answer, 7);
}

/// The candidate asks for term 2, in which the voter is already.
#[test]
fn explains_refusal_for_stale_term() {
    let scenario = "servers 3\nseed 7\nwait leader\ncrash 3\ncut 2 -> 1\ntimeout 2\n\
                    wait 350ms\n";
    let text = ask(scenario, "why 2 refused its vote").to_string();
    let expected = "it is already in term 2, and S1 did not ask for a later one";
    assert!(text.contains(expected), "{text}");
}

/// A server that is notified of the end of its leader does not wait for a timeout, so none is
/// mentioned.
#[test]
fn explains_election_after_notified_failure() {
    let scenario = "servers 3\nseed 7\nfailover fast\nwait leader\ndelay 3 -> 1 500ms\ncrash 3\n\
                    wait 100ms\n";
    let text = ask(scenario, "why 1 refused its vote").to_string();
    assert!(text.contains("S2 learnt that the process of its leader had ended"), "{text}");
    assert!(!text.contains("for an election timeout"), "{text}");
}

#[test]
fn names_each_sufficient_order() {
    let scenario = "servers 3\nseed 7\nwait leader\nwait 1s\nloss 100% all -> all\n\
                    partition 1 | 2 | 3\nwait 2s\n";
    let Verdict::EachSufficient(causes) = ask(scenario, "why no-leader").verdict else { panic!() };
    assert_eq!(causes.iter().filter_map(|cause| cause.line).collect::<Vec<_>>(), [5, 6]);
    // Without the order that made it the leader there would be nothing to lose.
    let scenario = "servers 3\nseed 7\nwait leader\nwait 1s\ntransfer 1\nwait 500ms\n\
                    cut all -> 1\nwait 250ms\ntimeout 1\nwait 60ms\n";
    let answer = ask(scenario, "why 1 lost leadership");
    assert!(answer.to_string().contains("the question presupposes: `transfer 1`."), "{answer}");
    let Verdict::EachSufficient(causes) = answer.verdict else { panic!() };
    assert_eq!(causes.iter().filter_map(|cause| cause.line).collect::<Vec<_>>(), [7, 9]);
    // The first order created an entry. Without any order, there would be none to ask about.
    let scenario = "servers 3\nseed 7\nwait leader\nwait 1s\ntimeout 1\nwait 500ms\n\
                    load Cargo.toml as f\nloss 100% all -> all\npartition 1 | 2 | 3\n\
                    & append f x\nwait 150ms\nquit\n";
    let Verdict::EachSufficient(causes) = ask(scenario, "why 5 is not committed").verdict else {
        panic!()
    };
    assert_eq!(causes.iter().filter_map(|cause| cause.line).collect::<Vec<_>>(), [8, 9]);
}

/// Without the first crash another server leads at the end, and the second one crashes that.
#[test]
fn leader_means_whoever_leads_in_the_replay() {
    for crash in ["crash leader", "let it = leader\ncrash $it"] {
        let scenario =
            format!("wait 1s\n{crash}\nwait 1s\nrecover all\nwait 1s\n{crash}\nwait 50ms\n");
        assert_cause(&ask(&scenario, "why no-leader"), scenario.lines().count() - 1);
    }
}

/// Without the crash, the outage would only have been shorter.
#[test]
fn the_order_that_began_an_outage_is_not_necessary_if_another_continues_it() {
    let scenario = "servers 3\nwait 1s\ncrash all\nwait 9s\npartition 1 | 2 | 3\nwait 1s\n";
    let Verdict::EachSufficient(causes) = ask(scenario, "why no-leader").verdict else { panic!() };
    assert_eq!(causes.iter().filter_map(|cause| cause.line).collect::<Vec<_>>(), [3, 5]);
}

/// Any two of the three crashes would do, and none alone.
#[test]
fn an_order_is_not_called_enough_if_it_needs_another() {
    let scenario = "servers 3\nwait 1s\ncrash 1\ncrash 2\ncrash 3\nwait 2s\n";
    let answer = ask(scenario, "why no-leader");
    assert!(matches!(&answer.verdict, Verdict::JointlyNecessary(it) if it.len() == 2), "{answer}");
}

/// Without the forced election, the first leader is found later, and crashed later.
#[test]
fn a_line_waits_in_a_replay_as_long_as_it_would_in_a_run() {
    let scenario = "servers 3\ntimeout 1\nwait leader\ncrash leader\nwait 50ms\n";
    let answer = ask(&format!("{scenario}wait leader\ncrash leader\nwait 1s\n"), "why no-leader");
    let lines: Vec<_> = answer.verdict.causes().iter().filter_map(|cause| cause.line).collect();
    assert_eq!(lines, [4, 7], "{answer}");
}

#[test]
fn names_orders_about_single_messages_timers_and_the_scene() {
    for order in ["drop every RequestPreVote", "timer all hold", "latency 1s"] {
        let scenario = format!("servers 3\n{order}\ndisk 1 1ms\ntry drop message 999\nwait 1s\n");
        let answer = ask(&scenario, "why no-leader");
        assert_cause(&answer, 2);
        assert!(answer.to_string().contains("the 2 earlier commands"), "{answer}");
    }
}

#[test]
fn says_how_many_orders_were_left_out() {
    let scenario = "servers 3\nwait 1s\nheal\ncrash all\nwait 1s\n";
    let text = ask(scenario, "why no-leader").to_string();
    assert!(text.contains("without 1 of the 2 earlier commands in turn)"), "{text}");
}

#[test]
fn an_order_that_was_refused_is_no_cause_and_stays_refused() {
    // Without the crash there would be a leader for the other line to crash.
    let scenario = "servers 3\nseed 7\nwait leader\nwait 1s\ncrash leader\nwait 20ms\n\
                    try crash leader\nwait 60ms\n";
    assert_cause(&ask(scenario, "why no-leader"), 5);
}

#[test]
fn an_order_that_is_enough_by_itself_is_named_alone() {
    // S3 leads at first, and again after the second election. Without the second one, its crash
    // would be harmless; without both, it would not.
    let scenario = "servers 3\nseed 7\nwait leader\nwait 1s\ntimeout 1\nwait 500ms\ntimeout 3\n\
                    wait 500ms\ncrash 3\nwait 60ms\n";
    assert_cause(&ask(scenario, "why no-leader"), 9);
}

/// Each obstacle would also leave a cluster without a leader if it had never had one.
#[test]
fn names_what_ended_a_leader_that_an_order_had_elected() {
    for (election, obstacle, end) in [
        ("timer 1 expire", "drop every RequestVote", "crash 1"),
        ("timer 1 expire", "timer all hold", "pause 1"),
        ("timeout 1", "hold every RequestVoteReply", "stop leader"),
        ("timeout 1", "election-timeout 5s..6s", "crash 1"),
        ("clock-jump 1 +1s", "drop every RequestVote 3,4,5 -> all", "crash 1,2"),
        ("timer 1 expire", "drop every RequestVoteReply", "timeout 2"),
    ] {
        let scenario = format!(
            "raft paper\nlatency 15ms\n{election}\nwait 100ms\n{obstacle}\nwait 60ms\n{end}\nwait 1s\n"
        );
        assert_eq!(named_lines(&ask(&scenario, "why no-leader")), [5, 7], "{scenario}");
    }
}

#[test]
fn names_the_election_timeout_only_if_it_prevents_an_election() {
    let staged = "raft paper\nlatency 15ms\nelection-timeout 200ms..200ms\ncrash all\nrecover all";
    for (orders, remark) in [
        ("speed all normal", Some("(`election-timeout 150ms..350ms`) must be much longer")),
        ("raft paper\nlatency 400ms", Some("a vote took 800 ms to arrive")),
        (staged, Some("(`election-timeout 200ms..200ms`) varies too little")),
        ("partition 1,2 | 3,4 | 5", None),
    ] {
        let answer =
            ask(&format!("wait leader\n{orders}\nwait 10s\n"), "why no-leader").to_string();
        let answer = answer.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(answer.contains("(`election-timeout"), remark.is_some(), "{answer}");
        assert!(answer.contains(remark.unwrap_or("no server has the votes")), "{answer}");
    }
}

#[test]
fn the_order_that_elected_the_leader_is_not_blamed_for_a_setting() {
    let scenario = "raft paper\ntimer 1 expire\nwait 100ms\nlatency 1s\nwait 1s\n";
    assert_cause(&ask(scenario, "why no-leader"), 4);
}

#[test]
fn an_order_that_would_cause_another_incident_is_not_named_alone() {
    for (orders, lines) in [
        // By itself, the first crash would never be repaired.
        ("crash 1,2\nrecover 2\nspeed 2 slow\nwait 800ms", [4, 6]),
        // By itself, the crash would hit S3 as the leader.
        ("transfer 1\nwait 100ms\ncrash 3\ndelay 1 -> 2 1s\ntimeout 2\nwait 50ms", [6, 8]),
    ] {
        let answer = ask(&format!("servers 3\nseed 7\nwait 500ms\n{orders}\n"), "why no-leader");
        assert!(lines.iter().all(|line| named_lines(&answer).contains(line)), "{answer}");
    }
}

/// Two crashes would be too many for the three founders, but there are five members by then.
#[test]
fn what_was_enough_for_fewer_members_is_not_named_alone() {
    let scenario = "servers 3\nseed 5\nwait leader\nmembers 1,2,3,4,5\nwait members 1,2,3,4,5\n\
                    crash 1,2\nwait 1s\ncrash 3\nwait 2s\n";
    let answer = ask(scenario, "why no-leader");
    let Verdict::EachNecessary(causes) = &answer.verdict else { panic!("{answer}") };
    assert_eq!(causes.iter().map(|cause| cause.line).collect::<Vec<_>>(), [Some(6), Some(8)]);
}

/// Without S4, there would be nobody to pause with the other followers.
#[test]
fn the_order_that_added_a_server_is_no_cause() {
    let scenario = "servers 3\nseed 5\nwait leader\nwait 1s\nadd 4\npause followers\nwait 3s\n";
    let answer = ask(scenario, "why no-leader");
    assert_cause(&answer, 6);
}

/// The run ends with the line that fails, so the election after it does not count.
#[test]
fn explains_failed_scenario_at_its_failure() {
    let scenario = "servers 3\nseed 7\nwait leader\nwait 200ms\ncrash leader\n\
                    expect leader within 20ms\nwait 2s\n";
    assert_cause(&ask(scenario, "why no-leader"), 5);
}

#[test]
fn explains_earlier_moments() {
    let scenario = "servers 3\nseed 7\nwait leader\nwait 1s\ncrash leader\nwait 3s\nheal\n";
    assert_eq!(ask(scenario, "why no-leader").verdict, Verdict::NotTrue);
    let answer = ask(scenario, "why no-leader at 1.3s");
    assert_cause(&answer, 5);
    assert!(answer.chain.iter().all(|link| link.at <= Time::from_nanos(1_300_000_000)));
}

/// `docs/raft.md` shows commands and what they answer.
#[test]
fn documented_answers_match() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let learning = std::fs::read_to_string(root.join("docs/raft.md")).unwrap();
    let mut shown = 0;
    for (_, block) in blocks(&learning).filter(|(_, block)| block.contains("$ jangada why")) {
        let (command, answer) = block.trim_start().split_once('\n').unwrap();
        let words = command.strip_prefix("$ jangada ").unwrap().split(' ');
        let output = isolate(&mut std::process::Command::new(env!("CARGO_BIN_EXE_jangada")))
            .args(words)
            .current_dir(root)
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), answer, "{command}");
        shown += 1;
    }
    assert!(shown > 0, "the docs have lost their answers");
}

#[test]
fn documented_split_vote_happens() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let learning = std::fs::read_to_string(root.join("docs/raft.md")).unwrap();
    let lesson =
        blocks_in("", &learning).into_iter().find(|block| block.contains("timeout 2,3\n")).unwrap();
    let (questions, orders): (Vec<&str>, Vec<&str>) =
        lesson.lines().partition(|line| line.starts_with("why "));
    let [outage, refusal] = questions[..] else { panic!("{lesson}") };
    let scenario = format!("seed 11\n{}\n", orders.join("\n").replace("play", "wait"));
    let text = ask(&scenario, outage).to_string();
    assert!(text.contains("S4 agreed, S3 refused (voted for S3), S5 refused"), "{text}");
    // Without the delay S2 would have been elected, so nothing may suggest that it did not matter.
    assert!(
        text.contains("alone is enough to cause it (tested by replaying without each of the 4"),
        "{text}"
    );
    let text = ask(&scenario, refusal).to_string();
    assert!(text.contains("  delay 2 -> 5 25ms"), "{text}");
}

#[test]
fn documented_timeouts_without_randomness_elect_nobody() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let learning = std::fs::read_to_string(root.join("docs/raft.md")).unwrap();
    let lesson = blocks_in("", &learning)
        .into_iter()
        .find(|block| block.contains("150ms..150ms\n"))
        .unwrap();
    let orders = format!("seed 11\n{}", lesson.replace("play", "wait"));
    let (alike, random) = orders.split_once("why no-leader\n").unwrap();
    let text = ask(alike, "why no-leader").to_string();
    assert!(text.contains("  election-timeout 150ms..150ms"), "{text}");
    let text = ask(&format!("{alike}{random}"), "why no-leader").to_string();
    assert!(text.starts_with("There is a leader: S3"), "{text}");
}

#[test]
fn trace_and_scenario_give_same_answer() {
    let directory = tempfile::tempdir().unwrap();
    let scenario = "servers 3\nseed 7\nwait leader\nwait 1s\nspeed leader slow\nwait 1s\n";
    std::fs::write(directory.path().join("slow.jangada"), scenario).unwrap();
    let jangada = |arguments: &str| {
        let output = isolate(&mut std::process::Command::new(env!("CARGO_BIN_EXE_jangada")))
            .args(arguments.split(' '))
            .current_dir(directory.path())
            .output()
            .unwrap();
        let [out, err] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        (output.status.code(), out, err)
    };
    assert_eq!(jangada("run --trace trace.txt slow.jangada").0, Some(0));
    let expected = jangada("why 3 lost leadership --scenario slow.jangada");
    assert!(expected.1.contains("speed leader slow   (line 5)"), "{expected:?}");
    assert_eq!(jangada("why 3 lost leadership --trace trace.txt"), expected);

    // Without the scenario in the trace, the answer is what was recorded, and names no cause.
    let trace = std::fs::read_to_string(directory.path().join("trace.txt")).unwrap();
    let lines = trace.lines().filter(|line| !line.contains(" scenario "));
    let bare: Vec<&str> = lines.collect();
    std::fs::write(directory.path().join("bare.txt"), bare.join("\n") + "\n").unwrap();
    let (code, text, _) = jangada("why 3 lost leadership --trace bare.txt");
    assert!(code == Some(0) && text.contains("No replay has confirmed a cause"), "{text}");
    assert!(text.contains("S3 stepped down"), "{text}");

    // The same applies to a trace that does not match its scenario.
    std::fs::write(
        directory.path().join("other.txt"),
        trace.replace("leader (term 1)", "leader (term 9)"),
    )
    .unwrap();
    let (_, text, _) = jangada("why 3 lost leadership --trace other.txt");
    assert!(text.contains("No replay has confirmed a cause"), "{text}");

    for (arguments, complaint) in [
        ("why no-leader --trace slow.jangada", "is not a line of a trace"),
        ("why no-leader --trace gone.txt", "gone.txt: cannot be opened"),
        ("why bicycle --trace bare.txt", "`bicycle` is neither"),
    ] {
        let (code, _, err) = jangada(arguments);
        assert!(code == Some(2) && err.contains(complaint), "{err}");
    }
}

#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn answers_and_replays_are_bounded() {
    let options =
        WorldOptions { fault_duration: Some(Duration::from_secs(2)), ..WorldOptions::default() };
    let mut named = 0;
    for seed in [1, 10, 20, 22, 24, 26, 28, 30, 32, 34, 36, 38, 40, 42, 46, 50] {
        let world = World::expand(seed, options);
        let timeline = Timeline::new(&world.scenario, Path::new("world.jangada"));
        let now = Time::default() + Duration::from_secs(2);
        for question in [
            "no-leader",
            "1 lost leadership",
            "2 lost leadership",
            "3 lost leadership",
            "1 refused its vote",
            "2 refused its vote",
            "9 is not committed",
        ] {
            let answer = explain(&timeline, &inquiry(&format!("why {question}")), now).unwrap();
            // The replay is identical, message for message.
            assert_ne!(answer.verdict, Verdict::Unconfirmed, "{answer}");
            assert!(answer.chain.len() <= 10 && answer.replays <= 256, "{answer}");
            assert!(answer.chain.is_sorted_by_key(|link| link.at), "{answer}");
            assert_eq!(answer.chain.is_empty(), answer.verdict == Verdict::NotTrue, "{answer}");
            named += usize::from(!answer.verdict.causes().is_empty());
        }
    }
    assert!(named > 9, "only {named} questions have found a cause");
}
