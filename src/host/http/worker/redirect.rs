//! A follower usually forwards a request to the leader. This module redirects the clients that
//! prefer to contact the leader themselves, and names the leader in errors.

use actix_web::HttpRequest;
use actix_web::http::header::ORIGIN;

use super::Worker;
use crate::http::problem::{Code, Leader, Problem};

impl Worker {
    /// Redirects the client to the leader if it asked for that (`redirect`) and this server is not
    /// the leader. A request from a web page is never redirected: after a redirect, browsers hide
    /// the page's origin, so the leader would refuse the request.
    ///
    /// # Errors
    /// If this server must not handle the request. The problem is either the redirection itself, or
    /// says that the leader or its address is unknown.
    pub fn check_redirect(&self, request: &HttpRequest, redirect: bool) -> Result<(), Problem> {
        if !redirect || request.headers().contains_key(ORIGIN) {
            return Ok(());
        }

        let leader = self.shared.admin.leader();
        let location = match &leader {
            Some(Leader { id, .. }) if *id == self.shared.config.server.0 => return Ok(()),
            Some(Leader { address: Some(address), .. }) => Some(self.location(request, address)),
            _ => None,
        };
        let problem = Problem::not_leader(leader);
        Err(match location {
            Some(location) => problem.redirect_to(location),
            None => problem,
        })
    }

    /// Returns the URL of the same request at the server with this HTTP `address`.
    pub fn location(&self, request: &HttpRequest, address: &str) -> String {
        let scheme = if self.shared.config.tls.is_some() { "https" } else { "http" };
        let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
        format!("{scheme}://{address}{target}")
    }

    /// Adds the known leader to a problem, where that helps the client.
    pub(crate) fn with_known_leader(&self, problem: Problem) -> Problem {
        let leader_is_relevant = matches!(
            problem.code,
            Code::NotLeader | Code::NoLeader | Code::NoQuorum | Code::Unavailable
        );
        if leader_is_relevant && problem.leader.is_none() {
            problem.with_leader(self.shared.admin.leader())
        } else {
            problem
        }
    }
}
