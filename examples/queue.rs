//! This program is one of three nodes of a job queue with visibility timeouts and long polling.
//!
//! Start `cargo run --example queue -- 1`, `2` and `3`. At port 8001, 8002 or 8003, `POST /jobs` adds a
//! job, `POST /take` waits for one and answers `RECEIPT BODY`, `DELETE /jobs/RECEIPT` says that it is done,
//! and `GET /ready` and `GET /taken` count. `cargo test --example queue` simulates the machine.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use axum::extract::{Path, State};
use axum::routing::{delete, get, post};
use axum::{Router, http::StatusCode};
use jangada_node::{Client, Context, Error, Machine, Node};
use serde::{Deserialize, Serialize};

/// A job that is not acknowledged in this time is handed out again.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(10);
const LONG_POLL: Duration = Duration::from_secs(20);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Queue {
    ready: VecDeque<Job>,
    /// Jobs and their deadlines, by receipt. A later receipt has no earlier deadline.
    taken: BTreeMap<u64, (Job, Duration)>,
    receipts: u64,
}

#[derive(Serialize, Deserialize)]
struct Job {
    body: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Push(String),
    Take,
    Ack(u64),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Reply {
    Done,
    Job(u64, String),
    Empty,
    Expired,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Query {
    Ready,
    Taken,
}

impl Machine for Queue {
    const NAME: &str = "queue";
    const USES_TIME: bool = true;
    type Command = Command;
    type Reply = Reply;
    type Query = Query;
    type Answer = u64;

    fn apply_with(&mut self, command: Command, context: &mut Context<Self>) -> Reply {
        match command {
            Command::Push(body) => self.ready.push_back(Job { body }),
            Command::Take => {
                let Some(job) = self.ready.pop_front() else { return Reply::Empty };
                let body = job.body.clone();
                let deadline = context.time() + VISIBILITY_TIMEOUT;
                self.receipts += 1;
                self.taken.insert(self.receipts, (job, deadline));
                context.wake_at(deadline);
                return Reply::Job(self.receipts, body);
            }
            Command::Ack(receipt) if self.taken.remove(&receipt).is_some() => {}
            Command::Ack(_) => return Reply::Expired,
        }
        Reply::Done
    }

    fn wake(&mut self, context: &mut Context<Self>) {
        while let Some(first) = self.taken.first_entry() {
            match first.get().1 {
                deadline if deadline > context.time() => return context.wake_at(deadline),
                _ => self.ready.push_back(first.remove().0),
            }
        }
    }

    fn query(&self, query: Query) -> u64 {
        match query {
            Query::Ready => self.ready.len() as u64,
            Query::Taken => self.taken.len() as u64,
        }
    }
}

type Jobs = State<Client<Queue>>;

fn respond(reply: Result<Reply, Error>) -> (StatusCode, String) {
    match reply {
        Ok(Reply::Job(receipt, body)) => (StatusCode::OK, format!("{receipt} {body}")),
        Ok(Reply::Done | Reply::Empty) => (StatusCode::NO_CONTENT, String::new()),
        Ok(Reply::Expired) => (StatusCode::GONE, "the receipt is not valid".into()),
        Err(error) if error.may_have_applied() => (StatusCode::GATEWAY_TIMEOUT, error.to_string()),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    }
}

/// Waits until a job is ready, and again if another worker was quicker.
async fn take(jobs: Jobs) -> Result<Reply, Error> {
    let deadline = tokio::time::Instant::now() + LONG_POLL;
    let is_ready = || jobs.wait_for(Query::Ready, |ready| *ready > 0);
    while let Ok(ready) = tokio::time::timeout_at(deadline, is_ready()).await {
        ready?;
        if let job @ Reply::Job(..) = jobs.propose(Command::Take).await? {
            return Ok(job);
        }
    }
    Ok(Reply::Empty)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("info"));
    let id: u64 = std::env::args().nth(1).ok_or("usage: queue 1|2|3")?.parse()?;
    let members = [1, 2, 3].map(|id| (id, format!("127.0.0.1:400{id}")));
    let builder = Node::<Queue>::builder(id, format!("data/{id}")).cluster("my-queue");
    let node = builder.members(members).start().await?;

    let push = async |jobs: Jobs, body| respond(jobs.propose(Command::Push(body)).await);
    let ack = async |jobs: Jobs, Path(it)| respond(jobs.propose(Command::Ack(it)).await);
    let count = async |jobs: Jobs, Path(query)| {
        jobs.query(query).await.map(|count| count.to_string()).map_err(|it| respond(Err(it)))
    };
    let routes = Router::new()
        .route("/jobs", post(push))
        .route("/take", post(async |jobs| respond(take(jobs).await)))
        .route("/jobs/{receipt}", delete(ack))
        .route("/{query}", get(count));
    let listener = tokio::net::TcpListener::bind(format!("127.0.0.1:800{id}")).await?;
    tokio::select! {
        served = axum::serve(listener, routes.with_state(node.client())) => Ok(served?),
        failure = node.failed() => Err(failure.to_string().into()),
    }
}

#[test]
fn survives_faults() {
    jangada_lab::Simulation::<Queue>::with_past(|rng, past| {
        let receipt = |_: &_, it: &_| if let Reply::Job(it, _) = it { Some(*it) } else { None };
        match (rng.range(0..3), past.pick(rng, receipt)) {
            (0, Some(receipt)) => Command::Ack(receipt),
            (1, _) => Command::Take,
            _ => Command::Push(rng.choose(&["", "sail", "row"]).into()),
        }
    })
    .queries(|rng| rng.choose(&[Query::Ready, Query::Taken]))
    .property("only a valid receipt ends a job", |step| match (step.command, step.reply) {
        (Command::Ack(receipt), Reply::Done) => {
            step.before.taken.get(receipt).is_some_and(|(_, deadline)| *deadline > step.time)
        }
        _ => true,
    })
    .seeds(0..4) // JANGADA_SEEDS=1000 runs more.
    .run();
}
