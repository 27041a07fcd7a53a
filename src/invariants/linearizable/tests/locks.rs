//! These tests give the linearizability checker histories with locks. They compare its verdicts
//! with those of a checker that tries every order and every moment of expiry.

use super::*;
use crate::history::HistoryExt;
use crate::history::lock_calls::LockOutcome::{LockLost, Other, Token};
use crate::history::lock_calls::{LockAnswer, LockCall, LockOperation, LockOutcome};

const DONE: LockOutcome = Other(Outcome::Done);
const BUSY: LockOutcome = Other(Outcome::NameExists);
const UNKNOWN: LockOutcome = Other(Outcome::Unknown);
const LOCK: &str = "l";

fn on_lock(operation: LockOperation, when: Range<u64>, outcome: LockOutcome) -> LockCall {
    let answer = Some(LockAnswer { at: when.end, outcome });
    LockCall { client: 4, operation, invoked: when.start, answer }
}

fn take(when: Range<u64>, outcome: LockOutcome) -> LockCall {
    on_lock(LockOperation::Take { lock: LOCK.into() }, when, outcome)
}

fn renew(token: u64, when: Range<u64>, outcome: LockOutcome) -> LockCall {
    on_lock(LockOperation::Renew { lock: LOCK.into(), token }, when, outcome)
}

fn release(token: u64, when: Range<u64>, outcome: LockOutcome) -> LockCall {
    on_lock(LockOperation::Release { lock: LOCK.into(), token }, when, outcome)
}

fn fenced(token: u64, change: Operation, when: Range<u64>, outcome: LockOutcome) -> LockCall {
    on_lock(LockOperation::Fenced { lock: LOCK.into(), token, change }, when, outcome)
}

fn history(calls: &[Call], locks: &[LockCall]) -> History {
    let mut history = History::from_calls(calls.to_vec()).expect("in order");
    locks.iter().try_for_each(|call| history.add_lock_call(call.clone())).expect("in order");
    history
}

/// Returns the verdict, on which both checkers must agree.
#[track_caller]
fn holds(calls: &[Call], locks: &[LockCall]) -> bool {
    let verdict = check_linearizable(&history(calls, locks));
    assert!(!matches!(verdict, Err(LinearizabilityError::Undecided(_))));
    assert_eq!(verdict.is_ok(), brute_force(calls, locks), "{calls:#?} {locks:#?} {verdict:?}");
    verdict.is_ok()
}

#[test]
fn a_lock_passes_on_by_release_and_by_expiry() {
    let locks = [
        take(0..1, Token(5)),
        take(2..3, BUSY),
        renew(5, 4..5, DONE),
        release(5, 6..7, DONE),
        take(8..9, Token(8)),
        take(10..11, Token(9)),
        renew(8, 12..13, LockLost),
        fenced(9, create("a", "x"), 14..15, DONE),
        release(9, 16..17, LockLost),
        renew(9, 18..19, UNKNOWN),
        take(20..21, Other(Outcome::NotDone)),
    ];
    assert!(holds(&[saw("a", "x", 22..23)], &locks));
    let summary = check_linearizable(&history(&[], &locks)).expect("holds");
    assert_eq!((summary.calls, summary.unknown, summary.files), (11, 1, 2));
}

#[test]
fn a_lost_lock_stays_lost() {
    for end in [take(2..3, Token(6)), renew(5, 2..3, LockLost), release(5, 2..3, DONE)] {
        for late in
            [renew(5, 4..5, DONE), release(5, 4..5, DONE), fenced(5, create("a", ""), 4..5, DONE)]
        {
            assert!(holds(&[], &[take(0..1, Token(5)), late.clone()]));
            assert!(!holds(&[], &[take(0..1, Token(5)), end.clone(), late]));
        }
    }
}

#[test]
fn tokens_only_grow() {
    assert!(holds(&[], &[take(0..3, Token(6)), take(2..4, Token(5))]));
    assert!(!holds(&[], &[take(0..1, Token(6)), take(2..4, Token(5))]));
    assert!(!holds(&[], &[take(0..3, Token(5)), take(2..4, Token(5))]));
}

