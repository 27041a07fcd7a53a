//! Defines how a client command can fail, and maps each failure to the exit code that scripts rely
//! on.

use std::io;

use jangada::client::Error;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error(transparent)]
    Client(#[from] Error),
    /// The arguments are invalid.
    #[error("{0}")]
    Usage(String),
    /// Standard output cannot be written.
    #[error("cannot write to standard output: {0}")]
    Output(io::Error),
    /// The errors have already been printed. The value is the exit code.
    #[error("the command failed in part; see the errors above")]
    AlreadyReported(u8),
}

// The exit codes. `UNKNOWN` means that a write may or may not have taken effect.
pub(super) const FAILED: u8 = 1;
pub(super) const USAGE: u8 = 2;
pub(super) const NOT_FOUND: u8 = 3;
pub(super) const UNAVAILABLE: u8 = 4;
pub(super) const CONFLICT: u8 = 5;
pub(super) const UNKNOWN: u8 = 6;
pub(super) const TIMEOUT: u8 = 124;

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

impl Failure {
    /// Returns whether the command should exit without printing a message for this failure.
    pub(super) fn is_quiet(&self) -> bool {
        self.is_closed_pipe() || matches!(self, Self::AlreadyReported(_))
    }

    fn is_closed_pipe(&self) -> bool {
        matches!(self, Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe)
    }

    pub(super) fn exit_code(&self) -> u8 {
        match self {
            // It is not an error if the reader of the output closes the pipe early, as `head` does.
            _ if self.is_closed_pipe() => 0,
            Self::Client(error) => code_of(error),
            Self::Usage(_) => USAGE,
            Self::AlreadyReported(code) => *code,
            Self::Output(_) => FAILED,
        }
    }
}

/// Returns the exit code for an error of the client library.
pub(super) fn code_of(error: &Error) -> u8 {
    match error {
        Error::Refused(refusal) => match refusal.code.as_str() {
            "no_such_file" | "no_such_upload" | "not_yet" | "history_gone" => NOT_FOUND,
            "name_exists"
            | "changed"
            | "precondition_failed"
            | "refused"
            | "key_reused"
            | "no_such_part"
            | "lock_held"
            | "lock_lost" => CONFLICT,
            "bad_name" | "bad_parameter" | "bad_body" | "range_not_satisfiable" | "wrong_port" => {
                USAGE
            }
            "outcome_unknown" | "key_forgotten" => UNKNOWN,
            // Too Many Requests, Bad Gateway, Service Unavailable, Gateway Timeout, and
            // Insufficient Storage.
            _ if [429, 502, 503, 504, 507].contains(&refusal.status) => UNAVAILABLE,
            _ => FAILED,
        },
        Error::InvalidRequest(_) => USAGE,
        Error::Conflict(_) => CONFLICT,
        Error::Unavailable(_) => UNAVAILABLE,
        Error::Timeout { .. } => TIMEOUT,
        Error::Unknown(_) => UNKNOWN,
        Error::Gone { .. } => NOT_FOUND,
        _ => FAILED,
    }
}
