//! `jangada why` finds the cause of an event, such as an outage, in a scenario or in a trace.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use jangada::raft::Time;
use jangada::replay::Timeline;
use jangada::script::{Scenario, parse_duration, read_scenario};
use jangada::why::{self, Verdict};
use jangada_lab::internal::{explain_any_trace, explain_unless};
use jangada_script::internal::AnyInquiry;

use super::{Outcome, invalid, print};

#[derive(Args)]
pub(crate) struct Arguments {
    /// The event to explain: `no-leader`, `2 lost leadership`, `3 refused its vote`,
    /// `17 is not committed` or `4 was overwritten` (with its term: `4@1`)
    #[arg(required = true, value_name = "QUESTION")]
    question: Vec<String>,
    /// The scenario
    #[arg(long, value_name = "FILE", required_unless_present = "trace")]
    scenario: Option<PathBuf>,
    /// A trace that `jangada run --trace` wrote
    #[arg(long, value_name = "FILE", conflicts_with_all = ["scenario", "seed"])]
    trace: Option<PathBuf>,
    /// The time that the question is about, such as 2.5s [default: the end, or when a line failed]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    at: Option<Duration>,
    /// The seed of all random choices [default: that of the file, or 1]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
}

/// Prints the answer to the user's question. Exits with 1 if the event in question did not happen,
/// and with 2 if the question or the file is invalid.
pub(crate) fn run(arguments: &Arguments) -> Outcome {
    let inquiry = parse_inquiry(arguments).map_err(invalid)?;
    let answer = match (&arguments.trace, &arguments.scenario) {
        (Some(path), _) => answer_from_trace(path, &inquiry),
        (None, Some(path)) => answer_from_scenario(path, arguments.seed, &inquiry),
        (None, None) => Err("`--scenario FILE` or `--trace FILE` is missing".to_owned()),
    };
    let answer = answer.map_err(invalid)?;
    print(&answer);
    Ok(if answer.verdict == Verdict::NotTrue { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Runs the scenario at `path`, and answers the question about that run.
fn answer_from_scenario(
    path: &Path,
    seed: Option<u64>,
    inquiry: &AnyInquiry,
) -> Result<why::Answer, String> {
    let scenario = read_scenario(path).map_err(|failure| failure.to_string())?;
    let scenario = Scenario { seed: seed.or(scenario.seed), ..scenario };
    let timeline = Timeline::new(&scenario, path);

    // Run the scenario to its end, and then look for the cause by replaying it.
    let run_and_explain = || {
        let end = timeline.finish()?;
        let at = inquiry.at.map_or(end, |at| Time::default() + at);
        // `explain_unless` searches until it is cancelled, which never happens here. `&[]` says
        // that no steps were added to the scenario. The last argument is the present time, and
        // questions about a later time get no explanation. So pass `at` if it is after the end.
        let is_cancelled = || false;
        explain_unless(&is_cancelled, &timeline, &[], inquiry, end.max(at))
    };
    run_and_explain().map_err(|error: io::Error| format!("cannot start the async runtime: {error}"))
}

/// Answers the question from the trace at `path`.
fn answer_from_trace(path: &Path, inquiry: &AnyInquiry) -> Result<why::Answer, String> {
    let with_path =
        |error: &dyn std::fmt::Display| format!("{}: {error}", jangada_text::name(path));
    let file = super::streams::open(path)
        .map_err(|error| with_path(&format!("cannot be opened: {error}")))?;
    explain_any_trace(file, inquiry).map_err(|error| with_path(&error))
}

/// Parses the question with the grammar of the console's `why` command. The result, an *inquiry*,
/// is the question and the time that it is about. `--at` overrides a time in the question.
fn parse_inquiry(arguments: &Arguments) -> Result<AnyInquiry, String> {
    let text = format!("why {}", arguments.question.join(" "));
    let inquiry = AnyInquiry::parse(&text);
    let inquiry = inquiry.map_err(|error| format!("{error}\n{}", error.excerpt(&text)))?;
    Ok(AnyInquiry { at: arguments.at.or(inquiry.at), ..inquiry })
}
