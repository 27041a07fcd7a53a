//! Carries the calls of the clients on one thread to the servers, in batches.
//!
//! Waking another thread costs more than everything else about a small call. So all calls that
//! clients make in one turn of their thread's event loop are queued together. The server is woken
//! once, and appends them to its log as one batch. Calls that a follower forwards to the leader are
//! batched too, so that they share writes to the socket. The responses come back to one task on the
//! clients' thread, which hands each to its client.
//!
//! Batching requires an actor system. Without one, each call and each response is sent
//! individually.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use jangada_net::{CallError, Response};
use jangada_raft::{MachineName, ServerId};
use tokio::sync::mpsc::{self, UnboundedSender};

use super::ReplicaHandle;
use crate::client::upload_window::UploadWindow;
use crate::client::{BUSY_WITHIN, ClientTransport, NotDone, PortableTransport};
use crate::messages::call::{Call, Reply, ReplySender};
use crate::runtime::clock::Timestamp;
use crate::runtime::current_thread::has_actor_system;
use crate::runtime::system::has_local_set;
use crate::runtime::watch;

/// The transport that the clients of one thread use to reach the servers.
pub(super) struct BatchingTransport {
    handle: ReplicaHandle,
    /// The leader that the local server knows.
    leader: watch::Receiver<Option<ServerId>>,
    /// The calls made in this turn of the thread's event loop, each with its destination.
    queued: Rc<RefCell<Vec<(ServerId, Call)>>>,
    /// The channel that carries responses back to this thread. It needs no bound of its own,
    /// because a server accepts only a limited number of calls. The channel is closed if the thread
    /// has no actor system, or that system has ended.
    replies: UnboundedSender<(ReplySender, Result<Response, CallError>)>,
}

/// The maximum number of responses that are handed out before other tasks get their turn.
const MAX_ANSWERS_PER_TURN: usize = 1024;

impl BatchingTransport {
    /// Creates the transport for the clients of the calling thread.
    pub(super) fn new(handle: ReplicaHandle) -> Self {
        let (replies, mut answers) = mpsc::unbounded_channel();
        let hand_out = async move {
            let mut batch: Vec<(ReplySender, _)> = Vec::new();
            while answers.recv_many(&mut batch, MAX_ANSWERS_PER_TURN).await > 0 {
                for (client, answer) in batch.drain(..) {
                    // The client may have given up.
                    let _ = client.send(answer);
                }
            }
        };

        // If the task cannot be spawned, it is dropped. That closes `replies`, which switches
        // batching off.
        if has_actor_system() && has_local_set() {
            actix_rt::spawn(hand_out);
        }

        Self { leader: handle.0.leader.subscribe(), handle, queued: Rc::default(), replies }
    }

    /// Adds a call to the current batch. The batch is sent once all tasks that are ready on this
    /// thread have had their turn.
    fn enqueue(&self, to: ServerId, call: Call) {
        let mut queued = self.queued.borrow_mut();
        queued.push((to, call));

        // The first call of a batch spawns the task that will send the whole batch.
        if queued.len() == 1 {
            let handle = self.handle.clone();
            let queued = self.queued.clone();
            actix_rt::spawn(async move {
                let mut calls = queued.take();

                // Queue all calls to the local server in one step, and send the rest to its peers.
                let local_calls = calls.extract_if(.., |(to, _)| *to == handle.0.id);
                handle.0.call_queue.push(local_calls.map(|(_, call)| call));
                for (to, call) in calls {
                    handle.send(to, call);
                }
            });
        }
    }
}

impl ClientTransport for BatchingTransport {
    fn call(&self, to: ServerId, mut call: Call) {
        let can_batch = !self.replies.is_closed();
        if can_batch {
            // Route the response through the task that hands out responses on this thread.
            if let Reply::SameThread(client) = call.reply {
                call.reply = Reply::OtherThread(client, self.replies.clone());
            }
            self.enqueue(to, call);
        } else if to == self.handle.0.id {
            self.handle.0.call_queue.push([call]);
        } else {
            self.handle.send(to, call);
        }
    }

    fn servers(&self) -> Vec<ServerId> {
        let members = self.handle.cluster_view().members;
        if members.is_empty() { vec![self.handle.0.id] } else { members }
    }

    /// Returns an error if the client wants a different state machine than the local server runs.
    fn mismatch(&self, server: ServerId, wanted: Option<MachineName>) -> Option<NotDone> {
        NotDone::of_machine(server, self.handle.machine(), wanted?)
    }

    /// Returns the local server if it knows that it is not a member of the cluster.
    fn non_member(&self) -> Option<ServerId> {
        let local_server = self.handle.0.id;
        if self.servers().contains(&local_server) { None } else { Some(local_server) }
    }

    fn upload_window(&self) -> Option<&UploadWindow> {
        Some(&self.handle.0.upload_window)
    }

    fn is_short_of_space(&self, rest: u64) -> bool {
        self.handle.is_short_of_space(rest)
    }

    fn has_corruption(&self) -> bool {
        self.handle.0.has_corruption.load(Ordering::Relaxed)
    }

    fn has_archive(&self) -> bool {
        self.handle.0.has_archive.load(Ordering::Relaxed)
    }

    fn date(&self) -> Option<Timestamp> {
        let since_epoch = (self.handle.0.wall_clock)();
        Some(Timestamp::from_seconds(since_epoch.as_secs().cast_signed()))
    }

    fn leader(&self) -> Option<&watch::Receiver<Option<ServerId>>> {
        Some(&self.leader)
    }

    fn is_busy(&self, server: ServerId) -> bool {
        self.handle.transport().is_some_and(|transport| {
            transport.is_sending(server, BUSY_WITHIN) || transport.is_receiving(server, BUSY_WITHIN)
        })
    }

    /// Returns a function that another thread can call to build its own transport to this server.
    fn portable(&self) -> Option<PortableTransport> {
        let handle = self.handle.clone();
        Some(Box::new(|| Rc::new(Self::new(handle))))
    }

    fn default_server(&self) -> ServerId {
        self.handle.0.id
    }
}
