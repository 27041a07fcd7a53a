//! Runs the console in real time: starts a sandbox or connects to a cluster, and executes each
//! input line while the servers keep running. [`main`] is the console's entry point.

use std::io;
use std::io::Write;
use std::ops::ControlFlow;
use std::path::Path;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use jangada_engine::internal::prelude::*;
use jangada_engine::{
    Client, ClientError, ClockKind, NotDone, Sandbox, SandboxOptions, Servers, TraceEvent,
};
use jangada_files::{Answer, Query, escape_control};
use jangada_lab::internal::prelude::*;
use jangada_lab::internal::{Flow, LiveRun, explain_live, passing};
use jangada_lab::run::{Cluster, Failure, Runner, Screen};
use jangada_raft::ServerId;
use jangada_script::internal::{AnyInquiry, Statement, pluralize};
use tokio::sync::oneshot;

use super::helper::SharedContext;
use super::notices::NoticeFilter;
use super::prompt::{Lines, Prompt};
use super::screen::Terminal;
use super::virtual_session::{OUTCOME_UNKNOWN, may_change_files};
use super::{Options, SessionOptions, piped, virtual_prompt};
use crate::fleet::RemoteCluster;
use crate::terminal::{EXIT_FAILED, end_line, exit_code, open_terminal};

/// The most file names that tab completion offers.
const MAX_NAMES: u64 = 1000;
/// How long completion waits for the file names.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(2);

/// A console session in real time, on a sandbox or on a remote cluster.
struct Session<C: Explain> {
    /// Owns the cluster, executes lines on it, and records them for `save`.
    runner: Runner<C>,
    screen: Rc<Terminal>,
    /// The names that tab completion offers.
    context: SharedContext,
    /// The client that fetches file names for tab completion.
    client: Client,
}

/// A cluster that can answer `why`, and explain why a command failed.
trait Explain: Cluster {
    /// Returns the answer to a `why` question.
    async fn explain(runner: &Runner<Self>, inquiry: AnyInquiry) -> Result<String, Failure>
    where
        Self: Sized;

    /// Adds the underlying cause to a failure, if the cluster can find one.
    async fn diagnose(_runner: &Runner<Self>, failure: Failure) -> Failure
    where
        Self: Sized,
    {
        failure
    }
}

/// Runs the console until the end of the input or `quit`.
///
/// A line that fails at an interactive prompt does not affect the exit status. For piped input, the
/// status is 2 after a line that does not parse, and 1 after a line that could not be carried out.
/// With `--keep-going`, the session continues after such lines, and the status is 1 for both kinds.
pub fn main(options: &Options) -> ExitCode {
    if options.virtual_time {
        return virtual_prompt::open(options, None);
    }
    let status = match jangada_engine::run(ClockKind::Real, run(options)).flatten() {
        Ok(ControlFlow::Break(status)) => Ok(status),
        // The piped input is a scenario, which runs in virtual time instead.
        Ok(ControlFlow::Continue(lines)) => virtual_prompt::run_piped(lines, options, None),
        Err(error) => Err(error),
    };
    exit_code(status)
}

/// Runs the session, and returns `Break` with its exit status. If the piped input turns out to be a
/// scenario, returns `Continue` with that input, for the caller to run in virtual time.
async fn run(options: &Options) -> io::Result<ControlFlow<u8, Lines>> {
    let context = SharedContext::default();
    let prompt = Prompt::default();

    // With `--connect`, attach to a running cluster.
    if !options.connect.is_empty() {
        let remote = match RemoteCluster::connect(options.remote_options()?).await {
            Ok(remote) => remote,
            Err(error) => {
                // The error may contain text from a server, so escape its control characters.
                writeln!(io::stderr(), "jangada: {}", escape_control(&error.to_string()))?;
                return Ok(ControlFlow::Break(EXIT_FAILED));
            }
        };
        let servers = remote.resolve(&Servers::All).unwrap_or_default().len();
        let greeting = format!(
            "connected to a cluster of {}.\n\
             Try `status`, `transfer` or `members 1,2,3`. All commands act on the real cluster.\n\
             `help` lists the commands, Tab completes them, Ctrl-D exits.",
            pluralize(servers, "server")
        );
        let (lines, screen) =
            open_terminal(ClockKind::Real, options.session, &context, &prompt, &greeting)?;
        let session = Session::start(remote, screen, context);
        return session.run_lines(lines, options.session).await.map(ControlFlow::Break);
    }

    // Otherwise start a sandbox in this process.
    let seed = options.seed();
    context.update(|context| context.servers = (1..=options.servers).map(ServerId).collect());
    let greeting = format!(
        "a Raft cluster of {} in this process, with a file store.\n\
         Try `status`, `crash leader` or `partition 1,2 | 3,4,5`.\n\
         `help` lists the commands, Tab completes them, Ctrl-D exits. Seed: {seed}.",
        pluralize(options.servers as usize, "server")
    );
    let (mut lines, screen) =
        open_terminal(ClockKind::Real, options.session, &context, &prompt, &greeting)?;
    let sandbox = Sandbox::start(SandboxOptions {
        servers: options.servers,
        seed,
        disks: options.disks,
        // Do not check invariants. A real-time session may last for days, and the memory use of
        // the invariant monitor grows without bound.
        monitor: false,
        ..SandboxOptions::default()
    });
    let sandbox = sandbox.map_err(io::Error::other)?;
    let session = Session::start(sandbox, screen, context);

    // A piped scenario runs in virtual time instead, so hand the input back to the caller.
    if !session.screen.terminal && piped::is_scenario(&mut lines).await? {
        session.runner.end().await;
        return Ok(ControlFlow::Continue(lines));
    }
    session.run_lines(lines, options.session).await.map(ControlFlow::Break)
}

