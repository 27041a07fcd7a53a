//! Defines a row of the route table: a `Route` consists of a description, its `Operation`, and a
//! handler. That description is the single source for the router, the checks that precede the
//! handler, the metrics and the OpenAPI document.

use actix_web::dev::Payload;
use actix_web::{HttpRequest, HttpResponse};

use super::parameters::{ANY, Location, Parameter};
use crate::http::access::auth::AuthContext;
use crate::http::access::roles::Role;
use crate::http::access::tokens::Token;
use crate::http::message::query::{check_encoding, percent_decode};
use crate::http::problem::{Code, Problem};
use crate::http::server::LocalFuture;

/// A row of the route table.
pub struct Route<H> {
    /// What the route accepts and answers.
    pub operation: Operation,
    /// The function that answers a request once it has passed the checks of `operation`.
    pub handler: H,
}

/// The description of a route.
pub struct Operation {
    /// The route's name in the metrics and in the OpenAPI document.
    pub name: &'static str,
    /// The HTTP method. A route for `GET` answers `HEAD`, too.
    pub method: &'static str,
    /// The path, with placeholders in braces.
    pub path: &'static str,
    /// The role that a token needs, or `None` if anyone may use the route.
    pub role: Option<Role>,
    /// Whether the route accepts a token with a scope, which is a token that is limited to files
    /// with certain name prefixes. The handler must then reach the store only through clients that
    /// have the token's scope.
    pub allows_scope: bool,
    /// Whether the route is exempt from the limits on requests, so that it works under overload.
    pub is_monitoring: bool,
    /// The host names under which the route is served.
    pub hosts: Hosts,
    /// What the route does, in one line.
    pub summary: &'static str,
    /// The route's parameters. A request with any other query parameter is refused.
    pub parameters: &'static [Parameter],
    /// The type of the request's body, if it takes one.
    pub body: Option<Media>,
    /// Whether a request may leave that body out.
    pub is_body_optional: bool,
    /// The status, description and body of each successful response.
    pub answers: &'static [(&'static str, &'static str, Option<Media>)],
    /// The error codes that the OpenAPI document lists for the route, in addition to the codes that
    /// follow from its role, parameters and body.
    pub codes: &'static [Code],
}

/// The host names under which a route is served.
///
/// Most routes check the `Host` header, to prevent DNS rebinding, in which a malicious site makes
/// its own domain resolve to this server. But monitoring systems address a server by unpredictable
/// names, so their routes accept any name. That is safe: a malicious page learns nothing from a
/// health probe, and has no token for the metrics.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Hosts {
    /// Only the names of the server.
    Own,
    /// Any name, if the request has a valid token.
    AnyWithToken,
    /// Any name.
    Any,
}

/// The type of a body.
#[derive(Clone, Copy)]
pub enum Media {
    /// The bytes of a file or a backup.
    Bytes,
    /// Plain text.
    Text,
    /// Metrics, in the text formats of OpenMetrics and Prometheus.
    Metrics,
    /// Changes, as server-sent events.
    Events,
    /// JSON, with the name of its schema in the OpenAPI document.
    Json(&'static str),
    /// An OpenAPI document.
    OpenApi,
}

/// A request that has passed the checks of its route.
pub struct Call<'a> {
    /// The request line and the headers.
    pub request: &'a HttpRequest,
    /// The body, of which nothing has been read yet.
    pub payload: Payload,
    /// The sender.
    pub auth: &'a AuthContext,
}

/// What the handler of a route returns.
pub type Reply<'a> = LocalFuture<'a, Result<HttpResponse, Problem>>;

impl<'a> Call<'a> {
    /// Returns the sender's token, if the server has tokens.
    pub fn token(&self) -> Option<&'a Token> {
        self.auth.token.as_deref()
    }
}

impl Operation {
    /// The values of the fields that a row leaves out. They are safe defaults: the route needs the
    /// admin role, and refuses tokens with a scope.
    pub const DEFAULT: Self = Self {
        name: "",
        method: "GET",
        path: "",
        role: Some(Role::Admin),
        allows_scope: false,
        is_monitoring: false,
        hosts: Hosts::Own,
        summary: "",
        parameters: &[],
        body: None,
        is_body_optional: false,
        answers: &[],
        codes: &[],
    };

    /// Returns whether the route lists this parameter.
    pub fn takes(&self, parameter: &Parameter) -> bool {
        self.parameters.iter().any(|own| own.name == parameter.name)
    }

    /// Checks that the route lists every parameter in a query. The handler parses their values.
    ///
    /// # Errors
    /// If a parameter is unknown: a typo must not change what a request does.
    pub fn check_query(&self, query: &str) -> Result<(), Problem> {
        // `ANY` is a wildcard: a route that lists it accepts any query.
        if query.is_empty() || self.takes(&ANY) {
            return Ok(());
        }
        check_encoding(query)?;

        let query_parameters =
            || self.parameters.iter().filter(|parameter| parameter.location == Location::Query);
        for part in query.split('&').filter(|part| !part.is_empty()) {
            let name = part.split_once('=').map_or(part, |(name, _)| name);
            let name = percent_decode(name).unwrap_or_default();
            if query_parameters().any(|parameter| parameter.matches(&name)) {
                continue;
            }

            // The parameter is unknown. Suggest the documented parameters.
            let documented = query_parameters().filter(|parameter| parameter.is_listed);
            let names: Vec<_> = documented.map(|parameter| parameter.name).collect();
            let expected = match names[..] {
                [] => "there are no fields".to_owned(),
                [only] => format!("expected `{only}`"),
                _ => format!("expected one of `{}`", names.join("`, `")),
            };
            let detail = format!("the parameter `{part}`: unknown field `{name}`, {expected}");
            return Err(Problem::new(Code::BadParameter, detail));
        }
        Ok(())
    }
}

/// Returns the route for `method`, among the `routes` of one path.
///
/// # Errors
/// If no route has this method, returns the supported methods as a value for the `Allow` header.
pub(super) fn choose_by_method<'a, H>(
    routes: &[&'a Route<H>],
    method: &str,
) -> Result<&'a Route<H>, String> {
    let find = |method: &str| {
        let method = if method == "HEAD" { "GET" } else { method };
        routes.iter().copied().find(|route| route.operation.method == method)
    };
    find(method).ok_or_else(|| {
        let all = ["GET", "HEAD", "PUT", "POST", "DELETE"].into_iter();
        all.filter(|method| find(method).is_some()).collect::<Vec<_>>().join(", ")
    })
}
