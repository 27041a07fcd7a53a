//! A [`Server`] is one server of a student's program: its process, what it has saved, and its
//! referee. The laboratory and `jangada exercise node` give it events.
//!
//! For each event, `Server::handle` writes one line of JSON to the process, and reads one line
//! back, the *answer*. The *referee* checks the answer against the Raft paper. A broken rule is a
//! `Breach`, which becomes a `Finding`: a report for the student, with the facts that explain it.
//!
//! The *relaxed* check also accepts safe designs that go beyond the paper, such as pre-vote. In the
//! strict check, a breach may name such a *design* as its likely cause.

use std::sync::Arc;
use std::time::Duration;

use jangada_raft::ServerId;
use serde::Serialize;
use serde_json::Value;

use crate::blanks::suspects;
use crate::finding::{Finding, breach_of};
use crate::process::{ANSWER_TIMEOUT, Process, START_TIMEOUT, Trouble};
use crate::program::Program;
use crate::protocol::{Answer, Entry, Event, Message, Role, State};
use crate::referee::Referee;
use crate::referee::rules::{self, Breach, Verdict, require};
use crate::stage::{Mode, Stage};

/// The maximum number of messages that a finding lists.
const SHOWN_MESSAGES: usize = 6;
/// The start of the description of any breach of the JSON protocol.
const INVALID: &str = "gives an invalid answer";

pub(crate) struct Server {
    program: Arc<Program>,
    process: Option<Process>,
    /// The server's disk: the value that the program last asked to save.
    pub(crate) saved: Value,
    pub(crate) referee: Referee,
    /// Whether `check_disk` has already tested that a restart from `saved` restores the current
    /// persistent state: the term, the vote, the log and the snapshot.
    is_saved: bool,
}

/// One event, with the program's response and any mistake that was found in it.
#[derive(Default)]
pub(crate) struct Exchange {
    /// The line that the program has read.
    pub(crate) input: String,
    /// The line that the program has written to standard output.
    pub(crate) output: String,
    /// The program's debug output on standard error.
    pub(crate) printed: String,
    /// The real time that the answer took, excluding any time for which jangada was suspended.
    pub(crate) took: Duration,
    /// The parsed answer. If it is `None`, there is a finding, and the process has ended.
    pub(crate) answer: Option<Answer>,
    pub(crate) finding: Option<Finding>,
}

/// One input line of the program: an event, and the current time in milliseconds.
#[derive(Serialize)]
struct Timed<'a> {
    #[serde(flatten)]
    event: &'a Event,
    now: u64,
}

impl Server {
    pub(crate) fn new(program: Arc<Program>, id: ServerId, all: &[ServerId], mode: Mode) -> Self {
        let peers = all.iter().copied().filter(|other| *other != id).collect();
        let referee = Referee::new(id, peers, mode);
        Self { program, process: None, saved: Value::Null, referee, is_saved: true }
    }

    /// Returns the event that starts or restarts the server with what it has saved.
    pub(crate) fn start_event(&self) -> Event {
        let Referee { id, peers, mode, .. } = &self.referee;
        let saved = self.saved.clone();
        let service = mode.has_service();
        Event::Start { id: *id, peers: peers.clone(), saved, service }
    }