#[test]
fn only_a_lock_that_somebody_may_hold_is_busy() {
    let released = [take(0..1, Token(5)), release(5, 2..3, DONE), take(6..7, BUSY)];
    assert!(!holds(&[], &released));
    assert!(holds(&[], &[&released[..], &[take(4..5, UNKNOWN)]].concat()));
    assert!(!holds(&[], &[&released[..], &[take(8..9, UNKNOWN)]].concat()));
}

/// The lock was its own when the call began: a check before the write would have passed.
#[test]
fn a_paused_holder_that_writes_after_its_successor_is_found_and_explained() {
    let calls = |content| [done(create("a", ""), 0..1), saw("a", content, 10..11)];
    for outcome in [DONE, UNKNOWN] {
        let locks = [
            take(0..1, Token(5)),
            fenced(5, append("a", "old"), 2..9, outcome),
            take(3..4, Token(6)),
            fenced(6, append("a", "new"), 5..6, DONE),
        ];
        assert!(holds(&calls("oldnew"), &locks));
        assert!(!holds(&calls("newold"), &locks));
    }
    let locks =
        [take(0..1, Token(5)), take(2..3, Token(6)), fenced(5, create("a", "x"), 4..5, DONE)];
    let expected = "\
not linearizable: no order of the calls on a, l (lock) explains their answers.
2 of 4 answered calls can be put in order, the last of them:
  client 4: create l (lock) \"token 5\": done, 0.000000 ms to 0.000001 ms
  client 4: create l (lock) \"token 6\": done, 0.000002 ms to 0.000003 ms
After them, l (lock) holds \"token 6\". Of these one had to come next, and none fits:
  client 4: read l (lock): saw \"token 5\", 0.000004 ms to 0.000005 ms
  client 4: create a \"x\": done, 0.000004 ms to 0.000005 ms";
    assert_eq!(check_linearizable(&history(&[], &locks)).unwrap_err().to_string(), expected);
}

#[test]
fn a_write_that_was_fenced_off_has_no_effect() {
    let locks = [take(0..1, Token(5)), fenced(5, create("a", "x"), 2..3, LockLost)];
    assert!(holds(&[call(1, read("a"), 4..5, Outcome::NoSuchFile)], &locks));
    assert!(!holds(&[saw("a", "x", 4..5)], &locks));
}

#[test]
fn random_histories_get_the_verdict_of_brute_force() {
    let mut refused = 0;
    for seed in 0..1500 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let (calls, mut locks) = random_calls(rng, 7, 6);
        assert!(holds(&calls, &locks));
        let place = rng.random_range(0..locks.len().max(1));
        if let Some(answer) = locks.get_mut(place).and_then(|call| call.answer.as_mut()) {
            let outcomes = [DONE, BUSY, LockLost, Token(rng.random_range(1..8))];
            answer.outcome = outcomes[rng.random_range(0..outcomes.len())].clone();
        }
        refused += usize::from(!holds(&calls, &locks));
    }
    assert!((500..1400).contains(&refused), "{refused}");
}

#[test]
fn effort_grows_with_the_calls_on_locks() {
    let (calls, locks) = random_calls(&mut ChaCha8Rng::seed_from_u64(1), 5000, 12);
    let entered = effort(&history(&calls, &locks), true);
    assert!(entered < 50_000, "{entered} configurations");
}

/// A single copy of the lock and the files.
#[derive(Clone, Default)]
struct Single {
    files: Files,
    /// The token of the holder, or 0 for one that does not know its token.
    holder: Option<u64>,
    latest: u64,
}

