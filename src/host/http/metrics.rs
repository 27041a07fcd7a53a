//! Counts the requests, connections and bytes of the HTTP server. It also encodes the response to
//! `/metrics`, as OpenMetrics or in the older text format of Prometheus.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use actix_web::http::header::{Accept, CONTENT_TYPE, Header, Quality, VARY};
use actix_web::{HttpRequest, HttpResponse};
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

/// The upper bounds of the histogram buckets, in seconds.
const BOUNDS: [f64; 12] =
    [0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 5.0];

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The counters and gauges that all workers update.
pub struct HttpMetrics {
    /// Requests that were answered, by route and by class of status.
    requests: Family<Labels<2>, Counter>,
    /// How long requests took, by route.
    durations: Family<Labels<1>, Histogram>,
    /// Connections that are open.
    pub(crate) connections: Gauge,
    /// Requests being answered.
    pub in_flight: Gauge,
    /// Watches that are open.
    pub watches: Gauge,
    /// The memory that is reserved for bodies. It is updated only when the metrics are scraped.
    pub(crate) reserved: Gauge,
    /// Bytes of file contents received.
    pub received: Counter,
    /// Bytes of file contents sent.
    pub sent: Counter,
}

/// The names and values of the labels of one time series.
pub type Labels<const N: usize> = [(&'static str, &'static str); N];
type Gauge = gauge::Gauge<u64, AtomicU64>;

impl HttpMetrics {
    pub(crate) fn new() -> Self {
        Self {
            requests: Family::default(),
            durations: durations(),
            connections: Gauge::default(),
            in_flight: Gauge::default(),
            watches: Gauge::default(),
            reserved: Gauge::default(),
            received: Counter::default(),
            sent: Counter::default(),
        }
    }

    /// Records the status of a response, and how long the request took. `route` is the name of the
    /// route, which becomes a label.
    pub fn record(&self, route: &'static str, status: u16, took: Duration) {
        self.requests.get_or_create(&[("route", route), ("status", status_class(status))]).inc();
        self.durations.get_or_create(&[("route", route)]).observe(took.as_secs_f64());
    }

    /// Responds with the server's metrics, given in `text`, followed by the HTTP metrics, in the
    /// format that the client prefers.
    pub fn answer(&self, request: &HttpRequest, mut text: String) -> HttpResponse {
        self.append_to(&mut text);
        let (kind, text) = if prefers_open_metrics(request) {
            (OPEN_METRICS, text)
        } else {
            (PROMETHEUS_TEXT, as_prometheus_text(&text))
        };
        let mut response = HttpResponse::Ok();
        response.insert_header((CONTENT_TYPE, kind)).append_header((VARY, "accept")).body(text)
    }

    /// Appends the HTTP metrics and the final `# EOF` to the server's metrics.
    fn append_to(&self, text: &mut String) {
        let mut registry = Registry::with_prefix("jangada_http");

        registry.register("requests", "HTTP requests handled", self.requests.clone());
        let help =
            "Time from receiving the headers of an HTTP request to sending the response headers";
        registry.register("request_duration_seconds", help, self.durations.clone());
        registry.register(
            "connections",
            "Open HTTP connections, including those of the S3 port",
            self.connections.clone(),
        );
        registry.register(
            "requests_in_flight",
            "Requests in progress, including those of the S3 port",
            self.in_flight.clone(),
        );
        registry.register("watches", "Open watches", self.watches.clone());
        let help = "Bytes of memory reserved for request and response bodies in transit";
        registry.register("reserved_bytes", help, self.reserved.clone());
        let help = "Bytes of file contents received";
        registry.register("received_bytes", help, self.received.clone());
        registry.register("sent_bytes", "Bytes of file contents sent", self.sent.clone());

        // Writing to memory does not fail.
        let _ = encode_registry(text, &registry).and_then(|()| encode_eof(text));
    }
}

/// Creates a family of histograms for the durations of requests, with one label.
pub fn durations() -> Family<Labels<1>, Histogram> {
    Family::new_with_constructor(|| Histogram::new(BOUNDS))
}

