//! The limits of the HTTP server apply to all workers together. [`Shared`] hands out permits for
//! requests, watches and the memory of bodies, and refuses with `overloaded` when there are none
//! left. A *watch* is a request whose response streams the changes to files.
//!
//! The memory for bodies is divided between *owners*, which are tokens and S3 access keys. Each
//! owner may hold only a *share* of it, so that one client cannot starve the others.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use actix_web::{HttpResponse, HttpResponseBuilder};
use bytes::Bytes;
use jangada_net::internal::LogLimiter;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::config::limits::Limits;
use crate::http::access::tokens::{MAX_WATCHES, RateLimiter, Token};
use crate::http::admin::Admin;
use crate::http::config::HttpConfig;
use crate::http::message::body::PAGE_BYTES;
use crate::http::message::response::BufferedBody;
use crate::http::metrics::HttpMetrics;
use crate::http::problem::{Code, Problem};
use crate::http::worker::memory::{BodyMemory, Owner, Purpose, Reservation};

/// The state that all workers share.
pub struct Shared {
    /// The configuration of the HTTP server.
    pub config: HttpConfig,
    /// The interface through which handlers administer the server.
    pub admin: Arc<dyn Admin>,
    /// The metrics of the HTTP server.
    pub metrics: HttpMetrics,
    /// The number of open connections from each client host.
    pub(crate) connections_by_host: Mutex<BTreeMap<IpAddr, usize>>,
    /// Limits the rate of all requests without a token together.
    pub(crate) anonymous_limiter: RateLimiter,
    /// Limits how many refused requests are written to the audit log.
    pub(crate) audited_refusals: RateLimiter,
    /// Limits the log lines about refused tokens.
    pub(crate) logged_refusals: Mutex<LogLimiter>,
    /// Limits the requests in progress.
    requests: Arc<Semaphore>,
    /// Limits the open watches of all clients together.
    watches: Arc<Semaphore>,
    /// Limits the requests that wait, with one semaphore for each kind of [`Wait`].
    waits: [Arc<Semaphore>; 2],
    memory: Arc<BodyMemory>,
}

/// The permits of one watch: the first for the server's limit, and the second for the limit of the
/// watch's token, if it has a token.
pub type WatchPermits = (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>);

/// What a request waits for.
#[derive(Clone, Copy)]
pub enum Wait {
    /// The request waits to take a lock.
    Lock,
    /// The request waits for the holder of a lock to change.
    Change,
}

/// Responses up to this size do not count towards the memory limit, because actix-web has a buffer
/// of this size for each connection anyway.
const MAX_UNCOUNTED_BYTES: usize = 32 * 1024;
/// The largest request body that may use the reserve for small requests.
const MAX_SMALL_BYTES: usize = 256 << 10;
/// With more requests in flight than this, a download fetches only [`MAX_UNCOUNTED_BYTES`] before
/// it reserves memory.
const MANY_REQUESTS: u64 = 512;

