//! Defines the flags that client commands share, such as endpoints, credentials and preconditions,
//! and builds the client from them. It also ends a command when a signal arrives.

use std::fmt::Display;
use std::io;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, ValueEnum};
use jangada::actors::Consistency;
use jangada::client::{self, DEFAULT_ENDPOINTS, Endpoint, Precondition};
use jangada::files::LockToken;
use jangada::script::parse_duration;
use tokio::signal::unix::{self, SignalKind};
use uuid::Uuid;

use super::failure::Failure;

#[derive(Args)]
#[command(next_help_heading = "Connection and output options")]
pub(super) struct Options {
    /// The URLs of one or more servers, as `http://HOST[:PORT][/PATH]`; they are tried until one
    /// responds [default: http://127.0.0.1:3001 to 3005]
    #[arg(long, value_name = "URL,...", env = "JANGADA_ENDPOINTS")]
    endpoints: Vec<List<Endpoint>>,
    /// The CA certificate to trust for `https`, instead of the system's [default: the system's CAs]
    #[arg(long, value_name = "FILE", env = "JANGADA_CACERT")]
    cacert: Option<PathBuf>,
    /// A file whose first line is the token [default: the token in JANGADA_TOKEN]
    #[arg(long, value_name = "FILE", env = "JANGADA_TOKEN_FILE")]
    token_file: Option<PathBuf>,
    /// How long to keep trying, as in `500ms`, `30s`, `2m`; a transfer that makes progress is not
    /// aborted. Without this flag, a command gives up early if all servers refuse connections
    /// [default: 30s]
    #[arg(long, value_name = "TIME", env = "JANGADA_TIMEOUT", value_parser = parse_timeout)]
    timeout: Option<Duration>,
    /// The output format
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t = Output::Table)]
    pub(super) output: Output,
    /// Print only errors on standard error
    #[arg(short, long)]
    pub(super) quiet: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Output {
    Table,
    Json,
}

/// What a read may miss.
#[derive(Args)]
pub(super) struct ConsistencyArguments {
    /// The read consistency: `linearizable` sees all acknowledged writes; `lease` does too, unless
    /// clocks drift; `stale` may miss writes that the contacted server has not applied
    #[arg(long, value_enum, value_name = "LEVEL", default_value_t = Level::Linearizable)]
    consistency: Level,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Level {
    Linearizable,
    Lease,
    Stale,
}

/// What must hold for a change.
#[derive(Args)]
pub(super) struct PreconditionArguments {
    /// Make the change only if the file has this revision or version (UUID.N), as shown by `stat`;
    /// 0 means that the file must not exist
    #[arg(long, value_name = "N", value_parser = parse_precondition)]
    if_revision: Option<Precondition>,
}

/// The lock that a change depends on. No variable stands for it: a fence is asked for.
#[derive(Args)]
pub(super) struct Fence {
    /// Make the change only while the lock with this fencing token is held, as in
    /// `--if-lock "$JANGADA_LOCK"`
    #[arg(long, value_name = "TOKEN")]
    pub(super) if_lock: Option<LockToken>,
}

/// An argument that is a list, with commas or whitespace between its items.
#[derive(Clone)]
pub(super) struct List<T>(Vec<T>);

impl<T: Clone> List<T> {
    /// Parses a non-empty list, with `parse_item` for each item.
    pub(super) fn parse(
        text: &str,
        parse_item: fn(&str) -> Result<T, String>,
    ) -> Result<Self, String> {
        let items: Vec<_> = jangada_text::list(text).map(parse_item).collect::<Result<_, _>>()?;
        if items.is_empty() { Err("the list is empty".to_owned()) } else { Ok(Self(items)) }
    }

    /// Concatenates the lists of a repeated flag.
    pub(super) fn join(lists: &[Self]) -> Vec<T> {
        lists.iter().flat_map(|list| list.0.clone()).collect()
    }
}

impl<T: Clone + FromStr<Err: Display>> FromStr for List<T> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text, |item| item.parse().map_err(|error: T::Err| error.to_string()))
    }
}

impl PreconditionArguments {
    pub(super) fn precondition(&self) -> Precondition {
        self.if_revision.unwrap_or_default()
    }
}

impl ConsistencyArguments {
    pub(super) fn consistency(&self) -> Consistency {
        match self.consistency {
            Level::Linearizable => Consistency::Linearizable,
            Level::Lease => Consistency::Lease,
            Level::Stale => Consistency::Stale,
        }
    }
}

impl Options {
    /// Returns whether no endpoints were given.
    pub(super) fn uses_default_endpoints(&self) -> bool {
        self.endpoints.is_empty()
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(client::Options::default().timeout)
    }

    /// Returns whether the user has set a timeout.
    pub(super) fn has_timeout(&self) -> bool {
        self.timeout.is_some()
    }

