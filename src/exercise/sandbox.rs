//! Runs a student's program as the servers of a sandbox. `Core` implements the engine's
//! `StudentCore`: it turns each input of the sandbox into an event for the program, and the
//! program's answer into a step that the sandbox understands.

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

/// Sees each exchange of a run, and may end the run with a finding.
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

/// What the servers of one sandbox have in common.
#[derive(Default)]
struct Shared {
    /// Whether a finding has ended the run, so that no server takes another step.
    is_over: bool,
    overview: Overview,
    clients: Clients,
}

/// Makes the sandboxes of this thread run a student's program as their servers. The servers
/// continue after a broken rule, so that its consequences show. If `program` is an error, each
/// server fails with that error.
pub fn install(program: Result<Arc<Program>, String>, mode: Mode) {
    install_for(program, mode, None);
}

fn install_for(program: Result<Arc<Program>, String>, mode: Mode, run: Option<Rc<RefCell<Run>>>) {
    let shared = RefCell::<Rc<RefCell<Shared>>>::default();
    use_student_servers(move |id, all| {
        // A sandbox creates its servers in order, so the first one marks a new sandbox, which needs
        // a fresh `Shared`.
        if all.first() == Some(&id) {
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
    // The lines are checked for the kind of servers that this thread has.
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
    let own = run.borrow_mut().finding.take().filter(|it| it.at <= violation.at);
    Ok(Some(own.unwrap_or_else(|| Finding::of_violation(violation))))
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

        // Give the event to the student's server. The first finding wins: the referee's, then that
        // of `observe`, then that of the run's watcher.
        let Some(event) = shared.event_of(now, input, server)? else {
            return Ok(shared.empty_step(&server.referee));
        };
        let mut exchange = server.handle(now, &event, &shared.overview.committed);
        let referee = &mut server.referee;
        if let Some(answer) = &exchange.answer {
            let found = shared.observe(now, &event, answer, referee);
            exchange.finding = exchange.finding.or(found);
        }
        if let Some(run) = &self.run {
            let run = &mut *run.borrow_mut();
            let ended = (run.watch)(now, referee.id, &exchange);
            exchange.finding = exchange.finding.or(ended);
            run.finding.clone_from(&exchange.finding);
        }

        // In a check, any finding ends the run. Otherwise only one that makes each step slow does.
        shared.is_over =
            exchange.finding.as_ref().is_some_and(|it| self.run.is_some() || it.is_costly());
        *printed = with_client_traffic(&event, &exchange);
        let text = exchange.finding.map(|it| it.to_string());
        let Some(Answer { state, send, reset_timer, apply, .. }) = exchange.answer else {
            return Err(text.unwrap_or_default());
        };

        // Translate the response into the laboratory's types.
        let sent = |Outgoing { to, message }| {
            (
                to,
                message_of(&message.message, &event, &referee.state),
                message.json.to_string().into(),
            )
        };
        let breach = text.map(|text| Violation { property: Property::Figure2, text });
        let has_new_log = state.log.is_some() || state.snapshot.is_some();
        Ok(StudentStep {
            log: has_new_log.then(|| referee.state.log().iter().map(entry_of).collect()),
            sent: send.into_iter().map(sent).collect(),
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
        let mut applied = state.log().iter().take(*applied);
        let is_done = applied.any(|it| it.command.as_deref() == Some(command));
        (!is_done).then(|| format!("{id} has not applied the command `{command}`"))
    }
}

impl Shared {
    /// Returns the event that a server gets for an input, if any.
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
            StudentInput::Command(command) if mode.has_service() => {
                Event::Request(self.clients.command(now, command))
            }
            StudentInput::Command(command) => Event::Command { command: command.to_owned() },
            StudentInput::Call(number, call) => {
                return Ok(self.clients.call(now, number, call).map(Event::Request));
            }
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
        // The referee cannot recognize a leader by a message type that the student has invented.
        if let Event::Message { from, .. } = *event
            && self.overview.leads(from, referee.state.current_term)
        {
            referee.leader = (referee.state.role == Role::Follower).then_some(from);
        }
        let breach = self.overview.observe(referee).err();
        let found =
            breach.map(|it| Finding::new(it.rule, now, format!("{} {}", referee.id, it.what)));

        // Record every reply, even after a mistake was found. The first finding wins.
        let replies = answer.reply.iter();
        replies.fold(found, |found, reply| found.or(self.clients.receive(now, referee.id, reply)))
    }

    /// Returns the step of a server that does nothing.
    fn empty_step(&self, referee: &Referee) -> StudentStep {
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

/// Returns a server's debug output, between the request that it has received and its replies.
fn with_client_traffic(event: &Event, Exchange { printed, answer, .. }: &Exchange) -> String {
    let request =
        if let Event::Request(it) = event { format!("(receives {it})\n") } else { String::new() };
    let replies =
        answer.iter().flat_map(|it| &it.reply).map(|Reply { client, sequence, value }| {
            format!("(replies {value:.200?} to request {sequence} of client {client})\n")
        });
    [request, printed.clone()].into_iter().chain(replies).collect()
}
