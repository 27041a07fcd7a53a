//! The simulated users of the HTTP API: programs with the production client, and people with curl.
//!
//! Both kinds make the same [changes](change). The effects and refusals of those changes are
//! modelled from the manual, independently of the server's code. Every call is checked against the
//! *history*, the sequence of states that the committed log has produced.
//!
//! Each `pub(crate)` function here is an activity that a simulated run can start. The child modules
//! add the methods of `User` for each kind of request.

mod change;
mod client;
mod curl;
mod everything;
mod fetch;
mod generate;
mod lists;
mod mistakes;
mod outcome;
mod reads;
mod uploads;

use std::cell::Cell;
use std::time::Duration;

use jangada_client::Client;
use serde_json::Value;
use tokio::time::sleep;
use tokio::try_join;

use self::change::Change;
use self::curl::Answered;
pub(crate) use self::everything::{delete_everything, read_everything};
use self::outcome::Outcome;
use crate::cluster::Cluster;
use crate::network::{CLIENTS, Effect, Hosts};
use crate::random::Rng;
use crate::violation::Check;

/// How long a user keeps starting new calls.
const STAY: Duration = Duration::from_secs(10);

/// How a user sends its requests.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tool {
    /// The production client, which retries by itself.
    Client,
    /// Raw HTTP requests.
    Curl,
}

/// One simulated user, who makes one call after the other.
struct User<'a> {
    cluster: &'a Cluster,
    rng: &'a mut Rng,
    /// How the user makes its changes.
    tool: Tool,
    client: Client,
    /// The answered requests with an idempotency key, which the user repeats later.
    answered: Vec<Answered>,
    /// The file name that the user last used, and is likely to use again.
    last_name: Option<String>,
    /// The user's deadline, measured from the start of the run. No new call begins after it.
    leaves_at: Duration,
    /// The oldest log index whose state a stale read may see. It is 0, which allows any state,
    /// unless the user reads from a server that is known to have caught up.
    oldest: u64,
    /// Whether the faults were over and the cluster was healthy when the current call began.
    began_healed: Cell<bool>,
}

/// Changes and reads files with the real client.
pub(crate) async fn client_user(cluster: &Cluster, rng: &mut Rng) -> Check {
    let mut user = User::new(cluster, rng, Tool::Client);
    while user.goes_on().await {
        match user.rng.below(10) {
            0..6 => user.change_anything().await?,
            6..8 => user.download_anything().await?,
            8 => user.stat().await?,
            _ => user.list_with_client().await?,
        }
    }
    Ok(())
}

/// Changes and reads files with raw requests, and repeats some of them later.
pub(crate) async fn curl_user(cluster: &Cluster, rng: &mut Rng) -> Check {
    let mut user = User::new(cluster, rng, Tool::Curl);
    while user.goes_on().await {
        match user.rng.below(10) {
            0..5 => user.change_anything().await?,
            5..9 => user.fetch().await?,
            _ if user.rng.chance(0.25) => user.list_locks().await?,
            _ => user.list_in_pages().await?,
        }
    }
    user.repeat_requests().await
}

/// Uploads a file in parts, step by step or with one call of the client.
pub(crate) async fn uploader(cluster: &Cluster, rng: &mut Rng) -> Check {
    let tool = *rng.pick(&[Tool::Client, Tool::Curl]);
    let mut user = User::new(cluster, rng, tool);
    if tool == Tool::Client && user.rng.chance(0.3) {
        return user.put_in_parts().await;
    }
    user.upload_step_by_step().await?;
    user.repeat_requests().await
}

/// Runs three users at once, while the network keeps resetting connections during the servers'
/// responses.
pub(crate) async fn lose_answers(cluster: &Cluster, rng: &mut Rng) -> Check {
    // The number is the probability of a reset. The fault lasts until `_fault` is dropped.
    let effect = Effect::Reset(*rng.pick(&[0.1, 0.3, 0.6]));
    let _fault = cluster.network.one_way(Hosts::SERVERS, Hosts::only(CLIENTS), effect);
    let curl_rng = &mut rng.fork();
    let upload_rng = &mut rng.fork();
    try_join!(
        client_user(cluster, rng),
        curl_user(cluster, curl_rng),
        uploader(cluster, upload_rng)
    )?;
    Ok(())
}

/// Sends invalid requests, which must be refused, and requests general pages such as `/metrics`,
/// which must be served.
pub(crate) async fn blunderer(cluster: &Cluster, rng: &mut Rng) -> Check {
    let mut user = User::new(cluster, rng, Tool::Curl);
    while user.goes_on().await {
        if user.rng.chance(0.7) { user.blunder().await? } else { user.browse().await? }
    }
    Ok(())
}

impl<'a> User<'a> {
    fn new(cluster: &'a Cluster, rng: &'a mut Rng, tool: Tool) -> Self {
        let timeout = Duration::from_secs(*rng.pick(&[1, 3, 10, 10]));
        let client = cluster.client(rng).with_timeout(timeout);
        Self {
            cluster,
            rng,
            tool,
            client,
            answered: Vec::new(),
            last_name: None,
            leaves_at: cluster.now() + STAY,
            oldest: 0,
            began_healed: Cell::default(),
        }
    }

    /// Pauses between two calls. Returns whether the user makes another call.
    async fn goes_on(&mut self) -> bool {
        let longest_ms = *self.rng.pick(&[1, 50, 800]);
        sleep(self.rng.millis(0..longest_ms)).await;
        self.has_time() && self.rng.chance(0.95)
    }

    fn has_time(&self) -> bool {
        self.cluster.now() < self.leaves_at
    }

    async fn change_anything(&mut self) -> Check {
        let change = self.random_change();
        self.make(&change).await.map(drop)
    }

    /// Makes a change, and checks its outcome against the history. The outer error is a violation.
    /// The inner result is the JSON response, or a legitimate failure of the call.
    async fn make(&mut self, change: &Change) -> Check<Outcome<Value>> {
        let call = self.begin(change);
        let outcome = match self.tool {
            Tool::Client => self.change_with_client(change).await?,
            Tool::Curl => self.change_with_curl(change).await?,
        };
        self.note(&call, &outcome);
        change.account(&call, &outcome)?;
        Ok(outcome)
    }
}
