//! A page that reads a watch as an `EventSource` does, and resumes it with `Last-Event-ID`.
//!
//! Unlike a program, the page knows which server it listens to. So it can tell a slow network from
//! a server that serves other requests, and leaves the watch waiting.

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

/// A server is probed after each silence of this length.
const SILENCE: Duration = Duration::from_millis(500);
/// How many probes in a row a server may answer while it owes the first id of a watch.
const PROBES_WITHOUT_ID: usize = 2;
/// How many it may answer while it owes a change. It notices within 6 s that none arrive.
const PROBES_BEHIND: usize = 20;
/// A server that is not ready ends its watches within 2 s.
const LONG_UNREADY: Duration = Duration::from_millis(2500);
/// How closely such a server is probed, so that no moment of readiness goes unnoticed.
const TICK: Duration = Duration::from_millis(40);

/// What the probes have found since the last bytes of a watch.
#[derive(Default)]
struct Probes {
    /// How many in a row the server has answered while it owed an id or a change.
    answered: usize,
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

/// Opens the page in several tabs, so that a fault of one server is likely to meet a watch.
pub(crate) async fn page(cluster: &Cluster, rng: &mut Rng) -> Check {
    let second = &mut rng.fork();
    let third = &mut rng.fork();
    try_join!(biased; tab(cluster, rng), tab(cluster, second), tab(cluster, third)).map(drop)
}

/// Listens for some seconds, at one server after the other.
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
    async fn connect(&mut self, server: &Machine, request: Request<Bytes>) -> Check {
        let cluster = self.cluster;
        let began = self.cluster.history.committed();
        let opened = timeout(10 * SILENCE, cluster.open(server, Port::Api, |_| request)).await;
        let Ok(Ok(response)) = opened else { return Ok(()) };
        let status = response.status().as_u16();
        let mut body = response.into_body();
        let starts = self.position.map_or(began..=cluster.history.committed(), |it| it..=it);
        cluster.note(format_args!("a page watches at {server} from {starts:?}: {status}"));
        let mut audit = Audit::new(cluster, &self.prefix, starts);
        match status {
            200 => self.listen(server, &mut body, &mut audit).await,
            status => audit.check_refusal(status),
        }
    }

    async fn listen(
        &mut self,
        server: &Machine,
        body: &mut ResponseBody,
        audit: &mut Audit<'_>,
    ) -> Check {
        let mut buffer = BytesMut::new();
        let mut probes = Probes::default();
        while self.cluster.now() < self.end {
            let Ok(next) = timeout(SILENCE, body.next()).await else {
                self.check_silence(server, audit, &mut probes).await?;
                continue;
            };
            let Ok(Some(bytes)) = next else { break };
            probes = Probes::default();
            buffer.extend_from_slice(&bytes);
            while let Some(end) = buffer.windows(2).position(|pair| pair == b"\n\n") {
                self.receive(&String::from_utf8_lossy(&buffer.split_to(end + 2)), audit)?;
            }
        }
        Ok(())
    }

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
        let Some(id) = field("id:") else { return Ok(()) };
        let index = id.split('@').next().and_then(|it| it.parse().ok()).ok_or_else(malformed)?;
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

    /// Checks that the server is still allowed to be silent, and probes it once more.
    async fn check_silence(
        &self,
        server: &Machine,
        audit: &Audit<'_>,
        probes: &mut Probes,
    ) -> Check {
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

        // A probe counts against the server only if it responds while it owes an ID or a change.
        let began = self.cluster.now();
        let mut is_ready = self.probe(server).await;
        let counts = is_ready.is_some() && (due.is_some() || !has_id);
        probes.answered = if counts { probes.answered + 1 } else { 0 };

        // Keep probing a server that is not ready, to learn whether it stays so for too long.
        while is_ready == Some(false) && !probes.was_long_unready {
            sleep(TICK).await;
            is_ready = self.probe(server).await;
            probes.was_long_unready =
                is_ready.is_some() && self.cluster.now() > began + LONG_UNREADY;
        }
        Ok(())
    }

    /// Returns whether a server is ready, if it says so at once.
    async fn probe(&self, server: &Machine) -> Option<bool> {
        let request = Request::get("/readyz").body(Bytes::new()).expect("invariant: it is valid");
        let response = timeout(TICK, self.cluster.send_to(server, Port::Api, |_| request)).await;
        Some(response.ok()?.ok()?.status().is_success())
    }
}
