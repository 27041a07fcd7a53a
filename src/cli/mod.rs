//! The command line of the `jangada` binary. This module parses the arguments, sets up logging, and
//! calls the module of the command. The commands that are clients of a running cluster are in
//! [`remote`].

mod bootstrap;
mod cert;
mod check_history;
mod cluster;
mod diagram;
mod exercise;

mod explore;
mod help;
mod lesson;
mod log;
#[cfg(feature = "museum")]
mod museum;
mod remote;
mod replay;
mod run;
mod salvage;
mod serve;
mod shell;
mod sim;
mod streams;
mod token;
mod variables;
mod web;
mod why;

use std::fmt::Display;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use jangada::console;
use jangada::daemon::config::log_filter;
use jangada::files::escape_control;

use self::remote::lock::watchdog;

/// The note that performance-sensitive commands print in a build without optimizations.
const DEBUG_BUILD_NOTE: Option<&str> = if cfg!(debug_assertions) {
    Some("this is a debug build; `cargo build --release` produces a much faster one")
} else {
    None
};

/// Raft on the actix actor framework, with a replicated file store on top.
///
/// Without a command, jangada opens an interactive prompt on a sandbox of five in-process servers.
#[derive(Parser)]
#[command(version)]
struct Cli {
    #[command(flatten)]
    console: console::Options,
    #[command(subcommand)]
    command: Option<Command>,
    /// The log filter for standard error: a level, or levels per module, as in
    /// `warn,jangada::net=debug` [default: RUST_LOG, or else warn]
    #[arg(long, value_name = "FILTER", global = true, value_parser = log_filter)]
    log: Option<String>,
}

#[derive(Subcommand)]
enum Command {
    /// Run a local cluster, or set up and change a cluster on several hosts.
    Cluster(cluster::Arguments),
    /// Run one server of a cluster.
    Serve(serve::Arguments),
    /// Bootstrap a cluster: create the data directory of an initial member.
    Init(bootstrap::Init),
    /// Create the data directory of a server that joins an existing cluster.
    Join(bootstrap::Join),
    /// Create a new cluster from one server, after a majority is permanently lost.
    Salvage(salvage::Arguments),
    /// Record which state machine a data directory belongs to.
    Adopt(bootstrap::Adopt),
    /// Show the settings of a server.
    #[command(subcommand)]
    Config(serve::Config),
    #[command(flatten)]
    Remote(Box<remote::Remote>),
    /// Print a shell completion script.
    Completions(shell::Completions),
    /// Generate the man pages.
    Man(shell::Man),
    /// Open the interactive prompt on a sandbox, or on a running cluster.
    Console(console::Options),
    /// Open the laboratory in a browser, on a sandbox, a running cluster or recordings.
    Web(web::Arguments),
    /// Run scenario files, each on a new cluster.
    Run(run::Arguments),
    /// Step through a scenario or seed, or replay the black box recordings of servers.
    Replay(replay::Arguments),
    /// Take an interactive lesson about Raft, or list the lessons.
    Lesson(lesson::Arguments),
    /// Grade students' submissions for a lesson, and print CSV.
    Grade(lesson::Grade),
    /// Implement Raft yourself, in any language, and test it in the laboratory.
    Exercise(exercise::Arguments),
    /// Find the commands that caused an outage, or another event, in a scenario.
    Why(why::Arguments),
    /// Draw a trace as a sequence diagram.
    Diagram(diagram::Arguments),
    /// Check whether a history of client calls is linearizable.
    CheckHistory(check_history::Arguments),
    /// Run deterministic simulations with random faults, and check every event.
    Sim(sim::Arguments),
    /// Model-check a small cluster: try every order of events, within bounds.
    Explore(explore::Arguments),
    /// Create, renew, rotate or show TLS certificates.
    Cert(cert::Arguments),
    /// Create, list or revoke tokens for HTTP clients.
    Token(Box<token::Arguments>),
    /// Verify or print the Raft log in a data directory, offline.
    #[command(subcommand)]
    Log(log::Arguments),
    /// Reintroduce known bugs, one at a time, and check that the simulation finds them.
    #[cfg(feature = "museum")]
    Museum(museum::Arguments),
}

/// The result of a command: its exit code, or an error.
type Outcome = Result<ExitCode, Failure>;

/// Why a command failed, and its exit code.
pub(crate) struct Failure {
    code: u8,
    why: String,
}

