//! Tests clients that race for the same objects, each through its own service, while a seed decides
//! what fails.

use std::cell::RefCell;

use jangada_engine::{Order, Servers};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::{sleep, timeout};

use super::*;

const CLIENTS: usize = 3;
const ROUNDS: usize = 8;

/// A client that retries as the SDKs do, and often hangs up before the answer.
struct Racer {
    name: usize,
    service: Rc<Service>,
    rng: RefCell<ChaCha8Rng>,
    /// Attempts that ended without a clear answer.
    unclear: Cell<usize>,
}

impl Racer {
    async fn send(&self, request: Request) -> Reply {
        let id: u64 = self.rng.borrow_mut().random();
        let request = request.header("amz-sdk-invocation-id", id.to_string());
        for _ in 0..1000 {
            let limit = Duration::from_millis(1 << self.rng.borrow_mut().random_range(0..14));
            match timeout(limit, Reply::of(&self.service, request.clone())).await {
                Ok(reply) if reply.status < 500 => return reply,
                _ => self.unclear.set(self.unclear.get() + 1),
            }
        }
        panic!("the cluster does not recover");
    }

    /// Returns the locks that it has won. Adds a line to two logs in each round.
    async fn race(&self) -> Vec<usize> {
        let mut won = Vec::new();
        for round in 0..ROUNDS {
            let lock = Request::new(&format!("PUT /box/lock-{round}")).body(self.name.to_string());
            match &*self.send(lock.header("if-none-match", "*")).await.outcome() {
                "200" => won.push(round),
                outcome => assert_eq!(outcome, "412 PreconditionFailed"),
            }
            let line = format!("{}.{round}\n", self.name);
            self.add_line("swapped", "412 PreconditionFailed", &line, |put, old| {
                put.header("if-match", old.header("etag")).body(old.text() + &line)
            })
            .await;
            self.add_line("appended", "400 InvalidWriteOffset", &line, |put, old| {
                put.header("x-amz-write-offset-bytes", old.body.len().to_string()).body(&line)
            })
            .await;
        }
        won
    }

    /// Reads the log and writes it, until no other client was in between.
    async fn add_line(
        &self,
        log: &str,
        lost: &str,
        line: &str,
        write: impl Fn(Request, &Reply) -> Request,
    ) {
        let mut has_won = false;
        loop {
            let old = self.send(format!("GET /box/{log}").into()).await;
            assert_eq!(old.text().matches(line).count(), usize::from(has_won), "{log}: {line}");
            if has_won {
                return;
            }
            let outcome = self.send(write(format!("PUT /box/{log}").into(), &old)).await.outcome();
            has_won = outcome == "200";
            assert!(has_won || outcome == lost, "{outcome}");
        }
    }
}

async fn disturb(sandbox: &Sandbox, mut rng: ChaCha8Rng) {
    loop {
        let latency = Duration::from_millis(10);
        let jitter = Duration::from_millis(10);
        let delay = Order::Delay { from: Servers::All, to: Servers::All, latency, jitter };
        sandbox.order(delay).await.unwrap();
        let Some(leader) = sandbox.wait_for_leader(Duration::from_secs(60)).await else { continue };
        sleep(Duration::from_millis(rng.random_range(0..400))).await;
        let from = Servers::All;
        let to = Servers::All;
        let (fault, repair) = match rng.random_range(0..4) {
            0 => (Order::Crash(leader.into()), Order::Recover(leader.into())),
            1 => (Order::Pause(leader.into()), Order::Resume(leader.into())),
            2 => (Order::Cut { from: leader.into(), to }, Order::Heal),
            _ => (Order::Loss { from, to, probability: 0.3 }, Order::Heal),
        };
        sandbox.order(fault).await.unwrap();
        sleep(Duration::from_millis(rng.random_range(0..3000))).await;
        sandbox.order(repair).await.unwrap();
    }
}

/// `JANGADA_S3_SEEDS` sets the number of seeds.
#[test]
fn one_writer_wins_and_no_acknowledged_write_is_lost_or_doubled() {
    let seeds = std::env::var("JANGADA_S3_SEEDS").map_or(6, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        println!("seed {seed}");
        with_seed(seed, async |rig| {
            rig.put("swapped", "").await;
            rig.put("appended", "").await;
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let racers: [_; CLIENTS] = std::array::from_fn(|name| {
                let rng = ChaCha8Rng::seed_from_u64(rng.random()).into();
                Racer { name, service: serve(rig.sandbox.client()).1, rng, unclear: Cell::new(0) }
            });
            let racing =
                async { tokio::join!(racers[0].race(), racers[1].race(), racers[2].race()) };
            let won: [_; CLIENTS] = tokio::select! {
                biased;
                () = disturb(&rig.sandbox, rng) => unreachable!(),
                won = racing => won.into(),
            };
            assert!(racers.iter().all(|racer| racer.unclear.get() > 0), "nothing was retried");
            for round in 0..ROUNDS {
                let winners: Vec<_> = (0..CLIENTS).filter(|&it| won[it].contains(&round)).collect();
                let holder = racers[0].send(format!("GET /box/lock-{round}").into()).await;
                assert_eq!(winners, [holder.text().parse::<usize>().unwrap()]);
            }
            for log in ["swapped", "appended"] {
                let text = racers[0].send(format!("GET /box/{log}").into()).await.text();
                let mut lines: Vec<_> = text.lines().collect();
                lines.sort_unstable();
                let all =
                    (0..CLIENTS).flat_map(|name| (0..ROUNDS).map(move |it| format!("{name}.{it}")));
                assert_eq!(lines, all.collect::<Vec<_>>());
            }
        });
    }
}

#[test]
fn an_election_is_waited_for_and_no_quorum_is_no_verdict() {
    with_rig(async |rig| {
        let create = |key| Request::new(&format!("PUT /box/{key}")).header("if-none-match", "*");
        rig.sandbox.order(Order::Crash(Servers::Leader)).await.unwrap();
        rig.ok(create("a")).await;
        rig.sandbox.order(Order::Crash(Servers::Followers)).await.unwrap();
        for request in [create("a"), create("b"), "GET /box/a".into(), "GET /box".into()] {
            assert_eq!(rig.error(request).await, "503 ServiceUnavailable");
        }
    });
}

#[test]
fn an_outage_does_not_deny_a_writer_the_bucket_that_exists() {
    with_rig(async |rig| {
        rig.add_key("USER", &[("box", Access::Write)]).await;
        let latency = Duration::from_millis(20);
        let jitter = Duration::ZERO;
        let delay = Order::Delay { from: Servers::All, to: Servers::All, latency, jitter };
        rig.sandbox.order(delay).await.unwrap();
        rig.host.rounds.set(0);
        let crashing = async {
            // The first round is refused, and the second looks for the bucket.
            while rig.host.rounds.get() < 2 {
                sleep(Duration::from_millis(1)).await;
            }
            rig.sandbox.order(Order::Crash(Servers::All)).await.unwrap();
        };
        let creating = rig.error(Request::new("PUT /box").by("USER"));
        assert_eq!(tokio::join!(creating, crashing).0, "503 ServiceUnavailable");
    });
}