    /// Gives the program an event, and judges its response. `committed` has the entries that any
    /// server has committed, as far as they are known.
    pub(crate) fn handle(&mut self, now: Duration, event: &Event, committed: &[Entry]) -> Exchange {
        let mut exchange = Exchange { input: line_of(now, event), ..Exchange::default() };
        let before = self.referee.state.clone();
        let is_start = matches!(event, Event::Start { .. });

        // Get the program's answer, and let the referee check it. If the answer is correct, also
        // check what the program has saved.
        let step_result = self.ask(is_start, &mut exchange).and_then(|answer| {
            // An answer omits unchanged and compacted parts of the state. `complete` fills them in.
            let after = self.referee.complete(&answer.state, is_start, committed)?;
            if let Some(saved) = &answer.save {
                self.saved.clone_from(saved);
            }
            self.referee.judge(now, event, exchange.answer.insert(answer), after)
        });
        let rule_broken_by_step = step_result.as_ref().err().map(|breach| breach.rule);
        let result =
            step_result.and_then(|()| self.check_disk(now, &before, committed, &mut exchange));

        let Err(Breach { mut rule, what, design }) = result else {
            // No rule is broken. The server may still be flooding the network with messages, which
            // the relaxed check allows because it is safe. Drop the excess messages, as a real
            // network would.
            if self.referee.is_flooding()
                && matches!(event, Event::Message { .. })
                && let Some(answer) = &mut exchange.answer
            {
                answer.send.clear();
            }
            return exchange;
        };

        // A crash at the very first start means that the program is not set up correctly.
        let is_first_start = is_start && now.is_zero() && self.saved.is_null();
        if is_first_start && rule.name == rules::CRASH.name {
            rule = rules::SETUP;
        }

        // Describe the breach, with the states before and after the event.
        let role = if is_start { String::new() } else { format!("the {} ", before.role) };
        let mut finding = Finding::new(rule, now, format!("{role}{} {what}", self.referee.id));
        finding.design = design;
        let facts = &mut finding.facts;
        facts.extend([("before", before.to_string()), ("event", event.to_string())]);
        if let Some(Answer { send, .. }) = &exchange.answer {
            let sent = send.iter().take(SHOWN_MESSAGES);
            facts.extend(sent.map(|it| ("sent", format!("{} to {}", it.message.message, it.to))));
            facts.push(("after", self.referee.state.to_string()));
        } else {
            // The process gave no valid answer, so end it instead of reusing it.
            self.process = None;
        }

        // Point to the blanks (the sections of the skeleton that the student fills in) that may
        // hold the mistake. If the step itself broke no rule, then `check_disk` has failed, so the
        // blanks about persistence are the suspects.
        let roles = (before.role, self.referee.state.role);
        let suspected_rule = rule_broken_by_step.unwrap_or(rules::PERSIST);
        let blanks = suspects(event, roles, before.snapshot.is_some(), suspected_rule);
        if let Some(blanks) = blanks
            && self.program.has_blanks()
        {
            facts.push(("look at", blanks));
        }
        finding.add_printed(&exchange.printed);
        Exchange { finding: Some(finding), ..exchange }
    }

    /// Before a message is sent, checks that a second process can restore the server's state from
    /// what it has saved. Random crashes would rarely reveal a missing save, because the next save
    /// writes the whole state again.
    fn check_disk(
        &mut self,
        now: Duration,
        before: &State,
        committed: &[Entry],
        exchange: &mut Exchange,
    ) -> Verdict {
        let Some(Answer { save, send, .. }) = &exchange.answer else { return Ok(()) };

        // A new save, or a change of the persistent state, makes the previous check obsolete.
        if save.is_some() || before.persistent() != self.referee.state.persistent() {
            self.is_saved = false;
        }

        // A server may delay saving until it sends a message, so only such a step needs the check.
        if self.is_saved || send.is_empty() {
            return Ok(());
        }

        // Skip a program that has never saved. The prepared scenarios of the stage `persistence`
        // catch that mistake, and the earlier stages do not require saving.
        if self.saved.is_null() || self.referee.mode.stage < Stage::Persistence {
            return Ok(());
        }

        // Start a second process from the saved value, and compare its state with this server's.
        self.is_saved = true;
        let Referee { id, peers, mode, .. } = &self.referee;
        let mut restarted = Self::new(self.program.clone(), *id, peers, *mode);
        let input = line_of(now, &self.start_event());
        let mut trial = Exchange { input, ..Exchange::default() };
        let is_start = true;
        let answer = restarted.ask(is_start, &mut trial);
        exchange.took += trial.took;

        match answer.and_then(|answer| self.referee.complete(&answer.state, is_start, committed)) {
            Ok(restored) => self.referee.check_restored(&restored),
            Err(Breach { rule, what, .. }) => {
                // End the faulty process, which `Drop` would otherwise keep for reuse.
                restarted.process = None;
                exchange.printed += &trial.printed;
                Err(rule.broken(format!("could not start from what it has saved: it {what}")))
            }
        }
    }

