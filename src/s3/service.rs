//! The way of a request, from its head to its response.

use std::cell::Cell;
use std::rc::Rc;

use http::Method;
use http::request::Parts;
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};

use crate::error::unknown_key;
use crate::gate::{Claim, Domains, Head, Operation};
use crate::host::{Answer, Body, Host, RequestBody};
use crate::operations::Call;
use crate::payload::Wire;
use crate::response::{self, Response, WithHeader};
use crate::secret::RootKey;
use crate::signature::Verifier;

/// The S3 API on one thread.
pub struct Service {
    host: Rc<dyn Host>,
    domains: Domains,
    verifier: Verifier,
    root_check: [u8; 32],
    /// The id of the last request. Each service begins at the nanosecond of its start.
    request_id: Cell<u64>,
}

impl Service {
    /// With `s3.example.org` among the `domains`, the host `BUCKET.s3.example.org` names a bucket.
    pub fn new(host: Rc<dyn Host>, root: RootKey, domains: &[String]) -> Self {
        let domains = Domains(domains.to_vec());
        let request_id = Cell::new(host.now().as_nanos() as u64);
        let root_check = root.check();
        Self {
            host,
            verifier: Verifier::new(root, domains.clone()),
            root_check,
            domains,
            request_id,
        }
    }

    /// Answers a request, whose target must be as it was sent. The body is read only after the
    /// signature was verified, and not always to its end.
    pub async fn answer(&self, request: http::Request<RequestBody>) -> Answer {
        let (parts, body) = request.into_parts();
        let is_head = parts.method == Method::HEAD;
        self.request_id.set(self.request_id.get().wrapping_add(1));
        let request_id = format!("{:016X}", self.request_id.get());
        let mut operation = Operation::Unknown;
        let mut response =
            self.respond(parts, body, &mut operation).await.unwrap_or_else(|mut e| {
                e.set_request_id(&request_id);
                response::of_error(&e)
            });
        response.set("x-amz-request-id", &request_id);
        response::confine(&mut response);
        if is_head && let Body::Full(bytes) = response.body() {
            *response.body_mut() = Body::Omitted(bytes.len() as u64);
        }
        Answer { operation: operation.name(), response }
    }

    async fn respond(
        &self,
        parts: Parts,
        body: RequestBody,
        operation: &mut Operation,
    ) -> S3Result<Response> {
        let head = Head::parse(parts, &self.domains)?;
        *operation = Operation::of(&head);
        let claim = Claim::of(&head, self.host.now().as_secs())?;
        let mut wire = Wire::new(&head, &claim, body)?;
        wire.verified = match self.verifier.verify(&head, &claim, wire.signed_chunks()).await {
            Ok(verified) => verified,
            Err(error) => return Err(self.explain(error, &claim).await),
        };
        operation.admit(&head)?;
        let call = Call { host: &*self.host, head: &head, access_key: &claim.access_key };
        call.run(*operation, wire).await
    }

    /// Finds out why a signature is wrong. Every id has a secret, so s3s cannot tell.
    async fn explain(&self, error: S3Error, claim: &Claim) -> S3Error {
        if *error.code() != S3ErrorCode::SignatureDoesNotMatch {
            return error;
        }
        // Anybody can get here, and is not to keep the leader busy.
        match self.host.local().access_key(&claim.access_key).await {
            Ok(None) => unknown_key(),
            Ok(Some(key)) if key.check != self.root_check => s3_error!(
                InvalidAccessKeyId,
                "this server has another `s3-secret` than the key was made with"
            ),
            _ => error,
        }
    }
}
