//! These tests simulate a job queue with visibility timeouts. Its receipts cannot be guessed, so
//! the generators must take them from earlier replies.

use jangada_files::internal::checksum::mix;
use jangada_machine::Context;

use super::*;

/// A receipt still counts when its job has become visible again.
const TAKES_EXPIRED: u8 = 1;
/// A job that is taken can be acknowledged with the receipt of any other that is.
const TAKES_WRONG: u8 = 2;
/// `wake` does not ask for the next alarm.
const FORGETS_THE_ALARM: u8 = 3;
/// No bug: it asks to be woken every few milliseconds.
const RESTLESS: u8 = 4;

const VISIBILITY: Duration = Duration::from_secs(30);

#[derive(Default, Serialize, Deserialize)]
struct Queue<const BUG: u8> {
    jobs: BTreeMap<u64, Job>,
    pushed: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Job {
    receipt: Option<u64>,
    hidden_until: Option<Duration>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Push,
    Take,
    Ack { job: u64, receipt: String },
}

#[derive(Serialize, Deserialize)]
enum Refusal {
    Empty,
    NoSuchJob,
    BadReceipt,
}

type Reply = Result<Option<(u64, u64)>, Refusal>;

impl<const BUG: u8> Machine for Queue<BUG> {
    const NAME: &str = "queue";
    const USES_TIME: bool = true;
    type Command = Command;
    type Reply = Reply;
    type Query = u64;
    type Answer = bool;

    fn apply_with(&mut self, command: Command, context: &mut Context<Self>) -> Reply {
        match command {
            Command::Push => {
                self.pushed += 1;
                self.jobs.insert(self.pushed, Job::default());
                Ok(None)
            }
            Command::Take => {
                let visible = self.jobs.iter_mut().find(|(_, job)| job.hidden_until.is_none());
                let (id, job) = visible.ok_or(Refusal::Empty)?;
                let now = context.time();
                let receipt = mix(mix(context.index(), now.as_millis() as u64), self.pushed);
                *job = Job { receipt: Some(receipt), hidden_until: Some(now + VISIBILITY) };
                context.wake_at(if BUG == RESTLESS { now } else { now + VISIBILITY });
                Ok(Some((*id, receipt)))
            }
            Command::Ack { job: id, receipt } => {
                let job = self.jobs.get(&id).ok_or(Refusal::NoSuchJob)?;
                let fits = |job: &Job| job.receipt.is_some_and(|it| receipt == format!("{it:x}"));
                let fits_any = job.receipt.is_some() && self.jobs.values().any(fits);
                if !(fits(job) || BUG == TAKES_WRONG && fits_any) {
                    return Err(Refusal::BadReceipt);
                }
                self.jobs.remove(&id);
                Ok(None)
            }
        }
    }

    fn wake(&mut self, context: &mut Context<Self>) {
        for job in self.jobs.values_mut() {
            match job.hidden_until {
                Some(time) if time <= context.time() => {
                    job.hidden_until = None;
                    job.receipt.take_if(|_| BUG != TAKES_EXPIRED);
                }
                Some(time) if BUG != FORGETS_THE_ALARM => context.wake_at(time),
                _ => {}
            }
        }
        if BUG == RESTLESS {
            context.wake_at(context.time() + Duration::from_millis(20));
        }
    }

    fn query(&self, job: u64) -> bool {
        self.jobs.contains_key(&job)
    }
}

fn taken(_: &Command, reply: &Reply) -> Option<(u64, u64)> {
    *reply.as_ref().ok()?
}

/// The receipt is derived from a reply, and is not equal to any part of it.
fn ack(job: u64, receipt: u64) -> Command {
    Command::Ack { job, receipt: format!("{receipt:x}") }
}

fn queue<const BUG: u8>() -> Simulation<Queue<BUG>> {
    Simulation::<Queue<BUG>>::with_past(|rng, past| {
        match (rng.range(0..8), past.pick(rng, taken), past.pick(rng, taken)) {
            (0..2, Some((job, receipt)), _) | (2, Some((job, _)), Some((_, receipt))) => {
                ack(job, receipt)
            }
            (0..6, ..) => Command::Take,
            _ => Command::Push,
        }
    })
    .queries_with_past(|rng, past| past.pick(rng, taken).map_or(0, |(job, _)| job))
    .property("only a valid receipt is taken", |step| match (step.command, step.reply) {
        (Command::Ack { job: id, receipt }, Ok(_)) => {
            let job = &step.before.jobs[id];
            job.receipt.is_some_and(|it| *receipt == format!("{it:x}"))
                && job.hidden_until > Some(step.time)
                && !step.after.jobs.contains_key(id)
        }
        _ => true,
    })
    .property("no job is hidden for too long", |step| {
        step.before.jobs.values().all(|job| job.hidden_until.is_none_or(|it| it > step.time))
    })
}

#[test]
fn correct_queue_passes_and_reaches_everything() {
    let coverage = queue::<CORRECT>().coverage().unwrap();
    println!("{coverage}");
    assert_eq!(coverage.warnings(), [""; 0]);
    for reply in ["Ok(None)", "Err(BadReceipt)", "Err(NoSuchJob)"] {
        assert!(coverage.count("Ack", reply) > 10, "{coverage}");
    }
    assert!(coverage.wakes() > SEEDS.end && coverage.tally().reads > 100, "{coverage}");
    assert_has(&coverage.to_string(), &["`queue` passes", " alarms\n    Ack: ", " Ok(Some)"]);
}

#[test]
fn finds_that_an_expired_receipt_is_taken() {
    let report = find_in(&queue::<TAKES_EXPIRED>(), &queue::<CORRECT>());
    let parts = ["the property \"only a valid receipt is taken\" is broken", "clock-jump all +"];
    assert_has(&report, &parts);
    assert_has(&report, &["shrunk to 4 orders", "`propose {\"Ack\":{\"job\":1,"]);
}

#[test]
fn finds_that_a_wrong_receipt_is_taken() {
    let report = find_in(&queue::<TAKES_WRONG>(), &queue::<CORRECT>());
    assert_has(&report, &["\"only a valid receipt is taken\" is broken", "shrunk to 5 orders"]);
}

#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn finds_an_alarm_that_is_not_set_again() {
    let report = find_in(&queue::<FORGETS_THE_ALARM>(), &queue::<CORRECT>());
    assert_has(&report, &["\"no job is hidden for too long\" is broken"]);
}