    /// Sends `exchange.input` to the program, records its output in `exchange`, and parses its
    /// answer. `is_start` says whether the input is the event `start`.
    fn ask(&mut self, is_start: bool, exchange: &mut Exchange) -> Result<Answer, Breach> {
        let limit = if is_start { START_TIMEOUT } else { ANSWER_TIMEOUT };
        let mut printed = Vec::new();
        let mut time_left = limit;
        let output = self.process(is_start).and_then(|process| {
            process.ask(exchange.input.as_bytes(), &mut printed, &mut time_left)
        });
        exchange.took = limit - time_left;
        exchange.printed = String::from_utf8_lossy(&printed).into_owned();
        let output = output.map_err(|trouble| breach_of(trouble, limit, &exchange.printed))?;

        // Standard output must have exactly one line, a JSON object. A byte order mark is ignored.
        let output = String::from_utf8_lossy(&output);
        let mut lines = output.trim_start_matches('\u{feff}').lines();
        let first = lines.next().unwrap_or_default();
        first.clone_into(&mut exchange.output);
        let looks_like_json = first.trim_start().starts_with('{') && first.contains("\":");
        let stray_line = if looks_like_json { lines.next() } else { Some(first) };
        if let Some(other) = stray_line {
            return Err(rules::OUTPUT.broken(format!("prints `{other:.200}` on standard output")));
        }

        let answer = Answer::parse(first, &self.referee.peers);
        let answer = answer.map_err(|why| rules::PROTOCOL.broken(format!("{INVALID}: {why}")))?;
        if !self.referee.mode.is_relaxed {
            check_vocabulary(&answer)?;
        }
        Ok(answer)
    }

    /// Returns the server's process. If `is_start` is set, the server first gets a different
    /// process, so that a program cannot pass by keeping its state in memory instead of saving it.
    fn process(&mut self, is_start: bool) -> Result<&mut Process, Trouble> {
        // The program keeps a pool of idle processes. Take from the pool before giving back to it,
        // so that the server cannot get its own process again.
        if is_start {
            let new_process = self.program.take_process()?;
            let old_process = self.process.replace(new_process);
            self.program.give_back(old_process);
        }
        Ok(self.process.as_mut().expect("invariant: a server starts before any other event"))
    }
}

/// Checks that an answer has only the roles and the messages of the paper.
fn check_vocabulary(Answer { state, send, .. }: &Answer) -> Verdict {
    require!(
        state.role != Role::PreCandidate,
        PROTOCOL["pre-vote"],
        "{INVALID}: figure 2 has no role `pre-candidate`"
    );

    // `Message::Own` is a message that did not parse as one of the paper's. With a standard name,
    // it is simply malformed. With any other name, the student may have added the type on purpose.
    for letter in send.iter().map(|outgoing| &outgoing.message) {
        if let Message::Own { name, why, .. } = &letter.message {
            let breach =
                rules::PROTOCOL.broken(format!("{INVALID}: {why}, in the message {}", letter.json));
            let kinds = ["RequestVote", "AppendEntries", "InstallSnapshot"];
            let is_standard = kinds.contains(&name.strip_suffix("Reply").unwrap_or(name));
            return Err(breach.or_design((!is_standard).then_some("message types of your own")));
        }
    }
    Ok(())
}

/// Encodes an event as a line of JSON for the program.
fn line_of(now: Duration, event: &Event) -> String {
    let line = serde_json::to_string(&Timed { event, now: now.as_millis() as u64 });
    line.expect("invariant: events serialize") + "\n"
}

impl Drop for Server {
    fn drop(&mut self) {
        self.program.give_back(self.process.take());
    }
}
