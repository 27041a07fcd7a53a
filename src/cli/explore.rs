//! `jangada explore` tries every order of events on a few Raft cores, within given bounds, and
//! reports whether a safety property can be broken.

use std::fs;
use std::io::{self, Write};
use std::panic::PanicHookInfo;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use jangada::explore::{Bounds, Report, Verdict, explore};
use jangada::raft::ServerId;
use serde_json::json;

use super::{Outcome, invalid, stopwatch};

#[derive(Args)]
pub(crate) struct Arguments {
    /// The number of servers
    #[arg(long, value_name = "N", default_value_t = Bounds::default().servers,
        value_parser = clap::value_parser!(u64).range(1..=Bounds::MOST_SERVERS))]
    servers: u64,
    /// Allow one membership change to these voters; new servers join with an empty disk
    #[arg(long, value_name = "IDS", value_delimiter = ',',
        value_parser = clap::value_parser!(u64).range(1..=Bounds::MOST_SERVERS))]
    #[arg(visible_alias = "voters")]
    members: Vec<u64>,
    /// The highest term that a server enters
    #[arg(long, value_name = "N", default_value_t = Bounds::default().terms)]
    terms: u64,
    /// The total number of commands that clients propose
    #[arg(long, value_name = "N", default_value_t = Bounds::default().entries)]
    entries: u8,
    /// The total number of crashes
    #[arg(long, value_name = "N", default_value_t = Bounds::default().crashes)]
    crashes: u8,
    /// Enable pre-vote
    #[arg(long)]
    pre_vote: bool,
    /// Stop after this many states; a million takes 100 to 200 MB
    #[arg(long, value_name = "N", default_value_t = Bounds::default().states)]
    states: usize,
    /// Enable this known bug from the museum
    #[cfg(feature = "museum")]
    #[arg(long, value_name = "NAME")]
    bug: Option<jangada::museum::Bug>,
    /// Write a report to this file, as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
}

/// Runs the exploration. Exits with 0 if it was complete and all properties hold, 1 if not, and 2
/// if the report cannot be written.
pub(crate) fn run(arguments: &Arguments) -> Outcome {
    let bounds = Bounds {
        servers: arguments.servers,
        members: arguments.members.iter().copied().map(ServerId).collect(),
        terms: arguments.terms,
        entries: arguments.entries,
        crashes: arguments.crashes,
        pre_vote: arguments.pre_vote,
        states: arguments.states,
    };
    #[cfg(feature = "museum")]
    if let Some(bug) = arguments.bug {
        if bug.needs_whole_server() {
            return Err(super::invalid(jangada_museum::internal::ONLY_IN_WHOLE_SERVER));
        }
        jangada::museum::switch_on(bug);
    }

    if !arguments.quiet {
        super::note_debug_build();
    }
    let elapsed = stopwatch();

    // The exploration catches a failed assertion in the Raft core, and reports it as a violation.
    // So do not print such a panic.
    let previous_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !is_from_raft_core(panic) {
            previous_hook(panic);
        }
    }));

    let report = explore(&bounds, |progress| {
        if !arguments.quiet {
            let seconds = elapsed().as_secs_f64();
            let _ = writeln!(
                io::stderr(),
                "depth {:3}: {:9} states, {:10} transitions, {seconds:6.1} s",
                progress.depth,
                progress.states,
                progress.transitions
            );
        }
    });

    // Remove the hook from above, which restores Rust's default hook.
    drop(std::panic::take_hook());
    let took = elapsed();

    // Ignore a failure to print, because standard output may be closed.
    let _ = show(&report, took);
    if let Some(path) = &arguments.json {
        fs::write(path, json(&report, took)).map_err(|error| {
            invalid(format!("cannot write the report to {}: {error}", path.display()))
        })?;
    }
    Ok(match report.verdict {
        Verdict::Complete => ExitCode::SUCCESS,
        Verdict::StateLimitReached | Verdict::Violated { .. } => ExitCode::FAILURE,
    })
}

/// Returns whether a panic comes from the source of the Raft core.
fn is_from_raft_core(panic: &PanicHookInfo<'_>) -> bool {
    panic.location().is_some_and(|location| location.file().contains("src/raft/"))
}

/// Prints the report on standard output. `took` is the duration of the exploration.
fn show(report: &Report, took: Duration) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let seconds = took.as_secs_f64();
    for (what, count) in &report.coverage {
        writeln!(out, "{what:36} {count:12}")?;
    }
    writeln!(out, "{report}")?;
    // The lower bound avoids a division by zero.
    let rate = report.transitions as f64 / seconds.max(1e-9);
    writeln!(out, "{seconds:.1} s, {rate:.0} transitions a second")
}

/// Formats the report for `--json`.
fn json(report: &Report, took: Duration) -> String {
    let Bounds { servers, terms, entries, crashes, pre_vote, .. } = report.bounds;
    let members: Vec<_> = report.bounds.members.iter().map(|member| member.0).collect();
    let (end, violation) = match &report.verdict {
        Verdict::Complete => ("complete", None),
        Verdict::StateLimitReached => ("full", None),
        Verdict::Violated { violation, path } => {
            let property = violation.property.name();
            let found = json!({ "property": property, "text": violation.text, "path": path });
            ("violated", Some(found))
        }
    };
    let report = json!({
        "bounds": {
            "servers": servers, "members": members, "terms": terms, "entries": entries, "crashes": crashes,
            "pre_vote": pre_vote,
        },
        "end": end,
        "violation": violation,
        "states": report.states,
        "configurations": report.configurations,
        "depth": report.depth,
        "transitions": report.transitions,
        "seconds": took.as_secs_f64(),
        "coverage": report.coverage,
    });
    format!("{report:#}\n")
}
