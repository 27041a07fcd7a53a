//! A trace begins with a header that quotes its scenario, so that the run can be replayed from the
//! trace alone. This module writes and reads the header.
//!
//! Each line of the header begins with `0.000000 scenario`, followed by one of these:
//!
//! - `file PATH`, the path of the scenario;
//! - `0 SETTING`, a setting such as `servers 5`, with 0 in place of a line number;
//! - `LINE_NUMBER TEXT`, any other command of the scenario, called a *step*.

use std::path::{Path, PathBuf};

use jangada_engine::{TraceEvent, TraceKind};
use jangada_script::Scenario;
use jangada_script::internal::prelude::*;
use jangada_script::internal::{Setting, Statement, Variables};

use super::timeline::Timeline;

/// Returns the lines at the top of the trace of a scenario that was read from `path`, each with its
/// newline. The scenario must contain all settings that it was run with.
pub fn header(scenario: &Scenario, path: &Path) -> String {
    let line = |what: std::fmt::Arguments<'_>| format!("0.000000 scenario {what}\n");
    // A line break in the path would begin a new line of the trace.
    let path = path.to_string_lossy().replace(['\n', '\r'], "?");
    let mut text = line(format_args!("file {path}"));
    for setting in scenario.settings() {
        text.push_str(&line(format_args!("0 {setting}")));
    }
    for step in &scenario.steps {
        text.push_str(&line(format_args!("{} {}", step.number, step.text.trim_start())));
    }
    text
}

/// Collects the lines of a trace's header while the trace is read.
#[derive(Default)]
pub(crate) struct Header {
    path: PathBuf,
    settings: Vec<Setting>,
    steps: Vec<jangada_script::Step>,
}

impl Header {
    /// Adds a line of the trace if it is a header line. Returns whether it was one.
    pub(crate) fn take(&mut self, line: &TraceEvent) -> bool {
        let TraceKind::Scenario { text, .. } = &line.kind else { return false };
        let Some((number, text)) = text.split_once(' ') else { return false };
        match (number.parse(), jangada_script::internal::parse(text, &Variables::new())) {
            (Ok(0_usize), Ok(Some(Statement::Setting(setting)))) => self.settings.push(setting),
            (Ok(number), _) => {
                self.steps.push(jangada_script::Step {
                    number,
                    text: text.to_owned(),
                    comment: String::new(),
                });
            }
            // The line `file PATH` has no number.
            (Err(_), _) => self.path = text.into(),
        }
        true
    }

    /// Returns the timeline of the quoted scenario. Returns `None` if the header lacks the number
    /// of servers or the seed.
    pub(crate) fn timeline(self) -> Option<Timeline> {
        let mut scenario = Scenario::new(&self.settings, &[]);
        scenario.steps = self.steps;
        if scenario.servers.is_none() || scenario.seed.is_none() {
            return None;
        }
        Some(Timeline::new(&scenario, &self.path))
    }
}
