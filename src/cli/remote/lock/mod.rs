//! `jangada lock`, `elect` and `announce` hold a lock or a file in the cluster for as long as they
//! run.
//!
//! `lock` and `elect` can run a command under the lock. This involves three parties:
//!
//! - The *wrapper* is this process. It acquires, renews and releases the lock.
//! - The *job* is the user's command and all processes that it starts. It is killed if the lock is
//!   lost.
//! - The [`watchdog`] is a second process that starts the job. It kills the job when the lock could
//!   expire, even if the wrapper has been killed or suspended.
//!
//! A lock is a file with a time to live (TTL). The client library renews it in the background for
//! as long as a `Lock` value exists. `Lock::release` frees the lock at once, whereas
//! `Lock::abandon` only stops the renewals, so that the lock stays held until it expires.
//! `Lock::deadline` is the time at which the lock counts as lost, unless a renewal is confirmed
//! first.
//!
//! A *fatal signal* is one that would normally end this process, such as SIGINT or SIGTERM.

mod channel;
mod job;
mod processes;
mod signals;
pub(in crate::cli) mod watchdog;

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use clap::Args;
use jangada::actors::Loss;
use jangada::client::{Client, Error, Lock};
use jangada::files::{LockToken, MAX_TTL, MIN_TTL, Refusal, escape_control};
use jangada::script::parse_duration;
use jangada_client::internal::prelude::*;
use rustix::process::Signal;
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use self::channel::Exit;
use self::job::{Job, StartError, Watchdog};
use self::signals::Signals;
use super::failure::{USAGE, code_of};
use super::options::exit_by_signal;
use super::{ClientCommand, Failure, Screen, print_error, print_result};

/// The help text about exit codes. Like `timeout` and `env`, `jangada lock` uses high codes for its
/// own failures, to avoid those that most commands use.
pub(super) const EXIT_CODES: &str = "\
Exit codes: the command's exit code, or 128 plus the signal that killed it; 2 the arguments are
invalid; 123 the lock was lost, and the command was killed; 124 another client held the lock until
--wait expired; 125 the lock could not be acquired for another reason; 126 the command cannot be
run; 127 the command was not found.";
const LOST: u8 = 123;
const HELD: u8 = 124;
const NOT_ACQUIRED: u8 = 125;
const CANNOT_RUN: u8 = 126;
const NOT_FOUND: u8 = 127;

/// The pause between two attempts while the cluster is unavailable.
const OUTAGE_PAUSE: Duration = Duration::from_millis(500);
/// How long killed processes get to disappear before they are reported. A process can survive
/// SIGKILL while it is in a slow write, or if it belongs to another user.
const KILLED_WITHIN: Duration = Duration::from_secs(1);

#[derive(Args)]
pub(crate) struct Run {
    /// The lock's name, which must not be the name of an ordinary file
    name: String,
    #[command(flatten)]
    terms: Terms,
    /// Hold the lock for at least this long after the command starts, and do not wait for the lock
    /// unless --wait is given; use this to run a cron job on only one host
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    min_hold: Option<Duration>,
    /// Print the fencing token instead of running a command. The lock is held for --ttl, or until
    /// `jangada unlock`
    #[arg(long, requires = "ttl", conflicts_with_all = ["command", "min_hold", "grace"])]
    detach: bool,
    /// The command to run; it receives the fencing token in the environment variable JANGADA_LOCK
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

#[derive(Args)]
pub(crate) struct Unlock {
    /// The fencing token of the lock
    #[arg(value_parser = parse_token)]
    token: LockToken,
}

#[derive(Args)]
pub(crate) struct Elect {
    /// The election's name, which must not be the name of an ordinary file
    name: String,
    /// The value that observers see if this candidate wins, such as its address
    #[arg(required_unless_present = "observe")]
    value: Option<String>,
    /// Print the value of the current master and of each new one, instead of campaigning
    #[arg(long, conflicts_with_all = ["value", "ttl", "wait", "grace", "command"])]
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
    /// The file to create; an existing file with this name is replaced
    name: String,
    /// The file's content, such as an address
    value: String,
    #[command(flatten)]
    life: Life,
}

#[derive(Args)]
struct Terms {
    #[command(flatten)]
    life: Life,
    /// How long to wait while the lock is held or the cluster is down; `0s` tries once [default: no
    /// limit]
    #[arg(long, value_name = "TIME", value_parser = parse_wait)]
    wait: Option<Duration>,
    /// How long the command has between SIGTERM and SIGKILL; at most a third of --ttl [default: a
    /// tenth of --ttl]
    #[arg(long, value_name = "TIME", value_parser = parse_wait)]
    grace: Option<Duration>,
}

#[derive(Args)]
struct Life {
    /// The TTL: how long the lock or file remains if this process dies or is disconnected; from 1s
    /// to 24h
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_ttl)]
    ttl: Duration,
}

