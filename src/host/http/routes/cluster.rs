//! These handlers serve operators: they report the status and the health of a server, and change
//! the members or the leader. A follower forwards to the leader the requests that only the leader
//! can handle. If the client has asked for that with `?redirect=true`, `check_redirect` instead
//! ends the handler early, with a redirection to the leader.

use std::error::Error;
use std::io;

use actix_web::dev::Payload;
use actix_web::http::StatusCode;
use actix_web::http::header::{CONTENT_TYPE, RETRY_AFTER};
use actix_web::{HttpMessage, HttpRequest, HttpResponse};
use bytes::Bytes;
use jangada_client::internal::HttpConnection;
use jangada_client::internal::api::{Dismissal, NewLevel, PointRequest};
use jangada_raft::ServerId;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::http::admin::HealthResult;
use crate::http::message::body::Body;
use crate::http::message::prefer::preferred_wait;
use crate::http::message::query::{self, parse_json};
use crate::http::message::response::json;
use crate::http::problem::{Code, Leader, Problem};
use crate::http::worker::Worker;
use crate::http::worker::audit::ReadBody;

/// The target of a leadership transfer.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default)]
pub struct HandOver {
    /// The number of the new leader. Without it, the leader selects the best candidate.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 99))]
    to: Option<u64>,
}

/// The health of the server.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Health {
    /// Always `ok`. If the server is not healthy, the response is a problem.
    status: String,
}

/// The versions of the server.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Version {
    /// The version of jangada.
    version: String,
    /// The version of this API.
    api: String,
}

/// The query parameters of `GET /v1/cluster/why`.
#[derive(Debug, Deserialize)]
pub struct Why {
    /// The question, such as `why no-leader`.
    q: String,
}

/// The query parameters of the requests that change the cluster.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct AdminParameters {
    /// Whether a follower redirects the client to the leader, instead of forwarding the request.
    redirect: bool,
}

impl Worker {
    pub(super) async fn status(&self) -> Result<HttpResponse, Problem> {
        let status = self.shared.admin.status().await?;
        Ok(json(HttpResponse::Ok(), &status))
    }

