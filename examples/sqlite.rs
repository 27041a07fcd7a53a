//! A bank as an HTTP service, on a SQLite database that three nodes replicate. `docs/sqlite.md`
//! explains it, and shows how to deploy, migrate, back up and restore it.
//!
//! Run `cargo run --features sqlite --example sqlite -- N` for each N from 1 to 3.
//! `cargo test --features sqlite --example sqlite` simulates it.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use jangada_node::Node;
use jangada_node::sqlite::{Database, Error, Schema, Sqlite, Statement, sql};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

struct Bank;

impl Schema for Bank {
    const NAME: &str = "bank";
    /// Append a migration, deploy it, and run `jangada upgrade --raise`.
    const MIGRATIONS: &[&str] = &[
        // `randomblob` and `CURRENT_TIMESTAMP` have the same value on every node.
        "CREATE TABLE accounts (
            id INTEGER PRIMARY KEY,
            owner TEXT NOT NULL,
            balance INTEGER NOT NULL CHECK (balance >= 0),
            number TEXT NOT NULL DEFAULT (hex(randomblob(8))),
            opened TEXT NOT NULL DEFAULT CURRENT_TIMESTAMP
        ) STRICT",
        // This one is refused for as long as an owner has two accounts.
        "CREATE UNIQUE INDEX one_account_each ON accounts (owner)",
    ];
}

#[derive(Serialize, Deserialize)]
struct Account {
    id: i64,
    owner: String,
    balance: i64,
    number: String,
    opened: String,
}

#[derive(Deserialize)]
struct Transfer {
    from: i64,
    to: i64,
    amount: u32,
}

fn open_account(owner: &str) -> Statement {
    sql("INSERT INTO accounts (owner, balance) VALUES (?, 100) RETURNING *").bind(owner)
}

/// Both updates take effect, or neither: an overdraft or an unknown account fails the transaction.
fn transfer(Transfer { from, to, amount }: Transfer) -> Vec<Statement> {
    let add = || sql("UPDATE accounts SET balance = balance + ? WHERE id = ?").must_change(1);
    vec![add().bind(-i64::from(amount)).bind(from), add().bind(amount).bind(to)]
}

type Response<T> = Result<Json<T>, (StatusCode, String)>;

fn respond<T>(result: Result<T, Error>) -> Response<T> {
    result.map(Json).map_err(|error| {
        let status = match &error {
            Error::Sql(error) if error.is_constraint() => StatusCode::CONFLICT,
            Error::Cluster(error) if error.may_have_applied() => StatusCode::GATEWAY_TIMEOUT,
            Error::Cluster(_) => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        (status, error.to_string())
    })
}

fn routes<S: Schema>() -> Router<Database<S>> {
    type Db<S> = State<Database<S>>;
    let open = async |db: Db<S>, Path(owner): Path<String>| {
        respond(db.execute(open_account(&owner)).await.and_then(|it| it.decode::<Account>()))
    };
    let find = async |db: Db<S>, Path(owner): Path<String>| {
        let rows = db.query(sql("SELECT * FROM accounts WHERE owner = ?").bind(owner)).await;
        respond(rows.and_then(|it| it.decode::<Account>()))
    };
    let pay = async |db: Db<S>, Json(it)| respond(db.transaction(transfer(it)).await.map(drop));
    // A query that turns out to be slow moves to a thread of its own, so transfers do not wait.
    let totals = async |db: Db<S>| {
        let rows = db.query(sql("SELECT count(*), total(balance) FROM accounts")).await;
        respond(rows.and_then(|it| it.decode::<(i64, f64)>()))
    };
    Router::new()
        .route("/accounts/{owner}", post(open).get(find))
        .route("/transfers", post(pay))
        .route("/totals", get(totals))
}

/// Serves HTTP until the node fails or the process gets SIGTERM.
async fn serve<S: Schema>(
    node: Node<Sqlite<S>>,
    listener: TcpListener,
) -> Result<(), Box<dyn std::error::Error>> {
    let service = routes().with_state(Database::new(node.client()));
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        served = axum::serve(listener, service) => Ok(served?),
        failure = node.failed() => Err(failure.to_string().into()),
        _ = terminate.recv() => Ok(node.stop().await?),
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("info"));
    let id: u64 = std::env::args().nth(1).ok_or("usage: sqlite 1|2|3")?.parse()?;
    let members = [1, 2, 3].map(|id| (id, format!("127.0.0.1:400{id}")));
    let builder = Node::<Sqlite<Bank>>::builder(id, format!("data/{id}")).cluster("my-bank");
    let node = builder.members(members).start().await?;
    serve(node, TcpListener::bind(format!("127.0.0.1:800{id}")).await?).await
}

#[test]
fn survives_faults() {
    jangada_lab::Simulation::<Sqlite<Bank>>::new(|rng| {
        let from = rng.range(1..5);
        let to = rng.range(1..5);
        if rng.chance(0.3) {
            vec![open_account(rng.choose(&["ada", "bob", "cyd"]))]
        } else {
            transfer(Transfer { from, to, amount: rng.range(1..150) })
        }
    })
    .queries(|_| sql("SELECT * FROM accounts ORDER BY id"))
    .invariant("transfers create no money", |bank| {
        let wrong = sql("SELECT count(*) FROM accounts HAVING total(balance) != 100 * count(*)");
        jangada_node::DiskMachine::query(bank, wrong).unwrap().unwrap().rows.is_empty()
    })
    .seeds(0..4) // JANGADA_SEEDS=1000 runs more.
    .run();
}

#[cfg(test)]
#[path = "sqlite/drill.rs"]
mod drill;
