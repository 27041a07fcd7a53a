//! Handles an operator's request for a membership change or a leadership transfer. The Raft node
//! accepts or refuses the request with an effect, and this module holds the reply channel until
//! then.

use actix::prelude::{Context, Handler};
use jangada_raft::{HandoverRefusal, Input, RoleKind};
use tokio::sync::oneshot;

use super::{InputData, Server};
use crate::messages::order::OrderError;
use crate::messages::{AdminCall, AdminRequest};

type Reply = oneshot::Sender<Result<(), OrderError>>;

/// The reply channels of operator requests that are in progress.
#[derive(Default)]
pub(super) struct AdminCalls {
    /// The reply channel of the request that the Raft node is processing in this step.
    current: Option<Reply>,
    /// Step-down requests. They complete when the server stops leading, or the transfer fails.
    stepping_down: Vec<Reply>,
}

impl AdminCalls {
    /// Responds to the request that the Raft node is processing, if there is one.
    pub(super) fn answer(&mut self, result: Result<(), OrderError>) {
        if let Some(reply) = self.current.take() {
            // The operator may have given up waiting.
            let _ = reply.send(result);
        }
    }

    /// Handles the Raft node's refusal to transfer leadership.
    pub(super) fn refuse_handover(&mut self, refusal: HandoverRefusal) {
        self.answer(Err(OrderError::Handover(refusal)));
        // Step-down requests stop waiting too, unless the reason for the refusal is that another
        // transfer is in progress. That transfer may still succeed.
        if !matches!(refusal, HandoverRefusal::UnderWay(_)) {
            self.finish_step_down();
        }
    }

    /// Completes all step-down requests, after the server stepped down or the transfer failed.
    pub(super) fn finish_step_down(&mut self) {
        for reply in self.stepping_down.drain(..) {
            let _ = reply.send(Ok(()));
        }
    }
}

impl Handler<AdminCall> for Server {
    type Result = ();

    fn handle(&mut self, AdminCall { request, reply }: AdminCall, ctx: &mut Context<Self>) {
        if self.shared.has_ended() {
            return;
        }
        match request {
            AdminRequest::Change(request) => {
                self.admin_calls.current = Some(reply);
                self.step(Input::Change(&request), InputData::Nothing, ctx);
            }
            AdminRequest::HandOver(to) => {
                self.admin_calls.current = Some(reply);
                self.step(Input::HandOver { to }, InputData::Nothing, ctx);
            }
            AdminRequest::StepDown if self.node.role() != RoleKind::Leader => {
                let _ = reply.send(Ok(()));
            }
            AdminRequest::StepDown => {
                self.admin_calls.stepping_down.push(reply);
                self.step(Input::HandOver { to: None }, InputData::Nothing, ctx);
            }
        }
        // The Raft node accepts or refuses a request within the step, so `current` is no longer
        // needed.
        self.admin_calls.current = None;
    }
}
