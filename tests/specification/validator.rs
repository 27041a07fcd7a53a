//! Runs `validate.mjs`, which checks traces against `raft.qnt`.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use serde::Deserialize;

use crate::trace::Trace;

/// What the specification says about a trace.
#[derive(Debug, Deserialize)]
pub(crate) struct Verdict {
    /// How many steps of each kind were accepted. A sent message counts under its own name.
    pub(crate) accepted: BTreeMap<String, u64>,
    pub(crate) rejected: Option<Rejection>,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Rejection {
    pub(crate) step: String,
    /// The rule that the step breaks.
    pub(crate) rule: String,
}

/// A process that has loaded the specification.
pub(crate) struct Validator {
    process: Child,
    verdicts: BufReader<ChildStdout>,
}

impl Validator {
    pub(crate) fn start() -> Self {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/specification/validate.mjs");
        let mut node = Command::new("node");
        node.arg(script).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = node.spawn().expect("`scripts/need quint` installs Node.js and Quint");
        let verdicts = BufReader::new(process.stdout.take().unwrap());
        Self { process, verdicts }
    }

    pub(crate) fn check(&mut self, trace: &Trace) -> Verdict {
        let line = format!("{}\n", trace.to_json());
        self.process.stdin.as_mut().unwrap().write_all(line.as_bytes()).unwrap();

        let mut verdict = String::new();
        self.verdicts.read_line(&mut verdict).unwrap();
        serde_json::from_str(&verdict).expect("the validator prints a verdict")
    }
}

impl Drop for Validator {
    fn drop(&mut self) {
        // Waiting closes the input, at which the process ends.
        _ = self.process.wait();
    }
}
