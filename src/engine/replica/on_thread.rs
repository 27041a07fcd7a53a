//! Lets other threads run a function on the thread of a server, where it can spawn tasks that are
//! not `Send`.

use std::sync::{Arc, OnceLock};
use std::thread::ThreadId;

use actix::prelude::{Context, Handler, Message};
use easy_ext::ext;

use super::ReplicaHandle;
use crate::server::Server;

/// Asks a server to call a function.
#[derive(Message)]
#[rtype(result = "()")]
struct Run(Box<dyn FnOnce() + Send>);

impl Handler<Run> for Server {
    type Result = ();

    fn handle(&mut self, Run(function): Run, _: &mut Context<Self>) {
        function();
    }
}

/// The methods of [`ReplicaHandle`] that only jangada's own crates use. They are not a stable API.
#[ext(ReplicaHandleBesideExt)]
pub impl ReplicaHandle {
    /// Calls a function on the server's thread, where it may spawn local tasks. If the server has
    /// ended, the function is dropped.
    fn run_beside(&self, function: impl FnOnce() + Send + 'static) {
        self.0.server.do_send(Run(Box::new(function)));
    }

    /// Returns the cell that holds the ID of the state machine's thread. It is set only if the
    /// machine has its own thread.
    fn machine_thread(&self) -> Arc<OnceLock<ThreadId>> {
        self.0.machine_thread.clone()
    }

    /// Returns whether the server has ended.
    fn has_ended(&self) -> bool {
        !self.0.server.connected()
    }
}
