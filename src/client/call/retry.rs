//! Decides whether a request is tried again, and when the client gives up.
//!
//! The client tries the servers in turn. A *round* is one attempt at each server. The client moves
//! to the next server if the current one:
//!
//! - is down, or accepts no connection within 3 s (or a quarter of the timeout);
//! - does not respond while another server does, or sends nothing for 8 s;
//! - knows no leader, does not know the token, or is not a jangada server.
//!
//! The client gives up:
//!
//! - at the timeout;
//! - after three rounds in which it has reached no server, unless it is configured to wait for
//!   servers that are starting;
//! - when every server has rejected it permanently.
//!
//! When the timeout is near, a request tells the server how much time is left, so that the server's
//! error response arrives before the client gives up. A transfer that still makes progress is never
//! cut off.
//!
//! A *change* is a request that modifies the cluster. A *long poll* is a request that the server
//! answers only after an event or a time limit, such as a request that waits for a lock.

use std::time::Duration;

use tokio::time::Instant;

use super::{Idempotency, Request};
use crate::endpoint::Endpoint;
use crate::error::{Error, FailureKind, Refusal};

/// What the retry loop remembers about the failed attempts at one request.
pub(super) struct RetryState<'a> {
    request: &'a Request,
    /// The number of configured servers.
    servers: u32,
    /// When to stop retrying.
    pub(super) deadline: Instant,
    /// An attempt with less time than this is not begun: it would be interrupted, and leave the
    /// outcome unknown.
    min_attempt_time: Duration,
    /// The number of failed attempts.
    count: u32,
    /// How many consecutive attempts, up to the latest, could not reach their server or were
    /// rejected as unauthorized.
    unreachable: u32,
    /// Whether the outcome is unknown: the request is a change, and a server may have received it.
    pub(super) in_doubt: bool,
    /// Whether unreachable servers are tried until the deadline, because they may be starting.
    pub(super) waits_for_servers: bool,
    /// Whether a server has already started to serve the request. That server may be restarting, so
    /// the client does not give up early if no server can be reached.
    begun: bool,
    /// The longest duration of a failed attempt that had no effect. Long polls do not count.
    slowest: Duration,
    /// The latest error of a server that was reachable and did not reject the client.
    last_error: Option<Error>,
}

/// The error of one attempt, with the kind of failure, which decides whether to retry.
pub(super) struct AttemptError {
    pub(super) error: Error,
    pub(super) kind: FailureKind,
}

/// How many times each server is tried before the client concludes that none is reachable.
const ROUNDS: u32 = 3;
/// The least time that must be left to begin an attempt, unless the whole timeout is short.
const MIN_ATTEMPT_TIME: Duration = Duration::from_millis(100);
/// About 34 years. Replaces a timeout that is too long to be added to an `Instant`.
const FOREVER: Duration = Duration::from_secs(1 << 30);

impl<'a> RetryState<'a> {
    pub(super) fn new(request: &'a Request, servers: usize, timeout: Duration) -> Self {
        // For a long poll, the timeout starts when the server's wait ends.
        let began = request.waits_until.unwrap_or_else(Instant::now);
        Self {
            request,
            servers: servers as u32,
            deadline: began.checked_add(timeout).unwrap_or(began + FOREVER),
            min_attempt_time: MIN_ATTEMPT_TIME.min(timeout / 8),
            count: 0,
            unreachable: 0,
            in_doubt: false,
            waits_for_servers: false,
            begun: request.begun,
            slowest: Duration::ZERO,
            last_error: None,
        }
    }

    /// Records a failed attempt, and how long it took.
    pub(super) fn record_failure(&mut self, kind: FailureKind, took: Duration) {
        self.count += 1;
        let unreachable = matches!(kind, FailureKind::Unreachable | FailureKind::Unauthorized);
        self.unreachable = if unreachable { self.unreachable + 1 } else { 0 };

        // A long poll that has reached a server counts as begun, even though it has failed. The
        // server may have dropped it because of a restart, so the client keeps trying.
        let is_long_poll = self.request.waits_until.is_some();
        self.begun |= is_long_poll && !unreachable;

        match kind {
            FailureKind::MaybeApplied => {
                self.in_doubt = self.request.idempotency != Idempotency::ReadOnly;
            }
            // A long poll is slow by design, so its duration predicts nothing.
            _ if is_long_poll => {}
            _ => self.slowest = self.slowest.max(took),
        }
    }