/// Runs the command. Exits with 0 on success, 1 on failure, and 2 if the arguments or a scenario
/// are invalid.
pub(crate) fn main() -> ExitCode {
    // `jangada lock` starts this binary a second time, as a watchdog
    // process. The watchdog has no ordinary command line.
    if let Some(code) = watchdog::run_if_asked() {
        return code;
    }

    // Parse the arguments. An empty environment variable counts as unset, and an error about a
    // variable's value names the variable instead of its flag. `with_any_name` lets `jangada token`
    // accept a token whose name equals that of a subcommand.
    let program = token::with_any_name(command());
    let program = help::with_groups(program);
    let program = variables::ignore_empty(program);
    let matches = program
        .try_get_matches()
        .unwrap_or_else(|error| variables::name_in_error(&command(), error).exit());
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());

    // The top-level options configure the interactive console, so reject `jangada --servers 3
    // status` and the like. Such an option was given if the parsed options differ from their
    // defaults. Clap's `args_conflicts_with_subcommands` cannot do this, because it would reject
    // `--log`, too.
    if cli.command.is_some() && cli.console != Cli::parse_from(["jangada"]).console {
        let complaint = "only `--log` may come before a command, because the other options there \
             are for the prompt; put a command's options after its name";
        Cli::command().error(ErrorKind::ArgumentConflict, complaint).exit();
    }

    let is_server = matches!(cli.command, Some(Command::Serve(_)));
    #[expect(unsafe_code, reason = "the allocator's options are not thread safe")]
    // SAFETY: so far, only the arguments were parsed, and no thread was started.
    unsafe {
        jangada_allocator::configure(is_server);
    }

    run(cli).unwrap_or_else(|Failure { code, why }| {
        print_error(&why);
        ExitCode::from(code)
    })
}

/// Returns the definition of the command line, with the examples of all commands.
fn command() -> clap::Command {
    // The client commands name their servers with `--endpoints`. Let the interactive console accept
    // that flag too, as an alias of `--connect`.
    let with_endpoints =
        |prompt: clap::Command| prompt.mut_arg("connect", |arg| arg.visible_alias("endpoints"));
    let program = with_endpoints(Cli::command()).mut_subcommand("console", with_endpoints);
    help::with_examples(program, "jangada")
}

/// Sets up logging. Each command has a default log filter, which `--log` (`filter`) or `RUST_LOG`
/// overrides.
fn init_logging(command: Option<&Command>, filter: Option<String>) {
    let default_filter = match command {
        // A server sets up its own logger, after it has read the filter from its settings.
        Some(Command::Serve(_)) => None,
        // These commands crash servers on purpose, so broken connections are not worth a warning.
        Some(Command::Run(_) | Command::Console(_) | Command::Cluster(_)) | None => {
            Some("warn,jangada::net=error")
        }
        // In the whole-server simulation, servers log the injected faults as errors.
        Some(Command::Sim(arguments)) if arguments.is_whole() => Some("off"),
        #[cfg(feature = "museum")]
        Some(Command::Museum(_)) => Some("off"),
        // These commands also corrupt disks on purpose, in up to thousands of simulated clusters.
        Some(Command::Sim(_) | Command::Web(_)) => Some("error"),
        _ => Some("warn"),
    };
    let Some(default_filter) = default_filter else { return };

    // Ignore an invalid `RUST_LOG`. Other programs read that variable too, so the value may be
    // meant for them.
    let from_environment =
        || std::env::var("RUST_LOG").ok().filter(|text| log_filter(text).is_ok());
    let requested_filter = filter.or_else(from_environment);

    // The client library logs its warnings. Unless the user has requested a log, format them like
    // the command's other messages.
    let mut logger = env_logger::Builder::new();
    let is_client = matches!(command, Some(Command::Remote(_) | Command::Token(_)));
    if is_client && requested_filter.is_none() {
        logger.format(|line, record| {
            let warning = record.args().to_string();
            writeln!(line, "jangada: warning: {}", escape_control(&warning))
        });
    }
    logger.parse_filters(requested_filter.as_deref().unwrap_or(default_filter)).init();
}

