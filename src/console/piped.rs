//! Detects and reads a scenario at the start of the console's piped input.
//!
//! Input counts as a scenario if it begins with a setting, such as `servers 3`. The scenario runs
//! in virtual time, as under `jangada run`. It ends at the first interactive command, such as `why`
//! or `rewind`, and the remaining lines run as if they were typed at the prompt.

use std::io;

use jangada_script::internal::{MAX_BYTES, Statement, Variables, parse};
use jangada_script::{Scenario, ScenarioError};
use jangada_storage::DiskKind;

use super::options::Options;
use super::prompt::Lines;

/// The name of piped input in messages.
pub(super) const NAME: &str = "standard input";

/// Peeks at the first statement of the input, and returns whether it starts a scenario.
pub(super) async fn is_scenario(lines: &mut Lines) -> io::Result<bool> {
    while let Some(line) = lines.next().await? {
        match parse(&line.text, &Variables::new()) {
            // Skip blank lines and comments. `done` lets the reading thread fetch the next line.
            Ok(None) => lines.done(),
            // Leave the first statement in the input. A line that names a custom state machine
            // counts as a setting, too.
            first => {
                lines.put_back(line);
                return Ok(matches!(
                    first,
                    Ok(Some(Statement::Setting(_) | Statement::Machine(_)))
                ));
            }
        }
    }
    Ok(false)
}

/// Reads a scenario up to the end of the input, or up to the first line that is meant for the
/// prompt. Options that differ from their defaults override the scenario's settings.
///
/// The outer error means that the input cannot be read, and the inner error that it does not parse.
pub(super) async fn read_scenario(
    lines: &mut Lines,
    options: &Options,
) -> io::Result<Result<Scenario, ScenarioError>> {
    let mut text = String::new();
    let mut last_number = 0;
    // Stop once the text is too long for a scenario. Parsing it then reports the error.
    while text.len() <= MAX_BYTES
        && let Some(line) = lines.next().await?
    {
        match parse(&line.text, &Variables::new()) {
            Ok(Some(Statement::Quit)) => {
                lines.put_back(line);
                break;
            }
            Ok(Some(
                Statement::Why(_)
                | Statement::WhyFailed
                | Statement::TimeTravel(_)
                | Statement::Save(_),
            )) => {
                // This line is for the prompt, so the scenario ends here. A scenario normally
                // waits for its background jobs at its end. The statement `AsTyped` prevents that,
                // so that the prompt continues from exactly this moment.
                text.push_str(&Statement::AsTyped.to_string());
                lines.put_back(line);
                break;
            }
            _ => {}
        }

        // `is_scenario` has consumed the leading blank lines and comments. Add an empty line for
        // each skipped line, so that the line numbers in errors match the input.
        text.extend((last_number + 1..line.number.min(MAX_BYTES)).map(|_| '\n'));
        text.extend([&line.text, "\n"]);
        last_number = line.number;
        lines.done();
    }

    Ok(Scenario::parse(text.as_bytes()).map(|scenario| Scenario {
        servers: if options.servers == Scenario::SERVERS {
            scenario.servers
        } else {
            Some(options.servers)
        },
        seed: options.seed.or(scenario.seed),
        disks: if options.disks == DiskKind::default() {
            scenario.disks
        } else {
            Some(options.disks)
        },
        ..scenario
    }))
}
