//! Simulates *crowds*: many clients that upload slowly, all with the same access key or token.
//!
//! A server limits the memory that the requests of one credential may hold, which is called the
//! credential's *share*. This module checks that limit.
//!
//! A *bystander* is one more client that starts an upload meanwhile. A crowd must not block
//! bystanders that have another credential. A small crowd must not even block those with its own
//! credential.
//!
//! No upload here is ever finished, so none of them changes the store.

use std::fmt::Write;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use jangada_client::{AccessKey, KeyRequest};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::request::{Invocation, Request, Sender};
use super::{User, buckets};
use crate::cluster::machine::Machine;
use crate::cluster::waiting::admin_client;
use crate::cluster::{Cluster, Port};
use crate::network::CLIENTS;
use crate::random::Rng;
use crate::users::names::BUCKET;
use crate::violation::{Check, ensure};

/// A crowd of this size holds far less than its share of a server's memory.
const SMALL_CROWD: usize = 60;
/// A crowd of this size needs more than its share.
const LARGE_CROWD: usize = 400;
const LARGE_FILE: usize = 5 << 20;
const SMALL_FILE: usize = 250 << 10;
/// What a slow client sends each second, which is enough for the server's minimum rate.
const BYTES_PER_SECOND: usize = 2048;
/// How long a bystander waits to see whether it is refused. This must exceed the 5 s for which a
/// server lets a request wait for memory before it refuses the request.
const BYSTANDER_SECONDS: usize = 7;
/// The longest time that a crowd keeps sending, which outlasts all bystanders.
const CROWD_SECONDS: usize = 12;
/// The text that both the HTTP port and the S3 port send when they refuse a request for lack of
/// memory.
const NO_MEMORY: &str = "have reached their share of";

enum Credential {
    Key(AccessKey),
    Token(String),
}

/// An upload as it is sent to a port.
#[derive(Clone)]
struct RawUpload {
    port: Port,
    /// The request line and the headers, without the empty line after them.
    head: String,
    body: Bytes,
}

/// Lets one or two crowds upload to a server, and checks that other uploads are admitted meanwhile.
pub(crate) async fn slow_uploads(cluster: &Cluster, rng: &mut Rng) -> Check {
    let mut credentials = Vec::new();
    for _ in 0..rng.range(2..4) {
        let Some(credential) = create_credential(cluster, rng).await? else { return Ok(()) };
        credentials.push(credential);
    }
    let machine = cluster.any_machine(rng);
    let crowd_size = *rng.pick(&[SMALL_CROWD, LARGE_CROWD, LARGE_CROWD]);

    // All credentials but the first get a crowd, which leaves when `clients` is dropped.
    let mut clients = JoinSet::new();
    for credential in &credentials[1..] {
        let size = *rng.pick(&[SMALL_FILE, LARGE_FILE, LARGE_FILE]);
        let upload = RawUpload::new(cluster, rng, credential, size);
        cluster.note(format_args!(
            "{crowd_size} slow clients send to {machine}: {}",
            upload.head.escape_debug()
        ));
        for _ in 0..crowd_size {
            clients.spawn_local(upload.clone().send_slowly(
                cluster.clone(),
                machine.clone(),
                CROWD_SECONDS,
            ));
        }
    }
    sleep(rng.millis(500..2500)).await;

    // Start the bystanders. Beside small crowds, every credential must be admitted. A large crowd
    // uses up its own credential's share, which leaves only the first credential, without a crowd.
    let bystanders = if crowd_size == SMALL_CROWD { &credentials[..] } else { &credentials[..1] };
    let mut responses = JoinSet::new();
    for credential in bystanders {
        let upload = RawUpload::new(cluster, rng, credential, LARGE_FILE);
        responses.spawn_local(upload.send_slowly(
            cluster.clone(),
            machine.clone(),
            BYSTANDER_SECONDS,
        ));
    }

    // No bystander may be refused for lack of memory. Any other failure is tolerated, because an
    // injected fault may have caused it.
    for response in responses.join_all().await.into_iter().flatten() {
        ensure!(
            !response.contains(NO_MEMORY),
            "slow_clients_block_nobody",
            "beside crowds of {crowd_size} slow clients, {machine} responds: {response}"
        );
        if response.is_empty() {
            cluster.count("uploads admitted beside slow ones");
        }
    }
    Ok(())
}

