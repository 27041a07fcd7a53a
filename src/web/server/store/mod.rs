//! This is the HTTP server of `jangada browse`. It forwards the page's requests to the cluster
//! with the operator's token, so that the browser never sees the token. Under the secret URL
//! prefix, it serves these paths:
//!
//! | path | what it is |
//! |---|---|
//! | `browse/`, `page/` | the files of the page, and those that it shares with the laboratory |
//! | `v1/...` | the routes of the HTTP API that the page needs, if they respond with JSON |
//! | `servers` | the status of each endpoint |
//! | `content?name=` | a file, as a download |
//! | `content?name=&picture=SUBTYPE` | a file, as an image that the page can display |
//! | `content?name=&first=N` | the first N bytes of a file |
//! | `changes?prefix=` | a server-sent event whenever files with that prefix may have changed |
//! | `archive/points` | the list of the archive's restore points |
//! | `archive/files?point=&name=` | the listing of a folder in a restore point |
//! | `archive/content?point=&name=` | a file of a restore point, as a download |
//! | `archive/restore?point=&name=` | a `POST` that restores a file or a folder into the cluster |

mod past;
mod streams;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering};

use actix_web::http::{Method, StatusCode, header};
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use jangada_archive::internal::Archive;
use jangada_client::internal::Forwarded;
use jangada_client::internal::prelude::*;
use jangada_client::{Client, Error};
use serde_json::json;
use tokio::sync::Semaphore;
use uuid::Uuid;

use self::past::Past;
use super::{PAGE, guard, refuse, respond_with_file, serve};

/// The name and the text of each file of the page, embedded by the build script.
const BROWSE: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/browse.rs"));

/// The routes under `/v1/` that are forwarded to the cluster. The others are left out on purpose,
/// so that the page cannot change the members or inject a fault.
const ROUTES: [&str; 12] = [
    "buckets", "delete", "files", "keys", "links", "locks", "overview", "plan", "size", "tags",
    "upload", "uploads",
];

/// The maximum size of a request body, in bytes. The largest file is uploaded in 10,000 parts of
/// this size.
const MAX_BODY: usize = 128 << 20;
/// The most request bodies that are in memory at a time.
const MAX_BODIES: usize = 6;

/// A port on the loopback interface, at which the page of a store will be served.
pub struct StorePage {
    listener: TcpListener,
    address: SocketAddr,
    site: Site,
}

/// The state that all requests share.
struct Site {
    client: Client,
    /// The archive, if there is one.
    past: Option<Past>,
    /// A random token that must be the first segment of every path.
    secret: String,
    /// A one-time substitute for the secret, for a URL that other users of the machine might see.
    ticket: String,
    is_ticket_used: AtomicBool,
    /// Limits the number of request bodies in memory.
    bodies: Semaphore,
}

impl StorePage {
    /// Creates the server from a listener, which must be bound to the loopback interface.
    pub fn new(
        client: Client,
        archive: Option<Archive>,
        listener: TcpListener,
    ) -> io::Result<Self> {
        let random_token = || Uuid::new_v4().simple().to_string();
        let site = Site {
            client,
            past: archive.map(Past::new),
            secret: random_token(),
            ticket: random_token(),
            is_ticket_used: false.into(),
            bodies: Semaphore::new(MAX_BODIES),
        };
        Ok(Self { address: listener.local_addr()?, listener, site })
    }

    /// Returns the address of the page, which contains the secret.
    pub fn url(&self) -> String {
        format!("http://{}/{}/browse/", self.address, self.site.secret)
    }

    /// Returns a URL that redirects to the page only once. Use it on a browser's command line,
    /// which other users of the machine can read.
    pub fn url_for_one_visit(&self) -> String {
        format!("http://{}/{}/", self.address, self.site.ticket)
    }

    /// Serves until the process ends.
    pub async fn serve(self) -> io::Result<()> {
        serve(self.listener, self.site, respond).await
    }
}