impl<C: Explain> Session<C> {
    fn start(cluster: C, screen: Rc<Terminal>, context: SharedContext) -> Self {
        let client = cluster.client();
        client.set_timeout(COMPLETION_TIMEOUT);

        // Show the cluster's events, such as elections, as they happen.
        let mut filter = NoticeFilter::default();
        let notice_screen = screen.clone();
        cluster.events().watch(move |event| {
            if let Some(notice) = filter.notice(event, notice_screen.notice_paint()) {
                notice_screen.notice(notice);
            }
        });

        let runner = Runner::new(cluster, screen.clone(), ClockKind::Real);
        Self { runner, screen, context, client }
    }

    /// Executes the lines one after the other. Returns the exit status.
    async fn run_lines(mut self, mut lines: Lines, options: SessionOptions) -> io::Result<u8> {
        let mut status = 0;
        while let Some(line) = lines.next().await? {
            self.screen.begin_line(line.columns);
            let outcome = self.carry_out(&line.text).await;
            let flow = end_line(&self.screen, outcome, line.number, options, &mut status)?;
            if flow == Flow::Quit {
                break;
            }
            lines.done();
        }
        self.screen.set_watching(false);
        self.runner.end().await;
        Ok(status)
    }

    /// Executes one line, which Ctrl-C can interrupt, and then updates the names for tab
    /// completion.
    async fn carry_out(&mut self, text: &str) -> Result<Flow, Failure> {
        let may_write = may_change_files(text, self.runner.variables());
        let flow = tokio::select! {
            biased;
            () = interrupt(), if self.screen.terminal => {
                self.screen.interrupted(if may_write { OUTCOME_UNKNOWN } else { "interrupted" });
                Ok(Flow::Next)
            }
            flow = self.execute_line(text) => flow,
        };

        if self.screen.terminal {
            let variables = self.runner.variables().keys().cloned().collect();
            let servers = self.runner.cluster().resolve(&Servers::All).unwrap_or_default();
            self.context.update(|context| {
                context.variables = variables;
                context.servers = servers;
                // Holders are the names of the clients that have asked for locks.
                context.holders = self.runner.known_holders();
            });
            if may_write {
                self.refresh_file_names();
            }
        }
        flow
    }

    /// Executes one line. The session handles `why` and `save` itself, and passes any other line
    /// to the runner.
    async fn execute_line(&mut self, text: &str) -> Result<Flow, Failure> {
        match jangada_script::internal::parse(text, self.runner.variables()) {
            Ok(Some(Statement::Why(inquiry))) => {
                self.screen.print(C::explain(&self.runner, inquiry).await?.trim_end());
            }
            Ok(Some(Statement::Save(path))) => self.save(&path).await?,
            _ => {
                return match self.runner.run_line(text).await {
                    Err(failure) => Err(C::diagnose(&self.runner, failure).await),
                    result => result,
                };
            }
        }
        Ok(Flow::Next)
    }

