//! The S3 port. Its protocol is the crate `jangada-s3`; its connections, workers and limits are
//! those of the HTTP API.
#![cfg_attr(not(feature = "s3"), allow(dead_code, reason = "no port can be loaded"))]

#[cfg_attr(not(feature = "s3"), path = "s3/absent.rs")]
mod gateway;
mod metrics;
mod secret;

use std::sync::{Arc, Mutex};

use actix_web::http::StatusCode;
use bytes::Bytes;
use jangada_net::LogLimiter;
use jangada_net::tls::Https;

pub(super) use gateway::Gateway;
use metrics::S3Metrics;
use secret::Secret;

use super::problem::{Code, Problem, raw_response};
use crate::config::S3Settings;
use crate::error::ServerError;

const XML: &str = "application/xml";

/// What the workers of the S3 port share.
pub(crate) struct S3Port {
    pub(crate) secret: Secret,
    /// `None` for plain HTTP.
    pub(crate) tls: Option<Arc<Https>>,
    pub(crate) metrics: S3Metrics,
    domains: Vec<String>,
    /// For the refusals of requests without a valid signature, and for those of the others.
    /// Strangers are not to crowd out what the users of the port need to know.
    refusal_logs: [Mutex<LogLimiter>; 2],
}

impl S3Port {
    /// Reads its secret and its certificate. Without one of its own, it has that for `https`.
    pub(crate) fn load(
        settings: &S3Settings,
        https: Option<Arc<Https>>,
    ) -> Result<Self, ServerError> {
        Ok(Self {
            secret: Secret::read(&settings.secret)?,
            tls: Https::load(None, settings.certificate.clone())?.or(https),
            metrics: S3Metrics::new(),
            domains: settings.domains.clone(),
            refusal_logs: Default::default(),
        })
    }

    /// Why clients would refuse its certificate, and who else can make up the secrets of keys.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.secret.exposure());
        let Some(tls) = &self.tls else { return warnings };
        let uncovered = self.domains.iter().filter(|it| !tls.is_valid_for(&format!("bucket.{it}")));
        warnings.extend(uncovered.map(|domain| {
            format!(
                "the certificate of the S3 port is not valid for *.{domain} (`s3-domains`), so \
                 clients that name a bucket in the host refuse it"
            )
        }));
        warnings.extend(tls.warnings(&[]));
        warnings
    }
}

/// What S3 answers to a request that has this problem with its headers, before it disconnects.
pub(super) fn raw_refusal(problem: &Problem, is_head: bool) -> Bytes {
    let code = match problem.code {
        Code::TooSlow => "RequestTimeout",
        Code::HeadersTooLarge => "RequestHeaderSectionTooLarge",
        Code::UriTooLong => "InvalidURI",
        _ => "BadRequest",
    };
    let body = error_document(code, &problem.detail);
    raw_response(StatusCode::BAD_REQUEST, XML, body.as_bytes(), is_head)
}

/// An error as S3 writes it. The message must be the server's own text: it is not escaped.
fn error_document(code: &str, message: &str) -> String {
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\
         <Error><Code>{code}</Code><Message>{message}</Message></Error>"
    )
}
