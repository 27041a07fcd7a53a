//! Lets the sandbox's supervisor act as the clients in `jangada exercise`, where the servers run a
//! third-party Raft implementation (their *core*), such as a student's. The supervisor generates
//! the clients' commands by numbering them: `x=1`, `x=2` and so on. `staging.requests` is the last
//! number that it has used.

use actix::prelude::{Addr, Context, Handler, Message as ActixMessage};

use super::Supervisor;
use crate::messages::order::{OrderError, Servers, ServiceCall};
use crate::network::AnyServer;
use crate::server::student::{CallService, Request, StudentServer};

/// Asks whether the command with this number is complete on all running servers. If not, the
/// supervisor sends the command to the leader, and responds with what is still missing.
#[derive(ActixMessage)]
#[rtype(result = "Result<(), String>")]
pub(crate) struct Probe(pub(crate) u64);

impl Handler<Probe> for Supervisor {
    type Result = Result<(), String>;

    fn handle(&mut self, Probe(number): Probe, _: &mut Context<Self>) -> Self::Result {
        let command = command(number);
        let running = self.hosts.iter().filter(|(id, _)| self.network.running(**id).is_some());
        let mut cores = running.filter_map(|(_, host)| host.student.as_ref()).peekable();
        if cores.peek().is_none() {
            return Err("no server is up".to_owned());
        }

        let Some(missing) = cores.find_map(|core| core.borrow().unfinished(&command)) else {
            return Ok(());
        };
        let leaders = self.student_servers(&Servers::Leader).map_err(|error| error.to_string())?;
        for leader in &leaders {
            leader.do_send(Request(command.clone()));
        }
        Err(missing)
    }
}

fn command(number: u64) -> String {
    format!("x={number}")
}

impl Supervisor {
    /// Generates `count` new commands, and sends all of them to each of these servers.
    pub(super) fn request(&self, servers: &Servers, count: u64) -> Result<(), OrderError> {
        let first = self.staging.borrow().requests + 1;
        for server in self.student_servers(servers)? {
            for number in first..first + count {
                server.do_send(Request(command(number)));
            }
        }
        self.staging.borrow_mut().requests += count;
        Ok(())
    }

    /// Sends one call to the key-value service of each of these servers.
    pub(super) fn call_service(
        &self,
        servers: &Servers,
        call: &ServiceCall,
    ) -> Result<(), OrderError> {
        let servers = self.student_servers(servers)?;
        let mut cores = self.hosts.values().filter_map(|host| host.student.as_ref());
        if !cores.all(|core| core.borrow().has_service()) {
            return Err(OrderError::NotInExercise);
        }

        // Every server receives the call under the same new number.
        let requests = &mut self.staging.borrow_mut().requests;
        *requests += 1;
        for server in &servers {
            server.do_send(CallService(*requests, call.clone()));
        }
        Ok(())
    }

    /// Returns the addresses of the selected servers. Fails if they run jangada's own Raft.
    fn student_servers(&self, servers: &Servers) -> Result<Vec<Addr<StudentServer>>, OrderError> {
        let address = |server| match server {
            AnyServer::Student(address, _) => Ok(address),
            AnyServer::Own(_) => Err(OrderError::OnlyInExercise),
        };
        self.resolve_awake(servers)?.into_iter().map(address).collect()
    }
}
