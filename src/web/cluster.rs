//! Answers the requests of the laboratory page for a real cluster. This back end, or *engine*,
//! polls the servers by HTTP, and never changes anything.
//!
//! Each poll yields a *frame*, which is everything that the page draws for one moment. A real
//! cluster has no trace, so the `Chronicle` derives the narration and the tape from the differences
//! between successive polls.

use std::collections::BTreeMap;
use std::time::Duration;

use actix_rt::{System, SystemRunner};
use jangada_client::{Client, Endpoint, Options, ReadOptions, Status};
use jangada_console::internal::{Transcript, server_status};
use jangada_engine::internal::prelude::*;
use jangada_engine::{Clock, ClusterStatus, Condition, Consistency};
use jangada_lab::run::{Screen, Table};
use jangada_raft::{Index, ServerId, Time};
use jangada_script::internal::{AnyInquiry, AnyQuestion, Statement, Variables};

use crate::chronicle::Chronicle;
use crate::frame;
use crate::protocol::{
    Answer, Asked, Engine, File, Files, Frame, Hello, Link, Output, Request, Tape, Why,
    milliseconds,
};

/// How long a server may take to answer, before it counts as unreachable.
const TIMEOUT: Duration = Duration::from_secs(1);
/// For how many of a server's files the beginning is fetched, as a preview.
const MAX_PREVIEWS: usize = 20;

const READ_ONLY_ERROR: &str = "the page has read-only access to a real cluster, with `status`, `members` and `why`; to make \
     changes, use `jangada console --connect`";

/// The engine that shows a real cluster.
pub(crate) struct ClusterEngine {
    options: Options,
    system: SystemRunner,
    clock: Clock,
    /// The addresses to poll: those that the user gave, and those that the members have reported
    /// since.
    endpoints: Vec<Endpoint>,
    /// The HTTP client, which is kept with its connections until the endpoints change.
    client: Option<Client>,
    /// Each member's last status and the endpoint that sent it, or `None` if the member has never
    /// responded.
    servers: BTreeMap<ServerId, Option<(Endpoint, Status)>>,
    /// The result of the latest poll.
    status: ClusterStatus,
    chronicle: Chronicle,
}

impl ClusterEngine {
    pub(crate) fn new(options: Options) -> Self {
        let system = System::new();
        Self {
            endpoints: options.endpoints.clone(),
            options: Options { timeout: TIMEOUT, ..options },
            clock: system.block_on(async { Clock::start() }),
            system,
            client: None,
            servers: BTreeMap::new(),
            status: ClusterStatus::new(Time::default(), None, Vec::new()),
            chronicle: Chronicle::default(),
        }
    }

    /// Checks that the cluster is reachable. Fails unless a server responds.
    pub(crate) fn check(&self) -> Result<(), String> {
        let options = Options { timeout: 5 * TIMEOUT, ..self.options.clone() };
        let status = self.system.block_on(async { Client::new(options)?.status().await });
        status.map(drop).map_err(|error| error.to_string())
    }

    fn client(&self, endpoints: Vec<Endpoint>) -> Result<Client, String> {
        let options = Options { endpoints, ..self.options.clone() };
        self.system.block_on(async { Client::new(options) }).map_err(|error| error.to_string())
    }

    /// Returns a client that asks only this server.
    fn client_of(&self, server: ServerId) -> Result<Client, String> {
        match self.servers.get(&server) {
            Some(Some((endpoint, _))) => self.client(vec![endpoint.clone()]),
            _ => Err(format!("{server} has not responded: check that it is running")),
        }
    }