/// Sets up the panic hook and logging, and runs the parsed command.
fn run(cli: Cli) -> Outcome {
    // Fail if `JANGADA_BUG` asks for a deliberate bug, but this build cannot enable any.
    if let Some(complaint) = jangada::museum::unavailable() {
        return Err(invalid(complaint));
    }

    // Some commands enable a known bug on purpose. A simulated server with such a bug may fail an
    // assertion, which the run already reports as a violation. So suppress the panic's message,
    // unless the user has enabled the bug with `JANGADA_BUG`.
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let has_deliberate_bug =
            jangada_museum::Bug::ALL.iter().copied().any(jangada_museum::internal::is_on);
        if !has_deliberate_bug || std::env::var_os("JANGADA_BUG").is_some() {
            print_panic(panic);
        }
    }));

    init_logging(cli.command.as_ref(), cli.log);

    match cli.command {
        Some(Command::Cluster(arguments)) => cluster::run(&arguments),
        Some(Command::Serve(arguments)) => serve::serve(arguments),
        Some(Command::Init(arguments)) => bootstrap::init(&arguments),
        Some(Command::Join(arguments)) => bootstrap::join_cluster(&arguments),
        Some(Command::Salvage(arguments)) => salvage::run(&arguments),
        Some(Command::Adopt(arguments)) => bootstrap::adopt(&arguments),
        Some(Command::Config(serve::Config::Show(given))) => serve::show(&given),
        Some(Command::Remote(remote)) => Ok(remote::run(*remote)),
        Some(Command::Completions(arguments)) => shell::completions(&arguments, command()),
        Some(Command::Man(arguments)) => shell::man(&arguments, command()),
        Some(Command::Run(arguments)) => run::run(&arguments),
        Some(Command::Replay(arguments)) => replay::replay(&arguments),
        Some(Command::Web(arguments)) => web::web(&arguments),
        Some(Command::Lesson(arguments)) => lesson::run(&arguments),
        Some(Command::Exercise(arguments)) => exercise::run(&arguments),
        Some(Command::Grade(arguments)) => lesson::grade(&arguments),
        Some(Command::Why(arguments)) => why::run(&arguments),
        Some(Command::Diagram(arguments)) => diagram::run(&arguments),
        Some(Command::CheckHistory(arguments)) => check_history::run(&arguments),
        Some(Command::Sim(arguments)) => sim::run(&arguments),
        Some(Command::Explore(arguments)) => explore::run(&arguments),
        Some(Command::Cert(arguments)) => cert::run(&arguments),
        Some(Command::Token(arguments)) => token::run(*arguments),
        Some(Command::Log(arguments)) => log::run(&arguments),
        #[cfg(feature = "museum")]
        Some(Command::Museum(arguments)) => museum::run(&arguments),
        Some(Command::Console(options)) => Ok(console::main(&options)),
        None => Ok(console::main(&cli.console)),
    }
}

/// Prints [`DEBUG_BUILD_NOTE`] on standard error.
fn note_debug_build() {
    if let Some(note) = DEBUG_BUILD_NOTE {
        print_error(&format!("note: {note}"));
    }
}

/// Starts a stopwatch. The returned function returns the elapsed real time.
#[expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "says how long something took, and decides nothing"
)]
fn stopwatch() -> impl Fn() -> std::time::Duration {
    let began = std::time::Instant::now();
    move || began.elapsed()
}

/// Returns the failure for an invalid argument or input, with exit code 2.
fn invalid(why: impl Display) -> Failure {
    Failure { code: 2, why: why.to_string() }
}

/// Returns the failure for a file that the command cannot use, with exit code 2.
fn invalid_file(path: &Path, error: impl Display) -> Failure {
    invalid(format!("{}: {error}", jangada_text::name(path)))
}

/// Returns the failure for any other error, with exit code 1.
fn failed(why: impl Display) -> Failure {
    Failure { code: 1, why: why.to_string() }
}

/// Prints on standard output, and ignores errors, because the output may be closed. Control
/// characters are escaped, because some text is untrusted, such as the names in a certificate.
fn print(text: impl Display) {
    let _ = write!(io::stdout(), "{}", escape_control(&text.to_string()));
}

/// Prints a result verbatim. A broken pipe is not an error, as in `jangada status | head -1`.
fn print_result(text: &[u8]) -> io::Result<()> {
    let mut out = io::stdout();
    match out.write_all(text).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        printed => printed,
    }
}

/// Prints a message on standard error. It uses a single write, because commands that run in
/// parallel would otherwise interleave their lines.
fn print_error(message: &dyn Display) {
    let line = format!("{}\n", escape_control(&message.to_string()));
    let _ = io::stderr().write_all(line.as_bytes());
}
