//! These tests check which violations the monitor of invariants finds in a cluster, and how they
//! are reported.

use bytes::Bytes;
use jangada::actors::{ClockKind, EventKind, Sandbox, SandboxOptions, StateMachine, run};
use jangada::invariants::{Property, Violation};
use jangada::raft::Index;

use crate::support::*;

/// A state machine with a fault.
struct Faulty {
    tally: Tally,
    fault: Fault,
    number: u8,
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    /// It panics at the fifth entry.
    Panics,
    /// It reports every command as the same request.
    RepeatsItself,
    /// Its state depends on the server.
    Differs,
    /// The hash of its state does, as when a snapshot lacks a session.
    HashDiffers,
}

impl StateMachine for Faulty {
    fn apply(&mut self, index: Index, command: &Bytes) -> Bytes {
        assert!(self.fault != Fault::Panics || index < Index(5), "five is too much");
        self.tally.apply(index, command)
    }

    fn query(&self, query: &Bytes) -> Bytes {
        self.tally.query(query)
    }

    fn digest(&self) -> [u8; 32] {
        let mut digest = self.tally.digest();
        digest[31] = if self.fault == Fault::Differs { self.number } else { 0 };
        digest
    }

    fn state_hash(&self) -> Option<u64> {
        (self.fault == Fault::HashDiffers).then_some(self.number.into())
    }

    fn last_executed(&self) -> Option<(u64, u64)> {
        (self.fault == Fault::RepeatsItself).then_some((1, 1))
    }

    fn describe(&self, command: &Bytes) -> String {
        self.tally.describe(command)
    }
}

/// Returns the violation that is found in a cluster whose state machines have this fault, and the
/// violations among its events.
fn violations_with(fault: Fault, monitor: bool) -> (Option<Violation>, Vec<Violation>) {
    run(ClockKind::Virtual, async {
        let numbers = std::cell::Cell::new(0);
        let machine = move || {
            numbers.set(numbers.get() + 1);
            Faulty { tally: Tally::default(), fault, number: numbers.get() }
        };
        let options = SandboxOptions { monitor, ..SandboxOptions::default() };
        let sandbox = Sandbox::start(options.with_state_machine(machine)).unwrap();
        let leader = leader(&sandbox).await;
        let proposer = sandbox.proposer(leader).unwrap();
        for _ in 0..200 {
            let _ = proposer.propose(Bytes::from_static(b"any")).await;
        }
        sleep(ms(200)).await;
        let violation = sandbox.violation();
        let reported = |event| match event {
            EventKind::Violated(violation) => Some(violation),
            _ => None,
        };
        let events = sandbox.events().latest(usize::MAX).into_iter();
        let reported = events.filter_map(|event| reported(event.kind)).collect();
        sandbox.end().await;
        (violation, reported)
    })
    .unwrap()
}

#[test]
fn violation_is_reported_once() {
    let (kept, reported) = violations_with(Fault::RepeatsItself, true);
    let violation = kept.expect("a violation");
    assert_eq!(violation.property, Property::SessionsApplyOnce);
    assert_eq!(reported, [violation]);
}

#[test]
fn detects_divergent_states() {
    for fault in [Fault::Differs, Fault::HashDiffers] {
        let (kept, _) = violations_with(fault, true);
        assert_eq!(kept.expect("a violation").property, Property::StateHash);
    }
}

#[test]
fn without_a_monitor_nothing_is_checked() {
    assert_eq!(violations_with(Fault::RepeatsItself, false), (None, Vec::new()));
}

/// The runtime catches a panic of an actor. Unreported, it would leave a server that answers
/// nobody.
#[test]
fn actor_panic_is_a_violation() {
    // Without a monitor first, because the first sandbox of a process installs the panic hook.
    for monitor in [false, true] {
        let (kept, reported) = violations_with(Fault::Panics, monitor);
        let violation = kept.expect("a violation");
        assert_eq!(violation.property, Property::Assertion);
        assert!(violation.text.ends_with("panicked: five is too much"), "{violation}");
        assert_eq!(reported, [violation]);
    }
}
