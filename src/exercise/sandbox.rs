//! Runs a student's program as the servers of a sandbox. `Core` implements the engine's
//! `StudentCore`: it turns each input of the sandbox into an event for the program, and the
//! program's answer into a step that the sandbox understands.
//!
//! One event together with its answer is an *exchange*. Each server has a *referee*, which checks
//! every exchange against the Raft paper, and a detected mistake is a *finding*. The servers run in
//! one of two ways:
//!
//! - After `install`, for the interactive laboratory, they continue after most findings.
//! - In `run` and `trace`, they play one scenario, which ends at the first finding.
//!
//! The sandbox also has its own *invariant monitor*, which checks Raft's safety properties and
//! reports *violations*. In *relaxed* mode, a student may use safe designs that go beyond figure 2
//! of the paper, such as pre-vote.

use std::cell::RefCell;
use std::io;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use jangada_engine::internal::{StudentCore, StudentInput, StudentStep, use_student_servers};
use jangada_invariants::{Property, Violation};
use jangada_lab::internal::check_scenario;
use jangada_lab::sim::run_scenario;
use jangada_raft::{ServerId, Time};
use jangada_script::Scenario;

use crate::clients::Clients;
use crate::finding::Finding;
use crate::overview::Overview;
use crate::program::Program;
use crate::protocol::{Answer, Event, Outgoing, Reply, Role};
use crate::referee::{Referee, state_after};
use crate::server::{Exchange, Server};
use crate::stage::{Mode, Stage};
use crate::translate::{entry_of, message_of, state_of};

/// The allowed cluster sizes. Figure 2 of the Raft paper assumes that a majority takes more than
/// one server, and that the cluster tolerates a crash.
pub(crate) const SERVERS: RangeInclusive<u64> = 3..=9;

/// A callback that gets the time, the server and the exchange of each step of a run. It can end the
/// run by returning a finding.
type Watch = dyn FnMut(Duration, ServerId, &Exchange) -> Option<Finding>;

/// A run that ends at its first finding.
struct Run {
    watch: Box<Watch>,
    finding: Option<Finding>,
}

/// One student server, as the sandbox sees it.
struct Core {
    /// The server, or why its program does not build.
    server: Result<Server, String>,
    mode: Mode,
    /// The run that this server is part of. It is `None` in the interactive laboratory.
    run: Option<Rc<RefCell<Run>>>,
    shared: Rc<RefCell<Shared>>,
}

/// The state that all servers of one sandbox share.
#[derive(Default)]
struct Shared {
    /// Whether a finding has ended the run, so that no server takes another step.
    is_over: bool,
    /// Makes the checks that need the states of all servers.
    overview: Overview,
    /// The clients of the key-value service, and their history.
    clients: Clients,
}

/// Makes the sandboxes of this thread run a student's program as their servers. The servers
/// continue after a broken rule, so that its consequences show. If `program` is an error, each
/// server fails with that error.
pub fn install(program: Result<Arc<Program>, String>, mode: Mode) {
    install_for(program, mode, None);
}

/// Like `install`, but if there is a `run`, the servers report to it and stop at the first finding.
fn install_for(program: Result<Arc<Program>, String>, mode: Mode, run: Option<Rc<RefCell<Run>>>) {
    // The `Shared` of the newest sandbox. The outer `RefCell` lets the closure replace it.
    let shared = RefCell::<Rc<RefCell<Shared>>>::default();
    use_student_servers(move |id, all| {
        // A sandbox creates its servers in order, so the first one marks a new sandbox, which needs
        // a fresh `Shared`.
        if all.first() == Some(&id) {
            // `take` leaves a default value in the cell.
            shared.take();
        }
        let server = program.clone().map(|program| Server::new(program, id, all, mode));
        Core { server, mode, run: run.clone(), shared: shared.borrow().clone() }
    });
}

/// Reads a scenario for a student's servers, or says which of its lines they cannot run.
pub fn read_scenario(name: &str, text: &str) -> Result<Scenario, String> {
    let scenario = Scenario::parse(text.as_bytes());
    let scenario = scenario.map_err(|error| error.report(name).trim_end().to_owned())?;
    if scenario.servers.is_some_and(|count| !SERVERS.contains(&count)) {
        return Err(format!(
            "{name}: an exercise must have {} to {} servers",
            SERVERS.start(),
            SERVERS.end()
        ));
    }

    // `check_scenario` validates the lines for the kind of servers that are installed on this
    // thread. So install student servers of the last stage, which supports the most commands. No
    // program needs to run for this, so an empty error takes the program's place.
    install(Err(String::new()), Mode { stage: Stage::Kv, is_relaxed: false });
    check_scenario(&scenario, name.as_ref(), None).map_err(|it| it.to_string())?;
    Ok(scenario)
}

