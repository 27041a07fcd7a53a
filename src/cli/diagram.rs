//! `jangada diagram` reads the trace of a run, and draws its messages as a sequence diagram.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use jangada::diagram::{View, draw};
use jangada::raft::ServerId;

use super::{Outcome, invalid, invalid_file, print_error, streams};

#[derive(Args)]
pub(crate) struct Arguments {
    /// The trace, as `jangada run --trace` writes it, or `-` for standard input
    trace: PathBuf,
    /// The SVG file to write, or `-` for standard output
    #[arg(short, long, value_name = "FILE", default_value = "diagram.svg")]
    output: PathBuf,
    /// Start the diagram at this time, such as 1.2s
    #[arg(long, value_name = "TIME", value_parser = jangada::script::parse_duration, default_value = "0s")]
    from: Duration,
    /// End the diagram at this time
    #[arg(long, value_name = "TIME", value_parser = jangada::script::parse_duration)]
    to: Option<Duration>,
    /// Draw only these servers and the messages between them, such as 1,2
    #[arg(long, value_name = "NUMBERS", value_parser = parse_servers)]
    servers: Vec<Servers>,
    /// The title [default: the name of the trace]
    #[arg(long)]
    title: Option<String>,
}

/// The list of servers in one `--servers` option. The option may be repeated.
type Servers = Vec<ServerId>;

fn parse_servers(text: &str) -> Result<Servers, String> {
    let server = |item: &str| match item.strip_prefix(['s', 'S']).unwrap_or(item).parse() {
        Ok(number @ 1..) => Ok(ServerId(number)),
        _ => Err(format!("`{item}` is not a server ID, such as 2 or S2")),
    };
    jangada_text::list(text).map(server).collect()
}

/// Draws a trace. Exits with 0, or with 2 if it cannot be read, drawn or written.
pub(crate) fn run(arguments: &Arguments) -> Outcome {
    let Arguments { trace, output, from, to, servers, title } = arguments;
    let default_title = || {
        if jangada_text::is_standard(trace) {
            "trace".to_owned()
        } else {
            trace.file_stem().unwrap_or_default().to_string_lossy().into_owned()
        }
    };
    let view = View {
        title: title.clone().unwrap_or_else(default_title),
        from: *from,
        to: *to,
        servers: servers.concat(),
    };

    let diagram = streams::open(trace).and_then(|input| draw(input, &view));
    let diagram = diagram.map_err(|error| invalid_file(trace, error))?;

    let written = streams::create(output)
        .and_then(|mut out| out.write_all(diagram.svg.as_bytes()).and_then(|()| out.flush()));
    written.map_err(|error| invalid(format!("cannot write {}: {error}", output.display())))?;

    // A diagram has a maximum length. If the trace continues beyond it, say how to draw the rest.
    if let Some(cut) = diagram.cut {
        let at = cut.as_secs_f64();
        print_error(&format!(
            "the diagram is cut at {at:.3} s; --from {at:.3}s draws what follows"
        ));
    }
    Ok(ExitCode::SUCCESS)
}