    /// Returns the number of completed rounds if the latest attempt has completed a round, and
    /// `None` in the middle of a round.
    pub(super) fn completed_rounds(&self) -> Option<u32> {
        self.count.is_multiple_of(self.servers).then_some(self.rounds())
    }

    fn rounds(&self) -> u32 {
        self.count / self.servers
    }

    /// Returns the latest reason that a reachable server gave for a failure, if there is one.
    pub(super) fn reason(&self) -> Option<String> {
        match &self.last_error {
            Some(Error::Unavailable(reason)) => Some(reason.clone()),
            _ => None,
        }
    }

    /// Returns whether retries cannot help after a failure of this kind.
    pub(super) fn is_permanent(&self, kind: FailureKind) -> bool {
        match kind {
            FailureKind::Permanent => true,
            // All servers were tried, and none accepts the client.
            FailureKind::Unauthorized => self.unreachable >= self.servers,
            _ => false,
        }
    }

    /// Returns the error for the caller, after an attempt has failed permanently with `error`.
    pub(super) fn give_up(&self, endpoint: &Endpoint, error: Error) -> Error {
        match error {
            // An earlier attempt may have been applied, and this refusal does not rule that out. So
            // the outcome stays unknown.
            Error::Refused(refusal) if self.in_doubt && !refusal.is_final() => {
                self.last_attempt_error(format!("{endpoint}: {refusal}"))
            }
            // If the local file cannot be read again, an earlier attempt may still have been
            // applied.
            error @ Error::Local { .. } if self.in_doubt => {
                self.last_attempt_error(error.to_string())
            }
            // The server has rejected the client. Name the server in the message, because each
            // server has its own tokens.
            Error::Refused(refusal) if self.unreachable > 0 => {
                let detail = format!("{endpoint}: {refusal}");
                Error::Refused(Refusal { detail, ..refusal })
            }
            error => error,
        }
    }

    /// Returns the error for a request whose last attempt had no effect: `Unknown` if an earlier
    /// attempt may have been applied, and `Unavailable` otherwise.
    fn last_attempt_error(&self, reason: String) -> Error {
        if self.in_doubt {
            Error::Unknown(format!(
                "an earlier attempt may have succeeded, and the last one failed: {reason}"
            ))
        } else {
            Error::Unavailable(reason)
        }
    }

