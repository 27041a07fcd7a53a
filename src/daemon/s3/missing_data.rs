//! Refuses all S3 requests while [the cluster's data is missing](MissingData), that is, while the
//! cluster is empty although its archive has restore points of an earlier cluster.
//!
//! S3 clients would otherwise conclude from an empty bucket that their objects do not exist. The
//! restore itself is not affected, because it does not use the S3 port.

use std::rc::Rc;
use std::sync::Arc;

use actix_web::dev::Payload;
use actix_web::http::Method;
use actix_web::{HttpRequest, HttpResponse};
use jangada_engine::Client;
use jangada_host::internal::{
    Code, LocalFuture, Problem, RefusalFormat, Responder, Shared, without_body,
};

use super::{S3Port, health};
use crate::missing_data::{MissingData, Verdict};

/// Wraps the S3 gateway of one worker, and refuses requests until the server may serve files.
pub(crate) struct Barrier {
    pub(crate) gateway: Rc<dyn Responder>,
    pub(crate) port: Arc<S3Port>,
    pub(crate) missing_data: Arc<MissingData>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) client: Client,
}

impl Responder for Barrier {
    fn answer(
        self: Rc<Self>,
        request: HttpRequest,
        payload: Payload,
    ) -> LocalFuture<'static, HttpResponse> {
        if self.missing_data.may_serve() {
            return Rc::clone(&self.gateway).answer(request, payload);
        }
        Box::pin(async move {
            match self.refusal(&request).await {
                Some(refusal) => refusal,
                None => Rc::clone(&self.gateway).answer(request, payload).await,
            }
        })
    }

    fn refusal_format(&self) -> RefusalFormat {
        self.gateway.refusal_format()
    }
}

impl Barrier {
    /// Returns the response that refuses a request, or `None` if the request goes on to the
    /// gateway.
    async fn refusal(&self, request: &HttpRequest) -> Option<HttpResponse> {
        let _in_flight = self.shared.begin(request);

        // Leave two kinds of health checks to the gateway:
        // - A liveness check. If it failed, the server would be restarted, which would not help.
        // - A readiness check that fails anyway, for another reason. It need not wait for the
        //   decision below.
        let health = health::respond(request, &self.port.domains, &*self.shared.admin);
        if let Some(health) = &health
            && (request.path().contains("live") || !health.status().is_success())
        {
            return None;
        }

        // Wait briefly for the decision whether the cluster's data is missing.
        let verdict = self.missing_data.verdict(&self.client, None).await;
        if verdict == Verdict::Serve {
            return None;
        }

        let mut response = match health {
            Some(_) => Problem::new(Code::NotReady, verdict.explanation()).response(),
            None => service_unavailable(verdict.explanation()),
        };
        self.shared.close_if_needed(request, &mut response);
        Some(if request.method() == Method::HEAD { without_body(response) } else { response })
    }
}

/// Returns a 503 response with `message` in S3's XML format for errors.
fn service_unavailable(message: &str) -> HttpResponse {
    let message = message.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    HttpResponse::ServiceUnavailable().content_type("application/xml").body(format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\
         <Error><Code>ServiceUnavailable</Code><Message>{message}</Message></Error>"
    ))
}