impl Shared {
    pub(crate) fn new(config: HttpConfig, admin: Arc<dyn Admin>) -> Self {
        let limits = &config.limits;
        let semaphore =
            |permits: usize| Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS)));
        Self {
            requests: semaphore(limits.requests),
            watches: semaphore(limits.watches),
            waits: [(); 2].map(|()| semaphore(max_waits(limits))),
            memory: BodyMemory::new(limits.body_memory),
            metrics: HttpMetrics::new(),
            connections_by_host: Mutex::default(),
            anonymous_limiter: RateLimiter::default(),
            audited_refusals: RateLimiter::default(),
            logged_refusals: Mutex::default(),
            config,
            admin,
        }
    }

    /// Reserves memory for the body of a request, which counts towards the share of its token.
    ///
    /// # Errors
    /// Fails for the same reason as [`reserve_for_request_of`](Self::reserve_for_request_of).
    pub async fn reserve_for_request(
        &self,
        token: Option<&Token>,
        bytes: usize,
    ) -> Result<Reservation, Problem> {
        self.reserve_for_request_of(Token::owner_of_request(token), bytes).await
    }

    /// Reserves memory for the body of a request.
    ///
    /// If the normal memory is exhausted, a small request tries a separate reserve, so that it
    /// usually need not wait. Otherwise the request waits in a queue, for up to the request
    /// timeout. Refusing it at once would be unfair: other clients would take the freed memory
    /// before it retries.
    ///
    /// # Errors
    /// If the total limit, or this owner's share, stays exhausted until the timeout.
    pub async fn reserve_for_request_of(
        &self,
        owner: Owner,
        bytes: usize,
    ) -> Result<Reservation, Problem> {
        if let Some(reservation) = self.memory.try_reserve(owner, Purpose::Request, bytes) {
            return Ok(reservation);
        }
        if bytes <= MAX_SMALL_BYTES
            && let Some(reservation) = self.memory.try_reserve(owner, Purpose::SmallRequest, bytes)
        {
            return Ok(reservation);
        }

        // The future is boxed, because it would otherwise enlarge the future of every small write.
        let waiting = self.memory.wait_for(owner, bytes);
        let waiting = Box::pin(tokio::time::timeout(self.config.limits.request_timeout, waiting));
        waiting.await.map_err(|_| self.out_of_memory(owner))
    }

    /// Returns an empty reservation for the additional chunks that speed up an upload. It can grow
    /// only while memory is plentiful.
    pub fn spare_memory(&self, owner: Owner) -> Reservation {
        self.memory.empty(owner, Purpose::Spare)
    }

    /// Returns the most memory that the bodies of all requests may hold, in bytes.
    pub fn request_memory_limit(&self) -> usize {
        self.memory.direction_limit()
    }

    /// Reserves memory for the body of a response, which counts towards the share of its token.
    ///
    /// # Errors
    /// If the total limit, or this token's share, is exhausted.
    pub fn reserve_for_response(
        &self,
        token: Option<&Token>,
        bytes: usize,
    ) -> Result<Reservation, Problem> {
        let owner = token.map_or(Owner::Nobody, |token| Owner::token(&token.name));
        self.reserve_for_response_of(owner, bytes)
    }

    /// Reserves memory for the body of a response.
    ///
    /// # Errors
    /// If the total limit, or this owner's share, is exhausted.
    pub fn reserve_for_response_of(
        &self,
        owner: Owner,
        bytes: usize,
    ) -> Result<Reservation, Problem> {
        let reservation = self.memory.try_reserve(owner, Purpose::Response, bytes);
        reservation.ok_or_else(|| self.out_of_memory(owner))
    }

    fn out_of_memory(&self, owner: Owner) -> Problem {
        let limit = self.config.limits.body_memory;
        let whose = if matches!(owner, Owner::Token(_)) { " of this token" } else { "" };
        let detail = format!(
            "the transfers{whose} in progress have reached their share of the memory limit of \
             {limit} bytes: try again later"
        );
        Problem::new(Code::Overloaded, detail)
    }

    /// Returns how much memory is reserved for bodies.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.memory.held_bytes() as u64
    }

    /// Returns how many bytes of a file a download may fetch before it reserves memory.
    ///
    /// A download learns the file's size only from its first fetch, so it cannot reserve memory for
    /// that fetch. With many requests in flight, this uncounted memory would add up, so the first
    /// fetch is then smaller.
    pub fn first_page_bytes(&self) -> u64 {
        match self.metrics.in_flight.get() {
            0..=MANY_REQUESTS => PAGE_BYTES,
            _ => MAX_UNCOUNTED_BYTES as u64,
        }
    }

    /// Completes a response with this body, and reserves memory for it until it is sent.
    ///
    /// # Errors
    /// If the total limit, or this token's share, is exhausted.
    pub fn buffered_response(
        &self,
        token: Option<&Token>,
        mut response: HttpResponseBuilder,
        bytes: Bytes,
    ) -> Result<HttpResponse, Problem> {
        if bytes.len() <= MAX_UNCOUNTED_BYTES {
            return Ok(response.body(bytes));
        }
        let memory = self.reserve_for_response(token, bytes.len())?;
        Ok(response.body(BufferedBody { piece: bytes.len(), bytes, _memory: Some(memory) }))
    }

    /// Counts a new watch until the permits are dropped.
    ///
    /// # Errors
    /// If the limit for all watches, or the limit for this token's watches, is reached.
    pub fn acquire_watch(&self, token: Option<&Token>) -> Result<WatchPermits, Problem> {
        let acquire = |permits: &Arc<Semaphore>, limit: usize, whose: &str| {
            Arc::clone(permits).try_acquire_owned().map_err(|_| {
                let detail = format!(
                    "{limit} watches{whose} are open, which is the limit: close some, or try \
                     another server"
                );
                Problem::new(Code::Overloaded, detail)
            })
        };

        let token_permit = match token {
            Some(token) => Some(acquire(&token.watches, MAX_WATCHES, " of this token")?),
            None => None,
        };
        let server_permit = acquire(&self.watches, self.config.limits.watches, "")?;
        Ok((server_permit, token_permit))
    }

    /// Counts a waiting request until the permit is dropped.
    ///
    /// # Errors
    /// If too many requests with the same kind of `Wait` are waiting already.
    pub fn acquire_wait(&self, wait: Wait) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.waits[wait as usize]).try_acquire_owned().map_err(|_| {
            let limit = max_waits(&self.config.limits);
            let what = match wait {
                Wait::Lock => "a lock",
                Wait::Change => "a lock to change its holder",
            };
            let detail = format!(
                "{limit} requests are waiting for {what}, which is the limit: try again later"
            );
            Problem::new(Code::Overloaded, detail)
        })
    }

    /// Returns whether more than three quarters of the allowed connections are open. The server
    /// then closes each connection after its response. Otherwise idle keep-alive connections, which
    /// need no token, could lock everybody out.
    pub(crate) fn is_crowded(&self) -> bool {
        let max_connections = self.config.limits.connections as u64;
        self.metrics.connections.get() > max_connections * 3 / 4
    }

    /// Counts a request until the permit is dropped, or refuses it if there are too many.
    pub fn acquire_request(&self) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.requests).try_acquire_owned().map_err(|_| {
            let limit = self.config.limits.requests;
            let detail =
                format!("{limit} requests are in progress, which is the limit: try again later");
            Problem::new(Code::Overloaded, detail)
        })
    }
}

