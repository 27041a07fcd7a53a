//! These handlers serve the operators of a node, which replicates a custom state machine. They
//! report and raise the state machine's version, and stream its backups in both directions.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use actix_web::body::{BodySize, MessageBody};
use actix_web::dev::Payload;
use actix_web::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use actix_web::{HttpRequest, HttpResponse};
use bytes::Bytes;
use jangada_client::internal::api::NewVersion;
use jangada_engine::{Consistency, ReplicaHandle};
use serde::Deserialize;
use tokio::sync::{mpsc, oneshot};

use crate::http::admin::MachineAdmin;
use crate::http::connection::{InFlight, RequestTracker};
use crate::http::message::body::Body;
use crate::http::message::query::{self, parse_json};
use crate::http::message::response::json;
use crate::http::problem::{Code, Problem, unanswered};
use crate::http::worker::Worker;
use crate::members::goal::Missed;

#[derive(Default, Deserialize)]
#[serde(default)]
struct BackupParameters {
    consistency: Consistency,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RestoreParameters {
    /// Whether the backup may overwrite an existing state.
    replace: bool,
}

/// Streams a backup to a client. After an error, the connection is closed before the body is
/// complete.
struct BackupBody {
    /// The first piece, which the handler has already received. `None` once it has been sent.
    first: Option<Bytes>,
    rest: mpsc::Receiver<Result<Bytes, String>>,
    /// Keeps the request in flight after its handler has returned, so that the connection does not
    /// time out as idle while the backup is streamed.
    _in_flight: Option<InFlight>,
}

impl Worker {
    /// Returns the admin interface of the custom state machine, with the server handle that its
    /// methods take. Fails if this server runs the file store.
    fn node(&self) -> Result<(&dyn MachineAdmin, &ReplicaHandle), Problem> {
        self.shared.admin.node().ok_or_else(|| {
            let detail = "this cluster is a file store: it has no custom state machine to \
                          upgrade, back up or restore";
            Problem::new(Code::Refused, detail)
        })
    }

    pub(super) async fn machine_versions(&self) -> Result<HttpResponse, Problem> {
        let (node, server) = self.node()?;
        Ok(json(HttpResponse::Ok(), &node.versions(server).await.map_err(|_| unanswered())?))
    }

    pub(super) async fn raise_machine(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> Result<HttpResponse, Problem> {
        let (node, server) = self.node()?;
        let NewVersion { version, .. } = parse_json(&self.small_body(request, payload).await?)?;
        outcome(node.raise(server, version)).await?;
        Ok(HttpResponse::NoContent().finish())
    }

    pub(super) async fn backup_machine(
        &self,
        request: &HttpRequest,
    ) -> Result<HttpResponse, Problem> {
        let BackupParameters { consistency } = query::from_request(request)?;
        let (node, server) = self.node()?;

        // Wait for the first piece before responding, so that a backup that cannot start gets an
        // error status instead of a truncated body.
        let mut rest = node.export(server, consistency);
        let first = rest.recv().await.ok_or_else(unanswered)?;
        let first = Some(first.map_err(|why| Problem::new(Code::Unavailable, why))?);

        let tracker = request.conn_data::<Rc<RequestTracker>>().cloned();
        Ok(HttpResponse::Ok()
            .insert_header((CONTENT_TYPE, "application/octet-stream"))
            .insert_header((CACHE_CONTROL, "no-store"))
            .body(BackupBody { first, rest, _in_flight: tracker.map(RequestTracker::begin) }))
    }

    pub(super) async fn restore_machine(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> Result<HttpResponse, Problem> {
        let RestoreParameters { replace } = query::from_request(request)?;
        let (node, server) = self.node()?;
        let mut body = Body::new(request, payload, &self.shared.config.limits, u64::MAX)?;

        // Pass the body to the node piece by piece, while the node imports it.
        let (pieces, backup) = mpsc::channel(2);
        let receive = async move {
            while let Some(piece) = body.next_part().await? {
                // Sending fails once the node has refused the backup and dropped the receiver.
                if pieces.send(piece).await.is_err() {
                    break;
                }
            }
            Ok::<_, Problem>(())
        };
        match tokio::join!(receive, outcome(node.import(server, backup, replace))) {
            (_, Ok(restored)) => Ok(json(HttpResponse::Ok(), &restored)),
            // If the upload fails, the node refuses the truncated backup. Report the original
            // cause.
            (Err(body_error), Err(refused)) if refused.code == Code::Refused => Err(body_error),
            (_, Err(problem)) => Err(problem),
        }
    }
}

/// Waits for the result of a change to the state machine, and turns a failure into a problem.
async fn outcome<T>(change: oneshot::Receiver<Result<T, Missed>>) -> Result<T, Problem> {
    let on_closed_channel = |_| Err(Missed::Unfinished("the node is shutting down".to_owned()));
    change.await.unwrap_or_else(on_closed_channel).map_err(|missed| match missed {
        Missed::Refused(why) => Problem::new(Code::Refused, why),
        Missed::Unfinished(why) => {
            Problem::new(Code::OutcomeUnknown, format!("{why}; it is safe to repeat the request"))
        }
    })
}

impl MessageBody for BackupBody {
    type Error = String;

    fn size(&self) -> BodySize {
        BodySize::Stream
    }

    fn poll_next(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, String>>> {
        let this = self.get_mut();
        match this.first.take() {
            Some(first) => Poll::Ready(Some(Ok(first))),
            None => this.rest.poll_recv(context),
        }
    }
}
