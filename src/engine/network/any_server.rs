//! The network and the supervisor reach both jangada's servers and third-party ones through
//! [`AnyServer`].

use actix::{Addr, Handler, MailboxError};
use jangada_net::Attachment;
use jangada_raft::{Message, ServerId};

use crate::messages::Rpc;
use crate::seam::shared_status::SharedStatus;
use crate::server::student::StudentServer;
use crate::server::{RunningServer, Server, deliver_rpc};

/// A running server.
#[derive(Clone)]
pub(crate) enum AnyServer {
    Own(RunningServer),
    Student(Addr<StudentServer>, SharedStatus),
}

impl AnyServer {
    pub(crate) fn shared(&self) -> &SharedStatus {
        let (Self::Own(RunningServer { shared, .. }) | Self::Student(_, shared)) = self;
        shared
    }

    pub(crate) fn own(self) -> Option<RunningServer> {
        if let Self::Own(server) = self { Some(server) } else { None }
    }

    /// Sends a message that both kinds handle.
    pub(crate) fn tell<M: actix::Message<Result = ()> + Send + 'static>(&self, message: M)
    where
        Server: Handler<M>,
        StudentServer: Handler<M>,
    {
        match self {
            Self::Own(server) => server.address.do_send(message),
            Self::Student(address, _) => address.do_send(message),
        }
    }

    /// Sends such a message, and waits for the answer.
    pub(crate) async fn ask<M>(&self, message: M) -> Result<M::Result, MailboxError>
    where
        M: actix::Message<Result: Send> + Send + 'static,
        Server: Handler<M>,
        StudentServer: Handler<M>,
    {
        match self {
            Self::Own(server) => server.address.send(message).await,
            Self::Student(address, _) => address.send(message).await,
        }
    }

    #[inline]
    pub(super) fn deliver(&self, from: ServerId, message: Message, attachment: Attachment) {
        match self {
            Self::Own(server) => deliver_rpc(&server.address, from, message, attachment),
            Self::Student(address, _) => address.do_send(Rpc { from, message, attachment }),
        }
    }
}
