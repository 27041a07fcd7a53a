//! A [`Node`] runs one server of a student's program in real time, so that each server can run in
//! its own terminal. A node listens on a loopback port, and uses a file as its disk. Each message
//! uses a new connection, so restarting a node needs no reconnection logic.
//!
//! The node passes each `Event` to the program, and executes the program's `Answer`. As in a check,
//! a *referee* compares each step with the rules of Raft, and reports a broken rule as a *finding*.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;
use std::{fs, thread};

use jangada_raft::{ServerId, Timing};
use jangada_text::internal::replace_durably;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::Value;

use crate::process::{MAX_LINE_BYTES, Stopwatch};
use crate::program::Program;
use crate::protocol::{Answer, Event, Outgoing, Role};
use crate::server::{Exchange, Server};
use crate::stage::{Mode, Stage};

/// The timers run this many times slower than in the laboratory, so that a person can follow.
const SLOWDOWN: u32 = 10;
/// The timeout for connecting to a peer, and for each read or write of a message.
const TIMEOUT: Duration = Duration::from_millis(100);
const MAX_WAITING_EVENTS: usize = 64;
const MAX_COMMAND_BYTES: u64 = 1024;

/// One server of a cluster on this machine.
pub struct Node {
    /// The student's program.
    pub program: Arc<Program>,
    /// The server's ID, from 1 to `servers`.
    pub id: u16,
    /// The size of the cluster.
    pub servers: u16,
    /// Server N listens at this port plus N.
    pub base_port: u16,
    /// Whether the program may deviate from figure 2 of the Raft paper.
    pub is_relaxed: bool,
    /// Shows a line to the user.
    pub say: fn(String),
}

impl Node {
    /// Runs until the program fails, and returns the reason.
    pub fn run(&self) -> io::Result<String> {
        let id = ServerId(self.id.into());
        let all = Vec::from_iter((1..=self.servers.into()).map(ServerId));
        let address = self.address(id);
        let listener = listen(id, address)?;
        // Use the rules of the exercise's first stage, which require neither saving the state nor
        // a key-value service.
        let mode = Mode { stage: Stage::Election, is_relaxed: self.is_relaxed };
        let mut server = Server::new(self.program.clone(), id, &all, mode);
        server.saved = self.load()?;
        (self.say)(format!(
            "{id} listens on {address}. A line that you type is a command; Ctrl+C is a crash."
        ));

        let events = spawn_event_readers(listener, server.referee.peers.clone())?;

        let mut rng = ChaCha8Rng::seed_from_u64(std::process::id().into());
        let Timing { election_timeout_min, election_timeout_max, heartbeat } = Timing::default();
        let clock = Stopwatch::start();
        let mut event = server.start_event();
        let mut due = Duration::ZERO;
        let mut last_status = String::new();
        let mut reported_rules = Vec::new();
        let mut was_leader = false;
        loop {
            // Handle the event. The empty slice says that this node does not know which entries
            // other servers have committed. Each broken rule is reported only once.
            let Exchange { printed, answer, finding, .. } =
                server.handle(clock.elapsed(), &event, &[]);
            let Some(answer) = answer else {
                // The program has failed to answer, and the finding says why.
                return Ok(finding.map(|it| it.to_string()).unwrap_or_default());
            };
            for line in printed.lines() {
                (self.say)(format!("  {line}"));
            }
            if let Some(finding) = finding
                && !reported_rules.contains(&finding.name)
            {
                (self.say)(format!("{finding:#}"));
                reported_rules.push(finding.name);
            }

            // Execute the answer, and show the server's status if it has changed.
            self.carry_out(&answer)?;
            let leads = answer.state.role == Role::Leader;
            if matches!(event, Event::Command { .. }) && !leads {
                (self.say)(format!("{id} does not lead: type commands at the leader"));
            }
            let status = describe(&server);
            if status != last_status {
                (self.say)(status.clone());
                last_status = status;
            }

            // Restart the timer at the start, after it has fired, if leadership has changed, or if
            // a server other than the leader asks for it.
            let is_timer_stopped = !matches!(event, Event::Message { .. } | Event::Command { .. });
            if was_leader != leads || is_timer_stopped || (answer.reset_timer && !leads) {
                let timeout = rng.random_range(election_timeout_min..=election_timeout_max);
                let period = if leads { heartbeat } else { timeout };
                due = clock.elapsed() + period * SLOWDOWN;
            }
            was_leader = leads;

            // Wait for the next event, or else for the timer.
            let timer_event = if leads { Event::Heartbeat } else { Event::Timeout };
            event = match due.checked_sub(clock.elapsed()) {
                Some(time_left) => events.recv_timeout(time_left).unwrap_or(timer_event),
                None => timer_event,
            };
        }
    }

