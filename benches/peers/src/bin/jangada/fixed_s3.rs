//! Makes a fixed number of S3 requests in virtual time, for `scripts/bench instructions`. They pass
//! the signature's check and three servers, but no HTTP server.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use jangada_actors::{Client, ClockKind, run};
use jangada_files::{Access, AccessKey};
use jangada_s3::internal::{Direction, Host, RequestBody, Reservation, RootKey, Service, signer};

use crate::cluster::{SERVERS, options, start};

const KEY: &str = "BENCH";
const CONTENT: &[u8] = &[7; 4 << 10];
/// The time of all signatures, in seconds since 1970.
const NOW: u64 = 1_800_000_000;

struct SandboxHost(Client);

/// Writes an object of 4 KiB `puts` times, and reads it `gets` times. Returns how many requests
/// that makes.
pub fn requests(puts: u32, gets: u32) -> Result<u32, String> {
    let work = async {
        let (sandbox, _) = start(options(SERVERS)).await?;
        let root = RootKey::new(b"only for benchmarks");
        let mut key = AccessKey::new(KEY, root.check());
        let secret = root.secret(KEY);
        key.grants.insert("*".to_owned(), Access::Admin);
        sandbox.client().create_key(key).await.map_err(|error| error.to_string())?;
        let service = Service::new(Rc::new(SandboxHost(sandbox.client())), root, &[]);
        let service = Rc::new(service);
        let request =
            |method, target| signer::Request::with_key(method, target, (KEY, &secret), NOW);
        repeat(&service, request("PUT", "/box"), &[], 1).await?;
        repeat(&service, request("PUT", "/box/object"), CONTENT, puts).await?;
        repeat(&service, request("GET", "/box/object"), &[], gets).await?;
        Ok(puts + gets)
    };
    run(ClockKind::Virtual, work).map_err(|error| format!("no runtime: {error}"))?
}

/// Signs a request once, and sends it so many `times`.
async fn repeat(
    service: &Rc<Service>,
    request: signer::Request,
    body: &'static [u8],
    times: u32,
) -> Result<(), String> {
    let request =
        request.header("host", "bench").header("x-amz-content-sha256", "UNSIGNED-PAYLOAD");
    let signed = request.body(body).finish().map_err(|error| error.to_string())?;
    for _ in 0..times {
        let body: RequestBody = Box::pin(stream::iter([io::Result::Ok(Bytes::from_static(body))]));
        let mut request = http::Request::new(body);
        request.method_mut().clone_from(signed.method());
        request.uri_mut().clone_from(signed.uri());
        request.headers_mut().clone_from(signed.headers());
        let answer = service.answer(request).await;
        if !answer.response.status().is_success() {
            return Err(format!("{} has failed: {:?}", answer.operation, answer.refusal));
        }
    }
    Ok(())
}

impl Host for SandboxHost {
    fn reader(&self) -> Client {
        self.0.clone()
    }

    fn local(&self) -> Client {
        self.0.clone()
    }

    fn writer(&self) -> Option<Client> {
        Some(self.0.clone())
    }

    fn reserve(
        &self,
        _: &str,
        _: Direction,
        _: usize,
    ) -> Pin<Box<dyn Future<Output = Option<Reservation>> + '_>> {
        Box::pin(async { Some(Box::new(()) as Reservation) })
    }

    fn now(&self) -> Duration {
        Duration::from_secs(NOW)
    }
}
