//! `jangada web` serves the laboratory, an interactive view of a cluster, on a local port, and
//! opens it in a browser. What the page shows is called its *subject*. That is one of:
//!
//! - a *sandbox*, which is a simulated cluster, possibly with a scenario or with lessons
//! - a running cluster
//! - the *black box* recordings of servers, which hold the inputs to their Raft cores

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use clap::Args;
use jangada::client::{self, Endpoint};
use jangada_lab::internal::lesson::Lesson;
use jangada_web::internal::ServerExt;
use jangada_web::{Server, Subject};

use super::{Outcome, failed, invalid, print, print_error};

/// The default port. The page saves the solved lessons in the browser's storage, which is separate
/// for each port. With a random port, the user's progress would be lost at every start.
const DEFAULT_PORT: u16 = 7238;

#[derive(Args)]
pub(crate) struct Arguments {
    /// A scenario or lesson files to open, or data directories whose black box recordings to step
    /// through
    #[arg(value_name = "FILE|DIR")]
    subject: Vec<PathBuf>,
    /// Connect to a running cluster: the URLs of one or more servers, as `http://HOST:PORT`
    #[arg(long, value_name = "URL,...", value_delimiter = ',', conflicts_with = "subject")]
    #[arg(visible_alias = "endpoints")]
    connect: Vec<Endpoint>,
    /// With --connect over `https`: the cluster's CA certificate [default: JANGADA_CACERT]
    #[arg(long, value_name = "FILE", requires = "connect")]
    cacert: Option<PathBuf>,
    /// With --connect: a file whose first line is the token [default: JANGADA_TOKEN_FILE, or the
    /// token in JANGADA_TOKEN]
    #[arg(long, value_name = "FILE", requires = "connect")]
    token_file: Option<PathBuf>,
    /// Leave the solutions, hints, morals and comments out of these lessons
    #[arg(long, requires = "subject")]
    exam: bool,
    #[command(flatten)]
    serving: Serving,
}

/// How a page is served.
#[derive(Args, Clone)]
pub(super) struct Serving {
    /// The port to listen on [default: 7238, or a free one]
    #[arg(long, value_name = "N")]
    port: Option<u16>,
    /// Print the URL without opening a browser
    #[arg(long)]
    no_open: bool,
}

pub(crate) fn web(arguments: &Arguments) -> Outcome {
    serve(subject(arguments)?, &arguments.serving)
}

/// Serves the page for `subject` until the process is stopped.
pub(super) fn serve(subject: Subject, arguments: &Serving) -> Outcome {
    let port = arguments.port.unwrap_or(DEFAULT_PORT);
    let listen = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let listener = match listen(port) {
        // Without `--port`, fall back to any free port.
        Err(_) if arguments.port.is_none() => listen(0),
        listener => listener,
    };
    let server =
        listener.and_then(|socket| Server::with_listener(subject, socket)).map_err(|error| {
            failed(format!(
                "cannot listen on port {port}: {error}; omit `--port` to use a free port"
            ))
        })?;

    print(format_args!("{}\n", server.url()));
    if !arguments.no_open {
        open_browser(server.url());
    }
    print_error(&"the page is served at this address; press Ctrl-C to stop");
    server.serve().map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

/// Decides from the arguments what the page shows: a running cluster, an empty sandbox, recordings,
/// lessons or a scenario.
fn subject(arguments: &Arguments) -> Result<Subject, super::Failure> {
    let Arguments { subject, connect, cacert, token_file, .. } = arguments;
    if !connect.is_empty() {
        // Read the environment variables here, and not through clap. clap would treat a variable
        // like its flag, which requires `--connect`. A plain `jangada web` would then fail in a
        // shell that has `JANGADA_CACERT` set.
        let flag_or_variable = |flag: &Option<PathBuf>, variable| {
            let from_environment = std::env::var_os(variable).filter(|value| !value.is_empty());
            flag.clone().or(from_environment.map(PathBuf::from))
        };
        let token =
            client::read_token(flag_or_variable(token_file, "JANGADA_TOKEN_FILE").as_deref());
        let token = token.map_err(invalid)?;
        let authority = flag_or_variable(cacert, "JANGADA_CACERT");
        let endpoints = connect.clone();
        let options = client::Options { endpoints, authority, token, ..Default::default() };
        return Subject::cluster(options).map_err(failed);
    }

    match &subject[..] {
        [] => Ok(Subject::default()),
        directories if !arguments.exam && directories.iter().any(|path| path.is_dir()) => {
            Subject::recordings(directories).map_err(invalid)
        }
        files if arguments.exam || files.iter().any(|file| is_lesson(file)) => {
            let subject = Subject::lessons(files, arguments.exam).map_err(invalid)?;
            // Call `find` only for its side effect: it prints warnings about a lesson file.
            for file in files {
                _ = super::lesson::find(&file.to_string_lossy());
            }
            Ok(subject)
        }
        [file] => Subject::scenario(file).map_err(invalid),
        _ => Err(invalid(
            "only one scenario at a time; several arguments must be data directories or lessons",
        )),
    }
}

/// Returns whether `file` is a lesson, judging by its extension or else by its content. The
/// extension is not enough, because some editors add `.txt` to the name.
fn is_lesson(file: &Path) -> bool {
    if file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("lesson")) {
        return true;
    }
    file.is_file()
        && jangada_text::read(file, Lesson::MAX_BYTES as u64).is_ok_and(|text| Lesson::is_in(&text))
}

/// Opens `url` in the user's browser. This uses a thread, because some browser commands return only
/// when the browser is closed.
#[expect(clippy::disallowed_methods, reason = "waits for another program, and decides nothing")]
pub(super) fn open_browser(url: String) {
    let default_opener = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let browser = std::env::var_os("BROWSER").filter(|value| !value.is_empty());
    let opener = browser.unwrap_or(default_opener.into());
    std::thread::spawn(move || {
        let mut command = Command::new(opener);
        command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        if !command.status().is_ok_and(|status| status.success()) {
            print_error(&"no browser could be started: open the printed URL yourself");
        }
    });
}
