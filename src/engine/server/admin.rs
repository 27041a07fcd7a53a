//! Handles an operator's request to change the members or to hand the leadership over. The node
//! accepts or refuses it with an effect, and this module keeps the operator's reply until then.

use actix::prelude::{Context, Handler};
use jangada_raft::{HandoverRefusal, Input, RoleKind};
use tokio::sync::oneshot;

use super::{InputData, Server};
use crate::messages::{AdminCall, AdminRequest};
use crate::order::OrderError;

type Reply = oneshot::Sender<Result<(), OrderError>>;

/// Operators that wait for an answer.
#[derive(Default)]
pub(super) struct AdminCalls {
    /// The reply that the current step of the node answers.
    current: Option<Reply>,
    /// The replies that are answered when the server no longer leads, or could not hand over.
    stepping_down: Vec<Reply>,
}

impl AdminCalls {
    pub(super) fn answer(&mut self, result: Result<(), OrderError>) {
        if let Some(reply) = self.current.take() {
            // The operator may have given up waiting.
            let _ = reply.send(result);
        }
    }

    pub(super) fn refuse_handover(&mut self, refusal: HandoverRefusal) {
        self.answer(Err(OrderError::Handover(refusal)));
        // The handover that is under way may still succeed.
        if !matches!(refusal, HandoverRefusal::UnderWay(_)) {
            self.finish_step_down();
        }
    }

    /// Answers the operators that wait for the server to step down. It has, or it could not hand
    /// over.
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
        // The step has answered it.
        self.admin_calls.current = None;
    }
}
