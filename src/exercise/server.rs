//! A [`Server`] is one server of a student's program: its process, what it has saved, and its
//! referee. The laboratory and `jangada exercise node` give it events.

use std::sync::Arc;
use std::time::Duration;

use jangada_raft::ServerId;
use serde::Serialize;
use serde_json::Value;

use crate::finding::{Finding, breach_of};
use crate::process::{PATIENCE, Process, Trouble};
use crate::program::Program;
use crate::protocol::{Answer, Event};
use crate::referee::Referee;
use crate::referee::rules::{self, Breach};

/// The most messages that a finding lists.
const SHOWN_MESSAGES: usize = 6;

pub(crate) struct Server {
    program: Arc<Program>,
    process: Option<Process>,
    pub(crate) saved: Value,
    pub(crate) referee: Referee,
}

/// One event, and all that has come of it.
#[derive(Default)]
pub(crate) struct Exchange {
    /// The lines that the program has read and written.
    pub(crate) input: String,
    pub(crate) output: String,
    pub(crate) printed: String,
    /// The real time, without that for which jangada was suspended.
    pub(crate) took: Duration,
    /// Without an answer, there is a finding, and the process has ended.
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
    pub(crate) fn new(program: Arc<Program>, id: ServerId, all: &[ServerId]) -> Self {
        let peers = all.iter().copied().filter(|other| *other != id).collect();
        Self { program, process: None, saved: Value::Null, referee: Referee::new(id, peers) }
    }

    pub(crate) fn start_event(&self) -> Event {
        let Referee { id, peers, .. } = &self.referee;
        Event::Start { id: *id, peers: peers.clone(), saved: self.saved.clone() }
    }

    pub(crate) fn handle(&mut self, now: Duration, event: &Event) -> Exchange {
        let input = serde_json::to_string(&Timed { event, now: now.as_millis() as u64 });
        let input = input.expect("invariant: events serialize") + "\n";
        let mut exchange = Exchange { input, ..Exchange::default() };
        let (before, starts) = (self.referee.state.clone(), matches!(event, Event::Start { .. }));
        let judged = self.ask(starts, &mut exchange).and_then(|answer| {
            answer.save.iter().for_each(|saved| self.saved.clone_from(saved));
            self.referee.judge(now, event, exchange.answer.insert(answer))
        });
        let Err(Breach { rule, what }) = judged else { return exchange };
        let role = if starts { String::new() } else { format!("the {} ", before.role) };
        let mut finding = Finding::new(rule, now, format!("{role}{} {what}", self.referee.id));
        let facts = &mut finding.facts;
        facts.extend([("before", before.to_string()), ("event", event.to_string())]);
        if let Some(Answer { send, .. }) = &exchange.answer {
            let sent = send.iter().take(SHOWN_MESSAGES);
            facts.extend(sent.map(|it| ("sent", format!("{} to {}", it.message.message, it.to))));
            facts.push(("after", self.referee.state.to_string()));
        } else {
            self.process = None;
        }
        finding.add_printed(&exchange.printed);
        Exchange { finding: Some(finding), ..exchange }
    }

    fn ask(&mut self, starts: bool, exchange: &mut Exchange) -> Result<Answer, Breach> {
        let (mut printed, mut patience) = (Vec::new(), PATIENCE);
        let output = self
            .process(starts)
            .and_then(|it| it.ask(exchange.input.as_bytes(), &mut printed, &mut patience));
        exchange.took = PATIENCE - patience;
        exchange.printed = String::from_utf8_lossy(&printed).into_owned();
        let output = output.map_err(|trouble| breach_of(trouble, &exchange.printed))?;
        let output = String::from_utf8_lossy(&output);
        let mut lines = output.trim_start_matches('\u{feff}').lines();
        let first = lines.next().unwrap_or_default();
        first.clone_into(&mut exchange.output);
        if let Some(other) = Some(first)
            .filter(|it| !it.trim_start().starts_with('{') || !it.contains("\":"))
            .or(lines.next())
        {
            return Err(rules::OUTPUT.broken(format!("prints `{other:.200}` on standard output")));
        }
        let answer = Answer::parse(first, &self.referee.peers);
        answer.map_err(|why| rules::PROTOCOL.broken(format!("gives an invalid answer: {why}")))
    }

    /// A server that `starts` gets another process, so that no memory can stand in for its disk.
    fn process(&mut self, starts: bool) -> Result<&mut Process, Trouble> {
        if starts {
            self.program.give_back(self.process.replace(self.program.take_process()?));
        }
        Ok(self.process.as_mut().expect("invariant: a server starts before any other event"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.program.give_back(self.process.take());
    }
}