impl Single {
    /// Performs a call. A take gets this token.
    fn perform(&mut self, operation: &LockOperation, next: u64) -> LockOutcome {
        use LockOperation::{Fenced, Release, Renew, Take};
        match operation {
            Take { .. } if self.holder.is_some() => BUSY,
            Take { .. } => {
                self.holder = Some(next);
                self.latest = self.latest.max(next);
                Token(next)
            }
            Renew { token, .. } | Release { token, .. } | Fenced { token, .. }
                if self.holder != Some(*token) =>
            {
                LockLost
            }
            Renew { .. } => DONE,
            Release { .. } => {
                self.holder = None;
                DONE
            }
            Fenced { change, .. } => Other(change.perform(&mut self.files)),
        }
    }
}

/// Returns a linearizable history, in which each call overlaps about `overlap / 2` others.
fn random_calls(rng: &mut ChaCha8Rng, count: u64, overlap: u64) -> (Vec<Call>, Vec<LockCall>) {
    let mut calls = Vec::new();
    let mut locks = Vec::new();
    let mut single = Single::default();
    // The last two tokens that clients were told.
    let mut told = [u64::MAX; 2];
    for number in 1..=count {
        let at = overlap + 2 * number;
        let when = at - rng.random_range(0..overlap)..at + rng.random_range(0..overlap);
        if rng.random_ratio(1, 6) {
            single.holder = None;
        }
        let token = told[usize::from(rng.random_ratio(3, 4))];
        let line = format!("<{number}>");
        let mut next = match if number == 1 { 0 } else { rng.random_range(0..10) } {
            0..3 => take(when, DONE),
            3 => renew(token, when, DONE),
            4 => release(token, when, DONE),
            5 => fenced(token, replace("a", &line), when, DONE),
            6 | 7 => fenced(token, append("a", &line), when, DONE),
            _ => {
                calls.push(call(1, read("a"), when, read("a").perform(&mut single.files)));
                continue;
            }
        };
        let outcome = single.perform(&next.operation, number);
        match (rng.random_ratio(1, 8), &mut next.answer) {
            (false, Some(answer)) => answer.outcome = outcome,
            _ => next.answer = None,
        }
        if let Token(token) = next.outcome() {
            told = [told[1], *token];
        }
        locks.push(next);
    }
    (calls, locks)
}

#[derive(Clone, Copy)]
enum Either<'a> {
    File(&'a Call),
    Lock(&'a LockCall),
}

impl Either<'_> {
    fn when(self) -> Range<u64> {
        let (invoked, answered) = match self {
            Self::File(call) => (call.invoked, call.answer.as_ref().map(|it| it.at)),
            Self::Lock(call) if *call.outcome() == UNKNOWN => (call.invoked, None),
            Self::Lock(call) => (call.invoked, call.answer.as_ref().map(|it| it.at)),
        };
        invoked..answered.unwrap_or(u64::MAX)
    }

    /// Performs it, and returns whether that gives its outcome.
    fn fits(self, single: &mut Single) -> bool {
        match self {
            Self::File(call) => call.operation.perform(&mut single.files) == *call.outcome(),
            Self::Lock(call) => match call.outcome() {
                Token(token) if *token <= single.latest => false,
                Token(token) => single.perform(&call.operation, *token) == Token(*token),
                outcome => single.perform(&call.operation, 0) == *outcome || *outcome == UNKNOWN,
            },
        }
    }
}

fn brute_force(calls: &[Call], locks: &[LockCall]) -> bool {
    fn go(left: &[Either<'_>], single: &Single) -> bool {
        let first_end = left.iter().map(|call| call.when().end).min().unwrap_or(u64::MAX);
        first_end == u64::MAX
            || single.holder.is_some() && go(left, &Single { holder: None, ..single.clone() })
            || (0..left.len()).filter(|place| left[*place].when().start <= first_end).any(|place| {
                let mut after = single.clone();
                left[place].fits(&mut after)
                    && go(&[&left[..place], &left[place + 1..]].concat(), &after)
            })
    }
    let locks = locks.iter().filter(|call| *call.outcome() != Other(Outcome::NotDone));
    let all: Vec<_> = calls.iter().map(Either::File).chain(locks.map(Either::Lock)).collect();
    go(&all, &Single::default())
}
