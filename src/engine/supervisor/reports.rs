//! Reports on the servers of a sandbox: their status, the entries of their logs, and the digests of
//! their states.

use actix::prelude::{Context, Handler, Message as ActixMessage, MessageResult, ResponseFuture};
use jangada_net::internal::prelude::*;
use jangada_raft::{Entry, Index, Payload, ServerId};

use super::Supervisor;
use super::hosts::Host;
use crate::messages::order::OrderError;
use crate::messages::{Inspect, Observe};
use crate::network::AnyServer;
use crate::observe::status::{
    ClusterStatus, ClusterStatusExt, Condition, LogLine, ServerStatus, ServerStatusExt,
};

/// Asks for the status of every server.
#[derive(ActixMessage)]
#[rtype(result = "ClusterStatus")]
pub(crate) struct GetStatus;

impl Handler<GetStatus> for Supervisor {
    type Result = ResponseFuture<ClusterStatus>;

    fn handle(&mut self, _: GetStatus, _: &mut Context<Self>) -> Self::Result {
        self.collect_failures();
        let clock = self.clock;
        let timing = self.options.raft.timing;

        // Collect what the supervisor knows by itself, and then ask each running server for the
        // rest.
        let known_locally = |(id, host): (&ServerId, &Host)| {
            (self.external_status(*id, host), self.network.running(*id), host.clock.clone())
        };
        let servers: Vec<_> = self.hosts.iter().map(known_locally).collect();
        Box::pin(async move {
            let mut statuses = Vec::with_capacity(servers.len());
            for (mut status, running, local_clock) in servers {
                if let Some(running) = running
                    && let Ok(observation) = running.ask(Observe).await
                {
                    // jangada's own servers report the deadline by their local clock, which may be
                    // skewed. Convert it to the true time.
                    let deadline = match running {
                        AnyServer::Own(_) => local_clock.when(observation.raft.deadline),
                        AnyServer::Student(..) => observation.raft.deadline,
                    };
                    let time_left = deadline.since(clock.now());
                    let timer =
                        if running.shared().is_timer_held() { None } else { Some(time_left) };
                    status.update(observation.raft, observation.applied, timer);
                }
                statuses.push(status);
            }
            ClusterStatus::new(clock.now(), Some(timing), statuses)
        })
    }
}

impl Supervisor {
    /// Returns the part of a server's status that is known without asking it.
    fn external_status(&self, id: ServerId, host: &Host) -> ServerStatus {
        let (term, voted_for, last_log) = host.disk.summary();
        let condition = match self.network.running(id) {
            Some(server) if server.shared().is_paused() => Condition::Paused,
            Some(_) => Condition::Running,
            None => host.ended,
        };
        let peers = self.network.servers().into_iter().filter(|to| *to != id);
        let links = peers.map(|to| (to, self.network.rule(id, to)));
        ServerStatus {
            term,
            voted_for,
            last_log,
            latency: self.network.latency(id),
            failure: host.disk.storage().err().or_else(|| host.failure.clone()),
            disk: host.disk.speed(),
            sizes: host.disk.sizes(),
            disk_full: host.disk.is_full(),
            apply: host.apply_delay,
            clock: host.clock.skew(self.clock.now()),
            links: links.filter(|(_, rule)| !rule.is_clear()).collect(),
            ..ServerStatus::new(id, condition)
        }
    }
}

/// Asks for the entries of a server's log after `after`, up to and including `last`.
#[derive(ActixMessage)]
#[rtype(result = "Result<Vec<LogLine>, OrderError>")]
pub(crate) struct GetLog {
    pub(crate) server: ServerId,
    pub(crate) after: Index,
    pub(crate) last: Index,
}

impl Handler<GetLog> for Supervisor {
    type Result = MessageResult<GetLog>;

    fn handle(&mut self, message: GetLog, _: &mut Context<Self>) -> Self::Result {
        self.collect_failures();
        let GetLog { server, after, last } = message;
        MessageResult(self.network.check_exists(server).map(|id| {
            /// The maximum number of entry bytes that one request reads.
            const MAX_BYTES: u64 = 16 << 20;
            let Some(Host { disk, student, .. }) = self.hosts.get(&id) else { return Vec::new() };
            let after = after.max(disk.log_base());
            // This empty state machine serves only to describe the commands.
            let machine = (self.options.machine)();
            let indexes = (after.0..).skip(1).map(Index);
            let entries = disk.read(after, last, MAX_BYTES);
            let line = |(entry, index): (&Entry, Index)| LogLine {
                index,
                term: entry.term,
                command: match &entry.payload {
                    Payload::NoOp => "no-op".to_owned(),
                    Payload::Configuration(configuration) => configuration.to_string(),
                    Payload::Command(text) if student.is_some() => {
                        String::from_utf8_lossy(text).into_owned()
                    }
                    Payload::Command(command) => machine.describe(command),
                },
            };
            entries.iter().zip(indexes).map(line).collect()
        }))
    }
}

/// Asks for the last applied index and the state digest of every running server.
#[derive(ActixMessage)]
#[rtype(result = "Vec<(ServerId, Index, [u8; 32])>")]
pub(crate) struct GetStates;

impl Handler<GetStates> for Supervisor {
    type Result = ResponseFuture<Vec<(ServerId, Index, [u8; 32])>>;

    fn handle(&mut self, _: GetStates, _: &mut Context<Self>) -> Self::Result {
        // Servers that run a third-party Raft have no state machine actor, and are left out.
        let ids = self.network.servers().into_iter();
        let running: Vec<_> =
            ids.filter_map(|id| Some((id, self.network.running(id)?.own()?))).collect();
        Box::pin(async move {
            let mut states = Vec::with_capacity(running.len());
            for (id, server) in running {
                if let Ok(inspection) = server.machine.send(Inspect).await {
                    states.push((id, inspection.applied, inspection.digest));
                }
            }
            states
        })
    }
}
