//! These tests check that a machine gets its time from the leader, and is woken when its alarm is
//! due.

use std::time::Duration;

use jangada_engine::{ClockKind, Order, Sandbox, SandboxOptions, Servers, run};

use super::*;
use crate::{Client, Context, state_machine};

/// Rings for each command after as many seconds as that says, and notes how late it is.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Bell {
    due: Vec<Duration>,
    late: Vec<Duration>,
}

impl Machine for Bell {
    const NAME: &str = "bell";
    const USES_TIME: bool = true;
    type Command = u64;
    /// The time in seconds, the index, and how often it has rung.
    type Reply = (u64, u64, usize);
    type Query = ();
    type Answer = Vec<Duration>;

    fn apply_with(&mut self, seconds: u64, context: &mut Context<Self>) -> Self::Reply {
        let due = context.time() + Duration::from_secs(seconds);
        self.due.push(due);
        context.wake_at(due);
        (context.time().as_secs(), context.index(), self.late.len())
    }

    fn wake(&mut self, context: &mut Context<Self>) {
        let now = context.time();
        self.late.extend(self.due.extract_if(.., |due| *due <= now).map(|due| now - due));
        for due in &self.due {
            context.wake_at(*due);
        }
    }

    fn query(&self, (): ()) -> Vec<Duration> {
        self.late.clone()
    }
}

pub(super) fn ring_after(serial: u64, seconds: u64) -> Bytes {
    wire::request(1, serial, [Item::Value(&value::encode(&seconds).unwrap())].into_iter())
}

#[test]
fn time_never_goes_back_and_a_due_alarm_precedes_the_command() {
    let mut copy = Replica::of::<Bell>();
    let mut reply = |serial, clock| {
        copy.seconds = clock;
        let outcome = copy.apply(&copy.rewrite(ring_after(serial, 10)));
        copy = copy.restored(&copy.chunks()).unwrap();
        only_reply::<(u64, u64, usize)>(&outcome)
    };
    let replies = [reply(1, 100), reply(2, 50), reply(3, 109), reply(4, 110)];
    assert_eq!(replies, [(100, 2, 0), (100, 3, 0), (109, 4, 0), (110, 5, 2)]);
}

#[test]
fn a_client_cannot_choose_the_time() {
    let copy = Replica::of::<Bell>();
    assert_eq!(copy.rewrite(wire::timed(u64::MAX, &ring_after(1, 1))), Bytes::new());
}

#[test]
fn an_idle_cluster_wakes_its_machine_once_and_on_time_whoever_leads() {
    run(ClockKind::Virtual, async {
        let options = SandboxOptions::default().with_state_machine(state_machine::<Bell>);
        let sandbox = Sandbox::start(options).unwrap();
        let bell = Client::<Bell>::of_sandbox(&sandbox);
        for seconds in [60, 5, 30] {
            bell.propose(seconds).await.unwrap();
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(bell.query(()).await.unwrap().len(), 1);
        sandbox.order(Order::Crash(Servers::Leader)).await.unwrap();
        tokio::time::sleep(Duration::from_secs(600)).await;
        let late = bell.query(()).await.unwrap();
        assert!(late.len() == 3 && late.iter().all(|it| it.as_millis() < 5), "{late:?}");
        let (_, index, _) = bell.propose(1).await.unwrap();
        assert!(index < 15, "the log has {index} entries");
    })
    .unwrap();
}