/// Runs a scenario up to its first finding.
pub(crate) fn run(
    program: &Arc<Program>,
    scenario: &Scenario,
    mode: Mode,
    watch: Box<Watch>,
) -> io::Result<Option<Finding>> {
    let run = Rc::new(RefCell::new(Run { watch, finding: None }));
    install_for(Ok(program.clone()), mode, Some(run.clone()));
    let Some(violation) = run_scenario(scenario)?.violation else { return Ok(None) };

    // The sandbox reports a failed run as a violation, which has only a text. A finding that the
    // servers have recorded has more detail, so prefer it, unless the violation came first.
    let recorded = run.borrow_mut().finding.take().filter(|finding| finding.at <= violation.at);
    Ok(Some(recorded.unwrap_or_else(|| Finding::of_violation(violation))))
}

/// Runs a scenario up to its first finding, and prints each line to and from the program.
pub fn trace(
    program: &Arc<Program>,
    scenario: &Scenario,
    mode: Mode,
    print: fn(String),
) -> io::Result<Option<Finding>> {
    let watch = move |at: Duration, id, Exchange { input, printed, output, .. }: &Exchange| {
        for (mark, text) in [('<', input), ('#', printed), ('>', output)] {
            for line in text.lines() {
                print(format!("{:.3} {id} {mark} {line}\n", at.as_secs_f64()));
            }
        }
        None
    };
    run(program, scenario, mode, Box::new(watch))
}

impl StudentCore for Core {
    fn step(
        &mut self,
        now: Time,
        input: StudentInput<'_>,
        printed: &mut String,
    ) -> Result<StudentStep, String> {
        let server = self.server.as_mut().map_err(|why| why.clone())?;
        let now = now.since(Time::default());
        let shared = &mut *self.shared.borrow_mut();
        if shared.is_over {
            return Err("the simulated cluster has already stopped".to_owned());
        }

        // Give the event to the student's server. The referee, `observe` and the run's callback may
        // each report a finding, in that order. Only the first finding is kept.
        let Some(event) = shared.event_of(now, input, server)? else {
            return Ok(shared.empty_step(&server.referee));
        };
        let mut exchange = server.handle(now, &event, &shared.overview.committed);
        let referee = &mut server.referee;
        if let Some(answer) = &exchange.answer {
            let cluster_finding = shared.observe(now, &event, answer, referee);
            exchange.finding = exchange.finding.or(cluster_finding);
        }
        if let Some(run) = &self.run {
            let run = &mut *run.borrow_mut();
            let callback_finding = (run.watch)(now, referee.id, &exchange);
            exchange.finding = exchange.finding.or(callback_finding);
            run.finding.clone_from(&exchange.finding);
        }

        // A scenario's run ends at any finding. The interactive laboratory stops only at a finding
        // that would make every further step slow, such as a program that hangs.
        shared.is_over = match &exchange.finding {
            Some(finding) => self.run.is_some() || finding.is_costly(),
            None => false,
        };

        *printed = with_client_traffic(&event, &exchange);
        let finding_text = exchange.finding.map(|finding| finding.to_string());
        let Some(Answer { state, send, reset_timer, apply, .. }) = exchange.answer else {
            // The program gave no valid answer. The error makes the sandbox end this server.
            return Err(finding_text.unwrap_or_default());
        };

        // Translate the answer into the laboratory's types. Each message has two forms: a message
        // of jangada's own Raft for display, and the student's JSON for delivery.
        let translate_message = |Outgoing { to, message }| {
            (
                to,
                message_of(&message.message, &event, &referee.state),
                message.json.to_string().into(),
            )
        };
        let breach = finding_text.map(|text| Violation { property: Property::Figure2, text });

        // A program may omit its log and its snapshot while they are unchanged. `overview.apply`
        // records the applied commands, and reports it if another server has applied different
        // ones.
        let has_new_log = state.log.is_some() || state.snapshot.is_some();
        Ok(StudentStep {
            log: has_new_log.then(|| referee.state.log().iter().map(entry_of).collect()),
            sent: send.into_iter().map(translate_message).collect(),
            resets_timer: reset_timer,
            violations: breach.into_iter().chain(shared.overview.apply(referee, &apply)).collect(),
            ..shared.empty_step(referee)
        })
    }

    fn takes_snapshots(&self) -> bool {
        self.mode.stage >= Stage::Snapshots
    }

