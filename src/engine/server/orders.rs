//! Handles messages from the supervisor, or from the process that hosts the server: start an
//! election, take a snapshot, report the status, or stop. Requests that only a leader can handle
//! are in `admin.rs`.

use actix::prelude::{AsyncContext, Context, Handler, MessageResult};
use jangada_raft::Input;

use super::{InputData, Server};
use crate::messages::{
    CallsQueued, Campaign, End, Observation, Observe, SetTiming, TakeSnapshot, Wake,
};

impl Handler<Campaign> for Server {
    type Result = ();

    fn handle(&mut self, _: Campaign, ctx: &mut Context<Self>) {
        self.step(Input::Campaign, InputData::Nothing, ctx);
    }
}

impl Handler<SetTiming> for Server {
    type Result = ();

    fn handle(&mut self, SetTiming(timing): SetTiming, ctx: &mut Context<Self>) {
        if !self.shared.has_ended() {
            // Do not poll the disk here: a paused server must not act on writes that have
            // completed.
            self.step_once(self.clock.now(), Input::SetTiming(timing), InputData::Nothing);
            self.finish_turn(ctx);
        }
    }
}

impl Handler<TakeSnapshot> for Server {
    type Result = ();

    fn handle(&mut self, _: TakeSnapshot, _: &mut Context<Self>) {
        if !self.shared.has_ended() {
            // A server that waits for a peer's snapshot to replace a corrupted one takes no
            // snapshots. An explicit order ends that wait, if possible.
            self.stop_waiting_for_replacement();
            self.take_snapshot_now();
        }
    }
}

impl Handler<Wake> for Server {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Context<Self>) {
        self.machine.do_send(Wake);
        self.on_timer(ctx);
        if !self.shared.has_ended() {
            // Calls may have been queued while the server was paused.
            ctx.notify(CallsQueued);
        }
    }
}

impl Handler<Observe> for Server {
    type Result = MessageResult<Observe>;

    fn handle(&mut self, _: Observe, _: &mut Context<Self>) -> Self::Result {
        MessageResult(Observation {
            raft: self.node.status(self.local.at(self.clock.now())),
            applied: self.shared.applied(),
            catching_up: self.snapshots.is_catching_up() || self.repairs.state_needs_restore,
        })
    }
}

impl Handler<End> for Server {
    type Result = ();

    fn handle(&mut self, _: End, ctx: &mut Context<Self>) {
        self.end(ctx);
    }
}
