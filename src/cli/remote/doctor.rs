//! `jangada doctor` prints a cluster's current and upcoming problems, and how to fix them.

use clap::Args;
use jangada::client::{Client, Finding};
use jangada::files::escape_control;
use jangada_client::internal::prelude::*;
use serde_json::json;

use super::failure::FAILED;
use super::{ClientCommand, Failure, Screen, print_result};

#[derive(Args)]
pub(crate) struct Doctor {
    /// Dismiss the findings with these names, after you have dealt with them; requires the role
    /// `admin`
    #[arg(long, value_name = "NAME", num_args = 1..)]
    dismiss: Vec<String>,
}

impl ClientCommand for Doctor {
    fn only_prints(&self) -> bool {
        self.dismiss.is_empty()
    }

    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        if !self.dismiss.is_empty() {
            for name in &self.dismiss {
                let finding = client.dismiss(name).await?;
                screen.show(&finding, format!("dismissed: {}", finding.problem))?;
            }
            return Ok(());
        }

        let findings = client.diagnose().await?;
        if screen.is_json() {
            screen.print_json(&json!({ "healthy": findings.is_empty(), "findings": findings }))?;
        } else if findings.is_empty() {
            screen.say("all is well");
        } else {
            let lines = findings.iter().map(describe);
            print_result(escape_control(&String::from_iter(lines)).as_bytes())?;
        }
        if findings.is_empty() { Ok(()) } else { Err(Failure::AlreadyReported(FAILED)) }
    }
}

/// Formats a finding as its problem, followed by its remedy. If the problem is a comma-separated
/// list of corrupted files, each file is moved to an indented line of its own.
fn describe(Finding { code, problem, remedy, .. }: &Finding) -> String {
    let problem = match *code {
        "corrupted_files" => problem.replacen(": `", ":\n    `", 1).replace("`, ", "`\n    "),
        _ => problem.clone(),
    };
    format!("{problem}\n  to fix: {remedy}\n")
}