async fn respond(request: HttpRequest, body: Payload, site: Data<Site>) -> HttpResponse {
    // A request needs the secret prefix. The ticket stands in for it once, and only leads to a
    // redirect to the page.
    let path = match guard::check(&request, &site.secret) {
        Ok(path) => path,
        Err(_) if redeem_ticket(&request, &site) => "",
        Err(why) => return refuse(StatusCode::FORBIDDEN, why),
    };

    let client = &site.client;
    let query = request.query_string();
    // The path is empty or begins with a slash, so `[1..]` skips an empty first part.
    let answer = match path.splitn(3, '/').collect::<Vec<_>>()[1..] {
        ["v1", route] if route.split('/').next().is_some_and(|it| ROUTES.contains(&it)) => {
            forward(&site, &request, path, body).await
        }
        ["archive", route] => match &site.past {
            // Report every archive error as a bad request. If the code were `unavailable`, the page
            // would blame the cluster, and replace the error's message with its own.
            Some(past) => past
                .respond(client, request.method(), route, query)
                .await
                .map_err(|it| Error::InvalidRequest(it.to_string())),
            None => Ok(HttpResponse::NoContent().finish()),
        },
        _ if request.method() != Method::GET => {
            Ok(refuse(StatusCode::METHOD_NOT_ALLOWED, "only GET is allowed here"))
        }
        ["browse", name] => Ok(respond_with_file(BROWSE, "../browse", name)),
        ["page", name] => Ok(respond_with_file(PAGE, "", name)),
        ["servers"] => Ok(servers(client).await),
        ["content"] => streams::content(client, query).await,
        ["changes"] => streams::changes(client, query).await,
        [] | ["" | "browse"] => Ok(HttpResponse::Found()
            .insert_header((header::LOCATION, format!("/{}/browse/", site.secret)))
            .finish()),
        _ => Ok(refuse(StatusCode::NOT_FOUND, "the page has no such file")),
    };
    answer.unwrap_or_else(|error| problem(&error))
}

/// Returns whether the request carries the one-time ticket for the first time, and marks the ticket
/// as used if so.
fn redeem_ticket(request: &HttpRequest, site: &Site) -> bool {
    if guard::check(request, &site.ticket).is_err() {
        return false;
    }
    let was_used = site.is_ticket_used.swap(true, Ordering::Relaxed);
    !was_used
}

/// Forwards a request to the cluster's HTTP API, with the operator's token.
async fn forward(
    site: &Site,
    request: &HttpRequest,
    path: &str,
    body: Payload,
) -> Result<HttpResponse, Error> {
    // Read the body into memory. A GET may not have a body, so it does not wait for a permit.
    let (_permit, max_bytes) = match *request.method() {
        Method::GET => (None, 0),
        _ => (site.bodies.acquire().await.ok(), MAX_BODY),
    };
    let Ok(Ok(body)) = body.to_bytes_limited(max_bytes).await else {
        return Err(Error::InvalidRequest(format!(
            "the request body is incomplete, or has more than {max_bytes} bytes"
        )));
    };

    let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
    let target = format!("{path}?{}", request.query_string());
    let forwarded = Forwarded {
        method: request.method().as_str(),
        target: target.trim_end_matches('?'),
        if_match: header(header::IF_MATCH),
        body,
        is_json: header(header::CONTENT_TYPE) == Some("application/json"),
    };
    let (status, text) = site.client.forward(forwarded).await?;
    Ok(HttpResponse::build(status_of(status)).content_type("application/json").body(text))
}

/// Responds with the status of each endpoint, or with the error that prevented reading it.
async fn servers(client: &Client) -> HttpResponse {
    let servers = client.statuses().await.into_iter().map(|(endpoint, status)| match status {
        Ok(status) => json!({ "endpoint": endpoint.to_string(), "status": status }),
        Err(error) => json!({ "endpoint": endpoint.to_string(), "error": error.to_string() }),
    });
    HttpResponse::Ok().json(servers.collect::<Vec<_>>())
}

/// Describes an error as the HTTP API does, by a code and a sentence.
fn problem(error: &Error) -> HttpResponse {
    let (status, code) = match error {
        Error::Refused(refusal) => (refusal.status, refusal.code.as_str()),
        Error::InvalidRequest(_) => (400, "bad_request"),
        Error::Unknown(_) => (504, "outcome_unknown"),
        _ => (503, "unavailable"),
    };
    HttpResponse::build(status_of(status))
        .json(json!({ "code": code, "detail": error.to_string() }))
}

fn status_of(number: u16) -> StatusCode {
    StatusCode::from_u16(number).unwrap_or(StatusCode::BAD_GATEWAY)
}
