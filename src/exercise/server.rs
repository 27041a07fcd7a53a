//! A [`Server`] is one server of a student's program: its process, what it has saved, and its
//! referee. The laboratory and `jangada exercise node` give it events.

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
const INVALID: &str = "gives an invalid answer";

pub(crate) struct Server {
    program: Arc<Program>,
    process: Option<Process>,
    /// The server's disk: the value that the program last asked to save.
    pub(crate) saved: Value,
    pub(crate) referee: Referee,
    /// Whether a restart from `saved` is known to restore the current persistent state.
    is_saved: bool,
}

/// One event, with the program's response and the verdict on it.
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
        let starts = matches!(event, Event::Start { .. });

        let judged = self.ask(starts, &mut exchange).and_then(|answer| {
            let after = self.referee.complete(&answer.state, starts, committed)?;
            if let Some(saved) = &answer.save {
                self.saved.clone_from(saved);
            }
            self.referee.judge(now, event, exchange.answer.insert(answer), after)
        });
        let broken = judged.as_ref().err().map(|it| it.rule);
        let judged = judged.and_then(|()| self.check_disk(now, &before, committed, &mut exchange));

        let Err(Breach { mut rule, what, design }) = judged else {
            // A flood is safe, so the relaxed check only drops the excess, as a real network would.
            if self.referee.is_flooding()
                && matches!(event, Event::Message { .. })
                && let Some(answer) = &mut exchange.answer
            {
                answer.send.clear();
            }
            return exchange;
        };

        // A crash at the very first start means that the program is not set up correctly.
        if starts && now.is_zero() && self.saved.is_null() && rule.name == rules::CRASH.name {
            rule = rules::SETUP;
        }

        // Describe the breach, with the states before and after the event.
        let role = if starts { String::new() } else { format!("the {} ", before.role) };
        let mut finding = Finding::new(rule, now, format!("{role}{} {what}", self.referee.id));
        finding.design = design;
        let facts = &mut finding.facts;
        facts.extend([("before", before.to_string()), ("event", event.to_string())]);
        if let Some(Answer { send, .. }) = &exchange.answer {
            let sent = send.iter().take(SHOWN_MESSAGES);
            facts.extend(sent.map(|it| ("sent", format!("{} to {}", it.message.message, it.to))));
            facts.push(("after", self.referee.state.to_string()));
        } else {
            self.process = None;
        }

        // Point to the blanks of the skeleton that may hold the mistake. Any failure of
        // `check_disk` belongs to the blanks about persistence.
        let roles = (before.role, self.referee.state.role);
        let blanks =
            suspects(event, roles, before.snapshot.is_some(), broken.unwrap_or(rules::PERSIST));
        if let Some(blanks) = blanks
            && self.program.has_blanks()
        {
            facts.push(("look at", blanks));
        }
        finding.add_printed(&exchange.printed);
        Exchange { finding: Some(finding), ..exchange }
    }

    /// Before a message is sent, checks that a second process can restore the server's state from
    /// what it has saved. A crash would reveal a missing save only by luck, because the next save
    /// hides it.
    fn check_disk(
        &mut self,
        now: Duration,
        before: &State,
        committed: &[Entry],
        exchange: &mut Exchange,
    ) -> Verdict {
        let Some(Answer { save, send, .. }) = &exchange.answer else { return Ok(()) };
        self.is_saved &= save.is_none() && before.persistent() == self.referee.state.persistent();
        // A program that never saves is caught by the stage's situations instead.
        if self.is_saved
            || send.is_empty()
            || self.saved.is_null()
            || self.referee.mode.stage < Stage::Persistence
        {
            return Ok(());
        }

        self.is_saved = true;
        let Referee { id, peers, mode, .. } = &self.referee;
        let mut restarted = Self::new(self.program.clone(), *id, peers, *mode);
        let input = line_of(now, &self.start_event());
        let mut trial = Exchange { input, ..Exchange::default() };
        let starts = true;
        let started = restarted.ask(starts, &mut trial);
        exchange.took += trial.took;

        match started.and_then(|answer| self.referee.complete(&answer.state, starts, committed)) {
            Ok(restored) => self.referee.check_restored(&restored),
            Err(Breach { rule, what, .. }) => {
                restarted.process = None;
                exchange.printed += &trial.printed;
                Err(rule.broken(format!("could not start from what it has saved: it {what}")))
            }
        }
    }

    /// Sends `exchange.input` to the program, records its output in `exchange`, and parses its
    /// answer. `starts` is whether the event is `start`.
    fn ask(&mut self, starts: bool, exchange: &mut Exchange) -> Result<Answer, Breach> {
        let limit = if starts { START_TIMEOUT } else { ANSWER_TIMEOUT };
        let mut printed = Vec::new();
        let mut timeout = limit;
        let output = self
            .process(starts)
            .and_then(|it| it.ask(exchange.input.as_bytes(), &mut printed, &mut timeout));
        exchange.took = limit - timeout;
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

    /// Returns the server's process. A server that `starts` gets a different one, so that it cannot
    /// pass by keeping its state in memory instead of saving it.
    fn process(&mut self, starts: bool) -> Result<&mut Process, Trouble> {
        if starts {
            self.program.give_back(self.process.replace(self.program.take_process()?));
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
    for letter in send.iter().map(|it| &it.message) {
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

fn line_of(now: Duration, event: &Event) -> String {
    let line = serde_json::to_string(&Timed { event, now: now.as_millis() as u64 });
    line.expect("invariant: events serialize") + "\n"
}

impl Drop for Server {
    fn drop(&mut self) {
        self.program.give_back(self.process.take());
    }
}
