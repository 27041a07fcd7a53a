//! With the header `Prefer` (RFC 7240), a client limits how long the server retries for it
//! (`wait`), or asks for a hash of the response's body (`hash`).

use actix_web::HttpRequest;
use jangada_engine::Client;
use jangada_engine::internal::prelude::*;
use jangada_host::internal::preferred_wait;

/// Applies the request's `Prefer: wait=SECONDS`, if it has one. The returned client retries for at
/// most that long while the cluster refuses it, for example because there is no leader.
pub(crate) fn with_wait(client: Client, request: &HttpRequest) -> Client {
    match preferred_wait(request) {
        Some(wait) => client.with_retry_timeout(wait),
        None => client,
    }
}

/// Returns whether the request has `Prefer: hash`, which asks for the hash of the response's body.
pub(crate) fn wants_hash(request: &HttpRequest) -> bool {
    let headers = request.headers().get_all("prefer").filter_map(|it| it.to_str().ok());
    headers.flat_map(|it| it.split(',')).any(|it| it.trim().eq_ignore_ascii_case("hash"))
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;
    use std::time::Duration;

    use actix_web::http::{Method, StatusCode};
    use actix_web::test::TestRequest;
    use bytes::Bytes;
    use tokio::time::{Instant, sleep};

    use crate::api::testing;
    use jangada_engine::{ClockKind, Order, Sandbox, SandboxOptions, Servers, run};
    use jangada_raft::ServerId;

    /// Returns the status of the answer, and how many whole seconds it took.
    async fn ask(sandbox: &Sandbox, method: Method, path: &str, prefer: &str) -> (u16, u64) {
        let request = TestRequest::with_uri(path).method(method).insert_header(("prefer", prefer));
        let request = request.insert_header(("content-length", 1)).to_http_request();
        let api = testing::api(sandbox.client());
        let began = Instant::now();
        let answer = api.answer(request, Bytes::from_static(b"x").into()).await;
        (answer.status().as_u16(), began.elapsed().as_secs())
    }

    fn three_servers() -> Sandbox {
        Sandbox::start(SandboxOptions { servers: 3, ..SandboxOptions::default() }).unwrap()
    }

    /// Starts servers that are cut off from each other.
    async fn without_leader() -> Sandbox {
        let sandbox = three_servers();
        let alone = [1, 2, 3].map(|id| ServerId(id).into());
        sandbox.order(Order::Partition(alone.into())).await.unwrap();
        sandbox
    }

    #[test]
    fn requests_without_a_leader_are_refused_after_the_preferred_time() {
        let test = async {
            let sandbox = without_leader().await;
            for (method, path) in [
                (Method::PUT, "/v1/files/a"),
                (Method::DELETE, "/v1/files/a"),
                (Method::GET, "/v1/files/a"),
                (Method::GET, "/v1/files/a/stat"),
                (Method::GET, "/v1/files"),
            ] {
                for (prefer, seconds) in [("wait=0", 0), ("wait=2", 2), ("wait=60", 5), ("", 5)] {
                    let answer = ask(&sandbox, method.clone(), path, prefer).await;
                    assert_eq!(answer, (503, seconds), "{method} {path}, {prefer}");
                }
            }
        };
        run(ClockKind::Virtual, test).unwrap();
    }

    /// They share a session, which one after the other tries to open.
    #[test]
    fn concurrent_changes_do_not_wait_for_each_other() {
        let test = async {
            let sandbox = without_leader().await;
            let api = testing::api(sandbox.client());
            let began = Instant::now();
            let delete = async || {
                let request = TestRequest::delete().uri("/v1/files/a");
                let request = request.insert_header(("prefer", "wait=2")).to_http_request();
                Rc::clone(&api).answer(request, Bytes::new().into()).await.status()
            };
            let refused = StatusCode::SERVICE_UNAVAILABLE;
            assert_eq!(tokio::join!(delete(), delete(), delete()), (refused, refused, refused));
            assert_eq!(began.elapsed().as_secs(), 2);
        };
        run(ClockKind::Virtual, test).unwrap();
    }

    /// Neither the way to the leader nor its slow answer is a refusal.
    #[test]
    fn a_cluster_with_a_leader_answers_however_short_the_wait() {
        let test = async {
            let sandbox = three_servers();
            sandbox.client().list().await.unwrap();
            let latency = Duration::from_millis(100);
            sandbox.order(Order::DiskLatency { servers: Servers::All, latency }).await.unwrap();
            for name in ["a", "b", "c"] {
                sandbox.order(Order::Transfer(None)).await.unwrap();
                sleep(Duration::from_secs(2)).await;
                let path = format!("/v1/files/{name}");
                assert_eq!(ask(&sandbox, Method::PUT, &path, "wait=0").await, (201, 0));
            }
        };
        run(ClockKind::Virtual, test).unwrap();
    }
}