    /// Decides whether to make another attempt, after a pause, at the next server.
    ///
    /// # Errors
    /// If another attempt is useless, or there is no time for it. The error is the request's final
    /// result. It comes from the last attempt, or from an earlier attempt that explains more.
    pub(super) fn check_retry(
        &mut self,
        endpoint: &Endpoint,
        failure: AttemptError,
        pause: Duration,
    ) -> Result<(), Error> {
        let error = match failure.error {
            error @ Error::Timeout { .. } => error,
            error => Error::Unavailable(format!("{endpoint}: {error}")),
        };
        let error = error.or_unknown(self.in_doubt && failure.kind == FailureKind::MaybeApplied);

        // Retry unless no server can be reached, repeating is unsafe, or the time is up. The
        // servers count as unreachable once `ROUNDS` rounds are over, and the latest attempt at
        // each server has failed to reach it or was rejected.
        let all_tried = self.unreachable >= self.servers && self.rounds() >= ROUNDS;
        let none_reachable = all_tried && !self.begun;
        let unsafe_to_repeat = self.request.idempotency == Idempotency::Unkeyed && self.in_doubt;

        // A client that waits for servers to start keeps trying, but only if they seem to be down.
        // Waiting does not fix an untrusted certificate or a wrong scheme.
        let may_be_starting = self.waits_for_servers && error.is_outage();
        let is_hopeless = none_reachable && !may_be_starting;
        if !is_hopeless && !unsafe_to_repeat && self.has_time(pause) {
            // If this attempt has reached its server, keep its error in case later attempts do not.
            if self.unreachable == 0 {
                self.last_error = Some(error);
            }
            return Ok(());
        }

        // Give up. If the last server was unreachable or rejected the client, prefer the error of a
        // server that was reached: "no leader" explains more than "connection refused". That
        // earlier error is outdated if no server can be reached any more.
        let earlier = self.last_error.take();
        let error = match earlier {
            Some(earlier) if self.unreachable > 0 && !none_reachable => earlier,
            _ => error,
        };

        // Add to the message what the user should know or check.
        let is_misconfigured = !error.is_outage();
        Err(match error {
            Error::Unavailable(reason)
                if none_reachable && self.servers > 1 && is_misconfigured =>
            {
                self.last_attempt_error(format!("{reason} (all {} servers failed)", self.servers))
            }
            Error::Unavailable(reason) if none_reachable && self.servers > 1 => self
                .last_attempt_error(format!(
                    "none of the {} servers can be reached; the last one: {reason}",
                    self.servers
                )),
            Error::Unavailable(reason) if reason.contains("Connection refused") => self
                .last_attempt_error(format!("{reason}; check the address, and the server's log")),
            Error::Unavailable(reason) => self.last_attempt_error(reason),
            error => error,
        })
    }

    /// Returns whether there is time for another attempt after a pause.
    fn has_time(&self, pause: Duration) -> bool {
        let first_round = self.rounds() == 0;

        // A large upload is tried once at every server, even after the deadline, because sending it
        // to the first server may have used up the whole timeout.
        if first_round && self.request.is_large() {
            return true;
        }

        // Avoid an attempt that the deadline would interrupt. After the first round, assume that
        // the next attempt takes as long as the slowest failure so far, plus an eighth as a margin.
        // In two cases, the minimum time is enough even then:
        // - An attempt that may resolve an unknown outcome is worth making, and can be faster.
        // - An upload is not interrupted by the deadline while its content is being sent.
        let needed = if first_round || self.in_doubt || self.request.size() > 0 {
            self.min_attempt_time
        } else {
            self.min_attempt_time.max(self.slowest + self.slowest / 8)
        };
        Instant::now() + pause + needed <= self.deadline
    }
}