    fn address(&self, id: ServerId) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base_port + id.0 as u16).into()
    }

    /// Returns the path of the file that holds this server's persistent state.
    fn disk(&self) -> PathBuf {
        self.program.folder.join(format!("saved/{}.json", self.id))
    }

    /// Returns the state that the program has last saved, or `Null` if it has saved none.
    fn load(&self) -> io::Result<Value> {
        let read = |file| Ok(serde_json::from_reader(BufReader::new(file))?);
        match fs::File::open(self.disk()).and_then(read) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Value::Null),
            result => result.map_err(|error| self.disk_error(&error)),
        }
    }

    fn save(&self, saved: &Value) -> io::Result<()> {
        let folder = self.disk().with_file_name("");
        fs::create_dir_all(&folder)?;
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        file.write_all(saved.to_string().as_bytes())?;
        replace_durably(file.as_file(), file.path(), &self.disk())
    }

    fn disk_error(&self, error: &io::Error) -> io::Error {
        let path = self.disk();
        io::Error::other(format!(
            "{}: {error}; to start over, stop all nodes, and delete the directory `saved`",
            path.display()
        ))
    }

    /// Executes the program's answer: saves its state, sends its messages, and shows what it
    /// applies.
    fn carry_out(&self, Answer { save, send, apply, .. }: &Answer) -> io::Result<()> {
        if let Some(saved) = save {
            self.save(saved).map_err(|error| self.disk_error(&error))?;
        }
        for Outgoing { to, message } in send {
            let json = serde_json::to_vec(&(self.id, message))?;
            // A message to a server that is down is lost.
            let _ =
                TcpStream::connect_timeout(&self.address(*to), TIMEOUT).and_then(|mut stream| {
                    stream.set_write_timeout(Some(TIMEOUT))?;
                    stream.write_all(&json)
                });
        }
        for entry in apply.iter().flatten() {
            (self.say)(format!("S{} applies {entry:?}", self.id));
        }
        Ok(())
    }
}

/// Returns a line with the server's state and, if it follows one, its leader.
fn describe(Server { referee, .. }: &Server) -> String {
    let leader = referee.leader.filter(|leader| *leader != referee.id);
    let follows = leader.map(|leader| format!(", and follows {leader}")).unwrap_or_default();
    format!("{} is {}{follows}", referee.id, referee.state)
}

/// Listens at the address of server `id`. An error tells the user what to do about it.
fn listen(id: ServerId, address: SocketAddr) -> io::Result<TcpListener> {
    TcpListener::bind(address).map_err(|error| {
        io::Error::other(format!(
            "cannot listen on {address}: {error}; is {id} running already? Use --port to \
             choose other ports"
        ))
    })
}

/// Starts the threads that read typed commands and messages from peers. Both arrive as events on
/// the returned channel.
fn spawn_event_readers(listener: TcpListener, peers: Vec<ServerId>) -> io::Result<Receiver<Event>> {
    let (sender, events) = sync_channel(MAX_WAITING_EVENTS);
    let command_sender = sender.clone();
    thread::Builder::new().spawn(move || read_commands(&command_sender))?;
    thread::Builder::new().spawn(move || accept(&listener, &peers, &sender))?;
    Ok(events)
}

/// Turns each line of standard input into a command. A line that is too long becomes several.
fn read_commands(events: &SyncSender<Event>) {
    let mut input = io::stdin().lock();
    let mut line = Vec::new();
    while (&mut input).take(MAX_COMMAND_BYTES).read_until(b'\n', &mut line).is_ok_and(|len| len > 0)
    {
        let command = String::from_utf8_lossy(&std::mem::take(&mut line)).trim().to_owned();
        if !command.is_empty() && events.send(Event::Command { command }).is_err() {
            return;
        }
    }
}

/// Reads one message from each connection. Ignores anything that is not a message from a peer.
fn accept(listener: &TcpListener, peers: &[ServerId], events: &SyncSender<Event>) {
    for stream in listener.incoming().flatten() {
        if stream.set_read_timeout(Some(TIMEOUT)).is_err() {
            continue;
        }
        let reader = BufReader::new(stream.take(MAX_LINE_BYTES as u64));
        let Ok((from, message)) = serde_json::from_reader(reader) else { continue };
        if !peers.contains(&from) {
            continue;
        }
        if events.send(Event::Message { from, message }).is_err() {
            // The node has stopped.
            return;
        }
    }
}