    /// Saves the session as a scenario.
    ///
    /// A scenario runs in virtual time, where it can behave differently from this real-time
    /// session. So the scenario is replayed first. Any line that fails in the replay is prefixed
    /// with `try for`, which allows the line to fail.
    async fn save(&self, path: &str) -> Result<(), Failure> {
        let file = jangada_text::expand_home(Path::new(path));
        let text = self.runner.recorded_scenario(file.parent().unwrap_or(Path::new("")))?;
        // `passing` does the replay. It returns the adjusted text, and how many lines have failed.
        let (text, failed_lines) = on_another_thread(move |_| passing(text, &file)).await??;
        self.runner.save_with(path, |_| Ok(text))?;
        if failed_lines > 0 {
            let lines = pluralize(failed_lines, "line");
            self.screen.print(&format!(
                "the session behaves differently when replayed in virtual time, so the file has \
                 `try for` before {lines}"
            ));
        }
        Ok(())
    }

    /// Fetches the names of the files in the background, so that the prompt does not wait for them.
    fn refresh_file_names(&self) {
        let client = self.client.clone();
        let context = self.context.clone();
        actix_rt::spawn(async move {
            let query = Query::List { after: None, limit: MAX_NAMES };
            // If the query fails, for example because there is no leader, keep the old names.
            let Ok(response) = client.query(query).await else { return };
            if let Answer::List { files, .. } = response.answer {
                let names = files.iter().map(|file| file.name.as_str().to_owned());
                let names = names.chain(files.iter().map(|file| file.uuid.to_string())).collect();
                context.update(|context| context.files = names);
            }
        });
    }
}

impl Explain for Sandbox {
    async fn explain(runner: &Runner, inquiry: AnyInquiry) -> Result<String, Failure> {
        let sandbox = runner.cluster();
        let status = sandbox.status().await?;
        // Copy what has happened so far, so that another thread can work out the answer. The
        // `founders` are the initial members.
        let live = LiveRun {
            settings: (runner.founders(), sandbox.seed(), sandbox.disks()),
            lines: runner.recorded_lines(),
            events: sandbox.events().latest(usize::MAX).iter().map(TraceEvent::from).collect(),
            votes: sandbox.events().votes(),
            status,
        };
        let answer =
            on_another_thread(move |is_interrupted| explain_live(is_interrupted, live, &inquiry))
                .await?;
        let failed = |error| Failure::Other(format!("the question cannot be answered: {error}"));
        Ok(answer.map_err(failed)?.to_string())
    }
}

/// Runs `work`, which replays the session, on another thread, so that the servers keep running.
/// `work` receives a function that returns `true` once the user has interrupted the wait.
async fn on_another_thread<T: Send + 'static>(
    work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
) -> Result<T, Failure> {
    let (sender, receiver) = oneshot::channel();
    #[expect(clippy::disallowed_methods, reason = "runs other clusters, in virtual time")]
    std::thread::spawn(move || {
        let result = work(&|| sender.is_closed());
        // Nobody receives the result if the user has interrupted the wait.
        let _ = sender.send(result);
    });
    receiver.await.map_err(|_| {
        Failure::Other(
            "the replay of this session panicked; this is a bug in jangada: please report it"
                .to_owned(),
        )
    })
}

impl Explain for RemoteCluster {
    async fn explain(runner: &Runner<Self>, inquiry: AnyInquiry) -> Result<String, Failure> {
        runner.cluster().answer(&inquiry).await.map_err(|error| Failure::Other(error.to_string()))
    }

    /// Checks over HTTP whether a failed call was caused by a rejected token, and says so if it
    /// was. On the native port, a rejected token looks the same as an outage.
    async fn diagnose(runner: &Runner<Self>, failure: Failure) -> Failure {
        // The message begins with what is known about the call's outcome. Omit the claim that a
        // server is down, because the token may be the real cause.
        let outcome = match &failure {
            Failure::File(ClientError::NotDone(NotDone::Down(_))) => "not done:".to_owned(),
            Failure::File(ClientError::NotDone(_) | ClientError::Unknown) => format!("{failure}."),
            _ => return failure,
        };
        match runner.cluster().check_token().await {
            Some(refusal) => Failure::Other(format!("{outcome} {refusal}")),
            None => failure,
        }
    }
}

/// Completes when Ctrl-C is pressed. From the first call on, Ctrl-C no longer ends the process.
async fn interrupt() {
    if let Err(error) = tokio::signal::ctrl_c().await {
        log::warn!("cannot install a handler for Ctrl-C, so Ctrl-C will exit the console: {error}");
        std::future::pending::<()>().await;
    }
}