impl ClientCommand for Run {
    fn prepare(&mut self) -> Result<(), Failure> {
        // With `--min-hold`, the default is not to wait for the lock.
        if self.min_hold.is_some() && self.terms.wait.is_none() {
            self.terms.wait = Some(Duration::ZERO);
        }
        Ok(())
    }

    fn handles_signals(&self) -> bool {
        true
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let name = &self.name;
        let value = this_process();
        if !self.detach {
            return self
                .terms
                .hold(client, screen, name, &value, &self.command, self.min_hold)
                .await;
        }

        // With `--detach`, print the fencing token, and leave the lock held.
        let lock = self.terms.take(client, screen, name, &value, &mut catch_signals()?).await?;
        if let Err(error) = print_token(screen, &lock, &value) {
            lock.release().await?;
            return Err(error.into());
        }
        lock.abandon();
        Ok(())
    }
}

impl ClientCommand for Unlock {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        client.unlock(self.token).await?;
        Ok(screen.show(&json!({ "token": self.token }), "released")?)
    }
}

impl ClientCommand for Elect {
    fn handles_signals(&self) -> bool {
        true
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        match &self.value {
            // A candidate wins the election by acquiring the lock, with `value` as its content.
            Some(value) => {
                self.terms.hold(client, screen, &self.name, value, &self.command, None).await
            }
            // The value is absent only with `--observe`.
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

    /// Announces the file again whenever it is lost. Only the first announcement replaces an
    /// existing file: later ones wait until no other client holds the name.
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let Self { name, value, life: Life { ttl } } = self;
        let mut signals = catch_signals()?;
        let announce =
            retry_during_outage(screen, Duration::MAX, |_| client.announce(name, value, *ttl));
        let mut lock = unless_signalled(&mut signals, announce).await?;
        loop {
            let announced = json!({ "name": name, "value": value, "token": lock.token() });
            screen.show(&announced, format!("announced {name}"))?;
            let loss = hold_until_lost(lock, screen, &mut signals).await;
            screen.say(format_args!("jangada: `{name}` is lost: {loss}; announcing it again"));
            let attempt = |time_left| client.lock(name, value, *ttl, time_left);
            let reacquire = retry_during_outage(screen, Duration::MAX, attempt);
            lock = unless_signalled(&mut signals, reacquire).await?;
        }
    }
}

impl Terms {
    /// Returns the time that a job gets between SIGTERM and SIGKILL. It is at most a third of the
    /// TTL, so that the rest of the TTL is left for renewing the lock.
    fn grace(&self) -> Result<Duration, Failure> {
        match self.grace.unwrap_or(self.life.ttl / 10) {
            grace if grace <= self.life.ttl / 3 => Ok(grace),
            grace => Err(Failure::Usage(format!(
                "--grace {grace:?} needs --ttl {:?} or more",
                grace.saturating_mul(3)
            ))),
        }
    }

    /// Acquires a lock, waiting for at most `--wait`. On failure, prints the error and chooses the
    /// exit code.
    async fn take(
        &self,
        client: &Client,
        screen: &Screen,
        name: &str,
        value: &str,
        signals: &mut Signals,
    ) -> Result<Lock, Failure> {
        let ttl = self.life.ttl;
        let wait = self.wait.unwrap_or(Duration::MAX);
        let acquire =
            retry_during_outage(screen, wait, |time_left| client.lock(name, value, ttl, time_left));
        // The second branch only tells a waiting user who holds the lock, and never completes.
        let acquired = tokio::select! {
            acquired = unless_signalled(signals, acquire) => acquired,
            never = screen.report_holder(client, name) => never,
        };
        acquired.map_err(|error| match (error.code(), code_of(&error)) {
            ("lock_held", _) => fail(HELD, error),
            (_, USAGE) => fail(USAGE, error),
            _ => fail(NOT_ACQUIRED, error),
        })
    }

