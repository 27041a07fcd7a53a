//! The harness of the S3 tests, which sends signed requests to a service over a sandbox cluster in
//! virtual time.

mod access;
mod answers;
mod bodies;
mod buckets;
mod conditions;
mod copies;
mod cors;
mod expiry;
mod forms;
mod gate;
mod listings;
mod multipart;
mod objects;
mod public;
mod races;
mod responses;
mod settings;
mod signer;
mod spellings;
mod tags;
mod write_table;

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use http02::HeaderMap;
use jangada_engine::{Client, ClockKind, Consistency, Sandbox, SandboxOptions, run};
use jangada_files::{Access, AccessKey};

use crate::checksum::{digest, md5};
use crate::host::{Body, Direction, Host, MAX_RESERVATION, Reservation};
use crate::secret::RootKey;
use crate::service::Service;
use crate::text::hex;
use signer::Request;

/// The key that may do everything, and signs unless a test says otherwise.
const ADMIN: &str = "ADMIN";

/// Three servers with the empty bucket `box`, and a service in front of them.
struct Rig {
    sandbox: Sandbox,
    native: Client,
    host: Rc<TestHost>,
    service: Rc<Service>,
}

struct TestHost {
    client: Client,
    /// In bytes.
    reserved: Rc<Cell<usize>>,
    /// How long memory is waited for; `None` if there is none.
    wait: Cell<Option<Duration>>,
    /// How many clients were asked for: each goes to the cluster once.
    rounds: Cell<usize>,
    /// Whether requests without a signature have exceeded their rate.
    is_flooded: Cell<bool>,
}

struct Reserved(Rc<Cell<usize>>, usize);

#[derive(Debug)]
struct Reply {
    operation: &'static str,
    refusal: Option<crate::refusal::Refusal>,
    status: u16,
    headers: HeaderMap,
    /// `None` if the response has no `Content-Length`.
    length: Option<u64>,
    body: Vec<u8>,
}

fn root_key() -> RootKey {
    RootKey::new(b"only for tests")
}

/// The time of signatures: Tuesday, 5 January 2027, 08:00 UTC.
fn now() -> u64 {
    1_799_136_000
}

fn with_rig(test: impl AsyncFnOnce(&Rig)) {
    with_seed(0, test);
}

fn with_seed(seed: u64, test: impl AsyncFnOnce(&Rig)) {
    with_options(SandboxOptions { servers: 3, seed, ..SandboxOptions::default() }, test);
}

fn with_options(options: SandboxOptions, test: impl AsyncFnOnce(&Rig)) {
    let main = async {
        let sandbox = Sandbox::start(options).unwrap();
        let (host, service) = serve(sandbox.client());
        let rig = Rig { native: sandbox.client(), sandbox, host, service };
        rig.add_key(ADMIN, &[("*", Access::Admin)]).await;
        rig.ok(Request::new("PUT /box")).await;
        test(&rig).await;
        assert_eq!(rig.sandbox.violation(), None);
        assert_eq!(rig.host.reserved.get(), 0, "memory is still reserved");
    };
    run(ClockKind::Virtual, main).unwrap();
}

/// A service with a client of its own, as another server has it.
fn serve(client: Client) -> (Rc<TestHost>, Rc<Service>) {
    let (reserved, rounds, is_flooded) = Default::default();
    let host = Rc::new(TestHost {
        client,
        reserved,
        wait: Some(Duration::ZERO).into(),
        rounds,
        is_flooded,
    });
    (Rc::clone(&host), Rc::new(Service::new(host, root_key(), &["s3.test".to_owned()])))
}

impl Rig {
    async fn add_key(&self, id: &str, grants: &[(&str, Access)]) {
        let mut key = AccessKey::new(id, root_key().check());
        key.grants.extend(grants.iter().map(|(bucket, access)| ((*bucket).to_owned(), *access)));
        self.native.add_access_key(key).await.unwrap();
    }

    async fn send(&self, request: impl Into<Request>) -> Reply {
        Reply::of(&self.service, request.into()).await
    }

    /// Sends a request that must succeed.
    async fn ok(&self, request: impl Into<Request>) -> Reply {
        let reply = self.send(request).await;
        assert!((200..300).contains(&reply.status), "{}: {}", reply.status, reply.text());
        reply
    }