    fn has_service(&self) -> bool {
        self.mode.has_service()
    }

    fn unfinished(&self, command: &str) -> Option<String> {
        if self.has_service() {
            return self.shared.borrow().clients.unfinished(command);
        }
        let Referee { id, state, applied, .. } = &self.server.as_ref().ok()?.referee;
        let mut applied_entries = state.log().iter().take(*applied);
        let is_done = applied_entries.any(|entry| entry.command.as_deref() == Some(command));
        (!is_done).then(|| format!("{id} has not applied the command `{command}`"))
    }
}

impl Shared {
    /// Translates an input of the sandbox into an event for the program. Returns `None` if there is
    /// nothing to do: a client retries a request that it never made, or a snapshot would cover no
    /// new entries.
    fn event_of(
        &mut self,
        now: Duration,
        input: StudentInput<'_>,
        server: &Server,
    ) -> Result<Option<Event>, String> {
        let Referee { state, applied, mode, .. } = &server.referee;
        Ok(Some(match input {
            StudentInput::Start => server.start_event(),
            StudentInput::Message(from, json) => Event::Message {
                from,
                message: serde_json::from_slice(json).map_err(|it| it.to_string())?,
            },
            StudentInput::Timeout => Event::Timeout,
            StudentInput::Heartbeat => Event::Heartbeat,
            // A key-value service accepts only requests, so a plain command is turned into one.
            StudentInput::Command(command) if mode.has_service() => {
                Event::Request(self.clients.command(now, command))
            }
            StudentInput::Command(command) => Event::Command { command: command.to_owned() },
            StudentInput::Call(number, call) => {
                return Ok(self.clients.call(now, number, call).map(Event::Request));
            }
            // A snapshot covers all applied entries. `state.base()` is the last index of the
            // previous snapshot. A program with a key-value service produces the data itself.
            StudentInput::Snapshot => match state.log().get(..*applied) {
                Some(entries) if *applied > state.base() => {
                    let data = (!mode.has_service()).then(|| state_after(entries));
                    Event::Snapshot { index: *applied, data }
                }
                _ => return Ok(None),
            },
        }))
    }

    /// Records an answer, and returns any mistake that a single server's referee cannot see.
    fn observe(
        &mut self,
        now: Duration,
        event: &Event,
        answer: &Answer,
        referee: &mut Referee,
    ) -> Option<Finding> {
        // The referee learns who leads from the standard messages, and would miss a leader that
        // sends message types of the student's own. So tell it whenever the sender is the leader.
        if let Event::Message { from, .. } = *event
            && self.overview.leads(from, referee.state.current_term)
        {
            referee.leader = (referee.state.role == Role::Follower).then_some(from);
        }

        let breach = self.overview.observe(referee).err();
        let mut finding = breach.map(|breach| {
            Finding::new(breach.rule, now, format!("{} {}", referee.id, breach.what))
        });

        // Record every reply to a client, even after a mistake was found. Keep the first finding.
        for reply in &answer.reply {
            let reply_finding = self.clients.receive(now, referee.id, reply);
            finding = finding.or(reply_finding);
        }
        finding
    }

    /// Returns a step that reports the server's current state, and has no other effect.
    fn empty_step(&self, referee: &Referee) -> StudentStep {
        // Relaxed mode accepts some safe commits and votes that the sandbox's invariant monitor
        // would reject, such as committing an entry of an earlier term that all servers have. The
        // overview hides those: it caps the reported commit index, and may report an earlier vote.
        let is_relaxed = referee.mode.is_relaxed;
        let last_commit = if is_relaxed { self.overview.monitored_commit } else { usize::MAX };
        let mut state = state_of(referee, last_commit);
        state.voted_for = self.overview.monitored_vote(referee.id).or(state.voted_for);
        StudentStep {
            state,
            log: None,
            sent: Vec::new(),
            has_standard_messages: !is_relaxed,
            resets_timer: false,
            violations: Vec::new(),
        }
    }
}

/// Returns a server's debug output for one exchange. A line before it shows any client request that
/// the server has received, and lines after it show the server's replies to clients.
fn with_client_traffic(event: &Event, Exchange { printed, answer, .. }: &Exchange) -> String {
    let request = match event {
        Event::Request(request) => format!("(receives {request})\n"),
        _ => String::new(),
    };
    let replies =
        answer.iter().flat_map(|it| &it.reply).map(|Reply { client, sequence, value }| {
            format!("(replies {value:.200?} to request {sequence} of client {client})\n")
        });
    [request, printed.clone()].into_iter().chain(replies).collect()
}
