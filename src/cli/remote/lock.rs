//! `jangada lock`, `elect` and `announce`.

mod job;
mod signals;
pub(in crate::cli) mod watchdog;

use std::ffi::OsString;
use std::io;
use std::process::Command;
use std::time::Duration;

use clap::Args;
use jangada::actors::Loss;
use jangada::client::{Client, Error, Lock};
use jangada::files::{MAX_TTL, MIN_TTL, Refusal, escape_control};
use jangada::script::parse_duration;
use rustix::process::{Signal, WaitStatus};
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use self::job::Job;
use self::signals::Signals;
use self::watchdog::Watchdog;
use super::failure::{USAGE, code_of};
use super::options::exit_by_signal;
use super::{ClientCommand, Failure, Screen, print_error, print_result};

/// Like those of `timeout` and `env`, they are apart from the codes that most commands use.
pub(super) const EXIT_CODES: &str = "\
Exit codes: that of the command, or 128 plus its signal; 2 the arguments are invalid; 123 the lock
was lost, and the command ended; 124 another held the lock until the wait was over; 125 it could not
be taken for another reason; 126 the command cannot be run; 127 it was not found.";
const LOST: u8 = 123;
const HELD: u8 = 124;
const NOT_TAKEN: u8 = 125;
const CANNOT_RUN: u8 = 126;
const NOT_FOUND: u8 = 127;

/// The variable in which a command gets its fencing token.
const TOKEN_VARIABLE: &str = "JANGADA_LOCK";
/// The pause before `announce` tries a cluster again that was not available.
const ANNOUNCE_PAUSE: Duration = Duration::from_secs(1);

#[derive(Args)]
pub(crate) struct Run {
    /// The lock: a name that no ordinary file has
    name: String,
    #[command(flatten)]
    terms: Terms,
    /// The command, which gets the fencing token in JANGADA_LOCK
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

#[derive(Args)]
pub(crate) struct Elect {
    /// The election: a name that no ordinary file has
    name: String,
    /// What observers learn of this candidate, such as its address
    #[arg(required_unless_present = "observe")]
    value: Option<String>,
    /// Do not campaign, but print the value of the master, and of each new one
    #[arg(long, conflicts_with_all = ["value", "ttl", "wait", "command"])]
    observe: bool,
    #[command(flatten)]
    terms: Terms,
    /// A command to run as the master, as for `lock` [default: print the fencing token, and stay
    /// the master until interrupted]
    #[arg(last = true)]
    command: Vec<OsString>,
}

#[derive(Args)]
pub(crate) struct Announce {
    /// The file, which replaces any other of this name
    name: String,
    /// Its content, such as an address
    value: String,
    #[command(flatten)]
    life: Life,
}

#[derive(Args)]
struct Terms {
    #[command(flatten)]
    life: Life,
    /// How long to wait while another holds it; `0s` is one try [default: for ever]
    #[arg(long, value_name = "TIME", value_parser = parse_wait)]
    wait: Option<Duration>,
}

#[derive(Args)]
struct Life {
    /// How long it outlives this program, if that dies or is cut off; from 1s to 24h
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_ttl)]
    ttl: Duration,
}

impl ClientCommand for Run {
    fn handles_signals(&self) -> bool {
        true
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        self.terms.hold(client, screen, &self.name, &this_process(), &self.command).await
    }
}

impl ClientCommand for Elect {
    fn handles_signals(&self) -> bool {
        true
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        match &self.value {
            Some(value) => self.terms.hold(client, screen, &self.name, value, &self.command).await,
            None => tokio::select! {
                done = observe(client, screen, &self.name) => done,
                () = screen.reader_closed() => Ok(()),
            },
        }
    }
}

impl ClientCommand for Announce {
    fn handles_signals(&self) -> bool {
        true
    }

    /// Announces again whenever the file is lost, but does not take it back from another program.
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let (Self { name, value, life: Life { ttl } }, mut signals) = (self, catch_signals()?);
        let mut lock = unless_signalled(&mut signals, client.announce(name, value, *ttl)).await?;
        loop {
            let announced = json!({ "name": name, "value": value, "token": lock.token() });
            screen.show(&announced, format!("announced {name}"))?;
            let loss = stay(lock, screen, &mut signals).await;
            screen.say(format_args!("jangada: `{name}` is lost: {loss}; announcing it again"));
            let again = async {
                loop {
                    match client.lock(name, value, *ttl, Duration::MAX).await {
                        Err(Error::Unavailable(_) | Error::Unknown(_) | Error::Timeout { .. }) => {
                            sleep(ANNOUNCE_PAUSE).await;
                        }
                        outcome => return outcome,
                    }
                }
            };
            lock = unless_signalled(&mut signals, again).await?;
        }
    }
}

