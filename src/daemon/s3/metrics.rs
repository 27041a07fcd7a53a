//! Counts the requests and bytes of the S3 port. Its connections and its requests in flight are
//! counted with those of the HTTP API.

use std::time::Duration;

use jangada_host::internal::{Labels, durations, status_class};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

pub(crate) struct S3Metrics {
    /// The number of requests, by operation and class of status.
    requests: Family<Labels<2>, Counter>,
    /// The durations of requests, by operation.
    durations: Family<Labels<1>, Histogram>,
    /// The bytes in the bodies of requests.
    pub(super) received: Counter,
    /// The bytes in the bodies of responses.
    pub(super) sent: Counter,
    /// The number of access keys that were created with an `s3-secret` that this server lacks.
    pub(crate) foreign_keys: Gauge,
    /// The number of all requests, and the number of those that ended in a server error.
    totals: [Counter; 2],
}

impl S3Metrics {
    pub(super) fn new() -> Self {
        Self {
            requests: Family::default(),
            durations: durations(),
            received: Counter::default(),
            sent: Counter::default(),
            foreign_keys: Gauge::default(),
            totals: Default::default(),
        }
    }

    pub(super) fn record(&self, operation: &'static str, status: u16, took: Duration) {
        let operation = ("operation", operation);
        // 501 only says that a feature is not supported. It gets its own label, so that alerts on
        // `5xx` do not fire.
        let class = if status == 501 { "501" } else { status_class(status) };
        self.requests.get_or_create(&[operation, ("status", class)]).inc();
        self.durations.get_or_create(&[operation]).observe(took.as_secs_f64());

        let [all, server_errors] = &self.totals;
        all.inc();
        if class == "5xx" {
            server_errors.inc();
        }
    }

    /// Returns the number of all requests, and the number of those that ended in a server error.
    pub(crate) fn totals(&self) -> [u64; 2] {
        self.totals.each_ref().map(Counter::get)
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("s3");
        registry.register("requests", "S3 requests handled", self.requests.clone());
        let help =
            "Time from receiving the headers of an S3 request to sending the response headers";
        registry.register("request_duration_seconds", help, self.durations.clone());
        registry.register(
            "received_bytes",
            "Bytes received in S3 request bodies",
            self.received.clone(),
        );
        registry.register("sent_bytes", "Bytes sent in S3 response bodies", self.sent.clone());
        let help = "Access keys that this server refuses because they were created with a \
                    different `s3-secret`";
        registry.register("foreign_keys", help, self.foreign_keys.clone());
    }
}
