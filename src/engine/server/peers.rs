//! Sends and receives Raft messages. There is a handler for each of the two RPCs in figure 2 of the
//! Raft paper, and for each reply; each passes its message to the Raft node.

use actix::prelude::{Addr, AsyncContext, Context, Handler};
use jangada_invariants::internal::Fact;
use jangada_net::Attachment;
use jangada_raft::internal::prelude::*;
use jangada_raft::{
    AppendEntries, AppendEntriesReply, Input, Message, RequestVote, RequestVoteReply, ServerId,
};

use super::{InputData, Server};
use crate::messages::{PeerGone, Rpc, TakeOver};
use crate::observe::record::RecorderExt;

/// A candidate asks for this server's vote (section 5.2).
impl Handler<Rpc<RequestVote>> for Server {
    type Result = ();

    fn handle(&mut self, rpc: Rpc<RequestVote>, ctx: &mut Context<Self>) {
        let message = rpc.message.into();
        // Ignore a candidate while data from the current leader is still arriving, because that
        // data shows that the leader is alive.
        if !self.node.disturbs_busy_leader(rpc.from, &message, self.busy_links()) {
            self.receive(rpc.from, message, &rpc.attachment, ctx);
        }
    }
}

/// A voter grants its vote to this server, or refuses it.
impl Handler<Rpc<RequestVoteReply>> for Server {
    type Result = ();

    fn handle(&mut self, rpc: Rpc<RequestVoteReply>, ctx: &mut Context<Self>) {
        self.receive(rpc.from, rpc.message.into(), &rpc.attachment, ctx);
    }
}

/// A leader sends entries, or a heartbeat (section 5.3).
impl Handler<Rpc<AppendEntries>> for Server {
    type Result = ();

    fn handle(&mut self, rpc: Rpc<AppendEntries>, ctx: &mut Context<Self>) {
        if !self.has_foreign_entries(&rpc) {
            self.receive(rpc.from, rpc.message.into(), &rpc.attachment, ctx);
        }
    }
}

/// A follower tells this server how far their logs match.
impl Handler<Rpc<AppendEntriesReply>> for Server {
    type Result = ();

    fn handle(&mut self, rpc: Rpc<AppendEntriesReply>, ctx: &mut Context<Self>) {
        self.receive(rpc.from, rpc.message.into(), &rpc.attachment, ctx);
    }
}

/// Handles the less frequent messages: for reads, snapshots, leadership transfers and rejoining.
impl Handler<Rpc<Message>> for Server {
    type Result = ();

    fn handle(&mut self, rpc: Rpc<Message>, ctx: &mut Context<Self>) {
        let Rpc { from, message, attachment } = rpc;
        debug_assert!(
            !matches!(
                message,
                Message::RequestVote(_)
                    | Message::RequestVoteReply(_)
                    | Message::AppendEntries(_)
                    | Message::AppendEntriesReply(_)
            ),
            "invariant: {message} goes to a handler of its own"
        );
        match message {
            // `TimeoutNow` tells this server to start an election. It may be stale, and a later
            // message may show that, so `notify` defers it until the mailbox has been handled.
            Message::TimeoutNow(order) => ctx.notify(TakeOver { from, order }),
            message => self.receive(from, message, &attachment, ctx),
        }
    }
}

/// Handles a leader's `TimeoutNow` that this server has deferred.
impl Handler<TakeOver> for Server {
    type Result = ();

    fn handle(&mut self, TakeOver { from, order }: TakeOver, ctx: &mut Context<Self>) {
        self.receive(from, order.into(), &Attachment::Empty, ctx);
    }
}

impl Handler<PeerGone> for Server {
    type Result = ();

    fn handle(&mut self, PeerGone(server): PeerGone, ctx: &mut Context<Self>) {
        if !self.shared.is_paused() {
            self.step(Input::PeerGone(server), InputData::Nothing, ctx);
        }
    }
}

/// Puts a Raft message into a server's mailbox, as the type that its handler takes. All types share
/// the one mailbox, so messages are handled in the order of their delivery.
pub(crate) fn deliver_rpc(
    server: &Addr<Server>,
    from: ServerId,
    message: Message,
    attachment: Attachment,
) {
    match message {
        Message::RequestVote(message) => server.do_send(Rpc { from, message, attachment }),
        Message::RequestVoteReply(message) => server.do_send(Rpc { from, message, attachment }),
        Message::AppendEntries(message) => server.do_send(Rpc { from, message, attachment }),
        Message::AppendEntriesReply(message) => server.do_send(Rpc { from, message, attachment }),
        message => server.do_send(Rpc { from, message, attachment }),
    }
}

/// The maximum number of messages held back until a vote is durable.
const MAX_OUTBOX: usize = 1024;

impl Server {
    /// Passes a peer's message to the Raft node.
    fn receive(
        &mut self,
        from: ServerId,
        message: Message,
        attachment: &Attachment,
        ctx: &mut Context<Self>,
    ) {
        // The node gets only the metadata of the entries. Their payloads stay in `attachment`.
        let mut metas = std::mem::take(&mut self.scratch.metas);
        metas.clear();
        if let Attachment::Entries(entries) = attachment {
            for entry in entries.iter() {
                metas.push(entry.meta());
            }
        }

        let input = Input::Message { from, message, entries: &metas };
        self.step(input, InputData::Message(attachment), ctx);
        self.scratch.metas = metas;
    }

    /// Returns a function that tells whether data has moved from one server to another within an
    /// election timeout.
    pub(super) fn busy_links(&self) -> impl Fn(ServerId, ServerId) -> bool {
        let within = self.node.timing().election_timeout_min;
        move |from, to| self.network.is_busy(from, to, within)
    }

    /// Returns whether bulk data is arriving from this peer, in which case a requested chunk may be
    /// in transit.
    pub(super) fn is_receiving_bulk(&self, from: ServerId) -> bool {
        let within = self.node.timing().election_timeout_min;
        self.network.is_bringing_bulk(from, self.id, within)
    }

    /// Sends a message, or holds it back until the vote that was written before it is durable.
    pub(super) fn send(&mut self, to: ServerId, message: Message) {
        if self.vote_barrier.is_some() {
            if self.outbox.len() == MAX_OUTBOX {
                self.outbox.pop_front();
            }
            self.outbox.push_back((to, message));
            self.recorder.report(&Fact::Held { server: self.id, to, message });
            self.report_usage("messages behind a vote", self.outbox.len(), MAX_OUTBOX);
            return;
        }
        self.recorder.report(&Fact::Sent { server: self.id, to, message });

        // The node's message only names entries or a snapshot part. Read their bytes, and attach
        // them.
        let attachment = match &message {
            Message::AppendEntries(append) => {
                let after = append.prev_log.index;
                let last = append.last;
                let entries = self.storage.read(after, last, u64::MAX);
                let expected_count = last - after;
                if (entries.len() as u64) < expected_count {
                    // The disk read failed, and the server is about to stop.
                    return;
                }
                Attachment::Entries(entries)
            }
            Message::InstallSnapshot(install) => self.read_snapshot_part(to, install),
            _ => Attachment::Empty,
        };
        self.network.send(self.id, to, message, attachment);
    }
}