    /// Asks every server for its status, and updates `self.status` and the chronicle.
    fn poll(&mut self) -> Result<(), String> {
        let client = match self.client.take() {
            Some(client) => client,
            None => self.client(self.endpoints.clone())?,
        };

        // Several endpoints may lead to the same server. Keep the first response of each server.
        let mut answered = BTreeMap::new();
        for (endpoint, response) in self.system.block_on(client.statuses()) {
            let Ok(status) = response else { continue };
            answered.entry(ServerId(status.id)).or_insert((endpoint, status));
        }

        // Take the members from the server with the newest configuration. If a member has not
        // responded, its address may be missing from the endpoints, so add it.
        let old_endpoint_count = self.endpoints.len();
        let newest = answered.values().max_by_key(|(_, it)| (it.term, it.configuration_index));
        if let Some((endpoint, Status { members, .. })) = newest {
            // If the cluster was reached by TLS, use TLS for the new endpoints too, so that the
            // token is never sent in plain text.
            let scheme = if endpoint.is_secure() { "https" } else { "http" };
            self.servers.retain(|id, _| members.iter().any(|member| member.id == id.0));
            for member in members.iter().take(jangada_raft::internal::MAX_MEMBERS) {
                self.servers.entry(ServerId(member.id)).or_default();
                if answered.contains_key(&ServerId(member.id)) {
                    continue;
                }
                // Endpoints are never removed, so limit their number.
                let is_full = self.endpoints.len() >= 4 * jangada_raft::internal::MAX_MEMBERS;
                if !is_full
                    && let Some(http) = &member.http
                    && let Ok(endpoint) = format!("{scheme}://{http}").parse::<Endpoint>()
                    && !self.endpoints.contains(&endpoint)
                {
                    self.endpoints.push(endpoint);
                }
            }
        }

        // Poll again if there are new endpoints. The old client is dropped, since it lacks them.
        if self.endpoints.len() > old_endpoint_count {
            return self.poll();
        }
        self.client = Some(client);

        // Show a server that does not respond as crashed, with its last known status.
        let up: Vec<_> = answered.keys().copied().collect();
        self.servers.extend(answered.into_iter().map(|(id, answer)| (id, Some(answer))));
        let describe = |(id, answer): (&ServerId, &Option<(Endpoint, Status)>)| {
            let condition = if up.contains(id) { Condition::Running } else { Condition::Crashed };
            server_status(*id, condition, answer.as_ref().map(|(_, status)| status))
        };
        let now = self.system.block_on(async { self.clock.now() });
        let status = ClusterStatus::new(now, None, self.servers.iter().map(describe).collect());
        self.chronicle.add_status(&self.status, &status);
        self.status = status;
        Ok(())
    }

    /// Polls the cluster, and responds with its frame and its tape.
    fn show(&mut self) -> Result<Answer, String> {
        self.poll()?;

        // No log entries are shown for a real cluster.
        let mut frame = frame::frame(&self.status, &self.chronicle, |_| Vec::new());
        for server in frame.servers.iter_mut().filter(|server| server.role.is_none()) {
            // A real server that does not respond has not necessarily crashed.
            server.condition = "unreachable";
        }
        let questions = frame::questions(&self.status, &self.chronicle);
        let frame = Frame { links: self.links(), questions, ..frame };

        let track = &self.chronicle.track;
        let tape = Tape {
            title: Some(self.subject()),
            terms: track.terms.clone().into(),
            marks: track.marks.clone().into(),
            ..Tape::default()
        };
        Ok(Answer {
            frame: Some(frame),
            tape: Some(tape),
            happenings: self.chronicle.take_happenings(),
            ..Answer::default()
        })
    }

    /// Returns the name under which the page shows this cluster: the addresses that the user gave.
    fn subject(&self) -> String {
        self.options.endpoints.iter().map(Endpoint::to_string).collect::<Vec<_>>().join(", ")
    }

    /// Returns the links between the servers that respond. A link's latency is half its round-trip
    /// time.
    fn links(&self) -> Vec<Link> {
        let is_up = |id: u64| {
            self.status.server(ServerId(id)).is_some_and(jangada_engine::ServerStatus::is_up)
        };
        let statuses = self.servers.values().flatten().map(|(_, status)| status);
        let mut links = Vec::new();
        for status in statuses.filter(|status| is_up(status.id)) {
            let others = status.members.iter().filter(|it| it.id != status.id && is_up(it.id));
            links.extend(others.map(|member| Link {
                from: ServerId(status.id),
                to: ServerId(member.id),
                cut: !member.connected,
                latency: milliseconds(Duration::from_micros(
                    member.round_trip_micros.unwrap_or(0) / 2,
                )),
                jitter: 0.0,
                loss: 0.0,
                duplicate: 0.0,
                reorder: 0.0,
            }));
        }
        links
    }

