//! Simulates a web page that reads a watch as an `EventSource` does, and resumes it with
//! `Last-Event-ID`.
//!
//! An `Audit` compares the reported changes with the committed log. In addition, the page checks
//! that a server does not stall a watch. Unlike a program that uses the production client, the page
//! knows which server it listens to. When no bytes arrive for a while, the page *probes* that
//! server with `GET /readyz`. If the probes get no response, the network may just be slow. But if
//! the server answers the probes and still does not send what it owes, the server is at fault.
//!
//! A server owes the page three things:
//!
//! - an event ID soon after the watch opens, without which the page could not resume the watch
//! - every committed change
//! - the end of the stream if the server stays unready, so that the page moves to another server

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::Request;
use jangada_client::internal::ResponseBody;
use serde_json::Value;
use tokio::time::{sleep, timeout};
use tokio::try_join;

use super::{Audit, random_prefix, random_start};
use crate::cluster::machine::Machine;
use crate::cluster::{Cluster, Port};
use crate::random::Rng;
use crate::setup::READ_TOKEN;
use crate::users::names::escape;
use crate::violation::{Check, Violation, ensure};

/// The page probes the server whenever the stream has delivered no bytes for this long.
const IDLE_TIMEOUT: Duration = Duration::from_millis(500);
/// How many probes in a row a server may answer before it has sent the first event ID of a watch.
const PROBES_WITHOUT_ID: usize = 2;
/// How many probes in a row a server may answer while a committed change is unreported.
///
/// A server that no longer receives changes notices that within 6 s, and must then end the watch.
/// 20 probes, one for each `IDLE_TIMEOUT`, take at least 10 s, which leaves a margin.
const PROBES_BEHIND: usize = 20;
/// How long a server may be unready with a watch still open. An unready server must end its watches
/// within two seconds, and the rest is a margin.
const LONG_UNREADY: Duration = Duration::from_millis(2500);
/// The interval between probes of an unready server, which is short enough not to miss a moment of
/// readiness. It is also the timeout of a probe.
const TICK: Duration = Duration::from_millis(40);

/// What the probes have found since the last bytes of a watch.
#[derive(Default)]
struct Probes {
    /// How many probes in a row the server has answered while an ID or a change was overdue.
    answered: usize,
    /// Whether the server has stayed unready for longer than `LONG_UNREADY`.
    was_long_unready: bool,
}

struct Page<'a> {
    cluster: &'a Cluster,
    prefix: String,
    /// The index after which the next connection continues, once that is known.
    position: Option<u64>,
    last_event_id: Option<String>,
    /// When the page is closed.
    end: Duration,
}

/// Opens the page in three tabs, so that a fault of one server is likely to affect a watch.
pub(crate) async fn page(cluster: &Cluster, rng: &mut Rng) -> Check {
    let second = &mut rng.fork();
    let third = &mut rng.fork();
    try_join!(biased; tab(cluster, rng), tab(cluster, second), tab(cluster, third)).map(drop)
}

/// Listens for some seconds, and reconnects to a random server whenever the stream ends.
async fn tab(cluster: &Cluster, rng: &mut Rng) -> Check {
    let prefix = random_prefix(rng);
    let position = random_start(cluster, rng);
    let from = position.map(|index| format!("&from={index}")).unwrap_or_default();
    let target = format!("/v1/watch?prefix={}{from}", escape(&prefix));
    let agent = *rng.pick(&["Mozilla/5.0", "curl/8"]);
    let end = cluster.now() + rng.millis(3000..15_000);
    let mut page = Page { cluster, prefix, position, last_event_id: None, end };
    while cluster.now() < end {
        let mut request = Request::get(&target).header("user-agent", agent);
        request = request.header("authorization", format!("Bearer {READ_TOKEN}"));
        if let Some(id) = &page.last_event_id {
            request = request.header("last-event-id", id);
        }
        let request = request.body(Bytes::new()).expect("invariant: the target is escaped");
        page.connect(&cluster.any_machine(rng), request).await?;
        sleep(rng.millis(100..1000)).await;
    }
    Ok(())
}