    /// Counts how many of `--cacert` and `--token-file` are `-`, which means standard input.
    pub(super) fn standard_inputs(&self) -> usize {
        let files = self.cacert.iter().chain(&self.token_file);
        files.filter(|path| jangada_text::is_standard(path)).count()
    }

    /// Builds the client's options from the flags. This reads the token.
    pub(super) fn client(&self) -> Result<client::Options, Failure> {
        let endpoints = if self.uses_default_endpoints() {
            default_client().endpoints
        } else {
            List::join(&self.endpoints)
        };
        let token = client::read_token(self.token_file.as_deref())
            .map_err(|error| Failure::Usage(error.to_string()))?;
        Ok(client::Options {
            endpoints,
            authority: self.cacert.clone(),
            token,
            timeout: self.timeout(),
        })
    }
}

/// Returns the client options that apply without any flags.
pub(super) fn default_client() -> client::Options {
    let endpoints = DEFAULT_ENDPOINTS.split(',').filter_map(|text| text.parse().ok()).collect();
    client::Options { endpoints, ..Default::default() }
}

/// Waits for SIGINT or SIGTERM, and returns the signal's number. SIGHUP is not caught: after a
/// hangup nobody would read a message, and the signal must stay ignored under `nohup`.
pub(super) async fn signal() -> io::Result<i32> {
    let mut interrupt = unix::signal(SignalKind::interrupt())?;
    let mut terminate = unix::signal(SignalKind::terminate())?;
    Ok(tokio::select! {
        _ = interrupt.recv() => libc::SIGINT,
        _ = terminate.recv() => libc::SIGTERM,
    })
}

/// Ends the program by raising a caught signal again, with its default action.
///
/// An exit code would not be enough: after Ctrl+C, a shell aborts a script only if the running
/// command was killed by the signal.
#[expect(unsafe_code, reason = "signal dispositions are set through libc")]
pub(super) fn exit_by_signal(signal: i32) -> ! {
    // SAFETY: both functions take plain numbers, and with `SIG_DFL` no handler of this program
    // runs.
    unsafe {
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
    // If the process has survived the signal, use the code by which shells report such a death.
    std::process::exit(128 + signal)
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = parse_duration(text)?;
    if timeout.as_millis() == 0 {
        Err("the timeout must be at least 1ms".to_owned())
    } else {
        Ok(timeout)
    }
}

/// Parses the value of `--if-revision`: a version `UUID.N`, a revision `N`, or 0 for "the file must
/// not exist".
fn parse_precondition(text: &str) -> Result<Precondition, String> {
    let wrong = || format!("`{text}` is not a revision: write a number, or UUID.NUMBER");
    match text.split_once('.') {
        Some((uuid, revision)) => {
            let uuid = Uuid::try_parse(uuid).map_err(|_| wrong())?;
            Ok(Precondition::Version(uuid, revision.parse().map_err(|_| wrong())?))
        }
        None => match text.parse().map_err(|_| wrong())? {
            0 => Ok(Precondition::Absent),
            revision => Ok(Precondition::Revision(revision)),
        },
    }
}

const NO_VERSION: &str = "every put creates a new file, whose revisions begin at 1, so a revision \
                          alone does not identify the file: give its version, UUID.N, as `jangada \
                          stat NAME` shows it";

/// Parses the precondition of `put`, which does not accept a revision without its UUID.
pub(super) fn parse_put_precondition(text: &str) -> Result<Precondition, String> {
    match parse_precondition(text)? {
        Precondition::Revision(_) => Err(NO_VERSION.to_owned()),
        precondition => Ok(precondition),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_may_have_blanks() {
        let lists = ["1,", "2, 3\u{a0}4"].map(|text| text.parse().unwrap());
        assert_eq!(List::<u64>::join(&lists), [1, 2, 3, 4]);
        let servers = List::parse("S1, s2,3", crate::cli::bootstrap::server_number);
        assert_eq!(servers.unwrap().0, [1, 2, 3]);
        assert!(["", ",", "1,x"].iter().all(|text| text.parse::<List<u64>>().is_err()));
    }

    #[test]
    fn times_and_revisions_are_read() {
        assert_eq!(parse_timeout("2m"), Ok(Duration::from_secs(120)));
        assert!(parse_timeout("0s").is_err());
        assert_eq!(parse_precondition("0"), Ok(Precondition::Absent));
        assert_eq!(parse_precondition("7"), Ok(Precondition::Revision(7)));
        let version = "4f4c0f3a-0000-4000-8000-000000000001.3";
        assert!(matches!(parse_precondition(version), Ok(Precondition::Version(_, 3))));
        assert!(parse_precondition("x.1").is_err() && parse_precondition("-1").is_err());
        assert_eq!(parse_put_precondition("0"), Ok(Precondition::Absent));
        assert_eq!(parse_put_precondition(version), parse_precondition(version));
        assert!(parse_put_precondition("1").is_err_and(|reason| reason.contains("jangada stat")));
    }
}
