//! The calls with which an operator manages a cluster: its status, its members, leadership
//! transfers, and snapshots.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Mutex;

use easy_ext::ext;
use serde_json::json;

use super::DEFAULT_ENDPOINTS;
use super::call::Client;
use super::concurrent::{for_each_index, locked};
use super::endpoint::Endpoint;
use super::error::Error;
use super::{ChangeMembers, Status};
use crate::call::request::{Media, Request, with_query};

impl Client {
    /// Asks each configured server once, and returns its status or the error.
    pub async fn statuses(&self) -> Vec<(Endpoint, Result<Status, Error>)> {
        self.ask_all(|endpoint| async move {
            self.call_once(&endpoint, Request::get(CLUSTER)).await?.json()
        })
        .await
    }

    /// Returns the status of the cluster as its leader sees it, or as another server does if the
    /// leader cannot be reached.
    pub async fn status(&self) -> Result<Status, Error> {
        let answer = self.call(Request::get(CLUSTER)).await?;
        let mut source = answer.endpoint.clone();
        let mut status: Status = answer.json()?;
        if status.leader.is_none() {
            // This server may be partitioned, or have been removed long ago. Ask all servers. Among
            // those that know a leader, take the one with the highest term.
            let others = self.statuses().await.into_iter();
            let others = others.filter_map(|(endpoint, status)| Some((endpoint, status.ok()?)));
            let with_leader = others.filter(|(_, status)| status.leader.is_some());
            if let Some(latest) = with_leader.max_by_key(|(_, status)| status.term) {
                (source, status) = latest;
            }
        }

        // If a follower has answered, prefer the leader's view. `sibling` builds the leader's
        // endpoint from its address, unless the client reaches the cluster through a proxy.
        if status.leader != Some(status.id)
            && let Some(address) = &status.leader_address
            && let Some(leader) = source.sibling(address)
            && let Ok(answer) = self.call_once(&leader, Request::get(CLUSTER)).await
            && let Ok(leader_status) = answer.json()
        {
            return Ok(leader_status);
        }
        Ok(status)
    }

    /// Changes the members. Completes when the leader has begun the change.
    pub async fn change_members(&self, change: &ChangeMembers) -> Result<(), Error> {
        self.call(Request::unkeyed("/v1/cluster/members").json(change)).await?.without_content()
    }

    /// Transfers leadership to the server with the ID `to`. With `None`, the leader picks the best
    /// successor. Completes when the leader has begun the transfer.
    pub async fn transfer(&self, to: Option<u64>) -> Result<(), Error> {
        self.call(Request::unkeyed("/v1/cluster/transfer").json(&json!({ "to": to })))
            .await?
            .without_content()
    }

    /// Injects a fault into the server that answers first. `order` is a console command. The
    /// request is refused unless that server was started with `--chaos`.
    pub async fn inject_fault(&self, order: &str) -> Result<(), Error> {
        self.call(Request::unkeyed("/v1/chaos").text(order)).await?.without_content()
    }

    /// Asks the cluster to explain an event. `question` has the syntax of the console's `why`.
    ///
    /// # Errors
    /// See [`Error`]. Refused if the server has no record of the event.
    pub async fn why(&self, question: &str) -> Result<String, Error> {
        let query = with_query("/v1/cluster/why", &[("q", Some(question.to_owned()))]);
        Ok(self.call(Request::read(Media::Text, query)).await?.text())
    }

    /// Makes each configured server take a snapshot.
    pub async fn snapshots(&self) -> Vec<(Endpoint, Result<(), Error>)> {
        self.ask_all(|endpoint| async move {
            let request = Request::idempotent("/v1/cluster/snapshot");
            self.call_once(&endpoint, request).await?.without_content()
        })
        .await
    }

    /// Calls `ask` for each configured server, and returns the results in the order of the
    /// endpoints. Several calls run concurrently, because some servers may hang.
    pub(super) async fn ask_all<T, F: Future<Output = Result<T, Error>>>(
        &self,
        ask: impl Fn(Endpoint) -> F,
    ) -> Vec<(Endpoint, Result<T, Error>)> {
        let answers = Mutex::new(BTreeMap::new());
        let asking = for_each_index(self.endpoints().len(), async |index| {
            let endpoint = &self.endpoints()[index];
            let answer = ask(endpoint.clone()).await;
            locked(&answers).insert(index, (endpoint.clone(), answer));
            Ok::<(), Infallible>(())
        });
        let Ok(()) = asking.await;
        std::mem::take(&mut *locked(&answers)).into_values().collect()
    }
}

/// Methods of [`Client`] for jangada's own crates. They are not part of the public API.
#[ext(ClientHealthExt)]
pub impl Client {
    /// Asks each endpoint once whether it is ready, and returns those that are not. An endpoint may
    /// be an S3 port.
    ///
    /// The default endpoints are only guesses at where servers run. If the client uses them and at
    /// least one responds, the endpoints that do not respond are not reported.
    async fn unready_endpoints(&self) -> Vec<(Endpoint, Error)> {
        let ask =
            |endpoint| async move { self.call_once(&endpoint, Request::get("/readyz")).await };
        let mut answers = self.ask_all(ask).await;

        // With the default endpoints, ignore those where no server runs, unless none has responded.
        let has_responded = |it: &Result<_, Error>| matches!(it, Ok(_) | Err(Error::Refused(_)));
        let uses_defaults = answers
            .iter()
            .map(|(endpoint, _)| endpoint.to_string())
            .eq(DEFAULT_ENDPOINTS.split(','));
        if uses_defaults && answers.iter().any(|(_, answer)| has_responded(answer)) {
            answers.retain(|(_, answer)| has_responded(answer));
        }
        answers
            .into_iter()
            .filter_map(|(endpoint, answer)| Some((endpoint, answer.err()?)))
            .collect()
    }
}

pub(super) const CLUSTER: &str = "/v1/cluster";