/// Returns how many requests may wait at once, for each kind of [`Wait`].
///
/// Each waiting request occupies a connection and a request permit. The two kinds get a quarter
/// each, so half of the capacity remains for other requests. Otherwise waiting requests could keep
/// the holders of the locks from renewing and releasing them.
fn max_waits(limits: &Limits) -> usize {
    limits.requests.min(limits.connections) / 4
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use actix_web::body::to_bytes;
    use jangada_engine::{ClockKind, run};
    use tokio::time::timeout;

    use super::*;
    use crate::http::access::tokens::{Tokens, hash_token};
    use crate::http::testing;

    #[tokio::test]
    async fn large_answers_reserve_memory_until_sent() {
        let shared = testing::shared(Limits { body_memory: 200 << 10, ..Limits::default() });
        let answer = |size: usize| {
            shared.buffered_response(None, HttpResponse::Ok(), vec![7_u8; size].into())
        };
        let first = answer(150 << 10).unwrap();
        let refused = answer(100 << 10).err().map(|problem| problem.code);
        assert_eq!(refused, Some(Code::Overloaded));
        assert!(answer(MAX_UNCOUNTED_BYTES).is_ok());
        let sent = to_bytes(first.into_body()).await.unwrap();
        assert_eq!(sent.len(), 150 << 10);
        assert!(answer(100 << 10).is_ok());
    }

    #[test]
    fn downloads_leave_memory_for_uploads() {
        let shared = testing::shared(Limits { body_memory: 400 << 10, ..Limits::default() });
        let answer = || {
            let body = vec![7_u8; 100 << 10].into();
            shared.buffered_response(None, HttpResponse::Ok(), body).ok()
        };
        let answers: Vec<_> = std::iter::from_fn(answer).collect();
        assert_eq!(answers.len(), 3);
        assert!(
            shared.memory.try_reserve(Owner::WithoutToken, Purpose::Request, 100 << 10).is_some()
        );
    }

    /// Hundreds of uploads at once are slower, but none is refused.
    #[test]
    fn uploads_wait_for_memory() {
        let limits = Limits { body_memory: 400 << 10, ..Limits::default() };
        let timeout = limits.request_timeout;
        let shared = testing::shared(limits);
        let waited = run(ClockKind::Virtual, async {
            let reserve = async || shared.reserve_for_request(None, 200 << 10).await.ok();
            let first = reserve().await;
            let began = tokio::time::Instant::now();
            let release = async {
                tokio::time::sleep(timeout / 2).await;
                drop(first);
            };
            let (second, ()) = tokio::join!(reserve(), release);
            assert!(second.is_some() && began.elapsed() == timeout / 2);
            assert!(reserve().await.is_none());
            began.elapsed()
        });
        assert_eq!(waited.unwrap(), timeout / 2 + timeout);
    }

    /// An upload that waits is first in line for the memory that is still free.
    #[test]
    fn small_requests_do_not_wait_behind_an_upload() {
        let shared = testing::shared(Limits::default());
        let tokens = two_tokens();
        let ran = run(ClockKind::Virtual, async {
            for token in [None, tokens.find("one")] {
                let reserve = |bytes| Box::pin(shared.reserve_for_request(token.as_deref(), bytes));
                let mut held = Vec::new();
                let _waiting = loop {
                    let mut upload = reserve(5 << 20);
                    match timeout(Duration::ZERO, &mut upload).await {
                        Ok(memory) => held.push(memory),
                        Err(_) => break upload,
                    }
                };
                let uploads = held.len();
                while let Ok(memory) = timeout(Duration::ZERO, reserve(MAX_SMALL_BYTES)).await {
                    held.push(memory);
                }
                assert_eq!((held.len() - uploads) * MAX_SMALL_BYTES, 12 << 20);
            }
        });
        ran.unwrap();
        assert_eq!(shared.reserved_bytes(), 0);
    }

    fn two_tokens() -> Tokens {
        let lines = ["one", "other"].map(|name| format!("{name} read {}", hash_token(name)));
        Tokens::parse(&lines.join("\n")).unwrap()
    }

    /// Otherwise, slow uploads or unread downloads of one client could block those of all others.
    #[test]
    fn one_token_cannot_take_all_memory_for_bodies() {
        let shared = testing::shared(Limits::default());
        let tokens = two_tokens();
        let upload = |token| {
            let owner = Token::owner_of_request(tokens.find(token).as_deref());
            shared.memory.try_reserve(owner, Purpose::Request, 1 << 20)
        };
        let download =
            |token| shared.reserve_for_response(tokens.find(token).as_deref(), 1 << 20).ok();
        let uploads: Vec<_> = std::iter::from_fn(|| upload("one")).collect();
        assert_eq!(uploads.len(), 144);
        let downloads: Vec<_> = std::iter::from_fn(|| download("one")).collect();
        assert_eq!(downloads.len(), 48, "uploads and downloads also count together");
        assert!(upload("other").is_some() && download("other").is_some());
    }

    /// Otherwise a backup, which also watches, could fail.
    #[test]
    fn one_token_cannot_take_every_watch() {
        let shared = testing::shared(Limits::default());
        let tokens = two_tokens();
        let watch = |token| shared.acquire_watch(tokens.find(token).as_deref()).ok();
        let open: Vec<_> = std::iter::from_fn(|| watch("one")).collect();
        assert_eq!(open.len(), MAX_WATCHES);
        assert!(watch("other").is_some());
    }
}