    /// Returns the status and the code of the error, as in `404 NoSuchKey`.
    async fn error(&self, request: impl Into<Request>) -> String {
        self.send(request).await.outcome()
    }

    /// Puts a subresource of `box`, and returns the outcome.
    async fn set(&self, subresource: &str, body: &str) -> String {
        self.error(Request::new(&format!("PUT /box?{subresource}")).body(body)).await
    }

    /// Sends a request without a signature, and returns the outcome.
    async fn unsigned(&self, line: &str) -> String {
        self.error(Request::new(line).anonymous()).await
    }

    /// Writes an object of `box`, and returns its ETag.
    async fn put(&self, key: &str, content: impl AsRef<[u8]>) -> String {
        let request = Request::new(&format!("PUT /box/{}", signer::encode(key))).body(content);
        self.ok(request).await.header("etag").to_owned()
    }

    /// Reads an object of `box`.
    async fn get(&self, key: &str) -> Option<String> {
        let reply = self.send(Request::new(&format!("GET /box/{key}"))).await;
        assert!(matches!(&*reply.outcome(), "200" | "404 NoSuchKey"), "{}", reply.text());
        (reply.status == 200).then(|| reply.text())
    }
}

impl Reply {
    async fn of(service: &Rc<Service>, request: Request) -> Self {
        let answer = service.answer(request.build()).await;
        let (parts, body) = answer.response.into_parts();
        let (length, body) = match body {
            Body::None => (None, Vec::new()),
            Body::Omitted(length) => (Some(length), Vec::new()),
            Body::Full(bytes) => (Some(bytes.len() as u64), bytes.into()),
            Body::Chunked(_) => panic!("the operation has taken long"),
            Body::Stream(length, mut stream) => {
                let mut body = Vec::new();
                while let Some(piece) = poll_fn(|context| stream.as_mut().poll_next(context)).await
                {
                    body.extend_from_slice(&piece.unwrap());
                }
                assert_eq!(body.len() as u64, length);
                (Some(length), body)
            }
        };
        let operation = answer.operation;
        let status = parts.status.as_u16();
        Self { operation, refusal: answer.refusal, status, headers: parts.headers, length, body }
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Empty if there is none.
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// The contents of all elements with this name.
    fn all(&self, element: &str) -> Vec<String> {
        let text = self.text();
        let close = format!("</{element}>");
        let content = |rest: &str| rest.split_once(&close).unwrap().0.to_owned();
        text.split(&format!("<{element}>")).skip(1).map(content).collect()
    }

    /// The content of the first element with this name; empty if there is none.
    fn one(&self, element: &str) -> String {
        self.all(element).into_iter().next().unwrap_or_default()
    }

    fn outcome(&self) -> String {
        let code = if self.status >= 400 { self.one("Code") } else { String::new() };
        format!("{} {code}", self.status).trim().to_owned()
    }
}

impl Host for TestHost {
    fn reader(&self) -> Client {
        self.rounds.set(self.rounds.get() + 1);
        self.client.clone()
    }

    fn local(&self) -> Client {
        self.client.with(Consistency::Stale)
    }

    fn writer(&self) -> Option<Client> {
        Some(self.reader())
    }

    fn reserve(
        &self,
        _: &str,
        _: Direction,
        bytes: usize,
    ) -> Pin<Box<dyn Future<Output = Option<Reservation>> + '_>> {
        assert!((1..=MAX_RESERVATION).contains(&bytes));
        self.reserved.set(self.reserved.get() + bytes);
        let reserved: Reservation = Box::new(Reserved(Rc::clone(&self.reserved), bytes));
        Box::pin(async {
            tokio::time::sleep(self.wait.get()?).await;
            Some(reserved)
        })
    }

    fn admit_anonymous(&self, _: bool) -> bool {
        !self.is_flooded.get()
    }

    fn now(&self) -> Duration {
        Duration::from_secs(now())
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.0.set(self.0.get() - self.1);
    }
}

/// The ETag of a content that was sent whole.
fn etag_of(content: impl AsRef<[u8]>) -> String {
    format!("\"{}\"", hex(&md5(content.as_ref())))
}

/// Bytes in which a shift or a swap would show.
fn noise(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    blake3::Hasher::new().update(&length.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}
