//! A page that reads a watch as an `EventSource` does, and resumes it with `Last-Event-ID`.
//!
//! Unlike a program, the page knows which server it listens to. So it can tell a slow network from
//! a server that answers other requests, and leaves the watch waiting.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::Request;
use jangada_client::internal::ResponseBody;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::{Audit, draw_prefix, draw_start};
use crate::cluster::{Cluster, Port};
use crate::machine::Machine;
use crate::random::Rng;
use crate::setup::READ_TOKEN;
use crate::users::names::escape;
use crate::violation::{Check, Violation, ensure};

/// A server that owes something is probed after each silence of this length.
const SILENCE: Duration = Duration::from_millis(500);
/// How many probes in a row a server may answer while it owes the first id of a watch.
const PROBES_WITHOUT_ID: usize = 2;
/// How many it may answer with "not ready" while it owes a change. It ends its watches after 2 s.
const PROBES_UNREADY: usize = 6;
/// How many it may answer at all while it owes a change. It notices within 6 s that none arrive.
const PROBES_BEHIND: usize = 20;

struct Page<'a> {
    cluster: &'a Cluster,
    prefix: String,
    /// The index after which the next connection continues, once that is known.
    position: Option<u64>,
    last_event_id: Option<String>,
    /// When the page is closed.
    end: Duration,
}

/// Listens for some seconds, at one server after the other.
pub(crate) async fn page(cluster: &Cluster, rng: &mut Rng) -> Check {
    let (prefix, position) = (draw_prefix(rng), draw_start(cluster, rng));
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
        let (cluster, began) = (self.cluster, self.cluster.history.committed());
        let opened = timeout(10 * SILENCE, cluster.open(server, Port::Api, |_| request)).await;
        let Ok(Ok(response)) = opened else { return Ok(()) };
        let (status, mut body) = (response.status().as_u16(), response.into_body());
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
        let (mut buffer, mut probes) = (BytesMut::new(), Vec::new());
        while self.cluster.now() < self.end {
            let Ok(next) = timeout(SILENCE, body.next()).await else {
                self.check_silence(server, audit, &mut probes).await?;
                continue;
            };
            let Ok(Some(bytes)) = next else { break };
            probes.clear();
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
        (self.position, self.last_event_id) = (Some(index), Some(id.to_owned()));
        Ok(())
    }

    /// Checks that a server may still be silent, and probes it once more. `probes` says for each
    /// probe that it has answered during this silence whether it was ready.
    async fn check_silence(
        &self,
        server: &Machine,
        audit: &Audit<'_>,
        probes: &mut Vec<bool>,
    ) -> Check {
        let (due, has_id) = (audit.due(), self.position.is_some());
        if due.is_none() && has_id {
            return Ok(());
        }
        ensure!(
            has_id || probes.len() < PROBES_WITHOUT_ID,
            "watch_can_be_resumed",
            "{server} does not say at which index a watch has begun"
        );
        ensure!(
            probes.len() < PROBES_BEHIND && !probes.ends_with(&[false; PROBES_UNREADY]),
            "watch_catches_up",
            "{server} neither ends a watch nor reports {due:?}"
        );
        let request = Request::get("/readyz").body(Bytes::new()).expect("invariant: it is valid");
        match timeout(SILENCE, self.cluster.send_to(server, Port::Api, |_| request)).await {
            Ok(Ok(response)) => probes.push(response.status().is_success()),
            _ => probes.clear(),
        }
        Ok(())
    }
}
