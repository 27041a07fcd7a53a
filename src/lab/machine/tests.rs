//! These tests give the checker histories that no correct cluster can produce, and similar ones
//! that it must accept.

use jangada_engine::Consistency;
use jangada_machine::Machine;
use jangada_machine::internal::specimen::{self, Input};
use jangada_machine::internal::wire;
use jangada_raft::Time;
use serde::{Deserialize, Serialize};

use super::{MachineOutcome, *};

#[derive(Default, Serialize, Deserialize)]
struct Sum(u8);

impl Machine for Sum {
    const NAME: &str = "sum";
    type Command = u8;
    type Reply = u8;
    type Query = ();
    type Answer = u8;

    fn apply(&mut self, amount: u8) -> u8 {
        self.0 = self.0.checked_add(amount).expect("the sum is too large");
        self.0
    }

    fn query(&self, (): ()) -> u8 {
        self.0
    }
}

/// Entry 1 opens a session, and the others are its requests: serial numbers and amounts.
fn log(requests: &[(u64, u8)]) -> CommittedLog {
    let mut committed_log = CommittedLog::default();
    committed_log.see(Index(1), Some(&wire::open("sum")));
    for (serial, amount) in requests {
        let entry = wire::request(1, *serial, [Item::Value(&[*amount])].into_iter());
        committed_log.see(committed_log.last().next(), Some(&entry));
    }
    committed_log
}

fn answered(index: u64, reply: u8) -> MachineOutcome {
    MachineOutcome::Answered { index: Index(index), reply: vec![reply].into() }
}

fn propose(amount: u8, [began, ended]: [u64; 2], outcome: MachineOutcome) -> MachineCall {
    let text = format!("propose {amount}");
    let request = vec![amount].into();
    let ended = Some(ended);
    let at = Time::default();
    MachineCall { client: began, text, request, read: None, began, ended, at, outcome }
}

fn query(consistency: Consistency, time: [u64; 2], outcome: MachineOutcome) -> MachineCall {
    let text = "query".to_owned();
    let request = Bytes::new();
    MachineCall { text, request, read: Some(consistency), ..propose(0, time, outcome) }
}

fn check(requests: &[(u64, u8)], calls: &[MachineCall]) -> Result<String, String> {
    log(requests).check(&Blueprint::of::<Sum>(), calls, &[])
}

#[track_caller]
fn assert_wrong(checked: Result<String, String>, part: &str) {
    let found = checked.unwrap_err();
    assert!(found.contains(part), "{found}");
}

#[test]
fn replies_and_answers_are_those_of_the_machine() {
    let calls = |reply, answer| {
        [
            propose(5, [0, 1], answered(2, reply)),
            query(Consistency::Stale, [2, 3], answered(2, answer)),
        ]
    };
    check(&[(1, 5)], &calls(5, 5)).unwrap();
    assert_wrong(
        check(&[(1, 5)], &calls(6, 5)),
        "`propose 5` returns 6 at entry 2, but 5 in a new",
    );
    assert_wrong(check(&[(1, 5)], &calls(5, 0)), "`query` returns 0 at entry 2, but 5 in a new");
}

#[test]
fn servers_have_the_state_of_the_machine() {
    let blueprint = Blueprint::of::<Sum>();
    let committed_log = log(&[(1, 5)]);
    let calls = [propose(5, [0, 1], answered(2, 5))];
    let empty_at = |index| [(ServerId(3), Index(index), blueprint.fresh().digest())];
    committed_log.check(&blueprint, &calls, &empty_at(0)).unwrap();
    assert_wrong(committed_log.check(&blueprint, &calls, &empty_at(2)), "S3 has another state");
}

#[test]
fn answered_command_is_applied_exactly_once() {
    let calls = [propose(5, [0, 1], answered(2, 5))];
    check(&[(1, 5), (1, 5)], &calls).unwrap();
    assert_wrong(check(&[(1, 5), (2, 5)], &calls), "entry 3 (5) is applied, more often than");
    assert_wrong(check(&[(1, 4)], &calls), "at entry 2, but that entry does not contain it");
    assert_wrong(check(&[], &calls), "entry 2, but that entry is not committed");
    let twins = [propose(5, [0, 2], answered(2, 5)), propose(5, [1, 3], answered(2, 5))];
    assert_wrong(check(&[(1, 5)], &twins), "the reply of entry 2, which belongs to another call");
}

#[test]
fn unknown_command_is_applied_at_most_once_and_a_refused_one_never() {
    let unknown = [propose(5, [0, 1], MachineOutcome::Unknown)];
    check(&[], &unknown).unwrap();
    check(&[(1, 5)], &unknown).unwrap();
    assert_wrong(check(&[(1, 5), (2, 5)], &unknown), "more often than it was proposed");
    let refused = [propose(5, [0, 1], MachineOutcome::NotApplied)];
    check(&[], &refused).unwrap();
    assert_wrong(check(&[(1, 5)], &refused), "was told that it is not");
}

#[test]
fn only_a_stale_query_may_miss_what_was_seen_before_it_began() {
    let read = |consistency, began| {
        let calls =
            [propose(5, [0, 2], answered(2, 5)), query(consistency, [began, 4], answered(1, 0))];
        check(&[(1, 5)], &calls)
    };
    read(Consistency::Linearizable, 1).unwrap();
    read(Consistency::Stale, 3).unwrap();
    assert_wrong(read(Consistency::Linearizable, 3), "is a stale read: it misses entry 2 (5)");
    assert_wrong(read(Consistency::Lease, 3), "is a stale read");
    let goes_back = [
        propose(5, [0, 1], MachineOutcome::Unknown),
        query(Consistency::Linearizable, [2, 3], answered(2, 5)),
        query(Consistency::Linearizable, [4, 5], answered(1, 0)),
    ];
    assert_wrong(check(&[(1, 5)], &goes_back), "is a stale read");
}

#[test]
fn command_is_not_applied_before_it_began() {
    for outcome in [answered(2, 7), MachineOutcome::Unknown] {
        let overtakes = |began| {
            let calls =
                [propose(5, [0, 2], answered(3, 12)), propose(7, [began, 4], outcome.clone())];
            check(&[(1, 7), (2, 5)], &calls)
        };
        overtakes(1).unwrap();
        assert_wrong(overtakes(3), "had seen before it began");
    }
}

#[test]
fn panic_of_the_machine_is_reported() {
    assert_wrong(check(&[(1, 200), (2, 200)], &[]), "panics at entry 3: the sum is too large");
}

#[test]
fn log_that_is_split_or_has_a_gap_is_no_witness() {
    let mut committed_log = log(&[(1, 5), (1, 5), (2, 6)]);
    let entries = committed_log.log_after(Index(0));
    let inputs = specimen::inputs(entries.iter().map(|(index, entry)| (*index, &entry[..])));
    assert_eq!(inputs, [(Index(2), Input::Command(0, &[5])), (Index(4), Input::Command(0, &[6]))]);
    committed_log.see(Index(1), Some(&wire::open("sum")));
    assert_eq!(committed_log.flaw(), None);
    committed_log.see(Index(2), None);
    assert!(committed_log.flaw().unwrap().starts_with("two different entries 2"));
    let mut committed_log = log(&[]);
    committed_log.see(Index(3), None);
    assert!(committed_log.flaw().unwrap().contains("not those before it"));
}