    /// Acquires a lock, and holds it while the command runs. Without a command, holds it until a
    /// signal arrives or the lock is lost. `value` is the lock's content, which other clients see.
    async fn hold(
        &self,
        client: &Client,
        screen: &Screen,
        name: &str,
        value: &str,
        command: &[OsString],
        min_hold: Option<Duration>,
    ) -> Result<(), Failure> {
        let grace = self.grace()?;
        let mut signals = catch_signals()?;

        // Start the watchdog before waiting for the lock. The watchdog runs this program's
        // executable file, which an upgrade could replace during a long wait.
        let watchdog = start_watchdog(command)?;

        let wait_began = Instant::now();
        let lock = self.take(client, screen, name, value, &mut signals).await?;

        // `--min-hold` must keep other clients out even if this process is killed. The lock alone
        // cannot do that: with `--ttl 10s --min-hold 5m`, it would expire after 10 seconds. So take
        // a second lock, the *marker*, whose TTL is the full 5 minutes. Other clients that run with
        // `--min-hold` need the marker too, and are kept out by it.
        let mut marker = None;
        if let Some(ttl) = min_hold {
            // Nothing renews the marker, so it expires after `min_hold` at the latest.
            let wait = self.wait.map(|it| it.saturating_sub(wait_began.elapsed()));
            let terms = Self { life: Life { ttl }, wait, grace: None };
            let marker_name = format!("{name}.min-hold");
            match terms.take(client, screen, &marker_name, value, &mut signals).await {
                Ok(marker_lock) => {
                    marker = Some(marker_lock.token());
                    marker_lock.abandon();
                }
                Err(failure) => {
                    release(lock, screen, &mut signals).await;
                    return Err(failure);
                }
            }
        }

        let hold_began = Instant::now();
        let lost = |loss: Loss| fail(LOST, format!("the lock `{name}` is lost: {loss}"));

        // Without a command there is no watchdog: print the fencing token, and keep the lock.
        let Some(watchdog) = watchdog else {
            print_token(screen, &lock, value)?;
            return Err(lost(hold_until_lost(lock, screen, &mut signals).await));
        };

        // Run the command. The lock must not be released while a process of the job still runs.
        let outcome = match watchdog.run(command, lock.token(), lock.deadline()).await {
            Ok(mut job) => {
                let outcome = supervise(&mut job, &lock, grace, &mut signals).await;
                if !has_ended(&mut job, &lock, screen, &mut signals).await {
                    lock.abandon();
                    let reason = format!(
                        "the job still runs, but the lock `{name}` is no longer renewed: stop \
                         the job's remaining processes, since another client can now acquire the \
                         lock"
                    );
                    return Err(fail(LOST, reason));
                }
                outcome.map_err(lost)
            }
            // The watchdog refuses to start the command after the lock's deadline, so report the
            // loss of the lock as the cause.
            Err(_) if !lock.is_held() => Err(lost(lock.lost().await)),
            Err(error) => Err(fail_to_start(&error, command)),
        };

        // If the command has run to its end before `--min-hold` is over, leave the lock held for
        // the remaining time. Otherwise release it. `outcome` is `Ok` for any exit status.
        //
        // Then remove the marker, which has done its job. The marker stays in two cases, because
        // nothing else would keep other clients out: the lock was lost, or could not be left held.
        let mut marker_to_remove = if lock.is_held() { marker } else { None };
        let remaining_hold = min_hold.and_then(|it| it.checked_sub(hold_began.elapsed()));
        if let Some(rest) = remaining_hold
            && outcome.is_ok()
        {
            let is_held =
                unless_signalled(&mut signals, leave_held(client, screen, lock, value, rest)).await;
            if !is_held {
                marker_to_remove = None;
            }
        } else {
            release(lock, screen, &mut signals).await;
        }
        if let Some(marker) = marker_to_remove {
            // A failure does not matter: the marker has expired already, or will expire.
            let _ =
                unless_signalled(&mut signals, timeout(self.life.ttl, client.unlock(marker))).await;
        }
        exit_like(outcome?)
    }
}

/// Starts the watchdog that will run `command`. Returns `None` if there is no command.
fn start_watchdog(command: &[OsString]) -> Result<Option<Watchdog>, Failure> {
    if command.is_empty() {
        return Ok(None);
    }
    let watchdog = Watchdog::start().map_err(|error| {
        fail(
            NOT_ACQUIRED,
            format!("cannot start the watchdog process that runs the command: {error}"),
        )
    })?;
    Ok(Some(watchdog))
}

/// Prints why `command` could not be started, and returns a failure with the matching exit code.
fn fail_to_start(error: &StartError, command: &[OsString]) -> Failure {
    match error {
        StartError::WatchdogEnded => fail(
            NOT_ACQUIRED,
            "the watchdog was killed before it could run the command (process \
             `lock-watchdog`); try again",
        ),
        StartError::Command { is_missing, reason } => {
            let code = if *is_missing { NOT_FOUND } else { CANNOT_RUN };
            fail(code, format!("`{}` cannot be run: {reason}", command[0].display()))
        }
    }
}

/// Retries `request` for at most `wait` while the cluster is unavailable, and tells the user once.
/// Each attempt is passed the remaining time.
async fn retry_during_outage<T, F: Future<Output = Result<T, Error>>>(
    screen: &Screen,
    wait: Duration,
    request: impl Fn(Duration) -> F,
) -> Result<T, Error> {
    let began = Instant::now();
    let mut has_warned = false;
    let time_left = || wait.saturating_sub(began.elapsed());
    loop {
        match request(time_left()).await {
            Err(error) if error.is_outage() && !time_left().is_zero() => {
                if !has_warned {
                    has_warned = true;
                    screen.say(format_args!("jangada: {error}; waiting for the cluster"));
                }
                sleep(OUTAGE_PAUSE.min(time_left())).await;
            }
            outcome => return outcome,
        }
    }
}

/// Lets a job run until its command ends or the lock is lost, and then kills the job's remaining
/// processes. Returns how the command ended, or why the lock was lost.
///
/// The processes first get SIGTERM, and the time `grace` to exit. A fatal signal cuts that time
/// short. So does the loss of the lock, because another client may then hold it already.
async fn supervise(
    job: &mut Job,
    lock: &Lock,
    grace: Duration,
    signals: &mut Signals,
) -> Result<Exit, Loss> {
    // Extend the job's deadline each time the lock is renewed. If no renewal has arrived `grace`
    // before the deadline, begin to stop the job, so that it ends while the lock is still held.
    let outcome = loop {
        let deadline = job.deadline();
        tokio::select! {
            biased;
            renewed = lock.renewed_beyond(deadline) => match renewed {
                Ok(later) => job.extend(later),
                Err(loss) => break Err(loss),
            },
            () = sleep_until(deadline - grace) => break Err(Loss::Unconfirmed),
            status = job.wait(signals) => {
                if Instant::now() < deadline {
                    break Ok(status);
                }
                // This process was suspended past the deadline, so the watchdog has killed the job.
                break Err(Loss::Unconfirmed);
            },
        }
    };

    // Ask the remaining processes to exit, and then kill them.
    tokio::select! {
        biased;
        _ = lock.lost() => {}
        _ = signals.fatal() => {}
        () = job.terminate(grace) => {}
    }
    job.kill();
    outcome
}

/// Waits until the killed processes of a job are gone, while the lock continues to be renewed.
/// Returns `false` if the lock is lost or a fatal signal arrives while some of them still run.
async fn has_ended(job: &mut Job, lock: &Lock, screen: &Screen, signals: &mut Signals) -> bool {
    if timeout(KILLED_WITHIN, job.ended()).await.is_ok() {
        return true;
    }

    for process in job.survivors() {
        let id = process.id;
        let name = process.name;
        screen
            .say(format_args!("jangada: process {id} (`{name}`) of the job has survived SIGKILL"));
    }
    tokio::select! {
        biased;
        () = job.ended() => true,
        _ = lock.lost() => false,
        _ = signals.fatal() => false,
    }
}

/// Holds a lock until it is lost. A fatal signal releases the lock and ends the program.
async fn hold_until_lost(lock: Lock, screen: &Screen, signals: &mut Signals) -> Loss {
    tokio::select! {
        loss = lock.lost() => loss,
        signal = signals.fatal() => {
            release(lock, screen, signals).await;
            exit_by_signal(signal.as_raw())
        }
    }
}

/// Releases a lock, unless it is already lost. A failure only prints a warning: the next client
/// then has to wait until the lock's TTL has expired.
async fn release(lock: Lock, screen: &Screen, signals: &mut Signals) {
    if !lock.is_held() {
        return lock.abandon();
    }
    let release = timeout_at(lock.deadline(), lock.release());
    if let Ok(Err(error)) = unless_signalled(signals, release).await {
        screen.say(format_args!(
            "jangada: warning: the lock was not released: {error}; it will expire after its TTL"
        ));
    }
}

/// Atomically replaces `lock` with a lock that nobody renews, and that expires after `time`.
/// Returns whether that succeeded.
async fn leave_held(
    client: &Client,
    screen: &Screen,
    lock: Lock,
    value: &str,
    time: Duration,
) -> bool {
    let value = format!("{value}, which has finished");
    // `announce` overwrites the lock's file, and `if_lock` lets it do so only while this process
    // still holds the lock. Abandoning both values ends all renewals.
    let successor =
        client.if_lock(lock.token()).announce(lock.name(), &value, time.max(MIN_TTL)).await;
    lock.abandon();
    match successor {
        Ok(successor) => {
            successor.abandon();
            true
        }
        Err(error) => {
            screen.say(format_args!(
                "jangada: warning: the lock may expire before --min-hold: {error}"
            ));
            false
        }
    }
}

fn parse_token(text: &str) -> Result<LockToken, String> {
    text.parse()
        .map_err(|why| format!("{why}. To release a lock without its token, run `jangada rm NAME`"))
}

fn print_token(screen: &Screen, lock: &Lock, value: &str) -> io::Result<()> {
    let held = json!({ "name": lock.name(), "value": value, "token": lock.token() });
    print_line(screen, &held, &lock.token().to_string())
}

/// Implements `elect --observe`: prints the value of the current master, and then of each new one.
async fn observe(client: &Client, screen: &Screen, name: &str) -> Result<(), Failure> {
    let mut last_token = None;
    loop {
        let master =
            retry_during_outage(screen, Duration::MAX, |_| client.next_holder(name, last_token));
        let master = master.await?;
        print_line(screen, &master, &escape_control(&master.value).replace('\n', "\\n"))?;
        last_token = Some(master.token);
    }
}

/// Prints one line on standard output: `data` with `-o json`, and otherwise `text`.
fn print_line(screen: &Screen, data: &impl serde::Serialize, text: &str) -> io::Result<()> {
    if screen.is_json() {
        screen.print_json(data)
    } else {
        print_result(format!("{text}\n").as_bytes())
    }
}

/// Awaits `work`. If a fatal signal arrives first, ends the program by that signal.
async fn unless_signalled<T>(signals: &mut Signals, work: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        signal = signals.fatal() => exit_by_signal(signal.as_raw()),
        done = work => done,
    }
}

fn catch_signals() -> Result<Signals, Failure> {
    Signals::catch()
        .map_err(|error| fail(NOT_ACQUIRED, format!("cannot install signal handlers: {error}")))
}

/// Passes on the command's exit status. If SIGINT killed the command, this process dies of SIGINT
/// too, so that a calling shell script is aborted.
fn exit_like(exit: Exit) -> Result<(), Failure> {
    match exit {
        Exit::Code(0) => Ok(()),
        Exit::Code(code) => Err(Failure::AlreadyReported(code as u8)),
        Exit::Signal(signal) if signal == Signal::INT.as_raw() => exit_by_signal(signal),
        Exit::Signal(signal) => Err(Failure::AlreadyReported(128 + signal as u8)),
    }
}

/// Prints `reason`, and returns a failure with the exit code `code`.
fn fail(code: u8, reason: impl std::fmt::Display) -> Failure {
    print_error(&format!("jangada: {reason}"));
    Failure::AlreadyReported(code)
}

/// Returns this process's ID and host name, which clients that wait for the lock see as its value.
#[expect(unsafe_code, reason = "std does not know the name of the host")]
fn this_process() -> String {
    let mut host = [0_u8; 256];
    // SAFETY: `gethostname` writes at most `host.len()` bytes.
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