impl Page<'_> {
    /// Opens the watch at `server`, and checks its events until the stream ends or the page closes.
    async fn connect(&mut self, server: &Machine, request: Request<Bytes>) -> Check {
        let cluster = self.cluster;
        let began = self.cluster.history.committed();
        let opened = timeout(10 * IDLE_TIMEOUT, cluster.open(server, Port::Api, |_| request)).await;
        let Ok(Ok(response)) = opened else { return Ok(()) };
        let status = response.status().as_u16();
        let mut body = response.into_body();

        // Without a known position, the watch may begin at any index that was current while it
        // opened.
        let starts = match self.position {
            Some(position) => position..=position,
            None => began..=cluster.history.committed(),
        };
        cluster.note(format_args!("a page watches at {server} from {starts:?}: {status}"));
        let mut audit = Audit::new(cluster, &self.prefix, starts);
        match status {
            200 => self.listen(server, &mut body, &mut audit).await,
            status => audit.check_refusal(status),
        }
    }

    /// Reads and checks the events of an open stream, and probes the server while none arrive.
    async fn listen(
        &mut self,
        server: &Machine,
        body: &mut ResponseBody,
        audit: &mut Audit<'_>,
    ) -> Check {
        let mut buffer = BytesMut::new();
        let mut probes = Probes::default();
        while self.cluster.now() < self.end {
            let Ok(next) = timeout(IDLE_TIMEOUT, body.next()).await else {
                self.check_idle_stream(server, audit, &mut probes).await?;
                continue;
            };
            let Ok(Some(bytes)) = next else { break };
            probes = Probes::default();

            // An empty line ends each event.
            buffer.extend_from_slice(&bytes);
            while let Some(end) = buffer.windows(2).position(|pair| pair == b"\n\n") {
                self.receive(&String::from_utf8_lossy(&buffer.split_to(end + 2)), audit)?;
            }
        }
        Ok(())
    }

    /// Checks one server-sent event. An event without a type is a change.
    fn receive(&mut self, event: &str, audit: &mut Audit<'_>) -> Check {
        let field = |name| event.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let malformed = || Violation::new("events_are_well_formed", format!("{event:?}"));
        let data = field("data:").unwrap_or_default();
        match field("event:") {
            None => audit.report(&serde_json::from_str(data).map_err(|_| malformed())?)?,
            Some("gone") => {
                let gone: Value = serde_json::from_str(data).map_err(|_| malformed())?;
                audit.check_gone(Some(gone["first"].as_u64().ok_or_else(malformed)?))?;
            }
            Some(_) => {}
        }

        // An ID promises that all changes up to its index were reported. IDs must never decrease.
        let Some(id) = field("id:") else { return Ok(()) };
        let index = id.split('@').next().and_then(|it| it.parse().ok()).ok_or_else(malformed)?;
        // `starts` has the indexes after which the watch may have begun. None is beyond an ID.
        audit.starts.retain(|start| *start <= index);
        ensure!(
            !audit.starts.is_empty() && audit.has_reached(index) && self.position <= Some(index),
            "watch_misses_nothing",
            "the id {id} follows {:?}, and the next change is {:?}",
            self.position,
            audit.due()
        );
        self.position = Some(index);
        self.last_event_id = Some(id.to_owned());
        Ok(())
    }

    /// Handles a stream that has delivered nothing for `IDLE_TIMEOUT`. Fails if the earlier probes
    /// show that the server is stalling the watch, and otherwise probes the server again.
    ///
    /// The page does not read the stream while it probes. So a probe is judged only in the next
    /// call, when the stream is known to have stayed silent.
    async fn check_idle_stream(
        &self,
        server: &Machine,
        audit: &Audit<'_>,
        probes: &mut Probes,
    ) -> Check {
        // `due` is the next committed change that the watch has yet to report, if any.
        let due = audit.due();
        let has_id = self.position.is_some();
        ensure!(
            has_id || probes.answered < PROBES_WITHOUT_ID,
            "watch_can_be_resumed",
            "{server} does not say at which index a watch has begun"
        );
        ensure!(
            probes.answered < PROBES_BEHIND,
            "watch_catches_up",
            "{server} neither ends a watch nor reports {due:?}"
        );
        ensure!(
            !probes.was_long_unready,
            "stale_watch_ends",
            "{server} was not ready for {LONG_UNREADY:?}, and keeps a watch open"
        );

        // A probe counts against the server only if it responds while an ID or a change is overdue.
        let began = self.cluster.now();
        let mut is_ready = self.probe(server).await;
        let has_responded = is_ready.is_some();
        let is_overdue = due.is_some() || !has_id;
        probes.answered = if has_responded && is_overdue { probes.answered + 1 } else { 0 };

        // Keep probing a server that is not ready, to learn whether it stays so for too long.
        while is_ready == Some(false) && !probes.was_long_unready {
            sleep(TICK).await;
            is_ready = self.probe(server).await;
            probes.was_long_unready =
                is_ready.is_some() && self.cluster.now() > began + LONG_UNREADY;
        }
        Ok(())
    }

    /// Returns whether a server is ready, or `None` if it does not respond within `TICK`.
    async fn probe(&self, server: &Machine) -> Option<bool> {
        let request = Request::get("/readyz").body(Bytes::new()).expect("invariant: it is valid");
        let response = timeout(TICK, self.cluster.send_to(server, Port::Api, |_| request)).await;
        Some(response.ok()?.ok()?.status().is_success())
    }
}
