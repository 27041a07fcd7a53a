//! `jangada check-history` reads a recorded history of client calls, and checks that it is
//! linearizable.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use jangada::invariants::{History, LinearizabilityError, Summary, check_linearizable};
use jangada_invariants::internal::prelude::*;

use super::{Outcome, invalid, print, stopwatch};

#[derive(Args)]
pub(crate) struct Arguments {
    /// The history: JSON lines, as `jangada run --history` and `history PATH` write them; `-` for
    /// standard input
    file: PathBuf,
}

/// Checks a history. Exits with 0 if it is linearizable, 1 if it is not, 2 if it cannot be read,
/// and 3 if the check was inconclusive.
pub(crate) fn run(arguments: &Arguments) -> Outcome {
    let name = jangada_text::name(&arguments.file);
    let history = History::read_file(&arguments.file);
    let history = history.map_err(|error| invalid(format!("{name}: {error}")))?;

    let elapsed = stopwatch();
    let checked = check_linearizable(&history);
    let seconds = elapsed().as_secs_f64();

    let (mark, text, code) = verdict(&checked);
    print(format_args!("{mark} {name} ({seconds:.2} s)\n{text}\n"));
    Ok(ExitCode::from(code))
}

/// Returns the status label, the explanation and the exit code for the result of a check.
fn verdict(checked: &Result<Summary, LinearizabilityError>) -> (&'static str, String, u8) {
    match checked {
        Ok(summary) => ("ok  ", summary.to_string(), 0),
        Err(LinearizabilityError::Violated(violation)) => ("FAIL", violation.to_string(), 1),
        Err(LinearizabilityError::Undecided(undecided)) => ("??? ", undecided.to_string(), 3),
    }
}

#[cfg(test)]
mod tests {
    use jangada::invariants::Undecided;

    use super::*;

    /// The result is made up, because the checker takes many seconds to give up on a real history.
    #[test]
    fn undecided_history_has_its_own_exit_code() {
        let undecided =
            Undecided { files: vec!["a".to_owned()], calls: 9, unknown: 0, configurations: 1000 };
        let (mark, text, code) = verdict(&Err(undecided.into()));
        assert_eq!((mark, code), ("??? ", 3));
        assert!(text.starts_with("not decided: "), "{text}");
    }
}
