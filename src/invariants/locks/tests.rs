//! For each property of locks, these tests show the monitor runs that violate it, and the most
//! similar runs that do not.

use super::LockEvent::{Expired, Passed, Removed, Renewed, Taken};
use super::*;
use crate::Property;
use crate::fact::Fact;
use crate::monitor::Monitor;

const FILE: Uuid = Uuid::from_u128(1);
const TOKEN: u64 = 1;
const S1: ServerId = ServerId(1);

/// At first, a lock has just been taken for a second.
struct Run {
    monitor: Monitor,
    now: Time,
    index: Index,
    found: Check,
}

impl Run {
    fn new() -> Self {
        let monitor = Monitor::new([S1]);
        Self { monitor, now: Time::default(), index: Index(0), found: Ok(()) }.take(FILE, TOKEN)
    }

    fn tell(mut self, fact: LockFact<'_>) -> Self {
        self.found = self.found.and_then(|()| self.monitor.observe_lock(self.now, &fact));
        self
    }

    fn apply(mut self, event: LockEvent) -> Self {
        self.index = self.index.next();
        let index = self.index;
        self.tell(LockFact::Applied { index, events: &[event] })
    }

    fn take(self, file: Uuid, token: u64) -> Self {
        self.apply(Taken { file, token, ttl: Duration::from_secs(1) })
    }

    fn wait(self, milliseconds: u64) -> Self {
        Self { now: self.now + Duration::from_millis(milliseconds), ..self }
    }

    fn expire_after(self, milliseconds: u64) -> Self {
        self.wait(milliseconds).apply(Expired { token: TOKEN })
    }

    fn rate(self, server: u64, rate: f64) -> Self {
        self.tell(LockFact::ClockRate { server: ServerId(server), rate })
    }

    fn guard(self, believes: bool) -> Self {
        self.tell(LockFact::Guard { token: TOKEN, believes })
    }

    #[track_caller]
    fn holds(self) {
        assert_eq!(self.found, Ok(()));
    }

    #[track_caller]
    fn violates(self, property: Property, words: &str) {
        let violation = self.found.expect_err("a violation");
        assert!(violation.property == property && violation.text.contains(words), "{violation}");
    }
}

#[test]
fn only_the_holder_passes_the_fence() {
    for (event, words) in
        [(Passed { token: TOKEN }, "change"), (Renewed { token: TOKEN }, "renewal")]
    {
        Run::new().wait(5000).apply(Removed { file: Uuid::nil() }).apply(event).holds();
        Run::new().apply(Removed { file: FILE }).apply(event).violates(Property::Fencing, words);
        let successor = Run::new().expire_after(1000).take(Uuid::from_u128(2), 3);
        successor.apply(event).violates(Property::Fencing, "token 1, which holds no lock");
    }
}

#[test]
fn tokens_only_grow() {
    let second = || Run::new().take(Uuid::from_u128(2), 7);
    second().take(Uuid::from_u128(3), 8).holds();
    second().take(Uuid::from_u128(3), 7).violates(Property::Fencing, "7 was handed out before");
}

#[test]
fn the_time_counts_from_the_last_renewal() {
    Run::new().expire_after(1000).holds();
    Run::new().expire_after(999).violates(Property::NeverEarly, "999ms after its last renewal");
    let renewed = || Run::new().wait(900).apply(Renewed { token: TOKEN });
    renewed().expire_after(1000).holds();
    renewed().expire_after(999).violates(Property::NeverEarly, "its time to live is 1s");
}

#[test]
fn a_server_that_applies_an_entry_later_renews_nothing() {
    let again = LockFact::Applied { index: Index(2), events: &[Renewed { token: TOKEN }] };
    Run::new().apply(Renewed { token: TOKEN }).wait(900).tell(again).expire_after(100).holds();
}

#[test]
fn a_wrong_clock_excuses_only_what_it_has_gained() {
    let jumped = || Run::new().tell(LockFact::ClockJump { by: Duration::from_millis(300) });
    let fast = || Run::new().rate(1, 2.0).rate(2, 1.5).wait(200).rate(1, 1.0);
    let slow = || Run::new().rate(1, 0.5);
    let runs: [(&dyn Fn() -> Run, u64); 3] = [(&jumped, 700), (&fast, 400), (&slow, 1000)];
    for (run, left) in runs {
        run().expire_after(left).holds();
        run().expire_after(left - 1).violates(Property::NeverEarly, "by the fastest clock");
    }
}

#[test]
fn a_guard_gives_up_before_its_lock_expires() {
    let believes = "the guard with the token 1 believes";
    Run::new().guard(true).wait(900).guard(false).expire_after(100).holds();
    Run::new().guard(true).expire_after(1000).violates(Property::NeverEarly, believes);
    Run::new().expire_after(1000).guard(true).violates(Property::NeverEarly, believes);
    let drifting = |rate| Run::new().rate(1, rate).guard(true).expire_after(910);
    drifting(1.1).violates(Property::NeverEarly, believes);
    drifting(1.11).holds();
}

#[test]
fn nothing_is_checked_after_a_salvage() {
    let mut run = Run::new();
    run.monitor.observe(&Fact::Salvaged { server: S1 }).expect("is no violation");
    run.expire_after(1).holds();
}
