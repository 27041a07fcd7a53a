//! This is the HTTP server of `jangada web`. It serves the page's files to a browser on this host,
//! and passes the page's requests to an *engine*: the back end that runs the sandbox, or reads the
//! cluster or the recordings, for one browser tab.

mod guard;
pub(crate) mod store;
pub(crate) mod subject;
mod tabs;

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use actix_web::http::{Method, StatusCode, header};
use actix_web::middleware::DefaultHeaders;
use actix_web::web::{self, Data, Payload};
use actix_web::{App, Handler, HttpRequest, HttpResponse, HttpServer};
use easy_ext::ext;
use uuid::Uuid;

pub use self::subject::Subject;
use self::tabs::Tabs;
use crate::protocol::Limits;

/// The name and the text of each file of the laboratory page, embedded by the build script.
const PAGE: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/page.rs"));

/// The content security policy: the page loads only its own files, talks only to its engine, and
/// cannot be embedded in another page.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
                      img-src 'self' data: blob:; connect-src 'self'; base-uri 'none'; \
                      form-action 'none'; frame-ancestors 'none'";
/// The maximum size of a request. JSON escaping can turn one byte of a scenario into six.
const MAX_REQUEST: usize = 8 * Limits::DEFAULT.script_bytes;
const MAX_CONNECTIONS: usize = 256;

/// A port on the loopback interface, at which the page will be served.
pub struct Server {
    listener: TcpListener,
    address: SocketAddr,
    site: Site,
}

/// The state that all requests share.
struct Site {
    /// A random token that must be the first segment of every path. It keeps out the other users of
    /// the machine, who can also connect to a loopback port.
    secret: String,
    tabs: Tabs,
}

jangada_engine::impl_debug!(Server, Subject);

impl Server {
    /// Listens on this port, or on a free one if it is 0.
    ///
    /// # Errors
    /// If the port cannot be bound.
    pub fn bind(subject: Subject, port: u16) -> io::Result<Self> {
        Self::with_listener(subject, TcpListener::bind((Ipv4Addr::LOCALHOST, port))?)
    }

    /// Returns the address of the page, which contains the secret.
    pub fn url(&self) -> String {
        format!("http://{}/{}/", self.address, self.site.secret)
    }

    /// Serves until the process ends.
    ///
    /// # Errors
    /// If the system refuses a thread or a runtime.
    pub fn serve(self) -> io::Result<()> {
        actix_rt::System::new().block_on(serve(self.listener, self.site, respond))
    }
}

/// Answers all requests to a listener with one handler, on one thread.
async fn serve<S: Send + Sync + 'static>(
    listener: TcpListener,
    site: S,
    respond: impl Handler<(HttpRequest, Payload, Data<S>), Output = HttpResponse> + Send,
) -> io::Result<()> {
    let site = Data::new(site);
    let app = move || {
        let headers = DefaultHeaders::new()
            .add((header::CONTENT_SECURITY_POLICY, POLICY))
            .add((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
            // The address contains the secret, and so must not be sent to other sites.
            .add((header::REFERRER_POLICY, "same-origin"))
            .add((header::CACHE_CONTROL, "no-store"))
            .add(("cross-origin-resource-policy", "same-origin"));
        App::new().app_data(site.clone()).wrap(headers).default_service(web::to(respond.clone()))
    };
    let server = HttpServer::new(app).workers(1).max_connections(MAX_CONNECTIONS);
    // Disable Nagle's algorithm. Responses are small, and the page waits for each response before
    // it sends the next request.
    server.tcp_nodelay(true).disable_signals().listen(listener)?.run().await
}

/// The methods of [`Server`] that are for the other crates, and not for programs.
#[ext(ServerExt)]
pub impl Server {
    /// Creates a server from a listener, which must be bound to the loopback interface.
    fn with_listener(subject: Subject, listener: TcpListener) -> io::Result<Server> {
        let site = Site { secret: Uuid::new_v4().simple().to_string(), tabs: Tabs::new(subject) };
        Ok(Self { address: listener.local_addr()?, listener, site })
    }
}

/// Handles a request: `POST /SECRET/engine/TAB` goes to the engine of that browser tab, and `GET
/// /SECRET/NAME` returns a file of the page.
async fn respond(request: HttpRequest, body: Payload, site: Data<Site>) -> HttpResponse {
    let path = match guard::check(&request, &site.secret) {
        Ok(path) => path,
        Err(why) => return refuse(StatusCode::FORBIDDEN, why),
    };
    match (request.method(), path.strip_prefix("/engine/")) {
        (&Method::POST, Some(tab)) => {
            let Ok(Ok(body)) = body.to_bytes_limited(MAX_REQUEST).await else {
                let most = Limits::DEFAULT.script_bytes;
                let why = format!("the request is too long: the page accepts at most {most} bytes");
                return refuse(StatusCode::PAYLOAD_TOO_LARGE, &why);
            };
            match site.tabs.ask(tab, body).await {
                Ok(answer) => HttpResponse::Ok().content_type("application/json").body(answer),
                Err(why) => refuse(StatusCode::SERVICE_UNAVAILABLE, &why),
            }
        }
        // Redirect to the URL with a trailing slash, because the page uses relative URLs.
        (&Method::GET | &Method::HEAD, None) if path.is_empty() => HttpResponse::Found()
            .insert_header((header::LOCATION, format!("/{}/", site.secret)))
            .finish(),
        (&Method::GET | &Method::HEAD, None) => respond_with_file(PAGE, "", &path[1..]),
        _ => {
            refuse(StatusCode::METHOD_NOT_ALLOWED, "this HTTP method is not allowed for this path")
        }
    }
}

fn refuse(status: StatusCode, why: &str) -> HttpResponse {
    HttpResponse::build(status).content_type("text/plain; charset=utf-8").body(format!("{why}\n"))
}

/// Responds with one of the embedded files in `page`. For development, a debug build reads the file
/// from disk instead if `JANGADA_PAGE` names the laboratory's directory. `folder` is relative to
/// that directory.
fn respond_with_file(page: &[(&str, &str)], folder: &str, name: &str) -> HttpResponse {
    let name = if name.is_empty() { "index.html" } else { name };
    let page_directory = std::env::var_os("JANGADA_PAGE").filter(|_| cfg!(debug_assertions));
    let text = match page_directory {
        // Refuse hidden files, and names that could lead out of the directory.
        Some(_) if name.split('/').any(|part| part.is_empty() || part.starts_with('.')) => None,
        Some(root) => {
            std::fs::read_to_string(std::path::Path::new(&root).join(folder).join(name)).ok()
        }
        None => page.iter().find(|(known, _)| *known == name).map(|(_, text)| (*text).to_owned()),
    };
    match text {
        Some(text) => HttpResponse::Ok().content_type(media_type(name)).body(text),
        None => refuse(StatusCode::NOT_FOUND, "the page has no such file"),
    }
}

fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}