impl Terms {
    /// Takes a lock, and holds it while the command runs, or else until a signal comes.
    async fn hold(
        &self,
        client: &Client,
        screen: &Screen,
        name: &str,
        value: &str,
        command: &[OsString],
    ) -> Result<(), Failure> {
        let mut signals = catch_signals()?;
        // Before the wait, during which this program's file may be replaced.
        let watchdog = (!command.is_empty()).then(Watchdog::start).transpose();
        let watchdog = watchdog
            .map_err(|error| fail(NOT_TAKEN, format!("the watchdog cannot be started: {error}")))?;
        let (ttl, wait) = (self.life.ttl, self.wait.unwrap_or(Duration::MAX));
        let lock = tokio::select! {
            lock = unless_signalled(&mut signals, client.lock(name, value, ttl, wait)) => lock,
            never = screen.report_holder(client, name) => never,
        };
        let lock = lock.map_err(|error| match (error.code(), code_of(&error)) {
            ("lock_held", _) => fail(HELD, error),
            (_, USAGE) => fail(USAGE, error),
            _ => fail(NOT_TAKEN, error),
        })?;
        let lost = |loss: Loss| fail(LOST, format!("the lock `{name}` is lost: {loss}"));
        let Some(watchdog) = watchdog else {
            let elected = json!({ "name": name, "value": value, "token": lock.token() });
            print_line(screen, &elected, &lock.token().to_string())?;
            return Err(lost(stay(lock, screen, &mut signals).await));
        };
        let mut program = Command::new(&command[0]);
        program.args(&command[1..]).env(TOKEN_VARIABLE, lock.token().to_string());
        let outcome = match Job::start(program, watchdog, lock.deadline()) {
            Ok(job) => supervise(job, &lock, ttl / 10, &mut signals).await.map_err(lost),
            Err(error) => {
                let is_missing = error.kind() == io::ErrorKind::NotFound;
                let code = if is_missing { NOT_FOUND } else { CANNOT_RUN };
                Err(fail(code, format!("`{}` cannot be run: {error}", command[0].display())))
            }
        };
        release(lock, screen, &mut signals).await;
        exit_like(outcome?)
    }
}

/// Keeps a job running as long as the lock is held, and returns when all its processes are gone.
/// Before they are killed, they have `grace` to end, unless the lock may have passed on already,
/// or a signal asks for haste.
async fn supervise(
    mut job: Job,
    lock: &Lock,
    grace: Duration,
    signals: &mut Signals,
) -> Result<WaitStatus, Loss> {
    let outcome = loop {
        let deadline = job.deadline();
        tokio::select! {
            biased;
            renewed = lock.renewed_beyond(deadline) => match renewed {
                Ok(later) => job.extend(later),
                Err(loss) => break Err(loss),
            },
            () = sleep_until(deadline - grace) => break Err(Loss::Unconfirmed),
            status = job.wait(signals) => match Instant::now() < deadline {
                true => break Ok(status),
                // This process was stopped, and the watchdog has done its work.
                false => break Err(Loss::Unconfirmed),
            },
        }
    };
    tokio::select! {
        biased;
        _ = lock.lost() => {}
        _ = signals.fatal() => {}
        () = job.end(grace) => {}
    }
    job.kill().await;
    outcome
}

/// Holds a lock until it is lost. A signal releases it, and ends the program.
async fn stay(lock: Lock, screen: &Screen, signals: &mut Signals) -> Loss {
    tokio::select! {
        loss = lock.lost() => loss,
        signal = signals.fatal() => {
            release(lock, screen, signals).await;
            exit_by_signal(signal.as_raw())
        }
    }
}

/// Releases a lock, unless it is lost. Failure only makes the next holder wait.
async fn release(lock: Lock, screen: &Screen, signals: &mut Signals) {
    if !lock.is_held() {
        return lock.abandon();
    }
    let release = timeout_at(lock.deadline(), lock.release());
    if let Ok(Err(error)) = unless_signalled(signals, release).await {
        screen.say(format_args!("jangada: warning: the lock was not released: {error}"));
    }
}

/// Prints the value of each master.
async fn observe(client: &Client, screen: &Screen, name: &str) -> Result<(), Failure> {
    let mut known = None;
    loop {
        let master = client.next_holder(name, known).await?;
        print_line(screen, &master, &escape_control(&master.value).replace('\n', "\\n"))?;
        known = Some(master.token);
    }
}

fn print_line(screen: &Screen, data: &impl serde::Serialize, text: &str) -> io::Result<()> {
    match screen.is_json() {
        true => screen.print_json(data),
        false => print_result(format!("{text}\n").as_bytes()),
    }
}

async fn unless_signalled<T>(signals: &mut Signals, work: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        signal = signals.fatal() => exit_by_signal(signal.as_raw()),
        done = work => done,
    }
}

fn catch_signals() -> Result<Signals, Failure> {
    Signals::catch().map_err(|error| fail(NOT_TAKEN, format!("signals cannot be caught: {error}")))
}

/// Ends as the command has.
fn exit_like(status: WaitStatus) -> Result<(), Failure> {
    match (status.exit_status(), status.terminating_signal()) {
        (Some(0), _) => Ok(()),
        (_, Some(signal)) if signal == Signal::INT.as_raw() => exit_by_signal(signal),
        (_, Some(signal)) => Err(Failure::AlreadyReported(128 + signal as u8)),
        (code, None) => Err(Failure::AlreadyReported(code.unwrap_or(1) as u8)),
    }
}

fn fail(code: u8, reason: impl std::fmt::Display) -> Failure {
    print_error(&format!("jangada: {reason}"));
    Failure::AlreadyReported(code)
}

/// Describes this process to those who wait for its lock.
#[expect(unsafe_code, reason = "std does not know the name of the host")]
fn this_process() -> String {
    let mut host = [0_u8; 256];
    // SAFETY: it writes no more than the given length.
    unsafe { libc::gethostname(host.as_mut_ptr().cast(), host.len()) };
    let host = host.split(|byte| *byte == 0).next().unwrap_or_default();
    format!("process {} on {}", std::process::id(), String::from_utf8_lossy(host))
}

fn parse_ttl(text: &str) -> Result<Duration, String> {
    match jangada_text::duration(text)? {
        ttl if (MIN_TTL..=MAX_TTL).contains(&ttl) => Ok(ttl),
        ttl => Err(Refusal::BadTtl { ttl }.to_string()),
    }
}

fn parse_wait(text: &str) -> Result<Duration, String> {
    if text == "0" { Ok(Duration::ZERO) } else { parse_duration(text) }
}