impl AttemptError {
    pub(super) fn new(kind: FailureKind, error: Error) -> Self {
        Self { error, kind }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use http::Method;

    use super::*;

    /// The number of attempts within 2 s, at two servers in turn, if each fails with `kind` after
    /// `took` seconds, and the resulting error.
    fn attempts(request: &Request, kind: FailureKind, took: u64) -> (u32, Error) {
        let endpoint = "http://a:1".parse().unwrap();
        let mut tries = RetryState::new(request, 2, Duration::from_secs(2));
        loop {
            tries.record_failure(kind, Duration::from_secs(took));
            let failure = AttemptError::new(kind, Error::Unavailable("no".to_owned()));
            if tries.is_permanent(kind) {
                return (tries.count, tries.give_up(&endpoint, failure.error));
            }
            if let Err(error) = tries.check_retry(&endpoint, failure, Duration::ZERO) {
                return (tries.count, error);
            }
        }
    }

    #[test]
    fn stops_retrying_when_no_attempt_can_succeed() {
        let read = Request::get("/");
        let unkeyed = Request::unkeyed("/");
        let unreachable = attempts(&read, FailureKind::Unreachable, 0);
        let none = "none of the 2 servers";
        assert!(
            matches!(&unreachable, (6, Error::Unavailable(text)) if text.starts_with(none)),
            "{unreachable:?}"
        );
        let unauthorized = attempts(&read, FailureKind::Unauthorized, 0);
        assert!(matches!(unauthorized, (2, Error::Unavailable(_))), "{unauthorized:?}");
        let slow = attempts(&read, FailureKind::NotApplied, 3);
        assert!(matches!(slow, (2, Error::Unavailable(_))), "{slow:?}");
        let unknown = attempts(&unkeyed, FailureKind::MaybeApplied, 0);
        assert!(matches!(unknown, (1, Error::Unknown(_))), "{unknown:?}");
    }

    #[test]
    fn continuation_is_retried_while_no_server_is_reachable() {
        let endpoint = "http://a:1".parse().unwrap();
        let request = Request::get("/").continuing(true);
        let mut tries = RetryState::new(&request, 1, Duration::from_secs(60));
        for _ in 0..=ROUNDS {
            tries.record_failure(FailureKind::Unreachable, Duration::ZERO);
            let failure =
                AttemptError::new(FailureKind::Unreachable, Error::Unavailable("no".to_owned()));
            tries.check_retry(&endpoint, failure, Duration::ZERO).unwrap();
        }
    }

    /// If the last attempt had no effect, the unknown outcome is that of an earlier one.
    #[test]
    fn unknown_outcome_names_the_attempt_that_caused_it() {
        let endpoint: Endpoint = "http://a:1".parse().unwrap();
        let request = Request::keyed(Method::PUT, "/");
        let error_after = |last: FailureKind| {
            let mut tries = RetryState::new(&request, 1, Duration::from_secs(2));
            let mut fail = |kind: FailureKind, pause: u64| {
                tries.record_failure(kind, Duration::ZERO);
                let failure = AttemptError::new(kind, Error::Unavailable("no".to_owned()));
                tries.check_retry(&endpoint, failure, Duration::from_secs(pause))
            };
            fail(FailureKind::MaybeApplied, 0).unwrap();
            fail(last, 3).unwrap_err().to_string()
        };
        let unknown = "it is not known whether this was done: ";
        assert_eq!(error_after(FailureKind::MaybeApplied), format!("{unknown}http://a:1: no"));
        let before = "an earlier attempt may have succeeded, and the last one failed: ";
        assert_eq!(
            error_after(FailureKind::NotApplied),
            format!("{unknown}{before}http://a:1: no")
        );
    }

    #[test]
    fn only_a_final_refusal_settles_an_unknown_outcome() {
        let endpoint = "http://a:1".parse().unwrap();
        let request = Request::keyed(Method::POST, "/");
        let is_unknown = |is_lost: bool, status, code| {
            let mut tries = RetryState::new(&request, 1, Duration::from_secs(2));
            if is_lost {
                tries.record_failure(FailureKind::MaybeApplied, Duration::ZERO);
            }
            matches!(
                tries.give_up(&endpoint, Refusal::predicted(status, code, "")),
                Error::Unknown(_)
            )
        };
        for (status, code, alone, after_a_lost_attempt) in [
            (412, "precondition_failed", false, false),
            (409, "lock_held", false, false),
            (507, "store_full", false, true),
            (401, "unauthorized", false, true),
            (500, "internal", false, true),
        ] {
            let found = [false, true].map(|is_lost| is_unknown(is_lost, status, code));
            assert_eq!(found, [alone, after_a_lost_attempt], "{code}");
        }
    }

    /// A log may be truncated between two attempts to append it. If the outcome were reported as a
    /// failure, the user would append it twice.
    #[test]
    fn unreadable_file_does_not_settle_an_unknown_outcome() {
        let endpoint = "http://a:1".parse().unwrap();
        let request = Request::keyed(Method::POST, "/");
        let mut tries = RetryState::new(&request, 1, Duration::from_secs(2));
        let unreadable = || {
            let error = io::ErrorKind::UnexpectedEof.into();
            Error::Local { what: "log".to_owned(), error }
        };
        assert!(matches!(tries.give_up(&endpoint, unreadable()), Error::Local { .. }));
        tries.record_failure(FailureKind::MaybeApplied, Duration::ZERO);
        assert!(matches!(tries.give_up(&endpoint, unreadable()), Error::Unknown(_)));
    }
}