/// Returns the label under which a status is counted, such as `4xx`.
pub fn status_class(status: u16) -> &'static str {
    match status {
        ..200 => "1xx",
        200..300 => "2xx",
        300..400 => "3xx",
        400..500 => "4xx",
        500.. => "5xx",
    }
}

/// Returns whether a client ranks OpenMetrics no lower than plain text, or sends no `Accept`. A
/// client that accepts `*/*`, as `curl` does, gets plain text, which `promtool check metrics` can
/// read.
fn prefers_open_metrics(request: &HttpRequest) -> bool {
    let Ok(Accept(accepted)) = Accept::parse(request) else { return true };
    // Returns the highest `q` value that the client gives to any of these media types.
    let best_quality = |kinds: &[&str]| {
        let matching = accepted.iter().filter(|entry| kinds.contains(&entry.item.essence_str()));
        matching.map(|entry| entry.quality).max().unwrap_or(Quality::ZERO)
    };
    let open_metrics = best_quality(&["application/openmetrics-text", "application/*"]);
    let plain_text = best_quality(&["text/plain", "text/*"]);
    accepted.is_empty() || (open_metrics > Quality::ZERO && open_metrics >= plain_text)
}

/// Converts OpenMetrics to Prometheus's text format 0.0.4. The samples are the same, and only the
/// `#` lines differ:
///
/// - They name a metric with the suffix of its samples: `requests_total` instead of `requests`.
/// - The type `info` does not exist, and becomes `gauge`.
fn as_prometheus_text(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len());
    let mut help = "";
    for line in open_metrics.lines() {
        match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            // Hold back the help text. The suffix of the name depends on the `TYPE` line after it.
            ["#", "HELP", _, words] => help = words,
            ["#", "TYPE", name, kind] => {
                let (suffix, kind) = match kind {
                    "counter" => ("_total", kind),
                    "info" => ("_info", "gauge"),
                    _ => ("", kind),
                };
                text += &format!("# HELP {name}{suffix} {help}\n# TYPE {name}{suffix} {kind}\n");
            }
            ["#", ..] => {}
            _ => text.extend([line, "\n"]),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;

    use super::*;

    #[test]
    fn format_follows_accept() {
        let of_prometheus = "application/openmetrics-text;version=1.0.0;q=0.5,\
                             text/plain;version=0.0.4;q=0.2,*/*;q=0.1";
        for (accept, is_open) in [
            (of_prometheus, true),
            ("*/*", false),
            ("text/plain;version=0.0.4", false),
            ("application/openmetrics-text;q=0.1, text/plain", false),
            ("application/openmetrics-text;q=0", false),
        ] {
            let request = TestRequest::get().insert_header(("accept", accept)).to_http_request();
            assert_eq!(prefers_open_metrics(&request), is_open, "{accept}");
        }
        assert!(prefers_open_metrics(&TestRequest::get().to_http_request()));
    }

    #[test]
    fn metrics_follow_those_of_the_server() {
        let metrics = HttpMetrics::new();
        metrics.record("put", 201, Duration::from_micros(300));
        metrics.record("put", 200, Duration::from_secs(9));
        metrics.record("none", 404, Duration::ZERO);
        let mut text = "jangada_other 1\n".to_owned();
        metrics.append_to(&mut text);
        assert!(text.starts_with("jangada_other 1\n# HELP") && text.ends_with(" 0\n# EOF\n"));
        for line in [
            "jangada_http_requests_total{route=\"put\",status=\"2xx\"} 2",
            "jangada_http_requests_total{route=\"none\",status=\"4xx\"} 1",
            "jangada_http_request_duration_seconds_bucket{le=\"0.0005\",route=\"put\"} 1",
            "jangada_http_request_duration_seconds_count{route=\"put\"} 2",
        ] {
            assert!(text.contains(&format!("{line}\n")), "{line} is not in:\n{text}");
        }
    }
}