    /// Starts a membership change.
    pub(super) async fn members(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> Result<HttpResponse, Problem> {
        let AdminParameters { redirect } = query::from_request(request)?;
        self.check_redirect(request, redirect)?;
        let body = self.small_body(request, payload).await?;
        let result = self.shared.admin.change_members(parse_json(&body)?).await;
        self.accepted_or_forwarded(request, body, result).await
    }

    /// Starts a leadership transfer.
    pub(super) async fn transfer(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> Result<HttpResponse, Problem> {
        let AdminParameters { redirect } = query::from_request(request)?;
        self.check_redirect(request, redirect)?;
        let body = self.small_body(request, payload).await?;
        let HandOver { to } =
            if body.is_empty() { HandOver::default() } else { parse_json(&body)? };
        let result = self.shared.admin.transfer(to).await;
        self.accepted_or_forwarded(request, body, result).await
    }

    /// Responds with this server's health report, for `jangada doctor`.
    pub(super) async fn checkup(&self) -> Result<HttpResponse, Problem> {
        Ok(json(HttpResponse::Ok(), &self.shared.admin.checkup().await?))
    }

    /// Removes an incident from this server's health report.
    pub(super) async fn dismiss(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> Result<HttpResponse, Problem> {
        let Dismissal { name } = parse_json(&self.small_body(request, payload).await?)?;
        self.shared.admin.dismiss(name).await?;
        Ok(HttpResponse::NoContent().finish())
    }

    /// Responds with the cluster's feature level, and the levels that the members support.
    pub(super) async fn level(&self) -> Result<HttpResponse, Problem> {
        Ok(json(HttpResponse::Ok(), &self.shared.admin.level().await?))
    }

    /// Raises the feature level. Only the file server has a route for this.
    pub async fn upgrade(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> Result<HttpResponse, Problem> {
        let AdminParameters { redirect } = query::from_request(request)?;
        self.check_redirect(request, redirect)?;
        let body = self.small_body(request, payload).await?;
        let NewLevel { level } = parse_json(&body)?;
        let result = self.shared.admin.raise_level(level).await;
        self.accepted_or_forwarded(request, body, result).await
    }

    pub(super) async fn snapshot(&self) -> Result<HttpResponse, Problem> {
        self.shared.admin.snapshot();
        Ok(HttpResponse::Accepted().finish())
    }

    /// Asks the leader to write a restore point, which is a full snapshot in the archive. Waits
    /// briefly, and responds with the progress so far. The response has a *ticket*, with which the
    /// client can repeat the request to keep waiting for the same restore point.
    pub(super) async fn archive(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> Result<HttpResponse, Problem> {
        let body = self.small_body(request, payload).await?;
        let admin = &self.shared.admin;
        let PointRequest { ticket, resend } =
            if body.is_empty() { PointRequest::default() } else { parse_json(&body)? };

        // Only the leader writes to the archive, so a follower forwards the request.
        let leader = admin.leader();
        let is_leader =
            leader.as_ref().is_some_and(|leader| leader.id == self.shared.config.server.0);
        if !is_leader {
            return self
                .accepted_or_forwarded(request, body, Err(Problem::not_leader(leader)))
                .await;
        }

        let no_archive = || {
            Problem::new(
                Code::Refused,
                "the leader has no archive configured: set `archive` on all servers",
            )
        };
        let archive = admin.archive().ok_or_else(no_archive)?;

        // `resend` names objects in the archive that are corrupted. The restore point must upload
        // their data again, instead of referring to them.
        archive.resend(resend);
        // Without a ticket, `ask` requests a new restore point. It returns `None` if this server is
        // no longer the leader.
        let progress = archive.ask(ticket.as_deref(), preferred_wait(request)).await;
        Ok(json(HttpResponse::Ok(), &progress.ok_or_else(|| Problem::not_leader(None))?))
    }

    /// Answers a question such as `why no-leader`, from the server's recorded history.
    pub(super) async fn why(&self, request: &HttpRequest) -> Result<HttpResponse, Problem> {
        let Why { q } = query::from_request(request)?;
        let answer = self.shared.admin.why(q).await?;
        let kind = "text/plain; charset=utf-8";
        Ok(HttpResponse::Ok().insert_header((CONTENT_TYPE, kind)).body(answer))
    }

    /// Injects a fault. The body is a console command, such as `cut S1 -> S2`.
    pub(super) async fn chaos(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> Result<HttpResponse, Problem> {
        let order = self.small_body(request, payload).await?;
        let order = String::from_utf8(order.into());
        let order = order.map_err(|_| Problem::new(Code::BadBody, "the command is not UTF-8"))?;
        self.shared.admin.chaos(order.trim().to_owned()).await?;
        Ok(HttpResponse::Accepted().finish())
    }

    pub(super) async fn metrics(&self, request: &HttpRequest) -> Result<HttpResponse, Problem> {
        self.shared.metrics.reserved.set(self.shared.reserved_bytes());
        Ok(self.shared.metrics.answer(request, self.shared.admin.metrics()))
    }

    /// Reads the whole body of a request that carries a short text or a little JSON.
    pub async fn small_body(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> Result<Bytes, Problem> {
        let limits = &self.shared.config.limits;
        let mut body = Body::new(request, payload, limits, MAX_SMALL_BODY as u64)?;
        // Asking for one byte more than the limit reads the whole body, or fails.
        let body = body.chunk(MAX_SMALL_BODY + 1).await?;
        // Keep the body for the audit log.
        request.extensions_mut().insert(ReadBody(body.clone()));
        Ok(body)
    }

    /// Turns the `result` of starting an operation on this server into a response. Success becomes
    /// `202 Accepted`. If the operation failed because this server is not the leader, forwards the
    /// request to the leader instead.
    async fn accepted_or_forwarded(
        &self,
        request: &HttpRequest,
        body: Bytes,
        result: Result<(), Problem>,
    ) -> Result<HttpResponse, Problem> {
        let Err(problem) = result else { return Ok(HttpResponse::Accepted().finish()) };
        // Never forward a request twice. The server that forwarded it believes that this server is
        // the leader, so the request could loop.
        let may_forward =
            problem.code == Code::NotLeader && !request.headers().contains_key(FORWARDED_BY);
        match problem.leader.clone() {
            Some(Leader { id, address: Some(address) }) if may_forward => {
                self.forward(request, body, ServerId(id), &address).await
            }
            _ => Err(problem),
        }
    }

    /// Forwards the request to the leader, and returns its response.
    async fn forward(
        &self,
        request: &HttpRequest,
        body: Bytes,
        leader: ServerId,
        address: &str,
    ) -> Result<HttpResponse, Problem> {
        let time_limit = self.shared.config.limits.request_timeout;

        // If connecting fails, the leader has certainly not seen the request.
        let connected = timeout(time_limit, self.connect_to(leader, address)).await;
        let (connection, host) =
            connected.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
                let detail = format!("the leader, {leader}, does not answer: {error}");
                Problem::new(Code::Unavailable, detail)
            })?;

        // After any later failure, the leader may have carried out the request.
        let relayed = timeout(time_limit, self.relay(request, body, connection, &host)).await;
        relayed.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
            let detail =
                format!("contact with the leader, {leader}, was lost before it responded: {error}");
            Problem::new(Code::OutcomeUnknown, detail)
        })
    }

    /// Connects to another server. Returns the connection and the value for the `Host` header,
    /// which over HTTPS is the name in the server's certificate, and otherwise its address.
    async fn connect_to(
        &self,
        server: ServerId,
        address: &str,
    ) -> io::Result<(HttpConnection, String)> {
        let config = &self.shared.config;
        let tls = config.tls.as_ref().map(|tls| tls.client_of(server));
        let host = tls.as_ref().map_or(address, |(name, _)| name).to_owned();
        Ok((config.environment.network.connect_http(address, tls).await?, host))
    }

    /// Sends the request to the same path of another server, and returns its response.
    async fn relay(
        &self,
        request: &HttpRequest,
        body: Bytes,
        connection: HttpConnection,
        host: &str,
    ) -> Result<HttpResponse, Box<dyn Error>> {
        // Forward the sender's token, so that the other server authorizes the request itself.
        let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
        let mut forwarded = http::Request::post(target)
            .header(http::header::HOST, host)
            .header(http::header::CONTENT_TYPE, "application/json")
            .header(http::header::CONTENT_LENGTH, body.len())
            .header(FORWARDED_BY, self.shared.config.server.0);
        for name in ["authorization", "prefer"] {
            if let Some(value) = request.headers().get(name) {
                forwarded = forwarded.header(name, value.as_bytes());
            }
        }

        // Send the request, and read the whole response.
        let (head, mut answer) = connection.send(forwarded.body(body)?).await?.into_parts();
        let mut response_body = Vec::new();
        while let Some(bytes) = answer.next().await? {
            response_body.extend_from_slice(&bytes);
            if response_body.len() > MAX_SMALL_BODY {
                return Err(format!("its response has more than {MAX_SMALL_BODY} bytes").into());
            }
        }

        let mut response = HttpResponse::build(StatusCode::from_u16(head.status.as_u16())?);
        for name in [CONTENT_TYPE, RETRY_AFTER] {
            if let Some(value) = head.headers.get(name.as_str()) {
                response.insert_header((name, value.as_bytes()));
            }
        }
        Ok(response.body(response_body))
    }
}

/// The largest body that `small_body` reads, or that a forwarded request may return, in bytes.
const MAX_SMALL_BODY: usize = 16 * 1024;
/// The header that has the ID of the server that forwarded a request.
pub(crate) const FORWARDED_BY: &str = "x-jangada-forwarded-by";

/// Answers a probe with the result of a health check.
///
/// # Errors
/// If the check has failed.
pub fn health(checked: HealthResult) -> Result<HttpResponse, Problem> {
    checked.map_err(|reasons| Problem::new(Code::NotReady, reasons.join("; ")))?;
    Ok(json(HttpResponse::Ok(), &Health { status: "ok".to_owned() }))
}

pub(super) async fn version() -> Result<HttpResponse, Problem> {
    let version = env!("CARGO_PKG_VERSION").to_owned();
    Ok(json(HttpResponse::Ok(), &Version { version, api: "v1".to_owned() }))
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::http::testing;
    use jangada_engine::{ClockKind, run};

    /// A client that is told that nothing was changed would retry, and could have it done twice.
    #[test]
    fn losing_the_leader_leaves_the_outcome_unknown() {
        let refused = run(ClockKind::Real, async {
            let worker = Worker::new(testing::shared(Default::default()));
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let request = TestRequest::post().uri("/v1/cluster/transfer").to_http_request();
            let leader = async {
                let (mut asked, _) = listener.accept().await.unwrap();
                assert!(asked.read(&mut [0; 4096]).await.unwrap() > 0);
            };
            let forwarded = worker.forward(&request, Bytes::new(), ServerId(2), &address);
            tokio::join!(forwarded, leader).0.unwrap_err()
        });
        assert_eq!(refused.unwrap().code, Code::OutcomeUnknown);
    }
}