#[test]
fn machine_that_keeps_waking_passes() {
    let coverage = queue::<RESTLESS>().seeds(0..3).coverage().unwrap();
    assert!(coverage.wakes() > 200, "{coverage}");
}

#[test]
fn warns_of_receipts_that_meet_no_job() {
    let guess = |rng: &mut Random| match rng.range(0..3) {
        0 => ack(rng.range(1..9), rng.range(0..u64::MAX)),
        1 => Command::Take,
        _ => Command::Push,
    };
    let coverage = Simulation::<Queue<TAKES_EXPIRED>>::new(guess).seeds(0..2).coverage().unwrap();
    assert_has(
        &coverage.warnings().join("\n"),
        &["`Ack` was proposed ", "never changed", "with_past"],
    );

    let coverage = Simulation::<Queue<CORRECT>>::new(|_| Command::Push).seeds(0..1).coverage();
    let replies = "`Ok(Some)` or `Err(Empty)` or `Err(NoSuchJob)` or `Err(BadReceipt)`";
    let expected = ["no command was `Take` or `Ack`".to_owned(), format!("no reply was {replies}")];
    assert_eq!(coverage.unwrap().warnings(), expected);
}

/// Without faults, a command is logged soon after it is drawn, unless the clocks jump in between.
#[test]
fn generators_see_the_clock_of_the_machine() {
    #[derive(Default, Serialize, Deserialize)]
    struct Clock;
    impl Machine for Clock {
        const NAME: &str = "clock";
        const USES_TIME: bool = true;
        type Command = Duration;
        type Reply = (Duration, u64);
        type Query = ();
        type Answer = ();
        fn apply_with(&mut self, _: Duration, context: &mut Context<Self>) -> (Duration, u64) {
            (context.time(), context.index())
        }
        fn query(&self, (): ()) {}
    }
    let on_time = Arc::new(Mutex::new([0; 2]));
    let counted = on_time.clone();
    let simulation = Simulation::<Clock>::with_past(|_, past| {
        assert!(past.calls().iter().all(|call| (call.time, call.index) == call.reply));
        past.time()
    });
    let simulation = simulation.property("it is not early", move |step| {
        lock(&counted)[usize::from(step.time < *step.command + Duration::from_millis(100))] += 1;
        *step.command <= step.time && (step.time, step.index) == *step.reply
    });
    simulation.profile(Profile::Calm).servers(1).seeds(0..4).check().unwrap();
    let [late, on_time] = *lock(&on_time);
    assert!(on_time > 4 * late && on_time > 100, "{on_time} {late}");
}

#[test]
fn overdue_alarm_is_a_failure() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("alarm.jangada");
    let check = |fault| {
        let lines = "propose Push\npropose Take\nclock-jump all +1min";
        fs::write(&file, format!("servers 1\n{lines}\n{fault}\nexpect woken")).unwrap();
        queue::<CORRECT>().check_file(&file, None).unwrap()
    };
    assert_eq!(check("").unwrap().wakes(), 1);
    assert_has(&check("disk 1 stall").unwrap_err().to_string(), &["the alarm is overdue by 35."]);
}

#[test]
#[should_panic = "cannot simulate `queue`: a generator panics: index out of bounds"]
fn panic_of_a_generator_is_not_blamed_on_the_machine() {
    Simulation::<Queue<CORRECT>>::with_past(|_, past| ack(past.calls()[0].index, 0))
        .seeds(0..1)
        .run();
}

/// The follower is always some alarms behind its leader.
#[test]
fn slow_follower_catches_up_with_all_but_the_latest_alarms() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("restless.jangada");
    let text = "servers 3\npropose Push\npropose Take\nlet slow = follower\n\
                delay leader -> $slow 80ms\nwait 1s\nexpect caught-up all within 1s";
    fs::write(&file, text).unwrap();
    assert!(queue::<RESTLESS>().check_file(&file, None).unwrap().unwrap().wakes() > 20);
}