    /// Returns the files of one server as it has them now, which may be stale.
    fn files(&self, server: ServerId) -> Result<Files, String> {
        let client = self.client_of(server)?;
        let files = self.system.block_on(async {
            let page = client.list("", Consistency::Stale).next().await?;
            let more = page.len() > Files::MAX_FILES;
            let mut files = Vec::new();
            for info in page.into_iter().take(Files::MAX_FILES) {
                let text = match info.size {
                    0 => Some(String::new()),
                    _ if files.len() < MAX_PREVIEWS => preview(&client, &info.name).await,
                    _ => None,
                };
                files.push(File {
                    name: info.name,
                    size: info.size,
                    revision: info.revision,
                    text,
                });
            }
            let applied = self.status.server(server).map_or(Index(0), |it| it.applied_index);
            Ok(Files { server, applied, files, more })
        });
        files.map_err(|error: jangada_client::Error| error.to_string())
    }

    /// Forwards a `why` question to the cluster.
    fn why(&self, inquiry: &AnyInquiry) -> Result<Why, String> {
        let client = match inquiry.question {
            // A question about one server can only be answered by that server.
            AnyQuestion::LostLeadership(id) | AnyQuestion::RefusedVote(id) => self.client_of(id)?,
            AnyQuestion::NoLeader | AnyQuestion::NotCommitted(_) | AnyQuestion::Overwritten(..) => {
                self.client(self.endpoints.clone())?
            }
        };
        let text = self.system.block_on(client.why(&inquiry.to_string()));
        let text = text.map_err(|error| error.to_string())?.trim_end().to_owned();
        let statement = text.lines().next().unwrap_or_default().to_owned();
        Ok(Why { text, statement, ..Why::default() })
    }

    /// Executes a console line, which must be a read-only command.
    fn run_line(&mut self, line: &str, columns: Option<usize>) -> Result<Answer, String> {
        let mut answer = self.show()?;
        // The transcript collects the console's output. `|| false` never interrupts the line.
        let transcript = Transcript::new(|| false);
        transcript.set_columns(columns);

        let statement = jangada_script::internal::parse(line, &Variables::new())
            .map_err(|error| error.to_string())?;
        match statement {
            None => {}
            Some(Statement::Status) => transcript.table(&Table::Status(self.status.clone())),
            Some(Statement::Members) => transcript.table(&Table::Members(self.status.clone())),
            Some(Statement::Help(topic)) => transcript.print(&Answer::help_text(topic.as_deref())?),
            Some(Statement::Why(inquiry)) => {
                let why = self.why(&inquiry)?;
                transcript.print(&why.text);
                answer.why = Some(why);
            }
            Some(_) => return Err(READ_ONLY_ERROR.to_owned()),
        }
        Ok(Answer { output: Output::take(&transcript), ..answer })
    }
}

/// Returns the beginning of a file, if it can be read and is text.
async fn preview(client: &Client, name: &str) -> Option<String> {
    let options = ReadOptions {
        range: Some(0..Files::MAX_TEXT),
        consistency: Consistency::Stale,
        ..ReadOptions::default()
    };
    let mut download = client.read(name, options).await.ok()?;
    let mut bytes = Vec::new();
    while let Some(part) = download.next().await.ok()? {
        bytes.extend_from_slice(&part);
    }
    File::text(&bytes)
}

impl Engine for ClusterEngine {
    fn answer(&mut self, request: Request) -> Result<Answer, String> {
        match request {
            Request::Hello => Ok(Asked::Hello(Hello::new("cluster", Some(self.subject()))).into()),
            Request::Help { topic } => Answer::help(topic.as_deref()),
            Request::Open(_) | Request::Frame => self.show(),
            Request::Files { server } => Ok(Asked::Files(self.files(server)?).into()),
            Request::Why { question } => {
                let inquiry = AnyInquiry::parse(&question).map_err(|error| error.to_string())?;
                Ok(Answer { why: Some(self.why(&inquiry)?), ..Answer::default() })
            }
            Request::Run { line, columns, .. } => self.run_line(&line, columns),
            Request::Complete { .. } => {
                Ok(Asked::Completion { start: 0, candidates: Vec::new() }.into())
            }
            Request::Stop { .. } | Request::AddLesson(_) | Request::Recall { .. } => {
                Err("talks and lessons need a sandbox: run `jangada web` without arguments"
                    .to_owned())
            }
            Request::Goto { .. }
            | Request::Play { .. }
            | Request::Step { .. }
            | Request::Script => {
                Err("a running cluster cannot be rewound; to see its recorded history, run \
                     `jangada web DIR...` on its data directories"
                    .into())
            }
        }
    }
}