/// Creates either an API token or an S3 access key. With a key, also creates the bucket to upload
/// to. Returns `None` if the cluster fails to create the credential.
async fn create_credential(cluster: &Cluster, rng: &mut Rng) -> Check<Option<Credential>> {
    let admin = admin_client(cluster, rng);
    let name = format!("crowd-{}", rng.uuid());
    if rng.chance(0.3) {
        let created = admin.create_token(&name, &["read", "write"], None).await;
        return Ok(created.ok().map(Credential::Token));
    }

    let mut wanted = KeyRequest::new(name);
    wanted.admin = vec!["*".into()];
    let Ok(key) = admin.create_key(&wanted).await else { return Ok(None) };
    let mut user = User { cluster, rng, key, repeats: Vec::new() };
    user.call(buckets::create(BUCKET, &user.key)).await?;
    Ok(Some(Credential::Key(user.key)))
}

impl RawUpload {
    /// Chooses one of the ways in which the credential can upload a file of this size.
    fn new(cluster: &Cluster, rng: &mut Rng, credential: &Credential, size: usize) -> Self {
        let content = Bytes::from(vec![0; size]);
        match credential {
            Credential::Key(key) => Self::over_s3(cluster, rng, key, content),
            Credential::Token(token) => {
                let head = format!(
                    "PUT /v1/files/slow HTTP/1.1\r\nhost: localhost\r\n\
                     authorization: Bearer {token}\r\ncontent-length: {size}\r\n"
                );
                Self { port: Port::Api, head, body: content }
            }
        }
    }

    fn over_s3(cluster: &Cluster, rng: &mut Rng, key: &AccessKey, content: Bytes) -> Self {
        let mut request = Request::new(Method::PUT, &format!("{BUCKET}/slow"));
        if rng.chance(0.2) {
            request = Request::new(Method::POST, BUCKET);
            request.sender = Sender::Form { key: "slow".to_owned(), most_bytes: content.len() };
        }
        request.body = content;

        // Send no `amz-sdk-invocation-id`. With that header, the store would record that the upload
        // was admitted, and these uploads must not change the store.
        let invocation = Invocation::new(rng, &request, key).without_id();
        let signed = invocation.sign(&request, "localhost", cluster.wall_clock().as_secs());
        let (parts, body) = signed.into_parts();

        let mut head = format!("{} {} HTTP/1.1\r\n", parts.method, parts.uri);
        for (name, value) in &parts.headers {
            _ = write!(head, "{name}: {}\r\n", String::from_utf8_lossy(value.as_bytes()));
        }
        if !parts.headers.contains_key("content-length") {
            _ = write!(head, "content-length: {}\r\n", body.len());
        }
        Self { port: Port::S3, head, body }
    }

    /// Sends the beginning of the upload, for up to `seconds`. Returns the server's response so
    /// far, which is empty if the server has admitted the upload. Returns `None` if the connection
    /// has failed.
    async fn send_slowly(
        self,
        cluster: Cluster,
        machine: Rc<Machine>,
        seconds: usize,
    ) -> Option<String> {
        let interface = cluster.network.interface(CLIENTS);
        let mut socket = interface.dial(machine.address(self.port)).await.ok()?;
        socket.write_all(format!("{}\r\n", self.head).as_bytes()).await.ok()?;

        // Each second, send one piece, and spend the rest of the second reading any response.
        let mut response = Vec::new();
        for piece in self.body.chunks(BYTES_PER_SECOND).take(seconds) {
            let next_second = Instant::now() + Duration::from_secs(1);
            timeout_at(next_second, socket.write_all(piece)).await.ok()?.ok()?;
            while let Ok(read) = timeout_at(next_second, socket.read_buf(&mut response)).await {
                let is_closed = matches!(read, Ok(0) | Err(_));
                if is_closed {
                    return (!response.is_empty()).then(|| text_of(&response));
                }
            }
            if !response.is_empty() {
                break;
            }
        }
        Some(text_of(&response))
    }
}

fn text_of(response: &[u8]) -> String {
    String::from_utf8_lossy(response).into_owned()
}
