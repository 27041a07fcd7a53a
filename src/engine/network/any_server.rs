//! [`AnyServer`] gives the network and the supervisor one interface to both kinds of server:
//! jangada's own, and those that students write for `jangada exercise`.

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
    /// A jangada server.
    Own(RunningServer),
    /// The actor that drives a student's Raft implementation.
    Student(Addr<StudentServer>, SharedStatus),
}

impl AnyServer {
    /// Returns the status that the server shares with other actors, such as its role.
    pub(crate) fn shared(&self) -> &SharedStatus {
        let (Self::Own(RunningServer { shared, .. }) | Self::Student(_, shared)) = self;
        shared
    }

    /// Returns the server if it is one of jangada's own.
    pub(crate) fn own(self) -> Option<RunningServer> {
        if let Self::Own(server) = self { Some(server) } else { None }
    }

    /// Sends a message that both kinds of server handle, without waiting.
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

    /// Sends a message that both kinds of server handle, and waits for the response.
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

    /// Puts a Raft message into the server's mailbox.
    #[inline]
    pub(super) fn deliver(&self, from: ServerId, message: Message, attachment: Attachment) {
        match self {
            Self::Own(server) => deliver_rpc(&server.address, from, message, attachment),
            Self::Student(address, _) => address.do_send(Rpc { from, message, attachment }),
        }
    }
}
