//! Classifies the failures of a simulated user's HTTP calls. Some failures guarantee that the
//! request had no effect, and others leave its outcome unknown. The classes follow the manual's
//! table of retries.
//!
//! In a `Check<Outcome<T>>`, the outer error is a violation, which ends the simulated run. The
//! inner error is a `Failure` of the call, which may well be legitimate.

use std::fmt::{Debug, Display};

use bytes::Bytes;
use http::Response;
use jangada_client::internal::prelude::*;
use jangada_client::{Error, Refusal};

use super::User;
use crate::history::Call;
use crate::network::NoAnswer;
use crate::violation::{Check, Violation, ensure};

/// The reason given for a call that the user has cancelled.
pub(super) const DROPPED: &str = "dropped";

pub(super) type Outcome<T> = Result<T, Failure>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Failure {
    /// The request had no effect, and was refused with this error code. Some state of the store
    /// during the call must justify the code.
    Refused(String),
    /// The request had no effect, because of a fault or a full disk.
    Outage(String),
    /// The request may have had its effect, or may still have it.
    Unknown(String),
}

/// Classifies the result of a client call. An error that only a faulty server can cause is a
/// violation.
pub(super) fn of_call<T>(result: Result<T, Error>) -> Check<Outcome<T>> {
    let failure = match result {
        Ok(answer) => return Ok(Ok(answer)),
        Err(Error::Refused(refusal)) => of_refusal(refusal)?,
        Err(Error::Unknown(reason)) => Failure::Unknown(reason),
        Err(error) if error.is_outage() => Failure::Outage(error.to_string()),
        Err(error) => return Err(Violation::new("client_accepts_the_answer", error.to_string())),
    };
    Ok(Err(failure))
}

/// Classifies the result of one raw request. A refusal without a body gets the code `http_STATUS`.
pub(super) fn of_attempt(
    result: Result<Response<Bytes>, NoAnswer>,
) -> Check<Outcome<Response<Bytes>>> {
    let failure = match result {
        Ok(response) if response.status().is_success() || response.status() == 304 => {
            return Ok(Ok(response));
        }
        Ok(response) => of_refusal(Refusal::of(response.status().as_u16(), response.body()))?,
        Err(NoAnswer::NotSent) => Failure::Outage("no connection".to_owned()),
        Err(NoAnswer::Lost) => Failure::Unknown("no response".to_owned()),
    };
    Ok(Err(failure))
}

/// Classifies an error response by its HTTP status. The status 500 is always a violation.
fn of_refusal(Refusal { status, code, detail, .. }: Refusal) -> Check<Failure> {
    ensure!(status != 500, "no_internal_error", "a server answers 500 {code}: {detail}");
    Ok(match status {
        504 => Failure::Unknown(code),
        307 | 408 | 429 | 503 => Failure::Outage(code),
        // The request's body ended early.
        400 if code == "incomplete" => Failure::Outage(code),
        // 507 means either full disks, or that a limit of the store is reached. The latter is an
        // ordinary refusal, which the state of the store must justify.
        507 if detail.contains("disk") => Failure::Outage(code),
        _ => Failure::Refused(code),
    })
}

impl<'a> User<'a> {
    /// Notes the start of a call in the trace. Returns the `Call`, which checks the outcome against
    /// the states that the store has from this moment on.
    pub(super) fn begin(&self, what: impl Display) -> Call<'a> {
        let call = self.cluster.history.begin(what.to_string());
        self.cluster.note(format_args!("{:.300} begins at index {}", call.what, call.began));
        self.began_healed.set(self.cluster.is_healed());
        call
    }

    /// Writes the outcome of a call to the trace, and counts it.
    ///
    /// If the call began in a healthy cluster after all faults had ended, it should not end in an
    /// outage or with an unknown outcome. `doubt_outage` then reports a violation, unless something
    /// like a leader change explains the failure.
    pub(super) fn note(&self, call: &Call<'_>, outcome: &Outcome<impl Debug>) {
        self.cluster.note(format_args!("{:.80}: {:.400}", call.what, format!("{outcome:?}")));

        if let Err(Failure::Outage(why) | Failure::Unknown(why)) = outcome {
            // The user may have cancelled the call, or asked to be redirected to the leader.
            let is_caused_by_user = [DROPPED, "not_leader"].contains(&why.as_str());
            if !is_caused_by_user && self.began_healed.get() {
                self.cluster.doubt_outage(format!("{:.80}: {why}", call.what));
            }
        }

        self.cluster.count(match outcome {
            Ok(_) => "HTTP calls answered",
            Err(Failure::Refused(_)) => "HTTP calls refused",
            Err(Failure::Outage(_)) => "HTTP calls in an outage",
            Err(Failure::Unknown(_)) => "HTTP calls of unknown outcome",
        });
    }
}
