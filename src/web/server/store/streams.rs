//! The two streaming responses of `jangada browse`: file contents and change notifications.

use std::cell::Cell;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::body::{BodySize, MessageBody};
use actix_web::http::header::{CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY};
use actix_web::web::Query;
use bytes::Bytes;
use jangada_client::internal::api::encode;
use jangada_client::{Client, Error, ReadOptions};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

/// The image subtypes that the page may display. A file's stored content type is never sent,
/// because it could be HTML, which would run in the page's origin.
const PICTURES: [&str; 7] = ["avif", "bmp", "gif", "jpeg", "png", "svg+xml", "webp"];
/// The content security policy of a download. An SVG that is opened directly then has no origin,
/// runs no script, and loads nothing.
const SANDBOX: &str = "sandbox; default-src 'none'; style-src 'unsafe-inline'";

/// The shortest time between two change notifications.
const EVENT_INTERVAL: Duration = Duration::from_millis(400);

#[derive(Default, Deserialize)]
#[serde(default)]
struct Parameters {
    /// The file to download.
    name: String,
    /// The image subtype, such as `png`, if the page wants to display the file.
    picture: String,
    /// How many bytes to send from the beginning of the file, if not all.
    first: Option<u64>,
    /// The name prefix of the files to watch for changes.
    prefix: String,
}

/// A response body that a task produces, at most one piece ahead of the client. An error aborts the
/// connection.
pub(super) struct Pieces(pub(super) BodySize, pub(super) mpsc::Receiver<Result<Bytes, Error>>);

/// Streams a file from the cluster as a download.
pub(super) async fn content(client: &Client, query: &str) -> Result<HttpResponse, Error> {
    let Parameters { name, picture, first, .. } = parse(query)?;
    let options = ReadOptions { range: first.map(|bytes| 0..bytes), ..ReadOptions::default() };
    let mut download = client.read(&name, options).await?;
    let (sender, pieces) = mpsc::channel(1);
    let size = BodySize::Sized(download.length());
    actix_rt::spawn(async move {
        // Hold each piece back until the next has arrived. The hash is checked at the end, so the
        // browser never receives the whole of a corrupted file.
        let mut held_back = Bytes::new();
        let last_piece = loop {
            match download.next().await {
                Ok(Some(piece)) => {
                    let previous = std::mem::replace(&mut held_back, piece);
                    if !previous.is_empty() && sender.send(Ok(previous)).await.is_err() {
                        return;
                    }
                }
                Ok(None) => break Ok(held_back),
                Err(error) => break Err(error),
            }
        };
        drop(sender.send(last_piece).await);
    });
    Ok(attachment(&name, &picture, Pieces(size, pieces)))
}

/// Returns a response that offers `content` as a download. If `picture` is one of the `PICTURES`,
/// the response has that image type, so that the page can also display the file.
pub(super) fn attachment(name: &str, picture: &str, content: Pieces) -> HttpResponse {
    let mut response = HttpResponse::Ok();
    if PICTURES.contains(&picture) {
        response.content_type(format!("image/{picture}"))
    } else {
        response.content_type("application/octet-stream")
    };
    let file = encode(name.rsplit('/').next().unwrap_or_default());
    response.insert_header((CONTENT_DISPOSITION, format!("attachment; filename*=UTF-8''{file}")));
    response.insert_header((CONTENT_SECURITY_POLICY, SANDBOX)).body(content)
}

/// Sends a server-sent event at once, and another whenever files under the prefix have changed. The
/// stream ends if changes were missed.
pub(super) async fn changes(client: &Client, query: &str) -> Result<HttpResponse, Error> {
    let mut watch = client.watch(None, &parse::<Parameters>(query)?.prefix).await?;
    let (sender, pieces) = mpsc::channel(1);
    actix_rt::spawn(async move {
        let has_changed = Cell::new(true);
        let receive_changes = async {
            while watch.next().await.is_ok() {
                has_changed.set(true);
            }
        };
        let send_events = async {
            // If nothing has changed, send a comment line (`:`). The browser ignores it, but the
            // write fails if the page has disconnected, which ends this task.
            let next_event =
                || Bytes::from(if has_changed.take() { "data: changed\n\n" } else { ":\n" });
            while sender.send(Ok(next_event())).await.is_ok() {
                tokio::time::sleep(EVENT_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = send_events => {}
            () = receive_changes => {}
        }
    });
    Ok(HttpResponse::Ok().content_type("text/event-stream").body(Pieces(BodySize::Stream, pieces)))
}

/// Parses the query string of a URL.
pub(super) fn parse<T: DeserializeOwned>(query: &str) -> Result<T, Error> {
    Query::from_query(query)
        .map(Query::into_inner)
        .map_err(|error| Error::InvalidRequest(error.to_string()))
}

impl MessageBody for Pieces {
    type Error = Error;

    fn size(&self) -> BodySize {
        self.0
    }

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Error>>> {
        self.1.poll_recv(context)
    }
}
