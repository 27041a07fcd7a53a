//! The body of an HTTP request, in the form that hyper polls.
//!
//! A small body is sent from memory all at once. An upload sends a `Content` (a local file or a
//! buffer), which is streamed and hashed piece by piece. The time of each piece is recorded, so
//! that the client can distinguish a slow upload from a server that hangs.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::StatusCode;
use http_body::{Body, Frame, SizeHint};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::concurrent::locked;
use crate::content::Content;
use crate::endpoint::Endpoint;

/// How many bytes of an upload are sent at a time.
///
/// The idle timeout of a request restarts only between pieces. A piece must therefore be small
/// enough to be sent within that timeout, even if eight uploads share a slow link.
pub(super) const PIECE: usize = 32 * 1024;

/// The progress of one attempt at a request.
pub(crate) struct AttemptState {
    /// The server to which the attempt is sent.
    pub(crate) endpoint: Endpoint,
    /// When a piece of the body was last sent, or when the attempt began if none has been sent.
    last_activity: Mutex<Instant>,
    /// Hashes the bytes that have been sent. Its byte count is also the upload's position in the
    /// content.
    hasher: Mutex<blake3::Hasher>,
    /// The error, if the content cannot be read.
    failure: Mutex<Option<io::Error>>,
}

/// Counts the bytes that a call has sent. A request holds this counter instead of the caller's
/// progress closure, which would keep the request from being `Send`.
#[derive(Clone, Default)]
pub(crate) struct Meter {
    /// How many bytes of the whole content have been sent.
    total: Arc<AtomicU64>,
    /// Where this meter's part begins in the whole content. A multipart upload has one meter for
    /// each of its parts. For any other upload, the offset is 0.
    offset: u64,
}

/// The body of a request.
pub enum RequestBody {
    /// The unsent rest of a body that is in memory.
    Small(Bytes),
    /// A `Content` that is streamed piece by piece.
    Upload(UploadBody),
}

/// The streamed body of one attempt at an upload.
pub struct UploadBody {
    content: Content,
    state: Arc<AttemptState>,
    meter: Meter,
    /// Receives a message on `100 Continue`. `None` if the upload is not waiting for that.
    continue_signal: Option<mpsc::Receiver<()>>,
}

impl AttemptState {
    pub(crate) fn new(endpoint: Endpoint) -> Arc<Self> {
        Arc::new(Self {
            endpoint,
            last_activity: Mutex::new(Instant::now()),
            hasher: Mutex::default(),
            failure: Mutex::default(),
        })
    }

    pub(crate) fn last_activity(&self) -> Instant {
        *locked(&self.last_activity)
    }

    /// Returns how many bytes of the body have been sent.
    pub(crate) fn sent(&self) -> u64 {
        locked(&self.hasher).count()
    }

    pub(crate) fn hash(&self) -> blake3::Hash {
        locked(&self.hasher).finalize()
    }

    /// Takes the error from reading the content, if there was one.
    pub(crate) fn failure(&self) -> Option<io::Error> {
        locked(&self.failure).take()
    }
}

impl Meter {
    /// Returns a meter for the part of a multipart upload that begins at `offset`. Both meters
    /// update the same total.
    pub(crate) fn after(&self, offset: u64) -> Self {
        Self { total: Arc::clone(&self.total), offset }
    }

    /// Records that `sent` bytes of this meter's part have been sent so far.
    pub(crate) fn set(&self, sent: u64) {
        self.total.store(self.offset + sent, Ordering::Relaxed);
    }

    /// Awaits `call`, and invokes `progress` whenever the count changes. Checking after each poll
    /// is enough, because a call sends only while it is polled.
    pub(crate) async fn report<F: Future>(&self, progress: impl Fn(u64), call: F) -> F::Output {
        let mut call = pin!(call);
        let mut reported = 0;
        poll_fn(move |context| {
            let outcome = call.as_mut().poll(context);
            let total = self.total.load(Ordering::Relaxed);
            if total != reported {
                reported = total;
                progress(total);
            }
            outcome
        })
        .await
    }
}

impl UploadBody {
    pub(crate) fn new(content: Content, state: Arc<AttemptState>, meter: Meter) -> Self {
        Self { content, state, meter, continue_signal: None }
    }

    /// Holds the content back until this request is answered with `100 Continue`.
    pub(crate) fn wait_for_continue<B>(&mut self, request: &mut http::Request<B>) {
        let (sender, receiver) = mpsc::channel(1);
        self.continue_signal = Some(receiver);
        hyper::ext::on_informational(request, move |response| {
            if response.status() == StatusCode::CONTINUE {
                // The channel is full if the server has sent `100 Continue` before.
                let _ = sender.try_send(());
            }
        });
    }

    /// Reads the next piece of the content, and records the progress. If the upload waits for
    /// `100 Continue`, stays pending until that response arrives.
    fn poll_piece(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        if let Some(receiver) = &mut self.continue_signal {
            let signal = ready!(receiver.poll_recv(context));
            if signal.is_none() {
                // The channel has closed, so the final response has arrived instead of
                // `100 Continue`. Stay pending, because an error here would prevent the response
                // body from being read.
                return Poll::Pending;
            }
        }
        self.continue_signal = None;

        let Self { content, state, meter, .. } = self;
        *locked(&state.last_activity) = Instant::now();
        let piece = content.read(state.sent(), PIECE).and_then(|piece| {
            let mut hasher = locked(&state.hasher);
            if content.is_pinned() && hasher.count() + piece.len() as u64 == content.size() {
                // A *pinned* content is a local file that was hashed before the upload, and this is
                // its last piece. `check_pass` fails if the bytes that the upload has read have a
                // different hash, which means that the file has changed. The last piece is then
                // withheld, so that the upload stays incomplete.
                content.check_pass(hasher.clone().update(&piece).finalize())?;
            }
            hasher.update(&piece);
            meter.set(hasher.count());
            Ok(piece)
        });

        // Keep the real error for the caller, and give hyper only its kind.
        Poll::Ready(piece.map_err(|error| {
            let kind = error.kind();
            *locked(&state.failure) = Some(error);
            kind.into()
        }))
    }
}

impl RequestBody {
    /// Returns the number of bytes that have not been sent yet.
    pub(crate) fn left(&self) -> u64 {
        match self {
            Self::Small(bytes) => bytes.len() as u64,
            Self::Upload(upload) => upload.content.size() - upload.state.sent(),
        }
    }
}

impl From<Bytes> for RequestBody {
    fn from(bytes: Bytes) -> Self {
        Self::Small(bytes)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let piece = match self.get_mut() {
            body if body.is_end_stream() => return Poll::Ready(None),
            Self::Small(bytes) => Ok(std::mem::take(bytes)),
            Self::Upload(upload) => ready!(upload.poll_piece(context)),
        };
        Poll::Ready(Some(piece.map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        self.left() == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left())
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    /// At 10 KiB/s, it has 8 s for it.
    #[test]
    fn a_slow_link_sends_a_piece_before_the_server_counts_as_silent() {
        let state = AttemptState::new("http://a:1".parse().unwrap());
        let content = Content::from_bytes(vec![7; 1 << 20]);
        let mut body = UploadBody::new(content, Arc::clone(&state), Meter::default());
        assert!(body.poll_piece(&mut Context::from_waker(Waker::noop())).is_ready());
        assert!((1..80 << 10).contains(&state.sent()), "{}", state.sent());
    }
}
